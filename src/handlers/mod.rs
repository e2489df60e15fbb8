//! The functions that run jobs, their arguments and their middleware.
//!
//! A handler takes its job first. Further arguments, such as [`JobContext`] and [`Data`], implement
//! [`FromAttempt`]. The handler's [`JobError`] and [`JobOptions`] decide whether a failed job is
//! retried.
//!
//! | To | Use |
//! |---|---|
//! | Run an async function | [`MeshBuilder::job`](crate::MeshBuilder::job) |
//! | Run code that blocks or computes | [`MeshBuilder::job_blocking`](crate::MeshBuilder::job_blocking) |
//! | Handle many jobs in one call | [`MeshBuilder::job_chunked`](crate::MeshBuilder::job_chunked) |
//! | Enqueue a follow-up job once, despite retries | [`JobContext::enqueue_detached`] |
//! | Wrap or refuse each attempt | [`Middleware`] |
//! | Only observe each attempt | [`AttemptHook`] |
//!
//! # Examples
//!
//! ```
//! use meshwork::prelude::*;
//! # #[derive(serde::Serialize, serde::Deserialize)]
//! # struct Greet(String);
//! # impl Job for Greet { const NAME: &'static str = "greet"; type Output = String; }
//!
//! struct Wording {
//!     greeting: &'static str,
//! }
//!
//! async fn greet(Greet(name): Greet, wording: Data<Wording>) -> Result<String, JobError> {
//!     Ok(format!("{}, {name}", wording.greeting))
//! }
//!
//! let node = Mesh::builder("worker-1").data(Wording { greeting: "Hello" }).job(greet);
//! ```

pub(crate) mod any_error;
pub(crate) mod app_runtime;
pub(crate) mod asynchronous;
pub(crate) mod blocking;
mod children;
pub(crate) mod chunk;
pub(crate) mod context;
pub(crate) mod encrypted;
pub(crate) mod enqueuer;
pub(crate) mod error;
pub(crate) mod hook;
pub(crate) mod late;
pub(crate) mod middleware;
pub(crate) mod not_started;
pub(crate) mod options;
pub(crate) mod output;
pub(crate) mod polling;
pub(crate) mod prerequisites;
pub(crate) mod progress;
mod runs;
pub(crate) mod serial_chunks;
pub(crate) mod shutdown;
pub(crate) mod signature;
pub(crate) mod step_scope;
pub(crate) mod store;
#[cfg(feature = "postgres-no-provider")]
pub(crate) mod transaction;

pub use meshwork_actors::jobs::hooks::AttemptResult;
pub use meshwork_actors::runtime::work::is_in_handler;
pub use meshwork_protocol::job::RetryPolicy;
pub use meshwork_protocol::job::handlers::TooManyHandlers;

pub use self::asynchronous::JobHandler;
pub use self::blocking::BlockingHandler;
pub use self::chunk::ChunkHandler;
pub use self::context::{DataType, FromAttempt};
pub use self::hook::AttemptHook;
pub use self::middleware::{Middleware, Next};
pub use self::prerequisites::{EndedJob, Prerequisites};
#[cfg(feature = "postgres-no-provider")]
#[doc(no_inline)]
pub use crate::PgTransaction;
#[doc(no_inline)]
pub use crate::{AnyError, AppRuntime, Chunk, ChunkResult, Data, JobContext, JobError, JobOptions};
