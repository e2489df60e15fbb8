-- The calls for a request that has no other to share its round trip, as is usual on a node without a backlog.
--
-- Most of such a call's time goes into setting up its statements, and those for batches are large. Each function here has
-- the effect of `exchange` or `post`. In any uncommon case it changes nothing and returns null, and the node calls those.

-- Applies the settings of `post`, and returns the time. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.begin_solo(lock_ms integer) RETURNS bigint LANGUAGE sql AS $$
    SELECT CASE WHEN set_config('lock_timeout', lock_ms::text, true) || set_config('meshwork.is_fenced', 'on', true) IS NOT NULL THEN meshwork.unix_ms() END
$$;

-- Whether a job runs under this token and has not been cancelled. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.goes_on(s meshwork.job_states, token bigint) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT {RUNS_WITH(token)} AND NOT s.cancelled
$$;

-- Marks a locked flow that starts a child or polls a wait, and gives it the hold on its serial key.
CREATE OR REPLACE FUNCTION meshwork.mark_flow(job uuid, has_children boolean, is_serial boolean)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE ONLY meshwork.job_states s SET has_steps = true, awaited = s.awaited OR has_children OR is_serial
    WHERE s.id = job AND (s.has_steps AND s.awaited) IS NOT TRUE;
    IF is_serial THEN
        INSERT INTO meshwork.holds SELECT s.id, s.tenant, s.serial_key FROM ONLY meshwork.job_states s WHERE s.id = job ON CONFLICT DO NOTHING;
    END IF;
END $$;

-- Inserts a job with `insert_claimed`.
CREATE OR REPLACE FUNCTION meshwork.solo_insert(
    epoch bigint, lock_ms integer, name text, generation bigint, stamp bigint, job text, arguments text, starts boolean
) RETURNS bigint LANGUAGE plpgsql {INDEX_PLANS} AS $$
DECLARE
    is_locked boolean := set_config('lock_timeout', lock_ms::text, true) IS NOT NULL AND meshwork.lock_lease(name, false);
BEGIN
    RETURN meshwork.insert_claimed(meshwork.identify(epoch, name, generation), stamp, job::json, arguments, starts, false);
END $$;

-- Settles a success that has no serial key and no part in an unwinding. Returns the hints, like `report_successes`.
CREATE OR REPLACE FUNCTION meshwork.settle_success(it uuid, its_result text, node integer, is_flow boolean, OUT mail text[])
LANGUAGE plpgsql AS $$
DECLARE
    parent uuid;
    of_source text;
    has_more boolean;
BEGIN
    FOR parent, of_source IN
        UPDATE meshwork.mail m SET ready_ms = meshwork.steady_ms(meshwork.unix_ms()), payload = format('{"succeeded":%s}', its_result)
        WHERE m.child = it AND m.ready_ms IS NULL RETURNING m.job, m.source
    LOOP
        IF meshwork.deliver(parent, of_source, node) THEN
            mail := mail || concat_ws(' ', '@', parent, of_source);
        END IF;
    END LOOP;
    PERFORM FROM meshwork.prerequisites p WHERE p.other = it LIMIT 1;
    has_more := FOUND;
    IF NOT has_more AND (is_flow OR parent IS NULL) THEN
        has_more := EXISTS (SELECT FROM meshwork.debounced d WHERE d.job = it)
            OR EXISTS (SELECT FROM meshwork.mail m WHERE m.job = it AND ({IS_COMPENSATION(m.source)} OR m.successor IS NOT NULL AND NOT m.is_read));
    END IF;
    IF has_more THEN
        PERFORM meshwork.settle(ARRAY[it], {SETTLE_MAX}, NULL);
    END IF;
END $$;

-- Records a success, and returns the hints for the flows of its node.
CREATE OR REPLACE FUNCTION meshwork.solo_success(
    known_epoch bigint, lock_ms integer, job uuid, job_token bigint, job_result text, ahead_ms bigint, job_ran_ms bigint
) RETURNS text[] LANGUAGE plpgsql {INDEX_PLANS} AS $$
DECLARE
    settings text := set_config('lock_timeout', lock_ms::text, true);
    it record;
BEGIN
    WITH succeeded AS (
        DELETE FROM ONLY meshwork.job_states s WHERE s.id = job AND {RUNS_WITH(job_token)}
            AND EXISTS (SELECT FROM meshwork.store t WHERE meshwork.is_in_epoch(t, known_epoch))
        RETURNING {SUCCESS(job_result, meshwork.unix_ms(), s.started_ms + ahead_ms, job_ran_ms, s.owner, s.attempts)}
    ),
    stored AS ({STORE_SUCCESSES})
    SELECT s.awaited, s.owner, s.has_steps, s.serial_key IS NOT NULL OR s.awaited AND (s.cancelled OR s.undone OR s.undoes) AS is_tied
    INTO it FROM succeeded s;
    IF NOT FOUND THEN
        RETURN NULL;
    ELSIF it.is_tied THEN
        PERFORM meshwork.settle(ARRAY[job], {SETTLE_MAX}, NULL);
    ELSIF it.awaited THEN
        RETURN coalesce(meshwork.settle_success(job, job_result, it.owner, it.has_steps), '{}');
    END IF;
    RETURN '{}';
END $$;

