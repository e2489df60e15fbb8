//! Tests running jobs early, deleting them, and applying an action to all jobs that match a query.

use std::cell::RefCell;
use std::future::{pending, ready};
use std::time::Duration;

use meshwork_actors::admin::{PruneOptions, Pruned};
use meshwork_actors::store::census::take_census;
use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::{ClaimedJob, Disposition, Due, JobSpec, JobState, Recorded};
use meshwork_protocol::overview::count::CensusBudget;
use meshwork_protocol::store::bounds::PRUNE_MAX;
use meshwork_protocol::store::jobs::bulk::BULK_STEP_MAX;
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;
use super::search::{add, add_run, backoff, count, delayed, finds, query, whole, with_status};

const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// Applies `action` to `jobs`, and asserts that it changes exactly `changed`.
async fn changes(t: &Subject, action: BulkAction<'_>, jobs: &[u64], changed: &[u64]) {
    let ids = |jobs: &[u64]| Vec::from_iter(jobs.iter().copied().map(id));
    assert_eq!(t.admin().apply(action, ids(jobs)).await, Ok(ids(changed)), "{action:?}");
}

async fn why(t: &Subject, action: BulkAction<'_>, n: u64) -> String {
    t.admin().explain(action, &[id(n)]).await.unwrap().remove(&id(n)).unwrap().reason
}

/// Claims all due jobs, and asserts that they are exactly `jobs`.
async fn claims(t: &Subject, owner: &Owner, jobs: &[u64]) -> Vec<ClaimedJob> {
    let mut claimed = claim_due(&t.store, owner, 99).await;
    claimed.sort_by_key(|job| job.spec.id);
    let ids: Vec<JobId> = claimed.iter().map(|job| job.spec.id).collect();
    assert_eq!(ids, Vec::from_iter(jobs.iter().copied().map(id)));
    claimed
}

async fn run(t: &Subject, owner: &Owner, jobs: &[ClaimedJob], disposition: &Disposition) {
    start(&t.store, owner, jobs.iter().map(ClaimedJob::claim).collect()).await;
    let ended = jobs
        .iter()
        .map(|job| FinishedAttempt { claim: job.claim(), disposition: disposition.clone() });
    finish(&t.store, ended.collect()).await;
}

/// Applies `action` to all jobs of `query`. Returns the numbers of changed and skipped jobs.
async fn apply_to_all(
    t: &Subject,
    action: BulkAction<'_>,
    query: &JobQuery,
    mut cursor: Option<SearchCursor>,
    after_step: impl AsyncFn(&[JobId]),
) -> (u64, u64) {
    let change = async |jobs| {
        let changed = t.admin().apply(action, jobs).await?;
        after_step(&changed).await;
        Ok(changed)
    };
    let mut sums = (0, 0);
    loop {
        let progress = t.admin().apply_to_query(action, query, cursor, &change).await.unwrap();
        (sums, cursor) = ((sums.0 + progress.changed, sums.1 + progress.skipped), progress.next);
        if cursor.is_none() {
            return sums;
        }
    }
}

pub(super) async fn running_a_job_early_preserves_its_attempt_count_dependants_and_serial_order(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    add_run(&t, &a, [(spec(1), backoff(HOUR_MS)), (spec(2), Disposition::Dead("no".into()))]).await;
    let later = |job| JobSpec { due: at(HOUR_MS), ..job };
    add(&t, &a, [later(serial(3, "k")), later(serial(4, "k")), later(after(5, &[(1, true)]))])
        .await;
    add(&t, &a, [6, 7].map(|n| debounced(n, "k", HOUR_MS, None))).await;
    add(&t, &a, [later(unique(8, "u")), after(9, &[(1, true)])]).await;
    changes(&t, BulkAction::RunNow, &[8, 1, 1, 2, 3, 4, 5, 6, 7, 9, 99], &[8, 1, 3, 7]).await;
    changes(&t, BulkAction::RunNow, &[1], &[]).await;
    assert_eq!(why(&t, BulkAction::RunNow, 1).await, "it is due already");
    assert_eq!(why(&t, BulkAction::RunNow, 2).await, "it is dead; retry it instead");
    assert_eq!(
        why(&t, BulkAction::RunNow, 5).await,
        format!("it waits for prerequisite {}", id(1))
    );
    assert_eq!(t.admin().explain(BulkAction::RunNow, &[id(99)]).await, Ok([].into()));
    let second = insert(&t.store, &a, vec![unclaimed(unique(10, "u"), "a")]).await;
    assert_eq!(second, [Inserted::Another(id(8))]);

    let jobs = claims(&t, &a, &[1, 3, 7, 8]).await;
    assert_eq!(jobs[0].attempt, 2);
    run(&t, &a, &jobs, &Disposition::Succeeded("1".into())).await;
    assert_eq!(state(&t.store, 6).await, JobState::Succeeded);
    claims(&t, &a, &[9]).await;
    changes(&t, BulkAction::RunNow, &[4, 5, 9], &[4, 5]).await;
    claims(&t, &a, &[4, 5]).await;
}

