//! The actors of meshwork: one a file, each carrying rules of `meshwork-protocol` to sockets,
//! files and databases.
//!
//! Nothing here decides who is started or who knows whom: that is the wiring of the `meshwork`
//! crate. An actor is given `Recipient`s, never another actor's type.
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![deny(unsafe_code)]

pub use meshwork_protocol as protocol;

pub mod jobs;
pub mod membership;
#[cfg(target_os = "linux")]
pub mod passes;
pub mod runtime;
pub mod store;
pub mod transport;
