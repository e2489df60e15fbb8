//! Tests the store against a primary that is restarted, replaced by its standby, or reached through a
//! pooler.

use std::time::Duration;

use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::PostgresOptions;
use meshwork_protocol::id::{Generation, Owner};
use meshwork_protocol::job::{JobSpec, JobState, Terms};
use meshwork_protocol::store::*;
use meshwork_test_support::postgres::{PoolMode, Pooler, Server};
use meshwork_test_support::stores::*;
use meshwork_test_support::wait::eventually;

use super::fixtures::*;

fn both(primary: &Server, standby: &Server) -> String {
    format!(
        "postgres://postgres@127.0.0.1:{},127.0.0.1:{}/postgres",
        primary.port(),
        standby.port()
    )
}

/// Registers the next generation, as a node does when it has lost its lease.
async fn register_again(store: &StoreHandle, owner: &Owner) -> Owner {
    let again = Register {
        node: owner.node.clone(),
        at_least: Generation(owner.generation.0 + 1),
        gossip: None,
        over: Some(owner.generation),
        ended: false,
        process: None,
        slots: 2,
        handlers: handlers(),
        term: None,
    };
    Owner { generation: ask(store, again).await.unwrap().generation, ..owner.clone() }
}

#[test_macros::actix]
async fn lossless_failover_keeps_leases_and_running_jobs() {
    let primary = Server::start(true);
    let standby = primary.synchronous_standby();
    let store = open(&both(&primary, &standby)).await;
    let [a] = register(&store, ["a"]).await;
    insert(&store, &a, vec![claimed(1, &a), claimed(2, &a)]).await;
    assert_eq!(start(&store, &a, vec![claim(1, 1)]).await, [true]);
    assert_eq!(ask(&store, CountJobs).await.unwrap().total(), 2);
    primary.stop(true);
    standby.promote();
    assert_eq!(renew(&store, &a).await, Ok(vec![]));
    assert_eq!(start(&store, &a, vec![claim(2, 1)]).await, [true]);
    assert_eq!(finish(&store, vec![succeeded(1, 1), succeeded(2, 1)]).await, [true; 2]);
    assert_eq!(ask(&store, CountJobs).await.unwrap().of(JobState::Succeeded), 2);
}

