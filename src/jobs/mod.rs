//! Enqueueing jobs and awaiting their outcomes.
//!
//! A [`Job`] is a serializable value. [`Enqueue`] adds options to a job. Enqueueing returns a
//! [`Ticket`], which you use to await the job's [`Outcome`]. The code that runs a job is a
//! [handler](crate::handlers).
//!
//! | To | Use |
//! |---|---|
//! | Store a job | [`Mesh::enqueue`](crate::MeshHandle::enqueue) |
//! | Store a job and wait for its result | [`Mesh::call`](crate::MeshHandle::call) |
//! | Store several jobs atomically, or with dependencies | [`Batch`] |
//! | Store a job in your own transaction | [`sql`](crate::sql) |
//! | Store a job without running a node | [`Client`](crate::Client) |
//! | Store a job that has no Rust type | [`UntypedEnqueue`] |
//! | Receive a job's progress | [`Mesh::follow`](crate::MeshHandle::follow) |
//!
//! # Examples
//!
//! ```
//! use meshwork::prelude::*;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Export(u64);
//!
//! impl Job for Export {
//!     const NAME: &'static str = "export";
//!     type Output = String;
//! }
//!
//! async fn export(mesh: &Mesh) -> Result<String, Box<dyn std::error::Error>> {
//!     let ticket = mesh.enqueue(Enqueue::new(&Export(7)).queue("reports")).await?;
//!     Ok(mesh.outcome(&ticket).await?.into_result()?)
//! }
//! ```

pub(crate) mod calls;
pub(crate) mod effects;
pub(crate) mod failure;
pub(crate) mod follow;
pub(crate) mod outcome;

pub use meshwork_actors::request::batch::Place;
pub use meshwork_actors::request::enqueue::{Accepted, UntypedEnqueue};
pub use meshwork_actors::request::into_enqueue::IntoEnqueue;
pub use meshwork_protocol::id::{HandlerName, NameError, QueueName};
pub use meshwork_protocol::job::metadata::{Metadata, MetadataError};
pub use meshwork_protocol::job::progress::Progress;
pub use meshwork_protocol::job::retries::UNCOUNTED;
pub use meshwork_protocol::job::trace::TraceContext;
pub use meshwork_protocol::job::{Due, Overrides, Prerequisite, Recorded};
pub use meshwork_protocol::options::EnqueueOptions;
pub use meshwork_protocol::store::jobs::debounce::DebounceError;
pub use meshwork_protocol::store::jobs::identity::IdTaken;

pub use self::follow::JobUpdate;
#[doc(no_inline)]
pub use crate::{
    Batch, Enqueue, EnqueueError, Failure, Job, JobFailed, JobId, Outcome, OutcomeError, Ticket,
    Tickets,
};
