//! `LeaseKeeper` renews this node's lease and reaps the expired leases of other nodes.
//!
//! It owns a [`LeaseHolder`], which holds the rules. If it dies, the node stops.
//!
//! It receives its own timer, [`MembershipChanged`] from the membership store, [`RegisterAgain`]
//! from the overseer, [`JobCancelled`] from the gossip socket and the result collector, and
//! [`RequestFailed`] from the deque owner and the stealer. The actors that use the network send it
//! [`LinkObserved`].
//!
//! It sends:
//!
//! - `Renew`, `Leases`, `Reap`, `ClaimsOf`, `Readopt`, `Release`, `Finish`, `Register` and
//!   `ListWeights` to the store;
//! - [`AuditClaims`] and [`PushSorted`] to the deque owner;
//! - [`JobEvent`] to the result collector;
//! - [`Nudged`] to the deque owner, and nudges to peers, when it has requeued jobs;
//! - [`LinksChanged`] to the ring keeper and the deque owner;
//! - [`LeasesListed`] to the membership store;
//! - [`NodeNotice`] to the overseer;
//! - [`CancelClaims`], [`AuditClaims`] and [`DisownClaims`] to the executor;
//! - [`CancelClaims`] and [`AuditClaims`] to the host of actors;
//! - [`WeightsChanged`] to the deque owner and the host of actors;
//! - when the lease is lost, [`CancelAll`] to the executor and the host of actors, [`ClearDeque`]
//!   to the deque owner and [`ForgetSteals`] to the stealer;
//! - when a new generation is registered, [`GenerationChanged`] to the membership store.

use std::collections::HashMap;
use std::sync::Arc;

use crate::runtime::fair::FairContext;
use crate::runtime::start::node_actor;
use crate::runtime::task::{join_few, spawn};
use crate::store::health::StoreHealth;
use actix::prelude::*;
use meshwork_protocol::dispatch::audit::Audit;
use meshwork_protocol::dispatch::deque::JobSource;
use meshwork_protocol::dispatch::lease::{Effect, Input, LeaseHolder};
use meshwork_protocol::fair::StoredWeights;
use meshwork_protocol::id::{Generation, Owner};
use meshwork_protocol::machine::Machine;
use meshwork_protocol::store::limits::weights::ListWeights;
use meshwork_protocol::store::{
    ClaimsOf, Finish, FinishedAttempt, Leases, Readopt, Reap, Reaped, Register, Release, Renew,
    StoreError,
};
use meshwork_protocol::time::Instant;
use meshwork_protocol::wire::datagram::DatagramBody;

use crate::jobs::messages::{
    AuditClaims, CancelAll, CancelClaims, ClearDeque, DisownClaims, ForgetSteals, JobEvent,
    PushSorted, RequestFailed, WeightsChanged,
};
use crate::membership::hints::Hints;
use crate::membership::messages::{
    GenerationChanged, JobCancelled, LeasesListed, LinkObserved, LinksChanged, MembershipChanged,
    Nudged,
};
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::identity::{Identity, Lease};
use crate::runtime::load_cell::LoadCell;
use crate::runtime::messages::{NodeNotice, RegisterAgain};
use crate::runtime::metrics::Metrics;
use crate::runtime::process::have_handlers_ended;
use crate::runtime::weights::TenantWeights;
use crate::store::messages::StoreRecipient;

/// The reply to one of the lease keeper's requests.
#[derive(Message)]
#[rtype(result = "()")]
struct LeaseInput(Input);

/// The store has at least this version of the weights, and the node has yet to read them.
#[derive(Message)]
#[rtype(result = "()")]
struct WeightsOutdated(u64);

/// The recipients of the lease keeper's messages.
pub struct Recipients {
    /// The store.
    pub store: StoreRecipients,
    /// `TenantExecutor` and `ActorHost`.
    pub cancel: [Recipient<CancelAll>; 2],
    /// `TenantExecutor` and `ActorHost`.
    pub cancelled: [Recipient<CancelClaims>; 2],
    /// `DequeOwner`.
    pub clear: Recipient<ClearDeque>,
    /// `DequeOwner`, `TenantExecutor` and `ActorHost`, in this order.
    pub audit: [Recipient<AuditClaims>; 3],
    /// `TenantExecutor`.
    pub disown: Recipient<DisownClaims>,
    /// `DequeOwner`.
    pub push: Recipient<PushSorted>,
    /// `Stealer`.
    pub forget: Recipient<ForgetSteals>,
    /// `MembershipStore`.
    pub generation: Recipient<GenerationChanged>,
    /// `MembershipStore`.
    pub listed: Recipient<LeasesListed>,
    /// `Overseer`.
    pub notices: Recipient<NodeNotice>,
    /// `ResultCollector`.
    pub events: Recipient<JobEvent>,
    /// `DequeOwner`.
    pub nudged: Recipient<Nudged>,
    /// `RingKeeper` and `DequeOwner`.
    pub links: [Recipient<LinksChanged>; 2],
    /// `DequeOwner` and `ActorHost`.
    pub weights: [Recipient<WeightsChanged>; 2],
    /// Other nodes.
    pub hints: Hints,
}

