//! Measures a node's job throughput and start latency with each store.
//!
//! Run with `cargo bench --bench jobs [-- --json] [-- STORE ..]`. The stores are `memory`,
//! `sqlite`, `sqlite-normal` and `postgres`. Running all of them takes five to six minutes on two
//! CPUs.
//!
//! Handlers do nothing, and arguments are 256 bytes. The SQLite file and the PostgreSQL server that
//! the benchmark starts are in the temporary directory. PostgreSQL fsyncs every commit, as it does
//! by default. Claims and completions each use one PostgreSQL connection, so its backlog results
//! measure two connections.
//!
//! Progress goes to stderr and the table to stdout. With `--json`, the last line of stdout is a
//! JSON object. A null means that the measurement does not apply to that store.

mod backlog;
mod bare;
mod latency;
mod memory;
mod throughput;

use meshwork_bench_support::report;
use meshwork_bench_support::stores::Kind;
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    stores: Vec<Figures>,
    idle_queries_per_node_per_s: f64,
    idle_cpu_percent: f64,
    idle_steals: u64,
}

/// The results for one store. Rates are in jobs per second.
#[derive(Serialize)]
struct Figures {
    store: &'static str,
    durability: &'static str,
    enqueue_per_s_64: f64,
    enqueue_per_s_512: f64,
    e2e_per_s_64: f64,
    e2e_per_s_512: f64,
    claimed_e2e_per_s: f64,
    burn_down_per_s: f64,
    burn_down_per_s_4_slots: f64,
    claim_us_10k: f64,
    claim_us_1m: f64,
    start_p50_us: f64,
    start_p99_us: f64,
    steal_start_p50_us: f64,
    /// Like `burn_down_per_s`, with a smaller buffer.
    burn_down_per_s_small_buffer: f64,
    burn_down_per_s_4_slots_small_buffer: f64,
    /// The throughput of the plain SQL baseline. `e2e_over_bare` is `e2e_per_s_512` divided by
    /// this.
    bare_per_s: f64,
    e2e_over_bare: f64,
    /// Like `claim_us_10k`, for jobs with random priorities.
    random_claim_us_10k: f64,
    random_claim_us_1m: f64,
    /// The start latency of an urgent job behind a backlog of one million.
    urgent_start_p50_us: f64,
    urgent_start_p99_us: f64,
    node_mb_10k: f64,
    node_mb_1m: f64,
}

/// A line of the table.
type Row = (&'static str, fn(&Figures) -> f64);

const ROWS: [Row; 22] = [
    ("enqueued, 64 callers, jobs/s", |of| of.enqueue_per_s_64),
    ("enqueued, 512 callers", |of| of.enqueue_per_s_512),
    ("end to end, 64 callers", |of| of.e2e_per_s_64),
    ("end to end, 512 callers", |of| of.e2e_per_s_512),
    ("end to end, all jobs fit in the deque", |of| of.claimed_e2e_per_s),
    ("plain SQL baseline, 256 per commit", |of| of.bare_per_s),
    ("end to end, 512 callers / plain SQL", |of| of.e2e_over_bare),
    ("a backlog, 64 slots, claims of 64 and more", |of| of.burn_down_per_s_small_buffer),
    ("a backlog, 64 slots, claims of 256 and more", |of| of.burn_down_per_s),
    ("a backlog, 4 slots, claims of 64 and more", |of| of.burn_down_per_s_4_slots_small_buffer),
    ("a backlog, 4 slots, claims of 256 and more", |of| of.burn_down_per_s_4_slots),
    ("a claim of 64 beside 10,000 jobs, us", |of| of.claim_us_10k),
    ("a claim of 64 beside 1,000,000 jobs, us", |of| of.claim_us_1m),
    ("random priorities, 10,000 jobs, us", |of| of.random_claim_us_10k),
    ("random priorities, 1,000,000 jobs, us", |of| of.random_claim_us_1m),
    ("urgent job start with backlog, median, us", |of| of.urgent_start_p50_us),
    ("the same, 99th percentile, us", |of| of.urgent_start_p99_us),
    ("a node's memory beside 10,000 jobs, MB", |of| of.node_mb_10k),
    ("a node's memory beside 1,000,000 jobs, MB", |of| of.node_mb_1m),
    ("start on another node, median, us", |of| of.start_p50_us),
    ("the same, 99th percentile, us", |of| of.start_p99_us),
    ("first stolen start of a burst, median, us", |of| of.steal_start_p50_us),
];

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [role, location] = &args[..]
        && role == memory::ROLE
    {
        return memory::run_child(location);
    }
    let args = args.iter().map(String::as_str);
    let named: Vec<&str> = args.filter(|arg| !arg.starts_with('-')).collect();
    let kinds =
        Kind::ALL.into_iter().filter(|kind| named.is_empty() || named.contains(&kind.name()));
    let stores: Vec<Figures> = kinds.map(measure).collect();
    let idle = latency::idle();
    print!("{:<46}", "");
    stores.iter().for_each(|of| print!("{:>15}", format!("{} {}", of.store, of.durability)));
    println!();
    for (name, figure) in ROWS {
        print!("{name:<46}");
        stores.iter().for_each(|of| print!("{:>15}", text(figure(of))));
        println!();
    }
    println!(
        "five idle nodes over PostgreSQL: {:.2} transactions a second each, {:.2} % of a core for all, {} steal \
         requests in a minute",
        idle.queries_per_node_per_s, idle.cpu_percent, idle.steals
    );
    report::print_json(&Report {
        stores,
        idle_queries_per_node_per_s: idle.queries_per_node_per_s,
        idle_cpu_percent: idle.cpu_percent,
        idle_steals: idle.steals,
    });
}

