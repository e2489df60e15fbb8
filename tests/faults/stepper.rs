//! Kills a process at every instruction boundary of every operation on the shared memory of passes.
//!
//! A victim process stops itself, runs one operation of the production code, and signals itself.
//! The test single-steps it and kills it after `k` machine instructions, for every `k` or for a
//! sample (see `kills_max`). After each kill the survivors recover, and the test checks that:
//!
//! - each pass of the victim was either never accepted, or runs and is delivered exactly once to a
//!   client with the victim's name; if the victim was collecting a pass, its memory slot is freed
//!   only after the victim has received the outcome;
//! - each pass of the survivors is delivered exactly once, with the right result;
//! - no worker or client row in the shared memory is leaked, and the ring buffers still work for
//!   three more laps.
//!
//! A system call counts as one step, because the kernel completes it as a whole. Single-stepping to
//! each `k` would be slow, so the test records the steps of one victim. Later victims run at full
//! speed to a breakpoint shortly before instruction `k`, at an address that the recorded victim
//! reached only once or a few times. A victim that does not arrive at the recorded position is
//! single-stepped from the start.
#![allow(clippy::zombie_processes, reason = "they are awaited by their number, with their status")]

use std::collections::{BTreeMap, HashMap};
use std::ffi::c_void;
use std::io::{PipeReader, Read};
use std::mem::ManuallyDrop;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use meshwork_actors::passes::client::pass::{Completion, Pass, PassOutcome};
use meshwork_actors::passes::client::{ClientOptions, PassClient};
use meshwork_actors::passes::directory::host::PassHost;
use meshwork_actors::passes::directory::recovery::{ReclaimReport, Reclaimer, ReclaimerOptions};
use meshwork_actors::passes::memory::bytes::ClaimedCall;
use meshwork_actors::passes::memory::parking::wait;
use meshwork_actors::passes::memory::seat::WorkerSeat;
use meshwork_actors::passes::worker::registry::PassRegistry;
use meshwork_actors::passes::worker::thread::Worker;
use meshwork_actors::runtime::clock::Clock;
use meshwork_protocol::passes::frame::{ReplyDescriptor, ReplyStatus};
use meshwork_protocol::passes::layout::Geometry;
use meshwork_protocol::passes::recovery::Input;
use meshwork_protocol::passes::{ClosureId, WorkerIndex};
use meshwork_test_support::harness::{self, Named, Role};
use meshwork_test_support::sized;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::personality::{self, Persona};
use nix::sys::ptrace;
use nix::sys::signal::{Signal, kill, raise};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::transfers;

const GEOMETRY: Geometry =
    Geometry { clients: 2, slots_per_client: 64, workers: 64, payload_bytes: 4_096 };

/// The number of passes that must still run after a kill. It is enough to wrap around a ring buffer
/// three times.
const PASSES_AFTER_KILL: u64 = 3 * 256;

/// An upper bound on the number of instructions in any operation.
const STEPS_MAX: usize = 200_000;

/// The first tag of the passes that the victim submits or collects.
const FIRST_VICTIM_TAG: u64 = 1_000;

pub(crate) const TESTS: &[Named<fn()>] = &[
    ("passes_survive_a_kill_at_any_instruction_of_submitting_a_pass", || run(&SUBMIT)),
    ("passes_survive_a_kill_at_any_instruction_of_submitting_to_a_sleeping_worker", || {
        run(&SUBMIT_LONG);
    }),
    ("passes_survive_a_kill_at_any_instruction_of_submitting_several_passes", || {
        run(&SUBMIT_TOGETHER);
    }),
    ("passes_survive_a_kill_at_any_instruction_of_cancelling_a_pass", || run(&CANCEL)),
    ("passes_survive_a_kill_at_any_instruction_of_running_a_pass", || run(&COMPLETE)),
    ("passes_survive_a_kill_at_any_instruction_of_a_worker_going_to_sleep", || run(&SLEEP)),
    ("passes_survive_a_kill_at_any_instruction_of_collecting_several_results", || run(&COLLECT)),
    ("passes_survive_a_kill_at_any_instruction_of_recovering_a_crashed_worker", || run(&RECOVER)),
    ("passes_survive_a_kill_at_any_instruction_of_joining_as_a_worker", || run(&JOIN_WORKER)),
    ("passes_survive_a_kill_at_any_instruction_of_leaving_as_a_worker", || run(&LEAVE_WORKER)),
    ("passes_survive_a_kill_at_any_instruction_of_leaving_as_a_client", || run(&LEAVE_CLIENT)),
    ("passes_survive_a_kill_at_any_instruction_of_collecting_a_single_result", || {
        run(&COLLECT_ALONE);
    }),
    ("passes_survive_a_kill_at_any_instruction_of_reporting_progress", || run(&REPORT)),
];

