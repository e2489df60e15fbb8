//! The routes that list, look up, count and group jobs.

use meshwork_protocol::redaction::Redacted;
use meshwork_protocol::store::JobStatus;
use serde_json::json;

use super::filter;
use super::request::{ApiRequest, ApiResult, ok};

pub(super) const LISTED_DEFAULT: usize = 50;
const LISTED_MAX: usize = 500;
/// Keeps the URL of a lookup within the 8 KiB that proxies commonly allow.
const LOOKED_UP_MAX: usize = 100;

pub(super) async fn list(ApiRequest { page, query, .. }: ApiRequest) -> ApiResult {
    let mut filter = filter::read(&query, page.access.redaction())?;
    filter.newest_first = query.flag("newest_first")?;
    let max = query.number("limit", 1..=LISTED_MAX)?.unwrap_or(LISTED_DEFAULT);
    let cursor = query.text("cursor")?;
    let _admitted = page.admit_searcher()?;
    let found = page.scan(async move |admin| admin.search(&filter, cursor, max).await).await?;
    ok(page.redact(found))
}

pub(super) async fn look_up(ApiRequest { page, query, .. }: ApiRequest) -> ApiResult {
    let ids = query.list("ids", LOOKED_UP_MAX)?;
    let ids =
        ids.ok_or_else(|| query.bad("ids", "missing; expected job ids, separated by commas"))?;
    let jobs = page.look_up(async move |admin| Ok(admin.describe_with_options(ids).await?)).await?;
    ok(page.redact(jobs).view(|jobs| json!({ "jobs": jobs })))
}

pub(super) async fn count(ApiRequest { page, query, .. }: ApiRequest) -> ApiResult {
    let filter = filter::read(&query, page.access.redaction())?;
    let cursor = query.text("cursor")?;
    let _admitted = page.admit_searcher()?;
    let count = page.scan(async move |admin| admin.count(&filter, cursor).await).await?;
    ok(Redacted::public(count))
}

pub(super) async fn groups(ApiRequest { page, query, .. }: ApiRequest) -> ApiResult {
    let filter = filter::read(&query, page.access.redaction())?;
    if filter.statuses.iter().any(|status| *status != JobStatus::Dead) {
        return Err(query.bad("status", "only dead jobs are grouped; use `dead`, or leave it out"));
    }
    let _admitted = page.admit_searcher()?;
    let found = page.scan(async move |admin| admin.groups(&filter).await).await?;
    ok(page.redact(found))
}
