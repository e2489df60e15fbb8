-- Reads what actors have to do next, and claims their first messages. `protocol/src/store/actors/turns/requests.rs` has the rules.

-- The response for one actor. `next` is null, 'held', 'message', 'timer', 'blocked', or 'lone timer' if there is
-- no stored message. Jobs are in the form of `whole`.
CREATE TYPE meshwork.opened AS (
    version bigint, record text, timers uuid[], next text, late_ms bigint, job bytea, followers bytea[], is_complete boolean,
    is_restricted boolean
);

-- Identifies a host under its lease's lock. After that, it waits only briefly for any lock.
CREATE OR REPLACE FUNCTION meshwork.identify_host(epoch bigint, name text, generation bigint, is_repeat boolean)
RETURNS meshwork.caller LANGUAGE plpgsql AS $$
DECLARE
    me meshwork.caller;
BEGIN
    IF is_repeat THEN
        -- The node's exchanges wait behind this request for the lock.
        PERFORM set_config('lock_timeout', '{LOCK_WAIT_MS}', true), meshwork.lock_lease(name, true), meshwork.await_durability();
    END IF;
    me := CASE WHEN meshwork.lock_lease(name, false) THEN meshwork.identify(epoch, name, generation) END;
    RETURN CASE WHEN set_config('lock_timeout', '{TURN_LOCK_WAIT_MS}', true) IS NOT NULL THEN me END;
END $$;

-- Whether a job's queue is paused, or a mesh-wide limit applies to it.
CREATE OR REPLACE FUNCTION meshwork.is_restricted(me meshwork.caller, limit_key text, costs jsonb, tenant text, queue text, handler text)
RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    queue := coalesce(queue, 'default');
    IF me.limit_scopes > 0 THEN
        PERFORM FROM (
            SELECT 0, k.key FROM meshwork.keys_of(limit_key, costs) k UNION ALL VALUES (1, tenant), (2, queue), (3, handler)
        ) v(scope, name), meshwork.gate_of(v.scope, v.name)
        WHERE me.limit_scopes & (1 << v.scope) > 0 LIMIT 1;
    END IF;
    RETURN FOUND OR queue = ANY (me.paused);
END $$;

-- Whether the first job of a key stays ahead of a due timer. The planner inlines this function and the next two.
CREATE OR REPLACE FUNCTION meshwork.precedes_timer(
    s meshwork.job_states, j meshwork.jobs, me meshwork.caller, timer_ms bigint, timer_seq bigint
) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT {IS_FIRED(j.origin)} OR s.error IS NOT NULL
        OR s.state = {CLAIMED} AND (s.owner = me.node AND j.pinned AND j.key = s.serial_key) IS NOT TRUE
        OR (meshwork.steady_due(s.due_by, s.due_ms, me.unix_ms, me.steady_ms), s.seq) < (timer_ms, timer_seq)
$$;

-- Returns the front of a serial key, or else the job that will be its front once the key is settled.
CREATE OR REPLACE FUNCTION meshwork.first_of_key(of_tenant text, of_key text) RETURNS SETOF uuid LANGUAGE sql STABLE AS $$
    SELECT s.id FROM ONLY meshwork.job_states s WHERE s.tenant = of_tenant AND s.serial_key = of_key AND s.state IN ({UNFINISHED})
    ORDER BY s.due_by & {BEHIND}, s.seq LIMIT 1
$$;

-- Takes the slot of a serial key, as `lock_slots` does, unless another transaction has it.
CREATE OR REPLACE FUNCTION meshwork.try_slot(tenant text, key text) RETURNS boolean LANGUAGE sql AS $$
    SELECT pg_try_advisory_xact_lock(1296388936, hashtext(tenant || ' ' || key) & 1023)
$$;

