//! Holds the claimed jobs of batch handlers while their *chunks* fill.
//!
//! A chunk is *due* once it is full or has waited long enough. Even a due chunk accepts further
//! jobs until it is full or goes to the executor. While the buffer holds [`CHUNK_BUFFERED_MAX`]
//! jobs or more, all chunks are due.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use super::order::DequeEntry;
use super::permits;
use super::tenants::Limited;
use crate::dispatch::bounds::CHUNK_JOBS_MAX;
use crate::dispatch::executor::ChunkRule;
use crate::id::{HandlerName, JobId, Tenant};
use crate::job::{ClaimedJob, JobSpec};
use crate::sort::CollectOrdered;
use crate::store::jobs::serial_chunks::CHUNK_BYTES_MAX;
use crate::time::Instant;

/// The number of jobs in a node's chunk buffers at which the oldest chunk is closed early. Each 16
/// KiB of arguments counts as a job, so the buffers take at most 64 MiB.
pub(super) const CHUNK_BUFFERED_MAX: usize = 4 * CHUNK_JOBS_MAX;

/// The key by which jobs are grouped into chunks. A queue with a slot cap has chunks of its own,
/// because each chunk counts against that cap.
type ChunkKey = (Tenant, HandlerName, Limited);

/// A non-empty group of jobs for one call of a batch handler.
#[derive(Debug)]
pub(super) struct PendingChunk {
    kind: ChunkKey,
    jobs: Vec<DequeEntry>,
    bytes: usize,
    due_at: Instant,
    /// The highest priority of the jobs that have joined the chunk.
    pub(super) priority: i16,
}

impl PendingChunk {
    pub(super) fn first(&self) -> &Arc<JobSpec> {
        &self.jobs[0].job.spec
    }
}

/// The chunks that have not gone to the executor, each with a number.
#[derive(Debug, Default)]
pub(super) struct ChunkBuffer {
    rules: BTreeMap<HandlerName, ChunkRule>,
    chunks: BTreeMap<u64, PendingChunk>,
    last_number: u64,
    /// For each chunk key, the number of the chunk that still accepts jobs.
    open: IndexMap<ChunkKey, u64>,
    by_due: BTreeSet<(Instant, u64)>,
    by_job: HashMap<JobId, u64>,
    bytes: usize,
    now: Instant,
    /// How many jobs of higher priorities have gone before a due chunk.
    pub(super) overtaken: u32,
}

impl ChunkBuffer {
    pub(super) fn new(rules: BTreeMap<HandlerName, ChunkRule>) -> Self {
        Self { rules, ..Self::default() }
    }

    pub(super) fn handlers(&self) -> BTreeSet<HandlerName> {
        self.rules.keys().cloned().collect_ordered()
    }

    /// Returns the job's chunk rule, if it may join a chunk. Does not check for crash suspects.
    pub(super) fn rule(&self, job: &JobSpec) -> Option<ChunkRule> {
        self.rules.get(&job.handler).copied().filter(|_| job.terms.may_be_gathered())
    }

    /// Whether the handler is a batch handler.
    pub(super) fn has_rule(&self, handler: &HandlerName) -> bool {
        self.rules.contains_key(handler)
    }

    /// Whether the job can join a chunk. A crash suspect cannot, because it runs alone.
    pub(super) fn accepts(&self, job: &ClaimedJob) -> bool {
        self.rule(&job.spec).is_some() && !job.is_suspect
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.by_job.len() + self.bytes / 16_384 >= CHUNK_BUFFERED_MAX
    }

    pub(super) fn is_open(&self, number: u64) -> bool {
        self.open.get(&self.chunks[&number].kind) == Some(&number)
    }

    pub(super) fn contains(&self, job: &JobId) -> bool {
        self.by_job.contains_key(job)
    }

    /// Adds an [accepted](Self::accepts) job, which must not be in the buffer yet.
    pub(super) fn add(&mut self, now: Instant, entry: DequeEntry, limited: Limited) {
        let spec = &entry.job.spec;
        let (rule, bytes) = (self.rules[&spec.handler], spec.arguments.len());
        let kind = (spec.tenant.clone(), spec.handler.clone(), limited);
        if let Some(&open) = self.open.get(&kind)
            && self.chunks[&open].bytes + bytes > CHUNK_BYTES_MAX
        {
            self.close(now, open);
        }
        let number = *self.open.entry(kind.clone()).or_insert(self.last_number + 1);
        self.last_number = self.last_number.max(number);
        // Shorten the wait if this job holds permits, because other jobs may be waiting for them.
        let wait =
            permits::wait_max(entry.job.permit).map_or(rule.max_wait, |it| it.min(rule.max_wait));
        // A job that can expire does not wait for its chunk to fill, because only the store knows
        // how much time it has left.
        let wait = if spec.terms.expires.is_some() { Duration::ZERO } else { wait };
        let empty = PendingChunk {
            kind,
            jobs: Vec::new(),
            bytes: 0,
            due_at: Instant::FAR_FUTURE,
            priority: i16::MIN,
        };
        let chunk = self.chunks.entry(number).or_insert(empty);
        self.by_job.insert(spec.id, number);
        self.bytes += bytes;
        chunk.bytes += bytes;
        chunk.priority = chunk.priority.max(spec.priority);
        chunk.jobs.push(entry);
        if chunk.jobs.len() >= rule.max_jobs {
            self.close(now, number);
        } else {
            self.make_due_by(now + wait, number);
        }
    }

