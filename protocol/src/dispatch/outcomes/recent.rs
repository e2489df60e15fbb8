//! Keeps the latest successful outcomes, bounded by number, size and age.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use crate::id::JobId;
use crate::job::Recorded;
use crate::time::Instant;

/// The maximum number of recent outcomes that are cached for callers who start waiting slightly
/// late.
pub(super) const RECENT_OUTCOMES_MAX: usize = 4_096;

/// The maximum total size of the cached outcomes. The bound on their number alone would allow 4
/// GiB.
pub(super) const RECENT_OUTCOMES_BYTES_MAX: usize = 32 << 20;

/// How long an outcome is cached. This equals the shortest retention period, after which the job
/// may have been deleted and its id reused.
pub(super) const RECENT_OUTCOMES_KEPT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct OutcomeCache {
    by_job: HashMap<JobId, Recorded>,
    /// The jobs and when they expire, oldest first.
    order: VecDeque<(JobId, Instant)>,
    bytes: usize,
}

impl OutcomeCache {
    pub(super) fn get(&self, job: JobId) -> Option<&Recorded> {
        self.by_job.get(&job)
    }

    pub(super) fn insert(&mut self, now: Instant, job: JobId, recorded: Recorded) {
        self.bytes += bytes(&recorded);
        match self.by_job.insert(job, recorded) {
            Some(replaced) => self.bytes -= bytes(&replaced),
            None => self.order.push_back((job, now + RECENT_OUTCOMES_KEPT)),
        }
        self.evict(now);
    }

    pub(super) fn evict(&mut self, now: Instant) {
        while let Some(&(job, until)) = self.order.front()
            && (until <= now
                || self.order.len() > RECENT_OUTCOMES_MAX
                || self.bytes > RECENT_OUTCOMES_BYTES_MAX)
        {
            self.order.pop_front();
            self.bytes -= self.by_job.remove(&job).as_ref().map_or(0, bytes);
        }
    }
}

fn bytes(recorded: &Recorded) -> usize {
    if let Recorded::Succeeded(result) = recorded { result.len() } else { 0 }
}
