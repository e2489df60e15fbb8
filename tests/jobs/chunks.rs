//! Tests batch handlers on a node with one slot.

use std::time::Duration;

use futures_util::future::join_all;
use meshwork::admin::JobState;
use meshwork::limits::{LimitTarget, TenantOptions};
use meshwork::prelude::*;
use meshwork::{Chunk, ChunkResult, Limit, MeshBuilder};
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use crate::fixtures::{HOUR, Log, shared_store};

#[derive(Serialize, Deserialize)]
struct Word(String);

impl Job for Word {
    const NAME: &'static str = "word";
    type Output = String;
}

#[derive(Serialize, Deserialize)]
struct Single;

impl Job for Single {
    const NAME: &'static str = "single";
    type Output = ();
}

fn word(text: &str) -> Enqueue<Word> {
    Enqueue::new(&Word(text.into())).max_attempts(1)
}

/// Returns a job that can join a serial chunk, which a job with one attempt cannot.
fn serial_word(text: &str) -> Enqueue<Word> {
    let at_once = Duration::from_millis(1);
    word(text).max_attempts(2).backoff(at_once, at_once).serial("s")
}

/// Logs each call, and returns each job's word as its result. Some words, such as `panic` and
/// `hang`, cause a fault instead.
async fn echo(jobs: Chunk<Word>, log: Data<Log>) -> ChunkResult<Word> {
    log.add(&jobs.iter().map(|(word, _)| word.0.trim()).collect::<Vec<_>>().join(" "));
    let mut results = Vec::new();
    for (Word(text), cx) in jobs {
        match text.trim() {
            "own" => results.push(Err(JobError::retry("own"))),
            "all" => return Err(JobError::permanent("all")),
            "panic" => panic!("panic"),
            "hang" => std::future::pending().await,
            "skip" => {}
            "cancel" => {
                cx.cancelled().await;
                results.push(Err(JobError::retry("cancelled")));
            }
            text => results.push(Ok(text.into())),
        }
    }
    Ok(results)
}

async fn start(options: JobOptions) -> (Mesh, Log) {
    start_node(Mesh::builder("a").store(Store::memory()), options).await
}

async fn start_node(node: MeshBuilder, options: JobOptions) -> (Mesh, Log) {
    let log = Log::default();
    let node = node.bind("127.0.0.1:0").slots(1).data(log.clone());
    (node.job_chunked(echo, options).job(async |Single| Ok(())).start().await.unwrap(), log)
}

/// Enqueues the jobs together, and returns their results, with `-` for a failure.
async fn run(mesh: &Mesh, jobs: &[Enqueue<Word>]) -> String {
    mesh.enqueue_all(jobs.to_vec()).await.unwrap();
    let results = join_all(jobs.iter().map(|job| mesh.call(job.clone()))).await;
    results.into_iter().map(|it| it.unwrap_or_else(|_| "-".into())).collect()
}

#[test_macros::actix]
async fn failing_job_does_not_fail_rest_of_chunk() {
    let (mesh, log) =
        start(JobOptions::new().chunk(3, HOUR / 60).timeout(Duration::from_millis(200))).await;
    for fault in ["own", "all", "panic", "hang", "skip"] {
        let calls = [&*format!("a {fault} b"), "a", fault, "b"];
        let jobs = ["a", fault, "b"].map(|it| word(it).max_attempts(2).backoff(HOUR, HOUR));
        let tickets = mesh.enqueue_all(jobs).await.unwrap();
        for (ticket, text) in [(&tickets[0], "a"), (&tickets[2], "b")] {
            assert_eq!(mesh.outcome(ticket).await, Ok(Outcome::Succeeded(text.into())));
        }
        assert_eq!(log.take(), calls[..if fault == "own" { 1 } else { 4 }]);

        assert_eq!(run(&mesh, &["a", fault, "b"].map(serial_word)).await, "a-b");
        let serial = log.take();
        assert_eq!([&serial[0], &serial[serial.len() - 1]], [calls[0], "b"]);

        // A job with one attempt is not repeated, so it shares the failure of its chunk.
        let results = if fault == "own" { "a-b" } else { "---" };
        assert_eq!(run(&mesh, &["a", fault, "b"].map(word)).await, results);
        assert_eq!(log.take(), calls[..1]);
    }
}

#[test_macros::actix]
async fn chunk_excludes_cancelled_jobs_and_jobs_of_other_tenants() {
    // The cancelled job still counts towards the chunk's size, because the node only detects the
    // cancellation when it starts the job.
    let (mesh, log) = start(JobOptions::new().chunk(4, HOUR / 60)).await;
    let early = mesh.enqueue(word("early")).await.unwrap();
    let late = mesh.enqueue(word("cancel")).await.unwrap();
    mesh.enqueue(word("other").tenant("acme")).await.unwrap();
    mesh.call(Enqueue::new(&Single).tenant("acme")).await.unwrap();
    mesh.cancel(&early).await.unwrap();
    assert_eq!(mesh.outcome(&early).await, Ok(Outcome::Cancelled));
    let cancel = async {
        eventually("the call begins", async || log.count("cancel a b") == 1).await;
        mesh.cancel(&late).await.unwrap();
    };
    let rest = ["a", "b"].map(word);
    assert_eq!(tokio::join!(run(&mesh, &rest), cancel).0, "ab");
    assert!(mesh.outcome(&late).await.unwrap().succeeded().is_none());
    mesh.shutdown(HOUR).await;
    assert_eq!(log.take(), ["cancel a b"], "a shutdown returns the jobs of a filling chunk");
}

