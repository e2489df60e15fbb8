-- The changes of schema version 5. Its functions serve nodes of version 4, but no older ones.

-- Refuses to migrate while an older node holds an unexpired lease, because that node would stop with its jobs running.
-- The tables are locked, so no lease is registered or renewed meanwhile. An older node states its lease term only in its
-- report. Until it has reported, a minute is assumed.
DO $$
DECLARE
    older_nodes text := (
        SELECT string_agg(n.id, ', ' ORDER BY n.id) FROM meshwork.nodes n
        LEFT JOIN meshwork.node_reports r ON r.node = n.seq AND r.generation = n.generation
        WHERE NOT n.reaped AND n.generation > coalesce(n.generation_of_4, 0)
            -- The renewals in a restored backup may be far ahead of this server's clock.
            AND n.renewed_ms < date_part('epoch', clock_timestamp() + interval '1 min') * 1000
            -- `now()` is from before the locks, which may have delayed a renewal.
            AND n.renewed_ms > date_part('epoch', now()) * 1000 - coalesce(substring(r.report, '"lease_term_ms":([1-9][0-9]*)')::bigint, 60000)
    );
BEGIN
    IF older_nodes IS NOT NULL THEN
        RAISE object_in_use USING MESSAGE = format(
            'schema version 5 needs nodes of release 0.1.3 or later, but these older nodes hold leases: %s; upgrade them to 0.1.3 '
            'first, or stop them and repeat the migration once their leases have ended', older_nodes
        );
    END IF;
END $$;

UPDATE meshwork.store SET oldest = 4;

-- An expired lease counts as a crash, unless its process registers again.
ALTER TABLE meshwork.job_states ADD COLUMN strikes integer NOT NULL DEFAULT 0;
ALTER TABLE meshwork.nodes ADD COLUMN struck text;
-- The table holds only the traffic in flight, so its indexes are built under the lock.
ALTER TABLE meshwork.parcels ADD COLUMN written_by bigint NOT NULL DEFAULT 0;
CREATE INDEX parcels_by_receiver ON meshwork.parcels (receiver, written_by);
CREATE INDEX parcels_by_age ON meshwork.parcels (at_ms);

-- The nodes and clients that subscribe to topics. A row is deleted when its process withdraws it or stops renewing it.
CREATE TABLE meshwork.subscribers (
    name text COLLATE "C" PRIMARY KEY,
    at_ms bigint NOT NULL
);
ALTER TABLE meshwork.job_states ADD COLUMN deferred_key text COLLATE "C";
ALTER TABLE meshwork.mail ADD COLUMN successor text;
ALTER TABLE meshwork.job_states ADD COLUMN is_declared boolean;
