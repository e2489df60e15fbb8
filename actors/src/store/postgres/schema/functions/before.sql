-- Drops the types and functions that cannot be replaced in place. Applications reach none of them.

-- A client that is still connected then has to `resume`, which tells it the new schema version.
UPDATE meshwork.store SET epoch = epoch + 1;

-- A composite type cannot be replaced, and neither can the functions that have one in their signature.
DO $$
DECLARE
    types regtype[] := ARRAY(
        SELECT t.oid FROM (VALUES
            (2, '{backlog, caller, candidate, claim, gating, range, search}'::text[]),
            (3, '{admission, due_level, head, insertion, rival}'),
            (4, '{opened}'),
            (5, '{timer_survey}'),
            (6, '{parked_job, saving, wake_change}')
        ) v(since, names), unnest(v.names) name, pg_type t
        -- Upgrades up to version 5 kept each old type under the second name.
        WHERE t.typnamespace = 'meshwork'::regnamespace AND t.typname IN (name, name || '_before_migration')
            -- The schema may be shared with an application, whose types can have these names until a version takes them.
            AND v.since <= (SELECT version FROM meshwork.store)
    );
    dependant regprocedure;
BEGIN
    FOR dependant IN
        SELECT DISTINCT d.objid FROM pg_type t JOIN pg_depend d ON d.refobjid IN (t.oid, t.typarray)
        WHERE t.oid = ANY (types) AND d.classid = 'pg_proc'::regclass AND d.refclassid = 'pg_type'::regclass
    LOOP
        EXECUTE format('DROP FUNCTION %s', dependant);
    END LOOP;
    IF types <> '{}' THEN
        EXECUTE format('DROP TYPE %s', array_to_string(types, ', '));
    END IF;
END $$;

DO $$ BEGIN
    IF (SELECT version FROM meshwork.store) >= 2 THEN
        DROP FUNCTION IF EXISTS meshwork.exchange, meshwork.renew;
        DROP FUNCTION IF EXISTS meshwork.measure(meshwork.gate, jsonb, int8range, bigint);
    END IF;
    IF (SELECT version FROM meshwork.store) >= 3 THEN
        DROP FUNCTION IF EXISTS meshwork.next_signal(uuid, text), meshwork.answer_to(meshwork.steps),
            meshwork.poll_wait(meshwork.steps, bigint, bigint),
            meshwork.tie_jobs(uuid, text, text, json, text[], jsonb), meshwork.compensate(uuid, uuid[]),
            meshwork.reserved_since(bigint, boolean),
            meshwork.post_turns(bigint, integer, text);
    END IF;
    IF (SELECT version FROM meshwork.store) >= 4 THEN
        DROP FUNCTION IF EXISTS meshwork.has_older_nodes(), meshwork.needs_4(text, bigint), meshwork.mark_flow,
            meshwork.nudge_node(integer, integer, boolean, smallint, bigint), meshwork.append_output, meshwork.swap_parcels,
            meshwork.solo_step(bigint, integer, uuid, bigint, text, text, bigint, boolean),
            meshwork.solo_wait(bigint, integer, uuid, bigint, text, text, bigint, bigint, boolean),
            meshwork.solo_child(bigint, integer, uuid, bigint, text, text, text, bigint, bigint, uuid, text, text, boolean, boolean, boolean);
    END IF;
    -- The other functions of earlier versions that are gone, or whose signature has changed.
    DROP FUNCTION IF EXISTS meshwork.settle_rest(uuid[], integer),
        meshwork.settle_waits(uuid[], integer), meshwork.is_gated(integer, text, text, text, text),
        meshwork.names_of(integer, text, text, text, integer),
        meshwork.successor_id(uuid, bigint), meshwork.record_defaults(integer, text[], text[], bigint[]),
        meshwork.calls_of(integer[], uuid[], text[], bigint[]);
END $$;
