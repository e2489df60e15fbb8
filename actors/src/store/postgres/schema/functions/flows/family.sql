-- Starts children, and applies the ends of parents and children. `protocol/src/store/flows/mailbox.rs` has the rules.
--
-- Parents, children and compensations are marked as `awaited`, so whatever finishes them also settles them.

-- Returns the caller of the inserts that settling makes.
CREATE OR REPLACE FUNCTION meshwork.store_caller(OUT me meshwork.caller) LANGUAGE plpgsql AS $$
BEGIN
    SELECT false, s.limit_scopes, s.limits_version, c.unix_ms, c.steady_ms
    INTO me.is_live, me.limit_scopes, me.limits_version, me.unix_ms, me.steady_ms FROM meshwork.store s, meshwork.clock() c;
END $$;

-- Inserts unclaimed jobs for the store itself, in the form that `exchange` takes. Returns the jobs to settle.
CREATE OR REPLACE FUNCTION meshwork.add_jobs(me meshwork.caller, new_jobs json, arguments text[], related jsonb) RETURNS uuid[]
LANGUAGE plpgsql AS $$
DECLARE
    jobs json := CASE WHEN strpos(new_jobs::text, '"inherits":') > 0 THEN meshwork.with_defaults(new_jobs::jsonb) ELSE new_jobs END;
    it meshwork.insertion := meshwork.insert_jobs(me, 0, jobs, arguments, CASE
        WHEN me.limit_scopes > 0 OR strpos(new_jobs::text, '"unique_key":') > 0
        THEN meshwork.plan_insert(me, jobs, cardinality(arguments), related, NULL)
    END);
BEGIN
    IF cardinality(arguments) = 1 THEN
        PERFORM meshwork.nudge_node(s.affinity, s.handler, s.priority, s.due_ms - me.steady_ms)
        FROM ONLY meshwork.job_states s WHERE s.id = (new_jobs -> 0 ->> 'id')::uuid;
    ELSE
        PERFORM meshwork.nudge(ARRAY(SELECT u.id FROM json_to_recordset(new_jobs) u(id uuid)), me.steady_ms);
    END IF;
    IF related <> '[]' THEN
        it.followed := it.followed || meshwork.relate_jobs(related, it.made, NULL);
        PERFORM set_config('meshwork.fronts', concat_ws(',', nullif(current_setting('meshwork.fronts', true), ''), string_agg(s.id::text, ',')), true)
        FROM ONLY meshwork.job_states s WHERE s.id = ANY (it.followed) AND s.due_by + 0 = {MONOTONIC_CLOCK} + {BEHIND} AND s.due_ms + 0 <= me.steady_ms AND s.id = (
            SELECT f.id FROM ONLY meshwork.job_states f WHERE f.tenant = s.tenant AND f.serial_key = s.serial_key AND f.state IN ({UNFINISHED})
            ORDER BY f.due_by & {BEHIND}, f.seq LIMIT 1
        ) AND NOT EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = s.tenant AND h.serial_key = s.serial_key OFFSET 0);
    END IF;
    RETURN it.followed;
END $$;

-- Queues the due jobs whose serial keys `add_jobs` has found free, if settling has moved them to the front.
CREATE OR REPLACE FUNCTION meshwork.queue_fronts() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    fronts uuid[] := string_to_array(current_setting('meshwork.fronts'), ',');
BEGIN
    UPDATE ONLY meshwork.job_states s SET state = {QUEUED} WHERE s.id = ANY (fronts) AND s.state + 0 = {SCHEDULED} AND s.due_by + 0 = {MONOTONIC_CLOCK};
END $$;

-- Identifies the node that wants to claim new children, and locks its lease. The request may hold rows that the node's
-- reaper needs, so it does not wait for the lock. Without it, `me` stays anonymous and claims nothing.
CREATE OR REPLACE FUNCTION meshwork.identify_owner(me meshwork.caller, epoch bigint, owner jsonb) RETURNS meshwork.caller LANGUAGE plpgsql AS $$
BEGIN
    IF meshwork.try_lock_lease(owner ->> 'node') THEN
        RETURN meshwork.identify(epoch, owner ->> 'node', (owner -> 'generation')::bigint);
    END IF;
    RETURN me;
