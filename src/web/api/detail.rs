//! The routes that show one job with its options, history and relations, and the children of a flow.

use std::time::Duration;

use meshwork_actors::admin::{Admin, Inspection, TracedJob};
use meshwork_protocol::classify;
use meshwork_protocol::flow::trace::{BarStatus, Trace};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::store::flows::mailbox::{CHILDREN_MAX, MailRecord};
use meshwork_protocol::store::inspect::waits::{WaitReason, awaits_event};
use meshwork_protocol::store::jobs::attempts::AttemptRecord;
use meshwork_protocol::store::{
    AttemptError, BulkAction, Describe, FoundJob, JobDetails, JobStatus, JobUpdate, StepRecord,
};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::changes::ACTIONS;
use super::request::{ApiRequest, ApiResult, not_found, ok};
use super::timeline::{self, TimelineEvent};
use crate::web::error::ApiError;

/// The maximum number of prerequisites listed. The same maximum applies to dependants.
const RELATED_MAX: usize = 100;

#[derive(Serialize)]
struct JobBody<'a> {
    #[serde(flatten)]
    job: &'a FoundJob,
    arguments: Option<&'a RawValue>,
    result: Option<&'a RawValue>,
    redacted: bool,
    run: u32,
    version: Option<u32>,
    progress: Option<&'a Progress>,
    options: Value,
    errors: &'a [AttemptError],
    started_attempts: &'a [AttemptRecord],
    steps: &'a [StepRecord],
    mailbox: Vec<Value>,
    #[serde(serialize_with = "meshwork_protocol::store::inspect::waits::with_texts")]
    waits_for: &'a [WaitReason],
    prerequisites: Vec<Value>,
    more_prerequisites: bool,
    dependants: Vec<Value>,
    more_dependants: bool,
    replaced_by: Option<JobId>,
    tick_ms: Option<u64>,
    timeline: Vec<TimelineEvent<'a>>,
    actions: Vec<Value>,
    retry_refusal: Option<&'a str>,
    parent: Option<Value>,
    trace: &'a Trace,
}

/// The stored data of a job and its related jobs.
struct JobWithRelations {
    job: FoundJob,
    detail: Inspection,
    traced_job: TracedJob,
    parent: Option<FoundJob>,
    prerequisites: Vec<FoundJob>,
    dependants: Vec<FoundJob>,
    has_cancelled_dependants: bool,
    may_update: bool,
    is_demo: bool,
    /// Whether any of the job's data is hidden.
    redacted: bool,
}

classify! { JobWithRelations:
    public(has_cancelled_dependants, may_update, is_demo),
    detail => nested(),
    traced_job => nested(),
    redacted => report(),
    parent => nested(),
    job => nested(),
    prerequisites => nested(),
    dependants => nested(),
}

impl JobWithRelations {
    async fn read(admin: Admin<'_>, id: JobId, is_demo: bool) -> Result<Self, ApiError> {
        let detail = admin.inspect(id, RELATED_MAX).await?.ok_or_else(|| not_found(id))?;
        let (of, max) = (detail.job.summary.id, RELATED_MAX + 1);
        let (mut job, prerequisites, dependants, cancelled, traced_job) = tokio::try_join!(
            admin.describe(Describe::Jobs(vec![of])),
            admin.describe(Describe::Prerequisites { of, max }),
            admin.describe(Describe::Dependants { of, max }),
            admin.cancelled_because_of(std::slice::from_ref(&of), 1),
            admin.traced_job(&detail),
        )?;
        let parent = match traced_job.parent {
            Some(parent) => admin.describe(Describe::Jobs(vec![parent])).await?.pop(),
            None => None,
        };
        let mut job = job.pop().ok_or_else(|| not_found(id))?;
        // Use the full error, because `describe` may truncate it.
        job.error = detail.job.summary.error.clone().or(job.error);
        let has_cancelled_dependants = !cancelled.is_empty();
        let no_change = JobUpdate::new();
        let may_update = job.allows(BulkAction::Update(&no_change))
            && admin.check_update(&no_change, vec![of]).await?.values().any(Result::is_ok);
        Ok(Self {
            job,
            detail,
            traced_job,
            parent,
            prerequisites,
            dependants,
            has_cancelled_dependants,
            may_update,
            is_demo,
            redacted: false,
        })
    }
}

pub(super) async fn read(call: ApiRequest) -> ApiResult {
    let (id, is_demo) = (call.job()?, call.page.source.node().is_none());
    let stored = call
        .page
        .look_up(async move |admin| JobWithRelations::read(admin, id, is_demo).await)
        .await?;
    let stored = call.page.redact(stored);
    ok(stored.view(body))
}

