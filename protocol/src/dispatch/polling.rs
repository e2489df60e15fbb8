//! Decides when a node asks the store for jobs.
//!
//! The `ClaimPoller` knows only the notifications and replies that the node has received about the
//! store. It holds no deque space and no jobs: the dispatcher asks it whether a claim is due, and
//! sizes the claim itself.
//!
//! A claim is *short* if it returns fewer jobs than requested. After a short claim, the store
//! counts as empty until one of these happens:
//!
//! - A nudge reports that the store has jobs now, or will have jobs at a given time.
//! - The poll timer fires, in case a nudge was lost. A node without room then sends only a
//!   read-only *due check* (`NextDue`). The check finds urgent jobs and other tenants' jobs, which
//!   would otherwise wait behind the node's full deque.
//!
//! Nodes with the same handlers form a *group*, and only one of them, the *poller*, polls at the
//! configured interval ([`Roles`]). A node wakes its group (`wakes.rs`) when the store may hold
//! jobs that the node does not take itself. That is the case if the node's claim came back full,
//! failed or excluded some jobs, or if the node has no room for due jobs.
//!
//! Each announcement ([`Notice::Announced`]) picks one member of the group, which claims. If
//! unannounced jobs may follow, it goes on to poll quickly during a *window*. If announcements do not
//! reach the poller, it polls more often, and opens a window whenever it finds jobs.
//!
//! No wake-up is lost. A nudge that arrives during a claim stays pending after that claim. If a
//! nudge finds no room, the store stays marked as not empty.

mod wakes;

use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use self::wakes::WakeLimiter;
use super::bounds::ANNOUNCE_EVERY;
use super::notice::Notice;
use super::roles::Roles;
use crate::id::NodeId;
use crate::job::{ClaimedJob, Permit};
use crate::store::Upcoming;
use crate::time::Instant;
use crate::time::backoff::backoff;
use crate::wire::nudge::Nudge;

/// How long a node polls quickly after an announcement. Further jobs go unannounced for
/// [`ANNOUNCE_EVERY`], and the rest of the time lets the last of their transactions commit.
pub const FAST_POLL_WINDOW: Duration = ANNOUNCE_EVERY.saturating_add(Duration::from_millis(60));

/// The poll interval during [`FAST_POLL_WINDOW`]. An unannounced job waits half of this interval on
/// average.
const FAST_POLL: Duration = Duration::from_millis(8);

/// The longest poll interval of a group's poller while announcements do not reach it.
const UNANNOUNCED_POLL: Duration = Duration::from_millis(100);

/// The number of poll intervals between the polls of a node that is not its group's poller. These
/// polls matter only if the poller is stalled or a nudge is lost.
const FALLBACK_POLL_INTERVALS: u32 = 10;

/// The head start that a node gives the member to which it has moved a retry. It must be long
/// enough for that member to claim the job.
const RETRY_HEAD_START: Duration = Duration::from_millis(100);

/// The backoff after a failed claim. It doubles with each further failure.
const CLAIM_BACKOFF: Duration = Duration::from_millis(250);

/// The upper limit on [`CLAIM_BACKOFF`]. A node therefore notices within this time that the store
/// is available again.
const CLAIM_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The number of polls for which the store's next due time is cached. Caching is safe because a job
/// that is scheduled in the meantime causes a nudge.
const DUE_CHECK_CACHED_POLLS: u32 = 10;

/// The settings of polling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PollConfig {
    /// The time between the polls of a group's poller, before jitter. A shorter interval recovers
    /// sooner from a lost nudge, and costs more queries.
    pub poll_interval: Duration,
    /// The period of the gossip protocol. Up to half of it is added to the poll interval as jitter.
    pub protocol_period: Duration,
}

impl Default for PollConfig {
    fn default() -> Self {
        Self { poll_interval: Duration::from_secs(1), protocol_period: Duration::from_millis(500) }
    }
}

/// Returns the jitter that a node adds to its poll interval, so that nodes that went idle together
/// do not poll together. It is below half of `period`.
pub fn poll_jitter(id: &NodeId, period: Duration) -> Duration {
    let half_ms = u64::try_from(period.as_millis() / 2).unwrap_or(u64::MAX);
    let jitter_ms = xxh3_64(id.as_str().as_bytes()).checked_rem(half_ms);
    Duration::from_millis(jitter_ms.unwrap_or(0))
}

