//! The methods of `JobContext` for long-lived flows: runs, versions and deadlines.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use meshwork_actors::request::enqueue::{Job, UntypedEnqueue};
use meshwork_protocol::flow::json::read_back;
use meshwork_protocol::flow::{CONTINUE_STEP, DEADLINE_STEP, FlowStop, StepKind};
use meshwork_protocol::job::encoding::phrases::CANNOT_BE_READ_BACK;
use meshwork_protocol::time::micros;

use super::running::{reach, refusal};
use super::state::{flow, now_ms};
use super::store::StepStore;
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;

impl JobContext {
    /// Ends this run of the flow, and begins the next one with the arguments `next` and no steps.
    ///
    /// A flow that continues never reaches the limits on steps, so it can run for years. In one commit:
    ///
    /// - It keeps its id, options, keys, parent and unread signals. Its ticket stays valid.
    ///   Once this method is called, no branch receives another signal in the old run.
    /// - It gets the next [run number](Self::run), and its attempt count is reset. The new run has
    ///   the [version](Self::version) of the handler that starts it, which is never lower
    ///   than the old run's. It has no [deadline](Self::deadline).
    /// - The old run counts as a success. Its compensations are dropped, and its unfinished children go
    ///   on as independent jobs.
    ///
    /// This method never returns `Ok`. Instead, the handler is dropped once each of its other
    /// branches has ended or has reached a sleep or a wait.
    ///
    /// # Errors
    /// Returns a permanent error if `next` is another type of job or is invalid, if the job is
    /// at-most-once or debounced, or if the handler takes a `PgTransaction`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Subscription { month: u32 }
    /// # impl Job for Subscription { const NAME: &'static str = "subscription"; type Output = (); }
    /// # async fn bill(month: u32, key: String) -> Result<(), JobError> { Ok(()) }
    /// async fn subscription(job: Subscription, cx: JobContext) -> Result<(), JobError> {
    ///     cx.step("bill", bill(job.month, cx.idempotency_key("bill"))).await?;
    ///     cx.sleep("a month", Duration::from_secs(30 * 86_400)).await?;
    ///     cx.continue_with(&Subscription { month: job.month + 1 }).await
    /// }
    /// ```
    #[doc(alias = "continue_as_new")]
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn continue_with<J: Job>(&self, next: &J) -> Result<J::Output, JobError> {
        self.run_continue(self.next_arguments(next)?).await
    }

    /// Checks that the flow can continue with `next`, and returns it as JSON.
    pub(super) fn next_arguments<J: Job>(&self, next: &J) -> Result<Arc<str>, JobError> {
        let refuse = |problem: &str| refusal(self, format!("the flow cannot continue: {problem}"));
        let arguments =
            UntypedEnqueue::new(J::NAME, next).map_err(|e| refuse(&e.to_string()))?.arguments;
        read_back(next, &arguments)
            .map_err(|e| refuse(&format!("the next job {CANNOT_BE_READ_BACK}{e}")))?;
        StepStore::of_job(self)?;
        let (terms, own) = (&self.0.job.spec.terms, self.0.steps.handler.get());
        let problems = [
            (
                own.is_some_and(|(own, _)| *own != J::NAME),
                "the arguments are those of another job type",
            ),
            (terms.at_most_once, "that needs a second run of the handler; remove at_most_once"),
            (terms.debounce.is_some(), "a newer job could replace it; remove the debounce key"),
            #[cfg(feature = "postgres-no-provider")]
            (
                self.transaction().is_some(),
                "its PgTransaction would be lost; use step_in_transaction",
            ),
        ];
        if let Some((_, problem)) = problems.iter().find(|(applies, _)| *applies) {
            return Err(refuse(problem));
        }
        Ok(arguments)
    }

    pub(super) async fn run_continue<T>(&self, arguments: Arc<str>) -> Result<T, JobError> {
        let step = reach(self, CONTINUE_STEP, StepKind::Continue).await?;
        flow(self).journal.stop(FlowStop::Continue(arguments));
        step.block().await
    }

