//! The model's code for the states, turns and timers of durable actors.

pub(super) mod state;
pub(super) mod turns;
