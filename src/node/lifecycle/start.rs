//! The individual steps of startup: binding the ports, opening the store and registering a new
//! lease.
//!
//! The store may hold an earlier lease on this node's id, whose process may still be alive. Before
//! replacing that lease, the node connects to the recorded address to check whether the id is still
//! in use. Meanwhile it answers such checks from other nodes, so two nodes that restart on each
//! other's addresses do not wait for each other.
//!
//! The check times out after half a second plus four round trips, or later if the earlier process
//! is known to be alive. A timeout proves nothing, so the node then waits for the lease to be
//! renewed or to expire.

use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::time::Duration;

use meshwork_actors::membership::gossip_socket::{self, Bound};
use meshwork_actors::runtime::clock::{Clock, unix_ms};
use meshwork_actors::runtime::start::{DeathReporter, RunningActor, Unstarted};
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::notices::Notices;
#[cfg(feature = "postgres-no-provider")]
use meshwork_actors::store::postgres::PostgresOptions;
use meshwork_actors::transport::channel::Endpoint;
use meshwork_actors::transport::links::{Connector, LinkError, connect};
use meshwork_actors::transport::listener::listen;
use meshwork_protocol::bounds::RESPONSE_TIMEOUT;
use meshwork_protocol::id::{Generation, NodeId};
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::member::process::ProcessId;
use meshwork_protocol::sort::OrderBy;
use meshwork_protocol::store::{Identify, LeaseOf, Reaped, Register, Registered, StoreError};
use meshwork_protocol::time::Instant;
use meshwork_protocol::transport::handshake::Port;
use meshwork_protocol::wire::datagram::Sender;
use meshwork_protocol::wire::mesh_identity::MeshIdentity;
use meshwork_protocol::wire::stream::StreamError;
use tokio::sync::watch;

use crate::node::lifecycle::error::StartError;
use crate::node::lifecycle::predecessor::{await_predecessor, has_exited};
use crate::setup::config::Config;
use crate::setup::config::check::CheckedConfig;
use crate::setup::placement::Arbiters;
use crate::stores::store::{Store, StoreKind};
use crate::wiring::record::STORE_BOUND;

/// The timeout for resolving a seed to check whether it is this node. A seed that takes longer is
/// dialled like any other.
const RESOLVE_LIMIT: Duration = Duration::from_millis(500);

/// The timeout for the previous holder of this node id to respond, if its process is not known to
/// be alive. A few round trips are added to it. It is short because the address may now belong to
/// another program that never responds.
const HOLDER_WAIT: Duration = Duration::from_millis(500);

/// A flag that is set while startup waits for the database or for an earlier lease to end. The node
/// holds no lease then, so the startup future can safely be dropped.
#[derive(Default)]
pub(crate) struct StartupWait(pub(crate) watch::Sender<bool>);

impl StartupWait {
    async fn during<T>(&self, wait: impl Future<Output = T>) -> T {
        self.0.send_replace(true);
        let output = wait.await;
        self.0.send_replace(false);
        output
    }
}

/// A node's bound ports and advertised addresses.
pub(crate) struct Ports {
    pub(crate) gossip: Bound,
    pub(crate) steal: TcpListener,
    pub(crate) advertised_gossip: SocketAddr,
    pub(crate) advertised_steal: SocketAddr,
}

impl Ports {
    pub(crate) fn bind(checked: &CheckedConfig) -> Result<Self, StartError> {
        let failed = |what, addr| move |source| StartError::Bind { what, addr, source };
        let gossip = gossip_socket::bind(checked.bind).map_err(failed("bind", checked.bind))?;
        let steal_failed = failed("steal_bind", checked.steal_bind);
        let steal = TcpListener::bind(checked.steal_bind).map_err(steal_failed)?;
        steal.set_nonblocking(true).map_err(steal_failed)?;
        let steal_port = steal.local_addr().map_err(steal_failed)?.port();
        let (advertised_gossip, advertised_steal) = advertised(checked, gossip.addr, steal_port);
        Ok(Self { gossip, steal, advertised_gossip, advertised_steal })
    }
}

fn advertised(
    checked: &CheckedConfig,
    bound: SocketAddr,
    steal_port: u16,
) -> (SocketAddr, SocketAddr) {
    let gossip = match checked.advertise {
        None => bound,
        Some(addr) if addr.port() == 0 => SocketAddr::new(addr.ip(), bound.port()),
        Some(addr) => addr,
    };
    let steal_ip = if checked.advertise.is_some() || checked.steal_bind.ip().is_unspecified() {
        gossip.ip()
    } else {
        checked.steal_bind.ip()
    };
    (gossip, SocketAddr::new(steal_ip, steal_port))
}

/// An open store.
pub(crate) struct OpenedStore {
    pub(crate) handle: StoreHandle,
    /// The store's actor, if this node started it.
    pub(crate) own: Option<RunningActor>,
    pub(crate) notices: Option<Notices>,
}

