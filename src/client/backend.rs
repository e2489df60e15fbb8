//! The [`Backend`] of a client, which does everything through the store.

use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_rt::time::timeout;
use futures_util::future::BoxFuture;
use meshwork_actors::admin::Admin;
use meshwork_actors::jobs::detached::Placer;
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::live::handle::Live;
use meshwork_actors::request::batch::{Batch, Tickets};
use meshwork_actors::request::enqueue::{EnqueueError, UntypedEnqueue};
use meshwork_actors::request::signal::{SendSignal, SignalError};
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::Recorded;
use meshwork_protocol::live::error::LiveError;
use meshwork_protocol::live::frame::LivePayload;
use meshwork_protocol::live::subject::Subject;
use meshwork_protocol::store::{BulkAction, Leases, NodeStatus, StoreError};
use tokio::sync::{Mutex, oneshot};

use super::connection::ClientConnection;
use super::outcomes::Stored;
use crate::handle::backend::Backend;
use crate::jobs::calls::{CallError, is_message};
use crate::jobs::follow::tail::{TailEvents, events};

/// How long the list of nodes is used for placing jobs before it is read again.
const NODES_FRESH_FOR: Duration = Duration::from_secs(1);

/// The age below which a job counts as just enqueued, judged by the timestamp in its id. Such a job
/// is unlikely to have finished, so its outcome is not looked up immediately.
const NEW_FOR_MS: u64 = 25;

/// The state that all clones of a client share.
pub(super) struct ClientBackend {
    pub(super) connection: ClientConnection,
    /// The `Placer` that assigns new jobs to nodes, and the time at which its list of nodes was
    /// read.
    placer: Mutex<(Arc<Placer>, Instant)>,
}

impl ClientBackend {
    pub(super) async fn new(connection: ClientConnection) -> Result<Self, StoreError> {
        let placer = Arc::new(Placer::new(connection.store.call(Leases).await?));
        Ok(Self { connection, placer: Mutex::new((placer, Instant::now())) })
    }

    fn open_store(&self) -> Result<&StoreHandle, StoreError> {
        match self.connection.is_closed() {
            true => Err(StoreError::Stopped),
            false => Ok(&self.connection.store),
        }
    }

    /// Returns a `Placer` with a recent list of nodes. When the list is stale, one caller rereads
    /// it while the others keep using the old one.
    async fn placer(&self) -> Result<Arc<Placer>, StoreError> {
        {
            let (placer, read_at) = &mut *self.placer.lock().await;
            if read_at.elapsed() < NODES_FRESH_FOR {
                return Ok(placer.clone());
            }
            *read_at = Instant::now();
        }
        let placer = Arc::new(Placer::new(self.open_store()?.call(Leases).await?));
        self.placer.lock().await.0 = placer.clone();
        Ok(placer)
    }

    /// Stores the job of a call, if possible so that the node which finishes it notifies this client.
    async fn store_call(
        &self,
        batch: Batch,
        handler: &'static str,
    ) -> Result<(JobId, Stored), EnqueueError> {
        let Some(name) = self.connection.reachable_name() else {
            return Ok((self.enqueue(batch).await?.accepted()[0].id, Stored::JustNow(handler)));
        };
        let tickets = self.placer().await?.enqueue_from(name, self.open_store()?, batch).await?;
        let job = &tickets.accepted()[0];
        Ok((job.id, if job.duplicate { Stored::Earlier } else { Stored::AsCall }))
    }

    async fn await_job(&self, job: JobId, stored: Stored) -> Result<Recorded, OutcomeError> {
        let (caller, recorded) = oneshot::channel();
        let awaits = &self.connection.awaits;
        awaits.send((job, stored, caller)).await.map_err(|_| OutcomeError::Stopped)?;
        recorded.await.unwrap_or(Err(OutcomeError::Stopped))
    }
}

impl Backend for ClientBackend {
    fn admin(&self) -> Result<Admin<'_>, StoreError> {
        Ok(Admin::new(self.open_store()?, None))
    }

    fn enqueue(&self, batch: Batch) -> BoxFuture<'_, Result<Tickets, EnqueueError>> {
        Box::pin(async move { self.placer().await?.enqueue(self.open_store()?, batch).await })
    }

    fn outcome(
        &self,
        job: JobId,
        handler: Option<&'static str>,
    ) -> BoxFuture<'_, Result<Recorded, OutcomeError>> {
        let is_new = unix_ms().abs_diff(job.unix_ms()) < NEW_FOR_MS;
        let stored = handler.filter(|_| is_new).map_or(Stored::Earlier, Stored::JustNow);
        Box::pin(self.await_job(job, stored))
    }

    fn outcome_within(
        &self,
        job: JobId,
        handler: &'static str,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Option<Recorded>, OutcomeError>> {
        let outcome = timeout(limit, self.outcome(job, Some(handler)));
        Box::pin(async move { outcome.await.ok().transpose() })
    }

    fn call(
        &self,
        job: UntypedEnqueue,
        handler: &'static str,
        is_shared: bool,
    ) -> BoxFuture<'_, Result<Recorded, CallError>> {
        let (is_message, mut batch) = (is_message(&job), Batch::new());
        batch.push_untyped(job);
        Box::pin(async move {
            let (job, stored) = self.store_call(batch, handler).await?;
            let reply = async { Ok(self.await_job(job, stored).await?) };
            match is_message {
                true => self.connection.stalls.guard_message(job, is_shared, reply).await,
                false => self.connection.stalls.guard_job(job, reply).await,
            }
        })
    }

    fn signal_or_start(
        &self,
        signal: SendSignal,
        job: UntypedEnqueue,
    ) -> BoxFuture<'_, Result<JobId, SignalError>> {
        Box::pin(async move {
            let job = self.placer().await?.place(job)?;
            self.admin()?.signal_or_start(signal, job).await
        })
    }

    fn cancel(&self, jobs: Vec<JobId>) -> BoxFuture<'_, Result<Vec<JobId>, StoreError>> {
        Box::pin(async move {
            let cancelled = self.admin()?.apply(BulkAction::Cancel, jobs).await?;
            for job in &cancelled {
                // Notify the callers that await this job. If the channel is full, they get the
                // outcome from the next poll instead.
                let _ = self.connection.cancelled.try_send(*job);
            }
            Ok(cancelled)
        })
    }

    fn tail(&self, job: JobId, from: Option<u64>) -> TailEvents {
        match self.open_store() {
            Ok(_) => events(self.connection.poller.clone(), Some(self.live().clone()), job, from),
            Err(_) => Box::pin(futures_util::stream::iter([Err(OutcomeError::Stopped)])),
        }
    }

    fn nodes(&self) -> BoxFuture<'_, Result<Vec<NodeStatus>, StoreError>> {
        Box::pin(async move { self.admin()?.nodes().await })
    }

    fn live(&self) -> &Live {
        &self.connection.live.live
    }

    fn check_route(&self) -> BoxFuture<'_, Result<(), LiveError>> {
        Box::pin(self.connection.live.check_route())
    }

    fn publish<'a>(
        &'a self,
        topic: &'a Subject,
        message: LivePayload,
    ) -> BoxFuture<'a, Result<(), LiveError>> {
        Box::pin(self.connection.live.publish(topic, message))
    }

    fn invalidate_overview(&self) {}
}
