//! Leases, generations and reaping.

use std::assert_matches;
use std::sync::Arc;

use meshwork_protocol::id::{Generation, Owner};
use meshwork_protocol::job::{JobSpec, JobState, Recorded};
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

pub(super) async fn lease_is_reaped_only_if_it_was_not_renewed(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    ask(&t.store, Renew { owner: a.clone() }).await.unwrap();
    let reap = |owner: &Owner, renewals| Reap { owner: owner.clone(), renewals, ended: true };
    assert_eq!(ask(&t.store, reap(&a, 0)).await, Ok(None), "it renewed since");
    assert_eq!(ask(&t.store, reap(&owner("a", 2), 1)).await, Ok(None), "another generation");
    assert_eq!(ask(&t.store, reap(&owner("b", 1), 0)).await, Ok(None), "unknown");
    assert_eq!(start(&t.store, &a, vec![]).await, [false; 0], "it lives");
    let reaped = Reaped { buffered: vec![id(1)], interrupted: vec![], dead: vec![] };
    assert_eq!(ask(&t.store, reap(&a, 1)).await, Ok(Some(reaped)));
    assert_eq!(ask(&t.store, reap(&a, 1)).await, Ok(None), "once");
}

pub(super) async fn reaping_a_lease_requeues_its_jobs_and_rejects_further_writes_from_its_node(
    t: Subject,
) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=4).map(|n| claimed(n, &a)).collect()).await;
    insert(&t.store, &b, vec![claimed(5, &b)]).await;
    start(&t.store, &a, vec![claim(2, 1), claim(3, 1), claim(4, 1)]).await;
    finish(&t.store, vec![succeeded(4, 1)]).await;
    assert_eq!(
        ask(&t.store, Reap { owner: a.clone(), renewals: 0, ended: true }).await,
        Ok(Some(Reaped { buffered: vec![id(1)], interrupted: vec![id(2), id(3)], dead: vec![] }))
    );

    let lost = || StoreError::LeaseLost(a.clone());
    let claims = vec![claim(1, 1)];
    let due = ClaimDue { owner: a.clone(), max: 1, start: 0, except: Arc::default() };
    assert_eq!(ask(&t.store, due).await, Err(lost()));
    let one = Start { owner: a.clone(), claims: claims.clone() };
    assert_eq!(ask(&t.store, one).await, Err(lost()));
    assert_eq!(ask(&t.store, transfer(&b, &a, vec![claim(5, 1)])).await, Err(lost()));
    let retake = Retake { owner: a.clone(), claims: claims.clone() };
    assert_eq!(ask(&t.store, retake).await, Err(lost()));
    let readopt = Readopt { owner: a.clone(), claims: claims.clone() };
    assert_eq!(ask(&t.store, readopt).await, Err(lost()));
    assert_eq!(ask(&t.store, Renew { owner: a.clone() }).await, Err(lost()));
    let insert = Insert { owner: a.clone(), jobs: vec![claimed(6, &a)] };
    assert_eq!(ask(&t.store, insert).await, Err(lost()));
    assert_eq!(ask(&t.store, transfer(&a, &b, claims)).await, Ok(vec![]));
    assert_eq!(finish(&t.store, vec![succeeded(2, 1)]).await, [false]);

    assert_eq!(
        brief(&claim_due(&t.store, &b, 10).await),
        [(id(1), 3, 1), (id(2), 3, 2), (id(3), 3, 2)],
        "only what ran has an attempt spent"
    );
    let rows = ask(&t.store, Lookup { jobs: vec![id(1), id(2), id(4)] }).await.unwrap();
    assert_eq!(rows[0].last_error, None);
    assert_eq!(rows[1].last_error.as_deref(), Some("interrupted by the crash of its node"));
    assert_eq!(rows[2].recorded, Some(Recorded::Succeeded("4".into())));
}

