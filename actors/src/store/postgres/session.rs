//! One of the store's four connections, which reconnects and repeats requests until their deadline.
//!
//! Invariant: a request succeeds only if the server has confirmed the commit of its latest attempt.
//! If a reply is lost, the request is retried, and the retry reports what the first attempt did.
//! The retry commits too, so its success also proves that the first commit is durable and has
//! reached the synchronous standbys.

use std::cell::Cell;
use std::collections::HashMap;
use std::error::Error as _;
use std::io;
use std::time::Duration;

use actix_rt::time::{Instant, sleep, sleep_until, timeout};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::store::{StoreError, StoreResult};
use meshwork_protocol::time::backoff::backoff;
use tokio::time::timeout_at;
use tokio_postgres::Error;
use tokio_postgres::error::{Severity, SqlState};

use super::bounds::{KEY_LOCK_WAIT, LOCK_WAIT, RECONNECT_BACKOFF, RECONNECT_BACKOFF_MAX};
use super::connect::{explain, report_shortage};
use super::connection::{PgConnection, PgError};
use super::database::PgDatabase;
use super::optional::BackgroundLogin;
use super::schema::in_schema;
use crate::runtime::task::spawn;

/// The maximum number of attempts for a transaction that the server aborts because of a conflict.
const CONFLICTS_MAX: u32 = 8;

pub(super) const LOCK_TIMEOUT: &str = "timed out waiting for a lock that another transaction holds";

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionRole {
    /// Exchanges, which insert, claim, start and finish jobs.
    Jobs,
    /// Leases, notifications, quick reads, and inserts that may wait briefly for a lock.
    Leases,
    /// Large inserts and slow reads.
    Bulk,
    /// The turns of durable actors.
    Actors,
}

impl ConnectionRole {
    /// Returns `true` if a node cannot work without this connection.
    pub(super) fn is_essential(self) -> bool {
        matches!(self, Self::Jobs | Self::Leases)
    }

    /// Returns how long an exchange on this connection waits for a lock.
    pub(super) fn lock_wait(self) -> Duration {
        if self == Self::Leases { KEY_LOCK_WAIT } else { LOCK_WAIT }
    }
}

/// The kind of access that a request makes, which decides whether it can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccessMode {
    Read,
    /// A write that can be repeated if its reply is lost.
    Idempotent,
    /// A write that fails if its reply is lost.
    Once,
}

/// The retry state of one request.
pub(super) struct RetryState {
    access: AccessMode,
    pub(super) deadline: Instant,
    /// Whether to give up at the first lock timeout. Otherwise the request is tried again.
    pub(super) fails_on_lock_timeout: bool,
    /// Whether an attempt may have been committed although it failed.
    pub(super) is_in_doubt: bool,
    /// Whether the last attempt failed because of another transaction's lock.
    pub(super) hit_lock_timeout: bool,
    conflicts: u32,
    /// Why the connection was last dropped during this request.
    cause: Option<StoreError>,
}

impl RetryState {
    pub(super) fn new(access: AccessMode, deadline: Instant) -> Self {
        let (fails_on_lock_timeout, is_in_doubt, hit_lock_timeout) = (false, false, false);
        Self {
            access,
            deadline,
            fails_on_lock_timeout,
            is_in_doubt,
            hit_lock_timeout,
            conflicts: 0,
            cause: None,
        }
    }
}

/// The statements of a request, which the retry loop may run several times.
trait Attempt {
    fn run<'a>(
        &'a self,
        conn: &'a PgConnection,
        is_repeat: bool,
    ) -> LocalBoxFuture<'a, Result<(), PgError>>;
}

/// An [`Attempt`] that keeps the value of the latest successful call of `work`.
struct TypedAttempt<F, T> {
    work: F,
    value: Cell<Option<T>>,
}

impl<F, T> TypedAttempt<F, T> {
    /// Returns the value, unless the `result` of the retry loop is an error.
    fn finish(&self, result: StoreResult<()>) -> StoreResult<T> {
        result?;
        Ok(self.value.take().expect("a successful attempt has stored its value"))
    }
}

impl<F: AsyncFn(&PgConnection, bool) -> Result<T, PgError>, T> Attempt for TypedAttempt<F, T> {
    fn run<'a>(
        &'a self,
        conn: &'a PgConnection,
        is_repeat: bool,
    ) -> LocalBoxFuture<'a, Result<(), PgError>> {
        Box::pin(async move {
            self.value.set(Some((self.work)(conn, is_repeat).await?));
            Ok(())
        })
    }
}

