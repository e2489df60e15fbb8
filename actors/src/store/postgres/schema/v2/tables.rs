//! The table changes of migration 2, and the functions that recognize the server and the caller.

/// Adds the columns for failover and for repeated requests, and limits the lanes of each handler.
pub(in super::super) const TABLES: &str = r#"
-- `enqueue` locks this table first. Any other order could deadlock with an application's transaction.
LOCK TABLE meshwork.job_states;

-- Identifies this run of the server, and this copy of the tables. A restart, a failover and a restore all change it.
-- Crash recovery under the same postmaster does not, but it loses no durable commit.
CREATE FUNCTION meshwork.server() RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint
        + 'meshwork.store'::regclass::oid::bigint
$$;

CREATE FUNCTION meshwork.server_ms() RETURNS bigint LANGUAGE sql VOLATILE AS $$
    SELECT (date_part('epoch', clock_timestamp()) * 1000)::bigint
$$;

-- The wall clock, and the clock that delays are measured by. PostgreSQL has no monotonic clock, so they are the same
-- unless a test replaces them. The planner inlines these two.
CREATE FUNCTION meshwork.unix_ms() RETURNS bigint LANGUAGE sql VOLATILE AS 'SELECT meshwork.server_ms()';
CREATE FUNCTION meshwork.steady_ms(unix_ms bigint) RETURNS bigint LANGUAGE sql VOLATILE AS 'SELECT unix_ms';

-- PL/pgSQL, because the server plans a SQL function that it cannot inline again for each statement.
CREATE OR REPLACE FUNCTION meshwork.clock(OUT unix_ms bigint, OUT steady_ms bigint) LANGUAGE plpgsql AS $$
BEGIN
    unix_ms := meshwork.unix_ms();
    steady_ms := meshwork.steady_ms(unix_ms);
END $$;

-- Adds a delay to a time without overflowing.
CREATE FUNCTION meshwork.after(now_ms bigint, delay_ms bigint) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN delay_ms > 9223372036854775807 - now_ms THEN 9223372036854775807 ELSE now_ms + delay_ms END
$$;

ALTER TABLE meshwork.store
    -- Logical replication refuses to update a table without a key.
    ADD PRIMARY KEY (id),
    -- The oldest schema version whose nodes may still use these tables.
    ADD COLUMN oldest integer NOT NULL DEFAULT 2,
    -- The value of `server()` when the current epoch began.
    ADD COLUMN server bigint NOT NULL DEFAULT 0,
    -- Increases whenever commits may have been lost. Every write names the epoch that its node knows.
    ADD COLUMN epoch bigint NOT NULL DEFAULT 0,
    -- The latest epoch that began because commits are known to have been lost. Leases from before it are void.
    ADD COLUMN rewound bigint NOT NULL DEFAULT 0,
    -- The lowest fencing token of this epoch. It is above every token that a lost commit may have issued.
    ADD COLUMN token_floor bigint NOT NULL DEFAULT 1;
UPDATE meshwork.store SET server = meshwork.server(), epoch = meshwork.server_ms();

-- A stamp is a number that a process uses once. A request that is repeated after a lost reply recognizes its own
-- changes by their stamps.
ALTER TABLE meshwork.nodes
    -- The epoch in which the generation was registered, and the stamp of that request.
    ADD COLUMN epoch bigint NOT NULL DEFAULT 0,
    ADD COLUMN stamp bigint;

ALTER TABLE meshwork.job_states
    -- The stamp of the last insert, claim or transfer. Null for an unclaimed job that was enqueued by SQL.
    ADD COLUMN stamp bigint,
    -- Null for the default queue.
    ADD COLUMN queue text COLLATE "C";

-- The quiet period of a debounced job is its delay. `replaced_by` is the newer job that runs in its place.
ALTER TABLE meshwork.jobs ADD COLUMN debounce_key text COLLATE "C", ADD COLUMN debounce_max_ms bigint;
ALTER TABLE meshwork.job_states ADD COLUMN replaced_by uuid;

-- A row of `handlers` is a lane: a range of the indexes of waiting jobs. A claim looks into each lane of its node's
-- handlers, and skips the lane of a paused queue at no cost. The default queue and the first eight named queues of a
-- handler have a lane each. All further queues share the lane of the queue '', so that they do not slow claims down.
-- The lane of the queue ' ' has the jobs that wait for their handler's defaults.
CREATE FUNCTION meshwork.lane(of_handler text, of_queue text) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    lane integer;
BEGIN
    FOR tries IN 1..2 LOOP
        SELECT h.seq INTO lane FROM meshwork.handlers h
            WHERE h.name = of_handler AND h.queue IN (of_queue, CASE WHEN of_queue NOT IN ('default', ' ') THEN '' END)
            ORDER BY h.queue DESC LIMIT 1;
        EXIT WHEN FOUND;
        INSERT INTO meshwork.handlers (name, queue)
            SELECT of_handler, CASE WHEN of_queue IN ('default', ' ') OR count(*) < 8 THEN of_queue ELSE '' END
            FROM meshwork.handlers h WHERE h.name = of_handler AND h.queue NOT IN ('default', ' ')
            ON CONFLICT DO NOTHING;
    END LOOP;
    RETURN lane;
