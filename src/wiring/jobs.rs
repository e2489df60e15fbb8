//! Connects and starts the actors that queue, run and steal jobs.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use meshwork_actors::jobs::attempt::Polling;
use meshwork_actors::jobs::deque_owner::{self, DequeOwner, UnreadyHandlers};
use meshwork_actors::jobs::hooks::Hooks;
use meshwork_actors::jobs::lease_keeper::{self, LeaseKeeper};
use meshwork_actors::jobs::messages::Answered;
use meshwork_actors::jobs::result_collector::{self, ResultCollector};
use meshwork_actors::jobs::runner::{Extensions, Handlers};
use meshwork_actors::jobs::steal_listener::{self, StealListener};
use meshwork_actors::jobs::stealer::{self, Stealer};
use meshwork_actors::jobs::tenant_executor::{self, TenantExecutor};
use meshwork_actors::jobs::tenant_shard::{self, TenantShard};
use meshwork_actors::membership::hints::Hints;
use meshwork_actors::membership::messages::Transmit;
use meshwork_actors::runtime::start::{DeathReporter, RunningActor};
use meshwork_actors::runtime::weights::TenantWeights;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::notices::Notices;
use meshwork_actors::transport::channel::Endpoint;
use meshwork_protocol::dispatch::deque::Dispatcher;
use meshwork_protocol::dispatch::lease::LeaseHolder;
use meshwork_protocol::dispatch::steal::{RateLimit, Thief};
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::sort::CollectOrdered;

use crate::setup::placement::Arbiters;
use crate::wiring::record::{STORE, Wiring};
use crate::wiring::shared::Shared;
use crate::wiring::unstarted::{self, UnstartedNode};

/// The recipients of each job actor.
pub(super) struct Recipients {
    lease_keeper: lease_keeper::Recipients,
    collector: result_collector::Recipients,
    deque: deque_owner::Recipients,
    stealer: stealer::Recipients,
    listener: steal_listener::Recipients,
    executor: tenant_executor::Recipients,
    /// The recipient that every shard reports to.
    shards: Recipient<Answered>,
}

