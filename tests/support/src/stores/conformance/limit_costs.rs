//! Jobs with several limit keys, and with costs.

use std::time::Duration;

use meshwork_protocol::id::Owner;
use meshwork_protocol::job::costs::{CostError, LimitCosts};
use meshwork_protocol::job::{ClaimedJob, JobSpec};
use meshwork_protocol::store::inspect::census::{CensusPart, ListLanes, ScanJobs};
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::limits::pauses::PauseChange;
use meshwork_protocol::store::limits::rules::{Limit, LimitScope};
use meshwork_protocol::store::*;

use super::fixtures::*;
use super::mesh_limits::{complete, numbers, of_tenant, run, set_limit, store, take, with_key};
use super::pauses::{pause, waits};
use crate::stores::*;

const SECOND: Duration = Duration::from_secs(1);
const NONE: [u64; 0] = [];

pub(super) fn with_costs<const N: usize>(mut job: JobSpec, costs: [(&str, u32); N]) -> JobSpec {
    job.terms.limit_costs = Some(LimitCosts::new(costs).unwrap());
    job
}

/// Returns a rate that adds one token per second.
fn tokens(burst: u32) -> Option<Limit> {
    Some(Limit::new().rate(1, SECOND).burst(burst))
}

fn at_once(jobs: u32) -> Option<Limit> {
    Some(Limit::new().concurrency(jobs))
}

fn waits_for(key: &str) -> [WaitReason; 1] {
    [WaitReason::Limit { scope: LimitScope::Key, name: key.into() }]
}

/// Claims and starts jobs as a node does: again and again, while the store says that some may be due.
async fn drain(t: &Subject, owner: &Owner) -> Vec<ClaimedJob> {
    let mut jobs = Vec::new();
    for _ in 0..50 {
        jobs.extend(run(t, owner, 16).await);
        if due_in_of(t, owner.node.as_str()).await != Some(Duration::ZERO) {
            return jobs;
        }
    }
    panic!("the store keeps asking for claims, after {:?}", numbers(&jobs));
}

async fn started_after(t: &Subject, owner: &Owner, seconds: u32) -> Vec<u64> {
    t.clock.advance(seconds * SECOND);
    numbers(&drain(t, owner).await)
}

pub(super) async fn start_takes_its_cost_from_the_rate_of_each_key(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "*", tokens(10)).await;
    let job = |n| with_costs(spec(n), [("small", 1), ("largé", 4)]);
    store(&t, (1..=30).map(job)).await;
    let first = drain(&t, &a).await;
    assert_eq!(numbers(&first), [1, 2]);
    assert_eq!(first[0].spec.terms, job(1).terms);
    assert_eq!(waits(&t, 30).await, waits_for("largé"));
    assert_eq!(due_in(&t).await, Some(SECOND), "the saving is renewed");

    store(&t, (31..=40).map(|n| with_key(spec(n), "small"))).await;
    assert_eq!(
        started_after(&t, &a, 0).await,
        Vec::from_iter(31..=38),
        "waiting jobs took no token"
    );
    assert_eq!(ask(&t.store, Cancel { jobs: vec![id(39), id(40)] }).await.unwrap().ended.len(), 2);
    assert_eq!(started_after(&t, &a, 1).await, NONE);
    t.clock.advance(SECOND);
    let next = drain(&t, &a).await;
    assert_eq!((numbers(&next), &next[0].spec.terms), (vec![3], &job(3).terms));
    assert_eq!(started_after(&t, &a, 8).await, [4, 5]);
}

pub(super) async fn unstarted_claim_reserves_its_cost_until_it_is_released(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    set_limit(&t, "k", tokens(10)).await;
    store(&t, [with_costs(spec(1), [("k", 7)])]).await;
    assert_eq!(take(&t, &a).await, [1]);
    store(&t, (2..=9).map(|n| with_key(spec(n), "k"))).await;
    assert_eq!(started_after(&t, &b, 0).await, [2, 3, 4]);
    ask(&t.store, Release { owner: a, claims: vec![claim(1, 1)] }).await.unwrap();
    assert_eq!(started_after(&t, &b, 1).await, [1, 5]);
}

