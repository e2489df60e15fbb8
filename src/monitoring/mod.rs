//! Health checks, counters and events, as Rust values.
//!
//! | To | Use |
//! |---|---|
//! | See the whole mesh, and what needs [`Attention`] | [`Mesh::overview`](crate::Mesh::overview) |
//! | Answer a health probe | [`Mesh::liveness`](crate::Mesh::liveness), [`Mesh::readiness`](crate::Mesh::readiness) |
//! | Read all counters of this node | [`Mesh::sample`](crate::Mesh::sample) |
//! | Receive each [`JobEvent`] of this node | [`Mesh::job_events`](crate::Mesh::job_events) |
//!
//! The features `metrics` and `web` serve these figures to Prometheus and in a dashboard.
//!
//! # Examples
//!
//! ```
//! async fn http_status(mesh: &meshwork::Mesh) -> u16 {
//!     if mesh.readiness().await.ok { 200 } else { 503 }
//! }
//! ```

mod health;
pub(crate) mod overview;
pub(crate) mod sample;

pub use meshwork_actors::jobs::messages::{JobDelivery, JobEvent};
pub use meshwork_actors::runtime::metrics::MetricsSnapshot;
pub use meshwork_protocol::activity::{
    Activity, ByName, ByPeer, Flow as JobCounters, GossipActivity, Histogram, JobActivity, Runs,
};
pub use meshwork_protocol::member::load::Load;
pub use meshwork_protocol::overview::{
    Attention, AttentionKind, NodeOverview, Overview, QueueOverview, StoreOverview, Urgency,
    Workload,
};

pub use self::health::{HealthCheck, HealthReport};
pub use self::sample::Sample;
