//! The methods of [`Mesh`] that join the mesh, observe its members and change its encryption keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use meshwork_actors::jobs::messages::PauseStealer;
use meshwork_actors::membership::member_table::MemberTable;
use meshwork_actors::membership::messages::{
    JoinSeeds, MembershipDelivery, ReadLoads, ReadRoundTrips, SetKeyring, SetTags,
    SubscribeMembership,
};
use meshwork_actors::runtime::overseer::Joining;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::member::load::Load;
use meshwork_protocol::member::tags::Tags;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::transport::keyring::Keyring;

use super::mesh::{EVENTS_CAPACITY, Mesh};
use crate::setup::config::{ConfigError, check_seed};

impl Mesh {
    /// Adds seeds, each given as `host:port`, and tries to join the mesh through them in the
    /// background.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Seed`] if any seed is malformed. No seed is added in that case.
    pub fn join(&self, seeds: Vec<String>) -> Result<(), ConfigError> {
        seeds.iter().try_for_each(|seed| check_seed(seed))?;
        self.0.wired.members.do_send(JoinSeeds(seeds));
        Ok(())
    }

    /// Returns whether a seed has responded, and which seeds were unreachable or refused this node.
    pub fn joining(&self) -> Joining {
        self.0.wired.seeding.borrow().joining.clone()
    }

    /// Returns a stream of membership events, which begins with a snapshot of the members.
    ///
    /// Events arrive in order. A reader that falls 256 items behind misses events. It then receives
    /// the number of missed events, followed by a new snapshot. The stream ends when the node
    /// stops, or when [`serve`](Self::serve) stops the server.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// use futures_util::StreamExt;
    ///
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut events = mesh.events();
    /// while let Some(delivery) = events.next().await {
    ///     if let Delivery::Event(event) = delivery {
    ///         println!("{}: {:?}", event.member.id, event.change);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn events(&self) -> impl Stream<Item = MembershipDelivery> + Send + Unpin + use<> {
        let (subscribe, mut receiver) = SubscribeMembership::channel(EVENTS_CAPACITY);
        self.0.wired.members.do_send(subscribe);
        let events = futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx));
        futures_util::StreamExt::take_until(events, self.live().stream_end())
    }

    /// Returns a snapshot of the mesh's members as this node sees them.
    ///
    /// The snapshot contains only what the node has learned by gossip. A node that shares only the
    /// store with this one is missing, or shows as dead after a partition. [`nodes`](crate::MeshHandle::nodes)
    /// lists every node.
    pub fn members(&self) -> Arc<MemberTable> {
        self.0.wired.table.load_full()
    }

    /// Returns a snapshot of the consistent hash ring, which maps routing keys to nodes. It
    /// includes the nodes that this one reaches only through the store.
    pub fn hash_ring(&self) -> Arc<HashRing> {
        self.0.wired.ring.load_full()
    }

    /// Replaces this node's [tags](crate::membership::Member::tags).
    ///
    /// Other members see the change as [`Change::Updated`](crate::membership::Change::Updated) within a few
    /// protocol periods. Does nothing if the node has stopped.
    pub fn set_tags(&self, tags: Tags) {
        self.0.wired.members.do_send(SetTags(tags));
    }

    /// Returns the smoothed round-trip time from this node to each member.
    ///
    /// Members that have not been probed yet are omitted. The map is empty if the node has stopped.
    #[doc(alias = "rtt")]
    pub async fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        let round_trips = self.0.wired.round_trips.send(ReadRoundTrips).await;
        round_trips.unwrap_or_default().into_iter().collect_ordered::<BTreeMap<_, _>>()
    }

    /// Returns the load that each other member last reported by gossip. The values may be several
    /// protocol periods old.
    pub async fn loads(&self) -> BTreeMap<NodeId, Load> {
        let reports = self.0.wired.members.send(ReadLoads).await.unwrap_or_default();
        reports
            .into_iter()
            .map(|report| (report.node, report.load))
            .collect_ordered::<BTreeMap<_, _>>()
    }

    /// Pauses or resumes work stealing by this node.
    ///
    /// Other nodes can still steal from this node while its own stealing is paused. This method
    /// cannot enable stealing on a node that was started with
    /// [`stealing(false)`](crate::MeshBuilder::stealing).
    pub fn pause_stealing(&self, paused: bool) {
        self.0.wired.pause_stealer.do_send(PauseStealer(paused));
    }

    /// Returns the keys that the node currently uses to encrypt and decrypt traffic.
    pub fn keyring(&self) -> Arc<Keyring> {
        self.0.wired.keyring.load_full()
    }

    /// Replaces the node's encryption keys. The new keys are in effect when this returns, including
    /// on open connections.
    ///
    /// See [`Keyring`] for the steps that rotate a key without disconnecting any member. Does
    /// nothing if the node has stopped.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::NotLoopback`] if the new keyring would let other machines join
    /// without a key and the node was not started as [`insecure`](crate::MeshBuilder::insecure).
    /// The node keeps its old keys in that case.
    pub async fn set_keyring(&self, keyring: Keyring) -> Result<(), ConfigError> {
        self.0.exposure.check(&keyring)?;
        if self.0.wired.set_keyring.send(SetKeyring(keyring.clone())).await.is_ok() {
            self.0.exposure.log(&keyring);
        }
        Ok(())
    }

    /// Returns `true` if other machines can join through this node without an encryption key, which
    /// [`insecure`](crate::MeshBuilder::insecure) permits.
    pub fn is_insecure(&self) -> bool {
        self.0.exposure.open_at(&self.keyring()).is_some()
    }
}
