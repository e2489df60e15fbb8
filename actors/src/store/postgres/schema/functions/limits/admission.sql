-- Applies mesh-wide limits to a claim, and to an insert that claims its jobs.
--
-- A claim chooses jobs as usual, but skips the ranges whose tenant, queue or handler seems to have
-- no room. It then locks the gates of the chosen jobs, and keeps those that fit.

-- Returns the names that all jobs of a lane have in common: the handler, and the queue unless the lane is shared.
CREATE OR REPLACE FUNCTION meshwork.lane_labels(lane integer) RETURNS TABLE (scope integer, name text, label text)
LANGUAGE sql STABLE AS $$
    SELECT v.scope, v.name, v.scope::text || ' ' || v.name
    FROM meshwork.handlers h, LATERAL (VALUES (2, h.queue), (3, h.name)) v(scope, name) WHERE h.seq = lane AND v.name <> ''
$$;

-- Like `find_ranges`, but only ranges whose tenant, queue and handler have room, with that room in `caps`.
CREATE OR REPLACE FUNCTION meshwork.find_open_ranges(
    me meshwork.caller, search meshwork.search, nths integer[], level smallint, resumed jsonb, most integer,
    INOUT gating meshwork.gating, OUT ranges meshwork.range[], OUT floors jsonb, OUT caps integer[]
) LANGUAGE plpgsql AS $$
DECLARE
    wanted integer := most;
    found_now record;
    first_floors jsonb := search.floors;
    first_skipped jsonb := search.skipped;
BEGIN
    IF gating.moved >= 3072 OR gating.rejections >= {REJECTIONS_MAX} THEN
        gating.retry_ms := me.steady_ms;
        nths := '{}';
    END IF;
    IF me.limit_scopes & {KEYLESS_LIMITS} = 0 THEN
        SELECT f.ranges, f.floors INTO ranges, floors FROM meshwork.find_ranges(me, search, nths, level, resumed, most) f;
        RETURN;
    END IF;
    IF me.limit_scopes & {LANE_LIMITS} > 0 THEN
        gating := meshwork.estimate_gates(me, gating, ARRAY(
            SELECT g FROM unnest(nths) nth, meshwork.lane_labels(search.lanes[nth]) v, meshwork.gate_in(me.limit_scopes, v.scope, v.name) g
            WHERE NOT gating.rooms ? g.label
        ));
        nths := ARRAY(SELECT nth FROM unnest(nths) nth WHERE NOT EXISTS (
            SELECT FROM meshwork.lane_labels(search.lanes[nth]) v WHERE gating.rooms -> v.label = '0' OFFSET 0
        ));
    END IF;
    ranges := '{}';
    floors := search.floors;
    IF nths = '{}' THEN
        RETURN;
    END IF;
    LOOP
        found_now := meshwork.find_ranges(me, search, nths, level, resumed, wanted);
        search.floors := found_now.floors;
        ranges := found_now.ranges;
        EXIT WHEN me.limit_scopes & {TENANT_LIMITS} = 0;
        gating := meshwork.estimate_gates(me, gating, ARRAY(
            SELECT g FROM (SELECT DISTINCT tenant FROM unnest(ranges)) r, meshwork.gate_in(me.limit_scopes, 1, r.tenant) g
            WHERE NOT gating.rooms ? g.label
        ));
        EXIT WHEN NOT EXISTS (SELECT FROM unnest(ranges) r WHERE gating.rooms -> ('1 ' || r.tenant) = '0');
        -- Other tenants with claimed jobs are likely to be next. Knowing them now saves further searches.
        gating := meshwork.estimate_gates(me, gating, ARRAY(
            SELECT g FROM jsonb_object_keys(gating.held) k, meshwork.gate_in(me.limit_scopes, 1, substr(k, 3)) g
            WHERE k LIKE '1 %' AND NOT gating.rooms ? k
        ));
        search.skipped := (
            SELECT jsonb_object_agg(s.name, true) FROM (
                SELECT jsonb_array_elements_text(first_skipped)
                UNION ALL SELECT substr(r.key, 3) FROM jsonb_each(gating.rooms) r WHERE r.key LIKE '1 %' AND r.value = '0'
            ) s(name)
        );
        search.floors := first_floors;
        wanted := 8 * wanted;
    END LOOP;
    floors := search.floors;
    SELECT coalesce(array_agg(r.range), '{}'), array_agg(r.cap) INTO ranges, caps FROM (
        SELECT r AS range, row_number() OVER (PARTITION BY r.lane ORDER BY r.tenant) AS nth, least(
            (gating.rooms ->> ('1 ' || r.tenant))::integer,
            (SELECT min((gating.rooms ->> v.label)::integer) FROM meshwork.lane_labels(r.lane) v WHERE me.limit_scopes & {LANE_LIMITS} > 0)
        ) AS cap FROM unnest(ranges) r
    ) r WHERE r.nth <= most;
