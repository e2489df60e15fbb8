//! The actors that accept, queue, steal and run jobs.

pub mod attempt;
pub mod attempt_log;
mod callers;
pub mod deque_owner;
pub mod detached;
pub mod failed_tries;
pub mod hooks;
pub mod lease_keeper;
pub mod messages;
pub(crate) mod records;
pub mod result_collector;
pub mod runner;
pub mod steal_listener;
mod steal_session;
pub mod stealer;
pub mod steps;
pub mod tenant_executor;
pub mod tenant_shard;
