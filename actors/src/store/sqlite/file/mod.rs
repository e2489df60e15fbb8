//! Opens the database file, and checks its layout, identity and size.

pub(super) mod dump;
pub(super) mod identity;
pub(super) mod layout;
pub(super) mod open;
pub(super) mod pages;
pub(super) mod statistics;
