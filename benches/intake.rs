//! Measures how fast the `meshwork` binary accepts jobs over HTTP and from files, and runs them in
//! Python workers, on SQLite.
//!
//! Run with `cargo bench --bench intake [-- WORKLOAD .. --against=BINARY --json]`. `--against` takes the
//! absolute path of another build, such as one with other compiler settings, and the two builds run
//! alternately. Each figure, including the ratio, is the median of its rounds. Only the `python`
//! workloads run jobs.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use meshwork_bench_support::figures::Figures;
use meshwork_bench_support::report;
use meshwork_test_support::process::Process;
use meshwork_test_support::program;
use serde_json::{Map, json};

const ROUNDS: usize = 7;
const CLIENTS: usize = 32;
const REQUESTS_PER_CLIENT: usize = 250;
const IMPORTED_JOBS: usize = 50_000;
const NOTE: &str = "Bitte an der Hintertür abgeben und zweimal läuten";

/// A workload, which returns jobs per second. Its arguments are a function that returns a command for
/// the binary, and the working folder.
type Workload = fn(Binary, &Path) -> f64;
type Binary<'a> = &'a dyn Fn() -> Command;

const WORKLOADS: [(&str, Workload); 6] = [
    ("http", http),
    ("json_lines", json_lines),
    ("utf16_csv", utf16_csv),
    ("python_1", |binary, folder| {
        python(binary, folder, 40_000, ["--worker-count=1", "--slots=1"])
    }),
    ("python_2", |binary, folder| {
        python(binary, folder, 40_000, ["--worker-count=2", "--slots=2"])
    }),
    // With fewer workers than slots, as by default, the handler has a concurrency limit.
    ("python_capped", |binary, folder| {
        python(binary, folder, 40_000, ["--worker-count=1", "--slots=2"])
    }),
];

fn job(order: usize) -> String {
    json!({ "handler": "ship", "arguments": { "order": order, "note": NOTE } }).to_string()
}

fn http(binary: Binary, _: &Path) -> f64 {
    let mut binary = binary();
    binary.args(["node", "--db=jobs.db", "--socket=node.sock", "--http=127.0.0.1:0"]);
    let mut node = Process::spawn(binary.stdout(Stdio::piped()).stderr(Stdio::null()));
    let mut lines = BufReader::new(node.stdout.take().expect("a pipe")).lines();
    let page = lines.find_map(|line| Some(line.ok()?.strip_prefix("page http://")?.to_owned()));
    let page = page.expect("the node prints the address of its page");
    let (address, token) = page.split_once("/#token=").expect("a token");
    let began = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| post_jobs(address, token).expect("the node responds"));
        }
    });
    (CLIENTS * REQUESTS_PER_CLIENT) as f64 / began.elapsed().as_secs_f64()
}

/// Enqueues one job after another. The node closes the connection after each response.
fn post_jobs(address: &str, token: &str) -> std::io::Result<()> {
    for body in (0..REQUESTS_PER_CLIENT).map(job) {
        let request = format!(
            "POST /api/v1/jobs HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let (mut stream, mut response) = (TcpStream::connect(address)?, String::new());
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut response)?;
        assert!(response.starts_with("HTTP/1.1 201"), "{response}");
    }
    Ok(())
}

fn json_lines(binary: Binary, folder: &Path) -> f64 {
    let text: String = (0..IMPORTED_JOBS).map(|order| job(order) + "\n").collect();
    import(binary().arg("enqueue"), folder, text.as_bytes())
}

fn utf16_csv(binary: Binary, folder: &Path) -> f64 {
    let mut text = String::from("\u{feff}order,note\r\n");
    text.extend((0..IMPORTED_JOBS).map(|order| format!("{order},{NOTE}\r\n")));
    let bytes: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    import(binary().args(["enqueue", "ship"]), folder, &bytes)
}

fn import(enqueue: &mut Command, folder: &Path, file: &[u8]) -> f64 {
    std::fs::write(folder.join("input"), file).expect("the file is written");
    let began = Instant::now();
    succeed(enqueue.args(["--db=jobs.db", "--from=input"]));
    IMPORTED_JOBS as f64 / began.elapsed().as_secs_f64()
}

/// Runs a backlog through the manual's example worker. The time includes the node's start and exit.
fn python(binary: Binary, folder: &Path, jobs: usize, flags: [&str; 2]) -> f64 {
    let job = json!({ "handler": "count", "arguments": { "text": "" } });
    import(binary().arg("enqueue"), folder, format!("{job}\n").repeat(jobs).as_bytes());
    std::fs::write(folder.join("worker.py"), include_str!("../examples/worker.py"))
        .expect("the file is written");
    let mut node = binary();
    node.env("PATH", std::env::var_os("PATH").expect("a PATH"));
    node.args(["node", "--db=jobs.db", "--worker=count=python3 worker.py", "--until-idle"])
        .args(flags);
    let began = Instant::now();
    succeed(&mut node);
    let rate = jobs as f64 / began.elapsed().as_secs_f64();
    let failed =
        succeed(binary().args(["jobs", "--db=jobs.db", "--status=retrying,dead", "--json"]));
    assert_eq!(failed, b"", "no job fails");
    rate
}

/// Runs a command, and returns its stdout.
fn succeed(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn run(workload: Workload, path: &Path) -> f64 {
    let folder = tempfile::tempdir().expect("a folder");
    let binary = || {
        let mut command = Command::new(path);
        command.env_clear().current_dir(&folder);
        command
    };
    succeed(binary().args(["migrate", "--db=jobs.db"]));
    workload(&binary, folder.path())
}

fn main() -> anyhow::Result<()> {
    let mut binaries = vec![program::meshwork_path().to_owned()];
    let mut chosen = Vec::new();
    for argument in std::env::args().skip(1).filter(|it| it != "--bench" && it != "--json") {
        if let Some(path) = argument.strip_prefix("--against=") {
            binaries.push(path.into());
        } else if let Some(workload) = WORKLOADS.iter().find(|(name, _)| *name == argument) {
            chosen.push(*workload);
        } else {
            let names = WORKLOADS.map(|(name, _)| name).join(", ");
            anyhow::bail!(
                "unknown argument `{argument}`; use --against=BINARY, --json or any of {names}"
            );
        }
    }
    if chosen.is_empty() {
        chosen.extend(WORKLOADS);
    }
    let mut all = Map::new();
    for (name, workload) in chosen {
        let (mut figures, mut rates) = (Figures::default(), vec![0.0; binaries.len()]);
        for round in 0..ROUNDS {
            // A run may slow down the next one, so rotate the order of the binaries in each round.
            for nth in (0..binaries.len()).map(|nth| (nth + round) % binaries.len()) {
                rates[nth] = run(workload, &binaries[nth]);
            }
            figures.add("jobs_per_s", rates[0]);
            if let [ours, .., other] = rates[..] {
                figures.add("other_jobs_per_s", other);
                figures.add("ratio", ours / other);
            }
        }
        all.insert(name.to_owned(), figures.print(name));
    }
    report::print_json(&all);
    Ok(())
}
