//! The successful responses of the API, which can be built only from redacted values.

use actix_web::HttpResponse;
use actix_web::http::{StatusCode, header};
use actix_web::web::Bytes;
use futures_util::{Stream, StreamExt};
use meshwork_protocol::redaction::Redacted;
use serde::Serialize;

pub(super) struct ApiResponse(HttpResponse);

impl ApiResponse {
    pub(super) fn json(status: StatusCode, body: Redacted<impl Serialize>) -> Self {
        Self(HttpResponse::build(status).json(body))
    }

    pub(super) fn json_file(text: &'static str) -> Self {
        Self(HttpResponse::Ok().content_type("application/json").body(text))
    }

    pub(super) fn no_content() -> Self {
        Self(HttpResponse::NoContent().finish())
    }

    pub(super) fn events(events: impl Stream<Item = ServerEvent> + 'static) -> Self {
        let response = HttpResponse::Ok()
            .content_type("text/event-stream")
            .insert_header(header::ContentEncoding::Identity)
            .insert_header(("x-accel-buffering", "no"))
            .streaming(events.map(|event| Ok::<_, !>(event.0)));
        Self(response)
    }

    pub(super) fn into_http(self) -> HttpResponse {
        self.0
    }
}

/// A server-sent event.
pub(super) struct ServerEvent(Bytes);

impl ServerEvent {
    pub(super) fn new(
        name: &'static str,
        id: Option<&str>,
        data: &Redacted<impl Serialize>,
    ) -> Self {
        // Remove any line breaks in stored JSON, because they would end the event's `data` line.
        let data =
            serde_json::to_string(data).expect("all keys are strings").replace(['\n', '\r'], " ");
        let id = id.map_or_default(|id| format!("id: {id}\n"));
        Self(format!("event: {name}\ndata: {data}\n{id}\n").into())
    }

    /// Wraps an event that the dashboard's feed has encoded. The feed holds no data of jobs.
    pub(super) fn of_feed(event: Bytes) -> Self {
        Self(event)
    }

    /// Returns an event that clients ignore.
    pub(super) fn comment() -> Self {
        Self(Bytes::from_static(b":\n\n"))
    }
}