/// The store's recipients, one for each request that the lease keeper sends.
pub struct StoreRecipients {
    /// Renews this node's lease.
    pub renew: StoreRecipient<Renew>,
    /// Lists the leases of other nodes.
    pub leases: StoreRecipient<Leases>,
    /// Reaps expired leases.
    pub reap: StoreRecipient<Reap>,
    /// Lists the claims of a node.
    pub claims_of: StoreRecipient<ClaimsOf>,
    /// Recovers claims that this node is not tracking.
    pub readopt: StoreRecipient<Readopt>,
    /// Ends attempts that the store wrongly shows as running on this node.
    pub finish: StoreRecipient<Finish>,
    /// Releases the unstarted claims of dead members.
    pub release: StoreRecipient<Release>,
    /// Registers the next generation.
    pub register: StoreRecipient<Register>,
    /// Lists the stored weights of tenants.
    pub list_weights: StoreRecipient<ListWeights>,
}

/// The dependencies of a lease keeper.
pub struct Setup {
    /// This node's identity.
    pub identity: Arc<Identity>,
    /// This node's metrics.
    pub metrics: Arc<Metrics>,
    /// The node's load. The lease keeper reads it to learn whether the node has held jobs since the
    /// last check.
    pub load: Arc<LoadCell>,
    /// The weights of tenants.
    pub weights: Arc<TenantWeights>,
}

/// The actor that renews this node's lease and reaps expired leases.
pub struct LeaseKeeper {
    driver: Driver<LeaseHolder>,
    setup: Setup,
    /// The process that holds each lease, according to the latest listing.
    processes: HashMap<Owner, String>,
    /// The last value of [`LoadCell::activity`].
    activity: u64,
    store_health: StoreHealth,
    recipients: Recipients,
}

impl LeaseKeeper {
    /// Creates the actor that drives `holder`.
    pub fn new(holder: LeaseHolder, setup: Setup, recipients: Recipients) -> Self {
        Self {
            driver: Driver::new(holder),
            setup,
            processes: HashMap::new(),
            activity: 0,
            store_health: StoreHealth::default(),
            recipients,
        }
    }

    fn owner(&self, generation: Generation) -> Owner {
        Owner { node: self.setup.identity.node.clone(), generation }
    }

    /// Awaits `answer`, converts it with `input`, and passes the result to the state machine.
    fn forward_reply<F>(
        ctx: &FairContext<Self>,
        answer: F,
        input: impl FnOnce(F::Output) -> Input + 'static,
    ) where
        F: Future + 'static,
    {
        let me = ctx.address();
        spawn(async move {
            let input = input(answer.await);
            me.do_send(LeaseInput(input));
        });
    }

    /// Lists this node's claims in the store, and compares them with the claims that the node's
    /// actors hold. A failed audit is repeated at the next regular time.
    fn audit(&self, generation: Generation, sent_at: Instant, ctx: &FairContext<Self>) {
        let owner = self.owner(generation);
        let list = self.recipients.store.claims_of.call(ClaimsOf { owner });
        let (holders, me) = (self.recipients.audit.clone(), ctx.address());
        spawn(async move {
            let Ok(holdings) = list.await else { return };
            let mut audit = Audit::new(generation, sent_at, holdings);
            for holder in holders {
                let Ok(rest) = holder.send(AuditClaims(audit)).await else { return };
                audit = rest;
            }
            me.do_send(LeaseInput(Input::Audited(audit)));
        });
    }

    fn release_unstarted(&self, owner: Owner, ctx: &FairContext<Self>) {
        let list = self.recipients.store.claims_of.call(ClaimsOf { owner: owner.clone() });
        let (release, metrics) =
            (self.recipients.store.release.clone(), self.setup.metrics.clone());
        let released = async move {
            let claims = list.await.map_or_default(|holdings| holdings.unstarted);
            if claims.is_empty() {
                return 0;
            }
            let jobs = release.call(Release { owner: owner.clone(), claims }).await.unwrap_or(0);
            if jobs > 0 {
                metrics.jobs_requeued.add(jobs);
                tracing::info!(from = %owner, jobs, "released the jobs that a dead node had claimed but not started");
            }
            jobs
        };
        Self::forward_reply(ctx, released, Input::Released);
    }

