//! Debouncing from SQL, in open transactions, and with racing enqueuers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use meshwork::prelude::{Data, Enqueue, Job, JobError, Mesh, Outcome, Store, Ticket};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::CountJobs;
use meshwork_protocol::store::bounds::SETTLE_MAX;
use meshwork_test_support::stores::*;
use meshwork_test_support::unless_unlinked;
use serde::{Deserialize, Serialize};

use super::fixtures::*;

fn enqueue(n: u64) -> String {
    let options = "debounce_key => 'k', debounce_for => '10 ms', debounce_max => '1 s'";
    format!("SELECT meshwork.enqueue('digest', '{n}', id => '{}', {options});", id(n))
}

#[test_macros::actix]
async fn debounce_keeps_the_last_committed_job_without_waiting_for_open_transactions() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let pass = || t.clock.advance(Duration::from_millis(10));
    insert(&t.store, &a, vec![unclaimed(debounced(1, "k", 10, None), "a")]).await;
    let (slow, slower) = (client(&t).await, client(&t).await);
    slower
        .batch_execute(&format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {}", enqueue(2)))
        .await
        .unwrap();
    slow.batch_execute(&format!("BEGIN; {}", enqueue(3))).await.unwrap();
    SERVER.ask(&t.database(), &format!("BEGIN; {} ROLLBACK", enqueue(4)));
    let json = r#""handler": "digest", "debounce": "k", "debounce_for": "10ms""#;
    SERVER.ask(
        &t.database(),
        &format!(r#"SELECT meshwork.enqueue_json('{{{json}, "id": "{}"}}')"#, id(5)),
    );
    pass();
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(5), 1, 1)]);
    start(&t.store, &a, vec![claim(5, 1)]).await;
    slow.batch_execute("COMMIT").await.unwrap();
    slower.batch_execute("COMMIT").await.unwrap();
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    finish(&t.store, vec![succeeded(5, 1)]).await;
    assert_eq!(state(&t.store, 1).await, JobState::Succeeded);
    let claimed = claim_due(&t.store, &a, 9).await;
    assert_eq!(brief(&claimed), [(id(2), 1, 1)]);
    assert_eq!(claimed[0].spec.terms, debounced(2, "k", 10, Some(1_000)).terms);
}

#[test_macros::actix]
async fn large_debounced_burst_is_settled_in_batches_and_runs_once() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let last = 9 * SETTLE_MAX as u64;
    let jobs = (1..=last).map(|n| unclaimed(debounced(n, "k", 10, None), "a"));
    insert(&t.store, &a, jobs.collect()).await;
    t.clock.advance(Duration::from_millis(10));
    let mut claimed = Vec::new();
    for _ in 0..12 {
        claimed.extend(claim_due(&t.store, &a, 9).await);
    }
    assert_eq!(brief(&claimed), [(id(last), 1, 1)]);
    start(&t.store, &a, vec![claim(last, 1)]).await;
    finish(&t.store, vec![succeeded(last, 1)]).await;
    let done = async || ask(&t.store, CountJobs).await.unwrap().of(JobState::Succeeded);
    assert_eq!(done().await, 1 + 8 * SETTLE_MAX as u64);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    assert_eq!(done().await, last);
    assert_eq!(SERVER.ask(&t.database(), "SELECT count(*) FROM meshwork.debounced"), "0");
}

#[test_macros::actix]
async fn invalid_debounce_options_in_sql_are_explained() {
    let t = Subject::postgres().await;
    let user = client(&t).await;
    let valid = "debounce_key => 'k', debounce_for => '2 s'";
    for (options, says) in [
        ("debounce_for => '2 s'", "need a debounce key"),
        ("debounce_key => 'k'", "needs a quiet period"),
        ("debounce_key => '', debounce_for => '2 s'", "key '' (0 bytes) is not valid"),
        ("debounce_key => 'k', debounce_for => '0'", "is 00:00:00; use 1 ms to 365 days"),
        (&format!("{valid}, debounce_max => '1 s'"), "at least the quiet period (00:00:02)"),
        (&format!("{valid}, unique_key => 'u'"), "combined with unique_key"),
        (&format!("{valid}, serial_key => 's'"), "combined with serial_key"),
        (&format!("{valid}, delay => '1 s'"), "combined with run_at or delay"),
        (&format!("{valid}, expires_in => '1 h'"), "combined with expires_at or expires_in"),
        (&format!("{valid}, after => ARRAY[gen_random_uuid()]"), "combined with after"),
    ] {
        let sql = format!("SELECT meshwork.enqueue('digest', '1', {options})");
        let error = user.batch_execute(&sql).await.unwrap_err();
        let message = error.as_db_error().unwrap().message();
        assert!(message.contains(says), "{options}: {message}");
    }
}

