//! Tests changing the priority, queue and start time of waiting jobs.

use std::time::{Duration, SystemTime};

use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::encoding::Halted;
use meshwork_protocol::job::{Disposition, Due, JobSpec, Postponement};
use meshwork_protocol::store::jobs::bulk::BULK_STEP_MAX;
use meshwork_protocol::store::jobs::defaults::{HandlerDefaults, Inherits};
use meshwork_protocol::store::jobs::update::UpdateRefusal;
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::store::*;

use super::fixtures::*;
use super::search::{add, add_run, backoff, delayed, finds, query, with_status};
use crate::stores::turn_requests::{message, timer};
use crate::stores::*;

const HOUR_MS: u64 = 3_600_000;
const HOUR: Duration = Duration::from_millis(HOUR_MS);

fn ids(jobs: &[u64]) -> Vec<JobId> {
    jobs.iter().copied().map(id).collect()
}

fn priority(priority: i16) -> JobUpdate {
    JobUpdate::new().priority(priority)
}

fn queue(name: &str) -> JobUpdate {
    JobUpdate::new().queue(name.parse().unwrap())
}

fn delay(delay: Duration) -> JobUpdate {
    JobUpdate::new().run_after(delay)
}

/// Applies `update` to `jobs`, and asserts that exactly `updated` have the new values.
async fn updates(t: &Subject, update: JobUpdate, jobs: &[u64], updated: &[u64]) {
    let done = t.admin().apply(BulkAction::Update(&update), ids(jobs)).await;
    assert_eq!(done, Ok(ids(updated)), "{update:?}");
}

/// Asserts that the job is left as it is, for `reason`.
async fn refuses(t: &Subject, update: JobUpdate, n: u64, reason: &str) {
    let before = ask(&t.store, ReadJob { job: id(n) }).await;
    updates(t, update.clone(), &[n], &[]).await;
    assert_eq!(ask(&t.store, ReadJob { job: id(n) }).await, before);
    let skipped = t.admin().explain(BulkAction::Update(&update), &[id(n)]).await.unwrap();
    assert_eq!(skipped[&id(n)].reason, reason);
}

/// Claims all due jobs, and asserts that they are exactly `jobs`, in any order.
async fn claims(t: &Subject, owner: &Owner, jobs: &[u64]) {
    let claimed = claim_due(&t.store, owner, 99).await;
    let mut claimed: Vec<JobId> = claimed.iter().map(|job| job.spec.id).collect();
    claimed.sort();
    assert_eq!(claimed, ids(jobs));
}

/// Starts a claimed job, and lets it succeed.
async fn complete(t: &Subject, owner: &Owner, n: u64) {
    let held = ask(&t.store, ClaimsOf { owner: owner.clone() }).await.unwrap().unstarted;
    let held = held.into_iter().find(|it| it.job == id(n)).unwrap();
    assert_eq!(start(&t.store, owner, vec![held]).await, [true]);
    assert_eq!(finish(&t.store, vec![succeeded(n, held.token.0)]).await, [true]);
}

pub(super) async fn updated_priority_decides_the_order_of_claims_and_keeps_the_age_of_jobs(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    for n in 1..=4 {
        add(&t, &a, [spec(n)]).await;
        t.clock.advance(Duration::from_millis(1));
    }
    updates(&t, priority(5), &[4, 99], &[4]).await;
    updates(&t, priority(5).run_after(Duration::ZERO), &[3], &[3]).await;
    updates(&t, priority(-1), &[1], &[1]).await;
    for (n, priority) in [(3, 5), (4, 5), (2, 0), (1, -1)] {
        let job = claim_due(&t.store, &a, 1).await.remove(0);
        assert_eq!(*job.spec, JobSpec { priority, ..spec(n) });
    }
}

pub(super) async fn update_revokes_an_unstarted_claim_only_if_it_changes_the_job(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=4).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(4, 1)]).await;
    updates(&t, priority(1), &[1], &[1]).await;
    updates(&t, delay(HOUR), &[2], &[2]).await;
    updates(&t, queue("default").priority(0).run_after(Duration::ZERO), &[3], &[3]).await;
    refuses(&t, priority(1), 4, "it is running; only waiting jobs can be updated").await;
    let held = vec![claim(1, 1), claim(2, 1), claim(3, 1)];
    assert_eq!(start(&t.store, &a, held).await, [false, false, true]);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 3, 1)]);
    assert_eq!(due_in(&t).await, Some(HOUR));
    t.clock.advance(HOUR);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 3, 1)]);
}

