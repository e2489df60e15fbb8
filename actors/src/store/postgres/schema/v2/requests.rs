//! The SQL functions that nodes call. Each call is one round trip and one transaction.
//!
//! The functions carry their own planner settings, so they need no session state. The settings make
//! every statement use its indexes, whatever the tables held when its plan was cached.

/// The entry points for nodes.
pub(in super::super) const REQUESTS: &str = r#"
-- Unlike the functions of this migration, `settle` has joins that the planner could execute in other ways.
ALTER FUNCTION meshwork.settle SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off
    SET enable_mergejoin = off SET enable_material = off SET jit = off SET plan_cache_mode = force_generic_plan;

-- Returns the stamps after `stamp`, up to the last one that the claim `request` may use.
CREATE FUNCTION meshwork.stamps(stamp bigint, claim_stamp bigint, request text) RETURNS int8range LANGUAGE sql STABLE AS $$
    SELECT int8range(stamp, claim_stamp + coalesce((request::jsonb ->> 'max')::integer, 0), '(]')
$$;

-- Applies everything that a node has to say about its jobs, and claims more. Parts that are not needed are null.
--
-- New jobs and then taken claims get the stamps after `stamp`. Starts and claims get those after their own stamps.
-- With `is_repeat`, the same call may have been committed before, and its changes are reported as if this call had
-- made them. `rare` has the lists that most calls lack:
--   undo      ranges of stamps from calls whose outcome the node never learned; their claims and starts are released
--   related   new jobs with a serial key or prerequisites
--   debounced new jobs with a debounce key
--   taken     claims that the node takes over
--   released  claims that the node gives up
--   reassigned  new affinities for jobs that are retried
CREATE FUNCTION meshwork.exchange(
    epoch bigint, name text, generation bigint, stamp bigint, is_repeat boolean, lock_ms integer, rare text,
    new_jobs text, arguments text[],
    start_stamp bigint, start_ids uuid[], start_tokens bigint[],
    end_ids uuid[], end_tokens bigint[], end_states smallint[], end_delays_ms bigint[], end_interrupted boolean[],
    end_texts text[],
    claim_stamp bigint, request text, memory text,
    OUT is_live boolean,
    OUT inserted smallint[], OUT inserted_tokens bigint[], OUT holders uuid[],
    OUT taken bigint[], OUT taken_tokens bigint[], OUT taken_jobs bytea[],
    OUT released bigint[], OUT started bigint[], OUT ended bigint[],
    OUT claimed bytea[], OUT others text[], OUT is_untidy boolean, OUT next_memory text,
    OUT is_limited boolean, OUT gates text[], OUT scarce text[]
) LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    lists jsonb;
    is_locked boolean;
    me meshwork.caller;
    unsettled uuid[];
    made bigint[];
    step record;
    nth integer;
    debited uuid[];