/// Tests that only `./tests/run --full` runs. Without that run's compiler optimisations, the tests
/// have too many instructions to single-step.
pub(crate) const LONG_TESTS: &[Named<fn()>] = &[
    ("passes_survive_a_kill_at_any_instruction_of_a_full_recovery_scan", || run(&FULL_SCAN)),
    ("passes_survive_a_kill_at_any_instruction_of_joining_as_a_client", || run(&JOIN_CLIENT)),
    ("passes_survive_a_kill_at_any_instruction_of_evicting_a_dead_client", || run(&EVICT)),
    ("a_pass_causes_no_extra_cache_line_transfers_or_locked_instructions", lines_of_a_pass),
];

pub(crate) const ROLES: &[Named<Role>] = &[
    ("victim", victim),
    ("both sides", |words: &[&str]| transfers::play(words[0].as_ref(), words[1].parse().unwrap())),
];

/// Checks the number of cache-line transfers and locked instructions per pass.
///
/// Four cache lines move to the worker and back. Two belong to the pass's memory slot. One holds
/// the ring buffer hints of 8 passes, and one holds the completions of one iteration. If only one
/// pass is in flight, that pass has the line of hints to itself, and needs no line of completions.
fn lines_of_a_pass() {
    let cases = [("512", 4.25..=4.5, 2.5), ("1", 6.0..=6.0, 5.2)];
    std::thread::scope(|scope| {
        for ((depth, transfers, locked_client), cpu) in
            cases.into_iter().zip(cpus().into_iter().cycle())
        {
            scope.spawn(move || {
                pin_to(cpu);
                let directory = tempfile::tempdir().unwrap();
                let words = [directory.path().to_str().unwrap(), depth];
                let counts = transfers::count(&mut harness::command("both sides", &words));
                println!("{depth} in flight: {counts:?}");
                assert!(transfers.contains(&counts.transfers));
                assert!((2.0..=locked_client).contains(&counts.locked_client));
                assert!((3.0..=3.2).contains(&counts.locked_worker));
            });
        }
    });
}

/// Returns the CPUs that this thread may run on.
fn cpus() -> Vec<usize> {
    let allowed = sched_getaffinity(Pid::from_raw(0)).unwrap();
    (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu).unwrap()).collect()
}

/// Pins this thread, and the processes that it starts, to one CPU.
///
/// A tracer and its tracee take turns at every step. That is several times faster on one CPU than
/// if each has to wake the other's CPU.
fn pin_to(cpu: usize) {
    let mut one = CpuSet::new();
    one.set(cpu).unwrap();
    sched_setaffinity(Pid::from_raw(0), &one).unwrap();
}

struct Operation {
    name: &'static str,
    /// Sets up the pass memory before the victim starts.
    prepare: fn(&mut Fixture),
    /// Runs in the victim: joins the host, and returns the operation to single-step.
    victim: fn(&Arc<PassHost>) -> Box<dyn FnOnce()>,
    /// `must` has the tags of the victim's passes that have to be delivered. `may` has the tags of
    /// those whose delivery is optional.
    must: &'static [u64],
    may: &'static [u64],
}

fn echo() -> ClosureId {
    ClosureId::of_name("echo")
}

fn pass(tag: u64) -> Pass<'static> {
    Pass::new(echo(), tag.to_le_bytes().to_vec()).tag(tag)
}

fn named(name: &str) -> ClientOptions {
    ClientOptions { name: name.into(), ..ClientOptions::default() }
}

