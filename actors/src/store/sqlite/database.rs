//! Executes batches of requests in transactions on one SQLite connection.
//!
//! Invariant: a successful reply comes from a committed transaction. After an error, the database
//! is as if the request had never been made, unless the error is `StoreError::Gone`.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::{HandlerName, JobId, NodeId, Owner};
use meshwork_protocol::store::jobs::claims::ClaimPlanner;
use meshwork_protocol::store::limits::gates::Rules;
use meshwork_protocol::store::{CrashRule, HandlerQueue, StoreError, StoreTime};
use meshwork_protocol::wire::nudge::Nudge;
use rusqlite::{ErrorCode, OptionalExtension, ffi};
use tokio::sync::mpsc;

use super::bounds::LOG_PAGES_MAX;
use super::clock::MonotonicClock;
use super::columns::{number, unsigned};
use super::connection::Connection;
use super::file::identity::DatabaseFiles;
use super::file::open::{self, OpenError, SqliteOptions};
use super::file::statistics::remove_statistics;
use super::jobs::announcements::{self, Listener};
use super::layout::Layout;
use super::write_lock::WriteLock;
use crate::runtime::clock::Clock;
use crate::runtime::throttle::Throttle;
use crate::store::notices::Notices;

/// How often a failing store logs its error.
const FAILURES_EVERY: Duration = Duration::from_secs(1);

/// How often an idle store checkpoints a write-ahead log that is larger than [`LOG_BYTES_IDLE`].
const CHECKPOINT_EVERY: Duration = Duration::from_secs(10);

/// How often a store in an application's file checks for planner statistics on its tables. Each
/// check scans the list of the file's tables and indexes.
const STATISTICS_EVERY: Duration = Duration::from_secs(1);

/// The largest write-ahead log that an idle store does not checkpoint: about 1,000 lease renewals.
const LOG_BYTES_IDLE: u64 = 1 << 20;

/// A queued request of any type.
pub(super) trait PendingRequest: Send {
    /// Executes the request and saves its reply.
    fn execute(&mut self, tx: &Tx<'_>) -> rusqlite::Result<()>;
    /// Returns whether the request has to wait until the rows in the inbox table have been imported
    /// as jobs.
    fn follows_inbox(&self) -> bool;
    /// Saves `error` as the reply.
    fn fail(&mut self, error: StoreError);
    /// Sends the saved reply.
    fn reply(self: Box<Self>);
    /// Returns `true` if the committed transaction did only a part of the request, and prepares the
    /// rest for another one.
    fn continues(&mut self) -> bool;
}

/// The requests of one transaction.
pub(super) type RequestBatch = Vec<Box<dyn PendingRequest>>;

/// A connection to a validated database.
pub(super) struct Database {
    connection: Connection,
    write_lock: WriteLock,
    location: DatabaseFiles,
    path: PathBuf,
    clock: MonotonicClock,
    crash_rule: CrashRule,
    seqs: RefCell<SeqCache>,
    queues: RefCell<QueueCache>,
    planner: RefCell<ClaimPlanner>,
    last_start: Cell<i64>,
    last_checkpoint: Cell<Option<Instant>>,
    /// The size to which SQLite truncates the write-ahead log when it restarts the log.
    log_bytes_max: u64,
    /// Whether the log exceeds `log_bytes_max`, and no reader blocked its last checkpoint.
    has_copied_log: Cell<bool>,
    /// When a shared file was last checked for planner statistics.
    last_statistics: Cell<Option<Instant>>,
    /// Whether pages were freed, and the file needs a checkpoint to be truncated.
    has_shrunk: Cell<bool>,
    failures: Throttle,
    /// Notifies the node of newly due jobs, and of ready entries in the mailboxes of running jobs.
    notices: Option<mpsc::Sender<Notice>>,
    listener: Listener,
}

/// Caches the seqs (row ids) of nodes and handlers by name. Node entries last for one transaction.
/// A rollback clears the cache, because the transaction may have created some of the rows.
#[derive(Default)]
struct SeqCache {
    nodes: HashMap<NodeId, i64>,
    handlers: HashMap<HandlerName, i64>,
}

impl SeqCache {
    fn clear(&mut self) {
        self.nodes.clear();
        self.handlers.clear();
    }
}

/// The transaction in which a request executes.
pub(super) struct Tx<'a> {
    pub(super) connection: &'a Connection,
    pub(super) now: StoreTime,
    /// The actual time. It equals `now`, unless `now` [was turned back](Self::earlier_by).
    pub(super) present: StoreTime,
    pub(super) crash_rule: CrashRule,
    /// Decides which tenant a claim serves next.
    pub(super) planner: &'a RefCell<ClaimPlanner>,
    seqs: &'a RefCell<SeqCache>,
    pub(super) queues: &'a RefCell<QueueCache>,
    last_start: &'a Cell<i64>,
    pub(super) has_shrunk: &'a Cell<bool>,
    /// The size of the jobs that the current request has deleted.
    pub(super) deleted_bytes: &'a Cell<usize>,
    /// The unreadable jobs that the current claim has marked as dead, and has yet to settle.
    pub(super) unreadable: &'a RefCell<Vec<i64>>,
    notices: Option<&'a mpsc::Sender<Notice>>,
}

