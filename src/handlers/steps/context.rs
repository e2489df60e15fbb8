//! The methods of `JobContext` for plain steps, races and durable sleeps.

use std::time::Duration;

use meshwork_protocol::flow::{StepKind, StepLookup};
use meshwork_protocol::store::StepValue;
use meshwork_protocol::store::flows::mailbox::ChildKind;
use meshwork_protocol::time::micros;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::running::{reach, refusal};
use super::scope::StepScope;
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;

impl JobContext {
    /// Runs `work` and stores its result, or returns the result that an earlier attempt has stored.
    ///
    /// **Prefer [`FlowContext`](crate::flows::FlowContext).** This step is retried with its whole job,
    /// so meshwork has to infer which failure ended an attempt. The hazards are:
    ///
    /// - A handler that catches an error, undoes its work in a step and returns the error is retried,
    ///   and may then finish the work that it has undone.
    /// - A failure that is collected as text and reported later is never retried.
    /// - `try_join!`, a timer and the job's timeout cut running steps short, which then run again.
    ///
    /// Every attempt runs the handler from its beginning. If the job already has a step with this
    /// `name`, `work` is dropped without being polled. Otherwise the result of `work` is stored as
    /// JSON before this method returns, in one round trip to the store. Either way you get the value
    /// that the JSON decodes to, so all attempts see the same value.
    ///
    /// If `work` fails and its error ends the attempt, the next attempt runs `work` again. If the
    /// handler deals with the error and goes on, later attempts get the same error. Either way, a
    /// loop can try the step again under the same name.
    ///
    /// If the node crashes between the end of `work` and the write, `work` runs again. Therefore
    /// pass external services an [`idempotency_key`](Self::idempotency_key). With PostgreSQL,
    /// `step_in_transaction` and `step_in_own_transaction` close that gap.
    ///
    /// No step begins once the job is cancelled or its node is shutting down. The handler is dropped
    /// instead, after its other steps have finished.
    ///
    /// Steps are matched by name and not by order, so they can run concurrently. A name is 1 to 128
    /// bytes without control characters. A job can have 1,024 steps, with 4 MiB of results in total.
    /// The steps last as long as the job's record, even across [`Mesh::retry`](crate::Mesh::retry).
    ///
    /// If the handler takes a `PgTransaction`, `work` must not write through that transaction or
    /// call [`enqueue`](Self::enqueue). A failed attempt or a sleep rolls back those writes and
    /// jobs, but the step stays stored and is not repeated.
    ///
    /// # Errors
    /// Returns the error of `work` unchanged. Returns a permanent error, without running `work`, if the
    /// name is invalid or used twice, or if the job has too many steps.
    ///
    /// The handler cannot catch a problem that arises after `work` has succeeded, because the
    /// handler might wrongly conclude that `work` had no effect. If the store fails, the attempt
    /// fails. The job fails permanently if the result is too large, if JSON would change the
    /// result, or if the stored result is not a `T`. A job with [compensations](Self::compensate)
    /// halts instead.
    ///
    /// # Cancel safety
    /// If the future is dropped while `work` runs, nothing is stored. If it is dropped during the
    /// write, the step may be stored, and only the next attempt can use its name.
    ///
    /// **Do not choose between steps with `select!`.** The choice is not stored, so the next attempt
    /// may take another branch. Use [`race`](Self::race).
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn charge(order: u64) -> std::io::Result<String> { Ok(String::new()) }
    /// # async fn send_receipt(payment: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn checkout(order: u64, cx: JobContext) -> Result<(), JobError> {
    /// let payment: String = cx.step("charge", async { Ok(charge(order).await?) }).await?;
    /// // If this fails, the retry does not charge again.
    /// cx.step("receipt", async { Ok(send_receipt(&payment).await?) }).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "checkpoint")]
    #[deprecated(
        since = "0.1.4",
        note = "take a `FlowContext`, whose steps retry themselves; with this method, a retry can \
                finish work that the handler has undone, and `try_join!` cuts running steps short"
    )]
    pub async fn step<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        work: impl Future<Output = Result<T, JobError>>,
    ) -> Result<T, JobError> {
        self.run_step(name, work).await
    }

    pub(super) async fn run_step<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        work: impl Future<Output = Result<T, JobError>>,
    ) -> Result<T, JobError> {
        let step = reach(self, name, StepKind::Work).await?;
        if let Some(json) = step.stored() {
            return step.replay(json).await;
        }
        step.save(step.run(work).await?, Vec::new(), ChildKind::default()).await
    }

    /// Runs two futures, and stores the result of the one that finishes first as a [step](Self::step).
    ///
    /// The loser is dropped. Later attempts get the winner's result and poll neither future. If both
    /// are ready, `first` wins. Return an enum to tell them apart, and nest races for more branches.
    ///
    /// The branches may contain steps, and those that the loser has finished stay finished. After a
    /// crash just before the winner is stored, the race runs again and both may be ready. So pass the
    /// branch with side effects as `first`.
    ///
    /// A [sleep](Self::sleep) in a branch is a timeout whose deadline survives a crash. Suspending
    /// the job would stop the other branch, so the sleep keeps the slot. Such a sleep waits in real
    /// time even in a `TestMesh`, and must be shorter than the job's own timeout.
    ///
    /// # Errors
    /// Returns the winner's error unchanged. Also fails for the same reasons as
    /// [`step`](Self::step).
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn quote(courier: &str) -> Result<(String, u64), JobError> { Ok((courier.into(), 1)) }
    /// # async fn ship(cx: JobContext) -> Result<(), JobError> {
    /// let (courier, cents) = cx.race("quote", quote("road"), quote("rail")).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "select")]
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`, and use `select!` in one step")]
    pub async fn race<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        first: impl Future<Output = Result<T, JobError>>,
        second: impl Future<Output = Result<T, JobError>>,
    ) -> Result<T, JobError> {
        let winner = async {
            tokio::select! {
                biased;
                result = first => result,
                result = second => result,
            }
        };
        // Create the scope inside the step's work, so that the steps of both branches are nested in
        // the race.
        self.run_step(name, async { StepScope::of_race(self).enter(winner).await }).await
    }

    /// Pauses the job for at least `duration`, without occupying a slot or using up an attempt.
    ///
    /// The first call stores a deadline, by the store's clock, as a [step](Self::step) with this
    /// `name`, and suspends the job by dropping the handler's future. After the deadline the handler
    /// runs again from its beginning, on any node, and this method returns `Ok`. Code before the sleep
    /// is repeated unless it is in a step. In a `join`, the other branches go on until each of them
    /// sleeps or waits too.
    ///
    /// The deadline is stored once. A later retry does not sleep again, and a different `duration`
    /// has no effect on a sleep that has begun. A sleeping job can be cancelled, does not
    /// [expire](crate::Enqueue::expires_in), and keeps its unique key and its serial key.
    ///
    /// # Errors
    /// Returns a permanent error for an [at-most-once](crate::Enqueue::at_most_once) job, which could
    /// never wake up. Also fails for the same reasons as [`step`](Self::step).
    ///
    /// Outside of the handler's own future, as in a spawned task or a test that calls the handler
    /// directly, this returns a [snooze](JobError::snooze) until the deadline. The job is suspended
    /// whether or not the handler returns that error.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use meshwork::prelude::*;
    /// # async fn mail(template: &str) -> Result<(), JobError> { Ok(()) }
    /// # async fn onboard(cx: JobContext) -> Result<(), JobError> {
    /// cx.step("welcome", mail("welcome")).await?;
    /// cx.sleep("three days", Duration::from_secs(3 * 86_400)).await?;
    /// cx.step("tips", mail("tips")).await?;
    /// # Ok(()) }
    /// ```
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn sleep(&self, name: &str, duration: Duration) -> Result<(), JobError> {
        self.run_sleep(name, duration).await
    }

    pub(super) async fn run_sleep(&self, name: &str, duration: Duration) -> Result<(), JobError> {
        if self.0.job.spec.terms.at_most_once {
            return Err(refusal(
                self,
                format!(
                    "the sleep `{name}` needs a second run of the handler, which an at-most-once job \
                 cannot have; enqueue the remaining work as a delayed job"
                ),
            ));
        }
        let step = reach(self, name, StepKind::Sleep(duration)).await?;
        let left = match step.found {
            StepLookup::New => {
                let sleep = StepValue::SleepMs(micros(duration).div_ceil(1_000));
                step.send(step.request(sleep)).await?;
                duration
            }
            StepLookup::Sleep(left) => left,
            _ => Duration::ZERO,
        };
        if !left.is_zero() {
            step.pause(left).await?;
        }
        step.pass(None);
        Ok(())
    }
}
