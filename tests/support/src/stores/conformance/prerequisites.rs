//! Jobs that wait for other jobs.

use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::job::{Disposition, Due, JobSpec, JobState, Recorded, Terms};
use meshwork_protocol::store::bounds::{CLAIM_MAX, SETTLE_MAX};
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

pub(super) async fn dependants_are_not_delayed_if_the_clock_is_ahead_when_their_prerequisite_ends(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let dues = [Due::AtOnce, Due::After { ms: 5 }, at(5), at(7_200_000)];
    let waiting =
        (2..).zip(dues).map(|(n, due)| unclaimed(JobSpec { due, ..after(n, &[(1, true)]) }, "a"));
    insert(&t.store, &a, [claimed(1, &a)].into_iter().chain(waiting).collect()).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    t.clock.advance(Duration::from_secs(1));
    t.clock.shift_wall_clock(3_600_000);
    finish(&t.store, vec![succeeded(1, 1)]).await;
    t.clock.shift_wall_clock(-3_600_000);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [2, 3, 4].map(|n| (id(n), 1, 1)));
    assert_eq!(due_in(&t).await, Some(Duration::from_secs(7_199)));
}

pub(super) async fn job_is_due_once_all_prerequisites_have_finished(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let last = after(3, &[(1, false), (2, true)]);
    let later = JobSpec { due: Due::After { ms: 9 }, ..after(4, &[(1, true)]) };
    let last = NewJob { claim: true, ..unclaimed(last, "a") };
    let jobs = vec![claimed(1, &a), claimed(2, &a), last, unclaimed(later, "a")];
    assert_eq!(
        insert(&t.store, &a, jobs).await[2..],
        [Inserted::Unclaimed, Inserted::Unclaimed],
        "it is not due, and not to be claimed"
    );
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    finish(&t.store, vec![succeeded(1, 1), succeeded(1, 1)]).await;
    t.clock.advance(Duration::from_millis(5));
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    assert_eq!(state(&t.store, 3).await, JobState::Scheduled);
    assert_eq!(due_in_of(&t, "a").await, Some(Duration::from_millis(4)), "the other's own time");
    finish(&t.store, vec![succeeded(2, 1)]).await;
    t.clock.advance(Duration::from_millis(1));
    let last = claim_due(&t.store, &a, 9).await;
    assert_eq!(brief(&last), [(id(3), 1, 1)]);
    assert_eq!(last[0].due_for, Duration::from_millis(1), "since nothing was left to wait for");
    assert_eq!(last[0].spec.terms, Terms::default(), "what it has waited for is over");
    t.clock.advance(Duration::from_millis(3));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(4), 1, 1)]);
}

pub(super) async fn every_outcome_of_a_job_unblocks_its_dependants(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let once = JobSpec { terms: Terms { at_most_once: true, ..Terms::default() }, ..spec(1) };
    let mut jobs = vec![unclaimed(once, "a")];
    jobs.extend((2..=6).map(|n| claimed(n, &b)));
    let late = JobSpec { due: Due::After { ms: 99 }, ..expiring(8, Due::After { ms: 5 }) };
    jobs.extend([unclaimed(spec(7), "b"), unclaimed(late, "b")]);
    jobs.extend((1..=8).map(|n| unclaimed(after(10 + n, &[(n, false)]), "b")));
    insert(&t.store, &b, jobs).await;
    let next = async |n: u64| {
        assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(10 + n), 1, 1)], "after {n}");
    };
    let own =
        ask(&t.store, ClaimDue { owner: a.clone(), max: 1, start: 0, except: Arc::default() })
            .await;
    assert_eq!(brief(&own.unwrap()), [(id(1), 1, 1)]);
    start(&t.store, &a, vec![claim(1, 1)]).await;
    start(&t.store, &b, (2..=6).map(|n| claim(n, 1)).collect()).await;
    cancel(&t, [7]).await;
    next(7).await;
    t.clock.advance(Duration::from_millis(5));
    next(8).await;
    ask(&t.store, Retire { owner: a }).await.unwrap();
    next(1).await;
    finish(&t.store, vec![succeeded(2, 1)]).await;
    next(2).await;
    finish(&t.store, vec![ended(3, Disposition::Dead("no".into()))]).await;
    next(3).await;
    finish(&t.store, vec![ended(4, Disposition::Interrupted("cut off".into()))]).await;
    next(4).await;
    cancel(&t, [5, 6]).await;
    assert_eq!(claim_due(&t.store, &b, 9).await, [], "they still run");
    finish(&t.store, vec![ended(5, Disposition::Cancelled)]).await;
    next(5).await;
    let again = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
    finish(&t.store, vec![ended(6, again)]).await;
    next(6).await;
}

