//! Runs one message on the record of its actor.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use meshwork_actors::jobs::runner::{Attempt, Runner};
use meshwork_actors::request::enqueue::Job;
use meshwork_actors::runtime::guard::guarded;
use meshwork_protocol::durable::{Handled, Record, timer_origin};
use meshwork_protocol::job::{AttemptEnd, JobSpec, RetryPolicy};
use meshwork_protocol::store::limits::{STATE_BYTES_MAX, UNREADABLE_STATE_DELAY};

use super::actor::{DurableActor, DurableContext, Handles, decode};
use crate::handler::effects::EFFECTS;
use crate::handler::options::JobOptions;
use crate::handler::{JobContext, arguments, end_of};

pub(crate) struct MessageRunner<A, M>(
    pub(crate) JobOptions,
    pub(crate) PhantomData<fn() -> (A, M)>,
);

impl<A: Handles<M>, M: Job> Runner for MessageRunner<A, M> {
    fn run(&self, attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        Box::pin(async { handle::<A, M>(attempt).await.unwrap_or_else(|end| end) })
    }

    fn timeout(&self, job: &JobSpec) -> Option<Duration> {
        self.0.limit(job)
    }

    fn retry_policy(&self) -> RetryPolicy {
        self.0.retry_policy()
    }

    fn backoff(&self, attempt: u32) -> Option<Duration> {
        self.0.own_backoff(attempt)
    }
}

async fn handle<A: Handles<M>, M: Job>(attempt: Attempt) -> Result<AttemptEnd, AttemptEnd> {
    let spec = attempt.job.spec.clone();
    let address = spec.terms.serial.as_deref().unwrap_or_default();
    let stored = EFFECTS.with(|it| it.borrow().record.clone());
    let load = || {
        let Some(json) = &stored else { return Ok(Default::default()) };
        let record: Record = serde_json::from_str(json).map_err(|e| e.to_string())?;
        Ok((decode::<A>(&record)?, record.timers))
    };
    let (mut actor, mut timers) = guarded(load).flatten().map_err(|error| AttemptEnd::NotStarted {
        error: format!("the state of `{address}` cannot be read, so its messages wait for a node that can: {error}"),
        delay: UNREADABLE_STATE_DELAY,
    })?;
    if spec.origin == timer_origin() && timers.extract_if(.., |_, id| *id == spec.id).count() == 0 {
        return Ok(AttemptEnd::Succeeded("null".into()));
    }
    let message = arguments::<M>(&attempt)?;
    let (job, key) = (JobContext(attempt), address[A::NAME.len() + 1..].into());
    let mut cx = DurableContext {
        job,
        key,
        timers,
        sent: Vec::new(),
        is_deleted: false,
        actor: PhantomData,
    };
    let end = end_of::<M>(actor.handle(message, &mut cx).await);
    if let AttemptEnd::Succeeded(result) = &end {
        let record = (!cx.is_deleted).then(|| encode(&actor, &mut cx)).transpose();
        let record = record
            .map_err(|e| AttemptEnd::Permanent(format!("the new state of `{address}` {e}")))?;
        EFFECTS.with(|it| it.replace(Handled { result: result.clone(), record, jobs: cx.sent }));
    }
    Ok(end)
}

/// Returns a record that the next message is sure to be able to read.
fn encode<A: DurableActor>(actor: &A, cx: &mut DurableContext<A>) -> Result<Arc<str>, String> {
    let not_json = |e: serde_json::Error| format!("cannot be written as JSON and read back: {e}");
    let state = serde_json::value::to_raw_value(actor).map_err(not_json)?;
    let bytes = state.get().len();
    if bytes > STATE_BYTES_MAX {
        return Err(format!(
            "has {bytes} bytes as JSON, at most {STATE_BYTES_MAX} are allowed; split the actor"
        ));
    }
    serde_json::from_str::<A>(state.get()).map_err(not_json)?;
    let record = Record { format: A::FORMAT, state, timers: std::mem::take(&mut cx.timers) };
    serde_json::to_string(&record).map(Into::into).map_err(not_json)
}