pub(super) async fn job_holds_one_permit_of_each_key_or_none(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "x", at_once(1)).await;
    set_limit(&t, "y", at_once(1)).await;
    store(&t, [with_key(spec(1), "y"), with_costs(spec(2), [("x", 9), ("y", 9)])]).await;
    let first = drain(&t, &a).await;
    assert_eq!(numbers(&first), [1]);
    assert_eq!(waits(&t, 2).await, waits_for("y"));
    store(&t, [with_key(spec(3), "x")]).await;
    let second = drain(&t, &a).await;
    assert_eq!(numbers(&second), [3]);

    complete(&t, &first).await;
    assert_eq!(started_after(&t, &a, 0).await, NONE);
    assert_eq!(waits(&t, 2).await, waits_for("x"));
    complete(&t, &second).await;
    let both = drain(&t, &a).await;
    assert_eq!(numbers(&both), [2]);

    store(&t, [with_key(spec(4), "x"), with_key(spec(5), "y")]).await;
    store(&t, [with_costs(spec(6), [("x", 1), ("y", 1)])]).await;
    assert_eq!(started_after(&t, &a, 0).await, NONE);
    let limits = ask(&t.store, ListLimits::EXACT).await.unwrap();
    assert_eq!(Vec::from_iter(limits.iter().map(|it| (it.in_use, it.waiting))), [(1, 2), (1, 2)]);
    complete(&t, &both).await;
    assert_eq!(started_after(&t, &a, 0).await, [4, 5]);
}

pub(super) async fn cheap_jobs_do_not_starve_a_costly_one(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    // The cheap jobs are in the costly job's lane, of another tenant, or in another lane.
    let others: [fn(u64) -> JobSpec; 3] = [spec, |n| of_tenant(n, "z"), |n| in_queue(n, "mail")];
    for ((base, key), other) in [(0, "x"), (100, "y"), (200, "z")].into_iter().zip(others) {
        set_limit(&t, key, tokens(6)).await;
        store(&t, [with_costs(spec(base + 1), [(key, 5)]), with_costs(spec(base + 2), [(key, 6)])])
            .await;
        assert_eq!(started_after(&t, &a, 0).await, [base + 1], "{key}");
        for n in 1..=4 {
            store(
                &t,
                [with_costs(other(base + 10 + n), [(key, 1)]), with_key(other(base + 20 + n), key)],
            )
            .await;
            assert_eq!(started_after(&t, &a, 1).await, NONE, "{key}");
        }
        assert_eq!(started_after(&t, &a, 1).await, [base + 2], "{key}");
        assert_eq!(started_after(&t, &a, 6).await.len(), 6, "{key}");
        assert_eq!(started_after(&t, &a, 2).await.len(), 2, "{key}");
    }
}

pub(super) async fn older_backlog_in_another_lane_does_not_starve_a_costly_job(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, cost) in [(0, 1), (100, 2)] {
        let key = format!("k/{cost}");
        set_limit(&t, key.as_str(), tokens(6)).await;
        store(&t, (1..=50).map(|n| with_costs(in_queue(base + n, "mail"), [(&key, cost)]))).await;
        assert_eq!(started_after(&t, &a, 0).await.len() as u32, 6 / cost);
        t.clock.advance(SECOND / 10);
        store(&t, (61..=70).map(|n| with_costs(of_tenant(base + n, "z"), [(&key, 5)]))).await;
        let started = started_within(&t, &a, 30).await;
        let costly = started.iter().filter(|n| **n > base + 60).count();
        assert!(costly >= 3 && started.len() - costly >= 3, "the lanes take turns: {started:?}");
        ask(&t.store, Cancel { jobs: (base..base + 100).map(id).collect() }).await.unwrap();
    }
}

