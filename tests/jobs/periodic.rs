//! Tests that each tick of a periodic job runs once, however many nodes have the schedule.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use meshwork::Schedule;
use meshwork::prelude::*;
use meshwork_test_support::schedules::{self, catch_up_after_a_restart, change_at_run_time};
use meshwork_test_support::stores::Subject;
use meshwork_test_support::unless_unlinked;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

/// A job that reports its tick, in Unix seconds.
#[derive(Serialize, Deserialize)]
struct Tick(u64);

impl Job for Tick {
    const NAME: &'static str = "tick";
    type Output = ();
}

async fn tick(Tick(second): Tick, ticks: Data<mpsc::UnboundedSender<u64>>) -> Result<(), JobError> {
    ticks.send(second).map_err(JobError::permanent)
}

/// Returns the job for the tick at `time`.
fn at(time: SystemTime) -> Enqueue<Tick> {
    Enqueue::new(&Tick(time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs()))
}

fn every_second() -> Schedule {
    Schedule::cron("* * * * * *").unwrap()
}

#[test_macros::actix]
async fn schedule_tick_runs_only_once_over_the_whole_mesh() {
    let folder = tempfile::tempdir().unwrap();
    let (sender, mut ticks) = mpsc::unbounded_channel();
    let mut nodes: Vec<Mesh> = Vec::new();
    for name in ["a", "b", "c"] {
        let seed = nodes.first().map(|first| first.gossip_addr().to_string());
        let node = Mesh::builder(name)
            .store(Store::memory())
            .bind("127.0.0.1:0")
            .seeds(unless_unlinked(seed))
            .data(sender.clone())
            .job(tick);
        let node = node.store(Store::sqlite(folder.path().join("jobs.db")));
        nodes.push(node.periodic("tick", every_second(), at).start().await.unwrap());
    }
    let mut seen = Vec::new();
    while seen.len() < 4 {
        seen.push(ticks.recv().await.unwrap());
    }
    let expected: Vec<u64> = (seen[0]..).take(4).collect();
    assert_eq!(seen, expected);
    for node in nodes {
        node.shutdown(Duration::from_secs(5)).await;
    }
}

#[test_macros::actix]
async fn panic_in_job_factory_skips_only_that_tick() {
    let (sender, mut ticks) = mpsc::unbounded_channel::<u64>();
    let has_panicked = AtomicBool::new(false);
    let make = move |time| {
        assert!(has_panicked.swap(true, Ordering::Relaxed), "no report on the first day");
        at(time)
    };
    let node = Mesh::builder("a").store(Store::memory()).data(sender).job(tick).periodic(
        "tick",
        every_second(),
        make,
    );
    let node = node.start().await.unwrap();
    ticks.recv().await.unwrap();
    node.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn duplicate_periodic_job_name_is_rejected() {
    let node = Mesh::builder("a").store(Store::memory()).job_elsewhere::<Tick>().periodic(
        "tick",
        every_second(),
        at,
    );
    let started = node.periodic("tick", every_second(), at).start().await;
    let error = started.err().map(|error| error.to_string());
    let says = "periodic job `tick` is registered twice: give each a different name";
    assert_eq!(error.as_deref(), Some(says));
}

#[test_macros::actix]
async fn missed_ticks_follow_the_catch_up_policy_and_never_run_twice() {
    catch_up_after_a_restart(Subject::memory()).await;
    catch_up_after_a_restart(Subject::sqlite()).await;
}

#[test_macros::actix]
async fn schedules_change_at_run_time() {
    change_at_run_time(Subject::memory()).await;
    change_at_run_time(Subject::sqlite()).await;
}

#[test_macros::actix]
async fn periodic_job_can_read_the_time_of_its_tick() {
    schedules::jobs_know_their_tick(Subject::memory()).await;
    schedules::jobs_know_their_tick(Subject::sqlite()).await;
}

#[test_macros::actix]
async fn schedule_reports_a_job_only_if_that_job_was_stored() {
    schedules::only_stored_jobs_are_reported(Subject::memory()).await;
    schedules::only_stored_jobs_are_reported(Subject::sqlite()).await;
}

#[test_macros::actix]
async fn schedules_belong_to_tenants() {
    schedules::schedules_belong_to_tenants(Subject::memory()).await;
    schedules::schedules_belong_to_tenants(Subject::sqlite_shared()).await;
}

#[test_macros::actix]
async fn faulty_schedules_are_reported() {
    schedules::faulty_schedules_are_reported(Subject::memory()).await;
    schedules::faulty_schedules_are_reported(Subject::sqlite()).await;
}

#[test]
fn test_context_returns_the_configured_schedule_tick() {
    let tick = SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
    let cx = meshwork::testing::context().tick(tick).build();
    assert_eq!((cx.tick(), cx.node().as_str()), (Some(tick), "test"));
    assert_eq!(meshwork::testing::context().build().tick(), None);
}
