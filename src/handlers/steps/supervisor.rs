//! Polls a handler, lets its steps proceed in replay order, and drops the handler when the flow is
//! suspended or stopped.
//!
//! A step that cannot proceed stays pending instead of returning an error, which the handler could
//! ignore.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use actix_rt::time::timeout;
use futures_util::future::maybe_done;
use meshwork_actors::jobs::messages::SlotsHandle;
use meshwork_actors::runtime::throttle::Throttle;
use meshwork_protocol::flow::bounds::{HIDDEN_GRACE, RESIDENCY};
use meshwork_protocol::flow::{BranchAction, Idle, OutsideAwaits, ResidencyPlan};
use meshwork_protocol::time::Instant;

use super::flag_waker::FlagWaker;
use super::scope::StepScope;
use super::state::{self, flow, is_under_test, store_now, verdict};
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::polling;
use crate::handlers::progress::ProgressBoard;

/// The number of consecutive self-wakes after which a handler is assumed to be in a busy loop.
/// Until then, a self-wake may mean that it has not polled all its branches yet.
const YIELDS_MAX: usize = 1_024;

/// Polls a handler until it returns, is suspended or is stopped.
pub(crate) async fn supervise<T>(
    cx: JobContext,
    handler: impl Future<Output = Result<T, JobError>> + Unpin,
) -> Result<T, JobError> {
    let returned = {
        let mut handler = pin!(maybe_done(StepScope::of_handler(&cx).enter(handler)));
        let is_flow = poll_fn(|task| match polling::scope(false, || handler.as_mut().poll(task)) {
            Poll::Ready(()) => Poll::Ready(false),
            Poll::Pending if cx.0.steps.get().is_some() => Poll::Ready(true),
            Poll::Pending => Poll::Pending,
        });
        if is_flow.await {
            Box::pin(
                Supervisor { cx: &cx, handler: handler.as_mut(), flag: FlagWaker::new() }.run(),
            )
            .await;
        }
        handler.take_output()
    };
    let returned = match overrule(&cx, returned.as_ref().and_then(|it| it.as_ref().err())) {
        Some(error) => Err(error),
        None => returned.expect("a handler is dropped only for a reason"),
    };
    // Flush the output now, because committing a transaction or starting a new run ends the job's
    // claim before the attempt returns.
    if let Some(output) = cx.0.steps.output.get() {
        Box::pin(output.finish(returned.is_ok())).await;
    }
    // Flush the progress now, because the store accepts it only while the job is running.
    if returned.as_ref().is_err_and(|it| it.is_snooze() || state::is_declared(&cx))
        && let Some(board) = cx.0.extensions.get::<ProgressBoard>()
    {
        Box::pin(board.flush(cx.0.job.claim())).await;
    }
    returned
}

/// Notes the origin of the handler's error. Returns an error that overrides the handler's return
/// value, if the flow was stopped or suspended.
fn overrule(cx: &JobContext, error: Option<&JobError>) -> Option<JobError> {
    let mut flow = cx.0.steps.get()?;
    flow.origin = error.map(JobError::origin).unwrap_or_default();
    if flow.verdict.is_none() {
        flow.journal.check_replay(false);
    }
    flow.journal.check_exact_replay();
    if flow.journal.has_fault() {
        flow.verdict = None;
        return Some(state::stop(&mut flow));
    }
    JobError::of_end(flow.verdict.as_ref()?)
}

struct Supervisor<'a> {
    cx: &'a JobContext,
    handler: Pin<&'a mut dyn Future<Output = ()>>,
    flag: Arc<FlagWaker>,
}

