//! How the commands of the binary talk to a node of this machine, embedded or not. Not part of the stable API.
#![allow(missing_docs, reason = "public for the binary alone")]

pub mod ndjson;
pub mod protocol;
pub mod service;
pub mod socket;