BEGIN
    -- PL/pgSQL prepares each expression once per transaction, so a typical call should reach few of them.
    is_locked := set_config('lock_timeout', lock_ms::text, true) IS NOT NULL AND name IS NOT NULL
        AND (is_repeat OR num_nonnulls(rare, new_jobs, start_ids, end_ids) > 0)
        AND meshwork.lock_lease(name, is_repeat OR (rare::jsonb ? 'undo') IS TRUE);
    me := meshwork.identify(epoch, name, generation);

    IF new_jobs IS NOT NULL THEN
        IF me.node IS NULL THEN
            me.node := meshwork.node(name);
        END IF;
        step := meshwork.insert_jobs(me, stamp, is_repeat, CASE
            WHEN strpos(new_jobs, '"inherits":') > 0 THEN meshwork.with_defaults(new_jobs::jsonb) ELSE new_jobs::json
        END, arguments);
        -- A caller without a lease, such as the command line, cannot notify nodes by gossip.
        IF generation = 0 THEN
            PERFORM pg_notify('meshwork', format('%s %s 0 %s', coalesce(job ->> 'affinity', 'sql'), job ->> 'priority', stamp & 65535))
            FROM json_array_element(new_jobs::json, 0) job;
        END IF;
        inserted := step.outcomes;
        inserted_tokens := step.tokens;
        IF step.holders IS NOT NULL OR rare IS NOT NULL THEN
            holders := step.holders;
            made := step.made;
        END IF;
    END IF;
    IF is_repeat OR rare IS NOT NULL THEN
        lists := rare;
        IF is_repeat THEN
            PERFORM meshwork.await_durability();
            debited := ARRAY(
                SELECT s.id FROM meshwork.job_states s
                WHERE me.limit_scopes >= 16 AND s.state = 2 AND s.owner = me.node AND s.started > start_stamp
            );
        END IF;
        IF lists ? 'undo' THEN
            step := meshwork.release_jobs(me, (
                SELECT jsonb_agg(jsonb_build_object('id', s.id, 'token', s.token, 'is_started', s.started IS NOT NULL))
                FROM meshwork.job_states s WHERE s.state = 2 AND s.owner = me.node AND EXISTS (
                    SELECT FROM jsonb_to_recordset(lists -> 'undo') u(first bigint, last bigint)
                    WHERE coalesce(s.started, s.stamp) BETWEEN u.first AND u.last
                )
            ));
            unsettled := step.followed;
        END IF;
        IF lists ? 'related' THEN
            unsettled := unsettled || meshwork.relate_jobs(lists -> 'related', made, holders);
        END IF;
        IF lists ? 'debounced' THEN
            unsettled := unsettled || meshwork.debounce(ARRAY(
                SELECT u.id FROM jsonb_to_recordset(lists -> 'debounced') u(position bigint, id uuid)
                WHERE (u.position IN (SELECT unnest(made))) IS TRUE ORDER BY u.position
            ), 'node');
        END IF;
        IF lists ? 'taken' AND me.is_live THEN
            step := meshwork.take_jobs(me, stamp + coalesce(cardinality(arguments), 0), lists -> 'taken');
            taken := step.done;
            taken_tokens := step.tokens;
            taken_jobs := step.jobs;
        END IF;
        IF lists ? 'reassigned' THEN
            UPDATE meshwork.job_states s
            SET affinity = coalesce((SELECT n.seq FROM meshwork.nodes n WHERE n.id = u.node), meshwork.node(u.node))
            FROM jsonb_to_recordset(lists -> 'reassigned') u(id uuid, token bigint, node text)
            WHERE s.id = ANY (ARRAY[u.id]) AND s.token = u.token AND s.state + 0 = 2 AND s.started IS NOT NULL;
        END IF;
        IF lists ? 'released' AND me.is_current THEN
            step := meshwork.release_jobs(me, lists -> 'released');
            released := step.done;
            unsettled := unsettled || step.followed;
        END IF;
    END IF;
    IF start_ids IS NOT NULL AND me.is_live THEN
        started := meshwork.start_jobs(me, start_stamp, start_ids, start_tokens);
    END IF;
    IF end_ids IS NOT NULL THEN
        step := meshwork.finish_jobs(
            me, is_repeat, end_ids, end_tokens, end_states, end_delays_ms, end_interrupted, end_texts
        );
        ended := step.done;
        unsettled := unsettled || step.followed;
    END IF;

    -- Others may be waiting for the locks that `settle` takes, so nothing after this waits, except for gates and buckets.
    IF cardinality(unsettled) > 0 THEN
        PERFORM meshwork.settle(unsettled, 512);
        -- Settling makes jobs due at the current time.
        SELECT * INTO me.unix_ms, me.steady_ms FROM meshwork.clock();
        IF lists ? 'related' THEN
            FOREACH nth IN ARRAY meshwork.admit_jobs(me, lists -> 'related', stamp) LOOP
                inserted[nth] := 2;
                inserted_tokens[nth] := me.token_floor;
            END LOOP;
        END IF;
    END IF;

    IF request IS NOT NULL AND me.is_live THEN
        IF is_repeat THEN
            SELECT array_agg(meshwork.whole(s, j, me.steady_ms) ORDER BY s.stamp) INTO claimed
            FROM meshwork.job_states s JOIN meshwork.jobs j ON j.id = ANY (ARRAY[s.id])
            WHERE s.state = 2 AND s.owner = me.node
                AND s.stamp BETWEEN claim_stamp + 1 AND claim_stamp + (request::jsonb ->> 'max')::integer;
            IF claimed IS NOT NULL AND me.limit_scopes > 0 THEN
                SELECT * INTO gates, scarce FROM meshwork.gates_of_repeat(me, meshwork.stamps(claim_stamp, claim_stamp, request));
            END IF;
        END IF;
        IF claimed IS NULL THEN
            step := meshwork.claim_jobs(
                me, epoch, name, generation, is_locked, claim_stamp, request::jsonb,
                meshwork.stamps(start_stamp, claim_stamp, request), memory::jsonb
            );
            me := step.me;
            claimed := step.jobs;
            others := step.others;
            is_untidy := step.is_untidy;
            next_memory := step.memory;
        END IF;
    END IF;
    IF me.limits_version > 0 THEN
        is_limited := me.limit_scopes > 0;
        IF is_untidy IS NOT NULL THEN
            gates := step.gates;
            scarce := step.scarce;
        END IF;
        IF me.limit_scopes >= 16 AND (started IS NOT NULL OR claimed <> '{}' AND request::jsonb -> 'start' <> '0') THEN
            PERFORM meshwork.debit(me, meshwork.stamps(start_stamp, claim_stamp, request), debited);
        ELSIF claimed = '{}' THEN
            PERFORM meshwork.sweep_buckets(256);
        END IF;
    END IF;
    is_live := me.is_live;
END $$;

