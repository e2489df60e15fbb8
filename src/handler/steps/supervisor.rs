//! Polls a handler, releases its steps in their order, and drops it when it is suspended or stopped.
//!
//! A step that cannot go on stays pending, so the handler gets no error that it could ignore.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use actix_rt::time::timeout;
use futures_util::future::maybe_done;
use meshwork_actors::jobs::messages::Slots;
use meshwork_protocol::flow::{Next, Sight, Stop};
use meshwork_protocol::job::AttemptEnd;
use meshwork_protocol::store::limits::{HIDDEN_GRACE, RESIDENCY};

use super::bell::Bell;
use super::scope::Scope;
use super::state::{self, flow, is_under_test, suspension, verdict};
use crate::handler::progress::ProgressBoard;
use crate::handler::{JobContext, JobError, polling};

/// A handler that wakes itself may not have polled all its branches yet. After this many such polls in a
/// row, it is taken to be in a busy loop.
const YIELDS_MAX: usize = 1_024;

/// Polls a handler until it returns, is suspended or is stopped.
pub(crate) async fn supervise<T>(
    cx: JobContext,
    handler: impl Future<Output = Result<T, JobError>> + Unpin,
) -> Result<T, JobError> {
    let returned = {
        let mut handler = pin!(maybe_done(Scope::of_handler(&cx).enter(handler)));
        let is_flow = poll_fn(|task| match polling::scope(false, || handler.as_mut().poll(task)) {
            Poll::Ready(()) => Poll::Ready(false),
            Poll::Pending if cx.0.steps.get().is_some() => Poll::Ready(true),
            Poll::Pending => Poll::Pending,
        });
        if is_flow.await {
            Box::pin(Supervisor { cx: &cx, handler: handler.as_mut(), bell: Bell::new() }.run())
                .await;
        }
        handler.take_output()
    };
    let returned = match overrule(&cx, returned.as_ref().and_then(|it| it.as_ref().err())) {
        Some(error) => Err(error),
        None => returned.expect("a handler is dropped only for a reason"),
    };
    // The store takes the progress of a running job only.
    if returned.as_ref().is_err_and(JobError::is_snooze)
        && let Some(board) = cx.0.extensions.get::<ProgressBoard>()
    {
        Box::pin(board.flush(cx.0.job.claim())).await;
    }
    returned
}

/// Notes the handler's error, and returns the error that replaces whatever it has returned.
fn overrule(cx: &JobContext, error: Option<&JobError>) -> Option<JobError> {
    let mut flow = cx.0.steps.get()?;
    flow.origin = error.map(JobError::origin).unwrap_or_default();
    if matches!(flow.journal.stopped(), Some(Stop::Fault(..))) {
        flow.verdict = None;
        return Some(state::stop(&mut flow));
    }
    JobError::of_end(flow.verdict.as_ref()?)
}

struct Supervisor<'a> {
    cx: &'a JobContext,
    handler: Pin<&'a mut dyn Future<Output = ()>>,
    bell: Arc<Bell>,
}

