//! Decides when a waiting pass worker or client spins and when it sleeps.
//!
//! Waking a thread costs tens of microseconds, while a poll costs tens of nanoseconds. A waiting
//! thread therefore spins while it expects work sooner than a wake-up would take.
//!
//! Taking passes one at a time moves cache lines between CPUs for each pass, so the side that is
//! ahead pauses briefly to let a batch accumulate. This applies to a worker that has emptied the
//! ring after several claims, and to a client that polls with at least 64 passes in flight. The
//! pause grows with the batch, up to 256 `pause` instructions (about 10 µs). A worker pauses that
//! long only for clients that poll, and otherwise for under a microsecond. A client that submits
//! between polls checks for replies every 2 µs.

use std::time::Duration;

use crate::ewma::ewma;
use crate::limits::PASS_CLIENT_SLOTS_MAX;
use crate::time::Instant;

/// What a wake of a sleeping thread costs, from the call to its first instruction: 22 to 52
/// microseconds were measured.
const WAKE: Duration = Duration::from_micros(50);

/// Looks between two readings of the clock.
const LOOKS: u32 = 64;

/// Finds in a row after which an unsuccessful look of a worker lets work gather, for how many pauses of
/// the processor (about 40 ns each), and how many unsuccessful looks end a row: the reply to one pass,
/// and the next of a client that waits for it, take longer.
const GATHER_FINDS: u32 = 4;
const WORKER_PAUSES: u32 = 20;
const ROW_ENDS: u32 = 3;

/// After a longer row it pauses about as long as the row took, up to a few microseconds. A worker that is faster than its
/// client would else run just behind it, and take each line away while it is written.
const PAUSES_A_FIND: u32 = 2;
const PAUSES_MAX: u32 = 256;
const ROW_MAX: u32 = 512;

/// Passes in flight from which on a client that waits for replies lets them gather, and for how many of them it pauses
/// once: a small part of the time that they take at best.
const GATHER_IN_FLIGHT: u32 = 64;
const IN_FLIGHT_A_PAUSE: u32 = 5;

/// Passes in flight from which on a client that submits between its polls does not look at each of
/// them, and how long after a look it looks again.
const SKIP_IN_FLIGHT: u32 = 2;
const LOOK_AGAIN_US: u64 = 2;

/// A wait counts at most this long in the expectation, so that one quiet night does not make the
/// first busy minute slow.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// How long a client polls inline after the last reply: a small part of a wake.
const POLL_INLINE: Duration = Duration::from_micros(3);

/// Times in a row that inline polling may find nothing before it is tried only at every
/// [`SPENT_TRIES`]th submission.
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

/// What to do after an unsuccessful look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Look again, after n pauses of the processor.
    Look {
        /// At least one.
        pauses: u32,
    },
    /// Sleep until woken.
    Sleep,
}

/// A thread's expectation of its next wait.
#[derive(Debug)]
pub struct AdaptiveSpin {
    spin: Spin,
    looks: u32,
    /// Finds in a row, with at most a few unsuccessful looks between two.
    finds: u32,
    /// The length of the last row, halved at each unsuccessful look: the next burst gets a head start.
    row: u32,
    row_max: u32,
    since: Option<Instant>,
    /// Smoothed over the last waits.
    expected: Duration,
}

impl AdaptiveSpin {
    /// A thread that expects work at once.
    pub fn new(spin: Spin) -> Self {
        Self {
            spin,
            looks: 0,
            finds: 0,
            row: 0,
            row_max: GATHER_FINDS,
            since: None,
            expected: Duration::ZERO,
        }
    }

    /// There was work.
    #[inline(always)]
    pub fn found(&mut self, now: impl FnOnce() -> Instant) {
        self.finds = self.finds.saturating_add(1);
        if self.looks > 0 {
            self.end_of_wait(now);
        }
    }

    #[inline(never)]
    fn end_of_wait(&mut self, now: impl FnOnce() -> Instant) {
        let waited =
            self.since.take().map_or(Duration::ZERO, |since| now().saturating_since(since));
        self.expected = ewma(self.expected, waited.min(WAIT_MAX));
        self.looks = 0;
    }

    /// Whether the last pass was one that its client polls for. Only then do pauses grow with the row: batches through
    /// the actors were measured to lose a quarter of their throughput by it.
    #[inline(always)]
    pub fn set_polled(&mut self, is_polled: bool) {
        self.row_max = if is_polled { ROW_MAX } else { GATHER_FINDS };
    }

