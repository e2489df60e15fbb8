-- Undoes a family as a whole. `protocol/src/store/flows/compensation.rs` has the rules.
--
-- The row of a flow is the lock of its unwinding, and an advisory lock takes its place once the flow is deleted. Whoever
-- adds or deletes a row of `undo_waits` settles the job at its other end afterwards, so no change is missed.

-- Returns `jobs` and all their attached descendants, including those that have finished or are deleted.
CREATE OR REPLACE FUNCTION meshwork.with_descendants(jobs uuid[]) RETURNS uuid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        WITH RECURSIVE family (id) AS (
            SELECT unnest(jobs) UNION SELECT c.child FROM family f
            CROSS JOIN LATERAL (SELECT m.child FROM meshwork.mail m WHERE m.job = f.id AND m.is_attached OFFSET 0) c
        ) SELECT id FROM family
    );
END $$;

CREATE OR REPLACE FUNCTION meshwork.has_compensations(flow uuid, only_registered boolean) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM meshwork.mail m WHERE m.job = flow AND {IS_COMPENSATION(m.source)} AND (m.ready_ms IS NULL OR NOT only_registered));
END $$;

-- Whether a job has ended in a way that unwinds its family, and that has yet to be done.
CREATE OR REPLACE FUNCTION meshwork.must_unwind(s meshwork.job_states) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT s.unwound_token IS DISTINCT FROM s.token
        AND (s.state = {CANCELLED} OR s.state = {DEAD} AND (s.cancelled OR meshwork.has_compensations(s.id, false)))
$$;

-- Whether a dead or cancelled job has compensations or is marked as `undone`, or an ancestor is about to mark it.
CREATE OR REPLACE FUNCTION meshwork.is_compensated(it uuid) RETURNS boolean LANGUAGE plpgsql STABLE {INDEX_PLANS} AS $$
BEGIN
    RETURN EXISTS (
        WITH RECURSIVE line (id) AS (
            SELECT it UNION SELECT p.job FROM line l
            CROSS JOIN LATERAL (SELECT m.job FROM meshwork.mail m WHERE m.child = l.id AND m.is_attached OFFSET 0) p
        )
        SELECT FROM line l WHERE (
            SELECT s.id = it AND s.undone OR (s.id = it OR meshwork.must_unwind(s)) AND meshwork.has_compensations(s.id, false)
            FROM meshwork.job_states s WHERE s.id = l.id
        )
    );
END $$;

-- Returns those of `jobs` and their descendants, other than `flow`, that have yet to be cancelled or, with `marks`, to be
-- marked. The others can neither start children nor escape by a retry, so an empty result stays true without any lock.
CREATE OR REPLACE FUNCTION meshwork.stragglers(flow uuid, jobs uuid[], marks boolean) RETURNS uuid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    jobs := array_remove(meshwork.with_descendants(jobs), flow);
    RETURN ARRAY(
        SELECT s.id FROM ONLY meshwork.job_states s WHERE s.id = ANY (jobs)
            AND (s.state + 0 IN ({UNFINISHED}) AND (NOT s.cancelled OR s.undoes IS NULL) OR marks AND s.state + 0 <> {SUCCEEDED} AND s.undone IS NULL)
    );
END $$;

-- Cancels and marks the stragglers. Returns the jobs to settle, and those that another transaction has locked.
CREATE OR REPLACE FUNCTION meshwork.stop_stragglers(flow uuid, jobs uuid[], marks boolean, OUT followed uuid[], OUT skipped uuid[])
LANGUAGE plpgsql AS $$
DECLARE
    locked uuid[];
BEGIN
    LOOP
        skipped := meshwork.stragglers(flow, jobs, marks);
        locked := ARRAY(SELECT s.id FROM ONLY meshwork.job_states s WHERE s.id = ANY (skipped) FOR NO KEY UPDATE SKIP LOCKED);
        EXIT WHEN locked = '{}';
        WITH changed AS (
            UPDATE ONLY meshwork.job_states s SET
                {CANCEL(s.started IS NOT NULL, meshwork.unix_ms())}, {END_SNOOZE},
                undone = s.undone OR nullif(marks, false), undoes = s.undoes OR nullif(s.started IS NOT NULL, false)
            WHERE s.id = ANY (locked) AND s.state + 0 IN ({UNFINISHED}) RETURNING s.id
        ),
        marked AS (UPDATE ONLY meshwork.job_states s SET undone = true WHERE marks AND s.id = ANY (locked) AND s.state + 0 IN ({DEAD}, {CANCELLED}))
        SELECT followed || array_agg(id) INTO followed FROM changed;
    END LOOP;
