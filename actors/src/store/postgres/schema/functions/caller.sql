-- What every request begins with: identifying the node, and detecting lost commits.

-- Returns the number of a node, and adds a row for a node that has none.
CREATE OR REPLACE FUNCTION meshwork.node(name text) RETURNS integer LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO meshwork.nodes (id)
        SELECT name WHERE NOT EXISTS (SELECT FROM meshwork.nodes n WHERE n.id = name) ON CONFLICT DO NOTHING;
    RETURN (SELECT n.seq FROM meshwork.nodes n WHERE n.id = name);
END $$;

-- The node that sent a request, and what the request needs to know about the store.
CREATE TYPE meshwork.caller AS (
    node integer,
    -- The digest of the node's handlers.
    handlers bigint,
    -- Whether the request is from the node's newest generation, and whether that generation holds a lease.
    is_current boolean,
    is_live boolean,
    -- The paused queues if the node is known, and the queues that it is restricted to, if any.
    paused text[],
    queues text[],
    token_floor bigint,
    unix_ms bigint,
    steady_ms bigint,
    limit_scopes integer,
    limits_version bigint
);

-- Whether the caller may claim a job. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.may_take(s meshwork.job_states, me meshwork.caller) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT meshwork.may_claim(s.queue, me.paused, me.queues)
$$;

-- Whether `identify` would succeed. The planner inlines this, which saves a statement.
CREATE OR REPLACE FUNCTION meshwork.is_in_epoch(s meshwork.store, known_epoch bigint) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT s.epoch = known_epoch AND s.server = meshwork.server() AND current_setting('transaction_isolation') = 'read committed'
$$;

-- Identifies the caller. Fails if the caller has to `resume` first.
CREATE OR REPLACE FUNCTION meshwork.identify(known_epoch bigint, name text, of_generation bigint) RETURNS meshwork.caller
LANGUAGE plpgsql AS $$
DECLARE
    me meshwork.caller;
    rewound bigint;
BEGIN
    -- A statement that follows a lock has to see what was committed before the lock was granted.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE 'this function needs the isolation level read committed' USING ERRCODE = 'MW002';
    END IF;
    SELECT s.rewound, s.token_floor, s.limit_scopes, s.limits_version, meshwork.unix_ms(), false, false
    INTO rewound, me.token_floor, me.limit_scopes, me.limits_version, me.unix_ms, me.is_current, me.is_live
    FROM meshwork.store s WHERE s.epoch = known_epoch AND s.server = meshwork.server();
    IF NOT FOUND THEN
        RAISE 'the server was restarted or replaced; the node will check for lost commits' USING ERRCODE = 'MW003';
    END IF;
    me.steady_ms := meshwork.steady_ms(me.unix_ms);
    IF name IS NOT NULL THEN
        SELECT n.seq, n.handlers, n.queues, ARRAY(SELECT p.queue FROM meshwork.paused p), n.generation = of_generation,
            n.generation = of_generation AND NOT n.reaped AND n.epoch >= rewound
        INTO me.node, me.handlers, me.queues, me.paused, me.is_current, me.is_live FROM meshwork.nodes n WHERE n.id = name;
        IF me.is_live IS NULL THEN
            me.is_current := false;
            me.is_live := false;
        END IF;
    END IF;
    RETURN me;
END $$;

-- Makes the commit wait for the disk and for synchronous standbys, even if the transaction changes nothing. A reply
-- that rests on an earlier commit needs this: that commit is visible, but its wait may have been interrupted.
CREATE OR REPLACE FUNCTION meshwork.await_durability() RETURNS void LANGUAGE sql AS $$
    SELECT FROM meshwork.store FOR KEY SHARE
$$;

-- Begins a new epoch if the server has changed, or if one of the caller's last acknowledged writes is missing.
-- Those writes are a lease with its renewals, and jobs with their tokens, steps (0 stored, 1 started, 2 finished)
-- and ages.
CREATE OR REPLACE FUNCTION meshwork.resume(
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
                SELECT FROM meshwork.state_of(u.id) s WHERE (s.token, CASE
                    WHEN s.state <> {CLAIMED} THEN 2 WHEN s.started IS NOT NULL THEN 1 ELSE 0
                END) >= (u.token, u.step) OFFSET 0
            )
        )
    );
    next_epoch bigint := greatest(store.epoch + 1, known_epoch + 1, meshwork.server_ms());
BEGIN
    PERFORM meshwork.pause_if_restored();
    -- A job changes hands less than once per millisecond, so the time is above every token of an earlier epoch.
    UPDATE meshwork.store s SET
        server = meshwork.server(),
        epoch = greatest(s.epoch + 1, next_epoch),
        rewound = CASE WHEN is_lost THEN greatest(s.epoch + 1, next_epoch) ELSE s.rewound END,
        token_floor = greatest(s.token_floor + 1000000, next_epoch)
    WHERE s.id = store_id AND (s.server <> meshwork.server() OR is_lost AND s.rewound <= known_epoch);
    RETURN (SELECT s FROM meshwork.store s);
END $$;
