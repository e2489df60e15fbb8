-- Schema version 10. `current.sql` describes the resulting tables.

-- An expired lease counts as a crash, unless its process registers again.
ALTER TABLE job_states ADD COLUMN strikes INTEGER NOT NULL DEFAULT 0;
ALTER TABLE nodes ADD COLUMN struck TEXT;
-- The nodes and clients that subscribe to topics. A row is deleted when its process withdraws it or stops renewing it.
CREATE TABLE meshwork_subscribers (
    name TEXT PRIMARY KEY,
    at_ms INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
ALTER TABLE job_states ADD COLUMN deferred_key TEXT;
ALTER TABLE meshwork_mail ADD COLUMN successor TEXT;
CREATE INDEX meshwork_successors ON meshwork_mail (job) WHERE successor IS NOT NULL AND is_read = 0;
ALTER TABLE job_states ADD COLUMN is_declared INTEGER;