impl Supervisor<'_> {
    /// Runs until the handler has returned or has to be dropped.
    async fn run(mut self) {
        let cx = self.cx;
        flow(cx).supervisor = Some(self.flag.clone().into());
        while let Some(next) = self.settle().await {
            match next {
                BranchAction::Stop => return drop(state::stop(&mut flow(cx))),
                BranchAction::Idle => {
                    if self.idle().await.is_none() {
                        return;
                    }
                }
                _ => _ = self.wait(None, true).await,
            }
        }
    }

    /// Polls the handler until no more of its waiting steps can proceed. Returns `None` if the
    /// attempt is over.
    async fn settle(&mut self) -> Option<BranchAction> {
        let mut yields = 0;
        loop {
            self.poll(&self.flag.clone(), false)?;
            yields += 1;
            if !self.flag.is_woken() || yields >= YIELDS_MAX {
                let now = flow(self.cx).now();
                let next = flow(self.cx).journal.branches.advance(now);
                match next {
                    BranchAction::Release(steps) => self.wake(&steps),
                    BranchAction::ReadEventTimes(question) => {
                        state::read_events(self.cx, question).await;
                    }
                    next => return Some(next),
                }
                yields = 0;
            }
            FlagWaker::yield_now().await;
        }
    }

    /// Polls the handler once. Returns `None` if the attempt is over.
    fn poll(&mut self, flag: &Arc<FlagWaker>, is_probe: bool) -> Option<()> {
        // A step in another task may have ended the attempt.
        if verdict(self.cx).is_some() {
            return None;
        }
        flag.reset();
        let waker = Waker::from(flag.clone());
        let poll = || self.handler.as_mut().poll(&mut Context::from_waker(&waker));
        polling::scope(is_probe, poll).is_pending().then_some(())
    }

    fn wake(&self, steps: &[Arc<str>]) {
        for step in steps {
            let waker = flow(self.cx).parked.remove(step);
            waker.into_iter().for_each(Waker::wake);
        }
    }

    /// Finds out whether the handler awaits anything but its sleeps and waits.
    ///
    /// A pending future keeps a clone of the waker that it was last polled with. This method
    /// therefore polls the handler with a new waker, and counts that waker's clones.
    /// `FuturesUnordered` keeps one clone for all its futures, and drops the clone when one of
    /// those futures is woken.
    fn probe(&mut self) -> Option<OutsideAwaits> {
        let probe = self.flag.relay();
        self.poll(&probe, true)?;
        if let Some(found) = flow(self.cx).outside_awaits.take() {
            return Some(found);
        }
        let parked = std::mem::take(&mut flow(self.cx).parked);
        Some(probe.outside_awaits(parked.into_values().collect()))
    }

    /// Keeps an idle flow in memory while that is useful, and then suspends it. Returns `None` if
    /// the attempt is over.
    async fn idle(&mut self) -> Option<()> {
        let cx = self.cx;
        let moves = flow(cx).journal.branches.moves();
        let outside_awaits = self.probe()?;
        // Polling again also restores the parked steps' wakers, which the probe has taken.
        if self.settle().await? != BranchAction::Idle || flow(cx).journal.branches.moves() != moves
        {
            return Some(());
        }
        let (idle, mut stay) = {
            let (flow, is_stopping) = (flow(cx), cx.is_cancelled() || cx.is_shutting_down());
            let (limit, has_hints) = (cx.0.steps.limit(), flow.hints.is_some());
            let idle = Idle { outside_awaits, limit, is_stopping, has_hints };
            (idle, flow.journal.branches.stay(flow.now(), idle))
        };
        if let Some(stay) =
            stay.as_mut().filter(|_| outside_awaits == OutsideAwaits::Hidden && is_under_test(cx))
        {
            stay.timeout = stay.timeout.saturating_sub(HIDDEN_GRACE - RESIDENCY);
        }
        let goes_on = match stay.filter(|it| !it.timeout.is_zero()) {
            Some(stay) => self.linger(stay).await,
            None => self.poll_postponed(),
        };
        if goes_on {
            return Some(());
        }
        self.suspend(idle);
        None
    }

    /// Waits for an event, if possible without a slot. Returns `true` if the handler can be polled.
    async fn linger(&self, stay: ResidencyPlan) -> bool {
        let (claim, event) = (self.cx.0.job.claim(), self.wait(Some(stay.timeout), stay.polls));
        match self.slots().zip(stay.slot_timeout) {
            Some((slots, limit)) if slots.release(claim).await => {
                event.await && timeout(limit, slots.acquire(claim)).await == Ok(true)
            }
            _ => (stay.may_keep_slot && event.await) || self.poll_postponed(),
        }
    }

    /// Wakes the waits that have postponed their first check of the store. Returns `true` if any
    /// was woken, in which case the handler must be polled.
    fn poll_postponed(&self) -> bool {
        let woken = {
            let flow = &mut *flow(self.cx);
            let (now, hints) = (flow.now(), flow.polls.take_postponed());
            if hints.is_empty() {
                return false;
            }
            hints.into_iter().for_each(|digest| flow.hint(digest));
            flow.journal.branches.wake_due(now, false)
        };
        self.wake(&woken);
        !woken.is_empty()
    }

    /// Returns the handle that releases and reacquires the flow's slot, if the flow can wait
    /// without one.
    fn slots(&self) -> Option<Arc<SlotsHandle>> {
        #[cfg(feature = "postgres-no-provider")]
        if self.cx.transaction().is_some() {
            return None;
        }
        self.cx.0.extensions.get()
    }

    /// Waits until the handler, a sleep or a wait is woken. Returns `false` if `limit` elapses
    /// first.
    async fn wait(&self, limit: Option<Duration>, polls: bool) -> bool {
        let rest = {
            let flow = flow(self.cx);
            flow.journal.branches.time_until_wake(flow.now(), polls)
        };
        let event = poll_fn(|task| {
            let woken = {
                let flow = &mut *flow(self.cx);
                while let Some(digest) = flow.hints.as_mut().and_then(|it| it.take(task)) {
                    flow.hint(digest);
                }
                let now = flow.now();
                flow.journal.branches.wake_due(now, polls)
            };
            self.wake(&woken);
            if woken.is_empty() { self.flag.poll_woken(task) } else { Poll::Ready(()) }
        });
        // Create no timer for a handler without sleeps, so that it can be tested without a runtime.
        let Some(first) = limit.into_iter().chain(rest).min() else {
            event.await;
            return true;
        };
        timeout(first, event).await.is_ok() || limit != Some(first)
    }

    fn suspend(&self, mut idle: Idle) {
        let flow = &mut *flow(self.cx);
        if idle.outside_awaits == OutsideAwaits::Hidden && flow.journal.is_declared() {
            // Skip the warning about a join whose branches cannot be inspected. A declared flow
            // does all its work in steps, so suspending such a join should lose nothing.
            idle.outside_awaits = OutsideAwaits::Absent;
        }
        let (end, dropped) =
            flow.journal.branches.suspend(flow.now(), store_now(self.cx, flow), idle);
        flow.verdict = Some(end);
        warn_of(dropped);
    }
}

