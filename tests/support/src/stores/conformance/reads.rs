//! Lookups, lists and operator actions.

use std::time::Duration;

use meshwork_protocol::id::FencingToken;
use meshwork_protocol::job::{Disposition, Due, JobSpec, JobState, Recorded};
use meshwork_protocol::store::jobs::attempts::ATTEMPT_ERRORS_MAX;
use meshwork_protocol::store::nodes::recovery::{Charges, INTERRUPTED};
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

pub(super) async fn lookup_returns_the_outcome(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    insert(&t.store, &a, vec![unclaimed(spec(4), "a")]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    let dead = FinishedAttempt {
        claim: claim(2, 1),
        disposition: Disposition::Dead("no such file".into()),
    };
    finish(&t.store, vec![succeeded(1, 1), dead]).await;
    let row = |n, state, attempts, recorded| JobRow {
        id: id(n),
        state,
        attempts,
        recorded,
        last_error: None,
        progress: None,
    };
    let dead = Recorded::Dead { error: "no such file".into(), attempts: 1 };
    assert_eq!(
        ask(&t.store, Lookup { jobs: vec![id(4), id(2), id(1), id(3)] }).await,
        Ok(vec![
            row(4, JobState::Queued, 0, None),
            row(2, JobState::Dead, 1, Some(dead)),
            row(1, JobState::Succeeded, 1, Some(Recorded::Succeeded("1".into()))),
            row(3, JobState::Claimed, 0, None),
        ])
    );
    let mut counts = Counts::default();
    for state in [JobState::Queued, JobState::Dead, JobState::Succeeded, JobState::Claimed] {
        counts.set(state, 1);
    }
    assert_eq!(ask(&t.store, CountJobs).await, Ok(counts));
}

pub(super) async fn requests_ignore_unknown_jobs(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    assert_eq!(ask(&t.store, Lookup { jobs: vec![id(1)] }).await, Ok(vec![]));
    assert_eq!(cancel(&t, [1]).await, Cancelled::default());
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [false]);
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [false]);
    assert_eq!(insert(&t.store, &a, vec![]).await, []);
    assert_eq!(
        ask(&t.store, ClaimsOf { owner: owner("nobody", 1) }).await,
        Ok(Holdings::default())
    );
    assert_eq!(ask(&t.store, Retire { owner: owner("nobody", 1) }).await, Ok(0));
    let unregistered = owner("nobody", 1);
    assert_eq!(
        ask(&t.store, Renew { owner: unregistered.clone() }).await,
        Err(StoreError::LeaseLost(unregistered))
    );
}

pub(super) async fn closing_the_store_answers_earlier_requests_and_rejects_later_ones(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let insert = t.store.call(Insert { owner: a.clone(), jobs: vec![claimed(1, &a)] });
    let (inserted, ()) = futures_util::future::join(insert, t.store.close()).await;
    assert_eq!(inserted, Ok(vec![Inserted::Claimed(FencingToken(1))]));
    assert_eq!(ask(&t.store, CountJobs).await, Err(StoreError::Stopped));
}

pub(super) async fn jobs_are_listed_newest_first_in_pages(t: Subject) {
    let page =
        async |cursor, max| t.admin().search(&JobQuery::default(), cursor, max).await.unwrap();
    assert_eq!(page(None, 2).await, SearchPage::default());
    let [a] = register(&t.store, ["a"]).await;
    let jobs = [3, 1, 4, 5, 2].map(|n| unclaimed(spec(n), "a"));
    insert(&t.store, &a, jobs.to_vec()).await;
    let (mut before, mut pages) = (None, Vec::new());
    loop {
        let page = page(before, 2).await;
        pages.push(page.jobs.iter().map(|job| job.id).collect::<Vec<_>>());
        // A job inserted between two pages does not appear on later pages.
        insert(&t.store, &a, vec![unclaimed(spec(10 + pages.len() as u64), "a")]).await;
        before = page.next;
        if before.is_none() {
            break;
        }
    }
    assert_eq!(pages, [vec![id(2), id(5)], vec![id(4), id(1)], vec![id(3)]]);
    let none = page(None, 0).await;
    assert_eq!(none.jobs.len(), 1, "a page has room for one");
}

