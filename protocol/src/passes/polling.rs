//! Decides when a waiting pass worker or client spins and when it sleeps.
//!
//! Waking a thread costs tens of microseconds, while a poll costs tens of nanoseconds. A waiting
//! thread therefore spins while it expects work sooner than a wake-up would take.
//!
//! Handling passes one at a time moves cache lines between CPUs for each pass. Whichever of the
//! worker and the client is faster therefore pauses briefly, to let a batch accumulate. A worker
//! pauses when it finds the hint ring empty after several claims. A client pauses when it polls
//! with at least 64 passes in flight.
//!
//! The pause grows with the batch, up to 256 `pause` instructions (about 10 µs). A worker pauses
//! that long only if its client polls for replies. Otherwise the worker pauses for under a
//! microsecond. A client that submits between polls checks for replies every 2 µs.

use std::time::Duration;

use super::bounds::PASS_CLIENT_SLOTS_MAX;
use crate::time::Instant;
use crate::time::ewma::ewma;

/// The latency of waking a sleeping thread. It was measured at 22 to 52 microseconds.
const WAKE: Duration = Duration::from_micros(50);

/// The number of polls between two clock reads.
const POLLS_PER_CLOCK_READ: u32 = 64;

/// After a streak of this many claims, a worker that finds no pass executes `WORKER_PAUSES` CPU
/// pause instructions (about 40 ns each), so that a batch accumulates.
///
/// A streak ends after `STREAK_END_POLLS` polls that find no pass. A client that awaits each reply
/// takes longer than those polls to submit its next pass, so it never causes a streak and is not
/// delayed.
const BATCH_AFTER_CLAIMS: u32 = 4;
const WORKER_PAUSES: u32 = 20;
const STREAK_END_POLLS: u32 = 3;

/// The number of pause instructions per claim in a longer streak. The worker thus pauses about as
/// long as the streak took, up to a few microseconds.
///
/// Without the pause, a worker that is faster than its client would stay just behind it, and take
/// each cache line while the client is still writing to it.
const PAUSES_PER_CLAIM: u32 = 2;
const PAUSES_MAX: u32 = 256;
const STREAK_MAX: u32 = 512;

/// With at least this many passes in flight, a waiting client lets replies accumulate. It executes
/// one CPU pause instruction for every `IN_FLIGHT_PER_PAUSE` passes in flight. Even the fastest
/// passes take much longer than this pause.
const BATCH_IN_FLIGHT: u32 = 64;
const IN_FLIGHT_PER_PAUSE: u32 = 5;

/// With at least this many passes in flight, a client that submits between polls checks for replies
/// only every `RECHECK_US` microseconds.
const SKIP_IN_FLIGHT: u32 = 2;
const RECHECK_US: u64 = 2;

/// The cap on each sample in the moving average of waits. The cap keeps a long idle period from
/// slowing down the next busy period.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// How long a submitting thread keeps polling for replies itself after the last one arrived. This
/// is a small fraction of the time needed to wake the collector thread.
const POLL_INLINE: Duration = Duration::from_micros(3);

/// The number of times in a row that inline polling (polling on the submitting thread) may find no
/// reply. After that, inline polling is tried only once per [`SPENT_TRIES`] submissions.
const BUDGET: u32 = 8;
const SPENT_TRIES: u32 = 64;

/// How a thread waits when it has no passes to process.
#[doc(alias = "busy_wait")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spin {
    /// The thread sleeps immediately. This is best when there are more threads than CPUs.
    Never,
    /// The thread busy-waits if it expects work within about 50 µs, which is roughly how long it
    /// takes to wake a sleeping thread. Otherwise it sleeps. This is the default.
    #[default]
    Adaptive,
    /// The thread never sleeps, and so occupies a whole CPU.
    Always,
}

/// The action to take after an empty poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdleAction {
    /// Pause briefly and poll again.
    Poll {
        /// The number of CPU pause instructions, at least 1.
        pauses: u32,
    },
    /// Sleep until woken.
    Sleep,
}

