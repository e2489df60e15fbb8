//! Fills the chunks of batch handlers, and decides when each goes to the executor.
//!
//! A job joins a chunk at the moment when the job would have gone to the executor. A node whose
//! slots are busy therefore fills no chunks. The job spends no credit and stays an unstarted claim.
//!
//! A due chunk gets the next credit if its tenant and its queue have a slot, and no higher priority
//! is queued.
//!
//! The node is not notified when a claimed job is cancelled, expires or is paused. The store
//! refuses to start such a job, and the chunk runs without that job.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Dispatcher;
use crate::dispatch::deque::chunk_buffer::{ChunkBuffer, PendingChunk};
use crate::dispatch::deque::order::DequeEntry;
use crate::dispatch::executor::{self, ChunkRule};
use crate::id::HandlerName;
use crate::job::JobSpec;
use crate::time::Instant;

impl Dispatcher {
    /// Sets the batch handlers of a new dispatcher.
    #[must_use]
    pub fn with_chunks(mut self, mut rules: BTreeMap<HandlerName, ChunkRule>) -> Self {
        for (handler, rule) in &mut rules {
            // A chunk larger than the handler's concurrency limit could never fill.
            let limit = self.deque.gates().concurrency_of(handler).unwrap_or(u32::MAX);
            rule.max_jobs = rule.max_jobs.min(limit as usize);
        }
        rules.retain(|_, rule| rule.max_jobs > 1);
        self.chunk_buffer = ChunkBuffer::new(rules);
        self
    }

    /// Adds a job that was taken from the deque to its chunk.
    pub(super) fn add_to_chunk(&mut self, now: Instant, entry: DequeEntry) {
        // Record the wait now, because the time spent filling a chunk does not indicate overload.
        self.observe_wait(now, &entry);
        self.deque.join_chunk(now, &entry.job.spec);
        let limited = self.deque.limited(&entry.job.spec);
        let tenant = entry.job.spec.tenant.clone();
        self.chunk_buffer.add(now, entry, limited);
        if let Some(limit) = self.deque.gates().reached_concurrency(&tenant) {
            self.chunk_buffer.make_due_at_limit(now, &tenant, limit as usize);
        }
    }

    /// Iterates over the due chunks that could start as soon as there is a credit.
    pub(super) fn startable_chunks(&self) -> impl Iterator<Item = (u64, &PendingChunk)> {
        self.chunk_buffer.due().filter(|(_, chunk)| self.deque.has_slot_for(chunk.first()))
    }

    /// Sends a chunk to the executor for one credit, if a chunk is next in line. Returns whether it
    /// did.
    pub(super) fn run_chunk(&mut self, now: Instant) -> bool {
        let Some((number, first)) = self.next_chunk(now) else { return false };
        // Queued jobs that fit into this chunk need no slot of their own, so they join it without
        // waiting for their turn.
        let similar = self.chunk_buffer.is_open(number).then(|| self.deque.similar(&first));
        for job in similar.unwrap_or_default() {
            let fits = |it: &DequeEntry| {
                self.chunk_buffer.is_open(number) && self.chunk_buffer.accepts(&it.job)
            };
            if let Some(entry) = self.deque.take_if(&job, fits) {
                self.add_to_chunk(now, entry);
            }
        }
        let jobs = self.chunk_buffer.take_from(number, |_| true);
        self.deque.start_chunk(now, &jobs);
        let has_credit = self.budget.enter(&jobs[0].job, false);
        let jobs = jobs.into_iter().map(|it| self.assign(now, it, false, has_credit)).collect();
        self.to_executor.push(executor::Input::RunChunk(jobs));
        true
    }

    /// Returns the number and the first job of the chunk that should run before the next queued
    /// job, if any. As in the deque, jobs of a higher priority overtake a chunk fewer than
    /// `front_every` times.
    fn next_chunk(&mut self, now: Instant) -> Option<(u64, Arc<JobSpec>)> {
        if self.chunk_buffer.is_empty() {
            return None;
        }
        self.deque.handle_timeout(now);
        let (oldest, _) = self.startable_chunks().next()?;
        let overtaken = self.chunk_buffer.overtaken.saturating_add(1);
        let is_overdue =
            (1..=overtaken).contains(&self.config.front_every) || self.chunk_buffer.is_full();
        let queued = self.deque.next_priority().filter(|_| !is_overdue);
        let next = self.startable_chunks().find(|(_, chunk)| Some(chunk.priority) >= queued);
        let next = next.map(|(number, chunk)| (number, chunk.first().clone()));
        let is_oldest = next.as_ref().is_some_and(|(number, _)| *number == oldest);
        self.chunk_buffer.overtaken = if is_oldest { 0 } else { overtaken };
        next
    }
}
