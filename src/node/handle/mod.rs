//! The handle to a running node, [`Mesh`](mesh::Mesh), and the types that its methods return.

mod actors;
pub(super) mod context;
mod enqueue;
pub(super) mod health;
mod idle;
mod jobs;
mod limits;
mod membership;
pub(super) mod mesh;
mod monitoring;
mod nodes;
mod overview;
#[cfg(feature = "web")]
pub(super) mod reading;
mod retention;
#[cfg(feature = "periodic")]
mod schedules;
mod search;
mod shutdown;
mod steps;