pub(super) async fn job_with_three_keys_starts_beside_older_backlogs_in_another_lane(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let keys =
        [("x", at_once(2)), ("y", at_once(2)), ("z", Some(Limit::new().rate(1, 3 * SECOND)))];
    for (base, (key, limit)) in (100..).step_by(100).zip(keys) {
        set_limit(&t, key, limit).await;
        let job =
            |n| JobSpec { tenant: key.parse().unwrap(), ..with_key(in_queue(n, "mail"), key) };
        store(&t, (base..base + 99).map(job)).await;
    }
    let mut running = drain(&t, &a).await;
    t.clock.advance(SECOND / 10);
    store(&t, [with_costs(spec(1), [("x", 1), ("y", 1), ("z", 1)])]).await;
    // The keys' jobs finish at different times, so the keys never have room at once by chance.
    for second in 0..90 {
        let key = ["x", "y", "z"][second % 3];
        let is_done = |job: &mut ClaimedJob| job.spec.terms.limit.as_deref() == Some(key);
        complete(&t, &Vec::from_iter(running.extract_if(.., is_done).take(1))).await;
        t.clock.advance(SECOND);
        running.extend(drain(&t, &a).await);
    }
    assert!(numbers(&running).contains(&1));
}

/// Each job costs most at another key, so each waits at a key of its own and is refused by the others.
pub(super) async fn costly_jobs_of_several_tenants_with_the_same_keys_all_start(t: Subject) {
    const ORDERS: [[usize; 3]; 6] =
        [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
    let [a] = register(&t.store, ["a"]).await;
    // Every key is full again after each pause, so only a saving can refuse a job.
    let pause = SECOND * 2 / 5;
    set_limit(&t, "*", Some(Limit::new().rate(10, pause))).await;
    let cases = ORDERS.into_iter().flat_map(|order| [(order, 1), (order, 16)]);
    for (base, (order, slots)) in (0..).step_by(10).zip(cases) {
        let keys = [0, 1, 2].map(|n| format!("{base}/{n}"));
        let job = |n, tenant, cost: &dyn Fn(usize) -> u32| {
            with_costs(of_tenant(base + n, tenant), [0, 1, 2].map(|n| (&*keys[n], cost(n))))
        };
        store(&t, [job(0, "w", &|_| 10)]).await;
        assert_eq!(numbers(&run(&t, &a, slots).await), [base]);
        for ((n, tenant), costliest) in (1..).zip(["x", "z", "y"]).zip(order) {
            store(&t, [job(n, tenant, &|key| if key == costliest { 8 } else { 6 })]).await;
        }
        for _ in 0..3 {
            assert_eq!(numbers(&run(&t, &a, slots).await), NONE);
        }
        let mut started = Vec::new();
        for _ in 0..12 {
            t.clock.advance(pause);
            started.extend(run(&t, &a, slots).await);
        }
        assert_eq!(numbers(&started), [base + 1, base + 2, base + 3], "{order:?}, {slots} slots");
    }
}

pub(super) async fn tokens_saved_for_a_cancelled_job_go_to_the_next_jobs(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", tokens(6)).await;
    store(&t, [with_costs(spec(1), [("k", 5)]), with_costs(spec(2), [("k", 6)])]).await;
    assert_eq!(started_after(&t, &a, 0).await, [1]);
    store(&t, (3..=9).map(|n| with_key(in_queue(n, "mail"), "k"))).await;
    assert_eq!(started_after(&t, &a, 1).await, NONE);
    cancel(&t, [2]).await;
    assert_eq!(started_after(&t, &a, 5).await, [3, 4, 5, 6, 7, 8]);
}

/// Makes `key` save for the job `base + 2` in `queue`. The key has three tokens, and gains the other
/// three within three hours.
async fn save_for_hours(t: &Subject, owner: &Owner, base: u64, key: &str, queue: &str) {
    set_limit(t, key, Some(Limit::new().rate(1, 3_600 * SECOND).burst(6))).await;
    let job = |(n, cost)| with_costs(in_queue(base + n, queue), [(key, cost)]);
    store(t, [(1, 3), (2, 6)].map(job)).await;
    assert_eq!(started_after(t, owner, 0).await, [base + 1], "{key}");
}

/// Returns the jobs that start in the next `seconds`, if the node claims only when the store tells it to.
async fn started_within(t: &Subject, owner: &Owner, seconds: u32) -> Vec<u64> {
    let mut jobs = Vec::new();
    for _ in 0..seconds {
        t.clock.advance(SECOND);
        if due_in_of(t, owner.node.as_str()).await == Some(Duration::ZERO) {
            jobs.extend(drain(t, owner).await);
        }
    }
    numbers(&jobs)
}

pub(super) async fn saving_ends_within_two_seconds_once_its_job_cannot_start(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let cases = [(0, "mail", "cancel"), (10, "video", "cancel"), (20, "video", "pause")];
    for (base, queue, end) in cases {
        let key = format!("{queue}/{end}");
        save_for_hours(&t, &a, base, &key, queue).await;
        store(&t, (3..=5).map(|n| with_key(in_queue(base + n, "mail"), &key))).await;
        assert_eq!(started_within(&t, &a, 5).await, NONE, "{key}");
        match end {
            "cancel" => _ = cancel(&t, [base + 2]).await,
            _ => _ = set_paused(&t, queue, true).await,
        }
        assert_eq!(started_within(&t, &a, 2).await, [base + 3, base + 4, base + 5], "{key}");
    }
}

pub(super) async fn urgent_job_gets_saved_tokens_within_a_second(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    save_for_hours(&t, &a, 0, "k", "mail").await;
    let urgent = |n| JobSpec { priority: 1, ..in_queue(n, "mail") };
    for (n, job) in [(3, with_key(urgent(3), "k")), (4, with_costs(urgent(4), [("k", 2)]))] {
        store(&t, [job]).await;
        assert_eq!(started_within(&t, &a, 1).await, [n]);
    }
}

pub(super) async fn customer_at_its_own_limit_does_not_hold_up_a_shared_key(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "customer/*", at_once(1)).await;
    set_limit(&t, "provider", tokens(4)).await;
    let job = |n, customer| with_costs(spec(n), [(customer, 1), ("provider", 3)]);
    store(&t, [with_costs(spec(1), [("provider", 4)])]).await;
    store(&t, (2..=9).map(|n| job(n, "customer/a")).chain([job(10, "customer/b")])).await;
    assert_eq!(started_after(&t, &a, 0).await, [1]);
    assert_eq!(started_after(&t, &a, 3).await, [2]);
    assert_eq!(started_after(&t, &a, 3).await, [10]);
    assert_eq!(waits(&t, 9).await, waits_for("customer/a"));
}

