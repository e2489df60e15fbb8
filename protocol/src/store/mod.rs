//! The rules of the store, the source of truth for jobs and leases.
//!
//! [`requests`] is what nodes ask of a store, whichever database is behind it, and [`operator`] and [`queues`] what
//! people ask; [`rules`] is what every store decides alike; [`JobTable`] is the reference model: it answers every request at once, and
//! every store answers as it does.
//!
//! Invariant: a job has one owner. Every write to a job names the claim, (job, token), under which it
//! is made, and every write that uses a node's right to claims names the owner, (node, generation),
//! whose row must exist unreaped in the same transaction. A stale writer changes nothing and is told
//! so. All requests are idempotent or fenced: sending one again after a lost answer is safe.

pub mod batch;
pub mod claims;
pub mod clock;
mod error;
mod json;
pub mod limits;
pub mod operator;
pub mod prerequisites;
pub mod queues;
pub mod requests;
pub mod retention;
pub mod rules;
mod table;

pub use clock::StoreTime;
pub use error::{StoreError, StoreResult};
pub use operator::*;
pub use prerequisites::{PrerequisitePage, ReadPrerequisites};
pub use queues::*;
pub use requests::*;
pub use rules::CrashRule;
pub use table::{Apply, JobTable, Standing};
