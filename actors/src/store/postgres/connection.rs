//! One open connection, and the ways to send statements on it.
//!
//! Invariant: behind a pooler, no session state outlives a transaction, so consecutive transactions
//! may run in different server sessions. Only a direct connection uses `LISTEN` and prepared
//! statements.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix_rt::time::Instant;
use futures_util::FutureExt;
use futures_util::future::{join_all, try_join};
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::wire::nudge::Nudge;
use tokio_postgres::{AsyncMessage, Error, Row, Statement};

use super::connect::{RawConnection, connect};
use super::database::PgDatabase;
use super::query::{Planning, Query, query};
use super::rows::RowError;
use super::schema::in_schema;

/// Uses READ COMMITTED, because a statement that follows a lock must see all commits made before
/// the lock was granted.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
/// Forces the planner to use index lookups, regardless of the server's statistics.
const BY_INDEX: &str = "
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off;
    SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; SET LOCAL enable_material = off";
/// Makes SQL functions and prepared statements reuse their query plans instead of planning on every
/// call.
const CACHED_PLANS: &str = "SET LOCAL plan_cache_mode = force_generic_plan";

/// The error of one attempt at a request.
#[derive(Debug)]
pub(super) enum PgError {
    /// The server reported an error, or the connection broke.
    Postgres(Error),
    /// No connection could be made.
    Unreachable(String),
    /// The server did not respond in time.
    Timeout,
    /// The server committed locally, but stopped waiting for its synchronous standbys.
    Unreplicated,
    /// The request fails with this error, and its transaction is rolled back.
    Answer(StoreError),
}

impl From<Error> for PgError {
    fn from(error: Error) -> Self {
        Self::Postgres(error)
    }
}

impl From<StoreError> for PgError {
    fn from(error: StoreError) -> Self {
        Self::Answer(error)
    }
}

impl From<RowError> for PgError {
    fn from(error: RowError) -> Self {
        Self::Answer(StoreError::Failed(format!("a row cannot be read: {error}")))
    }
}

/// A connection that has been checked to reach the same store that this process first opened.
pub(super) struct PgConnection {
    pub(super) raw: RawConnection,
    pub(super) database: PgDatabase,
    pub(super) era: u64,
    /// Whether this connection has checked that the server has not lost commits.
    pub(super) is_resumed: bool,
    /// Whether calls need an explicit `BEGIN`, because the server's default isolation level is
    /// stricter than the store's SQL functions allow.
    pub(super) needs_begin: bool,
    /// Whether the current attempt has sent a statement that commits.
    pub(super) has_sent_commit: Cell<bool>,
    pub(super) is_in_transaction: Cell<bool>,
    /// The time until which a client needs this connection's notifications, or `None` if no client
    /// listens.
    pub(super) listens_until: Cell<Option<Instant>>,
    pub(super) parcel_cursor: Cell<ParcelCursor>,
    /// The deferred `BEGIN` of a transaction, which is sent together with the transaction's first
    /// statements.
    begin: Cell<Option<String>>,
    prepared: RefCell<HashMap<&'static str, Statement>>,
}

/// A process's read position in the stored parcels. It is valid only on the server that returned
/// it. The SQL function `swap_parcels_since` explains the fields.
#[derive(Default)]
pub(super) struct ParcelCursor {
    pub(super) reader: Option<NodeId>,
    pub(super) swept_ms: Option<i64>,
    pub(super) unseen: Option<i64>,
    pub(super) pending: Vec<i64>,
}

impl PgConnection {
    /// Connects, and checks that the server has the right store.
    pub(super) async fn open(database: &PgDatabase) -> Result<Self, PgError> {
        let era = database.state().era;
        let connection =
            connect(database.options()).await.map_err(|it| PgError::Unreachable(it.reason))?;
        let mut conn = Self {
            raw: connection,
            database: database.clone(),
            era,
            is_resumed: false,
            needs_begin: false,
            has_sent_commit: Cell::new(false),
            is_in_transaction: Cell::new(false),
            listens_until: Cell::new(None),
            parcel_cursor: Cell::default(),
            begin: Cell::new(None),
            prepared: RefCell::default(),
        };
        let facts = query!(
            "SELECT id, oldest, current_setting('transaction_isolation') <> 'read committed',
                 current_setting('client_min_messages') = 'error'
             FROM meshwork.store"
        );
        let row = conn.first_row(conn.send(&[facts], false).await?.pop().unwrap_or_default())?;
        database.check(row.try_get(0)?, row.try_get(1)?)?;
        conn.needs_begin = row.try_get(2)?;
        if row.try_get(3)? {
            conn.enable_warnings().await?;
        }
        Ok(conn)
    }

