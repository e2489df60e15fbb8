//! What can be set of a node from its builder. Each method here is a setting in
//! [`settings`](super::config::settings), or sets several at once.

use std::path::PathBuf;
use std::time::Duration;

#[cfg(feature = "sqlite")]
use meshwork_actors::store::sqlite::Durability;
use meshwork_protocol::fair::TenantOptions;
use meshwork_protocol::membership::config::SwimConfig;
use meshwork_protocol::store::retention::Retention;
use meshwork_protocol::transport::keyring::{Encryption, Key, Keyring};

use crate::node::builder::MeshBuilder;
use crate::node::config::ConfigError;
use crate::node::config::store::Store;

impl MeshBuilder {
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
        self.config.keyring()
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
}

#[cfg(test)]
mod tests {
    use meshwork_actors::store::sqlite::SqliteOptions;
    use meshwork_protocol::store::CrashRule;

    use super::*;
    use crate::Mesh;
    use crate::node::config::store::Kind;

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
