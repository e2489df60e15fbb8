//! Transactions that commit a handler's writes atomically with the success of its job.
//!
//! Invariant: at most one attempt of a job commits, whatever happens to the nodes. The transaction
//! checks the fencing token of the attempt's claim before it commits.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix_rt::Arbiter;
use actix_rt::time::{Instant, sleep, timeout};
use deadpool_postgres::{ClientWrapper, Object};
use futures_util::future::{BoxFuture, join};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::Claim;
use meshwork_protocol::time::backoff::backoff;
use tokio::sync::watch;
use tokio_postgres::{Client, Error, Row};

use crate::runtime::clock::Clock;
use crate::runtime::throttle::Throttle;
use crate::store::postgres::bounds::{RECONNECT_BACKOFF, RECONNECT_BACKOFF_MAX, SHORTAGE_PAUSE};
use crate::store::postgres::connect::{ConnectionPool, PooledConnection, cancel, explain};
use crate::store::postgres::migrate::ConnectError;
use crate::store::postgres::options::PostgresOptions;
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::rows::{number, uuid};
use crate::store::postgres::schema::in_schema;

/// The maximum extra backoff for jobs whose transaction cannot be started. It is short, because
/// another node may have a connection for them.
const OUTAGE_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The interval at which a failure to start transactions is logged.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The connection pool for the transactions of a node's handlers.
pub struct Transactions {
    pool: ConnectionPool,
    options: Arc<PostgresOptions>,
    outage: Mutex<Outage>,
    /// Whether the latest request for a connection found none open, and failed to open one.
    pub(super) is_refused: watch::Sender<bool>,
}

/// Tracks failures to begin a transaction.
struct Outage {
    /// When the current series of consecutive failures started.
    since: Option<Instant>,
    warnings: Throttle,
}

impl Transactions {
    /// Creates a pool for the database of the node's store. It opens no connection yet.
    ///
    /// # Errors
    /// Returns a [`ConnectError`] if the pool cannot be created.
    pub fn new(options: &PostgresOptions) -> Result<Self, ConnectError> {
        let failed = |reason| ConnectError::Failed { database: options.to_string(), reason };
        let pool = ConnectionPool::new(options).map_err(failed)?;
        let outage = Outage { since: None, warnings: Throttle::new(WARN_EVERY) };
        Ok(Self {
            pool,
            options: Arc::new(options.clone()),
            outage: Mutex::new(outage),
            is_refused: watch::Sender::new(false),
        })
    }

    /// Begins a transaction for the attempt that `claim` started.
    ///
    /// An earlier attempt in a hung or partitioned process may still have an open transaction. That
    /// transaction is aborted, so that its locks block nothing.
    ///
    /// # Errors
    /// Returns a message if the transaction cannot be started.
    pub async fn begin(&self, claim: Claim) -> Result<JobTransaction, String> {
        self.begin_on(self.connection().await?, claim, None).await
    }

    /// Begins a transaction like [`begin`](Self::begin), but waits for as long as no connection can
    /// be opened.
    ///
    /// # Errors
    /// Returns a message if the transaction cannot be started on an open connection.
    pub async fn begin_once_connected(&self, claim: Claim) -> Result<JobTransaction, String> {
        loop {
            if let Ok(connection) = self.connection().await {
                return self.begin_on(connection, claim, None).await;
            }
            sleep(SHORTAGE_PAUSE).await;
        }
    }

    /// Begins a transaction for one step of a job, like [`begin`](Self::begin). It ends only an earlier
    /// transaction of the same step, so different steps can run concurrently.
    ///
    /// # Errors
    /// Returns a message if the transaction cannot be started.
    pub async fn begin_step(&self, claim: Claim, name: &str) -> Result<JobTransaction, String> {
        self.begin_on(self.connection().await?, claim, Some(name)).await
    }

