//! Runs the headline workloads alternately with this source tree and with an earlier release.
//!
//! Run with `cargo bench --bench releases [-- WORKLOAD.. --against=COMMIT --rounds=N --json]`. Each
//! figure, including the ratio, is the median of its rounds. Every run has its own process and
//! database. The earlier release is exported with git and built in `target/releases`, which takes
//! several minutes the first time.
//!
//! `--profile` adds a run of this tree, and prints the SQL functions in which the server spent most time.

use std::path::Path;
use std::process::{Command, ExitCode};

use meshwork_bench_support::median::median;
use meshwork_bench_support::report;
use meshwork_bench_support::trees::{PREVIOUS, build_both, output};
use meshwork_test_support::postgres::Server;
use serde::Serialize;

/// The name of each workload in `workloads.rs`, and a description of the figure that it prints.
const WORKLOADS: [(&str, &str); 32] = [
    ("quiet-tenant", "a quiet tenant's job beside a backlog, SQLite, ms"),
    ("sqlite", "no-op jobs per second, SQLite"),
    ("sqlite-singly", "  enqueued singly by 16 callers"),
    ("sqlite-tenants", "  of 20 tenants"),
    ("postgres", "no-op jobs per second, PostgreSQL"),
    ("singly", "  enqueued singly by 16 callers"),
    ("tenants", "  of 20 tenants"),
    ("priorities", "  of 3,000 priorities"),
    ("one-node", "  on one node"),
    ("large-buffer", "  on one node with `buffer = 5000`"),
    ("serial-key", "  on one serial key"),
    ("serial-keys", "  on 1,000 serial keys"),
    ("unreached-keys", "  under an unreached limit on 1,000 keys"),
    ("unreached-rate", "  under an unreached rate on 1,000 keys"),
    ("unreached-handler", "  under an unreached limit on their handler"),
    ("reached-key", "use of a key's two places by 50 ms jobs, %"),
    ("reached-tenant", "  of a tenant's"),
    ("reached-queue", "  of a queue's"),
    ("reached-handler", "  of a handler's"),
    ("backlog-cpu", "server CPU per job, backlog on 16 nodes, µs"),
    ("single-cpu", "server CPU per job, single enqueues, µs"),
    ("sql-cpu", "  by SQL"),
    ("sql-busy-cpu", "  by SQL from 32 busy clients"),
    ("sql-flushes", "WAL flushes per 100 jobs from those clients"),
    ("awaited-job", "time of an awaited job, in row updates"),
    ("five-steps", "  of a flow with 5 steps"),
    ("five-children", "  of a flow with 5 children"),
    ("sql-start", "  from an enqueue by SQL to the start"),
    ("cold-signal", "  from a 20 KB signal to a suspended flow"),
    ("loaded-call", "  of a call to a loaded actor"),
    ("new-actors", "calls to new actors per 100 row updates"),
    ("stored-actors", "  to actors that are not loaded"),
];

/// The workloads that are also compared with jobs without options. For that, each of their rounds
/// also runs the `postgres` workload.
const WITH_OPTIONS: [&str; 4] =
    ["serial-keys", "unreached-keys", "unreached-rate", "unreached-handler"];

#[derive(Serialize)]
struct Row {
    workload: &'static str,
    previous: f64,
    current: f64,
    ratio: f64,
    of_plain: Option<f64>,
}

/// Selects each SQL function's share of the total function time, including waits for locks and for
/// a CPU.
const PROFILE: &str = "
    SELECT format('%8s %% %s, %s calls', round(100 * self_time / sum(self_time) OVER ()), funcname, calls)
    FROM pg_stat_user_functions ORDER BY self_time DESC LIMIT 10";

fn measure(server: &Server, program: &Path, workload: &str, is_profiled: bool) -> f64 {
    let database = format!("run_{}", fastrand::u32(..));
    server.create(&database, None);
    if is_profiled {
        server.ask("postgres", &format!("ALTER DATABASE {database} SET track_functions = pl"));
    }
    let pid =
        server.ask("postgres", "SELECT split_part(pg_read_file('postmaster.pid'), E'\\n', 1)");
    let mut run = Command::new(program);
    let figure =
        output(run.env("POSTGRES_PID", pid.trim()).arg(workload).arg(server.url(&database)));
    if is_profiled {
        // Backends report their statistics as they exit.
        std::thread::sleep(std::time::Duration::from_secs(1));
        println!("{}", server.ask(&database, PROFILE));
    }
    // Drop the database, because vacuuming it would disturb the next run.
    server.ask("postgres", &format!("DROP DATABASE {database} WITH (FORCE)"));
    figure.trim().parse().expect("a workload prints a number")
}

fn main() -> ExitCode {
    let (flags, names): (Vec<_>, Vec<_>) =
        std::env::args().skip(1).partition(|it| it.starts_with('-'));
    let flag = |prefix| flags.iter().find_map(|flag| flag.strip_prefix(prefix));
    let known = WORKLOADS.map(|(name, _)| name);
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        eprintln!("there is no workload `{name}`; choose from: {}", known.join(", "));
        return ExitCode::FAILURE;
    }
    let Ok(rounds @ 1..) = flag("--rounds=").unwrap_or("3").parse::<usize>() else {
        eprintln!("--rounds needs a number of at least 1");
        return ExitCode::FAILURE;
    };
    let against = flag("--against=").unwrap_or(PREVIOUS);
    let programs = build_both(against, "releases", "workloads");

    let (server, mut rows) = (Server::start(true), Vec::new());
    println!("{:<52}{against:>10}{:>10}{:>7}{:>10}", "", "this tree", "ratio", "of plain");
    for (workload, figure) in WORKLOADS {
        if names.is_empty() || names.iter().any(|name| name == workload) {
            let mut shares = Vec::new();
            let round = |_| {
                let pair = programs.each_ref().map(|it| measure(&server, it, workload, false));
                if WITH_OPTIONS.contains(&workload) {
                    shares.push(pair[1] / measure(&server, &programs[1], "postgres", false));
                }
                pair
            };
            let figures: Vec<[f64; 2]> = (0..rounds).map(round).collect();
            let [previous, current] = [0, 1].map(|nth| median(figures.iter().map(|it| it[nth])));
            // Take the ratio within each round, because the machine's speed changes less within a
            // round than between rounds.
            let ratio = median(figures.iter().map(|[previous, current]| current / previous));
            let of_plain = (!shares.is_empty()).then(|| median(shares));
            let share = of_plain.map_or_default(|it| format!("{it:>10.2}"));
            println!("{figure:<52}{previous:>10.1}{current:>10.1}{ratio:>7.2}{share}");
            rows.push(Row { workload, previous, current, ratio, of_plain });
            if flag("--profile").is_some() {
                measure(&server, &programs[1], workload, true);
            }
        }
    }
    report::print_json(&rows);
    ExitCode::SUCCESS
}
