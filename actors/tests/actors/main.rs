//! Tests of the actors crate: fair polling, passes, and the stores that need no server.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod fair;
mod fair_executor;
mod pass_memory;
mod pass_snapshot;
mod passes;
mod store_app_tables;
mod store_floods;
mod store_flows;
mod store_handle;
mod store_inbox;
mod store_schema;
mod store_shared_file;
mod store_space;
mod store_sqlite;
mod store_turns;
mod stores;
