-- The changes of schema version 4.

-- The serial keys that flows keep beyond their end, until their compensations have finished. The rows of this table and
-- the next two are not deleted with their jobs.
CREATE TABLE meshwork.holds (
    flow uuid PRIMARY KEY,
    tenant text COLLATE "C" NOT NULL,
    serial_key text COLLATE "C" NOT NULL
);
CREATE INDEX holds_by_key ON meshwork.holds (tenant, serial_key);

-- The unwinding of `flow` is not over until that of `job` is. `nth` is 0 for a descendant, and otherwise numbers the
-- flow's compensations in the order in which they run.
CREATE TABLE meshwork.undo_waits (
    flow uuid NOT NULL,
    job uuid NOT NULL,
    nth integer NOT NULL,
    PRIMARY KEY (flow, nth, job)
);
-- The expression keeps the planner from reading all of the primary key instead.
CREATE INDEX undo_waits_by_job ON meshwork.undo_waits (uuid_send(job));

-- The jobs that may pass a hold: compensations whose turn has come, and their descendants.
CREATE TABLE meshwork.undoers (
    job uuid PRIMARY KEY,
    tenant text COLLATE "C" NOT NULL,
    serial_key text COLLATE "C"
);
CREATE INDEX undoers_by_key ON meshwork.undoers (tenant, serial_key);

-- The compensations that have ever died. A row lives as long as its job, because a retry may die too.
CREATE TABLE meshwork.dead_undos (
    job uuid PRIMARY KEY
);

-- The output of jobs. Each row is a `Chunk` of `protocol/src/store/jobs/output.rs`.
CREATE TABLE meshwork.output (
    job uuid NOT NULL,
    next_offset bigint NOT NULL,
    bytes bigint NOT NULL,
    is_outline boolean NOT NULL,
    body text NOT NULL,
    PRIMARY KEY (job, next_offset)
);

-- The traffic between nodes that cannot reach each other.
CREATE TABLE meshwork.parcels (
    sender text COLLATE "C" NOT NULL,
    nth bigint NOT NULL,
    receiver text COLLATE "C" NOT NULL,
    at_ms bigint NOT NULL,
    payload bytea NOT NULL,
    PRIMARY KEY (sender, nth)
);

-- The jobs with the origin of actors' timers, and the times at which they were first due.
CREATE TABLE meshwork.timers (
    job uuid NOT NULL,
    due_ms bigint NOT NULL,
    due_by smallint NOT NULL,
    tenant text COLLATE "C" NOT NULL,
    key text COLLATE "C" NOT NULL,
    PRIMARY KEY (tenant, key, job)
) WITH (autovacuum_vacuum_scale_factor = 0.05);

-- Finds the timers in flight, and those that can be retried, without blocking anybody. A second pass has the locks, and
-- reads only the newest jobs. Its margin covers the inserts that have their numbers but are not committed yet.
DO $$ BEGIN
    PERFORM set_config('meshwork.indexed_seq', (coalesce(max(j.seq), 0) - 100000)::text, true) FROM meshwork.jobs j;
END $$;
INSERT INTO meshwork.timers (job, due_ms, due_by, tenant, key)
SELECT s.id, s.due_ms, s.due_by & {CLOCK_BIT}, j.tenant, j.key FROM meshwork.job_states s JOIN meshwork.jobs j ON j.id = s.id
WHERE (s.state = {SCHEDULED} OR s.state = {QUEUED} OR s.state = {CLAIMED} OR s.state >= {FAILED}) AND s.has_key AND j.origin = '{TIMER}'
    -- Earlier versions have no timers, and their upgrade holds the locks already.
    AND (SELECT version FROM meshwork.store) = 3;

-- Gives the flows in flight their holds, and has the compensated ones settled again, which marks and cancels their
-- descendants. The first pass blocks nobody. The second one has the locks, and reads only what has changed since.
DO $$
DECLARE
    from_ms bigint := 0;
    retried uuid[];
