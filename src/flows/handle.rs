//! The methods of [`MeshHandle`] that signal and rewind flows, and read their steps.

use meshwork_actors::admin::Rerun;
use meshwork_actors::admin::RewindError;
use meshwork_actors::request::enqueue::{Job, Ticket};
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_actors::request::signal::{SendSignal, SignalError};
use meshwork_protocol::flow::notes::Amendment;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::{StepRecord, StoreError};

use crate::MeshHandle;
use crate::jobs::effects::may_send;

impl MeshHandle {
    /// Sends a signal to a job, which [receives](crate::flows::FlowContext::receive) it now or later.
    ///
    /// Returns the id of the job once the signal is stored.
    ///
    /// # Errors
    /// Returns a [`SignalError`] if the request is invalid, if the job is unknown, has finished or has
    /// too many unread signals, or if the store fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// use meshwork::SendSignal;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Order(u64);
    /// # impl Job for Order { const NAME: &'static str = "order"; type Output = (); }
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Paid { cents: u64 }
    /// # impl meshwork::Signal for Paid { const NAME: &'static str = "paid"; }
    ///
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let order = mesh.enqueue(Order(7)).await?;
    /// mesh.signal(SendSignal::new(&order, &Paid { cents: 500 }).id("event-81")).await?;
    /// # Ok(()) }
    /// ```
    pub async fn signal(&self, signal: SendSignal) -> Result<JobId, SignalError> {
        may_send()?;
        let signal = self.parent().iter().fold(signal, |it, parent| it.or_tenant(&parent.tenant));
        self.backend.admin()?.signal(signal).await
    }

    /// Sends a signal to the flow that holds a unique key, and starts `job` if there is no such
    /// flow.
    ///
    /// The job and the signal are stored in one commit. Concurrent callers start one flow, which
    /// gets all their signals. A [repeated](SendSignal::id) signal starts nothing. The ticket
    /// refers to the flow that received the signal. If that flow is not `job`, the ticket
    /// [is a duplicate](Ticket::is_duplicate).
    ///
    /// If that flow succeeds without having read the signal, `job` starts under a new id as the
    /// flow's *successor*, and gets the signal. If several such signals are unread, only the job
    /// sent with the oldest one starts, and it gets them all in order. No successor starts if the
    /// flow dies, is cancelled, or has received no signal at all. The signals then stay
    /// undelivered.
    ///
    /// `signal` must be [addressed](SendSignal::to_unique) to the job's type and unique key. Its tenant
    /// defaults to the job's.
    ///
    /// # Errors
    ///
    /// Returns [`SignalError::Invalid`] if the job is invalid, does not match the signal's address, has
    /// prerequisites, or is debounced or at-most-once. If there is no flow, a node returns
    /// [`SignalError::Rejected`] for a job that [`enqueue`](Self::enqueue) would refuse, as for an unknown
    /// handler or an overloaded tenant. The other errors are those of [`signal`](Self::signal).
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::{SendSignal, Signal, SignalError, prelude::*};
    /// # async fn example<Chat: Job>(mesh: Mesh, chat: Chat, message: impl Signal) -> Result<(), SignalError> {
    /// let signal = SendSignal::to_unique::<Chat>("ada", &message).id("event-81");
    /// let session = mesh.signal_or_start(signal, Enqueue::new(&chat).unique("ada")).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "signal_with_start")]
    pub async fn signal_or_start<J: Job>(
        &self,
        signal: SendSignal,
        job: impl IntoEnqueue<J>,
    ) -> Result<Ticket<J>, SignalError> {
        may_send()?;
        let job = self.adopt(job).into_untyped()?;
        self.backend.admin()?.check_id(&job).await?;
        let id = job.id;
        Ok(Ticket::of_request(id, self.backend.signal_or_start(signal, job).await?))
    }

    /// Runs a flow again from `step`, by discarding that step and all that were stored after it.
    ///
    /// The flow may be waiting, halted, dead or cancelled. It becomes due at once, starts a new run
    /// with its full number of attempts, and keeps its id, keys, arguments and version. The signals
    /// that the discarded steps received become unread again, and the children attached to those
    /// steps are cancelled. The steps' side effects are not undone, and their compensations stay
    /// registered.
    ///
    /// # Errors
    ///
    /// Returns a [`RewindError`] if the flow or the step is unknown, or if the flow is running, has
    /// succeeded or cannot be [retried](Self::retry). After a store error the flow may have been
    /// rewound, so a second call could repeat the step once more.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: meshwork::Mesh, order: meshwork::JobId) -> Result<(), meshwork::flows::RewindError> {
    /// // The stored quote has expired, so every retry fails.
    /// mesh.rewind(order, "quote").await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "reset")]
    pub async fn rewind(&self, job: impl Into<JobId>, step: &str) -> Result<(), RewindError> {
        self.backend.admin()?.rewind(job.into(), step).await
    }

    /// Retries a dead or halted flow, and runs its failed `step` again. Unlike a
    /// [rewind](Self::rewind), this keeps the results of all other steps.
    ///
    /// # Errors
    ///
    /// Returns a [`RewindError`] if the flow is unknown or cannot be [retried](Self::retry), or if that
    /// step has not failed.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: meshwork::Mesh, payroll: meshwork::JobId) -> Result<(), meshwork::flows::RewindError> {
    /// mesh.retry_step(payroll, "pay supplier 2").await?;
    /// # Ok(()) }
    /// ```
    pub async fn retry_step(&self, job: impl Into<JobId>, step: &str) -> Result<(), RewindError> {
        self.backend.admin()?.rerun(job.into(), Rerun::Amended(Amendment::Reopen(step))).await
    }

    /// Retries a dead or halted flow whose code has changed. If the flow has halted because its
    /// handler did not ask for stored steps, it goes on without them.
    ///
    /// # Errors
    ///
    /// Returns a [`RewindError`] if the flow is unknown or cannot be [retried](Self::retry).
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: meshwork::Mesh, order: meshwork::JobId) -> Result<(), meshwork::flows::RewindError> {
    /// mesh.retry_accepting_changes(order).await?;
    /// # Ok(()) }
    /// ```
    pub async fn retry_accepting_changes(&self, job: impl Into<JobId>) -> Result<(), RewindError> {
        self.backend.admin()?.rerun(job.into(), Rerun::Amended(Amendment::AcceptChanges)).await
    }

    /// Returns the [steps](crate::flows::FlowContext::step) that a job has stored, oldest first.
    ///
    /// The list is empty if the job has no steps or is not in the store.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn show(mesh: meshwork::Mesh, job: meshwork::JobId) -> Result<(), meshwork::StoreError> {
    /// for step in mesh.steps(job).await? {
    ///     println!("{} in attempt {}: {:?}", step.name, step.attempt, step.result);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn steps(&self, job: JobId) -> Result<Vec<StepRecord>, StoreError> {
        self.backend.admin()?.steps(job).await
    }
}
