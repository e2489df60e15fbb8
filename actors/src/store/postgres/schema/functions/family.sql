-- Children and compensations. `protocol/src/store/mailbox.rs` has the rules.
--
-- Parents and children are marked as `awaited`, so whatever finishes them also settles them.

-- Inserts unclaimed jobs for the store itself, in the form that `exchange` takes. `followed` has to be settled.
CREATE OR REPLACE FUNCTION meshwork.add_jobs(new_jobs json, arguments text[], related jsonb, OUT it meshwork.insertion)
LANGUAGE plpgsql AS $$
DECLARE
    me meshwork.caller;
BEGIN
    SELECT {ANY_NODE}, false, s.limit_scopes, s.limits_version, c.unix_ms, c.steady_ms
    INTO me.node, me.is_live, me.limit_scopes, me.limits_version, me.unix_ms, me.steady_ms FROM meshwork.store s, meshwork.clock() c;
    it := meshwork.insert_jobs(me, 0, new_jobs, arguments, meshwork.plan_insert(me, new_jobs, cardinality(arguments), related, NULL));
    IF related <> '[]' THEN
        it.followed := meshwork.relate_jobs(related, it.made, NULL);
    END IF;
    PERFORM meshwork.nudge(ARRAY(SELECT u.id FROM json_to_recordset(new_jobs) u(id uuid)), me.steady_ms);
END $$;

-- Adds the jobs of a new step to the mailbox of `parent`, and inserts them if they are children. Returns the jobs to settle.
CREATE OR REPLACE FUNCTION meshwork.tie_jobs(parent uuid, step text, tie text, new_jobs json, arguments text[], related jsonb)
RETURNS uuid[] LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO meshwork.mail (job, at_ms, source, id, child, is_attached, payload)
    SELECT parent, meshwork.unix_ms(), CASE tie WHEN 'undo' THEN 'undo ' ELSE 'children ' END || step, u.id,
        CASE WHEN tie <> 'undo' THEN u.id END, tie = 'attached',
        CASE tie WHEN 'undo' THEN new_jobs::jsonb -> 0 || jsonb_build_object('arguments', arguments[1]) END
    FROM json_to_recordset(new_jobs) u(id uuid);
    UPDATE meshwork.job_states s SET awaited = true WHERE s.id = parent AND NOT s.awaited;
    RETURN CASE WHEN tie <> 'undo' THEN (meshwork.add_jobs(new_jobs, arguments, related)).followed END;
END $$;

-- Enqueues the pending compensations of `parent` as a chain that begins after `children`. Returns the jobs to settle.
CREATE OR REPLACE FUNCTION meshwork.compensate(parent uuid, children uuid[]) RETURNS uuid[] LANGUAGE plpgsql AS $$
DECLARE
    chain record;
BEGIN
    WITH taken AS (
        UPDATE meshwork.mail m SET ready_ms = c.steady_ms FROM meshwork.clock() c
        WHERE m.job = parent AND m.source LIKE 'undo %' AND m.ready_ms IS NULL
        RETURNING m.seq, m.id::uuid, m.payload::jsonb || jsonb_build_object('enqueued_ms', c.unix_ms) AS job
    )
    SELECT json_agg(u.job - 'arguments' || jsonb_build_object('waits_for', cardinality(u.after)) ORDER BY u.nth) AS jobs,
        array_agg(u.job ->> 'arguments' ORDER BY u.nth) AS arguments,
        jsonb_agg(u.job - 'arguments' || jsonb_build_object(
            'position', u.nth, 'after', ARRAY(SELECT jsonb_build_object('id', a, 'must_succeed', false) FROM unnest(u.after) a)
        )) AS related
    INTO chain FROM (
        SELECT t.job, row_number() OVER w AS nth, lag(ARRAY[t.id], 1, children) OVER w AS after FROM taken t WINDOW w AS (ORDER BY t.seq DESC)
    ) u;
    RETURN CASE WHEN chain.jobs IS NOT NULL THEN (meshwork.add_jobs(chain.jobs, chain.arguments, chain.related)).followed END;
