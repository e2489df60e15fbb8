//! The SQLite schema, as one migration per version.
//!
//! `jobs` holds a job's data, which changes only if its flow continues with new arguments.
//! `job_states` is narrow and holds the mutable state under the same `seq`. Operators and other
//! programs read the view `job`.
//!
//! The `state` column holds the number of a [`JobState`](meshwork_protocol::job::JobState). The
//! partial indexes use these numbers as literals, so a statement must do the same in order to use
//! them.

mod v7;

use self::v7::VERSION_7;

/// `PRAGMA application_id` of a meshwork database: "MESH".
pub(crate) const APPLICATION_ID: i32 = 0x4d45_5348;

/// The migrations, in order. The first takes an empty database to version 1. `PRAGMA user_version`
/// counts the migrations that have run.
pub(crate) const MIGRATIONS: [&[&str]; 11] = [
    &[VERSION_1],
    &[VERSION_2],
    &[VERSION_3],
    &[VERSION_4],
    &[VERSION_5],
    &[VERSION_6],
    VERSION_7,
    &[include_str!("v8.sql")],
    &[include_str!("v9.sql")],
    &[include_str!("v10.sql")],
    &[include_str!("v11.sql")],
];

const VERSION_1: &str = "
-- A node, by name, with the lease of its newest generation. A node that was only named, as an affinity,
-- has generation 0.
CREATE TABLE nodes (
    seq INTEGER PRIMARY KEY,
    id TEXT NOT NULL UNIQUE,
    generation INTEGER NOT NULL DEFAULT 0,
    renewals INTEGER NOT NULL DEFAULT 0,
    reaped INTEGER NOT NULL DEFAULT 1,
    gossip TEXT
) STRICT;

CREATE TABLE jobs (
    seq INTEGER PRIMARY KEY,
    id BLOB NOT NULL UNIQUE,
    handler TEXT NOT NULL,
    arguments TEXT NOT NULL,
    key TEXT,
    tenant TEXT NOT NULL,
    priority INTEGER NOT NULL,
    run_at_ms INTEGER NOT NULL,
    max_attempts INTEGER NOT NULL,
    pinned INTEGER NOT NULL,
    origin TEXT NOT NULL,
    enqueued_ms INTEGER NOT NULL
) STRICT;

-- `affinity` and `owner` are seqs of nodes. `owner` holds a claimed or running job, and stays on
-- record when it has brought the job to an end. `due_ms` is when the job became due, or will.
CREATE TABLE job_states (
    seq INTEGER PRIMARY KEY,
    state INTEGER NOT NULL,
    affinity INTEGER NOT NULL,
    priority INTEGER NOT NULL,
    due_ms INTEGER NOT NULL,
    owner INTEGER,
    token INTEGER NOT NULL,
    attempts INTEGER NOT NULL DEFAULT 0,
    crashes INTEGER NOT NULL DEFAULT 0,
    finished_ms INTEGER,
    error TEXT,
    result TEXT
) STRICT;

-- Queued. The affinity leads: as a filter over jobs of other nodes it would cost a claim a scan of
-- all of them.
CREATE INDEX due_of ON job_states (affinity, priority DESC, due_ms) WHERE state = 1;
CREATE INDEX due ON job_states (priority DESC, due_ms) WHERE state = 1;
-- Scheduled and failed: not among the due ones, where a claim would have to pass them by.
CREATE INDEX later ON job_states (due_ms) WHERE state IN (0, 5);
-- Claimed and running.
CREATE INDEX held ON job_states (owner) WHERE state IN (2, 3);

CREATE VIEW job AS
SELECT
    lower(
        substr(hex(j.id), 1, 8) || '-' || substr(hex(j.id), 9, 4) || '-' ||
        substr(hex(j.id), 13, 4) || '-' || substr(hex(j.id), 17, 4) || '-' ||
        substr(hex(j.id), 21, 12)
    ) AS id,
    CASE s.state
        WHEN 0 THEN 'scheduled' WHEN 1 THEN 'queued' WHEN 2 THEN 'claimed' WHEN 3 THEN 'running'
        WHEN 4 THEN 'succeeded' WHEN 5 THEN 'failed' WHEN 6 THEN 'dead' WHEN 7 THEN 'cancelled'
    END AS state,
    j.handler, j.arguments, s.result, s.error, j.key, j.tenant, j.priority,
    s.attempts, j.max_attempts, s.crashes,
    j.origin, a.id AS affinity, o.id AS owner, s.token, j.pinned,
    j.enqueued_ms, s.due_ms, s.finished_ms
FROM jobs j
JOIN job_states s USING (seq)
JOIN nodes a ON a.seq = s.affinity
LEFT JOIN nodes o ON o.seq = s.owner;
";

/// Adds a job's overrides of its handler's options, in milliseconds. Null means no override.
const VERSION_2: &str = "
ALTER TABLE jobs ADD COLUMN backoff_ms INTEGER;
ALTER TABLE jobs ADD COLUMN backoff_max_ms INTEGER;
ALTER TABLE jobs ADD COLUMN timeout_ms INTEGER;
";

