//! `ResultCollector` delivers each outcome of a job or a pass to the callers that wait for it.
//!
//! It owns the waiting callers, the subscribers to job events, and an [`Outcomes`] state machine.
//! It also runs in a process that has passes but no jobs. If it dies, the node stops.
//!
//! It receives:
//!
//! - [`Await`], [`AwaitWithin`], [`CancelJobs`] and [`SubscribeJobs`] from callers;
//! - [`JobEvent`], [`JobEvents`] and [`MessageEvents`] from this node's actors;
//! - [`EndedElsewhere`] from the gossip socket, and [`Watched`] from the relay;
//! - [`ExpectPass`] and [`ExpectPasses`] from `PassSubmitter`, and [`Completed`] from the pass
//!   client's collector thread.
//!
//! It sends:
//!
//! - `Lookup` and `Cancel` to the store;
//! - a `Finished` hint to the node or client that accepted a job, when the job finishes on this node;
//! - a `Cancelled` hint to the node that runs a cancelled job, or [`JobCancelled`] if that is this
//!   node;
//! - requests to watch jobs for their outcomes, and the hints that answer such requests, to the
//!   relay;
//! - job events to subscribers, and the starts and ends of attempts to callers that follow those
//!   jobs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix::dev::{MessageResponse, OneshotSender};
use actix::prelude::*;
use futures_util::future::LocalBoxFuture;
use meshwork_protocol::dispatch::bounds::EARLY_LOOKUP_TICK;
use meshwork_protocol::dispatch::outcomes::{AwaitReply, Effect, Input, Outcomes, WaiterId};
use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::job::Recorded;
use meshwork_protocol::store::{Cancel, Cancelled, JobRow, Lookup, StoreError, StoreResult};
use meshwork_protocol::wire::datagram::DatagramBody;
use tokio::sync::oneshot;

use crate::jobs::messages::{
    Await, AwaitWithin, CancelJobs, JobEvent, JobEvents, MessageEvents, OutcomeError, SubscribeJobs,
};
use crate::live::handle::Live;
use crate::membership::hints::Hints;
use crate::membership::messages::{EndedElsewhere, JobCancelled, RelayHint, Watched};
use crate::output::announcement::JobAnnouncement;
#[cfg(target_os = "linux")]
use crate::passes::awaits::PassAwaits;
#[cfg(target_os = "linux")]
use crate::passes::messages::{Completed, ExpectPass, ExpectPasses};
use crate::runtime::clock::{Clock, unix_ms};
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::fair::FairContext;
use crate::runtime::identity::Identity;
use crate::runtime::metrics::{Metrics, MetricsSnapshot};
use crate::runtime::start::node_actor;
use crate::runtime::subscribers::{Publisher, Subscribers};
use crate::runtime::task::{SpawnedResponse, spawn};
use crate::store::health::log_if_gone;
use crate::store::messages::StoreRecipient;

/// The store's reply to a `Lookup`.
#[derive(Message)]
#[rtype(result = "()")]
struct LookedUp {
    asked: Vec<JobId>,
    answer: StoreResult<Vec<JobRow>>,
}

/// The store's reply to a `Cancel`.
#[derive(Message)]
#[rtype(result = "()")]
struct StoreCancelled(Cancelled);

/// The recipients of the collector's messages.
pub struct Recipients {
    /// The store.
    pub lookup: StoreRecipient<Lookup>,
    /// The store.
    pub cancel: StoreRecipient<Cancel>,
    /// `LeaseKeeper`.
    pub cancelled: Recipient<JobCancelled>,
    /// Sends a hint to the node that accepted a job, when that job finishes on this node.
    pub hints: Hints,
}

/// Answers one caller of [`Await`].
type AwaitSender = oneshot::Sender<Result<Recorded, OutcomeError>>;

/// The actor that delivers outcomes and job events.
pub struct ResultCollector {
    driver: Driver<Outcomes>,
    me: Option<NodeId>,
    #[cfg(target_os = "linux")]
    passes: PassAwaits,
    waiters: HashMap<WaiterId, AwaitSender>,
    last_waiter: u64,
    live: Option<Live>,
    metrics: Arc<Metrics>,
    subscribers: Subscribers<JobEvent, MetricsSnapshot>,
    /// `None` in a process that has passes but no jobs.
    recipients: Option<Recipients>,
}

impl ResultCollector {
    /// Creates a collector with no waiting callers. `metrics` are the node's metrics.
    pub fn new(identity: &Identity, metrics: Arc<Metrics>, recipients: Recipients) -> Self {
        let outcomes = Outcomes::new(identity.node.clone(), Clock.now());
        let collector = Self::of(outcomes, metrics, Some(recipients));
        Self { me: Some(identity.node.clone()), ..collector }
    }

