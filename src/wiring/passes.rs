//! Connects and starts the pass actors, either as part of a node or in a standalone process.

use std::sync::Arc;

use actix::prelude::*;
use meshwork_actors::jobs::result_collector::ResultCollector;
use meshwork_actors::passes::client::PassClient;
use meshwork_actors::passes::directory::heartbeat::Heartbeat;
use meshwork_actors::passes::directory::host::{JoinError, PassHost};
use meshwork_actors::passes::directory::recovery::ReclaimerOptions;
use meshwork_actors::passes::heartbeat_writer::HeartbeatWriter;
use meshwork_actors::passes::messages::Completed;
use meshwork_actors::passes::pass_submitter::{self, PassSubmitter};
use meshwork_actors::passes::pass_worker::PassWorker;
use meshwork_actors::passes::watchdog::Watchdog;
use meshwork_actors::passes::worker::registry::PassRegistry;
use meshwork_actors::passes::worker::thread::{WorkerOptions, WorkerThread};
use meshwork_actors::runtime::fair::FairContext;
use meshwork_actors::runtime::start::{DeathReporter, RunningActor, Unstarted};

pub(super) use meshwork_actors::passes::messages::StopWorkers;

use crate::setup::placement::Arbiters;
use crate::wiring::record::{CONTROL, WORK, Wiring, WiringRecord};

/// The components of a process's pass actors.
pub(crate) struct PassParts {
    pub(crate) host: Arc<PassHost>,
    /// The client, if this process submits passes.
    pub(crate) client: Option<PassClient>,
    pub(crate) registry: PassRegistry,
    pub(crate) worker: WorkerOptions,
    pub(crate) threads: Vec<WorkerThread>,
    pub(crate) reclaimer: ReclaimerOptions,
}

/// The running pass actors.
pub(crate) struct WiredPasses {
    pub(crate) submitter: Option<Addr<PassSubmitter>>,
    pub(crate) worker: Addr<PassWorker>,
    pub(crate) watchdog: Addr<Watchdog>,
}

/// Starts only the pass actors, for a process that is not a node.
///
/// # Errors
///
/// Returns an error if the client's thread cannot be spawned. No actor is started in that case.
pub(crate) fn wire_passes(
    parts: PassParts,
    arbiters: &Arbiters,
    deaths: &DeathReporter,
) -> Result<(WiredPasses, WiringRecord, Vec<RunningActor>), JoinError> {
    let mut wiring = Wiring::default();
    let collector = wiring.actor("ResultCollector", WORK, 1_024);
    let passes = UnstartedPasses::new(&mut wiring, parts, &collector)?;
    let mut running = Vec::new();
    let without_jobs = |_: &mut FairContext<_>| ResultCollector::without_jobs();
    running.push(collector.start(&arbiters.work, deaths, without_jobs));
    let wired = passes.start(arbiters, deaths, &mut running);
    Ok((wired, wiring.into_record(), running))
}

/// The pass actors, connected but not yet started.
pub(super) struct UnstartedPasses {
    parts: PassParts,
    submitter: Option<(Unstarted<PassSubmitter>, PassClient, pass_submitter::Recipients)>,
    worker: Unstarted<PassWorker>,
    heartbeat: Unstarted<HeartbeatWriter>,
    watchdog: Unstarted<Watchdog>,
}

impl UnstartedPasses {
    pub(super) fn new(
        w: &mut Wiring,
        parts: PassParts,
        collector: &Unstarted<ResultCollector>,
    ) -> Result<Self, JoinError> {
        let submitter = match parts.client.clone() {
            None => None,
            Some(client) => {
                let submitter = w.actor("PassSubmitter", WORK, 1_024);
                let recipients = pass_submitter::Recipients {
                    expect: w.recipient("PassSubmitter", collector),
                    expect_all: w.recipient("PassSubmitter", collector),
                };
                // The pass client's collector thread sends these messages. Their number is bounded,
                // because each expected pass completes at most once.
                let completed: Recipient<Completed> = w.recipient("PassSubmitter", collector);
                client.route_to(Box::new(move |ends| completed.do_send(Completed(ends))))?;
                Some((submitter, client, recipients))
            }
        };
        Ok(Self {
            parts,
            submitter,
            worker: w.actor("PassWorker", WORK, 64),
            heartbeat: w.actor("HeartbeatWriter", CONTROL, 16),
            watchdog: w.actor("Watchdog", CONTROL, 64),
        })
    }

    pub(super) fn worker(&self) -> &Unstarted<PassWorker> {
        &self.worker
    }

    pub(super) fn start(
        self,
        arbiters: &Arbiters,
        deaths: &DeathReporter,
        running: &mut Vec<RunningActor>,
    ) -> WiredPasses {
        let Self { parts, submitter, worker, heartbeat, watchdog } = self;
        let wired = WiredPasses {
            submitter: submitter.as_ref().map(|(submitter, _, _)| submitter.addr()),
            worker: worker.addr(),
            watchdog: watchdog.addr(),
        };
        let client = parts.client.as_ref().map(PassClient::index);
        let (host, reclaimer) = (parts.host.clone(), parts.reclaimer);
        let (name, faults) = (watchdog.name(), deaths.clone());
        running.push(watchdog.start(&arbiters.control, deaths, move |_| {
            Watchdog::new(&host, reclaimer, client).on_removal(move |why| faults.report(name, why))
        }));
        let beats = Heartbeat::new(&parts.host);
        running
            .push(heartbeat.start(&arbiters.control, deaths, move |_| HeartbeatWriter::new(beats)));
        running.push(worker.start(&arbiters.work, deaths, move |_| {
            PassWorker::new(parts.host, parts.registry, parts.worker, parts.threads)
        }));
        if let Some((submitter, client, recipients)) = submitter {
            running
                .push(submitter.start(&arbiters.work, deaths, move |_| {
                    PassSubmitter::new(client, recipients)
                }));
        }
        wired
    }
}
