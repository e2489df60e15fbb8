//! Measures the server-side cost of requests: rows read, WAL, round trips and notifications.

use std::assert_matches;
use std::time::Duration;

use futures_util::future::{join_all, join4};
use meshwork_actors::store::postgres::PostgresOptions;
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::flow::cache::KnownFlow;
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::job::{
    ClaimedJob, Disposition, Due, JobSpec, JobState, Prerequisite, Terms,
};
use meshwork_protocol::store::actors::turns::{CloseOutcome, CloseTurn};
use meshwork_protocol::store::bounds::PRUNE_MAX;
use meshwork_protocol::store::flows::mailbox::ChildKind;
use meshwork_protocol::store::inspect::search::{IndexPosition, SearchIndex, Walk};
use meshwork_protocol::store::jobs::serial_chunks::CommitSerialChunk;
use meshwork_protocol::store::*;
use meshwork_protocol::wire::nudge::Nudge;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::postgres::proxy::Proxy;
use meshwork_test_support::stores::*;

use super::fixtures::*;
use super::flows::{add_child, begin, poll, snooze};
use super::turns::{close_all, counting, firing, leading};

/// Closes the store and runs the statistics query `sql`. Each connection flushes its statistics
/// when it closes.
pub(super) async fn read_statistic(t: &Subject, sql: &str) -> i64 {
    t.store.close().await;
    let client = client(t).await;
    let others = "
        SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()";
    let mut polls = 0;
    while client.query_one(others, &[]).await.unwrap().get::<_, i64>(0) > 0 {
        polls += 1;
        assert!(polls < 100_000, "somebody stays connected");
    }
    client.query_one(sql, &[]).await.unwrap().get(0)
}

/// Inserts 20,000 unrelated jobs that use every option and that no node runs. Half of them have
/// finished.
pub(super) const OTHERS: &str = "
    INSERT INTO meshwork.handlers (name) VALUES ('other');
    INSERT INTO meshwork.jobs
        (id, handler, arguments, tenant, priority, max_attempts, pinned, origin, enqueued_ms)
        SELECT md5(n::text)::uuid, 'other', '1', 'default', 0, 1, false, 'a', 0 FROM generate_series(1, 20000) n;
    INSERT INTO meshwork.job_states (
        id, due_ms, token, affinity, handler, priority, state, due_by, tenant, expires_by, expires_ms,
        unique_of, unique_key, serial_key
    )
        SELECT md5(n::text)::uuid, n, 1, 1, h.seq, 0, 1, 1, 'default', 1, 9000000000000, 'other', n, n
        FROM generate_series(2, 20000, 2) n, meshwork.handlers h WHERE h.name = 'other';
    INSERT INTO meshwork.successes (
        id, seq, due_ms, token, affinity, handler, priority, state, due_by, tenant, unique_of, unique_key, serial_key, finished_ms
    )
        SELECT md5(n::text)::uuid, nextval(pg_get_serial_sequence('meshwork.job_states', 'seq')), n, 1, 1, h.seq, 0, 4, 1, 'default',
            'other', n, n, n
        FROM generate_series(1, 20000, 2) n, meshwork.handlers h WHERE h.name = 'other';
    INSERT INTO meshwork.prerequisites (job, nth, other, must_succeed, is_noted, has_ended)
        SELECT md5(n::text)::uuid, 0, md5((n + 1)::text)::uuid, true, true, true FROM generate_series(1, 20000) n;
    SET LOCAL session_replication_role = replica;
    INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result)
        SELECT md5(n::text)::uuid, 1, 0, 1, 's', '1' FROM generate_series(1, 20000) n;
    INSERT INTO meshwork.attempt_errors
        SELECT md5(n::text)::uuid, 1, 1, 1, 0, 'no' FROM generate_series(1, 20000) n";

#[test_macros::actix]
async fn requests_read_only_their_own_rows_even_with_stale_plans() {
    // A plan is cached on first use, and replanned after `ANALYZE`.
    for (before, after) in [("SELECT", "SELECT"), ("ANALYZE", "SELECT"), ("SELECT", "ANALYZE")] {
        let t = Subject::postgres().await;
        SERVER.ask(&t.database(), before);
        do_everything(&t, 0).await;
        SERVER.ask(&t.database(), &format!("{OTHERS}; {after}"));
        do_everything(&t, 100).await;
        let read = "
            SELECT (sum(seq_tup_read) + sum((
                SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid
            )))::bigint FROM pg_stat_user_tables t
            WHERE relname IN ('jobs', 'job_states', 'successes', 'prerequisites', 'attempt_errors', 'unsettled', 'steps')";
        let read = read_statistic(&t, read).await;
        let most =
            "SELECT indexrelname, idx_tup_read FROM pg_stat_user_indexes ORDER BY 2 DESC LIMIT 4";
        assert!(
            read < 3_000,
            "{before}, {after}: read {read} rows and entries, beside 20,000 jobs: {}",
            SERVER.ask(&t.database(), most)
        );
    }
}

