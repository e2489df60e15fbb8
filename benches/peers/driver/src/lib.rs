//! The workloads of the job queue comparisons. The compared libraries cannot all be linked into
//! one program, so each program drives its libraries with this crate.

pub mod cache;
pub mod jobs;
pub mod load;