pub(super) async fn all_dependants_are_unblocked_even_if_that_takes_several_transactions(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let waiting = SETTLE_MAX as u64 + 9;
    let mut jobs = vec![claimed(0, &a)];
    jobs.extend((1..=waiting).map(|n| unclaimed(after(n, &[(0, true)]), "a")));
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(0, 1)]).await;
    assert_eq!(finish(&t.store, vec![succeeded(0, 1)]).await, [true]);
    assert_eq!(claim_due(&t.store, &a, CLAIM_MAX).await.len() as u64, waiting);
}

pub(super) async fn failed_prerequisite_cancels_dependants_transitively(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let of_key = |spec: JobSpec| {
        let terms = Terms { serial: Some("k".into()), ..spec.terms };
        unclaimed(JobSpec { terms, ..spec }, "a")
    };
    let jobs = vec![
        claimed(1, &a),
        claimed(2, &a),
        of_key(after(3, &[(2, false), (1, true)])),
        unclaimed(after(4, &[(3, true)]), "a"),
        unclaimed(after(5, &[(4, false), (3, false)]), "a"),
        of_key(spec(6)),
    ];
    insert(&t.store, &a, jobs).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    let again = Disposition::RetryAfter { delay: Duration::from_secs(9), error: "io".into() };
    finish(&t.store, vec![ended(2, again)]).await;
    assert_eq!(claim_due(&t.store, &a, 9).await, [], "another attempt may succeed");
    finish(&t.store, vec![ended(1, Disposition::Dead("no".into()))]).await;
    let failed = || Some(Recorded::DependencyFailed);
    assert_eq!(recorded(&t, [3, 4, 5]).await, [failed(), failed(), None]);
    let free = claim_due(&t.store, &a, 9).await;
    let mut free: Vec<_> = free.iter().map(|job| job.spec.id).collect();
    free.sort_unstable();
    assert_eq!(free, [id(5), id(6)], "a callback, and the next of the serial key");
}

pub(super) async fn insert_immediately_resolves_prerequisites_that_are_finished_or_unknown(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=2).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    finish(&t.store, vec![succeeded(1, 1), ended(2, Disposition::Dead("no".into()))]).await;
    insert(&t.store, &a, vec![unclaimed(unique(20, "k"), "b")]).await;
    let jobs = vec![
        unclaimed(after(3, &[(1, true), (2, false), (99, false)]), "a"),
        unclaimed(after(4, &[(2, true)]), "a"),
        unclaimed(after(5, &[(99, true)]), "a"),
        // Within one request, only earlier jobs count as prerequisites, so no cycle can form.
        unclaimed(after(6, &[(7, true)]), "a"),
        unclaimed(after(7, &[(6, false), (7, false), (8, false)]), "a"),
        // Another job holds job 8's unique key, and replaces job 8 as the prerequisite.
        unclaimed(unique(8, "k"), "a"),
        unclaimed(after(9, &[(8, true)]), "a"),
    ];
    insert(&t.store, &a, jobs).await;
    let failed = || Some(Recorded::DependencyFailed);
    assert_eq!(recorded(&t, [4, 5, 6]).await, [failed(), failed(), failed()]);
    let free: Vec<_> = claim_due(&t.store, &a, 9).await.iter().map(|job| job.spec.id).collect();
    assert_eq!(free, [20, 3, 7].map(id));
    start(&t.store, &a, vec![claim(20, 1)]).await;
    finish(&t.store, vec![succeeded(20, 1)]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(9), 1, 1)]);
}

