//! Limits over the whole mesh. Stores may differ in which jobs they park, so no case depends on that.

use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::fair::{ClaimFilter, Reserve, TenantOptions, TenantOptionsMap};
use meshwork_protocol::id::{FencingToken, JobId, Owner};
use meshwork_protocol::job::{ClaimedJob, Disposition, Due, JobSpec, Permit, Recorded, Terms};
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::jobs::affinity::Claimed;
use meshwork_protocol::store::jobs::claims::{ClaimAndReport, FinishAndClaim};
use meshwork_protocol::store::limits::pauses::PauseChange;
use meshwork_protocol::store::limits::rules::{Limit, LimitScope, LimitTarget};
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

const SECOND: Duration = Duration::from_secs(1);

fn at_once(jobs: u32) -> Limit {
    Limit::new().concurrency(jobs)
}

pub(super) fn with_key(mut job: JobSpec, key: &str) -> JobSpec {
    job.terms.limit = Some(key.into());
    job
}

fn keyed(n: u64) -> JobSpec {
    with_key(spec(n), "k")
}

pub(super) fn of_tenant(n: u64, tenant: &str) -> JobSpec {
    JobSpec { tenant: tenant.parse().unwrap(), ..spec(n) }
}

type Maker = fn(u64) -> JobSpec;

/// Returns one target per scope, each with a function that creates matching jobs.
fn scopes() -> [(LimitTarget, Maker); 3] {
    [
        (LimitTarget::key("k"), keyed),
        (LimitTarget::tenant("acme"), |n| of_tenant(n, "acme")),
        (LimitTarget::queue("mail"), |n| in_queue(n, "mail")),
    ]
}

pub(super) async fn set_limit(
    t: &Subject,
    target: impl Into<LimitTarget>,
    limit: Option<Limit>,
) -> bool {
    ask(&t.store, SetLimit { target: target.into(), limit, is_default: false }).await.unwrap()
}

pub(super) async fn store(t: &Subject, jobs: impl IntoIterator<Item = JobSpec>) {
    let jobs = jobs.into_iter().map(|job| unclaimed(job, "a")).collect();
    insert(&t.store, &owner("a", 1), jobs).await;
}

pub(super) fn numbers(jobs: &[ClaimedJob]) -> Vec<u64> {
    let number =
        |job: JobId| u64::from(u32::from_be_bytes(job.as_bytes()[12..].try_into().unwrap()));
    let mut numbers: Vec<u64> = jobs.iter().map(|job| number(job.spec.id)).collect();
    numbers.sort_unstable();
    numbers
}

pub(super) async fn take(t: &Subject, owner: &Owner) -> Vec<u64> {
    numbers(&claim_due(&t.store, owner, 16).await)
}

pub(super) async fn run(t: &Subject, owner: &Owner, max: usize) -> Vec<ClaimedJob> {
    let request = ClaimDue { owner: owner.clone(), max, start: max, except: Arc::default() };
    ask(&t.store, request).await.unwrap()
}

async fn take_except(t: &Subject, owner: &Owner, except: ClaimFilter) -> Vec<u64> {
    let request = ClaimDue { owner: owner.clone(), max: 16, start: 0, except: except.into() };
    numbers(&ask(&t.store, request).await.unwrap())
}

pub(super) async fn complete(t: &Subject, jobs: &[ClaimedJob]) {
    let disposition = Disposition::Succeeded("null".into());
    let end =
        |job: &ClaimedJob| FinishedAttempt { claim: job.claim(), disposition: disposition.clone() };
    assert!(finish(&t.store, jobs.iter().map(end).collect()).await.iter().all(|is_done| *is_done));
}

pub(super) async fn concurrency_limit_applies_across_all_nodes_without_delaying_unrelated_jobs(
    t: Subject,
) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    for (base, (target, job)) in [0, 100, 200].into_iter().zip(scopes()) {
        set_limit(&t, target.clone(), Some(at_once(2))).await;
        store(&t, (1..=40).map(|n| job(base + n)).chain([spec(base + 41)])).await;
        let first = run(&t, &a, 3).await;
        assert_eq!(numbers(&first), [base + 1, base + 2, base + 41], "{target}");
        let scarce = first.iter().filter(|job| job.permit == Permit::Scarce);
        assert_eq!(numbers(&scarce.cloned().collect::<Vec<_>>()), [base + 1, base + 2]);
        assert_eq!(take(&t, &b).await, [0; 0], "{target}");
        let wait = WaitReason::Limit { scope: target.scope, name: target.pattern.to_string() };
        let waits = ask(&t.store, ReadWaits { jobs: vec![id(base + 40)] }).await.unwrap();
        assert_eq!(waits, [(id(base + 40), vec![wait])]);
        assert_eq!(finish(&t.store, vec![succeeded(base + 2, 1)]).await, [true]);
        let next = claim_due(&t.store, &b, 16).await;
        assert_eq!(brief(&next), [(id(base + 3), 1, 1)], "waiting has cost no token or attempt");
    }
}

pub(super) async fn permits_go_to_inserted_jobs_by_priority_then_age(t: Subject) {
    let [a, _] = register(&t.store, ["a", "b"]).await;
    set_limit(&t, "*", Some(at_once(2))).await;
    // Every eighth claim starts from the lowest priority, so run eight rounds to include such a
    // claim.
    for base in (1..=8).map(|round| 10 * round) {
        let job = |n: u64, priority, affinity| {
            unclaimed(with_key(JobSpec { priority, ..spec(base + n) }, &base.to_string()), affinity)
        };
        insert(&t.store, &a, vec![job(1, 0, "b"), job(2, 0, "a"), job(3, -1, "a"), job(4, 9, "b")])
            .await;
        assert_eq!(take(&t, &a).await, [base + 1, base + 4]);
    }
}