pub(super) async fn running_a_job_early_ends_its_sleep_but_respects_paused_queues_limits_and_expiry(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let value = StepValue::SleepMs(HOUR_MS);
    ask(&t.store, SaveStep::new(claim(1, 1), "nap", value)).await.unwrap();
    let delay = Duration::from_millis(HOUR_MS);
    finish(
        &t.store,
        vec![ended(1, Disposition::Snoozed { delay, reason: "nap".into(), kind: None })],
    )
    .await;
    let (target, limit) = (LimitTarget::key("k"), Some(Limit::new().concurrency(1)));
    ask(&t.store, SetLimit { target, limit, is_default: false }).await.unwrap();
    set_paused(&t, "mail", true).await;
    let limited = [4, 5].map(|n| {
        let mut job = spec(n);
        job.terms.limit = Some("k".into());
        job
    });
    let jobs = [in_queue(2, "mail"), expiring(3, Due::After { ms: 5 })].into_iter().chain(limited);
    add(&t, &a, jobs.map(|job| JobSpec { due: at(HOUR_MS), ..job })).await;

    changes(&t, BulkAction::RunNow, &[1, 2, 3, 4], &[1, 2, 3, 4]).await;
    t.clock.advance(Duration::from_millis(5));
    changes(&t, BulkAction::RunNow, &[5], &[5]).await;
    renew(&t.store, &a).await.unwrap();
    claims(&t, &a, &[1, 4]).await;
    let woken = StepRecord::new("nap".into(), 1, START_MS, None, Some(0));
    assert_eq!(ask(&t.store, ReadSteps::all(id(1))).await, Ok(vec![woken]));
    assert_eq!(recorded(&t, [3]).await, [Some(Recorded::Expired)]);
    finds(&t, &with_status(&[JobStatus::Due]), &[1, 2, 4, 5]).await;
    changes(&t, BulkAction::RunNow, &[2, 5], &[]).await;
    let paused = "it is due already, and waits for paused queue mail";
    assert_eq!(why(&t, BulkAction::RunNow, 2).await, paused);

    // Deleting the job that holds the limit's only permit lets the other one run.
    changes(&t, BulkAction::Delete, &[1, 2, 4], &[1, 2, 4]).await;
    assert_eq!(ask(&t.store, ReadSteps::all(id(1))).await, Ok(vec![]));
    claims(&t, &a, &[5]).await;
}

pub(super) async fn running_flows_early_in_bulk_ends_only_one_sleep_of_each_flow(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let sleep = async |job: &ClaimedJob, name: &str, ms| {
        let (claim, delay) = (job.claim(), Duration::from_millis(ms));
        start(&t.store, &a, vec![claim]).await;
        let step = SaveStep::new(claim, name, StepValue::SleepMs(ms));
        assert_eq!(ask(&t.store, step).await, Ok(Saved::Stored));
        let disposition = Disposition::Snoozed { delay, reason: name.into(), kind: None };
        finish(&t.store, vec![FinishedAttempt { claim, disposition }]).await;
    };
    add(&t, &a, [spec(0)]).await;
    sleep(&claims(&t, &a, &[0]).await[0], "long", 3 * HOUR_MS).await;
    // These jobs fill the first batch of the bulk action. Job 0 then starts a shorter sleep, whose
    // due time is in the range that the second batch scans.
    let others = BULK_STEP_MAX as u64;
    add(&t, &a, (1..=others).map(|n| delayed(n, 2 * HOUR_MS))).await;
    let scheduled = with_status(&[JobStatus::Scheduled]);
    let sleep_again = async |_: &[JobId]| {
        t.clock.advance(Duration::from_millis(1));
        let claimed = claim_due(&t.store, &a, 1_000).await;
        if let Some(job) = claimed.iter().find(|job| job.spec.id == id(0)) {
            sleep(job, "short", HOUR_MS).await;
        }
    };
    let done = apply_to_all(&t, BulkAction::RunNow, &scheduled, None, sleep_again).await;
    assert_eq!(done, (others + 1, 0));
    finds(&t, &scheduled, &[0]).await;
}

