//! Runs a shell command so that its processes can be stopped together.
//!
//! Invariant: every process of a [`Group`] ends when the group is dropped, or when this process
//! ends for any reason.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use self::unix::{Group, RUNS_MANY_LINES, detach, shell};
#[cfg(windows)]
pub(crate) use self::windows::{Group, RUNS_MANY_LINES, detach, shell};
