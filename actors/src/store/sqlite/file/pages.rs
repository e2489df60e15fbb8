//! Reads how a database file uses its pages.

use rusqlite::Connection;

use crate::store::sqlite::bounds::SHRINK_PAGES;

/// A database keeps up to `1 / FREE_PART` of its pages free for reuse, so that a steady flow of new
/// and pruned jobs does not move pages.
const FREE_PART: i64 = 16;

/// The value of `PRAGMA auto_vacuum` for incremental vacuum.
const INCREMENTAL: i64 = 2;

fn pragma(connection: &Connection, name: &str) -> rusqlite::Result<i64> {
    connection.pragma_query_value(None, name, |row| row.get(0))
}

/// Returns whether the file has the page map that incremental vacuum needs.
pub(crate) fn can_shrink(connection: &Connection) -> rusqlite::Result<bool> {
    Ok(pragma(connection, "auto_vacuum")? == INCREMENTAL)
}

/// Returns the size of the pages that hold data.
pub(crate) fn used_bytes(connection: &Connection) -> rusqlite::Result<u64> {
    let used = pragma(connection, "page_count")? - pragma(connection, "freelist_count")?;
    Ok((used * pragma(connection, "page_size")?).unsigned_abs())
}

/// Returns whether more pages are free than are worth keeping for reuse.
pub(crate) fn has_spare_pages(connection: &Connection) -> rusqlite::Result<bool> {
    let kept = SHRINK_PAGES.max(pragma(connection, "page_count")? / FREE_PART);
    Ok(pragma(connection, "freelist_count")? > kept)
}
