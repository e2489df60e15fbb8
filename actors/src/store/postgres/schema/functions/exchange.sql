-- The call that carries all job traffic of a node, in one round trip and one transaction.

-- Returns the stamps after `stamp`, up to the last one that the claim `request` may use.
CREATE OR REPLACE FUNCTION meshwork.stamps(stamp bigint, claim_stamp bigint, request text) RETURNS int8range LANGUAGE sql STABLE AS $$
    SELECT int8range(stamp, claim_stamp + coalesce((request::jsonb ->> 'max')::integer, 0), '(]')
$$;

-- Releases the caller's claims and starts that have a stamp in one of the `ranges`, and returns the jobs to settle.
CREATE OR REPLACE FUNCTION meshwork.undo(me meshwork.caller, ranges jsonb) RETURNS uuid[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN (meshwork.release_jobs(me, (
        SELECT jsonb_agg(jsonb_build_object('id', s.id, 'token', s.token, 'is_started', s.started IS NOT NULL))
        FROM ONLY meshwork.job_states s WHERE s.state = {CLAIMED} AND s.owner = me.node AND EXISTS (
            SELECT FROM jsonb_to_recordset(ranges) u(first bigint, last bigint)
            WHERE coalesce(s.started, s.stamp) BETWEEN u.first AND u.last
        )
    ))).followed;
END $$;

-- Applies the lists that most exchanges lack.
--   undo        ranges of stamps from calls whose outcome the node never learned
--   related     new jobs with a serial key or prerequisites
--   debounced   new jobs with a debounce key
--   taken       claims that the node takes over, which get the stamps after `stamp`
--   reassigned  new affinities for jobs that are retried
--   released    claims that the node gives up
CREATE OR REPLACE FUNCTION meshwork.apply_rare(
    me meshwork.caller, stamp bigint, lists jsonb, new meshwork.insertion,
    OUT taken bigint[], OUT tokens bigint[], OUT jobs bytea[], OUT gates text[], OUT released bigint[], OUT followed uuid[]
) LANGUAGE plpgsql AS $$
BEGIN
    IF lists ? 'undo' THEN
        followed := meshwork.undo(me, lists -> 'undo');
    END IF;
    IF new.related IS NOT NULL THEN
        followed := followed || meshwork.relate_jobs(new.related, new.made, new.holders);
    END IF;
    IF lists ? 'debounced' THEN
        followed := followed || meshwork.debounce(ARRAY(
            SELECT u.id FROM jsonb_to_recordset(lists -> 'debounced') u(position bigint, id uuid)
            WHERE (u.position IN (SELECT unnest(new.made))) IS TRUE ORDER BY u.position
        ), 'node');
    END IF;
    IF lists ? 'taken' AND me.is_live THEN
        SELECT * INTO taken, tokens, jobs FROM meshwork.take_jobs(me, stamp, lists -> 'taken');
        IF me.limit_scopes > 0 THEN
            gates := ARRAY(SELECT label FROM unnest(meshwork.held_gates(me, int8range(stamp, NULL, '(]'))));
        END IF;
    END IF;
    IF lists ? 'reassigned' THEN
        UPDATE ONLY meshwork.job_states s
        SET affinity = coalesce((SELECT n.seq FROM meshwork.nodes n WHERE n.id = u.node), meshwork.node(u.node))
        FROM jsonb_to_recordset(lists -> 'reassigned') u(id uuid, token bigint, node text)
        WHERE s.id = ANY (ARRAY[u.id]) AND {RUNS_WITH(u.token)};
    END IF;
    IF lists ? 'released' AND me.is_current THEN
        SELECT r.done, apply_rare.followed || r.followed INTO released, followed FROM meshwork.release_jobs(me, lists -> 'released') r;
    END IF;
END $$;

-- Returns what a claim with these stamps has taken, if it was committed and its reply was lost.
CREATE OR REPLACE FUNCTION meshwork.recall_claim(
    me meshwork.caller, stamps int8range, OUT jobs bytea[], OUT gates text[], OUT scarce text[]
) LANGUAGE plpgsql AS $$
BEGIN
    SELECT array_agg(meshwork.whole(s, j, me.steady_ms) ORDER BY s.stamp) INTO jobs
    FROM ONLY meshwork.job_states s JOIN meshwork.jobs j ON j.id = ANY (ARRAY[s.id])
    WHERE s.state = {CLAIMED} AND s.owner = me.node AND s.stamp <@ stamps;
    IF jobs IS NOT NULL AND me.limit_scopes > 0 THEN
        SELECT e.gates, e.scarce INTO gates, scarce FROM meshwork.end_gating(
            me, meshwork.lock_gates(me, meshwork.begin_gating('empty', NULL), meshwork.held_gates(me, stamps)), 0
        ) e;
    END IF;
END $$;

-- Returns the number of a caller that inserts jobs but may never have registered. If it has no lease, such as the command
-- line, it cannot notify nodes by gossip, so the server does.
CREATE OR REPLACE FUNCTION meshwork.admit_guest(name text, generation bigint, stamp bigint, new_jobs text) RETURNS integer
LANGUAGE plpgsql AS $$
BEGIN
    IF generation = 0 AND NOT (strpos(new_jobs, '"notice":') > 0 AND meshwork.notify_hosts(new_jobs::json)) THEN
        PERFORM pg_notify('meshwork', concat_ws(
            -- The notification describes only the first job, so a node polls for any others.
            ' ', coalesce(job ->> 'affinity', 'sql'), job ->> 'priority', 0, stamp & 65535, CASE WHEN json_array_length(new_jobs::json) > 1 THEN 'window' END
        ))
        FROM json_array_element(new_jobs::json, 0) job;
    END IF;
    RETURN meshwork.node(name);
END $$;

-- Makes a repeated exchange durable. Returns the jobs with a stamp after `stamp` whose rate tokens its first call has taken.
CREATE OR REPLACE FUNCTION meshwork.begin_repeat(me meshwork.caller, stamp bigint) RETURNS uuid[] LANGUAGE plpgsql AS $$
#variable_conflict use_variable
BEGIN
    PERFORM meshwork.await_durability();
    RETURN ARRAY(
        SELECT s.id FROM ONLY meshwork.job_states s
        WHERE me.limit_scopes & {RATE_LIMITS} > 0 AND s.state = {CLAIMED} AND s.owner = me.node AND s.started > stamp
    );
END $$;

-- Applies everything that a node has to say about its jobs, and claims more. Parts that are not needed are null.
--
-- New jobs and then taken claims get the stamps after `stamp`. Starts and claims get those after their own stamps.
-- With `is_repeat`, the same call may have been committed before, and its changes are reported as if this call had
-- made them. Results are applied and settled before the claim, so one commit can finish a job and start its successor.
CREATE OR REPLACE FUNCTION meshwork.exchange(
    -- The caller, and the lists for `apply_rare`.
    epoch bigint, name text, generation bigint, stamp bigint, is_repeat boolean, lock_ms integer, rare text,
    -- For `accept_jobs`.
    new_jobs text, arguments text[],
    -- For `start_jobs`.
    start_stamp bigint, start_ids uuid[], start_tokens bigint[],
    -- For `finish_jobs`.
    end_ids uuid[], end_tokens bigint[], end_states smallint[], end_delays_ms bigint[], end_aheads_ms bigint[],
    end_runs_ms bigint[], end_interrupted boolean[], end_postponements smallint[], end_texts text[],
    -- For `claim_jobs`.
    claim_stamp bigint, request text, memory text,
    OUT is_live boolean,
    OUT inserted smallint[], OUT inserted_tokens bigint[], OUT holders uuid[],
    OUT taken bigint[], OUT taken_tokens bigint[], OUT taken_jobs bytea[],
    OUT released bigint[], OUT started bigint[], OUT ended bigint[],
    OUT claimed bytea[], OUT others text[], OUT is_untidy boolean, OUT next_memory text,
    OUT is_limited boolean, OUT gates text[], OUT scarce text[], OUT held uuid[], OUT completed bigint[],
    OUT laneless text[], OUT steady_ms bigint, OUT has_floors boolean
) LANGUAGE plpgsql
{INDEX_PLANS} AS $$
DECLARE
    lists jsonb;
    is_locked boolean;
    has_spans boolean;
    me meshwork.caller;
    new meshwork.insertion;
    unsettled uuid[];
    debited uuid[];
    mail text[];
    step record;
    passed record;
BEGIN
    -- PL/pgSQL prepares each expression once per transaction, so a typical call should reach few of them.
    is_locked := set_config('lock_timeout', lock_ms::text, true) IS NOT NULL AND name IS NOT NULL
        AND (is_repeat OR num_nonnulls(rare, new_jobs, start_ids, end_ids) > 0)
        AND meshwork.lock_lease(name, is_repeat OR (strpos(rare, '"undo":') > 0) IS TRUE);
    me := meshwork.identify(epoch, name, generation);
    IF me.limit_scopes > 0 THEN
        has_spans := meshwork.recall_spans(epoch, memory::jsonb -> 'spans');
    END IF;
    IF is_repeat OR rare IS NOT NULL THEN
        lists := rare;
        debited := CASE WHEN is_repeat THEN meshwork.begin_repeat(me, stamp) END;
    END IF;

    IF new_jobs IS NOT NULL THEN
        IF me.node IS NULL OR generation = 0 THEN
            me.node := meshwork.admit_guest(name, generation, stamp, new_jobs);
        END IF;
        new := meshwork.accept_jobs(me, stamp, is_repeat, new_jobs, arguments, lists -> 'related', lists -> 'demands');
        unsettled := new.followed;
    END IF;
    IF lists IS NOT NULL THEN
        SELECT r.taken, r.tokens, r.jobs, r.gates, r.released, unsettled || r.followed
        INTO taken, taken_tokens, taken_jobs, gates, released, unsettled
        FROM meshwork.apply_rare(me, stamp + coalesce(cardinality(arguments), 0), lists, new) r;
    END IF;
    IF start_ids IS NOT NULL AND me.is_live THEN
        started := meshwork.start_jobs(me, start_stamp, start_ids, start_tokens);
    END IF;
    IF end_ids IS NOT NULL THEN
        step := meshwork.finish_jobs(
            me, is_repeat, end_ids, end_tokens, end_states, end_delays_ms, end_aheads_ms, end_runs_ms, end_interrupted, end_postponements,
            end_texts, lists -> 'logs'
        );
        ended := step.done;
        IF cardinality(step.followed) = 1 AND num_nonnulls(lists, unsettled) = 0 AND request IS NOT NULL AND me.is_live
            AND me.limit_scopes & {KEYLESS_LIMITS} = 0 AND NOT is_repeat AND NOT step.is_awaited
        THEN
            claimed := meshwork.claim_successor(me, step.followed[1], claim_stamp, request::jsonb, memory::jsonb);
        END IF;
        unsettled := CASE WHEN claimed IS NULL THEN unsettled || step.followed END;
    END IF;

    -- Others may be waiting for the locks that `settle` takes, so nothing after this waits, except for gates and buckets.
    IF cardinality(unsettled) > 0 THEN
        IF ended IS NOT NULL AND cardinality(unsettled) <= {SETTLE_MAX} THEN
            IF step.is_awaited THEN
                passed := meshwork.report_successes(unsettled, true);
                unsettled := passed.jobs;
                mail := passed.mail;
                others := mail;
            END IF;
        END IF;
        IF unsettled <> '{}' THEN
            -- The claim queues nothing without a lease, nor the jobs of a paused queue.
            PERFORM meshwork.settle(
                unsettled, {SETTLE_MAX}, CASE WHEN request IS NOT NULL AND me.is_live AND (me.paused <> '{}') IS NOT TRUE THEN me.steady_ms END
            );
        END IF;
        -- Settling makes jobs due at the current time.
        me.unix_ms := meshwork.unix_ms();
        me.steady_ms := meshwork.steady_ms(me.unix_ms);
        IF new.related IS NOT NULL THEN
            new := meshwork.admit_jobs(me, stamp, new);
        END IF;
    END IF;
    IF new_jobs IS NOT NULL THEN
        inserted := new.outcomes;
        inserted_tokens := new.tokens;
        holders := new.holders;
    END IF;

    IF request IS NOT NULL AND me.is_live THEN
        IF is_repeat THEN
            SELECT c.jobs, exchange.gates || c.gates, c.scarce INTO claimed, gates, scarce
            FROM meshwork.recall_claim(me, meshwork.stamps(claim_stamp, claim_stamp, request)) c;
        END IF;
        WHILE claimed IS NULL LOOP
            step := meshwork.claim_jobs(
                me, epoch, name, generation, is_locked, claim_stamp, request::jsonb,
                meshwork.stamps(start_stamp, claim_stamp, request), memory::jsonb
            );
            me := step.me;
            claimed := step.jobs;
            others := step.others || mail;
            is_untidy := step.is_untidy;
            next_memory := step.memory;
            has_floors := step.memory ? 'floors';
            gates := gates || step.gates;
            scarce := step.scarce;
            held := step.held;
            laneless := step.laneless;
            completed := step.completed;
            EXIT WHEN claimed IS DISTINCT FROM '{}' OR is_untidy;
            IF memory::jsonb ? 'until_ms' AND (request::jsonb ? 'has_advanced' OR current_setting('meshwork.has_advanced', true) = 'on') THEN
                memory := memory::jsonb - 'until_ms';
                claimed := NULL;
            END IF;
        END LOOP;
    END IF;
    IF me.limits_version > 0 THEN
        is_limited := me.limit_scopes > 0;
        gates := gates || new.gates;
        IF me.limit_scopes & {RATE_LIMITS} > 0 AND (started IS NOT NULL OR 3 = ANY (inserted) OR claimed <> '{}' AND request::jsonb -> 'start' <> '0') THEN
            PERFORM meshwork.debit(me, meshwork.stamps(stamp, claim_stamp, request), debited);
        ELSIF claimed = '{}' THEN
            PERFORM meshwork.sweep_buckets(256);
        END IF;
        IF me.limit_scopes & {RATE_LIMITS} > 0 AND released IS NOT NULL THEN
            PERFORM meshwork.refund(me, lists -> 'released', released);
        END IF;
        IF me.limit_scopes > 0 AND next_memory IS NOT NULL THEN
            next_memory := meshwork.note_spans(epoch, memory::jsonb, next_memory::jsonb);
        END IF;
        IF me.limit_scopes & {HAS_PAUSES} > 0 AND request IS NOT NULL THEN
            PERFORM meshwork.sweep_pauses(me.steady_ms);
        END IF;
    END IF;
    is_live := me.is_live;
    steady_ms := me.steady_ms;
END $$;
