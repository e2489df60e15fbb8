//! Runs the steps of a flow beside its handler, and delivers their results one at a time.
//!
//! After each result, the handler gets a *turn*: it is polled until it makes no more progress. The
//! handler's state therefore depends only on the order of results, which the journal stores. If the
//! handler drops a step in such a turn, every replay drops that step in the same turn.

use std::cell::RefCell;
use std::future::{pending, poll_fn};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use indexmap::IndexMap;
use meshwork_actors::jobs::attempt::timed;
use meshwork_actors::runtime::guard::Guarded;
use meshwork_protocol::flow::bounds::DROPPED_TRY_GRACE;
use meshwork_protocol::flow::{Fault, FlowStop, StepError};
use meshwork_protocol::job::encoding::FatalMistake;
use tokio::task::coop::unconstrained;

use super::requests::{AnyResult, REQUESTS, Request, Requests, Role, erase, restore};
use super::supervisor::supervise;
use super::tasks::Tasks;
use super::tries::StepDefaults;
use crate::flows::engine::flag_waker::FlagWaker;
use crate::flows::engine::state;
use crate::flows::engine::state::{flow, store_notes};
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::polling;

/// The maximum number of consecutive polls of a handler that keeps waking itself. Beyond it, the
/// handler is assumed to be in a busy loop.
const TURN_POLLS_MAX: usize = 1_024;

type Handler<T> = LocalBoxFuture<'static, Result<T, JobError>>;

/// Returns a future that runs a flow's handler together with its steps, until the handler returns or
/// the flow is suspended or stopped.
pub(crate) fn drive<T: 'static>(cx: &JobContext, handler: Handler<T>) -> Handler<T> {
    Box::pin(supervise(cx.clone(), run(cx.clone(), Box::pin(handler.map(erase)))).map(restore))
}

fn run(
    cx: JobContext,
    handler: LocalBoxFuture<'static, AnyResult>,
) -> LocalBoxFuture<'static, AnyResult> {
    Box::pin(async move {
        let mut engine = Engine::new(&cx, handler);
        engine.turn(Cause::Journal);
        poll_fn(|task| engine.poll(task)).await;
        // If the handler succeeded, store the journal's pending notes here. `conclude` stores them
        // only for attempts that did not succeed.
        let has_notes =
            matches!(engine.returned, Some(Ok(_))) && flow(&cx).journal.lasting_notes() > 0;
        if has_notes && let Err(error) = store_notes(&cx).await {
            let error = format!("failed to store the flow's last steps: {error}");
            flow(&cx).journal.stop(FlowStop::Fault(Fault::Store, error));
        }
        let flow = &mut *flow(&cx);
        match engine.returned.take().filter(|_| !flow.journal.stop_for_replay()) {
            Some(returned) => returned.map_err(JobError::of_flow),
            None => Err(state::stop(flow)),
        }
    })
}

/// The reason why the engine polls the handler.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The handler is starting, or a step's result is ready for it.
    Journal,
    /// Something other than a step has woken the handler, such as a timer. A replay would not
    /// repeat this event.
    Outside,
}

struct Engine<'a> {
    cx: &'a JobContext,
    /// `None` once the handler has returned, or a fault has stopped the flow.
    handler: Option<Guarded<LocalBoxFuture<'static, AnyResult>>>,
    returned: Option<AnyResult>,
    flag: Arc<FlagWaker>,
    requests: Rc<RefCell<Requests>>,
    /// The requested steps that have not started.
    queued: Vec<Request>,
    tasks: Tasks,
    /// The steps that the handler has dropped, but that are still finishing a try or a store write.
    /// Queued steps wait until this is empty.
    finishing: IndexMap<Arc<str>, Role>,
    /// The steps that the handler dropped after an outside event, such as a timeout, and a timer
    /// for the grace period in which they can finish.
    grace: Option<(Vec<Arc<str>>, LocalBoxFuture<'static, ()>)>,
    /// A timer that runs while the handler is pending without any running step. If it fires, the
    /// flow halts.
    stall: Option<LocalBoxFuture<'static, ()>>,
    /// The write that `poll_flush` has in progress. `flushed` is the value of `lasting_notes` when
    /// that write began.
    flush: Option<LocalBoxFuture<'a, ()>>,
    flushed: usize,
}

