//! The deadline of a running pass, and the clock that checks it. If the process is suspended, the
//! clock postpones the deadline by the length of the suspension.
//!
//! Each process enforces the deadlines of its own workers, because only that process can tell when
//! it was unable to run. This also works across PID namespaces, and no process ever signals another
//! worker. The process checks its workers at a fixed interval, and treats a long gap between two
//! checks as a pause: it was stopped or frozen, or the machine was suspended.

use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::PASS_WATCH_EVERY;
use super::ids::WorkerIndex;
use crate::time::Instant;

/// The longest gap between two deadline checks that still counts as running time. The checks are
/// due every [`PASS_WATCH_EVERY`], so a longer gap means that the process could not run.
const PASS_PAUSE_AFTER: Duration = Duration::from_millis(200);

const FATAL: u64 = 1 << 63;
const ABANDONED: u64 = 1 << 62;
const TIME: u64 = ABANDONED - 1;

/// The deadline word in a worker's row: `fatal:1 | abandoned:1 | microseconds since boot:62`.
///
/// It is zero unless the worker runs a pass with a deadline. One of the two flags is set when the
/// pass becomes overdue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deadline(pub u64);

impl Deadline {
    /// The value for a worker that is not running a pass with a deadline.
    pub const NONE: Self = Self(0);

    /// Returns the deadline that expires at `time`.
    #[inline]
    pub fn at(time: Instant) -> Self {
        Self(time.as_micros().clamp(1, TIME))
    }

    /// Returns the time at which the deadline expires, if there is one.
    pub fn time(self) -> Option<Instant> {
        (self != Self::NONE).then(|| Instant::from_micros(self.0 & TIME))
    }

    /// Returns `true` if the pass was found to have exceeded the deadline.
    #[inline]
    pub fn is_overdue(self) -> bool {
        self.0 & !TIME != 0
    }

    /// Returns `true` if the pass is overdue and its process is killing itself.
    pub fn is_fatal(self) -> bool {
        self.0 & FATAL != 0
    }

    /// Returns `true` if the pass is overdue and keeps running, because its process is not
    /// disposable. The client stops waiting for such a pass.
    pub fn is_abandoned(self) -> bool {
        self.0 & !TIME == ABANDONED
    }
}

/// Measures how long the passes of one process have been able to run.
#[derive(Debug)]
pub struct RunClock {
    previous: Instant,
    now: Instant,
    /// How long the process was suspended between `previous` and `now`. This time does not count
    /// towards deadlines.
    paused: Duration,
    /// The deadline of each worker after its last check.
    checked: IndexMap<WorkerIndex, Deadline>,
}

impl RunClock {
    /// Creates a clock for a process whose workers start after `now`.
    pub fn new(now: Instant) -> Self {
        Self { previous: now, now, paused: Duration::ZERO, checked: IndexMap::new() }
    }

    /// Starts a round of checks. Call this every [`PASS_WATCH_EVERY`].
    pub fn tick(&mut self, now: Instant) {
        let gap = now.saturating_since(self.now);
        self.paused = if gap <= PASS_PAUSE_AFTER {
            Duration::ZERO
        } else if self.paused.is_zero() {
            gap
        } else {
            // If the previous check was late too, count one interval as running time. On an
            // overloaded machine every check can be late, and deadlines must still expire.
            gap - PASS_WATCH_EVERY
        };
        (self.previous, self.now) = (self.now, now);
    }

    /// Returns the new value for a worker's deadline, whose current value is `found`. `limit` is
    /// the time limit of the worker's pass. The deadline is postponed if the process was suspended,
    /// and flagged once it has expired.
    pub fn check(
        &mut self,
        worker: WorkerIndex,
        found: Deadline,
        limit: Duration,
        is_disposable: bool,
    ) -> Deadline {
        let Some(mut time) = found.time().filter(|_| !found.is_overdue()) else { return found };
        if self.checked.get(&worker) != Some(&found) {
            // The pass started after the previous check, so count its time limit from that check at
            // the earliest. The worker's own clock reading may date from before the process was
            // suspended.
            time = time.max(self.previous + limit);
        }
        if !self.paused.is_zero() {
            // Postpone the deadline, but not beyond a full time limit from now, because the pass
            // may have started after the process resumed.
            time = (time + self.paused).min(self.now + limit).max(time);
        }
        let flag = match (self.now > time, is_disposable) {
            (false, _) => 0,
            (true, true) => FATAL,
            (true, false) => ABANDONED,
        };
        let next = Deadline(Deadline::at(time).0 | flag);
        self.checked.insert(worker, next);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKER: WorkerIndex = WorkerIndex(3);
    const LIMIT: Duration = Duration::from_millis(120);

    fn at(ms: u64) -> Instant {
        Instant::from_micros(ms * 1_000)
    }

    /// Checks a pass's deadline at each time in `rounds`, and returns the first time at which the
    /// pass is overdue. Its worker read the clock at `read_ms`, and published the deadline at
    /// `published_ms`.
    fn overdue_at(read_ms: u64, published_ms: u64, rounds: &[u64]) -> Option<u64> {
        let (mut clock, mut deadline) = (RunClock::new(at(0)), Deadline::at(at(read_ms) + LIMIT));
        rounds.iter().copied().find(|ms| {
            clock.tick(at(*ms));
            if *ms >= published_ms {
                deadline = clock.check(WORKER, deadline, LIMIT, false);
            }
            deadline.is_overdue()
        })
    }

    #[test]
    fn pass_becomes_overdue_at_the_first_check_after_its_time_limit() {
        assert_eq!(overdue_at(10, 10, &[50, 100, 130, 150, 200]), Some(150));
    }

    #[test]
    fn time_while_the_process_is_suspended_does_not_count_towards_the_deadline() {
        let rounds = [50, 30_000, 30_050, 30_100, 30_150, 30_200];
        assert_eq!(overdue_at(10, 10, &rounds), Some(30_100));
        assert_eq!(overdue_at(60, 60, &rounds), Some(30_150));
        assert_eq!(overdue_at(29_999, 29_999, &rounds), Some(30_150));
        assert_eq!(overdue_at(60, 30_001, &rounds), Some(30_150));
    }

    #[test]
    fn deadline_expires_even_if_every_check_runs_late() {
        assert_eq!(overdue_at(0, 0, &[1_000, 2_000, 3_000, 4_000, 5_000]), Some(4_000));
    }

    #[test]
    fn overdue_pass_kills_its_process_only_if_the_process_is_disposable() {
        for is_disposable in [false, true] {
            let mut clock = RunClock::new(at(0));
            clock.tick(at(150));
            let overdue = clock.check(WORKER, Deadline::at(at(120)), LIMIT, is_disposable);
            assert_eq!(
                (overdue.is_fatal(), overdue.is_abandoned()),
                (is_disposable, !is_disposable)
            );
            assert_eq!(overdue.time(), Some(at(120)));
            assert_eq!(clock.check(WORKER, overdue, LIMIT, is_disposable), overdue);
            assert_eq!(clock.check(WORKER, Deadline::NONE, LIMIT, is_disposable), Deadline::NONE);
        }
    }

    #[test]
    fn maximum_time_limit_does_not_overflow_into_the_overdue_flags() {
        let (mut clock, endless) = (RunClock::new(at(0)), Deadline::at(at(1) + Duration::MAX));
        clock.tick(at(30_000));
        assert!(!endless.is_overdue());
        assert_eq!(clock.check(WORKER, endless, Duration::MAX, true), endless);
    }
}