BEGIN
    SET LOCAL enable_seqscan = off;
    SET LOCAL jit = off;
    retried := ARRAY(
        SELECT m.child FROM meshwork.mail m WHERE m.child IS NOT NULL AND m.ready_ms IS NOT NULL
            AND (SELECT s.state IN ({UNFINISHED}) FROM meshwork.job_states s WHERE s.id = m.child)
    );
    FOR pass IN 1..2 LOOP
        IF pass = 2 THEN
            from_ms := date_part('epoch', now() - interval '1 min') * 1000;
            PERFORM meshwork.migration_lock();
        END IF;
        WITH flows AS MATERIALIZED (
            SELECT f.*, s.* FROM (
                SELECT m.job, bool_or(m.source LIKE 'undo %' AND m.ready_ms IS NULL) AS owes,
                    bool_or(m.source LIKE 'undo %' AND m.ready_ms IS NOT NULL) AS is_compensated
                FROM meshwork.mail m WHERE m.source NOT LIKE 'signal %' AND coalesce(m.ready_ms, m.at_ms) >= from_ms GROUP BY m.job
            ) f CROSS JOIN LATERAL (SELECT s.state, s.due_by, s.tenant, s.serial_key FROM meshwork.job_states s WHERE s.id = f.job OFFSET 0) s
        ),
        held AS (
            INSERT INTO meshwork.holds (flow, tenant, serial_key) SELECT f.job, f.tenant, f.serial_key FROM flows f
            WHERE f.serial_key IS NOT NULL AND f.due_by & {BEHIND} = 0 AND (f.state IN ({UNFINISHED}) OR f.owes) ON CONFLICT DO NOTHING
        )
        INSERT INTO meshwork.unsettled (job) SELECT f.job FROM flows f WHERE f.is_compensated AND EXISTS (
            SELECT FROM meshwork.mail m WHERE m.job = f.job AND CASE WHEN m.source NOT LIKE 'undo %' THEN m.is_attached
                ELSE (SELECT s.state IN ({UNFINISHED}) FROM meshwork.job_states s WHERE s.id = m.id::uuid) END OFFSET 0
        );
    END LOOP;
    -- The next outcome of a retried child replaces its first.
    UPDATE meshwork.mail m SET ready_ms = NULL, payload = NULL WHERE m.child = ANY (retried) AND m.child IS NOT NULL
        AND (SELECT s.state IN ({UNFINISHED}) FROM meshwork.job_states s WHERE s.id = m.child);
    -- These flows have ended between the passes.
    INSERT INTO meshwork.unsettled (job) SELECT h.flow FROM meshwork.holds h
    WHERE (SELECT s.state IN ({UNFINISHED}) AND s.due_by & {BEHIND} = 0 FROM meshwork.job_states s WHERE s.id = h.flow) IS NOT TRUE;
    SET LOCAL enable_seqscan = DEFAULT;
END $$;
DROP INDEX meshwork.ties_by_time;

INSERT INTO meshwork.timers (job, due_ms, due_by, tenant, key)
SELECT j.id, s.due_ms, s.due_by & {CLOCK_BIT}, j.tenant, j.key FROM meshwork.jobs j
CROSS JOIN LATERAL (SELECT s.due_ms, s.due_by FROM meshwork.job_states s WHERE s.id = j.id AND s.state <> {SUCCEEDED} OFFSET 0) s
WHERE j.seq > current_setting('meshwork.indexed_seq')::bigint AND j.origin = '{TIMER}' AND j.key IS NOT NULL ON CONFLICT DO NOTHING;

-- Large states, such as the charts, leave dead rows in the TOAST table with every write, so vacuums begin early. Most
-- rows are idle, so pages reserve no space: a busy row that moves leaves room for its neighbours' updates.
ALTER TABLE meshwork.states SET (
    fillfactor = 100, autovacuum_vacuum_threshold = 5, autovacuum_vacuum_scale_factor = 0.05,
    toast.autovacuum_vacuum_threshold = 10, toast.autovacuum_vacuum_scale_factor = 0.05
);

