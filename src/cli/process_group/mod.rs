//! Runs a shell command so that its processes can be stopped together.
//!
//! Invariant: every process of a [`Group`] ends when the group is dropped, or when this process
//! ends for any reason.

use std::time::Duration;

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use self::unix::{
    Group, RUNS_MANY_LINES, WORKER_REDIRECTION, detach, move_to_this_runtime, shell, unread_bytes,
};
#[cfg(windows)]
pub(crate) use self::windows::{
    Group, RUNS_MANY_LINES, WORKER_REDIRECTION, detach, move_to_this_runtime, shell, unread_bytes,
};

/// How long output is still read after the process group was killed. A process that has left the
/// group could otherwise keep the output open indefinitely.
pub(crate) const LINGER: Duration = Duration::from_secs(1);
