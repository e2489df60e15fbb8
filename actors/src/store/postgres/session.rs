//! One of the store's own connections, with transactions that survive reconnection.
//!
//! Invariant: the caller learns the true outcome of its transaction. If the connection breaks
//! before the commit is sent, the server rolls back and the transaction is retried. If it breaks
//! afterwards, the session asks the server whether the commit succeeded before it replies.

use std::borrow::Cow;
use std::collections::HashMap;
use std::error::Error as _;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;
use std::{fmt, io};

use actix_rt::time::{Instant, Timeout, sleep, timeout};
use futures_util::future::{MaybeDone, maybe_done};
use meshwork_protocol::backoff::backoff;
use meshwork_protocol::id::{HandlerName, NodeId};
use meshwork_protocol::job::JobSpec;
use meshwork_protocol::store::{HandlerQueue, StoreError, StoreResult};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Row, Statement};

use super::place::{Place, explain, lock_ms, statement_ms};
use crate::store::limits::{CONFLICTS_MAX, HASTY_LOCK_WAIT, RECONNECT_PAUSE, RECONNECT_PAUSE_MAX};

/// A value for a statement.
pub(super) type Param<'a> = Box<dyn ToSql + Sync + 'a>;

/// A statement of the store's own, with its values.
pub(super) struct Step<'a> {
    pub(super) sql: &'static str,
    pub(super) values: Vec<Param<'a>>,
}

/// The statement `$sql` with these values.
macro_rules! step {
    ($sql:expr $(, $value:expr)* $(,)?) => {
        $crate::store::postgres::session::Step { sql: $sql, values: vec![$(Box::new($value)),*] }
    };
}
pub(super) use step;

/// Why a transaction did not come to its end.
#[derive(Debug)]
pub(super) enum Trouble {
    /// The server refused, or the connection is gone.
    Postgres(tokio_postgres::Error),
    /// The answer to the request: the transaction is undone.
    Answer(StoreError),
    /// What it had looked at has changed by now: it is done again.
    Conflict,
}

impl From<tokio_postgres::Error> for Trouble {
    fn from(e: tokio_postgres::Error) -> Self {
        Self::Postgres(e)
    }
}

impl From<StoreError> for Trouble {
    fn from(e: StoreError) -> Self {
        Self::Answer(e)
    }
}

/// What a transaction may take.
#[derive(Clone, Copy, Default)]
pub(super) struct Limits {
    /// How much longer than others.
    pub(super) longer: Duration,
    /// It gives up soon where somebody else has locked what it needs.
    pub(super) is_hasty: bool,
}

impl Limits {
    /// For what can be done later as well.
    pub(super) const HASTY: Self = Self { longer: Duration::ZERO, is_hasty: true };
}

/// A connection, made again when it breaks.
pub(super) struct Session {
    place: Place,
    connection: Option<Connection>,
    /// Connections since the last transaction that were not made, or were cut.
    failures: u32,
    /// The last transaction has failed because somebody was in its way for too long.
    was_held_up: bool,
    /// It is not known whether the last transaction was committed.
    is_in_doubt: bool,
}

struct Connection {
    client: Client,
    /// Names the transaction and the server's end of the connection.
    whoami: Statement,
    statements: HashMap<&'static str, Statement>,
    /// Since when their plans are kept.
    planned: Instant,
    /// The server's last crash before it, as [`CRASHED`] tells it.
    crashed: i64,
}

/// A transaction, as the work in it sees it.
pub(super) struct Tx<'a> {
    pub(super) place: &'a Place,
    pub(super) client: &'a Client,
    statements: &'a mut HashMap<&'static str, Statement>,
}

/// What is known of a transaction whose commit was sent.
struct Sent {
    id: i64,
    backend: i32,
    /// The server's last crash before it.
    crashed: i64,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

impl Session {
    pub(super) fn new(place: Place) -> Self {
        Self { place, connection: None, failures: 0, was_held_up: false, is_in_doubt: false }
    }

    /// How long a request may wait.
    pub(super) fn busy_wait(&self) -> Duration {
        self.place.options().busy_wait
    }

    /// After a transaction that failed, whether the server has said so.
    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// The same, whether it had to wait for the locks of somebody else.
    pub(super) fn was_held_up(&self) -> bool {
        self.was_held_up
    }

