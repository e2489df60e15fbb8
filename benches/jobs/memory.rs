//! Measures a node's memory use in a separate process.

use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use actix::System;
use meshwork::prelude::*;
use meshwork_bench_support::stores::TempStore;

use crate::throughput;

/// The first argument of the child process. The second is the database's path or URL.
pub(crate) const ROLE: &str = "--node-on";
/// The number of jobs that the node runs before its memory is measured.
const JOBS: u64 = 1_000;

/// Returns the megabytes used by a node that processes this store's jobs. Returns NaN for the
/// in-memory store.
pub(crate) fn of_a_node(fresh: &TempStore) -> f64 {
    let Some(location) = fresh.location() else { return f64::NAN };
    let program = env::current_exe().expect("this program has a path");
    let node = Command::new(program).args([ROLE, &location]).stderr(Stdio::inherit()).output();
    let told = String::from_utf8(node.expect("it runs").stdout).expect("text");
    told.trim().parse().expect("a number")
}

/// Runs a node in the child process, and prints its memory use.
pub(crate) fn run_child(location: &str) {
    let megabytes = System::new().block_on(async {
        let store = if location.starts_with("postgres:") {
            Store::postgres(location).expect("an address")
        } else {
            Store::sqlite(location)
        };
        let builder = Mesh::builder("seen").store(store).slots(4).job(throughput::briefly);
        let mesh = builder.start().await.expect("a node");
        while mesh.metrics().jobs_succeeded < JOBS {
            actix_rt::time::sleep(Duration::from_millis(5)).await;
        }
        let megabytes = resident_mb();
        mesh.shutdown(Duration::ZERO).await;
        megabytes
    });
    println!("{megabytes}");
}

/// Returns the resident set size of this process, in megabytes.
fn resident_mb() -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = kib.and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
    kib.map_or(f64::NAN, |kib| kib / 1_024.0)
}
