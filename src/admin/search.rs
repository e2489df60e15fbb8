//! The methods of [`MeshHandle`] that search jobs, run them early and delete them.

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::{BulkAction, JobQuery, SearchCursor, SearchPage, StoreError};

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
