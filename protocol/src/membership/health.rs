//! Local health: a score of how far this node should distrust its own failure detection, as in
//! Lifeguard.
//!
//! The score counts signs that this node, rather than its peers, is slow: its timers fire late, it
//! has to refute suspicions, or a probe fails and the indirect probers are silent too. A node with
//! a bad score probes less often, waits longer for replies, and gives suspects more time. It
//! accuses no member in a round in which its own timers were late.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The worst health score (Lifeguard's `S`). The protocol period is multiplied by the score plus
/// one.
const SCORE_MAX: u32 = 8;

/// A timer that fires more than `period / LATE_PART` late indicates that this node has stalled.
const LATE_PART: u32 = 4;

/// Returns whether a timer fired so late that the results of the current probe round must be
/// discarded.
pub fn is_late(lateness: Duration, period: Duration) -> bool {
    lateness > period / LATE_PART
}

/// A node's assessment of its own responsiveness and connectivity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LocalHealth {
    /// A score from 0 (healthy) to 8 that rises when this node appears slow or hard to reach. The
    /// higher the score, the less often the node probes its peers, and the longer it waits before
    /// it declares an unresponsive peer dead.
    pub score: u32,
    /// `true` if no peer answers this node. The node then assumes that it is partitioned from the
    /// mesh.
    ///
    /// The flag stays set until a peer answers. It is also set if all other nodes stopped without
    /// announcing that they were leaving.
    pub is_isolated: bool,
}

impl LocalHealth {
    /// Creates a value with the given score and isolation flag.
    pub fn new(score: u32, is_isolated: bool) -> Self {
        Self { score, is_isolated }
    }
}

/// The local health score, where 0 is healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    score: u32,
}

impl Health {
    /// Records that a probed member answered in time.
    pub fn probe_answered(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    /// Records a failed probe. `silent` is the number of indirect probers that did not even send a
    /// nack. Without indirect probers the fault cannot be attributed, so the score is unchanged.
    pub fn probe_failed(&mut self, silent: usize) {
        self.worsen(u32::try_from(silent).unwrap_or(SCORE_MAX));
    }

    /// Records that a peer reported this node as suspect or dead.
    pub fn accused(&mut self) {
        self.worsen(1);
    }

    /// Records that one of this node's timers fired late.
    pub fn late(&mut self) {
        self.worsen(1);
    }

    fn worsen(&mut self, by: u32) {
        self.score = self.score.saturating_add(by).min(SCORE_MAX);
    }

    /// Returns the score.
    pub fn score(&self) -> u32 {
        self.score
    }

    /// Returns `period` multiplied by the score plus one.
    pub fn stretched(&self, period: Duration) -> Duration {
        period * (self.score + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_score_worsens_with_missing_nacks_and_recovers_with_acks() {
        let mut health = Health::default();
        health.probe_failed(0);
        assert_eq!(health.score(), 0, "three helpers saw the same: the target is gone, not I");
        health.probe_failed(2);
        health.accused();
        health.late();
        assert_eq!(health.stretched(Duration::from_millis(100)), Duration::from_millis(500));
        health.probe_failed(100);
        assert_eq!(health.score(), SCORE_MAX);
        (0..10).for_each(|_| health.probe_answered());
        assert_eq!(health.score(), 0);
    }

    #[test]
    fn timer_counts_as_late_if_delayed_by_more_than_a_quarter_period() {
        let period = Duration::from_millis(100);
        assert!(!is_late(Duration::from_millis(25), period));
        assert!(is_late(Duration::from_millis(26), period));
    }
}