impl<'a> Engine<'a> {
    fn new(cx: &'a JobContext, handler: LocalBoxFuture<'static, AnyResult>) -> Self {
        let requests = Rc::<RefCell<Requests>>::default();
        // Disable tokio's cooperative budget. A forced yield would interrupt the handler's turn,
        // and the following wake-up would be mistaken for an outside event.
        let handler = unconstrained(handler);
        Self {
            cx,
            handler: Some(Guarded::new(REQUESTS.scope(requests.clone(), handler).boxed_local())),
            returned: None,
            flag: FlagWaker::new(),
            requests,
            queued: Vec::new(),
            tasks: Tasks::default(),
            finishing: IndexMap::new(),
            grace: None,
            stall: None,
            flush: None,
            flushed: 0,
        }
    }

    /// Returns `Ready` once the handler has returned or was dropped, and no step is running.
    fn poll(&mut self, task: &mut Context<'_>) -> Poll<()> {
        if polling::is_probe() {
            self.probe();
        }
        self.tasks.begin_round(task.waker());
        loop {
            // Handle an outside wake-up before delivering a result. If the handler drops a step
            // because of that wake-up, the drop must not be attributed to the result.
            if self.flag.is_woken() {
                self.turn(Cause::Outside);
            }
            self.start_queued();
            let Some((name, polled)) = self.tasks.poll_next() else { break };
            self.check_faults();
            if let Some(role) = self.finishing.swap_remove(&name) {
                self.abandon(name, role);
            } else if let Poll::Ready(result) = polled {
                self.deliver(name, result);
            }
        }
        self.poll_timers(task);
        if self.handler.is_none() {
            return if self.tasks.is_empty() { Poll::Ready(()) } else { Poll::Pending };
        }
        self.poll_flush(task);
        if self.flag.poll_woken(task).is_ready() {
            task.waker().wake_by_ref();
        }
        Poll::Pending
    }

    fn start_queued(&mut self) {
        if !self.finishing.is_empty() {
            return;
        }
        let is_last = self.tasks.is_empty() && self.queued.len() == 1;
        for it in self.queued.extract_if(.., |it| is_last || it.role != Role::Continue) {
            self.tasks.insert(it.name, it.future);
            self.stall = None;
        }
    }

    fn deliver(&mut self, name: Arc<str>, result: AnyResult) {
        self.requests.borrow_mut().finish(name, result);
        self.flag.forget_listener();
        self.offer_next();
        self.turn(Cause::Journal);
    }

    /// Lets the handler take the oldest result that it awaits. Returns `false` if there is none.
    fn offer_next(&self) -> bool {
        let Some(waker) = self.requests.borrow_mut().offer_next() else { return false };
        waker.wake();
        true
    }

    /// Polls the handler until it stops waking itself.
    fn settle(&mut self) {
        for _ in 0..TURN_POLLS_MAX {
            self.flag.reset();
            self.poll_handler(&self.flag.clone().into());
            if !self.flag.is_woken() {
                break;
            }
        }
    }

    /// Polls the handler until it makes no more progress. Then queues the steps that the handler
    /// has requested, and abandons those that it has dropped.
    fn turn(&mut self, cause: Cause) {
        self.settle();
        while self.offer_next() {
            self.settle();
        }
        self.check_faults();
        let mut dropped = std::mem::take(&mut self.requests.borrow_mut().dropped);
        if let (Cause::Outside, Some((name, _))) = (cause, dropped.first()) {
            flow(self.cx).journal.failed_steps.blame(name);
            self.halt(StepError::Dropped(name.to_string()).to_string());
            self.grace =
                Some((dropped.into_iter().map(|it| it.0).collect(), timer(DROPPED_TRY_GRACE)));
            return;
        }
        {
            let Requests { open, new, is_continuing, .. } = &mut *self.requests.borrow_mut();
            self.queued.append(new);
            let has_returned = self.handler.is_none();
            if has_returned || *is_continuing {
                let ended = open
                    .extract_if(.., |_, it| has_returned || it.role == Role::Wait)
                    .collect::<Vec<_>>();
                dropped.extend(ended.into_iter().map(|(name, it)| (name, it.role)));
            }
        }
        for (name, role) in dropped {
            self.abandon(name, role);
        }
        if self.handler.is_none() {
            self.wind_down();
        }
    }