pub(super) async fn flood_at_a_limit_key_starves_no_lower_priority_and_no_tenant(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let streams = [(5, "a"), (5, "b"), (0, "a"), (0, "b"), (-5, "a")];
    for (base, limit) in [(0, at_once(1)), (1_000, Limit::new().rate(1, Duration::from_secs(1)))] {
        let key = base.to_string();
        set_limit(&t, &*key, Some(limit)).await;
        let job = |n: u64| {
            let (priority, tenant) = streams[n as usize % streams.len()];
            with_key(JobSpec { priority, ..of_tenant(base + n, tenant) }, &key)
        };
        store(&t, (0..250).map(job)).await;
        let mut starts = [0; 5];
        for _ in 0..56 {
            let [n] = numbers(&run(&t, &a, 4).await)[..] else {
                panic!("the limit admits one job")
            };
            starts[n as usize % streams.len()] += 1;
            assert_eq!(finish(&t.store, vec![succeeded(n, 1)]).await, [true]);
            t.clock.advance(Duration::from_secs(1));
        }
        let (highest, lower) = starts.split_at(2);
        assert!(
            highest.iter().all(|it| *it >= 20) && lower.iter().all(|it| *it >= 2),
            "{starts:?}"
        );
        let change = PauseChange::UntilResumed;
        ask(&t.store, PauseGate::key(&key, change)).await.unwrap();
    }
}

pub(super) async fn limit_key_gets_the_limit_of_the_most_specific_pattern_that_matches_it(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let rules =
        [("*", at_once(1)), ("p/*", at_once(2)), ("p/x", at_once(3)), ("p/y", Limit::new())];
    for (pattern, limit) in rules {
        set_limit(&t, pattern, Some(limit)).await;
    }
    let keys = [10, 20, 30, 40, 50].into_iter().zip(["q", "p/a", "p/xx", "p/x", "p/y"]);
    store(&t, keys.flat_map(|(n, key)| (n..n + 4).map(|n| with_key(spec(n), key)))).await;
    let claimed = claim_due(&t.store, &a, 99).await;
    assert_eq!(numbers(&claimed), [10, 20, 21, 30, 31, 40, 41, 42, 50, 51, 52, 53]);
    let listed = ask(&t.store, ListLimits::EXACT).await.unwrap();
    let uses =
        listed.iter().map(|it| (&*it.target.pattern, it.in_use, it.waiting, it.busiest.len()));
    let expected = [("*", 1, 3, 1), ("p/*", 4, 4, 2), ("p/x", 3, 1, 1), ("p/y", 4, 0, 1)];
    assert_eq!(uses.collect::<Vec<_>>(), expected);

    let up_to = async |max| ask(&t.store, ListLimits { waiting_max: Some(max) }).await.unwrap();
    assert_eq!(up_to(9).await, listed);
    let bounded = up_to(5).await;
    let totals = bounded.iter().fold((0, 0), |sum, it| (sum.0 + it.in_use, sum.1 + it.waiting));
    assert_eq!((totals, bounded.iter().all(|it| it.is_cut_short)), ((12, 5), true));
}

pub(super) async fn a_default_limit_never_replaces_one_set_at_run_time(t: Subject) {
    let target = LimitTarget::new(LimitScope::Handler, "digest");
    let limit = at_once(1).rate(5, SECOND).burst(2);
    for (limit, is_default, changes) in [
        (Some(at_once(1)), true, true),
        (Some(at_once(1)), true, false),
        (Some(limit), true, true),
        (Some(limit), false, true),
        (Some(at_once(9)), true, false),
        (None, true, false),
    ] {
        let request = SetLimit { target: target.clone(), limit, is_default };
        assert_eq!(ask(&t.store, request.clone()).await, Ok(changes), "{request:?}");
    }
    let listed = ask(&t.store, ListLimits::EXACT).await.unwrap();
    assert_eq!((&listed[0].target, listed[0].limit, listed[0].is_default), (&target, limit, false));
    assert!(set_limit(&t, target.clone(), None).await);
    assert!(!set_limit(&t, target, None).await);
    assert_eq!(ask(&t.store, ListLimits::EXACT).await, Ok(vec![]));
}

pub(super) async fn permit_is_freed_whenever_its_job_is_no_longer_claimed_or_running(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    set_limit(&t, "k", Some(at_once(1))).await;
    store(&t, (1..=5).map(keyed)).await;
    let (delay, error) = (100 * SECOND, "io".to_owned());
    assert_eq!(numbers(&run(&t, &a, 9).await), [1]);
    finish(&t.store, vec![ended(1, Disposition::RetryAfter { delay, error })]).await;
    assert_eq!(take(&t, &a).await, [2], "a job in backoff holds nothing");
    cancel(&t, [2]).await;
    assert_eq!(take(&t, &a).await, [3]);
    let steal = Transfer { fetch: vec![id(3)], ..transfer(&a, &b, vec![claim(3, 1)]) };
    let stolen = ask(&t.store, steal).await.unwrap().remove(0).job.unwrap();
    assert_eq!((stolen.permit, &stolen.spec.terms.limit), (Permit::Spare, &Some("k".into())));
    assert_eq!(take(&t, &a).await, [0; 0], "a steal keeps the permit");
    ask(&t.store, Reap { owner: b, renewals: 0, ended: true }).await.unwrap().unwrap();
    assert_eq!(take(&t, &a).await, [3]);
    t.clock.advance(delay);
    assert_eq!(take(&t, &a).await, [0; 0]);
    let retry = ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap().remove(0);
    assert_eq!(retry.last_error.as_deref(), Some("io"), "a retry that waits keeps its error");
}

pub(super) async fn rate_limit_admits_an_initial_burst_and_then_jobs_at_the_configured_rate(
    t: Subject,
) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let ms = Duration::from_millis;
    for (base, (target, job)) in [0, 100, 200].into_iter().zip(scopes()) {
        set_limit(&t, target.clone(), Some(Limit::new().rate(10, SECOND).burst(2))).await;
        store(&t, (1..=4).map(|n| job(base + n))).await;
        assert_eq!(take(&t, &a).await, [base + 1, base + 2], "{target}");
        t.clock.advance(10 * SECOND);
        assert_eq!(take(&t, &b).await, [0; 0], "jobs that have not started keep their tokens");
        start(&t.store, &a, vec![claim(base + 1, 1), claim(base + 2, 1)]).await;
        for n in [3, 4] {
            assert_eq!(take(&t, &b).await, [0; 0], "{target}");
            assert_eq!(due_in(&t).await, Some(ms(100)), "{target}");
            t.clock.advance(ms(99));
            assert_eq!(take(&t, &b).await, [0; 0], "{target}");
            t.clock.advance(ms(1));
            assert_eq!(numbers(&run(&t, &b, 9).await), [base + n], "{target}");
        }
    }
}

