//! Finding and inspecting stored jobs, and managing queues and tenants.
//!
//! | To | Call | It returns |
//! |---|---|---|
//! | Find jobs | [`Mesh::search`](crate::MeshHandle::search) | pages of [`FoundJob`] |
//! | Read everything about one job | [`Mesh::job_details`](crate::MeshHandle::job_details) | [`JobDetails`] |
//! | Check the states of many known ids | [`Mesh::lookup`](crate::MeshHandle::lookup) | a [`JobRow`] each |
//! | Change a priority, queue or start time | [`Mesh::update_jobs`](crate::MeshHandle::update_jobs) | [`BulkProgress`] |
//! | See the backlog | [`Mesh::queues`](crate::MeshHandle::queues) | a [`QueueStatus`] each |
//!
//! A [`Client`](crate::Client) has the same methods. [`JobStatus`] is the status that searches and the
//! dashboard use, and [`JobState`] is the coarser state in the store.
//!
//! # Examples
//!
//! ```
//! use meshwork::admin::{JobQuery, JobStatus};
//!
//! # async fn retry(mesh: &meshwork::Mesh) -> Result<(), meshwork::StoreError> {
//! let mut dead = JobQuery::default();
//! dead.statuses = vec![JobStatus::Dead];
//! let page = mesh.search(&dead, None, 100).await?;
//! mesh.retry_all(page.jobs.iter().map(|job| job.id).collect()).await?;
//! # Ok(())
//! # }
//! ```

mod jobs;
mod nodes;
mod search;
mod tenants;

pub use meshwork_actors::admin::QueueError;
pub use meshwork_protocol::job::JobState;
pub use meshwork_protocol::job::obstacle::Obstacle;
pub use meshwork_protocol::store::erasure::{EraseError, Erased};
pub use meshwork_protocol::store::inspect::search::{
    BadCursor, BulkProgress, FoundJob, JobQuery, SearchCursor, SearchPage, SkippedJob,
};
pub use meshwork_protocol::store::inspect::status::{JobStatus, UnknownStatus};
pub use meshwork_protocol::store::inspect::waits::WaitReason;
pub use meshwork_protocol::store::jobs::attempts::AttemptRecord;
pub use meshwork_protocol::store::jobs::update::JobUpdate;
pub use meshwork_protocol::store::nodes::recovery::Charges;
pub use meshwork_protocol::store::{
    AttemptError, Counts, JobDetails, JobRow, JobSummary, QueueStatus, UnservedHandler,
};
pub use meshwork_protocol::wire::survey::JobScope;
