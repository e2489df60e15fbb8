//! `TenantShard` polls job handlers on one tenant arbiter (a thread).
//!
//! It owns the handlers running on that arbiter, and a [`FairExecutor`] that shares the thread's
//! time among tenants. A handler that panics fails its own attempt, not the shard. If the shard
//! dies, the node stops.
//!
//! It receives [`Begin`] from `TenantExecutor`. It sends [`Answered`] back when an attempt
//! finishes, and when a handler stops blocking the thread. Other threads can read from [`Polling`]
//! which handler is being polled, and since when.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::prelude::*;
use futures_util::FutureExt as _;
use futures_util::future::{Abortable, LocalBoxFuture};
use meshwork_protocol::dispatch::executor::{Input, Serial};
use meshwork_protocol::flow::failed_step::FailedStep;
use meshwork_protocol::id::Generation;
use meshwork_protocol::job::{AttemptEnd, JobSpec};
use tracing::{Instrument, Span};

use crate::jobs::attempt::{
    Leased, Polling, executor_for, run_attempt, span_of, warn_of_long_poll,
};
use crate::jobs::attempt_log::{self, AttemptLog};
use crate::jobs::hooks::{AttemptResult, HookGuard, Hooks};
use crate::jobs::messages::{Answered, Begin, NewHandler};
use crate::jobs::records;
use crate::jobs::runner::{Attempt, Handlers};
use crate::runtime::clock::unix_ms;
use crate::runtime::fair::{FairContext, FairExecutor};
use crate::runtime::identity::Identity;
use crate::runtime::metrics::Metrics;
use crate::runtime::start::node_actor;
use crate::runtime::task::spawn;
use crate::runtime::throttle::Throttle;
use crate::runtime::traces;
use crate::runtime::weights::TenantWeights;

/// The dependencies and settings of a shard.
pub struct Setup {
    /// The shard's index.
    pub shard: usize,
    /// This node's identity.
    pub identity: Arc<Identity>,
    /// This node's metrics.
    pub metrics: Arc<Metrics>,
    /// The record of the shard's current poll.
    pub polling: Arc<Polling>,
    /// The registered handlers.
    pub handlers: Arc<Handlers>,
    /// The hooks that are called around each attempt.
    pub hooks: Hooks,
    /// The weights of tenants.
    pub weights: Arc<TenantWeights>,
    /// Time that a handler has to return once its job is cancelled.
    pub cancel_grace: Duration,
}

/// The actor that polls job handlers on one thread.
pub struct TenantShard {
    executor: FairExecutor,
    attempts: Rc<Attempts>,
}

/// What the attempts of a shard have in common.
struct Attempts {
    setup: Setup,
    answers: InputBatcher,
    warnings: Throttle,
}

impl TenantShard {
    /// Creates an idle shard on the current arbiter. It reports to `TenantExecutor` through
    /// `answered`.
    pub fn new(setup: Setup, answered: Recipient<Answered>) -> Self {
        let executor = executor_for(setup.weights.clone(), &setup.metrics);
        let answers = InputBatcher { to: Rc::new(answered), pending: Rc::default() };
        let attempts = Rc::new(Attempts { setup, answers, warnings: Throttle::default() });
        Self { executor, attempts }
    }
}

node_actor!(TenantShard);

impl Actor for TenantShard {
    type Context = FairContext<Self>;
}

impl Handler<Begin> for TenantShard {
    type Result = ();

    fn handle(&mut self, Begin(handlers): Begin, _: &mut Self::Context) {
        let queued = |handler: &NewHandler| {
            (handler.attempt.job.spec.tenant.clone(), handler.attempt.in_deque)
        };
        // Skip the handlers that the executor has withdrawn from this shard, since they start
        // elsewhere.
        let begin = handlers.iter().filter(|handler| !handler.is_taken.load(Ordering::Acquire));
        self.attempts.setup.metrics.record_queue_times(begin.map(queued).collect());
        handlers.into_iter().for_each(|handler| self.begin(handler));
    }
}

