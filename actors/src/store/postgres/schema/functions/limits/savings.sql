-- Keeps a key's saving for a job that waits at another key. `gates::savings` in `meshwork-protocol` is the specification.

-- Returns whether `of_tenant` is not alone in the highest priority that is parked at a key in some lane.
CREATE OR REPLACE FUNCTION meshwork.has_other_tenants(of_key text, of_tenant text) RETURNS boolean LANGUAGE plpgsql {INDEX_ORDER} AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM (SELECT DISTINCT ROW(w.key, w.lane)::meshwork.backlog AS b FROM meshwork.wakes_of(of_key COLLATE "C") w) l
        CROSS JOIN LATERAL (SELECT s.priority, s.tenant FROM meshwork.parked_jobs(l.b) s ORDER BY s.priority DESC, s.tenant LIMIT 1) f
        WHERE f.tenant <> of_tenant COLLATE "C"
            OR EXISTS (SELECT FROM meshwork.parked_jobs(l.b) s WHERE s.priority = f.priority AND s.tenant > f.tenant OFFSET 0)
    );
END $$;

-- Returns whether `next_key` is shared more widely than `of_key`, which has a rule, and no pause holds a job of `of_tenant` there.
CREATE OR REPLACE FUNCTION meshwork.may_keep(me meshwork.caller, of_key text, next_key text, of_tenant text) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    IF next_key IS NULL OR meshwork.width(of_key) = '{}'
        OR greatest(meshwork.pause_end(0, next_key), meshwork.pause_end(1, of_tenant)) > me.steady_ms
    THEN
        RETURN false;
    END IF;
    RETURN (meshwork.has_other_tenants(of_key, of_tenant), meshwork.width(of_key), of_key COLLATE "C")
        < (meshwork.has_other_tenants(next_key, of_tenant), meshwork.width(next_key), next_key COLLATE "C");
END $$;

-- Makes the key that has offered a job keep a saving for it, now that `next_key` has refused the job.
CREATE OR REPLACE FUNCTION meshwork.leave_key(me meshwork.caller, INOUT savings meshwork.saving[], of_job uuid, next_key text)
LANGUAGE plpgsql AS $$
DECLARE
    job record;
BEGIN
    SELECT s.limit_key AS key, s.handler AS lane, s.tenant, ARRAY[-s.priority::bigint, me.steady_ms, s.seq] AS place,
        least((s.limit_costs -> s.limit_key)::integer, g.burst) AS tokens INTO job
    FROM ONLY meshwork.job_states s, meshwork.gate_of(0, s.limit_key) g WHERE s.id = of_job;
    IF NOT FOUND OR EXISTS (SELECT FROM unnest(savings) v WHERE v.key = job.key AND v.lane = job.lane AND v.kept_for IS NOT NULL) THEN
        RETURN;
    ELSIF meshwork.may_keep(me, job.key, next_key, job.tenant) THEN
        savings := ARRAY(SELECT v FROM unnest(savings) v WHERE v.key <> job.key OR v.lane <> job.lane)
            || ROW(job.key, job.lane, job.tokens, me.steady_ms + 2 * {WAKE_FALLBACK_MS}, job.place, of_job)::meshwork.saving;
    END IF;
END $$;

-- Returns the savings that `backlogs` may still keep, renewed. An expired one is renewed too, because a node without a
-- free slot does not claim.
CREATE OR REPLACE FUNCTION meshwork.renew_kept(me meshwork.caller, backlogs meshwork.backlog[]) RETURNS meshwork.saving[]
LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(
        SELECT ROW(b.key, b.lane, w.saved_tokens, me.steady_ms + 2 * {WAKE_FALLBACK_MS}, w.saved_for, w.kept_for)::meshwork.saving
        FROM unnest(backlogs) b CROSS JOIN LATERAL (
            SELECT * FROM meshwork.wakes_of(b.key) w WHERE w.lane + 0 = b.lane AND w.kept_for IS NOT NULL ORDER BY w.seq + 0 DESC LIMIT 1
        ) w CROSS JOIN LATERAL (
            SELECT s.limit_key, s.tenant FROM ONLY meshwork.job_states s
            WHERE s.id = w.kept_for AND s.handler + 0 = b.lane AND s.due_by + 0 = {PARKED} AND s.state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED}) OFFSET 0
        ) s
        WHERE meshwork.may_keep(me, b.key, s.limit_key, s.tenant)
    );
END $$;
