//! Just enough of an HTTP client to use the nodes as the page does.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use meshwork::Job;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;

/// The body of a successful response.
pub(crate) struct Body(Lines<BufReader<TcpStream>>);

impl Body {
    /// Returns the data of the next server-sent event. The nodes send each event as one chunk.
    pub(crate) async fn event<T: DeserializeOwned>(&mut self) -> Result<T> {
        loop {
            if let Some(data) = self.line().await?.strip_prefix("data: ") {
                return serde_json::from_str(data)
                    .with_context(|| format!("unexpected event {data}"));
            }
        }
    }

    async fn line(&mut self) -> Result<String> {
        self.0.next_line().await?.context("the response ended early")
    }
}

pub(crate) async fn get(node: SocketAddr, path: &str) -> Result<Body> {
    request(node, "GET", path, "").await
}

pub(crate) async fn post<M: Job>(node: SocketAddr, path: &str, message: &M) -> Result<M::Output> {
    let mut body = request(node, "POST", path, &serde_json::to_string(message)?).await?;
    Ok(serde_json::from_str(&body.line().await?)?)
}

async fn request(node: SocketAddr, method: &str, path: &str, json: &str) -> Result<Body> {
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: {node}\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{json}",
        json.len()
    );
    let mut socket = TcpStream::connect(node).await?;
    socket.write_all(request.as_bytes()).await?;
    let mut body = Body(BufReader::new(socket).lines());
    let status = body.line().await?;
    ensure!(status.ends_with("200 OK"), "{method} {path} failed: {status}");
    while !body.line().await?.is_empty() {}
    Ok(body)
}
