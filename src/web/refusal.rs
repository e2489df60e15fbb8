//! The error response of the HTTP API: a status code and a human-readable message.

use actix_web::http::{StatusCode, header};
use actix_web::{HttpResponse, ResponseError};
use meshwork_protocol::store::StoreError;

#[derive(Debug, thiserror::Error)]
#[error("{1}")]
pub(super) struct Refusal(pub(super) StatusCode, pub(super) String);

impl Refusal {
    pub(super) fn bad(what: &str, error: impl std::fmt::Display) -> Self {
        Self(StatusCode::BAD_REQUEST, format!("{what}: {error}"))
    }

    pub(super) fn unavailable(reason: impl Into<String>) -> Self {
        Self(StatusCode::SERVICE_UNAVAILABLE, reason.into())
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl From<actix::MailboxError> for Refusal {
    fn from(_: actix::MailboxError) -> Self {
        Self::unavailable("the dashboard's background thread has stopped; the node is not affected")
    }
}

impl ResponseError for Refusal {
    fn status_code(&self) -> StatusCode {
        self.0
    }

    fn error_response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.0);
        match self.0 {
            StatusCode::UNAUTHORIZED => {
                response.insert_header((header::WWW_AUTHENTICATE, "Bearer"))
            }
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                response.insert_header((header::RETRY_AFTER, "1"))
            }
            _ => &mut response,
        }
        .json(serde_json::json!({ "error": self.1 }))
    }
}
