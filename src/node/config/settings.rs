//! The list of all settings. Each setting's TOML key, environment variable, flag, default, range and
//! help text come from this list, and so does the table in `docs/SETTINGS.md`.

use std::ops::RangeInclusive;
use std::path::PathBuf;
#[cfg(feature = "settings")]
use std::str::FromStr;
use std::time::Duration;

#[cfg(feature = "settings")]
use jiff::{Span, SpanRelativeTo};
#[cfg(feature = "sqlite")]
use meshwork_actors::store::sqlite::Durability;
use meshwork_protocol::fair::Rate;
use meshwork_protocol::limits::{
    DEQUE_CAPACITY_MAX, INDIRECT_PINGS_MAX, KEYS_MAX, STEAL_BATCH_MAX, STEAL_RATE_MAX,
    TAGS_BYTES_MAX, TENANT_WEIGHT_MAX, VIRTUAL_NODES_MAX,
};
use meshwork_protocol::store::limits::RETENTION_MIN;
use meshwork_protocol::transport::keyring::{Encryption, Key};
#[cfg(feature = "settings")]
use meshwork_protocol::{fair::Limits, id::NodeId};

use crate::node::config::store::Store;
use crate::node::config::{Config, ConfigError};
#[cfg(feature = "settings")]
use crate::node::config::{address, check_seed, keys::refuse_key_in, shown, tags_of};

/// Stands for an optional value that is not set.
pub(super) const NONE: &str = "none";

/// Describes one setting of a node: its names, default, range and help text.
///
/// A setting's key is the name of the [`MeshBuilder`](crate::MeshBuilder) method that sets it. If
/// one method sets several values, their keys have the form `method.part`.
///
/// # Examples
///
/// ```
/// let slots = meshwork::Setting::all().iter().find(|setting| setting.key() == "slots").unwrap();
/// assert_eq!(slots.variable(), "MESHWORK_SLOTS");
/// ```
#[derive(Debug)]
pub struct Setting {
    key: &'static str,
    alias: Option<&'static str>,
    field: Field,
    /// Where the default is no value of its own, what it is.
    default: Option<&'static str>,
    about: &'static str,
}

/// Where a setting is kept, and what it may be.
#[derive(Debug)]
enum Field {
    Name(fn(&mut Config) -> &mut String),
    Text(fn(&mut Config) -> &mut String),
    Address(fn(&mut Config) -> &mut String),
    OtherAddress(fn(&mut Config) -> &mut Option<String>),
    Path(fn(&mut Config) -> &mut Option<PathBuf>),
    Keys(fn(&mut Config) -> &mut Option<Vec<Key>>),
    Encryption(fn(&mut Config) -> &mut Option<Encryption>),
    Seeds(fn(&mut Config) -> &mut Vec<String>),
    Tags(fn(&mut Config) -> &mut Vec<(String, String)>),
    Store(fn(&mut Config) -> &mut Store),
    #[cfg(feature = "sqlite")]
    Durability(fn(&mut Config) -> &mut Durability),
    Switch(fn(&mut Config) -> &mut bool),
    Count(fn(&mut Config) -> &mut usize, RangeInclusive<usize>),
    Number(fn(&mut Config) -> &mut u32, RangeInclusive<u32>),
    Limit(fn(&mut Config) -> &mut Option<u32>, RangeInclusive<u32>),
    Rate(fn(&mut Config) -> &mut Option<Rate>),
    Time(fn(&mut Config) -> &mut Duration, RangeInclusive<Duration>),
    OptionalTime(fn(&mut Config) -> &mut Option<Duration>, RangeInclusive<Duration>),
}