    /// Updates and logs the store's health from the answer in `input`. Stops the node if the store
    /// is gone.
    fn check_store(&mut self, input: &Input) {
        if let Some(error @ StoreError::Gone(reason)) = input.store_error() {
            self.store_health.failed(self.driver.now(), error);
            self.recipients.notices.do_send(NodeNotice::StoreGone(reason.clone()));
            return;
        }
        match input {
            Input::Renewed { answer: Ok(_), .. } => {
                *self.setup.metrics.unanswered() = None;
                self.store_health.renewed(self.driver.now());
            }
            Input::Renewed { answer: Err(error), .. } => {
                self.store_health.failed(self.driver.now(), error);
            }
            _ => warn_of_failure(input),
        }
    }

    fn report_reaped(&self, from: Owner, reaped: Reaped) {
        let Reaped { buffered, interrupted, dead } = reaped;
        self.setup.metrics.leases_reaped.increment();
        self.setup.metrics.jobs_requeued.add(buffered.len() + interrupted.len());
        self.setup.metrics.jobs_failed.add(dead.len());
        self.setup.metrics.failures.add_unread(&dead);
        self.setup.metrics.add_interrupted(interrupted.iter().chain(&dead));
        tracing::warn!(
            %from,
            buffered = buffered.len(),
            interrupted = interrupted.len(),
            dead = dead.len(),
            runbook = "docs/runbook/nodes.md#jobs-taken-over",
            "reaped the expired lease of a node that stopped renewing it; that node's jobs were \
             released for other nodes to run",
        );
        self.recipients.events.do_send(JobEvent::Requeued { from, buffered, interrupted, dead });
    }
}

impl Carrier for LeaseKeeper {
    type Machine = LeaseHolder;

    fn driver(&mut self) -> &mut Driver<LeaseHolder> {
        &mut self.driver
    }

