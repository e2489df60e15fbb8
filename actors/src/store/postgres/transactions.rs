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
use actix_rt::time::{Instant, timeout};
use deadpool_postgres::{ClientWrapper, Object, Pool};
use futures_util::future::join;
use meshwork_protocol::backoff::backoff;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::Claim;
use tokio_postgres::{Client, Error, Row};

use super::connect::{cancel, explain, pool, take};
use super::migrate::ConnectError;
use super::options::PostgresOptions;
use super::rows::{number, uuid};
use super::schema::in_schema;
use super::step::{Step, step};
use crate::runtime::clock::Clock;
use crate::runtime::throttle::Throttle;
use crate::store::limits::{OUTAGE_PAUSE_MAX, RECONNECT_PAUSE, RECONNECT_PAUSE_MAX};

/// The connections of a node's handlers.
pub struct Transactions {
    pool: Pool,
    options: Arc<PostgresOptions>,
    outage: Mutex<Outage>,
}

/// Tracks failures to begin a transaction.
struct Outage {
    /// When the current run of failures started.
    since: Option<Instant>,
    warnings: Throttle,
}

impl Transactions {
    /// Of the database that is the node's store. It connects when the first handler needs it.
    ///
    /// # Errors
    /// [`ConnectError`], where it is known now that no connection can be made.
    pub fn new(options: &PostgresOptions) -> Result<Self, ConnectError> {
        let failed = |reason| ConnectError::Failed { database: options.to_string(), reason };
        let pool = pool(options, options.connections).map_err(failed)?;
        let outage = Outage { since: None, warnings: Throttle::new(OUTAGE_PAUSE_MAX) };
        Ok(Self { pool, options: Arc::new(options.clone()), outage: Mutex::new(outage) })
    }

    /// Begins a transaction for a job that was started by this claim. Where an earlier run of it still has
    /// one, in a process that hangs or is cut off, that is undone: nobody waits for its locks.
    ///
    /// # Errors
    /// What went wrong, as text.
    pub async fn begin(&self, claim: Claim) -> Result<JobTransaction, String> {
        self.begin_with(claim, transaction_lock(&claim.job, None)).await
    }

    /// Begins a transaction for one step of a job, like [`begin`](Self::begin). It ends only an earlier
    /// transaction of the same step, so different steps can run concurrently.
    ///
    /// # Errors
    /// What went wrong, as text.
    pub async fn begin_step(&self, claim: Claim, name: &str) -> Result<JobTransaction, String> {
        self.begin_with(claim, transaction_lock(&claim.job, Some(name))).await
    }

    /// Returns the statement that stores a step in any transaction. It takes a [`step_parameter`].
    pub fn step_sql(&self) -> Cow<'static, str> {
        in_schema(RECORD_STEP, self.options.schema()).into()
    }

    async fn begin_with(&self, claim: Claim, lock: i64) -> Result<JobTransaction, String> {
        let begun = self.try_begin(claim, lock).await;
        let begun = begun.map_err(|reason| format!("{}: {reason}", self.options));
        self.note(begun.as_ref().err());
        begun
    }

    async fn try_begin(&self, claim: Claim, lock: i64) -> Result<JobTransaction, String> {
        let object = take(&self.pool).await?;
        let it = JobTransaction { object: Some(object), claim, options: self.options.clone() };
        it.take_over(lock).await.map_err(|e| explain(&e))?;
        Ok(it)
    }

    /// How long no transaction could be begun, a minute at most; nothing where the last one was.
    pub fn outage(&self) -> Duration {
        let since = self.lock().since;
        since.map_or(Duration::ZERO, |since| since.elapsed().min(OUTAGE_PAUSE_MAX))
    }

    /// Held for a moment only.
    fn lock(&self) -> MutexGuard<'_, Outage> {
        self.outage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes whether a transaction was begun. Of many that were not, one a minute is logged.
    fn note(&self, error: Option<&String>) {
        let mut outage = self.lock();
        let Some(error) = error else {
            outage.since = None;
            return;
        };
        outage.since.get_or_insert_with(Instant::now);
        if outage.warnings.admit(Clock.now()).is_some() {
            tracing::warn!(
                error,
                runbook = "docs/RUNBOOK.md#no-transaction",
                "failed to begin a transaction for a handler; its job is postponed",
            );
        }
    }
}

impl fmt::Debug for Transactions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transactions").field("options", &self.options).finish_non_exhaustive()
    }
}

/// A transaction of a job's run. Dropped before its end, it is undone.
pub struct JobTransaction {
    /// Until its end.
    object: Option<Object>,
    claim: Claim,
    options: Arc<PostgresOptions>,
}

