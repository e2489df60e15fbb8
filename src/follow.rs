//! Follows a job, as a stream of its states, its progress and its outcome.

use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::store::messages::{AskStore, StoreHandle};
use meshwork_protocol::backoff::backoff;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::progress::Progress;
use meshwork_protocol::store::{JobRow, Lookup};
use serde::de::DeserializeOwned;

use crate::outcome::Outcome;

/// The first and the longest pause between two reads. Nodes write progress once per second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));

/// A change of a job that [`Mesh::follow`](crate::Mesh::follow) has seen.
///
/// # Examples
///
/// ```
/// # use meshwork::prelude::*;
/// use meshwork::jobs::JobUpdate;
///
/// fn label(update: JobUpdate<String>) -> String {
///     match update {
///         JobUpdate::Progress(progress) => format!("{} of {}", progress.done, progress.total),
///         JobUpdate::Finished(Outcome::Succeeded(file)) => format!("download {file}"),
///         JobUpdate::Finished(_) => "failed".into(),
///         _ => "please wait".into(),
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobUpdate<T> {
    /// The job is unfinished, and is in this state.
    State(JobState),
    /// The handler has reported this progress.
    Progress(Progress),
    /// The job has finished. This is the last update.
    Finished(Outcome<T>),
}

/// Returns the job's row whenever it has changed, until it has an outcome. It rides out outages.
pub(crate) fn rows(
    store: &StoreHandle,
    job: JobId,
) -> BoxStream<'static, Result<JobRow, OutcomeError>> {
    let first = Some((store.lookup.clone(), None, 0_u32));
    let rows = stream::unfold(first, move |state| async move {
        let (store, last, mut reads) = state?;
        let error = loop {
            if crate::handler::effects::is_in_actor() {
                break OutcomeError::InActor;
            }
            if let Some(pauses) = reads.checked_sub(1) {
                actix_rt::time::sleep(backoff(PAUSES.0, pauses, PAUSES.1)).await;
            }
            reads = reads.saturating_add(1);
            match store.call(Lookup { jobs: vec![job] }).await.map(|mut rows| rows.pop()) {
                Ok(None) => break OutcomeError::NoSuchJob(job),
                Ok(Some(row)) if last.as_ref() != Some(&row) => {
                    let next = row.recorded.is_none().then(|| (store, Some(row.clone()), reads));
                    return Some((Ok(row), next));
                }
                Err(error) if !error.is_retryable() => break OutcomeError::Stopped,
                _ => {}
            }
        };
        Some((Err(error), None))
    });
    rows.boxed()
}

pub(crate) fn updates<T: DeserializeOwned + Send + 'static>(
    store: &StoreHandle,
    job: JobId,
) -> BoxStream<'static, Result<JobUpdate<T>, OutcomeError>> {
    let (mut last_state, mut last_progress) = (None, None);
    let updates = rows(store, job).flat_map(move |row| {
        let updates = row.map(|JobRow { state, progress, recorded, .. }| {
            let has_moved = last_state.replace(state) != Some(state) && recorded.is_none();
            let progress =
                progress.filter(|it| last_progress.replace(it.clone()).as_ref() != Some(it));
            [
                has_moved.then_some(Ok(JobUpdate::State(state))),
                progress.map(JobUpdate::Progress).map(Ok),
                recorded.map(|it| it.try_into().map(JobUpdate::Finished)),
            ]
        });
        stream::iter(
            updates.unwrap_or_else(|error| [Some(Err(error)), None, None]).into_iter().flatten(),
        )
    });
    updates.boxed()
}