pub(super) async fn deletion_skips_running_jobs_and_jobs_whose_outcome_is_still_needed(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let success = || Disposition::Succeeded("1".into());
    let ends = [success(), success(), Disposition::Dead("no".into()), backoff(HOUR_MS)];
    add_run(&t, &a, (1..).map(spec).zip(ends)).await;
    insert(&t.store, &a, vec![claimed(5, &a), claimed(6, &a)]).await;
    start(&t.store, &a, vec![claim(6, 1)]).await;
    let reader = JobSpec { due: at(HOUR_MS), ..after(7, &[(2, true)]) };
    add(&t, &a, [reader, spec(8), after(9, &[(8, true)]), spec(10), after(11, &[(10, false)])])
        .await;

    changes(&t, BulkAction::Delete, &[8, 1, 1, 2, 3, 4, 5, 6, 10, 99], &[8, 1, 3, 4, 5]).await;
    assert_eq!(start(&t.store, &a, vec![claim(5, 1)]).await, [false]);
    assert_eq!(renew(&t.store, &a).await, Ok(vec![]), "the running job is not cancelled");
    assert_eq!(why(&t, BulkAction::Delete, 6).await, "it is running; cancel it first");
    assert!(why(&t, BulkAction::Delete, 2).await.contains("still needs its outcome"));
    let outcomes = [Some(Recorded::DependencyFailed), Some(Recorded::Cancelled)];
    assert_eq!(recorded(&t, [9, 10]).await, outcomes);
    let refused = ask(&t.store, CheckRetry { jobs: vec![id(9)] }).await;
    assert_eq!(refused, Ok(vec![(id(9), RetryRefusal::PrerequisiteMissing)]));
    claims(&t, &a, &[11]).await;

    changes(&t, BulkAction::Delete, &[2, 7, 9, 10, 11], &[2, 7, 9, 10, 11]).await;
    finds(&t, &JobQuery::default(), &[6]).await;
    add(&t, &a, [spec(3)]).await;
    assert_eq!(ask(&t.store, ReadJob { job: id(3) }).await.unwrap().unwrap().errors, []);
}

pub(super) async fn deleting_a_job_frees_its_serial_unique_and_debounce_keys(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    add(&t, &a, [serial(1, "k"), serial(2, "k"), serial(3, "k"), unique(4, "u")]).await;
    add(&t, &a, [5, 6].map(|n| debounced(n, "leader", 1, None))).await;
    add(&t, &a, [7, 8].map(|n| debounced(n, "replaced", 1, None))).await;
    changes(&t, BulkAction::Delete, &[1, 4, 6, 7], &[1, 4, 6, 7]).await;
    assert_eq!(state(&t.store, 5).await, JobState::Cancelled);
    add(&t, &a, [unique(9, "u"), debounced(10, "leader", 1, None)]).await;
    t.clock.advance(Duration::from_millis(1));
    let jobs = claims(&t, &a, &[2, 8, 9, 10]).await;
    run(&t, &a, &jobs, &Disposition::Succeeded("1".into())).await;
    claims(&t, &a, &[3]).await;
}

