//! Breaks the connection during each kind of write. The caller must get the same answer as without
//! the break, and nothing may be done twice.

use std::assert_matches;
use std::time::Duration;

use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::PostgresOptions;
use meshwork_protocol::id::{FencingToken, Generation, Owner};
use meshwork_protocol::job::{Disposition, JobSpec, JobState, Prerequisite, Terms};
use meshwork_protocol::store::flows::signals::Posted;
use meshwork_protocol::store::*;
use meshwork_test_support::postgres::proxy::{Loss, Proxy};
use meshwork_test_support::stores::*;
use meshwork_test_support::wait::eventually;

use super::fixtures::*;

/// Part of the `Bind` message of `meshwork.exchange`, the only statement with 24 parameters.
pub(super) const EXCHANGE: &str = "\0\0\x18\0\x01\0\x01\0\x01";

/// Sends every kind of change, calls `before` ahead of each, and returns the answers as text.
async fn send_every_change(store: &StoreHandle, before: impl Fn()) -> Vec<String> {
    let [a, b] = register(store, ["a", "b"]).await;
    let mut answers = Vec::new();
    macro_rules! note {
        ($answer:expr) => {{
            before();
            answers.push(format!("{:?}", $answer.await));
        }};
    }
    let with = |n, terms| unclaimed(JobSpec { terms, ..spec(n) }, "a");
    let unique = |n| with(n, Terms { unique: Some("u".into()), ..Terms::default() });
    let after = Prerequisite { job: id(1), must_succeed: true };
    let after = with(7, Terms { after: Some([after].into()), ..Terms::default() });
    let first = NewJob { claim: true, ..unclaimed(serial(8, "k"), "a") };
    let running = NewJob { start: true, ..claimed(1, &a) };
    let jobs =
        vec![running, claimed(2, &a), claimed(3, &a), unclaimed(spec(4), "b"), claimed(2, &a)];
    note!(insert(store, &a, jobs));
    note!(insert(store, &a, vec![unique(5), unique(6), after, first]));
    let chain = |n| NewJob { claim: true, start: true, ..unclaimed(serial(n, "l"), "a") };
    note!(insert(store, &a, vec![chain(9), chain(10)]));
    let (claims, fetch) = (vec![claim(3, 1), claim(2, 9)], vec![]);
    note!(ask(store, Transfer { from: a.clone(), to: b.clone(), claims, fetch }));
    note!(ask(store, Retake { owner: b.clone(), claims: vec![claim(3, 2)] }));
    note!(start(store, &a, vec![claim(2, 1), claim(3, 1), claim(8, 1)]));
    let retry = Disposition::RetryAfter { delay: Duration::from_secs(3_600), error: "no".into() };
    let retry = FinishedAttempt { claim: claim(2, 1), disposition: retry };
    note!(finish(store, vec![succeeded(1, 1), retry, succeeded(8, 5)]));
    let due = ClaimDue { owner: b, max: 2, start: 1, except: Default::default() };
    note!(async {
        let jobs = ask(store, due).await.unwrap();
        (brief(&jobs), jobs.iter().map(|job| job.started_in).collect::<Vec<_>>())
    });
    let rows = ask(store, Lookup { jobs: (1..=10).map(id).collect() }).await.unwrap();
    answers.extend(rows.iter().map(|row| format!("{:?} {}", row.state, row.attempts)));
    answers
}

#[test_macros::actix]
async fn exchange_retried_after_a_broken_connection_gives_the_same_answers() {
    let expected = send_every_change(&open(&SERVER.url(&database(&SERVER))).await, || {}).await;
    for loss in [Loss::Request, Loss::Reply] {
        let proxy = Proxy::start(SERVER.port()).await;
        let store = open(&proxy.url(&database(&SERVER))).await;
        assert_eq!(
            send_every_change(&store, || proxy.lose(EXCHANGE, loss)).await,
            expected,
            "{loss:?}"
        );
    }
}

