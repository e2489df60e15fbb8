//! Tests conditions specific to the PostgreSQL store: server outages, broken connections,
//! encryption, and other versions and databases.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::process::Command;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::{
    ConnectError, PostgresOptions, PostgresStore, Transactions,
};
use meshwork_protocol::id::FencingToken;
use meshwork_protocol::job::{
    ClaimedJob, Disposition, Due, JobSpec, JobState, Prerequisite, Terms,
};
use meshwork_protocol::progress::Progress;
use meshwork_protocol::store::limits::SETTLE_MAX;
use meshwork_protocol::store::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use meshwork_test_support::postgres::Server;
use meshwork_test_support::stores::*;

fn database(server: &Server) -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let name = format!("own{}", NEXT.fetch_add(1, Ordering::Relaxed));
    server.create(&name, None);
    name
}

async fn open(url: &str) -> StoreHandle {
    connect(PostgresOptions::new(url).unwrap()).await.unwrap()
}

async fn connect(options: PostgresOptions) -> Result<StoreHandle, ConnectError> {
    let store = PostgresStore::open(options).await?;
    Ok(StoreHandle::of(&store.start_fair().into_addr()))
}

#[actix::test]
async fn nodes_that_come_to_an_empty_database_at_once_make_its_tables_once() {
    let url = SERVER.url(&database(&SERVER));
    let stores = join_all((0..8).map(|_| open(&url))).await;
    let ids = join_all(stores.iter().map(|store| ask(store, Identify { mesh: "m".into() }))).await;
    assert!(ids.iter().all(|id| *id == ids[0] && id.is_ok()), "{ids:?}");
}

#[actix::test]
async fn tables_of_another_version_are_refused_or_left_alone() {
    let database = database(&SERVER);
    let url = SERVER.url(&database);
    let mut looking = PostgresOptions::new(&url).unwrap();
    looking.upgrade = false;
    let error = connect(looking.clone()).await.err().unwrap();
    assert!(matches!(error, ConnectError::Older { found: 0, .. }), "{error}");
    assert_eq!(SERVER.ask(&database, "SELECT to_regclass('meshwork.store') IS NULL"), "t");
    open(&url).await;
    assert!(connect(looking).await.is_ok());
    SERVER.ask(&database, "UPDATE meshwork.store SET version = 99");
    let error = connect(PostgresOptions::new(&url).unwrap()).await.err().unwrap();
    assert!(
        error.to_string().contains("has schema version 99, but this meshwork supports only up to")
    );
}

#[actix::test]
async fn what_is_asked_while_the_server_is_away_is_done_when_it_is_back() {
    let server = Server::start(false);
    let store = open(&server.url("postgres")).await;
    let [a] = register(&store, ["a"]).await;
    insert(&store, &a, vec![claimed(1, &a)]).await;
    for is_crash in [false, true] {
        server.stop(is_crash);
        let renew = store.call(Renew { owner: a.clone() });
        let claim =
            store.call(ClaimDue { owner: a.clone(), max: 9, start: 0, except: Default::default() });
        let lookup = Lookup { jobs: vec![id(1)] };
        // A read has one try; it changes nothing, and who needs it asks again.
        assert!(matches!(ask(&store, lookup.clone()).await, Err(StoreError::Failed(_))));
        server.restart();
        assert_eq!((renew.await, claim.await), (Ok(vec![]), Ok(vec![])));
        assert_eq!(ask(&store, lookup).await.unwrap().len(), 1, "it was committed");
    }
}

#[actix::test]
async fn a_server_that_stays_away_is_told_without_its_password() {
    let server = Server::start(false);
    let url = format!("postgres://postgres:s3cret@127.0.0.1:{}/postgres", server.port());
    let mut options = PostgresOptions::new(&url).unwrap();
    options.busy_wait = Duration::from_millis(300);
    let store = connect(options.clone()).await.unwrap();
    let [a] = register(&store, ["a"]).await;
    server.stop(false);
    let error = ask(&store, Renew { owner: a }).await.unwrap_err().to_string();
    let gone = connect(options).await.err().unwrap().to_string();
    for error in [error, gone] {
        let named = format!("postgres://postgres@127.0.0.1:{}/postgres", server.port());
        assert!(error.contains(&named) && !error.contains("s3cret"), "{error}");
    }
}

