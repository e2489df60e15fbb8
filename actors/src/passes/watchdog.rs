//! `Watchdog` detects dead workers and clients, and reclaims their passes.
//!
//! It owns a [`Recovery`] state machine, and a pidfd for each process that has workers. It receives
//! [`ScanNow`], [`SubscribePasses`], its own timer, and notifications of process exits. It sends
//! [`PassEvent`]s to subscribers. If it dies, the node stops, and any other watchdog of the
//! directory continues the same work.
//!
//! The pidfd reports an exit immediately if the process is in the same PID namespace. Otherwise the
//! watchdog notices a stalled heartbeat. Neither is taken as proof: a worker or client counts as
//! dead only if its file lock is free.

use std::collections::HashMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use crate::runtime::fair::FairContext;
use crate::runtime::start::node_actor;
use actix::prelude::*;
use meshwork_protocol::passes::ClientIndex;
use meshwork_protocol::passes::recovery::{Effect, Input, Recovery};
use tokio::io::unix::AsyncFd;

use super::directory::host::PassHost;
use super::directory::process::ProcessIdentity;
use super::directory::recovery::{
    HostRows, ReclaimReport, Reclaimer, ReclaimerOptions, WorkerSeen,
};
use super::memory::progress::PassProgress;
use super::messages::{
    PassEvent, ProcessEnded, ScanError, ScanNow, SubscribePasses, WorkersPresent,
};
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::subscribers::{Publisher, Subscribers};

/// The actor that detects dead workers and clients, reclaims their passes, and reports passes that
/// exceed their deadline.
///
/// Send it [`ScanNow`] or [`SubscribePasses`]. Get its address from `PassWorkers::watchdog`.
pub struct Watchdog {
    host: Arc<PassHost>,
    reclaimer: Reclaimer,
    /// The findings from handling the last input or timer.
    report: ReclaimReport,
    /// The first error from handling the last input or timer.
    error: Option<io::Error>,
    awaited: HashMap<ProcessIdentity, SpawnHandle>,
    subscribers: Subscribers<PassEvent, WorkersPresent>,
    on_removal: Option<Box<dyn FnOnce(String) + Send>>,
    /// The index of this process's client. The watchdog polls that client's passes for progress
    /// reports, and keeps the latest reports in `progress`.
    client: Option<ClientIndex>,
    progress: Vec<PassProgress>,
}

impl Watchdog {
    /// Creates a watchdog for the directory of `host`.
    ///
    /// If `client` is given, subscribers also receive the progress reports of that client's passes.
    #[doc(hidden)]
    pub fn new(
        host: &Arc<PassHost>,
        options: ReclaimerOptions,
        client: Option<ClientIndex>,
    ) -> Self {
        Self {
            host: Arc::clone(host),
            reclaimer: Reclaimer::new(host, options),
            report: ReclaimReport::default(),
            error: None,
            awaited: HashMap::new(),
            subscribers: Subscribers::default(),
            on_removal: None,
            client,
            progress: Vec::new(),
        }
    }

    /// Sets a callback that receives the explanation if the pass file is removed or moved.
    #[must_use]
    #[doc(hidden)]
    pub fn on_removal(mut self, callback: impl FnOnce(String) + Send + 'static) -> Self {
        self.on_removal = Some(Box::new(callback));
        self
    }

    fn check_file(&mut self) {
        if let Some(reason) = self.host.check_removal()
            && let Some(callback) = self.on_removal.take()
        {
            callback(reason.to_owned());
        }
    }

    fn publish_progress(&mut self, ctx: &mut FairContext<Self>) {
        let Some(client) = self.client.filter(|_| !self.subscribers.is_empty()) else { return };
        let before =
            std::mem::replace(&mut self.progress, self.host.ring().progress(client).collect());
        for new in self.progress.clone().into_iter().filter(|now| !before.contains(now)) {
            self.emit(&PassEvent::Progress(new), ctx);
        }
    }