    /// Returns the statement that stores a step in any transaction. It takes a [`step_parameter`].
    pub fn step_sql(&self) -> Cow<'static, str> {
        in_schema(RECORD_STEP, self.options.schema()).into()
    }

    pub(super) fn connection(&self) -> BoxFuture<'_, Result<PooledConnection, String>> {
        Box::pin(async {
            let taken = self.pool.take().await;
            let is_refused = taken.is_err();
            self.is_refused.send_if_modified(|it| std::mem::replace(it, is_refused) != is_refused);
            taken.map_err(|reason| self.note_failure(&reason))
        })
    }

    fn begin_on(
        &self,
        connection: PooledConnection,
        claim: Claim,
        step: Option<&str>,
    ) -> BoxFuture<'_, Result<JobTransaction, String>> {
        let lock = transaction_lock(&claim.job, step);
        Box::pin(async move {
            let it = JobTransaction {
                connection: Some(connection),
                claim,
                options: self.options.clone(),
            };
            it.take_over(lock).await.map_err(|error| self.note_failure(&explain(&error)))?;
            self.lock().since = None;
            Ok(it)
        })
    }

    /// Returns how long attempts to begin a transaction have been failing, capped at ten seconds.
    /// Returns zero if the last attempt succeeded.
    pub fn outage(&self) -> Duration {
        let since = self.lock().since;
        since.map_or(Duration::ZERO, |since| since.elapsed().min(OUTAGE_BACKOFF_MAX))
    }

    /// Locks the outage state. The lock is held only briefly.
    fn lock(&self) -> MutexGuard<'_, Outage> {
        self.outage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a failure to begin a transaction, and returns its message. Logs at most one failure
    /// per minute.
    fn note_failure(&self, reason: &str) -> String {
        let (mut outage, error) = (self.lock(), format!("{}: {reason}", self.options));
        outage.since.get_or_insert_with(Instant::now);
        if outage.warnings.admit(Clock.now()).is_some() {
            tracing::warn!(
                error,
                runbook = "docs/runbook/stores.md#no-transaction",
                "failed to begin a transaction for handlers; their jobs wait or run on other nodes",
            );
        }
        error
    }
}

impl fmt::Debug for Transactions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transactions").field("options", &self.options).finish_non_exhaustive()
    }
}

/// The transaction of one attempt of a job. Dropping it without a commit rolls it back.
pub struct JobTransaction {
    /// The pooled connection, or `None` once the transaction has ended.
    connection: Option<PooledConnection>,
    claim: Claim,
    options: Arc<PostgresOptions>,
}

/// Overrides the database's default isolation level, because the statement that finishes a job must
/// see concurrent changes to that job.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
const BEGIN_ATTEMPT: &str = "SELECT meshwork.begin_attempt($1, $2, $3)";
const FINISH: &str = "SELECT meshwork.finish($1, $2, $3)";
const RECORD_STEP: &str = "SELECT meshwork.record_step($1::text)";

/// Why a step was not committed, or may not have been.
#[derive(Debug)]
pub struct CommitError {
    /// The description of the error.
    pub message: String,
    /// Whether the server has refused the handler's writes, so that the step has had no effect.
    pub is_refusal: bool,
}

impl JobTransaction {
    async fn take_over(&self, lock: i64) -> Result<(), Error> {
        let (id, token) = (uuid(&self.claim.job), number(self.claim.token.0));
        let locked = self.run(query!(BEGIN_ATTEMPT, lock, id, token));
        let (begun, locked) = join(self.batch_execute(BEGIN), locked).await;
        begun.and(locked).map(drop)
    }

    async fn run(&self, step: Query<'_>) -> Result<Vec<Row>, Error> {
        self.query_typed(&in_schema(step.sql, self.options.schema()), &step.parameters()).await
    }