impl Setting {
    /// Returns all settings of a node.
    pub fn all() -> &'static [Self] {
        SETTINGS
    }

    const fn new(key: &'static str, field: Field, about: &'static str) -> Self {
        Self { key, alias: None, field, default: None, about }
    }

    const fn or(mut self, alias: &'static str) -> Self {
        self.alias = Some(alias);
        self
    }

    const fn by_default(mut self, default: &'static str) -> Self {
        self.default = Some(default);
        self
    }

    /// Returns the setting's key in a TOML file, such as `retention.dead`.
    pub fn key(&self) -> &'static str {
        self.key
    }

    /// Returns the setting's alternative command-line flag, if it has one. An alias is not valid as
    /// a TOML key.
    pub fn alias(&self) -> Option<&'static str> {
        self.alias
    }

    /// Returns the help text, which describes the setting and the trade-offs of changing it.
    pub fn about(&self) -> &'static str {
        self.about
    }

    /// Returns the name of the setting's environment variable, such as `MESHWORK_SLOTS`.
    pub fn variable(&self) -> String {
        format!("MESHWORK_{}", self.key.replace('.', "_").to_uppercase())
    }

    /// Returns the setting's flag for `meshwork node`, without the leading dashes.
    pub fn flag(&self) -> String {
        self.key.replace(['.', '_'], "-")
    }

    /// Returns the default as a TOML value, or a description if the default is not a fixed value.
    pub fn default(&self) -> String {
        let value = || self.show(&mut Config::new("")).unwrap_or_default();
        self.default.map_or_else(value, Into::into)
    }

    /// Returns a short description of the allowed values.
    pub fn range(&self) -> String {
        match &self.field {
            Field::Name(_) => "1 to 64 bytes of visible text".into(),
            Field::Text(_) => "any text".into(),
            Field::Address(_) | Field::OtherAddress(_) => {
                "an IP address or localhost, with a port".into()
            }
            Field::Path(_) => "a path".into(),
            Field::Keys(_) => format!("up to {KEYS_MAX} keys, each 32 bytes in base64"),
            Field::Encryption(_) => "accept, send or require".into(),
            Field::Seeds(_) => "hosts with ports".into(),
            Field::Tags(_) => {
                format!("keys with values, such as zone=eu; {TAGS_BYTES_MAX} bytes in all")
            }
            Field::Store(_) => "a SQLite file, `postgres://user@host/database`, or `memory`".into(),
            #[cfg(feature = "sqlite")]
            Field::Durability(_) => "full or normal".into(),
            Field::Switch(_) => "true or false".into(),
            Field::Count(_, range) => words(range),
            Field::Number(_, range) | Field::Limit(_, range) => words(range),
            Field::Rate(_) => "jobs in a time of 1ms to 1h, such as 100/1s".into(),
            Field::Time(_, range) | Field::OptionalTime(_, range) => words(range),
        }
    }

    /// Returns `true` if the setting is a boolean.
    pub fn is_switch(&self) -> bool {
        matches!(self.field, Field::Switch(_))
    }

    /// Returns `true` if the setting takes a list of values.
    pub fn is_list(&self) -> bool {
        matches!(self.field, Field::Seeds(_) | Field::Tags(_) | Field::Keys(_))
    }

    /// Returns `true` if the value is a secret. Secrets are never printed, and are not accepted on
    /// the command line, which all users of a machine can read.
    pub fn is_secret(&self) -> bool {
        matches!(self.field, Field::Keys(_))
    }

    /// Returns the value as TOML. Returns `None` for a secret, for an unset `encryption`, and for a
    /// store that the program started itself.
    pub(super) fn show(&self, config: &mut Config) -> Option<String> {
        self.field.show(config)
    }

    /// Whether it is in its range. What is text is checked where it is used.
    pub(super) fn check(&self, config: &mut Config) -> Result<(), ConfigError> {
        match &self.field {
            Field::Count(at, range) => self.within(*at(config), range),
            Field::Number(at, range) => self.within(*at(config), range),
            Field::Limit(at, range) => at(config).map_or(Ok(()), |value| self.within(value, range)),
            Field::Time(at, range) => self.within(*at(config), range),
            Field::OptionalTime(at, range) => {
                at(config).map_or(Ok(()), |value| self.within(value, range))
            }
            _ => Ok(()),
        }
    }

    fn within<T: Amount>(&self, value: T, range: &RangeInclusive<T>) -> Result<(), ConfigError> {
        if range.contains(&value) {
            return Ok(());
        }
        Err(ConfigError::OutOfRange { what: self.key, value: value.text(), range: words(range) })
    }
}