/// The reasons for a claim that have accumulated since the last one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClaimTrigger {
    /// The highest priority of the jobs that were reported to be in the store. A queued job of a
    /// lower priority is released if the claim needs room.
    pub(crate) priority: Option<i16>,
    /// Whether a due job was reported, which some member of the group has to take.
    has_job: bool,
    /// Whether the last claim was small and came back full. If so, another claim is needed to show
    /// whether there is a backlog.
    pub(crate) is_probe: bool,
}

/// How the number of jobs that a claim returned compares with the number requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fill {
    /// The claim got fewer jobs than requested.
    Short,
    /// The claim was filled, but was too small to indicate a backlog.
    Share,
    /// The claim got as many jobs as requested.
    Full,
}

/// The state of a node's due checks, the read-only queries for which jobs wait and when the next is
/// due.
#[derive(Clone, Copy, Debug, Default)]
struct DueChecks {
    /// When the store last answered a claim, or a check was sent.
    checked_at: Option<Instant>,
    /// Whether to check without waiting for the poll interval.
    is_due: bool,
    /// The time until which no further job becomes due, according to the last check.
    quiet_until: Instant,
    /// Whether no delayed job has been reported since the last check was sent.
    is_fresh: bool,
    /// Whether the last check was a poll, which looks for tenants that wait in the store.
    is_poll: bool,
    /// The earliest time of the next poll after a short claim.
    poll_from: Instant,
    /// Whether the last claim was sent for a job of a reported priority, but returned only jobs of
    /// lower priorities.
    has_missed: bool,
}

/// Schedules a node's claims and due checks.
#[derive(Debug, Default)]
pub(crate) struct ClaimPoller {
    /// The poll interval with this node's jitter.
    interval: Duration,
    wakes: WakeLimiter,
    is_unannounced: bool,
    /// The end of the window in which this node polls quickly.
    window: Option<Instant>,
    trigger: Option<ClaimTrigger>,
    /// When reported jobs become due, and their highest priority.
    expected: Option<(Instant, i16)>,
    /// When the store was found empty, and when its next job is due as far as is known.
    empty: Option<(Instant, Instant)>,
    was_full: bool,
    /// When to send the next claim, unless something triggers one earlier.
    claim_at: Option<Instant>,
    /// Whether the node has no room for jobs, so that it sends due checks instead of claims.
    is_saturated: bool,
    checks: DueChecks,
    failures: u32,
    /// No claim is sent before this time, either because the last one failed or to let the peers
    /// claim first.
    blocked_until: Instant,
    /// The latest due time of the retries that this node has moved to peers.
    retries_until: Instant,
}

impl ClaimPoller {
    /// Creates a poller whose first claim is due at once.
    pub(crate) fn new(id: &NodeId, config: PollConfig) -> Self {
        let interval = config.poll_interval.saturating_add(poll_jitter(id, config.protocol_period));
        Self { interval, claim_at: Some(Instant::ZERO), ..Self::default() }
    }

    // Notifications about the store.

    /// Resets the backoff and the cached state after a new lease, because the store is available
    /// and has requeued this node's earlier jobs.
    pub(crate) fn restart(&mut self) {
        (self.failures, self.blocked_until, self.empty) = (0, Instant::ZERO, None);
        self.invalidate_check();
    }

    /// Records that the store may have jobs again, without waking other members.
    pub(crate) fn changed(&mut self, priority: Option<i16>) -> &mut ClaimTrigger {
        let trigger = self.trigger.get_or_insert_default();
        trigger.priority = trigger.priority.max(priority);
        trigger
    }

    pub(crate) fn nudged(&mut self, now: Instant, nudge: Nudge, roles: &Roles) {
        if nudge == Nudge::WAKE {
            self.wakes.received(now, roles);
            self.changed(Some(nudge.priority));
        } else {
            self.reported(now, nudge);
        }
    }

    /// Records that the store has a job, now or after a delay.
    pub(crate) fn reported(&mut self, now: Instant, Nudge { priority, due_in }: Nudge) {
        if due_in.is_zero() {
            self.changed(Some(priority)).has_job = true;
            return;
        }
        // Only the earliest due time is remembered, so the store must be asked again for the one
        // after it.
        self.invalidate_check();
        let (at, highest) = self.expected.unwrap_or((Instant::FAR_FUTURE, priority));
        self.expected = Some((at.min(now + due_in), highest.max(priority)));
    }

