//! Runs one message on the state of its actor.

use std::cell::RefCell;
use std::marker::PhantomData;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use meshwork_actors::durable::turn_runner::TURN_DATA;
use meshwork_actors::jobs::runner::{Attempt, HandlerRunner};
use meshwork_actors::request::enqueue::EnqueueError;
use meshwork_actors::request::enqueue::Job;
use meshwork_protocol::durable::TurnData;
use meshwork_protocol::job::{AttemptEnd, HandlerRetries, JobSpec};

use super::actor::{DurableContext, Handles};
use super::codec::{erase, recover};
use crate::handlers::context::{JobContext, arguments, checked_end_of};
use crate::handlers::error::JobError;
use crate::handlers::options::JobOptions;
use meshwork_protocol::durable::stall::wait_for_reader;

pub(crate) struct MessageRunner<A, M>(
    pub(crate) JobOptions,
    pub(crate) PhantomData<fn() -> (A, M)>,
);

impl<A: Handles<M>, M: Job> HandlerRunner for MessageRunner<A, M> {
    fn run(&self, attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        Box::pin(async { handle::<A, M>(attempt).await.unwrap_or_else(|end| end) })
    }

    fn timeout(&self, job: &JobSpec) -> Option<Duration> {
        self.0.limit(job)
    }

    fn retries(&self) -> HandlerRetries {
        self.0.retries()
    }

    fn backoff(&self, attempt: u32) -> Option<Duration> {
        self.0.own_backoff(attempt)
    }
}

async fn handle<A: Handles<M>, M: Job>(attempt: Attempt) -> Result<AttemptEnd, AttemptEnd> {
    let message = arguments::<M>(&attempt).map_err(wait_for_reader)?;
    let data = TURN_DATA.with(RefCell::take);
    let mut actor = recover::<A>(data.state).expect("the host runs it with its actor");
    let mut cx = DurableContext::new(JobContext(attempt), data.timers, data.jobs);
    let mut returned = actor.handle(message, &mut cx).await;
    if returned.is_ok()
        && !cx.chosen_ids.is_empty()
        && let Ok(node) = cx.job().placer()
        && let Err(error) = cx.chosen_ids.check(&node.identities).await
    {
        let is_taken = matches!(error, EnqueueError::IdTaken(_));
        returned = Err(if is_taken { JobError::permanent(error) } else { JobError::retry(error) });
    }
    let end = checked_end_of::<M>(cx.job(), returned);
    let DurableContext { timers, jobs, signals, is_deleted, .. } = cx;
    TURN_DATA.with(|it| {
        it.replace(TurnData { state: Some(erase(actor)), timers, jobs, signals, is_deleted })
    });
    Ok(end)
}
