//! Measures the cost of a pass, the CPU use of an idle worker, and failover time.
//!
//! Run with `cargo bench --bench passes [-- --json]`. Progress goes to stderr and the table to
//! stdout. With `--json`, the last line of stdout is a JSON object. Workers are child processes
//! that run this same program.
//!
//! The floors (hardware baselines) and the results compared with them are measured on two pinned
//! CPUs, which the client and the worker regularly swap. The benchmark fails if a result is faster
//! than its floor.

mod actors;
mod common;
mod copy;
mod failover;
mod latency;
mod scale;
#[cfg(target_arch = "x86_64")]
mod transfers;
mod worker;

use std::process::ExitCode;

use meshwork::passes::Spin;
use meshwork_bench_support::{median, report};
use serde::Serialize;

use self::actors::Actors;
use self::common::floors::Floors;
use self::common::median;
use self::common::pinning;
use self::common::scan::scan_ns;
use self::common::scenario;
use self::latency::Bench;

/// The number of measurements per figure. The median is reported.
const ROUNDS: usize = 9;

#[derive(Serialize)]
struct Report {
    /// The fraction of submitted passes that returned the correct result.
    accepted: f64,
    throughput_per_s: f64,
    submit_ns: f64,
    rtt_idle_sleep_us: f64,
    rtt_idle_spin_ns: f64,
    rtt_depth1_ns: f64,
    line_rtt_ns: f64,
    line_rtt_idle_ns: f64,
    futex_wake_us: f64,
    idle_cpu_percent: f64,
    scan_8_ns: f64,
    scan_64_ns: f64,
    actor_submit_over_floor: f64,
    actor_batch_per_s: f64,
    failover_ms: f64,
    copy_ratio_64k: f64,
    /// This and the next two fields are median ratios of a round-trip time to its hardware baseline
    /// from the same round.
    depth1_over_floor: f64,
    idle_spin_over_floor: f64,
    idle_sleep_over_floor: f64,
    #[serde(flatten)]
    counted: Option<Counted>,
    /// Always `true`, because the benchmark does not run unpinned.
    pinned: bool,
    cpu: String,
    scale: Vec<scale::Row>,
}

/// Counts per pass. Locked instructions are counted with 512 passes in flight.
#[derive(Serialize)]
struct Counted {
    transfers_512: f64,
    transfers_depth1: f64,
    locked_client: f64,
    locked_worker: f64,
}

/// The figures that appear in the table but not in the JSON.
struct ExtraFigures {
    floors: Floors,
    sustained_ns: f64,
    failovers: usize,
    actor_floor_ns: f64,
    actor_submit_ns: f64,
    copies_per_s: f64,
    passes_64k_per_s: f64,
}

/// Round-trip times and their hardware baselines. They are measured together, because a hypervisor
/// may move the virtual CPUs between measurements.
struct RoundTrips {
    floors: Floors,
    depth1_ns: f64,
    idle_spin_ns: f64,
    idle_sleep_ns: f64,
}

