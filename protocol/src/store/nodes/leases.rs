//! The requests that register, renew, list and end leases.

use std::net::SocketAddr;
use std::time::Duration;

use super::recovery::{LeaseEnd, Orphaned};
use crate::id::{Generation, JobId, NodeId, Owner, StoreId};
use crate::job::handlers::{HandlerSet, HandlersDigest};
use crate::job::{Claim, JobState};
use crate::member::process::{ProcessId, ProcessToken};
use crate::store::request::Request;

/// Registers generation `max(previous + 1, at_least)` of a node, with a new lease. If the previous
/// generation was not reaped, this request reaps it and requeues its jobs. The caller must
/// therefore have verified that the previous generation is dead.
///
/// Fails with [`Taken`](crate::store::StoreError::Taken) if `over` is not the newest stored generation, or
/// with [`Unusable`](crate::store::StoreError::Unusable) if no greater generation can be stored.
#[derive(Clone, Debug)]
pub struct Register {
    /// The node.
    pub node: NodeId,
    /// The lowest generation to allocate.
    pub at_least: Generation,
    /// The node's gossip address, for peers that discover it through the store.
    pub gossip: Option<SocketAddr>,
    /// The expected newest generation in the store, or 0 to expect none. `None` skips the check.
    pub over: Option<Generation>,
    /// Whether the previous generation's process has ended. If so, the jobs that it still holds are
    /// charged a crash. If not, the caller is that same process and has not crashed, so the
    /// [`Strikes`](super::recovery::Strikes) of its expired lease are withdrawn.
    pub ended: bool,
    /// The registering process.
    pub process: Option<ProcessId>,
    /// The number of handlers that the node runs at once. If the lease ends, only the first `slots`
    /// running jobs count as having run. The others were marked as started while they still waited
    /// for a slot, and are charged no crash and no attempt.
    pub slots: u32,
    /// The handlers whose jobs the node can claim. The set is stored under its digest, for other
    /// nodes to read.
    pub handlers: HandlerSet,
    /// The term of the lease. Other nodes wait this long before they reap it, even if their own
    /// term is shorter.
    pub term: Option<Duration>,
}

impl Request for Register {
    type Response = Registered;
}

/// The store's reply when a node registers: the node's new generation, and what happened to the
/// jobs that it held before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    /// The generation number that the store assigned to this run of the node.
    pub generation: Generation,
    /// The jobs that earlier runs of the node still held, and that were requeued.
    pub requeued: Vec<JobId>,
    /// How many of the requeued jobs had started running. They come last in `requeued`.
    pub begun: usize,
    /// The jobs that earlier runs of the node had started, and that are now dead because they have
    /// no attempts left or were interrupted too many times.
    pub dead: Vec<JobId>,
}

/// Returns the store's id. A node sends this before it registers. The first request records its
/// mesh's name, which binds the store to that mesh.
///
/// Fails with [`OtherMesh`](crate::store::StoreError::OtherMesh) if the store belongs to another mesh.
#[derive(Clone, Debug)]
pub struct Identify {
    /// The name of the caller's mesh.
    pub mesh: String,
}

impl Request for Identify {
    type Response = StoreId;
}

/// Reads the lease of a node's newest generation. This precedes registering a new generation.
#[derive(Clone, Debug)]
pub struct LeaseOf {
    /// The node.
    pub node: NodeId,
}

impl Request for LeaseOf {
    type Response = Option<LeaseRow>;
}

/// Renews a lease by incrementing its renewal counter, and cancels expired jobs. Every response
/// lists the node's cancelled jobs that are still running.
///
/// Fails with [`LeaseLost`](crate::store::StoreError::LeaseLost) if the lease was reaped.
#[derive(Clone, Debug)]
pub struct Renew {
    /// The owner of the lease.
    pub owner: Owner,
}

impl Request for Renew {
    type Response = Renewal;
}

/// The store's reply to a [`Renew`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renewal {
    /// The claims of the running jobs that have been cancelled, in no order.
    pub cancelled: Vec<Claim>,
    /// Whether [`RequestDrain`](crate::store::RequestDrain) has marked the lease.
    pub is_drain_requested: bool,
    /// The number of changes to the [stored weights](crate::store::limits::weights).
    pub weights_version: u64,
}

/// Lists all leases that are not reaped, sorted by node.
#[derive(Clone, Debug)]
pub struct Leases;

impl Request for Leases {
    type Response = Vec<LeaseRow>;
}

