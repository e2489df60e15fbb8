//! One start of a singleton's actor, with its panics contained.
//!
//! A panic during the unwinding of another aborts the process. Polling the actor, its `stopping` and
//! `stopped`, and its destructor therefore each run under a guard of their own.

use std::collections::BTreeMap;
use std::task::{self, Poll, Waker};

use actix::dev::ContextFut;
use actix::{Actor, ActorContext, Addr, AsyncContext, Context};
use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, pending, ready};
use meshwork_protocol::durable::singleton::wire::{Reply, Request};

use crate::runtime::guard::{Guarded, drop_guarded, guarded};

/// Decodes a message, sends it to the actor, and encodes the reply.
pub type Forward<A> = fn(Addr<A>, String) -> LocalBoxFuture<'static, Reply>;

/// An actor of any type. No method panics, and neither does dropping it.
pub trait Instance {
    /// Runs the actor until it has stopped, or returns the text of its panic.
    fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<Result<(), String>>;

    /// Makes the next poll call the actor's `stopping`.
    fn stop(&mut self);

    /// Sends the actor a message.
    fn call(&self, request: Request) -> LocalBoxFuture<'static, Reply>;
}

/// Wraps an actor that accepts the messages of these names.
pub fn instance<A: Actor<Context = Context<A>>>(
    actor: A,
    messages: BTreeMap<&'static str, Forward<A>>,
) -> Box<dyn Instance> {
    let life = Context::new().into_future(actor);
    Box::new(Typed { address: life.address(), life: Some(life), messages })
}

struct Typed<A: Actor<Context = Context<A>>> {
    /// Taken only by the destructor.
    life: Option<ContextFut<A, Context<A>>>,
    address: Addr<A>,
    messages: BTreeMap<&'static str, Forward<A>>,
}

impl<A: Actor<Context = Context<A>>> Instance for Typed<A> {
    fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<Result<(), String>> {
        let Some(life) = &mut self.life else { return Poll::Ready(Ok(())) };
        guarded(|| life.poll_unpin(cx))?.map(Ok)
    }

    fn stop(&mut self) {
        if let Some(life) = &mut self.life {
            life.ctx().stop();
        }
    }

    fn call(&self, request: Request) -> LocalBoxFuture<'static, Reply> {
        let Some(forward) = self.messages.get(request.message.as_str()) else {
            return ready(Reply::UnknownMessage).boxed_local();
        };
        let reply = Guarded::new(forward(self.address.clone(), request.json));
        reply.map(|reply| reply.unwrap_or(Reply::Interrupted)).boxed_local()
    }
}

impl<A: Actor<Context = Context<A>>> Drop for Typed<A> {
    fn drop(&mut self) {
        let Some(mut life) = self.life.take() else { return };
        if life.alive() {
            // If `stopping` asks to continue, this keeps messages and timers from running.
            life.ctx().wait(actix::fut::wrap_future(pending()));
            life.ctx().stop();
            let mut cx = task::Context::from_waker(Waker::noop());
            if let Err(panic) = guarded(|| life.poll_unpin(&mut cx)) {
                tracing::error!(
                    panic,
                    runbook = "docs/RUNBOOK.md#panic",
                    "a singleton panicked while it was being stopped",
                );
            }
        }
        // Otherwise the destructor of actix's future would poll the actor again.
        life.ctx().terminate();
        drop_guarded(life);
    }
}