pub(super) async fn job_becomes_dead_after_its_node_has_crashed_three_times_while_running_it(
    t: Subject,
) {
    let [mut a] = register(&t.store, ["a"]).await;
    let mut job = claimed(1, &a);
    job.spec = JobSpec { max_attempts: 4, ..spec(1) }.into();
    insert(&t.store, &a, vec![job]).await;
    let mut token = 1;
    for crash in 1..=2 {
        assert_eq!(start(&t.store, &a, vec![claim(1, token)]).await, [true]);
        let at_least = Generation(0);
        let register = Register {
            node: a.node.clone(),
            at_least,
            gossip: None,
            over: None,
            ended: true,
            process: None,
            slots: 2,
            handlers: handlers(),
            term: None,
        };
        let registered = ask(&t.store, register).await.unwrap();
        assert_eq!((registered.requeued, registered.dead), (vec![id(1)], vec![]));
        a.generation = registered.generation;
        token += 2;
        assert_eq!(brief(&claim_due(&t.store, &a, 1).await), [(id(1), token, crash + 1)]);
    }
    start(&t.store, &a, vec![claim(1, token)]).await;
    assert_eq!(
        ask(&t.store, Reap { owner: a.clone(), renewals: 0, ended: true }).await,
        Ok(Some(Reaped { buffered: vec![], interrupted: vec![], dead: vec![id(1)] }))
    );
    let row = &ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap()[0];
    assert_eq!(
        (row.state, row.recorded.clone()),
        (
            JobState::Dead,
            Some(Recorded::Interrupted {
                error: "interrupted by the crash of its node 3 times".into(),
                attempts: 3
            })
        )
    );
}

pub(super) async fn crashes_never_cost_a_claimed_but_unstarted_job_an_attempt(t: Subject) {
    let [mut a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    for _ in 0..5 {
        let at_least = Generation(0);
        let register = Register {
            node: a.node.clone(),
            at_least,
            gossip: None,
            over: None,
            ended: true,
            process: None,
            slots: 2,
            handlers: handlers(),
            term: None,
        };
        let registered = ask(&t.store, register).await.unwrap();
        assert_eq!(registered.requeued, [id(1)]);
        a.generation = registered.generation;
        assert_eq!(claim_due(&t.store, &a, 1).await[0].attempt, 1);
    }
}

pub(super) async fn each_registration_has_a_greater_generation(t: Subject) {
    let register = |at_least| Register {
        node: node("a"),
        at_least: Generation(at_least),
        gossip: Some("[::1]:7946".parse().unwrap()),
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers(),
        term: Some(std::time::Duration::from_millis(61_500)),
    };
    for (at_least, generation) in [(0, 1), (0, 2), (2, 3), (90, 90), (90, 91), (5, 92)] {
        let registered = ask(&t.store, register(at_least)).await.unwrap();
        let expected = Registered {
            generation: Generation(generation),
            requeued: vec![],
            begun: 0,
            dead: vec![],
        };
        assert_eq!(registered, expected);
    }
    let lease = LeaseRow {
        owner: owner("a", 92),
        renewals: 0,
        reaped: false,
        gossip: Some("[::1]:7946".parse().unwrap()),
        process: None,
        handlers: handlers().digest(),
        term: Some(std::time::Duration::from_millis(61_500)),
    };
    assert_eq!(ask(&t.store, LeaseOf { node: node("a") }).await, Ok(Some(lease)));
}

pub(super) async fn registering_a_node_again_reaps_the_lease_of_its_previous_generation(
    t: Subject,
) {
    let [a1] = register(&t.store, ["a"]).await;
    insert(&t.store, &a1, vec![claimed(1, &a1), claimed(2, &a1)]).await;
    start(&t.store, &a1, vec![claim(2, 1)]).await;
    ask(&t.store, Renew { owner: a1.clone() }).await.unwrap();
    let register = Register {
        node: node("a"),
        at_least: Generation(0),
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers(),
        term: None,
    };
    assert_eq!(
        ask(&t.store, register).await,
        Ok(Registered {
            generation: Generation(2),
            requeued: vec![id(1), id(2)],
            begun: 1,
            dead: vec![]
        })
    );
    assert_eq!(
        ask(&t.store, Renew { owner: a1.clone() }).await,
        Err(StoreError::LeaseLost(a1.clone()))
    );
    let claims = vec![claim(1, 1)];
    assert_eq!(
        ask(&t.store, Start { owner: a1.clone(), claims }).await,
        Err(StoreError::LeaseLost(a1.clone()))
    );
    let a2 = owner("a", 2);
    let claimed = claim_due(&t.store, &a2, 9).await;
    assert_eq!(brief(&claimed), [(id(1), 3, 1), (id(2), 3, 2)]);
    let claims = vec![claim(1, 3)];
    assert_eq!(
        ask(&t.store, Release { owner: a1.clone(), claims }).await,
        Ok(0),
        "an older generation of the same name holds nothing, whatever token it names"
    );
    assert_eq!(ask(&t.store, ClaimsOf { owner: a1 }).await, Ok(Holdings::default()));
}

pub(super) async fn a_generation_that_cannot_be_stored_is_refused(t: Subject) {
    let register = |at_least| Register {
        node: node("a"),
        at_least,
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers(),
        term: None,
    };
    let refused = ask(&t.store, register(Generation(u64::MAX))).await;
    assert_matches!(refused, Err(StoreError::Unusable(_)));
    assert_eq!(ask(&t.store, LeaseOf { node: node("a") }).await, Ok(None));
    assert_eq!(ask(&t.store, register(Generation(0))).await.unwrap().generation, Generation(1));
}

pub(super) async fn leases_are_listed_until_they_end(t: Subject) {
    let [b, a, c] = register(&t.store, ["b", "a", "c"]).await;
    insert(&t.store, &a, vec![unclaimed(spec(1), "only-named")]).await;
    ask(&t.store, Renew { owner: b.clone() }).await.unwrap();
    ask(&t.store, Renew { owner: b.clone() }).await.unwrap();
    ask(&t.store, Retire { owner: c.clone() }).await.unwrap();
    let row = |owner: &Owner, renewals, reaped| LeaseRow {
        owner: owner.clone(),
        renewals,
        reaped,
        gossip: None,
        process: None,
        handlers: handlers().digest(),
        term: None,
    };
    assert_eq!(ask(&t.store, Leases).await, Ok(vec![row(&a, 0, false), row(&b, 2, false)]));
    assert_eq!(ask(&t.store, LeaseOf { node: c.node.clone() }).await, Ok(Some(row(&c, 0, true))));
    assert_eq!(ask(&t.store, LeaseOf { node: node("only-named") }).await, Ok(None));
    assert_eq!(ask(&t.store, LeaseOf { node: node("unknown") }).await, Ok(None));
}

pub(super) async fn giving_up_a_lease_requeues_its_jobs_without_costing_them_an_attempt(
    t: Subject,
) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a), claimed(2, &a)]).await;
    start(&t.store, &a, vec![claim(2, 1)]).await;
    assert_eq!(ask(&t.store, Retire { owner: a.clone() }).await, Ok(2));
    assert_eq!(ask(&t.store, Retire { owner: a.clone() }).await, Ok(0), "once");
    assert_eq!(
        ask(&t.store, Renew { owner: a.clone() }).await,
        Err(StoreError::LeaseLost(a.clone()))
    );
    assert_eq!(ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await, Ok(None));
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(1), 3, 1), (id(2), 3, 1)]);
    let row = &ask(&t.store, Lookup { jobs: vec![id(2)] }).await.unwrap()[0];
    assert_eq!(row.last_error, None);
}

