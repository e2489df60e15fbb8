//! The stored state of a step that waits for its next try.
//!
//! Each backoff is a [sleep](StepValue::Backoff) with a reserved name, and deletes the step's previous
//! backoff. Any number of tries therefore takes one record, which counts towards no limit.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::job::Claim;
use crate::store::{SaveStep, StepRecord, StepValue};
use crate::time::micros;

/// The name prefix of backoffs. A handler cannot use it, because it contains a control character.
const PREFIX: &str = "\u{1}backoff ";

pub(super) fn is_backoff(step: &StepRecord) -> bool {
    step.name.starts_with(PREFIX)
}

/// The content of a backoff. It is stored as JSON, so its serialized form must stay compatible.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RetryState {
    pub(super) step: Arc<str>,
    /// Numbers the backoffs of one step. The number is part of the stored name, so storing the same
    /// backoff twice has no effect.
    pub(super) serial: u64,
    /// The run in which the tries were made. A rewind begins a new run, in which these tries do not
    /// count.
    pub(super) run: u32,
    /// The number of tries that have failed.
    pub(super) failures: u32,
    /// The wall-clock time of the first failure since the last snooze, in milliseconds since the Unix
    /// epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) since_ms: Option<u64>,
    pub(super) error: String,
}

impl RetryState {
    /// Returns the request that stores this backoff in place of the previous one.
    pub(super) fn request(&self, claim: Claim, delay: Duration) -> SaveStep {
        let name = |serial: u64| format!("{PREFIX}{serial} {}", self.step);
        let state = serde_json::to_string(self).expect("strings and numbers are JSON").into();
        let value = StepValue::Backoff { ms: micros(delay).div_ceil(1_000), state };
        let forgets = Vec::from_iter(self.serial.checked_sub(1).map(|it| name(it).into()));
        SaveStep { forgets, ..SaveStep::new(claim, &name(self.serial), value) }
    }
}

#[derive(Debug)]
pub(super) struct StoredBackoff {
    pub(super) state: RetryState,
    /// The remaining time of the backoff when the attempt began.
    pub(super) left: Duration,
    /// The backoff's position among the stored steps.
    pub(super) position: usize,
    /// Whether the backoff still applies, because the step has no final result yet.
    pub(super) is_current: bool,
}

impl StoredBackoff {
    pub(super) fn read(step: &StepRecord, position: usize) -> Option<Self> {
        let state = serde_json::from_str(step.result.as_deref()?).ok()?;
        Some(Self { state, left: step.wakes_in?, position, is_current: true })
    }
}
