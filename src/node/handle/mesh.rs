//! [`Mesh`], the handle through which a program uses a running node.
//!
//! Dropping the last handle does not stop the node. In an actix program it is a matter of chance
//! which clone is dropped last, and a shutdown has to be awaited.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::prelude::*;
use actix_rt::ArbiterHandle;
use futures_util::Stream;
use meshwork_actors::admin::{Admin, LocalNode, QueueError};
use meshwork_actors::jobs::batch::{Batch, Tickets};
use meshwork_actors::jobs::deque_owner::DequeOwner;
use meshwork_actors::jobs::enqueue::{Enqueue, EnqueueError, Job, Ticket};
use meshwork_actors::jobs::messages::{
    Await, AwaitWithin, JobDelivery, OutcomeError, PauseStarts, PauseStealer, ReadDepths,
    ReadQuarantined, ReadUnserved, SubscribeJobs,
};
use meshwork_actors::live::handle::Live;
use meshwork_actors::membership::member_table::MemberTable;
use meshwork_actors::membership::membership_store::MembershipStore;
use meshwork_actors::membership::messages::{
    EndedElsewhere, JoinSeeds, MembershipDelivery, ReadLoads, ReadRoundTrips, SetKeyring, SetTags,
    SubscribeMembership,
};
use meshwork_actors::membership::ring_keeper::RingKeeper;
use meshwork_actors::output::poller::OutputPoller;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::identity::Identity;
use meshwork_actors::runtime::metrics::MetricsSnapshot;
use meshwork_actors::runtime::overseer::{JoinStatus, Joining, StopReason};
use meshwork_actors::runtime::work::is_in_handler;
use meshwork_actors::singletons::messages::CallSingleton;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::activity::ByName;
use meshwork_protocol::id::{Generation, JobId, NodeId, QueueName};
use meshwork_protocol::jobs::nudge::{Notice, Nudge};
use meshwork_protocol::load::Load;
use meshwork_protocol::membership::LocalHealth;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::overview::compose::Viewpoint;
use meshwork_protocol::released::JobRecord;
use meshwork_protocol::store::{
    BulkAction, Counts, JobDetails, JobFilter, JobPage, JobRow, ListJobs, ListPlace, QueueStatus,
    StoreError, UnservedHandler,
};
use meshwork_protocol::survey::JobScope;
use meshwork_protocol::tags::Tags;
use meshwork_protocol::time::Instant;
use meshwork_protocol::transport::keyring::Keyring;
use tokio::sync::{broadcast, watch};

use crate::handler::effects::may_send;
use crate::handler::enqueuer::Enqueuer;
use crate::handler::late::LateData;
use crate::node::config::keys::Exposure;
use crate::node::config::{ConfigError, check_seed};
use crate::node::handle::health::{self, HealthReport};
use crate::node::handle::sample::Sample;
use crate::node::lifecycle::drain::StopTask;
use crate::node::lifecycle::error::StartError;
use crate::node::lifecycle::launch::StartedNode;
use crate::node::lifecycle::pause::StartPause;
use crate::node::lifecycle::remote_drain::{DrainWatch, RemoteDrain};
use crate::node::lifecycle::shutdown::{Shutdown, ShutdownReport};
use crate::node::lifecycle::{join, serve};
use crate::node::overview::Overviews;
#[cfg(feature = "periodic")]
use crate::node::schedules::{
    declaration::ScheduleDeclaration,
    scheduler::{SchedulerContext, SchedulerHandle},
};
use crate::node::tasks::history::HistoryRecorder;
use crate::node::tasks::{progress, report, retention};
use crate::outcome::Outcome;
use crate::wiring::placement::OwnedArbiters;
use crate::wiring::record::WiringRecord;

/// The number of membership events buffered for a reader of [`Mesh::events`]. A reader that falls
/// further behind gets a new snapshot.
const EVENTS_CAPACITY: usize = 256;

/// A handle to a running node, used to enqueue jobs, await their outcomes and observe the mesh.
///
/// The handle is cheap to clone and can be used from any thread. Dropping it does not stop the
/// node. The node runs until [`shutdown`](Self::shutdown) is called, an operator
/// [drains](Self::drain_node) it, its actix `System` stops, or it hits a fatal error (see
/// [`stopped`](Self::stopped)).
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
///
/// use meshwork::prelude::*;
///
/// async fn run<J: Job>(mesh: Mesh, job: J) -> Result<(), Box<dyn std::error::Error>> {
///     let ticket = mesh.enqueue(Enqueue::new(&job)).await?;
///     if mesh.outcome_within(&ticket, Duration::from_secs(10)).await?.is_none() {
///         mesh.cancel(&ticket).await?;
///     }
///     mesh.shutdown(mesh.drain_limit()).await;
///     Ok(())
/// }
/// ```
#[doc(alias = "node")]
#[doc(alias = "cluster")]
#[doc(alias = "client")]
#[derive(Clone)]
pub struct Mesh(Arc<Inner>);

struct Inner {
    #[cfg(target_os = "linux")]
    passes: Option<crate::passes::Passes>,
    identity: Arc<Identity>,
    gossip: SocketAddr,
    steal: SocketAddr,
    store: StoreHandle,
    local: LocalNode,
    overviews: Overviews,
    #[cfg(feature = "web")]
    history: Arc<HistoryRecorder>,
    enqueuer: Enqueuer,
    stored_calls: broadcast::Sender<JobId>,
    /// Counts the callers that await an outcome. Each holds one clone.
    callers: Arc<()>,
    seeds: usize,
    /// The values from `provide`. The reference is weak, because a value may contain this handle.
    late: Weak<LateData>,
    started: Instant,
    /// The `control` and `work` arbiters, followed by the handlers' arbiters.
    arbiters: Vec<(String, ArbiterHandle)>,
    /// Keeps the connections that handlers have opened alive after a graceful shutdown.
    _handler_arbiters: Arc<OwnedArbiters>,
    drain_limit: Duration,
    exposure: Exposure,
    /// Set right after the handle is created.
    #[cfg(feature = "periodic")]
    scheduler: std::sync::OnceLock<SchedulerHandle>,
    wired: ActorHandles,
    shutdown: Shutdown,
    remote_drain: RemoteDrain,
    #[cfg(feature = "metrics")]
    instruments: Instruments,
}

