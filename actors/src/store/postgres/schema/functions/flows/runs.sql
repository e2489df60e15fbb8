-- Reads, continues and rewinds flows. `protocol/src/store/flows/runs.rs` has the rules.

-- Returns the fields of `FlowChanges` as an array. A token below the floor is from an earlier epoch, whose last steps may
-- have been lost.
CREATE OR REPLACE FUNCTION meshwork.read_flow(me meshwork.caller, flow uuid, known_run bigint, since bigint)
RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((
        SELECT '[' || concat_ws(
            ',', coalesce(s.run, 1), coalesce(s.fresh_run, 1), coalesce(s.version, 0),
            (s.awaited AND meshwork.has_compensations(flow, true))::text, (s.cancelled AND s.state = {CLAIMED})::text,
            meshwork.read_steps(me, flow, NULL, k.token), (k.token > 0)::text, me.steady_ms,
            to_json(ARRAY(SELECT w.name FROM meshwork.steps w WHERE s.has_quiet_waits AND w.job = flow AND w.token >= k.token AND w.is_quiet)),
            (s.has_output IS TRUE)::text
        ) || ']' FROM meshwork.job_states s,
            LATERAL (SELECT CASE WHEN coalesce(s.run, 1) = known_run AND since >= me.token_floor THEN since ELSE 0 END AS token) k
        WHERE s.id = flow
    ), 'null');
END $$;

-- Makes a locked flow due, without a claim or anything that its attempts have left.
CREATE OR REPLACE FUNCTION meshwork.reschedule(flow uuid, token_step integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE ONLY meshwork.job_states s SET
        state = {SCHEDULED}, due_by = s.due_by & ({BEHIND} | {BLOCKED}) | {MONOTONIC_CLOCK}, due_ms = meshwork.steady_ms(meshwork.unix_ms()),
        {START_OVER}, token = s.token + token_step
    WHERE s.id = flow;
END $$;

-- Returns the JSON form of `Continued`, and the jobs to settle. The new arguments are in `payload`.
CREATE OR REPLACE FUNCTION meshwork.continue_flow(me meshwork.caller, it record, OUT saved json, OUT followed uuid[]) LANGUAGE plpgsql AS $$
BEGIN
    SELECT CASE WHEN coalesce(s.run, 1) > it.run THEN '"done"'
        WHEN coalesce(s.run, 1) < it.run OR s.token <> it.token OR s.state <> {CLAIMED} OR s.started IS NULL THEN '"not_owner"'
        WHEN s.cancelled THEN '"cancelled"' END
    INTO saved FROM meshwork.job_states s WHERE s.id = it.flow FOR NO KEY UPDATE;
    IF NOT FOUND OR saved IS NOT NULL THEN
        saved := coalesce(saved, '"not_owner"');
        RETURN;
    END IF;
    IF it.withdraws <> '{}' THEN
        PERFORM meshwork.withdraw_steps(it.flow, it.token, it.withdraws);
    END IF;
    UPDATE meshwork.jobs j SET arguments = it.payload, first_arguments = CASE
        WHEN (SELECT coalesce(s.fresh_run, 1) = 1 FROM ONLY meshwork.job_states s WHERE s.id = it.flow) THEN j.arguments
        ELSE j.first_arguments
    END WHERE j.id = it.flow;
    UPDATE ONLY meshwork.job_states s SET run = it.run + 1, fresh_run = it.run + 1, has_steps = true
    WHERE s.id = it.flow RETURNING '"done"', CASE WHEN s.awaited THEN ARRAY[s.id] END INTO saved, followed;
    DELETE FROM meshwork.steps w WHERE w.job = it.flow;
    -- A round may have waited for the deletion of a child, which can add entries. A second copy of a received signal must
    -- not outlast the first.
    LOOP
        DELETE FROM meshwork.mail m WHERE m.job = it.flow AND ({NOT_SIGNAL(m.source)} OR NOT m.is_read AND EXISTS (
            SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, m.job, m.source, m.id) AND r.is_read OFFSET 0
        ));
        EXIT WHEN NOT FOUND;
    END LOOP;
    DELETE FROM meshwork.mail WHERE ctid = ANY (ARRAY(
        SELECT m.ctid FROM meshwork.mail m WHERE m.job = it.flow AND m.is_read ORDER BY m.seq DESC OFFSET {UNREAD_SIGNALS_MAX}
    ));
    UPDATE meshwork.mail m SET payload = NULL, successor = NULL WHERE m.job = it.flow AND m.is_read AND num_nonnulls(m.payload, m.successor) > 0;
    PERFORM meshwork.reschedule(it.flow, 0);
    PERFORM meshwork.nudge(ARRAY[it.flow], meshwork.steady_ms(meshwork.unix_ms()));