impl Recipients {
    /// Creates the recipients. If `steals` is set, the deque owner can request work from the
    /// stealer.
    pub(super) fn new(
        w: &mut Wiring,
        to: &UnstartedNode,
        shared: &Shared,
        store: &StoreHandle,
        transmit: &Recipient<Transmit>,
        steals: bool,
    ) -> Self {
        let UnstartedNode { overseer, membership, jobs, durable, .. } = to;
        let hints = |w: &mut Wiring, from| {
            let transmit = w.given(from, membership.socket.name(), transmit);
            Hints::new(
                w.reads(from, &shared.identity),
                w.writes(from, &shared.metrics),
                w.reads(from, &shared.table),
                transmit,
                w.recipient(from, &to.relay),
            )
        };
        Self {
            lease_keeper: lease_keeper::Recipients {
                store: lease_keeper::StoreRecipients {
                    renew: w.given("LeaseKeeper", STORE, &store.renew),
                    leases: w.given("LeaseKeeper", STORE, &store.leases),
                    reap: w.given("LeaseKeeper", STORE, &store.reap),
                    claims_of: w.given("LeaseKeeper", STORE, &store.claims_of),
                    readopt: w.given("LeaseKeeper", STORE, &store.readopt),
                    release: w.given("LeaseKeeper", STORE, &store.release),
                    finish: w.given("LeaseKeeper", STORE, &store.finish),
                    register: w.given("LeaseKeeper", STORE, &store.register),
                    list_weights: w.given("LeaseKeeper", STORE, &store.list_weights),
                },
                cancel: [
                    w.recipient("LeaseKeeper", &jobs.executor),
                    w.recipient("LeaseKeeper", &durable.host),
                ],
                cancelled: [
                    w.recipient("LeaseKeeper", &jobs.executor),
                    w.recipient("LeaseKeeper", &durable.host),
                ],
                clear: w.recipient("LeaseKeeper", &jobs.deque),
                audit: [
                    w.recipient("LeaseKeeper", &jobs.deque),
                    w.recipient("LeaseKeeper", &jobs.executor),
                    w.recipient("LeaseKeeper", &durable.host),
                ],
                disown: w.recipient("LeaseKeeper", &jobs.executor),
                push: w.recipient("LeaseKeeper", &jobs.deque),
                forget: w.recipient("LeaseKeeper", &jobs.stealer),
                generation: w.recipient("LeaseKeeper", &membership.members),
                listed: w.recipient("LeaseKeeper", &membership.members),
                notices: w.recipient("LeaseKeeper", overseer),
                events: w.recipient("LeaseKeeper", &jobs.collector),
                nudged: w.recipient("LeaseKeeper", &jobs.deque),
                links: [
                    w.recipient("LeaseKeeper", &membership.ring_keeper),
                    w.recipient("LeaseKeeper", &jobs.deque),
                ],
                weights: [
                    w.recipient("LeaseKeeper", &jobs.deque),
                    w.recipient("LeaseKeeper", &durable.host),
                ],
                hints: hints(w, "LeaseKeeper"),
            },
            collector: result_collector::Recipients {
                lookup: w.given("ResultCollector", STORE, &store.lookup),
                cancel: w.given("ResultCollector", STORE, &store.cancel),
                cancelled: w.recipient("ResultCollector", &jobs.lease_keeper),
                hints: hints(w, "ResultCollector"),
            },
            deque: deque_owner::Recipients {
                store: deque_owner::StoreRecipients {
                    insert: w.given("DequeOwner", STORE, &store.insert),
                    identities: w.given("DequeOwner", STORE, &store.identities),
                    save_step: w.given("DequeOwner", STORE, &store.save_step),
                    claim: w.given("DequeOwner", STORE, &store.claim_and_report),
                    finish_and_claim: w.given("DequeOwner", STORE, &store.finish_and_claim),
                    signal: w.given("DequeOwner", STORE, &store.signal),
                    signal_and_claim: w.given("DequeOwner", STORE, &store.signal_and_claim),
                    route: w.given("DequeOwner", STORE, &store.route),
                    next_due: w.given("DequeOwner", STORE, &store.next_due),
                    retake: w.given("DequeOwner", STORE, &store.retake),
                    release: w.given("DequeOwner", STORE, &store.release),
                    handlers_of: w.given("DequeOwner", STORE, &store.handlers_of),
                    unserved: w.given("DequeOwner", STORE, &store.unserved),
                    leases: w.given("DequeOwner", STORE, &store.leases),
                },
                run: w.recipient("DequeOwner", &jobs.executor),
                finished: w.recipient("DequeOwner", &jobs.executor),
                find_work: steals.then(|| w.recipient("DequeOwner", &jobs.stealer)),
                events: w.recipient("DequeOwner", &jobs.collector),
                failed: w.recipient("DequeOwner", &jobs.lease_keeper),
                host_events: w.recipient("DequeOwner", &durable.host),
                hints: hints(w, "DequeOwner"),
            },
            stealer: stealer::Recipients {
                store: stealer::StoreRecipients {
                    transfer: w.given("Stealer", STORE, &store.transfer),
                    claims_of: w.given("Stealer", STORE, &store.claims_of),
                },
                push: w.recipient("Stealer", &jobs.deque),
                release: w.recipient("Stealer", &jobs.deque),
                acquire: w.recipient("Stealer", &jobs.deque),
                low_water: w.recipient("Stealer", &jobs.deque),
                events: w.recipient("Stealer", &jobs.collector),
                failed: w.recipient("Stealer", &jobs.lease_keeper),
                links: w.recipient("Stealer", &jobs.lease_keeper),
            },
            listener: steal_listener::Recipients {
                surrender: w.recipient("StealListener", &jobs.deque),
                settle: w.recipient("StealListener", &jobs.deque),
                attach: w.recipient("StealListener", &to.courier),
            },
            executor: tenant_executor::Recipients {
                store: tenant_executor::StoreRecipients {
                    start: w.given("TenantExecutor", STORE, &store.start),
                    finish: w.given("TenantExecutor", STORE, &store.finish),
                    release: w.given("TenantExecutor", STORE, &store.release),
                    unstart: w.given("TenantExecutor", STORE, &store.unstart),
                },
                reports: w.recipient("TenantExecutor", &jobs.deque),
                events: w.recipient("TenantExecutor", &jobs.collector),
                shards: w
                    .recipients("TenantExecutor", &jobs.shards)
                    .into_iter()
                    .map(|begin| (begin, w.reads("TenantExecutor", &Arc::<Polling>::default())))
                    .collect(),
            },
            shards: w.recipient("TenantShard", &jobs.executor),
        }
    }
}

