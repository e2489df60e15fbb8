//! A running node among the others: how it sees them, and how it deals with them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::jobs::messages::PauseStealer;
use meshwork_actors::membership::messages::{ReadLoads, ReadRoundTrips, SetKeyring, SetTags};
use meshwork_actors::runtime::overseer::Joining;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::load::Load;
use meshwork_protocol::membership::LocalHealth;
use meshwork_protocol::tags::Tags;
use meshwork_protocol::transport::keyring::Keyring;

use crate::node::config::ConfigError;
use crate::node::handle::mesh::Mesh;

impl Mesh {
    /// How well this node does, by its own judgement: whether it is slow, or cut off from all others.
    pub fn health(&self) -> LocalHealth {
        let metrics = &self.0.wired.metrics;
        let score = u32::try_from(metrics.health_score.value()).unwrap_or(u32::MAX);
        LocalHealth::new(score, metrics.isolated.value() > 0)
    }

    /// How long each member takes to answer this node, smoothed. Who has not been asked yet is left out;
    /// a node that has stopped tells of nobody.
    pub async fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        let round_trips = self.0.wired.round_trips.send(ReadRoundTrips).await;
        round_trips.unwrap_or_default().into_iter().collect()
    }

    /// Says something else of this node, in place of the [tags](crate::Member::tags) that it has. Other members see it within
    /// some protocol periods, as [`Change::Updated`](crate::Change::Updated). Nothing comes of it on a node that has
    /// stopped.
    pub fn set_tags(&self, tags: Tags) {
        self.0.wired.members.do_send(SetTags(tags));
    }

    /// The keys that the node sends with and accepts now.
    pub fn keyring(&self) -> Arc<Keyring> {
        self.0.wired.keyring.load_full()
    }

    /// Replaces the node's keys; they hold when this returns, for open streams too. [`Keyring`] has the stages by which a
    /// mesh changes its key and loses no member. Nothing comes of it on a node that has stopped.
    ///
    /// # Errors
    /// [`ConfigError::NotLoopback`] where other machines could join without a key, and the node was not started as
    /// [`insecure`](crate::MeshBuilder::insecure). It keeps its keys then.
    pub async fn set_keyring(&self, keyring: Keyring) -> Result<(), ConfigError> {
        self.0.exposure.check(&keyring)?;
        if self.0.wired.set_keyring.send(SetKeyring(keyring.clone())).await.is_ok() {
            self.0.exposure.log(&keyring);
        }
        Ok(())
    }

    /// Whether other machines can join without a key, as [`insecure`](crate::MeshBuilder::insecure) allows.
    pub fn is_insecure(&self) -> bool {
        self.0.exposure.open_at(&self.keyring()).is_some()
    }

    /// How far the node has come with its seeds.
    pub fn joining(&self) -> Joining {
        self.0.wired.joining.borrow().clone()
    }

    /// How busy the other members are, as gossip has brought it: some protocol periods old.
    pub async fn loads(&self) -> BTreeMap<NodeId, Load> {
        let reports = self.0.wired.members.send(ReadLoads).await.unwrap_or_default();
        reports.into_iter().map(|report| (report.node, report.load)).collect()
    }

    /// While `paused`, this node asks no other for jobs; others may still steal from it. A node that was started
    /// [without stealing](crate::MeshBuilder::stealing) stays so.
    pub fn pause_stealing(&self, paused: bool) {
        self.0.wired.pause_stealer.do_send(PauseStealer(paused));
    }
}