pub(super) async fn dependant_waits_for_a_prerequisite_that_is_reinserted_as_a_duplicate(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    let jobs = [
        after(2, &[(1, true)]),
        after(3, &[(1, false)]),
        spec(1),
        // Jobs 4 and 5 depend on each other, so both must fail. Repeating job 5 in the request must
        // not make it count as a job that existed before job 4.
        after(4, &[(5, true)]),
        after(5, &[(4, true)]),
        spec(5),
    ];
    let inserted = insert(&t.store, &a, jobs.map(|job| unclaimed(job, "a")).into()).await;
    assert_eq!([inserted[2], inserted[5]], [Inserted::Duplicate; 2]);
    let failed = || Some(Recorded::DependencyFailed);
    assert_eq!(recorded(&t, [2, 3, 4, 5]).await, [None, None, failed(), failed()]);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    start(&t.store, &a, vec![claim(1, 1)]).await;
    finish(&t.store, vec![succeeded(1, 1)]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [2, 3].map(|n| (id(n), 1, 1)));
}

pub(super) async fn dependant_does_not_wait_again_for_a_finished_prerequisite_that_is_retried(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let retry = async |n| ask(&t.store, RetryJobs { jobs: vec![id(n)] }).await.unwrap();
    let waits = unclaimed(after(3, &[(1, false), (2, false)]), "a");
    let depends = unclaimed(after(4, &[(1, true), (2, true)]), "a");
    insert(&t.store, &a, vec![claimed(1, &a), claimed(2, &a), waits, depends]).await;
    cancel(&t, [1]).await;
    assert_eq!(recorded(&t, [4]).await, [Some(Recorded::DependencyFailed)]);
    assert_eq!(retry(1).await, [id(1)]);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 3, 1)]);
    cancel(&t, [1]).await;
    assert_eq!(claim_due(&t.store, &a, 9).await, [], "its second end is not that of the other job");
    cancel(&t, [2]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(3), 1, 1)]);
}

pub(super) async fn prerequisites_stay_readable_in_order_until_their_dependant_has_finished(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    let waits = after(4, &[(3, false), (99, false), (1, true), (2, false)]);
    insert(&t.store, &a, vec![unclaimed(waits, "a")]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    finish(&t.store, vec![succeeded(1, 1), succeeded(2, 1)]).await;
    let prune = async || {
        let old = Prune { state: JobState::Succeeded, age: Duration::from_secs(1), max: 9 };
        ask(&t.store, old).await.unwrap()
    };
    let read = async |from, max| {
        let page = ask(&t.store, ReadPrerequisites { job: id(4), from, max }).await.unwrap();
        let jobs = page.jobs.into_iter().map(|row| (row.id, row.recorded));
        (jobs.collect::<Vec<_>>(), page.next)
    };
    let result = |n: u64| Some(Recorded::Succeeded(format!("{n}").into()));
    t.clock.advance(Duration::from_secs(2));
    assert_eq!(prune().await, 0, "who waits for them may read them");
    assert_eq!(read(0, 2).await, (vec![(id(3), None), (id(1), result(1))], Some(3)));
    assert_eq!(read(3, 2).await, (vec![(id(2), result(2))], None));
    start(&t.store, &a, vec![claim(3, 1)]).await;
    finish(&t.store, vec![succeeded(3, 1)]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(4), 1, 1)]);
    t.clock.advance(Duration::from_secs(2));
    assert_eq!(prune().await, 0);
    start(&t.store, &a, vec![claim(4, 1)]).await;
    finish(&t.store, vec![succeeded(4, 1)]).await;
    assert_eq!(prune().await, 3);
    assert_eq!(read(0, 9).await, (vec![], None));
    t.clock.advance(Duration::from_secs(2));
    assert_eq!(prune().await, 1);
    // A new job may reuse the sequence number of a deleted one, but must not get its prerequisites.
    insert(&t.store, &a, vec![unclaimed(spec(5), "a")]).await;
    let of_new = ReadPrerequisites { job: id(5), from: 0, max: 9 };
    assert_eq!(ask(&t.store, of_new).await, Ok(PrerequisitePage::default()));
}
