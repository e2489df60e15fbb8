//! The error response of the HTTP API: a status code, a human-readable message and the field at fault.

use std::fmt::Display;

use actix_web::http::{StatusCode, header};
use actix_web::{HttpResponse, ResponseError};
use meshwork_protocol::store::StoreError;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct ApiError {
    pub(super) status: StatusCode,
    message: String,
    field: Option<String>,
    /// Whether the response invites the client to send a bearer token.
    asks_for_token: bool,
    /// Whether the cause is a retryable error of the store.
    pub(super) is_transient: bool,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            field: None,
            asks_for_token: false,
            is_transient: false,
        }
    }

    /// Refuses the value of a parameter or body field.
    pub(super) fn bad(field: &str, error: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, format!("{field}: {error}")).of_field(field)
    }

    pub(super) fn no_token(message: &str) -> Self {
        Self { asks_for_token: true, ..Self::new(StatusCode::UNAUTHORIZED, message) }
    }

    pub(super) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(super) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    pub(super) fn of_field(self, field: &str) -> Self {
        Self { field: Some(field.into()), ..self }
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Encrypted(reason) => Self::forbidden(reason),
            error => {
                Self { is_transient: error.is_retryable(), ..Self::unavailable(error.to_string()) }
            }
        }
    }
}

impl From<actix::MailboxError> for ApiError {
    fn from(_: actix::MailboxError) -> Self {
        Self::unavailable("the dashboard's background thread has stopped; the node is not affected")
    }
}

impl ResponseError for ApiError {
    fn status_code(&self) -> StatusCode {
        self.status
    }

    fn error_response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.status);
        if self.asks_for_token {
            response.insert_header((header::WWW_AUTHENTICATE, "Bearer"));
        }
        if matches!(self.status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            response.insert_header((header::RETRY_AFTER, "1"));
        }
        response.json(serde_json::json!({ "error": self.message, "field": self.field }))
    }
}
