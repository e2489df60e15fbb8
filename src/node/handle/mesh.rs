//! A running node, as its user holds it.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::prelude::*;
use actix_rt::ArbiterHandle;
use futures_util::Stream;
use meshwork_actors::jobs::batch::{Batch, Tickets};
use meshwork_actors::jobs::deque_owner::DequeOwner;
use meshwork_actors::jobs::enqueue::{Enqueue, EnqueueError, Job, Ticket};
use meshwork_actors::jobs::messages::{
    Await, AwaitWithin, CancelJobs, JobDelivery, OutcomeError, PauseStealer, ReadUnserved,
    SubscribeJobs,
};
use meshwork_actors::membership::member_table::MemberTable;
use meshwork_actors::membership::membership_store::MembershipStore;
use meshwork_actors::membership::messages::{
    JoinSeeds, MembershipDelivery, ReadRoundTrips, SetKeyring, SubscribeMembership,
};
use meshwork_actors::membership::ring_keeper::RingKeeper;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::identity::Identity;
use meshwork_actors::runtime::metrics::MetricsSnapshot;
use meshwork_actors::runtime::overseer::{Joining, StopReason};
use meshwork_actors::runtime::start::Running;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::{Generation, JobId, NodeId};
use meshwork_protocol::load::Load;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::store::retention::Retention;
use meshwork_protocol::store::{CountJobs, Counts, JobRow, Lookup, StoreError, UnservedHandler};
use meshwork_protocol::time::Instant;
use meshwork_protocol::transport::keyring::Keyring;
use tokio::sync::watch;

use crate::handler::enqueuer::Enqueuer;
use crate::handler::late::LateData;
use crate::handler::progress::ProgressBoard;
use crate::node::config::keys::Exposure;
use crate::node::config::{ConfigError, check_seed};
use crate::node::lifecycle::drain::{End, ShutdownReport, Stopped};
use crate::node::tasks::{progress, retention};
use crate::outcome::Outcome;
use crate::wiring::node::Wired;
use crate::wiring::placement::Arbiters;
use crate::wiring::record::WiringRecord;

/// Membership events that wait for a reader of [`Mesh::events`]; one that is slower gets a fresh
/// snapshot.
const EVENTS_WAITING: usize = 256;

/// A node of a mesh. Cheap to clone, and usable from any thread.
///
/// Dropping it stops nothing: [`Mesh::shutdown`] ends a node, and so does the end of its `System`.
#[derive(Clone)]
pub struct Mesh(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    #[cfg(target_os = "linux")]
    passes: Option<crate::passes::Passes>,
    pub(crate) identity: Arc<Identity>,
    gossip: SocketAddr,
    steal: SocketAddr,
    store: StoreHandle,
    enqueuer: Enqueuer,
    seeds: usize,
    /// Weak, for a value may hold this handle.
    pub(crate) late: Weak<LateData>,
    pub(crate) started: Instant,
    /// `control`, `work`, then those of handlers.
    pub(crate) arbiters: Vec<(String, ArbiterHandle)>,
    drain_limit: Duration,
    pub(crate) exposure: Exposure,
    pub(crate) wired: Handles,
    /// Until when handlers may return, by the earliest that was asked for.
    pub(crate) shutdown: watch::Sender<Option<Instant>>,
    pub(crate) stopped: watch::Receiver<Option<Stopped>>,
}

pub(crate) struct Handles {
    pub(crate) pause_stealer: Recipient<PauseStealer>,
    record: WiringRecord,
    pub(crate) members: Addr<MembershipStore>,
    pub(crate) round_trips: Recipient<ReadRoundTrips>,
    pub(crate) set_keyring: Recipient<SetKeyring>,
    pub(crate) keyring: Arc<arc_swap::ArcSwap<Keyring>>,
    ring_keeper: Addr<RingKeeper>,
    pub(crate) deque: Addr<DequeOwner>,
    outcomes: Recipient<Await>,
    outcomes_within: Recipient<AwaitWithin>,
    cancel: Recipient<CancelJobs>,
    subscribe_jobs: Recipient<SubscribeJobs>,
    table: Arc<arc_swap::ArcSwap<MemberTable>>,
    ring: Arc<arc_swap::ArcSwap<HashRing>>,
    load: Arc<meshwork_actors::runtime::load_cell::LoadCell>,
    pub(crate) metrics: Arc<meshwork_actors::runtime::metrics::Metrics>,
    pub(crate) joining: watch::Receiver<Joining>,
    faults: watch::Receiver<Option<StopReason>>,
}