/// The state machines that the job actors drive.
pub(crate) struct JobMachines {
    pub(crate) dispatcher: Dispatcher,
    pub(crate) thief: Thief,
    /// The limit on each thief's steal requests.
    pub(crate) rate_limit: RateLimit,
    /// The lease state machine, which starts with the lease that the registration granted.
    pub(crate) leases: LeaseHolder,
}

/// The settings and resources of the job actors.
pub(crate) struct Setup {
    /// The number of handlers that run concurrently. With 0, the node runs none.
    pub(crate) slots: usize,
    /// The number of threads for blocking handlers.
    pub(crate) threads: usize,
    /// Whether the node steals jobs and lets other nodes steal from it.
    pub(crate) stealing: bool,
    /// The listener for connections from thieves.
    pub(crate) steal: TcpListener,
    pub(crate) handlers: Arc<Handlers>,
    /// The hooks that are called for each attempt.
    pub(crate) hooks: Hooks,
    /// The node's handlers, with the defaults of their jobs.
    pub(crate) registered: HandlerSet,
    /// The handlers whose jobs a test runs on behalf of this node.
    pub(crate) run_by_test: HandlerSet,
    pub(crate) extensions: Extensions,
    pub(crate) weights: Arc<TenantWeights>,
    /// Time that a handler has to return once its job is cancelled.
    pub(crate) cancel_grace: Duration,
    /// The store's notices about jobs that were enqueued without a node.
    pub(crate) notices: Option<Notices>,
    /// The handlers that currently lack a database connection or a worker, or `None` if no handler needs one.
    pub(crate) unready: Option<UnreadyHandlers>,
}

/// The job actors, connected but not yet started.
pub(super) struct JobWiring {
    pub(super) unstarted: unstarted::UnstartedJobs,
    pub(super) recipients: Recipients,
    pub(super) machines: JobMachines,
    pub(super) setup: Setup,
}

