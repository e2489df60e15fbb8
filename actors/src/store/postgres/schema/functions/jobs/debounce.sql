-- The SQL for debouncing.
--
-- An insert only adds a hidden job and notes its *arrival*, so an application's transaction locks no
-- existing row. The rules are applied when the job is settled: by the same exchange, or for a job
-- from SQL by the next claim or lease renewal. A debounced job is marked as `awaited`, so every
-- statement that finishes it or ends its run has it settled too.
--
-- Nothing here waits for a lock. If a key or a row is locked, the job is left unsettled.

-- The last arguments are those of the transaction that commits last, not of the one that enqueues last.
CREATE OR REPLACE FUNCTION meshwork.take_turn() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_tidscan = on SET jit = off AS $$
BEGIN
    -- Reading an index would make serializable transactions conflict.
    UPDATE meshwork.debounced SET turn = DEFAULT WHERE ctid = NEW.ctid;
    RETURN NULL;
END $$;

DROP TRIGGER IF EXISTS take_turn ON meshwork.debounced;
CREATE CONSTRAINT TRIGGER take_turn AFTER INSERT ON meshwork.debounced DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.source = 'sql' AND NOT meshwork.is_loading('debounced')) EXECUTE FUNCTION meshwork.take_turn();

-- Validates the debounce options of `enqueue`. `conflict` names another option that excludes them.
CREATE OR REPLACE FUNCTION meshwork.check_debounce(key text, quiet interval, longest interval, conflict text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    problem text := CASE
        WHEN key IS NULL THEN 'debounce_for and debounce_max need a debounce key; set debounce_key as well'
        WHEN quiet IS NULL THEN 'a debounce key needs a quiet period; set debounce_for, for example to ''2 s'''
        WHEN octet_length(key) NOT BETWEEN 1 AND {KEY_BYTES_MAX} OR meshwork.has_control(key) THEN format(
            'the debounce key %L (%s bytes) is not valid; use 1 to {KEY_BYTES_MAX} bytes without control characters',
            left(key, 40), octet_length(key)
        )
        WHEN extract(epoch FROM quiet) NOT BETWEEN 0.001 AND 31536000 THEN
            format('the quiet period (debounce_for) is %s; use 1 ms to 365 days', quiet)
        WHEN extract(epoch FROM longest) NOT BETWEEN extract(epoch FROM quiet) AND 31536000 THEN
            format('debounce_max is %s; use at least the quiet period (%s) and at most 365 days', longest, quiet)
        WHEN conflict IS NOT NULL THEN format('debounce_key cannot be combined with %s; remove one of them', conflict)
    END;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = problem;
    END IF;
END $$;

-- Hides those of the jobs that have a debounce key, and notes their arrival in the given order. This transaction has
-- inserted or replayed them; `source` is 'node' or 'replay'. Returns the jobs to settle, including `ids`.
-- A replayed job that was replaced does not arrive itself, but comes with the last leader of its key.
CREATE OR REPLACE FUNCTION meshwork.debounce(ids uuid[], source text) RETURNS uuid[] LANGUAGE plpgsql
{INDEX_PLANS} AS $$
DECLARE
    others uuid[];
BEGIN
    IF source = 'replay' THEN
        -- Every manual retry and every rewind calls this function, so none can requeue a compensated job.
        IF EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = ANY (ids) AND (s.undone OR meshwork.has_compensations(s.id, false))) THEN
            RAISE invalid_parameter_value USING MESSAGE = 'a job has been compensated and cannot be retried; enqueue a new job instead';
        END IF;
        DELETE FROM meshwork.debounced d WHERE d.job = ANY (ids);
        others := meshwork.reopen_entries(ids);
    END IF;
    WITH hidden AS (
        UPDATE ONLY meshwork.job_states s SET {HIDE}, awaited = true
        FROM unnest(ids) WITH ORDINALITY u(id, nth)
        CROSS JOIN LATERAL (
            SELECT j.handler, j.debounce_key, j.debounce_max_ms - j.delay_ms AS slack_ms FROM meshwork.jobs j
            WHERE j.id = u.id AND j.debounce_key IS NOT NULL OFFSET 0
        ) j
        WHERE s.id = ANY (ARRAY[u.id])
        RETURNING s.id, u.nth, s.replaced_by, s.tenant || ' ' || j.handler || ' ' || j.debounce_key AS key,
            CASE WHEN debounce.source <> 'replay' THEN s.due_ms + j.slack_ms END AS deadline_ms
    ),
    arrived AS (
        INSERT INTO meshwork.debounced (job, key, deadline_ms, source)
        SELECT h.id, h.key, h.deadline_ms, debounce.source FROM hidden h WHERE h.replaced_by IS NULL ORDER BY h.nth
        RETURNING key, turn
    )
    INSERT INTO meshwork.debounced (job, key, source, role, turn)
    SELECT h.id, h.key, debounce.source, {REPLACED}, (SELECT max(a.turn) FROM arrived a WHERE a.key = h.key)
    FROM hidden h WHERE h.replaced_by IS NOT NULL;
    RETURN ids || others;
