//! Starts a shell command for each attempt, for `meshwork node --run`.
//!
//! Each attempt runs in its own process group. Invariant: no process in that group outlives the attempt,
//! however the attempt or the node ends. A process that leaves the group with `setsid` or `setpgid` is not
//! killed, and cannot block the attempt from finishing.

use std::io;
use std::path::Path;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{sleep, timeout};
use futures_util::FutureExt;
use meshwork_protocol::job::RESULT_BYTES_MAX;
use serde_json::value::{RawValue, to_raw_value};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use super::drain::{self, CommandDrain};
use super::environment;
use super::job::{self, CommandJob};
use crate::cli::process_group::{Group, LINGER};
use crate::prelude::*;

/// The exit status with which a command fails its job permanently. It is `EX_DATAERR` of
/// `sysexits.h`.
const EXIT_PERMANENT: i32 = 65;
/// How many trailing bytes of stderr are kept. Together with the exit status, they fit the 4 KiB
/// limit of an error.
const STDERR_BYTES: usize = 3 << 10;
/// How long child processes may keep a command's output open after the command has exited. A filter
/// such as `tee` needs this time to forward the remaining output. A process left in the background
/// delays the job by this much.
const FORWARD_LIMIT: Duration = Duration::from_secs(5);
/// The delay before a job is retried if its process could not be spawned.
const SPAWN_BACKOFF: Duration = Duration::from_secs(5);

async fn spawn(command: &str, key_file: Option<&Path>, cx: &JobContext) -> io::Result<Group> {
    let mut shell = environment::shell(command, cx.handler(), key_file);
    environment::describe_job(&mut shell, cx);
    Group::spawn(shell).await
}

/// Runs one attempt in a new process.
pub(super) async fn attempt(
    (command, key_file): (Arc<str>, Option<Arc<Path>>),
    limit: Option<Duration>,
    drain: Arc<CommandDrain>,
    CommandJob(arguments): CommandJob,
    cx: JobContext,
) -> Result<Box<RawValue>, JobError> {
    let spawned = spawn(&command, key_file.as_deref(), &cx).await;
    let mut group = spawned.map_err(|error| {
        // A failure to spawn is the machine's fault, not the job's.
        tracing::warn!(
            %error,
            runbook = "docs/runbook/nodes.md#system-limits",
            "failed to start a job's command; retrying later, unless the job is at-most-once",
        );
        JobError::not_started(SPAWN_BACKOFF, format!("failed to start the command: {error}"))
    })?;
    let (mut stdin, stdout, stderr) = group.take_pipes().expect("they are piped");
    let (mut result, mut complaint) = (Vec::new(), Vec::new());
    let write = async move {
        // Ignore write errors, because a command may exit without reading its arguments.
        let _ = stdin.write_all(&job::line(arguments.get())).await;
    };
    let read = async {
        tokio::try_join!(read_result(stdout, &mut result), read_tail(stderr, &mut complaint))
            .map(drop)
    };
    let limit = job::timeout(&cx, limit);
    match supervise(&mut group, write, read, limit, &drain, &cx).await? {
        CommandEnd::Exited(status) => outcome(status, result, &complaint),
        CommandEnd::TimedOut => {
            Err(JobError::retry(with_stderr(job::timed_out(limit), &complaint)))
        }
        // Ignore the exit status, because a script may exit with 0 on SIGTERM although its work is
        // unfinished.
        CommandEnd::Drained => Err(JobError::aborted(with_stderr(drain::stopped(), &complaint))),
    }
}

/// How a command ended.
enum CommandEnd {
    Exited(ExitStatus),
    TimedOut,
    /// The command was still running at the drain limit.
    Drained,
}

/// Waits until the command has ended and its output has been read.
async fn supervise(
    group: &mut Group,
    write: impl Future<Output = ()>,
    read: impl Future<Output = Result<(), JobError>>,
    limit: Duration,
    drain: &CommandDrain,
    cx: &JobContext,
) -> Result<CommandEnd, JobError> {
    let (mut write, mut read) = (Box::pin(write.fuse()), std::pin::pin!(read));
    let mut expiry = std::pin::pin!(sleep(limit));
    let (mut has_read, mut is_cancelled, mut is_drained) = (false, false, false);
    let status = loop {
        tokio::select! {
            biased;
            status = group.wait() => break Some(status?),
            () = &mut expiry => break None,
            () = cx.cancelled(), if !is_cancelled && !is_drained => {
                is_cancelled = true;
                group.terminate();
            }
            () = drain.interruption(), if !is_cancelled && !is_drained => {
                is_drained = true;
                group.terminate();
            }
            () = &mut write => {}
            done = &mut read, if !has_read => has_read = done.map(|()| true)?,
        }
    };
    drop(write);
    if status.is_some() && (is_cancelled || is_drained) {
        // After SIGTERM the shell ends at once, while the programs that it ran may still clean up. The
        // node drops this attempt when their grace period ends.
        let mut emptied = std::pin::pin!(group.wait_for_all());
        loop {
            tokio::select! {
                () = &mut emptied => break,
                () = &mut expiry => break,
                done = &mut read, if !has_read => has_read = done.map(|()| true)?,
            }
        }
    } else if status.is_some() && !has_read {
        match timeout(FORWARD_LIMIT, &mut read).await {
            Ok(done) => has_read = done.map(|()| true)?,
            Err(_) => tracing::warn!(
                runbook = "docs/runbook/jobs.md#command-output",
                "a job's command exited, but one of its child processes keeps its output open; \
                 killing the process group and using the output so far",
            ),
        }
    }
    group.kill();
    if !has_read && let Ok(done) = timeout(LINGER, read).await {
        done?;
    }
    Ok(if is_drained {
        CommandEnd::Drained
    } else {
        status.map_or(CommandEnd::TimedOut, CommandEnd::Exited)
    })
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

async fn read_tail(mut pipe: impl AsyncRead + Unpin, end: &mut Vec<u8>) -> Result<(), JobError> {
    end.reserve(8 * STDERR_BYTES);
    while pipe.read_buf(end).await? > 0 {
        end.drain(..end.len().saturating_sub(STDERR_BYTES));
    }
    Ok(())
}

fn with_stderr(error: String, stderr: &[u8]) -> String {
    match String::from_utf8_lossy(stderr).replace(['\0', '\u{fffd}'], "?").trim() {
        "" => error,
        text => format!("{error}: {text}"),
    }
}

fn outcome(status: ExitStatus, stdout: Vec<u8>, stderr: &[u8]) -> Result<Box<RawValue>, JobError> {
    if !status.success() {
        let error = with_stderr(status.to_string(), stderr);
        let is_permanent = status.code() == Some(EXIT_PERMANENT);
        return Err(if is_permanent { JobError::permanent(error) } else { JobError::retry(error) });
    }
    let text = String::from_utf8(stdout)
        .map_err(|_| JobError::permanent("the command's stdout is not UTF-8"))?;
    let text = Some(text.trim_end()).filter(|text| !text.is_empty()).unwrap_or("null");
    Ok(serde_json::from_str(text).or_else(|_| to_raw_value(text))?)
}
