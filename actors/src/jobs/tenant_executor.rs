//! `TenantExecutor` decides when and on which shard each handler runs, by driving an [`Executor`].
//!
//! It owns the jobs that have started and not yet finished. While handlers run, it periodically
//! checks whether one is blocking its shard's thread. If it dies, the node stops.
//!
//! It receives:
//!
//! - [`Run`] and [`Finished`] from the deque owner;
//! - [`CancelAll`] when the lease is lost or a drain times out;
//! - [`PauseStarts`] before a drain, and [`AwaitIdle`] during it;
//! - [`CancelClaims`], [`AuditClaims`] and [`DisownClaims`] from the lease keeper;
//! - [`Answered`] from the shards, and [`ChangeSlot`] from their flows.
//!
//! It sends:
//!
//! - [`Begin`] to the shards;
//! - `Start`, `Finish`, `Unstart` and `Release` to the store;
//! - [`Reports`] to the deque owner;
//! - [`JobEvents`] to the result collector.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::prelude::*;
use futures_util::future::AbortHandle;
use indexmap::IndexSet;
use meshwork_protocol::dispatch::executor::{Effect, Executor, ExecutorConfig, Input, Serial};
use meshwork_protocol::id::{Generation, JobId, Owner};
use meshwork_protocol::job::{AttemptEnd, ClaimedJob};
use meshwork_protocol::store::fair_queue::joint_tenant;
use meshwork_protocol::store::{Finish, Release, Start, StoreResult, Unstart};
use tokio::sync::{oneshot, watch};

use crate::jobs::attempt::{DropTracker, Polling};
use crate::jobs::failed_tries::FailedTries;
use crate::jobs::messages::{
    Answered, AuditClaims, AwaitIdle, Begin, CancelAll, CancelClaims, ChangeSlot, DisownClaims,
    Finished, JobEvent, JobEvents, NewHandler, PauseStarts, Reports, Run, SlotsHandle,
    ThreadsHandle,
};
use crate::jobs::records;
use crate::jobs::runner::{Attempt, Extensions, Handlers};
use crate::runtime::clock::unix_ms;
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::fair::FairContext;
use crate::runtime::identity::Identity;
use crate::runtime::load_cell::LoadCell;
use crate::runtime::metrics::Metrics;
use crate::runtime::start::node_actor;
use crate::runtime::task::{SpawnedResponse, spawn};
use crate::runtime::throttle::Throttle;
use crate::store::health::log_if_gone;
use crate::store::messages::StoreRecipient;

/// The maximum number of recalled attempts that a node remembers, so that it does not report their
/// starts twice. An attempt is recalled if it is withdrawn from its shard before its first poll.
///
/// The bound is needed because an entry is never removed if its attempt moves to another node.
const RECALLED_MAX: usize = 4_096;

/// The interval between checks for blocked arbiters while any handler is running.
const LONG_POLL_CHECK_EVERY: Duration = Duration::from_millis(25);

/// The recipients of the executor's messages.
pub struct Recipients {
    /// The store.
    pub store: StoreRecipients,
    /// `DequeOwner`.
    pub reports: Recipient<Reports>,
    /// `ResultCollector`.
    pub events: Recipient<JobEvents>,
    /// Each `TenantShard` by index, with the record of its current poll. Must not be empty.
    pub shards: Vec<(Recipient<Begin>, Arc<Polling>)>,
}

/// The store's recipients, one for each request that the executor sends.
pub struct StoreRecipients {
    /// Records the starts of attempts.
    pub start: StoreRecipient<Start>,
    /// Records the results of attempts.
    pub finish: StoreRecipient<Finish>,
    /// Releases claims.
    pub release: StoreRecipient<Release>,
    /// Undoes recorded starts.
    pub unstart: StoreRecipient<Unstart>,
}

/// The dependencies and settings of an executor.
pub struct Setup {
    /// This node's identity.
    pub identity: Arc<Identity>,
    /// This node's metrics.
    pub metrics: Arc<Metrics>,
    /// The cell in which the executor publishes its load.
    pub load: Arc<LoadCell>,
    /// The registered handlers.
    pub handlers: Arc<Handlers>,
    /// The values that handlers share.
    pub extensions: Extensions,
    /// The maximum number of concurrent handlers. With 0, the node runs no jobs.
    pub slots: usize,
    /// The number of threads for blocking handlers.
    pub threads: usize,
}

