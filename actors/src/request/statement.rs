//! SQL statements that enqueue jobs through any database driver.

use std::fmt;

use meshwork_protocol::id::JobId;
use meshwork_protocol::payload::PayloadKeys;
use meshwork_protocol::store::Inserted;
use meshwork_protocol::store::limits::rules::excerpt;

use super::batch::{Batch, Tickets};
use super::enqueue::UntypedEnqueue;
use super::enqueue::{Accepted, EnqueueError, Job, Ticket};
use super::into_enqueue::IntoEnqueue;
use super::json::{check_batch, write_job};

/// One [job](IntoEnqueue) or a [`Batch`]. This trait is sealed.
///
/// `T` is the result of enqueueing: a [`Ticket`] for one job, and [`Tickets`] for a batch.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is neither a job nor a batch",
    note = "pass a value that implements `Job`, a reference to one, an `Enqueue` or a `Batch`"
)]
pub trait Jobs<T>: sealed::Sealed<T> {}

impl<J: Job, E: IntoEnqueue<J>> Jobs<Ticket<J>> for E {}

impl Jobs<Tickets> for Batch {}

mod sealed {
    use super::{Accepted, Batch, IntoEnqueue, Job, Ticket, Tickets};

    #[allow(unreachable_pub, reason = "it seals a public trait")]
    pub trait Sealed<T> {
        fn into_batch(self) -> Batch;

        fn tickets(accepted: Vec<Accepted>) -> T;
    }

    impl<J: Job, E: IntoEnqueue<J>> Sealed<Ticket<J>> for E {
        fn into_batch(self) -> Batch {
            Batch::new().with(self)
        }

        fn tickets(accepted: Vec<Accepted>) -> Ticket<J> {
            Ticket::accepted(accepted[0])
        }
    }

    impl Sealed<Tickets> for Batch {
        fn into_batch(self) -> Batch {
            self
        }

        fn tickets(accepted: Vec<Accepted>) -> Tickets {
            Tickets::new(accepted)
        }
    }
}

/// A statement's parameter: the jobs as JSON. Also holds the jobs and the function that builds their
/// tickets.
struct JobsParameter<T> {
    json: String,
    jobs: Vec<UntypedEnqueue>,
    tickets: fn(Vec<Accepted>) -> T,
}

fn write_jobs(jobs: &[UntypedEnqueue]) -> Result<String, EnqueueError> {
    let objects = jobs.iter().map(write_job).collect::<Result<Vec<_>, _>>()?.join(",");
    Ok(if jobs.len() == 1 { objects } else { format!("[{objects}]") })
}

/// Encrypts jobs that have been written once, and returns their JSON.
fn encrypt_jobs(jobs: &mut [UntypedEnqueue], keys: &PayloadKeys) -> String {
    for job in &mut *jobs {
        job.arguments = keys.encrypt_arguments(job.id, &job.tenant, &job.arguments);
    }
    write_jobs(jobs).expect("an envelope is JSON")
}

impl<T> JobsParameter<T> {
    fn new<J: Jobs<T>>(jobs: J) -> Result<Self, EnqueueError> {
        let jobs = jobs.into_batch().into_jobs()?;
        check_batch(&jobs)?;
        Ok(Self { json: write_jobs(&jobs)?, jobs, tickets: J::tickets })
    }

    /// Returns the tickets, given the id under which each job is stored.
    fn tickets(&self, stored: &[JobId]) -> T {
        let accepted = self.jobs.iter().map(|job| job.id).zip(stored).map(|(id, &stored)| {
            Accepted::of(
                id,
                if stored == id { Inserted::Unclaimed } else { Inserted::Another(stored) },
            )
        });
        (self.tickets)(accepted.collect())
    }
}

/// A statement that enqueues jobs in a SQLite file, for any driver to execute.
///
/// Execute [`sql`](Self::sql) with [`parameter`](Self::parameter) as its only parameter, on a
/// connection to the file that the nodes use. The jobs exist only if the transaction commits, and a
/// node then finds them within 100 ms.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::request::enqueue::{Job, Ticket};
/// # use meshwork_actors::request::statement::SqliteStatement;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Ship(i64);
/// # impl Job for Ship { const NAME: &'static str = "ship"; type Output = (); }
/// # #[cfg(feature = "sqlite")]
/// fn ship(tx: &rusqlite::Transaction) -> Result<Ticket<Ship>, Box<dyn std::error::Error>> {
///     let statement = SqliteStatement::new(Ship(7))?;
///     tx.execute(statement.sql(), [statement.parameter()])?;
///     Ok(statement.tickets())
/// }
/// ```
pub struct SqliteStatement<T>(JobsParameter<T>);

impl<T> SqliteStatement<T> {
    /// Creates the statement for one [job](IntoEnqueue) or a [`Batch`].
    ///
    /// # Errors
    ///
    /// Returns an [`EnqueueError`] if a job is invalid or the batch is too large.
    pub fn new(jobs: impl Jobs<T>) -> Result<Self, EnqueueError> {
        JobsParameter::new(jobs).map(Self)
    }