END $$;

INSERT INTO meshwork.handlers (name, queue)
    SELECT name, '' FROM meshwork.handlers WHERE queue <> 'default' GROUP BY name HAVING count(*) > 8;
WITH named AS (
    SELECT h.seq, h.queue, CASE WHEN rank() OVER (PARTITION BY h.name ORDER BY h.seq) > 8 THEN shared.seq END AS shared
    FROM meshwork.handlers h LEFT JOIN meshwork.handlers shared ON shared.name = h.name AND shared.queue = ''
    WHERE h.queue NOT IN ('default', '')
),
merged AS (DELETE FROM meshwork.handlers h USING named WHERE h.seq = named.seq AND named.shared IS NOT NULL)
UPDATE meshwork.job_states s SET queue = named.queue, handler = coalesce(named.shared, named.seq)
FROM named WHERE s.handler = named.seq AND s.state <> 4;
DROP VIEW meshwork.paused_handlers;

-- Claims read its last value, also under a role that has been granted only the tables.
GRANT SELECT ON SEQUENCE meshwork.unsettled_seq_seq TO PUBLIC;

-- Returns the number of a node, and adds a row for a node that has none.
CREATE FUNCTION meshwork.node(name text) RETURNS integer LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO meshwork.nodes (id)
        SELECT name WHERE NOT EXISTS (SELECT FROM meshwork.nodes n WHERE n.id = name) ON CONFLICT DO NOTHING;
    RETURN (SELECT n.seq FROM meshwork.nodes n WHERE n.id = name);
END $$;
"#;

/// What every request begins with.
pub(in super::super) const CALLER: &str = r#"
-- The node that sent a request, and what the request needs to know about the store.
CREATE TYPE meshwork.caller AS (
    node integer,
    -- The digest of the node's handlers.
    handlers bigint,
    -- Whether the request is from the node's newest generation, and whether that generation holds a lease.
    is_current boolean,
    is_live boolean,
    paused text[],
    -- The queues that the node is restricted to, or null.
    queues text[],
    token_floor bigint,
    unix_ms bigint,
    steady_ms bigint,
    limit_scopes integer,
    limits_version bigint
);

-- Identifies the caller. Fails if the caller has to `resume` first.
CREATE FUNCTION meshwork.identify(known_epoch bigint, name text, of_generation bigint) RETURNS meshwork.caller
LANGUAGE plpgsql AS $$
DECLARE
    me meshwork.caller;
BEGIN
    SELECT n.seq, n.handlers, (n.generation = of_generation) IS TRUE,
        (n.generation = of_generation AND NOT n.reaped AND n.epoch >= s.rewound) IS TRUE,
        ARRAY(SELECT p.queue FROM meshwork.paused p), n.queues, s.token_floor, s.now_ms, meshwork.steady_ms(s.now_ms),
        s.limit_scopes, s.limits_version
    INTO me FROM (
        SELECT s.rewound, s.token_floor, s.limit_scopes, s.limits_version, meshwork.unix_ms() AS now_ms FROM meshwork.store s
        WHERE s.epoch = known_epoch AND s.server = meshwork.server()
            -- A statement that follows a lock has to see what was committed before the lock was granted.
            AND current_setting('transaction_isolation') = 'read committed'
    ) s LEFT JOIN meshwork.nodes n ON n.id = name;
    IF FOUND THEN
        RETURN me;
    ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE 'this function needs the isolation level read committed' USING ERRCODE = 'MW002';
    END IF;
    RAISE 'the server was restarted or replaced; the node will check for lost commits' USING ERRCODE = 'MW003';
END $$;

