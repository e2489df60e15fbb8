//! The rules by which one attempt of a flow replays, runs, suspends and ends.
//!
//! A *flow* is a job whose handler takes a `FlowContext`. Each attempt runs the handler from its beginning, and its
//! [`Journal`] makes that look as if the handler had stayed in memory:
//!
//! - Results and handled failures are replayed in the order in which the handler first got them. No
//!   new work begins while a branch could still replay a result or failure (`branches.rs`).
//! - Signals, timers and children's outcomes reach the handler in the order in which they happened
//!   (`events.rs`).
//! - Before new work begins, everything that led to it is stored (`notes.rs`).
//! - A step retries itself (`journal/tries.rs`), and its final failure stands until an operator
//!   reopens it (`journal/failures.rs`).
//! - A step that the handler drops is accounted for in every replay (`journal/requests.rs`).
//! - No new step begins until the handler has requested every stored one (`journal/accounting.rs`).
//! - A journal that the handler cannot replay halts the flow (`journal/obstacles.rs`).
//! - The flow is suspended only when every branch is in a sleep or a wait, and is stopped only between
//!   steps (`idle.rs`).
//!
//! The [mailbox](crate::store::flows::mailbox) module has the rules for signals, children and
//! compensations. The [runs](crate::store::flows::runs) module has the rules for continuing and
//! rewinding.

pub mod bounds;
mod branches;
pub mod cache;
pub mod children;
mod error;
mod event_times;
mod events;
pub mod failed_step;
mod idle;
mod journal;
pub mod json;
pub mod notes;
pub mod polls;
mod retries;
#[cfg(test)]
mod tests;
pub mod trace;
pub mod undecodable;
mod usage;

pub use self::branches::{BranchAction, Branches, OutsideAwaits};
pub use self::error::StepError;
pub use self::event_times::EventTimesQuery;
pub use self::idle::{Idle, REPLAYING, ResidencyPlan};
pub use self::journal::continuing::CONTINUE_STEP;
pub use self::journal::tries::{AfterTry, RetryRule};
pub use self::journal::{Blame, Circumstances, Fault, FlowStop, Journal, StepKind, StepLookup};
pub use self::notes::DEADLINE_STEP;
