//! [`MeshBuilder`], which collects a node's settings and handlers and starts the node.

mod handlers;
mod settings;

use std::any::TypeId;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::System;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use meshwork_actors::runtime::overseer::StopReason;

use crate::node::control::socket;
use crate::node::diagnose;
use crate::node::handle::context::OwnMesh;
use crate::node::handle::mesh::Mesh;
use crate::node::lifecycle::error::StartError;
use crate::node::lifecycle::launch::{AppParts, NodeRunners, start_actors};
#[cfg(feature = "periodic")]
use crate::periodic::declaration::{ScheduleDeclaration, duplicate_name};
use crate::setup::config::Config;
#[cfg(all(feature = "periodic", feature = "settings"))]
use crate::setup::config::schedules::ScheduleSetting;
use crate::setup::finding::Finding;
use crate::stores::store::Store;

/// Configures and starts a node.
///
/// Create a builder with [`Mesh::on`] or [`Mesh::builder`], register handlers with [`job`](Self::job), and call
/// [`start`](Self::start). The node needs a [store](Self::store). By default it listens on a free
/// loopback port. Settings are validated when the node starts. The page
/// `docs/reference/settings.md` in this package lists them all.
///
/// # Examples
///
/// This node keeps its jobs in a database and joins a mesh that spans several machines:
///
/// ```no_run
/// use meshwork::prelude::*;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct SendMail;
/// # impl Job for SendMail {
/// #     const NAME: &'static str = "send_mail";
/// #     type Output = ();
/// # }
/// # async fn send_mail(_: SendMail) -> Result<(), JobError> { Ok(()) }
///
/// # async fn run(store: Store) -> Result<(), StartError> {
/// let mesh = Mesh::builder("worker-2")
///     .store(store)
///     .bind("0.0.0.0:7946")
///     .advertise("10.0.0.2:7946")
///     .key_file("/etc/meshwork/mesh.key")
///     .seed("10.0.0.1:7946")
///     .slots(16)
///     .job_with(send_mail, JobOptions::new().max_attempts(3))
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "a node runs only after start()"]
pub struct MeshBuilder {
    pub(crate) config: Config,
    /// Overrides the default socket path. `Some(None)` disables the socket.
    status_socket: Option<Option<PathBuf>>,
    pub(crate) program: AppParts,
    #[cfg(feature = "periodic")]
    periodic: Vec<ScheduleDeclaration>,
}

// These methods are defined here so that the builder depends on `Mesh`, and not the reverse.
impl Mesh {
    /// Returns a builder for a node that keeps its jobs in `store`, and needs no other setting.
    ///
    /// The node's id is the host name with a random suffix, so any number of identical replicas can
    /// run this code. They share their work through the store, and need not reach each other.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn example(store: Store) -> Result<(), StartError> {
    /// let mesh = Mesh::on(store).start_on_own_thread().await?;
    /// println!("running as {}", mesh.id());
    /// # Ok(()) }
    /// ```
    pub fn on(store: Store) -> MeshBuilder {
        let mut builder = MeshBuilder::new("");
        builder.config.generate_id();
        builder.store(store)
    }

    /// Returns a builder for a node named `id`.
    ///
    /// The name must be unique in the mesh and consist of 1 to 64 bytes of visible text without
    /// spaces. It is validated when the node starts.
    ///
    /// The node starts only once it has a [`store`](MeshBuilder::store), which the settings may name. For the
    /// replicas of a service, prefer [`Mesh::on`].
    pub fn builder(id: impl AsRef<str>) -> MeshBuilder {
        MeshBuilder::new(id.as_ref())
    }
}

impl MeshBuilder {
    fn new(id: &str) -> Self {
        Self {
            config: Config::new(id),
            program: AppParts::default(),
            status_socket: None,
            #[cfg(feature = "periodic")]
            periodic: Vec::new(),
        }
    }

    /// Checks whether a node with this configuration could start and join its mesh, as
    /// `meshwork doctor` does.
    ///
    /// The checks cover the settings, keys, clock, open-file limit, store, filesystems, ports and
    /// passes. They include a handshake with each seed and with each node that is registered in the
    /// store.
    ///
    /// This method does not create or upgrade a database, join a mesh or run a job, so it is safe
    /// to call while the node is running. It binds the node's ports briefly. Like
    /// [`start`](Self::start), it must be called on the main thread of an actix `System`.
    #[doc(alias = "doctor")]
    pub async fn diagnose(&self) -> Vec<Finding> {
        self.findings().await
    }

