//! PostgreSQL's statements for the life of a job, from its insert to its deletion.

pub(super) mod affinity;
pub(super) mod attempts;
pub(super) mod blocked;
pub(super) mod bulk;
pub(super) mod cancel;
pub(super) mod enqueue;
pub(super) mod lookup;
pub(super) mod output;
pub(super) mod polls;
pub(super) mod pool_keeper;
pub(super) mod prerequisites;
pub(super) mod queues;
pub(super) mod retention;
pub(super) mod retry;
pub(super) mod schedules;
pub(super) mod transactions;
pub(super) mod update;
