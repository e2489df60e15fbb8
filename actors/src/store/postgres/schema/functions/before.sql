-- Prepares the replacement of the functions while nodes are calling them.

-- A request that waits for these locks is still in the old body of its entry point, whose helpers may be gone afterwards.
-- The new epoch makes it fail in `identify`, and its node then repeats it.
DO $$ BEGIN PERFORM meshwork.migration_lock(); END $$;
UPDATE meshwork.store SET epoch = epoch + 1;

-- A composite type cannot be replaced, and neither can the functions that have one in their signature. The old type stays
-- under another name until the next migration, because a session's first call of a function may be waiting to open it.
DO $$
DECLARE
    it record;
    dependant regprocedure;
BEGIN
    -- The schema may be shared with an application, whose types can have these names until a version takes them.
    FOR it IN
        SELECT t.oid, t.typarray, t.typname, t.typname || '_before_migration' AS retired FROM (VALUES
            (2, '{backlog, caller, candidate, claim, gating, range, search}'::name[]),
            (3, '{admission, due_level, head, insertion, rival}'),
            (4, '{opened}'),
            (5, '{timer_survey}')
        ) v(since, names) JOIN pg_type t ON t.typname = ANY (v.names) AND t.typnamespace = 'meshwork'::regnamespace
        WHERE v.since <= (SELECT version FROM meshwork.store)
    LOOP
        FOR dependant IN
            SELECT DISTINCT d.objid FROM pg_depend d
            WHERE d.classid = 'pg_proc'::regclass AND d.refclassid = 'pg_type'::regclass AND d.refobjid IN (it.oid, it.typarray)
        LOOP
            EXECUTE format('DROP FUNCTION %s', dependant);
        END LOOP;
        EXECUTE format('DROP TYPE IF EXISTS meshwork.%I CASCADE', it.retired);
        EXECUTE format('ALTER TYPE meshwork.%I RENAME TO %I', it.typname, it.retired);
    END LOOP;
END $$;

DO $$ BEGIN
    IF (SELECT version FROM meshwork.store) >= 3 THEN
        DROP FUNCTION IF EXISTS meshwork.next_signal(uuid, text), meshwork.answer_to(meshwork.steps),
            meshwork.poll_wait(meshwork.steps, bigint, bigint), meshwork.wake(meshwork.job_states, bigint),
            meshwork.tie_jobs(uuid, text, text, json, text[], jsonb), meshwork.compensate(uuid, uuid[]),
            meshwork.end_family(meshwork.job_states), meshwork.reserved_since(bigint, boolean),
            meshwork.post_turns(bigint, integer, text);
    END IF;
    IF (SELECT version FROM meshwork.store) >= 4 THEN
        DROP FUNCTION IF EXISTS meshwork.has_older_nodes(), meshwork.needs_4(text, bigint), meshwork.mark_flow(uuid, boolean, boolean),
            meshwork.nudge_node(integer, integer, boolean, smallint, bigint);
    END IF;
    -- The other functions of earlier versions that are gone, or whose signature has changed.
    DROP FUNCTION IF EXISTS meshwork.settle_rest(uuid[], integer), meshwork.may_start(meshwork.job_states, meshwork.jobs),
        meshwork.may_start(meshwork.job_states, meshwork.jobs, boolean),
        meshwork.settle_waits(uuid[], integer), meshwork.is_gated(integer, text, text, text, text);
END $$;
