//! Victim selection: estimates which peers are worth stealing from, and makes a randomized choice
//! among them.
//!
//! A steal request carries the thief's load, and the victim offers the number of jobs that evens
//! out the two nodes, up to half of its stealable jobs. Always offering half would make two lightly
//! loaded nodes steal the same jobs back and forth.

use std::time::Duration;

use crate::time::micros;

/// The estimates for a potential victim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prospect {
    /// The number of jobs that the victim could offer.
    pub stealable: u32,
    /// The victim's slot time per job in microseconds, or 0 if unknown.
    pub service_us: u32,
    /// The victim's number of slots.
    pub slots: u32,
    /// The round-trip time to the victim plus the store's transfer time, or zero if unmeasured.
    pub cost: Duration,
    /// The number of jobs to move so that victim and thief are equally busy.
    pub surplus: u32,
}

/// The job duration assumed for a victim that has not run any job yet.
const SERVICE_US_ASSUMED: u32 = 10_000;

impl Prospect {
    /// Returns how long the victim would need to drain its backlog alone, in microseconds.
    pub fn drain_us(&self) -> u64 {
        let service = if self.service_us == 0 { SERVICE_US_ASSUMED } else { self.service_us };
        u64::from(self.stealable) * u64::from(service) / u64::from(self.slots.max(1))
    }

    /// Returns `true` if the victim is busier than this node, and its jobs would start sooner here.
    /// An unmeasured victim counts as worthwhile, because one request measures it.
    pub fn is_worth_a_trip(&self) -> bool {
        let unknown = self.service_us == 0 || self.cost.is_zero();
        let outlasts = unknown || self.drain_us() > micros(self.cost);
        self.stealable > 0 && self.surplus > 0 && outlasts
    }
}

/// Picks two random prospects, and returns the index of the one with the longer drain time. Always
/// choosing the busiest would send every thief to the same victim. Both picks may be the same, so
/// even the least busy prospect is sometimes chosen.
///
/// Source: Mitzenmacher, *The power of two choices in randomized load balancing* (IEEE TPDS 2001).
pub fn better_of_two(rng: &mut fastrand::Rng, prospects: &[Prospect]) -> Option<usize> {
    if prospects.is_empty() {
        return None;
    }
    let (a, b) = (rng.usize(..prospects.len()), rng.usize(..prospects.len()));
    Some(if prospects[b].drain_us() > prospects[a].drain_us() { b } else { a })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prospect(stealable: u32, service_us: u32, slots: u32, cost_us: u64) -> Prospect {
        Prospect { stealable, service_us, slots, cost: Duration::from_micros(cost_us), surplus: 1 }
    }

    #[test]
    fn victim_is_worth_asking_if_its_backlog_lasts_longer_than_a_steal_takes() {
        assert_eq!(prospect(30, 20_000, 4, 0).drain_us(), 150_000);
        assert!(!prospect(30, 20_000, 4, 150_000).is_worth_a_trip());
        assert!(prospect(31, 20_000, 4, 150_000).is_worth_a_trip());
        assert!(!prospect(3, 10_000, 1, 30_001).is_worth_a_trip(), "10 ms jobs over 3 round trips");
    }

    #[test]
    fn victim_is_not_worth_asking_unless_it_is_busier_than_the_thief() {
        let busier = prospect(30, 20_000, 4, 1_000);
        assert!(busier.is_worth_a_trip());
        assert!(!Prospect { surplus: 0, ..busier }.is_worth_a_trip());
    }

    #[test]
    fn unmeasured_victim_is_worth_asking_unless_it_has_no_jobs() {
        assert!(prospect(1, 0, 4, 1_000_000).is_worth_a_trip());
        assert!(prospect(1, 1, 4, 0).is_worth_a_trip());
        assert!(!prospect(0, 0, 0, 0).is_worth_a_trip());
        assert_eq!(prospect(u32::MAX, u32::MAX, 0, 0).drain_us(), u64::from(u32::MAX).pow(2));
    }

    #[test]
    fn random_choice_favours_busy_victims_but_sometimes_picks_each_of_them() {
        let prospects =
            [prospect(10, 1_000, 1, 0), prospect(100, 1_000, 1, 0), prospect(50, 1_000, 1, 0)];
        let mut rng = fastrand::Rng::with_seed(7);
        let mut chosen = [0; 3];
        for _ in 0..9_000 {
            chosen[better_of_two(&mut rng, &prospects).unwrap()] += 1;
        }
        // Of the nine possible pairs of picks, the smallest backlog wins one, the middle backlog
        // wins three, and the largest wins five.
        for (n, of_nine) in chosen.into_iter().zip([1, 5, 3]) {
            assert!((of_nine * 1_000 - 150..of_nine * 1_000 + 150).contains(&n), "{chosen:?}");
        }
        assert_eq!(better_of_two(&mut rng, &[]), None);
    }
}
