//! A distributed job queue and actor system for [actix](https://docs.rs/actix).
//!
//! You embed a node in your program, register async functions as job handlers, and enqueue jobs.
//! Nodes need only a shared SQLite or PostgreSQL database, which holds every job. If a node dies,
//! the others take over its jobs. Nodes that can reach each other also gossip and steal work.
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
//!     let mesh = Mesh::builder("worker-1").store(meshwork::Store::memory()).job(add).start().await?;
//!     let ticket = mesh.enqueue(Add(2, 3)).await?;
//!     assert_eq!(mesh.outcome(&ticket).await?, Outcome::Succeeded(5));
//!     mesh.shutdown(std::time::Duration::from_secs(5)).await;
//!     Ok(())
//! }
//! ```
//!
//! # Where to look
//!
//! The root has the types that most programs use, and the [`prelude`] suffices for a job, a flow and
//! an actor. Each module explains one topic and holds its other types.
//!
//! | To | See |
//! |---|---|
//! | Enqueue and run jobs | [`jobs`], [`handlers`], [`limits`], [`sql`] |
//! | Write a process with steps and waits | [`flows`] |
//! | Keep a state per key | [`actors`] |
//! | Stream output, watch actors and publish to topics | [`live`] |
//! | Test your code | [`testing`] |
//! | Configure a node | [`setup`], [`stores`], [`encryption`] |
//! | Operate a mesh | [`admin`], [`monitoring`], [`membership`] |
//! | Connect your own actix actors | [`messages`], [`fair`] |
//!
//! # Concepts
//!
//! - A **node** is one running instance of meshwork, usually one per process. [`MeshBuilder`]
//!   configures and starts it, and [`Mesh`] is the handle to it.
//! - A **mesh** is a cluster of nodes that share one store. Nodes that reach each other over the
//!   network are *linked*, and detect failures with the SWIM gossip protocol. Links are optional.
//! - A **job** is a serializable value whose type implements [`Job`]. [`Enqueue`] adds options such
//!   as a priority, a delay or a routing key. A consistent hash ring assigns each routing key to a
//!   node.
//! - A **handler** is the function that runs the jobs of one type. Each run is an *attempt*, and
//!   failed attempts are retried with backoff as [`JobOptions`] specifies. By default a job can run
//!   more than once, so handlers should be idempotent.
//! - A **flow** is a job that stores the result of each [step](flows::FlowContext::step), and resumes from
//!   there after a crash or a wait.
//! - A **durable actor** ([`DurableActor`]) is a stored state with a key. Each actor handles one
//!   message at a time.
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
//!   nodes of one machine, and PostgreSQL serves many machines. [`Store::memory`] suits tests.
//! - A **client** ([`Client`]) enqueues, awaits and manages jobs through the store, without being a
//!   node. [`MeshHandle`] has the methods that it shares with [`Mesh`].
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
//! | `postgres-no-provider` | The same, but TLS uses your application's rustls provider, such as aws-lc-rs. `postgres` includes it, and enables and uses the provider ring. |
//! | `sqlx` | Enqueueing in a sqlx transaction with one call. Other drivers need no feature; see [`sql`]. |
//! | `derive` (default) | `#[derive(Job)]`, `#[derive(Signal)]` and `#[derive(DurableActor)]`. |
//! | `periodic` | Jobs on a cron schedule. |
//! | `settings` | Settings from a TOML file and from environment variables. |
//! | `metrics` | Prometheus metrics. |
//! | `web` | The live dashboard, HTTP health checks, and tenant isolation for actix-web. Enables `metrics`. |
//! | `tower` | The dashboard as a tower service, for axum. Enables `web`. |
//! | `logs` | Stores the `tracing` events of failed attempts. |
//! | `otel` | OpenTelemetry traces. |
//! | `cli` (default) | The `meshwork` binary. Enables all of the above except `derive`, `sqlx`, `tower` and `otel`. |
//!
//! To use meshwork as a library, set `default-features = false`, and enable `derive` and the other
//! features that you need.
//!
//! # Further reading
//!
//! The guide is in the `docs` folder of this package. Start with `docs/start/first-job.md`;
//! `docs/SUMMARY.md` lists all pages. In this reference, [`Job`] explains what happens when a
//! handler fails, [`Enqueue`] explains job limits and ordering, and [`testing`] has helpers for
//! testing handlers.
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