/// Controls a handler on a shard: recalls (withdraws) it before its first poll, or aborts it
/// afterwards.
struct HandlerControl {
    job: Arc<ClaimedJob>,
    is_taken: Arc<AtomicBool>,
    abort: AbortHandle,
    /// Tells the handler that its job is cancelled.
    cancel: watch::Sender<bool>,
    /// Replies to the handler's pending [`ChangeSlot`].
    slot: Option<oneshot::Sender<bool>>,
}

/// The actor that starts attempts and records their results.
pub struct TenantExecutor {
    driver: Driver<Executor>,
    setup: Setup,
    running: HashMap<Serial, HandlerControl>,
    /// The attempts that were withdrawn from their shard after their [`JobEvent::Started`]. If this
    /// node claims one again, the event is not repeated.
    recalled: IndexSet<(JobId, u32)>,
    alive: DropTracker,
    /// The task that awaits the reply to the newest `Start`. Each such task waits for the one
    /// before it. Otherwise, the replies from one commit could be delivered out of order, and their
    /// jobs would run out of order.
    last_start: Option<actix_rt::task::JoinHandle<()>>,
    is_check_scheduled: bool,
    long_polls: Throttle,
    failures: records::ErrorLog,
    /// The handlers to start, listed by shard. Like `events`, they are collected during a dispatch
    /// and sent at its end.
    begins: Vec<Vec<NewHandler>>,
    events: Vec<JobEvent>,
    idle_waiters: Vec<oneshot::Sender<()>>,
    recipients: Recipients,
}

impl TenantExecutor {
    /// Creates an executor with all slots free.
    pub fn new(setup: Setup, recipients: Recipients) -> Self {
        let handlers = setup.handlers.iter();
        let policies = handlers.map(|(name, runner)| (name.clone(), runner.retries()));
        let (slots, shards) = (setup.slots, recipients.shards.len());
        let config =
            ExecutorConfig { slots, shards, threads: setup.threads, policies: policies.collect() };
        let begins = recipients.shards.iter().map(|_| Vec::new());
        Self {
            driver: Driver::new(Executor::new(config)),
            setup,
            running: HashMap::new(),
            recalled: IndexSet::new(),
            alive: DropTracker::default(),
            last_start: None,
            is_check_scheduled: false,
            long_polls: Throttle::default(),
            failures: records::ErrorLog::default(),
            begins: begins.collect(),
            events: Vec::new(),
            idle_waiters: Vec::new(),
            recipients,
        }
    }

    fn owner(&self, generation: Generation) -> Owner {
        Owner { node: self.setup.identity.node.clone(), generation }
    }

    fn record_store_waits(&self, inputs: &[Input]) {
        let executor = self.driver.machine();
        self.setup
            .metrics
            .record_store_waits(inputs.iter().filter_map(|it| executor.store_wait(it)));
    }

    fn begin(
        &mut self,
        shard: usize,
        serial: Serial,
        (attempt, cancel): (Attempt, watch::Sender<bool>),
        generation: Generation,
        ctx: &mut FairContext<Self>,
    ) {
        if !self.recalled.swap_remove(&(attempt.job.spec.id, attempt.job.attempt)) {
            self.events.push(JobEvent::Started {
                job: attempt.job.spec.id,
                attempt: attempt.job.attempt,
                stolen: attempt.stolen,
                waited: attempt.in_deque,
            });
        }
        let (abort, registration) = AbortHandle::new_pair();
        let (is_taken, alive) = (Arc::new(AtomicBool::new(false)), self.alive.token());
        let job = attempt.job.clone();
        let handle = HandlerControl { job, is_taken: is_taken.clone(), abort, cancel, slot: None };
        self.running.insert(serial, handle);
        let begin = NewHandler { serial, attempt, generation, is_taken, registration, alive };
        self.begins[shard].push(begin);
        self.schedule_blocking_check(ctx);
    }

    /// Schedules the next check for handlers that block their shards.
    fn schedule_blocking_check(&mut self, ctx: &mut FairContext<Self>) {
        if self.is_check_scheduled || self.running.is_empty() {
            return;
        }
        self.is_check_scheduled = true;
        ctx.run_later(LONG_POLL_CHECK_EVERY, |it, ctx| {
            it.is_check_scheduled = false;
            let now = it.driver.now();
            let shards = it.recipients.shards.iter().enumerate();
            let blocked = shards.filter_map(|(shard, (_, polling))| {
                let serial = polling.blocked_by(now)?;
                Some(Input::Blocked { shard, serial })
            });
            for blocked in blocked.collect::<Vec<_>>() {
                it.log_blocked(&blocked);
                it.input(blocked, ctx);
            }
            it.schedule_blocking_check(ctx);
        });
    }

