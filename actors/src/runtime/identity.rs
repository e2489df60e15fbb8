//! This node's identity and current lease, shared by all its actors.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use meshwork_protocol::id::{Generation, NodeId, Owner};
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::member::links::Links;
use meshwork_protocol::member::process::ProcessId;
use meshwork_protocol::time::Instant;
use meshwork_protocol::wire::datagram::Sender;
use meshwork_protocol::wire::mesh_identity::MeshIdentity;

/// A generation, and the deadline until which its claims are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The generation that owns the claims.
    pub generation: Generation,
    /// The time at which the claims expire unless the lease is renewed.
    pub deadline: Instant,
}

/// The node's name, handlers and current lease.
#[derive(Debug)]
pub struct Identity {
    /// The mesh that the node belongs to.
    pub mesh: MeshIdentity,
    /// The node's name.
    pub node: NodeId,
    /// The node's handlers, which determine the jobs that it can claim.
    pub handlers: HandlerSet,
    /// The maximum number of handlers that run concurrently.
    pub slots: u32,
    /// Identifies this process in its leases.
    pub process: ProcessId,
    gossip: SocketAddr,
    /// The generation and the deadline are swapped together. A new generation with the old deadline
    /// would abort its first handlers before they started.
    lease: ArcSwap<Lease>,
    links: ArcSwap<Links>,
    has_had_peer: AtomicBool,
}

impl Identity {
    /// Creates the identity of a registered node. Do not call this before the node has registered,
    /// because an identity allows jobs to run.
    pub fn new(
        mesh: MeshIdentity,
        node: NodeId,
        (handlers, slots): (HandlerSet, u32),
        gossip: SocketAddr,
        lease: Lease,
    ) -> Self {
        Self {
            mesh,
            node,
            handlers,
            slots,
            process: ProcessId::default(),
            gossip,
            lease: ArcSwap::from_pointee(lease),
            links: ArcSwap::default(),
            has_had_peer: AtomicBool::new(false),
        }
    }

    /// Returns the gossip address at which peers reach this node.
    pub fn gossip(&self) -> SocketAddr {
        self.gossip
    }

    /// Returns the current generation, which changes when the node registers again after losing its
    /// lease.
    pub fn generation(&self) -> Generation {
        self.lease.load().generation
    }

    /// Returns the node id and generation that currently own this node's claims.
    pub fn owner(&self) -> Owner {
        Owner { node: self.node.clone(), generation: self.generation() }
    }

    /// Returns the sender that identifies this node in outgoing messages.
    pub fn sender(&self) -> Sender {
        Sender { node: self.node.clone(), generation: self.generation() }
    }

    /// Returns `true` if the claims of `generation` are still valid at `now`. Checked before every
    /// poll of a handler.
    pub fn lease_holds(&self, generation: Generation, now: Instant) -> bool {
        let lease = self.lease.load();
        lease.generation == generation && now < lease.deadline
    }

    /// Returns the live nodes that this node reaches only through the store.
    pub fn links(&self) -> Arc<Links> {
        self.links.load_full()
    }

    /// Publishes the unlinked nodes. Only the lease keeper calls this.
    pub fn set_links(&self, links: Arc<Links>) {
        self.links.store(links);
    }

    /// Returns `true` if this process has ever seen the lease of another node.
    pub fn has_had_peer(&self) -> bool {
        self.has_had_peer.load(Ordering::Relaxed)
    }

    /// Records that another node has a lease. Only the lease keeper calls this.
    pub fn note_peer(&self) {
        self.has_had_peer.store(true, Ordering::Relaxed);
    }

    /// Publishes a new or renewed lease. Only the lease keeper calls this.
    pub fn set_lease(&self, lease: Lease) {
        self.lease.store(Arc::new(lease));
    }

    /// Expires the current lease immediately. Called only by the lease keeper, or by a drain once
    /// no handler is left.
    pub fn end_lease(&self) {
        self.set_lease(Lease { generation: self.generation(), deadline: Instant::ZERO });
    }
}

#[cfg(test)]
mod tests {
    use meshwork_protocol::id::StoreId;

    use super::*;

    #[test]
    fn lease_is_valid_only_for_its_own_generation_and_before_its_deadline() {
        let [at_1, at_2, at_3] = [1, 2, 3].map(Instant::from_micros);
        let lease = |generation, deadline| Lease { generation: Generation(generation), deadline };
        let node = NodeId::new("node").unwrap();
        let mesh = MeshIdentity::new("mesh", StoreId(1), 150);
        let (none, gossip) = (Default::default(), ([127, 0, 0, 1], 1).into());
        let me = Identity::new(mesh, node, none, gossip, lease(7, at_2));
        let holds = |generation, now| me.lease_holds(Generation(generation), now);
        assert!(holds(7, at_1), "from the first moment");
        assert!(!holds(7, at_2) && !holds(6, at_1) && !holds(8, at_1));
        me.set_lease(lease(8, at_3));
        assert!(holds(8, at_2) && !holds(7, at_1));
        me.end_lease();
        assert!(!holds(8, at_1));
        assert_eq!(me.generation(), Generation(8));
    }
}
