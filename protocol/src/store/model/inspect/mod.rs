//! The model's code for the read-only views for operators.

pub(super) mod actors;
pub(super) mod census;
pub(super) mod jobs;
pub(super) mod search;
pub(super) mod stuck;
pub(super) mod trace;
pub(super) mod waits;
