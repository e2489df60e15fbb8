//! Tests the example service end to end, with two processes, HTTP and one database.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use meshwork_test_support::process::Process;
use meshwork_test_support::program::example;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// A running service, which is killed when it is dropped.
struct Service {
    child: Process,
    stdout: BufReader<ChildStdout>,
    http: String,
    gossip: String,
}

impl Service {
    fn start(id: &str, database: &str, seeds: &[&str]) -> Self {
        let mut child = Process::spawn(
            Command::new(example("embed"))
                .args([id, "127.0.0.1:0", database])
                .args(seeds)
                .stdout(Stdio::piped()),
        );
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        stdout.read_line(&mut line).unwrap();
        let rest = line.split_once(" serves http://").expect("it says where").1;
        let (http, gossip) = rest.split_once(", and gossips at ").expect("it says where");
        Self { child, stdout, http: http.into(), gossip: gossip.trim().into() }
    }

    fn request(&self, head: &str, body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.http).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let length = body.len();
        write!(
            stream,
            "{head} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\
             content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
        )
        .unwrap();
        stream
    }

    /// Sends a request, and returns the response's status and body.
    fn ask(&self, head: &str, body: &str) -> (u16, String) {
        let mut text = String::new();
        self.request(head, body).read_to_string(&mut text).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").expect("an HTTP answer");
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.into())
    }

    /// Stops the service with SIGINT, and returns its remaining output.
    fn interrupt(mut self) -> String {
        kill_process(Pid::from_child(&self.child), Signal::INT).unwrap();
        let mut said = String::new();
        self.stdout.read_to_string(&mut said).unwrap();
        assert!(self.child.wait().unwrap().success());
        said
    }
}

#[test]
fn example_service_responds_with_job_outcomes_and_streams_membership_events() {
    let folder = tempfile::tempdir().unwrap();
    let database = folder.path().join("jobs.db").display().to_string();
    let first = Service::start("worker-1", &database, &[]);

    let (status, body) = first.ask("POST /words", r#"{"text":"To be or not to be"}"#);
    assert_eq!(status, 200, "{body}");
    let count: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(count["words"]["to"], 2);
    assert_eq!(count["node"], "worker-1");

    let many: Vec<String> = (0..1_001).map(|n| format!("word{n}")).collect();
    let (status, body) =
        first.ask("POST /words", &serde_json::json!({ "text": many.join(" ") }).to_string());
    assert_eq!((status, body.as_str()), (422, "more than 1000 words"));

    let mut events = BufReader::new(first.request("GET /events", ""));
    let mut next_line = |name: &str, is_it: fn(&Value) -> bool| loop {
        let mut line = String::new();
        assert_ne!(events.read_line(&mut line).unwrap(), 0, "the stream goes on until {name}");
        // Skip HTTP headers and chunk sizes, which are not JSON objects.
        let Ok(line @ Value::Object(_)) = serde_json::from_str::<Value>(&line) else { continue };
        if is_it(&line) {
            return line;
        }
    };
    let snapshot = next_line("the snapshot", |line| line["snapshot"].is_object());
    assert_eq!(snapshot["snapshot"]["members"][0]["id"], "worker-1");
    let second = Service::start("worker-2", &database, &[&first.gossip]);
    let joined = next_line("a member joins", |line| line["event"]["change"] == "joined");
    assert_eq!(joined["event"]["member"]["id"], "worker-2");
    let (status, _) = second.ask("POST /words", r#"{"text":"from the other one"}"#);
    assert_eq!(status, 200);
    let said = second.interrupt();
    assert!(said.contains("finished: true") && said.contains("retired: true"), "{said}");
    let left = next_line("it leaves", |line| line["event"]["change"] == "left");
    assert_eq!(left["event"]["member"]["id"], "worker-2");

    let (_, metrics) = first.ask("GET /metrics", "");
    let metrics: Value = serde_json::from_str(&metrics).unwrap();
    assert!(metrics["jobs_started"].as_u64() >= Some(2), "{metrics}");
}