END $$;

-- Returns the labels of the locked gates that have no room left, or only saved room. A key also needs jobs that wait for it.
CREATE OR REPLACE FUNCTION meshwork.scarce_gates(gating meshwork.gating) RETURNS text[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(
        SELECT r.key FROM jsonb_each(gating.rooms) r WHERE CASE WHEN gating.locked ? r.key AND (
            r.value = '0' OR gating.savings <> '{}' AND r.key LIKE '0 %'
                AND r.value::bigint <= meshwork.saved_permits(gating.savings, substr(r.key, 3))
        ) THEN
            r.key NOT LIKE '0 %' OR r.key = ANY (gating.contested) OR gating.floors IS NOT NULL AND EXISTS (
                SELECT FROM unnest(gating.lanes) lane WHERE gating.floors ? meshwork.backlog_name(ROW(substr(r.key, 3), lane)::meshwork.backlog)
            ) OR EXISTS (
                SELECT FROM ONLY meshwork.job_states s
                WHERE s.limit_key = substr(r.key, 3) AND s.due_by + 0 = {PARKED} AND s.state + 0 IN ({SCHEDULED}, {FAILED}) OFFSET 0
            )
        END
    );
END $$;

-- Finds all queues without room at once. A claim that met them one by one in a shared lane would run out of selections.
CREATE OR REPLACE FUNCTION meshwork.close_queues(me meshwork.caller, INOUT gating meshwork.gating) LANGUAGE plpgsql AS $$
BEGIN
    gating := meshwork.estimate_gates(me, gating, ARRAY(
        SELECT g FROM (
            SELECT b.name FROM meshwork.limit_buckets b WHERE b.scope = 2
            UNION SELECT substr(k, 3) FROM jsonb_object_keys(gating.held) k WHERE k LIKE '2 %'
        ) q, meshwork.gate_in(me.limit_scopes, 2, q.name) g WHERE NOT gating.rooms ? g.label
    ));
    gating.closed_queues := ARRAY(SELECT substr(r.key, 3) FROM jsonb_each(gating.rooms) r WHERE r.key LIKE '2 %' AND r.value = '0');
END $$;

-- The outcome of `admit_in_order`. `rooms` and `tokens` have an entry per gate. `rejected` maps the ids of the jobs that a
-- limit key has kept out to that key.
CREATE TYPE meshwork.admission AS (
    kept meshwork.candidate[], rejected jsonb, rooms integer[], tokens bigint[], savings meshwork.saving[], drawn meshwork.backlog[],
    contested text[], rivals text[]
);

-- Returns the position of the limit key at which a job has to wait, or null. Of several, it is the one that is likely to open
-- last. `nths` are the positions of the job's gates, `needs` the tokens that it needs at each, and `saved` the permits that it cannot use.
CREATE OR REPLACE FUNCTION meshwork.refusing_key(
    gates meshwork.gate[], rooms integer[], tokens bigint[], nths integer[], needs bigint[], saved integer[]
) RETURNS integer LANGUAGE sql IMMUTABLE AS $$
    SELECT n.nth FROM unnest(nths, needs, saved) n(nth, need, permits)
    WHERE (gates[n.nth]).scope = 0 AND (rooms[n.nth] <= n.permits OR tokens[n.nth] < n.need)
    ORDER BY ((gates[n.nth]).concurrency = 0) IS TRUE DESC, rooms[n.nth] <= n.permits AND (tokens[n.nth] = rooms[n.nth]) IS NOT TRUE DESC,
        (n.need - tokens[n.nth]) * (gates[n.nth]).interval_us DESC
    LIMIT 1
$$;

-- Goes through the jobs `chosen`, and keeps each whose gates all have room that no earlier rival or saving needs.
CREATE OR REPLACE FUNCTION meshwork.admit_in_order(
    me meshwork.caller, chosen meshwork.candidate[], gates meshwork.gate[], labels text[], rooms integer[], tokens bigint[],
    savings meshwork.saving[], rivals meshwork.rival[], OUT result meshwork.admission
) LANGUAGE plpgsql AS $$
DECLARE
    job record;
    nth integer;
    is_admitted boolean;
    earlier text[];
    needs bigint[];
    saved integer[];
    binding meshwork.saving[];
    earlier_savings record;
    waits_at text;
    rejected text[];
BEGIN
    result.kept := '{}';
    FOR job IN
        SELECT c.ordinality::integer AS nth, s.id, s.limit_key, s.limit_costs IS NOT NULL AS has_costs, s.handler, s.tenant, s.priority,
            s.due_by = {PARKED} AS is_offered, ARRAY[-s.priority::bigint, s.due_ms, s.seq] AS place, g.*
        FROM unnest(chosen) WITH ORDINALITY c JOIN ONLY meshwork.job_states s ON s.ctid = c.place CROSS JOIN LATERAL (
            SELECT coalesce(array_agg(n.nth), '{}') AS gates, array_agg(v.cost) AS costs, min(n.nth) FILTER (WHERE v.scope = 0) AS key_gate
            FROM meshwork.names_of(me.limit_scopes, s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler) v,
                LATERAL (SELECT array_position(labels, v.scope || ' ' || v.name COLLATE "default") AS nth) n
            WHERE n.nth IS NOT NULL
        ) g ORDER BY c.ordinality
    LOOP
        is_admitted := true;
        FOR i IN 1..cardinality(job.gates) LOOP
            nth := job.gates[i];
            needs[i] := least(job.costs[i], (gates[nth]).burst);
            saved[i] := 0;
            IF savings <> '{}' AND (gates[nth]).scope = 0 THEN
                -- The savings that this claim has begun to keep do not bind a job that another key has offered. Otherwise
                -- two jobs with the same two keys could refuse each other and swap keys in every claim. The specification
                -- has no such exception.
                binding := CASE WHEN job.is_offered AND (gates[nth]).name <> job.limit_key
                    THEN ARRAY(SELECT v FROM unnest(savings) v WHERE v.kept_for IS NULL OR v.kept_for = job.id OR v.place[2] <> me.steady_ms)
                    ELSE savings END;
                SELECT * INTO earlier_savings FROM meshwork.saved_before(binding, (gates[nth]).name, job.priority, job.place[3], NULL);
                needs[i] := needs[i] + earlier_savings.tokens;
                saved[i] := earlier_savings.permits;
            END IF;
            is_admitted := is_admitted AND rooms[nth] > saved[i] AND (tokens[nth] < needs[i]) IS NOT TRUE;
        END LOOP;
        FOREACH nth IN ARRAY job.gates LOOP
            EXIT WHEN NOT is_admitted OR rivals = '{}';
            earlier := ARRAY(SELECT r.lane FROM unnest(rivals) r WHERE r.gate = nth AND r.place < job.place ORDER BY r.place LIMIT rooms[nth]);
            CONTINUE WHEN cardinality(earlier) < rooms[nth];
            is_admitted := false;
            rooms[nth] := 0;
            result.contested := result.contested || labels[nth];
            result.rivals := result.rivals || earlier;
        END LOOP;
        waits_at := NULL;
        IF is_admitted THEN
            result.kept := result.kept || chosen[job.nth];
            FOR i IN 1..cardinality(job.gates) LOOP
                nth := job.gates[i];
                tokens[nth] := int8larger(tokens[nth] - job.costs[i], 0);
                rooms[nth] := least(rooms[nth] - 1, tokens[nth]);
            END LOOP;
        ELSIF job.has_costs OR savings <> '{}' THEN
            waits_at := (gates[meshwork.refusing_key(gates, rooms, tokens, job.gates, needs, saved)]).name;
        ELSIF rooms[job.key_gate] = 0 THEN
            waits_at := job.limit_key;
        END IF;
        IF waits_at IS NOT NULL THEN
            rejected := rejected || ARRAY[job.id::text, waits_at];
        END IF;
        IF is_admitted AND job.is_offered THEN
            result.drawn := result.drawn || ROW(job.limit_key, job.handler)::meshwork.backlog;
            IF job.has_costs THEN
                -- The job may have left the backlog of another key, which rests since then.
                result.drawn := result.drawn || ARRAY(
                    SELECT ROW((gates[n]).name, job.handler)::meshwork.backlog FROM unnest(job.gates) n WHERE (gates[n]).scope = 0
                );
            END IF;
        END IF;
        IF savings <> '{}' THEN
            savings := ARRAY(SELECT v FROM unnest(savings) v WHERE CASE
                WHEN v.kept_for = job.id THEN meshwork.may_keep(me, v.key, waits_at, job.tenant)
                ELSE v.place[3] <> job.place[3] OR v.key = waits_at
            END);
        END IF;
        IF job.is_offered AND waits_at <> job.limit_key THEN
            savings := meshwork.leave_key(me, savings, job.id, waits_at);
        END IF;
    END LOOP;
    result.rejected := jsonb_object(rejected);
    result.rooms := rooms;
    result.tokens := tokens;
    result.savings := savings;
END $$;

-- Puts the jobs that hold a scarce permit first, so that they are the ones that the claim starts.
CREATE OR REPLACE FUNCTION meshwork.scarce_first(scopes integer, chosen meshwork.candidate[], scarce text[])
RETURNS meshwork.candidate[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(
        SELECT chosen[c.ordinality] FROM unnest(chosen) WITH ORDINALITY c JOIN ONLY meshwork.job_states s ON s.ctid = c.place
        ORDER BY NOT EXISTS (
            SELECT FROM meshwork.names_of(scopes, s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler) v
            WHERE v.scope || ' ' || v.name = ANY (scarce) OFFSET 0
        ), c.ordinality
    );
END $$;

-- Keeps those of the locked jobs `chosen` for which all their gates have room, and parks those whose key has none.
-- The kept jobs that hold a scarce permit come first. `has_jobs` is whether the claim has taken any before.
CREATE OR REPLACE FUNCTION meshwork.pass_gates(
    me meshwork.caller, has_jobs boolean, INOUT gating meshwork.gating, INOUT chosen meshwork.candidate[]
) LANGUAGE plpgsql AS $$
DECLARE
    gates meshwork.gate[];
    labels text[];
    demands integer[];
    rooms integer[];
    tokens bigint[];
    has_offered boolean;
    has_costs boolean;
    rivals meshwork.rival[] := '{}';
    admission meshwork.admission;
BEGIN
    SELECT array_agg(g), array_agg(g.label), array_agg(d.jobs), bool_or(d.has_offered), bool_or(d.has_costs)
    INTO gates, labels, demands, has_offered, has_costs FROM (
        SELECT v.scope, v.name, sum(s.jobs) AS jobs, bool_or(s.has_offered) AS has_offered, bool_or(s.limit_costs IS NOT NULL) AS has_costs FROM (
            SELECT s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler, count(*)::integer AS jobs, bool_or(s.due_by = {PARKED}) AS has_offered
            FROM unnest(chosen) c JOIN ONLY meshwork.job_states s ON s.ctid = c.place
            WHERE s.limit_key IS NOT NULL OR me.limit_scopes & {KEYLESS_LIMITS} > 0 GROUP BY 1, 2, 3, 4, 5
        ) s, meshwork.names_of(me.limit_scopes, s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler) v
        GROUP BY 1, 2
    ) d, meshwork.gate_in(me.limit_scopes, d.scope, d.name) g;
    IF gates IS NULL THEN
        RETURN;
    END IF;
    IF NOT gating.locked ?& labels THEN
        gating := meshwork.lock_gates(me, gating, gates);
    END IF;
    SELECT array_agg((gating.rooms ->> label)::integer), array_agg((gating.tokens ->> label)::bigint) INTO rooms, tokens FROM unnest(labels) label;
    has_costs := has_costs OR gating.savings <> '{}';
    IF gating.yielding IS NOT NULL AND {RIVALS_MAX} >= ANY (rooms) THEN
        rivals := meshwork.find_rivals(gating, gates, rooms);
    END IF;
    SELECT array_agg(u.room - u.demand), array_agg(u.free - u.demand) INTO admission.rooms, admission.tokens
    FROM unnest(rooms, tokens, demands) u(room, free, demand);
    IF 0 >= ANY (admission.rooms) OR has_offered OR has_costs OR rivals <> '{}' THEN
        admission := meshwork.admit_in_order(me, chosen, gates, labels, rooms, tokens, gating.savings, rivals);
    END IF;
    SELECT gating.rooms || jsonb_object_agg(u.label, u.room), gating.tokens || jsonb_strip_nulls(jsonb_object_agg(u.label, u.free))
    INTO gating.rooms, gating.tokens FROM unnest(labels, admission.rooms, admission.tokens) u(label, room, free);
    IF admission.kept IS NULL THEN
        RETURN;
    END IF;

    gating.savings := admission.savings;
    gating.has_costs := gating.has_costs OR has_costs;
    gating.drawn := gating.drawn || admission.drawn;
    gating.contested := gating.contested || admission.contested;
    gating.rivals := gating.rivals || admission.rivals;
    IF me.limit_scopes & {QUEUE_LIMITS} > 0 THEN
        gating.closed_queues := gating.closed_queues || ARRAY(SELECT g.name FROM unnest(gates) g WHERE g.scope = 2 AND gating.rooms -> g.label = '0');
    END IF;
    IF gating.is_contended AND admission.rejected IS NOT NULL AND (has_jobs OR admission.kept <> '{}') THEN
        -- A key may only be locked by another claim. Parking its jobs would park its new ones too, for as long as they
        -- keep coming. So the claim ends with what it has, and the next one waits for the lock.
        gating.rejections := {REJECTIONS_MAX};
    ELSIF cardinality(admission.kept) < cardinality(chosen) THEN
        IF gating.closed_queues <> '{}' AND gating.rejections > 0 THEN
            gating := meshwork.close_queues(me, gating);
        END IF;
        IF admission.rejected IS NOT NULL THEN
            gating := meshwork.park(me, gating, admission.rejected, ARRAY(SELECT c.id FROM unnest(admission.kept) c));
        END IF;
        gating.rejections := gating.rejections + 1;
    END IF;
    chosen := CASE WHEN cardinality(admission.kept) < 2 THEN admission.kept
        ELSE meshwork.scarce_first(me.limit_scopes, admission.kept, meshwork.scarce_gates(gating)) END;
END $$;

-- Ends a claim. Returns the labels of the gates that its jobs may have passed, those of the scarce ones among them, and
-- what the node has to remember: 'key_rounds', 'is_tight', 'parked', and in 'gate_ms' when to claim again. `work` is the number of
-- jobs and tenants that explain index reads, although they were not claimed.
CREATE OR REPLACE FUNCTION meshwork.end_gating(
    me meshwork.caller, gating meshwork.gating, most integer, OUT gates text[], OUT scarce text[], OUT memory jsonb,
    OUT work integer
) LANGUAGE plpgsql AS $$
BEGIN
    work := gating.moved;
    IF gating.served || gating.drawn || gating.grown <> '{}' THEN
        PERFORM meshwork.note_backlogs(me, gating);
    END IF;
    IF gating.locked <> '{}' OR gating.resumed <> '{}' THEN
        gates := ARRAY(SELECT jsonb_object_keys(gating.locked) UNION SELECT unnest(gating.resumed));
        scarce := CASE WHEN gating.rooms @? '$.* ? (@ == 0)' OR gating.savings <> '{}' THEN meshwork.scarce_gates(gating) END;
    END IF;
    IF gating.wakes <> '{}' THEN
        SELECT least(gating.retry_ms, min(w.value::bigint) FILTER (WHERE gating.rooms -> w.key = '0')),
            min((gating.rooms ->> w.key)::integer) <= most, work + count(*)
        INTO gating.retry_ms, gating.is_tight, work FROM jsonb_each_text(gating.wakes) w;
    END IF;
    memory := jsonb_build_object(
        'key_rounds', CASE WHEN pg_column_size(gating.key_rounds) > 16384 THEN '{}' ELSE gating.key_rounds END,
        'is_tight', gating.is_tight AND me.limit_scopes & {KEYLESS_LIMITS} > 0,
        'parked', gating.floors,
        'gate_ms', CASE WHEN gating.is_crowded THEN me.steady_ms ELSE gating.retry_ms END
    );
END $$;

-- Returns the gates of the caller's claims that have a stamp in `stamps`.
CREATE OR REPLACE FUNCTION meshwork.held_gates(me meshwork.caller, stamps int8range) RETURNS meshwork.gate[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(
        SELECT DISTINCT g FROM meshwork.claims_of(me.node) s, meshwork.names_of(me.limit_scopes, s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler) v,
            meshwork.gate_in(me.limit_scopes, v.scope, v.name) g
        WHERE s.stamp <@ stamps
    );
END $$;

-- Finds the gates of the new jobs that the caller wants to claim. A plain insert passes a gate if half of its room is
-- left after all new jobs (`gates::admit_insert`). This assumes that the gates are unused, and takes no lock, because
-- claims would then wait for the whole insert.
CREATE OR REPLACE FUNCTION meshwork.guess_gates(me meshwork.caller, new_jobs json, is_plain boolean, INOUT it meshwork.insertion)
LANGUAGE plpgsql AS $$
BEGIN
    SELECT array_agg(g.label) FILTER (WHERE d.is_wanted), jsonb_object_agg(g.label, true) FILTER (WHERE d.is_wanted AND NOT o.is_open),
        array_agg(g) FILTER (WHERE o.is_open), array_agg(d.jobs + c.size - c.size / 2) FILTER (WHERE o.is_open), bool_or(d.jobs > c.size)
    INTO it.gates, it.closed, it.passed, it.needs, it.is_flood FROM (
        SELECT v.scope, v.name, sum(u.jobs) AS jobs, bool_or(u.is_wanted) AS is_wanted FROM (
            SELECT u.limit_key, u.tenant, u.queue, u.handler, sum(coalesce(u.jobs, 1))::integer AS jobs, bool_or(u.claim) AS is_wanted
            FROM json_to_recordset(new_jobs) u(jobs integer, claim boolean, limit_key text, tenant text, queue text, handler text)
            GROUP BY 1, 2, 3, 4
        ) u, LATERAL (
            SELECT scope, name FROM meshwork.names_of(me.limit_scopes & ~{HANDLER_LIMITS}, u.limit_key, NULL, u.tenant, u.queue, NULL)
            UNION ALL SELECT 3, u.handler WHERE me.limit_scopes & {HANDLER_LIMITS} > 0
        ) v GROUP BY 1, 2
    ) d, meshwork.gate_in(me.limit_scopes, d.scope, d.name) g, LATERAL (SELECT least(g.concurrency, g.burst) AS size) c, LATERAL (
        SELECT d.is_wanted AND is_plain AND d.jobs <= c.size / 2 AND NOT (
            -- A serial job is not parked with the others of its limit key, but must not overtake them either.
            it.heads IS NOT NULL AND d.scope = 0 AND EXISTS (SELECT FROM meshwork.wakes_of(d.name) OFFSET 0)
        ) AS is_open OFFSET 0
    ) o;
END $$;

-- Checks that guess under the gates' locks. Closes the gates that had too little room, and queues their new jobs.
CREATE OR REPLACE FUNCTION meshwork.confirm_gates(me meshwork.caller, first_stamp bigint, count integer, INOUT it meshwork.insertion)
LANGUAGE plpgsql AS $$
DECLARE
    stamps int8range := int8range(first_stamp, first_stamp + count, '(]');
    gating meshwork.gating := meshwork.begin_gating(stamps, NULL);
    rooms jsonb;
    wrong integer[];
    nth integer;
BEGIN
    gating.tokens := NULL;
    rooms := (meshwork.lock_gates(me, gating, it.passed)).rooms;
    IF NOT EXISTS (SELECT FROM unnest(it.passed, it.needs) g WHERE (rooms -> g.label)::bigint < g.unnest) THEN
        RETURN;
    END IF;
    -- The measurement has counted the new claims, and so do the needs.
    WITH places AS MATERIALIZED (
        SELECT s.id, v.scope || ' ' || v.name COLLATE "default" AS label
        FROM meshwork.claims_of(me.node) s, meshwork.names_of(me.limit_scopes, s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler) v
        WHERE s.stamp <@ stamps AND (s.stamp - first_stamp IN (SELECT unnest(it.made))) IS TRUE
    ),
    closed AS MATERIALIZED (
        SELECT jsonb_object_agg(c.label, true) AS labels FROM (
            SELECT u.label FROM (
                SELECT g.label, (rooms -> g.label)::bigint - g.unnest FROM unnest(it.passed, it.needs) g UNION ALL SELECT label, 1 FROM places
            ) u(label, spare) GROUP BY 1 HAVING sum(u.spare) < 0
        ) c
    ),
    queued AS (
        UPDATE ONLY meshwork.job_states s SET {UNDO_CLAIM(QUEUED)}
        WHERE s.id = ANY (ARRAY(SELECT p.id FROM places p, closed c WHERE c.labels ? p.label)) RETURNING s.stamp - first_stamp AS position
    )
    SELECT coalesce(it.closed || c.labels, it.closed, c.labels), ARRAY(SELECT position FROM queued) INTO it.closed, wrong FROM closed c;
    FOREACH nth IN ARRAY wrong LOOP
        it.outcomes[nth] := 1;
    END LOOP;
END $$;
