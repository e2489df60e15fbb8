//! Claims, starts and completions.

use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::fair::{ClaimFilter, TenantOptions, TenantOptionsMap};
use meshwork_protocol::id::{FencingToken, Generation, JobId, Owner};
use meshwork_protocol::job::handlers::HandlersDigest;
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{
    ClaimedJob, Disposition, Due, JobSpec, JobState, Overrides, Recorded, RetryPolicy, Terms,
};
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

pub(super) async fn jobs_are_claimed_in_order_of_priority_and_then_affinity(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let job = |n, priority, affinity| {
        let spec = JobSpec { priority, key: Some("k".into()), ..spec(n) };
        unclaimed(spec, affinity)
    };
    insert(&t.store, &a, vec![job(1, 0, "b"), job(2, 0, "a")]).await;
    t.clock.advance(Duration::from_millis(5));
    let jobs = vec![
        job(3, 7, "b"),
        job(4, 7, "a"),
        job(5, 0, "a"),
        job(6, -3, "a"),
        job(7, 0, "nobody"),
        job(8, i16::MAX, "b"),
        job(9, i16::MIN, "a"),
    ];
    insert(&t.store, &b, jobs).await;
    let first = claim_due(&t.store, &a, 6).await;
    assert_eq!(
        brief(&first),
        [8, 4, 3, 2, 5, 1].map(|n| (id(n), 1, 1)),
        "by priority; within one own ones by age, then others"
    );
    let rest = claim_due(&t.store, &a, 100).await;
    assert_eq!(brief(&rest), [7, 6, 9].map(|n| (id(n), 1, 1)));
    assert_eq!(claim_due(&t.store, &b, 100).await, []);
}

pub(super) async fn claimed_job_has_every_field_that_it_was_inserted_with(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let full = JobSpec {
        arguments: "{\"text\":\"ü\u{1}\\u0000 🦀\"}".into(),
        key: Some("tenant/42".into()),
        tenant: "acme".parse().unwrap(),
        priority: -7,
        due: Due::At { unix_ms: 1 },
        max_attempts: u32::MAX,
        pinned: true,
        origin: node("elsewhere"),
        enqueued_ms: START_MS + 3,
        overrides: Overrides {
            retry: Some(RetryPolicy {
                backoff: Duration::from_millis(5),
                backoff_max: Duration::from_secs(7),
            }),
            timeout: Some(Duration::from_millis(1)),
        },
        terms: Terms {
            named_by: None,
            metadata: meshwork_protocol::job::metadata::Metadata::new([("locale", "d'é")]).ok(),
            debounce: None,
            inherits: Default::default(),
            at_most_once: true,
            unique: Some("user/ü".into()),
            expires: Some(Due::At { unix_ms: START_MS + 4 }),
            serial: Some("".into()),
            limit: None,
            limit_costs: None,
            trace: TraceContext::new(PARENT, "vendor=a b"),
            after: None,
            queue: Some("ü".parse().unwrap()),
        },
        ..spec(1)
    };
    let patient = Overrides { retry: None, timeout: Some(Duration::from_secs(86_400)) };
    let trace = TraceContext::new(PARENT, "");
    let terms = Terms { expires: Some(Due::After { ms: 9 }), trace, ..Terms::default() };
    let patient = JobSpec { overrides: patient, terms, ..spec(2) };
    let jobs = [full.clone(), patient.clone()].map(|spec| unclaimed(spec, "a"));
    insert(&t.store, &a, jobs.into()).await;
    let mut claimed = claim_due(&t.store, &a, 2).await;
    claimed.sort_by_key(|job| job.spec.id);
    assert_eq!((&*claimed[0].spec, &*claimed[1].spec), (&full, &patient));

    // PostgreSQL has a separate statement for a single job that can start at once.
    let terms =
        Terms { at_most_once: false, unique: None, expires: None, serial: None, ..full.terms };
    let plain = JobSpec { id: id(3), due: Due::AtOnce, terms, ..full };
    let job = NewJob { claim: true, ..unclaimed(plain.clone(), "a") };
    assert!(job.is_immediate(&a.node));
    insert(&t.store, &a, vec![job]).await;
    ask(&t.store, Release { owner: a.clone(), claims: vec![claim(3, 1)] }).await.unwrap();
    assert_eq!(*claim_due(&t.store, &a, 1).await[0].spec, plain);
}

