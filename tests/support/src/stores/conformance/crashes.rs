//! Tests which attempts and crashes are counted against a job after its node crashes or loses its
//! lease.

use std::time::Duration;

use meshwork_protocol::fair::ClaimFilter;
use meshwork_protocol::id::{Generation, JobId, Owner};
use meshwork_protocol::job::{ClaimedJob, Disposition, JobSpec, Recorded, Terms};
use meshwork_protocol::store::nodes::recovery::LeaseEnd;
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

pub(super) async fn undoing_the_start_of_a_job_gives_its_attempt_back(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    let unstart = async |owner: &Owner, claims| {
        ask(&t.store, Unstart { owner: owner.clone(), claims, due_for: None }).await.unwrap()
    };
    assert_eq!(unstart(&b, vec![claim(1, 1)]).await, 0, "it is another's");
    assert_eq!(unstart(&a, vec![claim(1, 2), claim(3, 1)]).await, 0, "it is not so");
    assert_eq!(unstart(&a, vec![claim(1, 1), claim(2, 1)]).await, 2);
    assert_eq!(unstart(&a, vec![claim(1, 1)]).await, 0);
    let again = claim_due(&t.store, &b, 9).await;
    assert_eq!(brief(&again), [(id(1), 3, 1), (id(2), 3, 1)], "the first attempt still");
}

pub(super) async fn crash_costs_every_started_job_an_attempt(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=4).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(3, 1), claim(1, 1)]).await;
    start(&t.store, &a, vec![claim(2, 1)]).await;
    let reap = Reap { owner: a, renewals: 0, ended: true };
    let reaped = ask(&t.store, reap).await.unwrap().unwrap();
    let sorted = |mut jobs: Vec<JobId>| {
        jobs.sort_unstable();
        jobs
    };
    assert_eq!(sorted(reaped.interrupted), [id(1), id(3)], "a node of two slots");
    assert_eq!(sorted(reaped.buffered), [id(2), id(4)]);
    let again = claim_due(&t.store, &b, 9).await;
    let attempts: Vec<_> = again.iter().map(|job| (job.spec.id, job.attempt)).collect();
    assert_eq!(attempts, [(id(1), 2), (id(2), 2), (id(3), 2), (id(4), 1)]);
}

pub(super) async fn jobs_of_one_request_start_in_the_listed_order(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=4).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, [4, 2, 3, 1].map(|n| claim(n, 1)).into()).await;
    let reap = Reap { owner: a, renewals: 0, ended: true };
    let mut interrupted = ask(&t.store, reap).await.unwrap().unwrap().interrupted;
    interrupted.sort_unstable();
    assert_eq!(interrupted, [id(2), id(4)], "a node of two slots");
}

pub(super) async fn crash_counts_against_a_job_only_if_the_job_ran_alone(t: Subject) {
    let [a, b, c] = register(&t.store, ["a", "b", "c"]).await;
    let crash = |owner| ask(&t.store, Reap { owner, renewals: 0, ended: true });
    let suspects = async |owner: &Owner| {
        let claimed = claim_due(&t.store, owner, 9).await;
        let are: Vec<_> = claimed.iter().map(|job| (job.spec.id, job.is_suspect)).collect();
        (claimed, are)
    };
    let crashes = async || {
        let mut crashes = Vec::new();
        for n in 1..=3 {
            let job = ask(&t.store, ReadJob { job: id(n) }).await.unwrap().unwrap();
            crashes.push(job.charges.crashes);
        }
        crashes
    };
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    crash(a).await.unwrap();
    assert_eq!(crashes().await, [0, 0, 0], "it may have been either");
    let (claimed, are) = suspects(&b).await;
    let two_of_three = [(id(1), true), (id(2), true), (id(3), false)];
    assert_eq!(are, two_of_three);
    start(&t.store, &b, vec![claimed[0].claim()]).await;
    crash(b).await.unwrap();
    assert_eq!(crashes().await, [1, 0, 0]);
    let (claimed, are) = suspects(&c).await;
    assert_eq!(are, two_of_three);
    // If the end of a job's attempt is recorded, the job has not crashed its node, so it stops
    // being a crash suspect.
    let claims: Vec<_> = claimed.iter().take(2).map(ClaimedJob::claim).collect();
    start(&t.store, &c, claims.clone()).await;
    let (delay, error) = (Duration::ZERO, String::new());
    let failed = Disposition::RetryAfter { delay, error: error.clone() };
    let given_up = Disposition::GivenUp { delay, error, kind: None };
    let ended = claims.into_iter().zip([failed, given_up]);
    let ended = ended.map(|(claim, disposition)| FinishedAttempt { claim, disposition }).collect();
    assert_eq!(finish(&t.store, ended).await, [true, true]);
    assert_eq!(suspects(&c).await.1, [(id(1), false), (id(2), false)]);
}

