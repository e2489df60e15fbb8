//! A node in a process of its own, to be stopped and killed. A test that starts one begins with [`play_child`].

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::time::Duration;

use meshwork::prelude::*;
use meshwork_test_support::role;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde::{Deserialize, Serialize};

use super::common::node;

/// The term of a child's lease, and of those that wait for it.
pub(crate) const TERM: Duration = Duration::from_secs(1);

/// A job that never ends on the node "child", and elsewhere at once, with its attempt.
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
    process: Child,
    stdout: BufReader<ChildStdout>,
}

impl ChildNode {
    /// Starts it over the file in `folder`, and waits until it has begun `begun` jobs.
    pub(crate) fn start(folder: &Path, slots: usize, begun: usize) -> Self {
        let mut process = role::command("child", &[folder.to_str().unwrap(), &slots.to_string()])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout = BufReader::new(process.stdout.take().unwrap());
        let mut child = Self { process, stdout };
        if begun == 0 {
            child.await_line("ready");
        }
        for _ in 0..begun {
            child.await_line("begun ");
        }
        child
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

    /// Ends it as a crash would.
    pub(crate) fn kill(mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

impl Drop for ChildNode {
    fn drop(&mut self) {
        // A test that failed leaves no node behind.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Runs the node instead of the calling test, if this process is a [`ChildNode`].
pub(crate) fn play_child() {
    role::play("child", run_node);
}

fn run_node(arguments: &[&str]) {
    let (folder, slots) = (arguments[0], arguments[1].parse().unwrap());
    actix::System::new().block_on(async {
        let node = node("child", Path::new(folder)).slots(slots).lease_term(TERM).job(stuck);
        let mesh = node.poll_interval(Duration::from_millis(50)).start().await.unwrap();
        println!("ready");
        mesh.stopped().await;
    });
}
