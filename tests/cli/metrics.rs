//! Generates the manual's list of metrics from a running node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;

use meshwork::passes::PassHost;
use meshwork_test_support::manual::assert_generated;
use meshwork_test_support::released::{Process, Sandbox};
use serde_json::{Value, json};

/// Sends a request to the control socket of node `a`, and returns the response.
fn request(sandbox: &Sandbox, request: &Value) -> Value {
    let mut stream = UnixStream::connect(sandbox.path("a.sock")).unwrap();
    stream.write_all(format!("{request}\n").as_bytes()).unwrap();
    serde_json::from_str(&BufReader::new(stream).lines().next().unwrap().unwrap()).unwrap()
}

/// Starts a mesh in which every metric gets a series: node `a` has a peer, and runs one job that
/// succeeds and one that fails. Returns both nodes, and the HTTP address and token of `a`.
fn start_mesh(sandbox: &Sandbox) -> (Process, Process, String, String) {
    fs::write(sandbox.path("node.toml"), "protocol_period = \"100ms\"\nslots = 2\n").unwrap();
    let _passes = PassHost::open(&sandbox.path("passes"), None).unwrap();
    let mut command = sandbox.command(&[
        "node",
        "--id=a",
        "--bind=127.0.0.1:0",
        "--socket=a.sock",
        "--config=node.toml",
        "--http=127.0.0.1:0",
        "--http-passes=passes",
        "--run=succeed=true",
        "--run=refuse=exit 65",
    ]);
    let mut a = sandbox.spawn("a", &mut command);
    let mut page = None;
    a.wait_until("the node has printed `http://ADDRESS/#token=TOKEN`", |a| {
        page = (a.stdout() + &a.stderr()).split_once("/#token=").map(|(url, rest)| {
            let token = rest.chars().take_while(char::is_ascii_hexdigit).collect();
            (url.rsplit_once("http://").unwrap().1.to_owned(), token)
        });
        page.is_some()
    });
    let (address, token) = page.unwrap();

    let status = || request(sandbox, &json!({ "request": "status" }))["status"].take();
    let seed = format!("--seed={}", status()["gossip"].as_str().unwrap());
    let b = sandbox.node("b", &["--config=node.toml", "--slots=0", &seed]);
    let jobs = ["succeed", "refuse"]
        .map(|handler| json!({ "handler": handler, "arguments": 1, "key": "k", "tenant": "acme" }));
    let enqueued = request(sandbox, &json!({ "request": "enqueue", "jobs": jobs }));
    assert_eq!(enqueued["accepted"], 2, "{enqueued}");
    a.wait_until("the jobs have finished", |_| {
        let status = status();
        status["store"]["succeeded"] == 1 && status["store"]["dead"] == 1
    });
    (a, b, address, token)
}

/// Returns the body of `GET /metrics`. HTTP/1.0 keeps the response free of chunked encoding.
fn get_metrics(address: &str, token: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    let head = format!(
        "GET /metrics HTTP/1.0\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
}

/// Returns the label names of a metric family, formatted as a cell of the manual's table.
fn labels(scrape: &str, family: &str) -> String {
    let series = scrape.lines().filter_map(|line| line.strip_prefix(family)?.split_once('{'));
    let series = series.filter(|(suffix, _)| ["", "_total", "_count"].contains(suffix));
    let pairs = series.flat_map(|(_, rest)| rest.split(','));
    let mut labels: BTreeSet<_> = pairs.filter_map(|pair| Some(pair.split_once('=')?.0)).collect();
    let scope = (!labels.remove("node")).then(|| "mesh".to_owned());
    let labels = scope.into_iter().chain(labels.iter().map(|label| format!("`{label}`")));
    labels.collect::<Vec<_>>().join(", ")
}

#[test]
fn metrics_reference_page_matches_the_exported_metrics() {
    let sandbox = Sandbox::default();
    let (mut node, _peer, address, token) = start_mesh(&sandbox);
    let mut scrape = String::new();
    // A metric family is exported only once it has a series. Wait for the families whose first
    // series appears last.
    let late = [
        "meshwork_handler_run_seconds",
        "meshwork_queue_jobs",
        "meshwork_store_round_trip_seconds",
        "meshwork_store_size_bytes",
        "meshwork_tenant_busy_seconds",
        "tenant=\"acme\"",
    ];
    node.wait_until("every metric has a series", |_| {
        scrape = get_metrics(&address, &token);
        late.iter().all(|name| scrape.contains(name))
    });
    let comments = |prefix| -> BTreeMap<_, _> {
        scrape.lines().filter_map(|line| line.strip_prefix(prefix)?.split_once(' ')).collect()
    };
    let helps = comments("# HELP ");
    let mut table = String::from("| Metric | Labels | Meaning |\n|---|---|---|\n");
    for (family, kind) in comments("# TYPE ") {
        let name = family.trim_start_matches("meshwork_").trim_end_matches("_total");
        let name = match kind {
            "counter" => format!("`{name}_total`"),
            "gauge" => format!("`{name}`"),
            kind => format!("`{name}` ({kind})"),
        };
        table += &format!("| {name} | {} | {} |\n", labels(&scrape, family), helps[family]);
    }
    assert_generated("docs/reference/metrics.md", "metrics", &table);
}