END $$;

-- Enqueues the registered compensations of a flow as a chain that begins after `children`. Each one also counts its turn
-- in `waits_for`, except the first if the flow waits for no descendant. The serial keys of the blocked ones are deferred.
-- Returns the jobs to settle.
CREATE OR REPLACE FUNCTION meshwork.compensate(parent uuid, children uuid[], has_waits boolean, OUT followed uuid[]) LANGUAGE plpgsql AS $$
DECLARE
    me meshwork.caller := meshwork.store_caller();
    chain record;
BEGIN
    WITH taken AS (
        UPDATE meshwork.mail m SET ready_ms = me.steady_ms WHERE m.job = parent AND {IS_COMPENSATION(m.source)} AND m.ready_ms IS NULL
        RETURNING m.seq, m.id::uuid, m.payload::jsonb || jsonb_build_object('enqueued_ms', me.unix_ms) AS job
    )
    SELECT json_agg(u.job - 'arguments' || jsonb_build_object('waits_for', cardinality(u.after) + (has_waits OR u.nth > 1)::integer) ORDER BY u.nth) AS jobs,
        array_agg(u.job ->> 'arguments' ORDER BY u.nth) AS arguments, array_agg(u.id) AS ids,
        jsonb_agg(u.job - 'arguments' || jsonb_build_object(
            'position', u.nth, 'after', ARRAY(SELECT jsonb_build_object('id', a, 'must_succeed', false) FROM unnest(u.after) a)
        )) AS related
    INTO chain FROM (
        SELECT t.id, t.job, row_number() OVER w AS nth, lag(ARRAY[t.id], 1, children) OVER w AS after FROM taken t WINDOW w AS (ORDER BY t.seq DESC)
    ) u;
    IF chain.jobs IS NOT NULL THEN
        followed := meshwork.add_jobs(me, chain.jobs, chain.arguments, chain.related);
        UPDATE ONLY meshwork.job_states s SET deferred_key = s.serial_key, serial_key = NULL, due_by = s.due_by - {BEHIND}
        WHERE s.id = ANY (chain.ids) AND s.due_by & ({BEHIND} | {BLOCKED}) = ({BEHIND} | {BLOCKED});
    END IF;
    -- Without a chain, the compensations were enqueued before schema version 4. They lack their turns, and the flow its hold.
    WITH marked AS (
        UPDATE ONLY meshwork.job_states s SET awaited = true, undoes = true,
            waits_for = s.waits_for + (chain.jobs IS NULL AND s.due_by & {BLOCKED} = {BLOCKED})::integer
        FROM (SELECT m.id, row_number() OVER (ORDER BY m.seq DESC) AS nth FROM meshwork.mail m WHERE m.job = parent AND {IS_COMPENSATION(m.source)}) u
        WHERE s.id = ANY (ARRAY[u.id::uuid]) AND s.state + 0 IN ({UNFINISHED}) RETURNING s.id, u.nth
    )
    INSERT INTO meshwork.undo_waits (flow, job, nth)
    SELECT parent, id, nth + (SELECT coalesce(max(w.nth), 0) FROM meshwork.undo_waits w WHERE w.flow = parent) FROM marked ON CONFLICT DO NOTHING;
    IF FOUND AND chain.jobs IS NULL THEN
        INSERT INTO meshwork.holds (flow, tenant, serial_key)
        SELECT s.id, s.tenant, s.serial_key FROM meshwork.job_states s WHERE s.id = parent AND s.serial_key IS NOT NULL ON CONFLICT DO NOTHING;
    END IF;
END $$;

-- Whether a job has compensations that are registered or unfinished, or waits for those of its descendants. `s` is null
-- if the job is deleted.
CREATE OR REPLACE FUNCTION meshwork.owes(member uuid, s meshwork.job_states) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (s.has_steps AND s.state <> {SUCCEEDED} AND meshwork.has_compensations(member, true)) IS TRUE
        OR EXISTS (SELECT FROM meshwork.undo_waits w WHERE w.flow = member);
END $$;

-- Makes the hold of a locked flow that has ended without unwinding wait for the descendants that are being compensated.
-- Returns the jobs to settle.
CREATE OR REPLACE FUNCTION meshwork.leave_family(of_flow uuid, OUT followed uuid[]) LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM meshwork.holds h WHERE h.flow = of_flow) THEN
        SELECT array_agg(d.id) INTO followed FROM unnest(meshwork.with_descendants(ARRAY[of_flow])) d(id)
        WHERE d.id <> of_flow AND meshwork.owes(d.id, (SELECT s FROM meshwork.job_states s WHERE s.id = d.id AND s.state + 0 IN ({FINISHED})));
    END IF;
    IF followed IS NOT NULL THEN
        INSERT INTO meshwork.undo_waits (flow, job, nth) SELECT of_flow, unnest(followed), 0 ON CONFLICT DO NOTHING;
        UPDATE meshwork.job_states s SET unwound_token = s.token WHERE s.id = of_flow;
    END IF;