impl TenantShard {
    fn begin(&self, handler: NewHandler) {
        let NewHandler { serial, attempt, generation, is_taken, registration, alive } = handler;
        let (span, tenant) = (span_of(&attempt), attempt.job.spec.tenant.clone());
        let (attempts, of_attempt) = (self.attempts.clone(), span.clone());
        let run = async move {
            // The executor can withdraw the handler until its first poll, because an earlier
            // handler may block this shard. It then runs elsewhere.
            if !is_taken.swap(true, Ordering::AcqRel) {
                attempts.execute(serial, generation, attempt, &of_attempt).await;
            }
        };
        let run = Abortable::new(run.instrument(span), registration);
        // `map` drops the handler before its closure drops `alive`. An async block would reserve
        // memory for `run` twice.
        let spawned = self.executor.spawn(tenant, run.map(|_| drop(alive)));
        debug_assert!(spawned.is_ok(), "it has no bounds");
    }
}

impl Attempts {
    /// The life of an attempt, from its committed start until `TenantExecutor` gets the outcome to
    /// commit.
    async fn execute(&self, serial: Serial, generation: Generation, attempt: Attempt, span: &Span) {
        let Setup { identity, metrics, handlers, hooks, cancel_grace, .. } = &self.setup;
        let (job, steps) = (attempt.job.clone(), attempt.steps.clone());
        records::started(metrics, &job.spec, &identity.node, attempt.waited);
        // Boxed, because most nodes have no hooks.
        let hooks =
            (!hooks.is_empty()).then(|| Box::new(HookGuard::begin(hooks.clone(), attempt.clone())));
        let log = AttemptLog::if_enabled();

        let run = Box::pin(run_attempt(handlers.clone(), attempt, *cancel_grace));
        let run = self.while_leased(serial, generation, &job.spec, run);
        let end = attempt_log::CURRENT.scope(log.clone(), run).await;

        let failed_step = steps.get().and_then(|flow| flow.journal.failed_steps.failed_step());
        // This ends the flow's subscription to the store's hints before its next attempt can begin.
        drop(steps);
        let result = AttemptResult::of(end.as_ref());
        span.record("outcome", result.name());
        if let Some(error) = result.error() {
            traces::fail(span, error);
            self.send_log(serial, log, failed_step);
        }
        if let Some(hooks) = hooks {
            hooks.end(result);
        }
        self.answers.send(match end {
            Some(end) => Input::Returned { serial, end },
            None => Input::LeaseExpired { serial },
        });
    }

    /// Polls `inner` only while the node has its lease, and reports a poll that blocked the thread.
    fn while_leased<'a>(
        &'a self,
        serial: Serial,
        generation: Generation,
        job: &'a JobSpec,
        inner: LocalBoxFuture<'static, AttemptEnd>,
    ) -> impl Future<Output = Option<AttemptEnd>> + 'a {
        let on_long_poll = move |took: Duration| {
            self.answers.send(Input::Unblocked { shard: self.setup.shard });
            warn_of_long_poll(&self.warnings, job, took);
        };
        let (identity, polling) = (self.setup.identity.clone(), self.setup.polling.clone());
        Leased { identity, generation, serial, polling, on_long_poll, inner }
    }

    /// Sends the log of a failed attempt, which is stored with its error.
    fn send_log(&self, serial: Serial, mut log: Option<AttemptLog>, step: Option<FailedStep>) {
        if let Some(step) = step {
            log.get_or_insert_default().push(step.event(unix_ms()));
        }
        if let Some(log) = log.and_then(|it| it.to_json()) {
            self.answers.send(Input::Logged { serial, log });
        }
    }
}

/// Batches the inputs for `TenantExecutor` from one time slice, because each message may wake the
/// executor's thread.
#[derive(Clone)]
struct InputBatcher {
    to: Rc<Recipient<Answered>>,
    pending: Rc<RefCell<Vec<Input>>>,
}

impl InputBatcher {
    fn send(&self, input: Input) {
        self.pending.borrow_mut().push(input);
        if self.pending.borrow().len() == 1 {
            let it = self.clone();
            // This task runs after the handlers' time slice.
            spawn(async move { it.to.do_send(Answered(it.pending.take())) });
        }
    }
}
