-- The call that carries the requests of handlers, in one round trip and one transaction.

-- Settles `jobs`. The result has an element if a serial key has advanced.
CREATE OR REPLACE FUNCTION meshwork.settle_posts(jobs uuid[]) RETURNS text[] LANGUAGE plpgsql AS $$
BEGIN
    PERFORM meshwork.settle(jobs, {SETTLE_MAX}, NULL);
    RETURN array_remove(ARRAY[nullif(current_setting('meshwork.has_advanced', true), '')], NULL);
END $$;

-- Applies the steps, signals and turns that a process has collected, and returns the JSON form of each response.
-- A further element follows if a serial key has advanced.
CREATE OR REPLACE FUNCTION meshwork.post(epoch bigint, lock_ms integer, requests text, OUT responses text[]) LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, NULL, NULL);
    settings text := set_config('lock_timeout', lock_ms::text, true) || set_config('meshwork.is_fenced', 'on', true);
    -- The node that claims children. All requests of a call usually name the same one.
    owner meshwork.caller;
    owner_name jsonb;
    it record;
    step record;
    sent record;
    receivers uuid[];
    sources text[];
    is_sent boolean;
    unsettled uuid[];
BEGIN
    FOR it IN SELECT * FROM json_to_recordset(requests::json) u(
        job uuid, token bigint, name text, result text, sleep_ms bigint, awaits text, room bigint, renews_attempts boolean,
        forgets text[], withdraws text[], flow uuid, run bigint, owner jsonb, since bigint, ran_ms bigint,
        tie text, jobs json, arguments text[], related jsonb, signal text, id text, payload text, handler text, tenant text, "unique" text,
        key text, known bigint, max integer, version bigint, record text, finished uuid[], results text[], successor text
    ) LOOP
        IF it.token IS NOT NULL OR it.finished IS NOT NULL THEN
            IF it.owner IS NOT NULL AND (it.owner @> owner_name) IS NOT TRUE THEN
                owner := meshwork.identify_owner(me, epoch, it.owner);
                owner_name := it.owner - '{stamp, starts}'::text[];
            END IF;
            step := CASE WHEN it.owner IS NOT NULL THEN meshwork.save_step(owner, it)
                WHEN it.name IS NOT NULL THEN meshwork.save_step(me, it)
                WHEN it.flow IS NULL THEN meshwork.commit_turn(me, it) ELSE meshwork.continue_flow(me, it) END;
            responses := responses || step.saved::text;
            unsettled := unsettled || step.followed;
        ELSIF it.signal IS NULL THEN
            responses := responses || CASE WHEN it.max IS NOT NULL THEN meshwork.read_turn(me, it)::text
                WHEN it.flow IS NULL THEN meshwork.read_steps(me, it.job, it.name, 0)::text
                ELSE meshwork.read_flow(me, it.flow, it.run, it.since) END;
        ELSE
            -- Signals with a successor lock the jobs of other nodes, so they come last, and only the first request may wait.
            sent := meshwork.post_with_successor(me, it, responses IS NULL);
            IF sent.outcome = 'unknown' AND it.jobs IS NOT NULL AND it.job IS NULL THEN
                sent := meshwork.start_receiver(me, it);
                unsettled := unsettled || sent.followed;
            END IF;
            responses := responses || meshwork.posted(sent.outcome, sent.job);
            IF sent.outcome = 'stored' THEN
                receivers := receivers || sent.job;
                sources := sources || ({SIGNAL_PREFIX} || it.signal);
            END IF;
        END IF;
    END LOOP;
    -- Deliveries lock the jobs of other nodes, so they follow all waits for rows. Every write locks a row, so a repeated
    -- one also waits for the durability of its first commit.
    IF receivers IS NOT NULL THEN
        FOR nth IN 1..cardinality(receivers) LOOP
            is_sent := meshwork.deliver(receivers[nth], sources[nth]);
        END LOOP;
    END IF;
    IF unsettled <> '{}' THEN
        responses := responses || meshwork.settle_posts(unsettled);
    END IF;
END $$;

-- Does the work of `post` in one statement, if all requests are steps that only store a result or a sleep.
CREATE OR REPLACE FUNCTION meshwork.post_steps(epoch bigint, lock_ms integer, requests text, OUT responses text[]) LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, NULL, NULL);
    settings text := set_config('lock_timeout', lock_ms::text, true) || set_config('meshwork.is_fenced', 'on', true);
    unmarked uuid[];
BEGIN
    WITH steps AS MATERIALIZED (
        SELECT u.*, s.* FROM ROWS FROM (json_to_recordset(requests::json) AS (
            job uuid, token bigint, name text, result text, sleep_ms bigint, ran_ms bigint
        )) WITH ORDINALITY u
        LEFT JOIN LATERAL (
            SELECT s.attempts, s.cancelled, s.has_steps IS NULL AS is_unmarked FROM ONLY meshwork.job_states s
            WHERE s.id = u.job AND {RUNS_WITH(u.token)} FOR NO KEY UPDATE
        ) s ON true
    ),
    stored AS (
        INSERT INTO meshwork.steps (job, token, at_ms, wake_ms, attempt, name, result, ran_ms)
        SELECT u.job, u.token, me.unix_ms, meshwork.after(me.steady_ms, u.sleep_ms), u.attempts, u.name, u.result, u.ran_ms FROM steps u
        WHERE u.attempts IS NOT NULL AND NOT EXISTS (SELECT FROM meshwork.steps o WHERE o.job = u.job AND o.name = u.name OFFSET 0)
        ON CONFLICT DO NOTHING
    )
    SELECT array_agg(CASE WHEN attempts IS NULL THEN '"not_owner"' WHEN cancelled THEN '"last"' ELSE '"stored"' END ORDER BY ordinality),
        array_agg(job) FILTER (WHERE is_unmarked)
    INTO responses, unmarked FROM steps;
    IF unmarked IS NOT NULL THEN
        UPDATE ONLY meshwork.job_states s SET has_steps = true WHERE s.id = ANY (unmarked);
    END IF;
END $$;