/// After a backlog has drained, the two indexes of queued jobs have many pages and few entries. The
/// planner's cost estimates for them are then arbitrary, and stay so while the next backlog
/// arrives.
#[test_macros::actix]
async fn claims_do_not_scan_the_backlog_under_misleading_index_statistics() {
    for cheaper in ["due", "due_of"] {
        let t = Subject::postgres().await;
        let statistics = format!(
            "ALTER TABLE meshwork.job_states SET (autovacuum_enabled = false); {OTHERS}; ANALYZE;
            UPDATE pg_class SET reltuples = CASE relname WHEN '{cheaper}' THEN 0 ELSE 2 END
            WHERE relname IN ('due', 'due_of')"
        );
        SERVER.ask(&t.database(), &statistics);
        let [a, _] = register(&t.store, ["a", "b"]).await;
        let jobs = (0..8).map(|n| unclaimed(spec(n), if n < 4 { "a" } else { "b" }));
        insert(&t.store, &a, jobs.collect()).await;
        for _ in 0..8 {
            assert_eq!(claim_due(&t.store, &a, 1).await.len(), 1);
        }
        let read = "SELECT sum(idx_tup_read)::bigint FROM pg_stat_user_indexes WHERE relname IN ('job_states', 'successes')";
        let read = read_statistic(&t, read).await;
        assert!(read < 1_000, "{cheaper}: read {read} entries, beside 10,000 queued jobs");
    }
}

/// Enlarges the only flow in the store by 5,000 completed waits, 5,000 open waits, 5,000 received
/// signals and 5,000 children. Half of the children belong to the step `20`.
const LONG_AND_WIDE: &str = "
    SET LOCAL session_replication_role = replica;
    CREATE TEMP TABLE earlier AS SELECT job, n FROM (SELECT job FROM meshwork.steps LIMIT 1) f, generate_series(1, 5000) n;
    INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result, awaits)
        SELECT job, 2, 0, 1, 'a' || n, 'null', NULL FROM earlier UNION ALL SELECT job, 2, 0, 1, 'o' || n, NULL, 'children c' || n FROM earlier;
    INSERT INTO meshwork.mail (job, at_ms, ready_ms, is_read, source, id) SELECT job, 0, 0, true, 'signal s', 'e' || n FROM earlier;
    INSERT INTO meshwork.mail (job, at_ms, source, id, child)
        SELECT job, 0, CASE n % 2 WHEN 0 THEN 'children 20' ELSE 'children c' || n END, n, md5(n::text)::uuid FROM earlier";

#[test_macros::actix]
async fn rows_read_per_signal_wait_or_child_do_not_grow_with_the_size_of_the_flow() {
    for (before, after) in [("SELECT", "SELECT"), ("ANALYZE", "SELECT"), ("SELECT", "ANALYZE")] {
        let t = Subject::postgres().await;
        let (store, [a]) = (&t.store, register(&t.store, ["a"]).await);
        SERVER.ask(&t.database(), before);
        insert(store, &a, vec![NewJob { start: true, ..claimed(1, &a) }]).await;
        for token in [1, 2] {
            // Signals and child outcomes reach the flow while it is snoozed, and then while it
            // runs.
            let (n, flow) = (10 * token, claim(1, token));
            add_child(store, flow, ChildKind::Attached, n).await;
            poll(store, flow, &format!("s{n}"), "signal s").await;
            snooze(store, flow).await;
            if token == 2 {
                SERVER.ask(&t.database(), &format!("{LONG_AND_WIDE}; {after}"));
            }
            assert_eq!(begin(store, &a, 9).await, [claim(n, 1)]);
            finish(store, vec![succeeded(n, 1)]).await;
            ask(store, signal(1, "s", n)).await.unwrap();
            let flow = begin(store, &a, 9).await[0];
            poll(store, flow, &format!("s{n}"), "signal s").await;
            poll(store, flow, &format!("wide{n}"), &format!("children {n}")).await;

            let n = n + 1;
            add_child(store, flow, ChildKind::Attached, n).await;
            let both = async || {
                let child = poll(store, flow, &format!("c{n}"), &format!("children {n}")).await;
                [child, poll(store, flow, &format!("s{n}"), "signal s").await]
            };
            assert_eq!(both().await, [Saved::Waiting(None), Saved::Waiting(None)]);
            begin(store, &a, 9).await;
            finish(store, vec![succeeded(n, 1)]).await;
            ask(store, signal(1, "s", n)).await.unwrap();
            assert_matches!(both().await, [Saved::Answered(_), Saved::Answered(_)]);
        }
        let read = "
            SELECT (sum(seq_tup_read) + sum((
                SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid
            )))::bigint FROM pg_stat_user_tables t WHERE relname IN ('mail', 'steps')";
        let read = read_statistic(&t, read).await;
        let most =
            "SELECT indexrelname, idx_tup_read FROM pg_stat_user_indexes ORDER BY 2 DESC LIMIT 4";
        assert!(read < 200, "{before}, {after}: read {read}: {}", SERVER.ask(&t.database(), most));
    }
}

