//! The handle to a running node, [`Mesh`](mesh::Mesh), and the types that its methods return.

pub(super) mod context;
pub(super) mod health;
pub(super) mod limits;
pub(super) mod mesh;
mod nodes;
mod overview;
pub(super) mod queues;
#[cfg(feature = "web")]
pub(super) mod reading;
pub(super) mod sample;
#[cfg(feature = "periodic")]
mod schedules;
mod search;
mod steps;
