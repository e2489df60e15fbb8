//! Tests the server-side cost of a census, and the privileges that it needs.

use meshwork_actors::store::census::take_census;
use meshwork_protocol::overview::count::CensusBudget;
use meshwork_protocol::store::{ListLimits, ListNodes, WasQueueUsed};
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::stores::*;
use meshwork_test_support::wait::eventually;
use serde_json::Value;

use super::costs::read_statistic;
use super::fixtures::client;

/// Inserts 5,000 jobs in each of four states: queued, retrying, dead and succeeded.
const JOBS: &str = "
    INSERT INTO meshwork.handlers (name) VALUES ('other');
    INSERT INTO meshwork.jobs (id, handler, arguments, tenant, priority, max_attempts, pinned, origin, enqueued_ms)
        SELECT md5(n::text)::uuid, 'other', '1', 'default', 0, 1, false, 'a', 0 FROM generate_series(0, 19999) n;
    INSERT INTO meshwork.job_states (id, due_ms, token, affinity, handler, priority, state, due_by, tenant, finished_ms)
        SELECT md5(n::text)::uuid, 9000000000000, 1, 1, h.seq, 0, (ARRAY[1, 5, 6, 4])[n / 5000 + 1], 1, 'default',
            CASE WHEN n >= 10000 THEN n END
        FROM generate_series(0, 19999) n, meshwork.handlers h WHERE h.name = 'other'";

#[test_macros::actix]
async fn census_stays_within_its_read_budget_with_or_without_statistics() {
    for statistics in ["SELECT", "ANALYZE"] {
        let t = Subject::postgres().await;
        SERVER.ask(&t.database(), &format!("{JOBS}; {statistics}"));
        let budget = CensusBudget { range: 500, total: 5_000, samples: 400, arrivals: 100 };
        let totals = take_census(&t.store, budget, &[], &[]).await.unwrap().totals;
        for jobs in [totals.due, totals.retrying, totals.dead] {
            assert!(jobs.abs_diff(5_000) < 250, "{totals:?}");
        }
        let read = "
            SELECT (sum(seq_tup_read) + sum((
                SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid
            )))::bigint FROM pg_stat_user_tables t WHERE relname IN ('jobs', 'job_states')";
        let read = read_statistic(&t, read).await;
        assert!(read < 3_000, "after {statistics}, {read} rows and entries were read");
    }
}

#[test_macros::actix]
async fn listing_the_nodes_does_not_wait_for_a_slow_read() {
    let t = Subject::postgres().await;
    register(&t.store, ["a"]).await;
    let holder = client(&t).await;
    holder.batch_execute("BEGIN; LOCK meshwork.limits").await.unwrap();
    let list = async {
        let waits =
            "SELECT FROM pg_locks WHERE relation = 'meshwork.limits'::regclass AND NOT granted";
        eventually("the read waits", async || !holder.query(waits, &[]).await.unwrap().is_empty())
            .await;
        let nodes = ask(&t.store, ListNodes).await.unwrap();
        holder.batch_execute("COMMIT").await.unwrap();
        nodes.len()
    };
    let (limits, nodes) = tokio::join!(ask(&t.store, ListLimits { waiting_max: None }), list);
    assert_eq!((limits.unwrap().len(), nodes), (0, 1));
}

#[test_macros::actix]
async fn census_counts_jobs_enqueued_through_sql_before_they_are_assigned_a_lane() {
    let t = Subject::postgres().await;
    register(&t.store, ["a"]).await;
    SERVER.ask(
        &t.database(),
        "SELECT meshwork.enqueue('resize', '{}', queue => 'images') FROM generate_series(1, 60);
         SELECT meshwork.enqueue('resize', '{}', queue => 'later', delay => '1 hour')",
    );
    for (queue, was_used) in [("images", true), ("later", true), ("typo", false)] {
        let asked = WasQueueUsed { queue: queue.parse().unwrap() };
        assert_eq!(ask(&t.store, asked).await, Ok(was_used), "{queue}");
    }
    let sampling = CensusBudget { range: 20, ..CensusBudget::default() };
    for (budget, jobs) in [(CensusBudget::default(), "60"), (sampling, "about 60")] {
        let found = take_census(&t.store, budget, &[], &[]).await.unwrap();
        assert_eq!(
            found.attention[0].message,
            format!("No node can run {jobs} jobs in queue images: no node has the handler resize.")
        );
    }
}

#[test]
fn read_only_role_can_count_the_jobs_of_each_queue_before_any_node_has_run() {
    let (server, dir) = (Server::start(false), ShellDir::new());
    dir.run(0, &format!("meshwork migrate --db '{}'", server.url("postgres")));
    server.ask(
        "postgres",
        "SELECT meshwork.enqueue('resize', '{}', queue => 'images') FROM generate_series(1, 3);
         CREATE ROLE reader LOGIN; ALTER ROLE reader SET default_transaction_read_only = on;
         GRANT USAGE ON SCHEMA meshwork TO reader; GRANT SELECT ON ALL TABLES IN SCHEMA meshwork TO reader;
         REVOKE SELECT ON pg_stat_activity FROM PUBLIC",
    );
    let url = format!("postgres://reader@127.0.0.1:{}/postgres", server.port());
    let said = dir.run(0, &format!("meshwork queues --json --db '{url}'"));
    let line: Value = serde_json::from_str(&said).unwrap();
    assert_eq!(line["queue"], "images");
    assert_eq!([&line["waiting"], &line["due"]], [3, 3]);
}
