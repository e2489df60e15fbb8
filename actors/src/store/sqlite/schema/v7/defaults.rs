//! The table of handlers' defaults.

pub(super) const SCHEMA: &str = "
-- What each lease has registered for a handler. `nth` orders the registrations, and `node` is a seq of `nodes`.
CREATE TABLE handler_defaults (
    handler TEXT NOT NULL,
    nth INTEGER NOT NULL,
    node INTEGER NOT NULL,
    generation INTEGER NOT NULL,
    queue TEXT NOT NULL,
    max_attempts INTEGER NOT NULL,
    PRIMARY KEY (handler, nth)
) STRICT, WITHOUT ROWID;
-- Set until a node first registers the job's handler: 1 if the job takes its queue, plus 2 if it takes its attempts.
ALTER TABLE job_states ADD COLUMN inherits INTEGER;
CREATE INDEX inheriting ON job_states (handler) WHERE inherits IS NOT NULL;
";
