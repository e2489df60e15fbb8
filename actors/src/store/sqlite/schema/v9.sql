-- The migration to version 9 of the schema. The states here are 0 scheduled, 1 queued, 3 running, 4 succeeded and
-- 7 cancelled. In `due_by`, 2 means behind in a serial key, and 4 blocked.

-- The run of a flow, the run that last began without steps, and its handler's version. Null means 1, 1 and 0.
ALTER TABLE job_states ADD COLUMN run INTEGER;
ALTER TABLE job_states ADD COLUMN fresh_run INTEGER;
ALTER TABLE job_states ADD COLUMN version INTEGER;
-- Set if an ancestor was compensated or has discarded the job, which can then never be retried.
ALTER TABLE job_states ADD COLUMN undone INTEGER;

-- For operators: how long a step's work ran, when a wait was answered, and whether a step registered a compensation.
ALTER TABLE meshwork_steps ADD COLUMN ran_ms INTEGER;
ALTER TABLE meshwork_steps ADD COLUMN answered_ms INTEGER;
ALTER TABLE meshwork_steps ADD COLUMN has_undo INTEGER;
-- The seq of the entry whose signal a wait has received.
ALTER TABLE meshwork_steps ADD COLUMN received INTEGER;
-- The name of the step that has deleted the wait which received this signal. The entry then has its payload again.
ALTER TABLE meshwork_mail ADD COLUMN kept_by TEXT;
CREATE INDEX meshwork_open_waits ON meshwork_steps (job, token) WHERE awaits IS NOT NULL;
-- Whether an open wait is quiet. From now on every step has a `token`, under which it was last changed.
ALTER TABLE meshwork_steps ADD COLUMN is_quiet INTEGER;
CREATE INDEX meshwork_quiet_waits ON meshwork_steps (job, awaits) WHERE is_quiet;
CREATE INDEX meshwork_changed_steps ON meshwork_steps (job, coalesce(token, 0));
CREATE INDEX meshwork_signal_ids ON meshwork_mail (job, id, source) WHERE source GLOB 'signal *';
CREATE INDEX meshwork_unread_signals ON meshwork_mail (job) WHERE source GLOB 'signal *' AND is_read = 0;

-- `child` is null once the child is deleted, because a new job can get its seq.
UPDATE meshwork_mail SET child = NULL WHERE child IS NOT NULL
    AND NOT EXISTS (SELECT 1 FROM jobs j WHERE j.seq = child AND hex(j.id) = upper(replace(meshwork_mail.id, '-', '')));
DROP INDEX meshwork_children;
CREATE INDEX meshwork_children ON meshwork_mail (child) WHERE child IS NOT NULL;

-- `protocol/src/store/flows/compensation.rs` describes these three tables. `flow` and `job` are ids, because the rows outlive
-- their jobs. `nth` is 0 for a descendant, and numbers the compensations from 1.
CREATE TABLE meshwork_holds (
    flow BLOB PRIMARY KEY,
    tenant TEXT NOT NULL,
    serial_key TEXT NOT NULL
) STRICT, WITHOUT ROWID;
CREATE INDEX meshwork_held_keys ON meshwork_holds (tenant, serial_key);
CREATE TABLE meshwork_undo_waits (
    flow BLOB NOT NULL,
    nth INTEGER NOT NULL,
    job BLOB NOT NULL,
    PRIMARY KEY (flow, nth, job)
) STRICT, WITHOUT ROWID;
CREATE INDEX meshwork_undo_awaited ON meshwork_undo_waits (job);
-- A mailbox has ids as text.
CREATE INDEX meshwork_undo_flows ON meshwork_undo_waits (hex(flow));
CREATE TABLE meshwork_undoers (
    seq INTEGER PRIMARY KEY,
    tenant TEXT NOT NULL,
    serial_key TEXT
) STRICT;
CREATE INDEX meshwork_undoer_keys ON meshwork_undoers (tenant, serial_key);

-- The compensations that have ever died. A row lives as long as its job, because a retry may die too.
CREATE TABLE meshwork_dead_undos (seq INTEGER PRIMARY KEY) STRICT;

