//! Starts nodes and clients before their database server is up.

use std::time::Duration;

use meshwork::{Client, Mesh, Store};
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::wait::LIMIT;

const HOUR: Duration = Duration::from_secs(3_600);

async fn start_both(url: &str, wait: Duration) -> [Result<(), String>; 2] {
    let store = Store::postgres(url).unwrap();
    let node = Mesh::on(store.clone()).store_wait(wait).status_socket(None).start_on_own_thread();
    let both = async { tokio::join!(node, Client::connect_within(store, wait)) };
    let (node, client) = tokio::time::timeout(LIMIT, both).await.unwrap();
    if let Ok(node) = &node {
        node.shutdown(Duration::ZERO).await;
    }
    [node.map(drop).map_err(|e| e.to_string()), client.map(drop).map_err(|e| e.to_string())]
}

#[test_macros::actix]
async fn startup_retries_an_unavailable_database_but_not_a_rejected_login() {
    let server = Server::start(false);
    server.stop(false);
    let access = "local all all trust\nhost all guest 127.0.0.1/32 scram-sha-256\n";
    std::fs::write(server.folder().join("data/pg_hba.conf"), access).unwrap();
    let (socket, tcp) = (server.url("postgres"), server.tcp_url("postgres"));

    let stopped_while_waiting = format!(
        "meshwork node --db '{tcp}' --store-wait 100s >log 2>&1 & \
         while kill -0 $! && ! grep -qs late-database log; do sleep 0.05; done; kill $!; wait $!"
    );
    ShellDir::new().run(0, &stopped_while_waiting);

    let start_server = async {
        for url in [&socket, &tcp] {
            for error in start_both(url, Duration::from_millis(200)).await.map(Result::unwrap_err) {
                assert!(error.contains("gave up after waiting 200ms"), "{error}");
            }
        }
        server.restart();
    };
    assert_eq!(tokio::join!(start_both(&socket, HOUR), start_server).0, [Ok(()), Ok(())]);

    let guest = |rest: &str| format!("postgres://guest:wrong@127.0.0.1:{}/{rest}", server.port());
    for (url, words) in [
        (guest("postgres"), "password authentication failed"),
        (guest("postgres?sslmode=require"), "does not support TLS"),
        (server.url("missing"), "does not exist"),
        (tcp, "pg_hba.conf"),
    ] {
        for error in start_both(&url, HOUR).await.map(Result::unwrap_err) {
            assert!(error.contains(words), "{error}");
        }
    }
}
