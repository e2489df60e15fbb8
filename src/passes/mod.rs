//! Passes: small calls to worker processes of the same machine, through shared memory.
//!
//! One process opens a directory as a client, others as workers (or one as both); a process
//! that has [`Passes`] open recovers what dead ones leave.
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
use meshwork_actors::runtime::overseer::StopReason;
use meshwork_actors::runtime::start::{Death, Deaths, Running};
use meshwork_actors::runtime::traces;
use meshwork_protocol::limits::PASS_EVENTS_WAITING;
use tokio::sync::{Mutex, mpsc, watch};

pub use meshwork_actors::passes::client::pass::{
    Completion, Pass, PassError, PassOutcome, SubmitError,
};
pub use meshwork_actors::passes::client::{CallError, ClientOptions, PassClient};
pub use meshwork_actors::passes::directory::host::{JoinError, PassHost};
pub use meshwork_actors::passes::directory::recovery::{
    ReclaimReport, ReclaimerOptions, WorkerSeen,
};
pub use meshwork_actors::passes::directory::snapshot::{
    ClientSnapshot, InFlight, PassCounters, PassRates, PassSnapshot, Presence, RunningPass,
    WorkerSnapshot,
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
    PassCall, PassPlace, PassRegistry, PassReply, RegisterError, Registered,
};
pub use meshwork_actors::passes::worker::thread::{WorkerOptions, WorkerThread};
pub use meshwork_protocol::passes::layout::Geometry;
pub use meshwork_protocol::passes::polling::Spin;
pub use meshwork_protocol::passes::{ClientIndex, ClosureId, PassId, Priority, WorkerIndex};

pub(crate) use jobs::WorkerRunner;
pub use jobs::{JobCall, RegisterJob};
pub use worker::worker_main;

use crate::wiring::passes::{PassParts, WiredPasses, wire_passes};
use crate::wiring::placement::{Arbiters, Placement};
use crate::wiring::record::WiringRecord;

/// Why passes did not start. Nothing of them is left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PassesError {
    /// There is no actix `System` on this thread.
    #[error("no actix System runs on this thread: start passes under #[actix::main]")]
    NoSystem,
    /// The directory cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// There is no place left in it.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// A thread for the actors cannot be made.
    #[error("a thread for the actors of the passes cannot be made: {0}")]
    Arbiter(std::io::Error),
}

/// A directory of passes that is being configured.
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
}

