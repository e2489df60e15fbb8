//! What a page shows: one node and what it knows of the others, or, for the demo, all nodes. Not part of the stable API.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::LocalBoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use meshwork_actors::membership::messages::MembershipDelivery;
use meshwork_actors::runtime::subscribers::Delivery;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::membership::Change;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::store::StoreResult;
use serde_json::Value;

use crate::node::{HealthReport, Mesh, Sample};
pub use crate::node::{MemberView, Reading};

/// What a page asks.
pub trait Source: Send + Sync + 'static {
    /// The mesh as it is now.
    fn observe(&self) -> LocalBoxFuture<'_, Observation>;
    /// The figures of the nodes, for metrics.
    fn samples(&self) -> Vec<Sample>;
    /// As [`Mesh::liveness`].
    fn liveness(&self) -> LocalBoxFuture<'_, HealthReport>;
    /// As [`Mesh::readiness`].
    fn readiness(&self) -> LocalBoxFuture<'_, HealthReport>;
    /// For what only reads jobs.
    fn store(&self) -> &StoreHandle;
    /// As [`Mesh::retry_all`].
    fn retry(&self, jobs: Vec<JobId>) -> LocalBoxFuture<'_, StoreResult<Vec<JobId>>>;
    /// As [`Mesh::cancel_all`].
    fn cancel(&self, jobs: Vec<JobId>) -> LocalBoxFuture<'_, StoreResult<Vec<JobId>>>;
    /// A button of the demo; what was done, or why nothing was.
    fn control(&self, _action: String, _of: String) -> LocalBoxFuture<'_, Result<String, String>> {
        Box::pin(async { Err("this is no demo".into()) })
    }
}

/// The mesh at one moment.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The node whose view of the membership this is.
    pub observer: Option<NodeId>,
    /// The members that it knows, dead ones too.
    pub members: BTreeMap<NodeId, MemberView>,
    /// What it has seen happen since the last observation.
    pub changes: Vec<(NodeId, Change)>,
    /// Its hash ring.
    pub ring: Option<Arc<HashRing>>,
    /// The nodes that tell their own figures.
    pub readings: BTreeMap<NodeId, Arc<Reading>>,
    /// A snapshot of passes, or an `error`.
    pub passes: Option<Value>,
    /// The regions and switches of a demo.
    pub demo: Option<Value>,
}

/// One node.
pub(super) struct OfNode {
    mesh: Mesh,
    events: Mutex<BoxStream<'static, MembershipDelivery>>,
    /// In place of the node's own passes.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "there are no passes"))]
    passes: Option<PathBuf>,
}

impl OfNode {
    pub(super) fn new(mesh: &Mesh, passes: Option<PathBuf>) -> Self {
        Self { mesh: mesh.clone(), events: Mutex::new(mesh.events().boxed()), passes }
    }

    fn changes(&self) -> Vec<(NodeId, Change)> {
        let mut events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        let waiting = std::iter::from_fn(|| events.next().now_or_never().flatten());
        let change = |delivery: MembershipDelivery| match delivery {
            Delivery::Event(event) => Some((event.member.id, event.change)),
            Delivery::Snapshot(_) | Delivery::Missed(_) => None,
        };
        waiting.filter_map(change).collect()
    }

    #[cfg(target_os = "linux")]
    fn passes(&self) -> Option<Value> {
        let snapshot = match &self.passes {
            Some(directory) => crate::passes::PassHost::look(directory).map_err(|e| e.to_string()),
            None => self.mesh.passes()?.client().host().snapshot().map_err(|e| e.to_string()),
        };
        Some(match snapshot {
            Ok(snapshot) => serde_json::json!(snapshot),
            Err(error) => serde_json::json!({ "error": error }),
        })
    }

    #[cfg(not(target_os = "linux"))]
    fn passes(&self) -> Option<Value> {
        None
    }
}

impl Source for OfNode {
    fn observe(&self) -> LocalBoxFuture<'_, Observation> {
        Box::pin(async {
            let mesh = &self.mesh;
            let (members, reading) = tokio::join!(MemberView::all(mesh), Reading::of(mesh));
            Observation {
                observer: Some(mesh.id().clone()),
                members,
                changes: self.changes(),
                ring: Some(mesh.hash_ring()),
                readings: [(mesh.id().clone(), Arc::new(reading))].into(),
                passes: self.passes(),
                demo: None,
            }
        })
    }

    fn samples(&self) -> Vec<Sample> {
        vec![self.mesh.sample()]
    }

    fn liveness(&self) -> LocalBoxFuture<'_, HealthReport> {
        Box::pin(self.mesh.liveness())
    }

    fn readiness(&self) -> LocalBoxFuture<'_, HealthReport> {
        Box::pin(self.mesh.readiness())
    }

    fn store(&self) -> &StoreHandle {
        self.mesh.store()
    }

    fn retry(&self, jobs: Vec<JobId>) -> LocalBoxFuture<'_, StoreResult<Vec<JobId>>> {
        Box::pin(self.mesh.retry_all(jobs))
    }

    fn cancel(&self, jobs: Vec<JobId>) -> LocalBoxFuture<'_, StoreResult<Vec<JobId>>> {
        Box::pin(self.mesh.cancel_all(jobs))
    }
}
