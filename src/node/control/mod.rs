//! The control socket, through which the `meshwork` command talks to a standalone or embedded node
//! on the same machine. This module is not part of the stable API.
#![allow(missing_docs, reason = "public for the binary alone")]

pub mod ndjson;
pub mod protocol;
pub mod service;
pub mod socket;