pub(super) async fn a_changed_limit_applies_to_the_next_claim(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    store(&t, (1..=9).map(keyed)).await;
    assert_eq!(numbers(&run(&t, &a, 1).await), [1]);
    set_limit(&t, "k", Some(at_once(2))).await;
    assert_eq!(numbers(&run(&t, &a, 9).await), [2], "earlier claims count");
    set_limit(&t, "k", Some(Limit::new().rate(1, 86_400 * SECOND))).await;
    assert_eq!(numbers(&run(&t, &a, 9).await), [3]);
    set_limit(&t, "k", Some(Limit::new().rate(2, SECOND))).await;
    assert_eq!(numbers(&run(&t, &a, 9).await), [4], "the change adds one token");
    t.clock.advance(SECOND / 2);
    assert_eq!(numbers(&run(&t, &a, 9).await), [5], "the old rate leaves no longer wait");
    set_limit(&t, "k", None).await;
    assert_eq!(take(&t, &a).await, [6, 7, 8, 9]);
}

pub(super) async fn lowering_a_rate_limit_does_not_refill_its_token_bucket(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, (target, job)) in [0, 100, 200].into_iter().zip(scopes()) {
        set_limit(&t, target.clone(), Some(Limit::new().rate(4, 60 * SECOND))).await;
        store(&t, (1..=6).map(|n| job(base + n))).await;
        assert_eq!(run(&t, &a, 9).await.len(), 4, "{target}");
        for starts in [3, 2] {
            set_limit(&t, target.clone(), Some(Limit::new().rate(starts, 60 * SECOND))).await;
            assert_eq!(take(&t, &a).await, [0; 0], "{target}");
        }
        for n in [5, 6] {
            t.clock.advance(30 * SECOND);
            assert_eq!(numbers(&run(&t, &a, 9).await), [base + n], "{target}");
        }
    }
}

pub(super) async fn setting_a_new_limit_revokes_the_claims_of_matching_jobs_that_have_not_started(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, (target, job)) in [0, 100, 200].into_iter().zip(scopes()) {
        store(&t, (1..=3).map(|n| job(base + n)).chain([spec(base + 4)])).await;
        assert_eq!(take(&t, &a).await.len(), 4);
        assert_eq!(start(&t.store, &a, vec![claim(base + 1, 1)]).await, [true]);
        set_limit(&t, target.clone(), Some(at_once(2))).await;
        let claims = (2..=4).map(|n| claim(base + n, 1)).collect();
        assert_eq!(start(&t.store, &a, claims).await, [false, false, true], "{target}");
        assert_eq!(take(&t, &a).await, [base + 2], "{target}");
    }
}

pub(super) async fn undoing_a_start_refunds_at_most_one_rate_limit_token(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, (target, job)) in [0, 100, 200].into_iter().zip(scopes()) {
        set_limit(&t, target.clone(), Some(Limit::new().rate(1, 60 * SECOND))).await;
        store(&t, [job(base + 1)]).await;
        t.clock.advance(SECOND);
        for held in [Duration::ZERO, 10 * SECOND] {
            let [job] = &run(&t, &a, 9).await[..] else { panic!("{target} has no token") };
            t.clock.advance(held);
            let (claims, due_for) = (vec![job.claim()], Some(job.due_for));
            assert_eq!(ask(&t.store, Unstart { owner: a.clone(), claims, due_for }).await, Ok(1));
        }
        // A whole token is available again. The refund was reduced by the 10 s for which the job
        // was held, but the token bucket refilled by the same amount during that time.
        assert_eq!(numbers(&run(&t, &a, 9).await), [base + 1], "{target}");
        store(&t, [job(base + 2)]).await;
        t.clock.advance(59 * SECOND);
        assert_eq!(take(&t, &a).await, [0; 0], "{target}: only one token was returned");
        t.clock.advance(SECOND);
        assert_eq!(numbers(&run(&t, &a, 9).await), [base + 2], "{target}");
    }
}

pub(super) async fn rate_limit_counts_the_start_and_retries_of_a_flow_but_not_its_wakes(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let snoozed =
        || Disposition::Snoozed { delay: Duration::ZERO, reason: "sleeps".into(), kind: None };
    let failed = || Disposition::RetryAfter { delay: Duration::ZERO, error: "no".into() };
    let backoff = || Disposition::GivenUp { delay: Duration::ZERO, error: "no".into(), kind: None };
    let dead = || Disposition::Dead("no".into());
    for (base, (target, job)) in [0, 100, 200].into_iter().zip(scopes()) {
        set_limit(&t, target.clone(), Some(Limit::new().rate(8, 3_600 * SECOND))).await;
        store(&t, [job(base + 1)]).await;
        // Five attempts take a token: the first, the second, which follows a snooze without a step,
        // and those after a failure, a step's backoff and an operator's retry.
        let ends =
            [snoozed, snoozed, snoozed, failed, snoozed, backoff, snoozed, dead, snoozed, dead];
        for (nth, end) in ends.into_iter().enumerate() {
            let [job] = &run(&t, &a, 9).await[..] else { panic!("{target} at {nth}") };
            if nth == 1 {
                let step = SaveStep::new(job.claim(), "a", StepValue::Result("0".into()));
                assert_eq!(ask(&t.store, step).await, Ok(Saved::Stored));
            }
            let ended = FinishedAttempt { claim: job.claim(), disposition: end() };
            assert_eq!(finish(&t.store, vec![ended]).await, [true]);
            if nth == 7 {
                assert!(super::flow_fixtures::retry(&t, base + 1).await);
            }
        }
        store(&t, (2..=9).map(|n| job(base + n))).await;
        assert_eq!(run(&t, &a, 9).await.len(), 3, "{target}");
    }
}

