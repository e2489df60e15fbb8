//! The enqueue path shared by the `Mesh` handle and by handlers that enqueue follow-up jobs.

use std::sync::Arc;

use actix::prelude::*;
use meshwork_actors::durable::messages::CallActor;
use meshwork_actors::jobs::deque_owner::DequeOwner;
use meshwork_actors::request::batch::{Batch, BatchOfHandler, Tickets};
use meshwork_actors::request::enqueue::{
    Enqueue, EnqueueError, Job, OfHandler, Ticket, UntypedEnqueue,
};
use meshwork_actors::store::messages::StoreRecipient;
use meshwork_protocol::durable::Reply;
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::store::{CheckCosts, ReadIdentities, ReadPrerequisites, StoreError};
use tokio::sync::oneshot;

/// The handles needed to enqueue jobs on a node. Handlers get it from their attempt's extensions.
#[derive(Clone)]
pub(crate) struct Enqueuer {
    pub(crate) deque: Addr<DequeOwner>,
    pub(crate) host: Recipient<CallActor>,
    /// Reads the outcomes of a job's prerequisites from the store.
    pub(crate) prerequisites: StoreRecipient<ReadPrerequisites>,
    pub(crate) identities: StoreRecipient<ReadIdentities>,
    pub(crate) costs: StoreRecipient<CheckCosts>,
    pub(crate) identity: Arc<meshwork_actors::runtime::identity::Identity>,
    pub(crate) ring: Arc<arc_swap::ArcSwap<meshwork_protocol::membership::hash_ring::HashRing>>,
    /// The node's handlers, with the defaults of their jobs.
    pub(crate) registered: HandlerSet,
    /// The PostgreSQL schema of the store.
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) schema: Arc<str>,
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) payload_keys: Option<meshwork_protocol::payload::PayloadKeys>,
}

impl Enqueuer {
    /// Sends a message to `ActorHost`, and awaits the reply. See [`CallActor`] for `handler`.
    pub(crate) async fn call(
        &self,
        job: &UntypedEnqueue,
        handler: Option<oneshot::Receiver<()>>,
    ) -> Reply {
        let (caller, reply) = oneshot::channel();
        match self.host.try_send(CallActor(job.clone(), caller, handler)) {
            Ok(()) => {}
            Err(SendError::Full(call)) => drop(self.host.send(call).await),
            Err(SendError::Closed(_)) => return Reply::Declined,
        }
        reply.await.unwrap_or(Reply::Failed(StoreError::Stopped))
    }

    /// Enqueues a job on behalf of a handler. This also works while the node shuts down.
    pub(crate) async fn enqueue_of_handler<J: Job>(
        &self,
        job: Enqueue<J>,
    ) -> Result<Ticket<J>, EnqueueError> {
        self.deque.send(OfHandler(job)).await.unwrap_or(Err(StoreError::Stopped.into()))
    }

    /// Enqueues a batch on behalf of a handler, even while the node shuts down.
    pub(crate) async fn enqueue_batch_of_handler(
        &self,
        batch: Batch,
    ) -> Result<Tickets, EnqueueError> {
        self.deque.send(BatchOfHandler(batch)).await.unwrap_or(Err(StoreError::Stopped.into()))
    }

    /// Enqueues a batch in the caller's transaction.
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) async fn enqueue_batch_in(
        &self,
        client: &tokio_postgres::Client,
        batch: Batch,
    ) -> Result<Tickets, EnqueueError> {
        let place = |request| self.place_encrypted(request);
        meshwork_actors::store::postgres::insert_batch(client, &self.schema, batch, place).await
    }

    /// Enqueues a job in the caller's transaction.
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) async fn enqueue_in<J: Job>(
        &self,
        client: &impl tokio_postgres::GenericClient,
        job: Enqueue<J>,
    ) -> Result<Ticket<J>, EnqueueError> {
        let request = job.into_untyped()?;
        let is_chosen = request.has_chosen_id();
        let (affinity, spec) = self.place_encrypted(request);
        // If another job holds the unique key, this returns that job's id.
        let id = meshwork_actors::store::postgres::insert(
            client,
            &self.schema,
            &affinity,
            &spec,
            is_chosen,
        )
        .await?;
        Ok(Ticket::of_request(spec.id, id))
    }

    /// Like [`place`](Self::place), for a job that does not pass through the node's store handle.
    #[cfg(feature = "postgres-no-provider")]
    fn place_encrypted(
        &self,
        request: UntypedEnqueue,
    ) -> (meshwork_protocol::id::NodeId, meshwork_protocol::job::JobSpec) {
        let (affinity, mut job) = self.place(request);
        self.payload_keys.iter().for_each(|keys| keys.encrypt_job(&mut job));
        (affinity, job)
    }

    /// Converts a request into its affinity and its job, for insertion in a transaction.
    pub(crate) fn place(
        &self,
        request: UntypedEnqueue,
    ) -> (meshwork_protocol::id::NodeId, meshwork_protocol::job::JobSpec) {
        use meshwork_actors::runtime::clock::unix_ms;

        let (me, ring) = (&self.identity.node, self.ring.load());
        let owner = request.key.as_deref().and_then(|key| ring.owner_of(key));
        let job = self.registered.apply_defaults(request.into_detached_job(me, unix_ms()));
        (owner.unwrap_or(me).clone(), job)
    }
}
