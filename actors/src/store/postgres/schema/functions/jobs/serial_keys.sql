-- Runs the jobs of a serial key one at a time, by keeping all but the front job waiting.
-- `settle.sql` explains the locks.

-- Moves those of the scheduled jobs that still have `flag` in `due_by` to or from the front of their serial keys.
-- Returns them, and leaves the others unsettled. A job that has nothing else to wait for at `queue_ms` is also queued if
-- it is in one of the caller's `lanes`, which saves the next claim an update of the row and its indexes.
CREATE OR REPLACE FUNCTION meshwork.toggle_behind(jobs uuid[], flag integer, queue_ms bigint, lanes integer[], OUT moved uuid[])
LANGUAGE plpgsql AS $$
BEGIN
    WITH changed AS (
        UPDATE ONLY meshwork.job_states s SET due_by = s.due_by # {BEHIND},
            state = CASE WHEN s.due_by = {MONOTONIC_CLOCK} + {BEHIND} AND s.due_ms <= queue_ms AND s.handler = ANY (lanes)
                THEN {QUEUED} ELSE {SCHEDULED} END
        WHERE s.ctid = ANY (ARRAY(SELECT f.ctid FROM ONLY meshwork.job_states f WHERE f.id = ANY (jobs) FOR NO KEY UPDATE SKIP LOCKED))
            AND s.state + 0 = {SCHEDULED} AND s.due_by & flag = flag
        RETURNING s.id
    )
    SELECT ARRAY(SELECT id FROM changed) INTO moved;
    IF cardinality(moved) < cardinality(jobs) THEN
        PERFORM meshwork.leave_unsettled(ARRAY(SELECT unnest(jobs) EXCEPT SELECT unnest(moved)));
    END IF;
END $$;

