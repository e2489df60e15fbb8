-- Saves a key's tokens and permits for a job that cannot start yet. `gates::savings` in `meshwork-protocol` is the specification.

-- Returns whether `of_tenant` is not alone in the highest priority that is parked at a key in some lane. Offered jobs
-- do not count, or each of several jobs could keep a saving at every key that it leaves.
CREATE OR REPLACE FUNCTION meshwork.has_other_tenants(of_key text, of_tenant text) RETURNS boolean LANGUAGE plpgsql {INDEX_ORDER} AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM (SELECT DISTINCT ROW(w.key, w.lane)::meshwork.backlog AS b FROM meshwork.wakes_of(of_key COLLATE "C") w) l
        CROSS JOIN LATERAL (
            SELECT s.priority, s.tenant FROM meshwork.parked_jobs(l.b) s WHERE s.state + 0 <> {QUEUED} ORDER BY s.priority DESC, s.tenant LIMIT 1
        ) f
        WHERE f.tenant <> of_tenant COLLATE "C"
            OR EXISTS (
                SELECT FROM meshwork.parked_jobs(l.b) s WHERE s.state + 0 <> {QUEUED} AND s.priority = f.priority AND s.tenant > f.tenant OFFSET 0
            )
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

-- Drops the savings that the turns of the served backlogs replace, and renews the kept ones. `earlier` has all savings from before the turns.
CREATE OR REPLACE FUNCTION meshwork.begin_turns(me meshwork.caller, INOUT gating meshwork.gating, OUT earlier meshwork.saving[])
LANGUAGE plpgsql AS $$
BEGIN
    earlier := meshwork.renew_kept(me, gating.served) || ARRAY(
        SELECT v FROM unnest(gating.savings) v WHERE v.kept_for IS NULL OR ROW(v.key, v.lane)::meshwork.backlog <> ALL (gating.served)
    );
    gating.savings := ARRAY(
        SELECT v FROM unnest(earlier) v
        WHERE v.kept_for IS NOT NULL OR ROW(v.key, v.lane)::meshwork.backlog <> ALL (gating.served) OR gating.rooms -> ('0 ' || v.key) = '0'
    );
END $$;

-- Returns `savings` with a new one. If its backlog has a kept saving, that stays and takes the new one's time, which says when
-- to check the backlog again.
CREATE OR REPLACE FUNCTION meshwork.add_saving(savings meshwork.saving[], new meshwork.saving) RETURNS meshwork.saving[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN EXISTS (SELECT FROM unnest(savings) v WHERE v.key = new.key AND v.lane = new.lane AND v.kept_for IS NOT NULL) THEN ARRAY(
        SELECT CASE WHEN v.key = new.key AND v.lane = new.lane THEN ROW(v.key, v.lane, v.tokens, new.until_ms, v.place, v.kept_for)::meshwork.saving ELSE v END
        FROM unnest(savings) v
    ) ELSE savings || new END;
END $$;

-- Counts the `jobs` of a turn up to the first that lacks tokens or a permit. `earlier` has the savings from before this claim's
-- turns. If the first job lacks either, or costs several tokens, the key has a `saving` for it. `is_closed` is whether that
-- job's tenant or queue has no room.
CREATE OR REPLACE FUNCTION meshwork.fit_turn(
    me meshwork.caller, g meshwork.gate, lane integer, room bigint, tokens bigint, empty_us bigint, earlier meshwork.saving[],
    jobs meshwork.parked_job[], is_closed boolean, OUT count integer, OUT saving meshwork.saving
) LANGUAGE plpgsql AS $$
DECLARE
    job meshwork.parked_job;
    spent bigint := 0;
    saved_tokens bigint := 0;
    saved_permits integer;
    since_ms bigint;
    -- The tokens that the key needs for this job and those before it.
    total bigint;
    fits boolean;
BEGIN
    count := 0;
    FOREACH job IN ARRAY jobs LOOP
        IF earlier <> '{}' THEN
            SELECT greatest(saved_tokens, v.tokens), greatest(saved_permits, nullif(v.permits, 0)), meshwork.saved_since(earlier, g.name, job.seq)
            INTO saved_tokens, saved_permits, since_ms FROM meshwork.saved_before(earlier, g.name, job.priority, job.seq, lane) v;
        END IF;
        total := spent + least(job.cost, g.burst) + saved_tokens;
        fits := (total > tokens OR count + saved_permits >= room) IS NOT TRUE;
        IF count = 0 AND (NOT fits OR tokens IS NOT NULL AND (least(job.cost, g.burst) > 1 OR since_ms IS NOT NULL)) THEN
            saving := ROW(
                g.name, lane, CASE WHEN NOT is_closed AND (fits OR total > tokens) THEN least(job.cost, g.burst) ELSE 0 END,
                {WAKE_FALLBACK_MS} + CASE WHEN fits THEN me.steady_ms ELSE least(me.steady_ms + {WAKE_FALLBACK_MS}, CASE WHEN total > tokens
                    THEN greatest((empty_us + total * g.interval_us + 999) / 1000, me.steady_ms + 1)
                END) END,
                ARRAY[-job.priority::bigint, coalesce(since_ms, me.steady_ms), job.seq], NULL
            );
        END IF;
        EXIT WHEN NOT fits;
        count := count + 1;
        spent := spent + job.cost;
    END LOOP;
END $$;

-- Returns a backlog's saving, if it has one.
CREATE OR REPLACE FUNCTION meshwork.saving_of(savings meshwork.saving[], of_key text, of_lane integer) RETURNS meshwork.saving
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN (SELECT v FROM unnest(savings) v WHERE v.key = of_key AND v.lane = of_lane LIMIT 1);
END $$;

-- Returns the number of permits that a key saves.
CREATE OR REPLACE FUNCTION meshwork.saved_permits(savings meshwork.saving[], key text) RETURNS integer LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN (SELECT v.permits FROM meshwork.saved_before(savings, key, NULL, NULL, NULL) v);
END $$;

-- Returns the stored savings of the keys among `gates`.
CREATE OR REPLACE FUNCTION meshwork.read_savings(gates meshwork.gate[], now_ms bigint) RETURNS meshwork.saving[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT DISTINCT ON (w.key, w.lane) ROW(w.key, w.lane, w.saved_tokens, w.saved_until_ms, w.saved_for, w.kept_for)::meshwork.saving
        FROM unnest(gates) k CROSS JOIN LATERAL (SELECT * FROM meshwork.wakes_of(k.name) w WHERE w.saved_until_ms + 0 > now_ms OFFSET 0) w
        WHERE k.scope = 0 ORDER BY w.key, w.lane, w.seq DESC
    );
END $$;
