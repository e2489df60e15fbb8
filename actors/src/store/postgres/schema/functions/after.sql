-- Gives privileges to the functions that this migration has created. Those that it has replaced keep their own.
--
-- A function cannot gain parameters, so a longer `enqueue` takes over the privileges of the one that it supersedes.
-- `reserve_keys` and `signal` get the same ones, and the steps of `enqueue_json` get that function's. All steps get the
-- owner and the grants of `exchange`, so that the nodes can go on without new grants.
DO $$
DECLARE
    kept oid[] := current_setting('meshwork.kept_functions');
    it record;
    role text;
BEGIN
    FOR it IN
        SELECT n.oid::regprocedure AS new, o.oid::regprocedure AS old, n.proname = 'enqueue' AS is_superseded,
            o.proname = 'enqueue' AS is_for_applications,
            o.proowner::regrole AS owner, coalesce(n.proacl, acldefault('f', n.proowner)) AS new_grants,
            coalesce(o.proacl, acldefault('f', o.proowner)) AS old_grants
        FROM pg_proc n JOIN pg_proc o ON o.oid = ANY (kept) AND CASE
            WHEN n.proname = 'enqueue' THEN o.proname = 'enqueue' AND o.proargtypes[1] = n.proargtypes[1]
                AND o.proargnames[:4] = n.proargnames[:4]
            WHEN n.proname IN ('reserve_keys', 'signal') THEN
                o.proname = 'enqueue' AND o.proargtypes[1] = 'text'::regtype AND o.proargnames[1] = 'handler'
            WHEN starts_with(n.proname, 'json_') AND o.proname = 'enqueue_json' THEN o.proargtypes[0] = 'text'::regtype
            ELSE o.proname = 'exchange' AND o.proargnames[:4] = '{epoch, name, generation, stamp}'
        END
        WHERE n.pronamespace = 'meshwork'::regnamespace AND n.oid <> ALL (kept)
    LOOP
        IF it.is_for_applications THEN
            FOR role IN SELECT nullif(a.grantee, 0)::regrole FROM aclexplode(it.new_grants) a WHERE a.grantee <> a.grantor LOOP
                EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s', it.new, coalesce(role, 'PUBLIC'));
            END LOOP;
        END IF;
        IF it.is_superseded THEN
            EXECUTE format('DROP FUNCTION %s', it.old);
        ELSE
            EXECUTE format('ALTER FUNCTION %s OWNER TO %s', it.new, it.owner);
        END IF;
        FOR role IN
            SELECT coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC')
                || CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' ELSE '' END
            FROM aclexplode(it.old_grants) a
        LOOP
            EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', it.new, role);
        END LOOP;
    END LOOP;
END $$;