/// Stores a step of each running job, and suspends it for a second.
async fn suspend(t: &Subject, flows: &[ClaimedJob]) {
    for flow in flows {
        let name = format!("after {}", flow.token.0);
        let step = SaveStep::new(flow.claim(), &name, StepValue::Result("0".into()));
        assert_eq!(ask(&t.store, step).await, Ok(Saved::Stored));
        let disposition =
            Disposition::Snoozed { delay: SECOND, reason: "sleeps".into(), kind: None };
        let ended = FinishedAttempt { claim: flow.claim(), disposition };
        assert_eq!(finish(&t.store, vec![ended]).await, [true]);
    }
}

pub(super) async fn flow_resumes_past_the_backlog_of_an_empty_token_bucket(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, (target, job)) in [0, 100, 200].into_iter().zip(scopes()) {
        set_limit(&t, target.clone(), Some(Limit::new().rate(2, 3_600 * SECOND))).await;
        store(&t, (1..=20).map(|n| job(base + n))).await;
        for _ in 0..4 {
            let flows = run(&t, &a, 9).await;
            assert_eq!(numbers(&flows), [base + 1, base + 2], "{target}");
            suspend(&t, &flows).await;
            assert_eq!(take(&t, &a).await, [0; 0], "{target}: they still sleep");
            t.clock.advance(SECOND);
        }
        cancel(&t, std::array::from_fn::<_, 20, _>(|n| base + 1 + n as u64)).await;
    }
}

pub(super) async fn flow_that_resumes_under_a_rate_still_needs_a_permit(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, (target, job)) in [0, 100, 200].into_iter().zip(scopes()) {
        set_limit(&t, target.clone(), Some(at_once(1).rate(3, 3_600 * SECOND))).await;
        store(&t, (1..=6).map(|n| job(base + n))).await;
        for _ in 0..3 {
            suspend(&t, &run(&t, &a, 9).await).await;
        }
        t.clock.advance(SECOND);
        for n in 1..=3 {
            let flows = run(&t, &a, 9).await;
            assert_eq!(numbers(&flows), [base + n], "{target}");
            assert_eq!(take(&t, &a).await, [0; 0], "{target}: the permit is taken");
            suspend(&t, &flows).await;
        }
        cancel(&t, [1, 2, 3, 4, 5, 6].map(|n| base + n)).await;
    }
}

pub(super) async fn held_flows_share_claims_by_priority_and_take_turns_by_tenant(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (tenant, flows) in [("acme", 1..=40), ("zeta", 41..=42), ("stuck", 43..=43)] {
        let rate = Limit::new().rate(flows.clone().count() as u32, 3_600 * SECOND);
        set_limit(&t, LimitTarget::tenant(tenant), Some(rate)).await;
        store(&t, flows.map(|n| of_tenant(n, tenant))).await;
        suspend(&t, &run(&t, &a, 40).await).await;
    }
    cancel(&t, [43]).await;
    t.clock.advance(SECOND);
    store(&t, (51..=59).map(spec)).await;
    // The job that waits for a token does not keep the lower priority waiting.
    store(&t, [spec(61), of_tenant(62, "stuck")].map(|job| JobSpec { priority: 1, ..job })).await;
    assert_eq!(numbers(&run(&t, &a, 1).await), [61]);
    let claimed = run(&t, &a, 4).await;
    assert_eq!(numbers(&claimed), [1, 41, 51, 52]);
    assert!(claimed.iter().all(|job| job.permit != Permit::Scarce), "no flow waits for a permit");
}

pub(super) async fn held_flows_of_two_tenants_take_turns_at_one_permit(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let target = LimitTarget::key("k");
    set_limit(&t, target, Some(at_once(1).rate(4, 3_600 * SECOND))).await;
    for (n, tenant) in [(1, "acme"), (2, "acme"), (3, "zeta"), (4, "zeta")] {
        store(&t, [with_key(of_tenant(n, tenant), "k")]).await;
        suspend(&t, &run(&t, &a, 9).await).await;
    }
    t.clock.advance(SECOND);
    for n in [1, 3, 2, 4] {
        let flows = run(&t, &a, 9).await;
        assert_eq!(numbers(&flows), [n]);
        suspend(&t, &flows).await;
    }
}

pub(super) async fn refunded_rate_limit_token_goes_to_a_waiting_job(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, (target, job)) in [0, 100, 200].into_iter().zip(scopes()) {
        set_limit(&t, target.clone(), Some(Limit::new().rate(1, 3_600 * SECOND))).await;
        store(&t, [job(base + 1), job(base + 2)]).await;
        let [job] = &run(&t, &a, 9).await[..] else { panic!("{target} has no token") };
        assert_eq!(take(&t, &a).await, [0; 0], "{target}");
        cancel(&t, [base + 1]).await;
        let (claims, due_for) = (vec![job.claim()], Some(job.due_for));
        assert_eq!(ask(&t.store, Unstart { owner: a.clone(), claims, due_for }).await, Ok(1));
        assert_eq!(numbers(&run(&t, &a, 9).await), [base + 2], "{target}");
    }
}

/// Records the success of `jobs` and claims more jobs in the same commit. If a job comes first but
/// only other nodes can run it, the claim leaves a permit for that job. No permits are left for
/// jobs in the `overtaken` lanes.
async fn finish_and_claim(
    t: &Subject,
    owner: &Owner,
    jobs: &[ClaimedJob],
    overtaken: &[HandlerQueue],
) -> Claimed {
    let end = |job: &ClaimedJob| FinishedAttempt {
        claim: job.claim(),
        disposition: Disposition::Succeeded("null".into()),
    };
    let finish = Finish::new(jobs.iter().map(end).collect());
    let yields_except = Some(overtaken.iter().cloned().collect());
    let except = ClaimFilter { yields_except, by_age: true, ..ClaimFilter::default() }.into();
    let claim = ClaimAndReport(ClaimDue { owner: owner.clone(), max: 9, start: 9, except });
    let (finished, claimed) = ask(&t.store, FinishAndClaim(finish, claim)).await.unwrap();
    assert_eq!(finished, Ok(vec![true; jobs.len()]));
    claimed.unwrap()
}

