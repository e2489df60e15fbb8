//! Measures the set-up of twenty tests that each start a `TestMesh` on a new PostgreSQL database.
//!
//! Run with `cargo bench --profile dev --bench test_setup [-- --json]`, because tests are debug builds.
//! The server trusts local logins and does not fsync. Each test creates its database, starts its node
//! and runs one job. `cargo test` uses one thread per CPU, and the other rows start all twenty at once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork_bench_support::report::print_json;
use meshwork_test_support::postgres::Server;
use serde::{Deserialize, Serialize};

const TESTS: usize = 20;

#[derive(Serialize, Deserialize)]
struct Mail;

impl Job for Mail {
    const NAME: &'static str = "mail";
    type Output = ();
}

/// The times of one test, in milliseconds.
struct Times {
    create: u128,
    start: u128,
}

/// The median and the maximum of each time.
#[derive(Serialize)]
struct Row {
    has_template: bool,
    threads: usize,
    create_ms: [u128; 2],
    start_ms: [u128; 2],
}

fn block_on<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(future)
}

fn store(server: &Server, database: &str) -> Store {
    Store::parse(&server.tcp_url(database)).expect("a valid URL")
}

async fn run_test(server: &Server, database: &str) -> Times {
    let (url, began) = (server.tcp_url("postgres"), Instant::now());
    let (client, connection) =
        tokio_postgres::connect(&url, tokio_postgres::NoTls).await.expect("a connection");
    tokio::spawn(connection);
    client.batch_execute(&format!("CREATE DATABASE {database}")).await.expect("a database");
    let (create, began) = (began.elapsed().as_millis(), Instant::now());

    let node = Mesh::builder("test").job(async |_: Mail| Ok(()));
    let test = TestMesh::start_on(store(server, database), node).await.expect("a node");
    let start = began.elapsed().as_millis();
    test.mesh().enqueue(Mail).await.expect("a job");
    assert_eq!(test.drain().await.succeeded, 1);
    Times { create, start }
}

fn measure(has_template: bool, threads: usize) -> Row {
    let (server, next) = (Server::start(false), AtomicUsize::new(0));
    if has_template {
        block_on(meshwork::stores::migrate(&store(&server, "template1"))).expect("a migration");
    }
    let work = || -> Vec<Times> {
        std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed))
            .take_while(|n| *n < TESTS)
            .map(|n| block_on(run_test(&server, &format!("test_{n}"))))
            .collect()
    };
    let times: Vec<Times> = thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|it| it.join().expect("every test passes")).collect()
    });
    let spread = |part: fn(&Times) -> u128| {
        let mut all: Vec<_> = times.iter().map(part).collect();
        all.sort_unstable();
        [all[TESTS / 2], all[TESTS - 1]]
    };
    Row {
        has_template,
        threads,
        create_ms: spread(|it| it.create),
        start_ms: spread(|it| it.start),
    }
}

fn main() {
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    println!("template  threads  CREATE DATABASE (median, max)  start_on (median, max)");
    let rows = [(false, cpus), (true, cpus), (false, TESTS), (true, TESTS)].map(|(has_template, threads)| {
        let row = measure(has_template, threads);
        let ([create, create_max], [start, start_max]) = (row.create_ms, row.start_ms);
        println!("{has_template:<8} {threads:>8} {create:>18} ms {create_max:>5} ms {start:>11} ms {start_max:>5} ms");
        row
    });
    print_json(&rows);
}