/// Whatever the database has for a default: the end of a job has to see who has changed it meanwhile.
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
        let locked = self.run(step!(BEGIN_ATTEMPT, lock, id, token));
        let (begun, locked) = join(self.batch_execute(BEGIN), locked).await;
        begun.and(locked).map(drop)
    }

    async fn run(&self, step: Step<'_>) -> Result<Vec<Row>, Error> {
        self.query_typed(&in_schema(step.sql, self.options.schema()), &step.parameters()).await
    }

    /// Records the job's success, with this JSON text, and commits.
    ///
    /// # Errors
    /// What went wrong, as text: the job has a new owner, the server refuses what the handler wrote, or the
    /// connection broke. Nothing was committed then; unless it broke, and the job is on record as succeeded.
    pub async fn commit(self, result: &str) -> Result<(), String> {
        let (id, token) = (uuid(&self.claim.job), number(self.claim.token.0));
        self.commit_with(step!(FINISH, id, token, result)).await.map_err(|error| explain(&error))
    }

    /// Stores a step of the job, with this JSON text as its result, and commits.
    ///
    /// # Errors
    /// Fails like [`commit`](Self::commit), and also if the step is already stored.
    pub async fn commit_step(self, name: &str, result: &str) -> Result<(), CommitError> {
        let parameter = step_parameter(self.claim, name, result);
        self.commit_with(step!(RECORD_STEP, parameter)).await.map_err(|error| {
            // Constraints, an aborted transaction, a serialization failure, a deadlock or a trigger.
            let refusals = ["23", "25P02", "40001", "40P01", "P0"];
            let code = error.code().map_or("", tokio_postgres::error::SqlState::code);
            CommitError {
                message: explain(&error),
                is_refusal: refusals.iter().any(|it| code.starts_with(it)),
            }
        })
    }

    async fn commit_with(mut self, last: Step<'_>) -> Result<(), Error> {
        // Sent together, so that this process cannot freeze between them.
        let (finished, committed) = join(self.run(last), self.batch_execute("COMMIT")).await;
        // After an error, `COMMIT` rolls back without reporting one.
        finished.and(committed)?;
        // Its connection is free for the next.
        self.object = None;
        Ok(())
    }

    /// Undoes all of it.
    pub async fn rollback(mut self) {
        if self.batch_execute("ROLLBACK").await.is_ok() {
            self.object = None;
        }
    }
}

impl Deref for JobTransaction {
    type Target = Client;

    fn deref(&self) -> &Client {
        // Both ends take the transaction itself.
        self.object.as_ref().expect("a transaction that has not ended")
    }
}

impl Drop for JobTransaction {
    fn drop(&mut self) {
        let Some(object) = self.object.take() else { return };
        // A connection whose transaction may be open is nobody's: its end undoes what was done.
        let client = Object::take(object);
        if let Some(arbiter) = Arbiter::try_current() {
            arbiter.spawn(end(client, self.options.clone()));
        }
    }
}

/// Ends a connection, and what the server does for it. That would notice a closed one only after its statement,
/// which may wait for a lock for hours.
async fn end(client: ClientWrapper, options: Arc<PostgresOptions>) {
    let token = client.cancel_token();
    let mut undone = pin!(client.batch_execute("ROLLBACK"));
    // More than once: a statement that has not arrived yet is not cancelled.
    for tries in 0.. {
        let pause = backoff(RECONNECT_PAUSE, tries, RECONNECT_PAUSE_MAX);
        if timeout(pause, undone.as_mut()).await.is_ok() {
            return;
        }
        // Where the server cannot be reached, its end of the connection ends too.
        cancel(&options, token.clone()).await;
    }
}

/// Returns the advisory lock that all attempts of a job, or of one of its steps, share. It is a hash,
/// because an application may derive both its job ids and its own lock keys from the same numbers.
pub(super) fn transaction_lock(job: &JobId, step: Option<&str>) -> i64 {
    let name = step.map_or_else(|| "lock".to_owned(), |step| format!("lock of {step}"));
    uuid(&job.child(&name)).as_u64_pair().1.cast_signed()
}

/// Returns the parameter of [`Transactions::step_sql`] for a step whose result is the JSON text `result`.
pub fn step_parameter(claim: Claim, name: &str, result: &str) -> String {
    let (job, token) = (claim.job.to_string(), claim.token.0);
    serde_json::json!({ "job": job, "token": token, "name": name, "result": result }).to_string()
}
