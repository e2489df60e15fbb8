//! All figures of a node at one moment.

use meshwork_actors::jobs::messages::ReadDepths;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::metrics::MetricsSnapshot;
use meshwork_protocol::activity::{Activity, ByName};
use meshwork_protocol::id::NodeId;
use meshwork_protocol::load::Load;
use serde::{Deserialize, Serialize};

use crate::node::handle::mesh::Mesh;

/// All figures of a node at about one moment. Rates are differences of two samples with the same `started_us`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sample {
    /// The node.
    pub node: NodeId,
    /// When it began to count, in microseconds since its machine started.
    pub started_us: u64,
    /// When this was taken, by the same clock.
    pub taken_us: u64,
    /// Members that it takes to be present, itself included.
    pub members: usize,
    /// How busy it is.
    pub load: Load,
    /// Its counters.
    pub counters: MetricsSnapshot,
    /// What it has done, by tenant, handler and peer, and how long that took.
    pub activity: Activity,
}

impl Mesh {
    /// All figures of the node as they are now. No actor is asked, so it works on a node that is stuck, too.
    pub fn sample(&self) -> Sample {
        Sample {
            node: self.id().clone(),
            started_us: self.0.started.as_micros(),
            taken_us: Clock.now().as_micros(),
            members: self.members().present().count(),
            load: self.load(),
            counters: self.metrics(),
            activity: self.0.wired.metrics.activity(),
        }
    }

    /// Jobs that wait in this node's deque, by tenant, under the names of a [`Sample`]. Empty on a node that has stopped.
    pub async fn depths(&self) -> ByName<u64> {
        let tenants = self.0.wired.deque.send(ReadDepths).await.unwrap_or_default();
        let (activity, mut depths) = (self.0.wired.metrics.jobs(), ByName::default());
        for (tenant, jobs) in &tenants {
            *depths.row(activity.tenants.label(tenant.as_str())) += *jobs as u64;
        }
        depths
    }
}