    /// Records the job's success with the JSON `result`, and commits.
    ///
    /// # Errors
    /// Returns a message if the job has a new owner, the server rejects the handler's writes, or
    /// the connection broke. In the first two cases nothing was committed. If the connection broke,
    /// the commit may have succeeded, and the job is then persisted as succeeded.
    pub async fn commit(self, result: &str) -> Result<(), String> {
        let (id, token) = (uuid(&self.claim.job), number(self.claim.token.0));
        self.commit_with(query!(FINISH, id, token, result)).await.map_err(|error| explain(&error))
    }

    /// Stores a step of the job, with this JSON text as its result, and commits.
    ///
    /// # Errors
    /// Fails like [`commit`](Self::commit), and also if the step is already stored.
    pub async fn commit_step(self, name: &str, result: &str) -> Result<(), CommitError> {
        let parameter = step_parameter(self.claim, name, result);
        self.commit_with(query!(RECORD_STEP, parameter)).await.map_err(|error| {
            // These error codes mean a violated constraint, an aborted transaction, a serialization
            // failure, a deadlock, or an error that a trigger raised.
            let refusals = ["23", "25P02", "40001", "40P01", "P0"];
            let code = error.code().map_or("", tokio_postgres::error::SqlState::code);
            CommitError {
                message: explain(&error),
                is_refusal: refusals.iter().any(|it| code.starts_with(it)),
            }
        })
    }

    fn commit_with(mut self, last: Query<'_>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            // Send the last statement and `COMMIT` together, so that this process cannot freeze between
            // them.
            let (finished, committed) = join(self.run(last), self.batch_execute("COMMIT")).await;
            // Check both results: after a failed statement, `COMMIT` rolls back without reporting an
            // error.
            finished.and(committed)?;
            // Return the connection to the pool.
            drop(self.connection.take());
            Ok(())
        })
    }

    /// Rolls back the transaction.
    pub async fn rollback(mut self) {
        if self.batch_execute("ROLLBACK").await.is_ok() {
            self.connection = None;
        }
    }
}

impl Deref for JobTransaction {
    type Target = Client;

    fn deref(&self) -> &Client {
        // Commit and rollback both consume `self`, so the connection is still present.
        &self.connection.as_ref().expect("a transaction that has not ended").object
    }
}

impl Drop for JobTransaction {
    fn drop(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        // The transaction may still be open, so remove the connection from the pool. Closing it
        // rolls back.
        let client = Object::take(connection.object);
        if let Some(arbiter) = Arbiter::try_current() {
            arbiter.spawn(end(client, self.options.clone()));
        }
    }
}

/// Cancels a connection's running statement, rolls back, and closes the connection. The server
/// would notice a closed connection only after the statement, which may wait for a lock for hours.
async fn end(client: ClientWrapper, options: Arc<PostgresOptions>) {
    let token = client.cancel_token();
    let mut undone = pin!(client.batch_execute("ROLLBACK"));
    // Cancel repeatedly, because a cancel request misses a statement that has not arrived yet.
    for tries in 0.. {
        let pause = backoff(RECONNECT_BACKOFF, tries, RECONNECT_BACKOFF_MAX);
        if timeout(pause, undone.as_mut()).await.is_ok() {
            return;
        }
        // If the server is unreachable, the connection eventually fails, which ends this loop.
        cancel(&options, token.clone()).await;
    }
}

/// Returns the key of an advisory lock. All attempts of a job share one key, and so do all attempts
/// of one step. The job id is hashed to avoid collisions, because an application may derive its job
/// ids and its own lock keys from the same numbers.
pub(crate) fn transaction_lock(job: &JobId, step: Option<&str>) -> i64 {
    let name = step.map_or_else(|| "lock".to_owned(), |step| format!("lock of {step}"));
    uuid(&job.child(&name)).as_u64_pair().1.cast_signed()
}

/// Returns the parameter of [`Transactions::step_sql`] for a step whose result is the JSON text `result`.
pub fn step_parameter(claim: Claim, name: &str, result: &str) -> String {
    let (job, token) = (claim.job.to_string(), claim.token.0);
    serde_json::json!({ "job": job, "token": token, "name": name, "result": result }).to_string()
}
