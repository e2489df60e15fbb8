//! Waits for signals and children, and sends signals.

use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::request::signal::{SendSignal, SignalError};
use meshwork_protocol::envelope::Locked;
use meshwork_protocol::flow::polls::WAIT_SNOOZE;
use meshwork_protocol::flow::{Fault, StepKind};
use meshwork_protocol::job::encoding::phrases::CANNOT_BE_DECODED;
use meshwork_protocol::store::flows::mailbox::{ChildKind, MailSource};
use meshwork_protocol::store::{Saved, StepValue};
use meshwork_protocol::time::micros;

use super::active_step::{ActiveStep, reach_with};
use super::state::{flow, store_now, subscribe};
use crate::flows::events::{AwaitedEvent, OwnedWait, OwnedWinner, winner};
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::step_scope::refusal;
use crate::handlers::store::StepStore;

/// Polls a wait until it has an answer. Usually the handler is dropped between two polls.
async fn poll(
    step: &ActiveStep<'_>,
    sources: &[MailSource],
    limit: Option<Duration>,
) -> Result<Arc<str>, JobError> {
    let (cx, timeout_ms) = (step.cx, limit.map(|limit| micros(limit).div_ceil(1_000)));
    subscribe(cx);
    let (delay, left) = {
        let flow = &mut *flow(cx);
        let now = store_now(cx, flow);
        let delay = flow.polls.delay(now, step.name, sources, limit.is_some());
        (delay, flow.polls.take_open(now, step.name, sources))
    };
    if !delay.is_zero() {
        flow(cx).journal.branches.poll(step.name, sources);
        step.pause(delay).await;
    } else if let Some(left) = left {
        let is_in_line = flow(cx).journal.branches.line_up(step.name, sources);
        if is_in_line {
            step.pause(left).await;
        }
    }
    flow(cx).polls.polling(step.name);
    loop {
        flow(cx).journal.branches.poll(step.name, sources);
        let room = flow(cx).journal.room_for(step.name);
        let poll = StepValue::Wait { sources: sources.into(), timeout_ms, room };
        let left_ms = match step.send(step.request(poll)).await? {
            // The answer is stored, so a node that has the key replays it.
            Saved::Answered(answer) if let Some(locked) = Locked::find(&answer) => {
                return step.fault(Fault::Store, cx.0.steps.locked.get_or_init(|| locked)).await;
            }
            Saved::Answered(answer) => return Ok(answer),
            Saved::Ready => {
                step.await_turn().await;
                continue;
            }
            Saved::Waiting(left_ms) => left_ms,
            other => {
                let error =
                    format!("the store has answered the wait `{}` with {other:?}", step.name);
                return step.fault(Fault::Store, error).await;
            }
        };
        step.pause(left_ms.map_or(WAIT_SNOOZE, Duration::from_millis)).await;
    }
}

/// Answers a wait with the signal that it discarded as malformed, if the current code can decode
/// it.
async fn recover(
    step: &ActiveStep<'_>,
    events: &[AwaitedEvent],
) -> Result<Option<Arc<str>>, JobError> {
    let decodes = |answer: &Arc<str>| matches!(winner(events, answer), Ok(Some((nth, it))) if (events[nth].check)(&it).is_ok());
    let malformed = flow(step.cx).journal.malformed(step.name);
    let Some(answer) = malformed.filter(decodes) else { return Ok(None) };
    flow(step.cx).journal.reopen(step.name.into(), None);
    step.store_notes().await?;
    step.send(step.request(StepValue::Result(answer.clone()))).await?;
    Ok(Some(answer))
}

/// Waits for the first of the wait's events, and checks that it decodes.
pub(in crate::flows) async fn wait(
    cx: &JobContext,
    name: &str,
    wait: OwnedWait,
) -> Result<OwnedWinner, JobError> {
    let (events, limit) = (&wait.events, wait.limit);
    let sources = sources(cx, name, events).map_err(|error| refusal(cx, error))?;
    let step = reach_with(cx, name, StepKind::Wait, &sources).await?;
    let answer = if let Some(answer) = step.stored() {
        answer.clone()
    } else {
        let answer = match recover(&step, events).await? {
            Some(answer) => answer,
            None => poll(&step, &sources, limit).await?,
        };
        flow(cx).journal.received(name, &answer);
        step.renew(answer.clone()).await;
        answer
    };
    let is_withheld = flow(cx).journal.withholds(&answer);
    if is_withheld {
        return step.block().await;
    }
    let winner = winner(events, &answer);
    let nth = winner.iter().flatten().map(|(nth, _)| *nth).next();
    let source = nth.map(|nth| &sources[nth]);
    let error = match winner.and_then(|it| wait.check(it)) {
        Ok(value) => {
            let checked = flow(cx).journal.check_outcomes(name, &answer);
            if let Err(error) = checked {
                return step.fault(Fault::Mistake, error).await;
            }
            step.pass();
            return Ok(value);
        }
        Err(error) => source.map_or(String::new(), |it| format!("{it}: ")) + &error,
    };
    let error = format!("the wait `{name}` {CANNOT_BE_DECODED}{error}");
    if source.and_then(MailSource::signal_name).is_none() {
        let error = format!("{error}; correct the handler, and retry the job");
        return step.fault(Fault::Undecodable, error).await;
    }
    let error = format!("{error}; retry the job and send a correct signal, or correct its type");
    flow(cx).rejected.extend(nth.map(|nth| (sources[nth].clone(), events[nth].check)));
    flow(cx).journal.refuse_signal(name, answer);
    step.fault(Fault::Undecodable, error).await
}

/// Returns the mailbox sources of a wait, or the reason why the wait is not allowed.
fn sources(
    cx: &JobContext,
    name: &str,
    events: &[AwaitedEvent],
) -> Result<Vec<MailSource>, String> {
    let terms = &cx.0.job.spec.terms;
    let problems = [
        (events.is_empty(), "has no signal or child; add one, or use a sleep"),
        (terms.at_most_once, "needs a second run of the handler; remove at_most_once"),
        (terms.debounce.is_some(), "could be replaced by a newer job; remove the debounce key"),
    ];
    if let Some((_, problem)) = problems.iter().find(|(applies, _)| *applies) {
        return Err(format!("the wait `{name}` {problem}"));
    }
    events.iter().map(|event| event.source.clone()).collect()
}

pub(crate) async fn send_signal(
    step: &ActiveStep<'_>,
    signal: SendSignal,
) -> Result<bool, JobError> {
    let (cx, name) = (step.cx, step.name);
    let signal = signal.or_id(&format!("{} {name}", cx.run_id(cx.run()))).or_tenant(cx.tenant());
    let post = signal.into_post().map_err(|error| refusal(cx, error))?;
    let is_sent = match StepStore::of_job(cx)?.signal(&cx.0.job.spec.tenant, post).await {
        Ok(()) => true,
        Err(SignalError::NoSuchJob(_) | SignalError::Finished(_)) => false,
        Err(SignalError::Store(error)) => return step.fault(Fault::Store, error).await,
        Err(error) => return Err(JobError::retry(error)),
    };
    step.save(is_sent, Vec::new(), ChildKind::default()).await
}
