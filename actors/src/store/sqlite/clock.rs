//! A monotonic clock shared by all processes that use one database.
//!
//! The clock's latest reading is stored in the database, so that the clock continues across
//! processes and reboots. Within one boot, all processes agree because they read the same system
//! uptime. Readings are numbered, which makes it possible to detect a file that was restored from
//! an older copy.

use std::cell::Cell;
use std::path::Path;

use meshwork_protocol::store::StoreTime;
use meshwork_protocol::store::clock::ClockReading;
use rusqlite::config::DbConfig;
use rusqlite::{ErrorCode, OpenFlags, OptionalExtension};

use super::columns::{number, unsigned};
use super::connection::Connection;
use super::layout::Layout;
use super::schema::MIGRATIONS;
use crate::runtime::process;
use crate::store::StoreClock;

/// How often a clock reading is stored in the database.
///
/// A wall-clock adjustment within this interval before a shutdown is mistaken for downtime.
/// Restoring a copy of the database that is younger than this may go unnoticed.
const CLOCK_RECORD_EVERY_MS: u64 = 10_000;

/// How often a process checks that the stored clock reading has not been replaced by an older one.
const CLOCK_CHECK_EVERY_MS: u64 = 1_000;

/// One connection's view of the store's clocks.
pub(super) struct MonotonicClock {
    source: StoreClock,
    run: Option<String>,
    /// The offset of the monotonic clock from the uptime.
    ahead_ms: Cell<u64>,
    /// The uptime at which the stored reading was last checked.
    checked_ms: Cell<Option<u64>>,
    seen: Cell<Option<Edition>>,
    is_restored: Cell<bool>,
    is_taken_over: Cell<bool>,
}

impl MonotonicClock {
    /// Creates a clock that continues from the reading in the database.
    pub(super) fn open(source: StoreClock, connection: &Connection) -> rusqlite::Result<Self> {
        // A simulated clock gets no clock id, because no other process shares its uptime.
        let run = process::uptime_clock_id().filter(|_| !source.is_simulated);
        let last = recorded(connection)?;
        let (uptime_ms, unix_ms) = (source.uptime_ms(), source.unix_ms());
        let now = ClockReading::next(last.as_ref(), run.clone(), uptime_ms, unix_ms);
        Ok(Self {
            ahead_ms: Cell::new(now.time.monotonic_ms.saturating_sub(uptime_ms)),
            source,
            run,
            checked_ms: Cell::default(),
            seen: Cell::default(),
            is_restored: Cell::default(),
            is_taken_over: Cell::default(),
        })
    }

    /// Returns the current time on both clocks.
    pub(super) fn now(&self) -> StoreTime {
        let monotonic_ms = self.source.uptime_ms().saturating_add(self.ahead_ms.get());
        StoreTime { unix_ms: self.source.unix_ms(), monotonic_ms }
    }

    pub(super) fn is_simulated(&self) -> bool {
        self.source.is_simulated
    }

    /// Returns whether the database was restored from a copy, which shows as an older `Edition`
    /// following a newer one.
    pub(super) fn is_restored(&self) -> bool {
        self.is_restored.get()
    }

    /// Returns whether a newer version of meshwork has migrated the tables.
    pub(super) fn is_taken_over(&self) -> bool {
        self.is_taken_over.get()
    }

    /// Periodically checks the stored reading and writes a new one. Requires a write transaction.
    ///
    /// If another process has stored a reading since boot, this clock continues from that reading.
    pub(super) fn record(&self, connection: &Connection) -> rusqlite::Result<()> {
        let uptime_ms = self.source.uptime_ms();
        let within = |then: u64, ms: u64| uptime_ms.saturating_sub(then) < ms;
        if self.checked_ms.get().is_some_and(|then| within(then, CLOCK_CHECK_EVERY_MS)) {
            return Ok(());
        }
        self.checked_ms.set(Some(uptime_ms));
        let version = connection.layout().version(connection.file())?;
        self.is_taken_over.set(version as usize > MIGRATIONS.len());
        let edition = Edition::of(connection)?;
        if !Edition::may_follow(edition, self.seen.replace(edition)) {
            self.is_restored.set(true);
            return Ok(());
        }
        let last = recorded(connection)?.filter(|last| {
            self.run.is_some() && last.boot_id == self.run && last.uptime_ms <= uptime_ms
        });
        if let Some(last) = last {
            self.ahead_ms.set(last.time.monotonic_ms.saturating_sub(last.uptime_ms));
            if within(last.uptime_ms, CLOCK_RECORD_EVERY_MS) {
                return Ok(());
            }
        }
        let StoreTime { unix_ms, monotonic_ms } = self.now();
        connection
            .prepare_cached(
                "UPDATE store SET run = ?1, uptime_ms = ?2, unix_ms = ?3, steady_ms = ?4,
                    readings = readings + 1",
            )?
            .execute((&self.run, number(uptime_ms), number(unix_ms), number(monotonic_ms)))?;
        Ok(())
    }
}