pub(super) async fn job_never_starts_more_than_max_attempts_times(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let once = NewJob { spec: JobSpec { max_attempts: 1, ..spec(1) }.into(), ..claimed(1, &a) };
    let twice = NewJob { spec: JobSpec { max_attempts: 2, ..spec(2) }.into(), ..claimed(2, &a) };
    insert(&t.store, &a, vec![once, twice]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    // A handler's own failure and a crash each use up one attempt.
    let disposition = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
    finish(&t.store, vec![FinishedAttempt { claim: claim(2, 1), disposition }]).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 1).await), [(id(2), 2, 2)]);
    start(&t.store, &a, vec![claim(2, 2)]).await;
    let reaped = ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap().unwrap();
    assert_eq!(reaped, Reaped { dead: vec![id(1), id(2)], ..Reaped::default() });
    let crash = "interrupted by the crash of its node";
    assert_eq!(recorded(&t, [1, 2]).await, [interrupted(crash, 1), interrupted(crash, 2)]);
    assert_eq!(claim_due(&t.store, &b, 9).await, []);
}

pub(super) async fn at_most_once_job_is_dead_after_any_interruption(t: Subject) {
    let [a, b, c] = register(&t.store, ["a", "b", "c"]).await;
    let once = |n, owner: &Owner| {
        let terms = Terms { at_most_once: true, ..Terms::default() };
        NewJob { spec: JobSpec { terms, ..spec(n) }.into(), ..claimed(n, owner) }
    };
    insert(&t.store, &a, vec![once(1, &a), once(2, &a), once(3, &a), once(4, &a)]).await;
    insert(&t.store, &b, vec![once(5, &b), once(6, &b)]).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1), claim(3, 1)]).await;
    start(&t.store, &b, vec![claim(5, 1)]).await;
    let error = "too late".to_owned();
    let ended = FinishedAttempt {
        claim: claim(1, 1),
        disposition: Disposition::Interrupted(error.clone()),
    };
    assert_eq!(finish(&t.store, vec![ended]).await, [true]);
    // A job whose handler never ran may be started again.
    let unstart = Unstart { owner: a.clone(), claims: vec![claim(2, 1)], due_for: None };
    assert_eq!(ask(&t.store, unstart).await, Ok(1));
    let reaped = Reap { owner: a, renewals: 0, ended: false };
    let reaped = ask(&t.store, reaped).await.unwrap().unwrap();
    assert_eq!((reaped.buffered, reaped.dead), (vec![id(4)], vec![id(3)]));
    assert_eq!(ask(&t.store, Retire { owner: b }).await, Ok(1));
    let [lapsed, stopped] = [
        "interrupted by the expiry of its node's lease",
        "interrupted by the shutdown of its node",
    ];
    assert_eq!(
        recorded(&t, [1, 3, 5]).await,
        [
            Some(Recorded::Interrupted { error, attempts: 1 }),
            interrupted(lapsed, 1),
            interrupted(stopped, 1)
        ]
    );
    let mut left = brief(&claim_due(&t.store, &c, 9).await);
    left.sort_unstable();
    assert_eq!(left, [(id(2), 3, 1), (id(4), 3, 1), (id(6), 3, 1)]);
}

/// Registers the process that has held the lease `last` again.
async fn register_again(t: &Subject, last: Owner) -> Owner {
    let register = Register {
        node: last.node.clone(),
        at_least: Generation(1),
        gossip: None,
        over: Some(last.generation),
        ended: false,
        process: None,
        slots: 2,
        handlers: handlers(),
        term: None,
    };
    Owner { generation: ask(&t.store, register).await.unwrap().generation, ..last }
}

