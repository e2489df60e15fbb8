-- Whether the client's statement loads rows straight into this table, as a restore of only the data does. The triggers
-- that complete a new row must leave such rows as they are.
CREATE OR REPLACE FUNCTION meshwork.is_loading(of_table text) RETURNS boolean LANGUAGE plpgsql STABLE
SET standard_conforming_strings = on AS $$
BEGIN
    RETURN (left(current_query(), 500) ~* ('^(\s|--[^\n]*\n)*(COPY|INSERT\s+INTO)\s+"?meshwork"?\."?' || of_table || '\M')) IS TRUE;
END $$;

-- Records that the rows of this database are the original ones. An update sees the `xmin` of the insert, which is also its own.
CREATE OR REPLACE FUNCTION meshwork.record_provenance() RETURNS void LANGUAGE sql AS $$
    INSERT INTO meshwork.provenance (written_by) VALUES (0);
    UPDATE meshwork.provenance SET written_by = xmin::text::bigint WHERE written_by = 0;
$$;

DO $$ BEGIN
    PERFORM meshwork.record_provenance() WHERE NOT EXISTS (SELECT FROM meshwork.provenance);
END $$;

-- Pauses a restored dump that has unfinished work (`store::restore`). A failover, a snapshot and `pg_upgrade` keep every `xmin`.
CREATE OR REPLACE FUNCTION meshwork.pause_if_restored() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM meshwork.provenance p WHERE p.written_by <> p.xmin::text::bigint) THEN
        RETURN;
    END IF;
    -- Other sessions wait here for the first one, and then find nothing to delete.
    DELETE FROM meshwork.provenance p WHERE p.written_by <> p.xmin::text::bigint;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    PERFORM meshwork.record_provenance() WHERE NOT EXISTS (SELECT FROM meshwork.provenance);
    WITH unfinished AS MATERIALIZED (SELECT DISTINCT s.queue FROM ONLY meshwork.job_states s WHERE s.state NOT IN ({FINISHED})),
    paused AS (
        INSERT INTO meshwork.paused (queue, since_ms)
        SELECT DISTINCT coalesce(q.queue, 'default'), meshwork.unix_ms() FROM (
            SELECT queue FROM unfinished UNION SELECT queue FROM meshwork.handlers UNION SELECT queue FROM meshwork.handler_defaults
            UNION SELECT 'default'
        ) q WHERE coalesce(q.queue, 'default') NOT IN ('', ' ')
            AND (EXISTS (SELECT FROM unfinished) OR EXISTS (SELECT FROM meshwork.schedules))
        ON CONFLICT DO NOTHING RETURNING queue
    )
    INSERT INTO meshwork.states AS old (tenant, key, version, record)
    SELECT 'default', '{RESTORE_KEY}', meshwork.unix_ms(), json_agg(queue)::text FROM paused HAVING count(*) > 0
    ON CONFLICT (tenant, key) DO UPDATE SET version = excluded.version, record = (old.record::jsonb || excluded.record::jsonb)::text;
END $$;
