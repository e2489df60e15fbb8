//! PostgreSQL's statements for mesh-wide limits.

pub(super) mod pauses;
pub(super) mod rules;
mod weights;
