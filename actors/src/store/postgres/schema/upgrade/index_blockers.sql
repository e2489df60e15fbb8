-- Names the transactions that an index build has to wait for, unless they end within a second.
DO $$
DECLARE
    open text[];
    sessions text;
BEGIN
    SET LOCAL client_min_messages = warning;
    FOR polls IN 1..20 LOOP
        PERFORM pg_stat_clear_snapshot();
        SELECT array_agg(l.virtualtransaction), string_agg(DISTINCT {SESSION_OF_LOCK}, ', ') INTO open, sessions
        FROM pg_locks l LEFT JOIN pg_stat_activity s ON s.pid = l.pid JOIN pg_database d ON d.datname = current_database()
        WHERE (open IS NULL OR l.virtualtransaction = ANY (open)) AND l.granted AND l.pid IS DISTINCT FROM pg_backend_pid()
            AND NOT EXISTS (SELECT FROM pg_stat_progress_create_index p WHERE p.pid = l.pid)
            AND (l.locktype = 'virtualxid' AND s.datid = d.oid AND s.usesysid IS NOT NULL AND s.backend_xmin IS NOT NULL
                OR l.database = d.oid AND l.relation = '{table}'::regclass AND l.mode NOT IN ('AccessShareLock', 'RowShareLock'));
        IF open IS NULL THEN
            RETURN;
        END IF;
        PERFORM pg_sleep(0.05);
    END LOOP;
    RAISE WARNING 'an index on {table} has to wait for %', sessions;
END $$;
