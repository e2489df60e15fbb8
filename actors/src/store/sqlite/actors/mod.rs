//! SQLite's statements for the states, turns and timers of durable actors.

pub(super) mod state;
pub(super) mod timers;
pub(super) mod turns;
