-- The changes of schema version 6.

-- These columns kept flows from the nodes and handlers of earlier releases.
ALTER TABLE meshwork.job_states DROP COLUMN needs_4, DROP COLUMN is_declared;
ALTER TABLE meshwork.nodes DROP COLUMN generation_of_4;

ALTER TABLE meshwork.job_states ADD COLUMN failing_ms bigint, ADD COLUMN named_by uuid, ADD COLUMN named_run integer,
    ADD COLUMN postponement smallint, ADD COLUMN limit_costs jsonb;
ALTER TABLE meshwork.limit_wakes ADD COLUMN saved_tokens bigint, ADD COLUMN saved_until_ms bigint, ADD COLUMN saved_for bigint[],
    ADD COLUMN kept_for uuid;
ALTER TABLE meshwork.jobs ADD COLUMN first_arguments text, ADD COLUMN answered_ms bigint, ADD COLUMN answered_by integer,
    ADD COLUMN answered_in_ms integer, ADD COLUMN answer text;
ALTER TABLE meshwork.handler_defaults ADD COLUMN has_failure_handler boolean NOT NULL DEFAULT false;

CREATE TABLE meshwork.provenance (written_by bigint NOT NULL);
ALTER TABLE meshwork.provenance REPLICA IDENTITY FULL;

ALTER TABLE meshwork.store ADD COLUMN weights_version bigint NOT NULL DEFAULT 0;
CREATE TABLE meshwork.tenant_weights (
    tenant text COLLATE "C" PRIMARY KEY,
    weight integer NOT NULL CHECK (weight BETWEEN 1 AND 1000)
);

CREATE TABLE meshwork.limit_pauses (
    scope integer NOT NULL,
    name text COLLATE "C" NOT NULL,
    end_ms bigint NOT NULL,
    PRIMARY KEY (scope, name)
);
CREATE INDEX pause_ends ON meshwork.limit_pauses (end_ms);

CREATE INDEX tenant_jobs ON meshwork.jobs (tenant, (seq + 0)) WHERE tenant <> 'default';
CREATE INDEX receipts_by_age ON meshwork.jobs (answered_ms) WHERE answered_ms IS NOT NULL;

ALTER TABLE meshwork.schedules ADD COLUMN name text COLLATE "C" NOT NULL DEFAULT '',
    ADD COLUMN is_declared boolean NOT NULL DEFAULT false, ADD COLUMN due_ms bigint, ADD COLUMN cursor_ms bigint,
    ADD COLUMN alert_ms bigint;
-- A key was the handler and the name. An added schedule becomes due, so that a node computes its times.
DO $$
DECLARE
    -- The JSON operators refuse the escapes of NUL and of lone surrogates. Group 1 keeps escaped backslashes.
    refused CONSTANT text := E'(\\\\\\\\)|\\\\u(?:0000|[dD][89a-fA-F]..)';
    it record;
    definition json;
    its_tenant text;
    its_name text;
    is_added boolean;
BEGIN
    FOR it IN SELECT s.key, s.record AS body FROM meshwork.schedules s LOOP
        definition := NULL;
        its_tenant := NULL;
        BEGIN
            definition := regexp_replace(it.body, refused, E'\\1', 'g')::json -> 'definition';
            its_tenant := regexp_replace(definition ->> 'job', refused, E'\\1', 'g')::json ->> 'tenant';
        EXCEPTION WHEN data_exception THEN
            -- An unreadable record is kept, in the default tenant.
        END;
        its_name := substr(it.key, strpos(it.key, ' ') + 1);
        is_added := coalesce(definition ->> 'source', 'added') = 'added';
        UPDATE meshwork.schedules s SET name = its_name, is_declared = NOT is_added, alert_ms = 0,
            due_ms = CASE WHEN is_added THEN 0 END,
            key = concat_ws(' ', coalesce(its_tenant, 'default'), its_name, split_part(it.key, ' ', 1))
        WHERE s.key = it.key;
    END LOOP;
