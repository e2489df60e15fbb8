//! The list of all settings. Each setting's TOML key, environment variable, flag, default, range and
//! help text come from this list, and so does the table in `docs/reference/settings.md`.

use std::ops::RangeInclusive;
use std::path::PathBuf;
#[cfg(feature = "settings")]
use std::str::FromStr;
use std::time::Duration;

#[cfg(feature = "settings")]
use jiff::{Span, SpanRelativeTo};
#[cfg(feature = "sqlite")]
use meshwork_actors::store::sqlite::Durability;
use meshwork_protocol::bounds::{STEAL_BATCH_MAX, TAGS_BYTES_MAX};
use meshwork_protocol::dispatch::bounds::{DEQUE_CAPACITY_MAX, STEAL_RATE_MAX};
#[cfg(feature = "settings")]
use meshwork_protocol::fair::Limits;
use meshwork_protocol::fair::Rate;
use meshwork_protocol::fair::bounds::TENANT_WEIGHT_MAX;
#[cfg(feature = "settings")]
use meshwork_protocol::id::NodeId;
use meshwork_protocol::job::queue::NODE_QUEUES_MAX;
use meshwork_protocol::membership::config::INDIRECT_PINGS_MAX;
use meshwork_protocol::membership::hash_ring::VIRTUAL_NODES_MAX;
use meshwork_protocol::store::bounds::RETENTION_MIN;
use meshwork_protocol::store::jobs::retention::sweeps::RetentionRule;
use meshwork_protocol::transport::keyring::{Encryption, KEYS_MAX, Key};

#[cfg(feature = "settings")]
use crate::setup::config::keys::refuse_key_in;
use crate::setup::config::{Config, ConfigError, retention};
#[cfg(feature = "settings")]
use crate::setup::config::{address, check_seed, queues, redacted, tags_of};
use crate::stores::store::Store;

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
/// let slots = meshwork::setup::Setting::all().iter().find(|setting| setting.key() == "slots").unwrap();
/// assert_eq!(slots.variable(), "MESHWORK_SLOTS");
/// ```
#[derive(Debug)]
pub struct Setting {
    key: &'static str,
    alias: Option<&'static str>,
    field: SettingField,
    /// A description of the default, if it is not a fixed value.
    default: Option<&'static str>,
    about: &'static str,
}

