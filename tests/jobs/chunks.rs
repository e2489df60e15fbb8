//! Batch handlers, on a node with one slot.

use std::time::Duration;

use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork::{Chunk, ChunkResult, Limit, LimitTarget};
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use crate::waits::{HOUR, Log};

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

/// Logs each call, and echoes each word that does not name a fault.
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
    let log = Log::default();
    let node = Mesh::builder("a").bind("127.0.0.1:0").slots(1).data(log.clone());
    (node.job_chunked(echo, options).job(async |Single| Ok(())).start().await.unwrap(), log)
}

/// Enqueues the jobs together, and returns their results, with `-` for a failure.
async fn run(mesh: &Mesh, jobs: &[Enqueue<Word>]) -> String {
    mesh.enqueue_all(jobs.to_vec()).await.unwrap();
    let results = join_all(jobs.iter().map(|job| mesh.call(job.clone()))).await;
    results.into_iter().map(|it| it.unwrap_or_else(|_| "-".into())).collect()
}

#[actix::test]
async fn one_bad_job_fails_alone() {
    let (mesh, log) =
        start(JobOptions::new().chunk(3, HOUR / 60).timeout(Duration::from_millis(200))).await;
    for fault in ["own", "all", "panic", "hang", "skip"] {
        assert_eq!(run(&mesh, &["a", fault, "b"].map(word)).await, "a-b");
        let calls = [&*format!("a {fault} b"), "a", fault, "b"];
        assert_eq!(log.take(), calls[..if fault == "own" { 1 } else { 4 }]);
        assert_eq!(run(&mesh, &["a", fault, "b"].map(|it| word(it).serial("s"))).await, "a-b");
        let serial = log.take();
        assert_eq!([&serial[0], &serial[serial.len() - 1]], [calls[0], "b"]);
    }
}

#[actix::test]
async fn a_filling_chunk_holds_no_slot_has_one_tenant_and_loses_only_cancelled_jobs() {
    let (mesh, log) = start(JobOptions::new().chunk(3, HOUR / 60)).await;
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

#[actix::test]
async fn time_bytes_and_limits_close_a_chunk() {
    let (mesh, log) = start(JobOptions::new().chunk(99, Duration::from_millis(100))).await;
    mesh.set_limit(LimitTarget::key("k"), Limit::new().concurrency(2)).await.unwrap();
    let large = format!("a{}", " ".repeat(1_000_000));
    for (jobs, max) in [([&*large; 5].map(word), 4), (["a"; 5].map(|it| word(it).limit("k")), 2)] {
        assert_eq!(run(&mesh, &jobs).await, "aaaaa");
        let sizes: Vec<_> = log.take().iter().map(|call| call.split(' ').count()).collect();
        assert!(sizes.iter().sum::<usize>() == 5 && sizes.iter().all(|it| *it <= max), "{sizes:?}");
    }
}
