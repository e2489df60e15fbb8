//! Tests contact between nodes that are configured for different meshes.

use std::path::Path;

use meshwork::MeshBuilder;
use meshwork::prelude::*;
#[cfg(target_os = "linux")]
use meshwork_protocol::bounds::RESPONSE_TIMEOUT;
use meshwork_test_support::folder_in_memory;

use super::common::{node, shut_down, within};

fn folders() -> [tempfile::TempDir; 2] {
    [folder_in_memory(), folder_in_memory()]
}

fn of(id: &str, folder: &Path) -> MeshBuilder {
    node(id, folder)
}

async fn refused(builder: MeshBuilder) -> String {
    within(builder.start()).await.unwrap_err().to_string()
}

#[test_macros::actix]
async fn join_error_names_the_setting_that_differs_from_the_mesh() {
    let [a, b] = folders();
    let one = of("one", a.path()).start().await.unwrap();
    let seed = one.gossip_addr().to_string();
    let other_store = refused(of("two", b.path()).seed(&seed)).await;
    assert!(other_store.contains(&seed) && other_store.contains("another store"), "{other_store}");
    let memory = refused(Mesh::builder("two").store(Store::memory()).seed(&seed)).await;
    assert!(memory.contains("another store"), "{memory}");
    let other_name = refused(of("two", a.path()).mesh_name("another").seed(&seed)).await;
    assert!(other_name.contains("the mesh `meshwork`"), "the store says so: {other_name}");
    let of_another = Mesh::builder("two").store(Store::memory()).mesh_name("another").seed(&seed);
    let other_name = refused(of_another).await;
    assert!(other_name.contains("another name"), "the seed says so: {other_name}");
    let points = refused(of("two", a.path()).virtual_nodes(7).seed(&seed)).await;
    assert!(points.contains("virtual_nodes is 150 on the peer but 7 on this node"), "{points}");
    assert_eq!(one.members().present().count(), 1, "none of them was a member for a moment");
    let two = of("two", a.path()).seed(&seed).start().await.unwrap();
    assert!(two.joining().joined);
    shut_down(&two).await;
    shut_down(&one).await;
}

#[test_macros::actix]
async fn same_node_id_in_two_meshes_does_not_conflict() {
    let [a, b] = folders();
    // Both meshes have the default name and a node called "x".
    let one = of("x", a.path()).start().await.unwrap();
    let other = of("x", b.path()).start().await.unwrap();
    let seeds = [&one, &other].map(|mesh| mesh.gossip_addr().to_string());
    // Only one of the seeds belongs to this node's mesh.
    let both = of("y", a.path()).seeds(seeds).start().await.unwrap();
    assert!(both.joining().joined);
    let members = both.members();
    let x = members.present().find(|member| member.id == *one.id()).unwrap();
    assert_eq!(x.gossip, one.gossip_addr());
    // Allow a second for any node to stop by mistake.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    for mesh in [&one, &other, &both] {
        assert!(tokio::time::timeout(std::time::Duration::ZERO, mesh.stopped()).await.is_err());
    }
    for mesh in [both, one, other] {
        shut_down(&mesh).await;
    }
}

/// Another service has taken a killed node's address. It accepts connections, but never responds.
#[cfg(target_os = "linux")]
#[test_macros::actix]
async fn unresponsive_old_address_does_not_delay_startup() {
    use std::net::TcpListener;

    use super::child::{ChildNode, play_child};

    play_child();
    let folder = folder_in_memory();
    let child = ChildNode::start(folder.path(), 1, 0);
    child.kill();
    let database = rusqlite::Connection::open(folder.path().join("jobs.db")).unwrap();
    // Listen on a new port and store it as the child's address, because another test may have taken
    // the child's real port by now.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    assert_eq!(database.execute("UPDATE nodes SET gossip = ?", [address]).unwrap(), 1);
    silent.set_nonblocking(true).unwrap();
    let mesh = of("child", folder.path()).start().await.unwrap();
    assert!(silent.accept().is_err(), "it connected to a process that it knows to be dead");
    shut_down(&mesh).await;
}

/// Simulates containers, where a node cannot check whether a lease's process has exited.
#[cfg(target_os = "linux")]
#[test_macros::actix]
async fn nodes_restarting_with_swapped_addresses_do_not_wait_for_each_other() {
    use meshwork_test_support::ports;
    use meshwork_test_support::wait::{eventually, within_ticks};

    let folder = folder_in_memory();
    let [of_x, of_y] = [(); 2].map(|()| ports::reserved().to_string());
    let x = of("x", folder.path()).bind(&of_x).start().await.unwrap();
    let y = of("y", folder.path()).bind(&of_y).start().await.unwrap();
    for mesh in [x, y] {
        shut_down(&mesh).await;
    }
    let database = rusqlite::Connection::open(folder.path().join("jobs.db")).unwrap();
    let crashed = "UPDATE nodes SET reaped = 0, process = NULL";
    assert_eq!(database.execute(crashed, []).unwrap(), 2);
    drop(database);
    // Wait for the ports, because a process that another test is spawning holds copies of these
    // sockets until it calls `exec`.
    eventually("the ports are closed", async || {
        [&of_x, &of_y].iter().all(|address| std::net::UdpSocket::bind(address).is_ok())
    })
    .await;
    let x = of("x", folder.path()).bind(of_y).start();
    let y = of("y", folder.path()).bind(of_x).start();
    // This limit is just below the response timeout, which the nodes would reach if they waited for
    // each other.
    let started = within_ticks(19, RESPONSE_TIMEOUT / 20, futures_util::future::join(x, y));
    let (x, y) = started.await.expect("each waited for the other's answer");
    for mesh in [x.unwrap(), y.unwrap()] {
        shut_down(&mesh).await;
    }
}

#[test_macros::actix]
async fn cancelled_start_leaves_no_node_running() {
    use std::time::Duration;

    let folder = folder_in_memory();
    // This seed accepts connections, but never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let seed = silent.local_addr().unwrap().to_string();
    let start = of("one", folder.path()).seed(seed).start();
    tokio::time::timeout(Duration::from_millis(500), start).await.unwrap_err();
    within(async {
        // The id stays in use until the abandoned node has stopped.
        while let Err(error) = of("one", folder.path()).start().await {
            assert!(error.to_string().contains("in use"), "{error}");
        }
    })
    .await;
}

#[test_macros::actix]
async fn node_with_different_lease_term_cannot_join() {
    use std::time::Duration;

    let folder = folder_in_memory();
    let one = of("one", folder.path()).start().await.unwrap();
    let short = of("two", folder.path()).lease_term(Duration::from_secs(1));
    let error = refused(short.seed(one.gossip_addr().to_string())).await;
    assert!(
        error.contains("lease_term is 15000 ms on the peer but 1000 ms on this node"),
        "{error}"
    );
    shut_down(&one).await;
}
