-- Finds due jobs in the indexes.
--
-- The indexes of queued jobs are ordered by lane, priority, tenant and due time. A *range* is the
-- part for one lane, priority and tenant. Priorities and tenants are enumerated with one index
-- probe each, so the cost of a search does not depend on the number of jobs.

-- A search of the queued jobs of some lanes.
CREATE TYPE meshwork.search AS (
    lanes integer[],
    handlers text[],
    -- Tenants, and pairs of a handler or a lane and a tenant, whose jobs are skipped. Mesh-wide limits can add many
    -- tenants, and then make this an object, which is faster to search. Its tenants get no floors.
    skipped jsonb,
    -- Maps 'LANE PRIORITY' and a tenant to [due_ms, seq, period]. A floor counts only in its own period. The floors
    -- of the jobs with the caller's affinity are under 'LANE PRIORITY own'. Null while searches are cheap.
    floors jsonb,
    period bigint,
    -- Milliseconds until the next scheduled or failed job is due.
    due_in_ms bigint
);

-- A priority, and the positions of the search's lanes that have jobs of it.
CREATE TYPE meshwork.due_level AS (level integer, nths integer[]);

CREATE TYPE meshwork.range AS (tenant text COLLATE "C", lane integer, from_ms bigint, from_seq bigint);

-- A job that a claim has locked.
CREATE TYPE meshwork.candidate AS (
    id uuid, place tid, due_ms bigint, seq bigint, is_own boolean, tenant text COLLATE "C",
    -- Whether the job has a key and another node's affinity.
    is_reserved boolean
);

-- Begins a search of the caller's lanes.
CREATE OR REPLACE FUNCTION meshwork.begin_search(me meshwork.caller, memory jsonb) RETURNS meshwork.search LANGUAGE plpgsql AS $$
DECLARE
    from_ms bigint := meshwork.floor(memory, 'due_ms');
    never CONSTANT bigint := 9223372036854775807;
    -- Paused and unserved jobs in the shared lane are stepped over one by one, so that search looks only a minute ahead.
    horizon_ms bigint := CASE WHEN cardinality(me.paused) > 0 OR me.queues IS NOT NULL THEN 60000 ELSE never END;
    search meshwork.search;
BEGIN
    SELECT array_agg(h.seq), array_agg(h.name), min(least((
        SELECT s.due_ms - me.unix_ms FROM ONLY meshwork.job_states s
        WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = h.seq AND s.due_by = {WALL_CLOCK}
            AND s.due_ms >= coalesce(from_ms + me.unix_ms - me.steady_ms, 0)
            AND s.due_ms <= CASE WHEN h.queue = '' THEN meshwork.after(me.unix_ms, horizon_ms) ELSE never END
            AND meshwork.may_take(s, me)
        ORDER BY s.due_ms LIMIT 1
    ), (
        SELECT s.due_ms - me.steady_ms FROM ONLY meshwork.job_states s
        WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = h.seq AND s.due_by = {MONOTONIC_CLOCK} AND s.due_ms >= coalesce(from_ms, 0)
            AND s.due_ms <= CASE WHEN h.queue = '' THEN meshwork.after(me.steady_ms, horizon_ms) ELSE never END
            AND meshwork.may_take(s, me)
        ORDER BY s.due_ms LIMIT 1
    )))
    INTO search.lanes, search.handlers, search.due_in_ms
    FROM meshwork.handler_sets x JOIN meshwork.handlers h
        ON h.name = (SELECT d.name FROM meshwork.handlers d WHERE d.seq = x.handler)
    WHERE x.digest = me.handlers AND h.queue <> ' ' AND h.queue <> ALL (me.paused)
        AND (me.queues IS NULL OR h.queue = '' OR h.queue = ANY (me.queues));
    search.skipped := '[]';
    IF memory ? 'floors' THEN
        search.floors := memory -> 'floors';
        search.period := (memory ->> 'period')::bigint + (from_ms IS NULL)::integer;
    END IF;
    RETURN search;
END $$;

-- Leaves out the handlers, queues and tenants that a claim asks to skip.
CREATE OR REPLACE FUNCTION meshwork.exclude(INOUT search meshwork.search, request jsonb) LANGUAGE plpgsql AS $$
BEGIN
    SELECT array_agg(u.lane), array_agg(u.handler), coalesce(request -> 'skipped', '[]')
    INTO search.lanes, search.handlers, search.skipped FROM unnest(search.lanes, search.handlers) u(lane, handler)
    WHERE (request -> 'handlers' ? u.handler OR request ? 'queues' AND request -> 'queues' ? (
        SELECT h.queue FROM meshwork.handlers h WHERE h.seq = u.lane
    )) IS NOT TRUE;
END $$;

-- Applies `exclude` if the claim skips anything. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.narrow(search meshwork.search, request jsonb) RETURNS meshwork.search LANGUAGE sql AS $$
    SELECT CASE WHEN request ?| '{handlers, queues, skipped}' THEN meshwork.exclude(search, request) ELSE search END
