//! The dashboard's routing table, and the handlers for static files, metrics and health checks.

use std::sync::PoisonError;

use actix_web::dev::HttpServiceFactory;
use actix_web::http::header;
use actix_web::middleware::{DefaultHeaders, from_fn};
use actix_web::web::{self, resource};
use actix_web::{HttpRequest, HttpResponse};
use prometheus_client::encoding::{prometheus_text, text};

use super::error::ApiError;
use crate::monitoring::HealthReport;
use crate::web::assets::{ASSETS, Asset, POLICY};
use crate::web::dashboard::{Anybody, Dashboard, Scraper};
use crate::web::{access, api, audit};

/// Returns an actix-web service that serves the dashboard at `path`, such as `/mesh`. Pass it to
/// `App::service`.
///
/// The service handles every request under `path`, including `api/v1` and the `metrics`, `healthz` and
/// `readyz` endpoints. See the [module documentation](crate::web) for an example.
pub fn scope(path: &str, dashboard: &Dashboard) -> impl HttpServiceFactory + use<> {
    let headers = DefaultHeaders::new()
        .add((header::CONTENT_SECURITY_POLICY, POLICY))
        .add((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .add((header::REFERRER_POLICY, "same-origin"))
        .add((header::CACHE_CONTROL, "no-store"));
    let mut scope = web::scope(path.trim_end_matches('/'));
    for asset in ASSETS {
        scope = scope.service(resource(asset.path).app_data(asset).get(file).head(file));
    }
    scope
        .app_data(dashboard.clone())
        .service(resource("").get(add_trailing_slash))
        .service(resource("/metrics").get(metrics))
        .service(resource("/healthz").get(liveness).head(liveness))
        .service(resource("/readyz").get(readiness).head(readiness))
        .service(api::scope())
        .default_service(web::to(unknown))
        .wrap(from_fn(audit::log_changes))
        .wrap(headers)
}

/// Serves a static file. This needs no authentication, because the files hold no data and the page
/// itself prompts for the token.
async fn file(Anybody(page): Anybody, request: HttpRequest) -> Result<HttpResponse, ApiError> {
    page.access.check_host(&request)?;
    let asset: &&Asset = request.app_data().expect("its resource has it");
    Ok(HttpResponse::Ok().content_type(asset.kind).body(asset.text))
}

/// Redirects to the path with a trailing slash, because the page uses relative URLs.
async fn add_trailing_slash(request: HttpRequest) -> HttpResponse {
    let name = request.path().rsplit('/').next().unwrap_or_default();
    HttpResponse::PermanentRedirect()
        .insert_header((header::LOCATION, format!("./{name}/")))
        .finish()
}

async fn unknown() -> Result<HttpResponse, ApiError> {
    Err(ApiError::not_found(
        "path not found; try /, /api/v1/overview, /metrics, /healthz or /readyz",
    ))
}

/// Serves the metrics as OpenMetrics if the client accepts that, as Prometheus does, and otherwise
/// in the older Prometheus text format.
async fn metrics(Scraper(page): Scraper, request: HttpRequest) -> Result<HttpResponse, ApiError> {
    page.source.overviews().prepare_scrape().await;
    let mut body = String::new();
    let registry = page.registry.read().unwrap_or_else(PoisonError::into_inner);
    let (kind, encoded) =
        if access::header(&request, "accept").is_some_and(|it| it.contains("openmetrics-text")) {
            ("application/openmetrics-text; version=1.0.0", text::encode(&mut body, &registry))
        } else {
            ("text/plain; version=0.0.4", prometheus_text::encode(&mut body, &registry))
        };
    encoded.map_err(|_| ApiError::unavailable("failed to encode the metrics"))?;
    Ok(HttpResponse::Ok().content_type(format!("{kind}; charset=utf-8")).body(body))
}

async fn liveness(Anybody(page): Anybody) -> HttpResponse {
    health(&page.liveness.get_or_check(page.source.liveness()).await)
}

async fn readiness(Anybody(page): Anybody) -> HttpResponse {
    health(&page.readiness.get_or_check(page.source.readiness()).await)
}

fn health(report: &HealthReport) -> HttpResponse {
    if report.ok { HttpResponse::Ok() } else { HttpResponse::ServiceUnavailable() }.json(report)
}
