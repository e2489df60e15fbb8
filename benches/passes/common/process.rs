//! Runs this program as a child process until the parent stops it.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};

const READY: &str = "ready";

/// Reports readiness to the parent process, and blocks until the parent exits.
pub(crate) fn ready_until_the_end() {
    println!("{READY}");
    std::io::stdout().flush().expect("the other end reads");
    // Stdin closes when the parent exits.
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
}

/// A child process that is killed on drop.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    /// Starts the child with `args`, and waits until it is ready.
    pub(crate) fn start(args: &[OsString]) -> Self {
        let program = std::env::current_exe().expect("this program has a path");
        let mut child = Command::new(program)
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("this program can be started again");
        let stdout = child.stdout.take().expect("it is piped");
        let process = Self(child);
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line).expect("a pipe can be read");
        assert_eq!(line.trim_end(), READY, "the process did not come up");
        process
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The child may already have been killed.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
