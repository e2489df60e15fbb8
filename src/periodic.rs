//! Jobs on a cron schedule.
//!
//! Declare a [`Schedule`] that belongs to your code with
//! [`MeshBuilder::periodic`](crate::MeshBuilder::periodic). Store one that users create at run time with
//! [`Mesh::add_schedule`](crate::Mesh::add_schedule). [`CatchUp`] decides what happens to missed ticks.
//!
//! # Examples
//!
//! ```
//! use meshwork::{Mesh, periodic::ScheduleChangeError};
//!
//! async fn postpone_reports(mesh: &Mesh) -> Result<bool, ScheduleChangeError> {
//!     mesh.pause_schedule("daily-report").await
//! }
//! ```

pub use meshwork_protocol::schedule::{CatchUp, ScheduleSource};

#[doc(no_inline)]
pub use crate::Schedule;
pub use crate::node::{ScheduleChangeError, ScheduleError, ScheduleStatus};
