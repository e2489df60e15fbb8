//! Tests what the store checks and writes when it commits a durable actor's turn, and how long it
//! keeps the actor's messages.

use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::job::metadata::Metadata;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{JobSpec, JobState, Recorded};
use meshwork_protocol::store::actors::bounds::MESSAGE_KEPT;
use meshwork_protocol::store::actors::turns::*;
use meshwork_protocol::store::flows::mailbox::ChildKind;
use meshwork_protocol::store::flows::signals::UNREAD_SIGNALS_MAX;
use meshwork_protocol::store::jobs::retention::requests::{ListEnded, PruneListed};
use meshwork_protocol::store::*;

use super::actor_fixtures::*;
use super::fixtures::*;
use super::flow_fixtures::*;
use crate::stores::turn_requests::*;
use crate::stores::*;

pub(super) async fn direct_actor_calls_are_recorded_as_succeeded_jobs(t: Subject) {
    let [b] = register(&t.store, ["b"]).await;
    let mut call = JobSpec { priority: 3, ..queued_in(message(7, "k"), "q") };
    call.terms.trace = TraceContext::parse(PARENT);
    call.terms.metadata = Metadata::new([("k", "v")]).ok();
    let calls = vec![(call.clone().into(), answer(7)), (message(2, "k").into(), answer(2))];
    let turn = CloseTurn { calls, unread: Some(0), ..CloseTurn::new(actor("k"), 0) };
    assert_eq!(close(&t.store, &b, turn.clone()).await, DONE);
    assert_eq!(close(&t.store, &b, turn).await, CloseOutcome::Declined);

    let job = ask(&t.store, ReadJob { job: id(7) }).await.unwrap().unwrap();
    assert_eq!((&*job.spec, job.result), (&call, Some("7".into())));
    let run = t.admin().attempts(id(7)).await.unwrap().remove(0);
    assert_eq!((run.attempt, &run.node, run.status), (1, &b.node, JobState::Succeeded));
    assert_eq!(
        [run.started_ms, run.duration_ms, run.ended_ms],
        [START_MS - 7, 7, START_MS].map(Some)
    );
    assert_eq!(list(&t, |_| {}).await, [2, 7].map(id));
    assert_eq!(insert(&t.store, &b, vec![unclaimed(call, "b")]).await, [Inserted::Duplicate]);
    let idle = OpenedTurn { is_complete: true, ..OpenedTurn::default() };
    assert_eq!(open(&t.store, &b, claiming("k")).await, idle, "no state was created");
}

pub(super) async fn turn_changes_the_actor_state_only_if_it_knows_the_current_version(t: Subject) {
    let ([a], mut current) = (register(&t.store, ["a"]).await, 0);
    for new in [None, Some(0), Some(-1), None, Some(3), Some(0), Some(5)] {
        let turn =
            |known| CloseTurn { state: new.map(version), ..CloseTurn::new(actor("k"), known) };
        for stale in [0, -1, 3].into_iter().filter(|it| *it != current) {
            assert_conflict(&t, &a, turn(stale)).await;
        }
        assert_eq!(close(&t.store, &a, turn(current)).await, DONE);
        current = new.unwrap_or(current);
        assert_eq!(open(&t.store, &a, reading("k")).await.state, version(current));
    }
}

pub(super) async fn direct_call_is_declined_if_its_queue_is_paused_or_has_a_limit(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    restrict(&t).await;
    for (queue, is_restricted) in [("paused", true), ("limited", true), ("free", false)] {
        let call = Arc::new(queued_in(message(2, "k"), queue));
        let probe = OpenTurn { probe: Some(call.clone()), ..reading("k") };
        assert_eq!(open(&t.store, &a, probe).await.is_restricted, is_restricted, "{queue}");
        let mut turn = calling(1, "k");
        turn.calls.push((call, answer(2)));
        let expected = if is_restricted { CloseOutcome::Declined } else { DONE };
        assert_eq!(close(&t.store, &a, turn).await, expected, "{queue}");
    }
}

pub(super) async fn call_that_skipped_reading_the_store_cannot_overtake_a_message_or_timer(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let unread = |n, key, timers| CloseTurn { unread: Some(timers), ..calling(n, key) };
    put(&t, [timer(1, "k", 5), timer(2, "k", 9), JobSpec { due: at(99), ..message(3, "l") }]).await;
    t.clock.advance(4 * MS);
    for turn in [unread(4, "k", 1), unread(4, "k", 3), unread(4, "l", 0)] {
        assert_conflict(&t, &a, turn).await;
    }
    assert_eq!(close(&t.store, &a, unread(4, "k", 2)).await, DONE);
    t.clock.advance(MS);
    assert_conflict(&t, &a, unread(5, "k", 2)).await;
    t.clock.advance(2 * MS);
    assert_conflict(&t, &a, CloseTurn { waited_ms: 2, ..unread(7, "k", 2) }).await;
    assert_eq!(close(&t.store, &a, CloseTurn { waited_ms: 3, ..unread(7, "k", 2) }).await, DONE);
    for read in [calling(5, "k"), calling(6, "l")] {
        assert_eq!(close(&t.store, &a, read).await, DONE, "it came first when it was opened");
    }
}

