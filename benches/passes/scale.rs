//! Measures throughput and fairness with several clients and worker processes on all CPUs.

use std::path::Path;
use std::time::{Duration, Instant};

use meshwork::passes::{ClientOptions, Pass, PassClient, PassHost, PassOutcome, Spin};
use serde::Serialize;

use crate::common::{median, shared_directory};
use crate::worker::{BUSY, Role};

pub(crate) const WORKERS: [usize; 4] = [1, 2, 4, 8];
const CLIENTS: [usize; 3] = [1, 2, 4];
/// The closure's run times in microseconds. At 0, the bottleneck is the shared-memory rings. At 20,
/// the bottleneck is the CPUs.
const WORK_US: [u8; 2] = [0, 20];

const ROUNDS: usize = 3;
const WARM_UP: Duration = Duration::from_millis(150);
const WINDOW: Duration = Duration::from_millis(400);

/// The results for one number of clients. The arrays are indexed like [`WORKERS`].
#[derive(Serialize)]
pub(crate) struct Row {
    pub(crate) work_us: u8,
    pub(crate) clients: usize,
    pub(crate) per_s: [f64; 4],
    /// Jain's fairness index of the clients' throughputs: 1 if all are equal, and 1/n if one client
    /// has everything.
    pub(crate) fairness: [f64; 4],
    /// The smallest number of workers that reaches 90 % of the best throughput.
    pub(crate) knee: usize,
}

pub(crate) fn measure() -> Vec<Row> {
    WORK_US.into_iter().flat_map(|work_us| CLIENTS.map(|clients| row(work_us, clients))).collect()
}

fn row(work_us: u8, clients: usize) -> Row {
    eprintln!("scale, {clients} clients, {work_us} us a pass");
    let rounds = WORKERS.map(|workers| [(); ROUNDS].map(|()| shares(work_us, clients, workers)));
    let medians =
        |of: fn(&[f64]) -> f64| rounds.each_ref().map(|it| median(it.iter().map(|it| of(it))));
    let per_s = medians(|shares| shares.iter().sum());
    let most = per_s.into_iter().fold(0.0, f64::max);
    let knee = per_s.iter().position(|per_s| *per_s >= 0.9 * most).expect("one is the most");
    Row { work_us, clients, per_s, fairness: medians(jain), knee: WORKERS[knee] }
}

fn jain(shares: &[f64]) -> f64 {
    let squares: f64 = shares.iter().map(|share| share * share).sum();
    shares.iter().sum::<f64>().powi(2) / (shares.len() as f64 * squares)
}

/// Returns each client's passes per second over a common window.
fn shares(work_us: u8, clients: usize, workers: usize) -> Vec<f64> {
    let directory = shared_directory();
    let worker = Role::Worker(directory.path().to_owned(), Spin::Adaptive);
    let _workers: Vec<_> = (0..workers).map(|_| worker.start()).collect();
    let from = Instant::now() + WARM_UP;
    std::thread::scope(|scope| {
        let client = || client(directory.path(), work_us, from);
        let threads: Vec<_> = (0..clients).map(|_| scope.spawn(client)).collect();
        threads.into_iter().map(|thread| thread.join().expect("a client ends")).collect()
    })
}

fn client(directory: &Path, work_us: u8, from: Instant) -> f64 {
    let host = PassHost::open(directory, None).expect("the directory is open already");
    let client = PassClient::join(&host, ClientOptions::default()).expect("there is a free row");
    let (pass, mut counted) = (Pass::named(BUSY, vec![work_us; 48]), 0);
    while from.elapsed() < WINDOW {
        while client.submit(&pass).is_ok() {}
        let ends = client.poll(|end| assert!(matches!(end.outcome, PassOutcome::Returned(_))));
        counted += if Instant::now() >= from { ends } else { 0 };
        // Yield when idle, because a worker may share this CPU.
        match (ends, work_us) {
            (0, 0) => std::thread::yield_now(),
            (0, _) => std::thread::sleep(Duration::from_micros(32 * u64::from(work_us))),
            _ => {}
        }
    }
    counted as f64 / WINDOW.as_secs_f64()
}
