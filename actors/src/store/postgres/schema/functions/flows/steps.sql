-- Stores steps, for a node or in a handler's own transaction.

-- Checks the fencing token as part of the commit. The job's row is therefore never locked while the server waits for
-- a client, and a step is committed either before the job changes owner or not at all.
CREATE OR REPLACE FUNCTION meshwork.fence_step() RETURNS trigger LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
BEGIN
    UPDATE ONLY meshwork.job_states s SET has_steps = true WHERE s.id = NEW.job AND {RUNS_WITH(NEW.token)};
    IF NOT FOUND THEN
        RAISE 'the step `%` was not stored, because this attempt no longer owns the job', NEW.name USING ERRCODE = 'MW001';
    END IF;
    RETURN NULL;
END $$;

-- `post` and `post_steps` hold the rows' locks and need no further check.
DROP TRIGGER IF EXISTS fence ON meshwork.steps;
CREATE CONSTRAINT TRIGGER fence AFTER INSERT ON meshwork.steps DEFERRABLE INITIALLY DEFERRED FOR EACH ROW
    WHEN (current_setting('meshwork.is_fenced', true) IS DISTINCT FROM 'on' AND NOT meshwork.is_loading('steps'))
    EXECUTE FUNCTION meshwork.fence_step();

-- Marks a sleep that an operator has ended early as changed.
CREATE OR REPLACE FUNCTION meshwork.touch_sleep() RETURNS trigger LANGUAGE plpgsql {INDEX_PLANS} AS $$
BEGIN
    NEW.token := greatest(NEW.token, (SELECT s.token FROM meshwork.job_states s WHERE s.id = NEW.job));
    RETURN NEW;
END $$;

DROP TRIGGER IF EXISTS touch ON meshwork.steps;
CREATE TRIGGER touch BEFORE UPDATE OF wake_ms ON meshwork.steps FOR EACH ROW
    WHEN (NEW.wake_ms < OLD.wake_ms) EXECUTE FUNCTION meshwork.touch_sleep();

-- Returns the steps of a job that have changed under the token `since` or later, or only the one with this name, each as an array.
CREATE OR REPLACE FUNCTION meshwork.read_steps(me meshwork.caller, of_job uuid, of_name text, since bigint) RETURNS json
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN array_to_json(ARRAY(
        SELECT json_build_array(s.name, s.attempt, s.at_ms, s.result, s.wake_ms - me.steady_ms, s.awaits)
        FROM meshwork.steps s WHERE s.job = of_job AND s.token >= since AND (s.name = of_name) IS NOT FALSE ORDER BY s.seq
    ));
END $$;

-- Stores a step in the caller's transaction. `step` is a JSON object with `job`, `token`, `name` and `result`,
-- which is a string that holds JSON. Every failure is an error, so that the caller's other writes cannot commit.
CREATE OR REPLACE FUNCTION meshwork.record_step(step text) RETURNS void LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    it record;
    attempt_number integer;
BEGIN
    SELECT * INTO it FROM json_to_record(step::json) u(job uuid, token bigint, name text, result text);
    SELECT s.attempts INTO attempt_number FROM ONLY meshwork.job_states s
        WHERE s.id = it.job AND {RUNS_WITH(it.token)};
    IF NOT FOUND THEN
        RAISE 'the step `%` was not stored, because this attempt no longer owns the job', it.name USING ERRCODE = 'MW001';
    END IF;
    INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result, ran_ms)
        SELECT it.job, it.token, meshwork.unix_ms(), attempt_number, it.name, it.result,
            greatest(ceil(1000 * extract(epoch FROM clock_timestamp() - transaction_timestamp())), 0)
        WHERE NOT EXISTS (SELECT FROM meshwork.steps o WHERE o.job = it.job AND o.name = it.name)
        ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        RAISE 'the step `%` is already stored, and the next attempt will get its result', it.name USING ERRCODE = 'MW001';
    END IF;
END $$;

