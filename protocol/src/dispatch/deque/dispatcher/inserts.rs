//! Accepts new jobs, plans their inserts and processes the results.

use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use super::{Dispatcher, InsertPlan};
use crate::dispatch::deque::order::DequeEntry;
use crate::dispatch::placement::EnqueueRefusal;
use crate::id::{FencingToken, Generation, NodeId, Tenant};
use crate::job::obstacle::Obstacle;
use crate::job::{ClaimedJob, Due, JobSpec, Permit};
use crate::sort::IntoSorted;
use crate::store::{Inserted, SaveStep};
use crate::time::Instant;
use crate::wire::nudge::Nudge;

impl Dispatcher {
    /// Accepts all of `jobs` or none, and returns how each is to be inserted. The plans come back in
    /// [`Input::Inserted`](super::Input::Inserted), whatever the outcome of the insert.
    ///
    /// A job is inserted as claimed if it is placed on this node, is due at `now_unix_ms`, has no
    /// obstacle, gets space in the deque, and would not overtake a job of its tenant in the store.
    ///
    /// # Errors
    ///
    /// Returns the reason if the jobs are refused, and leaves the state unchanged.
    pub fn enqueue(
        &mut self,
        now: Instant,
        now_unix_ms: u64,
        jobs: impl ExactSizeIterator<Item = JobSpec>,
    ) -> Result<Vec<InsertPlan>, EnqueueRefusal> {
        if self.closed {
            return Err(EnqueueRefusal::Closed);
        }
        self.enqueue_of_handler(now, now_unix_ms, jobs)
    }

    /// Like [`enqueue`](Self::enqueue), for jobs that a handler of this node enqueues. They are also
    /// accepted after the [close](Self::close), because a refusal would cost the handler its attempt.
    ///
    /// # Errors
    ///
    /// Fails like `enqueue`, but never with [`EnqueueRefusal::Closed`].
    pub fn enqueue_of_handler(
        &mut self,
        now: Instant,
        now_unix_ms: u64,
        jobs: impl ExactSizeIterator<Item = JobSpec>,
    ) -> Result<Vec<InsertPlan>, EnqueueRefusal> {
        if self.placement.in_flight() == 0 {
            self.insert_time.begin(now);
        }
        let specs = self.admit_jobs(now, jobs)?;
        Ok(specs.into_iter().map(|spec| self.plan(now, spec, now_unix_ms)).collect())
    }

    /// Plans the inserts of the children that a flow's step starts. Children are planned like any
    /// new jobs, but only up to the deque's capacity. Makes the step claim the children that can
    /// run here soon. The caller must report the plans' results as it does after
    /// [`enqueue`](Self::enqueue).
    ///
    /// Children are never refused. Those without a plan are inserted as unclaimed, and the store
    /// notifies their nodes.
    pub fn plan_children(
        &mut self,
        now: Instant,
        now_unix_ms: u64,
        step: &mut SaveStep,
    ) -> Vec<InsertPlan> {
        let count = if step.may_claim() { self.config.capacity } else { 0 };
        let specs = step.jobs.iter().take(count).map(|job| JobSpec::clone(&job.spec));
        let mut plans = self.enqueue(now, now_unix_ms, specs).unwrap_or_default();
        for (job, plan) in step.jobs.iter_mut().zip(&mut plans) {
            plan.generation = self.owner.generation;
            (job.affinity, job.claim, job.start) =
                (plan.affinity.clone(), plan.claim, plan.start());
        }
        step.owner = plans.iter().any(|plan| plan.claim).then(|| self.owner.clone());
        plans
    }

    /// Checks whether a job would be accepted, for a caller that stores the job itself.
    ///
    /// # Errors
    ///
    /// Returns why [`enqueue`](Self::enqueue) would refuse the job.
    pub fn check_job(&mut self, now: Instant, job: JobSpec) -> Result<(), EnqueueRefusal> {
        if self.closed {
            return Err(EnqueueRefusal::Closed);
        }
        self.admit_jobs(now, [job].into_iter())?.iter().for_each(|it| self.placement.answered(it));
        Ok(())
    }

    fn admit_jobs(
        &mut self,
        now: Instant,
        jobs: impl ExactSizeIterator<Item = JobSpec>,
    ) -> Result<Vec<Arc<JobSpec>>, EnqueueRefusal> {
        let overload = |tenant: &Tenant| {
            let waits = || self.deque.is_awaited_by(tenant);
            let may_wait = || self.spilled.is_before(tenant, i16::MIN);
            // A closed node sheds no load, because the jobs that it accepts run elsewhere.
            (!self.closed).then(|| self.overload.refuses(now, tenant, waits, may_wait))?
        };
        self.placement.admit(jobs, overload)
    }