/// Opens the store, for the node called `id`.
#[cfg_attr(
    not(feature = "postgres-no-provider"),
    allow(unused_variables, reason = "only a database is waited for, and told of its node")
)]
pub(crate) async fn open(
    config: &Config,
    arbiters: &Arbiters,
    deaths: &DeathReporter,
    id: &NodeId,
    waiting: &StartupWait,
) -> Result<OpenedStore, StartError> {
    let Config { store, lease_term, .. } = config;
    match &store.0 {
        StoreKind::Shared(handle) => {
            Ok(OpenedStore { handle: StoreHandle::clone(handle), own: None, notices: None })
        }
        StoreKind::Memory(crash_rule) => {
            let slot = Unstarted::<MemoryStore>::new("MemoryStore", STORE_BOUND);
            let handle = StoreHandle::of(&slot.addr());
            let clock = config.memory_clock.clone();
            let (running, notices) =
                MemoryStore::start_empty(slot, &arbiters.store, deaths, clock, *crash_rule);
            Ok(OpenedStore { handle, own: Some(running), notices: Some(notices) })
        }
        #[cfg(feature = "sqlite")]
        StoreKind::Sqlite { path, options, shared_file } => {
            use meshwork_actors::store::sqlite::{SqliteStore, wal_reset_bug};
            if let Some(reason) = wal_reset_bug() {
                tracing::warn!(
                    reason,
                    runbook = "docs/runbook/stores.md#old-sqlite",
                    "the linked SQLite can lose commits",
                );
            }
            if Store::is_sqlite_url(&path.to_string_lossy()) {
                tracing::warn!(
                    path = %path.display(),
                    runbook = "docs/runbook/stores.md#sqlite-url",
                    "the store looks like a URL, but is taken as a file name; stop the nodes, rename \
                     the file and its -wal file, and give the plain path",
                );
            }
            let (path, mut options) = (path.clone(), options.clone());
            // Cap the wait for SQLite's write lock, so that the lease cannot expire during one
            // wait.
            options.busy_wait = options.busy_wait.min(*lease_term / 3);
            let open = if *shared_file { SqliteStore::open_shared } else { SqliteStore::open };
            let opened = actix_rt::task::spawn_blocking(move || open(path, &options));
            let mut sqlite = opened
                .await
                .map_err(|e| StoreError::Failed(e.to_string()))?
                .map_err(|e| StoreError::Unusable(e.to_string()))?;
            let slot = Unstarted::<SqliteStore>::new("SqliteStore", STORE_BOUND);
            let handle = StoreHandle::of(&slot.addr());
            let notices = sqlite.notices();
            let running = slot.start(&arbiters.store, deaths, |_| sqlite);
            Ok(OpenedStore { handle, own: Some(running), notices })
        }
        #[cfg(feature = "postgres-no-provider")]
        StoreKind::Postgres(options) => {
            use meshwork_actors::store::postgres::PostgresStore;
            let mut options = PostgresOptions::clone(options);
            options.busy_wait = options.busy_wait.min(*lease_term / 3);
            let deadline = Clock.now() + config.store_wait;
            let opened =
                waiting.during(PostgresStore::open_within(options, config.store_wait)).await;
            let postgres = opened.map_err(|e| StoreError::Unusable(e.to_string()))?;
            let notices = Some(postgres.notices(id));
            let connected = postgres.connected_within(deadline.saturating_since(Clock.now()));
            let (handle, running) =
                postgres.start_split(&arbiters.job_connections, &arbiters.store, deaths);
            if let Err(error) = waiting.during(connected).await {
                deaths.silence();
                running.stop().await;
                return Err(error.into());
            }
            Ok(OpenedStore { handle, own: Some(running), notices })
        }
    }
}

/// Returns the identity that all nodes of the mesh share. The identity includes the store's id.
/// Fails if the store belongs to another mesh.
pub(crate) async fn identify(
    store: &StoreHandle,
    config: &Config,
) -> Result<MeshIdentity, StartError> {
    let id = store.call(Identify { mesh: config.mesh_name.clone() }).await?;
    let mesh = MeshIdentity::new(&config.mesh_name, id, config.virtual_nodes);
    Ok(mesh.with_lease_term(config.lease_term).with_version(config.wire_version))
}

