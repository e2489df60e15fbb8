//! Delayed, scheduled and retried jobs.

use std::time::Duration;

use meshwork_protocol::job::{Disposition, Due, JobSpec, JobState};
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

pub(super) async fn scheduled_jobs_become_due(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    assert_eq!(due_in(&t).await, None);
    let due_at = |n, ms| unclaimed(JobSpec { due: at(ms), ..spec(n) }, "a");
    let never = unclaimed(JobSpec { due: Due::At { unix_ms: u64::MAX }, ..spec(4) }, "a");
    insert(&t.store, &a, vec![due_at(1, 2_000), due_at(2, 1_000), never]).await;
    assert_eq!(due_in(&t).await, Some(Duration::from_secs(1)));
    t.clock.advance(Duration::from_millis(999));
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    insert(&t.store, &a, vec![unclaimed(spec(3), "a")]).await;
    t.clock.advance(Duration::from_millis(1_501));
    assert_eq!(due_in(&t).await, Some(Duration::ZERO));
    assert_eq!(
        brief(&claim_due(&t.store, &a, 9).await),
        [(id(3), 1, 1), (id(2), 1, 1), (id(1), 1, 1)],
        "by the time they became due"
    );
    assert_eq!(state(&t.store, 4).await, JobState::Scheduled);
}

pub(super) async fn wall_clock_jumps_affect_neither_delays_nor_queue_order(t: Subject) {
    const HOUR_MS: i64 = 3_600_000;
    let [a] = register(&t.store, ["a"]).await;
    let with = |n, due| unclaimed(JobSpec { due, ..spec(n) }, "a");
    let second = Duration::from_secs(1);
    for (step, by_ms) in [(0, -HOUR_MS), (10, HOUR_MS), (20, 9 * HOUR_MS)] {
        // This job fails after the wall clock has jumped. The jump must not affect its retry delay.
        insert(&t.store, &a, vec![claimed(step + 1, &a)]).await;
        start(&t.store, &a, vec![claim(step + 1, 1)]).await;
        let delay = Due::After { ms: 5_000 };
        insert(&t.store, &a, vec![with(step + 2, delay)]).await;
        t.clock.advance(2 * second);
        assert_eq!(due_in(&t).await, Some(3 * second));
        t.clock.shift_wall_clock(by_ms);
        let disposition = Disposition::RetryAfter { delay: second, error: "io".into() };
        finish(&t.store, vec![FinishedAttempt { claim: claim(step + 1, 1), disposition }]).await;
        assert_eq!(due_in(&t).await, Some(second));
        t.clock.advance(second);
        assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(step + 1), 2, 2)]);
        assert_eq!(due_in(&t).await, Some(2 * second));
        // Older jobs stay ahead of newer ones, even if the wall clock is set back between them.
        insert(&t.store, &a, vec![unclaimed(spec(step + 3), "a")]).await;
        t.clock.shift_wall_clock(-7_000);
        insert(&t.store, &a, vec![unclaimed(spec(step + 4), "a")]).await;
        t.clock.advance(2 * second);
        let due = claim_due(&t.store, &a, 9).await;
        let expected = [(id(step + 3), 1, 1), (id(step + 4), 1, 1), (id(step + 2), 1, 1)];
        assert_eq!(brief(&due), expected);
        assert_eq!(due[2].spec.due, delay, "as it was enqueued");
    }
}

pub(super) async fn job_scheduled_for_a_fixed_time_follows_the_wall_clock(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let with = |n, due| unclaimed(JobSpec { due, ..spec(n) }, "a");
    let soon = Due::After { ms: 1_800_000 };
    insert(&t.store, &a, vec![with(1, at(3_600_000)), with(2, at(7_200_000)), with(3, soon)]).await;
    t.clock.shift_wall_clock(3_599_000);
    assert_eq!(due_in(&t).await, Some(Duration::from_secs(1)));
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    t.clock.shift_wall_clock(1_000);
    assert_eq!(due_in(&t).await, Some(Duration::ZERO));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 1, 1)]);
    // The wall clock is set back by a minute, and then the machine sleeps for an hour.
    t.clock.shift_wall_clock(-60_000);
    t.clock.advance(Duration::from_secs(3_600));
    assert_eq!(due_in(&t).await, Some(Duration::ZERO));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(3), 1, 1)]);
    assert_eq!(due_in(&t).await, Some(Duration::from_secs(60)));
}

pub(super) async fn failed_job_is_retried_once_its_backoff_has_elapsed(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let disposition = Disposition::RetryAfter {
        delay: Duration::from_micros(10_001),
        error: "no route to host".into(),
    };
    assert_eq!(
        finish(&t.store, vec![FinishedAttempt { claim: claim(1, 1), disposition }]).await,
        [true]
    );
    assert_eq!(
        ask(&t.store, Lookup { jobs: vec![id(1)] }).await,
        Ok(vec![JobRow {
            id: id(1),
            state: JobState::Failed,
            attempts: 1,
            recorded: None,
            last_error: Some("no route to host".into()),
            progress: None,
        }])
    );
    assert_eq!(due_in(&t).await, Some(Duration::from_millis(11)), "never before its time");
    t.clock.advance(Duration::from_millis(10));
    assert_eq!(claim_due(&t.store, &b, 1).await, []);
    t.clock.advance(Duration::from_millis(1));
    assert_eq!(brief(&claim_due(&t.store, &b, 1).await), [(id(1), 2, 2)]);
    start(&t.store, &b, vec![claim(1, 2)]).await;
    assert_eq!(finish(&t.store, vec![succeeded(1, 1), succeeded(1, 2)]).await, [false, true]);
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!((row.attempts, &row.last_error), (2, &None));
}

pub(super) async fn reassigning_a_retry_to_another_node_requires_the_current_fencing_token(
    t: Subject,
) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=2).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    let retry = Disposition::RetryAfter { delay: Duration::ZERO, error: "no space".into() };
    let finish = Finish {
        runs: Vec::new(),
        ended: vec![ended(1, retry.clone()), ended(2, retry)],
        reassigned: vec![(claim(1, 7), b.node.clone()), (claim(2, 1), b.node.clone())],
    };
    assert_eq!(ask(&t.store, finish).await.unwrap(), [true, true]);
    for (job, node) in [(id(1), a.node), (id(2), b.node)] {
        assert_eq!(ask(&t.store, ReadJob { job }).await.unwrap().unwrap().affinity, node);
    }
}
