//! Removes the planner statistics that an application's `ANALYZE` or `PRAGMA optimize` gathers about
//! the store's tables in a shared file.
//!
//! A queue is usually almost empty when it is measured. With those figures, SQLite replaces even
//! lookups by primary key with scans, and keeps doing so when a backlog builds up.

use rusqlite::Connection;

/// Removes the statistics of the store's tables. Requires a write transaction.
pub(crate) fn remove_statistics(file: &Connection) -> rusqlite::Result<()> {
    let mut removed = 0;
    for table in ["sqlite_stat1", "sqlite_stat4"] {
        if file.prepare_cached("SELECT 1 FROM sqlite_schema WHERE name = ?1")?.exists([table])? {
            removed +=
                file.execute(&format!("DELETE FROM {table} WHERE tbl GLOB 'meshwork_*'"), [])?;
        }
    }
    if removed > 0 {
        // Bump the schema version, so that connections discard the statistics that they have
        // loaded.
        let version: i32 = file.pragma_query_value(None, "schema_version", |row| row.get(0))?;
        file.pragma_update(None, "schema_version", version.wrapping_add(1))?;
    }
    Ok(())
}