    fn poll_handler(&mut self, waker: &Waker) {
        let Some(handler) = &mut self.handler else { return };
        match handler.poll_unpin(&mut Context::from_waker(waker)) {
            Poll::Ready(Ok(returned)) => (self.handler, self.returned) = (None, Some(returned)),
            Poll::Ready(Err(panic)) => self.halt(FatalMistake::panic(&panic)),
            Poll::Pending => {}
        }
    }

    /// Checks whether the handler awaits anything other than its steps, and records the answer for
    /// the supervisor.
    ///
    /// A pending future keeps a clone of the waker that it was last polled with. This method
    /// therefore polls the handler with a new waker, and counts that waker's clones.
    /// `FuturesUnordered` keeps one clone for all its futures, and drops the clone when one of
    /// those futures is woken.
    fn probe(&mut self) {
        let probe = self.flag.relay();
        self.poll_handler(&probe.clone().into());
        let steps = self
            .requests
            .borrow_mut()
            .open
            .values_mut()
            .filter_map(|it| it.waker.take_if(|waker| !self.flag.is(waker)))
            .collect();
        let found = probe.outside_awaits(steps);
        flow(self.cx).outside_awaits = Some(found);
        polling::scope(false, || self.turn(Cause::Outside));
    }

    /// Ends a step that the handler no longer awaits, unless it has to finish a try or a write first.
    fn abandon(&mut self, name: Arc<str>, role: Role) {
        let owes_try = flow(self.cx).journal.owes_try(&name);
        for it in self.queued.extract_if(.., |it| it.name == name).filter(|_| owes_try) {
            self.tasks.insert(it.name, it.future);
        }
        if (owes_try && self.tasks.contains(&name))
            || flow(self.cx).journal.branches.is_working(&name)
        {
            self.finishing.entry(name).or_insert(role);
            return;
        }
        self.tasks.remove(&name);
        let journal = &mut flow(self.cx).journal;
        if !journal.has_fault() {
            journal.abandon(&name);
            if matches!(role, Role::Wait | Role::Reply) {
                journal.withdraw(&name);
            }
        }
    }

    fn halt(&mut self, mistake: String) {
        flow(self.cx).journal.stop(FlowStop::Fault(Fault::Mistake, mistake));
        self.wind_down();
    }

    fn check_faults(&mut self) {
        if self.handler.is_some() && flow(self.cx).journal.has_fault() {
            self.wind_down();
        }
    }

    /// Drops the handler, and every step that is not in a try or a write. Sleeps and waits stay
    /// stored, so that the flow can resume after a fault.
    fn wind_down(&mut self) {
        self.handler = None;
        self.queued.clear();
        drop(self.requests.take());
        for name in self.tasks.names() {
            self.abandon(name, Role::Work);
        }
    }

    fn poll_timers(&mut self, task: &mut Context<'_>) {
        if let Some((names, _)) = self.grace.take_if(|(_, end)| end.poll_unpin(task).is_ready()) {
            names.iter().for_each(|name| self.tasks.remove(name));
        }
        if self.handler.is_some()
            && self.tasks.is_empty()
            && let Some(limit) = StepDefaults::of(self.cx).0.limit(&self.cx.0.job.spec)
            && self.stall.get_or_insert_with(|| timer(limit)).poll_unpin(task).is_ready()
        {
            self.halt(format!(
                "the handler has awaited something outside its steps for {limit:?}; await it in a step"
            ));
        }
    }

    /// Stores the steps' final failures and the withdrawals of dropped waits, without waiting for
    /// the next step to store them.
    ///
    /// The write is delayed while a dropped step is finishing its try. If the node crashed during
    /// that try, the replay would see the stored failure and drop the step before it could finish.
    fn poll_flush(&mut self, task: &mut Context<'_>) {
        let lasting = flow(self.cx).journal.lasting_notes();
        if self.finishing.is_empty() && std::mem::replace(&mut self.flushed, lasting) < lasting {
            // Ignore a write error here. It is reported when the next step begins.
            self.flush = Some(Box::pin(store_notes(self.cx).map(drop)));
        }
        drop(self.flush.take_if(|flush| flush.poll_unpin(task).is_ready()));
    }
}

fn timer(length: Duration) -> LocalBoxFuture<'static, ()> {
    Box::pin(timed(Some(length), pending()).map(drop))
}
