//! The table of the API's routes, and the checks that precede every handler.

use actix_rt::time::timeout;
use actix_web::dev::HttpServiceFactory;
use actix_web::http::StatusCode;
use actix_web::http::header::{self, HeaderValue};
use actix_web::web::{self, Bytes, Payload};
use actix_web::{HttpRequest, HttpResponse, ResponseError};
use futures_util::future::LocalBoxFuture;
use meshwork_protocol::bounds::ARGUMENT_BYTES_MAX;
use meshwork_protocol::durable::bounds::STATE_BYTES_MAX;

use super::fields::RequestFields;
use super::filter::FILTER;
use super::request::{ApiRequest, ApiResult};
use super::response::ApiResponse;
use super::{
    actors, changes, controls, dashboard, detail, enqueue, events, flows, outcome, overview,
    retention, schedules, search, tenants, weights,
};
use crate::web::connection::{self, BODY_LIMIT};
use crate::web::dashboard::Anybody;
use crate::web::error::ApiError;

const OPENAPI: &str = include_str!("openapi.json");
/// The maximum size of an ordinary body. It fits 1,000 job ids, however the JSON is indented.
const BODY_BYTES_MAX: usize = 64 << 10;
const JOB_BYTES_MAX: usize = ARGUMENT_BYTES_MAX + BODY_BYTES_MAX;
const ACTOR_BYTES_MAX: usize = STATE_BYTES_MAX + BODY_BYTES_MAX;

struct Route {
    /// `GET` requires a viewer, and every other method an operator.
    method: &'static str,
    path: &'static str,
    /// The query parameters, in groups.
    parameters: &'static [&'static [&'static str]],
    /// `None` if the route takes no body.
    body_bytes_max: Option<usize>,
    handler: fn(ApiRequest) -> LocalBoxFuture<'static, ApiResult>,
}

macro_rules! routes {
    ($($method:ident $path:literal $([$($group:expr),*])? $(body $bytes:ident)? => $handler:path,)*) => {
        &[$(Route {
            method: stringify!($method),
            path: $path,
            parameters: &[$($($group),*)?],
            body_bytes_max: routes!(@optional $($bytes)?),
            handler: |call| Box::pin($handler(call)),
        }),*]
    };
    (@optional) => { None };
    (@optional $bytes:ident) => { Some($bytes) };
}

/// The first path that matches is used. Routes with the same path must be adjacent.
const ROUTES: &[Route] = routes! {
    GET "/session" => overview::session,
    GET "/overview" => overview::all,
    GET "/history" [&["period", "queue", "handler"]] => overview::history,
    GET "/jobs" [FILTER, &["newest_first", "limit", "cursor"]] => search::list,
    POST "/jobs" [&["wait_s"]] body JOB_BYTES_MAX => enqueue::enqueue,
    GET "/jobs/count" [FILTER, &["cursor"]] => search::count,
    GET "/jobs/groups" [FILTER] => search::groups,
    GET "/jobs/lookup" [&["ids"]] => search::look_up,
    POST "/jobs/bulk" body BODY_BYTES_MAX => changes::many,
    GET "/jobs/{id}" => detail::read,
    DELETE "/jobs/{id}" => changes::delete,
    GET "/jobs/{id}/outcome" [&["wait_s"]] => outcome::read,
    GET "/jobs/{id}/events" [&["from"]] => events::follow,
    GET "/jobs/{id}/children" [&["step", "status", "offset"]] => detail::children,
    POST "/jobs/{id}/retry" [&["step", "accept_changes"]] => changes::retry,
    POST "/jobs/{id}/retry-dependants" => changes::retry_dependants,
    POST "/jobs/{id}/rewind" body BODY_BYTES_MAX => changes::rewind,
    POST "/jobs/{id}/cancel" => changes::cancel,
    POST "/jobs/{id}/run-now" => changes::run_now,
    POST "/jobs/{id}/update" body BODY_BYTES_MAX => changes::update,
    POST "/signals" body JOB_BYTES_MAX => flows::signal,
    GET "/actors" [&["name", "tenant", "prefix", "limit", "cursor"]] => actors::list,
    GET "/actors/{name}/{key}" [&["tenant"]] => actors::read,
    PUT "/actors/{name}/{key}" [&["tenant"]] body ACTOR_BYTES_MAX => actors::replace,
    DELETE "/actors/{name}/{key}" [&["tenant", "version"]] => actors::delete,
    GET "/actors/{name}/{key}/mailbox" [&["tenant"]] => actors::mailbox,
    GET "/actor-types" [&["tenant"]] => actors::types,
    GET "/singletons" => actors::singletons,
    POST "/singletons/{name}/resume" => actors::resume_singleton,
    GET "/queues" => overview::queues,
    POST "/queues/{name}/pause" => controls::pause_queue,
    POST "/queues/{name}/resume" => controls::resume_queue,
    GET "/limits" => controls::limits,
    PUT "/limits" body BODY_BYTES_MAX => controls::set_limit,
    DELETE "/limits" [&["scope", "pattern"]] => controls::remove_limit,
    POST "/pauses" body BODY_BYTES_MAX => controls::pause_gate,
    DELETE "/pauses" [&["scope", "name"]] => controls::resume_gate,
    GET "/retention" => retention::list,
    PUT "/retention" body BODY_BYTES_MAX => retention::set,
    DELETE "/retention" [&["selector"]] => retention::remove,
    POST "/tenants/{name}/erase" => tenants::erase,
    GET "/weights" [&["after"]] => weights::list,
    PUT "/tenants/{name}/weight" body BODY_BYTES_MAX => weights::set,
    DELETE "/tenants/{name}/weight" => weights::remove,
    GET "/erasures" => tenants::erasures,
    GET "/schedules" [&["tenant", "limit", "cursor"]] => schedules::list,
    PUT "/schedules/{name}" body JOB_BYTES_MAX => schedules::add,
    DELETE "/schedules/{name}" [&["tenant"]] => schedules::remove,
    POST "/schedules/{name}/pause" [&["tenant"]] => schedules::pause,
    POST "/schedules/{name}/resume" [&["tenant"]] => schedules::resume,
    POST "/schedules/{name}/trigger" [&["tenant", "request_id"]] => schedules::trigger,
    GET "/nodes" => overview::nodes,
    POST "/nodes/{name}/drain" => controls::drain,
    GET "/dashboard/events" => dashboard::events,
    GET "/dashboard/series" [&["of"]] => dashboard::series,
    GET "/dashboard/owner" [&["key"]] => dashboard::owner,
    POST "/demo/{action}/{name}" => dashboard::control_demo,
    GET "/openapi.json" => openapi,
};

pub(in crate::web) fn scope() -> impl HttpServiceFactory {
    let mut scope = web::scope("/api/v1").default_service(web::to(unknown));
    for routes in ROUTES.chunk_by(|a, b| a.path == b.path) {
        let handler = move |page, request, payload| dispatch(routes, page, request, payload);
        scope = scope.service(web::resource(routes[0].path).to(handler));
    }
    scope
}

async fn unknown() -> Result<HttpResponse, ApiError> {
    Err(ApiError::not_found("path not found; /api/v1/openapi.json lists the routes"))
}

async fn openapi(_: ApiRequest) -> ApiResult {
    Ok(ApiResponse::json_file(OPENAPI))
}

/// Answers a request for the path that `routes` share.
async fn dispatch(
    routes: &'static [Route],
    Anybody(page): Anybody,
    request: HttpRequest,
    payload: Payload,
) -> Result<HttpResponse, ApiError> {
    let Some(route) = routes.iter().find(|route| route.method == request.method().as_str()) else {
        return Ok(wrong_method(routes));
    };
    let caller = match route.method {
        "GET" => page.access.may_view(&request).await?,
        _ => page.access.may_change(&request).await?,
    };
    let query = RequestFields::of_query(request.query_string(), &route.parameters.concat())?;
    let body = match route.body_bytes_max {
        Some(bytes_max) => read_body(&request, payload, bytes_max).await?,
        None => Bytes::new(),
    };
    (route.handler)(ApiRequest { page, caller, request, query, body })
        .await
        .map(ApiResponse::into_http)
}

fn wrong_method(routes: &[Route]) -> HttpResponse {
    let allowed = routes.iter().map(|route| route.method).collect::<Vec<_>>().join(", ");
    let reason = format!("method not allowed; this path takes {allowed}");
    let mut response = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, reason).error_response();
    let allowed = HeaderValue::from_str(&allowed).expect("the names of methods are ASCII");
    response.headers_mut().insert(header::ALLOW, allowed);
    response
}

