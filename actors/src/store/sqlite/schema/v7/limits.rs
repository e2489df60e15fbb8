//! The tables and indexes of mesh-wide limits.

/// Part of schema version 7. Changing a limit rule increments the change counter in `store.queues`.
pub(super) const SCHEMA: &str = "
CREATE TABLE limits (
    scope INTEGER NOT NULL,
    pattern TEXT NOT NULL,
    concurrency INTEGER,
    rate INTEGER,
    per_ms INTEGER,
    burst INTEGER,
    is_default INTEGER NOT NULL,
    PRIMARY KEY (scope, pattern)
) STRICT, WITHOUT ROWID;
-- The token buckets that are not full, by the monotonic clock.
CREATE TABLE limit_buckets (
    scope INTEGER NOT NULL,
    name TEXT NOT NULL,
    full_at_us INTEGER NOT NULL,
    interval_us INTEGER NOT NULL,
    PRIMARY KEY (scope, name)
) STRICT, WITHOUT ROWID;
CREATE INDEX filling ON limit_buckets (full_at_us);
-- A job that waits for its limit key is parked: it is scheduled or failed, and `due_by` is -7. That is the
-- monotonic clock less 8, which has the same three low bits and matches no search for due or waiting jobs.
ALTER TABLE job_states ADD COLUMN limit_key TEXT;
CREATE INDEX parked ON job_states (handler, limit_key, priority DESC, due_ms)
    WHERE due_by = -7 AND state IN (0, 5);
-- When claims have to look at the parked jobs of a key.
CREATE TABLE limit_wakes (
    limit_key TEXT NOT NULL,
    handler INTEGER NOT NULL,
    at_ms INTEGER NOT NULL,
    PRIMARY KEY (limit_key, handler)
) STRICT, WITHOUT ROWID;
CREATE INDEX waking ON limit_wakes (handler, at_ms);
";