END $$;

-- Sets `read_by` for the signals that a locked flow has received before schema version 4. The nth signal of a source
-- has answered the nth wait that names it in its result.
CREATE OR REPLACE FUNCTION meshwork.note_readers(flow uuid) RETURNS void LANGUAGE plpgsql SET enable_hashjoin = on AS $$
BEGIN
    IF (SELECT s.fresh_run IS NULL FROM ONLY meshwork.job_states s WHERE s.id = flow) THEN
        WITH pairs AS MATERIALIZED (
            SELECT m.source, m.id, w.seq FROM (
                SELECT m.source, m.id, row_number() OVER (PARTITION BY m.source ORDER BY min(m.seq)) AS nth
                FROM meshwork.mail m WHERE m.job = flow AND m.is_read AND m.read_by IS NULL GROUP BY m.source, m.id
            ) m JOIN (
                SELECT w.seq, split_part(w.result, '"', 4) AS source, row_number() OVER (PARTITION BY split_part(w.result, '"', 4) ORDER BY w.seq) AS nth
                FROM meshwork.steps w WHERE w.job = flow AND {IS_SIGNAL_ARRIVAL(w.result)}
                    AND w.seq NOT IN (SELECT m.read_by FROM meshwork.mail m WHERE m.job = flow AND m.read_by IS NOT NULL)
            ) w USING (source, nth)
        )
        UPDATE meshwork.mail m SET read_by = p.seq FROM pairs p WHERE m.job = flow AND m.source = p.source AND m.id = p.id AND m.is_read;
    END IF;
END $$;

