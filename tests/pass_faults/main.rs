//! Tests passes with real processes that are killed, suspended and forked.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]
#![cfg_attr(not(target_os = "linux"), allow(unused))]

#[cfg(target_os = "linux")]
mod blame;
#[cfg(target_os = "linux")]
mod deadlines;
#[cfg(target_os = "linux")]
mod directory;
#[cfg(target_os = "linux")]
mod hostile;
#[cfg(target_os = "linux")]
mod memory;
#[cfg(target_os = "linux")]
mod pool;
#[cfg(target_os = "linux")]
mod retention;
#[cfg(target_os = "linux")]
mod torture;

use std::process::ExitCode;

#[cfg(target_os = "linux")]
use meshwork_test_support::harness;

/// The name prefixes of the tests that spend seconds waiting for meshwork's timers.
const WAITING: &[&str] = &[
    "blame::passes_and_jobs",
    "deadlines::a_job_behind",
    "directory::every_process",
    "memory::of_a_client",
    "retention::a_client_learns",
    "blame::a_retry",
    "deadlines::a_pause",
    "memory::grows",
    "retention::the_time",
];

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    harness::main_with_background(
        &[
            blame::TESTS,
            deadlines::TESTS,
            directory::TESTS,
            hostile::TESTS,
            memory::TESTS,
            retention::TESTS,
            torture::TESTS,
        ]
        .concat(),
        &[hostile::ROLES, pool::ROLES, retention::ROLES, torture::ROLES].concat(),
        WAITING,
    )
}

#[cfg(not(target_os = "linux"))]
fn main() {
    eprintln!("SKIPPED: passes need Linux");
}
