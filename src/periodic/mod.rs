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

pub(crate) mod admin;
pub(crate) mod cron;
pub(crate) mod declaration;
pub(crate) mod error;
mod program;
pub(crate) mod query;
pub(crate) mod scheduler;
pub(crate) mod status;
pub(crate) mod template;

pub use meshwork_protocol::schedule::{CatchUp, ScheduleSource};

pub use self::cron::ScheduleError;
pub use self::error::ScheduleChangeError;
pub use self::query::{BadScheduleCursor, ScheduleCursor, ScheduleName, SchedulePage};
pub use self::status::ScheduleStatus;
#[doc(no_inline)]
pub use crate::Schedule;
