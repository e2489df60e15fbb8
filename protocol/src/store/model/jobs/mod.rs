//! The model's code for the life of a job, from its insert to its deletion.

pub(super) mod affinity;
pub(super) mod attempts;
pub(super) mod bulk;
pub(super) mod cancel;
pub(super) mod claims;
pub(super) mod debounce;
pub(super) mod defaults;
pub(super) mod due;
pub(super) mod expiry;
pub(super) mod failures;
pub(super) mod insert;
pub(super) mod lookup;
pub(super) mod output;
pub(super) mod polls;
pub(super) mod prerequisites;
pub(super) mod queues;
pub(super) mod retention;
pub(super) mod retry;
pub(super) mod schedules;
pub(super) mod serial_chunks;
pub(super) mod serial_keys;
pub(super) mod transfer;
pub(super) mod update;
