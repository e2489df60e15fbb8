//! Keeps a node from wasting the permits of mesh-wide limits.
//!
//! A claimed job holds a permit of each of its limits, whether or not it has a slot. A node that
//! encounters such jobs therefore claims only as many as it will start soon, and releases any that
//! wait too long. A permit is *scarce* if other jobs are waiting for it. The node claims again as
//! soon as it frees a scarce permit. After it has released one for lack of a slot, it claims again as
//! soon as it frees a slot. Otherwise the released job would wait behind the whole deque.
//!
//! A claim leaves a permit unused if there is a *rival*. A rival is an earlier job that needs the
//! permit, and whose lane is served only by other nodes. Those nodes may have no slot for the
//! rival. If the permit stays unused, this node's claims *overtake* the lane for a while, and take
//! the permits themselves.
//!
//! A node whose claims skip a tenant cannot tell whether that tenant's jobs are next in line for a
//! permit. It therefore regularly lets its peers claim a freed permit first.

use std::collections::BTreeSet;
use std::time::Duration;

use indexmap::IndexMap;

use super::order::DequeEntry;
use crate::bounds::RIVAL_CHECK;
use crate::dispatch::credit::ExecutorPace;
use crate::dispatch::executor::DepartedJob;
use crate::job::queue::HandlerQueue;
use crate::job::{ClaimedJob, Permit};
use crate::sort::CollectOrdered;
use crate::time::Instant;

/// How long a node keeps its deque short after claiming a job under a mesh-wide limit. This spans
/// several claims, because a single claim may return no such job only because another node has just
/// taken the permits.
const LIMITED_FOR: Duration = Duration::from_secs(3);

/// How long a job may wait in the deque while other jobs wait for its permit.
pub(crate) const SCARCE_WAIT_MAX: Duration = Duration::from_millis(250);

/// How long a job may wait in the deque with a permit that no other job was waiting for. This is
/// longer than [`SCARCE_WAIT_MAX`], so that an unreached limit does not disturb the batching of
/// short jobs.
pub(crate) const SPARE_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a node keeps reusing a scarce permit before offering the permit to its peers. This
/// applies while the node's claims skip a tenant. If no peer takes the permit, it stays unused for
/// twice [`RIVAL_CHECK`], which is 4 % of this time.
const OFFER_EVERY: Duration = Duration::from_secs(1);

/// How many times a node leaves a permit to the same job of another lane before it concludes that
/// the lane's nodes have no free slot.
pub(crate) const RIVAL_CHECKS: u32 = 5;

/// How long a node remembers how often it has left a permit to a job. The time is long, because a
/// node with long jobs may claim only rarely.
const RIVAL_MEMORY: Duration = Duration::from_secs(600);

/// The maximum number of jobs for which a node remembers how often it has left them a permit.
const RIVALS_KEPT: usize = 256;

/// How long a node stops leaving permits to a lane whose nodes seem to have no free slot. With this
/// value, waiting for such a lane wastes 5 % of a limit's capacity.
pub(crate) const RIVAL_OVERTAKEN: Duration = Duration::from_secs(2);

/// How long a job may wait for a slot with each kind of permit, most restrictive first.
const WAITS: [(Permit, Duration); 2] =
    [(Permit::Scarce, SCARCE_WAIT_MAX), (Permit::Spare, SPARE_WAIT_MAX)];

/// Returns when a queued job has to release its permits, or `None` if it holds none.
pub(super) fn deadline(entry: &DequeEntry) -> Option<Instant> {
    wait_max(entry.job.permit).map(|wait| entry.queued_at + wait)
}

/// Returns how long an unstarted job may hold this kind of permit.
pub(super) fn wait_max(permit: Permit) -> Option<Duration> {
    WAITS.iter().find(|(kind, _)| *kind == permit).map(|(_, wait)| *wait)
}

