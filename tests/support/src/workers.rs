//! Starts worker processes as a user would, and provides a closure that runs until the test
//! releases it.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{ChildStdout, Command, ExitStatus, Stdio};
use std::sync::{Mutex, mpsc};

use meshwork::passes::PassRegistry;
use rustix::process::{Pid, Signal, kill_process};

use crate::process::Process;

/// Registers a blocking closure named `hold`. Returns a receiver that signals its start, and a
/// sender that lets it finish.
pub fn hold(registry: &PassRegistry) -> (mpsc::Receiver<()>, mpsc::Sender<()>) {
    let (sender, begun) = mpsc::channel();
    let (go, may_go) = mpsc::channel::<()>();
    let may_go = Mutex::new(may_go);
    let hold = registry.register("hold", move |_| {
        sender.send(()).unwrap();
        may_go.lock().unwrap().recv().unwrap();
        Ok::<_, String>("held")
    });
    hold.unwrap();
    (begun, go)
}

/// A child process with captured output, which is killed on drop.
pub struct Program {
    child: Process,
    stdout: BufReader<ChildStdout>,
}

impl Program {
    pub fn start(program: &Path, args: &[&str]) -> Self {
        let mut child = Process::spawn(Command::new(program).args(args).stdout(Stdio::piped()));
        let stdout = BufReader::new(child.stdout.take().unwrap());
        Self { child, stdout }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Reads the next line. Panics at the end of the output.
    pub fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.stdout.read_line(&mut line).unwrap(), 0, "it says more");
        line.trim_end().into()
    }

    /// Reads until the process has printed all of `lines`, in any order.
    pub fn expect_lines(&mut self, lines: &[&str]) {
        let mut missing = lines.to_vec();
        while !missing.is_empty() {
            let line = self.line();
            missing.retain(|wanted| *wanted != line);
        }
    }

    pub fn send(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Waits for the process to exit, and returns its exit status and remaining output.
    pub fn ended(&mut self) -> (ExitStatus, String) {
        let mut rest = String::new();
        self.stdout.read_to_string(&mut rest).unwrap();
        (self.child.wait().unwrap(), rest)
    }
}
