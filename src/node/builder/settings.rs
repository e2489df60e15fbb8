//! The methods of [`MeshBuilder`] that change the node's settings.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "sqlite")]
use meshwork_actors::store::sqlite::Durability;
use meshwork_protocol::fair::TenantOptions;
use meshwork_protocol::membership::config::SwimConfig;
use meshwork_protocol::store::jobs::retention::periods::{Retention, given_periods, rules_of};
use meshwork_protocol::store::jobs::retention::sweeps::RuleScope;
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::transport::keyring::{Encryption, Key, Keyring};
use meshwork_protocol::wire::version::WireVersion;

use super::MeshBuilder;
#[cfg(feature = "settings")]
use crate::setup::config::sources;
#[cfg(feature = "settings")]
use crate::setup::config::sources::SettingError;
use crate::setup::config::{ConfigError, keys};
use crate::setup::placement::Placement;
use crate::stores::overlay::overlay;
use crate::stores::store::Store;
use crate::wiring::links::Links;

impl MeshBuilder {
    /// Chooses the arbiters (threads) on which the node's actors and handlers run.
    pub fn placement(mut self, placement: Placement) -> Self {
        self.program.placement = placement;
        self
    }

    /// Sends the node's traffic through a [`LinkTable`](crate::testing::LinkTable), to simulate
    /// latency, packet loss or a partition. By default, traffic goes straight to the network.
    pub fn links(mut self, links: Arc<dyn Links>) -> Self {
        self.program.links = links;
        self
    }

    /// Sets the path of the Unix socket that `meshwork status` connects to. `None` disables the
    /// socket.
    ///
    /// Only the current user can open the socket. That user's processes can also use it to watch
    /// and enqueue jobs. If the socket cannot be created, the node logs the error and runs without
    /// it.
    ///
    /// Defaults to `<id>.sock` in `$XDG_RUNTIME_DIR/meshwork`, or in a private subdirectory of the
    /// temporary directory if that variable is not set.
    #[doc(alias = "control_socket")]
    pub fn status_socket(mut self, path: Option<&Path>) -> Self {
        self.status_socket = Some(path.map(Into::into));
        self
    }

    /// Removes the features that reach outside the process or act on their own, such as passes and
    /// singletons. Jobs whose handlers need them can still be enqueued.
    pub(crate) fn sandboxed(mut self) -> Self {
        self.program.is_under_test = true;
        self.program.singletons.clear();
        #[cfg(target_os = "linux")]
        {
            self.program.passes = None;
            self.program
                .handlers
                .elsewhere
                .extend(self.program.in_workers.drain(..).map(|(name, ..)| name.into()));
        }
        #[cfg(feature = "postgres-no-provider")]
        if !matches!(self.config.store.0, crate::stores::store::StoreKind::Postgres(_)) {
            for job in
                self.program.handlers.here.extract_if(.., |job| {
                    job.needs.contains(&crate::handlers::context::TRANSACTIONS)
                })
            {
                self.program.handlers.elsewhere.insert(job.name);
            }
        }
        self.status_socket(None)
    }

    // Settings. Each method sets one or several entries of the list in `config::settings`.