pub(super) async fn claim_takes_no_more_jobs_than_requested(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (0..5).map(|n| unclaimed(spec(n), "b")).collect()).await;
    assert_eq!(claim_due(&t.store, &a, 0).await, []);
    assert_eq!(brief(&claim_due(&t.store, &a, 2).await), [(id(0), 1, 1), (id(1), 1, 1)]);
    assert_eq!(claim_due(&t.store, &a, usize::MAX).await.len(), 3);
}

pub(super) async fn claimed_job_can_be_started_only_once_and_only_by_its_owner(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    assert_eq!(start(&t.store, &b, vec![claim(1, 1)]).await, [false], "not the owner");
    assert_eq!(
        start(&t.store, &a, vec![claim(1, 1), claim(2, 2), claim(9, 1), claim(1, 1)]).await,
        [true, false, false, false],
        "each claim by itself: held, wrong token, unknown job, started already"
    );
    assert_eq!(state(&t.store, 1).await, JobState::Running);
    assert_eq!(state(&t.store, 2).await, JobState::Claimed);
}

pub(super) async fn insert_can_claim_and_start_a_job_in_one_write_if_its_options_allow(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let started = |n| NewJob { start: true, ..claimed(n, &a) };
    let once = Terms { at_most_once: true, ..Terms::default() };
    let later = JobSpec { due: Due::After { ms: 60_000 }, ..spec(4) };
    let jobs = vec![
        started(1),
        NewJob { claim: false, ..started(2) },
        NewJob { spec: JobSpec { terms: once, ..spec(3) }.into(), ..started(3) },
        NewJob { spec: later.into(), ..started(4) },
    ];
    let token = FencingToken(1);
    let (unclaimed, claimed) = (Inserted::Unclaimed, Inserted::Claimed(token));
    let made = insert(&t.store, &a, jobs).await;
    assert_eq!(made, [Inserted::Started(token), unclaimed, claimed, unclaimed]);
    assert_eq!(state(&t.store, 1).await, JobState::Running);
    let again = insert(&t.store, &a, vec![started(1), started(3)]).await;
    assert_eq!(again, [Inserted::Duplicate; 2], "a job that is there is not started by it");
    assert_eq!(state(&t.store, 3).await, JobState::Claimed);
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [false], "it has started");
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [true]);
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!((row.state, row.attempts), (JobState::Succeeded, 1));
    // A start that a drain undoes does not count as an attempt.
    insert(&t.store, &a, vec![started(5)]).await;
    let unstart = Unstart { owner: a.clone(), claims: vec![claim(5, 1)], due_for: None };
    assert_eq!(ask(&t.store, unstart).await, Ok(1));
    let again = claim_due(&t.store, &a, 9).await;
    assert_eq!(brief(&again), [(id(2), 1, 1), (id(5), 3, 1)]);
}

pub(super) async fn claim_starts_the_requested_number_of_jobs(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let in_a_minute = Some(Due::After { ms: 60_000 });
    let terms = [
        Terms::default(),
        Terms { at_most_once: true, ..Terms::default() },
        Terms { unique: Some("k".into()), ..Terms::default() },
        Terms { serial: Some("k".into()), ..Terms::default() },
        Terms { expires: in_a_minute, ..Terms::default() },
        Terms { expires: Some(at(60_000)), ..Terms::default() },
        Terms { queue: Some("q".parse().unwrap()), ..Terms::default() },
        Terms::default(),
    ];
    let job = |(n, terms)| unclaimed(JobSpec { terms, ..spec(n) }, "a");
    insert(&t.store, &a, (1..).zip(terms).map(job).collect()).await;
    let claim_due = async |start| {
        let due = ClaimDue { owner: a.clone(), max: 9, start, except: Arc::default() };
        ask(&t.store, due).await.unwrap()
    };
    let got = claim_due(7).await;
    let started = got.iter().map(|job| job.started_in.is_some()).collect::<Vec<_>>();
    assert_eq!(started, [true, false, true, true, false, false, true, false]);
    assert_eq!(got[0].started_in, Some(a.generation));
    assert!(brief(&got).into_iter().eq((1..=8).map(|n| (id(n), 1, 1))), "no other attempt");
    let states = ask(&t.store, Lookup { jobs: vec![id(1), id(8)] }).await.unwrap();
    let states: Vec<_> = states.iter().map(|row| (row.state, row.attempts)).collect();
    assert_eq!(states, [(JobState::Running, 1), (JobState::Claimed, 0)]);
    assert_eq!(start(&t.store, &a, vec![claim(1, 1), claim(8, 1)]).await, [false, true]);
    let ended = [1, 3, 4, 7, 8].map(|n| succeeded(n, 1));
    assert_eq!(finish(&t.store, ended.into()).await, [true; 5]);
    // Either job may have crashed the node, so each gets an exclusive run.
    let more = [9, 10].map(|n| NewJob { start: true, ..claimed(n, &a) });
    insert(&t.store, &a, more.into()).await;
    ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap();
    let due = ClaimDue { owner: b, max: 20, start: 20, except: Arc::default() };
    let got = ask(&t.store, due).await.unwrap();
    let started: Vec<_> = got.iter().filter(|job| job.started_in.is_some()).collect();
    assert_eq!((got.iter().filter(|job| job.is_suspect).count(), started.len()), (2, 0));
}