    /// The same, whether nobody can say what became of it.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    /// Does `work` in one transaction and commits it. `work` may be called again.
    ///
    /// # Errors
    /// What `work` answers; [`StoreError::Unusable`] when the server refuses a value, which it always will;
    /// [`StoreError::Failed`] when the server refuses or stays away, and
    /// [`StoreError::Gone`] when it has another database now. Nothing was changed then; unless the server stayed
    /// away for so long after a commit that nobody can say.
    pub(super) async fn transact<T>(
        &mut self,
        work: impl AsyncFn(&mut Tx<'_>) -> Result<T, Trouble>,
    ) -> StoreResult<T> {
        self.transact_within(Limits::default(), work).await
    }

    /// The same, with limits of its own.
    pub(super) async fn transact_within<T>(
        &mut self,
        Limits { longer, is_hasty }: Limits,
        work: impl AsyncFn(&mut Tx<'_>) -> Result<T, Trouble>,
    ) -> StoreResult<T> {
        let wait = self.busy_wait() + longer;
        let mut begin = Cow::Borrowed(BEGIN);
        if !longer.is_zero() {
            let limit = format!("; SET LOCAL statement_timeout = {}", statement_ms(wait));
            begin.to_mut().push_str(&limit);
        }
        if is_hasty {
            // With a short lease others give up sooner than that.
            let limit = HASTY_LOCK_WAIT.as_millis().min(lock_ms(wait));
            begin.to_mut().push_str(&format!("; SET LOCAL lock_timeout = {limit}"));
        }
        let deadline = Instant::now() + wait;
        let mut conflicts = 0;
        (self.was_held_up, self.is_in_doubt) = (false, false);
        loop {
            self.connected(deadline).await?;
            let Some(connection) = &mut self.connection else { continue };
            let tried = attempt(&self.place, connection, &begin, &work);
            let tried = timeout_at(deadline, tried).await;
            let error = match tried {
                Ok(Ok((value, sent))) => match self.commit(sent, deadline).await? {
                    true => {
                        self.served();
                        return Ok(value);
                    }
                    false => continue,
                },
                Ok(Err(Trouble::Answer(answer))) => {
                    self.undo(deadline).await;
                    return Err(answer);
                }
                Ok(Err(Trouble::Conflict)) if conflicts < CONFLICTS_MAX => {
                    self.undo(deadline).await;
                    conflicts += 1;
                    continue;
                }
                Ok(Err(Trouble::Conflict)) => {
                    self.undo(deadline).await;
                    return Err(self.failed(format_args!(
                        "the transaction repeatedly conflicted with concurrent transactions"
                    )));
                }
                Ok(Err(Trouble::Postgres(e))) => e,
                Err(_) => {
                    // The rest of its answers may still be on the way.
                    self.connection = None;
                    return Err(self.failed(format_args!("no response within {wait:?}")));
                }
            };
            if is_cut(&error) {
                self.cut(&error, deadline).await?;
                continue;
            }
            self.undo(deadline).await;
            if is_without_tables(&error) {
                let database = self.place.options();
                return Err(StoreError::Gone(format!(
                    "{database} no longer contains the meshwork schema"
                )));
            }
            if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) {
                self.was_held_up = true;
                return Err(self.failed(format_args!(
                    "timed out waiting for a lock that another transaction holds"
                )));
            }
            if is_of_a_value(&error) {
                return Err(StoreError::Unusable(format!(
                    "PostgreSQL rejected a value: {}",
                    explain(&error)
                )));
            }
            if !is_conflict(&error) || conflicts >= CONFLICTS_MAX {
                return Err(self.failed(format_args!("{}", explain(&error))));
            }
            conflicts += 1;
        }
    }

    /// Has rows made for these nodes and handlers that have none, in transactions of their own: what others are
    /// told of them stays so, whatever becomes of the work that names them.
    pub(super) async fn know<'a>(
        &mut self,
        nodes: impl IntoIterator<Item = &'a NodeId>,
        handlers: impl IntoIterator<Item = &'a HandlerName>,
    ) -> StoreResult<()> {
        let Some(new) = self.place.unknown(nodes, handlers) else { return Ok(()) };
        self.learn(async |place, client| place.learn(client, &new).await).await
    }