    /// Returns the number of the flow's run, starting at 1.
    ///
    /// It grows when the flow [continues](Self::continue_with) or is [rewound](crate::Mesh::rewind).
    /// Retries and suspensions do not change it.
    pub fn run(&self) -> u32 {
        self.0.steps.get().map_or(1, |flow| flow.journal.run)
    }

    /// Returns a key by which an external service can recognise a repeat of the step `name`.
    ///
    /// The key is `ID/name` at first, and `ID.RUN/name` once the flow has
    /// [continued](Self::continue_with). The run number matters for a flow that, say, charges once
    /// in each monthly run: without it, the payment provider would ignore every charge but the
    /// first.
    ///
    /// A [rewind](crate::Mesh::rewind) does not change the idempotency keys, so that no charge is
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

    pub(super) fn run_id(&self, run: u32) -> String {
        match run {
            1 => self.id().to_string(),
            run => format!("{}.{run}", self.id()),
        }
    }

    /// Returns the [version](crate::JobOptions::version) that the handler had when this run began.
    ///
    /// Use it to keep flows that are in flight on the old code path.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Order;
    /// # impl Job for Order { const NAME: &'static str = "order"; type Output = (); }
    /// # async fn call(service: &str) -> Result<(), JobError> { Ok(()) }
    /// async fn order(_: Order, cx: JobContext) -> Result<(), JobError> {
    ///     if cx.version() >= 1 {
    ///         cx.step("fraud check", call("fraud")).await?;
    ///     }
    ///     cx.step("charge", call("payments")).await
    /// }
    ///
    /// let node = Mesh::builder("worker-1").job_with(order, JobOptions::new().version(1));
    /// ```
    #[doc(alias = "patched")]
    pub fn version(&self) -> u32 {
        self.0.steps.get().map_or(0, |flow| flow.journal.version)
    }

    /// Fails the flow permanently if it has not finished within `limit` from the first such call.
    ///
    /// The deadline is stored as a step, so call this once, at the top of the handler. The deadline
    /// cuts sleeps, waits and backoffs short. A running step may finish, but no further step
    /// starts. The flow then fails, and its compensations run.
    ///
    /// A manual retry restarts `limit` if the flow has halted. The retry also restarts `limit` if a
    /// flow without compensations has missed its deadline.
    ///
    /// # Errors
    /// Fails for the same reasons as [`step`](Self::step).
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use meshwork::prelude::*;
    /// # async fn booking(cx: JobContext) -> Result<(), JobError> {
    /// cx.deadline(Duration::from_secs(7 * 86_400)).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "workflow_timeout")]
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn deadline(&self, limit: Duration) -> Result<(), JobError> {
        self.set_deadline(limit).await
    }

    pub(super) async fn set_deadline(&self, limit: Duration) -> Result<(), JobError> {
        let deadline = async { Ok(now_ms(self).saturating_add(micros(limit) / 1_000)) };
        let deadline_ms = self.run_step(DEADLINE_STEP, deadline).await?;
        flow(self).journal.deadline_ms = Some(deadline_ms);
        Ok(())
    }

    /// Sets the flow's [deadline](Self::deadline) to a wall-clock time. To span several runs, pass the
    /// time on in the arguments.
    ///
    /// # Errors
    /// Fails for the same reasons as [`step`](Self::step).
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn deadline_at(&self, time: SystemTime) -> Result<(), JobError> {
        self.set_deadline(self.until(time)).await
    }

    /// [Sleeps](Self::sleep) until a wall-clock time. Does not sleep if that time has passed.
    ///
    /// The node's clock converts `time` to a duration once, when the sleep begins.
    ///
    /// # Errors
    /// Fails for the same reasons as [`sleep`](Self::sleep).
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn remind(departure: std::time::SystemTime, cx: JobContext) -> Result<(), JobError> {
    /// cx.sleep_until("departure", departure).await?;
    /// # Ok(()) }
    /// ```
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn sleep_until(&self, name: &str, time: SystemTime) -> Result<(), JobError> {
        self.run_sleep(name, self.until(time)).await
    }

    pub(super) fn until(&self, time: SystemTime) -> Duration {
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(now_ms(self));
        time.duration_since(now).unwrap_or_default()
    }
}
