//! Tests mesh-wide limits beside an old snapshot, which keeps the index entries of finished jobs.

use std::time::Duration;

use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::{Due, JobSpec};
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::store::*;
use meshwork_test_support::stores::*;
use meshwork_test_support::wait::eventually;

use super::costs::read_statistic;
use super::fixtures::*;
use super::limits::{claim_started, insert_all, limited, set_limit, succeed};

const HISTORY: i64 = 12_000;
const JOBS: u64 = 120;

/// Begins a transaction that has both a snapshot and an id, and leaves behind it the index entries
/// of [`HISTORY`] jobs like those of [`mixed`], which were parked singly and then claimed.
async fn old_snapshot(t: &Subject) -> tokio_postgres::Client {
    let report = client(t).await;
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_current_xact_id()";
    report.batch_execute(begin).await.unwrap();
    // The open transactions of other tests compete for the spans, so the history gets a wide gap.
    let history = format!(
        "DO $$ BEGIN FOR skipped IN 1..20000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP;
        INSERT INTO meshwork.job_states (id, due_ms, token, affinity, handler, priority, state, due_by, tenant, limit_key)
        SELECT md5(n::text)::uuid, 10, 0, 1, h.seq, n % 2, 0, 9, 't' || n % 3, 'hot'
        FROM generate_series(1, {HISTORY}) n, meshwork.handlers h WHERE h.name = 'digest';
        UPDATE meshwork.job_states SET state = 2, due_by = 1, owner = (SELECT seq FROM meshwork.nodes WHERE id = 'a') WHERE due_ms = 10;
        DELETE FROM meshwork.job_states WHERE due_ms = 10;
        INSERT INTO meshwork.limit_wakes (key, lane, rules)
        SELECT 'hot', h.seq, n % 2 FROM generate_series(1, {HISTORY}) n, meshwork.handlers h WHERE h.name = 'digest';
        DELETE FROM meshwork.limit_wakes; END $$"
    );
    SERVER.ask(&t.database(), &history);
    skip_transactions(t);
    report
}

/// Runs enough transactions to leave a gap between the spans of claimed jobs.
fn skip_transactions(t: &Subject) {
    let run =
        "DO $$ BEGIN FOR n IN 1..200 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$";
    SERVER.ask(&t.database(), run);
}

fn mixed(n: u64) -> JobSpec {
    let tenant = Tenant::new(format!("t{}", n % 3)).unwrap();
    JobSpec { tenant, priority: (n % 2) as i16, ..limited(n, "hot") }
}

fn targets() -> [LimitTarget; 4] {
    [LimitTarget::key, LimitTarget::tenant, LimitTarget::queue, LimitTarget::handler]
        .map(|target| target("*"))
}

#[test_macros::actix]
async fn limits_skip_dead_index_entries_kept_by_an_old_snapshot() {
    let concurrency = Limit::new().concurrency(2);
    let rate = (LimitTarget::key("*"), concurrency.rate(100_000, Duration::from_secs(1)));
    for (target, limit) in targets().map(|it| (it, concurrency)).into_iter().chain([rate]) {
        let t = Subject::postgres().await;
        let [a] = register(&t.store, ["a"]).await;
        set_limit(&t.store, target.clone(), limit).await;
        // This job runs throughout.
        insert_all(&t.store, &a, [mixed(JOBS)]).await;
        assert_eq!(claim_started(&t.store, &a, 1, 1).await.len(), 1);
        skip_transactions(&t);
        let report = old_snapshot(&t).await;
        insert_all(&t.store, &a, (0..JOBS).map(mixed)).await;
        t.clock.advance(Duration::from_secs(1));
        let mut done = 0;
        while done < JOBS {
            let jobs = claim_started(&t.store, &a, 1, 1).await;
            assert_eq!(jobs.len(), 1, "{target:?}: after {done} jobs");
            ask(&t.store, NextDue::of(node("a"))).await.unwrap();
            succeed(&t.store, &jobs).await;
            done += 1;
        }
        drop(report);
        read_statistic(&t, "SELECT 0::bigint").await;
        // The first claim reads the history once for each of its probes, and so does the first of
        // each period of floors. If one probe of every claim did, that would add `JOBS / 2` or more.
        for (indexes, most) in [("held%", 12), ("%wakes%", JOBS / 3), ("parked", JOBS / 2)] {
            let read = format!(
                "SELECT sum(idx_tup_read)::bigint / {HISTORY} FROM pg_stat_user_indexes WHERE indexrelname LIKE '{indexes}'"
            );
            let times: u64 = SERVER.ask(&t.database(), &read).parse().unwrap();
            assert!(times < most, "{target:?}: {indexes} was read {times} times");
        }
    }
}

