//! Pins the stored encodings. Existing stores contain these values, so they must never change.

use std::time::Duration;

use super::phrases::{COMMAND_LEADS, LEADS};
use super::{FailedTry, Halted, MailKind, StepBackoff, Suspension, TimerOrigin};
use crate::job::JobState;
use crate::store::flows::mailbox::{Arrival, MailSource};
use crate::store::inspect::search::before_quotes;

#[test]
fn halted_flow_is_failed_and_due_beyond_the_horizon() {
    assert_eq!(Halted::DELAY, Duration::from_secs(63_072_000_000));
    assert_eq!(Halted::HORIZON, Duration::from_secs(31_536_000_000));
    for state in JobState::ALL {
        assert_eq!(Halted::matches(state, Halted::DELAY), state == JobState::Failed);
        assert!(!Halted::matches(state, Halted::HORIZON));
    }
    assert!(!Halted::is_distant(31_536_000_000_007, 7));
    assert!(Halted::is_distant(31_536_000_000_008, 7));
}

#[test]
fn reason_for_a_suspension_names_its_event() {
    let wait = |kind: MailKind| Suspension::waiting_for(&MailSource(kind.encode("x")).to_string());
    assert_eq!(Suspension::event(&wait(MailKind::Signal)), Some("signal `x`"));
    assert_eq!(Suspension::event(&wait(MailKind::Child)), Some("children of `x`"));
    assert_eq!(Suspension::event(&Suspension::sleeping_in("x")), None);
}

#[test]
fn timer_origins_are_frozen() {
    assert_eq!(TimerOrigin::Timer.node().as_str(), "(timer)");
    assert_eq!(TimerOrigin::Fired.node().as_str(), "(fired)");
}

#[test]
fn cause_of_an_unreadable_state_is_redacted() {
    let start = "the state of `a/k` cannot be read, so its messages wait for a node that can: ";
    let error = format!("{start}secret");
    assert_eq!(before_quotes(&error), Some(start));
}

#[test]
fn mailbox_sources_are_frozen() {
    let stored = ["signal a b", "children a b", "undo a b", "adopted a b"];
    assert_eq!(MailKind::ALL.map(|kind| kind.encode("a b")), stored);
    for (kind, source) in MailKind::ALL.into_iter().zip(stored) {
        assert_eq!(MailKind::decode(source), Some((kind, "a b")));
        let result = Arrival::json(&MailSource(source.into()), &[]);
        assert_eq!(MailKind::Child.answered(&result), kind == MailKind::Child);
    }
    assert_eq!(MailSource::discarded().0, "adopted");
    assert!(MailSource::discarded().is_adopted());
    assert_eq!(MailKind::decode("signals a"), None);
}

#[test]
fn phrases_that_precede_quoted_data_are_frozen() {
    let leads = [
        "invalid type: ",
        "invalid value: ",
        "unknown variant ",
        "unknown field ",
        "panicked: ",
        "DETAIL: ",
        "invalid input syntax for ",
        "invalid input value for ",
        "failed to commit the step ",
        "failed to commit the transaction: ",
        " as JSON: ",
        "as the output type of this job: ",
        "as a job result: ",
        "the message for the singleton is invalid: ",
        "its reply is invalid: ",
        "failed to decode the arguments: ",
        "cannot be decoded as ",
        "cannot be decoded: ",
        "cannot be read back from its own JSON: ",
        "its messages wait for a node that can: ",
        "cannot be written as JSON and read back: ",
    ];
    let command_leads = [
        "exit status: ",
        "exit code: ",
        "signal: ",
        "handler timed out after ",
        "the command was stopped ",
    ];
    assert_eq!(LEADS, leads);
    assert_eq!(COMMAND_LEADS, command_leads);
}

#[test]
fn failed_try_is_read_back_from_its_error() {
    for max_attempts in [5, crate::job::retries::UNCOUNTED] {
        let error = StepBackoff::error("pay (eu)", 3, max_attempts, "busy (attempt 1 of 2)");
        let expected = FailedTry { step: "pay (eu)".into(), attempt: 3, max_attempts };
        assert_eq!(StepBackoff::failed_try(&error), Some(expected));
    }
    assert_eq!(StepBackoff::failed_try("busy (attempt 1 of 2)"), None);
}