/// Other tenants keep a provider's key full, and the costly job's own tenant keeps its customer's key full.
pub(super) async fn job_starts_although_other_jobs_keep_both_of_its_keys_full(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let slow = Some(Limit::new().rate(1, 2 * SECOND).burst(1));
    // The rule of the customer's key, and the queue of the jobs that keep it full.
    let cases = [(slow, "mail"), (slow, "video"), (at_once(1), "mail"), (at_once(2), "video")];
    for (base, (limit, queue)) in (0..).step_by(1_000).zip(cases) {
        let (own, shared) = (format!("customer/{base}"), format!("provider/{base}"));
        set_limit(&t, own.as_str(), limit).await;
        set_limit(&t, shared.as_str(), tokens(5)).await;
        let of =
            |n, tenant: &str| JobSpec { tenant: tenant.parse().unwrap(), ..in_queue(n, "mail") };
        let other = |n| with_costs(of(n, &format!("t{}", n % 3)), [(&shared, 2)]);
        let cheap = |n| with_key(in_queue(n, queue), &own);
        store(&t, (base + 100..base + 200).map(other).chain([cheap(base), cheap(base + 1)])).await;
        let mut running = drain(&t, &a).await;
        store(&t, [with_costs(in_queue(base + 2, "mail"), [(&own, 1), (&shared, 5)])]).await;
        assert_eq!(started_after(&t, &a, 0).await, NONE, "{own}");
        store(&t, (base + 3..base + 99).map(cheap)).await;

        let mut started = Vec::new();
        // Jobs take 13 s, so the provider's key rarely has a turn just when a permit is freed.
        for second in 1..=52 {
            if second % 13 == 0 {
                complete(&t, &std::mem::take(&mut running)).await;
            }
            t.clock.advance(SECOND);
            let jobs = drain(&t, &a).await;
            started.extend(numbers(&jobs));
            running.extend(jobs);
        }
        let nth = started.iter().position(|n| *n == base + 2).expect("the costly job starts");
        assert!(started[nth..].iter().any(|n| (base + 3..base + 99).contains(n)), "{started:?}");
        complete(&t, &running).await;
        ask(&t.store, Cancel { jobs: (base..base + 200).map(id).collect() }).await.unwrap();
    }
}

