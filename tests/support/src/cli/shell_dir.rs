//! A folder in which tests run shell commands, with the binary on the `PATH`.

use std::process::{Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::process::Process;
use crate::program::meshwork_path;
use crate::wait::until;

pub struct ShellDir(pub tempfile::TempDir);

/// A node process, which is killed on drop.
pub struct Node(Process);

impl Node {
    /// Requests a graceful shutdown.
    pub fn terminate(&self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
    }

    /// Waits until the process has exited.
    pub fn wait(&mut self) -> ExitStatus {
        until("the node exits", || self.0.try_wait().unwrap().is_some());
        self.0.wait().unwrap()
    }
}

impl Default for ShellDir {
    fn default() -> Self {
        Self::new()
    }
}

impl ShellDir {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn shell(&self, line: &str) -> Command {
        let binaries = meshwork_path().parent().unwrap().display();
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", line]).current_dir(&self.0).stdin(Stdio::null()).env_clear();
        shell.env("PATH", format!("{binaries}:{}", std::env::var("PATH").unwrap()));
        shell.env("XDG_RUNTIME_DIR", self.0.path());
        shell
    }

    /// Runs a shell line, asserts its exit status, and returns its stdout followed by its stderr.
    #[track_caller]
    pub fn run(&self, status: i32, line: &str) -> String {
        let output = self.shell(line).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(status), "{line}: {said}");
        said
    }

    #[track_caller]
    pub fn assert_prints(&self, status: i32, line: &str, words: &str) {
        let said = self.run(status, line);
        assert!(said.contains(words), "{line}: no {words:?} in {said}");
    }

    /// Repeats a shell line until it succeeds. Other processes can only be observed by polling.
    #[track_caller]
    pub fn until(&self, line: &str) {
        until(line, || self.shell(line).output().unwrap().status.success());
    }

    /// Starts a node with the id `a`.
    pub fn node(&self, flags: &str) -> Node {
        self.node_with("", flags)
    }

    /// Starts the node `a` with further environment variables, given as `NAME=VALUE` words.
    pub fn node_with(&self, variables: &str, flags: &str) -> Node {
        let line = format!(
            "exec env {variables} meshwork node --id a --bind localhost:0 --poll-interval 20ms {flags} >log 2>&1"
        );
        let node = Node(Process::spawn(&mut self.shell(&line)));
        self.until("meshwork status a");
        node
    }
}
