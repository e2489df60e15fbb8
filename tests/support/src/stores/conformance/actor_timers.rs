//! Tests how a durable actor's timers are ordered among its messages, and how they fire and are
//! removed.

use std::sync::Arc;

use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::encoding::TimerOrigin;
use meshwork_protocol::job::{Disposition, JobSpec, JobState, Recorded};
use meshwork_protocol::store::actors::bounds::{LISTED_TIMERS_MAX, TIMER_RECHECK};
use meshwork_protocol::store::actors::turns::*;
use meshwork_protocol::store::*;

use super::actor_fixtures::*;
use super::fixtures::*;
use super::flow_fixtures::*;
use crate::stores::turn_requests::*;
use crate::stores::*;

pub(super) async fn timers_and_messages_are_ordered_by_due_time_and_then_insertion(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let foreign = JobSpec { handler: handler("other"), due: at(3), ..timer(2, "k", 0) };
    put(&t, [timer(1, "k", 5), foreign]).await;
    t.clock.advance(2 * MS);
    let waiting =
        OpenedTurn { timers: vec![id(2), id(1)], is_complete: true, ..OpenedTurn::default() };
    assert_eq!(open(&t.store, &a, claiming("k")).await, waiting);
    assert_conflict(&t, &a, firing(2, "k")).await;
    put(&t, [message(3, "k"), message(4, "k")]).await;
    t.clock.advance(3 * MS);
    let early = JobSpec { due: at(99), ..message(7, "k") };
    put(&t, [message(5, "k"), early, timer(6, "k", 0)]).await;

    let opened = open(&t.store, &a, claiming("k")).await;
    assert_eq!((followers(&opened), opened.is_complete), (vec![id(4)], false));
    assert_conflict(&t, &a, firing(2, "k")).await;
    for (expected, turn) in [
        ("started 3,", leading(3, 1, "k")),
        ("started 4,", leading(4, 1, "k")),
        ("timer 2, 2 ms late", firing(2, "k")),
        ("started 102,", leading(102, 1, "k")),
        ("timer 1, 0 ms late", firing(1, "k")),
        ("started 101,", leading(101, 1, "k")),
        ("started 5,", leading(5, 1, "k")),
        ("timer 6, 0 ms late", firing(6, "k")),
        ("started 106,", leading(106, 1, "k")),
    ] {
        let next = next(&t, &a, "k").await;
        assert!(next.starts_with(expected), "{next} instead of {expected}");
        assert_eq!(close(&t.store, &a, turn).await, MORE);
    }
    assert_eq!(stored(&t).await, [3, 4, 5, 7, 101, 102, 106]);

    // Direct calls are ordered by when they arrived at the node.
    put(&t, [timer(10, "l", 0)]).await;
    t.clock.advance(5 * MS);
    put(&t, [11, 12, 13].map(|n| message(n, "l"))).await;
    for (ages_ms, ahead) in [([5, 5, 5], 0), ([6, 5, 0], 1), ([7, 6, 5], 2), ([6, 6, 6], 3)] {
        let arrivals = (11..).map(id).zip(ages_ms).collect();
        let opened = open(&t.store, &a, OpenTurn { arrivals, ..claiming("l") }).await;
        let leads = matches!(opened.next, NextWork::Message(_));
        assert_eq!(usize::from(leads) + opened.followers.len(), ahead, "{ages_ms:?}");
    }
}

pub(super) async fn claiming_or_inserting_a_timer_never_marks_it_as_running(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let eager = NewJob { claim: true, start: true, ..unclaimed(timer(1, "k", 0), "a") };
    assert_eq!(insert(&t.store, &a, vec![eager]).await, [Inserted::Claimed(claim(1, 1).token)]);
    for (n, queue) in [(2, "free"), (3, "limited")] {
        put(&t, [queued_in(timer(n, "k", 1), queue)]).await;
        t.clock.advance(MS);
        let claim = ClaimDue { owner: a.clone(), max: 9, start: 9, except: Arc::default() };
        assert_eq!(ask(&t.store, claim).await.unwrap()[0].started_in, None);
        assert_eq!(state(&t.store, n).await, JobState::Claimed);
        restrict(&t).await;
    }
    let opened = open(&t.store, &b, claiming("k")).await;
    let timer = NextWork::Timer { spec: timer(1, "k", 0).into(), late: 2 * MS, is_alone: true };
    assert_eq!((opened.next, opened.is_complete), (timer, false));
    assert_eq!(close(&t.store, &b, firing(1, "k")).await, MORE);
    let held = ask(&t.store, ClaimsOf { owner: a }).await.unwrap();
    assert_eq!(held.unstarted, [claim(2, 1), claim(3, 1)]);
}

