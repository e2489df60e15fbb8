//! The data that a node supplies to its own web dashboard or to the demo's.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_rt::time::timeout;
use meshwork_protocol::activity::ByName;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::member::MemberState;
use meshwork_protocol::member::load::Load;
use meshwork_protocol::sort::CollectOrdered;
use serde::{Deserialize, Serialize};

use crate::monitoring::sample::Sample;
use crate::node::handle::mesh::Mesh;

/// The timeout for an actor to respond. If the node is stalled, the dashboard omits that data.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The state, load and round-trip time of one member of the mesh, as observed by a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberView {
    /// Whether the member is considered alive, suspected or gone.
    pub state: MemberState,
    /// The load that the member last reported.
    pub load: Option<Load>,
    /// The smoothed round-trip time to the member, in milliseconds.
    pub round_trip_ms: Option<f64>,
}

impl MemberView {
    /// Returns all members of the mesh by node id, as the node `mesh` sees them.
    pub async fn all(mesh: &Mesh) -> BTreeMap<NodeId, Self> {
        let asked = async { tokio::join!(mesh.loads(), mesh.round_trips()) };
        let (loads, round_trips) = timeout(RESPONSE_TIMEOUT, asked).await.unwrap_or_default();
        let view = |member: &meshwork_protocol::member::Member| {
            let round_trip_ms = round_trips.get(&member.id).map(|it| it.as_micros() as f64 / 1e3);
            let load = loads.get(&member.id).copied();
            (member.id.clone(), Self { state: member.state, load, round_trip_ms })
        };
        mesh.members().members.iter().map(view).collect_ordered()
    }
}

/// A node's metrics and queue depths.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    /// The result of [`Mesh::sample`].
    pub sample: Sample,
    /// The result of [`Mesh::depths`].
    pub depths: ByName<u64>,
}

impl Reading {
    /// Reads the current metrics and queue depths of the node `mesh`.
    pub async fn of(mesh: &Mesh) -> Self {
        let depths = timeout(RESPONSE_TIMEOUT, mesh.depths()).await.unwrap_or_default();
        Self { sample: mesh.sample(), depths }
    }
}