-- Deletes dropped sleeps and waits of a locked flow. Their signals become unread again, which rouses its quiet waits.
CREATE OR REPLACE FUNCTION meshwork.withdraw_steps(flow uuid, flow_token bigint, names text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    payloads jsonb;
BEGIN
    WITH gone AS (DELETE FROM meshwork.steps w WHERE w.job = flow AND w.name = ANY (names) RETURNING w.seq, w.result)
    SELECT jsonb_object_agg(g.seq, meshwork.received_payload(g.result)) INTO payloads FROM gone g;
    UPDATE meshwork.mail m SET is_read = false, read_by = NULL, payload = coalesce(m.payload, payloads ->> m.read_by::text)
    WHERE m.job = flow AND payloads ? m.read_by::text;
    IF FOUND THEN
        UPDATE meshwork.steps w SET is_quiet = NULL, token = flow_token WHERE w.job = flow AND w.is_quiet;
    END IF;
END $$;

-- Stores a step or polls a wait. Returns the JSON form of `Saved`, and the jobs to settle.
CREATE OR REPLACE FUNCTION meshwork.save_step(me meshwork.caller, it record, OUT saved json, OUT followed uuid[])
LANGUAGE plpgsql AS $$
DECLARE
    flow record;
    known meshwork.steps;
    tied record;
BEGIN
    SELECT s.attempts, s.cancelled, s.has_steps, s.awaited, s.undoes, s.version, s.tenant,
        CASE WHEN coalesce(it.tie, it.awaits) IS NOT NULL THEN s.serial_key END AS held_key
    INTO flow FROM ONLY meshwork.job_states s
    WHERE s.id = it.job AND {RUNS_WITH(it.token)} FOR NO KEY UPDATE;
    -- Only a new statement sees what the previous holder of the lock has stored.
    SELECT * INTO known FROM meshwork.steps o WHERE o.job = it.job AND o.name = it.name;
    IF flow.cancelled IS NULL OR flow.cancelled AND (it.awaits IS NOT NULL OR NOT FOUND AND it.tie <> 'undo') THEN
        saved := CASE WHEN flow.cancelled THEN '"cancelled"' ELSE '"not_owner"' END;
        RETURN;
    END IF;
    IF flow.has_steps IS NULL OR it.renews_attempts OR NOT flow.awaited AND coalesce(it.tie, flow.held_key) IS NOT NULL
        OR it.version <> coalesce(flow.version, 0)
    THEN
        it.version := CASE WHEN known.seq IS NULL THEN it.version END;
        UPDATE ONLY meshwork.job_states s SET
            has_steps = true, awaited = s.awaited OR coalesce(it.tie, flow.held_key) IS NOT NULL,
            attempts = CASE WHEN it.renews_attempts THEN 1 ELSE s.attempts END,
            crashes = CASE WHEN it.renews_attempts THEN 0 ELSE s.crashes END,
            lapses = CASE WHEN it.renews_attempts THEN 0 ELSE s.lapses END,
            strikes = CASE WHEN it.renews_attempts THEN 0 ELSE s.strikes END,
            version = nullif(coalesce(it.version, s.version), 0)
        WHERE s.id = it.job;
    END IF;
    IF flow.held_key IS NOT NULL THEN
        INSERT INTO meshwork.holds VALUES (it.job, flow.tenant, flow.held_key) ON CONFLICT DO NOTHING;
    END IF;
    IF known.seq IS NULL THEN
        IF it.tie IS NOT NULL THEN
            tied := meshwork.tie_jobs(me, it, flow.undoes);
            saved := tied.saved;
            followed := tied.followed;
        END IF;
        IF it.withdraws IS NOT NULL THEN
            PERFORM meshwork.withdraw_steps(it.job, it.token, it.withdraws);
        END IF;
        IF it.awaits IS NULL THEN
            INSERT INTO meshwork.steps (job, token, at_ms, wake_ms, attempt, name, result, ran_ms, has_undo)
            VALUES (it.job, it.token, me.unix_ms, meshwork.after(me.steady_ms, it.sleep_ms), flow.attempts, it.name, it.result, it.ran_ms, it.tie = 'undo');
        END IF;
    END IF;
    saved := CASE WHEN flow.cancelled THEN '"last"' WHEN it.awaits IS NULL THEN coalesce(saved, '"stored"')
        WHEN known.result IS NOT NULL THEN json_build_object('answered', known.result)
        ELSE meshwork.poll_wait(me.unix_ms, it.job, it.token, it.name, it.awaits, it.sleep_ms, it.room, known, flow.attempts) END;
    IF known.seq IS NULL AND it.forgets IS NOT NULL THEN
        PERFORM meshwork.forget_steps(it.job, it.forgets, it.name);
    END IF;
END $$;
