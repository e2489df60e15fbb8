//! Continuing, rewinding, cancelling and resuming flows.

use std::assert_matches;

use meshwork_protocol::job::encoding::Halted;
use meshwork_protocol::job::{Claim, Disposition, JobSpec, JobState};
use meshwork_protocol::store::flows::mailbox::ChildKind;
use meshwork_protocol::store::flows::runs::{
    AddNotes, Continue, Continued, ReadFlow, Rewind, Rewound, StoredFlow,
};
use meshwork_protocol::store::flows::signals::PostSignal;
use meshwork_protocol::store::flows::signals::UNREAD_SIGNALS_MAX;
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::*;

use super::fixtures::*;
use super::flow_fixtures::*;
use crate::stores::*;

fn step(claim: Claim, name: &str) -> SaveStep {
    SaveStep::new(claim, name, StepValue::Result("0".into()))
}

async fn flow(t: &Subject) -> StoredFlow {
    ask(&t.store, ReadFlow { job: id(1) }).await.unwrap()
}

async fn names(t: &Subject) -> Vec<String> {
    flow(t).await.steps.iter().map(|step| step.name.to_string()).collect()
}

async fn next_run(t: &Subject, claim: Claim, run: u32) -> Continued {
    ask(&t.store, Continue { claim, run, arguments: run.to_string().into(), unseen: vec![] })
        .await
        .unwrap()
}

async fn rewind(t: &Subject, n: u64, run: u32, from: &str) -> Rewound {
    ask(&t.store, Rewind { job: id(n), run, from: from.into() }).await.unwrap()
}

pub(super) async fn continuing_a_flow_keeps_its_serial_key_and_signals_but_discards_its_steps(
    t: Subject,
) {
    assert_eq!(flow(&t).await, StoredFlow::default());
    let a = begin(&t, [serial(1, "s"), serial(2, "s")]).await;
    ask(&t.store, SaveStep { version: Some(7), ..step(claim(1, 1), "v") }).await.unwrap();
    tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![spec(9)]).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(3)]).await;
    run(&t, &a).await;
    snooze(&t, claim(3, 1)).await;
    for n in [1, 2] {
        send(&t, "a", n).await;
    }
    poll(&t, claim(1, 1), "w", &["signal a"], None).await;
    assert_matches!(flow(&t).await, StoredFlow { version: 7, has_compensations: true, .. });

    for (stale, run) in [(claim(1, 2), 1), (claim(1, 1), 2), (claim(8, 1), 1)] {
        assert_eq!(next_run(&t, stale, run).await, Continued::NotOwner);
    }
    for _ in 0..2 {
        assert_eq!(next_run(&t, claim(1, 1), 1).await, Continued::Done);
    }
    assert_eq!(
        flow(&t).await,
        StoredFlow { run: 2, fresh_run: 2, version: 7, ..StoredFlow::default() }
    );
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [false]);
    send(&t, "a", 1).await;
    assert_eq!(pending(&t).await, ["signal a 2"]);
    let claimed = claim_due(&t.store, &a, 9).await;
    assert_eq!(brief(&claimed), [(id(1), 2, 1)]);
    assert_eq!((&*claimed[0].spec.arguments, claimed[0].has_steps), ("1", true));
    cancel(&t, [1]).await;
    assert_eq!(run(&t, &a).await, [id(2)]);
    assert_eq!(state(&t.store, 3).await, JobState::Scheduled);
}

pub(super) async fn continuing_a_flow_restores_the_signals_that_its_handler_has_not_seen(
    t: Subject,
) {
    let a = running(&t).await;
    for n in 1..=4 {
        send(&t, "a", n).await;
    }
    for name in ["x", "seen", "y"] {
        poll(&t, claim(1, 1), name, &["signal a"], None).await;
    }
    for (name, timeout_ms) in [("open", None), ("timed out", Some(0))] {
        poll(&t, claim(1, 1), name, &["signal b"], timeout_ms).await;
    }
    let unseen = ["y", "open", "timed out", "never stored", "x"].map(Into::into).into();
    let request = Continue { claim: claim(1, 1), run: 1, arguments: "0".into(), unseen };
    for (name, payload) in [("x", "1"), ("y", "3"), ("z", "4")] {
        // Resending the request must not restore the signals that the new run has already received.
        assert_eq!(ask(&t.store, request.clone()).await, Ok(Continued::Done));
        run(&t, &a).await;
        let saved = poll(&t, claim(1, 2), name, &["signal a"], None).await;
        assert_eq!(saved, answered("signal a", payload));
    }
    assert!(pending(&t).await.is_empty());
}

