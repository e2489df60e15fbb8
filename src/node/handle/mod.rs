//! The handle to a running node, [`Mesh`](mesh::Mesh), and the types that its methods return.

mod backend;
pub(super) mod context;
mod deadlock;
mod health;
mod idle;
mod jobs;
mod membership;
pub(super) mod mesh;
mod monitoring;
mod overview;
#[cfg(feature = "web")]
pub(super) mod reading;
#[cfg(feature = "periodic")]
mod schedules;
mod shutdown;
#[cfg(feature = "postgres-no-provider")]
mod transaction;
