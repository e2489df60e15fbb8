-- Measures, locks and debits the gates of mesh-wide limits.
--
-- A gate's use is counted from the job rows, so there is no counter that could leak. A claim counts
-- under an advisory lock on the gate, which it holds until its commit.
--
-- Locks are taken in this order: leases, job rows, the locks of `settle`, gates, rate buckets. A
-- transaction never waits for a lock of an earlier kind than one that it holds.

-- A name that a rule or pause restricts. `label` is 'SCOPE NAME'. One token is added every `interval_us`.
-- A migration keeps this type, because a running `enqueue` may be using it.
DO $$ BEGIN
    IF (SELECT version FROM meshwork.store) < 2 THEN
        CREATE TYPE meshwork.gate AS (
            label text, scope integer, name text COLLATE "C", concurrency integer, interval_us bigint, burst integer
        );
    END IF;
END $$;

CREATE OR REPLACE FUNCTION meshwork.is_paused(of_scope integer, of_name text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM meshwork.limit_pauses p
        WHERE p.scope = of_scope AND p.name = of_name COLLATE "C" AND p.end_ms + 0 > meshwork.steady_ms(meshwork.unix_ms())
    );
END $$;

-- Returns the gate of a name, if it has one. `scopes` is the store's `limit_scopes`, which may lack a new pause unless it was
-- read under the caller's lease lock. The planner inlines this function and the next five.
CREATE OR REPLACE FUNCTION meshwork.gate_in(scopes integer, of_scope integer, name text) RETURNS SETOF meshwork.gate LANGUAGE sql STABLE AS $$
    SELECT of_scope::text || ' ' || name, of_scope, name, CASE WHEN p.is_paused THEN 0 ELSE l.concurrency END,
        (l.per_ms * 1000 + l.rate - 1) / l.rate, coalesce(l.burst, l.rate)
    FROM (SELECT scopes & {HAS_PAUSES} > 0 AND meshwork.is_paused(of_scope, name) AS is_paused OFFSET 0) p
    LEFT JOIN meshwork.rule(of_scope, name) l ON true
    WHERE p.is_paused OR l.concurrency IS NOT NULL OR l.rate IS NOT NULL
$$;

-- Like `gate_in`, for a caller that does not know whether the store has pauses.
CREATE OR REPLACE FUNCTION meshwork.gate_of(of_scope integer, name text) RETURNS SETOF meshwork.gate LANGUAGE sql STABLE AS $$
    SELECT * FROM meshwork.gate_in({HAS_PAUSES}, of_scope, name)
$$;

-- Returns a job's limit keys with their costs. The `LIMIT` is an estimate for the planner.
CREATE OR REPLACE FUNCTION meshwork.keys_of(limit_key text, costs jsonb) RETURNS TABLE (key text, cost integer) LANGUAGE sql STABLE AS $$
    SELECT limit_key, 1 WHERE limit_key IS NOT NULL AND costs IS NULL
    UNION ALL (SELECT c.key, c.value::integer FROM jsonb_each(costs) c WHERE costs IS NOT NULL LIMIT {LIMIT_KEYS_MAX})
$$;

-- Returns a job's names in the scopes whose bits are set in `scopes`, each with the tokens that a start takes there.
CREATE OR REPLACE FUNCTION meshwork.names_of(scopes integer, limit_key text, costs jsonb, tenant text, queue text, lane integer)
RETURNS TABLE (scope integer, name text, cost integer) LANGUAGE sql STABLE AS $$
    SELECT 0, k.key, k.cost FROM meshwork.keys_of(limit_key, costs) k WHERE scopes & {KEY_LIMITS} > 0
    UNION ALL SELECT 1, tenant, 1 WHERE scopes & {TENANT_LIMITS} > 0
    UNION ALL SELECT 2, coalesce(queue, 'default'), 1 WHERE scopes & {QUEUE_LIMITS} > 0
    UNION ALL SELECT 3, h.name, 1 FROM meshwork.handlers h WHERE scopes & {HANDLER_LIMITS} > 0 AND h.seq = lane
