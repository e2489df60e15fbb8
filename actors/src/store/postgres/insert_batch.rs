//! Enqueues a batch inside a transaction that belongs to the caller.

use std::collections::HashMap;

use futures_util::future::try_join_all;
use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::job::{JobSpec, Prerequisite};
use meshwork_protocol::store::Inserted;
use tokio_postgres::GenericClient;

use super::insert::insert;
use crate::jobs::batch::{Batch, Tickets};
use crate::jobs::enqueue::{Accepted, EnqueueError, UntypedEnqueue};
use crate::request::checks::{checked_job, checked_requests};

/// Inserts a batch as [`insert`] does one job. `place` converts each request, and chooses its affinity.
///
/// The statements are pipelined. Only a job with prerequisites waits for the replies to the earlier
/// ones, because a prerequisite that was a duplicate stands for the job that holds its key.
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
        for (stored, (_, job)) in try_join_all(inserts).await?.into_iter().zip(&*run) {
            let mut inserted = Inserted::Unclaimed;
            if stored != job.id {
                holders.insert(job.id, stored);
                inserted = Inserted::Another(stored);
            }
            accepted.push(Accepted::of(job.id, inserted));
        }
    }
    Ok(Tickets::new(accepted))
}
