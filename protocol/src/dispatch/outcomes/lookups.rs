//! Chooses which awaited jobs to look up in the store next.

use std::collections::{HashSet, VecDeque};

use crate::dispatch::bounds::{LOOKUP_JOBS_MAX, LOOKUP_ROTATION_MAX};
use crate::id::JobId;

/// A FIFO queue of jobs without duplicates.
#[derive(Debug, Default)]
struct Fifo {
    order: VecDeque<JobId>,
    queued: HashSet<JobId>,
}

impl Fifo {
    fn push(&mut self, job: JobId) {
        if self.queued.insert(job) {
            self.order.push_back(job);
        }
    }

    fn pop(&mut self) -> Option<JobId> {
        let job = self.order.pop_front()?;
        self.queued.remove(&job);
        Some(job)
    }

    fn retain(&mut self, keep: impl Fn(&JobId) -> bool) {
        self.order.retain(&keep);
        self.queued.retain(keep);
    }
}

/// The order of lookups: first the jobs that may have finished, and then a rotation of all awaited
/// jobs. Its size is about the number of awaited jobs.
#[derive(Debug, Default)]
pub(super) struct LookupQueue {
    prioritized: Fifo,
    /// All awaited jobs, least recently looked up first.
    rotation: Fifo,
    /// The number of jobs still to take from the rotation before the next poll.
    due: usize,
}

impl LookupQueue {
    /// Adds a newly awaited job and prioritizes it, because it may have finished already.
    pub(super) fn add(&mut self, job: JobId) {
        self.prioritized.push(job);
        self.rotation.push(job);
    }

    /// Adds a newly awaited job to the rotation, without an immediate lookup.
    pub(super) fn add_to_rotation(&mut self, job: JobId) {
        self.rotation.push(job);
    }

    /// Prioritizes a job that may have finished.
    pub(super) fn prioritize(&mut self, job: JobId) {
        self.prioritized.push(job);
    }

    /// Drops the jobs that are no longer awaited, and makes up to [`LOOKUP_ROTATION_MAX`] jobs of the
    /// rotation due.
    pub(super) fn begin_round(&mut self, is_waited_for: impl Fn(&JobId) -> bool) {
        self.rotation.retain(&is_waited_for);
        self.prioritized.retain(is_waited_for);
        self.due = self.rotation.order.len().min(LOOKUP_ROTATION_MAX);
    }

    /// Takes up to [`LOOKUP_JOBS_MAX`] distinct jobs to look up.
    pub(super) fn next_batch(&mut self, is_waited_for: impl Fn(&JobId) -> bool) -> Vec<JobId> {
        let mut batch = Fifo::default();
        while batch.order.len() < LOOKUP_JOBS_MAX
            && let Some(job) = self.prioritized.pop()
        {
            if is_waited_for(&job) {
                batch.push(job);
            }
        }
        while batch.order.len() < LOOKUP_JOBS_MAX
            && self.due > 0
            && let Some(job) = self.rotation.pop()
        {
            self.due -= 1;
            if is_waited_for(&job) {
                self.rotation.push(job);
                batch.push(job);
            }
        }
        batch.order.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: usize) -> JobId {
        JobId::from_bytes((n as u128).to_be_bytes())
    }

    fn ids(numbers: impl IntoIterator<Item = usize>) -> Vec<JobId> {
        numbers.into_iter().map(id).collect()
    }

    /// A queue of `jobs` jobs whose first look-up is done.
    fn looked_up_once(jobs: usize) -> LookupQueue {
        let mut queue = LookupQueue::default();
        (0..jobs).for_each(|n| queue.add(id(n)));
        while !queue.next_batch(|_| true).is_empty() {}
        queue
    }

    #[test]
    fn new_job_is_looked_up_at_once_and_then_once_per_round() {
        let mut queue = LookupQueue::default();
        queue.add(id(2));
        queue.add(id(1));
        queue.add(id(2));
        assert_eq!(queue.next_batch(|_| true), ids([2, 1]));
        assert_eq!(queue.next_batch(|_| true), []);
        queue.begin_round(|_| true);
        assert_eq!(queue.next_batch(|_| true), ids([2, 1]));
        assert_eq!(queue.next_batch(|_| true), []);
    }

    #[test]
    fn prioritized_job_moves_to_the_front_of_the_batch_without_being_duplicated() {
        let mut queue = looked_up_once(600);
        queue.begin_round(|_| true);
        queue.prioritize(id(3));
        queue.prioritize(id(599));
        let first = queue.next_batch(|_| true);
        assert_eq!(first, ids([3, 599].into_iter().chain(0..3).chain(4..511)));
        assert_eq!(queue.next_batch(|_| true), ids(511..600));
    }

    #[test]
    fn lookup_round_resumes_where_the_previous_round_stopped() {
        let jobs = 2 * LOOKUP_ROTATION_MAX + 1;
        let mut queue = looked_up_once(jobs);
        let mut poll = || {
            queue.begin_round(|_| true);
            let batches = std::iter::from_fn(|| Some(queue.next_batch(|_| true)));
            batches.take_while(|batch| !batch.is_empty()).flatten().collect::<Vec<_>>()
        };
        assert_eq!(poll(), ids(0..LOOKUP_ROTATION_MAX));
        assert_eq!(poll(), ids(LOOKUP_ROTATION_MAX..2 * LOOKUP_ROTATION_MAX));
        assert_eq!(poll(), ids((2 * LOOKUP_ROTATION_MAX..jobs).chain(0..LOOKUP_ROTATION_MAX - 1)));
    }

    #[test]
    fn jobs_that_nobody_awaits_are_dropped_from_the_lookup_queue() {
        let mut queue = looked_up_once(4);
        queue.prioritize(id(2));
        queue.begin_round(|job| *job == id(1));
        assert_eq!(queue.rotation.order, [id(1)]);
        assert_eq!(queue.rotation.queued, HashSet::from([id(1)]));
        assert_eq!(queue.next_batch(|_| true), ids([1]));
    }
}
