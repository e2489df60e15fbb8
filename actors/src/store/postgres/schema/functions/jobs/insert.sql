-- Inserts the new jobs of an exchange.
--
-- An exchange is *plain* if it has only new jobs, and none of them refers to another job's row (`Insert::is_plain`). It
-- waits for no row unless an id is taken, and settles nothing else, so it can usually write each job once, in its final state.

-- The first new job of a serial key. `nth` is its position among the `related` jobs.
CREATE TYPE meshwork.head AS (position integer, nth integer, tenant text COLLATE "C", key text COLLATE "C");

-- The new jobs of an exchange. Arrays of flags or results have an entry per position.
CREATE TYPE meshwork.insertion AS (
    -- The positions of the jobs that are inserted as expired.
    stale bigint[],
    are_parked boolean[],
    -- Whether the job's serial key seems to have no other job.
    are_in_front boolean[],
    heads meshwork.head[],
    -- The jobs whose place under a serial key or behind prerequisites has yet to be settled.
    related jsonb,
    -- The labels of the gates of the jobs that the caller wants to claim, and those that are closed to it, as keys.
    gates text[],
    closed jsonb,
    -- The gates that seem to be open, and the room that each must have had before the insert.
    passed meshwork.gate[],
    needs bigint[],
    -- Whether any gate has more new jobs than it could ever have room for.
    is_flood boolean,
    -- The expired jobs that have to be settled.
    followed uuid[],
    -- The positions of the jobs that this call has inserted.
    made bigint[],
    -- 0 (its id exists), 1 (unclaimed), 2 (claimed), 3 (started) or 4 (the job in `holders` has its unique key).
    outcomes smallint[],
    tokens bigint[],
    holders uuid[]
);

-- Decides what unique keys, serial keys and limits mean for the new jobs.
CREATE OR REPLACE FUNCTION meshwork.plan_insert(me meshwork.caller, new_jobs json, count integer, related jsonb, demands jsonb)
RETURNS meshwork.insertion LANGUAGE plpgsql AS $$
DECLARE
    is_plain boolean := strpos(new_jobs::text, '"is_plain":') > 0;
    has_keys boolean := me.limit_scopes & {KEY_LIMITS} > 0 AND strpos(new_jobs::text, '"limit_key":') > 0;
    plan meshwork.insertion;
BEGIN
    IF strpos(new_jobs::text, '"unique_key":') > 0 THEN
        SELECT * INTO plan.stale, plan.followed FROM meshwork.free_unique_keys(me, new_jobs);
    END IF;
    IF is_plain AND related IS NOT NULL THEN
        SELECT * INTO plan.heads, plan.are_in_front FROM meshwork.guess_fronts(related, count);
    END IF;
    plan.related := related;
    IF (has_keys OR me.limit_scopes & {KEYLESS_LIMITS} > 0) AND me.is_live AND strpos(new_jobs::text, '"needs_lease":') > 0 THEN
        plan := meshwork.guess_gates(me, coalesce(demands::json, new_jobs), is_plain, plan);
    END IF;
    IF has_keys AND (plan.is_flood IS NOT FALSE OR meshwork.has_wakes()) THEN
        plan.are_parked := meshwork.parks_new_jobs(me, new_jobs, count);
    END IF;
    RETURN plan;
END $$;

