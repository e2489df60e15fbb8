//! Opens, validates and migrates a SQLite database, and explains why a file cannot be used.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use meshwork_protocol::store::CrashRule;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, ErrorCode, OpenFlags, TransactionBehavior};

use super::dump::{FIRST_ROWS, lacks_rows, version_by_tables};
use super::identity::{DatabaseFiles, beside, log_of};
use super::leases::ExpiredLeases;
use super::pages::{can_shrink, used_bytes};
use crate::platform::files;
use crate::store::StoreClock;
use crate::store::bounds::BUSY_WAIT;
use crate::store::sqlite::bounds::{BUSY_BACKOFF, LOG_PAGES_MAX, REWRITE_BYTES_MAX};
use crate::store::sqlite::layout::{Layout, MARK_SHARED, is_marked_shared, prefixed};
use crate::store::sqlite::schema::{APPLICATION_ID, MIGRATIONS};
use crate::store::sqlite::write_lock::{WriteLock, install_busy_handler};

type OpenedDatabase = (crate::store::sqlite::connection::Connection, WriteLock, DatabaseFiles);

/// URI parsing is off, so that any path is taken literally. No mutex is needed, because only one
/// thread uses the connection.
const FLAGS: OpenFlags = OpenFlags::SQLITE_OPEN_READ_WRITE.union(OpenFlags::SQLITE_OPEN_NO_MUTEX);

/// Options for a SQLite store.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::store::sqlite::{Durability, SqliteOptions};
/// let options = SqliteOptions { durability: Durability::Normal, ..SqliteOptions::default() };
/// ```
#[derive(Clone, Debug)]
pub struct SqliteOptions {
    /// Whether each commit waits for an fsync. Defaults to [`Durability::Full`].
    pub durability: Durability,
    /// How long to wait for another process to release the write lock before requests fail.
    /// Defaults to 10 seconds.
    pub busy_wait: Duration,
    /// How many node crashes and lease expiries a running job survives before it is marked as dead.
    pub crash_rule: CrashRule,
    /// The clocks that decide when jobs are due. Defaults to the system's clocks.
    pub clock: StoreClock,
    /// Whether to migrate a database that has an older schema. Older versions of meshwork cannot
    /// open the migrated database. Defaults to `true`.
    pub upgrade: bool,
}

impl Default for SqliteOptions {
    fn default() -> Self {
        Self {
            durability: Durability::default(),
            busy_wait: BUSY_WAIT,
            crash_rule: CrashRule::default(),
            clock: StoreClock::default(),
            upgrade: true,
        }
    }
}

/// The durability guarantee of a SQLite commit.
#[doc(alias = "fsync", alias = "synchronous")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Each commit waits for an fsync (`synchronous=FULL`), so acknowledged writes survive a power
    /// failure. This is the default.
    #[default]
    Full,
    /// Commits do not wait for an fsync (`synchronous=NORMAL`).
    ///
    /// Acknowledged writes survive a process crash. A power failure may undo the latest commits,
    /// and fencing tokens may then be reused.
    Normal,
}

