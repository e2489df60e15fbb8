-- Enqueues jobs in their JSON form. These functions run with the caller's privileges and only call `enqueue` and
-- `reserve_keys`, so a role that may not call those cannot enqueue through them.

-- Reads a duration such as '1h 30m', '2 hours', '01:30:00' or 'PT90M', in milliseconds.
CREATE OR REPLACE FUNCTION meshwork.json_duration(place text, field text, value text) RETURNS bigint
LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    number constant text := '([0-9]{1,20}(?:[.,][0-9]{1,9})?)';
    part constant text := number || '[ \t\n\f\r]*([a-z]+)';
    rest text := replace(encode(convert_to(regexp_replace(value, '^\+', ''), 'UTF8'), 'escape'), '\302\265', 'u');
    iso text[];
    ms numeric;
BEGIN
    IF rest ~ '^[Pp]' THEN
        iso := regexp_match(rest, replace('^P(?:#Y)?(?:#M)?(?:#W)?(?:#D)?(?:T(?:#H)?(?:#M)?(?:#S)?)?$', '#', number), 'i');
        rest := concat(iso[1] || 'y', iso[2] || 'mo', iso[3] || 'w', iso[4] || 'd', iso[5] || 'h', iso[6] || 'm', iso[7] || 's');
    ELSIF strpos(rest, ':') > 0 THEN
        rest := regexp_replace(rest, replace('#:#:#$', '#', number), '\1h\2m\3s');
    END IF;
    IF rest ~ ('^' || part || '(?:,?[ \t\n\f\r]*' || part || ')*$') THEN
        SELECT div(sum(replace(m[1], ',', '.')::numeric * CASE
            WHEN unit IN ('ns', 'nsec', 'nano', 'nanosecond') THEN 1
            WHEN unit IN ('us', 'usec', 'micro', 'microsecond') THEN 1e3
            WHEN unit IN ('ms', 'msec', 'milli', 'millisecond') THEN 1e6
            WHEN unit IN ('s', 'sec', 'second') THEN 1e9
            WHEN unit IN ('m', 'min', 'minute') THEN 60e9
            WHEN unit IN ('h', 'hr', 'hour') THEN 3600e9
            WHEN unit IN ('d', 'day') THEN 86400e9
            WHEN unit IN ('w', 'wk', 'week') THEN 604800e9
            -- These have no fixed length, so only zero is in range, as in 'P0Y0M1D'.
            WHEN unit IN ('mo', 'month', 'y', 'yr', 'year') THEN 1e30
            ELSE 'NaN'
        END), 1e6) INTO ms FROM regexp_matches(rest, part, 'g') m, regexp_replace(m[2], '(..)s$', '\1') unit;
    END IF;
    IF ms <= 9223372036854 THEN
        RETURN ms;
    END IF;
    RAISE invalid_parameter_value USING MESSAGE = format(
        '%s%s: expected a length of time up to 292 years, such as 500ms, 30s, 5m, 2h or 7d, not %s',
        place, field, to_json(left(value, 40))
    );
END $$;

-- In hours and seconds, because the length of a day depends on the session's time zone.
CREATE OR REPLACE FUNCTION meshwork.json_interval(ms bigint) RETURNS interval LANGUAGE sql IMMUTABLE AS $$
    SELECT pg_catalog.make_interval(hours => (ms / 3600000)::integer, secs => ms % 3600000 / 1000.0)
$$;

