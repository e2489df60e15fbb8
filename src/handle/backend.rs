//! [`Backend`], the operations in which a node and a client differ.

use std::time::Duration;

use futures_util::future::BoxFuture;
use meshwork_actors::admin::Admin;
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::live::handle::Live;
use meshwork_actors::request::batch::{Batch, Tickets};
use meshwork_actors::request::enqueue::{EnqueueError, UntypedEnqueue};
use meshwork_actors::request::signal::{SendSignal, SignalError};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::Recorded;
use meshwork_protocol::live::error::LiveError;
use meshwork_protocol::live::frame::LivePayload;
use meshwork_protocol::live::subject::Subject;
use meshwork_protocol::store::{NodeStatus, StoreError};

use crate::jobs::calls::CallError;
use crate::jobs::follow::tail::TailEvents;

/// A node, which works through its actors, or a client, which has only the store.
///
/// The operations are untyped and their futures are boxed, so they are compiled once, in this crate.
pub(crate) trait Backend: Send + Sync {
    /// Returns the actions and queries of operators. Fails if a client is closed.
    fn admin(&self) -> Result<Admin<'_>, StoreError>;

    /// Stores all jobs of a batch, or none.
    fn enqueue(&self, batch: Batch) -> BoxFuture<'_, Result<Tickets, EnqueueError>>;

    /// Waits for a job to finish. `handler` is the job's handler, if the caller knows it.
    fn outcome(
        &self,
        job: JobId,
        handler: Option<&'static str>,
    ) -> BoxFuture<'_, Result<Recorded, OutcomeError>>;

    /// Waits up to `limit` for a job of `handler` to finish.
    fn outcome_within(
        &self,
        job: JobId,
        handler: &'static str,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Option<Recorded>, OutcomeError>>;

    /// Sends a job of `handler` and waits for it to finish. `is_shared` says that other producers can
    /// enqueue the same job, so it must not be withdrawn.
    fn call(
        &self,
        job: UntypedEnqueue,
        handler: &'static str,
        is_shared: bool,
    ) -> BoxFuture<'_, Result<Recorded, CallError>>;

    /// Signals a flow or starts `job`, and returns the id of the flow that has the signal.
    fn signal_or_start(
        &self,
        signal: SendSignal,
        job: UntypedEnqueue,
    ) -> BoxFuture<'_, Result<JobId, SignalError>>;

    /// Cancels jobs, answers the callers that await them, and returns those that had not finished.
    fn cancel(&self, jobs: Vec<JobId>) -> BoxFuture<'_, Result<Vec<JobId>, StoreError>>;

    /// Returns the changes of a job, with its output from the offset `from`.
    fn tail(&self, job: JobId, from: Option<u64>) -> TailEvents;

    /// Lists the nodes.
    fn nodes(&self) -> BoxFuture<'_, Result<Vec<NodeStatus>, StoreError>>;

    /// Returns the subscriptions.
    fn live(&self) -> &Live;

    /// Checks that the messages of topics can arrive.
    fn check_route(&self) -> BoxFuture<'_, Result<(), LiveError>>;

    /// Sends a message to the subscribers of a topic.
    fn publish<'a>(
        &'a self,
        topic: &'a Subject,
        message: LivePayload,
    ) -> BoxFuture<'a, Result<(), LiveError>>;

    /// Discards the cached overview of the mesh, if there is one.
    fn invalidate_overview(&self);
}
