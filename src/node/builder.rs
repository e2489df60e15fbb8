//! From a configuration to a running node.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix_rt::System;
use meshwork_actors::jobs::hooks::Hook;
use meshwork_actors::jobs::runner::{Extensions, Handlers};
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::fair::BlockingPool;
use meshwork_actors::runtime::identity::{Identity, Lease};
use meshwork_actors::runtime::metrics::Metrics;
use meshwork_actors::runtime::overseer::StopReason;
use meshwork_actors::runtime::start::{Deaths, Running};
#[cfg(feature = "postgres")]
use meshwork_actors::store::postgres::Transactions;
use meshwork_protocol::fair::Sharing;
use meshwork_protocol::jobs::lease::LeaseHolder;
use meshwork_protocol::membership::hash_ring::HashRing;

use tokio::sync::watch;

use crate::handler::blocking::Threads;
use crate::handler::late::LateData;
use crate::handler::options::JobOptions;
use crate::handler::progress::ProgressBoard;
use crate::handler::shutdown::ShutdownRequested;
use crate::links::{DirectLinks, Links};
use crate::node::config::Config;
#[cfg(target_os = "linux")]
use crate::node::config::PassSettings;
use crate::node::control::socket;
use crate::node::handle::context::OwnMesh;
use crate::node::handle::mesh::{Mesh, Started};
use crate::node::lifecycle::error::StartError;
use crate::node::lifecycle::machines;
use crate::node::lifecycle::registrations::{Registered, Registration, Registrations};
use crate::node::lifecycle::start::{self, Opened, Ports};
use crate::node::lifecycle::system;
#[cfg(feature = "periodic")]
use crate::node::tasks::periodic::{Periodic, given_twice};
#[cfg(target_os = "linux")]
use crate::passes::{PassWorkers, Passes, PassesBuilder, WorkerRunner};
use crate::wiring::node::{JobSetup, Parts, wire};
#[cfg(target_os = "linux")]
use crate::wiring::passes::PassParts;
use crate::wiring::placement::{Arbiters, Placement};

/// A node that is being configured.
#[must_use = "a node runs only after start()"]
pub struct MeshBuilder {
    pub(crate) config: Config,
    /// In place of the default.
    status_socket: Option<Option<PathBuf>>,
    placement: Placement,
    links: Arc<dyn Links>,
    pub(super) data: HashMap<TypeId, Arc<dyn Any + Send + Sync>>,
    pub(super) handlers: Registrations,
    pub(super) hooks: Vec<Box<dyn Hook>>,
    #[cfg(feature = "periodic")]
    pub(super) periodic: Vec<Periodic>,
    /// Made when the threads are known that they run in.
    pub(super) blocking: Vec<Box<dyn FnOnce(Threads) -> Registration + Send>>,
    #[cfg(target_os = "linux")]
    pub(super) passes: Option<PassesBuilder>,
    #[cfg(target_os = "linux")]
    pub(super) in_workers: Vec<(&'static str, JobOptions)>,
}

/// What it takes to run attempts beside a node, as tests do.
pub(crate) struct Runners {
    pub(crate) handlers: Arc<Handlers>,
    pub(crate) extensions: Extensions,
}

impl Mesh {
    /// A node called `id`, to be configured and started. The name is 1 to 64 bytes of visible text,
    /// and is checked at the start.
    pub fn builder(id: impl AsRef<str>) -> MeshBuilder {
        MeshBuilder::new(id.as_ref())
    }
}

impl MeshBuilder {
    fn new(id: &str) -> Self {
        Self {
            config: Config::new(id),
            status_socket: None,
            placement: Placement::default(),
            links: Arc::new(DirectLinks),
            data: HashMap::new(),
            handlers: Registrations::default(),
            hooks: Vec::new(),
            #[cfg(feature = "periodic")]
            periodic: Vec::new(),
            blocking: Vec::new(),
            #[cfg(target_os = "linux")]
            passes: None,
            #[cfg(target_os = "linux")]
            in_workers: Vec::new(),
        }
    }

