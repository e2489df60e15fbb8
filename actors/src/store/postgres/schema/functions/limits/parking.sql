-- Sets aside the jobs of limit keys that have no room, and records when claims must check those keys again.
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
        ) k, meshwork.gate_in(me.limit_scopes, 0, k.key) g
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
                    SELECT m.room FROM meshwork.gate_in(me.limit_scopes, 0, k.key) g, meshwork.measure(g, NULL, gating.pending, me.steady_ms) m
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

-- The new row of a backlog in `limit_wakes`, if one `is_needed`, and the `seq` of each row that it replaces.
CREATE TYPE meshwork.wake_change AS (
    key text COLLATE "C", lane integer, check_ms bigint, full_at integer, wake_ms bigint, saved_tokens bigint, saved_until_ms bigint,
    saved_for bigint[], kept_for uuid, is_needed boolean, replaced bigint[]
);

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
    -- The end positions of the lists in their concatenation.
    served CONSTANT integer := cardinality(gating.served);
    drawn CONSTANT integer := served + cardinality(gating.drawn);
    grown CONSTANT integer := drawn + cardinality(gating.grown);
    changes meshwork.wake_change[];
    -- Not the current time, so that a token which arrived during the claim waits for the rest of its batch.
    now_ms CONSTANT bigint := me.steady_ms;
