-- Sends signals. `protocol/src/store/flows/signals.rs` has the rules.

-- Deletes the undelivered signal that one to the job `holder` repeats. If another job has received it meanwhile, or is the only
-- one that still can, the copy of `holder` is deleted instead.
CREATE OR REPLACE FUNCTION meshwork.supersede_signal(sent_to text, holder uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM meshwork.mail m WHERE m.address = sent_to AND NOT m.is_read AND m.job <> (
        SELECT k.job FROM meshwork.mail k WHERE k.address = sent_to
        ORDER BY (SELECT s.state IN ({FINISHED}) FROM meshwork.job_states s WHERE s.id = k.job), k.job <> holder LIMIT 1
    );
    DELETE FROM meshwork.mail m WHERE m.address = sent_to AND NOT m.is_read
        AND EXISTS (SELECT FROM meshwork.mail r WHERE r.address = sent_to AND r.is_read);
END $$;

-- Adds a signal to the mailbox of `job`, or else of the holder of a unique key. `outcome` names a variant of `Posted`.
-- A stored signal has to be delivered afterwards. One from SQL locks nothing, and leaves the rest to `announce_signal`.
CREATE OR REPLACE FUNCTION meshwork.post_signal(
    INOUT job uuid, handler text, tenant text, unique_key text, name text, id text, payload text, is_from_sql boolean, OUT outcome text
) LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    source CONSTANT text := {SIGNAL_PREFIX} || name;
    sent_to text;
    earlier uuid;
    is_repeat boolean;
    wall_ms bigint;
    now_ms bigint;
BEGIN
    IF job IS NULL THEN
        wall_ms := meshwork.unix_ms();
        now_ms := meshwork.steady_ms(wall_ms);
        sent_to := {SIGNAL_ADDRESS(handler, tenant, unique_key, name, id)};
        SELECT h.id, m.job, m.is_read OR m.job = h.id INTO job, earlier, is_repeat FROM (SELECT (
            SELECT s.id FROM ONLY meshwork.job_states s
            WHERE s.unique_of = handler AND s.tenant = tenant AND s.unique_key = unique_key AND s.state IN ({UNFINISHED})
                AND meshwork.is_expired(s, wall_ms, now_ms) IS NOT TRUE
        ) OFFSET 0) h LEFT JOIN (SELECT m.job, m.is_read FROM meshwork.mail m WHERE m.address = sent_to ORDER BY m.is_read DESC LIMIT 1) m ON true;
        IF is_repeat THEN
            job := earlier;
            outcome := 'stored';
            RETURN;
        END IF;
    END IF;
    SELECT CASE WHEN EXISTS (
            SELECT FROM meshwork.mail m WHERE meshwork.is_signal(m, job, source, id) AND (m.is_read OR s.state IN ({UNFINISHED})) OFFSET 0
        ) THEN 'stored'
        WHEN s.state IN ({FINISHED}) THEN 'finished'
        WHEN (
            SELECT count(*) FROM meshwork.mail m
            WHERE meshwork.is_pending(m) AND {IS_SIGNAL_OF(m, job::text)}
        ) >= {UNREAD_SIGNALS_MAX} THEN 'full' END
    INTO outcome FROM meshwork.job_states s WHERE s.id = job;
    IF NOT FOUND AND job IS NOT NULL THEN
        -- It may be a receipt.
        SELECT 'finished' INTO outcome FROM meshwork.state_of(job) s WHERE s.state = {SUCCEEDED};
    END IF;
    -- A holder can finish between the two statements.
    IF NOT FOUND OR outcome = 'finished' AND sent_to IS NOT NULL THEN
        outcome := 'unknown';
    ELSIF outcome IS NULL THEN
        INSERT INTO meshwork.mail (job, source, id, payload, address, is_from_sql, at_ms, ready_ms)
        VALUES (job, source, id, payload, sent_to, is_from_sql, meshwork.unix_ms(), meshwork.steady_ms(meshwork.unix_ms()));
        outcome := 'stored';
    END IF;
    IF earlier IS NOT NULL AND outcome = 'stored' AND NOT is_from_sql THEN
        PERFORM meshwork.supersede_signal(sent_to, job);
    END IF;
END $$;

-- Returns the JSON form of `Posted`. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.posted(outcome text, job uuid) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN outcome IN ('unknown', 'busy') THEN to_json(outcome) ELSE json_build_object(outcome, job) END::text
$$;

-- Inserts the job of a signal that has found no holder, and posts the signal again. The unique index makes concurrent
-- callers wait for the first one. `followed` has to be settled.
CREATE OR REPLACE FUNCTION meshwork.start_receiver(me meshwork.caller, it record, OUT job uuid, OUT outcome text, OUT followed uuid[])
LANGUAGE plpgsql AS $$
BEGIN
    followed := meshwork.add_jobs(me, it.jobs::json, it.arguments, it.related);
    SELECT * INTO job, outcome FROM meshwork.post_with_successor(me, it, true);
    IF outcome = 'unknown' THEN
        SELECT s.id, 'finished' INTO job, outcome FROM meshwork.state_of((it.jobs -> 0 ->> 'id')::uuid) s;
        IF NOT FOUND THEN
            RAISE serialization_failure USING MESSAGE = 'the job that held a unique key finished during the insert';
        END IF;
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
    receiver uuid;
    -- Ordinary triggers do not fire in this role, and `announce_signal` must not fire for replicated rows.
    is_replica CONSTANT boolean := current_setting('session_replication_role') = 'replica';
BEGIN
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = problem;
    END IF;
    id := coalesce(id, gen_random_uuid()::text);
    IF current_setting('transaction_isolation') = 'serializable' AND NOT is_replica THEN
        receiver := meshwork.post_unchecked(job, handler, tenant, unique_key, name, id, payload);
        IF receiver IS NOT NULL THEN
            RETURN receiver;
        END IF;
    END IF;
    sent := meshwork.post_signal(job, handler, tenant, unique_key, name, id, payload, true);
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
    ELSIF is_replica THEN
        INSERT INTO meshwork.unsettled (job, source, unchecked)
        SELECT m.job, m.source, m.seq FROM meshwork.mail m WHERE meshwork.is_signal(m, sent.job, {SIGNAL_PREFIX} || signal.name, signal.id) AND NOT m.is_read;
    END IF;
    RETURN sent.job;
END $$;

-- The overloads for payloads of the types `json` and `jsonb`. Their payload has no default, or a call without one would
-- be ambiguous. The parameters before it can then have none either, so calls without `job` need a second form. Its `name`
-- is not `text`, so that a call with only untyped literals still prefers the function above.
DO $$
DECLARE
    type text;
BEGIN
    FOREACH type IN ARRAY ARRAY['json', 'jsonb'] LOOP
        EXECUTE format($sql$
            CREATE OR REPLACE FUNCTION meshwork.signal(
                job uuid, name text, payload %1$s, id text DEFAULT NULL,
                handler text DEFAULT NULL, unique_key text DEFAULT NULL, tenant text DEFAULT 'default'
            ) RETURNS uuid LANGUAGE sql AS 'SELECT meshwork.signal(job, name, payload::text, id, handler, unique_key, tenant)';
            CREATE OR REPLACE FUNCTION meshwork.signal(
                payload %1$s, name bpchar, handler text, unique_key text, tenant text DEFAULT 'default', id text DEFAULT NULL
            ) RETURNS uuid LANGUAGE sql AS 'SELECT meshwork.signal(NULL::uuid, name::text, payload::text, id, handler, unique_key, tenant)'
        $sql$, type);
    END LOOP;
END $$;