    /// Runs the checks. The future is boxed for the same reason as in [`launch`](Self::launch).
    fn findings(&self) -> LocalBoxFuture<'_, Vec<Finding>> {
        Box::pin(diagnose::run(&self.config, &self.program))
    }

    /// Starts the node on the current actix `System`.
    ///
    /// This method waits up to [`store_wait`](Self::store_wait) for the database. If another
    /// process has a lease under the same id and may be alive, the method also waits up to one
    /// lease term.
    ///
    /// If seeds are configured, this waits up to 3 s for one of them to respond. The node starts
    /// even if none does, and keeps retrying them in the background.
    ///
    /// Call this on the `System`'s main thread. From any other thread or runtime, use
    /// [`start_on_own_thread`](Self::start_on_own_thread).
    ///
    /// # Errors
    ///
    /// Returns [`StartError`] if, for example, the configuration is invalid, a port cannot be bound
    /// or the store cannot be opened. Nothing is left running in that case.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn resize(_: Resize) -> Result<u64, JobError> { Ok(0) }
    /// # async fn example() -> Result<(), StartError> {
    /// let mesh = Mesh::on(Store::memory()).slots(16).job(resize).start().await?;
    /// println!("other nodes can join at {}", mesh.gossip_addr());
    /// # Ok(()) }
    /// ```
    pub async fn start(self) -> Result<Mesh, StartError> {
        Ok(self.launch().await?.0)
    }

    /// Boxes the start-up, so that it is compiled once, in this crate. An `async fn` is compiled in
    /// each crate that awaits it, along with every actor and store that it instantiates.
    fn launch(self) -> LocalBoxFuture<'static, Launched> {
        Box::pin(self.start_node())
    }

    async fn start_node(mut self) -> Launched {
        #[cfg(all(feature = "periodic", feature = "settings"))]
        self.periodic.extend(self.config.schedules.iter().map(ScheduleSetting::declaration));
        #[cfg(feature = "periodic")]
        let periodic = std::mem::take(&mut self.periodic);
        #[cfg(feature = "periodic")]
        if let Some(name) = duplicate_name(&periodic) {
            return Err(StartError::DuplicatePeriodic(name.into()));
        }
        let (own, status_socket) = (Arc::<OwnMesh>::default(), self.status_socket.take());
        self.program.data.insert(TypeId::of::<OwnMesh>(), own.clone());
        #[cfg(feature = "periodic")]
        let is_under_test = self.program.is_under_test;
        let (started, runners) = start_actors(self.config, self.program).await?;
        let has_seeds = started.seeds > 0;
        let mesh = own.0.get_or_init(|| Mesh::new(started)).clone();
        #[cfg(feature = "periodic")]
        let has_periodic = !periodic.is_empty();
        #[cfg(feature = "periodic")]
        mesh.start_scheduler(periodic, is_under_test);
        // Shut the node down if this future is dropped, because the caller would have no handle
        // with which to stop it.
        let given_up = ShutdownOnDrop(Some(mesh.clone()));
        if has_seeds {
            mesh.await_joined().await?;
        }
        #[cfg(feature = "periodic")]
        if has_periodic {
            // Store the schedules first, so that the caller, or a script that waits for the socket,
            // can list, pause and trigger them.
            mesh.sweep_schedules(None).await;
        }
        if let Some(path) = status_socket.unwrap_or_else(|| Some(socket::default_path(mesh.id()))) {
            socket::attach(&mesh, &path).await;
        }
        given_up.keep();
        Ok((mesh, runners))
    }

    /// Starts the node on a new thread with its own actix `System`.
    ///
    /// Use this in programs that run on plain tokio, or when the caller is not on the main thread
    /// of its `System`.
    ///
    /// # Errors
    ///
    /// Returns [`StartError`] as [`start`](Self::start) does, or if the thread cannot be spawned.
    pub async fn start_on_own_thread(self) -> Result<Mesh, StartError> {
        Ok(self.launch_on_own_thread().await?.0)
    }

    /// Starts the node on a new thread. The future is boxed for the same reason as in
    /// [`launch`](Self::launch).
    pub(crate) fn launch_on_own_thread(self) -> BoxFuture<'static, Launched> {
        Box::pin(self.start_thread())
    }

    async fn start_thread(self) -> Launched {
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
                    // The caller dropped its future, so shut the node down.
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
}