    fn refresh(&mut self) {
        let activity = self.setup.load.activity();
        if std::mem::replace(&mut self.activity, activity) != activity {
            let now = self.driver.now();
            self.driver.machine_mut().handle(now, Input::Activity);
        }
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        let Setup { identity, metrics, .. } = &self.setup;
        let Recipients { store, cancel, clear, push, forget, .. } = &self.recipients;
        match effect {
            Effect::SetDeadline { generation, deadline } => {
                identity.set_lease(Lease { generation, deadline });
            }
            Effect::Renew { generation, sent_at } => {
                self.setup.metrics.unanswered().get_or_insert_with(std::time::Instant::now);
                let renew = store.renew.call(Renew { owner: self.owner(generation) });
                let notices = self.recipients.notices.clone();
                let (me, known) = (ctx.address(), self.setup.weights.version());
                Self::forward_reply(ctx, renew, move |answer| {
                    if let Ok(renewal) = &answer {
                        if renewal.is_drain_requested {
                            notices.do_send(NodeNotice::DrainRequested);
                        }
                        if renewal.weights_version != known {
                            me.do_send(WeightsOutdated(renewal.weights_version));
                        }
                    }
                    let answer = answer.map(|renewal| renewal.cancelled);
                    Input::Renewed { generation, sent_at, answer }
                });
            }
            Effect::Cancelled(claims) => {
                self.recipients
                    .cancelled
                    .iter()
                    .for_each(|it| it.do_send(CancelClaims(claims.clone())));
            }
            Effect::Lost { reason } => {
                tracing::error!(
                    ?reason,
                    runbook = "docs/runbook/nodes.md#lease-lost",
                    "this node lost its lease; aborting its running jobs and registering again",
                );
                metrics.leases_lost.increment();
            }
            Effect::EndLease => identity.end_lease(),
            Effect::ClearDeque => clear.do_send(ClearDeque),
            Effect::ForgetSteals => forget.do_send(ForgetSteals),
            Effect::CancelHandlers => {
                let cancelled = join_few(&mut cancel.iter().map(|it| it.send(CancelAll)));
                Self::forward_reply(ctx, cancelled, |_| Input::HandlersCancelled);
            }
            Effect::Register { at_least, over } => {
                let (node, gossip) = (identity.node.clone(), Some(identity.gossip()));
                let (over, slots) = (Some(over), identity.slots);
                let handlers = identity.handlers.clone();
                // The previous lease belonged to this process, which is still running.
                let (ended, process) = (false, Some(identity.process.clone()));
                let register = Register {
                    node,
                    at_least,
                    gossip,
                    over,
                    ended,
                    process,
                    slots,
                    handlers,
                    term: Some(self.driver.machine().term()),
                };
                Self::forward_reply(ctx, store.register.call(register), Input::Registered);
            }
            Effect::GenerationChanged(generation) => {
                tracing::info!(%generation, "registered this node in the store and acquired a new lease");
                self.recipients.generation.do_send(GenerationChanged(generation));
            }
            Effect::Yield { to: by } => self.recipients.notices.do_send(NodeNotice::Fenced { by }),
            Effect::Requeued { by, jobs, begun, dead } => {
                metrics.add_interrupted(jobs.iter().rev().take(begun).chain(&dead));
                metrics.jobs_requeued.add(jobs.len());
                metrics.jobs_failed.add(dead.len());
                metrics.failures.add_unread(&dead);
                tracing::warn!(
                    jobs = jobs.len(),
                    dead = dead.len(),
                    runbook = "docs/runbook/nodes.md#jobs-taken-over",
                    "requeued jobs that this node held before it restarted or lost its lease",
                );
                self.recipients.events.do_send(JobEvent::Requeued {
                    from: by,
                    buffered: jobs,
                    interrupted: Vec::new(),
                    dead,
                });
            }
            Effect::ListLeases => {
                Self::forward_reply(ctx, store.leases.call(Leases), Input::Leases);
            }
            Effect::Reap { owner, renewals, ended } => {
                let reap = store.reap.call(Reap { owner: owner.clone(), renewals, ended });
                Self::forward_reply(ctx, reap, move |answer| Input::Reaped { owner, answer });
            }
            Effect::CheckProcess(owner) => {
                if self.processes.get(&owner).is_some_and(|name| have_handlers_ended(name)) {
                    ctx.notify(LeaseInput(Input::Exited(owner)));
                }
            }
            Effect::ReleaseUnstarted(owner) => self.release_unstarted(owner, ctx),
            Effect::Nudge(node, nudge) if node == identity.node => {
                self.recipients.nudged.do_send(Nudged(nudge));
            }
            Effect::Nudge(node, nudge) => self.recipients.hints.send(&node, nudge.into()),
            Effect::Links(links) => {
                tracing::debug!(
                    ?links,
                    "the nodes that are reached only through the store have changed"
                );
                identity.set_links(links.clone());
                self.recipients.links.iter().for_each(|it| it.do_send(LinksChanged(links.clone())));
            }
            Effect::ReportLink(node, report) => {
                self.recipients.hints.send(&node, DatagramBody::Unlinked(report));
            }
            Effect::Reaped { from, reaped } => self.report_reaped(from, reaped),
            Effect::ListClaims { generation, sent_at } => self.audit(generation, sent_at, ctx),
            Effect::Interrupt(ended) => {
                let dying = ended.iter().filter(|(_, end)| end.delay().is_none());
                let dying: Vec<_> = dying.map(|(claim, _)| claim.job).collect();
                let end = |(claim, disposition)| FinishedAttempt { claim, disposition };
                let finish = Finish::new(ended.into_iter().map(end).collect());
                let metrics = metrics.clone();
                Self::forward_reply(ctx, store.finish.call(finish), move |answer| {
                    metrics.failures.add_unread(&dying);
                    Input::Interrupted(answer)
                });
            }
            Effect::Interrupted(jobs) => tracing::warn!(
                jobs,
                runbook = "docs/runbook/stores.md#claims-recovered",
                "the store showed jobs as running on this node that it was not running; their \
                 attempts were recorded as interrupted",
            ),
            Effect::Disown(claims) => {
                tracing::warn!(
                    jobs = claims.len(),
                    runbook = "docs/runbook/stores.md#claims-recovered",
                    "this node is running jobs that the store does not show as its own; \
                     cancelling their handlers",
                );
                self.recipients.disown.do_send(DisownClaims(claims));
            }
            Effect::Readopt { generation, claims } => {
                let owner = self.owner(generation);
                let readopt = store.readopt.call(Readopt { owner, claims });
                Self::forward_reply(ctx, readopt, move |answer| Input::Readopted {
                    generation,
                    answer,
                });
            }
            Effect::Adopt { jobs } => {
                tracing::warn!(
                    jobs = jobs.len(),
                    runbook = "docs/runbook/stores.md#claims-recovered",
                    "recovered jobs that this node had claimed but was not tracking",
                );
                push.do_send(PushSorted { jobs, source: JobSource::Readopted });
            }
        }
    }
}

