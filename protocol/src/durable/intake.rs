//! Claims the stored messages and timers that were not announced to the host.
//!
//! The intake polls, follows affinity and shares mesh-wide limits by the same rules as the
//! dispatcher. Its claims skip the handlers of ordinary jobs, so a backlog of jobs cannot delay
//! messages.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::MESSAGE_WAIT;
use crate::bounds::RIVAL_CHECK;
use crate::dispatch::deque::affinity::ReservedJobs;
use crate::dispatch::deque::permits::PermitTracker;
use crate::dispatch::host_event::MeshView;
use crate::dispatch::notice::Notice;
use crate::dispatch::polling::{ClaimPoller, ClaimTrigger, Fill, PollConfig};
use crate::fair::{ClaimFilter, TenantOptionsMap};
use crate::id::{HandlerName, NodeId, Owner};
use crate::job::ClaimedJob;
use crate::sort::CollectOrdered;
use crate::store::jobs::affinity::{Claimed, Rival, Route, Routed};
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
    poller: ClaimPoller,
    affinity: ReservedJobs,
    permits: PermitTracker,
    /// The size and the cause of the claim in flight.
    claim: Option<(usize, ClaimTrigger)>,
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
            poller: ClaimPoller::new(node, polling),
            affinity: ReservedJobs::new(wait),
            permits: PermitTracker::default(),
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
        self.poller.reported(now, Nudge { due_in, ..Nudge::WAKE });
    }

    /// Handles a nudge, which may be about a message or an ordinary job.
    pub(super) fn nudged(&mut self, now: Instant, nudge: Nudge, mesh: &MeshView) {
        match nudge {
            Nudge::WAKE => self.poller.nudged(now, nudge, &mesh.roles),
            Nudge { due_in: Duration::ZERO, .. } => _ = self.poller.changed(None),
            delayed => self.poller.reported(now, delayed),
        }
    }

    pub(super) fn notice(&mut self, now: Instant, notice: Notice, mesh: &MeshView) {
        self.poller.notice(now, notice, &mesh.roles);
    }

    pub(super) fn restart(&mut self) {
        self.poller.restart();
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
        if self.poller.take_wake(now, &mesh.roles) {
            self.effects.extend(
                mesh.roles.group().iter().map(|it| IntakeEffect::Nudge(it.clone(), Nudge::WAKE)),
            );
        }
        if self.claim.is_some() || self.paused_until.is_some() {
            return None;
        }
        if self.skipped.take_if(|it| *it != exclusions()).is_some()
            || (max > 0 && self.affinity.is_due(now))
        {
            self.poller.changed(None);
        }
        let cause = self.poller.is_due(now, false, &mesh.roles).then(|| self.poller.take_trigger());
        let Some(cause) = cause.filter(|_| max > 0) else {
            cause.into_iter().for_each(|cause| self.poller.decline(now, cause, &mesh.roles));
            self.poller.wait(now, max > 0, &mesh.roles);
            return None;
        };
        let mut except = exclusions();
        self.skipped = (except != ClaimFilter::default()).then(|| except.clone());
        except.handlers.extend(self.others.iter().cloned());
        let has_rivals =
            !except.handlers.is_empty() || mesh.roles.mesh_peers() > mesh.roles.group().len();
        except.yields_except = has_rivals.then(|| self.permits.overtaken(now));
        except.reserve = self.affinity.reserve(&mesh.router, max);
        (except.by_age, except.options) = (self.permits.is_yielding(now), self.weights.clone());
        self.claim = Some((max, cause));
        self.poller.begin_claim();
        Some(ClaimDue { owner: owner.clone(), max, start: 0, except: Arc::new(except) })
    }

    /// Handles the response to a claim, and returns the claimed jobs.
    pub(super) fn claimed(
        &mut self,
        now: Instant,
        response: Option<Claimed>,
        mesh: &MeshView,
    ) -> Vec<ClaimedJob> {
        let Some(((max, cause), Claimed { jobs, left, rivals })) = self.claim.take().zip(response)
        else {
            self.poller.failed(now);
            return Vec::new();
        };
        if jobs.len() + left.len() + rivals.len() > 0 {
            self.busy_until = now + BUSY_CLAIMS_FOR;
        }
        self.paused_until = (now >= self.busy_until).then(|| now + IDLE_CLAIM_PAUSE);
        let (got, is_short) = (jobs.len(), jobs.len() < max && !is_heavy(&jobs));
        let fill = if is_short { Fill::Short } else { Fill::Full };
        if self.poller.claimed(now, cause, (&jobs, fill), &mesh.roles)
            && self.poller.check_after_claim(now)
        {
            self.effects.push(IntakeEffect::ReadNextDue);
        }
        self.poller.wake_for_excluded(
            now,
            (cause, got),
            (self.skipped.is_some(), false),
            &mesh.roles,
        );
        // A node that has no capacity for its reserved messages reacts to a nudge by waking its
        // peers. Remember recent nudges, so that the nodes do not wake each other in a loop.
        self.nudged.retain(|node, at| {
            let since = now.saturating_since(*at);
            since < IDLE_CLAIM_PAUSE
                && left.iter().any(|it| it.node == *node && it.due_for >= since)
        });
        // Do not reroute reserved messages away from a busy node, because rerouting would also move
        // that node's ordinary jobs.
        let (mut owners, route) = self.affinity.claimed(now, &mesh.router, left, (got, max), false);
        owners.retain(|node, _| *self.nudged.entry(node.clone()).or_insert(now) == now);
        self.nudge(owners);
        self.effects.extend(route.map(IntakeEffect::Route));
        for (lane, Rival { priority, seq }) in rivals {
            let me = self.others.contains(&lane.handler).then(|| mesh.router.peers().me());
            let nodes = mesh.roles.delegates(now.as_micros()).map(|(node, _)| node).chain(me);
            let serving = nodes.filter(|node| mesh.router.peers().runs(node, &lane));
            let nodes: Routed = serving.map(|node| (node.clone(), priority)).collect_ordered();
            self.expect(now, RIVAL_CHECK * u32::from(!nodes.is_empty()));
            self.permits.yielded(now, lane, seq, !nodes.is_empty());
            self.nudge(nodes);
        }
        jobs
    }

    fn nudge(&mut self, nodes: Routed) {
        self.effects
            .extend(nodes.into_iter().map(|(node, it)| IntakeEffect::Nudge(node, Nudge::now(it))));
    }

    pub(super) fn handle_next_due(&mut self, now: Instant, upcoming: &Upcoming, mesh: &MeshView) {
        self.poller.due_checked(now, upcoming, &mesh.roles);
    }

    pub(super) fn routed(&mut self, now: Instant, routed: Routed) {
        self.affinity.routed(now, !routed.is_empty());
        self.nudge(routed);
    }

    pub(super) fn handle_timeout(&mut self, now: Instant, mesh: &MeshView) {
        self.paused_until.take_if(|until| *until <= now);
        self.affinity.handle_timeout(now);
        if self.poller.handle_timeout(now, &mesh.roles) {
            self.effects.push(IntakeEffect::ReadNextDue);
        }
    }

    pub(super) fn poll_timeout(&self, mesh: &MeshView) -> Option<Instant> {
        let deadlines = [
            self.paused_until,
            self.affinity.poll_timeout(),
            self.poller.poll_timeout(&mesh.roles),
        ];
        deadlines.into_iter().flatten().min()
    }
}
