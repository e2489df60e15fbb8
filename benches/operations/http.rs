//! A minimal HTTP client, which opens one connection per request.

use std::net::SocketAddr;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(crate) const TOKEN: &str = "token-of-the-benchmark";

/// Sends `request`, such as `GET /metrics`, and returns the connection.
pub(crate) async fn send(to: SocketAddr, request: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(to).await.expect("the server listens");
    let text = format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {TOKEN}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(text.as_bytes()).await.expect("the request is sent");
    stream
}

/// Returns the body of the response, which must report a success.
pub(crate) async fn text(to: SocketAddr, request: &str, body: &str) -> String {
    let mut response = String::new();
    send(to, request, body).await.read_to_string(&mut response).await.expect("a response");
    assert!(response.starts_with("HTTP/1.1 20"), "{request}: {response}");
    response.split_once("\r\n\r\n").expect("a body").1.to_owned()
}

pub(crate) async fn get(to: SocketAddr, path: &str) -> Value {
    serde_json::from_str(&text(to, &format!("GET /api/v1/{path}"), "").await).expect("JSON")
}

pub(crate) async fn post(to: SocketAddr, path: &str, body: &Value) -> Value {
    let response = text(to, &format!("POST /api/v1/{path}"), &body.to_string()).await;
    serde_json::from_str(&response).expect("JSON")
}
