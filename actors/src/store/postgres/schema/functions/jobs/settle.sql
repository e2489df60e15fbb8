-- Settles jobs, which releases those that wait for a serial key or a prerequisite.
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
        PERFORM meshwork.leave_unsettled(step.failed), pg_notify('meshwork', '{JOBS_DUE}');
    END IF;
    -- A process that freezes before its commit must not keep its slots for long.
    PERFORM set_config('idle_in_transaction_session_timeout', '1s', true);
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
            WHERE EXISTS (SELECT FROM ONLY meshwork.job_states s WHERE s.id = u.id AND s.stamp = first_stamp + u.position OFFSET 0)
        )
        UPDATE ONLY meshwork.job_states s SET started_ms = me.unix_ms, {NOTE_CLAIM}, (state, owner, token, started, attempts) = (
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

-- Settles the jobs' debounce keys, then their mail and families, and then their serial keys and dependants. A caller
-- that is about to claim passes the time as `queue_ms`; see `toggle_behind`.
CREATE OR REPLACE FUNCTION meshwork.settle(jobs uuid[], most integer, queue_ms bigint) RETURNS void LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    has_bursts boolean;
    has_parents boolean;
    has_families boolean;
BEGIN
    -- A deleted job may still be unwinding.
    SELECT EXISTS (SELECT FROM meshwork.debounced d WHERE d.job = ANY (jobs[:most])),
        EXISTS (SELECT FROM meshwork.mail m WHERE m.child = ANY (jobs[:most]) AND m.child IS NOT NULL AND m.ready_ms IS NULL),
        EXISTS (SELECT FROM unnest(jobs[:most]) u(id) WHERE (SELECT meshwork.has_family(s) FROM meshwork.job_states s WHERE s.id = u.id) IS NOT FALSE)
    INTO has_bursts, has_parents, has_families;
    IF has_parents AND cardinality(jobs) <= most THEN
        jobs := (meshwork.report_successes(jobs, false)).jobs;
        IF jobs = '{}' THEN
            RETURN;
        END IF;
    END IF;
    IF has_bursts THEN
        jobs := jobs || (meshwork.settle_bursts(jobs, most)).followed;
    END IF;
    IF has_parents OR has_families THEN
        jobs := jobs || meshwork.settle_mail(jobs[:most], 2 * most);
    END IF;
    PERFORM meshwork.settle_waits(jobs, most, queue_ms);
    IF current_setting('meshwork.fronts', true) <> '' THEN
        PERFORM meshwork.queue_fronts();
    END IF;
    IF current_setting('meshwork.joining', true) <> '' THEN
        PERFORM meshwork.join_keys(queue_ms);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION meshwork.settle(jobs uuid[], most integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM meshwork.settle(jobs, most, NULL);
END $$;
