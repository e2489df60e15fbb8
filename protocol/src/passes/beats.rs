//! Finds the workers and clients whose heartbeat has stalled, for the watchdog.
//!
//! A heartbeat that has not changed for a while, by the watchdog's own clock, is only a reason to
//! check the file lock of that worker or client. Only a free lock proves that a process is dead. A
//! long pass, a busy machine or a clock jump therefore causes an extra check, but never makes a
//! live worker count as dead.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::atomic::AtomicWord;
use crate::time::{Instant, micros};

/// The heartbeat value of a row that no worker or client occupies.
pub const NO_BEAT: u64 = 0;

/// One watchdog's last observations of the heartbeat table.
#[derive(Clone, Debug)]
pub struct HeartbeatMonitor {
    grace_us: u64,
    seen: Vec<LastBeat>,
}

#[derive(Clone, Copy, Debug, Default)]
struct LastBeat {
    beat: u64,
    since_us: u64,
}

impl HeartbeatMonitor {
    /// Creates a monitor for a table of `rows` heartbeats. It reports a heartbeat that has not
    /// changed for `grace`.
    pub fn new(rows: usize, grace: Duration) -> Self {
        Self { grace_us: micros(grace), seen: vec![LastBeat::default(); rows] }
    }

    /// Checks every row once, and calls `suspect` for each stalled one. A row that stays stalled is
    /// reported again after another `grace`.
    #[inline]
    pub fn scan<W: AtomicWord>(
        &mut self,
        now: Instant,
        beats: &[W],
        mut suspect: impl FnMut(usize),
    ) {
        let now_us = now.as_micros();
        for (index, (row, seen)) in beats.iter().zip(&mut self.seen).enumerate() {
            let beat = row.load(Relaxed);
            if beat == NO_BEAT {
                seen.beat = NO_BEAT;
            } else if beat != seen.beat {
                *seen = LastBeat { beat, since_us: now_us };
            } else if now_us.saturating_sub(seen.since_us) >= self.grace_us {
                seen.since_us = now_us;
                suspect(index);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;

    fn suspects(beats: &mut HeartbeatMonitor, at_ms: u64, rows: &[AtomicU64]) -> Vec<usize> {
        let mut found = Vec::new();
        beats.scan(Instant::from_micros(at_ms * 1_000), rows, |row| found.push(row));
        found
    }

    #[test]
    fn only_heartbeats_that_stalled_for_the_grace_period_are_reported() {
        let rows = [AtomicU64::new(1), AtomicU64::new(1), AtomicU64::new(NO_BEAT)];
        let mut beats = HeartbeatMonitor::new(3, Duration::from_millis(300));
        assert_eq!(suspects(&mut beats, 1_000, &rows), [0_usize; 0]);
        rows[1].store(2, Relaxed);
        assert_eq!(suspects(&mut beats, 1_200, &rows), [0_usize; 0]);
        assert_eq!(suspects(&mut beats, 1_300, &rows), [0]);
        assert_eq!(suspects(&mut beats, 1_500, &rows), [1]);
    }

    #[test]
    fn stalled_heartbeat_is_reported_again_after_each_grace_period() {
        let rows = [AtomicU64::new(7)];
        let mut beats = HeartbeatMonitor::new(1, Duration::from_millis(300));
        assert_eq!(suspects(&mut beats, 0, &rows), [0_usize; 0]);
        assert_eq!(suspects(&mut beats, 300, &rows), [0]);
        assert_eq!(suspects(&mut beats, 500, &rows), [0_usize; 0]);
        assert_eq!(suspects(&mut beats, 600, &rows), [0]);
    }

    #[test]
    fn grace_period_restarts_when_a_new_process_takes_over_a_heartbeat_row() {
        let rows = [AtomicU64::new(7)];
        let mut beats = HeartbeatMonitor::new(1, Duration::from_millis(300));
        assert_eq!(suspects(&mut beats, 0, &rows), [0_usize; 0]);
        rows[0].store(NO_BEAT, Relaxed);
        assert_eq!(suspects(&mut beats, 400, &rows), [0_usize; 0]);
        rows[0].store(7, Relaxed);
        assert_eq!(suspects(&mut beats, 500, &rows), [0_usize; 0]);
        assert_eq!(suspects(&mut beats, 800, &rows), [0]);
    }
}
