//! The stores, which are the source of truth for jobs and leases.
//!
//! Every store handles the requests in [`meshwork_protocol::store`], each wrapped in an
//! [`AnyCall`](messages::AnyCall) message, and passes the same conformance test suite.

pub mod bounds;
pub mod census;
mod clock;
pub mod costs;
mod encrypted;
pub(crate) mod health;
mod identities;
pub mod memory;
pub mod messages;
mod migrated;
pub mod notices;
#[cfg(feature = "postgres-no-provider")]
pub mod postgres;
pub mod reply;
pub mod rollups;
#[cfg(feature = "sqlite")]
pub mod sqlite;

pub use self::clock::StoreClock;
pub use self::migrated::Migrated;
