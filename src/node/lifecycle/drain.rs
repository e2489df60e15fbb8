//! Stops a node's actors in order, after either a shutdown request or a fault. Drives [`Drain`],
//! the state machine that defines the steps of a graceful shutdown.
//!
//! This runs as its own task, so a caller that stops waiting cannot leave the node half stopped,
//! and the node outlives its handles. A step that gets no reply counts as done. A second shutdown
//! request can only shorten the deadline.

use std::sync::Arc;
use std::time::Duration;

use actix::{MailboxError, Message, Recipient};
use futures_util::future::{LocalBoxFuture, try_join};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use meshwork_actors::jobs::messages::{AwaitIdle, CancelAll, CloseDeque, CloseStealer};
use meshwork_actors::membership::messages::Leave;
#[cfg(target_os = "linux")]
use meshwork_actors::passes::messages::StopWorkers;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::overseer::StopReason;
use meshwork_actors::runtime::start::{DeathReporter, RunningActor};
use meshwork_actors::runtime::task::{join_few, spawn};
use meshwork_actors::singletons::messages::AwaitSingletons;
use meshwork_actors::store::messages::Close;
use meshwork_protocol::dispatch::drain::{
    Drain, DrainPhase, Effect, Input, PhaseResult, Report, STOP_PHASE_TIMEOUT,
};
use meshwork_protocol::machine::Machine;
use meshwork_protocol::store::nodes::recovery::LeaseEnd;
use meshwork_protocol::store::{DeclareLeaseEnd, Release, Retire, StoreResult};
use meshwork_protocol::time::Instant;
use tokio::sync::watch;

use crate::node::lifecycle::shutdown::NodeStopped;
use crate::node::lifecycle::system;
use crate::node::tasks::arbiter_probe;
use crate::node::tasks::failures::FailureReporter;
use crate::node::tasks::history::HistoryRecorder;
use crate::setup::placement::Arbiters;
use crate::wiring::node::DrainRecipients;

/// The task that stops a node, whatever the cause.
///
/// It is a separate task, so that a caller that stops waiting cannot leave the node half stopped.
/// It outlives the handles, so that dropping them does not stop the node.
pub(crate) struct StopTask {
    pub(crate) deaths: DeathReporter,
    pub(crate) running: Vec<RunningActor>,
    /// The `LeaseKeeper`, which is stopped first.
    pub(crate) lease_keeper: Option<RunningActor>,
    pub(crate) recipients: DrainRecipients,
    pub(crate) arbiters: Arbiters,
    pub(crate) failures: Arc<FailureReporter>,
    pub(crate) history: Arc<HistoryRecorder>,
    /// How long an arbiter may be blocked before the node stops.
    pub(crate) stall_limit: Duration,
    /// The store actor, if this node started it. It is stopped last.
    pub(crate) store: Option<RunningActor>,
    pub(crate) faults: watch::Receiver<Option<StopReason>>,
    /// The deadline for running handlers, once a shutdown has been requested.
    pub(crate) requested: watch::Receiver<Option<Instant>>,
    /// Whether an operator has asked the node to drain.
    pub(crate) drain_requested: watch::Receiver<bool>,
    pub(crate) stopped: watch::Sender<Option<NodeStopped>>,
    /// Publishes only the stop reason, for receivers that do not need the shutdown report.
    pub(crate) reason: watch::Sender<Option<StopReason>>,
}