/// The error returned when a file cannot be opened as a SQLite store. The file is left unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The parent directory does not exist.
    #[error("cannot open {}: the directory {} does not exist; create it first", path.display(), folder.display())]
    #[allow(missing_docs, reason = "named in the message")]
    NoFolder { path: PathBuf, folder: PathBuf },
    /// The file is on a network filesystem of the given type.
    #[error(
        "{} is on {_1}, whose locks and shared memory can corrupt a SQLite database; move it to a local \
         disk, or use PostgreSQL",
        _0.display()
    )]
    NetworkFilesystem(PathBuf, &'static str),
    /// The path is a directory.
    #[error("{} is a directory; name a file in it, such as {}", _0.display(), _0.join("jobs.db").display())]
    Folder(PathBuf),
    /// The file or its parent directory is not writable.
    #[error(
        "no permission to write {}; SQLite must also be able to create the -wal and -shm files in \
         the same directory",
        _0.display()
    )]
    PermissionDenied(PathBuf),
    /// The file is not a SQLite database.
    #[error("{} is not a SQLite database; name another file, or move this one away", _0.display())]
    NotSqlite(PathBuf),
    /// The file is a SQLite database, but not a meshwork store.
    #[error(
        "{} is a SQLite database, but not a meshwork store; name another file, or keep the jobs \
         beside its tables with `Store::shared_file` or `meshwork migrate --shared-file`",
        _0.display()
    )]
    NotMeshwork(PathBuf),
    /// The database was written by a newer version of meshwork, whose schema this version does not
    /// support.
    #[error(
        "{} has schema version {found}, but this meshwork supports only up to {known}; use the \
         newer meshwork that wrote it",
        path.display()
    )]
    #[allow(missing_docs, reason = "named in the message")]
    Newer { path: PathBuf, found: u32, known: u32 },
    /// The database has the schema of an older version of meshwork, and the `upgrade` option is
    /// turned off.
    #[error(
        "{} has schema version {found}, but this meshwork needs {known}; use the same meshwork \
         version as your nodes, or run `meshwork migrate` to upgrade the file",
        path.display()
    )]
    #[allow(missing_docs, reason = "named in the message")]
    Older { path: PathBuf, found: u32, known: u32 },
    /// The database has the schema of an older version of meshwork, whose nodes still hold leases.
    #[error(
        "{}: schema version {found} cannot be upgraded while these nodes hold leases: {}; stop them \
         and try again, or if they were killed, wait until their leases have expired",
        path.display(),
        nodes.join(", ")
    )]
    #[allow(missing_docs, reason = "named in the message")]
    InUse { path: PathBuf, found: u32, nodes: Vec<String> },
    /// The file has the tables of a store but lacks its application id or its initial rows, and the
    /// `upgrade` option is turned off.
    #[error(
        "{} is an incomplete copy: it has the tables of a store but no application_id or no rows, as \
         after `sqlite3 .dump` or `.schema`; run `meshwork migrate` to repair it",
        path.display()
    )]
    #[allow(missing_docs, reason = "named in the message")]
    Incomplete { path: PathBuf, found: u32 },
    /// Another program kept the database locked until the wait for the lock timed out.
    #[error(
        "{} is still locked by another program after {waited:?}; stop that program or try again",
        path.display()
    )]
    #[allow(missing_docs, reason = "named in the message")]
    Locked { path: PathBuf, waited: Duration },
    /// The file cannot be opened, for a reason that no other variant covers.
    #[error("cannot open {}: {reason}", path.display())]
    #[allow(missing_docs, reason = "named in the message")]
    Failed { path: PathBuf, reason: String },
}

/// The result of [`make_shrinkable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rewrite {
    /// The file could shrink already, or belongs to an application.
    NotNeeded,
    /// The file was rewritten, and can shrink from now on.
    Done,
    /// Another connection has the file open.
    InUse,
    /// The file holds more data than the caller allowed.
    TooLarge,
}

/// Rewrites a database that was created without incremental vacuum, if it holds at most `bytes_max`
/// of data. Its schema version stays the same.
///
/// The rewrite is skipped while another connection has the file open. That connection's writes
/// would stall, and it could mistake the partly checkpointed file for an overwritten one.
///
/// # Errors
///
/// Returns an error if the file is not a store or cannot be rewritten, for example because the disk
/// is full. The file is then unchanged.
pub fn make_shrinkable(path: &Path, bytes_max: u64) -> Result<Rewrite, OpenError> {
    let rewrite = || -> Result<Rewrite, OpenFailure> {
        let connect = |busy_wait| {
            let connection = Connection::open_with_flags(path, FLAGS)?;
            connection.busy_timeout(busy_wait).map(|()| connection)
        };
        let connection = connect(BUSY_WAIT)?;
        let (layout, version) = check(path, &connection)?;
        // A `VACUUM` would change the rowids in an application's tables.
        if layout == Layout::Shared || version == 0 || can_shrink(&connection)? {
            return Ok(Rewrite::NotNeeded);
        }
        if used_bytes(&connection)? > bytes_max {
            return Ok(Rewrite::TooLarge);
        }
        drop(connection);
        // `VACUUM` writes its copy to a temporary file rather than to memory, because this
        // connection has the default `temp_store`.
        connect(Duration::ZERO)?.execute_batch(
            "PRAGMA locking_mode = EXCLUSIVE; PRAGMA auto_vacuum = INCREMENTAL; VACUUM",
        )?;
        Ok(Rewrite::Done)
    };
    match rewrite() {
        Ok(rewrite) => Ok(rewrite),
        Err(OpenFailure::Sqlite(e)) if is_busy(&e) => Ok(Rewrite::InUse),
        Err(OpenFailure::Sqlite(e)) => Err(explain(path, &e)),
        Err(OpenFailure::Known(e)) => Err(e),
    }
}