impl Database {
    pub(super) fn open(path: &Path, options: &SqliteOptions) -> Result<Self, OpenError> {
        let (connection, turns, location) = open::open(path, options)?;
        let clock = MonotonicClock::open(options.clock.clone(), &connection)
            .map_err(|e| open::explain(path, &e))?;
        let log_bytes_max = connection
            .query_row("PRAGMA journal_size_limit", [], |row| unsigned(row, 0))
            .map_err(|e| open::explain(path, &e))?;
        Ok(Self {
            connection,
            write_lock: turns,
            location,
            path: path.to_owned(),
            clock,
            crash_rule: options.crash_rule,
            seqs: RefCell::default(),
            queues: RefCell::default(),
            planner: RefCell::default(),
            last_start: Cell::default(),
            last_checkpoint: Cell::default(),
            log_bytes_max,
            has_copied_log: Cell::default(),
            last_statistics: Cell::default(),
            has_shrunk: Cell::default(),
            failures: Throttle::new(FAILURES_EVERY),
            notices: None,
            listener: Listener::default(),
        })
    }

    /// Returns the store's notices, such as that a job became due because another one finished. Any
    /// previous listener is disconnected.
    pub(super) fn notices(&mut self) -> Notices {
        let (sender, notices) = Notices::new();
        self.notices = Some(sender);
        // The first poll records the state of the file, with which later ones compare it.
        self.forward_announcements();
        notices
    }

    /// Notifies this node of what other processes have written. If this fails, the node's own polls
    /// find the jobs.
    pub(super) fn forward_announcements(&mut self) {
        if let Some(notices) = &self.notices {
            let _ = self.listener.poll(&self.connection, |notice| _ = notices.try_send(notice));
        }
    }

    /// Returns how long to wait before `forward_announcements` is called again.
    pub(super) fn poll_interval(&self) -> Duration {
        self.listener.interval()
    }

    pub(super) fn has_simulated_clock(&self) -> bool {
        self.clock.is_simulated()
    }

    /// Returns the seq of the newest row in the inbox table, or `None` if the table is empty.
    pub(super) fn newest_in_inbox(&self) -> Result<Option<i64>, StoreError> {
        self.write_lock.resume();
        let error = |e| self.gone().unwrap_or_else(|| self.store_error(&e));
        let newest = self.connection.prepare_cached("SELECT max(seq) FROM meshwork_inbox");
        newest.and_then(|mut newest| newest.query_row([], |row| row.get(0))).map_err(error)
    }

    /// Returns whether a query finds a row, outside any batch.
    pub(super) fn exists(&self, sql: &str) -> rusqlite::Result<bool> {
        self.write_lock.resume();
        self.connection.prepare_cached(sql)?.exists([])
    }