pub(super) async fn closing_a_turn_is_atomic_and_idempotent(t: Subject) {
    let a = running(&t).await;
    put(&t, (2..=5).map(|n| message(n, "k")).chain([timer(6, "k", 9), message(7, "l")])).await;
    next(&t, &a, "k").await;
    next(&t, &a, "l").await;
    cancel(&t, [4]).await;
    let jobs = [spec(1), message(9, "k"), timer(10, "k", 9)].map(|job| unclaimed(job, "a"));
    let turn = CloseTurn {
        state: Some(version(1)),
        leader: Some((claim(2, 1), answer(2))),
        followers: vec![(id(3), answer(3))],
        deleted_timers: vec![id(6)],
        jobs: jobs.into_iter().chain([claimed(11, &a)]).collect(),
        signals: vec![signal(1, "a", 1)],
        ..calling(8, "k")
    };
    let before = open(&t.store, &a, reading("k")).await;
    assert_conflict(&t, &a, CloseTurn { known: 9, ..turn.clone() }).await;
    for claim in [claim(2, 2), claim(5, 0), claim(7, 1), claim(99, 1)] {
        assert_conflict(&t, &a, CloseTurn { leader: Some((claim, answer(0))), ..turn.clone() })
            .await;
    }
    for n in [4, 7, 99] {
        let followers = vec![(id(3), answer(3)), (id(n), answer(n))];
        assert_conflict(&t, &a, CloseTurn { followers, ..turn.clone() }).await;
    }
    let declined = CloseTurn { known: 9, calls: calling(7, "k").calls, ..turn.clone() };
    assert_eq!(close(&t.store, &a, declined).await, CloseOutcome::Declined);
    assert_eq!(open(&t.store, &a, reading("k")).await, before);
    assert_eq!((stored(&t).await, pending(&t).await), ((1..=7).collect(), vec![]));

    for _ in 0..2 {
        assert_eq!(close(&t.store, &a, turn.clone()).await, MORE);
        let results = ["2", "3", "8"].map(|it| Some(Recorded::Succeeded(it.into())));
        assert_eq!(recorded(&t, [2, 3, 8]).await, results);
        assert_eq!(list(&t, |_| {}).await, [11, 10, 9, 8, 7, 5, 4, 3, 2, 1].map(id));
        assert_eq!(pending(&t).await, ["signal a 1"]);
        assert_eq!(state(&t.store, 11).await, JobState::Queued);
        assert_eq!(next(&t, &a, "k").await, "started 5, token 1, attempt 1");
        let opened = open(&t.store, &a, reading("k")).await;
        assert_eq!(followers(&opened), [id(9)]);
        assert_eq!((opened.state, opened.timers), (version(1), vec![id(10)]));
    }
}

pub(super) async fn refused_turn_does_not_affect_other_turns_in_the_same_request(t: Subject) {
    let [owner] = register(&t.store, ["a"]).await;
    let twice = [calling(4, "o").calls, calling(4, "o").calls].concat();
    let turns = [
        calling(1, "n"),
        CloseTurn { known: 1, ..calling(2, "m") },
        calling(1, "p"),
        CloseTurn { calls: twice, ..calling(4, "o") },
        calling(3, "k"),
    ];
    let closed = ask(&t.store, CloseTurns { owner, turns: turns.map(Arc::new).into() }).await;
    assert_eq!(
        closed,
        Ok(vec![
            DONE,
            CloseOutcome::Conflict,
            CloseOutcome::Declined,
            CloseOutcome::Declined,
            DONE
        ])
    );
    assert_eq!(stored(&t).await, [1, 3]);
}

pub(super) async fn closing_a_turn_reports_pending_messages_and_due_timers(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (n, key, job) in [(1, "k", message(2, "k")), (3, "l", timer(4, "l", 0))] {
        let turn = CloseTurn { jobs: vec![unclaimed(job, "a")], ..calling(n, key) };
        assert_eq!(close(&t.store, &a, turn).await, MORE);
    }
    put(&t, [timer(5, "k", 1)]).await;
    next(&t, &a, "k").await;
    t.clock.advance(MS);
    assert_eq!(close(&t.store, &a, leading(2, 1, "k")).await, MORE);
}