impl Supervisor<'_> {
    /// Returns when the handler has returned or has to be dropped.
    async fn run(mut self) {
        let cx = self.cx;
        flow(cx).supervisor = Some(self.bell.clone().into());
        while let Some(next) = self.settle().await {
            match next {
                Next::Stop => return drop(state::stop(&mut flow(cx))),
                Next::Idle => {
                    if self.idle().await.is_none() {
                        return;
                    }
                }
                _ => _ = self.wait(None, true).await,
            }
        }
    }

    /// Polls the handler until no step can be released. Returns `None` if the attempt is over.
    async fn settle(&mut self) -> Option<Next> {
        let mut yields = 0;
        loop {
            self.poll(&self.bell.clone(), false)?;
            yields += 1;
            if !self.bell.is_rung() || yields >= YIELDS_MAX {
                let next = flow(self.cx).journal.branches.advance();
                let Next::Release(steps) = next else { return Some(next) };
                self.wake(&steps);
                yields = 0;
            }
            Bell::yield_now().await;
        }
    }

    /// Polls the handler once. Returns `None` if the attempt is over.
    fn poll(&mut self, bell: &Arc<Bell>, is_probe: bool) -> Option<()> {
        // A step in another task may have ended the attempt.
        if verdict(self.cx).is_some() {
            return None;
        }
        bell.reset();
        let waker = Waker::from(bell.clone());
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
    /// A pending future keeps a clone of the waker that it was last polled with. So the handler is polled
    /// with a new one, whose clones are counted. `FuturesUnordered` keeps one clone for all its futures,
    /// and gives it up when one of them is woken.
    fn probe(&mut self) -> Option<Sight> {
        let probe = self.bell.relay();
        self.poll(&probe, true)?;
        let has_woken_itself = probe.is_rung();
        let mut parked = std::mem::take(&mut flow(self.cx).parked);
        parked.retain(|_, waker| !probe.is(waker));
        let is_hidden = !parked.is_empty();
        parked.into_values().for_each(Waker::wake);
        Some(match is_hidden {
            _ if has_woken_itself || Arc::strong_count(&probe) > 1 => Sight::Foreign,
            true => Sight::Hidden,
            false => Sight::Clear,
        })
    }

    /// Waits in memory for as long as that is needed or useful, and otherwise suspends the flow.
    /// Returns `None` if the attempt is over.
    async fn idle(&mut self) -> Option<()> {
        let cx = self.cx;
        let moves = flow(cx).journal.branches.moves();
        let sight = self.probe()?;
        // This also gives the parked steps their wakers back.
        if self.settle().await? != Next::Idle || flow(cx).journal.branches.moves() != moves {
            return Some(());
        }
        let mut patience = {
            let flow = flow(cx);
            flow.journal.branches.patience(flow.now(), sight, cx.0.steps.limit())
        };
        if sight == Sight::Hidden && is_under_test(cx) {
            patience = patience.saturating_sub(HIDDEN_GRACE - RESIDENCY);
        }
        let is_stopping = cx.is_cancelled() || cx.is_shutting_down();
        let goes_on = !is_stopping && !patience.is_zero() && self.linger(sight, patience).await;
        if !goes_on {
            self.suspend(sight, is_stopping);
        }
        goes_on.then_some(())
    }

    /// Waits for an event, if possible without a slot. Returns `true` if the handler can be polled.
    async fn linger(&self, sight: Sight, patience: Duration) -> bool {
        let claim = self.cx.0.job.claim();
        match self.slots(sight) {
            Some(slots) if slots.release(claim).await => {
                // A hidden branch would lose its progress, so it waits for as long as it takes.
                let limit = if sight == Sight::Clear { RESIDENCY } else { Duration::MAX };
                self.wait(Some(patience), false).await
                    && timeout(limit, slots.acquire(claim)).await == Ok(true)
            }
            _ => sight != Sight::Clear && self.wait(Some(patience), sight == Sight::Foreign).await,
        }
    }

    /// Returns the executor, if the flow should wait without a slot.
    fn slots(&self, sight: Sight) -> Option<Arc<Slots>> {
        #[cfg(feature = "postgres")]
        if self.cx.transaction().is_some() {
            return None;
        }
        let is_useful = match sight {
            Sight::Clear => flow(self.cx).hints.is_some(),
            Sight::Hidden => true,
            Sight::Foreign => false,
        };
        self.cx.0.extensions.get().filter(|_| is_useful)
    }

    /// Waits until the handler is woken or a sleep or wait is roused. Returns `false` after `limit`.
    async fn wait(&self, limit: Option<Duration>, polls: bool) -> bool {
        let rest = {
            let flow = flow(self.cx);
            flow.journal.branches.rest(flow.now(), polls)
        };
        let event = poll_fn(|task| {
            let roused = {
                let flow = &mut *flow(self.cx);
                while let Some(digest) = flow.hints.as_mut().and_then(|it| it.take(task)) {
                    flow.journal.branches.hint(digest);
                }
                let now = flow.now();
                flow.journal.branches.rouse(now, polls)
            };
            self.wake(&roused);
            if roused.is_empty() { self.bell.poll_rung(task) } else { Poll::Ready(()) }
        });
        // A handler without sleeps needs no timer, and its test no runtime.
        let Some(first) = limit.into_iter().chain(rest).min() else {
            event.await;
            return true;
        };
        timeout(first, event).await.is_ok() || limit != Some(first)
    }

    fn suspend(&self, sight: Sight, is_stopping: bool) {
        let flow = &mut *flow(self.cx);
        let (mut reason, mut delay) = suspension(self.cx, flow).unwrap_or_default();
        let is_cut_short = is_stopping
            || flow.journal.branches.is_out_of_time(flow.now(), self.cx.0.steps.limit());
        if !flow.journal.branches.is_idle() || (is_cut_short && sight != Sight::Clear) {
            // A branch could go on, but not in this attempt.
            (reason, delay) = ("waiting for a slot".into(), Duration::ZERO);
        } else if sight == Sight::Hidden {
            reason += "; anything that its join awaited outside a step was dropped";
        } else if sight == Sight::Foreign {
            reason += "; a branch that awaited something outside a step was dropped";
            tracing::warn!(
                runbook = "docs/RUNBOOK.md#dropped-branch",
                "a flow was suspended while one of its branches awaited something outside a step; \
                 that branch begins again when the flow resumes",
            );
        }
        flow.verdict = Some(AttemptEnd::Snoozed { reason, delay });
    }
}

/// If the attempt has timed out, this is the last chance to see its sleeps and waits.
impl Drop for Supervisor<'_> {
    fn drop(&mut self) {
        let flow = &mut *flow(self.cx);
        if flow.verdict.is_none()
            && flow.journal.branches.outlasts_timeout()
            && let Some((reason, delay)) = suspension(self.cx, flow)
            && let Some(limit) = self.cx.0.steps.limit()
        {
            // A branch is unfinished, and must not have to wait for the end of a long sleep.
            flow.on_timeout = Some(AttemptEnd::Snoozed { reason, delay: delay.min(limit) });
        }
    }
}
