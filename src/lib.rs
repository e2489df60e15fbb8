//! An actor system that shares work between the nodes of a mesh, on actix.
//!
//! A [`Mesh`] is one node: it finds others by gossip, places keyed jobs on a hash ring, steals from
//! busier peers, and keeps a database as the source of truth.
//!
//! ```no_run
//! use meshwork::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize, Deserialize)]
//! struct Add(u64, u64);
//!
//! impl Job for Add {
//!     const NAME: &'static str = "add";
//!     type Output = u64;
//! }
//!
//! async fn add(Add(a, b): Add) -> Result<u64, JobError> {
//!     a.checked_add(b).ok_or_else(|| JobError::permanent("too large"))
//! }
//!
//! #[actix::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let mesh = Mesh::builder("worker-1").job(add).start().await?;
//!     let ticket = mesh.enqueue(Enqueue::new(&Add(2, 3))).await?;
//!     assert_eq!(mesh.outcome(&ticket).await?, Outcome::Succeeded(5));
//!     mesh.shutdown(std::time::Duration::from_secs(5)).await;
//!     Ok(())
//! }
//! ```
//!
//! [`Job`] says what follows from each way to fail, [`Enqueue`] has the limits and the order of jobs, [`MeshBuilder`]
//! each setting, and [`testing`] what tests need. The guide is in the folder `docs` of this crate.
//!
//! | feature | |
//! |---|---|
//! | `sqlite`, `postgres` | the stores; without one, jobs live in memory |
//! | `periodic` | jobs by cron expressions |
//! | `settings` | settings from a TOML file and the environment |
//! | `metrics`, `web`, `otel` | Prometheus; the live page and health checks; OpenTelemetry |
//! | `cli`, the default | all that the binary needs: a library user says `default-features = false` |
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![forbid(unsafe_code)]

/// Compiles and runs the program of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Compiles the programs of the guide that stand by themselves; `tests/newcomer.sh` builds and runs the others.
#[cfg(all(doctest, target_os = "linux", feature = "postgres", feature = "settings"))]
mod guide {
    #[doc = include_str!("../docs/guide/machines.md")]
    struct Machines;
    #[doc = include_str!("../docs/guide/choosing.md")]
    struct Choosing;
    #[doc = include_str!("../docs/guide/effects.md")]
    struct Effects;
    #[doc = include_str!("../docs/guide/workers.md")]
    struct Workers;
    #[doc = include_str!("../docs/guide/deploying.md")]
    struct Deploying;
}

/// Compiles the program of the table of settings.
#[cfg(all(doctest, feature = "settings"))]
#[doc = include_str!("../docs/SETTINGS.md")]
struct Settings;

/// Compiles the program of the page on keys.
#[cfg(doctest)]
#[doc = include_str!("../docs/SECURITY.md")]
struct SecurityPage;

/// Compiles the programs of the page on jobs.
#[cfg(all(doctest, feature = "periodic", feature = "postgres"))]
#[doc = include_str!("../docs/JOBS.md")]
struct JobsPage;

/// Compiles the program of the page on watching.
#[cfg(all(doctest, feature = "web"))]
#[doc = include_str!("../docs/WATCHING.md")]
struct WatchingPage;

/// Compiles and runs those of the page on fair turns.
#[cfg(doctest)]
#[doc = include_str!("../docs/FAIR.md")]
struct FairPage;

/// Compiles those of the page on passes.
#[cfg(all(doctest, target_os = "linux"))]
#[doc = include_str!("../docs/PASSES.md")]
struct PassesPage;

/// Turns that end, for any actix program: one busy actor, or one crowd of futures, delays nobody else of
/// its thread.
///
/// A node's own actors are built on it.
pub mod fair {
    pub use meshwork_actors::runtime::fair::{
        BlockingPool, Budget, Charged, ChargedExt, ExecutorOptions, FairContext, FairExecutor,
        FairHandle, FairLife, Gone, Refused, Restarts, StartFair, TenantKey, TenantSet, TurnStats,
        give_way,
    };
    pub use meshwork_protocol::fair::{Ledger, Usage};
}
mod handler;
mod links;
#[cfg(feature = "metrics")]
pub mod metrics;
mod node;
#[cfg(feature = "otel")]
pub mod otel;
mod outcome;
#[cfg(target_os = "linux")]
pub mod passes;
pub mod testing;
#[cfg(feature = "web")]
pub mod web;
mod wiring;

