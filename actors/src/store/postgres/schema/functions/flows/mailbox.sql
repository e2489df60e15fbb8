-- Answers waits and wakes their jobs. `protocol/src/store/flows/mailbox.rs` has the rules.
--
-- The row of a job in `job_states` is the lock of its mailbox. An entry is added or completed first, and then *delivered*
-- under that lock. Of two children that finish at once, the second to get the lock therefore sees both outcomes. A job
-- with mail is marked as `awaited`, so that its snooze checks its waits again.

-- The planner inlines these three, which match the indexes `pending_mail`, `signal_ids` and `open_waits`.
CREATE OR REPLACE FUNCTION meshwork.is_pending(m meshwork.mail) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN {IS_SIGNAL(m.source)} THEN NOT m.is_read ELSE m.ready_ms IS NULL END
$$;

CREATE OR REPLACE FUNCTION meshwork.is_signal(m meshwork.mail, job uuid, source text, id text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT m.child IS NULL AND m.job::text || m.source || ' ' || m.id = job::text || source || ' ' || id
$$;

-- The job of an open wait, followed by its source if it has only one.
CREATE OR REPLACE FUNCTION meshwork.wait_key(w meshwork.steps) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT w.job::text || CASE WHEN strpos(w.awaits, chr(10)) = 0 THEN w.awaits ELSE '' END
$$;

-- Notifies the node that a job is placed on, or all nodes if that one cannot run the job. Returns true.
CREATE OR REPLACE FUNCTION meshwork.nudge_node(node integer, lane integer, priority smallint, due_in_ms bigint)
RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    target text;
BEGIN
    SELECT n.id INTO target FROM meshwork.nodes n
    WHERE n.seq = node AND NOT n.reaped AND n.queues IS NULL
        AND EXISTS (SELECT FROM meshwork.handlers_of_sets h WHERE h.digest = n.handlers AND h.handler = lane);
    RETURN pg_notify('meshwork', format('%s %s %s', coalesce(target, 'sql'), priority, greatest(due_in_ms, 0))) IS NOT NULL;
END $$;

CREATE OR REPLACE FUNCTION meshwork.nudge(jobs uuid[], now_ms bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM meshwork.nudge_node(s.affinity, s.handler, max(s.priority), min(s.due_ms) - now_ms)
    FROM ONLY meshwork.job_states s WHERE s.id = ANY (jobs) GROUP BY s.affinity, s.handler;
END $$;

-- Children tend to finish in order, so the search for an unfinished one begins with the last.
CREATE OR REPLACE FUNCTION meshwork.has_pending(of_job uuid, of_source text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    PERFORM FROM meshwork.mail m WHERE meshwork.is_pending(m) AND m.job::text || m.source = of_job::text || of_source ORDER BY m.seq DESC LIMIT 1;
    RETURN FOUND;
END $$;

-- Cuts the error in the outcome of a child to this many characters.
CREATE OR REPLACE FUNCTION meshwork.shorten_outcome(outcome text, chars integer) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    kind text := split_part(outcome, '"', 2);
    error text := outcome::json -> kind ->> 'error';
BEGIN
    RETURN CASE WHEN length(error) > chars THEN format(
        '{"%s":{"error":%s,"attempts":%s}}', kind,
        -- This encoding counts bytes, and could split a character.
        to_json(CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN regexp_replace(left(error, chars), '[^[:ascii:]]+$', '') ELSE left(error, chars) END),
        outcome::json -> kind -> 'attempts'
    ) ELSE outcome END;
END $$;

-- Returns the source that answers a wait, if any, and the id of its signal. `payloads` is null if they exceed `room`.
-- The function is stable so that it has one snapshot, because a retry can make the entry of a child pending again.
CREATE OR REPLACE FUNCTION meshwork.answer_to(
    of_job uuid, awaits text, deadline_ms bigint, room bigint, OUT ready text, OUT signal text, OUT payloads text
) LANGUAGE plpgsql STABLE AS $$
DECLARE
    of_source text;
    next record;
    first record;
BEGIN
    FOREACH of_source IN ARRAY string_to_array(awaits, chr(10)) LOOP
        IF {IS_SIGNAL(of_source)} THEN
            -- Concurrent senders may have stored a signal twice. An unchecked one may repeat a signal that another job has received.
            SELECT coalesce(m.ready_ms, meshwork.steady_ms(m.at_ms)) AS ready_ms, m.id, m.payload, octet_length(m.payload)::bigint AS bytes, 1 AS count
            INTO next FROM meshwork.mail m
            WHERE meshwork.is_pending(m) AND m.job::text || m.source = of_job::text || of_source
                AND (m.ready_ms IS NOT NULL OR NOT EXISTS (SELECT FROM meshwork.mail r WHERE r.address = m.address AND r.is_read OFFSET 0))
                AND NOT EXISTS (SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, of_job, of_source, m.id) AND r.is_read OFFSET 0)
            ORDER BY m.seq LIMIT 1;
        ELSE
            CONTINUE WHEN meshwork.has_pending(of_job, of_source);
            SELECT max(m.ready_ms) AS ready_ms, NULL::text AS id, min(m.payload) FILTER (WHERE octet_length(m.payload) <= {CHILD_ERROR_CHARS_MIN}) AS payload,
                sum(CASE WHEN starts_with(m.payload, '{"succeeded":') THEN octet_length(m.payload) ELSE 0 END) AS bytes, count(*)::integer
            INTO next FROM meshwork.mail m WHERE m.job = of_job AND m.source = of_source;
        END IF;
        IF next.ready_ms <= coalesce(deadline_ms, next.ready_ms) THEN
            ready := of_source;
            first := next;
            deadline_ms := next.ready_ms - 1;
        END IF;
    END LOOP;
    IF ready IS NULL THEN
        RETURN;
    ELSIF first.bytes <= room AND first.count = 1 AND first.payload IS NOT NULL THEN
        signal := first.id;
        payloads := first.payload;
    ELSIF first.bytes <= room THEN
        SELECT string_agg(CASE WHEN starts_with(m.payload, '{"succeeded":') THEN m.payload
            ELSE meshwork.shorten_outcome(m.payload, greatest({CHILD_ERROR_CHARS_MIN}, {CHILD_ERRORS_CHARS} / first.count)) END, ',' ORDER BY m.seq)
        INTO payloads FROM meshwork.mail m WHERE m.job = of_job AND m.source = ready;
    END IF;
END $$;

-- Polls an open wait of a running job whose row is locked, and stores the wait unless it is `known`. Returns the JSON
-- form of `Saved`.
CREATE OR REPLACE FUNCTION meshwork.poll_wait(
    unix_ms bigint, flow uuid, flow_token bigint, step text, sources text, timeout_ms bigint, room bigint, known meshwork.steps, attempts integer
) RETURNS json LANGUAGE plpgsql AS $$
DECLARE
    now_ms bigint := meshwork.steady_ms(unix_ms);
    deadline_ms bigint := CASE WHEN known.seq IS NULL THEN meshwork.after(now_ms, timeout_ms) ELSE known.wake_ms END;
    answer record := meshwork.answer_to(flow, sources, deadline_ms, room);
    arrival text := CASE WHEN answer.ready IS NOT NULL THEN '{"source":' || to_json(answer.ready) || ',"values":[' || answer.payloads || ']}'
        WHEN deadline_ms <= now_ms AND room IS NOT NULL THEN 'null' END;
    is_ready boolean := answer.ready IS NOT NULL OR (deadline_ms <= now_ms) IS TRUE;
BEGIN
    IF known.seq IS NULL THEN
        INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result, wake_ms, awaits, answered_ms) VALUES (
            flow, flow_token, unix_ms, attempts, step, arrival, CASE WHEN arrival IS NULL THEN deadline_ms END, CASE WHEN arrival IS NULL THEN sources END,
            CASE WHEN arrival IS NOT NULL THEN unix_ms END
        ) RETURNING seq INTO known.seq;
    ELSIF arrival IS NOT NULL THEN
        UPDATE meshwork.steps w SET token = flow_token, result = arrival, answered_ms = unix_ms, wake_ms = NULL, awaits = NULL, is_quiet = NULL WHERE w.job = flow AND w.name = step;
    ELSIF known.token <> flow_token OR known.awaits IS DISTINCT FROM sources OR is_ready THEN
        known.is_quiet := NOT is_ready AND (known.is_quiet OR known.token <> flow_token);
        UPDATE meshwork.steps w SET token = flow_token, awaits = sources, is_quiet = known.is_quiet WHERE w.job = flow AND w.name = step;
        UPDATE ONLY meshwork.job_states s SET has_quiet_waits = true WHERE s.id = flow AND s.has_quiet_waits IS NULL AND known.is_quiet;
    END IF;
    IF answer.signal IS NOT NULL THEN
        UPDATE meshwork.mail m SET is_read = true, payload = NULL, read_by = known.seq WHERE meshwork.is_signal(m, flow, answer.ready, answer.signal);
        IF NOT FOUND THEN
            RAISE serialization_failure USING MESSAGE = 'a repeat of the signal reached another job during the poll';
        END IF;
    END IF;
    RETURN CASE WHEN arrival IS NOT NULL THEN json_build_object('answered', arrival)
        WHEN NOT is_ready THEN json_build_object('waiting', deadline_ms - now_ms) WHEN room IS NULL THEN '"ready"' ELSE '"too_large"' END;
END $$;

-- Makes a suspended job due if one of its waits has a ready source, unless it is halted. Its row is locked. With
-- `of_source`, only the waits for that source are tested. A node is notified, unless `signal_before_claim` has put that off.
CREATE OR REPLACE FUNCTION meshwork.wake(of_job uuid, of_token bigint, of_source text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    now_ms bigint := meshwork.steady_ms(meshwork.unix_ms());
    is_nudged boolean;
BEGIN
    IF of_source IS NULL THEN
        PERFORM FROM meshwork.steps w
        WHERE w.awaits IS NOT NULL AND meshwork.wait_key(w) COLLATE "C" BETWEEN of_job::text AND of_job::text || '~' AND w.token + 0 = of_token
            AND (meshwork.answer_to(of_job, w.awaits, w.wake_ms, NULL)).ready IS NOT NULL LIMIT 1;
    ELSE
        PERFORM FROM meshwork.steps w
        WHERE w.awaits IS NOT NULL AND meshwork.wait_key(w) COLLATE "C" = ANY (ARRAY[of_job::text, of_job::text || of_source]) AND w.token + 0 = of_token
            AND of_source = ANY (string_to_array(w.awaits, chr(10))) AND (meshwork.answer_to(of_job, of_source, w.wake_ms, NULL)).ready IS NOT NULL LIMIT 1;
    END IF;
    IF FOUND THEN
        UPDATE ONLY meshwork.job_states s SET due_ms = now_ms WHERE s.id = of_job AND s.due_ms + 0 > now_ms AND ({IS_HALTED(s, now_ms)}) IS NOT TRUE
        RETURNING CASE WHEN current_setting('meshwork.claims_woken', true) IS DISTINCT FROM 'on'
            THEN meshwork.nudge_node(s.affinity, s.handler, s.priority, 0) END INTO is_nudged;
    END IF;
END $$;

-- Leaves jobs, or the delivery of their source, to the next claim of any node.
CREATE OR REPLACE FUNCTION meshwork.settle_soon(jobs uuid[], of_source text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO meshwork.unsettled (job, source) SELECT DISTINCT unnest(jobs), of_source;
    -- An application's transaction can keep an expired job locked, and nodes must not spin on that.
    PERFORM pg_notify('meshwork', '{JOBS_DUE}') FROM unnest(jobs) u(id), meshwork.clock() c
    WHERE (SELECT meshwork.is_expired(s, c.unix_ms, c.steady_ms) FROM ONLY meshwork.job_states s WHERE s.id = u.id) IS NOT TRUE LIMIT 1;
END $$;

-- Tells a job that an entry of a source has arrived: it wakes a snoozed job, and notifies the node of a running one.
-- It waits for no job's row. If that node is `caller`, it returns true instead, because a notification wakes a session of every
-- node.
CREATE OR REPLACE FUNCTION meshwork.deliver(of_job uuid, of_source text, caller integer DEFAULT NULL) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    it record;
BEGIN
    SELECT s.state, s.token, s.owner, s.has_quiet_waits, s.has_steps AND s.awaited AS is_marked,
        (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.owner AND s.state = {CLAIMED} AND s.started IS NOT NULL) AS node
    INTO it FROM meshwork.job_states s WHERE s.id = of_job FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        SELECT (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.owner AND s.state = {CLAIMED} AND s.started IS NOT NULL)
        INTO it.node FROM meshwork.job_states s WHERE s.id = of_job;
        IF FOUND THEN
            PERFORM meshwork.settle_soon(ARRAY[of_job], of_source);
        ELSE
            -- The job was deleted while a signal was uncommitted.
            DELETE FROM meshwork.mail m WHERE m.job = of_job;
        END IF;
    ELSIF it.is_marked IS NOT TRUE THEN
        UPDATE meshwork.job_states s SET has_steps = true, awaited = true WHERE s.id = of_job;
    END IF;
    IF {NOT_SIGNAL(of_source)} AND meshwork.has_pending(of_job, of_source) THEN
        RETURN false;
    END IF;
    IF it.has_quiet_waits THEN
        UPDATE meshwork.steps w SET is_quiet = NULL, token = it.token
        WHERE w.awaits IS NOT NULL AND meshwork.wait_key(w) COLLATE "C" = ANY (ARRAY[of_job::text, of_job::text || of_source])
            AND w.is_quiet AND of_source = ANY (string_to_array(w.awaits, chr(10)));
    END IF;
    IF it.state IN ({SCHEDULED}, {FAILED}) THEN
        PERFORM meshwork.wake(of_job, it.token, of_source);
    END IF;
    RETURN CASE WHEN it.node IS NULL THEN false WHEN it.owner = caller THEN true
        ELSE pg_notify('meshwork', concat_ws(' ', it.node, 'ready', of_job, meshwork.masked_digest(of_job, of_source))) IS NULL END;
END $$;

-- Returns a tag, and `MailSource::digest` under that tag's `digest_mask`, because the names of steps and signals can
-- contain users' data. The tag is a keyed hash and not random, so that the server still merges equal notifications.
CREATE OR REPLACE FUNCTION meshwork.masked_digest(job uuid, source text) RETURNS text LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    bytes bytea := convert_to(source, 'UTF8');
    digest bigint := 2166136261;
    secret text := (SELECT s.id || ' ' FROM meshwork.store s);
    tag text := left(encode(sha256(convert_to(secret || job, 'UTF8') || bytes), 'hex'), 16);
    mask bigint := ('x' || left(encode(sha256(convert_to(secret || tag, 'UTF8')), 'hex'), 8))::bit(32)::bigint;
BEGIN
    FOR i IN 0..length(bytes) - 1 LOOP
        digest := ((digest # get_byte(bytes, i)) * 16777619) & 4294967295;
    END LOOP;
    RETURN tag || ' ' || (digest # mask);
END $$;

-- Returns the entries of `Events`, each kind in its order. Of the copies of a signal, the first one counts.
CREATE OR REPLACE FUNCTION meshwork.read_events(flow uuid, sources text[], steps text[])
RETURNS TABLE (is_deadline boolean, subject text, happened_ms bigint) LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    c record := meshwork.clock();
BEGIN
    RETURN QUERY SELECT e.is_step, e.name, greatest(e.ms - c.steady_ms + c.unix_ms, 0) FROM (
        SELECT false AS is_step, u.name, a.ms, a.nth FROM unnest(sources) u(name) CROSS JOIN LATERAL (
            SELECT (array_agg(coalesce(m.ready_ms, meshwork.steady_ms(m.at_ms)) ORDER BY m.seq))[1] AS ms, min(m.seq) AS nth FROM meshwork.mail m
            WHERE {IS_SIGNAL(u.name)} AND meshwork.is_pending(m) AND m.job::text || m.source = flow::text || u.name
                AND (m.ready_ms IS NOT NULL OR NOT EXISTS (SELECT FROM meshwork.mail r WHERE r.address = m.address AND r.is_read OFFSET 0))
                AND NOT EXISTS (SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, flow, u.name, m.id) AND r.is_read OFFSET 0)
            GROUP BY m.id
            UNION ALL SELECT max(m.ready_ms), max(m.seq) FROM meshwork.mail m
            WHERE {NOT_SIGNAL(u.name)} AND NOT meshwork.has_pending(flow, u.name) AND m.job = flow AND m.source = u.name HAVING count(*) > 0
        ) a
        UNION ALL SELECT true, u.name, d.wake_ms, u.nth FROM unnest(steps) WITH ORDINALITY u(name, nth) CROSS JOIN LATERAL (
            SELECT w.wake_ms FROM meshwork.steps w WHERE w.job = flow AND w.name = u.name AND w.wake_ms <= c.steady_ms OFFSET 0
        ) d
    ) e WHERE e.ms IS NOT NULL ORDER BY CASE WHEN NOT e.is_step THEN e.ms END, e.nth;
END $$;
