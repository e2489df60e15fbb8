-- Repairs tables that were copied without their first rows or without the positions of their sequences.

LOCK TABLE meshwork.store;

DO $$
DECLARE
    -- The version was in the missing row.
    found integer := CASE WHEN to_regprocedure('meshwork.has_older_nodes()') IS NOT NULL THEN 4
        WHEN to_regclass('meshwork.undo_waits') IS NOT NULL THEN CASE WHEN EXISTS (
            SELECT FROM pg_attribute WHERE attrelid = 'meshwork.nodes'::regclass AND attname = 'generation_of_4'
        ) THEN 5 ELSE 6 END
        WHEN to_regtype('meshwork.insertion') IS NOT NULL AND to_regclass('meshwork.announced_ms') IS NOT NULL THEN 3
        WHEN to_regclass('meshwork.announced_ms') IS NOT NULL THEN 2 ELSE 1 END;
BEGIN
    IF EXISTS (SELECT FROM meshwork.store) THEN
        RETURN;
    END IF;
    -- A restore adds the constraints after the rows. Those rows would collide with the ones below.
    IF to_regclass('meshwork.nodes_pkey') IS NULL OR EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = 'meshwork.store'::regclass) THEN
        RAISE 'a restore or a subscription has yet to copy the rows; let it finish, or drop the subscription';
    END IF;
    INSERT INTO meshwork.store (version, id) VALUES (found, ('x' || md5(gen_random_uuid()::text))::bit(64)::bigint & 9223372036854775807);
    INSERT INTO meshwork.nodes (seq, id) OVERRIDING SYSTEM VALUE VALUES ({ANY_NODE}, 'sql') ON CONFLICT DO NOTHING;
    IF found > 1 THEN
        INSERT INTO meshwork.schedule_edition (edition) VALUES (0) ON CONFLICT DO NOTHING;
        INSERT INTO meshwork.census DEFAULT VALUES ON CONFLICT DO NOTHING;
        -- The trigger notes any remaining rules in the new row.
        UPDATE meshwork.limits SET scope = scope;
    END IF;
    IF found >= 6 THEN
        -- Such tables are a copy, so this row matches no `xmin`.
        INSERT INTO meshwork.provenance (written_by) VALUES (-1);
        PERFORM meshwork.note_pauses(false) WHERE EXISTS (SELECT FROM meshwork.limit_pauses);
        UPDATE meshwork.store SET weights_version = 1 WHERE EXISTS (SELECT FROM meshwork.tenant_weights);
    END IF;
    IF found >= 5 THEN
        UPDATE meshwork.store SET oldest = CASE found WHEN 5 THEN 4 ELSE found END;
    END IF;
END $$;

DO $$
DECLARE
    it record;
    highest bigint;
BEGIN
    FOR it IN
        SELECT a.attrelid::regclass AS name, a.attname, pg_get_serial_sequence(a.attrelid::regclass::text, a.attname) AS sequence
        FROM unnest('{job_states, jobs, nodes, handlers, unsettled, steps, mail, limit_wakes, debounced}'::text[]) t(name)
        JOIN pg_attribute a ON a.attrelid = to_regclass('meshwork.' || t.name) AND a.attidentity <> ''
    LOOP
        EXECUTE format('LOCK TABLE %s IN SHARE MODE', it.name);
        EXECUTE format('SELECT max(%I) FROM %s', it.attname, it.name) INTO highest;
        IF highest > coalesce(pg_sequence_last_value(it.sequence), 0) THEN
            -- The position of a sequence that was restarted and not used since is only in its row.
            EXECUTE format('SELECT greatest(last_value, $1) FROM %s', it.sequence) INTO highest USING highest;
            -- Unlike `setval`, a restart is undone if the transaction fails.
            EXECUTE format('ALTER SEQUENCE %s RESTART WITH %s', it.sequence, highest);
            PERFORM nextval(it.sequence);
        END IF;
    END LOOP;
END $$;
