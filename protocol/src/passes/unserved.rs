//! Decides when a pass is returned to its client because no worker can run it.
//!
//! The client checks its waiting passes periodically. A pass's timer starts at the first check at
//! which no live worker has its closure, and is reset by any check at which one does.

use std::time::Duration;

use super::ids::{ClosureId, PassId};
use super::waits::Waits;
use crate::limits::PASS_RESTART_FACTOR;
use crate::time::Instant;

/// Tracks how long each of a client's passes has waited without a suitable worker.
#[derive(Debug)]
pub struct Unserved {
    after: Duration,
    waits: Waits,
}

impl Unserved {
    /// Creates a tracker that gives up on a pass once it has had no worker for `after`.
    pub fn new(after: Duration) -> Self {
        Self { after, waits: Waits::default() }
    }

    /// Checks the waiting passes, and returns those that have been without a worker for too long.
    /// A pass that must run alone waits [`PASS_RESTART_FACTOR`] times as long as the others.
    pub fn look(
        &mut self,
        now: Instant,
        waiting: impl IntoIterator<Item = (PassId, ClosureId)>,
        mut is_served: impl FnMut(ClosureId) -> bool,
        runs_alone: impl Fn(PassId) -> bool,
    ) -> Vec<PassId> {
        let longer = self.after.saturating_mul(PASS_RESTART_FACTOR);
        let unserved = waiting.into_iter().filter(|(_, closure)| !is_served(*closure));
        let limit = |pass| if runs_alone(pass) { longer } else { self.after };
        self.waits.expired(now, unserved.map(|(pass, _)| (pass, limit(pass))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AFTER: Duration = Duration::from_micros(100);
    const RESIZE: ClosureId = ClosureId(1);
    const ENCODE: ClosureId = ClosureId(2);

    fn pass(slot: u32, generation: u64) -> PassId {
        PassId { slot, generation }
    }

    fn at(us: u64) -> Instant {
        Instant::from_micros(us)
    }

    #[test]
    fn what_nobody_can_run_comes_back_once_its_time_is_over() {
        let mut unserved = Unserved::new(AFTER);
        let waiting = [(pass(0, 1), RESIZE), (pass(1, 1), ENCODE)];
        let look = |unserved: &mut Unserved, us| {
            unserved.look(at(us), waiting, |closure| closure == ENCODE, |_| false)
        };
        assert_eq!(look(&mut unserved, 10), []);
        assert_eq!(look(&mut unserved, 109), []);
        assert_eq!(look(&mut unserved, 110), [pass(0, 1)]);
    }

    #[test]
    fn a_worker_that_was_there_for_one_look_starts_the_time_again() {
        let mut unserved = Unserved::new(AFTER);
        let waiting = [(pass(0, 1), RESIZE)];
        assert_eq!(unserved.look(at(0), waiting, |_| false, |_| false), []);
        assert_eq!(unserved.look(at(99), waiting, |_| true, |_| false), []);
        assert_eq!(unserved.look(at(150), waiting, |_| false, |_| false), []);
        assert_eq!(unserved.look(at(249), waiting, |_| false, |_| false), []);
        assert_eq!(unserved.look(at(250), waiting, |_| false, |_| false), [pass(0, 1)]);
    }

    #[test]
    fn the_next_pass_of_a_slot_has_its_own_time() {
        let mut unserved = Unserved::new(AFTER);
        assert_eq!(unserved.look(at(0), [(pass(0, 1), RESIZE)], |_| false, |_| false), []);
        assert_eq!(unserved.look(at(100), [(pass(0, 2), RESIZE)], |_| false, |_| false), []);
        assert_eq!(
            unserved.look(at(200), [(pass(0, 2), RESIZE)], |_| false, |_| false),
            [pass(0, 2)]
        );
    }
}
