//! Loads a job's journal before its handler runs, and decides afterwards how the attempt ends.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use meshwork_actors::jobs::runner::{Attempt, HandlerRunner};
use meshwork_actors::runtime::guard::Guarded;
use meshwork_actors::store::notices::MailRouter;
use meshwork_protocol::flow::polls::WaitPolls;
use meshwork_protocol::flow::{Blame, Fault, FlowStop, Journal};
use meshwork_protocol::job::encoding::StandingFailure;
use meshwork_protocol::job::{AWAITING_KEY, AttemptEnd, Disposition, ERROR_BYTES_MAX, RetryPolicy};
use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::flows::compensation::IsKeyUnwinding;
use meshwork_protocol::store::flows::runs::Continued;

use super::ancestry::check_result;
use super::state::{self, flow, now_ms, store_notes};
use super::undecodable::pass_on;
use crate::handlers::context::JobContext;
use crate::handlers::encrypted::{leave_to_others, unless_locked, without_arguments};
use crate::handlers::not_started::not_started;
use crate::handlers::output;
use crate::handlers::progress::ProgressBoard;
use crate::handlers::store::{NodeFlows, ReplaysEveryStep, StepStore};

/// Runs an attempt as the outermost layer of every handler. `is_flow` is set if the handler takes a
/// `FlowContext`.
pub(crate) fn layer(
    runner: Arc<dyn HandlerRunner>,
    attempt: Attempt,
    is_flow: bool,
) -> LocalBoxFuture<'static, AttemptEnd> {
    Box::pin(async move {
        let cx = JobContext(attempt);
        if (is_flow || cx.0.job.has_steps)
            && let Some(end) = Box::pin(load(&cx, runner.version(), is_flow)).await
        {
            return end;
        }
        let run = Guarded::new(async { runner.run(cx.0.clone()).await });
        let end = check_result(&cx, run.await.unwrap_or_else(AttemptEnd::panicked)).await;
        if cx.0.steps.has_reported.get().is_some()
            && let Some(board) = cx.0.extensions.get::<ProgressBoard>()
        {
            board.announce_last(cx.0.job.claim());
            Box::pin(board.flush(cx.0.job.claim())).await;
        }
        let end = unless_locked(&cx.0, cx.is_flow(), end);
        match end {
            _ if cx.is_flow() => Box::pin(conclude(&cx, end, runner.retries().policy)).await,
            AttemptEnd::BadArguments(_) => {
                Box::pin(undecodable_job(&cx, end, runner.retries().policy)).await
            }
            _ => end,
        }
    })
}

/// Postpones a new flow while the previous flow of its unique key is being undone.
async fn await_key(cx: &JobContext) -> Option<AttemptEnd> {
    let job = &cx.0.job.spec;
    match StepStore::of_job(cx).ok()?.is_key_unwinding(job).await {
        Ok(is_unwinding) => is_unwinding.then(|| {
            let age = Duration::from_millis(now_ms(cx).saturating_sub(job.enqueued_ms));
            AttemptEnd::Snoozed {
                reason: AWAITING_KEY.into(),
                delay: IsKeyUnwinding::check_delay(age),
                kind: None,
            }
        }),
        Err(error) => Some(store_failure(cx, &format!("check the flow's unique key: {error}"))),
    }
}

/// Reads the job's steps and output. Returns the attempt's outcome if the handler must not run.
async fn load(cx: &JobContext, version: u32, is_flow: bool) -> Option<AttemptEnd> {
    // Check this first, so that a node without the key stores no notes and decides nothing.
    if let Some(end) = without_arguments(&cx.0) {
        return Some(end);
    }
    let (job, node) = (&cx.0.job, cx.0.extensions.get::<NodeFlows>());
    // Subscribe to hints before reading the steps, so that no hint is missed. The read may mark a
    // wait as quiet (nothing has arrived since its last check), and such a wait relies on a hint to
    // check the store again.
    let hints =
        cx.0.extensions
            .get::<MailRouter>()
            .filter(|_| is_flow && job.has_steps)
            .map(|mailroom| mailroom.subscribe(cx.id()));
    let known = match StepStore::of_job(cx).ok()?.load(job, node.as_deref()).await {
        Ok(known) => known,
        Err(error) => return Some(read_failure(cx, "steps", &error)),
    };
    if is_flow
        && known.flow.steps.is_empty()
        && job.spec.terms.unique.is_some()
        && let Some(end) = await_key(cx).await
    {
        return Some(end);
    }
    let polls = WaitPolls::new(&known, job.spec.terms.serial.is_some());
    let (hints, has_output) = (hints.filter(|_| !known.quiet.is_empty()), known.flow.has_output);
    let mut journal = Journal::new(known.flow, version);
    let obstacle =
        if is_flow { journal.obstacle_to_flow(version) } else { journal.obstacle_to_job() };
    if obstacle.is_none()
        && has_output
        && let Err(error) = output::resume(cx, &journal).await
    {
        return Some(read_failure(cx, "output", &error));
    }
    if is_flow || obstacle.is_some() {
        if cx.0.extensions.get::<ReplaysEveryStep>().is_some() && !job.spec.terms.at_most_once {
            journal.replay_every_step();
        }
        let flow = &mut *cx.0.steps.get_or_init(|| journal);
        (flow.polls, flow.hints) = (polls, hints);
    }
    let error = obstacle?;
    if let Some(end) = pass_on(cx, &[], &error).await {
        return Some(end);
    }
    flow(cx).journal.renew_deadline();
    Some(match store_notes(cx).await {
        Ok(()) => AttemptEnd::Halted(error),
        Err(error) => store_failure(cx, &format!("halt the flow: {error}")),
    })
}

