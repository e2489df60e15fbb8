//! Tests how much work of a flooding tenant runs before a quiet tenant's request, which arrives
//! last.

use super::app::{Server, Setup, WITH_TENANTS};
use super::client::Client;

/// The number of connections that the flooding tenant opens.
const FLOOD: usize = 64;
/// The most steps that the flooding tenant may take before the quiet tenant is served. It allows
/// for the time slices needed to read the quiet tenant's request.
const FEW: usize = 8;

/// Returns a connection that has served one request of `tenant`.
fn used_by(server: &Server, tenant: &str) -> Client {
    let mut client = server.connect();
    assert_eq!(client.get(tenant, "/tenant").text(), tenant);
    client
}

/// Sends a request on each `flood` connection and then one on `quiet`. Returns how many steps of
/// `loud` ran before the quiet request.
fn steps_ahead(server: &Server, flood: &mut [Client], quiet: &mut Client) -> usize {
    server.hold(|| {
        flood.iter_mut().for_each(|client| client.send("loud", "/step"));
        quiet.send("quiet", "/step");
    });
    flood.iter_mut().for_each(|client| assert_eq!(client.response().status, 200));
    quiet.response().text().parse().unwrap()
}

fn flood(connect: impl Fn() -> Client) -> Vec<Client> {
    std::iter::repeat_with(connect).take(FLOOD).collect()
}

#[test]
fn request_overtakes_the_queued_requests_of_another_tenant() {
    let ahead = |setup| {
        let server = Server::start(setup);
        let mut flood = flood(|| used_by(&server, "loud"));
        steps_ahead(&server, &mut flood, &mut used_by(&server, "quiet"))
    };
    let [stock, middleware, fair] = [Setup::Stock, Setup::Middleware, Setup::Fair].map(ahead);
    assert!(stock > FLOOD / 2 && middleware <= FEW && fair <= FEW, "{stock} {middleware} {fair}");
}

#[test]
fn endless_response_streams_do_not_delay_a_request_of_another_tenant() {
    for setup in WITH_TENANTS {
        let server = Server::start(setup);
        let _flood = flood(|| server.connect().open("loud", "/endless"));
        let ahead = steps_ahead(&server, &mut [], &mut server.connect());
        assert!(ahead <= FEW, "{setup:?}: {ahead}");
    }
}

#[test]
fn request_is_not_penalized_for_reusing_a_connection_of_a_flooding_tenant() {
    let server = Server::start(Setup::Fair);
    let mut shared = used_by(&server, "loud");
    let _flood = flood(|| server.connect().open("loud", "/endless"));
    let ahead = steps_ahead(&server, &mut [], &mut shared);
    assert!(ahead <= FEW, "{ahead}");
}

#[test]
fn request_overtakes_the_futures_that_another_tenant_has_spawned() {
    for setup in WITH_TENANTS {
        let server = Server::start(setup);
        let mut loud = server.connect();
        (0..FLOOD).for_each(|_| loud.send("loud", "/spawn"));
        (0..FLOOD).for_each(|_| assert_eq!(loud.response().text(), "Ok(())"));
        let ahead = steps_ahead(&server, &mut [], &mut used_by(&server, "quiet"));
        assert!(ahead <= FEW, "{setup:?}: {ahead}");
        let ledger = server.state.ledger.lock().unwrap();
        let (_, usage) = ledger.rows().find(|(tenant, _)| *tenant == "loud").unwrap();
        assert!(usage.polls > FLOOD as u64, "{setup:?}: {usage:?}");
    }
}

#[test]
fn websocket_flood_does_not_delay_a_message_of_another_tenant() {
    let answer = |setup| {
        let server = Server::start(setup);
        *server.state.sockets.lock().unwrap() = Some(Vec::new());
        let mut flood = flood(|| server.connect().upgrade("loud"));
        let mut quiet = server.connect().upgrade("quiet");
        server.hold(|| flood.iter_mut().chain([&mut quiet]).for_each(|it| it.write(b"m")));
        flood.iter_mut().for_each(|client| drop(client.read(2)));
        let answer = quiet.read(2);
        (usize::from(answer[0]), usize::from(answer[1]))
    };
    let (ahead, unread) = answer(Setup::Stock);
    assert!(ahead > FLOOD / 2 && unread < FLOOD / 2, "{ahead} ahead, {unread} unread");
    let (ahead, _) = answer(Setup::Middleware);
    assert!(ahead <= FEW, "{ahead} ahead");
    let (ahead, unread) = answer(Setup::Fair);
    assert!(ahead <= FEW && unread >= FLOOD - FEW, "{ahead} ahead, {unread} unread");
}

/// Only Linux treats all of 127.0.0.0/8 as loopback.
#[cfg(target_os = "linux")]
#[test]
fn server_without_the_middleware_isolates_ip_addresses() {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with};

    let server = Server::start(Setup::ByPeer);
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    let socket = socket.unwrap();
    bind(&socket, &std::net::SocketAddr::from(([127, 0, 0, 2], 0))).unwrap();
    connect(&socket, &server.address).unwrap();
    let mut quiet = Client::new(socket.into());
    let ahead = steps_ahead(&server, &mut flood(|| used_by(&server, "loud")), &mut quiet);
    assert!(ahead <= FEW, "{ahead}");
}

#[test]
fn slow_upload_handler_receives_at_most_16_kib_per_poll() {
    for setup in WITH_TENANTS {
        let server = Server::start(setup);
        let mut client = server.connect();
        client.post("/upload", &vec![0; 1 << 20]);
        let most: usize = client.response().text().parse().unwrap();
        assert!((1..=16 << 10).contains(&most), "{setup:?}: {most}");
    }
}