    /// Enables warnings, the server's only indication that a commit has not reached the synchronous
    /// standbys. That warning is sent after the transaction ends, so the setting must apply to the
    /// session.
    async fn enable_warnings(&self) -> Result<(), Error> {
        if !self.raw.is_pooled {
            return self.raw.client.batch_execute("SET client_min_messages = warning").await;
        }
        tracing::warn!(
            database = %self.database.options(),
            runbook = "docs/runbook/stores.md#store-rewound",
            "client_min_messages is `error`, so a commit that did not reach a synchronous standby \
             looks successful; set it to `warning` for this role",
        );
        Ok(())
    }

    /// Reads the server's current epoch for use in later writes, and warns if the server has lost
    /// commits.
    pub(super) async fn resume(&mut self) -> Result<(), PgError> {
        let resume = self.database.state().history.resume(self.database.id());
        let row = self.call(resume).await?;
        self.has_sent_commit.set(false);
        self.database.check(row.try_get(0)?, row.try_get(1)?)?;
        let (epoch, rewound) = (row.try_get(2)?, row.try_get(3)?);
        let mut state = self.database.state();
        if state.history.epoch().is_some_and(|known| known < epoch) {
            state.claim_memo = None;
            state.era += 1;
            self.era = state.era;
        }
        if state.history.resumed(epoch, rewound) {
            tracing::warn!(
                database = %self.database.options(),
                runbook = "docs/runbook/stores.md#store-rewound",
                "the database has gone back in time, as after an asynchronous failover or a \
                 restore; jobs enqueued since then are lost, and jobs that ran since then may run \
                 again",
            );
        }
        self.is_resumed = true;
        Ok(())
    }

    /// Calls a function as a transaction of its own, and returns its row.
    pub(super) async fn call(&self, call: Query<'_>) -> Result<Row, PgError> {
        self.first_row(self.call_for_rows(call).await?)
    }

    /// Calls a function as a transaction of its own, and returns all its rows.
    pub(super) async fn call_for_rows(&self, call: Query<'_>) -> Result<Vec<Row>, PgError> {
        if self.raw.is_pooled || self.needs_begin {
            self.begin.set(self.needs_begin.then(|| BEGIN.to_owned()));
            self.has_sent_commit.set(true);
            return Ok(self.send(&[call], self.needs_begin).await?.pop().unwrap_or_default());
        }
        let (statement, (values, _)) = (self.prepare(&call).await?, call.split());
        self.has_sent_commit.set(true);
        Ok(self.raw.client.query(&statement, &values).await?)
    }

    /// Prepares a statement once. Parsing a call with many parameters is a large part of its cost.
    async fn prepare(&self, query: &Query<'_>) -> Result<Statement, Error> {
        if let Some(statement) = self.prepared.borrow().get(query.sql) {
            return Ok(statement.clone());
        }
        let sql = in_schema(query.sql, self.database.options().schema());
        let statement = self.raw.client.prepare_typed(&sql, &query.split().1).await?;
        self.prepared.borrow_mut().insert(query.sql, statement.clone());
        Ok(statement)
    }

    fn first_row(&self, rows: Vec<Row>) -> Result<Row, PgError> {
        let row = rows.into_iter().next();
        Ok(row.ok_or_else(|| self.database.failed("the table `store` is empty"))?)
    }

    /// Runs a statement that cannot be part of a transaction.
    pub(super) async fn execute(&self, sql: &str) -> Result<(), PgError> {
        Ok(self.raw.client.batch_execute(&in_schema(sql, self.database.options().schema())).await?)
    }

    /// Runs a query in one round trip, or in two if it has to be prepared. The server cancels it
    /// after `limit`.
    pub(super) async fn read(
        &self,
        query: &Query<'_>,
        planning: Planning,
        limit: Duration,
    ) -> Result<Vec<Row>, PgError> {
        let limit = limit.as_millis().max(1);
        let begin = format!("{BEGIN} READ ONLY; {BY_INDEX}; SET LOCAL statement_timeout = {limit}");
        let keeps_plan = planning == Planning::Once && !self.raw.is_pooled;
        self.begin.set(Some(if keeps_plan { format!("{begin}; {CACHED_PLANS}") } else { begin }));
        if keeps_plan && !self.prepared.borrow().contains_key(query.sql) {
            // Preparing locks the query's tables, so it belongs under the transaction's timeout.
            try_join(self.send(&[], false), async { Ok(self.prepare(query).await?) }).await?;
        }
        Ok(self.send(std::slice::from_ref(query), true).await?.pop().unwrap_or_default())
    }

