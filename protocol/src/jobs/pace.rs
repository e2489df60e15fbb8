//! The sizes that an executor derives from its throughput, for the dispatcher.

use std::time::Duration;

use crate::time::micros;

/// How many jobs a node needs in advance to keep its slots busy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExecutorPace {
    /// The maximum number of concurrent jobs.
    pub slots: usize,
    /// The minimum capacity of the deque. It exceeds the configured one only if jobs are short.
    pub capacity: usize,
    /// The deque requests more jobs at or below this length.
    pub low_water: usize,
    /// The size of a claim from a store with a backlog. It is 0 if jobs are long.
    pub claim: usize,
    /// The credits that were granted only to fill a batch. An insert or a claim must not use them
    /// to start jobs, because the executor decides which jobs may be started that early.
    pub spare_credits: usize,
    /// The smoothed slot time per job, or 0 if no job has run.
    pub service_us: u64,
    /// Whether the executor starts jobs in batches, because there is a backlog.
    pub is_batching: bool,
}

impl ExecutorPace {
    /// Returns how many jobs the slots finish in `time`, or 0 while none has run.
    pub fn jobs_within(&self, time: Duration) -> usize {
        let work_us = (self.slots as u64).saturating_mul(micros(time));
        usize::try_from(work_us.checked_div(self.service_us).unwrap_or(0)).unwrap_or(usize::MAX)
    }
}