#[actix::test]
async fn another_database_under_the_same_name_is_not_written_to() {
    let database = database(&SERVER);
    let store = open(&SERVER.url(&database)).await;
    let [a] = register(&store, ["a"]).await;
    SERVER.ask("postgres", &format!("DROP DATABASE {database} WITH (FORCE)"));
    SERVER.create(&database, None);
    open(&SERVER.url(&database)).await;
    let renewed = ask(&store, Renew { owner: a.clone() }).await;
    assert!(
        matches!(&renewed, Err(StoreError::Gone(reason)) if reason.contains("a different store"))
    );
    let inserted = ask(&store, Insert { owner: a, jobs: vec![unclaimed(spec(1), "a")] }).await;
    assert!(matches!(inserted, Err(StoreError::Gone(_))));
    assert_eq!(SERVER.ask(&database, "SELECT count(*) FROM meshwork.jobs"), "0");
}

/// A connection of somebody else's.
async fn client(t: &Subject) -> tokio_postgres::Client {
    let url = SERVER.url(&t.database());
    let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
    actix_rt::spawn(connection);
    client
}

#[actix::test]
async fn a_renewal_does_not_wait_for_those_who_use_the_lease() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let client = client(&t).await;
    // As a batch of changes does that goes on for long.
    client.batch_execute("BEGIN; SELECT 1 FROM meshwork.nodes FOR KEY SHARE").await.unwrap();
    assert_eq!(ask(&t.store, Renew { owner: a.clone() }).await, Ok(vec![]));
    // The lease cannot be ended meanwhile: what the batch writes is written under it.
    let reap = t.store.call(Reap { owner: a.clone(), renewals: 1, ended: true });
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    let mut looks = 0;
    while client.query_one(waits, &[]).await.unwrap().get::<_, i64>(0) == 0 {
        looks += 1;
        assert!(looks < 100_000, "the reaper does not wait");
    }
    client.batch_execute("COMMIT").await.unwrap();
    assert_eq!(reap.await, Ok(Some(Reaped::default())));
}

#[actix::test]
async fn a_value_that_the_server_cannot_hold_fails_its_own_request_alone() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let of = |n, key: &str| {
        let spec = JobSpec { key: Some(key.into()), ..spec(n) };
        t.store.call(Insert { owner: a.clone(), jobs: vec![unclaimed(spec, "a")] })
    };
    let answers = join_all([of(1, "k"), of(2, "zero\0byte"), of(3, "k")]).await;
    assert_eq!(
        (&answers[0], &answers[2]),
        (&Ok(vec![Inserted::Unclaimed]), &Ok(vec![Inserted::Unclaimed]))
    );
    assert!(matches!(&answers[1], Err(StoreError::Unusable(reason)) if reason.contains("0x00")));
}

#[actix::test]
async fn whatever_the_server_refuses_of_one_request_it_is_that_request_alone_that_fails() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    SERVER.ask(&t.database(), "ALTER TABLE meshwork.jobs ADD CHECK (key <> 'no')");
    let of = |n, key: &str| {
        let spec = JobSpec { key: Some(key.into()), ..spec(n) };
        t.store.call(Insert { owner: a.clone(), jobs: vec![unclaimed(spec, "a")] })
    };
    let answers = join_all([of(1, "k"), of(2, "no"), of(3, "k")]).await;
    assert_eq!((&answers[0], &answers[2]), (&Ok(vec![Inserted::Unclaimed]), &answers[0]));
    assert!(matches!(&answers[1], Err(StoreError::Failed(reason)) if reason.contains("check")));
}

fn serial(n: u64, key: &str) -> JobSpec {
    JobSpec { terms: Terms { serial: Some(key.into()), ..Terms::default() }, ..spec(n) }
}

