//! Tests the journal's limits, its order of replay and the stored form of its notes.

use std::sync::Arc;
use std::time::Duration;

use super::bounds::{STEP_NAME_BYTES_MAX, STEP_RESULTS_BYTES_MAX};
use super::json::read_back;
use super::notes::{FailureKind, StepFailure, listed, rewind_point};
use super::*;
use crate::id::{FencingToken, JobId};
use crate::job::Claim;
use crate::store::StepRecord;
use crate::store::flows::runs::StoredFlow;
use crate::store::flows::steps::STEPS_MAX;
use crate::time::Instant;

const NOW: Instant = Instant::ZERO;
const SLEEP: StepKind = StepKind::Sleep(Duration::ZERO);

fn result(name: &str, json: &str) -> StepRecord {
    StepRecord::new(name.into(), 1, 0, Some(json.into()), None)
}

fn journal(steps: Vec<StepRecord>) -> Journal {
    Journal::new(StoredFlow { steps, ..StoredFlow::default() }, 0)
}

fn reach(journal: &mut Journal, name: &str, kind: StepKind) -> Result<StepLookup, StepError> {
    journal.enter(NOW, name, kind)?;
    journal.take(NOW, name, kind).inspect_err(|_| journal.leave(NOW, name))
}

fn begin(journal: &mut Journal, name: &str) -> Result<StepLookup, StepError> {
    reach(journal, name, StepKind::Work)
}

fn declined() -> StepFailure {
    StepFailure { message: "declined".into(), kind: FailureKind::Permanent, delay_ms: None }
}

fn notes(journal: &mut Journal) -> Option<StepRecord> {
    let claim = Claim { job: JobId::from_bytes([0; 16]), token: FencingToken(1) };
    let batch = journal.next_batch(claim, journal.batches_needed())?;
    Some(result(&batch.name, batch.value.result()?))
}

#[test]
fn stored_step_is_replayed_only_as_the_same_kind_of_step() {
    let sleep = StepRecord::new("nap".into(), 1, 0, None, Some(5));
    let it = &mut journal(vec![result("a", "1"), sleep]);
    assert_eq!(reach(it, "a", SLEEP), Err(StepError::OtherKind("a".into())));
    assert_eq!(begin(it, "nap"), Err(StepError::OtherKind("nap".into())));
    assert_eq!(begin(it, "a"), Ok(StepLookup::Result("1".into())));
    assert_eq!(reach(it, "nap", SLEEP), Ok(StepLookup::Sleep(Duration::from_millis(5))));
}

#[test]
fn name_can_be_requested_only_once_even_after_its_step_was_dropped() {
    let (it, name) = (&mut journal(vec![result("a", "1")]), Arc::from("a"));
    assert_eq!(it.ask(&name), Ok(()));
    it.abandon(&name);
    assert_eq!(it.ask(&name), Err(StepError::Duplicate("a".into())));
}

#[test]
fn step_count_and_size_limits_include_the_steps_of_earlier_attempts() {
    let it = &mut journal((2..STEPS_MAX).map(|n| result(&n.to_string(), "1")).collect());
    assert_eq!((begin(it, "a"), begin(it, "b")), (Ok(StepLookup::New), Ok(StepLookup::New)));
    assert_eq!(begin(it, "c"), Err(StepError::TooMany("c".into())));
    assert_eq!(reach(it, "c", StepKind::Continue), Ok(StepLookup::New));
    assert_eq!(begin(it, "2"), Ok(StepLookup::Result("1".into())));

    let left = STEP_RESULTS_BYTES_MAX - (STEPS_MAX - 2);
    assert_eq!((it.reserve("a", left), it.reserve("a", left)), (Ok(()), Ok(())));
    assert_eq!(
        it.reserve("b", 1),
        Err(StepError::TooLarge { name: "b".into(), bytes: 1, left: 0 })
    );
    it.leave(NOW, "a");
    assert_eq!(it.reserve("b", left), Ok(()));
}

