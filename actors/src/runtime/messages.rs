//! The messages that the overseer exchanges with the job and membership actors.

use std::net::SocketAddr;

use actix::prelude::*;
use meshwork_protocol::id::Generation;

/// `LeaseKeeper` registers a generation of at least this one: the mesh remembers a newer one than the
/// store does.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RegisterAgain {
    /// The lowest generation that will do.
    pub at_least: Generation,
}

/// What only the node as a whole can act on, for `Overseer`.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub enum NodeNotice {
    /// The mesh remembers a newer generation of this id: register above it.
    GenerationTooLow {
        /// The lowest generation that will do.
        at_least: Generation,
    },
    /// A newer generation of this id is alive: this one must stop.
    Fenced {
        /// The newer generation.
        by: Generation,
    },
    /// A live node has this id: this one is not admitted.
    Refused {
        /// The address at which the other answers.
        holder: SocketAddr,
    },
    /// A seed does not answer; it is tried again.
    SeedUnreachable {
        /// As the operator wrote it.
        seed: String,
        /// Why it does not.
        reason: String,
        /// Whether it does answer, and is of another mesh.
        refused: bool,
    },
    /// The store is gone, for this reason: this node must stop.
    StoreGone(String),
    /// An operator has asked this node to shut down. Each renewal of the lease repeats this.
    DrainRequested,
    /// A seed answered.
    Joined,
    /// Every seed leads to this node itself.
    OwnSeed,
}
