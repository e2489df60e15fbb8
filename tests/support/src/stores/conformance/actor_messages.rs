//! Tests how a node reads and claims a durable actor's stored messages.

use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::{Due, JobSpec, JobState};
use meshwork_protocol::store::actors::state::{State, StateKey};
use meshwork_protocol::store::actors::turns::*;
use meshwork_protocol::store::jobs::serial_chunks::CHUNK_BYTES_MAX;
use meshwork_protocol::store::*;

use super::actor_fixtures::*;
use super::fixtures::*;
use super::flow_fixtures::*;
use crate::stores::turn_requests::*;
use crate::stores::*;

pub(super) async fn opening_or_closing_a_turn_requires_a_live_lease(t: Subject) {
    let [owner, _] = register(&t.store, ["a", "a"]).await;
    put(&t, [message(1, "k")]).await;
    let lost = StoreError::LeaseLost(owner.clone());
    let open = OpenTurns { owner: owner.clone(), accepts: handlers(), turns: vec![claiming("k")] };
    assert_eq!(ask(&t.store, open).await, Err(lost.clone()));
    let close = CloseTurns { owner, turns: vec![calling(2, "l").into()] };
    assert_eq!(ask(&t.store, close).await, Err(lost));
    assert_eq!((stored(&t).await, state(&t.store, 1).await), (vec![1], JobState::Queued));
}

pub(super) async fn turns_of_different_tenants_and_actor_keys_are_opened_independently(t: Subject) {
    let [owner] = register(&t.store, ["a"]).await;
    for (n, key) in [(1, "k"), (2, "l")] {
        commit(&t, &owner, CloseTurn { state: Some(version(7)), ..calling(n, key) }).await;
    }
    put(&t, [message(3, "k"), timer(4, "k", 9)]).await;
    let key = StateKey { tenant: Tenant::new("other").unwrap(), ..actor("k") };
    let turns = vec![
        OpenTurn { known: 7, ..claiming("l") },
        OpenTurn { key, ..claiming("k") },
        OpenTurn { known: 5, ..reading("k") },
    ];
    let idle = OpenedTurn { is_complete: true, ..OpenedTurn::default() };
    let expected = vec![
        OpenedTurn { state: State { version: 7, record: None }, ..idle.clone() },
        idle,
        OpenedTurn {
            state: version(7),
            timers: vec![id(4)],
            next: NextWork::Blocked,
            ..OpenedTurn::default()
        },
    ];
    assert_eq!(ask(&t.store, OpenTurns { owner, accepts: handlers(), turns }).await, Ok(expected));
}

pub(super) async fn opening_a_turn_claims_the_first_message_once_regardless_of_its_affinity(
    t: Subject,
) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    put(&t, [message(1, "k"), message(2, "k")]).await;
    t.clock.advance(5 * MS);
    let opened = open(&t.store, &b, claiming("k")).await;
    let NextWork::Message(job) = &opened.next else { panic!("{opened:?}") };
    assert_eq!((&*job.spec, job.due_for), (&message(1, "k"), 5 * MS));
    assert_eq!(next(&t, &b, "k").await, "started 1, token 1, attempt 1");
    let holding = |token| OpenTurn { held: Some(claim(1, token)), ..reading("k") };
    assert_eq!(open(&t.store, &b, holding(2)).await, opened);
    assert_eq!(open(&t.store, &b, holding(1)).await, OpenedTurn { next: NextWork::Held, ..opened });
    let blocked = OpenedTurn { next: NextWork::Blocked, ..OpenedTurn::default() };
    assert_eq!(open(&t.store, &a, OpenTurn { may_claim: true, ..holding(1) }).await, blocked);

    fail(&t, 1).await;
    assert_eq!(open(&t.store, &b, OpenTurn { may_claim: true, ..holding(1) }).await, blocked);
    t.clock.advance(10 * MS);
    assert_eq!(next(&t, &a, "k").await, "started 1, token 2, attempt 2");
}

pub(super) async fn opening_a_turn_does_not_claim_a_message_that_cannot_run(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    restrict(&t).await;
    let mut jobs = [1, 2, 3, 4, 5, 6].map(|n| message(n, &n.to_string()));
    jobs[0].due = Due::After { ms: 6 };
    jobs[1].handler = handler("other");
    jobs[2].terms.expires = Some(Due::After { ms: 5 });
    jobs[3].terms.queue = "paused".parse().ok();
    jobs[4].terms.queue = "limited".parse().ok();
    jobs[5].terms.after = after(6, &[(1, true)]).terms.after;
    put(&t, jobs).await;
    t.clock.advance(5 * MS);
    for n in 1..=6 {
        assert_eq!(next(&t, &a, &n.to_string()).await, "Blocked", "job {n}");
    }
    put(&t, [message(7, "unserved"), message(8, "held")]).await;
    next(&t, &a, "held").await;
    let accepts = handlers().in_queues(["q".parse().ok()].into());
    let turns = vec![claiming("unserved"), claiming("held")];
    let opened = ask(&t.store, OpenTurns { owner: a, accepts, turns }).await;
    assert_eq!(
        opened,
        Ok(vec![OpenedTurn { next: NextWork::Blocked, ..OpenedTurn::default() }; 2])
    );
}

