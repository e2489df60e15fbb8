//! A request to the API that has passed the checks of its route.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use actix_web::HttpRequest;
use actix_web::http::StatusCode;
use actix_web::web::Bytes;
use meshwork_protocol::id::JobId;
use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::limits::rules::excerpt;
use serde::Serialize;
use serde_json::json;

use super::fields::RequestFields;
use super::response::ApiResponse;
use crate::web::dashboard::Shared;
use crate::web::error::ApiError;
use crate::web::user::Principal;

pub(super) type ApiResult = Result<ApiResponse, ApiError>;

pub(super) struct ApiRequest {
    pub(super) page: Arc<Shared>,
    pub(super) caller: Principal,
    pub(super) request: HttpRequest,
    pub(super) query: RequestFields,
    pub(super) body: Bytes,
}

impl ApiRequest {
    /// Returns the `{id}` of the path.
    pub(super) fn job(&self) -> Result<JobId, ApiError> {
        let id = self.request.match_info().query("id");
        id.parse().map_err(|_| ApiError::bad("id", format!("{:?} is not a UUID", excerpt(id))))
    }

    /// Returns the `{name}` of the path, percent-decoded.
    pub(super) fn name<T: FromStr<Err: Display>>(&self) -> Result<T, ApiError> {
        #[derive(serde::Deserialize)]
        struct Path {
            name: String,
        }

        let Path { name } =
            self.request.match_info().load().map_err(|e| ApiError::bad("name", e))?;
        name.parse().map_err(|error| ApiError::bad("name", error))
    }

    /// Responds to an idempotent change, which `done` describes.
    pub(super) fn changed(&self, has_changed: bool, done: impl Display) -> ApiResult {
        if has_changed {
            self.page.mark(done.to_string());
        }
        self.confirm(has_changed, done)
    }

    /// Like [`changed`](Self::changed), but does not add a mark to the charts.
    pub(super) fn confirm(&self, has_changed: bool, done: impl Display) -> ApiResult {
        self.page.changed();
        let note = if has_changed { "" } else { " (no change)" };
        ok(Redacted::public(json!({ "done": format!("{done}{note}"), "changed": has_changed })))
    }
}

pub(super) fn ok(body: Redacted<impl Serialize>) -> ApiResult {
    Ok(ApiResponse::json(StatusCode::OK, body))
}

pub(super) fn not_found(job: JobId) -> ApiError {
    ApiError::not_found(format!("job {job} was not found"))
}