/// Opens the database at `path`, after creating or upgrading it if necessary.
pub(crate) fn open(path: &Path, options: &SqliteOptions) -> Result<OpenedDatabase, OpenError> {
    let open = || when_unlocked(path, options, || try_open(path, options));
    let opened = open()?;
    if !options.upgrade
        || opened.0.layout() == Layout::Shared
        || can_shrink(opened.0.file()).map_err(|e| explain(path, &e))?
    {
        return Ok(opened);
    }
    drop(opened);
    let shown = path.display();
    match make_shrinkable(path, REWRITE_BYTES_MAX) {
        Ok(Rewrite::NotNeeded) => {}
        Ok(Rewrite::Done) => {
            tracing::info!(path = %shown, "rewrote the SQLite database so that it can shrink");
        }
        reason => tracing::info!(
            path = %shown,
            ?reason,
            "the SQLite database reuses free space but cannot shrink; to change that, run \
             `meshwork migrate` once while all nodes are stopped",
        ),
    }
    open()
}

/// Marks the file at `path` as shared with an application, unless it is a store already.
pub(crate) fn share(path: &Path, options: &SqliteOptions) -> Result<(), OpenError> {
    let is_store = |file: &Connection| -> rusqlite::Result<bool> {
        Ok(application_id(file)? == APPLICATION_ID || is_marked_shared(file)?)
    };
    when_unlocked(path, options, || {
        let _ = create_private(path);
        let mut file = Connection::open_with_flags(path, FLAGS)?;
        install_busy_handler(&mut file, options.busy_wait)?;
        if is_store(&file)? || version_by_tables(&file, Layout::Own)?.is_some() {
            return Ok(());
        }
        if used_bytes(&file)? == 0 {
            file.execute_batch("PRAGMA auto_vacuum = INCREMENTAL")?;
        }
        let transaction = file.transaction_with_behavior(TransactionBehavior::Immediate)?;
        if !is_store(&transaction)? {
            // Try the migrations first, so that a file in which they fail is not marked as shared.
            transaction.execute_batch("SAVEPOINT trial; PRAGMA legacy_alter_table = ON")?;
            let mut scripts = MIGRATIONS.iter().copied().flatten();
            scripts.try_for_each(|script| transaction.execute_batch(&prefixed(script)))?;
            transaction.execute_batch("ROLLBACK TO trial")?;
            transaction.execute_batch(MARK_SHARED)?;
        }
        Ok(transaction.commit()?)
    })
}

fn when_unlocked<T>(
    path: &Path,
    options: &SqliteOptions,
    attempt: impl Fn() -> Result<T, OpenFailure>,
) -> Result<T, OpenError> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(OpenFailure::Sqlite(e)) if is_busy(&e) => {
                // Some operations, such as switching to WAL, take a lock without calling the busy
                // handler.
                if started.elapsed() >= options.busy_wait {
                    return Err(OpenError::Locked {
                        path: path.to_owned(),
                        waited: options.busy_wait,
                    });
                }
                thread::sleep(BUSY_BACKOFF);
            }
            Err(OpenFailure::Sqlite(e)) => return Err(explain(path, &e)),
            Err(OpenFailure::Known(e)) => return Err(e),
            Ok(opened) => return Ok(opened),
        }
    }
}

enum OpenFailure {
    Sqlite(rusqlite::Error),
    Known(OpenError),
}

impl From<rusqlite::Error> for OpenFailure {
    fn from(e: rusqlite::Error) -> Self {
        Self::Sqlite(e)
    }
}

