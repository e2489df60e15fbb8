//! The task that drives a node's [`Scheduler`]. All scheduling rules are in that state machine.

use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{Instant, sleep};
use arc_swap::ArcSwap;
use meshwork_actors::admin::Admin;
use meshwork_actors::membership::member_table::MemberTable;
use meshwork_actors::runtime::task::spawn;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::machine::Machine;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::schedule::Scheduler;
use meshwork_protocol::schedule::messages::{Effect, Input, ScheduleCall, Warning};
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::{Leases, StoreError};
use meshwork_protocol::time;
use tokio::sync::{mpsc, oneshot};

use super::declaration::ScheduleDeclaration;
use super::program::{NodeProgram, shown};

/// The capacity of the request queue. Further callers wait for space.
const REQUESTS_MAX: usize = 64;

/// How often the scheduler checks whether a restored store has been resumed.
const RESTORED_CHECK_EVERY: Duration = Duration::from_secs(1);

/// The parts of its node that the scheduler uses.
pub(crate) struct SchedulerContext {
    pub(crate) store: StoreHandle,
    pub(crate) me: NodeId,
    pub(crate) members: Arc<ArcSwap<MemberTable>>,
    pub(crate) ring: Arc<ArcSwap<HashRing>>,
    pub(crate) registered: HandlerSet,
    /// Whether the scheduler sweeps only on request, as under a `TestMesh`.
    pub(crate) is_manual: bool,
}

struct SweepRequest {
    /// Replaces the declarations that came from the settings.
    settings: Option<Vec<ScheduleDeclaration>>,
    /// Whether the caller also waits until no due schedule is left.
    is_thorough: bool,
    swept: oneshot::Sender<()>,
}

/// The handle to a node's scheduler.
pub(crate) struct SchedulerHandle(mpsc::Sender<SweepRequest>);

impl SchedulerHandle {
    /// Starts the scheduler, which runs until `stop` completes.
    pub(crate) fn spawn(
        node: SchedulerContext,
        declarations: Vec<ScheduleDeclaration>,
        stop: impl Future + 'static,
    ) -> Self {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let declared = declarations.iter().map(|it| it.definition.clone()).collect();
        let functions =
            declarations.into_iter().filter_map(|it| Some((it.definition.key(), it.make?)));
        let program = NodeProgram {
            functions: functions.collect_ordered(),
            registered: node.registered.clone(),
        };
        let scheduler = Scheduler::new(node.me.clone(), program, declared, fastrand::u64(..));
        spawn(async move {
            tokio::select! {
                biased;
                _ = stop => {}
                () = run(scheduler, &node, requests) => {}
            }
        });
        Self(sender)
    }

    /// Requests a sweep, in which the scheduler rereads and advances the schedules. Waits until a
    /// sweep that started after this call has ended, whether or not it succeeded.
    pub(crate) async fn sweep(&self, settings: Option<Vec<ScheduleDeclaration>>) {
        self.request(settings, false).await;
    }

    /// Like [`sweep`](Self::sweep), but waits for as many sweeps as the due schedules need.
    pub(crate) async fn sweep_all(&self) {
        self.request(None, true).await;
    }

    async fn request(&self, settings: Option<Vec<ScheduleDeclaration>>, is_thorough: bool) {
        let (swept, done) = oneshot::channel();
        if self.0.send(SweepRequest { settings, is_thorough, swept }).await.is_ok() {
            let _ = done.await;
        }
    }
}

fn reload(
    scheduler: &mut Scheduler<NodeProgram>,
    now: time::Instant,
    settings: Option<Vec<ScheduleDeclaration>>,
) {
    if let Some(settings) = settings {
        scheduler
            .handle(now, Input::Reload(settings.into_iter().map(|it| it.definition).collect()));
    }
}

async fn run(
    mut scheduler: Scheduler<NodeProgram>,
    SchedulerContext { store, members, ring, is_manual, .. }: &SchedulerContext,
    mut requests: mpsc::Receiver<SweepRequest>,
) {
    let started = Instant::now();
    let now = || time::Instant::ZERO + started.elapsed();
    let mut waiting: Vec<SweepRequest> = Vec::new();
    // A restored store may have lost the record of a tick that has run, so no schedule ticks
    // until it is resumed.
    while !Admin::new(store, None).restored_queues().await.is_ok_and(|it| it.is_empty()) {
        tokio::select! {
            () = sleep(RESTORED_CHECK_EVERY) => {}
            Some(SweepRequest { settings, swept, .. }) = requests.recv() => {
                reload(&mut scheduler, now(), settings);
                let _ = swept.send(());
            }
        }
    }
    loop {
        for request in &mut waiting {
            reload(&mut scheduler, now(), request.settings.take());
        }
        let present = members.load().present().map(|member| member.id.clone()).collect_ordered();
        scheduler.handle(now(), Input::Members(present, ring.load_full()));
        scheduler.handle(now(), Input::Sweep);
        while let Some(effect) = scheduler.poll_effect() {
            let response = match effect {
                Effect::Store(ScheduleCall::Read(read)) => Input::Read(store.call(read).await),
                Effect::Store(ScheduleCall::Leases) => Input::Leases(store.call(Leases).await),
                Effect::Store(ScheduleCall::Swap(swap)) => Input::Swapped(store.call(swap).await),
                Effect::Warn(warning) => {
                    log(warning);
                    continue;
                }
            };
            if let Input::Read(Err(error)) | Input::Leases(Err(error)) | Input::Swapped(Err(error)) =
                &response
                && matches!(error, StoreError::Stopped | StoreError::Gone(_))
            {
                return;
            }
            scheduler.handle(now(), response);
        }
        let is_done = |it: &mut SweepRequest| {
            !(it.is_thorough && scheduler.is_behind()) || it.swept.is_closed()
        };
        for request in waiting.extract_if(.., is_done) {
            let _ = request.swept.send(());
        }
        let wake = scheduler.poll_timeout().expect("every request of the sweep has its response");
        tokio::select! {
            () = sleep(wake.saturating_since(now())), if !is_manual || !waiting.is_empty() => {}
            1.. = requests.recv_many(&mut waiting, REQUESTS_MAX) => {}
            else => return,
        }
    }
}

fn log(warning: Warning) {
    match warning {
        Warning::Unusable { key, reason } => tracing::warn!(
            key,
            reason,
            runbook = "docs/runbook/jobs.md#schedule-unusable",
            "this node cannot evaluate a stored schedule, and leaves it to other nodes",
        ),
        Warning::Skipped { tenant, name, first_ms, last_ms, catch_up } => tracing::warn!(
            %tenant,
            name,
            first = %shown(first_ms),
            last = %shown(last_ms),
            %catch_up,
            runbook = "docs/runbook/jobs.md#periodic-job-missed",
            "a schedule missed ticks, and its catch-up policy skips them",
        ),
        Warning::Rewound { tenant, name, last_ms } => tracing::warn!(
            %tenant,
            name,
            last = %shown(last_ms),
            runbook = "docs/runbook/jobs.md#schedule-clock",
            "the store's clock was set back by hours; the schedule continues from the new time",
        ),
        Warning::Failed(error) => tracing::warn!(
            %error,
            runbook = "docs/runbook/stores.md#store-fails",
            "failed to read or advance schedules; will retry",
        ),
    }
}
