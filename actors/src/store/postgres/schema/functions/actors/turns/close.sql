-- Commits the turns of actors. `protocol/src/store/actors/turns/close.rs` has the rules, and
-- `docs/internals/actors.md` explains the locks.
--
-- A turn's *verdict* is 'done' unless a check makes it 'repeated', 'declined', 'conflict', 'interrupted' or the id of a
-- full receiver. The write of the state is the last check, so a refused turn has changed nothing.

-- Writes the new states. A turn whose state has changed since it was read is refused.
CREATE OR REPLACE FUNCTION meshwork.write_states(
    tenants text[], keys text[], knowns bigint[], versions bigint[], records text[], INOUT verdicts text[]
) LANGUAGE plpgsql AS $$
DECLARE
    written integer;
BEGIN
    -- A join costs about as much to set up as three single updates.
    IF cardinality(keys) > 3 THEN
        FOR written IN
            UPDATE meshwork.states a SET version = versions[turn], record = records[turn] FROM generate_subscripts(keys, 1) turn
            WHERE verdicts[turn] = 'done' AND versions[turn] <> 0 AND a.version = knowns[turn]
                AND a.ctid = (SELECT o.ctid FROM meshwork.states o WHERE o.tenant = tenants[turn] AND o.key = keys[turn])
            RETURNING turn
        LOOP
            versions[written] := NULL;
        END LOOP;
    END IF;
    FOR turn IN 1..cardinality(keys) LOOP
        CONTINUE WHEN verdicts[turn] <> 'done' OR versions[turn] IS NULL OR versions[turn] = 0 AND knowns[turn] = 0;
        IF knowns[turn] = 0 THEN
            INSERT INTO meshwork.states (tenant, key, version, record) VALUES (tenants[turn], keys[turn], versions[turn], records[turn])
            ON CONFLICT DO NOTHING;
        ELSIF versions[turn] <> 0 THEN
            UPDATE meshwork.states a SET version = versions[turn], record = records[turn]
            WHERE a.tenant = tenants[turn] AND a.key = keys[turn] AND a.version = knowns[turn];
        ELSE
            DELETE FROM meshwork.states a WHERE a.tenant = tenants[turn] AND a.key = keys[turn] AND a.version = knowns[turn];
        END IF;
        IF NOT FOUND THEN
            verdicts[turn] := 'conflict';
        END IF;
    END LOOP;
END $$;

-- Names the nine texts and the nine numbers of each call. The planner inlines this function.
CREATE OR REPLACE FUNCTION meshwork.calls_of(turns integer[], ids uuid[], texts text[], numbers bigint[]) RETURNS TABLE (
    turn integer, id uuid,
    handler text, tenant text, key text, origin text, queue text, trace text, metadata text, arguments text, result text,
    priority bigint, max_attempts bigint, enqueued_ms bigint, run_at_ms bigint, delay_ms bigint, backoff_ms bigint,
    backoff_max_ms bigint, timeout_ms bigint, ran_ms bigint
) LANGUAGE sql IMMUTABLE AS $$
    SELECT turns[n / 9 + 1], ids[n / 9 + 1],
        texts[n], texts[n + 1], texts[n + 2], texts[n + 3], texts[n + 4], texts[n + 5], texts[n + 6], texts[n + 7], texts[n + 8],
        numbers[n], numbers[n + 1], numbers[n + 2], numbers[n + 3], numbers[n + 4], numbers[n + 5], numbers[n + 6],
        numbers[n + 7], numbers[n + 8]
    FROM generate_series(1, cardinality(texts), 9) n
$$;

