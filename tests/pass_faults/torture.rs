//! Kills, suspends and restarts clients, workers and reclaimers at random. Each pass is tagged with
//! a unique number, its *token*, and a ledger records what happens to every token.
//!
//! Each client reports to the ledger through a pipe. It writes each record in one call, and the
//! kernel keeps the record even if the client is then killed:
//!
//! | record | written |
//! |---|---|
//! | about `t` | before the client submits `t` |
//! | accepted `t`, refused `t` | after the submission |
//! | cancelling `t` | before the client tries to cancel `t`, which may be too late |
//! | returned `t` | when the client receives the completion of `t`, before the slot is freed |
//!
//! A client does one thing at a time, so a kill leaves only the operation in its last record
//! uncertain. After a fault-free phase in which all slots become free, the test checks the
//! following:
//!
//! - Every accepted token returned exactly once, to a client with the submitter's name.
//! - If a client was killed while cancelling a token, that token returned at most once. No other
//!   process can know whether the cancellation succeeded.
//! - A token returned at most once if its client's last record was "about".
//! - A token is allowed to return a second time, to the restarted client, only if "returned" was
//!   the last record of a killed client. In that case the kill came before the slot was freed.
//! - No token returned that was refused or never submitted.
//! - Every result is the closure's result for the token's arguments, or "cancelled" if the client
//!   cancelled the token. This holds even for closures that hang on their first run, until their
//!   worker is killed at the deadline.
//!
//! `MESHWORK_TORTURE_S` sets the duration (5 s under `./tests/run --full`, otherwise 2 s), and `MESHWORK_SEED` the order of the faults.
#![allow(clippy::zombie_processes, reason = "they are awaited by their number, with their status")]

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufReader, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fastrand::Rng;
use meshwork::passes::Spin;
use meshwork_actors::passes::client::pass::{Completion, Pass, PassOutcome, SubmitError};
use meshwork_actors::passes::client::{ClientOptions, PassClient};
use meshwork_actors::passes::directory::heartbeat::Heartbeat;
use meshwork_actors::passes::directory::host::PassHost;
use meshwork_actors::passes::directory::recovery::{ReclaimReport, Reclaimer, ReclaimerOptions};
use meshwork_actors::passes::worker::registry::{PassCall, PassRegistry};
use meshwork_actors::passes::worker::thread::{WorkerOptions, WorkerThread};
use meshwork_actors::runtime::clock::Clock;
use meshwork_protocol::passes::layout::Geometry;
use meshwork_protocol::passes::recovery::Input;
use meshwork_protocol::passes::slot::{SlotState, SlotWord};
use meshwork_test_support::harness::{self, Named, Role};
use meshwork_test_support::sized;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;

const CLIENTS: usize = 3;
const WORKERS: usize = 4;
const RECLAIMERS: usize = 2;

/// The client table has twice as many rows as there are clients, so that the test notices if a
/// restarted client takes an empty row instead of its old one.
const GEOMETRY: Geometry = Geometry {
    clients: 2 * CLIENTS as u32,
    slots_per_client: 64,
    workers: 64,
    payload_bytes: 64 << 10,
};

/// The time limit of the fault-free phase, which normally takes a second.
const GRACE: Duration = Duration::from_secs(60);

/// A timeout longer than any run, so that nothing expires.
const NEVER: Duration = Duration::from_secs(100_000);

pub(crate) const TESTS: &[Named<fn()>] =
    &[("every_pass_returns_once_to_its_client_while_processes_are_killed_at_random", torture)];

pub(crate) const ROLES: &[Named<Role>] =
    &[("client", client), ("tortured worker", worker), ("reclaimer", reclaimer)];

/// The closure, arguments and expected outcome that are derived from a token.
struct Expected {
    closure: &'static str,
    args: Vec<u8>,
    is_low: bool,
    /// Whether the client cancels the pass right after submitting it.
    is_cancelled: bool,
    deadline: Option<Duration>,
}

