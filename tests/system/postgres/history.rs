//! Tests that succeeded jobs move out of the way of unfinished ones, and that nothing is lost by it.

use std::time::Duration;

use futures_util::future::join;
use meshwork_actors::store::postgres::{PostgresOptions, migrate};
use meshwork_protocol::job::{Disposition, JobState};
use meshwork_protocol::store::*;
use meshwork_test_support::stores::*;
use meshwork_test_support::wait::eventually;

use super::costs::read_statistic;
use super::fixtures::*;

const TABLES: &str =
    "SELECT tableoid::regclass, state, count(*) FROM meshwork.job_states GROUP BY 1, 2 ORDER BY 2";

async fn start_job(t: &Subject, n: u64) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![NewJob { start: true, ..claimed(n, &a) }]).await;
}

#[test_macros::actix]
async fn only_successes_leave_the_table_of_unfinished_jobs() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=4).map(|n| NewJob { start: true, ..claimed(n, &a) }).collect()).await;
    finish(&t.store, vec![succeeded(1, 1)]).await;
    let dead = FinishedAttempt { claim: claim(3, 1), disposition: Disposition::Dead("no".into()) };
    let ended = vec![succeeded(2, 1), dead, succeeded(3, 1)];
    assert_eq!(finish(&t.store, ended).await, [true, true, false]);
    assert_eq!(
        SERVER.ask(&t.database(), TABLES),
        "meshwork.job_states|2|1\nmeshwork.successes|4|2\nmeshwork.job_states|6|1"
    );
}

/// The statements that move a row list its columns, and would silently drop a new one.
#[test_macros::actix]
async fn success_keeps_every_column_that_it_does_not_set() {
    let t = Subject::postgres().await;
    start_job(&t, 1).await;
    let fill = "
        SELECT 'UPDATE meshwork.job_states SET ' || string_agg(format('%I = coalesce(%1$I, %L)', attname,
            CASE atttypid WHEN 'uuid'::regtype THEN gen_random_uuid()::text ELSE '1' END), ', ')
        FROM pg_attribute WHERE attrelid = 'meshwork.job_states'::regclass AND attnum > 0 AND NOT attisdropped AND attidentity = ''";
    SERVER.ask(&t.database(), &SERVER.ask(&t.database(), fill));
    SERVER.ask(&t.database(), "UPDATE meshwork.job_states SET crashes = 1, lapses = 1, strikes = 1, has_key = true, cancelled = true, awaited = true");
    let row = "
        SELECT to_jsonb(s) - '{state, result, finished_ms, error, postponement, claimed_in}'::text[] FROM meshwork.job_states s";
    let before = SERVER.ask(&t.database(), row);
    SERVER.ask(&t.database(), &format!("SELECT meshwork.finish('{}', 1, '2')", id(1)));
    assert_eq!(SERVER.ask(&t.database(), TABLES), "meshwork.successes|4|1");
    assert_eq!(SERVER.ask(&t.database(), row), before);
}

/// `enqueue` waits for the row that the first statement is moving, and then finds no conflict. A node
/// sees the job's row in `jobs`, and does not wait.
#[test_macros::actix]
async fn id_stays_taken_while_its_job_succeeds() {
    let t = Subject::postgres().await;
    let (finisher, other) = (client(&t).await, client(&t).await);
    let [b] = register(&t.store, ["b"]).await;
    for (n, level) in [(1, "READ COMMITTED"), (2, "REPEATABLE READ")] {
        start_job(&t, n).await;
        let moved = format!(
            "BEGIN; SELECT meshwork.finish('{}', 1, '7'); SET LOCAL idle_in_transaction_session_timeout = 0",
            id(n)
        );
        finisher.batch_execute(&moved).await.unwrap();
        let again = insert(&t.store, &b, vec![unclaimed(spec(n), "b")]).await;
        assert_eq!(again, [Inserted::Duplicate]);
        let repeat = async {
            let enqueue = format!(
                "SELECT meshwork.enqueue('digest', '1', id => '{}', checks_id => false)",
                id(n)
            );
            other
                .batch_execute(&format!("BEGIN ISOLATION LEVEL {level}; {enqueue}; COMMIT"))
                .await
                .unwrap();
        };
        let commit = async {
            let waits = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'";
            eventually("the repeat waits", async || SERVER.ask(&t.database(), waits) == "1").await;
            finisher.batch_execute("COMMIT").await.unwrap();
        };
        join(repeat, commit).await;
        assert_eq!(SERVER.ask(&t.database(), TABLES), format!("meshwork.successes|4|{n}"));
    }
}

