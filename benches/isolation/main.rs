//! Measures how much one tenant's flood delays another tenant in an actix-web server.
//!
//! Run with `cargo bench --bench isolation [-- --json]`. It takes about 50 seconds. The server has
//! one worker and listens on loopback. One thread floods it as one tenant. Meanwhile a client of
//! another tenant, the *bystander*, times one round trip after another, 2 ms apart.
//!
//! - *requests*: 500 connections each keep a request in flight. A request takes 100 microseconds.
//! - *empty requests*: like *requests*, but the handler does nothing, which shows the overhead.
//! - *streams*: 16 endless response bodies. A chunk of 1 KiB takes 20 microseconds. The bystander
//!   downloads a body of four chunks.
//! - *websockets*: 2,000 WebSockets all send a message, await the echoes, and repeat. A message
//!   takes 20 microseconds. The bystander has a WebSocket too.
//!
//! The column *ahead* counts the flood's requests, chunks or messages that the server handled while
//! a bystander's request waited, at p50 and p99. Unlike the latencies, it depends little on other
//! processes. The worker has a CPU that the clients do not use.

mod client;
mod server;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use meshwork_bench_support::report;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde::Serialize;

use self::client::{Client, Load};
use self::server::{Running, Setup, UNITS, UNITS_AT_BYSTANDER};

const IDLE_TIME: Duration = Duration::from_secs(1);
const FLOOD_TIME: Duration = Duration::from_millis(2_500);
const PAUSE: Duration = Duration::from_millis(2);

#[derive(Serialize)]
struct Row {
    load: &'static str,
    server: &'static str,
    flooded: bool,
    samples: usize,
    p50_ms: f64,
    p99_ms: f64,
    /// The p99 latency minus that of the idle `HttpServer`.
    p99_over_idle_ms: f64,
    ahead_p50: u64,
    ahead_p99: u64,
    /// The flood's requests, chunks or messages per second.
    flood_per_s: f64,
    /// The worker's CPU time per request, chunk or message of the flood.
    worker_cpu_us: f64,
}

#[derive(Serialize)]
struct Report {
    rows: Vec<Row>,
}

fn main() {
    // Both ends of 2,000 connections exceed the usual soft limit of 1,024 files.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("raise the limit");
    let worker_cpu = reserve_cpu();
    println!(
        "{:<16}{:<22}{:<7}{:>8}{:>9}{:>9}{:>11}{:>13}{:>9}{:>8}",
        "load",
        "server",
        "",
        "samples",
        "p50 ms",
        "p99 ms",
        "over idle",
        "ahead",
        "flood/s",
        "CPU us"
    );
    let mut rows = Vec::new();
    for load in [Load::Requests, Load::EmptyRequests, Load::Streams, Load::WebSockets] {
        let mut idle_p99_ms = None;
        for (setup, flooded) in [
            (Setup::Stock, false),
            (Setup::Fair, false),
            (Setup::Stock, true),
            (Setup::Middleware, true),
            (Setup::Fair, true),
        ] {
            let mut row = measure(Running::start(setup, worker_cpu), load, flooded);
            row.p99_over_idle_ms = row.p99_ms - *idle_p99_ms.get_or_insert(row.p99_ms);
            print(&row);
            rows.push(row);
        }
    }
    report::print_json(&Report { rows });
}

/// Reserves a CPU for the worker. If other CPUs remain, restricts this thread and its children to
/// them.
fn reserve_cpu() -> CpuSet {
    let mut others = sched_getaffinity(None).expect("read the CPU affinity");
    let cpu = (0..CpuSet::MAX_CPU).rfind(|&cpu| others.is_set(cpu)).expect("one CPU is allowed");
    if others.count() > 1 {
        others.unset(cpu);
        sched_setaffinity(None, &others).expect("set the CPU affinity");
    }
    let mut reserved = CpuSet::new();
    reserved.set(cpu);
    reserved
}