pub(super) async fn free_permit_goes_to_the_next_job_in_line_even_if_only_another_node_can_run_it(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let b = register_for(&t.store, "b", set(&["urgent"])).await;
    for (base, (target, job)) in [0, 100, 200].into_iter().zip(scopes()) {
        let of_b = |n, priority| JobSpec { handler: handler("urgent"), priority, ..job(base + n) };
        let lane = HandlerQueue::of(&of_b(0, 0));
        set_limit(&t, target.clone(), Some(at_once(1))).await;
        store(&t, (1..=3).map(|n| job(base + n))).await;
        let mut running = finish_and_claim(&t, &a, &[], &[]).await.jobs;
        store(&t, [of_b(4, 5), of_b(5, 0)]).await;
        assert_eq!(finish_and_claim(&t, &b, &[], &[]).await.jobs, []);

        // The permit goes to the job with the highest priority, and among equals to the oldest.
        for (from, to, rival, next) in [(&a, &b, 5, 4), (&b, &a, 0, 2)] {
            let yielded = finish_and_claim(&t, from, &running, &[]).await;
            assert_eq!(
                (yielded.jobs, Vec::from_iter(yielded.rivals.values().map(|it| it.priority))),
                (vec![], vec![rival]),
                "{target}"
            );
            t.clock.advance(SECOND);
            running = finish_and_claim(&t, to, &[], &[]).await.jobs;
            assert_eq!((numbers(&running), running[0].permit), (vec![base + next], Permit::Scarce));
        }
        store(&t, [of_b(6, 5)]).await;
        assert_eq!(finish_and_claim(&t, &b, &[], &[]).await.jobs, []);
        running = finish_and_claim(&t, &a, &running, &[lane]).await.jobs;
        assert_eq!(numbers(&running), [base + 3], "{target}: the lane is overtaken");
        complete(&t, &running).await;
        cancel(&t, [base + 5, base + 6]).await;
    }
}

pub(super) async fn one_request_can_finish_a_job_and_start_the_next_job_of_its_serial_key(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let serial =
        |n| JobSpec { terms: Terms { serial: Some("s".into()), ..Terms::default() }, ..spec(n) };
    store(&t, (1..=3).map(serial)).await;
    let mut running = Vec::new();
    for n in 1..=3 {
        running = finish_and_claim(&t, &a, &running, &[]).await.jobs;
        assert_eq!((numbers(&running), running[0].started_in), (vec![n], Some(a.generation)));
    }
}

pub(super) async fn insert_claims_no_job_if_the_batch_exceeds_half_of_a_limit(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let gated = Inserted::Gated { token: FencingToken(1), is_started: false };
    for (base, (target, job)) in (0..).step_by(1_000).zip(scopes()) {
        set_limit(&t, target.clone(), Some(at_once(400))).await;
        for (first, jobs, outcome) in [(base, 201, Inserted::Unclaimed), (base + 500, 200, gated)] {
            let new = |n| NewJob { claim: n < 9, ..unclaimed(job(first + n), "a") };
            let outcomes = insert(&t.store, &a, (0..jobs).map(new).collect()).await;
            assert_eq!(outcomes[..9], [outcome; 9], "{target}, {jobs} jobs");
            ask(&t.store, Cancel { jobs: (first..first + jobs).map(id).collect() }).await.unwrap();
        }
    }
}

pub(super) async fn insert_claims_a_limited_job_only_if_half_of_the_limit_remains_free(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let limits = [at_once(7), at_once(99).rate(7, 3_600 * SECOND)];
    let cases = scopes().into_iter().flat_map(|scope| limits.map(|limit| (scope.clone(), limit)));
    for (base, ((target, job), limit)) in (0..).step_by(100).zip(cases) {
        set_limit(&t, target.clone(), Some(limit)).await;
        let wanted = |job, start| NewJob { claim: true, start, ..unclaimed(job, "a") };
        let new = |n, start| wanted(job(base + n), start);
        let gated = |is_started| Inserted::Gated { token: FencingToken(1), is_started };
        let outcomes = async |jobs| insert(&t.store, &a, jobs).await;

        let with_unique = vec![new(1, true), wanted(unique(base + 2, &base.to_string()), false)];
        let expected = [Inserted::Unclaimed, Inserted::Claimed(FencingToken(1))];
        assert_eq!(outcomes(with_unique).await, expected, "{target}: the insert is not plain");
        let jobs = vec![new(3, true), new(4, false), wanted(spec(base + 5), true)];
        let expected = [gated(true), gated(false), Inserted::Started(FencingToken(1))];
        assert_eq!(outcomes(jobs).await, expected, "{target}");
        let jobs = vec![new(6, true), unclaimed(job(base + 7), "a")];
        assert_eq!(outcomes(jobs).await, [Inserted::Unclaimed; 2], "{target}: both count");
        assert_eq!(outcomes(vec![new(8, true)]).await, [gated(true)], "{target}");
        assert_eq!(outcomes(vec![new(9, true)]).await, [Inserted::Unclaimed], "{target}");

        // A finished job returns its permit, but not its rate token.
        assert_eq!(finish(&t.store, vec![succeeded(base + 3, 1)]).await, [true]);
        store(&t, (10..20).map(|n| job(base + n))).await;
        let room = if limit.rate.is_some() { 4 } else { 5 };
        assert_eq!(take(&t, &a).await.len(), room, "{target}, {limit:?}");
        let all = (1..20).map(|n| id(base + n)).collect();
        ask(&t.store, Cancel { jobs: all }).await.unwrap();
        assert_eq!(finish(&t.store, vec![succeeded(base + 8, 1)]).await, [true]);
        t.clock.advance(SECOND);
        assert_eq!(take(&t, &a).await, [0; 0]);
    }
}

