//! Passes: small calls that one process of a machine hands to another, through shared memory.
//!
//! A client owns a range of slots. It writes a call into a free one, marks it ready, and leaves a
//! hint of it in a ring. A worker of any process claims the *slot*, runs the closure, writes the
//! reply into the same slot and marks it done; the client collects it and the slot is free again.
//! The slot's word ([`slot`]) is the truth, and it names who may touch the slot's bytes; the ring
//! ([`ring`]) only says where to look, so that a process killed between any two instructions leaves
//! nothing worse than a hint too few or too many.
//!
//! Here are the rules: the word and its legal changes, the order of the steps, what recovers each of
//! them, and where every byte lies ([`layout`]). They are written over a trait for an atomic word
//! ([`atomic`]), so that the same code runs on mapped memory, on a heap, and under a model checker
//! that kills threads between steps. Mapping, locking and sleeping are the actors' part.

pub mod atomic;
pub mod beats;
pub mod board;
pub mod completions;
pub mod files;
pub mod frame;
pub mod ids;
pub mod layout;
pub mod polling;
pub mod recovery;
pub mod ring;
pub mod slot;
pub mod succession;
pub mod unserved;

pub use ids::{ClientIndex, ClosureId, PassId, Priority, WorkerIndex};