    /// Makes the collector publish through `live` when an attempt starts or ends, or a job is
    /// cancelled.
    #[must_use]
    pub fn announcing(self, live: Live) -> Self {
        Self { live: Some(live), ..self }
    }

    fn announce(&self, event: &JobEvent) {
        if let (JobEvent::Started { job, .. } | JobEvent::Ended { job, .. }, Some(live)) =
            (event, &self.live)
        {
            JobAnnouncement::Changed.announce(live, *job);
        }
    }

    /// Creates a collector for a process that has passes but no jobs.
    pub fn without_jobs() -> Self {
        Self::of(Outcomes::without_jobs(), Arc::default(), None)
    }

    fn of(outcomes: Outcomes, metrics: Arc<Metrics>, recipients: Option<Recipients>) -> Self {
        Self {
            driver: Driver::new(outcomes),
            me: None,
            #[cfg(target_os = "linux")]
            passes: PassAwaits::default(),
            waiters: HashMap::new(),
            last_waiter: 0,
            live: None,
            metrics,
            subscribers: Subscribers::default(),
            recipients,
        }
    }

    /// Waits for the outcome of `job`. If the future is dropped, a later check for abandoned
    /// waiters removes its entry.
    fn outcome_of(
        &mut self,
        job: JobId,
        is_new: bool,
        ctx: &mut FairContext<Self>,
    ) -> impl Future<Output = Result<Recorded, OutcomeError>> + use<> {
        let (sender, receiver) = oneshot::channel();
        self.last_waiter += 1;
        let waiter = WaiterId(self.last_waiter);
        self.waiters.insert(waiter, sender);
        let input =
            if is_new { Input::AwaitNew { waiter, job } } else { Input::Await { waiter, job } };
        self.input(input, ctx);
        async move { receiver.await.unwrap_or(Err(OutcomeError::Stopped)) }
    }
}

impl Carrier for ResultCollector {
    type Machine = Outcomes;

    fn driver(&mut self) -> &mut Driver<Outcomes> {
        &mut self.driver
    }

    fn refresh(&mut self) {
        let has_unlinked = self.recipients.as_ref().is_some_and(|it| it.hints.has_unlinked());
        self.driver.machine_mut().set_watching(has_unlinked);
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        match effect {
            Effect::Answer { waiter, answer } => {
                if let Some(waiter) = self.waiters.remove(&waiter) {
                    // The caller may have given up.
                    let _ = waiter.send(match answer {
                        AwaitReply::Outcome(recorded) => Ok(recorded),
                        AwaitReply::NoSuchJob(job) => Err(OutcomeError::NoSuchJob(job)),
                        AwaitReply::Busy => Err(OutcomeError::Busy),
                    });
                }
            }
            Effect::LookUp { jobs } => {
                let Some(Recipients { lookup, .. }) = &self.recipients else { return };
                let lookup = lookup.call(Lookup { jobs: jobs.clone() });
                let me = ctx.address();
                spawn(async move {
                    let answer = lookup.await;
                    // If the store has stopped, the node stops too, so no reply is needed.
                    if !matches!(answer, Err(StoreError::Stopped)) {
                        me.do_send(LookedUp { asked: jobs, answer });
                    }
                });
            }
            Effect::NotifyFinished { node, jobs } => {
                if let Some(Recipients { hints, .. }) = &self.recipients {
                    hints.send(&node, DatagramBody::Finished { jobs });
                }
            }
            Effect::NotifyCancelled { node } => {
                let Some(Recipients { cancelled, hints, .. }) = &self.recipients else { return };
                if self.me.as_ref() == Some(&node) {
                    cancelled.do_send(JobCancelled);
                } else {
                    hints.send(&node, DatagramBody::Cancelled);
                }
            }
            Effect::Relay(to, hint) => {
                if let Some(Recipients { hints, .. }) = &self.recipients {
                    hints.relay(RelayHint::Hint(to, hint));
                }
            }
            Effect::FindAbandoned => {
                let closed = self.waiters.extract_if(|_, waiter| waiter.is_closed());
                let gave_up = closed.map(|(id, _)| id).collect();
                self.input(Input::Abandoned(gave_up), ctx);
            }
        }
    }
}

node_actor!(ResultCollector);

impl Actor for ResultCollector {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.dispatch(ctx);
    }
}