/// Gives each serial key in [`OTHERS`] an actor state, a timer and a hold.
const OTHER_ACTORS: &str = "
    INSERT INTO meshwork.states SELECT 1, 'default', n, '1' FROM generate_series(1, 20000) n;
    INSERT INTO meshwork.timers SELECT md5(n::text)::uuid, 0, 1, 'default', n FROM generate_series(1, 20000) n;
    INSERT INTO meshwork.holds SELECT md5(n::text)::uuid, 'default', n FROM generate_series(1, 20000) n";
const ALL_READS: &str = "
    SELECT (sum(seq_tup_read) + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes))::bigint FROM pg_stat_user_tables";

#[test_macros::actix]
async fn turns_read_only_their_own_rows_even_with_stale_plans() {
    for (before, after) in [("SELECT", "SELECT"), ("ANALYZE", "SELECT"), ("SELECT", "ANALYZE")] {
        let t = Subject::postgres().await;
        SERVER.ask(&t.database(), before);
        take_every_turn(&t, 0).await;
        SERVER.ask(&t.database(), &format!("{OTHERS}; {OTHER_ACTORS}; {after}"));
        take_every_turn(&t, 100).await;
        let read = read_statistic(&t, ALL_READS).await;
        let most =
            "SELECT indexrelname, idx_tup_read FROM pg_stat_user_indexes ORDER BY 2 DESC LIMIT 4";
        assert!(
            read < 2_000,
            "{before}, {after}: read {read}: {}",
            SERVER.ask(&t.database(), most)
        );
    }
}

/// Opens and closes every kind of turn, with job numbers from `n` on.
async fn take_every_turn(t: &Subject, n: u64) {
    use turn_requests::{answer, calling, claiming, message, timer};

    let (store, [a], key) = (&t.store, register(&t.store, ["a"]).await, &format!("k{n}"));
    let commit = async |turns: Vec<CloseTurn>| {
        let closed = close_all(store, &a, turns).await;
        assert!(closed.iter().all(|it| matches!(it, CloseOutcome::Done { .. })), "{closed:?}");
    };
    for (known, first, count) in [(0, n + 10, 5), (1, n + 20, 5), (2, n + 30, 1)] {
        commit((0..count).map(|at| counting(first + at, &format!("{key}/{at}"), known)).collect())
            .await;
    }
    let jobs = vec![unclaimed(timer(n, key, 5), "a"), unclaimed(timer(n + 1, key, 9), "a")];
    commit(vec![CloseTurn { jobs, ..calling(n + 2, key) }]).await;
    commit(vec![CloseTurn { unread: Some(2), ..calling(n + 3, key) }]).await;
    t.clock.advance(Duration::from_millis(6));
    insert(store, &a, vec![unclaimed(message(n + 4, key), "a"), claimed(n + 5, &a)]).await;
    t.clock.advance(Duration::from_millis(6));
    claim_due(store, &a, 9).await;
    turn_requests::open(store, &a, claiming(key)).await;
    commit(vec![firing(n, n + 6, key)]).await;
    assert_eq!(turn_requests::open(store, &a, claiming(key)).await.followers.len(), 1);
    let (followers, signals) = (vec![(id(n + 4), answer(1))], vec![signal(n + 5, "s", 1)]);
    commit(vec![CloseTurn {
        followers,
        signals,
        deleted_timers: vec![id(n + 1)],
        ..leading(n + 6, 1, key)
    }])
    .await;
}

