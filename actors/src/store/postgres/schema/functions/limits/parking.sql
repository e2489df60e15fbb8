-- Sets aside the jobs of limit keys that have no room, and brings them back.
--
-- A *parked* job has 9 in `due_by`, so no claim reads it. It is scheduled, or failed if it has an
-- error to keep. Unparking makes it queued, and it is then *offered*: it keeps the 9 until it is
-- claimed, so that later claims do not unpark further jobs for the same room.
--
-- A job with several limit keys is parked at one that has refused it, which `limit_key` then names. If
-- another key refuses it once it is offered, it moves there. Its backlog then rests for a second, unless that key is narrower.
--
-- Invariant: a transaction that parks jobs adds a row for their backlog to `limit_wakes`, and one
-- that deletes such a row adds another if it sees parked jobs. Rows are never updated and need not
-- be unique, so nobody waits for them, not even for an application's open transaction.

CREATE OR REPLACE FUNCTION meshwork.has_wakes() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (SELECT FROM meshwork.wake_positions(meshwork.spans('wakes') || int8range(-1, 0)));
END $$;

-- Decides which new jobs of an exchange are inserted as parked: those of a key that has a backlog, or more new jobs
-- than its limit. The result has a flag for each position.
CREATE OR REPLACE FUNCTION meshwork.parks_new_jobs(me meshwork.caller, new_jobs json, count integer) RETURNS boolean[]
LANGUAGE plpgsql AS $$
DECLARE
    has_backlogs boolean := meshwork.has_wakes();
    flags boolean[];
BEGIN
    IF count = 1 AND NOT has_backlogs THEN
        RETURN NULL;
    END IF;
    WITH u AS MATERIALIZED (
        SELECT u.ordinality AS nth, u.handler, coalesce(u.queue, 'default') AS queue, CASE WHEN (
            u.run_at_ms > me.unix_ms OR u.delay_ms > 0 OR num_nonnulls(u.serial_key, u.waits_for, u.inherits) > 0
        ) IS NOT TRUE THEN u.limit_key END COLLATE "C" AS key
        FROM ROWS FROM (json_to_recordset(new_jobs) AS (
            handler text, queue text, limit_key text, run_at_ms bigint, delay_ms bigint, serial_key text,
            waits_for integer, inherits smallint
        )) WITH ORDINALITY u
    ),
    floods AS MATERIALIZED (
        SELECT k.* FROM (
            SELECT key, handler, queue, array_agg(nth) AS nths FROM u WHERE key IS NOT NULL GROUP BY 1, 2, 3
            HAVING count(*) > 1 OR has_backlogs
        ) k, meshwork.gate_of(0, k.key) g
        WHERE cardinality(k.nths) > least(g.concurrency, g.burst)
            OR EXISTS (SELECT FROM meshwork.wakes_of(k.key) OFFSET 0)
    ),
    wakes AS (INSERT INTO meshwork.limit_wakes (key, lane) SELECT f.key, meshwork.lane(f.handler, f.queue) FROM floods f)
    SELECT array_agg(f.is_parked ORDER BY f.nth) INTO flags FROM (
        SELECT nth, bool_or(is_parked) AS is_parked
        FROM (SELECT nth, false FROM u UNION ALL SELECT unnest(nths), true FROM floods) f(nth, is_parked) GROUP BY nth
    ) f WHERE EXISTS (SELECT FROM floods);
    RETURN flags;
END $$;