    pub(crate) fn notice(&mut self, now: Instant, notice: Notice, roles: &Roles) {
        match notice {
            Notice::Nudge(nudge) | Notice::For(_, nudge) => {
                // The notice may be about jobs whose prerequisites have finished but that still
                // have a delay, so the cached due time may be wrong.
                self.invalidate_check();
                self.reported(now, nudge);
            }
            Notice::Announced { node, nudge, ticket, opens_window: false } => {
                if roles.is_picked(node.as_ref(), ticket) {
                    self.reported(now, nudge);
                    // A claim also gives the job its lane, and applies its serial key and prerequisites.
                    self.changed(None);
                    self.invalidate_check();
                }
            }
            Notice::Announced { node, nudge, ticket, opens_window: true } => {
                let is_picked = roles.is_picked(node.as_ref(), ticket);
                self.window = is_picked.then(|| now + FAST_POLL_WINDOW);
                if is_picked && nudge.due_in.is_zero() {
                    self.changed(Some(nudge.priority));
                } else if is_picked {
                    self.reported(now, nudge);
                    self.changed(None);
                }
            }
            Notice::Listening(is_listening) => self.is_unannounced = !is_listening,
            Notice::Message { .. } => self.reported(now, Nudge::now(i16::MIN)),
            Notice::Mail { .. } | Notice::Hint(..) => {}
        }
    }

    /// Records that this node has moved a retry to a peer, which gets a head start to claim it.
    pub(crate) fn moved_retry(&mut self, due_at: Instant) {
        self.retries_until = self.retries_until.max(due_at);
    }

    /// Handles the reply to a due check. Returns `true` if the check was a poll and has found jobs.
    pub(crate) fn due_checked(&mut self, now: Instant, upcoming: &Upcoming, roles: &Roles) -> bool {
        let has_found = std::mem::take(&mut self.checks.is_poll) && !upcoming.tenants.is_empty();
        let is_moved = |due_in| now + due_in < self.retries_until + RETRY_HEAD_START;
        let due_in =
            upcoming.due_in.map(|it| if is_moved(it) { it + RETRY_HEAD_START } else { it });
        if std::mem::take(&mut self.checks.is_fresh) {
            let kept = self.period(roles).max(self.interval).saturating_mul(DUE_CHECK_CACHED_POLLS);
            self.checks.quiet_until = now + due_in.unwrap_or(Duration::MAX).min(kept);
        }
        self.empty = self.empty.filter(|_| !has_found);
        if let Some(((_, due_at), due_in)) = self.empty.as_mut().zip(due_in) {
            *due_at = (now + due_in).min(*due_at);
        }
        if self.is_saturated {
            // The upcoming job's priority is unknown, so assume the highest for one claim.
            if let Some(due_in) = due_in.filter(|due_in| *due_in < self.interval) {
                self.reported(now, Nudge { priority: i16::MAX, due_in });
            }
            if let Some(priority) = upcoming.highest {
                self.reported(now, Nudge::now(priority));
            }
        }
        has_found
    }

    // Claims.

    /// Returns `true` if it is time to claim, because the store may have jobs. If the deque has
    /// just run low, even a node that otherwise polls rarely uses the normal poll interval.
    pub(crate) fn is_due(&self, now: Instant, has_run_low: bool, roles: &Roles) -> bool {
        let period = self.period(roles);
        self.due_at(if has_run_low { period.min(self.interval) } else { period }) <= now
    }

    /// Returns `true` if no claim may be sent yet.
    pub(crate) fn is_backing_off(&self, now: Instant) -> bool {
        now < self.blocked_until
    }

    fn due_at(&self, period: Duration) -> Instant {
        let empty = self.empty.filter(|_| self.trigger.is_none());
        let until = empty.map_or(Instant::ZERO, |(at, due_at)| due_at.min(at + period));
        until.max(self.blocked_until)
    }

    /// Takes the accumulated reasons for the next claim.
    pub(crate) fn take_trigger(&mut self) -> ClaimTrigger {
        self.empty = self.empty.filter(|_| self.trigger.is_none());
        self.trigger.take().unwrap_or_default()
    }

    /// Remembers that a due job was reported, so that the node claims again. If the node has no
    /// room, it wakes its peers instead.
    pub(crate) fn keep_report(&mut self, trigger: ClaimTrigger) {
        if trigger.has_job {
            self.changed(None).has_job = true;
        }
    }

