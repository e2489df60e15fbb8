//! Adds to listed jobs what they wait for.

use std::collections::HashMap;
use std::ops::Deref;

use meshwork::{JobId, JobState};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::waits::Wait;
use meshwork_protocol::store::{JobSummary, ReadWaits};
use serde::Serialize;

/// A job in a listing.
#[derive(Serialize)]
pub(super) struct Listed {
    #[serde(flatten)]
    pub(super) summary: JobSummary,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) waits_for: Vec<Wait>,
}

impl Deref for Listed {
    type Target = JobSummary;

    fn deref(&self) -> &JobSummary {
        &self.summary
    }
}

/// Reads what the jobs of one page wait for.
pub(super) async fn explain(
    store: &StoreHandle,
    jobs: Vec<JobSummary>,
) -> Result<Vec<Listed>, String> {
    let mut waits = read(store, &jobs).await?;
    let listed = jobs.into_iter().map(|summary| {
        let waits_for = waits.remove(&summary.id).unwrap_or_default();
        Listed { summary, waits_for }
    });
    Ok(listed.collect())
}

/// Reads what one job waits for.
pub(super) async fn of(store: &StoreHandle, job: &JobSummary) -> Result<Vec<Wait>, String> {
    Ok(read(store, std::slice::from_ref(job)).await?.remove(&job.id).unwrap_or_default())
}

async fn read(
    store: &StoreHandle,
    jobs: &[JobSummary],
) -> Result<HashMap<JobId, Vec<Wait>>, String> {
    let waiting = jobs.iter().filter(|job| {
        matches!(job.state, JobState::Scheduled | JobState::Queued | JobState::Failed)
    });
    let jobs: Vec<JobId> = waiting.map(|job| job.id).collect();
    if jobs.is_empty() {
        return Ok(HashMap::new());
    }
    store.call(ReadWaits { jobs }).await.map(HashMap::from_iter).map_err(|e| e.to_string())
}
