//! The reasons why jobs wait, including snoozes.

use std::time::Duration;

use meshwork_protocol::job::{Disposition, JobSpec, JobState, Terms};
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

async fn waits(t: &Subject, n: u64) -> Vec<WaitReason> {
    let mut waits = ask(&t.store, ReadWaits { jobs: vec![id(99), id(n)] }).await.unwrap();
    waits.pop().map_or_default(|(_, waits)| waits)
}

pub(super) async fn store_lists_every_reason_why_a_job_is_waiting(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let queue = "mail".parse().ok();
    let terms =
        Terms { serial: Some("k".into()), queue, ..after(4, &[(1, true), (2, true)]).terms };
    let blocked = JobSpec { handler: handler("rare"), terms, ..spec(4) };
    let jobs = [serial(3, "k"), blocked, in_queue(5, "other")].map(|job| unclaimed(job, "a"));
    insert(&t.store, &a, [claimed(1, &a), claimed(2, &a)].into_iter().chain(jobs).collect()).await;
    set_paused(&t, "mail", true).await;
    let all = [
        WaitReason::Prerequisite { job: id(1) },
        WaitReason::SerialKey { job: id(3) },
        WaitReason::PausedQueue { queue: "mail".parse().unwrap() },
        WaitReason::Handler { handler: handler("rare") },
    ];
    assert_eq!(waits(&t, 4).await, all);
    for n in [1, 3, 5] {
        assert_eq!(waits(&t, n).await, []);
    }
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    finish(&t.store, vec![succeeded(1, 1)]).await;
    assert_eq!(waits(&t, 4).await[0], WaitReason::Prerequisite { job: id(2) });
    finish(&t.store, vec![succeeded(2, 1)]).await;
    assert_eq!(waits(&t, 4).await, all[1..]);
    cancel(&t, [3]).await;
    assert_eq!(waits(&t, 4).await, all[2..]);
    set_paused(&t, "mail", false).await;
    assert_eq!(waits(&t, 4).await, all[3..]);
    cancel(&t, [4]).await;
    assert_eq!(waits(&t, 4).await, []);
    ask(&t.store, Retire { owner: a }).await.unwrap();
    assert_eq!(waits(&t, 5).await, [WaitReason::Handler { handler: handler("digest") }]);
}

pub(super) async fn a_snoozed_job_is_scheduled_and_has_no_error(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, (1..=3).map(|n| claim(n, 1)).collect()).await;
    cancel(&t, [3]).await;
    let delay = Duration::from_millis(9);
    let snoozed =
        |n| ended(n, Disposition::Snoozed { delay, reason: "not paid".into(), kind: None });
    assert_eq!(finish(&t.store, (1..=3).map(snoozed).collect()).await, [true; 3]);
    let assert_clean = async |n, state| {
        let job = ask(&t.store, ReadJob { job: id(n) }).await.unwrap().unwrap();
        let JobSummary { state: found, attempts, error, .. } = job.summary;
        assert_eq!((found, attempts, error, job.errors), (state, 0, None, vec![]), "job {n}");
        let rows = ask(&t.store, Lookup { jobs: vec![id(n)] }).await.unwrap();
        assert_eq!(rows[0].last_error, None);
    };
    assert_clean(1, JobState::Scheduled).await;
    assert_clean(3, JobState::Cancelled).await;
    assert_eq!(
        waits(&t, 1).await,
        [WaitReason::Snooze { reason: "not paid".into(), is_for_event: false }]
    );
    assert_eq!(ask(&t.store, CountJobs).await.unwrap().of(JobState::Failed), 0);
    assert_eq!((claim_due(&t.store, &a, 9).await, due_in(&t).await), (vec![], Some(delay)));
    cancel(&t, [2]).await;
    assert_clean(2, JobState::Cancelled).await;
    t.clock.advance(delay);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 2, 1)]);
    assert_clean(1, JobState::Claimed).await;
}
