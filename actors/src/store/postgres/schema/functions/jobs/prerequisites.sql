-- Tracks the prerequisites of jobs. `settle.sql` explains the locks.
--
-- A *link* is a row of `prerequisites`. It is *noted* once its prerequisite is marked as `awaited`, which makes the
-- transaction that finishes the prerequisite settle it.

-- Notes the links from `jobs` at the positions `nths` to `others`. Returns the prerequisites that have finished
-- already, and the links whose prerequisite is missing or is not older than its dependant.
CREATE OR REPLACE FUNCTION meshwork.note_links(INOUT jobs uuid[], INOUT nths integer[], others uuid[], OUT finished uuid[])
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM meshwork.expand_receipts(others);
    WITH held AS MATERIALIZED (
        SELECT u.job, u.nth, s.id, s.state FROM unnest(jobs, nths, others) u(job, nth, other)
        CROSS JOIN LATERAL (
            SELECT s.id, s.state FROM meshwork.job_states s
            WHERE s.id = u.other AND s.seq < (SELECT m.seq FROM meshwork.job_states m WHERE m.id = u.job)
            FOR NO KEY UPDATE OF s SKIP LOCKED
        ) s
    ),
    noted AS (
        UPDATE meshwork.prerequisites p SET is_noted = true FROM held h
        WHERE p.job = ANY (ARRAY(SELECT job FROM held)) AND p.nth = ANY (ARRAY(SELECT nth FROM held))
            AND p.job = h.job AND p.nth = h.nth
    ),
    awaited AS (
        UPDATE meshwork.job_states SET awaited = true WHERE id = ANY (ARRAY(SELECT id FROM held)) AND NOT awaited
    )
    SELECT array_agg(DISTINCT h.id) INTO finished FROM held h WHERE h.state IN ({FINISHED});
    SELECT array_agg(u.job), array_agg(u.nth) INTO jobs, nths
        FROM unnest(jobs, nths, others) u(job, nth, other) WHERE NOT EXISTS (
            SELECT FROM meshwork.state_of(u.other) s
            WHERE s.seq < (SELECT m.seq FROM meshwork.job_states m WHERE m.id = u.job) OFFSET 0
        );
    -- These prerequisites had succeeded when they were named, and have been deleted since.
    UPDATE meshwork.prerequisites p SET is_noted = true FROM unnest(jobs, nths) u(job, nth)
        WHERE p.job = ANY (jobs) AND p.nth = ANY (nths) AND p.job = u.job AND p.nth = u.nth AND p.has_ended;
END $$;

-- Closes those of the links whose prerequisite has finished or is missing. A job without open links becomes due at its
-- own time or now, whichever is later. Returns the jobs that are cancelled because a prerequisite did not succeed.
CREATE OR REPLACE FUNCTION meshwork.close_links(jobs uuid[], nths integer[], OUT failed uuid[]) LANGUAGE plpgsql AS $$
DECLARE
    it record;
BEGIN
    failed := '{}';
    FOR it IN
        WITH free AS MATERIALIZED (
            SELECT u.job, u.nth, p.other, s.seq FROM unnest(jobs, nths) u(job, nth)
            CROSS JOIN LATERAL (
                SELECT p.other FROM meshwork.prerequisites p WHERE p.job = u.job AND p.nth = u.nth AND NOT p.has_ended OFFSET 0
            ) p
            CROSS JOIN LATERAL (SELECT s.seq FROM meshwork.job_states s WHERE s.id = u.job FOR NO KEY UPDATE SKIP LOCKED) s
        ),
        closed AS (
            UPDATE meshwork.prerequisites p SET is_noted = true, has_ended = true, other = e.id
            FROM free f LEFT JOIN LATERAL (
                SELECT s.id, s.state FROM meshwork.job_states s WHERE s.id = f.other AND s.seq < f.seq OFFSET 0
            ) e ON true
            WHERE p.job = ANY (ARRAY(SELECT job FROM free)) AND p.nth = ANY (ARRAY(SELECT nth FROM free))
                AND p.job = f.job AND p.nth = f.nth AND (e.id IS NULL OR e.state IN ({FINISHED}))
            RETURNING p.job, p.must_succeed AND e.state IS DISTINCT FROM {SUCCEEDED} AS fails
        ),
        ends AS (SELECT job, count(*) AS n, bool_or(fails) AS fails FROM closed GROUP BY job)
        UPDATE ONLY meshwork.job_states s SET
            waits_for = s.waits_for - e.n,
            state = CASE WHEN e.fails THEN {CANCELLED} ELSE {SCHEDULED} END,
            cause = CASE WHEN e.fails THEN {PREREQUISITE_FAILED} ELSE 0 END,
            finished_ms = CASE WHEN e.fails THEN c.unix_ms END,
            due_by = CASE WHEN s.waits_for > e.n THEN s.due_by
                WHEN s.due_ms > c.unix_ms THEN s.due_by - {BLOCKED} ELSE (s.due_by - {BLOCKED}) | {MONOTONIC_CLOCK} END,
            due_ms = CASE WHEN s.waits_for > e.n
                OR s.due_ms > CASE s.due_by & {CLOCK_BIT} WHEN {WALL_CLOCK} THEN c.unix_ms ELSE c.steady_ms END
                THEN s.due_ms ELSE c.steady_ms END
        FROM ends e CROSS JOIN meshwork.clock() c
        WHERE s.id = ANY (ARRAY(SELECT job FROM ends)) AND s.id = e.job AND s.state + 0 = {SCHEDULED} AND s.due_by >= {BLOCKED}
        RETURNING s.id, s.state, s.waits_for, s.priority, meshwork.has_family(s), (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.affinity) AS node
    LOOP
        IF it.state = {CANCELLED} THEN
            failed := failed || it.id;
            -- A flow that was retried can have children.
            IF it.has_family THEN
                PERFORM meshwork.settle_soon(ARRAY[it.id], NULL);
            END IF;
        ELSIF it.waits_for = 0 THEN
            PERFORM pg_notify('meshwork', format('%s %s 0', it.node, it.priority));
        END IF;
    END LOOP;
END $$;

-- Records what the jobs that were just inserted wait for, and returns those that have to be settled. `via` is the
-- position of a prerequisite that is in the same request.
CREATE OR REPLACE FUNCTION meshwork.relate_jobs(related jsonb, made bigint[], holders uuid[]) RETURNS uuid[]
LANGUAGE plpgsql AS $$
DECLARE
    unsettled uuid[];
BEGIN
    WITH u AS MATERIALIZED (
        SELECT * FROM jsonb_to_recordset(related)
            u(position bigint, id uuid, tenant text, serial_key text, after jsonb)
        WHERE (u.position IN (SELECT unnest(made))) IS TRUE
    ),
    waits AS (
        INSERT INTO meshwork.prerequisites (job, nth, other, must_succeed, is_noted)
        SELECT u.id, a.ordinality - 1, coalesce(holders[a.via], a.id), a.must_succeed,
            (a.via IN (SELECT unnest(made))) IS TRUE
        FROM u, ROWS FROM (jsonb_to_recordset(u.after) AS (id uuid, via integer, must_succeed boolean)) WITH ORDINALITY a
        RETURNING job, is_noted
    )
    SELECT ARRAY(
        -- The other jobs of a serial key are behind the first.
        (SELECT DISTINCT ON (tenant, serial_key) id FROM u WHERE serial_key IS NOT NULL
            ORDER BY tenant, serial_key, position)
        UNION SELECT job FROM waits WHERE NOT is_noted
    ) INTO unsettled;
    RETURN unsettled;
END $$;