const SUBMIT: Operation = Operation {
    name: "submit",
    prepare: |fixture| fixture.submit(4),
    victim: |host| {
        let client = ManuallyDrop::new(PassClient::join(host, named("victim")).unwrap());
        let pass = ManuallyDrop::new(pass(FIRST_VICTIM_TAG));
        Box::new(move || std::mem::forget(client.submit(&pass)))
    },
    must: &[],
    may: &[FIRST_VICTIM_TAG],
};

const SUBMIT_LONG: Operation = Operation {
    name: "submit, to a sleeper",
    prepare: |fixture| {
        fixture.submit(4);
        fixture.seat.ring().fall_asleep(fixture.seat.index());
    },
    victim: |host| {
        let client = ManuallyDrop::new(PassClient::join(host, named("victim")).unwrap());
        let mut args = FIRST_VICTIM_TAG.to_le_bytes().to_vec();
        args.resize(1_000, 7);
        let pass = ManuallyDrop::new(Pass::new(echo(), args).tag(FIRST_VICTIM_TAG).low_priority());
        Box::new(move || std::mem::forget(client.submit(&pass)))
    },
    must: &[],
    may: &[FIRST_VICTIM_TAG],
};

/// After a kill, any subset of the three passes might have been submitted, because the call has not
/// returned.
const SUBMIT_TOGETHER: Operation = Operation {
    name: "submit three together",
    prepare: |fixture| fixture.submit(4),
    victim: |host| {
        let client = ManuallyDrop::new(PassClient::join(host, named("victim")).unwrap());
        let passes = ManuallyDrop::new([0, 1, 2].map(|tag| pass(FIRST_VICTIM_TAG + tag)));
        Box::new(move || client.prepare_all(&*passes).unwrap().submit())
    },
    must: &[],
    may: &[FIRST_VICTIM_TAG, FIRST_VICTIM_TAG + 1, FIRST_VICTIM_TAG + 2],
};

const CANCEL: Operation = Operation {
    name: "cancel",
    prepare: |fixture| fixture.submit(4),
    victim: |host| {
        let client = ManuallyDrop::new(PassClient::join(host, named("victim")).unwrap());
        let id = client.submit(&pass(FIRST_VICTIM_TAG)).unwrap();
        Box::new(move || assert!(client.cancel(id)))
    },
    must: &[],
    may: &[FIRST_VICTIM_TAG],
};

const COMPLETE: Operation = Operation {
    name: "claim, run, complete",
    prepare: |fixture| {
        fixture.submit(4);
        // Mark the client as sleeping, so that the victim has to wake it.
        fixture.host.ring().client(fixture.client.index()).sleeping().store(1, SeqCst);
    },
    victim: |host| {
        let mut seat = ManuallyDrop::new(host.join_worker("victim").unwrap());
        Box::new(move || complete(seat.claim(|id| id == echo()).unwrap()))
    },
    must: &[],
    may: &[],
};

const SLEEP: Operation = Operation {
    name: "fall asleep, look, wait, wake up",
    prepare: |_| {},
    victim: |host| {
        let ring = Arc::clone(host.ring());
        let mut seat = ManuallyDrop::new(host.join_worker("victim").unwrap());
        Box::new(move || {
            let row = ring.worker(seat.index());
            ring.fall_asleep(seat.index());
            if seat.claim(|_| true).is_none() && seat.scan(|_| true).is_none() {
                wait(row.wake_word(), 0, Duration::from_micros(1));
            }
            ring.wake_up(seat.index());
        })
    },
    must: &[],
    may: &[],
};

const COLLECT: Operation = Operation {
    name: "collect",
    prepare: |fixture| {
        fixture.leave("victim", 3, 0);
        fixture.submit(4);
    },
    victim: |host| {
        let client = ManuallyDrop::new(PassClient::join(host, named("victim")).unwrap());
        Box::new(move || {
            client.poll(|end| {
                // Report the tag to the test before the pass's memory slot is freed.
                let _ = nix::unistd::write(std::io::stdout(), &end.tag.to_le_bytes());
            });
        })
    },
    must: &[],
    may: &[FIRST_VICTIM_TAG, FIRST_VICTIM_TAG + 1, FIRST_VICTIM_TAG + 2],
};

const COLLECT_ALONE: Operation = Operation {
    name: "collect a lone pass",
    prepare: |fixture| fixture.leave("victim", 1, 0),
    may: &[FIRST_VICTIM_TAG],
    ..COLLECT
};

