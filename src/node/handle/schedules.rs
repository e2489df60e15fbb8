//! The methods of [`Mesh`] that list and change schedules.

use meshwork_actors::request::enqueue::Job;
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_protocol::id::{JobId, Tenant};
use meshwork_protocol::store::StoreError;

use crate::node::handle::mesh::Mesh;
use crate::periodic::admin::ScheduleAdmin;
use crate::periodic::cron::Schedule;
use crate::periodic::error::ScheduleChangeError;
use crate::periodic::query::{ScheduleCursor, ScheduleName, SchedulePage};
use crate::periodic::status::ScheduleStatus;
use crate::periodic::template::Template;

impl Mesh {
    /// Returns all schedules of the mesh, ordered by name, with their last and next runs. If there
    /// can be many, use [`schedule_page`](Self::schedule_page).
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store cannot be read.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn check(mesh: meshwork::Mesh) -> Result<(), meshwork::StoreError> {
    /// for schedule in mesh.schedules().await? {
    ///     if schedule.last_skipped_ms > schedule.last_run_ms {
    ///         println!("{} missed its last run", schedule.name);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn schedules(&self) -> Result<Vec<ScheduleStatus>, StoreError> {
        ScheduleAdmin(self.store()).list(None).await
    }

    /// Returns a page of the schedules of `tenant`, or of all tenants, ordered by tenant and name.
    ///
    /// Pass `None` as the `cursor` of the first page, and then each page's `next`. `max` is clamped to
    /// the range from 1 to 1,000. The cost does not depend on the number of other schedules.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store cannot be read.
    pub async fn schedule_page(
        &self,
        tenant: Option<&Tenant>,
        cursor: Option<ScheduleCursor>,
        max: usize,
    ) -> Result<SchedulePage, StoreError> {
        ScheduleAdmin(self.store()).page(tenant, cursor, max).await
    }

    /// Stores a schedule that enqueues a copy of `job` at each tick, until it is removed.
    ///
    /// The schedule belongs to the job's tenant. It survives restarts, and any node with the `periodic`
    /// feature runs it. It replaces that tenant's added schedule of the same name, and stays paused if
    /// the old schedule was paused. Returns `false` if the schedule already existed in this form, so it
    /// is safe to call this at every start.
    ///
    /// Each copy gets its own id and is due at its tick, regardless of the id and due time of
    /// `job`.
    ///
    /// # Errors
    ///
    /// Returns [`ScheduleChangeError`] if `name` is not 1 to 64 bytes of visible text, if a running
    /// node declares that name, or if the store fails. The job must not
    /// exceed 16 KiB as JSON, wait for other jobs, or expire at a fixed time. A cron step that
    /// exceeds its field's range, such as `*/90` for minutes, is refused unless the stored schedule
    /// already has the same expression.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use meshwork::{Enqueue, Job, Mesh, Schedule};
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Report;
    ///
    /// impl Job for Report {
    ///     const NAME: &'static str = "report";
    ///     type Output = ();
    /// }
    ///
    /// # async fn add(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let job = Enqueue::new(&Report).tenant("acme");
    /// mesh.add_schedule("weekly-report", Schedule::cron("0 6 * * MON")?, job).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn add_schedule<J: Job>(
        &self,
        name: impl AsRef<str>,
        schedule: Schedule,
        job: impl IntoEnqueue<J>,
    ) -> Result<bool, ScheduleChangeError> {
        let job = job
            .into_enqueue()
            .into_untyped()
            .map_err(|error| error.to_string())
            .and_then(Template::of);
        let job = job.map_err(ScheduleChangeError::BadJob)?;
        self.applied(ScheduleAdmin(self.store()).add(name.as_ref(), &schedule, job).await).await
    }

    /// Removes a schedule, and returns `false` if there was none. Jobs that it has enqueued stay.
    ///
    /// If several handlers have a schedule of this name, only those that no running node declares
    /// are removed.
    ///
    /// # Errors
    ///
    /// Returns [`ScheduleChangeError::Declared`] if running nodes declare every schedule of this
    /// name in their code or settings, [`ScheduleChangeError::Ambiguous`] if `name` needs a tenant, or
    /// [`ScheduleChangeError::Store`] if the store fails.
    pub async fn remove_schedule(
        &self,
        name: impl Into<ScheduleName>,
    ) -> Result<bool, ScheduleChangeError> {
        ScheduleAdmin(self.store()).remove(&name.into()).await
    }

    /// Pauses a schedule on all nodes, and returns `false` if it was already paused.
    ///
    /// Once this returns, no further tick is enqueued. The pause outlasts restarts and changes of
    /// the schedule's definition.
    ///
    /// # Errors
    ///
    /// Returns [`ScheduleChangeError`] if `name` does not identify a schedule, or the store fails.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn maintain(mesh: meshwork::Mesh) -> Result<(), meshwork::periodic::ScheduleChangeError> {
    /// mesh.pause_schedule("nightly").await?;
    /// // Do the maintenance, then make up for the run that it displaced.
    /// mesh.resume_schedule("nightly").await?;
    /// mesh.trigger_schedule("nightly").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn pause_schedule(
        &self,
        name: impl Into<ScheduleName>,
    ) -> Result<bool, ScheduleChangeError> {
        ScheduleAdmin(self.store()).set_paused(&name.into(), true).await
    }

    /// Resumes a schedule with its next tick, and returns `false` if it was not paused. The ticks
    /// during the pause are not caught up.
    ///
    /// # Errors
    ///
    /// Returns [`ScheduleChangeError`] if `name` does not identify a schedule, or the store fails.
    pub async fn resume_schedule(
        &self,
        name: impl Into<ScheduleName>,
    ) -> Result<bool, ScheduleChangeError> {
        self.applied(ScheduleAdmin(self.store()).set_paused(&name.into(), false).await).await
    }

    /// Runs a schedule once more, even if it is paused, and returns the id of the new job. If an
    /// unfinished job already holds the new job's unique key, nothing is enqueued, and the existing
    /// job's id is returned.
    ///
    /// If the schedule is declared in code, only a node with that code can create its job. This
    /// method waits up to 30 seconds for such a node if one is running. Otherwise the request stays
    /// in the store, and the returned id refers to no job until a node has enqueued it. Further
    /// requests until then return the same id.
    ///
    /// # Errors
    ///
    /// Returns [`ScheduleChangeError`] if `name` does not identify a schedule, if the node fails to
    /// create the job, or if the store fails.
    pub async fn trigger_schedule(
        &self,
        name: impl Into<ScheduleName>,
    ) -> Result<JobId, ScheduleChangeError> {
        let admin = ScheduleAdmin(self.store());
        Ok(admin.trigger(&name.into(), self.sweep_schedules(None)).await?.job())
    }

    /// Lets this node act on a successful change without waiting for its next poll.
    async fn applied<T>(
        &self,
        change: Result<T, ScheduleChangeError>,
    ) -> Result<T, ScheduleChangeError> {
        let changed = change?;
        self.sweep_schedules(None).await;
        Ok(changed)
    }
}