fn try_open(path: &Path, options: &SqliteOptions) -> Result<OpenedDatabase, OpenFailure> {
    // If this fails, SQLite finds no file, and `explain` reports the cause.
    let _ = create_private(path);
    let mut connection = Connection::open_with_flags(path, FLAGS)?;
    install_busy_handler(&mut connection, options.busy_wait)?;
    let (layout, found) = check(path, &connection)?;
    let is_new = (layout, found) == (Layout::Own, 0);
    if !options.upgrade && is_incomplete(&connection, layout, found)? {
        return Err(OpenFailure::Known(OpenError::Incomplete { path: path.to_owned(), found }));
    }
    if connection.is_readonly(rusqlite::MAIN_DB)? {
        return Err(OpenFailure::Known(OpenError::PermissionDenied(path.to_owned())));
    }

    // This applies only to a new database. Each commit of a single job writes three or four pages
    // to store a few hundred bytes, so halving the page size halves the log. It makes no difference
    // for large batches.
    connection.execute_batch("PRAGMA page_size = 2048")?;
    if is_new {
        // This takes effect only before the first page is written, so it must precede the switch to
        // WAL.
        connection.execute_batch("PRAGMA auto_vacuum = INCREMENTAL")?;
    }
    let mode: String = connection.query_row("PRAGMA journal_mode = WAL", [], |row| row.get(0))?;
    if mode != "wal" {
        let reason = format!(
            "its filesystem does not support a write-ahead log (the journal mode is {mode})"
        );
        return Err(OpenFailure::Known(OpenError::Failed { path: path.to_owned(), reason }));
    }
    let synchronous = match options.durability {
        Durability::Full => "FULL",
        Durability::Normal => "NORMAL",
    };
    // A long reader makes the log grow. The log is later truncated to slightly more than its normal
    // size under load.
    let page_bytes: i64 = connection.query_row("PRAGMA page_size", [], |row| row.get(0))?;
    let log_bytes_max = LOG_PAGES_MAX * page_bytes * 5 / 4;
    // An 8 MB cache holds the hot pages for a million queued jobs: the newest pages, the next due
    // pages, and the inner pages of each index. A larger cache is slower, because SQLite scans its
    // whole page table after a commit that split a page out of order. With 64 MB, that took a tenth
    // of the total time.
    connection.execute_batch(&format!(
        "PRAGMA synchronous = {synchronous};
         PRAGMA cache_size = -8192;
         PRAGMA wal_autocheckpoint = {LOG_PAGES_MAX};
         PRAGMA journal_size_limit = {log_bytes_max};
         PRAGMA temp_store = MEMORY;
         PRAGMA foreign_keys = OFF;
         PRAGMA trusted_schema = OFF;"
    ))?;
    // On macOS, a plain fsync leaves the data in the drive's cache. Other systems ignore this.
    connection.execute_batch("PRAGMA fullfsync = ON")?;
    // Without this, SQLite replans a statement on every bind if a parameter could affect the use of
    // a partial index.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
    let layout = migrate(path, &mut connection, options)?;
    let log = open_log(path).map_err(|e| {
        let reason = format!("its write-ahead log (-wal) cannot be opened: {e}");
        OpenFailure::Known(OpenError::Failed { path: path.to_owned(), reason })
    })?;
    let location = DatabaseFiles::new(path, &log, layout).map_err(|e| {
        let reason = format!("its file metadata cannot be read: {e}");
        OpenFailure::Known(OpenError::Failed { path: path.to_owned(), reason })
    })?;
    let flag = if files::HAS_MANDATORY_LOCKS { open_flag(path) } else { Ok(log) };
    let flag = flag.map_err(|e| {
        let reason = format!("its lock file (-turn) cannot be opened: {e}");
        OpenFailure::Known(OpenError::Failed { path: path.to_owned(), reason })
    })?;
    let write_lock = WriteLock::new(&mut connection, flag, options.busy_wait)?;
    Ok((
        crate::store::sqlite::connection::Connection::new(connection, layout),
        write_lock,
        location,
    ))
}

