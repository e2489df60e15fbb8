-- The indexes that schema version 4 adds to existing tables. They index expressions rather than columns, so that the
-- planner cannot choose another index for their queries.

-- Releases 0.1.3 and 0.1.4 built them outside the transaction, so an interrupted upgrade may have left them behind.
DO $$
DECLARE
    it regclass;
BEGIN
    FOR it IN
        SELECT i.indexrelid FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
        WHERE i.indrelid IN ('meshwork.mail'::regclass, 'meshwork.steps'::regclass)
            AND c.relname ~ '^(signal_ids|pending_mail|open_waits|ties_by_time)(_invalid)?$'
    LOOP
        EXECUTE format('DROP INDEX %s', it);
    END LOOP;
END $$;

CREATE INDEX signal_ids ON meshwork.mail ((job::text || source || ' ' || id)) WHERE child IS NULL;
CREATE INDEX pending_mail ON meshwork.mail ((job::text || source), seq)
    WHERE CASE WHEN source LIKE 'signal %' THEN NOT is_read ELSE ready_ms IS NULL END;
CREATE INDEX open_waits ON meshwork.steps (
    (job::text || CASE WHEN strpos(awaits, chr(10)) = 0 THEN awaits ELSE '' END) COLLATE "C", (token + 0)
) WHERE awaits IS NOT NULL;
-- A temporary index, which `4.sql` uses and then drops.
CREATE INDEX ties_by_time ON meshwork.mail ((coalesce(ready_ms, at_ms))) WHERE source NOT LIKE 'signal %';