#[actix::test]
async fn a_user_who_keeps_a_transaction_open_holds_up_no_node() {
    let t = Subject::postgres().await;
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let mut late = serial(3, "k");
    late.terms.expires = Some(Due::After { ms: 5 });
    let first = NewJob { claim: true, ..unclaimed(serial(1, "k"), "a") };
    let others = [serial(2, "k"), late, serial(4, "k")].map(|spec| unclaimed(spec, "a"));
    insert(&t.store, &a, [vec![first, claimed(5, &a)], others.into()].concat()).await;
    start(&t.store, &a, vec![claim(1, 1), claim(5, 1)]).await;
    let user = client(&t).await;
    let [one, after, unique] = [11, 12, 13].map(id);
    let enqueue = format!(
        "BEGIN;
         SELECT meshwork.enqueue('digest', '1', id => '{one}', serial_key => 'k');
         SELECT meshwork.enqueue('digest', '1', id => '{after}', after => ARRAY['{}']::uuid[]);
         SELECT meshwork.enqueue('digest', '1', id => '{unique}', unique_key => 'u');
         SELECT meshwork.enqueue('never-seen', '1', queue => 'new', node => 'c')",
        id(5)
    );
    user.batch_execute(&enqueue).await.unwrap();

    // Who wants the same unique key has to wait for what becomes of it, and nobody else has.
    let terms = Terms { unique: Some("u".into()), ..Terms::default() };
    let same = unclaimed(JobSpec { terms, ..spec(6) }, "a");
    let same = t.store.call(Insert { owner: a.clone(), jobs: vec![same] });
    let terms = Terms { queue: Some("new".parse().unwrap()), ..Terms::default() };
    let new = JobSpec { handler: handler("never-seen"), terms, ..spec(7) };
    assert_eq!(insert(&t.store, &b, vec![unclaimed(new, "c")]).await, [Inserted::Unclaimed]);
    assert_eq!(finish(&t.store, vec![succeeded(1, 1), succeeded(5, 1)]).await, [true, true]);
    t.clock.advance(Duration::from_millis(5));
    assert_eq!(renew(&t.store, &b).await, Ok(vec![]));
    assert_eq!(state(&t.store, 3).await, JobState::Cancelled, "it has expired");
    for n in [2, 4] {
        assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(n), 1, 1)]);
        start(&t.store, &b, vec![claim(n, 1)]).await;
        assert_eq!(finish(&t.store, vec![succeeded(n, 1)]).await, [true]);
    }
    register(&t.store, ["c"]).await;

    user.batch_execute("COMMIT").await.unwrap();
    assert_eq!(same.await, Ok(vec![Inserted::Another(unique)]));
    let mut free: Vec<_> = claim_due(&t.store, &b, 9).await.iter().map(|job| job.spec.id).collect();
    free.sort_unstable();
    assert_eq!(free, [one, after, unique], "what it has enqueued is there with its commit");
}

#[actix::test]
async fn only_who_wants_a_unique_key_waits_for_the_transaction_that_has_it() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let user = client(&t).await;
    let enqueue = format!(
        "BEGIN; SELECT meshwork.enqueue('digest', '1', id => '{}', unique_key => 'u')",
        id(9)
    );
    user.batch_execute(&enqueue).await.unwrap();
    // These fill a batch. While it is done the others gather, and come as one.
    let many = (10..5_010).map(|n| unclaimed(spec(n), "a")).collect();
    let many = t.store.call(Insert { owner: a.clone(), jobs: many });
    let of = |n, key: Option<&str>| {
        let terms = Terms { unique: key.map(Into::into), ..Terms::default() };
        let jobs = vec![unclaimed(JobSpec { terms, ..spec(n) }, "a")];
        t.store.call(Insert { owner: a.clone(), jobs })
    };
    let same = of(1, Some("u"));
    let others = join_all([of(2, Some("v")), of(3, None), of(4, Some("w"))]);
    assert_eq!(others.await, vec![Ok(vec![Inserted::Unclaimed]); 3]);
    user.batch_execute("COMMIT").await.unwrap();
    assert_eq!(same.await, Ok(vec![Inserted::Another(id(9))]));
    assert_eq!(many.await, Ok(vec![Inserted::Unclaimed; 5_000]));
}

#[actix::test]
async fn jobs_that_name_each_other_in_a_circle_run_all_the_same() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let enqueue = |job, other| {
        format!(
            "SELECT meshwork.enqueue('digest', '1', id => '{}', after_end => ARRAY['{}']::uuid[]);",
            id(job),
            id(other)
        )
    };
    let circle = format!("BEGIN; {} {} {} COMMIT", enqueue(1, 3), enqueue(2, 1), enqueue(3, 2));
    client(&t).await.batch_execute(&circle).await.unwrap();
    for n in 1..=3 {
        assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(n), 1, 1)]);
        start(&t.store, &a, vec![claim(n, 1)]).await;
        assert_eq!(finish(&t.store, vec![succeeded(n, 1)]).await, [true]);
    }
}

