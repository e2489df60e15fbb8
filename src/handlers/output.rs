//! Lets a handler append items to its job's output.

use std::fmt;
use std::sync::Arc;

use meshwork_actors::output::appender::Appender;
use meshwork_protocol::envelope::to_raw_json;
use meshwork_protocol::output::writer::OutputWriter;
use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::jobs::output::ReadOutput;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::sync::oneshot;

use super::step_scope::StepScope;
use super::store::{StepStore, call_for_tenant};
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::step_scope::refusal;
use meshwork_protocol::flow::Journal;

impl JobContext {
    /// Appends an item to the job's output, which [`Mesh::output`](crate::MeshHandle::output) streams on any node.
    ///
    /// The node stores items in batches, so this waits only if 256 KiB are unstored. All items are
    /// stored before the job's outcome. If the job runs again, readers get a
    /// [`Reset`](crate::live::Reset) for its items. A [test context](crate::testing::context) discards
    /// the items.
    ///
    /// A flow emits only inside its steps, with [`StepContext::emit`](crate::flows::StepContext::emit).
    ///
    /// # Errors
    /// Returns a permanent error if the item does not serialize or exceeds 256 KiB, or if the
    /// output exceeds 16 MiB. Either limit halts a flow. A call from a batch handler or a durable actor also returns a
    /// permanent error. Returns a retryable error once the attempt has lost its job.
    ///
    /// # Cancel safety
    /// The item is appended when the future is first polled.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn answer(cx: JobContext) -> Result<(), JobError> {
    /// for token in ["Hello", ", ", "world"] {
    ///     cx.emit(token).await?;
    /// }
    /// # Ok(()) }
    /// ```
    #[doc(alias = "stream")]
    pub async fn emit<T: Serialize + ?Sized>(&self, item: &T) -> Result<(), JobError> {
        self.emitter().emit(item).await
    }

    /// Returns a handle with which another task or a blocking thread can emit output.
    pub fn emitter(&self) -> Emitter {
        let scope = StepScope::current(self);
        let commits_itself = scope.as_ref().is_some_and(|it| it.commits_itself);
        Emitter { cx: self.clone(), step: scope.map(|it| it.step), commits_itself }
    }
}

/// Appends to a job's output. In a flow, the items belong to the step in which this emitter was
/// [created](crate::flows::StepContext::emitter).
///
/// # Examples
///
/// ```
/// # use meshwork::prelude::*;
/// fn render(frames: u32, cx: &JobContext) -> Result<(), JobError> {
///     let output = cx.emitter();
///     (0..frames).try_for_each(|frame| output.emit_blocking(&frame))
/// }
/// ```
#[derive(Clone)]
pub struct Emitter {
    cx: JobContext,
    step: Option<Arc<str>>,
    /// Whether the application commits the step in its own transaction. That can happen at any
    /// moment, so each item has to be stored at once.
    commits_itself: bool,
}

impl Emitter {
    /// Appends an item.
    ///
    /// # Errors
    /// Fails like [`JobContext::emit`].
    pub async fn emit<T: Serialize + ?Sized>(&self, item: &T) -> Result<(), JobError> {
        if let Some(flushed) = self.append(to_raw_json(item))? {
            _ = flushed.await;
        }
        self.check()
    }

    /// Appends an item, and blocks the thread while the store is behind.
    ///
    /// # Errors
    /// Fails like [`JobContext::emit`].
    ///
    /// # Panics
    /// Panics if it has to wait in async code.
    pub fn emit_blocking<T: Serialize + ?Sized>(&self, item: &T) -> Result<(), JobError> {
        if let Some(flushed) = self.append(to_raw_json(item))? {
            _ = flushed.blocking_recv();
        }
        self.check()
    }

    /// Appends an item. If the caller has to wait for the store, returns a channel that closes when
    /// the write has ended.
    fn append(
        &self,
        json: serde_json::Result<Box<RawValue>>,
    ) -> Result<Option<oneshot::Receiver<()>>, JobError> {
        let attempt = &self.cx.0;
        if attempt.chunk_position.is_some() {
            return Err(JobError::permanent(
                "a batch handler or a durable actor has no output; enqueue a job that emits it",
            ));
        }
        if self.step.is_none() && self.cx.is_flow() {
            let error =
                "a flow emitted output outside of its steps; use StepContext::emit in a step";
            return Err(refusal(&self.cx, error));
        }
        // Discard the serializer's error message, because it could quote the item, and redaction
        // would miss that.
        let json = json.map_err(|_| {
            JobError::permanent(
                "failed to serialize an output item; emit a value that JSON can represent",
            )
        })?;
        let is_stored = matches!(*StepStore::of_job(&self.cx)?, StepStore::Node(_));
        let Some(appender) = attempt.extensions.get::<Appender>().filter(|_| is_stored) else {
            return Ok(None);
        };
        let output = attempt.steps.output.get_or_init(|| {
            appender.open(&attempt.job, OutputWriter::new(self.cx.run(), attempt.job.attempt))
        });
        let is_ahead = output.change(|it| it.emit(self.step.clone(), json).map(|()| it.is_ahead()));
        let waits = is_ahead.map_err(|error| refusal(&self.cx, error))? || self.commits_itself;
        Ok(if waits { output.request_flush() } else { None })
    }

    fn check(&self) -> Result<(), JobError> {
        self.cx.0.steps.output.get().map_or(Ok(()), |it| it.check().map_err(JobError::retry))
    }
}

impl fmt::Debug for Emitter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Emitter").field("step", &self.step).finish_non_exhaustive()
    }
}

/// Loads the output of earlier attempts. Call it before the handler runs.
pub(crate) async fn resume(cx: &JobContext, journal: &Journal) -> StoreResult<()> {
    let (store, appender) = (cx.0.extensions.get::<StepStore>(), cx.0.extensions.get::<Appender>());
    let (Some(StepStore::Node(store)), Some(appender)) = (store.as_deref(), appender) else {
        return Ok(());
    };
    let mut writer = OutputWriter::new(journal.run, cx.attempt());
    writer
        .load(cx.id(), journal.fresh_run, async |read: ReadOutput| {
            call_for_tenant(&store.read_output, Some(&cx.0.job.spec.tenant), read).await
        })
        .await?;
    let output = cx.0.steps.output.get_or_init(|| appender.open(&cx.0.job, writer));
    output.change(|writer| writer.resume(journal));
    Ok(())
}
