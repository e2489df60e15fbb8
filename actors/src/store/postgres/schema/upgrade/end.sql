-- Ends the transaction of a migration.

-- Gives each object that it has created the owner and the privileges of a model from before the migration, so that they
-- depend neither on the migrating role nor on its default privileges. Replaced objects keep their own.
DO $$
DECLARE
    this_xact CONSTANT bigint := pg_current_xact_id()::text;
    it record;
    role text;
    privilege record;
BEGIN
    FOR it IN
        WITH old AS MATERIALIZED (
            SELECT * FROM json_to_recordset(current_setting('meshwork.objects_before')::json)
                o(kind text, id oid, name text, identity text, owner oid, acl aclitem[])
        ),
        new AS MATERIALIZED (SELECT * FROM meshwork.migration_objects() n WHERE (n.kind, n.id) NOT IN (SELECT o.kind, o.id FROM old o))
        SELECT n.kind, n.identity, n.owner AS creator, n.acl AS initial_acl, coalesce(model.owner, store.owner) AS owner,
            coalesce(model.acl, acldefault(CASE n.kind WHEN 'TYPE' THEN 'T' ELSE 'f' END::"char", store.owner)) AS acl
        FROM new n JOIN old store ON store.kind = 'TABLE' AND store.name = 'store' LEFT JOIN LATERAL (
            -- The first of these prefixes that an old object has.
            SELECT o.owner, o.acl FROM unnest(substr(n.identity, length('meshwork.') + 1) || CASE
                WHEN n.kind = 'TABLE' THEN ARRAY['steps', 'unsettled']
                WHEN n.kind = 'SEQUENCE' THEN ARRAY['steps_seq_seq', 'jobs_seq_seq']
                WHEN n.kind = 'TYPE' THEN ARRAY['caller']
                WHEN n.name = 'enqueue' THEN ARRAY[substring(n.identity FROM 'enqueue[(]text, [a-z]+,'), 'enqueue(text, text,']
                WHEN n.name = 'signal' THEN ARRAY['signal(uuid, text, text,', 'enqueue(text, text,']
                WHEN n.name = 'reserve_keys' THEN ARRAY['enqueue(text, text,']
                WHEN n.name = 'enqueue_json' OR starts_with(n.name, 'json_') THEN ARRAY['enqueue_json(text)', 'enqueue(text, text,']
                ELSE ARRAY['exchange(bigint, text, bigint, bigint,', 'settle(uuid[],']
            END) WITH ORDINALITY p(prefix, nth)
            JOIN old o ON o.kind = n.kind AND CASE n.kind WHEN 'FUNCTION' THEN starts_with(o.identity, 'meshwork.' || p.prefix) ELSE o.name = p.prefix END
            ORDER BY p.nth, length(o.identity) DESC LIMIT 1
        ) model ON true
        -- An application may have committed objects of its own meanwhile.
        WHERE pg_xact_status((this_xact - age(n.writer))::text::xid8) = 'in progress'
        -- The sequence of a column changes its owner with its table.
        ORDER BY n.kind DESC
    LOOP
        CONTINUE WHEN it.creator = it.owner AND it.initial_acl = it.acl;
        EXECUTE format('ALTER %s %s OWNER TO %s', it.kind, it.identity, it.owner::regrole);
        FOR role IN SELECT nullif(a.grantee, 0)::regrole FROM aclexplode(nullif(it.initial_acl, '{}')) a UNION SELECT it.owner::regrole LOOP
            EXECUTE format('REVOKE ALL ON %s %s FROM %s', it.kind, it.identity, coalesce(role, 'PUBLIC'));
        END LOOP;
        FOR privilege IN SELECT * FROM aclexplode(nullif(it.acl, '{}')) LOOP
            EXECUTE format(
                'GRANT %s ON %s %s TO %s %s', privilege.privilege_type, it.kind, it.identity,
                coalesce(nullif(privilege.grantee, 0)::regrole::text, 'PUBLIC'), CASE WHEN privilege.is_grantable THEN 'WITH GRANT OPTION' END
            );
        END LOOP;
    END LOOP;
END $$;

-- Replacing a view resets its options. Without `security_invoker`, its readers would bypass row-level security.
DO $$
DECLARE
    it record;
BEGIN
    FOR it IN
        SELECT c.relname, o.value FROM json_each_text(current_setting('meshwork.view_options_before')::json) o
        JOIN pg_class c ON c.oid = o.key::oid
        -- The application's own views are not locked.
        WHERE c.oid IN (SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'AccessExclusiveLock')
    LOOP
        EXECUTE format('ALTER VIEW meshwork.%I SET (%s)', it.relname, it.value);
    END LOOP;
END $$;

DROP FUNCTION meshwork.migration_objects, meshwork.migration_holders, meshwork.migration_give_up, meshwork.migration_stop_vacuums,
    meshwork.migration_try_lock, meshwork.migration_safe_until, meshwork.migration_lock;
