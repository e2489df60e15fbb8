//! Sets the environment variables of commands.

use std::path::Path;
use std::process::Stdio;

use tokio::process::Command;

use super::job;
use crate::cli::database::PAYLOAD_KEY_FILE_VARIABLE;
use crate::cli::process_group;
use crate::{JobContext, Tenant};

const TENANT_VARIABLE: &str = "JOB_TENANT";

/// The environment variables that systemd sets for this service. A child process that inherited
/// them would act as if it were the service.
const SYSTEMD_VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// Returns `named`, or else the tenant of the job whose command has started this process.
///
/// # Errors
/// Fails if no tenant is named and a worker has started this process.
pub(crate) fn or_running_tenant(named: Option<Tenant>) -> Result<Option<Tenant>, String> {
    match std::env::var(TENANT_VARIABLE) {
        Ok(name) if named.is_none() && name.is_empty() => Err(format!(
            "{TENANT_VARIABLE} is empty, as it is in a worker, which serves all tenants; pass --tenant"
        )),
        running => Ok(named.or_else(|| running.ok()?.parse().ok())),
    }
}

/// Returns a command that runs `script` for the jobs of `kind`, with a pipe for each standard stream.
/// It gets the node's `payload_key_file`, or else the jobs that it enqueues would be stored in plain text.
pub(super) fn shell(script: &str, kind: &str, payload_key_file: Option<&Path>) -> Command {
    let mut shell = process_group::shell(script);
    shell.env_remove("MESHWORK_KEYS");
    for name in SYSTEMD_VARIABLES {
        shell.env_remove(name);
    }
    shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    shell.env("JOB_KIND", kind);
    shell.envs(payload_key_file.map(|file| (PAYLOAD_KEY_FILE_VARIABLE, file)));
    shell
}

/// Adds the variables of a command that runs one attempt.
pub(super) fn describe_job(shell: &mut Command, cx: &JobContext) {
    shell
        .env("JOB_ID", cx.id().to_string())
        .env(TENANT_VARIABLE, cx.tenant().as_str())
        .env("JOB_ATTEMPT", cx.attempt().to_string())
        .env("JOB_FENCING_TOKEN", cx.fencing_token().to_string())
        .env_remove("JOB_TICK")
        .envs(job::tick(cx).map(|tick| ("JOB_TICK", tick)))
        .envs(cx.trace_context().map(|trace| ("TRACEPARENT", trace.traceparent())));
}

/// Adds the variables of a worker.
pub(super) fn describe_worker(shell: &mut Command, index: u16) {
    shell.env("WORKER_INDEX", index.to_string()).env(TENANT_VARIABLE, "");
    // Python buffers a piped stdout, which would delay its log lines and lose them in a crash.
    shell.env("PYTHONUNBUFFERED", "1");
}