pub(crate) struct Started {
    pub(crate) late: Weak<LateData>,
    /// By which it is told to shut down, and its handlers with it.
    pub(crate) shutdown: watch::Sender<Option<Instant>>,
    /// Where handlers say how far they are.
    pub(crate) progress: Arc<ProgressBoard>,
    #[cfg(target_os = "linux")]
    pub(crate) passes: Option<crate::passes::Passes>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) gossip: SocketAddr,
    pub(crate) steal: SocketAddr,
    pub(crate) store: StoreHandle,
    /// The store, if this node started one of its own.
    pub(crate) own_store: Option<Running>,
    /// How many seeds were configured.
    pub(crate) seeds: usize,
    pub(crate) exposure: Exposure,
    pub(crate) wired: Wired,
    pub(crate) arbiters: Arbiters,
    /// How long an arbiter may be blocked.
    pub(crate) stall_limit: Duration,
    /// How long ended jobs are kept.
    pub(crate) retention: Retention,
    /// What users of the handle are told.
    pub(crate) drain_limit: Duration,
    /// Where the reason of its end is told.
    pub(crate) reason: watch::Sender<Option<StopReason>>,
}

impl Mesh {
    pub(crate) fn new(started: Started) -> Self {
        #[cfg(target_os = "linux")]
        let passes = started.passes;
        let Started { identity, gossip, steal, store, own_store, seeds, wired, arbiters, .. } =
            started;
        let (stall_limit, retention) = (started.stall_limit, started.retention);
        let drain_limit = started.drain_limit;
        let shutdown = started.shutdown;
        let requested = shutdown.subscribe();
        let (stopped_sender, stopped) = watch::channel(None);
        let named = arbiters.unblocked();
        let end = End {
            deaths: wired.deaths,
            running: wired.running,
            lease_keeper: Some(wired.lease_keeper),
            recipients: wired.drain,
            arbiters,
            stall_limit,
            store: own_store,
            faults: wired.stop.clone(),
            requested,
            stopped: stopped_sender,
            reason: started.reason,
        };
        actix_rt::spawn(end.run());
        let mut ended = stopped.clone();
        let prune = retention::prune(retention, identity.node.clone(), wired.retention);
        let progress = progress::write(started.progress, wired.progress);
        actix_rt::spawn(async move {
            tokio::select! {
                _ = futures_util::future::join(prune, progress) => {}
                // A store that others share lives on.
                _ = ended.wait_for(Option::is_some) => {}
            }
        });
        let enqueuer = wired.enqueuer;
        let wired = Handles {
            pause_stealer: wired.pause_stealer,
            record: wired.record,
            members: wired.members,
            round_trips: wired.round_trips,
            set_keyring: wired.set_keyring,
            keyring: wired.keyring,
            ring_keeper: wired.ring_keeper,
            deque: wired.deque,
            outcomes: wired.collector.clone().recipient(),
            outcomes_within: wired.collector.clone().recipient(),
            cancel: wired.collector.clone().recipient(),
            subscribe_jobs: wired.collector.recipient(),
            table: wired.table,
            ring: wired.ring,
            load: wired.load,
            metrics: wired.metrics,
            joining: wired.joining,
            faults: wired.stop,
        };
        Self(Arc::new(Inner {
            #[cfg(target_os = "linux")]
            passes,
            identity,
            gossip,
            steal,
            store,
            enqueuer,
            seeds,
            late: started.late,
            started: Clock.now(),
            arbiters: named,
            drain_limit,
            exposure: started.exposure,
            wired,
            shutdown,
            stopped,
        }))
    }

    /// For what enqueues beside the user.
    #[cfg(feature = "periodic")]
    pub(crate) fn enqueuer(&self) -> Enqueuer {
        self.0.enqueuer.clone()
    }

    /// For what asks it beside the node.
    pub(crate) fn store(&self) -> &StoreHandle {
        &self.0.store
    }

    /// The node's passes, if it was given some. They end with it.
    #[cfg(target_os = "linux")]
    pub fn passes(&self) -> Option<&crate::passes::Passes> {
        self.0.passes.as_ref()
    }