-- Returns the payload of the signal that a wait with this result has received, if any.
CREATE OR REPLACE FUNCTION meshwork.received_payload(result text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN {STARTS_AS_SIGNAL_ARRIVAL(result)}
        THEN left(substr(result, strpos(result, '"values":[') + length('"values":[')), -length(']}')) END
$$;

-- Deletes steps of a locked flow. Their signals get their payloads back, and count as received by the step `heir`.
CREATE OR REPLACE FUNCTION meshwork.forget_steps(flow uuid, names text[], heir text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    heir_seq bigint := (SELECT w.seq FROM meshwork.steps w WHERE w.job = flow AND w.name = heir);
    of_name text;
    payloads jsonb;
BEGIN
    FOREACH of_name IN ARRAY names LOOP
        -- A source has signals without a reader only if its oldest is one.
        PERFORM meshwork.note_readers(flow) FROM meshwork.steps w WHERE w.job = flow AND w.name = of_name AND (
            SELECT m.is_read AND m.read_by IS NULL FROM meshwork.mail m WHERE m.job = flow AND m.source = split_part(w.result, '"', 4) ORDER BY m.seq LIMIT 1
        );
    END LOOP;
    WITH gone AS (DELETE FROM meshwork.steps w WHERE w.job = flow AND w.name = ANY (names) AND w.name <> heir RETURNING w.seq, w.result)
    SELECT jsonb_object_agg(g.seq, meshwork.received_payload(g.result)) INTO payloads FROM gone g;
    UPDATE meshwork.mail m SET read_by = heir_seq, payload = coalesce(m.payload, payloads ->> m.read_by::text)
    WHERE m.job = flow AND payloads ? m.read_by::text;
END $$;

-- Returns the sources of the children of a step and all later ones.
CREATE OR REPLACE FUNCTION meshwork.sources_from(flow uuid, first_step text) RETURNS text[] LANGUAGE sql STABLE AS $$
    SELECT ARRAY(
        SELECT unnest(ARRAY[{CHILD_PREFIX}, {ADOPTED_PREFIX}]) || w.name FROM meshwork.steps w
        WHERE w.job = flow AND w.seq >= (SELECT f.seq FROM meshwork.steps f WHERE f.job = flow AND f.name = first_step)
    )
$$;

-- Locks the attached descendants of the steps that a rewind discards, and returns the first that is running or owes.
-- Unlike settling, this waits for rows, so it comes first.
CREATE OR REPLACE FUNCTION meshwork.lock_discarded(flow uuid, first_step text) RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
    sources text[] := meshwork.sources_from(flow, first_step);
    family uuid[];
    locked uuid[];
BEGIN
    -- Until it is locked, a job can start children.
    LOOP
        family := ARRAY(SELECT unnest(meshwork.with_descendants(ARRAY(
            SELECT m.child FROM meshwork.mail m WHERE m.job = flow AND m.source = ANY (sources) AND m.is_attached
        ))) ORDER BY 1);
        EXIT WHEN family = locked;
        PERFORM FROM meshwork.job_states s WHERE s.id = ANY (family) ORDER BY s.id FOR NO KEY UPDATE;
        locked := family;
    END LOOP;
    RETURN (
        SELECT d.id FROM unnest(family) d(id)
        LEFT JOIN LATERAL (SELECT s.state, s.started, s AS whole FROM meshwork.job_states s WHERE s.id = d.id OFFSET 0) s ON true
        WHERE s.state = {CLAIMED} AND s.started IS NOT NULL OR meshwork.owes(d.id, s.whole) ORDER BY d.id LIMIT 1
    );
END $$;

-- Discards a step of a locked flow and all later ones, after `lock_discarded`. Returns the jobs to settle.
CREATE OR REPLACE FUNCTION meshwork.rewind(flow uuid, first_step text, is_revived boolean, OUT followed uuid[]) LANGUAGE plpgsql AS $$
DECLARE
    first_seq bigint := (SELECT w.seq FROM meshwork.steps w WHERE w.job = flow AND w.name = first_step);
    sources text[] := meshwork.sources_from(flow, first_step);
BEGIN
    PERFORM meshwork.note_readers(flow);
    WITH gone AS (DELETE FROM meshwork.steps w WHERE w.job = flow AND w.seq >= first_seq RETURNING w.seq, w.result),
    received AS MATERIALIZED (SELECT jsonb_object_agg(g.seq, meshwork.received_payload(g.result)) AS payloads FROM gone g)
    UPDATE meshwork.mail m SET is_read = false, read_by = NULL, payload = coalesce(m.payload, (SELECT payloads FROM received) ->> m.read_by::text)
    WHERE m.job = flow AND (SELECT payloads FROM received) ? m.read_by::text;
    UPDATE meshwork.steps w SET is_quiet = NULL WHERE w.job = flow AND w.is_quiet;

    followed := (meshwork.stop_stragglers(flow, ARRAY(
        SELECT m.child FROM meshwork.mail m WHERE m.job = flow AND m.source = ANY (sources) AND m.is_attached
    ), true)).followed;
    DELETE FROM meshwork.mail m WHERE m.job = flow AND m.source = ANY (sources) AND NOT m.is_attached;
    UPDATE meshwork.mail m SET source = {DISCARDED_SOURCE}, payload = NULL, ready_ms = 0 WHERE m.job = flow AND m.source = ANY (sources);

    UPDATE ONLY meshwork.job_states s SET run = coalesce(s.run, 1) + 1 WHERE s.id = flow;
    PERFORM meshwork.reschedule(flow, 1) WHERE NOT is_revived;
    followed := followed || flow;
END $$;
