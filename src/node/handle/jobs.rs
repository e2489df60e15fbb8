//! What the operator of a service does with its jobs: finds them, reads what became of one, and gives the dead
//! another life.

use meshwork_actors::jobs::enqueue::{Job, Ticket};
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::{
    JobFilter, JobPage, JobRecord, ListJobs, ListPlace, ReadJob, Replay, StoreError,
};

use crate::node::handle::mesh::Mesh;

impl Mesh {
    /// The jobs of the store that `filter` holds for, the last that was accepted first: a page of `max`, and of 1,000
    /// at most. The next one begins at [`JobPage::next`]; it may come after a page that is short, or empty.
    ///
    /// ```
    /// use meshwork::{JobFilter, JobState, Mesh, StoreError};
    ///
    /// /// Gives all dead jobs another life, and returns how many there were.
    /// async fn retry_the_dead(mesh: &Mesh) -> Result<usize, StoreError> {
    ///     let dead = JobFilter { states: vec![JobState::Dead], ..JobFilter::default() };
    ///     let (mut retried, mut page) = (0, mesh.jobs(dead.clone(), None, 100).await?);
    ///     loop {
    ///         let jobs = page.jobs.iter().map(|job| job.id).collect();
    ///         retried += mesh.retry_all(jobs).await?.len();
    ///         let Some(next) = page.next else { return Ok(retried) };
    ///         page = mesh.jobs(dead.clone(), Some(next), 100).await?;
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn jobs(
        &self,
        filter: JobFilter,
        before: Option<ListPlace>,
        max: usize,
    ) -> Result<JobPage, StoreError> {
        self.store().call(ListJobs { filter, before, max }).await
    }

    /// All that the store knows of a job, with its arguments, its result, and the errors of its last ten attempts that
    /// did not succeed; `None` where it has no such job.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn job(&self, job: JobId) -> Result<Option<JobRecord>, StoreError> {
        self.store().call(ReadJob { job }).await
    }

    /// Gives a dead or cancelled job another life: it is due now, and has all its attempts. Returns whether it has:
    /// not where its state is another one, where the store does not know it, or where another job has its
    /// [unique key](crate::Enqueue::unique) by now.
    ///
    /// An idle node finds it within its [`poll_interval`](crate::MeshBuilder::poll_interval). Its second end is told to
    /// those who ask from now on; who has been told of the first hears no more.
    ///
    /// # Errors
    /// [`StoreError`]; whether it was done is not known then, and asking again is safe.
    pub async fn retry<J: Job>(&self, ticket: &Ticket<J>) -> Result<bool, StoreError> {
        self.retry_all(vec![ticket.id()]).await.map(|retried| !retried.is_empty())
    }

    /// Does the same with these jobs; returns those of them that have another life.
    ///
    /// # Errors
    /// As [`Mesh::retry`].
    pub async fn retry_all(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        self.store().call(Replay { jobs }).await
    }
}
