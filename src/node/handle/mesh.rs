//! [`Mesh`], the handle through which a program uses a running node.
//!
//! Dropping the last handle does not stop the node. In an actix program it is a matter of chance
//! which clone is dropped last, and a shutdown has to be awaited.

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::prelude::*;
use actix_rt::ArbiterHandle;
use futures_util::future::LocalBoxFuture;
use meshwork_actors::admin::{Admin, LocalNode};
use meshwork_actors::jobs::deque_owner::DequeOwner;
use meshwork_actors::jobs::messages::{Await, PauseStarts, PauseStealer, SubscribeJobs};
use meshwork_actors::membership::member_table::MemberTable;
use meshwork_actors::membership::membership_store::MembershipStore;
use meshwork_actors::membership::messages::{EndedElsewhere, ReadRoundTrips, SetKeyring};
use meshwork_actors::membership::ring_keeper::RingKeeper;
use meshwork_actors::output::poller::OutputPoller;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::identity::Identity;
use meshwork_actors::runtime::overseer::{JoinStatus, StopReason};
use meshwork_actors::runtime::task::{join_few, spawn};
use meshwork_actors::singletons::messages::CallSingleton;
use meshwork_actors::store::messages::{StoreHandle, StoreRecipient};
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::{Generation, JobId, NodeId};
use meshwork_protocol::job::JobSpec;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::overview::compose::Viewpoint;
use meshwork_protocol::store::jobs::retention::Pruner;
use meshwork_protocol::time::Instant;
use meshwork_protocol::transport::keyring::Keyring;
use meshwork_protocol::wire::nudge::Nudge;
use tokio::sync::{broadcast, watch};

use crate::handle::MeshHandle;
use crate::handle::RequestCheck;
use crate::handle::stalls::StallWatch;
use crate::handlers::late::LateData;
use crate::monitoring::overview::Overviews;
use crate::node::handle::backend::NodeBackend;
use crate::node::lifecycle::drain::StopTask;
use crate::node::lifecycle::error::StartError;
use crate::node::lifecycle::join;
use crate::node::lifecycle::launch::StartedNode;
use crate::node::lifecycle::remote_drain::RemoteDrain;
use crate::node::lifecycle::shutdown::Shutdown;
use crate::node::tasks::failures::FailureReporter;
use crate::node::tasks::history::HistoryRecorder;
use crate::node::tasks::{progress, report, retention};
#[cfg(feature = "periodic")]
use crate::periodic::declaration::ScheduleDeclaration;
#[cfg(feature = "periodic")]
use crate::periodic::scheduler::{SchedulerContext, SchedulerHandle};
use crate::setup::config::keys::Exposure;
use crate::setup::placement::OwnedArbiters;
use crate::wiring::record::WiringRecord;

/// The number of membership events buffered for a reader of [`Mesh::events`]. A reader that falls
/// further behind gets a new snapshot.
pub(super) const EVENTS_CAPACITY: usize = 256;

/// A handle to a running node, used to enqueue jobs, await their outcomes and observe the mesh.
///
/// The methods that a [`Client`](crate::Client) has too, such as [`enqueue`](MeshHandle::enqueue), come
/// from [`MeshHandle`].
///
/// The handle is cheap to clone and can be used from any thread. Dropping it does not stop the
/// node. The node runs until [`shutdown`](Self::shutdown) is called, an operator
/// [drains](MeshHandle::drain_node) it, its actix `System` stops, or it hits a fatal error (see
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
///     let ticket = mesh.enqueue(&job).await?;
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
pub struct Mesh(pub(super) Arc<Inner>, MeshHandle);

pub(super) struct Inner {
    #[cfg(target_os = "linux")]
    passes: Option<crate::passes::Passes>,
    pub(super) identity: Arc<Identity>,
    gossip: SocketAddr,
    steal: SocketAddr,
    pub(super) store: StoreHandle,
    pub(super) backend: Arc<NodeBackend>,
    #[cfg(feature = "web")]
    history: Arc<HistoryRecorder>,
    pub(super) seeds: usize,
    /// The values from `provide`. The reference is weak, because a value may contain this handle.
    late: Weak<LateData>,
    pub(super) started: Instant,
    /// The `control` and `work` arbiters, followed by the handlers' arbiters.
    pub(super) arbiters: Vec<(String, ArbiterHandle)>,
    /// Keeps the handlers' threads running after a graceful shutdown, so that the connections that
    /// handlers have opened stay usable.
    _handler_arbiters: Arc<OwnedArbiters>,
    drain_limit: Duration,
    pruner: watch::Receiver<Pruner>,
    pub(super) exposure: Exposure,
    /// Set right after the handle is created.
    #[cfg(feature = "periodic")]
    scheduler: std::sync::OnceLock<SchedulerHandle>,
    pub(super) wired: ActorHandles,
    pub(super) shutdown: Shutdown,
    pub(super) remote_drain: RemoteDrain,
    #[cfg(feature = "metrics")]
    instruments: Instruments,
}