-- Reports the highest queued priority for a node, the first tenants that have it, and the time until the node's next
-- scheduled or failed job is due.
CREATE FUNCTION meshwork.upcoming(
    epoch bigint, name text, memory text, OUT due_in_ms bigint, OUT highest smallint, OUT tenants text[]
) LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, name, NULL);
    search meshwork.search := meshwork.begin_search(me, memory::jsonb);
    next record := meshwork.next_level(search, 32768, true);
BEGIN
    due_in_ms := least(
        search.due_in_ms, CASE WHEN me.limits_version > 0 THEN meshwork.gates_due_in(me, search.lanes, memory::jsonb) END
    );
    tenants := '{}';
    WHILE next.level IS NOT NULL LOOP
        tenants := ARRAY(
            SELECT DISTINCT r.tenant
            FROM unnest((meshwork.find_ranges(me, search, next.nths, next.level::smallint, NULL, 8)).ranges) r
            ORDER BY r.tenant LIMIT 8
        );
        EXIT WHEN cardinality(tenants) > 0;
        next := meshwork.next_level(search, next.level, true);
    END LOOP;
    highest := next.level;
END $$;

-- Renews a lease, and lists the node's running jobs that have been cancelled. `renewed` is null if the lease is lost.
CREATE FUNCTION meshwork.renew(
    epoch bigint, name text, of_generation bigint, memory text,
    OUT renewed bigint, OUT oldest_version integer, OUT ids uuid[], OUT tokens bigint[], OUT is_untidy boolean,
    OUT is_drain_requested boolean
) LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, name, of_generation);
BEGIN
    UPDATE meshwork.nodes n SET renewals = n.renewals + 1, renewed_ms = me.unix_ms
        WHERE me.is_live AND n.seq = me.node AND n.generation = of_generation AND NOT n.reaped
        RETURNING n.renewals, n.must_drain INTO renewed, is_drain_requested;
    oldest_version := (SELECT s.oldest FROM meshwork.store s);
    SELECT array_agg(s.id), array_agg(s.token) INTO ids, tokens FROM meshwork.job_states s
        WHERE s.state = 2 AND s.owner = me.node AND s.cancelled AND s.started IS NOT NULL;
    is_untidy := meshwork.is_untidy(me, memory::jsonb);
END $$;

DROP FUNCTION meshwork.settle_rest;

-- Settles up to 512 of the jobs that were left unsettled. With `expires`, it first cancels up to 1024 expired jobs for
-- each clock.
CREATE FUNCTION meshwork.tidy(epoch bigint, memory text, expires boolean) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = 200
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, NULL, NULL);
    from_ms bigint := meshwork.floor(memory::jsonb, 'due_ms');
    from_seq bigint := coalesce(meshwork.floor(memory::jsonb, 'unsettled'), 0);
    expired uuid[];
    rest uuid[];
BEGIN
    WITH changed AS (
        UPDATE meshwork.job_states s SET state = 7, cause = 2, owner = NULL, finished_ms = me.unix_ms
        WHERE expires AND s.id = ANY (ARRAY(
            SELECT l.id FROM (VALUES (0, me.unix_ms), (1, me.steady_ms)) k(expires_by, now_ms) CROSS JOIN LATERAL (
                SELECT s.id FROM meshwork.job_states s
                WHERE s.state IN (0, 1, 2) AND s.expires_by = k.expires_by AND s.started IS NULL
                    AND s.expires_ms BETWEEN coalesce(from_ms + k.now_ms - me.steady_ms, 0) AND k.now_ms
                ORDER BY s.expires_ms LIMIT 1024 FOR NO KEY UPDATE SKIP LOCKED
            ) l
        ))
        RETURNING s.id, s.serial_key IS NOT NULL OR s.awaited AS is_followed
    )
    SELECT array_agg(id) INTO expired FROM changed WHERE is_followed;
    WITH taken AS (
        DELETE FROM meshwork.unsettled WHERE seq = ANY (ARRAY(
            SELECT u.seq FROM meshwork.unsettled u WHERE u.seq > from_seq ORDER BY u.seq LIMIT 512 FOR UPDATE SKIP LOCKED
        )) RETURNING job
    )
    SELECT array_agg(DISTINCT job) INTO rest FROM taken;
    -- `enqueue` creates no lanes, because that would make others wait for its caller's transaction.
    UPDATE meshwork.job_states s SET queue = j.queue,
        handler = meshwork.lane(j.handler, CASE WHEN s.inherits IS NULL THEN coalesce(j.queue, 'default') ELSE ' ' END)
        FROM meshwork.jobs j WHERE s.id = ANY (rest) AND s.handler + 0 = 0 AND j.id = ANY (ARRAY[s.id]);
    IF FOUND OR '00000000-0000-0000-0000-000000000000' = ANY (rest) THEN
        PERFORM meshwork.apply_defaults();
    END IF;
    IF expired || rest IS NOT NULL THEN
        PERFORM meshwork.settle(expired || rest, 512);
    END IF;
    RETURN true;
END $$;
"#;
