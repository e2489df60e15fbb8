//! The dispatcher's handling of newly enqueued jobs: planning the insert and processing its result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Dispatcher, Effect, Plan};
use crate::id::{FencingToken, Generation, NodeId};
use crate::job::{ClaimedJob, Due, JobSpec};
use crate::jobs::deque::order::Entry;
use crate::jobs::nudge::Nudge;
use crate::store::Inserted;
use crate::time::Instant;

impl Dispatcher {
    /// How long it takes now until the store has a job that is accepted, in whole milliseconds, at least 1.
    pub fn insert_time(&self, now: Instant) -> Duration {
        self.insert_time.get(now)
    }

    pub(super) fn plan(&mut self, now: Instant, spec: Arc<JobSpec>, now_unix_ms: u64) -> Plan {
        let affinity = self.placement.place(&spec);
        let due_in = match spec.due {
            Due::AtOnce => Duration::ZERO,
            Due::At { unix_ms } => Duration::from_millis(unix_ms.saturating_sub(now_unix_ms)),
            Due::After { ms } => Duration::from_millis(ms),
        };
        let runs_here = self.runs_here(&spec.handler);
        if affinity == self.me && !runs_here {
            self.unserved.accepted(&spec.handler);
            self.unplaced = true;
        }
        let is_free = spec.terms.prerequisites().is_empty();
        let is_mine = affinity == self.me && runs_here && !self.closed;
        let mine_now = is_free && due_in.is_zero() && is_mine;
        let overtakes = self.spilled.is_before(&spec.tenant, spec.priority);
        let may_begin = self.deque.is_open(&spec) && !self.is_held_up(&spec);
        let claim = mine_now && may_begin && !overtakes && self.reserve(&spec);
        if mine_now && !claim {
            self.spilled.add(&spec.tenant, spec.priority);
        }
        let start = claim && self.may_start(&spec);
        self.credits -= usize::from(start);
        let (generation, epoch) = (Generation::default(), self.epoch);
        Plan { spec, affinity, claim, start, generation, accepted_at: now, due_in, epoch }
    }

    /// Whether a job that is inserted now goes to an executor as soon as it is there. Then one commit does for its
    /// insert and its start. One with limits or terms is started when it is known to be in the store.
    fn may_start(&self, spec: &JobSpec) -> bool {
        let has_its_turn = self.credits > 0 && self.begins_at_once();
        has_its_turn && spec.terms.may_start_at_once() && !self.deque.has_limits(spec)
    }

    pub(super) fn inserted(
        &mut self,
        now: Instant,
        plans: Vec<Plan>,
        outcomes: Option<Vec<Inserted>>,
    ) {
        if let Some(plan) = plans.first() {
            self.insert_time.answered(now, plan.accepted_at);
        }
        for plan in &plans {
            self.placement.answered(&plan.spec);
            if plan.claim {
                self.capacity.end_reservation();
            }
            self.credits += usize::from(plan.start);
        }
        let mut entries = Vec::new();
        let mut nudges = BTreeMap::<NodeId, Nudge>::new();
        for (plan, outcome) in plans.into_iter().zip(outcomes.unwrap_or_default()) {
            match outcome {
                // A claim made under a lease that was lost since is nobody's to run.
                Inserted::Claimed(token) if plan.epoch == self.epoch => {
                    entries.push(inserted_here(now, plan.spec, token, None));
                }
                // It has the credit that was kept for it. An executor that is closed gives it back.
                Inserted::Started(token) if plan.epoch == self.epoch => {
                    self.run(now, inserted_here(now, plan.spec, token, Some(plan.generation)));
                }
                // What nobody runs waits without anybody's work.
                Inserted::Unclaimed
                    if plan.affinity != self.me || self.runs_here(&plan.spec.handler) =>
                {
                    let priority = plan.spec.priority;
                    // One that waits for others is due by now if they have ended.
                    let is_free = plan.spec.terms.prerequisites().is_empty();
                    if is_free && plan.affinity == self.me && plan.due_in.is_zero() {
                        self.spilled.add(&plan.spec.tenant, priority);
                        self.spilled.stored_at = now;
                        if self.deque.await_opening(&plan.spec) || self.is_held_up(&plan.spec) {
                            continue;
                        }
                    }
                    let nudge = Nudge { priority, due_in: plan.due_in };
                    let of_node = nudges.entry(plan.affinity).or_insert(nudge);
                    *of_node = of_node.and(nudge);
                }
                _ => {}
            }
        }
        for (node, nudge) in nudges {
            if node == self.me {
                self.nudge_self(nudge);
            } else if self.nudges.cause(now, &node, nudge) {
                self.effects.push_back(Effect::Nudge { node, nudge });
            }
        }
        self.add(now, entries);
    }
}

/// A job that this node has accepted and claimed.
fn inserted_here(
    now: Instant,
    spec: Arc<JobSpec>,
    token: FencingToken,
    started_in: Option<Generation>,
) -> Entry {
    let job = ClaimedJob {
        spec,
        token,
        attempt: 1,
        due_for: Duration::ZERO,
        started_in,
        is_suspect: false,
    };
    Entry { job, owned: true, queued_at: now, stolen: false }
}
