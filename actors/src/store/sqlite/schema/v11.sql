-- Schema version 11. `current.sql` describes the resulting tables.
--
-- Drop and rename no table or column: SQLite would check and rewrite the application's views and triggers, and fail on one that
-- it cannot compile.
--
-- Only `CREATE INDEX` reads the succeeded jobs. SQLite builds even a partial index from the whole table.

ALTER TABLE job_states ADD COLUMN failing_ms INTEGER;
ALTER TABLE jobs ADD COLUMN first_arguments TEXT;
ALTER TABLE job_states ADD COLUMN named_by BLOB;
ALTER TABLE job_states ADD COLUMN named_run INTEGER;
ALTER TABLE job_states ADD COLUMN postponement INTEGER;
-- Earlier versions kept this in the text of the error.
UPDATE job_states INDEXED BY later SET postponement = CASE
    WHEN state = 5 AND serial_key IS NOT NULL AND error GLOB 'the state of `*` cannot be read, so its messages wait for a node that can*' THEN 6
    WHEN NOT EXISTS (SELECT 1 FROM meshwork_steps WHERE job = job_states.seq) THEN NULL
    WHEN state = 5 THEN iif(error GLOB 'the step `*` failed (attempt *', 5, NULL)
    WHEN error GLOB 'sleeping in the step `*' THEN 1
    WHEN error GLOB 'waiting for the signal `*' THEN 2
    WHEN error GLOB 'waiting for the children of `*' THEN 3
    ELSE 4
END WHERE state IN (0, 5) AND error IS NOT NULL;
CREATE INDEX meshwork_resuming ON job_states (handler, priority DESC, tenant, due_ms)
    WHERE postponement <= 4 AND error IS NULL AND (state = 1 OR state = 0 AND due_by = -7);
ALTER TABLE handler_defaults ADD COLUMN has_failure_handler INTEGER NOT NULL DEFAULT 0;
CREATE INDEX meshwork_failed_keys ON job_states (unique_of, tenant, unique_key) WHERE unique_key IS NOT NULL AND state IN (6, 7);
DROP INDEX meshwork_dead_leaders;
CREATE INDEX meshwork_failed_leaders ON job_states (debounce_key) WHERE burst IS NOT NULL AND state IN (6, 7) AND replaced_by IS NULL;
ALTER TABLE job_states ADD COLUMN has_key INTEGER;
-- These indexes have all jobs that can run again.
UPDATE job_states SET has_key = 1 WHERE seq IN (
    SELECT seq FROM job_states INDEXED BY due WHERE state = 1
    UNION ALL SELECT seq FROM job_states INDEXED BY later WHERE state IN (0, 5)
    UNION ALL SELECT seq FROM job_states INDEXED BY held WHERE state IN (2, 3)
    UNION ALL SELECT seq FROM job_states INDEXED BY set_aside WHERE state >= 5
) AND (SELECT j.key IS NOT NULL FROM jobs j WHERE j.seq = job_states.seq);
DROP INDEX due_of;
CREATE INDEX due_of ON job_states (handler, affinity, priority DESC, tenant, due_ms) WHERE state = 1 AND has_key = 1;
DROP INDEX parked;
CREATE INDEX parked ON job_states (handler, limit_key, priority DESC, tenant, due_ms) WHERE due_by = -7 AND state IN (0, 5);
CREATE INDEX meshwork_tenant_jobs ON jobs (tenant) WHERE tenant <> 'default';
CREATE INDEX meshwork_tenant_set_aside ON job_states (tenant) WHERE state >= 5 AND tenant <> 'default';
ALTER TABLE store ADD COLUMN weights_version INTEGER NOT NULL DEFAULT 0;
CREATE TABLE meshwork_tenant_weights (
    tenant TEXT NOT NULL PRIMARY KEY,
    weight INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
ALTER TABLE schedules ADD COLUMN name TEXT NOT NULL DEFAULT '';
ALTER TABLE schedules ADD COLUMN is_declared INTEGER NOT NULL DEFAULT 0;
ALTER TABLE schedules ADD COLUMN due_ms INTEGER;
ALTER TABLE schedules ADD COLUMN cursor_ms INTEGER;
ALTER TABLE schedules ADD COLUMN alert_ms INTEGER;
-- A key was the handler and the name. An added schedule becomes due, so that a node computes its times.
UPDATE schedules SET name = substr(key, instr(key, ' ') + 1), alert_ms = 0,
    is_declared = CASE WHEN json_valid(record) THEN record ->> '$.definition.source' IS NOT 'added' ELSE 0 END;
UPDATE schedules SET due_ms = iif(is_declared, NULL, 0), key = coalesce(CASE
    WHEN NOT json_valid(record) THEN NULL
    WHEN json_valid(record ->> '$.definition.job') THEN record ->> '$.definition.job' ->> '$.tenant'
END, 'default') || ' ' || name || ' ' || substr(key, 1, instr(key, ' ') - 1);
CREATE INDEX meshwork_schedule_names ON schedules (name, key);
CREATE INDEX meshwork_declared_schedules ON schedules (key) WHERE is_declared;
CREATE INDEX meshwork_due_schedules ON schedules (due_ms, key) WHERE due_ms IS NOT NULL;
CREATE INDEX meshwork_schedule_cursors ON schedules (cursor_ms, key) WHERE cursor_ms IS NOT NULL;
CREATE INDEX meshwork_schedule_alerts ON schedules (alert_ms, key) WHERE alert_ms IS NOT NULL;
CREATE TABLE meshwork_limit_pauses (
    scope INTEGER NOT NULL,
    name TEXT NOT NULL,
    end_ms INTEGER NOT NULL,
    PRIMARY KEY (scope, name)
) STRICT, WITHOUT ROWID;
CREATE INDEX meshwork_pause_ends ON meshwork_limit_pauses (end_ms);
ALTER TABLE job_states ADD COLUMN limit_costs TEXT;
ALTER TABLE limit_wakes ADD COLUMN saved_tokens INTEGER;
ALTER TABLE limit_wakes ADD COLUMN saved_until_ms INTEGER;
ALTER TABLE limit_wakes ADD COLUMN saved_priority INTEGER;
ALTER TABLE limit_wakes ADD COLUMN saved_since_ms INTEGER;
ALTER TABLE limit_wakes ADD COLUMN saved_seq INTEGER;
ALTER TABLE limit_wakes ADD COLUMN is_kept INTEGER;
DROP VIEW job;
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
    j.enqueued_ms, s.due_ms, s.finished_ms,
    j.id AS id_bytes
FROM jobs j
JOIN job_states s USING (seq)
JOIN nodes a ON a.seq = s.affinity
LEFT JOIN nodes o ON o.seq = s.owner;
