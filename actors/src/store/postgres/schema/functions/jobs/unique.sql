-- Unique keys and ids in an application's transaction, at any isolation level.

-- Returns the job that has kept a new one from being inserted, by its id or its unique key. Returns null if the insert
-- should be tried again, because that job has expired or has finished since.
CREATE OR REPLACE FUNCTION meshwork.conflicting_job(job uuid, of_handler text, of_tenant text, key text)
RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
    clock record := meshwork.clock();
    holder record;
BEGIN
    IF EXISTS (SELECT FROM meshwork.state_of(job)) THEN
        RETURN job;
    END IF;
    SELECT s.id, meshwork.is_expired(s, clock.unix_ms, clock.steady_ms) INTO holder FROM ONLY meshwork.job_states s
    WHERE s.unique_of = of_handler AND s.tenant = of_tenant AND s.unique_key = key AND s.state IN ({UNFINISHED});
    IF holder.is_expired THEN
        -- A node reports the expiry, because an application's transaction must neither notify nor create a lane.
        INSERT INTO meshwork.unsettled (job, source)
        SELECT u.* FROM meshwork.cancel_expired(ARRAY[holder.id], clock.unix_ms, clock.steady_ms) c,
            LATERAL (SELECT unnest(c.followed), NULL UNION ALL SELECT unnest(c.expired), '{FAILURE_SUFFIX}') u;
        RETURN NULL;
    END IF;
    RETURN holder.id;
END $$;

-- Takes an id and a unique key until the transaction ends, and returns false if a job has one of them. The row is deleted
-- at once, but a unique index makes others wait for the transaction that has inserted it.
CREATE OR REPLACE FUNCTION meshwork.take_key(job uuid, of_handler text, of_tenant text, key text) RETURNS boolean
LANGUAGE plpgsql SET enable_tidscan = on AS $$
DECLARE
    place tid;
BEGIN
    INSERT INTO meshwork.job_states (id, stamp, due_ms, token, affinity, handler, priority, state, due_by, tenant, unique_of, unique_key)
    VALUES (coalesce(job, gen_random_uuid()), 0, 0, 0, {ANY_NODE}, 0, 0, {SCHEDULED}, {HIDDEN}, of_tenant, of_handler, key)
    ON CONFLICT DO NOTHING RETURNING ctid INTO place;
    DELETE FROM ONLY meshwork.job_states WHERE ctid = place;
    RETURN FOUND;
END $$;

-- Returns the job that has the id or the key, for a transaction with a fixed snapshot. An insert would fail there if a node
-- has changed that job since the snapshot, so it is tried in a subtransaction. That is always rolled back, because many
-- committed subtransactions slow down the whole server.
CREATE OR REPLACE FUNCTION meshwork.snapshot_conflict(job uuid, of_handler text, of_tenant text, key text)
RETURNS uuid LANGUAGE plpgsql AS $$
BEGIN
    -- A serializable transaction skips this shortcut, because its read would conflict with the inserts of others.
    IF current_setting('transaction_isolation') = 'repeatable read' THEN
        PERFORM FROM meshwork.job_states s WHERE s.id = job UNION ALL SELECT FROM ONLY meshwork.job_states s
        WHERE s.unique_of = of_handler AND s.tenant = of_tenant AND s.unique_key = key AND s.state IN ({UNFINISHED});
        IF NOT FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    BEGIN
        IF meshwork.take_key(job, of_handler, of_tenant, key) THEN
            RAISE SQLSTATE 'MW004';
        END IF;
    EXCEPTION
        WHEN SQLSTATE 'MW004' THEN RETURN NULL;
        WHEN serialization_failure THEN NULL;
    END;
    RETURN meshwork.conflicting_job(job, of_handler, of_tenant, key);
END $$;

CREATE OR REPLACE FUNCTION meshwork.has_fixed_snapshot() RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
$$;

-- Takes the unique keys of a batch in their sort order, so that two batches cannot deadlock. Returns, for each position,
-- the job that has the id or key already. The caller must treat that job as the holder even if it finishes meanwhile.
CREATE OR REPLACE FUNCTION meshwork.reserve_keys(ids uuid[], handlers text[], tenants text[], keys text[]) RETURNS uuid[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    holders uuid[] := array_fill(NULL::uuid, ARRAY[cardinality(keys)]);
    it record;
BEGIN
    FOR it IN
        SELECT * FROM unnest(ids, handlers, tenants, keys) WITH ORDINALITY u(id, handler, tenant, key, nth)
        -- `enqueue` explains what is wrong with the others.
        WHERE octet_length(u.handler || u.tenant || u.key) <= 2 * {NAME_BYTES_MAX} + {KEY_BYTES_MAX}
        ORDER BY u.handler COLLATE "C", u.tenant COLLATE "C", u.key COLLATE "C", u.nth
    LOOP
        IF meshwork.has_fixed_snapshot() THEN
            holders[it.nth] := meshwork.snapshot_conflict(it.id, it.handler, it.tenant, it.key);
        ELSIF it.id IS NOT NULL THEN
            -- `take_key` meets no success, which has left the index.
            holders[it.nth] := (SELECT s.id FROM meshwork.successes s WHERE s.id = it.id);
        END IF;
        FOR tries IN 1..9 LOOP
            EXIT WHEN holders[it.nth] IS NOT NULL OR meshwork.take_key(it.id, it.handler, it.tenant, it.key);
            holders[it.nth] := meshwork.conflicting_job(it.id, it.handler, it.tenant, it.key);
        END LOOP;
    END LOOP;
    RETURN holders;
END $$;

-- Fails unless the job that has the id is the same job (`JobIdentity::check_repeats`).
CREATE OR REPLACE FUNCTION meshwork.check_repeat(job uuid, of_tenant text, of_handler text, its_arguments text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    difference text := (
        SELECT CASE
            WHEN j.tenant <> of_tenant THEN 'another tenant'
            WHEN j.handler <> of_handler THEN 'another handler'
            WHEN first.arguments = its_arguments OR first.arguments IS NULL THEN NULL
            -- `jsonb` cannot hold a NUL.
            WHEN strpos(first.arguments || its_arguments, '\u0000') > 0 THEN 'other arguments'
            WHEN first.arguments::jsonb <> its_arguments::jsonb THEN 'other arguments'
        END
        FROM meshwork.jobs j, meshwork.state_of(job) s,
            LATERAL (SELECT CASE WHEN s.fresh_run > 1 THEN j.first_arguments ELSE j.arguments END) first(arguments)
        WHERE j.id = job
    );
BEGIN
    IF difference IS NOT NULL THEN
        RAISE unique_violation USING CONSTRAINT = 'chosen_id', COLUMN = difference,
            MESSAGE = format('the id %s belongs to a job with %s; give each job an id of its own', job, difference);
    END IF;
END $$;