    /// Executes `batch` in one write transaction.
    pub(super) fn write(&self, batch: &mut RequestBatch) {
        let begin = || {
            self.write_lock.take(|| self.run("BEGIN IMMEDIATE"))?;
            self.clock.record(&self.connection)?;
            if self.clock.is_taken_over() {
                // A newer version has migrated the tables, so this process would write rows for an
                // outdated schema.
                return Err(rusqlite::Error::SqliteFailure(
                    ffi::Error::new(ffi::SQLITE_SCHEMA),
                    None,
                ));
            }
            if self.connection.layout() == Layout::Shared
                && self.last_statistics.get().is_none_or(|last| last.elapsed() >= STATISTICS_EVERY)
            {
                self.last_statistics.set(Some(Instant::now()));
                remove_statistics(self.connection.file())?;
            }
            Ok(())
        };
        if self.location.log_bytes() > self.log_bytes_max {
            self.with_full_checkpoint(|| self.run_batch(begin, batch));
        } else {
            self.has_copied_log.set(false);
            self.run_batch(begin, batch);
        }
        if batch.len() == 1 {
            self.checkpoint_if_idle();
        }
    }

    /// Runs `write`, and replaces its automatic checkpoint with one that keeps other writers out.
    ///
    /// The log restarts only if nobody writes during a checkpoint. With several busy processes,
    /// such a pause never occurs by chance. The log would therefore grow, and each commit would run
    /// a checkpoint.
    ///
    /// The full checkpoint waits for no lock, so it runs in the same exclusive section as `write`.
    /// Otherwise a waiting writer could take the lock between the two, every time.
    fn with_full_checkpoint(&self, write: impl FnOnce()) {
        let file = self.connection.file();
        let copy = |mode| {
            self.copy_log(mode).map(|(logged, moved)| {
                if logged >= 0 {
                    self.has_copied_log.set(moved == logged);
                }
            })
        };
        // A long-running reader may have left many pages to copy, and a passive checkpoint copies
        // them without blocking writers. If the last checkpoint copied everything, a passive one
        // would only block another process's full checkpoint.
        let copied = if self.has_copied_log.get() { Ok(()) } else { copy("PASSIVE") };
        let prepared = copied.and_then(|()| file.pragma_update(None, "wal_autocheckpoint", 0));
        let both = || {
            write();
            self.write_lock.without_waiting(|| copy("FULL"))
        };
        // The exclusive section is skipped if a reader blocked the last checkpoint. That reader may
        // prevent the log from restarting for hours, and normal locking is fairer meanwhile.
        let moved =
            if self.has_copied_log.get() { self.write_lock.exclusively(both) } else { both() };
        let enabled = file.pragma_update(None, "wal_autocheckpoint", LOG_PAGES_MAX);
        if let Err(error) = prepared.and(moved).and(enabled) {
            tracing::debug!(%error, "WAL checkpoint failed; will retry");
        }
    }

    /// Runs the checkpoints that SQLite would not run by itself. A failed one is retried later.
    ///
    /// A mesh that only renews leases grows the log without reaching the automatic checkpoint
    /// threshold. Also, a new database can be identified only once its `store` row is in the main
    /// file.
    fn checkpoint_if_idle(&self) {
        let due = self.last_checkpoint.get().is_none_or(|last| last.elapsed() >= CHECKPOINT_EVERY);
        if self.has_shrunk.take()
            || due && (self.location.is_unmarked() || self.location.log_bytes() > LOG_BYTES_IDLE)
        {
            self.last_checkpoint.set(Some(Instant::now()));
            if let Err(error) = self.checkpoint() {
                tracing::debug!(%error, "WAL checkpoint failed; will retry");
            }
        }
    }

    /// Runs a checkpoint, and truncates a log file that is much larger than its content. Neither
    /// operation waits for other connections.
    fn checkpoint(&self) -> rusqlite::Result<()> {
        let (logged, moved) = self.copy_log("PASSIVE")?;
        let page_bytes: i64 =
            self.connection.query_row("PRAGMA page_size", [], |row| row.get(0))?;
        // A heavily used log is not truncated, because overwriting a file is cheaper than growing
        // it.
        let is_light = (0..=number(LOG_BYTES_IDLE)).contains(&(logged * page_bytes));
        if is_light && logged == moved && self.location.log_bytes() > LOG_BYTES_IDLE {
            self.write_lock.without_waiting(|| self.copy_log("TRUNCATE"))?;
        }
        Ok(())
    }

