//! One process of a worker command, and the pipes that lead to it.
//!
//! Jobs and replies use the file descriptors 3 and 4. Whatever the worker, its libraries or its children
//! do with the standard streams, they therefore cannot take a job or corrupt a reply.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::process::ExitStatus;
use std::task::Context;

use actix_rt::time::timeout;
use tokio::io::AsyncWriteExt;
use tokio::process::{ChildStderr, ChildStdin};

use super::messages::{self, Ready};
use super::replies::Replies;
use crate::cli::command::environment;
use crate::cli::process_group::{self, Group, LINGER, WORKER_REDIRECTION};
use crate::cli::run_settings::RunSpec;
use crate::node::control::ndjson::LINE_BYTES_MAX;

/// Why a worker cannot be used any more.
#[derive(Debug, thiserror::Error)]
pub(super) enum WorkerError {
    #[error("the worker exited ({0}); its output is in the node's log")]
    Exited(ExitStatus),
    #[error("the worker wrote an invalid line: {0}")]
    InvalidLine(String),
    #[error(
        "the worker wrote a line of more than {LINE_BYTES_MAX} bytes; store large results elsewhere and \
         return a reference"
    )]
    LongLine,
    #[error("failed to run the worker: {0}")]
    Io(#[from] io::Error),
}

/// A running worker. Dropping it kills its process group.
pub(super) struct Worker {
    group: Group,
    input: ChildStdin,
    /// The bytes that [`receive`](Self::receive) has yet to write to `input`.
    unsent: Vec<u8>,
    /// The number of bytes that were queued for the current job, including its cancel line.
    job_bytes: usize,
    lines: Replies,
    is_cancellable: bool,
}

impl Worker {
    /// Starts a worker. Also returns the pipe that has its stdout and stderr.
    pub(super) async fn spawn(
        run: &RunSpec,
        key_file: Option<&Path>,
        index: u16,
    ) -> io::Result<(Self, ChildStderr)> {
        let redirection = WORKER_REDIRECTION.ok_or(io::ErrorKind::Unsupported)?;
        let mut shell = environment::shell(
            &format!("{redirection} {}", run.command),
            run.kind.as_str(),
            key_file,
        );
        environment::describe_worker(&mut shell, index);
        let mut group = Group::spawn(shell).await?;
        let (input, replies, log) = group.take_pipes().expect("they are piped");
        let lines = Replies::new(replies);
        Ok((
            Self { group, input, unsent: Vec::new(), job_bytes: 0, lines, is_cancellable: false },
            log,
        ))
    }

    /// Waits until the worker reports that it is ready. This is cancel safe.
    pub(super) async fn ready(&mut self) -> Result<(), WorkerError> {
        let ready = Ready::decode(&self.receive().await?).map_err(WorkerError::InvalidLine)?;
        self.is_cancellable = ready.cancellable;
        Ok(())
    }

    /// Returns whether the worker has written a line or exited. If not, `cx` is woken when it does.
    pub(super) fn has_event(&mut self, cx: &mut Context<'_>) -> bool {
        self.lines.poll_ready(cx).is_ready() || pin!(self.group.wait()).poll(cx).is_ready()
    }

    /// Queues the line of a new job.
    pub(super) fn start_job(&mut self, line: &[u8]) {
        self.lines.follow_this_thread();
        self.job_bytes = 0;
        self.send(line);
    }

    fn send(&mut self, line: &[u8]) {
        self.job_bytes += line.len();
        self.unsent.extend_from_slice(line);
    }

    /// Notifies the worker that its job is cancelled, if it has asked for such lines.
    pub(super) fn cancel(&mut self, id: &str) {
        if self.is_cancellable {
            self.send(&messages::cancel_line(id));
        }
    }

    /// Writes the queued lines while it waits for the worker's next line. This is cancel safe.
    pub(super) async fn receive(&mut self) -> Result<String, WorkerError> {
        let line = loop {
            tokio::select! {
                biased;
                // Ignore write errors, because the exit status that follows explains them.
                Ok(sent) = self.input.write(&self.unsent), if !self.unsent.is_empty() => {
                    self.unsent.drain(..sent);
                }
                line = self.lines.next() => break line,
                // The worker may have replied before it exited, and a child may keep the pipe open.
                _ = self.group.wait() => {
                    self.group.kill();
                    break timeout(LINGER, self.lines.next()).await.ok().flatten();
                }
            }
        };
        match line {
            Some(Ok(line)) => String::from_utf8(line)
                .map_err(|_| WorkerError::InvalidLine("it is not UTF-8".into())),
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Err(WorkerError::LongLine)
            }
            Some(Err(error)) => Err(error.into()),
            None => Err(WorkerError::Exited(self.group.wait().await?)),
        }
    }

    /// Kills the worker. Returns `false` if it has certainly read no part of its current job.
    pub(super) fn kill(mut self) -> bool {
        self.group.kill();
        // A partly read job counts, because its size may be the reason that the worker failed.
        self.unsent.len() as u64 + process_group::unread_bytes(&self.input) < self.job_bytes as u64
    }

    /// Closes the input of an idle worker, and waits until it has exited.
    pub(super) async fn close(mut self) {
        drop(self.input);
        _ = self.group.wait().await;
    }

    /// Closes the input of a busy worker, sends SIGTERM, and waits until its whole group has exited.
    pub(super) async fn terminate(mut self) {
        drop(self.input);
        self.group.terminate();
        _ = self.group.wait().await;
        self.group.wait_for_all().await;
    }
}