BEGIN
    SELECT array_agg(ROW(
        b.key, b.lane, b.check_ms, b.full_at, b.wake_ms, b.saved_tokens, b.saved_until_ms, b.saved_for, b.kept_for, b.is_needed, w.seqs
    )::meshwork.wake_change) INTO changes FROM (
        SELECT b.key, b.lane, b.has_grown, CASE WHEN m.is_full THEN nullif(g.concurrency, 0) END AS full_at,
            CASE WHEN n.pause_end_ms IS NOT NULL THEN n.pause_end_ms
                WHEN g.label IS NULL OR m.is_full OR n.is_missed THEN 0
                WHEN n.is_undecided THEN 0
                WHEN b.rests AND m.room > 0 THEN now_ms + {WAKE_FALLBACK_MS}
                WHEN n.ready_ms IS NOT NULL AND (gating.is_crowded OR m.unstarted = 0 AND NOT n.awaits_permit) THEN n.ready_ms
                WHEN NOT gating.is_crowded AND (m.room > 0 OR m.unstarted > 0) THEN 0
                WHEN m.room = 0 THEN m.token_ms
                WHEN b.has_changed AND (meshwork.parked_below(ROW(b.key, b.lane)::meshwork.backlog, gating.floors, 32768, 1))[1].state <> {QUEUED}
                    THEN now_ms
                ELSE now_ms + {WAKE_FALLBACK_MS}
            END AS check_ms,
            CASE WHEN n.pause_end_ms IS NOT NULL THEN nullif(n.pause_end_ms, {UNTIL_RESUMED})
                WHEN n.is_missed AND g.label = ANY (gating.contested) THEN now_ms + {RIVAL_CHECK_MS}
                WHEN g.label IS NULL OR n.is_missed THEN 0
                WHEN n.is_undecided THEN 0
                WHEN b.rests AND m.room > 0 THEN now_ms + {WAKE_FALLBACK_MS}
                WHEN n.ready_ms IS NOT NULL THEN n.ready_ms
                WHEN m.room = 0 AND m.is_full IS NOT TRUE THEN m.wake_ms
            END AS wake_ms, (b.saving).tokens AS saved_tokens, (b.saving).until_ms AS saved_until_ms, (b.saving).place AS saved_for, (b.saving).kept_for,
            (b.saving).kept_for IS NOT NULL OR (g.label IS NOT NULL AND ROW(b.key, b.lane)::meshwork.backlog = ANY (gating.skimmed)) IS TRUE OR EXISTS (
                SELECT FROM ONLY meshwork.job_states s
                WHERE s.limit_key = b.key AND s.handler + 0 = b.lane AND s.due_by + 0 = {PARKED} AND s.state + 0 IN ({SCHEDULED}, {FAILED}) OFFSET 0
            ) AS is_needed
        FROM (
            SELECT key, lane, bool_or(nth > served AND nth <= grown) AS has_changed, bool_or(nth > drawn AND nth <= grown) AS has_grown,
                max(nth) > grown AS rests, CASE WHEN gating.savings <> '{}' THEN meshwork.saving_of(gating.savings, key, lane) END AS saving
            FROM unnest(gating.served || gating.drawn || gating.grown || gating.resting) WITH ORDINALITY b(key, lane, nth) GROUP BY 1, 2
        ) b
        LEFT JOIN LATERAL meshwork.gate_in(me.limit_scopes, 0, b.key) g ON true
        CROSS JOIN LATERAL (SELECT * FROM meshwork.measure(g, NULL, gating.pending, now_ms) OFFSET 0) m
        CROSS JOIN LATERAL (
            SELECT m.room > 0 AND coalesce(gating.rooms -> g.label, '0') = '0' AS is_missed,
                m.room > 0 AND b.has_changed AND gating.has_costs AS is_undecided,
                CASE WHEN m.room > 0 AND NOT b.has_changed AND (b.saving).until_ms - {WAKE_FALLBACK_MS} > now_ms
                    THEN (b.saving).until_ms - {WAKE_FALLBACK_MS}
                END AS ready_ms,
                CASE WHEN (b.saving).key IS NOT NULL AND g.concurrency IS NOT NULL THEN
                    m.room <= meshwork.saved_permits(gating.savings, b.key) AND m.room < g.concurrency AND m.room IS DISTINCT FROM m.tokens
                ELSE false END AS awaits_permit,
                -- Another claim may just have deleted the pause, because it has ended.
                CASE WHEN g.concurrency = 0 THEN coalesce(meshwork.pause_end(0, b.key), 0) END AS pause_end_ms
            OFFSET 0
        ) n OFFSET 0
    ) b CROSS JOIN LATERAL (
        SELECT array_agg(w.seq) AS seqs, count(*) = 1 AND bool_and(
            w.rules = me.limits_version AND w.check_ms = b.check_ms AND w.full_at IS NOT DISTINCT FROM b.full_at
            AND w.saved_for IS NOT DISTINCT FROM b.saved_for AND w.kept_for IS NOT DISTINCT FROM b.kept_for AND (
                w.saved_until_ms IS NOT DISTINCT FROM b.saved_until_ms
                OR w.saved_until_ms BETWEEN now_ms + {WAKE_FALLBACK_MS} + 1 AND b.saved_until_ms
            ) IS TRUE
            AND (w.wake_ms IS NOT DISTINCT FROM b.wake_ms OR w.wake_ms BETWEEN now_ms + 1 AND b.wake_ms) IS TRUE
        ) AS is_current FROM (SELECT * FROM meshwork.wakes_of(b.key) w WHERE w.lane + 0 = b.lane LIMIT 4096) w
    ) w WHERE b.has_grown OR NOT b.is_needed OR w.is_current IS NOT TRUE;
    IF changes IS NULL THEN
        RETURN;
    END IF;
    -- Only the rows that the previous statement has seen are deleted. A newer row stands for jobs that it has not seen.
    WITH old AS (
        DELETE FROM meshwork.limit_wakes WHERE ctid = ANY (ARRAY(
            SELECT w.ctid FROM meshwork.limit_wakes w WHERE w.seq = ANY (ARRAY(SELECT unnest(b.replaced) FROM unnest(changes) b))
            FOR UPDATE SKIP LOCKED
        ))
    )
    INSERT INTO meshwork.limit_wakes (key, lane, rules, check_ms, full_at, wake_ms, saved_tokens, saved_until_ms, saved_for, kept_for)
    SELECT b.key, b.lane, me.limits_version, b.check_ms, b.full_at, b.wake_ms, b.saved_tokens, b.saved_until_ms, b.saved_for, b.kept_for
    FROM unnest(changes) b WHERE b.is_needed;
END $$;

-- Returns the milliseconds until a claim can get further jobs past a gate, if that is a matter of time.
--
-- One node may park a job while another finishes the job that it waits for. Neither transaction sees the other, but
-- both nodes ask afterwards, and the later one finds that the key is no longer full.
CREATE OR REPLACE FUNCTION meshwork.gates_due_in(me meshwork.caller, epoch bigint, lanes integer[], memory jsonb) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    has_spans boolean := meshwork.recall_spans(epoch, memory -> 'spans');
BEGIN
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