/// Compiles and runs the examples in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Compiles the manual's examples, which together need every feature. `tests/newcomer.sh` builds
/// and runs those of the tutorials.
#[cfg(all(doctest, target_os = "linux", feature = "cli", feature = "otel"))]
mod manual {
    #[doc = include_str!("../docs/actors/durable.md")]
    struct ActorsDurable;
    #[doc = include_str!("../docs/actors/live.md")]
    struct ActorsLive;
    #[doc = include_str!("../docs/actors/singletons.md")]
    struct ActorsSingletons;
    #[doc = include_str!("../docs/flows/long-lived.md")]
    struct FlowsLongLived;
    #[doc = include_str!("../docs/flows/signals.md")]
    struct FlowsSignals;
    #[doc = include_str!("../docs/flows/steps.md")]
    struct FlowsSteps;
    #[doc = include_str!("../docs/flows/testing.md")]
    struct FlowsTesting;
    #[doc = include_str!("../docs/jobs/batches.md")]
    struct JobsBatches;
    #[doc = include_str!("../docs/jobs/enqueueing.md")]
    struct JobsEnqueueing;
    #[doc = include_str!("../docs/jobs/handlers.md")]
    struct JobsHandlers;
    #[doc = include_str!("../docs/jobs/idempotency.md")]
    struct JobsIdempotency;
    #[doc = include_str!("../docs/jobs/keys.md")]
    struct JobsKeys;
    #[doc = include_str!("../docs/jobs/limits.md")]
    struct JobsLimits;
    #[doc = include_str!("../docs/jobs/periodic.md")]
    struct JobsPeriodic;
    #[doc = include_str!("../docs/jobs/processes.md")]
    struct JobsProcesses;
    #[doc = include_str!("../docs/jobs/retries.md")]
    struct JobsRetries;
    #[doc = include_str!("../docs/libraries/fair.md")]
    struct LibrariesFair;
    #[doc = include_str!("../docs/libraries/passes.md")]
    struct LibrariesPasses;
    #[doc = include_str!("../docs/operating/costs.md")]
    struct OperatingCosts;
    #[doc = include_str!("../docs/operating/dashboard.md")]
    struct OperatingDashboard;
    #[doc = include_str!("../docs/operating/deploying.md")]
    struct OperatingDeploying;
    #[doc = include_str!("../docs/operating/managing.md")]
    struct OperatingManaging;
    #[doc = include_str!("../docs/operating/monitoring.md")]
    struct OperatingMonitoring;
    #[doc = include_str!("../docs/operating/tenants.md")]
    struct OperatingTenants;
    #[doc = include_str!("../docs/operating/nodes.md")]
    struct OperatingNodes;
    #[doc = include_str!("../docs/operating/payloads.md")]
    struct OperatingPayloads;
    #[doc = include_str!("../docs/operating/stores.md")]
    struct OperatingStores;
    #[doc = include_str!("../docs/operating/upgrading.md")]
    struct OperatingUpgrading;
    #[doc = include_str!("../docs/reference/encryption.md")]
    struct ReferenceEncryption;
    #[doc = include_str!("../docs/reference/settings.md")]
    struct ReferenceSettings;
    #[doc = include_str!("../docs/service/transactions.md")]
    struct ServiceTransactions;
}

pub mod actors;
pub mod admin;

pub mod encryption;
pub mod fair;
pub mod fields;
pub mod flows;
pub mod handlers;
pub mod jobs;
pub mod limits;
pub mod live;
#[cfg(feature = "logs")]
pub mod logs;
pub mod membership;
pub mod messages;
#[cfg(feature = "metrics")]
pub mod metrics;
pub mod monitoring;
#[cfg(feature = "otel")]
pub mod otel;
#[cfg(target_os = "linux")]
pub mod passes;
#[cfg(feature = "periodic")]
pub mod periodic;
pub mod setup;
pub mod sql;
pub mod stores;
pub mod testing;
#[cfg(feature = "web")]
pub mod web;

#[cfg(feature = "cli")]
mod binary;
#[cfg(feature = "cli")]
mod cli;
mod client;
#[cfg(feature = "cli")]
mod demo;
mod handle;
mod node;
mod wiring;

pub use actors::actor::{DurableActor, DurableContext, Handles};
pub use actors::singleton::{Singleton, SingletonContext};
pub use actors::singleton_message::SingletonMessage;
#[cfg(feature = "cli")]
pub use binary::run_cli;
pub use client::Client;
pub use flows::children::{Child, Children};
pub use flows::events::FirstOf;
pub use handle::MeshHandle;
pub use handlers::any_error::AnyError;
pub use handlers::app_runtime::AppRuntime;
pub use handlers::chunk::{Chunk, ChunkResult};
pub use handlers::context::{Data, JobContext};
pub use handlers::error::JobError;
pub use handlers::options::JobOptions;
#[cfg(feature = "postgres-no-provider")]
pub use handlers::transaction::PgTransaction;
pub use jobs::calls::CallError;
pub use jobs::failure::Failure;
pub use jobs::outcome::{JobFailed, Outcome};
pub use meshwork_actors::jobs::messages::OutcomeError;
pub use meshwork_actors::request::batch::{Batch, Tickets};
pub use meshwork_actors::request::enqueue::{Enqueue, EnqueueError, Job, Ticket};
pub use meshwork_actors::request::signal::{SendSignal, Signal, SignalError};
pub use meshwork_actors::runtime::overseer::StopReason;
pub use meshwork_actors::runtime::subscribers::{Delivery, Subscribe};
#[cfg(feature = "derive")]
pub use meshwork_derive::{DurableActor, Job, Signal};
pub use meshwork_protocol::id::{JobId, NodeId, Tenant};
pub use meshwork_protocol::store::StoreError;
pub use meshwork_protocol::store::limits::rules::Limit;
pub use node::{Mesh, MeshBuilder, ShutdownReport, StartError};
#[cfg(feature = "periodic")]
pub use periodic::cron::Schedule;
pub use stores::store::Store;

/// The names that a job, a flow and a durable actor need: `use meshwork::prelude::*`.
///
/// Import [`Client`], [`Tenant`] and [`JobId`] by name. Many programs have such types of their own,
/// which a second glob import would make ambiguous.
pub mod prelude {
    #[doc(no_inline)]
    pub use crate::flows::{FlowContext, StepContext};
    #[doc(no_inline)]
    pub use crate::membership::{MembershipDelivery, MembershipEvent};
    #[doc(no_inline)]
    pub use crate::setup::Placement;
    #[doc(no_inline)]
    pub use crate::{
        Batch, Data, Delivery, DurableActor, DurableContext, Enqueue, EnqueueError, FirstOf,
        Handles, Job, JobContext, JobError, JobOptions, Mesh, Outcome, OutcomeError, SendSignal,
        Signal, StartError, StopReason, Store, Subscribe, Ticket,
    };
}
