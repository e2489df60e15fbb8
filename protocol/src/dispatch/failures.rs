//! Decides which dead jobs and halted flows are logged one by one, and which in a summary.

use std::time::Duration;

use indexmap::IndexMap;

use crate::id::{HandlerName, JobId};
use crate::job::JobState;
use crate::job::encoding::Halted;

/// The time between two summaries.
pub const SUMMARY_PERIOD: Duration = Duration::from_secs(10);

/// The number of failures of one kind and handler that are logged one by one in each period. Error
/// trackers charge per event, and a broken handler can fail thousands of jobs per second.
pub const LOGGED_PER_PERIOD: u64 = 10;

/// A failure after which a job does not run again until an operator acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FailureKind {
    /// The job is dead.
    Dead,
    /// The flow is halted.
    Halted,
}

impl FailureKind {
    /// Classifies an attempt that ended with an error, by the delay before its job runs again.
    /// Returns `None` for an ordinary retry.
    pub fn of(again_in: Option<Duration>) -> Option<Self> {
        match again_in {
            None => Some(Self::Dead),
            Some(delay) => Halted::matches(JobState::Failed, delay).then_some(Self::Halted),
        }
    }
}

/// A dead job or a halted flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobFailure {
    /// Whether the job is dead or halted.
    pub kind: FailureKind,
    /// The job's id.
    pub job: JobId,
    /// The job's handler.
    pub handler: HandlerName,
    /// The job's error.
    pub error: String,
}

/// Counts the failures of the current period. It holds at most two entries per handler.
#[derive(Debug, Default)]
pub struct FloodFilter(IndexMap<(FailureKind, HandlerName), (u64, JobFailure)>);

impl FloodFilter {
    /// Counts `failure`. Returns `true` if it is to be logged now, and `false` if the period's
    /// summary will cover it.
    pub fn admit(&mut self, failure: JobFailure) -> bool {
        let key = (failure.kind, failure.handler.clone());
        let count = self.0.get(&key).map_or(1, |(count, _)| count + 1);
        self.0.insert(key, (count, failure));
        count <= LOGGED_PER_PERIOD
    }

    /// Begins a new period, and returns the summaries of the previous one. Each summary covers one
    /// kind and handler, and has the number of failures that were not logged, and the last failure.
    pub fn end_period(&mut self) -> Vec<(u64, JobFailure)> {
        let all = std::mem::take(&mut self.0).into_values();
        let floods = all.filter(|(count, _)| *count > LOGGED_PER_PERIOD);
        floods.map(|(count, last)| (count - LOGGED_PER_PERIOD, last)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::FailureKind::{Dead, Halted};
    use super::*;

    fn failure(kind: FailureKind, handler: &str, nth: u8) -> JobFailure {
        let (job, handler) = (JobId::from_bytes([nth; 16]), handler.parse().unwrap());
        JobFailure { kind, job, handler, error: nth.to_string() }
    }

    #[test]
    fn logged_failures_are_limited_per_kind_handler_and_period() {
        let mut filter = FloodFilter::default();
        for _ in 0..2 {
            let jobs = [(Dead, "a", 200), (Halted, "a", 11), (Dead, "b", 10), (Dead, "c", 1)];
            let admitted = jobs.map(|(kind, handler, count)| {
                (1..=count).filter(|nth| filter.admit(failure(kind, handler, *nth))).count()
            });
            assert_eq!(admitted, [10, 10, 10, 1]);
            let summaries = [(190, failure(Dead, "a", 200)), (1, failure(Halted, "a", 11))];
            assert_eq!(filter.end_period(), summaries);
            assert_eq!(filter.end_period(), []);
        }
    }
}
