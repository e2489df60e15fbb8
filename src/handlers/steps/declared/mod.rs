//! Declared flows, whose handlers take a `FlowContext`.
//!
//! They use the same journal and supervisor as any steps. The difference is who owns a step's future:
//! the handler only [requests] a step, and the [engine] runs it.

pub(crate) mod context;
pub(crate) mod engine;
mod family;
mod requests;
pub(crate) mod step;
pub(crate) mod step_context;
mod tasks;
#[cfg(feature = "postgres-no-provider")]
mod transaction;
pub(crate) mod tries;
mod waits;