-- Reads an ISO 8601 timestamp with a UTC offset, and rounds it down to milliseconds.
CREATE OR REPLACE FUNCTION meshwork.json_time(place text, field text, value text) RETURNS timestamptz
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    minutes constant text := '(?::?([0-5][0-9])(?::?([0-5][0-9]|60)(?:[.,]([0-9]{1,9}))?)?)?';
    m text[] := regexp_match(value, '^(?:\+00)?([1-9][0-9]{3})-?(0[1-9]|1[0-2])-?([0-9]{2})[Tt ]([01][0-9]|2[0-3])'
        || minutes || '(?:[Zz]|([+-])([01][0-9]|2[0-5])' || minutes || ')(?:\[.*\])?$');
    day date := make_date(m[1]::integer, m[2]::integer, 1) + (m[3]::integer - 1);
    -- The time of day starts at m[4], and the offset at m[9]. A leap second counts as the second before it.
    ms bigint := (day - date '1970-01-01') * 86400000::bigint + (
        SELECT sum(c.sign * (
            m[c.i]::integer * 3600000 + coalesce(m[c.i + 1]::integer, 0) * 60000
                + least(coalesce(m[c.i + 2]::integer, 0), 59) * 1000 + coalesce(rpad(m[c.i + 3], 3, '0')::integer, 0)
        )) FROM (VALUES (4, 1), (9, CASE m[8] WHEN '+' THEN -1 ELSE 1 END)) c(i, sign)
    );
BEGIN
    IF extract(month FROM day) = m[2]::integer AND ms BETWEEN 0 AND 253402300799999 THEN
        RETURN timestamptz 'epoch' + meshwork.json_interval(ms);
    END IF;
    RAISE invalid_parameter_value USING MESSAGE = format(
        '%s%s: expected a timestamp with a UTC offset, such as 2030-01-01T06:00:00Z or 2030-01-01T08:00+02:00, not %s',
        place, field, to_json(left(value, 40))
    );
END $$;

CREATE OR REPLACE FUNCTION meshwork.json_id(place text, field text, value text) RETURNS uuid
LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF translate(value, '123456789abcdefABCDEF', '000000000000000000000') IN (
        '00000000-0000-0000-0000-000000000000', '{00000000-0000-0000-0000-000000000000}',
        '00000000000000000000000000000000'
    ) THEN
        RETURN value;
    ELSIF value ~* '^urn:uuid:.{36}$' THEN
        RETURN meshwork.json_id(place, field, substr(value, 10));
    END IF;
    RAISE invalid_parameter_value USING
        MESSAGE = format('%s%s: expected a UUID, not %s', place, field, to_json(left(value, 40)));
END $$;

-- Returns a JSON value whose `\u` were replaced by `mask`. PostgreSQL cannot decode the escapes of non-ASCII characters in
-- the encoding SQL_ASCII, so there they are replaced by their UTF-8 bytes.
CREATE OR REPLACE FUNCTION meshwork.json_unmasked(value text, mask text) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    m text[];
    code integer;
    bytes bytea;
BEGIN
    value := coalesce(replace(value, mask, '\u'), value);
    WHILE mask IS NOT NULL AND current_setting('server_encoding') = 'SQL_ASCII' LOOP
        m := regexp_match(value, '^((?:[^\\]|\\.)*)\\u(?:(d[89ab]..)\\u(d[c-f]..)|(?!00[0-7]|d[89a-f])([0-9a-f]{4}))(.*)$', 'i');
        EXIT WHEN m IS NULL;
        code := coalesce(('x' || m[4])::bit(16)::integer,
            65536 + (('x' || m[2])::bit(16)::integer & 1023) * 1024 + (('x' || m[3])::bit(16)::integer & 1023));
        bytes := '';
        WHILE code >= 64 >> length(bytes) LOOP
            bytes := set_byte('\x00', 0, 128 | (code & 63)) || bytes;
            code := code >> 6;
        END LOOP;
        value := m[1] || convert_from(set_byte('\x00', 0, (65408 >> length(bytes)) | code) || bytes, 'UTF8') || m[5];
    END LOOP;
    RETURN value;
END $$;

-- Reserves the unique keys of the items, and returns the holder for each position.
CREATE OR REPLACE FUNCTION meshwork.json_reserve(items json[], mask text) RETURNS uuid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN meshwork.reserve_keys(
        array_agg(meshwork.json_id(format('item %s: ', u.nth), 'id', job ->> 0)), array_agg(job ->> 1),
        array_agg(coalesce(job ->> 2, 'default')), array_agg(job ->> 3)
    ) FROM unnest(items) WITH ORDINALITY u(item, nth),
        meshwork.json_unmasked(json_build_array(u.item -> 'id', u.item -> 'handler', u.item -> 'tenant', u.item -> 'unique')::text, mask) job;
