//! Freezes one thread of a node, which must then stop feeding systemd's watchdog.

use std::fs;

use meshwork_test_support::harness::Named;
use meshwork_test_support::systemd::{FED, Service};
use meshwork_test_support::wait::until;
use nix::sys::ptrace;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

pub(crate) const TESTS: &[Named<fn()>] = &[(
    "watchdog_is_not_fed_while_a_thread_is_frozen",
    watchdog_is_not_fed_while_a_thread_is_frozen,
)];

/// A thread that is stopped until this is dropped.
struct Frozen(Pid);

impl Frozen {
    /// Stops the arbiter that the process created first, which is `control`.
    fn first_arbiter(pid: u32) -> Self {
        let threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().map(Result::unwrap);
        let mut arbiters = threads.filter(|thread| {
            fs::read_to_string(thread.path().join("comm"))
                .is_ok_and(|it| it.starts_with("actix-rt"))
        });
        let id = arbiters.next().unwrap().file_name();
        let thread = Pid::from_raw(id.to_str().unwrap().parse().unwrap());
        ptrace::seize(thread, ptrace::Options::empty()).unwrap();
        ptrace::interrupt(thread).unwrap();
        waitpid(thread, Some(WaitPidFlag::__WALL)).unwrap();
        Self(thread)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // This fails only if the process has exited.
        let _ = ptrace::detach(self.0, None);
    }
}

fn watchdog_is_not_fed_while_a_thread_is_frozen() {
    let service = Service::start(&[]);
    assert!(service.receive().starts_with("READY=1\n"));
    assert_eq!(service.receive(), FED);
    let failures = || service.log().matches("the liveness check failed").count();
    let await_failure = || {
        let before = failures();
        until("a liveness check fails", || failures() > before);
    };

    let frozen = Frozen::first_arbiter(service.pid());
    await_failure();
    service.pending();
    await_failure();
    assert_eq!(service.pending(), [""; 0]);
    drop(frozen);
    service.assert_is_fed();
}