    /// Sets the node's name, which must be unique in the mesh. See [`Mesh::builder`](crate::Mesh::builder).
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.config.id = id.into();
        self
    }

    /// Returns the node name that is currently configured.
    pub(crate) fn node_id(&self) -> &str {
        &self.config.id
    }

    /// Sets the name of the mesh, which keeps different meshes on one network apart. It must be the
    /// same on every node. Defaults to `meshwork`.
    #[doc(alias = "cluster_name")]
    pub fn mesh_name(mut self, name: impl Into<String>) -> Self {
        self.config.mesh_name = name.into();
        self
    }

    /// Sets the address on which the node listens for gossip, over both UDP and TCP. Defaults to
    /// `127.0.0.1:0`, which picks a free port.
    pub fn bind(mut self, addr: impl Into<String>) -> Self {
        self.config.bind = addr.into();
        self
    }

    /// Sets the TCP address on which the node serves work-stealing requests. Defaults to a free
    /// port on the IP address of [`bind`](Self::bind).
    pub fn steal_bind(mut self, addr: impl Into<String>) -> Self {
        self.config.steal_bind = Some(addr.into());
        self
    }

    /// Sets the gossip address that other nodes use to reach this one, if it differs from
    /// [`bind`](Self::bind).
    ///
    /// Port 0 stands for the port that was bound. The work-stealing port is advertised with the
    /// same IP address.
    pub fn advertise(mut self, addr: impl Into<String>) -> Self {
        self.config.advertise = Some(addr.into());
        self
    }

    /// Sets the file from which the node reads the mesh's encryption keys at startup. See
    /// [`read_key_file`](crate::encryption::read_key_file) for the format.
    ///
    /// If an encryption key is set, all traffic between nodes is encrypted and authenticated, and
    /// the node may bind any address. By default there is no key, and only loopback addresses are
    /// allowed.
    pub fn key_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.config.key_file = Some(path.into());
        self
    }

    /// Sets the file with the keys that encrypt payloads in the store, as an alternative to
    /// [`Store::encrypted`]. It has the format of [`key_file`](Self::key_file), and is read at
    /// startup. By default, payloads are not encrypted.
    pub fn payload_key_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.config.payload_key_file = Some(path.into());
        self
    }

    /// Sets the mesh's encryption keys directly, as an alternative to [`key_file`](Self::key_file).
    ///
    /// Supply 1 to 8 keys. The node encrypts with the first key and accepts messages encrypted with
    /// any of them.
    pub fn keys(mut self, keys: impl IntoIterator<Item = Key>) -> Self {
        self.config.keys = Some(keys.into_iter().collect());
        self
    }

    /// Sets how strictly the node enforces encryption. Defaults to [`Encryption::Require`].
    ///
    /// The less strict values let you turn on encryption step by step in a running, unencrypted
    /// mesh. Startup fails if you call this method without giving the node a key.
    pub fn encryption(mut self, encryption: Encryption) -> Self {
        self.config.encryption = Some(encryption);
        self
    }

    /// Builds the keyring that the current settings describe, reading the key file if one is set.
    /// Pass the result to [`Mesh::set_keyring`](crate::Mesh::set_keyring) to rotate the keys of a running node.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError`] if the keys are invalid, the key file cannot be used, or the key
    /// settings conflict.
    pub fn keyring(&self) -> Result<Keyring, ConfigError> {
        keys::keyring(&self.config)
    }

    /// Allows the node to bind a non-loopback address without an encryption key. Any process that
    /// can reach the address can then join the mesh.
    pub fn insecure(mut self) -> Self {
        self.config.insecure = true;
        self
    }

    /// Adds a seed: the `host:port` gossip address of a node through which this node joins the
    /// mesh.
    ///
    /// Host names are resolved again at each connection attempt. A node with an encryption key
    /// needs no seed, because it finds the other nodes through the store.
    pub fn seed(mut self, seed: impl Into<String>) -> Self {
        self.config.seeds.push(seed.into());
        self
    }

    /// Adds several seeds. See [`seed`](Self::seed).
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.config.seeds.extend(seeds.into_iter().map(Into::into));
        self
    }

    /// Adds key-value tags such as `("zone", "eu-1")`, which all members see in
    /// [`Member::tags`](crate::membership::Member::tags).
    ///
    /// All tags together may take at most 512 bytes. [`Mesh::set_tags`](crate::Mesh::set_tags) changes them at run time.
    pub fn tags<K: Into<String>, V: Into<String>>(
        mut self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        let tags = tags.into_iter().map(|(key, value)| (key.into(), value.into()));
        self.config.tags.extend(tags);
        self
    }

    /// Sets the database that holds jobs and leases. A node does not start without one.
    ///
    /// The options that `store` leaves at their defaults keep the values that
    /// [`busy_wait`](Self::busy_wait) and the other settings have given them.
    pub fn store(mut self, store: Store) -> Self {
        self.config.of_store.take_from(&store);
        self.config.payload_keys = store.1.clone().or(self.config.payload_keys);
        (self.config.store, self.config.has_store) = (store, true);
        self
    }

    /// Sets when a SQLite commit counts as complete. Defaults to [`Durability::Full`], which waits
    /// for fsync.
    #[cfg(feature = "sqlite")]
    pub fn durability(mut self, durability: Durability) -> Self {
        self.config.of_store.durability = durability;
        self
    }

    /// Sets how long a request waits for a slow, unavailable or locked database before it fails.
    ///
    /// The wait is capped at a third of [`lease_term`](Self::lease_term). On PostgreSQL, a queued request can
    /// wait up to three times as long. Defaults to 10 s.
    ///
    /// Range: 10ms to 1h. Other values make startup fail with [`ConfigError::OutOfRange`].
    pub fn busy_wait(mut self, wait: Duration) -> Self {
        self.config.of_store.busy_wait = wait;
        self
    }

    /// Sets how long a starting node retries while its PostgreSQL server is unreachable, starting or
    /// full. A rejected login, such as a wrong password, fails at once. Defaults to 1 minute.
    ///
    /// Range: 0s to 1d. Other values make startup fail with [`ConfigError::OutOfRange`].
    pub fn store_wait(mut self, wait: Duration) -> Self {
        self.config.store_wait = wait;
        self
    }

    /// Limits how many handlers can hold a [`PgTransaction`](crate::PgTransaction) at once.
    ///
    /// Each transaction uses its own database connection. Further handlers wait for a free one.
    /// Defaults to 8.
    ///
    /// Range: 1 to 1024. Other values make startup fail with [`ConfigError::OutOfRange`].
    #[doc(alias = "pool_size")]
    #[cfg(feature = "postgres-no-provider")]
    pub fn connections(mut self, connections: usize) -> Self {
        self.config.of_store.connections = connections;
        self
    }

    /// Sets how long an unused PostgreSQL connection stays open. The connections for jobs and leases
    /// always stay open, and so does the last one for handlers' transactions. Defaults to 30 seconds.
    ///
    /// Range: 1s to 1d. Other values make startup fail with [`ConfigError::OutOfRange`].
    #[cfg(feature = "postgres-no-provider")]
    pub fn connection_idle_timeout(mut self, timeout: Duration) -> Self {
        self.config.of_store.connection_idle_timeout = timeout;
        self
    }

    /// Reads the PostgreSQL password from this file for each new connection, so that it can be
    /// rotated without a restart. The file takes precedence over a password in the URL.
    #[cfg(feature = "postgres-no-provider")]
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.config.of_store.password_file = Some(path.into());
        self
    }

    /// Sets whether the node creates and upgrades the store's tables when it starts. Defaults to
    /// `true`.
    ///
    /// If this is `false`, startup fails until `meshwork migrate` has brought the tables up to date.
    #[cfg(any(feature = "sqlite", feature = "postgres-no-provider"))]
    pub fn auto_migrate(mut self, is_on: bool) -> Self {
        self.config.of_store.auto_migrate = is_on;
        self
    }

    /// Sets whether the SQLite file also holds an application's tables, as with
    /// [`Store::shared_file`]. Defaults to `false`.
    #[cfg(feature = "sqlite")]
    pub fn shared_file(mut self, is_on: bool) -> Self {
        self.config.of_store.shared_file = is_on;
        self
    }

    /// Sets how many node crashes a job may cause before it is marked dead.
    ///
    /// A crash is charged to a job only if no other job was running on that node. A crash also uses
    /// up an attempt, so a job with few attempts may become dead sooner. Use the same value on
    /// every node. Defaults to 3.
    ///
    /// Range: 1 or more. Other values make startup fail with [`ConfigError::OutOfRange`].
    pub fn crash_budget(mut self, crashes: u32) -> Self {
        self.config.of_store.crash_rule.crash_budget = crashes;
        self
    }

    /// Sets how many lease expiries may interrupt a running job before the job is marked dead.
    ///
    /// Use the same value on every node. Defaults to 100.
    ///
    /// Range: 1 or more. Other values make startup fail with [`ConfigError::OutOfRange`].
    #[doc(alias = "lease_expiry")]
    pub fn lapse_budget(mut self, lapses: u32) -> Self {
        self.config.of_store.crash_rule.lapse_budget = lapses;
        self
    }

    /// Sets how many jobs this node runs concurrently. Defaults to the number of CPUs.
    ///
    /// With 0, the node only enqueues jobs. If a handler blocks its thread, the other jobs on that
    /// thread do not count toward the limit while they are stalled. Register CPU-heavy handlers
    /// with [`job_blocking`](Self::job_blocking).
    ///
    /// Range: 0 to 65536. Other values make startup fail with [`ConfigError::OutOfRange`].
    #[doc(alias = "concurrency")]
    pub fn slots(mut self, slots: usize) -> Self {
        self.config.slots = slots;
        self
    }

    /// Restricts this node to the jobs of some queues. By default, or if `queues` is empty, the node
    /// serves all queues.
    ///
    /// The node never claims, steals or is assigned a job of another queue, but it can still enqueue
    /// such jobs. Include `"default"` for jobs that are in no other queue. Jobs that no node serves
    /// wait in the store, and are reported as [unserved](crate::Mesh::unserved).
    ///
    /// Startup fails if there are more than 256 queues, or if a name is not 1 to 64 bytes of visible
    /// text.
    ///
    /// # Examples
    ///
    /// ```
    /// let node = meshwork::Mesh::builder("gpu-1").queues(["render", "train"]);
    /// ```
    pub fn queues(mut self, queues: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.config.queues = queues.into_iter().map(Into::into).collect();
        self
    }

    /// Limits the jobs of `queue` to `slots` of this node's [slots](Self::slots). By default a queue
    /// may use all of them.
    ///
    /// The cap reserves no slots for the queue. While the queue is at its cap, its remaining jobs
    /// are left to other nodes, and the other queues use the remaining slots.
    ///
    /// Startup fails unless `slots` is 1 to 65536 and the node [serves](Self::queues) the queue.
    ///
    /// # Examples
    ///
    /// ```
    /// // Reports never occupy more than two of the sixteen slots.
    /// let node = meshwork::Mesh::builder("worker-1").slots(16).queue_slots("reports", 2);
    /// ```
    pub fn queue_slots(mut self, queue: impl Into<String>, slots: usize) -> Self {
        self.config.queue_slots.push((queue.into(), slots));
        self
    }

    /// Sets the size of the thread pool for handlers registered with
    /// [`job_blocking`](Self::job_blocking).
    ///
    /// Threads are started on demand. Defaults to the number of CPUs.
    ///
    /// Range: 1 to 1024. Other values make startup fail with [`ConfigError::OutOfRange`].
    pub fn blocking_threads(mut self, threads: usize) -> Self {
        self.config.blocking_threads = threads;
        self
    }

    /// Sets the weight and limits of one tenant on this node. The options that `options` does not
    /// set come from [`tenants`](Self::tenants).
    ///
    /// `name` must be 1 to 64 bytes of visible text.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// use meshwork::limits::TenantOptions;
    ///
    /// let node = Mesh::builder("worker-1").tenant("acme", TenantOptions::new().weight(3));
    /// ```
    pub fn tenant(mut self, name: impl Into<String>, options: TenantOptions) -> Self {
        self.config.tenants.push((name.into(), options));
        self
    }

    /// Sets the weight and limits of every tenant, which [`tenant`](Self::tenant) can override.
    /// Only the options that `options` sets are changed. Defaults to equal weights and no limits.
    pub fn tenants(mut self, options: TenantOptions) -> Self {
        self.config.other_tenants = options.over(self.config.other_tenants);
        self
    }

    /// Sets a default for a limit over all nodes. A string selects
    /// [limit keys](crate::Enqueue::limit), and [`LimitTarget`] also selects tenants, queues or
    /// handlers.
    ///
    /// The values that `limit` does not name come from an earlier call with the same target, or else
    /// from the builder's more general pattern.
    ///
    /// The node stores this default before claiming its first job. The new default replaces an
    /// earlier default for the same target. It does not replace a limit from
    /// [`Mesh::set_limit`](crate::MeshHandle::set_limit) or `meshwork limits set`. A stored default stays
    /// until it is [removed](crate::MeshHandle::remove_limit), even if no node declares it anymore.
    ///
    /// An invalid pattern or value makes startup fail with [`StartError::Limit`](crate::StartError::Limit).
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::limits::LimitTarget;
    /// use meshwork::{Limit, Mesh};
    ///
    /// let builder = Mesh::builder("a")
    ///     .limit("partner/*", Limit::new().concurrency(2))
    ///     .limit(LimitTarget::tenant("*"), Limit::new().concurrency(50));
    /// ```
    pub fn limit(mut self, target: impl Into<LimitTarget>, limit: Limit) -> Self {
        self.program.limits.push((target.into(), limit));
        self
    }

    /// Sets how many claimed jobs may wait in the node's deque (its local run queue). Defaults to
    /// 64.
    ///
    /// Range: 1 to 1048576. Other values make startup fail with [`ConfigError::OutOfRange`].
    #[doc(alias = "prefetch")]
    pub fn buffer(mut self, jobs: usize) -> Self {
        self.config.buffer = jobs;
        self
    }

    /// Sets how often the oldest queued job is started regardless of its priority, which prevents
    /// starvation.
    ///
    /// With a value of `n`, at most `n - 1` higher-priority jobs in a row start ahead of the oldest
    /// job. The oldest job then starts next. 0 disables this. Defaults to 8.
    ///
    /// Range: 0 or more.
    #[doc(alias = "starvation")]
    pub fn front_every(mut self, starts: u32) -> Self {
        self.config.front_every = starts;
        self
    }

    /// Sets how long newer jobs may overtake an older job of the same priority.
    ///
    /// While the oldest queued job has waited less than this, the node starts the newest jobs
    /// first, because their data is more likely to be cached. Once the oldest job has waited this
    /// long, it starts next. Defaults to zero, which means first in, first out.
    ///
    /// Range: 0s or more.
    #[doc(alias = "lifo")]
    pub fn front_age_max(mut self, age: Duration) -> Self {
        self.config.front_age_max = age;
        self
    }

    /// Sets how long a job with a routing key waits for the node that owns the key, even though
    /// another node has a free slot.
    ///
    /// After half of this time, the next two nodes on the hash ring may take the job. After the
    /// full time, any node may take it. Choose about the time that a cache miss costs, and use the
    /// same value on every node. With zero, any node takes any job at once. Defaults to 50 ms.
    ///
    /// Range: 0s to 1m.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// // Loading a customer's model takes two seconds.
    /// let node = meshwork::Mesh::builder("node-1").affinity_wait(Duration::from_secs(2));
    /// ```
    pub fn affinity_wait(mut self, wait: Duration) -> Self {
        self.config.affinity_wait = wait;
        self
    }

    /// Sets the low-water mark of the local queue. The node looks for more work when it has this
    /// many queued jobs or fewer.
    ///
    /// It must not exceed [`buffer`](Self::buffer). Defaults to 2.
    ///
    /// Range: 0 to 1048576. Other values make startup fail with [`ConfigError::OutOfRange`].
    pub fn steal_threshold(mut self, jobs: usize) -> Self {
        self.config.steal_threshold = jobs;
        self
    }

    /// Limits how many jobs one steal transfers. Defaults to 16.
    ///
    /// Range: 1 to 1024. Other values make startup fail with [`ConfigError::OutOfRange`].
    pub fn max_steal_batch(mut self, jobs: usize) -> Self {
        self.config.max_steal_batch = jobs;
        self
    }

    /// Limits how many steal requests per second this node accepts from each peer. 0 means no
    /// limit. Defaults to 10.
    ///
    /// Range: 0 to 1000. Other values make startup fail with [`ConfigError::OutOfRange`].
    pub fn steal_rate_limit(mut self, per_second: u32) -> Self {
        self.config.steal_rate_limit = per_second;
        self
    }

    /// Enables or disables work stealing, both by this node and from it. Defaults to `true`.
    pub fn stealing(mut self, steals: bool) -> Self {
        self.config.stealing = steals;
        self
    }

    /// Sets how many points each member has on the consistent hash ring.
    ///
    /// The value must be the same on every node. Defaults to 150.
    ///
    /// Range: 1 to 4096. Other values make startup fail with [`ConfigError::OutOfRange`].
    pub fn virtual_nodes(mut self, points: u32) -> Self {
        self.config.virtual_nodes = points;
        self
    }

    /// Makes the node imitate a release whose wire version is higher by `versions`. This is for
    /// meshwork's own upgrade tests.
    #[doc(hidden)]
    pub fn wire_versions_ahead(mut self, versions: u8) -> Self {
        self.config.wire_version = WireVersion::ahead(versions);
        self
    }

    /// Sets how often the store is polled for due jobs that no node was notified about. Among the
    /// nodes with the same handlers, one polls at this interval and the others ten times less often.
    /// Defaults to 1 s.
    ///
    /// Range: 10ms or more. Other values make startup fail with [`ConfigError::OutOfRange`].
    pub fn poll_interval(mut self, interval: Duration) -> Self {
        self.config.poll_interval = interval;
        self
    }

    /// Sets how long the node's lease stays valid after each renewal. The node keeps its claimed
    /// jobs only while its lease is valid.
    ///
    /// This is also how long the jobs of a dead node may wait before they are requeued. Nodes
    /// link only if they have the same value. Defaults to 15 s.
    ///
    /// Range: 100ms to 1d. Other values make startup fail with [`ConfigError::OutOfRange`].
    #[doc(alias = "lease_ttl")]
    pub fn lease_term(mut self, term: Duration) -> Self {
        self.config.lease_term = term;
        self
    }

    /// Sets how long a handler may block its thread without yielding before the node stops.
    ///
    /// Other nodes then take over the node's jobs. Defaults to 60 s.
    ///
    /// Range: 100ms or more. Other values make startup fail with [`ConfigError::OutOfRange`].
    pub fn stall_limit(mut self, limit: Duration) -> Self {
        self.config.stall_limit = limit;
        self
    }

    /// Sets how long a handler has to return after its job is [cancelled](crate::MeshHandle::cancel).
    ///
    /// After this time the handler's future is dropped at its next `.await`. Defaults to 5 s.
    ///
    /// Range: 0s to 1d. Other values make startup fail with [`ConfigError::OutOfRange`].
    pub fn cancel_grace(mut self, grace: Duration) -> Self {
        self.config.cancel_grace = grace;
        self
    }

    /// Sets how long finished jobs stay in the store. Defaults to 7 days for succeeded and
    /// cancelled jobs, and 30 days for dead jobs.
    ///
    /// The periods that you set are written to the store, and apply to the whole mesh. Periods that
    /// you leave out do not change. While nodes disagree, the longer period applies. Once no running
    /// node sets a period, it lapses if it is shorter than the default, and otherwise stays.
    /// [`Mesh::set_retention`](crate::MeshHandle::set_retention) takes precedence.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use std::time::Duration;
    /// use meshwork::stores::Retention;
    ///
    /// let hour = Duration::from_secs(3_600);
    /// let node = Mesh::builder("worker-1").retention(Retention::new().succeeded(hour).dead(None));
    /// ```
    pub fn retention(mut self, retention: Retention) -> Self {
        let periods = given_periods(retention).map(|(state, age)| (state.name().into(), age));
        self.config.retention.extend(periods);
        self
    }

    /// Sets the [retention](Self::retention) periods for the jobs of one handler, in any queue.
    ///
    /// The periods also apply to jobs that have already finished. For a period that you leave out,
    /// the jobs follow their queue or the whole mesh.
    pub fn handler_retention(mut self, handler: &str, retention: Retention) -> Self {
        self.config.add_retention_rules(rules_of(RuleScope::Handler, handler, retention));
        self
    }

    /// Like [`handler_retention`](Self::handler_retention), but for the jobs of one queue. A
    /// handler's periods take precedence.
    pub fn queue_retention(mut self, queue: &str, retention: Retention) -> Self {
        self.config.add_retention_rules(rules_of(RuleScope::Queue, queue, retention));
        self
    }

    /// Sets how long running jobs have to finish during a graceful shutdown. Defaults to 30 s.
    ///
    /// The node does not apply this value by itself. Read it with [`Mesh::drain_limit`](crate::Mesh::drain_limit) and pass it
    /// to [`Mesh::shutdown`](crate::Mesh::shutdown) or [`Mesh::serve`](crate::Mesh::serve).
    ///
    /// Range: 0s to 1d. Other values make startup fail with [`ConfigError::OutOfRange`].
    #[doc(alias = "shutdown_timeout")]
    pub fn drain_limit(mut self, limit: Duration) -> Self {
        self.config.drain_limit = limit;
        self
    }

    /// Changes the settings of the SWIM membership protocol in which `swim` differs from the default.
    /// The defaults suit up to hundreds of nodes in one region.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "builder methods take their options by value"
    )]
    pub fn swim(mut self, swim: SwimConfig) -> Self {
        let (own, usual) = (&mut self.config.swim, SwimConfig::default());
        overlay(&mut own.protocol_period, swim.protocol_period, usual.protocol_period);
        overlay(&mut own.indirect_ping_count, swim.indirect_ping_count, usual.indirect_ping_count);
        overlay(
            &mut own.suspicion_multiplier,
            swim.suspicion_multiplier,
            usual.suspicion_multiplier,
        );
        overlay(
            &mut own.retransmit_multiplier,
            swim.retransmit_multiplier,
            usual.retransmit_multiplier,
        );
        overlay(&mut own.sync_interval, swim.sync_interval, usual.sync_interval);
        overlay(&mut own.redial_interval_max, swim.redial_interval_max, usual.redial_interval_max);
        overlay(&mut own.tombstone_retention, swim.tombstone_retention, usual.tombstone_retention);
        self
    }

    /// Sets how often the node probes another member to detect failures. Defaults to 500 ms.
    ///
    /// Range: 10ms to 1m. Other values make startup fail with [`ConfigError::OutOfRange`].
    #[doc(alias = "probe_interval")]
    pub fn protocol_period(mut self, period: Duration) -> Self {
        self.config.swim.protocol_period = period;
        self
    }

    // Methods that read and write settings as text.

    /// Applies the settings in a TOML file, overriding values that were set earlier.
    ///
    /// The keys are the names of this builder's methods, as in `slots = 8`. The page
    /// `docs/reference/settings.md` lists them. The file may be at most 1 MiB, and needs mode 0600 if it
    /// contains `keys`.
    ///
    /// # Errors
    ///
    /// Returns [`SettingError`] if the file cannot be read, or if it has an unknown key or an
    /// invalid value. The error names the file and the line.
    #[cfg(feature = "settings")]
    pub fn settings_file(mut self, path: impl AsRef<Path>) -> Result<Self, SettingError> {
        sources::apply_file(&mut self.config, path.as_ref())?;
        Ok(self)
    }

    /// Applies the settings in environment variables such as `MESHWORK_SLOTS=8`, overriding values
    /// that were set earlier.
    ///
    /// # Errors
    ///
    /// Returns [`SettingError`] if a value is invalid, or if a variable starts with `MESHWORK_` and
    /// is not a setting. `MESHWORK_CONFIG` and the variables that Kubernetes creates for a service
    /// named `meshwork` are ignored.
    #[cfg(feature = "settings")]
    pub fn settings_env(mut self) -> Result<Self, SettingError> {
        sources::apply_env(&mut self.config)?;
        Ok(self)
    }

    /// Applies one setting from text, such as `("slots", "8")` or `("tenant.acme.weight", "3")`.
    ///
    /// `key` is the setting's TOML key. Separate the items of a list with commas.
    ///
    /// # Errors
    ///
    /// Returns [`SettingError`] if the key is unknown or the value is invalid.
    #[cfg(feature = "settings")]
    pub fn setting(mut self, key: &str, text: &str) -> Result<Self, SettingError> {
        sources::apply_one(&mut self.config, key, text)?;
        Ok(self)
    }

    /// Renders the effective settings as a TOML file, omitting encryption keys and the database
    /// password.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError`] if the settings are invalid.
    #[cfg(feature = "settings")]
    pub fn to_toml(&self) -> Result<String, ConfigError> {
        sources::to_toml(&self.config)
    }
}
