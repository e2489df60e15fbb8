//! Runs a node in a child process, which tests can pause and kill. Such a test must call
//! [`play_child`] first.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{ChildStdout, Stdio};
use std::time::Duration;

use meshwork::prelude::*;
use meshwork_test_support::process::Process;
use meshwork_test_support::role;
use meshwork_test_support::wait::eventually;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde::{Deserialize, Serialize};

use super::common::node;

/// The lease term of a test that waits for a lease to expire.
pub(crate) const TERM: Duration = Duration::from_secs(1);

/// A job that hangs on the node "child". On other nodes, it returns its attempt number immediately.
#[derive(Serialize, Deserialize)]
pub(crate) struct Stuck;

impl Job for Stuck {
    const NAME: &'static str = "stuck";
    type Output = u32;
}

pub(crate) async fn stuck(_: Stuck, cx: JobContext) -> Result<u32, JobError> {
    if cx.node().as_str() == "child" {
        println!("begun {} {}", cx.id(), cx.attempt());
        std::future::pending::<()>().await;
    }
    Ok(cx.attempt())
}

/// A node "child", in a process of its own.
pub(crate) struct ChildNode {
    process: Process,
    stdout: BufReader<ChildStdout>,
}

impl ChildNode {
    /// Starts the node with a lease term of [`TERM`] on the store in `folder`, and waits until it
    /// has started `begun` jobs.
    pub(crate) fn start(folder: &Path, slots: usize, begun: usize) -> Self {
        Self::spawn(&[folder.to_str().unwrap(), &slots.to_string()]).after_begun(begun)
    }

    /// Starts the node with the default lease term, so that its lease does not expire even on a
    /// slow machine. The node `seed` detects through gossip that the child was killed, so it need
    /// not wait for the lease to expire.
    pub(crate) async fn join(seed: &Mesh, folder: &Path, slots: usize, begun: usize) -> Self {
        let address = seed.gossip_addr().to_string();
        let child = Self::spawn(&[folder.to_str().unwrap(), &slots.to_string(), &address]);
        eventually("the child joins", async || seed.members().present().count() == 2).await;
        child.after_begun(begun)
    }

    fn spawn(arguments: &[&str]) -> Self {
        let mut process = Process::spawn(role::command("child", arguments).stdout(Stdio::piped()));
        let stdout = BufReader::new(process.stdout.take().unwrap());
        Self { process, stdout }
    }

    fn after_begun(mut self, jobs: usize) -> Self {
        if jobs == 0 {
            self.await_line("ready");
        }
        for _ in 0..jobs {
            self.await_line("begun ");
        }
        self
    }

    pub(crate) fn await_line(&mut self, prefix: &str) {
        let mut line = String::new();
        while !line.starts_with(prefix) {
            line.clear();
            assert_ne!(self.stdout.read_line(&mut line).unwrap(), 0, "the child has ended");
        }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.process.id().cast_signed()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// Blocks until a `SIGSTOP` has stopped every thread of the process.
    pub(crate) fn await_stop(&self) {
        waitpid(Some(Pid::from_child(&self.process)), WaitOptions::UNTRACED).unwrap();
    }

    /// Kills the process, to simulate a crash.
    pub(crate) fn kill(mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Runs the node instead of the calling test, if this process is a [`ChildNode`].
pub(crate) fn play_child() {
    role::play("child", run_node);
}

fn run_node(arguments: &[&str]) {
    let (folder, slots) = (arguments[0], arguments[1].parse().unwrap());
    actix::System::new().block_on(async {
        let node = node("child", Path::new(folder)).slots(slots).job(stuck);
        let node = match arguments.get(2) {
            Some(seed) => node.seed(*seed),
            None => node.lease_term(TERM),
        };
        let mesh = node.poll_interval(Duration::from_millis(50)).start().await.unwrap();
        println!("ready");
        mesh.stopped().await;
    });
}
