//! Steps, which checkpoint a handler so that a later attempt resumes where an earlier one stopped.

mod context;
pub(crate) mod family;
pub(crate) mod running;
mod scope;
pub(crate) mod store;
pub(crate) mod suspend;
#[cfg(feature = "postgres")]
pub(crate) mod transaction;
pub(crate) mod undecodable;
pub(crate) mod waits;