const REPORT: Operation = Operation {
    name: "run a closure that reports progress",
    prepare: |fixture| fixture.submit(4),
    victim: |host| {
        let registry = PassRegistry::new();
        let echo = registry.register_writing("echo", |call, reply| {
            call.progress(1, 2, "half");
            reply.write(call.args);
            Ok::<_, String>(())
        });
        let mut worker = ManuallyDrop::new(Worker::join(host, registry, "victim").unwrap());
        // Run one pass before single-stepping begins, because the first pass also reads the
        // registry.
        assert!(echo.is_ok() && worker.run_next(|| {}));
        Box::new(move || assert!(worker.run_next(|| {})))
    },
    must: &[],
    may: &[],
};

const RECOVER: Operation = Operation {
    name: "recover a worker",
    prepare: simulate_worker_crash,
    victim: |host| {
        let reclaimer = ManuallyDrop::new(Reclaimer::new(host, ReclaimerOptions::default()));
        let mut report = ManuallyDrop::new(ReclaimReport::default());
        // The crashed worker has index 1, because the surviving worker has index 0.
        Box::new(move || reclaimer.probe_worker(WorkerIndex(1), &mut report).unwrap())
    },
    must: &[],
    may: &[],
};

const FULL_SCAN: Operation = Operation {
    name: "scan fully",
    prepare: |fixture| {
        fixture.leave("victim", 1, 1);
        simulate_worker_crash(fixture);
    },
    victim: |host| {
        let mut reclaimer = ManuallyDrop::new(Reclaimer::new(host, ReclaimerOptions::default()));
        let mut report = ManuallyDrop::new(ReclaimReport::default());
        let now = Clock.now();
        Box::new(move || reclaimer.handle(now, Input::FullScan, &mut report).unwrap())
    },
    must: &[FIRST_VICTIM_TAG, FIRST_VICTIM_TAG + 1],
    may: &[],
};

const JOIN_WORKER: Operation = Operation {
    name: "join as worker, in a dead one's row",
    prepare: simulate_worker_crash,
    victim: |host| {
        let host = Arc::clone(host);
        Box::new(move || std::mem::forget(host.join_worker("victim")))
    },
    must: &[],
    may: &[],
};

const LEAVE_WORKER: Operation = Operation {
    name: "leave as worker",
    prepare: |fixture| fixture.submit(4),
    victim: |host| {
        let (host, seat) = (Arc::clone(host), host.join_worker("victim").unwrap());
        Box::new(move || host.leave_worker(seat))
    },
    must: &[],
    may: &[],
};

const JOIN_CLIENT: Operation = Operation {
    name: "join as client, after one of the name",
    prepare: |fixture| {
        fixture.leave("victim", 1, 1);
        fixture.submit(4);
    },
    victim: |host| {
        let host = Arc::clone(host);
        Box::new(move || std::mem::forget(PassClient::join(&host, named("victim"))))
    },
    must: &[FIRST_VICTIM_TAG, FIRST_VICTIM_TAG + 1],
    may: &[],
};

/// Every client row in the shared memory is in use, so the victim evicts a dead client with a
/// different name.
const EVICT: Operation = Operation {
    name: "join as client, in the row of one of another name",
    prepare: |fixture| {
        // Leave no waiting pass. The search for such a pass's hint uses a randomly seeded hash, so
        // the instructions would differ in each run. The client is unnamed, because otherwise every
        // round would log its dropped results.
        fixture.leave("", 3, 0);
        fixture.submit(4);
    },
    victim: JOIN_CLIENT.victim,
    must: &[],
    may: &[],
};

const LEAVE_CLIENT: Operation = Operation {
    name: "leave as client, with passes in flight",
    prepare: |fixture| {
        fixture.leave("victim", 1, 1);
        fixture.submit(4);
    },
    victim: |host| {
        let leaving = PassClient::join(host, named("victim")).unwrap();
        Box::new(move || drop(leaving))
    },
    must: &[FIRST_VICTIM_TAG, FIRST_VICTIM_TAG + 1],
    may: &[],
};