pub(super) async fn continued_flow_deduplicates_only_recent_signals(t: Subject) {
    running(&t).await;
    let numbers: Vec<u64> = (0..=UNREAD_SIGNALS_MAX as u64).collect();
    for numbers in [&numbers[..1], &numbers[1..]] {
        let sent = numbers.iter().map(|n| send(&t, "a", *n));
        futures_util::future::join_all(sent).await;
        let receive =
            async |n: &u64| poll(&t, claim(1, 1), &n.to_string(), &["signal a"], None).await;
        futures_util::future::join_all(numbers.iter().map(|n| Box::pin(receive(n)))).await;
    }
    assert_eq!(next_run(&t, claim(1, 1), 1).await, Continued::Done);
    for n in [0, 1] {
        send(&t, "a", n).await;
    }
    assert_eq!(pending(&t).await, ["signal a 0"]);
}

pub(super) async fn cancelled_flow_can_store_a_last_step_but_cannot_receive_signals_or_continue(
    t: Subject,
) {
    running(&t).await;
    send(&t, "a", 1).await;
    cancel(&t, [1]).await;
    assert_eq!(poll(&t, claim(1, 1), "w", &["signal a"], None).await, Saved::Cancelled);
    assert_eq!(pending(&t).await, ["signal a 1"]);
    for _ in 0..2 {
        assert_eq!(ask(&t.store, step(claim(1, 1), "s")).await, Ok(Saved::Last));
        assert_eq!(tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![spec(9)]).await, Saved::Last);
    }
    assert_eq!(next_run(&t, claim(1, 1), 1).await, Continued::Cancelled);
    assert_eq!(names(&t).await, ["s", "u"]);
    assert_matches!(flow(&t).await, StoredFlow { is_cancelled: true, has_compensations: true, .. });
}

pub(super) async fn rewinding_a_flow_restores_the_signals_that_its_discarded_waits_had_consumed(
    t: Subject,
) {
    let a = running(&t).await;
    let odd = r#"{"b": "\u0000","values":[1.0]}"#;
    for (n, payload) in (0..).zip(["0", odd, "2", "3"]) {
        let signal = PostSignal { payload: payload.into(), ..signal(1, "a", n) };
        ask(&t.store, signal).await.unwrap();
        poll(&t, claim(1, 1), &format!("w{n}"), &["signal a"], None).await;
    }
    send(&t, "a", 4).await;
    // The second request saves the same step name again, so it counts as a repeat and changes
    // nothing.
    for (forgotten, version) in [("w2", Some(7)), ("w3", Some(8))] {
        let note =
            SaveStep { forgets: vec![forgotten.into()], version, ..step(claim(1, 1), "note") };
        ask(&t.store, note).await.unwrap();
    }
    assert_eq!(names(&t).await, ["w0", "w1", "w3", "note"]);
    die(&t, 1).await;
    assert_eq!(rewind(&t, 1, 1, "w1").await, Rewound::Done);
    assert_eq!(names(&t).await, ["w0"]);
    assert_matches!(flow(&t).await, StoredFlow { run: 2, fresh_run: 1, version: 7, .. });
    assert_eq!(run(&t, &a).await, [id(1)]);
    for (name, payload) in [("w1", odd), ("w2", "2"), ("w3", "3"), ("w4", "4")] {
        let saved = poll(&t, claim(1, 3), name, &["signal a"], None).await;
        assert_eq!(saved, answered("signal a", payload));
    }
}

pub(super) async fn rewind_restores_the_signal_of_a_deleted_wait_unless_the_flow_has_continued(
    t: Subject,
) {
    let a = running(&t).await;
    let forget = async |token: u64, name: &str, forgotten: &str| {
        let note = SaveStep { forgets: vec![forgotten.into()], ..step(claim(1, token), name) };
        assert_eq!(ask(&t.store, note).await, Ok(Saved::Stored));
    };
    send(&t, "a", 1).await;
    poll(&t, claim(1, 1), "w", &["signal a"], None).await;
    for (name, forgotten) in [("first", "w"), ("note", "first"), ("later", "later")] {
        forget(1, name, forgotten).await;
    }
    snooze(&t, claim(1, 1)).await;
    assert_eq!(rewind(&t, 1, 1, "later").await, Rewound::Done);
    assert!(pending(&t).await.is_empty());
    assert_eq!(rewind(&t, 1, 2, "note").await, Rewound::Done);
    run(&t, &a).await;
    assert_eq!(poll(&t, claim(1, 4), "w", &["signal a"], None).await, answered("signal a", "1"));

    forget(4, "note", "w").await;
    assert_eq!(next_run(&t, claim(1, 4), 3).await, Continued::Done);
    run(&t, &a).await;
    forget(5, "note", "w").await;
    snooze(&t, claim(1, 5)).await;
    assert_eq!(rewind(&t, 1, 4, "note").await, Rewound::Done);
    assert!(pending(&t).await.is_empty());
}