$$;

-- Returns the labels of all gates that a job without costs may have.
CREATE OR REPLACE FUNCTION meshwork.labels_of(limit_key text, tenant text, queue text, handler text) RETURNS text[]
LANGUAGE sql IMMUTABLE AS $$
    SELECT ARRAY['0 ' || limit_key, '1 ' || tenant, '2 ' || coalesce(queue, 'default'), '3 ' || handler]
$$;

-- Maps the limit keys of claimed and running jobs with costs to their [jobs, tokens of unstarted jobs].
CREATE OR REPLACE FUNCTION meshwork.count_costs(pending int8range) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM meshwork.permit_holders('')) THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT jsonb_object_agg(u.key, ARRAY[u.jobs, coalesce(u.unstarted, 0)]) FROM (
            SELECT c.key, count(*) AS jobs,
                sum(c.value::integer) FILTER (WHERE (s.started IS NULL OR s.started <@ pending) AND NOT s.resumes) AS unstarted
            FROM meshwork.permit_holders('') s, jsonb_each(s.limit_costs) c GROUP BY 1
        ) u
    );
END $$;

-- Returns how many more jobs of cost 1 may be claimed under a gate. `held` is the result of `count_held`, which a key does not
-- need. Starts with a stamp in `pending` are not debited yet, so they count as unstarted. A flow that resumes never does.
--
-- If the rate is what ends the room, `token_ms` is the time of the next token after that. `wake_ms` may be up to 25 ms
-- later, so that the tokens of a high rate are claimed in batches. For a paused gate, `wake_ms` is the end of the pause.
--
-- `unstarted` counts reserved tokens, and `tokens` the free ones. Their number is 0 at the time `empty_us`.
CREATE OR REPLACE FUNCTION meshwork.measure(g meshwork.gate, held jsonb, pending int8range, now_ms bigint)
RETURNS TABLE (room bigint, is_full boolean, unstarted bigint, token_ms bigint, wake_ms bigint, tokens bigint, empty_us bigint)
LANGUAGE sql STABLE AS $$
    SELECT r.room, u.jobs >= g.concurrency, u.unstarted,
        CASE WHEN t.wait_us > 0 THEN now_ms + (t.wait_us + 999) / 1000 END,
        CASE WHEN g.concurrency = 0 THEN nullif(meshwork.pause_end(g.scope, g.name), {UNTIL_RESUMED}) WHEN t.wait_us > 0 THEN
            now_ms + (t.wait_us + greatest(least(g.burst / 2, {TOKEN_BATCH_US} / g.interval_us) - 1, 0) * g.interval_us + 999) / 1000
        END,
        f.tokens, now_ms * 1000 + u.debt_us + (u.unstarted - g.burst) * g.interval_us
    FROM (SELECT CASE WHEN g.scope = 0 THEN {HELD_COSTS(pending)} -> g.name ELSE held -> g.label END AS counts OFFSET 0) others,
    LATERAL (
        SELECT count(*) + coalesce((others.counts ->> 0)::bigint, 0) AS jobs,
            count(*) FILTER (WHERE (s.started IS NULL OR s.started <@ pending) AND NOT s.resumes)
                + coalesce((others.counts ->> 1)::bigint, 0) AS unstarted,
            CASE WHEN g.interval_us IS NOT NULL THEN greatest((
                SELECT b.full_us - now_ms * 1000 FROM meshwork.limit_buckets b
                WHERE b.scope = g.scope AND b.name = g.name AND b.interval_us = g.interval_us
            ), 0) END AS debt_us
        FROM meshwork.permit_holders(g.name) s WHERE g.scope = 0
    ) u,
    LATERAL (SELECT int8larger(g.burst - (u.debt_us + g.interval_us - 1) / g.interval_us - u.unstarted, 0) AS tokens) f,
    LATERAL (SELECT greatest(least(g.concurrency - u.jobs, f.tokens), 0) AS room) r,
    LATERAL (SELECT u.debt_us + (u.unstarted + r.room + 1 - g.burst) * g.interval_us AS wait_us) t
