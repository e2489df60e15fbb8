//! Schedules on a PostgreSQL server.

use meshwork_protocol::schedule::key;
use meshwork_protocol::store::{ReadSchedules, ScheduleSelection};
use meshwork_test_support::cli::schedules::manage_schedules;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::schedules::{self, catch_up_after_a_restart, change_at_run_time};
use meshwork_test_support::stores::{SERVER, START_MS, Subject, ask};

use super::costs::read_statistic;

#[test_macros::actix]
async fn missed_ticks_follow_the_catch_up_policy_and_are_never_enqueued_twice() {
    catch_up_after_a_restart(Subject::postgres().await).await;
}

#[test_macros::actix]
async fn schedules_can_be_changed_while_nodes_are_running() {
    change_at_run_time(Subject::postgres().await).await;
}

#[test]
fn schedules_are_managed_in_a_custom_schema() {
    let server = Server::start(false);
    let url = server.url("postgres");
    manage_schedules(&format!("{url}{}schema=other", if url.contains('?') { '&' } else { '?' }));
}

#[test_macros::actix]
async fn periodic_job_can_read_the_time_of_its_tick() {
    schedules::jobs_know_their_tick(Subject::postgres().await).await;
}

#[test_macros::actix]
async fn schedule_reports_a_job_only_if_that_job_was_stored() {
    schedules::only_stored_jobs_are_reported(Subject::postgres().await).await;
}

#[test_macros::actix]
async fn faulty_schedules_are_reported() {
    schedules::faulty_schedules_are_reported(Subject::postgres().await).await;
}

#[test_macros::actix]
async fn schedules_belong_to_tenants() {
    schedules::schedules_belong_to_tenants(Subject::postgres().await).await;
}

#[test_macros::actix]
async fn reads_of_100_000_schedules_touch_little_more_than_the_rows_that_they_return() {
    use ScheduleSelection::{Ahead, Alerts, Declared, Due, Keys, Named};

    let fill = format!(
        "INSERT INTO meshwork.schedules SELECT 'big ' || n || ' h', n, '', n, n = 100000, {START_MS} + n % 2, 1, 1
        FROM generate_series(100000, 199999) n"
    );
    for statistics in ["SELECT", "ANALYZE meshwork.schedules"] {
        let t = Subject::postgres().await;
        SERVER.ask(&t.database(), &format!("{fill}; {statistics}"));
        let due = |key: &str| Due { after: (START_MS, key.into()) };
        for (selection, rows) in [
            (Keys(vec!["big 150000 h".into()]), 1),
            (Declared(vec![]), 1),
            (key::listed(Some(&"big".parse().unwrap()), "big 150000 h"), 9),
            (key::listed(Some(&"acme".parse().unwrap()), ""), 0),
            (Named("199999".into()), 1),
            (due(""), 9),
            (due("big 190000 h"), 9),
            (due("big!"), 0),
            (Ahead(1), 0),
            (Alerts, 9),
        ] {
            let read = ask(&t.store, ReadSchedules { selection, max: 9 }).await.unwrap();
            assert_eq!(read.rows.len(), rows);
        }
        let sql = "
            SELECT (seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid))::bigint
            FROM pg_stat_user_tables t WHERE relname = 'schedules'";
        let read = read_statistic(&t, sql).await;
        assert!((39..200).contains(&read), "{statistics}: read {read} rows");
    }
}
