//! Reads the filter that lists, counts, groups and bulk actions share.

use meshwork_protocol::bounds::KEY_BYTES_MAX;
use meshwork_protocol::redaction::Redaction;
use meshwork_protocol::store::bounds::NUMBER_MAX;
use meshwork_protocol::store::inspect::search::{GroupId, WaitFilter};
use meshwork_protocol::store::{JobQuery, JobStatus};

use super::fields::RequestFields;
use crate::web::error::ApiError;

pub(super) const FILTER: &[&str] = &[
    "status",
    "queue",
    "handler",
    "tenant",
    "key",
    "node",
    "error",
    "arguments",
    "accepted_from_ms",
    "accepted_before_ms",
    "during",
    "halted",
    "version",
    "waits_for",
    "unique",
    "metadata",
    "top_level",
];

pub(super) fn read(fields: &RequestFields, redaction: &Redaction) -> Result<JobQuery, ApiError> {
    let mut query = JobQuery::default();
    query.statuses = fields.list("status", JobStatus::ALL.len())?.unwrap_or_default();
    query.queue = fields.text("queue")?;
    query.handler = fields.text("handler")?;
    query.tenant = fields.text("tenant")?;
    query.key = short_text(fields, "key")?;
    query.node = fields.text("node")?;
    query.error = short_text(fields, "error")?;
    query.arguments = short_text(fields, "arguments")?;
    query.accepted_from_ms = fields.number("accepted_from_ms", 0..=NUMBER_MAX)?;
    query.accepted_before_ms = fields.number("accepted_before_ms", 0..=NUMBER_MAX)?;
    query.during = fields.text("during")?;
    query.halted = fields.flag("halted")?;
    query.top_level = fields.flag("top_level")?;
    query.version = fields.number("version", 0..=u32::MAX)?;
    query.unique = short_text(fields, "unique")?;
    query.waits_for = short_text(fields, "waits_for")?;
    if let Some(text) = &query.waits_for {
        WaitFilter::parse(text).map_err(|error| fields.bad("waits_for", error))?;
    }
    if let Some(entry) = fields.text::<String>("metadata")? {
        let (key, value) = entry
            .split_once('=')
            .ok_or_else(|| fields.bad("metadata", "expected KEY=VALUE, such as order=1042"))?;
        query.metadata = Some((key.into(), value.into()));
    }
    redaction.restrict(&mut query).map_err(|name| {
        let reason = format!(
            "this server redacts {name}, and a search would reveal them; filter by tenant, key or \
             error instead"
        );
        ApiError::forbidden(reason).of_field(&fields.path(name))
    })?;
    Ok(query)
}

fn short_text(fields: &RequestFields, name: &str) -> Result<Option<String>, ApiError> {
    let bytes =
        |text: &str| if name == "error" { GroupId::split(text).0.len() } else { text.len() };
    match fields.text::<String>(name)? {
        Some(text) if bytes(&text) > KEY_BYTES_MAX => Err(fields
            .bad(name, format!("has {} bytes, at most {KEY_BYTES_MAX} are allowed", text.len()))),
        // PostgreSQL rejects text that contains a NUL character.
        Some(text) if text.contains('\0') => {
            Err(fields.bad(name, "contains a NUL character; remove it"))
        }
        text => Ok(text),
    }
}