/// Simulates a worker that dies after finishing one pass, while it holds several passes with
/// attempts left and one on its last attempt.
fn simulate_worker_crash(fixture: &mut Fixture) {
    fixture.submit(4);
    let last_try = pass(fixture.take_tag()).attempts(1);
    fixture.client.submit(&last_try).unwrap();
    fixture.poisoned_at_most = 1;
    let mut seat = fixture.host.join_worker("dead").unwrap();
    assert_eq!(seat.index(), WorkerIndex(1));
    complete(seat.claim(|_| true).unwrap());
    while seat.claim(|_| true).is_some() {}
}

fn complete(mut call: ClaimedCall<'_>) {
    let (args, mut reply) = call.parts();
    reply.write(args);
    let bytes = args.len() as u32;
    call.complete(ReplyDescriptor { status: ReplyStatus::Returned, bytes, cut: false });
}

fn victim(words: &[&str]) {
    let [directory, index] = words else { panic!("a directory and an operation") };
    let operation = OPERATIONS[index.parse::<usize>().unwrap()];
    let host = PassHost::open(Path::new(directory), None).unwrap();
    let operate = (operation.victim)(&host);
    ptrace::traceme().unwrap();
    raise(Signal::SIGSTOP).unwrap();
    operate();
    raise(Signal::SIGUSR1).unwrap();
}

const OPERATIONS: [&Operation; 16] = [
    &SUBMIT,
    &SUBMIT_LONG,
    &SUBMIT_TOGETHER,
    &CANCEL,
    &COMPLETE,
    &SLEEP,
    &COLLECT,
    &COLLECT_ALONE,
    &REPORT,
    &RECOVER,
    &FULL_SCAN,
    &JOIN_WORKER,
    &LEAVE_WORKER,
    &JOIN_CLIENT,
    &EVICT,
    &LEAVE_CLIENT,
];

