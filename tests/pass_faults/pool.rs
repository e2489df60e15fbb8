//! A pass directory with a client, and a worker program that runs `worker_main`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use meshwork::passes::{
    ClientOptions, Completion, Pass, PassCall, PassClient, PassHost, PassOutcome, PassRegistry,
    RegisterJob, worker_main,
};
use meshwork::prelude::Enqueue;
use meshwork_test_support::harness::{self, Named, Role};
use meshwork_test_support::passes::collect;
use meshwork_test_support::process::Process;
use meshwork_test_support::wait::{LIMIT, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

pub(crate) const ROLES: &[Named<Role>] = &[("program", program), ("application", application)];

/// A job that behaves like the test closure that its `closure` field names.
#[derive(Serialize, Deserialize)]
pub(crate) struct Work {
    pub(crate) closure: String,
    pub(crate) marker: PathBuf,
}

impl meshwork::Job for Work {
    const NAME: &'static str = "work";
    /// The number of the attempt that succeeded.
    type Output = u32;
}

fn park() -> ! {
    loop {
        std::thread::park();
    }
}

/// Blocks forever on the first attempt. On later attempts, returns how many passes ran
/// concurrently.
fn good(is_first: bool) -> u8 {
    static RUNNING: AtomicU8 = AtomicU8::new(0);
    let at_start = RUNNING.fetch_add(1, SeqCst) + 1;
    if is_first {
        park();
    }
    std::thread::sleep(Duration::from_millis(100));
    at_start.max(RUNNING.fetch_sub(1, SeqCst))
}

/// Runs the shell script in the arguments.
fn shell(call: &PassCall<'_>) -> Result<Vec<u8>, String> {
    let script = str::from_utf8(call.args).unwrap();
    let status = Command::new("sh").args(["-c", script]).status().unwrap();
    if status.success() { Ok(Vec::new()) } else { Err(status.to_string()) }
}

/// Raises the signal named in the arguments on this thread, so that its handlers have run when this
/// returns. An external signal could be delivered to another thread at an unknown time.
fn raise(call: &PassCall<'_>) -> nix::Result<[u8; 0]> {
    nix::sys::signal::raise(str::from_utf8(call.args).unwrap().parse()?).map(|()| [])
}

fn registry() -> PassRegistry {
    let registry = PassRegistry::new();
    registry.register("echo", |call| Ok::<_, String>(call.args.to_vec())).unwrap();
    registry.register("good", |call| Ok::<_, String>([good(call.attempt == 0)])).unwrap();
    registry.register("abort", |_| -> Result<[u8; 0], String> { std::process::abort() }).unwrap();
    registry.register("hang", |_| -> Result<[u8; 0], String> { park() }).unwrap();
    registry.register("shell", shell).unwrap();
    registry.register("raise", raise).unwrap();
    let fill = |call: &PassCall<'_>| {
        Ok::<_, String>(vec![7; usize::from_le_bytes(call.args.try_into().unwrap())])
    };
    registry.register("fill", fill).unwrap();
    let work = registry.register_job::<Work>(|work, call| {
        match work.closure.as_str() {
            "abort" => std::process::abort(),
            "hang" => park(),
            _ => good(fs::File::create_new(work.marker).is_ok()),
        };
        Ok(call.attempt)
    });
    work.unwrap();
    registry
}

fn program(_: &[&str]) {
    let code = worker_main(registry());
    std::process::exit((0..=2).find(|number| ExitCode::from(*number) == code).unwrap().into());
}

/// Runs a process that has one worker thread and is not disposable, so it is not killed at a
/// deadline.
fn application(words: &[&str]) {
    actix_rt::System::new().block_on(async {
        let builder = meshwork::passes::Passes::builder(words[0]).registry(registry()).workers(1);
        builder.start().await.unwrap().stopped().await;
    });
}

/// A child process, which is killed on drop.
pub(crate) struct Program(pub(crate) Process);

impl Program {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        Self(Process::spawn(command.stdin(Stdio::null()).stderr(Stdio::piped())))
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_raw(self.0.id() as i32)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).unwrap();
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        self.0.try_wait().unwrap().is_some()
    }

    /// Waits for the exit, and returns the status and what the process wrote to stderr.
    pub(crate) fn exit(&mut self) -> (ExitStatus, String) {
        until("the process exits", || self.has_exited());
        (self.0.wait().unwrap(), std::io::read_to_string(self.0.stderr.take().unwrap()).unwrap())
    }
}

/// Returns the command line of a worker program.
pub(crate) fn worker(directory: &Path, options: &[&str]) -> Command {
    let mut command = harness::command("program", &[]);
    command.arg(directory).args(options);
    command
}

pub(crate) fn script(text: &str) -> Pass<'static> {
    Pass::named("shell", text.as_bytes().to_vec())
}

/// Waits for the client's `no_worker_after` limit to expire twice, by calling a closure that no
/// worker has.
pub(crate) async fn outwait(client: &PassClient) {
    for _ in 0..2 {
        let end = client.call(&Pass::named("unserved", vec![])).await.unwrap();
        assert_eq!(end.outcome, PassOutcome::NoWorker);
    }
}

pub(crate) fn returned(bytes: &[u8]) -> PassOutcome<'static> {
    PassOutcome::Returned(bytes.to_vec().into())
}

/// A pass directory with the default geometry, and a client in it.
pub(crate) struct Pool {
    pub(crate) client: PassClient,
    pub(crate) host: Arc<PassHost>,
    pub(crate) directory: PathBuf,
    pub(crate) scratch: tempfile::TempDir,
}

impl Pool {
    pub(crate) fn new() -> Self {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path().join("passes");
        let host = PassHost::open(&directory, None).unwrap();
        let options = ClientOptions { no_worker_after: LIMIT, ..ClientOptions::default() };
        Self { client: PassClient::join(&host, options).unwrap(), host, directory, scratch }
    }

    pub(crate) fn worker(&self, threads: u8) -> Program {
        Program::spawn(&mut worker(&self.directory, &["--workers", &threads.to_string()]))
    }

    pub(crate) fn submit(&self, pass: &Pass<'_>) {
        self.client.submit(pass).unwrap();
    }

    pub(crate) fn next(&self) -> Completion<'static> {
        collect(&self.client, 1).remove(0)
    }

    pub(crate) fn await_worker(&self) {
        self.submit(&Pass::named("echo", vec![]));
        assert_eq!(self.next().outcome, returned(b""));
    }

    /// Returns a request for a [`Work`] job with one attempt.
    pub(crate) fn job(&self, closure: &str, marker: &str) -> Enqueue<Work> {
        let marker = self.scratch.path().join(marker);
        Enqueue::new(&Work { closure: closure.into(), marker }).max_attempts(1)
    }

    pub(crate) fn await_running(&self, passes: u32) {
        until("the passes run", || self.host.snapshot().unwrap().in_flight.claimed == passes);
    }

    /// Restarts `worker` whenever it exits, until `count` passes have finished. Returns their
    /// attempts and outcomes in the order of their tags.
    pub(crate) fn supervise(
        &self,
        mut worker: Program,
        count: usize,
    ) -> Vec<(u8, PassOutcome<'static>)> {
        let mut ends = Vec::new();
        until("the passes finish", || {
            if worker.has_exited() {
                worker = self.worker(4);
            }
            self.client.poll(|end| ends.push(end.into_owned()));
            ends.len() == count
        });
        ends.sort_by_key(|end| end.tag);
        ends.into_iter().map(|end| (end.attempt, end.outcome)).collect()
    }
}
