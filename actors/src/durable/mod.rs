//! The actix actors that run durable actors.

pub mod actor_host;
pub mod actor_shard;
pub mod messages;
pub mod turn_runner;