pub(super) async fn moved_job_obeys_the_pause_of_its_new_queue_and_keeps_its_unique_key(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    // PostgreSQL gives a handler eight lanes for named queues, and the other queues share one.
    for n in 1..=12 {
        add(&t, &a, [unique(n, &n.to_string())]).await;
        updates(&t, queue(&format!("q{n}")), &[n], &[n]).await;
    }
    for name in ["q1", "q2", "q11", "q12"] {
        set_paused(&t, name, true).await;
    }
    updates(&t, queue("default"), &[2], &[2]).await;
    updates(&t, queue("q12"), &[3, 10], &[3, 10]).await;
    updates(&t, queue("q9"), &[11], &[11]).await;
    finds(&t, &query(|it| it.queue = Some("q12".parse().unwrap())), &[3, 10, 12]).await;
    claims(&t, &a, &[2, 4, 5, 6, 7, 8, 9, 11]).await;
    let queues = ask(&t.store, ListQueues).await.unwrap();
    let waiting: Vec<_> = queues.iter().map(|it| (it.queue.as_str(), it.waiting)).collect();
    assert_eq!(waiting, [("q1", 1), ("q11", 0), ("q12", 3), ("q2", 0)]);
    let second = insert(&t.store, &a, vec![unclaimed(unique(20, "3"), "a")]).await;
    assert_eq!(second, [Inserted::Another(id(3))]);
    let record = ask(&t.store, ReadJob { job: id(2) }).await.unwrap().unwrap();
    assert_eq!(*record.spec, unique(2, "2"));
}

pub(super) async fn moved_job_no_longer_inherits_the_queue_of_its_handler(t: Subject) {
    let inheriting = |n, attempts| {
        let mut job = spec(n);
        job.terms.inherits = Inherits { queue: true, attempts };
        unclaimed(job, "cli")
    };
    let jobs = vec![inheriting(1, true), inheriting(2, false), inheriting(3, true)];
    insert(&t.store, &owner("cli", 0), jobs).await;
    updates(&t, queue("default"), &[1], &[1]).await;
    updates(&t, queue("x"), &[2], &[2]).await;
    updates(&t, priority(1), &[3], &[3]).await;
    let mail = Some("mail".parse().unwrap());
    let defaults = HandlerDefaults { queue: mail, max_attempts: 9, ..HandlerDefaults::default() };
    let handlers = handlers().with_defaults([(handler("digest"), defaults)].into());
    let a = register_for(&t.store, "a", handlers).await;
    renew(&t.store, &a).await.unwrap();
    claims(&t, &a, &[1, 2, 3]).await;
    for (n, expected) in [(1, ("default", 9)), (2, ("x", 3)), (3, ("mail", 9))] {
        let job = ask(&t.store, ReadJob { job: id(n) }).await.unwrap().unwrap().spec;
        assert_eq!((queue_name(job.terms.queue.as_ref()), job.max_attempts), expected);
    }
}

pub(super) async fn new_start_time_keeps_attempts_serial_order_and_prerequisites(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    add_run(&t, &a, [(spec(1), backoff(0)), (spec(2), backoff(9 * HOUR_MS))]).await;
    claims(&t, &a, &[1]).await;
    let later = |job| JobSpec { due: at(9 * HOUR_MS), ..job };
    add(&t, &a, [serial(3, "k"), later(serial(4, "k")), later(after(5, &[(3, true)]))]).await;
    let in_an_hour = SystemTime::UNIX_EPOCH + Duration::from_millis(START_MS) + HOUR;
    updates(&t, JobUpdate::new().run_at(in_an_hour), &[1, 2, 3], &[1, 2, 3]).await;
    updates(&t, priority(9).run_at(SystemTime::UNIX_EPOCH), &[4, 5], &[4, 5]).await;
    finds(&t, &with_status(&[JobStatus::Retrying]), &[1, 2]).await;
    let record = ask(&t.store, ReadJob { job: id(1) }).await.unwrap().unwrap();
    assert_eq!((record.summary.attempts, record.summary.error.as_deref()), (1, Some("busy")));
    assert_eq!(record.spec.due, at(HOUR_MS));

    t.clock.advance(HOUR - Duration::from_millis(1));
    claims(&t, &a, &[]).await;
    t.clock.advance(Duration::from_millis(1));
    claims(&t, &a, &[1, 2, 3]).await;
    updates(&t, delay(HOUR), &[5], &[5]).await;
    complete(&t, &a, 3).await;
    claims(&t, &a, &[4]).await;
    t.clock.advance(HOUR);
    claims(&t, &a, &[5]).await;
}

pub(super) async fn updated_parked_jobs_start_one_by_one_under_their_limit(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let (target, limit) = (LimitTarget::key("k"), Some(Limit::new().concurrency(1)));
    ask(&t.store, SetLimit { target, limit, is_default: false }).await.unwrap();
    let limited = |n| {
        let mut job = spec(n);
        job.terms.limit = Some("k".into());
        job
    };
    add(&t, &a, (1..=5).map(limited)).await;
    claims(&t, &a, &[1]).await;
    claims(&t, &a, &[]).await;
    updates(&t, priority(1), &[5], &[5]).await;
    updates(&t, delay(HOUR), &[2], &[2]).await;
    updates(&t, queue("other"), &[3], &[3]).await;
    set_paused(&t, "other", true).await;
    claims(&t, &a, &[]).await;
    for (done, next) in [(1, 5), (5, 4)] {
        complete(&t, &a, done).await;
        claims(&t, &a, &[next]).await;
    }
    set_paused(&t, "other", false).await;
    claims(&t, &a, &[]).await;
    complete(&t, &a, 4).await;
    claims(&t, &a, &[3]).await;
    complete(&t, &a, 3).await;
    claims(&t, &a, &[]).await;
    t.clock.advance(HOUR);
    claims(&t, &a, &[2]).await;
}

