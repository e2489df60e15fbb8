//! PostgreSQL's statements for mesh-wide limits.

pub(super) mod rules;
