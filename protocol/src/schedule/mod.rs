//! The rules of schedules, which enqueue a job at each *tick* of a cron expression.
//!
//! - [`ticks`] decides which ticks to enqueue and which to skip.
//! - [`record`] is the stored state of a schedule, and decides between conflicting definitions.
//! - [`key`] identifies a schedule by its tenant, name and handler.
//! - [`pace`] spreads the nodes' reads of the store over time.
//! - [`Scheduler`] is the state machine that applies these rules on each node.
//!
//! Invariant: a tick is enqueued at most once. A record has a *cursor*, the time up to which its
//! ticks have been handled. One compare-and-set ([`SwapSchedule`](crate::store::SwapSchedule)) both
//! moves the cursor and inserts the jobs, so a crash cannot separate the two, and a tick is not
//! enqueued again after its job was pruned. All times are those of the store's wall clock, in
//! milliseconds since the Unix epoch.

pub mod bounds;
mod due;
pub mod key;
pub mod messages;
pub mod pace;
pub mod record;
mod scheduler;
pub mod ticks;

pub use self::record::{ScheduleDefinition, ScheduleRecord, ScheduleRun, ScheduleSource};
pub use self::scheduler::Scheduler;
pub use self::ticks::{CatchUp, TickPlan, Timetable};