END $$;

-- Returns the JSON form of `Saved` for a step whose only child has been claimed.
CREATE OR REPLACE FUNCTION meshwork.claimed_child(is_started boolean, token bigint) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT format('{"claimed":[{"%s":%s}]}', CASE WHEN is_started THEN 'started' ELSE 'claimed' END, token)
$$;

-- Inserts the children of a step, and claims for `me` those that ask for it and are under no limit. None has a serial key.
-- Returns the JSON form of `Saved` if it has claimed any.
CREATE OR REPLACE FUNCTION meshwork.claim_children(me meshwork.caller, it record) RETURNS json LANGUAGE plpgsql AS $$
DECLARE
    stamp bigint := (it.owner -> 'stamp')::bigint;
    -- Set if there is one child, which `insert_claimed` accepts.
    starts boolean := it.owner ->> 'starts';
    new meshwork.insertion;
    unclaimed uuid[];
    outcomes text;
BEGIN
    IF (CASE WHEN starts IS NOT NULL THEN meshwork.insert_claimed(me, stamp + 1, it.jobs -> 0, it.arguments[1], starts, true) END) IS NOT NULL THEN
        RETURN meshwork.claimed_child(starts, me.token_floor);
    END IF;
    IF me.limit_scopes > 0 THEN
        new := meshwork.guess_gates(me, it.jobs, false, meshwork.plan_insert(me, it.jobs, cardinality(it.arguments), NULL, NULL));
    END IF;
    new := meshwork.insert_jobs(me, stamp, it.jobs, it.arguments, new);
    IF cardinality(new.made) < cardinality(it.arguments) THEN
        new := meshwork.explain_insert(me, stamp, false, it.jobs, cardinality(it.arguments), new);
    END IF;
    SELECT array_agg(u.id) FILTER (WHERE u.outcome = 1), CASE WHEN max(u.outcome) > 1 THEN string_agg(format(
        (ARRAY['"duplicate"', '"unclaimed"', '{"claimed":%s}', '{"started":%s}'])[u.outcome + 1], me.token_floor
    ), ',') END
    INTO unclaimed, outcomes FROM ROWS FROM (json_to_recordset(it.jobs) AS (id uuid), unnest(new.outcomes)) u(id, outcome);
    PERFORM meshwork.nudge(unclaimed, me.steady_ms) WHERE unclaimed IS NOT NULL;
    RETURN '{"claimed":[' || outcomes || ']}';
END $$;

-- Adds the jobs of a new step to the mailbox of its job, and inserts them if they are children. Returns the result of
-- `claim_children`, and the jobs to settle.
CREATE OR REPLACE FUNCTION meshwork.tie_jobs(me meshwork.caller, it record, may_undo boolean, OUT saved json, OUT followed uuid[])
LANGUAGE plpgsql AS $$
BEGIN
    IF it.tie = 'undo' THEN
        -- A step can run again after a rewind.
        DELETE FROM meshwork.mail m WHERE m.job = it.job AND m.source = {COMPENSATION_PREFIX} || it.name
            AND m.payload::jsonb @> jsonb_build_object('handler', it.jobs -> 0 -> 'handler', 'arguments', it.arguments[1]);
        INSERT INTO meshwork.mail (job, at_ms, source, id, payload)
        VALUES (it.job, me.unix_ms, {COMPENSATION_PREFIX} || it.name, it.jobs -> 0 ->> 'id', it.jobs::jsonb -> 0 || jsonb_build_object('arguments', it.arguments[1]));
        RETURN;
    END IF;
    INSERT INTO meshwork.mail (job, at_ms, source, id, child, is_attached)
    SELECT it.job, me.unix_ms, {CHILD_PREFIX} || it.name, u.id, u.id, it.tie = 'attached' FROM json_to_recordset(it.jobs) u(id uuid);
    IF me.is_live THEN
        saved := meshwork.claim_children(me, it);
    ELSE
        followed := meshwork.add_jobs(me, it.jobs, it.arguments, it.related);
    END IF;
    IF may_undo THEN
        PERFORM meshwork.admit_undoers(ARRAY(SELECT u.id FROM json_to_recordset(it.jobs) u(id uuid))) FROM meshwork.undoers u WHERE u.job = it.job;
    END IF;
