//! Tests of the library on one node or a few: jobs, handlers, passes and the examples.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod blocking;
mod children;
mod chunks;
mod client;
mod context;
mod debounce;
mod defaults;
mod derives;
mod durable;
mod durable_calls;
mod durable_stalls;
mod embed;
mod examples;
mod failures;
mod fair_actor;
mod fixtures;
mod flows;
mod groups;
mod handlers;
mod handles;
mod limits;
mod live;
mod node;
mod output;
#[cfg(target_os = "linux")]
mod passes;
mod periodic;
mod queues;
mod runtimes;
mod search;
mod singletons;
mod store_waits;
mod tenants;
mod terms;
mod with_anyhow;
