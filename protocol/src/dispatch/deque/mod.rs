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
mod chunk_buffer;
pub(crate) mod claim_loop;
mod dispatcher;
mod exclusions;
#[cfg(test)]
pub(crate) mod fixtures;
mod insert_batch;
mod insert_time;
mod keyed;
mod last_retries;
mod lifelines;
mod lines;
mod nudges;
mod offers;
mod order;
mod pause;
pub(crate) mod permits;
mod spilled;
mod surplus;
mod suspect_routing;
mod tenants;
mod unserved;

pub use self::capacity::Capacity;
pub use self::dispatcher::{
    DequeConfig, DequeCounters, Dispatcher, Effect, Input, InsertPlan, JobSource, OfferPlan,
};
pub use self::insert_batch::{InsertAnswer, InsertBatch, PendingInserts};
pub use self::lifelines::{Lifelines, lifelines_of};
pub use self::offers::{InTransit, Settled};
pub use self::order::{Deque, DequeEntry};
pub use self::unserved::{ServiceChange, UnservedWatch, add_newcomers};
