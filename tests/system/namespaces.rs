//! Simulates separate machines by running two nodes and a PostgreSQL server in their own network
//! namespaces. The test is skipped, with a message, if it cannot create namespaces.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use meshwork_test_support::network::Network;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::process::Process;
use meshwork_test_support::program::meshwork_path;
use meshwork_test_support::skip;

const JOBS: u32 = 1_000;

/// A node that has started, in a folder of its own.
struct Node {
    _process: Process,
    folder: tempfile::TempDir,
}

impl Node {
    fn start(network: &Network, n: usize, port: u16) -> Self {
        let store = format!("postgres://postgres@10.77.0.1:{port}/postgres");
        Self::with(network, n, &store, "")
    }

    /// Starts a node with the mesh's encryption key, and with `settings` as its configuration file.
    fn with(network: &Network, n: usize, store: &str, settings: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("node.toml"), settings).unwrap();
        let log = fs::File::create(folder.path().join("log")).unwrap();
        let mut node = Command::new("ip");
        node.args(["netns", "exec", network.host(n)]).arg(meshwork_path()).arg("node");
        node.args(["--id", &format!("n{n}"), "--bind", &format!("10.77.0.{n}:7946")]);
        node.args(["--config", "node.toml"]);
        node.args(["--seed", "10.77.0.2:7946", "--drain", "0s"]);
        node.args(["--db", store]);
        // Remove the test suite's `MESHWORK_*` variables, which are not node settings.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("MESHWORK_") {
                node.env_remove(name);
            }
        }
        node.env("MESHWORK_KEYS", "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=")
            .env_remove("RUST_LOG");
        node.current_dir(folder.path()).env("XDG_RUNTIME_DIR", folder.path());
        let mut node = Process::spawn(node.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log));
        let mut says = String::new();
        BufReader::new(node.stdout.as_mut().unwrap()).read_line(&mut says).unwrap();
        assert!(says.contains("generation 1"), "{says}");
        Self { _process: node, folder }
    }

    /// Runs a command against this node, and returns its stdout followed by its stderr.
    fn ask(&self, command: &str) -> String {
        let mut meshwork = Command::new(meshwork_path());
        let output =
            meshwork.arg(command).env("XDG_RUNTIME_DIR", self.folder.path()).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn reload(&self, settings: &str) -> String {
        fs::write(self.folder.path().join("node.toml"), settings).unwrap();
        self.ask("reload")
    }
}

#[test]
fn separate_machines_finish_all_jobs_despite_a_partition() {
    let Some(network) = Network::new(&["db", "a", "b"]) else {
        skip("making network namespaces needs root");
        return;
    };
    let server = Server::start_in(true, Some((network.host(1), "10.77.0.1")));
    let nodes = [2, 3].map(|n| Node::start(&network, n, server.port()));
    let ask = |sql: &str| server.ask("postgres", sql);
    let enqueue = "SELECT count(meshwork.enqueue('digest', '{\"path\": \"/proc/version\", \"wait_ms\": 20}'))";
    assert_eq!(ask(&format!("{enqueue} FROM generate_series(1, {JOBS})")), JOBS.to_string());

    let until = Instant::now() + Duration::from_secs(90);
    let wait = |sql: &str| {
        while ask(sql) != "t" {
            let states = "SELECT string_agg(state || ' ' || count, ', ') FROM (
                SELECT state, count(*) AS count FROM meshwork.job GROUP BY state) s";
            assert!(Instant::now() < until, "{sql}: {}", ask(states));
            thread::sleep(Duration::from_millis(20));
        }
    };
    // Wait until both nodes are running jobs.
    let ran = "SELECT count(*) > 20 FROM meshwork.job WHERE state = 'succeeded' AND owner = ";
    ["'n2'", "'n3'"].iter().for_each(|node| wait(&format!("{ran}{node}")));
    network.link(3, "down");
    // The partitioned node keeps its jobs until it reconnects or its lease expires. The other node
    // runs the rest.
    wait("SELECT bool_and(owner = 'n3' OR state = 'succeeded') FROM meshwork.job");
    network.link(3, "up");
    wait("SELECT bool_and(state = 'succeeded') FROM meshwork.job");
    let digest = fs::read("/proc/version").unwrap().len().to_string();
    let results =
        format!("SELECT count(*) FROM meshwork.job WHERE result::json ->> 'bytes' = '{digest}'");
    assert_eq!(ask(&results), JOBS.to_string());
    drop(nodes);
}

#[test]
fn insecure_mode_can_be_enabled_only_at_startup_and_logs_a_warning() {
    let Some(network) = Network::new(&["open", "closed"]) else {
        skip("making network namespaces needs root");
        return;
    };
    let insecure = "insecure = true\nencryption = \"send\"";
    let open = Node::with(&network, 1, "jobs.db", insecure);
    assert!(open.ask("status").contains("warning: insecure"));
    assert!(open.reload("").starts_with("reloaded: sends with key 9bed24fb, accepts 9bed24fb\n"));
    assert!(!open.ask("status").contains("insecure"));

    let closed = Node::with(&network, 2, "jobs.db", "");
    assert!(
        closed
            .reload(insecure)
            .contains("nothing was reloaded: bind: 10.77.0.2:7946 is not a loopback")
    );
    assert!(!closed.ask("status").contains("insecure"));
    for (node, warns) in [(open, true), (closed, false)] {
        let log = fs::read_to_string(node.folder.path().join("log")).unwrap();
        assert_eq!(log.contains("insecure: any process that reaches this node"), warns, "{log}");
    }
}
