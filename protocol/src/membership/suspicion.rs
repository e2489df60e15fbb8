//! Computes suspicion timeouts and keeps the timers of active suspicions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::id::{Generation, Incarnation, NodeId};
use crate::limits::ACCUSERS_MAX;
use crate::member::Member;
use crate::time::{Instant, micros};

/// How much longer than the shortest the longest suspicion is, where confirmations shrink it.
pub const MAX_FACTOR: u32 = 6;

/// Independent confirmations after which a suspicion is as short as it gets: Lifeguard's K.
pub const CONFIRMATIONS: u32 = ACCUSERS_MAX as u32 - 1;

/// Suspicions that begin within one period in a mesh of `members`, as this node has it: an eighth of them, and 8 at least.
/// More begin one after another. Where that many are silent at once, it may be this node that does not hear.
pub fn starts_max(members: usize) -> u32 {
    u32::try_from(members / 8).unwrap_or(u32::MAX).max(8)
}

/// How long a suspicion stands in a mesh of `members`: `multiplier x ln(members + 1) x period`.
pub fn timeout(multiplier: u32, members: usize, period: Duration) -> Duration {
    period.mul_f64(f64::from(multiplier) * (members as f64 + 1.0).ln())
}

/// Lifeguard's shrinking timeout: `max` while nobody else suspects, `min` once `expected` others
/// said so of their own: `max - (max - min) log(confirmations + 1) / log(expected + 1)`.
///
/// With no confirmations to be expected it is `min`: that is plain SWIM.
pub fn shrunk(min: Duration, max: Duration, confirmations: u32, expected: u32) -> Duration {
    if expected == 0 {
        return min;
    }
    let share = (f64::from(confirmations) + 1.0).ln() / (f64::from(expected) + 1.0).ln();
    let shrunk = max.as_secs_f64() - (max.saturating_sub(min)).as_secs_f64() * share;
    Duration::from_secs_f64(shrunk.max(min.as_secs_f64()))
}

/// Periods within which every suspicion begins: what all members take at an eighth of them a period.
const STARTS_WITHIN: u32 = 9;

/// How long suspicions last, as a node has it at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// With all the confirmations that are expected.
    pub min: Duration,
    /// With none.
    pub max: Duration,
    /// Confirmations that there can be: [`CONFIRMATIONS`], or as many members as are left to give one.
    pub expected: u32,
    /// Time between two beginnings, where more than [`starts_max`] come within a period.
    pub pause: Duration,
    /// The period.
    pub period: Duration,
}

impl Timing {
    fn lasts(&self, confirmations: u32) -> Duration {
        shrunk(self.min, self.max, confirmations, self.expected)
    }
}

/// The suspicions that stand, each with its deadline.
#[derive(Debug, Default)]
pub struct Suspicions {
    by_id: BTreeMap<NodeId, Suspicion>,
    by_deadline: BTreeSet<(Instant, NodeId)>,
    /// When the next one would begin if they came one at a time.
    next_start: Instant,
}

/// One suspicion: the exact record that is suspected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspicion {
    /// The generation that is suspected.
    pub generation: Generation,
    /// The incarnation that is suspected; a higher one refutes.
    pub incarnation: Incarnation,
    /// Members that have accused it since the first did.
    confirmations: u32,
    since: Instant,
    deadline: Instant,
}

impl Suspicions {
    /// Starts the clock for `member`; where it runs for this very record, takes in who else accuses it.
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

    /// When a suspicion that comes now begins: at once, unless a period's share of them is used up.
    fn begin(&mut self, now: Instant, timing: &Timing) -> Instant {
        let latest = now + STARTS_WITHIN * timing.period;
        self.next_start = (self.next_start.max(now) + timing.pause).min(latest);
        now.max(self.next_start - timing.period)
    }

    /// Stops the clock for `id`.
    pub fn stop(&mut self, id: &NodeId) {
        if let Some(old) = self.by_id.remove(id) {
            self.by_deadline.remove(&(old.deadline, id.clone()));
        }
    }

    /// When the first of them ends.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.by_deadline.first().map(|(at, _)| *at)
    }

    /// Takes out one that has ended by `now`. Those that began when they would have lasted less go on for as long as
    /// they do now.
    pub fn pop_ended(&mut self, now: Instant, timing: &Timing) -> Option<(NodeId, Suspicion)> {
        while self.next_deadline().is_some_and(|at| at <= now) {
            let (_, id) = self.by_deadline.pop_first()?;
            let suspicion = self.by_id.get_mut(&id)?;
            let lasts = timing.lasts(suspicion.confirmations);
            if suspicion.since + lasts <= now {
                return self.by_id.remove(&id).map(|suspicion| (id, suspicion));
            }
            suspicion.deadline = suspicion.since + lasts;
            self.by_deadline.insert((suspicion.deadline, id));
        }
        None
    }

    /// Moves every deadline: time in which this node did not listen counts against nobody.
    pub fn postpone(&mut self, by: Duration) {
        self.by_deadline.clear();
        for (id, suspicion) in &mut self.by_id {
            suspicion.since = suspicion.since + by;
            suspicion.deadline = suspicion.deadline + by;
            self.by_deadline.insert((suspicion.deadline, id.clone()));
        }
    }

    /// How many stand.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether none stands.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}

/// `d`, give or take a half: what keeps many nodes from doing one thing at one time.
pub(crate) fn jittered(rng: &mut fastrand::Rng, d: Duration) -> Duration {
    let us = micros(d);
    Duration::from_micros(us / 2 + rng.u64(0..=us))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_grows_with_the_logarithm_of_the_mesh() {
        let period = Duration::from_millis(500);
        let ms = |n| timeout(4, n, period).as_millis();
        assert_eq!([ms(1), ms(5), ms(64), ms(1_000)], [1_386, 3_583, 8_348, 13_817]);
    }

    #[test]
    fn lifeguards_golden_values() {
        let (min, max) = (Duration::from_secs(2), Duration::from_secs(30));
        let at = |c| (shrunk(min, max, c, 3).as_secs_f64() * 100.0).round() / 100.0;
        assert_eq!([at(0), at(1), at(2), at(3), at(4)], [30.0, 16.0, 7.81, 2.0, 2.0]);
        assert_eq!(shrunk(min, max, 0, 0), min, "without confirmations it is plain SWIM");
    }
}
