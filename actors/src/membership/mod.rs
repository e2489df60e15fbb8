//! The actors of membership: they run on the `control` arbiter, which carries nothing that a tenant
//! can feed.

pub mod gossip_socket;
pub mod hints;
pub mod member_table;
pub mod membership_store;
pub mod messages;
pub mod ring_keeper;
mod story;
pub mod swim_prober;
