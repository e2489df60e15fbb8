//! Enqueues a batch inside a transaction that belongs to the caller.

use std::collections::HashMap;

use futures_util::future::try_join_all;
use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::job::{JobSpec, Prerequisite};
use meshwork_protocol::store::{Inserted, StoreError};
use tokio_postgres::GenericClient;
use uuid::Uuid;

use super::enqueue::insert;
use crate::jobs::batch::{Batch, Tickets};
use crate::jobs::enqueue::{Accepted, EnqueueError, UntypedEnqueue};
use crate::request::checks::{checked_job, checked_requests};
use crate::store::postgres::connect::explain;
use crate::store::postgres::query::query;
use crate::store::postgres::rows::{job_id, uuid};
use crate::store::postgres::schema::in_schema;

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
    let jobs = checked_requests(batch)?.into_iter().map(place);
    let jobs = jobs.map(|(affinity, job)| Ok((affinity, checked_job(job)?)));
    let mut jobs = jobs.collect::<Result<Vec<_>, EnqueueError>>()?;
    let ids: Vec<JobId> = jobs.iter().map(|(_, job)| job.id).collect();
    let reserved = reserve_keys(client, schema, &jobs).await?;
    for ((_, job), holder) in jobs.iter_mut().zip(reserved) {
        // Use the holder's id, so that the insert returns the holder even if it finishes in the
        // meantime.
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
        for (affinity, job) in &*run {
            inserts.push(insert(client, schema, affinity, job));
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