    /// Where `meshwork status` finds this node: a Unix socket for this user alone, or with `None` nowhere. Default:
    /// `ID.sock` in `$XDG_RUNTIME_DIR/meshwork`, or in a folder among the temporary files. Where it cannot be made, that
    /// is logged, and the node goes on. Processes of this user can also watch jobs by it, and enqueue some.
    pub fn status_socket(mut self, path: Option<&Path>) -> Self {
        self.status_socket = Some(path.map(Into::into));
        self
    }

    /// Which arbiters the node's actors run on.
    pub fn placement(mut self, placement: Placement) -> Self {
        self.placement = placement;
        self
    }

    /// What stands between the node and its network.
    pub fn links(mut self, links: Arc<dyn Links>) -> Self {
        self.links = links;
        self
    }

    /// Starts the node on the present `System`.
    ///
    /// Returns when the node runs and a seed has answered; or, if none answers, after 3 seconds at
    /// most: seeds that are down are tried again indefinitely.
    ///
    /// # Errors
    /// [`StartError`]; nothing is left running.
    pub async fn start(self) -> Result<Mesh, StartError> {
        Ok(self.launch().await?.0)
    }

    async fn launch(mut self) -> Result<(Mesh, Runners), StartError> {
        #[cfg(feature = "periodic")]
        let periodic = std::mem::take(&mut self.periodic);
        #[cfg(feature = "periodic")]
        if let Some(name) = given_twice(&periodic) {
            return Err(StartError::DuplicatePeriodic(name.into()));
        }
        let (own, status_socket) = (Arc::<OwnMesh>::default(), self.status_socket.take());
        self.data.insert(TypeId::of::<OwnMesh>(), own.clone());
        let (started, runners) = self.start_actors().await?;
        let has_seeds = started.seeds > 0;
        let mesh = own.0.get_or_init(|| Mesh::new(started)).clone();
        #[cfg(feature = "periodic")]
        for periodic in periodic {
            actix_rt::spawn(periodic.run(mesh.enqueuer()));
        }
        // A caller who gives the start up has nothing to end the node by.
        let given_up = EndWhenDropped(Some(mesh.clone()));
        if has_seeds {
            start::join(&mesh).await?;
        }
        if let Some(path) = status_socket.unwrap_or_else(|| Some(socket::default_path(mesh.id()))) {
            socket::attach(&mesh, &path).await;
        }
        given_up.keep();
        Ok((mesh, runners))
    }