-- Moves the oldest job of each serial key to the front, unless a job without open links is there. Rows are numbered
-- when they are inserted but appear when they are committed, so an older job can turn up behind the front one. If the
-- front job kept its place while it waits for a prerequisite, the two could wait for each other.
CREATE OR REPLACE FUNCTION meshwork.advance_keys(tenants text[], keys text[], queue_ms bigint, lanes integer[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    oldest uuid[];
    overtaken uuid[];
BEGIN
    SELECT array_agg(f.id) FILTER (WHERE f.due_by & {BEHIND} = {BEHIND}),
        array_agg(f.id) FILTER (WHERE f.due_by & ({BEHIND} | {BLOCKED}) = {BLOCKED} AND EXISTS (
            SELECT FROM ONLY meshwork.job_states s WHERE s.tenant = k.tenant AND s.serial_key = k.key
                AND s.state IN ({UNFINISHED}) AND s.due_by & {BEHIND} = {BEHIND} AND s.seq < f.seq OFFSET 0
        ))
    INTO oldest, overtaken
    FROM (SELECT DISTINCT * FROM unnest(tenants, keys) u(tenant, key)) k CROSS JOIN LATERAL (
        SELECT s.id, s.due_by, s.seq FROM ONLY meshwork.job_states s
        WHERE s.tenant = k.tenant AND s.serial_key = k.key AND s.state IN ({UNFINISHED})
        ORDER BY s.due_by & {BEHIND}, s.seq LIMIT 1
    ) f
    WHERE CASE WHEN f.due_by & {BLOCKED} = {BLOCKED}
        OR f.due_by & {BEHIND} = {BEHIND} AND EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = k.tenant AND h.serial_key = k.key OFFSET 0)
        THEN NOT meshwork.advance_held_key(k.tenant, k.key) ELSE true END;
    IF overtaken IS NOT NULL AND meshwork.toggle_behind(overtaken, {BLOCKED}, NULL, NULL) <> '{}' THEN
        PERFORM meshwork.advance_keys(tenants, keys, queue_ms, lanes);
    ELSIF oldest IS NOT NULL THEN
        PERFORM meshwork.toggle_behind(oldest, {BEHIND}, queue_ms, lanes), set_config('meshwork.has_advanced', 'on', true);
    END IF;
END $$;

-- Returns the first new job of each serial key, and for each of `count` new jobs whether its key has no earlier job. This
-- takes no slot, because other jobs could then not finish until the whole insert is done.
CREATE OR REPLACE FUNCTION meshwork.guess_fronts(related jsonb, count integer, OUT heads meshwork.head[], OUT flags boolean[])
LANGUAGE plpgsql AS $$
DECLARE
    fronts integer[];
    front integer;
BEGIN
    SELECT array_agg(h::meshwork.head), array_agg(h.position) FILTER (WHERE NOT EXISTS (
        SELECT FROM ONLY meshwork.job_states s WHERE s.tenant = h.tenant AND s.serial_key = h.key AND s.state IN ({UNFINISHED}) OFFSET 0
    )) INTO heads, fronts FROM (
        SELECT min(u.position) AS position, min(u.ordinality)::integer, u.tenant, u.serial_key AS key
        FROM ROWS FROM (jsonb_to_recordset(related) AS (position integer, tenant text, serial_key text)) WITH ORDINALITY u GROUP BY 3, 4
    ) h;
    flags := array_fill(false, ARRAY[count]);
    FOREACH front IN ARRAY coalesce(fronts, '{}') LOOP
        flags[front] := true;
    END LOOP;
END $$;

-- Checks those guesses under the keys' slots, and moves a new job behind one that has taken the front meanwhile. If every
-- job was inserted, only the keys that have to be settled remain `related`.
CREATE OR REPLACE FUNCTION meshwork.confirm_fronts(INOUT it meshwork.insertion, first_stamp bigint) LANGUAGE plpgsql AS $$
DECLARE
    wrong integer[];
    nth integer;
BEGIN
    PERFORM meshwork.lock_slots(ARRAY(SELECT h.tenant || ' ' || h.key FROM unnest(it.heads) h), true);
    WITH unsure AS MATERIALIZED (
        SELECT h.position, it.related -> h.nth - 1 AS job FROM unnest(it.heads) h LEFT JOIN LATERAL (
            SELECT s.due_by FROM ONLY meshwork.job_states s WHERE s.tenant = h.tenant AND s.serial_key = h.key
                AND s.state IN ({UNFINISHED}) AND s.due_by & {BEHIND} = 0 AND s.stamp IS DISTINCT FROM first_stamp + h.position LIMIT 1
        ) other ON true
        WHERE CASE WHEN it.are_in_front[h.position] THEN other.due_by IS NOT NULL
                OR EXISTS (SELECT FROM meshwork.holds o WHERE o.tenant = h.tenant AND o.serial_key = h.key OFFSET 0)
            ELSE (other.due_by & {BLOCKED} = 0) IS NOT TRUE END
    ),
    moved AS (
        UPDATE ONLY meshwork.job_states s SET {UNDO_CLAIM(SCHEDULED)}, due_by = s.due_by | {BEHIND}
        FROM unsure u WHERE it.are_in_front[u.position] AND s.id = ANY (ARRAY[(u.job ->> 'id')::uuid]) AND (u.position IN (SELECT unnest(it.made))) IS TRUE
        RETURNING u.position
    )
    SELECT CASE WHEN cardinality(it.made) < cardinality(it.are_in_front) THEN it.related ELSE jsonb_agg(u.job) END, ARRAY(SELECT position FROM moved)
    INTO it.related, wrong FROM unsure u;
    FOREACH nth IN ARRAY wrong LOOP
        it.outcomes[nth] := 1;
    END LOOP;
END $$;

-- Passes the serial key of the job `finished` to its successor, if that is all that `settle` and `claim_jobs` would do.
-- Otherwise `jobs` is null. This needs no slot, because other transactions never see the key without a job at its front.
CREATE OR REPLACE FUNCTION meshwork.claim_successor(
    me meshwork.caller, finished uuid, first_stamp bigint, request jsonb, memory jsonb, OUT jobs bytea[]
) LANGUAGE plpgsql AS $$
DECLARE
    next record;
    search meshwork.search;
BEGIN
    -- Only a search notices that it needs floors.
    IF (request -> 'nth')::bigint % 64 < 63 AND (request -> 'max')::integer > 1 AND NOT (memory ? 'floors' OR request ?| '{queues, skipped}') THEN
        SELECT s.id, s.ctid, s.handler INTO next FROM ONLY meshwork.job_states s
        WHERE s.id = (
            SELECT n.id FROM meshwork.job_states f CROSS JOIN LATERAL (
                SELECT n.id FROM ONLY meshwork.job_states n WHERE n.tenant = f.tenant AND n.serial_key = f.serial_key AND n.state IN ({UNFINISHED})
                ORDER BY n.due_by & {BEHIND}, n.seq LIMIT 1
            ) n WHERE f.id = finished AND NOT f.awaited
        ) AND s.state + 0 = {SCHEDULED} AND s.due_by = {MONOTONIC_CLOCK} + {BEHIND} AND s.due_ms <= me.steady_ms AND NOT s.suspect
            AND s.limit_key IS NULL AND meshwork.may_take(s, me)
            AND (s.affinity = me.node OR NOT s.has_key AND (s.stamp IS NOT NULL OR s.affinity = {ANY_NODE}))
            AND NOT EXISTS (SELECT FROM ONLY meshwork.job_states q WHERE q.state = {QUEUED} AND q.handler + 0 > 0)
        FOR NO KEY UPDATE SKIP LOCKED;
    END IF;
    IF FOUND THEN
        search := meshwork.begin_search(me, NULL);
        IF next.handler = ANY (search.lanes) AND (search.due_in_ms <= 0) IS NOT TRUE AND NOT meshwork.is_untidy(me, NULL)
            AND (request -> 'handlers' ? search.handlers[array_position(search.lanes, next.handler)]) IS NOT TRUE
            AND (me.limits_version = 0 OR NOT meshwork.has_wakes())
        THEN
            jobs := meshwork.claim_locked(
                me, first_stamp, ARRAY[ROW(next.id, next.ctid, 0, 0, true, '', false)::meshwork.candidate],
                (request -> 'start')::integer, request
            );
        END IF;
    END IF;
END $$;
