//! Decides how long a job that one node cannot decode is left to the others.

use std::time::Duration;

use super::notes::is_notes;
use crate::job::JobSpec;
use crate::store::StepRecord;
use crate::store::limits::{
    UNDECODABLE_PATIENCE, UNDECODABLE_SERIAL_PATIENCE, UNDECODABLE_SIGNAL_PATIENCE,
};

const PREFIX: &str = "(undecodable at step ";

/// What a node cannot decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undecodable {
    /// The job's arguments or steps.
    Job,
    /// A signal that the job has received.
    Signal,
    /// Such a signal, with an unread one of the same name behind it that decodes and may be its correction.
    FollowedSignal,
}

pub(super) fn is_deadline(step: &StepRecord) -> bool {
    step.name.starts_with(PREFIX)
}

/// Returns the name of the step that holds the deadline of an undecodable job with these steps. A job
/// that has got further since an earlier deployment gets a new one.
pub fn undecodable_step(steps: &[StepRecord], what: Undecodable) -> String {
    let passed =
        steps.iter().filter(|it| !is_deadline(it) && !is_notes(it) && it.awaits.is_empty());
    let suffix = if what == Undecodable::FollowedSignal { ", signal" } else { "" };
    format!("{PREFIX}{}{suffix})", passed.count())
}

/// Returns how long nodes pass on `job` if they cannot decode it.
pub fn undecodable_patience(job: &JobSpec, what: Undecodable) -> Duration {
    match what {
        Undecodable::FollowedSignal => UNDECODABLE_SIGNAL_PATIENCE,
        _ if job.terms.serial.is_some() => UNDECODABLE_SERIAL_PATIENCE,
        _ => UNDECODABLE_PATIENCE,
    }
}

/// Returns the delay before another node tries an undecodable job, or `None` if no time is `left`.
pub fn undecodable_delay(
    what: Undecodable,
    patience: Duration,
    left: Duration,
) -> Option<Duration> {
    let delay = patience.saturating_sub(left) / 4;
    // Only an attempt finds a signal that has followed.
    let max = Duration::from_secs(if what == Undecodable::Job { 30 } else { 5 });
    (!left.is_zero()).then(|| delay.clamp(Duration::from_millis(100), max))
}