#[test_macros::actix]
async fn each_actor_call_writes_two_rows() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    for known in 0..10_u64 {
        let turn = |at: u64| counting(100 * known + at, &format!("k{at}"), known as i64);
        close_all(&t.store, &a, (0..100).map(turn)).await;
    }
    let written = "SELECT sum(n_tup_ins + n_tup_upd + n_tup_del)::bigint FROM pg_stat_user_tables";
    assert_eq!(read_statistic(&t, written).await / 100, 20);
}

#[test_macros::actix]
async fn pruning_does_not_repeatedly_scan_retained_actor_messages() {
    let t = Subject::postgres().await;
    let finished = "
        INSERT INTO meshwork.successes (id, seq, stamp, due_ms, token, affinity, handler, priority, state, due_by, tenant, is_message, finished_ms)
        SELECT md5(n::text)::uuid, n, 0, 0, 1, 1, 1, 0, 4, 1, 'default', n > 5000, c.unix_ms - n
        FROM generate_series(1, 25000) n, meshwork.clock() c";
    SERVER.ask(&t.database(), finished);
    let step = || Prune { state: JobState::Succeeded, age: Duration::ZERO, max: PRUNE_MAX };
    while ask(&t.store, step()).await.unwrap() == PRUNE_MAX {}
    let read = read_statistic(&t, ALL_READS).await;
    assert!(read < 60_000, "read {read} entries");
    assert_eq!(SERVER.ask(&t.database(), "SELECT count(*) FROM meshwork.job_states"), "20000");
}

#[test_macros::actix]
async fn requests_do_not_scan_the_rows_of_departed_nodes() {
    let t = Subject::postgres().await;
    let departed = "
        INSERT INTO meshwork.nodes (id, generation, renewed_ms, departed_ms)
        SELECT 'pod-' || n, 1, n, n FROM generate_series(1, 20000) n; ANALYZE meshwork.nodes";
    SERVER.ask(&t.database(), departed);
    do_everything(&t, 0).await;
    ask(&t.store, Leases).await.unwrap();
    ask(&t.store, ListNodes).await.unwrap();
    ask(&t.store, ListCrashed).await.unwrap();
    let read =
        "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'nodes'";
    let read = read_statistic(&t, read).await;
    assert!(read < 5_000, "read {read} rows, beside 20,000 departed nodes");
}

