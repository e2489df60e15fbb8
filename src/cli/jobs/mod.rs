//! Implements the commands that manage jobs directly in the store, without starting a node.

pub(crate) mod args;
pub(crate) mod change;
pub(crate) mod dead;
pub(crate) mod enqueue;
pub(crate) mod list;
pub(crate) mod queues;
mod show;
mod spec;
