-- Begins the transaction of a migration. `end.sql` drops the functions of this file again.

DO $$ BEGIN
    IF to_regnamespace('meshwork') IS NULL THEN
        CREATE SCHEMA meshwork;
    END IF;
END $$;

-- The objects of the schema that have an owner and privileges. An application may have its own among them.
CREATE FUNCTION meshwork.migration_objects()
RETURNS TABLE (kind text, id oid, name text, identity text, owner oid, acl aclitem[], writer xid) LANGUAGE sql AS $$
    SELECT 'FUNCTION', p.oid, p.proname::text, format('meshwork.%I(%s)', p.proname, oidvectortypes(p.proargtypes)), p.proowner,
        coalesce(p.proacl, acldefault('f', p.proowner)), p.xmin
    FROM pg_proc p WHERE p.pronamespace = 'meshwork'::regnamespace
    UNION ALL
    SELECT CASE c.relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid, c.relname, format('meshwork.%I', c.relname), c.relowner,
        coalesce(c.relacl, acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner)), c.xmin
    FROM pg_class c WHERE c.relnamespace = 'meshwork'::regnamespace AND c.relkind IN ('r', 'v', 'S')
    UNION ALL
    SELECT 'TYPE', t.oid, t.typname, format('meshwork.%I', t.typname), t.typowner, coalesce(t.typacl, acldefault('T', t.typowner)), t.xmin
    FROM pg_type t JOIN pg_class c ON c.oid = t.typrelid WHERE t.typnamespace = 'meshwork'::regnamespace AND c.relkind = 'c'
$$;

DO $$ BEGIN
    PERFORM set_config('meshwork.objects_before', json_agg(o)::text, true) FROM meshwork.migration_objects() o;
    PERFORM set_config('meshwork.view_options_before', coalesce(json_object_agg(c.oid, array_to_string(c.reloptions, ', '))::text, '{}'), true)
    FROM pg_class c WHERE c.relnamespace = 'meshwork'::regnamespace AND c.relkind = 'v' AND c.reloptions IS NOT NULL;
END $$;

-- The other sessions' locks on a table or view.
CREATE FUNCTION meshwork.migration_holders(it regclass) RETURNS SETOF pg_locks LANGUAGE sql AS $$
    SELECT l.* FROM pg_locks l JOIN pg_database d ON d.oid = l.database
    WHERE d.datname = current_database() AND l.relation = it AND l.granted AND l.pid IS DISTINCT FROM pg_backend_pid()
$$;

