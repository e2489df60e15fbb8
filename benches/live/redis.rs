//! A Redis server on loopback, and a minimal client for its protocol (RESP) that supports one
//! channel of JSON messages.

use std::net::SocketAddr;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use meshwork_test_support::ports::reserved;
use meshwork_test_support::process::Process;
use meshwork_test_support::wait::eventually;
use serde::Serialize;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufStream};
use tokio::net::TcpStream;

const CHANNEL: &str = "lines";

pub(crate) struct Redis {
    address: SocketAddr,
    _process: Process,
    _folder: TempDir,
}

impl Redis {
    pub(crate) async fn start() -> Result<Self> {
        let version = Command::new("redis-server").arg("--version").output();
        let version =
            version.context("cannot run redis-server; install the package of that name")?;
        eprint!("{}", String::from_utf8_lossy(&version.stdout));
        let (address, folder) = (reserved(), tempfile::tempdir()?);
        let process = Process::spawn(
            Command::new("redis-server")
                .args(["--bind", "127.0.0.1", "--save", "", "--port"])
                .arg(address.port().to_string())
                .current_dir(folder.path())
                .stdout(Stdio::null()),
        );
        eventually("Redis listens", async || TcpStream::connect(address).await.is_ok()).await;
        Ok(Self { address, _process: process, _folder: folder })
    }

    pub(crate) async fn connect(&self) -> Result<Connection> {
        let socket = TcpStream::connect(self.address).await?;
        socket.set_nodelay(true)?;
        Ok(Connection { socket: BufStream::new(socket), line: String::new() })
    }

    pub(crate) async fn subscribe(&self) -> Result<Connection> {
        let mut connection = self.connect().await?;
        connection.write(&["SUBSCRIBE", CHANNEL]).await?;
        connection.socket.flush().await?;
        connection.read().await?;
        Ok(connection)
    }
}

pub(crate) struct Connection {
    socket: BufStream<TcpStream>,
    line: String,
}

impl Connection {
    /// Publishes the messages as one pipeline. The caller has to read one reply for each.
    pub(crate) async fn publish<T: Serialize>(&mut self, messages: &[T]) -> Result<()> {
        for message in messages {
            let json = serde_json::to_string(message)?;
            self.write(&["PUBLISH", CHANNEL, json.as_str()]).await?;
        }
        Ok(self.socket.flush().await?)
    }

    /// Reads a reply or a message, and returns its last element. Reading by lines works because
    /// compact JSON has no line breaks.
    pub(crate) async fn read(&mut self) -> Result<&str> {
        let elements: usize = self.read_line().await?.strip_prefix('*').unwrap_or("0").parse()?;
        for _ in 0..elements {
            if self.read_line().await?.starts_with('$') {
                self.read_line().await?;
            }
        }
        Ok(self.line.trim_end())
    }

    async fn read_line(&mut self) -> Result<&str> {
        self.line.clear();
        let bytes = self.socket.read_line(&mut self.line).await?;
        ensure!(bytes > 0, "Redis closed the connection");
        ensure!(!self.line.starts_with('-'), "Redis replied {}", self.line);
        Ok(self.line.trim_end())
    }

    async fn write(&mut self, words: &[&str]) -> Result<()> {
        self.socket.write_all(format!("*{}\r\n", words.len()).as_bytes()).await?;
        for word in words {
            self.socket.write_all(format!("${}\r\n{word}\r\n", word.len()).as_bytes()).await?;
        }
        Ok(())
    }
}
