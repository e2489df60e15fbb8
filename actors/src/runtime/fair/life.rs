//! The future that runs a fair actor in time slices, and restarts it after a panic.

use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use actix::dev::ContextFut;
use actix::prelude::*;
use tokio::task::coop::unconstrained;

use super::budget::{Streak, defer};
use super::context::FairContext;
use super::control::{ControlCommand, ControlEnd, SliceRecorder};
use crate::runtime::guard::guarded;

/// The limit on how often a supervised actor is restarted after panics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restarts {
    /// The maximum number of restarts in the time window [`Self::within`]. If the actor panics
    /// again in that window, it is stopped instead of restarted. Defaults to 10.
    pub max: u32,
    /// The length of the window in which restarts are counted. Defaults to 60 seconds.
    pub within: Duration,
}

impl Default for Restarts {
    /// Returns a limit of 10 restarts per minute.
    fn default() -> Self {
        Self { max: 10, within: Duration::from_secs(60) }
    }
}

/// Restarts an actor. Returns `false` if it cannot be restarted.
type Restart<A> = fn(&mut ContextFut<A, FairContext<A>>) -> bool;

/// A future that runs a fair actor, and completes when the actor stops.
///
/// Spawn it on an arbiter. [`StartFair`](super::StartFair) does this for you.
#[doc(alias = "ContextFut")]
pub struct FairLife<A: Actor<Context = FairContext<A>>> {
    life: ContextFut<A, FairContext<A>>,
    control: ControlEnd,
    streak: Streak,
    restarts: Option<(Restarts, Restart<A>)>,
    /// The start of the window in which restarts are currently counted.
    since: Instant,
    count: u32,
}

impl<A: Actor<Context = FairContext<A>>> FairLife<A> {
    /// Creates a future that runs `actor` in `ctx`.
    ///
    /// # Panics
    ///
    /// Panics if `ctx` has already been used to run an actor.
    pub fn new(ctx: FairContext<A>, actor: A) -> Self {
        Self::with_control(ctx, actor, ControlEnd::default())
    }

    pub(crate) fn recorded(ctx: FairContext<A>, actor: A, stats: Arc<SliceRecorder>) -> Self {
        Self::with_control(ctx, actor, ControlEnd { commands: None, stats })
    }

    pub(super) fn with_control(mut ctx: FairContext<A>, actor: A, control: ControlEnd) -> Self {
        let mailbox = ctx.take_mailbox().expect("a FairContext can run only one actor");
        let streak = Streak::new(ctx.budget());
        Self {
            life: ContextFut::new(ctx, actor, mailbox),
            control,
            streak,
            restarts: None,
            since: Instant::now(),
            count: 0,
        }
    }

    /// Restarts the actor when it panics, up to the limit in `restarts`.
    ///
    /// Reset the actor's state in [`Supervised::restarting`]. The actor keeps its address and its
    /// queued messages. The sender of the message that caused the panic receives a mailbox error,
    /// and the futures that the actor had spawned are dropped.
    #[must_use]
    pub fn supervised(mut self, restarts: Restarts) -> Self
    where
        A: Supervised,
    {
        self.restarts = Some((restarts, ContextFut::restart));
        self
    }

    fn handle_commands(&mut self, cx: &mut Context<'_>) {
        while let Some(orders) = &mut self.control.commands {
            // Receive commands even if another future has used up this task's cooperative budget.
            let mut next = unconstrained(poll_fn(|cx| orders.poll_recv(cx)));
            match Pin::new(&mut next).poll(cx) {
                Poll::Pending => break,
                Poll::Ready(None) => self.control.commands = None,
                Poll::Ready(Some(ControlCommand::Stop)) => self.life.ctx().stop(),
                // The caller may have given up.
                Poll::Ready(Some(ControlCommand::Ping(caller))) => drop(caller.send(())),
            }
        }
    }

    /// Tries to restart the actor after a panic. Returns `true` on success.
    fn try_restart(&mut self) -> bool {
        let Some((restarts, restart)) = self.restarts else { return false };
        if self.since.elapsed() >= restarts.within {
            (self.since, self.count) = (Instant::now(), 0);
        }
        self.count += 1;
        self.count <= restarts.max && guarded(|| restart(&mut self.life)).unwrap_or(false)
    }
}

impl<A: Actor<Context = FairContext<A>>> Future for FairLife<A> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        if this.streak.yield_if_spent(cx) {
            return Poll::Pending;
        }
        this.handle_commands(cx);
        this.life.ctx().begin_slice();
        let polled = guarded(|| Pin::new(&mut this.life).poll(cx));
        let (ended, age) = this.life.ctx().end_slice();
        this.control.stats.record(ended, age);
        this.streak.add(ended);
        match polled {
            Ok(Poll::Ready(())) => Poll::Ready(()),
            Ok(Poll::Pending) => {
                if ended.is_spent {
                    defer(cx);
                }
                Poll::Pending
            }
            Err(reason) if this.try_restart() => {
                let actor = std::any::type_name::<A>();
                tracing::error!(
                    actor,
                    reason,
                    runbook = "docs/RUNBOOK.md#panic",
                    "an actor panicked; restarting it",
                );
                defer(cx);
                Poll::Pending
            }
            Err(reason) => {
                // Terminate the actor so that it is not polled again, even on drop.
                this.life.ctx().terminate();
                std::panic::resume_unwind(Box::new(reason))
            }
        }
    }
}

impl<A: Actor<Context = FairContext<A>>> fmt::Debug for FairLife<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FairLife").field("restarts", &self.count).finish_non_exhaustive()
    }
}
