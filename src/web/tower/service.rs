//! The tower service, which passes requests to the routes' thread.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};

use actix_web::error::PayloadError;
use actix_web::web::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use http::{Extensions, Request, Response};
use http_body::Body;

use super::body::DashboardBody;
use super::worker::RouteWorker;
use crate::web::access::WebError;
use crate::web::dashboard::Dashboard;

/// Returns a tower service that serves the dashboard, its API, metrics and health checks.
///
/// Nest it under any path, with a router that removes that prefix from requests, such as axum's
/// `Router::nest_service`. It has the same routes and access rules as [`scope`](crate::web::scope).
/// To use your own login, choose [`Access::middleware`](crate::web::Access::middleware).
///
/// The routes run on one background thread, which stops after the last clone of the service and the
/// last response are dropped. Dropping a request does not abort a change that has begun. Call
/// [`Dashboard::close`] before a graceful shutdown, which would otherwise wait for event streams.
///
/// # Errors
/// Returns [`WebError::Io`] if the thread cannot be spawned.
///
/// # Examples
///
/// ```
/// use meshwork::web::{self, Access, Dashboard, DashboardService, WebError};
///
/// /// Returns the service for `router.nest_service("/admin/jobs", ..)`.
/// fn jobs_page(mesh: &meshwork::Mesh) -> Result<DashboardService, WebError> {
///     web::service(&Dashboard::new(mesh, Access::middleware().host("shop.example"))?)
/// }
/// ```
#[doc(alias = "axum", alias = "tower")]
pub fn service(dashboard: &Dashboard) -> Result<DashboardService, WebError> {
    Ok(DashboardService { worker: RouteWorker::start(dashboard.clone())?, peer_addr: |_| None })
}

/// The dashboard as a tower service, returned by [`service`]. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct DashboardService {
    worker: RouteWorker,
    peer_addr: fn(&Extensions) -> Option<SocketAddr>,
}

impl DashboardService {
    /// Sets the function that finds the client's address in a request's extensions. For axum, pass
    /// `|it| it.get::<ConnectInfo<SocketAddr>>().map(|info| info.0)`.
    ///
    /// Without an address, the audit log has no `peer`, all clients share one limit on wrong tokens,
    /// and [`Access::local`](crate::web::Access::local) requires its token even for `/metrics`.
    #[must_use]
    pub fn peer_addr(self, find: fn(&Extensions) -> Option<SocketAddr>) -> Self {
        Self { peer_addr: find, ..self }
    }
}

impl<B> tower_service::Service<Request<B>> for DashboardService
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    type Response = Response<DashboardBody>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Self::Response, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let peer = (self.peer_addr)(request.extensions());
        let request = request.map(|body| {
            let mut body = Box::pin(body);
            let frames = stream::poll_fn(move |cx| body.as_mut().poll_frame(cx));
            let chunks = frames.map(|frame| match frame {
                // A frame without data holds trailers, which no route reads.
                Ok(frame) => Ok(frame.into_data().unwrap_or_default()),
                Err(error) => Err(PayloadError::Io(io::Error::other(error))),
            });
            chunks.boxed()
        });
        self.worker.clone().call(request, peer)
    }
}
