//! Passes: small calls to worker processes on the same machine, made through shared memory.
//!
//! A *pass* is one call of a named closure, with bytes as its argument and its result. Processes
//! communicate by opening the same *pass directory*. A *client* submits passes and a *worker* runs them,
//! and one process can be both. If a process dies, any other process that has [`Passes`] running on the
//! directory recovers its unfinished passes.
//!
//! Use [`Passes`] to submit passes, [`worker_main`] to write a worker program, and [`RegisterJob`] to
//! run job handlers in workers. This module is available only on Linux.
//!
//! # Examples
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use meshwork::passes::{Pass, PassRegistry, Passes};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let registry = PassRegistry::new();
//! registry.register("reverse", |call| {
//!     Ok::<_, String>(call.args.iter().rev().copied().collect::<Vec<u8>>())
//! })?;
//! let passes = Passes::builder("/run/user/1000/app").registry(registry).workers(2).start().await?;
//! let end = passes.call(Pass::named("reverse", b"abc".as_slice())).await?;
//! assert_eq!(end.outcome.into_result()?, b"cba");
//! passes.shutdown(Duration::from_secs(5)).await;
//! # Ok(())
//! # }
//! ```

mod jobs;
mod worker;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use actix_rt::System;
use futures_util::Stream;
pub use meshwork_actors::passes::client::pass::{
    Completion, Pass, PassError, PassOutcome, SubmitError,
};
pub use meshwork_actors::passes::client::{
    CallError, ClientOptions, InlinePoller, PassClient, Prepared, PreparedBatch,
};
pub use meshwork_actors::passes::directory::host::{JoinError, PassHost};
pub use meshwork_actors::passes::directory::process::ProcessIdentity;
use meshwork_actors::passes::directory::recovery::ReclaimerOptions;
pub use meshwork_actors::passes::directory::recovery::WorkerSeen;
pub use meshwork_actors::passes::directory::snapshot::{
    ClientSnapshot, InFlight, PassCounters, PassSnapshot, Presence, RunningPass, WorkerSnapshot,
};
pub use meshwork_actors::passes::memory::error::OpenError;
pub use meshwork_actors::passes::memory::progress::PassProgress;
pub use meshwork_actors::passes::messages::{
    AddWorkers, Cancel, PassDelivery, PassEvent, RegisterPass, ScanError, ScanNow, StopWorkers,
    Submit, SubmitBatch, SubscribePasses, WorkersPresent,
};
pub use meshwork_actors::passes::pass_submitter::PassSubmitter;
pub use meshwork_actors::passes::pass_worker::PassWorker;
pub use meshwork_actors::passes::watchdog::Watchdog;
pub use meshwork_actors::passes::worker::registry::{
    Closure as PassClosure, PassCall, PassPlace, PassRegistry, PassReply, RegisterError, Registered,
};
use meshwork_actors::passes::worker::thread::WorkerOptions;
use meshwork_actors::runtime::overseer::StopReason;
use meshwork_actors::runtime::start::{ActorDeath, DeathReporter, RunningActor};
use meshwork_actors::runtime::task::spawn;
use meshwork_actors::runtime::traces;
pub use meshwork_protocol::passes::layout::{Geometry, GeometryError, HeaderError};
pub use meshwork_protocol::passes::polling::Spin;
pub use meshwork_protocol::passes::{ClientIndex, ClosureId, PassId, Priority, WorkerIndex};
use tokio::sync::{Mutex, mpsc, watch};

pub(crate) use self::jobs::WorkerRunner;
pub use self::jobs::{JobCall, RegisterJob};
pub use self::worker::worker_main;
use crate::setup::placement::{Arbiters, Placement};
use crate::wiring::passes::{PassParts, WiredPasses, wire_passes};
use crate::wiring::record::WiringRecord;

/// The maximum number of pass events queued for one subscriber. Further events are dropped. The
/// value is large enough for all workers of a default directory to join and leave at once, and
/// small enough to process in one time slice.
const PASS_EVENTS_WAITING: usize = 256;