#[actix::test]
async fn what_was_removed_before_a_commit_had_succeeded_by_then() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [true]);
    let user = client(&t).await;
    let enqueue = format!(
        "BEGIN; SELECT meshwork.enqueue('digest', '1', id => '{}', after => ARRAY['{}']::uuid[])",
        id(2),
        id(1)
    );
    user.batch_execute(&enqueue).await.unwrap();
    let old = Prune { state: JobState::Succeeded, age: Duration::ZERO, max: 9 };
    assert_eq!(ask(&t.store, old).await, Ok(1));
    user.batch_execute("COMMIT").await.unwrap();
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 1, 1)]);
}

#[actix::test]
async fn the_next_of_a_serial_key_comes_also_when_the_one_before_it_is_removed_at_once() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let first = NewJob { claim: true, ..unclaimed(serial(1, "k"), "a") };
    insert(&t.store, &a, vec![first, unclaimed(serial(2, "k"), "a")]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    // Its end is there, and nobody has settled yet what that means to others.
    let end =
        "UPDATE meshwork.job_states SET state = 4, owner = NULL, finished_ms = 0 WHERE state = 2";
    SERVER.ask(&t.database(), end);
    let old = Prune { state: JobState::Succeeded, age: Duration::ZERO, max: 9 };
    assert_eq!(ask(&t.store, old).await, Ok(1));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 1, 1)]);
}

/// As a process does that was stopped in the middle of a commit.
#[actix::test]
async fn nobody_waits_for_long_for_who_settles_and_goes_silent() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let first = NewJob { claim: true, ..unclaimed(serial(1, "k"), "a") };
    insert(&t.store, &a, vec![first, unclaimed(serial(2, "k"), "a")]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let silent = client(&t).await;
    let settle = format!("BEGIN; SELECT meshwork.settle(ARRAY['{}']::uuid[], 9)", id(1));
    silent.batch_execute(&settle).await.unwrap();
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [true]);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 1, 1)]);
    assert!(silent.batch_execute("COMMIT").await.is_err(), "the server has ended it");
}

#[actix::test]
async fn what_an_old_snapshot_does_not_show_has_ended_all_the_same() {
    for level in ["REPEATABLE READ", "SERIALIZABLE"] {
        let t = Subject::postgres().await;
        let [a] = register(&t.store, ["a"]).await;
        let first = NewJob { claim: true, ..unclaimed(serial(1, "k"), "a") };
        insert(&t.store, &a, vec![first, claimed(2, &a)]).await;
        start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
        let user = client(&t).await;
        let begin = format!("BEGIN ISOLATION LEVEL {level}; SELECT 1 FROM meshwork.store");
        user.batch_execute(&begin).await.unwrap();
        assert_eq!(finish(&t.store, vec![succeeded(1, 1), succeeded(2, 1)]).await, [true, true]);
        let enqueue = format!(
            "SELECT meshwork.enqueue('digest', '1', id => '{}', serial_key => 'k');
             SELECT meshwork.enqueue('digest', '1', id => '{}', after => ARRAY['{}']::uuid[]);
             COMMIT",
            id(3),
            id(4),
            id(2)
        );
        user.batch_execute(&enqueue).await.unwrap();
        let free = claim_due(&t.store, &a, 9).await;
        assert_eq!(brief(&free), [(id(3), 1, 1), (id(4), 1, 1)], "{level}");
    }
}

#[actix::test]
async fn the_end_of_a_job_in_its_transaction_sees_what_came_meanwhile_whatever_the_default() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let database = t.database();
    let set = "SET default_transaction_isolation = 'repeatable read'";
    SERVER.ask("postgres", &format!("ALTER DATABASE {database} {set}"));
    let first = NewJob { claim: true, ..unclaimed(serial(1, "k"), "a") };
    insert(&t.store, &a, vec![first]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let options = PostgresOptions::new(&SERVER.url(&database)).unwrap();
    let run = Transactions::new(&options).unwrap().begin(claim(1, 1)).await.unwrap();
    let after = Prerequisite { job: id(1), must_succeed: true };
    let terms = Terms { after: Some([after].into()), ..Terms::default() };
    let jobs = vec![unclaimed(serial(2, "k"), "a"), unclaimed(JobSpec { terms, ..spec(3) }, "a")];
    insert(&t.store, &a, jobs).await;
    let progress = vec![(claim(1, 1), Progress::new(1, 2, ""))];
    assert_eq!(ask(&t.store, NoteProgress { progress }).await, Ok(1));
    run.commit("1").await.unwrap();
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 1, 1), (id(3), 1, 1)]);
}

