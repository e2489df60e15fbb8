//! The store's two clocks, and the choice of the clock by which each job is due.
//!
//! The *wall clock* is the time that people set and see. Jobs scheduled for a specific time use it.
//! The *monotonic* clock is unaffected by changes to the wall clock. Delays and queue order use it.
//! It starts at the wall-clock time and advances with the machine's uptime, including time spent
//! suspended. Only the gap between two boots is taken from the wall clock.
//!
//! Both clocks belong to the store, not to the nodes that send it requests.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::bounds::NUMBER_MAX;
use crate::job::{Due, JobState};
use crate::time::micros;

/// The current time on both clocks, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreTime {
    /// The wall-clock time since the Unix epoch.
    pub unix_ms: u64,
    /// The monotonic time, which counts from approximately the Unix epoch.
    pub monotonic_ms: u64,
}

impl StoreTime {
    /// Returns a time with both clocks at `ms`.
    pub const fn at(ms: u64) -> Self {
        Self { unix_ms: ms, monotonic_ms: ms }
    }

    /// Returns the time on `clock`.
    pub fn by(self, clock: ClockKind) -> u64 {
        match clock {
            ClockKind::Wall => self.unix_ms,
            ClockKind::Monotonic => self.monotonic_ms,
        }
    }

    /// Returns the monotonic time `delay_ms` from now.
    pub fn after(self, delay_ms: u64) -> DueTime {
        let ms = self.monotonic_ms.saturating_add(delay_ms).min(NUMBER_MAX);
        DueTime { clock: ClockKind::Monotonic, ms }
    }

    /// Returns the ascending ranges of wall-clock completion times that are at least `age` old.
    ///
    /// Deletion is irreversible, so a forward jump of the wall clock must not make finished jobs
    /// look older. If a job finished before the jump, its age is measured by whichever clock is
    /// behind. A completion time ahead of the monotonic clock was written after such a jump, so
    /// that job's age is measured by the wall clock alone.
    pub fn ended_ago(self, age: Duration) -> impl Iterator<Item = RangeInclusive<u64>> {
        let until = |now_ms: u64| now_ms.checked_sub(micros(age) / 1_000);
        let before_step = until(self.unix_ms.min(self.monotonic_ms)).map(|ms| 0..=ms);
        let after_step = until(self.unix_ms).map(|ms| self.monotonic_ms.saturating_add(1)..=ms);
        before_step.into_iter().chain(after_step).filter(|times| !times.is_empty())
    }

    /// Returns the ranges of [`ended_ago`](Self::ended_ago) from `from_ms` on. A `from_ms` in the
    /// future is ignored.
    pub fn ended_from(
        self,
        from_ms: u64,
        age: Duration,
    ) -> impl Iterator<Item = RangeInclusive<u64>> {
        let from_ms = if from_ms > self.unix_ms { 0 } else { from_ms };
        self.ended_ago(age)
            .map(move |ms| from_ms.max(*ms.start())..=*ms.end())
            .filter(|ms| !ms.is_empty())
    }

    /// Returns the initial state and due time of a new, unclaimed job.
    ///
    /// A job whose start time has passed counts as due from now, so a date in the past cannot
    /// overtake older jobs.
    pub fn first_state(self, due: Due) -> (JobState, DueTime) {
        match due {
            Due::At { unix_ms } if unix_ms > self.unix_ms => {
                let ms = unix_ms.min(NUMBER_MAX);
                (JobState::Scheduled, DueTime { clock: ClockKind::Wall, ms })
            }
            Due::After { ms } if ms > 0 => (JobState::Scheduled, self.after(ms)),
            _ => (JobState::Queued, self.after(0)),
        }
    }

    /// Returns the expiry time of a job that is inserted now.
    pub fn expiry(self, expires: Due) -> DueTime {
        match expires {
            Due::AtOnce => self.after(0),
            Due::At { unix_ms } => DueTime { clock: ClockKind::Wall, ms: unix_ms.min(NUMBER_MAX) },
            Due::After { ms } => self.after(ms),
        }
    }

    /// Returns the milliseconds until `due`, or zero if it has passed.
    pub fn until(self, due: DueTime) -> u64 {
        due.ms.saturating_sub(self.by(due.clock))
    }

    /// Returns the earlier of two times, which may be on different clocks. Returns `a` if they are
    /// equal.
    pub fn earlier(self, a: DueTime, b: DueTime) -> DueTime {
        std::cmp::min_by_key(a, b, |due| i128::from(due.ms) - i128::from(self.by(due.clock)))
    }

    /// Converts a time on either clock to the wall clock.
    pub fn wall_ms(self, due: DueTime) -> u64 {
        due.ms.saturating_add(self.unix_ms).saturating_sub(self.by(due.clock)).min(NUMBER_MAX)
    }

    /// Converts a past due time to the monotonic clock.
    pub fn due_since(self, due: DueTime) -> DueTime {
        let for_ms = self.by(due.clock).saturating_sub(due.ms);
        DueTime { clock: ClockKind::Monotonic, ms: self.monotonic_ms.saturating_sub(for_ms) }
    }
}

/// One of the store's clocks. The discriminants are stored in databases and must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum ClockKind {
    /// The wall clock.
    Wall = 0,
    /// The monotonic clock.
    Monotonic = 1,
}