pub(super) async fn a_tenants_jobs_of_each_status_are_listed_newest_first(t: Subject) {
    use JobStatus::{Cancelled, Dead, Due, Retrying, Running, Succeeded};
    const STATUSES: [JobStatus; 6] = [Due, Running, Retrying, Succeeded, Dead, Cancelled];
    const TENANTS: [&str; 3] = ["default", "x", "y"];
    let (status_of, tenant_of) =
        (|n: u64| STATUSES[n as usize % 6], |n: u64| TENANTS[n as usize / 6 % 3]);
    let [a] = register(&t.store, ["a"]).await;
    for n in 1..=54 {
        let mut job = if matches!(status_of(n), Due | Cancelled) {
            unclaimed(spec(n), "a")
        } else {
            claimed(n, &a)
        };
        job.spec = JobSpec { tenant: tenant_of(n).parse().unwrap(), ..spec(n) }.into();
        insert(&t.store, &a, vec![job]).await;
    }
    // The order of the outcomes must not matter.
    for n in (1..=54).rev().filter(|n| status_of(*n) != Due) {
        start(&t.store, &a, vec![claim(n, 1)]).await;
        let disposition = match status_of(n) {
            Retrying => {
                Disposition::RetryAfter { delay: Duration::from_secs(9), error: "no".into() }
            }
            Dead => Disposition::Dead("no".into()),
            Succeeded => succeeded(n, 1).disposition,
            Cancelled => {
                ask(&t.store, Cancel { jobs: vec![id(n)] }).await.unwrap();
                continue;
            }
            _ => continue,
        };
        finish(&t.store, vec![FinishedAttempt { claim: claim(n, 1), disposition }]).await;
    }
    let pairs = STATUSES
        .iter()
        .enumerate()
        .flat_map(|(nth, first)| STATUSES[nth..].iter().map(move |second| vec![*first, *second]));
    for (statuses, tenant) in pairs.flat_map(|it| ["default", "x"].map(|name| (it.clone(), name))) {
        let is_listed = |n: &u64| tenant_of(*n) == tenant && statuses.contains(&status_of(*n));
        let expected: Vec<_> = (1..=54).rev().filter(is_listed).map(id).collect();
        let mut query = JobQuery::default();
        (query.tenant, query.statuses, query.newest_first) = (tenant.parse().ok(), statuses, true);
        let (mut cursor, mut listed) = (None, Vec::new());
        loop {
            let page = t.admin().search(&query, cursor, 2).await.unwrap();
            listed.extend(page.jobs.iter().map(|job| job.id));
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
        }
        assert_eq!(listed, expected, "{query:?}");
    }
}

pub(super) async fn listing_applies_its_filter(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let of = |n, name: &str, tenant: &str| {
        let (handler, tenant) = (handler(name), tenant.parse().unwrap());
        unclaimed(JobSpec { handler, tenant, enqueued_ms: START_MS + n, ..spec(n) }, "a")
    };
    let later = unclaimed(JobSpec { due: at(50), ..spec(7) }, "a");
    let jobs = vec![
        of(1, "digest", "x"),
        of(2, "archive", "x"),
        of(3, "archive", "y"),
        of(4, "archive", "x"),
        claimed(5, &a),
        claimed(6, &a),
        later,
        claimed(8, &a),
    ];
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(6, 1), claim(8, 1)]).await;
    finish(
        &t.store,
        vec![FinishedAttempt { claim: claim(8, 1), disposition: Disposition::Dead("no".into()) }],
    )
    .await;
    ask(&t.store, Cancel { jobs: vec![id(2)] }).await.unwrap();

    use JobStatus::{Cancelled, Dead, Running, Scheduled, Succeeded};
    let with = async |statuses: &[JobStatus]| list(&t, |it| it.statuses = statuses.to_vec()).await;
    let waiting = list(&t, |it| {
        (it.statuses, it.newest_first) = (vec![JobStatus::Due, Scheduled], true);
    });
    assert_eq!(waiting.await, [7, 5, 4, 3, 1].map(id));
    assert_eq!(with(&[Running]).await, [id(6)]);
    assert_eq!(with(&[Dead]).await, [id(8)]);
    assert_eq!(with(&[Cancelled, Dead]).await, [8, 2].map(id));
    assert_eq!(with(&[Dead, Scheduled]).await, [8, 7].map(id));
    assert_eq!(with(&[Succeeded]).await, []);

    let archived = async |set: fn(&mut JobQuery)| {
        let of_archive = |it: &mut JobQuery| {
            it.handler = Some(handler("archive"));
            set(it);
        };
        list(&t, of_archive).await
    };
    assert_eq!(archived(|_| {}).await, [4, 3, 2].map(id));
    assert_eq!(archived(|it| it.tenant = "x".parse().ok()).await, [4, 2].map(id));
    let cancelled = archived(|it| (it.tenant, it.statuses) = ("x".parse().ok(), vec![Cancelled]));
    assert_eq!(cancelled.await, [id(2)]);
    assert_eq!(list(&t, |it| it.handler = Some(handler("nobody"))).await, []);
    let between = list(&t, |it| {
        (it.accepted_from_ms, it.accepted_before_ms) = (Some(START_MS + 2), Some(START_MS + 4));
    });
    assert_eq!(between.await, [3, 2].map(id));
    assert_eq!(archived(|it| it.accepted_before_ms = Some(u64::MAX)).await, [4, 3, 2].map(id));

    let keyed =
        |n, key: &str| unclaimed(JobSpec { key: Some(key.into()), priority: -3, ..spec(n) }, "a");
    insert(&t.store, &a, vec![keyed(9, "ada"), keyed(10, "adam")]).await;
    let jobs = summaries(&t.store, |it| it.key = Some("ada".into())).await;
    let told: Vec<_> = jobs.iter().map(|job| (job.id, job.key.as_deref(), job.priority)).collect();
    assert_eq!(told, [(id(9), Some("ada"), -3)]);
}