pub(super) async fn key_keeps_one_permit_for_a_job_at_a_wider_key_while_that_job_can_start(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, end) in [(0, "cancel"), (20, "key"), (40, "tenant"), (60, "queue"), (80, "move")] {
        let (own, shared) = (format!("{end}/own"), format!("{end}/shared"));
        set_limit(&t, own.as_str(), at_once(2)).await;
        set_limit(&t, shared.as_str(), at_once(3)).await;
        let cheap = |n| with_key(in_queue(base + n, "mail"), &own);
        store(&t, [1, 2].map(cheap)).await;
        let first = drain(&t, &a).await;
        // The job of the last case moves to the queue that the case before has paused.
        let queue = if end == "move" { "audio" } else { "video" };
        let job = JobSpec { tenant: end.parse().unwrap(), ..in_queue(base + 3, queue) };
        store(&t, [with_costs(job, [(&own, 1), (&shared, 1)])]).await;
        assert_eq!(started_after(&t, &a, 0).await, NONE, "{end}");
        // Another tenant waits at both keys, so their widths decide.
        store(&t, [4, 5, 6, 11].map(|n| with_key(spec(base + n), &shared))).await;
        assert_eq!(started_after(&t, &a, 0).await.len(), 3, "{end}");
        complete(&t, &first).await;
        assert_eq!(started_after(&t, &a, 0).await, NONE, "{end}");

        store(&t, (7..=10).map(cheap)).await;
        let second = drain(&t, &a).await;
        assert_eq!(numbers(&second), [base + 7], "{end}");
        assert_eq!(started_within(&t, &a, 5).await, NONE, "{end}");
        complete(&t, &second).await;
        assert_eq!(started_after(&t, &a, 0).await, [base + 8], "{end}: the other permit is in use");
        let until_resumed = PauseChange::UntilResumed;
        match end {
            "cancel" => _ = cancel(&t, [base + 3]).await,
            "key" => _ = pause(&t, LimitScope::Key, &shared, until_resumed).await,
            "tenant" => _ = pause(&t, LimitScope::Tenant, end, until_resumed).await,
            "queue" => _ = set_paused(&t, "video", true).await,
            _ => {
                let update = JobUpdate::new().queue("video".parse().unwrap());
                ask(&t.store, UpdateJobs { jobs: vec![id(base + 3)], update }).await.unwrap();
            }
        }
        assert_eq!(started_within(&t, &a, 3).await, [base + 9], "{end}");
    }
}