/// Parsing. A file, an environment variable and a flag all give the value as text.
#[cfg(feature = "settings")]
impl Setting {
    /// Takes the value that a text stands for. Of an error, the configuration may have the wrong value.
    pub(super) fn read(&self, config: &mut Config, text: &str) -> Result<(), ConfigError> {
        let is_set = text != NONE;
        if !self.is_secret() {
            refuse_key_in(self.key, text)?;
        }
        match &self.field {
            Field::Name(at) => {
                NodeId::new(text).map_err(ConfigError::Id)?;
                *at(config) = text.into();
            }
            Field::Text(at) => *at(config) = text.into(),
            Field::Address(at) => {
                address(self.key, text)?;
                *at(config) = text.into();
            }
            Field::OtherAddress(at) => {
                if is_set {
                    address(self.key, text)?;
                }
                *at(config) = is_set.then(|| text.into());
            }
            Field::Path(at) => *at(config) = is_set.then(|| text.into()),
            Field::Keys(at) => {
                let keys = (1..).zip(text.trim().split([',', '\n'])).map(|(number, key)| {
                    key.parse()
                        .map_err(|e| ConfigError::Other(format!("keys: number {number}: {e}")))
                });
                *at(config) = is_set.then(|| keys.collect()).transpose()?;
            }
            Field::Encryption(at) => {
                let stage = Encryption::ALL.into_iter().find(|stage| stage.name() == text);
                *at(config) =
                    Some(stage.ok_or_else(|| self.unreadable(text, "accept, send or require"))?);
            }
            Field::Seeds(at) => {
                let seeds = text.split(',').map(str::trim).filter(|seed| !seed.is_empty());
                *at(config) = seeds
                    .map(|seed| check_seed(seed).map(|()| seed.to_owned()))
                    .collect::<Result<_, _>>()?;
            }
            Field::Store(at) => {
                let store = text.parse::<Store>();
                *at(config) =
                    store.map_err(|e| ConfigError::Other(format!("{}: {e}", self.key)))?;
            }
            Field::Tags(at) => {
                let tags = text.split(',').map(str::trim).filter(|tag| !tag.is_empty());
                *at(config) = tags
                    .map(|tag| {
                        let wrong = || self.unreadable(tag, "a key with a value, such as zone=eu");
                        let (key, value) = tag.split_once('=').ok_or_else(wrong)?;
                        Ok((key.trim().into(), value.trim().into()))
                    })
                    .collect::<Result<_, ConfigError>>()?;
                tags_of(at(config))?;
            }
            #[cfg(feature = "sqlite")]
            Field::Durability(at) => {
                *at(config) = match text {
                    "full" => Durability::Full,
                    "normal" => Durability::Normal,
                    _ => return Err(self.unreadable(text, "full or normal")),
                }
            }
            Field::Switch(at) => *at(config) = self.parse(text, "true or false")?,
            Field::Count(at, _) => *at(config) = self.number(text)?,
            Field::Number(at, _) => *at(config) = self.number(text)?,
            Field::Limit(at, _) => {
                *at(config) = is_set.then(|| self.number(text)).transpose()?;
            }
            Field::Rate(at) => {
                *at(config) = is_set.then(|| self.rate(text)).transpose()?;
            }
            Field::Time(at, _) => *at(config) = self.time(text)?,
            Field::OptionalTime(at, _) => {
                *at(config) = is_set.then(|| self.time(text)).transpose()?;
            }
        }
        self.check(config)
    }

    fn unreadable(&self, text: &str, expected: &'static str) -> ConfigError {
        ConfigError::Unreadable { what: self.key, text: shown(text), expected }
    }

    fn parse<T: FromStr>(&self, text: &str, expected: &'static str) -> Result<T, ConfigError> {
        text.parse().map_err(|_| self.unreadable(text, expected))
    }

    fn number<T: FromStr>(&self, text: &str) -> Result<T, ConfigError> {
        text.parse().map_err(|_| match text.parse::<i128>() {
            // Too large for its type, or negative.
            Ok(value) => ConfigError::OutOfRange {
                what: self.key,
                value: value.to_string(),
                range: self.range(),
            },
            Err(_) => self.unreadable(text, "a whole number"),
        })
    }

    fn time(&self, text: &str) -> Result<Duration, ConfigError> {
        duration(text).ok_or_else(|| self.unreadable(text, A_TIME))
    }

    fn rate(&self, text: &str) -> Result<Rate, ConfigError> {
        let wrong = || self.unreadable(text, "a number of jobs in a time, such as 100/1s");
        let (max, per) = text.split_once('/').ok_or_else(wrong)?;
        let max = max.trim().parse().map_err(|_| wrong())?;
        let rate = Rate { max, per: duration(per.trim()).ok_or_else(wrong)? };
        let limits = Limits { rate: Some(rate), ..Limits::default() };
        limits.check().map_err(|e| ConfigError::Other(format!("{}: {e}", self.key)))?;
        Ok(rate)
    }
}