$$;

-- Finds the next priority beyond `beyond` that may have jobs.
CREATE OR REPLACE FUNCTION meshwork.next_level(search meshwork.search, beyond integer, is_descending boolean)
RETURNS meshwork.due_level LANGUAGE plpgsql {INDEX_ORDER} AS $$
DECLARE
    sign integer := CASE WHEN is_descending THEN 1 ELSE -1 END;
    known integer[];
    levels integer[];
    level integer;
BEGIN
    IF search.floors <> '{}' THEN
        known := ARRAY(
            SELECT (
                SELECT sign * max(sign * split_part(k, ' ', 2)::integer) FROM jsonb_object_keys(search.floors) k
                WHERE k LIKE lane || ' %' AND sign * split_part(k, ' ', 2)::integer < sign * beyond
            ) FROM unnest(search.lanes) lane
        );
    END IF;
    IF is_descending THEN
        levels := ARRAY(SELECT coalesce((
            SELECT s.priority FROM ONLY meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = u.lane
                AND s.priority < beyond AND s.priority > coalesce(known[u.nth], -32769)
            ORDER BY s.priority DESC LIMIT 1
        ), known[u.nth]) FROM unnest(search.lanes) WITH ORDINALITY u(lane, nth));
    ELSE
        levels := ARRAY(SELECT coalesce((
            SELECT s.priority FROM ONLY meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = u.lane
                AND s.priority > beyond AND s.priority < coalesce(known[u.nth], 32768)
            ORDER BY s.priority LIMIT 1
        ), known[u.nth]) FROM unnest(search.lanes) WITH ORDINALITY u(lane, nth));
    END IF;
    FOR nth IN 1..cardinality(levels) LOOP
        level := sign * greatest(sign * level, sign * levels[nth]);
    END LOOP;
    RETURN ROW(level, array_positions(levels, level))::meshwork.due_level;
END $$;

