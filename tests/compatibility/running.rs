//! A mesh of two nodes that has run jobs, so that its reports contain every optional part.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use meshwork::passes::{
    ClientOptions, Pass, PassClient, PassHost, PassRegistry, WorkerOptions, WorkerThread,
};
use meshwork_test_support::released::{Process, Sandbox};
use serde_json::{Value, json};

use crate::commands::job;

/// A read timeout that turns a hang into a failure. It is far longer than any response takes.
const READ_LIMIT: Duration = Duration::from_secs(120);

/// Two running nodes. Node `a` serves HTTP and has run two jobs: job 1 succeeded, and job 2 is
/// dead. Node `b` has only joined the mesh.
pub(crate) struct Running {
    pub(crate) a: Process,
    _b: Process,
    _passes: BusyPasses,
    pub(crate) page: Page,
    /// The response to the request that enqueued the jobs.
    pub(crate) enqueued: Value,
    /// A connection that has sent `watch` before the jobs were enqueued.
    pub(crate) watcher: Control,
    // Declared last, so that the directory outlives the processes.
    pub(crate) sandbox: Sandbox,
}

impl Running {
    pub(crate) fn start() -> Self {
        let sandbox = Sandbox::default();
        let passes = BusyPasses::start(&sandbox.path("passes"));
        fs::write(sandbox.path("node.toml"), "protocol_period = \"100ms\"\nslots = 2\n").unwrap();
        let mut command = sandbox.command(&[
            "node",
            "--id=a",
            "--bind=127.0.0.1:0",
            "--socket=a.sock",
            "--config=node.toml",
            "--log-format=json",
            "--http=127.0.0.1:0",
            "--http-passes=passes",
            "--run=succeed=env >environment",
            "--run=refuse=exit 65",
        ]);
        let mut a = sandbox.spawn("a", command.env("RUST_LOG", "info"));
        let page = Page::of(&mut a);

        let mut control = Control::connect(&sandbox);
        let mut status = || control.ask(&json!({ "request": "status" }))["status"].take();
        let seed = format!("--seed={}", status()["gossip"].as_str().unwrap());
        let b = sandbox.node("b", &["--config=node.toml", "--slots=0", &seed]);

        let mut watcher = Control::connect(&sandbox);
        watcher.ask(&json!({ "request": "watch" }));
        let jobs = [(1, "succeed"), (2, "refuse")].map(|(number, handler)| {
            json!({ "id": job(number), "handler": handler, "arguments": 1, "key": "k", "tenant": "acme" })
        });
        let enqueued =
            Control::connect(&sandbox).ask(&json!({ "request": "enqueue", "jobs": jobs }));
        assert_eq!(enqueued["accepted"], 2, "{enqueued}");

        a.wait_until("the jobs have finished", |_| {
            let status = status();
            status.pointer("/tenants/0").is_some()
                && status["store"]["succeeded"] == 1
                && status["store"]["dead"] == 1
        });
        Self { a, _b: b, _passes: passes, page, enqueued, watcher, sandbox }
    }
}

/// A connection to the control socket of node `a`.
pub(crate) struct Control(BufReader<UnixStream>);

impl Control {
    pub(crate) fn connect(sandbox: &Sandbox) -> Self {
        let stream = UnixStream::connect(sandbox.path("a.sock")).unwrap();
        stream.set_read_timeout(Some(READ_LIMIT)).unwrap();
        Self(BufReader::new(stream))
    }

    /// Sends a request and returns the next line.
    pub(crate) fn ask(&mut self, request: &Value) -> Value {
        self.0.get_mut().write_all(format!("{request}\n").as_bytes()).unwrap();
        self.receive()
    }

    pub(crate) fn receive(&mut self) -> Value {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        serde_json::from_str(&line).unwrap()
    }
}

/// A client for the HTTP server of a node or of the demo.
pub(crate) struct Page {
    address: String,
    token: String,
}

impl Page {
    /// Waits until the process has printed its URL, which has the form `http://ADDRESS/#token=TOKEN`.
    pub(crate) fn of(process: &mut Process) -> Self {
        let parse = |output: &str| {
            let (url, rest) = output.split_once("/#token=")?;
            let token = rest.chars().take_while(char::is_ascii_hexdigit).collect();
            Some(Self { address: url.rsplit_once("http://")?.1.into(), token })
        };
        let mut page = None;
        process.wait_until("the URL of the page is printed", |process| {
            page = parse(&process.stdout()).or_else(|| parse(&process.stderr()));
            page.is_some()
        });
        page.unwrap()
    }

    /// Sends a request such as `GET /metrics`. HTTP/1.0 keeps the response free of chunked encoding.
    fn send(&self, request: &str) -> BufReader<TcpStream> {
        let Self { address, token } = self;
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(READ_LIMIT)).unwrap();
        let head = format!(
            "{request} HTTP/1.0\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\
             Origin: http://{address}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).unwrap();
        BufReader::new(stream)
    }

    /// Returns the status code and the body of the response.
    pub(crate) fn request(&self, request: &str) -> (u16, String) {
        let mut response = String::new();
        self.send(request).read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.into())
    }

    /// Returns the data of the first server-sent event of this name on a new connection.
    pub(crate) fn event(&self, name: &str) -> Value {
        let lines = self.send("GET /api/events").lines().map(Result::unwrap);
        let data = lines.take(100).skip_while(|line| *line != format!("event: {name}")).nth(1);
        let data = data.unwrap_or_else(|| panic!("GET /api/events sent no `{name}` event"));
        serde_json::from_str(data.trim_start_matches("data:")).unwrap()
    }
}

/// A pass directory with a client, and a worker that runs one pass until this value is dropped.
pub(crate) struct BusyPasses {
    // Declared first: dropping it ends the pass, so that the worker can stop.
    _release: mpsc::Sender<()>,
    _worker: WorkerThread,
    _client: PassClient,
}

impl BusyPasses {
    pub(crate) fn start(directory: &Path) -> Self {
        let host = PassHost::open(directory, None).unwrap();
        let (start, started) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let released = Mutex::new(released);
        let registry = PassRegistry::new();
        let hold = registry.register("hold", move |_| {
            start.send(()).unwrap();
            let _ = released.lock().unwrap().recv();
            Ok::<_, String>("")
        });
        hold.unwrap();
        let worker = WorkerThread::spawn(&host, registry, &WorkerOptions::default()).unwrap();
        let client = PassClient::join(&host, ClientOptions::default()).unwrap();
        client.submit(&Pass::named("hold", b"".as_slice())).unwrap();
        started.recv_timeout(READ_LIMIT).unwrap();
        Self { _release: release, _worker: worker, _client: client }
    }
}
