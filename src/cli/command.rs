//! Runs a shell command as a job handler, for `meshwork node --run`.
//!
//! Each attempt runs in its own process group. Invariant: no process in that group outlives the attempt,
//! however the attempt or the node ends. A process that leaves the group with `setsid` or `setpgid` is not
//! killed, and cannot block the attempt from finishing.
//!
//! The group's leader is a shell that waits for a pipe to close and then kills the group. The kernel closes
//! the pipe when the node exits, so even `kill -9` leaves no command running alongside the job's next
//! attempt. A parent-death signal would need unsafe code, and would reach only one process.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use meshwork::prelude::*;
use meshwork::{HandlerName, MeshBuilder};
use meshwork_protocol::limits::RESULT_BYTES_MAX;
use rustix::process::{Pid, Signal, kill_process_group};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

/// `EX_DATAERR` of `sysexits.h`: no further attempt will help.
const EXIT_PERMANENT: i32 = 65;
/// The end of stderr that is kept: with the status it fits into the 4 KiB of an error.
const STDERR_BYTES: usize = 3 << 10;
/// How long output is read after the command has ended, where a process that has left its group keeps the pipes open.
const LINGER: Duration = Duration::from_secs(1);
/// After which a job is begun again for which there was no process.
const SPAWN_PAUSE: Duration = Duration::from_secs(5);
/// Leads the group, and kills it when its stdin ends: also when the node is killed, and can do nothing itself.
const KEEPER: &str = "trap '' TERM INT HUP; echo; read _; kill -KILL 0";

/// `KIND=COMMAND`.
#[derive(Clone, Debug)]
pub(crate) struct RunSpec {
    kind: HandlerName,
    command: Arc<str>,
}

impl FromStr for RunSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('=').filter(|(_, command)| !command.trim().is_empty());
        let (kind, command) = parts.ok_or("expected KIND=COMMAND, such as resize=./resize.py")?;
        Ok(Self { kind: kind.parse().map_err(|e| format!("KIND: {e}"))?, command: command.into() })
    }
}

impl RunSpec {
    pub(crate) fn register(&self, node: MeshBuilder, options: JobOptions) -> MeshBuilder {
        let command = self.command.clone();
        node.job_named(
            self.kind.as_str(),
            move |job, cx| attempt(command.clone(), job, cx),
            options,
        )
    }
}

/// Any arguments.
#[derive(Serialize, Deserialize)]
struct Json(Box<RawValue>);

impl Job for Json {
    const NAME: &'static str = "command";
    type Output = Box<RawValue>;
}

/// A process group, killed when this is dropped. Its leader is never awaited before, so its number is nobody else's.
struct Group {
    id: Pid,
    _keeper: Child,
}

impl Group {
    async fn new() -> io::Result<Self> {
        let mut keeper = shell(KEEPER).stderr(Stdio::null()).process_group(0).spawn()?;
        keeper.stdout.take().expect("it is piped").read_u8().await?;
        let id =
            keeper.id().and_then(|id| Pid::from_raw(id.cast_signed())).expect("it was not awaited");
        Ok(Self { id, _keeper: keeper })
    }