pub(super) async fn turn_of_a_tenant_with_an_older_backlog_leaves_no_permit_idle(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", at_once(1)).await;
    store(&t, [with_key(spec(0), "k")]).await;
    let mut running = drain(&t, &a).await;
    store(&t, (100..300).map(|n| of_tenant(n, "a"))).await;
    store(&t, (1..=20).map(|n| with_key(of_tenant(n, if n <= 10 { "a" } else { "b" }), "k"))).await;
    let mut keyed = Vec::new();
    for _ in 0..20 {
        complete(&t, &running).await;
        running = run(&t, &a, 2).await;
        keyed.extend(numbers(&running).into_iter().filter(|n| *n < 100));
    }
    assert!(keyed.len() >= 9, "{keyed:?}");
}

/// Returns the number of jobs that are parked at `key`.
async fn parked_at(t: &Subject, key: &str) -> u64 {
    let lanes = ask(&t.store, ListLanes { after: None }).await.unwrap();
    let scan = ScanJobs { part: CensusPart::Parked, lanes, max: 100_000, by_tenant: false };
    let tallies = ask(&t.store, scan).await.unwrap();
    tallies.iter().filter(|it| it.limit_key.as_deref() == Some(key)).map(|it| it.jobs).sum()
}

/// Runs a customer's backlog for 30 s, while three other tenants keep the provider's key saturated.
/// Bounds the claims, and the jobs that move between the two keys, each of which is written twice.
async fn check_work_per_start(t: Subject, customer: Limit) {
    const BACKLOG: u64 = 3_000;
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "customer", Some(customer)).await;
    set_limit(&t, "provider", Some(Limit::new().rate(400_000, 60 * SECOND).burst(50_000))).await;
    store(&t, [with_costs(spec(0), [("customer", 20), ("provider", 50_000)])]).await;
    let mut running = drain(&t, &a).await;
    let job = |n| with_costs(spec(n), [("customer", 1), ("provider", 3_000)]);
    let other = |n| with_costs(of_tenant(n, &format!("t{}", n % 3)), [("provider", 3_000)]);
    store(&t, (1..=BACKLOG).map(job).chain((BACKLOG + 1..BACKLOG + 100).map(other))).await;
    assert_eq!(started_after(&t, &a, 0).await, NONE);
    let mut parked = parked_at(&t, "customer").await;
    assert_eq!(parked, BACKLOG);

    let (mut claims, mut moves, mut starts, mut own_starts) = (0, 0, 0, 0);
    for _ in 0..60 {
        complete(&t, &std::mem::take(&mut running)).await;
        t.clock.advance(SECOND / 2);
        loop {
            running.extend(run(&t, &a, 16).await);
            let before = std::mem::replace(&mut parked, parked_at(&t, "customer").await);
            (claims, moves) = (claims + 1, moves + before.abs_diff(parked));
            assert!(claims <= 300, "{claims} claims for {starts} starts");
            if due_in(&t).await != Some(Duration::ZERO) {
                break;
            }
        }
        starts += running.len();
        own_starts += numbers(&running).iter().filter(|n| **n <= BACKLOG).count() as u64;
    }
    let counts = format!("{claims} claims, {moves} moves, {own_starts} of {starts} starts");
    assert!(starts >= 60 && own_starts >= 8, "{counts}");
    assert!(claims <= 4 * starts && moves <= 8 * own_starts, "{counts}");
}

pub(super) async fn backlog_between_two_rates_costs_little_work_per_start(t: Subject) {
    check_work_per_start(t, Limit::new().rate(20, 60 * SECOND)).await;
}

pub(super) async fn backlog_between_a_concurrency_and_a_rate_costs_little_work_per_start(
    t: Subject,
) {
    check_work_per_start(t, Limit::new().concurrency(1)).await;
}