pub(super) async fn jobs_waiting_for_a_limit_stay_in_order_and_can_expire_or_be_cancelled(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", Some(at_once(1))).await;
    let claimed = |job| NewJob { claim: true, ..unclaimed(job, "a") };
    let inserted = insert(&t.store, &a, vec![claimed(keyed(1)), claimed(spec(9))]).await;
    assert_eq!(inserted, [Inserted::Unclaimed, Inserted::Claimed(FencingToken(1))]);
    store(&t, [keyed(2), keyed(3), with_key(expiring(4, Due::After { ms: 5 }), "k")]).await;
    let mut running = run(&t, &a, 9).await;
    store(&t, [keyed(5), JobSpec { priority: 1, ..keyed(6) }]).await;
    assert_eq!(cancel(&t, [3]).await.ended, [id(3)]);
    t.clock.advance(SECOND);
    for next in [6, 2, 5] {
        complete(&t, &running).await;
        running = run(&t, &a, 9).await;
        assert_eq!(numbers(&running), [next]);
    }
    assert_eq!(recorded(&t, [3, 4]).await, [Some(Recorded::Cancelled), Some(Recorded::Expired)]);
    complete(&t, &running).await;
    ask(&t.store, RetryJobs { jobs: vec![id(3)] }).await.unwrap();
    assert_eq!(take(&t, &a).await, [3]);
}

pub(super) async fn jobs_in_a_paused_queue_do_not_block_other_jobs_with_the_same_limit_key(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", Some(at_once(1))).await;
    store(&t, (1..=9).map(|n| with_key(in_queue(n, "mail"), "k"))).await;
    let first = run(&t, &a, 16).await;
    store(&t, [keyed(10)]).await;
    assert_eq!(take(&t, &a).await, [0; 0]);
    set_paused(&t, "mail", true).await;
    complete(&t, &first).await;
    assert_eq!(take(&t, &a).await, [10]);
}

pub(super) async fn tenant_at_its_limit_does_not_block_other_tenants_that_use_the_same_limit_key(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", Some(at_once(1))).await;
    set_limit(&t, LimitTarget::tenant("x"), Some(at_once(1))).await;
    store(&t, [keyed(1)]).await;
    let first = run(&t, &a, 9).await;
    store(&t, (2..=40).map(|n| with_key(of_tenant(n, if n < 40 { "x" } else { "y" }), "k"))).await;
    assert_eq!(take(&t, &a).await, [0; 0]);
    store(&t, [of_tenant(41, "x")]).await;
    assert_eq!(numbers(&run(&t, &a, 9).await), [41]);
    complete(&t, &first).await;
    assert_eq!(take(&t, &a).await, [40]);
}

pub(super) async fn tenants_share_a_limit_round_robin(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, LimitTarget::handler("digest"), Some(at_once(1))).await;
    store(&t, (0..40).map(|n| of_tenant(n, ["x", "y"][n as usize / 20]))).await;
    let mut of_y = 0;
    for _ in 0..10 {
        let jobs = run(&t, &a, 16).await;
        assert_eq!(jobs.len(), 1);
        of_y += usize::from(jobs[0].spec.tenant.as_str() == "y");
        complete(&t, &jobs).await;
    }
    assert_eq!(of_y, 5);
}

pub(super) async fn tenants_share_every_kind_of_limit_by_weight(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let named = [("x".parse().unwrap(), TenantOptions::new().weight(3))].into();
    let options = Arc::new(TenantOptionsMap { named, ..TenantOptionsMap::default() });
    let except = Arc::new(ClaimFilter { options, ..ClaimFilter::default() });
    let targets =
        [LimitTarget::key("k"), LimitTarget::queue("mail"), LimitTarget::handler("digest")];
    let cases = targets.iter().flat_map(|target| [1, 2, 3].map(|permits| (target, permits)));
    for ((target, permits), first) in cases.zip((0..).step_by(100)) {
        set_limit(&t, target.clone(), Some(at_once(permits))).await;
        let job = |n: u64| JobSpec {
            tenant: ["x", "y"][n as usize % 2].parse().unwrap(),
            ..with_key(in_queue(n, "mail"), "k")
        };
        store(&t, (first..first + 100).map(job)).await;
        let mut order = String::new();
        while order.len() < 48 {
            let request = ClaimDue { owner: a.clone(), max: 16, start: 16, except: except.clone() };
            let jobs = ask(&t.store, request).await.unwrap();
            assert_eq!(jobs.len(), permits as usize);
            order.extend(jobs.iter().map(|job| job.spec.tenant.as_str()));
            complete(&t, &jobs).await;
        }
        let of_x = order.matches('x').count();
        assert!(of_x.abs_diff(36) <= permits as usize, "{target:?} with {permits}: {order}");
        ask(&t.store, Cancel { jobs: (first..first + 100).map(id).collect() }).await.unwrap();
        set_limit(&t, target.clone(), None).await;
    }
}

pub(super) async fn turns_at_one_limit_do_not_move_those_at_another(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, LimitTarget::queue("q*"), Some(at_once(1))).await;
    let job = |n: u64| {
        let (queue, tenant) = [("q1", "a"), ("q1", "b"), ("q2", "c"), ("q2", "d")][n as usize % 4];
        JobSpec { tenant: tenant.parse().unwrap(), ..in_queue(n, queue) }
    };
    store(&t, (0..40).map(job)).await;
    let (mut running, mut order) = (run(&t, &a, 16).await, String::new());
    for n in 100..108 {
        complete(&t, &[running.remove(0)]).await;
        // Jobs under no limit do not move the turns either.
        store(&t, [of_tenant(n, "bb")]).await;
        let mut jobs = run(&t, &a, 16).await;
        jobs.retain(|job| job.spec.terms.queue.is_some());
        order.extend(jobs.iter().map(|job| job.spec.tenant.as_str()));
        running.extend(jobs);
    }
    assert_eq!(order, "bdacbdac");
}

