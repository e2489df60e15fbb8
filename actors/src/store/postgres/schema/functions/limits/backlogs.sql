-- Reads the parked jobs of a backlog in order, from the floors of its ranges (see `jobs/floors.sql`).
--
-- `floors` maps 'LANE KEY' and then 'PRIORITY TENANT' to [due_ms, seq], or to null if the range has not been searched in this
-- period. It has the ranges from which the node has unparked jobs, and is null while claims are cheap.

-- What a turn needs to know about a parked or offered job. `cost` is its cost at the backlog's key.
CREATE TYPE meshwork.parked_job AS (
    id uuid, state smallint, priority smallint, tenant text COLLATE "C", due_ms bigint, seq bigint, suspect boolean, queue text, cost integer
);

-- Lists the parked and offered jobs of a backlog. The planner inlines this function and the other SQL functions here.
CREATE OR REPLACE FUNCTION meshwork.parked_jobs(b meshwork.backlog) RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT * FROM ONLY meshwork.job_states s
    WHERE s.limit_key = b.key AND s.handler + 0 = b.lane AND s.due_by + 0 = {PARKED} AND s.state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED})
$$;

CREATE OR REPLACE FUNCTION meshwork.as_parked(s meshwork.job_states, key text) RETURNS meshwork.parked_job LANGUAGE sql IMMUTABLE AS $$
    SELECT ROW(
        s.id, s.state, s.priority, s.tenant, s.due_ms, s.seq, s.suspect, coalesce(s.queue, 'default'), coalesce((s.limit_costs -> key)::integer, 1)
    )::meshwork.parked_job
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

-- Returns up to `most` jobs of one priority, from a position in the index up to but excluding the tenant `high`, if that is given.
CREATE OR REPLACE FUNCTION meshwork.parked_from(
    b meshwork.backlog, level integer, low text, from_ms bigint, from_seq bigint, high text, most integer
) RETURNS meshwork.parked_job[] LANGUAGE plpgsql AS $$
BEGIN
    IF high IS NULL THEN
        RETURN ARRAY(
            SELECT meshwork.as_parked(s, b.key) FROM meshwork.parked_jobs(b) s
            WHERE s.priority = level AND (s.tenant, s.due_ms, s.seq) >= (low, from_ms, from_seq) ORDER BY s.tenant, s.due_ms, s.seq LIMIT most
        );
    END IF;
    RETURN ARRAY(
        SELECT meshwork.as_parked(s, b.key) FROM meshwork.parked_jobs(b) s
        WHERE s.priority = level AND (s.tenant, s.due_ms, s.seq) >= (low, from_ms, from_seq) AND s.tenant < high
        ORDER BY s.tenant, s.due_ms, s.seq LIMIT most
    );
END $$;

-- Returns up to `most` jobs of one priority whose tenant is at least `low`, and less than `high` if that is given. It begins a
-- new index scan at each floor.
CREATE OR REPLACE FUNCTION meshwork.parked_at(b meshwork.backlog, floors jsonb, of_level integer, low text, high text, most integer)
RETURNS meshwork.parked_job[] LANGUAGE plpgsql AS $$
DECLARE
    jobs meshwork.parked_job[] := '{}';
    from_ms bigint := 0;
    from_seq bigint := 0;
    r record;
BEGIN
    IF floors IS NOT NULL THEN
        FOR r IN
            SELECT * FROM meshwork.known_ranges(b, floors) k
            WHERE k.level = of_level AND k.tenant >= low COLLATE "C" AND (k.tenant >= high COLLATE "C") IS NOT TRUE ORDER BY k.tenant COLLATE "C"
        LOOP
            IF r.tenant <> low COLLATE "C" THEN
                jobs := jobs || meshwork.parked_from(b, of_level, low, from_ms, from_seq, r.tenant COLLATE "C", most - cardinality(jobs));
                IF cardinality(jobs) = most THEN
                    RETURN jobs;
                END IF;
            END IF;
            low := r.tenant;
            from_ms := r.from_ms;
            from_seq := r.from_seq;
        END LOOP;
    END IF;
    RETURN jobs || meshwork.parked_from(b, of_level, low COLLATE "C", from_ms, from_seq, high, most - cardinality(jobs));
END $$;

-- Returns up to `most` jobs with a priority less than `below`. One index scan reads each gap between the priorities that have floors.
CREATE OR REPLACE FUNCTION meshwork.parked_below(b meshwork.backlog, floors jsonb, below integer, most integer)
RETURNS meshwork.parked_job[] LANGUAGE plpgsql AS $$
DECLARE
    jobs meshwork.parked_job[] := '{}';
    known integer;
BEGIN
    LOOP
        IF floors IS NOT NULL THEN
            SELECT max(k.level) INTO known FROM meshwork.known_ranges(b, floors) k WHERE k.level < below;
        END IF;
        jobs := jobs || ARRAY(
            SELECT meshwork.as_parked(s, b.key) FROM meshwork.parked_jobs(b) s WHERE s.priority < below AND s.priority > coalesce(known, -32769)
            ORDER BY s.priority DESC, s.tenant, s.due_ms, s.seq LIMIT most - cardinality(jobs)
        );
        EXIT WHEN known IS NULL OR cardinality(jobs) = most;
        jobs := jobs || meshwork.parked_at(b, floors, known, '', NULL, most - cardinality(jobs));
        EXIT WHEN cardinality(jobs) = most;
        below := known;
    END LOOP;
    RETURN jobs;
END $$;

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
