//! Tracks the *chunks* in an executor: groups of jobs that start in one commit and run in one slot.
//!
//! The dispatcher fills a chunk, and spends one credit on it. The last of the chunk's remaining
//! jobs, its *bearer*, holds that credit and the slot. When the bearer leaves, it passes both to
//! another job of the chunk.

use std::collections::BTreeSet;
use std::time::Duration;

use indexmap::IndexMap;

use super::report::Serial;
use crate::job::Claim;

/// The size and the waiting time at which a batch handler's chunk is ready to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkRule {
    /// The maximum number of jobs.
    pub max_jobs: usize,
    /// How long the first job waits for others.
    pub max_wait: Duration,
}

/// The position of an attempt in its chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkPosition {
    /// Identifies the chunk: the claim of its first job.
    pub chunk: Claim,
    /// The position of the attempt.
    pub nth: usize,
    /// The number of jobs in the chunk.
    pub len: usize,
}

/// The remaining jobs of each chunk. A chunk is identified by the serial number of its first job.
#[derive(Debug, Default)]
pub(super) struct Chunks(IndexMap<Serial, BTreeSet<Serial>>);

impl Chunks {
    pub(super) fn add(&mut self, chunk: Serial, job: Serial) {
        self.0.entry(chunk).or_default().insert(job);
    }

    pub(super) fn jobs(&self, chunk: Serial) -> impl DoubleEndedIterator<Item = Serial> {
        self.0.get(&chunk).into_iter().flatten().copied()
    }

    /// Returns the other jobs of the chunk that begins with `first`, if there is such a chunk.
    pub(super) fn followers(&self, first: Serial) -> Vec<Serial> {
        self.jobs(first).filter(|job| *job != first).collect()
    }

    /// Returns the job that bears the slot and the credit of a chunk.
    pub(super) fn bearer(&self, chunk: Serial) -> Option<Serial> {
        self.jobs(chunk).next_back()
    }

    /// Removes a job from a chunk. If the job held the chunk's slot and credit, returns the job
    /// that inherits them.
    pub(super) fn remove(&mut self, chunk: Serial, job: Serial) -> Option<Serial> {
        let jobs = self.0.get_mut(&chunk)?;
        jobs.remove(&job);
        if jobs.is_empty() {
            self.0.swap_remove(&chunk);
        }
        self.bearer(chunk).filter(|bearer| *bearer < job)
    }
}