END $$;

-- Returns the form in which a mailbox keeps the outcome of a child that has not succeeded.
CREATE OR REPLACE FUNCTION meshwork.failure_json(state smallint, cause smallint, error text, attempts integer) RETURNS text
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN state = {DEAD} THEN format(
        '{"%s":{"error":%s,"attempts":%s}}', CASE cause WHEN {INTERRUPTED} THEN 'interrupted' ELSE 'dead' END, to_json(coalesce(error, '')), attempts
    ) WHEN cause = {EXPIRED} THEN '"expired"' ELSE '"cancelled"' END;
END $$;

CREATE OR REPLACE FUNCTION meshwork.outcome_json(s meshwork.job_states) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN s.state = {SUCCEEDED} THEN format('{"succeeded":%s}', s.result) ELSE meshwork.failure_json(s.state, s.cause, s.error, s.attempts) END
$$;

-- Whether settling a job may involve more than its parent, its serial key and its dependants.
CREATE OR REPLACE FUNCTION meshwork.has_family(s meshwork.job_states) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT s.awaited AND (s.has_steps OR s.undone OR s.undoes) IS TRUE
$$;

-- Reports those of `jobs` that have succeeded to their parents, and returns the jobs that need more than that. A success
-- is final, so this needs no lock on a child. If the jobs `are_own`, the caller is the node that has run them, and gets
-- the hints for its own flows as `mail`, each as `@ JOB SOURCE`.
CREATE OR REPLACE FUNCTION meshwork.report_successes(INOUT jobs uuid[], are_own boolean, OUT mail text[]) LANGUAGE plpgsql
{LOOKUP_JOINS} AS $$
DECLARE
    it record;
    delivered text;
BEGIN
    -- The update is complete before the loop begins.
    FOR it IN
        UPDATE meshwork.mail m SET ready_ms = meshwork.steady_ms(meshwork.unix_ms()), payload = meshwork.outcome_json(s)
        FROM meshwork.job_states s
        WHERE s.id = ANY (jobs) AND s.state + 0 = {SUCCEEDED} AND m.child = ANY (ARRAY[s.id]) AND m.child IS NOT NULL AND m.ready_ms IS NULL
        RETURNING m.job, m.source, s.id, s.owner, s.serial_key IS NULL AND NOT meshwork.has_family(s)
            AND NOT EXISTS (SELECT FROM meshwork.prerequisites p WHERE p.other = s.id OFFSET 0) AS is_done
    LOOP
        IF delivered IS DISTINCT FROM it.job::text || it.source THEN
            delivered := it.job::text || it.source;
            IF meshwork.deliver(it.job, it.source, CASE WHEN are_own THEN it.owner END) THEN
                mail := mail || concat_ws(' ', '@', it.job, it.source);
            END IF;
        END IF;
        jobs := CASE WHEN it.is_done THEN array_remove(jobs, it.id) ELSE jobs END;
    END LOOP;
    IF are_own AND jobs <> '{}' THEN
        -- Most flows that succeed leave nothing to settle.
        jobs := ARRAY(SELECT u.id FROM unnest(jobs) u(id) WHERE (
            SELECT s.state = {SUCCEEDED} AND s.has_steps AND s.serial_key IS NULL AND (s.cancelled OR s.undone OR s.undoes) IS NOT TRUE
                AND NOT EXISTS (SELECT FROM meshwork.prerequisites p WHERE p.other = s.id OFFSET 0)
                AND NOT EXISTS (SELECT FROM meshwork.debounced d WHERE d.job = s.id OFFSET 0)
                AND NOT EXISTS (SELECT FROM meshwork.mail m WHERE m.job = s.id AND {IS_COMPENSATION(m.source)} OFFSET 0)
                AND (s.unique_key IS NULL OR NOT EXISTS (SELECT FROM meshwork.mail m WHERE meshwork.is_passable(m, s.id) OFFSET 0))
            FROM meshwork.job_states s WHERE s.id = u.id
        ) IS NOT TRUE);
    END IF;
END $$;

