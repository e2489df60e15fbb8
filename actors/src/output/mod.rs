//! Writes the output of a node's jobs, announces their changes, and reads the store for their followers.

pub mod appender;
pub mod news;
pub mod poller;
