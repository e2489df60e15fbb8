//! Reads and awaits the outcome of a job.

use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::admin::Admin;
use meshwork_actors::jobs::messages::Await;
use meshwork_protocol::classify;
use meshwork_protocol::envelope::Locked;
use meshwork_protocol::id::{HandlerName, JobId};
use meshwork_protocol::job::Recorded;
use meshwork_protocol::redaction::DataKind;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::{Describe, JobStatus};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use tokio::sync::OwnedSemaphorePermit;

use super::request::{ApiRequest, ApiResult, not_found, ok};
use crate::node::Mesh;
use crate::web::connection::ClientWatch;
use crate::web::dashboard::{Shared, WaiterKind};
use crate::web::error::ApiError;

/// The maximum value of `wait_s`. Many proxies and clients give up on a response after a minute.
const WAIT_S_MAX: u64 = 60;

#[derive(Clone, Serialize)]
pub(super) struct OutcomeBody {
    pub(super) id: JobId,
    status: JobStatus,
    finished: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    halted: bool,
    #[serde(serialize_with = "embedded")]
    result: Option<Arc<str>>,
    error: Option<String>,
    #[serde(skip)]
    pub(super) handler: HandlerName,
}

classify! { OutcomeBody:
    public(id, status, finished, halted, handler),
    result => json(handler.as_str(), DataKind::Result),
    error => error(),
}

fn embedded<S: Serializer>(json: &Option<Arc<str>>, to: S) -> Result<S::Ok, S::Error> {
    json.as_deref().and_then(|json| serde_json::from_str::<&RawValue>(json).ok()).serialize(to)
}

impl OutcomeBody {
    pub(super) fn unfinished(id: JobId, handler: HandlerName, status: JobStatus) -> Self {
        Self { id, status, finished: false, halted: false, result: None, error: None, handler }
    }

    pub(super) async fn read(admin: Admin<'_>, id: JobId) -> Result<Self, ApiError> {
        let mut job = admin.describe(Describe::Jobs(vec![id])).await?.pop();
        // The id may be an alias. If a job from the store's inbox turned out to be a duplicate, its
        // id refers to the existing job.
        if job.is_none()
            && let Some(record) = admin.record(id).await?
        {
            job = admin.describe(Describe::Jobs(vec![record.spec.id])).await?.pop();
        }
        let job = job.ok_or_else(|| not_found(id))?;
        if !job.status.is_final() {
            return Ok(Self {
                error: job.error,
                halted: job.halted,
                ..Self::unfinished(job.id, job.handler, job.status)
            });
        }
        let row = admin.lookup(vec![job.id]).await?.pop();
        // If the row has no outcome, the job was retried between the two reads.
        let recorded = row.ok_or_else(|| not_found(id))?.recorded;
        Ok(Self::unfinished(job.id, job.handler, JobStatus::Due).with(recorded))
    }

    pub(super) fn with(self, recorded: Option<Recorded>) -> Self {
        let cancelled = |why: &str| (JobStatus::Cancelled, None, Some(why.to_owned()));
        let (status, result, error) = match recorded {
            None => return self,
            Some(Recorded::Succeeded(result)) => match Locked::check(&result) {
                Ok(()) => (JobStatus::Succeeded, Some(result), None),
                Err(locked) => (JobStatus::Succeeded, None, Some(locked.to_string())),
            },
            Some(Recorded::Dead { error, .. } | Recorded::Interrupted { error, .. }) => {
                (JobStatus::Dead, None, Some(error))
            }
            Some(Recorded::Expired) => cancelled("the job expired before it started"),
            Some(Recorded::DependencyFailed) => cancelled("a prerequisite did not succeed"),
            Some(_) => cancelled("the job was cancelled"),
        };
        Self { status, finished: true, halted: false, result, error, ..self }
    }
}

/// A request that was admitted to wait for an outcome.
pub(super) struct OutcomeWaiter<'a> {
    page: &'a Shared,
    node: &'a Mesh,
    limit: Duration,
    client: ClientWatch,
    _admitted: OwnedSemaphorePermit,
}

impl<'a> OutcomeWaiter<'a> {
    /// Returns `None` if the request does not ask to wait.
    pub(super) fn admit(
        ApiRequest { page, query, request, .. }: &'a ApiRequest,
        kind: WaiterKind,
    ) -> Result<Option<Self>, ApiError> {
        let Some(seconds @ 1..) = query.number("wait_s", 0..=WAIT_S_MAX)? else { return Ok(None) };
        let (node, limit) = (page.node("wait for outcomes")?, Duration::from_secs(seconds));
        let client = ClientWatch::new(request);
        Ok(Some(Self { page, node, limit, client, _admitted: page.admit_waiter(kind)? }))
    }

    /// Waits until the job finishes, the timeout expires, the client disconnects, or the node or
    /// the dashboard stops. Returns the job's latest known status.
    pub(super) async fn wait(self, known: OutcomeBody) -> OutcomeBody {
        if known.finished {
            return known;
        }
        tokio::select! {
            Ok(Ok(recorded)) = self.node.outcomes().send(Await(known.id)) => {
                return known.with(Some(recorded));
            }
            _ = self.node.stopped() => {}
            () = self.client.closed() => return known,
            () = self.page.closed() => {}
            () = actix_rt::time::sleep(self.limit) => {}
        }
        // A waiting request gets here at most once per second, so this read needs no throttling.
        OutcomeBody::read(self.node.admin(), known.id).await.unwrap_or(known)
    }
}

pub(super) async fn read(call: ApiRequest) -> ApiResult {
    let (id, waiter) = (call.job()?, OutcomeWaiter::admit(&call, WaiterKind::Reader)?);
    let mut outcome =
        call.page.look_up(async move |admin| OutcomeBody::read(admin, id).await).await?;
    if let Some(waiter) = waiter {
        outcome = waiter.wait(outcome).await;
    }
    // A job that has succeeded has an error only if this node cannot decrypt its result.
    match outcome.error.take_if(|_| outcome.status == JobStatus::Succeeded) {
        Some(reason) => Err(StoreError::Encrypted(reason).into()),
        None => ok(call.page.redact(outcome)),
    }
}