pub(super) async fn committing_a_turn_wakes_dependent_jobs_parent_flows_and_signalled_flows(
    t: Subject,
) {
    let a = begin(&t, [spec(1), spec(2), spec(3)]).await;
    die(&t, 3).await;
    tie(&t, claim(1, 1), "x", ChildKind::Attached, vec![message(4, "k"), message(5, "k")]).await;
    for (n, source) in [(1, "children x"), (2, "signal a")] {
        poll(&t, claim(n, 1), "w", &[source], None).await;
        snooze(&t, claim(n, 1)).await;
    }
    put(&t, [after(6, &[(4, true), (5, true)])]).await;
    next(&t, &a, "k").await;
    let turn = CloseTurn {
        followers: vec![(id(5), answer(5))],
        jobs: vec![unclaimed(spec(7), "a")],
        signals: [2, 3, 7, 99].map(|n| signal(n, "a", 1)).into_iter().chain([keyed(1)]).collect(),
        ..leading(4, 1, "k")
    };
    let closed = close(&t.store, &a, turn).await;
    let CloseOutcome::Done { undelivered, .. } = closed else { panic!("{closed:?}") };
    assert_eq!(undelivered, [1, 3, 4]);
    let mut due = run(&t, &a).await;
    due.sort_unstable();
    assert_eq!(due, [1, 2, 6, 7].map(id));
}

pub(super) async fn turn_that_signals_a_flow_is_refused_only_if_the_mailbox_was_already_full(
    t: Subject,
) {
    let (a, max) = (running(&t).await, UNREAD_SIGNALS_MAX as u64);
    let turn = |n, ids: std::ops::Range<u64>| CloseTurn {
        signals: ids.map(|it| signal(1, "a", it)).collect(),
        ..calling(n, "k")
    };
    assert_eq!(close(&t.store, &a, turn(2, 1..max)).await, DONE);
    assert_eq!(close(&t.store, &a, turn(3, max..max + 2)).await, DONE);
    assert_conflict(&t, &a, CloseTurn { known: 1, ..turn(4, 0..1) }).await;
    assert_eq!(close(&t.store, &a, turn(4, 0..1)).await, CloseOutcome::Full(id(1)));
    assert_eq!(stored(&t).await, [1, 2, 3]);
    die(&t, 1).await;
    let undelivered = CloseOutcome::Done { has_more: false, undelivered: vec![0] };
    assert_eq!(close(&t.store, &a, turn(4, 0..1)).await, undelivered);
}

pub(super) async fn only_recently_succeeded_actor_messages_are_exempt_from_pruning(t: Subject) {
    let unpinned = JobSpec { pinned: false, ..message(5, "m") };
    let a = begin(&t, [message(1, "k"), message(4, "l"), unpinned, spec(6), spec(7)]).await;
    finish(&t.store, vec![succeeded(1, 1)]).await;
    commit(&t, &a, calling(2, "k")).await;
    commit(&t, &a, calling(3, "k")).await;
    die(&t, 4).await;
    t.clock.advance(MS);
    finish(&t.store, (5..=7).map(|n| succeeded(n, 1)).collect()).await;
    t.clock.advance(MESSAGE_KEPT - 2 * MS);

    let (state, age) = (JobState::Succeeded, Duration::ZERO);
    let listed = ask(&t.store, ListEnded { state, age, from_ms: 0, max: 9 }).await.unwrap();
    assert!(listed.iter().map(|it| it.finished_ms - START_MS).eq([0, 0, 0, 1, 1, 1]), "{listed:?}");
    let prune_listed = PruneListed { state, until_ms: START_MS + 1, jobs: vec![id(1), id(7)] };
    assert_eq!(ask(&t.store, prune_listed.clone()).await, Ok(vec![id(7)]));
    for (state, deleted) in [(state, 1), (state, 1), (state, 0), (JobState::Dead, 1)] {
        assert_eq!(ask(&t.store, Prune { state, age, max: 1 }).await, Ok(deleted));
    }
    delete(&t, 3).await;
    assert_eq!(stored(&t).await, [1, 2]);

    t.clock.advance(MS);
    assert_eq!(ask(&t.store, Prune { state, age: MESSAGE_KEPT + MS, max: 9 }).await, Ok(0));
    assert_eq!(ask(&t.store, prune_listed).await, Ok(vec![id(1)]));
    assert_eq!(ask(&t.store, Prune { state, age, max: 9 }).await, Ok(1));
}
