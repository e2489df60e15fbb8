//! The routes of the dashboard's live view, and the controls of the demo.

use futures_util::StreamExt;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::redaction::Redacted;
use serde_json::json;

use super::changes::done;
use super::request::{ApiRequest, ApiResult, ok};
use super::response::{ApiResponse, ServerEvent};
use crate::web::error::ApiError;
use crate::web::feed::{FindOwner, READERS_MAX, ReadPoints, WatchFeed};

pub(super) async fn events(ApiRequest { page, .. }: ApiRequest) -> ApiResult {
    let full = || {
        ApiError::unavailable(format!(
            "the dashboard has reached its limit of {READERS_MAX} viewers; close another tab"
        ))
    };
    let reader = page.started.feed.send(WatchFeed).await?.ok_or_else(full)?;
    Ok(ApiResponse::events(reader.events().map(ServerEvent::of_feed).take_until(page.closed())))
}

pub(super) async fn series(call: ApiRequest) -> ApiResult {
    let of = call.query.text("of")?.unwrap_or_else(|| "all".into());
    let points = call.page.started.feed.send(ReadPoints(of)).await?;
    ok(Redacted::public(json!({ "points": points })))
}

pub(super) async fn owner(call: ApiRequest) -> ApiResult {
    let key: String = call.query.text("key")?.unwrap_or_default();
    let place = HashRing::hash_of(&key) as f64 / u64::MAX as f64;
    let owner = call.page.started.feed.send(FindOwner(key)).await?;
    ok(Redacted::public(json!({ "owner": owner, "place": place })))
}

pub(super) async fn control_demo(call: ApiRequest) -> ApiResult {
    let action = call.request.match_info().query("action").to_owned();
    ok(Redacted::public(done(call.page.source.control(action, call.name()?).await)?))
}
