//! A deterministic simulator of many nodes with their network, mailboxes and clocks. It runs on
//! virtual time from a single seed.
//!
//! A [`World`] runs hosts. Each host has one [`Machines`], the node's pure state machines, which
//! interact only through inputs and outputs. The world delivers outputs as inputs: datagrams as
//! bytes through [`Network`], streams as frames, and messages within a node through delayed
//! mailboxes.
//!
//! To add a state machine, add a field to `Machines` and variants to [`Input`] and [`Output`]. To
//! add a fault, add a field to [`Faults`]. To add an invariant, add a file under [`invariants`].
//!
//! The same seed always gives the same run. [`for_seeds`] runs a scenario with many seeds and
//! reports the one that failed.

mod build;
mod clock;
pub mod forecast;
mod host;
pub mod invariants;
pub mod jobs;
mod machines;
mod network;
mod queue;
mod run;
pub mod scenario;
mod state;
mod store;
mod tally;
mod trace;
mod world;

pub use host::{Host, HostExit, HostIx};
pub use machines::{Input, Machines, Output, StreamWaiter};
pub use network::{Faults, Firewall, Network};
pub use run::{RUNS, for_seeds};
pub use state::{JobPlan, Path, StealPhase, SubmittedJob};
pub use store::{Applied, RowChange, Sabotage, StoreFaults};
pub use world::{Invariant, Swap, Transition, World};
