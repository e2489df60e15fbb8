//! The steps of `FlowContext` that commit in one PostgreSQL transaction with the application's writes.

use meshwork_protocol::flow::StepKind;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::context::FlowContext;
use super::step::Step;
use super::step_context::StepContext;
use crate::flows::engine::transaction::{StepRecorder, StepStatement, transact, transact_on_own};
use crate::handlers::error::JobError;
use crate::handlers::transaction::PgTransaction;

impl FlowContext {
    /// Runs each try of a [step](Self::step) in a new transaction, which commits with the step's result.
    ///
    /// The writes take effect exactly once. `work` must not commit the transaction, or keep a clone of
    /// it. A try takes one of the node's [connections](crate::stores::PostgresOptions::connections)
    /// for handlers, and does not count if it cannot get one.
    ///
    /// # Errors
    /// A try also fails if the server refuses the commit. The flow halts if the store is not PostgreSQL.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn pay(account: i64, cx: FlowContext) -> Result<i64, JobError> {
    /// cx.step_in_transaction("debit", async move |_, tx| {
    ///     let debit = "UPDATE accounts SET cents = cents - 100 WHERE id = $1 RETURNING cents";
    ///     Ok(tx.query_one(debit, &[&account]).await?.get(0))
    /// })
    /// .await
    /// # }
    /// ```
    pub fn step_in_transaction<T: Serialize + DeserializeOwned + 'static>(
        &self,
        name: impl AsRef<str>,
        work: impl AsyncFn(StepContext, PgTransaction) -> Result<T, JobError> + 'static,
    ) -> Step<T> {
        Step::new(&self.0, name.as_ref(), StepKind::Work, async move |it| {
            let work = async |tx| it.guard(async { work(it.context(), tx).await }).await;
            transact(it.step, work).await
        })
    }

    /// Runs a [step](Self::step) that commits its result in your own transaction, with any driver.
    ///
    /// `work` begins a transaction on the store's database and makes its writes. It then passes its
    /// result to [`StepRecorder::statement`], **executes that statement in the transaction, commits,**
    /// and returns the statement. The writes take effect exactly once, because the statement fails if
    /// the step is already stored or the node has lost the job.
    ///
    /// In a [`TestMesh`](crate::testing::TestMesh) without PostgreSQL, the statement does nothing.
    ///
    /// # Errors
    /// The flow halts if the store is not PostgreSQL, or if the statement was not committed.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # struct Pool;
    /// # impl Pool { async fn get(&self) -> Result<tokio_postgres::Client, JobError> { Err("down".into()) } }
    /// # async fn pay(cx: FlowContext) -> Result<i64, JobError> {
    /// cx.step_in_own_transaction("debit", async |step, recorder| {
    ///     let mut client = step.data::<Pool>()?.get().await?;
    ///     let tx = client.transaction().await?;
    ///     let debit = "UPDATE accounts SET cents = cents - 100 WHERE id = 7 RETURNING cents";
    ///     let statement = recorder.statement(&tx.query_one(debit, &[]).await?.get(0))?;
    ///     tx.execute(&statement.sql(), &[&statement.parameter()]).await?;
    ///     tx.commit().await?;
    ///     Ok(statement)
    /// })
    /// .await
    /// # }
    /// ```
    pub fn step_in_own_transaction<T: Serialize + DeserializeOwned + 'static>(
        &self,
        name: impl AsRef<str>,
        work: impl AsyncFn(StepContext, StepRecorder<'_>) -> Result<StepStatement<T>, JobError>
        + 'static,
    ) -> Step<T> {
        Step::new(&self.0, name.as_ref(), StepKind::Work, async move |it| {
            let work = async |recorder: StepRecorder<'_>| {
                it.guard(async { work(it.context(), recorder).await }).await
            };
            transact_on_own(it.step, work).await
        })
    }
}
