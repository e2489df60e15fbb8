-- Keeps searches cheap while the indexes have many dead entries.
--
-- Until a vacuum, and while any session holds an old snapshot, PostgreSQL keeps the index entries of
-- the jobs that have left. They are at the front of each range, and a probe has to step over them. A search
-- that turns out to be expensive makes the next one note a *floor* for each range, the position of its
-- oldest job. The following ones begin at the floors for a period, and probe only the gaps between
-- the known ranges. A job that appears below a floor, such as one that another node releases, is
-- found when the period ends. The next job of a serial key is nearly always below the floors, so
-- a claim that finds nothing after its node has advanced a key ends the period.
--
-- The floors are part of the *memory*, a JSON value that a claim returns to its node, and that the
-- node sends with its next request. The server keeps no state between calls.
--
-- `limits/backlogs.sql` has the floors of parked jobs, and `limits/held.sql` their exact counterpart for claimed jobs and wakes.

-- Returns a floor that is a single number: 'due_ms' for due and expiry times, or 'unsettled'.
CREATE OR REPLACE FUNCTION meshwork.floor(memory jsonb, name text) RETURNS bigint LANGUAGE sql AS $$
    SELECT CASE WHEN (memory ->> 'until_ms')::bigint > meshwork.server_ms() THEN (memory ->> name)::bigint END
$$;

-- Returns the floor of a range whose oldest job has this position, which is null if it has no job.
CREATE OR REPLACE FUNCTION meshwork.floor_at(me meshwork.caller, due_ms bigint, seq bigint)
RETURNS bigint[] LANGUAGE sql IMMUTABLE AS $$
    SELECT least(ARRAY[due_ms, seq], ARRAY[me.steady_ms - {FLOOR_LAG_MS}, 0])
$$;

-- Returns the position from which a range may have jobs with the caller's affinity.
CREATE OR REPLACE FUNCTION meshwork.own_from(search meshwork.search, r meshwork.range, level smallint)
RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
    floor jsonb := search.floors -> (r.lane || ' ' || level || ' own') -> r.tenant;
BEGIN
    RETURN greatest(ARRAY[r.from_ms, r.from_seq], CASE
        WHEN (floor ->> 2)::bigint = search.period THEN ARRAY[(floor ->> 0)::bigint, (floor ->> 1)::bigint]
    END);
END $$;

-- Returns the floors with that of the caller's own jobs in a range, whose first locked job is `first`.
CREATE OR REPLACE FUNCTION meshwork.note_own_floor(
    me meshwork.caller, search meshwork.search, r meshwork.range, level smallint, first meshwork.candidate
) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    area text := r.lane || ' ' || level;
    floor bigint[] := meshwork.floor_at(me, CASE WHEN first.is_own THEN first.due_ms END, first.seq) || search.period;
BEGIN
    RETURN search.floors || CASE WHEN search.floors -> area ? r.tenant THEN jsonb_build_object(
        area || ' own', coalesce(search.floors -> (area || ' own'), '{}') || jsonb_build_object(r.tenant, floor)
    ) ELSE '{}' END;
END $$;

-- Returns how much of the indexes this transaction has read: entries, and pages.
CREATE OR REPLACE FUNCTION meshwork.index_reads() RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
    index oid;
    entries bigint := 0;
    pages bigint := 0;
BEGIN
    -- Unlike an array literal, these constants follow a `REINDEX CONCURRENTLY`.
    FOREACH index IN ARRAY ARRAY[
        'meshwork.due'::regclass, 'meshwork.due_of'::regclass, 'meshwork.later'::regclass,
        'meshwork.expiring'::regclass, 'meshwork.parked'::regclass, 'meshwork.unsettled_pkey'::regclass
    ] LOOP
        entries := entries + pg_stat_get_xact_tuples_returned(index);
        pages := pages + pg_stat_get_xact_blocks_fetched(index);
    END LOOP;
    RETURN ARRAY[entries, pages];
END $$;

-- Returns the floors for the next claim, as part of the memory. `reads` is the result of `index_reads` at the beginning of
-- this claim, or null if it began at the floors. `work` is the number of jobs that it has changed. Unless it was untidy, no
-- scheduled or expiring job was due before `tidy_ms`.
CREATE OR REPLACE FUNCTION meshwork.next_floors(
    search meshwork.search, memory jsonb, began timestamptz, reads bigint[], work bigint, tidy_ms bigint
) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    now bigint[] := CASE WHEN reads IS NOT NULL THEN meshwork.index_reads() END;
BEGIN
    IF now[1] - reads[1] < 2000 + 12 * work AND now[2] - reads[2] < 200 + 16 * (work + coalesce(cardinality(search.lanes), 0)) THEN
        RETURN '{}';
    ELSIF search.floors IS NULL THEN
        RETURN '{"floors": {}, "period": 0}';
    END IF;
    RETURN jsonb_build_object(
        'floors', search.floors, 'period', search.period,
        -- All nodes together spend a tenth of the time on searches without floors, but no job is hidden for over 5 s.
        'until_ms', CASE WHEN reads IS NULL THEN (memory ->> 'until_ms')::bigint ELSE meshwork.server_ms() + least(
            5000, 1000 * date_part('epoch', clock_timestamp() - began)
                * (SELECT greatest(10 * count(*), 30) FROM meshwork.nodes n WHERE NOT n.reaped)
        )::bigint END,
        'due_ms', coalesce(tidy_ms - {FLOOR_LAG_MS}, meshwork.floor(memory, 'due_ms'), 0),
        -- Unlike a query of the sequence, the function needs only the privilege USAGE.
        'unsettled', CASE WHEN tidy_ms IS NULL THEN meshwork.floor(memory, 'unsettled')
            ELSE coalesce(pg_sequence_last_value('meshwork.unsettled_seq_seq'), 1) - 256 END
    );
END $$;
