//! The requests and rules for mesh-wide limits.

pub mod bounds;
pub mod changes;
pub mod gates;
pub mod pauses;
pub mod rules;
pub mod turns;
pub mod weights;
