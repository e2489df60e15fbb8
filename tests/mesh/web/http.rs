//! Tests the HTTP server with non-browser and malicious clients.

use futures_util::future::join_all;
use meshwork_test_support::wait::eventually;
use meshwork_test_support::web::ANONYMOUS;
use meshwork_test_support::web::{Running, ask, meshwork, send, status};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

const NODE: &str = "node --id a --bind 127.0.0.1:0 --http 127.0.0.1:0";
const SAME: &str = "Sec-Fetch-Site: same-origin";
const JOB: &str = "/api/v1/jobs/01890000-0000-7000-8000-000000000000";

#[test_macros::actix]
async fn valid_and_invalid_requests_get_the_appropriate_http_status() {
    let folder = tempfile::tempdir().unwrap();
    let node = Running::start(folder.path(), &format!("{NODE} --http-host mesh.example")).await;
    let huge = format!("Cookie: {}", "x".repeat(1 << 20));
    let cases: &[(&str, &[&str], u16)] = &[
        ("GET /", &[], 200),
        ("GET /metrics", &["Host: MESH.example:80"], 200),
        ("GET /metrics", &["Host: [::1]:80"], 200),
        ("GET /healthz", &["Host: a.balancer"], 200),
        ("GET /", &["Host: evil.example"], 421),
        ("GET /api/v1/jobs", &["Host: localhost.evil.example"], 421),
        ("GET /api/v1/jobs", &["Host: evil.example", "X-Forwarded-Host: localhost"], 421),
        ("GET /api/v1/jobs", &[ANONYMOUS], 401),
        ("GET /metrics", &[ANONYMOUS], 200),
        ("GET /metrics", &[ANONYMOUS, "X-Forwarded-For: 192.0.2.1"], 401),
        ("GET /api/v1/dashboard/events", &["Sec-Fetch-Site: cross-site"], 403),
        ("DELETE /", &[], 405),
        ("OPTIONS /api/v1/queues/q/pause", &["Origin: http://evil.example"], 405),
        ("GET /api/v1/queues/q/pause", &[], 405),
        ("GET /../Cargo.toml", &[], 404),
        (&format!("GET {JOB}"), &[], 404),
        ("GET /api/v1/jobs/7", &[], 400),
        ("GET /api/v1/jobs?status=asleep", &[], 400),
        ("GET /api/v1/jobs?tennant=a", &[], 400),
        ("GET /api/v1/jobs?accepted_before_ms=9007199254740991", &[], 200),
        ("G\0T /", &[], 400),
        ("GET /", &[&huge], 431),
        ("POST /api/v1/queues/q/pause", &["Content-Length: 99999999999"], 401),
    ];
    for (request, headers, expected) in cases {
        let (status, body) = ask(node.address, request, headers).await;
        assert_eq!(status, *expected, "{request}: {body}");
    }

    let token = format!("Authorization: Bearer {}", node.url.rsplit('=').next().unwrap());
    let changes = [
        format!("{JOB}/retry"),
        format!("{JOB}/retry-dependants"),
        format!("{JOB}/cancel"),
        "/api/v1/demo/kill/a".into(),
        "/api/v1/queues/q/pause".into(),
    ];
    for (path, done) in changes.iter().zip([404, 404, 404, 409, 200]) {
        let post =
            async |headers: &[&str]| ask(node.address, &format!("POST {path}"), headers).await.0;
        assert_eq!(post(&[SAME]).await, 401);
        assert_eq!(post(&[&token]).await, done);
        assert_eq!(post(&[&token, "Origin: http://localhost:81"]).await, 403);
        assert_eq!(post(&[&token, "Sec-Fetch-Site: same-site"]).await, 403);
        assert_eq!(post(&[&token, "Origin: http://localhost"]).await, done);
        assert_eq!(post(&[&token, SAME]).await, done);
    }
    node.interrupt().await;
}