pub(super) async fn rewinding_discards_later_children_and_keeps_compensations(t: Subject) {
    let a = running(&t).await;
    let (attached, undo) = (ChildKind::Attached, ChildKind::Undo);
    for (n, how) in [(2, attached), (3, attached), (4, ChildKind::Detached), (11, undo), (12, undo)]
    {
        tie(&t, claim(1, 1), &n.to_string(), how, vec![spec(n)]).await;
    }
    run(&t, &a).await;
    tie(&t, claim(3, 1), "c", attached, vec![spec(5)]).await;
    for n in [1, 2, 4] {
        snooze(&t, claim(n, 1)).await;
    }
    assert_eq!(rewind(&t, 1, 1, "3").await, Rewound::Refused(RetryRefusal::DescendantBusy(id(3))));
    snooze(&t, claim(3, 1)).await;
    assert_eq!(rewind(&t, 1, 1, "3").await, Rewound::Done);
    let entries = [("children", 2), ("undo", 11), ("undo", 12)];
    assert_eq!(pending(&t).await, entries.map(|(kind, n)| format!("{kind} {n} {}", id(n))));
    assert!(!retry(&t, 5).await);
    assert_eq!(run(&t, &a).await, [id(1)]);
    assert_eq!(state(&t.store, 2).await, JobState::Scheduled);

    tie(&t, claim(1, 3), "11", undo, vec![JobSpec { id: id(21), ..spec(11) }]).await;
    tie(&t, claim(1, 3), "12", undo, vec![spec(22)]).await;
    snooze(&t, claim(1, 3)).await;
    cancel(&t, [1]).await;
    run_in_order(&t, &a, &[22, 21, 12]).await;
    assert_eq!(run(&t, &a).await, []);
    assert_eq!(state(&t.store, 4).await, JobState::Scheduled);
}

pub(super) async fn rewind_changes_the_flow_only_if_all_preconditions_hold(t: Subject) {
    let a = begin(&t, [unique(1, "k"), spec(2), spec(3), spec(4)]).await;
    for n in 1..5 {
        ask(&t.store, step(claim(n, 1), "s")).await.unwrap();
    }
    tie(&t, claim(3, 1), "u", ChildKind::Undo, vec![spec(13)]).await;
    die(&t, 1).await;
    finish(&t.store, vec![succeeded(2, 1)]).await;
    die(&t, 3).await;
    insert(&t.store, &a, vec![unclaimed(unique(5, "k"), "a")]).await;
    let before = flow(&t).await;
    for (n, run, from, expected) in [
        (9, 1, "s", Rewound::Unknown),
        (2, 2, "s", Rewound::OtherRun),
        (2, 1, "x", Rewound::Succeeded),
        (4, 1, "x", Rewound::Running),
        (1, 1, "x", Rewound::NoSuchStep),
        (1, 1, "s", Rewound::Refused(RetryRefusal::UniqueKeyHeld(id(5)))),
        (3, 1, "s", Rewound::Refused(RetryRefusal::Compensated)),
    ] {
        assert_eq!(rewind(&t, n, run, from).await, expected);
    }
    assert_eq!(flow(&t).await, before);

    run(&t, &a).await;
    let failure = Disposition::RetryAfter { delay: MS, error: "no".into() };
    finish(&t.store, vec![ended(4, failure)]).await;
    t.clock.advance(MS);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(4), 2, 2)]);
    assert_eq!(rewind(&t, 4, 1, "s").await, Rewound::Done);
    assert_eq!(start(&t.store, &a, vec![claim(4, 2)]).await, [false]);
    let claimed = claim_due(&t.store, &a, 9).await;
    assert_eq!((brief(&claimed), claimed[0].has_steps), (vec![(id(4), 4, 1)], true));
}

pub(super) async fn running_a_flow_early_ends_only_its_earliest_sleeps(t: Subject) {
    let a = running(&t).await;
    for (name, ms) in [("over", 0), ("late", 900), ("next", 50), ("also", 50)] {
        ask(&t.store, SaveStep::new(claim(1, 1), name, StepValue::SleepMs(ms))).await.unwrap();
    }
    let halt = Disposition::GivenUp { delay: Halted::DELAY, error: "panicked".into(), kind: None };
    finish(&t.store, vec![ended(1, halt)]).await;
    let run_now = |only_halted| ask(&t.store, RunNow { jobs: vec![id(1)], only_halted });
    assert_eq!(run_now(true).await, Ok(vec![id(1)]));
    run(&t, &a).await;
    snooze(&t, claim(1, 2)).await;
    assert_eq!(run_now(true).await, Ok(vec![]));
    assert_eq!(run_now(false).await, Ok(vec![id(1)]));
    let left: Vec<_> = flow(&t).await.steps.iter().map(|step| step.wakes_in).collect();
    assert_eq!(left, [0, 900, 0, 0].map(|ms| Some(ms * MS)));
}

