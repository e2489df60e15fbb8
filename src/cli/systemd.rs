//! Reports the state of `meshwork node` to systemd, and feeds its watchdog.
//!
//! Without the variable `NOTIFY_SOCKET`, nothing is sent. A reload needs no notification, because
//! systemd waits for `meshwork reload`, which can also report a failure.

use std::time::Duration;

use actix_rt::time::sleep;
use meshwork::Mesh;
use sd_notify::NotifyState;

/// The variables with which systemd addresses this process. A child that inherited them would take
/// itself for the service.
pub(crate) const VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// Liveness checks per watchdog timeout, so that a single failed check does not restart the node.
const CHECKS_PER_TIMEOUT: u32 = 4;

/// Reports that the node has started, and feeds the watchdog until the node has stopped.
///
/// This does not wait for [`Mesh::readiness`]. The first node of a mesh runs jobs although none of its
/// seeds answers, and systemd would kill it at the start timeout.
pub(crate) fn started(mesh: &Mesh) {
    let status = format!("running as {}, generation {}", mesh.id(), mesh.generation());
    notify(&[NotifyState::Ready, NotifyState::Status(&status)]);
    if let Some(timeout) = sd_notify::watchdog_enabled().filter(|timeout| !timeout.is_zero()) {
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
    notify(&[NotifyState::Stopping, NotifyState::Status(&status)]);
}

/// Reports the error with which the process exits, for `systemctl status`.
pub(crate) fn failed(error: &str) {
    // Each line of a notification is an assignment of its own.
    notify(&[NotifyState::Status(&error.replace(['\n', '\r'], " "))]);
}

/// Liveness does not depend on the store or on other nodes, whose outages a restart would not fix.
async fn feed_watchdog(mesh: &Mesh, interval: Duration) {
    loop {
        let report = mesh.liveness().await;
        match report.checks.iter().find(|check| !check.ok) {
            None => notify(&[NotifyState::Watchdog]),
            Some(check) => tracing::warn!(
                reason = %check.reason,
                runbook = "docs/RUNBOOK.md#watchdog",
                "the liveness check failed; systemd restarts the node if this continues",
            ),
        }
        sleep(interval).await;
    }
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(
            %error,
            runbook = "docs/RUNBOOK.md#watchdog",
            "failed to notify systemd through NOTIFY_SOCKET",
        );
    }
}
