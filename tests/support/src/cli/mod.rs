//! Runs the `meshwork` binary as an operator would, on either database.

pub mod import;
pub mod jobs;
pub mod limits;
pub mod nodes;
pub mod retention;
pub mod retry;
pub mod schedules;
pub mod search;
pub mod secrets;
pub mod shell_dir;
pub mod update;
