//! Tests passes through the public API, and jobs that run in worker processes. `worker.rs` is the
//! worker program.

mod actors;
mod examples;
mod jobs;
mod kinds;
mod order;
