//! Tests conditions specific to the PostgreSQL store: server outages, users' transactions and
//! encryption.

use std::assert_matches;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::process::Command;
use std::time::Duration;

use futures_util::future::{join, join_all};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::{PostgresOptions, Transactions};
use meshwork_protocol::id::Owner;
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::job::{Due, JobSpec, JobState, Prerequisite, Terms};
use meshwork_protocol::store::bounds::SETTLE_MAX;
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::*;

use meshwork_test_support::postgres::Server;
use meshwork_test_support::postgres::proxy::{Loss, Proxy};
use meshwork_test_support::stores::*;
use meshwork_test_support::wait::eventually;

use super::fixtures::*;
use super::lost_replies::EXCHANGE;

#[test_macros::actix]
async fn a_job_from_sql_for_an_unknown_handler_is_unserved() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let enqueue =
        format!("SELECT meshwork.enqueue('typo', '1', serial_key => 'k', id => '{}')", id(1));
    SERVER.ask(&t.database(), &enqueue);
    let waits = vec![(id(1), vec![WaitReason::Handler { handler: handler("typo") }])];
    assert_eq!(ask(&t.store, ReadWaits { jobs: vec![id(1)] }).await, Ok(waits));
    // A lease renewal assigns the job to its lane, even if no node claims anything.
    renew(&t.store, &a).await.unwrap();
    let unserved = ask(&t.store, Unserved { by: vec![handlers().digest()], known: vec![] }).await;
    assert_eq!(unserved, Ok(vec![UnservedHandler { handler: handler("typo"), waiting: 1 }]));
}

#[test_macros::actix]
async fn requests_sent_during_an_outage_complete_after_the_server_restarts() {
    let server = Server::start(true);
    let store = open(&server.url("postgres")).await;
    let [a] = register(&store, ["a"]).await;
    insert(&store, &a, vec![claimed(1, &a)]).await;
    for is_crash in [false, true] {
        server.stop(is_crash);
        let renew = store.call(Renew { owner: a.clone() });
        let claim =
            store.call(ClaimDue { owner: a.clone(), max: 9, start: 0, except: Default::default() });
        let lookup = store.call(Lookup { jobs: vec![id(1)] });
        // Give the requests time to find that the server is down.
        actix_rt::time::sleep(Duration::from_millis(100)).await;
        server.restart();
        assert_eq!((renew.await, claim.await), (Ok(Renewal::default()), Ok(vec![])));
        assert_eq!(lookup.await.unwrap().len(), 1, "it was committed");
    }
}

/// Sends 90 requests to a store whose database is unavailable, and whose `busy_wait` is 3 s.
async fn assert_queued_requests_wait_once(store: &StoreHandle, a: Owner) {
    // No two claims share a call to the server, and neither do the inserts of two nodes.
    let claim = ClaimDue { owner: a, max: 9, start: 0, except: Default::default() };
    let requests = (0..30).map(async |n| {
        let jobs = vec![unclaimed(spec(n), "a")];
        let insert = ask(store, Insert { owner: owner(&format!("n{n}"), 0), jobs });
        let others = join(ask(store, claim.clone()), ask(store, signal(n, "s", n)));
        let (inserted, (claimed, posted)) = join(insert, others).await;
        [inserted.err(), claimed.err(), posted.err()]
    });
    let errors = actix_rt::time::timeout(Duration::from_secs(20), join_all(requests)).await;
    for error in errors.expect("each request has waited only once").into_iter().flatten() {
        assert!(error.as_ref().is_some_and(StoreError::is_retryable), "{error:?}");
    }
}

#[test_macros::actix]
async fn waits_of_queued_requests_do_not_add_up_during_an_outage() {
    let server = Server::start(false);
    let mut options = PostgresOptions::new(&server.url("postgres")).unwrap();
    options.busy_wait = Duration::from_secs(3);
    let store = connect(options).await.unwrap();
    let [a] = register(&store, ["a"]).await;
    server.stop(false);
    assert_queued_requests_wait_once(&store, a).await;
}

