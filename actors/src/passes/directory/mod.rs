//! Operations on a pass directory: joining it, recovering from dead processes, and inspecting it.

pub(super) mod crew;
pub mod heartbeat;
pub mod host;
pub mod process;
pub mod recovery;
pub mod snapshot;