/// The surviving worker and client, and the expected results.
struct Fixture {
    directory: tempfile::TempDir,
    host: Arc<PassHost>,
    seat: WorkerSeat,
    client: PassClient,
    next_tag: u64,
    /// Passes of the surviving client that are in flight.
    submitted: Vec<u64>,
    poisoned_at_most: usize,
    /// For each combination of the memory slots' states, how many killed victims left it behind.
    left: BTreeMap<String, u64>,
    faults: Vec<String>,
    boundaries: usize,
    astray: usize,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let host = PassHost::open(directory.path(), Some(GEOMETRY)).unwrap();
        let seat = host.join_worker("survivor").unwrap();
        let row = host.ring().closure_row(echo(), "echo").unwrap();
        seat.row().runs[usize::from(row) / 64].store(1 << (row % 64), Relaxed);
        let client = PassClient::join(&host, named("survivor")).unwrap();
        Self {
            directory,
            host,
            seat,
            client,
            next_tag: 0,
            submitted: Vec::new(),
            poisoned_at_most: 0,
            left: BTreeMap::new(),
            faults: Vec::new(),
            boundaries: 0,
            astray: 0,
        }
    }

    fn take_tag(&mut self) -> u64 {
        let tag = self.next_tag;
        self.next_tag = (self.next_tag + 1) % FIRST_VICTIM_TAG;
        self.submitted.push(tag);
        tag
    }

    fn submit(&mut self, count: usize) {
        for index in 0..count {
            let pass = pass(self.take_tag());
            let pass = if index.is_multiple_of(2) { pass } else { pass.low_priority() };
            self.client.submit(&pass).unwrap();
        }
    }

    /// Simulates a client that dies and leaves `done` finished passes and `waiting` queued ones.
    fn leave(&mut self, name: &str, done: u64, waiting: u64) {
        let client = PassClient::join(&self.host, named(name)).unwrap();
        for tag in 0..done {
            client.submit(&pass(FIRST_VICTIM_TAG + tag)).unwrap();
        }
        self.run_all();
        for tag in done..done + waiting {
            client.submit(&pass(FIRST_VICTIM_TAG + tag)).unwrap();
        }
    }

    /// Runs all ready passes on the surviving worker, and returns their number.
    fn run_all(&mut self) -> usize {
        let slots = self.host.ring().layout().slot_count() as usize;
        let mut ran = 0;
        while let Some(call) = self.seat.claim(|_| true) {
            complete(call);
            ran += 1;
            assert!(ran <= slots, "the rings never end");
        }
        while let Some(call) = self.seat.scan(|_| true) {
            complete(call);
            ran += 1;
            assert!(ran <= slots, "the slots never end");
        }
        ran
    }

    /// Starts a victim, calls `advance` with it, and kills it. Returns the result of `advance`, and
    /// the tags that the victim has reported.
    fn with_victim<R>(
        &self,
        operation: &Operation,
        advance: impl FnOnce(Pid) -> R,
    ) -> (R, Vec<u64>) {
        let index = OPERATIONS.iter().position(|known| known.name == operation.name).unwrap();
        let directory = self.directory.path().to_str().unwrap();
        let (told, teller) = std::io::pipe().unwrap();
        let mut command = harness::command("victim", &[directory, &index.to_string()]);
        let started = command.stdin(Stdio::null()).stdout(teller).spawn().unwrap();
        // Close the command's copy of the pipe's write end.
        drop(command);
        let pid = Pid::from_raw(started.id() as i32);
        let status = waitpid(pid, None).unwrap();
        assert_eq!(status, WaitStatus::Stopped(pid, Signal::SIGSTOP), "{}", operation.name);
        let advanced = advance(pid);
        kill(pid, Signal::SIGKILL).unwrap();
        waitpid(pid, None).unwrap();
        (advanced, tags(told))
    }

    fn states(&self) -> String {
        let ring = self.host.ring();
        let mut counts = [0; 4];
        for slot in 0..ring.layout().slot_count() {
            counts[ring.word(slot).state().unwrap() as usize] += 1;
        }
        let [_, ready, claimed, done] = counts;
        format!("{ready} READY, {claimed} CLAIMED, {done} DONE")
    }

    fn fault(&mut self, k: usize, what: &str) {
        self.faults.push(format!("killed after {k}: {what}"));
    }

    /// Runs and kills one victim, recovers, and checks the pass memory.
    fn try_victim<R>(
        &mut self,
        operation: &Operation,
        k: usize,
        advance: impl FnOnce(Pid) -> R,
    ) -> R {
        self.poisoned_at_most = 0;
        (operation.prepare)(self);
        let (advanced, told) = self.with_victim(operation, advance);
        *self.left.entry(self.states()).or_default() += 1;
        let mut report = ReclaimReport::default();
        let mut reclaimer = Reclaimer::new(&self.host, ReclaimerOptions::default());
        reclaimer.handle(Clock.now(), Input::FullScan, &mut report).unwrap();
        self.run_all();
        self.check_survivor(k);
        self.check_victim(operation, k, &told);
        self.check_rows(k);
        self.check_ring(k);
        advanced
    }

    fn check_survivor(&mut self, k: usize) {
        let mut expected = std::mem::take(&mut self.submitted);
        let mut ends = Vec::new();
        for _ in 0..4 {
            self.client.poll(|end| ends.push(end.into_owned()));
        }
        let mut poisoned = 0;
        for end in ends {
            match expected.iter().position(|tag| *tag == end.tag) {
                Some(at) => drop(expected.swap_remove(at)),
                None => self.fault(k, &format!("a survivor's pass came twice: {end:?}")),
            }
            poisoned += usize::from(end.outcome == PassOutcome::Poisoned);
            if end.outcome != PassOutcome::Poisoned && !is_right(&end) {
                self.fault(k, &format!("a wrong result: {end:?}"));
            }
        }
        if !expected.is_empty() {
            self.fault(k, &format!("lost of the survivor's: {expected:?}"));
        }
        if poisoned > self.poisoned_at_most {
            self.fault(k, &format!("{poisoned} poisoned"));
        }
    }

    fn check_victim(&mut self, operation: &Operation, k: usize, told: &[u64]) {
        let successor = PassClient::join(&self.host, named("victim")).unwrap();
        let mut came = Vec::new();
        for _ in 0..4 {
            successor.poll(|end| came.push(end.into_owned()));
        }
        let mut tags: Vec<u64> = came.iter().map(|end| end.tag).collect();
        tags.sort_unstable();
        if tags.windows(2).any(|two| two[0] == two[1]) || !came.iter().all(is_right) {
            self.fault(k, &format!("the victim's passes came twice or wrong: {came:?}"));
        }
        let is_known = |tag: &u64| operation.must.contains(tag) || operation.may.contains(tag);
        if !tags.iter().all(is_known) || !operation.must.iter().all(|tag| tags.contains(tag)) {
            self.fault(k, &format!("lost or strange: the victim's successor was told {tags:?}"));
        }
        if operation.name.starts_with("collect") {
            for tag in operation.may {
                if !tags.contains(tag) && !told.contains(tag) {
                    self.fault(k, &format!("lost: {tag} was told to nobody"));
                }
            }
        }
    }

    fn check_rows(&mut self, k: usize) {
        let ring = self.host.ring();
        let workers = ring.workers().iter().map(|row| &row.holder);
        let clients = ring.clients().iter().map(|row| &row.holder);
        let held = workers.chain(clients).filter(|holder| holder.epoch.load(SeqCst) % 2 == 1);
        let held = held.count();
        if held != 2 {
            self.fault(k, &format!("{held} rows are held, by two survivors"));
        }
    }

    fn check_ring(&mut self, k: usize) {
        for round in 0..PASSES_AFTER_KILL {
            let pass = pass(round);
            let pass = if round.is_multiple_of(3) { pass.low_priority() } else { pass };
            if self.client.submit(&pass).is_err() {
                return self.fault(k, "wedged: no room");
            }
            match self.seat.claim(|_| true) {
                Some(call) => complete(call),
                None => return self.fault(k, "wedged: no hint"),
            }
            if self.client.poll(|end| assert_eq!(end.tag, round)) != 1 {
                return self.fault(k, "wedged: no reply");
            }
        }
    }
}

