-- The migration to version 8 of the schema.

-- A JSON object of strings.
ALTER TABLE jobs ADD COLUMN metadata TEXT;

-- An open wait has its sources, one per line, and the fencing token under which it was last polled.
ALTER TABLE meshwork_steps ADD COLUMN awaits TEXT;
ALTER TABLE meshwork_steps ADD COLUMN token INTEGER;

-- The entries of mailboxes. `job` and `child` are seqs of jobs, and `id` identifies the signal, child or compensation.
-- `ready_ms` is null until a child has finished or a compensation is enqueued. A job with entries has `has_steps` set.
CREATE TABLE meshwork_mail (
    seq INTEGER PRIMARY KEY,
    job INTEGER NOT NULL,
    source TEXT NOT NULL,
    id TEXT NOT NULL,
    child INTEGER,
    is_attached INTEGER NOT NULL DEFAULT 0,
    is_read INTEGER NOT NULL DEFAULT 0,
    at_ms INTEGER NOT NULL,
    ready_ms INTEGER,
    payload TEXT,
    -- Identifies a signal that was sent to a unique key, among all jobs.
    address TEXT
) STRICT;
CREATE INDEX meshwork_mailboxes ON meshwork_mail (job, source, is_read, ready_ms);
CREATE INDEX meshwork_open_mail ON meshwork_mail (child) WHERE ready_ms IS NULL;
CREATE INDEX meshwork_children ON meshwork_mail (child) WHERE is_attached;
CREATE INDEX meshwork_keyed_signals ON meshwork_mail (address) WHERE address IS NOT NULL;

DROP TRIGGER meshwork_prune_steps;
CREATE TRIGGER meshwork_prune_steps AFTER DELETE ON job_states WHEN old.has_steps BEGIN
    DELETE FROM meshwork_steps WHERE job = old.seq;
    DELETE FROM meshwork_mail WHERE job = old.seq;
END;

-- The states of durable actors and the holders of singletons. `record` is JSON, and `version` identifies its write.
CREATE TABLE meshwork_states (
    tenant TEXT NOT NULL,
    key TEXT NOT NULL,
    version INTEGER NOT NULL,
    record TEXT NOT NULL,
    PRIMARY KEY (tenant, key)
) STRICT;

-- When the latest attempt began, and how long it ran if it succeeded. A failed attempt has both with its error, and
-- its last events as a JSON array.
ALTER TABLE job_states ADD COLUMN started_ms INTEGER;
ALTER TABLE job_states ADD COLUMN ran_ms INTEGER;
ALTER TABLE attempt_errors ADD COLUMN started_ms INTEGER;
ALTER TABLE attempt_errors ADD COLUMN ran_ms INTEGER;
ALTER TABLE attempt_errors ADD COLUMN log TEXT;
