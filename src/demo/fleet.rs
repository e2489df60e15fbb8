//! Starts the demo's node processes, exchanges messages with them over pipes, and stops them.
//!
//! A node exits as soon as its stdin closes, so no node outlives the parent, even if the parent is killed.

use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use actix_rt::time::timeout;
use tokio::io::{AsyncRead, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::{mpsc, oneshot};

use crate::cli::process_group::detach;
use crate::demo::child::Setup;
use crate::node::control::ndjson::{read_line, to_line};
use crate::node::control::protocol::{ControlResponse, RequestLine};

/// The maximum number of unread events from all nodes. Beyond it, their pipes fill up and their
/// writes block.
const EVENTS_MAX: usize = 1_024;
/// The maximum number of requests queued for one node's pipe. The parent keeps far fewer in flight.
const REQUESTS_MAX: usize = 64;
/// How long nodes have to exit after their stdin is closed.
const EXIT_LIMIT: Duration = Duration::from_secs(2);
/// The length to which a forwarded line of a node's stderr is truncated.
const STDERR_LINE_BYTES_MAX: usize = 2_000;

/// An event from a node's process.
#[derive(Debug)]
pub(crate) enum ProcessEvent {
    /// The node wrote a response to stdout.
    Response(Box<ControlResponse>),
    /// The node wrote this line to stderr. It may be truncated.
    Stderr(String),
    /// The node's stdout could not be read or parsed.
    Garbled(String),
    /// The process has exited. This is its last event.
    Exited(io::Result<ExitStatus>),
}

/// The demo's node processes, numbered from 0.
pub(crate) struct Fleet {
    program: PathBuf,
    setups: Vec<Setup>,
    nodes: Vec<NodeProcess>,
    sender: mpsc::Sender<(usize, ProcessEvent)>,
    events: mpsc::Receiver<(usize, ProcessEvent)>,
}

struct NodeProcess {
    requests: Option<mpsc::Sender<Vec<u8>>>,
    kill: Option<oneshot::Sender<()>>,
    exited: bool,
}

impl Fleet {
    /// Creates a fleet that runs `program` once per setup. No process is started yet.
    pub(crate) fn new(program: PathBuf, setups: Vec<Setup>) -> Self {
        let (sender, heard) = mpsc::channel(EVENTS_MAX);
        Self { program, setups, nodes: Vec::new(), sender, events: heard }
    }

    /// Starts the next process, if there is one left.
    ///
    /// # Errors
    /// Returns an error if the process cannot be spawned.
    pub(crate) fn start_next(&mut self) -> io::Result<()> {
        if self.nodes.len() < self.setups.len() {
            self.nodes.push(self.spawn(self.nodes.len())?);
        }
        Ok(())
    }

    /// Restarts a node that has exited.
    ///
    /// # Errors
    /// Returns an error if the process cannot be spawned.
    pub(crate) fn restart(&mut self, node: usize) -> io::Result<()> {
        self.nodes[node] = self.spawn(node)?;
        Ok(())
    }

    fn spawn(&self, node: usize) -> io::Result<NodeProcess> {
        let setup = &self.setups[node];
        // Only the parent should receive the terminal's Ctrl-C.
        let mut child = detach(&mut Command::new(&self.program))
            .arg("demo-node")
            .arg(serde_json::to_string(setup)?)
            // Pass the password in the environment, because any user can read a command line.
            .envs(setup.db.secret())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stdin = child.stdin.take().expect("stdin is piped");
        let (requests, lines) = mpsc::channel(REQUESTS_MAX);
        let (kill, killed) = oneshot::channel();
        actix_rt::spawn(write_requests(stdin, lines));
        actix_rt::spawn(follow(node, child, killed, self.sender.clone()));
        Ok(NodeProcess { requests: Some(requests), kill: Some(kill), exited: false })
    }

    /// Sends a request to a node. The request is dropped if the node has exited.
    pub(crate) fn send(&self, node: usize, asked: &RequestLine) {
        if let Some(requests) = self.nodes.get(node).and_then(|node| node.requests.as_ref()) {
            // If the node stops reading requests, the run's progress timeout detects that.
            let _ = requests.try_send(to_line(asked));
        }
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, node: usize) {
        if let Some(kill) = self.nodes[node].kill.take() {
            // The process may already have exited.
            let _ = kill.send(());
        }
    }

    /// Waits for the next event from any node, and returns it with the node's index.
    pub(crate) async fn next_event(&mut self) -> (usize, ProcessEvent) {
        let heard = self.events.recv().await;
        let (node, heard) = heard.expect("the fleet holds a sender itself");
        if matches!(heard, ProcessEvent::Exited(_)) {
            self.nodes[node].exited = true;
            self.nodes[node].requests = None;
        }
        (node, heard)
    }

    /// Stops all nodes by closing their stdin, and kills those that do not exit in time.
    pub(crate) async fn end(&mut self) {
        for node in &mut self.nodes {
            node.requests = None;
        }
        if timeout(EXIT_LIMIT, self.all_exited()).await.is_err() {
            for node in 0..self.nodes.len() {
                self.kill(node);
            }
            // A process that survives SIGKILL this long is blocked in the kernel, so stop waiting
            // for it.
            let _ = timeout(EXIT_LIMIT, self.all_exited()).await;
        }
    }

    async fn all_exited(&mut self) {
        while self.nodes.iter().any(|node| !node.exited) {
            self.next_event().await;
        }
    }
}

async fn write_requests(mut stdin: ChildStdin, mut lines: mpsc::Receiver<Vec<u8>>) {
    while let Some(line) = lines.recv().await {
        if stdin.write_all(&line).await.is_err() {
            return;
        }
    }
}

/// Forwards a process's output, and finally its exit status.
async fn follow(
    index: usize,
    mut child: Child,
    killed: oneshot::Receiver<()>,
    sender: mpsc::Sender<(usize, ProcessEvent)>,
) {
    let stdout = child.stdout.take().expect("stdout is piped");
    let stderr = child.stderr.take().expect("stderr is piped");
    let speech = forward_stdout(index, stdout, sender.clone());
    let complaints = forward_stderr(index, stderr, sender.clone());
    let end = async {
        tokio::select! {
            status = child.wait() => status,
            // Dropping the sender does not request a kill.
            Ok(()) = killed => {
                child.start_kill()?;
                child.wait().await
            }
        }
    };
    let (status, (), ()) = tokio::join!(end, speech, complaints);
    // If the receiver is gone, the run is over.
    let _ = sender.send((index, ProcessEvent::Exited(status))).await;
}

async fn forward_stdout<R>(index: usize, stdout: R, sender: mpsc::Sender<(usize, ProcessEvent)>)
where
    R: AsyncRead + Unpin,
{
    let mut reader = BufReader::with_capacity(64 << 10, stdout);
    let mut line = Vec::new();
    loop {
        let heard = match read_line(&mut reader, &mut line).await {
            Ok(None) => return,
            Ok(Some(())) => match serde_json::from_slice(&line) {
                Ok(response) => ProcessEvent::Response(response),
                Err(e) => {
                    let text = String::from_utf8_lossy(&line[..line.len().min(200)]);
                    ProcessEvent::Garbled(format!("{e} in {text:?}"))
                }
            },
            Err(e) => ProcessEvent::Garbled(e.to_string()),
        };
        let last = matches!(heard, ProcessEvent::Garbled(_));
        if sender.send((index, heard)).await.is_err() || last {
            return;
        }
    }
}

async fn forward_stderr<R>(index: usize, stderr: R, sender: mpsc::Sender<(usize, ProcessEvent)>)
where
    R: AsyncRead + Unpin,
{
    let mut reader = BufReader::new(stderr);
    let mut line = Vec::new();
    while let Ok(Some(())) = read_line(&mut reader, &mut line).await {
        let text = String::from_utf8_lossy(&line[..line.len().min(STDERR_LINE_BYTES_MAX)]);
        if sender.send((index, ProcessEvent::Stderr(text.into_owned()))).await.is_err() {
            return;
        }
    }
}
