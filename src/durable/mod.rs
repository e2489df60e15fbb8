//! Durable actors and singletons, and the turns that actors share with batch handlers.

pub(crate) mod actor;
pub(crate) mod calls;
pub(crate) mod message;
pub(crate) mod singleton;
pub(crate) mod turns;