impl Expected {
    fn of(token: u64) -> Self {
        let mut rng = Rng::with_seed(token);
        let closure = match rng.u16(..) {
            0..=15 => "hang",
            16..=767 => "panic",
            768..=2_559 => "fail",
            2_560..=3_583 => "slow",
            _ => "rotate",
        };
        let deadline = match closure {
            "hang" => Some(Duration::from_millis(3)),
            // A stopped worker can exceed this deadline, and then kills itself.
            "rotate" if rng.u8(..) < 16 => Some(Duration::from_millis(20)),
            _ => None,
        };
        let bytes = match rng.u8(0..100) {
            0..=69 => rng.usize(0..=48),
            70..=95 => rng.usize(49..=4_096),
            _ => rng.usize(4_097..=65_536),
        };
        let mut args = vec![0; bytes];
        rng.fill(&mut args);
        Self { closure, args, is_low: rng.bool(), is_cancelled: rng.u8(..) < 16, deadline }
    }

    fn is(&self, outcome: &PassOutcome<'_>) -> bool {
        match (self.closure, outcome) {
            ("panic", PassOutcome::Panicked(said)) => *said == text(&self.args),
            ("fail", PassOutcome::Failed(said)) => *said == text(&self.args),
            ("rotate" | "slow" | "hang", PassOutcome::Returned(bytes)) => {
                **bytes == rotated(&self.args)
            }
            (_, PassOutcome::Cancelled) => self.is_cancelled,
            _ => false,
        }
    }
}

fn rotated(args: &[u8]) -> Vec<u8> {
    let (first, rest) = args.split_at(args.len().min(1));
    [rest, first].concat()
}

fn text(args: &[u8]) -> String {
    format!("{} bytes from {:?}", args.len(), args.first())
}

fn registry() -> PassRegistry {
    let registry = PassRegistry::new();
    registry.register("rotate", |call| Ok::<_, String>(rotated(call.args))).unwrap();
    // This closure runs long enough for its worker to be killed or stopped meanwhile.
    let slow = |call: &PassCall<'_>| {
        std::thread::sleep(Duration::from_millis(2));
        Ok::<_, String>(rotated(call.args))
    };
    registry.register("slow", slow).unwrap();
    let hang = |call: &PassCall<'_>| {
        if call.attempt == 0 {
            std::thread::sleep(NEVER);
        }
        Ok::<_, String>(rotated(call.args))
    };
    registry.register("hang", hang).unwrap();
    registry.register("fail", |call| Err::<Vec<u8>, _>(text(call.args))).unwrap();
    let panic = |call: &PassCall<'_>| -> Result<Vec<u8>, String> { panic!("{}", text(call.args)) };
    registry.register("panic", panic).unwrap();
    registry
}

