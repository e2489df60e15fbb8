//! Reads the steps of a job, and signals, rewinds and follows it, through the [`Mesh`] handle.

use futures_util::stream::BoxStream;
use meshwork_actors::admin::RewindError;
use meshwork_actors::jobs::messages::{CheckJob, OutcomeError};
use meshwork_actors::request::enqueue::{Enqueue, EnqueueError, Job, Ticket};
use meshwork_actors::request::signal::{SendSignal, SignalError};
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::{NewJob, StepRecord, StoreError};

use crate::jobs::follow::tail::{TailEvents, events};
use crate::jobs::follow::{JobUpdate, updates};
use crate::node::handle::mesh::Mesh;

impl Mesh {
    /// Sends a signal to a job, which [receives](crate::JobContext::receive) it now or later.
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
    /// let order = mesh.enqueue(Enqueue::new(&Order(7))).await?;
    /// mesh.signal(SendSignal::new(&order, &Paid { cents: 500 }).id("event-81")).await?;
    /// # Ok(()) }
    /// ```
    pub async fn signal(&self, signal: SendSignal) -> Result<JobId, SignalError> {
        crate::jobs::effects::may_send()?;
        self.admin().signal(signal).await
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
    /// prerequisites, or is debounced or at-most-once. If there is no flow, returns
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
        job: Enqueue<J>,
    ) -> Result<Ticket<J>, SignalError> {
        crate::jobs::effects::may_send()?;
        let (affinity, spec) = self.enqueuer().place(job.into_untyped()?);
        let job = NewJob { spec: spec.into(), affinity, claim: false, start: false };
        let id = job.spec.id;
        let holder = match self.check_start(&job).await {
            Ok(()) => self.admin().signal_or_start(signal, job).await?,
            Err(refusal) => self.admin().signal_or_refuse(signal, job, refusal).await?,
        };
        Ok(Ticket::of_request(id, holder))
    }

    /// Checks that `enqueue` would accept the job that `signal_or_start` may start.
    pub(crate) async fn check_start(&self, job: &NewJob) -> Result<(), EnqueueError> {
        let checked = self.enqueuer().deque.send(CheckJob((*job.spec).clone())).await;
        checked.unwrap_or(Err(EnqueueError::Stopping))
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
        self.admin().rewind(job.into(), step).await
    }

    /// Returns a stream of a job's states and progress, which ends with its outcome or an error.
    ///
    /// The job may run on any node. That node sends a notification for each start, end and progress
    /// report. Missed notifications are covered by polling the store, so the stream can skip
    /// intermediate values. To receive every value, use [`output`](Self::output).
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// use futures_util::StreamExt;
    /// use meshwork::jobs::JobUpdate;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    ///
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// # let ticket = mesh.enqueue(Enqueue::new(&Resize(7))).await?;
    /// let mut updates = mesh.follow(&ticket);
    /// while let Some(update) = updates.next().await {
    ///     if let JobUpdate::Progress(progress) = update? {
    ///         println!("{} of {}", progress.done, progress.total);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    #[doc(alias = "watch")]
    pub fn follow<J: Job<Output: Send>>(
        &self,
        ticket: &Ticket<J>,
    ) -> BoxStream<'static, Result<JobUpdate<J::Output>, OutcomeError>> {
        updates(self.tail(ticket.id(), None))
    }

    pub(crate) fn tail(&self, job: JobId, from: Option<u64>) -> TailEvents {
        events(self.poller().clone(), Some(self.live().clone()), job, from)
    }

    /// Returns the last 10 failed attempts of a job and its current or final one, oldest first.
    ///
    /// # Errors
    /// Returns [`StoreError`] if the store request fails.
    pub async fn attempts(
        &self,
        job: JobId,
    ) -> Result<Vec<crate::admin::AttemptRecord>, StoreError> {
        self.admin().attempts(job).await
    }

    /// Returns the [steps](crate::JobContext::step) that a job has stored, oldest first.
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
        self.admin().steps(job).await
    }
}
