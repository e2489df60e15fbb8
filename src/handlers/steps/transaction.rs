//! Steps that commit in one PostgreSQL transaction with the application's writes.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meshwork_actors::store::postgres::{CommitError, Transactions, step_parameter};
use meshwork_protocol::flow::{Fault, StepKind};
use meshwork_protocol::job::encoding::phrases::STEP_COMMIT_FAILED;
use meshwork_protocol::store::{ReadSteps, StepValue};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::running::{ActiveStep, reach, refusal};
use super::scope::StepScope;
use super::state::{is_declared, is_under_test};
use super::store::{StepStore, call_with_retries};
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::transaction::PgTransaction;

/// The minimum delay before a job runs again after its step could not get a database connection.
const NO_CONNECTION_DELAY: Duration = Duration::from_secs(1);

/// Stands in for the real statement in a test, whose database need not have meshwork's schema.
const TEST_SQL: &str = "SELECT $1::text";

impl JobContext {
    /// Runs a [step](Self::step) in a new transaction, and commits its writes together with its result.
    ///
    /// The writes take effect exactly once, however often the job is attempted. The transaction is
    /// rolled back if `work` fails, or if this attempt no longer owns the job. `work` must not
    /// commit the transaction, or keep a clone of it. To use your own driver or pool, call
    /// [`step_in_own_transaction`](Self::step_in_own_transaction) instead.
    ///
    /// The step takes one of the node's [connections](crate::stores::PostgresOptions::connections) for handlers,
    /// so do not nest such steps. [`enqueue`](Self::enqueue) is not part of the transaction, but
    /// [`Mesh::enqueue_in`](crate::Mesh::enqueue_in) is.
    ///
    /// # Errors
    /// Fails for the same reasons as [`step`](Self::step). Returns a retryable error if the server
    /// refuses the commit. Returns a permanent error if the store is not PostgreSQL, or if the handler takes a
    /// [`PgTransaction`] argument. If no connection can be made, the error postpones the job without
    /// using up an attempt.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn pay(account: i64, cx: JobContext) -> Result<(), JobError> {
    /// let debit = "UPDATE accounts SET cents = cents - 100 WHERE id = $1 RETURNING cents";
    /// let balance: i64 = cx
    ///     .step_in_transaction("debit", async |tx| Ok(tx.query_one(debit, &[&account]).await?.get(0)))
    ///     .await?;
    /// # Ok(()) }
    /// ```
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn step_in_transaction<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        work: impl AsyncFnOnce(PgTransaction) -> Result<T, JobError>,
    ) -> Result<T, JobError> {
        let running = reach(self, name, StepKind::Work).await?;
        if let Some(json) = running.stored() {
            return running.replay(json).await;
        }
        self.transact(&running, work).await
    }

    /// Runs the work of a step in a new transaction, and commits it with the step's result.
    pub(super) async fn transact<T: Serialize + DeserializeOwned>(
        &self,
        running: &ActiveStep<'_>,
        work: impl AsyncFnOnce(PgTransaction) -> Result<T, JobError>,
    ) -> Result<T, JobError> {
        let name = running.name;
        if self.transaction().is_some() {
            // Refuse the step, because handlers that each hold a connection and wait for a second
            // one would deadlock.
            return Err(refusal(
                self,
                format!(
                    "the step `{name}` needs a transaction of its own, but the handler takes a \
                 PgTransaction; remove that argument, and make its writes in a last step"
                ),
            ));
        }
        let transactions = self.0.extensions.get::<Transactions>();
        let transactions = transactions.ok_or_else(|| needs_postgres(self, name))?;
        let transact = async {
            let transaction = transactions.begin_step(self.0.job.claim(), name).await;
            let transaction = Arc::new(transaction.map_err(|error| {
                JobError::not_started(NO_CONNECTION_DELAY + transactions.outage(), error)
            })?);
            let returned = work(PgTransaction(transaction.clone())).await;
            let encoded = returned.and_then(|it| running.encode(&it).map_err(|e| refusal(self, e)));
            match (encoded, Arc::into_inner(transaction)) {
                (Ok(encoded), Some(transaction)) => Ok((encoded, transaction)),
                (Ok(_), None) => Err(JobError::retry(format!(
                    "the step `{name}` was not committed because its transaction was still in use; \
                     drop every clone of the PgTransaction before the step returns"
                ))),
                (Err(error), transaction) => {
                    // Skip the rollback after a timeout, because it would wait for the hung
                    // statement.
                    if let Some(transaction) =
                        transaction.filter(|_| running.timed_out.get().is_none())
                    {
                        transaction.rollback().await;
                    }
                    Err(error)
                }
            }
        };
        let ((json, value), transaction) = running.run(transact).await?;
        if let Err(CommitError { message, is_refusal }) =
            transaction.commit_step(name, &json, is_declared(self)).await
        {
            let error = format!("{STEP_COMMIT_FAILED}`{name}`: {message}");
            if is_refusal {
                return Err(running.fail(JobError::retry(error)));
            }
            return running.fault(Fault::Store, error).await;
        }
        finish(running, json).await.map(|()| value)
    }

    /// Runs a [step](Self::step) that commits its result in your own transaction, with any driver.
    ///
    /// `work` begins a transaction on the store's PostgreSQL database and makes its writes. It then
    /// passes its result to [`StepRecorder::statement`], **executes that statement in the transaction,
    /// commits,** and returns the statement. The writes take effect exactly once, however often the job
    /// is attempted. meshwork then reads the step back, which takes one round trip.
    ///
    /// The statement fails if the step is already stored, or if this attempt no longer owns the
    /// job. Ownership is checked again during the commit. A process that freezes before its commit
    /// therefore cannot commit late, and does not delay the job's takeover.
    ///
    /// In a test that has no PostgreSQL store, the statement does nothing, and
    /// the result is stored when `work` returns.
    ///
    /// # Errors
    /// Fails for the same reasons as [`step`](Self::step). Returns a permanent error if the store is
    /// not PostgreSQL. The job dies or halts if `work` returns a statement that it has not committed.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn pay(client: &mut tokio_postgres::Client, cx: JobContext) -> Result<(), JobError> {
    /// let debit = "UPDATE accounts SET cents = cents - 100 WHERE id = 7 RETURNING cents";
    /// let balance: i64 = cx
    ///     .step_in_own_transaction("debit", async |step| {
    ///         let tx = client.transaction().await?;
    ///         let statement = step.statement(&tx.query_one(debit, &[]).await?.get(0))?;
    ///         tx.execute(&statement.sql(), &[&statement.parameter()]).await?;
    ///         tx.commit().await?;
    ///         Ok(statement)
    ///     })
    ///     .await?;
    /// # Ok(()) }
    /// ```
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn step_in_own_transaction<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        work: impl AsyncFnOnce(StepRecorder<'_>) -> Result<StepStatement<T>, JobError>,
    ) -> Result<T, JobError> {
        let running = reach(self, name, StepKind::Work).await?;
        if let Some(json) = running.stored() {
            return running.replay(json).await;
        }
        self.transact_on_own(&running, work).await
    }

    /// Runs work that commits its own step, and checks that it has done so.
    pub(super) async fn transact_on_own<T: Serialize + DeserializeOwned>(
        &self,
        running: &ActiveStep<'_>,
        work: impl AsyncFnOnce(StepRecorder<'_>) -> Result<StepStatement<T>, JobError>,
    ) -> Result<T, JobError> {
        let (name, transactions) = (running.name, self.0.extensions.get::<Transactions>());
        let sql = match &transactions {
            Some(transactions) => transactions.step_sql(),
            None if is_under_test(self) => TEST_SQL.into(),
            None => return Err(needs_postgres(self, name)),
        };
        let has_statement = &AtomicBool::new(false);
        let transact = async {
            running.store_output().await?;
            let recorder = StepRecorder { running, sql: &sql, has_statement };
            match StepScope::of_own_transaction().enter(work(recorder)).await {
                // `work` failed although its step is committed, for example because the reply to
                // the commit was lost.
                Err(error)
                    if has_statement.load(Ordering::Relaxed)
                        && committed(running).await?.is_some() =>
                {
                    running.fault(Fault::Store, error).await
                }
                returned => returned,
            }
        };
        let StepStatement { json, value, .. } = running.run(transact).await?;
        if transactions.is_some() && committed(running).await?.as_ref() != Some(&json) {
            // An automatic retry would repeat any writes that were committed without the statement.
            let error = format!(
                "the step `{name}` returned a statement that was not committed; execute it in the \
                 step's transaction and commit that, and check the step's writes before you retry \
                 the job"
            );
            return running.fault(Fault::Mistake, error).await;
        }
        finish(running, json).await.map(|()| value)
    }
}

