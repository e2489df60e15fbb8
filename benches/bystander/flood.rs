//! Times a quiet tenant's requests beside one flood: `flood NAME NODES STORE POSTGRES_URL`.
//!
//! Prints a JSON array: the median milliseconds of a plain row update, an enqueue, an awaited job
//! and an actor call, then the busy tenant's rate, and the rate at which jobs succeeded.
//!
//! This program is also built in the source tree of an earlier release, so it uses only the public API.

mod busy;

use std::sync::atomic::Ordering;
use std::time::Duration;

use actix_rt::time::{Instant, sleep, sleep_until, timeout};
use futures_util::future::{join_all, join4};
use meshwork::prelude::*;

use crate::busy::{ACCEPTED, Document, Edit, Work, text};

const REQUESTS: u32 = 200;
const INTERVAL: Duration = Duration::from_millis(40);

/// Sends requests at a fixed interval, whether or not the earlier ones have returned. Returns their
/// median time in milliseconds. `phase`, from 0 to 3, keeps the kinds of request apart.
async fn probe(phase: u32, request: impl AsyncFn(u32) -> bool) -> f64 {
    let first = Instant::now() + INTERVAL * phase / 4;
    let time = async |n| {
        sleep_until(first + INTERVAL * n).await;
        let began = Instant::now();
        let outcome = timeout(Duration::from_secs(20), request(n)).await;
        assert_eq!(outcome, Ok(true), "a request of the quiet tenant has failed");
        began.elapsed()
    };
    let mut times = join_all((0..REQUESTS).map(time)).await;
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64() * 1e3
}

async fn run(flood: String, count: usize, store: &Store, url: &str) -> [f64; 6] {
    let connected = tokio_postgres::connect(url, tokio_postgres::NoTls).await;
    let (db, connection) = connected.expect("the server runs");
    actix_rt::spawn(connection);
    let create = "CREATE TABLE carts (key oid PRIMARY KEY, count bigint)";
    db.batch_execute(create).await.expect("the database is new");
    let add =
        "INSERT INTO carts VALUES ($1, 1) ON CONFLICT (key) DO UPDATE SET count = carts.count + 1";
    let add = db.prepare(add).await.expect("the table exists");

    let mut nodes = Vec::<Mesh>::new();
    for n in 0..count {
        let seed = nodes.first().map(|seed| seed.gossip_addr().to_string());
        let node = Mesh::builder(format!("node-{n}")).store(store.clone()).seeds(seed).slots(32);
        nodes.push(busy::with_handlers(node).start().await.expect("a node starts"));
    }
    sleep(Duration::from_secs(2)).await;
    let flooded = nodes.clone();
    std::thread::spawn(move || actix::System::new().block_on(busy::flood(&flood, &flooded)));
    sleep(Duration::from_secs(1)).await;

    let counts = || {
        let succeeded: u64 = nodes.iter().map(|node| node.metrics().jobs_succeeded).sum();
        [ACCEPTED.load(Ordering::Relaxed) as f64, succeeded as f64]
    };
    let node = |n: u32| &nodes[n as usize % count];
    let job = || Enqueue::new(&Work::Plain(text(100))).tenant("quiet");
    let edit = |n: u32| Document::message(&(n % 50).to_string(), &Edit(0)).tenant("quiet");
    let (began, before) = (Instant::now(), counts());
    let (row, enqueue, awaited, call) = join4(
        probe(0, async |n| db.execute(&add, &[&(n % 50)]).await.is_ok()),
        probe(1, async |n| node(n).enqueue(job()).await.is_ok()),
        probe(2, async |n| node(n).call(job()).await.is_ok()),
        probe(3, async |n| node(n).call(edit(n)).await.is_ok()),
    )
    .await;
    let rate = |nth: usize| (counts()[nth] - before[nth]) / began.elapsed().as_secs_f64();
    [row, enqueue, awaited, call, rate(0), rate(1)]
}

fn main() {
    let [_, flood, nodes, store, url] = &std::env::args().collect::<Vec<_>>()[..] else {
        return eprintln!("this program is run by `cargo bench --bench bystander`");
    };
    let nodes = nodes.parse().expect("a number");
    let store =
        if store == url { Store::postgres(url).expect("a URL") } else { Store::sqlite(store) };
    println!("{:?}", actix::System::new().block_on(run(flood.clone(), nodes, &store, url)));
}
