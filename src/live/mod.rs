//! Live updates from any node: topics, the states of durable actors, and the output of jobs.
//!
//! A [`Subscription`] begins with a [`Snapshot`](crate::Delivery::Snapshot), and continues with events.
//! A slow subscriber delays nobody. It gets [`Missed`](crate::Delivery::Missed) and a new snapshot.

mod actors;
mod subscription;
mod topic;

pub use meshwork_protocol::live::error::LiveError;

pub use self::subscription::Subscription;
pub use self::topic::Topic;
