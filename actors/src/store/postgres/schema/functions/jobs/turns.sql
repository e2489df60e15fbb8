-- Shares the jobs of one priority among tenants. `protocol/src/store/jobs/claims/select.rs` is the specification.

-- Locks the oldest jobs of a range. If `own_from` is a position, as [due_ms, seq], the jobs from there up to
-- `own_until_ms` that have a key and the caller's affinity come first. A job that SQL enqueued for another node after
-- `fresh_ms` is left to that node, and so is a reserved job that became due after `reserved_ms`.
CREATE OR REPLACE FUNCTION meshwork.lock_oldest(
    me meshwork.caller, r meshwork.range, level smallint, own_from bigint[], own_until_ms bigint, most integer,
    fresh_ms bigint, reserved_ms bigint, skips_suspects boolean
) RETURNS meshwork.candidate[] LANGUAGE plpgsql {INDEX_ORDER} AS $$
DECLARE
    own meshwork.candidate[] := '{}';
BEGIN
    IF own_from IS NOT NULL THEN
        own := ARRAY(
            SELECT ROW(s.id, s.ctid, s.due_ms, s.seq, true, r.tenant, false)::meshwork.candidate FROM ONLY meshwork.job_states s
            WHERE s.state = {QUEUED} AND s.has_key AND s.handler = r.lane AND s.affinity = me.node AND s.priority = level
                AND s.tenant = r.tenant AND (s.due_ms, s.seq) >= (own_from[1], own_from[2]) AND s.due_ms <= own_until_ms
                AND NOT (s.suspect AND skips_suspects) AND meshwork.may_take(s, me)
            ORDER BY s.due_ms, s.seq LIMIT most FOR NO KEY UPDATE SKIP LOCKED
        );
        IF cardinality(own) = most THEN
            RETURN own;
        END IF;
    END IF;
    RETURN own || ARRAY(
        SELECT ROW(s.id, s.ctid, s.due_ms, s.seq, false, r.tenant, s.has_key AND s.affinity <> me.node)::meshwork.candidate
        FROM ONLY meshwork.job_states s
        WHERE s.state = {QUEUED} AND s.handler + 0 = r.lane AND s.priority = level
            AND s.tenant = r.tenant AND (s.due_ms, s.seq) >= (r.from_ms, r.from_seq)
            AND NOT (s.suspect AND skips_suspects) AND meshwork.may_take(s, me)
            AND (s.affinity = me.node AND s.id IN (SELECT o.id FROM unnest(own) o)) IS NOT TRUE
            AND CASE WHEN s.has_key THEN s.due_ms > reserved_ms AND s.affinity <> me.node
                ELSE {IS_FRESH} END IS NOT TRUE
        ORDER BY s.due_ms, s.seq LIMIT most - cardinality(own) FOR NO KEY UPDATE SKIP LOCKED
    );
END $$;

-- Keeps the subquery out of `weight`, so that the planner can inline that.
CREATE OR REPLACE FUNCTION meshwork.stored_weight(of_tenant text) RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT w.weight FROM meshwork.tenant_weights w WHERE w.tenant = of_tenant COLLATE "C");
END $$;

-- Returns the number of jobs in a tenant's turn. A request lists only the weights in the node's settings, because there
-- can be any number of stored ones.
CREATE OR REPLACE FUNCTION meshwork.weight(request jsonb, tenant text) RETURNS integer LANGUAGE sql STABLE AS $$
    SELECT coalesce(
        CASE WHEN request ? 'has_stored_weights' THEN meshwork.stored_weight(tenant) END,
        coalesce(request -> 'weights' -> tenant, request -> 'weight')::integer
    )
$$;

-- Returns the number of jobs that a tenant gets in `rounds` rounds, or in the rest of the round `resumed`.
CREATE OR REPLACE FUNCTION meshwork.quota(request jsonb, tenant text, rounds integer, resumed jsonb) RETURNS integer LANGUAGE sql STABLE AS $$
    SELECT least(rounds * meshwork.weight(request, tenant), CASE WHEN tenant = resumed ->> 0 THEN (resumed -> 2)::integer END)
