//! The job type of commands, and the rules that all of its attempts share.

use std::time::Duration;

use meshwork_protocol::job::encoding::phrases::HANDLER_TIMED_OUT_AFTER;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::handlers::options::TIMEOUT_DEFAULT;
use crate::prelude::*;

/// A job whose arguments are arbitrary JSON.
#[derive(Serialize, Deserialize)]
pub(super) struct CommandJob(pub(super) Box<RawValue>);

impl Job for CommandJob {
    const NAME: &'static str = "command";
    type Output = Box<RawValue>;
}

/// Returns the options of a command's handler, which enforces the timeout itself. A timeout enforced
/// by the node would lose a command's stderr, and would include the wait for a worker.
pub(super) fn options() -> JobOptions {
    let mut options = JobOptions::new();
    options.is_self_timed = true;
    options
}

/// Returns the timeout of an attempt, given the value of `run_timeout`.
pub(super) fn timeout(cx: &JobContext, setting: Option<Duration>) -> Duration {
    cx.0.job.spec.overrides.timeout.or(setting).unwrap_or(TIMEOUT_DEFAULT)
}

/// Returns the error message of an attempt that has exceeded `limit`.
pub(super) fn timed_out(limit: Duration) -> String {
    format!("{HANDLER_TIMED_OUT_AFTER}{limit:?}")
}

/// Returns the tick of a scheduled job in RFC 3339 format.
pub(super) fn tick(cx: &JobContext) -> Option<String> {
    let tick = jiff::Timestamp::try_from(cx.tick()?).ok()?;
    Some(tick.strftime("%FT%TZ").to_string())
}

/// Returns `json` as one terminated line. Stored arguments can have line breaks between their tokens.
pub(super) fn line(json: &str) -> Vec<u8> {
    (json.replace(['\n', '\r'], " ") + "\n").into_bytes()
}
