//! Gathers the started turns of durable actors into chunks, so that they share a slot and a commit.
//!
//! A turn joins a chunk at the moment when it would have got a slot, and returns its credit. The chunk is
//! closed within the driver's turn, and gets the next slot.

use std::sync::Arc;
use std::time::Duration;

use super::chunks::ChunkRule;
use super::report::Serial;
use crate::job::JobSpec;
use crate::store::limits::{CHUNK_BYTES_MAX, GATHERED_MAX};
use crate::time::Instant;

impl ChunkRule {
    /// A turn mostly waits for its commit. With a slot each, too few turns could share one.
    pub const TURNS: Self = Self { max_jobs: 64, max_wait: Duration::ZERO, is_of_turns: true };

    /// Returns one job's share of the time for which a chunk of `len` jobs has used its slot.
    ///
    /// Few turns wait as long for the store as many. If small chunks counted as slow jobs, the node would
    /// start few at once, and its chunks would stay small.
    pub(super) fn share(&self, ran: Duration, len: usize) -> Duration {
        if len > 1 { ran / self.max_jobs as u32 } else { ran }
    }
}

#[derive(Debug)]
struct Gathered {
    /// The first job. All have its handler and tenant.
    first: Arc<JobSpec>,
    jobs: Vec<Serial>,
    bytes: usize,
    /// `None` once the chunk is closed.
    until: Option<Instant>,
}

impl Gathered {
    fn is_for(&self, job: &JobSpec) -> bool {
        (&self.first.handler, &self.first.tenant) == (&job.handler, &job.tenant)
    }
}

#[derive(Debug, Default)]
pub(super) struct Turns {
    /// Oldest first.
    gathered: Vec<Gathered>,
}

impl Turns {
    pub(super) fn add(
        &mut self,
        now: Instant,
        rule: ChunkRule,
        serial: Serial,
        job: &Arc<JobSpec>,
    ) {
        let (bytes, until) = (job.arguments.len(), Some(now + rule.max_wait));
        match self.gathered.iter_mut().find(|it| it.until.is_some() && it.is_for(job)) {
            Some(open) if open.bytes + bytes <= CHUNK_BYTES_MAX => {
                open.jobs.push(serial);
                open.bytes += bytes;
                open.until.take_if(|_| open.jobs.len() >= rule.max_jobs);
            }
            full => {
                full.into_iter().for_each(|it| it.until = None);
                self.gathered.push(Gathered {
                    first: job.clone(),
                    jobs: vec![serial],
                    bytes,
                    until,
                });
            }
        }
        let units = self.gathered.iter().map(|it| it.jobs.len() + it.bytes / 16_384);
        if units.sum::<usize>() >= GATHERED_MAX {
            self.gathered.iter_mut().find_map(|it| it.until.take());
        }
    }

    /// Closes the chunks whose time is up if they need all `free` slots, unless `next` can join one of them.
    ///
    /// They would be closed at the end of the driver's turn, by when `next` would have taken their slot.
    pub(super) fn close_before(
        &mut self,
        now: Instant,
        free: usize,
        next: Option<&JobSpec>,
    ) -> bool {
        let due = || self.gathered.iter().filter(|it| it.until.is_some_and(|until| until <= now));
        let is_joined = next.is_some_and(|job| due().any(|it| it.is_for(job)));
        due().count() >= free && !is_joined && self.close(Some(now))
    }

    /// Closes the chunks whose time is up, or all if `now` is `None`. Returns whether there were any.
    pub(super) fn close(&mut self, now: Option<Instant>) -> bool {
        let is_due = |until: &mut Instant| now.is_none_or(|now| *until <= now);
        self.gathered.iter_mut().filter_map(|it| it.until.take_if(is_due)).count() > 0
    }

    /// Takes the oldest closed chunk for which `choose` finds a shard.
    pub(super) fn take_closed(
        &mut self,
        choose: impl Fn(&JobSpec) -> Option<usize>,
    ) -> Option<(usize, Vec<Serial>)> {
        let mut closed = self.gathered.iter().enumerate().filter(|(_, it)| it.until.is_none());
        let (at, shard) = closed.find_map(|(at, it)| Some((at, choose(&it.first)?)))?;
        Some((shard, self.gathered.remove(at).jobs))
    }

    /// Takes all jobs that have not begun.
    pub(super) fn take_gathered(&mut self) -> Vec<Serial> {
        self.gathered.drain(..).flat_map(|it| it.jobs).collect()
    }

    /// Removes a job that has not begun.
    pub(super) fn withdraw(&mut self, serial: Serial) {
        self.gathered.iter_mut().for_each(|it| it.jobs.retain(|job| *job != serial));
        self.gathered.retain(|it| !it.jobs.is_empty());
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.gathered.iter().filter_map(|it| it.until).min()
    }
}