pub(super) async fn refused_update_changes_nothing_and_names_its_reason(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let halt = Disposition::GivenUp { delay: Halted::DELAY, error: "bug".into(), kind: None };
    let ends = [halt, Disposition::Dead("no".into()), Disposition::Succeeded("1".into())];
    add_run(&t, &a, (1..).map(spec).zip(ends)).await;
    insert(&t.store, &a, vec![claimed(4, &a)]).await;
    start(&t.store, &a, vec![claim(4, 1)]).await;
    ask(&t.store, SaveStep::new(claim(4, 1), "nap", StepValue::SleepMs(HOUR_MS))).await.unwrap();
    let (reason, kind) = ("nap".into(), Some(Postponement::Sleep));
    finish(&t.store, vec![ended(4, Disposition::Snoozed { delay: HOUR, reason, kind })]).await;
    add(&t, &a, [5, 6].map(|n| debounced(n, "k", HOUR_MS, None))).await;
    add(&t, &a, [message(7, "actor/a"), timer(8, "actor/a", HOUR_MS)]).await;
    add(&t, &a, [expiring(9, Due::After { ms: HOUR_MS }), spec(10)]).await;

    refuses(&t, priority(1), 2, "it is dead; retry it first").await;
    refuses(&t, priority(1), 3, "it has succeeded").await;
    for (n, update, refusal) in [
        (1, delay(HOUR), UpdateRefusal::Halted),
        (4, delay(Duration::ZERO), UpdateRefusal::FlowHasBegun),
        (5, JobUpdate::new(), UpdateRefusal::Replaced(id(6))),
        (6, delay(HOUR), UpdateRefusal::Debounced),
        (7, JobUpdate::new(), UpdateRefusal::ForActor),
        (8, JobUpdate::new(), UpdateRefusal::ForActor),
        (9, delay(HOUR), UpdateRefusal::ExpiresFirst),
        (10, delay(Duration::MAX), UpdateRefusal::TooFarAhead),
    ] {
        refuses(&t, update.priority(1), n, &refusal.to_string()).await;
    }

    // Flows and debounced jobs take a priority and a queue, and go on waiting.
    updates(&t, queue("mail").priority(1), &[1, 4, 6], &[1, 4, 6]).await;
    updates(&t, delay(HOUR / 2), &[9], &[9]).await;
    finds(&t, &query(|it| it.halted = true), &[1]).await;
    finds(&t, &query(|it| it.waits_for = Some("sleep".into())), &[4]).await;
    cancel(&t, [7, 8, 10]).await;
    claims(&t, &a, &[]).await;
    t.clock.advance(HOUR);
    updates(&t, priority(1), &[9], &[]).await;
    renew(&t.store, &a).await.unwrap();
    claims(&t, &a, &[4, 6]).await;
}

pub(super) async fn update_by_filter_counts_each_job_once_although_it_moves_in_the_indexes(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let jobs = BULK_STEP_MAX as u64 + 10;
    add(&t, &a, (1..=jobs).map(|n| delayed(n, 2 * HOUR_MS))).await;
    let elsewhere = JobSpec { tenant: "other".parse().unwrap(), ..delayed(0, 2 * HOUR_MS) };
    add(&t, &a, [elsewhere, timer(jobs + 1, "actor/a", 9 * HOUR_MS)]).await;
    let own = query(|it| it.tenant = Some(spec(1).tenant));
    for update in [delay(HOUR), delay(Duration::ZERO), priority(1), priority(-1), queue("mail")] {
        let mut cursor = Some(SearchCursor::start(ask(&t.store, ReadHorizon).await.unwrap()));
        let (mut changed, mut skipped) = (0, Vec::new());
        while cursor.is_some() {
            t.clock.advance(Duration::from_millis(1));
            let part = t.admin().update_matching(&own, &update, cursor).await.unwrap();
            (changed, cursor) = (changed + part.changed, part.next);
            skipped.extend(part.skipped_jobs.into_iter().map(|it| (it.id, it.reason)));
        }
        let refused = vec![(id(jobs + 1), Some(UpdateRefusal::ForActor.to_string()))];
        assert_eq!((changed, skipped), (jobs, refused), "{update:?}");
    }
    finds(&t, &with_status(&[JobStatus::Scheduled]), &[0, jobs + 1]).await;
}