#[test_macros::actix]
async fn waits_of_blocked_inserts_do_not_add_up_behind_blocked_reads() {
    let t = Subject::postgres().await;
    let mut options = PostgresOptions::new(&SERVER.url(&t.database())).unwrap();
    options.busy_wait = Duration::from_secs(3);
    let store = connect(options).await.unwrap();
    let [a] = register(&store, ["a"]).await;
    let request = |job| Insert { owner: a.clone(), jobs: vec![unclaimed(job, "a")] };
    // Prepare the statements, so that the later inserts end in a lock timeout and are retried.
    join_all((0..2).map(|n| store.call(request(spec(n))))).await;
    let holder = client(&t).await;
    holder.batch_execute("BEGIN; LOCK TABLE meshwork.jobs, meshwork.job_states").await.unwrap();
    // The reads always occupy the connection on which blocked inserts are retried, and the newer
    // inserts compete for those retries.
    let traffic = async {
        for n in 100..160 {
            store.lookup.tell(Lookup { jobs: vec![id(0)] });
            store.insert.tell(request(spec(n)));
            actix_rt::time::sleep(Duration::from_millis(500)).await;
        }
    };
    let terms = Terms { unique: Some("shared".into()), ..Terms::default() };
    let with_one_key = (40..70).map(|n| JobSpec { terms: terms.clone(), ..spec(n) });
    let inserts = (2..32).map(spec).chain(with_one_key).map(|job| store.call(request(job)));
    let replies = tokio::select! {
        replies = join_all(inserts) => replies,
        () = traffic => panic!("the inserts have waited in turn"),
    };
    for reply in replies {
        assert!(reply.as_ref().is_err_and(StoreError::is_retryable), "{reply:?}");
    }
}

#[test_macros::actix]
async fn waits_of_large_inserts_do_not_add_up_on_a_busy_node_during_an_outage() {
    let server = Server::start(false);
    let (store, _notices) = open_for_node(&server.url("postgres"), "a").await;
    let [a] = register(&store, ["a"]).await;
    server.stop(false);
    let request = |count| {
        let jobs = (0..count).map(|n| unclaimed(spec(n), "a")).collect();
        Insert { owner: a.clone(), jobs }
    };
    let small = async {
        for _ in 0..150 {
            store.insert.tell(request(1));
            actix_rt::time::sleep(Duration::from_millis(200)).await;
        }
    };
    // No two of these fit in one batch.
    let large = join_all((0..12).map(|_| store.call(request(2_100))));
    let replies = tokio::select! {
        replies = large => replies,
        () = small => panic!("the inserts have waited in turn"),
    };
    for reply in replies {
        assert!(reply.as_ref().is_err_and(StoreError::is_retryable), "{reply:?}");
    }
}

#[test_macros::actix]
async fn unanswered_claim_does_not_fail_the_insert_queued_behind_it() {
    let proxy = Proxy::start(SERVER.port()).await;
    let mut options = PostgresOptions::new(&proxy.url(&database(&SERVER))).unwrap();
    options.busy_wait = Duration::from_secs(25);
    let store = connect(options).await.unwrap();
    let [a] = register(&store, ["a"]).await;
    claim_due(&store, &a, 1).await;
    proxy.lose(EXCHANGE, Loss::Silent);
    let claim =
        store.call(ClaimDue { owner: a.clone(), max: 9, start: 0, except: Default::default() });
    eventually("the claim is lost", async || proxy.has_lost()).await;
    assert_eq!(insert(&store, &a, vec![unclaimed(spec(1), "a")]).await.len(), 1);
    let error = claim.await.unwrap_err().to_string();
    assert!(error.contains("no response within"), "{error}");
}

#[test_macros::actix]
async fn unanswered_read_does_not_fail_the_insert_queued_behind_it() {
    let proxy = Proxy::start(SERVER.port()).await;
    let mut options = PostgresOptions::new(&proxy.url(&database(&SERVER))).unwrap();
    options.busy_wait = Duration::from_secs(10);
    let store = connect(options).await.unwrap();
    let [a] = register(&store, ["a"]).await;
    // An insert of this size shares the connection of slow reads.
    let [earlier, jobs] =
        [0, 1_000].map(|first| (first..first + 1_000).map(|n| unclaimed(spec(n), "a")).collect());
    insert(&store, &a, earlier).await;
    ask(&store, CountJobs).await.unwrap();
    proxy.lose("READ ONLY", Loss::Silent);
    let count = store.call(CountJobs);
    eventually("the read is lost", async || proxy.has_lost()).await;
    let inserted = ask(&store, Insert { owner: a, jobs }).await;
    assert_eq!(inserted.map(|outcomes| outcomes.len()), Ok(1_000));
    let error = count.await.unwrap_err().to_string();
    assert!(error.contains("no response within"), "{error}");
}