/// Records each node's handlers, so that a claim takes only jobs that its node can run.
///
/// `handler_sets` has one row per handler of each set, keyed by the set's digest. `nodes.handlers`
/// is the digest of the node's set. The handler is the first column of each index, because a claim
/// would otherwise scan all jobs of other handlers.
const VERSION_3: &str = "
-- One row: which store this is, and whose.
CREATE TABLE store (
    id INTEGER NOT NULL,
    mesh TEXT
) STRICT;
INSERT INTO store (id) VALUES (random() & 9223372036854775807);
CREATE TABLE handlers (
    seq INTEGER PRIMARY KEY,
    name TEXT NOT NULL UNIQUE
) STRICT;
CREATE TABLE handler_sets (
    digest INTEGER NOT NULL,
    handler INTEGER NOT NULL,
    PRIMARY KEY (digest, handler)
) STRICT, WITHOUT ROWID;
ALTER TABLE nodes ADD COLUMN handlers INTEGER NOT NULL DEFAULT 0;
-- Handlers at once. A node of before has an open number: whatever it started counts as begun.
ALTER TABLE nodes ADD COLUMN slots INTEGER NOT NULL DEFAULT 4294967295;
-- Names its process.
ALTER TABLE nodes ADD COLUMN process TEXT;
-- As crashes, for leases that ran out.
ALTER TABLE job_states ADD COLUMN lapses INTEGER NOT NULL DEFAULT 0;
-- Orders the jobs that a node runs by their starts.
ALTER TABLE job_states ADD COLUMN started INTEGER NOT NULL DEFAULT 0;
ALTER TABLE job_states ADD COLUMN handler INTEGER NOT NULL DEFAULT 0;
DROP INDEX due_of;
DROP INDEX due;
DROP INDEX later;
INSERT INTO handlers (name) SELECT DISTINCT handler FROM jobs;
UPDATE job_states SET handler =
    (SELECT h.seq FROM jobs j JOIN handlers h ON h.name = j.handler WHERE j.seq = job_states.seq);
CREATE INDEX due_of ON job_states (handler, affinity, priority DESC, due_ms) WHERE state = 1;
CREATE INDEX due ON job_states (handler, priority DESC, due_ms) WHERE state = 1;
CREATE INDEX later ON job_states (handler, due_ms) WHERE state IN (0, 5);
";

/// Adds the store's monotonic clock, which changes to the system time do not affect.
///
/// `due_by` selects the clock of `due_ms`: 0 is the wall clock, for jobs scheduled at a fixed time,
/// and 1 is the monotonic clock. `store` keeps the latest reading, the boot id and uptime at that
/// reading, and the number of readings.
const VERSION_4: &str = "
ALTER TABLE jobs ADD COLUMN delay_ms INTEGER;
ALTER TABLE job_states ADD COLUMN due_by INTEGER NOT NULL DEFAULT 1;
UPDATE job_states SET due_by = 0 WHERE state = 0;
ALTER TABLE job_states ADD COLUMN tenant TEXT NOT NULL DEFAULT '';
UPDATE job_states SET tenant = (SELECT j.tenant FROM jobs j WHERE j.seq = job_states.seq)
    WHERE state IN (0, 1, 2, 3, 5);
DROP INDEX due_of;
DROP INDEX due;
DROP INDEX later;
CREATE INDEX due_of ON job_states (handler, affinity, priority DESC, tenant, due_ms) WHERE state = 1;
CREATE INDEX due ON job_states (handler, priority DESC, tenant, due_ms) WHERE state = 1;
CREATE INDEX later ON job_states (handler, due_by, due_ms) WHERE state IN (0, 5);
-- How the lease ends, where that is known beforehand.
ALTER TABLE nodes ADD COLUMN foretold INTEGER NOT NULL DEFAULT 0;
ALTER TABLE store ADD COLUMN run TEXT;
ALTER TABLE store ADD COLUMN uptime_ms INTEGER;
ALTER TABLE store ADD COLUMN unix_ms INTEGER;
ALTER TABLE store ADD COLUMN steady_ms INTEGER;
ALTER TABLE store ADD COLUMN readings INTEGER NOT NULL DEFAULT 0;
";

/// Supports operators' queries: the errors of a job's last attempts, an index of failed, dead and
/// cancelled jobs in insertion order, and an index of finished jobs by completion time.
///
/// A successful job updates only the last of these indexes, which takes 0.25 microseconds. With the
/// condition `state IN (4, 6, 7)` it took 2 microseconds, because SQLite builds a table each time
/// it evaluates a list of three or more values.
const VERSION_5: &str = "
CREATE TABLE attempt_errors (
    seq INTEGER NOT NULL,
    token INTEGER NOT NULL,
    attempt INTEGER NOT NULL,
    node INTEGER NOT NULL,
    at_ms INTEGER NOT NULL,
    error TEXT NOT NULL,
    PRIMARY KEY (seq, token)
) STRICT, WITHOUT ROWID;
CREATE INDEX set_aside ON job_states (seq, state) WHERE state >= 5;
CREATE INDEX ended ON job_states (state, finished_ms) WHERE finished_ms IS NOT NULL;
-- Of jobs that had ended before they had one.
UPDATE job_states SET tenant = (SELECT j.tenant FROM jobs j WHERE j.seq = job_states.seq)
    WHERE tenant = '';