#[test_macros::actix]
async fn chunk_size_respects_the_byte_and_concurrency_limits() {
    let (mesh, log) = start(JobOptions::new().chunk(99, Duration::from_millis(100))).await;
    mesh.set_limit(LimitTarget::key("k"), Limit::new().concurrency(2)).await.unwrap();
    let large = format!("a{}", " ".repeat(1_000_000));
    for (jobs, max) in [([&*large; 5].map(word), 4), (["a"; 5].map(|it| word(it).limit("k")), 2)] {
        assert_eq!(run(&mesh, &jobs).await, "aaaaa");
        let sizes: Vec<_> = log.take().iter().map(|call| call.split(' ').count()).collect();
        assert!(sizes.iter().sum::<usize>() == 5 && sizes.iter().all(|it| *it <= max), "{sizes:?}");
    }
}

/// Waits until a job has this state, and checks that it has used no attempt.
async fn await_unstarted(mesh: &Mesh, job: &Ticket<Word>, state: JobState) {
    eventually("the job has the state", async || {
        let row = mesh.lookup(vec![job.id()]).await.unwrap().remove(0);
        assert_eq!(row.attempts, 0);
        row.state == state
    })
    .await;
}

#[test_macros::actix]
async fn chunk_uses_one_slot_of_its_queue() {
    let node = Mesh::builder("a").store(Store::memory()).queue_slots("default", 1);
    let (mesh, log) = start_node(node, JobOptions::new().chunk(100, HOUR / 60)).await;
    mesh.enqueue(word("a")).await.unwrap();
    mesh.call(Enqueue::new(&Single)).await.unwrap();
    run(&mesh, &["a"; 199].map(word)).await;
    assert_eq!(log.take(), vec![["a"; 100].join(" "); 2]);
}

#[test_macros::actix]
async fn pause_and_retry_apply_to_jobs_that_wait_for_a_batch_to_fill() {
    let (mesh, log) = start(JobOptions::new().chunk(3, HOUR / 60)).await;
    let paused = mesh.enqueue(word("paused").queue("mail")).await.unwrap();
    let retried = mesh.enqueue(word("retried")).await.unwrap();
    await_unstarted(&mesh, &paused, JobState::Claimed).await;
    mesh.pause_queue("mail").await.unwrap();
    mesh.cancel(&retried).await.unwrap();
    assert!(mesh.retry(&retried).await.unwrap());
    await_unstarted(&mesh, &retried, JobState::Claimed).await;
    assert_eq!(run(&mesh, &[word("a")]).await, "a");
    assert_eq!(log.take(), ["retried a"]);
    await_unstarted(&mesh, &paused, JobState::Queued).await;
}

#[test_macros::actix]
async fn shutdown_releases_jobs_that_wait_for_a_batch_to_fill() {
    let (store, options) = (shared_store(), JobOptions::new().chunk(2, HOUR / 60));
    let (first, _) = start_node(Mesh::builder("a").store(store.clone()), options.clone()).await;
    let job = first.enqueue(word("a")).await.unwrap();
    first.call(Enqueue::new(&Single)).await.unwrap();
    await_unstarted(&first, &job, JobState::Claimed).await;
    first.shutdown(HOUR).await;
    let (second, log) = start_node(Mesh::builder("b").store(store), options).await;
    await_unstarted(&second, &job, JobState::Claimed).await;
    assert_eq!(run(&second, &[word("a")]).await, "a");
    assert_eq!(log.take(), ["a a"]);
}

#[test_macros::actix]
async fn the_concurrency_of_a_tenant_limits_the_size_of_a_chunk() {
    let node =
        Mesh::builder("a").store(Store::memory()).tenants(TenantOptions::new().concurrency(2));
    let (mesh, log) = start_node(node, JobOptions::new().chunk(100, HOUR / 60)).await;
    run(&mesh, &["a"; 6].map(word)).await;
    assert_eq!(log.take(), ["a a"; 3]);
}

#[test_macros::actix]
async fn expiring_job_does_not_wait_for_its_chunk_to_fill() {
    let (mesh, log) = start(JobOptions::new().chunk(4, HOUR / 60)).await;
    let running = mesh.enqueue(word("cancel").expires_in(HOUR / 120)).await.unwrap();
    eventually("the call begins", async || log.count("cancel") == 1).await;
    let expired =
        mesh.enqueue(word("expired").expires_in(Duration::from_millis(200))).await.unwrap();
    assert_eq!(mesh.outcome(&expired).await, Ok(Outcome::Expired));
    mesh.cancel(&running).await.unwrap();
    assert_eq!(run(&mesh, &[word("a").expires_in(HOUR / 120)]).await, "a");
    assert_eq!(log.take(), ["cancel", "a"]);
}

#[test_macros::actix]
async fn the_concurrency_of_a_handler_limits_the_size_of_a_serial_chunk() {
    for (concurrency, calls) in [(1, vec!["a"; 4]), (2, vec!["a a"; 2]), (100, vec!["a a a a"])] {
        let (mesh, log) = start(JobOptions::new().concurrency(concurrency)).await;
        run(&mesh, &["a"; 4].map(serial_word)).await;
        assert_eq!(log.take(), calls);
    }
}