impl PassesBuilder {
    /// The directory, and what it is to be made for.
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
        }
    }

    /// What this process is called, in up to 48 bytes: by its workers, and by its client. When a
    /// client dies, its replies wait for the next of its name. Default: none.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.client.name = name.into();
        self.worker.name.clone_from(&self.client.name);
        self
    }

    /// What the directory's file is made for, and must have been made for. Default: what it was made
    /// for, or 16 clients of 512 slots, 64 workers, 64 KiB.
    pub fn geometry(mut self, geometry: Geometry) -> Self {
        self.geometry = Some(geometry);
        self
    }

    /// The closures that workers of this process run.
    pub fn registry(mut self, registry: PassRegistry) -> Self {
        self.registry = registry;
        self
    }

    /// Worker threads of this process. Default 0: it submits, and others work.
    pub fn workers(mut self, threads: usize) -> Self {
        self.workers = threads;
        self
    }

    /// What a worker does while there is nothing to do.
    pub fn spin(mut self, spin: Spin) -> Self {
        self.worker.spin = spin;
        self
    }

    /// How long a pass waits while no living worker has its closure. Default 5 s.
    pub fn no_worker_after(mut self, limit: Duration) -> Self {
        self.client.no_worker_after = limit;
        self
    }

    /// How long the replies of a dead client wait for one of its name. Default 60 s.
    pub fn orphans_after(mut self, limit: Duration) -> Self {
        self.reclaimer.orphans_after = limit;
        self
    }

    /// What [`no_worker_after`](Self::no_worker_after) and [`orphans_after`](Self::orphans_after) said.
    pub(crate) fn bounds(&self) -> (Duration, Duration) {
        (self.client.no_worker_after, self.reclaimer.orphans_after)
    }

    /// Which arbiters the actors run on.
    pub fn placement(mut self, placement: Placement) -> Self {
        self.placement = placement;
        self
    }

    /// Opens the directory and joins it, as workers, and as a client if it `submits`.
    pub(crate) fn join(self, submits: bool) -> Result<(PassParts, Placement), PassesError> {
        let host = PassHost::open(&self.directory, self.geometry)?;
        let client = submits.then(|| PassClient::join(&host, self.client)).transpose()?;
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

    /// Starts on the present `System`. Opening the directory blocks the thread: for microseconds, and
    /// for up to half a minute where another process was stopped while it made the file.
    ///
    /// # Errors
    ///
    /// [`PassesError`]; nothing is left running.
    pub async fn start(self) -> Result<Passes, PassesError> {
        let (submitting, workers) = self.start_as(true)?;
        let (client, submitter) = submitting.expect("a submitter has a client");
        Ok(Passes::new(client, submitter, workers))
    }

    /// Starts workers alone on the present `System`: this process takes no place as a client.
    ///
    /// # Errors
    ///
    /// [`PassesError`]; nothing is left running.
    pub async fn start_workers(self) -> Result<PassWorkers, PassesError> {
        self.start_as(false).map(|(_, workers)| workers)
    }

    fn start_as(self, submits: bool) -> Result<(Option<Submitting>, PassWorkers), PassesError> {
        System::try_current().ok_or(PassesError::NoSystem)?;
        let (parts, placement) = self.join(submits)?;
        let arbiters = Arbiters::of_passes(&placement).map_err(PassesError::Arbiter)?;
        let (deaths, reports) = Deaths::new();
        let (client, registry) = (parts.client.clone(), parts.registry.clone());
        let (wired, record, running) = wire_passes(parts, &arbiters, &deaths)?;
        let (stop, stopped) = watch::channel(None);
        let stop = Arc::new(stop);
        actix_rt::spawn(watch_deaths(reports, stop.clone()));
        let running = Mutex::new(Some((running, deaths, arbiters)));
        let own = Some(Own { running, stop, record });
        let WiredPasses { submitter, worker, watchdog } = wired;
        let workers = PassWorkers(Arc::new(Inner { registry, worker, watchdog, stopped, own }));
        Ok((client.zip(submitter), workers))
    }
}

/// The two ways to submit: without a mailbox, and by one.
type Submitting = (PassClient, Addr<PassSubmitter>);

/// The first actor that ends by itself ends them all.
async fn watch_deaths(
    mut reports: mpsc::UnboundedReceiver<Death>,
    stop: Arc<watch::Sender<Option<StopReason>>>,
) {
    if let Some(death) = reports.recv().await {
        tracing::error!(
            actor = death.actor,
            reason = %death.reason,
            runbook = "docs/RUNBOOK.md#node-stops",
            "the passes stop",
        );
        let Death { actor, reason } = death;
        stop.send_replace(Some(StopReason::ActorDied { actor: actor.into(), reason }));
    }
}

/// The workers of this process in a directory of passes. Clones are the same.
#[derive(Clone)]
pub struct PassWorkers(Arc<Inner>);

struct Inner {
    registry: PassRegistry,
    worker: Addr<PassWorker>,
    watchdog: Addr<Watchdog>,
    stopped: watch::Receiver<Option<StopReason>>,
    /// Where they are not part of a node.
    own: Option<Own>,
}

struct Own {
    running: Mutex<Option<(Vec<Running>, Deaths, Arbiters)>>,
    stop: Arc<watch::Sender<Option<StopReason>>>,
    record: WiringRecord,
}

impl std::fmt::Debug for PassWorkers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PassWorkers({:?})", self.0.registry)
    }
}

impl PassWorkers {
    /// The workers of a node, which end with it.
    pub(crate) fn of_node(
        registry: PassRegistry,
        worker: Addr<PassWorker>,
        watchdog: Addr<Watchdog>,
        stopped: watch::Receiver<Option<StopReason>>,
    ) -> Self {
        Self(Arc::new(Inner { registry, worker, watchdog, stopped, own: None }))
    }

    /// The closures that they run.
    pub fn registry(&self) -> &PassRegistry {
        &self.0.registry
    }

