-- Lists the claimed jobs and the wakes without reading the dead index entries of earlier ones.
--
-- A count of permits must miss no job, so it cannot begin at a floor (see `jobs/floors.sql`). Instead, the indexes of
-- claimed jobs are ordered by `claimed_in`, the id of the transaction that claimed the job. A transaction that has ended, and
-- none of whose jobs is still claimed, never has a claimed job again. A count therefore reads only the *spans* of the other ids.
-- The wakes that every claim checks have spans too. Those that wait for a time have none, because there can be any number of them.
--
-- Spans stay correct for a whole epoch, however old they are. They are part of the node's memory, under 'spans'.

-- Makes `spans` apply until the end of the transaction, if they are of this epoch.
CREATE OR REPLACE FUNCTION meshwork.recall_spans(epoch bigint, spans jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN (spans -> 'epoch')::bigint = epoch THEN
        set_config('meshwork.spans_of_claims', spans ->> 'claims', true) || set_config('meshwork.spans_of_wakes', spans ->> 'wakes', true)
    END IS NOT NULL;
END $$;

-- Returns the spans of 'claims' or 'wakes' in ascending order. The planner inlines the SQL functions in this file.
CREATE OR REPLACE FUNCTION meshwork.spans(kind text) RETURNS int8range[] LANGUAGE sql STABLE AS $$
    SELECT coalesce(nullif(current_setting('meshwork.spans_of_' || kind, true), '')::int8range[], ARRAY[int8range(0, 9223372036854775807)])
$$;

CREATE OR REPLACE FUNCTION meshwork.claimed_jobs() RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT s.* FROM unnest(meshwork.spans('claims')) span CROSS JOIN LATERAL (
        SELECT * FROM ONLY meshwork.job_states s WHERE s.state = {CLAIMED} AND {IS_IN(s.claimed_in, span)} OFFSET 0
    ) s
$$;

CREATE OR REPLACE FUNCTION meshwork.claims_of(node integer) RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT s.* FROM unnest(meshwork.spans('claims')) span CROSS JOIN LATERAL (
        SELECT * FROM ONLY meshwork.job_states s WHERE s.state = {CLAIMED} AND {IS_IN(s.claimed_in, span)} AND s.owner = node OFFSET 0
    ) s
$$;

-- Lists the jobs that hold a permit of their only limit key `key`, or those that have costs if `key` is ''.
CREATE OR REPLACE FUNCTION meshwork.permit_holders(key text) RETURNS TABLE (started bigint, resumes boolean, limit_costs jsonb) LANGUAGE sql STABLE AS $$
    SELECT s.* FROM unnest(meshwork.spans('claims')) span CROSS JOIN LATERAL (
        SELECT s.started, {RESUMES}, s.limit_costs FROM ONLY meshwork.job_states s WHERE s.limit_key IS NOT NULL AND s.state + 0 = {CLAIMED}
            AND CASE WHEN s.limit_costs IS NULL THEN s.limit_key ELSE '' END = key AND {IS_IN(s.claimed_in, span)} OFFSET 0
    ) s
$$;

-- Lists the wakes of a key. The newest of a span come first, because an application's transaction knows no spans.
CREATE OR REPLACE FUNCTION meshwork.wakes_of(of_key text) RETURNS SETOF meshwork.limit_wakes LANGUAGE sql STABLE AS $$
    SELECT w.* FROM unnest(meshwork.spans('wakes') || int8range(-1, 0)) span CROSS JOIN LATERAL (
        SELECT * FROM meshwork.limit_wakes w WHERE w.key = of_key AND {WAKE_POSITION} >= lower(span) AND {WAKE_POSITION} < upper(span)
        ORDER BY {WAKE_POSITION} DESC
    ) w
$$;

-- Lists the wakes of a lane that every claim checks, if they were last checked under `of_rules`. New wakes have the rules 0.
CREATE OR REPLACE FUNCTION meshwork.open_wakes(of_lane integer, of_rules bigint) RETURNS SETOF meshwork.limit_wakes LANGUAGE sql STABLE AS $$
    SELECT w.* FROM unnest(meshwork.spans('wakes')) span CROSS JOIN LATERAL (
        SELECT * FROM meshwork.limit_wakes w WHERE w.lane = of_lane AND w.rules = of_rules AND w.check_ms = 0 AND {IS_IN(w.added_in, span)} OFFSET 0
    ) w
$$;

-- Lists the wakes of a lane that have not been checked under `of_rules`.
CREATE OR REPLACE FUNCTION meshwork.unchecked_wakes(of_lane integer, of_rules bigint) RETURNS SETOF meshwork.limit_wakes LANGUAGE sql STABLE AS $$
    SELECT * FROM meshwork.open_wakes(of_lane, 0) UNION ALL (
        SELECT * FROM meshwork.limit_wakes w WHERE w.lane = of_lane AND w.rules > 0 AND w.rules < of_rules ORDER BY w.rules, w.check_ms
    )
$$;

CREATE OR REPLACE FUNCTION meshwork.wake_positions(spans int8range[]) RETURNS SETOF bigint LANGUAGE sql STABLE AS $$
    SELECT w.id FROM unnest(spans) span CROSS JOIN LATERAL (
        SELECT {WAKE_POSITION} + 0 FROM meshwork.limit_wakes w WHERE {WAKE_POSITION} + 0 >= lower(span) AND {WAKE_POSITION} + 0 < upper(span) ORDER BY 1
    ) w(id)
$$;

-- Returns new spans of a kind. `ids` has the transaction of each row that the snapshot `seen` shows, or of the first `most` rows. Each
-- span costs every search an index probe, so only the three widest gaps are left out.
CREATE OR REPLACE FUNCTION meshwork.narrow_spans(kind text, ids bigint[], most integer, seen pg_snapshot) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    newest bigint := (SELECT max(id) FROM unnest(ids) id);
    -- After a crash, the server reuses the ids above the last one that it has logged. The last span must include them.
    horizon bigint := least(pg_snapshot_xmax(seen)::text::bigint, CASE WHEN cardinality(ids) = most THEN newest END, greatest(
        pg_current_xact_id_if_assigned()::text::bigint, newest, lower((meshwork.spans(kind))[cardinality(meshwork.spans(kind))])
    ));
BEGIN
    RETURN ARRAY(
        SELECT int8range(f.id, coalesce(lead(f.id - f.gap + 1) OVER (ORDER BY f.id), 9223372036854775807)) FROM (
            SELECT * FROM (
                SELECT u.id, u.id - lag(u.id) OVER (ORDER BY u.id) AS gap
                FROM (SELECT unnest(ids || horizon) UNION SELECT pg_snapshot_xip(seen)::text::bigint) u(id) WHERE u.id <= horizon
            ) g WHERE g.gap IS NULL OR g.gap > 64 ORDER BY g.gap DESC NULLS FIRST LIMIT 4
        ) f ORDER BY f.id
    );
END $$;

-- Returns `memory` with the spans for the next request. `last` is the memory that came with this one.
--
-- Narrowing the spans reads the rows in them, so it waits for about as many further transactions as have such rows. It waits
-- longer while few jobs are claimed, because each transaction then leaves few dead entries.
CREATE OR REPLACE FUNCTION meshwork.note_spans(epoch bigint, last jsonb, memory jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    spans jsonb := CASE WHEN (last -> 'spans' -> 'epoch')::bigint = epoch THEN last -> 'spans' END;
BEGIN
    IF (pg_snapshot_xmax(pg_current_snapshot())::text::bigint < (spans -> 'until')::bigint) IS NOT TRUE THEN
        -- One statement, so that each transaction is either in progress or has its rows listed.
        SELECT jsonb_build_object(
            'epoch', epoch, 'until', pg_snapshot_xmax(n.seen)::text::bigint + 8 + cardinality(n.claims) + cardinality(n.wakes) / 8 + 512 / (8 + n.jobs),
            'claims', meshwork.narrow_spans('claims', n.claims, NULL, n.seen), 'wakes', meshwork.narrow_spans('wakes', n.wakes, 1024, n.seen)
        ) INTO spans FROM (
            SELECT pg_current_snapshot(), coalesce(array_agg(DISTINCT s.claimed_in), '{}'), count(*),
                ARRAY(SELECT * FROM meshwork.wake_positions(meshwork.spans('wakes')) LIMIT 1024) FROM meshwork.claimed_jobs() s OFFSET 0
        ) n(seen, claims, jobs, wakes);
    END IF;
    RETURN memory || jsonb_build_object('spans', spans);
END $$;