$$;

-- Maps the labels of tenants, queues and handlers to their [claimed or running, unstarted] jobs.
CREATE OR REPLACE FUNCTION meshwork.count_held(scopes integer, pending int8range) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_object_agg(u.scope || ' ' || u.name, ARRAY[u.jobs, u.unstarted]), '{}') FROM (
            SELECT v.scope, v.name, sum(s.jobs) AS jobs, sum(s.unstarted) AS unstarted FROM (
                SELECT s.tenant, s.queue, s.handler, count(*) AS jobs,
                    count(*) FILTER (WHERE (s.started IS NULL OR s.started <@ pending) AND NOT {RESUMES}) AS unstarted
                FROM meshwork.claimed_jobs() s GROUP BY 1, 2, 3
            ) s, meshwork.names_of(scopes, NULL, NULL, s.tenant, s.queue, s.handler) v
            GROUP BY 1, 2
        ) u
    );
END $$;

-- The parked jobs of one limit key in one lane.
CREATE TYPE meshwork.backlog AS (key text COLLATE "C", lane integer);

-- The tokens that a limit key saves for a job. `place` is [-priority, the time at which the saving began, seq]. If the job
-- waits at another key, `kept_for` is its id, and the saving includes a permit. `gates::savings` in `meshwork-protocol` is the specification.
CREATE TYPE meshwork.saving AS (key text COLLATE "C", lane integer, tokens bigint, until_ms bigint, place bigint[], kept_for uuid);

-- Returns when a key's saving for the job `seq` began, if there is one.
CREATE OR REPLACE FUNCTION meshwork.saved_since(savings meshwork.saving[], key text, seq bigint) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
    SELECT min(v.place[2]) FROM unnest(savings) v WHERE v.key = $2 AND v.place[3] = $3
$$;

-- Adds up the saved room of a key that the job `seq` may not use, or all of it if `seq` is null. In a turn of the lane `turn_of`, the
-- saving from that lane's last turn does not count. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.saved_before(savings meshwork.saving[], key text, priority smallint, seq bigint, turn_of integer)
RETURNS TABLE (permits integer, tokens bigint) LANGUAGE sql IMMUTABLE AS $$
    SELECT count(v.kept_for)::integer, coalesce(sum(v.tokens), 0)::bigint FROM unnest(savings) v
    WHERE savings <> '{}' AND v.key = $2 AND (v.lane = $5 AND v.kept_for IS NULL) IS NOT TRUE AND (
        -- In an array, null is greater than any number.
        $4 IS NULL OR v.place[3] <> $4 AND v.place < ARRAY[-$3::bigint, meshwork.saved_since(savings, $2, $4), $4]
    )
$$;

-- What a claim knows about gates.
CREATE TYPE meshwork.gating AS (
    -- The stamps of this exchange's starts.
    pending int8range,
    -- The last result of `count_held`.
    held jsonb,
    -- Maps labels to the room that is left. It is only an estimate unless the label is also in `locked`.
    rooms jsonb,
    locked jsonb,
    highest_lock integer,
    -- Whether the last gates included a busy one for which the claim could not wait.
    is_contended boolean,
    -- Maps the labels of tenants, queues and handlers to the `wake_ms` of `measure`.
    wakes jsonb,
    -- Maps 'LANE PRIORITY KEY' of a backlog with several tenants to its `KeyRound`, as [served, last, turns].
    key_rounds jsonb,
    -- Whether the last claim came close to the limit of a tenant, queue or handler.
    is_tight boolean,
    -- The queues that have no room. A shared lane cannot be skipped for them.
    closed_queues text[],
    -- The backlogs that the claim has checked, those whose offered jobs it has taken or that it had no room for, and
    -- those that it has added to.
    served meshwork.backlog[],
    drawn meshwork.backlog[],
    grown meshwork.backlog[],
    -- Whether more backlogs were ready than one claim serves.
    is_crowded boolean,
    -- The work so far: jobs parked or unparked, and selections in which a gate rejected jobs.
    moved integer,
    rejections integer,
    -- When to claim again, if this claim has left work undone.
    retry_ms bigint,
    -- The claim's request if it leaves places to rivals, and the lanes of its node.
    yielding jsonb,
    lanes integer[],
    -- The labels of the gates at which it has left a place, and the rivals as '> PRIORITY SEQ HANDLER QUEUE'.
    contested text[],
    rivals text[],
    -- The labels of the gates that held flows have passed.
    resumed text[],
    -- Maps the labels of locked keys with a rate to the `tokens` that are left. Null if the caller does not need them.
    tokens jsonb,
    -- Maps the same labels to the `empty_us` of `measure`, if the claim serves any backlog.
    empty_us jsonb,
    -- The savings of the locked keys, and those that the claim has renewed.
    savings meshwork.saving[],
    -- Whether the claim has found a kept saving, or has taken or parked a job for which costs or savings mattered.
    has_costs boolean,
    -- The backlogs whose offered jobs have moved to a key that is not narrower.
    resting meshwork.backlog[],
    -- The floors of parked jobs (see `backlogs.sql`), and the served backlogs that may have jobs below theirs.
    floors jsonb,
    skimmed meshwork.backlog[]
);

