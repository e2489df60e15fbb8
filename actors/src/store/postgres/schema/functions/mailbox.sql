-- Signals and waits. `protocol/src/store/mailbox.rs` has the rules.
--
-- The row of a job in `job_states` is the lock of its mailbox. An entry is added or completed first, and then the job is
-- woken under that lock. A job that is running then is marked as `awaited`, so that its snooze checks again.

-- Notifies the nodes that the jobs are placed on, or all nodes if that one cannot run its job.
CREATE OR REPLACE FUNCTION meshwork.nudge(jobs uuid[], now_ms bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_notify('meshwork', format('%s %s %s', coalesce((
        SELECT n.id FROM meshwork.nodes n WHERE n.seq = u.affinity AND NOT n.reaped AND n.queues IS NULL
            AND EXISTS (SELECT FROM meshwork.handlers_of_sets h WHERE h.digest = n.handlers AND h.handler = u.handler)
    ), 'sql'), u.priority, greatest(u.due_ms - now_ms, 0))) FROM (
        SELECT s.affinity, s.handler, max(s.priority) AS priority, min(s.due_ms) AS due_ms
        FROM meshwork.job_states s WHERE s.id = ANY (jobs) GROUP BY 1, 2
    ) u;
END $$;

-- Returns the oldest unread signal of a source. Concurrent senders may have stored it twice.
CREATE OR REPLACE FUNCTION meshwork.next_signal(of_job uuid, of_source text) RETURNS SETOF meshwork.mail LANGUAGE sql STABLE AS $$
    SELECT * FROM meshwork.mail m WHERE m.job = of_job AND m.source = of_source AND NOT m.is_read AND NOT EXISTS (
        SELECT FROM meshwork.mail r WHERE r.job = of_job AND r.source = of_source AND r.id = m.id AND r.is_read OFFSET 0
    ) ORDER BY m.seq LIMIT 1
$$;

-- Returns the source that answers a wait, or null. Children tend to finish in order, so the search for an unfinished one
-- begins with the last.
CREATE OR REPLACE FUNCTION meshwork.answer_to(wait meshwork.steps) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN (
        SELECT u.source FROM unnest(string_to_array(wait.awaits, E'\n')) WITH ORDINALITY u(source, nth), LATERAL (SELECT CASE
            WHEN u.source LIKE 'signal %' THEN (SELECT m.ready_ms FROM meshwork.next_signal(wait.job, u.source) m)
            WHEN (
                SELECT m.seq FROM meshwork.mail m WHERE m.job = wait.job AND m.source = u.source AND m.ready_ms IS NULL
                ORDER BY m.seq DESC LIMIT 1
            ) IS NULL THEN (SELECT max(m.ready_ms) FROM meshwork.mail m WHERE m.job = wait.job AND m.source = u.source)
        END AS ms OFFSET 0) ready
        WHERE ready.ms <= coalesce(wait.wake_ms, ready.ms) ORDER BY ready.ms, u.nth LIMIT 1
    );
END $$;

-- Polls the wait of a running job whose row is locked. Returns the JSON form of `Saved`.
CREATE OR REPLACE FUNCTION meshwork.poll_wait(wait meshwork.steps, room bigint, now_ms bigint) RETURNS json LANGUAGE plpgsql AS $$
DECLARE
    ready text := meshwork.answer_to(wait);
    signal meshwork.mail;
    payloads text;
BEGIN
    IF ready LIKE 'signal %' THEN
        SELECT * INTO signal FROM meshwork.next_signal(wait.job, ready) m WHERE octet_length(m.payload) <= room;
        UPDATE meshwork.mail m SET is_read = true, payload = NULL WHERE m.job = wait.job AND m.source = ready AND m.id = signal.id;
        payloads := signal.payload;
    ELSIF ready IS NOT NULL THEN
        SELECT string_agg(m.payload, ',' ORDER BY m.seq) INTO payloads FROM meshwork.mail m WHERE m.job = wait.job AND m.source = ready
            AND (SELECT sum(octet_length(o.payload)) FROM meshwork.mail o WHERE o.job = wait.job AND o.source = ready) <= room;
    END IF;
    wait.result := CASE WHEN ready IS NOT NULL THEN '{"source":' || to_json(ready) || ',"values":[' || payloads || ']}'
        WHEN wait.wake_ms <= now_ms THEN 'null' END;
    UPDATE meshwork.steps w SET token = wait.token, result = wait.result,
        awaits = CASE WHEN wait.result IS NULL THEN wait.awaits END, wake_ms = CASE WHEN wait.result IS NULL THEN w.wake_ms END
    WHERE w.job = wait.job AND w.name = wait.name AND (w.token, w.awaits, w.result) IS DISTINCT FROM (wait.token, wait.awaits, wait.result);
    RETURN CASE WHEN wait.result IS NOT NULL THEN json_build_object('answered', wait.result)
        WHEN ready IS NULL THEN json_build_object('waiting', wait.wake_ms - now_ms) ELSE '"too_large"' END;
END $$;

-- Makes a snoozed job due if one of its waits has a ready source, and returns whether it did. The job's row is locked.
CREATE OR REPLACE FUNCTION meshwork.wake(it meshwork.job_states, now_ms bigint) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF it.state = {SCHEDULED} AND it.has_steps THEN
        UPDATE meshwork.job_states s SET due_ms = now_ms WHERE s.id = it.id AND it.due_ms > now_ms AND EXISTS (
            SELECT FROM meshwork.steps w WHERE w.job = it.id AND w.token = it.token
                AND CASE WHEN w.awaits IS NOT NULL THEN meshwork.answer_to(w) IS NOT NULL END
        );
        RETURN FOUND;
    END IF;
    UPDATE meshwork.job_states s SET has_steps = true, awaited = s.awaited OR s.started IS NOT NULL
    WHERE s.id = it.id AND (s.has_steps IS NULL OR s.started IS NOT NULL AND NOT s.awaited);
    RETURN false;
END $$;

-- Adds a signal to the mailbox of `job`, or else of the holder of a unique key. `outcome` names a variant of `Posted`.
-- This locks nothing, and the job has to be settled afterwards.
CREATE OR REPLACE FUNCTION meshwork.post_signal(
    INOUT job uuid, handler text, tenant text, unique_key text, name text, id text, payload text, is_from_sql boolean, OUT outcome text
) LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    sent_to text := handler || ' ' || tenant || ' ' || name || ' ' || id || chr(10) || unique_key;
BEGIN
    IF job IS NULL THEN
        job := (SELECT m.job FROM meshwork.mail m WHERE m.address = sent_to LIMIT 1);
    END IF;
    IF job IS NULL THEN
        SELECT s.id INTO job FROM meshwork.job_states s
        WHERE s.unique_of = handler AND s.tenant = tenant AND s.unique_key = unique_key AND s.state IN ({UNFINISHED});
    END IF;
    SELECT CASE WHEN m.is_known THEN 'stored' WHEN s.id IS NULL THEN 'unknown' WHEN s.state IN ({FINISHED}) THEN 'finished'
        WHEN m.unread >= {UNREAD_SIGNALS_MAX} THEN 'full' END
    INTO outcome FROM (
        SELECT bool_or(m.source = 'signal ' || name AND m.id = id) AS is_known, count(*) FILTER (WHERE NOT m.is_read) AS unread
        FROM meshwork.mail m WHERE m.job = job AND m.source LIKE 'signal %'
    ) m LEFT JOIN meshwork.job_states s ON s.id = job;
    IF outcome IS NULL THEN
        INSERT INTO meshwork.mail (job, source, id, payload, address, is_from_sql, at_ms, ready_ms)
        SELECT job, 'signal ' || name, id, payload, sent_to, is_from_sql, c.unix_ms, c.steady_ms FROM meshwork.clock() c;
        outcome := 'stored';
    END IF;
END $$;

-- Sends a signal in the caller's transaction, and returns the id of its job. Give either `job`, or `handler` and
-- `unique_key`. Of several signals with one job, name and `id`, one is delivered. Like `enqueue`, it only adds rows.
CREATE OR REPLACE FUNCTION meshwork.signal(
    job uuid DEFAULT NULL, name text DEFAULT NULL, payload text DEFAULT 'null', id text DEFAULT NULL,
    handler text DEFAULT NULL, unique_key text DEFAULT NULL, tenant text DEFAULT 'default'
) RETURNS uuid LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET jit = off SET standard_conforming_strings = on AS $$
DECLARE
    problem text := coalesce(meshwork.name_problem(name), CASE
        WHEN num_nonnulls(handler, unique_key) <> 2 * (job IS NULL)::integer THEN 'give either job, or both handler and unique_key'
        WHEN octet_length(payload) > {SIGNAL_BYTES_MAX} OR payload::json IS NULL THEN 'payload must be JSON of at most {SIGNAL_BYTES_MAX} bytes'
        WHEN octet_length(id) NOT BETWEEN 1 AND {KEY_BYTES_MAX} OR meshwork.has_control(id) THEN
            'id must be 1 to {KEY_BYTES_MAX} bytes without control characters'
    END);
    sent record;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = problem;
    END IF;
    sent := meshwork.post_signal(job, handler, tenant, unique_key, name, coalesce(id, gen_random_uuid()::text), payload, true);
    IF sent.outcome = 'unknown' THEN
        RAISE no_data_found USING MESSAGE = 'the signal was not sent: there is no ' || coalesce(
            'job ' || job, format('unfinished `%s` job of tenant `%s` with the unique key %L', handler, tenant, left(unique_key, {KEY_BYTES_MAX}))
        );
    ELSIF sent.outcome = 'finished' THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = format('the signal was not sent: job %s has finished', sent.job);
    ELSIF sent.outcome = 'full' THEN
        RAISE program_limit_exceeded USING MESSAGE = format(
            'the signal was not sent: job %s has {UNREAD_SIGNALS_MAX} unread signals; send it again when the job has received some', sent.job
        );
    END IF;
    RETURN sent.job;
END $$;
