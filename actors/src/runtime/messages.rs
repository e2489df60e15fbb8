//! The messages that the overseer exchanges with the job and membership actors.

use std::net::SocketAddr;

use actix::prelude::*;
use meshwork_protocol::id::Generation;

/// Asks `LeaseKeeper` to register with a higher generation, because other nodes know a newer
/// generation of this node than the store does.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RegisterAgain {
    /// The lowest acceptable generation.
    pub at_least: Generation,
}

/// Notifies `Overseer` of an event that affects the whole node.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub enum NodeNotice {
    /// The mesh remembers a newer generation of this node id, so the node must register again.
    GenerationTooLow {
        /// The lowest acceptable generation.
        at_least: Generation,
    },
    /// A newer generation with this node id is alive, so this node must stop.
    Fenced {
        /// The newer generation.
        by: Generation,
    },
    /// This node cannot join because a live node already has its id.
    Refused {
        /// The address of the other node.
        holder: SocketAddr,
    },
    /// Joining through a seed failed, and will be retried.
    SeedUnreachable {
        /// The seed's address, as configured.
        seed: String,
        /// The reason for the failure.
        reason: String,
        /// Whether the seed responded but belongs to another mesh.
        refused: bool,
    },
    /// The store is gone, so this node must stop. Contains the reason.
    StoreGone(String),
    /// An operator has asked this node to shut down. The notice is sent again with each lease
    /// renewal.
    DrainRequested,
    /// A seed answered.
    Joined,
    /// Every seed address turned out to belong to this node itself.
    OwnSeed,
}
