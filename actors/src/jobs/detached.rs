//! Enqueues jobs from a process that is not a node, such as a client or the command line.

use meshwork_protocol::id::{Generation, NodeId, Owner};
use meshwork_protocol::membership::hash_ring::{HashRing, VIRTUAL_NODES};
use meshwork_protocol::store::{Insert, LeaseRow, NewJob};

use crate::request::batch::{Batch, Tickets};
use crate::request::checks::{checked_job, checked_requests};
use crate::request::chosen_ids::ChosenIds;
use crate::request::enqueue::{Accepted, EnqueueError, UntypedEnqueue};
use crate::runtime::clock::unix_ms;
use crate::store::messages::StoreHandle;

/// Returns the placeholder origin of jobs that were enqueued without a node.
pub fn origin() -> NodeId {
    NodeId::new("(enqueue)").expect("visible text")
}

/// Chooses the preferred node of each job among the nodes that hold a lease.
///
/// The choice ignores the nodes' handlers and queues, and assumes the default number of points on the
/// hash ring. A wrong choice only delays a job until another node claims it.
#[derive(Debug)]
pub struct Placer {
    origin: NodeId,
    ring: HashRing,
}

impl Placer {
    /// Creates a placer for the nodes of `leases`.
    pub fn new(leases: Vec<LeaseRow>) -> Self {
        let nodes = leases.into_iter().map(|lease| lease.owner.node);
        Self { origin: origin(), ring: HashRing::from_members(nodes, VIRTUAL_NODES) }
    }

    /// Returns the placeholder owner under which the jobs are inserted. It has no lease.
    pub fn owner(&self) -> Owner {
        Owner { node: self.origin.clone(), generation: Generation::default() }
    }

    /// Converts a request into the job to insert.
    ///
    /// # Errors
    ///
    /// Returns an [`EnqueueError`] if the job exceeds a limit.
    pub fn place(&self, request: UntypedEnqueue) -> Result<NewJob, EnqueueError> {
        self.place_from(&self.origin, request)
    }

    fn place_from(&self, origin: &NodeId, request: UntypedEnqueue) -> Result<NewJob, EnqueueError> {
        let spec = checked_job(request.into_detached_job(origin, unix_ms()))?;
        // A job without a routing key is placed by its id.
        let owner = match &spec.key {
            Some(key) => self.ring.owner_of(key),
            None => self.ring.owner_of(&spec.id.to_string()),
        };
        let affinity = owner.unwrap_or(&self.origin).clone();
        Ok(NewJob { spec: spec.into(), affinity, claim: false, start: false })
    }

    /// Stores all jobs of a batch, or none.
    ///
    /// # Errors
    ///
    /// Returns an [`EnqueueError`] if a job is invalid, the batch is too large or the store fails.
    pub async fn enqueue(
        &self,
        store: &StoreHandle,
        batch: Batch,
    ) -> Result<Tickets, EnqueueError> {
        self.enqueue_from(&self.origin, store, batch).await
    }

    /// Like [`enqueue`](Self::enqueue), but nodes notify the client `origin` when the jobs finish.
    ///
    /// # Errors
    ///
    /// Fails like `enqueue`.
    pub async fn enqueue_from(
        &self,
        origin: &NodeId,
        store: &StoreHandle,
        batch: Batch,
    ) -> Result<Tickets, EnqueueError> {
        let requests = checked_requests(batch)?;
        let chosen = ChosenIds::of(&requests);
        if requests.len() > 1 {
            chosen.check(&store.identities).await?;
        }
        let ids: Vec<_> = requests.iter().map(|request| request.id).collect();
        let jobs = requests.into_iter().map(|it| self.place_from(origin, it));
        let insert = Insert { owner: self.owner(), jobs: jobs.collect::<Result<_, _>>()? };
        let inserted = match insert.jobs.is_empty() {
            true => Vec::new(),
            false => store.insert.call_for(insert.tenant(), insert).await?,
        };
        let accepted: Vec<_> =
            ids.into_iter().zip(inserted).map(|(id, it)| Accepted::of(id, it)).collect();
        chosen.check_inserted(&store.identities, &accepted).await?;
        Ok(Tickets::new(accepted))
    }
}
