//! Checks that tenant isolation does not break HTTP: bodies, pipelining, failures, limits and
//! shutdown.

use std::net::TcpListener;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::JoinHandle;

use actix_web::{App, web};
use meshwork::web::fair::FairServer;
use meshwork_test_support::wait::until;

use super::app::{Server, Setup, WITH_TENANTS, pattern};
use super::client::Client;

#[test]
fn fair_server_responds_like_a_plain_actix_web_server() {
    let responses = |setup| {
        let server = Server::start(setup);
        let mut client = server.connect();
        let sizes = [0, 1, 16 << 10, (16 << 10) + 1, 32 << 10, 1 << 20];
        let mut all = Vec::from(sizes.map(|len| client.get("a", &format!("/bytes/{len}"))));
        all.extend(["/no-content", "/missing", "/bytes/x"].map(|path| client.get("b", path)));
        client.post("/echo", &pattern(50_000));
        all.push(client.response());
        all
    };
    let stock = responses(Setup::Stock);
    assert!(stock.last().unwrap().body == pattern(50_000));
    for setup in [Setup::Middleware, Setup::ByPeer, Setup::Fair] {
        assert!(responses(setup) == stock, "{setup:?}");
    }
}

#[test]
fn pipelined_requests_of_several_tenants_are_answered_in_order() {
    for setup in WITH_TENANTS {
        let server = Server::start(setup);
        let mut client = server.connect();
        let tenants: Vec<_> = (0..100).map(|n| format!("tenant-{}", n % 7)).collect();
        server.hold(|| tenants.iter().for_each(|tenant| client.send(tenant, "/tenant")));
        for tenant in &tenants {
            assert_eq!(client.response().text(), tenant, "{setup:?}");
        }
    }
}

#[test]
fn requests_over_a_concurrency_limit_are_refused_until_earlier_ones_finish() {
    for setup in WITH_TENANTS {
        let server = Server::limited(setup);
        let mut client = server.connect();
        let [first, _second] = ["a", "a"].map(|it| server.connect().open(it, "/wait-in-body"));
        assert_eq!(client.get("a", "/tenant").status, 429, "{setup:?}");
        assert_eq!(client.get("b", "/tenant").status, 200, "{setup:?}");
        assert_eq!(client.get("b", "/spawn").text(), "Err(Full(3))", "{setup:?}");
        let _third = server.connect().open("b", "/wait-in-body");
        assert_eq!(client.get("c", "/tenant").status, 503, "{setup:?}");
        first.reset();
        until("the tenant is served again", || client.get("a", "/tenant").status == 200);
    }
}

#[test]
fn disconnect_drops_the_handler_or_body() {
    for setup in WITH_TENANTS {
        let server = Server::start(setup);
        for path in ["/wait", "/wait-in-body"] {
            let mut client = server.connect();
            client.send("a", path);
            until("the request waits", || server.state.waiting.load(SeqCst) == 1);
            client.reset();
            until("the request is dropped", || server.state.waiting.load(SeqCst) == 0);
        }
    }
}

#[test]
fn failing_handler_or_body_visibly_aborts_only_its_own_response() {
    for setup in WITH_TENANTS {
        let server = Server::limited(setup);
        let mut other = server.connect();
        // Cause more failures than the limit allows, to show that a failed request no longer counts
        // towards it.
        for path in ["/panic-in-body", "/error-in-body", "/panic"].repeat(3) {
            let mut client = server.connect();
            client.send("a", path);
            if (setup, path) == (Setup::Middleware, "/panic") {
                assert_eq!(client.response().status, 500);
            } else {
                assert!(!client.rest().ends_with("0\r\n\r\n"), "{setup:?} {path}");
            }
            assert_eq!(other.get("a", "/tenant").status, 200, "{setup:?} {path}");
        }
    }
}

#[test]
fn graceful_shutdown_closes_idle_connections_and_finishes_responses() {
    let mut server = Server::start(Setup::Fair);
    let (mut idle, mut busy) = (server.connect(), server.connect());
    assert_eq!(idle.get("a", "/tenant").status, 200);
    busy.write(b"POST /echo HTTP/1.1\r\nhost: t\r\nx-tenant: a\r\ncontent-length: 2\r\n\r\n1");
    assert_eq!(busy.read(12), b"HTTP/1.1 200");
    drop(server.handle.stop(true));
    assert_eq!(idle.rest(), "");
    busy.write(b"2");
    assert!(busy.rest().ends_with("1\r\n2\r\n0\r\n\r\n"));
    until("the server stops", || server.thread.as_ref().is_some_and(JoinHandle::is_finished));
    server.thread.take().unwrap().join().unwrap();
}

#[test]
fn forced_shutdown_drops_unfinished_requests() {
    for setup in WITH_TENANTS {
        let server = Server::start(setup);
        let state = server.state.clone();
        let mut client = server.connect().open("a", "/wait-in-body");
        until("the request waits", || state.waiting.load(SeqCst) == 1);
        drop(server);
        assert_eq!(client.rest(), "");
        until("the request is dropped", || state.waiting.load(SeqCst) == 0);
    }
}

/// The server runs on plain tokio here, without an actix `System`.
#[tokio::test]
async fn fair_server_binds_the_first_free_address_and_applies_later_options() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = [taken.local_addr().unwrap(), ([127, 0, 0, 1], 0).into()];
    let new = || FairServer::new(|| App::new().route("/", web::to(async || "done")));
    assert_eq!(new().bind(addresses[0]).unwrap_err().kind(), std::io::ErrorKind::AddrInUse);
    let server = new().bind(&addresses[..]).unwrap().keep_alive(None).workers(1).disable_signals();
    let [address] = server.addrs()[..] else { panic!("{server:?}") };
    let response = tokio::task::spawn_blocking(move || {
        let mut client = Client::new(std::net::TcpStream::connect(address).unwrap());
        client.send("a", "/");
        client.rest()
    });
    let response = tokio::select! {
        stopped = server.run() => panic!("{stopped:?}"),
        response = response => response.unwrap(),
    };
    assert!(response.contains("connection: close") && response.ends_with("done"), "{response}");
}
