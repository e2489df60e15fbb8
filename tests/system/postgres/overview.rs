//! Tests what a census costs the server, and what it needs of its role.

use meshwork_actors::store::census::take_census;
use meshwork_protocol::overview::count::Budget;
use meshwork_test_support::cli::place::Place;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::stores::*;
use serde_json::Value;

use super::costs::counted;

/// 5,000 jobs each that are queued, retrying, dead and succeeded.
const JOBS: &str = "
    INSERT INTO meshwork.handlers (name) VALUES ('other');
    INSERT INTO meshwork.jobs (id, handler, arguments, tenant, priority, max_attempts, pinned, origin, enqueued_ms)
        SELECT md5(n::text)::uuid, 'other', '1', 'default', 0, 1, false, 'a', 0 FROM generate_series(0, 19999) n;
    INSERT INTO meshwork.job_states (id, due_ms, token, affinity, handler, priority, state, due_by, tenant, finished_ms)
        SELECT md5(n::text)::uuid, 9000000000000, 1, 1, h.seq, 0, (ARRAY[1, 5, 6, 4])[n / 5000 + 1], 1, 'default',
            CASE WHEN n >= 10000 THEN n END
        FROM generate_series(0, 19999) n, meshwork.handlers h WHERE h.name = 'other'";

#[actix::test]
async fn a_census_reads_only_its_budget_whatever_the_statistics() {
    for statistics in ["SELECT", "ANALYZE"] {
        let t = Subject::postgres().await;
        SERVER.ask(&t.database(), &format!("{JOBS}; {statistics}"));
        let budget = Budget { range: 500, total: 5_000, samples: 400, arrivals: 100 };
        let totals = take_census(&t.store, budget, &[], &[]).await.unwrap().totals;
        for jobs in [totals.due, totals.retrying, totals.dead] {
            assert!(jobs.abs_diff(5_000) < 250, "{totals:?}");
        }
        let read = "
            SELECT (sum(seq_tup_read) + sum((
                SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid
            )))::bigint FROM pg_stat_user_tables t WHERE relname IN ('jobs', 'job_states')";
        let read = counted(&t, read).await;
        assert!(read < 3_000, "after {statistics}, {read} rows and entries were read");
    }
}

#[test]
fn a_read_only_role_counts_the_queues_before_any_node_has_run() {
    let (server, place) = (Server::start(false), Place::new());
    place.run(0, &format!("meshwork migrate --db '{}'", server.url("postgres")));
    server.ask(
        "postgres",
        "SELECT meshwork.enqueue('resize', '{}', queue => 'images') FROM generate_series(1, 3);
         CREATE ROLE reader LOGIN; ALTER ROLE reader SET default_transaction_read_only = on;
         GRANT USAGE ON SCHEMA meshwork TO reader; GRANT SELECT ON ALL TABLES IN SCHEMA meshwork TO reader;
         REVOKE SELECT ON pg_stat_activity FROM PUBLIC",
    );
    let url = format!("postgres://reader@127.0.0.1:{}/postgres", server.port());
    let said = place.run(0, &format!("meshwork queues --json --db '{url}'"));
    let line: Value = serde_json::from_str(&said).unwrap();
    assert_eq!(line["queue"], "images");
    assert_eq!([&line["waiting"], &line["due"]], [3, 3]);
}
