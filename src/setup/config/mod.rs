//! A node's configuration: its values and defaults, and the errors that an invalid configuration
//! causes.
//!
//! `settings` describes each setting, `sources` reads them from files and the environment, and
//! `check` validates the result.

pub(crate) mod check;
mod id;
pub(crate) mod keys;
mod queues;
mod retention;
#[cfg(all(feature = "periodic", feature = "settings"))]
pub(crate) mod schedules;
pub(crate) mod settings;
#[cfg(feature = "settings")]
pub(crate) mod sources;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use meshwork_actors::store::StoreClock;
use meshwork_protocol::dispatch::deque::DequeConfig;
use meshwork_protocol::dispatch::lease::LeaseConfig;
use meshwork_protocol::fair::{OptionsError, TenantOptions};
use meshwork_protocol::id::NameError;
use meshwork_protocol::member::tags::{Tags, TagsError};
use meshwork_protocol::membership::config::SwimConfig;
use meshwork_protocol::passes::bounds::PASS_NO_WORKER_AFTER;
use meshwork_protocol::passes::succession::PASS_ORPHANS_AFTER;
use meshwork_protocol::payload::PayloadKeys;
use meshwork_protocol::store::jobs::retention::policy::DeclaredPeriods;
use meshwork_protocol::store::jobs::retention::sweeps::RetentionRule;
use meshwork_protocol::transport::keyring::{Encryption, Key, KeyringError};
use meshwork_protocol::wire::version::WireVersion;

use crate::stores::store::{Store, StoreSettings};

/// All settings of a node.
#[derive(Clone)]
pub(crate) struct Config {
    pub(crate) id: String,
    /// The generated node id, if any. It differs from `id` if a setting has replaced it since.
    pub(crate) generated_id: Option<String>,
    pub(crate) mesh_name: String,
    pub(crate) bind: String,
    pub(crate) steal_bind: Option<String>,
    pub(crate) advertise: Option<String>,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) keys: Option<Vec<Key>>,
    pub(crate) encryption: Option<Encryption>,
    pub(crate) payload_key_file: Option<PathBuf>,
    /// The keys of `Store::encrypted`. They stay if a setting replaces the store.
    pub(crate) payload_keys: Option<PayloadKeys>,
    pub(crate) insecure: bool,
    pub(crate) seeds: Vec<String>,
    pub(crate) tags: Vec<(String, String)>,
    pub(crate) store: Store,
    /// Settings that override the options in `store`.
    pub(crate) of_store: StoreSettings,
    pub(crate) store_wait: Duration,
    /// Whether the builder or a setting has named `store`. Until then it is a placeholder.
    pub(crate) has_store: bool,
    /// The clock of an in-memory store.
    pub(crate) memory_clock: StoreClock,
    pub(crate) slots: usize,
    /// Empty if the node serves every queue.
    pub(crate) queues: Vec<String>,
    pub(crate) queue_slots: Vec<(String, usize)>,
    pub(crate) buffer: usize,
    pub(crate) front_every: u32,
    pub(crate) front_age_max: Duration,
    pub(crate) affinity_wait: Duration,
    pub(crate) steal_threshold: usize,
    pub(crate) max_steal_batch: usize,
    pub(crate) steal_rate_limit: u32,
    pub(crate) stealing: bool,
    pub(crate) virtual_nodes: u32,
    pub(crate) poll_interval: Duration,
    pub(crate) lease_term: Duration,
    pub(crate) stall_limit: Duration,
    pub(crate) cancel_grace: Duration,
    pub(crate) drain_limit: Duration,
    /// The explicitly set retention periods, by state name.
    pub(crate) retention: DeclaredPeriods,
    pub(crate) retention_rules: Vec<RetentionRule>,
    pub(crate) of_passes: PassSettings,
    pub(crate) swim: SwimConfig,
    /// Changes to `other_tenants` by tenant name, in the order in which they apply. The names are
    /// validated with the other settings.
    pub(crate) tenants: Vec<(String, TenantOptions)>,
    pub(crate) other_tenants: TenantOptions,
    pub(crate) blocking_threads: usize,
    pub(crate) wire_version: WireVersion,
    #[cfg(all(feature = "periodic", feature = "settings"))]
    pub(crate) schedules: Vec<schedules::ScheduleSetting>,
}

/// The options of passes that are also node settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PassSettings {
    pub(crate) no_worker_after: Duration,
    pub(crate) orphans_after: Duration,
}

impl Default for PassSettings {
    fn default() -> Self {
        Self { no_worker_after: PASS_NO_WORKER_AFTER, orphans_after: PASS_ORPHANS_AFTER }
    }
}

