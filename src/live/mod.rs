//! Live updates from any node: topics, the states of durable actors, and the output of jobs.
//!
//! | To | Use |
//! |---|---|
//! | Send events to subscribers on all nodes | [`Topic`] |
//! | Follow the committed state of an actor | [`Mesh::watch_actor`](crate::MeshHandle::watch_actor) |
//! | Stream a job's output | [`JobContext::emit`](crate::JobContext::emit) and [`Mesh::output`](crate::MeshHandle::output) |
//!
//! A [`Subscription`] begins with a [`Snapshot`](crate::Delivery::Snapshot), and continues with events.
//! A slow subscriber delays nobody. It gets [`Missed`](crate::Delivery::Missed) and a new snapshot.

mod actors;
mod output;
mod subscription;
mod topic;

pub use meshwork_protocol::live::error::LiveError;
pub use meshwork_protocol::output::entry::{OutputItem, Reset};

pub use self::output::{OutputStream, OutputUpdate};
pub use self::subscription::Subscription;
pub use self::topic::Topic;
pub use crate::handlers::output::Emitter;
