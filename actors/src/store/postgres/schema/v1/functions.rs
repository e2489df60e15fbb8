//! The functions of migration 1. Migration 2 replaces `enqueue` and drops `settle_rest`.

/// Releases the jobs that wait for finished jobs.
pub(in super::super) const SETTLE: &str = r#"
-- These jobs have come, or may have ended: settles what they mean to others, and others to them. It is the last that a
-- transaction of the store's own does. What changes for whom a job waits, or which one is in front of a serial key,
-- has the slot of that until the commit: an advisory lock of "MESH" and a number, of which there are 1024, taken in
-- their order. Who has any waits for nobody: what others have locked, and what is more than `most`, is left unsettled.
-- A job can wait for those that were accepted before it, and for no others: so none waits in a circle.
--
-- Rows are looked up by arrays and in lateral queries, not by joins: a plan that was made while the tables were small
-- is kept, and as a join it may read all of them once many jobs have come.
CREATE FUNCTION meshwork.settle(jobs uuid[], most integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ended uuid[];
    failed uuid[];
    others uuid[];
    waiting uuid[];
    nths integer[];
    slots integer[];
    has_more boolean := cardinality(jobs) > most;
    is_first boolean := true;
    w record;
BEGIN
    IF has_more THEN
        INSERT INTO meshwork.unsettled (job) SELECT unnest(jobs[most + 1:]);
        jobs := jobs[:most];
    END IF;
    ended := jobs;

    -- Those that have come are noted on the jobs that they name. Nobody ends one of these meanwhile, and who does
    -- later sees that it is awaited.
    SELECT array_agg(p.job), array_agg(p.nth), array_agg(p.other) INTO waiting, nths, others FROM (
        SELECT p.job, p.nth, p.other FROM meshwork.prerequisites p
        WHERE p.job = ANY (jobs) AND NOT p.is_noted LIMIT most
    ) p;
    IF waiting IS NOT NULL THEN
        has_more := has_more OR cardinality(waiting) = most;
        WITH held AS MATERIALIZED (
            SELECT u.job, u.nth, s.id, s.state FROM unnest(waiting, nths, others) u(job, nth, other)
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
        SELECT ended || array_agg(DISTINCT h.id) INTO ended FROM held h WHERE h.state IN (4, 6, 7);
        -- What is not there has failed.
        SELECT array_agg(u.job), array_agg(u.nth) INTO waiting, nths
            FROM unnest(waiting, nths, others) u(job, nth, other) WHERE NOT EXISTS (
                SELECT FROM meshwork.job_states s
                WHERE s.id = u.other AND s.seq < (SELECT m.seq FROM meshwork.job_states m WHERE m.id = u.job) OFFSET 0
            );
        -- But for what had succeeded by the time when it was named.
        UPDATE meshwork.prerequisites p SET is_noted = true FROM unnest(waiting, nths) u(job, nth)
            WHERE p.job = ANY (waiting) AND p.nth = ANY (nths) AND p.job = u.job AND p.nth = u.nth AND p.has_ended;
    END IF;

    WHILE cardinality(ended) > 0 LOOP
        SELECT waiting || array_agg(p.job), nths || array_agg(p.nth) INTO waiting, nths FROM (
            SELECT p.job, p.nth FROM meshwork.job_states s
            CROSS JOIN LATERAL (
                SELECT p.job, p.nth FROM meshwork.prerequisites p
                WHERE p.other = s.id AND p.is_noted AND NOT p.has_ended OFFSET 0
            ) p
            WHERE s.id = ANY (ended) AND s.awaited AND s.state + 0 IN (4, 6, 7) LIMIT most
        ) p;
        slots := ARRAY(
            SELECT DISTINCT hashtext(what) & 1023 AS slot FROM (
                SELECT s.tenant || ' ' || s.serial_key FROM meshwork.job_states s
                WHERE s.id = ANY (ended) AND s.serial_key IS NOT NULL
                UNION ALL SELECT u.job::text FROM unnest(waiting) u(job)
            ) named(what) ORDER BY slot
        );
        IF is_first THEN
            PERFORM pg_advisory_xact_lock(1296388936, slot) FROM unnest(slots) slot;
        ELSIF EXISTS (
            SELECT FROM unnest(slots) slot WHERE NOT pg_try_advisory_xact_lock(1296388936, slot)
        ) THEN
            INSERT INTO meshwork.unsettled (job) SELECT unnest(ended);
            EXIT;
        END IF;
        is_first := false;

        -- Of each serial key the first that is left is behind nobody.
        WITH firsts AS MATERIALIZED (
            SELECT l.id FROM (
                SELECT DISTINCT s.tenant, s.serial_key FROM meshwork.job_states s
                WHERE s.id = ANY (ended) AND s.serial_key IS NOT NULL
            ) k
            CROSS JOIN LATERAL (
                SELECT s.id, s.due_by FROM meshwork.job_states s
                WHERE s.tenant = k.tenant AND s.serial_key = k.serial_key AND s.state IN (0, 1, 2, 5)
                ORDER BY s.due_by & 2, s.seq LIMIT 1
            ) l WHERE l.due_by & 2 = 2
        ),
        free AS MATERIALIZED (
            SELECT id FROM meshwork.job_states WHERE id = ANY (ARRAY(SELECT id FROM firsts))
            FOR NO KEY UPDATE SKIP LOCKED
        ),
        leads AS (
            UPDATE meshwork.job_states SET due_by = due_by - 2
            WHERE id = ANY (ARRAY(SELECT id FROM free)) AND state + 0 = 0 AND due_by & 2 = 2 RETURNING id
        )
        INSERT INTO meshwork.unsettled (job) SELECT id FROM firsts EXCEPT SELECT id FROM leads;
        EXIT WHEN waiting IS NULL;

        -- A job is due where nothing is left that it waits for, by its own time but not since longer than now; and it
        -- ends too where it depends on one that has not succeeded.
        failed := '{}';
        FOR w IN
            WITH free AS MATERIALIZED (
                SELECT u.job, u.nth, p.other, s.seq FROM unnest(waiting, nths) u(job, nth)
                CROSS JOIN LATERAL (
                    SELECT p.other FROM meshwork.prerequisites p
                    WHERE p.job = u.job AND p.nth = u.nth AND NOT p.has_ended OFFSET 0
                ) p
                CROSS JOIN LATERAL (
                    SELECT s.seq FROM meshwork.job_states s WHERE s.id = u.job FOR NO KEY UPDATE SKIP LOCKED
                ) s
            ),
            told AS (
                UPDATE meshwork.prerequisites p SET is_noted = true, has_ended = true, other = e.id
                FROM free f LEFT JOIN LATERAL (
                    SELECT s.id, s.state FROM meshwork.job_states s WHERE s.id = f.other AND s.seq < f.seq OFFSET 0
                ) e ON true
                WHERE p.job = ANY (ARRAY(SELECT job FROM free)) AND p.nth = ANY (ARRAY(SELECT nth FROM free))
                    AND p.job = f.job AND p.nth = f.nth AND (e.id IS NULL OR e.state IN (4, 6, 7))
                RETURNING p.job, p.must_succeed AND e.state IS DISTINCT FROM 4 AS fails
            ),
            ends AS (SELECT job, count(*) AS n, bool_or(fails) AS fails FROM told GROUP BY job)
            UPDATE meshwork.job_states s SET
                waits_for = s.waits_for - e.n,
                state = CASE WHEN e.fails THEN 7 ELSE 0 END,
                cause = CASE WHEN e.fails THEN 3 ELSE 0 END,
                finished_ms = CASE WHEN e.fails THEN c.unix_ms END,
                due_by = CASE WHEN s.waits_for > e.n THEN s.due_by
                    WHEN s.due_ms > c.unix_ms THEN s.due_by - 4 ELSE (s.due_by - 4) | 1 END,
                due_ms = CASE WHEN s.waits_for > e.n
                    OR s.due_ms > CASE s.due_by & 1 WHEN 0 THEN c.unix_ms ELSE c.steady_ms END
                    THEN s.due_ms ELSE c.steady_ms END
            FROM ends e CROSS JOIN meshwork.clock() c
            WHERE s.id = ANY (ARRAY(SELECT job FROM ends)) AND s.id = e.job AND s.state + 0 = 0 AND s.due_by >= 4
            RETURNING s.id, s.state, s.waits_for, s.priority,
                (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.affinity) AS node
        LOOP
            IF w.state = 7 THEN
                failed := failed || w.id;
            ELSIF w.waits_for = 0 THEN
                PERFORM pg_notify('meshwork', format('%s %s 0', w.node, w.priority));
            END IF;
        END LOOP;
        INSERT INTO meshwork.unsettled (job)
            SELECT s.id FROM meshwork.job_states s
            WHERE s.id = ANY (ended) AND s.awaited AND s.state + 0 IN (4, 6, 7) AND s.id <> ALL (failed) AND EXISTS (
                SELECT FROM meshwork.prerequisites p
                WHERE p.other = s.id AND p.is_noted AND NOT p.has_ended OFFSET 0
            );
        most := most - cardinality(waiting);
        has_more := has_more OR most <= 0;
        IF most <= 0 THEN
            INSERT INTO meshwork.unsettled (job) SELECT unnest(failed);
            EXIT;
        END IF;
        ended := failed;
        waiting := NULL;
        nths := NULL;
    END LOOP;
    -- Should the process freeze before its commit: nobody waits for its slots for long.
    PERFORM set_config('idle_in_transaction_session_timeout', '1s', true);
    IF others IS NOT NULL THEN
        INSERT INTO meshwork.unsettled (job) SELECT u.id FROM unnest(jobs) u(id)
            WHERE EXISTS (SELECT FROM meshwork.prerequisites p WHERE p.job = u.id AND NOT p.is_noted OFFSET 0);
    END IF;
    IF has_more THEN
        -- The next claim does the rest, and is to come soon.
        PERFORM pg_notify('meshwork', 'sql -32768 0');
    END IF;
END $$;

-- The same for what was left unsettled, the oldest first, and for jobs that have ended now.
CREATE FUNCTION meshwork.settle_rest(jobs uuid[], most integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    rest uuid[];
BEGIN
    WITH taken AS (
        DELETE FROM meshwork.unsettled WHERE seq = ANY (ARRAY(
            SELECT u.seq FROM meshwork.unsettled u ORDER BY u.seq LIMIT most FOR UPDATE SKIP LOCKED
        )) RETURNING job
    )
    SELECT array_agg(DISTINCT t.job) INTO rest FROM taken t;
    IF rest IS NOT NULL THEN
        INSERT INTO meshwork.handlers (name, queue)
            SELECT DISTINCT j.handler, coalesce(j.queue, 'default') FROM meshwork.jobs j WHERE j.id = ANY (ARRAY(
                SELECT s.id FROM meshwork.job_states s WHERE s.id = ANY (rest) AND s.handler = 0
            )) ORDER BY 1, 2
            ON CONFLICT DO NOTHING;
        UPDATE meshwork.job_states s SET handler = coalesce((
            SELECT h.seq FROM (SELECT j.handler, j.queue FROM meshwork.jobs j WHERE j.id = s.id OFFSET 0) j
            JOIN meshwork.handlers h ON h.name = j.handler AND h.queue = coalesce(j.queue, 'default')
        ), 0) WHERE s.id = ANY (rest) AND s.handler = 0;
    END IF;
    PERFORM meshwork.settle(jobs || rest, most);
END $$;
"#;

/// The functions that run in applications' and handlers' transactions.
pub(in super::super) const ENQUEUE: &str = r#"
-- Accepts a job in the caller's transaction: there is one if that is committed, and nodes are told of it then.
-- For programs in any language, and any role that may use the schema. Without a node that is known it is anyone's. It
-- begins after the jobs of `after` have succeeded, and those of `after_end` ended. Answers the job's id; that of
-- another where one has its unique key.
--
-- It adds rows, and neither locks nor changes any that is there. So however long the transaction goes on, it holds up
-- nobody, but for those who enqueue a job with the same id or unique key.
CREATE FUNCTION meshwork.enqueue(
    handler text,
    arguments text,
    key text DEFAULT NULL,
    tenant text DEFAULT 'default',
    priority integer DEFAULT 0,
    run_at timestamptz DEFAULT NULL,
    delay interval DEFAULT NULL,
    expires_at timestamptz DEFAULT NULL,
    expires_in interval DEFAULT NULL,
    unique_key text DEFAULT NULL,
    serial_key text DEFAULT NULL,
    max_attempts bigint DEFAULT 5,
    at_most_once boolean DEFAULT false,
    id uuid DEFAULT NULL,
    node text DEFAULT 'sql',
    origin text DEFAULT NULL,
    pinned boolean DEFAULT false,
    backoff_ms bigint DEFAULT NULL,
    backoff_max_ms bigint DEFAULT NULL,
    timeout_ms bigint DEFAULT NULL,
    traceparent text DEFAULT NULL,
    tracestate text DEFAULT NULL,
    after uuid[] DEFAULT '{}',
    after_end uuid[] DEFAULT '{}',
    queue text DEFAULT 'default'
) RETURNS uuid LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
DECLARE
    now record;
    at_ms bigint := (extract(epoch FROM enqueue.run_at) * 1000)::bigint;
    delay_ms bigint := (extract(epoch FROM enqueue.delay) * 1000)::bigint;
    expires_at_ms bigint := (extract(epoch FROM enqueue.expires_at) * 1000)::bigint;
    expires_in_ms bigint := (extract(epoch FROM enqueue.expires_in) * 1000)::bigint;
    job uuid := enqueue.id;
    named uuid[] := coalesce(enqueue.after, '{}') || coalesce(enqueue.after_end, '{}');
    -- What has succeeded stays so, also where it is removed before this is committed.
    done uuid[] := ARRAY(SELECT s.id FROM meshwork.job_states s WHERE s.id = ANY (named) AND s.state + 0 = 4);
    others integer := (SELECT count(*) FROM unnest(named) u(id) WHERE u.id IS NULL OR u.id <> ALL (done));
    waits boolean := cardinality(named) > 0 OR enqueue.serial_key IS NOT NULL;
    name text;
    handler_seq integer;
    whose record;
    holder uuid;
BEGIN
    FOREACH name IN ARRAY
        ARRAY[
            enqueue.handler, enqueue.tenant, enqueue.queue, enqueue.node, coalesce(enqueue.origin, enqueue.node)
        ]
    LOOP
        IF name IS NULL OR name !~ '^[^[:space:][:cntrl:]\u00a0\u00ad\u061c\u1680\u180e\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff\ufff9-\ufffb]+$' OR octet_length(name) > 64 THEN
            RAISE invalid_parameter_value USING
                MESSAGE = format('%L is no name: a name is 1 to 64 bytes of visible text', name);
        END IF;
    END LOOP;
    IF enqueue.arguments IS NULL OR octet_length(enqueue.arguments) > 1048576
        OR greatest(
            octet_length(enqueue.key), octet_length(enqueue.unique_key), octet_length(enqueue.serial_key)
        ) > 256
    THEN
        RAISE invalid_parameter_value USING
            MESSAGE = 'a job has arguments, of at most 1 MiB, and a key 256 bytes';
    END IF;
    IF enqueue.max_attempts IS NULL OR enqueue.max_attempts NOT BETWEEN 1 AND 4294967295 THEN
        RAISE invalid_parameter_value USING MESSAGE = 'a job has at least one attempt';
    END IF;
    IF least(enqueue.backoff_ms, enqueue.backoff_max_ms) < 0 OR enqueue.timeout_ms < 1 THEN
        RAISE invalid_parameter_value USING
            MESSAGE = 'a backoff is not negative, and a time-out at least a millisecond';
    END IF;
    IF num_nonnulls(enqueue.backoff_ms, enqueue.backoff_max_ms) = 1 THEN
        RAISE invalid_parameter_value USING MESSAGE = 'backoff_ms and backoff_max_ms are given together';
    END IF;
    -- They are what the handler reads.
    PERFORM enqueue.arguments::json;
    SELECT * INTO now FROM meshwork.clock();
    IF job IS NULL THEN
        -- Version 7: the time, then chance.
        job := encode(
            set_bit(set_bit(overlay(
                uuid_send(gen_random_uuid()) PLACING substring(int8send(now.unix_ms) FROM 3)
                FROM 1 FOR 6
            ), 52, 1), 53, 1), 'hex'
        )::uuid;
    END IF;
    -- What has passed has passed at zero. (`greatest` passes nulls by.)
    at_ms := CASE WHEN at_ms < 0 THEN 0 ELSE at_ms END;
    delay_ms := CASE WHEN delay_ms < 0 THEN 0 ELSE delay_ms END;
    expires_at_ms := CASE WHEN expires_at_ms < 0 THEN 0 ELSE expires_at_ms END;
    expires_in_ms := CASE WHEN expires_in_ms < 0 THEN 0 ELSE expires_in_ms END;
    SELECT h.seq INTO handler_seq FROM meshwork.handlers h
        WHERE h.name = enqueue.handler AND h.queue = enqueue.queue;
    SELECT n.seq, n.id INTO whose FROM meshwork.nodes n
        WHERE n.id IN (enqueue.node, 'sql') ORDER BY n.id = 'sql' LIMIT 1;
    FOR tries IN 1..9 LOOP
        INSERT INTO meshwork.job_states AS s (
            id, due_ms, token, affinity, handler, priority, state, due_by, waits_for, tenant, unique_of, unique_key,
            serial_key, expires_by, expires_ms
        ) VALUES (
            job,
            CASE WHEN at_ms > now.unix_ms THEN at_ms
                 ELSE now.steady_ms + least(coalesce(delay_ms, 0), 9223372036854775807 - now.steady_ms) END,
            0, whose.seq, coalesce(handler_seq, 0), enqueue.priority,
            CASE WHEN waits OR at_ms > now.unix_ms OR delay_ms > 0 THEN 0 ELSE 1 END,
            CASE WHEN at_ms > now.unix_ms THEN 0 ELSE 1 END
                + CASE WHEN enqueue.serial_key IS NOT NULL THEN 2 ELSE 0 END + CASE WHEN others > 0 THEN 4 ELSE 0 END,
            others, enqueue.tenant, CASE WHEN enqueue.unique_key IS NOT NULL THEN enqueue.handler END,
            enqueue.unique_key, enqueue.serial_key,
            CASE WHEN expires_at_ms IS NOT NULL THEN 0 WHEN expires_in_ms IS NOT NULL THEN 1 END,
            CASE WHEN expires_at_ms IS NOT NULL OR expires_in_ms IS NULL THEN expires_at_ms
                 ELSE now.steady_ms + least(expires_in_ms, 9223372036854775807 - now.steady_ms) END
        ) ON CONFLICT DO NOTHING;
        EXIT WHEN FOUND;
        IF EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = job) THEN
            RETURN job;
        END IF;
        SELECT s.id INTO holder FROM meshwork.job_states s
            WHERE s.unique_of = enqueue.handler AND s.tenant = enqueue.tenant AND s.unique_key = enqueue.unique_key
                AND s.state IN (0, 1, 2, 5);
        IF FOUND THEN
            RETURN holder;
        END IF;
        -- It has ended since.
        IF tries = 9 THEN
            RAISE serialization_failure USING MESSAGE = 'others take the unique key again and again';
        END IF;
    END LOOP;
    INSERT INTO meshwork.jobs (
        id, handler, arguments, key, tenant, priority, run_at_ms, delay_ms, max_attempts, pinned, origin,
        enqueued_ms, backoff_ms, backoff_max_ms, timeout_ms, at_most_once, expires_at_ms, expires_after_ms,
        trace, queue
    ) VALUES (
        job, enqueue.handler, enqueue.arguments, enqueue.key, enqueue.tenant, enqueue.priority, at_ms, delay_ms,
        enqueue.max_attempts, enqueue.pinned, coalesce(enqueue.origin, enqueue.node), now.unix_ms,
        enqueue.backoff_ms, enqueue.backoff_max_ms, enqueue.timeout_ms, enqueue.at_most_once, expires_at_ms,
        expires_in_ms,
        -- Who reads it leaves out what is invalid.
        left(enqueue.traceparent || coalesce(' ' || nullif(enqueue.tracestate, ''), ''), 1024),
        nullif(enqueue.queue, 'default')
    );
    INSERT INTO meshwork.prerequisites (job, nth, other, must_succeed, has_ended)
        SELECT job, u.nth - 1, u.id, u.nth <= coalesce(cardinality(enqueue.after), 0),
            coalesce(u.id = ANY (done), false)
        FROM unnest(named) WITH ORDINALITY u(id, nth);
    IF waits OR handler_seq IS NULL THEN
        INSERT INTO meshwork.unsettled (job) VALUES (job);
    END IF;
    PERFORM pg_notify('meshwork', format(
        '%s %s %s', whose.id, enqueue.priority, greatest(at_ms - now.unix_ms, delay_ms, 0)
    ));
    RETURN job;
END $$;

-- Ends a job in its handler's transaction, or undoes that: a run that has lost its job commits nothing. Where others
-- wait for it, the node that has run it is told with the commit, and settles that.
CREATE FUNCTION meshwork.finish(job uuid, job_token bigint, job_result text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    ended record;
BEGIN
    UPDATE meshwork.job_states s
        SET state = 4, result = job_result, error = NULL, finished_ms = c.unix_ms
        FROM meshwork.clock() c
        WHERE s.id = job AND s.token = job_token AND s.state + 0 = 2 AND s.started IS NOT NULL
        RETURNING s.priority, (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.owner) AS node,
            s.serial_key IS NOT NULL OR s.awaited AS is_followed
        INTO ended;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'the job has a new owner' USING ERRCODE = 'MW001';
    END IF;
    IF ended.is_followed THEN
        INSERT INTO meshwork.unsettled (job) VALUES (job);
        PERFORM pg_notify('meshwork', format('%s %s 0', ended.node, ended.priority));
    END IF;
    -- Should the process freeze before its commit: nobody waits for the row for long.
    PERFORM set_config('idle_in_transaction_session_timeout', '3s', true);
END $$;
"#;