fn is_right(end: &Completion<'_>) -> bool {
    match &end.outcome {
        PassOutcome::Returned(bytes) => bytes.starts_with(&end.tag.to_le_bytes()),
        _ => false,
    }
}

fn tags(mut told: PipeReader) -> Vec<u64> {
    let mut bytes = Vec::new();
    told.read_to_end(&mut bytes).unwrap();
    bytes.as_chunks::<8>().0.iter().map(|tag| u64::from_le_bytes(*tag)).collect()
}

/// The instructions of one run of an operation.
struct Trace {
    /// The victim's instruction pointer after each number of steps.
    at: Vec<u64>,
    /// For each step, the breakpoint from which that step is reached fastest. Each entry has the
    /// breakpoint's step number, and how many times its instruction has been reached by then.
    anchors: Vec<(usize, usize)>,
}

/// How many victims are allowed to diverge from the recorded path before one is single-stepped from
/// the start. Randomly seeded hashing causes such divergence.
const TRIES: usize = 4;

/// The cost of running to a breakpoint, in single steps.
const HIT_COST: usize = 4;

impl Trace {
    fn record(pid: Pid) -> Self {
        let start = position(pid);
        let (mut at, mut anchors) = (vec![start], vec![(0, 0)]);
        let mut visits: HashMap<u64, usize> = HashMap::new();
        let mut cost = 0;
        while step(pid) {
            let here = position(pid);
            at.push(here);
            let k = at.len() - 1;
            assert!(k < STEPS_MAX, "the operation has no end");
            let hits = visits.entry(here).or_default();
            *hits += 1;
            cost += 1;
            // Never choose the first instruction for a breakpoint, because it would fire
            // immediately.
            if here != start && *hits * HIT_COST < cost {
                cost = *hits * HIT_COST;
                anchors.push((k, *hits));
            } else {
                anchors.push(anchors[k - 1]);
            }
        }
        Self { at, anchors }
    }

    /// Advances a victim by `k` steps: at full speed to a rarely executed instruction, and from
    /// there by single-stepping. Returns `false` if it diverged from the recorded path.
    fn go_to(&self, pid: Pid, k: usize) -> bool {
        let (anchor, hits) = self.anchors[k];
        for hit in 0..hits {
            let address = self.at[anchor] as *mut c_void;
            let instruction = ptrace::read(pid, address).unwrap();
            if hit > 0 && !step(pid) {
                return false;
            }
            ptrace::write(pid, address, instruction & !0xff | BREAKPOINT).unwrap();
            ptrace::cont(pid, None).unwrap();
            if waitpid(pid, None).unwrap() != WaitStatus::Stopped(pid, Signal::SIGTRAP) {
                return false;
            }
            ptrace::write(pid, address, instruction).unwrap();
            let mut registers = ptrace::getregs(pid).unwrap();
            registers.rip = self.at[anchor];
            ptrace::setregs(pid, registers).unwrap();
        }
        (anchor..k).all(|_| step(pid)) && position(pid) == self.at[k]
    }
}

