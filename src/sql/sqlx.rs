//! Enqueues jobs in a sqlx transaction with one call, for PostgreSQL and SQLite.

use ::sqlx::{AssertSqlSafe, ColumnIndex, Database, Decode, Encode, Executor, IntoArguments, Type};

use meshwork_actors::request::enqueue::EnqueueError;
use meshwork_actors::request::statement::{Jobs, PostgresStatement, SqliteStatement};

/// The error returned when jobs cannot be enqueued through sqlx.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A job is invalid, or the batch is too large. No statement was executed.
    #[error(transparent)]
    Invalid(#[from] EnqueueError),
    /// The statement failed. PostgreSQL then only allows the transaction to be rolled back.
    #[error(transparent)]
    Database(#[from] ::sqlx::Error),
    /// The executor is for neither PostgreSQL nor SQLite. Contains the name of its database.
    #[error("cannot enqueue through sqlx's {0} driver; use a PostgreSQL or SQLite connection")]
    Unsupported(&'static str),
}

/// Enqueues one [job](crate::jobs::IntoEnqueue) or a [`Batch`](crate::Batch) in one statement, and returns
/// its [`Ticket`](crate::Ticket) or [`Tickets`](crate::Tickets).
///
/// `executor` is a transaction, connection or pool on the database that the nodes use. In a
/// transaction, the jobs exist only if it commits. [`SqliteStatement::tickets`] and
/// [`PostgresStatement::tickets`] explain the ticket of a duplicate.
///
/// # Errors
///
/// Returns an [`Error`] if a job is invalid or the statement fails.
///
/// # Examples
///
/// ```ignore
/// let mut tx = pool.begin().await?;
/// sqlx::query("INSERT INTO orders (id) VALUES (7)").execute(&mut *tx).await?;
/// let ticket = meshwork::sql::sqlx::enqueue(&mut *tx, Ship { order: 7 }).await?;
/// tx.commit().await?;
/// ```
pub async fn enqueue<'c, DB, T>(
    executor: impl Executor<'c, Database = DB>,
    jobs: impl Jobs<T>,
) -> Result<T, Error>
where
    DB: Database,
    DB::Arguments: IntoArguments<DB>,
    String: Type<DB> + for<'a> Encode<'a, DB> + for<'a> Decode<'a, DB>,
    usize: ColumnIndex<DB::Row>,
{
    enqueue_in_schema(executor, "meshwork", jobs).await
}

/// Enqueues jobs like [`enqueue`], in a PostgreSQL store whose schema is not `meshwork`. With SQLite,
/// `schema` is ignored.
///
/// # Errors
///
/// Returns an [`Error`] if a job is invalid or the statement fails.
pub async fn enqueue_in_schema<'c, DB, T>(
    executor: impl Executor<'c, Database = DB>,
    schema: &str,
    jobs: impl Jobs<T>,
) -> Result<T, Error>
where
    DB: Database,
    DB::Arguments: IntoArguments<DB>,
    String: Type<DB> + for<'a> Encode<'a, DB> + for<'a> Decode<'a, DB>,
    usize: ColumnIndex<DB::Row>,
{
    crate::jobs::effects::may_send().map_err(EnqueueError::Store)?;
    // Match the driver by name, so that this crate need not enable any of sqlx's drivers.
    match DB::NAME {
        "SQLite" => {
            let statement = SqliteStatement::new(jobs)?;
            let query = ::sqlx::query(statement.sql()).bind(statement.parameter().to_owned());
            query.execute(executor).await?;
            Ok(statement.tickets())
        }
        "PostgreSQL" => {
            let statement = PostgresStatement::new(jobs)?.in_schema(schema);
            let query = ::sqlx::query_scalar(AssertSqlSafe(statement.sql()));
            let ids: String =
                query.bind(statement.parameter().to_owned()).fetch_one(executor).await?;
            statement.tickets(&ids).map_err(|error| ::sqlx::Error::Decode(error.into()).into())
        }
        other => Err(Error::Unsupported(other)),
    }
}