-- Copies the outcome of a finished job, whose row is locked, to its parent's mailbox. Returns what has to be delivered.
CREATE OR REPLACE FUNCTION meshwork.report_end(it meshwork.job_states) RETURNS TABLE (parent uuid, of_source text) LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY UPDATE meshwork.mail m SET ready_ms = meshwork.steady_ms(meshwork.unix_ms()), payload = meshwork.outcome_json(it)
    WHERE m.child = it.id AND m.ready_ms IS NULL RETURNING m.job, m.source;
END $$;

-- Applies the snooze, end, retry or deletion of one job. Returns the further jobs to settle, and whether this one has
-- to be settled again because of another transaction's lock.
CREATE OR REPLACE FUNCTION meshwork.settle_member(member uuid, OUT followed uuid[], OUT is_partial boolean) LANGUAGE plpgsql AS $$
DECLARE
    it meshwork.job_states;
BEGIN
    SELECT * INTO it FROM meshwork.job_states s WHERE s.id = member FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        is_partial := EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = member)
            OR NOT pg_try_advisory_xact_lock(meshwork.lock_class('meshwork.undo_waits'), hashtext(member::text) & 1023);
    ELSIF it.state IN ({FINISHED}) THEN
        PERFORM meshwork.deliver(r.parent, r.of_source) FROM meshwork.report_end(it) r;
        IF it.has_steps AND it.state = {SUCCEEDED} THEN
            DELETE FROM meshwork.mail m WHERE m.job = member AND {IS_COMPENSATION(m.source)};
            IF it.unique_key IS NOT NULL THEN
                SELECT * INTO followed, is_partial FROM meshwork.start_successor(it);
            END IF;
        END IF;
        IF it.has_steps AND meshwork.must_unwind(it) THEN
            SELECT * INTO followed, is_partial FROM meshwork.unwind(it);
        ELSIF it.serial_key IS NOT NULL AND it.unwound_token IS DISTINCT FROM it.token THEN
            followed := followed || meshwork.leave_family(member);
        END IF;
        IF it.state = {SUCCEEDED} AND NOT it.cancelled AND it.serial_key IS NULL AND it.undoes IS NULL THEN
            RETURN;
        END IF;
    ELSIF it.due_by & {BEHIND} = 0 THEN
        PERFORM meshwork.wake(member, it.token, NULL) WHERE it.state IN ({SCHEDULED}, {FAILED}) AND it.has_steps;
        RETURN;
    END IF;
    IF is_partial IS NOT TRUE THEN
        SELECT settle_member.followed || a.followed, a.is_partial INTO followed, is_partial FROM meshwork.advance_unwinding(member, it) a;
    END IF;
END $$;

-- Settles those of `jobs` that belong to a family or are deleted, and returns the further jobs that this has changed. It
-- waits for no job's row, and leaves unsettled what is locked or exceeds `room`.
CREATE OR REPLACE FUNCTION meshwork.settle_mail(jobs uuid[], room integer, OUT followed uuid[]) LANGUAGE plpgsql AS $$
DECLARE
    next uuid[];
    rest uuid[];
    member uuid;
    step record;
BEGIN
    WHILE jobs <> '{}' AND room > 0 LOOP
        next := jobs[room + 1:];
        FOR member IN
            SELECT DISTINCT ON (s.seq, u.id) u.id FROM unnest(jobs[:room]) u(id)
            LEFT JOIN LATERAL (SELECT s.seq, s.state, meshwork.has_family(s) FROM meshwork.job_states s WHERE s.id = u.id OFFSET 0) s ON true
            WHERE s.has_family IS NOT FALSE
                OR s.state IN ({FINISHED}) AND EXISTS (SELECT FROM meshwork.mail m WHERE m.child = u.id AND m.ready_ms IS NULL OFFSET 0)
            ORDER BY s.seq, u.id
        LOOP
            step := meshwork.settle_member(member);
            next := next || step.followed;
            followed := followed || step.followed;
            rest := rest || CASE WHEN step.is_partial THEN ARRAY[member] END;
        END LOOP;
        room := room - cardinality(jobs);
        jobs := next;
    END LOOP;
    IF rest || jobs <> '{}' THEN
        PERFORM meshwork.settle_soon(rest || jobs, NULL);
    END IF;
END $$;