    /// There was none.
    #[inline(always)]
    pub fn nothing(&mut self, now: impl FnOnce() -> Instant) -> Next {
        self.looks = self.looks.wrapping_add(1).max(1);
        let mut pauses = 1;
        self.row = self.finds.max(self.row / 2).min(self.row_max);
        if self.row >= GATHER_FINDS {
            pauses = (self.row * PAUSES_A_FIND).clamp(WORKER_PAUSES, PAUSES_MAX);
            self.finds = 0;
        } else if self.looks >= ROW_ENDS {
            self.finds = 0;
        }
        let looks = match self.spin {
            Spin::Never => false,
            Spin::Always => true,
            Spin::Adaptive => !self.looks.is_multiple_of(LOOKS) || self.is_worth_it(now),
        };
        if looks { Next::Look { pauses } } else { Next::Sleep }
    }

    #[cold]
    fn is_worth_it(&mut self, now: impl FnOnce() -> Instant) -> bool {
        let now = now();
        let since = *self.since.get_or_insert(now);
        self.expected < WAKE && now.saturating_since(since) < WAKE
    }
}

const _: () = assert!(PASS_CLIENT_SLOTS_MAX <= u16::MAX as u32, "`LastPoll` counts them");

/// When a client that polls looks for replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Poll {
    /// Now.
    Now,
    /// After n pauses of the processor, of about 40 ns each.
    After(u32),
    /// Not at this poll: it will submit more.
    Skip,
}

/// What a client last saw when it polled, in one word.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastPoll {
    in_flight: u16,
    /// When it looked, if it had submitted before.
    looked: Instant,
}

impl LastPoll {
    /// A poll with n passes in flight.
    #[inline(always)]
    pub fn poll(&mut self, in_flight: u32, now: impl FnOnce() -> Instant) -> Poll {
        let has_submitted = in_flight > u32::from(self.in_flight);
        self.in_flight = in_flight as u16;
        if has_submitted && in_flight >= SKIP_IN_FLIGHT {
            let now = now();
            if now.as_micros().saturating_sub(self.looked.as_micros()) < LOOK_AGAIN_US {
                return Poll::Skip;
            }
            self.looked = now;
        } else if in_flight >= GATHER_IN_FLIGHT {
            return Poll::After((in_flight / IN_FLIGHT_A_PAUSE).min(PAUSES_MAX));
        }
        Poll::Now
    }

    /// After a poll that collected n replies.
    #[inline(always)]
    pub fn collected(&mut self, replies: u32) {
        self.in_flight = u32::from(self.in_flight).saturating_sub(replies) as u16;
    }

    /// The word: `looked:48 | in flight:16`.
    #[inline(always)]
    pub fn to_bits(self) -> u64 {
        self.looked.as_micros() << 16 | u64::from(self.in_flight)
    }

    /// What a word says.
    #[inline(always)]
    pub fn from_bits(bits: u64) -> Self {
        Self { in_flight: bits as u16, looked: Instant::from_micros(bits >> 16) }
    }
}