pub(super) async fn finishing_a_job_requires_the_fencing_token_of_the_running_attempt(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a), claimed(2, &a)]).await;
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [false], "it was never started");
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    assert_eq!(
        finish(&t.store, vec![succeeded(1, 2), succeeded(1, 1), succeeded(1, 1), succeeded(2, 1)])
            .await,
        [false, true, false, true]
    );
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!(row.recorded, Some(Recorded::Succeeded("1".into())));
}

/// An owner that was presumed dead must not overwrite its successor.
pub(super) async fn former_owner_cannot_change_a_job_that_another_node_has_taken_over(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    ask(&t.store, Reap { owner: a.clone(), renewals: 0, ended: true }).await.unwrap().unwrap();
    let again = claim_due(&t.store, &b, 1).await;
    assert_eq!(brief(&again), [(id(1), 3, 2)], "requeued: 2, claimed: 3; one attempt is spent");
    start(&t.store, &b, vec![claim(1, 3)]).await;

    let dead =
        FinishedAttempt { claim: claim(1, 1), disposition: Disposition::Dead("late".into()) };
    let delay = Duration::ZERO;
    let retried = FinishedAttempt {
        claim: claim(1, 1),
        disposition: Disposition::RetryAfter { delay, error: "late".into() },
    };
    assert_eq!(
        finish(&t.store, vec![succeeded(1, 1), dead, retried, succeeded(1, 2)]).await,
        [false; 4]
    );
    assert_eq!(ask(&t.store, Release { owner: a.clone(), claims: vec![claim(1, 3)] }).await, Ok(0));
    assert_eq!(state(&t.store, 1).await, JobState::Running);
    assert_eq!(finish(&t.store, vec![succeeded(1, 3)]).await, [true]);
}

