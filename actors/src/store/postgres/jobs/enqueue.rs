//! Enqueues a job or a batch inside a transaction that belongs to the caller.

use std::collections::{HashMap, HashSet};

use futures_util::future::try_join_all;
use meshwork_protocol::id::{JobId, NodeId, QueueName};
use meshwork_protocol::job::costs::LimitCosts;
use meshwork_protocol::job::metadata::Metadata;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{JobSpec, Prerequisite, Terms};
use meshwork_protocol::store::jobs::identity::IdTaken;
use meshwork_protocol::store::{Inserted, StoreError};
use tokio_postgres::GenericClient;
use uuid::Uuid;

use crate::request::batch::{Batch, Tickets};
use crate::request::checks::{checked_job, checked_requests};
use crate::request::enqueue::{Accepted, EnqueueError, UntypedEnqueue};
use crate::store::postgres::connect::explain;
use crate::store::postgres::query::query;
use crate::store::postgres::rows::{after_ms, at_ms, job_id, millis, saturated, uuid};
use crate::store::postgres::schema::in_schema;

const INSERT: &str = "
    SELECT meshwork.enqueue(
        handler => $1, arguments => $2, key => $3, tenant => $4, priority => $5::smallint::integer,
        run_at => to_timestamp($6::bigint / 1000.0::double precision),
        delay => $7::bigint * interval '1 millisecond', max_attempts => $8, id => $9, node => $10,
        pinned => $11, backoff_ms => $12, backoff_max_ms => $13, timeout_ms => $14, origin => $15,
        at_most_once => $16, expires_at => to_timestamp($17::bigint / 1000.0::double precision),
        expires_in => $18::bigint * interval '1 millisecond', unique_key => $19, serial_key => $20,
        traceparent => $21, tracestate => $22, after => $23, after_end => $24, queue => $25,
        limit_key => $26,
        debounce_key => $27, debounce_for => $28::bigint * interval '1 millisecond',
        debounce_max => $29::bigint * interval '1 millisecond', metadata => $30::jsonb, checks_id => $31,
        limit_costs => $32::jsonb
    )";

/// The cap on times and delays, a few thousand years, which keeps them within the range of
/// PostgreSQL's types.
const LATEST_MS: i64 = 1 << 47;

/// Inserts a job for the node `affinity`, as part of the caller's transaction on `client`. Returns
/// the job's id, or the id of the existing job that holds its unique key.
///
/// # Errors
/// Fails if a different job has the chosen id, or if the server rejects the statement. The
/// transaction can then only be rolled back.
pub async fn insert(
    client: &impl GenericClient,
    schema: &str,
    affinity: &NodeId,
    spec: &JobSpec,
    is_id_chosen: bool,
) -> Result<JobId, EnqueueError> {
    call_enqueue(client, schema, affinity, spec, is_id_chosen).await.map_err(|error| {
        let taken = error.as_db_error().filter(|it| it.constraint() == Some("chosen_id"));
        match taken.and_then(|it| it.column()) {
            Some(difference) => IdTaken::new(spec.id, difference).into(),
            None => StoreError::Failed(explain(&error)).into(),
        }
    })
}

/// Like [`insert`], with the driver's error.
pub(super) async fn call_enqueue(
    client: &impl GenericClient,
    schema: &str,
    affinity: &NodeId,
    spec: &JobSpec,
    is_id_chosen: bool,
) -> Result<JobId, tokio_postgres::Error> {
    let held = |ms: Option<i64>| ms.map(|ms| ms.min(LATEST_MS));
    let (retry, terms) = (spec.overrides.retry, &spec.terms);
    let expires_in = terms.expires.map(|expires| after_ms(expires).unwrap_or(0));
    let expires_at = terms.expires.and_then(at_ms);
    let queue = terms.queue.as_ref().map_or(QueueName::DEFAULT, QueueName::as_str);
    let debounce = terms.debounce.as_ref();
    let enqueue = query!(
        INSERT,
        spec.handler.as_str(),
        &*spec.arguments,
        spec.key.as_deref(),
        spec.tenant.as_str(),
        spec.priority,
        held(at_ms(spec.due)),
        held(after_ms(spec.due)).filter(|_| debounce.is_none()),
        (!terms.inherits.attempts).then(|| i64::from(spec.max_attempts)),
        uuid(&spec.id),
        affinity.as_str(),
        spec.pinned,
        retry.map(|retry| millis(retry.backoff)),
        retry.map(|retry| millis(retry.backoff_max)),
        spec.overrides.timeout.map(millis),
        spec.origin.as_str(),
        terms.at_most_once,
        held(expires_at),
        held(expires_in.filter(|_| expires_at.is_none())),
        terms.unique.as_deref(),
        terms.serial.as_deref(),
        terms.trace.as_ref().map(TraceContext::traceparent),
        terms.trace.as_ref().map(TraceContext::tracestate),
        after(terms, true),
        after(terms, false),
        (!terms.inherits.queue).then_some(queue),
        terms.limit.as_deref(),
        debounce.map(|it| &*it.key),
        debounce.map(|it| saturated(it.quiet_ms)),
        debounce.and_then(|it| it.max_ms).map(saturated),
        terms.metadata.as_ref().map(Metadata::to_json),
        is_id_chosen,
        terms.limit_costs.as_ref().map(LimitCosts::to_json)
    );
    let inserted = client.query_typed_one(&in_schema(INSERT, schema), &enqueue.parameters()).await;
    inserted?.try_get(0).map(job_id)
}