-- The timers of each actor, with their original due times. `seq` is that of the job, and the row lives as long.
CREATE TABLE meshwork_timers (
    tenant TEXT NOT NULL,
    key TEXT NOT NULL,
    seq INTEGER NOT NULL,
    due_by INTEGER NOT NULL,
    due_ms INTEGER NOT NULL,
    PRIMARY KEY (tenant, key, seq)
) STRICT, WITHOUT ROWID;
INSERT INTO meshwork_timers (tenant, key, seq, due_by, due_ms)
SELECT j.tenant, j.key, s.seq, s.due_by & 1, s.due_ms FROM job_states s CROSS JOIN jobs j ON j.seq = s.seq
WHERE s.state <> 4 AND j.origin = '(timer)' AND j.key IS NOT NULL;

-- Messages to actors may be kept longer than other jobs. They have their own range among the finished jobs, so that
-- pruning does not have to step over them.
ALTER TABLE job_states ADD COLUMN is_message INTEGER NOT NULL DEFAULT 0;
DROP INDEX ended;
UPDATE job_states SET is_message = 1 WHERE serial_key IS NOT NULL
    AND EXISTS (SELECT 1 FROM jobs j WHERE j.seq = job_states.seq AND j.pinned AND j.key = serial_key);
CREATE INDEX ended ON job_states (state, is_message, finished_ms) WHERE finished_ms IS NOT NULL;

-- The condition names no states. SQLite would build a table of them for each write, which doubles its cost, and every
-- change of state would rewrite the entry.
DROP INDEX serial_keys;
CREATE INDEX serial_keys ON job_states (tenant, serial_key, due_by & 2)
    WHERE serial_key IS NOT NULL AND finished_ms IS NULL;

-- The term of the node's lease.
ALTER TABLE nodes ADD COLUMN term_ms INTEGER;
-- No regular request reads the nodes that left long ago.
CREATE INDEX meshwork_live_nodes ON nodes (id) WHERE reaped = 0;
CREATE INDEX meshwork_departed_nodes ON nodes (renewed_ms) WHERE reaped = 1;
CREATE INDEX meshwork_announcers ON nodes (generation) WHERE generation = 0;

-- The rest brings the flows in flight up to date.

-- Waits have received the signals of one name in order. Only a wait has a token, and its result begins with
-- `{"source":`. The payload is not parsed, because it may be nested more deeply than SQLite allows.
UPDATE meshwork_steps SET received = m.seq FROM (
    SELECT seq, job, source, row_number() OVER (PARTITION BY job, source ORDER BY seq) AS nth FROM (
        SELECT seq, job, substr(result, 11, instr(result, ',"values":[') - 11) AS source
        FROM meshwork_steps WHERE token IS NOT NULL AND result GLOB '{"source":"signal *'
    )
) w JOIN (
    SELECT seq, job, json_quote(source) AS source, row_number() OVER (PARTITION BY job, source ORDER BY seq) AS nth
    FROM meshwork_mail WHERE is_read
) m USING (job, source, nth) WHERE meshwork_steps.seq = w.seq;

-- A child that is being retried reports its next outcome.
UPDATE meshwork_mail SET ready_ms = NULL, payload = NULL WHERE ready_ms IS NOT NULL
    AND EXISTS (SELECT 1 FROM job_states s WHERE s.seq = child AND s.finished_ms IS NULL);

-- The attached descendants of compensated flows are undone. The next claim settles the jobs in `untold`.
CREATE TEMP TABLE meshwork_families AS WITH RECURSIVE family (root, member) AS (
    SELECT job, job FROM meshwork_mail WHERE source GLOB 'undo *' AND ready_ms IS NOT NULL
    UNION SELECT root, m.child FROM family CROSS JOIN meshwork_mail m ON m.job = member WHERE m.is_attached
) SELECT root, member FROM family WHERE member <> root;
UPDATE job_states SET undone = 1 WHERE state <> 4 AND seq IN (SELECT member FROM meshwork_families);
INSERT OR IGNORE INTO untold
SELECT seq FROM job_states WHERE finished_ms IS NULL AND state <> 3 AND seq IN (SELECT member FROM meshwork_families);
UPDATE job_states SET cancelled = 1, state = iif(state = 3, 3, 7), owner = iif(state = 3, owner, NULL),
    finished_ms = iif(state = 3, NULL, unixepoch() * 1000), error = iif(state = 0, NULL, error)
