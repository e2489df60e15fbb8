//! Claims the stored messages and timers that were not announced to the host.
//!
//! The intake runs the same [`ClaimLoop`] as the dispatcher. Its claims skip the handlers of ordinary
//! jobs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::MESSAGE_WAIT;
use crate::dispatch::deque::claim_loop::{ClaimLoop, ClaimReply, FollowUp, SentClaim};
use crate::dispatch::host_event::MeshView;
use crate::dispatch::notice::Notice;
use crate::dispatch::polling::{Fill, PollConfig};
use crate::fair::{ClaimFilter, StoredWeights, TenantOptionsMap};
use crate::id::{HandlerName, NodeId, Owner};
use crate::job::ClaimedJob;
use crate::job::queue::HandlerQueue;
use crate::store::jobs::affinity::{Claimed, Route, Routed};
use crate::store::jobs::claims::is_heavy;
use crate::store::{ClaimDue, Upcoming};
use crate::time::Instant;
use crate::wire::nudge::Nudge;

/// The minimum interval between claim requests while they find no messages. Most notifications that
/// trigger a request are about ordinary jobs.
const IDLE_CLAIM_PAUSE: Duration = Duration::from_millis(50);

/// For this long after a claim request has found messages, `IDLE_CLAIM_PAUSE` does not apply.
const BUSY_CLAIMS_FOR: Duration = Duration::from_secs(1);

/// An effect of the intake, other than a claim.
#[derive(Debug)]
pub(super) enum IntakeEffect {
    ReadNextDue,
    Route(Route),
    Nudge(NodeId, Nudge),
}

#[derive(Debug)]
pub(super) struct Intake {
    /// The handlers of ordinary jobs.
    pub(super) others: BTreeSet<HandlerName>,
    weights: Arc<TenantOptionsMap>,
    pub(super) stored_weights: StoredWeights,
    claim_loop: ClaimLoop,
    /// The claim in flight. Its `need` is its size.
    claim: Option<SentClaim>,
    /// The kinds of message that the last claim request excluded because the node had no capacity
    /// for their turns.
    skipped: Option<ClaimFilter>,
    /// The nodes that were recently nudged about messages reserved for them, each with the time of
    /// the nudge.
    nudged: IndexMap<NodeId, Instant>,
    busy_until: Instant,
    paused_until: Option<Instant>,
    pub(super) effects: Vec<IntakeEffect>,
}

impl Intake {
    pub(super) fn new(
        node: &NodeId,
        others: BTreeSet<HandlerName>,
        weights: Arc<TenantOptionsMap>,
        (polling, affinity_wait): (PollConfig, Duration),
    ) -> Self {
        let wait = if affinity_wait.is_zero() {
            affinity_wait
        } else {
            affinity_wait.saturating_add(MESSAGE_WAIT)
        };
        Self {
            others,
            weights,
            stored_weights: StoredWeights::default(),
            claim_loop: ClaimLoop::new(node, polling, wait),
            claim: None,
            skipped: None,
            nudged: IndexMap::new(),
            busy_until: Instant::ZERO,
            paused_until: None,
            effects: Vec::new(),
        }
    }

    /// Notes that a stored message or timer becomes due after `due_in`.
    pub(super) fn expect(&mut self, now: Instant, due_in: Duration) {
        self.paused_until.take_if(|_| due_in.is_zero());
        self.claim_loop.poller.reported(now, Nudge { due_in, ..Nudge::WAKE });
    }

    /// Handles a nudge, which may be about a message or an ordinary job.
    pub(super) fn nudged(&mut self, now: Instant, nudge: Nudge, mesh: &MeshView) {
        match nudge {
            Nudge::WAKE => self.claim_loop.poller.nudged(now, nudge, &mesh.roles),
            Nudge { due_in: Duration::ZERO, .. } => _ = self.claim_loop.poller.changed(None),
            delayed => self.claim_loop.poller.reported(now, delayed),
        }
    }

    pub(super) fn notice(&mut self, now: Instant, notice: Notice, mesh: &MeshView) {
        self.claim_loop.poller.notice(now, notice, &mesh.roles);
    }

    pub(super) fn restart(&mut self) {
        self.claim_loop.poller.restart();
    }

    pub(super) fn is_claiming(&self) -> bool {
        self.claim.is_some()
    }