    /// Runs a checkpoint, and returns the number of pages in the log and how many of them are now in the
    /// database. Both are -1 if another connection is running a checkpoint.
    fn copy_log(&self, mode: &str) -> rusqlite::Result<(i64, i64)> {
        let sql = format!("PRAGMA wal_checkpoint({mode})");
        self.connection.file().query_row(&sql, [], |row| Ok((row.get(1)?, row.get(2)?)))
    }

    /// Executes `batch` on one snapshot of the database.
    pub(super) fn read(&self, batch: &mut RequestBatch) {
        self.write_lock.resume();
        self.run_batch(|| self.run("BEGIN"), batch);
    }

    /// Runs `batch` in one transaction. If a single request fails, the batch is repeated with a
    /// savepoint per request, so that the others succeed. If the transaction fails, all requests
    /// fail.
    fn run_batch(&self, begin: impl Fn() -> rusqlite::Result<()>, batch: &mut RequestBatch) {
        let outcome = match self.transact(&begin, batch, Self::all_or_none) {
            Err(e) if batch.len() > 1 && !is_transaction_error(&e) => {
                self.transact(&begin, batch, Self::each_in_a_savepoint)
            }
            outcome => outcome,
        };
        if let Some(error) = self.gone() {
            // The commit went to a file that was removed or has unexpected content.
            batch.iter_mut().for_each(|request| request.fail(error.clone()));
        } else if let Err(e) = outcome {
            self.log_failure(batch.len(), &e);
            let error = self.store_error(&e);
            batch.iter_mut().for_each(|request| request.fail(error.clone()));
        }
    }

    /// Logs a failed batch, at most once per second: a failing store fails every batch.
    fn log_failure(&self, requests: usize, error: &rusqlite::Error) {
        let Some(untold) = self.failures.admit(Clock.now()) else { return };
        let path = self.path.display();
        tracing::warn!(
            %path,
            requests,
            untold,
            runbook = "docs/runbook/stores.md#store-fails",
            "a SQLite transaction failed, and so did all requests in it: {error}",
        );
    }

    /// Returns [`StoreError::Gone`] if new writes would be lost, or inconsistent with earlier ones.
    fn gone(&self) -> Option<StoreError> {
        let restored = || {
            let path = self.path.display();
            format!(
                "{path} was restored from an older copy, or from a different database, while it \
                 was in use"
            )
        };
        let taken_over = || {
            format!(
                "a newer version of meshwork has upgraded the schema of {}",
                self.path.display()
            )
        };
        let trouble = self.location.problem();
        let trouble = trouble.or_else(|| self.clock.is_restored().then(restored));
        let trouble = trouble.or_else(|| self.clock.is_taken_over().then(taken_over));
        trouble.map(StoreError::Gone)
    }