CREATE FUNCTION meshwork.migration_give_up(it regclass, harmless_modes text[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_stat_clear_snapshot();
    RAISE lock_not_available USING MESSAGE = format(
        '%s is in use by %s; repeat the migration when that has ended', it, coalesce((
            SELECT string_agg(DISTINCT CASE WHEN l.pid IS NULL THEN 'a prepared transaction' ELSE 'process ' || l.pid || coalesce((
                SELECT ' (' || nullif(concat_ws(', ',
                    'role ' || a.usename, nullif(a.application_name, ''), nullif(a.backend_type, 'client backend'), a.state,
                    'for ' || round(date_part('epoch', clock_timestamp() - a.xact_start)) || ' s'
                ), '') || ')' FROM pg_stat_activity a WHERE a.pid = l.pid
            ), '') END, ', ')
            FROM meshwork.migration_holders(it) l WHERE l.mode <> ALL (harmless_modes)
        ), 'a series of short transactions')
    );
END $$;

-- Ends the autovacuums of these tables and keeps new ones away, without blocking reads or writes. PostgreSQL cancels an
-- autovacuum for a session that has waited for `deadlock_timeout`.
CREATE FUNCTION meshwork.migration_stop_vacuums(relations regclass[], deadlock_ms integer) RETURNS void
LANGUAGE plpgsql SET lock_timeout = 0 AS $$
DECLARE
    it regclass;
BEGIN
    PERFORM set_config('lock_timeout', (deadlock_ms + {MIGRATION_LOCK_WAIT_MS})::text, true);
    FOR it IN SELECT c.oid FROM pg_class c WHERE c.oid = ANY (relations) AND c.relkind = 'r' LOOP
        -- This changes nothing. Unlike LOCK, it also locks the TOAST table, which is vacuumed separately.
        EXECUTE format('ALTER TABLE %s RESET (toast.no_such_option)', it);
    END LOOP;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    PERFORM meshwork.migration_give_up(it, '{AccessShareLock, RowShareLock, RowExclusiveLock}');
END $$;

CREATE FUNCTION meshwork.migration_try_lock(it regclass, wait_ms integer) RETURNS boolean LANGUAGE plpgsql SET lock_timeout = 0 AS $$
BEGIN
    PERFORM set_config('lock_timeout', greatest(wait_ms, 1)::text, true);
    -- LOCK would go on to the tables of a view, in an order of its own.
    EXECUTE (
        SELECT CASE c.relkind WHEN 'v' THEN format('ALTER VIEW %s OWNER TO %s', it, c.relowner::regrole)
            ELSE format('LOCK TABLE %s %s', it, CASE WHEN wait_ms <= 0 THEN 'NOWAIT' END) END
        FROM pg_class c WHERE c.oid = it
    );
    RETURN true;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RETURN false;
END $$;

-- Returns until when this session can wait without making another one the victim of a deadlock. A session checks for a
-- deadlock once, when it has waited for `deadlock_timeout`. PostgreSQL 13 has no `waitstart`, so `began` stands in.
CREATE FUNCTION meshwork.migration_safe_until(relations regclass[], began timestamptz, deadlock_ms integer)
RETURNS timestamptz LANGUAGE sql AS $$
    WITH locks AS MATERIALIZED (SELECT * FROM pg_locks)
    SELECT least(min(w.since), clock_timestamp()) + deadlock_ms * interval '0.75 ms'
    FROM (SELECT l.pid, coalesce((to_json(l) ->> 'waitstart')::timestamptz, began) FROM locks l WHERE NOT l.granted) w(pid, since)
    WHERE w.since >= least(began, clock_timestamp() - deadlock_ms * interval '1.25 ms')
        AND w.pid IN (SELECT l.pid FROM locks l WHERE l.relation = ANY (relations))
$$;

-- Locks all tables and views, or none. Transactions use them in any order, so no fixed order avoids deadlocks. A round
-- that cannot get a lock releases the others, and the next round begins with that one.
CREATE FUNCTION meshwork.migration_lock() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    deadlock_ms CONSTANT integer := (SELECT setting FROM pg_settings WHERE name = 'deadlock_timeout');
    -- Requests, readers and `enqueue` begin with the first four, and so wait there without holding the others.
    relations regclass[] := array_remove(ARRAY(SELECT to_regclass('meshwork.' || name) FROM unnest('{
        store, job, handler_defaults, job_states, mail, jobs, steps, handlers_of_sets, nodes, handlers, handler_sets, paused,
        attempt_errors, prerequisites, unsettled, limits, limit_buckets, limit_wakes, set_queues, node_reports, schedules,
        schedule_edition, census, debounced, states, holds, undo_waits, undoers, dead_undos, timers, parcels, output,
        subscribers, provenance, successes, limit_pauses, tenant_weights, receipts
    }'::text[]) name), NULL);
    it regclass;
    began timestamptz;
    deadline timestamptz;
    until timestamptz;
    wait_ms integer;
BEGIN
    -- No other session can see the tables of a store that this transaction creates.
    IF NOT EXISTS (
        SELECT FROM json_to_recordset(current_setting('meshwork.objects_before')::json) o(kind text, name text)
        WHERE o.kind = 'TABLE' AND o.name = 'store'
    ) THEN
        RETURN;
    END IF;
    PERFORM meshwork.migration_stop_vacuums(relations, deadlock_ms);
    deadline := clock_timestamp() + interval '{MIGRATION_LOCK_WAIT_MS} ms';
    WHILE clock_timestamp() < deadline LOOP
        began := clock_timestamp();
        BEGIN
            FOREACH it IN ARRAY relations LOOP
                wait_ms := 0;
                WHILE NOT meshwork.migration_try_lock(it, wait_ms) LOOP
                    -- The first wait holds nothing, so PostgreSQL resolves a cycle by letting the others go ahead.
                    until := least(deadline, CASE WHEN it <> relations[1] THEN meshwork.migration_safe_until(relations, began, deadlock_ms) END);
                    -- A short wait comes first, because most cycles show by then.
                    wait_ms := least(date_part('epoch', until - clock_timestamp()) * 1000, CASE wait_ms WHEN 0 THEN 50 END);
                    IF wait_ms <= 0 OR EXISTS (SELECT FROM meshwork.migration_holders(it) l WHERE pg_backend_pid() = ANY (pg_blocking_pids(l.pid))) THEN
                        RAISE lock_not_available;
                    END IF;
                END LOOP;
            END LOOP;
            RETURN;
        EXCEPTION WHEN lock_not_available THEN
            relations := it || array_remove(relations, it);
            PERFORM pg_sleep(random() * 0.02);
        END;
    END LOOP;
    PERFORM meshwork.migration_give_up(it, '{}');
END $$;