/// The error returned when this process cannot start its client or workers for passes
/// (shared-memory calls to worker processes). No actors or threads are left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PassesError {
    /// No actix `System` is running on the current thread.
    #[error("no actix System is running on this thread; start passes under #[actix::main]")]
    NoSystem,
    /// The pass directory could not be opened or created.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// This process could not join the pass directory, for example because the directory already has
    /// its maximum number of clients or workers.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// A thread for the pass actors could not be spawned.
    #[error("failed to spawn a thread for the pass actors: {0}")]
    Arbiter(std::io::Error),
}

/// Configures how this process uses a pass directory. Created by [`Passes::builder`].
///
/// Finish with [`start`](Self::start) or [`start_workers`](Self::start_workers), or give the builder to
/// [`MeshBuilder::passes`](crate::MeshBuilder::passes) to run the passes as part of a node.
///
/// # Examples
///
/// ```no_run
/// use meshwork::passes::{PassRegistry, Passes};
///
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let registry = PassRegistry::new();
/// registry.register("echo", |call| Ok::<_, String>(call.args.to_vec()))?;
/// let builder = Passes::builder("/dev/shm/app").name("echo").registry(registry).workers(4);
/// let workers = builder.start_workers().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "passes run only after start()"]
pub struct PassesBuilder {
    directory: PathBuf,
    geometry: Option<Geometry>,
    registry: PassRegistry,
    workers: usize,
    worker: WorkerOptions,
    client: ClientOptions,
    reclaimer: ReclaimerOptions,
    placement: Placement,
    is_disposable: bool,
    stops_on_signals: bool,
}

impl PassesBuilder {
    /// Returns the directory and the requested geometry.
    pub(crate) fn directory(&self) -> (&std::path::Path, Option<Geometry>) {
        (&self.directory, self.geometry)
    }

    fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            geometry: None,
            registry: PassRegistry::new(),
            workers: 0,
            worker: WorkerOptions::default(),
            client: ClientOptions::default(),
            reclaimer: ReclaimerOptions::default(),
            placement: Placement::default(),
            is_disposable: false,
            stops_on_signals: false,
        }
    }

    /// Sets the name of this process's client and workers, up to 48 bytes. By default they are unnamed.
    ///
    /// If a named client dies, its replies are kept for the next client that joins with the same name.
    /// See [`orphans_after`](Self::orphans_after).
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.client.name = name.into();
        self.worker.name.clone_from(&self.client.name);
        self
    }

    /// Sets the capacity of the directory's shared-memory file. If the file already exists, its geometry
    /// must match.
    ///
    /// By default, an existing file is used as it is. A new file has room for 16 clients with 512 slots
    /// each, 64 workers, and payloads of 64 KiB.
    pub fn geometry(mut self, geometry: Geometry) -> Self {
        self.geometry = Some(geometry);
        self
    }

    /// Sets the closures that this process's workers can run. Defaults to an empty registry.
    pub fn registry(mut self, registry: PassRegistry) -> Self {
        self.registry = registry;
        self
    }

    /// Sets the number of worker threads in this process. Defaults to 0, which leaves all passes to
    /// workers in other processes.
    pub fn workers(mut self, threads: usize) -> Self {
        self.workers = threads;
        self
    }

    /// Sets whether this process is killed, with its subprocesses, when a pass in one of its workers
    /// exceeds its deadline. Defaults to `false`; [`worker_main`] sets it.
    ///
    /// In a process that is not disposable, an overdue pass finishes as [`PassOutcome::TimedOut`].
    /// The worker thread stays occupied until the closure returns.
    pub fn disposable(mut self, is_disposable: bool) -> Self {
        self.is_disposable = is_disposable;
        self
    }

    /// Sets whether an idle worker busy-waits or sleeps. Defaults to [`Spin::Adaptive`].
    pub fn spin(mut self, spin: Spin) -> Self {
        self.worker.spin = spin;
        self
    }

    /// Sets how long a pass waits for a live worker that can run its closure. Defaults to 5 s.
    ///
    /// After this time, the pass finishes with [`PassOutcome::NoWorker`]. A retry waits 12 times as
    /// long, so that a supervisor can restart the worker that died.
    pub fn no_worker_after(mut self, limit: Duration) -> Self {
        self.client.no_worker_after = limit;
        self
    }

    /// Sets how long this client's uncollected replies are kept after it dies. A new client that
    /// joins with the same name during this time inherits the replies, and then has at least the
    /// same amount of time to collect each one. Defaults to 60 s.
    ///
    /// With 60 s or less, the replies can be dropped early to make room for a new client. A client that
    /// returns too late learns of the loss from [`PassClient::dropped_replies`].
    pub fn orphans_after(mut self, limit: Duration) -> Self {
        self.reclaimer.orphans_after = limit;
        self
    }

    /// Returns the values of [`no_worker_after`](Self::no_worker_after) and
    /// [`orphans_after`](Self::orphans_after).
    pub(crate) fn bounds(&self) -> (Duration, Duration) {
        (self.client.no_worker_after, self.reclaimer.orphans_after)
    }

    /// Sets the arbiters (threads) that run the pass actors. By default, dedicated arbiters are created.
    pub fn placement(mut self, placement: Placement) -> Self {
        self.placement = placement;
        self
    }

    /// Opens the directory and starts the worker threads. Also joins as a client if `submits` is
    /// set.
    pub(crate) fn join(self, submits: bool) -> Result<(PassParts, Placement), PassesError> {
        let host = PassHost::open(&self.directory, self.geometry)?;
        let client = submits.then(|| PassClient::join(&host, self.client)).transpose()?;
        if let Some(client) = &client {
            client.keep_replies_for(self.reclaimer.orphans_after);
        }
        if self.is_disposable {
            host.make_disposable();
        }
        if self.stops_on_signals {
            host.stop_workers_on_signals()?;
        }
        let threads = PassWorker::threads(&host, &self.registry, &self.worker, self.workers)?;
        let parts = PassParts {
            host,
            client,
            registry: self.registry,
            worker: self.worker,
            threads,
            reclaimer: self.reclaimer,
        };
        Ok((parts, self.placement))
    }

    /// Opens the directory, joins it as a client, and starts any worker threads. Must be called within
    /// an actix `System`.
    ///
    /// Opening the directory blocks the calling thread, normally for microseconds. It can block for up
    /// to 30 s if another process was suspended while creating the shared-memory file.
    ///
    /// # Errors
    ///
    /// Returns a [`PassesError`] if there is no actix `System`, the directory cannot be opened or
    /// joined, or a thread cannot be spawned. Nothing is left running.
    pub async fn start(self) -> Result<Passes, PassesError> {
        let (submitting, workers) = self.start_as(true)?;
        let (client, submitter) = submitting.expect("a submitter has a client");
        Ok(Passes::new(client, submitter, workers))
    }

    /// Opens the directory and starts only the worker threads. Must be called within an actix `System`.
    ///
    /// The process does not join as a client, so it cannot submit passes.
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`start`](Self::start). Nothing is left running.
    pub async fn start_workers(self) -> Result<PassWorkers, PassesError> {
        self.start_as(false).map(|(_, workers)| workers)
    }

    fn start_as(self, submits: bool) -> Result<(Option<Submitting>, PassWorkers), PassesError> {
        System::try_current().ok_or(PassesError::NoSystem)?;
        let (parts, placement) = self.join(submits)?;
        let arbiters = Arbiters::of_passes(&placement).map_err(PassesError::Arbiter)?;
        let (deaths, reports) = DeathReporter::new();
        let (client, registry) = (parts.client.clone(), parts.registry.clone());
        let (wired, record, running) = wire_passes(parts, &arbiters, &deaths)?;
        let (stop, stopped) = watch::channel(None);
        let stop = Arc::new(stop);
        spawn(watch_deaths(reports, stop.clone()));
        let running = Mutex::new(Some((running, deaths, arbiters)));
        let standalone = Some(Standalone { running, stop, record });
        let WiredPasses { submitter, worker, watchdog } = wired;
        let workers =
            PassWorkers(Arc::new(Inner { registry, worker, watchdog, stopped, standalone }));
        Ok((client.zip(submitter), workers))
    }
}

/// The two handles for submitting passes: the direct client and the actor's address.
type Submitting = (PassClient, Addr<PassSubmitter>);