    fn transact(
        &self,
        begin: impl Fn() -> rusqlite::Result<()>,
        batch: &mut RequestBatch,
        execute: impl FnOnce(&Self, &Tx<'_>, &mut RequestBatch) -> rusqlite::Result<()>,
    ) -> rusqlite::Result<()> {
        let outcome = begin().and_then(|()| {
            let now = self.clock.now();
            let tx = Tx {
                connection: &self.connection,
                now,
                present: now,
                crash_rule: self.crash_rule,
                planner: &self.planner,
                seqs: &self.seqs,
                queues: &self.queues,
                last_start: &self.last_start,
                has_shrunk: &self.has_shrunk,
                deleted_bytes: &Cell::default(),
                unreadable: &RefCell::default(),
                notices: self.notices.as_ref(),
            };
            tx.forget_node_seqs();
            execute(self, &tx, batch)?;
            self.run("COMMIT")
        });
        if outcome.is_err() {
            self.clear_caches();
            // After some errors, SQLite has already rolled the transaction back.
            if !self.connection.is_autocommit() {
                self.run("ROLLBACK")?;
            }
        }
        outcome
    }

    fn all_or_none(&self, tx: &Tx<'_>, batch: &mut RequestBatch) -> rusqlite::Result<()> {
        batch.iter_mut().try_for_each(|request| request.execute(tx))
    }

    fn each_in_a_savepoint(&self, tx: &Tx<'_>, batch: &mut RequestBatch) -> rusqlite::Result<()> {
        for request in batch {
            if let Err(e) = tx.in_savepoint(|| request.execute(tx))? {
                request.fail(self.store_error(&e));
            }
        }
        Ok(())
    }

    /// Clears the caches, whose entries may have been rolled back.
    fn clear_caches(&self) {
        self.seqs.borrow_mut().clear();
        self.queues.take();
    }

    fn run(&self, sql: &str) -> rusqlite::Result<()> {
        self.connection.prepare_cached(sql)?.execute([])?;
        Ok(())
    }

    fn store_error(&self, e: &rusqlite::Error) -> StoreError {
        let path = self.path.display();
        match e.sqlite_error_code() {
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => {
                StoreError::Unusable(format!("{path} is damaged: {e}"))
            }
            Some(ErrorCode::DatabaseBusy) => StoreError::Failed(format!(
                "{path}: timed out waiting for another process to release the write lock: {e}"
            )),
            _ => StoreError::Failed(format!("{path}: {e}")),
        }
    }
}

/// Returns whether an error affects the whole transaction rather than a single request.
fn is_transaction_error(e: &rusqlite::Error) -> bool {
    open::is_busy(e)
        || matches!(
            e.sqlite_error_code(),
            Some(
                ErrorCode::DiskFull
                    | ErrorCode::SystemIoFailure
                    | ErrorCode::OutOfMemory
                    | ErrorCode::ReadOnly
                    | ErrorCode::CannotOpen
                    | ErrorCode::DatabaseCorrupt
                    | ErrorCode::NotADatabase
                    | ErrorCode::SchemaChanged
                    | ErrorCode::OperationInterrupted
            )
        )
}

impl Tx<'_> {
    /// Runs `work` in a savepoint. If `work` fails, its changes are rolled back and the inner
    /// result holds its error. An error in the outer result means that the whole transaction has
    /// failed.
    pub(super) fn in_savepoint(
        &self,
        work: impl FnOnce() -> rusqlite::Result<()>,
    ) -> rusqlite::Result<rusqlite::Result<()>> {
        let run = |sql| self.connection.prepare_cached(sql)?.execute([]);
        run("SAVEPOINT work")?;
        let outcome = match work() {
            Err(e) if is_transaction_error(&e) || self.connection.is_autocommit() => return Err(e),
            outcome => outcome,
        };
        if outcome.is_err() {
            run("ROLLBACK TO work")?;
            self.seqs.borrow_mut().clear();
            self.queues.take();
        }
        run("RELEASE work")?;
        Ok(outcome)
    }

    /// Returns this transaction with both clocks turned back by `ms`.
    pub(super) fn earlier_by(&self, ms: u64) -> Self {
        let [unix_ms, monotonic_ms] =
            [self.now.unix_ms, self.now.monotonic_ms].map(|it| it.saturating_sub(ms));
        Self { now: StoreTime { unix_ms, monotonic_ms }, ..*self }
    }

    /// Empties the cache of nodes, whose rows any process may prune.
    pub(super) fn forget_node_seqs(&self) {
        self.seqs.borrow_mut().nodes.clear();
    }

    /// Returns the seq of the node's row, if there is one.
    pub(super) fn find_node(&self, id: &NodeId) -> rusqlite::Result<Option<i64>> {
        if let Some(&seq) = self.seqs.borrow().nodes.get(id) {
            return Ok(Some(seq));
        }
        let found = self
            .connection
            .prepare_cached("SELECT seq FROM nodes WHERE id = ?1")?
            .query_row([id.as_str()], |row| row.get(0))
            .optional()?;
        if let Some(seq) = found {
            self.seqs.borrow_mut().nodes.insert(id.clone(), seq);
        }
        Ok(found)
    }

