//! Selects the jobs that were counted in one time interval of a chart.

use std::ops::Range;
use std::str::FromStr;

use crate::job::JobState;

/// How far an enqueuer's clock may be ahead before a search by time interval can miss jobs. Such a
/// search reads this far past the end of its interval.
const ACCEPTANCE_SKEW_MAX_MS: u64 = 10_000;

/// Matches the jobs that met any of the enabled conditions within an interval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct During {
    /// The interval, in milliseconds since the Unix epoch.
    pub ms: Range<u64>,
    /// Matches jobs that succeeded.
    pub succeeded: bool,
    /// Matches jobs with a recorded attempt that failed.
    pub failed: bool,
    /// Matches jobs that were accepted and not finished. Jobs that are still scheduled are not part
    /// of the backlog, and do not match.
    pub unfinished: bool,
}

/// The facts about a job that [`During`] reads.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "described by the fields of `During`")]
pub struct JobLifecycle {
    pub state: JobState,
    pub is_scheduled: bool,
    pub finished_ms: Option<u64>,
    pub failed_ms: Vec<u64>,
}

impl During {
    pub(super) fn matches(&self, accepted_ms: u64, job: &JobLifecycle) -> bool {
        let has_succeeded = job.state == JobState::Succeeded
            && job.finished_ms.is_some_and(|ms| self.ms.contains(&ms));
        let was_unfinished = accepted_ms < self.ms.end
            && job.finished_ms.map_or(!job.is_scheduled, |ms| ms >= self.ms.start);
        (self.succeeded && has_succeeded)
            || (self.failed && job.failed_ms.iter().any(|ms| self.ms.contains(ms)))
            || (self.unfinished && was_unfinished)
    }

    /// Returns `true` if a job accepted at this time is too late to match. All jobs stored after
    /// that job are then too late as well.
    pub fn is_over_at(&self, accepted_ms: u64) -> bool {
        accepted_ms >= self.ms.end.saturating_add(ACCEPTANCE_SKEW_MAX_MS)
    }
}

impl FromStr for During {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "expected EVENT:FROM_MS:BEFORE_MS, with the event `succeeded`, `failed`, `ran` or `unfinished`";
        let (event, times) = text.split_once(':').ok_or(FORM)?;
        let (from, before) = times.split_once(':').ok_or(FORM)?;
        let (Ok(from), Ok(before)) = (from.parse::<u64>(), before.parse::<u64>()) else {
            return Err(FORM);
        };
        let (succeeded, failed, unfinished) = match event {
            "succeeded" => (true, false, false),
            "failed" => (false, true, false),
            "ran" => (true, true, false),
            "unfinished" => (false, false, true),
            _ => return Err(FORM),
        };
        Ok(Self { ms: from..before, succeeded, failed, unfinished })
    }
}