pub(super) struct PgSession {
    pub(super) database: PgDatabase,
    role: ConnectionRole,
    conn: Option<PgConnection>,
    login: BackgroundLogin,
    /// The number of connections that have failed or broken since a request last succeeded.
    failures: u32,
    /// The last failure, and the end of the backoff after it.
    outage: Option<(StoreError, Instant)>,
    /// The deadline that calls share until the server responds. A lock timeout does not count as a response.
    unanswered: Option<Instant>,
    has_warned: bool,
    /// The pruning cursor of each job state. Without it, each batch would scan all index entries
    /// deleted since the last vacuum, and a large table is rarely vacuumed.
    pub(super) pruned_ms: HashMap<i16, i64>,
}

impl PgSession {
    pub(super) fn new(database: PgDatabase, role: ConnectionRole) -> Self {
        let session = Self {
            database,
            role,
            conn: None,
            login: BackgroundLogin::default(),
            failures: 0,
            outage: None,
            unanswered: None,
            has_warned: false,
            pruned_ms: HashMap::new(),
        };
        session.publish(Err(session.database.unconnected()));
        session
    }

    /// Returns the deadline of a request that begins now.
    pub(super) fn deadline(&self) -> Instant {
        Instant::now() + self.database.options().busy_wait
    }

    /// Returns the deadline of a call for queued requests that have the deadlines `own`.
    ///
    /// The timeout starts with the call, so that a long queue does not fail requests. Until the server
    /// responds, later calls share a deadline, or they would time out in turn. It is a little later than the
    /// first call's, so that one lost or blocked call does not fail the next.
    pub(super) fn deadline_for(&mut self, own: impl IntoIterator<Item = Instant>) -> Instant {
        let (fresh, grace) = (self.deadline(), self.database.options().busy_wait / 5);
        let shared = *self.unanswered.get_or_insert(fresh + grace);
        own.into_iter().fold(shared.min(fresh), Instant::max)
    }

    /// Gives the next call a whole `busy_wait`.
    pub(super) fn renew_deadline(&mut self) {
        self.unanswered = None;
    }

    pub(super) fn is_connected(&self) -> bool {
        self.conn.is_some()
    }

    /// Runs `work` until it succeeds, fails permanently or misses its deadline. The second argument
    /// of `work` is `true` if an earlier attempt may have been committed.
    pub(super) async fn run<T>(
        &mut self,
        tries: &mut RetryState,
        work: impl AsyncFn(&PgConnection, bool) -> Result<T, PgError>,
    ) -> StoreResult<T> {
        let attempt = TypedAttempt { work, value: Cell::new(None) };
        let result = self.retry(tries, &attempt, false).await;
        attempt.finish(result)
    }

    /// Runs `work` in an explicit transaction, and commits it unless `work` has done so.
    pub(super) async fn transact<T>(
        &mut self,
        access: AccessMode,
        deadline: Instant,
        work: impl AsyncFn(&PgConnection) -> Result<T, PgError>,
    ) -> StoreResult<T> {
        let work = async |conn: &PgConnection, _: bool| work(conn).await;
        let attempt = TypedAttempt { work, value: Cell::new(None) };
        let result = self.retry(&mut RetryState::new(access, deadline), &attempt, true).await;
        attempt.finish(result)
    }

    /// The retry loop of every request. It is not generic, so it is compiled once.
    async fn retry(
        &mut self,
        tries: &mut RetryState,
        attempt: &dyn Attempt,
        is_transaction: bool,
    ) -> StoreResult<()> {
        loop {
            let conn = self.ready(tries).await?;
            let is_repeat = tries.is_in_doubt;
            let work = async move {
                if is_transaction {
                    conn.begin(is_repeat);
                }
                attempt.run(conn, is_repeat).await?;
                if is_transaction && !conn.has_sent_commit.get() {
                    conn.commit(&[]).await?;
                }
                Ok::<_, PgError>(())
            };
            let failure = match timeout_at(tries.deadline, work).await {
                Ok(Ok(())) if self.confirm() => return Ok(()),
                Ok(Ok(())) => PgError::Unreplicated,
                Ok(Err(failure)) => failure,
                Err(_) => PgError::Timeout,
            };
            // Rare paths are boxed, which keeps them out of the future of every request.
            self.recover(failure, tries).boxed_local().await?;
        }
    }