type Launched = Result<(Mesh, NodeRunners), StartError>;

/// A guard that shuts the node down when dropped, unless `keep` was called.
struct ShutdownOnDrop(Option<Mesh>);

impl ShutdownOnDrop {
    fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for ShutdownOnDrop {
    fn drop(&mut self) {
        if let Some(mesh) = self.0.take() {
            mesh.request_shutdown(Duration::ZERO);
        }
    }
}

#[cfg(test)]
mod tests {
    use meshwork_actors::store::sqlite::SqliteOptions;
    use meshwork_protocol::store::CrashRule;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::jobs::Recorded;
    use crate::messages::Await;
    use crate::setup::placement::Placement;
    use crate::stores::store::StoreKind;
    use crate::{Enqueue, Job, JobContext, JobError};
    #[cfg(feature = "sqlite")]
    use meshwork_actors::store::sqlite::Durability;

    /// Stops the actor with index `struck`, and returns its name and the node's stop reason.
    async fn stop_actor(struck: usize) -> Option<(&'static str, StopReason)> {
        let placement = Placement::default().tenant_arbiters(1);
        let builder = Mesh::builder("a").store(Store::memory()).placement(placement);
        let (mut started, _) =
            start_actors(builder.config, builder.program).await.expect("it starts");
        let wired = &mut started.wired;
        let actors = wired.running.iter_mut().chain([&mut wired.lease_keeper]);
        let actor = actors.chain(&mut started.own_store).nth(struck);
        let name = actor.map(|actor| {
            actor.inject_failure();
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

    #[test]
    fn own_thread_start_test_mesh_start_and_client_connect_are_send() {
        fn assert_send(_: impl Send) {}
        assert_send(Mesh::builder("a").store(Store::memory()).start_on_own_thread());
        assert_send(crate::testing::TestMesh::start(Mesh::builder("a")));
        assert_send(crate::Client::connect(Store::memory()));
    }

    #[test_macros::actix]
    async fn node_stops_with_the_name_of_whichever_internal_actor_died() {
        let mut ended = Vec::new();
        while let Some((actor, reason)) = stop_actor(ended.len()).await {
            match reason {
                StopReason::ActorDied { actor: named, .. } => assert_eq!(named, actor),
                other => panic!("{actor} ended, and its node because {other}"),
            }
            ended.push(actor);
        }
        assert_eq!(ended.len(), 19, "{ended:?}");
    }

    /// A job that enqueues another job of its type if its flag is set.
    #[derive(Serialize, Deserialize)]
    struct Relay(bool);

    impl Job for Relay {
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

    #[test_macros::actix]
    async fn handler_can_enqueue_before_start_returns() {
        let builder = Mesh::builder("a").store(Store::memory()).job(relay);
        let (started, _) = start_actors(builder.config, builder.program).await.expect("it starts");
        let job = Enqueue::new(&Relay(true)).max_attempts(1);
        let ticket = started.wired.deque.send(job).await.unwrap().unwrap();
        let recorded = started.wired.collector.send(Await(ticket.id())).await.unwrap();
        assert!(matches!(recorded, Ok(Recorded::Succeeded(_))), "{recorded:?}");
        Mesh::new(started).shutdown(Duration::ZERO).await;
    }

    #[test]
    fn later_builder_calls_override_the_options_passed_with_the_store() {
        let options = SqliteOptions { durability: Durability::Normal, ..SqliteOptions::default() };
        let mut node = Mesh::builder("a").store(Store::sqlite_with("jobs.db", options));
        assert_eq!(node.config.of_store.durability, Durability::Normal);
        node = node.durability(Durability::Full).busy_wait(Duration::from_secs(3)).crash_budget(5);
        node.config.of_store.put_into(&mut node.config.store);
        let StoreKind::Sqlite { options, .. } = &node.config.store.0 else {
            panic!("it is a file")
        };
        assert_eq!(options.durability, Durability::Full);
        assert_eq!(options.busy_wait, Duration::from_secs(3));
        let crash_rule = CrashRule { crash_budget: 5, ..CrashRule::default() };
        assert_eq!(options.crash_rule, crash_rule);
        let mut node = Mesh::builder("a").crash_budget(5);
        node.config.of_store.put_into(&mut node.config.store);
        assert!(matches!(node.config.store.0, StoreKind::Memory(rule) if rule == crash_rule));
    }
}
