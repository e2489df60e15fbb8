//! Starts a node while another transaction that registers the same node id is about to commit.

use meshwork::{Mesh, StartError, Store};
use meshwork_test_support::ports;
use meshwork_test_support::stores::*;
use meshwork_test_support::wait::eventually;

use super::fixtures::client;

#[test_macros::actix]
async fn racing_registration_fails_startup_only_if_it_comes_from_another_address() {
    for is_predecessor in [true, false] {
        let t = Subject::postgres().await;
        register(&t.store, ["a"]).await;
        let (own, late) = (ports::reserved(), client(&t).await);
        let other = if is_predecessor { own } else { ports::reserved() };
        let registration = format!(
            "UPDATE meshwork.nodes SET reaped = true; COMMIT; BEGIN;
            UPDATE meshwork.nodes SET generation = 2, reaped = false, gossip = '{other}' WHERE id = 'a'"
        );
        late.batch_execute(&registration).await.unwrap();
        let commit = async {
            let blocked = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
            eventually("the node waits for its row", async || {
                late.execute(blocked, &[]).await.unwrap() > 0
            })
            .await;
            late.batch_execute("COMMIT").await.unwrap();
        };
        let store = Store::postgres(&SERVER.url(&t.database())).unwrap();
        let node = Mesh::builder("a").bind(own.to_string()).status_socket(None).store(store);
        match tokio::join!(node.start(), commit).0 {
            Ok(node) if is_predecessor => _ = node.shutdown(std::time::Duration::ZERO).await,
            Err(StartError::IdInUse { holder, .. }) if !is_predecessor => assert_eq!(holder, other),
            other => panic!("predecessor: {is_predecessor}, error: {:?}", other.err()),
        }
    }
}
