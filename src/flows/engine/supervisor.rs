//! Polls a flow's driver, lets its steps proceed in replay order, and drops the handler when the flow
//! is suspended or stopped.
//!
//! A step that cannot proceed stays pending instead of returning an error, which the handler could
//! ignore.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use actix_rt::time::timeout;
use futures_util::future::{LocalBoxFuture, maybe_done};
use meshwork_actors::jobs::messages::SlotsHandle;
use meshwork_protocol::flow::bounds::{HIDDEN_GRACE, RESIDENCY};
use meshwork_protocol::flow::{BranchAction, Idle, OutsideAwaits, ResidencyPlan};

use super::flag_waker::FlagWaker;
use super::requests::AnyResult;
use super::state::{self, flow, is_under_test, store_now};
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::polling;

/// The number of consecutive self-wakes after which a handler is assumed to be in a busy loop.
/// Until then, a self-wake may mean that it has not polled all its branches yet.
const YIELDS_MAX: usize = 1_024;

/// Polls a flow's driver until the handler returns, or the flow is suspended or stopped.
pub(super) fn supervise(
    cx: JobContext,
    driver: LocalBoxFuture<'static, AnyResult>,
) -> LocalBoxFuture<'static, AnyResult> {
    Box::pin(async move {
        let returned = {
            let mut driver = pin!(maybe_done(driver));
            Supervisor { cx: &cx, handler: driver.as_mut(), flag: FlagWaker::new() }.run().await;
            driver.take_output()
        };
        match overrule(&cx) {
            Some(error) => Err(error),
            None => returned.expect("a handler is dropped only for a reason"),
        }
    })
}

/// Returns an error that overrides the handler's return value, if the flow was stopped or suspended.
fn overrule(cx: &JobContext) -> Option<JobError> {
    let mut flow = flow(cx);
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
            self.poll(false)?;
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
    fn poll(&mut self, is_probe: bool) -> Option<()> {
        self.flag.reset();
        let waker = Waker::from(self.flag.clone());
        let poll = || self.handler.as_mut().poll(&mut Context::from_waker(&waker));
        polling::scope(is_probe, poll).is_pending().then_some(())
    }

    fn wake(&self, steps: &[Arc<str>]) {
        for step in steps {
            let waker = flow(self.cx).parked.remove(step);
            waker.into_iter().for_each(Waker::wake);
        }
    }

    /// Lets the driver find out whether the handler awaits anything but its sleeps and waits.
    fn probe(&mut self) -> Option<OutsideAwaits> {
        self.poll(true)?;
        Some(flow(self.cx).outside_awaits.take().unwrap_or(OutsideAwaits::Absent))
    }

    /// Keeps an idle flow in memory while that is useful, and then suspends it. Returns `None` if
    /// the attempt is over.
    async fn idle(&mut self) -> Option<()> {
        let cx = self.cx;
        let moves = flow(cx).journal.branches.moves();
        let outside_awaits = self.probe()?;
        // The probe may have let the handler make progress.
        if self.settle().await? != BranchAction::Idle || flow(cx).journal.branches.moves() != moves
        {
            return Some(());
        }
        let (idle, mut stay) = {
            let (flow, is_stopping) = (flow(cx), cx.is_cancelled() || cx.is_shutting_down());
            // Under test, only the simulated clock may end a sleep.
            let steps = if is_under_test(cx) { 0 } else { flow.journal.step_count() };
            let idle = Idle { outside_awaits, is_stopping, has_hints: flow.hints.is_some(), steps };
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
        match self.cx.0.extensions.get::<SlotsHandle>().zip(stay.slot_timeout) {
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

    fn suspend(&self, idle: Idle) {
        let flow = &mut *flow(self.cx);
        if !idle.is_stopping && flow.journal.stop_if_held() {
            return;
        }
        let (end, drops_branch) = flow.journal.branches.suspend(store_now(self.cx, flow), idle);
        flow.verdict = Some(end);
        if drops_branch {
            tracing::warn!(
                runbook = "docs/runbook/jobs.md#dropped-branch",
                "a flow was suspended while one of its branches awaited something outside a step; \
                 that branch begins again when the flow resumes",
            );
        }
    }
}