    /// Watches a process, so that its file locks are checked as soon as it exits.
    fn watch_for_exit(&mut self, process: ProcessIdentity, ctx: &mut FairContext<Self>) {
        if process == self.host.process() || self.awaited.contains_key(&process) {
            return;
        }
        let me = ctx.address();
        match process.open(&self.host.process()).map(awaited) {
            Some(Ok(end)) => {
                let wait = async move {
                    wait_for(end).await;
                    me.do_send(ProcessEnded(process));
                };
                self.awaited.insert(process, ctx.spawn(wait.into_actor(self)));
            }
            // The stalled heartbeat will reveal the exit instead.
            Some(Err(error)) => tracing::warn!(
                %error,
                runbook = "docs/runbook/nodes.md#system-limits",
                "cannot watch a pass worker's process for exit; relying on its heartbeat instead",
            ),
            None => {}
        }
    }
}

/// Converts a scan's report into events for subscribers.
fn events(report: &ReclaimReport) -> impl Iterator<Item = PassEvent> {
    let lost = report.lost.iter().cloned().map(PassEvent::WorkerLost);
    let joined = report.joined.iter().cloned().map(PassEvent::WorkerJoined);
    let killed = report.killed.iter().cloned().map(PassEvent::WorkerKilled);
    let hung = report.hung.iter().cloned().map(PassEvent::WorkerHung);
    let requeued = report.requeued.iter().copied().map(PassEvent::PassReclaimed);
    let poisoned = report.poisoned.iter().copied().map(PassEvent::PassPoisoned);
    lost.chain(joined).chain(killed).chain(hung).chain(requeued).chain(poisoned)
}

impl Carrier for Watchdog {
    type Machine = Recovery<HostRows>;

    fn driver(&mut self) -> &mut Driver<Self::Machine> {
        self.reclaimer.driver()
    }

    fn refresh(&mut self) {
        self.report = ReclaimReport::default();
        self.error = None;
    }

    fn carry(&mut self, effect: Effect<WorkerSeen>, ctx: &mut FairContext<Self>) {
        match &effect {
            Effect::CheckFile => self.check_file(),
            Effect::Joined(worker) => self.watch_for_exit(worker.process, ctx),
            _ => {}
        }
        if let Err(error) = self.reclaimer.execute(effect, &mut self.report) {
            tracing::error!(
                %error,
                runbook = "docs/runbook/nodes.md#pass-files",
                "cannot use the lock file of the pass directory; recovery of dead workers and \
                 clients is delayed",
            );
            self.error.get_or_insert(error);
        }
    }

    fn publish(&mut self, ctx: &mut FairContext<Self>) {
        let report = std::mem::take(&mut self.report);
        for event in events(&report) {
            tracing::debug!(?event, "passes");
            self.emit(&event, ctx);
        }
        self.report = report;
        self.publish_progress(ctx);
    }
}

#[expect(
    deprecated,
    reason = "deprecated for descriptors that nobody owns; its successor is unsafe"
)]
fn awaited(process: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::new(process)
}

async fn wait_for(ended: AsyncFd<OwnedFd>) {
    // An error only means that the reactor has shut down.
    let _ = ended.readable().await;
}

node_actor!(Watchdog);

impl Actor for Watchdog {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.input(Input::FullScan, ctx);
    }
}

impl Handler<ProcessEnded> for Watchdog {
    type Result = ();

    fn handle(&mut self, ProcessEnded(process): ProcessEnded, ctx: &mut Self::Context) {
        self.awaited.remove(&process);
        self.input(Input::ProcessEnded(process), ctx);
    }
}

impl Handler<ScanNow> for Watchdog {
    type Result = Result<ReclaimReport, ScanError>;

    fn handle(&mut self, _: ScanNow, ctx: &mut Self::Context) -> Self::Result {
        self.input(Input::FullScan, ctx);
        match self.error.take() {
            None => Ok(std::mem::take(&mut self.report)),
            Some(error) => Err(ScanError(error.to_string())),
        }
    }
}

impl Publisher for Watchdog {
    type Event = PassEvent;
    type Snapshot = WorkersPresent;

    fn subscribers(&mut self) -> &mut Subscribers<PassEvent, WorkersPresent> {
        &mut self.subscribers
    }

    fn snapshot(&self) -> WorkersPresent {
        WorkersPresent(self.reclaimer.workers().cloned().collect())
    }
}

impl Handler<SubscribePasses> for Watchdog {
    type Result = ();

    fn handle(&mut self, subscribe: SubscribePasses, ctx: &mut Self::Context) {
        self.subscribe(subscribe, ctx);
    }
}
