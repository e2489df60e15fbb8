//! Measures how long an actor is unavailable when its node stops or is killed.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use actix_rt::time::sleep;
use meshwork::Mesh;
use meshwork_bench_support::cluster::builder;

use crate::counter::{add, register};

/// If this is a child process of the benchmark, runs a node until standard input is closed.
pub(crate) async fn serve_if_child() {
    let [Ok(name), Ok(db), Ok(seed)] = ["BENCH_NODE", "BENCH_DB", "BENCH_SEED"].map(std::env::var)
    else {
        return;
    };
    let node = register(builder(&name, &db)).seed(seed).start().await.expect("a node starts");
    let _end = actix_rt::task::spawn_blocking(|| std::io::stdin().lines().count()).await;
    node.shutdown(Duration::from_secs(10)).await;
    std::process::exit(0);
}

/// Calls an actor continuously while its node stops, and returns the longest call's duration in
/// seconds.
pub(crate) async fn downtime(caller: &Mesh, db: &str, is_killed: bool) -> f64 {
    let (name, seed) = (format!("child-{}", fastrand::u32(..)), caller.gossip_addr().to_string());
    let mut child = Command::new(std::env::current_exe().expect("a path"))
        .envs([("BENCH_NODE", &*name), ("BENCH_DB", db), ("BENCH_SEED", &seed)])
        .stdin(Stdio::piped())
        .spawn()
        .expect("a process");
    sleep(Duration::from_secs(3)).await;
    let is_on_child = async |key| caller.call(add(key)).await.expect("a reply") == name;
    let mut key = 0;
    while !(is_on_child(key).await && is_on_child(key).await) {
        key += 1;
        assert!(key < 1_000, "the child owns no key");
    }
    let stop = async {
        sleep(Duration::from_millis(100)).await;
        if is_killed { child.kill().expect("it runs") } else { child.stdin = None }
    };
    let calls = async {
        let (began, mut longest) = (Instant::now(), Duration::ZERO);
        while began.elapsed() < Duration::from_secs(2) {
            let asked = Instant::now();
            is_on_child(key).await;
            longest = longest.max(asked.elapsed());
        }
        longest.as_secs_f64()
    };
    let (longest, ()) = tokio::join!(calls, stop);
    child.wait().expect("it has ended");
    longest
}
