//! Measures calls as a web server would make them: each caller awaits its reply before it sends
//! again.

use std::time::{Duration, Instant};

use actix_rt::time::sleep;
use futures_util::future::join_all;
use meshwork::Client;
use meshwork::prelude::*;
use meshwork_bench_support::cluster::{Cluster, NoOp, builder};
use meshwork_bench_support::figures::Figures;
use meshwork_bench_support::median::median;

use crate::counter::{Nap, add, put, register};

const CALLERS: usize = 64;
const RUN: Duration = Duration::from_secs(2);

const TABLE: &str =
    "CREATE TABLE IF NOT EXISTS counters (key text PRIMARY KEY, count bigint NOT NULL)";
const UPSERT: &str = "INSERT INTO counters VALUES ($1, 1)
    ON CONFLICT (key) DO UPDATE SET count = counters.count + 1 RETURNING count";

const STORED: &str = "
    SELECT sum(pg_total_relation_size(oid))::float8, (SELECT count(*) FROM meshwork.jobs)::float8
    FROM pg_class WHERE relnamespace = 'meshwork'::regnamespace AND relkind = 'r'";

struct Measured {
    median_ms: f64,
    per_s: f64,
}

/// Measures callers that each make one call after another. The measurement starts after a warm-up.
/// `call` gets the index of its caller, and a random key below `keys`.
async fn run(callers: usize, keys: usize, call: impl AsyncFn(usize, usize)) -> Measured {
    let began = Instant::now() + RUN / 2;
    let caller = async |caller| {
        let mut times = Vec::new();
        while began.elapsed() < RUN {
            let sent = Instant::now();
            call(caller, fastrand::usize(..keys)).await;
            times.extend((sent >= began).then(|| sent.elapsed().as_secs_f64() * 1e3));
        }
        times
    };
    let times = join_all((0..callers).map(caller)).await.concat();
    Measured { per_s: times.len() as f64 / began.elapsed().as_secs_f64(), median_ms: median(times) }
}

async fn calls<J: Job>(
    cluster: &Cluster,
    callers: usize,
    keys: usize,
    job: fn(usize) -> Enqueue<J>,
) -> Measured {
    run(callers, keys, async |_, key| {
        assert!(cluster[fastrand::usize(..cluster.len())].call(job(key)).await.is_ok());
    })
    .await
}

/// Measures one prepared upsert, with a connection for each caller.
async fn rows(db: &str, callers: usize, keys: usize) -> Measured {
    let mut clients = Vec::new();
    for _ in 0..callers {
        let (client, connection) =
            tokio_postgres::connect(db, tokio_postgres::NoTls).await.expect("the server runs");
        actix_rt::spawn(connection);
        client.batch_execute(TABLE).await.expect("the table is created");
        clients.push((client.prepare(UPSERT).await.expect("the statement is valid"), client));
    }
    run(callers, keys, async |caller, key| {
        let (upsert, client) = &clients[caller];
        client.query_one(upsert, &[&key.to_string()]).await.expect("the row is written");
    })
    .await
}

/// Returns the size of the store's tables and indexes, and the number of its jobs.
async fn stored(db: &str) -> (f64, f64) {
    let (client, connection) =
        tokio_postgres::connect(db, tokio_postgres::NoTls).await.expect("the server runs");
    actix_rt::spawn(connection);
    let row = client.query_one(STORED, &[]).await.expect("the schema exists");
    (row.get(0), row.get(1))
}

async fn start(db: &str, nodes: usize) -> Cluster {
    let cluster =
        Cluster::of(nodes, |n| register(builder(&format!("node-{n}"), db)).slots(8)).await;
    sleep(Duration::from_secs(2)).await;
    cluster
}

pub(crate) async fn on_postgres(db: &str, it: &mut Figures) {
    let cluster = start(db, 3).await;
    let row = it.add("row_ms", rows(db, 1, 100).await.median_ms);
    let call = it.add("call_ms", calls(&cluster, 1, 100, add).await.median_ms);
    it.add("call_over_row", call / row);
    it.add("unloaded_call_over_row", calls(&cluster, 1, usize::MAX, add).await.median_ms / row);
    let client =
        Client::connect(Store::postgres(db).expect("a URL")).await.expect("the server runs");
    let of_client = async |_, key| assert!(client.call(add(key)).await.is_ok());
    it.add("client_call_over_row", run(1, 100, of_client).await.median_ms / row);
    it.add("client_calls_of_16_per_s", run(16, 1_000, of_client).await.per_s);
    client.close().await;

    let few = calls(&cluster, 8, 1_000, add).await.per_s;
    it.add("calls_of_8_over_rows", few / rows(db, 8, 1_000).await.per_s);
    let before = stored(db).await;
    let many = it.add("calls_per_s", calls(&cluster, CALLERS, 1_000, add).await.per_s);
    let after = stored(db).await;
    it.add("bytes_per_call", (after.0 - before.0) / (after.1 - before.1));
    it.add("calls_over_rows", many / rows(db, CALLERS, 1_000).await.per_s);
    it.add(
        "unloaded_calls_over_loaded",
        calls(&cluster, CALLERS, usize::MAX, add).await.per_s / many,
    );
    let hot = it.add("hot_calls_per_s", calls(&cluster, CALLERS, 1, add).await.per_s);
    it.add("hot_calls_over_rows", hot / rows(db, CALLERS, 1).await.per_s);
    it.add("large_state_over_counter", calls(&cluster, CALLERS, 2_500, put).await.per_s / hot);

    let naps =
        cluster[0].enqueue_all((0..3_000).map(|_| Enqueue::new(&Nap))).await.expect("accepted");
    it.add("call_beside_backlog", calls(&cluster, 1, 100, add).await.median_ms / call);
    cluster[0].cancel_all(naps.iter().map(Ticket::id).collect()).await.expect("the store runs");
    cluster.stop().await;

    let cluster = start(db, 6).await;
    it.add("call_on_6_nodes_over_3", calls(&cluster, 1, 100, add).await.median_ms / call);
    it.add("calls_on_6_nodes_over_3", calls(&cluster, CALLERS, 1_000, add).await.per_s / many);
    cluster.stop().await;
}

pub(crate) async fn on_sqlite(db: &str, it: &mut Figures) {
    let cluster = start(db, 3).await;
    cluster.backlog(0..10_000, add).await;
    it.add("call_ms", calls(&cluster, 1, 100, add).await.median_ms);
    let many = it.add("calls_per_s", calls(&cluster, 256, 10_000, add).await.per_s);
    it.add(
        "calls_over_awaited_noop",
        many / calls(&cluster, 256, 1, |_| Enqueue::new(&NoOp)).await.per_s,
    );
    cluster.stop().await;
}