    fn signal(&self, signal: Signal) {
        // All of it may have ended.
        let _ = kill_process_group(self.id, signal);
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

fn shell(command: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).env_remove("MESHWORK_KEYS");
    shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    shell
}

async fn spawn(command: &str, cx: &JobContext) -> io::Result<(Group, Child)> {
    let group = Group::new().await?;
    let child = shell(command)
        .env("JOB_ID", cx.id().to_string())
        .env("JOB_KIND", cx.handler())
        .env("JOB_TENANT", cx.tenant().as_str())
        .env("JOB_ATTEMPT", cx.attempt().to_string())
        .env("JOB_FENCING_TOKEN", cx.fencing_token().to_string())
        .envs(cx.trace_context().map(|trace| ("TRACEPARENT", trace.traceparent())))
        .process_group(group.id.as_raw_nonzero().get())
        .kill_on_drop(true)
        .spawn()?;
    Ok((group, child))
}

async fn attempt(
    command: Arc<str>,
    Json(arguments): Json,
    cx: JobContext,
) -> Result<Box<RawValue>, JobError> {
    let spawned = spawn(&command, &cx).await;
    let (group, mut child) = spawned.map_err(|error| {
        // The machine's fault, not the job's.
        tracing::warn!(
            %error,
            runbook = "docs/RUNBOOK.md#system-limits",
            "failed to start a job's command; retrying later, unless the job is at-most-once",
        );
        JobError::snooze(SPAWN_PAUSE, format!("failed to start the command: {error}"))
    })?;
    let pipes = child.stdin.take().zip(child.stdout.take()).zip(child.stderr.take());
    let ((mut stdin, stdout), stderr) = pipes.expect("they are piped");
    let (mut result, mut complaint) = (Vec::new(), Vec::new());
    let write = async move {
        // A command need not read its arguments.
        let _ =
            stdin.write_all((arguments.get().replace(['\n', '\r'], " ") + "\n").as_bytes()).await;
        Ok(())
    };
    let talk = async {
        tokio::try_join!(write, read_result(stdout, &mut result), read_end(stderr, &mut complaint))
    };
    let status = supervise(&mut child, &group, talk, &cx).await?;
    outcome(status, result, &complaint)
}

async fn supervise<T>(
    child: &mut Child,
    group: &Group,
    talk: impl Future<Output = Result<T, JobError>>,
    cx: &JobContext,
) -> Result<ExitStatus, JobError> {
    let (mut talk, mut has_talked, mut is_cancelled) = (std::pin::pin!(talk), false, false);
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            talked = &mut talk, if !has_talked => has_talked = talked.map(|_| true)?,
            () = cx.cancelled(), if !is_cancelled => {
                is_cancelled = true;
                group.signal(Signal::TERM);
            }
        }
    };
    if is_cancelled && !has_talked {
        // The shell ends at once, and what it ran may still clean up: until it closes its output, or its grace is over.
        return talk.await.map(|_| status);
    }
    group.signal(Signal::KILL);
    if !has_talked && let Ok(talked) = actix_rt::time::timeout(LINGER, talk).await {
        talked?;
    }
    Ok(status)
}

async fn read_result(
    mut pipe: impl AsyncRead + Unpin,
    bytes: &mut Vec<u8>,
) -> Result<(), JobError> {
    while pipe.read_buf(bytes).await? > 0 {
        if bytes.len() > RESULT_BYTES_MAX {
            let text = format!(
                "the command wrote more than {RESULT_BYTES_MAX} bytes to stdout, and was killed"
            );
            return Err(JobError::permanent(text));
        }
    }
    Ok(())
}

async fn read_end(mut pipe: impl AsyncRead + Unpin, end: &mut Vec<u8>) -> Result<(), JobError> {
    end.reserve(8 * STDERR_BYTES);
    while pipe.read_buf(end).await? > 0 {
        end.drain(..end.len().saturating_sub(STDERR_BYTES));
    }
    Ok(())
}

fn outcome(status: ExitStatus, stdout: Vec<u8>, stderr: &[u8]) -> Result<Box<RawValue>, JobError> {
    if !status.success() {
        let error = match String::from_utf8_lossy(stderr).replace(['\0', '\u{fffd}'], "?").trim() {
            "" => status.to_string(),
            said => format!("{status}: {said}"),
        };
        let is_permanent = status.code() == Some(EXIT_PERMANENT);
        return Err(if is_permanent { JobError::permanent(error) } else { JobError::retry(error) });
    }
    let text = String::from_utf8(stdout)
        .map_err(|_| JobError::permanent("the command's stdout is not UTF-8"))?;
    let text = Some(text.trim_end()).filter(|text| !text.is_empty()).unwrap_or("null");
    Ok(serde_json::from_str(text).or_else(|_| to_raw_value(text))?)
}