pub(super) async fn repeated_lease_expiries_make_a_job_a_crash_suspect_and_then_kill_it(
    t: Subject,
) {
    let [mut a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let expire =
        |owner: &Owner| ask(&t.store, Reap { owner: owner.clone(), renewals: 0, ended: false });
    // Each row is one lease expiry: whether the same process registers again afterwards, whether
    // the job is then a crash suspect, and the job's crash count.
    for (returns, is_suspect, crashes) in [
        (true, false, 0),
        (false, false, 0),
        (true, false, 0),
        (false, true, 0),
        (true, true, 0),
        (false, true, 1),
        (true, true, 1),
        (false, true, 2),
    ] {
        expire(&a).await.unwrap();
        a = if returns {
            register_again(&t, a).await
        } else {
            register_for(&t.store, "a", handlers()).await
        };
        // Registering once more must not withdraw a strike (an expiry counted against the job).
        a = register_again(&t, a).await;
        t.clock.advance(Duration::from_secs(1));
        let job = claim_due(&t.store, &a, 1).await.remove(0);
        let charges = ask(&t.store, ReadJob { job: id(1) }).await.unwrap().unwrap().charges;
        assert_eq!(
            (job.attempt, job.is_suspect, charges.crashes),
            (1, is_suspect, crashes),
            "{charges:?}"
        );
        start(&t.store, &a, vec![job.claim()]).await;
    }
    assert_eq!(expire(&a).await.unwrap().unwrap().dead, [id(1)]);
}

pub(super) async fn lease_expiry_is_not_a_crash_if_its_process_registers_again(t: Subject) {
    let [mut a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    let mut token = 1;
    for lapses in 1..=5 {
        start(&t.store, &a, vec![claim(1, token)]).await;
        let reap = Reap { owner: a.clone(), renewals: 0, ended: false };
        let reaped = ask(&t.store, reap).await.unwrap().unwrap();
        assert_eq!(reaped.interrupted, [id(1)], "after {lapses}");
        a = register_again(&t, a).await;
        assert_eq!(claim_due(&t.store, &a, 1).await, [], "not before a moment has passed");
        t.clock.advance(Duration::from_secs(1));
        let job = &claim_due(&t.store, &a, 1).await[0];
        assert_eq!((job.attempt, job.is_suspect), (1, false), "nothing has failed");
        token = job.token.0;
    }
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!(row.last_error.as_deref(), Some("interrupted by the expiry of its node's lease"));
}

pub(super) async fn store_prefers_the_declared_reason_for_the_end_of_a_lease(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let declare = |end| DeclareLeaseEnd { owner: a.clone(), end };
    // A node that is killed while draining counts as neither a crash nor a lease expiry.
    ask(&t.store, declare(LeaseEnd::Stop)).await.unwrap();
    let reap = Reap { owner: a.clone(), renewals: 0, ended: true };
    assert_eq!(ask(&t.store, reap).await.unwrap().unwrap().interrupted, [id(1)]);
    assert_eq!(brief(&claim_due(&t.store, &b, 1).await), [(id(1), 3, 1)]);
    start(&t.store, &b, vec![claim(1, 3)]).await;
    // A node that a handler brought down counts as crashed, even though it retired its lease.
    ask(&t.store, DeclareLeaseEnd { owner: b.clone(), end: LeaseEnd::Crash }).await.unwrap();
    ask(&t.store, Retire { owner: b }).await.unwrap();
    let [c] = register(&t.store, ["c"]).await;
    assert_eq!(brief(&claim_due(&t.store, &c, 1).await), [(id(1), 5, 2)]);
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!(row.last_error.as_deref(), Some("interrupted by the crash of its node"));
}

pub(super) async fn attempt_aborted_through_no_fault_of_the_job_is_not_counted(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let (delay, error) = (Duration::from_secs(1), "it lapsed".to_owned());
    let disposition = Disposition::GivenUp { delay, error, kind: None };
    assert_eq!(
        finish(&t.store, vec![FinishedAttempt { claim: claim(1, 1), disposition }]).await,
        [true]
    );
    assert_eq!(claim_due(&t.store, &a, 1).await, []);
    t.clock.advance(delay);
    assert_eq!(brief(&claim_due(&t.store, &a, 1).await), [(id(1), 2, 1)]);
}

pub(super) async fn claim_can_exclude_crash_suspects(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let of_own_tenant = |n| {
        let spec = JobSpec { tenant: format!("t{n}").parse().unwrap(), ..spec(n) };
        NewJob { spec: spec.into(), ..claimed(n, &a) }
    };
    insert(&t.store, &a, (1..=4).map(of_own_tenant).collect()).await;
    start(&t.store, &a, vec![claim(1, 1), claim(2, 1)]).await;
    ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap();
    let except = std::sync::Arc::new(ClaimFilter { suspects: true, ..ClaimFilter::default() });
    for expected in [vec![(id(3), 3, 1)], vec![(id(4), 3, 1)], vec![]] {
        let claim = ClaimDue { owner: b.clone(), max: 1, start: 0, except: except.clone() };
        assert_eq!(brief(&ask(&t.store, claim).await.unwrap()), expected);
    }
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(1), 3, 2), (id(2), 3, 2)]);
}

pub(super) async fn claim_does_not_start_a_job_that_has_to_wait_for_a_batch_to_fill(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let (own, other) = (spec(0).handler, "other".parse().unwrap());
    for (n, gathered, serial, starts) in
        [(1, &own, None, false), (2, &own, Some("s"), true), (3, &other, None, true)]
    {
        let mut spec = spec(n);
        spec.terms.serial = serial.map(Into::into);
        insert(&t.store, &a, vec![NewJob { spec: spec.into(), claim: false, ..claimed(n, &a) }])
            .await;
        let except =
            ClaimFilter { chunked: [gathered.clone()].into(), ..ClaimFilter::default() }.into();
        let jobs =
            ask(&t.store, ClaimDue { owner: a.clone(), max: 1, start: 1, except }).await.unwrap();
        assert_eq!((jobs[0].spec.id, jobs[0].started_in.is_some()), (id(n), starts));
    }
}
