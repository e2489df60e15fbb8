-- Retires the overloads of `enqueue` that longer ones supersede, because a function cannot gain parameters.
--
-- The application's running statements, views and functions refer to them by object id, so they are not dropped at once. They
-- get another name, which keeps calls unambiguous, and pass their arguments on. A running statement has already chosen
-- the language, so that stays too. A later migration drops them, unless something still depends on one.
DO $$
DECLARE
    version CONSTANT integer := (SELECT version FROM meshwork.store);
    it record;
BEGIN
    FOR it IN
        SELECT o.oid FROM pg_proc o WHERE o.pronamespace = 'meshwork'::regnamespace AND o.proname ~ '^enqueue_v[0-9]+$'
            AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = o.oid)
    LOOP
        EXECUTE format('DROP FUNCTION %s', it.oid::regprocedure);
    END LOOP;
    FOR it IN
        SELECT o.oid, o.prosecdef, o.proargtypes[1] = 'text'::regtype AS is_main,
            (SELECT string_agg(format('%I => $%s', a.name, a.nth), ', ') FROM unnest(o.proargnames) WITH ORDINALITY a(name, nth)) AS arguments
        FROM pg_proc o WHERE o.pronamespace = 'meshwork'::regnamespace AND o.proname = 'enqueue' AND EXISTS (
            SELECT FROM pg_proc n WHERE (n.pronamespace, n.proname) = (o.pronamespace, o.proname)
                AND n.pronargs > o.pronargs AND n.proargnames[:4] = o.proargnames[:4]
        )
    LOOP
        EXECUTE format('ALTER FUNCTION %s RENAME TO enqueue_v%s', it.oid::regprocedure, version);
        -- The other overloads call `enqueue` by name already.
        IF it.is_main THEN
            EXECUTE format(
                'CREATE OR REPLACE FUNCTION meshwork.enqueue_v%s(%s) RETURNS uuid LANGUAGE plpgsql %s SET search_path = pg_catalog, pg_temp AS %L',
                version, pg_get_function_arguments(it.oid), CASE WHEN it.prosecdef THEN 'SECURITY DEFINER' END,
                format('BEGIN RETURN meshwork.enqueue(%s); END', it.arguments)
            );
        END IF;
    END LOOP;
END $$;