impl StopTask {
    pub(crate) async fn run(mut self) {
        // If this task is dropped with its `System`, do not report the actors that are dropped too.
        let _unreported = ExpectDeathsOnDrop(self.deaths.clone());
        let mut requested = self.requested.clone();
        let request = async {
            match requested.wait_for(Option::is_some).await {
                Ok(deadline) => *deadline,
                // All handles were dropped, and the node keeps running.
                Err(_) => std::future::pending().await,
            }
        };
        let mut faults = self.faults.clone();
        let fault = async {
            let fault = faults.wait_for(Option::is_some).await.ok();
            fault.and_then(|fault| fault.clone()).unwrap_or_else(overseer_died)
        };
        let blocked = arbiter_probe::first_blocked(self.arbiters.unblocked(), self.stall_limit);
        let fault = async {
            tokio::select! {
                fault = fault => fault,
                arbiter = blocked => StopReason::ArbiterBlocked { arbiter },
            }
        };
        let mut fault = std::pin::pin!(fault);
        let (reason, shutdown) = tokio::select! {
            reason = &mut fault => (reason, None),
            _ = request => {
                let is_drained = *self.drain_requested.borrow();
                let cause = if is_drained { StopReason::Drained } else { StopReason::ShutDown };
                tokio::select! {
                    report = self.shut_down() => (cause, Some(report.into())),
                    reason = &mut fault => (reason, None),
                }
            }
        };
        self.deaths.silence();
        // A stopping `System` takes all actors with it. That first appears as one actor's death, or
        // as a shutdown whose requests fail, so report the real cause.
        let system_ended = system::system_thread().await.is_none();
        let reason = if system_ended { StopReason::SystemEnded } else { reason };
        if !matches!(reason, StopReason::ShutDown | StopReason::Drained) {
            tracing::error!(
                %reason,
                runbook = "docs/runbook/nodes.md#node-stops",
                "the node is stopping without a graceful shutdown; running handlers are aborted",
            );
        }
        if shutdown.is_none() {
            // Stop polling handlers immediately, however long the remaining steps take.
            self.recipients.identity.end_lease();
        }
        let is_crash = match &reason {
            // The `Watchdog` actor dies if the pass directory is removed. No running job is to
            // blame for that, so it does not count as a crash.
            StopReason::ActorDied { actor, .. } => actor != "Watchdog",
            other => matches!(other, StopReason::ArbiterBlocked { .. }),
        };
        if is_crash {
            // Any running handler may have caused the fault. Declare a crash, so that the
            // responsible job cannot go on to crash node after node.
            let _ = actix_rt::time::timeout(
                STOP_PHASE_TIMEOUT,
                self.declare_lease_end(LeaseEnd::Crash),
            )
            .await;
        }
        let mut all_ended = true;
        for actor in self.lease_keeper.into_iter().chain(self.running.into_iter().rev()) {
            all_ended &= stop_actor(actor).await;
        }
        if shutdown.is_none() && all_ended {
            // Retire the lease, so that other nodes take over the jobs at once. If an actor did not
            // stop, a handler may still be running, so the lease must expire instead.
            let retired = retire(&self.recipients, self.failures.clone());
            let _ = actix_rt::time::timeout(STOP_PHASE_TIMEOUT, retired).await;
        }
        self.failures.finish().await;
        if shutdown.is_some() {
            self.history.catch_up().await;
        }
        if let Some(store) = self.store {
            // A timeout is harmless, because every request that the store acknowledged is
            // committed.
            let close = self.recipients.close.send(Close);
            let _ = actix_rt::time::timeout(STOP_PHASE_TIMEOUT, close).await;
            stop_actor(store).await;
        }
        if shutdown.is_none() {
            // After a fault, also stop the tasks that handlers have spawned.
            self.arbiters.of_handlers.stop();
        }
        self.arbiters.stop();
        self.reason.send_replace(Some(reason.clone()));
        self.stopped.send_replace(Some(NodeStopped { reason, shutdown }));
    }

    /// Records in the store whether the end of this node's lease counts as a crash or as a
    /// deliberate stop.
    fn declare_lease_end(&self, end: LeaseEnd) -> impl Future + use<> {
        let owner = self.recipients.identity.owner();
        self.recipients.declare_lease_end.call(DeclareLeaseEnd { owner, end })
    }

    /// Drives a [`Drain`] to completion and returns its report.
    async fn shut_down(&mut self) -> Report {
        // Declare the stop first, so that a kill during a slow shutdown does not count as a crash.
        spawn(self.declare_lease_end(LeaseEnd::Stop).map(drop));
        let (clock, mut drain) = (Clock, Drain::default());
        let mut steps = FuturesUnordered::new();
        let deadline = |requested: Option<Instant>| Input::Begin {
            deadline: requested.unwrap_or(Instant::ZERO),
        };
        tracing::info!("draining: starting no new jobs and waiting for running jobs to finish");
        let begin = deadline(*self.requested.borrow_and_update());
        drain.handle(clock.now(), begin);
        loop {
            while let Some(effect) = drain.poll_effect() {
                match effect {
                    Effect::CloseStealer => self.recipients.close_stealer.do_send(CloseStealer),
                    // Ignore the replies. `AwaitHandlers` sends this request again and waits for
                    // them.
                    Effect::CloseExecutor => {
                        self.recipients.await_idle.iter().for_each(|it| it.do_send(AwaitIdle));
                    }
                    Effect::Do(step) => steps.push(self.step(step)),
                    Effect::Release(claims) => {
                        let owner = self.recipients.identity.owner();
                        let release = Release { owner, claims };
                        let released = self.recipients.release.call(release);
                        steps.push(answer(DrainPhase::Release, released, PhaseResult::Released));
                    }
                    Effect::EndLease => self.recipients.identity.end_lease(),
                    Effect::Ended(report) => {
                        let Report { finished, released, retired } = report;
                        tracing::info!(finished, released, retired, "drained: shutdown complete");
                        return report;
                    }
                }
            }
            let now = clock.now();
            let due = drain.poll_timeout().map_or(Duration::MAX, |at| at.saturating_since(now));
            tokio::select! {
                Some(input) = steps.next() => drain.handle(clock.now(), input),
                () = actix_rt::time::sleep(due) => drain.handle_timeout(clock.now()),
                Ok(()) = self.requested.changed() => {
                    let sooner = deadline(*self.requested.borrow_and_update());
                    drain.handle(clock.now(), sooner);
                }
            }
        }
    }

