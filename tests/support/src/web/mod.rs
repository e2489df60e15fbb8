//! Fixtures for web tests: the binary with its dashboard, a node embedded in an app, and raw HTTP
//! requests.

pub mod metrics;
pub mod synthetic_mesh;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::Mutex;

use meshwork::prelude::*;
use meshwork::web::{Access, Dashboard, Listener, Serving};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::wait::LIMIT;

pub const TOKEN: &str = "correct-horse-battery";

pub fn meshwork(folder: &Path, args: &str) -> Command {
    let mut command = Command::new(crate::program::meshwork_path());
    command.args(args.split(' ')).current_dir(folder).env_clear().env("XDG_RUNTIME_DIR", folder);
    command.kill_on_drop(true);
    command
}

/// A running `meshwork` process that has printed its dashboard URL.
pub struct Running {
    process: Child,
    stdout: BufReader<ChildStdout>,
    pub url: String,
    pub address: SocketAddr,
}

impl Running {
    pub async fn start(folder: &Path, args: &str) -> Self {
        Self::of(&mut meshwork(folder, args)).await
    }

    pub async fn of(command: &mut Command) -> Self {
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let (mut stdout, mut said) =
            (BufReader::new(process.stdout.take().unwrap()), String::new());
        while !said.contains("http://") {
            assert!(
                timeout(LIMIT, stdout.read_line(&mut said)).await.unwrap().unwrap() > 0,
                "{said}"
            );
        }
        let url = said.split_whitespace().last().unwrap().to_owned();
        Self { process, stdout, address: follow_link(&url), url }
    }

    pub fn open_files(&self) -> usize {
        std::fs::read_dir(format!("/proc/{}/fd", self.process.id().unwrap())).unwrap().count()
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.process.id().unwrap() as i32).unwrap(), signal).unwrap();
    }

    /// Sends SIGINT, asserts that the process exits successfully, and returns its remaining output.
    pub async fn interrupt(mut self) -> String {
        self.signal(Signal::INT);
        let mut said = String::new();
        timeout(LIMIT, self.stdout.read_to_string(&mut said)).await.unwrap().unwrap();
        assert!(self.process.wait().await.unwrap().success(), "{said}");
        said
    }
}

pub fn serve(mesh: &Mesh) -> Serving {
    let listener = Listener::bind("127.0.0.1:0", &Access::local()).unwrap();
    let page =
        meshwork::web::serve(&Dashboard::new(mesh, Access::local()).unwrap(), listener).unwrap();
    follow_link(&page.url());
    page
}

/// The generated token of each server whose link a test has followed.
static LINKED: Mutex<BTreeMap<SocketAddr, Option<String>>> = Mutex::new(BTreeMap::new());

/// A header that keeps [`send`] from adding the token of the server's link.
pub const ANONYMOUS: &str = "X-Anonymous: 1";

/// Returns the address in a printed link, and remembers its token for reading.
pub fn follow_link(url: &str) -> SocketAddr {
    let address = url.split('/').nth(2).unwrap().parse().unwrap();
    let token = url.split_once("#token=").map(|it| format!("Authorization: Bearer {}", it.1));
    LINKED.lock().unwrap().insert(address, token);
    address
}

/// Sends `METHOD /path` with `headers`, adding a `Host` header if there is none. A `GET` without a
/// credential gets the token of [the server's link](follow_link).
pub async fn send(to: SocketAddr, request: &str, headers: &[&str]) -> TcpStream {
    let has_own = headers.iter().any(|it| it.starts_with("Authorization:") || *it == ANONYMOUS);
    let token = LINKED.lock().unwrap().get(&to).cloned().flatten();
    let token = token.as_deref().filter(|_| request.starts_with("GET ") && !has_own);
    let host = (!headers.iter().any(|it| it.starts_with("Host:"))).then_some("Host: localhost");
    let headers: String =
        headers.iter().chain(&host).chain(&token).map(|it| format!("{it}\r\n")).collect();
    let mut stream = TcpStream::connect(to).await.unwrap();
    // The server may reject an oversized request before it is fully sent.
    let _ = stream.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n").as_bytes()).await;
    stream
}

pub async fn status(stream: &mut TcpStream) -> u16 {
    let mut start = *b"HTTP/1.1 000";
    timeout(LIMIT, stream.read_exact(&mut start)).await.unwrap().unwrap();
    str::from_utf8(&start[9..]).unwrap().parse().unwrap()
}

/// Sends a request, and returns the response's status and body.
pub async fn ask(to: SocketAddr, request: &str, headers: &[&str]) -> (u16, String) {
    let mut stream = send(to, request, headers).await;
    let (status, mut rest) = (status(&mut stream).await, Vec::new());
    // Treat a connection reset as the end of the response.
    let _ = timeout(LIMIT, stream.read_to_end(&mut rest)).await.unwrap();
    (status, String::from_utf8(rest).unwrap().split_once("\r\n\r\n").unwrap().1.into())
}

/// A job that fails with the given error, or succeeds if there is none.
#[derive(Serialize, Deserialize)]
pub struct Script(pub Option<String>, pub u64);

impl Job for Script {
    const NAME: &'static str = "<script>";
    type Output = ();
}

pub async fn script(Script(error, _): Script) -> Result<(), JobError> {
    error.map_or(Ok(()), |error| Err(JobError::permanent(error)))
}