END $$;

-- Checks the names and types of an item's fields. Returns its arguments as they were written, and its other fields in `job`.
-- This function and the next three run with the settings of `enqueue_json`.
CREATE OR REPLACE FUNCTION meshwork.json_fields(place text, item json, mask text, OUT job jsonb, OUT arguments text)
LANGUAGE plpgsql STABLE AS $$
DECLARE
    types constant jsonb := '{
        "handler": "string", "arguments": "any", "id": "string", "key": "string", "tenant": "string",
        "queue": "string", "priority": "number", "delay": "string", "at": "string", "expires_in": "string",
        "expires_at": "string", "max_attempts": "number", "timeout": "string", "backoff": "string",
        "backoff_max": "string", "at_most_once": "boolean", "pinned": "boolean", "unique": "string",
        "serial": "string", "limit": "string", "after": "array", "traceparent": "string", "tracestate": "string",
        "debounce": "string", "debounce_for": "string", "debounce_max": "string", "metadata": "object",
        "limit_costs": "object"
    }';
    field record;
    seen text[] := '{}';
    value text;
    problem text;
BEGIN
    IF json_typeof(item) <> 'object' THEN
        RAISE invalid_parameter_value USING
            MESSAGE = format('%sinvalid type: %s, expected an object', place, json_typeof(item));
    END IF;
    job := '{}';
    arguments := 'null';
    FOR field IN SELECT e.key, e.value, json_typeof(e.value) AS type FROM json_each(item) e LOOP
        value := CASE WHEN mask IS NULL THEN field.value::text ELSE replace(field.value::text, mask, '\u') END;
        problem := CASE
            WHEN NOT types ? field.key THEN format(
                'unknown field `%s`, expected one of %s', left(field.key, 40),
                (SELECT string_agg(name, ', ' ORDER BY name) FROM jsonb_object_keys(types) name)
            )
            WHEN field.key = ANY (seen) THEN format('duplicate field `%s`', field.key)
            WHEN field.key = 'arguments' OR field.type = 'null' THEN NULL
            WHEN field.type <> types ->> field.key THEN
                format('%s: invalid type: %s, expected %s', field.key, field.type, types ->> field.key)
            WHEN field.type = 'number' AND value !~ '^(0|-?[1-9][0-9]{0,17})$' THEN
                format('%s: expected an integer, not %s', field.key, left(value, 40))
            WHEN field.key = 'after' AND value ~ '\{[^}]*,' THEN 'after: expected a job''s id, or {"end_of": ID}'
        END;
        IF problem IS NOT NULL THEN
            RAISE invalid_parameter_value USING MESSAGE = place || problem;
        END IF;
        seen := seen || field.key;
        IF field.key = 'arguments' THEN
            arguments := value;
        ELSIF field.type <> 'null' THEN
            job := job || jsonb_build_object(
                field.key, CASE WHEN mask IS NULL THEN value::jsonb ELSE meshwork.json_unmasked(field.value::text, mask) END
            );
        END IF;
    END LOOP;
END $$;

-- Returns what is wrong with a job's options, or null. `prerequisites` counts those of the batch so far.
CREATE OR REPLACE FUNCTION meshwork.json_problem(job jsonb, prerequisites integer) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE
        WHEN NOT job ? 'handler' THEN 'no handler: set `handler`'
        WHEN (job ->> 'priority')::bigint NOT BETWEEN -32768 AND 32767 THEN
            format('priority is %s, must be between -32768 and 32767', job -> 'priority')
        WHEN (job ->> 'max_attempts')::bigint NOT BETWEEN 1 AND 4294967295 THEN
            format('max_attempts is %s, must be between 1 and 4294967295', job -> 'max_attempts')
        WHEN job ?& '{delay,at}' THEN 'delay and at cannot be used together'
        WHEN job ?& '{expires_in,expires_at}' THEN 'expires_in and expires_at cannot be used together'
        WHEN (job ? 'backoff') <> (job ? 'backoff_max') THEN 'give both backoff and backoff_max, or neither'
        WHEN prerequisites > {PREREQUISITES_MAX} THEN
            'the jobs have more than {PREREQUISITES_MAX} prerequisites in total; use fewer prerequisites or smaller batches'
    END;
