//! The data source of a dashboard: either one node and its view of the others, or all nodes of the demo.
//! This module is not part of the stable API.
//!
//! A node's dashboard sends no queries to other nodes. It learns their load from gossip and their
//! jobs from the store. If the dashboard collected their metrics, every viewer would add work to
//! the failure detector's arbiter. Collecting metrics is better left to a monitoring system.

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

use crate::monitoring::HealthReport;
pub use crate::monitoring::overview::Overviews;
use crate::monitoring::sample::Sample;
use crate::node::Mesh;
pub use crate::node::{MemberView, Reading};

/// Provides the data that a dashboard displays, and performs the actions that it offers.
pub trait Source: Send + Sync + 'static {
    /// Returns the current state of the mesh.
    fn observe(&self) -> LocalBoxFuture<'_, Observation>;
    /// Returns one sample of statistics per node, for the `/metrics` endpoint.
    fn samples(&self) -> Vec<Sample>;
    /// Returns the source of overviews.
    fn overviews(&self) -> &Overviews;

    /// Runs the liveness checks. See [`Mesh::liveness`].
    fn liveness(&self) -> LocalBoxFuture<'_, HealthReport>;
    /// Runs the readiness checks. See [`Mesh::readiness`].
    fn readiness(&self) -> LocalBoxFuture<'_, HealthReport>;
    /// Returns the store, for queries and for the changes that need no node.
    fn store(&self) -> &StoreHandle;
    /// Requeues dead or cancelled jobs. See [`Mesh::retry_all`](crate::MeshHandle::retry_all).
    fn retry(&self, jobs: Vec<JobId>) -> LocalBoxFuture<'_, StoreResult<Vec<JobId>>>;
    /// Cancels jobs. See [`Mesh::cancel_all`](crate::MeshHandle::cancel_all).
    fn cancel(&self, jobs: Vec<JobId>) -> LocalBoxFuture<'_, StoreResult<Vec<JobId>>>;
    /// Returns the node that serves the dashboard. The demo has no such node, so it refuses to
    /// enqueue, await or delete jobs and to drain nodes. Those actions would upset the demo's final
    /// verification.
    fn node(&self) -> Option<&Mesh> {
        None
    }
    /// Performs the action of a button on the dashboard of `meshwork demo`. Returns a message that
    /// describes the result or the failure.
    fn control(&self, _action: String, _of: String) -> LocalBoxFuture<'_, Result<String, String>> {
        Box::pin(async { Err("this action is available only in the demo".into()) })
    }
}

/// The state of the mesh at one point in time.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The node whose view of the membership this observation shows.
    pub observer: Option<NodeId>,
    /// The members known to the observer, including dead ones.
    pub members: BTreeMap<NodeId, MemberView>,
    /// The membership changes that the observer has seen since the previous observation.
    pub changes: Vec<(NodeId, Change)>,
    /// The observer's hash ring.
    pub ring: Option<Arc<HashRing>>,
    /// The statistics of each node for which they are available.
    pub readings: BTreeMap<NodeId, Arc<Reading>>,
    /// A snapshot of the pass directory, or an object with an `error` key if it could not be read.
    pub passes: Option<Value>,
    /// Extra state for the demo's dashboard, such as its regions and the state of its controls.
    /// `None` outside the demo.
    pub demo: Option<Value>,
}

/// The source of a single node's dashboard.
pub(super) struct NodeSource {
    mesh: Mesh,
    events: Mutex<BoxStream<'static, MembershipDelivery>>,
    /// A pass directory to show instead of the node's own.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "there are no passes"))]
    passes: Option<PathBuf>,
}

impl NodeSource {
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

impl Source for NodeSource {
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

    fn overviews(&self) -> &Overviews {
        self.mesh.overviews()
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

    fn node(&self) -> Option<&Mesh> {
        Some(&self.mesh)
    }
}
