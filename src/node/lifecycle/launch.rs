//! Runs the steps of startup in order, from a configuration to running actors. A failed step releases
//! what the earlier steps acquired.

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::setup::config::ConfigError;
use meshwork_actors::admin::Admin;
use meshwork_actors::durable::actor_host::StoreRecipients;
use meshwork_actors::durable::turn_runner::Codecs;
use meshwork_actors::jobs::deque_owner::UnreadyHandlers;
use meshwork_actors::jobs::hooks::Hook;
use meshwork_actors::jobs::runner::{Extensions, Handlers};
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::fair::BlockingPool;
use meshwork_actors::runtime::identity::{Identity, Lease};
use meshwork_actors::runtime::metrics::Metrics;
use meshwork_actors::runtime::overseer::StopReason;
use meshwork_actors::runtime::process;
use meshwork_actors::runtime::start::{DeathReporter, RunningActor};
use meshwork_actors::runtime::weights::TenantWeights;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::notices::Notices;
#[cfg(feature = "postgres-no-provider")]
use meshwork_actors::store::postgres::{Transactions, keep_connected};
use meshwork_protocol::dispatch::lease::LeaseHolder;
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::durable::HostConfig;
use meshwork_protocol::fair::Sharing;
use meshwork_protocol::id::Owner;
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::store::jobs::retention::Pruner;
use meshwork_protocol::store::jobs::retention::policy::DeclaredPeriods;
use meshwork_protocol::store::limits::changes::resolve_defaults;
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::store::{Retire, SetLimit};
use meshwork_protocol::time::Instant;
use tokio::sync::{mpsc, watch};

use crate::handlers::blocking::Threads;
use crate::handlers::late::LateData;
#[cfg(target_os = "linux")]
use crate::handlers::options::JobOptions;
use crate::handlers::progress::ProgressBoard;
use crate::handlers::serial_chunks;
use crate::handlers::shutdown::ShutdownRequested;
use crate::handlers::store::HasEphemeralStore;
use crate::node::lifecycle::error::StartError;
use crate::node::lifecycle::registrations::{
    HandlerRegistration, RegisteredHandlers, Registrations,
};
use crate::node::lifecycle::start::{self, OpenedStore, Ports, StartupWait};
use crate::node::lifecycle::{machines, system};
use crate::node::tasks::retention;
#[cfg(target_os = "linux")]
use crate::passes::{PassWorkers, Passes, PassesBuilder, WorkerRunner};
use crate::setup::config::Config;
#[cfg(target_os = "linux")]
use crate::setup::config::PassSettings;
use crate::setup::config::check::check;
use crate::setup::config::keys::Exposure;
use crate::setup::placement::{Arbiters, Placement};
use crate::wiring::links::{DirectLinks, Links};
use crate::wiring::node::{JobSetup, NodeParts, Wired, wire};
#[cfg(target_os = "linux")]
use crate::wiring::passes::PassParts;
use crate::wiring::singletons::{SingletonDefinition, Singletons};

/// The code and values that the embedding program supplies, as opposed to its settings.
pub(crate) struct AppParts {
    pub(crate) placement: Placement,
    pub(crate) waiting: StartupWait,
    pub(crate) links: Arc<dyn Links>,
    pub(crate) data: HashMap<TypeId, Arc<dyn Any + Send + Sync>>,
    pub(crate) handlers: Registrations,
    /// Whether a `TestMesh` runs the handlers in place of the node.
    pub(crate) is_under_test: bool,
    pub(crate) hooks: Vec<Box<dyn Hook>>,
    pub(crate) singletons: BTreeMap<String, SingletonDefinition>,
    /// Blocking handlers, which can be registered only once their thread pool exists.
    pub(crate) blocking: Vec<Box<dyn FnOnce(Threads) -> HandlerRegistration + Send>>,
    /// The defaults of mesh-wide limits.
    pub(crate) limits: Vec<(LimitTarget, Limit)>,
    #[cfg(target_os = "linux")]
    pub(crate) passes: Option<PassesBuilder>,
    #[cfg(target_os = "linux")]
    /// The name, queue and options of each job type that runs in worker processes.
    pub(crate) in_workers: Vec<(&'static str, &'static str, JobOptions)>,
}

impl Default for AppParts {
    fn default() -> Self {
        Self {
            placement: Placement::default(),
            waiting: StartupWait::default(),
            links: Arc::new(DirectLinks),
            data: HashMap::new(),
            handlers: Registrations::default(),
            is_under_test: false,
            hooks: Vec::new(),
            singletons: BTreeMap::new(),
            blocking: Vec::new(),
            limits: Vec::new(),
            #[cfg(target_os = "linux")]
            passes: None,
            #[cfg(target_os = "linux")]
            in_workers: Vec::new(),
        }
    }
}

