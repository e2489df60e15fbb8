-- Starts and finishes claimed jobs.
--
-- Each function takes a list of claims and returns the positions of those that it changed. The
-- fencing token makes each change idempotent.
--
-- Two idioms keep the plans safe, whatever the tables held when they were cached. A join on
-- `s.id = ANY (ARRAY[u.id])` can only be executed as one primary key lookup per claim. A condition
-- on `s.state + 0` matches no partial index, which the planner might otherwise scan.

-- Encodes everything that a node needs to run a job, as a binary record.
CREATE OR REPLACE FUNCTION meshwork.whole(s meshwork.job_states, j meshwork.jobs, steady_ms bigint) RETURNS bytea
LANGUAGE sql STABLE AS $$
    SELECT record_send(ROW(
        s.id, s.token, s.attempts, s.state = {CLAIMED} AND s.started IS NOT NULL, greatest(steady_ms - s.due_ms, 0),
        greatest(steady_ms - s.failing_ms, 0), s.has_steps IS TRUE,
        s.suspect, j.handler, j.arguments, j.key, j.tenant, j.priority, j.run_at_ms, j.delay_ms, j.max_attempts,
        j.pinned, j.origin, j.enqueued_ms, j.backoff_ms, j.backoff_max_ms, j.timeout_ms, j.at_most_once,
        s.unique_key, j.expires_at_ms, j.expires_after_ms, coalesce(s.serial_key, s.deferred_key), j.trace, j.debounce_key, j.debounce_max_ms,
        j.queue, CASE WHEN s.limit_costs IS NULL THEN s.limit_key END, s.limit_costs::text, j.metadata
    ))
$$;

-- Starts jobs, the nth one with the stamp `first_stamp + nth`. Expired jobs and jobs of paused queues do not start.
CREATE OR REPLACE FUNCTION meshwork.start_jobs(me meshwork.caller, first_stamp bigint, ids uuid[], tokens bigint[])
RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
    done bigint[];
BEGIN
    WITH changed AS (
        UPDATE ONLY meshwork.job_states s
        SET started = first_stamp + u.nth, started_ms = me.unix_ms, attempts = s.attempts + (s.started IS NULL)::integer
        FROM unnest(ids) WITH ORDINALITY u(id, nth)
        WHERE s.id = ANY (ARRAY[u.id]) AND s.token = tokens[u.nth] AND s.state + 0 = {CLAIMED} AND s.owner + 0 = me.node AND (
            s.started = first_stamp + u.nth OR s.started IS NULL AND coalesce(s.queue, 'default') <> ALL (me.paused)
                AND (s.expires_ms <= CASE s.expires_by WHEN {WALL_CLOCK} THEN me.unix_ms ELSE me.steady_ms END) IS NOT TRUE
        )
        RETURNING u.nth
    )
    SELECT array_agg(nth) INTO done FROM changed;
    IF cardinality(me.paused) > 0 THEN
        UPDATE ONLY meshwork.job_states s SET {RELEASE}
        FROM unnest(ids, tokens) u(id, token)
        WHERE s.id = ANY (ARRAY[u.id]) AND s.token = u.token AND s.state + 0 = {CLAIMED} AND s.owner + 0 = me.node
            AND s.started IS NULL AND coalesce(s.queue, 'default') = ANY (me.paused) AND NOT meshwork.is_being_expired(s);
    END IF;
    RETURN done;
END $$;

CREATE OR REPLACE FUNCTION meshwork.has_journal(of_job uuid) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (SELECT FROM meshwork.steps w WHERE w.job = of_job);
END $$;

