//! The migration to version 7 of the schema, with one script for each subject.

mod census;
mod debounce;
mod defaults;
mod inbox;
mod limits;
mod nodes;
mod schedules;
mod served;
mod steps;

pub(super) const VERSION_7: &[&str] = &[
    limits::SCHEMA,
    steps::SCHEMA,
    defaults::SCHEMA,
    debounce::SCHEMA,
    inbox::SCHEMA,
    census::SCHEMA,
    served::SCHEMA,
    nodes::SCHEMA,
    schedules::SCHEMA,
];