/// One generation's lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRow {
    /// The node and its generation.
    pub owner: Owner,
    /// A counter that increases with each renewal.
    pub renewals: u64,
    /// Whether the lease was reaped or retired.
    pub reaped: bool,
    /// The node's gossip address.
    pub gossip: Option<SocketAddr>,
    /// The node's process.
    pub process: Option<ProcessId>,
    /// The digest of the node's handlers and queues.
    pub handlers: HandlersDigest,
    /// The lease term. Leases that were registered before version 0.1.3 have none.
    pub term: Option<Duration>,
}

impl LeaseRow {
    /// Returns the token of the lease's process.
    pub fn token(&self) -> Option<ProcessToken> {
        self.process.as_ref()?.token
    }

    /// Returns the name that the lease's process has on its machine.
    pub fn local_name(&self) -> Option<&str> {
        self.process.as_ref()?.local_name.as_deref()
    }
}

/// Reaps a lease that has stopped being renewed, if its counter still equals `renewals`. The same
/// transaction requeues all of its jobs and increments their tokens.
#[derive(Clone, Debug)]
pub struct Reap {
    /// The owner of the lease.
    pub owner: Owner,
    /// The renewal counter that the caller observed.
    pub renewals: u64,
    /// Whether the lease is reaped before its expiry, because its process is known to have exited.
    pub ended: bool,
}

impl Request for Reap {
    /// `None` if the lease was renewed or has ended since the caller observed it.
    type Response = Option<Reaped>;
}

/// The jobs of an ended lease, grouped by outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reaped {
    /// Jobs whose handlers had not run, because they were in the deque, or were marked as started
    /// but still waited for a slot.
    pub buffered: Vec<JobId>,
    /// Jobs whose handlers were running. They are requeued, immediately or after a backoff.
    pub interrupted: Vec<JobId>,
    /// Jobs that are now dead, because they have used up their attempts or their crash or lease
    /// expiry budget.
    pub dead: Vec<JobId>,
}

impl Reaped {
    /// Adds a job to the list for its outcome.
    pub fn add(&mut self, job: JobId, orphaned: &Orphaned) {
        let jobs = match orphaned {
            Orphaned { state: JobState::Cancelled, .. } => return,
            Orphaned { state: JobState::Dead, .. } => &mut self.dead,
            Orphaned { had_begun: true, .. } => &mut self.interrupted,
            _ => &mut self.buffered,
        };
        jobs.push(job);
    }
}

/// Declares in advance how the sender's lease will end, in case the node cannot report the end
/// later. For example, being killed while draining does not count as a crash, but being brought
/// down by a handler counts as a crash. The declaration lasts until the next registration.
#[derive(Clone, Debug)]
pub struct DeclareLeaseEnd {
    /// The owner of the lease.
    pub owner: Owner,
    /// The way the lease will end.
    pub end: LeaseEnd,
}

impl Request for DeclareLeaseEnd {
    type Response = ();
}

/// Ends the sender's lease on a clean shutdown. Its claimed and running jobs are requeued with
/// incremented tokens, and no crash is charged.
#[derive(Clone, Debug)]
pub struct Retire {
    /// The owner of the lease.
    pub owner: Owner,
}

impl Request for Retire {
    /// The number of jobs requeued.
    type Response = usize;
}

/// Lists the jobs that the store shows as claimed or running on `owner`, so that the node can
/// compare them with the jobs that it really holds.
#[derive(Clone, Debug)]
pub struct ClaimsOf {
    /// The owner of the claims.
    pub owner: Owner,
}

impl Request for ClaimsOf {
    type Response = Holdings;
}

/// The jobs that one generation of a node holds. Both lists are in the order of insertion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// The jobs that are claimed and not started.
    pub unstarted: Vec<Claim>,
    /// The jobs that are started.
    pub running: Vec<RunningClaim>,
}

impl Holdings {
    /// Adds a job to the list for its state.
    pub fn add(&mut self, claim: Claim, is_running: bool, is_last: bool) {
        if is_running {
            self.running.push(RunningClaim { claim, is_last });
        } else {
            self.unstarted.push(claim);
        }
    }
}

/// The claim on a job that the store shows as running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunningClaim {
    /// The claim.
    pub claim: Claim,
    /// Whether the job must not start again: it is at-most-once, or this is its last attempt.
    pub is_last: bool,
}

/// Reads the set of handlers that a node registered, by its digest.
#[derive(Clone, Debug)]
pub struct HandlersOf {
    /// The digest.
    pub digest: HandlersDigest,
}

impl Request for HandlersOf {
    /// `None` if no node has registered such a set. The empty set is always known.
    type Response = Option<HandlerSet>;
}
