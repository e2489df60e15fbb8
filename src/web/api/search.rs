//! The routes that list, count and group jobs.

use meshwork_protocol::store::{FoundJob, JobStatus};

use super::call::{Call, Reply, ok};
use super::filter;
use crate::web::redaction::Redaction;

pub(super) const LISTED_DEFAULT: usize = 50;
const LISTED_MAX: usize = 500;

pub(super) async fn list(Call { page, query, .. }: Call) -> Reply {
    let filter = filter::read(&query, page.access.redaction())?;
    let max = query.number("limit", 1..=LISTED_MAX)?.unwrap_or(LISTED_DEFAULT);
    let cursor = query.text("cursor")?;
    let _admitted = page.admit_searcher()?;
    let mut found = page.scan(async move |admin| admin.search(&filter, cursor, max).await).await?;
    found.jobs.iter_mut().for_each(|job| redact(job, page.access.redaction()));
    ok(found)
}

pub(super) async fn count(Call { page, query, .. }: Call) -> Reply {
    let filter = filter::read(&query, page.access.redaction())?;
    let cursor = query.text("cursor")?;
    let _admitted = page.admit_searcher()?;
    ok(page.scan(async move |admin| admin.count(&filter, cursor).await).await?)
}

pub(super) async fn groups(Call { page, query, .. }: Call) -> Reply {
    let filter = filter::read(&query, page.access.redaction())?;
    if filter.statuses.iter().any(|status| *status != JobStatus::Dead) {
        return Err(query.bad("status", "only dead jobs are grouped; use `dead`, or leave it out"));
    }
    let _admitted = page.admit_searcher()?;
    let mut found = page.scan(async move |admin| admin.groups(&filter).await).await?;
    page.access.redaction().apply_to_errors(found.groups.iter_mut().map(|it| &mut it.error));
    ok(found)
}

pub(super) fn redact(job: &mut FoundJob, redaction: &Redaction) {
    redaction.apply_to_errors(&mut job.error);
    redaction.apply_to_options(job.handler.as_str(), &mut job.options);
    let preview = job.arguments_preview.take();
    let preview = preview.and_then(|preview| redaction.preview(job.handler.as_str(), &preview));
    job.arguments_preview = preview.as_deref().map(Into::into);
}
