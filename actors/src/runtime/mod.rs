//! Infrastructure shared by all actors: startup, supervision, scheduling, clocks and metrics.

pub mod clock;
pub mod driver;
pub mod failure_log;
pub mod fair;
pub mod guard;
pub mod identity;
pub mod load_cell;
pub mod messages;
pub mod metrics;
pub mod overseer;
pub mod process;
pub mod start;
pub mod subscribers;
pub mod task;
pub mod tenant_metrics;
pub mod throttle;
pub mod traces;
pub mod weights;
pub mod work;
