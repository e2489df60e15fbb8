//! The benchmark's worker processes and their closures.

use std::cell::RefCell;
use std::ffi::OsString;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use meshwork::passes::{PassRegistry, Spin};
use rustix::time::{ClockId, clock_gettime};

use crate::common::echo;
use crate::common::process::{Process, ready_until_the_end};

/// A closure that copies its arguments out and returns nothing.
pub(crate) const KEEP: &str = "keep";
/// A closure that spins for the number of microseconds in its first byte, and returns its
/// arguments.
pub(crate) const BUSY: &str = "busy";
/// A closure whose first attempt sends its process id to the socket named in its arguments, and
/// hangs. A later attempt returns its start time.
pub(crate) const HANG: &str = "hang";

/// How long a hanging closure sleeps. This is longer than any run of the benchmark.
const UNTIL_KILLED: Duration = Duration::from_secs(3_600);

const WORKER: &str = "--worker";

/// The role of this program when it runs as its own child process.
pub(crate) enum Role {
    /// A pass worker in this directory.
    Worker(PathBuf, Spin),
}

impl Role {
    /// Parses the role from the command line, if there is one.
    pub(crate) fn parse(args: &[String]) -> Option<Self> {
        match args {
            [role, directory, spin] if role == WORKER => {
                let spin = [Spin::Adaptive, Spin::Always, Spin::Never]
                    .into_iter()
                    .find(|kind| format!("{kind:?}") == *spin)?;
                Some(Self::Worker(directory.into(), spin))
            }
            _ => None,
        }
    }

    /// Performs the role until the parent stops this process.
    pub(crate) fn run(self) {
        match self {
            Self::Worker(directory, spin) => {
                let _worker = echo::start_worker(&directory, registry(), spin);
                ready_until_the_end();
            }
        }
    }

    /// Starts a child process in this role.
    pub(crate) fn start(&self) -> Process {
        Process::start(&self.args())
    }

    fn args(&self) -> Vec<OsString> {
        match self {
            Self::Worker(directory, spin) => {
                vec![WORKER.into(), directory.into(), format!("{spin:?}").into()]
            }
        }
    }
}

fn registry() -> PassRegistry {
    let registry = PassRegistry::new();
    echo::register(&registry);
    registry
        .register_writing(KEEP, |call, _| {
            thread_local!(static KEPT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) });
            KEPT.with_borrow_mut(|kept| {
                kept.clear();
                kept.extend_from_slice(call.args);
                std::hint::black_box(&*kept);
            });
            Ok::<_, String>(())
        })
        .expect("names differ");
    registry
        .register_writing(BUSY, |call, reply| {
            if let [us @ 1..=u8::MAX, ..] = *call.args {
                let begin = Instant::now();
                while begin.elapsed() < Duration::from_micros(us.into()) {}
            }
            reply.write(call.args);
            Ok::<_, String>(())
        })
        .expect("names differ");
    registry
        .register(HANG, |call| {
            if call.attempt > 0 {
                return Ok(monotonic_ns().to_le_bytes());
            }
            let path = std::str::from_utf8(call.args).map_err(|error| error.to_string())?;
            UnixDatagram::unbound()
                .and_then(|socket| socket.send_to(&std::process::id().to_le_bytes(), path))
                .map_err(|error| error.to_string())?;
            std::thread::sleep(UNTIL_KILLED);
            Err("nobody killed it".to_owned())
        })
        .expect("names differ");
    registry
}

/// Reads the system-wide monotonic clock, in nanoseconds.
pub(crate) fn monotonic_ns() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs()
}
