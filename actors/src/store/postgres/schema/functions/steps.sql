-- Stores steps, for a node or in a handler's own transaction.

-- Checks the fencing token as part of the commit. The job's row is therefore never locked while the server waits for
-- a client, and a step is committed either before the job changes owner or not at all.
CREATE OR REPLACE FUNCTION meshwork.fence_step() RETURNS trigger LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
BEGIN
    UPDATE meshwork.job_states s SET has_steps = true
        WHERE s.id = NEW.job AND s.token = NEW.token AND s.state + 0 = {CLAIMED} AND s.started IS NOT NULL;
    IF NOT FOUND THEN
        RAISE 'the step `%` was not stored, because this attempt no longer owns the job', NEW.name USING ERRCODE = 'MW001';
    END IF;
    RETURN NULL;
END $$;

-- `post_steps` holds the rows' locks and needs no further check.
DROP TRIGGER IF EXISTS fence ON meshwork.steps;
CREATE CONSTRAINT TRIGGER fence AFTER INSERT ON meshwork.steps DEFERRABLE INITIALLY DEFERRED FOR EACH ROW
    WHEN (current_setting('meshwork.is_fenced', true) IS DISTINCT FROM 'on') EXECUTE FUNCTION meshwork.fence_step();

-- Returns the steps of a job, or only the one with this name, each as an array.
CREATE OR REPLACE FUNCTION meshwork.read_steps(me meshwork.caller, of_job uuid, of_name text) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
    RETURN array_to_json(ARRAY(
        SELECT json_build_array(s.name, s.attempt, s.at_ms, s.result, s.wake_ms - me.steady_ms, s.awaits)
        FROM meshwork.steps s WHERE s.job = of_job AND (s.name = of_name) IS NOT FALSE ORDER BY s.seq
    ));
END $$;

-- Stores a step in the caller's transaction. `step` is a JSON object with `job`, `token`, `name` and `result`, which
-- is a string that holds JSON. Every failure is an error, so that the caller's other writes cannot commit.
CREATE OR REPLACE FUNCTION meshwork.record_step(step text) RETURNS void LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    it record;
    attempt_number integer;
BEGIN
    SELECT * INTO it FROM json_to_record(step::json) u(job uuid, token bigint, name text, result text);
    SELECT s.attempts INTO attempt_number FROM meshwork.job_states s
        WHERE s.id = it.job AND s.token = it.token AND s.state + 0 = {CLAIMED} AND s.started IS NOT NULL;
    IF NOT FOUND THEN
        RAISE 'the step `%` was not stored, because this attempt no longer owns the job', it.name USING ERRCODE = 'MW001';
    END IF;
    INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result)
        SELECT it.job, it.token, meshwork.unix_ms(), attempt_number, it.name, it.result
        WHERE NOT EXISTS (SELECT FROM meshwork.steps o WHERE o.job = it.job AND o.name = it.name)
        ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        RAISE 'the step `%` is already stored, and the next attempt will get its result', it.name USING ERRCODE = 'MW001';
    END IF;
END $$;

-- Stores a step or polls a wait. Returns the JSON form of `Saved`, and the jobs to settle.
CREATE OR REPLACE FUNCTION meshwork.save_step(me meshwork.caller, it record, OUT saved json, OUT followed uuid[])
LANGUAGE plpgsql AS $$
DECLARE
    job record;
    step meshwork.steps;
BEGIN
    -- With this lock, the check at the commit cannot fail.
    SELECT s.attempts, s.cancelled INTO job FROM meshwork.job_states s
    WHERE s.id = it.job AND s.token = it.token AND s.state + 0 = {CLAIMED} AND s.started IS NOT NULL FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        saved := '"not_owner"';
        RETURN;
    END IF;
    SELECT * INTO step FROM meshwork.steps o WHERE o.job = it.job AND o.name = it.name;
    IF NOT FOUND THEN
        IF job.cancelled AND it.tie <> 'undo' THEN
            saved := '"cancelled"';
            RETURN;
        ELSIF it.tie IS NOT NULL THEN
            followed := meshwork.tie_jobs(it.job, it.name, it.tie, it.jobs, it.arguments, it.related);
        END IF;
        INSERT INTO meshwork.steps (job, token, at_ms, wake_ms, attempt, name, result, awaits)
        VALUES (it.job, it.token, me.unix_ms, meshwork.after(me.steady_ms, it.sleep_ms), job.attempts, it.name, it.result, it.awaits)
        RETURNING * INTO step;
    END IF;
    IF it.renews_attempts THEN
        UPDATE meshwork.job_states s SET attempts = 1 WHERE s.id = it.job;
    END IF;
    step.token := it.token;
    step.awaits := it.awaits;
    saved := CASE WHEN it.awaits IS NULL THEN '"stored"' WHEN step.result IS NOT NULL THEN json_build_object('answered', step.result)
        ELSE meshwork.poll_wait(step, it.room, me.steady_ms) END;
END $$;