/// The opcode of the x86 breakpoint instruction, `int3`.
const BREAKPOINT: i64 = 0xcc;

/// Executes one instruction of the victim. Returns `false` if the operation has finished.
fn step(pid: Pid) -> bool {
    loop {
        ptrace::step(pid, None).unwrap();
        match waitpid(pid, None).unwrap() {
            WaitStatus::Stopped(_, Signal::SIGTRAP) => return true,
            WaitStatus::Stopped(_, Signal::SIGUSR1) => return false,
            // An outside process has paused or resumed the test. If the instruction had already
            // run, the check of the victim's final position detects that.
            WaitStatus::Stopped(_, Signal::SIGSTOP | Signal::SIGCONT) => {}
            other => panic!("{other:?}"),
        }
    }
}

fn position(pid: Pid) -> u64 {
    ptrace::getregs(pid).unwrap().rip
}

/// Single-steps through an operation, splitting the kills among all CPUs. Each CPU uses its own
/// directory.
fn run(operation: &'static Operation) {
    let cpus = cpus();
    let shares = cpus.len();
    let threads: Vec<_> = (0..)
        .zip(cpus)
        .map(|(share, cpu)| std::thread::spawn(move || step_through(operation, share, shares, cpu)))
        .collect();
    let fixtures: Vec<_> = threads.into_iter().map(|one| one.join().unwrap()).collect();
    let boundaries: usize = fixtures.iter().map(|fixture| fixture.boundaries).sum();
    let astray: usize = fixtures.iter().map(|fixture| fixture.astray).sum();
    let mut left: BTreeMap<&str, u64> = BTreeMap::new();
    for (states, times) in fixtures.iter().flat_map(|fixture| &fixture.left) {
        *left.entry(states).or_default() += times;
    }
    let faults: Vec<_> = fixtures.iter().flat_map(|fixture| &fixture.faults).collect();
    let count = |word: &str| faults.iter().filter(|fault| fault.contains(word)).count();
    println!(
        "{}: {boundaries} boundaries ({astray} stepped to from the start), lost {}, wedged {}, \
         other faults {}; left by the victim {left:?}",
        operation.name,
        count("lost"),
        count("wedged"),
        faults.len() - count("lost") - count("wedged"),
    );
    assert!(faults.is_empty(), "{:#?}", &faults[..faults.len().min(20)]);
}

/// Returns the maximum number of kills per operation. If an operation has more instructions, each
/// run takes a new random sample.
fn kills_max() -> usize {
    std::env::var("MESHWORK_KILLS").map_or(sized(100, 3_000), |it| it.parse().unwrap())
}

/// Kills victims at this thread's share of the instructions: every `shares`-th one, starting at
/// `share`.
fn step_through(operation: &Operation, share: usize, shares: usize, cpu: usize) -> Fixture {
    pin_to(cpu);
    // Disable address randomisation. Victims inherit the setting, so their instructions are all at
    // the same addresses.
    personality::set(personality::get().unwrap() | Persona::ADDR_NO_RANDOMIZE).unwrap();
    let mut fixture = Fixture::new();
    let trace = fixture.try_victim(operation, 0, Trace::record);
    let most = kills_max();
    let mut steps =
        fastrand::choose_multiple((share..trace.at.len()).step_by(shares), most.div_ceil(shares));
    steps.sort_unstable();
    for k in steps {
        fixture.boundaries += 1;
        let arrived =
            (0..TRIES).any(|_| fixture.try_victim(operation, k, |pid| trace.go_to(pid, k)));
        if !arrived {
            // Fall back to single-stepping `k` instructions, on whichever path the victim takes.
            fixture.astray += 1;
            fixture.try_victim(operation, k, |pid| (0..k).all(|_| step(pid)));
        }
    }
    fixture
}