/// Formats a figure for the table.
fn text(figure: f64) -> String {
    match figure {
        figure if figure.is_nan() => "-".into(),
        figure if figure < 10.0 => format!("{figure:.2}"),
        figure => format!("{figure:.0}"),
    }
}

fn measure(kind: Kind) -> Figures {
    let (store, durability) = (kind.store(), kind.durability());
    let told = |what: &str, figure: f64| {
        eprintln!("{}: {what}: {}", kind.name(), text(figure));
        figure
    };
    let [start_p50_us, start_p99_us] = latency::started_by_key_owner(kind);
    let e2e_per_s_512 = told("whole, 512 callers", throughput::end_to_end(kind, 512, 64));
    let bare_per_s = told("bare SQL", bare::end_to_end(kind));
    let backlog = backlog::measure(kind);
    let [claim_us_10k, claim_us_1m] = backlog.claim_us;
    let [random_claim_us_10k, random_claim_us_1m] = backlog.random_claim_us;
    let [urgent_start_p50_us, urgent_start_p99_us] = backlog.urgent_us;
    let [node_mb_10k, node_mb_1m] = backlog.node_mb;
    Figures {
        store,
        durability,
        enqueue_per_s_64: told("enqueued, 64 callers", throughput::enqueue(kind, 64)),
        enqueue_per_s_512: told("enqueued, 512 callers", throughput::enqueue(kind, 512)),
        e2e_per_s_64: told("whole, 64 callers", throughput::end_to_end(kind, 64, 64)),
        e2e_per_s_512,
        claimed_e2e_per_s: told(
            "whole, 512 callers, claimed",
            throughput::end_to_end(kind, 512, 1_024),
        ),
        burn_down_per_s: told("backlog, 64 slots", throughput::burn_down(kind, 64, 1_024)),
        burn_down_per_s_4_slots: told("backlog, 4 slots", throughput::burn_down(kind, 4, 1_024)),
        claim_us_10k: told("claim of 10 k", claim_us_10k),
        claim_us_1m: told("claim of 1 M", claim_us_1m),
        start_p50_us: told("start, median", start_p50_us),
        start_p99_us: told("start, 99 %", start_p99_us),
        steal_start_p50_us: told("stolen start", latency::stolen(kind)),
        burn_down_per_s_small_buffer: told(
            "backlog, 64 slots, small buffer",
            throughput::burn_down(kind, 64, 256),
        ),
        burn_down_per_s_4_slots_small_buffer: told(
            "backlog, 4 slots, small buffer",
            throughput::burn_down(kind, 4, 256),
        ),
        bare_per_s,
        e2e_over_bare: e2e_per_s_512 / bare_per_s,
        random_claim_us_10k: told("claim of 10 k, random priorities", random_claim_us_10k),
        random_claim_us_1m: told("claim of 1 M, random priorities", random_claim_us_1m),
        urgent_start_p50_us: told("urgent start, median", urgent_start_p50_us),
        urgent_start_p99_us: told("urgent start, 99 %", urgent_start_p99_us),
        node_mb_10k: told("a node's memory at 10 k, MB", node_mb_10k),
        node_mb_1m: told("a node's memory at 1 M, MB", node_mb_1m),
    }
}
