//! The methods of `JobContext` that depend on a flow's state, and that also work in other jobs.

use super::context::JobContext;
use super::error::JobError;

impl JobContext {
    /// Returns the number of a flow's run, starting at 1. Any other job has only one run.
    ///
    /// It grows when the flow [continues](crate::flows::FlowContext::continue_with) or is [rewound](crate::MeshHandle::rewind).
    /// Retries and suspensions do not change it.
    pub fn run(&self) -> u32 {
        self.0.steps.get().map_or(1, |flow| flow.journal.run)
    }

    /// Returns a key by which an external service can recognise a repeat of the effect `name`.
    /// It is the same in every attempt.
    ///
    /// The key is `ID/name` at first, and `ID.RUN/name` once a flow has
    /// [continued](crate::flows::FlowContext::continue_with). The run number matters for a flow that, say, charges once
    /// in each monthly run: without it, the payment provider would ignore every charge but the
    /// first.
    ///
    /// A [rewind](crate::MeshHandle::rewind) does not change the idempotency keys, so that no charge is
    /// repeated. To get a new key after a rewind, add [`run`](Self::run) to `name`.
    ///
    /// # Examples
    ///
    /// ```
    /// let cx = meshwork::testing::context().build();
    /// assert_eq!(cx.idempotency_key("charge"), format!("{}/charge", cx.id()));
    /// ```
    pub fn idempotency_key(&self, name: &str) -> String {
        format!("{}/{name}", self.run_id(self.fresh_run()))
    }

    /// Returns the latest run that started without stored steps.
    pub(crate) fn fresh_run(&self) -> u32 {
        self.0.steps.get().map_or(1, |flow| flow.journal.fresh_run)
    }

    pub(crate) fn run_id(&self, run: u32) -> String {
        match run {
            1 => self.id().to_string(),
            run => format!("{}.{run}", self.id()),
        }
    }

    /// Returns the [version](crate::flows::FlowContext::version) of a flow, or 0 for any other job.
    pub fn version(&self) -> u32 {
        self.0.steps.get().map_or(0, |flow| flow.journal.version)
    }

    /// Returns `true` if the handler takes a `FlowContext`.
    pub(crate) fn is_flow(&self) -> bool {
        self.0.steps.get().is_some()
    }

    /// Returns the attempt's outcome as an error, if its flow was suspended or stopped.
    pub(crate) fn verdict(&self) -> Option<JobError> {
        JobError::of_end(self.0.steps.get()?.verdict.as_ref()?)
    }
}
