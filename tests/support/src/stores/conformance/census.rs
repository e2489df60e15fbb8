//! Tests the census that the overview is based on, and the database row through which nodes share
//! it.

use std::time::Duration;

use meshwork_actors::store::census::take_census;
use meshwork_protocol::job::encoding::Halted;
use meshwork_protocol::job::{Disposition, Due, JobSpec};
use meshwork_protocol::overview::Workload;
use meshwork_protocol::overview::count::{CensusBudget, CensusFindings};
use meshwork_protocol::store::inspect::census::*;
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::store::*;

use super::fixtures::*;
use super::limit_costs::with_costs;
use super::search::{add_run, backoff, delayed, halt};
use crate::stores::*;

const SECOND: Duration = Duration::from_secs(1);

/// A budget so small that a few hundred jobs exceed it, and have to be estimated.
const SMALL: CensusBudget = CensusBudget { range: 40, total: 400, samples: 256, arrivals: 128 };

async fn store(t: &Subject, jobs: impl IntoIterator<Item = JobSpec>) {
    let jobs = jobs.into_iter().map(|job| unclaimed(job, "a")).collect();
    insert(&t.store, &owner("a", 1), jobs).await;
}

async fn census(t: &Subject, budget: CensusBudget) -> CensusFindings {
    let paused = ask(&t.store, ReadCensus::default()).await.unwrap().paused;
    take_census(&t.store, budget, &paused, &[]).await.unwrap()
}

/// Returns the counts of due, scheduled, running, retrying and dead jobs.
fn numbers(jobs: &Workload) -> [u64; 5] {
    Workload::STATUSES.map(|status| jobs.of(status).unwrap())
}

fn rows(found: &CensusFindings) -> Vec<(&str, [u64; 5], Option<u64>)> {
    let rows = found.queues.iter();
    rows.map(|it| (it.queue.as_str(), numbers(&it.jobs), it.oldest_due_age_ms)).collect()
}

fn messages(found: &CensusFindings) -> Vec<&str> {
    found.attention.iter().map(|item| item.message.as_str()).collect()
}

#[track_caller]
fn assert_near(estimate: u64, truth: u64) {
    assert!(estimate.abs_diff(truth) * 100 <= truth * 15, "{estimate} is far from {truth}");
}

pub(super) async fn a_census_counts_each_status_of_each_queue(t: Subject) {
    let empty = census(&t, CensusBudget::default()).await;
    assert_eq!((rows(&empty), empty.counted_ms), (vec![("default", [0; 5], None)], START_MS));

    let [a] = register(&t.store, ["a"]).await;
    store(&t, (1..=8).map(|n| in_queue(n, "mail"))).await;
    assert_eq!(claim_due(&t.store, &a, 8).await.len(), 8);
    start(&t.store, &a, (1..=7).map(|n| claim(n, 1)).collect()).await;
    let retry = |delay| Disposition::RetryAfter { delay, error: "no".into() };
    let ends = vec![
        succeeded(1, 1),
        ended(2, Disposition::Dead("no".into())),
        ended(3, Disposition::Cancelled),
        ended(4, retry(SECOND)),
        ended(5, retry(60 * SECOND)),
        ended(6, Disposition::Snoozed { delay: 60 * SECOND, reason: "later".into(), kind: None }),
    ];
    finish(&t.store, ends).await;
    let due = |n, due| JobSpec { due, ..spec(n) };
    let timed = [at(2_000), at(60_000), Due::After { ms: 3_000 }, Due::After { ms: 60_000 }];
    store(&t, (10..).zip(timed).map(|(n, time)| due(n, time))).await;
    store(&t, [after(20, &[(7, true)]), serial(21, "k"), serial(22, "k")]).await;
    store(&t, (23..=24).map(|n| debounced(n, "k", 60_000, None))).await;
    set_paused(&t, "idle", true).await;

    // Some jobs become due here, but no claim moves them to the queued state.
    t.clock.advance(5 * SECOND);
    let found = census(&t, CensusBudget::default()).await;
    assert_eq!(
        rows(&found),
        [
            ("default", [3, 6, 0, 0, 0], Some(5_000)),
            ("idle", [0; 5], None),
            ("mail", [2, 1, 1, 1, 1], Some(5_000)),
        ]
    );
    assert_eq!((numbers(&found.totals), &found.totals.estimated), ([5, 7, 1, 1, 1], &vec![]));
    let rates: Vec<_> = found.queues.iter().map(|it| it.jobs.enqueued_per_s).collect();
    assert_eq!(rates, [9.0 / 60.0, 0.0, 8.0 / 60.0]);
    assert_eq!(messages(&found), [""; 0]);

    t.clock.advance(55 * SECOND);
    let found = census(&t, CensusBudget::default()).await;
    assert_eq!((numbers(&found.totals), found.totals.enqueued_per_s), ([10, 3, 1, 0, 1], 0.0));
}