/// Whether a client that has submitted should look for the reply itself, rather than leave it to the
/// thread that sleeps until it comes: worth it while replies come within a few microseconds.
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
    /// Whether to look now.
    pub fn is_worth_it(&mut self) -> bool {
        if self.left > 0 {
            return true;
        }
        self.tries = self.tries.wrapping_add(1);
        self.tries.is_multiple_of(SPENT_TRIES)
    }

    /// Whether to look on, that long after the last reply.
    #[inline]
    pub fn goes_on(since_last: Duration) -> bool {
        since_last < POLL_INLINE
    }

    /// It was over, and had found something or nothing.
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

    fn looks_before_sleep(spinning: &mut AdaptiveSpin, us_a_look: u64) -> usize {
        let looks = |look: &u64| spinning.nothing(at(*look * us_a_look)) != Next::Sleep;
        (0..1_000_000).take_while(looks).count()
    }

    #[test]
    fn who_never_spins_sleeps_at_once_and_who_always_does_never() {
        assert_eq!(AdaptiveSpin::new(Spin::Never).nothing(at(0)), Next::Sleep);
        assert_eq!(looks_before_sleep(&mut AdaptiveSpin::new(Spin::Always), 1), 1_000_000);
    }

    #[test]
    fn a_spin_lasts_as_long_as_a_wake_on_the_clock() {
        // The clock is read at the 64th look, and counts from there.
        assert_eq!(looks_before_sleep(&mut AdaptiveSpin::new(Spin::Adaptive), 1), 127);
    }

    #[test]
    fn a_long_wait_is_not_spun_through_when_it_was_expected() {
        let mut spinning = AdaptiveSpin::new(Spin::Adaptive);
        spinning.expected = WAIT_MAX;
        assert_eq!(looks_before_sleep(&mut spinning, 0), LOOKS as usize - 1);
    }

    #[test]
    fn waits_are_learned_and_forgotten() {
        let mut spinning = AdaptiveSpin::new(Spin::Adaptive);
        for _ in 0..8 {
            spinning.looks = 1;
            spinning.since = Some(Instant::ZERO);
            spinning.found(at(1_000_000));
        }
        assert!(spinning.expected > WAKE, "{:?}", spinning.expected);
        for _ in 0..32 {
            spinning.looks = 1;
            spinning.found(at(1_000_000));
        }
        assert!(spinning.expected < WAKE, "{:?}", spinning.expected);
    }

    #[test]
    fn work_is_left_to_gather_once_after_a_row_of_finds() {
        let mut spinning = AdaptiveSpin::new(Spin::Always);
        (0..GATHER_FINDS).for_each(|_| spinning.found(at(0)));
        assert_eq!(spinning.nothing(at(0)), Next::Look { pauses: WORKER_PAUSES });
        assert_eq!(spinning.nothing(at(0)), Next::Look { pauses: 1 });
        // One at a time, with an unsuccessful look between.
        let mut looks = Vec::new();
        for _ in 0..GATHER_FINDS {
            spinning.found(at(0));
            looks.push(spinning.nothing(at(0)));
        }
        assert_eq!(looks.last(), Some(&Next::Look { pauses: WORKER_PAUSES }));
        // With more than that between them, it is somebody who waits for each reply.
        for _ in 0..2 * GATHER_FINDS {
            spinning.found(at(0));
            let looks = (0..ROW_ENDS).map(|_| spinning.nothing(at(0)));
            assert!(looks.into_iter().all(|next| next == Next::Look { pauses: 1 }));
        }
    }

    #[test]
    fn the_pause_grows_with_a_row_of_polled_passes_and_is_forgotten_within_nine_looks() {
        let mut spinning = AdaptiveSpin::new(Spin::Always);
        (0..9_999).for_each(|_| spinning.found(at(0)));
        assert_eq!(spinning.nothing(at(0)), Next::Look { pauses: WORKER_PAUSES });
        spinning.set_polled(true);
        (0..9_999).for_each(|_| spinning.found(at(0)));
        for pauses in [256, 256, 256, 128, 64, 32, 20, 20, 1, 1] {
            assert_eq!(spinning.nothing(at(0)), Next::Look { pauses });
        }
    }

    #[test]
    fn a_client_that_submits_between_its_polls_looks_every_few_microseconds() {
        let mut last = LastPoll::default();
        let looks: Vec<Poll> = (1..=17).map(|n| last.poll(n, at(100 + u64::from(n) / 2))).collect();
        assert_eq!(looks[0], Poll::Now);
        for four in looks[1..].chunks(4) {
            assert_eq!(four, [Poll::Now, Poll::Skip, Poll::Skip, Poll::Skip]);
        }
    }

    #[test]
    fn a_client_that_waits_looks_at_each_poll() {
        let mut last = LastPoll::default();
        assert_eq!(last.poll(100, at(7)), Poll::Now);
        assert_eq!(last.poll(101, at(7)), Poll::Skip);
        for _ in 0..20 {
            assert_eq!(last.poll(101, at(7)), Poll::After(20));
        }
        last.collected(61);
        assert_eq!(last.poll(40, at(7)), Poll::Now);
        // It has submitted after another client thread collected.
        last.collected(10);
        assert_eq!(last.poll(40, at(8)), Poll::Skip);
        assert_eq!(LastPoll::from_bits(last.to_bits()), last);
    }

    #[test]
    fn a_spent_budget_is_tried_seldom_until_a_try_finds_something() {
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
            InlinePollBudget::goes_on(Duration::ZERO) && !InlinePollBudget::goes_on(POLL_INLINE)
        );
    }
}
