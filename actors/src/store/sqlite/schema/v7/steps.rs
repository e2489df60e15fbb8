//! The table of jobs' steps.

/// `job` is the `seq` of a job. A step has either a `result` or, if it is a sleep, a `wake_ms` on the
/// monotonic clock. The table's name has a prefix because an application may share the file.
pub(super) const SCHEMA: &str = "
ALTER TABLE job_states ADD COLUMN has_steps INTEGER NOT NULL DEFAULT 0;
CREATE TABLE meshwork_steps (
    seq INTEGER PRIMARY KEY,
    job INTEGER NOT NULL,
    name TEXT NOT NULL,
    attempt INTEGER NOT NULL,
    at_ms INTEGER NOT NULL,
    wake_ms INTEGER,
    result TEXT,
    UNIQUE (job, name)
) STRICT;
CREATE TRIGGER meshwork_prune_steps AFTER DELETE ON job_states WHEN old.has_steps BEGIN
    DELETE FROM meshwork_steps WHERE job = old.seq;
END;
";
