//! The tables of the inbox, through which applications enqueue jobs in their own transactions.

/// `meshwork_inbox` is a public interface, and has the same name in every file. Applications write
/// to it with their own version of SQLite, so the default of `inserted_ms` uses only functions that
/// old versions have.
pub(super) const SCHEMA: &str = "
CREATE TABLE meshwork_inbox (
    seq INTEGER PRIMARY KEY,
    job TEXT NOT NULL,
    inserted_ms INTEGER NOT NULL DEFAULT (CAST(round((julianday('now') - 2440587.5) * 86400000) AS INTEGER))
) STRICT;
-- Ids from the inbox that were not stored, because the job with the seq `holder` had their unique key.
CREATE TABLE inbox_duplicates (
    id BLOB PRIMARY KEY,
    holder INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
CREATE INDEX inbox_holders ON inbox_duplicates (holder);
";