impl JobWiring {
    /// Starts the job actors, beginning with the deque owner and the collector, to which the others
    /// send messages. `before_handlers` then starts any other actors that handlers need.
    ///
    /// Returns the result of `before_handlers`, and the lease keeper. The lease keeper is not added
    /// to `running`, because it must stop first.
    pub(super) fn start<T>(
        self,
        w: &mut Wiring,
        arbiters: &Arbiters,
        deaths: &DeathReporter,
        shared: &Shared,
        running: &mut Vec<RunningActor>,
        before_handlers: impl FnOnce(&mut Vec<RunningActor>) -> T,
    ) -> (T, RunningActor) {
        let Self { unstarted, recipients, machines, setup } = self;
        let (control, work) = (&arbiters.control, &arbiters.work);
        let rules =
            setup.handlers.iter().filter_map(|(name, it)| Some((name.clone(), it.chunk_rule()?)));
        let dispatcher = machines.dispatcher.with_chunks(rules.collect_ordered());
        running.push(unstarted.deque.start(work, deaths, {
            let setup = deque_owner::Setup {
                identity: w.reads("DequeOwner", &shared.identity),
                metrics: w.writes("DequeOwner", &shared.metrics),
                load: w.writes("DequeOwner", &shared.load),
                flows: w.writes("DequeOwner", &shared.flows),
                ring: w.reads("DequeOwner", &shared.ring),
                table: w.reads("DequeOwner", &shared.table),
                registered: setup.registered,
                run_by_test: setup.run_by_test,
                notices: setup.notices,
                unready: setup.unready,
            };
            move |_| DequeOwner::new(dispatcher, setup, recipients.deque)
        }));
        running.push(unstarted.collector.start(work, deaths, {
            let identity = w.reads("ResultCollector", &shared.identity);
            let metrics = w.writes("ResultCollector", &shared.metrics);
            let live = shared.live.clone();
            move |_| ResultCollector::new(&identity, metrics, recipients.collector).announcing(live)
        }));
        let started = before_handlers(running);
        let shards = unstarted.shards.into_iter().zip(&arbiters.tenants).enumerate();
        for (shard, (unstarted, arbiter)) in shards {
            let polling = &recipients.executor.shards[shard].1;
            let setup = tenant_shard::Setup {
                shard,
                identity: w.reads("TenantShard", &shared.identity),
                metrics: w.writes("TenantShard", &shared.metrics),
                polling: w.writes("TenantShard", polling),
                handlers: setup.handlers.clone(),
                hooks: setup.hooks.clone(),
                weights: w.reads("TenantShard", &shared.weights),
                cancel_grace: setup.cancel_grace,
            };
            let answered = recipients.shards.clone();
            running.push(unstarted.start(arbiter, deaths, |_| TenantShard::new(setup, answered)));
        }
        running.push(unstarted.executor.start(work, deaths, {
            let setup = tenant_executor::Setup {
                identity: w.reads("TenantExecutor", &shared.identity),
                metrics: w.writes("TenantExecutor", &shared.metrics),
                load: w.writes("TenantExecutor", &shared.load),
                handlers: setup.handlers,
                extensions: setup.extensions,
                slots: setup.slots,
                threads: setup.threads,
            };
            move |_| TenantExecutor::new(setup, recipients.executor)
        }));
        running.push(unstarted.stealer.start(work, deaths, {
            let setup = stealer::Setup {
                endpoint: Endpoint {
                    identity: w.reads("Stealer", &shared.identity),
                    keyring: w.reads("Stealer", &shared.keyring),
                    linker: Some(w.writes("Stealer", &shared.linker)),
                    metrics: w.writes("Stealer", &shared.metrics),
                },
                load: w.reads("Stealer", &shared.load),
                connector: shared.connector.clone(),
            };
            move |_| Stealer::new(machines.thief, setup, recipients.stealer)
        }));
        running.push(unstarted.listener.start(work, deaths, {
            let endpoint = Endpoint {
                identity: w.reads("StealListener", &shared.identity),
                keyring: w.reads("StealListener", &shared.keyring),
                linker: Some(w.writes("StealListener", &shared.linker)),
                metrics: w.writes("StealListener", &shared.metrics),
            };
            let table = w.reads("StealListener", &shared.table);
            let Setup { steal, stealing, .. } = setup;
            let (limit, recipients) = (machines.rate_limit, recipients.listener);
            let is_encrypted = shared.payload_keys.is_some();
            move |_| {
                StealListener::new(endpoint, table, steal, limit, stealing, recipients)
                    .encrypted(is_encrypted)
            }
        }));
        let lease_keeper = unstarted.lease_keeper.start(control, deaths, {
            let setup = lease_keeper::Setup {
                identity: w.writes("LeaseKeeper", &shared.identity),
                metrics: w.writes("LeaseKeeper", &shared.metrics),
                load: w.reads("LeaseKeeper", &shared.load),
                weights: w.writes("LeaseKeeper", &shared.weights),
            };
            move |_| LeaseKeeper::new(machines.leases, setup, recipients.lease_keeper)
        });
        (started, lease_keeper)
    }
}