CREATE OR REPLACE FUNCTION meshwork.begin_gating(pending int8range, memory jsonb, request jsonb DEFAULT NULL) RETURNS meshwork.gating
LANGUAGE sql IMMUTABLE AS $$
    SELECT ROW(
        pending, NULL, '{}', '{}', -1, false, '{}', coalesce(memory -> 'key_rounds', '{}'),
        (memory -> 'is_tight' = 'true') IS TRUE,
        '{}', '{}', '{}', '{}', false, 0, 0, NULL, CASE WHEN request ? 'yields_except' THEN request END, NULL, '{}', '{}', '{}',
        '{}', '{}', '{}', false, '{}', NULL, NULL
    )::meshwork.gating
$$;

-- Gates share 1280 advisory locks, which bounds their part of the server's lock table.
CREATE OR REPLACE FUNCTION meshwork.lock_of(g meshwork.gate) RETURNS integer LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN g.scope = 0 THEN hashtext(g.label) & 1023 ELSE 1024 + (hashtext(g.label) & 255) END
$$;

-- Locks and measures those of `gates` that the claim has not locked yet. To rule out deadlocks, it waits only for locks
-- above all that it holds, and merely tries the others. A gate whose lock it does not get has no room in this claim.
CREATE OR REPLACE FUNCTION meshwork.lock_gates(me meshwork.caller, INOUT gating meshwork.gating, gates meshwork.gate[])
LANGUAGE plpgsql AS $$
DECLARE
    class CONSTANT integer := meshwork.lock_class('meshwork.limits');
    locks integer[];
    busy integer[] := '{}';
    waits_above integer := gating.highest_lock;
    now_ms bigint;