/// Records how the attempt should end if this drop is caused by a timeout. That has to be decided
/// now, while the handler's sleeps and waits still exist.
impl Drop for Supervisor<'_> {
    fn drop(&mut self) {
        let flow = &mut *flow(self.cx);
        if let (None, Some(limit)) = (&flow.verdict, self.cx.0.steps.limit()) {
            flow.on_timeout = flow.journal.branches.on_timeout(store_now(self.cx, flow), limit);
        }
    }
}

fn warn_of(dropped: OutsideAwaits) {
    // Throttle the warning about joins whose branches cannot be inspected, because most such joins
    // await only steps.
    thread_local!(static HIDDEN: (Throttle, std::time::Instant) = (Throttle::default(), std::time::Instant::now()));

    if dropped == OutsideAwaits::Present {
        tracing::warn!(
            runbook = "docs/runbook/jobs.md#dropped-branch",
            "a flow was suspended while one of its branches awaited something outside a step; \
             that branch begins again when the flow resumes",
        );
    } else if dropped == OutsideAwaits::Hidden
        && let Some(suppressed) =
            HIDDEN.with(|(it, since)| it.admit(Instant::ZERO + since.elapsed()))
    {
        tracing::warn!(
            runbook = "docs/runbook/jobs.md#dropped-branch",
            suppressed,
            "a flow was suspended in a join that hides its branches; any that awaited something \
             outside a step begins again when the flow resumes",
        );
    }
}