#[test_macros::actix]
async fn waits_of_queued_requests_do_not_add_up_while_the_network_drops_packets() {
    let proxy = Proxy::start(SERVER.port()).await;
    let mut options = PostgresOptions::new(&proxy.url(&database(&SERVER))).unwrap();
    options.busy_wait = Duration::from_secs(3);
    let store = connect(options).await.unwrap();
    let [a] = register(&store, ["a"]).await;
    // Open the connection for jobs, so that a request is lost and not only a login.
    claim_due(&store, &a, 1).await;
    proxy.fall_silent();
    assert_queued_requests_wait_once(&store, a).await;
}

#[test_macros::actix]
async fn waits_of_queued_requests_do_not_add_up_while_the_tables_are_locked() {
    let t = Subject::postgres().await;
    let mut options = PostgresOptions::new(&SERVER.url(&t.database())).unwrap();
    options.busy_wait = Duration::from_secs(3);
    let store = connect(options).await.unwrap();
    let [a] = register(&store, ["a"]).await;
    let holder = client(&t).await;
    holder.batch_execute("BEGIN; LOCK TABLE meshwork.jobs, meshwork.job_states").await.unwrap();
    assert_queued_requests_wait_once(&store, a).await;
}

#[test_macros::actix]
async fn outage_error_names_the_server_without_the_password() {
    let server = Server::start(false);
    let url = format!("postgres://postgres:s3cret@127.0.0.1:{}/postgres", server.port());
    let mut options = PostgresOptions::new(&url).unwrap();
    options.busy_wait = Duration::from_secs(3);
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

#[test_macros::actix]
async fn store_refuses_to_write_to_a_database_that_was_recreated_under_the_same_name() {
    let database = database(&SERVER);
    let store = open(&SERVER.url(&database)).await;
    let [a] = register(&store, ["a"]).await;
    SERVER.ask("postgres", &format!("DROP DATABASE {database} WITH (FORCE)"));
    SERVER.create(&database, None);
    open(&SERVER.url(&database)).await;
    let renewed = ask(&store, Renew { owner: a.clone() }).await;
    assert_matches!(&renewed, Err(StoreError::Gone(reason)) if reason.contains("a different store"));
    let inserted = ask(&store, Insert { owner: a, jobs: vec![unclaimed(spec(1), "a")] }).await;
    assert_matches!(inserted, Err(StoreError::Gone(_)));
    assert_eq!(SERVER.ask(&database, "SELECT count(*) FROM meshwork.jobs"), "0");
}

#[test_macros::actix]
async fn renewal_does_not_wait_for_exchanges_holding_the_lease_lock() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let client = client(&t).await;
    // Hold the shared lease lock, as a long-running exchange does.
    client.batch_execute("BEGIN; SELECT meshwork.lock_lease('a', false)").await.unwrap();
    assert_eq!(ask(&t.store, Renew { owner: a.clone() }).await, Ok(Renewal::default()));
    // The reaper must wait, because the exchange's writes rely on the lease.
    let reap = t.store.call(Reap { owner: a.clone(), renewals: 1, ended: true });
    let waits = "
        SELECT count(*) FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
    let mut polls = 0;
    while client.query_one(waits, &[]).await.unwrap().get::<_, i64>(0) == 0 {
        polls += 1;
        assert!(polls < 100_000, "the reaper does not wait");
    }
    client.batch_execute("COMMIT").await.unwrap();
    assert_eq!(reap.await, Ok(Some(Reaped::default())));
}

#[test_macros::actix]
async fn unstorable_value_fails_only_its_own_request() {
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
    assert_matches!(&answers[1], Err(StoreError::Unusable(reason)) if reason.contains("Unicode escape"));
}

#[test_macros::actix]
async fn constraint_violation_fails_only_its_own_request() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    SERVER.ask(&t.database(), "ALTER TABLE meshwork.jobs ADD CHECK (key <> 'no')");
    let of = |n, key: &str| {
        let spec = JobSpec { key: Some(key.into()), ..spec(n) };
        t.store.call(Insert { owner: a.clone(), jobs: vec![unclaimed(spec, "a")] })
    };
    let answers = join_all([of(1, "k"), of(2, "no"), of(3, "k")]).await;
    assert_eq!((&answers[0], &answers[2]), (&Ok(vec![Inserted::Unclaimed]), &answers[0]));
    assert_matches!(&answers[1], Err(StoreError::Failed(reason)) if reason.contains("check"));
}