-- Records the results of attempts. The new state is succeeded, failed, dead or cancelled, or
-- scheduled after a snooze, whose reason is kept in `error`. An attempt that was interrupted does not count if the
-- job is retried. `followed` has the jobs that others may wait for, and `is_awaited` is whether any is so marked.
--
-- No claim is listed twice. `logs` is an object with positions as its keys.
CREATE OR REPLACE FUNCTION meshwork.finish_jobs(
    me meshwork.caller, is_repeat boolean, ids uuid[], tokens bigint[], states smallint[], delays_ms bigint[],
    aheads_ms bigint[], runs_ms bigint[], are_interrupted boolean[], postponements smallint[], texts text[], logs jsonb,
    OUT done bigint[], OUT followed uuid[], OUT is_awaited boolean
) LANGUAGE plpgsql AS $$
BEGIN
    IF states && '{{FAILED}, {DEAD}}' THEN
        -- First, because a failed job has no owner.
        INSERT INTO meshwork.attempt_errors (job, token, attempt, node, at_ms, error, log, started_ms, ran_ms)
        SELECT s.id, s.token, s.attempts, s.owner, me.unix_ms, u.text, logs ->> u.ordinality::text,
            s.started_ms + coalesce(aheads_ms[u.ordinality], 0), runs_ms[u.ordinality]
        FROM unnest(ids, tokens, states, texts) WITH ORDINALITY u(id, token, state, text)
        JOIN ONLY meshwork.job_states s ON s.id = ANY (ARRAY[u.id])
        WHERE u.state IN ({FAILED}, {DEAD}) AND {RUNS_WITH(u.token)}
        ON CONFLICT (job, token) DO UPDATE SET error = excluded.error, at_ms = excluded.at_ms;
        DELETE FROM meshwork.attempt_errors e WHERE e.job = ANY (ids) AND e.token <= (
            SELECT o.token FROM meshwork.attempt_errors o WHERE o.job = e.job ORDER BY o.token DESC LIMIT 1 OFFSET {ATTEMPT_ERRORS_MAX}
        );
    END IF;
    IF {SUCCEEDED} = ANY (states) THEN
        WITH succeeded AS (
            DELETE FROM ONLY meshwork.job_states s USING unnest(texts) WITH ORDINALITY u(text, nth),
                LATERAL (SELECT coalesce(aheads_ms[u.nth], 0) AS ahead_ms) e
            WHERE s.id = ANY (ARRAY[ids[u.nth]]) AND states[u.nth] = {SUCCEEDED} AND {RUNS_WITH(tokens[u.nth])}
            RETURNING {SUCCESS(u.text, me.unix_ms, s.started_ms + e.ahead_ms, runs_ms[u.nth], s.owner, s.attempts)}, u.nth
        ),
        stored AS ({STORE_SUCCESSES})
        SELECT array_agg(nth), array_agg(id) FILTER (WHERE serial_key IS NOT NULL OR awaited), bool_or(awaited)
        INTO done, followed, is_awaited FROM succeeded;
    END IF;
    IF {SUCCEEDED} <> ANY (states) THEN
        WITH changed AS (
            UPDATE ONLY meshwork.job_states s SET {END_ATTEMPT(e.state, e.is_retried, are_interrupted[u.nth], u.text, delays_ms[u.nth], postponements[u.nth])}
            FROM unnest(texts) WITH ORDINALITY u(text, nth),
                LATERAL (SELECT states[u.nth] AS state, states[u.nth] IN ({SCHEDULED}, {FAILED}) AS is_retried) e
            WHERE s.id = ANY (ARRAY[ids[u.nth]]) AND e.state <> {SUCCEEDED} AND {RUNS_WITH(tokens[u.nth])}
            RETURNING u.nth, s.id, s.awaited, s.serial_key IS NOT NULL OR s.awaited AS is_followed
        )
        SELECT done || array_agg(nth), followed || array_agg(id) FILTER (WHERE is_followed), greatest(is_awaited, bool_or(awaited))
        INTO done, followed, is_awaited FROM changed;
    END IF;
    IF {DEAD} = ANY (states) THEN
        PERFORM meshwork.report_deaths(ARRAY(SELECT ids[nth] FROM unnest(done) nth WHERE states[nth] = {DEAD}));
    END IF;
    IF is_repeat THEN
        -- Only a result ends a run without changing the token. A failed job may have been claimed again since.
        done := ARRAY(
            SELECT u.nth FROM unnest(ids, tokens, texts) WITH ORDINALITY u(id, token, text, nth) WHERE EXISTS (
                SELECT FROM meshwork.job_states s WHERE s.id = u.id AND s.token = u.token AND s.state + 0 <> {CLAIMED} OFFSET 0
            ) OR EXISTS (
                SELECT FROM meshwork.attempt_errors e
                WHERE e.job = u.id AND e.token = u.token AND e.error = u.text OFFSET 0
            )
        );
    END IF;
END $$;

-- Moves those of `jobs` to `successes` that an update has given the success of another job.
CREATE OR REPLACE FUNCTION meshwork.move_successes(jobs uuid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    WITH succeeded AS (DELETE FROM ONLY meshwork.job_states s WHERE s.id = ANY (jobs) AND s.state + 0 = {SUCCEEDED} RETURNING s.*)
    {STORE_SUCCESSES};
END $$;

-- Ends a job in its handler's transaction, or undoes that: a run that has lost its job commits nothing. Where others
-- wait for it, the node that has run it is told with the commit, and settles that.
CREATE OR REPLACE FUNCTION meshwork.finish(job uuid, job_token bigint, job_result text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    ended record;
BEGIN
    WITH succeeded AS (
        DELETE FROM ONLY meshwork.job_states s WHERE s.id = job AND {RUNS_WITH(job_token)}
        RETURNING {SUCCESS(job_result, meshwork.unix_ms(), s.started_ms, s.ran_ms, s.owner, s.attempts)}
    ),
    stored AS ({STORE_SUCCESSES})
    SELECT s.priority, (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.owner) AS node,
        s.serial_key IS NOT NULL OR s.awaited AS is_followed, s.has_steps AND s.unique_key IS NOT NULL AS may_pass_signals
    INTO ended FROM succeeded s;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'the job has a new owner' USING ERRCODE = 'MW001';
    END IF;
    IF ended.is_followed THEN
        INSERT INTO meshwork.unsettled (job) VALUES (job);
        IF ended.may_pass_signals THEN
            PERFORM meshwork.leave_unsettled((meshwork.start_successor(s)).followed) FROM meshwork.job_states s WHERE s.id = job;
        END IF;
        PERFORM pg_notify('meshwork', format('%s %s 0', ended.node, ended.priority));
    END IF;
    -- Should the process freeze before its commit: nobody waits for the row for long.
    PERFORM set_config('idle_in_transaction_session_timeout', '3s', true);
END $$;