    /// The same for the queues of these jobs, whose handlers have rows.
    pub(super) async fn know_queues<'a>(
        &mut self,
        jobs: impl IntoIterator<Item = &'a JobSpec>,
    ) -> StoreResult<()> {
        for job in jobs {
            if !self.place.knows_queue(job) {
                let of = HandlerQueue::of(job);
                self.learn(async |place, client| place.learn_queue(client, of.clone()).await)
                    .await?;
            }
        }
        Ok(())
    }

    async fn learn(
        &mut self,
        learn: impl AsyncFn(&Place, &Client) -> Result<(), tokio_postgres::Error>,
    ) -> StoreResult<()> {
        let deadline = Instant::now() + self.busy_wait();
        self.was_held_up = false;
        loop {
            self.connected(deadline).await?;
            let Some(Connection { client, .. }) = &self.connection else { continue };
            match timeout_at(deadline, learn(&self.place, client)).await {
                Ok(Ok(())) => {
                    self.served();
                    return Ok(());
                }
                Ok(Err(e)) if is_cut(&e) => self.cut(&e, deadline).await?,
                Ok(Err(e)) => return Err(self.failed(format_args!("{}", explain(&e)))),
                Err(_) => self.connection = None,
            }
        }
    }

    /// Whether the transaction was committed. If not, it may be done again.
    async fn commit(&mut self, sent: Sent, deadline: Instant) -> StoreResult<bool> {
        let Some(Connection { client, .. }) = &self.connection else { return Ok(false) };
        match timeout_at(deadline, client.batch_execute("COMMIT")).await {
            Ok(Ok(())) => return Ok(true),
            Ok(Err(e)) if !is_cut(&e) => {
                self.undo(deadline).await;
                return Err(self.failed(format_args!("{}", explain(&e))));
            }
            Ok(Err(_)) | Err(_) => self.connection = None,
        }
        let fate = self.fate(sent).await;
        self.is_in_doubt = fate.is_err();
        fate
    }

    /// Asks until the server says what became of a transaction. By then the lease of its node is over, should
    /// it take long: what it would have been told is no longer worth anything, but that nothing is known.
    async fn fate(&mut self, Sent { id, backend, crashed }: Sent) -> StoreResult<bool> {
        tracing::warn!(
            database = %self.place.options(),
            runbook = "docs/RUNBOOK.md#store-fails",
            "the database connection broke during a commit; checking whether the transaction was \
             committed",
        );
        let deadline = Instant::now() + 6 * self.place.options().busy_wait;
        while Instant::now() < deadline {
            self.connected(deadline).await?;
            let Some(Connection { client, crashed: last, .. }) = &self.connection else { continue };
            let asked =
                timeout_at(deadline, client.query_one("SELECT txid_status($1)", &[&id])).await;
            let status = match asked {
                Ok(Ok(row)) => row.try_get::<_, Option<String>>(0).unwrap_or_default(),
                Ok(Err(e)) if !is_cut(&e) => None,
                Ok(Err(_)) | Err(_) => {
                    self.connection = None;
                    continue;
                }
            };
            match status.as_deref() {
                Some("committed") if *last == crashed => return Ok(true),
                Some("committed") => {
                    let asked = timeout_at(deadline, client.query_one(GIVEN_AGAIN, &[&id])).await;
                    let answer = asked.map(|row| row.and_then(|row| row.try_get::<_, bool>(0)));
                    if let Ok(Ok(is_anothers)) = answer {
                        return Ok(!is_anothers);
                    }
                    // Without an answer nobody can say.
                    self.connection = None;
                    sleep(RECONNECT_PAUSE).await;
                }
                Some("in progress") => {
                    // Its end of the connection may be waiting for ours.
                    let end = "SELECT pg_terminate_backend($1)";
                    let _ = timeout_at(deadline, client.execute(end, &[&backend])).await;
                    sleep(RECONNECT_PAUSE).await;
                }
                // Aborted; or unknown to a server that took the place of the one that knew it.
                _ => return Ok(false),
            }
        }
        Err(self.failed(format_args!("could not determine whether a transaction was committed")))
    }

    /// Leaves a transaction that failed.
    async fn undo(&mut self, deadline: Instant) {
        let Some(Connection { client, .. }) = &self.connection else { return };
        if !matches!(timeout_at(deadline, client.batch_execute("ROLLBACK")).await, Ok(Ok(()))) {
            self.connection = None;
        }
    }