    /// Starts a step of the drain. The returned future yields its result as an input.
    fn step(&mut self, step: DrainPhase) -> LocalBoxFuture<'static, Input> {
        let it = &self.recipients;
        let done = move |_| PhaseResult::Done(step);
        // Singletons observe the shutdown request and its deadline themselves, so only wait for
        // them.
        let and_singletons = |handlers: LocalBoxFuture<'static, Result<(), MailboxError>>| {
            let all = try_join(handlers, it.await_singletons.send(AwaitSingletons));
            answer(step, all, move |_| PhaseResult::Done(step))
        };
        match step {
            DrainPhase::CloseDeque => {
                answer(step, it.close_deque.send(CloseDeque), PhaseResult::Closed)
            }
            // This step is started by `Effect::Release` instead, which carries the claims.
            DrainPhase::Release => std::future::pending().boxed_local(),
            DrainPhase::AwaitHandlers => {
                let ended = and_singletons(ask_all(&it.await_idle, || AwaitIdle).boxed_local());
                let [_, host] = it.await_idle.clone();
                async move {
                    let input = ended.await;
                    // Wait for the actor host again, because handlers and singletons may have
                    // called actors after it became idle.
                    host.send(AwaitIdle).await.map_or(Input::Failed(step), |()| input)
                }
                .boxed_local()
            }
            DrainPhase::CancelHandlers => {
                and_singletons(ask_all(&it.cancel, || CancelAll).boxed_local())
            }
            #[cfg(target_os = "linux")]
            DrainPhase::StopWorkers if let Some(workers) = &it.stop_workers => {
                answer(step, workers.send(StopWorkers), done)
            }
            DrainPhase::StopWorkers => Self::nothing(step),
            DrainPhase::StopKeeper => match self.lease_keeper.take() {
                Some(keeper) => {
                    let live = it.live.clone();
                    async move {
                        keeper.stop().await;
                        // Close the subscription hub now, so that subscribers receive its last
                        // messages and positions before they see this node's lease end.
                        live.close().await;
                        Input::Answered(PhaseResult::Done(step))
                    }
                    .boxed_local()
                }
                None => Self::nothing(step),
            },
            // If the leave message is lost, the other members detect the departure by probing.
            DrainPhase::AnnounceLeave => answer(step, it.leave.send(Leave), done),
            DrainPhase::Retire => {
                answer(step, retire(it, self.failures.clone()), PhaseResult::Retired)
            }
        }
    }

    fn nothing(step: DrainPhase) -> LocalBoxFuture<'static, Input> {
        std::future::ready(Input::Answered(PhaseResult::Done(step))).boxed_local()
    }
}

/// Ends the node's lease, and returns the number of requeued jobs.
fn retire(
    recipients: &DrainRecipients,
    failures: Arc<FailureReporter>,
) -> LocalBoxFuture<'static, StoreResult<usize>> {
    let (owner, store) = (recipients.identity.owner(), recipients.retire.clone());
    let request = Retire { owner: owner.clone() };
    let retire = async move { store.call(request).await };
    Box::pin(async move { failures.watch_retirement(owner, retire).await })
}

/// Sends a message to each recipient, and completes when all have answered.
fn ask_all<M: Message<Result = ()> + Send + 'static>(
    recipients: &[Recipient<M>],
    message: fn() -> M,
) -> impl Future<Output = Result<(), MailboxError>> + use<M> {
    join_few(&mut recipients.iter().map(|it| it.send(message())))
        .map(|all| all.into_iter().collect())
}

/// Converts a reply into an input for the drain. An error becomes `Input::Failed`.
fn answer<T, E>(
    step: DrainPhase,
    answer: impl Future<Output = Result<T, E>> + 'static,
    read: impl FnOnce(T) -> PhaseResult + 'static,
) -> LocalBoxFuture<'static, Input> {
    async move { answer.await.map_or(Input::Failed(step), |got| Input::Answered(read(got))) }
        .boxed_local()
}

/// When this guard is dropped, later actor deaths are no longer reported.
struct ExpectDeathsOnDrop(DeathReporter);

impl Drop for ExpectDeathsOnDrop {
    fn drop(&mut self) {
        self.0.silence();
    }
}

fn overseer_died() -> StopReason {
    let reason = "the control arbiter that it ran on has stopped".into();
    StopReason::ActorDied { actor: "Overseer".into(), reason }
}

/// Stops an actor. Returns `false` if it does not stop in time.
async fn stop_actor(actor: RunningActor) -> bool {
    let name = actor.name();
    let ended = actix_rt::time::timeout(STOP_PHASE_TIMEOUT, actor.stop()).await.is_ok();
    if !ended {
        tracing::error!(
            actor = name,
            runbook = "docs/runbook/jobs.md#blocked-thread",
            "an actor did not stop in time because its thread is blocked; the shutdown continues \
             without waiting for that actor",
        );
    }
    ended
}
