//! Kills processes at every instruction of a pass, and kills nodes and databases under a load of jobs.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod jobs_torture;
#[cfg(target_arch = "x86_64")]
mod stepper;
#[cfg(target_arch = "x86_64")]
#[path = "../../benches/passes/transfers.rs"]
mod transfers;
mod watchdog;

#[cfg(not(target_arch = "x86_64"))]
mod stepper {
    use meshwork_test_support::harness::{Named, Role};
    use meshwork_test_support::skip;

    pub(crate) const TESTS: &[Named<fn()>] =
        &[("passes_survive_a_kill_at_any_instruction", || {
            skip("the stepper reads the registers of x86_64")
        })];
    pub(crate) const LONG_TESTS: &[Named<fn()>] = &[];
    pub(crate) const ROLES: &[Named<Role>] = &[];
}

use std::process::ExitCode;

use meshwork_test_support::{harness, sized};

fn main() -> ExitCode {
    let long_tests = sized(&[][..], stepper::LONG_TESTS);
    harness::main(
        &[stepper::TESTS, long_tests, jobs_torture::TESTS, watchdog::TESTS].concat(),
        &[stepper::ROLES, jobs_torture::ROLES].concat(),
    )
}
