//! Passes among real processes that are killed, stopped and forked.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod blame;
mod deadlines;
mod directory;
mod hostile;
mod memory;
mod pool;
mod retention;
mod torture;

use std::process::ExitCode;

use meshwork_test_support::harness;

fn main() -> ExitCode {
    harness::main(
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
    )
}