/// Leaves a job that is not a flow to other nodes, before it dies of its undecodable arguments.
async fn undecodable_job(cx: &JobContext, end: AttemptEnd, policy: RetryPolicy) -> AttemptEnd {
    match cx.0.job.disposition(policy, end.clone()) {
        Disposition::Dead(error) => pass_on(cx, &[], &error).await.unwrap_or(end),
        _ => end,
    }
}

/// Completes an attempt's pending writes after its handler has finished with `end`, and returns the
/// final outcome.
pub(crate) async fn conclude(cx: &JobContext, end: AttemptEnd, policy: RetryPolicy) -> AttemptEnd {
    let (writes, verdict) = {
        let mut flow = flow(cx);
        (std::mem::take(&mut flow.writes), flow.verdict.clone())
    };
    // A dropped step may still be storing a child or a compensation, which must exist before the
    // job finishes.
    join_all(writes).await;
    let end = match (verdict, end) {
        (_, end @ AttemptEnd::Recorded(_)) | (None, end @ AttemptEnd::Succeeded(_)) => return end,
        (Some(AttemptEnd::Continued), _) => match begin_next_run(cx).await {
            AttemptEnd::Continued => return AttemptEnd::Continued,
            end => end,
        },
        (Some(end @ (AttemptEnd::Snoozed { .. } | AttemptEnd::Cancelled)), _) => end,
        (Some(end), _) | (None, end) => failed(cx, end, policy).await,
    };
    // Failing to store the notes is harmless. At worst, the next attempt reruns a failed step on
    // which no other step has depended.
    let _ = store_notes(cx).await;
    end
}

async fn failed(cx: &JobContext, mut end: AttemptEnd, policy: RetryPolicy) -> AttemptEnd {
    let (blame, disposition) = {
        let flow = &mut *flow(cx);
        let is_postponed = matches!(end, AttemptEnd::Retry { .. } | AttemptEnd::Snoozed { .. });
        if is_postponed && flow.journal.is_late(now_ms(cx)) {
            flow.journal.stop(FlowStop::Deadline);
            end = state::stop(flow).into_end();
        }
        (flow.journal.blame(&end), flow.journal.disposition(&cx.0.job, policy, &end))
    };
    match disposition {
        Disposition::Dead(error) => died(cx, blame, error).await.unwrap_or(end.with_final_panic()),
        _ => end,
    }
}

/// Handles an `error` that would make the job dead. Returns a different outcome for the attempt, if
/// one applies.
async fn died(cx: &JobContext, blame: Blame, error: String) -> Option<AttemptEnd> {
    if blame.fault == Some(Fault::Undecodable)
        && let Some(end) = pass_on(cx, &blame.malformed(), &error).await
    {
        return Some(end);
    }
    let journal = &mut flow(cx).journal;
    let standing = journal.standing_failure(&error).map(str::to_owned);
    if journal.give_up(blame) {
        return Some(AttemptEnd::Halted(error));
    }
    let error = match journal.unfinished().next() {
        Some(step) => {
            format!("{error}; the step `{step}` began but has no compensation, so check its effect")
        }
        None => error,
    };
    Some(AttemptEnd::Permanent(match standing {
        Some(step) => StandingFailure::error(cx.id(), &step, &error, ERROR_BYTES_MAX),
        None => error,
    }))
}

async fn begin_next_run(cx: &JobContext) -> AttemptEnd {
    let stop = flow(cx).journal.stopped().cloned();
    let (Some(FlowStop::Continue(arguments)), Ok(store)) = (stop, StepStore::of_job(cx)) else {
        return AttemptEnd::Cancelled;
    };
    let request = flow(cx).journal.continuation(cx.0.job.claim(), arguments);
    match store.continue_flow(&cx.0.job.spec.tenant, request).await {
        Ok(Continued::Done) => AttemptEnd::Continued,
        Ok(Continued::Cancelled) => AttemptEnd::Cancelled,
        Ok(Continued::NotOwner) => {
            store_failure(cx, "continue: this attempt no longer owns the job")
        }
        Err(error) => store_failure(cx, &format!("continue: {error}")),
    }
}

/// Returns an outcome that uses up no attempt, so that a store failure does not trigger the flow's
/// compensations.
fn store_failure(cx: &JobContext, what: &str) -> AttemptEnd {
    not_started(cx.0.job.spec.terms.at_most_once, format!("failed to {what}"))
}

fn read_failure(cx: &JobContext, what: &str, error: &StoreError) -> AttemptEnd {
    match error {
        StoreError::Encrypted(locked) => leave_to_others(&cx.0, locked),
        _ => store_failure(cx, &format!("read the job's {what}: {error}")),
    }
}