-- Decides the same for one job in an application's transaction. Settings that end with the transaction count its jobs
-- per backlog, as 'COUNT LANE KEY'. The count is -1 once the transaction has added a row to `limit_wakes`. The first 256
-- jobs of a new backlog are left to the claims, which keep their order.
CREATE OR REPLACE FUNCTION meshwork.parks_new_job(of_key text, of_handler text, of_queue text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    capacity integer;
    lane integer;
    backlog text;
    setting text;
    earlier text;
    jobs integer := 0;
BEGIN
    SELECT greatest(least(g.concurrency, g.burst), 256), (
        SELECT h.seq FROM meshwork.handlers h
        WHERE h.name = of_handler AND h.queue IN (of_queue, CASE WHEN of_queue <> 'default' THEN '' END)
        ORDER BY h.queue DESC LIMIT 1
    ) INTO capacity, lane FROM meshwork.gate_of(0, of_key) g;
    IF lane IS NULL THEN
        RETURN false;
    END IF;
    backlog := lane || ' ' || of_key;
    setting := 'meshwork.enqueued_' || (hashtext(backlog) & 63);
    earlier := current_setting(setting, true);
    IF substr(earlier, strpos(earlier, ' ') + 1) = backlog THEN
        jobs := split_part(earlier, ' ', 1);
    END IF;
    IF jobs < 0 THEN
        RETURN true;
    ELSIF jobs < capacity AND NOT EXISTS (SELECT FROM meshwork.wakes_of(of_key)) THEN
        RETURN set_config(setting, jobs + 1 || ' ' || backlog, true) IS NULL;
    END IF;
    INSERT INTO meshwork.limit_wakes (key, lane) VALUES (of_key, lane);
    RETURN set_config(setting, '-1 ' || backlog, true) IS NOT NULL;
END $$;

-- Parks the locked jobs `rejected` (see `admission`), and those behind them in their ranges whose keys have no room
-- either. The more the claim has parked, the further it looks. The jobs in `admitted` are about to be claimed.
CREATE OR REPLACE FUNCTION meshwork.park(me meshwork.caller, INOUT gating meshwork.gating, rejected jsonb, admitted uuid[])
LANGUAGE plpgsql {INDEX_ORDER} AS $$
BEGIN
    WITH firsts AS MATERIALIZED (
        SELECT f.*, least(64 + 4 * gating.moved, 1024) / count(*) OVER () AS look FROM (
            SELECT DISTINCT ON (s.handler, s.tenant) s.handler, s.priority, s.tenant, s.due_ms, s.seq
            FROM ONLY meshwork.job_states s WHERE s.id = ANY (ARRAY(SELECT jsonb_object_keys(rejected)::uuid))
            ORDER BY s.handler, s.tenant, s.due_ms, s.seq
        ) f
    ),
    keys AS MATERIALIZED (
        SELECT k.key, array_agg(s.id) AS ids, array_agg(k.cost) AS costs FROM firsts f CROSS JOIN LATERAL (
            SELECT s.id, s.limit_key, s.limit_costs FROM ONLY meshwork.job_states s
            WHERE s.state = {QUEUED} AND s.handler + 0 = f.handler AND s.priority = f.priority AND s.tenant = f.tenant
                AND (s.due_ms, s.seq) > (f.due_ms, f.seq) ORDER BY s.due_ms, s.seq LIMIT f.look
        ) s, meshwork.keys_of(s.limit_key, s.limit_costs) k GROUP BY 1
    ),
    places AS MATERIALIZED (
        SELECT DISTINCT ON (p.id) p.id, p.key FROM (
            SELECT r.key::uuid, r.value, 0 FROM jsonb_each_text(rejected) r
            UNION ALL SELECT u.id, k.key, 1 + k.room FROM (
                SELECT k.*, (gating.tokens ->> ('0 ' || k.key))::bigint AS tokens, coalesce((gating.rooms ->> ('0 ' || k.key))::bigint, (
                    SELECT m.room FROM meshwork.gate_of(0, k.key) g, meshwork.measure(g, NULL, gating.pending, me.steady_ms) m
                )) AS room FROM keys k OFFSET 0
            ) k, unnest(k.ids, k.costs) u(id, cost)
            WHERE (k.room = 0 OR k.tokens < u.cost) AND u.id NOT IN (SELECT unnest(admitted))
        ) p(id, key, rank) ORDER BY p.id, p.rank, p.key
    ),
    free AS MATERIALIZED (
        SELECT s.*, p.key, CASE WHEN s.offered_by <> p.key THEN meshwork.width(p.key) < meshwork.width(s.offered_by) END AS is_narrower
        FROM places p CROSS JOIN LATERAL (
            SELECT s.id, s.handler, s.limit_costs IS NOT NULL AS has_costs, CASE WHEN s.due_by = {PARKED} THEN s.limit_key END AS offered_by
            FROM ONLY meshwork.job_states s WHERE s.id = p.id AND s.state + 0 = {QUEUED} FOR NO KEY UPDATE SKIP LOCKED
        ) s
    ),
    parked AS (
        UPDATE ONLY meshwork.job_states s
        SET state = CASE WHEN s.error IS NULL THEN {SCHEDULED} ELSE {FAILED} END, due_by = {PARKED}, limit_key = f.key
        FROM free f WHERE s.id = ANY (ARRAY[f.id])
    )
    SELECT gating.moved + count(*), gating.grown || array_agg(DISTINCT ROW(f.key, f.handler)::meshwork.backlog),
        gating.drawn || array_agg(DISTINCT ROW(f.offered_by, f.handler)::meshwork.backlog) FILTER (WHERE f.is_narrower),
        gating.resting || array_agg(DISTINCT ROW(f.offered_by, f.handler)::meshwork.backlog) FILTER (WHERE NOT f.is_narrower),
        gating.has_costs OR bool_or(f.has_costs) IS TRUE
    INTO gating.moved, gating.grown, gating.drawn, gating.resting, gating.has_costs FROM free f;
END $$;

-- Finds the backlogs in the search's lanes whose key may have room: those whose time has come, and those that were added or last
-- checked under other rules. A key that is at its concurrency limit costs one index probe.
CREATE OR REPLACE FUNCTION meshwork.find_backlogs(
    me meshwork.caller, INOUT gating meshwork.gating, search meshwork.search, memory jsonb, most integer
) LANGUAGE plpgsql AS $$
DECLARE
    budget CONSTANT integer := greatest(most, 32);
BEGIN
    gating.lanes := search.lanes;
    gating.floors := CASE WHEN search.floors IS NOT NULL THEN meshwork.recall_floors(search, memory) END;
    IF NOT meshwork.has_wakes() THEN
        RETURN;
    END IF;
    SELECT coalesce(array_agg(DISTINCT ROW(w.key, w.lane)::meshwork.backlog), '{}'), coalesce(max(w.nth) = budget, false),
        count(w.kept_for) > 0
    INTO gating.served, gating.is_crowded, gating.has_costs
    FROM unnest(search.lanes) l(lane) CROSS JOIN LATERAL (
        SELECT *, row_number() OVER () AS nth FROM (
            SELECT w.key, w.lane, w.kept_for FROM (
                SELECT * FROM meshwork.open_wakes(l.lane, me.limits_version) UNION ALL (
                    SELECT * FROM meshwork.limit_wakes w
                    WHERE w.lane = l.lane AND w.rules = me.limits_version AND w.check_ms BETWEEN 1 AND me.steady_ms ORDER BY w.check_ms
                ) OFFSET 0
            ) w WHERE w.full_at IS NULL OR NOT ({IS_STILL_FULL}) LIMIT budget
        ) due
        UNION ALL SELECT *, row_number() OVER () FROM (
            SELECT w.key, w.lane, w.kept_for FROM meshwork.unchecked_wakes(l.lane, me.limits_version) w LIMIT budget
        ) unchecked
    ) w;
END $$;

-- Lists the first jobs of a backlog in the order of a turn: `lower_job`, and up to `most` each of the tenant `served`, of the
-- tenants after it, of those before it, and of the priorities below `level`.
CREATE OR REPLACE FUNCTION meshwork.in_turn(b meshwork.backlog, floors jsonb, level smallint, served text, lower_job uuid, most integer)
RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    (SELECT * FROM ONLY meshwork.job_states s WHERE s.id = lower_job)
    UNION ALL SELECT s.* FROM (VALUES (served, meshwork.name_after(served)), (meshwork.name_after(served), NULL), ('', served)) t(low, high)
        CROSS JOIN LATERAL (SELECT * FROM meshwork.parked_at(b, floors, level, t.low, t.high) LIMIT most) s
    UNION ALL (SELECT * FROM meshwork.parked_below(b, floors, level) s WHERE s.id IS DISTINCT FROM lower_job LIMIT most)
$$;

-- Finds the highest priority of a backlog and the tenant whose turn it is. `round` is that priority's entry in
-- `key_rounds`, or a new one if that is over. `lower_job` is the job of a lower priority with which the turn begins, if any.
-- `lower_turns` is the backlog's `LowerTurns` after the turn, as [waited, priority, tenant]. `store::limits::turns` in
-- `meshwork-protocol` is the specification.
CREATE OR REPLACE FUNCTION meshwork.next_turn(
    b meshwork.backlog, floors jsonb, key_rounds jsonb,
    OUT round jsonb, OUT level smallint, OUT served text, OUT lower_job uuid, OUT lower_turns jsonb
) LANGUAGE plpgsql {INDEX_ORDER} AS $$
DECLARE
    successor text;
    last_level smallint;
    last_tenant text;
BEGIN
    SELECT s.priority, s.tenant INTO level, served FROM meshwork.parked_below(b, floors, 32768) s LIMIT 1;
    round := key_rounds -> (b.lane || ' ' || level || ' ' || b.key);
    IF round IS NOT NULL THEN
        SELECT s.tenant INTO successor
        FROM meshwork.parked_at(b, floors, level, meshwork.name_after(round ->> 0), meshwork.name_after(round ->> 1)) s LIMIT 1;
        served := coalesce(successor, served);
    END IF;
    IF successor IS NULL AND level IS NOT NULL THEN
        round := jsonb_build_array('', meshwork.last_tenant(b, floors, level), 0);
    END IF;
    SELECT s.id INTO lower_job FROM meshwork.parked_below(b, floors, level) s LIMIT 1;
    IF lower_job IS NULL THEN
        RETURN;
    END IF;
    lower_turns := coalesce(key_rounds -> (b.lane || ' lower ' || b.key), '[0]');
    IF (lower_turns -> 0)::integer + 1 < {LOWER_EVERY} THEN
        lower_job := NULL;
        lower_turns := jsonb_set(lower_turns, '{0}', to_jsonb((lower_turns -> 0)::integer + 1));
        RETURN;
    END IF;
    last_level := (lower_turns -> 1)::smallint;
    last_tenant := lower_turns ->> 2;
    IF last_level < level THEN
        lower_job := coalesce(
            (SELECT s.id FROM meshwork.parked_at(b, floors, last_level, meshwork.name_after(last_tenant), NULL) s LIMIT 1),
            (SELECT s.id FROM meshwork.parked_below(b, floors, last_level) s LIMIT 1), lower_job
        );
    END IF;
    SELECT jsonb_build_array(0, s.priority, s.tenant) INTO lower_turns FROM ONLY meshwork.job_states s WHERE s.id = lower_job;
END $$;

-- Returns what remains of a round after a turn of `tenant`. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.after_turn(round jsonb, tenant text, weight integer) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN (round -> 2)::integer + 1 < weight AND (tenant < (round ->> 1) COLLATE "C" OR round ->> 0 <> '')
        THEN jsonb_build_array(round -> 0, round -> 1, (round -> 2)::integer + 1)
        WHEN tenant < (round ->> 1) COLLATE "C" THEN jsonb_build_array(tenant, round -> 1, 0) END
$$;

-- Offers jobs of the backlogs that were found, as many as their keys have room for, and gives them the caller's affinity. It
-- begins with the tenant whose turn it is, and passes over up to 256 jobs of a backlog that the claim could not take for
-- another reason. Jobs whose tenant or queue has no room are offered last, so that they can be claimed as soon as it has.
-- Those of a paused tenant leave the backlog, or they could fill its first 256 places until the pause ends.
--
-- A turn ends at the first job that lacks tokens or a permit, and a tenant that gets no job keeps its turn. If the first job of a
-- turn lacks tokens or costs several, the key saves them for it, unless it keeps a saving for a job that waits at another key.
CREATE OR REPLACE FUNCTION meshwork.unpark(
    me meshwork.caller, INOUT gating meshwork.gating, request jsonb, INOUT search meshwork.search
) LANGUAGE plpgsql AS $$
DECLARE
    share CONSTANT integer := {UNPARK_MAX} / cardinality(gating.served) + 1;
    skipped jsonb := coalesce(request -> 'skipped', '[]');
    kept meshwork.saving[];
    -- The savings before this claim's turns, which replace those of their backlogs.
    earlier meshwork.saving[] := '{}';
    r record;
    floor jsonb;
BEGIN
    -- Without the lock, two nodes that each finish a job would both offer the same next job.
    gating := meshwork.lock_gates(me, gating, ARRAY(
        SELECT g FROM (SELECT DISTINCT key FROM unnest(gating.served)) b, meshwork.gate_of(0, b.key) g,
            meshwork.measure(g, NULL, gating.pending, me.steady_ms) m
        WHERE m.room > 0
    ));
    IF gating.floors <> '{}' THEN
        gating := meshwork.raise_floors(me, gating);
    END IF;
    IF gating.has_costs OR gating.savings <> '{}' THEN
        kept := meshwork.renew_kept(me, gating.served);
        earlier := kept || ARRAY(
            SELECT v FROM unnest(gating.savings) v WHERE v.kept_for IS NULL OR ROW(v.key, v.lane)::meshwork.backlog <> ALL (gating.served)
        );
        gating.savings := ARRAY(
            SELECT v FROM unnest(earlier) v
            WHERE v.kept_for IS NOT NULL OR ROW(v.key, v.lane)::meshwork.backlog <> ALL (gating.served) OR gating.rooms -> ('0 ' || v.key) = '0'
        );
    END IF;
    -- A key without room may gain some later in this claim. Its backlogs have no offered job then, and must not rest.
    gating.drawn := gating.drawn || ARRAY(SELECT b FROM unnest(gating.served) b WHERE coalesce(gating.rooms -> ('0 ' || b.key), '0') = '0');
    IF me.limit_scopes & ({TENANT_LIMITS} | {QUEUE_LIMITS}) > 0 THEN
        gating := meshwork.estimate_gates(me, gating, ARRAY(
            SELECT g FROM (
                SELECT DISTINCT v.* FROM unnest(gating.served) b CROSS JOIN LATERAL (
                    SELECT DISTINCT s.tenant, s.queue
                    FROM meshwork.next_turn(b, gating.floors, gating.key_rounds) t, meshwork.in_turn(b, gating.floors, t.level, t.served, t.lower_job, 257) s
                ) s, meshwork.names_of(me.limit_scopes & ({TENANT_LIMITS} | {QUEUE_LIMITS}), NULL, NULL, s.tenant, s.queue, NULL) v
            ) v, meshwork.gate_of(v.scope, v.name) g
        ));
    END IF;
    FOR r IN
        WITH b AS MATERIALIZED (
            SELECT b.*, g.label IS NOT NULL AS is_gated, search.handlers[array_position(search.lanes, b.lane)] AS handler, n.jobs, t.*,
                (gating.rooms ->> g.label)::bigint AS room, g.burst, g.interval_us, (gating.tokens ->> g.label)::bigint AS tokens, (gating.empty_us ->> g.label)::bigint AS empty_us
            FROM unnest(gating.served) b LEFT JOIN LATERAL meshwork.gate_of(0, b.key) g ON true
            CROSS JOIN LATERAL (
                SELECT CASE WHEN g.label IS NULL THEN share
                    ELSE least(coalesce((gating.rooms ->> g.label)::integer, 0), (request ->> 'max')::integer, share)
                END AS jobs OFFSET 0
            ) n
            CROSS JOIN LATERAL meshwork.next_turn(b, gating.floors, gating.key_rounds) t WHERE n.jobs > 0
        ),
        turns AS MATERIALIZED (
            SELECT s.*, b.key, b.is_gated AND NOT s.is_paused AS is_gated, b.tokens IS NOT NULL AS has_rate, (s.total > b.tokens) IS TRUE AS lacks_tokens,
                s.is_paused OR (s.total > b.tokens OR s.nth + nullif(s.saved_permits, 0) > b.room) IS NOT TRUE AS fits,
                CASE WHEN s.total > b.tokens THEN greatest((b.empty_us + s.total * b.interval_us + 999) / 1000, me.steady_ms + 1) END AS ready_ms
            FROM b CROSS JOIN LATERAL (
                WITH ahead AS MATERIALIZED (
                    SELECT *, b.is_gated AND (
                        gating.rooms -> ('1 ' || s.tenant) = '0' OR gating.rooms -> ('2 ' || s.queue) = '0'
                    ) IS TRUE AS is_closed,
                    (me.limit_scopes & {HAS_PAUSES} > 0 AND meshwork.pause_end(1, s.tenant) > me.steady_ms) IS TRUE AS is_paused FROM (
                        SELECT s.id, s.state, s.handler, s.priority, s.tenant, s.due_ms, s.suspect, coalesce(s.queue, 'default') AS queue,
                            s.seq, coalesce((s.limit_costs -> b.key)::integer, 1) AS cost
                        FROM meshwork.in_turn(ROW(b.key, b.lane)::meshwork.backlog, gating.floors, b.level, b.served, b.lower_job, b.jobs + 256) s
                    ) s
                    WHERE NOT b.is_gated OR (
                        skipped ?| ARRAY[s.tenant, b.handler || ' ' || s.tenant] OR s.suspect AND request ? 'skips_suspects'
                        OR NOT meshwork.may_claim(s.queue, me.paused, me.queues) OR (request -> 'queues') ? s.queue
                    ) IS NOT TRUE
                )
                -- `total` is the number of tokens that the key needs for this job and those before it.
                SELECT s.*, least(s.cost, b.burst) AS need, row_number() OVER so_far AS nth,
                    sum(s.cost) OVER so_far - s.cost + least(s.cost, b.burst) + max(v.tokens) OVER so_far AS total,
                    max(v.permits) OVER so_far AS saved_permits
                FROM (
                    SELECT * FROM ahead WHERE NOT (is_closed OR is_paused) UNION ALL SELECT * FROM ahead WHERE is_closed AND NOT is_paused LIMIT b.jobs
                ) s, meshwork.saved_before(earlier, b.key, s.priority, s.seq, b.lane) v WINDOW so_far AS (ROWS UNBOUNDED PRECEDING)
                UNION ALL SELECT *, NULL, NULL, NULL, NULL FROM ahead WHERE me.limit_scopes & {HAS_PAUSES} > 0 AND is_paused
            ) s
        ),
        firsts AS MATERIALIZED (SELECT * FROM turns WHERE fits),
        free AS MATERIALIZED (
            SELECT s.id, f.is_gated FROM firsts f CROSS JOIN LATERAL (
                SELECT s.id FROM ONLY meshwork.job_states s WHERE s.id = f.id AND s.due_by + 0 = {PARKED} AND s.state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED})
                FOR NO KEY UPDATE SKIP LOCKED
            ) s WHERE f.state <> {QUEUED} OR NOT f.is_gated
        ),
        offered AS (
            UPDATE ONLY meshwork.job_states s SET state = {QUEUED}, due_by = CASE WHEN f.is_gated THEN {PARKED} ELSE {MONOTONIC_CLOCK} END,
                affinity = CASE WHEN f.is_gated THEN me.node ELSE s.affinity END
            FROM free f WHERE s.id = ANY (ARRAY[f.id])
        )
        SELECT f.handler || ' ' || f.priority AS area, f.tenant, min(ARRAY[f.due_ms, f.seq]) AS oldest, count(*) AS jobs, NULL::jsonb AS round,
            NULL::meshwork.saving AS saving, ROW(f.key, f.handler)::meshwork.backlog AS backlog, f.priority
        FROM firsts f GROUP BY f.key, f.handler, f.priority, f.tenant
        UNION ALL SELECT b.lane || ' ' || v.part || ' ' || b.key, NULL, NULL, NULL, v.round, NULL, NULL, NULL FROM b CROSS JOIN LATERAL (
            -- The round does not advance in a turn of a lower priority, or the same tenant might lose its turn in every round.
            SELECT b.level::text, meshwork.after_turn(b.round, b.served, meshwork.weight(request, b.served)) WHERE b.lower_job IS NULL
            UNION ALL SELECT 'lower', b.lower_turns WHERE b.lower_turns IS NOT NULL OR gating.key_rounds ? (b.lane || ' lower ' || b.key)
        ) v(part, round)
        WHERE b.level IS NOT NULL AND (b.key, b.lane) NOT IN (SELECT t.key, t.handler FROM turns t WHERE t.nth = 1 AND NOT t.fits)
        UNION ALL SELECT NULL, NULL, NULL, NULL, NULL, ROW(
            t.key, t.handler, CASE WHEN t.is_closed OR NOT (t.fits OR t.lacks_tokens) THEN 0 ELSE t.need END,
            CASE WHEN t.fits THEN me.steady_ms ELSE least(t.ready_ms, me.steady_ms + {WAKE_FALLBACK_MS}) END + {WAKE_FALLBACK_MS},
            ARRAY[-t.priority::bigint, coalesce(v.since_ms, me.steady_ms), t.seq], NULL
        )::meshwork.saving, NULL, NULL FROM turns t, LATERAL (SELECT meshwork.saved_since(earlier, t.key, t.seq) AS since_ms) v
        WHERE t.nth = 1 AND (NOT t.fits OR t.has_rate AND (t.need > 1 OR v.since_ms IS NOT NULL))
        UNION ALL SELECT NULL, NULL, NULL, 0, NULL, NULL, NULL, NULL WHERE EXISTS (SELECT FROM turns t WHERE t.nth > 1 AND NOT t.fits)
    LOOP
        IF r.area IS NULL AND r.jobs = 0 THEN
            -- A turn has ended at a costly job. The key has to save for it next, even if no offered job has costs.
            gating.has_costs := true;
            CONTINUE;
        ELSIF r.area IS NULL THEN
            -- A kept saving stays, and takes the new one's time, which says when to check the backlog again.
            gating.savings := CASE WHEN ((r.saving).key, (r.saving).lane) IN (SELECT k.key, k.lane FROM unnest(kept) k) THEN ARRAY(
                SELECT CASE WHEN v.key = (r.saving).key AND v.lane = (r.saving).lane
                    THEN ROW(v.key, v.lane, v.tokens, (r.saving).until_ms, v.place, v.kept_for)::meshwork.saving ELSE v END
                FROM unnest(gating.savings) v
            ) ELSE gating.savings || r.saving END;
            CONTINUE;
        ELSIF r.tenant IS NULL THEN
            gating.key_rounds := jsonb_strip_nulls(gating.key_rounds || jsonb_build_object(r.area, r.round));
            CONTINUE;
        END IF;
        gating.moved := gating.moved + r.jobs;
        CONTINUE WHEN search.floors IS NULL;
        gating.floors := meshwork.add_range(gating.floors, r.backlog, r.priority, r.tenant);
        -- The jobs keep their due times, which are below the floors of their ranges.
        floor := search.floors -> r.area -> r.tenant;
        IF floor IS NOT NULL AND ARRAY[(floor -> 0)::bigint, (floor -> 1)::bigint] > r.oldest THEN
            search.floors := jsonb_set(search.floors, ARRAY[r.area, r.tenant], to_jsonb(r.oldest) || (floor -> 2));
        END IF;
        search.floors := search.floors #- ARRAY[r.area || ' own', r.tenant];
    END LOOP;
