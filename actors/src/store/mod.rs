//! The stores: the source of truth for jobs and leases.
//!
//! Every store answers the requests of [`meshwork_protocol::store`], each in the message
//! [`Call`](messages::Call), and passes the same conformance suite.

mod clock;
pub(crate) mod health;
pub mod limits;
pub mod memory;
pub mod messages;
pub mod notices;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(feature = "sqlite")]
pub mod sqlite;

pub use clock::StoreClock;
