//! Subscriptions to topics, to the states of durable actors and to the output of jobs.

pub mod feed;
pub mod handle;
pub mod hub;
mod quota;