END $$;

-- Makes `job` a replaced member of the burst that `leader` leads. Both rows are locked.
CREATE OR REPLACE FUNCTION meshwork.replace_job(job uuid, leader uuid, burst bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE ONLY meshwork.job_states s SET {HIDE}, owner = NULL, error = NULL, replaced_by = leader
        WHERE s.id = replace_job.job;
    UPDATE meshwork.debounced d SET role = {REPLACED}, turn = burst WHERE d.job = replace_job.job;
END $$;

-- Adds the jobs that came with a replayed `arrival` to the burst that `leader` leads.
CREATE OR REPLACE FUNCTION meshwork.join_burst(arrival meshwork.debounced, leader meshwork.debounced) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    WITH joined AS (
        UPDATE meshwork.debounced d SET turn = leader.turn
        WHERE d.key = arrival.key AND d.role + 0 = {REPLACED} AND d.turn = arrival.turn RETURNING d.job
    )
    UPDATE ONLY meshwork.job_states SET replaced_by = leader.job WHERE id = ANY (ARRAY(
        SELECT s.id FROM ONLY meshwork.job_states s
        WHERE s.id = ANY (ARRAY(SELECT job FROM joined)) AND s.state + 0 = {SCHEDULED} AND s.replaced_by <> leader.job
        FOR NO KEY UPDATE SKIP LOCKED
    ));
END $$;

-- Makes `newer` replace `older` as the leader of its burst, and returns the new leader.
CREATE OR REPLACE FUNCTION meshwork.succeed_leader(older meshwork.debounced, INOUT newer meshwork.debounced) LANGUAGE plpgsql AS $$
BEGIN
    -- A job that has run has met its deadline.
    newer.deadline_ms := least(newer.deadline_ms, (
        SELECT older.deadline_ms FROM meshwork.job_states s WHERE s.id = older.job AND s.attempts = 0 AND s.error IS NULL
    ));
    newer.turn := older.turn;
    PERFORM meshwork.replace_job(older.job, newer.job, older.turn);
    UPDATE meshwork.debounced d SET role = {LEADER}, turn = newer.turn, deadline_ms = newer.deadline_ms WHERE d.job = newer.job;
    UPDATE ONLY meshwork.job_states s SET due_ms = newer.deadline_ms WHERE s.id = newer.job AND s.due_ms > newer.deadline_ms;
END $$;

-- Makes the front leader replace the older dead and cancelled leaders of its key. They keep their outcome.
CREATE OR REPLACE FUNCTION meshwork.replace_dead(front meshwork.debounced) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    dead uuid[] := ARRAY(SELECT d.job FROM meshwork.debounced d WHERE d.key = front.key AND d.role + 0 = {DEAD_LEADER});
BEGIN
    IF dead = '{}' THEN
        RETURN;
    END IF;
    dead := ARRAY(
        SELECT s.id FROM ONLY meshwork.job_states s WHERE s.id = ANY (dead) AND s.state + 0 IN ({DEAD}, {CANCELLED})
            AND (front.source <> 'replay' OR s.seq + 0 < (SELECT f.seq FROM meshwork.job_states f WHERE f.id = front.job))
        FOR NO KEY UPDATE SKIP LOCKED
    );
    UPDATE ONLY meshwork.job_states s SET replaced_by = front.job WHERE s.id = ANY (dead);
    DELETE FROM meshwork.debounced d WHERE d.job = ANY (dead);
END $$;

-- Gives the outcome of a finished leader to up to `most` of the jobs that it has replaced. `followed` has those that
-- other jobs wait for. The leader is forgotten with the last of them, unless it can be retried.
CREATE OR REPLACE FUNCTION meshwork.share_outcome(
    leader meshwork.debounced, outcome meshwork.job_states, most integer,
    OUT shared integer, OUT followed uuid[], OUT is_done boolean
) LANGUAGE plpgsql AS $$
BEGIN
    WITH members AS MATERIALIZED (
        SELECT d.job FROM meshwork.debounced d
        WHERE d.key = leader.key AND d.role + 0 = {REPLACED} AND d.turn = leader.turn LIMIT most
    ),
    free AS MATERIALIZED (
        SELECT s.id FROM meshwork.job_states s WHERE s.id = ANY (ARRAY(SELECT job FROM members))
        FOR NO KEY UPDATE SKIP LOCKED
    ),
    forgotten AS (DELETE FROM meshwork.debounced d WHERE d.job = ANY (ARRAY(SELECT id FROM free))),
    finished AS (
        UPDATE ONLY meshwork.job_states s SET
            state = outcome.state, cause = outcome.cause, result = outcome.result, error = outcome.error,
            attempts = CASE WHEN outcome.state = {DEAD} THEN outcome.attempts ELSE s.attempts END,
            replaced_by = leader.job, finished_ms = outcome.finished_ms
        WHERE s.id = ANY (ARRAY(SELECT id FROM free)) AND s.state + 0 = {SCHEDULED}
        RETURNING s.id
    )
    SELECT (SELECT count(*) FROM members), (SELECT count(*) FROM free) = (SELECT count(*) FROM members), ARRAY(
        SELECT id FROM finished
    ) INTO shared, is_done, followed;
    PERFORM meshwork.move_successes(followed) WHERE outcome.state = {SUCCEEDED};
    -- A statement of its own sees the dependants that were noted before the rows were locked.
    followed := ARRAY(
        SELECT u.id FROM unnest(followed) u(id) WHERE EXISTS (SELECT FROM meshwork.prerequisites p WHERE p.other = u.id OFFSET 0)
    );
    is_done := is_done AND shared < most;
    IF is_done AND outcome.state IN ({DEAD}, {CANCELLED}) THEN
        UPDATE meshwork.debounced d SET role = {DEAD_LEADER} WHERE d.job = leader.job;
    ELSIF is_done THEN
        DELETE FROM meshwork.debounced d WHERE d.job = leader.job;
    END IF;
END $$;

-- Applies the rules to one key, whose lock the caller holds. `changed` has jobs of the key that may have finished.
-- `room` is the number of arrivals that the transaction may still process. `followed` has the replaced jobs that have
-- finished, and that other jobs wait for.
CREATE OR REPLACE FUNCTION meshwork.settle_key(
    of_key text, changed uuid[], INOUT room integer, OUT followed uuid[], OUT is_done boolean
) LANGUAGE plpgsql AS $$
DECLARE
    steady_ms bigint := meshwork.steady_ms(meshwork.unix_ms());
    it meshwork.debounced;
    front meshwork.debounced;
    newest meshwork.debounced;
    own meshwork.job_states;
    other meshwork.job_states;
    front_state smallint;
    was_behind boolean;
    weight integer;
    step record;
BEGIN
    is_done := true;
    DELETE FROM meshwork.debounced d WHERE d.job = ANY (changed) AND d.role = {REPLACED}
        AND EXISTS (SELECT FROM ONLY meshwork.job_states s WHERE s.id = d.job AND s.state + 0 = {CANCELLED} OFFSET 0);

    FOR it IN SELECT * FROM meshwork.debounced d WHERE d.key = of_key AND d.role + 0 = {LEADER} ORDER BY d.turn LOOP
        SELECT * INTO own FROM meshwork.job_states s WHERE s.id = it.job FOR NO KEY UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            is_done := false;
            RETURN;
        ELSIF own.state IN ({FINISHED}) THEN
            -- A replaced job costs about an eighth of an arrival, and as much again for each KiB of the result.
            weight := 1 + coalesce(octet_length(own.result), 0) / 1024;
            step := meshwork.share_outcome(it, own, greatest(8 * greatest(room, 1) / weight, 1));
            room := room - step.shared * weight / 8;
            followed := followed || step.followed;
            is_done := is_done AND step.is_done;
        ELSIF front.job IS NULL THEN
            front := it;
            newest := it;
            front_state := own.state;
            was_behind := own.due_by & {BEHIND} = {BEHIND};
        ELSIF front_state IN ({SCHEDULED}, {FAILED}) THEN
            UPDATE meshwork.debounced d SET turn = front.turn WHERE d.key = of_key AND d.role + 0 = {REPLACED} AND d.turn = it.turn;
            front := meshwork.succeed_leader(front, it);
            newest := front;
            was_behind := true;
        ELSE
            newest := it;
        END IF;
    END LOOP;
    IF front.job IS NOT NULL THEN
        PERFORM meshwork.replace_dead(front);
    END IF;

    FOR it IN
        SELECT * FROM meshwork.debounced d WHERE d.key = of_key AND d.role + 0 = {ARRIVED} ORDER BY d.turn LIMIT greatest(room, 0) + 1
    LOOP
        SELECT * INTO own FROM meshwork.job_states s WHERE s.id = it.job FOR NO KEY UPDATE SKIP LOCKED;
        IF NOT FOUND OR room <= 0 THEN
            -- A new leader stays hidden, because it does not have the last arguments.
            is_done := false;
            RETURN;
        END IF;
        room := room - 1;
        SELECT * INTO other FROM meshwork.job_states s WHERE s.id = newest.job
            AND (s.state + 0 <> {CLAIMED} OR s.started IS NULL AND (newest.deadline_ms <= steady_ms) IS NOT TRUE);
        IF own.state <> {SCHEDULED} THEN
            -- It was cancelled before it arrived. As a finished leader, it takes along the jobs that came with it.
            UPDATE meshwork.debounced d SET role = {LEADER} WHERE d.job = it.job;
            is_done := false;
            CONTINUE;
        ELSIF other.id IS NULL THEN
            UPDATE meshwork.debounced d SET role = {LEADER}, turn = DEFAULT WHERE d.job = it.job RETURNING * INTO newest;
        ELSIF it.source = 'replay' AND own.seq < other.seq THEN
            -- A replay must not override newer arguments.
            PERFORM meshwork.replace_job(it.job, newest.job, newest.turn);
        ELSE
            newest := meshwork.succeed_leader(newest, it);
        END IF;
        IF it.source = 'replay' THEN
            PERFORM meshwork.join_burst(it, newest);
        END IF;
        IF front.job IS NULL OR front.turn = newest.turn THEN
            front := newest;
            PERFORM meshwork.replace_dead(front);
        END IF;
    END LOOP;

    UPDATE ONLY meshwork.job_states s SET due_by = {MONOTONIC_CLOCK} WHERE s.id = front.job AND s.due_by = {HIDDEN} RETURNING * INTO own;
    IF FOUND AND was_behind THEN
        PERFORM pg_notify('meshwork', format('%s %s 0', n.id, own.priority)) FROM meshwork.nodes n WHERE n.seq = own.affinity;
    END IF;
END $$;

-- Settles the debounce keys of the jobs with up to `most` arrivals, and returns the remaining room.
CREATE OR REPLACE FUNCTION meshwork.settle_bursts(jobs uuid[], most integer, OUT room integer, OUT followed uuid[])
LANGUAGE plpgsql AS $$
DECLARE
    is_urgent boolean := false;
    it record;
    step record;
BEGIN
    room := most;
    FOR it IN
        SELECT d.key, array_agg(d.job) AS changed
        FROM (SELECT d.key, d.job FROM meshwork.debounced d WHERE d.job = ANY (jobs[:most]) OFFSET 0) d GROUP BY d.key
    LOOP
        IF room > 0 AND pg_try_advisory_xact_lock(meshwork.lock_class('meshwork.debounced'), hashtext(it.key) & 1023) THEN
            step := meshwork.settle_key(it.key, it.changed, room);
            room := step.room;
            followed := followed || step.followed;
            CONTINUE WHEN step.is_done;
            -- Only the leaders and the arrivals can have work left.
            it.changed := ARRAY(
                SELECT d.job FROM meshwork.debounced d WHERE d.job = ANY (it.changed) AND d.role = {ARRIVED}
                UNION ALL SELECT d.job FROM meshwork.debounced d WHERE d.key = it.key AND d.role + 0 = {LEADER}
            );
        END IF;
        -- What is left of the room may be too little for one copy of a large result.
        is_urgent := room <= most / 4;
        PERFORM meshwork.leave_unsettled(it.changed);
    END LOOP;
    IF is_urgent THEN
        PERFORM pg_notify('meshwork', '{JOBS_DUE}');
    END IF;
END $$;

-- Takes one step towards knowing which burst each of the jobs belongs to, and which of them lead one. An operator's
-- action needs that, because it treats a leader differently. Returns whether the step got further, or null if none
-- was needed.
CREATE OR REPLACE FUNCTION meshwork.catch_up(jobs uuid[]) RETURNS boolean LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    step record;
BEGIN
    jobs := ARRAY(
        SELECT d.job FROM meshwork.debounced d
        CROSS JOIN LATERAL (SELECT s.state, s.started FROM meshwork.job_states s WHERE s.id = d.job OFFSET 0) s
        WHERE d.job = ANY (jobs) AND (d.role = {ARRIVED} OR d.role = {LEADER} AND (s.state IN ({FINISHED})
            OR s.started IS NULL AND EXISTS (SELECT FROM meshwork.debounced a WHERE a.key = d.key AND a.role + 0 = {ARRIVED} OFFSET 0)))
    );
    IF jobs = '{}' THEN
        RETURN NULL;
    END IF;
    step := meshwork.settle_bursts(jobs, {SETTLE_MAX});
    PERFORM meshwork.settle_waits(jobs || step.followed, {SETTLE_MAX}, NULL);
    RETURN step.room < {SETTLE_MAX};
END $$;

-- Returns `jobs`, followed by the replaced jobs that have or will get the outcome of one of them.
CREATE OR REPLACE FUNCTION meshwork.with_bursts(jobs uuid[]) RETURNS uuid[] LANGUAGE plpgsql STABLE
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
BEGIN
    RETURN jobs || ARRAY(
        WITH ends AS MATERIALIZED (
            SELECT s.id, s.state, s.finished_ms FROM meshwork.job_states s
            WHERE s.id = ANY (ARRAY(SELECT j.id FROM meshwork.jobs j WHERE j.id = ANY (jobs) AND j.debounce_key IS NOT NULL))
        )
        -- Many of the jobs may be of one burst, which must be read only once.
        SELECT s.id FROM (SELECT DISTINCT state, finished_ms FROM ends) e CROSS JOIN LATERAL (
            SELECT s.id, s.replaced_by FROM meshwork.job_states s
            WHERE s.state = e.state AND s.finished_ms = e.finished_ms AND s.replaced_by IS NOT NULL OFFSET 0
        ) s WHERE ((s.replaced_by, e.state, e.finished_ms) IN (SELECT * FROM ends WHERE finished_ms IS NOT NULL)) IS TRUE
        UNION ALL SELECT r.job FROM meshwork.debounced l CROSS JOIN LATERAL (
            SELECT r.job FROM meshwork.debounced r WHERE r.key = l.key AND r.role + 0 = {REPLACED} AND r.turn = l.turn OFFSET 0
        ) r WHERE l.job = ANY (jobs) AND l.role = {LEADER}
    );
END $$;
