-- The call that carries the requests of handlers, in one round trip and one transaction.

-- Applies the steps, signals and turns that a process has collected, and returns the JSON form of each response.
-- A further element follows if a serial key has advanced.
CREATE OR REPLACE FUNCTION meshwork.post(epoch bigint, lock_ms integer, requests text, OUT responses text[]) LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, NULL, NULL);
    it record;
    step record;
    sent record;
    signalled uuid[];
    unsettled uuid[];
BEGIN
    PERFORM set_config('lock_timeout', lock_ms::text, true);
    FOR it IN SELECT * FROM json_to_recordset(requests::json) u(
        job uuid, token bigint, name text, result text, sleep_ms bigint, awaits text, room bigint, renews_attempts boolean,
        tie text, jobs json, arguments text[], related jsonb, signal text, id text, payload text, handler text, tenant text, "unique" text,
        key text, known bigint, max integer, version bigint, record text, finished uuid[], results text[]
    ) LOOP
        IF it.max IS NOT NULL THEN
            responses := responses || meshwork.read_turn(me, it)::text;
        ELSIF num_nonnulls(it.signal, it.token, it.finished) = 0 THEN
            responses := responses || meshwork.read_steps(me, it.job, it.name)::text;
        ELSIF it.signal IS NULL THEN
            step := CASE WHEN it.finished IS NULL THEN meshwork.save_step(me, it) ELSE meshwork.commit_turn(me, it) END;
            responses := responses || step.saved::text;
            unsettled := unsettled || step.followed;
        ELSE
            sent := meshwork.post_signal(it.job, it.handler, it.tenant, it."unique", it.signal, it.id, it.payload, false);
            responses := responses || CASE sent.outcome WHEN 'unknown' THEN '"unknown"' ELSE json_build_object(sent.outcome, sent.job)::text END;
            signalled := signalled || sent.job;
        END IF;
    END LOOP;
    -- Every write locks a row, so a repeated one also waits for the durability of its first commit.
    IF signalled IS NOT NULL THEN
        unsettled := unsettled || meshwork.settle_mail(signalled, {SETTLE_MAX});
    END IF;
    IF unsettled <> '{}' THEN
        PERFORM meshwork.settle(unsettled, {SETTLE_MAX});
        responses := responses || array_remove(ARRAY[nullif(current_setting('meshwork.has_advanced', true), '')], NULL);
    END IF;
END $$;

-- Does the work of `post` in one statement, if all requests are steps without waits, jobs or a renewal of attempts.
CREATE OR REPLACE FUNCTION meshwork.post_steps(epoch bigint, lock_ms integer, requests text, OUT responses text[]) LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, NULL, NULL);
    settings text := set_config('lock_timeout', lock_ms::text, true) || set_config('meshwork.is_fenced', 'on', true);
    unmarked uuid[];
BEGIN
    WITH steps AS MATERIALIZED (
        SELECT u.*, s.attempts, s.has_steps
        FROM ROWS FROM (json_to_recordset(requests::json) AS (job uuid, token bigint, name text, result text, sleep_ms bigint)) WITH ORDINALITY u
        LEFT JOIN LATERAL (
            SELECT s.attempts, s.has_steps FROM meshwork.job_states s
            WHERE s.id = u.job AND s.token = u.token AND s.state + 0 = {CLAIMED} AND s.started IS NOT NULL FOR NO KEY UPDATE
        ) s ON true
    ),
    stored AS (
        INSERT INTO meshwork.steps (job, token, at_ms, wake_ms, attempt, name, result)
        SELECT u.job, u.token, me.unix_ms, meshwork.after(me.steady_ms, u.sleep_ms), u.attempts, u.name, u.result FROM steps u
        WHERE u.attempts IS NOT NULL AND NOT EXISTS (SELECT FROM meshwork.steps o WHERE o.job = u.job AND o.name = u.name OFFSET 0)
        ON CONFLICT DO NOTHING
    )
    SELECT array_agg(CASE WHEN attempts IS NULL THEN '"not_owner"' ELSE '"stored"' END ORDER BY ordinality),
        array_agg(job) FILTER (WHERE attempts IS NOT NULL AND has_steps IS NOT TRUE)
    INTO responses, unmarked FROM steps;
    IF unmarked IS NOT NULL THEN
        UPDATE meshwork.job_states s SET has_steps = true WHERE s.id = ANY (unmarked);
    END IF;
END $$;
