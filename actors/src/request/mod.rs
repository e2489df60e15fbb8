//! Requests to enqueue jobs and to send signals: their builders, their JSON form, and the SQL
//! statements that carry them.
//!
//! Both the job actors and the SQLite inbox accept these requests.

pub mod batch;
pub(crate) mod checks;
pub mod chosen_ids;
pub mod enqueue;
mod enqueue_error;
mod given;
mod inheritance;
pub mod into_enqueue;
pub mod json;
pub mod signal;
pub mod statement;
