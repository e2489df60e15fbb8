//! SQLite's statements for the life of a job, from its insert to its deletion.
//!
//! A node's change to a claimed job finds the row with a `WHERE` clause that checks the state and
//! the fencing token. If the caller expects a certain owner, the clause checks the owner too. A
//! stale caller therefore matches no row.
//!
//! Each run of a statement that changes `state` opens nearly every index of `job_states`. A batch of
//! claims or starts therefore uses one statement, which saves about a third of its cost. Outcomes are
//! written one at a time, because extracting their values from JSON would cost more than it saves.

pub(super) mod affinity;
pub(super) mod announcements;
pub(super) mod attempts;
pub(super) mod bulk;
pub(super) mod cancel;
pub(super) mod claims;
pub(super) mod debounce;
pub(super) mod defaults;
pub(super) mod due;
pub(super) mod duplicates;
pub(super) mod expiry;
pub(super) mod failures;
pub(super) mod inbox;
pub(super) mod inbox_drain;
pub(super) mod insert;
pub(super) mod lookup;
pub(super) mod output;
pub(super) mod polls;
pub(super) mod prerequisites;
pub(super) mod queues;
pub(super) mod retention;
pub(super) mod retry;
pub(super) mod rows;
pub(super) mod schedules;
pub(super) mod serial_chunks;
pub(super) mod serial_keys;
pub(super) mod served;
pub(super) mod settle;
pub(super) mod transfer;
pub(super) mod update;
