//! Counts the machine-independent costs of a pass: cache line transfers and locked instructions.
//!
//! One single-stepped process alternates between the production code of the two sides, client and
//! worker. Every access to the pass file is decoded, including prefetches. An access counts as a
//! transfer if the other side touched that cache line last. The first access to a line also counts.
//! A read of a line that both sides already share does not count.
//!
//! In each iteration, the worker runs 16 passes, and the client collects and submits as many as it
//! can. A side that finds no work polls once. Concurrent sides would also poll in the middle of
//! each other's passes. Those polls depend on the machine's speed and are not counted.

use std::collections::HashMap;
use std::ffi::c_void;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use iced_x86::{
    Decoder, DecoderOptions, Instruction, InstructionInfoFactory, Mnemonic, OpAccess, OpKind,
    Register,
};
use meshwork_actors::passes::client::pass::{Pass, PassOutcome};
use meshwork_actors::passes::client::{ClientOptions, PassClient};
use meshwork_actors::passes::directory::host::PassHost;
use meshwork_actors::passes::worker::registry::PassRegistry;
use meshwork_actors::passes::worker::thread::Worker;
use meshwork_protocol::passes::layout::Geometry;
use nix::libc::user_regs_struct;
use nix::sys::ptrace;
use nix::sys::signal::{Signal, raise};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;

const LINE_BYTES: u64 = 64;
const WORKER_BATCH: u32 = 16;

/// The number of passes that run before tracing begins, enough for more than one lap of the
/// shared-memory ring. `WARM_UP` passes are then single-stepped to learn each cache line's owner,
/// before `COUNTED` passes are measured.
const UNTRACED: u32 = 20_480;
const WARM_UP: u32 = 128;
const COUNTED: u32 = 128;

/// The traced process marks its phases by raising these signals.
const SWITCH_TO_CLIENT: Signal = Signal::SIGUSR1;
const SWITCH_TO_WORKER: Signal = Signal::SIGUSR2;
const COUNT: Signal = Signal::SIGALRM;
const END: Signal = Signal::SIGTERM;

/// The maximum number of instructions to single-step. Even an unoptimized build needs far fewer.
const STEPS_MAX: u32 = 20_000_000;

/// The mean counts per pass.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Counts {
    pub(crate) transfers: f64,
    pub(crate) locked_client: f64,
    pub(crate) locked_worker: f64,
}

/// Runs the traced process: echoes passes of 48 bytes, with `depth` in flight.
pub(crate) fn play(directory: &Path, depth: u32) {
    // The ring is kept small, because the warm-up must cover a full lap even with one pass in
    // flight. Only then is the last user of each cache line known.
    let geometry = Geometry { clients: 1, slots_per_client: depth.max(64), ..Geometry::default() };
    let (host, registry) =
        (PassHost::open(directory, Some(geometry)).expect("a directory"), PassRegistry::new());
    let echo = registry.register_writing("echo", |call, reply| {
        reply.write(call.args);
        Ok::<_, String>(())
    });
    let pass = Pass::new(echo.expect("the name is free"), vec![7; 48]);
    let client = PassClient::join(&host, ClientOptions::default()).expect("a free row");
    let mut worker = Worker::join(&host, registry, "").expect("a free row");
    let mut in_flight = 0;
    let mut turns = |passes: u32, say: &dyn Fn(Signal)| {
        for _ in 0..passes / depth.min(WORKER_BATCH) {
            say(SWITCH_TO_CLIENT);
            while in_flight == depth {
                let echoed = PassOutcome::Returned((&*pass.args).into());
                in_flight -= client.poll(|end| assert_eq!(end.outcome, echoed)) as u32;
            }
            (in_flight..depth).for_each(|_| assert!(client.submit(&pass).is_ok()));
            in_flight = depth;
            assert_eq!(client.poll(|_| {}), 0);
            say(SWITCH_TO_WORKER);
            let ran = (0..WORKER_BATCH).take_while(|_| worker.run_next(|| {})).count();
            assert_eq!(ran as u32, depth.min(WORKER_BATCH));
        }
    };
    let say = |signal| raise(signal).expect("a signal to itself");
    turns(UNTRACED, &|_| {});
    ptrace::traceme().expect("it may be traced");
    say(Signal::SIGSTOP);
    turns(WARM_UP, &say);
    say(COUNT);
    turns(COUNTED, &say);
    say(END);
}

/// Single-steps a command that calls [`play`], and returns the counts per pass.
pub(crate) fn count(command: &mut Command) -> Counts {
    let mut child = command.spawn().expect("this program can be started again");
    let pid = Pid::from_raw(child.id() as i32);
    assert_eq!(waitpid(pid, None), Ok(WaitStatus::Stopped(pid, Signal::SIGSTOP)));
    ptrace::setoptions(pid, ptrace::Options::PTRACE_O_EXITKILL).expect(STOPPED);
    let mut tracer = Tracer::new(pid);
    let has_ended = (0..STEPS_MAX).any(|_| !tracer.step());
    child.kill().and_then(|()| child.wait()).expect("it was started here");
    assert!(has_ended, "it has no end");
    let [transfers, locked_client, locked_worker] =
        [tracer.transfers, tracer.locked[0], tracer.locked[1]]
            .map(|n| f64::from(n) / f64::from(COUNTED));
    Counts { transfers, locked_client, locked_worker }
}

const STOPPED: &str = "the process is stopped";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Client,
    Worker,
}

