//! Computes suspicion timeouts and keeps the timers of active suspicions.

use std::collections::BTreeSet;
use std::time::Duration;

use indexmap::IndexMap;

use crate::bounds::ACCUSERS_MAX;
use crate::id::{Generation, Incarnation, NodeId};
use crate::member::Member;
use crate::time::{Instant, micros};

/// The ratio between the timeouts of an unconfirmed and a fully confirmed suspicion.
pub const MAX_FACTOR: u32 = 6;

/// The number of independent confirmations that reduce a suspicion to its minimum timeout
/// (Lifeguard's `K`).
pub const CONFIRMATIONS: u32 = ACCUSERS_MAX as u32 - 1;

/// Returns how many suspicion timers may start per period: an eighth of `members`, and at least 8.
/// Further timers are staggered, because so many silent members may indicate a fault in this node.
pub fn starts_max(members: usize) -> u32 {
    u32::try_from(members / 8).unwrap_or(u32::MAX).max(8)
}

/// Returns the suspicion timeout in a mesh of `members`: `multiplier x ln(members + 1) x period`.
pub fn timeout(multiplier: u32, members: usize, period: Duration) -> Duration {
    period.mul_f64(f64::from(multiplier) * (members as f64 + 1.0).ln())
}

/// Computes Lifeguard's timeout, which shrinks from `max` without confirmations to `min` with
/// `expected` independent ones: `max - (max - min) log(confirmations + 1) / log(expected + 1)`.
///
/// If `expected` is 0, returns `min`, as in plain SWIM.
pub fn shrunk(min: Duration, max: Duration, confirmations: u32, expected: u32) -> Duration {
    if expected == 0 {
        return min;
    }
    let share = (f64::from(confirmations) + 1.0).ln() / (f64::from(expected) + 1.0).ln();
    let shrunk = max.as_secs_f64() - (max.saturating_sub(min)).as_secs_f64() * share;
    Duration::from_secs_f64(shrunk.max(min.as_secs_f64()))
}

/// The maximum number of protocol periods by which staggering can delay a suspicion timer. An
/// eighth of the members' timers can start per period, so this is enough for all members.
const STARTS_WITHIN: u32 = 9;

/// The current parameters of a node's suspicion timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The timeout with all expected confirmations.
    pub min: Duration,
    /// The timeout without confirmations.
    pub max: Duration,
    /// The number of possible confirmations: [`CONFIRMATIONS`], or fewer if the mesh has too few
    /// other members.
    pub expected: u32,
    /// The interval between timer starts, if more than [`starts_max`] suspicions arrive within a
    /// period.
    pub pause: Duration,
    /// The protocol period.
    pub period: Duration,
}

impl Timing {
    fn lasts(&self, confirmations: u32) -> Duration {
        shrunk(self.min, self.max, confirmations, self.expected)
    }
}

/// The active suspicions and their deadlines.
#[derive(Debug, Default)]
pub struct Suspicions {
    by_id: IndexMap<NodeId, Suspicion>,
    by_deadline: BTreeSet<(Instant, NodeId)>,
    /// The time at which the next timer would start if all starts were evenly spaced.
    next_start: Instant,
}

/// One suspicion: the exact record that is suspected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspicion {
    /// The generation that is suspected.
    pub generation: Generation,
    /// The incarnation that is suspected. A record with a higher incarnation refutes the suspicion.
    pub incarnation: Incarnation,
    /// The number of accusers besides the first.
    confirmations: u32,
    since: Instant,
    deadline: Instant,
}

impl Suspicions {
    /// Starts the timer for `member`. If it is already running for this exact record, applies any
    /// new confirmations.
    pub fn start(&mut self, member: &Member, now: Instant, timing: &Timing) {
        let (generation, incarnation) = (member.generation, member.incarnation);
        let accusers = u32::try_from(member.accusers.len()).unwrap_or(u32::MAX);
        let confirmations = accusers.saturating_sub(1);
        let known = self.by_id.get(&member.id);
        let known = known.filter(|it| (it.generation, it.incarnation) == (generation, incarnation));
        if known.is_some_and(|known| known.confirmations >= confirmations) {
            return;
        }
        let since = match known {
            Some(known) => known.since,
            None => self.begin(now, timing),
        };
        let deadline = since + timing.lasts(confirmations);
        self.stop(&member.id);
        self.by_deadline.insert((deadline, member.id.clone()));
        let suspicion = Suspicion { generation, incarnation, confirmations, since, deadline };
        self.by_id.insert(member.id.clone(), suspicion);
    }

    /// Returns the start time of a new suspicion's timer. That is `now`, unless the maximum number
    /// of timers has already started in this period.
    fn begin(&mut self, now: Instant, timing: &Timing) -> Instant {
        let latest = now + STARTS_WITHIN * timing.period;
        self.next_start = (self.next_start.max(now) + timing.pause).min(latest);
        now.max(self.next_start - timing.period)
    }

    /// Cancels the timer for `id`.
    pub fn stop(&mut self, id: &NodeId) {
        if let Some(old) = self.by_id.swap_remove(id) {
            self.by_deadline.remove(&(old.deadline, id.clone()));
        }
    }

    /// Returns the earliest deadline.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.by_deadline.first().map(|(at, _)| *at)
    }

    /// Removes and returns a suspicion that has expired by `now`. If the timeout has grown since a
    /// suspicion started, that suspicion is extended instead.
    pub fn pop_ended(&mut self, now: Instant, timing: &Timing) -> Option<(NodeId, Suspicion)> {
        while self.next_deadline().is_some_and(|at| at <= now) {
            let (_, id) = self.by_deadline.pop_first()?;
            let suspicion = self.by_id.get_mut(&id)?;
            let lasts = timing.lasts(suspicion.confirmations);
            if suspicion.since + lasts <= now {
                return self.by_id.swap_remove(&id).map(|suspicion| (id, suspicion));
            }
            suspicion.deadline = suspicion.since + lasts;
            self.by_deadline.insert((suspicion.deadline, id));
        }
        None
    }

    /// Postpones every deadline, so that time in which this node could not receive does not count
    /// against the suspects.
    pub fn postpone(&mut self, by: Duration) {
        self.by_deadline.clear();
        for (id, suspicion) in &mut self.by_id {
            suspicion.since = suspicion.since + by;
            suspicion.deadline = suspicion.deadline + by;
            self.by_deadline.insert((suspicion.deadline, id.clone()));
        }
    }

    /// Returns the number of active suspicions.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns whether no suspicion is active.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}

/// Returns `d` with up to 50 % jitter either way, so that nodes do not act in lockstep.
pub(crate) fn jittered(rng: &mut fastrand::Rng, d: Duration) -> Duration {
    let us = micros(d);
    Duration::from_micros(us / 2 + rng.u64(0..=us))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_grows_logarithmically_with_mesh_size() {
        let period = Duration::from_millis(500);
        let ms = |n| timeout(4, n, period).as_millis();
        assert_eq!([ms(1), ms(5), ms(64), ms(1_000)], [1_386, 3_583, 8_348, 13_817]);
    }

    #[test]
    fn shrinking_timeout_matches_lifeguard_reference_values() {
        let (min, max) = (Duration::from_secs(2), Duration::from_secs(30));
        let at = |c| (shrunk(min, max, c, 3).as_secs_f64() * 100.0).round() / 100.0;
        assert_eq!([at(0), at(1), at(2), at(3), at(4)], [30.0, 16.0, 7.81, 2.0, 2.0]);
        assert_eq!(shrunk(min, max, 0, 0), min, "without confirmations it is plain SWIM");
    }
}
