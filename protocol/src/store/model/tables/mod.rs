//! The model's rows and indexes. They correspond to the tables of a SQL store.

pub(super) mod bursts;
pub(super) mod compensation;
pub(super) mod edges;
pub(super) mod jobs;
pub(super) mod limits;
pub(super) mod mailbox;
pub(super) mod nodes;
pub(super) mod schedules;
pub(super) mod sets;
pub(super) mod steps;
pub(super) mod wakes;
