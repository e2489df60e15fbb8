-- The timers of durable actors. `protocol/src/store/actors/turns/requests.rs` has the rules.
--
-- A row of `timers` lasts as long as its job, whose state decides whether it counts. So cancelling and retrying a timer,
-- or running it early, need no knowledge of the table.

-- Converts a due time to the steady clock. The planner inlines this function and the next.
CREATE OR REPLACE FUNCTION meshwork.steady_due(due_by smallint, due_ms bigint, unix_ms bigint, steady_ms bigint) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE due_by & {CLOCK_BIT} WHEN {WALL_CLOCK} THEN due_ms - unix_ms + steady_ms ELSE due_ms END
$$;

-- Returns the timers of an actor. One that `has_fired` is a message that a node of schema version 3 has appended.
CREATE OR REPLACE FUNCTION meshwork.timers_of(of_tenant text, of_key text, unix_ms bigint, steady_ms bigint)
RETURNS TABLE (id uuid, seq bigint, due_ms bigint, has_fired boolean, owner integer) LANGUAGE sql STABLE AS $$
    SELECT s.* FROM meshwork.timers t CROSS JOIN LATERAL (
        SELECT s.id, s.seq,
            least(meshwork.steady_due(t.due_by, t.due_ms, unix_ms, steady_ms), meshwork.steady_due(s.due_by, s.due_ms, unix_ms, steady_ms)),
            s.serial_key IS NOT NULL, s.owner
        FROM ONLY meshwork.job_states s WHERE s.id = t.job AND s.state + 0 IN ({UNFINISHED}) OFFSET 0
    ) s WHERE t.tenant = of_tenant AND t.key = of_key
$$;

-- Adds those of the new `jobs` that are timers to the table.
CREATE OR REPLACE FUNCTION meshwork.index_timers(jobs uuid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO meshwork.timers (tenant, key, job, due_by, due_ms)
    SELECT j.tenant, j.key, j.id, s.due_by & {CLOCK_BIT}, s.due_ms FROM meshwork.jobs j
    CROSS JOIN LATERAL (SELECT s.due_by, s.due_ms FROM ONLY meshwork.job_states s WHERE s.id = j.id OFFSET 0) s
    WHERE j.id = ANY (jobs) AND {IS_TIMER(j.origin)} AND j.key IS NOT NULL ON CONFLICT DO NOTHING;
END $$;

-- Schedules timers again that the caller has claimed. The table keeps their places in the order.
CREATE OR REPLACE FUNCTION meshwork.postpone_timers(me meshwork.caller, timers uuid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    WITH held AS MATERIALIZED (
        SELECT s.id, s.tenant, s.due_ms, (SELECT j.key FROM meshwork.jobs j WHERE j.id = s.id) FROM ONLY meshwork.job_states s
        WHERE s.id = ANY (timers) AND s.state + 0 = {CLAIMED} AND s.owner + 0 = me.node AND s.started IS NULL FOR NO KEY UPDATE SKIP LOCKED
    ),
    kept AS (
        UPDATE meshwork.timers t SET due_by = {MONOTONIC_CLOCK}, due_ms = h.due_ms FROM held h
        WHERE t.ctid = (SELECT o.ctid FROM meshwork.timers o WHERE o.tenant = h.tenant AND o.key = h.key COLLATE "C" AND o.job = h.id)
            AND h.due_ms < meshwork.steady_due(t.due_by, t.due_ms, me.unix_ms, me.steady_ms)
    )
    UPDATE ONLY meshwork.job_states s SET
        state = {SCHEDULED}, owner = NULL, token = s.token + 1, error = NULL, due_by = {MONOTONIC_CLOCK}, due_ms = me.steady_ms + {TIMER_RECHECK_MS}
    WHERE s.id = ANY (ARRAY(SELECT id FROM held));
END $$;

-- Deletes unfinished timers. Those that other jobs wait for are cancelled instead, and have to be settled.
CREATE OR REPLACE FUNCTION meshwork.delete_timers(me meshwork.caller, timers uuid[], OUT cancelled_jobs uuid[]) LANGUAGE plpgsql AS $$
DECLARE
    deleted uuid[];
    have_more_rows boolean;
BEGIN
    WITH old AS (
        DELETE FROM ONLY meshwork.job_states s WHERE s.id = ANY (timers) AND s.state + 0 IN ({UNFINISHED}) AND NOT (s.awaited AND EXISTS (
            SELECT FROM meshwork.prerequisites p
            WHERE p.other = s.id AND (SELECT w.state FROM ONLY meshwork.job_states w WHERE w.id = p.job) IN ({UNFINISHED}) OFFSET 0
        ))
        RETURNING s.id, s.awaited OR s.has_steps OR s.attempts > 0 OR s.error IS NOT NULL OR s.token > 1 AS has_more_rows
    )
    SELECT coalesce(array_agg(id), '{}'), bool_or(has_more_rows) INTO deleted, have_more_rows FROM old;
    DELETE FROM meshwork.jobs j WHERE j.id = ANY (deleted);
    IF have_more_rows THEN
        DELETE FROM meshwork.attempt_errors e WHERE e.job = ANY (deleted);
        DELETE FROM meshwork.steps w WHERE w.job = ANY (deleted);
        DELETE FROM meshwork.mail m WHERE m.job = ANY (deleted);
        DELETE FROM meshwork.output o WHERE o.job = ANY (deleted);
        UPDATE meshwork.prerequisites p SET other = NULL WHERE p.other = ANY (deleted);
    END IF;
    IF cardinality(deleted) < cardinality(timers) THEN
        WITH changed AS (
            UPDATE ONLY meshwork.job_states s SET {CANCEL(false, me.unix_ms)}
            WHERE s.id = ANY (timers) AND s.state + 0 IN ({UNFINISHED}) RETURNING s.id
        )
        SELECT array_agg(id) INTO cancelled_jobs FROM changed;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION meshwork.forget_timer() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    DELETE FROM meshwork.timers t WHERE t.tenant = OLD.tenant AND t.key = OLD.key COLLATE "C" AND t.job = OLD.id;
    RETURN NULL;
END $$;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'meshwork.jobs'::regclass AND tgname = 'forget_timer') THEN
        CREATE TRIGGER forget_timer AFTER DELETE ON meshwork.jobs
            FOR EACH ROW WHEN ({IS_TIMER(OLD.origin)}) EXECUTE FUNCTION meshwork.forget_timer();
    END IF;
END $$;
