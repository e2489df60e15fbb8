//! The requests with which operators find and inspect [actors](crate::store::actors::turns::requests). They only read, and each
//! touches a bounded number of rows.

use indexmap::IndexMap;

use crate::id::{HandlerName, JobId};
use crate::sort::IntoSorted;
use crate::store::actors::state::{State, StateKey};
use crate::store::fair_queue::TrafficClass;
use crate::store::request::Request;

/// The most waiting messages that are listed for an actor. They fill one screen, and each costs a lookup.
pub const LISTED_MESSAGES_MAX: usize = 20;

/// A position in the list of actors: a tenant and an actor key, ordered bytewise. Neither has to
/// exist or be valid.
pub type KeyPosition = (String, String);

/// Returns the first position after `position`. Appending U+0001 skips nothing, because no key
/// contains a null character.
pub fn after((tenant, key): &KeyPosition) -> KeyPosition {
    (tenant.clone(), format!("{key}\u{1}"))
}

/// Lists the keys that may belong to actors: those with a stored state, and the serial keys of
/// unfinished jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListKeys {
    /// The lowest position to list.
    pub from: KeyPosition,
    /// The maximum number of keys to return. A shorter response means that the list has ended.
    pub max: usize,
}

impl Request for ListKeys {
    /// The keys in order. Each has a flag that is `true` if a state is stored under the key, or if
    /// its first job is a message to an actor.
    type Response = Vec<(KeyPosition, bool)>;
}

impl ListKeys {
    /// Builds the response from the first `max` keys with a state and the first `max` serial keys.
    pub fn merge(
        &self,
        keys: impl IntoIterator<Item = (KeyPosition, bool)>,
    ) -> Vec<(KeyPosition, bool)> {
        let mut merged = IndexMap::<_, bool>::new();
        for (key, may_be_actor) in keys {
            *merged.entry(key).or_default() |= may_be_actor;
        }
        merged.into_sorted().into_iter().take(self.max).collect()
    }
}

/// Reads the states, timers and stored messages of actors from one snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadActors {
    /// The actors.
    pub keys: Vec<StateKey>,
    /// The most messages to count for each actor, at least 1.
    pub messages_max: usize,
    /// The response ends with the first actor whose record takes the total above this size.
    pub bytes_max: usize,
}

impl Request for ReadActors {
    /// One row per key, in request order, until `bytes_max` is exceeded.
    type Response = Vec<ActorRow>;
    const CLASS: TrafficClass = TrafficClass::Reads;
}

impl ReadActors {
    /// Builds the response in a store that reads one actor at a time.
    ///
    /// # Errors
    /// Returns the first error of `read`.
    pub fn respond<E>(
        &self,
        mut read: impl FnMut(&StateKey) -> Result<ActorRow, E>,
    ) -> Result<Vec<ActorRow>, E> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while let Some(key) = self.keys.get(rows.len()).filter(|_| bytes <= self.bytes_max) {
            let row = read(key)?;
            bytes += row.bytes();
            rows.push(row);
        }
        Ok(rows)
    }
}

/// Reads the versions of actors' states, without their records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadVersions {
    /// The actors.
    pub keys: Vec<StateKey>,
}

impl Request for ReadVersions {
    /// The versions in request order, with 0 for an actor without a state.
    type Response = Vec<i64>;
    const CLASS: TrafficClass = TrafficClass::Reads;
}

/// The stored data of one actor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActorRow {
    /// The committed state.
    pub state: State,
    /// The same timers as [`Opened::timers`](crate::store::actors::turns::OpenedTurn::timers).
    pub timers: Vec<TimerRow>,
    /// The number of unfinished jobs with the actor's serial key.
    pub messages: usize,
    /// The first unfinished job with the actor's serial key.
    pub first: Option<JobId>,
    /// The counted jobs after `first`, in order. Together with `first`, at most
    /// [`LISTED_MESSAGES_MAX`] jobs are listed.
    pub following: Vec<JobId>,
}

impl ActorRow {
    /// Returns the size of the record.
    pub fn bytes(&self) -> usize {
        self.state.record.as_deref().map_or(0, str::len)
    }
}

/// The unfinished job of a timer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerRow {
    /// The job's id.
    pub job: JobId,
    /// The job's handler.
    pub handler: HandlerName,
    /// The timer's [due time](crate::store::actors::turns::StoredTimer::due), converted to the wall clock.
    pub due_ms: u64,
}