/// A response future that is dropped as soon as its caller stops waiting.
pub struct WhileAwaited<T>(LocalBoxFuture<'static, T>);

impl<M: Message> MessageResponse<ResultCollector, M> for WhileAwaited<M::Result> {
    fn handle(
        self,
        _: &mut FairContext<ResultCollector>,
        caller: Option<OneshotSender<M::Result>>,
    ) {
        let Some(mut caller) = caller else { return };
        spawn(async move {
            tokio::select! {
                biased;
                // Sending fails if the caller has just given up, which is harmless.
                answer = self.0 => drop(caller.send(answer)),
                () = caller.closed() => {}
            }
        });
    }
}

impl Handler<Await> for ResultCollector {
    type Result = WhileAwaited<Result<Recorded, OutcomeError>>;

    fn handle(&mut self, Await(job): Await, ctx: &mut Self::Context) -> Self::Result {
        let age = Duration::from_millis(unix_ms().abs_diff(job.unix_ms()));
        WhileAwaited(Box::pin(self.outcome_of(job, age < EARLY_LOOKUP_TICK, ctx)))
    }
}

impl Handler<AwaitWithin> for ResultCollector {
    type Result = WhileAwaited<Result<Option<Recorded>, OutcomeError>>;

    fn handle(&mut self, within: AwaitWithin, ctx: &mut Self::Context) -> Self::Result {
        let AwaitWithin(job, limit) = within;
        let outcome = actix_rt::time::timeout(limit, self.outcome_of(job, false, ctx));
        WhileAwaited(Box::pin(async move {
            outcome.await.map_or(Ok(None), |recorded| recorded.map(Some))
        }))
    }
}

impl Handler<CancelJobs> for ResultCollector {
    type Result = SpawnedResponse<StoreResult<Vec<JobId>>>;

    fn handle(&mut self, CancelJobs(jobs): CancelJobs, ctx: &mut Self::Context) -> Self::Result {
        let Some(Recipients { cancel, .. }) = &self.recipients else {
            return SpawnedResponse::new(async { Ok(Vec::new()) });
        };
        let (cancel, me) = (cancel.call(Cancel { jobs }), ctx.address());
        SpawnedResponse::new(async move {
            let cancelled = cancel.await?;
            let running = cancelled.running.iter().map(|(job, _)| job);
            let jobs = cancelled.ended.iter().chain(running).copied().collect();
            me.do_send(StoreCancelled(cancelled));
            Ok(jobs)
        })
    }
}

impl Handler<StoreCancelled> for ResultCollector {
    type Result = ();

    fn handle(&mut self, StoreCancelled(cancelled): StoreCancelled, ctx: &mut Self::Context) {
        if let Some(live) = &self.live {
            cancelled.ended.iter().for_each(|job| JobAnnouncement::Changed.announce(live, *job));
        }
        self.input(Input::Cancelled(cancelled), ctx);
    }
}

impl Handler<LookedUp> for ResultCollector {
    type Result = ();

    fn handle(&mut self, LookedUp { asked, answer }: LookedUp, ctx: &mut Self::Context) {
        if let Err(error) = &answer
            && !log_if_gone(error)
        {
            tracing::warn!(
                %error,
                runbook = "docs/runbook/stores.md#store-fails",
                "failed to look up job outcomes; will retry",
            );
        }
        self.input(Input::LookedUp { asked, answer }, ctx);
    }
}

impl Handler<EndedElsewhere> for ResultCollector {
    type Result = ();

    fn handle(&mut self, EndedElsewhere { jobs }: EndedElsewhere, ctx: &mut Self::Context) {
        self.input(Input::EndedElsewhere(jobs), ctx);
    }
}

impl Handler<Watched> for ResultCollector {
    type Result = ();

    fn handle(&mut self, Watched { by, jobs }: Watched, ctx: &mut Self::Context) {
        self.input(Input::Watched(by, jobs), ctx);
    }
}

impl Handler<JobEvent> for ResultCollector {
    type Result = ();

    fn handle(&mut self, event: JobEvent, ctx: &mut Self::Context) {
        Handler::<JobEvents>::handle(self, JobEvents(vec![event]), ctx);
    }
}

impl Handler<JobEvents> for ResultCollector {
    type Result = ();

    fn handle(&mut self, JobEvents(events): JobEvents, ctx: &mut Self::Context) {
        for event in &events {
            self.announce(event);
            self.emit(event, ctx);
        }
        self.inputs(events.into_iter().filter_map(outcome), ctx);
    }
}

impl Handler<MessageEvents> for ResultCollector {
    type Result = ();

    fn handle(&mut self, MessageEvents(events): MessageEvents, ctx: &mut Self::Context) {
        for (event, _) in &events {
            self.announce(event);
            self.emit(event, ctx);
        }
        let awaited = events.into_iter().filter(|(_, is_awaited)| *is_awaited);
        self.inputs(awaited.filter_map(|(event, _)| outcome(event)), ctx);
    }
}

fn outcome(event: JobEvent) -> Option<Input> {
    let JobEvent::Ended { job, origin, recorded, .. } = event else { return None };
    Some(Input::Ended { job, origin, recorded: recorded? })
}

impl Publisher for ResultCollector {
    type Event = JobEvent;
    type Snapshot = MetricsSnapshot;

    fn subscribers(&mut self) -> &mut Subscribers<JobEvent, MetricsSnapshot> {
        &mut self.subscribers
    }

    fn snapshot(&self) -> MetricsSnapshot {
        self.metrics.snapshot()
    }
}

impl Handler<SubscribeJobs> for ResultCollector {
    type Result = ();

    fn handle(&mut self, subscribe: SubscribeJobs, ctx: &mut Self::Context) {
        self.subscribe(subscribe, ctx);
    }
}

#[cfg(target_os = "linux")]
impl Handler<ExpectPass> for ResultCollector {
    type Result = ();

    fn handle(&mut self, expected: ExpectPass, _: &mut Self::Context) {
        self.passes.expect_one(expected);
    }
}

#[cfg(target_os = "linux")]
impl Handler<ExpectPasses> for ResultCollector {
    type Result = ();

    fn handle(&mut self, expected: ExpectPasses, _: &mut Self::Context) {
        self.passes.expect_many(expected);
    }
}

#[cfg(target_os = "linux")]
impl Handler<Completed> for ResultCollector {
    type Result = ();

    fn handle(&mut self, Completed(ends): Completed, _: &mut Self::Context) {
        for end in ends {
            self.passes.deliver(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use arc_swap::ArcSwap;
    use meshwork_protocol::id::{Generation, StoreId};
    use meshwork_protocol::time::Instant;
    use meshwork_protocol::wire::mesh_identity::MeshIdentity;

    use super::*;
    use crate::membership::member_table::MemberTable;
    use crate::runtime::fair::StartFair;
    use crate::runtime::identity::Lease;

    /// An actor that accepts every message and never replies.
    struct Silent;

    impl Actor for Silent {
        type Context = FairContext<Self>;
    }

    impl<M: Message> Handler<M> for Silent {
        type Result = ResponseFuture<M::Result>;

        fn handle(&mut self, _: M, _: &mut Self::Context) -> Self::Result {
            Box::pin(std::future::pending())
        }
    }

    /// Removes abandoned waiters, and returns the number that remain.
    #[derive(Message)]
    #[rtype(result = "usize")]
    struct CountWaiters;

    impl Handler<CountWaiters> for ResultCollector {
        type Result = usize;

        fn handle(&mut self, _: CountWaiters, ctx: &mut Self::Context) -> usize {
            self.carry(Effect::FindAbandoned, ctx);
            self.waiters.len()
        }
    }

    /// Starts a collector whose store never replies.
    fn collector() -> Addr<ResultCollector> {
        let mesh = MeshIdentity::new("mesh", StoreId(1), 150);
        let (node, gossip) = (NodeId::new("node").unwrap(), ([127, 0, 0, 1], 1).into());
        let lease = Lease { generation: Generation(1), deadline: Instant::FAR_FUTURE };
        let identity = Identity::new(mesh, node, Default::default(), gossip, lease);
        let (identity, metrics) = (Arc::new(identity), Arc::<Metrics>::default());
        let silent = Silent.start_fair().into_addr();
        let table = Arc::new(ArcSwap::from_pointee(MemberTable::default()));
        let (transmit, relay) = (silent.clone().recipient(), silent.clone().recipient());
        let recipients = Recipients {
            lookup: StoreRecipient::through(silent.clone()),
            cancel: StoreRecipient::through(silent.clone()),
            cancelled: silent.recipient(),
            hints: Hints::new(identity.clone(), metrics.clone(), table, transmit, relay),
        };
        ResultCollector::new(&identity, metrics, recipients).start_fair().into_addr()
    }

    #[test_macros::actix]
    async fn abandoned_waiter_is_removed() {
        let collector = collector();
        let waits = collector.send(Await(JobId::new()));
        let waits_within = collector.send(AwaitWithin(JobId::new(), Duration::from_secs(3_600)));
        assert_eq!(collector.send(CountWaiters).await.unwrap(), 2);
        drop((waits, waits_within));
        while collector.send(CountWaiters).await.unwrap() > 0 {}
    }
}
