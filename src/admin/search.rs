//! The methods of [`MeshHandle`] that search jobs, update them, run them early and delete them.

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::{
    BulkAction, BulkProgress, JobQuery, JobUpdate, SearchCursor, SearchPage, StoreError,
};

use crate::MeshHandle;

impl MeshHandle {
    /// Returns one page of the jobs that match `query`.
    ///
    /// A page holds at most `max` jobs, and never more than 1,000. Pass `None` as `cursor` for the
    /// first page, and [`SearchPage::next`] for the following one. A call searches for about 150 ms,
    /// so a short or empty page is not necessarily the last.
    ///
    /// The newest job comes first, unless the query names statuses and `Succeeded` is not among
    /// them. Such a query reads only the indexes of those statuses, which is fast in a store of any
    /// size. It returns retrying, dead and cancelled jobs newest first, then waiting jobs by handler
    /// and queue, and then the jobs that nodes hold. A job that changes its status between two
    /// pages can be missed or appear twice.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if a store request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::admin::{JobQuery, JobStatus};
    /// use meshwork::{Mesh, StoreError};
    ///
    /// /// Requeues the dead jobs whose arguments mention a customer.
    /// async fn retry_customer(mesh: &Mesh, email: &str) -> Result<(), StoreError> {
    ///     let mut query = JobQuery::default();
    ///     query.statuses = vec![JobStatus::Dead];
    ///     query.arguments = Some(email.into());
    ///     let mut cursor = None;
    ///     loop {
    ///         let page = mesh.search(&query, cursor, 100).await?;
    ///         mesh.retry_all(page.jobs.iter().map(|job| job.id).collect()).await?;
    ///         cursor = page.next;
    ///         if cursor.is_none() {
    ///             return Ok(());
    ///         }
    ///     }
    /// }
    /// ```
    pub async fn search(
        &self,
        query: &JobQuery,
        cursor: Option<SearchCursor>,
        max: usize,
    ) -> Result<SearchPage, StoreError> {
        self.backend.admin()?.search(query, cursor, max).await
    }

    /// Makes delayed, snoozed and retrying jobs due at once, and returns the ids of those jobs.
    ///
    /// A job keeps its attempt count, its expiry and its dependants. The call also ends the quiet
    /// period of a debounced job, and the [sleep](crate::flows::FlowContext::sleep) of a job with steps.
    /// An idle node starts the jobs without waiting for its next poll. Limits and paused queues still
    /// apply.
    ///
    /// A job is left unchanged if it is due, running or finished. It is also left unchanged if it
    /// waits for a prerequisite, or for another job with its serial key or debounce key. A flow is
    /// left unchanged if it waits only for a signal or for children, and not for a sleep.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if a store request fails. Some of the jobs may have become due, and it
    /// is safe to call this again.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: &meshwork::Mesh, job: meshwork::JobId) -> Result<(), meshwork::StoreError> {
    /// // The mail server is back, so the job need not wait for the end of its backoff.
    /// let is_due = !mesh.run_now(vec![job]).await?.is_empty();
    /// # Ok(()) }
    /// ```
    pub async fn run_now(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        self.backend.admin()?.apply_all(BulkAction::RunNow, jobs).await
    }

    /// Changes the priority, queue or start time of jobs that are due, scheduled or retrying.
    ///
    /// Each job gets all of the new values or none. It keeps its attempts, its expiry, its
    /// prerequisites and its turn in its serial key. A node that has claimed the job loses that
    /// claim. A job that has the values already counts as changed.
    ///
    /// The result gives the reason for each skipped job, and has no cursor. These jobs are skipped:
    ///
    /// - running, finished and unknown jobs, the messages and timers of actors, and debounced jobs
    ///   that a newer one has replaced
    /// - if the update has a start time: debounced jobs, halted flows, flows that have stored a
    ///   step, and jobs that would expire first
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if a store request fails. Some of the jobs may have been updated, and
    /// it is safe to call this again.
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::admin::JobUpdate;
    ///
    /// # async fn example(mesh: &meshwork::Mesh, job: meshwork::JobId) -> Result<(), meshwork::StoreError> {
    /// let done = mesh.update_jobs(vec![job], &JobUpdate::new().priority(10)).await?;
    /// for skipped in done.skipped_jobs {
    ///     println!("{} keeps its priority: {:?}", skipped.id, skipped.reason);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn update_jobs(
        &self,
        jobs: Vec<JobId>,
        update: &JobUpdate,
    ) -> Result<BulkProgress, StoreError> {
        let (admin, action) = (self.backend.admin()?, BulkAction::Update(update));
        let mut progress = BulkProgress::default();
        progress.add(&jobs, &admin.apply_all(action, jobs.clone()).await?);
        // The changes are committed, so they are reported even if the reasons cannot be read.
        admin.explain_progress(action, &mut progress).await.unwrap_or_default();
        Ok(progress)
    }

    /// Like [`update_jobs`](Self::update_jobs), for the waiting jobs that match `query`.
    ///
    /// A call works for about a second. Pass `None` as `cursor` at first, and then
    /// [`BulkProgress::next`] until that is `None`. A delay counts from the first call, and jobs that
    /// are enqueued after it are left alone. Jobs that have the new values already are not counted.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if a store request fails. Some of the jobs may have been updated, and
    /// it is safe to call this again with the same cursor.
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::admin::{JobQuery, JobUpdate};
    ///
    /// # async fn example(mesh: &meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut query = JobQuery::default();
    /// query.tenant = Some("acme".parse()?);
    /// let update = JobUpdate::new().priority(-1);
    /// let mut progress = mesh.update_matching(&query, &update, None).await?;
    /// while progress.next.is_some() {
    ///     progress = mesh.update_matching(&query, &update, progress.next).await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn update_matching(
        &self,
        query: &JobQuery,
        update: &JobUpdate,
        cursor: Option<SearchCursor>,
    ) -> Result<BulkProgress, StoreError> {
        self.backend.admin()?.update_matching(query, update, cursor).await
    }

    /// Deletes jobs with their results, errors and steps, and returns the ids of the deleted jobs.
    ///
    /// A job that has not started is [cancelled](Self::cancel) first, with the usual effects on its
    /// dependants. A running job is left alone. If an unfinished dependant may still read a job's
    /// outcome, that job is cancelled if necessary, but stays in the store.
    ///
    /// The outcome of a deleted job can no longer be read. Give a replacement a new id, because a
    /// job with the same id repeats the deleted job's [fencing tokens](crate::JobContext::fencing_token).
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if a store request fails. Some of the jobs may have been cancelled or
    /// deleted, and it is safe to call this again.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: &meshwork::Mesh, job: meshwork::JobId) -> Result<(), meshwork::StoreError> {
    /// if mesh.delete_jobs(vec![job]).await?.is_empty() {
    ///     println!("{job} is running, still needed or unknown");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn delete_jobs(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        self.backend.admin()?.apply_all(BulkAction::Delete, jobs).await
    }
}