    /// Encrypts the jobs' arguments with the [keys of the nodes](PayloadKeys).
    #[must_use]
    pub fn encrypted(mut self, keys: &PayloadKeys) -> Self {
        self.0.json = encrypt_jobs(&mut self.0.jobs, keys);
        self
    }

    /// Returns the text of the statement, which has one parameter and returns no rows.
    pub fn sql(&self) -> &'static str {
        "INSERT INTO meshwork_inbox (job) VALUES (?1)"
    }

    /// Returns the parameter, to be bound as text. It holds the jobs in their JSON form.
    pub fn parameter(&self) -> &str {
        &self.0.json
    }

    /// Returns the [`Ticket`] of one job, or the [`Tickets`] of a `Batch`. They are valid once
    /// the transaction has committed.
    ///
    /// Unique keys are checked only after the commit, so no ticket is marked as a duplicate. If
    /// another job turns out to hold the key, awaiting, reading or cancelling the ticket applies to
    /// that job.
    pub fn tickets(&self) -> T {
        self.0.tickets(&self.0.jobs.iter().map(|job| job.id).collect::<Vec<_>>())
    }
}

/// A statement that enqueues jobs in PostgreSQL, for any driver to execute.
///
/// Run the query [`sql`](Self::sql) with [`parameter`](Self::parameter) as its only parameter, and
/// pass its result to [`tickets`](Self::tickets). The jobs exist only if the transaction commits.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::request::enqueue::{Job, Ticket};
/// # use meshwork_actors::request::statement::PostgresStatement;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Ship(i64);
/// # impl Job for Ship { const NAME: &'static str = "ship"; type Output = (); }
/// # #[cfg(feature = "postgres-no-provider")]
/// async fn ship(tx: &tokio_postgres::Transaction<'_>) -> Result<Ticket<Ship>, Box<dyn std::error::Error>> {
///     let statement = PostgresStatement::new(Ship(7))?;
///     let row = tx.query_one(&statement.sql(), &[&statement.parameter()]).await?;
///     Ok(statement.tickets(row.get("ids"))?)
/// }
/// ```
pub struct PostgresStatement<T> {
    parameter: JobsParameter<T>,
    schema: String,
}

impl<T> PostgresStatement<T> {
    /// Creates the statement for one [job](IntoEnqueue) or a [`Batch`].
    ///
    /// # Errors
    ///
    /// Returns an [`EnqueueError`] if a job is invalid or the batch is too large.
    pub fn new(jobs: impl Jobs<T>) -> Result<Self, EnqueueError> {
        Ok(Self { parameter: JobsParameter::new(jobs)?, schema: "meshwork".into() })
    }

    /// Sets the schema that holds the store. Defaults to `meshwork`. The name is quoted, so any text
    /// is safe.
    #[must_use]
    pub fn in_schema(self, schema: &str) -> Self {
        Self { schema: schema.into(), ..self }
    }

    /// Encrypts the jobs' arguments with the [keys of the nodes](PayloadKeys).
    #[must_use]
    pub fn encrypted(mut self, keys: &PayloadKeys) -> Self {
        self.parameter.json = encrypt_jobs(&mut self.parameter.jobs, keys);
        self
    }

    /// Returns the text of the query, which has one parameter. Its result is one row with one text
    /// column, `ids`.
    pub fn sql(&self) -> String {
        let schema = self.schema.replace('"', "\"\"");
        format!(
            r#"SELECT array_to_string(ARRAY(SELECT "{schema}".enqueue_json($1::text)), ' ') AS ids"#
        )
    }

    /// Returns the parameter, to be bound as text. It holds the jobs in their JSON form.
    pub fn parameter(&self) -> &str {
        &self.parameter.json
    }

    /// Converts the query's result into the [`Ticket`] of one job, or the [`Tickets`] of a
    /// `Batch`. They are valid once the transaction has committed.
    ///
    /// If an existing job holds a new job's unique key, the ticket refers to the existing job and
    /// is marked as a duplicate. Enqueueing the same id again stores nothing, but is not reported
    /// as a duplicate.
    ///
    /// # Errors
    ///
    /// Returns an error if `ids` does not have one id for each job.
    pub fn tickets(&self, ids: &str) -> Result<T, UnexpectedIds> {
        let expected = self.parameter.jobs.len();
        match ids.split_whitespace().map(str::parse).collect::<Result<Vec<JobId>, _>>() {
            Ok(stored) if stored.len() == expected => Ok(self.parameter.tickets(&stored)),
            _ => Err(UnexpectedIds { expected, found: excerpt(ids) }),
        }
    }
}

/// The error returned when [`PostgresStatement::tickets`] is not given the result of its query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected {expected} job ids, but got {found:?}; pass the column `ids` of this statement's result"
)]
pub struct UnexpectedIds {
    expected: usize,
    found: String,
}

impl<T> fmt::Debug for SqliteStatement<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SqliteStatement").field(&self.0.json).finish()
    }
}

impl<T> fmt::Debug for PostgresStatement<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PostgresStatement").field(&self.schema).field(&self.parameter.json).finish()
    }
}
