//! Makes request and response bodies yield when their task has used up its time slice.
//!
//! If a body is always ready, actix-http keeps polling it until the socket's buffer is full, which
//! can take seconds. An executor cannot interrupt that, so the body itself has to yield.

use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use actix_web::HttpMessage;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::{Payload, ServiceRequest};
use actix_web::web::Bytes;
use futures_util::{StreamExt, stream};
use meshwork_protocol::fair::bounds::TENANT_QUANTUM;

use super::task::{MovableTask, poll_number};

/// The largest chunk that is passed on in one piece, which bounds the work between two chances to
/// yield. It is half of actix-http's write buffer, so splitting adds no system calls.
const PIECE_BYTES_MAX: usize = 16 << 10;

/// The result of polling a body: a chunk, an error or the end.
pub(super) type NextPiece<E = Box<dyn Error>> = Option<Result<Bytes, E>>;

/// Splits the chunks of a body into pieces, and yields between them.
#[derive(Default)]
struct Pacer {
    /// The part of the latest chunk that has not been passed on.
    rest: Bytes,
    /// The value of `poll_number` when the body was last polled.
    last_poll: u64,
}

impl Pacer {
    fn poll_next<E>(
        &mut self,
        cx: &mut Context<'_>,
        source: impl FnOnce(&mut Context<'_>) -> Poll<NextPiece<E>>,
    ) -> Poll<NextPiece<E>> {
        // The first piece in each poll is always allowed, so that a slow task makes progress.
        let is_first = std::mem::replace(&mut self.last_poll, poll_number()) != poll_number();
        let is_spent = |task: &MovableTask| task.poll_started().elapsed() >= TENANT_QUANTUM;
        if !is_first && MovableTask::current().as_deref().is_some_and(is_spent) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if self.rest.is_empty() {
            match ready!(source(cx)) {
                Some(Ok(chunk)) if chunk.len() > PIECE_BYTES_MAX => self.rest = chunk,
                next => return Poll::Ready(next),
            }
        }
        Poll::Ready(Some(Ok(self.rest.split_to(self.rest.len().min(PIECE_BYTES_MAX)))))
    }
}

/// Paces the body of `request`, which for a WebSocket is everything that the client sends.
pub(super) fn pace_request(request: &mut ServiceRequest) {
    let mut payload = request.take_payload();
    if matches!(payload, Payload::None) {
        return;
    }
    let mut pacer = Pacer::default();
    let paced = stream::poll_fn(move |cx| pacer.poll_next(cx, |cx| payload.poll_next_unpin(cx)));
    request.set_payload(Payload::Stream { payload: Box::pin(paced) });
}

/// A response body, classified by whether it needs pacing.
pub(super) enum ResponseBody {
    /// The body is in memory and fits in one piece.
    Small(BoxBody),
    /// The body is large or is produced while it is sent.
    Streamed(BoxBody),
}

impl ResponseBody {
    pub(super) fn new(body: BoxBody) -> Self {
        match body.size() {
            BodySize::None | BodySize::Sized(0) => Self::Small(body),
            BodySize::Sized(len) if len <= PIECE_BYTES_MAX as u64 => {
                body.try_into_bytes().map_or_else(Self::Streamed, |all| Self::Small(all.boxed()))
            }
            _ => Self::Streamed(body),
        }
    }
}

/// A paced response body, which keeps a guard of type `G` until it is dropped.
pub(super) struct PacedBody<G> {
    body: BoxBody,
    size: BodySize,
    pacer: Pacer,
    _guard: G,
}

impl<G> PacedBody<G> {
    pub(super) fn new(body: BoxBody, guard: G) -> Self {
        Self { size: body.size(), body, pacer: Pacer::default(), _guard: guard }
    }
}

impl<G: Unpin> MessageBody for PacedBody<G> {
    type Error = Box<dyn Error>;

    fn size(&self) -> BodySize {
        self.size
    }

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextPiece> {
        let Self { body, pacer, .. } = self.get_mut();
        pacer.poll_next(cx, |cx| Pin::new(body).poll_next(cx))
    }
}
