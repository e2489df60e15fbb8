//! Serial keys.

use std::time::Duration;

use meshwork_protocol::id::FencingToken;
use meshwork_protocol::job::{Disposition, Due, JobSpec, JobState, Recorded, Terms};
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

pub(super) async fn insert_starts_a_job_only_if_it_is_first_in_its_serial_key(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let new = |n, key| NewJob { claim: true, start: true, ..unclaimed(serial(n, key), "a") };
    let (started, behind) = (Inserted::Started(FencingToken(1)), Inserted::Unclaimed);
    let jobs = vec![new(1, "k"), new(2, "k"), new(3, "l")];
    assert_eq!(insert(&t.store, &a, jobs).await, [started, behind, started]);
    let jobs = vec![new(4, "k"), new(1, "m"), new(5, "m"), new(6, "m")];
    assert_eq!(insert(&t.store, &a, jobs).await, [behind, Inserted::Duplicate, started, behind]);
    let jobs = vec![unclaimed(unique(7, "u"), "a"), new(8, "n"), new(9, "n"), new(10, "l")];
    assert_eq!(insert(&t.store, &a, jobs).await, [behind, started, behind, behind]);
    let ended = [1, 3, 5, 8].map(|n| succeeded(n, 1));
    assert_eq!(finish(&t.store, ended.into()).await, [true; 4]);
    let mut next = brief(&claim_due(&t.store, &a, 9).await);
    next.sort_unstable();
    assert_eq!(next, [2, 6, 7, 9, 10].map(|n| (id(n), 1, 1)));
}

pub(super) async fn refused_claim_does_not_queue_the_job_that_its_finish_frees(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let first = NewJob { claim: true, start: true, ..unclaimed(serial(1, "k"), "a") };
    insert(&t.store, &a, vec![first, unclaimed(serial(2, "k"), "a")]).await;
    let stale = owner("a", 2);
    let claim = ClaimDue { owner: stale.clone(), max: 9, start: 0, except: Default::default() };
    let both = FinishAndClaim(Finish::new(vec![succeeded(1, 1)]), ClaimAndReport(claim));
    let (finished, claimed) = ask(&t.store, both).await.unwrap();
    assert_eq!((finished, claimed.err()), (Ok(vec![true]), Some(StoreError::LeaseLost(stale))));
    assert_eq!(state(&t.store, 2).await, JobState::Scheduled);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 1, 1)]);
}

pub(super) async fn jobs_of_a_serial_key_are_claimed_one_after_another_in_their_order(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let urgent = JobSpec { priority: 9, ..serial(2, "k") };
    let other = JobSpec { tenant: "other".parse().unwrap(), ..serial(4, "k") };
    let jobs = vec![
        NewJob { claim: true, ..unclaimed(serial(1, "k"), "a") },
        NewJob { claim: true, ..unclaimed(urgent, "a") },
        unclaimed(serial(3, "k"), "b"),
        unclaimed(other, "a"),
        unclaimed(serial(5, "l"), "a"),
    ];
    let mut inserted = vec![Inserted::Unclaimed; 5];
    inserted[0] = Inserted::Claimed(FencingToken(1));
    assert_eq!(insert(&t.store, &a, jobs).await, inserted);
    assert_eq!(state(&t.store, 2).await, JobState::Scheduled);
    assert_eq!(due_in(&t).await, None, "it is not due at any time");
    let mut claimed = brief(&claim_due(&t.store, &b, 9).await);
    claimed.sort_unstable();
    assert_eq!(
        claimed,
        [(id(4), 1, 1), (id(5), 1, 1)],
        "others of that tenant, or key, are behind"
    );
    // Neither a failure nor a crash lets the next job overtake.
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let disposition = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
    finish(&t.store, vec![FinishedAttempt { claim: claim(1, 1), disposition }]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 2, 2)]);
    start(&t.store, &a, vec![claim(1, 2)]).await;
    ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap().unwrap();
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(1), 4, 3)]);
    start(&t.store, &b, vec![claim(1, 4)]).await;
    t.clock.advance(Duration::from_secs(1));
    finish(&t.store, vec![succeeded(1, 4)]).await;
    let second = claim_due(&t.store, &b, 9).await;
    assert_eq!(brief(&second), [(id(2), 1, 1)]);
    assert_eq!(second[0].due_for, Duration::from_secs(1), "it has waited for so long");
    start(&t.store, &b, vec![claim(2, 1)]).await;
    insert(&t.store, &b, vec![unclaimed(serial(6, "k"), "b")]).await;
    finish(&t.store, vec![succeeded(2, 1)]).await;
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(3), 1, 1)]);
}