END $$;

-- Whether a dead or cancelled job has compensations, or is attached to a parent whose compensations are enqueued.
CREATE OR REPLACE FUNCTION meshwork.is_compensated(it uuid) RETURNS boolean LANGUAGE plpgsql STABLE {INDEX_PLANS} AS $$
BEGIN
    RETURN EXISTS (SELECT FROM meshwork.mail m WHERE m.job = it AND m.source LIKE 'undo %') OR EXISTS (
        SELECT FROM meshwork.mail m WHERE m.job = (SELECT c.job FROM meshwork.mail c WHERE c.child = it AND c.is_attached LIMIT 1)
            AND m.source LIKE 'undo %' AND m.ready_ms IS NOT NULL
    );
END $$;

-- Applies the end of a job whose row is locked. Returns the jobs to settle, and whether a locked child was skipped.
CREATE OR REPLACE FUNCTION meshwork.end_family(it meshwork.job_states, OUT followed uuid[], OUT is_partial boolean)
LANGUAGE plpgsql AS $$
DECLARE
    children uuid[];
BEGIN
    UPDATE meshwork.mail m SET ready_ms = meshwork.steady_ms(meshwork.unix_ms()), payload = CASE
        WHEN it.state = {SUCCEEDED} THEN format('{"succeeded":%s}', it.result)
        WHEN it.state = {DEAD} THEN format(
            '{"%s":{"error":%s,"attempts":%s}}', CASE it.cause WHEN {INTERRUPTED} THEN 'interrupted' ELSE 'dead' END,
            to_json(coalesce(it.error, '')), it.attempts
        )
        WHEN it.cause = {EXPIRED} THEN '"expired"' ELSE '"cancelled"'
    END WHERE m.child = it.id AND m.ready_ms IS NULL RETURNING ARRAY[m.job] INTO followed;
    IF it.has_steps IS NULL THEN
        RETURN;
    ELSIF it.state = {SUCCEEDED} THEN
        DELETE FROM meshwork.mail m WHERE m.job = it.id AND m.source LIKE 'undo %';
    ELSIF it.state = {CANCELLED} OR it.cancelled OR EXISTS (SELECT FROM meshwork.mail m WHERE m.job = it.id AND m.source LIKE 'undo %') THEN
        children := ARRAY(
            WITH RECURSIVE family (id) AS (
                SELECT it.id UNION SELECT c.child FROM family f CROSS JOIN LATERAL (
                    SELECT m.child FROM meshwork.mail m WHERE m.job = f.id AND m.is_attached AND m.ready_ms IS NULL OFFSET 0
                ) c
            ) SELECT id FROM family WHERE id <> it.id
        );
        WITH changed AS (
            UPDATE meshwork.job_states s SET
                cancelled = true, error = CASE WHEN s.state <> {SCHEDULED} THEN s.error END,
                state = CASE WHEN s.started IS NULL THEN {CANCELLED} ELSE s.state END,
                owner = CASE WHEN s.started IS NOT NULL THEN s.owner END,
                finished_ms = CASE WHEN s.started IS NULL THEN meshwork.unix_ms() END
            WHERE s.id = ANY (ARRAY(
                SELECT f.id FROM meshwork.job_states f WHERE f.id = ANY (children) AND f.state + 0 IN ({UNFINISHED}) AND NOT f.cancelled
                FOR NO KEY UPDATE SKIP LOCKED
            )) RETURNING s.id
        )
        SELECT followed || array_agg(id) INTO followed FROM changed;
        SELECT coalesce(array_agg(s.id ORDER BY s.seq), '{}'), bool_or(NOT s.cancelled) INTO children, is_partial
        FROM meshwork.job_states s WHERE s.id = ANY (children) AND s.state + 0 IN ({UNFINISHED});
        followed := followed || meshwork.compensate(it.id, children);
    END IF;