pub(super) async fn key_passes_one_turn_per_second_to_a_key_that_is_not_narrower(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, key, other, width) in [(0, "k", "wider", 5), (10, "l", "equal", 1)] {
        set_limit(&t, key, at_once(1)).await;
        set_limit(&t, other, at_once(width)).await;
        store(&t, [with_key(spec(base), key)]).await;
        let first = drain(&t, &a).await;
        store(&t, (1..=3).map(|n| with_costs(spec(base + n), [(key, 1), (other, 1)]))).await;
        store(&t, [with_key(spec(base + 4), key)]).await;
        assert_eq!(started_after(&t, &a, 0).await, NONE, "{other}");
        assert!(pause(&t, LimitScope::Key, other, PauseChange::UntilResumed).await);
        complete(&t, &first).await;
        assert_eq!(started_after(&t, &a, 0).await, NONE, "{other}");
        assert_eq!(started_within(&t, &a, 2).await, NONE, "{other}");
        assert_eq!(started_within(&t, &a, 1).await, [base + 4], "{other}");
    }
}

pub(super) async fn cost_above_a_lowered_burst_starts_on_a_full_bucket_and_is_repaid(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", tokens(10)).await;
    store(&t, [(1, 10), (2, 8), (3, 1)].map(|(n, cost)| with_costs(spec(n), [("k", cost)]))).await;
    assert_eq!(started_after(&t, &a, 0).await, [1]);
    set_limit(&t, "k", tokens(3)).await;
    assert_eq!(started_after(&t, &a, 2).await, NONE);
    assert_eq!(started_after(&t, &a, 1).await, [2]);
    assert_eq!(started_after(&t, &a, 5).await, NONE);
    assert_eq!(started_after(&t, &a, 1).await, [3]);
}

pub(super) async fn pausing_any_key_of_a_job_holds_it(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let paused = |name: &str| WaitReason::Pause { scope: LimitScope::Key, name: name.into() };
    store(&t, [with_costs(spec(1), [("x", 1), ("y", 2), ("z", 3)])]).await;
    assert_eq!(take(&t, &a).await, [1]);
    for key in ["y", "z"] {
        assert!(pause(&t, LimitScope::Key, key, PauseChange::UntilResumed).await);
    }
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [false], "the claim was revoked");
    assert_eq!(started_after(&t, &a, 0).await, NONE);
    assert_eq!(waits(&t, 1).await, [paused("y"), paused("z")]);
    assert!(pause(&t, LimitScope::Key, "z", PauseChange::Resume).await);
    assert_eq!(started_after(&t, &a, 0).await, NONE);
    assert_eq!(waits(&t, 1).await, [paused("y")]);
    assert!(pause(&t, LimitScope::Key, "y", PauseChange::Resume).await);
    assert_eq!(started_after(&t, &a, 0).await, [1]);
}

pub(super) async fn insert_leaves_a_job_with_costs_to_a_claim(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", tokens(100)).await;
    let job =
        NewJob { claim: true, start: true, ..unclaimed(with_costs(spec(1), [("k", 2)]), "a") };
    assert_eq!(insert(&t.store, &a, vec![job]).await, [Inserted::Unclaimed]);
    assert_eq!(take(&t, &a).await, [1]);
}

pub(super) async fn costs_are_checked_against_the_current_rule_of_each_key(t: Subject) {
    let check = async |key: &str, cost| {
        let costs = [LimitCosts::new([("z", 1)]), LimitCosts::new([("a", 1), (key, cost)])];
        ask(&t.store, CheckCosts { costs: costs.map(Result::unwrap).into() }).await.unwrap()
    };
    assert_eq!(check("k/a", 99).await, Ok(()));
    set_limit(&t, "*", tokens(3)).await;
    set_limit(&t, "k/*", Some(Limit::new().rate(5, SECOND))).await;
    set_limit(&t, "k/é", tokens(7)).await;
    set_limit(&t, "k/permits", at_once(1)).await;
    for (key, burst) in [("j", 3), ("k/a", 5), ("k/é", 7)] {
        let refused = CostError::AboveBurst { key: key.into(), cost: burst + 1, burst };
        assert_eq!((check(key, burst).await, check(key, burst + 1).await), (Ok(()), Err(refused)));
    }
    assert_eq!(check("k/permits", 99).await, Ok(()));
}