/// Returns the ids of the prerequisites whose `must_succeed` flag has the given value.
fn after(terms: &Terms, must_succeed: bool) -> Vec<Uuid> {
    let of = terms.prerequisites().iter().filter(|it| it.must_succeed == must_succeed);
    of.map(|it| uuid(&it.job)).collect()
}

/// Like [`insert`], for a batch. `place` converts each request into a job, and chooses its
/// affinity.
///
/// The statements are pipelined. Only a job with prerequisites waits for the earlier replies,
/// because a prerequisite that turns out to be a duplicate must be replaced by the holder of its
/// unique key.
///
/// # Errors
///
/// Returns an [`EnqueueError`] before any statement if a job is invalid. After a store error, the
/// transaction can only be rolled back.
pub async fn insert_batch(
    client: &impl GenericClient,
    schema: &str,
    batch: Batch,
    place: impl Fn(UntypedEnqueue) -> (NodeId, JobSpec),
) -> Result<Tickets, EnqueueError> {
    let requests = checked_requests(batch)?;
    let chosen: HashSet<JobId> =
        requests.iter().filter(|it| it.has_chosen_id()).map(|it| it.id).collect();
    let jobs = requests.into_iter().map(place);
    let jobs = jobs.map(|(affinity, job)| Ok((affinity, checked_job(job)?)));
    let mut jobs = jobs.collect::<Result<Vec<_>, EnqueueError>>()?;
    let ids: Vec<JobId> = jobs.iter().map(|(_, job)| job.id).collect();
    let reserved = reserve_keys(client, schema, &jobs).await?;
    for ((_, job), holder) in jobs.iter_mut().zip(reserved) {
        // If another job holds the unique key, insert under that job's id. The insert then returns
        // that job even if it finishes in the meantime.
        job.id = holder.map_or(job.id, job_id);
    }
    let (mut accepted, mut holders) = (Vec::new(), HashMap::<JobId, JobId>::new());
    for run in jobs.chunk_by_mut(|_, (_, next)| next.terms.prerequisites().is_empty()) {
        if let Some(after) = &mut run[0].1.terms.after {
            let stored = |it: &Prerequisite| Prerequisite {
                job: holders.get(&it.job).copied().unwrap_or(it.job),
                ..*it
            };
            *after = after.iter().map(stored).collect();
        }
        let mut inserts = Vec::new();
        for ((affinity, job), id) in run.iter().zip(&ids[accepted.len()..]) {
            let is_id_chosen = job.id == *id && chosen.contains(id);
            inserts.push(insert(client, schema, affinity, job, is_id_chosen));
        }
        for stored in try_join_all(inserts).await? {
            let (id, mut inserted) = (ids[accepted.len()], Inserted::Unclaimed);
            if stored != id {
                holders.insert(id, stored);
                inserted = Inserted::Another(stored);
            }
            accepted.push(Accepted::of(id, inserted));
        }
    }
    Ok(Tickets::new(accepted))
}

/// Reserves the batch's unique keys, and returns their holders. A consistent order prevents
/// deadlocks between batches.
async fn reserve_keys(
    client: &impl GenericClient,
    schema: &str,
    jobs: &[(NodeId, JobSpec)],
) -> Result<Vec<Option<Uuid>>, StoreError> {
    let specs = || jobs.iter().map(|(_, job)| job);
    if specs().filter(|job| job.terms.unique.is_some()).count() < 2 {
        return Ok(Vec::new());
    }
    let reserve = query!(
        "SELECT meshwork.reserve_keys($1, $2, $3, $4)",
        specs().map(|job| uuid(&job.id)).collect::<Vec<_>>(),
        specs().map(|job| job.handler.as_str()).collect::<Vec<_>>(),
        specs().map(|job| job.tenant.as_str()).collect::<Vec<_>>(),
        specs().map(|job| job.terms.unique.as_deref()).collect::<Vec<_>>(),
    );
    let row = client.query_typed_one(&in_schema(reserve.sql, schema), &reserve.parameters()).await;
    row.and_then(|row| row.try_get(0)).map_err(|e| StoreError::Failed(explain(&e)))
}