-- Decides what is next for an actor whose first stored message is `first`, as in `opened`. It may also be 'claimable', or
-- 'unsettled' if the key has no front yet. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.judge_first(
    me meshwork.caller, handlers text[], queues text[], first uuid, held uuid, held_token bigint, timer bigint[], has_hold boolean, claims boolean
) RETURNS TABLE (next text, is_followed boolean) LANGUAGE sql STABLE AS $$
    SELECT CASE
        WHEN s.state = {CLAIMED} AND NOT (s.owner = me.node AND (a.is_accepted OR a.is_known)) THEN 'blocked'
        WHEN timer IS NOT NULL AND NOT has_hold AND NOT meshwork.precedes_timer(s, j, me, timer[1], timer[2]) THEN 'timer'
        WHEN s.state = {CLAIMED} THEN CASE WHEN a.is_known THEN 'held' ELSE 'message' END
        WHEN NOT (claims AND a.is_accepted) OR s.handler = 0 OR s.inherits IS NOT NULL
            OR meshwork.is_restricted(me, s.limit_key, s.limit_costs, s.tenant, s.queue, j.handler) THEN 'blocked'
        WHEN s.due_by & {BEHIND} = 0 THEN 'claimable' WHEN has_hold THEN 'blocked' ELSE 'unsettled' END,
        EXISTS (
            SELECT FROM ONLY meshwork.job_states b
            WHERE b.tenant = s.tenant AND b.serial_key = s.serial_key AND b.state IN ({UNFINISHED}) AND b.due_by & {BEHIND} = {BEHIND} OFFSET 0
        )
    FROM ONLY meshwork.job_states s, meshwork.jobs j, LATERAL (
        SELECT j.handler = ANY (handlers) AND meshwork.may_claim(s.queue, '{}', queues) AS is_accepted,
            (s.id = held AND s.token = held_token) IS TRUE AS is_known
    ) a WHERE s.id = first AND j.id = first OFFSET 0
$$;

-- Returns the calls that arrived more than `ago_ms` ago. `arrivals` has pairs of an id and an age in milliseconds.
CREATE OR REPLACE FUNCTION meshwork.arrived_before(arrivals json, ago_ms bigint) RETURNS uuid[] LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN ARRAY(SELECT (pair ->> 0)::uuid FROM json_array_elements(arrivals) pair WHERE (pair ->> 1)::bigint > ago_ms);
END $$;

-- An actor's timers, newest first, and those that the caller has `claimed`. `due` is the [due_ms, seq] of the first due
-- timer, and `earlier` has the calls that arrived before it was due.
CREATE TYPE meshwork.timer_survey AS (ids uuid[], seqs bigint[], claimed uuid[], due bigint[], earlier uuid[]);

CREATE OR REPLACE FUNCTION meshwork.survey_timers(me meshwork.caller, of_tenant text, of_key text, arrivals json, OUT it meshwork.timer_survey)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    SELECT array_agg(t.id), array_agg(t.seq), array_agg(t.id) FILTER (WHERE t.owner = me.node AND NOT t.has_fired),
        min(ARRAY[t.due_ms, t.seq]) FILTER (WHERE t.due_ms <= me.steady_ms AND NOT t.has_fired)
    INTO it.ids, it.seqs, it.claimed, it.due
    FROM (SELECT * FROM meshwork.timers_of(of_tenant, of_key, me.unix_ms, me.steady_ms) ORDER BY seq DESC) t;
    it.earlier := CASE WHEN it.due IS NOT NULL AND arrivals IS NOT NULL THEN meshwork.arrived_before(arrivals, me.steady_ms - it.due[1]) END;
END $$;

-- Reads the actors in one snapshot. An actor whose front can be claimed is 'blocked' until that is done, and has the job at
-- its position in `fronts`. `unsettled` has the first jobs of keys without a front, and `postponed` timers to postpone.
CREATE OR REPLACE FUNCTION meshwork.survey_actors(
    me meshwork.caller, turns json, handlers text[], queues text[],
    OUT actors meshwork.opened[], OUT fronts uuid[], OUT unsettled uuid[], OUT postponed uuid[], OUT recalls boolean
) LANGUAGE plpgsql STABLE AS $$
DECLARE
    turn record;
    it meshwork.opened;
    timers meshwork.timer_survey;
    is_followed boolean;
    next_job uuid;
