//! A running node, as its user holds it.

use std::collections::BTreeMap;
use std::io;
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
    Await, AwaitWithin, CancelJobs, JobDelivery, OutcomeError, PauseStealer, ReadDepths,
    ReadUnserved, SubscribeJobs,
};
use meshwork_actors::membership::member_table::MemberTable;
use meshwork_actors::membership::membership_store::MembershipStore;
use meshwork_actors::membership::messages::{
    JoinSeeds, MembershipDelivery, ReadLoads, ReadRoundTrips, SetKeyring, SetTags,
    SubscribeMembership,
};
use meshwork_actors::membership::ring_keeper::RingKeeper;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::identity::Identity;
use meshwork_actors::runtime::metrics::MetricsSnapshot;
use meshwork_actors::runtime::overseer::{Joining, StopReason};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::activity::ByName;
use meshwork_protocol::id::{Generation, JobId, NodeId, QueueName};
use meshwork_protocol::load::Load;
use meshwork_protocol::membership::LocalHealth;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::store::{
    CountJobs, Counts, JobFilter, JobPage, JobRecord, JobRow, ListJobs, ListPlace, ListQueues,
    Lookup, QueueStatus, ReadJob, Replay, SetPaused, StoreError, UnservedHandler,
};
use meshwork_protocol::tags::Tags;
use meshwork_protocol::time::Instant;
use meshwork_protocol::transport::keyring::Keyring;
use tokio::sync::watch;

use crate::handler::enqueuer::Enqueuer;
use crate::handler::late::LateData;
use crate::node::config::keys::Exposure;
use crate::node::config::{ConfigError, check_seed};
use crate::node::handle::health::{self, HealthReport};
use crate::node::handle::queues::QueueError;
use crate::node::handle::sample::Sample;
use crate::node::lifecycle::drain::End;
use crate::node::lifecycle::error::StartError;
use crate::node::lifecycle::launch::Started;
use crate::node::lifecycle::shutdown::{Shutdown, ShutdownReport};
use crate::node::lifecycle::{join, serve};
use crate::node::tasks::{progress, retention};
use crate::outcome::Outcome;
use crate::wiring::record::WiringRecord;

/// Membership events that wait for a reader of [`Mesh::events`]; one that is slower gets a fresh
/// snapshot.
const EVENTS_WAITING: usize = 256;

/// A node of a mesh. Cheap to clone, and usable from any thread.
///
/// Dropping it stops nothing: [`Mesh::shutdown`] ends a node, and so does the end of its `System`.
#[derive(Clone)]
pub struct Mesh(Arc<Inner>);

struct Inner {
    #[cfg(target_os = "linux")]
    passes: Option<crate::passes::Passes>,
    identity: Arc<Identity>,
    gossip: SocketAddr,
    steal: SocketAddr,
    store: StoreHandle,
    enqueuer: Enqueuer,
    seeds: usize,
    /// Weak, for a value may hold this handle.
    late: Weak<LateData>,
    started: Instant,
    /// `control`, `work`, then those of handlers.
    arbiters: Vec<(String, ArbiterHandle)>,
    drain_limit: Duration,
    exposure: Exposure,
    wired: Handles,
    shutdown: Shutdown,
}