    /// Logs a handler that blocks its thread. The shard cannot do the logging, because the poll may
    /// never return.
    fn log_blocked(&self, blocked: &Input) {
        let Input::Blocked { shard, serial } = blocked else { return };
        let Some(HandlerControl { job, .. }) = self.running.get(serial) else { return };
        if let Some(untold) = self.long_polls.admit(self.driver.now()) {
            tracing::warn!(
                job = %job.spec.id,
                handler = %job.spec.handler,
                tenant = %job.spec.tenant,
                shard,
                untold,
                runbook = "docs/runbook/jobs.md#blocked-thread",
                "a handler is blocking its thread without yielding; new jobs start on other \
                 threads if there are any",
            );
        }
    }
}

fn log_starts(answer: &StoreResult<Vec<bool>>) {
    let Err(error) = answer else { return };
    if error.is_retryable() {
        tracing::warn!(
            %error,
            runbook = "docs/runbook/stores.md#store-fails",
            "failed to record job starts in the store; will retry",
        );
    } else if !log_if_gone(error) {
        tracing::warn!(
            %error,
            runbook = "docs/runbook/stores.md#store-refuses",
            "the store refused to mark jobs as started, so this node did not run them; \
             they will be requeued, at the latest when this node's lease ends",
        );
    }
}

fn log_ends(answer: &StoreResult<Vec<bool>>) {
    match answer {
        Ok(recorded) => {
            for _ in recorded.iter().filter(|recorded| !**recorded) {
                tracing::warn!(
                    runbook = "docs/runbook/nodes.md#lease-lost",
                    "discarded the result of an attempt because this node no longer owns the job",
                );
            }
        }
        Err(error) if error.is_retryable() => {
            tracing::warn!(
                %error,
                runbook = "docs/runbook/stores.md#store-fails",
                "failed to record the results of attempts in the store; will retry",
            );
        }
        Err(error) => {
            if !log_if_gone(error) {
                tracing::error!(
                    %error,
                    runbook = "docs/runbook/stores.md#store-refuses",
                    "the store rejected the results of attempts; a job whose result cannot be \
                     stored is recorded as dead",
                );
            }
        }
    }
}

node_actor!(TenantExecutor);

impl Actor for TenantExecutor {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let slots = SlotsHandle(ctx.address().recipient().downgrade());
        let tries = FailedTries::new(self.setup.metrics.clone());
        let threads = ThreadsHandle(ctx.address().recipient().downgrade());
        self.setup.extensions = self.setup.extensions.with(slots).with(tries).with(threads);
        self.dispatch(ctx);
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        for handler in self.running.values() {
            handler.abort.abort();
        }
    }
}

impl Carrier for TenantExecutor {
    type Machine = Executor;