    /// Returns a request to claim up to `max` messages, if it is time for one. The request starts
    /// none of the messages.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        (owner, mesh): (&Owner, &MeshView),
        max: usize,
        exclusions: impl Fn() -> ClaimFilter,
    ) -> Option<ClaimDue> {
        if self.claim_loop.poller.take_wake(now, &mesh.roles) {
            self.effects.extend(
                mesh.roles.group().iter().map(|it| IntakeEffect::Nudge(it.clone(), Nudge::WAKE)),
            );
        }
        if self.claim.is_some() || self.paused_until.is_some() {
            return None;
        }
        if self.skipped.take_if(|it| *it != exclusions()).is_some()
            || (max > 0 && self.claim_loop.affinity.is_due(now))
        {
            self.claim_loop.poller.changed(None);
        }
        let cause = self
            .claim_loop
            .poller
            .is_due(now, false, &mesh.roles)
            .then(|| self.claim_loop.poller.take_trigger());
        let Some(cause) = cause.filter(|_| max > 0) else {
            cause
                .into_iter()
                .for_each(|cause| self.claim_loop.poller.decline(now, cause, &mesh.roles));
            self.claim_loop.poller.wait(now, max > 0, &mesh.roles);
            return None;
        };
        let mut except = exclusions();
        self.skipped = (except != ClaimFilter::default()).then(|| except.clone());
        except.handlers.extend(self.others.iter().cloned());
        except.options = self.weights.clone();
        except.stored_weights = self.stored_weights.clone();
        except.is_for_messages = true;
        let skips_lanes = !except.handlers.is_empty();
        self.claim_loop.constrain(now, (&mesh.router, &mesh.roles), &mut except, max, skips_lanes);
        let has_exclusions = self.skipped.is_some();
        self.claim = Some(SentClaim { trigger: cause, need: max, has_exclusions });
        self.claim_loop.poller.begin_claim();
        Some(ClaimDue { owner: owner.clone(), max, start: 0, except: Arc::new(except) })
    }

    /// Handles the response to a claim, and returns the claimed jobs.
    pub(super) fn claimed(
        &mut self,
        now: Instant,
        response: Option<Claimed>,
        mesh: &MeshView,
    ) -> Vec<ClaimedJob> {
        let Some((sent, Claimed { jobs, left, rivals })) = self.claim.take().zip(response) else {
            self.claim_loop.poller.failed(now);
            return Vec::new();
        };
        if jobs.len() + left.len() + rivals.len() > 0 {
            self.busy_until = now + BUSY_CLAIMS_FOR;
        }
        self.paused_until = (now >= self.busy_until).then(|| now + IDLE_CLAIM_PAUSE);
        // A node that has no capacity for its reserved messages reacts to a nudge by waking its
        // peers. Remember recent nudges, so that the nodes do not wake each other in a loop.
        self.nudged.retain(|node, at| {
            let since = now.saturating_since(*at);
            since < IDLE_CLAIM_PAUSE
                && left.iter().any(|it| it.node == *node && it.due_for >= since)
        });
        let fill =
            if jobs.len() < sent.need && !is_heavy(&jobs) { Fill::Short } else { Fill::Full };
        // Do not reroute reserved messages away from a busy node, because rerouting would also move
        // that node's ordinary jobs.
        let reply = ClaimReply { jobs: &jobs, fill, left, leaves_jobs: false, may_overflow: false };
        let mesh = (&mesh.router, &mesh.roles);
        let FollowUp { is_empty, mut owners, route } =
            self.claim_loop.claimed(now, mesh, sent, reply);
        if is_empty && self.claim_loop.poller.check_after_claim(now) {
            self.effects.push(IntakeEffect::ReadNextDue);
        }
        owners.retain(|node, _| *self.nudged.entry(node.clone()).or_insert(now) == now);
        self.nudge(owners);
        self.effects.extend(route.map(IntakeEffect::Route));
        let is_job = |lane: &HandlerQueue| {
            self.others.contains(&lane.handler) && mesh.0.peers().runs(mesh.0.peers().me(), lane)
        };
        let nudges = self.claim_loop.yield_to(now, mesh, rivals, &is_job);
        self.effects.extend(nudges.into_iter().map(|(node, it)| IntakeEffect::Nudge(node, it)));
        jobs
    }

    fn nudge(&mut self, nodes: Routed) {
        self.effects
            .extend(nodes.into_iter().map(|(node, it)| IntakeEffect::Nudge(node, Nudge::now(it))));
    }

    pub(super) fn handle_next_due(&mut self, now: Instant, upcoming: &Upcoming, mesh: &MeshView) {
        self.claim_loop.poller.due_checked(now, upcoming, &mesh.roles);
    }

    pub(super) fn routed(&mut self, now: Instant, routed: Routed) {
        self.claim_loop.affinity.routed(now, !routed.is_empty());
        self.nudge(routed);
    }

    pub(super) fn handle_timeout(&mut self, now: Instant, mesh: &MeshView) {
        self.paused_until.take_if(|until| *until <= now);
        self.claim_loop.affinity.handle_timeout(now);
        if self.claim_loop.poller.handle_timeout(now, &mesh.roles) {
            self.effects.push(IntakeEffect::ReadNextDue);
        }
    }

    pub(super) fn poll_timeout(&self, mesh: &MeshView) -> Option<Instant> {
        let deadlines = [
            self.paused_until,
            self.claim_loop.affinity.poll_timeout(),
            self.claim_loop.poller.poll_timeout(&mesh.roles),
        ];
        deadlines.into_iter().flatten().min()
    }
}
