//! Decides when a worker has run everything that is due, so that it may exit.
//!
//! The store and the node are read one after the other, so a single reading can miss a job that
//! moves between them. The node therefore counts as idle only after several readings in a row have
//! found no work, and it has started and finished no job in between.

use std::time::Duration;

use indexmap::IndexMap;

use crate::bounds::LEASE_EXPIRY_DELAY;
use crate::id::Owner;
use crate::store::Upcoming;

/// The interval between two readings of the store and the node.
pub const READING_PAUSE: Duration = Duration::from_millis(200);
/// The number of consecutive readings that must find no work before a node counts as idle.
const QUIET_READINGS: u32 = 3;

/// One reading of the store and the node.
#[derive(Clone, Debug, Default)]
pub struct IdleReading {
    /// The leases of other nodes, with their renewal counts.
    pub leases: IndexMap<Owner, u64>,
    /// The jobs that wait in the store for this node.
    pub upcoming: Upcoming,
    /// Whether the store shows jobs as claimed by this node.
    pub has_claims: bool,
    /// A number that changes whenever the node starts or finishes a job.
    pub activity: u64,
}

/// Decides from successive readings whether a node is idle.
#[derive(Debug)]
pub struct IdleWatch {
    horizon: Duration,
    /// The leases from the first reading that have neither been renewed nor ended since. The node
    /// waits for them, because they may belong to crashed workers. If every later worker exited
    /// within a lease term, nobody would recover those workers' jobs.
    doubted: Option<IndexMap<Owner, u64>>,
    activity: u64,
    /// How many more readings must find no work before the node counts as idle.
    missing: u32,
}

impl IdleWatch {
    /// Creates a watch that also waits for the jobs that become due within `horizon`.
    pub fn new(horizon: Duration) -> Self {
        Self { horizon, doubted: None, activity: 0, missing: QUIET_READINGS }
    }

    /// Takes in a reading, and returns `true` if the node is idle.
    pub fn observe(&mut self, reading: &IdleReading) -> bool {
        let IdleReading { leases, upcoming, has_claims, activity } = reading;
        let doubted = self.doubted.get_or_insert_with(|| leases.clone());
        // The interrupted jobs of an ended lease become due only after a delay, so take extra
        // readings.
        let has_lease_ended = doubted.keys().any(|owner| !leases.contains_key(owner));
        doubted.retain(|owner, renewals| leases.get(owner).copied() == Some(*renewals));
        let is_busy = std::mem::replace(&mut self.activity, *activity) != *activity
            || *has_claims
            || !doubted.is_empty()
            || upcoming.highest.is_some()
            || upcoming.due_in.is_some_and(|due_in| due_in <= self.horizon);
        self.missing = if has_lease_ended {
            QUIET_READINGS + LEASE_EXPIRY_DELAY.div_duration_f64(READING_PAUSE) as u32
        } else if is_busy {
            self.missing.max(QUIET_READINGS)
        } else {
            self.missing.saturating_sub(1)
        };
        self.missing == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Generation;

    /// Observes `first`, and returns how many readings of `then` it takes until the node is idle.
    fn readings(first: &IdleReading, then: &IdleReading) -> Option<u32> {
        let mut watch = IdleWatch::new(Duration::from_secs(5));
        assert!(!watch.observe(first));
        (1..100).find(|_| watch.observe(then))
    }

    #[test]
    fn due_and_claimed_jobs_keep_a_node_busy() {
        let quiet = IdleReading::default();
        let waiting = |highest, due_in_s: Option<u64>| {
            let due_in = due_in_s.map(Duration::from_secs);
            IdleReading {
                upcoming: Upcoming { highest, due_in, ..Upcoming::default() },
                ..quiet.clone()
            }
        };
        for (then, expected) in [
            (waiting(None, Some(6)), Some(2)),
            (waiting(None, Some(5)), None),
            (waiting(Some(0), None), None),
            (IdleReading { has_claims: true, ..quiet.clone() }, None),
            (IdleReading { activity: 1, ..quiet.clone() }, Some(4)),
        ] {
            assert_eq!(readings(&quiet, &then), expected, "{then:?}");
        }
    }

    #[test]
    fn node_is_not_idle_until_the_leases_of_other_nodes_are_renewed_or_have_ended() {
        let lease = |renewals: u64| {
            let owner = Owner { node: "a".parse().unwrap(), generation: Generation(1) };
            IdleReading { leases: [(owner, renewals)].into(), ..IdleReading::default() }
        };
        assert_eq!(readings(&lease(4), &lease(4)), None);
        assert_eq!(readings(&lease(4), &lease(5)), Some(3));
        assert_eq!(readings(&lease(4), &IdleReading::default()), Some(9));
    }
}
