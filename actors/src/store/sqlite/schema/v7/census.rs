//! The table through which nodes share their count of the jobs.

/// Part of schema version 7.
pub(super) const SCHEMA: &str = "
-- One row. `record` is JSON, `version` identifies its write, and a node is counting until `claimed_until_ms`.
CREATE TABLE census (
    version INTEGER NOT NULL,
    claimed_until_ms INTEGER NOT NULL,
    record TEXT
) STRICT;
INSERT INTO census VALUES (0, 0, NULL);
";
