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
use futures_util::future::Abortable;
use meshwork_protocol::dispatch::executor::Input;
use meshwork_protocol::fair::TenantOptionsMap;
use tracing::Instrument;

use crate::jobs::attempt::{
    Leased, Polling, executor_for, run_attempt, span_of, warn_of_long_poll,
};
use crate::jobs::attempt_log::{self, AttemptLog};
use crate::jobs::hooks::{AttemptResult, HookGuard, Hooks};
use crate::jobs::messages::{Answered, Begin, NewHandler};
use crate::jobs::records;
use crate::jobs::runner::Handlers;
use crate::runtime::clock::unix_ms;
use crate::runtime::fair::{FairContext, FairExecutor};
use crate::runtime::identity::Identity;
use crate::runtime::metrics::Metrics;
use crate::runtime::start::node_actor;
use crate::runtime::task::spawn;
use crate::runtime::throttle::Throttle;
use crate::runtime::traces;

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
    pub tenants: Arc<TenantOptionsMap>,
    /// Time that a handler has to return once its job is cancelled.
    pub cancel_grace: Duration,
}

/// The actor that polls job handlers on one thread.
pub struct TenantShard {
    setup: Setup,
    executor: FairExecutor,
    answers: InputBatcher,
    warnings: Rc<Throttle>,
}

impl TenantShard {
    /// Creates an idle shard on the current arbiter. It reports to `TenantExecutor` through
    /// `answered`.
    pub fn new(setup: Setup, answered: Recipient<Answered>) -> Self {
        let executor = executor_for(setup.tenants.clone(), &setup.metrics);
        let answers = InputBatcher { to: Rc::new(answered), pending: Rc::default() };
        Self { setup, executor, answers, warnings: Rc::default() }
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
        self.setup.metrics.record_queue_times(begin.map(queued).collect());
        handlers.into_iter().for_each(|handler| self.begin(handler));
    }
}

impl TenantShard {
    fn begin(&self, handler: NewHandler) {
        let NewHandler { serial, attempt, generation, is_taken, registration, alive } = handler;
        let span = span_of(&attempt);
        let spec = attempt.job.spec.clone();
        let tenant = spec.tenant.clone();
        let (shard, warnings) = (self.setup.shard, self.warnings.clone());
        let answers = self.answers.clone();
        let on_long_poll = move |took: Duration| {
            answers.send(Input::Unblocked { shard });
            warn_of_long_poll(&warnings, &spec, took);
        };
        let hooks = (!self.setup.hooks.is_empty()).then(|| self.setup.hooks.clone());
        // Boxed, because the task is moved several times and most nodes have no hooks.
        let hooks = hooks.map(|hooks| (hooks, Box::new(attempt.clone())));
        let steps = attempt.steps.clone();
        let (metrics, job, waited) =
            (self.setup.metrics.clone(), attempt.job.clone(), attempt.waited);
        let leased = Leased {
            identity: self.setup.identity.clone(),
            generation,
            serial,
            polling: self.setup.polling.clone(),
            on_long_poll,
            inner: Box::pin(run_attempt(
                self.setup.handlers.clone(),
                attempt,
                self.setup.cancel_grace,
            )),
        };
        let (answers, of_attempt) = (self.answers.clone(), span.clone());
        let run = async move {
            // The executor can withdraw the handler until its first poll, because an earlier
            // handler may block this shard.
            if is_taken.swap(true, Ordering::AcqRel) {
                // The executor has withdrawn the handler, which runs elsewhere.
                return;
            }
            // The start counts only now, because a withdrawn attempt may start on another node.
            records::started(&metrics, &job.spec, &leased.identity.node, waited);
            let hooked = hooks.map(|(hooks, attempt)| Box::new(HookGuard::begin(hooks, *attempt)));
            let mut log = AttemptLog::if_enabled();
            let end = attempt_log::CURRENT.scope(log.clone(), leased).await;
            let failed_step = steps.get().and_then(|flow| flow.journal.failed_steps.failed_step());
            // This ends the flow's subscription to the store's hints before its next attempt can
            // begin.
            drop(steps);
            let result = AttemptResult::of(end.as_ref());
            of_attempt.record("outcome", result.name());
            if let Some(error) = result.error() {
                traces::fail(&of_attempt, error);
                if let Some(failed_step) = failed_step {
                    log.get_or_insert_default().push(failed_step.event(unix_ms()));
                }
                if let Some(log) = log.and_then(|it| it.to_json()) {
                    answers.send(Input::Logged { serial, log });
                }
            }
            if let Some(hooked) = hooked {
                hooked.end(result);
            }
            answers.send(match end {
                Some(end) => Input::Returned { serial, end },
                None => Input::LeaseExpired { serial },
            });
        };
        let run = Abortable::new(run.instrument(span), registration);
        // `map` drops the handler before its closure drops `alive`. An async block would reserve
        // memory for `run` twice.
        let spawned = self.executor.spawn(tenant, run.map(|_| drop(alive)));
        debug_assert!(spawned.is_ok(), "it has no bounds");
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
