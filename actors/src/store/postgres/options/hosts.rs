//! Holds the hosts of a connection string, and decides the order in which they are tried.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::keywords::ConnectionParameters;
use crate::platform::network::HAS_UNIX_SOCKETS;

use meshwork_protocol::sort::OrderBy;

const PORT_DEFAULT: u16 = 5432;

/// The maximum number of remembered connection outcomes. The bound is needed because a host name
/// may keep resolving to new addresses.
const OUTCOMES_MAX: usize = 256;

/// The folders in which distributions, and PostgreSQL's own build, put the server's socket.
const SOCKET_FOLDERS: [&str; 2] = ["/var/run/postgresql", "/tmp"];

/// One entry of the host list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct Host {
    /// A host name, an IP address, or the folder of a Unix socket.
    pub name: String,
    /// The address to use without resolving the name.
    pub address: Option<IpAddr>,
    pub port: u16,
}

impl Host {
    pub(in super::super) fn is_socket(&self) -> bool {
        self.address.is_none() && self.name.starts_with('/')
    }

    /// Returns whether this is a socket in a default folder, which `.pgpass` calls `localhost`.
    pub(super) fn is_default_socket(&self) -> bool {
        SOCKET_FOLDERS.contains(&self.name.as_str())
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, port, .. } = self;
        if name.contains(':') { write!(f, "[{name}]:{port}") } else { write!(f, "{name}:{port}") }
    }
}

/// The kind of server to connect to: the value of `target_session_attrs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Target {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

/// The outcome of a connection attempt. Hosts are tried in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) enum ConnectOutcome {
    Connected,
    Untried,
    /// The attempt failed without a timeout, so another attempt is cheap. This outcome also applies
    /// to a standby, which may have been promoted since the attempt.
    Failed,
    /// The attempt timed out, or the caller gave up on it.
    Hung,
}

/// The host list, with the outcome of the latest attempt at each host and address.
pub(in super::super) struct Hosts {
    pub all: Vec<Host>,
    pub target: Target,
    /// Whether the user set `connect_timeout`.
    pub has_timeout: bool,
    is_random: bool,
    /// The latest outcome for each host and address, ordered from the oldest attempt to the newest.
    outcomes: Mutex<Vec<(Host, ConnectOutcome)>>,
}

impl Hosts {
    pub(super) fn new(parameters: &ConnectionParameters) -> Result<Self, String> {
        let all = list(parameters)?;
        let targets = [
            ("any", Target::Any),
            ("read-write", Target::ReadWrite),
            ("read-only", Target::ReadOnly),
            ("primary", Target::Primary),
            ("standby", Target::Standby),
            ("prefer-standby", Target::PreferStandby),
        ];
        let usual = if all.len() > 1 { Target::ReadWrite } else { Target::Any };
        let orders = [("disable", false), ("random", true)];
        Ok(Self {
            all,
            target: parameters.choice("target_session_attrs", &targets)?.unwrap_or(usual),
            has_timeout: parameters.positive("connect_timeout")?.is_some(),
            is_random: parameters.choice("load_balance_hosts", &orders)?.unwrap_or(false),
            outcomes: Mutex::default(),
        })
    }

    /// Sorts hosts, or the addresses of one host, into the order in which to try them.
    pub(in super::super) fn ordered(&self, mut hosts: Vec<Host>) -> Vec<Host> {
        if self.is_random {
            fastrand::shuffle(&mut hosts);
        }
        let outcomes = self.outcomes();
        let rank = |host: &Host| match outcomes.iter().position(|(tried, _)| tried == host) {
            None => (ConnectOutcome::Untried, 0),
            Some(at) => match outcomes[at].1 {
                ConnectOutcome::Connected if self.is_random => (ConnectOutcome::Untried, 0),
                ConnectOutcome::Connected => (ConnectOutcome::Connected, outcomes.len() - at),
                failure => (failure, at),
            },
        };
        hosts.order_by_key(rank);
        hosts
    }

    /// Begins a connection attempt. Dropping the returned guard records the outcome, which defaults
    /// to [`ConnectOutcome::Hung`].
    pub(in super::super) fn attempt<'a>(&'a self, host: &'a Host) -> ConnectAttempt<'a> {
        ConnectAttempt { hosts: self, host, outcome: ConnectOutcome::Hung }
    }

    fn outcomes(&self) -> MutexGuard<'_, Vec<(Host, ConnectOutcome)>> {
        self.outcomes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An attempt to connect that is in progress.
pub(in super::super) struct ConnectAttempt<'a> {
    hosts: &'a Hosts,
    host: &'a Host,
    outcome: ConnectOutcome,
}

impl ConnectAttempt<'_> {
    pub(in super::super) fn end(mut self, outcome: ConnectOutcome) {
        self.outcome = outcome;
    }
}

impl Drop for ConnectAttempt<'_> {
    fn drop(&mut self) {
        let mut outcomes = self.hosts.outcomes();
        outcomes.retain(|(tried, _)| tried != self.host);
        if outcomes.len() == OUTCOMES_MAX {
            outcomes.remove(0);
        }
        outcomes.push((self.host.clone(), self.outcome));
    }
}

/// Combines the comma-separated lists `host`, `hostaddr` and `port`.
fn list(parameters: &ConnectionParameters) -> Result<Vec<Host>, String> {
    let items = |key| parameters.text(key).map_or(Vec::new(), |list| list.split(',').collect());
    let (names, addresses, ports) = (items("host"), items("hostaddr"), items("port"));
    let count = names.len().max(addresses.len()).max(1);
    if !names.is_empty() && !addresses.is_empty() && names.len() != addresses.len() {
        return Err(parameters.invalid("hostaddr", "one address for each host"));
    }
    if ports.len() > 1 && ports.len() != count {
        return Err(parameters.invalid("port", "one port, or one for each host"));
    }
    let item = |list: &[&str], at: usize| {
        list.get(at).map(|item| item.trim().to_owned()).filter(|item| !item.is_empty())
    };
    let mut hosts = Vec::new();
    for at in 0..count {
        let address = item(&addresses, at).map(|address| address.parse::<IpAddr>()).transpose();
        let address = address.map_err(|_| parameters.invalid("hostaddr", "an IP address"))?;
        let port = item(&ports, if ports.len() == 1 { 0 } else { at });
        let port = port.map_or(Ok(PORT_DEFAULT), |port| port.parse());
        let port = port.map_err(|_| parameters.invalid("port", "a number up to 65535"))?;
        let name = item(&names, at).or(address.map(|address| address.to_string()));
        let name = name.unwrap_or_else(|| {
            if !HAS_UNIX_SOCKETS {
                return "localhost".to_owned();
            }
            let [packaged, built] = SOCKET_FOLDERS;
            if Path::new(packaged).is_dir() { packaged } else { built }.to_owned()
        });
        if name.starts_with('@') {
            let name = parameters.name("host");
            return Err(format!("abstract sockets are not supported in {name}; name a folder"));
        }
        let host = Host { name, address, port };
        if host.is_socket() && !HAS_UNIX_SOCKETS {
            return Err(parameters.invalid("host", "a host name or an IP address on Windows"));
        }
        hosts.push(host);
    }
    Ok(hosts)
}