-- Ends the sessions that hold a node's lease lock and have waited long for a silent client. Returns `name`.
CREATE FUNCTION meshwork.end_stalled(name text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_terminate_backend(l.pid) FROM pg_locks l JOIN pg_stat_activity a ON a.pid = l.pid
    WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 2 AND a.datname = current_database()
        AND l.classid = 'meshwork.nodes'::regclass AND l.objid = hashtext(name)::oid
        AND a.wait_event IN ('ClientWrite', 'ClientRead') AND a.query_start < clock_timestamp() - interval '2 s';
    RETURN name;
END $$;

-- Locks a node's lease until the transaction ends. Requests that rely on the lease share the lock. Ending the lease,
-- pausing a queue and repeating a request take it exclusively, and so wait for the requests in progress. Unlike a row
-- lock, an advisory lock writes no WAL.
CREATE FUNCTION meshwork.lock_lease(name text, is_exclusive boolean) RETURNS boolean LANGUAGE sql AS $$
    SELECT CASE WHEN is_exclusive
        THEN pg_advisory_xact_lock('meshwork.nodes'::regclass::oid::integer, hashtext(meshwork.end_stalled(name)))
        ELSE pg_advisory_xact_lock_shared('meshwork.nodes'::regclass::oid::integer, hashtext(name))
    END IS NOT NULL
$$;

-- Makes the commit wait for the disk and for synchronous standbys, even if the transaction changes nothing. A reply
-- that rests on an earlier commit needs this: that commit is visible, but its wait may have been interrupted.
CREATE FUNCTION meshwork.await_durability() RETURNS void LANGUAGE sql AS $$
    SELECT FROM meshwork.store FOR KEY SHARE
$$;

-- Begins a new epoch if the server has changed, or if one of the caller's last acknowledged writes is missing.
-- Those writes are a lease with its renewals, and jobs with their tokens, steps (0 stored, 1 started, 2 finished)
-- and ages.
CREATE FUNCTION meshwork.resume(
    store_id bigint, known_epoch bigint, name text, known_generation bigint, known_renewals bigint,
    ids uuid[], tokens bigint[], steps smallint[], ages_ms bigint[]
) RETURNS meshwork.store LANGUAGE plpgsql AS $$
DECLARE
    store meshwork.store := (SELECT s FROM meshwork.store s);
    is_lost boolean := known_epoch IS NOT NULL AND store.rewound <= known_epoch AND (
        store.epoch < known_epoch
        OR name IS NOT NULL AND NOT EXISTS (
            SELECT FROM meshwork.nodes n
            WHERE n.id = name AND (n.generation, n.renewals) >= (known_generation, known_renewals)
        )
        OR EXISTS (
            SELECT FROM unnest(ids, tokens, steps, ages_ms) u(id, token, step, age_ms)
            -- Only the newest commits can be lost, so a deletion that is still there vouches for the writes before it.
            -- The margin covers the rounding of `deleted_ms`, and delays between the server and the node.
            WHERE meshwork.server_ms() - u.age_ms > store.deleted_ms + 5000 AND NOT EXISTS (
                SELECT FROM meshwork.job_states s WHERE s.id = u.id AND (s.token, CASE
                    WHEN s.state <> 2 THEN 2 WHEN s.started IS NOT NULL THEN 1 ELSE 0
                END) >= (u.token, u.step) OFFSET 0
            )
        )
    );
    next_epoch bigint := greatest(store.epoch + 1, known_epoch + 1, meshwork.server_ms());
BEGIN
    -- A job changes hands less than once per millisecond, so the time is above every token of an earlier epoch.
    UPDATE meshwork.store s SET
        server = meshwork.server(),
        epoch = greatest(s.epoch + 1, next_epoch),
        rewound = CASE WHEN is_lost THEN greatest(s.epoch + 1, next_epoch) ELSE s.rewound END,
        token_floor = greatest(s.token_floor + 1000000, next_epoch)
    WHERE s.id = store_id AND (s.server <> meshwork.server() OR is_lost AND s.rewound <= known_epoch);
    RETURN (SELECT s FROM meshwork.store s);
END $$;

-- Encodes everything that a node needs to run a job, as a binary record.
CREATE FUNCTION meshwork.whole(s meshwork.job_states, j meshwork.jobs, steady_ms bigint) RETURNS bytea
LANGUAGE sql STABLE AS $$
    SELECT record_send(ROW(
        s.id, s.token, s.attempts, s.state = 2 AND s.started IS NOT NULL, greatest(steady_ms - s.due_ms, 0),
        s.has_steps IS TRUE,
        s.suspect, j.handler, j.arguments, j.key, j.tenant, j.priority, j.run_at_ms, j.delay_ms, j.max_attempts,
        j.pinned, j.origin, j.enqueued_ms, j.backoff_ms, j.backoff_max_ms, j.timeout_ms, j.at_most_once,
        s.unique_key, j.expires_at_ms, j.expires_after_ms, s.serial_key, j.trace, j.debounce_key, j.debounce_max_ms,
        j.queue, s.limit_key
    ))
$$;
"#;