    /// Returns the seq of the node's row, creating the row if needed.
    pub(super) fn node(&self, id: &NodeId) -> rusqlite::Result<i64> {
        if let Some(seq) = self.find_node(id)? {
            return Ok(seq);
        }
        let seq = self
            .connection
            .prepare_cached("INSERT INTO nodes (id) VALUES (?1)")?
            .insert([id.as_str()])?;
        self.seqs.borrow_mut().nodes.insert(id.clone(), seq);
        Ok(seq)
    }

    /// Notifies this node that a job of `priority` became due because another job finished. It is
    /// safe to notify before the commit, because the resulting claim runs after the commit.
    pub(super) fn released(&self, priority: i16) {
        if let Some(notices) = self.notices {
            // If the channel is full, the unread notices make this one redundant.
            let _ = notices.try_send(Notice::Nudge(Nudge::now(priority)));
        }
    }

    /// Notifies this node that a mailbox source of a running job is ready. It is safe to notify
    /// before the commit, because the resulting read of the mailbox runs after the commit.
    pub(super) fn mail_arrived(&self, job: JobId, source: u32) {
        if let Some(notices) = self.notices {
            let _ = notices.try_send(Notice::Mail { job, source });
        }
    }

    /// Notifies this node and the nodes of other processes that an operator has made jobs due.
    pub(super) fn wake_nodes(&self, priority: i16) -> rusqlite::Result<()> {
        self.released(priority);
        let announcer = NodeId::new("meshwork-run-now").expect("visible text");
        announcements::announce(self.connection, self.node(&announcer)?)
    }

    /// Returns an increasing sequence number for the next job that starts. It is based on the time,
    /// because the numbers that the previous process used are unknown.
    pub(super) fn next_start(&self) -> i64 {
        self.next_starts(1)
    }

    /// Reserves `count` consecutive sequence numbers for jobs that start, and returns the first.
    pub(super) fn next_starts(&self, count: usize) -> i64 {
        let by_time = number(self.now.monotonic_ms.saturating_mul(1_000));
        let first = by_time.max(self.last_start.get().saturating_add(1));
        self.last_start.set(first.saturating_add(count as i64 - 1));
        first
    }

    /// Returns the seq of the handler's row for the default queue, creating the row if needed.
    pub(super) fn handler(&self, name: &HandlerName) -> rusqlite::Result<i64> {
        if let Some(&seq) = self.seqs.borrow().handlers.get(name) {
            return Ok(seq);
        }
        let found = self
            .connection
            .prepare_cached("SELECT seq FROM handlers WHERE name = ?1 AND queue = 'default'")?
            .query_row([name.as_str()], |row| row.get(0))
            .optional()?;
        let seq = match found {
            Some(seq) => seq,
            None => self
                .connection
                .prepare_cached("INSERT INTO handlers (name) VALUES (?1)")?
                .insert([name.as_str()])?,
        };
        self.seqs.borrow_mut().handlers.insert(name.clone(), seq);
        Ok(seq)
    }

    /// If the owner's lease is live, refreshes the queue cache, and returns the seq of the owner's
    /// row and the digest of the owner's handlers.
    pub(super) fn live_with_handlers(&self, owner: &Owner) -> rusqlite::Result<Option<(i64, i64)>> {
        let live = self
            .connection
            .prepare_cached(
                "SELECT seq, handlers, (SELECT queues FROM store) FROM nodes
                 WHERE id = ?1 AND generation = ?2 AND reaped = 0",
            )?
            .query_row((owner.node.as_str(), number(owner.generation.0)), |row| {
                Ok((row.get(0)?, row.get(1)?, row.get(2)?))
            })
            .optional()?;
        let Some((seq, handlers, queues)) = live else { return Ok(None) };
        self.refresh_queues(queues)?;
        // Cache the owner's seq, which saves a lookup if a job has the owner as its affinity.
        self.seqs.borrow_mut().nodes.insert(owner.node.clone(), seq);
        Ok(Some((seq, handlers)))
    }

    /// Returns the seq of the owner's row if the generation matches, even if the lease was reaped.
    pub(super) fn registered(&self, owner: &Owner) -> rusqlite::Result<Option<i64>> {
        self.connection
            .prepare_cached("SELECT seq FROM nodes WHERE id = ?1 AND generation = ?2")?
            .query_row((owner.node.as_str(), number(owner.generation.0)), |row| row.get(0))
            .optional()
    }

