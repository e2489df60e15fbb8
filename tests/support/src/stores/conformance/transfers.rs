//! Claims that move between nodes.

use std::time::Duration;

use meshwork_protocol::id::Owner;
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

pub(super) async fn transfer_moves_an_unstarted_job_to_the_thief_with_a_new_fencing_token(
    t: Subject,
) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(2, 1)]).await;
    let fetch = vec![id(3), id(2)];
    let claims = vec![claim(3, 1), claim(2, 1), claim(1, 1)];
    let moved = ask(&t.store, Transfer { fetch, ..transfer(&a, &b, claims) }).await.unwrap();
    assert_eq!(moved.len(), 2, "a running job stays");
    assert_eq!((moved[0].claim, moved[1].claim), (claim(3, 2), claim(1, 2)));
    let whole = moved[0].job.as_ref().unwrap();
    assert_eq!((&*whole.spec, whole.token.0, whole.attempt), (&spec(3), 2, 1));
    assert_eq!(moved[1].job, None, "not asked for");
    assert_eq!(start(&t.store, &a, vec![claim(1, 1), claim(1, 2)]).await, [false, false]);
    assert_eq!(start(&t.store, &b, vec![claim(1, 1), claim(1, 2)]).await, [false, true]);
}

pub(super) async fn transfer_requires_the_current_owner_and_token(t: Subject) {
    let [a, b, c] = register(&t.store, ["a", "b", "c"]).await;
    insert(&t.store, &a, vec![claimed(1, &a), unclaimed(spec(2), "a")]).await;
    for (from, claims) in [
        (&c, vec![claim(1, 1)]),
        (&owner("a", 2), vec![claim(1, 1)]),
        (&owner("nobody", 1), vec![claim(1, 1)]),
        (&a, vec![claim(1, 0), claim(1, 2), claim(1, u64::MAX), claim(2, 0), claim(7, 1)]),
    ] {
        assert_eq!(ask(&t.store, transfer(from, &b, claims)).await, Ok(vec![]));
    }
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [true], "nothing was changed");
}

pub(super) async fn transfer_to_a_thief_fails_after_the_victim_has_taken_the_job_back(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    let retake = Retake { owner: a.clone(), claims: vec![claim(1, 1), claim(5, 1)] };
    assert_eq!(ask(&t.store, retake.clone()).await, Ok(vec![claim(1, 2)]));
    assert_eq!(ask(&t.store, transfer(&a, &b, vec![claim(1, 1)])).await, Ok(vec![]));
    assert_eq!(ask(&t.store, retake).await, Ok(vec![]), "nor does a second retake");
    assert_eq!(start(&t.store, &a, vec![claim(1, 1), claim(1, 2)]).await, [false, true]);
}

pub(super) async fn victim_cannot_take_a_job_back_after_it_was_transferred_to_a_thief(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    let moved = ask(&t.store, transfer(&a, &b, vec![claim(1, 1)])).await.unwrap();
    assert_eq!(moved[0].claim, claim(1, 2));
    let retake = Retake { owner: a.clone(), claims: vec![claim(1, 1)] };
    assert_eq!(ask(&t.store, retake).await, Ok(vec![]));
    assert_eq!(
        ask(&t.store, transfer(&a, &b, vec![claim(1, 1)])).await,
        Ok(vec![]),
        "a transfer sent again moves nothing: the thief reads back what it holds"
    );
    assert_eq!(ask(&t.store, ClaimsOf { owner: b }).await.unwrap().unstarted, [claim(1, 2)]);
}

pub(super) async fn a_thief_without_a_lease_gets_nothing(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    ask(&t.store, Reap { owner: b.clone(), renewals: 0, ended: true }).await.unwrap().unwrap();
    assert_eq!(
        ask(&t.store, transfer(&a, &b, vec![claim(1, 1)])).await,
        Err(StoreError::LeaseLost(b))
    );
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [true]);
}

pub(super) async fn released_jobs_are_claimable_by_others_and_keep_their_age(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    insert(&t.store, &a, (1..=3).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, vec![claim(3, 1)]).await;
    t.clock.advance(Duration::from_secs(1));
    insert(&t.store, &a, vec![unclaimed(spec(4), "c")]).await;
    let release = |owner: &Owner, claims| Release { owner: owner.clone(), claims };
    assert_eq!(ask(&t.store, release(&b, vec![claim(1, 1)])).await, Ok(0), "not its own");
    let claims = vec![claim(2, 1), claim(1, 1), claim(3, 1), claim(1, 1)];
    assert_eq!(ask(&t.store, release(&a, claims)).await, Ok(2), "a running job stays");
    assert_eq!(
        brief(&claim_due(&t.store, &b, 10).await),
        [(id(1), 3, 1), (id(2), 3, 1), (id(4), 1, 1)],
        "older than what came since"
    );
}
