//! Passes: small calls from one process to another on the same machine, through shared memory.
//!
//! Each client owns a range of slots. It writes a call into a free slot, marks the slot ready, and
//! adds a *hint*, which names the slot, to a ring buffer. A worker in any process claims the slot,
//! runs the closure, writes the reply into the same slot and marks it done. The client then
//! collects the reply, which frees the slot.
//!
//! The slot's state word ([`slot`]) is the source of truth and says who may access the slot's
//! bytes. The [`ring`] only tells workers where to look. A process that is killed between any two
//! instructions therefore leaves nothing worse than a missing or stale hint.
//!
//! This module holds the rules: the legal state transitions, the order of the steps, the recovery
//! from each step, and the file [`layout`]. They are generic over an [`atomic`] word, so the same
//! code runs on mapped memory, on the heap, and under a model checker that kills threads between
//! steps. Memory mapping, locking and sleeping are in the actors crate.

pub mod atomic;
pub mod beats;
pub mod blame;
pub mod board;
pub mod bounds;
pub mod buffers;
pub mod completions;
pub mod deadline;
pub mod exclusive_runs;
pub mod files;
pub mod frame;
pub mod ids;
pub mod layout;
pub mod losses;
pub mod polling;
pub mod recovery;
pub mod ring;
pub mod slot;
pub mod succession;
pub mod unserved;

pub use self::ids::{ClientIndex, ClosureId, PassId, Priority, WorkerIndex};