pub(super) async fn rewinding_cancels_the_descendants_of_deleted_children(t: Subject) {
    let a = running(&t).await;
    for (name, n) in [("kept", 10), ("discarded", 20)] {
        for (parent, child) in [(1, n), (n, n + 1), (n + 1, n + 2)] {
            tie(&t, claim(parent, 1), name, ChildKind::Attached, vec![spec(child)]).await;
            run(&t, &a).await;
        }
        snooze(&t, claim(n + 2, 1)).await;
        for n in [n, n + 1] {
            die(&t, n).await;
            delete(&t, n).await;
        }
    }
    die(&t, 1).await;
    assert_eq!(rewind(&t, 1, 1, "discarded").await, Rewound::Done);
    assert_eq!(state(&t.store, 12).await, JobState::Scheduled);
    assert_eq!(state(&t.store, 22).await, JobState::Cancelled);
}

pub(super) async fn rewinding_is_refused_until_a_discarded_child_is_compensated(t: Subject) {
    let a = running(&t).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(2)]).await;
    run(&t, &a).await;
    tie(&t, claim(2, 1), "u", ChildKind::Undo, vec![spec(12)]).await;
    snooze(&t, claim(2, 1)).await;
    die(&t, 1).await;
    let busy = Rewound::Refused(RetryRefusal::DescendantBusy(id(2)));
    assert_eq!(rewind(&t, 1, 1, "c").await, busy);
    cancel(&t, [2]).await;
    delete(&t, 2).await;
    assert_eq!(rewind(&t, 1, 1, "c").await, busy);
    run_in_order(&t, &a, &[12]).await;
    assert_eq!(rewind(&t, 1, 1, "c").await, Rewound::Done);
}

pub(super) async fn running_a_flow_early_ends_its_current_sleep_despite_an_earlier_abandoned_sleep(
    t: Subject,
) {
    begin(&t, (1..=4).map(spec)).await;
    // Each job is due in 1,000 s. For the last job, that due time does not come from any of its
    // sleeps.
    let sleeps = [(600, 1_000), (600, 999), (998, 999), (600, 2_000)];
    for (n, (abandoned, current)) in (1..).zip(sleeps) {
        for (name, seconds) in [("abandoned", abandoned), ("current", current), ("later", 3_000)] {
            let sleep = SaveStep::new(claim(n, 1), name, StepValue::SleepMs(seconds * 1_000));
            ask(&t.store, sleep).await.unwrap();
        }
        snooze(&t, claim(n, 1)).await;
        ask(&t.store, RunNow { jobs: vec![id(n)], only_halted: false }).await.unwrap();
        let steps = ask(&t.store, ReadSteps::all(id(n))).await.unwrap();
        let left: Vec<_> = steps.iter().map(|step| step.wakes_in.unwrap().as_secs()).collect();
        assert_eq!(left, [0, 0, 3_000], "job {n}");
    }
}

pub(super) async fn signal_wakes_a_failed_flow_unless_it_is_halted(t: Subject) {
    let a = begin(&t, (1..=4).map(spec)).await;
    for (n, delay) in (1..).zip([1_000_000 * MS, Halted::DELAY].repeat(2)) {
        ask(&t.store, SaveStep::new(claim(n, 1), "w", wait(&["signal a"], None, 9))).await.unwrap();
        if n <= 2 {
            ask(&t.store, signal(n, "a", 1)).await.unwrap();
        }
        finish(
            &t.store,
            vec![ended(n, Disposition::GivenUp { delay, error: "503".into(), kind: None })],
        )
        .await;
    }
    assert_eq!(run(&t, &a).await, [id(1)]);
    for n in 3..=4 {
        ask(&t.store, signal(n, "a", 1)).await.unwrap();
    }
    assert_eq!(run(&t, &a).await, [id(3)]);
}

pub(super) async fn notes_on_a_cancelled_flow_leave_its_retried_child_alone(t: Subject) {
    let a = running(&t).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(2)]).await;
    ask(&t.store, Cancel { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!(finish(&t.store, vec![ended(1, Disposition::Cancelled)]).await, [true]);
    assert_eq!(run(&t, &a).await, []);
    assert!(retry(&t, 2).await);

    let notes = AddNotes { job: id(1), run: 1, name: "notes".into(), notes: "[]".into() };
    assert_eq!(ask(&t.store, notes).await, Ok(true));
    assert_eq!(run(&t, &a).await, [id(2)]);
}
