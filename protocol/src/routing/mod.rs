//! Chooses the node for a job.

pub mod peers;
pub mod router;
