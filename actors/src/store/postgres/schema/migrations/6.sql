-- The changes of schema version 6.

-- These columns kept flows from the nodes and handlers of earlier releases.
ALTER TABLE meshwork.job_states DROP COLUMN needs_4, DROP COLUMN is_declared;
ALTER TABLE meshwork.nodes DROP COLUMN generation_of_4;

ALTER TABLE meshwork.job_states ADD COLUMN failing_ms bigint, ADD COLUMN named_by uuid, ADD COLUMN named_run integer,
    ADD COLUMN was_suspended boolean;
CREATE INDEX resuming ON meshwork.job_states ((handler::bigint), priority DESC, tenant, due_ms, seq)
    WHERE was_suspended AND error IS NULL AND (state + 0 = {QUEUED} OR state + 0 = {SCHEDULED} AND due_by + 0 = {PARKED});
CREATE INDEX failed_keys ON meshwork.job_states (unique_of, tenant, unique_key) WHERE unique_key IS NOT NULL AND state IN (6, 7);
ALTER TABLE meshwork.jobs ADD COLUMN first_arguments text;
ALTER TABLE meshwork.handler_defaults ADD COLUMN has_failure_handler boolean NOT NULL DEFAULT false;

CREATE TABLE meshwork.provenance (written_by bigint NOT NULL);
ALTER TABLE meshwork.provenance REPLICA IDENTITY FULL;

DROP INDEX meshwork.due_of, meshwork.parked;
CREATE INDEX due_of ON meshwork.job_states (handler, affinity, priority DESC, tenant, due_ms, seq) WHERE state = {QUEUED} AND has_key;
CREATE INDEX parked ON meshwork.job_states (limit_key, (handler + 0), priority DESC, tenant, due_ms, seq)
    WHERE limit_key IS NOT NULL AND due_by + 0 = {PARKED} AND state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED});
CREATE INDEX tenant_jobs ON meshwork.jobs (tenant, (seq + 0)) WHERE tenant <> 'default';
