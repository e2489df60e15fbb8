//! Reads the lines that a worker writes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::thread::{self, ThreadId};

use tokio::io::{AsyncBufRead, BufReader};
use tokio::process::ChildStdout;

use crate::cli::process_group;
use crate::node::control::ndjson;

/// The pipe of a worker's replies.
pub(super) struct Replies {
    /// `None` once the pipe has closed or failed.
    pipe: Option<BufReader<ChildStdout>>,
    /// The thread whose runtime waits for the pipe's data.
    thread: ThreadId,
    /// The beginning of the next line.
    partial: Vec<u8>,
    /// The next line, or the error that has ended the pipe.
    next: Option<io::Result<Vec<u8>>>,
}

impl Replies {
    pub(super) fn new(pipe: ChildStdout) -> Self {
        let (pipe, thread) = (Some(BufReader::new(pipe)), thread::current().id());
        Self { pipe, thread, partial: Vec::new(), next: None }
    }

    /// Makes a reply wake the current thread directly. Otherwise each reply would first wake the thread
    /// that read the pipe before.
    pub(super) fn follow_this_thread(&mut self) {
        let here = thread::current().id();
        if let Some(pipe) = self.pipe.take_if(|it| self.thread != here && it.buffer().is_empty()) {
            match process_group::move_to_this_runtime(pipe.into_inner()) {
                Ok(pipe) => (self.pipe, self.thread) = (Some(BufReader::new(pipe)), here),
                Err(error) => self.next = Some(Err(error)),
            }
        }
    }

    /// Waits until [`next`](Self::next) would return at once.
    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.next.is_none()
            && let Some(pipe) = &mut self.pipe
        {
            let read = ready!(Pin::new(&mut *pipe).poll_fill_buf(cx));
            match read.and_then(|bytes| ndjson::take(bytes, &mut self.partial)) {
                Ok((0, _)) => self.pipe = None,
                Ok((taken, is_whole)) => {
                    Pin::new(pipe).consume(taken);
                    self.next = is_whole.then(|| Ok(std::mem::take(&mut self.partial)));
                }
                Err(error) => (self.pipe, self.next) = (None, Some(Err(error))),
            }
        }
        Poll::Ready(())
    }

    /// Returns the next line, or `None` if the pipe has closed. This is cancel safe.
    pub(super) async fn next(&mut self) -> Option<io::Result<Vec<u8>>> {
        std::future::poll_fn(|cx| self.poll_ready(cx)).await;
        self.next.take()
    }
}
