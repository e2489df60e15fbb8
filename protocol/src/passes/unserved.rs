//! Decides when a pass is returned to its client because no worker can run it.
//!
//! The client checks its waiting passes periodically. A pass's timer starts when a check first
//! finds that no live worker has its closure. The timer is reset whenever a check finds such a
//! worker.

use std::collections::HashMap;
use std::time::Duration;

use super::ids::{ClosureId, PassId};
use crate::sort::OrderBy;
use crate::time::Instant;

/// A pass that must run alone waits this many times as long for a worker as other passes. Such a
/// pass usually follows a crash, and a supervisor may back off before it restarts the worker.
pub const PASS_RESTART_FACTOR: u32 = 12;

/// Tracks how long each of a client's passes has waited without a suitable worker.
#[derive(Debug)]
pub struct UnservedPasses {
    after: Duration,
    waits: PassTimers,
}

impl UnservedPasses {
    /// Creates a tracker that gives up on a pass once it has had no worker for `after`.
    pub fn new(after: Duration) -> Self {
        Self { after, waits: PassTimers::default() }
    }

    /// Checks the waiting passes, and returns those that have been without a worker for too long.
    /// A pass that must run alone waits [`PASS_RESTART_FACTOR`] times as long as the others.
    pub fn check(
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

/// Tracks how long passes have continuously met a condition that the caller checks. Maps each pass
/// to the time of the first check at which it met the condition.
#[derive(Debug, Default)]
pub struct PassTimers(HashMap<PassId, Instant>);

impl PassTimers {
    /// Takes the passes that currently meet the condition, each with its time limit, and forgets
    /// all other passes. Returns those that have met the condition for their whole limit, sorted by
    /// id.
    pub fn expired(
        &mut self,
        now: Instant,
        passes: impl IntoIterator<Item = (PassId, Duration)>,
    ) -> Vec<PassId> {
        let earlier = std::mem::take(&mut self.0);
        let mut expired = Vec::new();
        for (pass, limit) in passes {
            let since = earlier.get(&pass).copied().unwrap_or(now);
            self.0.insert(pass, since);
            if now.saturating_since(since) >= limit {
                expired.push(pass);
            }
        }
        expired.order_by(Ord::cmp);
        expired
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
    fn pass_that_no_worker_can_run_is_returned_to_its_client_after_the_timeout() {
        let mut unserved = UnservedPasses::new(AFTER);
        let waiting = [(pass(0, 1), RESIZE), (pass(1, 1), ENCODE)];
        let check = |unserved: &mut UnservedPasses, us| {
            unserved.check(at(us), waiting, |closure| closure == ENCODE, |_| false)
        };
        assert_eq!(check(&mut unserved, 10), []);
        assert_eq!(check(&mut unserved, 109), []);
        assert_eq!(check(&mut unserved, 110), [pass(0, 1)]);
    }

    #[test]
    fn no_worker_timeout_restarts_if_any_check_finds_a_worker() {
        let mut unserved = UnservedPasses::new(AFTER);
        let waiting = [(pass(0, 1), RESIZE)];
        assert_eq!(unserved.check(at(0), waiting, |_| false, |_| false), []);
        assert_eq!(unserved.check(at(99), waiting, |_| true, |_| false), []);
        assert_eq!(unserved.check(at(150), waiting, |_| false, |_| false), []);
        assert_eq!(unserved.check(at(249), waiting, |_| false, |_| false), []);
        assert_eq!(unserved.check(at(250), waiting, |_| false, |_| false), [pass(0, 1)]);
    }

    #[test]
    fn no_worker_timeout_restarts_for_a_new_pass_in_the_same_slot() {
        let mut unserved = UnservedPasses::new(AFTER);
        assert_eq!(unserved.check(at(0), [(pass(0, 1), RESIZE)], |_| false, |_| false), []);
        assert_eq!(unserved.check(at(100), [(pass(0, 2), RESIZE)], |_| false, |_| false), []);
        assert_eq!(
            unserved.check(at(200), [(pass(0, 2), RESIZE)], |_| false, |_| false),
            [pass(0, 2)]
        );
    }
}