/// Parses a duration such as `500ms`, `90s`, `1h 30m` or `7d`. A day is 24 hours.
///
/// # Errors
///
/// Returns a message that describes the expected format if `text` is not a valid duration.
#[cfg(feature = "settings")]
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    duration(text).ok_or_else(|| format!("it is {A_TIME}"))
}

#[cfg(feature = "settings")]
const A_TIME: &str = "a length of time, such as 500ms, 30s, 5m, 2h or 7d";

#[cfg(feature = "settings")]
fn duration(text: &str) -> Option<Duration> {
    let span: Span = text.parse().ok()?;
    let time = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    // Past 292 years, what is printed in one unit may not read back.
    i64::try_from(time.as_nanos()).ok()?;
    Duration::try_from(time).ok()
}

impl Field {
    fn show(&self, config: &mut Config) -> Option<String> {
        Some(match self {
            Self::Name(at) | Self::Text(at) | Self::Address(at) => quoted(at(config)),
            Self::OtherAddress(at) => quoted(at(config).as_deref().unwrap_or(NONE)),
            Self::Path(at) => {
                quoted(&at(config).as_ref().map_or(NONE.into(), |path| path.to_string_lossy()))
            }
            Self::Keys(at) => at(config).is_none().then(|| quoted(NONE))?,
            Self::Encryption(at) => quoted((*at(config))?.name()),
            Self::Seeds(at) => {
                let seeds: Vec<String> = at(config).iter().map(|seed| quoted(seed)).collect();
                format!("[{}]", seeds.join(", "))
            }
            Self::Tags(at) => {
                let tags = at(config).iter().map(|(key, value)| quoted(&format!("{key}={value}")));
                format!("[{}]", tags.collect::<Vec<_>>().join(", "))
            }
            Self::Store(at) => quoted(&at(config).text()?),
            #[cfg(feature = "sqlite")]
            Self::Durability(at) => quoted(match at(config) {
                Durability::Full => "full",
                Durability::Normal => "normal",
            }),
            Self::Switch(at) => at(config).to_string(),
            Self::Count(at, _) => at(config).to_string(),
            Self::Number(at, _) => at(config).to_string(),
            Self::Limit(at, _) => at(config).map_or_else(|| quoted(NONE), |n| n.to_string()),
            Self::Rate(at) => {
                let rate = at(config).map(|rate| format!("{}/{}", rate.max, rate.per.text()));
                quoted(rate.as_deref().unwrap_or(NONE))
            }
            Self::Time(at, _) => quoted(&at(config).text()),
            Self::OptionalTime(at, _) => {
                quoted(&at(config).map_or_else(|| NONE.into(), |time| time.text()))
            }
        })
    }
}

/// A text of TOML. One of JSON is the same but for DEL, which TOML has escaped.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\u{7f}', "\\u007F")
}

/// What has a range.
trait Amount: Copy + PartialOrd {
    /// The end of a range that has none.
    const ENDLESS: Self;

    fn text(&self) -> String;
}

impl Amount for usize {
    const ENDLESS: Self = Self::MAX;

    fn text(&self) -> String {
        self.to_string()
    }
}

impl Amount for u32 {
    const ENDLESS: Self = Self::MAX;

    fn text(&self) -> String {
        self.to_string()
    }
}

impl Amount for Duration {
    const ENDLESS: Self = Self::MAX;

    /// In the greatest unit that leaves no fraction: it reads back as the same time.
    fn text(&self) -> String {
        let units = [
            (86_400_000_000_000, "d"),
            (3_600_000_000_000, "h"),
            (60_000_000_000, "m"),
            (1_000_000_000, "s"),
            (1_000_000, "ms"),
            (1_000, "us"),
        ];
        let ns = self.as_nanos();
        let unit = units.iter().find(|(unit, _)| ns > 0 && ns.is_multiple_of(*unit));
        match unit {
            Some((unit, name)) => format!("{}{name}", ns / unit),
            None if ns == 0 => "0s".into(),
            None => format!("{ns}ns"),
        }
    }
}

fn words<T: Amount>(range: &RangeInclusive<T>) -> String {
    if *range.end() == T::ENDLESS {
        format!("{} or more", range.start().text())
    } else {
        format!("{} to {}", range.start().text(), range.end().text())
    }
}

const MS: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);