/// The record of a rival, a job in another lane to which a claim has left a permit.
#[derive(Clone, Copy, Debug, Default)]
struct Yield {
    /// The number of checks that found the permit unused. At [`RIVAL_CHECKS`], claims stop leaving
    /// permits to the lane.
    checks: u32,
    /// The earliest time at which another check is counted. For an overtaken lane, this is instead
    /// the time at which claims resume leaving permits to the lane.
    until: Instant,
}

impl Yield {
    fn is_overtaken(&self) -> bool {
        self.checks >= RIVAL_CHECKS
    }
}

/// Tracks the permits that a node holds, frees and leaves to other nodes.
#[derive(Debug, Default)]
pub(crate) struct PermitTracker {
    /// For each kind of permit in [`WAITS`], when a claim last returned a job with that kind. An
    /// entry is cleared after `LIMITED_FOR` if claims have meanwhile returned only jobs without
    /// that kind.
    seen_at: [Option<Instant>; 2],
    /// Whether a job has released its permit for lack of a slot, and no handler has returned since.
    is_stalled: bool,
    /// The highest priority of the jobs that the node has released or left unclaimed while
    /// `is_stalled` was set.
    deferred: Option<i16>,
    /// The highest priority of the jobs that have released a scarce permit while `is_stalled` was set.
    lost: Option<i16>,
    /// The number of scarce permits freed since the last claim, and their jobs' highest priority.
    freed: Option<(usize, i16)>,
    /// When to offer a freed permit to the peers. Cleared whenever a permit is freed while this
    /// node's claims skip no tenant.
    offer_at: Option<Instant>,
    /// A lower bound on the [`deadline`] of every queued job.
    check_at: Option<Instant>,
    /// The jobs to which claims have left permits, by lane and job. If a lane uses its permits,
    /// each claim reports a different job, so no job's checks add up.
    rivals: IndexMap<(HandlerQueue, u64), Yield>,
}

impl PermitTracker {
    /// Returns by how many jobs the deque's length may exceed the credits, or `None` if there is no
    /// such bound.
    pub(super) fn jobs_ahead(&self, pace: &ExecutorPace) -> Option<usize> {
        let (_, (_, wait)) = self.seen_at.iter().zip(WAITS).find(|(at, _)| at.is_some())?;
        Some(if self.is_stalled { 0 } else { pace.jobs_within(wait / 2) })
    }

    /// Returns `true` if a job was released for lack of a slot, and no handler has returned since.
    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Records which kinds of permit the jobs of a claim hold.
    pub(crate) fn claimed(&mut self, now: Instant, jobs: &[ClaimedJob]) {
        for (seen_at, (permit, _)) in self.seen_at.iter_mut().zip(WAITS) {
            seen_at.take_if(|at| !jobs.is_empty() && *at + LIMITED_FOR <= now);
            if jobs.iter().any(|job| job.permit == permit) {
                *seen_at = Some(now);
            }
        }
    }

