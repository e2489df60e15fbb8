//! The [`Backend`] of a node, which enqueues through the deque and calls actors directly.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use futures_util::future::BoxFuture;
use meshwork_actors::admin::{Admin, LocalNode};
use meshwork_actors::jobs::messages::{Await, AwaitWithin, CheckJob, OutcomeError};
use meshwork_actors::live::handle::Live;
use meshwork_actors::membership::member_table::MemberTable;
use meshwork_actors::output::poller::OutputPoller;
use meshwork_actors::request::batch::{Batch, Tickets};
use meshwork_actors::request::enqueue::{EnqueueError, UntypedEnqueue};
use meshwork_actors::request::signal::{SendSignal, SignalError};
use meshwork_actors::runtime::work::{current_job, is_in_handler};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::durable::Reply;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::Recorded;
use meshwork_protocol::live::error::LiveError;
use meshwork_protocol::live::frame::LivePayload;
use meshwork_protocol::live::subject::Subject;
use meshwork_protocol::store::{BulkAction, NewJob, NodeStatus, StoreError};
use tokio::sync::{broadcast, oneshot};

use super::deadlock::DeadlockWatch;
use crate::handle::backend::Backend;
use crate::handle::stalls::StallWatch;
use crate::handle::withdraw::withdraw;
use crate::handlers::enqueuer::Enqueuer;
use crate::jobs::calls::{CallError, is_message};
use crate::jobs::follow::tail::{TailEvents, events};
use crate::monitoring::overview::Overviews;

/// The parts of a node that serve a [`MeshHandle`](crate::MeshHandle).
pub(super) struct NodeBackend {
    pub(super) store: StoreHandle,
    pub(super) local: LocalNode,
    pub(super) enqueuer: Enqueuer,
    pub(super) outcomes: Recipient<Await>,
    pub(super) outcomes_within: Recipient<AwaitWithin>,
    /// Counts the callers that await an outcome. Each holds one clone.
    pub(super) callers: Arc<()>,
    pub(super) stored_calls: broadcast::Sender<JobId>,
    pub(super) stalls: StallWatch,
    pub(super) live: Live,
    pub(super) poller: OutputPoller,
    pub(super) table: Arc<arc_swap::ArcSwap<MemberTable>>,
    pub(super) overviews: Overviews,
}

impl NodeBackend {
    pub(super) fn node_admin(&self) -> Admin<'_> {
        Admin::new(&self.store, Some(&self.local))
    }

    /// Checks that `enqueue` would accept `job`.
    pub(super) async fn check_start(&self, job: &NewJob) -> Result<(), EnqueueError> {
        let checked = self.enqueuer.deque.send(CheckJob((*job.spec).clone())).await;
        checked.unwrap_or(Err(EnqueueError::Stopping))
    }

    /// Enqueues jobs. A draining node refuses them unless `despite_drain` is set.
    async fn accept(&self, batch: Batch, despite_drain: bool) -> Result<Tickets, EnqueueError> {
        if !self.enqueuer.deque.connected() {
            return Err(EnqueueError::Stopping);
        }
        if despite_drain {
            return self.enqueuer.enqueue_batch_of_handler(batch).await;
        }
        self.enqueuer.deque.send(batch).await.unwrap_or(Err(StoreError::Stopped.into()))
    }

    /// Like `accept`, for one job. Returns the id under which the job is stored.
    async fn accept_one(
        &self,
        job: UntypedEnqueue,
        despite_drain: bool,
    ) -> Result<JobId, EnqueueError> {
        let mut batch = Batch::new();
        batch.push_untyped(job);
        Ok(self.accept(batch, despite_drain).await?.accepted()[0].id)
    }

    async fn await_job(&self, job: JobId) -> Result<Recorded, OutcomeError> {
        let _waiting = self.callers.clone();
        self.outcomes.send(Await(job)).await.unwrap_or(Err(OutcomeError::Stopped))
    }

    async fn await_within(
        &self,
        job: JobId,
        limit: Duration,
    ) -> Result<Option<Recorded>, OutcomeError> {
        let _waiting = self.callers.clone();
        let recorded = self.outcomes_within.send(AwaitWithin(job, limit)).await;
        recorded.unwrap_or(Err(OutcomeError::Stopped))
    }

    async fn call_job(&self, job: UntypedEnqueue) -> Result<Recorded, CallError> {
        // Reject an ordinary job during a drain, even from a handler. The node would not start
        // the job, so the waiting handler could hold up the drain.
        let job = self.accept_one(job, false).await?;
        _ = self.stored_calls.send(job);
        self.stalls.guard_job(job, async { Ok(self.await_job(job).await?) }).await
    }

    async fn call_actor(
        &self,
        message: UntypedEnqueue,
        is_shared: bool,
    ) -> Result<Recorded, CallError> {
        let (_waiting, handler) = is_in_handler().then(oneshot::channel::<()>).unzip();
        let stored = match self.enqueuer.call(&message, handler).await {
            Reply::Done(result) => return Ok(Recorded::Succeeded(result)),
            Reply::Stored => self.node_admin().check_id(&message).await.map(|()| message.id)?,
            Reply::Declined => self.accept_one(message, is_in_handler()).await?,
            Reply::Overloaded(waited) => {
                return Err(EnqueueError::Overloaded { tenant: message.tenant, waited }.into());
            }
            Reply::Failed(error) => return Err(EnqueueError::Store(error).into()),
        };
        _ = self.stored_calls.send(stored);
        // Most calls are answered directly, so keep this large future out of theirs.
        Box::pin(self.stalls.guard_message(
            stored,
            is_shared,
            self.await_message(stored, is_shared),
        ))
        .await
    }

    /// Awaits the reply to a stored message. If the calling job and the message are deadlocked on a
    /// limit, withdraws the message and fails. The message is not withdrawn if `is_shared` says
    /// that other producers can enqueue the same one.
    async fn await_message(&self, message: JobId, is_shared: bool) -> Result<Recorded, CallError> {
        let Some(caller) = current_job() else { return Ok(self.await_job(message).await?) };
        let mut watch = DeadlockWatch::new(self.store.clone(), &caller, message);
        let mut deadlock = None;
        loop {
            if let Some(recorded) = self.await_within(message, watch.check_delay()).await? {
                return match (recorded, deadlock) {
                    (Recorded::Cancelled, Some(limit)) => Err(CallError::Deadlock(limit)),
                    (recorded, _) => Ok(recorded),
                };
            }
            if let Some(limit) = watch.check().await {
                if is_shared || withdraw(&self.store, message).await {
                    return Err(CallError::Deadlock(limit));
                }
                // The message could not be withdrawn: it has either started, or was cancelled but
                // not deleted. Keep waiting, because its outcome distinguishes the two cases.
                deadlock = Some(limit);
            }
        }
    }
}

