//! Views of an actor for operators.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use super::query::{ActorCursor, split};
use crate::durable::record::{StoredActor, TimerEntry, address, message_of_timer};
use crate::id::{HandlerName, JobId, Tenant};
use crate::sort::{CollectOrdered, OrderBy};
use crate::store::actors::state::{State, StateKey};
use crate::store::inspect::actors::{ActorRow, TimerRow};
use crate::store::{FoundJob, StoreError, StoreResult};

/// One page of a list of durable actors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ActorPage {
    /// The actors, ordered by tenant and address.
    pub actors: Vec<ActorSummary>,
    /// The cursor for the next page, or `None` at the end. The work for one page is bounded, so even a
    /// short or empty page can have a next one.
    pub next: Option<ActorCursor>,
}

/// A durable actor that has a state or waiting messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ActorSummary {
    /// The tenant that the actor belongs to.
    pub tenant: Tenant,
    /// The name of the actor's type.
    pub name: String,
    /// The actor's key.
    pub key: String,
    /// The version of the state, or [`ActorVersion::NONE`] if there is no state.
    pub version: ActorVersion,
    /// The format number of the state, or `None` if there is no state or its record is damaged.
    pub format: Option<u32>,
    /// The size of the stored record, which holds the state and the timers' names.
    pub bytes: usize,
    /// The names of the fields that a node of meshwork 0.1 did not know, and set aside when it wrote
    /// the state.
    pub shelved_fields: Vec<String>,
    /// The timers that have yet to fire, the earliest first.
    pub live_timers: Vec<ActorTimer>,
    /// The number of stored messages that have not finished. The count stops at 1,000.
    pub messages: usize,
    /// The first unfinished message. The others wait for it.
    pub first_message: Option<FoundJob>,
}

impl ActorSummary {
    /// Returns the actor's address, `NAME/KEY`, which is also the routing key of its messages.
    pub fn address(&self) -> String {
        address(&self.name, &self.key)
    }
}

/// A timer of a durable actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ActorTimer {
    /// The name that the actor gave the timer.
    pub name: String,
    /// The timer's job. Cancelling it removes the timer, and running it now fires the timer.
    pub job: JobId,
    /// The handler of the timer's message.
    pub handler: HandlerName,
    /// When the timer is due, in milliseconds since the Unix epoch.
    pub due_ms: u64,
    /// The period, if the timer repeats.
    pub every_ms: Option<u64>,
}

/// A durable actor with its state.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ActorDetails {
    /// The actor's version, timers and waiting messages.
    #[serde(flatten)]
    pub summary: ActorSummary,
    /// The committed state as JSON.
    pub state: Box<RawValue>,
    /// The id of the message that each live timer will send, by the timer's name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub timers: BTreeMap<String, JobId>,
}

impl ActorDetails {
    /// Builds the details of an actor, leaving `first_message` unset. Returns `None` if the actor
    /// has no state.
    #[doc(hidden)]
    pub fn of(key: StateKey, row: &ActorRow) -> StoreResult<Option<Self>> {
        let (summary, record) = summarize(key, row);
        let Some(StoredActor { state, timers, .. }) = record else {
            let (address, version) = (summary.address(), summary.version);
            let damaged = format!(
                "the record of {address:?} cannot be read; replace or delete its version {version}"
            );
            return row
                .state
                .record
                .as_ref()
                .map_or(Ok(None), |_| Err(StoreError::Unusable(damaged)));
        };
        let live =
            summary.live_timers.iter().map(|it| (it.name.clone(), timers.0[&it.name].message()));
        Ok(Some(Self {
            timers: live.into_iter().collect_ordered::<BTreeMap<_, _>>(),
            summary,
            state,
        }))
    }
}

/// An actor with its next messages. This view does not include the state, so it also works for a
/// new or damaged actor.
#[derive(Clone, Debug, Serialize)]
pub struct ActorMailbox {
    /// The actor.
    pub actor: ActorSummary,
    /// The actor's first unfinished messages, in the order in which they are handled.
    pub messages: Vec<FoundJob>,
}

impl ActorMailbox {
    /// Builds the view from the actor's stored `row` and the messages that the row refers to.
    pub fn of(key: StateKey, row: &ActorRow, messages: Vec<FoundJob>) -> Self {
        let first_message = messages.first().cloned();
        Self { actor: ActorSummary { first_message, ..summarize(key, row).0 }, messages }
    }
}

/// Returns an actor's summary and its record. The summary omits the first message. The record is
/// `None` if it cannot be parsed.
pub(super) fn summarize(
    StateKey { tenant, key }: StateKey,
    row: &ActorRow,
) -> (ActorSummary, Option<StoredActor>) {
    let record =
        row.state.record.as_deref().and_then(|it| serde_json::from_str::<StoredActor>(it).ok());
    let unknown = record.iter().flat_map(|it| match &it.shelf {
        Some(shelf) => shelf.names(),
        None => it.unknown.clone(),
    });
    let (name, key) = split(&key).unwrap_or_default();
    let summary = ActorSummary {
        tenant,
        name: name.into(),
        key: key.into(),
        version: ActorVersion::of(&row.state),
        format: record.as_ref().map(|it| it.format),
        bytes: row.bytes(),
        shelved_fields: unknown.collect(),
        live_timers: record.as_ref().map_or_else(Vec::new, |it| live_timers(it, &row.timers)),
        messages: row.messages,
        first_message: None,
    };
    (summary, record)
}

/// Returns the live timers: those that the record names and whose job is unfinished.
fn live_timers(record: &StoredActor, jobs: &[TimerRow]) -> Vec<ActorTimer> {
    let jobs: HashMap<_, _> =
        jobs.iter().flat_map(|it| [(it.job, it), (message_of_timer(it.job), it)]).collect();
    let live = record.timers.0.iter().filter_map(|(name, timer)| {
        let TimerRow { job, handler, due_ms } = TimerRow::clone(jobs.get(&timer.message())?);
        let every_ms = match timer {
            TimerEntry::Once(_) => None,
            TimerEntry::Repeating { every_ms, .. } => Some(*every_ms),
        };
        Some(ActorTimer { name: name.clone(), job, handler, due_ms, every_ms })
    });
    let mut live: Vec<_> = live.collect();
    live.order_by_key(|timer| timer.due_ms);
    live
}

/// Identifies one write of a durable actor's state.
///
/// Versions are random, so they have no order. They have 64 bits, and are therefore strings in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ActorVersion(u64);

impl ActorVersion {
    /// The version of an actor that has no state. Its text is `0`.
    pub const NONE: Self = Self(0);

    /// Returns the version of a stored state.
    #[doc(hidden)]
    pub fn of(state: &State) -> Self {
        Self(state.version.cast_unsigned())
    }
}

/// The error for a text that is not an [`ActorVersion`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the version that was read with the actor, or 0 for an actor without a state")]
#[non_exhaustive]
pub struct BadActorVersion;

impl FromStr for ActorVersion {
    type Err = BadActorVersion;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self).map_err(|_| BadActorVersion)
    }
}

impl fmt::Display for ActorVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl Serialize for ActorVersion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
