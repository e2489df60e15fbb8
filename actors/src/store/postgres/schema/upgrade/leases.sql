-- Locks the tables, and fails if a node holds an unexpired lease. That node would stop with its jobs running.
DO $$
DECLARE
    version integer;
    -- Each expired lease, with its count of renewals.
    expired text[];
    watch_until timestamptz := clock_timestamp();
    is_locked boolean := false;
    holders text;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'meshwork' AND tablename = 'store') THEN
        RETURN;
    END IF;
    version := (SELECT s.version FROM meshwork.store s);
    IF version = 1 THEN
        -- This version stores neither the time of a renewal nor the term, so only waiting shows whether a lease is renewed.
        expired := ARRAY(SELECT (n.seq, n.generation, n.renewals)::text FROM meshwork.nodes n WHERE NOT n.reaped);
        IF expired <> '{}' THEN
            watch_until := watch_until + interval '{LEASE_TERM_DEFAULT_MS} ms';
        END IF;
    ELSE
        expired := ARRAY(
            SELECT (n.seq, n.generation, n.renewals)::text FROM meshwork.nodes n
            LEFT JOIN meshwork.node_reports r ON r.node = n.seq AND r.generation = n.generation
            -- The renewals in a restored backup may be far ahead of this server's clock.
            WHERE NOT n.reaped AND abs(date_part('epoch', clock_timestamp()) * 1000 - n.renewed_ms) >= coalesce(
                -- Before version 4, only a node's report has the term.
                (to_json(n) ->> 'term_ms')::bigint, substring(r.report, '"lease_term_ms":([1-9][0-9]*)')::bigint, {LEASE_TERM_DEFAULT_MS}
            )
        );
    END IF;
    -- Check before locking, so that a refused migration does not stall the nodes. Check again afterwards, because a node may
    -- have registered meanwhile.
    LOOP
        SELECT string_agg(n.id, ', ' ORDER BY n.id) INTO holders FROM meshwork.nodes n
        WHERE NOT n.reaped AND (n.seq, n.generation, n.renewals)::text <> ALL (expired);
        IF holders IS NOT NULL THEN
            RAISE object_in_use USING MESSAGE = format(
                'schema version %s cannot be upgraded while these nodes hold leases: %s; stop them and try again, or if they were '
                'killed, wait until their leases have expired', version, holders
            );
        END IF;
        EXIT WHEN is_locked;
        IF clock_timestamp() < watch_until THEN
            PERFORM pg_sleep(0.1);
        ELSE
            PERFORM meshwork.migration_lock();
            is_locked := true;
        END IF;
    END LOOP;
END $$;