/// Reads a body, without the byte order mark that some Windows programs write.
async fn read_body(
    request: &HttpRequest,
    payload: Payload,
    bytes_max: usize,
) -> Result<Bytes, ApiError> {
    connection::await_body(request);
    match timeout(BODY_LIMIT, payload.to_bytes_limited(bytes_max)).await {
        Ok(Ok(Ok(body))) if body.starts_with("\u{feff}".as_bytes()) => Ok(body.slice(3..)),
        Ok(Ok(Ok(body))) => Ok(body),
        Ok(Ok(Err(error))) => {
            Err(ApiError::new(StatusCode::BAD_REQUEST, format!("failed to read the body: {error}")))
        }
        Ok(Err(_)) => Err(ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the body is larger than this route's limit of {bytes_max} bytes"),
        )),
        Err(_) => Err(ApiError::new(
            StatusCode::REQUEST_TIMEOUT,
            format!("the body did not arrive within {BODY_LIMIT:?}; nothing was changed"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    #[test]
    fn openapi_file_describes_exactly_the_served_routes_and_their_parameters() {
        let file: Value = serde_json::from_str(OPENAPI).unwrap();
        let mut described = BTreeSet::new();
        for (path, operations) in file["paths"].as_object().unwrap() {
            for (method, operation) in operations.as_object().unwrap() {
                let parameters = operation["parameters"].as_array().into_iter().flatten();
                let parameters = parameters.map(|it| match it["$ref"].as_str() {
                    Some(target) => file.pointer(&target[1..]).unwrap(),
                    None => it,
                });
                let (in_query, in_path): (Vec<_>, Vec<_>) =
                    parameters.partition(|it| it["in"] == "query");
                let name = |it: &Value| it["name"].as_str().unwrap().to_owned();
                let placeholders = path.split(['{', '}']).skip(1).step_by(2);
                assert!(in_path.into_iter().map(name).eq(placeholders), "{method} {path}");
                let query: Vec<_> = in_query.into_iter().map(name).collect();
                let has_body = operation.get("requestBody").is_some();
                described.insert(format!("{} {path} {query:?} {has_body}", method.to_uppercase()));
            }
        }
        let served =
            ROUTES.iter().map(|Route { method, path, parameters, body_bytes_max, .. }| {
                format!("{method} {path} {:?} {}", parameters.concat(), body_bytes_max.is_some())
            });
        assert_eq!(described, served.collect());
    }
}