#[actix::test]
async fn nodes_that_insert_jobs_of_the_same_serial_keys_do_so_in_turn_whatever_their_order() {
    const KEYS: u64 = 50;
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let other = open(&SERVER.url(&t.database())).await;
    for round in 0..20 {
        let job = |n, key: u64| unclaimed(serial(2 * KEYS * round + n, &key.to_string()), "a");
        let up = (0..KEYS).map(|key| job(key, key)).collect();
        let down = (0..KEYS).rev().map(|key| job(KEYS + key, key)).collect();
        let up = t.store.call(Insert { owner: a.clone(), jobs: up });
        let down = other.call(Insert { owner: a.clone(), jobs: down });
        let inserted = Ok(vec![Inserted::Unclaimed; KEYS as usize]);
        assert_eq!(join(up, down).await, (inserted.clone(), inserted));
    }
    assert_eq!(claim_due(&t.store, &a, 999).await.len() as u64, KEYS, "one of each");
}

#[actix::test]
async fn of_many_that_wait_for_a_job_a_bounded_number_hears_in_one_transaction() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let after = |n| {
        let after = Prerequisite { job: id(0), must_succeed: true };
        let terms = Terms { after: Some([after].into()), ..Terms::default() };
        unclaimed(JobSpec { terms, ..spec(n) }, "a")
    };
    let waiting = 2 * SETTLE_MAX as u64 + 9;
    let jobs = [vec![claimed(0, &a)], (1..=waiting).map(after).collect()].concat();
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(0, 1)]).await;
    assert_eq!(finish(&t.store, vec![succeeded(0, 1)]).await, [true]);
    let left = || {
        let left = "SELECT count(*) FROM meshwork.job_states WHERE due_by >= 4";
        SERVER.ask(&t.database(), left).parse::<usize>().unwrap()
    };
    for expected in [SETTLE_MAX + 9, 9, 0] {
        assert_eq!(left(), expected);
        renew(&t.store, &a).await.unwrap();
    }
}

#[actix::test]
async fn a_node_stops_where_a_newer_version_has_taken_its_tables_over() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    SERVER.ask(&t.database(), "UPDATE meshwork.store SET version = 99");
    let renewed = ask(&t.store, Renew { owner: a }).await;
    assert!(matches!(&renewed, Err(StoreError::Gone(reason)) if reason.contains("newer")));
}

#[actix::test]
async fn a_node_whose_tables_were_removed_is_told_that_they_are_gone() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    SERVER.ask(&t.database(), "DROP SCHEMA meshwork CASCADE");
    let insert = Insert { owner: a.clone(), jobs: vec![unclaimed(spec(1), "a")] };
    let renewed = ask(&t.store, Renew { owner: a }).await;
    for gone in [renewed.map(drop), ask(&t.store, insert).await.map(drop)] {
        assert!(
            matches!(&gone, Err(StoreError::Gone(why)) if why.contains("no longer contains the meshwork schema")),
            "{gone:?}"
        );
    }
}

/// What the server has counted of its tables. Each connection tells that at its end: the store is closed for it.
async fn counted(t: &Subject, sql: &str) -> i64 {
    t.store.close().await;
    let client = client(t).await;
    let others = "
        SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()";
    let mut looks = 0;
    while client.query_one(others, &[]).await.unwrap().get::<_, i64>(0) > 0 {
        looks += 1;
        assert!(looks < 100_000, "somebody stays connected");
    }
    client.query_one(sql, &[]).await.unwrap().get(0)
}

/// Jobs that nobody here runs, half of which have ended, with all that they can ask for.
const OTHERS: &str = "
    INSERT INTO meshwork.handlers (name) VALUES ('other');
    INSERT INTO meshwork.jobs
        (id, handler, arguments, tenant, priority, max_attempts, pinned, origin, enqueued_ms)
        SELECT md5(n::text)::uuid, 'other', '1', 'default', 0, 1, false, 'a', 0 FROM generate_series(1, 20000) n;
    INSERT INTO meshwork.job_states (
        id, due_ms, token, affinity, handler, priority, state, due_by, tenant, expires_by, expires_ms,
        unique_of, unique_key, serial_key, finished_ms
    )
        SELECT md5(n::text)::uuid, n, 1, 1, h.seq, 0, CASE n % 2 WHEN 0 THEN 1 ELSE 4 END, 1, 'default',
            1, 9000000000000, 'other', n, n, CASE n % 2 WHEN 1 THEN n END
        FROM generate_series(1, 20000) n, meshwork.handlers h WHERE h.name = 'other';
    INSERT INTO meshwork.prerequisites (job, nth, other, must_succeed, is_noted, has_ended)
        SELECT md5(n::text)::uuid, 0, md5((n + 1)::text)::uuid, true, true, true FROM generate_series(1, 20000) n;
    INSERT INTO meshwork.attempt_errors
        SELECT md5(n::text)::uuid, 1, 1, 1, 0, 'no' FROM generate_series(1, 20000) n;
    ANALYZE";