-- Every turn writes its whole state, and the default compression of a large one takes longer than the rest of the turn.
DO $$ BEGIN
    IF EXISTS (SELECT FROM pg_settings WHERE name = 'default_toast_compression' AND 'lz4' = ANY (enumvals)) THEN
        EXECUTE 'ALTER TABLE meshwork.states ALTER COLUMN record SET COMPRESSION lz4';
        -- A signal is compressed twice on its way to the handler.
        EXECUTE 'ALTER TABLE meshwork.mail ALTER COLUMN payload SET COMPRESSION lz4';
        EXECUTE 'ALTER TABLE meshwork.steps ALTER COLUMN result SET COMPRESSION lz4';
        EXECUTE 'ALTER TABLE meshwork.output ALTER COLUMN body SET COMPRESSION lz4';
    ELSE
        ALTER TABLE meshwork.states ALTER COLUMN record SET STORAGE EXTERNAL;
    END IF;
END $$;

-- The flags are null or true.
ALTER TABLE meshwork.job_states
    -- The numbers of `StoredFlow`. Null means 1, 1 and 0.
    ADD COLUMN run integer,
    ADD COLUMN fresh_run integer,
    ADD COLUMN version bigint,
    -- An ancestor has been compensated or rewound, so the job can never be retried.
    ADD COLUMN undone boolean,
    -- The job may have a row in `undoers` or `undo_waits`.
    ADD COLUMN undoes boolean,
    -- The token with which the job had ended when its family was last unwound.
    ADD COLUMN unwound_token bigint,
    -- The job may have a step with `is_quiet`.
    ADD COLUMN has_quiet_waits boolean,
    -- The job's mailbox was at least half full when `check_signal` last counted it.
    ADD COLUMN is_crowded boolean,
    -- The job has rows in `output`. It then has `has_steps` too.
    ADD COLUMN has_output boolean,
    -- Nodes of version 3 would misread the job's steps.
    ADD COLUMN needs_4 boolean;

-- Whether an open wait is quiet, as `protocol/src/store/flows/resume.rs` defines it.
ALTER TABLE meshwork.steps ADD COLUMN is_quiet boolean;
-- For operators: how long a step's work ran, when a wait was answered, and whether a step registered a compensation.
ALTER TABLE meshwork.steps ADD COLUMN ran_ms bigint, ADD COLUMN answered_ms bigint, ADD COLUMN has_undo boolean;

-- The last generation that a process of version 4 or later has registered.
ALTER TABLE meshwork.nodes ADD COLUMN generation_of_4 bigint;
-- The lease term of that generation.
ALTER TABLE meshwork.nodes ADD COLUMN term_ms bigint;

-- The `seq` of the step that has received a signal. Null if that happened before this migration.
ALTER TABLE meshwork.mail ADD COLUMN read_by bigint;

-- If set, all that remains to do is to tell the job that this source may be ready.
ALTER TABLE meshwork.unsettled ADD COLUMN source text COLLATE "C";
-- The `seq` of a signal of that source which has yet to be checked for repeats.
ALTER TABLE meshwork.unsettled ADD COLUMN unchecked bigint;

-- The last renewal of a lease that has ended. An index on `renewed_ms` itself would get an entry for every renewal.
-- Only recent departures are ever looked up.
ALTER TABLE meshwork.nodes ADD COLUMN departed_ms bigint;
UPDATE meshwork.nodes SET departed_ms = renewed_ms WHERE reaped AND renewed_ms > date_part('epoch', now() - interval '1 hour') * 1000;
CREATE INDEX departed_nodes ON meshwork.nodes (departed_ms) WHERE departed_ms IS NOT NULL;
CREATE INDEX live_nodes ON meshwork.nodes (id) WHERE NOT reaped;
