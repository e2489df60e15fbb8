//! Pass workers: the threads that run this process's registered closures.

pub mod registry;
pub mod thread;
mod timekeeper;