/// The jobs are claimed in more groups than there are spans, and in each way that claims a job.
#[test_macros::actix]
async fn old_and_late_claims_count_against_a_limit() {
    for target in targets() {
        let t = Subject::postgres().await;
        let [a] = register(&t.store, ["a"]).await;
        set_limit(&t.store, target.clone(), Limit::new().concurrency(20)).await;
        let job = |n| limited(n, "hot");
        let narrow = async || {
            skip_transactions(&t);
            assert_eq!(claim_due(&t.store, &a, 9).await, []);
        };

        // These two are stored long before they are claimed.
        let later = |n| JobSpec { due: Due::After { ms: n }, ..job(n) };
        insert_all(&t.store, &a, [later(1_000), later(1_000_000)]).await;
        let stalled = client(&t).await;
        let claim = format!(
            "BEGIN; UPDATE meshwork.job_states SET state = 2, claimed_in = DEFAULT,
                owner = (SELECT seq FROM meshwork.nodes WHERE id = 'a') WHERE id = '{}'",
            id(1_000_000)
        );
        stalled.batch_execute(&claim).await.unwrap();
        for n in 0..6 {
            let mut spec = job(n);
            spec.terms.serial = (n % 2 == 0).then(|| n.to_string().into());
            insert(&t.store, &a, vec![NewJob { spec: spec.into(), ..claimed(n, &a) }]).await;
            narrow().await;
        }
        t.clock.advance(Duration::from_secs(1));
        assert_eq!(claim_due(&t.store, &a, 9).await.len(), 1);
        narrow().await;
        stalled.batch_execute("COMMIT").await.unwrap();
        narrow().await;

        insert_all(&t.store, &a, (100..130).map(job)).await;
        assert_eq!(claim_due(&t.store, &a, 99).await.len(), 12, "{target:?}");
        narrow().await;
    }
}

#[test_macros::actix]
async fn job_that_a_long_transaction_has_parked_starts_after_the_commit() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t.store, "hot", Limit::new().concurrency(1)).await;
    insert_all(&t.store, &a, (0..5).map(|n| limited(n, "hot"))).await;
    let app = client(&t).await;
    let enqueue = "BEGIN; SELECT meshwork.enqueue('digest', '1', limit_key => 'hot')";
    app.batch_execute(enqueue).await.unwrap();
    for due in [1, 1, 1, 1, 1, 0] {
        skip_transactions(&t);
        let jobs = claim_started(&t.store, &a, 9, 9).await;
        assert_eq!(jobs.len(), due);
        succeed(&t.store, &jobs).await;
    }
    app.batch_execute("COMMIT").await.unwrap();
    assert_eq!(SERVER.ask(&t.database(), "SELECT due_by FROM ONLY meshwork.job_states"), "9");
    assert_eq!(claim_due(&t.store, &a, 9).await.len(), 1);
}

#[test_macros::actix]
async fn job_that_is_parked_below_a_floor_still_starts() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t.store, "hot", Limit::new().concurrency(1)).await;
    let _report = old_snapshot(&t).await;
    insert_all(&t.store, &a, (0..30).map(mixed)).await;
    t.clock.advance(Duration::from_secs(1));
    let run = async || succeed(&t.store, &claim_started(&t.store, &a, 1, 1).await).await;
    for _ in 0..24 {
        run().await;
    }
    SERVER.ask(&t.database(), "UPDATE ONLY meshwork.job_states SET due_ms = 5");
    let left = "SELECT (SELECT count(*) FROM ONLY meshwork.job_states), count(*) FROM meshwork.limit_wakes";
    eventually("the jobs and their wake are gone", async || {
        run().await;
        SERVER.ask(&t.database(), left) == "0|0"
    })
    .await;
}