/// PostgreSQL gives only the first eight queues of a handler a lane of their own.
pub(super) async fn census_counts_many_queues_separately(t: Subject) {
    register(&t.store, ["a"]).await;
    let queues = LANES_MAX as u64 + 10;
    store(&t, (0..2 * queues).map(|n| in_queue(n, &format!("q{:03}", n % queues)))).await;
    let found = census(&t, CensusBudget::default()).await;
    assert_eq!(found.queues.len() as u64, queues + 1);
    assert!(rows(&found)[1..].iter().all(|row| row.1 == [2, 0, 0, 0, 0]), "{:?}", rows(&found));
    assert_eq!(found.totals.estimated, []);
}

pub(super) async fn census_estimates_a_count_only_if_it_exceeds_the_read_budget(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    store(&t, (0..300).map(|n| in_queue(n, "failed"))).await;
    claim_due(&t.store, &a, 300).await;
    start(&t.store, &a, (0..300).map(|n| claim(n, 1)).collect()).await;
    finish(&t.store, (0..300).map(|n| ended(n, Disposition::Dead("no".into()))).collect()).await;
    // Make the oldest job the one that would be claimed last.
    let starved = JobSpec { priority: -1, tenant: "z".parse().unwrap(), ..in_queue(300, "large") };
    store(&t, [starved]).await;
    t.clock.advance(7 * SECOND);
    store(&t, [JobSpec { priority: -1, ..in_queue(301, "large") }]).await;
    store(&t, (302..900).map(|n| in_queue(n, "large"))).await;
    store(&t, (900..939).map(|n| in_queue(n, "small"))).await;
    store(&t, (1_000..1_200).map(|n| JobSpec { due: at(99_000), ..in_queue(n, "small") })).await;

    let found = census(&t, SMALL).await;
    let [_, failed, large, small] = &found.queues[..] else { panic!("{:?}", rows(&found)) };
    assert_near(failed.jobs.dead, 300);
    assert_near(large.jobs.due, 600);
    assert_near(small.jobs.scheduled, 200);
    assert_near((found.totals.enqueued_per_s * 60.0) as u64, 1_139);
    assert_eq!((small.jobs.due, large.oldest_due_age_ms), (39, Some(7_000)));
    assert_eq!(large.jobs.estimated, [JobStatus::Due, JobStatus::Dead]);
    assert_eq!(small.jobs.estimated, [JobStatus::Scheduled, JobStatus::Retrying, JobStatus::Dead]);

    let exact = census(&t, CensusBudget::default()).await.totals;
    assert_eq!((numbers(&exact), exact.estimated), ([639, 200, 0, 0, 300], vec![]));
}

pub(super) async fn census_with_a_small_budget_reads_the_newest_dead_jobs_first(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let queue = |n| if (50..53).contains(&n) { "small" } else { "large" };
    store(&t, (0..100).map(|n| in_queue(n, queue(n)))).await;
    claim_due(&t.store, &a, 100).await;
    start(&t.store, &a, (0..100).map(|n| claim(n, 1)).collect()).await;
    for dying in ["large", "small"] {
        let jobs = (0..100).filter(|n| queue(*n) == dying);
        finish(&t.store, jobs.map(|n| ended(n, Disposition::Dead("no".into()))).collect()).await;
        t.clock.advance(SECOND);
    }
    let found = census(&t, CensusBudget { samples: 1, ..SMALL }).await;
    assert_eq!(rows(&found)[2], ("small", [0, 0, 0, 0, 3], None));
}