/// The sources of the metrics that a [`Sample`] does not have.
#[cfg(feature = "metrics")]
pub(crate) struct Instruments {
    pub(crate) actors: Vec<(&'static str, Arc<meshwork_actors::runtime::fair::SliceRecorder>)>,
    pub(crate) pruner: watch::Receiver<meshwork_protocol::store::jobs::retention::Pruner>,
    pub(crate) handlers: meshwork_protocol::handlers::HandlerSet,
}

struct ActorHandles {
    pause_starts: Recipient<PauseStarts>,
    live: Live,
    poller: OutputPoller,
    pause_stealer: Recipient<PauseStealer>,
    singletons: Recipient<CallSingleton>,
    record: WiringRecord,
    members: Addr<MembershipStore>,
    round_trips: Recipient<ReadRoundTrips>,
    set_keyring: Recipient<SetKeyring>,
    keyring: Arc<arc_swap::ArcSwap<Keyring>>,
    ring_keeper: Addr<RingKeeper>,
    deque: Addr<DequeOwner>,
    outcomes: Recipient<Await>,
    outcomes_within: Recipient<AwaitWithin>,
    ended_elsewhere: Recipient<EndedElsewhere>,
    subscribe_jobs: Recipient<SubscribeJobs>,
    table: Arc<arc_swap::ArcSwap<MemberTable>>,
    ring: Arc<arc_swap::ArcSwap<HashRing>>,
    load: Arc<meshwork_actors::runtime::load_cell::LoadCell>,
    metrics: Arc<meshwork_actors::runtime::metrics::Metrics>,
    seeding: watch::Receiver<JoinStatus>,
    faults: watch::Receiver<Option<StopReason>>,
}

impl Mesh {
    pub(crate) fn new(started: StartedNode) -> Self {
        #[cfg(target_os = "linux")]
        let passes = started.passes;
        let StartedNode {
            identity, gossip, steal, store, own_store, seeds, wired, arbiters, ..
        } = started;
        let stall_limit = started.stall_limit;
        let drain_limit = started.drain_limit;
        let shutdown = started.shutdown;
        let requested = shutdown.subscribe();
        let (stopped_sender, stopped) = watch::channel(None);
        let named = arbiters.unblocked();
        let handler_arbiters = arbiters.of_handlers.clone();
        let pruner = watch::Sender::new(started.pruner);
        #[cfg(feature = "metrics")]
        let instruments = {
            let actors = wired.running.iter().chain([&wired.lease_keeper]).chain(&own_store);
            let actors = actors.map(|actor| (actor.name(), actor.slice_stats())).collect();
            Instruments { actors, pruner: pruner.subscribe(), handlers: identity.handlers.clone() }
        };
        let (me, table, metrics) = (identity.clone(), wired.table.clone(), wired.metrics.clone());
        let overviews = Overviews::new(store.clone(), move || {
            let table = table.load();
            let links = me.links();
            let members = table.members.iter().filter(|it| !links.is_unlinked(&it.id));
            let members = members.map(|it| (it.id.clone(), (it.state, Some(it.generation))));
            let unanswered_ms =
                metrics.unanswered().map_or(0, |at| at.elapsed().as_millis() as u64);
            Viewpoint { node: Some(me.node.clone()), members: members.collect(), unanswered_ms }
        });
        let history =
            HistoryRecorder::new(identity.node.clone(), store.clone(), wired.metrics.clone());
        let record = history.clone().run(overviews.clone(), wired.ring.clone());
        let end = StopTask {
            history: history.clone(),
            deaths: wired.deaths,
            running: wired.running,
            lease_keeper: Some(wired.lease_keeper),
            recipients: wired.drain,
            arbiters,
            stall_limit,
            store: own_store,
            faults: wired.stop.clone(),
            requested,
            drain_requested: wired.drain_requested.clone(),
            stopped: stopped_sender,
            reason: started.reason,
        };
        actix_rt::spawn(end.run());
        let mut ended = stopped.clone();
        let prune = retention::prune(
            pruner,
            identity.node.clone(),
            started.retention,
            store.clone(),
            wired.retention,
        );
        let progress = progress::write(started.progress, wired.progress);
        let report = report::publish(started.lease_term, wired.report);
        actix_rt::spawn(async move {
            tokio::select! {
                _ = futures_util::future::join4(prune, progress, report, record) => {}
                // Stop these tasks with the node, because a shared store outlives it.
                _ = ended.wait_for(Option::is_some) => {}
            }
        });
        let shutdown = Shutdown { requested: shutdown, announced: started.announced, stopped };
        let remote_drain = RemoteDrain::new(wired.drain_requested);
        actix_rt::spawn(remote_drain.clone().shut_down_on_request(shutdown.clone(), drain_limit));
        let enqueuer = wired.enqueuer;
        let members = wired.table.clone();
        let wake = started.notify.map(|notify| -> Box<dyn Fn() + Send + Sync> {
            Box::new(move || {
                for member in members.load().present() {
                    // If the channel is full, the next poll finds the jobs.
                    let _ = notify.try_send(Notice::For(member.id.clone(), Nudge::WAKE));
                }
            })
        });
        let local = LocalNode { cancel: wired.collector.clone().recipient(), wake };
        let wired = ActorHandles {
            pause_starts: wired.pause_starts,
            live: wired.live,
            poller: OutputPoller::start(&store),
            pause_stealer: wired.pause_stealer,
            singletons: wired.singletons,
            record: wired.record,
            members: wired.members,
            round_trips: wired.round_trips,
            set_keyring: wired.set_keyring,
            keyring: wired.keyring,
            ring_keeper: wired.ring_keeper,
            deque: wired.deque,
            outcomes: wired.collector.clone().recipient(),
            outcomes_within: wired.collector.clone().recipient(),
            ended_elsewhere: wired.collector.clone().recipient(),
            subscribe_jobs: wired.collector.recipient(),
            table: wired.table,
            ring: wired.ring,
            load: wired.load,
            metrics: wired.metrics,
            seeding: wired.seeding,
            faults: wired.stop,
        };
        Self(Arc::new(Inner {
            #[cfg(target_os = "linux")]
            passes,
            identity,
            gossip,
            steal,
            store,
            local,
            overviews,
            #[cfg(feature = "web")]
            history,
            enqueuer,
            stored_calls: broadcast::Sender::new(EVENTS_CAPACITY),
            seeds,
            callers: Arc::default(),
            late: started.late,
            started: Clock.now(),
            arbiters: named,
            _handler_arbiters: handler_arbiters,
            drain_limit,
            exposure: started.exposure,
            #[cfg(feature = "periodic")]
            scheduler: std::sync::OnceLock::new(),
            wired,
            shutdown,
            remote_drain,
            #[cfg(feature = "metrics")]
            instruments,
        }))
    }

