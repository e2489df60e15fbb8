//! Logs each request for a change once: who sent it, from where, what it asked for, and the result.
//!
//! A middleware writes the entries, so no route can omit them. Unauthenticated requests are not
//! logged, because anybody could fill the log with them.

use std::cell::{Cell, OnceCell};
use std::net::SocketAddr;
use std::rc::Rc;

use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::StatusCode;
use actix_web::middleware::Next;
use actix_web::{HttpMessage, HttpRequest};
use serde_json::Value;

use crate::web::user::Principal;

/// The maximum length of one field of an entry. It fits about 100 job ids.
const TEXT_BYTES_MAX: usize = 4 << 10;

struct AuditEntry {
    request: String,
    peer: Option<SocketAddr>,
    forwarded_for: Option<String>,
    caller: OnceCell<Principal>,
    detail: OnceCell<String>,
    is_written: Cell<bool>,
}

/// Writes an audit entry unless it was written before. This is a macro because a `tracing` target
/// has to be a constant.
///
/// All text is logged in fields of type `str`, which `tracing` subscribers quote and escape.
macro_rules! write_entry {
    ($target:literal, $entry:expr, $status:expr, $result:expr) => {
        if let Some(caller) = $entry.caller.get()
            && !$entry.is_written.replace(true)
        {
            tracing::info!(
                target: $target,
                user = caller.name().map(shortened),
                via = caller.via(),
                peer = $entry.peer.map(tracing::field::display),
                forwarded_for = $entry.forwarded_for.as_deref().map(shortened),
                request = shortened(&$entry.request),
                detail = $entry.detail.get().map(|detail| shortened(detail)),
                status = $status.map(|status: StatusCode| status.as_u16()),
                result = shortened($result),
                "change requested over HTTP",
            );
        }
    };
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        let result = "unknown, because the connection was closed; the change may have been made";
        write_entry!("meshwork::audit", self, None, result);
    }
}

fn entry_of(request: &HttpRequest) -> Option<Rc<AuditEntry>> {
    request.extensions().get().cloned()
}

/// Records the request's authenticated caller.
pub(super) fn identify(request: &HttpRequest, caller: &Principal) {
    if let Some(entry) = entry_of(request) {
        entry.caller.get_or_init(|| caller.clone());
    }
}

/// Records a summary of the request's body. `detail` must not contain a job's arguments.
pub(super) fn describe(request: &HttpRequest, detail: String) {
    if let Some(entry) = entry_of(request) {
        entry.detail.get_or_init(|| detail);
    }
}

/// Writes the audit entry for an enqueued job immediately, because the response may wait for the
/// job and contain its result. These entries have their own `tracing` target, so that a busy
/// service can turn them off.
pub(super) fn enqueued(request: &HttpRequest, status: StatusCode, result: &str) {
    if let Some(entry) = entry_of(request) {
        write_entry!("meshwork::audit::enqueue", entry, Some(status), result);
    }
}

/// Logs every authenticated request for a change, as actix-web middleware.
pub(super) async fn log_changes(
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    if request.method().is_safe() {
        return next.call(request).await;
    }
    let forwarded_for = ["x-forwarded-for", "forwarded", "x-real-ip"]
        .into_iter()
        .find_map(|name| request.headers().get(name));
    let entry = Rc::new(AuditEntry {
        request: format!("{} {}", request.method(), request.uri()),
        peer: request.peer_addr(),
        forwarded_for: forwarded_for.map(|it| String::from_utf8_lossy(it.as_bytes()).into()),
        caller: OnceCell::new(),
        detail: OnceCell::new(),
        is_written: Cell::new(false),
    });
    request.extensions_mut().insert(entry.clone());
    let response = next.call(request).await?;
    if entry.is_written.get() {
        return Ok(response);
    }
    Ok(response.map_body(|head, body| {
        let body = body.try_into_bytes();
        let result = body.as_deref().map_or_default(result_of);
        write_entry!("meshwork::audit", entry, Some(head.status), &result);
        body.map_or_else(|stream| stream, BoxBody::new)
    }))
}

/// Returns a response's `done` or `error` message, or else its whole JSON text.
fn result_of(body: &[u8]) -> String {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    body["done"].as_str().or(body["error"].as_str()).map_or_else(|| body.to_string(), Into::into)
}

#[cfg(all(test, feature = "cli"))]
mod tests {
    use std::io::{Read, Seek};
    use std::sync::Arc;

    use actix_web::dev::Service;
    use actix_web::middleware::from_fn;
    use actix_web::{App, HttpResponse, test, web};
    use futures_util::FutureExt;

    use super::*;
    use crate::web::user::{Role, User};

    async fn stall(request: HttpRequest) -> HttpResponse {
        identify(&request, &Principal::Login(User::new("ada\nbob", Role::Operator)));
        std::future::pending().await
    }

    #[test_macros::actix]
    async fn change_request_is_logged_with_its_user_even_if_the_connection_closes() {
        let file = Arc::new(tempfile::tempfile().unwrap());
        let log = tracing_subscriber::fmt().with_writer(file.clone()).with_ansi(false);
        // Create a second subscriber. With only one, another test's thread could disable a
        // `tracing` callsite for all threads.
        let _second = tracing::Dispatch::new(tracing_subscriber::registry());
        let _default = tracing::subscriber::set_default(log.without_time().finish());
        let app = App::new().default_service(web::to(stall)).wrap(from_fn(log_changes));
        let app = test::init_service(app).await;
        assert!(
            app.call(test::TestRequest::post().uri("/x").to_request()).now_or_never().is_none()
        );

        let (mut file, mut logged) = (&*file, String::new());
        file.rewind().and_then(|()| file.read_to_string(&mut logged)).unwrap();
        assert_eq!(
            logged,
            " INFO meshwork::audit: change requested over HTTP user=\"ada\\nbob\" via=\"login\" \
             request=\"POST /x\" result=\"unknown, because the connection was closed; the change \
             may have been made\"\n"
        );
    }
}