impl RoundTrips {
    fn measure() -> Self {
        let idle_sleep_ns = scenario::rtt_idle_ns(&mut Bench::open(Spin::Adaptive).echoes);
        let floors = Floors::measure();
        let mut bench = Bench::open(Spin::Always);
        let (depth1_ns, idle_spin_ns) =
            (bench.rtt_depth1_ns(), scenario::rtt_idle_ns(&mut bench.echoes));
        Self { floors, depth1_ns, idle_spin_ns, idle_sleep_ns }
    }
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let Some(worker) = worker::Role::parse(&args) {
        worker.run();
        return ExitCode::SUCCESS;
    }
    #[cfg(target_arch = "x86_64")]
    if let [role, directory, depth] = &args[..]
        && role == STEPPED
    {
        transfers::play(directory.as_ref(), depth.parse().expect("a number"));
        return ExitCode::SUCCESS;
    }
    let (report, beside) = measure();
    print(&report, &beside);
    report::print_json(&report);
    let over_floors = [
        ("back to back", report.depth1_over_floor),
        ("to a spinning worker", report.idle_spin_over_floor),
        ("to a sleeping worker", report.idle_sleep_over_floor),
    ];
    if let Some((what, ratio)) = over_floors.into_iter().find(|(_, ratio)| *ratio < 1.0) {
        eprintln!(
            "error: a round trip {what} took {ratio:.2} of its floor: run it again on a quiet machine"
        );
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn measure() -> (Report, ExtraFigures) {
    let trips = pinned_rounds("floors and round trips", RoundTrips::measure);
    let of = |each: fn(&RoundTrips) -> f64| median(trips.iter().map(each));
    let floors = Floors::medians(&trips.iter().map(|it| it.floors).collect::<Vec<_>>());
    let throughput = pinned_rounds("throughput", || {
        let mut bench = Bench::open(Spin::Adaptive);
        (scenario::throughput_per_s(&mut bench.echoes), bench.echoes.returned())
    });
    let submits =
        pinned_rounds("submit", || scenario::submit_ns(&mut Bench::open(Spin::Adaptive).echoes));
    eprintln!("idle worker");
    let idle_cpu_percent = latency::idle_cpu_percent();
    let scans = rounds("watchdog scans", |_| (scan_ns(8, 8), scan_ns(64, 64)));
    let actors = rounds("through the actors", |_| Actors::measure());
    eprintln!("failover");
    let failovers = failover::times_ms();
    let copies = rounds("64 KiB", copy::rates_per_s);
    let report = Report {
        accepted: throughput.iter().map(|(_, returned)| *returned).fold(1.0, f64::min),
        throughput_per_s: median(throughput.iter().map(|(per_s, _)| *per_s)),
        submit_ns: median(submits.iter().map(|ns| ns.burst)),
        rtt_idle_sleep_us: of(|it| it.idle_sleep_ns) / 1_000.0,
        rtt_idle_spin_ns: of(|it| it.idle_spin_ns),
        rtt_depth1_ns: of(|it| it.depth1_ns),
        line_rtt_ns: floors.line_rtt_ns,
        line_rtt_idle_ns: floors.line_rtt_idle_ns,
        futex_wake_us: floors.wake_to_run_ns / 1_000.0,
        idle_cpu_percent,
        scan_8_ns: median(scans.iter().map(|times| times.0)),
        scan_64_ns: median(scans.iter().map(|times| times.1)),
        actor_submit_over_floor: median(actors.iter().map(|a| a.submit_ns / a.floor_ns)),
        actor_batch_per_s: median(actors.iter().map(|a| a.batch_per_s)),
        failover_ms: median(failovers.iter().copied()),
        copy_ratio_64k: median(copies.iter().map(|rates| rates.passes / rates.by_hand)),
        depth1_over_floor: of(|it| it.depth1_ns / it.floors.line_rtt_ns),
        idle_spin_over_floor: of(|it| it.idle_spin_ns / it.floors.line_rtt_idle_ns),
        idle_sleep_over_floor: of(|it| it.idle_sleep_ns / it.floors.wake_to_run_ns),
        counted: count(),
        pinned: true,
        cpu: pinning::description(),
        scale: scale::measure(),
    };
    let beside = ExtraFigures {
        floors,
        sustained_ns: median(submits.iter().map(|ns| ns.sustained)),
        failovers: failovers.len(),
        actor_floor_ns: median(actors.iter().map(|a| a.floor_ns)),
        actor_submit_ns: median(actors.iter().map(|a| a.submit_ns)),
        copies_per_s: median(copies.iter().map(|rates| rates.by_hand)),
        passes_64k_per_s: median(copies.iter().map(|rates| rates.passes)),
    };
    (report, beside)
}

fn rounds<T>(what: &str, mut measure: impl FnMut(usize) -> T) -> Vec<T> {
    (1..=ROUNDS)
        .map(|round| {
            eprintln!("{what}, {round} of {ROUNDS}");
            measure(round)
        })
        .collect()
}

/// Like `rounds`, with this thread pinned to the client's CPU.
fn pinned_rounds<T>(what: &str, mut measure: impl FnMut() -> T) -> Vec<T> {
    pinning::on(&pinning::ALLOWED, || {
        rounds(what, |round| {
            pinning::pin_client(round);
            measure()
        })
    })
}

#[cfg(target_arch = "x86_64")]
const STEPPED: &str = "--stepped";

#[cfg(target_arch = "x86_64")]
fn count() -> Option<Counted> {
    eprintln!("cache line transfers, single-stepped");
    let [deep, single] = ["512", "1"].map(|depth| {
        let program = std::env::current_exe().expect("this program has a path");
        let (mut command, directory) =
            (std::process::Command::new(program), common::shared_directory());
        transfers::count(command.arg(STEPPED).arg(directory.path()).arg(depth))
    });
    let transfers::Counts { transfers: transfers_512, locked_client, locked_worker } = deep;
    Some(Counted {
        transfers_512,
        transfers_depth1: single.transfers,
        locked_client,
        locked_worker,
    })
}

/// Returns `None`, because counting needs an instruction decoder, which exists only for x86-64.
#[cfg(not(target_arch = "x86_64"))]
fn count() -> Option<Counted> {
    None
}

fn print(report: &Report, beside: &ExtraFigures) {
    let line = report.line_rtt_ns;
    println!("floors of this run: {}, pinned", report.cpu);
    println!("  cache line, round trip     {line:.0} ns");
    println!("  the same after 5 ms idle   {:.0} ns", report.line_rtt_idle_ns);
    println!("  futex wake, no waiter      {:.0} ns", beside.floors.wake_nobody_ns);
    println!("  futex wake to run, idle    {:.1} us", report.futex_wake_us);
    println!("passes of 48 bytes to a worker process");
    println!("  accepted                   {:.3} (all: 1.000)", report.accepted);
    println!(
        "  throughput, 512 in flight  {:.2} M/s (1.2 x the peer's: benches/peers)",
        report.throughput_per_s / 1e6
    );
    println!(
        "  submit while it drains     {:.1} ns (1.2 x the peer's: benches/peers)",
        report.submit_ns
    );
    println!("  and poll after each        {:.1} ns", beside.sustained_ns);
    println!(
        "  after 5 ms idle, sleeping  {:.1} us (0.6 x the peer's: benches/peers)",
        report.rtt_idle_sleep_us
    );
    println!(
        "  after 5 ms idle, spinning  {:.0} ns: {:.1} x its floor (at most 10)",
        report.rtt_idle_spin_ns, report.idle_spin_over_floor
    );
    println!(
        "  back to back, spinning     {:.0} ns: {:.1} x its floor (at most 5)",
        report.rtt_depth1_ns, report.depth1_over_floor
    );
    println!(
        "  idle worker                {:.2} % of a core (at most 0.5)",
        report.idle_cpu_percent
    );
    println!(
        "watchdog scan in memory, every row beating, with the reading of the clock ({:.1} ns)",
        beside.floors.clock_ns
    );
    println!("  8 slots                    {:.1} ns (the peer's: benches/peers)", report.scan_8_ns);
    println!(
        "  64 slots                   {:.1} ns (the peer's: benches/peers)",
        report.scan_64_ns
    );
    println!("through the actors");
    println!("  an echo and a wake         {:.0} ns", beside.actor_floor_ns);
    println!(
        "  one at a time              {:.0} ns: {:.2} x (at most 3)",
        beside.actor_submit_ns, report.actor_submit_over_floor
    );
    println!("  batches of 64              {:.2} M/s (at least 2)", report.actor_batch_per_s / 1e6);
    println!("kill -9 of a worker, {} times", beside.failovers);
    println!("  its pass runs elsewhere    {:.2} ms (median, at most 5)", report.failover_ms);
    println!("64 KiB of arguments, {} in flight", copy::DEPTH);
    println!("  by hand, between threads   {:.0} /s", beside.copies_per_s);
    println!("  passes                     {:.0} /s", beside.passes_64k_per_s);
    println!("  ratio                      {:.2} (at least 0.5)", report.copy_ratio_64k);
    if let Some(Counted { transfers_512, transfers_depth1, locked_client, locked_worker }) =
        report.counted
    {
        println!("counted for a pass, client and worker in turns of up to 16 passes");
        println!("  lines moved, 512 in flight {transfers_512:.2} (at most 4.5)");
        println!("  lines moved, one at a time {transfers_depth1:.2} (at most 6)");
        println!(
            "  locked instructions        client {locked_client:.2}, worker {locked_worker:.2}"
        );
    }
    println!(
        "on {} CPUs: thousand passes per second (Jain's index among clients)",
        pinning::ALLOWED.len()
    );
    println!(
        "  a pass  clients{}  knee",
        scale::WORKERS.map(|n| format!("{n:>6} workers")).concat()
    );
    for scale::Row { work_us, clients, per_s, fairness, knee } in &report.scale {
        let cells = per_s
            .iter()
            .zip(fairness)
            .map(|(per_s, fair)| format!("{:>7.0} ({fair:.2})", per_s / 1e3));
        println!("  {work_us:>3} us  {clients:>7}{}  {knee:>4}", cells.collect::<String>());
    }
}
