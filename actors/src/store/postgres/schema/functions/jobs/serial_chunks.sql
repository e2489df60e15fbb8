-- Turns, in which one attempt handles several jobs of a serial key. `protocol/src/store/jobs/serial_chunks.rs` has the rules.

-- Returns the state of a key and its followers, each as the hexadecimal form of `whole`.
CREATE OR REPLACE FUNCTION meshwork.read_turn(me meshwork.caller, it record) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
    RETURN json_build_array((
        SELECT json_build_object('version', a.version, 'record', CASE WHEN a.version <> it.known THEN a.record END)
        FROM meshwork.states a WHERE a.tenant = it.tenant AND a.key = it.key
    ), CASE WHEN it.max > 0 AND EXISTS (
        SELECT FROM ONLY meshwork.job_states s WHERE s.tenant = it.tenant AND s.serial_key = it.key AND s.state IN ({UNFINISHED})
            AND s.due_by & {BEHIND} = {BEHIND}
    ) THEN ARRAY(SELECT encode(unnest(f.jobs), 'hex') FROM meshwork.followers(me, it.tenant, it.key, it.max, NULL, NULL) f) ELSE '{}' END);
END $$;

-- Returns the followers that are ahead of the position `timer`, as [due_ms, seq], and whether no others were seen.
-- The jobs in `earlier` count as ahead of it.
CREATE OR REPLACE FUNCTION meshwork.followers(
    me meshwork.caller, of_tenant text, of_key text, most integer, timer bigint[], earlier uuid[], OUT jobs bytea[], OUT are_all boolean
) LANGUAGE plpgsql STABLE AS $$
DECLARE
    next record;
    bytes bigint := 0;
BEGIN
    jobs := '{}';
    are_all := true;
    FOR next IN
        SELECT s.limit_key, s.limit_costs, s.queue, s.handler, j.* FROM ONLY meshwork.job_states s CROSS JOIN LATERAL (
            SELECT meshwork.whole(s, j, me.steady_ms), octet_length(j.arguments) AS bytes, s.handler <> 0 AND s.due_by < {BLOCKED}
                AND s.due_ms <= CASE s.due_by & {CLOCK_BIT} WHEN {WALL_CLOCK} THEN me.unix_ms ELSE me.steady_ms END
                AND (timer IS NULL OR ARRAY[meshwork.steady_due(s.due_by, s.due_ms, me.unix_ms, me.steady_ms), s.seq] < timer
                    OR array_position(earlier, s.id) IS NOT NULL) AS is_due
            FROM meshwork.jobs j WHERE j.id = s.id OFFSET 0
        ) j
        WHERE s.tenant = of_tenant AND s.serial_key = of_key AND s.state IN ({UNFINISHED}) AND s.due_by & {BEHIND} = {BEHIND}
            AND NOT EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = of_tenant AND h.serial_key = of_key)
        ORDER BY s.due_by & {BEHIND}, s.seq LIMIT most::bigint + 1
    LOOP
        are_all := false;
        bytes := bytes + next.bytes;
        EXIT WHEN NOT next.is_due OR bytes > {CHUNK_BYTES_MAX} OR cardinality(jobs) = most;
        IF me.limit_scopes > 0 THEN
            EXIT WHEN EXISTS (
                SELECT FROM meshwork.names_of(me.limit_scopes, next.limit_key, next.limit_costs, of_tenant, next.queue, next.handler) v,
                    meshwork.gate_of(v.scope, v.name)
            );
        END IF;
        jobs := array_append(jobs, next.whole);
        are_all := true;
    END LOOP;
END $$;

-- Replaces the state of a key if it has the version `known`.
CREATE OR REPLACE FUNCTION meshwork.swap_state(it record) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF it.version = it.known THEN
        RETURN it.known = coalesce((SELECT a.version FROM meshwork.states a WHERE a.tenant = it.tenant AND a.key = it.key), 0);
    ELSIF it.known = 0 THEN
        INSERT INTO meshwork.states (tenant, key, version, record) VALUES (it.tenant, it.key, it.version, it.record) ON CONFLICT DO NOTHING;
    ELSIF it.version = 0 THEN
        DELETE FROM meshwork.states a WHERE a.tenant = it.tenant AND a.key = it.key AND a.version = it.known;
    ELSE
        UPDATE meshwork.states a SET version = it.version, record = it.record WHERE a.tenant = it.tenant AND a.key = it.key AND a.version = it.known;
    END IF;
    RETURN FOUND;
END $$;

-- Returns the JSON form of `Committed`, and the jobs to settle. `finished` and `results` begin with the leader.
CREATE OR REPLACE FUNCTION meshwork.commit_turn(me meshwork.caller, it record, OUT saved json, OUT followed uuid[])
LANGUAGE plpgsql AS $$
DECLARE
    leader record;
    skipped uuid[] := '{}';
BEGIN
    SELECT s.state, s.owner, s.started_ms INTO leader FROM ONLY meshwork.job_states s
    WHERE s.id = it.finished[1] AND {RUNS_WITH(it.token)} FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        -- The call may be a repeat. Only a new statement sees a row that moved while the last one waited for it.
        SELECT s.state, s.owner, s.started_ms INTO leader FROM meshwork.successes s WHERE s.id = it.finished[1] AND s.token = it.token;
    END IF;
    IF NOT FOUND AND it.token IS NOT NULL THEN
        saved := '"not_owner"';
        RETURN;
    ELSIF cardinality(it.finished) > 1 THEN
        skipped := ARRAY(
            SELECT u.id FROM unnest(it.finished[2:]) u(id) WHERE CASE leader.state WHEN {SUCCEEDED} THEN {SUCCEEDED} ELSE {SCHEDULED} END
                IS DISTINCT FROM (SELECT s.state FROM meshwork.job_states s WHERE s.id = u.id FOR NO KEY UPDATE)
        );
    END IF;
    saved := json_build_object('done', json_build_object('skipped', skipped));
    IF leader.state = {SUCCEEDED} THEN
        RETURN;
    ELSIF (CASE WHEN it.key IS NULL THEN false WHEN skipped = '{}' THEN NOT meshwork.swap_state(it) ELSE true END) THEN
        saved := '"conflict"';
        RETURN;
    END IF;
    WITH succeeded AS (
        DELETE FROM ONLY meshwork.job_states s USING unnest(it.finished, it.results) u(id, result)
        WHERE s.id = ANY (ARRAY[u.id]) AND u.id <> ALL (skipped)
        RETURNING {SUCCESS(u.result, me.unix_ms, leader.started_ms, s.ran_ms, leader.owner, s.attempts + (s.attempts = 0)::integer)}
    ),
    stored AS ({STORE_SUCCESSES})
    SELECT array_agg(id) INTO followed FROM succeeded WHERE awaited OR id = it.finished[1];
END $$;