#[test_macros::actix]
async fn a_deleted_job_is_not_mistaken_for_a_lost_commit() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    let operator = open(&SERVER.url(&t.database())).await;
    ask(&operator, CancelUnstarted { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!(ask(&operator, Delete { jobs: vec![id(1)] }).await, Ok(vec![id(1)]));
    // This request opens another connection, which checks whether commits have been lost.
    assert_eq!(ask(&t.store, RetryJobs { jobs: vec![id(1)] }).await, Ok(vec![]));
    assert_eq!(renew(&t.store, &a).await, Ok(vec![]));
}

#[test_macros::actix]
async fn a_deletion_does_not_hide_the_loss_of_a_later_commit() {
    // The first case deletes an old job. In the second, the deletion happened ten seconds ago.
    for (finished_ago_ms, deleted_ago_ms) in [(50_000, 0), (0, 10_000)] {
        let t = Subject::postgres().await;
        let [a] = register(&t.store, ["a"]).await;
        let operator = open(&SERVER.url(&t.database())).await;
        insert(&operator, &a, vec![unclaimed(spec(1), "a")]).await;
        ask(&operator, CancelUnstarted { jobs: vec![id(1)] }).await.unwrap();
        t.clock.advance(Duration::from_millis(finished_ago_ms));
        assert_eq!(ask(&operator, Delete { jobs: vec![id(1)] }).await, Ok(vec![id(1)]));
        insert(&t.store, &a, vec![claimed(2, &a)]).await;
        let lose = format!(
            "UPDATE meshwork.store SET deleted_ms = deleted_ms - {deleted_ago_ms};
             DELETE FROM meshwork.job_states"
        );
        SERVER.ask(&t.database(), &lose);
        // This request opens another connection, which checks whether commits have been lost.
        assert_eq!(ask(&t.store, RetryJobs { jobs: vec![id(1)] }).await, Ok(vec![]));
        assert_eq!(renew(&t.store, &a).await, Err(StoreError::LeaseLost(a.clone())));
    }
}

/// Each case loses one kind of write. Behind the pooler, the store's connections do not even break.
#[test_macros::actix]
async fn lost_commit_invalidates_all_leases_and_no_fencing_token_is_issued_twice() {
    let cases = ["insert", "claim", "start", "finish", "renew", "register"];
    let (mut primary, mut standby) = (Server::start(false), None::<Server>);
    let pooler = Pooler::start(&primary, PoolMode::Transaction);
    for (n, lost) in (0..).step_by(10).zip(cases) {
        let (store, bystander) =
            (open(&pooler.url("postgres")).await, open(&pooler.url("postgres")).await);
        let ([mut a], [b]) = (register(&store, ["a"]).await, register(&bystander, ["b"]).await);
        insert(&store, &a, vec![unclaimed(spec(n), "a"), unclaimed(spec(n + 1), "a")]).await;
        let held = claim_due(&store, &a, 1).await[0].claim();
        let mut highest = held.token;
        if lost == "finish" {
            start(&store, &a, vec![held]).await;
        }
        let next =
            standby.take().map_or_else(|| primary.standby(), |old| (old.follow(&primary), old).1);
        primary.await_replay(&next);
        next.stop(false);
        match lost {
            "insert" => {
                let terms = Terms { queue: Some("new".parse().unwrap()), ..Terms::default() };
                insert(&store, &a, vec![unclaimed(JobSpec { terms, ..spec(n + 2) }, "c")]).await;
            }
            "claim" => highest = claim_due(&store, &a, 1).await[0].token,
            "start" => assert_eq!(start(&store, &a, vec![held]).await, [true]),
            "finish" => {
                drop(
                    finish(&store, vec![FinishedAttempt { claim: held, ..succeeded(0, 0) }]).await,
                );
            }
            "renew" => drop(renew(&store, &a).await),
            _ => a = register_again(&store, &a).await,
        }
        primary.stop(true);
        next.restart();
        next.promote();
        pooler.point_at(&next);
        standby = Some(std::mem::replace(&mut primary, next));

        assert_eq!(renew(&store, &a).await, Err(StoreError::LeaseLost(a.clone())), "{lost}");
        assert_eq!(renew(&bystander, &b).await, Err(StoreError::LeaseLost(b)), "{lost}");
        let a = register_again(&store, &a).await;
        let terms = Terms { queue: Some("new".parse().unwrap()), ..Terms::default() };
        insert(&store, &a, vec![unclaimed(JobSpec { terms, ..spec(n + 3) }, "c")]).await;
        let mut again = Vec::new();
        // Poll, because a job that had started is due again only after a delay.
        eventually("all three jobs are claimed", async || {
            again.extend(claim_due(&store, &a, 9).await);
            again.len() == 3
        })
        .await;
        assert!(again.iter().all(|job| job.token.0 > highest.0 + 1_000), "{lost}: {again:?}");
        ask(&store, Cancel { jobs: again.iter().map(|job| job.spec.id).collect() }).await.unwrap();
    }
}

#[test_macros::actix]
async fn commit_is_not_acknowledged_until_a_synchronous_standby_has_it() {
    let primary = Server::start(true);
    // This setting hides the server's warning that it has stopped waiting for the standby.
    primary.set(&[("client_min_messages", "error")]);
    let standby = primary.synchronous_standby();
    let mut options = PostgresOptions::new(&primary.tcp_url("postgres")).unwrap();
    options.busy_wait = Duration::from_secs(2);
    let store = connect(options).await.unwrap();
    let [a] = register(&store, ["a"]).await;
    standby.stop(false);
    let insert = |n| store.call(Insert { owner: a.clone(), jobs: vec![unclaimed(spec(n), "a")] });
    assert!(insert(1).await.is_err(), "the wait times out");
    let visible = || primary.ask("postgres", "SELECT count(*) FROM meshwork.job");
    eventually("the cancelled commit is visible on the primary", async || visible() == "1").await;
    assert!(insert(1).await.is_err(), "so a duplicate must not be acknowledged either");

    for (n, interrupt) in [(2, "pg_cancel_backend"), (3, "pg_terminate_backend")] {
        let inserted = insert(n);
        let interrupt = format!(
            "SELECT count({interrupt}(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        );
        eventually("an administrator ends the wait", async || {
            primary.ask("postgres", &interrupt);
            visible() == n.to_string()
        })
        .await;
        assert!(inserted.await.is_err(), "{interrupt}");
    }
    standby.restart();
    eventually("the standby is back", async || insert(1).await == Ok(vec![Inserted::Duplicate]))
        .await;
}

#[test_macros::actix]
async fn every_connection_moves_to_the_new_primary_after_a_switchover() {
    let primary = Server::start(false);
    let standby = primary.standby();
    let store = open(&both(&primary, &standby)).await;
    let [a] = register(&store, ["a"]).await;
    insert(&store, &a, vec![unclaimed(spec(1), "a")]).await;
    assert_eq!(ask(&store, CountJobs).await.unwrap().total(), 1);
    // The old primary keeps its connections, and goes on answering reads.
    primary.set(&[("default_transaction_read_only", "on")]);
    primary.await_replay(&standby);
    standby.promote();
    insert(&store, &a, vec![unclaimed(spec(2), "a")]).await;
    assert_eq!(ask(&store, CountJobs).await.unwrap().total(), 2);
    assert_eq!(state(&store, 2).await, JobState::Queued);
    assert_eq!(renew(&store, &a).await, Ok(vec![]));
}

#[test_macros::actix]
async fn store_leaves_no_state_in_a_pooled_session() {
    let server = Server::start(false);
    server.set(&[("default_transaction_isolation", "serializable")]);
    let pooler = Pooler::start_with(&server, PoolMode::Transaction, "default_pool_size = 1");
    let session = "
        SELECT (SELECT string_agg(name, ' ') FROM pg_settings WHERE source = 'session' AND name <> 'application_name'),
            (SELECT count(*) FROM pg_prepared_statements), (SELECT count(*) FROM pg_listening_channels()),
            (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory')";
    let before = pooler.ask("postgres", session);
    let (store, _notices) = open_for_node(&pooler.url("postgres"), "a").await;
    let [a] = register(&store, ["a"]).await;
    insert(&store, &a, vec![unclaimed(serial(1, "k"), "a"), unclaimed(serial(2, "k"), "a")]).await;
    claim_due(&store, &a, 9).await;
    assert_eq!(start(&store, &a, vec![claim(1, 1)]).await, [true]);
    assert_eq!(finish(&store, vec![succeeded(1, 1)]).await, [true]);
    assert_eq!(renew(&store, &a).await, Ok(vec![]));
    assert_eq!(ask(&store, Cancel { jobs: vec![id(2)] }).await.unwrap().ended, [id(2)]);
    assert_eq!(ask(&store, CountJobs).await.unwrap().total(), 2);
    assert_eq!(pooler.ask("postgres", session), before);
}

#[test_macros::actix]
async fn lease_renewal_fails_while_the_job_connection_is_down() {
    let server = Server::start(false);
    server.ask("postgres", "CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO app");
    let url = format!("postgres://app@127.0.0.1:{}/postgres", server.port());
    let (store, _notices) = open_for_node(&url, "a").await;
    let [a] = register(&store, ["a"]).await;
    claim_due(&store, &a, 9).await;
    let cut = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app' AND query LIKE '%exchange%'";
    server.ask("postgres", "ALTER ROLE app CONNECTION LIMIT 1");
    server.ask("postgres", cut);
    eventually("the renewal fails", async || {
        let renewed = ask(&store, Renew { owner: a.clone() }).await;
        renewed.is_err_and(|error| error.to_string().contains("too many connections"))
    })
    .await;
    server.ask("postgres", "ALTER ROLE app CONNECTION LIMIT 3");
    eventually("the renewal succeeds", async || renew(&store, &a).await.is_ok()).await;
}