/// Creates an empty file with mode 0600, unless the file exists. A file created by SQLite would be
/// readable by all users. SQLite gives the `-wal` and `-shm` files the same mode as the database.
fn create_private(path: &Path) -> io::Result<()> {
    // Closing a descriptor drops all of the process's POSIX locks on that file. Every store takes
    // this mutex before opening its file, so no store can lock the new file before this descriptor
    // is closed.
    static CREATING: Mutex<()> = Mutex::new(());
    let _creating = CREATING.lock().unwrap_or_else(PoisonError::into_inner);
    // SQLite does not treat `:memory:` as a file name.
    if path == Path::new(":memory:") || path.try_exists()? {
        return Ok(());
    }
    // `create_new` would reject a symlink whose target does not exist yet.
    files::private_file().write(true).create(true).truncate(false).open(path).map(drop)
}

/// Opens the write-ahead log, which exists after the first transaction in WAL mode.
fn open_log(path: &Path) -> io::Result<File> {
    // SQLite also resolves symlinks before it derives the log's name.
    File::open(log_of(&path.canonicalize()?))
}

/// Opens an empty file for [`WriteLock`] to lock, on systems where locking the log would make SQLite's
/// writes fail.
pub(crate) fn open_flag(path: &Path) -> io::Result<File> {
    let path = beside(&path.canonicalize()?, "-turn");
    files::private_file().write(true).create(true).truncate(false).open(path)
}

/// Checks that the file is either empty or a meshwork database with a known schema version. Returns
/// the file's layout and schema version. The version is 0 if the file has none of the store's
/// tables yet.
fn check(path: &Path, connection: &Connection) -> Result<(Layout, u32), OpenFailure> {
    // Read from one snapshot, because another process may be creating the tables.
    connection.execute_batch("SAVEPOINT look")?;
    let version = check_snapshot(path, connection)?;
    connection.execute_batch("RELEASE look")?;
    Ok(version)
}

fn application_id(connection: &Connection) -> rusqlite::Result<i32> {
    connection.query_row("PRAGMA application_id", [], |row| row.get(0))
}

fn is_incomplete(connection: &Connection, layout: Layout, version: u32) -> rusqlite::Result<bool> {
    let lacks_mark = layout == Layout::Own && application_id(connection)? != APPLICATION_ID;
    Ok(version > 0 && (lacks_mark || lacks_rows(connection, layout, version)?))
}

fn check_snapshot(path: &Path, connection: &Connection) -> Result<(Layout, u32), OpenFailure> {
    let application = application_id(connection)?;
    let is_own = application == APPLICATION_ID;
    let is_shared = !is_own && is_marked_shared(connection)?;
    let layout = if is_shared { Layout::Shared } else { Layout::Own };
    let found = match layout.version(connection) {
        Err(rusqlite::Error::QueryReturnedNoRows) => {
            version_by_tables(connection, layout)?.unwrap_or(0)
        }
        found => found?,
    };
    let known = MIGRATIONS.len() as u32;
    if is_own && found == 0 {
        let reason = "it is marked as a meshwork store, but its version is 0, so it is damaged or \
             another program wrote to it; restore it from a backup";
        let (path, reason) = (path.to_owned(), reason.to_owned());
        return Err(OpenFailure::Known(OpenError::Failed { path, reason }));
    }
    if is_own || is_shared {
        if found > known {
            return Err(OpenFailure::Known(OpenError::Newer {
                path: path.to_owned(),
                found,
                known,
            }));
        }
        return Ok((layout, found));
    }
    let things: i64 =
        connection.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get(0))?;
    if things > 0
        && (application, found) == (0, 0)
        && let Some(version) = version_by_tables(connection, layout)?
    {
        return Ok((layout, version));
    }
    if things > 0 || application != 0 || found != 0 {
        return Err(OpenFailure::Known(OpenError::NotMeshwork(path.to_owned())));
    }
    Ok((layout, 0))
}