impl ClockKind {
    /// Both clocks.
    pub const ALL: [Self; 2] = [Self::Wall, Self::Monotonic];
}

/// A due time on a specific clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DueTime {
    /// The clock.
    pub clock: ClockKind,
    /// The time on that clock, in milliseconds.
    pub ms: u64,
}

/// A simultaneous reading of the uptime and both store clocks. The monotonic clock resumes from the
/// last stored reading in another process or after a reboot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// Identifies the machine and its current boot, if known.
    pub boot_id: Option<String>,
    /// The milliseconds since boot.
    pub uptime_ms: u64,
    /// The wall-clock and monotonic times.
    pub time: StoreTime,
}

impl ClockReading {
    /// Returns the current reading, given the last stored one.
    ///
    /// Within one boot, the monotonic clock advances with the uptime. Across boots it advances with
    /// the wall clock, but never goes backwards. So if a machine boots in 1970 and is corrected
    /// later, no delay ends early or fifty years late.
    pub fn next(
        last: Option<&Self>,
        run: Option<String>,
        uptime_ms: u64,
        unix_ms: u64,
    ) -> ClockReading {
        let monotonic_ms = last.map_or(unix_ms, |last| {
            let went_on = match uptime_ms.checked_sub(last.uptime_ms) {
                Some(up) if run.is_some() && run == last.boot_id => up,
                _ => unix_ms.saturating_sub(last.time.unix_ms),
            };
            last.time.monotonic_ms.saturating_add(went_on).min(NUMBER_MAX)
        });
        Self { boot_id: run, uptime_ms, time: StoreTime { unix_ms, monotonic_ms } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn reading(run: &str, uptime_ms: u64, unix_ms: u64, monotonic_ms: u64) -> ClockReading {
        let time = StoreTime { unix_ms, monotonic_ms };
        ClockReading { boot_id: Some(run.into()), uptime_ms, time }
    }

    fn next(last: &ClockReading, run: &str, uptime_ms: u64, unix_ms: u64) -> u64 {
        ClockReading::next(Some(last), Some(run.into()), uptime_ms, unix_ms).time.monotonic_ms
    }

    #[test]
    fn monotonic_clock_starts_at_wall_time_and_follows_uptime() {
        let first = ClockReading::next(None, Some("r1".into()), 500, 70 * HOUR_MS);
        assert_eq!(first, reading("r1", 500, 70 * HOUR_MS, 70 * HOUR_MS));
        // Three seconds pass, whether the wall clock is set back an hour or ahead a year.
        assert_eq!(next(&first, "r1", 3_500, 69 * HOUR_MS), 70 * HOUR_MS + 3_000);
        assert_eq!(next(&first, "r1", 3_500, 9_000 * HOUR_MS), 70 * HOUR_MS + 3_000);
    }

    #[test]
    fn monotonic_clock_follows_wall_time_across_boots_but_never_goes_back() {
        let last = reading("r1", 90 * HOUR_MS, 70 * HOUR_MS, 71 * HOUR_MS);
        assert_eq!(next(&last, "r2", 10, 72 * HOUR_MS), 73 * HOUR_MS);
        assert_eq!(next(&last, "r2", 99 * HOUR_MS, 72 * HOUR_MS), 73 * HOUR_MS);
        assert_eq!(next(&last, "r2", 10, 0), 71 * HOUR_MS);
        // The boot id matches but the uptime has decreased, so this counts as a new boot.
        assert_eq!(next(&last, "r1", 10, 72 * HOUR_MS), 73 * HOUR_MS);
        // Neither boot id is known.
        let unnamed = ClockReading { boot_id: None, ..last };
        let next = ClockReading::next(Some(&unnamed), None, 95 * HOUR_MS, 72 * HOUR_MS);
        assert_eq!(next.time.monotonic_ms, 73 * HOUR_MS);
    }

    #[test]
    fn delays_use_the_monotonic_clock_while_fixed_times_use_the_wall_clock() {
        let now = StoreTime { unix_ms: 5_000, monotonic_ms: 900 };
        let monotonic = |ms| DueTime { clock: ClockKind::Monotonic, ms };
        assert_eq!(now.first_state(Due::AtOnce), (JobState::Queued, monotonic(900)));
        assert_eq!(now.first_state(Due::After { ms: 0 }), (JobState::Queued, monotonic(900)));
        assert_eq!(now.first_state(Due::At { unix_ms: 5_000 }), (JobState::Queued, monotonic(900)));
        let at = DueTime { clock: ClockKind::Wall, ms: 5_001 };
        assert_eq!(now.first_state(Due::At { unix_ms: 5_001 }), (JobState::Scheduled, at));
        assert_eq!(now.first_state(Due::After { ms: 7 }), (JobState::Scheduled, monotonic(907)));
        let never = now.first_state(Due::After { ms: u64::MAX });
        assert_eq!(never, (JobState::Scheduled, monotonic(NUMBER_MAX)));
        let later = StoreTime { unix_ms: 5_101, monotonic_ms: 910 };
        assert_eq!((later.until(at), later.until(monotonic(915))), (0, 5));
        assert_eq!(
            (later.due_since(at), later.due_since(monotonic(907))),
            (monotonic(810), monotonic(907))
        );
    }
}
