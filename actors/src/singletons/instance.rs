//! One running instance of a singleton's actor. The instance catches the actor's panics.
//!
//! A panic that occurs while another panic unwinds aborts the process. Panics are therefore caught
//! separately for polling the actor, for its `stopping` and `stopped` methods, and for its
//! destructor.
//!
//! Calls wait in an inbox, because actix's mailbox does not show which messages were never handled.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{self, Poll, Waker};

use actix::dev::{ContextFut, Envelope, EnvelopeProxy};
use actix::{Actor, ActorContext, ActorFuture, AsyncContext, Context};
use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, pending, ready};
use indexmap::IndexMap;
use meshwork_protocol::durable::singleton::wire::{Reply, Request};
use tokio::sync::oneshot;

use crate::runtime::guard::{Guarded, drop_guarded, guarded};

/// A decoded message, and a future of its encoded reply.
pub type DecodedCall<A> = (Envelope<A>, LocalBoxFuture<'static, Reply>);

/// Decodes a message, or returns the reason why it is invalid.
pub type Forward<A> = fn(&str) -> Result<DecodedCall<A>, String>;

/// The calls not yet delivered to the actor, each with a channel that confirms its delivery. The
/// host bounds their number.
type CallInbox<A> = Rc<RefCell<VecDeque<(Envelope<A>, oneshot::Sender<()>)>>>;

/// Delivers queued calls on each poll, unless the actor is blocked in `Context::wait`.
struct InboxReader<A: Actor>(CallInbox<A>);

impl<A: Actor<Context = Context<A>>> ActorFuture<A> for InboxReader<A> {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        actor: &mut A,
        ctx: &mut Context<A>,
        _: &mut task::Context<'_>,
    ) -> Poll<()> {
        while !ctx.waiting() {
            let Some((mut envelope, delivered)) = self.0.borrow_mut().pop_front() else { break };
            _ = delivered.send(());
            EnvelopeProxy::handle(&mut envelope, actor, ctx);
        }
        Poll::Pending
    }
}

/// An actor of any type. No method panics, and neither does dropping it.
pub trait Instance {
    /// Runs the actor until it has stopped. If the actor panics, returns the panic message as the
    /// error.
    fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<Result<(), String>>;

    /// Returns the queued calls to their senders. The next poll then calls the actor's `stopping`.
    fn stop(&mut self);

    /// Queues a message. This wakes no task, so poll the actor afterwards.
    fn call(&self, request: Request) -> LocalBoxFuture<'static, Reply>;
}

/// Wraps an actor. `messages` has a decoder for each message name that the actor accepts.
pub fn instance<A: Actor<Context = Context<A>>>(
    actor: A,
    messages: IndexMap<&'static str, Forward<A>>,
) -> Box<dyn Instance> {
    let (mut ctx, inbox) = (Context::<A>::new(), CallInbox::<A>::default());
    ctx.spawn(InboxReader(inbox.clone()));
    Box::new(TypedInstance { future: Some(ctx.into_future(actor)), inbox, messages })
}

struct TypedInstance<A: Actor<Context = Context<A>>> {
    /// Taken only by the destructor.
    future: Option<ContextFut<A, Context<A>>>,
    inbox: CallInbox<A>,
    messages: IndexMap<&'static str, Forward<A>>,
}

impl<A: Actor<Context = Context<A>>> Instance for TypedInstance<A> {
    fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<Result<(), String>> {
        let Some(future) = &mut self.future else { return Poll::Ready(Ok(())) };
        guarded(|| future.poll_unpin(cx))?.map(Ok)
    }

    fn stop(&mut self) {
        RefCell::take(&self.inbox).into_iter().for_each(drop_guarded);
        if let Some(future) = &mut self.future {
            future.ctx().stop();
        }
    }

    fn call(&self, request: Request) -> LocalBoxFuture<'static, Reply> {
        let Some(forward) = self.messages.get(request.message.as_str()) else {
            return ready(Reply::UnknownMessage).boxed_local();
        };
        let (envelope, reply) = match guarded(|| forward(&request.json)) {
            Ok(Ok(decoded)) => decoded,
            Ok(Err(reason)) | Err(reason) => {
                return ready(Reply::InvalidMessage(reason)).boxed_local();
            }
        };
        let ((delivered, delivery), reply) = (oneshot::channel(), Guarded::new(reply));
        self.inbox.borrow_mut().push_back((envelope, delivered));
        Box::pin(async move {
            match delivery.await {
                Ok(()) => reply.await.unwrap_or(Reply::Interrupted),
                Err(_) => Reply::NotHere,
            }
        })
    }
}

impl<A: Actor<Context = Context<A>>> Drop for TypedInstance<A> {
    fn drop(&mut self) {
        RefCell::take(&self.inbox).into_iter().for_each(drop_guarded);
        let Some(mut future) = self.future.take() else { return };
        if future.alive() {
            // Block the context, so that no message or timer runs even if `stopping` returns
            // `Running::Continue`.
            future.ctx().wait(actix::fut::wrap_future(pending()));
            future.ctx().stop();
            let mut cx = task::Context::from_waker(Waker::noop());
            if let Err(panic) = guarded(|| future.poll_unpin(&mut cx)) {
                tracing::error!(
                    panic,
                    runbook = "docs/runbook/jobs.md#panic",
                    "a singleton panicked while it was being stopped",
                );
            }
        }
        // Without `terminate`, the destructor of actix's future would poll the actor again.
        future.ctx().terminate();
        drop_guarded(future);
    }
}