/// Predicts a thread's next wait, to choose between spinning and sleeping.
#[derive(Debug)]
pub struct AdaptiveSpin {
    spin: Spin,
    polls: u32,
    /// The number of polls that found work in the current streak. A few empty polls do not end a
    /// streak.
    finds: u32,
    /// The length of the last streak. Each empty poll halves it instead of resetting it, so the
    /// worker keeps pausing while the client starts its next batch.
    streak: u32,
    streak_max: u32,
    since: Option<Instant>,
    /// A moving average of recent waits.
    expected: Duration,
}

impl AdaptiveSpin {
    /// Creates the state for a thread that expects work immediately.
    pub fn new(spin: Spin) -> Self {
        Self {
            spin,
            polls: 0,
            finds: 0,
            streak: 0,
            streak_max: BATCH_AFTER_CLAIMS,
            since: None,
            expected: Duration::ZERO,
        }
    }

    /// Records a poll that found work.
    #[inline(always)]
    pub fn found(&mut self, now: impl FnOnce() -> Instant) {
        self.finds = self.finds.saturating_add(1);
        if self.polls > 0 {
            self.end_of_wait(now);
        }
    }

    #[inline(never)]
    fn end_of_wait(&mut self, now: impl FnOnce() -> Instant) {
        let waited =
            self.since.take().map_or(Duration::ZERO, |since| now().saturating_since(since));
        self.expected = ewma(self.expected, waited.min(WAIT_MAX));
        self.polls = 0;
    }

    /// Sets whether the client of the last pass polls for its reply. Only for such clients do the
    /// worker's pauses grow with its streak of claims. For batches submitted through the actors,
    /// longer pauses were measured to reduce throughput by a quarter.
    #[inline(always)]
    pub fn set_polled(&mut self, is_polled: bool) {
        self.streak_max = if is_polled { STREAK_MAX } else { BATCH_AFTER_CLAIMS };
    }

    /// Records an empty poll, and returns the next action.
    #[inline(always)]
    pub fn found_nothing(&mut self, now: impl FnOnce() -> Instant) -> IdleAction {
        self.polls = self.polls.wrapping_add(1).max(1);
        let mut pauses = 1;
        self.streak = self.finds.max(self.streak / 2).min(self.streak_max);
        if self.streak >= BATCH_AFTER_CLAIMS {
            pauses = (self.streak * PAUSES_PER_CLAIM).clamp(WORKER_PAUSES, PAUSES_MAX);
            self.finds = 0;
        } else if self.polls >= STREAK_END_POLLS {
            self.finds = 0;
        }
        let polls = match self.spin {
            Spin::Never => false,
            Spin::Always => true,
            Spin::Adaptive => {
                !self.polls.is_multiple_of(POLLS_PER_CLOCK_READ) || self.is_worth_it(now)
            }
        };
        if polls { IdleAction::Poll { pauses } } else { IdleAction::Sleep }
    }

    #[cold]
    fn is_worth_it(&mut self, now: impl FnOnce() -> Instant) -> bool {
        let now = now();
        let since = *self.since.get_or_insert(now);
        self.expected < WAKE && now.saturating_since(since) < WAKE
    }
}

const _: () = assert!(PASS_CLIENT_SLOTS_MAX <= u16::MAX as u32, "`LastPoll` counts them");

/// The time at which a polling client should check for replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Poll {
    /// Check immediately.
    Now,
    /// Check after this many CPU pause instructions, of about 40 ns each.
    After(u32),
    /// Skip this poll, because the client is still submitting.
    Skip,
}

/// A client's state at its last poll, which fits in one word.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastPoll {
    in_flight: u16,
    /// The time of the last check that followed a submission.
    checked_at: Instant,
}