    async fn start_actors(mut self) -> Result<(Started, Runners), StartError> {
        let checked = self.config.check()?;
        self.config.reconcile();
        self.config.of_store.put_into(&mut self.config.store);
        #[cfg(target_os = "linux")]
        let passes = self.join_passes()?;
        let (metrics, tenants) = (Arc::<Metrics>::default(), Arc::new(checked.tenants.clone()));
        let pool = BlockingPool::new(self.config.blocking_threads, metrics.tenants.clone());
        let threads = Threads { pool, tenants: tenants.clone() };
        let blocking = std::mem::take(&mut self.blocking).into_iter();
        self.handlers.add_blocking(blocking.map(|register| register(threads.clone())))?;
        #[cfg(feature = "postgres")]
        if let Some(transactions) = self.config.store.transactions()? {
            self.data.insert(TypeId::of::<Transactions>(), Arc::new(transactions));
        }
        let progress = Arc::<ProgressBoard>::default();
        self.data.insert(TypeId::of::<ProgressBoard>(), progress.clone());
        let late = Arc::<LateData>::default();
        self.data.insert(TypeId::of::<LateData>(), late.clone());
        let (shutdown, requested) = watch::channel(None);
        self.data.insert(TypeId::of::<ShutdownRequested>(), Arc::new(ShutdownRequested(requested)));
        let Registered { handlers, here, known, max_attempts, limits } =
            self.handlers.register(&self.data, self.config.slots)?;
        let sharing = Sharing { tenants: (*tenants).clone(), handlers: limits };
        let extensions = Extensions::new(std::mem::take(&mut self.data));
        system::on_system_arbiter().await?;

        if self.config.slots == 0 {
            // A node that runs nothing claims nothing and steals nothing.
            self.config.stealing = false;
            self.config.buffer = 0;
        }
        let Ports { gossip, steal, advertised_gossip, advertised_steal } = Ports::bind(&checked)?;
        checked.exposure.log(&checked.keyring);

        let arbiters = Arbiters::new(&self.placement).map_err(StartError::Arbiter)?;
        let (deaths, reports) = Deaths::new();
        let opened = start::open(&self.config, &arbiters, &deaths, &checked.id).await;
        let Opened { handle: store, own: own_store, notices } = match opened {
            Ok(opened) => opened,
            Err(error) => {
                arbiters.stop();
                return Err(error);
            }
        };
        let slots = u32::try_from(self.config.slots).unwrap_or(u32::MAX);
        let connector = self.links.connector();
        let registered = async {
            let mesh = start::identify(&store, &self.config).await?;
            let registered = start::register(
                &store,
                &checked,
                mesh,
                (advertised_gossip, &gossip.tcp),
                (here.clone(), slots),
                connector.as_ref(),
                &self.config.store,
            );
            registered.await.map(|(registered, at)| (mesh, registered, at))
        };
        let (mesh, registered, registered_at) = match registered.await {
            Ok(registered) => registered,
            Err(error) => {
                if let Some(own_store) = own_store {
                    deaths.expect();
                    own_store.stop().await;
                }
                arbiters.stop();
                return Err(error);
            }
        };

        let deadline = registered_at + checked.lease.valid();
        let lease = Lease { generation: registered.generation, deadline };
        let identity = Arc::new(Identity::new(
            mesh,
            checked.id.clone(),
            (here, slots),
            advertised_gossip,
            lease,
        ));
        let leases = LeaseHolder::new(
            checked.lease,
            identity.node.clone(),
            registered,
            registered_at,
            fastrand::u64(..),
            Clock.now(),
        );
        start::leave_out_itself(&mut self.config.seeds, advertised_gossip).await;
        let seeds = self.config.seeds.len();
        #[cfg(target_os = "linux")]
        let (client, registry) = passes
            .as_ref()
            .map(|passes| (passes.client.clone(), passes.registry.clone()))
            .unwrap_or_default();
        let parts = Parts {
            #[cfg(target_os = "linux")]
            passes,
            identity: identity.clone(),
            keyring: checked.keyring,
            metrics,
            store: store.clone(),
            own_store: own_store.as_ref().map(Running::name),
            links: self.links,
            gossip,
            ring: HashRing::new(self.config.virtual_nodes),
            membership: machines::membership(
                &self.config,
                &identity,
                [advertised_gossip, advertised_steal],
                checked.tags,
            ),
            jobs: machines::jobs(&self.config, &identity, known, leases, &sharing),
            setup: JobSetup {
                slots: self.config.slots,
                stealing: self.config.stealing,
                steal,
                handlers: handlers.clone(),
                hooks: std::mem::take(&mut self.hooks).into(),
                max_attempts,
                extensions: extensions.clone(),
                tenants,
                cancel_grace: self.config.cancel_grace,
                notices,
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
        let runners = Runners { handlers, extensions: extensions.with(wired.enqueuer.clone()) };
        let started = Started {
            late: Arc::downgrade(&late),
            shutdown,
            progress,
            reason,
            #[cfg(target_os = "linux")]
            passes,
            identity,
            gossip: advertised_gossip,
            steal: advertised_steal,
            store,
            own_store,
            seeds,
            exposure: checked.exposure,
            wired,
            arbiters,
            stall_limit: self.config.stall_limit,
            retention: self.config.retention,
            drain_limit: self.config.drain_limit,
        };
        Ok((started, runners))
    }

    /// Starts the node on a thread, and a `System`, of its own: for programs on plain tokio, and for
    /// callers that are not on their `System`'s first thread.
    ///
    /// # Errors
    /// As [`MeshBuilder::start`].
    pub async fn start_on_own_thread(self) -> Result<Mesh, StartError> {
        Ok(self.launch_on_own_thread().await?.0)
    }

    pub(crate) async fn launch_on_own_thread(self) -> Result<(Mesh, Runners), StartError> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let spawned = std::thread::Builder::new().name("meshwork".into()).spawn(move || {
            System::new().block_on(async move {
                let started = self.launch().await;
                let mesh = started.as_ref().ok().map(|(mesh, _)| mesh.clone());
                let wanted = sender.send(started).is_ok();
                match mesh {
                    Some(mesh) if wanted => {
                        mesh.stopped().await;
                    }
                    // A caller who has given up wants no node.
                    Some(mesh) => {
                        mesh.shutdown(Duration::ZERO).await;
                    }
                    None => {}
                }
            });
        });
        spawned.map_err(StartError::Arbiter)?;
        receiver.await.unwrap_or(Err(StartError::Stopped(StopReason::SystemEnded)))
    }

    /// Joins the passes, and registers the handlers that run by them.
    #[cfg(target_os = "linux")]
    fn join_passes(&mut self) -> Result<Option<PassParts>, StartError> {
        let PassSettings { no_worker_after, orphans_after } = self.config.of_passes;
        let passes = self.passes.take().map(|passes| {
            passes.no_worker_after(no_worker_after).orphans_after(orphans_after).join(true)
        });
        let passes = passes.transpose()?;
        let passes = passes.map(|(parts, _)| parts);
        for (name, options) in std::mem::take(&mut self.in_workers) {
            let client = passes.as_ref().and_then(|passes| passes.client.clone());
            let client = client.ok_or_else(|| StartError::NoPasses(name.into()))?;
            let (max_attempts, limits) = (options.attempts(), options.limits());
            let runner = Arc::new(WorkerRunner::new(name, options, client));
            let (name, needs) = (name.into(), Vec::new());
            self.handlers.here.push(Registration { name, runner, max_attempts, limits, needs });
        }
        Ok(passes)
    }
}

/// Ends the node, unless it is kept.
struct EndWhenDropped(Option<Mesh>);

impl EndWhenDropped {
    fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for EndWhenDropped {
    fn drop(&mut self) {
        if let Some(mesh) = self.0.take() {
            mesh.request_shutdown(Duration::ZERO);
        }
    }
}

#[cfg(test)]
mod tests {
    use meshwork_actors::runtime::overseer::StopReason;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::{Await, Enqueue, JobContext, JobError, Recorded};

