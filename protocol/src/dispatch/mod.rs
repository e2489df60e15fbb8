//! The state machines for jobs: placement, queueing, polling, execution, work stealing, leases,
//! outcomes and shutdown.

pub mod audit;
pub mod bounds;
pub mod credit;
pub mod deque;
pub mod drain;
pub mod executor;
pub mod failures;
pub mod host_event;
pub mod idle;
mod inserts;
pub mod lease;
pub mod member_handlers;
pub mod notice;
pub mod outcomes;
pub mod placement;
pub mod polling;
pub mod quarantine;
pub mod roles;
pub mod steal;