pub(super) async fn job_summary_reports_the_state_and_timestamps_of_the_job(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let later = unclaimed(JobSpec { due: Due::After { ms: 500 }, ..spec(1) }, "a");
    insert(&t.store, &a, vec![later, claimed(2, &a), claimed(3, &a)]).await;
    start(&t.store, &a, vec![claim(2, 1), claim(3, 1)]).await;
    t.clock.advance(Duration::from_millis(20));
    let delay = Duration::from_millis(70);
    let again = Disposition::RetryAfter { delay, error: "io".into() };
    finish(
        &t.store,
        vec![FinishedAttempt { claim: claim(2, 1), disposition: again }, succeeded(3, 1)],
    )
    .await;
    t.clock.advance(Duration::from_millis(10));
    let jobs = summaries(&t.store, |_| {}).await;
    let of = |n| JobSummary {
        id: id(n),
        handler: handler("digest"),
        tenant: "default".parse().unwrap(),
        key: spec(n).key,
        priority: 0,
        state: JobState::Scheduled,
        attempts: 0,
        max_attempts: 3,
        accepted_ms: START_MS,
        due_in: None,
        finished_ms: None,
        owner: None,
        error: None,
    };
    let ended = JobSummary {
        state: JobState::Succeeded,
        attempts: 1,
        finished_ms: Some(START_MS + 20),
        owner: Some(node("a")),
        ..of(3)
    };
    let failed = JobSummary {
        state: JobState::Failed,
        attempts: 1,
        due_in: Some(Duration::from_millis(60)),
        error: Some("io".into()),
        ..of(2)
    };
    let scheduled = JobSummary { due_in: Some(Duration::from_millis(470)), ..of(1) };
    assert_eq!(jobs, [ended, failed, scheduled]);
}

pub(super) async fn job_record_includes_recent_attempt_errors(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    assert_eq!(ask(&t.store, ReadJob { job: id(1) }).await, Ok(None));
    let full = JobSpec { key: Some("k".into()), priority: 3, max_attempts: 99, ..spec(1) };
    let read = async || ask(&t.store, ReadJob { job: id(1) }).await.unwrap().unwrap();
    insert(&t.store, &a, vec![unclaimed(full.clone(), "b")]).await;
    let new = read().await;
    assert_eq!((&*new.spec, &new.affinity, new.errors), (&full, &node("b"), vec![]));
    assert_eq!(
        (new.result, new.charges, new.summary.state),
        (None, Charges::default(), JobState::Queued)
    );

    let attempts = ATTEMPT_ERRORS_MAX as u64 + 2;
    for n in 1..=attempts {
        let claimed = claim_due(&t.store, &a, 1).await;
        let claim = claimed[0].claim();
        start(&t.store, &a, vec![claim]).await;
        t.clock.advance(Duration::from_millis(1));
        let (delay, error) = (Duration::ZERO, format!("no {n}"));
        let disposition = if n == attempts {
            // This attempt is not counted, but its error is still recorded as attempt 12.
            Disposition::GivenUp { delay, error, kind: None }
        } else {
            Disposition::RetryAfter { delay, error }
        };
        assert_eq!(finish(&t.store, vec![FinishedAttempt { claim, disposition }]).await, [true]);
    }
    let error = |n: u64| AttemptError {
        at_ms: START_MS + n,
        attempt: n as u32,
        node: node("a"),
        error: format!("no {n}"),
    };
    let failed = read().await;
    assert_eq!(failed.errors, (3..=attempts).map(error).collect::<Vec<_>>());
    assert_eq!(failed.summary.attempts, attempts as u32 - 1);

    // A crash is recorded as an error, but a failure under a stale claim is not.
    let claim = claim_due(&t.store, &a, 1).await[0].claim();
    start(&t.store, &a, vec![claim]).await;
    let reap = Reap { owner: a.clone(), renewals: 0, ended: true };
    assert!(ask(&t.store, reap).await.unwrap().is_some());
    let disposition = Disposition::Dead("late".into());
    assert_eq!(finish(&t.store, vec![FinishedAttempt { claim, disposition }]).await, [false]);
    let crashed = read().await;
    let last = crashed.errors.last().unwrap();
    assert_eq!((last.attempt, &*last.error), (attempts as u32, INTERRUPTED));
    assert_eq!(crashed.charges, Charges { crashes: 1, lapses: 0 });
    assert_eq!(crashed.errors.len(), ATTEMPT_ERRORS_MAX);
}

