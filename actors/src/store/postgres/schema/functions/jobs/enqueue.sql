-- `meshwork.enqueue`, which applications call in their own transactions.

-- Returns text with each byte of a non-ASCII character as an octal escape. In the encoding SQL_ASCII, a regular
-- expression would take each of those bytes for a character.
CREATE OR REPLACE FUNCTION meshwork.utf8_escapes(it text) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT encode(convert_to(it, 'UTF8'), 'escape')
$$;

CREATE OR REPLACE FUNCTION meshwork.has_control(it text) RETURNS boolean LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN meshwork.utf8_escapes(it) ~ '[\x01-\x1f\x7f]|\\302\\2[0-3]';
END $$;

-- Returns what is wrong with the names of a new job, or null.
CREATE OR REPLACE FUNCTION meshwork.name_problem(VARIADIC names text[]) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    name text;
BEGIN
    FOREACH name IN ARRAY names LOOP
        CONTINUE WHEN name ~ '^[!-~]+$' AND octet_length(name) <= {NAME_BYTES_MAX};
        IF name IS NULL OR octet_length(name) NOT BETWEEN 1 AND {NAME_BYTES_MAX} OR meshwork.utf8_escapes(name) ~ ('(?x)
            [\x01-\x20\x7f] | \\302\\2(?:[0-3]|40|55)                  # controls, spaces, soft hyphen
            | \\330\\234 | \\341\\232\\200 | \\341\\240\\216           # U+061C, U+1680, U+180E
            | \\342\\200\\2[015] | \\342\\201\\2(?:37|[45])            # U+2000 to 200F, 2028 to 202F, 205F to 206F
            | \\343\\200\\200 | \\357\\273\\277 | \\357\\277\\27[1-3]  # U+3000, U+FEFF, U+FFF9 to FFFB
            | \\363\\240\\20[01]                                       # tags
        ')
        THEN
            RETURN format('%L is not a valid name; use 1 to {NAME_BYTES_MAX} bytes of visible text', name);
        END IF;
    END LOOP;
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION meshwork.metadata_problem(metadata jsonb) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN 'metadata: ' || CASE WHEN jsonb_typeof(metadata) <> 'object' THEN 'expected an object of strings' ELSE (
        SELECT CASE WHEN bool_or(jsonb_typeof(e.value) <> 'string') THEN 'expected an object of strings'
            WHEN sum(octet_length(e.key) + octet_length(e.value #>> '{}')) > {METADATA_BYTES_MAX} THEN
                'at most {METADATA_BYTES_MAX} bytes of keys and values are allowed; put large values in the job''s arguments'
            ELSE min(meshwork.name_problem(e.key)) END
        FROM jsonb_each(metadata) e
    ) END;
END $$;

-- Returns what is wrong with a job's limit keys and their costs, or null. `LimitCosts` and `Rules::check_costs` in
-- `meshwork-protocol` are the specification.
CREATE OR REPLACE FUNCTION meshwork.costs_problem(costs jsonb, must_fit boolean) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN 'limit_costs: ' || CASE WHEN jsonb_typeof(costs) <> 'object' THEN 'expected an object of integers' ELSE (
        SELECT CASE WHEN count(*) NOT BETWEEN 1 AND {LIMIT_KEYS_MAX} THEN
            format('the job has %s limit keys, must have 1 to {LIMIT_KEYS_MAX}', count(*))
        ELSE min(CASE
            WHEN octet_length(e.key) NOT BETWEEN 1 AND {KEY_BYTES_MAX} OR meshwork.has_control(e.key) THEN format(
                'the limit key %s is not valid; use 1 to {KEY_BYTES_MAX} bytes without control characters', to_json(left(e.key, 40))
            )
            WHEN CASE WHEN e.value::text ~ '^[1-9][0-9]{0,8}$' THEN e.value::integer > {LIMIT_COUNT_MAX} ELSE true END THEN
                format('the cost of %s is %s, must be 1 to {LIMIT_COUNT_MAX}', to_json(e.key), left(e.value::text, 40))
            ELSE (
                SELECT format(
                    'the cost of %s is %s, but its limit has a burst of %s; raise the burst, or split the job', to_json(e.key), e.value, b.burst
                ) FROM meshwork.rule(0, e.key) l, coalesce(l.burst, l.rate) b(burst) WHERE must_fit AND e.value::integer > b.burst
            )
        END) END FROM jsonb_each(costs) e
    ) END;
END $$;

-- Returns what is wrong with its other options, or null. The planner inlines this function and the next three.
CREATE OR REPLACE FUNCTION meshwork.option_problem(
    arguments text, key_bytes integer, limit_key text, max_attempts bigint, backoff_ms bigint, backoff_max_ms bigint,
    timeout_ms bigint, due_times integer
) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT CASE
        WHEN arguments IS NULL OR octet_length(arguments) > {ARGUMENT_BYTES_MAX} OR key_bytes > {KEY_BYTES_MAX} THEN
            'arguments must be JSON of at most 1 MiB, and each key at most {KEY_BYTES_MAX} bytes'
        WHEN octet_length(limit_key) NOT BETWEEN 1 AND {KEY_BYTES_MAX} OR meshwork.has_control(limit_key) THEN format(
            '%s (%s bytes) is not a valid limit key; use 1 to {KEY_BYTES_MAX} bytes without control characters',
            to_json(left(limit_key, 40)), octet_length(limit_key)
        )
        WHEN max_attempts NOT BETWEEN 1 AND 4294967295 THEN 'max_attempts must be between 1 and 4294967295'
        WHEN least(backoff_ms, backoff_max_ms) < 0 OR timeout_ms < 1 THEN
            'backoff_ms and backoff_max_ms must not be negative, and timeout_ms must be at least 1'
        WHEN num_nonnulls(backoff_ms, backoff_max_ms) = 1 THEN 'give both backoff_ms and backoff_max_ms, or neither'
        WHEN due_times = 2 THEN 'give either run_at or delay, not both'
    END
$$;

-- Converts a time or a delay to milliseconds, a negative one to zero, and an infinite one to null.
CREATE OR REPLACE FUNCTION meshwork.to_ms(it timestamptz) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN isfinite(it) THEN int8larger((extract(epoch FROM it) * 1000)::bigint, 0) END
$$;
CREATE OR REPLACE FUNCTION meshwork.to_ms(it interval) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN isfinite(it) THEN int8larger((extract(epoch FROM it) * 1000)::bigint, 0) END
$$;

-- Returns a UUID of version 7: the time, followed by random bits.
CREATE OR REPLACE FUNCTION meshwork.new_job_id(unix_ms bigint) RETURNS uuid LANGUAGE sql VOLATILE AS $$
    SELECT encode(set_bit(set_bit(
        overlay(uuid_send(gen_random_uuid()) PLACING substring(int8send(unix_ms) FROM 3) FROM 1 FOR 6), 52, 1
    ), 53, 1), 'hex')::uuid
$$;

-- Enqueues a job in the caller's transaction, and returns its id, or the id of the job that has its unique key. Any
-- role that may use the schema can call it. The job runs after the jobs in `after` have succeeded and those in
-- `after_end` have finished. Without `queue` or `max_attempts`, it gets those that its handler was registered with.
-- To mix both kinds of prerequisite in one order, `must_succeed` gives the kind of each.
--
-- It only adds rows, except that it cancels an expired job that holds its unique key. However long the transaction
-- stays open, it blocks only callers with the same id or unique key. In a serializable transaction it reads no table
-- that it writes, unless the job is a duplicate, because two such transactions would abort each other.
CREATE OR REPLACE FUNCTION meshwork.enqueue(
    handler text,
    arguments text,
    key text DEFAULT NULL,
    tenant text DEFAULT 'default',
    priority integer DEFAULT 0,
    run_at timestamptz DEFAULT NULL,
    delay interval DEFAULT NULL,
    expires_at timestamptz DEFAULT NULL,
    expires_in interval DEFAULT NULL,
    unique_key text DEFAULT NULL,
    serial_key text DEFAULT NULL,
    max_attempts bigint DEFAULT NULL,
    at_most_once boolean DEFAULT false,
    id uuid DEFAULT NULL,
    node text DEFAULT 'sql',
    origin text DEFAULT NULL,
    pinned boolean DEFAULT false,
    backoff_ms bigint DEFAULT NULL,
    backoff_max_ms bigint DEFAULT NULL,
    timeout_ms bigint DEFAULT NULL,
    traceparent text DEFAULT NULL,
    tracestate text DEFAULT NULL,
    after uuid[] DEFAULT '{}',
    after_end uuid[] DEFAULT '{}',
    queue text DEFAULT NULL,
    limit_key text DEFAULT NULL,
    must_succeed boolean[] DEFAULT NULL,
    debounce_key text DEFAULT NULL,
    debounce_for interval DEFAULT NULL,
    debounce_max interval DEFAULT NULL,
    metadata jsonb DEFAULT NULL,
    checks_id boolean DEFAULT true,
    limit_costs jsonb DEFAULT NULL
) RETURNS uuid LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET plan_cache_mode = force_generic_plan SET standard_conforming_strings = on AS $$
#variable_conflict use_column
DECLARE
    unix_ms bigint := meshwork.unix_ms();
    steady_ms bigint := meshwork.steady_ms(unix_ms);
    at_ms bigint := meshwork.to_ms(enqueue.run_at);
    delay_ms bigint := meshwork.to_ms(enqueue.delay);
    expires_at_ms bigint := meshwork.to_ms(enqueue.expires_at);
    expires_in_ms bigint := meshwork.to_ms(enqueue.expires_in);
    job uuid := coalesce(enqueue.id, meshwork.new_job_id(unix_ms));
    named uuid[] := coalesce(enqueue.after, '{}') || coalesce(enqueue.after_end, '{}');
    done uuid[];
    others integer := 0;
    waits boolean := cardinality(named) > 0 OR enqueue.serial_key IS NOT NULL OR enqueue.debounce_key IS NOT NULL;
    problem text;
    lane integer;
    place tid;
    parsed json;
    holder uuid;
    defaults meshwork.handler_defaults;
    inherited smallint;
    is_parked boolean;
BEGIN
    IF enqueue.at_most_once THEN
        max_attempts := least(enqueue.max_attempts, 1);
    END IF;
    IF enqueue.queue IS NULL OR enqueue.max_attempts IS NULL THEN
        defaults := meshwork.defaults_of(enqueue.handler);
        IF defaults.handler IS NULL THEN
            inherited := (enqueue.queue IS NULL)::integer + 2 * (enqueue.max_attempts IS NULL)::integer;
        END IF;
        queue := coalesce(enqueue.queue, defaults.queue, 'default');
        max_attempts := coalesce(enqueue.max_attempts, defaults.max_attempts, {UNCOUNTED});
    END IF;
    problem := coalesce(
        meshwork.name_problem(enqueue.handler, enqueue.tenant, enqueue.queue, enqueue.node, coalesce(enqueue.origin, enqueue.node)),
        meshwork.option_problem(
            enqueue.arguments, greatest(octet_length(enqueue.key), octet_length(enqueue.unique_key), octet_length(enqueue.serial_key)),
            enqueue.limit_key, enqueue.max_attempts, enqueue.backoff_ms, enqueue.backoff_max_ms, enqueue.timeout_ms,
            num_nonnulls(at_ms, delay_ms)
        ),
        CASE
            WHEN enqueue.priority NOT BETWEEN -32768 AND 32767 THEN 'priority must be between -32768 and 32767'
            -- An interval can be infinite since PostgreSQL 17.
            WHEN NOT (isfinite(enqueue.run_at) AND isfinite(enqueue.delay)) THEN
                'run_at and delay cannot be infinite; give a finite value, or NULL to run the job at once'
            WHEN NOT (isfinite(enqueue.expires_at) AND isfinite(enqueue.expires_in)) THEN
                'expires_at and expires_in cannot be infinite; give a finite value, or NULL for a job that never expires'
            WHEN enqueue.metadata IS NOT NULL THEN meshwork.metadata_problem(enqueue.metadata)
        END
    );
    IF problem IS NULL AND enqueue.limit_costs IS NOT NULL THEN
        IF enqueue.limit_key IS NOT NULL AND jsonb_typeof(enqueue.limit_costs) = 'object' THEN
            limit_costs := jsonb_build_object(enqueue.limit_key, 1) || enqueue.limit_costs;
        END IF;
        limit_key := NULL;
        -- A tick has no caller to refuse, and its schedule must go on after a limit was lowered.
        problem := meshwork.costs_problem(enqueue.limit_costs, enqueue.origin IS DISTINCT FROM '{SCHEDULE_ORIGIN}');
    END IF;
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = problem;
    END IF;
    IF num_nonnulls(enqueue.debounce_key, enqueue.debounce_for, enqueue.debounce_max) > 0 THEN
        PERFORM meshwork.check_debounce(enqueue.debounce_key, enqueue.debounce_for, enqueue.debounce_max, CASE
            WHEN enqueue.unique_key IS NOT NULL THEN 'unique_key'
            WHEN enqueue.serial_key IS NOT NULL THEN 'serial_key'
            WHEN num_nonnulls(enqueue.run_at, enqueue.delay) > 0 THEN 'run_at or delay'
            WHEN coalesce(expires_at_ms, expires_in_ms) IS NOT NULL THEN 'expires_at or expires_in'
            WHEN cardinality(named) > 0 THEN 'after or after_end'
        END);
        delay_ms := meshwork.to_ms(enqueue.debounce_for);
    END IF;
    -- Rejects arguments that are not JSON.
    parsed := enqueue.arguments;
    IF num_nonnulls(enqueue.id, enqueue.unique_key) > 0 THEN
        -- The insert would not conflict with a success, and would take its id and the unique key until the commit.
        holder := coalesce((SELECT s.id FROM meshwork.successes s WHERE s.id = enqueue.id), CASE WHEN meshwork.has_fixed_snapshot() THEN
            meshwork.snapshot_conflict(job, enqueue.handler, enqueue.tenant, enqueue.unique_key)
        END);
        IF holder IS NOT NULL THEN
            IF holder = enqueue.id AND enqueue.checks_id THEN
                PERFORM meshwork.check_repeat(holder, enqueue.tenant, enqueue.handler, enqueue.arguments);
            END IF;
            RETURN holder;
        END IF;
    END IF;
    IF cardinality(named) > 0 THEN
        -- A prerequisite that has succeeded counts as such even if it is pruned before this transaction commits.
        done := CASE WHEN current_setting('transaction_isolation') = 'serializable' THEN '{}'
            ELSE ARRAY(SELECT s.id FROM unnest(named) u(id), meshwork.state_of(u.id) s WHERE s.state = {SUCCEEDED}) END;
        others := (SELECT count(*) FROM unnest(named) u(id) WHERE u.id IS NULL OR u.id <> ALL (done));
    END IF;
    IF enqueue.limit_key IS NOT NULL AND inherited IS NULL AND (waits OR at_ms > unix_ms OR delay_ms > 0) IS NOT TRUE
        AND current_setting('transaction_isolation') <> 'serializable'
    THEN
        is_parked := meshwork.parks_new_job(enqueue.limit_key, enqueue.handler, enqueue.queue);
    END IF;
    FOR tries IN 1..9 LOOP
        INSERT INTO meshwork.job_states AS s (
            id, has_key, is_message, due_ms, token, affinity, inherits, handler, priority, state, due_by, waits_for, tenant, unique_of, unique_key,
            serial_key, expires_by, expires_ms, queue, limit_key, limit_costs, awaited
        ) VALUES (
            job, enqueue.key IS NOT NULL, nullif(enqueue.pinned AND enqueue.key = enqueue.serial_key, false),
            CASE WHEN at_ms > unix_ms THEN at_ms ELSE meshwork.after(steady_ms, coalesce(delay_ms, 0)) END,
            0,
            -- A node that left over a day ago counts as unknown, because its row may be pruned before this commits.
            coalesce((
                SELECT n.seq FROM meshwork.nodes n WHERE enqueue.node <> 'sql' AND n.id = enqueue.node
                    AND (NOT n.reaped OR n.generation = 0 OR n.renewed_ms > unix_ms - 86400000)
            ), {ANY_NODE}),
            inherited,
            coalesce(
                CASE WHEN inherited IS NOT NULL THEN 0 END,
                (SELECT h.seq FROM meshwork.handlers h WHERE h.name = enqueue.handler AND h.queue = enqueue.queue),
                (SELECT h.seq FROM meshwork.handlers h
                    WHERE enqueue.queue <> 'default' AND h.name = enqueue.handler AND h.queue = ''),
                0
            ),
            enqueue.priority,
            CASE WHEN waits OR is_parked OR at_ms > unix_ms OR delay_ms > 0 THEN {SCHEDULED} ELSE {QUEUED} END,
            CASE WHEN enqueue.debounce_key IS NOT NULL THEN {HIDDEN} WHEN at_ms > unix_ms THEN {WALL_CLOCK} WHEN is_parked THEN {PARKED} ELSE {MONOTONIC_CLOCK} END
                + CASE WHEN enqueue.serial_key IS NOT NULL THEN {BEHIND} ELSE 0 END + CASE WHEN others > 0 THEN {BLOCKED} ELSE 0 END,
            others, enqueue.tenant, CASE WHEN enqueue.unique_key IS NOT NULL THEN enqueue.handler END,
            enqueue.unique_key, enqueue.serial_key,
            CASE WHEN expires_at_ms IS NOT NULL THEN {WALL_CLOCK} WHEN expires_in_ms IS NOT NULL THEN {MONOTONIC_CLOCK} END,
            coalesce(expires_at_ms, meshwork.after(steady_ms, expires_in_ms)),
            nullif(enqueue.queue, 'default'), CASE WHEN enqueue.limit_costs IS NULL THEN enqueue.limit_key ELSE '' END,
            enqueue.limit_costs, enqueue.debounce_key IS NOT NULL
        ) ON CONFLICT DO NOTHING RETURNING s.handler, s.ctid INTO lane, place;
        EXIT WHEN FOUND;
        holder := meshwork.conflicting_job(job, enqueue.handler, enqueue.tenant, enqueue.unique_key);
        IF holder IS NOT NULL THEN
            IF holder = enqueue.id AND enqueue.checks_id THEN
                PERFORM meshwork.check_repeat(holder, enqueue.tenant, enqueue.handler, enqueue.arguments);
            END IF;
            RETURN holder;
        ELSIF tries = 9 THEN
            RAISE serialization_failure USING MESSAGE = 'concurrent transactions keep taking the unique key; try again';
        END IF;
    END LOOP;
    INSERT INTO meshwork.jobs (
        id, handler, arguments, key, tenant, priority, run_at_ms, delay_ms, max_attempts, pinned, origin,
        enqueued_ms, backoff_ms, backoff_max_ms, timeout_ms, at_most_once, expires_at_ms, expires_after_ms,
        debounce_key, debounce_max_ms, trace, queue, metadata
    ) VALUES (
        job, enqueue.handler, enqueue.arguments, enqueue.key, enqueue.tenant, enqueue.priority, at_ms, delay_ms,
        enqueue.max_attempts, enqueue.pinned, coalesce(enqueue.origin, enqueue.node), unix_ms,
        enqueue.backoff_ms, enqueue.backoff_max_ms, enqueue.timeout_ms, enqueue.at_most_once, expires_at_ms,
        expires_in_ms,
        enqueue.debounce_key, extract(epoch FROM enqueue.debounce_max) * 1000,
        -- Nodes ignore an invalid trace context.
        left(enqueue.traceparent || coalesce(' ' || nullif(enqueue.tracestate, ''), ''), 1024),
        nullif(enqueue.queue, 'default'), enqueue.metadata
    ) ON CONFLICT ON CONSTRAINT jobs_pkey DO NOTHING;
    IF NOT FOUND THEN
        -- The job with this id is a receipt, or has succeeded since the check above.
        DELETE FROM ONLY meshwork.job_states s WHERE s.ctid = place;
        PERFORM meshwork.check_repeat(job, enqueue.tenant, enqueue.handler, enqueue.arguments) WHERE enqueue.checks_id;
        RETURN job;
    END IF;
    IF cardinality(named) > 0 THEN
        INSERT INTO meshwork.prerequisites (job, nth, other, must_succeed, has_ended)
            SELECT job, u.nth - 1, u.id,
                coalesce(enqueue.must_succeed[u.nth], u.nth <= coalesce(cardinality(enqueue.after), 0)),
                coalesce(u.id = ANY (done), false)
            FROM unnest(named) WITH ORDINALITY u(id, nth);
    END IF;
    IF {IS_TIMER(enqueue.origin)} THEN
        PERFORM meshwork.index_timers(ARRAY[job]);
    END IF;
    IF waits OR lane = 0 THEN
        IF enqueue.debounce_key IS NOT NULL THEN
            INSERT INTO meshwork.debounced (job, key, deadline_ms, source) VALUES (
                job, enqueue.tenant || ' ' || enqueue.handler || ' ' || enqueue.debounce_key,
                steady_ms + meshwork.to_ms(enqueue.debounce_max), 'sql'
            );
        END IF;
        INSERT INTO meshwork.unsettled (job) VALUES (job);
    END IF;
    RETURN job;
END $$;

-- The overloads for arguments of the types `json` and `jsonb`.
DO $$
DECLARE
    main pg_proc := (
        SELECT p FROM pg_proc p WHERE p.pronamespace = 'meshwork'::regnamespace AND p.proname = 'enqueue'
            AND p.proargtypes[1] = 'text'::regtype ORDER BY p.pronargs DESC LIMIT 1
    );
    rest text := (SELECT string_agg('$' || n, ', ') FROM generate_series(3, main.pronargs) n);
    type text;
BEGIN
    FOREACH type IN ARRAY ARRAY['json', 'jsonb'] LOOP
        EXECUTE format(
            'CREATE OR REPLACE FUNCTION meshwork.enqueue(%s) RETURNS uuid LANGUAGE sql AS %L',
            replace(pg_get_function_arguments(main.oid), 'arguments text', 'arguments ' || type),
            format('SELECT meshwork.enqueue($1, $2::text, %s)', rest)
        );
    END LOOP;
END $$;
