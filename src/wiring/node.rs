//! Assembles a node in three steps: creates all actor addresses, derives the recipients from them, then
//! starts the actors.

use std::sync::Arc;

use actix::prelude::*;
use arc_swap::ArcSwap;
use meshwork_actors::durable::actor_host::StoreRecipients;
use meshwork_actors::durable::turn_runner::{Codecs, TurnRunner};
use meshwork_actors::jobs::deque_owner::DequeOwner;
use meshwork_actors::jobs::messages::{
    AwaitIdle, CancelAll, CloseDeque, CloseStealer, JobEvent, PauseStarts, PauseStealer,
    ReadExclusions, ReadQuarantined,
};
use meshwork_actors::jobs::result_collector::ResultCollector;
use meshwork_actors::live::handle::Live;
use meshwork_actors::membership::gossip_socket::Bound;
use meshwork_actors::membership::member_table::MemberTable;
use meshwork_actors::membership::membership_store::MembershipStore;
use meshwork_actors::membership::messages::{Leave, ReadRoundTrips, SetKeyring};
use meshwork_actors::membership::ring_keeper::RingKeeper;
use meshwork_actors::output::appender::Appender;
use meshwork_actors::runtime::identity::Identity;
use meshwork_actors::runtime::load_cell::LoadCell;
use meshwork_actors::runtime::metrics::Metrics;
use meshwork_actors::runtime::overseer::{JoinStatus, Overseer, StopReason};
use meshwork_actors::runtime::start::{ActorDeath, DeathReporter, RunningActor};
use meshwork_actors::singletons::messages::{AwaitSingletons, CallSingleton};
use meshwork_actors::store::messages::{Close, StoreHandle, StoreRecipient};
use meshwork_actors::transport::linker::Linker;
use meshwork_protocol::durable::HostConfig;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::store::jobs::retention::requests::{ListEnded, PruneListed};
use meshwork_protocol::store::{
    DeclareLeaseEnd, NoteProgress, Prune, Release, Retire, Shrink, WriteReport,
};
use meshwork_protocol::transport::keyring::Keyring;
use tokio::sync::{mpsc, watch};

use crate::handlers::enqueuer::Enqueuer;
use crate::handlers::store::{NodeFlows, StepStore};
use crate::setup::placement::Arbiters;
use crate::wiring::durable::{self, DurableWiring};
use crate::wiring::jobs::{self, JobWiring};
pub(crate) use crate::wiring::jobs::{JobMachines, Setup as JobSetup};
use crate::wiring::links::Links;
pub(crate) use crate::wiring::membership::MembershipMachines;
use crate::wiring::membership::{self, MembershipWiring};
#[cfg(target_os = "linux")]
use crate::wiring::passes::{self, PassParts, StopWorkers, WiredPasses};
use crate::wiring::record::{STORE, Wiring, WiringRecord};
use crate::wiring::shared::Shared;
use crate::wiring::singletons::Singletons;
use crate::wiring::unstarted::UnstartedNode;
use crate::wiring::{courier, live};

/// The components from which a node is assembled.
pub(crate) struct NodeParts {
    #[cfg(target_os = "linux")]
    pub(crate) passes: Option<PassParts>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) keyring: Keyring,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) store: StoreHandle,
    /// The type name of the store actor, if this node started its own.
    pub(crate) own_store: Option<&'static str>,
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) schema: Arc<str>,
    pub(crate) links: Arc<dyn Links>,
    pub(crate) gossip: Bound,
    /// An empty hash ring.
    pub(crate) ring: HashRing,
    pub(crate) membership: MembershipMachines,
    pub(crate) jobs: JobMachines,
    pub(crate) setup: jobs::Setup,
    pub(crate) host: HostConfig,
    pub(crate) codecs: Arc<Codecs>,
    pub(crate) singletons: Singletons,
    /// The channel on which all actors, including the store, report that they have stopped.
    pub(crate) deaths: DeathReporter,
    pub(crate) reports: mpsc::UnboundedReceiver<ActorDeath>,
}

