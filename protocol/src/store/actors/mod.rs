//! The requests and rules for the states, turns and timers of durable actors.

pub mod bounds;
pub mod state;
pub mod turns;
