//! The requests and rules for the life of a job, from its insert to its deletion.

pub mod affinity;
pub mod attempts;
pub mod bulk;
pub mod cancel;
pub mod claims;
pub mod debounce;
pub mod defaults;
pub mod failures;
pub mod identity;
pub mod insert;
pub mod lookup;
pub mod output;
pub mod polls;
pub mod prerequisites;
pub mod queues;
pub mod retention;
pub mod retry;
pub mod schedules;
pub mod serial_chunks;
pub mod serial_keys;
pub mod transfer;
pub mod update;
