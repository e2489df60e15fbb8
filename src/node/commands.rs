//! Library internals that the binary uses to run shell commands as handlers and to manage
//! schedules. This module is not part of the stable API.

use std::path::Path;
use std::time::Duration;

use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::options::JobOptions;
use crate::node::builder::MeshBuilder;
use crate::node::handle::mesh::Mesh;
pub use crate::node::lifecycle::remote_drain::DrainWatch;
pub use crate::periodic::admin::{ScheduleAdmin, Triggered};
pub use crate::periodic::cron::time_zone;
pub use crate::periodic::template::Template;
use crate::setup::config::schedules::ScheduleSetting;
use crate::setup::config::sources;
use crate::setup::config::sources::SettingError;

/// Applies a settings file that may contain the keys `run` and `run_timeout`.
///
/// `take` receives the key and the value of each such entry. A value of `run` has the form
/// `KIND=COMMAND`.
///
/// # Errors
///
/// Returns [`SettingError`] if the file is unreadable or invalid, or if `take` rejects an entry.
pub fn settings_file(
    mut builder: MeshBuilder,
    path: &Path,
    take: &mut dyn FnMut(&str, &str) -> Result<(), String>,
) -> Result<MeshBuilder, SettingError> {
    sources::apply_file_with(&mut builder.config, path, take)?;
    Ok(builder)
}

/// Replaces the schedules from the settings of `mesh` with the schedules from the settings of
/// `builder`. If the store is unavailable, the node stores the new schedules later.
pub async fn reload_schedules(mesh: &Mesh, builder: &MeshBuilder) {
    let schedules = builder.config.schedules.iter().map(ScheduleSetting::declaration);
    mesh.sweep_schedules(Some(schedules.collect())).await;
}

/// Returns a watch for an operator's drain request. While the watch exists, the caller is
/// responsible for the shutdown.
pub fn watch_drain(mesh: &Mesh) -> DrainWatch {
    mesh.watch_drain()
}

/// Fills in the node's id and bind address if they are empty. An empty id is generated. The address
/// defaults to `named_bind`, or to a free port if the id was generated, so that several unnamed
/// nodes can share a machine.
pub fn fill_defaults(mut builder: MeshBuilder, named_bind: &str) -> MeshBuilder {
    let config = &mut builder.config;
    if config.bind.is_empty() {
        config.bind = if config.id.is_empty() { "127.0.0.1:0" } else { named_bind }.into();
    }
    if config.id.is_empty() {
        config.generate_id();
    }
    builder
}

/// Returns the path of the store, if that is a SQLite file.
pub fn store_file(builder: &MeshBuilder) -> Option<String> {
    builder.config.store.text().filter(|_| builder.config.store.is_sqlite())
}

/// Returns a flag that is set while the starting node waits for its database, or for another
/// process's lease on the same node id to end.
pub fn watch_start(builder: &MeshBuilder) -> tokio::sync::watch::Receiver<bool> {
    builder.program.waiting.0.subscribe()
}

/// Returns the value of the setting `cancel_grace`.
pub fn cancel_grace(builder: &MeshBuilder) -> Duration {
    builder.config.cancel_grace
}

/// Returns options for a handler that enforces timeouts itself, including per-job overrides.
pub fn self_timed() -> JobOptions {
    let mut options = JobOptions::new();
    options.is_self_timed = true;
    options
}

/// Returns an error for an attempt that the node could not start or had to stop. The error is
/// recorded, and the job runs again after `delay` without losing an attempt.
pub fn node_error(delay: Duration, error: String) -> JobError {
    JobError::not_started(delay, error)
}

/// Returns the timeout of an attempt: the job's own timeout, or else the handler's timeout (passed
/// as `handlers`), or else the default.
pub fn timeout(cx: &JobContext, handlers: Option<Duration>) -> Duration {
    let default = crate::handlers::options::TIMEOUT_DEFAULT;
    cx.0.job.spec.overrides.timeout.or(handlers).unwrap_or(default)
}