pub(super) async fn claimed_timer_that_has_to_wait_is_rescheduled_without_losing_its_position(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    put(&t, [timer(1, "k", 1), timer(2, "k", 999)]).await;
    t.clock.advance(2 * MS);
    ask(&t.store, RunNow { jobs: vec![id(2)], only_halted: false }).await.unwrap();
    assert_eq!(claim_due(&t.store, &a, 9).await.len(), 2);
    assert_eq!(next(&t, &a, "k").await, "timer 1, 1 ms late");
    assert_eq!(state(&t.store, 1).await, JobState::Claimed);
    t.clock.advance(TIMER_RECHECK - MS);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    t.clock.advance(MS);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(2), 3, 1)]);

    put(&t, [message(3, "k")]).await;
    commit(&t, &a, firing(1, "k")).await;
    next(&t, &a, "k").await;
    assert_eq!(state(&t.store, 2).await, JobState::Scheduled);
    commit(&t, &a, leading(101, 1, "k")).await;
    assert_eq!(next(&t, &a, "k").await, format!("timer 2, {} ms late", TIMER_RECHECK.as_millis()));
}

pub(super) async fn due_timer_overtakes_a_later_message_that_the_same_node_has_claimed(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (n, key) in [(10, "claimed"), (20, "started"), (30, "cancelled")] {
        put(&t, [timer(n, key, 0)]).await;
        let front = NewJob { claim: true, start: n > 10, ..unclaimed(message(n + 1, key), "a") };
        insert(&t.store, &a, vec![front, unclaimed(message(n + 2, key), "a")]).await;
        cancel(&t, [31]).await;
        let holding = OpenTurn { held: Some(claim(n + 1, 1)), ..claiming(key) };
        let opened = open(&t.store, &a, holding).await;
        assert!(
            matches!(opened.next, NextWork::Timer { .. }) && opened.followers.is_empty(),
            "{key}"
        );
        assert_conflict(&t, &a, firing(n, "another actor")).await;
        assert_eq!(close(&t.store, &a, firing(n, key)).await, MORE);
        assert_conflict(&t, &a, firing(n, key)).await;
        assert_conflict(&t, &a, leading(n + 1, 1, key)).await;
        assert_eq!(ask(&t.store, ClaimsOf { owner: a.clone() }).await, Ok(Holdings::default()));
    }
    assert_eq!(run(&t, &a).await, [110, 120, 130].map(id));
    finish(&t.store, [110, 120, 130].map(|n| succeeded(n, 1)).into()).await;
    assert_eq!(next(&t, &a, "claimed").await, "started 11, token 3, attempt 1");
    assert_eq!(next(&t, &a, "started").await, "started 21, token 3, attempt 1");
    assert_eq!(next(&t, &a, "cancelled").await, "started 32, token 1, attempt 1");
}

pub(super) async fn timer_cannot_overtake_a_message_that_has_already_started(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let fronts = [
        (&a, fired(11, "1")),
        (&a, message(12, "2")),
        (&a, message(13, "3")),
        (&b, message(14, "4")),
        (&a, serial(15, "5")),
    ];
    put(&t, (1..=5).map(|n| timer(n, &n.to_string(), 0))).await;
    for (owner, job) in fronts {
        let job = NewJob { claim: true, start: true, ..unclaimed(job, "a") };
        insert(&t.store, owner, vec![job]).await;
    }
    fail(&t, 12).await;
    snooze(&t, claim(13, 1)).await;
    for (n, expected) in (1..).zip(["started 11,", "Blocked", "Blocked", "Blocked", "started 15,"])
    {
        let next = next(&t, &a, &n.to_string()).await;
        assert!(next.starts_with(expected), "{next} instead of {expected} for actor {n}");
        assert_conflict(&t, &a, firing(n, &n.to_string())).await;
    }
    t.clock.advance(10 * MS);
    for _ in 0..2 {
        assert_eq!(next(&t, &a, "2").await, "started 12, token 2, attempt 2");
    }
}

pub(super) async fn firing_a_timer_whose_message_already_exists_just_deletes_the_timer(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    commit(&t, &a, calling(101, "k")).await;
    put(&t, [timer(1, "k", 0), message(2, "k")]).await;
    assert_eq!(close(&t.store, &a, firing(1, "k")).await, MORE);
    assert_eq!((stored(&t).await, run(&t, &a).await), (vec![2, 101], vec![id(2)]));
}

