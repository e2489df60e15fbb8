//! From a configuration to a running node.

use std::any::TypeId;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
#[cfg(feature = "periodic")]
use std::time::SystemTime;

use actix_rt::System;
#[cfg(feature = "periodic")]
use meshwork_actors::jobs::enqueue::Enqueue;
use meshwork_actors::jobs::enqueue::Job;
use meshwork_actors::runtime::overseer::StopReason;
#[cfg(feature = "sqlite")]
use meshwork_actors::store::sqlite::Durability;
use meshwork_protocol::fair::TenantOptions;
use meshwork_protocol::membership::config::SwimConfig;
use meshwork_protocol::store::retention::Retention;
use meshwork_protocol::transport::keyring::{Encryption, Key, Keyring};

use crate::handler::asynchronous::{JobHandler, TypedRunner};
use crate::handler::blocking::{BlockingHandler, BlockingRunner};
use crate::handler::hook::{AttemptHook, UserHook};
use crate::handler::options::JobOptions;
use crate::links::Links;
#[cfg(target_os = "linux")]
use crate::node::config::PassSettings;
#[cfg(feature = "settings")]
use crate::node::config::sources::{self, SettingError};
use crate::node::config::store::Store;
use crate::node::config::{Config, ConfigError, keys};
use crate::node::control::socket;
use crate::node::diagnose::{self, finding::Finding};
use crate::node::handle::context::OwnMesh;
use crate::node::handle::mesh::Mesh;
use crate::node::lifecycle::error::StartError;
use crate::node::lifecycle::launch::{Program, Runners, start_actors};
use crate::node::lifecycle::registrations::Registration;
#[cfg(feature = "periodic")]
use crate::node::tasks::periodic::{Periodic, Schedule, given_twice};
#[cfg(target_os = "linux")]
use crate::passes::PassesBuilder;
use crate::wiring::placement::Placement;

/// A node that is being configured.
#[must_use = "a node runs only after start()"]
pub struct MeshBuilder {
    pub(crate) config: Config,
    /// In place of the default.
    status_socket: Option<Option<PathBuf>>,
    program: Program,
    #[cfg(feature = "periodic")]
    periodic: Vec<Periodic>,
}