    /// Waits until there is a connection, with pauses that grow, and differ between nodes.
    async fn connected(&mut self, deadline: Instant) -> StoreResult<()> {
        loop {
            if self.connection.as_ref().is_some_and(|connection| !connection.client.is_closed()) {
                return Ok(());
            }
            self.connection = None;
            let error = match timeout_at(deadline, connect(&self.place)).await {
                Ok(Ok(connection)) => {
                    self.connection = Some(connection);
                    return Ok(());
                }
                Ok(Err(gone @ StoreError::Gone(_))) => return Err(gone),
                Ok(Err(error)) => error,
                Err(_) => self.failed(format_args!("timed out while connecting")),
            };
            self.pause(error, deadline).await?;
        }
    }

    /// Leaves a connection that was cut. The next one has to wait: a server that only reads lets everybody in.
    async fn cut(&mut self, e: &tokio_postgres::Error, deadline: Instant) -> StoreResult<()> {
        self.connection = None;
        let error = self.failed(format_args!("{}", explain(e)));
        self.pause(error, deadline).await
    }

    /// Waits before the next connection; where that would be too late, this error is the answer.
    async fn pause(&mut self, error: StoreError, deadline: Instant) -> StoreResult<()> {
        if self.failures == 0 {
            tracing::warn!(
                runbook = "docs/RUNBOOK.md#store-fails",
                "the database connection failed; reconnecting: {error}"
            );
        }
        let pause = backoff(RECONNECT_PAUSE, self.failures, RECONNECT_PAUSE_MAX);
        self.failures = self.failures.saturating_add(1);
        let pause = pause.mul_f64(0.5 + fastrand::f64());
        if Instant::now() + pause >= deadline {
            return Err(error);
        }
        sleep(pause).await;
        Ok(())
    }

    /// The server has done what it was asked: pauses begin with the shortest again.
    fn served(&mut self) {
        if self.failures > 0 {
            tracing::info!(database = %self.place.options(), "the database connection is restored");
            self.failures = 0;
        }
    }

    fn failed(&self, reason: fmt::Arguments<'_>) -> StoreError {
        StoreError::Failed(format!("{}: {reason}", self.place.options()))
    }
}

/// How long plans are kept. One that was made for a table with a handful of rows may be a walk through all of it.
const PLANS_KEPT: Duration = Duration::from_secs(10);
/// What locks rows and then reads others has to see what was committed meanwhile.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
/// Tells one crash of the server from the next: after each it begins to count again.
const CRASHED: &str = "
    SELECT coalesce((extract(epoch FROM stats_reset) * 1000000)::bigint, 0) FROM pg_stat_bgwriter";
/// Whether the number of a transaction was not on the disk yet when the server crashed. Then it was given to another
/// since, whose fate is not ours. At the end of its recovery the server notes the first number that it gives.
const GIVEN_AGAIN: &str = "
    SELECT $1::bigint >= split_part(next_xid, ':', 1)::bigint * 4294967296 + split_part(next_xid, ':', 2)::bigint
    FROM pg_control_checkpoint()";

async fn connect(place: &Place) -> StoreResult<Connection> {
    let client = place.connect().await?;
    let whoami = client.prepare("SELECT txid_current(), pg_backend_pid()").await;
    let whoami = whoami.map_err(|e| StoreError::Failed(explain(&e)))?;
    let crashed = client.query_one(CRASHED, &[]).await.and_then(|row| row.try_get(0));
    let crashed = crashed.map_err(|e| StoreError::Failed(explain(&e)))?;
    let (statements, planned) = (HashMap::new(), Instant::now());
    Ok(Connection { client, whoami, statements, planned, crashed })
}

