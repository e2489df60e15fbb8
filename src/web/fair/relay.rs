//! Runs a request in its tenant's queue if the request's connection cannot move to that queue, as
//! on a stock `HttpServer`. The response and its body are relayed to the connection through
//! channels.

use std::error::Error;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use actix_web::body::{BodySize, MessageBody};
use actix_web::dev::ServiceResponse;
use actix_web::error::ErrorInternalServerError;
use meshwork_actors::runtime::fair::Refused;
use tokio::sync::{mpsc, oneshot};
use tracing::Instrument;

use super::pacing::{NextPiece, PacedBody, ResponseBody};
use super::task::{MovableTask, TaskKind, TenantQueue};

/// How many pieces of a body may be produced ahead of the connection: at most 128 KiB.
const PIECES_AHEAD_MAX: usize = 8;

/// Starts `respond` in `queue`, and returns a future of its response.
///
/// Dropping the returned future or the response's body cancels the work.
pub(super) fn start(
    queue: TenantQueue,
    respond: impl Future<Output = actix_web::Result<ServiceResponse>> + 'static,
) -> Result<impl Future<Output = actix_web::Result<ServiceResponse>>, Refused> {
    let (mut reply, replied) = oneshot::channel();
    let work = async move {
        let response = tokio::select! {
            biased;
            () = reply.closed() => return,
            response = respond => response,
        };
        let mut streamed = None;
        let response = response.map(|response| {
            response.map_body(|_, body| match ResponseBody::new(body) {
                ResponseBody::Small(body) => body,
                ResponseBody::Streamed(body) => {
                    let (sender, pieces) = mpsc::channel(PIECES_AHEAD_MAX);
                    let size = body.size();
                    streamed = Some((PacedBody::new(body, ()), sender));
                    RelayedBody { size, pieces }.boxed()
                }
            })
        });
        let is_awaited = reply.send(response).is_ok();
        if is_awaited && let Some((body, sender)) = streamed {
            produce(body, sender).await;
        }
    };
    MovableTask::start(queue, TaskKind::Other, work.in_current_span())?;
    Ok(async {
        replied.await.unwrap_or_else(|_| Err(ErrorInternalServerError("the handler panicked")))
    })
}

/// Sends the pieces of `body` and then its end, unless the receiver is dropped first.
async fn produce(mut body: PacedBody<()>, sender: mpsc::Sender<NextPiece>) {
    while let Ok(permit) = sender.reserve().await {
        let next = tokio::select! {
            biased;
            () = sender.closed() => return,
            next = poll_fn(|cx| Pin::new(&mut body).poll_next(cx)) => next,
        };
        let is_last = !matches!(next, Some(Ok(_)));
        permit.send(next);
        if is_last {
            return;
        }
    }
}

/// The connection's end of a body that [`produce`] sends.
struct RelayedBody {
    size: BodySize,
    pieces: mpsc::Receiver<NextPiece>,
}

impl MessageBody for RelayedBody {
    type Error = Box<dyn Error>;

    fn size(&self) -> BodySize {
        self.size
    }

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextPiece> {
        // A body that panicked must not look complete to the client.
        let aborted = || Some(Err("the response body panicked".into()));
        self.pieces.poll_recv(cx).map(|next| next.unwrap_or_else(aborted))
    }
}
