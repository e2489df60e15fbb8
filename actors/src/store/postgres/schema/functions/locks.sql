-- The advisory locks of leases and attempts, and the proof that a session which holds one is meshwork's own.

-- Returns the first key of the advisory locks that belong to a table. An application may well use the bare oid, or a
-- pair of small numbers. The constant is "MESH".
CREATE OR REPLACE FUNCTION meshwork.lock_class(of_table regclass) RETURNS integer LANGUAGE sql IMMUTABLE AS $$
    SELECT of_table::oid::integer # 1296388936
$$;

-- Returns the sessions that are in a request of this node. Only a request holds both its lease lock and a lock on `store`.
CREATE OR REPLACE FUNCTION meshwork.lease_holders(name text) RETURNS SETOF integer LANGUAGE sql AS $$
    SELECT l.pid FROM pg_locks l
    WHERE l.granted AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()) GROUP BY l.pid
    HAVING bool_or(l.relation = 'meshwork.store'::regclass)
        AND bool_or(l.objsubid = 2 AND l.classid = 'meshwork.nodes'::regclass AND l.objid = hashtext(name)::oid)
$$;

-- Ends the requests of a node that have waited long for a silent client. Returns `name`.
CREATE OR REPLACE FUNCTION meshwork.end_stalled(name text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_terminate_backend(a.pid) FROM meshwork.lease_holders(name) h(pid) JOIN pg_stat_activity a ON a.pid = h.pid
    WHERE a.wait_event IN ('ClientWrite', 'ClientRead') AND a.query_start < clock_timestamp() - interval '2 s';
    RETURN name;
END $$;

-- Returns the other sessions that are in a handler's transaction with one of these locks. Such a transaction also holds
-- the shared lock of `begin_attempt`, which tells it from an application's that happens to use the same key.
CREATE OR REPLACE FUNCTION meshwork.attempt_holders(keys bigint[]) RETURNS SETOF integer LANGUAGE sql AS $$
    SELECT l.pid FROM pg_locks l
    WHERE l.locktype = 'advisory' AND l.granted AND l.pid <> pg_backend_pid()
        AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()) GROUP BY l.pid
    HAVING bool_or(l.objsubid = 2 AND l.classid = meshwork.lock_class('meshwork.jobs')::oid AND l.objid = 0)
        AND bool_or(l.objsubid = 1 AND (l.classid::bigint << 32 | l.objid::bigint) = ANY (keys))
$$;

-- Takes the lock that all attempts of a job or step share. If an earlier attempt still has it, this ends that session,
-- but only if the caller's claim is the current one.
CREATE OR REPLACE FUNCTION meshwork.begin_attempt(key bigint, job uuid, job_token bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(meshwork.lock_class('meshwork.jobs'), 0);
    IF NOT pg_try_advisory_xact_lock(key) THEN
        PERFORM pg_terminate_backend(pid) FROM meshwork.attempt_holders(ARRAY[key]) pid
        WHERE EXISTS (SELECT FROM ONLY meshwork.job_states s WHERE s.id = job AND s.token = job_token AND s.state + 0 = {CLAIMED});
        PERFORM pg_advisory_xact_lock(key);
    END IF;
END $$;

-- Locks a node's lease until the transaction ends. Requests that rely on the lease share the lock. Ending the lease,
-- pausing a queue and repeating a request take it exclusively, and so wait for the requests in progress. Unlike a row
-- lock, an advisory lock writes no WAL.
CREATE OR REPLACE FUNCTION meshwork.lock_lease(name text, is_exclusive boolean) RETURNS boolean LANGUAGE sql AS $$
    SELECT CASE WHEN is_exclusive
        THEN pg_advisory_xact_lock('meshwork.nodes'::regclass::oid::integer, hashtext(meshwork.end_stalled(name)))
        ELSE pg_advisory_xact_lock_shared('meshwork.nodes'::regclass::oid::integer, hashtext(name))
    END IS NOT NULL
$$;

-- Takes the shared lock if that needs no wait.
CREATE OR REPLACE FUNCTION meshwork.try_lock_lease(name text) RETURNS boolean LANGUAGE sql AS $$
    SELECT pg_try_advisory_xact_lock_shared('meshwork.nodes'::regclass::oid::integer, hashtext(name))
$$;