END $$;

-- Reads the field `after`. A job that waits for one of the earlier `duplicates` waits for the holder of its key.
CREATE OR REPLACE FUNCTION meshwork.json_prerequisites(
    place text, list jsonb, duplicates uuid[], holders uuid[], OUT awaited uuid[], OUT must_succeed boolean[]
) LANGUAGE plpgsql STABLE AS $$
BEGIN
    SELECT coalesce(array_agg(coalesce(d.holder, a.other) ORDER BY a.position), '{}'),
        array_agg(a.is_id ORDER BY a.position)
    INTO awaited, must_succeed
    FROM (
        SELECT e.position, jsonb_typeof(e.it) = 'string' AS is_id, meshwork.json_id(place, 'after', coalesce(
            CASE WHEN jsonb_typeof(e.it) = 'string' THEN e.it #>> '{}' END,
            CASE WHEN jsonb_typeof(e.it -> 'end_of') = 'string' THEN e.it ->> 'end_of' END, 'the value ' || e.it::text
        )) AS other
        FROM jsonb_array_elements(list) WITH ORDINALITY e(it, position) OFFSET 0
    ) a
    LEFT JOIN (
        SELECT DISTINCT ON (u.other) u.other, u.holder
        FROM unnest(duplicates, holders) WITH ORDINALITY u(other, holder, position)
        ORDER BY u.other, u.position DESC
    ) d ON d.other = a.other;
END $$;

-- Passes a checked job to `enqueue`.
CREATE OR REPLACE FUNCTION meshwork.json_insert(place text, id uuid, job jsonb, arguments text, awaited uuid[], must_succeed boolean[])
RETURNS uuid LANGUAGE plpgsql AS $$
BEGIN
    RETURN meshwork.enqueue(
        job ->> 'handler', arguments, id => id, key => job ->> 'key',
        tenant => coalesce(job ->> 'tenant', 'default'),
        queue => job ->> 'queue',
        priority => coalesce((job ->> 'priority')::integer, 0),
        run_at => meshwork.json_time(place, 'at', job ->> 'at'),
        delay => meshwork.json_interval(meshwork.json_duration(place, 'delay', job ->> 'delay')),
        expires_at => meshwork.json_time(place, 'expires_at', job ->> 'expires_at'),
        expires_in => meshwork.json_interval(meshwork.json_duration(place, 'expires_in', job ->> 'expires_in')),
        max_attempts => (job ->> 'max_attempts')::bigint,
        timeout_ms => meshwork.json_duration(place, 'timeout', job ->> 'timeout'),
        backoff_ms => meshwork.json_duration(place, 'backoff', job ->> 'backoff'),
        backoff_max_ms => meshwork.json_duration(place, 'backoff_max', job ->> 'backoff_max'),
        at_most_once => coalesce(job -> 'at_most_once' = 'true', false),
        pinned => coalesce(job -> 'pinned' = 'true', false),
        unique_key => job ->> 'unique', serial_key => job ->> 'serial', limit_key => job ->> 'limit',
        limit_costs => job -> 'limit_costs', debounce_key => job ->> 'debounce',
        debounce_for => meshwork.json_interval(meshwork.json_duration(place, 'debounce_for', job ->> 'debounce_for')),
        debounce_max => meshwork.json_interval(meshwork.json_duration(place, 'debounce_max', job ->> 'debounce_max')),
        after_end => awaited, must_succeed => must_succeed,
        traceparent => job ->> 'traceparent', tracestate => job ->> 'tracestate', metadata => job -> 'metadata',
        -- Otherwise `id` is that of the job which holds the unique key.
        checks_id => id = meshwork.json_id(place, 'id', job ->> 'id')
    );
