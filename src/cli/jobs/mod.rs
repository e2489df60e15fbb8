//! Implements the commands that manage jobs directly in the store, without starting a node.
//!
//! The commands therefore work while no node is running, and cost running nodes only a database
//! transaction. They do not join a mesh, never assign the database to a mesh (`Identify`), and leave schema
//! migrations to the nodes.
//!
//! A job enqueued here has no origin node to notify, so the store announces the job to the running
//! nodes. The job's preferred node is looked up on a hash ring of the nodes that hold a lease. The
//! lookup uses the job's routing key, or the job's id if there is no key.

pub(crate) mod actor;
pub(crate) mod actors;
pub(crate) mod args;
pub(crate) mod change;
pub(crate) mod dead;
pub(crate) mod enqueue;
pub(crate) mod erase;
pub(crate) mod flags;
mod follow;
mod import;
pub(crate) mod limits;
pub(crate) mod list;
pub(crate) mod nodes;
pub(crate) mod queues;
pub(crate) mod retention;
pub(crate) mod retry;
pub(crate) mod show;
pub(crate) mod signal;
pub(crate) mod singletons;
mod spec;
mod tree;
pub(crate) mod update;
pub(crate) mod weights;