/// The components needed to run attempts outside the node's actors, as tests do.
pub(crate) struct NodeRunners {
    pub(crate) set: HandlerSet,
    pub(crate) handlers: Arc<Handlers>,
    pub(crate) extensions: Extensions,
    /// The settings for a host of durable actors that handles every registered message type,
    /// without limits.
    pub(crate) host: HostConfig,
    pub(crate) host_store: StoreRecipients,
    pub(crate) codecs: Arc<Codecs>,
}

/// A node whose actors are running, before it has a handle.
pub(crate) struct StartedNode {
    pub(crate) late: Weak<LateData>,
    /// Notifies handlers of a shutdown.
    pub(crate) announced: watch::Sender<Option<Instant>>,
    /// Requests a shutdown.
    pub(crate) shutdown: watch::Sender<Option<Instant>>,
    /// The board on which handlers report their progress.
    pub(crate) progress: Arc<ProgressBoard>,
    #[cfg(target_os = "linux")]
    pub(crate) passes: Option<Passes>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) gossip: SocketAddr,
    pub(crate) steal: SocketAddr,
    pub(crate) store: StoreHandle,
    /// The sender with which the node creates its own store notices. It is set if the store sends
    /// none, as with `Store::shared`.
    pub(crate) notify: Option<mpsc::Sender<Notice>>,
    /// The store, if this node started one of its own.
    pub(crate) own_store: Option<RunningActor>,
    /// How many seeds were configured.
    pub(crate) seeds: usize,
    pub(crate) exposure: Exposure,
    pub(crate) wired: Wired,
    pub(crate) arbiters: Arbiters,
    /// How long an arbiter may be blocked.
    pub(crate) stall_limit: Duration,
    pub(crate) lease_term: Duration,
    /// Decides when finished jobs are deleted.
    pub(crate) pruner: Pruner,
    pub(crate) retention: DeclaredPeriods,
    /// The value that `Mesh::drain_limit` returns.
    pub(crate) drain_limit: Duration,
    /// Publishes the reason why the node stopped.
    pub(crate) reason: watch::Sender<Option<StopReason>>,
}