    /// Returns `true` if this optional connection is unavailable, so that the node's next requests
    /// should run on the connection for jobs instead.
    pub(super) async fn must_borrow(&mut self) -> bool {
        if self.database.state().listener.is_none() {
            return false;
        }
        if self.database.essential_connections().is_err() {
            // An essential connection is down. Close this optional one to make room, in case the
            // server is at its connection limit.
            (self.conn, self.login) = (None, BackgroundLogin::default());
            return true;
        }
        self.drop_stale_connection();
        if self.conn.is_none() {
            if self.login.start(&self.database) {
                // Wait only briefly, so that the requests still have time to run before their
                // deadline.
                let patience = self.database.options().busy_wait / 5;
                timeout(patience, self.finish_login()).await.unwrap_or_default();
            } else {
                self.finish_login().now_or_never();
            }
        }
        self.conn.is_none()
    }

    /// Waits for the login in the background, if any. This method is cancel safe.
    async fn finish_login(&mut self) {
        match self.login.finish().await {
            Ok(conn) => self.conn = Some(conn),
            Err(failure) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    report_shortage(&self.describe(failure).to_string());
                }
            }
        }
    }

    fn drop_stale_connection(&mut self) {
        let era = self.database.state().era;
        self.conn.take_if(|conn| conn.era != era || conn.raw.client.is_closed());
    }

    /// Returns when to close the connection if no request arrives until then.
    fn idle_deadline(&self) -> Option<Instant> {
        let (conn, options) = (self.conn.as_ref()?, self.database.options());
        if !self.role.is_essential() {
            Instant::now().checked_add(options.connection_idle_timeout)
        } else if self.database.state().is_starting {
            // Give up the connection after a random delay. On a full server, starting nodes could
            // otherwise each hold one connection and wait forever for a second.
            Some(Instant::now() + options.busy_wait.mul_f64(1.5 + fastrand::f64()))
        } else {
            // Close a client's connection once it no longer needs notifications, because each
            // notification wakes every listening session.
            conn.listens_until.get()
        }
    }

    /// Forwards notifications while there is no request, keeps a node's essential connections open,
    /// and closes the optional ones after a while.
    ///
    /// This method is cancel safe.
    pub(super) async fn idle(&mut self) -> ! {
        let stays_open = self.role.is_essential() && self.database.state().listener.is_some();
        loop {
            let deadline = self.idle_deadline();
            if let Some(conn) = &mut self.conn {
                let received = match deadline {
                    Some(until) => timeout_at(until, conn.raw.messages.recv()).await,
                    None => Ok(conn.raw.messages.recv().await),
                };
                match received {
                    Ok(Some(message)) => drop(conn.receive(&message)),
                    Ok(None) => self.disconnect(self.database.failed("the connection was closed")),
                    Err(_) if !stays_open => self.conn = None,
                    Err(_) => {
                        if let Err(error) = self.database.essential_connections()
                            && self.database.state().is_starting
                        {
                            self.disconnect(error);
                            sleep(2 * RECONNECT_BACKOFF_MAX).await;
                        }
                    }
                }
            } else if stays_open {
                if let Some((_, until)) = self.outage {
                    sleep_until(until).await;
                }
                if let Err(failure) = self.connect().await {
                    let error = self.describe(failure);
                    self.warn(&error);
                    self.disconnect(error);
                }
            } else {
                self.finish_login().await;
            }
        }
    }

    /// Returns a connection on which the request can run.
    async fn ready(&mut self, tries: &mut RetryState) -> StoreResult<&PgConnection> {
        loop {
            self.drop_stale_connection();
            if let Some((error, until)) = self.outage.as_ref().filter(|_| self.conn.is_none()) {
                if *until < tries.deadline {
                    sleep_until(*until).await;
                }
                // Check the clock again, because the sleep may have ended after the deadline.
                if Instant::now().max(*until) >= tries.deadline {
                    return Err(error.clone());
                }
            }
            if Instant::now() >= tries.deadline {
                return Err(StoreError::Busy("timed out waiting for earlier requests".into()));
            }
            let prepared = timeout_at(tries.deadline, self.prepare(tries.access)).await;
            let Err(failure) = prepared.unwrap_or(Err(PgError::Timeout)) else { break };
            if let Some(conn) = &self.conn {
                // Only the statements that prepare the connection were sent, so the request itself
                // cannot have committed.
                conn.has_sent_commit.set(false);
            }
            self.recover(failure, tries).boxed_local().await?;
        }
        self.conn.as_ref().ok_or(StoreError::Stopped)
    }

    async fn prepare(&mut self, access: AccessMode) -> Result<(), PgError> {
        if self.conn.is_none() {
            self.connect().await?;
        }
        let Some(conn) = &mut self.conn else { return Ok(()) };
        conn.drain();
        conn.has_sent_commit.set(false);
        if access != AccessMode::Read && !conn.is_resumed {
            conn.resume().boxed_local().await?;
            if self.role == ConnectionRole::Jobs {
                // The memory names transaction ids, which a server that has crashed may use again.
                self.database.state().claim_memo = None;
            }
        }
        Ok(())
    }

    async fn connect(&mut self) -> Result<(), PgError> {
        let conn = PgConnection::open(&self.database).boxed_local().await?;
        let listens =
            self.role == ConnectionRole::Leases && self.database.state().listener.is_some();
        let is_direct = !conn.raw.is_pooled;
        if listens && is_direct {
            let listen = in_schema("LISTEN meshwork", self.database.options().schema());
            conn.raw.client.batch_execute(&listen).await?;
        }
        self.conn = Some(conn);
        self.publish(Ok(is_direct));
        Ok(())
    }

    /// Publishes whether this connection is open, and whether it is direct or pooled.
    fn publish(&self, is_direct: StoreResult<bool>) {
        match (self.role, &self.database.state().listener) {
            (ConnectionRole::Jobs, Some(_)) => {
                drop(self.database.jobs_connection().send_replace(is_direct.map(drop)));
            }
            (ConnectionRole::Leases, Some(listener)) => {
                listener.send(Notice::Listening(is_direct == Ok(true)));
                drop(self.database.leases_connection().send_replace(is_direct.map(drop)));
            }
            _ => {}
        }
    }

    /// Completes an attempt that the server has answered. Returns `false` if it has to be repeated.
    fn confirm(&mut self) -> bool {
        (self.failures, self.outage, self.unanswered) = (0, None, None);
        if std::mem::take(&mut self.has_warned) {
            tracing::info!(database = %self.database.options(), "the database connection is restored");
        }
        self.conn.as_mut().is_some_and(PgConnection::drain)
    }

    /// Cleans up after a failed attempt. Returns an error unless the request should be tried again.
    async fn recover(&mut self, failure: PgError, tries: &mut RetryState) -> StoreResult<()> {
        let code = match &failure {
            PgError::Postgres(error) => error.code().cloned(),
            _ => None,
        };
        let is = |wanted: &SqlState| code.as_ref() == Some(wanted);
        let is_read_only = is(&SqlState::READ_ONLY_SQL_TRANSACTION);
        let is_unanswered = match &failure {
            PgError::Postgres(error) => is_disconnect(error),
            PgError::Unreachable(_) | PgError::Timeout | PgError::Unreplicated => true,
            PgError::Answer(_) => false,
        };
        let has_timed_out = matches!(failure, PgError::Timeout);
        let is_late = is_unanswered && Instant::now() >= tries.deadline;
        let error = match tries.cause.take().filter(|_| is_late) {
            // The retry may have started just before the deadline, so the earlier error is more
            // informative than the retry's timeout.
            Some(StoreError::Failed(cause)) => {
                StoreError::Failed(format!("{cause}; the next attempt timed out"))
            }
            _ => self.describe(failure),
        };
        tries.hit_lock_timeout = is(&SqlState::LOCK_NOT_AVAILABLE);
        if is(&SqlState::DISK_FULL) {
            self.database.state().disk_full_at = Some(Instant::now());
        }
        if is_read_only {
            self.database.state().era += 1;
        }
        if is_unanswered || is_read_only {
            let has_sent_commit = self.conn.as_ref().is_some_and(|conn| conn.has_sent_commit.get());
            tries.is_in_doubt |=
                is_unanswered && has_sent_commit && tries.access != AccessMode::Read;
            if let Some(conn) = self.conn.take().filter(|_| has_timed_out) {
                // Cancel the statement. Otherwise the server would keep running it, or keep waiting
                // for a standby.
                spawn(async move { conn.raw.canceller.cancel().await });
            }
            self.warn(&error);
            self.disconnect(error.clone());
            tries.cause = Some(error);
            if tries.is_in_doubt && tries.access == AccessMode::Once {
                return Err(self.database.failed(
                    "the connection broke during the commit, so the request may have taken effect",
                ));
            }
            return Ok(());
        }

        if !tries.hit_lock_timeout {
            self.unanswered = None;
        }
        self.roll_back(tries.deadline).await;
        if let Some(conn) = &mut self.conn {
            match code.as_ref().map(SqlState::code) {
                Some("MW002") => conn.needs_begin = true,
                Some("MW003") => conn.is_resumed = false,
                _ => {}
            }
        }
        if tries.hit_lock_timeout && (!tries.fails_on_lock_timeout || tries.is_in_doubt) {
            // Add jitter, in case two nodes are waiting for each other.
            let pause = RECONNECT_BACKOFF.mul_f64(fastrand::f64());
            sleep(pause).await;
            return if Instant::now() + 4 * RECONNECT_BACKOFF < tries.deadline {
                Ok(())
            } else {
                Err(error)
            };
        }
        tries.conflicts += 1;
        let is_transient =
            code.as_ref().is_some_and(is_conflict) && tries.conflicts <= CONFLICTS_MAX;
        if is_transient { Ok(()) } else { Err(error) }
    }

    async fn roll_back(&mut self, deadline: Instant) {
        let Some(conn) = self.conn.as_ref().filter(|conn| conn.is_in_transaction.take()) else {
            return;
        };
        let rolled_back = timeout_at(deadline, conn.raw.client.batch_execute("ROLLBACK"));
        if !matches!(rolled_back.await, Ok(Ok(()))) {
            self.conn = None;
        }
    }

    /// Drops the connection, and delays reconnecting by an exponential backoff with jitter.
    fn disconnect(&mut self, error: StoreError) {
        let pause = match self.failures {
            0 => Duration::ZERO,
            failures => backoff(RECONNECT_BACKOFF, failures - 1, RECONNECT_BACKOFF_MAX),
        };
        self.conn = None;
        self.failures = self.failures.saturating_add(1);
        self.publish(Err(error.clone()));
        self.outage = Some((error, Instant::now() + pause.mul_f64(0.5 + fastrand::f64())));
    }

    fn warn(&mut self, error: &StoreError) {
        if error.is_retryable() && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                runbook = "docs/runbook/stores.md#store-fails",
                "the database connection failed; reconnecting: {error}"
            );
        }
    }

    fn describe(&self, failure: PgError) -> StoreError {
        let (database, options) = (&self.database, self.database.options());
        let error = match failure {
            PgError::Postgres(error) => error,
            PgError::Answer(error) => return error,
            PgError::Unreachable(reason) => return database.failed(reason),
            PgError::Timeout => {
                return database.failed(format_args!("no response within {:?}", options.busy_wait));
            }
            PgError::Unreplicated => {
                return database.failed("a commit was not confirmed by the synchronous standbys");
            }
        };
        match error.code() {
            Some(code) if is_missing(code) => {
                StoreError::Gone(format!("{options} no longer contains the meshwork schema"))
            }
            Some(&SqlState::LOCK_NOT_AVAILABLE) => database.failed(LOCK_TIMEOUT),
            // These error classes mean that a value is invalid or exceeds a limit of the server.
            Some(code) if ["22", "54"].iter().any(|class| code.code().starts_with(class)) => {
                StoreError::Unusable(format!("PostgreSQL rejected a value: {}", explain(&error)))
            }
            _ => database.failed(explain(&error)),
        }
    }
}

