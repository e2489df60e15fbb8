//! Steps that commit in one PostgreSQL transaction with the application's writes.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::store::postgres::{CommitError, Transactions, step_parameter};
use meshwork_protocol::envelope::PayloadKind;
use meshwork_protocol::flow::Fault;
use meshwork_protocol::job::encoding::phrases::STEP_COMMIT_FAILED;
use meshwork_protocol::store::{ReadSteps, StepValue};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::active_step::ActiveStep;
use super::state::is_under_test;
use crate::handlers::context::JobContext;
use crate::handlers::encrypted::for_transaction;
use crate::handlers::error::JobError;
use crate::handlers::step_scope::StepScope;
use crate::handlers::step_scope::refusal;
use crate::handlers::store::{StepStore, call_with_retries};
use crate::handlers::transaction::PgTransaction;

/// The minimum delay before a job runs again after its step could not get a database connection.
const NO_CONNECTION_DELAY: Duration = Duration::from_secs(1);

/// Stands in for the real statement in a test, whose database need not have meshwork's schema.
const TEST_SQL: &str = "SELECT $1::text";

/// Runs the work of a step in a new transaction, and commits it with the step's result.
pub(crate) async fn transact<T: Serialize + DeserializeOwned>(
    running: &ActiveStep<'_>,
    work: impl AsyncFnOnce(PgTransaction) -> Result<T, JobError>,
) -> Result<T, JobError> {
    let (cx, name) = (running.cx, running.name);
    let transactions = cx.0.extensions.get::<Transactions>();
    let transactions = transactions.ok_or_else(|| needs_postgres(cx, name))?;
    let transact = async {
        let transaction = transactions.begin_step(cx.0.job.claim(), name).await;
        let transaction = Arc::new(transaction.map_err(|error| {
            JobError::not_started(NO_CONNECTION_DELAY + transactions.outage(), error)
        })?);
        let returned = work(PgTransaction(transaction.clone())).await;
        let encoded = returned.and_then(|it| running.encode(&it).map_err(|e| refusal(cx, e)));
        match (encoded, Arc::into_inner(transaction)) {
            (Ok(encoded), Some(transaction)) => Ok((encoded, transaction)),
            (Ok(_), None) => Err(JobError::retry(format!(
                "the step `{name}` was not committed because its transaction was still in use; \
                 drop every clone of the PgTransaction before the step returns"
            ))),
            (Err(error), transaction) => {
                // Skip the rollback after a timeout, because it would wait for the hung
                // statement.
                if let Some(transaction) = transaction.filter(|_| running.timed_out.get().is_none())
                {
                    transaction.rollback().await;
                }
                Err(error)
            }
        }
    };
    let ((json, value), transaction) = running.run(transact).await?;
    let stored = for_transaction(&cx.0, PayloadKind::Step)(&json);
    if let Err(CommitError { message, is_refusal }) = transaction.commit_step(name, &stored).await {
        let error = format!("{STEP_COMMIT_FAILED}`{name}`: {message}");
        if is_refusal {
            return Err(JobError::retry(error));
        }
        return running.fault(Fault::Store, error).await;
    }
    finish(running, json).await.map(|()| value)
}

/// Runs work that commits its own step, and checks that it has done so.
pub(crate) async fn transact_on_own<T: Serialize + DeserializeOwned>(
    running: &ActiveStep<'_>,
    work: impl AsyncFnOnce(StepRecorder<'_>) -> Result<StepStatement<T>, JobError>,
) -> Result<T, JobError> {
    let (cx, name) = (running.cx, running.name);
    let transactions = cx.0.extensions.get::<Transactions>();
    let sql = match &transactions {
        Some(transactions) => transactions.step_sql(),
        None if is_under_test(cx) => TEST_SQL.into(),
        None => return Err(needs_postgres(cx, name)),
    };
    let transact = async {
        running.store_output().await?;
        let recorder = StepRecorder { running, sql: &sql };
        let mut scope = StepScope::new(cx, name);
        scope.commits_itself = true;
        match scope.enter(work(recorder)).await {
            // `work` failed although its step is committed, for example because the reply to
            // the commit was lost.
            Err(error)
                if running.may_commit.get().is_some() && committed(running).await?.is_some() =>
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

/// Completes a committed step. The step is sent to the store again. That changes nothing, but the
/// response shows whether the job has been cancelled.
async fn finish(step: &ActiveStep<'_>, json: Arc<str>) -> Result<(), JobError> {
    step.send(step.request(StepValue::Result(json.clone()))).await?;
    step.renew(json).await;
    step.pass();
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
        self.running.may_commit.get_or_init(|| ());
        let ActiveStep { cx, name, .. } = *self.running;
        let stored = for_transaction(&cx.0, PayloadKind::Step)(&json);
        let parameter = step_parameter(cx.0.job.claim(), name, &stored);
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