/// Sends every kind of request, using job numbers from `first` up. Leaves no job unfinished.
async fn do_everything(t: &Subject, first: u64) {
    let store = &t.store;
    let [a, b] = register(store, ["a", "b"]).await;
    let [n1, n2, n3, n4, n5, n6, n7, n8] = std::array::from_fn(|at| first + 1 + at as u64);
    let with = |n, terms| unclaimed(JobSpec { terms, ..spec(n) }, "a");
    let after = Prerequisite { job: id(n1), must_succeed: true };
    let after = with(n5, Terms { after: Some([after].into()), ..Terms::default() });
    let late = with(n7, Terms { expires: Some(Due::AtOnce), ..Terms::default() });
    let unique = with(n8, Terms { unique: Some("u".into()), ..Terms::default() });
    let [ahead, behind] = [n3, n4].map(|n| unclaimed(serial(n, "k"), "a"));
    let mine = [n1, n2, n6].map(|n| claimed(n, &a));
    insert(store, &a, [&mine[..], &[ahead, behind, after, late]].concat()).await;
    insert(store, &a, vec![claimed(n1, &a), unique.clone(), unique]).await;
    let (claims, fetch) = (vec![claim(n6, 1)], vec![id(n6)]);
    let moved = ask(store, Transfer { from: a.clone(), to: b.clone(), claims, fetch }).await;
    let claims = vec![moved.unwrap()[0].claim];
    assert_eq!(ask(store, ClaimsOf { owner: b.clone() }).await.unwrap().unstarted, claims);
    assert_eq!(ask(store, Release { owner: b.clone(), claims }).await, Ok(1));
    assert_eq!(start(store, &a, vec![claim(n1, 1), claim(n2, 1)]).await, [true, true]);
    let progress = vec![(claim(n1, 1), Progress::new(1, 2, ""))];
    assert_eq!(ask(store, NoteProgress { progress }).await, Ok(1));
    append_output(store, claim(n1, 1), 1, 1).await;
    let save = SaveStep::new(claim(n1, 1), "s", StepValue::SleepMs(1));
    assert_eq!(ask(store, save).await, Ok(Saved::Stored));
    assert_eq!(ask(store, ReadSteps::all(id(n1))).await.unwrap().len(), 1);
    let again = Disposition::RetryAfter { delay: Duration::ZERO, error: "no".into() };
    let again = FinishedAttempt { claim: claim(n2, 1), disposition: again };
    assert_eq!(finish(store, vec![succeeded(n1, 1), again]).await, [true, true]);
    ask(store, NextDue::of(node("a"))).await.unwrap();
    let next = claim_due(store, &a, 9).await;
    assert_eq!(next.len(), 5, "all but the finished, the expired and the second of the key");
    assert_eq!(start(store, &a, next.iter().map(ClaimedJob::claim).collect()).await, [true; 5]);
    let dead = FinishedAttempt { claim: claim(n3, 1), disposition: Disposition::Dead("no".into()) };
    assert_eq!(finish(store, vec![dead]).await, [true]);
    assert!(ask(store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap().is_some());
    assert_eq!(renew(store, &b).await, Ok(vec![]));
    // Claim eight times, because every eighth claim runs an extra search that keeps jobs from
    // starving.
    for _ in 0..8 {
        claim_due(store, &b, 1).await;
    }
    let chain = vec![id(n3), id(n5)];
    ask(store, Cancel { jobs: vec![id(n5)] }).await.unwrap();
    assert_eq!(ask(store, CheckRetry { jobs: chain.clone() }).await, Ok(vec![]));
    assert_eq!(ask(store, CancelledDependants { jobs: vec![id(n1)], max: 9 }).await, Ok(vec![]));
    assert_eq!(ask(store, RetryJobs { jobs: chain.clone() }).await, Ok(chain.clone()));
    ask(store, ReadWaits { jobs: chain }).await.unwrap();
    let update = JobUpdate::new().priority(1).queue("moved".parse().unwrap());
    let update = UpdateJobs { jobs: vec![id(n5)], update };
    assert_eq!(ask(store, CheckUpdate(update.clone())).await, Ok(vec![(id(n5), Ok(true))]));
    assert_eq!(ask(store, update).await, Ok(vec![id(n5)]));
    ask(store, Unserved { by: vec![], known: vec![handler("other")] }).await.unwrap();
    let enqueue = format!(
        "SELECT meshwork.enqueue('digest', '1', id => '{}', unique_key => 'v', after => ARRAY['{}']::uuid[])",
        id(first),
        id(n2)
    );
    SERVER.ask(&t.database(), &enqueue);
    assert_eq!(renew(store, &b).await, Ok(vec![]));
    let jobs: Vec<_> = (first..=n8).map(id).collect();
    ask(store, Cancel { jobs: jobs.clone() }).await.unwrap();
    assert!(ask(store, Lookup { jobs }).await.unwrap().iter().all(|row| row.state.is_final()));
    for statuses in [vec![], vec![JobStatus::Dead], vec![JobStatus::Running]] {
        let mut query = JobQuery::default();
        query.statuses = statuses;
        ask(store, Walk::new(query, None).scan(9).unwrap()).await.unwrap();
    }
    let mut query = JobQuery::default();
    query.node = Some(node("b"));
    for source in SearchIndex::ALL {
        let scan = Walk::new(query.clone(), None).scan(9).unwrap();
        ask(store, Scan { from: IndexPosition::start(source), rows: 9, ..scan }).await.unwrap();
    }
    ask(store, ReadHorizon).await.unwrap();
    ask(store, Describe::Prerequisites { of: id(n5), max: 9 }).await.unwrap();
    ask(store, Describe::Dependants { of: id(n1), max: 9 }).await.unwrap();
    ask(store, RunNow { jobs: vec![id(n4)], only_halted: false }).await.unwrap();
    ask(store, CancelUnstarted { jobs: vec![id(n4)] }).await.unwrap();
    assert_eq!(ask(store, Delete { jobs: vec![id(n4)] }).await, Ok(vec![id(n4)]));
    assert!(ask(store, ReadJob { job: id(n2) }).await.unwrap().is_some());
    ask(store, ReadPrerequisites { job: id(n5), from: 0, max: 9 }).await.unwrap();
    let old = Prune { state: JobState::Succeeded, age: Duration::ZERO, max: 9 };
    assert!(ask(store, old).await.unwrap() > 0);
}

#[test_macros::actix]
async fn job_without_options_stays_out_of_the_partial_indexes() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a), unclaimed(spec(2), "a")]).await;
    SERVER.ask(&t.database(), "SELECT meshwork.enqueue('digest', '1')");
    let asking = "
        SELECT count(*), count(expires_by), count(expires_ms), count(unique_key), count(serial_key)
        FROM meshwork.job_states";
    assert_eq!(SERVER.ask(&t.database(), asking), "3|0|0|0|0");
}