fn migrate(
    path: &Path,
    connection: &mut Connection,
    options: &SqliteOptions,
) -> Result<Layout, OpenFailure> {
    let ((layout, found), known) = (check(path, connection)?, MIGRATIONS.len() as u32);
    if found == known && !is_incomplete(connection, layout, found)? {
        return Ok(layout);
    }
    if !options.upgrade {
        return Err(OpenFailure::Known(OpenError::Older { path: path.to_owned(), found, known }));
    }
    let expired = ExpiredLeases::read(connection, layout, found, &options.clock)?;
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    // Check again under the lock, because another process may have migrated the file.
    let (layout, version) = check(path, &transaction)?;
    if version == 0 {
        tracing::info!(path = %path.display(), "creating a new SQLite database");
    } else if version < known {
        let nodes = expired.holders(&transaction, layout)?;
        if !nodes.is_empty() {
            let path = path.to_owned();
            return Err(OpenFailure::Known(OpenError::InUse { path, found: version, nodes }));
        }
    }
    let is_repair = is_incomplete(&transaction, layout, version)?;
    let mut migrations = MIGRATIONS[version as usize..].iter().copied().flatten();
    match layout {
        Layout::Own => {
            migrations.try_for_each(|migration| transaction.execute_batch(migration))?;
            transaction.pragma_update(None, "application_id", APPLICATION_ID)?;
            transaction.pragma_update(None, "user_version", known)?;
        }
        Layout::Shared => {
            // Without this pragma, renaming a table fails if any of the application's views is
            // invalid.
            transaction.pragma_update(None, "legacy_alter_table", true)?;
            migrations.try_for_each(|migration| transaction.execute_batch(&prefixed(migration)))?;
            transaction.execute("DELETE FROM meshwork_schema", [])?;
            transaction.execute("INSERT INTO meshwork_schema VALUES (?1)", [known])?;
        }
    }
    transaction.execute_batch(&layout.adapt(FIRST_ROWS))?;
    transaction.commit()?;
    if is_repair {
        tracing::warn!(
            path = %path.display(),
            runbook = "docs/runbook/stores.md#incomplete-copy",
            "repaired an incomplete copy of the store",
        );
    }
    Ok(layout)
}

pub(crate) fn is_busy(e: &rusqlite::Error) -> bool {
    matches!(
        e.sqlite_error_code(),
        Some(
            ErrorCode::DatabaseBusy
                | ErrorCode::DatabaseLocked
                | ErrorCode::FileLockingProtocolFailed
        )
    )
}

/// Returns SQLite's error message without the statement's text.
fn short(e: &rusqlite::Error) -> String {
    match e {
        rusqlite::Error::SqlInputError { msg, .. } => msg.clone(),
        e => e.to_string(),
    }
}

/// Converts SQLite's terse error into an [`OpenError`] that explains what is wrong with `path`.
pub(crate) fn explain(path: &Path, e: &rusqlite::Error) -> OpenError {
    let owned = path.to_owned();
    if path.is_dir() {
        return OpenError::Folder(owned);
    }
    if path.metadata().is_ok_and(|file| !file.is_file()) {
        let reason = "it is not a regular file; name a file, such as jobs.db".to_owned();
        return OpenError::Failed { path: owned, reason };
    }
    match e.sqlite_error_code() {
        Some(ErrorCode::NotADatabase) => return OpenError::NotSqlite(owned),
        Some(ErrorCode::ReadOnly | ErrorCode::PermissionDenied) => {
            return OpenError::PermissionDenied(owned);
        }
        _ => {}
    }
    if e.sqlite_error_code() != Some(ErrorCode::CannotOpen) {
        return OpenError::Failed { path: owned, reason: short(e) };
    }
    let folder = match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    // SQLite does not report why it could not open a file. If the file is missing, trying to create
    // it yields the OS error. An existing file must be opened only through SQLite, because closing
    // it would drop the locks of this process's other connections.
    let denied = if path.exists() {
        io::ErrorKind::PermissionDenied.into()
    } else if !folder.exists() {
        return OpenError::NoFolder { path: owned, folder: folder.to_owned() };
    } else {
        match create_private(path) {
            Err(e) => e,
            // Creating the file succeeded after all. Keep it, because another process may have
            // opened it.
            Ok(()) => return OpenError::Failed { path: owned, reason: e.to_string() },
        }
    };
    match denied.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            OpenError::PermissionDenied(owned)
        }
        _ => OpenError::Failed { path: owned, reason: denied.to_string() },
    }
}