/// Completes a committed step. The step is sent to the store again. That changes nothing, but the
/// response shows whether the job has been cancelled.
async fn finish(step: &ActiveStep<'_>, json: Arc<str>) -> Result<(), JobError> {
    step.send(step.request(StepValue::Result(json.clone()))).await?;
    step.renew(json).await;
    step.pass(None);
    Ok(())
}

/// Returns the result that the handler's own transaction has stored for a step.
async fn committed(step: &ActiveStep<'_>) -> Result<Option<Arc<str>>, JobError> {
    let (store, name) = (StepStore::of_job(step.cx)?, step.name);
    let StepStore::Node(store) = &*store else { return Ok(None) };
    match call_with_retries(&store.steps, ReadSteps { job: step.cx.id(), only: Some(name.into()) })
        .await
    {
        Ok(mut steps) => Ok(steps.pop().and_then(|step| step.result)),
        Err(error) => {
            let error = format!("failed to check that the step `{name}` was committed: {error}");
            step.fault(Fault::Store, error).await
        }
    }
}

fn needs_postgres(cx: &JobContext, name: &str) -> JobError {
    refusal(
        cx,
        format!(
            "the step `{name}` commits in a PostgreSQL transaction, but the node's store is not \
         PostgreSQL; use a plain step instead"
        ),
    )
}

