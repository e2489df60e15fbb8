//! Decides how long a job that one node cannot decode is left to the others.

use std::time::Duration;

use super::notes::is_notes;
use crate::job::JobSpec;
use crate::store::StepRecord;
use crate::store::limits::{UNDECODABLE_PATIENCE, UNDECODABLE_SERIAL_PATIENCE};

const PREFIX: &str = "(undecodable at step ";

pub(super) fn is_deadline(step: &StepRecord) -> bool {
    step.name.starts_with(PREFIX)
}

/// Returns the name of the step that holds the deadline of an undecodable job with these steps. A job
/// that has got further since an earlier deployment gets a new one.
pub fn undecodable_step(steps: &[StepRecord]) -> String {
    let passed =
        steps.iter().filter(|it| !is_deadline(it) && !is_notes(it) && it.awaits.is_empty());
    format!("{PREFIX}{})", passed.count())
}

/// Returns how long nodes pass on `job` if they cannot decode it.
pub fn undecodable_patience(job: &JobSpec) -> Duration {
    if job.terms.serial.is_some() { UNDECODABLE_SERIAL_PATIENCE } else { UNDECODABLE_PATIENCE }
}

/// Returns the delay before another node tries an undecodable job, or `None` if no time is `left`.
pub fn undecodable_delay(patience: Duration, left: Duration) -> Option<Duration> {
    let delay = patience.saturating_sub(left) / 4;
    (!left.is_zero()).then(|| delay.clamp(Duration::from_millis(100), Duration::from_secs(30)))
}
