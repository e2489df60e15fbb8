//! The control socket, through which the `meshwork` command talks to a standalone or embedded node
//! on the same machine.
#![cfg_attr(not(feature = "cli"), allow(dead_code, reason = "the command is the other end"))]

pub(crate) mod ndjson;
pub(crate) mod protocol;
pub(crate) mod service;
pub(crate) mod socket;
