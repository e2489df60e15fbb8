//! Follows a job, as a stream of its states, its progress and its outcome.

pub(crate) mod tail;

use std::future::ready;

use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_protocol::job::JobState;
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::store::JobRow;
use serde::de::DeserializeOwned;

use self::tail::{TailEvent, TailEvents};
use crate::jobs::outcome::Outcome;

/// A change of a job that [`Mesh::follow`](crate::MeshHandle::follow) has seen.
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

pub(crate) fn updates<T: DeserializeOwned + Send + 'static>(
    events: TailEvents,
) -> BoxStream<'static, Result<JobUpdate<T>, OutcomeError>> {
    let (mut last_state, mut last_progress) = (None, None);
    let rows = events.try_filter_map(|it| {
        ready(Ok(if let TailEvent::Row(row) = it { Some(row) } else { None }))
    });
    let updates = rows.flat_map(move |row| {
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
