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

use super::budget::{SliceOutcome, Streak, defer};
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
    actor: TypedActor<A>,
    runner: SliceRunner,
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

    #[inline]
    pub(crate) fn recorded(ctx: FairContext<A>, actor: A, stats: Arc<SliceRecorder>) -> Self {
        Self::with_control(ctx, actor, ControlEnd { commands: None, stats })
    }

    #[inline]
    pub(super) fn with_control(mut ctx: FairContext<A>, actor: A, control: ControlEnd) -> Self {
        let mailbox = ctx.take_mailbox().expect("a FairContext can run only one actor");
        let streak = Streak::new(ctx.budget());
        Self {
            actor: TypedActor { life: ContextFut::new(ctx, actor, mailbox), restart: None },
            runner: SliceRunner {
                control,
                streak,
                restarts: None,
                since: Instant::now(),
                count: 0,
            },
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
        self.runner.restarts = Some(restarts);
        self.actor.restart = Some(ContextFut::restart);
        self
    }
}

impl<A: Actor<Context = FairContext<A>>> Future for FairLife<A> {
    type Output = ();

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { actor, runner } = self.get_mut();
        runner.poll(actor, cx)
    }
}

/// An actor in its context.
struct TypedActor<A: Actor<Context = FairContext<A>>> {
    life: ContextFut<A, FairContext<A>>,
    restart: Option<Restart<A>>,
}

/// A [`TypedActor`] of any type.
trait AnyActor {
    fn name(&self) -> &'static str;
    fn stop(&mut self);
    fn terminate(&mut self);
    fn begin_slice(&mut self);
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()>;
    fn end_slice(&mut self) -> (SliceOutcome, Option<Duration>);
    fn restart(&mut self) -> bool;
}

impl<A: Actor<Context = FairContext<A>>> AnyActor for TypedActor<A> {
    fn name(&self) -> &'static str {
        std::any::type_name::<A>()
    }

    fn stop(&mut self) {
        self.life.ctx().stop();
    }

    fn terminate(&mut self) {
        self.life.ctx().terminate();
    }

    fn begin_slice(&mut self) {
        self.life.ctx().begin_slice();
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.life).poll(cx)
    }

    fn end_slice(&mut self) -> (SliceOutcome, Option<Duration>) {
        self.life.ctx().end_slice()
    }

    fn restart(&mut self) -> bool {
        let Some(restart) = self.restart else { return false };
        restart(&mut self.life)
    }
}

/// The part of a [`FairLife`] that does not depend on the actor's type, and is compiled once.
struct SliceRunner {
    control: ControlEnd,
    streak: Streak,
    restarts: Option<Restarts>,
    /// The start of the window in which restarts are currently counted.
    since: Instant,
    count: u32,
}

impl SliceRunner {
    fn handle_commands(&mut self, actor: &mut dyn AnyActor, cx: &mut Context<'_>) {
        while let Some(orders) = &mut self.control.commands {
            // Receive commands even if another future has used up this task's cooperative budget.
            let mut next = unconstrained(poll_fn(|cx| orders.poll_recv(cx)));
            match Pin::new(&mut next).poll(cx) {
                Poll::Pending => break,
                Poll::Ready(None) => self.control.commands = None,
                Poll::Ready(Some(ControlCommand::Stop)) => actor.stop(),
                // The caller may have given up.
                Poll::Ready(Some(ControlCommand::Ping(caller))) => drop(caller.send(())),
            }
        }
    }

    /// Tries to restart the actor after a panic. Returns `true` on success.
    fn try_restart(&mut self, actor: &mut dyn AnyActor) -> bool {
        let Some(restarts) = self.restarts else { return false };
        if self.since.elapsed() >= restarts.within {
            (self.since, self.count) = (Instant::now(), 0);
        }
        self.count += 1;
        self.count <= restarts.max && guarded(|| actor.restart()).unwrap_or(false)
    }

    fn poll(&mut self, actor: &mut dyn AnyActor, cx: &mut Context<'_>) -> Poll<()> {
        if self.streak.yield_if_spent(cx) {
            return Poll::Pending;
        }
        self.handle_commands(actor, cx);
        actor.begin_slice();
        let polled = guarded(|| actor.poll(cx));
        let (ended, age) = actor.end_slice();
        self.control.stats.record(ended, age);
        self.streak.add(ended);
        match polled {
            Ok(Poll::Ready(())) => Poll::Ready(()),
            Ok(Poll::Pending) => {
                if ended.is_spent {
                    defer(cx);
                }
                Poll::Pending
            }
            Err(reason) if self.try_restart(actor) => {
                let actor = actor.name();
                tracing::error!(
                    actor,
                    reason,
                    runbook = "docs/runbook/jobs.md#panic",
                    "an actor panicked; restarting it",
                );
                defer(cx);
                Poll::Pending
            }
            Err(reason) => {
                // Terminate the actor so that it is not polled again, even on drop.
                actor.terminate();
                std::panic::resume_unwind(Box::new(reason))
            }
        }
    }
}

impl<A: Actor<Context = FairContext<A>>> fmt::Debug for FairLife<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FairLife").field("restarts", &self.runner.count).finish_non_exhaustive()
    }
}
