//! Tests nodes on a copy of the database that was taken while the original's nodes were running.

use std::path::Path;

use meshwork::prelude::*;
use meshwork_test_support::folder_in_memory;
use meshwork_test_support::specimens::key;
use meshwork_test_support::wait::eventually;
use tempfile::TempDir;

use super::common::{join, node, shut_down};

fn copy_of(folder: &Path) -> TempDir {
    let (copy, original) = (folder_in_memory(), rusqlite::Connection::open(folder.join("jobs.db")));
    original.unwrap().execute("VACUUM INTO ?1", [copy.path().join("jobs.db").to_str()]).unwrap();
    copy
}

/// Checks that the nodes know exactly each other, and shuts them down.
async fn assert_closed_mesh(nodes: &[Mesh]) {
    for mesh in nodes {
        let known: Vec<_> = mesh.members().members.iter().map(|it| it.gossip).collect();
        assert_eq!(known, nodes.iter().map(Mesh::gossip_addr).collect::<Vec<_>>());
    }
    for mesh in nodes {
        shut_down(mesh).await;
    }
}

#[test_macros::actix]
async fn seed_on_another_copy_is_reported_and_not_joined() {
    let original = folder_in_memory();
    let a = node("a", original.path()).start().await.unwrap();
    let copy = copy_of(original.path());
    // Make the databases hard to tell apart: both contain the process token of `a`, and both get a
    // node `b` with the same generation.
    let on_copy = node("b", copy.path()).seed(a.gossip_addr().to_string()).start().await.unwrap();
    let b =
        node("b", original.path()).seed(on_copy.gossip_addr().to_string()).start().await.unwrap();
    for mesh in [&b, &on_copy] {
        eventually("the copy is reported", async || {
            mesh.joining().unreachable.iter().any(|(_, why)| why.contains("different copies"))
        })
        .await;
    }
    for mesh in [a, b, on_copy] {
        assert_closed_mesh(&[mesh]).await;
    }
}

#[test_macros::actix]
async fn nodes_on_a_copy_discover_only_each_other() {
    let (original, keyed) =
        (folder_in_memory(), |id, folder: &Path| node(id, folder).keys([key(1)]));
    let a = keyed("a", original.path()).start().await.unwrap();
    let b = join(keyed("b", original.path()), &a).await;
    let copy = copy_of(original.path());
    let c = keyed("c", copy.path()).start().await.unwrap();
    let d = keyed("d", copy.path()).start().await.unwrap();
    eventually("every listed node is dialled", async || {
        [&a, &b].iter().all(|mesh| mesh.metrics().streams_refused >= 2)
            && [&c, &d].iter().all(|mesh| mesh.members().members.len() > 1)
    })
    .await;
    assert_closed_mesh(&[a, b]).await;
    assert_closed_mesh(&[c, d]).await;
}