// This method is here because the builder depends on the handle, and not the other way round.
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
            program: Program::default(),
            status_socket: None,
            #[cfg(feature = "periodic")]
            periodic: Vec::new(),
        }
    }

    // Handlers, and what they share.

    /// A value that handlers take as [`Data`](crate::Data), one of each type: a second replaces the first, so
    /// wrap two pools in types of their own. The start fails where a handler takes one that was not given.
    pub fn data<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.program.data.insert(TypeId::of::<T>(), Arc::new(value));
        self
    }

    /// Announces a value that can only be made after the start, such as state with the [`Mesh`](crate::Mesh) in it:
    /// [`Mesh::provide`](crate::Mesh::provide) gives it. A job whose handler takes it waits for 5 s in its slot, then in
    /// the store; that counts as no attempt, unless it runs [at most once](crate::Enqueue::at_most_once).
    pub fn data_later<T: Send + Sync + 'static>(mut self) -> Self {
        self.program.handlers.later.insert(TypeId::of::<T>());
        self
    }

    /// A handler, with default options: 5 attempts of 15 minutes. [`Job`] says what follows from each way to fail.
    pub fn job<J, Args, H>(self, handler: H) -> Self
    where
        J: Job,
        Args: 'static,
        H: JobHandler<J, Args>,
    {
        self.job_with(handler, JobOptions::default())
    }

    /// A handler.
    pub fn job_with<J, Args, H>(self, handler: H, options: JobOptions) -> Self
    where
        J: Job,
        Args: 'static,
        H: JobHandler<J, Args>,
    {
        self.job_named(J::NAME, handler, options)
    }

    /// A handler for the jobs called `name`, whatever [`Job::NAME`] is: for the old name of a kind that was renamed,
    /// and for kinds that are known only at run time.
    pub fn job_named<J, Args, H>(mut self, name: &str, handler: H, options: JobOptions) -> Self
    where
        J: Job,
        Args: 'static,
        H: JobHandler<J, Args>,
    {
        let (max_attempts, limits) = (options.attempts(), options.limits());
        let (runner, needs) = (TypedRunner::<J, Args, H>::new(handler, options), H::needs());
        let runner = Arc::new(runner);
        self.program.handlers.here.push(Registration {
            name: name.into(),
            runner,
            max_attempts,
            limits,
            needs,
        });
        self
    }

    /// A handler that computes for long, or waits without an await, with default options: an ordinary
    /// function, which runs in a thread beside the node's own.
    pub fn job_blocking<J, Args, H>(self, handler: H) -> Self
    where
        J: Job,
        Args: 'static,
        H: BlockingHandler<J, Args>,
    {
        self.job_blocking_with(handler, JobOptions::default())
    }

    /// As [`job_blocking`](Self::job_blocking). There are as many such threads as
    /// [`blocking_threads`](Self::blocking_threads) says, and tenants share them by the time that they use.
    ///
    /// An attempt that runs into its time-out, or whose node loses its lease, has ended; its function cannot be
    /// stopped, and runs on beside the attempt that replaces it.
    pub fn job_blocking_with<J, Args, H>(mut self, handler: H, options: JobOptions) -> Self
    where
        J: Job,
        Args: 'static,
        H: BlockingHandler<J, Args>,
    {
        self.program.blocking.push(Box::new(move |threads| Registration {
            name: J::NAME.into(),
            max_attempts: options.attempts(),
            limits: options.limits(),
            needs: H::needs(),
            runner: Arc::new(BlockingRunner::<J, Args, H>::new(handler, options, threads)),
        }));
        self
    }

    /// Passes that this node's jobs, and its user, hand to worker processes of the machine. Their options take the
    /// place of what settings said before.
    #[cfg(target_os = "linux")]
    pub fn passes(mut self, passes: PassesBuilder) -> Self {
        let (no_worker_after, orphans_after) = passes.bounds();
        self.config.of_passes = PassSettings { no_worker_after, orphans_after };
        self.program.passes = Some(passes);
        self
    }

    /// Jobs of this kind run in worker processes, by the handler that
    /// [`register_job`](crate::passes::RegisterJob::register_job) gives them: what crashes, leaks or
    /// spins there does so outside of the node. A worker that dies ends the attempt, and the job's
    /// retries are those of `options`; an attempt that runs into its time-out takes its worker's
    /// process with it. An attempt whose node has died, or has lost its lease, runs on in the worker
    /// beside the one that replaces it, until its time-out: what it writes is to be fenced, by
    /// [`JobCall::fencing_token`](crate::passes::JobCall::fencing_token). Needs
    /// [`passes`](Self::passes).
    #[cfg(target_os = "linux")]
    pub fn job_in_workers<J: Job>(mut self, options: JobOptions) -> Self {
        self.program.in_workers.push((J::NAME, options));
        self
    }

    /// At each tick of the schedule a job, once over the whole mesh, however many nodes are given it: its id is
    /// made of the tick, of `name` and of the kind of job. It is due at the tick, by the clock of the store. Ticks that
    /// go by while no node runs, or its machine sleeps, are left out. `make` is given the time of the tick; an id of
    /// its own is replaced, and where it panics, the tick has no job. Each periodic job of a node needs a name of its
    /// own.
    ///
    /// The clocks of nodes may differ by less than [retention](Self::retention) keeps a job.
    #[cfg(feature = "periodic")]
    pub fn periodic<J: Job>(
        mut self,
        name: impl Into<String>,
        schedule: Schedule,
        make: impl Fn(SystemTime) -> Enqueue<J> + Send + 'static,
    ) -> Self {
        self.periodic.push(Periodic::new(name.into(), schedule, make));
        self
    }

    /// Jobs of this kind may be enqueued here; other nodes run them. They wait in the store while no
    /// present node has a handler for them, at nobody's cost. Attempts are fixed where a job is accepted: these have 5,
    /// unless their `Enqueue` says otherwise.
    pub fn job_elsewhere<J: Job>(mut self) -> Self {
        self.program.handlers.elsewhere.insert(J::NAME.into());
        self
    }

    /// Is told when attempts of jobs begin and end here, for tracing and metrics. May be given several times: the
    /// first is told first of a begin, and last of an end. Without one, attempts cost nothing more.
    pub fn hook(mut self, hook: impl AttemptHook) -> Self {
        self.program.hooks.push(Box::new(UserHook(hook)));
        self
    }

    /// Which arbiters the node's actors run on.
    pub fn placement(mut self, placement: Placement) -> Self {
        self.program.placement = placement;
        self
    }

    /// What stands between the node and its network.
    pub fn links(mut self, links: Arc<dyn Links>) -> Self {
        self.program.links = links;
        self
    }

    /// Where `meshwork status` finds this node: a Unix socket for this user alone, or with `None` nowhere. Default:
    /// `ID.sock` in `$XDG_RUNTIME_DIR/meshwork`, or in a folder among the temporary files. Where it cannot be made, that
    /// is logged, and the node goes on. Processes of this user can also watch jobs by it, and enqueue some.
    pub fn status_socket(mut self, path: Option<&Path>) -> Self {
        self.status_socket = Some(path.map(Into::into));
        self
    }

    /// Without all that reaches beyond the process or acts by itself. Jobs that need that can still be enqueued.
    pub(crate) fn isolated(mut self) -> Self {
        #[cfg(feature = "periodic")]
        self.periodic.clear();
        #[cfg(target_os = "linux")]
        {
            self.program.passes = None;
            self.program
                .handlers
                .elsewhere
                .extend(self.program.in_workers.drain(..).map(|(name, _)| name.into()));
        }
        #[cfg(feature = "postgres")]
        for job in self
            .program
            .handlers
            .here
            .extract_if(.., |job| job.needs.contains(&crate::handler::TRANSACTIONS))
        {
            self.program.handlers.elsewhere.insert(job.name);
        }
        self.status_socket(None)
    }

    // Settings. Each method sets one or several entries of the list in `config::settings`.

    /// The node's name so far.
    pub fn node_id(&self) -> &str {
        &self.config.id
    }

    /// The name of the mesh, which keeps meshes on one network apart. Default `meshwork`.
    pub fn mesh_name(mut self, name: impl Into<String>) -> Self {
        self.config.mesh_name = name.into();
        self
    }

    /// The address of the gossip port, UDP and TCP. Default `127.0.0.1:0`: any free port.
    pub fn bind(mut self, addr: impl Into<String>) -> Self {
        self.config.bind = addr.into();
        self
    }

    /// The address of the steal port, TCP. Default: any free port of the bound address.
    pub fn steal_bind(mut self, addr: impl Into<String>) -> Self {
        self.config.steal_bind = Some(addr.into());
        self
    }

    /// The gossip address that others are told, when it is not the bound one. A port of 0 stands for
    /// the bound port. The steal port is told with the same IP address.
    pub fn advertise(mut self, addr: impl Into<String>) -> Self {
        self.config.advertise = Some(addr.into());
        self
    }

    /// The file of the mesh's keys, as [`read_key_file`](crate::read_key_file) has it; it is read at the start. With a
    /// key, all that nodes send each other is encrypted and authenticated, and any address may be bound. Default: none.
    pub fn key_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.config.key_file = Some(path.into());
        self
    }

    /// The mesh's keys, 1 to 8, in place of a [file](Self::key_file). The node sends with the first, and accepts all.
    pub fn keys(mut self, keys: impl IntoIterator<Item = Key>) -> Self {
        self.config.keys = Some(keys.into_iter().collect());
        self
    }

    /// The stage at which a running mesh is given its first key. Default: [`Encryption::Require`]. It is an error to set
    /// it without a key.
    pub fn encryption(mut self, encryption: Encryption) -> Self {
        self.config.encryption = Some(encryption);
        self
    }

    /// The keyring that these settings stand for now, for [`Mesh::set_keyring`](crate::Mesh::set_keyring).
    ///
    /// # Errors
    /// [`ConfigError`] of the keys, or of their file.
    pub fn keyring(&self) -> Result<Keyring, ConfigError> {
        keys::keyring(&self.config)
    }

    /// Allows addresses that others can reach, without a key: any process that reaches them can join.
    pub fn insecure(mut self) -> Self {
        self.config.insecure = true;
        self
    }

    /// A node to join, `host:port`. Names are resolved each time they are tried.
    pub fn seed(mut self, seed: impl Into<String>) -> Self {
        self.config.seeds.push(seed.into());
        self
    }

    /// Nodes to join.
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.config.seeds.extend(seeds.into_iter().map(Into::into));
        self
    }

    /// What the node says of itself, such as `("zone", "eu-1")`, for all members to see:
    /// [`Member::tags`](crate::Member). They have 512 bytes at most, and may be changed by
    /// [`Mesh::set_tags`](crate::Mesh::set_tags).
    pub fn tags<K: Into<String>, V: Into<String>>(
        mut self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        let tags = tags.into_iter().map(|(key, value)| (key.into(), value.into()));
        self.config.tags.extend(tags);
        self
    }

    /// The source of truth. Default: this node's memory.
    ///
    /// Its options take the place of what was said before by [`busy_wait`](Self::busy_wait) and the like.
    pub fn store(mut self, store: Store) -> Self {
        self.config.of_store.take_from(&store);
        self.config.store = store;
        self
    }

    /// When a commit to a SQLite file counts as done. Default: when it is on the disk.
    #[cfg(feature = "sqlite")]
    pub fn durability(mut self, durability: Durability) -> Self {
        self.config.of_store.durability = durability;
        self
    }

    /// How long a request waits for the database, be it slow, away or locked by others, before it fails:
    /// at most a third of the [`lease_term`](Self::lease_term). Default 10 s.
    ///
    /// Range: 10ms to 1h; else the start fails with [`ConfigError::OutOfRange`].
    pub fn busy_wait(mut self, wait: Duration) -> Self {
        self.config.of_store.busy_wait = wait;
        self
    }

    /// Handlers that may have a [`PgTransaction`](crate::PgTransaction) at once, each by a connection of its own;
    /// the others wait. Default 8.
    ///
    /// Range: 1 to 1024; else the start fails with [`ConfigError::OutOfRange`].
    #[cfg(feature = "postgres")]
    pub fn connections(mut self, connections: usize) -> Self {
        self.config.of_store.connections = connections;
        self
    }

    /// A job that was alone under this many crashes of its nodes is dead; the same on every node.
    /// Default 3. Crashes count as attempts too, so one of fewer attempts is dead sooner.
    ///
    /// Range: 1 or more; else the start fails with [`ConfigError::OutOfRange`].
    pub fn crash_budget(mut self, crashes: u32) -> Self {
        self.config.of_store.crash_rule.crash_budget = crashes;
        self
    }

    /// A job under which the lease of its node has run out this many times is dead; the same on every
    /// node. Default 100.
    ///
    /// Range: 1 or more; else the start fails with [`ConfigError::OutOfRange`].
    pub fn lapse_budget(mut self, lapses: u32) -> Self {
        self.config.of_store.crash_rule.lapse_budget = lapses;
        self
    }

    /// Jobs that run here at once. Default: the number of processors. 0: this node only enqueues.
    ///
    /// Those do not count that stand still behind a handler which blocks their thread. What computes for long
    /// belongs in [`job_blocking`](Self::job_blocking).
    ///
    /// Range: 0 to 65536; else the start fails with [`ConfigError::OutOfRange`].
    pub fn slots(mut self, slots: usize) -> Self {
        self.config.slots = slots;
        self
    }

    /// Threads for handlers given by [`job_blocking`](Self::job_blocking). They are started when
    /// there is work. Default: the number of processors.
    ///
    /// Range: 1 to 1024; else the start fails with [`ConfigError::OutOfRange`].
    pub fn blocking_threads(mut self, threads: usize) -> Self {
        self.config.blocking_threads = threads;
        self
    }

    /// What the tenant called `name` gets on this node, in place of what [`tenants`](Self::tenants) says.
    /// The name is 1 to 64 bytes of visible text.
    pub fn tenant(mut self, name: impl Into<String>, options: TenantOptions) -> Self {
        self.config.tenants.push((name.into(), options));
        self
    }

    /// What each tenant gets on this node that has no options of its own. Default: equal shares, no limits.
    pub fn tenants(mut self, options: TenantOptions) -> Self {
        self.config.other_tenants = options;
        self
    }

    /// Jobs that this node holds claimed and unstarted. Default 64.
    ///
    /// Range: 1 to 1048576; else the start fails with [`ConfigError::OutOfRange`].
    pub fn buffer(mut self, jobs: usize) -> Self {
        self.config.buffer = jobs;
        self
    }

    /// Every start of this number that would pass by the oldest job takes it, whatever its priority, so
    /// that low ones do not wait indefinitely. Default 8; 0: none does.
    ///
    /// Range: 0 or more.
    pub fn front_every(mut self, starts: u32) -> Self {
        self.config.front_every = starts;
        self
    }

    /// A job this old is the next of its priority; until then the newest is, whose data is still warm.
    /// Default zero: first in, first out.
    ///
    /// Range: 0s or more.
    pub fn front_age_max(mut self, age: Duration) -> Self {
        self.config.front_age_max = age;
        self
    }

    /// At this number of queued jobs, or fewer, the node looks for more; at most [`buffer`](Self::buffer). Default 2.
    ///
    /// Range: 0 to 1048576; else the start fails with [`ConfigError::OutOfRange`].
    pub fn steal_threshold(mut self, jobs: usize) -> Self {
        self.config.steal_threshold = jobs;
        self
    }

    /// Most jobs in one steal. Default 16.
    ///
    /// Range: 1 to 1024; else the start fails with [`ConfigError::OutOfRange`].
    pub fn max_steal_batch(mut self, jobs: usize) -> Self {
        self.config.max_steal_batch = jobs;
        self
    }

    /// Steal requests a second that one peer may make. Default 10; 0: no limit.
    ///
    /// Range: 0 to 1000; else the start fails with [`ConfigError::OutOfRange`].
    pub fn steal_rate_limit(mut self, per_second: u32) -> Self {
        self.config.steal_rate_limit = per_second;
        self
    }

    /// Whether this node steals, and is stolen from. Default yes.
    pub fn stealing(mut self, steals: bool) -> Self {
        self.config.stealing = steals;
        self
    }

    /// Points of each member on the hash ring; the same on every node. Default 150.
    ///
    /// Range: 1 to 4096; else the start fails with [`ConfigError::OutOfRange`].
    pub fn virtual_nodes(mut self, points: u32) -> Self {
        self.config.virtual_nodes = points;
        self
    }

    /// How often an idle node asks the store for due jobs that nobody told it of. Default 1 s.
    ///
    /// Range: 10ms or more; else the start fails with [`ConfigError::OutOfRange`].
    pub fn poll_interval(mut self, interval: Duration) -> Self {
        self.config.poll_interval = interval;
        self
    }

    /// How long claims hold after the last renewal: also how long the jobs of a node that died wait.
    /// The same on every node. Default 15 s.
    ///
    /// Range: 100ms to 1d; else the start fails with [`ConfigError::OutOfRange`].
    pub fn lease_term(mut self, term: Duration) -> Self {
        self.config.lease_term = term;
        self
    }

    /// How long a handler may block its arbiter, without an await, before the node stops and its jobs
    /// go on elsewhere. Default 60 s.
    ///
    /// Range: 100ms or more; else the start fails with [`ConfigError::OutOfRange`].
    pub fn stall_limit(mut self, limit: Duration) -> Self {
        self.config.stall_limit = limit;
        self
    }

    /// Time that a handler has to return once its job is [cancelled](crate::Mesh::cancel), before it is dropped
    /// at its next await. Default 5 s.
    ///
    /// Range: 0s to 1d; else the start fails with [`ConfigError::OutOfRange`].
    pub fn cancel_grace(mut self, grace: Duration) -> Self {
        self.config.cancel_grace = grace;
        self
    }

    /// How long jobs are kept after their end: by default results for 7 days, dead letters for 30. One node of
    /// the mesh, whose setting counts, removes the older ones, in small steps; give all of them the same.
    pub fn retention(mut self, retention: Retention) -> Self {
        self.config.retention = retention;
        self
    }

    /// How long running jobs have to end when the program is told to stop: what
    /// [`Mesh::drain_limit`](crate::Mesh::drain_limit) says, for [`Mesh::shutdown`](crate::Mesh::shutdown).
    /// Default 30 s.
    ///
    /// Range: 0s to 1d; else the start fails with [`ConfigError::OutOfRange`].
    pub fn drain_limit(mut self, limit: Duration) -> Self {
        self.config.drain_limit = limit;
        self
    }

    /// How membership works, all of it. The defaults suit up to hundreds of nodes in one region.
    pub fn swim(mut self, swim: SwimConfig) -> Self {
        self.config.swim = swim;
        self
    }

    /// How often a node probes another. Default 500 ms.
    ///
    /// Range: 10ms to 1m; else the start fails with [`ConfigError::OutOfRange`].
    pub fn protocol_period(mut self, period: Duration) -> Self {
        self.config.swim.protocol_period = period;
        self
    }

    // Settings as text.

    /// Takes the settings of a file in TOML, whose keys are the names of the methods of this builder:
    /// `slots = 8`. `docs/SETTINGS.md` lists them. It has 1 MiB at most, and mode 0600 where it has `keys`.
    ///
    /// # Errors
    /// [`SettingError`], which names the line.
    #[cfg(feature = "settings")]
    pub fn settings_file(mut self, path: impl AsRef<Path>) -> Result<Self, SettingError> {
        sources::apply_file(&mut self.config, path.as_ref())?;
        Ok(self)
    }

    /// Takes the settings that the environment has: `MESHWORK_SLOTS=8`. Another variable that begins so is an
    /// error, but for `MESHWORK_CONFIG`, and those that Kubernetes makes for a service of such a name.
    ///
    /// # Errors
    /// [`SettingError`], which names the variable.
    #[cfg(feature = "settings")]
    pub fn settings_env(mut self) -> Result<Self, SettingError> {
        sources::apply_env(&mut self.config)?;
        Ok(self)
    }

    /// Takes one setting as text, by its key in a file: `("slots", "8")`, `("tenant.acme.weight", "3")`. A
    /// list has commas between its parts.
    ///
    /// # Errors
    /// [`SettingError`], which names the setting.
    #[cfg(feature = "settings")]
    pub fn setting(mut self, key: &str, text: &str) -> Result<Self, SettingError> {
        sources::apply_one(&mut self.config, key, text)?;
        Ok(self)
    }

    /// All settings as a file has them, without keys and the database's password.
    ///
    /// # Errors
    /// [`ConfigError`] where no node would start with them.
    #[cfg(feature = "settings")]
    pub fn to_toml(&self) -> Result<String, ConfigError> {
        sources::to_toml(&self.config)
    }

    // Starting.

    /// Looks at all that this node would use, as `meshwork doctor` does: settings, keys, clock, the limit of open files,
    /// the store and its filesystem, ports, passes; and it greets the seeds, and the nodes that the store knows.
    ///
    /// It makes no database, upgrades none, joins no mesh and runs no job, so it may be called beside the node. Ports
    /// are bound for a moment. It needs a `System`, as [`start`](Self::start) does.
    pub async fn diagnose(&self) -> Vec<Finding> {
        diagnose::run(&self.config, &self.program).await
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
        self.program.data.insert(TypeId::of::<OwnMesh>(), own.clone());
        let (started, runners) = start_actors(self.config, self.program).await?;
        let has_seeds = started.seeds > 0;
        let mesh = own.0.get_or_init(|| Mesh::new(started)).clone();
        #[cfg(feature = "periodic")]
        for periodic in periodic {
            actix_rt::spawn(periodic.run(mesh.enqueuer()));
        }
        // A caller who gives the start up has nothing to end the node by.
        let given_up = EndWhenDropped(Some(mesh.clone()));
        if has_seeds {
            mesh.await_joined().await?;
        }
        if let Some(path) = status_socket.unwrap_or_else(|| Some(socket::default_path(mesh.id()))) {
            socket::attach(&mesh, &path).await;
        }
        given_up.keep();
        Ok((mesh, runners))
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
    use meshwork_actors::store::sqlite::SqliteOptions;
    use meshwork_protocol::store::CrashRule;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::node::config::store::Kind;
    use crate::{Await, Enqueue, JobContext, JobError, Recorded};

    /// What the node does whose actor `struck` ends.
    async fn end_of(struck: usize) -> Option<(&'static str, StopReason)> {
        let placement = Placement::default().tenant_arbiters(1);
        let builder = Mesh::builder("a").placement(placement);
        let (mut started, _) =
            start_actors(builder.config, builder.program).await.expect("it starts");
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
        let builder = Mesh::builder("a").job(relay);
        let (started, _) = start_actors(builder.config, builder.program).await.expect("it starts");
        let job = Enqueue::new(&Relay(true)).max_attempts(1);
        let ticket = started.wired.deque.send(job).await.unwrap().unwrap();
        let recorded = started.wired.collector.send(Await(ticket.id())).await.unwrap();
        assert!(matches!(recorded, Ok(Recorded::Succeeded(_))), "{recorded:?}");
        Mesh::new(started).shutdown(Duration::ZERO).await;
    }

    #[test]
    fn of_what_is_said_of_a_database_the_last_counts() {
        let options = SqliteOptions { durability: Durability::Normal, ..SqliteOptions::default() };
        let mut node = Mesh::builder("a").store(Store::sqlite_with("jobs.db", options));
        assert_eq!(node.config.of_store.durability, Durability::Normal);
        node = node.durability(Durability::Full).busy_wait(Duration::from_secs(3)).crash_budget(5);
        node.config.of_store.put_into(&mut node.config.store);
        let Kind::Sqlite { options, .. } = &node.config.store.0 else { panic!("it is a file") };
        assert_eq!(options.durability, Durability::Full);
        assert_eq!(options.busy_wait, Duration::from_secs(3));
        let crash_rule = CrashRule { crash_budget: 5, ..CrashRule::default() };
        assert_eq!(options.crash_rule, crash_rule);
        let mut node = Mesh::builder("a").crash_budget(5);
        node.config.of_store.put_into(&mut node.config.store);
        assert!(matches!(node.config.store.0, Kind::Memory(rule) if rule == crash_rule));
    }
}
