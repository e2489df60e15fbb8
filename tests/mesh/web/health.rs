//! Tests what the health endpoints report for each way in which a node can be unhealthy.

use actix_rt::Arbiter;
use meshwork::prelude::*;
use meshwork::web::Serving;
use meshwork_test_support::wait::{LIMIT, eventually};
use meshwork_test_support::web::{Script, ask, serve};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

async fn await_response(page: &Serving, path: &str, status: u16, words: &str) {
    let is_said = |said: (u16, String)| said.0 == status && said.1.contains(words);
    eventually(words, async || is_said(ask(page.address(), &format!("GET {path}"), &[]).await))
        .await;
}

#[test_macros::actix]
async fn health_checks_distinguish_a_blocked_thread_from_a_stalled_store() {
    let [work, tenant, other, store] = [(); 4].map(|()| Arbiter::new().handle());
    let placement = Placement::default()
        .work(work.clone())
        .tenant(tenant.clone())
        .tenant(other)
        .store(store.clone());
    let mesh =
        Mesh::builder("a").store(Store::memory()).placement(placement).start().await.unwrap();
    let page = serve(&mesh);
    await_response(&page, "/readyz", 200, "was given no seed").await;
    for (arbiter, live, words, ready) in [
        (tenant, 200, ": tenant-0", 200),
        (work, 503, ": work", 503),
        (store, 200, "all 4 threads respond", 503),
    ] {
        let (_release, held) = std::sync::mpsc::channel::<()>();
        arbiter.spawn_fn(move || assert!(held.recv().is_err()));
        await_response(&page, "/healthz", live, words).await;
        await_response(&page, "/readyz", ready, "store").await;
    }
}

/// A Kubernetes service might not list its single replica until that node has started. A TCP relay
/// simulates the service.
#[test_macros::actix]
async fn node_is_ready_if_it_is_its_own_only_seed() {
    let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let seed = service.local_addr().unwrap().to_string();
    let mesh = Mesh::builder("a").store(Store::memory()).seed(seed).start().await.unwrap();
    let page = serve(&mesh);
    await_response(&page, "/readyz", 200, "no seed has answered").await;
    let relay = async {
        loop {
            let (mut from, _) = service.accept().await.unwrap();
            let mut to = TcpStream::connect(mesh.gossip_addr()).await.unwrap();
            // A stream may end with a reset.
            let _ = copy_bidirectional(&mut from, &mut to).await;
        }
    };
    tokio::select! {
        () = relay => {}
        () = await_response(&page, "/readyz", 200, "no seed other than itself") => {}
    }
    assert_eq!(mesh.joining(), meshwork::membership::Joining::default());
}

#[test_macros::actix]
async fn a_node_is_ready_from_its_start_until_it_drains() {
    static RELEASE: Notify = Notify::const_new();
    let hold = async |_: Script| {
        RELEASE.notified().await;
        Ok(())
    };
    let folder = tempfile::tempdir().unwrap();
    let node = |name| Mesh::builder(name).store(Store::sqlite(folder.path().join("jobs.db")));
    let mesh = node("a").seed("127.0.0.1:1").job(hold).start().await.unwrap();
    let page = serve(&mesh);
    await_response(&page, "/readyz", 200, "no seed has answered").await;
    let _other = node("b").seed(mesh.gossip_addr().to_string()).start().await.unwrap();
    await_response(&page, "/readyz", 200, "joined").await;
    mesh.enqueue(Enqueue::new(&Script(None, 0))).await.unwrap();
    await_response(&page, "/metrics", 200, "meshwork_jobs_started_total{node=\"a\"} 1").await;
    tokio::join!(mesh.shutdown(LIMIT), async {
        await_response(&page, "/readyz", 503, "draining").await;
        await_response(&page, "/healthz", 200, "threads respond").await;
        RELEASE.notify_one();
    });
    await_response(&page, "/healthz", 503, "stopped").await;
}