-- Returns the lowest text above a name. Names have no control characters, so none lies between the two.
CREATE OR REPLACE FUNCTION meshwork.name_after(name text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT name || chr(1)
$$;

-- Finds the first queued job from tenant `low` up to but excluding tenant `high`, if that is given.
CREATE OR REPLACE FUNCTION meshwork.first_queued(
    me meshwork.caller, lane integer, level smallint, low text, high text, floor jsonb,
    OUT tenant text, OUT due_ms bigint, OUT seq bigint
) LANGUAGE plpgsql {INDEX_ORDER} AS $$
DECLARE
    from_ms bigint := coalesce((floor ->> 0)::bigint, 0);
    from_seq bigint := coalesce((floor ->> 1)::bigint, 0);
BEGIN
    IF high IS NULL THEN
        SELECT s.tenant, s.due_ms, s.seq INTO tenant, due_ms, seq FROM ONLY meshwork.job_states s
        WHERE s.state = {QUEUED} AND s.handler + 0 = lane AND s.priority = level AND s.tenant >= low
            AND meshwork.may_take(s, me) ORDER BY s.tenant, s.due_ms, s.seq LIMIT 1;
    ELSE
        SELECT s.tenant, s.due_ms, s.seq INTO tenant, due_ms, seq FROM ONLY meshwork.job_states s
        WHERE s.state = {QUEUED} AND s.handler + 0 = lane AND s.priority = level AND s.tenant >= low
            AND s.tenant < high AND (s.due_ms, s.seq) >= (from_ms, from_seq)
            AND meshwork.may_take(s, me) ORDER BY s.tenant, s.due_ms, s.seq LIMIT 1;
    END IF;
END $$;

-- Finds up to `most` ranges with jobs in each of the lanes `nths`, by tenant. If `resumed` is a `Round`, as
-- [from, began_ms, left, id], it begins at the name `from` and skips late tenants. Returns the floors too, with those of the
-- ranges that it visited.
CREATE OR REPLACE FUNCTION meshwork.find_ranges(
    me meshwork.caller, search meshwork.search, nths integer[], level smallint, resumed jsonb, most integer,
    OUT ranges meshwork.range[], OUT floors jsonb
) LANGUAGE plpgsql AS $$
DECLARE
    nth integer;
    lane integer;
    area text;
    known jsonb;
    known_tenants text[];
    noted jsonb;
    next_known text COLLATE "C";
    low text COLLATE "C";
    tenant text COLLATE "C";
    late integer;
    found_here integer;
    head record;
BEGIN
    ranges := '{}';
    floors := search.floors;
    FOREACH nth IN ARRAY nths LOOP
        lane := search.lanes[nth];
        low := coalesce(resumed ->> 0, '');
        late := 0;
        found_here := 0;
        IF floors IS NOT NULL THEN
            area := lane || ' ' || level;
            known := coalesce(floors -> area, '{}');
            noted := known;
            known_tenants := ARRAY(SELECT k FROM jsonb_object_keys(known) k ORDER BY k COLLATE "C");
        END IF;
        WHILE found_here < most LOOP
            next_known := coalesce(known_tenants[array_position(known_tenants, low)], known_tenants[width_bucket(low, known_tenants) + 1]);
            head := meshwork.first_queued(me, lane, level, low, next_known, NULL);
            IF head.tenant IS NULL AND next_known IS NOT NULL THEN
                head := meshwork.first_queued(
                    me, lane, level, next_known, meshwork.name_after(next_known),
                    CASE WHEN (known -> next_known ->> 2)::bigint = search.period THEN known -> next_known END
                );
                head.tenant := next_known;
            END IF;
            tenant := head.tenant;
            EXIT WHEN tenant IS NULL;
            low := meshwork.name_after(tenant);
            IF (noted ? tenant OR pg_column_size(noted) + pg_column_size(floors) < 16384) AND search.skipped -> tenant IS NULL THEN
                noted := noted || jsonb_build_object(tenant, meshwork.floor_at(me, head.due_ms, head.seq) || search.period);
            END IF;
            IF head.due_ms IS NOT NULL
                AND NOT search.skipped ?| ARRAY[tenant, search.handlers[nth] || ' ' || tenant, ' ' || lane || ' ' || tenant]
            THEN
                IF head.due_ms > (resumed ->> 1)::bigint AND tenant > resumed ->> 0 AND late < greatest({LATE_TENANTS_MAX}, {LATE_PER_JOB} * most) THEN
                    late := late + 1;
                ELSE
                    ranges := ranges || ROW(tenant, lane, head.due_ms, head.seq)::meshwork.range;
                    found_here := found_here + 1;
                END IF;
            END IF;
        END LOOP;
        IF noted <> '{}' THEN
            floors := floors || jsonb_build_object(area, noted);
        END IF;
    END LOOP;
END $$;

-- Returns whether jobs have expired or are unsettled.
CREATE OR REPLACE FUNCTION meshwork.is_untidy(me meshwork.caller, memory jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    from_ms bigint := meshwork.floor(memory, 'due_ms');
    from_seq bigint := coalesce(meshwork.floor(memory, 'unsettled'), 0);
BEGIN
    RETURN EXISTS (SELECT FROM meshwork.unsettled u WHERE u.seq > from_seq) OR EXISTS (
        SELECT FROM (VALUES ({WALL_CLOCK}, me.unix_ms), ({MONOTONIC_CLOCK}, me.steady_ms)) k(expires_by, now_ms) CROSS JOIN LATERAL (
            SELECT FROM ONLY meshwork.job_states s
            WHERE s.state IN ({SCHEDULED}, {QUEUED}, {CLAIMED}) AND s.expires_by = k.expires_by AND s.started IS NULL
                AND s.expires_ms BETWEEN coalesce(from_ms + k.now_ms - me.steady_ms, 0) AND k.now_ms LIMIT 1
        ) late
    );
END $$;

-- Queues the scheduled and failed jobs that are due, about {PROMOTE_MAX} in all. Each lane that has any gets an equal
-- share. Returns how many there were, and the earliest due time among them.
CREATE OR REPLACE FUNCTION meshwork.promote(
    me meshwork.caller, lanes integer[], from_ms bigint, OUT promoted bigint, OUT earliest_ms bigint
) LANGUAGE plpgsql AS $$
BEGIN
    WITH late AS MATERIALIZED (
        SELECT lane, k.*, {PROMOTE_MAX} / count(*) OVER () + 1 AS share
        FROM unnest(lanes) lane
        CROSS JOIN (VALUES ({WALL_CLOCK}, me.unix_ms), ({MONOTONIC_CLOCK}, me.steady_ms)) k(due_by, now_ms)
        CROSS JOIN LATERAL (
            SELECT FROM ONLY meshwork.job_states s WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = lane AND s.due_by = k.due_by
                AND s.due_ms BETWEEN coalesce(from_ms + k.now_ms - me.steady_ms, 0) AND k.now_ms LIMIT 1
        ) any_job
    ),
    due AS MATERIALIZED (
        SELECT l.id, late.now_ms FROM late CROSS JOIN LATERAL (
            SELECT s.id FROM ONLY meshwork.job_states s
            WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = late.lane AND s.due_by = late.due_by
                AND s.due_ms BETWEEN coalesce(from_ms + late.now_ms - me.steady_ms, 0) AND late.now_ms
                AND meshwork.may_take(s, me)
            ORDER BY s.due_ms LIMIT late.share FOR NO KEY UPDATE SKIP LOCKED
        ) l
    ),
    changed AS (
        UPDATE ONLY meshwork.job_states s SET state = {QUEUED}, due_by = {MONOTONIC_CLOCK}, due_ms = greatest(s.due_ms + me.steady_ms - due.now_ms, 0),
            {END_SNOOZE}
        FROM due WHERE s.id = ANY (ARRAY[due.id]) RETURNING s.due_ms
    )
    SELECT count(*), min(due_ms) INTO promoted, earliest_ms FROM changed;
END $$;