-- Writes the rows of the jobs, the nth one with the stamp `first_stamp + nth`. A job that needs a lease is skipped if the
-- caller has none. If a job with the same id is stored and succeeds during the statement, the primary key of `jobs` fails it, and the node
-- tries again.
CREATE OR REPLACE FUNCTION meshwork.insert_jobs(
    me meshwork.caller, first_stamp bigint, new_jobs json, all_arguments text[], INOUT it meshwork.insertion
) LANGUAGE plpgsql AS $$
BEGIN
    WITH u AS MATERIALIZED (
        SELECT * FROM ROWS FROM (json_to_recordset(new_jobs) AS (
            id uuid, handler text, key text, tenant text, priority smallint, run_at_ms bigint, delay_ms bigint,
            max_attempts bigint, pinned boolean, origin text, enqueued_ms bigint, backoff_ms bigint,
            backoff_max_ms bigint, timeout_ms bigint, at_most_once boolean, expires_at_ms bigint,
            expires_after_ms bigint, trace text, queue text, unique_key text, serial_key text, waits_for integer,
            debounce_key text, debounce_max_ms bigint, inherits smallint, metadata text, named_by uuid, named_run integer,
            awaited boolean, affinity text, needs_lease boolean, claim boolean, start boolean, limit_key text, limit_costs text
        ), unnest(all_arguments)) WITH ORDINALITY u
        WHERE me.is_live OR u.needs_lease IS NULL
    ),
    states AS (
        INSERT INTO meshwork.job_states AS s (
            id, has_key, is_message, stamp, inherits, handler, queue, affinity, priority, tenant, state, due_by, due_ms, token, owner, started,
            attempts, expires_by, expires_ms, unique_of, unique_key, serial_key, waits_for, awaited, limit_key, cause, finished_ms, started_ms,
            named_by, named_run, limit_costs
        )
        SELECT u.id, u.key IS NOT NULL, u.pinned AND u.key = u.serial_key, first_stamp + u.ordinality, u.inherits,
            coalesce(
                CASE WHEN u.inherits IS NOT NULL THEN meshwork.lane(u.handler, ' ') END,
                (SELECT h.seq FROM meshwork.handlers h WHERE h.name = u.handler AND h.queue = coalesce(u.queue, 'default')),
                meshwork.lane(u.handler, coalesce(u.queue, 'default'))
            ),
            u.queue, CASE WHEN u.affinity IS NULL THEN me.node ELSE coalesce(
                (SELECT n.seq FROM meshwork.nodes n WHERE n.id = u.affinity), meshwork.node(u.affinity)
            ) END,
            u.priority, u.tenant,
            CASE WHEN due.is_stale THEN {CANCELLED} WHEN due.is_later THEN {SCHEDULED} WHEN mine.is_claimed THEN {CLAIMED} ELSE {QUEUED} END,
            CASE WHEN u.run_at_ms > me.unix_ms THEN {WALL_CLOCK} WHEN it.are_parked[u.ordinality] THEN {PARKED} ELSE {MONOTONIC_CLOCK} END
                + CASE WHEN is_behind THEN {BEHIND} ELSE 0 END + CASE WHEN u.waits_for > 0 THEN {BLOCKED} ELSE 0 END,
            CASE WHEN u.run_at_ms > me.unix_ms THEN u.run_at_ms ELSE meshwork.after(me.steady_ms, coalesce(u.delay_ms, 0)) END,
            CASE WHEN mine.is_claimed THEN me.token_floor ELSE 0 END,
            CASE WHEN mine.is_claimed THEN me.node END,
            CASE WHEN mine.is_claimed AND u.start THEN first_stamp + u.ordinality END,
            CASE WHEN mine.is_claimed AND u.start THEN 1 ELSE 0 END,
            CASE WHEN u.expires_at_ms IS NOT NULL THEN {WALL_CLOCK} WHEN u.expires_after_ms IS NOT NULL THEN {MONOTONIC_CLOCK} END,
            coalesce(u.expires_at_ms, meshwork.after(me.steady_ms, u.expires_after_ms)),
            CASE WHEN u.unique_key IS NOT NULL THEN u.handler END, u.unique_key, u.serial_key, u.waits_for,
            u.awaited IS NOT NULL, CASE WHEN u.limit_costs IS NULL THEN u.limit_key ELSE '' END,
            CASE WHEN due.is_stale THEN {EXPIRED} ELSE 0 END, CASE WHEN due.is_stale THEN me.unix_ms END,
            CASE WHEN mine.is_claimed THEN me.unix_ms END, u.named_by, u.named_run, u.limit_costs::jsonb
        FROM u,
            LATERAL (SELECT u.serial_key IS NOT NULL AND it.are_in_front[u.ordinality] IS NOT TRUE AS is_behind) serial,
            LATERAL (
                SELECT (u.run_at_ms > me.unix_ms OR u.delay_ms > 0 OR is_behind OR u.waits_for > 0 OR it.are_parked[u.ordinality]) IS TRUE
                    AS is_later, (u.ordinality = ANY (it.stale)) IS TRUE AS is_stale
            ) due,
            LATERAL (
                SELECT u.claim AND me.is_live AND NOT due.is_later AND NOT due.is_stale AND coalesce(u.queue, 'default') <> ALL (me.paused)
                    AND (it.closed IS NULL OR NOT it.closed ?| meshwork.labels_of(u.limit_key, u.tenant, u.queue, u.handler))
                    AS is_claimed OFFSET 0
            ) mine
        WHERE NOT EXISTS (SELECT FROM meshwork.jobs d WHERE d.id = u.id OFFSET 0)
        ON CONFLICT DO NOTHING
        RETURNING s.stamp - first_stamp AS nth, s.token,
            (CASE WHEN s.started IS NOT NULL THEN 3 WHEN s.state = {CLAIMED} THEN 2 ELSE 1 END)::smallint AS outcome
    ),
    inserted AS MATERIALIZED (
        SELECT coalesce(array_agg(nth), '{}') AS nths, array_agg(outcome) AS outcomes, array_agg(token) AS tokens
        FROM states
    ),
    bodies AS (
        INSERT INTO meshwork.jobs (
            id, handler, arguments, key, tenant, priority, run_at_ms, delay_ms, max_attempts, pinned, origin,
            enqueued_ms, backoff_ms, backoff_max_ms, timeout_ms, at_most_once, expires_at_ms, expires_after_ms,
            debounce_key, debounce_max_ms, trace, queue, metadata
        )
        SELECT u.id, u.handler, u.unnest, u.key, u.tenant, u.priority, u.run_at_ms, u.delay_ms, u.max_attempts,
            u.pinned IS NOT NULL, u.origin, u.enqueued_ms, u.backoff_ms, u.backoff_max_ms, u.timeout_ms,
            u.at_most_once IS NOT NULL, u.expires_at_ms, u.expires_after_ms, u.debounce_key, u.debounce_max_ms,
            u.trace, u.queue, u.metadata
        FROM u
        WHERE (SELECT cardinality(nths) FROM inserted) = cardinality(all_arguments) OR u.ordinality IN (SELECT nth FROM states)
    )
    SELECT i.nths, i.outcomes, i.tokens INTO it.made, it.outcomes, it.tokens FROM inserted i;
    IF it.stale IS NOT NULL THEN
        PERFORM meshwork.report_deaths(ARRAY(
            SELECT (new_jobs -> (nth::integer - 1) ->> 'id')::uuid FROM unnest(it.stale) nth WHERE nth = ANY (it.made)
        ));
    END IF;
    IF {MAY_HAVE_TIMERS(new_jobs::text)} THEN
        PERFORM meshwork.index_timers(ARRAY(SELECT u.id FROM json_to_recordset(new_jobs) u(id uuid, origin text) WHERE {IS_TIMER(u.origin)}));
    END IF;