#[test_macros::actix]
async fn repeating_the_id_of_a_success_blocks_nobody() {
    let t = Subject::postgres().await;
    start_job(&t, 1).await;
    finish(&t.store, vec![succeeded(1, 1)]).await;
    let enqueue = format!(
        "BEGIN; SET LOCAL lock_timeout = 100; SELECT meshwork.enqueue('digest', '1', id => '{}', unique_key => 'k', checks_id => false)",
        id(1)
    );
    let open = [client(&t).await, client(&t).await];
    for app in &open {
        app.batch_execute(&enqueue).await.unwrap();
    }
    assert_eq!(state(&t.store, 1).await, JobState::Succeeded);
}

#[test_macros::actix]
async fn migration_reads_no_success_and_keeps_every_job() {
    let name = released_database(&SERVER, 5);
    let history = "
        INSERT INTO meshwork.job_states (id, stamp, due_ms, token, affinity, handler, priority, state, due_by, tenant, finished_ms)
        SELECT md5(n::text)::uuid, 0, 0, 1, 1, 1, 0, 4, 1, 'default', n FROM generate_series(1, 50000) n; ANALYZE";
    SERVER.ask(&name, history);
    let states = "SELECT state, count(*), sum(seq), sum(token) FROM meshwork.job_states GROUP BY 1 ORDER BY 1";
    let (before, table) = (
        SERVER.ask(&name, states),
        SERVER.ask(&name, "SELECT 'meshwork.job_states'::regclass::oid"),
    );
    // The server reports a session's statistics when the session ends.
    let reads = async || {
        let others = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()";
        eventually("all sessions have ended", async || SERVER.ask(&name, others) == "0").await;
        let read = format!(
            "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relid = {table}"
        );
        SERVER.ask(&name, &read).parse::<u64>().unwrap()
    };
    let earlier = reads().await;
    migrate(&PostgresOptions::new(&SERVER.url(&name)).unwrap()).await.unwrap();
    let read = reads().await - earlier;
    assert!(read < 1_000, "read {read} rows");
    assert_eq!(SERVER.ask(&name, states), before);
    let misplaced = "SELECT count(*) FROM meshwork.job_states WHERE (state = 4) <> (tableoid = 'meshwork.successes'::regclass)";
    assert_eq!(SERVER.ask(&name, misplaced), "0");
    SERVER.ask(&name, "SELECT meshwork.enqueue('digest', '1')");
    assert_eq!(
        SERVER.ask(&name, "SELECT count(*) - count(DISTINCT seq) FROM meshwork.job_states"),
        "0"
    );
}

#[test_macros::actix]
async fn node_vacuums_away_the_dead_entries_that_slow_its_claims() {
    let t = Subject::postgres().await;
    let (store, _notices) = open_for_node(&SERVER.url(&t.database()), "a").await;
    let [a] = register(&store, ["a"]).await;
    let churn = "
        ALTER TABLE meshwork.job_states SET (autovacuum_enabled = false);
        INSERT INTO meshwork.job_states (id, stamp, due_ms, token, affinity, handler, priority, state, due_by, tenant)
        SELECT md5(n::text)::uuid, 0, n, 0, 1, h.seq, 0, 1, 1, 'default' FROM generate_series(1, 60000) n, meshwork.handlers h
        WHERE h.name = 'digest';
        DELETE FROM meshwork.job_states";
    SERVER.ask(&t.database(), churn);
    let vacuums = "SELECT relname, vacuum_count FROM pg_stat_user_tables WHERE vacuum_count > 0";
    eventually("the node has vacuumed", async || {
        assert_eq!(claim_due(&store, &a, 9).await, []);
        actix_rt::time::sleep(Duration::from_millis(200)).await;
        SERVER.ask(&t.database(), vacuums) == "job_states|1"
    })
    .await;
}

#[test_macros::actix]
async fn claim_costs_as_few_statements_with_many_priorities_as_with_one() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let job = |n: u64| meshwork_protocol::job::JobSpec { priority: n as i16, ..spec(n) };
    insert(&t.store, &a, (0..3_000).map(|n| unclaimed(job(n), "a")).collect()).await;
    let claimed = claim_due(&t.store, &a, 256).await;
    assert!(claimed.iter().map(|job| job.spec.id).eq((2_744..3_000).rev().map(id)));
    let probes = "SELECT sum(idx_scan)::bigint FROM pg_stat_user_indexes WHERE indexrelname IN ('due', 'due_of')";
    let probes = read_statistic(&t, probes).await;
    assert!(probes < 12, "{probes} index probes");
}