END $$;

-- Unwinds a flow whose row is locked. Returns the jobs to settle. If a descendant is locked, perhaps by its retry, the
-- pass `is_partial` and enqueues no compensation.
CREATE OR REPLACE FUNCTION meshwork.unwind(it meshwork.job_states, OUT followed uuid[], OUT is_partial boolean) LANGUAGE plpgsql AS $$
DECLARE
    compensates boolean := meshwork.has_compensations(it.id, false);
    running uuid[];
    others uuid[];
BEGIN
    SELECT s.followed, s.skipped <> '{}' INTO followed, is_partial FROM meshwork.stop_stragglers(it.id, ARRAY[it.id], compensates) s;
    IF is_partial THEN
        RETURN;
    END IF;
    UPDATE meshwork.job_states s SET unwound_token = s.token WHERE s.id = it.id;
    IF compensates OR EXISTS (SELECT FROM meshwork.holds h WHERE h.flow = it.id) THEN
        SELECT array_agg(d.id), coalesce(array_agg(d.id ORDER BY s.seq) FILTER (WHERE s.state IN ({UNFINISHED})), '{}') INTO others, running
        FROM unnest(meshwork.with_descendants(ARRAY[it.id])) d(id)
        LEFT JOIN LATERAL (SELECT s.seq, s.state, s AS whole FROM meshwork.job_states s WHERE s.id = d.id OFFSET 0) s ON true
        WHERE d.id <> it.id AND (s.state IN ({UNFINISHED}) OR meshwork.owes(d.id, s.whole));
        INSERT INTO meshwork.undo_waits (flow, job, nth) SELECT it.id, unnest(others), 0 ON CONFLICT DO NOTHING;
        followed := followed || others || CASE WHEN compensates THEN meshwork.compensate(it.id, running, others IS NOT NULL) END;
    END IF;
END $$;

-- Makes undoers of the unfinished `jobs` and their unfinished descendants. Returns those whose keys have to be advanced.
-- Only a retry, or a compensation that began before schema version 4, can make this wait for a row.
CREATE OR REPLACE FUNCTION meshwork.admit_undoers(jobs uuid[], OUT followed uuid[]) LANGUAGE plpgsql AS $$
BEGIN
    WHILE jobs <> '{}' LOOP
        WITH marked AS (
            UPDATE ONLY meshwork.job_states s SET undoes = true WHERE s.id = ANY (jobs) AND s.state + 0 IN ({UNFINISHED})
            RETURNING s.id, s.tenant, s.serial_key
        ),
        added AS (INSERT INTO meshwork.undoers (job, tenant, serial_key) SELECT * FROM marked ON CONFLICT DO NOTHING RETURNING *)
        SELECT array_agg(job), followed || array_agg(job) FILTER (WHERE serial_key IS NOT NULL) INTO jobs, followed FROM added;
        jobs := array_remove(ARRAY(SELECT m.child FROM meshwork.mail m WHERE m.job = ANY (jobs)), NULL);
    END LOOP;
END $$;

-- Lets a compensation run. Everything that it is linked to has finished. Returns false if its row is locked.
-- If its serial key is deferred, the caller's `settle` ends with `join_keys`.
CREATE OR REPLACE FUNCTION meshwork.give_turn(compensation uuid) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    c record := meshwork.clock();
    is_deferred boolean;
BEGIN
    INSERT INTO meshwork.undoers (job, tenant, serial_key)
    SELECT s.id, s.tenant, s.serial_key FROM ONLY meshwork.job_states s WHERE s.id = compensation AND s.state + 0 IN ({UNFINISHED})
    FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    UPDATE ONLY meshwork.job_states s SET waits_for = 0,
        due_by = CASE WHEN s.due_ms > c.unix_ms THEN s.due_by - {BLOCKED} ELSE (s.due_by - {BLOCKED}) | {MONOTONIC_CLOCK} END,
        due_ms = CASE WHEN s.due_ms > CASE s.due_by & {CLOCK_BIT} WHEN {WALL_CLOCK} THEN c.unix_ms ELSE c.steady_ms END THEN s.due_ms ELSE c.steady_ms END
    WHERE s.id = compensation AND s.due_by & {BLOCKED} = {BLOCKED} RETURNING s.deferred_key IS NOT NULL INTO is_deferred;
    IF FOUND THEN
        UPDATE meshwork.prerequisites p SET is_noted = true, has_ended = true WHERE p.job = compensation AND NOT p.has_ended;
        PERFORM meshwork.nudge(ARRAY[compensation], c.steady_ms);
    END IF;
    IF is_deferred THEN
        PERFORM set_config('meshwork.joining', concat_ws(',', nullif(current_setting('meshwork.joining', true), ''), compensation), true);
    END IF;
    RETURN true;
