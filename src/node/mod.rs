//! A single node: how it is configured, started, used and stopped.
//!
//! Each module depends only on those above it in this list:
//!
//! - `tasks`: background tasks that run beside the actors.
//! - `lifecycle`: startup, graceful shutdown, and teardown after a fault.
//! - `handle`: [`Mesh`], the handle to a running node.
//! - `control`: the control socket that the command line connects to.
//! - `diagnose`: the checks of `meshwork doctor`.
//! - `builder`: [`MeshBuilder`], which collects the configuration and starts the node.

mod builder;
pub(crate) mod control;
mod diagnose;
mod handle;
mod lifecycle;
mod runner;
mod tasks;

pub use builder::MeshBuilder;
pub(crate) use handle::context::OwnMesh;
pub use handle::mesh::Mesh;
#[cfg(feature = "web")]
pub use handle::reading::{MemberView, Reading};
pub use lifecycle::error::StartError;
pub(crate) use lifecycle::launch::NodeRunners;
pub(crate) use lifecycle::registrations::{HandlerGroup, HandlerRegistration};
pub use lifecycle::shutdown::ShutdownReport;
