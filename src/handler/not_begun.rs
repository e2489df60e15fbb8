//! Decides how an attempt finishes if its handler could not be started, for example because no database
//! connection or thread was available.

use std::time::Duration;

use meshwork_protocol::job::AttemptEnd;

/// The pause of a job whose handler could not be begun.
const NOT_BEGUN_PAUSE: Duration = Duration::from_secs(1);

/// How an attempt ended whose handler was not begun, for this reason: it counts as none. But a job that runs at most
/// once has had its only start.
pub(crate) fn not_begun(at_most_once: bool, error: String) -> AttemptEnd {
    match at_most_once {
        true => AttemptEnd::Retry { error, after: None },
        false => AttemptEnd::NotStarted { error, delay: NOT_BEGUN_PAUSE },
    }
}
