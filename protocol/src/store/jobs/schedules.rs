//! The store requests that read and change schedules.
//!
//! A store treats a schedule's [record](crate::schedule::ScheduleRecord) as opaque text, and finds it
//! by its key or its [`ScheduleIndex`]. The rules therefore exist only in [`crate::schedule`].

use super::insert::Insert;
use crate::id::JobId;
use crate::store::request::Request;

/// The indexed columns of a schedule, which each write derives from the record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScheduleIndex {
    /// The schedule's name, as it appears in the key.
    pub name: String,
    /// Whether the schedule comes from code or settings. Nodes cache such a schedule, so it has no
    /// `due_ms` or `cursor_ms`.
    pub is_declared: bool,
    /// When a node has to advance the schedule next.
    pub due_ms: Option<u64>,
    /// The record's cursor, if a tick follows it.
    pub cursor_ms: Option<u64>,
    /// The time from which the schedule may need an operator, unless it is written again.
    pub alert_ms: Option<u64>,
}

/// A stored schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleRow {
    /// The key of the schedule.
    pub key: String,
    /// Identifies the write that produced this row.
    pub version: i64,
    /// The record, as JSON.
    pub record: String,
    /// The indexed columns.
    pub index: ScheduleIndex,
}

/// The schedules to read. Each selection is answered from an index.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum ScheduleSelection {
    /// The schedules with these keys, ordered by key.
    Keys(Vec<String>),
    /// The schedules with these keys and all declared schedules, ordered by key.
    Declared(Vec<String>),
    /// The schedules whose keys lie strictly between the bounds, ordered by key.
    Range { after: String, before: Option<String> },
    /// All tenants' schedules with this name, ordered by key.
    Named(String),
    /// The due schedules, ordered by due time and key, starting after this pair.
    Due { after: (u64, String) },
    /// The schedules whose cursor is later than this time, latest first.
    Ahead(u64),
    /// The schedules whose alert time has been reached, latest first.
    Alerts,
}

/// Reads up to `max` schedules.
#[derive(Clone, Debug)]
pub struct ReadSchedules {
    /// The schedules to read.
    pub selection: ScheduleSelection,
    /// The maximum number of rows.
    pub max: u32,
}

impl ReadSchedules {
    /// Returns the request for one schedule.
    pub fn one(key: &str) -> Self {
        Self { selection: ScheduleSelection::Keys(vec![key.into()]), max: 1 }
    }

    /// Returns the request for the first `max` schedules.
    pub fn first(max: u32) -> Self {
        Self { selection: ScheduleSelection::Range { after: String::new(), before: None }, max }
    }

    /// Returns the request for all declared schedules, and those with one of `keys`.
    pub fn declared(keys: Vec<String>) -> Self {
        Self { selection: ScheduleSelection::Declared(keys), max: u32::MAX }
    }
}

impl Request for ReadSchedules {
    type Response = Schedules;
}

/// The response to [`ReadSchedules`]. Only `rows` depends on the selection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedules {
    /// The store's wall-clock time.
    pub now_ms: u64,
    /// The version of the last [edit](SwapSchedule::is_edit), or zero. Unlike a counter, it does not
    /// repeat after the database has lost commits.
    pub edition: i64,
    /// Whether the store has any schedule.
    pub has_schedules: bool,
    /// The earliest [due time](ScheduleIndex::due_ms) after `now_ms`.
    pub next_due_ms: Option<u64>,
    /// The latest [cursor](ScheduleIndex::cursor_ms).
    pub cursor_max_ms: Option<u64>,
    /// The selected schedules.
    pub rows: Vec<ScheduleRow>,
}

/// Replaces, creates or removes a schedule if it is unchanged, and inserts jobs in the same
/// transaction.
#[derive(Clone, Debug)]
pub struct SwapSchedule {
    /// The key of the schedule.
    pub key: String,
    /// The version that the row must have, or `None` if there must be no row.
    pub expected: Option<i64>,
    /// The new version, a random number.
    pub version: i64,
    /// The new record, or `None` to remove the schedule.
    pub record: Option<String>,
    /// The indexed columns of the new record.
    pub index: ScheduleIndex,
    /// Whether all nodes have to reread the declared schedules. This is `false` if such a schedule has
    /// merely advanced to its next tick, and for a schedule that was added at run time.
    pub is_edit: bool,
    /// The jobs to insert, all unclaimed. If a job has a unique key, the insert must contain no
    /// other job.
    pub insert: Option<Insert>,
}

impl Request for SwapSchedule {
    type Response = Swapped;
}

/// The response to [`SwapSchedule`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Swapped {
    /// The row has the new version. A repeated swap changes nothing. It gets this response too, if
    /// the row still has the version that the first swap wrote.
    Yes,
    /// Another write came first, and nothing was written.
    No,
    /// This unfinished job has the unique key of the job to insert, and nothing was written.
    KeyHeld(JobId),
}

impl Swapped {
    /// Returns the response to a swap that did not find its expected version.
    pub fn of_mismatch(has_own_version: bool) -> Self {
        if has_own_version { Self::Yes } else { Self::No }
    }
}