pub(super) async fn bulk_action_changes_each_job_only_once_even_if_the_job_fails_again_meanwhile(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let (all, dead) = (BULK_STEP_MAX as u64 + 20, Disposition::Dead("no".into()));
    add_run(&t, &a, (0..all).map(|n| (spec(n), dead.clone()))).await;
    let seen = RefCell::new(Vec::new());
    let fail_again = async |jobs: &[JobId], disposition: &Disposition| {
        seen.borrow_mut().extend_from_slice(jobs);
        let claimed = claim_due(&t.store, &a, 1_000).await;
        assert_eq!(claimed.len(), jobs.len());
        run(&t, &a, &claimed, disposition).await;
    };
    let everything = JobQuery::default();
    let retried = apply_to_all(&t, BulkAction::Retry, &everything, None, async |jobs| {
        fail_again(jobs, &dead).await;
    });
    assert_eq!(retried.await, (all, 0));
    assert_eq!(seen.take(), Vec::from_iter((0..all).map(id)), "the oldest job is first");

    let soon = backoff(10);
    apply_to_all(&t, BulkAction::Retry, &everything, None, async |jobs| {
        fail_again(jobs, &soon).await;
    })
    .await;
    add(&t, &a, [delayed(all, HOUR_MS), after(all + 1, &[(0, true)])]).await;
    let early = apply_to_all(&t, BulkAction::RunNow, &everything, None, async |jobs| {
        fail_again(jobs, &soon).await;
    });
    assert_eq!(early.await, (all + 1, 1));
}

pub(super) async fn bulk_action_skips_jobs_that_were_enqueued_after_its_matches_were_counted(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    add(&t, &a, [delayed(1, HOUR_MS), spec(2), spec(3)]).await;
    let waiting = with_status(&[JobStatus::Due, JobStatus::Scheduled]);
    let (counted, start) = count(&t, &waiting).await;
    assert_eq!(counted, 3);
    // In SQLite, the next job reuses the sequence number of the deleted one.
    changes(&t, BulkAction::Delete, &[3], &[3]).await;
    t.clock.advance(Duration::from_millis(1));
    add(
        &t,
        &a,
        [spec(4), delayed(5, HOUR_MS)].map(|job| JobSpec { enqueued_ms: START_MS + 1, ..job }),
    )
    .await;
    let all = JobQuery::default();
    for (action, query, changed) in [
        (BulkAction::Retry, &waiting, 0),
        (BulkAction::Cancel, &waiting, 2),
        (BulkAction::Retry, &all, 2),
        (BulkAction::Delete, &all, 2),
    ] {
        let done = apply_to_all(&t, action, query, Some(start.clone()), async |_| {}).await;
        assert_eq!(done, (changed, 0), "{action:?}");
    }
    finds(&t, &all, &[4, 5]).await;
}

pub(super) async fn deleting_an_error_group_deletes_exactly_the_jobs_in_that_group(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let traceback = |cause| format!("Traceback:\n  {}\n{cause}\n", "frame ".repeat(99));
    let (timeout, denied) = (traceback("Timeout"), traceback("Denied"));
    let errors = [
        "",
        "7",
        "7 8",
        "refused",
        "Refused",
        "refused twice",
        "not refused",
        "port 80 refused",
        "port 443 refused",
        "no error-group:0123456789abcdef",
        &timeout,
        &timeout,
        &denied,
    ];
    let dead = |job, error: &str| (job, Disposition::Dead(error.into()));
    add_run(&t, &a, (0..).zip(errors).map(|(n, error)| dead(spec(n), error))).await;
    add_run(&t, &a, [dead(JobSpec { handler: handler("other"), ..spec(99) }, "refused")]).await;
    // The first search matches only some of the jobs of one error group.
    for (filter, groups) in [(Some("443"), 1), (None, 12)] {
        let shown = query(|it| it.error = filter.map(Into::into));
        let found = whole(async || t.admin().groups(&shown).await, |it| it.cut_short).await;
        assert_eq!(found.groups.len(), groups);
        let of = |search: &str| query(|it| it.error = Some(search.into()));
        for group in &found.groups {
            assert_eq!(count(&t, &of(&group.search)).await.0, group.count, "{group:?}");
        }
        for group in found.groups {
            let done =
                apply_to_all(&t, BulkAction::Delete, &of(&group.search), None, async |_| {}).await;
            assert_eq!(done, (group.count, 0), "{group:?}");
            assert_eq!(t.admin().lookup(vec![group.example]).await, Ok(vec![]));
        }
    }
    finds(&t, &JobQuery::default(), &[]).await;
}

