//! Tests of the library on one node or a few: jobs, handlers, passes and the examples.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod blocking;
mod children;
mod chunks;
mod client;
mod context;
mod debounce;
mod declared;
mod derives;
mod durable;
mod durable_calls;
mod durable_stalls;
mod embed;
mod examples;
mod fair_actor;
mod flows;
mod generated;
mod groups;
mod handlers;
mod late;
mod limits;
mod linear;
mod live;
mod node;
mod output;
#[cfg(target_os = "linux")]
mod passes;
mod periodic;
mod queues;
mod rewinds;
mod runtimes;
mod search;
mod singletons;
mod steps;
mod store_waits;
mod tenants;
mod terms;
mod waits;
mod with_anyhow;