pub(super) async fn only_the_running_attempt_of_a_job_can_record_progress(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    let progress = Progress::new(3, 10, "größer");
    let say = |of: &[(u64, u64)]| {
        let said = of.iter().map(|(n, token)| (claim(*n, *token), progress.clone()));
        ask(&t.store, NoteProgress { progress: said.collect() })
    };
    let told = async |n| {
        let rows = ask(&t.store, Lookup { jobs: vec![id(n)] }).await.unwrap();
        let record = ask(&t.store, ReadJob { job: id(n) }).await.unwrap().unwrap();
        assert_eq!(rows[0].progress, record.progress);
        record.progress
    };
    assert_eq!(say(&[(1, 1), (2, 9), (3, 1), (7, 1)]).await, Ok(1), "one runs by its claim");
    assert_eq!((told(1).await, told(2).await, told(3).await), (Some(progress.clone()), None, None));
    let dead =
        FinishedAttempt { claim: claim(1, 1), disposition: Disposition::Dead("full".into()) };
    finish(&t.store, vec![dead]).await;
    assert_eq!(say(&[(1, 1)]).await, Ok(0), "it runs no more");
    assert_eq!(told(1).await, Some(progress.clone()), "as far as it was");
    ask(&t.store, RetryJobs { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!(told(1).await, None);
}

pub(super) async fn claim_skips_tenants_and_handlers_at_a_limit(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let both = Register {
        node: node("a"),
        at_least: Generation(1),
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: set(&["digest", "archive"]),
        term: None,
    };
    let a = Owner { generation: ask(&t.store, both).await.unwrap().generation, ..a };
    let of = |n, tenant: &str, name: &str, priority| {
        let (tenant, handler) = (tenant.parse().unwrap(), handler(name));
        unclaimed(JobSpec { tenant, handler, priority, ..spec(n) }, "a")
    };
    let jobs = vec![
        of(1, "loud", "digest", 9),
        of(2, "loud", "digest", -9),
        of(3, "quiet", "archive", 9),
        of(4, "quiet", "digest", 0),
        of(5, "other", "digest", 0),
        of(6, "loud", "archive", 0),
    ];
    insert(&t.store, &a, jobs).await;
    let at_limit = |tenants: &[&str], names: &[&str]| ClaimFilter {
        tenants: tenants.iter().map(|name| name.parse().unwrap()).collect(),
        handlers: names.iter().map(|name| handler(name)).collect(),
        ..ClaimFilter::default()
    };
    let claim = async |max, except: ClaimFilter| {
        let claim = ClaimDue { owner: a.clone(), max, start: 0, except: Arc::new(except) };
        let jobs = ask(&t.store, claim).await.unwrap();
        jobs.iter().map(|job| job.spec.id).collect::<Vec<_>>()
    };
    assert_eq!(claim(1, at_limit(&["loud"], &["archive", "unknown"])).await, [id(5)]);
    let kinds = [("quiet", "digest"), ("loud", "archive"), ("loud", "digest")];
    let kinds = kinds.map(|(tenant, name)| (tenant.parse().unwrap(), handler(name))).into();
    let of_kind = ClaimFilter { kinds, ..at_limit(&[], &["archive"]) };
    assert_eq!(claim(9, of_kind).await, []);
    assert_eq!(claim(9, at_limit(&["loud"], &["archive"])).await, [id(4)]);
    assert_eq!(claim(9, at_limit(&["loud", "quiet"], &[])).await, []);
    assert_eq!(claim(9, at_limit(&[], &["archive", "digest"])).await, []);
    assert_eq!(claim(9, at_limit(&["quiet"], &[])).await, [id(1), id(6), id(2)]);
    assert_eq!(claim(9, ClaimFilter::default()).await, [id(3)]);
}

pub(super) async fn claim_serves_tenants_by_weight(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let of = |n: u64| {
        let tenant = ["heavy", "light"][usize::from(n.is_multiple_of(2))].parse().unwrap();
        unclaimed(JobSpec { tenant, ..spec(n) }, "a")
    };
    insert(&t.store, &a, (1..=80).map(of).collect()).await;
    let named = [("heavy".parse().unwrap(), TenantOptions::new().weight(3))].into();
    let options = Arc::new(TenantOptionsMap { named, ..TenantOptionsMap::default() });
    let except = Arc::new(ClaimFilter { options, ..ClaimFilter::default() });
    let mut heavy = 0;
    for max in [8, 1, 3, 8, 4] {
        let claim = ClaimDue { owner: a.clone(), max, start: 0, except: except.clone() };
        let jobs = ask(&t.store, claim).await.unwrap();
        assert_eq!(jobs.len(), max);
        heavy += jobs.iter().filter(|job| job.spec.tenant.as_str() == "heavy").count();
    }
    assert!((16..=19).contains(&heavy), "{heavy} of 24");
}

pub(super) async fn claim_ends_at_its_size_limit_and_the_next_continues_the_round(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for n in 0..24 {
        let arguments = "1".repeat(bounds::CLAIM_BYTES_MAX / 8).into();
        let tenant = format!("t{:02}", n % 12).parse().unwrap();
        insert(&t.store, &a, vec![unclaimed(JobSpec { arguments, tenant, ..spec(n) }, "a")]).await;
    }
    for first in [0, 8, 16] {
        let expected: Vec<_> = (first..first + 8).map(id).collect();
        assert_eq!(ids(&claim_due(&t.store, &a, 100).await), expected);
    }
}

fn of_tenant(n: u64, tenant: &str, affinity: &str) -> NewJob {
    unclaimed(
        JobSpec { tenant: tenant.parse().unwrap(), key: Some("k".into()), ..spec(n) },
        affinity,
    )
}

fn ids(jobs: &[ClaimedJob]) -> Vec<JobId> {
    jobs.iter().map(|job| job.spec.id).collect()
}

pub(super) async fn tenants_take_turns_in_a_claim_regardless_of_the_affinity_of_their_jobs(
    t: Subject,
) {
    let [a, _] = register(&t.store, ["a", "b"]).await;
    let flood = (1..=20).map(|n| of_tenant(n, "big", if n == 1 { "b" } else { "a" }));
    let small = [(21, "peer", "b"), (22, "small", "nobody"), (23, "small", "a")];
    let small = small.map(|(n, tenant, affinity)| of_tenant(n, tenant, affinity));
    insert(&t.store, &a, flood.chain(small).collect()).await;
    assert_eq!(ids(&claim_due(&t.store, &a, 6).await), [2, 21, 23, 3, 22, 4].map(id));
}

pub(super) async fn new_tenants_cannot_starve_a_tenant_whose_name_sorts_first(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let order = |n| of_tenant(n, &format!("order-{n:03}"), "a");
    insert(&t.store, &a, (1..=6).map(order).collect()).await;
    assert_eq!(ids(&claim_due(&t.store, &a, 2).await), [1, 2].map(id));
    insert(&t.store, &a, vec![of_tenant(99, "b", "a")]).await;
    let mut claimed = Vec::new();
    for n in [7, 9, 11] {
        t.clock.advance(Duration::from_millis(5));
        insert(&t.store, &a, vec![order(n), order(n + 1)]).await;
        claimed.extend(ids(&claim_due(&t.store, &a, 2).await));
    }
    assert_eq!(claimed, [3, 4, 5, 6, 99, 7].map(id));
}

pub(super) async fn every_lower_priority_gets_turns_under_a_flood(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let job = |n, priority| unclaimed(JobSpec { priority, ..spec(n) }, "a");
    let lower = [(1, -5), (2, -5), (3, 0), (4, 0), (5, 5), (6, 5)];
    let flood = (100..200).map(|n| (n, 9));
    insert(&t.store, &a, flood.chain(lower).map(|(n, priority)| job(n, priority)).collect()).await;
    let mut claimed = Vec::new();
    for _ in 0..48 {
        claimed.extend(claim_due(&t.store, &a, 2).await);
    }
    claimed.retain(|job| job.spec.priority < 9);
    assert_eq!(ids(&claimed), [1, 3, 5, 2, 4, 6].map(id));
}

pub(super) async fn claim_reports_how_long_each_job_was_due(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let ms = Duration::from_millis;
    let later = JobSpec { due: Due::After { ms: 300 }, ..spec(2) };
    insert(&t.store, &a, vec![unclaimed(spec(1), "a"), unclaimed(later, "a")]).await;
    t.clock.shift_wall_clock(-3_600_000);
    t.clock.advance(ms(1_000));
    let due_for =
        |jobs: &[ClaimedJob]| jobs.iter().map(|job| (job.spec.id, job.due_for)).collect::<Vec<_>>();
    let claimed = claim_due(&t.store, &a, 9).await;
    assert_eq!(due_for(&claimed), [(id(1), ms(1_000)), (id(2), ms(700))]);
    let claims = vec![claimed[0].claim()];
    ask(&t.store, Release { owner: a.clone(), claims }).await.unwrap();
    t.clock.advance(ms(5));
    assert_eq!(due_for(&claim_due(&t.store, &a, 9).await), [(id(1), ms(1_005))]);
}

pub(super) async fn poll_reports_which_tenants_have_the_most_urgent_due_jobs(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let upcoming = async || ask(&t.store, NextDue::of(node("a"))).await.unwrap();
    assert_eq!(upcoming().await, Upcoming::default());
    let with = |n, priority| unclaimed(JobSpec { priority, ..spec(n) }, "b");
    let foreign = JobSpec { handler: handler("nobody"), priority: 99, ..spec(4) };
    let jobs = vec![with(1, 3), with(2, 7), with(3, -1), unclaimed(foreign, "a")];
    insert(&t.store, &a, jobs).await;
    let tenants = vec![spec(2).tenant];
    assert_eq!(upcoming().await, Upcoming { due_in: None, highest: Some(7), tenants });
    let tenant = |n: u64| format!("t{n}").parse().unwrap();
    let urgent = |n| unclaimed(JobSpec { priority: 8, tenant: tenant(n / 2), ..spec(n) }, "b");
    insert(&t.store, &a, (20..40).rev().map(urgent).collect()).await;
    assert_eq!(upcoming().await.tenants, (10..18).map(tenant).collect::<Vec<_>>());
}

pub(super) async fn claim_takes_only_jobs_of_registered_handlers(t: Subject) {
    let at_least = Generation(1);
    for (name, handlers) in [("a", set(&["digest", "rare"])), ("b", set(&["archive"]))] {
        let (node, gossip, over) = (node(name), None, None);
        ask(
            &t.store,
            Register {
                node,
                at_least,
                gossip,
                over,
                ended: true,
                process: None,
                slots: 2,
                handlers,
                term: None,
            },
        )
        .await
        .unwrap();
    }
    let (a, b) = (owner("a", 1), owner("b", 1));
    let job = |n, name, priority, due_ms| {
        unclaimed(JobSpec { handler: handler(name), priority, due: at(due_ms), ..spec(n) }, "a")
    };
    let jobs = vec![
        job(1, "archive", 9, 0),
        job(2, "digest", 0, 0),
        job(3, "rare", 5, 0),
        job(4, "digest", 7, 0),
        job(5, "archive", 0, 500),
        job(6, "nobody", 0, 0),
        job(7, "nobody", 0, 900),
        job(8, "digest", 0, 700),
    ];
    insert(&t.store, &a, jobs).await;
    let next_due = async |of| ask(&t.store, NextDue::of(node(of))).await.unwrap().due_in;
    assert_eq!(next_due("a").await, Some(Duration::from_millis(700)));
    assert_eq!(next_due("b").await, Some(Duration::from_millis(500)));
    assert_eq!(next_due("c").await, None, "it never registered");
    assert_eq!(brief(&claim_due(&t.store, &a, 2).await), [(id(4), 1, 1), (id(3), 1, 1)]);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 1, 1)]);
    t.clock.advance(Duration::from_secs(1));
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(1), 1, 1), (id(5), 1, 1)]);
    assert_eq!(state(&t.store, 8).await, JobState::Scheduled, "it is not for b to queue");
    // The node's next generation has different handlers.
    let handlers = set(&["nobody"]);
    let (node, gossip, over) = (node("b"), None, None);
    ask(
        &t.store,
        Register {
            node,
            at_least,
            gossip,
            over,
            ended: true,
            process: None,
            slots: 2,
            handlers,
            term: None,
        },
    )
    .await
    .unwrap();
    assert_eq!(brief(&claim_due(&t.store, &owner("b", 2), 9).await).len(), 2);
}