node_actor!(LeaseKeeper);

impl Actor for LeaseKeeper {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.address().do_send(WeightsOutdated(self.setup.weights.version()));
        self.dispatch(ctx);
    }
}

impl Handler<RegisterAgain> for LeaseKeeper {
    type Result = ();

    fn handle(&mut self, RegisterAgain { at_least }: RegisterAgain, ctx: &mut Self::Context) {
        self.input(Input::RegisterAgain { at_least }, ctx);
    }
}

impl Handler<JobCancelled> for LeaseKeeper {
    type Result = ();

    fn handle(&mut self, _: JobCancelled, ctx: &mut Self::Context) {
        self.input(Input::JobCancelled, ctx);
    }
}

impl Handler<LinkObserved> for LeaseKeeper {
    type Result = ();

    fn handle(&mut self, LinkObserved(observation): LinkObserved, ctx: &mut Self::Context) {
        self.input(Input::Link(observation), ctx);
    }
}

impl Handler<RequestFailed> for LeaseKeeper {
    type Result = ();

    fn handle(&mut self, _: RequestFailed, ctx: &mut Self::Context) {
        self.input(Input::RequestFailed, ctx);
    }
}

impl Handler<MembershipChanged> for LeaseKeeper {
    type Result = ();

    fn handle(&mut self, MembershipChanged(event): MembershipChanged, ctx: &mut Self::Context) {
        self.input(Input::Member(event.member.id, event.member.state), ctx);
    }
}

impl Handler<WeightsOutdated> for LeaseKeeper {
    type Result = ();

    fn handle(&mut self, WeightsOutdated(version): WeightsOutdated, _: &mut Self::Context) {
        let list = self.recipients.store.list_weights.call(ListWeights::ALL);
        let (weights, recipients) = (self.setup.weights.clone(), self.recipients.weights.clone());
        spawn(async move {
            // After a failure, the next renewal reports the version again.
            let Ok(listed) = list.await else { return };
            let stored = StoredWeights::new(version, listed);
            recipients.iter().for_each(|it| it.do_send(WeightsChanged(stored.clone())));
            weights.set(stored);
        });
    }
}

impl Handler<LeaseInput> for LeaseKeeper {
    type Result = ();

    fn handle(&mut self, LeaseInput(input): LeaseInput, ctx: &mut Self::Context) {
        self.check_store(&input);
        if let Input::Leases(Ok(leases)) = &input {
            if leases.iter().any(|row| row.owner.node != self.setup.identity.node) {
                self.setup.identity.note_peer();
            }
            let addresses = leases.iter().filter_map(|row| Some((row.owner.clone(), row.gossip?)));
            self.recipients.listed.do_send(LeasesListed(addresses.collect()));
            let processes = leases.iter().filter_map(|row| Some((&row.owner, row.local_name()?)));
            self.processes =
                processes.map(|(owner, process)| (owner.clone(), process.to_owned())).collect();
        }
        self.input(input, ctx);
    }
}

/// Logs a failed request other than a renewal. The state machine retries it.
fn warn_of_failure(input: &Input) {
    match input {
        // Another process has registered this node's name. The state machine's resulting effect
        // reports that, so nothing is logged here.
        Input::Registered(Err(StoreError::Taken(..))) => {}
        Input::Registered(Err(error)) => {
            tracing::error!(
                %error,
                runbook = "docs/runbook/stores.md#store-fails",
                "failed to register this node in the store and acquire a new lease; retrying",
            );
        }
        Input::Leases(Err(error)) => tracing::warn!(
            %error,
            runbook = "docs/runbook/stores.md#store-fails",
            "failed to list the leases of other nodes; will retry",
        ),
        Input::Reaped { owner, answer: Err(error) } => {
            tracing::warn!(
                %error,
                %owner,
                runbook = "docs/runbook/stores.md#store-fails",
                "failed to requeue the jobs of a node whose lease has expired; will retry",
            );
        }
        Input::Readopted { answer: Err(error), .. } | Input::Interrupted(Err(error)) => {
            tracing::warn!(
                %error,
                runbook = "docs/runbook/stores.md#store-fails",
                "failed to recover jobs that this node had claimed but was not tracking; will retry",
            );
        }
        _ => {}
    }
}
