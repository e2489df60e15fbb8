//! [`Tenants`], the middleware that assigns each request to a tenant.

use std::fmt;
use std::future::{Ready, ready};
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex};

use actix_web::Error;
use actix_web::body::MessageBody;
use actix_web::dev::{Service, ServiceRequest, ServiceResponse, Transform, forward_ready};
use actix_web::error::{ErrorServiceUnavailable, ErrorTooManyRequests};
use futures_util::future::LocalBoxFuture;
use meshwork_actors::runtime::fair::{ExecutorOptions, FairExecutor, Refused, TenantKey};
use meshwork_protocol::fair::Ledger;

use super::pacing::{PacedBody, ResponseBody, pace_request};
use super::relay;
use super::task::{MovableTask, TaskKind, TenantQueue, next_poll};

/// Middleware that shares each worker thread's time fairly among the tenants of an app.
///
/// A tenant is charged for its handlers, its request and response bodies, the middleware that this
/// one wraps, and the futures that it starts with [`spawn`](super::spawn). On a
/// [`FairServer`](super::FairServer), it is also charged for reading and writing its sockets. On a
/// stock `HttpServer`, socket work is not isolated.
///
/// actix-web runs middleware in reverse order of registration. Register `Tenants` after the
/// middleware that tenants should be charged for, and before any that is needed to identify the
/// tenant, such as authentication.
///
/// # Examples
///
/// ```
/// use std::rc::Rc;
///
/// use actix_web::App;
/// use meshwork::fair::ExecutorOptions;
/// use meshwork::web::fair::Tenants;
///
/// let by_host = Tenants::new(|request| request.connection_info().host().to_owned());
/// let app = App::new().wrap(by_host.options(ExecutorOptions {
///     weight: Rc::new(|host: &String| if host == "shop.example" { 4 } else { 1 }),
///     tenant_max: 5_000,
///     ..ExecutorOptions::default()
/// }));
/// ```
#[must_use = "pass this to `App::wrap`"]
pub struct Tenants<K> {
    key: KeyFn<K>,
    options: ExecutorOptions<K>,
    ledger: Arc<Mutex<Ledger<K>>>,
}

type KeyFn<K> = Rc<dyn Fn(&ServiceRequest) -> K>;

impl<K: TenantKey> Tenants<K> {
    /// Creates middleware that calls `key` to find the tenant of each request.
    ///
    /// To identify tenants by their connection, use the request's `peer_addr` or `conn_data`. Every
    /// distinct key gets a share, so derive it from something that clients cannot choose freely.
    pub fn new(key: impl Fn(&ServiceRequest) -> K + 'static) -> Self {
        Self { key: Rc::new(key), options: ExecutorOptions::default(), ledger: Arc::default() }
    }

    /// Sets the tenants' weights and limits, which apply to each worker separately.
    ///
    /// Each unfinished request, WebSocket and spawned future counts towards the limits, and idle
    /// connections do not. A request is answered with status 429 if its tenant has reached
    /// `tenant_max`, and with status 503 if the worker has reached `max`.
    pub fn options(self, options: ExecutorOptions<K>) -> Self {
        Self { options, ..self }
    }

    /// Records each tenant's usage in `ledger`, which all workers can share.
    /// [`register_web_tenants`](crate::metrics::register_web_tenants) exports it to Prometheus.
    ///
    /// On a [`FairServer`](super::FairServer), a request adds two to `Usage::begun`: one for serving
    /// it, and one for reading the connection afterwards.
    pub fn ledger(self, ledger: Arc<Mutex<Ledger<K>>>) -> Self {
        Self { ledger, ..self }
    }
}

impl<K> fmt::Debug for Tenants<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tenants").field("options", &self.options).finish_non_exhaustive()
    }
}

impl<K, S, B> Transform<S, ServiceRequest> for Tenants<K>
where
    K: TenantKey,
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse;
    type Error = Error;
    type Transform = TenantsService<K, S>;
    type InitError = ();
    type Future = Ready<Result<Self::Transform, ()>>;

    fn new_transform(&self, service: S) -> Self::Future {
        // The `reading` executor needs no limits, because the server limits the number of
        // connections.
        let unlimited =
            ExecutorOptions { tenant_max: usize::MAX, max: usize::MAX, ..self.options.clone() };
        ready(Ok(TenantsService {
            service: Rc::new(service),
            key: self.key.clone(),
            serving: FairExecutor::with_ledger(self.options.clone(), self.ledger.clone()),
            reading: FairExecutor::with_ledger(unlimited, self.ledger.clone()),
        }))
    }
}

/// The service that [`Tenants`] creates on each worker.
#[allow(unreachable_pub, reason = "it is the associated type of a public implementation")]
pub struct TenantsService<K, S> {
    service: Rc<S>,
    key: KeyFn<K>,
    /// Runs requests, from the call of the wrapped service to the end of the response's body.
    serving: FairExecutor<K>,
    /// Runs connections between requests, under the tenant of the previous request. This executor
    /// is separate from `serving`, because a proxy may send another tenant's request next. That
    /// request must not queue behind the previous tenant's handlers.
    reading: FairExecutor<K>,
}

impl<K, S, B> Service<ServiceRequest> for TenantsService<K, S>
where
    K: TenantKey,
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse;
    type Error = Error;
    type Future = LocalBoxFuture<'static, Result<ServiceResponse, Error>>;

    forward_ready!(service);

    fn call(&self, mut request: ServiceRequest) -> Self::Future {
        let tenant = (self.key)(&request);
        let serving = TenantQueue::new(&self.serving, tenant.clone());
        let reading = TenantQueue::new(&self.reading, tenant);
        let service = self.service.clone();
        let respond = async move {
            pace_request(&mut request);
            service.call(request).await.map(ServiceResponse::map_into_boxed_body)
        };
        Box::pin(async move {
            // Hold the connection weakly to avoid a reference cycle, because it owns this future.
            let connection = MovableTask::current()
                .filter(|task| task.kind == TaskKind::Connection)
                .map(|task| Rc::downgrade(&task));
            let Some(connection) = connection else {
                return relay::start(serving, respond).map_err(rejection)?.await;
            };
            let guard = ServingGuard { connection, reading };
            guard.move_connection(serving).map_err(rejection)?;
            next_poll().await;
            Ok(respond.await?.map_body(|_, body| match ResponseBody::new(body) {
                ResponseBody::Small(body) => body,
                ResponseBody::Streamed(body) => PacedBody::new(body, guard).boxed(),
            }))
        })
    }
}

/// A guard that lives as long as a request and its response. Dropping it moves the connection to
/// the `reading` queue.
struct ServingGuard {
    connection: Weak<MovableTask>,
    reading: TenantQueue,
}

impl ServingGuard {
    fn move_connection(&self, queue: TenantQueue) -> Result<(), Refused> {
        self.connection.upgrade().ok_or(Refused::Ended)?.move_to(queue)
    }
}

impl Drop for ServingGuard {
    fn drop(&mut self) {
        // This fails only if the connection is closed or the worker is stopping.
        let _ = self.move_connection(self.reading.clone());
    }
}

/// Returns the error response for a refused request. It does not reveal the limits to clients.
fn rejection(refused: Refused) -> Error {
    match refused {
        Refused::TenantFull(_) => {
            ErrorTooManyRequests("this tenant has too many unfinished requests; try again later")
        }
        _ => {
            ErrorServiceUnavailable("the server has too many unfinished requests; try again later")
        }
    }
}