    /// Returns the seq of the owner's row, if its lease is live.
    pub(super) fn live(&self, owner: &Owner) -> rusqlite::Result<Option<i64>> {
        Ok(self.live_with_handlers(owner)?.map(|(seq, _)| seq))
    }
}

/// The seqs of a handler's row for one queue (`seq`) and for the default queue (`handler`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LaneSeqs {
    pub(crate) seq: i64,
    pub(crate) handler: i64,
}

/// The cached queue data. A rollback clears it, because the transaction may have changed the data.
#[derive(Default)]
pub(crate) struct QueueCache {
    /// The handlers' rows for non-default queues. These rows are never removed.
    pub(crate) rows: HashMap<HandlerQueue, i64>,
    /// The claimable lanes of each handler set, in ascending order.
    pub(crate) sets: HashMap<i64, Arc<[LaneSeqs]>>,
    pub(crate) paused: HashSet<String>,
    /// The rules of mesh-wide limits, or `None` if claims can ignore limits.
    pub(crate) limits: Option<Arc<Rules>>,
    /// The store's change counter when `sets`, `paused` and `limits` were read.
    pub(crate) as_of: Option<i64>,
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use futures_util::future::LocalBoxFuture;
    use meshwork_protocol::id::{Generation, JobId, Tenant};
    use meshwork_protocol::job::{Due, JobSpec};
    use meshwork_protocol::store::{Insert, Inserted, NewJob, StoreResult};

    use super::super::operation::QueuedOperation;
    use super::*;

    type Answers = Vec<LocalBoxFuture<'static, StoreResult<Vec<Inserted>>>>;

    fn inserts(count: u64, argument_bytes: usize) -> (RequestBatch, Answers) {
        let node = NodeId::new("a").unwrap();
        let inserts = (0..count).map(|n| {
            let spec = JobSpec {
                id: JobId::from_parts(n, [0; 10]),
                handler: HandlerName::new("h").unwrap(),
                arguments: "1".repeat(argument_bytes).into(),
                key: None,
                tenant: Tenant::default_tenant(),
                priority: 0,
                due: Due::AtOnce,
                max_attempts: 1,
                pinned: false,
                origin: node.clone(),
                enqueued_ms: 0,
                overrides: Default::default(),
                terms: Default::default(),
            };
            let job =
                NewJob { spec: Arc::new(spec), affinity: node.clone(), claim: false, start: false };
            let owner = Owner { node: node.clone(), generation: Generation(1) };
            let (caller, answer) = crate::store::reply::channel();
            let insert = QueuedOperation::new(Insert { owner, jobs: vec![job] }, Some(caller));
            (Box::new(insert) as Box<dyn PendingRequest>, answer.map(Result::unwrap).boxed_local())
        });
        inserts.unzip()
    }

    fn answers(batch: RequestBatch, answers: Answers) -> Vec<StoreResult<Vec<Inserted>>> {
        batch.into_iter().for_each(PendingRequest::reply);
        answers.into_iter().map(|answer| answer.now_or_never().unwrap()).collect()
    }

    #[test]
    fn full_disk_fails_and_rolls_back_the_whole_batch() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let database = Database::open(&path, &SqliteOptions::default()).unwrap();
        let pages = |count: u32| {
            let sql = format!("PRAGMA max_page_count = {count}");
            database.connection.query_row(&sql, [], |row| row.get::<_, u32>(0)).unwrap()
        };
        pages(64);
        let (mut batch, receivers) = inserts(3, 100_000);
        database.write(&mut batch);
        let full = StoreError::Failed(format!("{}: database or disk is full", path.display()));
        assert_eq!(answers(batch, receivers), [Err(full.clone()), Err(full.clone()), Err(full)]);

        pages(1 << 20);
        let (mut batch, receivers) = inserts(3, 100_000);
        database.write(&mut batch);
        let inserted = Ok(vec![Inserted::Unclaimed]);
        assert_eq!(answers(batch, receivers), vec![inserted; 3], "none of them is a duplicate");
    }
}
