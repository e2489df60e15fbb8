//! Steps that commit in one PostgreSQL transaction with the application's writes.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::store::postgres::{Transactions, step_parameter};
use meshwork_protocol::jobs::steps::Journal;
use meshwork_protocol::store::StepValue;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::running::{Reached, Running, decode, reach};
use super::scope::Scope;
use super::store::UnderTest;
use crate::handler::transaction::PgTransaction;
use crate::handler::{JobContext, JobError};

/// The shortest delay of a job whose step got no connection.
const NO_CONNECTION_DELAY: Duration = Duration::from_secs(1);

/// Stands in for the real statement in a test, whose database need not have meshwork's schema.
const TEST_SQL: &str = "SELECT $1::text";

impl JobContext {
    /// Runs a [step](Self::step) in a new transaction, and commits its writes together with its result.
    ///
    /// The writes take effect exactly once, however often the job is attempted. The transaction is
    /// rolled back if `work` fails, or if this attempt no longer owns the job. `work` must not commit
    /// it, or keep a clone of it. To use your own driver or pool, call
    /// [`step_in_own_transaction`](Self::step_in_own_transaction) instead.
    ///
    /// The step takes one of the node's [connections](crate::PostgresOptions::connections) for handlers,
    /// so do not nest such steps. [`enqueue`](Self::enqueue) is not part of the transaction, but
    /// [`Mesh::enqueue_in`](crate::Mesh::enqueue_in) is.
    ///
    /// # Errors
    /// Fails for the same reasons as [`step`](Self::step). Returns a retryable error if the commit
    /// fails. Returns a permanent error if the store is not PostgreSQL, or if the handler takes a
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
    pub async fn step_in_transaction<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        work: impl AsyncFnOnce(PgTransaction) -> Result<T, JobError>,
    ) -> Result<T, JobError> {
        let running = match reach(self, name, Journal::begin).await? {
            Reached::Stored(json) => return decode(self, name, &json),
            Reached::New(running) => running,
        };
        if self.transaction().is_some() {
            // Handlers that each hold a connection and wait for a second one would deadlock.
            return Err(JobError::permanent(format!(
                "the step `{name}` needs a transaction of its own, but the handler takes a \
                 PgTransaction; remove that argument, and make its writes in a last step"
            )));
        }
        let transactions = self.0.extensions.get::<Transactions>();
        let transactions = transactions.ok_or_else(|| needs_postgres(name))?;
        let transaction = transactions.begin_step(self.0.job.claim(), name).await;
        let transaction = Arc::new(transaction.map_err(|error| {
            JobError::not_started(NO_CONNECTION_DELAY + transactions.outage(), error)
        })?);
        let work = work(PgTransaction(transaction.clone()));
        let returned = Scope::of_step(self, name).enter(work).await;
        let encoded = returned.and_then(|value| running.encode(&value));
        match (encoded, Arc::into_inner(transaction)) {
            (Ok((json, value)), Some(transaction)) => {
                transaction.commit_step(name, &json).await.map_err(|e| {
                    JobError::retry(format!("failed to commit the step `{name}`: {e}"))
                })?;
                running.finished(&json).await;
                Ok(value)
            }
            (Ok(_), None) => Err(JobError::retry(format!(
                "the step `{name}` was not committed because its transaction was still in use; \
                 drop every clone of the PgTransaction before the step returns"
            ))),
            (Err(error), transaction) => {
                if let Some(transaction) = transaction {
                    transaction.rollback().await;
                }
                Err(error)
            }
        }
    }

    /// Runs a [step](Self::step) that commits its result in your own transaction, with any driver.
    ///
    /// `work` begins a transaction on the store's PostgreSQL database and makes its writes. It then
    /// passes its result to [`StepRecorder::statement`], **executes that statement in the transaction,
    /// commits,** and returns the statement. The writes take effect exactly once, however often the job
    /// is attempted. meshwork then reads the step back, which takes one round trip.
    ///
    /// The statement fails if the step is already stored, or if this attempt no longer owns the job.
    /// Ownership is checked again during the commit, so a process that freezes before its commit cannot
    /// commit late, and does not delay the job's takeover.
    ///
    /// In a [`TestMesh`](crate::testing::TestMesh) or a test context, the statement does nothing, and
    /// the result is stored when `work` returns.
    ///
    /// # Errors
    /// Fails for the same reasons as [`step`](Self::step). Returns a permanent error if the store is
    /// not PostgreSQL, or if `work` returns a statement that it has not executed and committed.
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
    pub async fn step_in_own_transaction<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        work: impl AsyncFnOnce(StepRecorder<'_>) -> Result<StepStatement<T>, JobError>,
    ) -> Result<T, JobError> {
        let running = match reach(self, name, Journal::begin).await? {
            Reached::Stored(json) => return decode(self, name, &json),
            Reached::New(running) => running,
        };
        let transactions = self.0.extensions.get::<Transactions>();
        let sql = match &transactions {
            Some(transactions) => transactions.step_sql(),
            None if self.0.extensions.get::<UnderTest>().is_some() => TEST_SQL.into(),
            None => return Err(needs_postgres(name)),
        };
        let work = work(StepRecorder { running: &running, sql: &sql });
        let statement = Scope::of_step(self, name).enter(work).await?;
        if transactions.is_some() {
            running.verify(&statement.json).await?;
        } else {
            running.send(running.request(StepValue::Result(statement.json.clone()))).await?;
        }
        running.finished(&statement.json).await;
        Ok(statement.value)
    }
}

fn needs_postgres(name: &str) -> JobError {
    JobError::permanent(format!(
        "the step `{name}` commits in a PostgreSQL transaction, but the node's store is not \
         PostgreSQL; use JobContext::step instead"
    ))
}

/// Turns the result of a step into the SQL statement that stores it.
///
/// See [`JobContext::step_in_own_transaction`] for an example.
pub struct StepRecorder<'a> {
    running: &'a Running<'a>,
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
        let (json, value) = self.running.encode(result)?;
        let parameter = step_parameter(self.running.cx.0.job.claim(), self.running.name, &json);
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
/// See [`JobContext::step_in_own_transaction`] for an example.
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