pub(super) async fn turn_claims_but_does_not_start_a_suspect_expiring_or_at_most_once_message(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let mut jobs = [message(1, "suspect"), message(2, "once"), message(3, "expires")];
    jobs[1].terms.at_most_once = true;
    jobs[2].terms.expires = Some(Due::After { ms: 5 });
    put(&t, jobs).await;
    next(&t, &a, "suspect").await;
    let [a] = register(&t.store, ["a"]).await;
    for _ in 0..2 {
        assert_eq!(next(&t, &a, "suspect").await, "claimed 1, token 3, attempt 2");
        assert_eq!(next(&t, &a, "once").await, "claimed 2, token 1, attempt 1");
        assert_eq!(next(&t, &a, "expires").await, "claimed 3, token 1, attempt 1");
    }
    assert_conflict(&t, &a, leading(1, 3, "suspect")).await;
    assert_eq!(start(&t.store, &a, vec![claim(1, 3)]).await, [true]);
    assert_eq!(next(&t, &a, "suspect").await, "started 1, token 3, attempt 2");
}

pub(super) async fn turn_stops_reading_messages_at_the_first_blocked_message(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    restrict(&t).await;
    let mut jobs = [1, 2, 3, 4, 5, 6, 7, 8].map(|n| message(n, "k"));
    jobs[2].due = Due::After { ms: 1 };
    jobs[4].terms.after = after(5, &[(1, true)]).terms.after;
    jobs[6].terms.queue = "limited".parse().ok();
    put(&t, jobs).await;
    let read = async |key, max| {
        let opened = open(&t.store, &a, OpenTurn { followers: max, ..claiming(key) }).await;
        (followers(&opened), opened.is_complete)
    };
    let all = [2, 4, 6, 8].map(id);
    for (count, obstacle) in [(1, 3), (2, 5), (3, 7)] {
        assert_eq!(read("k", 9).await, (all[..count].to_vec(), false));
        cancel(&t, [obstacle]).await;
    }
    for max in 0..=5 {
        assert_eq!(read("k", max).await, (all[..max.min(4)].to_vec(), max >= 4));
    }
    let arguments = || "1".repeat(CHUNK_BYTES_MAX / 4).into();
    put(&t, (10..16).map(|n| JobSpec { arguments: arguments(), ..message(n, "large") })).await;
    assert_eq!(read("large", 9).await, ((11..15).map(id).collect(), false));
}

pub(super) async fn compensating_flow_blocks_the_calls_timers_and_messages_of_its_serial_key(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    hold(&t, &a, "k").await;
    let blocked = OpenedTurn { next: NextWork::Blocked, ..OpenedTurn::default() };
    assert_eq!(open(&t.store, &a, claiming("k")).await, blocked);
    assert_conflict(&t, &a, CloseTurn { unread: Some(0), ..calling(1, "k") }).await;
    for job in [timer(2, "k", 1), message(3, "k")] {
        put(&t, [job]).await;
        t.clock.advance(MS);
        assert_eq!(next(&t, &a, "k").await, "Blocked");
        assert_conflict(&t, &a, firing(2, "k")).await;
    }
    cancel(&t, [91]).await;
    assert_eq!(next(&t, &a, "k").await, "timer 2, 1 ms late");
}

pub(super) async fn crash_is_blamed_on_suspect_actor_messages_before_suspect_jobs(t: Subject) {
    let [mut a] = register(&t.store, ["a"]).await;
    let jobs = [message(1, "k"), message(2, "l"), message(3, "m"), message(4, "n")];
    let jobs = jobs.into_iter().chain((5..=8).map(spec)).chain([message(9, "o")]);
    put(&t, jobs.map(|job| JobSpec { max_attempts: 9, ..job })).await;
    let mut expected = [0; 10];
    // Each case has three lists of jobs. A two-slot node marks the jobs in `started` as started,
    // and then crashes. The jobs in `begun` count as having run. The jobs in `charged` have their
    // crash count increased.
    for (started, begun, charged) in [
        (vec![1, 5, 6, 7, 2], vec![1, 2, 5, 6], vec![]),
        (vec![1, 2, 5], vec![1, 2, 5], vec![1, 2]),
        (vec![3, 5], vec![3, 5], vec![5]),
        (vec![5, 6], vec![5, 6], vec![]),
        (vec![4, 8], vec![4, 8], vec![]),
        (vec![9], vec![9], vec![9]),
    ] {
        let held = claim_due(&t.store, &a, 9).await;
        let claim = |n: &u64| held.iter().find(|job| job.spec.id == id(*n)).unwrap().claim();
        start(&t.store, &a, started.iter().map(claim).collect()).await;
        let reaped = ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap();
        let mut interrupted = reaped.unwrap().interrupted;
        interrupted.sort_unstable();
        assert_eq!(interrupted, begun.into_iter().map(id).collect::<Vec<_>>());
        for n in 1..=9 {
            expected[n as usize] += u32::from(charged.contains(&n));
            let job = ask(&t.store, ReadJob { job: id(n) }).await.unwrap().unwrap();
            assert_eq!(job.charges.crashes, expected[n as usize], "job {n} of {started:?}");
        }
        [a] = register(&t.store, ["a"]).await;
    }
}