BEGIN
    -- Setting up a statement costs more than running it, so this one leaves out what only some actors need.
    FOR turn IN
        SELECT u.*, a.*, (SELECT f FROM meshwork.first_of_key(u.tenant, u.key) f) AS first,
            EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = u.tenant AND h.serial_key = u.key OFFSET 0) AS has_hold,
            EXISTS (SELECT FROM meshwork.timers t WHERE t.tenant = u.tenant AND t.key = u.key OFFSET 0) AS has_timers
        FROM json_to_recordset(turns) u(
            tenant text, key text, known bigint, may_claim boolean, most integer, held uuid, token bigint, handler text, queue text, limit_key text,
            limit_costs jsonb, arrivals json
        ) LEFT JOIN LATERAL (
            SELECT a.version, CASE WHEN a.version <> u.known THEN a.record END AS record
            FROM meshwork.states a WHERE a.tenant = u.tenant AND a.key = u.key OFFSET 0
        ) a ON true
    LOOP
        timers := CASE WHEN turn.has_timers THEN meshwork.survey_timers(me, turn.tenant, turn.key, turn.arrivals) END;
        it := ROW(
            coalesce(turn.version, 0), turn.record, timers.ids[:{LISTED_TIMERS_MAX}],
            CASE WHEN turn.has_hold THEN 'blocked' WHEN timers.due IS NOT NULL THEN 'lone timer' END, me.steady_ms - timers.due[1], NULL, NULL,
            timers.due IS NULL AND NOT turn.has_hold,
            turn.handler IS NOT NULL AND meshwork.is_restricted(me, turn.limit_key, turn.limit_costs, turn.tenant, turn.queue, turn.handler)
        )::meshwork.opened;
        IF turn.first IS NOT NULL THEN
            SELECT f.next, f.is_followed INTO it.next, is_followed FROM meshwork.judge_first(
                me, handlers, queues, turn.first, turn.held, turn.token,
                CASE WHEN turn.first = ANY (timers.earlier) THEN NULL ELSE timers.due END, turn.has_hold, turn.may_claim
            ) f;
            IF is_followed AND it.next IN ('held', 'message', 'claimable') THEN
                SELECT f.jobs, f.are_all AND it.is_complete INTO it.followers, it.is_complete
                FROM meshwork.followers(me, turn.tenant, turn.key, turn.most, timers.due, timers.earlier) f;
            END IF;
            IF it.next = 'claimable' THEN
                fronts[coalesce(cardinality(actors), 0) + 1] := turn.first;
                it.next := 'blocked';
            ELSIF it.next = 'unsettled' THEN
                unsettled := unsettled || turn.first;
                it.next := 'blocked';
            END IF;
        END IF;
        IF it.next IN ('message', 'timer', 'lone timer') THEN
            next_job := CASE it.next WHEN 'message' THEN turn.first ELSE timers.ids[array_position(timers.seqs, timers.due[2])] END;
            recalls := recalls OR it.next = 'message';
            SELECT meshwork.whole(s, j, me.steady_ms) INTO it.job FROM ONLY meshwork.job_states s, meshwork.jobs j WHERE s.id = next_job AND j.id = next_job;
        END IF;
        postponed := postponed || array_remove(timers.claimed, next_job);
        actors := array_append(actors, it);
    END LOOP;
END $$;

-- Claims those of the `fronts` that are due, the nth one with the stamp `first_stamp + nth`, and adds them to `actors`.
CREATE OR REPLACE FUNCTION meshwork.claim_fronts(me meshwork.caller, first_stamp bigint, fronts uuid[], INOUT actors meshwork.opened[])
LANGUAGE plpgsql AS $$
DECLARE
    claimed record;
    it meshwork.opened;
