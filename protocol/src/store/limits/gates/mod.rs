//! Enforces [mesh-wide limits](super::rules), for the stores that decide their claims in Rust.
//!
//! Permits are not stored separately. A gate's usage is counted from the claimed and running jobs,
//! so whatever takes a job from its node also frees its permits. `docs/internals/limits.md`
//! explains the design.

mod bucket;
mod claim;
mod insert;
mod matching;
mod meter;
mod order;
mod resuming;
mod rivals;
mod savings;

pub use self::bucket::Bucket;
pub use self::claim::{GatedJobs, ON_PERMIT, Wake, claim};
pub use self::insert::{InsertAdmission, admit_insert};
pub use self::matching::{Names, Rules};
pub use self::meter::{GateRows, Starts, closed_gate};
pub use self::order::{JobSortKey, ParkedJob};
pub use self::resuming::{ResumingFlow, ResumingFlows};
pub use self::rivals::{WaitingJobs, first_queued};
pub use self::savings::Saving;
pub use super::rules::Gate;