";

/// Adds the options in a job's `Terms`, such as its expiry, queue and prerequisites. Also adds the
/// `cause` column, which distinguishes outcomes that share a state. It holds the number of a
/// [`Cause`](meshwork_protocol::job::FinalCause), or 0.
const VERSION_6: &str = "
ALTER TABLE jobs ADD COLUMN at_most_once INTEGER NOT NULL DEFAULT 0;
ALTER TABLE jobs ADD COLUMN expires_at_ms INTEGER;
ALTER TABLE jobs ADD COLUMN expires_after_ms INTEGER;
-- What its attempts are part of: a `traceparent`, then a space and a `tracestate` if there is one.
ALTER TABLE jobs ADD COLUMN trace TEXT;
ALTER TABLE job_states ADD COLUMN cause INTEGER NOT NULL DEFAULT 0;
-- When it expires; null once a handler has begun it and it waits again. `expires_by` is a clock, as `due_by` is.
ALTER TABLE job_states ADD COLUMN expires_ms INTEGER;
ALTER TABLE job_states ADD COLUMN expires_by INTEGER;
CREATE INDEX expiring ON job_states (expires_by, expires_ms)
    WHERE expires_ms IS NOT NULL AND started = 0 AND state IN (0, 1, 2);
-- Of a tenant, jobs with such a key run one after another. One that is behind has 2 more than a clock in
-- `due_by`, so nothing that looks for due jobs sees it, until the one ahead of it has ended, whatever ends it.
ALTER TABLE job_states ADD COLUMN serial_key TEXT;
CREATE INDEX serial_keys ON job_states (tenant, serial_key, due_by & 2)
    WHERE serial_key IS NOT NULL AND state IN (0, 1, 2, 3, 5);
CREATE INDEX behind ON job_states (due_by) WHERE state = 0 AND due_by >= 2;
-- How far its handler says that it is, such as `3/10 resizing`.
ALTER TABLE job_states ADD COLUMN progress TEXT;
-- What jobs wait for, in the order in which they name it: both are seqs of jobs. One that waits has 4 more in
-- `due_by`, until all of these have ended.
CREATE TABLE prerequisites (
    job INTEGER NOT NULL,
    nth INTEGER NOT NULL,
    awaited INTEGER NOT NULL,
    must_succeed INTEGER NOT NULL,
    has_ended INTEGER NOT NULL,
    PRIMARY KEY (job, nth)
) STRICT, WITHOUT ROWID;
CREATE INDEX awaited_by ON prerequisites (awaited, has_ended);
CREATE INDEX not_ended ON prerequisites (job) WHERE has_ended = 0;
-- Jobs that have ended, and for which more have waited than one transaction tells: a seq of a job each.
CREATE TABLE untold (
    seq INTEGER PRIMARY KEY
) STRICT;
-- Somebody has cancelled it while it ran.
ALTER TABLE job_states ADD COLUMN cancelled INTEGER NOT NULL DEFAULT 0;
-- Its node has crashed when it ran last: it is begun alone.
ALTER TABLE job_states ADD COLUMN suspect INTEGER NOT NULL DEFAULT 0;
CREATE INDEX cancelling ON job_states (owner) WHERE state = 3 AND cancelled = 1;
-- Of a handler and a tenant, one job that is not final has such a key at most. `unique_of` is the handler's row for
-- the default queue.
ALTER TABLE job_states ADD COLUMN unique_key TEXT;
ALTER TABLE job_states ADD COLUMN unique_of INTEGER;
CREATE UNIQUE INDEX unique_keys ON job_states (unique_of, tenant, unique_key)
    WHERE unique_key IS NOT NULL AND state IN (0, 1, 2, 3, 5);
-- A handler has a row for the default queue, and one for each other that had a job of it; `job_states` names the
-- one that is meant, and a set of handlers has all of them. So a claim passes by a queue that is paused as it does
-- handlers of others, whatever waits there.
ALTER TABLE jobs ADD COLUMN queue TEXT;
ALTER TABLE handlers RENAME TO handlers_without_queues;
CREATE TABLE handlers (
    seq INTEGER PRIMARY KEY,
    name TEXT NOT NULL,
    queue TEXT NOT NULL DEFAULT 'default',
    UNIQUE (name, queue)
) STRICT;
INSERT INTO handlers (seq, name) SELECT seq, name FROM handlers_without_queues;
DROP TABLE handlers_without_queues;
CREATE TABLE paused (
    queue TEXT PRIMARY KEY,
    since_ms INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
-- Grows whenever a queue is paused or resumed, or a set has a row more: processes remember the sets.
ALTER TABLE store ADD COLUMN queues INTEGER NOT NULL DEFAULT 0;
";
