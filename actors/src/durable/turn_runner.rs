//! Runs the handlers of a [`Turn`], each as an attempt with its hooks, middleware, timeout and span.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::timeout;
use indexmap::IndexMap;
use meshwork_protocol::dispatch::executor::ChunkPosition;
use meshwork_protocol::durable::bounds::FOLLOWER_TIME_MAX;
use meshwork_protocol::durable::{
    Action, Codec, Decoded, MessageFailure, Turn, TurnData, TurnOutcome, TurnTask, type_of,
};
use meshwork_protocol::id::NodeId;
use meshwork_protocol::job::{AttemptEnd, ClaimedJob};
use meshwork_protocol::store::actors::turns::MessageOutcome;
use tokio::sync::watch;
use tracing::Instrument;

use crate::jobs::attempt::{run_attempt, span_of};
use crate::jobs::attempt_log::{self, AttemptLog};
use crate::jobs::hooks::{AttemptResult, Hooks, hooked};
use crate::jobs::runner::{Attempt, Extensions, Handlers};
use crate::runtime::clock::Clock;
use crate::runtime::traces;

tokio::task_local! {
    /// The actor whose message the current task handles. It is task-local so that it reaches the
    /// handler without passing through the middleware.
    pub static TURN_DATA: RefCell<TurnData>;
}

/// The codec of each durable actor type of a node, by type name.
pub type Codecs = IndexMap<Arc<str>, Arc<dyn Codec>>;

/// The codecs, handlers and settings needed to run turns.
#[derive(Clone)]
pub struct TurnRunner {
    /// The node id that handlers see.
    pub node: NodeId,
    /// The codec of each actor type.
    pub codecs: Arc<Codecs>,
    /// All handlers of the node, including those of the actors' messages.
    pub handlers: Arc<Handlers>,
    /// The hooks of each attempt.
    pub hooks: Hooks,
    /// The values that handlers share.
    pub extensions: Extensions,
    /// The time that a handler has to return once its message is cancelled.
    pub cancel_grace: Duration,
}

impl TurnRunner {
    /// Runs a turn, and returns its outcome and the actor to cache. `cancelled` applies only to the
    /// first message.
    pub async fn run(
        &self,
        task: TurnTask,
        cached: Option<Decoded>,
        cancelled: watch::Receiver<bool>,
    ) -> (TurnOutcome, Option<Decoded>) {
        let codec = self.codecs[type_of(&task.key.key)].clone();
        let mut action = Turn::begin(Clock.now(), task, codec, cached);
        loop {
            let (turn, data) = match action {
                Action::Handle(turn, data) => (turn, data),
                Action::End(ran, actor) => return (ran, actor),
            };
            let (job, is_first) = turn.message();
            let (end, data) = TURN_DATA
                .scope(data.into(), async {
                    let end = if is_first {
                        self.attempt(job, cancelled.clone()).await
                    } else {
                        let attempt =
                            timeout(FOLLOWER_TIME_MAX, self.attempt(job, watch::channel(false).1));
                        attempt.await.unwrap_or_else(|_| Err(AttemptEnd::Cancelled.into()))
                    };
                    (end, TURN_DATA.with(RefCell::take))
                })
                .await;
            tokio::task::consume_budget().await;
            action = turn.handled(Clock.now(), end, data);
        }
    }

    async fn attempt(
        &self,
        job: &Arc<ClaimedJob>,
        cancelled: watch::Receiver<bool>,
    ) -> Result<MessageOutcome, MessageFailure> {
        let attempt = Attempt {
            job: job.clone(),
            node: self.node.clone(),
            stolen: false,
            in_deque: Duration::ZERO,
            waited: job.due_for,
            extensions: self.extensions.clone(),
            cancelled,
            steps: Arc::default(),
            chunk_position: Some(ChunkPosition { chunk: job.claim(), nth: 0, len: 1 }),
        };
        let (span, log, since) = (span_of(&attempt), AttemptLog::if_enabled(), Clock.now());
        let run = Box::pin(run_attempt(self.handlers.clone(), attempt.clone(), self.cancel_grace));
        let run = hooked(&self.hooks, attempt, attempt_log::CURRENT.scope(log.clone(), run));
        let end = run.instrument(span.clone()).await;
        let (result, ran) = (AttemptResult::of(Some(&end)), Clock.now().saturating_since(since));
        span.record("outcome", result.name());
        let log = result.error().and_then(|error| {
            traces::fail(&span, error);
            log?.to_json()
        });
        match end {
            AttemptEnd::Succeeded(result) => Ok(MessageOutcome { result, ran }),
            end => Err(MessageFailure { end, ran, log }),
        }
    }
}
