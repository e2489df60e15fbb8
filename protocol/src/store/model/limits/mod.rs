//! The model's code for mesh-wide limits.

pub(super) mod gates;
pub(super) mod pauses;
pub(super) mod rules;
mod weights;
