//! The tables of schedules.

/// Part of schema version 7.
pub(super) const SCHEMA: &str = "
-- `version` identifies the write that produced the row, and `record` is JSON.
CREATE TABLE schedules (
    key TEXT PRIMARY KEY,
    version INTEGER NOT NULL,
    record TEXT NOT NULL
) STRICT;

-- One row, which nodes poll: the version of the last write that all of them have to notice.
CREATE TABLE schedule_edition (edition INTEGER NOT NULL) STRICT;
INSERT INTO schedule_edition VALUES (0);
";