impl Config {
    pub(crate) fn new(id: &str) -> Self {
        Self::with_processors(id, std::thread::available_parallelism().map_or(4, usize::from))
    }

    fn with_processors(id: &str, processors: usize) -> Self {
        let deque = DequeConfig::default();
        Self {
            id: id.into(),
            generated_id: None,
            mesh_name: "meshwork".into(),
            bind: "127.0.0.1:0".into(),
            steal_bind: None,
            advertise: None,
            key_file: None,
            payload_key_file: None,
            payload_keys: None,
            keys: None,
            encryption: None,
            insecure: false,
            seeds: Vec::new(),
            tags: Vec::new(),
            store: Store::memory(),
            has_store: false,
            of_store: StoreSettings::default(),
            store_wait: Duration::from_secs(60),
            memory_clock: StoreClock::default(),
            wire_version: WireVersion::default(),
            #[cfg(all(feature = "periodic", feature = "settings"))]
            schedules: Vec::new(),
            slots: processors,
            queues: Vec::new(),
            queue_slots: Vec::new(),
            buffer: deque.capacity,
            front_every: deque.front_every,
            front_age_max: deque.front_age_max,
            affinity_wait: deque.affinity_wait,
            steal_threshold: deque.steal_threshold,
            max_steal_batch: deque.max_steal_batch,
            steal_rate_limit: 10,
            stealing: true,
            virtual_nodes: 150,
            poll_interval: Duration::from_secs(1),
            lease_term: LeaseConfig::default().term(),
            stall_limit: Duration::from_secs(60),
            cancel_grace: Duration::from_secs(5),
            drain_limit: Duration::from_secs(30),
            retention: DeclaredPeriods::new(),
            retention_rules: Vec::new(),
            of_passes: PassSettings::default(),
            swim: SwimConfig::default(),
            tenants: Vec::new(),
            other_tenants: TenantOptions::default(),
            blocking_threads: processors,
        }
    }

    pub(crate) fn generate_id(&mut self) {
        self.id.clone_from(self.generated_id.insert(id::generate()));
    }

    /// Adjusts settings that are bounded by other settings, so that a changed value never conflicts
    /// with a default. If both settings of a pair were changed, [`check::check`] reports any
    /// conflict.
    pub(crate) fn reconcile(&mut self) {
        let (default, given) = (Self::new(""), self.swim.clone());
        if self.buffer == default.buffer || self.steal_threshold == default.steal_threshold {
            self.steal_threshold = self.steal_threshold.min(self.buffer);
        }
        let (swim, default) = (&mut self.swim, default.swim);
        let is_usual = given.protocol_period == default.protocol_period;
        if is_usual || given.sync_interval == default.sync_interval {
            swim.sync_interval = swim.sync_interval.max(swim.protocol_period);
        }
        if is_usual || given.redial_interval_max == default.redial_interval_max {
            swim.redial_interval_max = swim.redial_interval_max.max(swim.protocol_period);
        }
        if given.sync_interval == default.sync_interval {
            swim.tombstone_retention = swim.tombstone_retention.max(4 * swim.sync_interval);
        }
    }
}