    /// Takes [`RegisterPass`], [`AddWorkers`] and [`StopWorkers`].
    pub fn address(&self) -> &Addr<PassWorker> {
        &self.0.worker
    }

    /// Takes [`SubscribePasses`] and [`ScanNow`].
    pub fn watchdog(&self) -> &Addr<Watchdog> {
        &self.0.watchdog
    }

    /// What happens to the workers and passes of the directory: a snapshot of the workers present,
    /// then each event in order. A reader that lets 256 deliveries wait misses events, is told their
    /// number, and gets a fresh snapshot. Ends with the watchdog.
    pub fn events(&self) -> impl Stream<Item = PassDelivery> + Send + Unpin + use<> {
        let (subscribe, mut receiver) = SubscribePasses::channel(PASS_EVENTS_WAITING);
        self.0.watchdog.do_send(subscribe);
        futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx))
    }

    /// What the actors are and who knows whom; `None` where a node has them.
    pub fn wiring(&self) -> Option<&WiringRecord> {
        self.0.own.as_ref().map(|own| &own.record)
    }

    /// Ends them: waits until each worker has ended the pass that it runs, or until `deadline` from now,
    /// and stops the actors. Returns whether every worker has ended in time. Passes that were submitted
    /// run on in other processes. Of a node's passes, nothing: they end with the node, and this waits
    /// for that.
    ///
    /// A closure that hangs is nobody's to end but its process's: end that, and its pass runs elsewhere.
    ///
    /// Until this is called they run on, also when every handle was dropped. A second call waits for
    /// the first.
    pub async fn shutdown(&self, deadline: Duration) -> bool {
        let Some(own) = &self.0.own else {
            self.stopped().await;
            return true;
        };
        let mut held = own.running.lock().await;
        let Some((running, deaths, arbiters)) = held.take() else { return true };
        // Before the heartbeats stop.
        let ended = actix_rt::time::timeout(deadline, self.0.worker.send(StopWorkers)).await;
        deaths.expect();
        for actor in running.into_iter().rev() {
            actor.stop().await;
        }
        arbiters.stop();
        own.stop.send_if_modified(|reason| {
            let by_itself = reason.is_some();
            reason.get_or_insert(StopReason::ShutDown);
            !by_itself
        });
        // An error within is an actor that has ended already.
        ended.is_ok()
    }

    /// Waits until they have stopped, and says why. A node's stop with it.
    pub async fn stopped(&self) -> StopReason {
        let mut stopped = self.0.stopped.clone();
        let reason = stopped.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or(StopReason::SystemEnded)
    }
}

/// The passes of a directory, running in this process. Clones are the same.
#[derive(Clone, Debug)]
pub struct Passes {
    client: PassClient,
    submitter: Addr<PassSubmitter>,
    workers: PassWorkers,
}

impl Passes {
    /// The passes of a directory, to be configured and started. The directory is made if it is not
    /// there; on a filesystem in memory (`/dev/shm`, `/run`) passes never wait for a disk.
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

    /// The direct handle: submits and collects without a mailbox in the way.
    pub fn client(&self) -> &PassClient {
        &self.client
    }

    /// Submits a pass by the direct handle, and awaits its end. Waits for room while all slots are in
    /// use. Where traces are exported, it is part of the trace that the caller is in.
    ///
    /// # Errors
    ///
    /// [`CallError`].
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

    /// Takes [`Submit`] and [`SubmitBatch`].
    pub fn submitter(&self) -> &Addr<PassSubmitter> {
        &self.submitter
    }

    /// The workers of this process, their registry, and the watchdog.
    pub fn workers(&self) -> &PassWorkers {
        &self.workers
    }

    /// As [`PassWorkers::events`].
    pub fn events(&self) -> impl Stream<Item = PassDelivery> + Send + Unpin + use<> {
        self.workers.events()
    }

    /// As [`PassWorkers::shutdown`]. The place as a client is given up with the last handle.
    pub async fn shutdown(&self, deadline: Duration) -> bool {
        self.workers.shutdown(deadline).await
    }

    /// As [`PassWorkers::stopped`].
    pub async fn stopped(&self) -> StopReason {
        self.workers.stopped().await
    }
}
