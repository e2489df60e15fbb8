//! Steps, which checkpoint a handler so that a later attempt resumes where an earlier one stopped.

mod context;
mod running;
pub(crate) mod store;
#[cfg(feature = "postgres")]
pub(crate) mod transaction;
