//! Runs schedules on real nodes, over a store whose clock the test sets.

use std::assert_matches;
use std::time::{Duration, SystemTime};

use meshwork::admin::{JobQuery, JobState};
use meshwork::monitoring::AttentionKind;
use meshwork::periodic::{CatchUp, ScheduleChangeError, ScheduleName, ScheduleStatus};
use meshwork::prelude::*;
use meshwork::{JobId, Schedule, Tenant};
use meshwork_protocol::schedule::key;
use meshwork_protocol::schedule::record::removal;
use meshwork_protocol::schedule::ticks::job_id;
use meshwork_protocol::store::{Prune, ReadSchedules, SwapSchedule, Swapped};
use serde::{Deserialize, Serialize};

use crate::stores::{START_MS, Subject, ask};
use crate::wait::eventually;

const HOUR: Duration = Duration::from_secs(3_600);
const HOUR_MS: u64 = 3_600_000;

/// The text from which the job ids of the tenant `acme` derive. Stores hold such ids.
const OF_ACME: &str = "report\nacme";

/// A job whose argument is the name of its schedule.
#[derive(Serialize, Deserialize)]
struct Report(String);

impl Job for Report {
    const NAME: &'static str = "report";
    type Output = Option<SystemTime>;
}

/// Returns the schedule tick for which the job was enqueued, if any.
async fn report(_: Report, cx: JobContext) -> Result<Option<SystemTime>, JobError> {
    Ok(cx.tick())
}

/// Returns the time of the `n`th full hour after the start of the test.
fn hour(n: u64) -> u64 {
    (START_MS / HOUR_MS + n) * HOUR_MS
}

fn hourly(policy: CatchUp) -> Schedule {
    Schedule::cron("0 * * * *").unwrap().catch_up(policy).unwrap()
}