#[test]
fn step_names_must_be_short_printable_text() {
    let (it, longest) = (&mut journal(Vec::new()), "n".repeat(STEP_NAME_BYTES_MAX));
    for name in ["", "a\0", "a\nb", &format!("{longest}n")] {
        assert_eq!(begin(it, name), Err(StepError::BadName(name.into())));
    }
    assert_eq!(
        (begin(it, &longest), begin(it, "größe '1'")),
        (Ok(StepLookup::New), Ok(StepLookup::New))
    );
}

#[test]
fn idle_flow_is_suspended_until_its_earliest_sleep_ends() {
    let (it, seconds) = (&mut journal(Vec::new()), Duration::from_secs);
    assert_eq!(begin(it, "beside"), Ok(StepLookup::New));
    for (name, length) in [("long", 90), ("short", 60)] {
        it.enter(NOW, name, SLEEP).unwrap();
        it.wait(NOW, name, seconds(length), false);
    }
    assert_eq!(it.branches.advance(NOW), BranchAction::Busy);
    it.leave(NOW, "beside");
    assert_eq!(it.branches.advance(NOW), BranchAction::Idle);
    let reason = "sleeping in the step `short`";
    assert_eq!(it.suspension(NOW + seconds(5)), Some((reason.into(), seconds(55))));
}

