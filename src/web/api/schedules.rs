//! The routes that list, add, remove, pause and trigger schedules. They need the `periodic` feature.

#[cfg(not(feature = "periodic"))]
pub(super) use self::disabled::{
    refuse as add, refuse as remove, refuse as list, refuse as pause, refuse as resume,
    refuse as trigger,
};
#[cfg(feature = "periodic")]
pub(super) use self::enabled::{add, list, pause, remove, resume, trigger};

#[cfg(not(feature = "periodic"))]
mod disabled {
    use actix_web::http::StatusCode;

    use crate::web::api::request::{ApiRequest, ApiResult};
    use crate::web::error::ApiError;

    pub(in crate::web::api) async fn refuse(_: ApiRequest) -> ApiResult {
        let reason = "this node was built without schedules; enable meshwork's `periodic` feature";
        Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, reason))
    }
}

#[cfg(feature = "periodic")]
mod enabled {
    use meshwork_protocol::classify;
    use meshwork_protocol::id::Tenant;
    use meshwork_protocol::redaction::Redacted;
    use meshwork_protocol::schedule::bounds::{PAGE_MAX, REQUEST_ID_BYTES_MAX};
    use serde_json::json;

    use crate::Schedule;
    use crate::periodic::admin::{ScheduleAdmin, Triggered};
    use crate::periodic::error::ScheduleChangeError;
    use crate::periodic::query::{ScheduleName, SchedulePage};
    use crate::periodic::status::ScheduleStatus;
    use crate::periodic::template::Template;
    use crate::web::api::fields::RequestFields;
    use crate::web::api::request::{ApiRequest, ApiResult, ok};
    use crate::web::error::ApiError;

    classify! { ScheduleStatus:
        public(
            tenant, name, handler, cron, zone, catch_up, source, undeclared, paused_ms, last_run_ms, last_job,
            duplicate_ms, next_run_ms, last_skipped_ms, overdue_ms, triggered_ms, warning,
        ),
        options => options(handler.as_str()),
        error => error(),
    }

    classify! { SchedulePage: public(next), schedules => nested() }

    pub(in crate::web::api) async fn list(ApiRequest { page, query, .. }: ApiRequest) -> ApiResult {
        let (tenant, cursor) = (query.text("tenant")?, query.text("cursor")?);
        let max = query.number("limit", 1..=PAGE_MAX as usize)?.unwrap_or(PAGE_MAX as usize);
        let found = page.look_up(async move |admin| {
            Ok(ScheduleAdmin(admin.store()).page(Option::as_ref(&tenant), cursor, max).await?)
        });
        ok(page.redact(found.await?))
    }

    pub(in crate::web::api) async fn add(call: ApiRequest) -> ApiResult {
        let body = RequestFields::of_body(&call.body, &["cron", "zone", "catch_up", "job"])?;
        let cron: String = body.text("cron")?.ok_or_else(|| body.bad("cron", "required"))?;
        let mut schedule = Schedule::cron(&cron).map_err(|error| body.bad("cron", error))?;
        if let Some(zone) = body.text::<String>("zone")? {
            schedule = schedule.in_zone(&zone).map_err(|error| body.bad("zone", error))?;
        }
        if let Some(policy) = body.text("catch_up")? {
            schedule = schedule.catch_up(policy).map_err(|error| body.bad("catch_up", error))?;
        }
        let job = body.given("job").ok_or_else(|| body.bad("job", "required"))?;
        let job = Template::parse(job).map_err(|error| body.bad("job", error))?;
        let name = ScheduleName::of(&job.tenant, call.name::<String>()?);
        let added = ScheduleAdmin(call.page.source.store()).add(&name.name, &schedule, job).await;
        let has_changed = added.map_err(refusal)?;
        wake_node(&call).await;
        call.changed(has_changed, format!("schedule {name} is added"))
    }

    /// A removal cannot be undone, so it never looks for the name in other tenants.
    pub(in crate::web::api) async fn remove(call: ApiRequest) -> ApiResult {
        let tenant = call.query.text("tenant")?.unwrap_or_else(Tenant::default_tenant);
        let name = ScheduleName::of(&tenant, call.name::<String>()?);
        if !ScheduleAdmin(call.page.source.store()).remove(&name).await.map_err(refusal)? {
            return Err(refusal(ScheduleChangeError::Unknown(name.name)));
        }
        wake_node(&call).await;
        call.changed(true, format!("schedule {name} is removed"))
    }

    fn target(call: &ApiRequest) -> Result<ScheduleName, ApiError> {
        Ok(ScheduleName { tenant: call.query.text("tenant")?, name: call.name()? })
    }

    pub(in crate::web::api) async fn pause(call: ApiRequest) -> ApiResult {
        set_paused(call, true).await
    }

    pub(in crate::web::api) async fn resume(call: ApiRequest) -> ApiResult {
        set_paused(call, false).await
    }

    async fn set_paused(call: ApiRequest, is_paused: bool) -> ApiResult {
        let name = target(&call)?;
        let set = ScheduleAdmin(call.page.source.store()).set_paused(&name, is_paused).await;
        let has_changed = set.map_err(refusal)?;
        wake_node(&call).await;
        let state = if is_paused { "paused" } else { "resumed" };
        call.changed(has_changed, format!("schedule {name} is {state}"))
    }

    pub(in crate::web::api) async fn trigger(call: ApiRequest) -> ApiResult {
        let name = target(&call)?;
        let admin = ScheduleAdmin(call.page.source.store());
        let id = call.query.text::<String>("request_id")?;
        if id.as_ref().is_some_and(|id| id.len() > REQUEST_ID_BYTES_MAX) {
            let reason = format!("at most {REQUEST_ID_BYTES_MAX} bytes are allowed");
            return Err(call.query.bad("request_id", reason));
        }
        let (triggered, is_repeated) =
            admin.trigger_once(&name, id.as_deref(), wake_node(&call)).await.map_err(refusal)?;
        call.page.changed();
        if !is_repeated {
            call.page.mark_job(format!("schedule {name} was triggered"));
        }
        let done = match triggered {
            Triggered::Enqueued(job) if is_repeated => {
                format!("the earlier request has triggered schedule {name} already, as job {job}")
            }
            Triggered::Duplicate(job) => {
                format!("schedule {name} enqueued nothing, because job {job} has its unique key")
            }
            Triggered::Enqueued(job) => format!("schedule {name} will run once, as job {job}"),
            Triggered::Pending(_) => {
                format!("schedule {name} will run once when a node that declares it is running")
            }
        };
        ok(Redacted::public(
            json!({ "done": done, "job": triggered.job(), "outcome": triggered.outcome() }),
        ))
    }

    /// Lets this node act on a change without waiting for its next poll.
    async fn wake_node(call: &ApiRequest) {
        if let Some(node) = call.page.source.node() {
            node.sweep_schedules(None).await;
        }
    }

    fn refusal(error: ScheduleChangeError) -> ApiError {
        match error {
            ScheduleChangeError::Store(error) => error.into(),
            ScheduleChangeError::Unknown(_) => ApiError::not_found(error.to_string()),
            ScheduleChangeError::Ambiguous { .. } => ApiError::bad("tenant", error),
            ScheduleChangeError::BadJob(_) => ApiError::bad("job", error),
            ScheduleChangeError::BadName(_) => ApiError::bad("name", error),
            ScheduleChangeError::BadExpression { .. } => ApiError::bad("cron", error),
            _ => ApiError::conflict(error.to_string()),
        }
    }
}
