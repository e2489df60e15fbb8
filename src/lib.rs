//! A distributed job queue and actor system for [actix](https://docs.rs/actix).
//!
//! You embed a node in your program, register async functions as job handlers, and enqueue jobs.
//! Nodes find each other by gossip, balance their load by work stealing, and keep every job in a
//! shared SQLite or PostgreSQL database. If a node dies, the others take over its jobs.
//!
//! # Example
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
//! # Concepts
//!
//! - A **node** is one running instance of meshwork, usually one per process. [`MeshBuilder`]
//!   configures and starts it, and [`Mesh`] is the handle to it.
//! - A **mesh** is a cluster of nodes that share one store. A new node joins through a *seed*,
//!   which is the address of any existing member. The nodes detect failures with the SWIM gossip
//!   protocol.
//! - A **job** is a serializable value whose type implements [`Job`]. [`Enqueue`] adds options such
//!   as a priority, a delay or a key. A consistent hash ring assigns each job with a key to a node.
//! - A **handler** is the function that runs the jobs of one type. Each run is an *attempt*, and
//!   failed attempts are retried with backoff as [`JobOptions`] specifies. By default a job can run
//!   more than once, so handlers should be idempotent.
//! - A **ticket** ([`Ticket`]) is the typed handle to an enqueued job. Use it to await the job's
//!   [`Outcome`] or to cancel the job.
//! - A **slot** is one unit of concurrency. A node with eight [slots](MeshBuilder::slots) runs up
//!   to eight jobs at once.
//! - The **deque** is a node's local run queue. It holds the jobs that the node has claimed but not
//!   yet started. Idle nodes steal jobs from the deques of busy ones.
//! - A **lease** is a node's time-limited right to its claimed jobs. The node renews the lease in
//!   the store. If the lease [expires](MeshBuilder::lease_term), the jobs are requeued for other
//!   nodes.
//! - The **store** ([`Store`]) is the database that holds all jobs and leases. SQLite serves the
//!   nodes of one machine, and PostgreSQL serves many machines. The default store is in memory and
//!   loses its jobs when the process exits.
//! - A **client** ([`Client`]) enqueues, awaits and manages jobs through the store, without being a
//!   node.
//! - A **pass** is a call through shared memory to a worker process on the same machine. Passes
//!   isolate code that may crash or hang. They are optional and need Linux; see the `passes`
//!   module.
//!
//! # Cargo features
//!
//! | Feature | What it adds |
//! |---|---|
//! | `sqlite` | The SQLite store. |
//! | `postgres` | The PostgreSQL store, and enqueueing or finishing jobs inside a transaction. |
//! | `sqlx` | Enqueueing in a sqlx transaction with one call. Other drivers need no feature; see [`sql`]. |
//! | `periodic` | Jobs on a cron schedule. |
//! | `settings` | Settings from a TOML file and from environment variables. |
//! | `metrics` | Prometheus metrics. |
//! | `web` | The live dashboard, HTTP health checks, and tenant isolation for actix-web. Enables `metrics`. |
//! | `logs` | Stores the `tracing` events of failed attempts. |
//! | `otel` | OpenTelemetry traces. |
//! | `cli` (default) | The `meshwork` binary. Enables `sqlite`, `postgres`, `settings` and `web`. |
//!
//! To use meshwork as a library, set `default-features = false` and enable the features you need.
//!
//! # Further reading
//!
//! The guide is in the `docs` folder of this package. Start with `docs/start/first-job.md`;
//! `docs/SUMMARY.md` lists all pages. In this reference, [`Job`] explains what happens when a
//! handler fails, [`Enqueue`] explains job limits and ordering, and [`testing`] has helpers for
//! testing handlers.
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![forbid(unsafe_code)]

/// Compiles and runs the examples in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Compiles the guide's self-contained examples. A test script builds and runs the others.
#[cfg(all(doctest, target_os = "linux", feature = "postgres", feature = "settings"))]
mod guide {
    #[doc = include_str!("../docs/jobs/limits.md")]
    struct Limits;
    #[doc = include_str!("../docs/jobs/debounce.md")]
    struct Debounce;
    #[doc = include_str!("../docs/jobs/workers.md")]
    struct Workers;
}

/// Compiles the example on the settings page.
#[cfg(all(doctest, feature = "settings"))]
#[doc = include_str!("../docs/reference/settings.md")]
struct Settings;