pub(super) async fn turn_can_delete_only_the_timers_of_its_own_actor(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    put(&t, [timer(1, "k", 0)]).await;
    claim_due(&t.store, &b, 1).await;
    let others = [
        timer(3, "l", 9),
        JobSpec { tenant: Tenant::new("other").unwrap(), ..timer(4, "k", 9) },
        JobSpec { origin: node("a"), ..timer(5, "k", 9) },
        JobSpec { origin: TimerOrigin::Timer.node(), ..message(6, "k") },
    ];
    put(&t, others).await;
    put(&t, [timer(2, "k", 9), timer(7, "k", 9), after(8, &[(7, true)])]).await;
    let turn =
        CloseTurn { deleted_timers: (1..=9).map(id).collect(), ..CloseTurn::new(actor("k"), 0) };
    assert_eq!(close(&t.store, &a, turn).await, DONE);
    assert_eq!(stored(&t).await, [3, 4, 5, 6, 7, 8]);
    assert_eq!(open(&t.store, &a, reading("k")).await.timers, [id(6)]);
    assert_eq!(ask(&t.store, ClaimsOf { owner: b }).await, Ok(Holdings::default()));
    let ends = [Recorded::Cancelled, Recorded::DependencyFailed];
    assert_eq!(recorded(&t, [7, 8]).await, ends.map(Some));
}

pub(super) async fn timers_can_be_cancelled_retried_run_early_and_deleted_by_an_operator(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let timers = async || open(&t.store, &a, reading("k")).await.timers;
    put(&t, [timer(1, "k", 99), timer(2, "k", 99)]).await;
    ask(&t.store, RunNow { jobs: vec![id(2)], only_halted: false }).await.unwrap();
    t.clock.advance(MS);
    assert_eq!(next(&t, &a, "k").await, "timer 2, 1 ms late");
    cancel(&t, [1, 2]).await;
    assert_eq!((timers().await, next(&t, &a, "k").await), (vec![], "Nothing".into()));
    assert_conflict(&t, &a, firing(2, "k")).await;
    commit(&t, &a, CloseTurn { unread: Some(0), ..CloseTurn::new(actor("k"), 0) }).await;
    assert!(retry(&t, 1).await);
    t.clock.advance(97 * MS);
    assert_eq!((timers().await, next(&t, &a, "k").await), (vec![id(1)], "Nothing".into()));
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    t.clock.advance(MS);
    assert_eq!(next(&t, &a, "k").await, "timer 1, 0 ms late");
    // A job does not become a timer by reusing the id or the row of a deleted timer.
    delete(&t, 2).await;
    put(&t, [spec(2)]).await;
    assert_eq!(timers().await, [id(1)]);
}

pub(super) async fn timer_fired_by_an_older_version_stays_listed_until_its_message_finishes(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let appended = JobSpec { origin: TimerOrigin::Timer.node(), ..message(2, "k") };
    put(&t, [message(1, "k"), appended, message(3, "k")]).await;
    let opened = open(&t.store, &a, claiming("k")).await;
    assert_eq!(followers(&opened), [2, 3].map(id));
    assert_eq!((opened.timers, opened.is_complete), (vec![id(2)], true));
    commit(&t, &a, leading(1, 1, "k")).await;
    assert_conflict(&t, &a, firing(2, "k")).await;
    assert_eq!(next(&t, &a, "k").await, "started 2, token 1, attempt 1");
    commit(&t, &a, leading(2, 1, "k")).await;
    assert_eq!(open(&t.store, &a, reading("k")).await.timers, []);
}

pub(super) async fn earliest_timer_fires_first_even_if_the_timer_listing_is_truncated(t: Subject) {
    let ([a], max) = (register(&t.store, ["a"]).await, LISTED_TIMERS_MAX as u64);
    put(&t, (0..=max).map(|n| timer(n, "k", n))).await;
    let listed = open(&t.store, &a, reading("k")).await.timers;
    assert!(listed.into_iter().eq((1..=max).rev().map(id)));
    assert_eq!(next(&t, &a, "k").await, "timer 0, 0 ms late");
}

pub(super) async fn timer_does_not_fire_again_if_its_previous_message_was_interrupted(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (n, key, end, expected) in [
        (1, "k", Disposition::Interrupted("crashed".into()), CloseOutcome::Interrupted),
        (3, "l", Disposition::Dead("failed".into()), MORE),
    ] {
        put(&t, [fired(n, key), timer(n + 1, key, 1)]).await;
        next(&t, &a, key).await;
        finish(&t.store, vec![FinishedAttempt { claim: claim(n, 1), disposition: end }]).await;
        t.clock.advance(MS);
        let turn = CloseTurn { previous: Some(id(n)), ..firing(n + 1, key) };
        assert_eq!(close(&t.store, &a, turn).await, expected);
    }
    let after_pruning = CloseTurn { previous: Some(id(9)), ..firing(2, "k") };
    assert_eq!(close(&t.store, &a, after_pruning).await, MORE);
}
