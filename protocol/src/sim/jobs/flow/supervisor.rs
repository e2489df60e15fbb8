//! Runs one attempt of a simulated flow, and determines its result. Loads the flow, and then polls
//! the handler until the handler returns, suspends or is stopped.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use super::attempt::{Action, FlowAttempt, until};
use super::emit;
use super::script::Script;
use super::steps::handle;
use crate::dispatch::executor::Input;
use crate::flow::{BranchAction, EventTimesQuery, FlowStop, Idle, OutsideAwaits, ResidencyPlan};
use crate::job::{AttemptEnd, Disposition, RetryPolicy};
use crate::sim::jobs::messages::{FlowReply, SimStoreCall};
use crate::store::flows::runs::{Continued, ReadFlow};

pub(super) async fn run(
    attempt: Rc<FlowAttempt>,
    script: Script,
    policy: RetryPolicy,
) -> AttemptEnd {
    if attempt.job.has_steps {
        let read = attempt.send(|nth| {
            SimStoreCall::ReadFlow(attempt.serial, nth, ReadFlow { job: attempt.job.spec.id })
        });
        let Ok(FlowReply::Flow(stored)) = attempt.reply(read).await else { return store_failure() };
        let has_output = stored.has_output;
        attempt.load(stored);
        if emit::resume(&attempt, has_output).await.is_err() {
            return store_failure();
        }
    }
    let end = supervise(&attempt, &script).await;
    attempt.is_concluding.set(true);
    attempt.all_replies().await;
    let stop = attempt.journal().stopped().cloned();
    let end = match (end, stop) {
        (_, Some(stop @ FlowStop::Fault(..))) => failed(&attempt, stop.end(), policy),
        (end @ AttemptEnd::Succeeded(_), _) => return end,
        (AttemptEnd::Continued, Some(FlowStop::Continue(arguments))) => {
            let request = attempt.journal().continuation(attempt.job.claim(), arguments);
            match attempt
                .reply(attempt.send(|nth| SimStoreCall::Continue(attempt.serial, nth, request)))
                .await
            {
                Ok(FlowReply::Continued(Continued::Done)) => return AttemptEnd::Continued,
                Ok(FlowReply::Continued(Continued::Cancelled)) => AttemptEnd::Cancelled,
                _ => store_failure(),
            }
        }
        (end @ (AttemptEnd::Snoozed { .. } | AttemptEnd::Cancelled), _) => end,
        (end, _) => failed(&attempt, end, policy),
    };
    attempt.store_notes().await;
    end
}

fn store_failure() -> AttemptEnd {
    AttemptEnd::NotStarted {
        error: "the store failed".into(),
        delay: Duration::from_millis(100),
        kind: None,
    }
}

fn failed(attempt: &FlowAttempt, end: AttemptEnd, policy: RetryPolicy) -> AttemptEnd {
    let mut journal = attempt.journal();
    let blame = journal.blame(&end);
    match journal.disposition(&attempt.job, policy, &end) {
        Disposition::Dead(error) if journal.give_up(blame) => AttemptEnd::Halted(error),
        _ => end.with_final_panic(),
    }
}

async fn supervise(attempt: &FlowAttempt, script: &Script) -> AttemptEnd {
    let mut handler = pin!(handle(attempt, script));
    loop {
        let settled = poll_fn(|task| {
            loop {
                if let Poll::Ready(end) = handler.as_mut().poll(task) {
                    return Poll::Ready(Err(end));
                }
                let next = attempt.journal().branches.advance(attempt.now());
                match next {
                    BranchAction::Busy if !wake_ready(attempt, true) => return Poll::Pending,
                    BranchAction::Busy | BranchAction::Release(_) => {}
                    next => return Poll::Ready(Ok(next)),
                }
            }
        });
        match settled.await {
            Err(end) => return end,
            Ok(BranchAction::Stop) => {
                return attempt.journal().stopped().expect("it has a reason").end();
            }
            Ok(BranchAction::ReadEventTimes(question)) => {
                read_events(attempt, question).await;
                continue;
            }
            Ok(_) => {}
        }
        let is_stopping = attempt.is_cancelled.get();
        let idle = Idle {
            outside_awaits: OutsideAwaits::Absent,
            is_stopping,
            has_hints: attempt.has_hints.get(),
            steps: attempt.journal().step_count(),
        };
        let stay = attempt.journal().branches.stay(attempt.now(), idle);
        match stay {
            Some(stay) if linger(attempt, stay).await => {}
            _ => return attempt.journal().branches.suspend(attempt.now(), idle).0,
        }
    }
}

async fn read_events(attempt: &FlowAttempt, question: EventTimesQuery) {
    let request = question.request(attempt.job.spec.id);
    let reply = attempt
        .reply(attempt.send(|nth| SimStoreCall::ReadEvents(attempt.serial, nth, request)))
        .await;
    let events = |it| if let FlowReply::Events(events) = it { events } else { unreachable!() };
    attempt.journal().record_event_times(question, reply.map(events));
}

/// Wakes the sleeps and waits that are ready, and sets the timer for the next one. Returns `true`
/// if any was woken.
fn wake_ready(attempt: &FlowAttempt, polls: bool) -> bool {
    let branches = &mut attempt.journal().branches;
    let roused = branches.wake_due(attempt.now(), polls);
    branches
        .time_until_wake(attempt.now(), polls)
        .into_iter()
        .for_each(|rest| attempt.wake_in(rest));
    !roused.is_empty()
}

/// Keeps the flow in memory until it has an event, releasing its slot meanwhile if possible.
/// Returns `true` if the handler can be polled again, and `false` if the flow must suspend.
async fn linger(attempt: &FlowAttempt, stay: ResidencyPlan) -> bool {
    let (serial, event) =
        (attempt.serial, attempt.within(stay.timeout, || wake_ready(attempt, stay.polls)));
    if let Some(limit) = stay.slot_timeout {
        attempt.act(Action::Executor(Input::Rest { serial }));
        if until(|| attempt.slot.take()).await {
            if !event.await {
                return false;
            }
            attempt.act(Action::Executor(Input::Resume { serial }));
            return attempt.within(limit, || attempt.slot.take() == Some(true)).await;
        }
    }
    stay.may_keep_slot && event.await
}