/// A node's running actors.
pub(crate) struct Wired {
    pub(crate) record: WiringRecord,
    pub(crate) deaths: DeathReporter,
    /// The actors in start order. They are stopped in reverse.
    pub(crate) running: Vec<RunningActor>,
    /// The lease keeper, which is stopped before the actors in `running`.
    pub(crate) lease_keeper: RunningActor,
    pub(crate) drain: DrainRecipients,
    pub(crate) retention: RetentionRecipients,
    pub(crate) progress: ProgressRecipients,
    pub(crate) report: ReportRecipients,
    pub(crate) members: Addr<MembershipStore>,
    pub(crate) round_trips: Recipient<ReadRoundTrips>,
    pub(crate) pause_starts: Recipient<PauseStarts>,
    pub(crate) pause_stealer: Recipient<PauseStealer>,
    pub(crate) set_keyring: Recipient<SetKeyring>,
    pub(crate) keyring: Arc<ArcSwap<Keyring>>,
    pub(crate) ring_keeper: Addr<RingKeeper>,
    pub(crate) deque: Addr<DequeOwner>,
    pub(crate) enqueuer: Enqueuer,
    pub(crate) live: Live,
    pub(crate) appender: Appender,
    /// The actor host's recipients for store requests.
    pub(crate) host_store: StoreRecipients,
    pub(crate) singletons: Recipient<CallSingleton>,
    pub(crate) collector: Addr<ResultCollector>,
    pub(crate) table: Arc<ArcSwap<MemberTable>>,
    pub(crate) ring: Arc<ArcSwap<HashRing>>,
    pub(crate) load: Arc<LoadCell>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) stop: watch::Receiver<Option<StopReason>>,
    pub(crate) seeding: watch::Receiver<JoinStatus>,
    /// Whether an operator has asked the node to drain.
    pub(crate) drain_requested: watch::Receiver<bool>,
    #[cfg(target_os = "linux")]
    pub(crate) passes: Option<WiredPasses>,
}

/// The recipients to which a drain sends its requests.
pub(crate) struct DrainRecipients {
    pub(crate) live: Live,
    pub(crate) close_stealer: Recipient<CloseStealer>,
    pub(crate) close_deque: Recipient<CloseDeque>,
    /// `TenantExecutor` and `ActorHost`.
    pub(crate) await_idle: [Recipient<AwaitIdle>; 2],
    pub(crate) cancel: [Recipient<CancelAll>; 2],
    #[cfg(target_os = "linux")]
    pub(crate) stop_workers: Option<Recipient<StopWorkers>>,
    pub(crate) await_singletons: Recipient<AwaitSingletons>,
    pub(crate) leave: Recipient<Leave>,
    pub(crate) release: StoreRecipient<Release>,
    pub(crate) declare_lease_end: StoreRecipient<DeclareLeaseEnd>,
    pub(crate) retire: StoreRecipient<Retire>,
    /// Closes the store. Used only if this node started it.
    pub(crate) close: Recipient<Close>,
    /// The node's identity, through which the drain ends the lease after the last handler has
    /// finished.
    pub(crate) identity: Arc<Identity>,
}

/// The store recipients of the retention task, and the hash ring that decides which node prunes.
pub(crate) struct RetentionRecipients {
    pub(crate) prune: StoreRecipient<Prune>,
    pub(crate) list: StoreRecipient<ListEnded>,
    pub(crate) delete: StoreRecipient<PruneListed>,
    pub(crate) shrink: StoreRecipient<Shrink>,
    pub(crate) ring: Arc<ArcSwap<HashRing>>,
}

/// The recipients of jobs' progress reports.
pub(crate) struct ProgressRecipients {
    pub(crate) note: StoreRecipient<NoteProgress>,
    pub(crate) events: Recipient<JobEvent>,
}

/// The sources and the recipient of the node's report.
pub(crate) struct ReportRecipients {
    pub(crate) write: StoreRecipient<WriteReport>,
    pub(crate) quarantined: Recipient<ReadQuarantined>,
    pub(crate) exclusions: Recipient<ReadExclusions>,
    pub(crate) table: Arc<ArcSwap<MemberTable>>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) load: Arc<LoadCell>,
    pub(crate) metrics: Arc<Metrics>,
}

/// An error while assembling a node. No actor was started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WireError {
    /// The pass client's thread could not be spawned.
    #[cfg(target_os = "linux")]
    #[error(transparent)]
    Passes(#[from] meshwork_actors::passes::directory::host::JoinError),
}