/// A setting's type, its accessor into `Config`, and its allowed range.
#[derive(Debug)]
enum SettingField {
    Name(fn(&mut Config) -> &mut String),
    Text(fn(&mut Config) -> &mut String),
    Address(fn(&mut Config) -> &mut String),
    OtherAddress(fn(&mut Config) -> &mut Option<String>),
    Path(fn(&mut Config) -> &mut Option<PathBuf>),
    Keys(fn(&mut Config) -> &mut Option<Vec<Key>>),
    Encryption(fn(&mut Config) -> &mut Option<Encryption>),
    Seeds(fn(&mut Config) -> &mut Vec<String>),
    Tags(fn(&mut Config) -> &mut Vec<(String, String)>),
    Queues(fn(&mut Config) -> &mut Vec<String>),
    QueueSlots(fn(&mut Config) -> &mut Vec<(String, usize)>),
    /// The retention period of the job state with this name.
    Retention(&'static str),
    RetentionRules,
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

    const fn new(key: &'static str, field: SettingField, about: &'static str) -> Self {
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
        // Avoid counting the CPUs, which reads several files. Defaults that depend on that count
        // are described in words instead.
        let value = || self.show(&mut Config::with_processors("", 1)).unwrap_or_default();
        self.default.map_or_else(value, Into::into)
    }

    /// Returns a short description of the allowed values.
    pub fn range(&self) -> String {
        match &self.field {
            SettingField::Name(_) => "1 to 64 bytes of visible text".into(),
            SettingField::Text(_) => "any text".into(),
            SettingField::Address(_) | SettingField::OtherAddress(_) => {
                "an IP address or localhost, with a port".into()
            }
            SettingField::Path(_) => "a path".into(),
            SettingField::Keys(_) => format!("up to {KEYS_MAX} keys, each 32 bytes in base64"),
            SettingField::Encryption(_) => "accept, send or require".into(),
            SettingField::Seeds(_) => "a list of host:port addresses".into(),
            SettingField::Tags(_) => {
                format!("key=value pairs such as zone=eu, up to {TAGS_BYTES_MAX} bytes in total")
            }
            SettingField::Queues(_) => format!("a list of up to {NODE_QUEUES_MAX} queue names"),
            SettingField::Retention(_) => describe_range(&(RETENTION_MIN..=Duration::MAX)),
            SettingField::RetentionRules => {
                "rules such as succeeded:handler:ping=1h or dead:queue:mail=none".into()
            }
            SettingField::QueueSlots(_) => {
                "queue=slots pairs such as mail=2, each with 1 to 65536 slots or `none`".into()
            }
            SettingField::Store(_) => {
                "a SQLite file, `postgres://user@host/database`, or `memory`".into()
            }
            #[cfg(feature = "sqlite")]
            SettingField::Durability(_) => "full or normal".into(),
            SettingField::Switch(_) => "true or false".into(),
            SettingField::Count(_, range) => describe_range(range),
            SettingField::Number(_, range) | SettingField::Limit(_, range) => describe_range(range),
            SettingField::Rate(_) => {
                "jobs per period, such as 100/1s, with a period of 1ms to 1h".into()
            }
            SettingField::Time(_, range) | SettingField::OptionalTime(_, range) => {
                describe_range(range)
            }
        }
    }

    /// Returns `true` if the setting is a boolean.
    pub fn is_switch(&self) -> bool {
        matches!(self.field, SettingField::Switch(_))
    }

    /// Returns `true` if the setting takes a list of values.
    pub fn is_list(&self) -> bool {
        matches!(
            self.field,
            SettingField::Seeds(_)
                | SettingField::Tags(_)
                | SettingField::Keys(_)
                | SettingField::Queues(_)
                | SettingField::QueueSlots(_)
                | SettingField::RetentionRules
        )
    }

    /// Returns `true` if the value is a secret. Secrets are never printed, and are not accepted on
    /// the command line, which all users of a machine can read.
    pub fn is_secret(&self) -> bool {
        matches!(self.field, SettingField::Keys(_))
    }

    /// Returns the value as TOML. Returns `None` for a secret, for an unset `encryption`, and for a
    /// store that the program started itself.
    pub(super) fn show(&self, config: &mut Config) -> Option<String> {
        self.field.show(config)
    }

    /// Checks that the value is in range. Text values are validated where they are used.
    pub(super) fn check(&self, config: &mut Config) -> Result<(), ConfigError> {
        match &self.field {
            SettingField::Count(at, range) => self.within(*at(config), range),
            SettingField::Number(at, range) => self.within(*at(config), range),
            SettingField::Limit(at, range) => {
                at(config).map_or(Ok(()), |value| self.within(value, range))
            }
            SettingField::Time(at, range) => self.within(*at(config), range),
            SettingField::Retention(state) => retention::period(config, state)
                .map_or(Ok(()), |age| self.within(age, &(RETENTION_MIN..=Duration::MAX))),
            SettingField::RetentionRules => retention::check(&config.retention_rules),
            SettingField::OptionalTime(at, range) => {
                at(config).map_or(Ok(()), |value| self.within(value, range))
            }
            _ => Ok(()),
        }
    }

    fn within<T: Amount>(&self, value: T, range: &RangeInclusive<T>) -> Result<(), ConfigError> {
        if range.contains(&value) {
            return Ok(());
        }
        Err(ConfigError::OutOfRange {
            what: self.key,
            value: value.text(),
            range: describe_range(range),
        })
    }
}

/// Parsing. A file, an environment variable and a flag all give the value as text.
#[cfg(feature = "settings")]
impl Setting {
    /// Parses `text` and stores the value. After an error, `config` may hold the invalid value.
    pub(super) fn read(&self, config: &mut Config, text: &str) -> Result<(), ConfigError> {
        let is_set = text != NONE;
        if !self.is_secret() {
            refuse_key_in(self.key, text)?;
        }
        match &self.field {
            SettingField::Name(at) => {
                NodeId::new(text).map_err(ConfigError::Id)?;
                *at(config) = text.into();
            }
            SettingField::Text(at) => *at(config) = text.into(),
            SettingField::Address(at) => {
                address(self.key, text)?;
                *at(config) = text.into();
            }
            SettingField::OtherAddress(at) => {
                if is_set {
                    address(self.key, text)?;
                }
                *at(config) = is_set.then(|| text.into());
            }
            SettingField::Path(at) => *at(config) = is_set.then(|| text.into()),
            SettingField::Keys(at) => {
                let keys = (1..).zip(text.trim().split([',', '\n'])).map(|(number, key)| {
                    key.parse()
                        .map_err(|e| ConfigError::Other(format!("keys: number {number}: {e}")))
                });
                *at(config) = is_set.then(|| keys.collect()).transpose()?;
            }
            SettingField::Encryption(at) => {
                let stage = Encryption::ALL.into_iter().find(|stage| stage.name() == text);
                *at(config) =
                    Some(stage.ok_or_else(|| self.unreadable(text, "accept, send or require"))?);
            }
            SettingField::Seeds(at) => {
                let seeds = text.split(',').map(str::trim).filter(|seed| !seed.is_empty());
                *at(config) = seeds
                    .map(|seed| check_seed(seed).map(|()| seed.to_owned()))
                    .collect::<Result<_, _>>()?;
            }
            SettingField::Queues(at) => {
                let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
                *at(config) = names.map(Into::into).collect();
                queues::served(at(config))?;
            }
            SettingField::Retention(state) => {
                let wrong = || self.unreadable(text, "a length of time, such as 7d, or `forever`");
                let age = match text {
                    NONE | "forever" => None,
                    _ => Some(duration(text).ok_or_else(wrong)?),
                };
                config.retention.insert((*state).into(), age);
            }
            SettingField::RetentionRules => {
                let rules = text.split(',').map(str::trim).filter(|rule| !rule.is_empty());
                let rules = rules.map(|rule| self.rule(rule)).collect::<Result<_, _>>()?;
                config.add_retention_rules(rules);
            }
            SettingField::QueueSlots(at) => {
                for cap in text.split(',').map(str::trim).filter(|cap| !cap.is_empty()) {
                    let wrong = || self.unreadable(cap, "a queue=slots pair, such as mail=2");
                    let (name, slots) = cap.rsplit_once('=').ok_or_else(wrong)?;
                    let (name, slots) = (name.trim(), slots.trim());
                    at(config).retain(|(queue, _)| queue != name);
                    if slots != NONE {
                        at(config).push((name.into(), slots.parse().map_err(|_| wrong())?));
                    }
                }
                queues::caps(at(config))?;
            }
            SettingField::Store(at) => {
                let store = text.parse::<Store>();
                *at(config) =
                    store.map_err(|e| ConfigError::Other(format!("{}: {e}", self.key)))?;
                config.has_store = true;
            }
            SettingField::Tags(at) => {
                let tags = text.split(',').map(str::trim).filter(|tag| !tag.is_empty());
                let tags: Vec<(String, String)> = tags
                    .map(|tag| {
                        let wrong = || self.unreadable(tag, "a key=value pair, such as zone=eu");
                        let (key, value) = tag.split_once('=').ok_or_else(wrong)?;
                        Ok((key.trim().into(), value.trim().into()))
                    })
                    .collect::<Result<_, ConfigError>>()?;
                at(config).retain(|old| tags.iter().all(|new| new.0 != old.0));
                at(config).extend(tags);
                tags_of(at(config))?;
            }
            #[cfg(feature = "sqlite")]
            SettingField::Durability(at) => {
                *at(config) = match text {
                    "full" => Durability::Full,
                    "normal" => Durability::Normal,
                    _ => return Err(self.unreadable(text, "full or normal")),
                }
            }
            SettingField::Switch(at) => *at(config) = self.parse(text, "true or false")?,
            SettingField::Count(at, _) => *at(config) = self.number(text)?,
            SettingField::Number(at, _) => *at(config) = self.number(text)?,
            SettingField::Limit(at, _) => {
                *at(config) = is_set.then(|| self.number(text)).transpose()?;
            }
            SettingField::Rate(at) => {
                *at(config) = is_set.then(|| self.rate(text)).transpose()?;
            }
            SettingField::Time(at, _) => *at(config) = self.time(text)?,
            SettingField::OptionalTime(at, _) => {
                *at(config) = is_set.then(|| self.time(text)).transpose()?;
            }
        }
        self.check(config)
    }