/// Compiles the examples on the pages about jobs.
#[cfg(doctest)]
mod job_pages {
    #[doc = include_str!("../docs/jobs/handlers.md")]
    struct Handlers;
    #[doc = include_str!("../docs/jobs/enqueueing.md")]
    struct Enqueueing;
    #[doc = include_str!("../docs/jobs/retries.md")]
    struct Retries;
    #[doc = include_str!("../docs/jobs/runtimes.md")]
    struct Runtimes;
    #[cfg(feature = "postgres")]
    #[doc = include_str!("../docs/jobs/idempotency.md")]
    struct Idempotency;
    #[doc = include_str!("../docs/jobs/choosing.md")]
    struct Choosing;
    #[doc = include_str!("../docs/jobs/queues.md")]
    struct Queues;
    #[doc = include_str!("../docs/jobs/affinity.md")]
    struct Affinity;
    #[doc = include_str!("../docs/jobs/commands.md")]
    struct Commands;
    #[doc = include_str!("../docs/jobs/testing-flows.md")]
    struct TestingFlows;
    #[doc = include_str!("../docs/operating/managing-jobs.md")]
    struct ManagingJobs;
    #[doc = include_str!("../docs/operating/starting.md")]
    struct Starting;
    #[doc = include_str!("../docs/operating/hosting.md")]
    struct Hosting;
    #[doc = include_str!("../docs/operating/history.md")]
    struct History;
    #[doc = include_str!("../docs/jobs/batches.md")]
    struct Batches;
    #[doc = include_str!("../docs/jobs/batch-handlers.md")]
    struct BatchHandlers;
    #[doc = include_str!("../docs/jobs/flows.md")]
    struct Flows;
    #[doc = include_str!("../docs/jobs/long-flows.md")]
    struct LongFlows;
    #[doc = include_str!("../docs/jobs/output.md")]
    struct Output;
    #[cfg(feature = "postgres")]
    #[doc = include_str!("../docs/jobs/client.md")]
    struct Client;
    #[doc = include_str!("../docs/jobs/actors.md")]
    struct DurableActors;
    #[doc = include_str!("../docs/jobs/singletons.md")]
    struct Singletons;
    #[doc = include_str!("../docs/jobs/live.md")]
    struct Live;
    #[doc = include_str!("../docs/operating/actors.md")]
    struct ManagingActors;
    #[doc = include_str!("../docs/jobs/tenants.md")]
    struct Tenants;
    #[cfg(feature = "postgres")]
    #[doc = include_str!("../docs/jobs/transactions.md")]
    struct Transactions;
    #[cfg(feature = "postgres")]
    #[doc = include_str!("../docs/jobs/steps.md")]
    struct Steps;
    #[cfg(feature = "periodic")]
    #[doc = include_str!("../docs/jobs/periodic.md")]
    struct Periodic;
}

/// Compiles the example on the dashboard's page.
#[cfg(all(doctest, feature = "web"))]
#[doc = include_str!("../docs/operating/dashboard.md")]
struct DashboardPage;

/// Compiles the example on the access control page.
#[cfg(all(doctest, feature = "web"))]
#[doc = include_str!("../docs/operating/access.md")]
struct AccessPage;

/// Compiles and runs the examples on the fair scheduling page.
#[cfg(all(doctest, feature = "web"))]
#[doc = include_str!("../docs/libraries/fair.md")]
struct FairPage;

/// Compiles the examples on the passes page.
#[cfg(all(doctest, target_os = "linux"))]
#[doc = include_str!("../docs/libraries/passes.md")]
struct PassesPage;

/// Fair cooperative scheduling for any actix program.
///
/// These types limit how long an actor or a group of futures runs before it yields, so that one
/// busy actor cannot starve the others on its thread. A node's own actors use them too.
pub mod fair {
    pub use meshwork_actors::runtime::fair::{
        BlockingPool, Budget, Charged, ChargedExt, ExecutorOptions, FairContext, FairExecutor,
        FairHandle, FairLife, Gone, Refused, Restarts, StartFair, TenantKey, TenantSet, TurnStats,
        give_way,
    };
    pub use meshwork_protocol::fair::{Ledger, Usage};
}
mod client;
mod durable;
mod follow;
mod handler;
mod links;
pub mod live;
#[cfg(feature = "logs")]
pub mod logs;
#[cfg(feature = "metrics")]
pub mod metrics;
mod node;
#[cfg(feature = "otel")]
pub mod otel;
mod outcome;
#[cfg(target_os = "linux")]
pub mod passes;
pub mod sql;
pub mod testing;
#[cfg(feature = "web")]
pub mod web;
mod wiring;

