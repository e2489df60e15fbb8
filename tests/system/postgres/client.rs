//! Tests `Client` on PostgreSQL, and batches that a handler enqueues in its transaction.

use std::assert_matches;

use futures_util::StreamExt;
use futures_util::future::join_all;
use meshwork::jobs::JobUpdate;
use meshwork::prelude::*;
use meshwork::stores::PostgresOptions;
use meshwork::{Client, PgTransaction};
use meshwork_actors::store::postgres::migrate;
use meshwork_protocol::output::polls::ACTIVE_FOR;
use meshwork_test_support::stores::SERVER;
use meshwork_test_support::wait::LIMIT;
use serde::{Deserialize, Serialize};

use super::fixtures::{database, released_database};

#[test]
fn a_client_works_on_plain_tokio() {
    let store = Store::postgres(&SERVER.url(&database(&SERVER))).unwrap();
    meshwork_test_support::client::check(&store);
}

#[test_macros::actix]
async fn a_client_does_not_upgrade_the_schema() {
    let options = PostgresOptions::new(&SERVER.url(&released_database(&SERVER, 1))).unwrap();
    let error = Client::connect(Store::postgres_with(options.clone())).await.unwrap_err();
    assert!(error.to_string().contains("has the older schema version 1"), "{error}");
    assert_eq!(migrate(&options).await.unwrap().from, 1);
}

#[test_macros::actix]
async fn client_that_follows_many_idle_jobs_notices_when_sql_finishes_one() {
    let name = database(&SERVER);
    let options = PostgresOptions::new(&SERVER.url(&name)).unwrap();
    migrate(&options).await.unwrap();
    // No node runs, so the last job expires only when `tidy` is called.
    let enqueue = "
        SELECT meshwork.enqueue('count', 'null', expires_in => CASE n WHEN 1100 THEN interval '1 s' END)
        FROM generate_series(1, 1100) n";
    let ids = SERVER.ask(&name, enqueue);
    let client = Client::connect(Store::postgres_with(options)).await.unwrap();
    let mut followers: Vec<_> =
        ids.lines().map(|id| client.follow(&Ticket::<Count>::of(id.parse().unwrap()))).collect();
    for first in join_all(followers.iter_mut().map(StreamExt::next)).await {
        assert_matches!(first, Some(Ok(JobUpdate::State(_))));
    }
    let last = followers.last_mut().unwrap();
    assert!(tokio::time::timeout(ACTIVE_FOR * 2, last.next()).await.is_err());

    SERVER.ask(&name, "SELECT meshwork.tidy(epoch, '{}', true) FROM meshwork.store");
    let update = tokio::time::timeout(LIMIT, last.next()).await.unwrap();
    assert_matches!(update, Some(Ok(JobUpdate::Finished(_))));
}

/// Enqueues a batch, and then succeeds or fails.
#[derive(Serialize, Deserialize)]
struct Parent(bool);

impl Job for Parent {
    const NAME: &'static str = "parent";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct Count;

impl Job for Count {
    const NAME: &'static str = "count";
    type Output = (String, usize);
}

async fn parent(
    Parent(succeeds): Parent,
    _: PgTransaction,
    cx: JobContext,
) -> Result<(), JobError> {
    let count = |name: &str| cx.child(name, Enqueue::new(&Count));
    let mut batch = Batch::new().with(count("a").unique("k"));
    let twin = batch.push(count("b").unique("k"));
    batch.then(count("last"));
    let twin = cx.enqueue_batch(batch).await?.get(&twin).unwrap();
    assert_eq!((twin.id(), twin.is_duplicate()), (cx.id().child("a"), true));
    if succeeds { Ok(()) } else { Err(JobError::permanent("rolled back")) }
}

/// Returns the job's tenant and the number of its prerequisites that succeeded.
async fn count(_: Count, cx: JobContext) -> Result<(String, usize), JobError> {
    let (mut succeeded, mut jobs) = (0, cx.prerequisites()?);
    while let Some(job) = jobs.next().await? {
        succeeded += usize::from(job.outcome::<(String, usize)>()?.succeeded().is_some());
    }
    Ok((cx.tenant().to_string(), succeeded))
}

#[test_macros::actix]
async fn batch_enqueued_by_a_handler_commits_or_rolls_back_with_the_handler_transaction() {
    let url = format!("{}&schema=jobs", SERVER.url(&database(&SERVER)));
    let store = Store::postgres_with(PostgresOptions::new(&url).unwrap());
    let mesh = Mesh::builder("a").store(store).job(parent).job(count).start().await.unwrap();
    let failed = mesh.enqueue(Enqueue::new(&Parent(false))).await.unwrap();
    let outcome = mesh.outcome(&failed).await;
    assert_eq!(outcome, Ok(Outcome::Failed { error: "rolled back".into(), attempts: 1 }));
    assert_eq!(mesh.counts().await.unwrap().total(), 1);

    let parent = mesh.enqueue(Enqueue::new(&Parent(true)).tenant("acme")).await.unwrap();
    assert_eq!(mesh.outcome(&parent).await, Ok(Outcome::Succeeded(())));
    let last = Ticket::<Count>::of(parent.id().child("last"));
    assert_eq!(mesh.outcome(&last).await, Ok(Outcome::Succeeded(("acme".into(), 2))));
}
