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

pub(crate) mod config;
pub(crate) mod finding;
pub(crate) mod placement;

pub use self::config::ConfigError;
pub use self::config::settings::Setting;
#[cfg(feature = "settings")]
pub use self::config::{settings::parse_duration, sources::SettingError};
pub use self::finding::{Finding, Severity};
pub use self::placement::Placement;
#[doc(no_inline)]
pub use crate::{Mesh, MeshBuilder, ShutdownReport, StartError, StopReason};