#[test]
fn results_are_replayed_in_their_recorded_order_before_new_steps_run() {
    let notes = result("\u{1}notes 0", r#"[{"passed":"gone"},{"passed":"b"},{"passed":"a"}]"#);
    let it = &mut journal(vec![result("gone", "0"), result("a", "1"), result("b", "2"), notes]);
    for name in ["new", "a", "b"] {
        it.enter(NOW, name, StepKind::Work).unwrap();
    }
    for name in ["b", "a", "new"] {
        assert_eq!(it.branches.advance(NOW), BranchAction::Release(vec![name.into()]));
    }
}

#[test]
fn rewind_to_a_step_of_an_old_journal_discards_the_steps_inside_it() {
    let encloses = result("\u{1}notes 0", r#"[{"encloses":"quote"}]"#);
    let stored = [result("before", "0"), encloses, result("courier", "1"), result("quote", "1")];
    for (step, from) in [("before", "before"), ("courier", "courier"), ("quote", "courier")] {
        assert_eq!(rewind_point(&stored, step).as_deref(), Some(from));
    }
}

#[test]
fn final_failure_is_replayed_and_reopened_only_if_no_step_followed_it() {
    let it = &mut journal(Vec::new());
    begin(it, "card").unwrap();
    let claim = Claim { job: JobId::from_bytes([0; 16]), token: FencingToken(1) };
    it.end_try(
        claim,
        "card",
        RetryRule { max_attempts: 3, period: Duration::MAX, policy: Default::default() },
        declined(),
        0,
    );
    let stored = vec![notes(it).unwrap()];
    let json = r#"["declared",{"failed":{"step":"card","failure":{"message":"declined","kind":"permanent","delay_ms":null}}}]"#;
    assert_eq!(stored[0], result("\u{1}notes 0", json));
    assert_eq!(listed(&stored)[0].error.as_deref(), Some("declined"));
    assert_eq!(rewind_point(&stored, "card"), Some(stored[0].name.clone()));

    let followed = r#"[{"followed":{"after":"card","step":"wallet"}}]"#;
    for (next, json) in [(Some("wallet"), followed), (None, r#"[{"retried":"card"}]"#)] {
        let it = &mut journal(stored.clone());
        assert_eq!(begin(it, "card"), Ok(StepLookup::Failure(declined())));
        next.into_iter().for_each(|name| it.ask(&name.into()).unwrap());
        assert!(!it.give_up(Blame::default()));
        assert_eq!(notes(it), Some(result("\u{1}notes 1", json)));
    }
}

/// A failure of the step `card`, as the steps of `JobContext` stored it.
const OLD_FAILURE: &str = r#"{"failed":{"step":"card","failure":{"message":"declined","kind":"permanent","delay_ms":null},"is_mistake":false}}"#;

fn old_notes(notes: &[&str]) -> StepRecord {
    result("\u{1}notes 0", &format!("[{}]", notes.join(",")))
}

#[test]
fn every_note_of_version_0_1_is_still_read() {
    let old = [OLD_FAILURE, r#""attempt_failed""#, r#"{"unhandled":"w"}"#, r#"{"encloses":"e"}"#];
    let it = &mut journal(vec![old_notes(&old), result("e", "1")]);
    assert_eq!(it.obstacle_to_flow(0), None);
    assert_eq!(begin(it, "card"), Ok(StepLookup::Failure(declined())));
    assert_eq!(begin(it, "e"), Ok(StepLookup::Result("1".into())));
}

#[test]
fn name_with_several_results_stays_an_obstacle_after_the_flow_has_halted() {
    let then_succeeded = vec![old_notes(&[OLD_FAILURE]), result("card", "1")];
    for mut steps in [then_succeeded, vec![old_notes(&[OLD_FAILURE, OLD_FAILURE])]] {
        steps.push(result(DEADLINE_STEP, "1"));
        let it = &mut journal(steps.clone());
        assert!(it.obstacle_to_flow(0).unwrap().contains("several results for the step `card`"));
        it.renew_deadline();
        steps.push(notes(it).unwrap());
        assert!(journal(steps).obstacle_to_flow(0).is_some());
    }
}

#[test]
fn unfinished_step_is_refused_if_it_would_repeat_the_steps_stored_inside_it() {
    let it = &mut journal(vec![old_notes(&[r#"{"encloses":"outer"}"#]), result("inner", "1")]);
    assert_eq!(begin(it, "outer"), Err(StepError::Nested("outer".into())));
    assert_eq!(begin(it, "inner"), Ok(StepLookup::Result("1".into())));
}

#[test]
fn handler_without_steps_may_run_only_a_job_that_no_flow_has_worked_on() {
    let deadline = StepRecord::new("(undecodable at step 0)".into(), 1, 0, None, Some(0));
    assert_eq!(journal(vec![deadline]).obstacle_to_job(), None);
    let sleep = StepRecord::new("nap".into(), 1, 0, None, Some(5));
    let began = old_notes(&[r#"{"began":"room"}"#]);
    for step in [result("a", "1"), sleep, old_notes(&[OLD_FAILURE]), began] {
        assert!(journal(vec![step.clone()]).obstacle_to_job().is_some(), "{step:?}");
    }
    let continued = StoredFlow { run: 2, fresh_run: 2, ..StoredFlow::default() };
    assert!(Journal::new(continued, 0).obstacle_to_job().is_some());
}

#[test]
fn value_is_rejected_if_an_option_would_become_none_after_a_json_round_trip() {
    fn survives<T: serde::Serialize + serde::de::DeserializeOwned>(value: &T) -> bool {
        read_back(value, &serde_json::to_string(value).unwrap()).is_ok()
    }
    let nested = std::collections::BTreeMap::from([(1, Ok::<_, ()>((2, vec![Some(())])))]);
    assert!(!survives(&nested) && !survives(&Some(None::<u8>)) && !survives(&Some(f64::NAN)));
    assert!(survives(&(None::<()>, Some(Some(1)), Some([()]), Some("null".to_owned()))));
}

#[test]
fn suspension_is_delayed_for_branches_that_may_await_something_outside_a_step() {
    let (it, seconds) = (journal(Vec::new()).branches, Duration::from_secs);
    let kinds = [OutsideAwaits::Present, OutsideAwaits::Hidden, OutsideAwaits::Absent];
    assert_eq!(kinds.map(|kind| it.idle_timeout(NOW + seconds(1), kind)), [29, 1, 0].map(seconds));
}

#[test]
fn steps_keep_replay_order_after_a_later_sibling_is_replayed() {
    let it = &mut journal(["first", "sibling", "second"].map(|name| result(name, "0")).into());
    assert_eq!(begin(it, "sibling"), Ok(StepLookup::Result("0".into())));
    it.enter(NOW, "second", StepKind::Work).unwrap();
    assert!(it.branches.is_parked("second"));
}

#[test]
fn results_and_backoffs_need_no_notes() {
    let it = &mut journal(Vec::new());
    begin(it, "pay").unwrap();
    it.pass("pay");
    it.leave(NOW, "pay");
    begin(it, "ship").unwrap();
    assert_eq!(notes(it), None);

    let claim = Claim { job: JobId::from_bytes([0; 16]), token: FencingToken(1) };
    let rule = RetryRule { max_attempts: 3, period: Duration::MAX, policy: Default::default() };
    let [first, second] = [(); 2].map(|()| {
        match it.end_try(
            claim,
            "ship",
            rule,
            StepFailure { kind: FailureKind::Retry, ..declined() },
            0,
        ) {
            AfterTry::BackOff(request, _) => request,
            AfterTry::Fail(failure) => panic!("{failure:?}"),
        }
    });
    assert_eq!(notes(it), None);
    assert_eq!((&*second.name, second.forgets), ("\u{1}backoff 1 ship", vec![first.name]));
    let state = r#"{"step":"ship","serial":1,"run":1,"failures":2,"since_ms":0,"error":"the step `ship` failed (attempt 2 of 3): declined"}"#;
    assert_eq!(second.value.result(), Some(state));

    let steps = vec![StepRecord::new(second.name, 1, 0, Some(state.into()), Some(5))];
    let stored = StoredFlow { steps: steps.clone(), ..StoredFlow::default() };
    let resumed = &mut Journal::new(stored, 0);
    assert!(resumed.obstacle_to_job().is_some());
    assert_eq!((resumed.obstacle_to_flow(0), resumed.try_number("ship")), (None, 3));
    let rewound = Journal::new(StoredFlow { steps, run: 2, ..StoredFlow::default() }, 0);
    assert_eq!((rewound.try_number("ship"), rewound.backoff_left(NOW, "ship")), (1, None));
}

#[test]
fn run_keeps_its_inherited_version_after_a_crash_in_its_first_step() {
    let flow = StoredFlow { run: 2, fresh_run: 2, version: 1, ..StoredFlow::default() };
    let it = &mut Journal::new(flow.clone(), 1);
    begin(it, "bill").unwrap();
    let steps = Vec::from_iter(notes(it));
    assert_eq!(Journal::new(StoredFlow { steps, ..flow }, 2).version, 1);
}

#[test]
fn step_backoff_resets_the_deadline_for_finding_a_node_that_can_decode_the_flow() {
    let deadline = StepRecord::new("(undecodable at step 0)".into(), 1, 0, None, Some(0));
    let it = &mut journal(vec![deadline.clone()]);
    begin(it, "ship").unwrap();
    let claim = Claim { job: JobId::from_bytes([0; 16]), token: FencingToken(1) };
    let rule = RetryRule { max_attempts: 3, period: Duration::MAX, policy: Default::default() };
    let failure = StepFailure { kind: FailureKind::Retry, ..declined() };
    let AfterTry::BackOff(request, _) = it.end_try(claim, "ship", rule, failure, 0) else {
        panic!("the step has attempts left");
    };
    assert_eq!(request.forgets, [deadline.name]);
}

#[test]
fn undecodable_signal_is_discarded_unless_the_flow_has_gone_on_after_it() {
    let answer = r#"{"source":"signal paid","values":[1]}"#;
    let (wait, later) = (result("wait", answer), result("later", "1"));
    let noted = |note: &str| result("\u{1}notes 0", &format!(r#"[{{"{note}":"wait"}}]"#));
    for (steps, requested, is_discarded) in [
        (vec![wait.clone()], &["wait"][..], true),
        (vec![wait.clone(), later.clone()], &["wait", "later"], true),
        (vec![wait.clone(), later.clone(), noted("rejected")], &["wait"], true),
        (vec![wait.clone(), later.clone()], &["wait"], false),
        (vec![wait.clone(), later.clone(), noted("passed")], &["wait", "later"], false),
    ] {
        let it = &mut journal(steps.clone());
        requested.iter().for_each(|name| it.ask(&(*name).into()).unwrap());
        reach(it, "wait", StepKind::Wait).unwrap();
        it.refuse_signal("wait", answer.into());
        it.stop(FlowStop::Fault(Fault::Undecodable, "not a payment".into()));
        let blame = it.blame(&it.stopped().unwrap().end());
        assert_eq!(blame.malformed().len(), usize::from(is_discarded), "{steps:?} {requested:?}");
    }
}
