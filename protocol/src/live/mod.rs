//! Subscriptions across processes: to topics, to the states of durable actors and to the output of jobs.
//!
//! A subscriber's process registers its [subjects](subject) with every node, and renews them. A node
//! numbers the messages that it publishes for each registration, so the subscriber can count what is lost.
//!
//! Invariants: a subscriber gets each node's messages at most once and in order, and a reset for
//! each gap. A topic has no gap unless something fails or a bound is exceeded. Without subscribers,
//! a hub sends no frames, sets no timers, and makes no store requests after startup.

pub mod backlog;
pub mod bounds;
pub mod budget;
mod channel;
mod closing;
pub mod directory;
pub mod effect;
pub mod error;
mod follower;
mod forwards;
pub mod frame;
mod greeting;
pub mod hub;
mod interests;
pub mod reliable;
mod remote_subscribers;
mod states;
pub mod subject;
#[cfg(test)]
mod tests;
