//! The argument of a step's closure.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use crate::handlers::context::{Data, JobContext};
use crate::handlers::error::JobError;
use crate::handlers::output::Emitter;
use crate::handlers::step_scope::refusal;

/// The context of one try of a [step](crate::flows::FlowContext::step). It provides the operations
/// that are allowed only inside a step, such as emitting output.
///
/// # Examples
///
/// ```
/// # use meshwork::prelude::*;
/// # struct Payments;
/// # impl Payments { async fn charge(&self, _: u64, _: &str) -> std::io::Result<()> { Ok(()) } }
/// async fn charge(cents: u64, step: StepContext) -> Result<(), JobError> {
///     step.data::<Payments>()?.charge(cents, &step.idempotency_key()).await?;
///     step.emit("Payment received").await
/// }
/// ```
#[derive(Clone, Debug)]
pub struct StepContext {
    pub(super) job: JobContext,
    pub(super) name: Arc<str>,
    pub(super) attempt: u32,
    pub(super) emitter: Emitter,
}

impl StepContext {
    /// Returns a key by which an external service can recognise a repeat of this step.
    ///
    /// It is the same for every try, and after a rewind. It changes when the flow
    /// [continues](crate::flows::FlowContext::continue_with).
    pub fn idempotency_key(&self) -> String {
        self.job.idempotency_key(&self.name)
    }

    /// Returns the number of this try, starting at 1. A try that snoozed, or whose node crashed, is
    /// not counted.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Returns the node's [shared value](Data) of type `T`.
    ///
    /// # Errors
    /// Fails, and halts the flow, if the node has no such value. To have that checked when the node
    /// starts, or to wait for a value that is [provided later](crate::MeshBuilder::data_later), let
    /// the handler take `Data<T>`.
    pub fn data<T: Send + Sync + 'static>(&self) -> Result<Data<T>, JobError> {
        self.job.data().ok_or_else(|| self.missing(std::any::type_name::<T>()))
    }

    fn missing(&self, data: &str) -> JobError {
        let name = &self.name;
        refusal(
            &self.job,
            format!("the step `{name}` needs Data<{data}>; register a value with .data(..)"),
        )
    }

    /// Appends an item to the job's [output](crate::MeshHandle::output). The next try replaces the items of
    /// this one.
    ///
    /// # Errors
    /// Fails like [`JobContext::emit`].
    pub async fn emit<T: Serialize + ?Sized>(&self, item: &T) -> Result<(), JobError> {
        self.emitter.emit(item).await
    }

    /// Returns a handle with which a blocking thread can emit output for this step.
    pub fn emitter(&self) -> Emitter {
        self.emitter.clone()
    }

    /// Reports the flow's [progress](JobContext::progress), which stays visible while the flow waits.
    pub fn progress(&self, done: u64, total: u64, note: impl AsRef<str>) {
        self.job.progress(done, total, note);
    }

    /// Pauses the limit key `key` on all nodes for `time`, and returns an error that snoozes this step
    /// for as long. See [`JobContext::pause_key_and_snooze`].
    pub async fn pause_key_and_snooze(
        &self,
        key: &str,
        time: Duration,
        reason: impl Display,
    ) -> JobError {
        self.job.pause_key_and_snooze(key, time, reason).await
    }

    /// Pauses the flow's only limit key on all nodes for `time`, and returns an error that snoozes this step
    /// for as long. See [`JobContext::pause_and_snooze`].
    pub async fn pause_and_snooze(&self, time: Duration, reason: impl Display) -> JobError {
        self.job.pause_and_snooze(time, reason).await
    }

    /// Returns the context of the job's attempt, which has the node, the fencing token and the
    /// cancellation state.
    pub fn job(&self) -> &JobContext {
        &self.job
    }
}
