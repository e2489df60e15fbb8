-- The changes of schema version 5.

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