    #[cfg(feature = "metrics")]
    pub(crate) fn instruments(&self) -> &Instruments {
        &self.0.instruments
    }

    /// Waits for a seed to respond, as the last step of startup.
    pub(crate) async fn await_joined(&self) -> Result<(), StartError> {
        let Inner { seeds, wired, shutdown, .. } = &*self.0;
        join::wait(self.id(), *seeds, wired.seeding.clone(), wired.faults.clone(), shutdown).await
    }

    /// Starts the task that runs schedules until the node begins to shut down.
    #[cfg(feature = "periodic")]
    pub(crate) fn start_scheduler(&self, declarations: Vec<ScheduleDeclaration>) {
        let Inner { store, enqueuer, wired, shutdown, scheduler, .. } = &*self.0;
        let node = SchedulerContext {
            store: store.clone(),
            me: self.id().clone(),
            members: wired.table.clone(),
            ring: wired.ring.clone(),
            max_attempts: enqueuer.max_attempts.clone(),
        };
        let (mut requested, mut stopped) =
            (shutdown.requested.subscribe(), shutdown.stopped.clone());
        let stop = async move {
            tokio::select! {
                _ = requested.wait_for(Option::is_some) => {}
                _ = stopped.wait_for(Option::is_some) => {}
            }
        };
        scheduler.get_or_init(|| SchedulerHandle::spawn(node, declarations, stop));
    }

    /// Makes the scheduler read the store now. `settings` replaces the schedules of the settings file.
    #[cfg(feature = "periodic")]
    pub(crate) async fn sweep_schedules(&self, settings: Option<Vec<ScheduleDeclaration>>) {
        if let Some(scheduler) = self.0.scheduler.get() {
            scheduler.sweep(settings).await;
        }
    }

    pub(super) fn is_unlinked_from(&self, node: &NodeId) -> bool {
        self.0.identity.links().is_unlinked(node)
    }

    /// Returns the store, for requests that bypass the node's actors.
    pub(crate) fn store(&self) -> &StoreHandle {
        &self.0.store
    }

    #[cfg(feature = "web")]
    pub(crate) fn history(&self) -> &HistoryRecorder {
        &self.0.history
    }

    pub(crate) fn singleton_router(&self) -> &Recipient<CallSingleton> {
        &self.0.wired.singletons
    }

    /// Returns the untyped handle to this node's subscriptions.
    #[doc(hidden)]
    pub fn live(&self) -> &Live {
        &self.0.wired.live
    }

    pub(crate) fn poller(&self) -> &OutputPoller {
        &self.0.wired.poller
    }

    pub(crate) fn enqueuer(&self) -> &Enqueuer {
        &self.0.enqueuer
    }

    /// Announces the stored jobs and messages that callers await, so that a `TestMesh` can run them.
    pub(crate) fn stored_calls(&self) -> &broadcast::Sender<JobId> {
        &self.0.stored_calls
    }

    /// Makes the callers that await `job` look up its outcome now.
    pub(crate) async fn hint_outcome(&self, job: JobId) {
        _ = self.0.wired.ended_elsewhere.send(EndedElsewhere { jobs: vec![job] }).await;
    }

    pub(crate) fn admin(&self) -> Admin<'_> {
        Admin::new(&self.0.store, Some(&self.0.local))
    }

    /// Makes the next overview show a change, if there was one. Returns `has_changed`.
    pub(super) fn invalidate_overview_if(&self, has_changed: bool) -> bool {
        if has_changed {
            self.overviews().invalidate();
        }
        has_changed
    }

    /// Returns the source of overviews. This method is not part of the stable API.
    #[doc(hidden)]
    pub fn overviews(&self) -> &Overviews {
        &self.0.overviews
    }

    // Identity and settings.

    /// Returns the node's name.
    pub fn id(&self) -> &NodeId {
        &self.0.identity.node
    }

    /// Returns the node's current generation, which increases each time the node restarts or
    /// registers a new lease.
    pub fn generation(&self) -> Generation {
        self.0.identity.generation()
    }

    /// Returns the advertised gossip address. Other nodes can use it as a seed.
    pub fn gossip_addr(&self) -> SocketAddr {
        self.0.gossip
    }

    /// Returns the advertised address on which this node serves work-stealing requests.
    pub fn steal_addr(&self) -> SocketAddr {
        self.0.steal
    }