pub(super) async fn unserved_jobs_are_counted_using_the_stored_handler_sets(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let job = |n, name, due_ms| {
        unclaimed(JobSpec { handler: handler(name), due: at(due_ms), ..spec(n) }, "a")
    };
    let jobs = vec![
        job(1, "digest", 0),
        job(2, "short", 0),
        job(3, "short", 500),
        job(4, "late", 900),
        claimed(5, &a),
    ];
    insert(&t.store, &a, jobs).await;
    let unserved = async |by: &[HandlersDigest]| {
        let unserved = ask(&t.store, Unserved { by: by.to_vec(), known: vec![] }).await.unwrap();
        unserved.into_iter().map(|it| (it.handler.to_string(), it.waiting)).collect::<Vec<_>>()
    };
    let rows = |rows: &[(&str, u64)]| -> Vec<(String, u64)> {
        rows.iter().map(|(name, n)| ((*name).into(), *n)).collect()
    };
    let digest = handlers().digest();
    assert_eq!(unserved(&[digest]).await, rows(&[("late", 1), ("short", 2)]));
    let known = Unserved { by: vec![digest], known: vec![handler("short"), handler("gone")] };
    let polled = ask(&t.store, known).await.unwrap();
    assert!(
        polled.iter().map(|it| it.waiting).eq([1, 1]),
        "known jobs are not counted: {polled:?}"
    );
    assert_eq!(unserved(&[]).await, rows(&[("digest", 1), ("late", 1), ("short", 2)]));
    let wide = set(&["digest", "late", "short"]);
    assert_eq!(unserved(&[wide.digest(), digest]).await.len(), 2, "nobody registered it");
    let (at_least, gossip, over) = (Generation(1), None, None);
    let (ended, process, slots) = (true, None, 2);
    let (node, handlers) = (node("w"), wide.clone());
    let wider =
        Register { node, at_least, gossip, over, ended, process, slots, handlers, term: None };
    ask(&t.store, wider).await.unwrap();
    assert_eq!(unserved(&[wide.digest()]).await, []);
    for (set, found) in [(wide.clone(), Some(wide)), (set(&["x"]), None)] {
        let digest = set.digest();
        assert_eq!(ask(&t.store, HandlersOf { digest }).await, Ok(found));
    }
}
