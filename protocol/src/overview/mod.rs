//! The rules of the overview, which shows the work of the whole mesh and what needs attention.
//!
//! A *census* is one bounded count of the store. [`count`] plans its requests, [`sample`] chooses
//! the jobs from which larger numbers are estimated, and [`census`] decides who counts and when.
//! [`compose`] combines a census with the facts that are cheap to read afresh.

pub mod actors;
pub mod attention;
mod blockers;
pub mod census;
pub mod compose;
pub mod count;
mod figures;
mod format;
pub mod linking;
pub mod sample;
pub mod stalls;
pub mod stuck;
mod sum;
#[cfg(test)]
mod tests;

pub use self::attention::{Attention, AttentionKind, Urgency};
pub use self::compose::Overview;
pub use self::figures::{NodeOverview, QueueOverview, StoreOverview, Workload};