BEGIN
    FOR claimed IN
        WITH free AS MATERIALIZED (
            SELECT nth, s.* FROM generate_subscripts(fronts, 1) nth CROSS JOIN LATERAL (
                SELECT s.id FROM ONLY meshwork.job_states s WHERE s.id = fronts[nth] AND s.state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED})
                    AND s.due_by + 0 < {BEHIND} AND meshwork.is_expired(s, me.unix_ms, me.steady_ms) IS NOT TRUE
                    AND (s.state + 0 = {QUEUED} OR meshwork.steady_due(s.due_by, s.due_ms, me.unix_ms, me.steady_ms) <= me.steady_ms)
                FOR NO KEY UPDATE SKIP LOCKED
            ) s
        )
        UPDATE ONLY meshwork.job_states s SET
            {CLAIM(first_stamp + f.nth)}, {END_SNOOZE},
            due_by = {MONOTONIC_CLOCK}, due_ms = greatest(meshwork.steady_due(s.due_by, s.due_ms, me.unix_ms, me.steady_ms), 0),
            (started, attempts) = (
                SELECT CASE WHEN starts THEN first_stamp + f.nth END, s.attempts + starts::integer
                FROM (SELECT NOT (s.suspect OR j.at_most_once OR j.max_attempts = 1) AND num_nonnulls(j.expires_at_ms, j.expires_after_ms) = 0) it(starts)
            )
        FROM free f JOIN meshwork.jobs j ON j.id = ANY (ARRAY[f.id]) WHERE s.id = ANY (ARRAY[f.id])
        RETURNING f.nth, meshwork.whole(s, j, me.steady_ms) AS job
    LOOP
        it := actors[claimed.nth];
        it.next := 'message';
        it.job := claimed.job;
        actors[claimed.nth] := it;
    END LOOP;
END $$;

-- Returns each actor's `opened` as a binary record. It waits for no job's row and no slot.
CREATE OR REPLACE FUNCTION meshwork.open_turns(
    epoch bigint, name text, generation bigint, is_repeat boolean, stamp bigint, handlers text[], queues text[], turns text,
    OUT is_live boolean, OUT opened bytea[]
) LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    me meshwork.caller := meshwork.identify_host(epoch, name, generation, is_repeat);
    survey record;
    it meshwork.opened;
BEGIN
    is_live := me.is_live;
    IF NOT is_live THEN
        RETURN;
    END IF;
    survey := meshwork.survey_actors(me, turns::json, handlers, queues);
    IF survey.unsettled IS NOT NULL THEN
        PERFORM meshwork.advance_keys(array_agg(s.tenant), array_agg(s.serial_key), NULL, NULL)
        FROM meshwork.job_states s WHERE s.id = ANY (survey.unsettled) AND meshwork.try_slot(s.tenant, s.serial_key);
        survey := meshwork.survey_actors(me, turns::json, handlers, queues);
    END IF;
    IF survey.postponed <> '{}' THEN
        PERFORM meshwork.postpone_timers(me, survey.postponed);
    END IF;
    IF survey.recalls THEN
        PERFORM meshwork.await_durability();
    END IF;
    FOREACH it IN ARRAY CASE WHEN survey.fronts IS NULL THEN coalesce(survey.actors, '{}')
        ELSE meshwork.claim_fronts(me, stamp, survey.fronts, survey.actors) END
    LOOP
        opened := array_append(opened, record_send(it));
    END LOOP;
END $$;

-- Sends each new job's `notice` to the host of its actor, if that node is live. Returns false if other jobs still have to be
-- announced. See `MessageNotices` in `meshwork-protocol`.
CREATE OR REPLACE FUNCTION meshwork.notify_hosts(new_jobs json) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    notified integer;
BEGIN
    PERFORM pg_notify('meshwork', concat_ws(' ', u.affinity, 'message', u.notice)) FROM json_to_recordset(new_jobs) u(affinity text, notice text)
    WHERE u.notice IS NOT NULL AND (SELECT NOT n.reaped FROM meshwork.nodes n WHERE n.id = u.affinity);
    GET DIAGNOSTICS notified = ROW_COUNT;
    RETURN notified = json_array_length(new_jobs);
END $$;
