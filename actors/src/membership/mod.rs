//! The actors that track which nodes belong to the mesh.
//!
//! They run on the `control` arbiter, which runs no tenant work, so that busy jobs cannot starve
//! failure detection.

mod change_log;
pub mod gossip_socket;
pub mod hints;
pub mod member_table;
pub mod membership_store;
pub mod messages;
pub mod ring_keeper;
pub mod swim_prober;
