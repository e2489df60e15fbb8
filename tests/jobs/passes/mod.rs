//! Passes through the public API, and jobs that run in worker processes. `worker.rs` is such a process.

mod actors;
mod examples;
mod jobs;
mod kinds;
mod order;