#[derive(Clone, Copy)]
struct Line {
    last: Side,
    is_shared: bool,
}

struct Tracer {
    pid: Pid,
    file: Range<u64>,
    vdso: Range<u64>,
    code: HashMap<u64, Instruction>,
    info: InstructionInfoFactory,
    side: Side,
    lines: HashMap<u64, Line>,
    transfers: u32,
    locked: [u32; 2],
}

impl Tracer {
    fn new(pid: Pid) -> Self {
        let maps = std::fs::read_to_string(format!("/proc/{pid}/maps")).expect(STOPPED);
        let mapping = |has: &str| {
            let line = maps.lines().find(|line| line.contains(has)).expect("it is mapped");
            let mut ends =
                line.split(['-', ' ']).map_while(|hex| u64::from_str_radix(hex, 16).ok());
            ends.next().expect("a start")..ends.next().expect("an end")
        };
        let (file, vdso, info) =
            (mapping(" rw-s "), mapping("[vdso]"), InstructionInfoFactory::new());
        let (code, lines, transfers, locked) = Default::default();
        Self { pid, file, vdso, code, info, side: Side::Client, lines, transfers, locked }
    }

    /// Executes one instruction. Returns `false` when the run is complete.
    fn step(&mut self) -> bool {
        let registers = ptrace::getregs(self.pid).expect(STOPPED);
        if self.vdso.contains(&registers.rip) {
            self.stop_the_clock(registers);
            return true;
        }
        ptrace::step(self.pid, None).expect(STOPPED);
        match waitpid(self.pid, None).expect("it was started here") {
            WaitStatus::Stopped(_, Signal::SIGTRAP) => self.note(&registers),
            WaitStatus::Stopped(_, SWITCH_TO_CLIENT) => self.side = Side::Client,
            WaitStatus::Stopped(_, SWITCH_TO_WORKER) => self.side = Side::Worker,
            WaitStatus::Stopped(_, COUNT) => (self.transfers, self.locked) = Default::default(),
            WaitStatus::Stopped(_, END) => return false,
            // Another process has suspended or resumed the tracee.
            WaitStatus::Stopped(_, Signal::SIGSTOP | Signal::SIGCONT) => {}
            other => panic!("{other:?}"),
        }
        true
    }

    /// Makes `clock_gettime` return zero. Periodic work that is due ten times per second normally
    /// runs once in a million passes. Single-stepping is so slow that, with a real clock, it would
    /// run every few passes.
    fn stop_the_clock(&self, at: user_regs_struct) {
        for word in [at.rsi, at.rsi + 8] {
            ptrace::write(self.pid, word as *mut c_void, 0).expect(STOPPED);
        }
        let returned =
            user_regs_struct { rax: 0, rip: read(self.pid, at.rsp), rsp: at.rsp + 8, ..at };
        ptrace::setregs(self.pid, returned).expect(STOPPED);
    }

    /// Counts the instruction that has run with these registers.
    fn note(&mut self, registers: &user_regs_struct) {
        let (pid, rip) = (self.pid, registers.rip);
        let instruction = *self.code.entry(rip).or_insert_with(|| {
            let bytes = [rip, rip + 8].map(|at| read(pid, at).to_le_bytes());
            Decoder::with_ip(64, bytes.as_flattened(), rip, DecoderOptions::NONE).decode()
        });
        let is_locked = match instruction.mnemonic() {
            Mnemonic::Xchg => instruction.op_kinds().any(|kind| kind == OpKind::Memory),
            Mnemonic::Mfence => true,
            _ => instruction.has_lock_prefix(),
        };
        self.locked[self.side as usize] += u32::from(is_locked);
        let value = |register, _, _| Some(value_of(register, registers));
        if instruction.mnemonic() == Mnemonic::Prefetchw {
            return self.touch(instruction.virtual_address(0, 0, value), 1, true);
        }
        for used in Vec::from(self.info.info(&instruction).used_memory()) {
            let writes = !matches!(used.access(), OpAccess::Read | OpAccess::CondRead);
            self.touch(
                used.virtual_address(0, value),
                used.memory_size().size().max(1) as u64,
                writes,
            );
        }
    }

    fn touch(&mut self, address: Option<u64>, bytes: u64, writes: bool) {
        let Some(address) = address.filter(|address| self.file.contains(address)) else { return };
        for number in address / LINE_BYTES..=(address + bytes - 1) / LINE_BYTES {
            let before = self.lines.get(&number);
            let is_others = before.is_none_or(|line| line.last != self.side);
            let was_shared = before.is_some_and(|line| line.is_shared);
            self.transfers += u32::from(is_others && (writes || !was_shared));
            let is_shared = !writes && (is_others || was_shared);
            self.lines.insert(number, Line { last: self.side, is_shared });
        }
    }
}

fn read(pid: Pid, address: u64) -> u64 {
    ptrace::read(pid, address as *mut c_void).expect(STOPPED) as u64
}

/// Returns the value of a register used in an address. Segment bases are taken as zero. That is
/// wrong only for thread-local storage, which is not in the pass file.
fn value_of(register: Register, r: &user_regs_struct) -> u64 {
    let low = [r.rax, r.rcx, r.rdx, r.rbx, r.rsp, r.rbp, r.rsi, r.rdi];
    let high = [r.r8, r.r9, r.r10, r.r11, r.r12, r.r13, r.r14, r.r15];
    if register.is_gpr64() { [low, high].as_flattened()[register.number()] } else { 0 }
}