/// Returns `true` if the server, or a pooler, has closed the connection or is about to.
fn is_disconnect(error: &Error) -> bool {
    match error.as_db_error() {
        Some(error) => {
            // Poolers report a lost server as a connection exception, and may omit the severity.
            matches!(error.parsed_severity(), Some(Severity::Fatal | Severity::Panic))
                || error.code().code().starts_with("08")
        }
        None => {
            error.is_closed()
                || error.source().is_some_and(<dyn std::error::Error + 'static>::is::<io::Error>)
        }
    }
}

/// Returns `true` if the schema has been dropped, or replaced by an older version.
fn is_missing(code: &SqlState) -> bool {
    [
        SqlState::INVALID_SCHEMA_NAME,
        SqlState::UNDEFINED_TABLE,
        SqlState::UNDEFINED_COLUMN,
        SqlState::UNDEFINED_FUNCTION,
    ]
    .contains(code)
}

/// Returns `true` if the same request is likely to succeed if it is repeated at once.
fn is_conflict(code: &SqlState) -> bool {
    let conflicts = [
        SqlState::T_R_DEADLOCK_DETECTED,
        SqlState::T_R_SERIALIZATION_FAILURE,
        // Two transactions have both found a unique key free.
        SqlState::UNIQUE_VIOLATION,
    ];
    conflicts.contains(code) || matches!(code.code(), "MW002" | "MW003")
}
