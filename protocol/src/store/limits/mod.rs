//! The requests and rules for mesh-wide limits.

pub mod gates;
pub mod rules;
