-- Lets flows that resume from a suspension pass rate limits. `gates::resuming` in `meshwork-protocol` is the
-- specification.

-- Lists the first `most` resuming flows of each of `lanes` that are due. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.resuming_flows(lanes integer[], level integer, most integer)
RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT s.* FROM unnest(lanes) lane CROSS JOIN LATERAL (
        SELECT * FROM meshwork.job_states s WHERE s.handler::bigint = lane AND {IS_DUE_TO_RESUME} AND s.priority >= level
        ORDER BY s.priority DESC, s.due_ms, s.seq LIMIT most
    ) s
$$;

CREATE OR REPLACE FUNCTION meshwork.has_resuming_flows(lanes integer[]) RETURNS boolean LANGUAGE plpgsql {INDEX_ORDER} AS $$
BEGIN
    RETURN EXISTS (SELECT FROM meshwork.resuming_flows(lanes, -32768, 1));
END $$;

-- Maps the labels of those `gates` that limit concurrency to their free permits. A gate whose lock is busy has none.
CREATE OR REPLACE FUNCTION meshwork.free_permits(me meshwork.caller, gates meshwork.gate[]) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    class CONSTANT integer := meshwork.lock_class('meshwork.limits');
    busy CONSTANT text[] := ARRAY(
        SELECT g.label FROM unnest(gates) g WHERE g.concurrency IS NOT NULL AND NOT pg_try_advisory_xact_lock(class, meshwork.lock_of(g))
    );
    held jsonb := CASE WHEN me.limit_scopes & {KEYLESS_LIMITS} > 0 THEN meshwork.count_held(me.limit_scopes, 'empty') END;
BEGIN
    RETURN (
        SELECT coalesce(jsonb_object_agg(g.label, CASE WHEN g.label = ANY (busy) THEN 0 ELSE m.room END), '{}') FROM unnest(gates) g,
            meshwork.measure(ROW(g.label, g.scope, g.name, g.concurrency, NULL, NULL)::meshwork.gate, held, 'empty', me.steady_ms) m
        WHERE g.concurrency IS NOT NULL
    );
END $$;

-- Chooses and locks up to `room` resuming flows of at least the priority `level` that are under a rate, and whose gates
-- have free permits.
CREATE OR REPLACE FUNCTION meshwork.choose_resuming(
    me meshwork.caller, request jsonb, search meshwork.search, level integer, room integer,
    INOUT gating meshwork.gating, OUT chosen meshwork.candidate[]
) LANGUAGE plpgsql {INDEX_ORDER} AS $$
DECLARE
    skipped CONSTANT jsonb := coalesce(request -> 'skipped', '[]');
    ids uuid[];
    gates meshwork.gate[];
    permits jsonb;
    flow record;
    label text;
BEGIN
    WITH rated AS MATERIALIZED (
        SELECT s.id, s.priority, s.due_ms, s.seq, g.gates FROM meshwork.resuming_flows(search.lanes, level, room + {RESUMING_SKIPPED_MAX}) s
        CROSS JOIN LATERAL (
            SELECT array_agg(g) AS gates
            FROM meshwork.names_of(me.limit_scopes, s.limit_key, s.tenant, s.queue, s.handler) v, meshwork.gate_of(v.scope, v.name) g
            HAVING bool_or(g.interval_us IS NOT NULL)
        ) g
        WHERE meshwork.may_take(s, me) AND NOT (s.suspect AND request ? 'skips_suspects')
            AND NOT skipped ?| ARRAY[s.tenant, search.handlers[array_position(search.lanes, s.handler)] || ' ' || s.tenant]
    )
    SELECT ARRAY(SELECT r.id FROM rated r ORDER BY r.priority DESC, r.due_ms, r.seq), ARRAY(SELECT DISTINCT g FROM rated r, unnest(r.gates) g)
    INTO ids, gates;
    chosen := '{}';
    IF ids = '{}' THEN
        RETURN;
    END IF;
    gating := meshwork.lock_gates(me, gating, gates);
    permits := meshwork.free_permits(me, gates);
    FOR flow IN
        SELECT s.*, ARRAY(
            SELECT v.scope || ' ' || v.name FROM meshwork.names_of(me.limit_scopes, s.limit_key, s.tenant, s.queue, s.handler) v
            WHERE permits ? (v.scope || ' ' || v.name)
        ) AS labels FROM unnest(ids) WITH ORDINALITY u(id, nth) CROSS JOIN LATERAL (
            SELECT s.id, s.ctid AS place, s.due_ms, s.seq, s.due_by, s.limit_key, s.tenant, s.queue, s.handler FROM meshwork.job_states s
            WHERE s.id = u.id AND ({IS_DUE_TO_RESUME}) IS TRUE FOR NO KEY UPDATE SKIP LOCKED
        ) s ORDER BY u.nth
    LOOP
        CONTINUE WHEN flow.labels <> '{}' AND EXISTS (SELECT FROM unnest(flow.labels) l WHERE permits -> l = '0');
        FOREACH label IN ARRAY flow.labels LOOP
            permits := jsonb_set(permits, ARRAY[label], to_jsonb((permits -> label)::integer - 1));
            gating.rooms := jsonb_set(gating.rooms, ARRAY[label], least(gating.rooms -> label, permits -> label));
        END LOOP;
        chosen := chosen || ROW(flow.id, flow.place, flow.due_ms, flow.seq, false, flow.tenant, false)::meshwork.candidate;
        IF flow.due_by = {PARKED} THEN
            gating.drawn := gating.drawn || ROW(flow.limit_key, flow.handler)::meshwork.backlog;
        END IF;
        EXIT WHEN cardinality(chosen) = room;
    END LOOP;
END $$;