END $$;

-- Does the work of `insert_jobs` for one job that is to be claimed and waits for nothing (`NewJob::is_immediate`). Returns the
-- token. It is null, and nothing has changed, if the id exists or the claim may not be allowed.
CREATE OR REPLACE FUNCTION meshwork.insert_claimed(
    me meshwork.caller, new_stamp bigint, job json, its_arguments text, starts boolean, is_child boolean
) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    j meshwork.jobs := json_populate_record(NULL::meshwork.jobs, job);
BEGIN
    INSERT INTO meshwork.job_states (
        id, has_key, stamp, handler, queue, affinity, priority, tenant, state, due_by, due_ms, token, owner, started, attempts, awaited, started_ms
    )
    SELECT j.id, j.key IS NOT NULL, new_stamp, coalesce(
            (SELECT h.seq FROM meshwork.handlers h WHERE h.name = j.handler AND h.queue = coalesce(j.queue, 'default')),
            meshwork.lane(j.handler, coalesce(j.queue, 'default'))
        ), j.queue, me.node, j.priority, j.tenant, {CLAIMED}, {MONOTONIC_CLOCK}, me.steady_ms, me.token_floor, me.node,
        CASE WHEN starts THEN new_stamp END, starts::integer, is_child, me.unix_ms
    WHERE me.is_live AND me.limit_scopes & {KEYLESS_LIMITS} = 0 AND coalesce(j.queue, 'default') <> ALL (me.paused)
        AND NOT EXISTS (SELECT FROM meshwork.jobs d WHERE d.id = j.id)
    ON CONFLICT (id) DO NOTHING;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    INSERT INTO meshwork.jobs (
        id, handler, arguments, key, tenant, priority, max_attempts, pinned, origin, enqueued_ms, backoff_ms, backoff_max_ms,
        timeout_ms, trace, queue, metadata
    ) VALUES (
        j.id, j.handler, its_arguments, j.key, j.tenant, j.priority, j.max_attempts, j.pinned IS NOT NULL, j.origin, j.enqueued_ms,
        j.backoff_ms, j.backoff_max_ms, j.timeout_ms, j.trace, j.queue, j.metadata
    );
    RETURN me.token_floor;