pub(super) async fn a_scan_reads_no_more_jobs_than_it_is_asked_to(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let of_tenant = |n| JobSpec { tenant: format!("t{n}").parse().unwrap(), ..spec(n) };
    store(&t, (0..10).map(spec)).await;
    claim_due(&t.store, &a, 10).await;
    start(&t.store, &a, (0..5).map(|n| claim(n, 1)).collect()).await;
    finish(&t.store, (0..5).map(|n| ended(n, Disposition::Dead("no".into()))).collect()).await;
    store(&t, (10..15).map(of_tenant)).await;
    let times = [at(1), Due::After { ms: 1 }, at(9_000), Due::After { ms: 9_000 }];
    store(&t, (20..32).map(|n| JobSpec { due: times[n as usize % 4], ..spec(n) })).await;
    t.clock.advance(SECOND);

    let lanes = ask(&t.store, ListLanes { after: None }).await.unwrap();
    for part in [
        CensusPart::Queued,
        CensusPart::Overdue,
        CensusPart::Later,
        CensusPart::Held,
        CensusPart::Dead,
        CensusPart::Fronts,
    ] {
        let lanes = if part.has_lanes() { lanes.clone() } else { Vec::new() };
        let tallies = ask(&t.store, ScanJobs { part, lanes, max: 4, by_tenant: false }).await;
        assert_eq!(tallies.unwrap().iter().map(|it| it.jobs).sum::<u64>(), 4, "{part:?}");
    }
}

pub(super) async fn a_census_finds_unserved_jobs_and_reached_limits(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (target, limit) in [
        (LimitTarget::key("partner/*"), Limit::new().concurrency(1)),
        (LimitTarget::tenant("acme"), Limit::new().concurrency(2)),
        (LimitTarget::queue("mail"), Limit::new().rate(1, 60 * SECOND)),
        (LimitTarget::queue("paused"), Limit::new().rate(1, 60 * SECOND)),
        (LimitTarget::handler("digest"), Limit::new().concurrency(100)),
    ] {
        ask(&t.store, SetLimit { target, limit: Some(limit), is_default: false }).await.unwrap();
    }
    set_paused(&t, "paused", true).await;
    let keyed = |n| {
        let mut job = spec(n);
        job.terms.limit = Some(if n < 4 { "partner/a" } else { "partner/b" }.into());
        job
    };
    store(&t, (0..6).map(keyed)).await;
    store(&t, (10..15).map(|n| JobSpec { tenant: "acme".parse().unwrap(), ..spec(n) })).await;
    store(&t, (20..26).map(|n| in_queue(n, "mail"))).await;
    store(&t, (30..36).map(|n| in_queue(n, "paused"))).await;
    store(&t, (40..42).map(|n| JobSpec { handler: handler("resize"), ..spec(n) })).await;
    let run = ClaimDue { owner: a.clone(), max: 64, start: 64, except: Default::default() };
    assert_eq!(ask(&t.store, run).await.unwrap().len(), 5);

    let found = census(&t, CensusBudget::default()).await;
    assert_eq!(
        messages(&found),
        [
            "No node can run 2 jobs in queue default: no node has the handler resize.",
            "The limit of 1 job per minute holds back 5 due jobs of queue mail.",
            "The limit of 1 job at a time holds back 3 due jobs of key partner/a, and jobs of 1 \
             more under partner/*.",
            "The limit of 2 jobs at a time holds back 3 due jobs of tenant acme.",
        ]
    );
    assert_eq!(numbers(&found.totals), [20, 0, 5, 0, 0]);
}