/// An error in a node's configuration. The rejected configuration has not been applied.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The node id is not a valid name.
    #[error("node id: {0}")]
    Id(NameError),
    /// An address is not an IP address or `localhost` followed by a port.
    #[error("{what}: `{text}` is not an address with a port, like 127.0.0.1:7946 or [::1]:7946")]
    Address {
        /// The name of the setting.
        what: &'static str,
        /// The rejected text, or `***` if it may contain a secret.
        text: String,
    },
    /// A seed is not of the form `host:port`.
    #[error("seed: `{0}` is not a host with a port, like node-1:7946 or [::1]:7946")]
    Seed(String),
    /// The node's tags are invalid.
    #[error(transparent)]
    Tags(#[from] TagsError),
    /// The supplied keys do not form a valid keyring.
    #[error("keys: {0}")]
    Keys(#[from] KeyringError),
    /// The key file is unreadable, is accessible to other users, or has invalid contents.
    #[error("key_file: {path}: {reason}")]
    KeyFile {
        /// The path of the key file.
        path: PathBuf,
        /// A description of the problem. It never quotes the file's contents.
        reason: String,
    },
    /// The file with the keys of payloads is unreadable, is accessible to other users, or has
    /// invalid contents.
    #[error("payload_key_file: {path}: {reason}")]
    PayloadKeyFile {
        /// The path of the key file.
        path: PathBuf,
        /// A description of the problem. It never quotes the file's contents.
        reason: String,
    },
    /// A setting that is not meant for secrets contains an encryption key, probably by mistake. The
    /// error names the setting, but does not include the key.
    #[error(
        "{what}: the value is an encryption key; put keys in the file named by key_file, or in \
         MESHWORK_KEYS"
    )]
    MisplacedKey {
        /// The name of the setting.
        what: &'static str,
    },
    /// Neither the builder nor a setting names a store.
    #[error(
        "the node has no store; name one with `Mesh::on(Store::sqlite(\"jobs.db\"))`, `.store(..)` or \
         the setting `store`, or use `Store::memory()` if its jobs may be lost when it stops"
    )]
    NoStore,
    /// The node would listen on a non-loopback address without requiring an encryption key.
    #[error(
        "{what}: {addr} is not a loopback address and the node does not require a key, so any \
         process that reaches it could join the mesh. Create a key with `meshwork keygen --out \
         FILE`, set key_file, and leave encryption at `require`. Or, on a trusted network, call \
         `.insecure()`"
    )]
    NotLoopback {
        /// The name of the setting.
        what: &'static str,
        /// The non-loopback address.
        addr: SocketAddr,
    },
    /// The address to advertise is a wildcard such as `0.0.0.0`, which other nodes cannot connect
    /// to.
    #[error(
        "advertise: {0} is a wildcard address that other nodes cannot connect to; set advertise \
         to an address at which they can reach this node"
    )]
    NothingToAdvertise(SocketAddr),
    /// A number or duration is outside its allowed range.
    #[error("{what} is {value}, must be {range}")]
    OutOfRange {
        /// The name of the setting.
        what: &'static str,
        /// The rejected value.
        value: String,
        /// The allowed range.
        range: String,
    },
    /// The value of a setting cannot be parsed.
    #[error("{what}: `{text}` is not {expected}")]
    Unreadable {
        /// The name of the setting.
        what: &'static str,
        /// The rejected text, or `***` if it may contain a secret.
        text: String,
        /// A description of the expected format.
        expected: &'static str,
    },
    /// A tenant's name is invalid.
    #[error("tenant `{name}`: {error}")]
    TenantName {
        /// The rejected name.
        name: String,
        /// The reason why the name is invalid.
        error: NameError,
    },
    /// The options of a tenant, or the default options for all tenants, are invalid.
    #[error("tenant `{tenant}`: {error}")]
    Tenant {
        /// The tenant's name. It is the string `others` if the error is in the default options,
        /// which apply to tenants without options of their own.
        tenant: String,
        /// The reason why the options are invalid.
        error: OptionsError,
    },
    /// Another configuration error, described by the message.
    #[error("{0}")]
    Other(String),
}

/// Returns a rejected value for use in an error message. Returns `***` instead if the value may be
/// an encryption key or a database URL with a password.
pub(crate) fn redacted(text: &str) -> String {
    let has_password = text.split_once('@').is_some_and(|(user, _)| user.contains(':'))
        || text.to_lowercase().contains("password") && text.contains('=');
    if has_password || text.parse::<Key>().is_ok() { "***" } else { text }.into()
}

pub(crate) fn address(what: &'static str, text: &str) -> Result<SocketAddr, ConfigError> {
    let local = text.strip_prefix("localhost:").map(|port| format!("127.0.0.1:{port}"));
    local
        .as_deref()
        .unwrap_or(text)
        .parse()
        .map_err(|_| ConfigError::Address { what, text: redacted(text) })
}

/// Validates key-value pairs and converts them to tags.
pub(crate) fn tags_of(tags: &[(String, String)]) -> Result<Tags, ConfigError> {
    Ok(Tags::new(tags.iter().cloned())?)
}

/// Checks that a seed is an IP address or host name with a port. Names are resolved later, when the
/// node connects.
pub(crate) fn check_seed(text: &str) -> Result<(), ConfigError> {
    if text.parse::<SocketAddr>().is_ok_and(|addr| addr.port() != 0) {
        return Ok(());
    }
    let wrong = || ConfigError::Seed(redacted(text));
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let visible = !host.is_empty() && !host.contains([':', '[', ']', '/', ' ']);
    let port_is_fine = port.parse::<u16>().is_ok_and(|port| port != 0);
    if visible && port_is_fine { Ok(()) } else { Err(wrong()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_must_be_a_host_with_a_valid_port() {
        for good in ["127.0.0.1:7946", "[::1]:7946", "node-1:7946", "node.example.org:1"] {
            assert!(check_seed(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "node",
            ":7946",
            "node:",
            "node:0",
            "node:99999",
            "::1:7946",
            "127.0.0.1:0",
            "http://a:1",
        ] {
            assert!(check_seed(bad).is_err(), "{bad}");
        }
    }
}