impl LastPoll {
    /// Records a poll with `in_flight` passes in flight, and decides when to check for replies.
    #[inline(always)]
    pub fn poll(&mut self, in_flight: u32, now: impl FnOnce() -> Instant) -> Poll {
        let has_submitted = in_flight > u32::from(self.in_flight);
        self.in_flight = in_flight as u16;
        if has_submitted && in_flight >= SKIP_IN_FLIGHT {
            let now = now();
            if now.as_micros().saturating_sub(self.checked_at.as_micros()) < RECHECK_US {
                return Poll::Skip;
            }
            self.checked_at = now;
        } else if in_flight >= BATCH_IN_FLIGHT {
            return Poll::After((in_flight / IN_FLIGHT_PER_PAUSE).min(PAUSES_MAX));
        }
        Poll::Now
    }

    /// Records that a poll collected `replies` replies.
    #[inline(always)]
    pub fn collected(&mut self, replies: u32) {
        self.in_flight = u32::from(self.in_flight).saturating_sub(replies) as u16;
    }

    /// Encodes the state as `time of last check:48 | in flight:16`.
    #[inline(always)]
    pub fn to_bits(self) -> u64 {
        self.checked_at.as_micros() << 16 | u64::from(self.in_flight)
    }

    /// Decodes the state.
    #[inline(always)]
    pub fn from_bits(bits: u64) -> Self {
        Self { in_flight: bits as u16, checked_at: Instant::from_micros(bits >> 16) }
    }
}

/// Decides whether a submitting client should poll for replies itself, instead of relying on the
/// sleeping collector thread. This pays off while replies arrive within a few microseconds.
#[derive(Debug)]
pub struct InlinePollBudget {
    left: u32,
    tries: u32,
}

impl Default for InlinePollBudget {
    fn default() -> Self {
        Self { left: BUDGET, tries: 0 }
    }
}

impl InlinePollBudget {
    /// Returns whether to poll inline after this submission.
    pub fn is_worth_it(&mut self) -> bool {
        if self.left > 0 {
            return true;
        }
        self.tries = self.tries.wrapping_add(1);
        self.tries.is_multiple_of(SPENT_TRIES)
    }

    /// Returns whether to keep polling, given the time since the last reply.
    #[inline]
    pub fn should_continue(since_last: Duration) -> bool {
        since_last < POLL_INLINE
    }

