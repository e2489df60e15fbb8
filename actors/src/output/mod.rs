//! Stores the output of a node's jobs, announces changes of those jobs, and polls the store for
//! callers that follow a job's output.

pub mod announcement;
pub mod appender;
pub mod poller;