/// Starting a job changes no indexed column, so the server can use a heap-only tuple (HOT) update.
#[test_macros::actix]
async fn starting_a_job_writes_no_index_entry() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (0..1_000).map(|n| claimed(n, &a)).collect()).await;
    // Start only every eighth job. A table page has room for new versions of a quarter of its rows.
    // More versions fit only after the old versions are no longer needed by any snapshot.
    let claims = (0..1_000).step_by(8).map(|n| claim(n, 1)).collect();
    assert_eq!(start(&t.store, &a, claims).await, [true; 125]);
    let hot = "SELECT n_tup_hot_upd FROM pg_stat_user_tables WHERE relname = 'job_states'";
    assert_eq!(read_statistic(&t, hot).await, 125);
}

/// While an old snapshot is open, the dead index entries of claimed jobs remain in front of the due
/// jobs. If every claim scanned from the start of the index, it would read 230 entries per job.
#[test_macros::actix]
async fn claims_skip_dead_index_entries_kept_by_an_old_snapshot() {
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
    t.clock.advance(Duration::from_secs(1));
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
    let met = read_statistic(&t, met).await.unsigned_abs() / JOBS;
    assert!(met < 100, "{met} entries a job");
}

/// An old snapshot also keeps dead entries in the indexes of scheduled, expiring and unsettled
/// jobs. Polls of a mostly empty queue must skip those entries.
#[test_macros::actix]
async fn polls_skip_dead_index_entries_kept_by_an_old_snapshot() {
    const JOBS: u64 = 20_000;
    const POLLS: u64 = 200;
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let user = client(&t).await;
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 FROM meshwork.store";
    user.batch_execute(begin).await.unwrap();
    for round in 0..20 {
        let terms = Terms { expires: Some(Due::After { ms: 900 }), ..Terms::default() };
        let job = |n| JobSpec { due: Due::After { ms: 1 }, terms: terms.clone(), ..spec(n) };
        let jobs = (round * JOBS / 20..(round + 1) * JOBS / 20).map(|n| unclaimed(job(n), "a"));
        insert(&t.store, &a, jobs.collect()).await;
        t.clock.advance(Duration::from_millis(1));
        let claims: Vec<_> =
            claim_due(&t.store, &a, 1_000).await.iter().map(ClaimedJob::claim).collect();
        let ended =
            claims.iter().map(|it| FinishedAttempt { claim: *it, ..succeeded(0, 0) }).collect();
        assert_eq!(start(&t.store, &a, claims).await, [true; 1_000]);
        finish(&t.store, ended).await;
        t.clock.advance(Duration::from_secs(1));
    }
    for _ in 0..POLLS {
        assert_eq!(claim_due(&t.store, &a, 9).await, []);
        assert_eq!(ask(&t.store, NextDue::of(node("a"))).await, Ok(Upcoming::default()));
    }
    drop(user);
    let read = "
        SELECT sum(idx_tup_read)::bigint FROM pg_stat_user_indexes
        WHERE indexrelname IN ('due', 'due_of', 'later', 'expiring')";
    let scans = read_statistic(&t, read).await.unsigned_abs() / JOBS;
    assert!(scans < POLLS, "all entries were read {scans} times; without floors, 7 times per poll");
}

#[test_macros::actix]
async fn skipping_dead_index_entries_does_not_hide_the_next_job_of_a_serial_key() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let user = client(&t).await;
    user.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 FROM meshwork.store")
        .await
        .unwrap();
    insert(&t.store, &a, (100..4_000).map(|n| unclaimed(spec(n), "a")).collect()).await;
    while !claim_due(&t.store, &a, 1_000).await.is_empty() {}
    let terms = Terms { serial: Some("s".into()), ..Terms::default() };
    let job = |n| NewJob {
        claim: true,
        start: true,
        ..unclaimed(JobSpec { terms: terms.clone(), ..spec(n) }, "a")
    };
    insert(&t.store, &a, (0..21).map(job).collect()).await;
    start(&t.store, &a, vec![claim(0, 1)]).await;
    t.clock.advance(Duration::from_secs(1));
    for n in 0..20 {
        let next = ClaimDue { owner: a.clone(), max: 9, start: 9, except: Default::default() };
        let claimed = if n % 2 == 0 {
            let both = FinishAndClaim(Finish::new(vec![succeeded(n, 1)]), ClaimAndReport(next));
            ask(&t.store, both).await.unwrap().1.unwrap().jobs
        } else {
            let turn =
                CommitSerialChunk { leader: Some((claim(n, 1), "1".into())), ..Default::default() };
            ask(&t.store, turn).await.unwrap();
            ask(&t.store, next).await.unwrap()
        };
        assert_eq!(claimed.iter().map(ClaimedJob::claim).collect::<Vec<_>>(), [claim(n + 1, 1)]);
    }
}