END $$;

-- Finds the outcomes of an insert that has skipped some of its `count` jobs.
CREATE OR REPLACE FUNCTION meshwork.explain_insert(
    me meshwork.caller, first_stamp bigint, is_repeat boolean, new_jobs json, count integer, INOUT it meshwork.insertion
) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM meshwork.await_durability();
    SELECT array_agg(o.outcome), array_agg(s.token), array_agg(CASE WHEN o.outcome = 4 THEN holder.id END)
    INTO it.outcomes, it.tokens, it.holders
    FROM ROWS FROM (json_to_recordset(new_jobs) AS (
        id uuid, handler text, tenant text, unique_key text, origin text, enqueued_ms bigint, needs_lease boolean
    )) WITH ORDINALITY u
    LEFT JOIN LATERAL (SELECT s.*, s.stamp - first_stamp AS nth FROM meshwork.state_of(u.id) s) s ON true
    LEFT JOIN LATERAL (
        SELECT h.id FROM ONLY meshwork.job_states h
        WHERE h.unique_of = u.handler AND h.tenant = u.tenant AND h.unique_key = u.unique_key
            AND h.state IN ({UNFINISHED}) OFFSET 0
    ) holder ON true
    CROSS JOIN LATERAL (SELECT CASE
        -- The first try inserted it, and the lease has ended since.
        WHEN u.needs_lease AND NOT me.is_live AND is_repeat AND s.nth = u.ordinality THEN 1
        WHEN u.needs_lease AND NOT me.is_live THEN 0
        WHEN s.nth = u.ordinality THEN
            CASE WHEN s.state <> {CLAIMED} THEN 1 WHEN s.started IS NULL THEN 2 ELSE 3 END
        -- The first try inserted it, and a node has claimed it since.
        WHEN is_repeat AND s.nth NOT BETWEEN 1 AND count AND EXISTS (
            SELECT FROM meshwork.jobs j
            WHERE j.id = u.id AND j.origin = u.origin AND j.enqueued_ms = u.enqueued_ms OFFSET 0
        ) THEN 1
        -- A job with the same id at a later position was not there yet.
        WHEN s.id IS NOT NULL AND (s.nth BETWEEN u.ordinality AND count) IS NOT TRUE THEN 0
        WHEN holder.id IS NOT NULL THEN 4
    END AS outcome OFFSET 0) o;
    IF array_position(it.outcomes, NULL) IS NOT NULL THEN
        RAISE serialization_failure USING MESSAGE = 'the job that held a unique key finished during the insert';
    END IF;
END $$;

-- Stores the new jobs of an exchange. `related` lists those with a serial key or prerequisites. `demands` may
-- summarize all for `guess_gates`.
CREATE OR REPLACE FUNCTION meshwork.accept_jobs(
    me meshwork.caller, first_stamp bigint, is_repeat boolean, new_jobs text, arguments text[], related jsonb, demands jsonb
) RETURNS meshwork.insertion LANGUAGE plpgsql AS $$
DECLARE
    jobs json := CASE WHEN strpos(new_jobs, '"inherits":') > 0 THEN meshwork.with_defaults(new_jobs::jsonb) ELSE new_jobs::json END;
    it meshwork.insertion := meshwork.insert_jobs(me, first_stamp, jobs, arguments, CASE
        WHEN me.limit_scopes > 0 OR related IS NOT NULL OR strpos(new_jobs, '"unique_key":') > 0
        THEN meshwork.plan_insert(me, jobs, cardinality(arguments), related, demands)
    END);
BEGIN
    IF it.heads IS NOT NULL THEN
        it := meshwork.confirm_fronts(it, first_stamp);
    END IF;
    IF it.passed IS NOT NULL THEN
        it := meshwork.confirm_gates(me, first_stamp, cardinality(arguments), it);
    END IF;
    RETURN CASE WHEN cardinality(it.made) = cardinality(arguments) THEN it
        ELSE meshwork.explain_insert(me, first_stamp, is_repeat, jobs, cardinality(arguments), it) END;
END $$;
