-- Serial keys and prerequisites: the jobs that wait for other jobs.
--
-- A *link* is a row of `prerequisites`. It is *noted* once its prerequisite is marked as `awaited`, which makes the
-- transaction that finishes the prerequisite settle it.
--
-- A transaction that closes a job's links, or changes the front of a serial key, holds the *slot* of that job or key
-- until it commits. A slot is one of 1,024 advisory locks. Settling follows all waits for rows, and waits only for its first
-- slots, in their order. Any work that would have to wait after that is left in `unsettled`.
--
-- Rows are looked up by arrays and in lateral queries, not by joins. A plan that was made while the tables were small
-- is kept, and as a join it may read all of them once they have grown.

CREATE OR REPLACE FUNCTION meshwork.leave_unsettled(jobs uuid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO meshwork.unsettled (job) SELECT unnest(jobs);
END $$;

-- Takes the slots of these serial keys and job ids. Returns false if it may not wait, and one of them is taken.
CREATE OR REPLACE FUNCTION meshwork.lock_slots(names text[], may_wait boolean) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    -- The number is "MESH".
    RETURN NOT EXISTS (
        SELECT FROM (SELECT DISTINCT hashtext(name) & 1023 AS slot FROM unnest(names) name ORDER BY slot OFFSET 0) s
        WHERE CASE WHEN may_wait THEN pg_advisory_xact_lock(1296388936, slot) IS NULL
            ELSE NOT pg_try_advisory_xact_lock(1296388936, slot) END
    );
END $$;

-- Notes the links from `jobs` at the positions `nths` to `others`. Returns the prerequisites that have finished
-- already, and the links whose prerequisite is missing or is not older than its dependant.
CREATE OR REPLACE FUNCTION meshwork.note_links(INOUT jobs uuid[], INOUT nths integer[], others uuid[], OUT finished uuid[])
LANGUAGE plpgsql AS $$
BEGIN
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
            SELECT FROM meshwork.job_states s
            WHERE s.id = u.other AND s.seq < (SELECT m.seq FROM meshwork.job_states m WHERE m.id = u.job) OFFSET 0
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
        UPDATE meshwork.job_states s SET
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

-- Moves those of the scheduled jobs that still have `flag` in `due_by` to or from the front of their serial keys.
-- Returns them, and leaves the others unsettled. A job that has nothing else to wait for at `queue_ms` is also queued if
-- it is in one of the caller's `lanes`, which saves the next claim an update of the row and its indexes.
CREATE OR REPLACE FUNCTION meshwork.toggle_behind(jobs uuid[], flag integer, queue_ms bigint, lanes integer[], OUT moved uuid[])
LANGUAGE plpgsql AS $$
BEGIN
    WITH changed AS (
        UPDATE meshwork.job_states s SET due_by = s.due_by # {BEHIND},
            state = CASE WHEN s.due_by = {MONOTONIC_CLOCK} + {BEHIND} AND s.due_ms <= queue_ms AND s.handler = ANY (lanes)
                THEN {QUEUED} ELSE {SCHEDULED} END
        WHERE s.ctid = ANY (ARRAY(SELECT f.ctid FROM meshwork.job_states f WHERE f.id = ANY (jobs) FOR NO KEY UPDATE SKIP LOCKED))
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
            SELECT FROM meshwork.job_states s WHERE s.tenant = k.tenant AND s.serial_key = k.key
                AND s.state IN ({UNFINISHED}) AND s.due_by & {BEHIND} = {BEHIND} AND s.seq < f.seq OFFSET 0
        ))
    INTO oldest, overtaken
    FROM (SELECT DISTINCT * FROM unnest(tenants, keys) u(tenant, key)) k CROSS JOIN LATERAL (
        SELECT s.id, s.due_by, s.seq FROM meshwork.job_states s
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

-- Advances the serial keys of `jobs`, and closes the given links and up to `room` links to those of `jobs` that have
-- finished. Returns the remaining room, and the jobs that this has cancelled.
CREATE OR REPLACE FUNCTION meshwork.release_followers(
    jobs uuid[], waiting uuid[], nths integer[], may_wait boolean, queue_ms bigint, INOUT room integer, OUT failed uuid[]
) LANGUAGE plpgsql AS $$
DECLARE
    tenants text[];
    keys text[];
    names text[];
    finished uuid[];
    lanes integer[];
BEGIN
    SELECT array_agg(s.tenant) FILTER (WHERE s.serial_key IS NOT NULL),
        array_agg(s.serial_key) FILTER (WHERE s.serial_key IS NOT NULL),
        array_agg(s.tenant || ' ' || s.serial_key) FILTER (WHERE s.serial_key IS NOT NULL),
        array_agg(s.id) FILTER (WHERE s.awaited AND s.state IN ({FINISHED})),
        array_agg(s.handler) FILTER (WHERE s.state + 0 = {SUCCEEDED} AND s.owner IS NOT NULL)
    INTO tenants, keys, names, finished, lanes FROM meshwork.job_states s WHERE s.id = ANY (jobs);
    IF finished IS NOT NULL THEN
        SELECT waiting || array_agg(p.job), nths || array_agg(p.nth) INTO waiting, nths FROM (
            SELECT p.job, p.nth FROM unnest(finished) u(id) CROSS JOIN LATERAL (
                SELECT p.job, p.nth FROM meshwork.prerequisites p WHERE p.other = u.id AND p.is_noted AND NOT p.has_ended OFFSET 0
            ) p LIMIT room
        ) p;
    END IF;
    IF NOT meshwork.lock_slots(names || waiting::text[], may_wait) THEN
        PERFORM meshwork.leave_unsettled(jobs);
        RETURN;
    END IF;
    IF keys IS NOT NULL THEN
        PERFORM meshwork.advance_keys(tenants, keys, queue_ms, lanes);
    END IF;
    IF waiting IS NOT NULL THEN
        failed := meshwork.close_links(waiting, nths);
        room := room - cardinality(waiting);
        INSERT INTO meshwork.unsettled (job) SELECT u.id FROM unnest(finished) u(id) WHERE EXISTS (
            SELECT FROM meshwork.prerequisites p WHERE p.other = u.id AND p.is_noted AND NOT p.has_ended OFFSET 0
        );
    END IF;
END $$;

-- Settles up to `most` jobs that are new or may have finished, and about as many links.
CREATE OR REPLACE FUNCTION meshwork.settle_waits(jobs uuid[], most integer, queue_ms bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    has_more boolean := cardinality(jobs) > most;
    waiting uuid[];
    nths integer[];
    others uuid[];
    finished uuid[];
    step record;
BEGIN
    IF has_more THEN
        PERFORM meshwork.leave_unsettled(jobs[most + 1:]);
        jobs := jobs[:most];
    END IF;
    SELECT array_agg(p.job), array_agg(p.nth), array_agg(p.other) INTO waiting, nths, others FROM (
        SELECT p.job, p.nth, p.other FROM meshwork.prerequisites p WHERE p.job = ANY (jobs) AND NOT p.is_noted LIMIT most
    ) p;
    IF others IS NOT NULL THEN
        has_more := has_more OR cardinality(others) = most;
        SELECT * INTO waiting, nths, finished FROM meshwork.note_links(waiting, nths, others);
    END IF;
    step := meshwork.release_followers(jobs || finished, waiting, nths, true, queue_ms, most);
    WHILE step.failed <> '{}' AND step.room > 0 LOOP
        step := meshwork.release_followers(step.failed, NULL, NULL, false, queue_ms, step.room);
    END LOOP;
    IF others IS NOT NULL THEN
        INSERT INTO meshwork.unsettled (job) SELECT u.id FROM unnest(jobs) u(id)
            WHERE EXISTS (SELECT FROM meshwork.prerequisites p WHERE p.job = u.id AND NOT p.is_noted OFFSET 0);
    END IF;
    IF has_more OR step.room <= 0 THEN
        -- The next claim does the rest.
        PERFORM meshwork.leave_unsettled(step.failed), pg_notify('meshwork', 'sql -32768 0');
    END IF;
    -- A process that freezes before its commit must not keep its slots for long.
    PERFORM set_config('idle_in_transaction_session_timeout', '1s', true);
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

-- Returns the first new job of each serial key, and for each of `count` new jobs whether its key has no earlier job. This
-- takes no slot, because other jobs could then not finish until the whole insert is done.
CREATE OR REPLACE FUNCTION meshwork.guess_fronts(related jsonb, count integer, OUT heads meshwork.head[], OUT flags boolean[])
LANGUAGE plpgsql AS $$
DECLARE
    fronts integer[];
    front integer;
BEGIN
    SELECT array_agg(h::meshwork.head), array_agg(h.position) FILTER (WHERE NOT EXISTS (
        SELECT FROM meshwork.job_states s WHERE s.tenant = h.tenant AND s.serial_key = h.key AND s.state IN ({UNFINISHED}) OFFSET 0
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
            SELECT s.due_by FROM meshwork.job_states s WHERE s.tenant = h.tenant AND s.serial_key = h.key
                AND s.state IN ({UNFINISHED}) AND s.due_by & {BEHIND} = 0 AND s.stamp IS DISTINCT FROM first_stamp + h.position LIMIT 1
        ) other ON true
        WHERE CASE WHEN it.are_in_front[h.position] THEN other.due_by IS NOT NULL
                OR EXISTS (SELECT FROM meshwork.holds o WHERE o.tenant = h.tenant AND o.serial_key = h.key OFFSET 0)
            ELSE (other.due_by & {BLOCKED} = 0) IS NOT TRUE END
    ),
    moved AS (
        UPDATE meshwork.job_states s SET {UNDO_CLAIM(SCHEDULED)}, due_by = s.due_by | {BEHIND}
        FROM unsure u WHERE it.are_in_front[u.position] AND s.id = ANY (ARRAY[(u.job ->> 'id')::uuid]) AND (u.position IN (SELECT unnest(it.made))) IS TRUE
        RETURNING u.position
    )
    SELECT CASE WHEN cardinality(it.made) < cardinality(it.are_in_front) THEN it.related ELSE jsonb_agg(u.job) END, ARRAY(SELECT position FROM moved)
    INTO it.related, wrong FROM unsure u;
    FOREACH nth IN ARRAY wrong LOOP
        it.outcomes[nth] := 1;
    END LOOP;
END $$;

-- After they are settled, queues those of the `related` jobs that have nothing to wait for, or claims or starts them if
-- the caller wants that and none of their gates is closed.
CREATE OR REPLACE FUNCTION meshwork.admit_jobs(me meshwork.caller, first_stamp bigint, INOUT it meshwork.insertion)
LANGUAGE plpgsql AS $$
DECLARE
    job record;
BEGIN
    FOR job IN
        -- As in the other stores, a job stays scheduled if it was inserted behind one that has been cancelled since.
        WITH u AS MATERIALIZED (
            SELECT u.*, row_number() OVER (PARTITION BY u.tenant, u.serial_key ORDER BY u.position) AS nth_of_key
            FROM jsonb_to_recordset(it.related) u(position integer, id uuid, claim boolean, start boolean, tenant text, serial_key text)
            WHERE EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = u.id AND s.stamp = first_stamp + u.position OFFSET 0)
        )
        UPDATE meshwork.job_states s SET started_ms = me.unix_ms, (state, owner, token, started, attempts) = (
            SELECT CASE WHEN is_claimed THEN {CLAIMED} ELSE {QUEUED} END, CASE WHEN is_claimed THEN me.node END,
                CASE WHEN is_claimed THEN me.token_floor ELSE 0 END, CASE WHEN is_claimed AND u.start THEN s.stamp END,
                CASE WHEN is_claimed AND u.start THEN 1 ELSE 0 END
            FROM (SELECT u.claim AND coalesce(s.queue, 'default') <> ALL (me.paused) AND (it.closed IS NULL OR NOT it.closed ?| meshwork.labels_of(
                s.limit_key, s.tenant, s.queue, (SELECT h.name FROM meshwork.handlers h WHERE h.seq = s.handler)
            )) AS is_claimed OFFSET 0) mine
        )
        FROM u WHERE s.id = ANY (ARRAY[u.id]) AND (u.serial_key IS NULL OR u.nth_of_key = 1)
            AND s.state + 0 IN ({SCHEDULED}, {QUEUED}) AND s.due_by = {MONOTONIC_CLOCK} AND s.due_ms <= me.steady_ms
        RETURNING u.position, s.token, CASE WHEN s.started IS NOT NULL THEN 3 WHEN s.state = {CLAIMED} THEN 2 ELSE 1 END AS outcome
    LOOP
        it.outcomes[job.position] := job.outcome;
        it.tokens[job.position] := job.token;
    END LOOP;
END $$;