    /// Records the end of inline polling, and whether it found any reply.
    pub fn ended(&mut self, found: bool) {
        self.left = if found { BUDGET } else { self.left.saturating_sub(1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(us: u64) -> impl FnOnce() -> Instant {
        move || Instant::from_micros(us)
    }

    fn polls_before_sleep(spinning: &mut AdaptiveSpin, us_a_look: u64) -> usize {
        let polls = |look: &u64| spinning.found_nothing(at(*look * us_a_look)) != IdleAction::Sleep;
        (0..1_000_000).take_while(polls).count()
    }

    #[test]
    fn idle_thread_sleeps_or_polls_according_to_its_fixed_spin_policy() {
        assert_eq!(AdaptiveSpin::new(Spin::Never).found_nothing(at(0)), IdleAction::Sleep);
        assert_eq!(polls_before_sleep(&mut AdaptiveSpin::new(Spin::Always), 1), 1_000_000);
    }

    #[test]
    fn adaptive_policy_spins_for_as_long_as_a_wake_up_would_take() {
        // The clock is first read at the 64th poll, and the spin is timed from there.
        assert_eq!(polls_before_sleep(&mut AdaptiveSpin::new(Spin::Adaptive), 1), 127);
    }

    #[test]
    fn thread_sleeps_early_when_it_expects_a_long_wait() {
        let mut spinning = AdaptiveSpin::new(Spin::Adaptive);
        spinning.expected = WAIT_MAX;
        assert_eq!(polls_before_sleep(&mut spinning, 0), POLLS_PER_CLOCK_READ as usize - 1);
    }

    #[test]
    fn expected_wait_tracks_recent_waits() {
        let mut spinning = AdaptiveSpin::new(Spin::Adaptive);
        for _ in 0..8 {
            spinning.polls = 1;
            spinning.since = Some(Instant::ZERO);
            spinning.found(at(1_000_000));
        }
        assert!(spinning.expected > WAKE, "{:?}", spinning.expected);
        for _ in 0..32 {
            spinning.polls = 1;
            spinning.found(at(1_000_000));
        }
        assert!(spinning.expected < WAKE, "{:?}", spinning.expected);
    }

    #[test]
    fn worker_pauses_once_after_a_streak_of_claims() {
        let mut spinning = AdaptiveSpin::new(Spin::Always);
        (0..BATCH_AFTER_CLAIMS).for_each(|_| spinning.found(at(0)));
        assert_eq!(spinning.found_nothing(at(0)), IdleAction::Poll { pauses: WORKER_PAUSES });
        assert_eq!(spinning.found_nothing(at(0)), IdleAction::Poll { pauses: 1 });
        // A single empty poll between claims does not end the streak.
        let mut polls = Vec::new();
        for _ in 0..BATCH_AFTER_CLAIMS {
            spinning.found(at(0));
            polls.push(spinning.found_nothing(at(0)));
        }
        assert_eq!(polls.last(), Some(&IdleAction::Poll { pauses: WORKER_PAUSES }));
        // Several empty polls between claims indicate a client that awaits each reply.
        for _ in 0..2 * BATCH_AFTER_CLAIMS {
            spinning.found(at(0));
            let polls = (0..STREAK_END_POLLS).map(|_| spinning.found_nothing(at(0)));
            assert!(polls.into_iter().all(|next| next == IdleAction::Poll { pauses: 1 }));
        }
    }

    #[test]
    fn worker_pause_shrinks_to_the_minimum_within_nine_empty_polls() {
        let mut spinning = AdaptiveSpin::new(Spin::Always);
        (0..9_999).for_each(|_| spinning.found(at(0)));
        assert_eq!(spinning.found_nothing(at(0)), IdleAction::Poll { pauses: WORKER_PAUSES });
        spinning.set_polled(true);
        (0..9_999).for_each(|_| spinning.found(at(0)));
        for pauses in [256, 256, 256, 128, 64, 32, 20, 20, 1, 1] {
            assert_eq!(spinning.found_nothing(at(0)), IdleAction::Poll { pauses });
        }
    }

    #[test]
    fn submitting_client_checks_for_replies_every_few_microseconds() {
        let mut last = LastPoll::default();
        let polls: Vec<Poll> = (1..=17).map(|n| last.poll(n, at(100 + u64::from(n) / 2))).collect();
        assert_eq!(polls[0], Poll::Now);
        for four in polls[1..].chunks(4) {
            assert_eq!(four, [Poll::Now, Poll::Skip, Poll::Skip, Poll::Skip]);
        }
    }

    #[test]
    fn waiting_client_checks_for_replies_at_every_poll() {
        let mut last = LastPoll::default();
        assert_eq!(last.poll(100, at(7)), Poll::Now);
        assert_eq!(last.poll(101, at(7)), Poll::Skip);
        for _ in 0..20 {
            assert_eq!(last.poll(101, at(7)), Poll::After(20));
        }
        last.collected(61);
        assert_eq!(last.poll(40, at(7)), Poll::Now);
        // The client has submitted again after another of its threads collected replies.
        last.collected(10);
        assert_eq!(last.poll(40, at(8)), Poll::Skip);
        assert_eq!(LastPoll::from_bits(last.to_bits()), last);
    }

    #[test]
    fn inline_polling_backs_off_after_repeated_misses() {
        let mut budget = InlinePollBudget::default();
        for _ in 0..BUDGET {
            assert!(budget.is_worth_it());
            budget.ended(false);
        }
        let tries = (0..4 * SPENT_TRIES).filter(|_| budget.is_worth_it()).count();
        assert_eq!(tries, 4);
        budget.ended(true);
        assert!(budget.is_worth_it() && budget.is_worth_it());
        assert!(
            InlinePollBudget::should_continue(Duration::ZERO)
                && !InlinePollBudget::should_continue(POLL_INLINE)
        );
    }
}
