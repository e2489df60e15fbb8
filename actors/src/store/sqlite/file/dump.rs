//! Recognizes incomplete copies of a store. `sqlite3 .dump` omits the header's application id and
//! schema version. Other copies have the tables but not their rows.

use std::collections::HashSet;

use rusqlite::Connection;

use crate::store::sqlite::layout::Layout;
use crate::store::sqlite::schema::MIGRATIONS;

/// Restores the rows that the migrations have inserted.
pub(crate) const FIRST_ROWS: &str = "
    INSERT INTO store (id) SELECT random() & 9223372036854775807 WHERE NOT EXISTS (SELECT 1 FROM store);
    INSERT INTO census SELECT 0, 0, NULL WHERE NOT EXISTS (SELECT 1 FROM census);
    INSERT INTO schedule_edition SELECT 0 WHERE NOT EXISTS (SELECT 1 FROM schedule_edition);";

/// Returns `true` if the table `store` is empty, although this schema version requires a row in it.
pub(crate) fn lacks_rows(
    file: &Connection,
    layout: Layout,
    version: u32,
) -> rusqlite::Result<bool> {
    Ok(version >= 3 && !file.prepare(&layout.adapt("SELECT 1 FROM store"))?.exists([])?)
}

/// Returns the newest schema version whose tables, columns and indexes are all in `file`.
pub(crate) fn version_by_tables(
    file: &Connection,
    layout: Layout,
) -> rusqlite::Result<Option<u32>> {
    let found = parts(file)?;
    if found.is_empty() {
        return Ok(None);
    }
    let (blank, mut newest) = (Connection::open_in_memory()?, None);
    for (version, scripts) in (1..).zip(MIGRATIONS) {
        scripts.iter().try_for_each(|script| blank.execute_batch(&layout.adapt(script)))?;
        if parts(&blank)?.is_subset(&found) {
            newest = Some(version);
        }
    }
    Ok(newest)
}

/// Returns the names of the file's columns and indexes. Skips views and virtual tables, whose
/// columns may be unreadable without the application.
fn parts(file: &Connection) -> rusqlite::Result<HashSet<String>> {
    let sql = "
        SELECT s.name || ' ' || c.name FROM sqlite_schema s, pragma_table_info(s.name) c
        WHERE s.type = 'table' AND s.rootpage > 0
        UNION ALL SELECT name FROM sqlite_schema WHERE type = 'index' AND sql IS NOT NULL";
    file.prepare(sql)?.query_map([], |row| row.get(0))?.collect()
}
