//! Measures how much one tenant's flood delays another tenant in an actix-web server.
//!
//! Run with `cargo bench --bench isolation [-- --json]`. It takes about 45 seconds. The server has
//! one worker and listens on loopback. One thread floods it as one tenant, while a *bystander* of
//! another tenant times one exchange after another, with a pause of 2 ms between them.
//!
//! - *requests*: 500 connections each keep a request in flight. A request takes 100 microseconds.
//! - *empty requests*: the same with a handler that does nothing, which shows the overhead.
//! - *streams*: 16 endless response bodies. A chunk of 1 KiB takes 20 microseconds. The bystander
//!   downloads a body of four chunks.
//! - *websockets*: 2,000 WebSockets all send a message, await the echoes, and repeat. A message
//!   takes 20 microseconds. The bystander has a WebSocket too.

mod client;
#[path = "../common/report.rs"]
mod report;
mod server;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::Serialize;

use self::client::{Client, Load};
use self::server::{Running, Setup};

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
    /// Relative to the idle `HttpServer`.
    p99_over_idle_ms: f64,
    /// The flood's requests, chunks or messages.
    flood_per_s: f64,
    /// The worker's CPU time for each of those.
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
    println!(
        "{:<16}{:<22}{:<7}{:>8}{:>9}{:>9}{:>11}{:>9}{:>8}",
        "load", "server", "", "samples", "p50 ms", "p99 ms", "over idle", "flood/s", "CPU us"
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
            let mut row = measure(load, setup, flooded);
            row.p99_over_idle_ms = row.p99_ms - *idle_p99_ms.get_or_insert(row.p99_ms);
            print(&row);
            rows.push(row);
        }
    }
    report::print_json(&Report { rows });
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
        print!("{:>9.0}{:>8.1}", row.flood_per_s, row.worker_cpu_us);
    }
    println!();
}

fn measure(load: Load, setup: Setup, flooded: bool) -> Row {
    let server = Running::start(setup);
    let address = server.address;
    let is_over = AtomicBool::new(false);
    let mut bystander = Client::connect(address, "quiet", load);
    bystander.exchange();
    let (mut times_ms, flood_per_s, worker_cpu_us) = thread::scope(|scope| {
        if !flooded {
            return (sample(&mut bystander, IDLE_TIME), 0.0, 0.0);
        }
        let (started, has_started) = mpsc::channel();
        let is_over = &is_over;
        scope.spawn(move || flood(address, load, &started, is_over));
        has_started.recv().expect("the flood starts");
        let (before, began) = (server.work(), Instant::now());
        let times_ms = sample(&mut bystander, FLOOD_TIME);
        let (after, took) = (server.work(), began.elapsed());
        is_over.store(true, Ordering::Relaxed);
        let units = (after.units - before.units) as f64;
        let cpu_us = (after.cpu - before.cpu).as_secs_f64() * 1e6;
        (times_ms, units / took.as_secs_f64(), cpu_us / units)
    });
    server.stop();
    times_ms.sort_by(f64::total_cmp);
    let percentile = |percent: usize| times_ms[(times_ms.len() * percent).div_ceil(100) - 1];
    Row {
        load: load.name(),
        server: setup.name(),
        flooded,
        samples: times_ms.len(),
        p50_ms: percentile(50),
        p99_ms: percentile(99),
        p99_over_idle_ms: 0.0,
        flood_per_s,
        worker_cpu_us,
    }
}

/// Returns the duration of each exchange in milliseconds.
fn sample(bystander: &mut Client, time: Duration) -> Vec<f64> {
    let end = Instant::now() + time;
    let mut times_ms = Vec::new();
    while Instant::now() < end {
        thread::sleep(PAUSE);
        let began = Instant::now();
        bystander.exchange();
        times_ms.push(began.elapsed().as_secs_f64() * 1e3);
    }
    times_ms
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
            Load::Requests | Load::EmptyRequests => clients.iter_mut().for_each(|client| {
                client.receive();
                client.send();
            }),
            Load::Streams => {
                clients.iter_mut().for_each(Client::discard_input);
                thread::sleep(Duration::from_millis(1));
            }
            Load::WebSockets => {
                clients.iter_mut().for_each(Client::receive);
                clients.iter_mut().for_each(Client::send);
            }
        }
    }
}