pub(super) async fn node_can_list_and_recover_claims_that_it_has_lost_track_of(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    insert(&t.store, &b, vec![claimed(4, &b)]).await;
    let last = JobSpec { max_attempts: 1, ..spec(5) };
    let mut once = spec(6);
    once.terms.at_most_once = true;
    let jobs = [last, once].map(|spec| NewJob { spec: Arc::new(spec), ..claimed(0, &a) });
    insert(&t.store, &a, jobs.into()).await;
    start(&t.store, &a, [3, 5, 6].map(|n| claim(n, 1)).into()).await;
    let Holdings { unstarted: listed, running } =
        ask(&t.store, ClaimsOf { owner: a.clone() }).await.unwrap();
    assert_eq!(listed, [claim(1, 1), claim(2, 1)]);
    let run = |(n, is_last)| RunningClaim { claim: claim(n, 1), is_last };
    assert_eq!(running, [(3, false), (5, true), (6, true)].map(run));
    ask(&t.store, transfer(&a, &b, vec![claim(1, 1)])).await.unwrap();
    let adopted = ask(&t.store, Readopt { owner: a.clone(), claims: listed }).await.unwrap();
    assert_eq!(brief(&adopted), [(id(2), 2, 1)], "one has moved since");
    assert_eq!(*adopted[0].spec, spec(2));
    assert_eq!(start(&t.store, &a, vec![claim(2, 1), claim(2, 2)]).await, [false, true]);
}

pub(super) async fn second_concurrent_registration_is_rejected(t: Subject) {
    let register = |over| Register {
        node: node("a"),
        at_least: Generation(1),
        gossip: None,
        over: Some(Generation(over)),
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers(),
        term: None,
    };
    assert_eq!(ask(&t.store, register(0)).await.unwrap().generation, Generation(1));
    let taken = Err(StoreError::Taken(node("a"), Generation(1)));
    assert_eq!(ask(&t.store, register(0)).await, taken, "both had read that there was none");
    assert_eq!(ask(&t.store, register(1)).await.unwrap().generation, Generation(2));
}
