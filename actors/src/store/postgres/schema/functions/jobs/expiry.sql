-- Expiry. A job that is past its expiry holds no unique key, so an insert that wants the key cancels the job.

CREATE OR REPLACE FUNCTION meshwork.is_expired(s meshwork.job_states, unix_ms bigint, steady_ms bigint) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$
    SELECT s.state + 0 IN ({SCHEDULED}, {QUEUED}, {CLAIMED}) AND s.started IS NULL
        AND s.expires_ms <= CASE s.expires_by WHEN {WALL_CLOCK} THEN unix_ms ELSE steady_ms END
$$;

-- Cancels those of the jobs that are past their expiry. `followed` has the ones that others may wait for or that lack a lane.
CREATE OR REPLACE FUNCTION meshwork.cancel_expired(jobs uuid[], unix_ms bigint, steady_ms bigint, OUT expired uuid[], OUT followed uuid[])
LANGUAGE plpgsql AS $$
BEGIN
    WITH changed AS (
        UPDATE ONLY meshwork.job_states s SET state = {CANCELLED}, cause = {EXPIRED}, owner = NULL, finished_ms = unix_ms
        WHERE s.id = ANY (jobs) AND meshwork.is_expired(s, unix_ms, steady_ms)
        RETURNING s.id, s.serial_key IS NOT NULL OR s.awaited OR s.handler = 0 AS is_followed
    )
    SELECT array_agg(id), array_agg(id) FILTER (WHERE is_followed) INTO expired, followed FROM changed;
END $$;

-- Like `cancel_expired`, and also reports the jobs to their failure handlers.
CREATE OR REPLACE FUNCTION meshwork.expire_jobs(jobs uuid[], unix_ms bigint, steady_ms bigint, OUT followed uuid[])
LANGUAGE plpgsql AS $$
BEGIN
    SELECT c.expired, c.followed INTO jobs, followed FROM meshwork.cancel_expired(jobs, unix_ms, steady_ms) c;
    IF jobs IS NOT NULL THEN
        PERFORM meshwork.report_deaths(jobs);
    END IF;
END $$;

-- Returns whether a job is past its expiry and locked. An application's open transaction may be taking its unique key,
-- so nodes skip the job instead of waiting. If that transaction rolls back, `tidy` cancels the job.
CREATE OR REPLACE FUNCTION meshwork.is_being_expired(job meshwork.job_states) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF (SELECT meshwork.is_expired(job, c.unix_ms, c.steady_ms) FROM meshwork.clock() c) THEN
        PERFORM FROM ONLY meshwork.job_states s WHERE s.id = job.id FOR NO KEY UPDATE SKIP LOCKED;
        RETURN NOT FOUND;
    END IF;
    RETURN false;
END $$;

-- Cancels the expired jobs that hold the unique keys of `new_jobs`. `stale` has the positions of the new jobs that
-- would be such a holder for a later one, and so have to be inserted as expired. `followed` has to be settled.
CREATE OR REPLACE FUNCTION meshwork.free_unique_keys(me meshwork.caller, new_jobs json, OUT stale bigint[], OUT followed uuid[])
LANGUAGE plpgsql AS $$
DECLARE
    holders uuid[];
BEGIN
    SELECT array_agg(h.id) FILTER (WHERE h.is_expired),
        array_agg(u.nth) FILTER (WHERE u.is_stale AND (h.id IS NULL OR h.is_expired)),
        array_agg(u.id) FILTER (WHERE u.is_stale)
    INTO holders, stale, followed FROM (
        SELECT u.id, u.handler, u.tenant, u.unique_key, u.ordinality AS nth, lead(u.id) OVER of_key IS NOT NULL
            AND bool_and((u.expires_at_ms <= me.unix_ms OR u.expires_after_ms = 0) IS TRUE) OVER of_key AS is_stale
        FROM ROWS FROM (json_to_recordset(new_jobs) AS (
            id uuid, handler text, tenant text, unique_key text, expires_at_ms bigint, expires_after_ms bigint, needs_lease boolean
        )) WITH ORDINALITY u
        WHERE u.unique_key IS NOT NULL AND (me.is_live OR u.needs_lease IS NULL)
            AND NOT EXISTS (SELECT FROM meshwork.jobs j WHERE j.id = u.id OFFSET 0)
        WINDOW of_key AS (PARTITION BY u.handler, u.tenant, u.unique_key ORDER BY u.ordinality)
    ) u LEFT JOIN LATERAL (
        SELECT s.id, meshwork.is_expired(s, me.unix_ms, me.steady_ms) FROM ONLY meshwork.job_states s
        WHERE s.unique_of = u.handler AND s.tenant = u.tenant AND s.unique_key = u.unique_key
            AND s.state IN ({UNFINISHED}) OFFSET 0
    ) h ON true;
    IF holders IS NOT NULL THEN
        followed := followed || meshwork.expire_jobs(holders, me.unix_ms, me.steady_ms);
    END IF;
END $$;