END $$;

-- Wakes those of `jobs` that have a mailbox, and applies the ends of those that have finished. Returns the further jobs
-- that this has changed. It waits for no job's row, and leaves unsettled what is locked or exceeds `room`.
CREATE OR REPLACE FUNCTION meshwork.settle_mail(jobs uuid[], room integer, OUT followed uuid[]) LANGUAGE plpgsql AS $$
DECLARE
    now_ms bigint := meshwork.steady_ms(meshwork.unix_ms());
    next uuid[];
    rest uuid[];
    woken uuid[];
    job record;
    it meshwork.job_states;
    step record;
BEGIN
    WHILE jobs <> '{}' AND room > 0 LOOP
        next := jobs[room + 1:];
        FOR job IN
            SELECT * FROM (
                SELECT DISTINCT u.id, (SELECT s.seq FROM meshwork.job_states s WHERE s.id = u.id) AS seq,
                    EXISTS (SELECT FROM meshwork.mail m WHERE m.job = u.id OFFSET 0) AS has_mail
                FROM unnest(jobs[:room]) u(id)
            ) u WHERE u.has_mail OR EXISTS (SELECT FROM meshwork.mail m WHERE m.child = u.id AND m.ready_ms IS NULL OFFSET 0) ORDER BY u.seq
        LOOP
            SELECT * INTO it FROM meshwork.job_states s WHERE s.id = job.id FOR NO KEY UPDATE SKIP LOCKED;
            IF job.seq IS NULL THEN
                -- The job was deleted while a signal was uncommitted.
                DELETE FROM meshwork.mail m WHERE m.job = job.id;
            ELSIF it.id IS NULL THEN
                rest := rest || job.id;
            ELSIF job.has_mail AND meshwork.wake(it, now_ms) THEN
                woken := woken || it.id;
            ELSIF it.state IN ({FINISHED}) THEN
                step := meshwork.end_family(it);
                next := next || step.followed;
                followed := followed || step.followed;
                rest := rest || CASE WHEN step.is_partial THEN ARRAY[it.id] END;
            END IF;
        END LOOP;
        room := room - cardinality(jobs);
        jobs := next;
    END LOOP;
    IF woken IS NOT NULL THEN
        PERFORM meshwork.nudge(woken, now_ms);
    END IF;
    IF rest || jobs <> '{}' THEN
        -- An application's transaction can keep an expired job locked, and nodes must not spin on that.
        PERFORM meshwork.leave_unsettled(rest || jobs);
        PERFORM pg_notify('meshwork', 'sql -32768 0') FROM meshwork.job_states s, meshwork.clock() c
        WHERE s.id = ANY (rest || jobs) AND meshwork.is_expired(s, c.unix_ms, c.steady_ms) IS NOT TRUE LIMIT 1;
    END IF;
END $$;

-- Deletes a mailbox with its job, also for nodes of schema version 2. The job's end may not have been settled yet.
CREATE OR REPLACE FUNCTION meshwork.forget_mail() RETURNS trigger LANGUAGE plpgsql
{INDEX_PLANS} AS $$
BEGIN
    IF OLD.awaited AND OLD.state IN ({FINISHED}) THEN
        PERFORM meshwork.leave_unsettled((meshwork.end_family(OLD)).followed);
    END IF;
    DELETE FROM meshwork.mail m WHERE m.job = OLD.id;
    RETURN NULL;
END $$;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'meshwork.job_states'::regclass AND tgname = 'forget_mail') THEN
        CREATE TRIGGER forget_mail AFTER DELETE ON meshwork.job_states
            FOR EACH ROW WHEN (OLD.has_steps OR OLD.awaited) EXECUTE FUNCTION meshwork.forget_mail();
    END IF;
END $$;