pub use handler::asynchronous::JobHandler;
pub use handler::blocking::BlockingHandler;
pub use handler::hook::AttemptHook;
pub use handler::options::JobOptions;
pub use handler::prerequisites::{EndedJob, Prerequisites};
#[cfg(feature = "postgres")]
pub use handler::transaction::PgTransaction;
pub use handler::{Data, DataType, FromAttempt, JobContext, JobError};
pub use links::{Connecting, Connector, DirectLinks, Links, Stream, TcpConnector, Transmit};
pub use meshwork_actors::jobs::batch::{Batch, Place, Tickets};
pub use meshwork_actors::jobs::enqueue::{
    Accepted, Enqueue, EnqueueError, Job, Ticket, UntypedEnqueue,
};
pub use meshwork_actors::jobs::hooks::AttemptResult;
pub use meshwork_actors::jobs::messages::{
    Await, JobDelivery, JobEvent, OutcomeError, SubscribeJobs,
};
pub use meshwork_actors::membership::member_table::MemberTable;
pub use meshwork_actors::membership::messages::{MembershipDelivery, OwnerOf, SubscribeMembership};
pub use meshwork_actors::runtime::metrics::MetricsSnapshot;
pub use meshwork_actors::runtime::overseer::{Joining, StopReason};
pub use meshwork_actors::runtime::subscribers::{Delivery, Subscribe};
pub use meshwork_actors::runtime::tenant_metrics::TenantMetrics;
pub use meshwork_actors::store::StoreClock;
#[cfg(feature = "postgres")]
pub use meshwork_actors::store::postgres::{PostgresOptions, UrlError};
#[cfg(feature = "sqlite")]
pub use meshwork_actors::store::sqlite::{Durability, SqliteOptions};
pub use meshwork_protocol::activity::{
    Activity, ByName, ByPeer, Flow, GossipActivity, Histogram, JobActivity, Runs,
};
pub use meshwork_protocol::fair::TenantOptions;
pub use meshwork_protocol::id::{Generation, HandlerName, JobId, KeyId, NodeId, QueueName, Tenant};
pub use meshwork_protocol::job::{
    Due, JobSpec, JobState, Overrides, Prerequisite, Recorded, RetryPolicy, Terms,
};
pub use meshwork_protocol::load::Load;
pub use meshwork_protocol::member::{Accusers, Member, MemberState};
pub use meshwork_protocol::membership::config::SwimConfig;
pub use meshwork_protocol::membership::hash_ring::HashRing;
pub use meshwork_protocol::membership::{Change, LocalHealth, MembershipEvent, MembershipSnapshot};
pub use meshwork_protocol::progress::Progress;
pub use meshwork_protocol::store::retention::Retention;
pub use meshwork_protocol::store::rules::Charges;
pub use meshwork_protocol::store::{
    AttemptError, Counts, CrashRule, JobFilter, JobPage, JobRecord, JobRow, JobSummary, ListPlace,
    QueueStatus, StoreError, UnservedHandler,
};
pub use meshwork_protocol::tags::{Tags, TagsError};
pub use meshwork_protocol::trace::TraceContext;
pub use meshwork_protocol::transport::keyring::{Encryption, Key, KeyError, Keyring, KeyringError};
pub use meshwork_protocol::wire::datagram::Addressee;
#[doc(hidden)]
pub use node::control;
pub use node::{
    ConfigError, Finding, HealthCheck, HealthReport, Mesh, MeshBuilder, QueueError, Sample,
    Setting, Severity, ShutdownReport, StartError, Store, read_key_file,
};
#[cfg(feature = "periodic")]
pub use node::{Schedule, ScheduleError};
#[cfg(feature = "settings")]
pub use node::{SettingError, parse_duration};
pub use outcome::{JobFailed, Outcome};
#[cfg(target_os = "linux")]
pub use passes::{Passes, worker_main};
pub use wiring::placement::Placement;
pub use wiring::record::{ActorRecord, Edge, Share, WiringRecord};

/// What most programs need.
pub mod prelude {
    pub use crate::{
        Batch, Data, Delivery, Enqueue, EnqueueError, Job, JobContext, JobError, JobOptions,
        MembershipDelivery, MembershipEvent, Mesh, Outcome, OutcomeError, Placement, StartError,
        StopReason, Store, Subscribe, Ticket,
    };
}