    fn driver(&mut self) -> &mut Driver<Executor> {
        &mut self.driver
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        match effect {
            Effect::RequestFlush => ctx.notify(Answered(vec![Input::Flush])),
            Effect::Start { serials, generation, claims } => {
                let start = Start { owner: self.owner(generation), claims };
                let tenant = self.driver.machine().tenant_of(&serials).unwrap_or_else(joint_tenant);
                let (start, me) =
                    (self.recipients.store.start.call_for(Some(tenant), start), ctx.address());
                let is_ordered = !self.driver.machine().are_urgent(&serials);
                let previous = self.last_start.take_if(|_| is_ordered);
                let reply = spawn(async move {
                    let answer = start.await;
                    if let Some(previous) = previous {
                        let _ = previous.await;
                    }
                    log_starts(&answer);
                    me.do_send(Answered(Input::of_starts(&serials, &answer)));
                });
                if is_ordered {
                    self.last_start = Some(reply);
                }
            }
            Effect::Begin {
                serial,
                job,
                generation,
                waited: in_deque,
                stolen,
                shard,
                chunk_position: seat,
            } => {
                let node = self.setup.identity.node.clone();
                let extensions = self.setup.extensions.clone();
                let (cancel, cancelled) = watch::channel(false);
                let waited = job.wait(in_deque, stolen.then(unix_ms));
                let attempt = Attempt {
                    job,
                    node,
                    stolen,
                    in_deque,
                    waited,
                    extensions,
                    cancelled,
                    steps: Arc::default(),
                    chunk_position: seat,
                };
                self.begin(shard, serial, (attempt, cancel), generation, ctx);
            }
            Effect::Recall { serial } => {
                let is_mine =
                    |handle: &HandlerControl| !handle.is_taken.swap(true, Ordering::AcqRel);
                if self.running.get(&serial).is_some_and(is_mine)
                    && let Some(HandlerControl { job, .. }) = self.running.remove(&serial)
                {
                    if self.recalled.len() >= RECALLED_MAX
                        && let Some(&oldest) = self.recalled.iter().min()
                    {
                        self.recalled.swap_remove(&oldest);
                    }
                    self.recalled.insert((job.spec.id, job.attempt));
                    ctx.notify(Answered(vec![Input::Recalled { serial }]));
                }
            }
            Effect::Slot { serial, is_granted } => {
                if let Some(flow) = self.running.get_mut(&serial).and_then(|it| it.slot.take()) {
                    // The flow may have given up.
                    let _ = flow.send(is_granted);
                }
            }
            Effect::Cancel { serial } => {
                if let Some(handler) = self.running.get(&serial) {
                    handler.cancel.send_replace(true);
                }
            }
            Effect::Abort { serial } => {
                if let Some(handler) = self.running.remove(&serial) {
                    handler.abort.abort();
                }
            }
            Effect::Finish(completions) => {
                let tenant = self.driver.machine().tenant_of(&completions.serials);
                let (receipt, finish) = completions.into_request();
                let (finish, me) =
                    (self.recipients.store.finish.call_for(tenant, finish), ctx.address());
                spawn(async move {
                    let answer = finish.await;
                    me.do_send(Finished { receipt, answer });
                });
            }
            Effect::Unstart { serial, generation, claim, due_for } => {
                let (owner, claims) = (self.owner(generation), vec![claim]);
                let unstart =
                    self.recipients.store.unstart.call(Unstart { owner, claims, due_for });
                let me = ctx.address();
                spawn(async move {
                    let answer = unstart.await;
                    if let Err(error) = &answer
                        && !log_if_gone(error)
                    {
                        tracing::warn!(
                            %error,
                            runbook = "docs/runbook/stores.md#store-fails",
                            "a job was marked as started but did not run, and undoing that mark \
                             in the store failed; will retry if the error is transient",
                        );
                    }
                    me.do_send(Answered(vec![Input::of_unstart(serial, &answer)]));
                });
            }
            Effect::Reports(reports) => self.recipients.reports.do_send(Reports(reports)),
            Effect::Continued { job, ran } => {
                records::continued(&self.setup.metrics, &job.spec, ran);
            }
            Effect::Ended {
                job,
                stolen,
                ran,
                recorded,
                again_in,
                error,
                failed,
                is_step_backoff,
            } => {
                let metrics = &self.setup.metrics;
                // `FailedTries` has already recorded the error that began a step's backoff.
                let failed = failed && !is_step_backoff;
                records::ended(
                    metrics,
                    &job.spec,
                    recorded.as_ref(),
                    error.as_deref().filter(|_| !is_step_backoff),
                    failed,
                    ran,
                );
                if let Some(error) = &error {
                    self.failures.log(metrics, &job, error, failed, again_in);
                }
                self.events.push(JobEvent::Ended {
                    job: job.spec.id,
                    attempt: job.attempt,
                    stolen,
                    ran,
                    origin: job.spec.origin.clone(),
                    recorded,
                    error,
                });
            }
            Effect::Release { claim, generation } => {
                tracing::debug!(job = %claim.job, "releasing a job that this node will not start");
                let (owner, claims) = (self.owner(generation), vec![claim]);
                self.recipients.store.release.tell_for(joint_tenant(), Release { owner, claims });
            }
            Effect::Idle => {
                for waiter in self.idle_waiters.drain(..) {
                    // The caller may have given up.
                    let _ = waiter.send(());
                }
            }
        }
    }

    fn publish(&mut self, _: &mut FairContext<Self>) {
        for (begins, (shard, _)) in self.begins.iter_mut().zip(&self.recipients.shards) {
            if !begins.is_empty() {
                shard.do_send(Begin(std::mem::take(begins)));
            }
        }
        if !self.events.is_empty() {
            self.recipients.events.do_send(JobEvents(std::mem::take(&mut self.events)));
        }
        let executor = self.driver.machine();
        self.setup.load.set_executor(executor.load(), executor.slots(), executor.service_us());
    }
}