/// Turns the result of a step into the SQL statement that stores it.
///
/// See [`step_in_own_transaction`](crate::flows::FlowContext::step_in_own_transaction) for an example.
pub struct StepRecorder<'a> {
    running: &'a ActiveStep<'a>,
    sql: &'a str,
    has_statement: &'a AtomicBool,
}

impl StepRecorder<'_> {
    /// Returns the statement that stores `result` as the result of this step.
    ///
    /// # Errors
    /// Returns a permanent error if the result is too large, or cannot be serialized to JSON and back.
    pub fn statement<T>(&self, result: &T) -> Result<StepStatement<T>, JobError>
    where
        T: Serialize + DeserializeOwned,
    {
        let (json, value) = self.running.encode(result).map_err(|e| refusal(self.running.cx, e))?;
        self.has_statement.store(true, Ordering::Relaxed);
        let ActiveStep { cx, name, .. } = *self.running;
        let parameter = step_parameter(cx.0.job.claim(), name, &json, is_declared(cx));
        Ok(StepStatement { sql: self.sql.into(), parameter, json, value })
    }
}

impl fmt::Debug for StepRecorder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StepRecorder").field("name", &self.running.name).finish_non_exhaustive()
    }
}

/// A SQL statement with one text parameter, which stores a step in the transaction that executes it.
///
/// See [`step_in_own_transaction`](crate::flows::FlowContext::step_in_own_transaction) for an example.
#[derive(Debug)]
#[must_use = "execute the statement in your transaction before you commit"]
pub struct StepStatement<T> {
    sql: String,
    parameter: String,
    json: Arc<str>,
    value: T,
}

impl<T> StepStatement<T> {
    /// Returns the text of the statement. It contains no user data, and is the same for every step.
    pub fn sql(&self) -> String {
        self.sql.clone()
    }

    /// Returns the value to bind to `$1`, as text.
    pub fn parameter(&self) -> &str {
        &self.parameter
    }
}
