//! Tests real nodes against a hostile peer, over loopback sockets. The nodes must count and drop
//! its traffic, and keep running.
//!
//! `-- --nocapture` prints what each attack has cost.

mod attacker;
mod cluster;
mod floods;
mod forgeries;
mod keyless;
mod rotation;