impl Handler<Run> for TenantExecutor {
    type Result = ();

    fn handle(&mut self, Run(inputs): Run, ctx: &mut Self::Context) {
        self.inputs(inputs, ctx);
    }
}

impl Handler<Finished> for TenantExecutor {
    type Result = ();

    fn handle(&mut self, Finished { receipt, answer }: Finished, ctx: &mut Self::Context) {
        let inputs = Input::of_ends(&receipt, &answer);
        self.record_store_waits(&inputs);
        if !matches!(inputs[..], [Input::Record(_)]) {
            log_ends(&answer);
        }
        self.inputs(inputs, ctx);
    }
}

impl Handler<Answered> for TenantExecutor {
    type Result = ();

    fn handle(&mut self, Answered(inputs): Answered, ctx: &mut Self::Context) {
        self.record_store_waits(&inputs);
        for input in &inputs {
            if let Input::Returned { end: AttemptEnd::Led { followers, .. }, .. } = input {
                for (job, ..) in followers {
                    records::followed(&self.setup.metrics, &job.spec);
                    let (job, waited) = (job.spec.id, Duration::ZERO);
                    self.events.push(JobEvent::Started { job, attempt: 1, stolen: false, waited });
                }
            }
            if let Input::Returned { serial, .. } | Input::LeaseExpired { serial } = input {
                self.running.remove(serial);
            }
        }
        self.inputs(inputs, ctx);
    }
}

impl Handler<ChangeSlot> for TenantExecutor {
    type Result = SpawnedResponse<bool>;

    fn handle(&mut self, change: ChangeSlot, ctx: &mut Self::Context) -> Self::Result {
        let (answer, answered) = oneshot::channel();
        let flow = self.running.iter_mut().find(|(_, it)| it.job.claim() == change.claim);
        if let Some((&serial, flow)) = flow {
            flow.slot = Some(answer);
            let input =
                if change.is_wanted { Input::Resume { serial } } else { Input::Rest { serial } };
            self.input(input, ctx);
        }
        SpawnedResponse::new(async { answered.await.unwrap_or(false) })
    }
}

impl Handler<CancelAll> for TenantExecutor {
    type Result = SpawnedResponse<()>;

    fn handle(&mut self, _: CancelAll, ctx: &mut Self::Context) -> Self::Result {
        self.input(Input::CancelAll, ctx);
        self.recalled.clear();
        self.alive.abort_all();
        SpawnedResponse::new(self.alive.aborted())
    }
}

impl Handler<CancelClaims> for TenantExecutor {
    type Result = ();

    fn handle(&mut self, CancelClaims(claims): CancelClaims, ctx: &mut Self::Context) {
        self.input(Input::Cancelled(claims), ctx);
    }
}

impl Handler<AuditClaims> for TenantExecutor {
    type Result = MessageResult<AuditClaims>;

    fn handle(
        &mut self,
        AuditClaims(mut audit): AuditClaims,
        _: &mut Self::Context,
    ) -> Self::Result {
        self.driver.machine().audit(&mut audit);
        MessageResult(audit)
    }
}

impl Handler<DisownClaims> for TenantExecutor {
    type Result = ();

    fn handle(&mut self, DisownClaims(claims): DisownClaims, ctx: &mut Self::Context) {
        self.input(Input::Disowned(claims), ctx);
    }
}

impl Handler<PauseStarts> for TenantExecutor {
    type Result = MessageResult<PauseStarts>;

    fn handle(
        &mut self,
        PauseStarts(paused): PauseStarts,
        ctx: &mut Self::Context,
    ) -> Self::Result {
        self.input(Input::Paused(paused), ctx);
        MessageResult(self.driver.machine().is_busy())
    }
}

impl Handler<AwaitIdle> for TenantExecutor {
    type Result = SpawnedResponse<()>;

    fn handle(&mut self, _: AwaitIdle, ctx: &mut Self::Context) -> Self::Result {
        let (sender, receiver) = oneshot::channel();
        self.idle_waiters.push(sender);
        self.input(Input::AwaitIdle, ctx);
        let cancelled = self.alive.aborted();
        SpawnedResponse::new(async move {
            // A dropped sender means that the executor is gone, and so are its jobs.
            let _ = receiver.await;
            cancelled.await;
        })
    }
}