    fn rule(&self, text: &str) -> Result<RetentionRule, ConfigError> {
        let wrong = || {
            self.unreadable(
                text,
                "a rule such as succeeded:handler:ping=1h or dead:queue:mail=none",
            )
        };
        let (selector, age) = text.rsplit_once('=').ok_or_else(wrong)?;
        let rule = RetentionRule::parse(selector).ok_or_else(wrong)?;
        let ages = "a rule with an age such as 7d, `none` or, for succeeded jobs, `delivered`";
        let age = match age.trim() {
            NONE | "forever" => None,
            "delivered" if rule.state == crate::admin::JobState::Succeeded => Some(RETENTION_MIN),
            age => Some(self.time(age).map_err(|_| self.unreadable(text, ages))?),
        };
        Ok(RetentionRule { age, ..rule })
    }

    fn unreadable(&self, text: &str, expected: &'static str) -> ConfigError {
        ConfigError::Unreadable { what: self.key, text: redacted(text), expected }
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
        duration(text).ok_or_else(|| self.unreadable(text, DURATION_HINT))
    }

    fn rate(&self, text: &str) -> Result<Rate, ConfigError> {
        let wrong = || self.unreadable(text, "a rate in jobs per period, such as 100/1s");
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
    duration(text).ok_or_else(|| format!("expected {DURATION_HINT}"))
}

#[cfg(feature = "settings")]
const DURATION_HINT: &str = "a length of time, such as 500ms, 30s, 5m, 2h or 7d";

#[cfg(feature = "settings")]
fn duration(text: &str) -> Option<Duration> {
    let span: Span = text.parse().ok()?;
    let time = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    // Reject durations over 292 years, which may not parse again after being printed in a single
    // unit.
    i64::try_from(time.as_nanos()).ok()?;
    Duration::try_from(time).ok()
}

impl SettingField {
    fn show(&self, config: &mut Config) -> Option<String> {
        Some(match self {
            Self::Name(at) | Self::Text(at) | Self::Address(at) => quoted(at(config)),
            Self::OtherAddress(at) => quoted(at(config).as_deref().unwrap_or(NONE)),
            Self::Path(at) => {
                quoted(&at(config).as_ref().map_or(NONE.into(), |path| path.to_string_lossy()))
            }
            Self::Keys(at) => at(config).is_none().then(|| quoted(NONE))?,
            Self::Encryption(at) => quoted((*at(config))?.name()),
            Self::Seeds(at) | Self::Queues(at) => {
                let seeds: Vec<String> = at(config).iter().map(|seed| quoted(seed)).collect();
                format!("[{}]", seeds.join(", "))
            }
            Self::Tags(at) => {
                let tags = at(config).iter().map(|(key, value)| quoted(&format!("{key}={value}")));
                format!("[{}]", tags.collect::<Vec<_>>().join(", "))
            }
            Self::Retention(state) => quoted(
                &retention::period(config, state).map_or_else(|| NONE.into(), |age| age.text()),
            ),
            Self::RetentionRules => {
                let text = |rule: &RetentionRule| {
                    let age = rule.age.map_or_else(|| NONE.into(), |age| age.text());
                    quoted(&format!("{}={age}", rule.selector()))
                };
                format!(
                    "[{}]",
                    config.retention_rules.iter().map(text).collect::<Vec<_>>().join(", ")
                )
            }
            Self::QueueSlots(at) => {
                let caps =
                    at(config).iter().map(|(name, slots)| quoted(&format!("{name}={slots}")));
                format!("[{}]", caps.collect::<Vec<_>>().join(", "))
            }
            Self::Store(_) if !config.has_store => return None,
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

/// Quotes a TOML string. The syntax is that of JSON, except that TOML also escapes DEL.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\u{7f}', "\\u007F")
}

/// A type of setting that has a range.
trait Amount: Copy + PartialOrd {
    /// The upper bound that marks a range as unbounded.
    const UNBOUNDED: Self;

    fn text(&self) -> String;
}

impl Amount for usize {
    const UNBOUNDED: Self = Self::MAX;

    fn text(&self) -> String {
        self.to_string()
    }
}

impl Amount for u32 {
    const UNBOUNDED: Self = Self::MAX;

    fn text(&self) -> String {
        self.to_string()
    }
}

impl Amount for Duration {
    const UNBOUNDED: Self = Self::MAX;

    /// Formats the duration in the largest unit that divides it, so that it parses back exactly.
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

fn describe_range<T: Amount>(range: &RangeInclusive<T>) -> String {
    if *range.end() == T::UNBOUNDED {
        format!("{} or more", range.start().text())
    } else {
        format!("{} to {}", range.start().text(), range.end().text())
    }
}

const MS: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);

/// All settings, in the order in which users need them. Keys with a dot come last, because TOML
/// puts tables last.
static SETTINGS: &[Setting] = &[
    Setting::new(
        "id",
        SettingField::Name(|c| &mut c.id),
        "The node's name, which must be unique in its mesh. Leave it unset for identical \
         replicas. Without it, `meshwork node` also defaults to a free port.",
    )
    .by_default("the host name with a random suffix"),
    Setting::new(
        "mesh_name",
        SettingField::Text(|c| &mut c.mesh_name),
        "The name of the mesh, which must be the same on every node. It keeps different meshes on \
         one network apart.",
    )
    .or("mesh"),
    Setting::new(
        "store",
        SettingField::Store(|c| &mut c.store),
        "The database that all nodes of the mesh share. For PostgreSQL, give a URL or key=value \
         pairs as for psql. The password can be in PGPASSWORD, `password_file` or ~/.pgpass instead.",
    )
    .or("db"),
    #[cfg(feature = "sqlite")]
    Setting::new(
        "durability",
        SettingField::Durability(|c| &mut c.of_store.durability),
        "When a SQLite commit counts as complete. `full` waits for fsync. `normal` only hands the \
         data to the operating system, which is faster, but a power failure can lose the most \
         recent commits.",
    ),
    Setting::new(
        "busy_wait",
        SettingField::Time(|c| &mut c.of_store.busy_wait, Duration::from_millis(10)..=HOUR),
        "How long a request waits for a slow, unavailable or locked database before it fails. The \
         wait is capped at a third of `lease_term`. A higher value rides out longer outages but \
         reports errors later. On PostgreSQL, a queued request can wait up to three times as long.",
    ),
    Setting::new(
        "store_wait",
        SettingField::Time(|c| &mut c.store_wait, Duration::ZERO..=DAY),
        "How long a starting node waits for a PostgreSQL server that is unreachable, starting or \
         full. A rejected login fails at once.",
    ),
    #[cfg(feature = "postgres-no-provider")]
    Setting::new(
        "connections",
        SettingField::Count(|c| &mut c.of_store.connections, 1..=1 << 10),
        "The maximum number of handlers that hold a PostgreSQL transaction at once. Each uses its \
         own connection, so the server must allow that many.",
    ),
    #[cfg(feature = "postgres-no-provider")]
    Setting::new(
        "connection_idle_timeout",
        SettingField::Time(|c| &mut c.of_store.connection_idle_timeout, Duration::from_secs(1)..=DAY),
        "How long an unused PostgreSQL connection stays open, unless it is essential. A higher \
         value saves logins, and a lower one frees connections sooner after a burst.",
    ),
    #[cfg(feature = "postgres-no-provider")]
    Setting::new(
        "password_file",
        SettingField::Path(|c| &mut c.of_store.password_file),
        "A file that holds the PostgreSQL password. It is read for each new connection, so the \
         password can be rotated without a restart.",
    ),
    #[cfg(any(feature = "sqlite", feature = "postgres-no-provider"))]
    Setting::new(
        "auto_migrate",
        SettingField::Switch(|c| &mut c.of_store.auto_migrate),
        "Whether the node creates and upgrades the store's tables when it starts. If this is off, \
         the node refuses to start until `meshwork migrate` has done so.",
    ),
    #[cfg(feature = "sqlite")]
    Setting::new(
        "shared_file",
        SettingField::Switch(|c| &mut c.of_store.shared_file),
        "Whether the SQLite file also holds an application's tables. A new store then gets names \
         that start with `meshwork_`. An existing store keeps its names.",
    ),
    Setting::new(
        "bind",
        SettingField::Address(|c| &mut c.bind),
        "The address on which the node listens for gossip, over UDP and TCP. Port 0 picks a free \
         port, which makes the node unsuitable as a seed.",
    ),
    Setting::new(
        "steal_bind",
        SettingField::OtherAddress(|c| &mut c.steal_bind),
        "The TCP address on which the node serves work-stealing requests. Set a fixed port if a \
         firewall needs one.",
    )
    .by_default("a free port on the IP address of `bind`"),
    Setting::new(
        "advertise",
        SettingField::OtherAddress(|c| &mut c.advertise),
        "The gossip address that other nodes use to reach this node. Set it if it differs from \
         `bind`, for example behind NAT or in a container. Port 0 stands for the bound port.",
    )
    .by_default("the address in `bind`"),
    Setting::new(
        "key_file",
        SettingField::Path(|c| &mut c.key_file),
        "The file that holds the mesh's encryption keys. It has one key per line and needs mode \
         0600; create it with `meshwork keygen`. The node encrypts with the first key and accepts \
         all of them. Without a key, the node binds only loopback addresses unless `insecure` is \
         set.",
    ),
    Setting::new(
        "keys",
        SettingField::Keys(|c| &mut c.keys),
        "The encryption keys themselves, as an alternative to `key_file`. A settings file that \
         contains keys needs mode 0600.",
    )
    .or("key"),
    Setting::new(
        "encryption",
        SettingField::Encryption(|c| &mut c.encryption),
        "How strictly a node that has keys enforces encryption. To add the first key to a running \
         mesh, move all nodes through three stages: `accept` (still sends plaintext), `send` \
         (encrypts, but still accepts plaintext) and `require`. Only `require` keeps out processes \
         without the key.",
    )
    .by_default("`require` if there is a key"),
    Setting::new(
        "payload_key_file",
        SettingField::Path(|c| &mut c.payload_key_file),
        "The file with the keys that encrypt arguments, results, steps, signals, output and actors' \
         states in the store. It has the format of `key_file`. The node encrypts with the first key \
         and decrypts with all of them.",
    ),
    Setting::new(
        "insecure",
        SettingField::Switch(|c| &mut c.insecure),
        "Allows binding a non-loopback address without requiring a key. Any process that can \
         reach the address can then join the mesh.",
    ),
    Setting::new(
        "seeds",
        SettingField::Seeds(|c| &mut c.seeds),
        "The gossip addresses of nodes through which to join the mesh. Two or three long-lived \
         nodes are enough. Unreachable seeds are retried. Nodes with a key need none.",
    )
    .or("seed"),
    Setting::new(
        "tags",
        SettingField::Tags(|c| &mut c.tags),
        "Key-value labels that all members can see, such as a zone, role or version. A program \
         can change them while the node runs.",
    )
    .or("tag"),
    Setting::new(
        "slots",
        SettingField::Count(|c| &mut c.slots, 0..=1 << 16),
        "The number of jobs that this node runs concurrently. Use more for I/O-bound handlers and \
         fewer for CPU-bound ones. With 0, the node only enqueues jobs.",
    )
    .by_default("the number of CPUs"),
    Setting::new(
        "queues",
        SettingField::Queues(|c| &mut c.queues),
        "The queues whose jobs this node runs, or an empty list for all queues. Include `default` \
         for jobs that are in no other queue. The node can still enqueue into any queue.",
    )
    .or("queue"),
    Setting::new(
        "queue_slots",
        SettingField::QueueSlots(|c| &mut c.queue_slots),
        "The maximum number of slots that the jobs of a queue use on this node. A queue without a \
         cap may use all slots.",
    ),
    Setting::new(
        "blocking_threads",
        SettingField::Count(|c| &mut c.blocking_threads, 1..=1 << 10),
        "The number of threads for blocking handlers. Each thread uses memory while it has work.",
    )
    .by_default("the number of CPUs"),
    Setting::new(
        "buffer",
        SettingField::Count(|c| &mut c.buffer, 1..=DEQUE_CAPACITY_MAX),
        "The maximum number of claimed jobs that wait in the node's local run queue. A larger \
         buffer hides a slow store. A smaller one leaves more jobs for nodes that become free \
         sooner.",
    ),
    Setting::new(
        "front_every",
        SettingField::Number(|c| &mut c.front_every, 0..=u32::MAX),
        "How often the oldest queued job starts regardless of its priority. With a value of N, \
         every Nth start that would skip the oldest job takes it instead. Lower values serve \
         low-priority jobs sooner. With 0, they can starve.",
    ),
    Setting::new(
        "front_age_max",
        SettingField::Time(|c| &mut c.front_age_max, Duration::ZERO..=Duration::MAX),
        "How long newer jobs may overtake an older job of the same priority. With 0s, jobs start \
         first in, first out. Otherwise the newest job starts first, because its data is likely to \
         be cached, until the oldest has waited this long.",
    ),
    Setting::new(
        "affinity_wait",
        SettingField::Time(|c| &mut c.affinity_wait, Duration::ZERO..=Duration::from_secs(60)),
        "How long a job with a key waits for the key's owner while another node has a free slot. \
         The next two nodes on the ring may take the job after half of this time. Choose about \
         the time that a cache miss costs. With 0s, any node takes any job at once.",
    ),
    Setting::new(
        "stealing",
        SettingField::Switch(|c| &mut c.stealing),
        "Enables work stealing, both by this node and from it. Without it, the load is only as \
         even as the distribution of job keys.",
    ),
    Setting::new(
        "steal_threshold",
        SettingField::Count(|c| &mut c.steal_threshold, 0..=DEQUE_CAPACITY_MAX),
        "The number of queued jobs at or below which the node looks for more work. It must not \
         exceed `buffer`. A higher value hides network latency, but moves jobs that could have run \
         where they were.",
    ),
    Setting::new(
        "max_steal_batch",
        SettingField::Count(|c| &mut c.max_steal_batch, 1..=STEAL_BATCH_MAX),
        "The maximum number of jobs that one steal transfers. Use more for short jobs or long \
         round trips.",
    ),
    Setting::new(
        "steal_rate_limit",
        SettingField::Number(|c| &mut c.steal_rate_limit, 0..=STEAL_RATE_MAX),
        "The maximum number of steal requests per second that this node accepts from each peer. 0 \
         means no limit. A lower value reduces the overhead on a busy node.",
    ),
    Setting::new(
        "virtual_nodes",
        SettingField::Number(|c| &mut c.virtual_nodes, 1..=VIRTUAL_NODES_MAX),
        "The number of points that each member has on the consistent hash ring. It must be the \
         same on every node. More points spread keys more evenly and use more memory.",
    ),
    Setting::new(
        "poll_interval",
        SettingField::Time(|c| &mut c.poll_interval, Duration::from_millis(10)..=Duration::MAX),
        "How often one idle node per set of handlers polls for jobs that it was not notified about. A \
         shorter interval finds them sooner but causes more queries.",
    ),
    Setting::new(
        "lease_term",
        SettingField::Time(|c| &mut c.lease_term, Duration::from_millis(100)..=DAY),
        "How long a node's lease stays valid after each renewal (the lease TTL). The jobs of a \
         crashed node can wait this long, plus up to 5s until another node notices. \
         Nodes link only if they have the same value. The lease \
         is renewed with one write every third of the term. A shorter term recovers jobs sooner \
         but tolerates only shorter store outages.",
    ),
    Setting::new(
        "crash_budget",
        SettingField::Number(|c| &mut c.of_store.crash_rule.crash_budget, 1..=u32::MAX),
        "How many node crashes a job may cause before it is marked dead. A crash is charged to a \
         job only if no other job was running on that node. A higher value tolerates unreliable \
         machines, but lets a faulty job crash more nodes. Use the same value on every node.",
    ),
    Setting::new(
        "lapse_budget",
        SettingField::Number(|c| &mut c.of_store.crash_rule.lapse_budget, 1..=u32::MAX),
        "How many times a node's lease may expire while a job is running before that job is \
         marked dead. A lower value gives up sooner on a job that keeps stalling its node for a \
         whole term. Machines that are often suspended, such as laptops, need a high value. \
         Use the same value on every node.",
    ),
    Setting::new(
        "stall_limit",
        SettingField::Time(|c| &mut c.stall_limit, Duration::from_millis(100)..=Duration::MAX),
        "How long a handler may block its thread without yielding before the node stops. A \
         shorter limit detects a hang sooner, but may mistake an overloaded machine for one.",
    ),
    Setting::new(
        "cancel_grace",
        SettingField::Time(|c| &mut c.cancel_grace, Duration::ZERO..=DAY),
        "How long a handler has to return after its job is cancelled. After this time the handler \
         is dropped at its next await.",
    ),
    Setting::new(
        "drain_limit",
        SettingField::Time(|c| &mut c.drain_limit, Duration::ZERO..=DAY),
        "How long running jobs have to finish during a graceful shutdown. Keep it 30s below your \
         supervisor's kill timeout, because the rest of the shutdown can take 15s if the \
         database is unavailable.",
    )
    .or("drain"),
    Setting::new(
        "protocol_period",
        SettingField::Time(
            |c| &mut c.swim.protocol_period,
            Duration::from_millis(10)..=Duration::from_secs(60),
        ),
        "How often the node probes another member to detect failures. A shorter period detects a \
         dead node sooner but sends more datagrams.",
    ),
    Setting::new(
        "swim.indirect_ping_count",
        SettingField::Count(|c| &mut c.swim.indirect_ping_count, 0..=INDIRECT_PINGS_MAX),
        "The number of members that are asked to ping a node that missed a direct ping. A higher \
         value tolerates more packet loss.",
    ),
    Setting::new(
        "swim.suspicion_multiplier",
        SettingField::Number(|c| &mut c.swim.suspicion_multiplier, 1..=64),
        "Scales how long a member stays suspected before it is declared dead. With N members, the \
         minimum is this value times `ln(N + 1)` protocol periods. A higher value gives a slow \
         member more time to refute the suspicion, but detects a dead one later.",
    ),
    Setting::new(
        "swim.retransmit_multiplier",
        SettingField::Number(|c| &mut c.swim.retransmit_multiplier, 1..=64),
        "Scales how often each gossip update is sent. With N members, an update is sent this \
         value times `log2(N + 1)` times. A higher value tolerates more packet loss.",
    ),
    Setting::new(
        "swim.sync_interval",
        SettingField::Time(|c| &mut c.swim.sync_interval, Duration::from_millis(10)..=HOUR),
        "How often the node exchanges its full member table with another node. It must be at \
         least `protocol_period`. A shorter interval repairs lost updates sooner but causes more \
         traffic.",
    ),
    Setting::new(
        "swim.redial_interval_max",
        SettingField::Time(|c| &mut c.swim.redial_interval_max, Duration::from_millis(10)..=HOUR),
        "The maximum backoff between attempts to reach a dead member or a seed. It must be at \
         least `protocol_period`. A shorter backoff heals a network partition sooner.",
    ),
    Setting::new(
        "swim.tombstone_retention",
        SettingField::Time(
            |c| &mut c.swim.tombstone_retention,
            Duration::from_millis(40)..=DAY.saturating_mul(365),
        ),
        "How long the node remembers a dead member and keeps trying to reconnect to it. It must \
         be at least four times `swim.sync_interval`. A partition that lasts longer can heal only \
         through the seeds.",
    ),
    Setting::new(
        "retention.succeeded",
        SettingField::Retention("succeeded"),
        "How long succeeded jobs and their results are kept. `none` keeps them indefinitely. If \
         unset, the stored period applies.",
    ),
    Setting::new(
        "retention.cancelled",
        SettingField::Retention("cancelled"),
        "How long cancelled jobs are kept. `none` keeps them indefinitely.",
    ),
    Setting::new(
        "retention.dead",
        SettingField::Retention("dead"),
        "How long dead jobs are kept for inspection and retry. `none` keeps them indefinitely.",
    ),
    Setting::new(
        "retention.rules",
        SettingField::RetentionRules,
        "The periods of single handlers and queues, each as `STATE:handler:NAME=AGE` or \
         `STATE:queue:NAME=AGE`. The age can also be `delivered` or `none`. A handler's rule \
         takes precedence.",
    ),
    Setting::new(
        "passes.no_worker_after",
        SettingField::Time(|c| &mut c.of_passes.no_worker_after, Duration::ZERO..=Duration::MAX),
        "How long a pass (a call to a worker process) waits if no live worker has registered its \
         closure. A longer wait gives workers time to start but reports the error later.",
    ),
    Setting::new(
        "passes.orphans_after",
        SettingField::Time(|c| &mut c.of_passes.orphans_after, Duration::ZERO..=Duration::MAX),
        "How long replies to a dead pass client are kept for a new client with the same name. A \
         longer time lets the client restart, but its place in shared memory stays occupied until \
         then.",
    ),
    Setting::new(
        "tenants.weight",
        SettingField::Number(|c| &mut c.other_tenants.weight, 1..=TENANT_WEIGHT_MAX),
        "A tenant's share of the node, relative to the weights of the other tenants that have work.",
    ),
    Setting::new(
        "tenants.concurrency",
        SettingField::Limit(|c| &mut c.other_tenants.limits.concurrency, 1..=u32::MAX),
        "The maximum number of jobs that each tenant runs concurrently on this node. The limit \
         applies even if other slots are idle.",
    ),
    Setting::new(
        "tenants.rate",
        SettingField::Rate(|c| &mut c.other_tenants.limits.rate),
        "The maximum rate at which each tenant's jobs start on this node.",
    ),
    Setting::new(
        "tenants.wait_max",
        SettingField::OptionalTime(|c| &mut c.other_tenants.wait_max, MS..=Duration::MAX),
        "The queueing delay above which a tenant's new jobs are rejected.",
    ),
];

#[cfg(test)]
#[cfg(feature = "settings")]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_retention_rules_are_rejected() {
        for (rules, problem) in [
            ("dead:queue:a=none,dead:queue:a=1m", "another rule has a different age"),
            ("dead:queue:*=365d", "patterns are not supported"),
            ("dead:queue:a=delivered", "for succeeded jobs"),
            ("succeeded:queue:a=5", "succeeded:queue:a=5"),
        ] {
            let error = crate::Mesh::builder("a").setting("retention.rules", rules).err().unwrap();
            assert!(error.to_string().contains(problem), "{error}");
        }
    }

    #[test]
    fn every_retention_setting_accepts_the_value_forever() {
        let set = |key: &str, text: &str| crate::Mesh::builder("a").setting(key, text).err();
        for key in ["retention.succeeded", "retention.cancelled", "retention.dead"] {
            assert!(set(key, "forever").is_none(), "{key}");
            assert!(set(key, "always").unwrap().to_string().contains("`forever`"), "{key}");
        }
        // Conflicting ages for one rule are rejected, so this shows that `forever` equals `none`.
        assert!(set("retention.rules", "dead:queue:a=none,dead:queue:a=forever").is_none());
    }

    #[test]
    fn durations_require_a_unit() {
        for (text, seconds) in [("30s", 30), ("5m", 300), ("1h 30m", 5_400), ("7d", 604_800)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        assert_eq!(parse_duration("250ms"), Ok(Duration::from_millis(250)));
        for text in ["", "7", "-7d", "7d ago", "1 month", "soon", "999999d 1ns"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