    fn plan(&mut self, now: Instant, spec: Arc<JobSpec>, now_unix_ms: u64) -> InsertPlan {
        let (mut affinity, is_hosted) =
            (self.placement.place(&spec), self.is_hosted(&spec.handler));
        let obstacle = self.obstacle(&spec, false).filter(|_| !is_hosted);
        if affinity == self.owner.node && obstacle.is_some_and(Obstacle::is_for_peers) {
            affinity = self.router.peers().successor(&spec).cloned().unwrap_or(affinity);
        }
        let due_in = match spec.due {
            Due::AtOnce => Duration::ZERO,
            Due::At { unix_ms } => Duration::from_millis(unix_ms.saturating_sub(now_unix_ms)),
            Due::After { ms } => Duration::from_millis(ms),
        };
        let (is_placed_here, runs_here) = (affinity == self.owner.node, self.runs_here(&spec));
        self.unplaced |= is_placed_here && !runs_here;
        let is_due = due_in.is_zero() && spec.terms.prerequisites().is_empty();
        let is_due_here = is_due && is_placed_here && runs_here && !is_hosted && !self.closed;
        let may_claim = is_due_here
            && obstacle.is_none()
            && !self.spilled.is_before(&spec.tenant, spec.priority)
            && !self.deque.shares().has_stored_from(&spec.tenant, spec.priority)
            && !self.deque.is_heavy()
            && !self.would_hoard(&spec);
        let may_start = may_claim && spec.may_start_at_once() && self.may_start_early(Some(&spec));
        // An urgent job bypasses the deque, so it needs no space there.
        let is_urgent = may_start && self.is_quiet(&spec);
        let claim = is_urgent || may_claim && self.reserve_space(now, &spec);
        if is_due_here && !claim {
            self.spilled.add(now, &spec.tenant, spec.priority);
        }
        let start = is_urgent || claim && may_start && self.free_credits() > 0;
        let starts = start.then(|| self.budget.reserve(now, 1, is_urgent));
        let (generation, epoch) = (Generation::default(), self.epoch);
        InsertPlan { spec, affinity, claim, starts, generation, accepted_at: now, due_in, epoch }
    }

    /// Reserves deque space for a job. This may evict a job of a lower priority, or of a tenant
    /// that has more than its share.
    fn reserve_space(&mut self, now: Instant, spec: &JobSpec) -> bool {
        self.capacity.reserve(self.taken())
            || (!self.deque.shares().has_queued(&spec.tenant)
                && self.capacity.reserve_headroom(self.taken()))
            || (self.give_way(now, |deque| deque.pop_for(&spec.tenant, spec.priority))
                && self.capacity.reserve(self.taken()))
    }

    pub(super) fn inserted(
        &mut self,
        now: Instant,
        plans: Vec<InsertPlan>,
        outcomes: Vec<Inserted>,
    ) {
        if let Some(plan) = plans.first() {
            self.insert_time.answered(now, plan.accepted_at);
        }
        for plan in &plans {
            self.placement.answered(&plan.spec);
            if plan.has_space() {
                self.capacity.end_reservation();
            }
            plan.starts.into_iter().for_each(|starts| self.budget.settle(starts));
        }
        let (mut entries, mut without_space) = (Vec::new(), Vec::new());
        // Delayed jobs get a nudge of their own, so that the node learns their due time.
        let mut nudges = IndexMap::<(NodeId, bool), Nudge>::new();
        for (plan, outcome) in plans.into_iter().zip(outcomes) {
            let is_placed_here = plan.affinity == self.owner.node;
            // An earlier query could overtake the insert on another connection.
            if is_placed_here && !self.runs_here(&plan.spec) {
                self.unserved.accepted(&plan.spec.handler);
            }
            let permit = if matches!(outcome, Inserted::Gated { .. }) {
                Permit::Spare
            } else {
                Permit::None
            };
            match outcome.claim() {
                // The lease was lost after the job was inserted as claimed, so the job must not
                // run.
                Some(_) if plan.epoch != self.epoch => {}
                Some((token, false)) => {
                    let list = if plan.has_space() { &mut entries } else { &mut without_space };
                    list.push(entry(now, plan.spec, token, permit, None));
                }
                Some((token, true)) => {
                    let is_urgent = plan.starts.is_some_and(|starts| starts.is_urgent);
                    let entry = entry(now, plan.spec, token, permit, Some(plan.generation));
                    self.bypass(now, entry, is_urgent);
                }
                None if outcome == Inserted::Unclaimed && self.share_message(&plan) => {}
                None if outcome == Inserted::Unclaimed
                    && (!is_placed_here || self.runs_here(&plan.spec)) =>
                {
                    // A job with prerequisites always needs a nudge, because they may already have
                    // finished.
                    let is_due =
                        plan.due_in.is_zero() && plan.spec.terms.prerequisites().is_empty();
                    if is_due && is_placed_here && !self.is_hosted(&plan.spec.handler) {
                        self.spilled.stored_at = now;
                        if !self.leave_in_store(now, &plan.spec) {
                            continue;
                        }
                    }
                    let nudge = Nudge { priority: plan.spec.priority, due_in: plan.due_in };
                    let to = (plan.affinity, !plan.due_in.is_zero());
                    nudges.entry(to).and_modify(|known| *known = known.and(nudge)).or_insert(nudge);
                }
                None => {}
            }
        }
        for ((node, _), nudge) in nudges.into_sorted() {
            if self.roles.is_member(&node) {
                self.nudge(now, node, nudge);
            } else {
                // The chosen node has left since the job was placed. The next node to claim will
                // reroute the job.
                self.nudge(now, self.owner.node.clone(), nudge);
                self.nudge_groups(now, nudge, |_, is_own| !is_own);
            }
        }
        self.add(now, entries);
        without_space.into_iter().for_each(|entry| self.add_or_release(now, entry));
    }
}

impl InsertPlan {
    /// Returns `true` if space in the deque is reserved for the job.
    pub(super) fn has_space(&self) -> bool {
        self.claim && !self.starts.is_some_and(|starts| starts.is_urgent)
    }
}

/// Returns the entry of a job that this node has accepted and claimed.
fn entry(
    now: Instant,
    spec: Arc<JobSpec>,
    token: FencingToken,
    permit: Permit,
    started_in: Option<Generation>,
) -> DequeEntry {
    let job = ClaimedJob {
        spec,
        token,
        attempt: 1,
        due_for: Duration::ZERO,
        failing_for: Duration::ZERO,
        started_in,
        is_suspect: false,
        permit,
        has_steps: false,
    };
    DequeEntry { owned: job.spec.key.is_some(), job, queued_at: now, stolen: false }
}