$$;

-- Puts the jobs of several ranges in the order of the tenants' turns, and keeps up to `room` within their quotas.
CREATE OR REPLACE FUNCTION meshwork.in_turns(request jsonb, chosen meshwork.candidate[], rounds integer, resumed jsonb, room integer)
RETURNS meshwork.candidate[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(
        SELECT ROW(c.id, c.place, c.due_ms, c.seq, c.is_own, c.tenant, c.is_reserved)::meshwork.candidate
        FROM (SELECT *, row_number() OVER (PARTITION BY tenant ORDER BY is_own DESC, due_ms, seq) - 1 AS nth FROM unnest(chosen)) c
        WHERE c.nth < meshwork.quota(request, c.tenant, rounds, resumed)
        ORDER BY c.nth / meshwork.weight(request, c.tenant), c.tenant, c.nth LIMIT room
    );
END $$;

-- Chooses and locks up to `room` jobs of `ranges`, at most `caps` of each: the rest of the round `resumed`, or else
-- as many whole rounds as fill the room if every tenant has enough jobs. `has_more` is whether the ranges may have further
-- jobs, and `others` reports the jobs that are left to other nodes. `is_alone` is whether only one tenant had jobs to lock.
CREATE OR REPLACE FUNCTION meshwork.choose_jobs(
    me meshwork.caller, request jsonb, INOUT search meshwork.search, ranges meshwork.range[], caps integer[], level smallint,
    is_own_first boolean, resumed jsonb, room integer,
    OUT chosen meshwork.candidate[], OUT has_more boolean, OUT others text[], OUT tenants integer, OUT is_alone boolean
) LANGUAGE plpgsql AS $$
DECLARE
    fresh_ms bigint := me.steady_ms - (request -> 'patience_ms')::bigint;
    -- Each search steps over the skipped ranges again, so their number is bounded.
    reserved_ms bigint := CASE
        WHEN jsonb_array_length(search.skipped) < coalesce(jsonb_array_length(request -> 'skipped'), 0) + {SKIPPED_TENANTS_MAX}
        THEN me.steady_ms - (request -> 'reserved_ms')::bigint
    END;
    rounds integer := CASE WHEN resumed IS NULL THEN room ELSE 1 END;
    r meshwork.range;
    -- Maps each tenant to the due time of its oldest job. Null if there is only one range.
    oldest_ms jsonb;
    quota integer;
    locked meshwork.candidate[];
BEGIN
    tenants := 1;
    IF cardinality(ranges) > 1 THEN
        SELECT count(*), least(rounds, (room - 1) / sum(meshwork.weight(request, t.tenant)) + 1), jsonb_object_agg(t.tenant, t.from_ms)
        INTO tenants, rounds, oldest_ms FROM (SELECT tenant, min(from_ms) AS from_ms FROM unnest(ranges) GROUP BY 1) t;
    END IF;
    FOR nth IN 1..cardinality(ranges) LOOP
        r := ranges[nth];
        quota := least(meshwork.quota(request, r.tenant, rounds, resumed), room, caps[nth]);
        locked := meshwork.lock_oldest(
            me, r, level, CASE WHEN NOT is_own_first THEN NULL WHEN search.floors IS NULL THEN ARRAY[r.from_ms, r.from_seq]
                ELSE meshwork.own_from(search, r, level) END,
            meshwork.after(coalesce((oldest_ms -> r.tenant)::bigint, r.from_ms), (request -> 'window_ms')::bigint),
            quota, fresh_ms, reserved_ms, request ? 'skips_suspects'
        );
        chosen := chosen || locked;
        is_alone := is_alone IS NOT FALSE AND (cardinality(locked) = 0 OR (chosen[1]).tenant = r.tenant);
        has_more := has_more IS TRUE OR cardinality(locked) = quota;
        IF is_own_first AND search.floors IS NOT NULL THEN
            search.floors := meshwork.note_own_floor(me, search, r, level, locked[1]);
        END IF;
        IF reserved_ms IS NOT NULL AND (locked[quota]).is_reserved IS NOT FALSE THEN
            others := others || meshwork.reserved(me, r, level, quota + {SKIPPED_JOBS_MAX});
        END IF;
        IF fresh_ms IS NOT NULL AND cardinality(locked) < quota THEN
            others := others || meshwork.fresh(me, r, level, fresh_ms);
        END IF;
        IF cardinality(locked) = 0 THEN
            search.skipped := search.skipped || to_jsonb(' ' || r.lane || ' ' || r.tenant);
        END IF;
    END LOOP;
    IF cardinality(ranges) > 1 THEN
        locked := meshwork.in_turns(request, chosen, rounds, resumed, room);
        has_more := has_more OR cardinality(locked) < cardinality(chosen);
        chosen := locked;
    END IF;
END $$;

-- Locks the jobs of the highest priorities, from `level` down, as far as all jobs of a priority fit into less than `room`.
-- No tenant has to wait then, so one statement serves any number of tenants and priorities. It stops at the priority
-- `next`, which does not fit, or has a round or a job that needs the checks of `choose_jobs` or of a gate.
CREATE OR REPLACE FUNCTION meshwork.lock_whole_levels(
    me meshwork.caller, request jsonb, search meshwork.search, level integer, room integer, OUT chosen meshwork.candidate[], OUT next integer
) LANGUAGE plpgsql {INDEX_ORDER} AS $$
DECLARE
    fresh_ms bigint := me.steady_ms - (request -> 'patience_ms')::bigint;
    fitting uuid[];
BEGIN
    SELECT greatest(max(s.priority) FILTER (WHERE s.needs_checks), (array_agg(s.priority ORDER BY s.priority DESC))[room]),
        array_agg(s.id)
    INTO next, fitting FROM unnest(search.lanes, search.handlers) l(lane, handler) CROSS JOIN LATERAL (
        SELECT s.id, s.priority, request -> 'rounds' ? s.priority::text OR s.suspect OR NOT meshwork.may_take(s, me)
            OR search.skipped ?| ARRAY[s.tenant, l.handler || ' ' || s.tenant] OR s.limit_key IS NOT NULL AND me.limit_scopes > 0
            OR s.affinity <> me.node AND CASE WHEN s.has_key THEN request ? 'reserved_ms' ELSE {IS_FRESH} END AS needs_checks
        FROM ONLY meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = l.lane AND s.priority <= level
        ORDER BY s.priority DESC LIMIT room
    ) s;
    chosen := CASE WHEN next = level THEN '{}' ELSE ARRAY(
        SELECT ROW(s.id, s.ctid, s.due_ms, s.seq, s.is_own, s.tenant, false)::meshwork.candidate FROM (
            SELECT *, (s.has_key AND s.affinity = me.node
                AND s.due_ms - min(s.due_ms) OVER (PARTITION BY s.priority, s.tenant) <= (request -> 'window_ms')::bigint) IS TRUE AS is_own
            FROM (
                SELECT s.id, s.ctid, s.priority, s.tenant, s.due_ms, s.seq, s.has_key, s.affinity FROM ONLY meshwork.job_states s
                WHERE s.id = ANY (fitting) AND s.state + 0 = {QUEUED} AND s.priority > coalesce(next, -32769) FOR NO KEY UPDATE SKIP LOCKED
            ) s
        ) s WINDOW turns AS (PARTITION BY s.priority, s.tenant ORDER BY s.is_own DESC, s.due_ms, s.seq)
        ORDER BY s.priority DESC, (row_number() OVER turns - 1) / meshwork.weight(request, s.tenant), s.tenant, row_number() OVER turns
    ) END;
END $$;
