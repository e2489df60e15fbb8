//! [`MeshHandle`], which has the methods that a node and a client share.
//!
//! Most methods only translate to [`Admin`](meshwork_actors::admin::Admin). [`Backend`] has the
//! operations in which a node and a client differ. The methods of each topic are in its module,
//! such as `admin`, `flows` and `actors`.

pub(crate) mod backend;
mod enqueue;
pub(crate) mod stalls;
pub(crate) mod withdraw;

use std::fmt;
use std::sync::Arc;

use meshwork_actors::live::handle::Live;
use meshwork_actors::request::enqueue::{Enqueue, Job};
use meshwork_actors::request::enqueue::{EnqueueError, UntypedEnqueue};
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_actors::runtime::work::current_job;
use meshwork_protocol::job::JobSpec;

use self::backend::Backend;

/// A handle that enqueues, awaits and manages jobs, through either a node or a client.
///
/// [`Mesh`](crate::Mesh) and [`Client`](crate::Client) dereference to this type, so both have all of
/// its methods. Use it in code that should work with either: a function takes `&MeshHandle`, and a
/// struct stores the result of `into()`.
///
/// The handle is cheap to clone. Its futures are `Send` and run on any tokio runtime that has a
/// timer.
///
/// # Examples
///
/// ```
/// use meshwork::{Client, MeshHandle, prelude::*};
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Welcome(u64);
/// # impl Job for Welcome { const NAME: &'static str = "welcome"; type Output = (); }
///
/// async fn sign_up(jobs: &MeshHandle, user: u64) -> Result<(), EnqueueError> {
///     jobs.enqueue(Welcome(user)).await?;
///     Ok(())
/// }
///
/// # async fn example(mesh: Mesh, client: Client) -> Result<(), EnqueueError> {
/// sign_up(&mesh, 7).await?;
/// sign_up(&client, 8).await?;
/// let owned: MeshHandle = client.into();
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct MeshHandle {
    pub(crate) backend: Arc<dyn Backend>,
    /// The job whose handler got this handle from its context. It stands in for the current job in
    /// the tasks and threads that the handler spawns.
    pub(crate) job: Option<Arc<JobSpec>>,
    /// Set if that job is a flow.
    pub(crate) check: Option<Arc<RequestCheck>>,
}

/// Decides whether a handle may enqueue a job.
pub(crate) type RequestCheck = dyn Fn(&UntypedEnqueue) -> Result<(), EnqueueError> + Send + Sync;

impl MeshHandle {
    pub(crate) fn new(backend: Arc<dyn Backend>) -> Self {
        Self { backend, job: None, check: None }
    }

    /// Returns the job whose tenant and priority the work sent through this handle inherits.
    pub(crate) fn parent(&self) -> Option<Arc<JobSpec>> {
        current_job().map(|it| it.spec.clone()).or_else(|| self.job.clone())
    }

    pub(crate) fn check<'a>(
        &self,
        jobs: impl IntoIterator<Item = &'a UntypedEnqueue>,
    ) -> Result<(), EnqueueError> {
        self.check.as_deref().map_or(Ok(()), |check| jobs.into_iter().try_for_each(check))
    }

    /// Makes `job` inherit from the [parent](Self::parent), if there is one.
    pub(crate) fn adopt<J: Job>(&self, job: impl IntoEnqueue<J>) -> Enqueue<J> {
        self.parent().iter().fold(job.into_enqueue(), |job, parent| job.descend_from(parent))
    }

    /// Returns the untyped handle to the subscriptions.
    #[doc(hidden)]
    pub fn live(&self) -> &Live {
        self.backend.live()
    }

    /// Reports a change that the next overview must show, if `has_changed` is set. Returns
    /// `has_changed`.
    pub(crate) fn invalidate_overview_if(&self, has_changed: bool) -> bool {
        if has_changed {
            self.backend.invalidate_overview();
        }
        has_changed
    }
}

impl fmt::Debug for MeshHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MeshHandle").finish_non_exhaustive()
    }
}
