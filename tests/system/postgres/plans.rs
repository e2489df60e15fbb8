//! Tests that a connection plans the statements of a search once, and that those plans stay cheap.

use meshwork_actors::admin::Admin;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::{Describe, JobQuery, JobStatus};
use meshwork_test_support::postgres::Server;
use meshwork_test_support::stores::*;

use super::costs::{OTHERS, read_statistic};
use super::fixtures::{database, open};

/// Stores a waiting job of the tenant `acme`.
const ENQUEUE: &str = "SELECT meshwork.enqueue('report', '1', tenant => 'acme')";

/// Reads the first page of each index, and the newest job of `acme` by its id.
async fn read_pages(store: &StoreHandle) {
    let admin = Admin::new(store, None);
    let mut runs = JobQuery::default();
    (runs.top_level, runs.newest_first) = (true, true);
    assert!(!admin.search(&runs, None, 5).await.unwrap().jobs.is_empty());
    runs.tenant = Some("acme".parse().unwrap());
    let job = admin.search(&runs, None, 5).await.unwrap().jobs.remove(0);
    assert!(!job.waits_for.is_empty(), "no node has the job's handler");
    assert!(admin.record(job.id).await.unwrap().is_some());
    for related in [
        Describe::Prerequisites { of: job.id, max: 5 },
        Describe::Dependants { of: job.id, max: 5 },
    ] {
        assert!(admin.describe(related).await.unwrap().is_empty());
    }
    assert_eq!(admin.describe_with_options(vec![job.id]).await.unwrap().len(), 1);
    for status in [JobStatus::Due, JobStatus::Running, JobStatus::Retrying, JobStatus::Dead] {
        let mut query = JobQuery::default();
        query.statuses = vec![status];
        let page = admin.search(&query, None, 5).await.unwrap();
        assert_eq!(page.jobs.is_empty(), status != JobStatus::Due, "{status}");
        runs.statuses = vec![status];
        let page = admin.search(&runs, None, 1).await.unwrap();
        assert_eq!(page.jobs.is_empty(), status != JobStatus::Due, "{status}");
    }
}

#[test_macros::actix]
async fn repeated_searches_are_not_planned_again() {
    // On a shared server, the migrations of other tests can flush the cached plans.
    let server = Server::start(false);
    let name = database(&server);
    server.set(&[("log_planner_stats", "on"), ("autovacuum", "off")]);
    let store = open(&server.url(&name)).await;
    server.ask(&name, ENQUEUE);
    let plans = || {
        let log = std::fs::read_to_string(server.folder().join("log")).unwrap();
        log.matches("PLANNER STATISTICS").count()
    };
    let before = plans();
    read_pages(&store).await;
    let first = plans();
    assert!(first > before, "the server logs no plans");
    read_pages(&store).await;
    assert_eq!(plans(), first);
}

#[test_macros::actix]
async fn pages_read_only_their_own_rows_even_with_stale_plans() {
    for (before, after) in [("SELECT", "SELECT"), ("ANALYZE", "SELECT"), ("SELECT", "ANALYZE")] {
        let t = Subject::postgres().await;
        SERVER.ask(&t.database(), &format!("{before}; {ENQUEUE}"));
        read_pages(&t.store).await;
        SERVER.ask(&t.database(), &format!("{OTHERS}; {after}"));
        SERVER.ask(&t.database(), ENQUEUE);
        read_pages(&t.store).await;
        let read = "
            SELECT (sum(seq_tup_read) + sum((
                SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid
            )))::bigint FROM pg_stat_user_tables t
            WHERE relname IN ('jobs', 'job_states', 'successes', 'prerequisites', 'attempt_errors', 'steps')";
        let read = read_statistic(&t, read).await;
        assert!(
            read < 3_000,
            "{before}, {after}: read {read} rows and entries, beside 20,000 jobs"
        );
    }
}

#[test_macros::actix]
async fn a_tenants_page_of_failures_or_running_jobs_skips_no_other_jobs() {
    let t = Subject::postgres().await;
    let history = "
        UPDATE meshwork.jobs SET tenant = 'acme';
        UPDATE meshwork.job_states SET tenant = 'acme';
        UPDATE ONLY meshwork.job_states SET tenant = 'globex', state = 6, finished_ms = 1 WHERE due_ms % 4 = 0";
    SERVER.ask(&t.database(), &format!("{OTHERS}; {history}"));
    let read = "SELECT sum(idx_tup_read)::bigint FROM pg_stat_user_indexes WHERE relname IN ('jobs', 'job_states')";
    let mut runs = JobQuery::default();
    (runs.tenant, runs.newest_first) = ("acme".parse().ok(), true);
    for status in [JobStatus::Running, JobStatus::Retrying, JobStatus::Dead, JobStatus::Cancelled] {
        runs.statuses = vec![status];
        let page = t.admin().search(&runs, None, 5).await.unwrap();
        assert_eq!((page.jobs.len(), page.next), (0, None), "{status}");
    }
    let read = read_statistic(&t, read).await;
    assert!(read < 1_000, "read {read} index entries, beside 20,000 jobs");
}
