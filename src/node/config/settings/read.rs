//! Settings from text: of a file, a variable or a flag, all in the same way.

use std::str::FromStr;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo};
#[cfg(feature = "sqlite")]
use meshwork_actors::store::sqlite::Durability;
use meshwork_protocol::fair::{Limits, Rate};
use meshwork_protocol::id::NodeId;
use meshwork_protocol::transport::keyring::Encryption;

use super::setting::{Field, NONE, Setting};
use crate::node::config::keys::refuse_key_in;
use crate::node::config::store::Store;
use crate::node::config::{Config, ConfigError, address, check_seed, shown, tags_of};

/// A length of time: `500ms`, `90s`, `1h 30m`, `7d`. A day has 24 hours.
///
/// # Errors
/// What it should be, in words, for any other text.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    duration(text).ok_or_else(|| format!("it is {A_TIME}"))
}

const A_TIME: &str = "a length of time, such as 500ms, 30s, 5m, 2h or 7d";

fn duration(text: &str) -> Option<Duration> {
    let span: Span = text.parse().ok()?;
    let time = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    // Past 292 years, what is printed in one unit may not read back.
    i64::try_from(time.as_nanos()).ok()?;
    Duration::try_from(time).ok()
}

impl Setting {
    /// Takes the value that a text stands for. Of an error, the configuration may have the wrong value.
    pub(in crate::node) fn read(&self, config: &mut Config, text: &str) -> Result<(), ConfigError> {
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

#[cfg(test)]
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
