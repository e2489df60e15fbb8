//! Configuring a node, and checking its configuration.
//!
//! Begin with [`Mesh::on`], which generates the node's id, or with [`Mesh::builder`] to choose one.
//! [`MeshBuilder::start`] returns the running node. [`MeshBuilder::diagnose`] checks the
//! configuration without starting it, and [`Setting`] describes each setting.
//!
//! # Examples
//!
//! ```
//! use meshwork::prelude::*;
//!
//! async fn start(store: Store) -> Result<Mesh, StartError> {
//!     Mesh::on(store).slots(16).queues(["default", "mail"]).start().await
//! }
//! ```

pub use crate::node::{ConfigError, Finding, Setting, Severity};
#[cfg(feature = "settings")]
pub use crate::node::{SettingError, parse_duration};
pub use crate::wiring::placement::Placement;
#[doc(no_inline)]
pub use crate::{Mesh, MeshBuilder, ShutdownReport, StartError, StopReason};
