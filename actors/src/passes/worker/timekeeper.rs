//! The timekeeper thread, which enforces the deadlines of this process's passes, and stops the
//! workers if the pass file is removed.
//!
//! The timekeeper has its own thread, because it must work even if the process has no actors or the
//! application blocks the arbiters. The thread exits when the last worker leaves.

use std::io;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, SeqCst};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use meshwork_protocol::passes::WorkerIndex;
use meshwork_protocol::passes::bounds::{PASS_POLL_EVERY, PASS_WATCH_EVERY};
use meshwork_protocol::passes::deadline::RunClock;
use meshwork_protocol::passes::recovery::PASS_SCAN_EVERY;

use crate::passes::directory::host::{PassHost, print_warning};
use crate::passes::directory::process::kill_descendants;
use crate::passes::memory::kill_this_process;
use crate::runtime::clock::Clock;

pub(super) fn start(host: &Arc<PassHost>) -> io::Result<()> {
    let (host, clock) = (Arc::clone(host), RunClock::new(Clock.now()));
    let thread = std::thread::Builder::new().name("pass-timekeeper".into());
    thread.spawn(move || keep_time(&host, clock)).map(drop)
}

fn keep_time(host: &PassHost, mut clock: RunClock) {
    let mut check_file_at = Clock.now() + PASS_SCAN_EVERY;
    loop {
        std::thread::sleep(PASS_WATCH_EVERY);
        let now = Clock.now();
        clock.tick(now);
        if !host.local_workers().check_deadlines(|worker| check(host, &mut clock, worker)) {
            return;
        }
        if now >= check_file_at {
            check_file_at = now + PASS_SCAN_EVERY;
            host.check_removal();
        }
    }
}

fn check(host: &PassHost, clock: &mut RunClock, worker: WorkerIndex) {
    let row = host.ring().worker(worker);
    let found = row.deadline();
    if found.time().is_none() {
        return;
    }
    let slot = row.current().load(Relaxed).wrapping_sub(1);
    let limit = Duration::from_micros(host.ring().limit_us(slot));
    let next = clock.check(worker, found, limit, host.local_workers().is_disposable.load(Acquire));
    // The compare-and-swap fails if the pass has finished meanwhile.
    let is_changed = next != found
        && row.deadline_us().compare_exchange(found.0, next.0, AcqRel, Relaxed).is_ok();
    if is_changed && next.is_fatal() {
        die(host, limit);
    }
}

fn die(host: &PassHost, limit: Duration) -> ! {
    // Killing the subprocesses can make other running closures fail. Set the flag first, so that
    // those failures are not reported as the results of their passes.
    host.local_workers().is_dying.store(true, SeqCst);
    host.local_workers().stop.raise();
    // The overdue closure may hold the lock on stderr, so another thread prints.
    let (printed, has_printed) = mpsc::channel::<()>();
    let _ = std::thread::Builder::new().spawn(move || {
        print_warning(&format!(
            "a pass exceeded its deadline of {limit:?}; killing this worker process"
        ));
        drop(printed);
    });
    kill_descendants();
    let _ = has_printed.recv_timeout(PASS_POLL_EVERY);
    kill_this_process()
}
