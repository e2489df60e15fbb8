-- The parts of `close_turns` that a turn with nothing but calls skips: stored messages, timers, jobs and signals.
--
-- Each list names its turns by their positions. A `check_` function locks the rows that its part depends on, and refuses
-- turns in `verdicts`. The other functions apply the turns that are still 'done'.

-- Checks the leaders, which have a token, and their followers.
CREATE OR REPLACE FUNCTION meshwork.check_ends(tenants text[], keys text[], ends json, INOUT verdicts text[]) LANGUAGE plpgsql AS $$
DECLARE
    it record;
BEGIN
    FOR it IN
        SELECT u.turn, s.state = {SUCCEEDED} AND s.token = u.token AS is_repeat
        FROM json_to_recordset(ends) u(turn integer, id uuid, token bigint) LEFT JOIN LATERAL (
            SELECT s.state, s.token, s.started, s.due_by, s.tenant, s.serial_key FROM meshwork.job_states s WHERE s.id = u.id FOR NO KEY UPDATE
        ) s ON true
        WHERE (s.tenant = tenants[u.turn] AND s.serial_key = keys[u.turn] AND CASE
            WHEN u.token IS NULL THEN s.state = {SCHEDULED} AND s.due_by & {BEHIND} = {BEHIND}
            ELSE s.state = {CLAIMED} AND s.token = u.token AND s.started IS NOT NULL
        END) IS NOT TRUE
    LOOP
        verdicts[it.turn] := CASE WHEN it.is_repeat THEN 'repeated' WHEN verdicts[it.turn] = 'done' THEN 'conflict' ELSE verdicts[it.turn] END;
    END LOOP;
END $$;

-- Checks that each timer that fires is due and ahead of its key's front, and that its previous message has not died
-- in crashes. Takes the key's slot.
CREATE OR REPLACE FUNCTION meshwork.check_fires(me meshwork.caller, tenants text[], keys text[], fires json, INOUT verdicts text[])
LANGUAGE plpgsql AS $$
DECLARE
    locked integer[] := ARRAY(
        SELECT u.turn FROM json_to_recordset(fires) u(turn integer, timer uuid) WHERE meshwork.try_slot(tenants[u.turn], keys[u.turn])
            AND EXISTS (SELECT FROM ONLY meshwork.job_states s WHERE s.id = u.timer FOR UPDATE)
    );
    refused integer;
BEGIN
    FOR refused IN
        SELECT u.turn FROM json_to_recordset(fires) u(turn integer, timer uuid) LEFT JOIN LATERAL (
            SELECT t.due_ms, t.seq FROM meshwork.timers_of(tenants[u.turn], keys[u.turn], me.unix_ms, me.steady_ms) t
            WHERE t.id = u.timer AND NOT t.has_fired OFFSET 0
        ) t ON true
        WHERE verdicts[u.turn] = 'done' AND (
            u.turn <> ALL (locked) OR (t.due_ms <= me.steady_ms) IS NOT TRUE
            OR EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = tenants[u.turn] AND h.serial_key = keys[u.turn] OFFSET 0)
            OR EXISTS (
                -- A front that has just finished may have passed the key on without the slot. If it has succeeded, its row is gone.
                SELECT FROM meshwork.first_of_key(tenants[u.turn], keys[u.turn]) f WHERE (
                    SELECT (s.state IN ({FINISHED}) OR (SELECT meshwork.precedes_timer(s, j, me, t.due_ms, t.seq) FROM meshwork.jobs j WHERE j.id = s.id)) IS TRUE
                    FROM ONLY meshwork.job_states s WHERE s.id = f FOR NO KEY UPDATE
                ) IS NOT FALSE
            )
        )
    LOOP
        verdicts[refused] := 'conflict';
    END LOOP;
    FOR refused IN
        SELECT u.turn FROM json_to_recordset(fires) u(turn integer, previous uuid) WHERE verdicts[u.turn] = 'done'
            AND (SELECT s.state = {DEAD} AND s.cause = {INTERRUPTED} FROM ONLY meshwork.job_states s WHERE s.id = u.previous)
    LOOP
        verdicts[refused] := 'interrupted';
    END LOOP;
