//! Transactional handlers, whose PostgreSQL writes commit atomically with the completion of their job.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use meshwork_actors::jobs::attempt::timed;
use meshwork_actors::jobs::runner::Attempt;
use meshwork_actors::store::postgres::{JobTransaction, Transactions};
use meshwork_protocol::envelope::PayloadKind;
use meshwork_protocol::job::AttemptEnd;
use meshwork_protocol::job::encoding::phrases::COMMIT_FAILED;
use tokio_postgres::Client;

use super::encrypted::for_transaction;
use super::not_started::not_started;

/// A handler argument that provides an open transaction on the node's PostgreSQL database.
///
/// The handler's writes and the job's success are committed together, exactly once, even if the node
/// crashes. The transaction is rolled back if the handler returns an error or is aborted, or if another
/// node has taken over the job in the meantime. Only async handlers can take this argument.
///
/// `PgTransaction` dereferences to a [`tokio_postgres::Client`]. The node commits the transaction. The
/// handler must not commit it, roll it back, or keep a clone of it after returning.
///
/// [`PostgresOptions::connections`](crate::stores::PostgresOptions::connections) limits how many handlers on a
/// node can have a transaction at once. Further handlers wait for a connection, and that wait does not
/// count towards their timeout.
///
/// # Examples
///
/// ```no_run
/// use meshwork::{PgTransaction, prelude::*};
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Serialize, Deserialize)]
/// # struct Pay { from: i64, to: i64, cents: i64 }
/// # impl Job for Pay { const NAME: &'static str = "pay"; type Output = (); }
///
/// async fn pay(Pay { from, to, cents }: Pay, tx: PgTransaction) -> Result<(), JobError> {
///     let book = "UPDATE accounts SET cents = cents + $2 WHERE id = $1";
///     tx.execute(book, &[&from, &-cents]).await?;
///     tx.execute(book, &[&to, &cents]).await?;
///     Ok(())
/// }
/// ```
#[derive(Clone)]
pub struct PgTransaction(pub(crate) Arc<JobTransaction>);

impl Deref for PgTransaction {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.0
    }
}

impl fmt::Debug for PgTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PgTransaction").finish_non_exhaustive()
    }
}

/// A handler with its job. Its type is erased so that [`run`] is compiled once, not for each handler.
type BoxedHandler = Box<dyn FnOnce(Attempt) -> LocalBoxFuture<'static, AttemptEnd>>;

/// Runs a handler in a transaction, and commits or rolls back according to its result. The timeout
/// starts once the transaction has begun. If the node has lost its last connection since it took
/// the job, the job is postponed. An at-most-once job cannot start again, so it waits instead.
pub(crate) async fn run(
    attempt: Attempt,
    limit: Option<Duration>,
    handler: BoxedHandler,
) -> AttemptEnd {
    let Some(transactions) = attempt.extensions.get::<Transactions>() else {
        return AttemptEnd::Permanent(
            "the handler takes a PgTransaction, but the node's store is not PostgreSQL".into(),
        );
    };
    let (claim, at_most_once) = (attempt.job.claim(), attempt.job.spec.terms.at_most_once);
    let begun = match at_most_once {
        true => transactions.begin_once_connected(claim).await,
        false => transactions.begin(claim).await,
    };
    let transaction = match begun {
        Ok(transaction) => transaction,
        Err(error) => return not_started(at_most_once, error),
    };
    timed(limit, run_in(transaction, attempt, handler).map(Ok)).await
}

async fn run_in(
    transaction: JobTransaction,
    attempt: Attempt,
    handler: BoxedHandler,
) -> AttemptEnd {
    let retry = |error| AttemptEnd::Retry { error, after: None };
    let transaction = Arc::new(transaction);
    let extensions = attempt.extensions.with(PgTransaction(transaction.clone()));
    let stored = for_transaction(&attempt, PayloadKind::Result);
    let end = handler(Attempt { extensions, ..attempt }).await;
    if Arc::strong_count(&transaction) > 1 {
        // Yield, so that tasks which the handler has aborted drop their clones of the transaction.
        tokio::task::yield_now().await;
    }
    match (end, Arc::into_inner(transaction)) {
        (AttemptEnd::Succeeded(result), Some(transaction)) => {
            match transaction.commit(&stored(&result)).await {
                Ok(()) => AttemptEnd::Recorded(result),
                Err(error) => retry(format!("{COMMIT_FAILED}{error}")),
            }
        }
        // Do not commit while a clone of the transaction is still alive. The clone's later
        // statements would run outside the transaction.
        (AttemptEnd::Succeeded(_), None) => {
            let error = "the transaction was not committed because it was still in use after the handler returned; drop every clone of the PgTransaction before returning";
            retry(error.into())
        }
        (end, Some(transaction)) => {
            transaction.rollback().await;
            end
        }
        // The transaction is rolled back when its last clone is dropped.
        (end, None) => end,
    }
}