    /// Returns the configured [`drain_limit`](crate::MeshBuilder::drain_limit), for use as the
    /// deadline of [`shutdown`](Self::shutdown) or [`serve`](Self::serve).
    pub fn drain_limit(&self) -> Duration {
        self.0.drain_limit
    }

    /// Returns the handle for submitting passes (shared-memory calls to worker processes), if the
    /// node was started with [`MeshBuilder::passes`](crate::MeshBuilder::passes). The handle stops
    /// working when the node stops.
    #[cfg(target_os = "linux")]
    pub fn passes(&self) -> Option<&crate::passes::Passes> {
        self.0.passes.as_ref()
    }

    /// Supplies a shared value that was declared with
    /// [`data_later`](crate::MeshBuilder::data_later).
    ///
    /// If you call this again with a value of the same type, attempts that start afterwards receive
    /// the new value. Values supplied with [`data`](crate::MeshBuilder::data) are never replaced.
    pub fn provide<T: Send + Sync + 'static>(&self, value: T) {
        if let Some(late) = self.0.late.upgrade() {
            // Keep a clone, so that the replaced value is dropped outside the lock.
            let _before = late.0.borrow().clone();
            late.0.send_modify(|values| *values = values.with(value));
        }
    }

    // Jobs and queues.

    /// Enqueues a job and returns its ticket. The job is in the store when this returns.
    ///
    /// A draining node still accepts jobs from its handlers and singletons, but not from tasks that they
    /// have spawned.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] if the job is rejected, the store fails or the node is stopping. If
    /// the error [is retryable](EnqueueError::is_retryable), it is safe to send the same `Enqueue`
    /// again.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let ticket = mesh.enqueue(Enqueue::new(&Resize(7)).tenant("acme").priority(1)).await?;
    /// println!("stored as {}", ticket.id());
    /// # Ok(()) }
    /// ```
    pub async fn enqueue<J: Job>(&self, job: Enqueue<J>) -> Result<Ticket<J>, EnqueueError> {
        self.accept_job(job, is_in_handler()).await
    }

    /// Enqueues a job. A draining node refuses it unless `despite_drain` is set.
    pub(crate) async fn accept_job<J: Job>(
        &self,
        job: Enqueue<J>,
        despite_drain: bool,
    ) -> Result<Ticket<J>, EnqueueError> {
        may_send()?;
        if !self.0.wired.deque.connected() {
            return Err(EnqueueError::Stopping);
        }
        if despite_drain {
            return self.0.enqueuer.enqueue_of_handler(job).await;
        }
        self.0.enqueuer.enqueue(job).await
    }

    /// Enqueues a job inside the caller's PostgreSQL transaction, so that the job exists only if
    /// the transaction commits.
    ///
    /// The transaction must be on the database that the node uses as its store. The commit notifies
    /// the nodes, and any of them may run the job. Until the transaction ends, other callers that
    /// enqueue a job with the same id or [unique key](Enqueue::unique) have to wait.
    ///
    /// `client` is a [`tokio_postgres`] transaction or client, such as the connection of a
    /// [`PgTransaction`](crate::PgTransaction). Other libraries and languages get the same
    /// behaviour with `SELECT meshwork.enqueue(..)`.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] if the job is rejected or the statement fails. After a store error,
    /// PostgreSQL only allows the transaction to be rolled back.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh, mut db: tokio_postgres::Client)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// let tx = db.transaction().await?;
    /// tx.execute("INSERT INTO images (id) VALUES (7)", &[]).await?;
    /// mesh.enqueue_in(&tx, Enqueue::new(&Resize(7))).await?;
    /// tx.commit().await?;
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "postgres")]
    pub async fn enqueue_in<J: Job>(
        &self,
        client: &impl tokio_postgres::GenericClient,
        job: Enqueue<J>,
    ) -> Result<Ticket<J>, EnqueueError> {
        may_send()?;
        self.0.enqueuer.enqueue_in(client, job).await
    }

    /// Atomically enqueues up to 65,536 jobs of one type, and returns their tickets in the same
    /// order.
    ///
    /// Either all of the jobs are stored or none is.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] as [`enqueue`](Self::enqueue) does.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let tickets = mesh.enqueue_all((1..=100).map(|image| Enqueue::new(&Resize(image)))).await?;
    /// # Ok(()) }
    /// ```
    pub async fn enqueue_all<J: Job>(
        &self,
        jobs: impl IntoIterator<Item = Enqueue<J>>,
    ) -> Result<Vec<Ticket<J>>, EnqueueError> {
        let tickets = self.enqueue_batch(jobs.into_iter().collect()).await?;
        Ok(tickets.of_one_kind())
    }

    /// Atomically enqueues a batch that may mix job types. Either all of the jobs are stored or
    /// none is.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] as [`enqueue`](Self::enqueue) does.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Publish;
    /// # impl Job for Publish { const NAME: &'static str = "publish"; type Output = (); }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut batch = Batch::new().with(Enqueue::new(&Resize(1))).with(Enqueue::new(&Resize(2)));
    /// let publish = batch.then(Enqueue::new(&Publish));
    /// let ticket = mesh.enqueue_batch(batch).await?.get(&publish);
    /// # Ok(()) }
    /// ```
    pub async fn enqueue_batch(&self, batch: Batch) -> Result<Tickets, EnqueueError> {
        may_send()?;
        if !self.0.wired.deque.connected() {
            return Err(EnqueueError::Stopping);
        }
        if is_in_handler() {
            return self.0.enqueuer.enqueue_batch_of_handler(batch).await;
        }
        self.0.wired.deque.send(batch).await.unwrap_or(Err(StoreError::Stopped.into()))
    }

    /// Waits until the job has finished, on any node, and returns its outcome.
    ///
    /// There is no timeout, even if the job is delayed, its queue is paused or no node has its
    /// handler. Use [`outcome_within`](Self::outcome_within) to limit the wait.
    ///
    /// # Errors
    ///
    /// Returns [`OutcomeError`] if the outcome cannot be determined, or if 131,072 callers are
    /// already waiting. The job itself is not affected.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let ticket = mesh.enqueue(Enqueue::new(&Resize(7))).await?;
    /// let bytes: u64 = mesh.outcome(&ticket).await?.into_result()?;
    /// # Ok(()) }
    /// ```
    pub async fn outcome<J: Job>(
        &self,
        ticket: &Ticket<J>,
    ) -> Result<Outcome<J::Output>, OutcomeError> {
        crate::durable::calls::may_await()?;
        let _waiting = self.0.callers.clone();
        let recorded = self.0.wired.outcomes.send(Await(ticket.id())).await;
        recorded.unwrap_or(Err(OutcomeError::Stopped))?.try_into()
    }

    /// Waits up to `limit` for the job to finish and returns its outcome.
    ///
    /// Returns `None` on timeout. The timeout does not cancel the job.
    ///
    /// # Errors
    ///
    /// Returns [`OutcomeError`] as [`outcome`](Self::outcome) does.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use std::time::Duration;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let ticket = mesh.enqueue(Enqueue::new(&Resize(7))).await?;
    /// match mesh.outcome_within(&ticket, Duration::from_secs(2)).await? {
    ///     Some(outcome) => println!("{} bytes", outcome.into_result()?),
    ///     None => println!("job {} has not finished yet", ticket.id()),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn outcome_within<J: Job>(
        &self,
        ticket: &Ticket<J>,
        limit: Duration,
    ) -> Result<Option<Outcome<J::Output>>, OutcomeError> {
        crate::durable::calls::may_await()?;
        let _waiting = self.0.callers.clone();
        let recorded = self.0.wired.outcomes_within.send(AwaitWithin(ticket.id(), limit)).await;
        recorded.unwrap_or(Err(OutcomeError::Stopped))?.map(TryInto::try_into).transpose()
    }

    /// Cancels a job, whichever node holds it. Returns `false` if the job has already finished or
    /// is not in the store.
    ///
    /// A job that has not started is cancelled immediately and never runs. A running handler is
    /// notified through [`JobContext::cancelled`], and is dropped if it does not return within
    /// [`MeshBuilder::cancel_grace`]. The job is not retried. If the handler still returns a
    /// result, that result becomes the job's outcome.
    ///
    /// The node that runs the job is notified by datagram. If the datagram is lost, that node
    /// learns of the cancellation from the store within a third of the lease term.
    ///
    /// [`JobContext::cancelled`]: crate::JobContext::cancelled
    /// [`MeshBuilder::cancel_grace`]: crate::MeshBuilder::cancel_grace
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails. The job may or may not have been
    /// cancelled, and it is safe to call this again.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let ticket = mesh.enqueue(Enqueue::new(&Resize(7))).await?;
    /// mesh.cancel(&ticket).await?;
    /// // A job that had already started may still succeed.
    /// let was_in_time = mesh.outcome(&ticket).await? == Outcome::Cancelled;
    /// # Ok(()) }
    /// ```
    pub async fn cancel<J: Job>(&self, ticket: &Ticket<J>) -> Result<bool, StoreError> {
        self.cancel_all(vec![ticket.id()]).await.map(|cancelled| !cancelled.is_empty())
    }

    /// Cancels several jobs as [`cancel`](Self::cancel) does, and returns the ids of those that had
    /// not yet finished.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails. It is safe to call this again.
    pub async fn cancel_all(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        self.admin().apply(BulkAction::Cancel, jobs).await
    }

    /// Requeues a dead or cancelled job. The job is due immediately and gets its full number of
    /// attempts again.
    ///
    /// This also resumes a [halted](crate::JobSummary::is_halted) flow, which keeps its attempt count.
    ///
    /// The job waits again for its unfinished [prerequisites](Enqueue::after). Jobs that were
    /// cancelled because of it stay cancelled until they are retried too.
    ///
    /// Returns `false` if the job is in another state or is not in the store. It also returns
    /// `false` if another job has taken its [unique key](Enqueue::unique), if a prerequisite that
    /// must succeed is dead, cancelled or missing, or if the job would wait for a prerequisite ahead
    /// of younger jobs with its serial key.
    ///
    /// The job keeps its [steps](crate::JobContext::step), and resumes after the last finished one.
    ///
    /// An idle node starts the job without waiting for its next poll. Later calls to
    /// [`outcome`](Self::outcome) return the new outcome. Callers that already received the old
    /// outcome are not notified again.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails. The job may or may not have been
    /// requeued, and it is safe to call this again.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// # let ticket = mesh.enqueue(Enqueue::new(&Resize(7))).await?;
    /// if let Outcome::Failed { .. } = mesh.outcome(&ticket).await? {
    ///     mesh.retry(&ticket).await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn retry<J: Job>(&self, ticket: &Ticket<J>) -> Result<bool, StoreError> {
        self.retry_all(vec![ticket.id()]).await.map(|retried| !retried.is_empty())
    }

    /// Requeues several dead, cancelled or halted jobs as [`retry`](Self::retry) does, and returns the ids
    /// of those that were requeued. A job and its prerequisites may be given together, in any order.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails. It is safe to call this again.
    pub async fn retry_all(&self, jobs: Vec<JobId>) -> Result<Vec<JobId>, StoreError> {
        self.admin().apply(BulkAction::Retry, jobs).await
    }

    /// Reads the current state of several jobs from the store. Unknown ids are omitted from the
    /// result.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn lookup(&self, jobs: Vec<JobId>) -> Result<Vec<JobRow>, StoreError> {
        self.admin().lookup(jobs).await
    }

    /// Returns a job's full record, or `None` if the job is not in the store.
    ///
    /// The record includes the options, the arguments, the result, and the errors of the last ten
    /// unsuccessful attempts. [`steps`](Self::steps) returns the job's steps.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn job_details(&self, job: JobId) -> Result<Option<JobDetails>, StoreError> {
        self.admin().details(job, usize::MAX).await
    }

    /// Returns a job's record without its limit key, its debounce options and its replacement, for
    /// which [`JobRecord`] has no fields.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    #[deprecated(note = "use `job_details`, which returns every option of the job")]
    pub async fn job(&self, job: JobId) -> Result<Option<JobRecord>, StoreError> {
        Ok(self.admin().record(job).await?.map(Into::into))
    }

    /// Lists one page of the jobs that match `filter`, newest first.
    ///
    /// A page holds at most `max` jobs, and never more than 1,000. Pass `None` as `before` to get
    /// the first page, and [`JobPage::next`] to get the following one. A short or empty page is not
    /// necessarily the last, so continue until `next` is `None`. [`search`](Self::search) also returns
    /// the options of each job.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    ///
    /// # Examples
    ///
    /// Prefer [`search`](Self::search), which has more filters and which a `Client` has too.
    ///
    /// ```
    /// use meshwork::admin::{JobFilter, JobState};
    /// use meshwork::{Mesh, StoreError};
    ///
    /// /// Requeues all dead jobs and returns their number.
    /// async fn retry_dead_jobs(mesh: &Mesh) -> Result<usize, StoreError> {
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
    pub async fn jobs(
        &self,
        filter: JobFilter,
        before: Option<ListPlace>,
        max: usize,
    ) -> Result<JobPage, StoreError> {
        self.admin().list(ListJobs { filter, before, max }).await
    }

    /// Counts the jobs of the whole mesh by state.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn counts(&self) -> Result<Counts, StoreError> {
        self.admin().counts().await
    }

    /// Lists the handlers that have waiting jobs but no live node to run them, sorted by name.
    ///
    /// These jobs, including scheduled ones, stay in the store until a node with the handler joins.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    #[doc(alias = "missing_handlers")]
    pub async fn unserved(&self) -> Result<Vec<UnservedHandler>, StoreError> {
        let asked = self.0.wired.deque.send(ReadUnserved).await;
        asked.unwrap_or(Err(StoreError::Stopped))
    }

    /// Returns the jobs that this node leaves to its peers, because they fail here but succeed there.
    ///
    /// The node runs one such job now and then, and ends the quarantine by itself once they succeed.
    /// The list is empty after the node has stopped.
    #[doc(alias = "circuit_breaker", alias = "outlier")]
    pub async fn quarantined(&self) -> Vec<JobScope> {
        self.0.wired.deque.send(ReadQuarantined).await.unwrap_or_default()
    }

    /// Pauses a queue on all nodes. Returns `false` if the queue was already paused.
    ///
    /// No further job of the queue starts until [`resume_queue`](Self::resume_queue) is called,
    /// even if nodes restart. New jobs are still accepted. Running jobs continue, and a job that a
    /// node was just about to run (already marked as started in the store) still runs. Jobs that
    /// were enqueued without a queue name belong to the queue `default`.
    ///
    /// # Errors
    ///
    /// Returns [`QueueError`] if the name is invalid or the store request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn replace_mail_server() {}
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// mesh.pause_queue("mail").await?;
    /// replace_mail_server().await;
    /// mesh.resume_queue("mail").await?;
    /// # Ok(()) }
    /// ```
    pub async fn pause_queue(&self, queue: impl AsRef<str>) -> Result<bool, QueueError> {
        Ok(self
            .invalidate_overview_if(self.admin().set_paused(QueueName::new(queue)?, true).await?))
    }

    /// Resumes a paused queue. Returns `false` if the queue was not paused.
    ///
    /// Idle nodes start the queue's due jobs without waiting for their next poll.
    ///
    /// # Errors
    ///
    /// Returns [`QueueError`] if the name is invalid or the store request fails.
    pub async fn resume_queue(&self, queue: impl AsRef<str>) -> Result<bool, QueueError> {
        Ok(self
            .invalidate_overview_if(self.admin().set_paused(QueueName::new(queue)?, false).await?))
    }

    /// Lists the queues that are paused or have waiting jobs, sorted by name.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn queues(&self) -> Result<Vec<QueueStatus>, StoreError> {
        self.admin().queues().await
    }

    /// Returns a stream of this node's job events, which begins with a snapshot of the node's
    /// counters.
    ///
    /// Events arrive in order. A reader that falls `capacity` items behind misses events. It then
    /// receives the number of missed events, followed by a new snapshot. The stream ends when the
    /// node stops.
    pub fn job_events(
        &self,
        capacity: usize,
    ) -> impl Stream<Item = JobDelivery> + Send + Unpin + use<> {
        let (subscribe, mut receiver) = SubscribeJobs::channel(capacity);
        self.0.wired.subscribe_jobs.do_send(subscribe);
        futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx))
    }

    // Membership and keys.

    /// Adds seeds, each given as `host:port`, and tries to join the mesh through them in the
    /// background.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Seed`] if any seed is malformed. No seed is added in that case.
    pub fn join(&self, seeds: Vec<String>) -> Result<(), ConfigError> {
        seeds.iter().try_for_each(|seed| check_seed(seed))?;
        self.0.wired.members.do_send(JoinSeeds(seeds));
        Ok(())
    }

    /// Returns whether a seed has responded, and which seeds were unreachable or refused this node.
    pub fn joining(&self) -> Joining {
        self.0.wired.seeding.borrow().joining.clone()
    }

    /// Returns a stream of membership events, which begins with a snapshot of the members.
    ///
    /// Events arrive in order. A reader that falls 256 items behind misses events. It then receives
    /// the number of missed events, followed by a new snapshot. The stream ends when the node
    /// stops.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// use futures_util::StreamExt;
    ///
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut events = mesh.events();
    /// while let Some(delivery) = events.next().await {
    ///     if let Delivery::Event(event) = delivery {
    ///         println!("{}: {:?}", event.member.id, event.change);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn events(&self) -> impl Stream<Item = MembershipDelivery> + Send + Unpin + use<> {
        let (subscribe, mut receiver) = SubscribeMembership::channel(EVENTS_CAPACITY);
        self.0.wired.members.do_send(subscribe);
        futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx))
    }

    /// Returns a snapshot of the mesh's members as this node sees them.
    ///
    /// This is the view of gossip. A node that shares only the store with this one is missing, or shows
    /// as dead after a partition. [`nodes`](Self::nodes) lists every node.
    pub fn members(&self) -> Arc<MemberTable> {
        self.0.wired.table.load_full()
    }

    /// Returns a snapshot of the consistent hash ring, which maps job keys to nodes. It includes the
    /// nodes that this one reaches only through the store.
    pub fn hash_ring(&self) -> Arc<HashRing> {
        self.0.wired.ring.load_full()
    }

    /// Replaces this node's [tags](crate::Member::tags).
    ///
    /// Other members see the change as [`Change::Updated`](crate::Change::Updated) within a few
    /// protocol periods. Does nothing if the node has stopped.
    pub fn set_tags(&self, tags: Tags) {
        self.0.wired.members.do_send(SetTags(tags));
    }

    /// Returns the smoothed round-trip time from this node to each member.
    ///
    /// Members that have not been probed yet are omitted. The map is empty if the node has stopped.
    #[doc(alias = "rtt")]
    pub async fn round_trips(&self) -> BTreeMap<NodeId, Duration> {
        let round_trips = self.0.wired.round_trips.send(ReadRoundTrips).await;
        round_trips.unwrap_or_default().into_iter().collect()
    }

    /// Returns the load that each other member last reported by gossip. The values may be several
    /// protocol periods old.
    pub async fn loads(&self) -> BTreeMap<NodeId, Load> {
        let reports = self.0.wired.members.send(ReadLoads).await.unwrap_or_default();
        reports.into_iter().map(|report| (report.node, report.load)).collect()
    }

    /// Pauses or resumes work stealing by this node.
    ///
    /// Other nodes can still steal from this node while it is paused. This cannot enable stealing
    /// on a node that was started with [`stealing(false)`](crate::MeshBuilder::stealing).
    pub fn pause_stealing(&self, paused: bool) {
        self.0.wired.pause_stealer.do_send(PauseStealer(paused));
    }

    /// Returns the keys that the node currently uses to encrypt and decrypt traffic.
    pub fn keyring(&self) -> Arc<Keyring> {
        self.0.wired.keyring.load_full()
    }

    /// Replaces the node's keys. The new keys are in effect when this returns, including on open
    /// connections.
    ///
    /// See [`Keyring`] for the steps that rotate a key without disconnecting any member. Does
    /// nothing if the node has stopped.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::NotLoopback`] if the new keyring would let other machines join
    /// without a key and the node was not started as [`insecure`](crate::MeshBuilder::insecure).
    /// The node keeps its old keys in that case.
    pub async fn set_keyring(&self, keyring: Keyring) -> Result<(), ConfigError> {
        self.0.exposure.check(&keyring)?;
        if self.0.wired.set_keyring.send(SetKeyring(keyring.clone())).await.is_ok() {
            self.0.exposure.log(&keyring);
        }
        Ok(())
    }

    /// Returns `true` if other machines can join through this node without a key, which
    /// [`insecure`](crate::MeshBuilder::insecure) permits.
    pub fn is_insecure(&self) -> bool {
        self.0.exposure.open_at(&self.keyring()).is_some()
    }

    // Actor addresses.

    /// Returns the address of the actor that owns the deque (the node's local run queue). Send it
    /// an [`Enqueue`] to enqueue one job, or a [`Batch`] to enqueue many.
    #[doc(alias = "run_queue")]
    pub fn deque(&self) -> Addr<DequeOwner> {
        self.0.wired.deque.clone()
    }

    /// Returns the recipient for [`Await`] messages. It replies when the job has finished, with a
    /// value that converts into an [`Outcome`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::messages::Await;
    /// # use meshwork::prelude::*;
    /// # async fn run<J: Job>(mesh: Mesh, ticket: Ticket<J>) -> Result<(), Box<dyn std::error::Error>> {
    /// let recorded = mesh.outcomes().send(Await(ticket.id())).await??;
    /// let outcome = Outcome::<J::Output>::try_from(recorded)?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn outcomes(&self) -> Recipient<Await> {
        self.0.wired.outcomes.clone()
    }

    /// Returns the address of the actor that handles [`SubscribeMembership`], so that your own
    /// actors can receive membership events.
    pub fn membership(&self) -> Addr<MembershipStore> {
        self.0.wired.members.clone()
    }

    /// Returns the address of the actor that handles [`OwnerOf`](crate::OwnerOf), which looks up
    /// the node that owns a key on the hash ring.
    pub fn ring_keeper(&self) -> Addr<RingKeeper> {
        self.0.wired.ring_keeper.clone()
    }

    // Monitoring.

    /// Returns this node's current load.
    pub fn load(&self) -> Load {
        self.0.wired.load.load()
    }

    /// Returns a snapshot of this node's counters.
    pub fn metrics(&self) -> MetricsSnapshot {
        self.0.wired.metrics.snapshot()
    }

    /// Returns a snapshot of all of this node's metrics.
    ///
    /// This sends no actor message, so it also works when the node is stalled.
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

    /// Returns the number of jobs in this node's deque (its local run queue) for each tenant.
    ///
    /// As in a [`Sample`], at most 64 tenants are listed by name, and the rest are combined under
    /// `other`. The result is empty if the node has stopped.
    #[doc(alias = "queue_depth")]
    pub async fn depths(&self) -> ByName<u64> {
        let tenants = self.0.wired.deque.send(ReadDepths).await.unwrap_or_default();
        let (activity, mut depths) = (self.0.wired.metrics.jobs(), ByName::default());
        for (tenant, jobs) in &tenants {
            *depths.row(activity.tenants.label(tenant.as_str())) += *jobs as u64;
        }
        depths
    }

    /// Returns the failure detector's assessment of this node: whether it is slow, and whether it
    /// is isolated from all other members.
    pub fn health(&self) -> LocalHealth {
        let metrics = &self.0.wired.metrics;
        let score = u32::try_from(metrics.health_score.value()).unwrap_or(u32::MAX);
        LocalHealth::new(score, metrics.isolated.value() > 0)
    }

    /// Checks that the node's threads are responsive, for use as a liveness probe.
    ///
    /// The check passes if the `control` and `work` threads and at least one handler thread respond
    /// within 2 s. Restart a node that fails it repeatedly. The store is not checked, because
    /// restarting the node cannot fix a database outage.
    pub async fn liveness(&self) -> HealthReport {
        health::liveness(&self.0.arbiters, &self.0.shutdown).await
    }

    /// Checks whether the node should receive work, for use as a readiness probe.
    ///
    /// The node is ready if all of these conditions hold:
    ///
    /// - Its store responds within 2 s, and its lease is valid.
    /// - It is not shutting down, and the thread that accepts jobs responds within 2 s.
    ///
    /// A node that reaches no other node is ready, because it works through the store. The report
    /// describes its links.
    pub async fn readiness(&self) -> HealthReport {
        let mut seeding = self.0.wired.seeding.borrow().clone();
        seeding.joining.joined |= self.members().members.len() > 1;
        let has_unlinked = !self.0.identity.links().is_complete();
        let mesh =
            health::membership(self.health().is_isolated, has_unlinked, &seeding, self.0.seeds);
        let Inner { store, identity, arbiters, shutdown, .. } = &*self.0;
        health::readiness(mesh, store, identity, &arbiters[1].1, shutdown).await
    }

    /// Returns a description of the node's actors and of the messages that they send to each other.
    pub fn wiring(&self) -> &WiringRecord {
        &self.0.wired.record
    }

    // Shutdown.

    /// Runs `server` alongside the node until the process is asked to exit, then shuts both down
    /// gracefully.
    ///
    /// On SIGINT or SIGTERM, or when the node stops, this calls `stop`. That function should make
    /// the server refuse new requests and finish the current ones, which can still use the node.
    /// The node then [shuts down](Self::shutdown). The node also shuts down if the server exits by
    /// itself.
    ///
    /// `deadline` is the total time for stopping the server and then the node. The server gets at
    /// most half of it, so that running jobs have time to finish even if a client never
    /// disconnects. A second signal stops the server and the node immediately.
    ///
    /// An operator's request to [drain](Self::drain_node) the node has the same effect as the first
    /// signal, and it still takes two signals to stop immediately.
    ///
    /// Disable the server's own signal handling. Otherwise the server may stop the actix `System`
    /// first, which aborts every running handler.
    ///
    /// Stopping an actix-web server closes the pooled connections that its requests have opened. With such
    /// a server, or in an actix `System`, the node therefore stops starting jobs and lets the running ones
    /// finish before it calls `stop`. That pause ends after three quarters of `deadline`, or when a caller
    /// awaits an outcome. [`AppRuntime::enter`](crate::AppRuntime::enter) covers those cases too.
    ///
    /// Returns the server's output, or `None` if the server did not finish in time, together with
    /// the shutdown report.
    ///
    /// # Errors
    ///
    /// Returns an error if a failure has stopped the node, after stopping the server. Return it from
    /// `main`, so that a supervisor restarts the process. [`stopped`](Self::stopped) has the reason.
    ///
    /// Also returns an error if the signal handlers cannot be installed. In that case `server` has
    /// not been polled and the node keeps running.
    ///
    /// # Examples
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
        let Inner { shutdown, wired, callers, .. } = &*self.0;
        let pause = StartPause { shutdown, executor: &wired.pause_starts, callers };
        serve::serve(pause, self.watch_drain(), server, stop, deadline).await
    }

    pub(crate) fn watch_drain(&self) -> DrainWatch {
        self.0.remote_drain.watch()
    }

    /// Shuts the node down gracefully, giving running handlers up to `deadline` to finish.
    ///
    /// The node stops accepting jobs, releases its unstarted jobs to the store, and waits for
    /// running handlers. It then gives up its lease, leaves the mesh and stops. Jobs that handlers
    /// [enqueue](crate::JobContext::enqueue) during this time are stored and run on other nodes.
    ///
    /// Connections that handlers have opened, and tasks that they have spawned, keep working until the last
    /// clone of this handle is dropped.
    ///
    /// The shutdown continues even if the returned future is dropped after its first poll. If this
    /// is called more than once, the earliest deadline applies and every caller receives the same
    /// report.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use std::time::Duration;
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let report = mesh.shutdown(Duration::from_secs(30)).await;
    /// println!("{report:?}");
    /// # Ok(()) }
    /// ```
    #[doc(alias = "drain")]
    pub async fn shutdown(&self, deadline: Duration) -> ShutdownReport {
        self.0.shutdown.run(deadline).await
    }

    /// Requests a shutdown without waiting for it.
    pub(crate) fn request_shutdown(&self, deadline: Duration) {
        self.0.shutdown.request(deadline);
    }

    /// Waits until the node has stopped and returns the reason.
    pub async fn stopped(&self) -> StopReason {
        self.0.shutdown.wait().await.reason
    }
}

impl std::fmt::Debug for Mesh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Mesh({} at {})", self.0.identity.owner(), self.0.gossip)
    }
}
