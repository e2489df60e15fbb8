//! Schedules on a PostgreSQL server.

use meshwork_test_support::cli::schedules::manage_schedules;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::schedules::{self, catch_up_after_a_restart, change_at_run_time};
use meshwork_test_support::stores::Subject;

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
