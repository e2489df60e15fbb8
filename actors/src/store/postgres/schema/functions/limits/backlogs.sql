-- Reads the parked jobs of a backlog in order, from the floors of its ranges (see `jobs/floors.sql`).
--
-- `floors` maps 'LANE KEY' and then 'PRIORITY TENANT' to [due_ms, seq], or to null if the range has not been searched in this
-- period. It has the ranges from which the node has unparked jobs, and is null while claims are cheap.

-- Lists the parked and offered jobs of a backlog. The planner inlines this function and the other SQL functions here.
CREATE OR REPLACE FUNCTION meshwork.parked_jobs(b meshwork.backlog) RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT * FROM ONLY meshwork.job_states s
    WHERE s.limit_key = b.key AND s.handler + 0 = b.lane AND s.due_by + 0 = {PARKED} AND s.state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED})
$$;

CREATE OR REPLACE FUNCTION meshwork.backlog_name(b meshwork.backlog) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT b.lane::text || ' ' || b.key
$$;

CREATE OR REPLACE FUNCTION meshwork.known_ranges(b meshwork.backlog, floors jsonb)
RETURNS TABLE (name text, level integer, tenant text, from_ms bigint, from_seq bigint, is_searched boolean) LANGUAGE sql IMMUTABLE AS $$
    SELECT f.key, split_part(f.key, ' ', 1)::integer, split_part(f.key, ' ', 2),
        coalesce((f.value ->> 0)::bigint, 0), coalesce((f.value ->> 1)::bigint, 0), f.value <> 'null'
    FROM jsonb_each(floors -> meshwork.backlog_name(b)) f
$$;

-- Splits the tenants from `low` up to but excluding `high` into parts, each of which is one index scan. All but the first begin at a floor.
CREATE OR REPLACE FUNCTION meshwork.split_tenants(b meshwork.backlog, floors jsonb, of_level integer, low text, high text)
RETURNS TABLE (from_tenant text, from_ms bigint, from_seq bigint, to_tenant text) LANGUAGE plpgsql IMMUTABLE ROWS 1 AS $$
DECLARE
    r record;
BEGIN
    from_tenant := low;
    from_ms := 0;
    from_seq := 0;
    IF floors IS NOT NULL THEN
        FOR r IN
            SELECT * FROM meshwork.known_ranges(b, floors) k
            WHERE k.level = of_level AND k.tenant >= low COLLATE "C" AND (k.tenant >= high COLLATE "C") IS NOT TRUE ORDER BY k.tenant COLLATE "C"
        LOOP
            IF r.tenant <> low THEN
                to_tenant := r.tenant;
                RETURN NEXT;
            END IF;
            from_tenant := r.tenant;
            from_ms := r.from_ms;
            from_seq := r.from_seq;
        END LOOP;
    END IF;
    to_tenant := high;
    RETURN NEXT;
END $$;

-- Lists the jobs of one priority whose tenant is at least `low`, and less than `high` if that is given.
CREATE OR REPLACE FUNCTION meshwork.parked_at(b meshwork.backlog, floors jsonb, level integer, low text, high text)
RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT s.* FROM meshwork.split_tenants(b, floors, level, low, high) p CROSS JOIN LATERAL ((
        SELECT * FROM meshwork.parked_jobs(b) s
        WHERE s.priority = level AND (s.tenant, s.due_ms, s.seq) >= (p.from_tenant, p.from_ms, p.from_seq) AND s.tenant < p.to_tenant
        ORDER BY s.tenant, s.due_ms, s.seq
    ) UNION ALL (
        SELECT * FROM meshwork.parked_jobs(b) s
        WHERE s.priority = level AND (s.tenant, s.due_ms, s.seq) >= (p.from_tenant, p.from_ms, p.from_seq) AND p.to_tenant IS NULL
        ORDER BY s.tenant, s.due_ms, s.seq
    )) s
$$;

