//! A test harness for tests that fork, trace or kill processes. A process runs one test at a time, on its main thread.
//!
//! A test's child process is the test program itself, running a role selected by an environment
//! variable. The child exchanges lines of text with the test, and dies when the test's process
//! exits.
#![allow(clippy::zombie_processes, reason = "they are awaited by their number, with their status")]

use std::io::{BufRead, BufReader, Write};
use std::panic::catch_unwind;
use std::process::{ChildStdin, Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Instant;

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::role::ROLE;
use crate::wait::LIMIT;

/// A test or role with its name.
pub type Named<F> = (&'static str, F);

/// The entry point of a child process, which takes the process's arguments.
pub type Role = fn(&[&str]);

/// Runs the test program. If the environment selects a role, runs that role. Otherwise runs the
/// tests whose names contain one of the arguments, with the same output as the standard harness.
pub fn main(tests: &[Named<fn()>], roles: &[Named<Role>]) -> ExitCode {
    main_with_background(tests, roles, &[])
}

/// Like [`main`], but each test whose name starts with a prefix in `background` runs concurrently
/// in a process of its own. Use this for tests that mostly wait for a timer.
pub fn main_with_background(
    tests: &[Named<fn()>],
    roles: &[Named<Role>],
    background: &[&str],
) -> ExitCode {
    if let Ok(role) = std::env::var(ROLE) {
        set_pdeathsig(Signal::SIGKILL).expect("the kernel ends a process with its parent");
        let mut words = role.split('\n');
        let name = words.next().unwrap_or_default();
        let (_, play) = roles.iter().find(|(role, _)| *role == name).expect("a known role");
        play(&words.collect::<Vec<_>>());
        return ExitCode::SUCCESS;
    }
    let mut arguments = std::env::args().skip(1).peekable();
    let (mut wanted, mut skipped, mut is_exact) = (Vec::new(), Vec::new(), false);
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--list" => {
                tests.iter().for_each(|(name, _)| println!("{name}: test"));
                return ExitCode::SUCCESS;
            }
            "--skip" => skipped.extend(arguments.next()),
            "--exact" => is_exact = true,
            "--test-threads" | "--format" | "--color" => drop(arguments.next()),
            // Ignore the other options of the standard harness.
            option if option.starts_with('-') => {}
            name => wanted.push(name.to_owned()),
        }
    }
    let is_wanted = |name: &str| {
        let fits = |word: &String| if is_exact { name == word } else { name.contains(word) };
        (wanted.is_empty() || wanted.iter().any(fits)) && !skipped.iter().any(fits)
    };
    let chosen: Vec<_> = tests.iter().filter(|(name, _)| is_wanted(name)).collect();
    println!("\nrunning {} tests", chosen.len());
    let mut failed = Vec::new();
    let (waiting, others): (Vec<_>, Vec<_>) = chosen.iter().copied().partition(|(name, _)| {
        chosen.len() > 1 && background.iter().any(|start| name.starts_with(start))
    });
    let spawn = |(name, _): &&Named<fn()>| {
        let mut test = Command::new(std::env::current_exe().expect("a program knows itself"));
        test.args(["--exact", name]).stdin(Stdio::null()).stdout(Stdio::null());
        (*name, test.spawn().expect("the test program starts"))
    };
    let children: Vec<_> = waiting.iter().map(spawn).collect();
    for (name, test) in others {
        let begun = Instant::now();
        let is_ok = catch_unwind(test).is_ok();
        let result = if is_ok { "ok" } else { "FAILED" };
        println!("test {name} ... {result} ({:.1} s)", begun.elapsed().as_secs_f64());
        if !is_ok {
            failed.push(*name);
        }
    }
    for (name, mut child) in children {
        let is_ok = child.wait().expect("it was started here").success();
        println!("test {name} ... {}", if is_ok { "ok" } else { "FAILED" });
        if !is_ok {
            failed.push(name);
        }
    }
    let result = if failed.is_empty() { "ok" } else { "FAILED" };
    let (failed, filtered) = (failed.len(), tests.len() - chosen.len());
    let passed = chosen.len() - failed;
    println!(
        "\ntest result: {result}. {passed} passed; {failed} failed; 0 ignored; 0 measured; {filtered} filtered out\n"
    );
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns a command that runs the test program in `role`.
pub fn command(role: &str, words: &[&str]) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("a program knows itself"));
    command.env(ROLE, [&[role], words].concat().join("\n"));
    command
}

/// A child process of the test, which is killed on drop.
#[derive(Debug)]
pub struct Process {
    pid: Pid,
    stdin: ChildStdin,
    lines: Receiver<String>,
    is_over: bool,
}

impl Process {
    /// Starts the test program in a role.
    pub fn start(role: &str, words: &[&str]) -> Self {
        let mut command = command(role, words);
        let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut started = started.expect("the test program starts");
        let stdin = started.stdin.take().expect("it is piped");
        let stdout = BufReader::new(started.stdout.take().expect("it is piped"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        Self { pid: Pid::from_raw(started.id() as i32), stdin, lines, is_over: false }
    }

    /// Returns the process id.
    pub fn pid(&self) -> Pid {
        self.pid
    }

    /// Waits for the next line of output. Returns `None` once the process has closed its stdout.
    pub fn next_line(&self) -> Option<String> {
        match self.lines.recv_timeout(LIMIT) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => panic!("{} has told nothing", self.pid),
        }
    }

    /// Asserts that the next line of output equals `line`.
    #[track_caller]
    pub fn expect(&self, line: &str) {
        assert_eq!(self.next_line().as_deref(), Some(line));
    }

    /// Returns the unread lines of output, without waiting.
    pub fn lines(&self) -> impl Iterator<Item = String> + '_ {
        self.lines.try_iter()
    }

    /// Writes a line to the process's stdin. Does nothing if the process has exited.
    pub fn send_line(&mut self, line: &str) {
        let _ = writeln!(self.stdin, "{line}");
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        if !self.is_over {
            kill(self.pid, signal).expect("it was started here and not awaited yet");
        }
    }

    /// Kills the process, and waits for it to exit.
    pub fn kill(&mut self) -> WaitStatus {
        self.signal(Signal::SIGKILL);
        self.wait()
    }

    /// Returns the exit status if the process has exited, without waiting.
    pub fn has_ended(&mut self) -> Option<WaitStatus> {
        let status = waitpid(self.pid, Some(WaitPidFlag::WNOHANG)).ok();
        let ended = status.filter(|status| *status != WaitStatus::StillAlive);
        self.is_over |= ended.is_some();
        ended
    }

    /// Waits for the process to exit.
    pub fn wait(&mut self) -> WaitStatus {
        self.is_over = true;
        waitpid(self.pid, None).expect("it was started here and not awaited yet")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !self.is_over {
            self.kill();
        }
    }
}

/// Sends a line from a child process to the test.
pub fn send_line(line: &str) {
    // Bypass the stdout lock, which another thread may have held during a fork. Ignore errors: if
    // the test is gone, this process is about to be killed.
    let _ = nix::unistd::write(std::io::stdout(), format!("{line}\n").as_bytes());
}

/// Waits in a child process for a line from the test. Returns `None` at the end of input.
pub fn receive_line() -> Option<String> {
    let mut line = String::new();
    let bytes = std::io::stdin().read_line(&mut line).ok()?;
    (bytes > 0).then(|| line.trim_end().to_owned())
}
