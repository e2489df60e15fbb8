//! Operations on a pass directory: joining it, recovering from dead processes, and inspecting it.

pub mod heartbeat;
pub mod host;
pub(super) mod local_workers;
pub mod process;
pub mod recovery;
pub mod snapshot;