-- Makes the entries of retried children pending again, and the children of undoers undoers. Returns further jobs to settle.
CREATE OR REPLACE FUNCTION meshwork.reopen_entries(jobs uuid[]) RETURNS uuid[] LANGUAGE plpgsql AS $$
BEGIN
    UPDATE meshwork.mail m SET ready_ms = NULL, payload = NULL WHERE m.child = ANY (jobs) AND m.child IS NOT NULL AND {NOT_ADOPTED(m.source)};
    RETURN meshwork.admit_undoers(ARRAY(
        SELECT m.child FROM meshwork.mail m WHERE m.child = ANY (jobs) AND m.child IS NOT NULL
            AND EXISTS (SELECT FROM meshwork.undoers u WHERE u.job = m.job OFFSET 0)
    ));
END $$;

-- Deletes a mailbox and the output with their job, and hands the job's attached children over to its parent.
CREATE OR REPLACE FUNCTION meshwork.forget_mail() RETURNS trigger LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    entry meshwork.mail;
    entries tid[];
BEGIN
    IF OLD.undoes THEN
        DELETE FROM meshwork.dead_undos d WHERE d.job = OLD.id;
    END IF;
    IF OLD.has_output THEN
        DELETE FROM meshwork.output o WHERE o.job = OLD.id;
    END IF;
    -- The lock keeps the parent from being deleted or continued without seeing the children that it adopts.
    SELECT * INTO entry FROM meshwork.mail m WHERE m.child = OLD.id ORDER BY m.seq DESC LIMIT 1 FOR UPDATE;
    IF FOUND AND entry.ready_ms IS NULL AND OLD.state IN ({FINISHED}) THEN
        INSERT INTO meshwork.unsettled (job, source) SELECT * FROM meshwork.report_end(OLD);
    END IF;
    -- The id can be used again. An ancestor needs it only to wait for the job's compensations.
    IF entry.job IS NOT NULL AND NOT EXISTS (SELECT FROM meshwork.undo_waits w WHERE w.flow = OLD.id) THEN
        IF {IS_ADOPTED(entry.source)} THEN
            DELETE FROM meshwork.mail m WHERE m.child = OLD.id;
        ELSE
            UPDATE meshwork.mail m SET child = NULL, is_attached = false WHERE m.child = OLD.id;
        END IF;
    END IF;
    -- A round may have waited for the deletion of a child, which can add entries.
    WHILE EXISTS (SELECT FROM meshwork.mail m WHERE m.job = OLD.id AND m.is_attached) LOOP
        entries := ARRAY(SELECT m.ctid FROM meshwork.mail m WHERE m.job = OLD.id AND m.is_attached FOR UPDATE);
        -- A child that the same statement has deleted keeps its mailbox until its own trigger runs.
        UPDATE meshwork.mail m SET job = entry.job, source = {ADOPTED_SOURCE(entry.source)}, payload = NULL, ready_ms = 0
        WHERE entry.is_attached AND entry.job <> OLD.id AND m.ctid = ANY (entries) AND EXISTS (
            SELECT FROM meshwork.job_states s WHERE s.id = m.child UNION ALL SELECT FROM meshwork.undo_waits w WHERE w.flow = m.child
            UNION ALL SELECT FROM meshwork.mail o WHERE o.job = m.child
        );
        DELETE FROM meshwork.mail m WHERE m.ctid = ANY (entries);
    END LOOP;
    DELETE FROM meshwork.mail m WHERE m.job = OLD.id;
    RETURN NULL;
END $$;

-- Other rows leave `job_states` because they succeed, or because they are timers, which `delete_timers` cleans up after.
DROP TRIGGER IF EXISTS forget_mail ON meshwork.job_states;
CREATE TRIGGER forget_mail AFTER DELETE ON meshwork.job_states
    FOR EACH ROW WHEN (OLD.state IN ({DEAD}, {CANCELLED}) AND (OLD.has_steps OR OLD.awaited)) EXECUTE FUNCTION meshwork.forget_mail();
DROP TRIGGER IF EXISTS forget_mail ON meshwork.successes;
CREATE TRIGGER forget_mail AFTER DELETE ON meshwork.successes
    FOR EACH ROW WHEN (OLD.has_steps OR OLD.awaited) EXECUTE FUNCTION meshwork.forget_mail();
