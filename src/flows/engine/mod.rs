//! Runs a flow by the rules of [`meshwork_protocol::flow`].
//!
//! An [attempt] loads the journal. The handler only [requests] its steps, and the [driver] runs them
//! beside it. The [supervisor] lets those steps proceed in replay order, and suspends the flow.

pub(super) mod active_step;
pub(crate) mod ancestry;
pub(crate) mod attempt;
pub(crate) mod driver;
pub(super) mod family;
mod flag_waker;
pub(super) mod requests;
pub(super) mod runs;
pub(super) mod sleeps;
pub(super) mod state;
mod supervisor;
mod tasks;
#[cfg(feature = "postgres-no-provider")]
pub(super) mod transaction;
pub(crate) mod tries;
mod undecodable;
pub(super) mod waits;