    /// Schedules a check for the time at which the first of these queued jobs has to release its
    /// permits.
    pub(super) fn watch<'a>(&mut self, entries: impl IntoIterator<Item = &'a DequeEntry>) {
        self.check_by(entries.into_iter().filter_map(deadline));
    }

    /// Schedules a check for the earliest of these deadlines, unless an earlier check is scheduled.
    pub(super) fn check_by(&mut self, deadlines: impl Iterator<Item = Instant>) {
        self.check_at = deadlines.chain(self.check_at).min();
    }

    /// Returns `true` if a queued job may have passed its [`deadline`]. The caller must then call
    /// `watch` for the remaining jobs.
    pub(super) fn take_check(&mut self, now: Instant) -> bool {
        self.check_at.take_if(|at| *at <= now).is_some()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.check_at
    }

    /// Records that a job has released its permits for lack of a slot.
    pub(super) fn stall(&mut self, job: &ClaimedJob) {
        self.is_stalled = true;
        self.defer(job.spec.priority);
        self.lost = self.lost.max((job.permit == Permit::Scarce).then_some(job.spec.priority));
    }

    /// Returns `true` if a claim for a job of this priority has to wait until a handler returns.
    /// Otherwise the node might again hold a permit for a job that has no slot.
    pub(super) fn defer(&mut self, priority: i16) -> bool {
        self.deferred = self.deferred.max(self.is_stalled.then_some(priority));
        self.is_stalled
    }

    /// Takes the priority of the deferred claim, once a handler has returned.
    pub(super) fn take_deferred(&mut self) -> Option<i16> {
        self.deferred.take_if(|_| !self.is_stalled)
    }

    /// Notes a handler that has returned.
    pub(super) fn finished(&mut self, DepartedJob { job, .. }: &DepartedJob) {
        self.is_stalled = false;
        if job.permit == Permit::Scarce {
            let (permits, priority) = self.freed.unwrap_or((0, i16::MIN));
            self.freed = Some((permits + 1, priority.max(job.spec.priority)));
        }
    }

    /// Returns `true` if a slot has become free since a job released a scarce permit for lack of one.
    pub(super) fn may_regain(&self) -> bool {
        self.lost.is_some() && !self.is_stalled
    }

    /// Takes the number of scarce permits that a claim can now use, and the highest priority of the
    /// jobs that had them.
    pub(super) fn take_freed(&mut self) -> Option<(usize, i16)> {
        let lost = self.lost.take_if(|_| !self.is_stalled).map(|priority| (1, priority));
        self.freed.take().into_iter().chain(lost).reduce(|a, b| (a.0 + b.0, a.1.max(b.1)))
    }

    /// Returns `true` if the peers get the first chance at the permit that was just freed.
    pub(super) fn is_offer_due(&mut self, now: Instant, skips_tenants: bool) -> bool {
        self.offer_at = skips_tenants.then(|| self.offer_at.unwrap_or(now + OFFER_EVERY));
        self.offer_at.take_if(|at| *at <= now).is_some()
    }

    /// Returns the lanes to which a claim leaves no permits.
    pub(crate) fn overtaken(&mut self, now: Instant) -> BTreeSet<HandlerQueue> {
        // Rivals are forgotten only by age. A claim that reports no rival does not prove that there
        // is none, because the claim may not have reached the limit.
        let kept = |lane: &Yield| if lane.is_overtaken() { Duration::ZERO } else { RIVAL_MEMORY };
        self.rivals.retain(|_, lane| now < lane.until + kept(lane));
        let overtaken = self.rivals.iter().filter(|(_, lane)| lane.is_overtaken());
        overtaken.map(|((lane, _), _)| lane.clone()).collect_ordered()
    }

    /// Returns `true` if a claim has recently left a permit to a rival. The next claim must then
    /// take the oldest jobs. Otherwise two nodes that prefer their own newer jobs would keep
    /// yielding to each other.
    pub(crate) fn is_yielding(&self, now: Instant) -> bool {
        let checks_end = |lane: &Yield| lane.until + RIVAL_CHECK * RIVAL_CHECKS;
        self.rivals.values().any(|lane| !lane.is_overtaken() && now < checks_end(lane))
    }

    /// Records that a claim has left a permit to the job `seq` of `lane`. `is_served` is whether
    /// any node serves the lane.
    pub(crate) fn yielded(&mut self, now: Instant, lane: HandlerQueue, seq: u64, is_served: bool) {
        if self.rivals.len() > RIVALS_KEPT {
            let oldest = self.rivals.values().map(|lane| lane.until).min();
            self.rivals.retain(|_, lane| Some(lane.until) != oldest);
        }
        let lane = self.rivals.entry((lane, seq)).or_default();
        if now < lane.until {
            return;
        }
        lane.checks = if is_served { lane.checks + 1 } else { RIVAL_CHECKS };
        lane.until = now + RIVAL_CHECK;
        if lane.is_overtaken() {
            // Claims report rival lanes one at a time, so extend the overtaking of all overtaken
            // lanes to the same end time.
            let overtaken = self.rivals.values_mut().filter(|lane| lane.is_overtaken());
            overtaken.for_each(|lane| lane.until = now + RIVAL_OVERTAKEN);
        }
    }
}