/// In the order in which users need them. Keys with a dot come last, because TOML puts tables last.
static SETTINGS: &[Setting] = &[
    Setting::new(
        "id",
        Field::Name(|c| &mut c.id),
        "The node's name, unique in its mesh. A restarted node takes its old one up again.",
    )
    .by_default("it has to be given"),
    Setting::new(
        "mesh_name",
        Field::Text(|c| &mut c.mesh_name),
        "The mesh's name, the same on every node. It keeps meshes on one network apart.",
    )
    .or("mesh"),
    Setting::new(
        "store",
        Field::Store(|c| &mut c.store),
        "The database that the mesh shares. A PostgreSQL password may stand in PGPASSWORD instead.",
    )
    .or("db"),
    #[cfg(feature = "sqlite")]
    Setting::new(
        "durability",
        Field::Durability(|c| &mut c.of_store.durability),
        "When a commit to a SQLite file counts as done: `full` when it is on the disk, `normal` when the system \
         has it. With `normal` jobs do not wait for the disk, and a power failure may undo the last commits.",
    ),
    Setting::new(
        "busy_wait",
        Field::Time(|c| &mut c.of_store.busy_wait, Duration::from_millis(10)..=HOUR),
        "How long a request waits for the database, be it slow, away or locked by others, before it fails; at \
         most a third of `lease_term`. Longer rides out more, and callers hear later of what does not pass.",
    ),
    #[cfg(feature = "postgres")]
    Setting::new(
        "connections",
        Field::Count(|c| &mut c.of_store.connections, 1..=1 << 10),
        "Handlers that may have a transaction of PostgreSQL at once. Each has a connection, of which the server \
         has to allow as many.",
    ),
    Setting::new(
        "bind",
        Field::Address(|c| &mut c.bind),
        "Where gossip is taken, UDP and TCP. Port 0 is any free one, which others cannot know as a seed.",
    ),
    Setting::new(
        "steal_bind",
        Field::OtherAddress(|c| &mut c.steal_bind),
        "Where thieves are answered, TCP. A fixed port is for firewalls.",
    )
    .by_default("any free port of the address in `bind`"),
    Setting::new(
        "advertise",
        Field::OtherAddress(|c| &mut c.advertise),
        "Where others reach the gossip port, if not where it binds: behind NAT, in a container. Port 0 is \
         the bound one.",
    )
    .by_default("the address in `bind`"),
    Setting::new(
        "key_file",
        Field::Path(|c| &mut c.key_file),
        "The mesh's keys, one a line, in a file of mode 0600. The node sends with the first and accepts all; \
         `meshwork keygen` makes one. Without a key only loopback addresses are bound.",
    ),
    Setting::new(
        "keys",
        Field::Keys(|c| &mut c.keys),
        "The keys themselves, in place of `key_file`. A file of settings that has them needs mode 0600.",
    )
    .or("key"),
    Setting::new(
        "encryption",
        Field::Encryption(|c| &mut c.encryption),
        "How far a node with keys insists on them. A running mesh gets its first key by `accept` (sends in the clear), \
         `send` (still accepts the clear) and `require`; only the last keeps anybody out.",
    ).by_default("`require`, where there is a key"),
    Setting::new(
        "insecure",
        Field::Switch(|c| &mut c.insecure),
        "Allows addresses other than loopback although no key is required: any process that reaches them \
         can join.",
    ),
    Setting::new(
        "seeds",
        Field::Seeds(|c| &mut c.seeds),
        "Nodes to join by. Two or three that are always there are enough; one that is down is tried again.",
    )
    .or("seed"),
    Setting::new(
        "tags",
        Field::Tags(|c| &mut c.tags),
        "What the node says of itself, for all members to see: a zone, a role, a version. It can change while the node \
         runs.",
    )
    .or("tag"),
    Setting::new(
        "slots",
        Field::Count(|c| &mut c.slots, 0..=1 << 16),
        "Jobs that run here at once. More suit handlers that wait, fewer those that compute; with 0 the node \
         only enqueues.",
    )
    .by_default("the number of processors"),
    Setting::new(
        "blocking_threads",
        Field::Count(|c| &mut c.blocking_threads, 1..=1 << 10),
        "Threads for handlers that block. Each costs memory while it has work.",
    )
    .by_default("the number of processors"),
    Setting::new(
        "buffer",
        Field::Count(|c| &mut c.buffer, 1..=DEQUE_CAPACITY_MAX),
        "Jobs that the node holds claimed and unstarted. More bridge a slow store; fewer leave more to nodes \
         that are free sooner.",
    ),
    Setting::new(
        "front_every",
        Field::Number(|c| &mut c.front_every, 0..=u32::MAX),
        "Every start of this number that would pass by the oldest job takes it, whatever its priority. Fewer \
         serve low priorities sooner; with 0 they may wait indefinitely.",
    ),
    Setting::new(
        "front_age_max",
        Field::Time(|c| &mut c.front_age_max, Duration::ZERO..=Duration::MAX),
        "With 0s, jobs of one priority begin first in, first out. With more, the newest is next, whose data is \
         still warm, until the oldest has waited this long.",
    ),
    Setting::new(
        "stealing",
        Field::Switch(|c| &mut c.stealing),
        "Whether the node steals, and is stolen from. Without it load is as even as keys are.",
    ),
    Setting::new(
        "steal_threshold",
        Field::Count(|c| &mut c.steal_threshold, 0..=DEQUE_CAPACITY_MAX),
        "At this number of queued jobs, or fewer, the node looks for more; at most `buffer`. More hide a slow \
         network, and move jobs that would have run where they were.",
    ),
    Setting::new(
        "max_steal_batch",
        Field::Count(|c| &mut c.max_steal_batch, 1..=STEAL_BATCH_MAX),
        "Most jobs in one steal. More suit short jobs and long round trips.",
    ),
    Setting::new(
        "steal_rate_limit",
        Field::Number(|c| &mut c.steal_rate_limit, 0..=STEAL_RATE_MAX),
        "Steal requests a second that one peer may make; 0: any number. Fewer cost a busy node less.",
    ),
    Setting::new(
        "virtual_nodes",
        Field::Number(|c| &mut c.virtual_nodes, 1..=VIRTUAL_NODES_MAX),
        "Points of each member on the hash ring, the same on every node. More spread keys more evenly, and \
         cost memory.",
    ),
    Setting::new(
        "poll_interval",
        Field::Time(|c| &mut c.poll_interval, Duration::from_millis(10)..=Duration::MAX),
        "How often an idle node asks the store for jobs that nobody told it of. Shorter finds them sooner, \
         for more queries.",
    ),
    Setting::new(
        "lease_term",
        Field::Time(|c| &mut c.lease_term, Duration::from_millis(100)..=DAY),
        "How long the jobs of a node that died wait, the same on every node. Shorter is sooner, costs a write \
         each third of it, and forgives shorter outages of the store.",
    ),
    Setting::new(
        "crash_budget",
        Field::Number(|c| &mut c.of_store.crash_rule.crash_budget, 1..=u32::MAX),
        "A job that was alone under this many crashes of its nodes is dead. More forgive failing machines, and let \
         a job that brings nodes down do so more often. The same on every node.",
    ),
    Setting::new(
        "lapse_budget",
        Field::Number(|c| &mut c.of_store.crash_rule.lapse_budget, 1..=u32::MAX),
        "A job under which its node's lease has run out this many times is dead. Fewer end sooner what takes its \
         node down where nobody can tell; laptops that sleep need many. The same on every node.",
    ),
    Setting::new(
        "stall_limit",
        Field::Time(|c| &mut c.stall_limit, Duration::from_millis(100)..=Duration::MAX),
        "How long a handler may block its thread without an await before the node stops. Shorter is sooner; \
         a busy machine may be taken for a blocked one.",
    ),
    Setting::new(
        "cancel_grace",
        Field::Time(|c| &mut c.cancel_grace, Duration::ZERO..=DAY),
        "How long a handler has to return once its job is cancelled, before it is dropped at its next await.",
    ),
    Setting::new(
        "drain_limit",
        Field::Time(|c| &mut c.drain_limit, Duration::ZERO..=DAY),
        "How long running jobs have to end when the program is told to stop. Keep it 15s below \
         the time after which your supervisor kills: a database that is away may take them.",
    )
    .or("drain"),
    Setting::new(
        "protocol_period",
        Field::Time(|c| &mut c.swim.protocol_period, Duration::from_millis(10)..=Duration::from_secs(60)),
        "How often a node probes another. Shorter finds a death sooner, for more datagrams.",
    ),
    Setting::new(
        "swim.indirect_ping_count",
        Field::Count(|c| &mut c.swim.indirect_ping_count, 0..=INDIRECT_PINGS_MAX),
        "Others that are asked to ping a member that did not answer. More forgive more loss.",
    ),
    Setting::new(
        "swim.suspicion_multiplier",
        Field::Number(|c| &mut c.swim.suspicion_multiplier, 1..=64),
        "A suspicion lasts at least this many periods times `ln(N + 1)`. More give a slow member time to \
         refute it; a dead one is noticed later.",
    ),
    Setting::new(
        "swim.retransmit_multiplier",
        Field::Number(|c| &mut c.swim.retransmit_multiplier, 1..=64),
        "An update is sent this many times `log2(N + 1)`. More reach everybody under more loss.",
    ),
    Setting::new(
        "swim.sync_interval",
        Field::Time(|c| &mut c.swim.sync_interval, Duration::from_millis(10)..=HOUR),
        "How often a node exchanges its whole table with another; at least `protocol_period`. Shorter mends \
         sooner what was lost, for more traffic.",
    ),
    Setting::new(
        "swim.redial_interval_max",
        Field::Time(|c| &mut c.swim.redial_interval_max, Duration::from_millis(10)..=HOUR),
        "The longest pause between two attempts to reach a dead member or a seed; at least \
         `protocol_period`. Shorter heals a partition sooner.",
    ),
    Setting::new(
        "swim.tombstone_retention",
        Field::Time(|c| &mut c.swim.tombstone_retention, Duration::from_millis(40)..=DAY.saturating_mul(365)),
        "How long a dead member is remembered, and redialled; at least four `swim.sync_interval`. A partition \
         that lasts longer is healed by seeds alone.",
    ),
    Setting::new(
        "retention.succeeded",
        Field::OptionalTime(|c| &mut c.retention.succeeded, RETENTION_MIN..=Duration::MAX),
        "How long results are kept; `none`: indefinitely. The same on every node.",
    ),
    Setting::new(
        "retention.cancelled",
        Field::OptionalTime(|c| &mut c.retention.cancelled, RETENTION_MIN..=Duration::MAX),
        "How long cancelled jobs are kept; `none`: indefinitely.",
    ),
    Setting::new(
        "retention.dead",
        Field::OptionalTime(|c| &mut c.retention.dead, RETENTION_MIN..=Duration::MAX),
        "How long dead jobs are kept, to be looked at and tried again; `none`: indefinitely.",
    ),
    Setting::new(
        "passes.no_worker_after",
        Field::Time(|c| &mut c.of_passes.no_worker_after, Duration::ZERO..=Duration::MAX),
        "How long a pass waits while no living worker has its closure. Longer gives workers time to start; the \
         caller hears later that there is none.",
    ),
    Setting::new(
        "passes.orphans_after",
        Field::Time(|c| &mut c.of_passes.orphans_after, Duration::ZERO..=Duration::MAX),
        "How long the replies of a dead client wait for one of its name. Longer gives it time to restart; until \
         then its place is taken.",
    ),
    Setting::new(
        "tenants.weight",
        Field::Number(|c| &mut c.other_tenants.weight, 1..=TENANT_WEIGHT_MAX),
        "A tenant's share beside that of others, while all have work.",
    ),
    Setting::new(
        "tenants.concurrency",
        Field::Limit(|c| &mut c.other_tenants.limits.concurrency, 1..=u32::MAX),
        "Most jobs of a tenant that run here at once. A limit leaves slots idle that nobody else needs.",
    ),
    Setting::new(
        "tenants.rate",
        Field::Rate(|c| &mut c.other_tenants.limits.rate),
        "How many jobs of a tenant begin here in a time.",
    ),
    Setting::new(
        "tenants.wait_max",
        Field::OptionalTime(|c| &mut c.other_tenants.wait_max, MS..=Duration::MAX),
        "Further jobs of a tenant are refused while its jobs wait for longer than this.",
    ),
];

#[cfg(test)]
#[cfg(feature = "settings")]
mod tests {
    use super::*;

    #[test]
    fn lengths_of_time_have_a_unit() {
        for (text, seconds) in [("30s", 30), ("5m", 300), ("1h 30m", 5_400), ("7d", 604_800)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        assert_eq!(parse_duration("250ms"), Ok(Duration::from_millis(250)));
        for text in ["", "7", "-7d", "7d ago", "1 month", "soon", "999999d 1ns"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
