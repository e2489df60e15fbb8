//! The protocol logic of `meshwork` as deterministic state machines: membership, the hash ring, the
//! run queue, work stealing, leases and the rules of the job store.
//!
//! **This crate is internal to `meshwork`.** It has no stable API, and any release may change it.
//! `meshwork` is pinned to this crate's exact version and re-exports the types that applications
//! need, so depend on `meshwork` instead.
//!
//! # Design
//!
//! The state machines use no clock, socket, thread or global source of randomness. Each one is
//! driven in the same way (see [`machine::Machine`]):
//!
//! 1. `handle_*(&mut self, now, input)` updates the state and queues effects.
//! 2. `poll_effect(&mut self)` returns the queued effects, oldest first, and then `None`.
//! 3. `poll_timeout(&self)` returns the deadline for the next call to `handle_timeout`. The driver
//!    checks it again after every step 1.
//!
//! The caller passes in the time as a [`time::Instant`], and a random seed at construction. The
//! same inputs always produce the same outputs, so tests can assert exact effects, and the
//! simulator can run a whole mesh in one thread on virtual time.
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![forbid(unsafe_code)]

pub mod activity;
pub mod bounds;
pub mod dispatch;
pub mod durable;
pub mod envelope;
pub mod fair;
pub mod flow;
pub mod history;
pub mod id;
pub mod job;
pub mod live;
pub mod machine;
pub mod member;
pub mod membership;
pub mod options;
pub mod output;
pub mod overview;
pub mod passes;
pub mod payload;
pub mod redaction;
pub mod relay;
pub mod report;
pub mod routing;
pub mod schedule;
#[cfg(feature = "sim")]
pub mod sim;
pub mod sort;
pub mod store;
pub mod time;
pub mod transport;
pub mod wire;
