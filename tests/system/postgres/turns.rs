//! Tests the turns of actors with concurrent transactions, lost replies and the timers of schema
//! version 3.

use std::assert_matches;
use std::sync::Arc;

use futures_util::future::{join, join_all};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::{self, PostgresOptions};
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::{Generation, Owner};
use meshwork_protocol::job::{Due, JobSpec, JobState};
use meshwork_protocol::store::actors::turns::*;
use meshwork_protocol::store::*;
use meshwork_protocol::wire::nudge::Nudge;
use meshwork_test_support::postgres::proxy::{Loss, Proxy};
use meshwork_test_support::stores::turn_requests::*;
use meshwork_test_support::stores::*;
use meshwork_test_support::wait::{LIMIT, eventually};
use serde_json::json;
use tokio_postgres::Client;

use super::fixtures::{self, client, database, open_for_node, released_database};

const DONE: CloseOutcome = CloseOutcome::Done { has_more: false, undelivered: Vec::new() };
const MORE: CloseOutcome = CloseOutcome::Done { has_more: true, undelivered: Vec::new() };

/// Parts of the `Bind` messages of `open_turns` and `close_turns`. Each function is recognized by
/// its number of parameters.
const OPEN_TURNS: &str = "\0\0\x08\0\x01\0\x01\0\x01";
const CLOSE_TURNS: &str = "\0\0\x17\0\x01\0\x01\0\x01";

/// Returns a turn that handles one call without first reading the actor from the store, and
/// increments the state's version.
pub(super) fn counting(n: u64, key: &str, known: i64) -> CloseTurn {
    CloseTurn { known, state: Some(version(known + 1)), unread: Some(0), ..calling(n, key) }
}

pub(super) fn leading(n: u64, token: u64, key: &str) -> CloseTurn {
    CloseTurn { leader: Some((claim(n, token), answer(n))), ..CloseTurn::new(actor(key), 0) }
}

pub(super) fn firing(timer: u64, n: u64, key: &str) -> CloseTurn {
    let fires = Some((id(timer), unclaimed(fired(n, key), "a")));
    CloseTurn { fires, ..CloseTurn::new(actor(key), 0) }
}

pub(super) async fn close_all(
    store: &StoreHandle,
    owner: &Owner,
    turns: impl IntoIterator<Item = CloseTurn>,
) -> Vec<CloseOutcome> {
    let turns = turns.into_iter().map(Arc::new).collect();
    ask(store, CloseTurns { owner: owner.clone(), turns }).await.unwrap()
}

async fn enqueue(user: &Client, job: JobSpec) {
    postgres::insert(user, "meshwork", &node("a"), &job, false).await.unwrap();
}

async fn assert_claims(store: &StoreHandle, owner: &Owner, key: &str, n: u64) {
    let next = open(store, owner, claiming(key)).await.next;
    assert_matches!(&next, NextWork::Message(job) if job.claim() == claim(n, 1));
}

#[test_macros::actix]
async fn actor_call_cannot_overtake_a_message_committed_through_sql() {
    let t = Subject::postgres().await;
    let (store, user, [a]) = (&t.store, client(&t).await, register(&t.store, ["a"]).await);
    user.batch_execute("BEGIN").await.unwrap();
    enqueue(&user, message(1, "k")).await;
    assert_eq!(close(store, &a, counting(2, "k", 0)).await, DONE);
    user.batch_execute("COMMIT").await.unwrap();
    assert_eq!(close(store, &a, counting(3, "k", 1)).await, CloseOutcome::Conflict);
    assert_eq!(open(store, &a, reading("k")).await.next, NextWork::Blocked);
    assert_claims(store, &a, "k", 1).await;
}

#[test_macros::actix]
async fn blocked_or_rejected_turn_does_not_fail_the_other_turns_of_its_batch() {
    let t = Subject::postgres().await;
    let (store, user, [a]) = (&t.store, client(&t).await, register(&t.store, ["a"]).await);
    let jobs = [message(1, "leader"), timer(2, "timer", 0)];
    insert(store, &a, jobs.map(|job| unclaimed(job, "a")).into()).await;
    assert_claims(store, &a, "leader", 1).await;
    assert_eq!(close(store, &a, counting(3, "state", 0)).await, DONE);
    let locks = "BEGIN; SELECT FROM meshwork.states, meshwork.job_states FOR UPDATE";
    user.batch_execute(locks).await.unwrap();
    enqueue(&user, message(4, "call")).await;
    enqueue(&user, spec(5)).await;

    let blocked = [
        counting(4, "call", 0),
        counting(6, "state", 1),
        CloseTurn { jobs: vec![unclaimed(spec(5), "a")], ..counting(7, "job", 0) },
        leading(1, 1, "leader"),
        firing(2, 8, "timer"),
    ];
    let free = (100..140).map(|n| counting(n, &n.to_string(), 0));
    let turns = [counting(9, "\0", 0)].into_iter().chain(blocked.clone()).chain(free);
    let expected =
        [vec![CloseOutcome::Declined; 4], vec![CloseOutcome::Conflict; 2], vec![DONE; 40]];
    assert_eq!(close_all(store, &a, turns).await, expected.concat());
    user.batch_execute("ROLLBACK").await.unwrap();
    assert_eq!(close_all(store, &a, blocked).await, [DONE, DONE, DONE, DONE, MORE]);
}

