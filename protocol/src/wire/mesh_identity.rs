//! The identity of a mesh, which datagrams and handshakes carry.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::id::StoreId;
use crate::wire::version::WireVersion;

/// Identifies the mesh that a datagram belongs to. It is a hash of the [`MeshIdentity`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MeshId(pub u32);

/// The mesh and the wire version that a node states in the header of its datagrams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label {
    pub(super) mesh: MeshId,
    pub(crate) version: WireVersion,
}

impl From<MeshId> for Label {
    fn from(mesh: MeshId) -> Self {
        Self { mesh, version: WireVersion::default() }
    }
}

/// The settings that all nodes of a mesh must share. If any differs between two nodes, their
/// handshake reports the difference, and their datagrams are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MeshIdentity {
    /// The low half of a hash of the mesh's name.
    name: u32,
    /// The store that holds the mesh's jobs and leases.
    store: StoreId,
    /// The number of points per node on the hash ring.
    virtual_nodes: u32,
    /// The lease term, in milliseconds.
    lease_ms: u32,
    /// The wire version, which is the only field that is allowed to differ between nodes. It is
    /// sent in the prefix of a handshake frame.
    #[serde(skip)]
    pub(crate) version: WireVersion,
}

impl MeshIdentity {
    /// Creates the identity of the mesh called `name`, with the default lease term.
    pub fn new(name: &str, store: StoreId, virtual_nodes: u32) -> Self {
        let (name, version) = (low(xxh3_64(name.as_bytes())), WireVersion::default());
        Self { name, store, virtual_nodes, lease_ms: 15_000, version }
    }

    /// Sets the lease term, which defaults to 15 seconds.
    #[must_use]
    pub fn with_lease_term(self, term: Duration) -> Self {
        Self { lease_ms: u32::try_from(term.as_millis()).unwrap_or(u32::MAX), ..self }
    }

    /// Sets the wire version of this node.
    #[must_use]
    pub fn with_version(self, version: WireVersion) -> Self {
        Self { version, ..self }
    }

    /// Returns the mesh id and wire version for the headers of this node's datagrams.
    pub fn label(&self) -> Label {
        Label { mesh: self.mark(), version: self.version }
    }

    /// Returns the id that the mesh's datagrams carry.
    pub fn mark(&self) -> MeshId {
        let mut bytes = [0; 20];
        bytes[..4].copy_from_slice(&self.name.to_be_bytes());
        bytes[4..12].copy_from_slice(&self.store.0.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.virtual_nodes.to_be_bytes());
        bytes[16..].copy_from_slice(&self.lease_ms.to_be_bytes());
        MeshId(low(xxh3_64(&bytes)))
    }

    /// Returns the first setting in which `peer` differs, if any.
    pub(crate) fn difference(&self, peer: &Self) -> Option<MeshMismatch> {
        if peer.name != self.name {
            Some(MeshMismatch::Name)
        } else if peer.store != self.store {
            Some(MeshMismatch::Store { ours: self.store, theirs: peer.store })
        } else if peer.virtual_nodes != self.virtual_nodes {
            let (ours, theirs) = (self.virtual_nodes, peer.virtual_nodes);
            Some(MeshMismatch::VirtualNodes { ours, theirs })
        } else {
            let (ours, theirs) = (self.lease_ms, peer.lease_ms);
            (ours != theirs).then_some(MeshMismatch::LeaseTerm { ours, theirs })
        }
    }
}

fn low(hash: u64) -> u32 {
    (hash & u64::from(u32::MAX)) as u32
}

/// The setting in which a peer's mesh differs from this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "named in the messages")]
pub enum MeshMismatch {
    /// The mesh names differ.
    #[error("the peer's mesh has another name: set the same mesh_name on all nodes of a mesh")]
    Name,
    /// The stores differ.
    #[error(
        "the peer keeps its jobs in another store ({theirs}; this node: {ours}): all nodes of a \
         mesh must share one store, such as the same SQLite file"
    )]
    Store { ours: StoreId, theirs: StoreId },
    /// The numbers of virtual nodes differ.
    #[error(
        "virtual_nodes is {theirs} on the peer but {ours} on this node: set the same value on all nodes, \
         or they would disagree about which node owns a key"
    )]
    VirtualNodes { ours: u32, theirs: u32 },
    /// The lease terms differ.
    #[error(
        "lease_term is {theirs} ms on the peer but {ours} ms on this node: set the same value on \
         all nodes, or the node with the shorter term would treat the other as dead and run its \
         jobs again"
    )]
    LeaseTerm { ours: u32, theirs: u32 },
}
