//! Reads the output of a job as a typed stream.

use std::future::ready;

use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::request::enqueue::{Job, Ticket};
use meshwork_protocol::job::decode::decode;
use meshwork_protocol::output::entry::{OutputEntry, OutputItem, Reset, with_value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::handle::MeshHandle;
use crate::jobs::follow::tail::{TailEvent, TailEvents};
use crate::jobs::outcome::Outcome;

/// An element of the [output](MeshHandle::output) of a job that emits `T` and returns `R`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OutputUpdate<T, R> {
    /// The handler has emitted this item.
    Item(OutputItem<T>),
    /// Earlier items are replaced.
    Reset(Reset),
    /// This many offsets are skipped, because the store has deleted them. All earlier items belong to
    /// an earlier run of the flow or were withdrawn, so discard those that you have.
    Missed(u64),
    /// The job has finished. This is the last update.
    Finished(Outcome<R>),
}

/// The stream that [`Mesh::output`](MeshHandle::output) returns.
pub type OutputStream<T, R> = BoxStream<'static, Result<OutputUpdate<T, R>, OutcomeError>>;

impl MeshHandle {
    /// Streams the items that a job [emits](crate::JobContext::emit), followed by the job's
    /// outcome. The stream starts at the offset `from`.
    ///
    /// The job may run on any node, or have finished. You get every item once and in order, and only
    /// after it is stored. The stream reads one page at a time, so a slow reader delays nobody.
    ///
    /// # Errors
    /// An item that is not a `T` yields [`OutcomeError::ItemNotDecoded`], and the stream goes on. The
    /// stream ends with an error if the job is unknown or deleted, or if the node or client stops.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// use futures_util::TryStreamExt;
    /// use meshwork::live::OutputUpdate;
    ///
    /// # async fn example(mesh: Mesh, ticket: Ticket<impl Job<Output = ()>>) -> Result<(), meshwork::OutcomeError> {
    /// let (mut output, mut tokens) = (mesh.output::<String, _>(&ticket, 0), Vec::new());
    /// while let Some(update) = output.try_next().await? {
    ///     match update {
    ///         OutputUpdate::Item(item) => tokens.push(item),
    ///         OutputUpdate::Reset(reset) => tokens.retain(|item| !reset.replaces(item)),
    ///         OutputUpdate::Missed(_) => tokens.clear(),
    ///         _ => {}
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn output<T, J>(&self, ticket: &Ticket<J>, from: u64) -> OutputStream<T, J::Output>
    where
        T: DeserializeOwned + Send + 'static,
        J: Job<Output: Send>,
    {
        typed(self.backend.tail(ticket.id(), Some(from)))
    }
}

fn typed<T, R>(events: TailEvents) -> OutputStream<T, R>
where
    T: DeserializeOwned + Send + 'static,
    R: DeserializeOwned + Send + 'static,
{
    let updates = events.try_filter_map(|event| {
        ready(match event {
            TailEvent::Entry(OutputEntry::Item(item)) => match decode::<T>(item.value.get()) {
                Ok(value) => Ok(Some(OutputUpdate::Item(with_value(item, value)))),
                Err(error) => Err(OutcomeError::ItemNotDecoded(item.offset, error.to_string())),
            },
            TailEvent::Entry(OutputEntry::Reset(reset)) => Ok(Some(OutputUpdate::Reset(reset))),
            TailEvent::Missed(count) => Ok(Some(OutputUpdate::Missed(count))),
            TailEvent::Row(row) => row
                .recorded
                .map(|it| Outcome::<R>::try_from(it).map(OutputUpdate::Finished))
                .transpose(),
        })
    });
    updates.boxed()
}
