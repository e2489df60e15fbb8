//! Starts a node's actors and stops them again, either gracefully or after a fault.

pub(super) mod drain;
pub(super) mod error;
pub(super) mod join;
pub(super) mod launch;
mod machines;
pub(super) mod pause;
mod predecessor;
pub(super) mod registrations;
pub(super) mod remote_drain;
pub(super) mod serve;
pub(super) mod shutdown;
pub(super) mod start;
pub(super) mod system;