pub(super) async fn next_job_of_a_serial_key_can_run_after_any_outcome_of_the_previous_job(
    t: Subject,
) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let in_5_ms = Terms { expires: Some(Due::After { ms: 5 }), ..serial(0, "k").terms };
    let mut jobs: Vec<_> = (1..=8).map(|n| serial(n, "k")).collect();
    jobs[0].terms = Terms { at_most_once: true, ..jobs[0].terms.clone() };
    jobs[5].terms = in_5_ms.clone();
    jobs[6].terms = in_5_ms;
    jobs[7].due = Due::After { ms: 9 };
    insert(&t.store, &a, jobs.into_iter().map(|spec| unclaimed(spec, "a")).collect()).await;
    let next = async |n: u64| {
        assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(n), 1, 1)]);
        start(&t.store, &b, vec![claim(n, 1)]).await;
    };
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 1, 1)]);
    start(&t.store, &a, vec![claim(1, 1)]).await;
    ask(&t.store, Retire { owner: a }).await.unwrap();
    next(2).await;
    let dead = FinishedAttempt { claim: claim(2, 1), disposition: Disposition::Dead("no".into()) };
    finish(&t.store, vec![dead]).await;
    next(3).await;
    cancel(&t, [4, 3]).await;
    assert_eq!(
        claim_due(&t.store, &b, 9).await,
        [],
        "one that was behind, and one that still runs"
    );
    let dropped = FinishedAttempt { claim: claim(3, 1), disposition: Disposition::Cancelled };
    finish(&t.store, vec![dropped]).await;
    next(5).await;
    t.clock.advance(Duration::from_millis(5));
    finish(&t.store, vec![succeeded(5, 1)]).await;
    assert_eq!(claim_due(&t.store, &b, 9).await, [], "two have expired, and the last is not due");
    assert_eq!(due_in_of(&t, "b").await, Some(Duration::from_millis(4)));
    t.clock.advance(Duration::from_millis(4));
    next(8).await;
}

pub(super) async fn retried_job_respects_its_unique_and_serial_keys(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let retry = async |n| ask(&t.store, RetryJobs { jobs: vec![id(n)] }).await.unwrap();
    let late = JobSpec { terms: expiring(4, Due::After { ms: 0 }).terms, ..unique(4, "u") };
    let jobs = vec![unclaimed(unique(1, "k"), "a"), unclaimed(late, "a")];
    insert(&t.store, &a, jobs).await;
    cancel(&t, [1]).await;
    insert(&t.store, &a, vec![unclaimed(unique(2, "k"), "a")]).await;
    assert_eq!(retry(1).await, [], "another has its key by now");
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 1, 1)]);
    assert_eq!(recorded(&t, [4]).await, [Some(Recorded::Expired)]);
    assert_eq!(retry(4).await, [id(4)], "it may begin at any time from now on");
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(4), 2, 1)]);
    // A retried job waits for the job that is currently first in its serial key, but runs before
    // the other newer jobs.
    insert(&t.store, &a, (5..=7).map(|n| unclaimed(serial(n, "s"), "a")).collect()).await;
    cancel(&t, [5]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(6), 1, 1)]);
    assert_eq!(retry(5).await, [id(5)]);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    start(&t.store, &a, vec![claim(6, 1)]).await;
    finish(&t.store, vec![succeeded(6, 1)]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(5), 2, 1)]);
}