-- Decides the turns that are 'timed': the actor must have as many timers as its host believes, and none that was due
-- when the calls arrived.
CREATE OR REPLACE FUNCTION meshwork.check_timers(
    me meshwork.caller, tenants text[], keys text[], unreads bigint[], waits_ms bigint[], verdicts text[]
) RETURNS text[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(
        SELECT CASE WHEN verdicts[turn] <> 'timed' THEN verdicts[turn] WHEN (
            SELECT count(*) <> unreads[turn] OR min(t.due_ms) <= me.steady_ms - waits_ms[turn]
            FROM meshwork.timers_of(tenants[turn], keys[turn], me.unix_ms, me.steady_ms) t
        ) THEN 'conflict' ELSE 'done' END FROM generate_subscripts(keys, 1) turn
    );
END $$;

-- Refuses the turns whose state is not the one that they have read. This has to follow the check for stored messages, or
-- a message that finishes between the two would escape both.
CREATE OR REPLACE FUNCTION meshwork.check_versions(tenants text[], keys text[], knowns bigint[], verdicts text[])
RETURNS text[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(
        SELECT CASE WHEN verdicts[turn] = 'done'
            AND knowns[turn] <> coalesce((SELECT a.version FROM meshwork.states a WHERE a.tenant = tenants[turn] AND a.key = keys[turn]), 0)
            THEN 'conflict' ELSE verdicts[turn] END
        FROM generate_subscripts(keys, 1) turn
    );
END $$;

-- Declines the turns with a call whose queue is paused or to which a limit applies.
CREATE OR REPLACE FUNCTION meshwork.check_restrictions(me meshwork.caller, turns integer[], texts text[], INOUT verdicts text[])
LANGUAGE plpgsql AS $$
DECLARE
    turn integer;
BEGIN
    FOR turn IN
        SELECT unnest(k.turns) FROM (
            SELECT u.tenant, u.queue, u.handler, array_agg(u.turn) AS turns
            FROM meshwork.calls_of(turns, NULL, texts, NULL) u GROUP BY 1, 2, 3 OFFSET 0
        ) k WHERE meshwork.is_restricted(me, NULL, NULL, k.tenant, k.queue, k.handler)
    LOOP
        verdicts[turn] := 'declined';
    END LOOP;
END $$;

-- Inserts the receipts of calls. If another transaction has taken an id since the check, the primary key of `jobs` fails
-- the request, and its repeat declines that turn. A named queue gets its lane, which records that the queue was used.
CREATE OR REPLACE FUNCTION meshwork.insert_calls(
    me meshwork.caller, verdicts text[], turns integer[], ids uuid[], texts text[], numbers bigint[]
) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO meshwork.jobs (
        id, handler, arguments, key, tenant, priority, run_at_ms, delay_ms, max_attempts, pinned, origin, enqueued_ms,
        backoff_ms, backoff_max_ms, timeout_ms, trace, queue, metadata, answered_ms, answered_by, answered_in_ms, answer
    )
    SELECT u.id, u.handler, u.arguments, u.key, u.tenant, u.priority, u.run_at_ms, u.delay_ms, u.max_attempts, true, u.origin,
        u.enqueued_ms, u.backoff_ms, u.backoff_max_ms, u.timeout_ms, u.trace,
        CASE WHEN u.queue IS NOT NULL AND meshwork.lane(u.handler, u.queue) IS NOT NULL THEN u.queue END,
        u.metadata, me.unix_ms, me.node, u.ran_ms, u.result
    FROM meshwork.calls_of(turns, ids, texts, numbers) u WHERE verdicts[u.turn] = 'done';
    RETURN FOUND;
END $$;

-- Applies everything but the states and the calls.
CREATE OR REPLACE FUNCTION meshwork.apply_effects(
    me meshwork.caller, tenants text[], keys text[], verdicts text[], ends json, results text[],
    job_turns integer[], jobs text[], arguments text[], fires json, voids json, signals json,
    OUT continued integer[], OUT undelivered integer[]
) LANGUAGE plpgsql AS $$
DECLARE
    leaders uuid[];
    followed uuid[];
    sent uuid[];
    slots record;
BEGIN
    IF ends IS NOT NULL THEN
        SELECT * INTO leaders, followed FROM meshwork.finish_messages(me, verdicts, ends, results);
    END IF;
    IF voids IS NOT NULL THEN
        followed := followed || meshwork.delete_timers(me, ARRAY(
            SELECT u.timer FROM json_to_recordset(voids) u(turn integer, timer uuid) WHERE verdicts[u.turn] = 'done'
                AND EXISTS (SELECT FROM meshwork.timers t WHERE t.tenant = tenants[u.turn] AND t.key = keys[u.turn] AND t.job = u.timer OFFSET 0)
                AND (SELECT s.serial_key IS NULL FROM ONLY meshwork.job_states s WHERE s.id = u.timer)
        ));
    END IF;
    sent := CASE WHEN jobs IS NOT NULL THEN meshwork.insert_sent(me, verdicts, job_turns, jobs, arguments) END;
    IF fires IS NOT NULL THEN
        followed := followed || meshwork.overtake(me, ARRAY(
            SELECT u.message FROM json_to_recordset(fires) u(turn integer, message uuid) WHERE verdicts[u.turn] = 'done' AND u.message = ANY (sent)
        ));
    END IF;
    undelivered := CASE WHEN signals IS NOT NULL THEN meshwork.post_sent(me, verdicts, signals) END;
    IF followed IS NOT NULL THEN
        PERFORM meshwork.settle_briefly(followed);
    END IF;
    slots := meshwork.try_slots(leaders || sent);
    continued := ARRAY(
        SELECT k.turn FROM (
            SELECT u.turn FROM json_to_recordset(ends) u(turn integer, token bigint) WHERE u.token IS NOT NULL UNION SELECT unnest(job_turns)
        ) k WHERE keys[k.turn] = ANY (slots.busy_keys) OR EXISTS (SELECT FROM meshwork.first_of_key(tenants[k.turn], keys[k.turn])) OR EXISTS (
            SELECT FROM meshwork.timers_of(tenants[k.turn], keys[k.turn], me.unix_ms, me.steady_ms) t WHERE t.due_ms <= me.steady_ms OFFSET 0
        )
    );
    IF continued <> '{}' OR sent IS NOT NULL THEN
        PERFORM meshwork.advance_keys(slots.tenants, slots.keys, NULL, NULL);
    END IF;
    IF sent IS NOT NULL THEN
        UPDATE ONLY meshwork.job_states s SET state = {QUEUED}
        WHERE s.id = ANY (sent) AND s.state + 0 = {SCHEDULED} AND s.due_by + 0 = {MONOTONIC_CLOCK} AND s.due_ms + 0 <= me.steady_ms;
    END IF;
    -- A commit that notifies waits for the other ones that do.
    PERFORM set_config('lock_timeout', '0', true);
END $$;

-- Commits turns, and returns their verdicts, which are null if the caller has no lease. The turns in `continued` may have
-- more to do. `undelivered` is the result of `post_sent`. Lists that are not needed are null.
CREATE OR REPLACE FUNCTION meshwork.close_turns(
    epoch bigint, name text, generation bigint, is_repeat boolean,
    -- One entry for each turn. The version is null if the state stays, and 0 if it is deleted.
    tenants text[], keys text[], knowns bigint[], versions bigint[], records text[], unreads bigint[], waits_ms bigint[],
    -- For `insert_calls`.
    call_turns integer[], call_ids uuid[], call_texts text[], call_numbers bigint[],
    -- For `apply_effects`. A timer that fires is also among the `voids`, and its message among the `jobs`.
    ends text, end_results text[], job_turns integer[], jobs text[], job_arguments text[], fires text, voids text, signals text,
    OUT verdicts text[], OUT continued integer[], OUT undelivered integer[]
) LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    me meshwork.caller := meshwork.identify_host(epoch, name, generation, is_repeat);
    has_effects boolean := num_nonnulls(ends, jobs, voids, signals) > 0;
    has_inserted boolean;
BEGIN
    IF NOT me.is_live THEN
        RETURN;
    END IF;
    verdicts := ARRAY(
        SELECT CASE
            WHEN turn = ANY (ARRAY(SELECT call_turns[unnest(array_positions(call_ids, j.id))] FROM meshwork.jobs j WHERE j.id = ANY (call_ids)))
                THEN 'declined'
            WHEN unreads[turn] IS NULL THEN 'done'
            WHEN EXISTS (
                SELECT FROM ONLY meshwork.job_states s WHERE s.tenant = tenants[turn] AND s.serial_key = keys[turn] AND s.state IN ({UNFINISHED}) OFFSET 0
            ) OR EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = tenants[turn] AND h.serial_key = keys[turn] OFFSET 0) THEN 'conflict'
            WHEN unreads[turn] <> 0 OR EXISTS (SELECT FROM meshwork.timers t WHERE t.tenant = tenants[turn] AND t.key = keys[turn] OFFSET 0)
                THEN 'timed' ELSE 'done' END
        FROM generate_subscripts(keys, 1) turn
    );
    IF 'timed' = ANY (verdicts) THEN
        verdicts := meshwork.check_timers(me, tenants, keys, unreads, waits_ms, verdicts);
    END IF;
    -- The write of a record checks its version too, but comes after the checks of effects, whose refusals rank lower.
    IF has_effects OR (0 <> ALL (versions)) IS NOT TRUE THEN
        verdicts := meshwork.check_versions(tenants, keys, knowns, verdicts);
    END IF;
    IF me.limit_scopes & {KEYLESS_LIMITS} > 0 OR cardinality(me.paused) > 0 THEN
        verdicts := meshwork.check_restrictions(me, call_turns, call_texts, verdicts);
    END IF;
    IF has_effects THEN
        verdicts := CASE WHEN ends IS NULL THEN verdicts ELSE meshwork.check_ends(tenants, keys, ends::json, verdicts) END;
        verdicts := CASE WHEN fires IS NULL THEN verdicts ELSE meshwork.check_fires(me, tenants, keys, fires::json, verdicts) END;
        verdicts := CASE WHEN signals IS NULL THEN verdicts ELSE meshwork.check_signals(signals::json, verdicts) END;
    END IF;
    verdicts := meshwork.write_states(tenants, keys, knowns, versions, records, verdicts);
    has_inserted := call_ids IS NOT NULL AND meshwork.insert_calls(me, verdicts, call_turns, call_ids, call_texts, call_numbers);
    IF has_effects THEN
        SELECT * INTO continued, undelivered FROM meshwork.apply_effects(
            me, tenants, keys, verdicts, ends::json, end_results, job_turns, jobs, job_arguments, fires::json, voids::json, signals::json
        );
    END IF;
END $$;
