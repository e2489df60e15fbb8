//! Tracks the jobs whose prerequisites are not stored yet, and maps the ids of duplicates to the
//! jobs that hold their unique keys.
//!
//! Both collections can grow with the input, so they are kept in a temporary SQLite database.
//! SQLite keeps the database in a small cache, and creates a file only when the cache is full.

use rusqlite::{Connection, OptionalExtension, Result, Row};

use super::record::RecordLocation;
use crate::JobId;

const SCHEMA: &str = "
    PRAGMA journal_mode = OFF;
    CREATE TABLE holders (id BLOB PRIMARY KEY, holder BLOB NOT NULL) WITHOUT ROWID;
    CREATE TABLE held (position INTEGER PRIMARY KEY, line INTEGER NOT NULL, item INTEGER, json BLOB NOT NULL);
    CREATE TABLE missing (id BLOB, position INTEGER, PRIMARY KEY (id, position)) WITHOUT ROWID;
    CREATE INDEX missing_of ON missing (position);
    CREATE TABLE ready (position INTEGER PRIMARY KEY);
    BEGIN";
const MAKE_READY: &str = "
    INSERT INTO ready SELECT position FROM missing m WHERE id = ?1
    AND NOT EXISTS (SELECT 1 FROM missing other WHERE other.position = m.position AND other.id <> ?1)";
const POP_READY: &str =
    "DELETE FROM ready WHERE position = (SELECT min(position) FROM ready) RETURNING position";
const STILL_HELD: &str = "
    SELECT line, item, (SELECT min(id) FROM missing m WHERE m.position = held.position)
    FROM held ORDER BY position LIMIT ?1";

pub(super) struct ImportBacklog {
    db: Connection,
    // The number of records that are held back for missing prerequisites. This count and
    // `has_holders` avoid queries while the tables are empty, as they are in most imports.
    held: u64,
    has_holders: bool,
}

impl ImportBacklog {
    pub(super) fn new() -> Result<Self> {
        let db = Connection::open("")?;
        db.execute_batch(SCHEMA)?;
        Ok(Self { db, held: 0, has_holders: false })
    }

    /// Records that the job `id` was not stored because `holder` has its unique key. If `holder` is
    /// `None`, records that the job was stored under its own id.
    pub(super) fn set_holder(&mut self, id: JobId, holder: Option<JobId>) -> Result<()> {
        if let Some(holder) = holder {
            self.has_holders = true;
            let mut set =
                self.db.prepare_cached("INSERT OR REPLACE INTO holders VALUES (?1, ?2)")?;
            set.execute((id.as_bytes(), holder.as_bytes()))?;
        } else if self.has_holders {
            self.db
                .prepare_cached("DELETE FROM holders WHERE id = ?1")?
                .execute([id.as_bytes()])?;
        }
        Ok(())
    }

    /// Returns the job that holds the unique key if `id` was a duplicate, and otherwise `id`
    /// itself.
    pub(super) fn resolve(&self, id: JobId) -> Result<JobId> {
        if !self.has_holders {
            return Ok(id);
        }
        let mut find = self.db.prepare_cached("SELECT holder FROM holders WHERE id = ?1")?;
        let holder = find.query_row([id.as_bytes()], |row| row.get(0)).optional()?;
        Ok(holder.map_or(id, JobId::from_bytes))
    }

    /// Keeps a record until [`supply`](Self::supply) has been called for all `missing` jobs.
    pub(super) fn hold(
        &mut self,
        location: RecordLocation,
        json: &[u8],
        missing: &[JobId],
    ) -> Result<()> {
        let (position, line) = (location.position().cast_signed(), location.line.cast_signed());
        let mut hold = self.db.prepare_cached("INSERT INTO held VALUES (?1, ?2, ?3, ?4)")?;
        hold.execute((position, line, location.item.map(u64::cast_signed), json))?;
        let mut note = self.db.prepare_cached("INSERT OR IGNORE INTO missing VALUES (?1, ?2)")?;
        for id in missing {
            note.execute((id.as_bytes(), position))?;
        }
        self.held += 1;
        Ok(())
    }

    /// Records that the job `id` is no longer missing.
    pub(super) fn supply(&self, id: JobId) -> Result<()> {
        if self.held > 0 {
            self.db.prepare_cached(MAKE_READY)?.execute([id.as_bytes()])?;
            self.db
                .prepare_cached("DELETE FROM missing WHERE id = ?1")?
                .execute([id.as_bytes()])?;
        }
        Ok(())
    }

    /// Removes and returns the first held record whose prerequisites are all available.
    pub(super) fn pop_ready(&mut self) -> Result<Option<(RecordLocation, Vec<u8>)>> {
        if self.held == 0 {
            return Ok(None);
        }
        let mut pop = self.db.prepare_cached(POP_READY)?;
        let Some(position) = pop.query_row([], |row| row.get::<_, i64>(0)).optional()? else {
            return Ok(None);
        };
        self.held -= 1;
        self.db
            .prepare_cached("DELETE FROM held WHERE position = ?1 RETURNING line, item, json")?
            .query_row([position], |row| Ok(Some((location(row)?, row.get(2)?))))
    }

    /// Returns the number of records that are held.
    pub(super) fn held(&self) -> u64 {
        self.held
    }

    /// Calls `visit` for each held record up to the position `last`, in order.
    pub(super) fn each_held(&self, last: u64, mut visit: impl FnMut(RecordLocation)) -> Result<()> {
        self.db
            .prepare("SELECT line, item FROM held WHERE position <= ?1 ORDER BY position")?
            .query_map([last.cast_signed()], location)?
            .try_for_each(|location| location.map(&mut visit))
    }

    /// Returns the first `max` held records, each with one of its missing prerequisites. Requires
    /// that no held record is ready.
    pub(super) fn first_held(&self, max: u64) -> Result<Vec<(RecordLocation, JobId)>> {
        self.db
            .prepare_cached(STILL_HELD)?
            .query_map([max.cast_signed()], |row| {
                Ok((location(row)?, JobId::from_bytes(row.get(2)?)))
            })?
            .collect()
    }
}

fn location(row: &Row<'_>) -> Result<RecordLocation> {
    let (line, item): (i64, Option<i64>) = (row.get(0)?, row.get(1)?);
    Ok(RecordLocation { line: line.cast_unsigned(), item: item.map(i64::cast_unsigned) })
}
