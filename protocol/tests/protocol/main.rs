//! Tests of the protocol crate: the wire format, the transport, the pass board and the simulator.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod actor_listing;
mod client_pace;
mod fuzz_seeds;
mod pass_board;
mod pass_heap;
mod pass_loom;
#[cfg(feature = "sim")]
mod schedule_backlog;
#[cfg(feature = "sim")]
mod simulation;
mod transport;
mod wire;
