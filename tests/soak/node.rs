//! A node process of the shop. One of these also simulates the visitors whose requests are timed.

use std::io;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use meshwork::prelude::*;
use meshwork::{CallError, DurableActor};
use meshwork_test_support::unless_unlinked;
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Runtime};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::database::{self, retry_until_ok};
use crate::ledger::{Event, measure};
use crate::shop::{self, Account, AccountEvent, CUSTOMERS, Quote, Release};

pub(crate) const LEASE: Duration = Duration::from_secs(6);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) name: String,
    pub(crate) release: Release,
    /// The index of this node's address.
    pub(crate) place: usize,
    /// The addresses of this node's mesh.
    pub(crate) addresses: Vec<String>,
    pub(crate) seeds: Vec<String>,
    pub(crate) database: String,
    /// The working directory, which has the ledger of this node's mesh.
    pub(crate) folder: PathBuf,
    pub(crate) has_pid_namespace: bool,
}

/// Prints a line once the node has started, and shuts it down when stdin closes.
pub(crate) async fn run(setup: Setup) {
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
    let node = Mesh::builder(&setup.name)
        .bind(&setup.addresses[setup.place])
        .seeds(unless_unlinked(&setup.seeds))
        .store(database::store(&setup.database))
        .lease_term(LEASE)
        .slots(8);
    let mesh = shop::register(node, setup.release).start().await.expect("the node starts");
    println!("ready");
    let input = spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink()));
    let serve = async {
        for customer in (0..CUSTOMERS).cycle().take_while(|_| !input.is_finished()) {
            for member in mesh.members().present() {
                assert!(
                    setup.addresses.contains(&member.gossip.to_string()),
                    "{member:?} uses another database"
                );
            }
            if setup.place == 0 {
                visit(&mesh, customer, setup.release).await;
            }
            sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        () = serve => {}
        reason = mesh.stopped() => panic!("the node stopped by itself: {reason}"),
    }
    mesh.shutdown(mesh.drain_limit()).await;
}

/// Times the three requests of one visit. Each follows a pause, so that the operating system
/// schedules them alike.
async fn visit(mesh: &Mesh, customer: u64, release: Release) {
    timed("baseline", baseline()).await;
    let quote = Enqueue::new(&Quote);
    timed("job", retry_until_ok(async || mesh.call(quote.clone()).await)).await;
    let visit = Account::message(customer.to_string(), &AccountEvent::Visit);
    let call = retry_until_ok(async || match (mesh.call(visit.clone()).await, release) {
        // After a rollback, no node can read an account of the new release. The audit checks that
        // the refused visit is not counted later.
        (Err(CallError::Stalled(_)), Release::Old) => Ok(None),
        (reply, _) => reply.map(Some),
    });
    match timed("actor call", call).await {
        Some(visits) => Event::Visited { customer, visits }.record(),
        None => Event::Met("visits refused after a rollback".to_owned(), 1).record(),
    }
}

async fn timed<T>(name: &str, request: impl Future<Output = T>) -> T {
    sleep(Duration::from_millis(200)).await;
    let began = Instant::now();
    let output = request.await;
    measure(format!("latency {name}"), began.elapsed().as_secs_f64() * 1e3);
    output
}

/// Does a fixed amount of work without meshwork. Like a request, it computes and waits for other threads.
async fn baseline() {
    // Use a single thread, because tokio's default blocking pool grows on a busy machine, which
    // would look like a leak of threads and memory.
    static ONE_THREAD: LazyLock<Runtime> = LazyLock::new(|| {
        Builder::new_current_thread().max_blocking_threads(1).build().expect("a runtime starts")
    });
    for _ in 0..8 {
        let work = || serde_json::json!(Vec::from_iter(0..300)).to_string();
        ONE_THREAD.spawn_blocking(work).await.expect("the work does not panic");
    }
}
