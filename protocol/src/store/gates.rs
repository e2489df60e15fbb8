//! Enforces [mesh-wide limits](super::mesh_limits), for the stores that decide their claims in Rust.
//!
//! A claim is the permit. The use of a gate is counted from the claimed and running jobs, so whatever
//! takes a job from its node also frees its permits. `docs/internals/limits.md` explains the design.

mod bucket;
mod claim;
mod insert;
mod meter;
mod rivals;
mod rules;

pub use self::bucket::Bucket;
pub use self::claim::{GatedJobs, ON_PERMIT, Wake, claim};
pub use self::insert::{InsertAdmission, admit_insert};
pub use self::meter::{GateRows, Starts, closed_gate};
pub use self::rivals::{JobSortKey, WaitingJobs, first_queued};
pub use self::rules::{Gate, Names, Rules};
