//! Decides how an attempt finishes if its handler could not be started, for example because no database
//! connection or thread was available.

use std::time::Duration;

use meshwork_protocol::job::AttemptEnd;

/// The delay before retrying a job whose handler could not be started.
const NOT_STARTED_DELAY: Duration = Duration::from_secs(1);

/// Returns the outcome of an attempt whose handler could not be started. The attempt is not
/// counted, except for an at-most-once job, which has used its only start.
pub(crate) fn not_started(at_most_once: bool, error: String) -> AttemptEnd {
    match at_most_once {
        true => AttemptEnd::Retry { error, after: None },
        false => AttemptEnd::NotStarted { error, delay: NOT_STARTED_DELAY, kind: None },
    }
}