/// Reindexes a version of the only document.
#[derive(Serialize, Deserialize)]
struct Reindex(i32);

impl Job for Reindex {
    const NAME: &'static str = "reindex";
    type Output = i32;
}

/// The log of runs. Each run appends its version when it starts, and again when it ends.
type Runs = Arc<Mutex<Vec<i32>>>;

async fn reindex(Reindex(version): Reindex, runs: Data<Runs>) -> Result<i32, JobError> {
    runs.lock().unwrap().push(version);
    actix_rt::time::sleep(Duration::from_millis(15)).await;
    runs.lock().unwrap().push(version);
    Ok(version)
}

#[test_macros::actix]
async fn concurrent_debounced_jobs_get_their_outcomes_from_runs_that_never_overlap() {
    const EDITS: i32 = 25;
    let database = database(&SERVER);
    let (url, runs) = (SERVER.url(&database), Runs::default());
    SERVER.ask(&database, "CREATE TABLE document AS SELECT 0 AS version");
    let node = |name| {
        let builder = Mesh::builder(name).bind("127.0.0.1:0").store(Store::postgres(&url).unwrap());
        builder.data(runs.clone()).job(reindex)
    };
    let a = node("a").start().await.unwrap();
    let b = node("b").seeds(unless_unlinked([a.gossip_addr().to_string()])).start().await.unwrap();
    let nodes = [a, b];
    let editor = async |nth: usize| {
        let (mut user, connection) =
            tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
        actix_rt::spawn(connection);
        let mut tickets = Vec::new();
        for _ in 0..EDITS {
            let tx = user.transaction().await.unwrap();
            let edit = "UPDATE document SET version = version + 1 RETURNING version";
            let version: i32 = tx.query_one(edit, &[]).await.unwrap().get(0);
            let job = Enqueue::new(&Reindex(version))
                .debounce("document", Duration::from_millis(5))
                .debounce_max(Duration::from_millis(20));
            let ticket = match nth % 3 {
                0 => nodes[nth % 2].enqueue(job).await.unwrap(),
                1 => nodes[nth % 2].enqueue_in(&tx, job).await.unwrap(),
                _ => {
                    let sql = "SELECT meshwork.enqueue('reindex', $1::int::text, debounce_key => 'document',
                        debounce_for => '5 ms')::text";
                    let id: String = tx.query_one(sql, &[&version]).await.unwrap().get(0);
                    Ticket::of(id.parse::<JobId>().unwrap())
                }
            };
            tx.commit().await.unwrap();
            tickets.push((version, ticket));
        }
        tickets
    };
    let tickets = join_all((0..6).map(editor)).await.concat();
    let outcomes = tickets.iter().map(|(version, it)| nodes[*version as usize % 2].outcome(it));
    let outcomes = join_all(outcomes).await;
    let runs = runs.lock().unwrap().clone();
    assert!(runs.chunks(2).all(|run| run[0] == run[1]) && runs.is_sorted(), "{runs:?}");
    assert_eq!(runs.last(), Some(&(6 * EDITS)));
    for ((version, _), outcome) in tickets.iter().zip(outcomes) {
        let covering = runs.iter().find(|ran| *ran >= version).unwrap();
        assert_eq!(outcome, Ok(Outcome::Succeeded(*covering)), "version {version} of {runs:?}");
    }
    for node in &nodes {
        node.shutdown(Duration::ZERO).await;
    }
}