struct Handles {
    pause_stealer: Recipient<PauseStealer>,
    record: WiringRecord,
    members: Addr<MembershipStore>,
    round_trips: Recipient<ReadRoundTrips>,
    set_keyring: Recipient<SetKeyring>,
    keyring: Arc<arc_swap::ArcSwap<Keyring>>,
    ring_keeper: Addr<RingKeeper>,
    deque: Addr<DequeOwner>,
    outcomes: Recipient<Await>,
    outcomes_within: Recipient<AwaitWithin>,
    cancel: Recipient<CancelJobs>,
    subscribe_jobs: Recipient<SubscribeJobs>,
    table: Arc<arc_swap::ArcSwap<MemberTable>>,
    ring: Arc<arc_swap::ArcSwap<HashRing>>,
    load: Arc<meshwork_actors::runtime::load_cell::LoadCell>,
    metrics: Arc<meshwork_actors::runtime::metrics::Metrics>,
    joining: watch::Receiver<Joining>,
    faults: watch::Receiver<Option<StopReason>>,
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
            shutdown: Shutdown { requested: shutdown, stopped },
        }))
    }

    /// Waits for a seed to respond, as the last step of startup.
    pub(crate) async fn await_joined(&self) -> Result<(), StartError> {
        let Inner { seeds, wired, shutdown, .. } = &*self.0;
        join::wait(self.id(), *seeds, wired.joining.clone(), wired.faults.clone(), shutdown).await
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

    // Identity and settings.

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

    /// The node's passes, if it was given some. They end with it.
    #[cfg(target_os = "linux")]
    pub fn passes(&self) -> Option<&crate::passes::Passes> {
        self.0.passes.as_ref()
    }

    /// Gives handlers a value that [`data_later`](crate::MeshBuilder::data_later) has announced. A second one of a type
    /// replaces the first, for attempts that begin later; one that was given by [`data`](crate::MeshBuilder::data) stays.
    pub fn provide<T: Send + Sync + 'static>(&self, value: T) {
        if let Some(late) = self.0.late.upgrade() {
            // What it replaces is dropped outside of the lock.
            let _before = late.0.borrow().clone();
            late.0.send_modify(|values| *values = values.with(value));
        }
    }

    // Jobs and queues.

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

    /// What the store has of these jobs; unknown ones are left out.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn lookup(&self, jobs: Vec<JobId>) -> Result<Vec<JobRow>, StoreError> {
        self.0.store.call(Lookup { jobs }).await
    }

    /// All that the store knows of a job, with its arguments, its result, and the errors of its last ten attempts that
    /// did not succeed; `None` where it has no such job.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn job(&self, job: JobId) -> Result<Option<JobRecord>, StoreError> {
        self.store().call(ReadJob { job }).await
    }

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

    /// Pauses a queue, over the whole mesh: none of its jobs begins on any node, until somebody
    /// [resumes](Self::resume_queue) it, whatever restarts meanwhile. New ones are accepted and wait; what runs, or
    /// was started and is about to, goes on. Returns whether it was not paused before. Jobs that name no queue are in `default`.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn pause_queue(&self, queue: impl AsRef<str>) -> Result<bool, QueueError> {
        self.set_paused(queue.as_ref(), true).await
    }

    /// Lets the jobs of a queue begin again: those that are due at the next look of each node at the store, which is
    /// within its [`poll_interval`](crate::MeshBuilder::poll_interval), and with PostgreSQL at once. Returns whether
    /// it was paused.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn resume_queue(&self, queue: impl AsRef<str>) -> Result<bool, QueueError> {
        self.set_paused(queue.as_ref(), false).await
    }

    async fn set_paused(&self, queue: &str, is_paused: bool) -> Result<bool, QueueError> {
        let queue = QueueName::new(queue)?;
        Ok(self.store().call(SetPaused { queue, is_paused }).await?)
    }

    /// The queues that are paused or have jobs which wait, by name.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn queues(&self) -> Result<Vec<QueueStatus>, StoreError> {
        self.store().call(ListQueues).await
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

    // Membership and keys.

    /// Tries these seeds too: `host:port` each.
    ///
    /// # Errors
    /// [`ConfigError::Seed`] when one is no such thing; none is tried then.
    pub fn join(&self, seeds: Vec<String>) -> Result<(), ConfigError> {
        seeds.iter().try_for_each(|seed| check_seed(seed))?;
        self.0.wired.members.do_send(JoinSeeds(seeds));
        Ok(())
    }

    /// How far the node has come with its seeds.
    pub fn joining(&self) -> Joining {
        self.0.wired.joining.borrow().clone()
    }

    /// Membership events: a snapshot first, then each in order. A reader that lets 256 deliveries wait
    /// misses events, is told their number, and gets a fresh snapshot. Ends when the node does.
    pub fn events(&self) -> impl Stream<Item = MembershipDelivery> + Send + Unpin + use<> {
        let (subscribe, mut receiver) = SubscribeMembership::channel(EVENTS_WAITING);
        self.0.wired.members.do_send(subscribe);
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

    /// Says something else of this node, in place of the [tags](crate::Member::tags) that it has. Other members see it within
    /// some protocol periods, as [`Change::Updated`](crate::Change::Updated). Nothing comes of it on a node that has
    /// stopped.
    pub fn set_tags(&self, tags: Tags) {
        self.0.wired.members.do_send(SetTags(tags));
    }

    /// How long each member takes to answer this node, smoothed. Who has not been asked yet is left out;
    /// a node that has stopped tells of nobody.
    pub async fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        let round_trips = self.0.wired.round_trips.send(ReadRoundTrips).await;
        round_trips.unwrap_or_default().into_iter().collect()
    }

    /// How busy the other members are, as gossip has brought it: some protocol periods old.
    pub async fn loads(&self) -> BTreeMap<NodeId, Load> {
        let reports = self.0.wired.members.send(ReadLoads).await.unwrap_or_default();
        reports.into_iter().map(|report| (report.node, report.load)).collect()
    }

    /// While `paused`, this node asks no other for jobs; others may still steal from it. A node that was started
    /// [without stealing](crate::MeshBuilder::stealing) stays so.
    pub fn pause_stealing(&self, paused: bool) {
        self.0.wired.pause_stealer.do_send(PauseStealer(paused));
    }

    /// The keys that the node sends with and accepts now.
    pub fn keyring(&self) -> Arc<Keyring> {
        self.0.wired.keyring.load_full()
    }

    /// Replaces the node's keys; they hold when this returns, for open streams too. [`Keyring`] has the stages by which a
    /// mesh changes its key and loses no member. Nothing comes of it on a node that has stopped.
    ///
    /// # Errors
    /// [`ConfigError::NotLoopback`] where other machines could join without a key, and the node was not started as
    /// [`insecure`](crate::MeshBuilder::insecure). It keeps its keys then.
    pub async fn set_keyring(&self, keyring: Keyring) -> Result<(), ConfigError> {
        self.0.exposure.check(&keyring)?;
        if self.0.wired.set_keyring.send(SetKeyring(keyring.clone())).await.is_ok() {
            self.0.exposure.log(&keyring);
        }
        Ok(())
    }

    /// Whether other machines can join without a key, as [`insecure`](crate::MeshBuilder::insecure) allows.
    pub fn is_insecure(&self) -> bool {
        self.0.exposure.open_at(&self.keyring()).is_some()
    }

    // Actor addresses.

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

    // Monitoring.

    /// How busy this node is now.
    pub fn load(&self) -> Load {
        self.0.wired.load.load()
    }

    /// The counters as they are now.
    pub fn metrics(&self) -> MetricsSnapshot {
        self.0.wired.metrics.snapshot()
    }

    /// All figures of the node as they are now. No actor is asked, so it works on a node that is stuck, too.
    pub fn sample(&self) -> Sample {
        Sample {
            node: self.id().clone(),
            started_us: self.0.started.as_micros(),
            taken_us: Clock.now().as_micros(),
            members: self.members().present().count(),
            load: self.load(),
            counters: self.metrics(),
            activity: self.0.wired.metrics.activity(),
        }
    }

    /// Jobs that wait in this node's deque, by tenant, under the names of a [`Sample`]. Empty on a node that has stopped.
    pub async fn depths(&self) -> ByName<u64> {
        let tenants = self.0.wired.deque.send(ReadDepths).await.unwrap_or_default();
        let (activity, mut depths) = (self.0.wired.metrics.jobs(), ByName::default());
        for (tenant, jobs) in &tenants {
            *depths.row(activity.tenants.label(tenant.as_str())) += *jobs as u64;
        }
        depths
    }

    /// How well this node does, by its own judgement: whether it is slow, or cut off from all others.
    pub fn health(&self) -> LocalHealth {
        let metrics = &self.0.wired.metrics;
        let score = u32::try_from(metrics.health_score.value()).unwrap_or(u32::MAX);
        LocalHealth::new(score, metrics.isolated.value() > 0)
    }

    /// Whether the node's threads answer within 2 s: those of its own actors, and at least one of those of handlers.
    /// A node that fails this again and again should be restarted. The store is no part of it, for a restart does
    /// not bring a database back.
    pub async fn liveness(&self) -> HealthReport {
        health::liveness(&self.0.arbiters, &self.0.shutdown).await
    }

    /// Whether the node should be sent work: it has joined its mesh or was given no seed, its store answers within 2 s
    /// and its lease holds, and it does not shut down. One that has lost all others later stays ready, and says so:
    /// it may be the last one that works.
    pub async fn readiness(&self) -> HealthReport {
        let joined = self.0.wired.joining.borrow().joined || self.members().members.len() > 1;
        let mesh = health::membership(self.health().is_isolated, joined, self.0.seeds);
        let Inner { store, identity, arbiters, shutdown, .. } = &*self.0;
        health::readiness(mesh, store, identity, &arbiters[1].1, shutdown).await
    }

    /// Who was started, and who sends what to whom.
    pub fn wiring(&self) -> &WiringRecord {
        &self.0.wired.record
    }

    // Shutdown.

    /// Runs `server` beside the node until the program is asked to end, and ends both in order.
    ///
    /// At SIGINT or SIGTERM, or when the node stops, `stop` asks the server to take no more and to
    /// finish what it has, while the node still runs; then the node shuts down
    /// ([`Mesh::shutdown`]). Both together have until `deadline`, of which the server may use one half: a
    /// client that never hangs up must not cost the handlers their time. A second signal ends both at
    /// once. When the server ends by itself, the node shuts down.
    ///
    /// The signals must be the node's alone: a server that handles them itself may end the `System`
    /// first, and every handler with it. With actix-web:
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use actix_web::{App, HttpServer};
    /// # async fn run(mesh: meshwork::Mesh) -> std::io::Result<()> {
    /// let server = HttpServer::new(App::new).bind("127.0.0.1:8080")?.disable_signals().run();
    /// let handle = server.handle();
    /// let (served, report) =
    ///     mesh.serve(server, move || handle.stop(true), Duration::from_secs(30)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Returns what the server returned, `None` if it did not end in time, and how the shutdown went.
    ///
    /// # Errors
    /// The system's, when signals cannot be waited for. Nothing was begun then.
    pub async fn serve<S, F>(
        &self,
        server: S,
        stop: impl FnOnce() -> F,
        deadline: Duration,
    ) -> io::Result<(Option<S::Output>, ShutdownReport)>
    where
        S: Future,
        F: Future,
    {
        serve::serve(&self.0.shutdown, server, stop, deadline).await
    }

    /// Ends the node in order: accept nothing more, give back what has not started, let handlers
    /// return until `deadline` from now, leave the mesh, retire the lease, stop. Jobs that those
    /// handlers [enqueue](crate::JobContext::enqueue) meanwhile are stored, and run on other nodes.
    ///
    /// It goes on when the caller does not wait for it. May be called more than once: the earliest
    /// deadline counts, and every caller gets the same report.
    pub async fn shutdown(&self, deadline: Duration) -> ShutdownReport {
        self.0.shutdown.run(deadline).await
    }

    /// The same without waiting for it.
    pub(crate) fn request_shutdown(&self, deadline: Duration) {
        self.0.shutdown.request(deadline);
    }

    /// Waits until the node has stopped, and says why it did.
    pub async fn stopped(&self) -> StopReason {
        self.0.shutdown.wait().await.reason
    }
}

impl std::fmt::Debug for Mesh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Mesh({} at {})", self.0.identity.owner(), self.0.gossip)
    }
}