    /// What the node does whose actor `struck` ends.
    async fn end_of(struck: usize) -> Option<(&'static str, StopReason)> {
        let placement = Placement::default().tenant_arbiters(1);
        let builder = Mesh::builder("a").placement(placement);
        let (mut started, _) = builder.start_actors().await.expect("it starts");
        let wired = &mut started.wired;
        let actors = wired.running.iter_mut().chain([&mut wired.lease_keeper]);
        let actor = actors.chain(&mut started.own_store).nth(struck);
        let name = actor.map(|actor| {
            actor.strike();
            actor.name()
        });
        let mesh = Mesh::new(started);
        match name {
            Some(name) => Some((name, mesh.stopped().await)),
            None => {
                mesh.shutdown(Duration::ZERO).await;
                None
            }
        }
    }

    #[actix::test]
    async fn the_end_of_any_actor_ends_its_node_by_name() {
        let mut ended = Vec::new();
        while let Some((actor, reason)) = end_of(ended.len()).await {
            match reason {
                StopReason::ActorDied { actor: named, .. } => assert_eq!(named, actor),
                other => panic!("{actor} ended, and its node because {other}"),
            }
            ended.push(actor);
        }
        assert_eq!(ended.len(), 14, "{ended:?}");
    }

    /// Enqueues another of its kind, if it says so.
    #[derive(Serialize, Deserialize)]
    struct Relay(bool);

    impl crate::Job for Relay {
        const NAME: &'static str = "relay";
        type Output = ();
    }

    async fn relay(Relay(goes_on): Relay, cx: JobContext) -> Result<(), JobError> {
        if goes_on {
            cx.prerequisites()?;
            cx.enqueue(Enqueue::new(&Relay(false))).await?;
        }
        Ok(())
    }

    #[actix::test]
    async fn a_handler_that_begins_before_the_start_returns_can_enqueue() {
        let (started, _) = Mesh::builder("a").job(relay).start_actors().await.expect("it starts");
        let job = Enqueue::new(&Relay(true)).max_attempts(1);
        let ticket = started.wired.deque.send(job).await.unwrap().unwrap();
        let recorded = started.wired.collector.send(Await(ticket.id())).await.unwrap();
        assert!(matches!(recorded, Ok(Recorded::Succeeded(_))), "{recorded:?}");
        Mesh::new(started).shutdown(Duration::ZERO).await;
    }
}