END $$;

-- Records when the backlogs that a claim has dealt with have to be checked again, and merges their rows.
--
-- A backlog is checked by every claim (`check_ms` is 0) if its room can change with any job's state. Finishing,
-- cancelling or reaping a job therefore does not have to wake anything. Such keys are at most as many as the claimed
-- jobs. So is a backlog that still has room, unless there are too many: it then rests for a second, or until its
-- offered jobs have been claimed. If a key has gained room since the claim measured it, nodes claim again at once. The
-- backlog of a paused key rests until the pause ends.
--
-- Only a search from the beginning shows that a backlog is empty, so one that was read from its floors keeps its row.
--
-- A kept saving has a row even if no job is parked. Nodes claim again when it has its tokens, or after a second to renew it. They also do after a job with costs has
-- joined or left a backlog, so that the key saves for its next job.
CREATE OR REPLACE FUNCTION meshwork.note_backlogs(me meshwork.caller, gating meshwork.gating) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- Not the current time, so that a token which arrived during the claim waits for the rest of its batch.
    now_ms CONSTANT bigint := me.steady_ms;
BEGIN
    WITH wanted AS MATERIALIZED (
        SELECT b.*, CASE WHEN m.is_full THEN nullif(g.concurrency, 0) END AS full_at,
            CASE WHEN p.end_ms IS NOT NULL THEN p.end_ms
                WHEN g.label IS NULL OR m.is_full OR n.is_missed THEN 0
                WHEN n.is_undecided THEN 0
                WHEN b.rests AND m.room > 0 THEN now_ms + {WAKE_FALLBACK_MS}
                WHEN n.ready_ms IS NOT NULL AND (gating.is_crowded OR m.unstarted = 0 AND NOT n.awaits_permit) THEN n.ready_ms
                WHEN NOT gating.is_crowded AND (m.room > 0 OR m.unstarted > 0) THEN 0
                WHEN m.room = 0 THEN m.token_ms
                WHEN b.has_changed AND (
                    SELECT s.state <> {QUEUED} FROM meshwork.parked_below(ROW(b.key, b.lane)::meshwork.backlog, gating.floors, 32768) s LIMIT 1
                ) THEN now_ms
                ELSE now_ms + {WAKE_FALLBACK_MS}
            END AS check_ms,
            CASE WHEN p.end_ms IS NOT NULL THEN nullif(p.end_ms, {UNTIL_RESUMED})
                WHEN n.is_missed AND g.label = ANY (gating.contested) THEN now_ms + {RIVAL_CHECK_MS}
                WHEN g.label IS NULL OR n.is_missed THEN 0
                WHEN n.is_undecided THEN 0
                WHEN b.rests AND m.room > 0 THEN now_ms + {WAKE_FALLBACK_MS}
                WHEN n.ready_ms IS NOT NULL THEN n.ready_ms
                WHEN m.room = 0 AND m.is_full IS NOT TRUE THEN m.wake_ms
            END AS wake_ms, v.tokens AS saved_tokens, v.until_ms AS saved_until_ms, v.place AS saved_for, v.kept_for,
            v.kept_for IS NOT NULL OR (g.label IS NOT NULL AND ROW(b.key, b.lane)::meshwork.backlog = ANY (gating.skimmed)) IS TRUE OR EXISTS (
                SELECT FROM ONLY meshwork.job_states s
                WHERE s.limit_key = b.key AND s.handler + 0 = b.lane AND s.due_by + 0 = {PARKED} AND s.state + 0 IN ({SCHEDULED}, {FAILED}) OFFSET 0
            ) AS is_needed
        FROM (
            SELECT key, lane, bool_or(has_changed) AS has_changed, bool_or(has_grown) AS has_grown, bool_or(rests) AS rests FROM (
                SELECT *, false, false, false FROM unnest(gating.served) UNION ALL SELECT *, true, false, false FROM unnest(gating.drawn)
                UNION ALL SELECT *, true, true, false FROM unnest(gating.grown) UNION ALL SELECT *, false, false, true FROM unnest(gating.resting)
            ) b(key, lane, has_changed, has_grown, rests) GROUP BY 1, 2
        ) b
        LEFT JOIN LATERAL meshwork.gate_of(0, b.key) g ON true
        CROSS JOIN LATERAL meshwork.measure(g, NULL, gating.pending, now_ms) m
        LEFT JOIN LATERAL (SELECT * FROM unnest(gating.savings) v WHERE v.key = b.key AND v.lane = b.lane LIMIT 1) v ON true
        CROSS JOIN LATERAL (
            SELECT m.room > 0 AND coalesce(gating.rooms -> g.label, '0') = '0' AS is_missed,
                m.room > 0 AND b.has_changed AND gating.has_costs AS is_undecided,
                CASE WHEN m.room > 0 AND NOT b.has_changed AND v.until_ms - {WAKE_FALLBACK_MS} > now_ms THEN v.until_ms - {WAKE_FALLBACK_MS}
                END AS ready_ms,
                CASE WHEN v.key IS NOT NULL AND g.concurrency IS NOT NULL THEN
                    m.room <= (SELECT t.permits FROM meshwork.saved_before(gating.savings, b.key, NULL, NULL, NULL) t)
                        AND m.room < g.concurrency AND m.room IS DISTINCT FROM m.tokens
                ELSE false END AS awaits_permit
        ) n
        -- Another claim may just have deleted the pause, because it has ended.
        CROSS JOIN LATERAL (SELECT CASE WHEN g.concurrency = 0 THEN coalesce(meshwork.pause_end(0, b.key), 0) END AS end_ms) p
    ),
    changed AS MATERIALIZED (
        SELECT * FROM wanted b WHERE b.has_grown OR NOT b.is_needed OR (
            SELECT count(*) = 1 AND bool_and(
                w.rules = me.limits_version AND w.check_ms = b.check_ms AND w.full_at IS NOT DISTINCT FROM b.full_at
                AND w.saved_for IS NOT DISTINCT FROM b.saved_for AND w.kept_for IS NOT DISTINCT FROM b.kept_for AND (
                    w.saved_until_ms IS NOT DISTINCT FROM b.saved_until_ms
                    OR w.saved_until_ms BETWEEN now_ms + {WAKE_FALLBACK_MS} + 1 AND b.saved_until_ms
                ) IS TRUE
                AND (w.wake_ms IS NOT DISTINCT FROM b.wake_ms OR w.wake_ms BETWEEN now_ms + 1 AND b.wake_ms) IS TRUE
            ) FROM (SELECT * FROM meshwork.wakes_of(b.key) w WHERE w.lane + 0 = b.lane LIMIT 2) w
        ) IS NOT TRUE
    ),
    old AS (
        DELETE FROM meshwork.limit_wakes WHERE ctid = ANY (ARRAY(
            SELECT w.ctid FROM changed b CROSS JOIN LATERAL (
                SELECT l.ctid FROM meshwork.wakes_of(b.key) w
                CROSS JOIN LATERAL (SELECT l.ctid FROM meshwork.limit_wakes l WHERE l.seq = w.seq FOR UPDATE SKIP LOCKED) l
                WHERE w.lane + 0 = b.lane LIMIT 4096
            ) w
        ))
    )
    INSERT INTO meshwork.limit_wakes (key, lane, rules, check_ms, full_at, wake_ms, saved_tokens, saved_until_ms, saved_for, kept_for)
    SELECT b.key, b.lane, me.limits_version, b.check_ms, b.full_at, b.wake_ms, b.saved_tokens, b.saved_until_ms, b.saved_for, b.kept_for
    FROM changed b WHERE b.is_needed;
END $$;

-- Returns the milliseconds until a claim can get further jobs past a gate, if that is a matter of time.
--
-- One node may park a job while another finishes the job that it waits for. Neither transaction sees the other, but
-- both nodes ask afterwards, and the later one finds that the key is no longer full.
CREATE OR REPLACE FUNCTION meshwork.gates_due_in(me meshwork.caller, epoch bigint, lanes integer[], memory jsonb) RETURNS bigint
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM meshwork.recall_spans(epoch, memory);
    RETURN least((memory ->> 'gate_ms')::bigint, (
        SELECT min(least((
            SELECT w.wake_ms FROM meshwork.limit_wakes w WHERE w.lane::bigint = l.lane AND w.wake_ms IS NOT NULL
            ORDER BY w.wake_ms LIMIT 1
        ), (
            SELECT 0 FROM meshwork.unchecked_wakes(l.lane, me.limits_version) LIMIT 1
        ), (
            SELECT 0 FROM meshwork.open_wakes(l.lane, me.limits_version) w WHERE w.full_at IS NOT NULL AND NOT ({IS_STILL_FULL}) LIMIT 1
        ))) FROM unnest(lanes) l(lane)
    )) - me.steady_ms;
END $$;