    /// Records that a claim is due but the node has no room.
    pub(crate) fn decline(&mut self, now: Instant, trigger: ClaimTrigger, roles: &Roles) {
        if trigger.has_job || trigger.is_probe || self.window.is_some() {
            self.wakes.request();
        }
        // The node that polls for the group may be leaving jobs to its peers. Those peers must
        // therefore check for themselves whether other tenants have jobs waiting.
        let is_stale = self.checks.checked_at.is_some_and(|at| at + self.interval <= now);
        self.checks.is_due |=
            trigger.priority.is_some() && is_stale && !roles.is_poller() && self.window.is_none();
    }

    /// Sets the timers of a node that has no claim in flight.
    pub(crate) fn wait(&mut self, now: Instant, is_low: bool, roles: &Roles) {
        let due_at = self.due_at(self.period(roles));
        self.is_saturated = due_at <= now || !(is_low || self.trigger.is_some());
        self.claim_at = match self.window {
            Some(_) if due_at <= now => Some(now + FAST_POLL),
            None if self.is_saturated => None,
            _ => Some(due_at),
        };
        self.checks.checked_at.get_or_insert(now);
    }

    /// Blocks claims until `until`, and then triggers a claim for a job of this priority.
    pub(crate) fn defer(&mut self, until: Instant, priority: i16) {
        self.blocked_until = until;
        self.changed(Some(priority));
    }

    /// Records that a claim was sent.
    pub(crate) fn begin_claim(&mut self) {
        (self.empty, self.claim_at, self.is_saturated) = (None, None, false);
    }

    pub(crate) fn failed(&mut self, now: Instant) {
        self.blocked_until = now + backoff(CLAIM_BACKOFF, self.failures, CLAIM_BACKOFF_MAX);
        self.failures = self.failures.saturating_add(1);
        self.wakes.remind(now, self.interval);
    }

    /// Handles the reply to a claim, given its trigger. Returns `true` if the store is empty.
    pub(crate) fn claimed(
        &mut self,
        now: Instant,
        trigger: ClaimTrigger,
        (jobs, fill): (&[ClaimedJob], Fill),
        roles: &Roles,
    ) -> bool {
        let is_empty = fill == Fill::Short && self.trigger.is_none();
        (self.failures, self.checks.checked_at) = (0, Some(now));
        if !jobs.is_empty() && self.is_unannounced && roles.finds_unannounced() {
            self.window = Some(now + FAST_POLL_WINDOW);
        }
        // Drop the cached due time. Only a new due check shows whether a reported job is delayed,
        // or when a rate limit admits the next jobs.
        if (jobs.is_empty() && trigger.has_job) || jobs.iter().any(|job| job.permit != Permit::None)
        {
            self.invalidate_check();
        }
        let priorities = || jobs.iter().map(|job| job.spec.priority);
        // If the claim returned only jobs below the reported priority, either another node has
        // taken the reported job, or this claim searched from the lowest priority. One due check
        // determines which. A reported priority of `i16::MAX` means that the real one is unknown.
        let missed = priorities().max().zip(trigger.priority);
        let has_missed = missed.is_some_and(|(got, above)| got < above && above < i16::MAX);
        self.checks.is_due = has_missed && !self.checks.has_missed;
        self.checks.has_missed = has_missed;
        match (fill, std::mem::replace(&mut self.was_full, fill != Fill::Short)) {
            (Fill::Short, _) => {}
            (Fill::Share, false) => self.changed(None).is_probe = true,
            _ => self.wakes.found_backlog(now, self.interval),
        }
        if is_empty {
            let is_quiet = now < self.checks.quiet_until;
            let due_at = if is_quiet { self.checks.quiet_until } else { Instant::FAR_FUTURE };
            self.empty = Some((now, due_at));
        } else if trigger.priority.is_some() && priorities().min() >= trigger.priority {
            // Claim again, because more jobs of the reported priority may be waiting.
            self.changed(trigger.priority);
        }
        is_empty
    }

