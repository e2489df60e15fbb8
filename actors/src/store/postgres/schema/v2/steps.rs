//! The table of jobs' steps, and the function that stores a step in a handler's own transaction.

/// Adds the steps of jobs.
pub(in super::super) const STEPS: &str = r#"
-- Null until the job stores a step. A claim returns it, so that only jobs with steps read them.
ALTER TABLE meshwork.job_states ADD COLUMN has_steps boolean;

-- A step has either a `result` or, if it is a sleep, a `wake_ms`. A job has at most one committed row for each name.
-- The token is part of the key so that no attempt waits for the uncommitted row of a frozen predecessor.
CREATE TABLE meshwork.steps (
    job uuid NOT NULL,
    seq bigint GENERATED ALWAYS AS IDENTITY,
    token bigint NOT NULL,
    at_ms bigint NOT NULL,
    wake_ms bigint,
    attempt integer NOT NULL,
    name text COLLATE "C" NOT NULL,
    result text,
    PRIMARY KEY (job, name, token)
);

-- Checks the fencing token as part of the commit. The job's row is therefore never locked while the server waits for
-- a client, and a step is committed either before the job changes owner or not at all.
CREATE FUNCTION meshwork.fence_step() RETURNS trigger LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
BEGIN
    UPDATE meshwork.job_states s SET has_steps = true
        WHERE s.id = NEW.job AND s.token = NEW.token AND s.state + 0 = 2 AND s.started IS NOT NULL;
    IF NOT FOUND THEN
        RAISE 'the step `%` was not stored, because this attempt no longer owns the job', NEW.name USING ERRCODE = 'MW001';
    END IF;
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER fence AFTER INSERT ON meshwork.steps DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION meshwork.fence_step();

-- Stores a step in the caller's transaction. `step` is a JSON object with `job`, `token`, `name` and `result`, which
-- is a string that holds JSON. Every failure is an error, so that the caller's other writes cannot commit.
CREATE FUNCTION meshwork.record_step(step text) RETURNS void LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    it record;
    attempt_number integer;
BEGIN
    SELECT * INTO it FROM json_to_record(step::json) u(job uuid, token bigint, name text, result text);
    SELECT s.attempts INTO attempt_number FROM meshwork.job_states s
        WHERE s.id = it.job AND s.token = it.token AND s.state + 0 = 2 AND s.started IS NOT NULL;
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
"#;
