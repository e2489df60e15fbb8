//! What is known of one setting: where it is kept, of what type it is, and in what range.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

#[cfg(feature = "sqlite")]
use meshwork_actors::store::sqlite::Durability;
use meshwork_protocol::fair::Rate;
use meshwork_protocol::limits::{KEYS_MAX, TAGS_BYTES_MAX};
use meshwork_protocol::transport::keyring::{Encryption, Key};

use crate::node::config::store::Store;
use crate::node::config::{Config, ConfigError};

/// Stands for an optional value that is not set.
pub(in crate::node) const NONE: &str = "none";

/// One setting of a node. Its key is the name of the method of [`MeshBuilder`](crate::MeshBuilder) that
/// sets it; where that takes several at once, `method.part`.
#[derive(Debug)]
pub struct Setting {
    pub(super) key: &'static str,
    pub(super) alias: Option<&'static str>,
    pub(super) field: Field,
    /// Where the default is no value of its own, what it is.
    pub(super) default: Option<&'static str>,
    pub(super) about: &'static str,
}

/// Where a setting is kept, and what it may be.
#[derive(Debug)]
pub(super) enum Field {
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
    /// Its key in a file of settings.
    pub fn key(&self) -> &'static str {
        self.key
    }

    /// What people call it too: a shorter flag, and no key.
    pub fn alias(&self) -> Option<&'static str> {
        self.alias
    }

    /// What it is, and what more or less of it costs.
    pub fn about(&self) -> &'static str {
        self.about
    }

    /// The environment's variable for it.
    pub fn variable(&self) -> String {
        format!("MESHWORK_{}", self.key.replace('.', "_").to_uppercase())
    }

    /// The flag of `meshwork node` for it, without its dashes.
    pub fn flag(&self) -> String {
        self.key.replace(['.', '_'], "-")
    }

    /// Its default, as it stands in a file; where that depends on something else, in words.
    pub fn default(&self) -> String {
        let value = || self.show(&mut Config::new("")).unwrap_or_default();
        self.default.map_or_else(value, Into::into)
    }

    /// What it may be, in a few words.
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

    /// Whether it is one that is on or off.
    pub fn is_switch(&self) -> bool {
        matches!(self.field, Field::Switch(_))
    }

    /// Whether it has several parts.
    pub fn is_list(&self) -> bool {
        matches!(self.field, Field::Seeds(_) | Field::Tags(_) | Field::Keys(_))
    }

    /// Whether it is never shown, and never taken from a command line, which all users of a machine can read.
    pub fn is_secret(&self) -> bool {
        matches!(self.field, Field::Keys(_))
    }

    /// The value as it stands in a file; `None` for a secret, for an `encryption` that is not set, and for a store that the program has started itself.
    pub(in crate::node) fn show(&self, config: &mut Config) -> Option<String> {
        self.field.show(config)
    }

    /// Whether it is in its range. What is text is checked where it is used.
    pub(in crate::node) fn check(&self, config: &mut Config) -> Result<(), ConfigError> {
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