-- Stores a new result that `post_steps` would accept.
CREATE OR REPLACE FUNCTION meshwork.solo_step(
    known_epoch bigint, lock_ms integer, flow uuid, flow_token bigint, step text, value text, work_ms bigint
) RETURNS text LANGUAGE plpgsql {INDEX_PLANS} AS $$
DECLARE
    now_ms bigint := meshwork.begin_solo(lock_ms);
    its_attempt integer;
    is_marked boolean;
BEGIN
    SELECT s.attempts, s.has_steps INTO its_attempt, is_marked FROM ONLY meshwork.job_states s
    WHERE s.id = flow AND meshwork.goes_on(s, flow_token) AND NOT EXISTS (SELECT FROM meshwork.steps o WHERE o.job = flow AND o.name = step)
        AND EXISTS (SELECT FROM meshwork.store t WHERE meshwork.is_in_epoch(t, known_epoch)) FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN NULL;
    ELSIF is_marked IS NULL THEN
        UPDATE ONLY meshwork.job_states s SET has_steps = true WHERE s.id = flow;
    END IF;
    -- If a concurrent call has stored the step, this violates the primary key, and the node tries again.
    INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result, ran_ms) VALUES (flow, flow_token, now_ms, its_attempt, step, value, work_ms);
    RETURN '"stored"';
END $$;

-- Polls a wait.
CREATE OR REPLACE FUNCTION meshwork.solo_wait(
    known_epoch bigint, lock_ms integer, flow uuid, flow_token bigint, step text, sources text, timeout_ms bigint, room bigint
) RETURNS text LANGUAGE plpgsql {INDEX_PLANS} AS $$
DECLARE
    now_ms bigint := meshwork.begin_solo(lock_ms);
    its_attempt integer;
    is_marked boolean;
    is_serial boolean;
    known meshwork.steps;
BEGIN
    SELECT s.attempts, s.has_steps, s.serial_key IS NOT NULL
    INTO its_attempt, is_marked, is_serial FROM ONLY meshwork.job_states s
    WHERE s.id = flow AND meshwork.goes_on(s, flow_token)
        AND EXISTS (SELECT FROM meshwork.store t WHERE meshwork.is_in_epoch(t, known_epoch)) FOR NO KEY UPDATE;
    SELECT * INTO known FROM meshwork.steps o WHERE o.job = flow AND o.name = step;
    IF its_attempt IS NULL OR known.result IS NOT NULL THEN
        RETURN NULL;
    ELSIF is_marked IS NULL OR is_serial THEN
        PERFORM meshwork.mark_flow(flow, false, is_serial);
    END IF;
    RETURN meshwork.poll_wait(now_ms, flow, flow_token, step, sources, timeout_ms, room, known, its_attempt)::text;
END $$;

-- Stores a new step with one child that `insert_claimed` accepts. If a concurrent call has stored the step, the child exists.
CREATE OR REPLACE FUNCTION meshwork.solo_child(
    epoch bigint, lock_ms integer, flow uuid, flow_token bigint, step text, value text, node text, generation bigint,
    new_stamp bigint, new_id uuid, new_job text, arguments text, starts boolean, attaches boolean
) RETURNS text LANGUAGE plpgsql {INDEX_PLANS} AS $$
DECLARE
    is_locked boolean := meshwork.begin_solo(lock_ms) IS NOT NULL AND meshwork.lock_lease(node, false);
    me meshwork.caller := meshwork.identify(epoch, node, generation);
    its_attempt integer;
    is_marked boolean;
    is_serial boolean;
BEGIN
    SELECT s.attempts, s.has_steps AND s.awaited, s.serial_key IS NOT NULL
    INTO its_attempt, is_marked, is_serial FROM ONLY meshwork.job_states s
    WHERE s.id = flow AND meshwork.goes_on(s, flow_token) AND s.undoes IS NULL
        AND NOT EXISTS (SELECT FROM meshwork.steps o WHERE o.job = flow AND o.name = step) FOR NO KEY UPDATE;
    IF (CASE WHEN FOUND THEN meshwork.insert_claimed(me, new_stamp, new_job::json, arguments, starts, true) END) IS NULL THEN
        RETURN NULL;
    ELSIF is_marked IS NOT TRUE OR is_serial THEN
        PERFORM meshwork.mark_flow(flow, true, is_serial);
    END IF;
    INSERT INTO meshwork.mail (job, at_ms, source, id, child, is_attached) VALUES (flow, me.unix_ms, {CHILD_PREFIX} || step, new_id, new_id, attaches);
    INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result) VALUES (flow, flow_token, me.unix_ms, its_attempt, step, value);
    RETURN meshwork.claimed_child(starts, me.token_floor);
END $$;

-- Sends a signal to a job that is named by its id.
CREATE OR REPLACE FUNCTION meshwork.solo_signal(known_epoch bigint, lock_ms integer, job uuid, name text, signal_id text, payload text)
RETURNS text LANGUAGE plpgsql {INDEX_PLANS} AS $$
DECLARE
    settings text := set_config('lock_timeout', lock_ms::text, true);
    is_local boolean;
BEGIN
    PERFORM FROM meshwork.store t WHERE meshwork.is_in_epoch(t, known_epoch);
    IF (CASE WHEN FOUND THEN (meshwork.post_signal(job, NULL, NULL, NULL, name, signal_id, payload, false)).outcome END) = 'stored' THEN
        is_local := meshwork.deliver(job, {SIGNAL_PREFIX} || name);
        RETURN format('{"stored":"%s"}', job);
    END IF;
    RETURN NULL;
END $$;