/// Runs `claims` claims of up to `max` jobs to their end, and returns the jobs' tenants.
async fn tenants_served(t: &Subject, owner: &Owner, claims: usize, max: usize) -> String {
    let mut order = String::new();
    for _ in 0..claims {
        let jobs = run(t, owner, max).await;
        order.extend(jobs.iter().map(|job| job.spec.tenant.as_str()));
        complete(t, &jobs).await;
    }
    order
}

pub(super) async fn small_claims_serve_every_tenant_beside_any_kind_of_limit(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let targets = [
        LimitTarget::tenant("*"),
        LimitTarget::tenant("y"),
        LimitTarget::key("*"),
        LimitTarget::key("w"),
        LimitTarget::queue("w"),
        LimitTarget::queue("*"),
    ];
    let cases = targets.iter().flat_map(|target| [1, 2].map(|max| (target, max)));
    for ((target, max), first) in cases.zip((0..).step_by(100)) {
        set_limit(&t, target.clone(), Some(at_once(1))).await;
        let job = |n: u64| {
            let name = ["w", "x", "y", "z"][n as usize % 4];
            JobSpec { tenant: name.parse().unwrap(), ..with_key(in_queue(n, name), name) }
        };
        store(&t, (first..first + 100).map(job)).await;
        let order = tenants_served(&t, &a, 24 / max, max).await;
        for name in ['w', 'x', 'y', 'z'] {
            assert!(order.matches(name).count() >= 3, "{target:?} in claims of {max}: {order}");
        }
        ask(&t.store, Cancel { jobs: (first..first + 100).map(id).collect() }).await.unwrap();
        set_limit(&t, target.clone(), None).await;
    }
}

pub(super) async fn lowest_priority_is_served_although_its_oldest_job_is_at_a_limit(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", Some(at_once(1))).await;
    store(&t, [keyed(0)]).await;
    assert_eq!(run(&t, &a, 1).await.len(), 1);
    let low = |job| JobSpec { priority: -1, ..job };
    let first = [low(with_key(of_tenant(1, "l"), "k")), low(of_tenant(2, "l"))];
    store(&t, first.into_iter().chain((3..40).map(|n| of_tenant(n, "h")))).await;
    let order = tenants_served(&t, &a, 8, 2).await;
    assert_eq!(order.matches('l').count(), 1, "{order}");
}

pub(super) async fn handler_limit_inside_a_limited_queue_starves_no_other_tenant(t: Subject) {
    let a = register_for(&t.store, "a", set(&["digest", "archive"])).await;
    set_limit(&t, LimitTarget::queue("mail"), Some(at_once(1))).await;
    set_limit(&t, LimitTarget::handler("archive"), Some(at_once(1))).await;
    let job = |n: u64| {
        let (name, of) =
            [("w", "archive"), ("x", "digest"), ("y", "digest"), ("z", "digest")][n as usize % 4];
        JobSpec { tenant: name.parse().unwrap(), handler: handler(of), ..in_queue(n, "mail") }
    };
    store(&t, (0..100).map(job)).await;
    let order = tenants_served(&t, &a, 24, 16).await;
    assert!(['w', 'x', 'y', 'z'].iter().all(|name| order.matches(*name).count() >= 2), "{order}");
}

pub(super) async fn new_tenants_do_not_prolong_the_round_at_a_limited_queue(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, LimitTarget::queue("mail"), Some(at_once(1))).await;
    let job = |n, name: &str| JobSpec { tenant: name.parse().unwrap(), ..in_queue(n, "mail") };
    store(&t, (0..20).map(|n| job(n, "a"))).await;
    let mut order = String::new();
    for n in 100..112 {
        t.clock.advance(SECOND);
        store(&t, [job(n, &format!("n{n}"))]).await;
        order += &tenants_served(&t, &a, 1, 16).await;
    }
    assert!(order.matches('a').count() >= 3, "{order}");
}

pub(super) async fn limited_queue_does_not_take_every_turn_of_the_lowest_priority(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, LimitTarget::queue("mail"), Some(at_once(1))).await;
    let job = |n: u64| match n % 10 {
        0 => JobSpec { priority: -1, tenant: "g".parse().unwrap(), ..in_queue(n, "mail") },
        1 => JobSpec { priority: -1, ..of_tenant(n, "l") },
        _ => of_tenant(n, "h"),
    };
    store(&t, (0..100).map(job)).await;
    let order = tenants_served(&t, &a, 48, 1).await;
    assert!(['g', 'l'].iter().all(|name| order.matches(*name).count() >= 2), "{order}");
}

pub(super) async fn tenants_take_turns_at_a_limited_queue_among_many_queues(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    store(&t, (100..120).map(|n| in_queue(n, &format!("q{n}")))).await;
    complete(&t, &run(&t, &a, 20).await).await;
    set_limit(&t, LimitTarget::queue("mail"), Some(at_once(1))).await;
    let job = |n: u64| JobSpec {
        tenant: ["x", "y"][n as usize % 2].parse().unwrap(),
        ..in_queue(n, "mail")
    };
    store(&t, (0..20).map(job)).await;
    assert_eq!(tenants_served(&t, &a, 6, 16).await, "xyxyxy");
}

pub(super) async fn tenants_in_different_queues_share_a_limit_key(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", Some(at_once(1))).await;
    let job = |n: u64| {
        let name = ["x", "y", "z"][n as usize % 3];
        JobSpec { tenant: name.parse().unwrap(), ..with_key(in_queue(n, name), "k") }
    };
    store(&t, (0..60).map(job)).await;
    let mut order = String::new();
    for n in 100..109 {
        let jobs = run(&t, &a, 16).await;
        order.extend(jobs.iter().map(|job| job.spec.tenant.as_str()));
        // Jobs under no limit do not move the turns.
        store(&t, [of_tenant(n, "other")]).await;
        assert_eq!(tenants_served(&t, &a, 1, 16).await, "other");
        complete(&t, &jobs).await;
    }
    assert_eq!(order, "xyzxyzxyz");
}

