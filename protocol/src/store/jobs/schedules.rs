//! The store requests that read and change schedules.
//!
//! A store treats a schedule's [record](crate::schedule::ScheduleRecord) as opaque text under a
//! key, so the rules exist only in [`crate::schedule`].

use super::insert::Insert;
use crate::id::JobId;
use crate::store::request::Request;

/// A stored schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleRow {
    /// The key of the schedule.
    pub key: String,
    /// Identifies the write that produced this row.
    pub version: i64,
    /// The record, as JSON.
    pub record: String,
}

/// Reads all schedules if they have been edited, and otherwise only the named ones.
#[derive(Clone, Debug, Default)]
pub struct ReadSchedules {
    /// The [edition](Schedules::edition) that the caller knows, or `None` to read all schedules.
    pub known: Option<i64>,
    /// The schedules to read even if the edition is unchanged.
    pub keys: Vec<String>,
}

impl Request for ReadSchedules {
    type Response = Schedules;
}

/// The response to [`ReadSchedules`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedules {
    /// The store's wall-clock time.
    pub now_ms: u64,
    /// The version of the last [edit](SwapSchedule::is_edit), or zero. Unlike a counter, it does not
    /// repeat after the database has lost commits.
    pub edition: i64,
    /// The schedules, in no particular order.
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
    /// Whether all nodes have to notice the change. This is `false` if the schedule has merely
    /// advanced to its next tick.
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