#[test_macros::actix]
async fn claim_does_not_probe_each_queue_separately() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let terms = |n| Terms { queue: Some(format!("q{n}").parse().unwrap()), ..Terms::default() };
    let jobs = (0..3_000).map(|n| unclaimed(JobSpec { terms: terms(n), ..spec(n) }, "a"));
    insert(&t.store, &a, jobs.collect()).await;
    let claimed = claim_due(&t.store, &a, 32).await;
    assert!(claimed.iter().map(|job| job.spec.id).eq((0..32).map(id)), "oldest first");
    let probes = "
        SELECT sum(idx_scan)::bigint FROM pg_stat_user_indexes WHERE indexrelname IN ('due', 'due_of', 'later')";
    let probes = read_statistic(&t, probes).await;
    assert!(probes < 100, "{probes} index probes");
}

#[test_macros::actix]
async fn concurrent_requests_share_one_round_trip() {
    let database = database(&SERVER);
    let proxy = Proxy::start(SERVER.port()).await;
    let store = open_batching(PostgresOptions::new(&proxy.url(&database)).unwrap()).await;
    let [a] = register(&store, ["a"]).await;
    let running = NewJob { start: true, ..claimed(1, &a) };
    insert(&store, &a, vec![running, claimed(2, &a), unclaimed(spec(3), "a")]).await;
    let before = proxy.requests();
    let (inserted, started, ended, next) = join4(
        insert(&store, &a, vec![claimed(4, &a)]),
        start(&store, &a, vec![claim(2, 1)]),
        finish(&store, vec![succeeded(1, 1)]),
        claim_due(&store, &a, 9),
    )
    .await;
    assert_eq!((inserted.len(), started, ended), (1, vec![true], vec![true]));
    assert_eq!(brief(&next), [(id(3), 1, 1)]);
    assert_eq!(proxy.requests() - before, 1);
}

#[test_macros::actix]
async fn empty_claim_takes_no_lock_and_writes_no_wal() {
    let server = Server::start(false);
    server.set(&[("autovacuum", "off")]);
    let store = open(&server.url("postgres")).await;
    let [a] = register(&store, ["a"]).await;
    claim_due(&store, &a, 9).await;
    let (reaper, connection) =
        tokio_postgres::connect(&server.url("postgres"), tokio_postgres::NoTls).await.unwrap();
    actix_rt::spawn(connection);
    reaper.batch_execute("BEGIN; SELECT meshwork.lock_lease('a', true)").await.unwrap();
    // A transaction gets its id when it first writes or locks a row.
    let next_id = || server.ask("postgres", "SELECT txid_snapshot_xmax(txid_current_snapshot())");
    let before = next_id();
    for _ in 0..20 {
        assert_eq!(claim_due(&store, &a, 9).await, []);
    }
    assert_eq!(next_id(), before);
}

#[test_macros::actix]
async fn node_uses_three_connections_and_opens_a_fourth_for_actor_turns() {
    let database = database(&SERVER);
    let store = open(&SERVER.url(&database)).await;
    let [a] = register(&store, ["a"]).await;
    for size in [1, 1_000] {
        insert(&store, &a, (size..2 * size).map(|n| unclaimed(spec(n), "a")).collect()).await;
    }
    join_all((0..20).map(|_| ask(&store, CountJobs))).await;
    join_all((0..20).map(|n| ask(&store, Lookup { jobs: vec![id(n)] }))).await;
    let open = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE datname = '{database}' AND backend_type = 'client backend'"
    );
    assert_eq!(SERVER.ask("postgres", &open), "3");
    turn_requests::open(&store, &a, turn_requests::reading("k")).await;
    assert_eq!(SERVER.ask("postgres", &open), "4");
}