#[test_macros::actix]
async fn fast_path_calls_survive_a_lost_reply_without_leaving_children_claimed() {
    for loss in [Loss::Request, Loss::Reply] {
        let proxy = Proxy::start(SERVER.port()).await;
        let store = open(&proxy.url(&database(&SERVER))).await;
        let [a] = register(&store, ["a"]).await;
        let (job, started) =
            (|n| NewJob { start: true, ..claimed(n, &a) }, Inserted::Started(FencingToken(1)));
        proxy.lose("digest", loss);
        assert_eq!(insert(&store, &a, vec![job(1)]).await, [started]);
        let step = |name: &str| SaveStep::new(claim(1, 1), name, StepValue::Result("0".into()));
        proxy.lose("marker", loss);
        assert_eq!(ask(&store, step("marker")).await, Ok(Saved::Stored));
        proxy.lose("marker", loss);
        assert_eq!(ask(&store, signal(1, "marker", 7)).await, Ok(Posted::Stored(id(1))));
        for (name, is_answered) in [("first", true), ("second", false)] {
            proxy.lose("marker", loss);
            let saved = super::flows::poll(&store, claim(1, 1), name, "signal marker").await;
            assert_eq!(matches!(saved, Saved::Answered(_)), is_answered, "{loss:?}");
        }
        for (name, children) in [("one", &[2][..]), ("two", &[3, 4])] {
            let (jobs, owner) = (children.iter().copied().map(job).collect(), Some(a.clone()));
            proxy.lose("digest", loss);
            let saved = ask(&store, SaveStep { jobs, owner, ..step(name) }).await.unwrap();
            let expected = match loss {
                Loss::Request => (Saved::Claimed(vec![started; children.len()]), vec![]),
                _ => (Saved::Stored, children.iter().map(|n| (id(*n), 3, 1)).collect()),
            };
            assert_eq!((saved, brief(&claim_due(&store, &a, 9).await)), expected);
        }
        proxy.lose("marker", loss);
        let disposition = Disposition::Succeeded(r#""marker""#.into());
        assert_eq!(
            finish(&store, vec![FinishedAttempt { claim: claim(1, 1), disposition }]).await,
            [true]
        );
    }
}

#[test_macros::actix]
async fn node_registration_succeeds_despite_a_lost_reply() {
    let proxy = Proxy::start(SERVER.port()).await;
    let store = open(&proxy.url(&database(&SERVER))).await;
    let [a] = register(&store, ["a"]).await;
    proxy.lose("handler_sets", Loss::Reply);
    let again = Register {
        node: node("a"),
        at_least: Generation(1),
        gossip: None,
        over: Some(a.generation),
        ended: false,
        process: None,
        slots: 2,
        handlers: handlers(),
        term: None,
    };
    let generation = ask(&store, again.clone()).await.unwrap().generation;
    assert_eq!(renew(&store, &Owner { generation, ..a }).await, Ok(vec![]));
    assert_eq!(ask(&store, again).await, Err(StoreError::Taken(node("a"), generation)));
}

#[test_macros::actix]
async fn cancellation_with_a_lost_reply_reports_an_unknown_outcome() {
    let proxy = Proxy::start(SERVER.port()).await;
    let store = open(&proxy.url(&database(&SERVER))).await;
    let [a] = register(&store, ["a"]).await;
    assert_eq!(
        insert(&store, &a, vec![claimed(1, &a)]).await,
        [Inserted::Claimed(FencingToken(1))]
    );
    proxy.lose("COMMIT\0", Loss::Reply);
    let error = ask(&store, Cancel { jobs: vec![id(1)] }).await.unwrap_err();
    assert!(error.to_string().contains("may have taken effect"), "{error}");
    assert_eq!(state(&store, 1).await, JobState::Cancelled);
}

#[test_macros::actix]
async fn claims_and_starts_of_an_unconfirmed_exchange_are_undone() {
    let proxy = Proxy::start(SERVER.port()).await;
    let mut options = PostgresOptions::new(&proxy.url(&database(&SERVER))).unwrap();
    options.busy_wait = Duration::from_secs(3);
    let store = open_batching(options).await;
    let [a] = register(&store, ["a"]).await;
    insert(&store, &a, vec![claimed(1, &a), unclaimed(spec(2), "a"), unclaimed(spec(3), "a")])
        .await;
    proxy.lose(EXCHANGE, Loss::ReplyAndServer);
    let due = ClaimDue { owner: a.clone(), max: 9, start: 1, except: Default::default() };
    let running = NewJob { start: true, ..claimed(4, &a) };
    let inserted = store.call(Insert { owner: a.clone(), jobs: vec![running] });
    let started = store.call(Start { owner: a, claims: vec![claim(1, 1)] });
    let next = store.call(due.clone());
    for failed in [inserted.await.map(drop), started.await.map(drop), next.await.map(drop)] {
        assert_matches!(failed, Err(StoreError::Failed(_)));
    }
    proxy.recover();
    for _ in 0..100 {
        if let Ok(jobs) = ask(&store, due.clone()).await {
            return assert_eq!(
                brief(&jobs),
                [1, 2, 3, 4].map(|n| (id(n), 3, 1)),
                "none has counted"
            );
        }
    }
    panic!("the store does not reconnect");
}

#[test_macros::actix]
async fn frozen_node_can_be_reaped_despite_its_open_transaction() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let silent = client(&t).await;
    // Read the table `store` too, as every real request does.
    let request = "BEGIN; SELECT meshwork.lock_lease('a', false) FROM meshwork.store";
    silent.batch_execute(request).await.unwrap();
    eventually("the lease can be ended", async || {
        ask(&t.store, Reap { owner: a.clone(), renewals: 0, ended: true }).await.is_ok()
    })
    .await;
    assert!(silent.batch_execute("COMMIT").await.is_err(), "the silent session has ended");
}