    /// Begins a write transaction. The `BEGIN` is deferred and sent with the next statements.
    pub(super) fn begin(&self, is_repeat: bool) {
        let wait = self.database.options().busy_wait.as_millis();
        let epoch = self.database.epoch().unwrap_or_default();
        let durable = if is_repeat { ", meshwork.await_durability()" } else { "" };
        // The timeouts make the server end the transaction if this process freezes. With the
        // default lease term, the lock timeout is longer than the server takes to detect a
        // deadlock.
        self.begin.set(Some(format!(
            "{BEGIN}; {BY_INDEX}; {CACHED_PLANS}; SET LOCAL statement_timeout = {};
             SET LOCAL lock_timeout = {}; SET LOCAL idle_in_transaction_session_timeout = {wait};
             SELECT meshwork.identify({epoch}, NULL, NULL) {durable}",
            wait * 4 / 5,
            wait * 3 / 10,
        )));
    }

    /// Runs statements of the current transaction in one round trip.
    pub(super) async fn run<const N: usize>(
        &self,
        queries: [Query<'_>; N],
    ) -> Result<[Vec<Row>; N], PgError> {
        let mut rows = self.send(&queries, false).await?.into_iter();
        Ok(queries.map(|_| rows.next().unwrap_or_default()))
    }

    /// Runs the last statements of the current transaction and commits, in one round trip.
    pub(super) async fn commit(&self, queries: &[Query<'_>]) -> Result<Vec<Vec<Row>>, PgError> {
        self.has_sent_commit.set(true);
        self.send(queries, true).await
    }

    async fn send(&self, steps: &[Query<'_>], commits: bool) -> Result<Vec<Vec<Row>>, PgError> {
        let (client, schema) = (&self.raw.client, self.database.options().schema());
        let command = |sql: String| {
            async move { client.batch_execute(&sql).await.map(|()| None) }.boxed_local()
        };
        let begin = self.begin.take().map(|begin| in_schema(&begin, schema));
        if begin.is_some() || commits {
            self.is_in_transaction.set(!commits);
        }
        let queries = steps.iter().map(|query| {
            let prepared = self.prepared.borrow().get(query.sql).cloned();
            async move {
                let rows = match prepared {
                    Some(statement) => client.query(&statement, &query.split().0).await,
                    None => {
                        client.query_typed(&in_schema(query.sql, schema), &query.parameters()).await
                    }
                };
                rows.map(Some)
            }
            .boxed_local()
        });
        // The driver sends each request when its future is first polled, so the requests are
        // pipelined in order. If one fails, `COMMIT` rolls the transaction back.
        let commit = commits.then(|| command("COMMIT".into()));
        let replies = join_all(begin.map(command).into_iter().chain(queries).chain(commit)).await;
        Ok(replies.into_iter().filter_map(Result::transpose).collect::<Result<_, _>>()?)
    }

    /// Handles an asynchronous server message. Returns `false` if the message warns that a commit
    /// may not have reached the synchronous standbys.
    pub(super) fn receive(&self, message: &AsyncMessage) -> bool {
        match message {
            AsyncMessage::Notice(notice) => notice.routine() != Some("SyncRepWaitForLSN"),
            AsyncMessage::Notification(notification) => {
                let state = &mut *self.database.state();
                if let Some(listener) = state.listener.as_mut().or(state.client.as_mut()) {
                    let (id, messages) = (self.database.id(), self.database.message_notices());
                    listener.forward(notification.payload(), id, messages);
                    // A claim finds the jobs and messages that the dropped notifications were about.
                    if self.raw.has_dropped.swap(false, Ordering::Relaxed) {
                        listener.send(Notice::Nudge(Nudge::WAKE));
                    }
                }
                true
            }
            _ => true,
        }
    }

    /// Handles all pending server messages. Returns `false` if [`Self::receive`] returns `false`
    /// for any of them.
    pub(super) fn drain(&mut self) -> bool {
        let mut is_replicated = true;
        while let Ok(message) = self.raw.messages.try_recv() {
            is_replicated &= self.receive(&message);
        }
        is_replicated
    }
}
