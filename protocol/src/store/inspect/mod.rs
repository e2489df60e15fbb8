//! The requests and rules for the read-only views for operators.

pub mod actors;
pub mod bounds;
pub mod census;
pub mod jobs;
mod json;
pub mod search;
pub mod status;
pub mod stuck;
pub mod trace;
pub mod waits;
