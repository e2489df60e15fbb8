//! Finds the step at which an attempt has failed.
//!
//! The failed step is not stored, because it has to run again. Its name is appended to the
//! attempt's log instead, which needs no extra write and does not affect a replay.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::job::JobState;
use crate::store::JobSummary;
use crate::store::jobs::attempts::AttemptRecord;

const TARGET: &str = "meshwork::failed_step";
/// The number of earlier unfinished steps whose run times are kept. A handler may clean up first,
/// and then return an earlier step's error.
const UNFINISHED_MAX: usize = 16;

/// The step at which an attempt has failed.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct FailedStep {
    /// The name of the step.
    pub step: Arc<str>,
    /// How long the step's work ran, if known.
    pub ran_ms: Option<u64>,
}

impl FailedStep {
    /// Returns the event for the attempt's log. The event is stored, so its format must stay
    /// compatible.
    pub fn event(&self, at_ms: u64) -> String {
        let fields =
            json!({ "message": "failed at a step", "step": self.step, "ran_ms": self.ran_ms });
        json!({ "at_ms": at_ms, "level": "INFO", "target": TARGET, "fields": fields }).to_string()
    }

    /// Returns the step at which a job has stopped, if its last attempt names one.
    pub fn of(job: &JobSummary, attempts: &[AttemptRecord]) -> Option<Self> {
        // A cancelled job counts only if it has an error. A flow has no error if it recovered from
        // its failure and was then cancelled during a wait.
        let has_stopped = matches!(job.state, JobState::Failed | JobState::Dead)
            || job.state == JobState::Cancelled && job.error.is_some();
        let last = attempts.last().filter(|_| has_stopped)?;
        let events: Vec<Value> = serde_json::from_str(last.log.as_deref()?).ok()?;
        Self::deserialize(&events.iter().rfind(|it| it["target"] == TARGET)?["fields"]).ok()
    }
}

/// Tracks which step to report if the running attempt fails.
#[derive(Debug, Default)]
pub struct FailedStepTracker {
    /// The steps whose work has ended without a result.
    unfinished: Vec<FailedStep>,
    failed_step: Option<FailedStep>,
}

impl FailedStepTracker {
    /// Notes that the handler has made progress, and forgets the oldest unfinished steps.
    pub(super) fn note_progress(&mut self) {
        self.unfinished.drain(..self.unfinished.len().saturating_sub(UNFINISHED_MAX));
    }

    /// Records `step` as the failed step, unless one is already recorded.
    pub fn blame(&mut self, step: &str) {
        if self.failed_step.is_none() {
            let work = self.unfinished.iter().rfind(|it| *it.step == *step);
            self.failed_step =
                Some(FailedStep { step: step.into(), ran_ms: work.and_then(|it| it.ran_ms) });
        }
    }

    /// Records how long the work of a step has run without a result. The step may have been blamed
    /// already, for a mistake in that work.
    pub(super) fn end_work(&mut self, work: FailedStep) {
        if let Some(blamed) = self.failed_step.as_mut().filter(|it| it.step == work.step) {
            blamed.ran_ms = work.ran_ms;
        }
        self.unfinished.push(work);
    }

    /// Returns the step that has been blamed.
    pub fn failed_step(&self) -> Option<FailedStep> {
        self.failed_step.clone()
    }
}
