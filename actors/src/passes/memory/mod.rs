//! The pass file and its lock file, in this process.
//!
//! Two files have unsafe code: `map`, the mapping with its locks and what happens to both at `fork`,
//! and `bytes`, the bytes of a slot with their three tokens. Everything else is safe code over these:
//! the files (`file`, `locks`), the records (`rows`, `ring`), and the parts in them of a client
//! (`range`) and of a worker ([`seat`]).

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
