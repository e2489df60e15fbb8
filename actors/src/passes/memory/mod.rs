//! Access to the pass file and its lock file.
//!
//! Two modules contain unsafe code: `map` (mappings, locks, signals and `fork`) and `bytes` (the
//! contents of slots). The others are safe code on top of them: `file` and `locks` open the files,
//! `rows` and `ring` expose the records, `range` is a client's view, and [`seat`] is a worker's
//! view.

#[allow(unsafe_code, reason = "plain bytes in memory that several processes map")]
pub mod bytes;
pub mod contents;
pub mod error;
pub mod file;
pub mod locks;
#[allow(
    unsafe_code,
    reason = "memory that is mapped, locks on ranges, and what must happen at fork"
)]
mod map;
pub mod parking;
pub mod progress;
pub mod range;
pub mod ring;
pub mod rows;
pub mod seat;
mod trust;

pub(super) use map::{Alarm, kill_this_process};
