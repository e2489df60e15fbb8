//! Reports the state of `meshwork node` to systemd, and feeds its watchdog.
//!
//! Without the variable `NOTIFY_SOCKET`, nothing is sent. A reload needs no notification, because
//! systemd waits for `meshwork reload`, which can also report a failure.

use std::time::Duration;

use actix_rt::time::sleep;
use libsystemd::daemon::{self, NotifyState};

use crate::Mesh;

/// The number of liveness checks per watchdog timeout. There are several, so that a single failed
/// check does not restart the node.
const CHECKS_PER_TIMEOUT: u32 = 4;

/// Reports that the node has started, and feeds the watchdog until the node has stopped.
///
/// This does not wait for [`Mesh::readiness`]. The first node of a mesh runs jobs although none of
/// its seeds answers. If this function waited for readiness, systemd would kill that node at the
/// start timeout.
pub(crate) fn started(mesh: &Mesh) {
    let status = format!("running as {}, generation {}", mesh.id(), mesh.generation());
    notify(&[NotifyState::Ready, NotifyState::Status(status)]);
    if let Some(timeout) = daemon::watchdog_enabled(false).filter(|it| !it.is_zero()) {
        let mesh = mesh.clone();
        actix_rt::spawn(async move {
            tokio::select! {
                biased;
                _ = mesh.stopped() => {}
                () = feed_watchdog(&mesh, timeout / CHECKS_PER_TIMEOUT) => {}
            }
        });
    }
}

/// Reports that the node has begun to drain.
pub(crate) fn stopping(limit: Duration) {
    let status = format!("draining for up to {} s", limit.as_secs());
    notify(&[NotifyState::Stopping, NotifyState::Status(status)]);
}

/// Reports the error with which the process exits, for `systemctl status`.
pub(crate) fn failed(error: &str) {
    // Remove line breaks, because systemd parses each line as a separate assignment.
    notify(&[NotifyState::Status(error.replace(['\n', '\r'], " "))]);
}

/// Notifies the watchdog after each successful liveness check. Liveness does not depend on the
/// store or on other nodes, because a restart would not fix their outages.
async fn feed_watchdog(mesh: &Mesh, interval: Duration) {
    loop {
        let report = mesh.liveness().await;
        match report.checks.iter().find(|check| !check.ok) {
            None => notify(&[NotifyState::Watchdog]),
            Some(check) => tracing::warn!(
                reason = %check.reason,
                runbook = "docs/runbook/nodes.md#watchdog",
                "the liveness check failed; systemd restarts the node if this continues",
            ),
        }
        sleep(interval).await;
    }
}

fn notify(states: &[NotifyState]) {
    if let Err(error) = daemon::notify(false, states) {
        tracing::warn!(
            %error,
            runbook = "docs/runbook/nodes.md#watchdog",
            "failed to notify systemd through NOTIFY_SOCKET",
        );
    }
}
