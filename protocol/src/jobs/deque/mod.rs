//! The deque: the node's local run queue of jobs that it has claimed but not started.
//!
//! [`Deque`] implements the ordering and [`Capacity`] the size limit. [`Dispatcher`] holds the
//! rules around them: which new jobs are inserted already claimed, which job runs next, which jobs
//! are offered to a thief and how the offer ends, and when the node requests more work.
//!
//! A claim is always in exactly one location: in the deque, in a filling chunk, in transit to a
//! thief, with an executor, or dropped because another node owns it.

pub(crate) mod affinity;
mod budget;
mod capacity;
mod dispatcher;
mod exclusions;
#[cfg(test)]
pub(crate) mod fixtures;
mod gathering;
mod hold;
mod insert_batch;
mod insert_time;
mod isolation;
mod keyed;
mod last_retries;
mod lifelines;
mod nudges;
mod offers;
mod order;
pub(crate) mod places;
mod spilled;
mod surplus;
mod tenants;
mod unserved;

pub use capacity::Capacity;
pub use dispatcher::{
    DequeConfig, DequeCounters, Dispatcher, Effect, Input, InsertPlan, JobSource, OfferPlan,
};
pub use insert_batch::{InsertAnswer, InsertBatch, PendingInserts};
pub use lifelines::{Lifelines, lifelines_of};
pub use offers::{InTransit, Settled};
pub use order::{Deque, DequeEntry};
pub use unserved::{ServiceChange, UnservedWatch};