/// Runs passes until it is told to stop.
fn worker(words: &[&str]) {
    std::panic::set_hook(Box::new(|_| {}));
    let host = open(words[0]);
    host.make_disposable();
    let spin = if words[1] == "spin" { Spin::Adaptive } else { Spin::Never };
    let options = WorkerOptions { name: "worker".into(), spin };
    let worker = WorkerThread::spawn(&host, registry(), &options).unwrap();
    let _beating = std::thread::spawn(move || {
        let beats = Heartbeat::new(&host);
        loop {
            beats.beat();
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    harness::receive_line();
    worker.join();
}

/// Recovers dead workers and clients until it is told to stop.
fn reclaimer(words: &[&str]) {
    let host = open(words[0]);
    let is_told = told_to_stop();
    let grace = Duration::from_millis(20);
    let options = ReclaimerOptions { grace, orphans_after: NEVER };
    let mut reclaimer = Reclaimer::new(&host, options);
    let mut report = ReclaimReport::default();
    for round in 0_u64.. {
        if is_told.load(Relaxed) {
            return;
        }
        reclaimer.handle(Clock.now(), Input::CheckHeartbeats, &mut report).unwrap();
        if round.is_multiple_of(8) {
            reclaimer.handle(Clock.now(), Input::FullScan, &mut report).unwrap();
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn told_to_stop() -> Arc<AtomicBool> {
    let is_told = Arc::new(AtomicBool::new(false));
    let teller = Arc::clone(&is_told);
    std::thread::spawn(move || {
        harness::receive_line();
        teller.store(true, Relaxed);
    });
    is_told
}

fn open(directory: &str) -> Arc<PassHost> {
    PassHost::open(Path::new(directory), Some(GEOMETRY)).unwrap()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Record {
    About,
    Accepted,
    Refused,
    Cancelling,
    Returned,
    /// The token returned with an unexpected outcome.
    Wrong,
    Poisoned,
    /// The client has stopped submitting.
    Quiet,
}

const RECORDS: [Record; 8] = [
    Record::About,
    Record::Accepted,
    Record::Refused,
    Record::Cancelling,
    Record::Returned,
    Record::Wrong,
    Record::Poisoned,
    Record::Quiet,
];

/// The pipe to the ledger.
struct LedgerPipe(File);

impl LedgerPipe {
    /// Writes one record. It is smaller than `PIPE_BUF`, so the write is atomic.
    fn write(&mut self, record: Record, token: u64) {
        let mut bytes = [record as u8; 9];
        bytes[1..].copy_from_slice(&token.to_le_bytes());
        self.0.write_all(&bytes).unwrap();
    }
}

/// Submits tokens and collects their completions. On command it stops submitting, and keeps
/// collecting until it is killed.
fn client(words: &[&str]) {
    let [directory, name, first, seed] = words else { panic!("four words") };
    let host = open(directory);
    let options =
        ClientOptions { name: (*name).into(), no_worker_after: NEVER, ..ClientOptions::default() };
    let client = PassClient::join(&host, options).unwrap();
    let mut pipe = LedgerPipe(File::from(std::io::stdout().as_fd().try_clone_to_owned().unwrap()));
    let mut rng = Rng::with_seed(seed.parse().unwrap());
    let is_told = told_to_stop();
    let mut token: u64 = first.parse().unwrap();
    let mut is_quiet = false;
    loop {
        if is_told.load(Relaxed) {
            if !is_quiet {
                pipe.write(Record::Quiet, 0);
                is_quiet = true;
            }
        } else {
            for _ in 0..rng.u32(0..=client.room()) {
                let Expected { closure, args, is_low, is_cancelled, deadline } =
                    Expected::of(token);
                let mut pass = Pass::named(closure, args).tag(token).attempts(63);
                pass.deadline = deadline;
                let pass = if is_low { pass.low_priority() } else { pass };
                pipe.write(Record::About, token);
                match client.submit(&pass) {
                    Ok(id) => {
                        pipe.write(Record::Accepted, token);
                        if is_cancelled {
                            pipe.write(Record::Cancelling, token);
                            client.cancel(id);
                        }
                    }
                    Err(SubmitError::Busy(_)) => pipe.write(Record::Refused, token),
                    Err(error) => panic!("{error}"),
                }
                token += 1;
            }
        }
        if client.poll(|end| pipe.write(record(&end), end.tag)) == 0 {
            std::thread::yield_now();
        }
    }
}

fn record(end: &Completion<'_>) -> Record {
    match &end.outcome {
        PassOutcome::Poisoned => Record::Poisoned,
        outcome if Expected::of(end.tag).is(outcome) => Record::Returned,
        _ => Record::Wrong,
    }
}

/// The ledger's record of one token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Entry {
    is_accepted: bool,
    is_refused: bool,
    /// Whether the client was killed between "about" and "accepted".
    is_in_doubt: bool,
    returned: u32,
    /// How many times a client was killed right after it wrote "returned" for this token.
    returns_before_kill: u32,
    /// Whether the client was killed after it started to cancel the token, and before it received
    /// the completion.
    may_be_cancelled: bool,
}

/// The token history of all clients with one name.
#[derive(Debug, Default)]
struct Ledger {
    tokens: HashMap<u64, Entry>,
    /// The tokens that the current client has started to cancel.
    cancelling: Vec<u64>,
    last: Option<(Record, u64)>,
    wrong: u64,
    poisoned: u64,
    is_quiet: bool,
}

impl Ledger {
    fn note(&mut self, record: Record, token: u64) {
        if record == Record::Quiet {
            self.is_quiet = true;
            return;
        }
        self.last = Some((record, token));
        let entry = self.tokens.entry(token).or_default();
        match record {
            Record::About => entry.is_in_doubt = true,
            Record::Accepted => (entry.is_accepted, entry.is_in_doubt) = (true, false),
            Record::Refused => (entry.is_refused, entry.is_in_doubt) = (true, false),
            Record::Returned | Record::Wrong | Record::Poisoned => entry.returned += 1,
            Record::Cancelling => self.cancelling.push(token),
            Record::Quiet => {}
        }
        self.wrong += u64::from(record == Record::Wrong);
        self.poisoned += u64::from(record == Record::Poisoned);
    }

    /// Records that the client was killed.
    fn close(&mut self) {
        self.is_quiet = false;
        for token in self.cancelling.drain(..) {
            let entry = self.tokens.entry(token).or_default();
            entry.may_be_cancelled |= entry.returned == 0;
        }
        if let Some((Record::Returned | Record::Wrong | Record::Poisoned, token)) = self.last.take()
        {
            self.tokens.entry(token).or_default().returns_before_kill += 1;
        }
    }

    fn next_token(&self, client: usize) -> u64 {
        let first = (client as u64 + 1) << 48;
        let own = |token: &&u64| **token >> 48 == first >> 48;
        self.tokens.keys().filter(own).max().map_or(first, |last| last + 1)
    }

    /// Returns the tokens that violate the guarantees, and the number of repeated returns.
    fn audit(&self, client: usize) -> (Vec<(u64, Entry)>, u64) {
        let mut faults = Vec::new();
        let mut repeated = 0;
        for (&token, &entry) in &self.tokens {
            let least = u32::from(entry.is_accepted && !entry.may_be_cancelled);
            let most = u32::from(entry.is_accepted || entry.is_in_doubt);
            let is_right = token >> 48 == client as u64 + 1
                && entry.returned >= least
                && entry.returned <= most + entry.returns_before_kill;
            if !is_right {
                faults.push((token, entry));
            }
            repeated += u64::from(entry.returned.saturating_sub(1));
        }
        (faults, repeated)
    }
}

/// A process that is restarted whenever it exits.
struct SupervisedProcess {
    /// The process's id and stdin, while it can be signalled.
    running: Mutex<Option<(Pid, ChildStdin)>>,
    ledger: Mutex<Ledger>,
}

/// The state shared by the supervisors of all processes.
struct TortureRun {
    directory: PathBuf,
    seed: u64,
    is_over: AtomicBool,
    is_quiet: AtomicBool,
    /// Process exits that the test did not cause.
    unexpected: Mutex<Vec<String>>,
}

impl TortureRun {
    /// Restarts a process whenever it exits, until the test is over.
    fn supervise(&self, supervised: &SupervisedProcess, role: &str, index: usize) {
        let directory = self.directory.to_str().unwrap();
        for restart in 0_u64.. {
            if self.is_over.load(SeqCst) {
                return;
            }
            let seed = (self.seed ^ restart << 8 ^ index as u64).to_string();
            let first = supervised.ledger.lock().unwrap().next_token(index).to_string();
            let name = format!("client-{index}");
            let spin = if index.is_multiple_of(2) { "sleep" } else { "spin" };
            let mut command = match role {
                "client" => harness::command(role, &[directory, &name, &first, &seed]),
                "worker" => harness::command("tortured worker", &[directory, spin]),
                _ => harness::command(role, &[directory]),
            };
            let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
            let mut started = started.unwrap();
            let pid = Pid::from_raw(started.id() as i32);
            let (stdin, stdout) = (started.stdin.take().unwrap(), started.stdout.take().unwrap());
            *supervised.running.lock().unwrap() = Some((pid, stdin));
            // The order to stop may have been given while this process was starting.
            let stops = if role == "client" { &self.is_quiet } else { &self.is_over };
            if stops.load(SeqCst) {
                supervised.tell();
            }
            let mut records = BufReader::with_capacity(1 << 16, stdout);
            let mut bytes = [0; 9];
            loop {
                match records.read_exact(&mut bytes) {
                    Ok(()) => {}
                    Err(error) if error.kind() == ErrorKind::UnexpectedEof => break,
                    Err(error) => panic!("{error}"),
                }
                let token = u64::from_le_bytes(bytes[1..].try_into().unwrap());
                supervised.ledger.lock().unwrap().note(RECORDS[usize::from(bytes[0])], token);
            }
            // Clear the PID before reaping the process, so that a reused PID is never signalled.
            let mut running = supervised.running.lock().unwrap();
            *running = None;
            let status = waitpid(pid, None).unwrap();
            drop(running);
            supervised.ledger.lock().unwrap().close();
            let is_told = self.is_over.load(SeqCst) && status == WaitStatus::Exited(pid, 0);
            if status != WaitStatus::Signaled(pid, Signal::SIGKILL, false) && !is_told {
                self.unexpected.lock().unwrap().push(format!("{role} {index}: {status:?}"));
            }
        }
    }
}

impl SupervisedProcess {
    fn signal(&self, signal: Signal) -> bool {
        let running = self.running.lock().unwrap();
        running.as_ref().is_some_and(|(pid, _)| kill(*pid, signal).is_ok())
    }

    fn tell(&self) {
        if let Some((_, stdin)) = &mut *self.running.lock().unwrap() {
            // If the process has just exited, the restarted process gets the command instead.
            let _ = writeln!(stdin, "stop");
        }
    }
}

fn torture() {
    let seconds =
        std::env::var("MESHWORK_TORTURE_S").map_or(sized(2, 5), |text| text.parse().unwrap());
    let seed = std::env::var("MESHWORK_SEED")
        .map_or_else(|_| fastrand::u64(..), |text| text.parse().unwrap());
    println!("MESHWORK_SEED={seed} MESHWORK_TORTURE_S={seconds}");
    let scratch = tempfile::tempdir().unwrap();
    let host = open(scratch.path().to_str().unwrap());
    let run = Arc::new(TortureRun {
        directory: scratch.path().to_owned(),
        seed,
        is_over: AtomicBool::new(false),
        is_quiet: AtomicBool::new(false),
        unexpected: Mutex::default(),
    });
    let roles = [("client", CLIENTS), ("worker", WORKERS), ("reclaimer", RECLAIMERS)];
    let mut processes = Vec::new();
    let mut keepers: Vec<JoinHandle<()>> = Vec::new();
    for (role, index) in roles.iter().flat_map(|(role, many)| (0..*many).map(move |i| (*role, i))) {
        let supervised =
            Arc::new(SupervisedProcess { running: Mutex::new(None), ledger: Mutex::default() });
        processes.push(Arc::clone(&supervised));
        let run = Arc::clone(&run);
        keepers.push(std::thread::spawn(move || run.supervise(&supervised, role, index)));
    }
    let (kills, stops) = inject_faults(&processes, Duration::from_secs(seconds), seed);
    run.is_quiet.store(true, SeqCst);
    let clients = &processes[..CLIENTS];
    clients.iter().for_each(|supervised| supervised.tell());
    let begun = Instant::now();
    while !(clients.iter().all(|supervised| supervised.ledger.lock().unwrap().is_quiet)
        && is_empty(&host))
    {
        if begun.elapsed() > GRACE {
            println!("not empty after {GRACE:?}: {:#?}", slots(&host));
            break;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    run.is_over.store(true, SeqCst);
    processes[CLIENTS..].iter().for_each(|supervised| supervised.tell());
    for client in clients {
        client.signal(Signal::SIGKILL);
    }
    keepers.into_iter().for_each(|keeper| keeper.join().unwrap());
    report(&run, clients, &host, kills, stops);
}

/// Kills and stops random processes for `time`. Returns the numbers of kills and stops.
fn inject_faults(processes: &[Arc<SupervisedProcess>], time: Duration, seed: u64) -> (u64, u64) {
    let mut rng = Rng::with_seed(seed);
    let begun = Instant::now();
    let (mut kills, mut stops) = (0, 0);
    let mut stopped: Vec<(Instant, usize)> = Vec::new();
    while begun.elapsed() < time {
        std::thread::sleep(Duration::from_micros(rng.u64(500..6_000)));
        let now = Instant::now();
        stopped.retain(|(until, index)| {
            if *until > now {
                return true;
            }
            processes[*index].signal(Signal::SIGCONT);
            false
        });
        let index = rng.usize(..processes.len());
        if rng.u8(..4) == 0 {
            let until = now + Duration::from_micros(rng.u64(1_000..60_000));
            if processes[index].signal(Signal::SIGSTOP) {
                stopped.push((until, index));
                stops += 1;
            }
        } else if processes[index].signal(Signal::SIGKILL) {
            kills += 1;
        }
    }
    for supervised in processes {
        supervised.signal(Signal::SIGCONT);
    }
    (kills, stops)
}

fn slots(host: &PassHost) -> Vec<(u32, SlotWord)> {
    let ring = host.ring();
    (0..ring.layout().slot_count())
        .map(|slot| (slot, ring.word(slot)))
        .filter(|(_, word)| word.state() != Some(SlotState::Free))
        .collect()
}

fn is_empty(host: &PassHost) -> bool {
    slots(host).is_empty()
}

fn report(
    run: &TortureRun,
    clients: &[Arc<SupervisedProcess>],
    host: &PassHost,
    kills: u64,
    stops: u64,
) {
    let (mut submitted, mut returned, mut in_doubt, mut refused) = (0, 0, 0, 0);
    let mut cancelled = 0;
    let (mut wrong, mut poisoned, mut repeats, mut faults) = (0, 0, 0, Vec::new());
    for (index, supervised) in clients.iter().enumerate() {
        let ledger = supervised.ledger.lock().unwrap();
        let (faulty, repeated) = ledger.audit(index);
        faults.extend(faulty.into_iter().map(|fault| (index, fault)));
        repeats += repeated;
        wrong += ledger.wrong;
        poisoned += ledger.poisoned;
        for entry in ledger.tokens.values() {
            // If a token returned, it must have been submitted, even if its client was killed
            // before it wrote "accepted".
            let is_ended = entry.returned > 0 || entry.may_be_cancelled;
            submitted += u64::from(entry.is_accepted || entry.is_in_doubt && is_ended);
            returned += u64::from(is_ended);
            cancelled += u64::from(entry.returned == 0 && entry.may_be_cancelled);
            in_doubt += u64::from(entry.is_in_doubt);
            refused += u64::from(entry.is_refused);
        }
    }
    let header = host.ring().header();
    println!(
        "submitted {submitted} returned {returned} (in doubt {in_doubt}, refused {refused}, \
         taken back by a client that was killed {cancelled}); \
         kills {kills} stops {stops}; requeued {} adopted {} poisoned {poisoned}; \
         told again to a successor {repeats}, duplicates and lost {}, wrong {wrong}",
        header.requeued.load(SeqCst),
        header.adopted.load(SeqCst),
        faults.len(),
    );
    let unexpected = run.unexpected.lock().unwrap();
    assert!(unexpected.is_empty(), "{unexpected:#?}");
    faults.truncate(20);
    assert!(faults.is_empty(), "{faults:#x?}");
    assert_eq!((submitted, wrong, poisoned), (returned, 0, 0));
    assert!(is_empty(host), "{:#?}", slots(host));
}
