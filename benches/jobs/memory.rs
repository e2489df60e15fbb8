//! Measures a node's memory use in a separate process.

use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use actix::System;
use meshwork::prelude::*;
use meshwork_bench_support::stores::Fresh;

use crate::throughput;

/// The first argument of such a process; the second says where its database is.
pub(crate) const ROLE: &str = "--node-on";
/// Jobs that the node has run when it is looked at.
const JOBS: u64 = 1_000;

/// Megabytes of a node that works off the jobs of this store. Not a number where these are in this process.
pub(crate) fn of_a_node(fresh: &Fresh) -> f64 {
    let Some(place) = fresh.place() else { return f64::NAN };
    let program = env::current_exe().expect("this program has a path");
    let node = Command::new(program).args([ROLE, &place]).stderr(Stdio::inherit()).output();
    let told = String::from_utf8(node.expect("it runs").stdout).expect("text");
    told.trim().parse().expect("a number")
}

/// Is the node of such a process, and prints the figure.
pub(crate) fn tell(place: &str) {
    let megabytes = System::new().block_on(async {
        let store = if place.starts_with("postgres:") {
            Store::postgres(place).expect("an address")
        } else {
            Store::sqlite(place)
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

/// What this process has of the machine's memory.
fn resident_mb() -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = kib.and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
    kib.map_or(f64::NAN, |kib| kib / 1_024.0)
}