async fn start(t: &Subject, id: &str, schedules: &[(&'static str, CatchUp)]) -> Mesh {
    let mut node = Mesh::builder(id).store(Store::shared(t.store.clone())).status_socket(None);
    for &(name, policy) in schedules {
        let make = move |_: SystemTime| Enqueue::new(&Report(name.into()));
        node = node.periodic(name, hourly(policy), make);
    }
    node.job(report).poll_interval(Duration::from_millis(20)).start().await.unwrap()
}

/// Makes all nodes check the clock at once, by resuming a schedule that is not paused. That has no
/// other effect.
async fn wake(nodes: &[&Mesh], running: &str) {
    let woken = nodes.iter().map(|node| node.resume_schedule(running));
    assert!(futures_util::future::join_all(woken).await.iter().all(|it| *it == Ok(false)));
}

/// Returns the hours for which a schedule of the default tenant has a job in the store.
async fn enqueued(node: &Mesh, name: &str) -> Vec<u64> {
    enqueued_as(node, "report", name).await
}

/// Like [`enqueued`], for the job ids that derive from `prefix`.
async fn enqueued_as(node: &Mesh, prefix: &str, name: &str) -> Vec<u64> {
    let mut hours = Vec::new();
    for n in 0..12 {
        if node.job_details(job_id(prefix, name, hour(n))).await.unwrap().is_some() {
            hours.push(n);
        }
    }
    hours
}

async fn status(node: &Mesh, name: &str) -> ScheduleStatus {
    node.schedules().await.unwrap().into_iter().find(|it| it.name == name).unwrap()
}

async fn stop(nodes: impl IntoIterator<Item = Mesh>) {
    for node in nodes {
        node.shutdown(Duration::from_secs(5)).await;
    }
}

/// Keeps all nodes stopped for several ticks, and checks how each policy catches up. Then prunes
/// the jobs and sets the clock back.
pub async fn catch_up_after_a_restart(t: Subject) {
    let all = [("skip", CatchUp::Skip), ("latest", CatchUp::Latest), ("all", CatchUp::All(3))];
    stop([start(&t, "a", &all).await]).await;
    t.clock.advance(5 * HOUR);
    let (a, b) = tokio::join!(start(&t, "a", &all), start(&t, "b", &all));
    wake(&[&a, &b], "skip").await;
    for (name, hours, skipped) in
        [("skip", vec![], 5), ("latest", vec![5], 4), ("all", vec![3, 4, 5], 2)]
    {
        eventually(name, async || status(&a, name).await.overdue_ms.is_none()).await;
        let status = status(&a, name).await;
        assert_eq!(status.last_run_ms, hours.last().copied().map(hour), "{name}");
        assert_eq!(status.last_skipped_ms, Some(hour(skipped)), "{name}");
        assert_eq!(status.next_run_ms, Some(hour(6)), "{name}");
        assert_eq!(enqueued(&a, name).await, hours, "{name}");
    }

    let jobs = async || a.search(&JobQuery::default(), None, 99).await.unwrap().jobs.len();
    eventually("the jobs have run and are pruned", async || {
        let prune = Prune { state: JobState::Succeeded, age: Duration::ZERO, max: 99 };
        ask(&t.store, prune).await.unwrap();
        jobs().await == 0
    })
    .await;
    let pruned = status(&a, "all").await;
    assert_eq!((pruned.last_run_ms, pruned.last_job), (Some(hour(5)), None));
    for step_ms in [-2 * HOUR_MS as i64, 2 * HOUR_MS as i64] {
        t.clock.shift_wall_clock(step_ms);
        wake(&[&a, &b], "skip").await;
    }
    assert_eq!(jobs().await, 0, "a tick was enqueued again");

    t.clock.advance(Duration::from_millis(hour(6) + 2_000 - (START_MS + 5 * HOUR_MS)));
    wake(&[&a, &b], "skip").await;
    assert_eq!((enqueued(&a, "skip").await, jobs().await), (vec![6], 3));
    stop([a, b]).await;
}

/// Adds, pauses, triggers and removes schedules, and deploys nodes that no longer declare one.
pub async fn change_at_run_time(t: Subject) {
    let every = CatchUp::All(99);
    let (a, b) = (start(&t, "a", &[("code", every)]).await, start(&t, "b", &[]).await);
    let job = || Enqueue::new(&Report("added".into())).tenant("acme");
    assert_eq!(b.add_schedule("added", hourly(every), job()).await, Ok(true));
    assert_eq!(a.add_schedule("added", hourly(every), job()).await, Ok(false));
    for refused in [
        b.add_schedule("code", hourly(every), job().tenant("default")).await,
        b.remove_schedule("code").await,
    ] {
        assert_matches!(refused, Err(ScheduleChangeError::Declared { .. }));
    }
    assert_eq!(b.pause_schedule("x").await, Err(ScheduleChangeError::Unknown("x".into())));
    let expiring = b.add_schedule("x", hourly(every), job().expires_at(SystemTime::now())).await;
    assert_matches!(expiring, Err(ScheduleChangeError::BadJob(_)));

    assert_eq!(b.pause_schedule("code").await, Ok(true));
    stop([a]).await;
    t.clock.advance(2 * HOUR);
    let a = start(&t, "a", &[("code", every)]).await;
    wake(&[&a, &b], "added").await;
    assert_eq!(enqueued_as(&a, OF_ACME, "added").await, [1, 2]);
    let record = a.job_details(job_id(OF_ACME, "added", hour(1))).await.unwrap().unwrap();
    assert_eq!((record.summary.tenant.as_str(), &*record.arguments), ("acme", "\"added\""));

    // Only node `a` declares this schedule and can create its job, so `a` has to find `b`'s trigger
    // request in the store.
    let triggered = b.trigger_schedule("code").await.unwrap();
    assert!(b.job_details(triggered).await.unwrap().is_some());
    assert_eq!(status(&b, "code").await.last_job, Some(triggered));

    assert_eq!(b.resume_schedule("code").await, Ok(true));
    assert_eq!(b.remove_schedule("added").await, Ok(true));
    t.clock.advance(HOUR);
    wake(&[&a, &b], "code").await;
    assert_eq!(
        (enqueued(&a, "code").await, enqueued_as(&a, OF_ACME, "added").await),
        (vec![3], vec![1, 2])
    );
    assert_eq!(status(&b, "code").await.last_skipped_ms, None);

    stop([a]).await;
    let a = start(&t, "a", &[]).await;
    t.clock.advance(HOUR);
    wake(&[&a, &b], "code").await;
    let left = status(&b, "code").await;
    assert_eq!((left.undeclared, left.overdue_ms), (true, Some(hour(4))));
    assert_eq!(b.remove_schedule("code").await, Ok(true));
    assert_eq!((b.schedules().await, enqueued(&a, "code").await), (Ok(vec![]), vec![3]));
    stop([a, b]).await;
}

/// Gives two tenants a schedule of the same name, and one of them more than an erasure's batch.
pub async fn schedules_belong_to_tenants(t: Subject) {
    const MANY: usize = 210;
    let a = start(&t, "a", &[]).await;
    let [acme, zeta]: [Tenant; 2] = ["acme", "zeta"].map(|it| it.parse().unwrap());
    let add = async |tenant: &Tenant, name: &str| {
        let job = Enqueue::new(&Report(name.into())).tenant(tenant.as_str());
        assert_eq!(a.add_schedule(name, hourly(CatchUp::Latest), job).await, Ok(true));
    };
    let jobs = async |tenant: &Tenant| {
        let mut query = JobQuery::default();
        query.tenant = Some(tenant.clone());
        a.search(&query, None, 500).await.unwrap().jobs.len()
    };
    add(&zeta, "daily").await;
    add(&acme, "daily").await;
    for n in 1..MANY {
        add(&acme, &format!("s{n:03}")).await;
    }
    let first = a.schedule_page(Some(&acme), None, MANY - 1).await.unwrap();
    let cursor = first.next.unwrap().to_string().parse().ok();
    let last = a.schedule_page(Some(&acme), cursor, 1).await.unwrap();
    assert_eq!((first.schedules.len(), &*first.schedules[0].name), (MANY - 1, "daily"));
    assert_eq!((&*last.schedules[0].name, last.next), ("s209", None));

    for refused in [a.pause_schedule("daily").await, a.remove_schedule("daily").await] {
        assert_matches!(refused, Err(ScheduleChangeError::Ambiguous { tenants, .. }) if tenants == [acme.clone(), zeta.clone()]);
    }
    add(&Tenant::default_tenant(), "daily").await;
    assert_eq!(a.remove_schedule("daily").await, Ok(true), "the default tenant comes first");
    assert_eq!(a.remove_schedule(ScheduleName::of(&zeta, "s001")).await, Ok(false));
    t.clock.advance(HOUR);
    wake(&[&a], "s001").await;
    eventually("every schedule ticks", async || {
        (jobs(&acme).await, jobs(&zeta).await) == (MANY, 1)
    })
    .await;

    assert_eq!(a.pause_schedule(ScheduleName::of(&zeta, "daily")).await, Ok(true));
    assert_eq!(a.schedule_page(Some(&acme), None, 1).await.unwrap().schedules[0].paused_ms, None);
    a.erase_tenant(&acme).await.unwrap();
    let left = a.schedules().await.unwrap();
    assert_eq!(
        Vec::from_iter(left.iter().map(|it| (&it.tenant, it.paused_ms.is_some()))),
        [(&zeta, true)]
    );
    assert_eq!(a.resume_schedule("daily").await, Ok(true), "the name is unique again");
    stop([a]).await;
}

/// Returns the schedule tick of a job, after checking that the handler saw the same tick as the
/// job's record has.
async fn tick_of(node: &Mesh, job: JobId) -> Option<u64> {
    let details = async || node.job_details(job).await.unwrap().unwrap();
    eventually("the job has run", async || details().await.result.is_some()).await;
    let details = details().await;
    let seen: Option<SystemTime> = serde_json::from_str(&details.result.unwrap()).unwrap();
    assert_eq!(seen, details.tick_ms.map(|ms| SystemTime::UNIX_EPOCH + Duration::from_millis(ms)));
    details.tick_ms
}

/// Checks the ticks of late, debounced and triggered jobs. Also checks that other jobs have no
/// tick.
pub async fn jobs_know_their_tick(t: Subject) {
    let a = start(&t, "a", &[("code", CatchUp::All(9))]).await;
    let job = || Enqueue::new(&Report(String::new()));
    let debounced = job().debounce("d", Duration::from_millis(1));
    a.add_schedule("debounced", hourly(CatchUp::Latest), debounced).await.unwrap();
    t.clock.advance(3 * HOUR);
    wake(&[&a], "code").await;
    t.clock.advance(Duration::from_secs(1));
    for (name, n) in [("code", 1), ("code", 2), ("code", 3), ("debounced", 3)] {
        assert_eq!(tick_of(&a, job_id("report", name, hour(n))).await, Some(hour(n)), "{name}");
    }
    a.add_schedule("added", hourly(CatchUp::Skip), job()).await.unwrap();
    for name in ["code", "added"] {
        let triggered = a.trigger_schedule(name).await.unwrap();
        assert_eq!(tick_of(&a, triggered).await, Some(START_MS + 3 * HOUR_MS + 1_000), "{name}");
    }
    let tick = SystemTime::UNIX_EPOCH + Duration::from_millis(hour(1));
    let lookalike = job().id(job_id("report", "other", hour(1))).run_at(tick);
    assert_eq!(tick_of(&a, a.enqueue(lookalike).await.unwrap().id()).await, None);
    stop([a]).await;
}

/// Checks that a schedule reports no run if a tick or trigger stores no job, because the unique key
/// is held or the job is invalid.
pub async fn only_stored_jobs_are_reported(t: Subject) {
    let job = |name: &str| Enqueue::new(&Report(name.into())).unique(name).queue("held");
    let node = Mesh::builder("a").store(Store::shared(t.store.clone())).status_socket(None);
    let node = node.periodic("code", hourly(CatchUp::All(9)), move |_| job("code"));
    let node = node.periodic("invalid", hourly(CatchUp::Skip), move |_| job("").max_attempts(0));
    let a = node.job(report).start().await.unwrap();
    let b = start(&t, "b", &[]).await;
    a.pause_queue("held").await.unwrap();
    a.add_schedule("added", hourly(CatchUp::All(9)), job("added")).await.unwrap();
    t.clock.advance(3 * HOUR);
    for name in ["code", "added"] {
        wake(&[&a, &b], name).await;
        eventually(name, async || status(&a, name).await.duplicate_ms == Some(hour(3))).await;
        let (first, it) = (job_id("report", name, hour(1)), status(&a, name).await);
        assert_eq!((it.last_run_ms, it.last_job), (Some(hour(1)), Some(first)), "{name}");
        assert_eq!((it.last_skipped_ms, enqueued(&a, name).await), (None, vec![1]), "{name}");
        for node in [&a, &b] {
            assert_eq!(node.trigger_schedule(name).await, Ok(first), "{name}");
        }
        assert_eq!(status(&a, name).await.last_job, Some(first), "{name}");
        a.cancel_all(vec![first]).await.unwrap();
        let second = a.trigger_schedule(name).await.unwrap();
        let it = status(&a, name).await;
        assert_eq!((it.last_job, it.duplicate_ms, second == first), (Some(second), None, false));
    }
    let refused = a.trigger_schedule("invalid").await;
    assert_eq!(refused, Err(ScheduleChangeError::NotEnqueued("invalid".into())));
    assert_eq!(status(&a, "invalid").await.last_run_ms, None);
    stop([a, b]).await;
}

/// Rewrites the JSON of a stored schedule, as another release or a person might.
async fn rewrite(t: &Subject, name: &str, from: &str, to: &str) {
    let read = ReadSchedules { selection: key::named(None, name), max: 1 };
    let row = ask(&t.store, read).await.unwrap().rows.remove(0);
    let (record, index) = (Some(row.record.replace(from, to)), row.index.clone());
    let swap = SwapSchedule { record, index, ..removal(&row, -row.version) };
    assert_eq!(ask(&t.store, swap).await, Ok(Swapped::Yes));
}

/// Checks how stored schedules are reported if they have a misleading cron expression, cannot be
/// evaluated, or cannot be read.
pub async fn faulty_schedules_are_reported(t: Subject) {
    let a = start(&t, "a", &[]).await;
    let job = || Enqueue::new(&Report(String::new()));
    let flawed = || Schedule::cron("*/90 * * * *").unwrap().catch_up(CatchUp::Latest).unwrap();
    let refused = a.add_schedule("step", flawed(), job()).await;
    assert_matches!(refused, Err(ScheduleChangeError::BadExpression { .. }));
    for (name, from, to) in [
        ("step", "0 * * * *", "*/90 * * * *"),
        ("cron", "0 * * * *", "soon"),
        ("past", "0 * * * *", "0 0 0 1 1 * 2020"),
        ("record", "latest", "newest"),
        ("zone", "UTC", "Mars/Olympus"),
    ] {
        a.add_schedule(name, hourly(CatchUp::Latest), job()).await.unwrap();
        rewrite(&t, name, from, to).await;
    }
    assert_eq!(a.add_schedule("step", flawed(), job()).await, Ok(false));
    t.clock.advance(HOUR);
    wake(&[&a], "step").await;
    assert_eq!(enqueued(&a, "step").await, [1]);
    assert!(status(&a, "step").await.warning.unwrap().contains("selects only minute 0"));
    assert!(status(&a, "zone").await.error.unwrap().contains("unknown time zone"));
    assert_eq!(status(&a, "record").await.error.unwrap(), "its record is unreadable");
    let refused = a.trigger_schedule("record").await.unwrap_err();
    assert!(refused.to_string().contains("is unreadable"), "{refused}");

    let overview = a.overview().await;
    let missed = overview.attention.iter().filter(|it| it.kind == AttentionKind::MissedSchedule);
    let mut names: Vec<_> = missed.map(|it| it.schedule.clone().unwrap()).collect();
    names.sort();
    assert_eq!(names, ["cron", "past", "record", "zone"]);
    for name in names {
        assert_eq!(a.remove_schedule(name).await, Ok(true));
    }
    assert_eq!(ask(&t.store, ReadSchedules::first(9)).await.unwrap().rows.len(), 1);
    stop([a]).await;
}
