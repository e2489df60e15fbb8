-- The changes of schema version 6.

-- These columns kept flows from the nodes and handlers of earlier releases.
ALTER TABLE meshwork.job_states DROP COLUMN needs_4, DROP COLUMN is_declared;
ALTER TABLE meshwork.nodes DROP COLUMN generation_of_4;
