-- Finds due jobs in the indexes.
--
-- The indexes of queued jobs are ordered by lane, priority, tenant and due time. A *range* is the
-- part for one lane, priority and tenant. Priorities and tenants are enumerated with one index
-- probe each, so the cost of a search does not depend on the number of jobs.
--
-- While any session holds an old snapshot, PostgreSQL keeps the index entries of the jobs that have
-- left since. They are at the front of each range, and a probe has to step over them. A search
-- that turns out to be expensive makes the next one note a *floor* for each range, the position of its
-- oldest job. The following ones begin at the floors for a period, and probe only the gaps between
-- the known ranges. A job that appears below a floor, such as one that another node releases, is
-- found when the period ends. The next job of a serial key is nearly always below the floors, so
-- a claim that finds nothing after its node has advanced a key ends the period.
--
-- The floors are part of the *memory*, a JSON value that a claim returns to its node, and that the
-- node sends with its next request. The server keeps no state between calls.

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

-- Returns a floor that is a single number: 'due_ms' for due and expiry times, or 'unsettled'.
CREATE OR REPLACE FUNCTION meshwork.floor(memory jsonb, name text) RETURNS bigint LANGUAGE sql AS $$
    SELECT CASE WHEN (memory ->> 'until_ms')::bigint > meshwork.server_ms() THEN (memory ->> name)::bigint END
$$;

-- Returns the floor of a range whose oldest job has this position, which is null if it has no job.
CREATE OR REPLACE FUNCTION meshwork.floor_at(me meshwork.caller, search meshwork.search, due_ms bigint, seq bigint)
RETURNS bigint[] LANGUAGE sql IMMUTABLE AS $$
    SELECT least(ARRAY[due_ms, seq, search.period], ARRAY[me.steady_ms - {FLOOR_LAG_MS}, 0, search.period])
$$;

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

-- Finds up to `most` ranges with jobs in each of the lanes `nths`, by tenant. If `resumed` is a round, as
-- [last tenant, began_ms], it begins after that tenant and skips late tenants. Returns the floors too, with those of
-- the ranges that it visited.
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
    after text COLLATE "C";
    late integer;
    found_here integer;
    head record;
BEGIN
    ranges := '{}';
    floors := search.floors;
    FOREACH nth IN ARRAY nths LOOP
        lane := search.lanes[nth];
        after := coalesce(resumed ->> 0, '');
        late := 0;
        found_here := 0;
        IF floors IS NOT NULL THEN
            area := lane || ' ' || level;
            known := coalesce(floors -> area, '{}');
            noted := known;
            known_tenants := ARRAY(SELECT k FROM jsonb_object_keys(known) k ORDER BY k COLLATE "C");
        END IF;
        WHILE found_here < most LOOP
            next_known := known_tenants[width_bucket(after, known_tenants) + 1];
            -- Names have no control characters, so no name lies between `after` and `after || chr(1)`.
            head := meshwork.first_queued(me, lane, level, after || chr(1), next_known, NULL);
            IF head.tenant IS NULL AND next_known IS NOT NULL THEN
                head := meshwork.first_queued(
                    me, lane, level, next_known, next_known || chr(1),
                    CASE WHEN (known -> next_known ->> 2)::bigint = search.period THEN known -> next_known END
                );
                head.tenant := next_known;
            END IF;
            after := head.tenant;
            EXIT WHEN after IS NULL;
            IF (noted ? after OR pg_column_size(noted) + pg_column_size(floors) < 16384) AND search.skipped -> after IS NULL THEN
                noted := noted || jsonb_build_object(after, meshwork.floor_at(me, search, head.due_ms, head.seq));
            END IF;
            IF head.due_ms IS NOT NULL
                AND NOT search.skipped ?| ARRAY[after, search.handlers[nth] || ' ' || after, ' ' || lane || ' ' || after]
            THEN
                IF head.due_ms > (resumed ->> 1)::bigint AND late < greatest({LATE_TENANTS_MAX}, {LATE_PER_JOB} * most) THEN
                    late := late + 1;
                ELSE
                    ranges := ranges || ROW(after, lane, head.due_ms, head.seq)::meshwork.range;
                    found_here := found_here + 1;
                END IF;
            END IF;
        END LOOP;
        IF noted <> '{}' THEN
            floors := floors || jsonb_build_object(area, noted);
        END IF;
    END LOOP;
END $$;

-- Returns how much of the indexes this transaction has read: entries, and pages.
CREATE OR REPLACE FUNCTION meshwork.index_reads() RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
    index oid;
    entries bigint := 0;
    pages bigint := 0;
BEGIN
    -- Unlike an array literal, these constants follow a `REINDEX CONCURRENTLY`.
    FOREACH index IN ARRAY ARRAY[
        'meshwork.due'::regclass, 'meshwork.due_of'::regclass, 'meshwork.later'::regclass,
        'meshwork.expiring'::regclass, 'meshwork.unsettled_pkey'::regclass
    ] LOOP
        entries := entries + pg_stat_get_xact_tuples_returned(index);
        pages := pages + pg_stat_get_xact_blocks_fetched(index);
    END LOOP;
    RETURN ARRAY[entries, pages];
END $$;

-- Returns the floors for the next claim, as part of the memory. `reads` is the result of `index_reads` at the beginning of
-- this claim, or null if it began at the floors. `work` is the number of jobs that it has changed. Unless it was untidy, no
-- scheduled or expiring job was due before `tidy_ms`.
CREATE OR REPLACE FUNCTION meshwork.next_floors(
    search meshwork.search, memory jsonb, began timestamptz, reads bigint[], work bigint, tidy_ms bigint
) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    now bigint[] := CASE WHEN reads IS NOT NULL THEN meshwork.index_reads() END;
BEGIN
    IF now[1] - reads[1] < 2000 + 12 * work AND now[2] - reads[2] < 200 + 16 * (work + coalesce(cardinality(search.lanes), 0)) THEN
        RETURN '{}';
    ELSIF search.floors IS NULL THEN
        RETURN '{"floors": {}, "period": 0}';
    END IF;
    RETURN jsonb_build_object(
        'floors', search.floors, 'period', search.period,
        -- All nodes together spend a tenth of the time on searches without floors, but no job is hidden for over 5 s.
        'until_ms', CASE WHEN reads IS NULL THEN (memory ->> 'until_ms')::bigint ELSE meshwork.server_ms() + least(
            5000, 1000 * date_part('epoch', clock_timestamp() - began)
                * (SELECT greatest(10 * count(*), 30) FROM meshwork.nodes n WHERE NOT n.reaped)
        )::bigint END,
        'due_ms', coalesce(tidy_ms - {FLOOR_LAG_MS}, meshwork.floor(memory, 'due_ms'), 0),
        -- Unlike a query of the sequence, the function needs only the privilege USAGE.
        'unsettled', CASE WHEN tidy_ms IS NULL THEN meshwork.floor(memory, 'unsettled')
            ELSE coalesce(pg_sequence_last_value('meshwork.unsettled_seq_seq'), 1) - 256 END
    );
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
