-- Lists the claimed jobs without reading the dead index entries of earlier claims.
--
-- A count of permits must miss no job, so it cannot begin at a floor (see `jobs/floors.sql`). Instead, the indexes of
-- claimed jobs are ordered by `claimed_in`, the id of the transaction that claimed the job. A transaction that has ended, and
-- none of whose jobs is still claimed, never has a claimed job again. A count therefore reads only the *spans* of the other ids.
--
-- Spans stay correct for a whole epoch, however old they are. They are part of the node's memory, under 'held'.

-- Makes the spans in `memory` apply until the end of the transaction.
CREATE OR REPLACE FUNCTION meshwork.recall_spans(epoch bigint, memory jsonb) RETURNS text LANGUAGE sql AS $$
    SELECT CASE WHEN (memory -> 'held' -> 'epoch')::bigint = epoch THEN set_config('meshwork.spans', memory -> 'held' ->> 'spans', true) END
$$;

-- Returns the spans in ascending order. The planner inlines this function and the next three.
CREATE OR REPLACE FUNCTION meshwork.spans() RETURNS int8range[] LANGUAGE sql STABLE AS $$
    SELECT coalesce(nullif(current_setting('meshwork.spans', true), '')::int8range[], ARRAY[int8range(0, 9223372036854775807)])
$$;

CREATE OR REPLACE FUNCTION meshwork.claimed_jobs() RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT s.* FROM unnest(meshwork.spans()) span CROSS JOIN LATERAL (
        SELECT * FROM ONLY meshwork.job_states s WHERE s.state = {CLAIMED} AND {IS_IN(span)} OFFSET 0
    ) s
$$;

CREATE OR REPLACE FUNCTION meshwork.claims_of(node integer) RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT s.* FROM unnest(meshwork.spans()) span CROSS JOIN LATERAL (
        SELECT * FROM ONLY meshwork.job_states s WHERE s.state = {CLAIMED} AND {IS_IN(span)} AND s.owner = node OFFSET 0
    ) s
$$;

-- Lists the jobs that hold a permit of their only limit key `key`, or those that have costs if `key` is ''.
CREATE OR REPLACE FUNCTION meshwork.permit_holders(key text) RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT s.* FROM unnest(meshwork.spans()) span CROSS JOIN LATERAL (
        SELECT * FROM ONLY meshwork.job_states s WHERE s.limit_key IS NOT NULL AND s.state + 0 = {CLAIMED}
            AND CASE WHEN s.limit_costs IS NULL THEN s.limit_key ELSE '' END = key AND {IS_IN(span)} OFFSET 0
    ) s
$$;

-- Returns `memory` with the spans for the next request. `last` is the memory that came with this one.
--
-- Narrowing the spans reads all claimed jobs, so it waits until about as many further transactions have begun as hold
-- claims. Each span costs every count an index probe, so only the three widest gaps are left out.
CREATE OR REPLACE FUNCTION meshwork.note_spans(epoch bigint, last jsonb, memory jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    held jsonb := CASE WHEN (last -> 'held' -> 'epoch')::bigint = epoch THEN last -> 'held' END;
    own bigint := pg_current_xact_id_if_assigned()::text;
BEGIN
    IF pg_snapshot_xmax(pg_current_snapshot())::text::bigint < (held -> 'until')::bigint THEN
        RETURN memory || jsonb_build_object('held', held);
    END IF;
    -- One statement, so that each transaction is either in progress or has its claims listed.
    WITH holders AS MATERIALIZED (SELECT DISTINCT s.claimed_in AS id FROM meshwork.claimed_jobs() s),
    horizon AS MATERIALIZED (
        -- After a crash, the server reuses the ids above the last one that it has logged. The last span must include them.
        SELECT x.next, least(x.next, greatest(
            own, (SELECT max(id) FROM holders), (SELECT max(lower(span)) FROM unnest(meshwork.spans()) span)
        )) AS id FROM (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint) x(next)
    ),
    ids AS (
        SELECT u.id, u.id - lag(u.id) OVER (ORDER BY u.id) AS gap FROM (
            SELECT id FROM holders UNION SELECT pg_snapshot_xip(pg_current_snapshot())::text::bigint UNION SELECT id FROM horizon
        ) u, horizon h WHERE u.id <= h.id
    ),
    firsts AS (SELECT id, gap FROM ids WHERE gap IS NULL OR gap > 64 ORDER BY gap DESC NULLS FIRST LIMIT 4)
    SELECT jsonb_build_object(
        'epoch', epoch, 'until', (SELECT next FROM horizon) + 8 + (SELECT count(*) FROM holders), 'spans', array_agg(span ORDER BY span)::text
    ) INTO held FROM (
        SELECT int8range(id, coalesce(lead(id - gap + 1) OVER (ORDER BY id), 9223372036854775807)) FROM firsts
    ) f(span);
    RETURN memory || jsonb_build_object('held', held);
END $$;