#[test_macros::actix]
async fn turns_are_not_blocked_by_serial_key_locks_or_other_requests() {
    let t = Subject::postgres().await;
    let (store, user, [a]) = (&t.store, client(&t).await, register(&t.store, ["a"]).await);
    let jobs = [message(1, "k"), message(2, "k"), timer(3, "t", 0)];
    insert(store, &a, jobs.map(|job| unclaimed(job, "a")).into()).await;
    let slots =
        "BEGIN; SELECT meshwork.lock_slots('{default k, default t, default c, default i}', true)";
    user.batch_execute(slots).await.unwrap();
    let waiting = insert(store, &a, vec![unclaimed(message(9, "i"), "a")]);
    let turns = async {
        assert_claims(store, &a, "k", 1).await;
        let turns = [leading(1, 1, "k"), firing(3, 4, "t"), counting(5, "c", 0)];
        assert_eq!(close_all(store, &a, turns).await, [MORE, CloseOutcome::Conflict, DONE]);
        assert_eq!(open(store, &a, claiming("k")).await.next, NextWork::Blocked);
        user.batch_execute("ROLLBACK").await.unwrap();
    };
    join(waiting, turns).await;
    assert!(claim_due(store, &a, 9).await.iter().any(|job| job.spec.id == id(2)));
}

#[test_macros::actix]
async fn actor_call_takes_effect_once_despite_a_racing_insert_of_the_same_id() {
    let t = Subject::postgres().await;
    let (store, [a]) = (&t.store, register(&t.store, ["a"]).await);
    for n in 0..100 {
        let key = n.to_string();
        let call = async {
            // Vary the number of reads, to shift the call's timing relative to the insert.
            join_all((0..n % 4).map(|_| open(store, &a, reading(&key)))).await;
            close(store, &a, counting(n, &key, 0)).await
        };
        let raced = join(call, insert(store, &a, vec![unclaimed(message(n, &key), "a")])).await;
        let OpenedTurn { state, next, .. } = open(store, &a, reading(&key)).await;
        let outcomes = [
            ((DONE, vec![Inserted::Duplicate]), version(1), NextWork::Nothing),
            ((CloseOutcome::Declined, vec![Inserted::Unclaimed]), version(0), NextWork::Blocked),
        ];
        let outcome = (raced, state, next);
        assert!(outcomes.contains(&outcome), "{n}: {outcome:?}");
    }
}

#[test_macros::actix]
async fn nodes_that_update_the_same_actors_in_opposite_orders_lose_no_update() {
    let database = database(&SERVER);
    let host = async |name, keys: [&str; 5], first: u64| {
        let store = fixtures::open(&SERVER.url(&database)).await;
        let ([me], mut done) = (register(&store, [name]).await, 0);
        for round in 0..40 {
            let turns = keys.map(reading).into();
            let read = OpenTurns { owner: me.clone(), accepts: handlers(), turns };
            let opened = keys.into_iter().zip(ask(&store, read).await.unwrap());
            let turns = opened.zip(first + 5 * round..);
            let turns = turns.map(|((key, it), n)| counting(n, key, it.state.version));
            done += close_all(&store, &me, turns).await.iter().filter(|it| **it == DONE).count();
        }
        done
    };
    let (a, b) =
        join(host("a", ["1", "2", "3", "4", "5"], 0), host("b", ["5", "4", "3", "2", "1"], 1_000))
            .await;
    let stored = "SELECT sum(version), (SELECT count(*) FROM meshwork.job) FROM meshwork.states";
    assert_eq!(SERVER.ask(&database, stored), format!("{0}|{0}", a + b));
}

