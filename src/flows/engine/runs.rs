//! Ends a flow's run, and sets its deadline.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use meshwork_actors::request::enqueue::{Job, UntypedEnqueue};
use meshwork_protocol::flow::json::read_back;
use meshwork_protocol::flow::{CONTINUE_STEP, DEADLINE_STEP, FlowStop, StepKind};
use meshwork_protocol::job::encoding::phrases::CANNOT_BE_READ_BACK;
use meshwork_protocol::store::flows::mailbox::ChildKind;
use meshwork_protocol::time::micros;

use super::active_step::reach;
use super::state::{flow, now_ms};
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::step_scope::refusal;

/// Checks that the flow can continue with `next`, and returns it as JSON.
pub(crate) fn next_arguments<J: Job>(cx: &JobContext, next: &J) -> Result<Arc<str>, JobError> {
    let refuse = |problem: &str| refusal(cx, format!("the flow cannot continue: {problem}"));
    let arguments =
        UntypedEnqueue::new(J::NAME, next).map_err(|e| refuse(&e.to_string()))?.arguments;
    read_back(next, &arguments)
        .map_err(|e| refuse(&format!("the next job {CANNOT_BE_READ_BACK}{e}")))?;
    let (terms, own) = (&cx.0.job.spec.terms, cx.0.steps.handler.get());
    let problems = [
        (own.is_some_and(|own| *own != J::NAME), "the arguments are those of another job type"),
        (terms.at_most_once, "that needs a second run of the handler; remove at_most_once"),
        (terms.debounce.is_some(), "a newer job could replace it; remove the debounce key"),
    ];
    if let Some((_, problem)) = problems.iter().find(|(applies, _)| *applies) {
        return Err(refuse(problem));
    }
    Ok(arguments)
}

pub(crate) async fn continue_with<T>(cx: &JobContext, arguments: Arc<str>) -> Result<T, JobError> {
    let step = reach(cx, CONTINUE_STEP, StepKind::Continue).await?;
    flow(cx).journal.stop(FlowStop::Continue(arguments));
    step.block().await
}

pub(crate) async fn set_deadline(cx: &JobContext, limit: Duration) -> Result<(), JobError> {
    let step = reach(cx, DEADLINE_STEP, StepKind::Work).await?;
    let deadline_ms = match step.stored() {
        Some(json) => step.replay(json).await?,
        None => {
            let deadline_ms = now_ms(cx).saturating_add(micros(limit) / 1_000);
            step.save(deadline_ms, Vec::new(), ChildKind::default()).await?
        }
    };
    flow(cx).journal.deadline_ms = Some(deadline_ms);
    Ok(())
}

pub(crate) fn until(cx: &JobContext, time: SystemTime) -> Duration {
    let now = SystemTime::UNIX_EPOCH + Duration::from_millis(now_ms(cx));
    time.duration_since(now).unwrap_or_default()
}