pub(super) async fn children(call: ApiRequest) -> ApiResult {
    let (id, query) = (call.job()?, &call.query);
    let (step, status) = (query.text::<String>("step")?, query.text::<String>("status")?);
    let only = status.map(|_| query.choice("status", &BarStatus::OF_JOBS)).transpose()?;
    let offset = query.number("offset", 0..=CHILDREN_MAX)?.unwrap_or(0);
    let page = call
        .page
        .look_up(async move |admin| {
            admin.children(id, step.as_deref(), only, offset).await?.ok_or_else(|| not_found(id))
        })
        .await?;
    ok(call.page.redact(page))
}

fn body(stored: &JobWithRelations) -> JobBody<'_> {
    let JobWithRelations { job, detail, traced_job, prerequisites, dependants, .. } = stored;
    let Inspection { job: record, waits_for, steps, mailbox, started_attempts, .. } = detail;
    let is_offered = |action: &BulkAction<'_>| match action {
        BulkAction::Delete if stored.is_demo => false,
        BulkAction::Delete if job.status.is_final() => {
            dependants.iter().all(|it| it.status.is_final())
        }
        BulkAction::Retry
            if traced_job.retry_refusal.is_some() || traced_job.has_standing_failure =>
        {
            false
        }
        BulkAction::Cancel if traced_job.is_cancelled => false,
        BulkAction::RunNow if awaits_event(waits_for, steps) => false,
        BulkAction::Update(_) => stored.may_update,
        _ => job.allows(*action),
    };
    let mut actions: Vec<_> = ACTIONS.into_iter().filter(is_offered).map(|it| json!(it)).collect();
    if !stored.is_demo {
        if !traced_job.trace.retryable_steps.is_empty() {
            actions.push("retry-step".into());
        }
        let has_standing_failure =
            traced_job.has_standing_failure && traced_job.retry_refusal.is_none();
        if has_standing_failure || !traced_job.trace.missing_steps.is_empty() {
            actions.push("accept-changes".into());
        }
    }
    // Dependants cannot be retried while this job is dead or cancelled.
    if stored.has_cancelled_dependants
        && !matches!(job.status, JobStatus::Dead | JobStatus::Cancelled)
    {
        actions.push("retry-dependants".into());
    }
    JobBody {
        job,
        arguments: serde_json::from_str(&record.arguments).ok(),
        result: record.result.as_deref().and_then(|result| serde_json::from_str(result).ok()),
        redacted: stored.redacted,
        run: record.run,
        version: record.version,
        progress: record.progress.as_ref(),
        options: options(record),
        errors: &record.errors,
        started_attempts,
        steps,
        mailbox: mailbox.iter().map(|entry| mail(entry, &traced_job.trace)).collect(),
        waits_for,
        prerequisites: related(prerequisites),
        more_prerequisites: prerequisites.len() > RELATED_MAX,
        dependants: related(dependants),
        more_dependants: dependants.len() > RELATED_MAX,
        replaced_by: record.replaced_by,
        tick_ms: record.tick_ms,
        timeline: timeline::of(job, &record.errors, steps, &traced_job.trace.bars),
        actions,
        retry_refusal: traced_job.retry_refusal.as_deref(),
        parent: related(stored.parent.as_slice()).pop(),
        trace: &traced_job.trace,
    }
}

/// Returns all options of a job as JSON. For compatibility, the fields that this route has always
/// returned are present even if they are not set.
fn options(JobDetails { options, origin, .. }: &JobDetails) -> Value {
    let ms =
        |time: Option<Duration>| time.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
    let mut all = json!(options);
    for name in ["unique", "serial", "limit", "debounce", "traceparent"] {
        all[name] = all[name].take();
    }
    all["at_most_once"] = options.at_most_once.unwrap_or_default().into();
    all["pinned"] = options.pinned.unwrap_or_default().into();
    all["timeout_ms"] = ms(options.timeout).into();
    all["backoff_ms"] = ms(options.backoff).into();
    all["backoff_max_ms"] = ms(options.backoff_max).into();
    all["origin"] = json!(origin);
    all
}

fn mail(entry: &MailRecord, trace: &Trace) -> Value {
    let mut object = json!(entry);
    object["status"] = entry.status().into();
    if entry.source.signal_name().is_none()
        && let Some(state) = trace.child_states.get(&entry.id)
    {
        object["state"] = json!(state);
    }
    object
}

fn related(jobs: &[FoundJob]) -> Vec<Value> {
    let brief = |job: &FoundJob| {
        let mut brief = json!({ "id": job.id, "handler": job.handler, "status": job.status });
        if job.halted {
            brief["halted"] = true.into();
        }
        brief
    };
    jobs.iter().take(RELATED_MAX).map(brief).collect()
}
