//! Passes among real processes that are killed, stopped and forked.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod hostile;
mod torture;

use std::process::ExitCode;

use meshwork_test_support::harness;

fn main() -> ExitCode {
    harness::main(
        &[hostile::TESTS, torture::TESTS].concat(),
        &[hostile::ROLES, torture::ROLES].concat(),
    )
}