#[test_macros::actix]
async fn open_user_transaction_blocks_no_node() {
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

    // Only an insert with the same unique key has to wait for the open transaction.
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

#[test_macros::actix]
async fn open_transaction_blocks_only_inserts_with_the_same_unique_key() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let user = client(&t).await;
    let enqueue = format!(
        "BEGIN; SELECT meshwork.enqueue('digest', '1', id => '{}', unique_key => 'u')",
        id(9)
    );
    user.batch_execute(&enqueue).await.unwrap();
    // These jobs fill a batch. While it runs, the following inserts accumulate into one batch.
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

#[test_macros::actix]
async fn jobs_with_circular_dependencies_still_run() {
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

#[test_macros::actix]
async fn pruning_a_succeeded_prerequisite_does_not_strand_an_uncommitted_job() {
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

#[test_macros::actix]
async fn pruning_a_finished_serial_job_does_not_strand_the_next_one() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let first = NewJob { claim: true, ..unclaimed(serial(1, "k"), "a") };
    insert(&t.store, &a, vec![first, unclaimed(serial(2, "k"), "a")]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    // Finish the first job without settling it.
    let end =
        "UPDATE meshwork.job_states SET state = 4, owner = NULL, finished_ms = 0 WHERE state = 2";
    SERVER.ask(&t.database(), end);
    let old = Prune { state: JobState::Succeeded, age: Duration::ZERO, max: 9 };
    assert_eq!(ask(&t.store, old).await, Ok(1));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 1, 1)]);
}

/// Simulates a process that freezes in the middle of a commit.
#[test_macros::actix]
async fn postgres_terminates_a_session_that_stalls_while_settling_jobs() {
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

#[test_macros::actix]
async fn job_enqueued_from_an_old_snapshot_does_not_wait_for_finished_jobs() {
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

#[test_macros::actix]
async fn handler_transaction_sees_concurrent_job_changes_whatever_the_default_isolation() {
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

#[test_macros::actix]
async fn inserting_serial_keys_in_opposite_orders_does_not_deadlock() {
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

#[test_macros::actix]
async fn one_transaction_settles_a_bounded_number_of_dependants() {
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

#[test_macros::actix]
async fn requests_fail_with_a_store_gone_error_after_the_schema_is_dropped() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    SERVER.ask(&t.database(), "DROP SCHEMA meshwork CASCADE");
    let insert = Insert { owner: a.clone(), jobs: vec![unclaimed(spec(1), "a")] };
    let renewed = ask(&t.store, Renew { owner: a }).await;
    for gone in [renewed.map(drop), ask(&t.store, insert).await.map(drop)] {
        assert_matches!(&gone, Err(StoreError::Gone(why)) if why.contains("no longer contains the meshwork schema"));
    }
}

#[test_macros::actix]
async fn connections_use_tls_and_verify_certificates_when_configured() {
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

#[test_macros::actix]
async fn large_deletion_is_complete_but_takes_several_transactions() {
    let t = Subject::postgres().await;
    let ask_server = |sql: &str| SERVER.ask(&t.database(), sql);
    // Uncompressed, 40 jobs of 1 MiB fill two transactions and half of a third.
    ask_server(
        "ALTER TABLE meshwork.jobs ALTER arguments SET STORAGE EXTERNAL;
        CREATE TABLE deletions (tx bigint);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO public.deletions VALUES (txid_current()); RETURN NULL; END';
        CREATE TRIGGER note AFTER DELETE ON meshwork.jobs FOR EACH ROW EXECUTE FUNCTION note()",
    );
    for by_id in [false, true] {
        for n in 1..=40 {
            let job = JobSpec { arguments: "1".repeat(1 << 20).into(), ..spec(n) };
            insert(&t.store, &owner("a", 1), vec![unclaimed(job, "a")]).await;
        }
        let jobs: Vec<_> = (1..=40).map(id).collect();
        ask(&t.store, Cancel { jobs: jobs.clone() }).await.unwrap();
        if by_id {
            assert_eq!(ask(&t.store, Delete { jobs: jobs.clone() }).await, Ok(jobs));
        } else {
            let prune = Prune { state: JobState::Cancelled, age: Duration::ZERO, max: 99 };
            assert_eq!(ask(&t.store, prune).await, Ok(40));
        }
        let sizes = "WITH d AS (DELETE FROM deletions RETURNING tx)
            SELECT string_agg(jobs::text, ' ' ORDER BY tx) FROM (SELECT tx, count(*) AS jobs FROM d GROUP BY 1) t";
        assert_eq!(ask_server(sizes), "16 16 8");
    }
}
