//! Counts the busy threads of the pool for blocking handlers.
//!
//! A blocking handler cannot be interrupted. If its attempt ends first, for example by a timeout,
//! the thread is *abandoned*, and stays busy until the handler returns.

use crate::job::Claim;

#[derive(Debug, Default)]
pub(super) struct Threads {
    /// The blocking jobs that have a slot.
    running: Vec<Claim>,
    abandoned: Vec<Claim>,
    /// The last result of [`take_change`](Self::take_change).
    reported: usize,
}

impl Threads {
    /// Whether all of `threads` are busy. Never true without a pool.
    pub(super) fn are_busy(&self, threads: usize) -> bool {
        threads > 0 && self.running.len() + self.without_job() >= threads
    }

    pub(super) fn begin(&mut self, claim: Claim) {
        self.running.push(claim);
    }

    pub(super) fn end(&mut self, claim: Claim) {
        self.running.retain(|it| *it != claim);
    }

    pub(super) fn set_abandoned(&mut self, claim: Claim, is_abandoned: bool) {
        if is_abandoned {
            self.abandoned.push(claim);
        } else if let Some(at) = self.abandoned.iter().position(|it| *it == claim) {
            self.abandoned.swap_remove(at);
        }
    }

    /// Returns the number of busy threads whose job has left, if it has changed since the last call.
    pub(super) fn take_change(&mut self) -> Option<usize> {
        let threads = self.without_job();
        (std::mem::replace(&mut self.reported, threads) != threads).then_some(threads)
    }

    fn without_job(&self) -> usize {
        self.abandoned.iter().filter(|claim| !self.running.contains(claim)).count()
    }
}