    /// The node's name.
    pub fn id(&self) -> &NodeId {
        &self.0.identity.node
    }

    /// The node's present generation.
    pub fn generation(&self) -> Generation {
        self.0.identity.generation()
    }

    /// Where others find it: a seed for them.
    pub fn gossip_addr(&self) -> SocketAddr {
        self.0.gossip
    }

    /// Where thieves find it.
    pub fn steal_addr(&self) -> SocketAddr {
        self.0.steal
    }

    /// How long running jobs have to end, as the node's settings have it: for [`shutdown`](Self::shutdown)
    /// and [`serve`](Self::serve).
    pub fn drain_limit(&self) -> Duration {
        self.0.drain_limit
    }

    /// The actor that takes [`Enqueue`], of one job, and [`Batch`], of many.
    pub fn deque(&self) -> Addr<DequeOwner> {
        self.0.wired.deque.clone()
    }

    /// The actor that takes [`Await`]: it answers when the job has ended, with what an [`Outcome`] is
    /// read from.
    ///
    /// ```
    /// # use meshwork::{Await, prelude::*};
    /// # async fn run<J: Job>(mesh: Mesh, ticket: Ticket<J>) -> Result<(), Box<dyn std::error::Error>> {
    /// let recorded = mesh.outcomes().send(Await(ticket.id())).await??;
    /// let outcome = Outcome::<J::Output>::try_from(recorded)?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn outcomes(&self) -> Recipient<Await> {
        self.0.wired.outcomes.clone()
    }

    /// The actor that takes [`SubscribeMembership`].
    pub fn membership(&self) -> Addr<MembershipStore> {
        self.0.wired.members.clone()
    }

    /// The actor that takes [`OwnerOf`](crate::OwnerOf), and says which node a key belongs to.
    pub fn ring_keeper(&self) -> Addr<RingKeeper> {
        self.0.wired.ring_keeper.clone()
    }

    /// Accepts a job: it is stored when this returns.
    ///
    /// # Errors
    /// [`EnqueueError`]; where it is retryable, sending the same `Enqueue` again is safe.
    pub async fn enqueue<J: Job>(&self, job: Enqueue<J>) -> Result<Ticket<J>, EnqueueError> {
        if !self.0.wired.deque.connected() {
            return Err(EnqueueError::Stopping);
        }
        self.0.enqueuer.enqueue(job).await
    }

    /// Accepts a job in a transaction of the caller's: there is one if that is committed, together with
    /// whatever else it writes. The database must be the node's store; any node may run the job, and is told
    /// of it by the commit. Until then others who enqueue a
    /// job with the same id or [unique key](Enqueue::unique) have to wait.
    ///
    /// `client` is a [`tokio_postgres`] transaction or client; the connection of a
    /// [`PgTransaction`](crate::PgTransaction) is one. Programs in other languages, and other libraries, have
    /// the same by `SELECT meshwork.enqueue(..)`.
    ///
    /// # Errors
    /// [`EnqueueError`]; where it is of the store, PostgreSQL lets the transaction do nothing more but be
    /// rolled back.
    #[cfg(feature = "postgres")]
    pub async fn enqueue_in<J: Job>(
        &self,
        client: &impl tokio_postgres::GenericClient,
        job: Enqueue<J>,
    ) -> Result<Ticket<J>, EnqueueError> {
        self.0.enqueuer.enqueue_in(client, job).await
    }

    /// Accepts jobs of one kind, at most 65,536: all are stored when this returns, or none. The
    /// tickets are in the order of the jobs.
    ///
    /// # Errors
    /// As [`Mesh::enqueue`].
    pub async fn enqueue_all<J: Job>(
        &self,
        jobs: impl IntoIterator<Item = Enqueue<J>>,
    ) -> Result<Vec<Ticket<J>>, EnqueueError> {
        let tickets = self.enqueue_batch(jobs.into_iter().collect()).await?;
        Ok(tickets.of_one_kind())
    }

    /// Accepts jobs of any kinds: all are stored when this returns, or none.
    ///
    /// # Errors
    /// As [`Mesh::enqueue`].
    pub async fn enqueue_batch(&self, batch: Batch) -> Result<Tickets, EnqueueError> {
        if !self.0.wired.deque.connected() {
            return Err(EnqueueError::Stopping);
        }
        self.0.wired.deque.send(batch).await.unwrap_or(Err(StoreError::Stopped.into()))
    }

    /// Waits until the job has ended, wherever it runs, and returns its outcome. There is no time limit: a job that is
    /// delayed, paused or run by no node is waited for as long. [`outcome_within`](Self::outcome_within) has one.
    ///
    /// # Errors
    /// [`OutcomeError`], when nothing can be said of it, or 131,072 callers wait already. The job is not touched.
    pub async fn outcome<J: Job>(
        &self,
        ticket: &Ticket<J>,
    ) -> Result<Outcome<J::Output>, OutcomeError> {
        let recorded = self.0.wired.outcomes.send(Await(ticket.id())).await;
        recorded.unwrap_or(Err(OutcomeError::Stopped))?.try_into()
    }

    /// The same, for as long as `limit` at most: `None` when the job has not ended by then. It goes on.
    ///
    /// # Errors
    /// As [`Mesh::outcome`].
    pub async fn outcome_within<J: Job>(
        &self,
        ticket: &Ticket<J>,
        limit: Duration,
    ) -> Result<Option<Outcome<J::Output>>, OutcomeError> {
        let recorded = self.0.wired.outcomes_within.send(AwaitWithin(ticket.id(), limit)).await;
        recorded.unwrap_or(Err(OutcomeError::Stopped))?.map(TryInto::try_into).transpose()
    }

    /// Cancels the job, wherever it is; returns whether there was anything to cancel: there is not when it has
    /// ended, or when the store has no such job.
    ///
    /// A job that no handler has begun ends at once, and is never begun. A handler that runs is told
    /// ([`JobContext::cancelled`]), and dropped when it does not return soon
    /// ([`MeshBuilder::cancel_grace`]); the job is not tried again. If the handler returns a result all the
    /// same, that is the job's outcome. Its node is told by datagram, and where that is lost, by the store
    /// within a third of the lease's term.
    ///
    /// [`JobContext::cancelled`]: crate::JobContext::cancelled
    /// [`MeshBuilder::cancel_grace`]: crate::MeshBuilder::cancel_grace
    ///
    /// # Errors
    /// [`StoreError`]; whether it is cancelled is not known then, and asking again is safe.
    pub async fn cancel<J: Job>(&self, ticket: &Ticket<J>) -> Result<bool, StoreError> {
        self.cancel_all(vec![ticket.id()]).await.map(|cancelled| !cancelled.is_empty())
    }

    /// Cancels these jobs; returns those of them that had not ended.
    ///
    /// # Errors
    /// As [`Mesh::cancel`].
    pub async fn cancel_all(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        let cancelled = self.0.wired.cancel.send(CancelJobs(jobs)).await;
        cancelled.unwrap_or(Err(StoreError::Stopped))
    }

    /// What the store has of these jobs; unknown ones are left out.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn lookup(&self, jobs: Vec<JobId>) -> Result<Vec<JobRow>, StoreError> {
        self.0.store.call(Lookup { jobs }).await
    }

    /// How many jobs the store has, by state, all nodes together.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn counts(&self) -> Result<Counts, StoreError> {
        self.0.store.call(CountJobs).await
    }

    /// The handlers with waiting jobs that no present node runs, by name. Such jobs wait in the store,
    /// scheduled ones included, and start as soon as a node comes that can run them.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn unserved(&self) -> Result<Vec<UnservedHandler>, StoreError> {
        let asked = self.0.wired.deque.send(ReadUnserved).await;
        asked.unwrap_or(Err(StoreError::Stopped))
    }

    /// Membership events: a snapshot first, then each in order. A reader that lets 256 deliveries wait
    /// misses events, is told their number, and gets a fresh snapshot. Ends when the node does.
    pub fn events(&self) -> impl Stream<Item = MembershipDelivery> + Send + Unpin + use<> {
        let (subscribe, mut receiver) = SubscribeMembership::channel(EVENTS_WAITING);
        self.0.wired.members.do_send(subscribe);
        futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx))
    }

    /// What happens to jobs on this node: a snapshot of its counters first, then each event in order.
    /// A reader that lets `capacity` deliveries wait misses events, is told their number, and gets a
    /// fresh snapshot. Ends when the node does.
    pub fn job_events(
        &self,
        capacity: usize,
    ) -> impl Stream<Item = JobDelivery> + Send + Unpin + use<> {
        let (subscribe, mut receiver) = SubscribeJobs::channel(capacity);
        self.0.wired.subscribe_jobs.do_send(subscribe);
        futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx))
    }

    /// The member table as it is now.
    pub fn members(&self) -> Arc<MemberTable> {
        self.0.wired.table.load_full()
    }

    /// The hash ring as it is now.
    pub fn hash_ring(&self) -> Arc<HashRing> {
        self.0.wired.ring.load_full()
    }

    /// How busy this node is now.
    pub fn load(&self) -> Load {
        self.0.wired.load.load()
    }

    /// The counters as they are now.
    pub fn metrics(&self) -> MetricsSnapshot {
        self.0.wired.metrics.snapshot()
    }

    /// Who was started, and who sends what to whom.
    pub fn wiring(&self) -> &WiringRecord {
        &self.0.wired.record
    }

    /// Tries these seeds too: `host:port` each.
    ///
    /// # Errors
    /// [`ConfigError::Seed`] when one is no such thing; none is tried then.
    pub fn join(&self, seeds: Vec<String>) -> Result<(), ConfigError> {
        seeds.iter().try_for_each(|seed| check_seed(seed))?;
        self.0.wired.members.do_send(JoinSeeds(seeds));
        Ok(())
    }

    /// Ends the node in order: accept nothing more, give back what has not started, let handlers
    /// return until `deadline` from now, leave the mesh, retire the lease, stop. Jobs that those
    /// handlers [enqueue](crate::JobContext::enqueue) meanwhile are stored, and run on other nodes.
    ///
    /// It goes on when the caller does not wait for it. May be called more than once: the earliest
    /// deadline counts, and every caller gets the same report.
    pub async fn shutdown(&self, deadline: Duration) -> ShutdownReport {
        self.request_shutdown(deadline);
        let Stopped { reason, shutdown } = self.end().await;
        match reason {
            StopReason::ShutDown => {}
            StopReason::SystemEnded => tracing::error!(
                runbook = "docs/RUNBOOK.md#no-shutdown",
                "the System ended before the node did: its handlers were cut off, and its lease runs \
                 out; end the node first, as Mesh::serve does",
            ),
            reason => tracing::warn!(
                %reason,
                runbook = "docs/RUNBOOK.md#node-stops",
                "there was nothing left to shut down",
            ),
        }
        shutdown.unwrap_or_default()
    }

    /// Waits until a seed has answered, or none has within `limit`; or fails with the reason for
    /// which the node has stopped meanwhile.
    pub(crate) async fn await_joined(&self, limit: Duration) -> Result<(), StopReason> {
        let mut joining = self.0.wired.joining.clone();
        let seeds = self.0.seeds;
        let decided = |joining: &Joining| joining.joined || joining.unreachable.len() >= seeds;
        let mut faults = self.0.wired.faults.clone();
        tokio::select! {
            biased;
            _ = faults.wait_for(Option::is_some) => {}
            _ = actix_rt::time::timeout(limit, joining.wait_for(decided)) => {}
        }
        let fault = faults.borrow().clone();
        match fault {
            Some(fault) => {
                self.stopped().await;
                Err(fault)
            }
            None => Ok(()),
        }
    }

    /// Waits until the node has stopped, and says why it did.
    pub async fn stopped(&self) -> StopReason {
        self.end().await.reason
    }

    async fn end(&self) -> Stopped {
        let mut stopped = self.0.stopped.clone();
        let stopped = stopped.wait_for(Option::is_some).await.ok().and_then(|s| s.clone());
        // The task that says so went with the System.
        stopped.unwrap_or(Stopped { reason: StopReason::SystemEnded, shutdown: None })
    }

    /// The same without waiting for it.
    pub(crate) fn request_shutdown(&self, deadline: Duration) {
        let deadline = Clock.now() + deadline;
        self.0.shutdown.send_if_modified(|requested| {
            let is_sooner = requested.is_none_or(|present| deadline < present);
            if is_sooner {
                *requested = Some(deadline);
            }
            is_sooner
        });
    }

    /// How many seeds it was given.
    pub(crate) fn seeds(&self) -> usize {
        self.0.seeds
    }
}

impl std::fmt::Debug for Mesh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Mesh({} at {})", self.0.identity.owner(), self.0.gossip)
    }
}
