//! PostgreSQL's statements for the states, turns and timers of durable actors.

pub(super) mod turns;