fn recorded(connection: &Connection) -> rusqlite::Result<Option<ClockReading>> {
    connection
        .prepare_cached(
            "SELECT run, uptime_ms, unix_ms, steady_ms FROM store WHERE steady_ms IS NOT NULL",
        )?
        .query_row([], |row| {
            let time = StoreTime { unix_ms: unsigned(row, 2)?, monotonic_ms: unsigned(row, 3)? };
            Ok(ClockReading { boot_id: row.get(0)?, uptime_ms: unsigned(row, 1)?, time })
        })
        .optional()
}

/// Identifies a version of a database file by its store id and its number of clock readings. For a
/// given store, that number never decreases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Edition {
    store: i64,
    readings: i64,
}

impl Edition {
    /// Reads the current edition, including changes in the write-ahead log.
    fn of(connection: &Connection) -> rusqlite::Result<Option<Self>> {
        connection
            .prepare_cached("SELECT id, readings FROM store")?
            .query_row([], |row| Ok(Self { store: row.get(0)?, readings: row.get(1)? }))
            .optional()
    }

    /// Reads the edition from the main database file, ignoring the write-ahead log.
    pub(super) fn in_file(path: &Path, layout: Layout) -> FileEdition {
        match Self::read_file(path, layout) {
            Ok(Some(edition)) => FileEdition::Edition(edition),
            Ok(None) => FileEdition::None,
            Err(e) if e.sqlite_error_code() == Some(ErrorCode::NotADatabase) => {
                FileEdition::Foreign
            }
            Err(_) => FileEdition::Unknown,
        }
    }

    fn read_file(path: &Path, layout: Layout) -> rusqlite::Result<Option<Self>> {
        // The file is opened through SQLite, which can close it without dropping the locks that
        // this process's other connections hold.
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY
            | OpenFlags::SQLITE_OPEN_URI
            | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let file = rusqlite::Connection::open_with_flags(uri_without_log(path), flags)?;
        // A checkpoint may write the page count before it has written all pages. SQLite reports
        // that as corruption unless the schema is writable.
        file.set_db_config(DbConfig::SQLITE_DBCONFIG_WRITABLE_SCHEMA, true)?;
        let table = if layout == Layout::Own { "store" } else { "meshwork_store" };
        let has_record = "SELECT count(*) FROM pragma_table_info(?1) WHERE name = 'readings'";
        if file.query_row(has_record, [table], |row| row.get::<_, i64>(0))? == 0 {
            return Ok(None);
        }
        Self::of(&Connection::new(file, layout))
    }

    /// Returns whether normal writes can take a file from edition `before` to edition `now`.
    pub(super) fn may_follow(now: Option<Self>, before: Option<Self>) -> bool {
        match (now, before) {
            (_, None) => true,
            (None, Some(_)) => false,
            (Some(now), Some(before)) => {
                now.store == before.store && now.readings >= before.readings
            }
        }
    }
}

/// The result of reading the edition from the main database file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileEdition {
    /// The file has this edition.
    Edition(Edition),
    /// The file has no edition, because it is empty or has never been checkpointed.
    None,
    /// The file is not a database.
    Foreign,
    /// The file could not be read. Another process may be writing to it.
    Unknown,
}

impl FileEdition {
    /// Ignores anomalies that an application's migration or `VACUUM` can cause in a shared file.
    /// Until a checkpoint completes, the store's row may be missing, or its page may belong to
    /// another table.
    pub(super) fn despite_moved_pages(self, before: Option<Edition>) -> Self {
        match (self, before) {
            (Self::None, _) => Self::Unknown,
            (Self::Edition(now), Some(before)) if now.store != before.store => Self::Unknown,
            _ => self,
        }
    }

    /// Returns the edition to remember, or `None` if normal writes cannot have taken the file from
    /// edition `before` to this state.
    pub(super) fn after(self, before: Option<Edition>) -> Option<Option<Edition>> {
        match self {
            Self::Unknown => Some(before),
            Self::Edition(now) => Edition::may_follow(Some(now), before).then_some(Some(now)),
            Self::None => before.is_none().then_some(None),
            Self::Foreign => None,
        }
    }
}

/// Returns a URI that opens the file as immutable, so that SQLite takes no lock and ignores the
/// write-ahead log.
fn uri_without_log(path: &Path) -> String {
    let mut uri = "file:".to_owned();
    for byte in path.as_os_str().as_encoded_bytes() {
        if byte.is_ascii_alphanumeric() || b"/._-".contains(byte) {
            uri.push(char::from(*byte));
        } else {
            uri.push_str(&format!("%{byte:02X}"));
        }
    }
    uri + "?immutable=1"
}
