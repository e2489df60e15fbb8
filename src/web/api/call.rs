//! A request to the API that has passed the checks of its route.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use actix_web::HttpRequest;
use actix_web::http::StatusCode;
use actix_web::web::Bytes;
use meshwork_protocol::id::JobId;
use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::mesh_limits::excerpt;
use serde::Serialize;
use serde_json::json;

use super::fields::Fields;
use super::response::Response;
use crate::web::dashboard::Shared;
use crate::web::refusal::Refusal;
use crate::web::user::Caller;

pub(super) type Reply = Result<Response, Refusal>;

pub(super) struct Call {
    pub(super) page: Arc<Shared>,
    pub(super) caller: Caller,
    pub(super) request: HttpRequest,
    pub(super) query: Fields,
    pub(super) body: Bytes,
}

impl Call {
    /// Returns the `{id}` of the path.
    pub(super) fn job(&self) -> Result<JobId, Refusal> {
        let id = self.request.match_info().query("id");
        id.parse().map_err(|_| Refusal::bad("id", format!("{:?} is not a UUID", excerpt(id))))
    }

    /// Returns the `{name}` of the path, percent-decoded.
    pub(super) fn name<T: FromStr<Err: Display>>(&self) -> Result<T, Refusal> {
        #[derive(serde::Deserialize)]
        struct Path {
            name: String,
        }

        let Path { name } =
            self.request.match_info().load().map_err(|e| Refusal::bad("name", e))?;
        name.parse().map_err(|error| Refusal::bad("name", error))
    }

    /// Responds to an idempotent change, which `done` describes.
    pub(super) fn changed(&self, has_changed: bool, done: impl Display) -> Reply {
        if has_changed {
            self.page.mark(done.to_string());
        }
        self.confirm(has_changed, done)
    }

    /// Like [`changed`](Self::changed), but does not add a mark to the charts.
    pub(super) fn confirm(&self, has_changed: bool, done: impl Display) -> Reply {
        self.page.changed();
        let note = if has_changed { "" } else { " (no change)" };
        ok(Redacted::public(json!({ "done": format!("{done}{note}"), "changed": has_changed })))
    }
}

pub(super) fn ok(body: Redacted<impl Serialize>) -> Reply {
    Ok(Response::json(StatusCode::OK, body))
}
