//! Opens the database file, and checks its identity and size.

pub(super) mod dump;
pub(super) mod identity;
mod leases;
pub(super) mod open;
pub(super) mod pages;
pub(super) mod statistics;