pub(super) async fn census_counts_the_tokens_and_permits_of_jobs_with_costs(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let rate = Limit::new().rate(400_000, 60 * SECOND).burst(50_000);
    for (key, limit) in [("llm", rate), ("gpu", rate.concurrency(2))] {
        let rule = SetLimit { target: key.into(), limit: Some(limit), is_default: false };
        ask(&t.store, rule).await.unwrap();
    }
    store(&t, (0..4).map(|n| with_costs(spec(n), [("llm", 40_000 + n as u32), ("a", 1)]))).await;
    store(&t, (10..16).map(|n| with_costs(spec(n), [("gpu", n as u32), ("a", 1)]))).await;
    let run = ClaimDue { owner: a, max: 64, start: 64, except: Default::default() };
    assert_eq!(ask(&t.store, run).await.unwrap().len(), 3);
    assert_eq!(
        messages(&census(&t, CensusBudget::default()).await),
        [
            "The limit of 2 jobs at a time holds back 4 due jobs of key gpu.",
            "The limit of 400,000 tokens per minute holds back 3 due jobs of key llm.",
        ]
    );
}

pub(super) async fn census_does_not_report_a_limit_if_its_jobs_only_wait_for_free_slots(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    for target in [
        LimitTarget::key("shop"),
        LimitTarget::tenant("acme"),
        LimitTarget::queue("mail"),
        LimitTarget::handler("digest"),
    ] {
        let limit = Some(Limit::new().concurrency(2));
        ask(&t.store, SetLimit { target, limit, is_default: false }).await.unwrap();
    }
    let keyed = |n| {
        let mut job = JobSpec { tenant: "acme".parse().unwrap(), ..in_queue(n, "mail") };
        job.terms.limit = Some("shop".into());
        job
    };
    store(&t, (0..9).map(keyed)).await;
    let is_blamed = async || !census(&t, CensusBudget::default()).await.attention.is_empty();
    let claimed = claim_due(&t.store, &a, 9).await;
    assert_eq!(claimed.len(), 2);
    for job in &claimed {
        assert!(!is_blamed().await, "a claimed job has no slot");
        start(&t.store, &a, vec![job.claim()]).await;
    }
    assert!(is_blamed().await);
    for n in 0..2 {
        assert_eq!(finish(&t.store, vec![succeeded(n, 1)]).await, [true]);
        assert!(!is_blamed().await, "no node claims the next job");
    }
}

pub(super) async fn only_one_node_at_a_time_can_claim_the_right_to_take_the_census(t: Subject) {
    let read = async |known| ask(&t.store, ReadCensus { known }).await.unwrap();
    let claim = async |version, claimed_until_ms, until_ms| {
        ask(&t.store, ClaimCensus { version, claimed_until_ms, until_ms }).await.unwrap()
    };
    let row = read(0).await;
    assert_eq!(row, CensusRow { kind: row.kind, now_ms: START_MS, ..CensusRow::default() });
    assert_eq!([claim(0, 0, 10).await, claim(0, 0, 11).await], [true, false]);
    assert_eq!(read(0).await.claimed_until_ms, 10);
    assert!(claim(0, 10, 20).await, "an expired claim can be replaced");

    ask(&t.store, WriteCensus { version: 7, record: "{'é'}".into() }).await.unwrap();
    assert!(!claim(0, 0, 30).await, "the census that was missing has been written");
    set_paused(&t, "mail", true).await;
    let row = read(0).await;
    assert_eq!((row.version, row.claimed_until_ms, row.record.as_deref()), (7, 0, Some("{'é'}")));
    assert_eq!(row.paused, [("mail".parse().unwrap(), START_MS)]);
    assert_eq!(read(7).await, CensusRow { record: None, ..row });
}

pub(super) async fn census_finds_a_halted_flow_among_many_delayed_jobs(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    add_run(&t, &a, [(spec(1), halt()), (spec(2), backoff(1_000))]).await;
    store(&t, [delayed(3, Halted::DELAY.as_millis() as u64)]).await;
    store(&t, (10..310).map(|n| delayed(n, 60_000))).await;
    assert_eq!(numbers(&census(&t, CensusBudget::default()).await.totals), [0, 301, 0, 2, 0]);

    let found = census(&t, SMALL).await;
    assert_eq!((found.totals.halted, found.queues[0].jobs.halted), (1, 1));
    let message = "Handler digest has 1 halted flow in queue default. Fix the cause and resume with \
        `meshwork retry --halted`, or cancel to compensate; see docs/runbook/jobs.md#halted-flow. \
        The error of one flow: panicked";
    assert_eq!(messages(&found), [message]);
    assert_eq!(t.admin().halted().await, Ok([(handler("digest"), 1)].into()));
}