#[actix::test]
async fn what_a_node_does_reads_the_rows_that_it_is_about_and_no_others() {
    let t = Subject::postgres().await;
    let [a, b] = register(&t.store, ["a", "b"]).await;
    SERVER.ask(&t.database(), OTHERS);
    let after = Prerequisite { job: id(1), must_succeed: true };
    let terms = Terms { after: Some([after].into()), ..Terms::default() };
    let after = unclaimed(JobSpec { terms, ..spec(5) }, "a");
    let [first, second] = [3, 4].map(|n| unclaimed(serial(n, "k"), "a"));
    insert(&t.store, &a, vec![claimed(1, &a), claimed(2, &a), first, second, after]).await;
    assert_eq!(start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await, [true, true]);
    let again = Disposition::RetryAfter { delay: Duration::ZERO, error: "no".into() };
    let again = Ended { claim: claim(2, 1), disposition: again };
    assert_eq!(finish(&t.store, vec![succeeded(1, 1), again]).await, [true, true]);
    let next = claim_due(&t.store, &a, 9).await;
    assert_eq!(next.len(), 3, "one is tried again, one leads its key, and one has waited");
    let claims = next.iter().map(ClaimedJob::claim).collect();
    assert_eq!(start(&t.store, &a, claims).await, [true; 3]);
    let dead = Ended { claim: claim(3, 1), disposition: Disposition::Dead("no".into()) };
    assert_eq!(finish(&t.store, vec![dead]).await, [true]);
    let reaped = ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap();
    assert!(reaped.is_some(), "two jobs ran there");
    assert_eq!(renew(&t.store, &b).await, Ok(vec![]));
    assert!(!claim_due(&t.store, &b, 9).await.is_empty());
    assert_eq!(ask(&t.store, Replay { jobs: vec![id(3)] }).await, Ok(vec![id(3)]));
    ask(&t.store, Cancel { jobs: vec![id(3)] }).await.unwrap();
    let page = ListJobs { filter: JobFilter::default(), before: None, max: 9 };
    assert_eq!(ask(&t.store, page).await.unwrap().jobs.len(), 9);
    assert!(ask(&t.store, ReadJob { job: id(2) }).await.unwrap().is_some());
    let old = Prune { state: JobState::Succeeded, age: Duration::ZERO, max: 9 };
    assert_eq!(ask(&t.store, old).await, Ok(9));
    let enqueue = format!(
        "SELECT meshwork.enqueue('digest', '1', unique_key => 'u', after => ARRAY['{}']::uuid[])",
        id(2)
    );
    SERVER.ask(&t.database(), &enqueue);

    let read = "
        SELECT (sum(seq_tup_read) + sum((
            SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid
        )))::bigint FROM pg_stat_user_tables t
        WHERE relname IN ('jobs', 'job_states', 'prerequisites', 'attempt_errors', 'unsettled')";
    let read = counted(&t, read).await;
    assert!(read < 2_000, "{read} rows and entries were read, and there are 20,000 other jobs");
}

#[actix::test]
async fn a_job_that_asks_for_nothing_is_in_no_index_of_those_that_do() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a), unclaimed(spec(2), "a")]).await;
    SERVER.ask(&t.database(), "SELECT meshwork.enqueue('digest', '1')");
    let asking = "
        SELECT count(*), count(expires_by), count(expires_ms), count(unique_key), count(serial_key)
        FROM meshwork.job_states";
    assert_eq!(SERVER.ask(&t.database(), asking), "3|0|0|0|0");
}

/// What an index knows of a job does not change when it starts, so the server writes a row beside the old one.
#[actix::test]
async fn a_start_writes_nothing_into_the_indexes() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (0..1_000).map(|n| claimed(n, &a)).collect()).await;
    for from in (0..1_000).step_by(8) {
        let claims = (from..from + 8).map(|n| claim(n, 1)).collect();
        assert_eq!(start(&t.store, &a, claims).await, [true; 8]);
    }
    let hot = "SELECT n_tup_hot_upd FROM pg_stat_user_tables WHERE relname = 'job_states'";
    let hot = counted(&t, hot).await;
    assert!(hot >= 900, "of 1,000 starts {hot}");
}