END $$;

-- Refuses the turns that signal a job with a full mailbox. The verdict is the id of the first such job.
CREATE OR REPLACE FUNCTION meshwork.check_signals(signals json, INOUT verdicts text[]) LANGUAGE plpgsql AS $$
DECLARE
    it record;
BEGIN
    FOR it IN
        WITH receivers AS MATERIALIZED (
            SELECT u.turn, min(u.nth) AS nth, coalesce(
                (SELECT s.id FROM ONLY meshwork.job_states s WHERE s.id = u.job AND s.state + 0 IN ({UNFINISHED})),
                (SELECT s.id FROM ONLY meshwork.job_states s
                    WHERE s.unique_of = u.handler AND s.tenant = u.tenant AND s.unique_key = u."unique" AND s.state IN ({UNFINISHED}))
            )::text AS job
            FROM json_to_recordset(signals) u(turn integer, nth integer, job uuid, handler text, tenant text, "unique" text)
            WHERE verdicts[u.turn] = 'done' GROUP BY 1, 3
        )
        SELECT r.turn, r.job FROM receivers r WHERE (
            SELECT count(*) FROM meshwork.mail m
            WHERE meshwork.is_pending(m) AND {IS_SIGNAL_OF(m, r.job)}
        ) >= {UNREAD_SIGNALS_MAX} ORDER BY r.nth DESC
    LOOP
        verdicts[it.turn] := it.job;
    END LOOP;
END $$;

-- Makes leaders and followers succeed. Returns the leaders, and the messages that other jobs wait for.
CREATE OR REPLACE FUNCTION meshwork.finish_messages(
    me meshwork.caller, verdicts text[], ends json, results text[], OUT leaders uuid[], OUT followed uuid[]
) LANGUAGE plpgsql AS $$
BEGIN
    WITH succeeded AS (
        DELETE FROM ONLY meshwork.job_states s
        USING ROWS FROM (json_to_recordset(ends) AS (turn integer, id uuid, token bigint, ran_ms integer)) WITH ORDINALITY u
        WHERE s.id = ANY (ARRAY[u.id]) AND verdicts[u.turn] = 'done'
        RETURNING {SUCCESS(
            results[u.ordinality], me.unix_ms, CASE WHEN u.token IS NULL THEN me.unix_ms - u.ran_ms ELSE s.started_ms END, u.ran_ms,
            CASE WHEN s.owner IS NULL THEN me.node ELSE s.owner END, s.attempts + (s.attempts = 0)::integer
        )}, u.token IS NOT NULL AS is_leader
    ),
    stored AS ({STORE_SUCCESSES})
    SELECT array_agg(id) FILTER (WHERE is_leader), array_agg(id) FILTER (WHERE awaited) INTO leaders, followed FROM succeeded;
END $$;

-- Inserts the jobs of turns, and returns those that are new and have a serial key. They are all behind.
CREATE OR REPLACE FUNCTION meshwork.insert_sent(me meshwork.caller, verdicts text[], turns integer[], jobs text[], arguments text[])
RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
    new_jobs json;
    it meshwork.insertion;
BEGIN
    SELECT '[' || string_agg(u.job, ',') || ']', array_agg(u.argument) INTO new_jobs, arguments
    FROM unnest(turns, jobs, arguments) u(turn, job, argument) WHERE verdicts[u.turn] = 'done';
    IF new_jobs IS NULL THEN
        RETURN NULL;
    ELSIF strpos(new_jobs::text, '"inherits":') > 0 THEN
        new_jobs := meshwork.with_defaults(new_jobs::jsonb);
    END IF;
    it := meshwork.insert_jobs(me, 0, new_jobs, arguments, CASE
        WHEN me.limit_scopes > 0 THEN meshwork.plan_insert(me, new_jobs, cardinality(arguments), NULL, NULL)
    END);
    RETURN (
        SELECT array_agg(u.id) FROM ROWS FROM (json_to_recordset(new_jobs) AS (id uuid, serial_key text)) WITH ORDINALITY u
        WHERE u.serial_key IS NOT NULL AND (u.ordinality IN (SELECT unnest(it.made))) IS TRUE
    );
END $$;

