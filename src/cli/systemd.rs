//! Reports the state of `meshwork node` to systemd, and feeds its watchdog.
//!
//! Without the variable `NOTIFY_SOCKET`, nothing is sent. A reload needs no notification, because
//! systemd waits for `meshwork reload`, which can also report a failure.

use std::env;
use std::time::Duration;

use actix_rt::time::sleep;
use meshwork_actors::platform::network::send_local_datagram;

use crate::Mesh;

/// The environment variables that systemd sets for this service. A child process that inherited
/// them would act as if it were the service.
pub(crate) const VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// The number of liveness checks per watchdog timeout. There are several, so that a single failed
/// check does not restart the node.
const CHECKS_PER_TIMEOUT: u32 = 4;

/// Reports that the node has started, and feeds the watchdog until the node has stopped.
///
/// This does not wait for [`Mesh::readiness`]. The first node of a mesh runs jobs although none of
/// its seeds answers. If this function waited for readiness, systemd would kill that node at the
/// start timeout.
pub(crate) fn started(mesh: &Mesh) {
    notify(&format!(
        "READY=1\nSTATUS=running as {}, generation {}\n",
        mesh.id(),
        mesh.generation()
    ));
    if let Some(timeout) = watchdog_timeout() {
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
    notify(&format!("STOPPING=1\nSTATUS=draining for up to {} s\n", limit.as_secs()));
}

/// Reports the error with which the process exits, for `systemctl status`.
pub(crate) fn failed(error: &str) {
    // Remove line breaks, because systemd parses each line as a separate assignment.
    notify(&format!("STATUS={}\n", error.replace(['\n', '\r'], " ")));
}

/// Notifies the watchdog after each successful liveness check. Liveness does not depend on the
/// store or on other nodes, because a restart would not fix their outages.
async fn feed_watchdog(mesh: &Mesh, interval: Duration) {
    loop {
        let report = mesh.liveness().await;
        match report.checks.iter().find(|check| !check.ok) {
            None => notify("WATCHDOG=1\n"),
            Some(check) => tracing::warn!(
                reason = %check.reason,
                runbook = "docs/runbook/nodes.md#watchdog",
                "the liveness check failed; systemd restarts the node if this continues",
            ),
        }
        sleep(interval).await;
    }
}

/// Returns the timeout of the watchdog. Returns `None` if there is no watchdog, or if the watchdog
/// monitors another process.
fn watchdog_timeout() -> Option<Duration> {
    let is_own =
        env::var("WATCHDOG_PID").ok().is_none_or(|pid| pid == std::process::id().to_string());
    let micros = env::var("WATCHDOG_USEC").ok()?.parse().ok()?;
    (is_own && micros > 0).then(|| Duration::from_micros(micros))
}

/// Sends a notification to systemd. The `sd-notify` crate is unsuitable, because it lacks abstract
/// socket names.
fn notify(assignments: &str) {
    let Some(name) = env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send_local_datagram(&name, assignments.as_bytes()) {
        tracing::warn!(
            %error,
            runbook = "docs/runbook/nodes.md#watchdog",
            "failed to notify systemd through NOTIFY_SOCKET",
        );
    }
}