async fn attempt<T>(
    place: &Place,
    connection: &mut Connection,
    begin: &str,
    work: &impl AsyncFn(&mut Tx<'_>) -> Result<T, Trouble>,
) -> Result<(T, Sent), Trouble> {
    let Connection { client, whoami, statements, planned, crashed } = connection;
    let client = &*client;
    let mut begin = Cow::Borrowed(begin);
    if planned.elapsed() >= PLANS_KEPT {
        *planned = Instant::now();
        begin = format!("{begin}; DISCARD PLANS").into();
    }
    // Sent together with the first statements of the work.
    let mut begin = pin!(maybe_done(client.batch_execute(&begin)));
    send(begin.as_mut()).await;
    let mut sent = pin!(maybe_done(client.query_one(&*whoami, &[])));
    send(sent.as_mut()).await;
    let value = work(&mut Tx { place, client, statements }).await;
    begin.as_mut().await;
    sent.as_mut().await;
    begin.take_output().transpose()?;
    let sent = sent.take_output().transpose()?;
    // Without an answer nothing was sent, which an error would have said.
    let sent = sent.ok_or_else(|| StoreError::Failed("failed to begin a transaction".into()))?;
    let (id, backend) = (sent.try_get(0)?, sent.try_get(1)?);
    Ok((value?, Sent { id, backend, crashed: *crashed }))
}

fn timeout_at<F: Future>(deadline: Instant, future: F) -> Timeout<F> {
    timeout(deadline.saturating_duration_since(Instant::now()), future)
}

/// Has a request sent, without waiting for its answer: it leaves at the first poll.
async fn send(mut request: Pin<&mut impl Future>) {
    poll_fn(|cx| {
        let _ = request.as_mut().poll(cx);
        Poll::Ready(())
    })
    .await;
}

impl Tx<'_> {
    /// Runs these statements in one round trip, in their order.
    pub(super) async fn run<const N: usize>(
        &mut self,
        steps: [Step<'_>; N],
    ) -> Result<[Vec<Row>; N], tokio_postgres::Error> {
        let rows = self.run_all(&steps).await?;
        let mut rows = rows.into_iter();
        Ok(steps.map(|_| rows.next().unwrap_or_default()))
    }

    /// As [`Self::run`], for a number that is not known before.
    pub(super) async fn run_all(
        &mut self,
        steps: &[Step<'_>],
    ) -> Result<Vec<Vec<Row>>, tokio_postgres::Error> {
        let Self { client, statements, .. } = self;
        for step in steps {
            if !statements.contains_key(step.sql) {
                statements.insert(step.sql, client.prepare(step.sql).await?);
            }
        }
        let client = *client;
        let mut running = Vec::with_capacity(steps.len());
        for step in steps {
            let statement = &statements[step.sql];
            let query = async move {
                let values: Vec<&(dyn ToSql + Sync)> =
                    step.values.iter().map(|value| &**value).collect();
                client.query(statement, &values).await
            };
            let mut query = Box::pin(maybe_done(query));
            send(query.as_mut()).await;
            running.push(query);
        }
        let mut rows = Vec::with_capacity(running.len());
        for mut query in running {
            if let MaybeDone::Future(_) = &*query {
                query.as_mut().await;
            }
            if let Some(outcome) = query.as_mut().take_output() {
                rows.push(outcome?);
            }
        }
        Ok(rows)
    }
}

/// Whether nobody is at the other end any more, or will be soon.
fn is_cut(e: &tokio_postgres::Error) -> bool {
    // An administrator, a crash of another process, a start, a stop; or the server's limit for idle ones.
    let ends = |code: &SqlState| {
        code.code().starts_with("57P0")
            || *code == SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT
            // It was the primary, and is no more.
            || *code == SqlState::READ_ONLY_SQL_TRANSACTION
    };
    e.is_closed()
        || e.source().is_some_and(<dyn std::error::Error + 'static>::is::<io::Error>)
        || e.code().is_some_and(ends)
}

/// Whether somebody has removed the tables, or their functions.
fn is_without_tables(e: &tokio_postgres::Error) -> bool {
    let missing =
        [&SqlState::UNDEFINED_TABLE, &SqlState::UNDEFINED_FUNCTION, &SqlState::INVALID_SCHEMA_NAME];
    e.code().is_some_and(|code| missing.contains(&code))
}

/// Whether the server gave a transaction up for another one's sake.
fn is_conflict(e: &tokio_postgres::Error) -> bool {
    let conflicts = [
        &SqlState::T_R_DEADLOCK_DETECTED,
        &SqlState::T_R_SERIALIZATION_FAILURE,
        // Two have checked for a unique key, and both have found it free.
        &SqlState::UNIQUE_VIOLATION,
    ];
    e.code().is_some_and(|code| conflicts.contains(&code))
}

/// Whether a value is one that the server cannot hold, such as a text with a zero byte.
fn is_of_a_value(e: &tokio_postgres::Error) -> bool {
    let is_data = |code: &SqlState| ["22", "54"].iter().any(|class| code.code().starts_with(class));
    e.code().is_some_and(is_data)
}
