//! Creates a node's actors, assigns them to arbiters and connects them. No other module makes these
//! decisions.
//!
//! Every recipient given to an actor is noted in a [`record`]. A test compares that record with the
//! actor tables in docs/internals/runtime.md.

mod courier;
mod durable;
mod jobs;
pub(crate) mod links;
pub(crate) mod live;
mod membership;
pub(crate) mod node;
#[cfg(target_os = "linux")]
pub(crate) mod passes;
pub(crate) mod record;
mod shared;
pub(crate) mod singletons;
mod unstarted;