/// Registers a new generation of this node, and fails if the previous generation is alive. Also
/// returns the start of the lease term, which is the time just before the request was sent.
pub(crate) async fn register(
    store: &StoreHandle,
    CheckedConfig { id, keyring, lease, .. }: &CheckedConfig,
    mesh: MeshIdentity,
    (gossip, listener): (SocketAddr, &TcpListener),
    (handlers, slots, process): (HandlerSet, u32, ProcessId),
    (connector, waiting): (&dyn Connector, &StartupWait),
    kind: &Store,
) -> Result<(Registered, Instant), StartError> {
    let mut was_overtaken = false;
    loop {
        let last = store.call(LeaseOf { node: id.clone() }).await?;
        let mut reaped = Reaped::default();
        if let Some(row) = last.as_ref().filter(|it| !it.reaped && has_exited(it) != Some(true)) {
            let (holder, is_running) = (row.gossip.unwrap_or(gossip), has_exited(row).is_some());
            let in_use = || StartError::IdInUse { id: id.clone(), holder };
            // The last registration conflicted, so another process has registered this id
            // concurrently. The exception is a lease with this node's own address, which may be the
            // previous process's delayed commit.
            if was_overtaken && (is_running || holder != gossip) {
                return Err(in_use());
            }
            // Another starting node may be probing this address in the same way, so answer
            // handshakes in the meantime.
            let me = Sender { node: id.clone(), generation: Generation::default() };
            let me = Endpoint::without_lease(mesh, me, gossip, keyring.clone());
            let listener = listener.try_clone().and_then(tokio::net::TcpListener::from_std);
            let listener = listener.map_err(|source| StartError::Bind {
                what: "bind",
                addr: gossip,
                source,
            })?;
            let outlasted = async {
                if holder != gossip && is_id_in_use_at(&me, holder, connector, is_running).await {
                    return Ok(None);
                }
                // A SQLite lease without a process name was taken on this machine, on a system
                // without Linux's namespaces. Its holder did not respond, so it must be gone.
                if kind.is_sqlite() && row.local_name().is_none() {
                    return Ok(Some(Reaped::default()));
                }
                waiting.during(await_predecessor(store, row, *lease)).await
            };
            reaped = tokio::select! {
                outlasted = outlasted => outlasted?.ok_or_else(in_use)?,
                never = listen(listener, me.clone(), Port::Gossip, async |_| Ok(())) => match never {},
            };
        }
        let register = Register {
            node: id.clone(),
            // An in-memory store loses its generation counter on restart, so use wall-clock time
            // instead.
            at_least: Generation(if kind.is_memory() { unix_ms() } else { 1 }),
            gossip: Some(gossip),
            over: Some(last.as_ref().map_or(Generation(0), |row| row.owner.generation)),
            ended: true,
            process: Some(process.clone()),
            slots,
            handlers: handlers.clone(),
            term: Some(lease.term()),
        };
        let registered_at = Clock.now();
        match store.call(register).await {
            Ok(mut registered) => {
                registered.requeued.extend(reaped.buffered.into_iter().chain(reaped.interrupted));
                registered.dead.extend(reaped.dead);
                return Ok((registered, registered_at));
            }
            Err(StoreError::Taken(..)) if !was_overtaken => was_overtaken = true,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns `true` if another node with the same id as `me` responds at `holder`.
async fn is_id_in_use_at(
    me: &Endpoint,
    holder: SocketAddr,
    connector: &dyn Connector,
    process_lives: bool,
) -> bool {
    // Wait longer for a process that is known to be alive, since it may only be slow. Otherwise the
    // address may belong to another program.
    let wait = if process_lives { RESPONSE_TIMEOUT } else { HOLDER_WAIT };
    let began = Clock.now();
    let Ok(stream) = connect(connector, holder).await else { return false };
    let round_trip = Clock.now().saturating_since(began);
    match actix_rt::time::timeout(wait + 4 * round_trip, me.identify(stream)).await {
        // A peer without a generation is this process itself, reached through the old address.
        Ok(Ok(peer)) => peer.node == me.identity.node && peer != me.identity.sender(),
        // These errors about encryption keys are not authenticated, so trust them only if the
        // kernel confirms that the holder's process is alive.
        Ok(Err(LinkError::Stream(StreamError::KeyRefused(_) | StreamError::KeyRequired))) => {
            process_lives
        }
        _ => false,
    }
}

/// Removes duplicate seeds, and seeds that resolve only to this node's address `me`, since a node
/// cannot join through itself.
pub(crate) async fn remove_own_seeds(seeds: &mut Vec<String>, me: SocketAddr) {
    seeds.order_by(Ord::cmp);
    seeds.dedup();
    let are_itself = seeds.iter().map(|seed| async move {
        let found = actix_rt::time::timeout(RESOLVE_LIMIT, tokio::net::lookup_host(seed)).await;
        // `localhost` also resolves to ::1, where nothing listens if the node is bound to
        // 127.0.0.1.
        let besides = SocketAddr::new(Ipv6Addr::LOCALHOST.into(), me.port());
        let Ok(Ok(found)) = found else { return false };
        let found: Vec<SocketAddr> = found.collect();
        found.contains(&me) && found.iter().all(|addr| [me, besides].contains(addr))
    });
    let mut are_itself = futures_util::future::join_all(are_itself).await.into_iter();
    seeds.retain(|seed| {
        let itself = are_itself.next().unwrap_or_default();
        if itself {
            tracing::info!(seed, "skipping a seed that refers to this node itself");
        }
        !itself
    });
}
