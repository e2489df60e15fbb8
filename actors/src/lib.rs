//! The actors of meshwork, which connect the state machines of `meshwork-protocol` to sockets, files
//! and databases.
//!
//! **This crate is internal to `meshwork` and has no stable API.** Any release may change it, and
//! `meshwork` pins it to its own exact version. Depend on `meshwork` instead: it re-exports the types
//! that are meant for applications.
//!
//! Each actor has its own file. The `meshwork` crate decides which actors are started and connects
//! them. An actor holds `Recipient`s and never names the type of another actor.
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![deny(unsafe_code)]

pub use meshwork_protocol as protocol;

pub mod admin;
pub mod courier;
pub mod durable;
pub mod jobs;
pub mod live;
pub mod membership;
pub mod output;
#[cfg(target_os = "linux")]
pub mod passes;
pub mod platform;
pub mod request;
pub mod runtime;
pub mod singletons;
pub mod store;
pub mod transport;
