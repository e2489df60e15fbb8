-- The changes of schema version 6.

-- These columns kept flows from the nodes and handlers of earlier releases.
ALTER TABLE meshwork.job_states DROP COLUMN needs_4, DROP COLUMN is_declared;
ALTER TABLE meshwork.nodes DROP COLUMN generation_of_4;

ALTER TABLE meshwork.job_states ADD COLUMN failing_ms bigint;
ALTER TABLE meshwork.jobs ADD COLUMN first_arguments text;
-- An at-most-once job has one attempt, whichever producer enqueued it.
UPDATE meshwork.jobs SET max_attempts = 1 WHERE at_most_once AND max_attempts <> 1;