pub(super) async fn retried_dead_job_restarts_from_its_first_attempt(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let jobs = vec![claimed(1, &a), unclaimed(spec(2), "a"), claimed(3, &a), claimed(4, &a)];
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(1, 1), claim(3, 1)]).await;
    let dead = FinishedAttempt { claim: claim(1, 1), disposition: Disposition::Dead("no".into()) };
    finish(&t.store, vec![dead, succeeded(3, 1)]).await;
    ask(&t.store, Cancel { jobs: vec![id(2)] }).await.unwrap();
    t.clock.advance(Duration::from_millis(40));
    let all = [2, 9, 3, 4, 1].map(id).to_vec();
    let replay = RetryJobs { jobs: all };
    assert_eq!(ask(&t.store, replay.clone()).await, Ok(vec![id(2), id(1)]));
    assert_eq!(ask(&t.store, replay).await, Ok(vec![]), "once");
    let read = ask(&t.store, ReadJob { job: id(1) }).await.unwrap().unwrap();
    let JobSummary { state, attempts, finished_ms, owner, error, .. } = read.summary;
    assert_eq!((state, attempts, finished_ms), (JobState::Queued, 0, None));
    assert_eq!((owner, error), (None, None));
    assert_eq!(read.errors.len(), 1, "what went wrong stays on record");

    t.clock.advance(Duration::from_millis(5));
    let claimed = claim_due(&t.store, &a, 10).await;
    assert_eq!(brief(&claimed), [(id(1), 3, 1), (id(2), 2, 1)]);
    assert_eq!(claimed[0].due_for, Duration::from_millis(5), "due since it was replayed");
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [false], "the first life is over");
    start(&t.store, &a, vec![claim(1, 3)]).await;
    assert_eq!(finish(&t.store, vec![succeeded(1, 3)]).await, [true]);
    let counts = ask(&t.store, CountJobs).await.unwrap();
    assert_eq!((counts.of(JobState::Succeeded), counts.of(JobState::Dead)), (2, 0));
}

pub(super) async fn old_jobs_are_pruned_in_batches_by_completion_time(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=6).map(|n| claimed(n, &a)).collect()).await;
    // The jobs finish in the order 3, 1, 2, 4, one second apart. Jobs 5 and 6 never finish.
    for n in [3, 1, 2, 4] {
        start(&t.store, &a, vec![claim(n, 1)]).await;
        let dead =
            FinishedAttempt { claim: claim(n, 1), disposition: Disposition::Dead("no".into()) };
        finish(&t.store, vec![if n == 1 { dead } else { succeeded(n, 1) }]).await;
        t.clock.advance(Duration::from_secs(1));
    }
    let prune = async |state, age_s, max| {
        ask(&t.store, Prune { state, age: Duration::from_secs(age_s), max }).await.unwrap()
    };
    let left = async || list(&t, |_| {}).await;
    assert_eq!(prune(JobState::Succeeded, 5, 10).await, 0);
    t.clock.shift_wall_clock(3_600_000);
    assert_eq!(prune(JobState::Succeeded, 5, 10).await, 0, "a clock that is set ages nobody");
    t.clock.shift_wall_clock(-3_600_000);
    assert_eq!(prune(JobState::Succeeded, u64::MAX, 10).await, 0);
    assert_eq!(prune(JobState::Claimed, 0, 10).await, 0, "what has not ended stays");
    assert_eq!(prune(JobState::Succeeded, 2, 1).await, 1);
    assert_eq!(left().await, [6, 5, 4, 2, 1].map(id));
    assert_eq!(prune(JobState::Succeeded, 2, 10).await, 1);
    assert_eq!(left().await, [6, 5, 4, 1].map(id));
    assert_eq!(prune(JobState::Dead, 3, 10).await, 1);
    assert_eq!(ask(&t.store, ReadJob { job: id(1) }).await, Ok(None));
    assert_eq!(ask(&t.store, CountJobs).await.unwrap().total(), 3);
    // A pruned job's id can be reused, and the new job has no error history.
    assert_eq!(insert(&t.store, &a, vec![unclaimed(spec(1), "a")]).await, [Inserted::Unclaimed]);
    let again = ask(&t.store, ReadJob { job: id(1) }).await.unwrap().unwrap();
    assert_eq!((again.errors, again.summary.state), (vec![], JobState::Queued));
}