END $$;

-- Adds a locked compensation to its deferred serial key, behind the key's front.
CREATE OR REPLACE FUNCTION meshwork.join_key(compensation uuid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    WITH joined AS (
        UPDATE meshwork.job_states s SET serial_key = s.deferred_key, deferred_key = NULL, due_by = s.due_by | {BEHIND}
        WHERE s.id = compensation AND s.deferred_key IS NOT NULL RETURNING s.serial_key
    )
    UPDATE meshwork.undoers u SET serial_key = j.serial_key FROM joined j WHERE u.job = compensation;
END $$;

-- Adds the compensations that `give_turn` has unblocked to their serial keys. This follows the rest of settling, so that
-- the end of one compensation first lets the next job of its key run, as in the other stores.
CREATE OR REPLACE FUNCTION meshwork.join_keys(queue_ms bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    compensation uuid;
BEGIN
    FOREACH compensation IN ARRAY string_to_array(current_setting('meshwork.joining'), ',')::uuid[] LOOP
        PERFORM meshwork.join_key(compensation);
        PERFORM meshwork.release_followers(ARRAY[compensation], NULL, NULL, false, queue_ms, 0);
    END LOOP;
    PERFORM set_config('meshwork.joining', '', true);
END $$;

-- Gives the next compensation of a locked flow its turn, or ends the unwinding if nothing is left. The flow `it` has
-- finished, is deleted, or is behind, which a retried flow is while its own hold lasts.
-- The caller advances the keys of both the flow and `followed`.
CREATE OR REPLACE FUNCTION meshwork.advance_unwinding(of_flow uuid, it meshwork.job_states, OUT followed uuid[], OUT is_partial boolean)
LANGUAGE plpgsql AS $$
DECLARE
    has_ended CONSTANT boolean := it.id IS NULL OR it.state IN ({FINISHED});
    next meshwork.undo_waits;
    hold meshwork.holds;
BEGIN
    IF it.state = {DEAD} AND it.undoes THEN
        INSERT INTO meshwork.dead_undos (job)
        SELECT w.job FROM meshwork.undo_waits w WHERE uuid_send(w.job) = uuid_send(of_flow) AND w.nth > 0 ON CONFLICT DO NOTHING;
    END IF;
    -- A compensation that ends while it is blocked needs its serial key for a manual retry.
    IF has_ended AND it.deferred_key IS NOT NULL THEN
        PERFORM meshwork.join_key(of_flow);
    END IF;
    DELETE FROM meshwork.undoers u WHERE has_ended AND u.job = of_flow;
    SELECT * INTO next FROM meshwork.undo_waits w WHERE w.flow = of_flow ORDER BY w.nth LIMIT 1;
    IF FOUND THEN
        IF next.nth > 0 AND NOT EXISTS (SELECT FROM meshwork.undoers u WHERE u.job = next.job)
            AND EXISTS (SELECT FROM ONLY meshwork.job_states s WHERE s.id = next.job AND s.state + 0 IN ({UNFINISHED}))
        THEN
            is_partial := NOT meshwork.give_turn(next.job);
            followed := next.job || CASE WHEN NOT is_partial THEN meshwork.admit_undoers(ARRAY(
                SELECT m.child FROM meshwork.mail m WHERE m.job = next.job
            )) END;
        END IF;
        RETURN;
    END IF;
    SELECT * INTO hold FROM meshwork.holds h WHERE h.flow = of_flow;
    IF FOUND THEN
        -- The caller cannot find the key of a deleted flow.
        is_partial := it.id IS NULL AND NOT meshwork.lock_slots(ARRAY[hold.tenant || ' ' || hold.serial_key], false);
        IF is_partial THEN
            RETURN;
        END IF;
        DELETE FROM meshwork.holds h WHERE h.flow = of_flow;
        PERFORM meshwork.advance_keys(ARRAY[hold.tenant], ARRAY[hold.serial_key], NULL, NULL) WHERE it.id IS NULL;
        -- The node of the last compensation may not have the handler of the key's next job.
        PERFORM pg_notify('meshwork', '{JOBS_DUE}') WHERE it.state IS DISTINCT FROM {SUCCEEDED};
    END IF;
    IF has_ended OR hold.flow IS NOT NULL THEN
        WITH over AS (DELETE FROM meshwork.undo_waits w WHERE uuid_send(w.job) = uuid_send(of_flow) RETURNING w.flow)
        SELECT array_agg(flow) INTO followed FROM over;
    END IF;
END $$;

-- Does the work of `advance_keys` for a key whose front is free or blocked, if the key has a hold or an undoer. Returns
-- false for any other key.
CREATE OR REPLACE FUNCTION meshwork.advance_held_key(of_tenant text, of_key text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    is_held boolean;
    undoer uuid;
    front uuid;
    is_next_blocked boolean;
BEGIN
    SELECT EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = of_tenant AND h.serial_key = of_key), (
        SELECT s.id FROM meshwork.undoers u CROSS JOIN LATERAL (
            SELECT s.id, s.seq FROM ONLY meshwork.job_states s
            WHERE s.id = u.job AND s.state + 0 IN ({UNFINISHED}) AND s.due_by & {BLOCKED} = 0 OFFSET 0
        ) s WHERE u.tenant = of_tenant AND u.serial_key = of_key ORDER BY s.seq LIMIT 1
    ) INTO is_held, undoer;
    IF undoer IS NULL THEN
        RETURN is_held;
    END IF;
    SELECT (array_agg(f.id) FILTER (WHERE place = 0))[1], (array_agg(f.due_by & {BLOCKED} = {BLOCKED} ORDER BY f.seq))[1]
    INTO front, is_next_blocked FROM unnest(ARRAY[0, {BEHIND}]) place CROSS JOIN LATERAL (
        SELECT s.id, s.due_by, s.seq FROM ONLY meshwork.job_states s
        WHERE s.tenant = of_tenant AND s.serial_key = of_key AND s.state IN ({UNFINISHED}) AND s.due_by & {BEHIND} = place ORDER BY s.seq LIMIT 1
    ) f;
    IF NOT (is_held OR is_next_blocked) THEN
        RETURN false;
    ELSIF front IS NULL OR meshwork.toggle_behind(ARRAY[front], {BLOCKED}, NULL, NULL) <> '{}' THEN
        PERFORM meshwork.nudge(meshwork.toggle_behind(ARRAY[undoer], {BEHIND}, NULL, NULL), meshwork.steady_ms(meshwork.unix_ms())),
            set_config('meshwork.has_advanced', 'on', true);
    END IF;
    RETURN true;
END $$;

-- Skips the deletion of a flow whose unwinding still needs its mailbox.
CREATE OR REPLACE FUNCTION meshwork.keep_until_unwound() RETURNS trigger LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
BEGIN
    IF OLD.unwound_token IS DISTINCT FROM OLD.token AND EXISTS (SELECT FROM meshwork.holds h WHERE h.flow = OLD.id) OR meshwork.must_unwind(OLD) AND (
        meshwork.has_compensations(OLD.id, true)
        OR meshwork.stragglers(OLD.id, ARRAY[OLD.id], meshwork.has_compensations(OLD.id, false)) <> '{}'
            -- A flow that was unwound before schema version 4 has no note of that, and its children may have been retried since.
            AND (meshwork.has_compensations(OLD.id, false) OR (SELECT true FROM meshwork.unsettled u WHERE u.job = OLD.id LIMIT 1))
    ) THEN
        PERFORM meshwork.leave_unsettled(ARRAY[OLD.id]);
        RETURN NULL;
    END IF;
    RETURN OLD;
END $$;

DROP TRIGGER IF EXISTS keep_until_unwound ON meshwork.job_states;
CREATE TRIGGER keep_until_unwound BEFORE DELETE ON meshwork.job_states
    FOR EACH ROW WHEN (OLD.state IN ({DEAD}, {CANCELLED}) AND OLD.has_steps AND OLD.awaited) EXECUTE FUNCTION meshwork.keep_until_unwound();
DROP TRIGGER IF EXISTS keep_until_unwound ON meshwork.successes;
CREATE TRIGGER keep_until_unwound BEFORE DELETE ON meshwork.successes
    FOR EACH ROW WHEN (OLD.has_steps AND OLD.awaited AND OLD.serial_key IS NOT NULL) EXECUTE FUNCTION meshwork.keep_until_unwound();
