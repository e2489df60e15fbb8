//! Limits the number of API requests that are served concurrently.

use std::rc::{Rc, Weak};
use std::sync::Arc;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::middleware::Next;
use actix_web::{HttpMessage, HttpRequest};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::error::ApiError;

/// The maximum number of API requests that may wait for the store or for a body.
pub(super) const REQUESTS_MAX: usize = 128;
/// The maximum number of read-only requests within `REQUESTS_MAX`, so that readers cannot lock out
/// producers and operators.
const READS_MAX: usize = 96;

/// Limits the number of API requests in progress.
pub(super) struct RequestLimiter {
    requests: Arc<Semaphore>,
    reads: Arc<Semaphore>,
}

impl RequestLimiter {
    pub(super) fn new() -> Self {
        Self {
            requests: Semaphore::new(REQUESTS_MAX).into(),
            reads: Semaphore::new(READS_MAX).into(),
        }
    }

    fn take(&self, is_read: bool) -> Result<RequestGuard, ApiError> {
        let take = |limiter: &Arc<Semaphore>, max: usize, what: &str| {
            limiter.clone().try_acquire_owned().map_err(|_| {
                ApiError::unavailable(format!(
                    "{max} {what} are in progress, which is this node's limit; nothing was done; retry later"
                ))
            })
        };
        Ok(RequestGuard {
            _read: is_read.then(|| take(&self.reads, READS_MAX, "reading requests")).transpose()?,
            _request: take(&self.requests, REQUESTS_MAX, "requests")?,
        })
    }
}

/// Counts one request against the [`RequestLimiter`] until it is dropped.
pub(super) struct RequestGuard {
    _read: Option<OwnedSemaphorePermit>,
    _request: OwnedSemaphorePermit,
}

impl RequestGuard {
    /// Returns the guard of a request, if it is limited, so that a response can hold it
    /// after the handler returns.
    pub(super) fn of(request: &HttpRequest) -> Option<Rc<Self>> {
        request.extensions().get::<Weak<Self>>().and_then(Weak::upgrade)
    }
}

/// Refuses requests to the API beyond [`REQUESTS_MAX`] or [`READS_MAX`].
///
/// While the store hangs, unlimited requests would take every connection, and the node would fail
/// its liveness probe. The routes that report such an outage never wait long, and are exempt.
pub(super) async fn limit_requests(
    request: ServiceRequest,
    next: Next<impl MessageBody>,
) -> actix_web::Result<ServiceResponse<impl MessageBody>> {
    let route = request.path().strip_prefix("/api/v1/");
    let is_exempt =
        |route: &str| matches!(route, "session" | "overview") || route.starts_with("dashboard/");
    let may_wait = route.is_some_and(|route| !is_exempt(route));
    let limiter = request.app_data::<RequestLimiter>().filter(|_| may_wait);
    let guard = limiter.map(|it| it.take(request.method().is_safe())).transpose()?.map(Rc::new);
    if let Some(guard) = &guard {
        request.extensions_mut().insert(Rc::downgrade(guard));
    }
    next.call(request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_requests_cannot_use_up_the_capacity_for_change_requests() {
        let limiter = RequestLimiter::new();
        let fill = |is_read| std::iter::from_fn(|| limiter.take(is_read).ok()).collect::<Vec<_>>();
        let taken = [true, false].map(fill);
        assert_eq!(taken.each_ref().map(Vec::len), [READS_MAX, REQUESTS_MAX - READS_MAX]);
        drop(taken);
        assert_eq!(fill(false).len(), REQUESTS_MAX);
    }
}
