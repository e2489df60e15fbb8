//! The channel that carries a store's reply.
//!
//! Its ends are typed, but the response travels in a box. The channel's code is therefore compiled
//! once, instead of once for each of about a hundred responses.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use meshwork_protocol::store::{StoreError, StoreResult};
use tokio::sync::oneshot;

/// The reply to a request of any type.
pub(super) type AnyReply = StoreResult<Box<dyn Any + Send>>;

pub(super) fn erase<T: Send + 'static>(reply: StoreResult<T>) -> AnyReply {
    match reply {
        Ok(response) => Ok(Box::new(response)),
        Err(error) => Err(error),
    }
}

fn downcast<T: 'static>(reply: AnyReply) -> StoreResult<T> {
    match reply {
        Ok(response) => match response.downcast() {
            Ok(response) => Ok(*response),
            Err(_) => unreachable!("both ends of a reply channel have the same type"),
        },
        Err(error) => Err(error),
    }
}

/// The sender of a reply. If it is dropped, the request fails with [`StoreError::Stopped`].
pub(super) struct Caller<T>(oneshot::Sender<AnyReply>, PhantomData<fn(T)>);

impl<T: Send + 'static> Caller<T> {
    /// Wraps `sender`, if it is `Some`. The channel's receiver must expect a `T`.
    pub(super) fn of(sender: Option<oneshot::Sender<AnyReply>>) -> Option<Self> {
        Some(Self(sender?, PhantomData))
    }

    /// Sends `reply`, or discards it if the caller has given up.
    pub(super) fn send(self, reply: StoreResult<T>) {
        send(self.0, erase(reply));
    }
}

#[inline(never)]
fn send(sender: oneshot::Sender<AnyReply>, reply: AnyReply) {
    let _ = sender.send(reply);
}

/// Creates the channel for a request that a store sends to itself. The future fails if the request
/// is dropped without a reply.
#[cfg(any(feature = "sqlite", feature = "postgres-no-provider"))]
pub(super) fn channel<T: 'static>()
-> (Caller<T>, impl Future<Output = Result<StoreResult<T>, oneshot::error::RecvError>>) {
    let (sender, receiver) = oneshot::channel();
    (Caller(sender, PhantomData), async { receiver.await.map(downcast) })
}

/// A reply of any type that has not arrived yet.
pub(super) enum PendingReply {
    /// The request is in the store's actix mailbox.
    Sent(oneshot::Receiver<AnyReply>),
    /// The store's actix mailbox was full, or the request goes through another actor or a cipher.
    Indirect(BoxFuture<'static, AnyReply>),
}

impl Future for PendingReply {
    type Output = AnyReply;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<AnyReply> {
        match self.get_mut() {
            Self::Sent(reply) => {
                Poll::Ready(ready!(reply.poll_unpin(cx)).unwrap_or(Err(StoreError::Stopped)))
            }
            Self::Indirect(reply) => reply.poll_unpin(cx),
        }
    }
}

/// The future of a store's reply, whose response is a `T`.
#[must_use = "a store skips a request whose future has been dropped"]
pub struct ReplyFuture<T>(pub(super) PendingReply, pub(super) PhantomData<fn() -> T>);

impl<T: 'static> Future for ReplyFuture<T> {
    type Output = StoreResult<T>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(downcast(ready!(self.get_mut().0.poll_unpin(cx))))
    }
}