/// Reports the workers as stopped as soon as any pass actor fails.
async fn watch_deaths(
    mut reports: mpsc::UnboundedReceiver<ActorDeath>,
    stop: Arc<watch::Sender<Option<StopReason>>>,
) {
    if let Some(death) = reports.recv().await {
        tracing::error!(
            actor = death.actor,
            reason = %death.reason,
            runbook = "docs/runbook/nodes.md#node-stops",
            "an actor that handles passes (calls to worker processes) failed and will not be restarted; restart this process's pass workers and clients",
        );
        let ActorDeath { actor, reason } = death;
        stop.send_replace(Some(StopReason::ActorDied { actor: actor.into(), reason }));
    }
}

/// A handle to this process's workers in a pass directory. Clones refer to the same workers.
///
/// Obtain one from [`PassesBuilder::start_workers`] or [`Passes::workers`].
#[derive(Clone)]
pub struct PassWorkers(Arc<Inner>);

struct Inner {
    registry: PassRegistry,
    worker: Addr<PassWorker>,
    watchdog: Addr<Watchdog>,
    stopped: watch::Receiver<Option<StopReason>>,
    /// The state needed to stop the actors. `None` if they belong to a node.
    standalone: Option<Standalone>,
}

struct Standalone {
    running: Mutex<Option<(Vec<RunningActor>, DeathReporter, Arbiters)>>,
    stop: Arc<watch::Sender<Option<StopReason>>>,
    record: WiringRecord,
}

impl std::fmt::Debug for PassWorkers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PassWorkers({:?})", self.0.registry)
    }
}

impl PassWorkers {
    /// Creates the handle for a node's workers, which stop with the node.
    pub(crate) fn of_node(
        registry: PassRegistry,
        worker: Addr<PassWorker>,
        watchdog: Addr<Watchdog>,
        stopped: watch::Receiver<Option<StopReason>>,
    ) -> Self {
        Self(Arc::new(Inner { registry, worker, watchdog, stopped, standalone: None }))
    }

    /// Returns the registry of closures that the workers can run.
    pub fn registry(&self) -> &PassRegistry {
        &self.0.registry
    }

    /// Returns the address of the actor that handles [`RegisterPass`], [`AddWorkers`] and
    /// [`StopWorkers`].
    pub fn address(&self) -> &Addr<PassWorker> {
        &self.0.worker
    }

    /// Returns the address of the actor that handles [`SubscribePasses`] and [`ScanNow`].
    pub fn watchdog(&self) -> &Addr<Watchdog> {
        &self.0.watchdog
    }

    /// Returns a stream of the directory's worker and pass events.
    ///
    /// The stream yields a snapshot of the current workers, then each event in order. If the reader
    /// falls 256 deliveries behind, further events are dropped. The reader then receives the number of
    /// missed events and a new snapshot. The stream ends when the [`Watchdog`] actor stops.
    pub fn events(&self) -> impl Stream<Item = PassDelivery> + Send + Unpin + use<> {
        let (subscribe, mut receiver) = SubscribePasses::channel(PASS_EVENTS_WAITING);
        self.0.watchdog.do_send(subscribe);
        futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx))
    }

    /// Returns a description of the pass actors and their connections, or `None` if these actors
    /// were started by a node.
    #[doc(hidden)]
    pub fn wiring(&self) -> Option<&WiringRecord> {
        self.0.standalone.as_ref().map(|standalone| &standalone.record)
    }

    /// Shuts down the workers, waiting up to `deadline` for each to finish its current pass.
    ///
    /// Returns `true` if every worker finished in time. The pass actors are stopped in either case.
    /// Passes that were already submitted can still be run by workers in other processes.
    ///
    /// A closure that hangs cannot be aborted. Terminate its process, and the pass is retried on another
    /// worker.
    ///
    /// Dropping all handles does not stop the workers; you must call this method. A second call
    /// waits for the first to complete. If the workers were started by a node, this method does not
    /// stop them, but waits until the node has stopped.
    pub async fn shutdown(&self, deadline: Duration) -> bool {
        let Some(standalone) = &self.0.standalone else {
            self.stopped().await;
            return true;
        };
        let mut held = standalone.running.lock().await;
        let Some((running, deaths, arbiters)) = held.take() else { return true };
        // Stop the workers first, so that their heartbeats continue until they have exited.
        let ended = actix_rt::time::timeout(deadline, self.0.worker.send(StopWorkers)).await;
        deaths.silence();
        for actor in running.into_iter().rev() {
            actor.stop().await;
        }
        arbiters.stop();
        standalone.stop.send_if_modified(|reason| {
            let by_itself = reason.is_some();
            reason.get_or_insert(StopReason::ShutDown);
            !by_itself
        });
        // Only a timeout counts as failure. A mailbox error means that the actor has already
        // stopped.
        ended.is_ok()
    }

    /// Waits until the workers have stopped, and returns the reason. Workers that are part of a node
    /// stop with that node.
    ///
    /// If the pass directory is removed or moved, the reason is [`StopReason::ActorDied`], with a text
    /// that names the pass file.
    pub async fn stopped(&self) -> StopReason {
        let mut stopped = self.0.stopped.clone();
        let reason = stopped.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or(StopReason::SystemEnded)
    }
}

