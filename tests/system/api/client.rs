//! An HTTP client that validates every request and response against the OpenAPI contract.

use std::net::SocketAddr;

use meshwork_test_support::wait::{LIMIT, eventually};
use meshwork_test_support::web::send;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::contract::CONTRACT;

/// An id that belongs to no job.
pub(super) const NO_JOB: &str = "01890000-0000-7000-8000-000000000000";

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    /// The status line and headers, in lower case.
    pub(super) head: String,
    pub(super) body: Value,
}

impl Response {
    pub(super) async fn read(mut stream: TcpStream) -> Self {
        let mut bytes = Vec::new();
        // The server may reset a connection whose body it has not read.
        while let Ok(1..) = timeout(LIMIT, stream.read_buf(&mut bytes)).await.unwrap() {
            if let Some(end) = end_of_snapshot(&bytes) {
                bytes.truncate(end);
                break;
            }
        }
        let text = String::from_utf8(bytes).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{text:?}"));
        let body = serde_json::from_str(body).unwrap_or_else(|_| body.into());
        Self { status: head[9..12].parse().unwrap(), head: head.to_lowercase(), body }
    }
}

/// Returns where the first event of the dashboard's stream ends. The stream itself never ends.
fn end_of_snapshot(bytes: &[u8]) -> Option<usize> {
    let text = String::from_utf8_lossy(bytes);
    let start = text.find("\nevent: snapshot\n")?;
    Some(start + text[start..].find("\n\n")?)
}

#[derive(Clone)]
pub(super) struct Api {
    address: SocketAddr,
    mount: &'static str,
    headers: Vec<String>,
}

impl Api {
    pub(super) fn new(address: SocketAddr, mount: &'static str) -> Self {
        Self { address, mount, headers: vec!["Connection: close".into()] }
    }

    pub(super) fn with(&self, header: &str) -> Self {
        let mut api = self.clone();
        api.headers.push(header.into());
        api
    }

    pub(super) fn with_token(&self, token: &str) -> Self {
        self.with(&format!("Authorization: Bearer {token}"))
    }

    /// Sends the head of a request whose path is relative to the mount point.
    pub(super) async fn open(&self, request: &str, body_bytes: usize) -> TcpStream {
        let length = format!("Content-Length: {body_bytes}");
        let headers: Vec<_> = self.headers.iter().chain([&length]).map(String::as_str).collect();
        let request = request.replacen(' ', &format!(" {}", self.mount), 1);
        send(self.address, &request, &headers).await
    }

    /// Requests a path below the mount point, without checking it against the OpenAPI file.
    pub(super) async fn raw(&self, request: &str) -> Response {
        Response::read(self.open(request, 0).await).await
    }

    /// Sends a request such as `GET /jobs`. If the response is an event stream, the returned body
    /// is the array of the events' data.
    pub(super) async fn send(&self, request: &str, body: &str) -> Response {
        let mut stream = self.open(&request.replacen(' ', " /api/v1", 1), body.len()).await;
        // An oversized body is refused before all of it is sent.
        let _ = stream.write_all(body.as_bytes()).await;
        let response = Response::read(stream).await;
        if response.head.contains("content-type: text/event-stream") {
            let data =
                response.body.as_str().unwrap().lines().filter_map(|it| it.strip_prefix("data: "));
            return Response {
                body: data.map(|it| it.parse::<Value>().unwrap()).collect(),
                ..response
            };
        }
        assert!(
            response.head.contains("content-type: application/json"),
            "{request}: {response:?}"
        );
        CONTRACT.check(request, body, response.status, &response.body);
        response
    }

    /// Returns the body of the response, which must have `status`.
    pub(super) async fn expect(&self, status: u16, request: &str, body: &str) -> Value {
        let response = self.send(request, body).await;
        assert_eq!(response.status, status, "{request}: {}", response.body);
        response.body
    }

    pub(super) async fn ok(&self, request: &str) -> Value {
        self.expect(200, request, "").await
    }

    /// Enqueues a new job, and returns its id.
    pub(super) async fn enqueue(&self, job: Value) -> String {
        text(&self.expect(201, "POST /jobs", &job.to_string()).await["id"])
    }

    /// Enqueues a new job, and returns its outcome.
    pub(super) async fn run(&self, job: Value) -> Value {
        self.expect(201, "POST /jobs?wait_s=60", &job.to_string()).await
    }

    pub(super) async fn outcome(&self, job: &str) -> Value {
        self.ok(&format!("GET /jobs/{job}/outcome?wait_s=60")).await
    }

    /// Returns the sorted ids of all jobs that match `filter`, fetching two jobs per page.
    pub(super) async fn find(&self, filter: &str) -> Vec<String> {
        let (mut ids, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = self.ok(&format!("GET /jobs?limit=2&{filter}{cursor}")).await;
            ids.extend(page["jobs"].as_array().unwrap().iter().map(|job| text(&job["id"])));
            let Some(next) = page["next"].as_str() else { break };
            cursor = format!("&cursor={next}");
        }
        ids.sort();
        ids
    }

    /// Repeats a bulk action until it is complete, and returns the number of changed jobs.
    pub(super) async fn bulk(&self, action: &str, filter: Value, mut cursor: Value) -> u64 {
        let mut changed = 0;
        loop {
            let body = json!({ "action": action, "filter": filter, "cursor": cursor });
            let mut progress = self.expect(200, "POST /jobs/bulk", &body.to_string()).await;
            changed += progress["changed"].as_u64().unwrap();
            cursor = progress["next"].take();
            if cursor.is_null() {
                return changed;
            }
        }
    }

    /// Repeats a count or grouping request until its result is complete. A busy machine can exhaust
    /// the request's time budget.
    pub(super) async fn whole(&self, request: &str) -> Value {
        let mut body = Value::Null;
        eventually(&format!("{request} is not cut short"), async || {
            body = self.ok(request).await;
            body["cut_short"] != true && body["next"].is_null()
        })
        .await;
        body
    }

    /// Waits until the response to `request` has `expected` at a JSON pointer.
    pub(super) async fn until(&self, request: &str, pointer: &str, expected: impl Into<Value>) {
        let expected = expected.into();
        let what = format!("{request} has {expected} at {pointer}");
        eventually(&what, async || self.ok(request).await.pointer(pointer) == Some(&expected))
            .await;
    }
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value} is no string")).into()
}

/// Returns one field of each object in an array.
pub(super) fn column(objects: &Value, field: &str) -> Value {
    objects.as_array().unwrap().iter().map(|it| it[field].clone()).collect()
}