impl Backend for NodeBackend {
    fn admin(&self) -> Result<Admin<'_>, StoreError> {
        Ok(self.node_admin())
    }

    fn enqueue(&self, batch: Batch) -> BoxFuture<'_, Result<Tickets, EnqueueError>> {
        Box::pin(self.accept(batch, is_in_handler()))
    }

    fn outcome(
        &self,
        job: JobId,
        _: Option<&'static str>,
    ) -> BoxFuture<'_, Result<Recorded, OutcomeError>> {
        Box::pin(self.await_job(job))
    }

    fn outcome_within(
        &self,
        job: JobId,
        _: &'static str,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Option<Recorded>, OutcomeError>> {
        Box::pin(self.await_within(job, limit))
    }

    fn call(
        &self,
        job: UntypedEnqueue,
        _: &'static str,
        is_shared: bool,
    ) -> BoxFuture<'_, Result<Recorded, CallError>> {
        match is_message(&job) {
            true => Box::pin(self.call_actor(job, is_shared)),
            false => Box::pin(self.call_job(job)),
        }
    }

    fn signal_or_start(
        &self,
        signal: SendSignal,
        job: UntypedEnqueue,
    ) -> BoxFuture<'_, Result<JobId, SignalError>> {
        let (affinity, spec) = self.enqueuer.place(job);
        let job = NewJob { spec: spec.into(), affinity, claim: false, start: false };
        Box::pin(async move {
            match self.check_start(&job).await {
                Ok(()) => self.node_admin().signal_or_start(signal, job).await,
                Err(refusal) => self.node_admin().signal_or_refuse(signal, job, refusal).await,
            }
        })
    }

    fn cancel(&self, jobs: Vec<JobId>) -> BoxFuture<'_, Result<Vec<JobId>, StoreError>> {
        Box::pin(self.node_admin().apply(BulkAction::Cancel, jobs))
    }

    fn tail(&self, job: JobId, from: Option<u64>) -> TailEvents {
        events(self.poller.clone(), Some(self.live.clone()), job, from)
    }

    fn nodes(&self) -> BoxFuture<'_, Result<Vec<NodeStatus>, StoreError>> {
        Box::pin(async move {
            let mut nodes = self.node_admin().nodes().await?;
            let (members, links) = (self.table.load(), self.enqueuer.identity.links());
            for node in nodes.iter_mut().filter(|it| !links.is_unlinked(&it.node)) {
                if let Some(member) = members.get(&node.node) {
                    node.apply_gossip(member);
                }
            }
            Ok(nodes)
        })
    }

    fn live(&self) -> &Live {
        &self.live
    }

    fn check_route(&self) -> BoxFuture<'_, Result<(), LiveError>> {
        Box::pin(ready(Ok(())))
    }

    fn publish<'a>(
        &'a self,
        topic: &'a Subject,
        message: LivePayload,
    ) -> BoxFuture<'a, Result<(), LiveError>> {
        Box::pin(self.live.publish(topic, message))
    }

    fn invalidate_overview(&self) {
        self.overviews.invalidate();
    }
}
