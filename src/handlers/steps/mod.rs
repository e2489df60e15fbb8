//! Steps, which checkpoint a handler so that a later attempt resumes where an earlier one stopped.
//!
//! [`meshwork_protocol::flow`] has the rules, which these modules drive.

pub(crate) mod ancestry;
pub(crate) mod attempt;
mod context;
pub(crate) mod declared;
pub(crate) mod emit;
pub(crate) mod family;
mod flag_waker;
pub(crate) mod running;
mod runs;
mod scope;
pub(crate) mod state;
pub(crate) mod store;
pub(crate) mod supervisor;
#[cfg(feature = "postgres-no-provider")]
pub(crate) mod transaction;
mod undecodable;
pub(crate) mod waits;
