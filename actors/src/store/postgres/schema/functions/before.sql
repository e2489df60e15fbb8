-- Prepares the replacement of the functions while nodes are calling them.

-- A request that waits for these locks is still in the old body of its entry point, whose helpers may be gone afterwards.
-- The new epoch makes it fail in `identify`, and its node then repeats it.
DO $$ BEGIN PERFORM meshwork.migration_lock(); END $$;
UPDATE meshwork.store SET epoch = epoch + 1;

DO $$ BEGIN
    -- A composite type cannot be replaced. This also drops the functions that have one in their signature. The schema
    -- may be shared with an application, whose types can have these names until version 2 takes them.
    IF (SELECT version FROM meshwork.store) >= 2 THEN
        DROP TYPE IF EXISTS meshwork.backlog, meshwork.caller, meshwork.candidate, meshwork.claim,
            meshwork.gating, meshwork.range, meshwork.search CASCADE;
    END IF;
    IF (SELECT version FROM meshwork.store) >= 4 THEN
        DROP TYPE IF EXISTS meshwork.opened CASCADE;
    END IF;
    IF (SELECT version FROM meshwork.store) >= 3 THEN
        DROP TYPE IF EXISTS meshwork.admission, meshwork.due_level, meshwork.head, meshwork.insertion, meshwork.rival CASCADE;
        DROP FUNCTION IF EXISTS meshwork.next_signal(uuid, text), meshwork.answer_to(meshwork.steps),
            meshwork.poll_wait(meshwork.steps, bigint, bigint), meshwork.wake(meshwork.job_states, bigint),
            meshwork.tie_jobs(uuid, text, text, json, text[], jsonb), meshwork.compensate(uuid, uuid[]),
            meshwork.end_family(meshwork.job_states), meshwork.reserved_since(bigint, boolean);
    END IF;
    -- The other functions of earlier versions that are gone, or whose signature has changed.
    DROP FUNCTION IF EXISTS meshwork.settle_rest(uuid[], integer), meshwork.may_start(meshwork.job_states, meshwork.jobs),
        meshwork.may_start(meshwork.job_states, meshwork.jobs, boolean),
        meshwork.settle_waits(uuid[], integer), meshwork.is_gated(integer, text, text, text, text);
END $$;
