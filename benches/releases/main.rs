//! Runs the headline workloads alternately with this source tree and with an earlier release.
//!
//! Run with `cargo bench --bench releases [-- WORKLOAD.. --against=COMMIT --rounds=N --json]`. Each
//! figure, including the ratio, is the median of its rounds. Every run has its own process and
//! database. The earlier release is exported with git and built in `target/releases`, which takes
//! several minutes the first time.
//!
//! `--profile` adds a run of this tree, and prints the SQL functions in which the server spent most time.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use meshwork_bench_support::median::median;
use meshwork_bench_support::report;
use meshwork_test_support::postgres::Server;
use serde::Serialize;

/// The commit of the newest release, which is the default for `--against`.
const PREVIOUS: &str = "c8962690";

/// The name of each workload in `workloads.rs`, and a description of the figure that it prints.
const WORKLOADS: [(&str, &str); 17] = [
    ("quiet-tenant", "a quiet tenant's job beside a backlog, SQLite, ms"),
    ("sqlite", "no-op jobs per second, SQLite"),
    ("postgres", "no-op jobs per second, PostgreSQL"),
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

/// Runs a command, asserts that it succeeds, and returns its output.
fn output(command: &mut Command) -> String {
    let output = command.stderr(Stdio::inherit()).output().expect("the program starts");
    assert!(output.status.success(), "{command:?} has failed");
    String::from_utf8(output.stdout).expect("the output is text")
}

/// Exports a commit, and adds the workloads to its benchmarks.
fn export(root: &Path, commit: &str) -> PathBuf {
    let tree = root.join("target/releases").join(commit);
    let (manifest, archive) = (tree.join("benches/Cargo.toml"), tree.join("source.tar"));
    if !manifest.exists() {
        fs::create_dir_all(&tree).expect("the target folder is writable");
        output(Command::new("git").current_dir(root).args(["archive", commit, "-o"]).arg(&archive));
        output(Command::new("tar").current_dir(&tree).arg("-xf").arg(&archive));
    }
    let (source, text) = (tree.join("benches/releases/workloads.rs"), include_str!("workloads.rs"));
    if !fs::read_to_string(&source).is_ok_and(|it| it == text) {
        fs::create_dir_all(tree.join("benches/releases")).expect("the target folder is writable");
        fs::write(source, text).expect("the target folder is writable");
    }
    let benches = fs::read_to_string(&manifest).expect("the release has benchmarks");
    let entry =
        "\n[[bench]]\nname = \"workloads\"\npath = \"releases/workloads.rs\"\nharness = false\n";
    if !benches.contains("name = \"workloads\"") {
        fs::write(manifest, benches + entry).expect("the target folder is writable");
    }
    tree
}

/// Builds the workloads in a source tree, and returns the program.
fn build(tree: &Path, packages: &[&str]) -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    // With a shared target folder, cargo would confuse the crates of the two trees.
    cargo.current_dir(tree).arg("bench").arg("--target-dir").arg(tree.join("target"));
    cargo.args(packages).args(["--bench", "workloads", "--no-run"]);
    // Remove the variables that cargo has set for this benchmark. Build scripts watch some of them,
    // and would run again if the nested cargo inherited them.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| name.to_string_lossy().starts_with(it))
        {
            cargo.env_remove(name);
        }
    }
    let messages = output(cargo.arg("--message-format=json-render-diagnostics"));
    let program = |line| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        message["executable"].as_str().map(PathBuf::from)
    };
    messages.lines().rev().find_map(program).expect("cargo names the program")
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
    let root =
        Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is in a workspace");
    let old = export(root, against);
    // This tree is built without `-p`, which would select fewer features and force a rebuild.
    let programs = [build(&old, &["-p", "meshwork-benches"]), build(root, &[])];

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
            let share = of_plain.map(|it| format!("{it:>10.2}")).unwrap_or_default();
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