pub(super) async fn bulk_action_skips_jobs_that_finished_after_its_matches_were_counted(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let (dies, dead) = (Disposition::Dead("no".into()), with_status(&[JobStatus::Dead]));
    add_run(&t, &a, [(spec(1), dies.clone())]).await;
    add(&t, &a, [spec(2)]).await;
    let (counted, start) = count(&t, &dead).await;
    t.clock.advance(Duration::from_millis(5));
    run(&t, &a, &claims(&t, &a, &[2]).await, &dies).await;
    for (action, changed) in [(BulkAction::Delete, counted), (BulkAction::Retry, 0)] {
        let done = apply_to_all(&t, action, &dead, Some(start.clone()), async |_| {}).await;
        assert_eq!(done, (changed, 0), "{action:?}");
    }
    finds(&t, &dead, &[2]).await;
    // The bulk action still finds the job after the clock is set back.
    t.clock.shift_wall_clock(-60_000);
    assert_eq!(apply_to_all(&t, BulkAction::Delete, &dead, None, async |_| {}).await, (1, 0));
}

pub(super) async fn pruning_can_be_stopped_between_batches_without_losing_count_of_removed_jobs(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let succeeded =
        (1..=PRUNE_MAX as u64 + 1).map(|n| (spec(n), Disposition::Succeeded("1".into())));
    add_run(&t, &a, succeeded.chain([(spec(0), Disposition::Dead("no".into()))])).await;
    let pruning =
        PruneOptions { states: &[JobState::Succeeded, JobState::Dead], ..PruneOptions::default() };
    let mut counts = Pruned::default();
    let stopped = t.admin().prune(pruning, &mut counts, ready("signal")).await;
    assert_eq!((stopped, counts.removed), (Ok(Some("signal")), PRUNE_MAX));
    let stopped = t.admin().prune(pruning, &mut counts, pending::<()>()).await;
    assert_eq!((stopped, counts.removed), (Ok(None), PRUNE_MAX + 2));
}

pub(super) async fn bulk_actions_find_jobs_that_were_stored_while_the_clock_was_wrong(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let (all, mut jobs) = (JobQuery::default(), Vec::new());
    // Create one dead and one sleeping job under each of a fast, a slow and a correct clock.
    for (n, error_ms) in [(0, YEAR_MS), (2, -YEAR_MS), (4, 0)] {
        t.clock.shift_wall_clock(error_ms);
        insert(&t.store, &a, vec![claimed(n, &a)]).await;
        start(&t.store, &a, vec![claim(n, 1)]).await;
        let (value, delay) = (StepValue::SleepMs(HOUR_MS), Duration::from_millis(HOUR_MS));
        ask(&t.store, SaveStep::new(claim(n, 1), "nap", value)).await.unwrap();
        finish(
            &t.store,
            vec![ended(n, Disposition::Snoozed { delay, reason: "nap".into(), kind: None })],
        )
        .await;
        add_run(&t, &a, [(spec(n + 1), Disposition::Dead("no".into()))]).await;
        t.clock.shift_wall_clock(-error_ms);
        jobs.extend([n, n + 1]);
        finds(&t, &all, &jobs).await;
        assert_eq!(count(&t, &all).await.0, n + 2);
    }
    let totals = take_census(&t.store, CensusBudget::default(), &[], &[]).await.unwrap().totals;
    assert_eq!((totals.scheduled, totals.dead), (3, 3));
    for (action, status, jobs) in [
        (BulkAction::RunNow, JobStatus::Scheduled, 3),
        (BulkAction::Retry, JobStatus::Dead, 3),
        (BulkAction::Cancel, JobStatus::Due, 6),
        (BulkAction::Delete, JobStatus::Cancelled, 6),
    ] {
        let query = with_status(&[status]);
        let (counted, start) = count(&t, &query).await;
        let done = apply_to_all(&t, action, &query, Some(start), async |_| {}).await;
        assert_eq!((counted, done), (jobs, (jobs, 0)), "{action:?}");
    }
}

pub(super) async fn pruning_continues_after_the_clock_is_corrected(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let age = Duration::from_secs(2);
    let prune = async || ask(&t.store, Prune { state: JobState::Dead, age, max: 9 }).await;
    for (n, step_ms) in [(1, YEAR_MS), (2, -2 * YEAR_MS), (3, YEAR_MS)] {
        t.clock.shift_wall_clock(step_ms);
        add_run(&t, &a, [(spec(n), Disposition::Dead("no".into()))]).await;
        for removed in [0, 1] {
            t.clock.advance(age / 2);
            assert_eq!(prune().await, Ok(removed), "job {n}");
        }
    }
}