WHERE finished_ms IS NULL AND seq IN (SELECT member FROM meshwork_families);

-- Unfinished compensations line up behind the descendants that run or have compensations to finish.
-- Their ids are compared as text, because SQLite has `unhex` only from version 3.41 on.
CREATE TEMP TABLE meshwork_enqueued (id TEXT PRIMARY KEY, job INTEGER, seq INTEGER);
INSERT OR IGNORE INTO meshwork_enqueued
SELECT upper(replace(id, '-', '')), job, seq FROM meshwork_mail WHERE source GLOB 'undo *' AND ready_ms IS NOT NULL;
INSERT INTO meshwork_undo_waits (flow, nth, job)
SELECT f.id, row_number() OVER (PARTITION BY m.job ORDER BY m.seq DESC), c.id
FROM job_states s CROSS JOIN jobs c ON c.seq = s.seq CROSS JOIN meshwork_enqueued m ON m.id = hex(c.id)
CROSS JOIN jobs f ON f.seq = m.job WHERE s.finished_ms IS NULL;
DROP TABLE meshwork_enqueued;
INSERT INTO meshwork_undo_waits (flow, nth, job)
SELECT f.id, 0, d.id FROM meshwork_families CROSS JOIN jobs f ON f.seq = root CROSS JOIN jobs d ON d.seq = member
CROSS JOIN job_states s ON s.seq = member WHERE f.id IN (SELECT flow FROM meshwork_undo_waits) AND (
    s.finished_ms IS NULL OR d.id IN (SELECT flow FROM meshwork_undo_waits)
    OR EXISTS (SELECT 1 FROM meshwork_mail m WHERE m.job = member AND m.source GLOB 'undo *' AND m.ready_ms IS NULL)
);
DROP TABLE meshwork_families;
UPDATE job_states SET state = 0, due_by = (due_by & 3) | 4 WHERE state IN (0, 1) AND started_ms IS NULL AND seq IN (
    SELECT j.seq FROM meshwork_undo_waits w CROSS JOIN jobs j ON j.id = w.job
    WHERE EXISTS (SELECT 1 FROM meshwork_undo_waits e WHERE e.flow = w.flow AND e.nth < w.nth)
);
INSERT OR IGNORE INTO untold SELECT seq FROM jobs WHERE id IN (SELECT flow FROM meshwork_undo_waits);

-- Those flows hold their serial keys, and so do the unfinished ones that have children or compensations.
INSERT INTO meshwork_holds (flow, tenant, serial_key)
SELECT j.id, s.tenant, s.serial_key FROM job_states s CROSS JOIN jobs j ON j.seq = s.seq
WHERE s.seq IN (SELECT job FROM meshwork_mail WHERE source NOT GLOB 'signal *') AND s.serial_key IS NOT NULL
    AND (s.finished_ms IS NULL AND s.due_by < 2 OR j.id IN (SELECT flow FROM meshwork_undo_waits));

-- The output of jobs. Each row is a `Chunk` of `protocol/src/store/jobs/output.rs`. A job with `has_output` has `has_steps` too.
ALTER TABLE job_states ADD COLUMN has_output INTEGER;
CREATE TABLE meshwork_output (
    job INTEGER NOT NULL,
    next_offset INTEGER NOT NULL,
    bytes INTEGER NOT NULL,
    is_outline INTEGER NOT NULL,
    body TEXT NOT NULL,
    UNIQUE (job, next_offset)
) STRICT;
DROP TRIGGER meshwork_prune_steps;
CREATE TRIGGER meshwork_prune_steps AFTER DELETE ON job_states WHEN old.has_steps BEGIN
    DELETE FROM meshwork_steps WHERE job = old.seq;
    DELETE FROM meshwork_mail WHERE job = old.seq;
    DELETE FROM meshwork_output WHERE old.has_output AND job = old.seq;
END;

-- The traffic between nodes that cannot reach each other.
CREATE TABLE meshwork_parcels (
    sender TEXT NOT NULL,
    nth INTEGER NOT NULL,
    receiver TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    payload BLOB NOT NULL
) STRICT;