    /// Wakes the peers if a claim has skipped jobs that they may be able to run. Otherwise, if the
    /// store is empty, cancels any pending wake-up of the peers.
    pub(crate) fn wake_for_excluded(
        &mut self,
        now: Instant,
        (trigger, got): (ClaimTrigger, usize),
        (has_exclusions, leaves_jobs): (bool, bool),
        roles: &Roles,
    ) {
        if self.empty.is_some() && !leaves_jobs {
            self.wakes.found_empty();
        }
        let is_regular_poll = got == 0 && roles.is_poller() && self.period(roles) == self.interval;
        let is_first_to_know = trigger.has_job || is_regular_poll;
        if (leaves_jobs && is_first_to_know) || (has_exclusions && self.window.is_some()) {
            self.wakes.request();
        } else if has_exclusions {
            self.wakes.remind(now, self.interval);
        }
    }

    /// Returns `true` if the last claim came back full, which indicates a backlog.
    pub(crate) fn was_full(&self) -> bool {
        self.was_full
    }

    /// Returns `true` while this node polls quickly for unannounced jobs. No peer polls during that
    /// window.
    pub(crate) fn is_in_window(&self) -> bool {
        self.window.is_some()
    }

    /// Returns `true` while the node polls the store so often that an empty poll should not trigger
    /// a steal request.
    pub(crate) fn is_polling_quickly(&self, roles: &Roles) -> bool {
        self.is_in_window() || (self.is_unannounced && roles.finds_unannounced())
    }

    /// Returns the current time between polls.
    fn period(&self, roles: &Roles) -> Duration {
        if self.is_in_window() {
            self.interval.min(FAST_POLL)
        } else if self.is_polling_quickly(roles) {
            self.interval.min(UNANNOUNCED_POLL)
        } else if roles.is_poller() {
            self.interval
        } else {
            self.interval.saturating_mul(FALLBACK_POLL_INTERVALS)
        }
    }

    // Due checks and wakes.

    /// Returns `true` if a due check has to follow a short claim, to learn when the next job is
    /// due.
    pub(crate) fn check_after_claim(&mut self, now: Instant) -> bool {
        let checks = now >= self.checks.quiet_until && self.window.is_none();
        self.checks.is_fresh |= checks;
        checks
    }

    /// Returns `true` if a poll has to follow a short claim while a handler or queue is at its limit.
    /// Only a poll shows which tenants have jobs there. At most one is sent per poll interval.
    pub(crate) fn poll_after_claim(&mut self, now: Instant) -> bool {
        let polls = now >= self.checks.poll_from;
        if polls {
            (self.checks.is_poll, self.checks.poll_from) = (true, now + self.interval);
        }
        polls
    }

    fn invalidate_check(&mut self) {
        (self.checks.quiet_until, self.checks.is_fresh) = (Instant::ZERO, false);
    }

    /// Returns when a node without room sends its next due check.
    fn next_check_at(&self, roles: &Roles) -> Option<Instant> {
        let period = match self.window {
            _ if self.checks.is_due => Duration::ZERO,
            // Check during the fast-polling window too, because a steady stream of announcements
            // keeps it open indefinitely.
            Some(_) => self.interval.max(FAST_POLL_WINDOW),
            None => self.period(roles),
        };
        self.checks.checked_at.filter(|_| self.is_saturated).map(|at| at + period)
    }

    /// Handles the deadlines that have passed. Returns `true` if the node has to send a due check.
    pub(crate) fn handle_timeout(&mut self, now: Instant, roles: &Roles) -> bool {
        self.claim_at.take_if(|at| *at <= now);
        if let Some((_, priority)) = self.expected.take_if(|(at, _)| *at <= now) {
            self.invalidate_check();
            self.reported(now, Nudge::now(priority));
        }
        // Check when the fast-polling window ends, because unannounced jobs may have a delay, which
        // only a due check reveals.
        let has_window_ended = self.window.take_if(|end| *end <= now).is_some();
        let checks = has_window_ended || self.next_check_at(roles).is_some_and(|at| at <= now);
        if checks {
            let checked_at = Some(now);
            self.checks = DueChecks {
                checked_at,
                is_due: false,
                is_fresh: true,
                is_poll: true,
                ..self.checks
            };
        }
        checks
    }

    /// Returns `true` if the group must be woken now.
    pub(crate) fn take_wake(&mut self, now: Instant, roles: &Roles) -> bool {
        self.wakes.take_due(now, roles)
    }

    pub(crate) fn poll_timeout(&self, roles: &Roles) -> Option<Instant> {
        let expected = self.expected.map(|(at, _)| at);
        let deadlines = [self.claim_at, self.next_check_at(roles), self.window, expected];
        deadlines.into_iter().chain([self.wakes.poll_timeout()]).flatten().min()
    }
}