/// Validates the configuration, acquires the ports, the store and a lease, and starts the actors.
pub(crate) async fn start_actors(
    mut config: Config,
    mut program: AppParts,
) -> Result<(StartedNode, NodeRunners), StartError> {
    let checked = check(&config)?;
    if !config.has_store {
        return Err(ConfigError::NoStore.into());
    }
    program.limits = resolve_defaults(&program.limits)
        .map_err(|(target, error)| StartError::Limit { target, error })?;
    config.reconcile();
    config.of_store.put_into(&mut config.store);
    #[cfg(target_os = "linux")]
    let process = process::of_node(!program.in_workers.is_empty());
    #[cfg(not(target_os = "linux"))]
    let process = process::of_node(false);
    #[cfg(target_os = "linux")]
    let passes = join_passes(&config, &mut program)?;
    let metrics = Arc::<Metrics>::default();
    let weights = Arc::new(TenantWeights::new(checked.tenants.clone()));
    let pool = BlockingPool::new(config.blocking_threads, metrics.tenants.clone());
    let threads = Threads { pool, weights: weights.clone() };
    let blocking = std::mem::take(&mut program.blocking).into_iter();
    let blocking = program.handlers.add_blocking(blocking.map(|it| it(threads.clone())))?;
    #[cfg(feature = "postgres-no-provider")]
    if let Some(transactions) = config.store.transactions()? {
        program.data.insert(TypeId::of::<Transactions>(), Arc::new(transactions));
    }
    let progress = Arc::<ProgressBoard>::default();
    program.data.insert(TypeId::of::<ProgressBoard>(), progress.clone());
    let late = Arc::<LateData>::default();
    program.data.insert(TypeId::of::<LateData>(), late.clone());
    let shutdown = watch::Sender::new(None);
    let (announced, requested) = watch::channel(None);
    program.data.insert(TypeId::of::<ShutdownRequested>(), Arc::new(ShutdownRequested(requested)));
    #[cfg(feature = "postgres-no-provider")]
    let transactional = program.handlers.transactional();
    let RegisteredHandlers { handlers, here, all, known, limits, chunks, types, codecs } =
        program.handlers.register(&program.data, config.slots)?;
    let here = here.in_queues(checked.queues.clone());
    let sharing = Sharing {
        tenants: checked.tenants.clone(),
        handlers: limits,
        queues: checked.queue_slots.clone(),
        blocking: blocking.iter().filter_map(|name| name.parse().ok()).collect(),
        threads: u32::try_from(config.blocking_threads).unwrap_or(u32::MAX),
    };
    let mut extensions = Extensions::new(std::mem::take(&mut program.data));
    system::on_system_arbiter().await?;
    for (name, singleton) in &program.singletons {
        if let Some(problem) = singleton.problem.clone() {
            return Err(StartError::Registration { name: name.clone(), problem });
        }
    }
    let hooks: Arc<[_]> = std::mem::take(&mut program.hooks).into();
    let handlers = serial_chunks::lead(handlers, &chunks, hooks.clone(), sharing.clone());
    let host = machines::host(&config, (here.clone(), known), (&handlers, types), sharing);

    if config.slots == 0 {
        // A node without slots neither claims nor steals jobs.
        config.stealing = false;
        config.buffer = 0;
    }
    let Ports { gossip, steal, advertised_gossip, advertised_steal } = Ports::bind(&checked)?;
    checked.exposure.log(&checked.keyring);
    if let Some(keys) = &checked.payload_keys {
        tracing::info!(%keys, "the node encrypts payloads with the first of these keys");
    }

    let has_actors = config.slots > 0 && !codecs.is_empty();
    let arbiters = Arbiters::new(&program.placement, has_actors).map_err(StartError::Arbiter)?;
    let (deaths, reports) = DeathReporter::new();
    let opened = start::open(&config, &arbiters, &deaths, &checked.id, &program.waiting).await;
    let OpenedStore { handle: store, own: own_store, notices } = match opened {
        Ok(opened) => opened,
        Err(error) => {
            arbiters.stop();
            return Err(error);
        }
    };
    let store = store.encrypted(checked.payload_keys.as_ref());
    // Only `meshwork node` supplies this value, and none of its handlers takes a transaction.
    let unready = extensions.get::<UnreadyHandlers>().as_deref().cloned();
    #[cfg(feature = "postgres-no-provider")]
    let unready = match extensions.get::<Transactions>() {
        Some(pool) if config.slots > 0 && !transactional.is_empty() => {
            let names =
                keep_connected(pool, transactional, store.clone(), &arbiters.tenants[0]).await;
            let obstacle = meshwork_protocol::job::obstacle::Obstacle::NoConnection;
            Some(UnreadyHandlers { names, obstacle })
        }
        _ => unready,
    };
    if let Some(notices) = &notices {
        extensions = extensions.with(notices.mail_router());
    }
    if config.store.is_memory() {
        extensions = extensions.with(HasEphemeralStore);
    }
    // A store from `Store::shared` sends no notices, so the node creates a channel and sends them
    // itself.
    let (notify, notices) = match notices {
        Some(notices) => (None, Some(notices)),
        None => Some(Notices::new()).unzip(),
    };
    let slots = u32::try_from(config.slots).unwrap_or(u32::MAX);
    let connector = program.links.connector();
    let retention = config.declared_retention();
    let registered = async {
        let mesh = start::identify(&store, &config).await?;
        for (target, limit) in std::mem::take(&mut program.limits) {
            store.call(SetLimit { target, limit: Some(limit), is_default: true }).await?;
        }
        let registered = start::register(
            &store,
            &checked,
            mesh,
            (advertised_gossip, &gossip.tcp),
            (here.clone(), slots, process.clone()),
            (connector.as_ref(), &program.waiting),
            &config.store,
        );
        let (registered, at) = registered.await?;
        // Store the retention settings only after registering, because only the process that holds
        // a node id may replace that node's stored settings.
        if !retention.is_empty()
            && let Err(error) =
                Admin::new(&store, None).declare_retention(&checked.id, &retention).await
        {
            let owner = Owner { node: checked.id.clone(), generation: registered.generation };
            store.call(Retire { owner }).await.unwrap_or_default();
            return Err(StartError::from(error));
        }
        if Admin::new(&store, None).restored_queues().await.is_ok_and(|it| !it.is_empty()) {
            tracing::warn!(
                runbook = "docs/runbook/stores.md#restored-store",
                "the store was restored from a backup, and is paused; cancel the jobs that must not run \
                 again, then run `meshwork resume --restored`",
            );
        }
        Ok((mesh, registered, at))
    };
    let (mesh, registered, registered_at) = match registered.await {
        Ok(registered) => registered,
        Err(error) => {
            if let Some(own_store) = own_store {
                deaths.silence();
                own_store.stop().await;
            }
            arbiters.stop();
            return Err(error);
        }
    };

    let deadline = registered_at + checked.lease.valid();
    let lease = Lease { generation: registered.generation, deadline };
    let mut identity =
        Identity::new(mesh, checked.id.clone(), (here, slots), advertised_gossip, lease);
    identity.process = process;
    let identity = Arc::new(identity);
    let leases = LeaseHolder::new(
        checked.lease,
        identity.node.clone(),
        registered,
        registered_at,
        fastrand::u64(..),
        Clock.now(),
    );
    start::remove_own_seeds(&mut config.seeds, advertised_gossip).await;
    let seeds = config.seeds.len();
    let has_key = checked.keyring.sends_with().is_some();
    #[cfg(target_os = "linux")]
    let (client, registry) =
        passes.as_ref().map_or_default(|passes| (passes.client.clone(), passes.registry.clone()));
    let parts = NodeParts {
        #[cfg(target_os = "linux")]
        passes,
        identity: identity.clone(),
        keyring: checked.keyring,
        metrics,
        store: store.clone(),
        own_store: own_store.as_ref().map(RunningActor::name),
        #[cfg(feature = "postgres-no-provider")]
        schema: config.store.schema().into(),
        links: program.links,
        gossip,
        ring: HashRing::new(config.virtual_nodes),
        membership: machines::membership(
            &config,
            &identity,
            [advertised_gossip, advertised_steal],
            checked.tags,
            has_key,
        ),
        jobs: machines::jobs(&config, &identity, leases, &host),
        host: host.clone(),
        codecs: codecs.clone(),
        setup: JobSetup {
            slots: config.slots,
            threads: config.blocking_threads,
            stealing: config.stealing,
            steal,
            handlers: handlers.clone(),
            hooks,
            registered: all.clone(),
            run_by_test: if program.is_under_test { all.clone() } else { HandlerSet::default() },
            extensions: extensions.clone(),
            weights,
            cancel_grace: config.cancel_grace,
            notices,
            unready,
        },
        singletons: Singletons {
            definitions: program.singletons,
            crash_budget: config.of_store.crash_rule.crash_budget as usize,
            extensions: extensions.clone(),
            shutdown: shutdown.subscribe(),
        },
        deaths,
        reports,
    };
    let wired = match wire(parts, &arbiters) {
        Ok(wired) => wired,
        Err(error) => {
            arbiters.stop();
            return Err(error.into());
        }
    };
    let (reason, stopped) = watch::channel(None);
    #[cfg(not(target_os = "linux"))]
    drop(stopped);
    #[cfg(target_os = "linux")]
    let passes = wired.passes.as_ref().and_then(|passes| {
        let (worker, watchdog) = (passes.worker.clone(), passes.watchdog.clone());
        let workers = PassWorkers::of_node(registry, worker, watchdog, stopped);
        Some(Passes::new(client?, passes.submitter.clone()?, workers))
    });
    let runners = NodeRunners {
        host: HostConfig { here: all.clone(), sharing: Sharing::default(), ..host },
        host_store: wired.host_store.clone(),
        codecs,
        set: all,
        handlers,
        extensions: extensions
            .with(wired.enqueuer.clone())
            .with(wired.live.clone())
            .with(wired.appender.clone()),
    };
    let started = StartedNode {
        late: Arc::downgrade(&late),
        announced,
        shutdown,
        progress,
        reason,
        #[cfg(target_os = "linux")]
        passes,
        identity,
        gossip: advertised_gossip,
        steal: advertised_steal,
        store,
        notify,
        own_store,
        seeds,
        exposure: checked.exposure,
        wired,
        arbiters,
        stall_limit: config.stall_limit,
        lease_term: config.lease_term,
        pruner: retention::pruner(&config.store),
        retention,
        drain_limit: config.drain_limit,
    };
    Ok((started, runners))
}

/// Joins the pass directory, and registers the handlers that run in worker processes.
#[cfg(target_os = "linux")]
fn join_passes(config: &Config, program: &mut AppParts) -> Result<Option<PassParts>, StartError> {
    let PassSettings { no_worker_after, orphans_after } = config.of_passes;
    let passes = program.passes.take().map(|passes| {
        passes.no_worker_after(no_worker_after).orphans_after(orphans_after).join(true)
    });
    let passes = passes.transpose()?;
    let passes = passes.map(|(parts, _)| parts);
    for (name, queue, options) in std::mem::take(&mut program.in_workers) {
        let client = passes.as_ref().and_then(|passes| passes.client.clone());
        let client = client.ok_or_else(|| StartError::NoPasses(name.into()))?;
        let (max_attempts, limits) = (options.attempts(), options.limits());
        let runner = Arc::new(WorkerRunner::new(name, options, client));
        let (name, needs) = (name.into(), Vec::new());
        program.handlers.here.push(HandlerRegistration {
            name,
            queue,
            runner,
            max_attempts,
            limits,
            needs,
        });
    }
    Ok(passes)
}