/// The sources of the metrics that a [`Sample`](super::sample::Sample) does not have.
#[cfg(feature = "metrics")]
pub(crate) struct Instruments {
    pub(crate) actors: Vec<(&'static str, Arc<meshwork_actors::runtime::fair::SliceRecorder>)>,
    pub(crate) handlers: meshwork_protocol::job::handlers::HandlerSet,
}

pub(super) struct ActorHandles {
    pub(super) pause_starts: Recipient<PauseStarts>,
    pub(super) pause_stealer: Recipient<PauseStealer>,
    singletons: Recipient<CallSingleton>,
    pub(super) record: WiringRecord,
    pub(super) members: Addr<MembershipStore>,
    pub(super) round_trips: Recipient<ReadRoundTrips>,
    pub(super) set_keyring: Recipient<SetKeyring>,
    pub(super) keyring: Arc<arc_swap::ArcSwap<Keyring>>,
    ring_keeper: Addr<RingKeeper>,
    pub(super) deque: Addr<DequeOwner>,
    ended_elsewhere: Recipient<EndedElsewhere>,
    pub(super) subscribe_jobs: Recipient<SubscribeJobs>,
    pub(super) table: Arc<arc_swap::ArcSwap<MemberTable>>,
    pub(super) ring: Arc<arc_swap::ArcSwap<HashRing>>,
    pub(super) load: Arc<meshwork_actors::runtime::load_cell::LoadCell>,
    pub(super) metrics: Arc<meshwork_actors::runtime::metrics::Metrics>,
    pub(super) seeding: watch::Receiver<JoinStatus>,
    faults: watch::Receiver<Option<StopReason>>,
}

impl Mesh {
    pub(crate) fn pruner(&self) -> &watch::Receiver<Pruner> {
        &self.0.pruner
    }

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
        let (pruning, pruner) = watch::channel(started.pruner);
        #[cfg(feature = "metrics")]
        let instruments = {
            let actors = wired.running.iter().chain([&wired.lease_keeper]).chain(&own_store);
            let actors = actors.map(|actor| (actor.name(), actor.slice_stats())).collect();
            Instruments { actors, handlers: identity.handlers.clone() }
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
        let failures = FailureReporter::new(store.clone(), wired.metrics.clone());
        let end = StopTask {
            failures: failures.clone(),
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
        spawn(end.run());
        let mut ended = stopped.clone();
        let ring = wired.retention.ring.clone();
        let erase = crate::node::tasks::erasure::resume(identity.node.clone(), store.clone(), ring);
        let prune = retention::prune(
            pruning,
            identity.node.clone(),
            started.retention,
            store.clone(),
            wired.retention,
        );
        let progress = progress::write(started.progress, wired.progress);
        let report = report::publish(started.lease_term, drain_limit, store.clone(), wired.report);
        let tasks: [LocalBoxFuture<'static, ()>; 6] = [
            Box::pin(prune),
            Box::pin(erase),
            Box::pin(progress),
            Box::pin(report),
            Box::pin(record),
            Box::pin(failures.run()),
        ];
        let tasks = join_few(&mut tasks.into_iter());
        spawn(async move {
            tokio::select! {
                _ = tasks => {}
                // Stop these tasks with the node, because a shared store outlives the node.
                _ = ended.wait_for(Option::is_some) => {}
            }
        });
        let shutdown = Shutdown { requested: shutdown, announced: started.announced, stopped };
        let remote_drain = RemoteDrain::new(wired.drain_requested);
        spawn(remote_drain.clone().shut_down_on_request(shutdown.clone(), drain_limit));
        let members = wired.table.clone();
        let wake = started.notify.map(|notify| -> Box<dyn Fn(Nudge) + Send + Sync> {
            Box::new(move |nudge| {
                for member in members.load().present() {
                    // If the channel is full, the next poll finds the jobs.
                    let _ = notify.try_send(Notice::For(member.id.clone(), nudge));
                }
            })
        });
        let signal = StoreRecipient::through(wired.enqueuer.deque.clone());
        let backend = Arc::new(NodeBackend {
            store: store.clone(),
            local: LocalNode { cancel: wired.collector.clone().recipient(), signal, wake },
            enqueuer: wired.enqueuer,
            outcomes: wired.collector.clone().recipient(),
            outcomes_within: wired.collector.clone().recipient(),
            callers: Arc::default(),
            stored_calls: broadcast::Sender::new(EVENTS_CAPACITY),
            stalls: StallWatch::start(&store),
            live: wired.live,
            poller: OutputPoller::start(&store),
            table: wired.table.clone(),
            overviews,
        });
        let handle = MeshHandle::new(backend.clone());
        let wired = ActorHandles {
            pause_starts: wired.pause_starts,
            pause_stealer: wired.pause_stealer,
            singletons: wired.singletons,
            record: wired.record,
            members: wired.members,
            round_trips: wired.round_trips,
            set_keyring: wired.set_keyring,
            keyring: wired.keyring,
            ring_keeper: wired.ring_keeper,
            deque: wired.deque,
            ended_elsewhere: wired.collector.clone().recipient(),
            subscribe_jobs: wired.collector.recipient(),
            table: wired.table,
            ring: wired.ring,
            load: wired.load,
            metrics: wired.metrics,
            seeding: wired.seeding,
            faults: wired.stop,
        };
        let inner = Inner {
            #[cfg(target_os = "linux")]
            passes,
            identity,
            gossip,
            steal,
            store,
            backend,
            pruner,
            #[cfg(feature = "web")]
            history,
            seeds,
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
        };
        Self(Arc::new(inner), handle)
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
    pub(crate) fn start_scheduler(&self, declarations: Vec<ScheduleDeclaration>, is_manual: bool) {
        let Inner { store, backend, wired, shutdown, scheduler, .. } = &*self.0;
        let node = SchedulerContext {
            store: store.clone(),
            me: self.id().clone(),
            members: wired.table.clone(),
            ring: wired.ring.clone(),
            registered: backend.enqueuer.registered.clone(),
            is_manual,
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

    /// Makes the scheduler reread the schedules in the store now. If `settings` is given, it
    /// replaces the schedules that came from the settings file.
    #[cfg(feature = "periodic")]
    pub(crate) async fn sweep_schedules(&self, settings: Option<Vec<ScheduleDeclaration>>) {
        if let Some(scheduler) = self.0.scheduler.get() {
            scheduler.sweep(settings).await;
        }
    }

    /// Waits until the scheduler has enqueued all due ticks.
    #[cfg(feature = "periodic")]
    pub(crate) async fn enqueue_due_ticks(&self) {
        if let Some(scheduler) = self.0.scheduler.get() {
            scheduler.sweep_all().await;
        }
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

    /// Returns the channel that broadcasts the id of each stored job or message that a `call`
    /// awaits. A `TestMesh` uses the ids to run those jobs and messages.
    pub(crate) fn stored_calls(&self) -> &broadcast::Sender<JobId> {
        &self.0.backend.stored_calls
    }

    pub(crate) fn stalls(&self) -> &StallWatch {
        &self.0.backend.stalls
    }

    /// Makes the callers that await `job` look up its outcome now.
    pub(crate) async fn hint_outcome(&self, job: JobId) {
        _ = self.0.wired.ended_elsewhere.send(EndedElsewhere { jobs: vec![job] }).await;
    }

    pub(crate) fn admin(&self) -> Admin<'_> {
        self.0.backend.node_admin()
    }

    /// Checks that `enqueue` would accept the job that `signal_or_start` may start.
    #[cfg(feature = "web")]
    pub(crate) async fn check_start(
        &self,
        job: &meshwork_protocol::store::NewJob,
    ) -> Result<(), crate::EnqueueError> {
        self.0.backend.check_start(job).await
    }

    /// Returns the source of overviews. This method is not part of the stable API.
    #[doc(hidden)]
    pub fn overviews(&self) -> &Overviews {
        &self.0.backend.overviews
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

    // Actor addresses.

    /// Returns the address of the actor that owns the deque (the node's local run queue). Send it
    /// an [`Enqueue`](meshwork_actors::request::enqueue::Enqueue) to enqueue one job, or a [`Batch`](meshwork_actors::request::batch::Batch) to enqueue many.
    #[doc(alias = "run_queue")]
    pub fn deque(&self) -> Addr<DequeOwner> {
        self.0.wired.deque.clone()
    }

    /// Returns the recipient for [`Await`] messages. It replies when the job has finished, with a
    /// value that converts into an [`Outcome`](crate::jobs::outcome::Outcome).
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
        self.0.backend.outcomes.clone()
    }

    /// Returns the address of the actor that handles [`SubscribeMembership`](meshwork_actors::membership::messages::SubscribeMembership), so that your own
    /// actors can receive membership events.
    pub fn membership(&self) -> Addr<MembershipStore> {
        self.0.wired.members.clone()
    }

    /// Returns the address of the actor that handles [`OwnerOf`](crate::messages::OwnerOf), which looks up
    /// the node that owns a routing key on the hash ring.
    pub fn ring_keeper(&self) -> Addr<RingKeeper> {
        self.0.wired.ring_keeper.clone()
    }
}

impl Mesh {
    /// Returns this handle as the one that the handler of `job` uses.
    pub(super) fn of_job(mut self, job: Arc<JobSpec>, check: Option<Arc<RequestCheck>>) -> Self {
        (self.1.job, self.1.check) = (Some(job), check);
        self
    }
}

impl Deref for Mesh {
    type Target = MeshHandle;

    fn deref(&self) -> &MeshHandle {
        &self.1
    }
}

impl From<Mesh> for MeshHandle {
    fn from(mesh: Mesh) -> Self {
        mesh.1
    }
}

impl std::fmt::Debug for Mesh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Mesh({} at {})", self.0.identity.owner(), self.0.gossip)
    }
}