fn print(row: &Row) {
    print!(
        "{:<16}{:<22}{:<7}{:>8}{:>9.2}{:>9.2}{:>11.2}",
        row.load,
        row.server,
        if row.flooded { "flood" } else { "idle" },
        row.samples,
        row.p50_ms,
        row.p99_ms,
        row.p99_over_idle_ms,
    );
    if row.flooded {
        let ahead = format!("{}/{}", row.ahead_p50, row.ahead_p99);
        print!("{ahead:>13}{:>9.0}{:>8.1}", row.flood_per_s, row.worker_cpu_us);
    }
    println!();
}

fn measure(server: Running, load: Load, flooded: bool) -> Row {
    let (address, setup) = (server.address, server.setup);
    let is_over = AtomicBool::new(false);
    let mut bystander = Client::connect(address, "quiet", load);
    bystander.exchange();
    let ((mut times_ms, mut ahead), flood_per_s, worker_cpu_us) = thread::scope(|scope| {
        if !flooded {
            return (sample(&mut bystander, IDLE_TIME), 0.0, 0.0);
        }
        let (started, has_started) = mpsc::channel();
        let is_over = &is_over;
        scope.spawn(move || flood(address, load, &started, is_over));
        has_started.recv().expect("the flood starts");
        let (before, began) = (server.work(), Instant::now());
        let samples = sample(&mut bystander, FLOOD_TIME);
        let (after, took) = (server.work(), began.elapsed());
        is_over.store(true, Ordering::Relaxed);
        let units = (after.units - before.units) as f64;
        let cpu_us = (after.cpu - before.cpu).as_secs_f64() * 1e6;
        (samples, units / took.as_secs_f64(), cpu_us / units)
    });
    server.stop();
    times_ms.sort_by(f64::total_cmp);
    ahead.sort_unstable();
    let rank = |percent: usize| (times_ms.len() * percent).div_ceil(100) - 1;
    Row {
        load: load.name(),
        server: setup.name(),
        flooded,
        samples: times_ms.len(),
        p50_ms: times_ms[rank(50)],
        p99_ms: times_ms[rank(99)],
        ahead_p50: ahead[rank(50)],
        ahead_p99: ahead[rank(99)],
        p99_over_idle_ms: 0.0,
        flood_per_s,
        worker_cpu_us,
    }
}

/// Returns the duration of each round trip in milliseconds, and the number of the flood's requests,
/// chunks or messages that were served ahead of it.
fn sample(bystander: &mut Client, time: Duration) -> (Vec<f64>, Vec<u64>) {
    let end = Instant::now() + time;
    let (mut times_ms, mut ahead) = (Vec::new(), Vec::new());
    while Instant::now() < end {
        thread::sleep(PAUSE);
        let began = Instant::now();
        bystander.send();
        let units = UNITS.load(Ordering::Relaxed);
        bystander.receive();
        times_ms.push(began.elapsed().as_secs_f64() * 1e3);
        ahead.push(UNITS_AT_BYSTANDER.load(Ordering::Relaxed).saturating_sub(units));
    }
    (times_ms, ahead)
}

fn flood(address: SocketAddr, load: Load, started: &mpsc::Sender<()>, is_over: &AtomicBool) {
    let connect = |_| Client::connect(address, "loud", load);
    let mut clients: Vec<Client> = (0..load.connections()).map(connect).collect();
    match load {
        Load::Streams => clients.iter_mut().for_each(Client::start_download),
        _ => clients.iter_mut().for_each(Client::send),
    }
    started.send(()).expect("the bystander waits");
    while !is_over.load(Ordering::Relaxed) {
        match load {
            Load::Requests | Load::EmptyRequests => each(&mut clients, |client| {
                client.receive();
                client.send();
            }),
            Load::Streams => {
                each(&mut clients, Client::discard_input);
                thread::sleep(Duration::from_millis(1));
            }
            Load::WebSockets => {
                each(&mut clients, Client::receive);
                each(&mut clients, Client::send);
            }
        }
    }
}

/// Calls `act` for all clients. It yields regularly, because the bystander may need this CPU.
fn each(clients: &mut [Client], act: fn(&mut Client)) {
    for group in clients.chunks_mut(32) {
        group.iter_mut().for_each(act);
        thread::yield_now();
    }
}