#[test_macros::actix]
async fn configured_token_is_required_and_guesses_are_rate_limited() {
    let folder = tempfile::tempdir().unwrap();
    for (flags, words) in [
        ("--http 192.0.2.1:80", "--http-token-file"),
        ("--http 127.0.0.1:0 --http-host http://a/", "--http-host"),
        ("--http 8080", "--http: cannot serve the dashboard on 8080"),
        (
            "--http 127.0.0.1:0 --http-token-file token",
            "--http-token-file: token: there is no such file",
        ),
    ] {
        let output =
            meshwork(folder.path(), &format!("node --id a {flags}")).output().await.unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(words), "{output:?}");
        assert!(!output.status.success() && !folder.path().join("meshwork.db").exists());
    }
    meshwork(folder.path(), "keygen --out token").output().await.unwrap();
    let token = std::fs::read_to_string(folder.path().join("token")).unwrap();
    let node = Running::start(folder.path(), &format!("{NODE} --http-token-file token")).await;
    assert!(node.url.ends_with('/'), "the token is not printed");
    for path in [
        "/metrics",
        "/api/v1/dashboard/events",
        "/api/v1/dashboard/series?of=all",
        "/api/v1/dashboard/owner?key=k",
        "/api/v1/jobs/count",
        "/api/v1/jobs",
        JOB,
    ] {
        assert_eq!(ask(node.address, &format!("GET {path}"), &[]).await.0, 401, "{path}");
    }
    let with = async |token: &str| {
        ask(node.address, "GET /metrics", &[&format!("Authorization: Bearer {}", token.trim())])
            .await
            .0
    };
    assert_eq!((with(&token).await, with("guess").await), (200, 401));
    // Repeating the same wrong token does not lock out other clients.
    assert_eq!(join_all((0..100).map(|_| with("guess"))).await, [401; 100]);
    assert_eq!(with(&token).await, 200);
    let guesses: Vec<_> = (0..100).map(|n| format!("guess{n}")).collect();
    assert!(join_all(guesses.iter().map(|guess| with(guess))).await.contains(&429));
    eventually("the token holds again", async || with(&token).await == 200).await;
}

#[test_macros::actix]
async fn server_stall_does_not_time_out_clients() {
    let folder = tempfile::tempdir().unwrap();
    let node = Running::start(folder.path(), NODE).await;
    let mut stream = TcpStream::connect(node.address).await.unwrap();
    // The server accepts connections in order, so this response proves that the first connection's
    // timeout has started.
    assert_eq!(ask(node.address, "GET /page.css", &[]).await.0, 200);
    node.signal(Signal::STOP);
    tokio::time::sleep(std::time::Duration::from_millis(2_100)).await;
    stream.write_all(b"GET /page.css HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
    node.signal(Signal::CONT);
    assert_eq!(status(&mut stream).await, 200);
}

#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
#[test_macros::actix]
async fn idle_connections_and_stalled_readers_leak_no_resources() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let node = Running::start(folder.path(), NODE).await;
    assert_eq!(ask(node.address, "GET /readyz", &[]).await.0, 200);
    let files = node.open_files();

    let mut streams = Vec::new();
    for n in 0..1_000 {
        let mut stream = TcpStream::connect(node.address).await.unwrap();
        stream.write_all(&b"GET / HTTP/1.1\r\nHost: loc"[..n % 26]).await.unwrap();
        streams.push(stream);
    }
    for stream in &mut streams {
        assert!(node.open_files() <= files + 600);
        assert_eq!(status(stream).await, 408);
    }
    eventually("the node has closed them", async || node.open_files() <= files).await;

    streams.clear();
    for request in ["POST /x", "GET /", "HEAD /healthz", "POST /api/v1/queues/q/pause", "PUT /"] {
        for unfinished in ["Transfer-Encoding: chunked", "Content-Length: 9"] {
            streams.push(send(node.address, request, &[unfinished]).await);
            status(streams.last_mut().unwrap()).await;
        }
    }
    let mut pipelined = TcpStream::connect(node.address).await.unwrap();
    pipelined
        .write_all(&b"GET /app/live/map.js HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(500))
        .await
        .unwrap();
    assert!(tokio::io::copy(&mut pipelined, &mut tokio::io::sink()).await.unwrap_or(0) < 20_000);
    eventually("no body is waited for", async || node.open_files() <= files).await;

    streams.clear();
    for n in 0..140 {
        streams.push(send(node.address, "GET /api/v1/dashboard/events", &[]).await);
        assert_eq!(status(&mut streams[n]).await, if n < 128 { 200 } else { 503 });
    }
    assert_eq!(ask(node.address, "GET /readyz", &[]).await.0, 200);
    streams.clear();
    eventually("the readers are forgotten", async || node.open_files() <= files).await;
    let mut reader = send(node.address, "GET /api/v1/dashboard/events", &[]).await;
    assert_eq!(status(&mut reader).await, 200);
    node.interrupt().await;
}