#[test_macros::actix]
async fn actor_message_that_arrives_while_the_previous_turn_commits_is_never_stranded() {
    let t = Subject::postgres().await;
    let (store, [a]) = (&t.store, register(&t.store, ["a"]).await);
    insert(store, &a, vec![unclaimed(message(0, "k"), "a")]).await;
    for n in 0..100 {
        assert_eq!(super::flows::begin(store, &a, 9).await, [claim(n, 1)]);
        let turn = async {
            join_all((0..n % 3).map(|_| open(store, &a, reading("k")))).await;
            close(store, &a, leading(n, 1, "k")).await
        };
        let next = insert(store, &a, vec![unclaimed(message(n + 1, "k"), "a")]);
        if join(turn, next).await.0 == CloseOutcome::Conflict {
            assert_eq!(close(store, &a, leading(n, 1, "k")).await, MORE);
        }
    }
}

#[test_macros::actix]
async fn turn_retried_after_a_broken_connection_takes_effect_once() {
    for (loss, of_call) in [(Loss::Request, DONE), (Loss::Reply, CloseOutcome::Declined)] {
        let proxy = Proxy::start(SERVER.port()).await;
        let store = &fixtures::open(&proxy.url(&database(&SERVER))).await;
        let [a] = register(store, ["a"]).await;
        insert(store, &a, vec![unclaimed(message(1, "k"), "a")]).await;
        proxy.lose(OPEN_TURNS, loss);
        assert_claims(store, &a, "k", 1).await;
        proxy.lose(CLOSE_TURNS, loss);
        let leader = CloseTurn { state: Some(version(1)), ..leading(1, 1, "k") };
        assert_eq!(close_all(store, &a, [leader, counting(2, "c", 0)]).await, [DONE, of_call]);
        let rows = ask(store, Lookup { jobs: vec![id(1), id(2)] }).await.unwrap();
        let rows: Vec<_> = rows.iter().map(|row| (row.state, row.attempts)).collect();
        assert_eq!(rows, [(JobState::Succeeded, 1); 2]);
    }
}

#[test_macros::actix]
async fn deleted_timer_is_not_mistaken_for_a_lost_commit() {
    let proxy = Proxy::start(SERVER.port()).await;
    let store = &fixtures::open(&proxy.url(&database(&SERVER))).await;
    let [a] = register(store, ["a"]).await;
    insert(store, &a, vec![unclaimed(timer(1, "k", 0), "a")]).await;
    assert_eq!(claim_due(store, &a, 1).await.len(), 1);
    assert_eq!(close(store, &a, firing(1, 2, "k")).await, MORE);
    proxy.lose(OPEN_TURNS, Loss::Request);
    assert_claims(store, &a, "k", 2).await;
}

#[test_macros::actix]
async fn client_notifies_an_actor_host_directly_only_if_it_inserts_few_messages() {
    let database = database(&SERVER);
    let (store, mut notices) = open_for_node(&SERVER.url(&database), "a").await;
    let [a, _] = register(&store, ["a", "b"]).await;
    while notices.next().await != Some(Notice::Listening(true)) {}
    let guest = Owner { node: node("guest"), generation: Generation(0) };
    let mut heard = async |owner: &Owner, jobs: Vec<JobSpec>, to: &str| {
        insert(&store, owner, jobs.into_iter().map(|job| unclaimed(job, to)).collect()).await;
        SERVER.ask(&database, "NOTIFY meshwork, 'a 0 0'");
        let mut heard = Vec::new();
        loop {
            match notices.next().await.unwrap() {
                Notice::Message { handler, actor } => {
                    assert_eq!(handler, message(1, "k").handler);
                    heard.push(format!("for {}", actor.key));
                }
                Notice::Announced { .. } => heard.push("announced".into()),
                _ => return heard.join(", "),
            }
        }
    };
    assert_eq!(
        heard(&guest, vec![message(1, "k 1"), message(2, "l")], "a").await,
        "for k 1, for l"
    );
    assert_eq!(heard(&guest, vec![message(3, "k")], "b").await, "");
    assert_eq!(heard(&a, vec![message(4, "k")], "a").await, "");
    assert_eq!(heard(&guest, vec![message(5, "k"), spec(6)], "a").await, "for k, announced");
    assert_eq!(heard(&guest, vec![message(7, "k")], "gone").await, "announced");
    let later = JobSpec { due: Due::After { ms: 9_000 }, ..message(8, "k") };
    assert_eq!(heard(&guest, vec![later], "a").await, "announced");
    assert_eq!(heard(&guest, (10..200).map(|n| message(n, "k")).collect(), "a").await, "announced");
}