    /// Makes a tenant's open chunks due if their jobs alone reach its concurrency `limit`, because
    /// the chunks then cannot grow.
    pub(super) fn make_due_at_limit(&mut self, now: Instant, tenant: &Tenant, limit: usize) {
        let open = self.open.iter().filter(|(kind, _)| kind.0 == *tenant);
        let numbers: Vec<u64> = open.map(|(_, number)| *number).collect();
        if numbers.iter().map(|number| self.chunks[number].jobs.len()).sum::<usize>() >= limit {
            for number in numbers {
                self.make_due_by(now, number);
            }
        }
    }

    /// For each job with permits, returns the earliest time at which the job may have to release
    /// them. A chunk that is not yet due is assumed to become due at `now`.
    pub(super) fn permit_deadlines(&self, now: Instant) -> BTreeMap<JobId, Instant> {
        let mut deadlines = BTreeMap::new();
        for chunk in self.chunks.values() {
            let due_at = if chunk.due_at <= self.now { chunk.due_at } else { now };
            deadlines.extend(chunk.jobs.iter().filter_map(|it| {
                let wait = permits::wait_max(it.job.permit)?;
                Some((it.job.spec.id, due_at.max(it.queued_at) + wait))
            }));
        }
        deadlines
    }

    fn close(&mut self, now: Instant, number: u64) {
        self.open.swap_remove(&self.chunks[&number].kind);
        self.make_due_by(now, number);
    }

    fn make_due_by(&mut self, at: Instant, number: u64) {
        if let Some(chunk) = self.chunks.get_mut(&number).filter(|chunk| at < chunk.due_at) {
            self.by_due.remove(&(std::mem::replace(&mut chunk.due_at, at), number));
            self.by_due.insert((at, number));
        }
    }

    /// Iterates over the due chunks and their numbers, in the order in which they became due.
    pub(super) fn due(&self) -> impl Iterator<Item = (u64, &PendingChunk)> {
        let due = self.by_due.iter().take_while(|(at, _)| *at <= self.now || self.is_full());
        due.map(|(_, number)| (*number, &self.chunks[number]))
    }

    /// Removes the matching jobs from one chunk.
    pub(super) fn take_from(
        &mut self,
        number: u64,
        predicate: impl Fn(&DequeEntry) -> bool,
    ) -> Vec<DequeEntry> {
        let Some(chunk) = self.chunks.get_mut(&number) else { return Vec::new() };
        let taken: Vec<DequeEntry> = chunk.jobs.extract_if(.., |entry| predicate(entry)).collect();
        for spec in taken.iter().map(|entry| &entry.job.spec) {
            self.by_job.remove(&spec.id);
            self.bytes -= spec.arguments.len();
            chunk.bytes -= spec.arguments.len();
        }
        if chunk.jobs.is_empty() {
            if self.open.get(&chunk.kind) == Some(&number) {
                self.open.swap_remove(&chunk.kind);
            }
            self.by_due.remove(&(chunk.due_at, number));
            self.chunks.remove(&number);
        }
        taken
    }

    /// Removes the matching jobs from all chunks.
    pub(super) fn take_where(
        &mut self,
        predicate: impl Fn(&DequeEntry) -> bool,
    ) -> Vec<DequeEntry> {
        let numbers: Vec<u64> = self.chunks.keys().copied().collect();
        numbers.into_iter().flat_map(|number| self.take_from(number, &predicate)).collect()
    }

    /// Removes and returns the older entry of a job that was claimed again as `new`.
    pub(super) fn take_superseded(&mut self, new: &DequeEntry) -> Option<DequeEntry> {
        let id = new.job.spec.id;
        let number = *self.by_job.get(&id)?;
        self.take_from(number, |old| old.job.spec.id == id && new.supersedes(old)).pop()
    }

    pub(super) fn advance(&mut self, now: Instant) {
        self.now = now;
    }

    /// Returns when the next chunk becomes due.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.by_due.range((self.now, u64::MAX)..).next().map(|(at, _)| *at)
    }
}
