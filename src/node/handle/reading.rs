//! What a node tells a page: its own, or that of the demo.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_rt::time::timeout;
use meshwork_protocol::activity::ByName;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::load::Load;
use meshwork_protocol::member::MemberState;
use serde::{Deserialize, Serialize};

use crate::node::handle::mesh::Mesh;
use crate::node::handle::sample::Sample;

/// Time for an actor to answer. The page of a node that is stuck goes on without.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);

/// A member, as another sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberView {
    /// Whether it is thought to live.
    pub state: MemberState,
    /// What it has said last.
    pub load: Option<Load>,
    /// Smoothed.
    pub round_trip_ms: Option<f64>,
}

impl MemberView {
    /// All members, as this node sees them.
    pub async fn all(mesh: &Mesh) -> BTreeMap<NodeId, Self> {
        let asked = async { tokio::join!(mesh.loads(), mesh.round_trips()) };
        let (loads, round_trips) = timeout(ANSWER_LIMIT, asked).await.unwrap_or_default();
        let view = |member: &meshwork_protocol::member::Member| {
            let round_trip_ms = round_trips.get(&member.id).map(|it| it.as_micros() as f64 / 1e3);
            let load = loads.get(&member.id).copied();
            (member.id.clone(), Self { state: member.state, load, round_trip_ms })
        };
        mesh.members().members.iter().map(view).collect()
    }
}

/// What a node tells of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    /// By [`Mesh::sample`].
    pub sample: Sample,
    /// By [`Mesh::depths`].
    pub depths: ByName<u64>,
}

impl Reading {
    /// Of this node, now.
    pub async fn of(mesh: &Mesh) -> Self {
        let depths = timeout(ANSWER_LIMIT, mesh.depths()).await.unwrap_or_default();
        Self { sample: mesh.sample(), depths }
    }
}
