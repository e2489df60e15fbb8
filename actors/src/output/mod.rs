//! Writes the output of a node's jobs, announces their changes, and reads the store for their followers.

pub mod announcement;
pub mod appender;
pub mod poller;