BEGIN
    SELECT array_agg(g), array_agg(DISTINCT meshwork.lock_of(g) ORDER BY meshwork.lock_of(g)) INTO gates, locks
    FROM unnest(gates) g WHERE NOT gating.locked ? g.label;
    IF gates IS NULL THEN
        RETURN;
    END IF;
    BEGIN
        PERFORM pg_advisory_xact_lock(class, lock) FROM unnest(locks) lock WHERE lock > waits_above;
    EXCEPTION WHEN lock_not_available THEN
        -- A stalled node must not fail the results and the other jobs of this exchange.
        waits_above := 1280;
    END;
    IF locks[1] <= waits_above THEN
        busy := ARRAY(
            SELECT lock FROM unnest(locks) lock WHERE CASE WHEN lock <= waits_above THEN NOT pg_try_advisory_xact_lock(class, lock) END
        );
    END IF;
    gating.is_contended := busy <> '{}' AND waits_above = gating.highest_lock;
    gating.highest_lock := greatest(gating.highest_lock, locks[cardinality(locks)]);
    -- Before the buckets are read, so that a start in between counts twice instead of not at all.
    IF locks[cardinality(locks)] >= 1024 THEN
        gating.held := meshwork.count_held(me.limit_scopes, gating.pending);
    END IF;
    now_ms := meshwork.steady_ms(meshwork.unix_ms());
    SELECT gating.rooms || jsonb_object_agg(g.label, CASE WHEN meshwork.lock_of(g) = ANY (busy) THEN 0 ELSE m.room END),
        gating.locked || jsonb_object_agg(g.label, true),
        gating.wakes || coalesce(jsonb_object_agg(g.label, m.wake_ms) FILTER (WHERE g.scope > 0), '{}'),
        least(gating.retry_ms, CASE WHEN busy <> '{}' THEN now_ms + 5 END),
        gating.tokens || coalesce(jsonb_object_agg(g.label, m.tokens) FILTER (WHERE gating.tokens IS NOT NULL AND g.scope = 0 AND m.tokens IS NOT NULL), '{}'),
        gating.empty_us || coalesce(jsonb_object_agg(g.label, m.empty_us) FILTER (WHERE gating.served <> '{}' AND g.scope = 0 AND m.tokens IS NOT NULL), '{}'),
        gating.savings || CASE WHEN EXISTS (SELECT FROM meshwork.limit_wakes w WHERE w.saved_until_ms > now_ms) THEN meshwork.read_savings(gates, now_ms) END
    INTO gating.rooms, gating.locked, gating.wakes, gating.retry_ms, gating.tokens, gating.empty_us, gating.savings
    FROM unnest(gates) g, meshwork.measure(g, gating.held, gating.pending, now_ms) m;
END $$;

-- Estimates, without a lock, the room of those tenant, queue and handler `gates` that the claim does not know yet.
CREATE OR REPLACE FUNCTION meshwork.estimate_gates(me meshwork.caller, INOUT gating meshwork.gating, gates meshwork.gate[])
LANGUAGE plpgsql AS $$
BEGIN
    IF gates = '{}' THEN
        RETURN;
    END IF;
    gating.held := coalesce(gating.held, meshwork.count_held(me.limit_scopes, gating.pending));
    SELECT jsonb_object_agg(g.label, m.room) || gating.rooms, jsonb_object_agg(g.label, m.wake_ms) || gating.wakes
    INTO gating.rooms, gating.wakes
    FROM unnest(gates) g, meshwork.measure(g, gating.held, gating.pending, me.steady_ms) m;
END $$;