/// Creates all addresses, then all recipients, and then starts the actors.
pub(crate) fn wire(mut parts: NodeParts, arbiters: &Arbiters) -> Result<Wired, WireError> {
    let mut wiring = Wiring::default();
    let w = &mut wiring;
    if let Some(name) = parts.own_store {
        w.own_store(name);
    }
    let unstarted = UnstartedNode::new(w, arbiters);
    #[cfg(target_os = "linux")]
    let passes = parts
        .passes
        .map(|parts| passes::UnstartedPasses::new(w, parts, &unstarted.jobs.collector))
        .transpose()?;

    let NodeParts { identity, metrics, store, links, deaths, reports, .. } = parts;
    let (live, commands) = Live::channel(w.writes("LiveHub", &metrics));
    let table = Arc::<ArcSwap<MemberTable>>::default();
    let token = identity.process.token.expect("a starting node draws a token");
    let linker = Arc::new(Linker::new(token, store.lease_of.clone()));
    let shared = Shared {
        linker,
        identity,
        metrics,
        keyring: Arc::new(ArcSwap::from_pointee(parts.keyring)),
        load: Arc::default(),
        flows: Arc::default(),
        weights: parts.setup.weights.clone(),
        table,
        ring: Arc::new(ArcSwap::from_pointee(parts.ring)),
        connector: links.connector(),
        live: live.clone(),
        payload_keys: store.payload_keys.clone(),
    };
    let transmit = links.datagrams(unstarted.membership.socket.addr().recipient());
    let steals = parts.setup.stealing;
    let membership = membership::Recipients::new(w, &unstarted, &transmit);
    let jobs = jobs::Recipients::new(w, &unstarted, &shared, &store, &transmit, steals);
    let durable = durable::Recipients::new(w, &unstarted, &shared, &store);
    let host_store = durable.host.store.clone();
    let courier = courier::connect(w, &unstarted, &shared);
    let relay =
        courier::connect_relay(w, &unstarted, &shared, &store, parts.setup.notices.as_mut());
    let hub = live::connect(w, &unstarted, &shared, &store, commands);
    let router = parts.singletons.connect(w, &unstarted, &shared, &store, arbiters);
    let register_again = w.recipient("Overseer", &unstarted.jobs.lease_keeper);
    let drain = DrainRecipients {
        live: live.clone(),
        close_stealer: w.recipient("Drain", &unstarted.jobs.stealer),
        close_deque: w.recipient("Drain", &unstarted.jobs.deque),
        await_idle: [
            w.recipient("Drain", &unstarted.jobs.executor),
            w.recipient("Drain", &unstarted.durable.host),
        ],
        cancel: [
            w.recipient("Drain", &unstarted.jobs.executor),
            w.recipient("Drain", &unstarted.durable.host),
        ],
        #[cfg(target_os = "linux")]
        stop_workers: passes.as_ref().map(|passes| w.recipient("Drain", passes.worker())),
        await_singletons: w.recipient("Drain", &unstarted.singletons),
        leave: w.recipient("Drain", &unstarted.membership.members),
        release: w.given("Drain", STORE, &store.release),
        declare_lease_end: w.given("Drain", STORE, &store.declare_lease_end),
        retire: w.given("Drain", STORE, &store.retire),
        close: w.given("Drain", STORE, &store.close),
        identity: w.writes("Drain", &shared.identity),
    };
    let retention = RetentionRecipients {
        prune: w.given("Retention", STORE, &store.prune),
        list: w.given("Retention", STORE, &store.list_ended),
        delete: w.given("Retention", STORE, &store.prune_listed),
        shrink: w.given("Retention", STORE, &store.shrink),
        ring: w.reads("Retention", &shared.ring),
    };
    let progress = ProgressRecipients {
        note: w.given("Progress", STORE, &store.progress),
        events: w.recipient("Progress", &unstarted.jobs.collector),
    };
    let report = ReportRecipients {
        write: w.given("Report", STORE, &store.write_report),
        quarantined: w.recipient("Report", &unstarted.jobs.deque),
        exclusions: w.recipient("Report", &unstarted.jobs.deque),
        identity: w.reads("Report", &shared.identity),
        table: w.reads("Report", &shared.table),
        load: w.reads("Report", &shared.load),
        metrics: w.writes("Report", &shared.metrics),
    };

    let (members, ring_keeper) =
        (unstarted.membership.members.addr(), unstarted.membership.ring_keeper.addr());
    let round_trips = unstarted.membership.prober.addr().recipient();
    let pause_starts = unstarted.jobs.executor.addr().recipient();
    let pause_stealer = unstarted.jobs.stealer.addr().recipient();
    let singletons = unstarted.singletons.addr().recipient();
    let set_keyring = unstarted.membership.socket.addr().recipient();
    let (deque, collector) = (unstarted.jobs.deque.addr(), unstarted.jobs.collector.addr());
    let enqueuer = Enqueuer {
        deque: deque.clone(),
        host: unstarted.durable.host.addr().recipient(),
        prerequisites: store.prerequisites.clone(),
        identities: store.identities.clone(),
        costs: store.check_costs.clone(),
        identity: shared.identity.clone(),
        ring: shared.ring.clone(),
        registered: parts.setup.registered.clone(),
        #[cfg(feature = "postgres-no-provider")]
        schema: parts.schema,
        #[cfg(feature = "postgres-no-provider")]
        payload_keys: store.payload_keys.clone(),
    };
    // Add the handlers' extensions before any actor starts, because handlers may run before `start`
    // returns.
    let extensions = parts.setup.extensions.with(enqueuer.clone()).with(StepStore::of(&store));
    let flows = NodeFlows {
        deque: StoreRecipient::through(deque.clone()),
        identity: w.reads("TenantShard", &shared.identity),
        metrics: shared.metrics.clone(),
        cache: w.writes("TenantShard", &shared.flows),
    };
    let extensions = extensions.with(flows);
    let (appender, appends) =
        Appender::new(store.append_output.clone(), live.clone(), shared.metrics.clone());
    arbiters.work.spawn(appends);
    let extensions = extensions.with(live.clone()).with(appender.clone());
    let (stop_sender, stop) = watch::channel(None);
    let (seeding_sender, seeding) = watch::channel(JoinStatus::default());
    let (drain_sender, drain_requested) = watch::channel(false);
    let mut running = Vec::new();
    running.push(unstarted.overseer.start(&arbiters.control, &deaths, move |_| {
        Overseer::new(stop_sender, seeding_sender, drain_sender, reports, register_again)
    }));
    running.push(unstarted.courier.start(&arbiters.work, &deaths, courier));
    running.push(unstarted.relay.start(&arbiters.work, &deaths, relay));
    running.push(unstarted.live.start(&arbiters.work, &deaths, hub));
    let durable = DurableWiring {
        unstarted: unstarted.durable,
        recipients: durable,
        config: parts.host,
        runner: TurnRunner {
            node: shared.identity.node.clone(),
            codecs: parts.codecs,
            handlers: parts.setup.handlers.clone(),
            hooks: parts.setup.hooks.clone(),
            extensions: extensions.clone(),
            cancel_grace: parts.setup.cancel_grace,
        },
        registered: parts.setup.registered.clone(),
    };
    let jobs = JobWiring {
        unstarted: unstarted.jobs,
        recipients: jobs,
        machines: parts.jobs,
        setup: jobs::Setup { extensions, ..parts.setup },
    };
    #[cfg(target_os = "linux")]
    let start_passes = |running: &mut Vec<RunningActor>| {
        passes.map(|passes| passes.start(arbiters, &deaths, running))
    };
    #[cfg(not(target_os = "linux"))]
    let start_passes = |_: &mut Vec<RunningActor>| ();
    #[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "passes need Linux"))]
    let (passes, lease_keeper) =
        jobs.start(w, arbiters, &deaths, &shared, &mut running, start_passes);
    durable.start(w, arbiters, &deaths, &shared, &mut running);
    running.push(unstarted.singletons.start(&arbiters.work, &deaths, router));
    let membership = MembershipWiring {
        unstarted: unstarted.membership,
        recipients: membership,
        machines: parts.membership,
        bound: parts.gossip,
    };
    membership.start(w, &arbiters.control, &deaths, &shared, &mut running);

    let Shared { keyring, metrics, load, table, ring, .. } = shared;
    Ok(Wired {
        record: wiring.into_record(),
        deaths,
        running,
        lease_keeper,
        drain,
        retention,
        progress,
        report,
        members,
        round_trips,
        pause_starts,
        pause_stealer,
        set_keyring,
        keyring,
        ring_keeper,
        deque,
        enqueuer,
        live,
        appender,
        host_store,
        singletons,
        collector,
        table,
        ring,
        load,
        metrics,
        stop,
        seeding,
        drain_requested,
        #[cfg(target_os = "linux")]
        passes,
    })
}