/// For as long as somebody may see the jobs as they were, the index entries of all that have gone stay in front of
/// those that are due. Claims that began there each time would meet 230 of them a job.
#[actix::test]
async fn claims_beside_an_old_snapshot_do_not_meet_all_that_has_gone_each_time() {
    const JOBS: u64 = 40_000;
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    for from in (0..JOBS).step_by(5_000) {
        let jobs = (from..from + 5_000).map(|n| unclaimed(spec(n), "a"));
        insert(&t.store, &a, jobs.collect()).await;
    }
    let user = client(&t).await;
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 FROM meshwork.store";
    user.batch_execute(begin).await.unwrap();
    let mut claimed = 0;
    while claimed < JOBS {
        let jobs = claim_due(&t.store, &a, 256).await;
        assert!(!jobs.is_empty(), "{claimed} were claimed");
        claimed += jobs.len() as u64;
    }
    user.batch_execute("COMMIT").await.unwrap();
    drop(user);
    let met = "
        SELECT sum(idx_tup_read)::bigint FROM pg_stat_user_indexes WHERE indexrelname IN ('due', 'due_of')";
    let met = counted(&t, met).await.unsigned_abs() / JOBS;
    assert!(met < 100, "{met} entries a job");
}

/// Where a link breaks, at the first commit of a job.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Break {
    BeforeTheCommit,
    AfterTheCommit,
    /// And no other connection is made until the test says so.
    AfterTheCommitForLong,
}

/// Carries bytes to the server and back, and breaks once. Before that, `on_break` is called where nothing was committed.
/// Returns its port, and whether it is away.
async fn fragile(server: u16, at: Break, on_break: impl Fn() + 'static) -> (u16, Rc<Cell<bool>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let broken = Rc::new(Cell::new(false));
    let on_break = Rc::new(on_break);
    let is_away = Rc::new(Cell::new(false));
    let away = is_away.clone();
    actix_rt::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            if away.get() {
                continue;
            }
            // While it is away there is nobody to carry for.
            let Ok(mut server) = TcpStream::connect(("127.0.0.1", server)).await else { continue };
            let (broken, on_break) = (broken.clone(), on_break.clone());
            let away = away.clone();
            actix_rt::spawn(async move {
                let (mut to_server, mut to_client) = (vec![0; 1 << 16], vec![0; 1 << 16]);
                let mut has_inserted = false;
                loop {
                    tokio::select! {
                        Ok(read @ 1..) = client.read(&mut to_server) => {
                            let bytes = &to_server[..read];
                            let has = |word: &[u8]| bytes.windows(word.len()).any(|some| some == word);
                            has_inserted |= has(b"\"n\":7");
                            let breaks = has_inserted && has(b"COMMIT") && !broken.replace(true);
                            if breaks && at == Break::BeforeTheCommit {
                                on_break();
                                return;
                            }
                            server.write_all(bytes).await.unwrap();
                            if breaks {
                                // It is done, and nobody hears of it.
                                let _ = server.read(&mut to_client).await;
                                away.set(at == Break::AfterTheCommitForLong);
                                return;
                            }
                        }
                        Ok(read @ 1..) = server.read(&mut to_client) => {
                            client.write_all(&to_client[..read]).await.unwrap();
                        }
                        else => return,
                    }
                }
            });
        }
    });
    (port, is_away)
}

#[actix::test]
async fn a_commit_whose_answer_is_lost_is_answered_by_what_became_of_it() {
    for at in [Break::BeforeTheCommit, Break::AfterTheCommit] {
        let database = database(&SERVER);
        let (port, _) = fragile(SERVER.port(), at, || {}).await;
        let store =
            open(&format!("postgres://postgres@127.0.0.1:{port}/{database}?sslmode=disable")).await;
        let [a] = register(&store, ["a"]).await;
        // Done again it would be a duplicate, given up it would be there all the same.
        let inserted = insert(&store, &a, vec![claimed(7, &a), unclaimed(spec(8), "a")]).await;
        assert_eq!(inserted, [Inserted::Claimed(FencingToken(1)), Inserted::Unclaimed], "{at:?}");
        assert_eq!(ask(&store, CountJobs).await.unwrap().total(), 2);
    }
}