#[test_macros::actix]
async fn sql_enqueues_batch_their_notifications_and_respect_node_affinity() {
    let database = database(&SERVER);
    let (store, mut notices) = open_for_node(&SERVER.url(&database), "a").await;
    let [a, _] = register(&store, ["a", "b"]).await;
    while notices.next().await != Some(Notice::Listening(true)) {}

    let enqueue = "SELECT meshwork.enqueue('digest', '1', node => 'b', priority => 4)";
    let commits = format!("BEGIN; {enqueue}; COMMIT;").repeat(200);
    // Read the server's clock to find out how many announcement windows the commits span.
    let now = "SELECT meshwork.server_ms();";
    let lines = SERVER.ask(&database, &format!("{now} {commits} NOTIFY meshwork, 'a 0 0'; {now}"));
    let times: Vec<u64> = lines.lines().filter_map(|line| line.parse().ok()).collect();
    let mut announced = 0;
    while let Some(Notice::Announced { node: named, nudge, .. }) = notices.next().await {
        assert_eq!((named, nudge), (Some(node("b")), Nudge::now(4)));
        announced += 1;
    }
    // Older versions of psql print only the last result.
    let windows = if let [first, last] = times[..] { (last - first) / 100 + 1 } else { 100 };
    // At most four announcements fit into the time of a window, or five if they begin a burst.
    assert!((1..=4 * windows + 1).contains(&announced), "{announced} in {windows} windows");

    // Make the jobs look newly enqueued, so that a claim just after an announcement leaves them to
    // their affinity node.
    let fresh =
        "UPDATE meshwork.job_states SET due_ms = due_ms + 3600000; NOTIFY meshwork, 'b 4 0 1'";
    SERVER.ask(&database, fresh);
    for _ in 0..200 {
        notices.next().await;
        if claim_due(&store, &a, 1).await.is_empty() {
            assert_eq!(notices.next().await, Some(Notice::For(node("b"), Nudge::now(4))));
            return;
        }
        // The announcement window ended before the claim on this slow machine, so announce again.
        SERVER.ask(&database, "NOTIFY meshwork, 'b 4 0 1'");
    }
    panic!("every claim took a job of the other node");
}

#[test_macros::actix]
async fn sql_enqueues_open_a_window_only_in_quick_succession() {
    let database = database(&SERVER);
    let (store, mut notices) = open_for_node(&SERVER.url(&database), "a").await;
    register(&store, ["a"]).await;
    while notices.next().await != Some(Notice::Listening(true)) {}
    let alone = "BEGIN; SELECT meshwork.enqueue('digest', '1'); COMMIT; SELECT pg_sleep(0.03);";
    let burst =
        "BEGIN; SELECT meshwork.enqueue('digest', '1') FROM generate_series(1, 500); COMMIT;";
    SERVER.ask(&database, &format!("{} {burst} NOTIFY meshwork, 'a 0 0'", alone.repeat(5)));
    let mut windows = Vec::new();
    while let Some(Notice::Announced { opens_window, .. }) = notices.next().await {
        windows.push(opens_window);
    }
    assert!(windows.starts_with(&[false; 6]) && windows.contains(&true), "{windows:?}");
}

#[test_macros::actix]
async fn rows_read_for_a_suspended_flow_grow_linearly_with_its_number_of_children() {
    let mut rows = Vec::new();
    for width in [25, 100] {
        let t = Subject::postgres().await;
        let (store, mut known) = (&t.store, KnownFlow::default());
        let [a] = register(store, ["a"]).await;
        insert(store, &a, vec![NewJob { start: true, ..claimed(1, &a) }]).await;
        let (mut held, children) = (claim(1, 1), 2..2 + width);
        for n in children.clone() {
            add_child(store, held, ChildKind::Attached, n).await;
            poll(store, held, &format!("w{n}"), &format!("children {n}")).await;
        }
        begin(store, &a, 100).await;
        for n in children {
            snooze(store, held).await;
            finish(store, vec![succeeded(n, 1)]).await;
            held = begin(store, &a, 1).await[0];
            assert!(known.update(held.token, ask(store, known.request(id(1))).await.unwrap()));
            for step in known
                .flow
                .steps
                .iter()
                .filter(|it| it.result.is_none() && !known.quiet.contains(&it.name))
            {
                poll(store, held, &step.name, &step.awaits[0]).await;
            }
        }
        let touched = "
            SELECT sum(seq_tup_read + idx_tup_fetch + n_tup_upd)::bigint FROM pg_stat_user_tables
            WHERE relname IN ('steps', 'mail')";
        rows.push(read_statistic(&t, touched).await);
    }
    assert!(rows[1] <= rows[0] * 9 / 2, "{rows:?}");
}