END $$;
CREATE INDEX schedule_names ON meshwork.schedules (name, key);
CREATE INDEX declared_schedules ON meshwork.schedules (key) WHERE is_declared;
CREATE INDEX due_schedules ON meshwork.schedules (due_ms, key) WHERE due_ms IS NOT NULL;
CREATE INDEX schedule_cursors ON meshwork.schedules (cursor_ms, key) WHERE cursor_ms IS NOT NULL;
CREATE INDEX schedule_alerts ON meshwork.schedules (alert_ms, key) WHERE alert_ms IS NOT NULL;

-- The old `job_states` becomes `successes`, and the other jobs move to a new table. No statement reads a success.
DO $$
DECLARE
    dependant regprocedure;
    next_seq bigint := nextval(pg_get_serial_sequence('meshwork.job_states', 'seq'));
BEGIN
    -- These would keep the old table's row type.
    FOR dependant IN
        SELECT DISTINCT p.oid FROM pg_depend d JOIN pg_proc p ON p.oid = d.objid AND p.pronamespace = 'meshwork'::regnamespace
        WHERE d.classid = 'pg_proc'::regclass AND d.refclassid = 'pg_type'::regclass AND d.refobjid = 'meshwork.job_states'::regtype
    LOOP
        EXECUTE format('DROP FUNCTION %s', dependant);
    END LOOP;
    DROP TRIGGER IF EXISTS announce ON meshwork.job_states;
    DROP TRIGGER IF EXISTS forget_mail ON meshwork.job_states;
    DROP TRIGGER IF EXISTS keep_until_unwound ON meshwork.job_states;
    ALTER TABLE meshwork.job_states ALTER COLUMN seq DROP IDENTITY;
    ALTER TABLE meshwork.job_states RENAME TO successes;
    ALTER INDEX meshwork.job_states_pkey RENAME TO successes_pkey;
    ALTER INDEX meshwork.ended RENAME TO successes_by_age;

    CREATE TABLE meshwork.job_states (LIKE meshwork.successes INCLUDING DEFAULTS) WITH (
        fillfactor = 80, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_cost_delay = 1,
        vacuum_index_cleanup = true, vacuum_truncate = false, autovacuum_analyze_threshold = 500000
    );
    -- Each condition is that of a partial index.
    WITH queued AS (DELETE FROM meshwork.successes WHERE state = 1 RETURNING *) INSERT INTO meshwork.job_states SELECT * FROM queued;
    WITH held AS (DELETE FROM meshwork.successes WHERE state = 2 RETURNING *) INSERT INTO meshwork.job_states SELECT * FROM held;
    WITH later AS (DELETE FROM meshwork.successes WHERE state IN (0, 5) RETURNING *) INSERT INTO meshwork.job_states SELECT * FROM later;
    WITH set_aside AS (DELETE FROM meshwork.successes WHERE state >= 5 RETURNING *) INSERT INTO meshwork.job_states SELECT * FROM set_aside;
    ALTER TABLE meshwork.job_states ADD PRIMARY KEY (id), ALTER COLUMN seq ADD GENERATED ALWAYS AS IDENTITY;
    EXECUTE format('ALTER TABLE meshwork.job_states ALTER COLUMN seq RESTART WITH %s', next_seq);
END $$;

-- Earlier versions kept this in the text of the error.
UPDATE meshwork.job_states s SET postponement = CASE
    WHEN state = 5 AND serial_key IS NOT NULL AND error LIKE 'the state of `%` cannot be read, so its messages wait for a node that can%' THEN 6
    WHEN NOT EXISTS (SELECT FROM meshwork.steps w WHERE w.job = s.id) THEN NULL
    WHEN state = 5 THEN CASE WHEN error LIKE 'the step `%` failed (attempt %' THEN 5 END
    WHEN error LIKE 'sleeping in the step `%' THEN 1
    WHEN error LIKE 'waiting for the signal `%' THEN 2
    WHEN error LIKE 'waiting for the children of `%' THEN 3
    ELSE 4
END WHERE state IN (0, 5) AND error IS NOT NULL AND (has_steps OR serial_key IS NOT NULL);

DROP INDEX meshwork.due_of, meshwork.due, meshwork.later, meshwork.held, meshwork.cancelling, meshwork.expiring, meshwork.unique_keys,
    meshwork.serial_keys, meshwork.inheriting, meshwork.set_aside, meshwork.parked, meshwork.held_by_key;