END $$;

-- Enqueues a job, or an array of jobs, in the caller's transaction. Returns one row for each: its id, or the id of the
-- job that has its unique key.
CREATE OR REPLACE FUNCTION meshwork.enqueue_json(jobs text) RETURNS SETOF uuid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off SET standard_conforming_strings = on AS $$
DECLARE
    document json := jobs;
    mask text;
    items json[];
    item json;
    nth integer := 0;
    place text := '';
    parsed record;
    job jsonb;
    problem text;
    awaited uuid[];
    must_succeed boolean[];
    prerequisites integer := 0;
    id uuid;
    stored uuid;
    duplicates uuid[];
    holders uuid[];
    reserved uuid[];
BEGIN
    IF document IS NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'expected a job as a JSON object, or an array of jobs, not NULL';
    END IF;
    -- The JSON functions reject the escapes of NUL and of lone surrogates, which are valid in a job's arguments.
    IF jobs ~ '\\u(0000|[dD])' OR strpos(jobs, '\u') > 0 AND current_setting('server_encoding') = 'SQL_ASCII' THEN
        mask := '\/' || gen_random_uuid();
        document := regexp_replace(jobs, '\\u(?=0000|(?!00[0-7]))', '\' || mask, 'g');
    END IF;
    items := CASE WHEN json_typeof(document) = 'array' THEN ARRAY(SELECT json_array_elements(document))
        ELSE ARRAY[document] END;
    IF cardinality(items) > {INSERTS_MAX} THEN
        RAISE invalid_parameter_value USING MESSAGE = format(
            'the batch has %s jobs, at most {INSERTS_MAX} are allowed; split it into smaller batches', cardinality(items)
        );
    END IF;
    IF json_typeof(document) = 'array' THEN
        nth := 1;
        IF strpos(jobs, '"unique"') > 0 AND cardinality(items) > 1 THEN
            reserved := meshwork.json_reserve(items, mask);
        END IF;
    END IF;
    FOREACH item IN ARRAY items LOOP
        IF nth > 0 THEN
            place := format('item %s: ', nth);
            nth := nth + 1;
        END IF;
        parsed := meshwork.json_fields(place, item, mask);
        job := parsed.job;
        prerequisites := prerequisites + coalesce(jsonb_array_length(job -> 'after'), 0);
        problem := meshwork.json_problem(job, prerequisites);
        IF problem IS NOT NULL THEN
            RAISE invalid_parameter_value USING MESSAGE = place || problem;
        END IF;
        awaited := '{}';
        must_succeed := NULL;
        IF job ? 'after' THEN
            SELECT * INTO awaited, must_succeed FROM meshwork.json_prerequisites(place, job -> 'after', duplicates, holders);
        END IF;
        id := meshwork.json_id(place, 'id', job ->> 'id');
        -- The key of a holder that has finished since must not be taken out of order.
        job := CASE WHEN reserved[nth - 1] IS NULL THEN job ELSE job - 'unique' END;
        stored := meshwork.json_insert(place, coalesce(reserved[nth - 1], id), job, parsed.arguments, awaited, must_succeed);
        IF stored <> id THEN
            duplicates := duplicates || id;
            holders := holders || stored;
        END IF;
        RETURN NEXT stored;
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION meshwork.enqueue_json(jobs json) RETURNS SETOF uuid LANGUAGE sql AS $$
    SELECT meshwork.enqueue_json(jobs::text)
$$;

CREATE OR REPLACE FUNCTION meshwork.enqueue_json(jobs jsonb) RETURNS SETOF uuid LANGUAGE sql AS $$
    SELECT meshwork.enqueue_json(jobs::text)
$$;