pub(super) async fn urgent_jobs_do_not_restart_the_round_at_a_limit_key(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", Some(at_once(1))).await;
    store(&t, (0..30).map(|n| with_key(of_tenant(n, ["x", "y", "z"][n as usize % 3]), "k"))).await;
    let (mut jobs, mut order) = (run(&t, &a, 16).await, String::new());
    for n in 100..112 {
        if n % 2 == 0 {
            store(&t, [JobSpec { priority: 5, ..with_key(of_tenant(n, "u"), "k") }]).await;
            assert!(run(&t, &a, 16).await.is_empty());
        }
        complete(&t, &jobs).await;
        jobs = run(&t, &a, 16).await;
        order.extend(jobs.iter().map(|job| job.spec.tenant.as_str()));
    }
    assert!(['x', 'y', 'z'].iter().all(|name| order.contains(*name)), "{order}");
}

pub(super) async fn other_claims_of_a_node_do_not_restart_a_round(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    store(&t, (0..30).map(|n| of_tenant(n, ["x", "y", "z"][n as usize % 3]))).await;
    let tenants = ["x", "y", "z"].map(|name| name.parse().unwrap()).into();
    let except = ClaimFilter { tenants, is_for_messages: true, ..ClaimFilter::default() };
    let mut order = String::new();
    for n in 100..106 {
        order += &tenants_served(&t, &a, 1, 1).await;
        store(&t, [of_tenant(n, "m")]).await;
        assert_eq!(take_except(&t, &a, except.clone()).await, [n]);
    }
    assert_eq!(order, "xyzxyz");
}

pub(super) async fn turn_of_a_skipped_tenant_at_a_limit_key_goes_to_the_next(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", Some(at_once(1))).await;
    store(&t, [keyed(0)]).await;
    let mut jobs = run(&t, &a, 9).await;
    store(&t, (1..=304).map(|n| with_key(of_tenant(n, if n <= 300 { "x" } else { "y" }), "k")))
        .await;
    assert_eq!(take(&t, &a).await, [0; 0]);
    for n in 301..=304 {
        complete(&t, &jobs).await;
        let except =
            ClaimFilter { tenants: ["x".parse().unwrap()].into(), ..ClaimFilter::default() };
        let request = ClaimDue { owner: a.clone(), max: 9, start: 9, except: except.into() };
        jobs = ask(&t.store, request).await.unwrap();
        assert_eq!(numbers(&jobs), [n]);
    }
}

pub(super) async fn tenants_take_turns_at_a_limit_key(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", Some(at_once(1))).await;
    store(&t, (0..40).map(|n| with_key(of_tenant(n, "y"), "k"))).await;
    let mut jobs = run(&t, &a, 16).await;
    t.clock.advance(SECOND);
    store(&t, (40..50).map(|n| with_key(of_tenant(n, ["x", "z"][n as usize % 2]), "k"))).await;
    let mut order = String::new();
    for n in 50..59 {
        // A stream of new tenants does not prolong a round.
        store(&t, [with_key(of_tenant(n, &format!("zz{n}")), "k")]).await;
        complete(&t, &jobs).await;
        jobs = run(&t, &a, 16).await;
        assert_eq!(jobs.len(), 1);
        order += jobs[0].spec.tenant.as_str();
        order += " ";
    }
    assert_eq!(order, "x y z zz50 x y z zz51 zz52 ");
}

pub(super) async fn every_tenant_gets_its_permit_even_if_many_limit_keys_also_apply(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, LimitTarget::tenant("*"), Some(at_once(1))).await;
    set_limit(&t, "*", Some(at_once(2))).await;
    let job = |n, name: &str| with_key(of_tenant(n, name), name);
    store(&t, (0..300).map(|n| job(n, &format!("t{}", n % 50)))).await;
    for round in 0..5 {
        let mut jobs = Vec::new();
        for _ in 0..6 {
            jobs.extend(run(&t, &a, 16).await);
        }
        assert_eq!(jobs.len(), 50, "round {round}");
        complete(&t, &jobs).await;
    }
}

pub(super) async fn many_queues_at_their_limits_delay_no_other_queue(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    set_limit(&t, LimitTarget::queue("*"), Some(at_once(1))).await;
    store(&t, (0..200).map(|n| in_queue(n, &format!("q{}", n / 2)))).await;
    assert_eq!(run(&t, &a, 200).await.len(), 100);
    store(&t, [in_queue(200, "last")]).await;
    assert_eq!(numbers(&run(&t, &b, 1).await), [200]);
}

pub(super) async fn queue_at_its_cap_does_not_block_other_queues_that_use_the_same_limit_key(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    // PostgreSQL gives only the first few queues a lane of their own. Use those lanes up, so that
    // the two queues below share one.
    store(&t, (0..9).map(|n| in_queue(n, &format!("q{n}")))).await;
    take(&t, &a).await;
    set_limit(&t, "k", Some(at_once(1))).await;
    let jobs = [(10, "capped"), (11, "capped"), (12, "free"), (13, "free")];
    store(&t, jobs.map(|(n, queue)| with_key(in_queue(n, queue), "k"))).await;
    let queues = [Some("capped".parse().unwrap())].into_iter().collect();
    assert_eq!(take_except(&t, &a, ClaimFilter { queues, ..ClaimFilter::default() }).await, [12]);
}

pub(super) async fn claim_of_reserved_jobs_skips_jobs_blocked_by_a_limit(t: Subject) {
    let [_, b] = register(&t.store, ["a", "b"]).await;
    let jobs = (1..=3).map(keyed).chain((4..=9).map(spec));
    store(&t, jobs.map(|job| JobSpec { key: Some("document".into()), ..job })).await;
    set_limit(&t, "k", Some(at_once(1))).await;
    t.clock.advance(SECOND);
    let reserve = Some(Reserve { age: SECOND, need: 3 });
    assert_eq!(
        take_except(&t, &b, ClaimFilter { reserve, ..ClaimFilter::default() }).await,
        [1, 4, 5]
    );
}
