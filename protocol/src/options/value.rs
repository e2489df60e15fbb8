//! The types that job options have, and their JSON forms.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::times::{parse_duration, parse_time, write_duration, write_time};
use crate::id::{JobId, QueueName, Tenant};
use crate::job::Prerequisite;
use crate::job::costs::LimitCosts;
use crate::job::metadata::Metadata;
use crate::store::limits::rules::excerpt;

/// The type of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the implementations of `Value` below define each kind")]
pub enum OptionKind {
    Id,
    Name,
    Text,
    Integer { min: i64, max: i64 },
    Duration,
    Time,
    Switch,
    Jobs,
    Map,
    Costs,
}

pub(super) trait Value: Sized {
    const KIND: OptionKind;
    type Json;

    fn read(json: Self::Json) -> Result<Self, String>;
    fn write(&self) -> Self::Json;
}

/// Implements [`Value`] for types that serde reads and writes as they are.
macro_rules! plain {
    ($($type:ty: $kind:expr,)*) => {
        $(impl Value for $type {
            const KIND: OptionKind = $kind;
            type Json = Self;

            fn read(json: Self) -> Result<Self, String> {
                Ok(json)
            }

            fn write(&self) -> Self {
                Clone::clone(self)
            }
        })*
    };
}

plain! {
    JobId: OptionKind::Id,
    Tenant: OptionKind::Name,
    QueueName: OptionKind::Name,
    String: OptionKind::Text,
    i16: OptionKind::Integer { min: i16::MIN as i64, max: i16::MAX as i64 },
    u32: OptionKind::Integer { min: 0, max: u32::MAX as i64 },
    bool: OptionKind::Switch,
    Metadata: OptionKind::Map,
    LimitCosts: OptionKind::Costs,
}

impl Value for Duration {
    const KIND: OptionKind = OptionKind::Duration;
    type Json = String;

    fn read(text: String) -> Result<Self, String> {
        let expected = "a length of time up to 292 years, such as 500ms, 30s, 5m, 2h or 7d";
        parse_duration(&text).map(Self::from_millis).ok_or_else(|| invalid(expected, &text))
    }

    fn write(&self) -> String {
        write_duration(millis(*self))
    }
}

impl Value for SystemTime {
    const KIND: OptionKind = OptionKind::Time;
    type Json = String;

    fn read(text: String) -> Result<Self, String> {
        let expected =
            "a timestamp with a UTC offset, such as 2030-01-01T06:00:00Z or 2030-01-01T08:00+02:00";
        parse_time(&text).map(time).ok_or_else(|| invalid(expected, &text))
    }

    fn write(&self) -> String {
        write_time(millis(self.duration_since(Self::UNIX_EPOCH).unwrap_or_default()))
    }
}

pub(super) fn time(unix_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn invalid(expected: &str, text: &str) -> String {
    format!("expected {expected}, not {:?}", excerpt(text))
}

/// The JSON form of one prerequisite in the `after` option.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "after: expected a job's id, or {\"end_of\": ID}")]
pub(super) enum PrerequisiteJson {
    Success(JobId),
    End(End),
}

/// The object `{"end_of": ID}`. This is an enum because serde would also accept an array for a
/// struct.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum End {
    #[serde(rename = "end_of")]
    Of(JobId),
}

impl Value for Vec<Prerequisite> {
    const KIND: OptionKind = OptionKind::Jobs;
    type Json = Vec<PrerequisiteJson>;

    fn read(items: Vec<PrerequisiteJson>) -> Result<Self, String> {
        let read = |item| match item {
            PrerequisiteJson::Success(job) => Prerequisite { job, must_succeed: true },
            PrerequisiteJson::End(End::Of(job)) => Prerequisite { job, must_succeed: false },
        };
        Ok(items.into_iter().map(read).collect())
    }

    fn write(&self) -> Vec<PrerequisiteJson> {
        let write = |&Prerequisite { job, must_succeed }| match must_succeed {
            true => PrerequisiteJson::Success(job),
            false => PrerequisiteJson::End(End::Of(job)),
        };
        self.iter().map(write).collect()
    }
}