#[test_macros::actix]
async fn node_is_woken_if_it_drops_notifications() {
    let database = database(&SERVER);
    let (store, mut notices) = open_for_node(&SERVER.url(&database), "a").await;
    register(&store, ["a"]).await;
    while notices.next().await != Some(Notice::Listening(true)) {}
    // This blocks the thread, so the node reads nothing until the flood is complete.
    let flood = "SELECT count(pg_notify('meshwork', 'b 0 ' || n)) FROM generate_series(1, 5000) n";
    SERVER.ask(&database, flood);
    let notice = actix_rt::time::timeout(LIMIT, notices.next()).await;
    assert_eq!(notice, Ok(Some(Notice::Nudge(Nudge::WAKE))));
}

/// Returns the statement with which a node of schema version 3 sets timer `n`. With `fires`, the
/// statement instead fires that timer as message `n`.
fn old_turn(n: u64, delay_ms: u64, fires: Option<u64>) -> String {
    let serial_key = fires.map(|_| "k");
    let job = json!({
        "id": id(n), "handler": "digest", "tenant": "default", "priority": 0, "max_attempts": 5,
        "origin": "(timer)", "enqueued_ms": 0, "claim": false, "pinned": true, "affinity": "sql",
        "key": "k", "serial_key": serial_key, "delay_ms": delay_ms, "position": 1, "after": [],
    });
    let turn = json!([{
        "token": fires.map(|_| 1), "finished": fires.map(id).as_slice(), "results": ["null"],
        "jobs": [&job], "arguments": ["1"], "related": fires.map(|_| &job).as_slice(),
    }]);
    format!("SELECT meshwork.post(epoch, 1000, '{turn}') FROM meshwork.store")
}

#[test_macros::actix]
async fn timer_fired_before_the_migration_stays_listed_until_its_message_finishes() {
    let database = released_database(&SERVER, 3);
    let start = "UPDATE meshwork.job_states SET state = 2, started = 1, token = 1";
    let before = [
        "UPDATE meshwork.store SET server = meshwork.server()",
        &old_turn(1, 0, None),
        &format!("{start} WHERE id = '{}'", id(1)),
        &old_turn(2, 0, Some(1)),
    ];
    SERVER.ask(&database, &before.join(";"));
    let store = &fixtures::open(&SERVER.url(&database)).await;
    let [a] = register(store, ["a"]).await;
    assert_eq!(open(store, &a, claiming("k")).await.timers, [id(2)]);
    assert_eq!(close(store, &a, leading(2, 1, "k")).await, DONE);
    assert_eq!(open(store, &a, reading("k")).await.timers, []);
    ask(store, Delete { jobs: vec![id(2)] }).await.unwrap();
    assert_eq!(SERVER.ask(&database, "SELECT count(*) FROM meshwork.timers WHERE key = 'k'"), "0");
}

#[test_macros::actix]
async fn migration_finds_timers_set_before_and_during_the_upgrade() {
    let database = released_database(&SERVER, 3);
    let (url, later) = (SERVER.url(&database), 3_600_000);
    let before = [
        "UPDATE meshwork.store SET server = meshwork.server()",
        &old_turn(1, 0, None),
        &old_turn(2, later, None),
        &old_turn(3, later, None),
        &format!(
            "UPDATE meshwork.job_states SET state = 7, finished_ms = 1 WHERE id = '{}'",
            id(3)
        ),
        "SELECT setval('meshwork.jobs_seq_seq', 1000000), meshwork.enqueue('other', '1')",
    ];
    SERVER.ask(&database, &before.join(";"));
    let (old, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
    actix_rt::spawn(connection);
    old.batch_execute("BEGIN; LOCK TABLE meshwork.store IN ACCESS SHARE MODE").await.unwrap();
    let during = async {
        let waiting = "SELECT count(*) FROM pg_locks WHERE relation = 'meshwork.store'::regclass AND NOT granted";
        eventually("the migration waits", async || SERVER.ask(&database, waiting) != "0").await;
        old.batch_execute(&format!("{}; COMMIT", old_turn(4, later, None))).await.unwrap();
    };
    let migrated = fixtures::connect(PostgresOptions::new(&url).unwrap());
    let store = &join(migrated, during).await.0.unwrap();
    let [a] = register(store, ["a"]).await;
    let opened = open(store, &a, reading("k")).await;
    assert_eq!(opened.timers, [4, 2, 1].map(id));
    assert_matches!(opened.next, NextWork::Timer { spec, .. } if spec.id == id(1));
    ask(store, RetryJobs { jobs: vec![id(3)] }).await.unwrap();
    assert_eq!(open(store, &a, reading("k")).await.timers, [4, 3, 2, 1].map(id));
}