-- Deletes up to `most` buckets that are full again.
CREATE OR REPLACE FUNCTION meshwork.sweep_buckets(most integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    now_s bigint := meshwork.steady_ms(meshwork.unix_ms()) / 1000;
BEGIN
    DELETE FROM meshwork.limit_buckets WHERE ctid = ANY (ARRAY(
        SELECT b.ctid FROM meshwork.limit_buckets b WHERE b.full_s < now_s ORDER BY b.full_s LIMIT most FOR UPDATE SKIP LOCKED
    ));
END $$;

-- Takes the tokens of each job that the caller has started with a stamp in `stamps`, except for flows that resume and the
-- jobs in `debited`. Then deletes more full buckets than it can have added.
CREATE OR REPLACE FUNCTION meshwork.debit(me meshwork.caller, stamps int8range, debited uuid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    now_us bigint := 1000 * meshwork.steady_ms(meshwork.unix_ms());
    written integer;
BEGIN
    INSERT INTO meshwork.limit_buckets AS b (scope, name, interval_us, full_us)
    SELECT g.scope, g.name, g.interval_us, now_us + n.starts * g.interval_us FROM (
        SELECT v.scope, v.name, sum(s.starts * v.cost)::bigint AS starts FROM (
            SELECT s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler, count(*) AS starts FROM meshwork.claims_of(me.node) s
            WHERE s.started <@ stamps AND (s.id = ANY (debited)) IS NOT TRUE AND NOT {RESUMES}
            GROUP BY 1, 2, 3, 4, 5
        ) s, meshwork.names_of(me.limit_scopes >> 4, s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler) v
        GROUP BY 1, 2
    ) n, meshwork.gate_in(me.limit_scopes, n.scope, n.name) g
    WHERE g.interval_us IS NOT NULL ORDER BY g.scope, g.name
    ON CONFLICT (scope, name) DO UPDATE SET interval_us = excluded.interval_us, full_us = excluded.full_us
        + CASE WHEN b.interval_us = excluded.interval_us THEN greatest(b.full_us - now_us, 0) ELSE 0 END;
    GET DIAGNOSTICS written = ROW_COUNT;
    IF written > 0 THEN
        PERFORM meshwork.sweep_buckets(2 * written);
    END IF;
END $$;

-- Returns the tokens of the starts that were undone, which are the `released` claims at the positions `done`. The time
-- since a start is not refunded: without it, the bucket might have been full and gained nothing. A locked bucket is
-- skipped, because the caller may hold others.
CREATE OR REPLACE FUNCTION meshwork.refund(me meshwork.caller, released jsonb, done bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    WITH undone AS MATERIALIZED (
        SELECT v.scope, v.name, sum(v.cost) AS starts, greatest(me.steady_ms - min(s.due_ms + u.due_for_ms), 0) AS held_ms
        FROM ROWS FROM (jsonb_to_recordset(released) AS (id uuid, due_for_ms bigint)) WITH ORDINALITY u
        JOIN ONLY meshwork.job_states s ON s.id = ANY (ARRAY[u.id])
        CROSS JOIN meshwork.names_of(me.limit_scopes >> 4, s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler) v
        WHERE u.ordinality = ANY (done) AND u.due_for_ms IS NOT NULL AND NOT {RESUMES} GROUP BY 1, 2
    ),
    -- Parked jobs would otherwise wait for the token that was next.
    woken AS (
        INSERT INTO meshwork.limit_wakes (key, lane)
        SELECT DISTINCT w.key, w.lane FROM undone u, meshwork.wakes_of(u.name) w WHERE u.scope = 0
    )
    UPDATE meshwork.limit_buckets b SET full_us = b.full_us - greatest(u.starts * b.interval_us - 1000 * u.held_ms, 0)
    FROM undone u WHERE b.ctid = (
        SELECT l.ctid FROM meshwork.limit_buckets l WHERE l.scope = u.scope AND l.name = u.name FOR UPDATE SKIP LOCKED
    );
END $$;

-- Makes a changed rule or pause apply at once. The caller holds all lease locks, so no exchange is in progress.
--
-- Unstarted claims are revoked, and have to pass the gate again. Spent tokens stay spent, as far as the new burst holds
-- them, and return at the new rate.
CREATE OR REPLACE FUNCTION meshwork.apply_rule(of_scope integer, pattern text) RETURNS void LANGUAGE plpgsql
{INDEX_PLANS} AS $$
DECLARE
    now_us bigint := 1000 * meshwork.steady_ms(meshwork.unix_ms());
    prefix text := CASE WHEN right(pattern, 1) = '*' THEN left(pattern, -1) END;
BEGIN
    UPDATE ONLY meshwork.job_states s SET {RELEASE}
    WHERE s.state = {CLAIMED} AND s.started IS NULL AND (s.expires_ms IS NULL OR NOT meshwork.is_being_expired(s)) AND EXISTS (
        SELECT FROM meshwork.names_of(1 << of_scope, s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler) v,
            meshwork.gate_of(v.scope, v.name)
        WHERE v.name = pattern OR starts_with(v.name, prefix) OFFSET 0
    );
    UPDATE meshwork.limit_buckets b SET (interval_us, full_us) = (
        SELECT g.interval_us, now_us + ceil(least(greatest(b.full_us - now_us, 0)::numeric * g.interval_us / b.interval_us, g.burst * g.interval_us))
        FROM meshwork.gate_of(b.scope, b.name) g
    )
    WHERE b.scope = of_scope AND (b.name = pattern OR starts_with(b.name, prefix))
        AND (SELECT g.interval_us FROM meshwork.gate_of(b.scope, b.name) g) IS NOT NULL;
END $$;