-- Splits the priorities less than `below` into gaps, each with the known priority that follows it. The last gap has none.
CREATE OR REPLACE FUNCTION meshwork.split_levels(b meshwork.backlog, floors jsonb, below integer)
RETURNS TABLE (gap_below integer, known integer) LANGUAGE plpgsql IMMUTABLE ROWS 1 AS $$
BEGIN
    gap_below := below;
    IF floors IS NOT NULL THEN
        FOR known IN SELECT DISTINCT k.level FROM meshwork.known_ranges(b, floors) k WHERE k.level < below ORDER BY 1 DESC LOOP
            RETURN NEXT;
            gap_below := known;
        END LOOP;
        known := NULL;
    END IF;
    RETURN NEXT;
END $$;

-- Lists the jobs with a priority less than `below`.
CREATE OR REPLACE FUNCTION meshwork.parked_below(b meshwork.backlog, floors jsonb, below integer)
RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT s.* FROM meshwork.split_levels(b, floors, below) l CROSS JOIN LATERAL ((
        SELECT * FROM meshwork.parked_jobs(b) s WHERE s.priority < l.gap_below AND s.priority > coalesce(l.known, -32769)
        ORDER BY s.priority DESC, s.tenant, s.due_ms, s.seq
    ) UNION ALL (
        SELECT * FROM meshwork.parked_at(b, floors, l.known, '', NULL) WHERE l.known IS NOT NULL
    )) s
$$;

-- Returns the last tenant that has jobs of a priority, or a later one that has had some.
CREATE OR REPLACE FUNCTION meshwork.last_tenant(b meshwork.backlog, floors jsonb, of_level integer) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    known text;
BEGIN
    IF floors IS NOT NULL THEN
        SELECT max(k.tenant COLLATE "C") INTO known FROM meshwork.known_ranges(b, floors) k WHERE k.level = of_level;
    END IF;
    RETURN coalesce((
        SELECT s.tenant FROM meshwork.parked_jobs(b) s WHERE s.priority = of_level AND s.tenant > coalesce(known, '') ORDER BY s.tenant DESC LIMIT 1
    ), known);
END $$;

-- Returns the floors in `memory` for a claim that has begun `search`. A new period forgets the backlogs that the last one has not searched.
CREATE OR REPLACE FUNCTION meshwork.recall_floors(search meshwork.search, memory jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    IF search.period = (memory -> 'period')::bigint THEN
        RETURN coalesce(nullif(memory -> 'parked', 'null'), '{}');
    END IF;
    RETURN (
        SELECT coalesce(jsonb_object_agg(b.key, (SELECT jsonb_object_agg(name, NULL) FROM jsonb_object_keys(b.value) name)), '{}')
        FROM jsonb_each(nullif(memory -> 'parked', 'null')) b WHERE jsonb_strip_nulls(b.value) <> '{}'
    );
END $$;

-- Raises the floors of the backlogs that a claim serves to their oldest jobs.
CREATE OR REPLACE FUNCTION meshwork.raise_floors(me meshwork.caller, INOUT gating meshwork.gating) LANGUAGE plpgsql {INDEX_ORDER} AS $$
BEGIN
    SELECT gating.floors || coalesce(jsonb_object_agg(meshwork.backlog_name(b), n.floors), '{}'), array_agg(b) FILTER (WHERE n.is_skimmed)
    INTO gating.floors, gating.skimmed FROM unnest(gating.served) b CROSS JOIN LATERAL (
        SELECT jsonb_object_agg(k.name, meshwork.floor_at(me, s.due_ms, s.seq)) AS floors, bool_and(k.is_searched) AS is_skimmed
        FROM meshwork.known_ranges(b, gating.floors) k LEFT JOIN LATERAL (
            SELECT s.due_ms, s.seq FROM meshwork.parked_jobs(b) s
            WHERE s.priority = k.level AND s.tenant = k.tenant AND (s.due_ms, s.seq) >= (k.from_ms, k.from_seq) ORDER BY s.due_ms, s.seq LIMIT 1
        ) s ON true
    ) n WHERE n.floors IS NOT NULL;
END $$;

-- Returns `floors` with a range, which the next claim searches if it is new.
CREATE OR REPLACE FUNCTION meshwork.add_range(floors jsonb, b meshwork.backlog, level integer, tenant text) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN pg_column_size(floors) < 16384 THEN floors || jsonb_build_object(
        meshwork.backlog_name(b), jsonb_build_object(level::text || ' ' || tenant, NULL) || coalesce(floors -> meshwork.backlog_name(b), '{}')
    ) ELSE floors END
$$;