-- Puts the new `messages` of timers at the fronts of their keys. Returns the previous fronts that had been cancelled
-- while they ran.
CREATE OR REPLACE FUNCTION meshwork.overtake(me meshwork.caller, messages uuid[], OUT followed uuid[]) LANGUAGE plpgsql AS $$
BEGIN
    WITH changed AS (
        UPDATE ONLY meshwork.job_states s SET
            {REVOKE(SCHEDULED)}, due_by = s.due_by & ({CLOCK_BIT} | {BLOCKED}) | {BEHIND},
            token = s.token + (s.state = {CLAIMED})::integer, attempts = s.attempts - (s.started IS NOT NULL)::integer
        WHERE s.due_by & {BEHIND} <> {BEHIND} AND s.id = ANY (ARRAY(
            SELECT f FROM ONLY meshwork.job_states m, meshwork.first_of_key(m.tenant, m.serial_key) f WHERE m.id = ANY (messages)
        ))
        RETURNING s.id, s.cancelled
    )
    SELECT array_agg(id) INTO followed FROM changed WHERE cancelled;
    UPDATE ONLY meshwork.job_states s SET state = {QUEUED}, due_by = {MONOTONIC_CLOCK}, due_ms = me.steady_ms WHERE s.id = ANY (messages);
END $$;

-- Posts and delivers the signals of turns. Returns the turn and the index of each signal without a receiver.
CREATE OR REPLACE FUNCTION meshwork.post_sent(me meshwork.caller, verdicts text[], signals json, OUT undelivered integer[])
LANGUAGE plpgsql AS $$
DECLARE
    it record;
    sent record;
BEGIN
    FOR it IN SELECT * FROM json_to_recordset(signals) u(
        turn integer, nth integer, job uuid, handler text, tenant text, "unique" text, address text, signal text, id text, payload text
    ) WHERE verdicts[u.turn] = 'done' LOOP
        sent := meshwork.post_signal(it.job, it.handler, it.tenant, it."unique", it.signal, it.id, it.payload, false);
        IF sent.outcome = 'full' THEN
            -- The mailbox had room before the turn.
            INSERT INTO meshwork.mail (job, source, id, payload, address, at_ms, ready_ms)
            VALUES (sent.job, {SIGNAL_PREFIX} || it.signal, it.id, it.payload, it.address, me.unix_ms, me.steady_ms);
            PERFORM meshwork.supersede_signal(it.address, sent.job);
        END IF;
        IF sent.outcome IN ('stored', 'full') THEN
            PERFORM meshwork.deliver(sent.job, {SIGNAL_PREFIX} || it.signal);
        ELSE
            undelivered := undelivered || ARRAY[it.turn, it.nth];
        END IF;
    END LOOP;
END $$;

-- Settles jobs, or leaves that to the next claim if it would hold up the other turns.
CREATE OR REPLACE FUNCTION meshwork.settle_briefly(jobs uuid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM meshwork.settle(jobs, {SETTLE_MAX}, NULL);
EXCEPTION WHEN lock_not_available THEN
    PERFORM meshwork.settle_soon(jobs, NULL);
END $$;

-- Takes the free slots of these jobs' serial keys, and returns those keys. The other jobs are left unsettled.
CREATE OR REPLACE FUNCTION meshwork.try_slots(jobs uuid[], OUT tenants text[], OUT keys text[], OUT busy_keys text[]) LANGUAGE plpgsql AS $$
BEGIN
    SELECT array_agg(s.tenant) FILTER (WHERE s.is_free), array_agg(s.serial_key) FILTER (WHERE s.is_free),
        array_agg(s.serial_key) FILTER (WHERE NOT s.is_free), array_agg(s.id) FILTER (WHERE NOT s.is_free)
    INTO tenants, keys, busy_keys, jobs FROM (
        SELECT s.id, s.tenant, s.serial_key, meshwork.try_slot(s.tenant, s.serial_key) AS is_free
        FROM meshwork.job_states s WHERE s.id = ANY (jobs) OFFSET 0
    ) s;
    IF jobs IS NOT NULL THEN
        PERFORM meshwork.leave_unsettled(jobs);
    END IF;
END $$;
