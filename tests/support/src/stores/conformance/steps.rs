//! The steps of jobs.

use std::time::Duration;

use meshwork_protocol::job::{Claim, Disposition, JobState};
use meshwork_protocol::store::bounds::NUMBER_MAX;
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

async fn save(t: &Subject, claim: Claim, name: &str, result: &str) -> bool {
    let value = StepValue::Result(result.into());
    ask(&t.store, SaveStep::new(claim, name, value)).await.unwrap() == Saved::Stored
}

async fn steps(t: &Subject, n: u64) -> Vec<StepRecord> {
    let steps = ask(&t.store, ReadSteps::all(id(n))).await.unwrap();
    let only = |name: &str| ReadSteps { job: id(n), only: Some(name.into()) };
    assert_eq!(ask(&t.store, only("no such step")).await, Ok(vec![]));
    if let Some(last) = steps.last() {
        assert_eq!(ask(&t.store, only(&last.name)).await, Ok(vec![last.clone()]));
    }
    steps
}

fn step(name: &str, attempt: u32, after_ms: u64, result: &str) -> StepRecord {
    StepRecord::new(name.into(), attempt, START_MS + after_ms, Some(result.into()), None)
}

pub(super) async fn saving_a_step_is_idempotent_and_requires_the_claim_of_the_running_attempt(
    t: Subject,
) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    assert!(!save(&t, claim(1, 1), "early", "0").await, "it has not started");
    start(&t.store, &a, vec![claim(1, 1)]).await;
    assert!(!save(&t, claim(1, 2), "wrong", "0").await);
    assert!(!save(&t, claim(9, 1), "unknown", "0").await);
    let (name, result) = ("z'; meshwork.größe", r#"{"b": "\u0000", "a": 1.0}"#);
    assert!(save(&t, claim(1, 1), name, result).await);
    assert!(save(&t, claim(1, 1), name, "2").await, "a repeat succeeds");

    ask(&t.store, Retire { owner: a }).await.unwrap();
    assert!(!save(&t, claim(1, 1), "stale", "0").await);
    t.clock.advance(Duration::from_secs(60));
    let next = claim_due(&t.store, &b, 1).await.remove(0);
    start(&t.store, &b, vec![next.claim()]).await;
    assert!(!save(&t, claim(1, 1), "stale", "0").await);
    assert!(save(&t, next.claim(), name, "3").await);
    assert!(save(&t, next.claim(), "a", "4").await);
    finish(&t.store, vec![succeeded(1, next.token.0)]).await;
    assert!(!save(&t, next.claim(), "late", "0").await);
    assert_eq!(
        steps(&t, 1).await,
        [step(name, 1, 0, result), step("a", next.attempt, 60_000, "4")]
    );
    assert_eq!(steps(&t, 9).await, []);
}

pub(super) async fn claims_and_transfers_report_whether_a_job_has_steps(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a), claimed(2, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    save(&t, claim(1, 1), "a", "1").await;
    let snoozed =
        |n| ended(n, Disposition::Snoozed { delay: Duration::ZERO, reason: "".into(), kind: None });
    finish(&t.store, vec![snoozed(1), snoozed(2)]).await;
    let mut jobs = claim_due(&t.store, &a, 9).await;
    jobs.sort_by_key(|job| job.spec.id);
    let flags: Vec<_> =
        jobs.iter().map(|job| (job.attempt, job.has_steps, job.travels())).collect();
    assert_eq!(flags, [(1, true, false), (1, false, true)]);
    let steal = Transfer { fetch: vec![id(1)], ..transfer(&a, &b, vec![jobs[0].claim()]) };
    assert!(ask(&t.store, steal).await.unwrap().remove(0).job.unwrap().has_steps);
}

pub(super) async fn sleep_keeps_its_original_deadline_if_it_is_saved_again_or_the_wall_clock_jumps(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![NewJob { start: true, ..claimed(1, &a) }]).await;
    let sleep = async |name: &str, ms| {
        let value = StepValue::SleepMs(ms);
        ask(&t.store, SaveStep::new(claim(1, 1), name, value)).await.unwrap() == Saved::Stored
    };
    assert!(sleep("nap", 100).await);
    t.clock.advance(Duration::from_millis(30));
    t.clock.shift_wall_clock(5_000);
    assert!(sleep("nap", 900).await);
    let nap = |left| StepRecord::new("nap".into(), 1, START_MS, None, Some(left));
    assert_eq!(steps(&t, 1).await, [nap(70)]);
    t.clock.advance(Duration::from_millis(71));
    assert_eq!(steps(&t, 1).await, [nap(0)]);
    assert!(sleep("forever", u64::MAX).await);
    let left = Duration::from_millis(NUMBER_MAX - START_MS - 101);
    assert_eq!(steps(&t, 1).await[1].wakes_in, Some(left));
}

pub(super) async fn steps_survive_a_manual_retry_and_are_pruned_with_their_job(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let running = |n| NewJob { start: true, ..claimed(n, &a) };
    insert(&t.store, &a, vec![running(1), running(2)]).await;
    assert!(save(&t, claim(1, 1), "a", "1").await && save(&t, claim(2, 1), "a", "2").await);
    finish(&t.store, vec![ended(1, Disposition::Dead("no".into())), succeeded(2, 1)]).await;
    assert_eq!(ask(&t.store, RetryJobs { jobs: vec![id(1)] }).await, Ok(vec![id(1)]));
    assert!(claim_due(&t.store, &a, 1).await[0].has_steps);

    let prune = Prune { state: JobState::Succeeded, age: Duration::ZERO, max: 9 };
    assert_eq!(ask(&t.store, prune).await, Ok(1));
    insert(&t.store, &a, vec![running(2)]).await;
    assert_eq!((steps(&t, 1).await, steps(&t, 2).await), (vec![step("a", 1, 0, "1")], vec![]));
}