/// A handle for submitting passes: calls to worker processes on the same machine, made through shared
/// memory.
///
/// Clones share the same client and workers. The [module documentation](crate::passes) explains the
/// terms.
///
/// # Examples
///
/// ```no_run
/// use meshwork::passes::{Pass, Passes};
///
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// // A worker process has registered "echo" in the same directory.
/// let passes = Passes::builder("/dev/shm/app").start().await?;
/// let completion = passes.call(Pass::named("echo", b"hello".as_slice())).await?;
/// assert_eq!(completion.outcome.into_result()?, b"hello");
/// # Ok(()) }
/// ```
#[doc(alias = "ipc", alias = "shared memory", alias = "process pool")]
#[derive(Clone, Debug)]
pub struct Passes {
    client: PassClient,
    submitter: Addr<PassSubmitter>,
    workers: PassWorkers,
}

impl Passes {
    /// Returns a builder for the pass directory at `directory`, which is created at startup if it does
    /// not exist.
    ///
    /// Choose an in-memory filesystem such as `/dev/shm` or `/run`, so that passes never wait for disk
    /// I/O.
    pub fn builder(directory: impl Into<PathBuf>) -> PassesBuilder {
        PassesBuilder::new(directory.into())
    }

    pub(crate) fn new(
        client: PassClient,
        submitter: Addr<PassSubmitter>,
        workers: PassWorkers,
    ) -> Self {
        Self { client, submitter, workers }
    }

    /// Returns the client, which submits passes and collects replies directly, without going through an
    /// actor's mailbox.
    pub fn client(&self) -> &PassClient {
        &self.client
    }

    /// Submits a pass and waits for it to finish.
    ///
    /// If all of the client's slots are in use, this first waits for a free one. If traces are being
    /// exported, the pass joins the caller's current trace.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] if the pass cannot be submitted, or its reply cannot be collected. A
    /// failure of the closure itself is reported in the [`Completion`].
    pub async fn call(&self, mut pass: Pass<'_>) -> Result<Completion<'static>, CallError> {
        let _span = traces::is_enabled().then(|| {
            let parent = pass.trace.clone().or_else(traces::current)?;
            let span = traces::begin(
                "pass call",
                Some(&parent),
                Duration::ZERO,
                &[("closure", &pass.closure)],
            )?;
            pass.trace = span.context().or(Some(parent));
            Some(span)
        });
        self.client.call(&pass).await
    }

    /// Returns the address of the actor that handles [`Submit`] and [`SubmitBatch`].
    pub fn submitter(&self) -> &Addr<PassSubmitter> {
        &self.submitter
    }

    /// Returns the handle to this process's workers, their registry and the watchdog.
    pub fn workers(&self) -> &PassWorkers {
        &self.workers
    }

    /// Returns a stream of the directory's worker and pass events. See [`PassWorkers::events`].
    pub fn events(&self) -> impl Stream<Item = PassDelivery> + Send + Unpin + use<> {
        self.workers.events()
    }

    /// Shuts down this process's workers, and returns `true` if they all finished within `deadline`.
    ///
    /// See [`PassWorkers::shutdown`] for details. The process remains a client of the directory until
    /// the last handle is dropped.
    pub async fn shutdown(&self, deadline: Duration) -> bool {
        self.workers.shutdown(deadline).await
    }

    /// Waits until this process's workers have stopped, and returns the reason. See
    /// [`PassWorkers::stopped`].
    pub async fn stopped(&self) -> StopReason {
        self.workers.stopped().await
    }
}