#[actix::test]
async fn a_start_whose_commit_nobody_can_tell_of_is_taken_back() {
    let database = database(&SERVER);
    let (port, is_away) = fragile(SERVER.port(), Break::AfterTheCommitForLong, || {}).await;
    let url = format!("postgres://postgres@127.0.0.1:{port}/{database}?sslmode=disable");
    let mut options = PostgresOptions::new(&url).unwrap();
    options.busy_wait = Duration::from_millis(500);
    let store = connect(options).await.unwrap();
    let [a] = register(&store, ["a"]).await;
    let job = NewJob { start: true, ..claimed(7, &a) };
    let failed = ask(&store, Insert { owner: a.clone(), jobs: vec![job] }).await;
    assert!(matches!(failed, Err(StoreError::Failed(_))), "{failed:?}");
    is_away.set(false);
    // Nobody runs it, though it was committed as running.
    let due = ClaimDue { owner: a, max: 9, start: 0, except: Default::default() };
    let claimed = loop {
        match ask(&store, due.clone()).await {
            Ok(jobs) => break jobs,
            Err(StoreError::Failed(_)) => {}
            Err(other) => panic!("{other}"),
        }
    };
    assert_eq!(brief(&claimed), [(id(7), 3, 1)], "and it has not counted");
}

/// What it had numbered and not written down yet, a server gives to others after a crash.
#[actix::test]
async fn a_commit_that_a_crash_has_undone_is_not_taken_for_one_of_the_same_number() {
    let server = Rc::new(Server::start(true));
    server.ask("postgres", "CREATE TABLE others (i int)");
    let crashed = server.clone();
    let crash = move || {
        crashed.stop(true);
        crashed.restart();
        for _ in 0..9 {
            crashed.ask("postgres", "INSERT INTO others VALUES (1)");
        }
    };
    let (port, _) = fragile(server.port(), Break::BeforeTheCommit, crash).await;
    let store =
        open(&format!("postgres://postgres@127.0.0.1:{port}/postgres?sslmode=disable")).await;
    let [a] = register(&store, ["a"]).await;
    let inserted = insert(&store, &a, vec![unclaimed(spec(7), "a")]).await;
    assert_eq!(inserted, [Inserted::Unclaimed]);
    assert_eq!(ask(&store, CountJobs).await.unwrap().total(), 1, "it was accepted");
}

#[actix::test]
async fn connections_are_encrypted_and_certificates_checked_where_that_is_asked_for() {
    let server = Server::start(false);
    let folder = server.folder();
    for name in ["server", "other"] {
        let mut openssl = Command::new("openssl");
        openssl.args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2"]);
        openssl.args(["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]);
        openssl.args(["-addext", "basicConstraints=critical,CA:FALSE"]);
        openssl.arg("-keyout").arg(folder.join(format!("{name}.key")));
        openssl.arg("-out").arg(folder.join(format!("{name}.crt")));
        let made = openssl.output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }
    let key = folder.join("server.key");
    let of_server = fs::metadata(folder.join("data")).unwrap();
    chown(&key, Some(of_server.uid()), Some(of_server.gid())).unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    for setting in [
        format!("ssl_cert_file = '{}'", folder.join("server.crt").display()),
        format!("ssl_key_file = '{}'", key.display()),
        "ssl = on".to_owned(),
    ] {
        server.ask("postgres", &format!("ALTER SYSTEM SET {setting}"));
    }
    server.ask("postgres", "SELECT pg_reload_conf()");
    let is_on = (0..1_000).any(|_| server.ask("postgres", "SHOW ssl") == "on");
    assert!(is_on, "the server does not read its settings again");

    let url = |settings: &str| {
        format!("postgres://postgres@localhost:{}/postgres?sslmode={settings}", server.port())
    };
    let roots = |name: &str| format!("verify-full&sslrootcert={}", folder.join(name).display());
    let encrypted = "
        SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid)
        WHERE application_name = 'meshwork'";
    for settings in ["require".to_owned(), "prefer".to_owned(), roots("server.crt")] {
        let store = open(&url(&settings)).await;
        assert!(ask(&store, Identify { mesh: "m".into() }).await.is_ok());
        assert_eq!(server.ask("postgres", encrypted), "t", "{settings}");
        store.close().await;
    }
    let error =
        connect(PostgresOptions::new(&url(&roots("other.crt"))).unwrap()).await.err().unwrap();
    assert!(error.to_string().contains("certificate"), "{error}");
}
