//! What real nodes do with a hostile peer, over real sockets on loopback: they count it, drop it, and go on.
//!
//! `-- --nocapture` prints what each attack has cost.

mod attacker;
mod cluster;
mod floods;
mod forgeries;
mod keyless;
mod rotation;