ALTER TABLE meshwork.successes RESET (fillfactor);
ALTER TABLE meshwork.successes INHERIT meshwork.job_states;
ALTER TABLE meshwork.job_states ADD COLUMN claimed_in bigint;
ALTER TABLE ONLY meshwork.job_states ALTER COLUMN claimed_in SET DEFAULT pg_current_xact_id()::text::bigint;
UPDATE ONLY meshwork.job_states SET claimed_in = DEFAULT WHERE state = {CLAIMED};

CREATE INDEX due_of ON meshwork.job_states (handler, affinity, priority DESC, tenant, due_ms, seq) WHERE state = {QUEUED} AND has_key;
CREATE INDEX due ON meshwork.job_states ((handler + 0), priority DESC, tenant, due_ms, seq) WHERE state = {QUEUED};
CREATE INDEX later ON meshwork.job_states (handler, due_by, due_ms, seq) WHERE state IN ({SCHEDULED}, {FAILED});
CREATE INDEX held ON meshwork.job_states (claimed_in, owner) WHERE state = {CLAIMED};
CREATE INDEX cancelling ON meshwork.job_states (owner) WHERE state = {CLAIMED} AND cancelled;
CREATE INDEX expiring ON meshwork.job_states (expires_by, expires_ms)
    WHERE expires_ms IS NOT NULL AND state IN ({SCHEDULED}, {QUEUED}, {CLAIMED});
CREATE UNIQUE INDEX unique_keys ON meshwork.job_states (unique_of, tenant, unique_key) WHERE unique_key IS NOT NULL AND state IN ({UNFINISHED});
CREATE INDEX failed_keys ON meshwork.job_states (unique_of, tenant, unique_key) WHERE unique_key IS NOT NULL AND state IN ({DEAD}, {CANCELLED});
CREATE INDEX serial_keys ON meshwork.job_states (tenant, serial_key, (due_by & {BEHIND}), seq) WHERE serial_key IS NOT NULL AND state IN ({UNFINISHED});
CREATE INDEX inheriting ON meshwork.job_states (handler) WHERE inherits IS NOT NULL;
CREATE INDEX set_aside ON meshwork.job_states (seq) WHERE state >= {FAILED};
CREATE INDEX tenant_set_aside ON meshwork.job_states (tenant, (seq + 0)) WHERE state + 0 >= {FAILED} AND tenant <> 'default';
CREATE INDEX ended ON meshwork.job_states (state, finished_ms) WHERE finished_ms IS NOT NULL;
CREATE INDEX parked ON meshwork.job_states (limit_key, (handler + 0), priority DESC, tenant, due_ms, seq)
    WHERE limit_key IS NOT NULL AND due_by + 0 = {PARKED} AND state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED});
CREATE INDEX resuming ON meshwork.job_states ((handler::bigint), priority DESC, tenant, due_ms, seq)
    WHERE postponement <= {REPLAY} AND error IS NULL AND (state + 0 = {QUEUED} OR state + 0 = {SCHEDULED} AND due_by + 0 = {PARKED});
CREATE INDEX held_by_key ON meshwork.job_states ((CASE WHEN limit_costs IS NULL THEN limit_key ELSE '' END), claimed_in)
    WHERE limit_key IS NOT NULL AND state + 0 = {CLAIMED};

ALTER TABLE meshwork.limit_wakes ADD COLUMN added_in bigint NOT NULL DEFAULT pg_current_xact_id()::text::bigint;
DROP INDEX meshwork.wakes_of_keys, meshwork.wakes_to_check;
CREATE INDEX wakes_of_keys ON meshwork.limit_wakes (key, (CASE WHEN check_ms = 0 THEN added_in ELSE -1 END));
CREATE INDEX wakes_to_check ON meshwork.limit_wakes (lane, rules, check_ms, added_in);
CREATE INDEX wakes_by_span ON meshwork.limit_wakes (((CASE WHEN check_ms = 0 THEN added_in ELSE -1 END) + 0));
CREATE INDEX wakes_that_save ON meshwork.limit_wakes (saved_until_ms) WHERE saved_until_ms IS NOT NULL;