pub use client::Client;
pub use durable::actor::{DurableActor, DurableContext, Handles};
pub use durable::calls::{CallError, StateError};
pub use durable::singleton::SingletonMessage;
pub use follow::JobUpdate;
pub use handler::any_error::AnyError;
pub use handler::app_runtime::AppRuntime;
pub use handler::asynchronous::JobHandler;
pub use handler::blocking::BlockingHandler;
pub use handler::chunk::{Chunk, ChunkHandler, ChunkResult};
pub use handler::hook::AttemptHook;
pub use handler::middleware::{Middleware, Next};
pub use handler::options::JobOptions;
pub use handler::prerequisites::{EndedJob, Prerequisites};
pub use handler::steps::family::{Child, Children};
#[cfg(feature = "postgres")]
pub use handler::steps::transaction::{StepRecorder, StepStatement};
pub use handler::steps::waits::{FirstOf, SendFirstOf};
#[cfg(feature = "postgres")]
pub use handler::transaction::PgTransaction;
pub use handler::{Data, DataType, FromAttempt, JobContext, JobError};
pub use links::{Connecting, Connector, DirectLinks, Links, Stream, TcpConnector, Transmit};
pub use meshwork_actors::admin::{LimitError, QueueError, RewindError};
pub use meshwork_actors::jobs::hooks::AttemptResult;
pub use meshwork_actors::jobs::messages::{
    Await, JobDelivery, JobEvent, OutcomeError, SubscribeJobs,
};
pub use meshwork_actors::membership::member_table::MemberTable;
pub use meshwork_actors::membership::messages::{MembershipDelivery, OwnerOf, SubscribeMembership};
pub use meshwork_actors::request::batch::{Batch, Place, Tickets};
pub use meshwork_actors::request::enqueue::{
    Accepted, Enqueue, EnqueueError, Job, Ticket, UntypedEnqueue,
};
pub use meshwork_actors::request::signal::{SendSignal, Signal, SignalError};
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
pub use meshwork_protocol::durable::roster::{
    ActorCursor, ActorDetails, ActorError, ActorPage, ActorQuery, ActorSummary, ActorTimer,
    ActorVersion, BadActorCursor, BadActorVersion, SingletonStatus,
};
pub use meshwork_protocol::durable::singleton::calls::SingletonError;
pub use meshwork_protocol::fair::TenantOptions;
pub use meshwork_protocol::id::{Generation, HandlerName, JobId, KeyId, NodeId, QueueName, Tenant};
pub use meshwork_protocol::job::{Due, JobState, Overrides, Prerequisite, Recorded, RetryPolicy};
pub use meshwork_protocol::load::Load;
pub use meshwork_protocol::member::{Accusers, Member, MemberState};
pub use meshwork_protocol::membership::config::SwimConfig;
pub use meshwork_protocol::membership::hash_ring::HashRing;
pub use meshwork_protocol::membership::{Change, LocalHealth, MembershipEvent, MembershipSnapshot};
pub use meshwork_protocol::metadata::{Metadata, MetadataError};
pub use meshwork_protocol::options::EnqueueOptions;
pub use meshwork_protocol::overview::{
    Attention, AttentionKind, NodeOverview, Overview, QueueOverview, StoreOverview, Urgency,
    Workload,
};
pub use meshwork_protocol::progress::Progress;
pub use meshwork_protocol::released::{JobRecord, JobSpec, Terms};
#[cfg(feature = "periodic")]
pub use meshwork_protocol::schedule::{CatchUp, ScheduleSource};
pub use meshwork_protocol::store::attempts::AttemptRecord;
pub use meshwork_protocol::store::debounce::DebounceError;
pub use meshwork_protocol::store::mesh_limits::{
    InvalidLimit, Limit, LimitScope, LimitStatus, LimitTarget, LimitUse,
};
pub use meshwork_protocol::store::nodes::{NodeState, NodeStatus, QueueRates};
pub use meshwork_protocol::store::retention::Retention;
pub use meshwork_protocol::store::retention_policy::{RetentionError, RetentionStatus};
pub use meshwork_protocol::store::rules::Charges;
pub use meshwork_protocol::store::search::{
    BadCursor, FoundJob, JobQuery, SearchCursor, SearchPage,
};
pub use meshwork_protocol::store::status::{JobStatus, UnknownStatus};
pub use meshwork_protocol::store::steps::StepRecord;
pub use meshwork_protocol::store::{
    AttemptError, Counts, CrashRule, JobDetails, JobFilter, JobPage, JobRow, JobSummary, ListPlace,
    QueueStatus, StoreError, UnservedHandler,
};
pub use meshwork_protocol::survey::JobScope;
pub use meshwork_protocol::tags::{Tags, TagsError};
pub use meshwork_protocol::trace::TraceContext;
pub use meshwork_protocol::transport::keyring::{Encryption, Key, KeyError, Keyring, KeyringError};
pub use meshwork_protocol::wire::datagram::Addressee;
#[doc(hidden)]
pub use node::Overviews;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use node::commands;
#[doc(hidden)]
pub use node::control;
pub use node::{
    ConfigError, Finding, HealthCheck, HealthReport, Mesh, MeshBuilder, Sample, Setting, Severity,
    ShutdownReport, StartError, Store, read_key_file,
};
#[cfg(feature = "periodic")]
pub use node::{Schedule, ScheduleChangeError, ScheduleError, ScheduleStatus};
#[cfg(feature = "settings")]
pub use node::{SettingError, parse_duration};
pub use node::{Singleton, SingletonContext};
pub use outcome::{JobFailed, Outcome};
#[cfg(target_os = "linux")]
pub use passes::{Passes, worker_main};
pub use wiring::placement::Placement;
pub use wiring::record::{ActorRecord, Edge, Share, WiringRecord};

/// Re-exports the types that most programs need. Import them with `use meshwork::prelude::*`.
pub mod prelude {
    pub use crate::{
        Batch, Data, Delivery, Enqueue, EnqueueError, Job, JobContext, JobError, JobOptions,
        MembershipDelivery, MembershipEvent, Mesh, Outcome, OutcomeError, Placement, StartError,
        StopReason, Store, Subscribe, Ticket,
    };
}
