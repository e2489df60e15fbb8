//! The thread that runs the routes, and the conversion of requests and responses.
//!
//! actix-web uses an older version of the `http` crate than tower does, so heads are copied.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use actix_http::BoxedPayloadStream;
use actix_http::error::HttpError;
use actix_rt::System;
use actix_service::{IntoServiceFactory, Service, ServiceFactory};
use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::AppConfig;
use actix_web::error::PayloadError;
use actix_web::http::StatusCode;
use actix_web::middleware::from_fn;
use actix_web::web::Bytes;
use actix_web::{App, HttpMessage, HttpResponse, ResponseError};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use http::Response;
use meshwork_actors::runtime::task::spawn;
use tokio::sync::{mpsc, oneshot, watch};

use super::body::{BodySource, DashboardBody};
use crate::web::connection::{CallerWaits, CallerWatch};
use crate::web::dashboard::Dashboard;
use crate::web::error::ApiError;
use crate::web::request_limiter::{REQUESTS_MAX, RequestLimiter, limit_requests};
use crate::web::routes::scope;
use crate::web::user::User;

type Request = http::Request<BoxStream<'static, Result<Bytes, PayloadError>>>;

struct RouteCall {
    request: Request,
    peer: Option<SocketAddr>,
    caller: CallerWatch,
    reply: oneshot::Sender<Response<DashboardBody>>,
    /// Keeps the thread running until the response is complete.
    worker: RouteWorker,
}

/// A handle to the thread, which stops when the last handle is dropped.
#[derive(Clone, Debug)]
pub(super) struct RouteWorker(mpsc::Sender<RouteCall>);

impl RouteWorker {
    pub(super) fn start(dashboard: Dashboard) -> io::Result<Self> {
        let (sender, calls) = mpsc::channel(REQUESTS_MAX);
        let thread = std::thread::Builder::new().name("meshwork-routes".into());
        thread.spawn(move || System::new().block_on(serve(&dashboard, calls)))?;
        Ok(Self(sender))
    }

    pub(super) fn call(
        self,
        request: Request,
        peer: Option<SocketAddr>,
    ) -> BoxFuture<'static, Result<Response<DashboardBody>, !>> {
        Box::pin(async move {
            let (reply, response) = oneshot::channel();
            let (caller, _waiting) = watch::channel(CallerWaits);
            let call = RouteCall { request, peer, caller, reply, worker: self.clone() };
            // If the thread has stopped, this drops `reply`, which is handled below.
            drop(self.0.send(call).await);
            Ok(response.await.unwrap_or_else(|_| {
                let reason = "the dashboard panicked while handling this request; see the log";
                let error = ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, reason);
                to_tower(error.error_response()).0
            }))
        })
    }
}

async fn serve(dashboard: &Dashboard, mut calls: mpsc::Receiver<RouteCall>) {
    let app = App::new()
        .app_data(RequestLimiter::new())
        .wrap(from_fn(limit_requests))
        .service(scope("", dashboard));
    let routes = app.into_factory().new_service(AppConfig::default()).await;
    let routes = Rc::new(routes.expect("no route has a fallible set-up"));
    while let Some(RouteCall { request, peer, caller, reply, worker }) = calls.recv().await {
        let routes = routes.clone();
        spawn(async move {
            let response = match to_actix(request, peer, caller) {
                Ok(request) => match routes.call(request).await {
                    Ok(response) => response.map_into_boxed_body().into_parts().1,
                    Err(error) => error.error_response(),
                },
                Err(error) => ApiError::bad("request", error).error_response(),
            };
            let (response, stream) = to_tower(response);
            // If the caller has left, this drops the body, which ends the stream.
            drop(reply.send(response));
            if let Some(stream) = stream {
                stream.forward().await;
            }
            drop(worker);
        });
    }
}

fn to_actix(
    request: Request,
    peer: Option<SocketAddr>,
    caller: CallerWatch,
) -> Result<actix_http::Request, HttpError> {
    let (mut parts, body) = request.into_parts();
    let body: BoxedPayloadStream = body;
    let mut request: actix_http::Request = actix_http::Request::with_payload(body.into());
    let head = request.head_mut();
    head.method = parts.method.as_str().parse()?;
    head.uri = parts.uri.to_string().parse()?;
    head.peer_addr = peer;
    for (name, value) in &parts.headers {
        head.headers.append(name.as_str().parse()?, value.as_bytes().try_into()?);
    }
    if let Some(user) = parts.extensions.remove::<User>() {
        request.extensions_mut().insert(user);
    }
    request.extensions_mut().insert(caller);
    Ok(request)
}

fn to_tower(response: HttpResponse) -> (Response<DashboardBody>, Option<StreamedBody>) {
    let mut head = Response::builder().status(response.status().as_u16());
    for (name, value) in response.headers() {
        head = head.header(name.as_str(), value.as_bytes());
    }
    let (source, stream) = match response.into_body().try_into_bytes() {
        Ok(bytes) => (BodySource::Whole(bytes), None),
        Err(body) => {
            let (sender, chunks) = mpsc::channel(1);
            (BodySource::Stream(chunks), Some(StreamedBody { body, sender }))
        }
    };
    (head.body(DashboardBody(source)).expect("actix-web has validated the head"), stream)
}

/// The producing side of a [`BodySource::Stream`].
struct StreamedBody {
    body: BoxBody,
    sender: mpsc::Sender<io::Result<Bytes>>,
}

impl StreamedBody {
    /// Forwards chunks at the reader's pace, until the body ends or the reader leaves.
    async fn forward(mut self) {
        while let Ok(permit) = self.sender.reserve().await {
            let chunk = tokio::select! {
                chunk = poll_fn(|cx| self.body.as_pin_mut().poll_next(cx)) => chunk,
                () = self.sender.closed() => None,
            };
            match chunk {
                Some(Ok(bytes)) => permit.send(Ok(bytes)),
                Some(Err(error)) => return permit.send(Err(io::Error::other(error.to_string()))),
                None => return,
            }
        }
    }
}
