--
-- PostgreSQL database dump
--


-- Dumped from database version 15.20 (Debian 15.20-0+deb12u1)
-- Dumped by pg_dump version 15.20 (Debian 15.20-0+deb12u1)

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

--
-- Name: meshwork; Type: SCHEMA; Schema: -; Owner: -
--

CREATE SCHEMA meshwork;


--
-- Name: backlog; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.backlog AS (
	key text COLLATE pg_catalog."C",
	lane integer
);


--
-- Name: candidate; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.candidate AS (
	id uuid,
	place tid,
	due_ms bigint,
	seq bigint,
	is_own boolean,
	tenant text COLLATE pg_catalog."C",
	is_reserved boolean
);


--
-- Name: admission; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.admission AS (
	kept meshwork.candidate[],
	rejected uuid[],
	rooms integer[],
	last_tenants text[],
	drawn meshwork.backlog[],
	contested text[],
	rivals text[]
);


--
-- Name: caller; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.caller AS (
	node integer,
	handlers bigint,
	is_current boolean,
	is_live boolean,
	paused text[],
	queues text[],
	token_floor bigint,
	unix_ms bigint,
	steady_ms bigint,
	limit_scopes integer,
	limits_version bigint
);


--
-- Name: gating; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.gating AS (
	pending int8range,
	held jsonb,
	rooms jsonb,
	locked jsonb,
	highest_lock integer,
	is_contended boolean,
	wakes jsonb,
	turns jsonb,
	is_tight boolean,
	closed_queues text[],
	served meshwork.backlog[],
	drawn meshwork.backlog[],
	grown meshwork.backlog[],
	is_crowded boolean,
	moved integer,
	rejections integer,
	retry_ms bigint,
	yielding jsonb,
	lanes integer[],
	contested text[],
	rivals text[]
);


--
-- Name: search; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.search AS (
	lanes integer[],
	handlers text[],
	skipped jsonb,
	floors jsonb,
	period bigint,
	due_in_ms bigint
);


--
-- Name: claim; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.claim AS (
	search meshwork.search,
	cursors jsonb,
	jobs bytea[],
	others text[],
	has_enough boolean,
	gating meshwork.gating
);


--
-- Name: due_level; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.due_level AS (
	level integer,
	nths integer[]
);


--
-- Name: gate; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.gate AS (
	label text,
	scope integer,
	name text COLLATE pg_catalog."C",
	concurrency integer,
	interval_us bigint,
	burst integer
);


--
-- Name: head; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.head AS (
	"position" integer,
	nth integer,
	tenant text COLLATE pg_catalog."C",
	key text COLLATE pg_catalog."C"
);


--
-- Name: insertion; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.insertion AS (
	stale bigint[],
	are_parked boolean[],
	are_in_front boolean[],
	heads meshwork.head[],
	related jsonb,
	gates text[],
	closed jsonb,
	passed meshwork.gate[],
	needs bigint[],
	is_flood boolean,
	followed uuid[],
	made bigint[],
	outcomes smallint[],
	tokens bigint[],
	holders uuid[]
);


--
-- Name: opened; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.opened AS (
	version bigint,
	record text,
	timers uuid[],
	next text,
	late_ms bigint,
	job bytea,
	followers bytea[],
	is_complete boolean,
	is_restricted boolean
);


--
-- Name: range; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.range AS (
	tenant text COLLATE pg_catalog."C",
	lane integer,
	from_ms bigint,
	from_seq bigint
);


--
-- Name: rival; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.rival AS (
	gate integer,
	place bigint[],
	lane text
);


--
-- Name: timer_survey; Type: TYPE; Schema: meshwork; Owner: -
--

CREATE TYPE meshwork.timer_survey AS (
	ids uuid[],
	seqs bigint[],
	claimed uuid[],
	due bigint[],
	earlier uuid[]
);


--
-- Name: accept_jobs(meshwork.caller, bigint, boolean, text, text[], jsonb, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.accept_jobs(me meshwork.caller, first_stamp bigint, is_repeat boolean, new_jobs text, arguments text[], related jsonb, demands jsonb) RETURNS meshwork.insertion
    LANGUAGE plpgsql
    AS $$
DECLARE
    jobs json := CASE WHEN strpos(new_jobs, '"inherits":') > 0 THEN meshwork.with_defaults(new_jobs::jsonb) ELSE new_jobs::json END;
    it meshwork.insertion := meshwork.insert_jobs(me, first_stamp, jobs, arguments, CASE
        WHEN me.limit_scopes > 0 OR related IS NOT NULL OR strpos(new_jobs, '"unique_key":') > 0
        THEN meshwork.plan_insert(me, jobs, cardinality(arguments), related, demands)
    END);
BEGIN
    IF it.heads IS NOT NULL THEN
        it := meshwork.confirm_fronts(it, first_stamp);
    END IF;
    IF it.passed IS NOT NULL THEN
        it := meshwork.confirm_gates(me, first_stamp, cardinality(arguments), it);
    END IF;
    RETURN CASE WHEN cardinality(it.made) = cardinality(arguments) THEN it
        ELSE meshwork.explain_insert(me, first_stamp, is_repeat, jobs, cardinality(arguments), it) END;
END $$;


--
-- Name: add_jobs(meshwork.caller, json, text[], jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.add_jobs(me meshwork.caller, new_jobs json, arguments text[], related jsonb) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    jobs json := CASE WHEN strpos(new_jobs::text, '"inherits":') > 0 THEN meshwork.with_defaults(new_jobs::jsonb) ELSE new_jobs END;
    it meshwork.insertion := meshwork.insert_jobs(me, 0, jobs, arguments, CASE
        WHEN me.limit_scopes > 0 OR strpos(new_jobs::text, '"unique_key":') > 0
        THEN meshwork.plan_insert(me, jobs, cardinality(arguments), related, NULL)
    END);
BEGIN
    IF cardinality(arguments) = 1 THEN
        PERFORM meshwork.nudge_node(s.affinity, s.handler, s.priority, s.due_ms - me.steady_ms)
        FROM meshwork.job_states s WHERE s.id = (new_jobs -> 0 ->> 'id')::uuid;
    ELSE
        PERFORM meshwork.nudge(ARRAY(SELECT u.id FROM json_to_recordset(new_jobs) u(id uuid)), me.steady_ms);
    END IF;
    IF related <> '[]' THEN
        it.followed := it.followed || meshwork.relate_jobs(related, it.made, NULL);
        PERFORM set_config('meshwork.fronts', concat_ws(',', nullif(current_setting('meshwork.fronts', true), ''), string_agg(s.id::text, ',')), true)
        FROM meshwork.job_states s WHERE s.id = ANY (it.followed) AND s.due_by + 0 = 1 + 2 AND s.due_ms + 0 <= me.steady_ms AND s.id = (
            SELECT f.id FROM meshwork.job_states f WHERE f.tenant = s.tenant AND f.serial_key = s.serial_key AND f.state IN (0, 1, 2, 5)
            ORDER BY f.due_by & 2, f.seq LIMIT 1
        ) AND NOT EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = s.tenant AND h.serial_key = s.serial_key OFFSET 0);
    END IF;
    RETURN it.followed;
END $$;


--
-- Name: admit_guest(text, bigint, bigint, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.admit_guest(name text, generation bigint, stamp bigint, new_jobs text) RETURNS integer
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF generation = 0 AND NOT (strpos(new_jobs, '"pinned":') > 0 AND meshwork.notify_hosts(new_jobs::json)) THEN
        PERFORM pg_notify('meshwork', format('%s %s 0 %s', coalesce(job ->> 'affinity', 'sql'), job ->> 'priority', stamp & 65535))
        FROM json_array_element(new_jobs::json, 0) job;
    END IF;
    RETURN meshwork.node(name);
END $$;


--
-- Name: admit_in_order(integer, meshwork.candidate[], text[], integer[], meshwork.rival[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.admit_in_order(scopes integer, chosen meshwork.candidate[], labels text[], rooms integer[], rivals meshwork.rival[], OUT result meshwork.admission) RETURNS meshwork.admission
    LANGUAGE plpgsql
    AS $$
DECLARE
    job record;
    nth integer;
    is_admitted boolean;
    earlier text[];
    last_tenants text[];
BEGIN
    result.kept := '{}';
    FOR job IN
        SELECT c.ordinality::integer AS nth, s.id, s.tenant, s.limit_key, s.handler, s.due_by = 9 AS is_offered,
            ARRAY[-s.priority::bigint, s.due_ms, s.seq] AS place,
            array_position(labels, '0 ' || s.limit_key COLLATE "default") AS key_gate, array_remove(ARRAY(
                SELECT array_position(labels, v.scope || ' ' || v.name COLLATE "default")
                FROM meshwork.names_of(scopes, s.limit_key, s.tenant, s.queue, s.handler) v
            ), NULL) AS gates
        FROM unnest(chosen) WITH ORDINALITY c JOIN meshwork.job_states s ON s.ctid = c.place ORDER BY c.ordinality
    LOOP
        is_admitted := true;
        FOREACH nth IN ARRAY job.gates LOOP
            is_admitted := is_admitted AND rooms[nth] > 0;
        END LOOP;
        FOREACH nth IN ARRAY job.gates LOOP
            EXIT WHEN NOT is_admitted OR rivals = '{}';
            earlier := ARRAY(SELECT r.lane FROM unnest(rivals) r WHERE r.gate = nth AND r.place < job.place ORDER BY r.place LIMIT rooms[nth]);
            CONTINUE WHEN cardinality(earlier) < rooms[nth];
            is_admitted := false;
            rooms[nth] := 0;
            result.contested := result.contested || labels[nth];
            result.rivals := result.rivals || earlier;
        END LOOP;
        IF is_admitted THEN
            result.kept := result.kept || chosen[job.nth];
            FOREACH nth IN ARRAY job.gates LOOP
                rooms[nth] := rooms[nth] - 1;
                last_tenants[nth] := job.tenant;
            END LOOP;
            IF job.is_offered THEN
                result.drawn := result.drawn || ROW(job.limit_key, job.handler)::meshwork.backlog;
            END IF;
        ELSIF rooms[job.key_gate] = 0 THEN
            result.rejected := result.rejected || job.id;
        END IF;
    END LOOP;
    result.rooms := rooms;
    result.last_tenants := last_tenants;
END $$;


--
-- Name: admit_jobs(meshwork.caller, bigint, meshwork.insertion); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.admit_jobs(me meshwork.caller, first_stamp bigint, INOUT it meshwork.insertion) RETURNS meshwork.insertion
    LANGUAGE plpgsql
    AS $$
DECLARE
    job record;
BEGIN
    FOR job IN
        -- As in the other stores, a job stays scheduled if it was inserted behind one that has been cancelled since.
        WITH u AS MATERIALIZED (
            SELECT u.*, row_number() OVER (PARTITION BY u.tenant, u.serial_key ORDER BY u.position) AS nth_of_key
            FROM jsonb_to_recordset(it.related) u(position integer, id uuid, claim boolean, start boolean, tenant text, serial_key text)
            WHERE EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = u.id AND s.stamp = first_stamp + u.position OFFSET 0)
        )
        UPDATE meshwork.job_states s SET started_ms = me.unix_ms, (state, owner, token, started, attempts) = (
            SELECT CASE WHEN is_claimed THEN 2 ELSE 1 END, CASE WHEN is_claimed THEN me.node END,
                CASE WHEN is_claimed THEN me.token_floor ELSE 0 END, CASE WHEN is_claimed AND u.start THEN s.stamp END,
                CASE WHEN is_claimed AND u.start THEN 1 ELSE 0 END
            FROM (SELECT u.claim AND coalesce(s.queue, 'default') <> ALL (me.paused) AND (it.closed IS NULL OR NOT it.closed ?| meshwork.labels_of(
                s.limit_key, s.tenant, s.queue, (SELECT h.name FROM meshwork.handlers h WHERE h.seq = s.handler)
            )) AS is_claimed OFFSET 0) mine
        )
        FROM u WHERE s.id = ANY (ARRAY[u.id]) AND (u.serial_key IS NULL OR u.nth_of_key = 1)
            AND s.state + 0 IN (0, 1) AND s.due_by = 1 AND s.due_ms <= me.steady_ms
        RETURNING u.position, s.token, CASE WHEN s.started IS NOT NULL THEN 3 WHEN s.state = 2 THEN 2 ELSE 1 END AS outcome
    LOOP
        it.outcomes[job.position] := job.outcome;
        it.tokens[job.position] := job.token;
    END LOOP;
END $$;


--
-- Name: admit_undoers(uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.admit_undoers(jobs uuid[], OUT followed uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    WHILE jobs <> '{}' LOOP
        WITH marked AS (
            UPDATE meshwork.job_states s SET undoes = true WHERE s.id = ANY (jobs) AND s.state + 0 IN (0, 1, 2, 5)
            RETURNING s.id, s.tenant, s.serial_key
        ),
        added AS (INSERT INTO meshwork.undoers (job, tenant, serial_key) SELECT * FROM marked ON CONFLICT DO NOTHING RETURNING *)
        SELECT array_agg(job), followed || array_agg(job) FILTER (WHERE serial_key IS NOT NULL) INTO jobs, followed FROM added;
        jobs := array_remove(ARRAY(SELECT m.child FROM meshwork.mail m WHERE m.job = ANY (jobs)), NULL);
    END LOOP;
END $$;


--
-- Name: advance_held_key(text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.advance_held_key(of_tenant text, of_key text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    is_held boolean;
    undoer uuid;
    front uuid;
    is_next_blocked boolean;
BEGIN
    SELECT EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = of_tenant AND h.serial_key = of_key), (
        SELECT s.id FROM meshwork.undoers u CROSS JOIN LATERAL (
            SELECT s.id, s.seq FROM meshwork.job_states s
            WHERE s.id = u.job AND s.state + 0 IN (0, 1, 2, 5) AND s.due_by & 4 = 0 OFFSET 0
        ) s WHERE u.tenant = of_tenant AND u.serial_key = of_key ORDER BY s.seq LIMIT 1
    ) INTO is_held, undoer;
    IF undoer IS NULL THEN
        RETURN is_held;
    END IF;
    SELECT (array_agg(f.id) FILTER (WHERE place = 0))[1], (array_agg(f.due_by & 4 = 4 ORDER BY f.seq))[1]
    INTO front, is_next_blocked FROM unnest(ARRAY[0, 2]) place CROSS JOIN LATERAL (
        SELECT s.id, s.due_by, s.seq FROM meshwork.job_states s
        WHERE s.tenant = of_tenant AND s.serial_key = of_key AND s.state IN (0, 1, 2, 5) AND s.due_by & 2 = place ORDER BY s.seq LIMIT 1
    ) f;
    IF NOT (is_held OR is_next_blocked) THEN
        RETURN false;
    ELSIF front IS NULL OR meshwork.toggle_behind(ARRAY[front], 4, NULL, NULL) <> '{}' THEN
        PERFORM meshwork.nudge(meshwork.toggle_behind(ARRAY[undoer], 2, NULL, NULL), meshwork.steady_ms(meshwork.unix_ms())),
            set_config('meshwork.has_advanced', 'on', true);
    END IF;
    RETURN true;
END $$;


--
-- Name: advance_keys(text[], text[], bigint, integer[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.advance_keys(tenants text[], keys text[], queue_ms bigint, lanes integer[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    oldest uuid[];
    overtaken uuid[];
BEGIN
    SELECT array_agg(f.id) FILTER (WHERE f.due_by & 2 = 2),
        array_agg(f.id) FILTER (WHERE f.due_by & (2 | 4) = 4 AND EXISTS (
            SELECT FROM meshwork.job_states s WHERE s.tenant = k.tenant AND s.serial_key = k.key
                AND s.state IN (0, 1, 2, 5) AND s.due_by & 2 = 2 AND s.seq < f.seq OFFSET 0
        ))
    INTO oldest, overtaken
    FROM (SELECT DISTINCT * FROM unnest(tenants, keys) u(tenant, key)) k CROSS JOIN LATERAL (
        SELECT s.id, s.due_by, s.seq FROM meshwork.job_states s
        WHERE s.tenant = k.tenant AND s.serial_key = k.key AND s.state IN (0, 1, 2, 5)
        ORDER BY s.due_by & 2, s.seq LIMIT 1
    ) f
    WHERE CASE WHEN f.due_by & 4 = 4
        OR f.due_by & 2 = 2 AND EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = k.tenant AND h.serial_key = k.key OFFSET 0)
        THEN NOT meshwork.advance_held_key(k.tenant, k.key) ELSE true END;
    IF overtaken IS NOT NULL AND meshwork.toggle_behind(overtaken, 4, NULL, NULL) <> '{}' THEN
        PERFORM meshwork.advance_keys(tenants, keys, queue_ms, lanes);
    ELSIF oldest IS NOT NULL THEN
        PERFORM meshwork.toggle_behind(oldest, 2, queue_ms, lanes), set_config('meshwork.has_advanced', 'on', true);
    END IF;
END $$;


SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: job_states; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.job_states (
    id uuid NOT NULL,
    seq bigint NOT NULL,
    due_ms bigint NOT NULL,
    token bigint NOT NULL,
    started bigint,
    finished_ms bigint,
    affinity integer NOT NULL,
    handler integer NOT NULL,
    owner integer,
    attempts integer DEFAULT 0 NOT NULL,
    crashes integer DEFAULT 0 NOT NULL,
    lapses integer DEFAULT 0 NOT NULL,
    priority smallint NOT NULL,
    state smallint NOT NULL,
    due_by smallint NOT NULL,
    cause smallint DEFAULT 0 NOT NULL,
    expires_by smallint,
    expires_ms bigint,
    cancelled boolean DEFAULT false NOT NULL,
    awaited boolean DEFAULT false NOT NULL,
    waits_for integer,
    suspect boolean DEFAULT false NOT NULL,
    tenant text NOT NULL COLLATE pg_catalog."C",
    unique_of text COLLATE pg_catalog."C",
    unique_key text COLLATE pg_catalog."C",
    serial_key text COLLATE pg_catalog."C",
    error text,
    result text,
    progress text,
    stamp bigint,
    queue text COLLATE pg_catalog."C",
    replaced_by uuid,
    has_steps boolean,
    limit_key text COLLATE pg_catalog."C",
    has_key boolean DEFAULT false NOT NULL,
    inherits smallint,
    ran_ms integer,
    started_ms bigint,
    is_message boolean,
    run integer,
    fresh_run integer,
    version bigint,
    undone boolean,
    undoes boolean,
    unwound_token bigint,
    has_quiet_waits boolean,
    is_crowded boolean,
    has_output boolean,
    needs_4 boolean,
    strikes integer DEFAULT 0 NOT NULL,
    deferred_key text COLLATE pg_catalog."C",
    is_declared boolean
)
WITH (autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_cost_delay='1', fillfactor='80');


--
-- Name: advance_unwinding(uuid, meshwork.job_states); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.advance_unwinding(of_flow uuid, it meshwork.job_states, OUT followed uuid[], OUT is_partial boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    has_ended CONSTANT boolean := it.id IS NULL OR it.state IN (4, 6, 7);
    next meshwork.undo_waits;
    hold meshwork.holds;
BEGIN
    IF it.state = 6 AND it.undoes THEN
        INSERT INTO meshwork.dead_undos (job)
        SELECT w.job FROM meshwork.undo_waits w WHERE uuid_send(w.job) = uuid_send(of_flow) AND w.nth > 0 ON CONFLICT DO NOTHING;
    END IF;
    -- A compensation that ends while it is blocked needs its serial key for a manual retry.
    IF has_ended AND it.deferred_key IS NOT NULL THEN
        PERFORM meshwork.join_key(of_flow);
    END IF;
    DELETE FROM meshwork.undoers u WHERE has_ended AND u.job = of_flow;
    SELECT * INTO next FROM meshwork.undo_waits w WHERE w.flow = of_flow ORDER BY w.nth LIMIT 1;
    IF FOUND THEN
        IF next.nth > 0 AND NOT EXISTS (SELECT FROM meshwork.undoers u WHERE u.job = next.job)
            AND EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = next.job AND s.state + 0 IN (0, 1, 2, 5))
        THEN
            is_partial := NOT meshwork.give_turn(next.job);
            followed := next.job || CASE WHEN NOT is_partial THEN meshwork.admit_undoers(ARRAY(
                SELECT m.child FROM meshwork.mail m WHERE m.job = next.job
            )) END;
        END IF;
        RETURN;
    END IF;
    SELECT * INTO hold FROM meshwork.holds h WHERE h.flow = of_flow;
    IF FOUND THEN
        -- The caller cannot find the key of a deleted flow.
        is_partial := it.id IS NULL AND NOT meshwork.lock_slots(ARRAY[hold.tenant || ' ' || hold.serial_key], false);
        IF is_partial THEN
            RETURN;
        END IF;
        DELETE FROM meshwork.holds h WHERE h.flow = of_flow;
        PERFORM meshwork.advance_keys(ARRAY[hold.tenant], ARRAY[hold.serial_key], NULL, NULL) WHERE it.id IS NULL;
        -- The node of the last compensation may not have the handler of the key's next job.
        PERFORM pg_notify('meshwork', 'sql -32768 0') WHERE it.state IS DISTINCT FROM 4;
    END IF;
    IF has_ended OR hold.flow IS NOT NULL THEN
        WITH over AS (DELETE FROM meshwork.undo_waits w WHERE uuid_send(w.job) = uuid_send(of_flow) RETURNING w.flow)
        SELECT array_agg(flow) INTO followed FROM over;
    END IF;
END $$;


--
-- Name: after(bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.after(now_ms bigint, delay_ms bigint) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN delay_ms > 9223372036854775807 - now_ms THEN 9223372036854775807 ELSE now_ms + delay_ms END
$$;


--
-- Name: announce(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.announce() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
    AS $$
DECLARE
    now_ms bigint := meshwork.server_ms();
BEGIN
    IF abs(now_ms - (SELECT last_value FROM meshwork.announced_ms)) >= 100 AND meshwork.may_notify() THEN
        PERFORM setval('meshwork.announced_ms', now_ms), pg_notify('meshwork', format(
            '%s %s %s %s', n.id, NEW.priority, greatest(NEW.due_ms - c.steady_ms, 0), hashint8(now_ms) & 65535
        )) FROM meshwork.nodes n, meshwork.clock() c WHERE n.seq = NEW.affinity;
    END IF;
    RETURN NULL;
END $$;


--
-- Name: announce_signal(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.announce_signal() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    now_ms bigint := meshwork.server_ms();
BEGIN
    INSERT INTO meshwork.unsettled (job, source, unchecked) VALUES (NEW.job, NEW.source, CASE WHEN meshwork.has_fixed_snapshot() THEN NEW.seq END);
    IF NEW.address IS NOT NULL AND NOT meshwork.has_fixed_snapshot() THEN
        PERFORM meshwork.supersede_signal(NEW.address, NEW.job);
    END IF;
    IF abs(now_ms - (SELECT last_value FROM meshwork.announced_ms)) >= 100 AND meshwork.may_notify() THEN
        PERFORM setval('meshwork.announced_ms', now_ms), pg_notify('meshwork', format('sql -32768 0 %s', hashint8(now_ms) & 65535));
    END IF;
    RETURN NULL;
END $$;


--
-- Name: answer_to(uuid, text, bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.answer_to(of_job uuid, awaits text, deadline_ms bigint, room bigint, OUT ready text, OUT signal text, OUT payloads text) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    of_source text;
    next record;
    first record;
BEGIN
    FOREACH of_source IN ARRAY string_to_array(awaits, chr(10)) LOOP
        IF of_source LIKE 'signal %' THEN
            -- Concurrent senders may have stored a signal twice. An unchecked one may repeat a signal that another job has received.
            SELECT coalesce(m.ready_ms, meshwork.steady_ms(m.at_ms)) AS ready_ms, m.id, m.payload, octet_length(m.payload)::bigint AS bytes, 1 AS count
            INTO next FROM meshwork.mail m
            WHERE meshwork.is_pending(m) AND m.job::text || m.source = of_job::text || of_source
                AND (m.ready_ms IS NOT NULL OR NOT EXISTS (SELECT FROM meshwork.mail r WHERE r.address = m.address AND r.is_read OFFSET 0))
                AND NOT EXISTS (SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, of_job, of_source, m.id) AND r.is_read OFFSET 0)
            ORDER BY m.seq LIMIT 1;
        ELSE
            CONTINUE WHEN meshwork.has_pending(of_job, of_source);
            SELECT max(m.ready_ms) AS ready_ms, NULL::text AS id, min(m.payload) FILTER (WHERE octet_length(m.payload) <= 256) AS payload,
                sum(CASE WHEN starts_with(m.payload, '{"succeeded":') THEN octet_length(m.payload) ELSE 0 END) AS bytes, count(*)::integer
            INTO next FROM meshwork.mail m WHERE m.job = of_job AND m.source = of_source;
        END IF;
        IF next.ready_ms <= coalesce(deadline_ms, next.ready_ms) THEN
            ready := of_source;
            first := next;
            deadline_ms := next.ready_ms - 1;
        END IF;
    END LOOP;
    IF ready IS NULL THEN
        RETURN;
    ELSIF first.bytes <= room AND first.count = 1 AND first.payload IS NOT NULL THEN
        signal := first.id;
        payloads := first.payload;
    ELSIF first.bytes <= room THEN
        SELECT string_agg(CASE WHEN starts_with(m.payload, '{"succeeded":') THEN m.payload
            ELSE meshwork.shorten_outcome(m.payload, greatest(256, 32768 / first.count)) END, ',' ORDER BY m.seq)
        INTO payloads FROM meshwork.mail m WHERE m.job = of_job AND m.source = ready;
    END IF;
END $$;


--
-- Name: append_chunks(uuid[], bigint[], bigint[], bigint[], boolean[], text[], bigint[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.append_chunks(ids uuid[], tokens bigint[], offsets bigint[], sizes bigint[], outlines boolean[], bodies text[], keeps_from bigint[]) RETURNS boolean[]
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    answers boolean[];
    unmarked uuid[];
    overfull integer[];
    i integer;
BEGIN
    -- The bodies are large, so they are not copied into `given`.
    WITH given AS MATERIALIZED (
        SELECT u.*, s.is_marked
        FROM unnest(ids, tokens) WITH ORDINALITY u(id, token, nth)
        LEFT JOIN LATERAL (
            SELECT s.has_output IS TRUE AS is_marked FROM meshwork.job_states s
            WHERE s.id = u.id AND s.token = u.token AND s.state + 0 = 2 AND s.started IS NOT NULL FOR NO KEY UPDATE SKIP LOCKED
        ) s ON true
    ),
    stored AS (
        INSERT INTO meshwork.output SELECT g.id, offsets[g.nth], sizes[g.nth], outlines[g.nth], bodies[g.nth]
        FROM given g WHERE g.is_marked IS NOT NULL
        ON CONFLICT DO NOTHING
    )
    SELECT
        array_agg(CASE WHEN g.is_marked IS NOT NULL THEN true WHEN (
            SELECT s.token = g.token AND s.state = 2 AND s.started IS NOT NULL FROM meshwork.job_states s WHERE s.id = g.id
        ) IS NOT TRUE THEN false END ORDER BY g.nth),
        array_agg(g.id) FILTER (WHERE NOT g.is_marked),
        array_agg(g.nth::integer) FILTER (WHERE g.is_marked AND keeps_from[g.nth] > 0)
    INTO answers, unmarked, overfull FROM given g;
    IF unmarked IS NOT NULL THEN
        UPDATE meshwork.job_states s SET has_steps = true, has_output = true WHERE s.id = ANY (unmarked);
    END IF;
    FOREACH i IN ARRAY coalesce(overfull, '{}') LOOP
        DELETE FROM meshwork.output o WHERE o.job = ids[i] AND o.next_offset < (
            SELECT k.next_offset FROM meshwork.output k WHERE k.job = ids[i] AND k.bytes >= keeps_from[i] ORDER BY k.next_offset LIMIT 1
        );
    END LOOP;
    RETURN coalesce(answers, '{}');
END $$;


--
-- Name: append_output(uuid[], bigint[], bigint[], bigint[], boolean[], text[], bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.append_output(ids uuid[], tokens bigint[], offsets bigint[], sizes bigint[], outlines boolean[], bodies text[], kept_bytes bigint) RETURNS boolean[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN meshwork.append_chunks(ids, tokens, offsets, sizes, outlines, bodies, ARRAY(SELECT unnest(sizes) - kept_bytes));
END $$;


--
-- Name: apply_defaults(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.apply_defaults() RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    w record;
    has_more boolean := false;
BEGIN
    FOR w IN
        SELECT h.seq, h.name, nullif(d.queue, 'default') AS queue, d.max_attempts
        FROM meshwork.handlers h, meshwork.defaults_of(h.name) d WHERE h.queue = ' ' AND d.handler IS NOT NULL
    LOOP
        WITH taken AS MATERIALIZED (
            SELECT s.id, s.inherits, CASE WHEN s.inherits & 1 = 1 THEN w.queue ELSE s.queue END AS queue
            FROM meshwork.job_states s WHERE s.inherits IS NOT NULL AND s.handler = w.seq
            LIMIT 1024 FOR NO KEY UPDATE SKIP LOCKED
        ),
        bodies AS (
            UPDATE meshwork.jobs j SET
                queue = t.queue, max_attempts = CASE WHEN t.inherits & 2 = 2 THEN w.max_attempts ELSE j.max_attempts END
            FROM taken t WHERE j.id = ANY (ARRAY[t.id])
        )
        UPDATE meshwork.job_states s
        SET inherits = NULL, queue = t.queue, handler = meshwork.lane(w.name, coalesce(t.queue, 'default'))
        FROM taken t WHERE s.id = ANY (ARRAY[t.id]);
        has_more := has_more OR EXISTS (SELECT FROM meshwork.job_states s WHERE s.inherits IS NOT NULL AND s.handler = w.seq);
    END LOOP;
    IF has_more THEN
        PERFORM meshwork.request_defaults(), pg_notify('meshwork', 'sql -32768 0');
    END IF;
END $$;


--
-- Name: apply_effects(meshwork.caller, text[], text[], text[], json, text[], integer[], text[], text[], json, json, json); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.apply_effects(me meshwork.caller, tenants text[], keys text[], verdicts text[], ends json, results text[], job_turns integer[], jobs text[], arguments text[], fires json, voids json, signals json, OUT continued integer[], OUT undelivered integer[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    leaders uuid[];
    followed uuid[];
    sent uuid[];
    slots record;
BEGIN
    IF ends IS NOT NULL THEN
        SELECT * INTO leaders, followed FROM meshwork.finish_messages(me, verdicts, ends, results);
    END IF;
    IF voids IS NOT NULL THEN
        followed := followed || meshwork.delete_timers(me, ARRAY(
            SELECT u.timer FROM json_to_recordset(voids) u(turn integer, timer uuid) WHERE verdicts[u.turn] = 'done'
                AND EXISTS (SELECT FROM meshwork.timers t WHERE t.tenant = tenants[u.turn] AND t.key = keys[u.turn] AND t.job = u.timer OFFSET 0)
                AND (SELECT s.serial_key IS NULL FROM meshwork.job_states s WHERE s.id = u.timer)
        ));
    END IF;
    sent := CASE WHEN jobs IS NOT NULL THEN meshwork.insert_sent(me, verdicts, job_turns, jobs, arguments) END;
    IF fires IS NOT NULL THEN
        followed := followed || meshwork.overtake(me, ARRAY(
            SELECT u.message FROM json_to_recordset(fires) u(turn integer, message uuid) WHERE verdicts[u.turn] = 'done' AND u.message = ANY (sent)
        ));
    END IF;
    undelivered := CASE WHEN signals IS NOT NULL THEN meshwork.post_sent(me, verdicts, signals) END;
    IF followed IS NOT NULL THEN
        PERFORM meshwork.settle_briefly(followed);
    END IF;
    slots := meshwork.try_slots(leaders || sent);
    continued := ARRAY(
        SELECT k.turn FROM (
            SELECT u.turn FROM json_to_recordset(ends) u(turn integer, token bigint) WHERE u.token IS NOT NULL UNION SELECT unnest(job_turns)
        ) k WHERE keys[k.turn] = ANY (slots.busy_keys) OR EXISTS (SELECT FROM meshwork.first_of_key(tenants[k.turn], keys[k.turn])) OR EXISTS (
            SELECT FROM meshwork.timers_of(tenants[k.turn], keys[k.turn], me.unix_ms, me.steady_ms) t WHERE t.due_ms <= me.steady_ms OFFSET 0
        )
    );
    IF continued <> '{}' OR sent IS NOT NULL THEN
        PERFORM meshwork.advance_keys(slots.tenants, slots.keys, NULL, NULL);
    END IF;
    IF sent IS NOT NULL THEN
        UPDATE meshwork.job_states s SET state = 1
        WHERE s.id = ANY (sent) AND s.state + 0 = 0 AND s.due_by + 0 = 1 AND s.due_ms + 0 <= me.steady_ms;
    END IF;
    -- A commit that notifies waits for the other ones that do.
    PERFORM set_config('lock_timeout', '0', true);
END $$;


--
-- Name: apply_rare(meshwork.caller, bigint, jsonb, meshwork.insertion); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.apply_rare(me meshwork.caller, stamp bigint, lists jsonb, new meshwork.insertion, OUT taken bigint[], OUT tokens bigint[], OUT jobs bytea[], OUT gates text[], OUT released bigint[], OUT followed uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF lists ? 'undo' THEN
        followed := meshwork.undo(me, lists -> 'undo');
    END IF;
    IF new.related IS NOT NULL THEN
        followed := followed || meshwork.relate_jobs(new.related, new.made, new.holders);
    END IF;
    IF lists ? 'debounced' THEN
        followed := followed || meshwork.debounce(ARRAY(
            SELECT u.id FROM jsonb_to_recordset(lists -> 'debounced') u(position bigint, id uuid)
            WHERE (u.position IN (SELECT unnest(new.made))) IS TRUE ORDER BY u.position
        ), 'node');
    END IF;
    IF lists ? 'taken' AND me.is_live THEN
        SELECT * INTO taken, tokens, jobs FROM meshwork.take_jobs(me, stamp, lists -> 'taken');
        IF me.limit_scopes > 0 THEN
            gates := ARRAY(SELECT label FROM unnest(meshwork.held_gates(me, int8range(stamp, NULL, '(]'))));
        END IF;
    END IF;
    IF lists ? 'reassigned' THEN
        UPDATE meshwork.job_states s
        SET affinity = coalesce((SELECT n.seq FROM meshwork.nodes n WHERE n.id = u.node), meshwork.node(u.node))
        FROM jsonb_to_recordset(lists -> 'reassigned') u(id uuid, token bigint, node text)
        WHERE s.id = ANY (ARRAY[u.id]) AND s.token = u.token AND s.state + 0 = 2 AND s.started IS NOT NULL;
    END IF;
    IF lists ? 'released' AND me.is_current THEN
        SELECT r.done, apply_rare.followed || r.followed INTO released, followed FROM meshwork.release_jobs(me, lists -> 'released') r;
    END IF;
END $$;


--
-- Name: apply_rule(integer, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.apply_rule(of_scope integer, pattern text) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    now_us bigint := 1000 * meshwork.steady_ms(meshwork.unix_ms());
    prefix text := CASE WHEN right(pattern, 1) = '*' THEN left(pattern, -1) END;
BEGIN
    UPDATE meshwork.job_states s SET state = 1, owner = NULL, token = s.token + 1
    WHERE s.state = 2 AND s.started IS NULL AND (s.expires_ms IS NULL OR NOT meshwork.is_being_expired(s)) AND EXISTS (
        SELECT FROM meshwork.names_of(1 << of_scope, s.limit_key, s.tenant, s.queue, s.handler) v, meshwork.gate_of(v.scope, v.name)
        WHERE v.name = pattern OR starts_with(v.name, prefix) OFFSET 0
    );
    UPDATE meshwork.limit_buckets b SET (interval_us, full_us) = (
        SELECT g.interval_us, now_us + ceil(least(greatest(b.full_us - now_us, 0)::numeric * g.interval_us / b.interval_us, g.burst * g.interval_us))
        FROM meshwork.gate_of(b.scope, b.name) g
    )
    WHERE b.scope = of_scope AND (b.name = pattern OR starts_with(b.name, prefix))
        AND (SELECT g.interval_us FROM meshwork.gate_of(b.scope, b.name) g) IS NOT NULL;
END $$;


--
-- Name: arrived_before(json, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.arrived_before(arrivals json, ago_ms bigint) RETURNS uuid[]
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    RETURN ARRAY(SELECT (pair ->> 0)::uuid FROM json_array_elements(arrivals) pair WHERE (pair ->> 1)::bigint > ago_ms);
END $$;


--
-- Name: attempt_holders(bigint[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.attempt_holders(keys bigint[]) RETURNS SETOF integer
    LANGUAGE sql
    AS $$
    SELECT l.pid FROM pg_locks l
    WHERE l.locktype = 'advisory' AND l.granted AND l.pid <> pg_backend_pid()
        AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()) GROUP BY l.pid
    HAVING bool_or(l.objsubid = 2 AND l.classid = meshwork.lock_class('meshwork.jobs')::oid AND l.objid = 0)
        AND bool_or(l.objsubid = 1 AND (l.classid::bigint << 32 | l.objid::bigint) = ANY (keys))
$$;


--
-- Name: await_durability(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.await_durability() RETURNS void
    LANGUAGE sql
    AS $$
    SELECT FROM meshwork.store FOR KEY SHARE
$$;


--
-- Name: begin_attempt(bigint, uuid, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.begin_attempt(key bigint, job uuid, job_token bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(meshwork.lock_class('meshwork.jobs'), 0);
    IF NOT pg_try_advisory_xact_lock(key) THEN
        PERFORM pg_terminate_backend(pid) FROM meshwork.attempt_holders(ARRAY[key]) pid
        WHERE EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = job AND s.token = job_token AND s.state + 0 = 2);
        PERFORM pg_advisory_xact_lock(key);
    END IF;
END $$;


--
-- Name: begin_gating(int8range, jsonb, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.begin_gating(pending int8range, memory jsonb, request jsonb DEFAULT NULL::jsonb) RETURNS meshwork.gating
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT ROW(
        pending, NULL, '{}', '{}', -1, false, '{}', coalesce(memory -> 'turns', '{}'), (memory -> 'is_tight' = 'true') IS TRUE,
        '{}', '{}', '{}', '{}', false, 0, 0, NULL, CASE WHEN request ? 'yields_except' THEN request END, NULL, '{}', '{}'
    )::meshwork.gating
$$;


--
-- Name: begin_repeat(meshwork.caller, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.begin_repeat(me meshwork.caller, stamp bigint) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
BEGIN
    PERFORM meshwork.await_durability();
    RETURN ARRAY(
        SELECT s.id FROM meshwork.job_states s
        WHERE me.limit_scopes & 240 > 0 AND s.state = 2 AND s.owner = me.node AND s.started > stamp
    );
END $$;


--
-- Name: begin_search(meshwork.caller, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.begin_search(me meshwork.caller, memory jsonb) RETURNS meshwork.search
    LANGUAGE plpgsql
    AS $$
DECLARE
    from_ms bigint := meshwork.floor(memory, 'due_ms');
    never CONSTANT bigint := 9223372036854775807;
    -- Paused and unserved jobs in the shared lane are stepped over one by one, so that search looks only a minute ahead.
    horizon_ms bigint := CASE WHEN cardinality(me.paused) > 0 OR me.queues IS NOT NULL THEN 60000 ELSE never END;
    search meshwork.search;
BEGIN
    SELECT array_agg(h.seq), array_agg(h.name), min(least((
        SELECT s.due_ms - me.unix_ms FROM meshwork.job_states s
        WHERE s.state IN (0, 5) AND s.handler = h.seq AND s.due_by = 0
            AND s.due_ms >= coalesce(from_ms + me.unix_ms - me.steady_ms, 0)
            AND s.due_ms <= CASE WHEN h.queue = '' THEN meshwork.after(me.unix_ms, horizon_ms) ELSE never END
            AND meshwork.may_take(s, me)
        ORDER BY s.due_ms LIMIT 1
    ), (
        SELECT s.due_ms - me.steady_ms FROM meshwork.job_states s
        WHERE s.state IN (0, 5) AND s.handler = h.seq AND s.due_by = 1 AND s.due_ms >= coalesce(from_ms, 0)
            AND s.due_ms <= CASE WHEN h.queue = '' THEN meshwork.after(me.steady_ms, horizon_ms) ELSE never END
            AND meshwork.may_take(s, me)
        ORDER BY s.due_ms LIMIT 1
    )))
    INTO search.lanes, search.handlers, search.due_in_ms
    FROM meshwork.handler_sets x JOIN meshwork.handlers h
        ON h.name = (SELECT d.name FROM meshwork.handlers d WHERE d.seq = x.handler)
    WHERE x.digest = me.handlers AND h.queue <> ' ' AND h.queue <> ALL (me.paused)
        AND (me.queues IS NULL OR h.queue = '' OR h.queue = ANY (me.queues));
    search.skipped := '[]';
    IF memory ? 'floors' THEN
        search.floors := memory -> 'floors';
        search.period := (memory ->> 'period')::bigint + (from_ms IS NULL)::integer;
    END IF;
    RETURN search;
END $$;


--
-- Name: begin_solo(integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.begin_solo(lock_ms integer) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT CASE WHEN set_config('lock_timeout', lock_ms::text, true) || set_config('meshwork.is_fenced', 'on', true) IS NOT NULL THEN meshwork.unix_ms() END
$$;


--
-- Name: calls_of(integer[], uuid[], text[], bigint[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.calls_of(turns integer[], ids uuid[], texts text[], numbers bigint[]) RETURNS TABLE(turn integer, id uuid, handler text, tenant text, key text, serial_key text, origin text, queue text, trace text, metadata text, arguments text, result text, pinned boolean, priority bigint, max_attempts bigint, enqueued_ms bigint, run_at_ms bigint, delay_ms bigint, backoff_ms bigint, backoff_max_ms bigint, timeout_ms bigint, ran_ms bigint)
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT turns[n / 10 + 1], ids[n / 10 + 1],
        texts[n], texts[n + 1], texts[n + 2], texts[n + 3], texts[n + 4], texts[n + 5], texts[n + 6], texts[n + 7], texts[n + 8], texts[n + 9],
        numbers[n] = 1, numbers[n + 1], numbers[n + 2], numbers[n + 3], numbers[n + 4], numbers[n + 5], numbers[n + 6],
        numbers[n + 7], numbers[n + 8], numbers[n + 9]
    FROM generate_series(1, cardinality(texts), 10) n
$$;


--
-- Name: catch_up(uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.catch_up(jobs uuid[]) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
DECLARE
    step record;
BEGIN
    jobs := ARRAY(
        SELECT d.job FROM meshwork.debounced d
        CROSS JOIN LATERAL (SELECT s.state, s.started FROM meshwork.job_states s WHERE s.id = d.job OFFSET 0) s
        WHERE d.job = ANY (jobs) AND (d.role = 0 OR d.role = 1 AND (s.state IN (4, 6, 7)
            OR s.started IS NULL AND EXISTS (SELECT FROM meshwork.debounced a WHERE a.key = d.key AND a.role + 0 = 0 OFFSET 0)))
    );
    IF jobs = '{}' THEN
        RETURN NULL;
    END IF;
    step := meshwork.settle_bursts(jobs, 512);
    PERFORM meshwork.settle_waits(jobs || step.followed, 512, NULL);
    RETURN step.room < 512;
END $$;


--
-- Name: check_debounce(text, interval, interval, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.check_debounce(key text, quiet interval, longest interval, conflict text) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    problem text := CASE
        WHEN key IS NULL THEN 'debounce_for and debounce_max need a debounce key; set debounce_key as well'
        WHEN quiet IS NULL THEN 'a debounce key needs a quiet period; set debounce_for, for example to ''2 s'''
        WHEN octet_length(key) NOT BETWEEN 1 AND 256 OR meshwork.has_control(key) THEN format(
            'the debounce key %L (%s bytes) is not valid; use 1 to 256 bytes without control characters',
            left(key, 40), octet_length(key)
        )
        WHEN extract(epoch FROM quiet) NOT BETWEEN 0.001 AND 31536000 THEN
            format('the quiet period (debounce_for) is %s; use 1 ms to 365 days', quiet)
        WHEN extract(epoch FROM longest) NOT BETWEEN extract(epoch FROM quiet) AND 31536000 THEN
            format('debounce_max is %s; use at least the quiet period (%s) and at most 365 days', longest, quiet)
        WHEN conflict IS NOT NULL THEN format('debounce_key cannot be combined with %s; remove one of them', conflict)
    END;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = problem;
    END IF;
END $$;


--
-- Name: check_ends(text[], text[], json, text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.check_ends(tenants text[], keys text[], ends json, INOUT verdicts text[]) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    it record;
BEGIN
    FOR it IN
        SELECT u.turn, s.state = 4 AND s.token = u.token AS is_repeat
        FROM json_to_recordset(ends) u(turn integer, id uuid, token bigint) LEFT JOIN LATERAL (
            SELECT s.state, s.token, s.started, s.due_by, s.tenant, s.serial_key FROM meshwork.job_states s WHERE s.id = u.id FOR NO KEY UPDATE
        ) s ON true
        WHERE (s.tenant = tenants[u.turn] AND s.serial_key = keys[u.turn] AND CASE
            WHEN u.token IS NULL THEN s.state = 0 AND s.due_by & 2 = 2
            ELSE s.state = 2 AND s.token = u.token AND s.started IS NOT NULL
        END) IS NOT TRUE
    LOOP
        verdicts[it.turn] := CASE WHEN it.is_repeat THEN 'repeated' WHEN verdicts[it.turn] = 'done' THEN 'conflict' ELSE verdicts[it.turn] END;
    END LOOP;
END $$;


--
-- Name: check_fires(meshwork.caller, text[], text[], json, text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.check_fires(me meshwork.caller, tenants text[], keys text[], fires json, INOUT verdicts text[]) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    locked integer[] := ARRAY(
        SELECT u.turn FROM json_to_recordset(fires) u(turn integer, timer uuid) WHERE meshwork.try_slot(tenants[u.turn], keys[u.turn])
            AND EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = u.timer FOR UPDATE)
    );
    refused integer;
BEGIN
    FOR refused IN
        SELECT u.turn FROM json_to_recordset(fires) u(turn integer, timer uuid) LEFT JOIN LATERAL (
            SELECT t.due_ms, t.seq FROM meshwork.timers_of(tenants[u.turn], keys[u.turn], me.unix_ms, me.steady_ms) t
            WHERE t.id = u.timer AND NOT t.has_fired OFFSET 0
        ) t ON true
        WHERE verdicts[u.turn] = 'done' AND (
            u.turn <> ALL (locked) OR (t.due_ms <= me.steady_ms) IS NOT TRUE
            OR EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = tenants[u.turn] AND h.serial_key = keys[u.turn] OFFSET 0)
            OR (
                -- A front that has just finished may have passed the key on without the slot.
                SELECT s.state IN (4, 6, 7) OR (SELECT meshwork.precedes_timer(s, j, me, t.due_ms, t.seq) FROM meshwork.jobs j WHERE j.id = s.id)
                FROM meshwork.job_states s WHERE s.id = (SELECT f FROM meshwork.first_of_key(tenants[u.turn], keys[u.turn]) f) FOR NO KEY UPDATE
            )
        )
    LOOP
        verdicts[refused] := 'conflict';
    END LOOP;
    FOR refused IN
        SELECT u.turn FROM json_to_recordset(fires) u(turn integer, previous uuid) WHERE verdicts[u.turn] = 'done'
            AND (SELECT s.state = 6 AND s.cause = 1 FROM meshwork.job_states s WHERE s.id = u.previous)
    LOOP
        verdicts[refused] := 'interrupted';
    END LOOP;
END $$;


--
-- Name: check_restrictions(meshwork.caller, integer[], text[], text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.check_restrictions(me meshwork.caller, turns integer[], texts text[], INOUT verdicts text[]) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    turn integer;
BEGIN
    FOR turn IN
        SELECT unnest(k.turns) FROM (
            SELECT u.tenant, u.queue, u.handler, array_agg(u.turn) AS turns
            FROM meshwork.calls_of(turns, NULL, texts, NULL) u GROUP BY 1, 2, 3 OFFSET 0
        ) k WHERE meshwork.is_restricted(me, NULL, k.tenant, k.queue, k.handler)
    LOOP
        verdicts[turn] := 'declined';
    END LOOP;
END $$;


--
-- Name: check_signal(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.check_signal() RETURNS trigger
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    it record;
    crowded boolean;
BEGIN
    UPDATE meshwork.mail m SET ready_ms = coalesce(m.ready_ms, meshwork.steady_ms(m.at_ms))
    WHERE m.job = OLD.job AND m.source = OLD.source AND m.seq = OLD.unchecked RETURNING m.id, m.address INTO it;
    DELETE FROM meshwork.mail m WHERE m.job = OLD.job AND m.source = OLD.source AND m.seq = OLD.unchecked AND NOT m.is_read AND EXISTS (
        SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, OLD.job, OLD.source, it.id) AND (r.is_read OR r.seq < m.seq) OFFSET 0
    );
    IF it.address IS NOT NULL THEN
        PERFORM meshwork.supersede_signal(it.address, OLD.job);
    END IF;
    SELECT nullif(count(*) >= 1024 / 2, false) INTO crowded FROM meshwork.mail m
    WHERE meshwork.is_pending(m) AND m.job::text || m.source BETWEEN OLD.job::text || 'signal ' AND OLD.job::text || 'signal!';
    UPDATE meshwork.job_states s SET is_crowded = crowded WHERE s.id = (
        SELECT l.id FROM meshwork.job_states l WHERE l.id = OLD.job AND l.is_crowded IS DISTINCT FROM crowded FOR NO KEY UPDATE SKIP LOCKED
    );
    RETURN NULL;
END $$;


--
-- Name: check_signals(json, text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.check_signals(signals json, INOUT verdicts text[]) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    it record;
BEGIN
    FOR it IN
        WITH receivers AS MATERIALIZED (
            SELECT u.turn, min(u.nth) AS nth, coalesce(
                (SELECT s.id FROM meshwork.job_states s WHERE s.id = u.job AND s.state + 0 IN (0, 1, 2, 5)),
                (SELECT s.id FROM meshwork.job_states s
                    WHERE s.unique_of = u.handler AND s.tenant = u.tenant AND s.unique_key = u."unique" AND s.state IN (0, 1, 2, 5))
            )::text AS job
            FROM json_to_recordset(signals) u(turn integer, nth integer, job uuid, handler text, tenant text, "unique" text)
            WHERE verdicts[u.turn] = 'done' GROUP BY 1, 3
        )
        SELECT r.turn, r.job FROM receivers r WHERE (
            SELECT count(*) FROM meshwork.mail m
            WHERE meshwork.is_pending(m) AND m.job::text || m.source BETWEEN r.job || 'signal ' AND r.job || 'signal!'
        ) >= 1024 ORDER BY r.nth DESC
    LOOP
        verdicts[it.turn] := it.job;
    END LOOP;
END $$;


--
-- Name: check_timers(meshwork.caller, text[], text[], bigint[], bigint[], text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.check_timers(me meshwork.caller, tenants text[], keys text[], unreads bigint[], waits_ms bigint[], verdicts text[]) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT CASE WHEN verdicts[turn] <> 'timed' THEN verdicts[turn] WHEN (
            SELECT count(*) <> unreads[turn] OR min(t.due_ms) <= me.steady_ms - waits_ms[turn]
            FROM meshwork.timers_of(tenants[turn], keys[turn], me.unix_ms, me.steady_ms) t
        ) THEN 'conflict' ELSE 'done' END FROM generate_subscripts(keys, 1) turn
    );
END $$;


--
-- Name: choose_jobs(meshwork.caller, jsonb, meshwork.search, meshwork.range[], integer[], smallint, boolean, boolean, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.choose_jobs(me meshwork.caller, request jsonb, INOUT search meshwork.search, ranges meshwork.range[], caps integer[], level smallint, is_own_first boolean, resumes boolean, room integer, OUT chosen meshwork.candidate[], OUT has_more boolean, OUT others text[], OUT tenants integer, OUT last_tenant text, OUT is_alone boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    fresh_ms bigint := me.steady_ms - (request -> 'patience_ms')::bigint;
    -- Each search steps over the skipped ranges again, so their number is bounded.
    reserved_ms bigint := CASE
        WHEN jsonb_array_length(search.skipped) < coalesce(jsonb_array_length(request -> 'skipped'), 0) + 64
        THEN me.steady_ms - (request -> 'reserved_ms')::bigint
    END;
    rounds integer := CASE WHEN resumes THEN 1 ELSE room END;
    r meshwork.range;
    quota integer;
    locked meshwork.candidate[];
BEGIN
    tenants := 1;
    IF cardinality(ranges) > 1 THEN
        SELECT count(*), max(t.tenant), least(rounds, (room - 1) / sum(meshwork.weight(request, t.tenant)) + 1)
        INTO tenants, last_tenant, rounds FROM (SELECT DISTINCT tenant FROM unnest(ranges)) t;
    END IF;
    FOR nth IN 1..cardinality(ranges) LOOP
        r := ranges[nth];
        quota := least(rounds * meshwork.weight(request, r.tenant), room, caps[nth]);
        locked := meshwork.lock_oldest(
            me, r, level, CASE WHEN NOT is_own_first THEN NULL WHEN search.floors IS NULL THEN ARRAY[r.from_ms, r.from_seq]
                ELSE meshwork.own_from(search, r, level) END,
            quota, fresh_ms, reserved_ms, request ? 'skips_suspects'
        );
        chosen := chosen || locked;
        is_alone := is_alone IS NOT FALSE AND (cardinality(locked) = 0 OR (chosen[1]).tenant = r.tenant);
        has_more := has_more IS TRUE OR cardinality(locked) = quota;
        IF is_own_first AND search.floors IS NOT NULL THEN
            search.floors := meshwork.note_own_floor(me, search, r, level, locked[1]);
        END IF;
        IF reserved_ms IS NOT NULL AND (locked[quota]).is_reserved IS NOT FALSE THEN
            others := others || meshwork.reserved(me, r, level, quota + 64);
        END IF;
        IF fresh_ms IS NOT NULL AND cardinality(locked) < quota THEN
            others := others || meshwork.fresh(me, r, level, fresh_ms);
        END IF;
        IF cardinality(locked) = 0 THEN
            search.skipped := search.skipped || to_jsonb(' ' || r.lane || ' ' || r.tenant);
        END IF;
    END LOOP;
    IF cardinality(ranges) > 1 THEN
        locked := meshwork.in_turns(request, chosen, rounds, room);
        has_more := has_more OR cardinality(locked) < cardinality(chosen);
        chosen := locked;
    END IF;
END $$;


--
-- Name: claim_children(meshwork.caller, record); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.claim_children(me meshwork.caller, it record) RETURNS json
    LANGUAGE plpgsql
    AS $$
DECLARE
    stamp bigint := (it.owner -> 'stamp')::bigint;
    -- Set if there is one child, which `insert_claimed` accepts.
    starts boolean := it.owner ->> 'starts';
    new meshwork.insertion;
    unclaimed uuid[];
    outcomes text;
BEGIN
    IF (CASE WHEN starts IS NOT NULL THEN meshwork.insert_claimed(me, stamp + 1, it.jobs -> 0, it.arguments[1], starts, true) END) IS NOT NULL THEN
        RETURN meshwork.claimed_child(starts, me.token_floor);
    END IF;
    IF me.limit_scopes > 0 THEN
        new := meshwork.guess_gates(me, it.jobs, false, meshwork.plan_insert(me, it.jobs, cardinality(it.arguments), NULL, NULL));
    END IF;
    new := meshwork.insert_jobs(me, stamp, it.jobs, it.arguments, new);
    IF cardinality(new.made) < cardinality(it.arguments) THEN
        new := meshwork.explain_insert(me, stamp, false, it.jobs, cardinality(it.arguments), new);
    END IF;
    SELECT array_agg(u.id) FILTER (WHERE u.outcome = 1), CASE WHEN max(u.outcome) > 1 THEN string_agg(format(
        (ARRAY['"duplicate"', '"unclaimed"', '{"claimed":%s}', '{"started":%s}'])[u.outcome + 1], me.token_floor
    ), ',') END
    INTO unclaimed, outcomes FROM ROWS FROM (json_to_recordset(it.jobs) AS (id uuid), unnest(new.outcomes)) u(id, outcome);
    PERFORM meshwork.nudge(unclaimed, me.steady_ms) WHERE unclaimed IS NOT NULL;
    RETURN '{"claimed":[' || outcomes || ']}';
END $$;


--
-- Name: claim_fronts(meshwork.caller, bigint, uuid[], meshwork.opened[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.claim_fronts(me meshwork.caller, first_stamp bigint, fronts uuid[], INOUT actors meshwork.opened[]) RETURNS meshwork.opened[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    claimed record;
    it meshwork.opened;
BEGIN
    FOR claimed IN
        WITH free AS MATERIALIZED (
            SELECT nth, s.* FROM generate_subscripts(fronts, 1) nth CROSS JOIN LATERAL (
                SELECT s.id FROM meshwork.job_states s WHERE s.id = fronts[nth] AND s.state + 0 IN (0, 1, 5)
                    AND s.due_by + 0 < 2 AND meshwork.is_expired(s, me.unix_ms, me.steady_ms) IS NOT TRUE
                    AND (s.state + 0 = 1 OR meshwork.steady_due(s.due_by, s.due_ms, me.unix_ms, me.steady_ms) <= me.steady_ms)
                FOR NO KEY UPDATE SKIP LOCKED
            ) s
        )
        UPDATE meshwork.job_states s SET
            state = 2, owner = me.node, token = greatest(s.token + 1, me.token_floor), stamp = first_stamp + f.nth, started_ms = me.unix_ms, error = CASE WHEN s.state <> 0 THEN s.error END,
            due_by = 1, due_ms = greatest(meshwork.steady_due(s.due_by, s.due_ms, me.unix_ms, me.steady_ms), 0),
            (started, attempts) = (
                SELECT CASE WHEN starts THEN first_stamp + f.nth END, s.attempts + starts::integer
                FROM (SELECT NOT (s.suspect OR j.at_most_once) AND num_nonnulls(j.expires_at_ms, j.expires_after_ms) = 0) it(starts)
            )
        FROM free f JOIN meshwork.jobs j ON j.id = ANY (ARRAY[f.id]) WHERE s.id = ANY (ARRAY[f.id])
        RETURNING f.nth, meshwork.whole(s, j, me.steady_ms) AS job
    LOOP
        it := actors[claimed.nth];
        it.next := 'message';
        it.job := claimed.job;
        actors[claimed.nth] := it;
    END LOOP;
END $$;


--
-- Name: claim_jobs(meshwork.caller, bigint, text, bigint, boolean, bigint, jsonb, int8range, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.claim_jobs(INOUT me meshwork.caller, epoch bigint, name text, generation bigint, is_locked boolean, first_stamp bigint, request jsonb, pending int8range, INOUT memory jsonb, OUT jobs bytea[], OUT others text[], OUT is_untidy boolean, OUT gates text[], OUT scarce text[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    began timestamptz := clock_timestamp();
    most integer := (request -> 'max')::integer;
    from_ms bigint := meshwork.floor(memory, 'due_ms');
    reads bigint[] := CASE WHEN from_ms IS NULL THEN meshwork.index_reads() END;
    claims bigint := coalesce((memory -> 'claims')::bigint, 0) + 1;
    is_tidy boolean := NOT meshwork.is_untidy(me, memory);
    search meshwork.search;
    claim meshwork.claim;
    highest meshwork.due_level;
    gating meshwork.gating;
    step record;
    promoted bigint := 0;
    earliest_ms bigint;
    of_gates jsonb := '{}';
BEGIN
    jobs := '{}';
    is_untidy := NOT is_tidy AND NOT request ? 'has_tidied';
    IF is_untidy THEN
        RETURN;
    END IF;
    search := meshwork.begin_search(me, memory);
    IF me.limits_version > 0 THEN
        gating := meshwork.find_backlogs(me, meshwork.begin_gating(pending, memory, request), search.lanes, most);
    END IF;
    -- Jobs are promoted and unparked even in the lanes that the request excludes.
    IF (search.due_in_ms <= 0 OR gating.served <> '{}') IS NOT TRUE THEN
        search := meshwork.narrow(search, request);
        highest := meshwork.next_level(search, 32768, true);
    END IF;
    IF NOT is_locked AND (highest.level IS NOT NULL OR search.due_in_ms <= 0 OR gating.served <> '{}') THEN
        is_locked := meshwork.lock_lease(name, false);
        me := meshwork.identify(epoch, name, generation);
        IF NOT me.is_live THEN
            RETURN;
        END IF;
    END IF;
    IF search.due_in_ms <= 0 THEN
        SELECT * INTO promoted, earliest_ms FROM meshwork.promote(me, search.lanes, from_ms);
    END IF;
    IF me.limits_version > 0 THEN
        IF gating.served IS NULL THEN
            -- The first rule was set while this claim waited for its lease.
            gating := meshwork.begin_gating(pending, NULL);
        ELSIF gating.served <> '{}' THEN
            step := meshwork.unpark(me, gating, request, search);
            gating := step.gating;
            search := step.search;
        END IF;
    END IF;
    IF request ? 'queues' THEN
        -- From here on, a queue at its cap counts as paused.
        me.paused := me.paused || ARRAY(SELECT jsonb_array_elements_text(request -> 'queues'));
    END IF;
    IF highest.nths IS NULL THEN
        search := meshwork.narrow(search, request);
        highest := meshwork.next_level(search, 32768, true);
    END IF;
    claim := ROW(search, coalesce(memory -> 'cursors', '{}'), jobs, NULL, false, gating);

    -- Every eighth claim takes one job from the other end, so that no job starves.
    IF is_locked AND highest.level IS NOT NULL AND most > 0 AND claims % 8 = 0 THEN
        claim := meshwork.claim_last_in_order(me, request, first_stamp, claim);
    END IF;
    WHILE is_locked AND highest.level IS NOT NULL AND cardinality(claim.jobs) < most LOOP
        claim := meshwork.claim_level(me, request, first_stamp, highest.nths, highest.level::smallint, NOT request ? 'by_age', most, claim);
        EXIT WHEN cardinality(claim.jobs) = most OR claim.has_enough;
        highest := meshwork.next_level(claim.search, highest.level, true);
    END LOOP;
    jobs := claim.jobs;
    others := claim.others;

    IF me.limits_version > 0 THEN
        step := meshwork.end_gating(me, claim.gating, most);
        gates := step.gates;
        scarce := step.scarce;
        others := others || (claim.gating).rivals;
        of_gates := step.memory;
        promoted := promoted + step.work;
    END IF;
    memory := jsonb_build_object('claims', claims, 'cursors', claim.cursors) || of_gates || meshwork.next_floors(
        claim.search, memory, began, reads, cardinality(jobs) + promoted, CASE WHEN is_tidy THEN least(earliest_ms, me.steady_ms) END
    );
END $$;


--
-- Name: claim_last_in_order(meshwork.caller, jsonb, bigint, meshwork.claim); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.claim_last_in_order(me meshwork.caller, request jsonb, first_stamp bigint, INOUT claim meshwork.claim) RETURNS meshwork.claim
    LANGUAGE plpgsql
    AS $$
DECLARE
    lowest meshwork.due_level := meshwork.next_level(claim.search, -32769, false);
BEGIN
    WHILE lowest.level IS NOT NULL LOOP
        claim := meshwork.claim_level(me, request, first_stamp, lowest.nths, lowest.level::smallint, false, 1, claim);
        EXIT WHEN cardinality(claim.jobs) > 0;
        lowest := meshwork.next_level(claim.search, lowest.level, false);
    END LOOP;
END $$;


--
-- Name: claim_level(meshwork.caller, jsonb, bigint, integer[], smallint, boolean, integer, meshwork.claim); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.claim_level(me meshwork.caller, request jsonb, first_stamp bigint, nths integer[], level smallint, is_own_first boolean, most integer, INOUT claim meshwork.claim) RETURNS meshwork.claim
    LANGUAGE plpgsql
    AS $$
DECLARE
    resumed jsonb := claim.cursors -> level::text;
    search meshwork.search := claim.search;
    room integer := most - cardinality(claim.jobs);
    found_now record;
    caps integer[];
    is_partial boolean;
    choice record;
    chosen meshwork.candidate[];
    passed record;
    urgent_first meshwork.candidate[];
    last_served text;
BEGIN
    WHILE room > 0 LOOP
        -- While no limit is near, it is cheaper to leave the gates to `pass_gates`.
        IF me.limit_scopes = 0 OR NOT (claim.gating).is_tight AND (claim.gating).rejections = 0 THEN
            found_now := meshwork.find_ranges(me, search, nths, level, resumed, room);
        ELSE
            me.paused := me.paused || (claim.gating).closed_queues;
            found_now := meshwork.find_open_ranges(me, search, nths, level, resumed, room, claim.gating);
            claim.gating := found_now.gating;
            caps := found_now.caps;
            is_partial := found_now.is_partial;
        END IF;
        search.floors := found_now.floors;
        IF cardinality(found_now.ranges) = 0 THEN
            EXIT WHEN resumed IS NULL OR (claim.gating).rejections >= 64;
            resumed := NULL;
            CONTINUE;
        END IF;
        choice := meshwork.choose_jobs(me, request, search, found_now.ranges, caps, level, is_own_first, resumed IS NOT NULL, room);
        search := choice.search;
        claim.others := claim.others || choice.others;
        chosen := choice.chosen;
        IF (chosen[cardinality(chosen)]).is_reserved AND request ? 'need' AND is_own_first AND resumed IS NULL AND choice.is_alone THEN
            -- The other tenants had no claimable job. A search finds only a few tenants, so search again without them.
            CONTINUE WHEN choice.tenants > 1;
            chosen := meshwork.needed(chosen, (request ->> 'need')::integer - cardinality(claim.jobs));
            claim.has_enough := cardinality(chosen) < cardinality(choice.chosen);
            EXIT WHEN cardinality(chosen) = 0;
        END IF;
        IF me.limit_scopes > 0 AND cardinality(chosen) > 0 THEN
            passed := meshwork.pass_gates(me, level, claim.jobs <> '{}', claim.gating, chosen);
            claim.gating := passed.gating;
            claim.has_enough := claim.has_enough AND cardinality(passed.chosen) = cardinality(chosen);
            chosen := passed.chosen;
            urgent_first := passed.urgent_first;
            CONTINUE WHEN chosen = '{}';
        END IF;
        IF cardinality(chosen) > 0 THEN
            claim.jobs := claim.jobs || meshwork.claim_locked(
                me, first_stamp + cardinality(claim.jobs), coalesce(urgent_first, chosen),
                (request -> 'start')::integer - cardinality(claim.jobs), request
            );
            EXIT WHEN most - cardinality(claim.jobs) = room;
            last_served := (chosen[cardinality(chosen)]).tenant;
            IF resumed IS NOT NULL OR cardinality(claim.jobs) = most AND (choice.tenants >= room OR last_served <> choice.last_tenant) THEN
                resumed := jsonb_build_array(last_served, coalesce(resumed -> 1, to_jsonb(me.steady_ms)));
            END IF;
        END IF;
        EXIT WHEN claim.has_enough OR resumed IS NULL AND NOT choice.has_more AND is_partial IS NOT TRUE
            AND cardinality(found_now.ranges) < room AND cardinality(chosen) = cardinality(choice.chosen);
        room := most - cardinality(claim.jobs);
    END LOOP;
    claim.cursors := CASE WHEN resumed IS NULL THEN claim.cursors - level::text
        WHEN pg_column_size(claim.cursors) > 8192 THEN jsonb_build_object(level, resumed)
        ELSE claim.cursors || jsonb_build_object(level, resumed) END;
    search.skipped := (claim.search).skipped;
    claim.search := search;
END $$;


--
-- Name: claim_locked(meshwork.caller, bigint, meshwork.candidate[], integer, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.claim_locked(me meshwork.caller, first_stamp bigint, chosen meshwork.candidate[], starts integer, request jsonb) RETURNS bytea[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    jobs bytea[];
BEGIN
    WITH changed AS (
        UPDATE meshwork.job_states s SET
            state = 2, owner = me.node, token = greatest(s.token + 1, me.token_floor), stamp = first_stamp + u.ordinality, started_ms = me.unix_ms, due_by = s.due_by & 1,
            started = CASE WHEN u.ordinality <= starts AND meshwork.may_start(s, j, request) THEN first_stamp + u.ordinality END,
            attempts = s.attempts + (u.ordinality <= starts AND meshwork.may_start(s, j, request))::integer
        FROM unnest(chosen) WITH ORDINALITY u JOIN meshwork.jobs j ON j.id = ANY (ARRAY[u.id])
        -- A locked row does not move.
        WHERE s.ctid = u.place
        RETURNING meshwork.whole(s, j, me.steady_ms) AS job
    )
    SELECT ARRAY(SELECT job FROM changed) INTO jobs;
    RETURN jobs;
END $$;


--
-- Name: claim_successor(meshwork.caller, uuid, bigint, jsonb, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.claim_successor(me meshwork.caller, finished uuid, first_stamp bigint, request jsonb, INOUT memory jsonb, OUT jobs bytea[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    claims bigint := (memory -> 'claims')::bigint + 1;
    next record;
    search meshwork.search;
BEGIN
    -- Only a search notices that it needs floors.
    IF claims % 64 > 0 AND (request -> 'max')::integer > 1 AND NOT (memory ? 'floors' OR request ?| '{queues, skipped}') THEN
        SELECT s.id, s.ctid, s.handler INTO next FROM meshwork.job_states s
        WHERE s.id = (
            SELECT n.id FROM meshwork.job_states f CROSS JOIN LATERAL (
                SELECT n.id FROM meshwork.job_states n WHERE n.tenant = f.tenant AND n.serial_key = f.serial_key AND n.state IN (0, 1, 2, 5)
                ORDER BY n.due_by & 2, n.seq LIMIT 1
            ) n WHERE f.id = finished AND NOT f.awaited
        ) AND s.state + 0 = 0 AND s.due_by = 1 + 2 AND s.due_ms <= me.steady_ms AND NOT s.suspect
            AND s.limit_key IS NULL AND meshwork.may_take(s, me) AND NOT memory -> 'cursors' ? s.priority::text
            AND (s.affinity = me.node OR NOT s.has_key AND (s.stamp IS NOT NULL OR s.affinity = 1))
            AND NOT EXISTS (SELECT FROM meshwork.job_states q WHERE q.state = 1 AND q.handler + 0 > 0)
        FOR NO KEY UPDATE SKIP LOCKED;
    END IF;
    IF FOUND THEN
        search := meshwork.begin_search(me, NULL);
        IF next.handler = ANY (search.lanes) AND (search.due_in_ms <= 0) IS NOT TRUE AND NOT meshwork.is_untidy(me, NULL)
            AND (request -> 'handlers' ? search.handlers[array_position(search.lanes, next.handler)]) IS NOT TRUE
            AND (me.limits_version = 0 OR NOT meshwork.has_wakes())
        THEN
            jobs := meshwork.claim_locked(
                me, first_stamp, ARRAY[ROW(next.id, next.ctid, 0, 0, true, '', false)::meshwork.candidate],
                (request -> 'start')::integer, request
            );
            memory := jsonb_set(memory, '{claims}', to_jsonb(claims));
        END IF;
    END IF;
END $$;


--
-- Name: claimed_child(boolean, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.claimed_child(is_started boolean, token bigint) RETURNS text
    LANGUAGE sql STABLE
    AS $$
    SELECT format('{"claimed":[{"%s":%s}]}', CASE WHEN is_started THEN 'started' ELSE 'claimed' END, token)
$$;


--
-- Name: clock(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.clock(OUT unix_ms bigint, OUT steady_ms bigint) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    unix_ms := meshwork.unix_ms();
    steady_ms := meshwork.steady_ms(unix_ms);
END $$;


--
-- Name: close_links(uuid[], integer[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.close_links(jobs uuid[], nths integer[], OUT failed uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    it record;
BEGIN
    failed := '{}';
    FOR it IN
        WITH free AS MATERIALIZED (
            SELECT u.job, u.nth, p.other, s.seq FROM unnest(jobs, nths) u(job, nth)
            CROSS JOIN LATERAL (
                SELECT p.other FROM meshwork.prerequisites p WHERE p.job = u.job AND p.nth = u.nth AND NOT p.has_ended OFFSET 0
            ) p
            CROSS JOIN LATERAL (SELECT s.seq FROM meshwork.job_states s WHERE s.id = u.job FOR NO KEY UPDATE SKIP LOCKED) s
        ),
        closed AS (
            UPDATE meshwork.prerequisites p SET is_noted = true, has_ended = true, other = e.id
            FROM free f LEFT JOIN LATERAL (
                SELECT s.id, s.state FROM meshwork.job_states s WHERE s.id = f.other AND s.seq < f.seq OFFSET 0
            ) e ON true
            WHERE p.job = ANY (ARRAY(SELECT job FROM free)) AND p.nth = ANY (ARRAY(SELECT nth FROM free))
                AND p.job = f.job AND p.nth = f.nth AND (e.id IS NULL OR e.state IN (4, 6, 7))
            RETURNING p.job, p.must_succeed AND e.state IS DISTINCT FROM 4 AS fails
        ),
        ends AS (SELECT job, count(*) AS n, bool_or(fails) AS fails FROM closed GROUP BY job)
        UPDATE meshwork.job_states s SET
            waits_for = s.waits_for - e.n,
            state = CASE WHEN e.fails THEN 7 ELSE 0 END,
            cause = CASE WHEN e.fails THEN 3 ELSE 0 END,
            finished_ms = CASE WHEN e.fails THEN c.unix_ms END,
            due_by = CASE WHEN s.waits_for > e.n THEN s.due_by
                WHEN s.due_ms > c.unix_ms THEN s.due_by - 4 ELSE (s.due_by - 4) | 1 END,
            due_ms = CASE WHEN s.waits_for > e.n
                OR s.due_ms > CASE s.due_by & 1 WHEN 0 THEN c.unix_ms ELSE c.steady_ms END
                THEN s.due_ms ELSE c.steady_ms END
        FROM ends e CROSS JOIN meshwork.clock() c
        WHERE s.id = ANY (ARRAY(SELECT job FROM ends)) AND s.id = e.job AND s.state + 0 = 0 AND s.due_by >= 4
        RETURNING s.id, s.state, s.waits_for, s.priority, meshwork.has_family(s), (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.affinity) AS node
    LOOP
        IF it.state = 7 THEN
            failed := failed || it.id;
            -- A flow that was retried can have children.
            IF it.has_family THEN
                PERFORM meshwork.settle_soon(ARRAY[it.id], NULL);
            END IF;
        ELSIF it.waits_for = 0 THEN
            PERFORM pg_notify('meshwork', format('%s %s 0', it.node, it.priority));
        END IF;
    END LOOP;
END $$;


--
-- Name: close_queues(meshwork.caller, meshwork.gating); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.close_queues(me meshwork.caller, INOUT gating meshwork.gating) RETURNS meshwork.gating
    LANGUAGE plpgsql
    AS $$
BEGIN
    gating := meshwork.estimate_gates(me, gating, ARRAY(
        SELECT g FROM (
            SELECT b.name FROM meshwork.limit_buckets b WHERE b.scope = 2
            UNION SELECT substr(k, 3) FROM jsonb_object_keys(gating.held) k WHERE k LIKE '2 %'
        ) q, meshwork.gate_of(2, q.name) g WHERE NOT gating.rooms ? g.label
    ));
    gating.closed_queues := ARRAY(SELECT substr(r.key, 3) FROM jsonb_each(gating.rooms) r WHERE r.key LIKE '2 %' AND r.value = '0');
END $$;


--
-- Name: close_turns(bigint, text, bigint, boolean, text[], text[], bigint[], bigint[], text[], bigint[], bigint[], integer[], uuid[], text[], bigint[], text, text[], integer[], text[], text[], text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.close_turns(epoch bigint, name text, generation bigint, is_repeat boolean, tenants text[], keys text[], knowns bigint[], versions bigint[], records text[], unreads bigint[], waits_ms bigint[], call_turns integer[], call_ids uuid[], call_texts text[], call_numbers bigint[], ends text, end_results text[], job_turns integer[], jobs text[], job_arguments text[], fires text, voids text, signals text, OUT verdicts text[], OUT continued integer[], OUT undelivered integer[]) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
DECLARE
    me meshwork.caller := meshwork.identify_host(epoch, name, generation, is_repeat);
    has_effects boolean := num_nonnulls(ends, jobs, voids, signals) > 0;
    has_inserted boolean;
BEGIN
    IF NOT me.is_live THEN
        RETURN;
    END IF;
    verdicts := ARRAY(
        SELECT CASE
            WHEN turn = ANY (ARRAY(SELECT call_turns[unnest(array_positions(call_ids, s.id))] FROM meshwork.job_states s WHERE s.id = ANY (call_ids)))
                THEN 'declined'
            WHEN knowns[turn] <> coalesce((SELECT a.version FROM meshwork.states a WHERE a.tenant = tenants[turn] AND a.key = keys[turn]), 0)
                THEN 'conflict'
            WHEN unreads[turn] IS NULL THEN 'done'
            WHEN EXISTS (
                SELECT FROM meshwork.job_states s WHERE s.tenant = tenants[turn] AND s.serial_key = keys[turn] AND s.state IN (0, 1, 2, 5) OFFSET 0
            ) OR EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = tenants[turn] AND h.serial_key = keys[turn] OFFSET 0) THEN 'conflict'
            WHEN unreads[turn] <> 0 OR EXISTS (SELECT FROM meshwork.timers t WHERE t.tenant = tenants[turn] AND t.key = keys[turn] OFFSET 0)
                THEN 'timed' ELSE 'done' END
        FROM generate_subscripts(keys, 1) turn
    );
    IF 'timed' = ANY (verdicts) THEN
        verdicts := meshwork.check_timers(me, tenants, keys, unreads, waits_ms, verdicts);
    END IF;
    IF me.limit_scopes & 14 > 0 OR cardinality(me.paused) > 0 THEN
        verdicts := meshwork.check_restrictions(me, call_turns, call_texts, verdicts);
    END IF;
    IF has_effects THEN
        verdicts := CASE WHEN ends IS NULL THEN verdicts ELSE meshwork.check_ends(tenants, keys, ends::json, verdicts) END;
        verdicts := CASE WHEN fires IS NULL THEN verdicts ELSE meshwork.check_fires(me, tenants, keys, fires::json, verdicts) END;
        verdicts := CASE WHEN signals IS NULL THEN verdicts ELSE meshwork.check_signals(signals::json, verdicts) END;
    END IF;
    verdicts := meshwork.write_states(tenants, keys, knowns, versions, records, verdicts);
    has_inserted := call_ids IS NOT NULL AND meshwork.insert_calls(me, verdicts, call_turns, call_ids, call_texts, call_numbers);
    IF has_effects THEN
        SELECT * INTO continued, undelivered FROM meshwork.apply_effects(
            me, tenants, keys, verdicts, ends::json, end_results, job_turns, jobs, job_arguments, fires::json, voids::json, signals::json
        );
    END IF;
END $$;


--
-- Name: commit_turn(meshwork.caller, record); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.commit_turn(me meshwork.caller, it record, OUT saved json, OUT followed uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    leader record;
    skipped uuid[] := '{}';
BEGIN
    SELECT s.state, s.owner, s.started_ms INTO leader FROM meshwork.job_states s
    WHERE s.id = it.finished[1] AND s.token = it.token AND (s.state + 0 = 4 OR s.state + 0 = 2 AND s.started IS NOT NULL)
    FOR NO KEY UPDATE;
    IF NOT FOUND AND it.token IS NOT NULL THEN
        saved := '"not_owner"';
        RETURN;
    ELSIF cardinality(it.finished) > 1 THEN
        skipped := ARRAY(
            SELECT u.id FROM unnest(it.finished[2:]) u(id) WHERE CASE leader.state WHEN 4 THEN 4 ELSE 0 END
                IS DISTINCT FROM (SELECT s.state FROM meshwork.job_states s WHERE s.id = u.id FOR NO KEY UPDATE)
        );
    END IF;
    saved := json_build_object('done', json_build_object('skipped', skipped));
    IF leader.state = 4 THEN
        RETURN;
    ELSIF (CASE WHEN it.key IS NULL THEN false WHEN skipped = '{}' THEN NOT meshwork.swap_state(it) ELSE true END) THEN
        saved := '"conflict"';
        RETURN;
    END IF;
    WITH changed AS (
        UPDATE meshwork.job_states s SET
            state = 4, result = u.result, error = NULL, finished_ms = me.unix_ms, attempts = greatest(s.attempts, 1), owner = leader.owner, started_ms = leader.started_ms
        FROM unnest(it.finished, it.results) u(id, result) WHERE s.id = ANY (ARRAY[u.id]) AND u.id <> ALL (skipped)
        RETURNING s.id, s.awaited OR s.id = it.finished[1] AS is_followed
    )
    SELECT array_agg(id) INTO followed FROM changed WHERE is_followed;
END $$;


--
-- Name: compensate(uuid, uuid[], boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.compensate(parent uuid, children uuid[], has_waits boolean, OUT followed uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    me meshwork.caller := meshwork.store_caller();
    chain record;
BEGIN
    WITH taken AS (
        UPDATE meshwork.mail m SET ready_ms = me.steady_ms WHERE m.job = parent AND m.source LIKE 'undo %' AND m.ready_ms IS NULL
        RETURNING m.seq, m.id::uuid, m.payload::jsonb || jsonb_build_object('enqueued_ms', me.unix_ms) AS job
    )
    SELECT json_agg(u.job - 'arguments' || jsonb_build_object('waits_for', cardinality(u.after) + (has_waits OR u.nth > 1)::integer) ORDER BY u.nth) AS jobs,
        array_agg(u.job ->> 'arguments' ORDER BY u.nth) AS arguments, array_agg(u.id) AS ids,
        jsonb_agg(u.job - 'arguments' || jsonb_build_object(
            'position', u.nth, 'after', ARRAY(SELECT jsonb_build_object('id', a, 'must_succeed', false) FROM unnest(u.after) a)
        )) AS related
    INTO chain FROM (
        SELECT t.id, t.job, row_number() OVER w AS nth, lag(ARRAY[t.id], 1, children) OVER w AS after FROM taken t WINDOW w AS (ORDER BY t.seq DESC)
    ) u;
    IF chain.jobs IS NOT NULL THEN
        followed := meshwork.add_jobs(me, chain.jobs, chain.arguments, chain.related);
        UPDATE meshwork.job_states s SET deferred_key = s.serial_key, serial_key = NULL, due_by = s.due_by - 2
        WHERE s.id = ANY (chain.ids) AND s.due_by & (2 | 4) = (2 | 4);
    END IF;
    -- Without a chain, the compensations were enqueued before schema version 4. They lack their turns, and the flow its hold.
    WITH marked AS (
        UPDATE meshwork.job_states s SET awaited = true, undoes = true,
            waits_for = s.waits_for + (chain.jobs IS NULL AND s.due_by & 4 = 4)::integer
        FROM (SELECT m.id, row_number() OVER (ORDER BY m.seq DESC) AS nth FROM meshwork.mail m WHERE m.job = parent AND m.source LIKE 'undo %') u
        WHERE s.id = ANY (ARRAY[u.id::uuid]) AND s.state + 0 IN (0, 1, 2, 5) RETURNING s.id, u.nth
    )
    INSERT INTO meshwork.undo_waits (flow, job, nth)
    SELECT parent, id, nth + (SELECT coalesce(max(w.nth), 0) FROM meshwork.undo_waits w WHERE w.flow = parent) FROM marked ON CONFLICT DO NOTHING;
    IF FOUND AND chain.jobs IS NULL THEN
        INSERT INTO meshwork.holds (flow, tenant, serial_key)
        SELECT s.id, s.tenant, s.serial_key FROM meshwork.job_states s WHERE s.id = parent AND s.serial_key IS NOT NULL ON CONFLICT DO NOTHING;
    END IF;
END $$;


--
-- Name: confirm_fronts(meshwork.insertion, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.confirm_fronts(INOUT it meshwork.insertion, first_stamp bigint) RETURNS meshwork.insertion
    LANGUAGE plpgsql
    AS $$
DECLARE
    wrong integer[];
    nth integer;
BEGIN
    PERFORM meshwork.lock_slots(ARRAY(SELECT h.tenant || ' ' || h.key FROM unnest(it.heads) h), true);
    WITH unsure AS MATERIALIZED (
        SELECT h.position, it.related -> h.nth - 1 AS job FROM unnest(it.heads) h LEFT JOIN LATERAL (
            SELECT s.due_by FROM meshwork.job_states s WHERE s.tenant = h.tenant AND s.serial_key = h.key
                AND s.state IN (0, 1, 2, 5) AND s.due_by & 2 = 0 AND s.stamp IS DISTINCT FROM first_stamp + h.position LIMIT 1
        ) other ON true
        WHERE CASE WHEN it.are_in_front[h.position] THEN other.due_by IS NOT NULL
                OR EXISTS (SELECT FROM meshwork.holds o WHERE o.tenant = h.tenant AND o.serial_key = h.key OFFSET 0)
            ELSE (other.due_by & 4 = 0) IS NOT TRUE END
    ),
    moved AS (
        UPDATE meshwork.job_states s SET state = 0, owner = NULL, token = 0, started = NULL, attempts = 0, due_by = s.due_by | 2
        FROM unsure u WHERE it.are_in_front[u.position] AND s.id = ANY (ARRAY[(u.job ->> 'id')::uuid]) AND (u.position IN (SELECT unnest(it.made))) IS TRUE
        RETURNING u.position
    )
    SELECT CASE WHEN cardinality(it.made) < cardinality(it.are_in_front) THEN it.related ELSE jsonb_agg(u.job) END, ARRAY(SELECT position FROM moved)
    INTO it.related, wrong FROM unsure u;
    FOREACH nth IN ARRAY wrong LOOP
        it.outcomes[nth] := 1;
    END LOOP;
END $$;


--
-- Name: confirm_gates(meshwork.caller, bigint, integer, meshwork.insertion); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.confirm_gates(me meshwork.caller, first_stamp bigint, count integer, INOUT it meshwork.insertion) RETURNS meshwork.insertion
    LANGUAGE plpgsql
    AS $$
DECLARE
    stamps int8range := int8range(first_stamp, first_stamp + count, '(]');
    rooms jsonb := (meshwork.lock_gates(me, meshwork.begin_gating(stamps, NULL), it.passed)).rooms;
    wrong integer[];
    nth integer;
BEGIN
    IF NOT EXISTS (SELECT FROM unnest(it.passed, it.needs) g WHERE (rooms -> g.label)::bigint < g.unnest) THEN
        RETURN;
    END IF;
    -- The measurement has counted the new claims, and so do the needs.
    WITH places AS MATERIALIZED (
        SELECT s.id, v.scope || ' ' || v.name COLLATE "default" AS label
        FROM meshwork.job_states s, meshwork.names_of(me.limit_scopes, s.limit_key, s.tenant, s.queue, s.handler) v
        WHERE s.state = 2 AND s.owner = me.node AND s.stamp <@ stamps AND (s.stamp - first_stamp IN (SELECT unnest(it.made))) IS TRUE
    ),
    closed AS MATERIALIZED (
        SELECT jsonb_object_agg(c.label, true) AS labels FROM (
            SELECT u.label FROM (
                SELECT g.label, (rooms -> g.label)::bigint - g.unnest FROM unnest(it.passed, it.needs) g UNION ALL SELECT label, 1 FROM places
            ) u(label, spare) GROUP BY 1 HAVING sum(u.spare) < 0
        ) c
    ),
    queued AS (
        UPDATE meshwork.job_states s SET state = 1, owner = NULL, token = 0, started = NULL, attempts = 0
        WHERE s.id = ANY (ARRAY(SELECT p.id FROM places p, closed c WHERE c.labels ? p.label)) RETURNING s.stamp - first_stamp AS position
    )
    SELECT coalesce(it.closed || c.labels, it.closed, c.labels), ARRAY(SELECT position FROM queued) INTO it.closed, wrong FROM closed c;
    FOREACH nth IN ARRAY wrong LOOP
        it.outcomes[nth] := 1;
    END LOOP;
END $$;


--
-- Name: conflicting_job(uuid, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.conflicting_job(job uuid, of_handler text, of_tenant text, key text) RETURNS uuid
    LANGUAGE plpgsql
    AS $$
DECLARE
    clock record := meshwork.clock();
    holder record;
BEGIN
    IF EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = job) THEN
        RETURN job;
    END IF;
    SELECT s.id, meshwork.is_expired(s, clock.unix_ms, clock.steady_ms) INTO holder FROM meshwork.job_states s
    WHERE s.unique_of = of_handler AND s.tenant = of_tenant AND s.unique_key = key AND s.state IN (0, 1, 2, 5);
    IF holder.is_expired THEN
        PERFORM meshwork.leave_unsettled(meshwork.expire_jobs(ARRAY[holder.id], clock.unix_ms, clock.steady_ms));
        RETURN NULL;
    END IF;
    RETURN holder.id;
END $$;


--
-- Name: continue_flow(meshwork.caller, record); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.continue_flow(me meshwork.caller, it record, OUT saved json, OUT followed uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    SELECT CASE WHEN coalesce(s.run, 1) > it.run THEN '"done"'
        WHEN coalesce(s.run, 1) < it.run OR s.token <> it.token OR s.state <> 2 OR s.started IS NULL THEN '"not_owner"'
        WHEN s.cancelled THEN '"cancelled"' END
    INTO saved FROM meshwork.job_states s WHERE s.id = it.flow FOR NO KEY UPDATE;
    IF NOT FOUND OR saved IS NOT NULL THEN
        saved := coalesce(saved, '"not_owner"');
        RETURN;
    END IF;
    IF it.withdraws <> '{}' THEN
        PERFORM meshwork.withdraw_steps(it.flow, it.token, it.withdraws);
    END IF;
    UPDATE meshwork.jobs j SET arguments = it.payload WHERE j.id = it.flow;
    UPDATE meshwork.job_states s SET run = it.run + 1, fresh_run = it.run + 1, has_steps = true
    WHERE s.id = it.flow RETURNING '"done"', CASE WHEN s.awaited THEN ARRAY[s.id] END INTO saved, followed;
    DELETE FROM meshwork.steps w WHERE w.job = it.flow;
    -- A round may have waited for the deletion of a child, which can add entries. A second copy of a received signal must
    -- not outlast the first.
    LOOP
        DELETE FROM meshwork.mail m WHERE m.job = it.flow AND (m.source NOT LIKE 'signal %' OR NOT m.is_read AND EXISTS (
            SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, m.job, m.source, m.id) AND r.is_read OFFSET 0
        ));
        EXIT WHEN NOT FOUND;
    END LOOP;
    DELETE FROM meshwork.mail WHERE ctid = ANY (ARRAY(
        SELECT m.ctid FROM meshwork.mail m WHERE m.job = it.flow AND m.is_read ORDER BY m.seq DESC OFFSET 1024
    ));
    UPDATE meshwork.mail m SET payload = NULL, successor = NULL WHERE m.job = it.flow AND m.is_read AND num_nonnulls(m.payload, m.successor) > 0;
    PERFORM meshwork.reschedule(it.flow, 0);
    PERFORM meshwork.nudge(ARRAY[it.flow], meshwork.steady_ms(meshwork.unix_ms()));
END $$;


--
-- Name: count_held(integer, int8range); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.count_held(scopes integer, pending int8range) RETURNS jsonb
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_object_agg(u.scope || ' ' || u.name, ARRAY[u.jobs, u.unstarted]), '{}') FROM (
            SELECT v.scope, v.name, sum(s.jobs) AS jobs, sum(s.unstarted) AS unstarted FROM (
                SELECT s.tenant, s.queue, s.handler, count(*) AS jobs,
                    count(*) FILTER (WHERE s.started IS NULL OR s.started <@ pending) AS unstarted
                FROM meshwork.job_states s WHERE s.state = 2 GROUP BY 1, 2, 3
            ) s, meshwork.names_of(scopes, NULL, s.tenant, s.queue, s.handler) v
            GROUP BY 1, 2
        ) u
    );
END $$;


--
-- Name: debit(meshwork.caller, int8range, uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.debit(me meshwork.caller, stamps int8range, debited uuid[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    now_us bigint := 1000 * meshwork.steady_ms(meshwork.unix_ms());
    written integer;
BEGIN
    INSERT INTO meshwork.limit_buckets AS b (scope, name, interval_us, full_us)
    SELECT g.scope, g.name, g.interval_us, now_us + n.starts * g.interval_us FROM (
        SELECT v.scope, v.name, sum(s.starts) AS starts FROM (
            SELECT s.limit_key, s.tenant, s.queue, s.handler, count(*)::integer AS starts FROM meshwork.job_states s
            WHERE s.state = 2 AND s.owner = me.node AND s.started <@ stamps AND (s.id = ANY (debited)) IS NOT TRUE
            GROUP BY 1, 2, 3, 4
        ) s, meshwork.names_of(me.limit_scopes >> 4, s.limit_key, s.tenant, s.queue, s.handler) v
        GROUP BY 1, 2
    ) n, meshwork.gate_of(n.scope, n.name) g
    WHERE g.interval_us IS NOT NULL ORDER BY g.scope, g.name
    ON CONFLICT (scope, name) DO UPDATE SET interval_us = excluded.interval_us, full_us = excluded.full_us
        + CASE WHEN b.interval_us = excluded.interval_us THEN greatest(b.full_us - now_us, 0) ELSE 0 END;
    GET DIAGNOSTICS written = ROW_COUNT;
    IF written > 0 THEN
        PERFORM meshwork.sweep_buckets(2 * written);
    END IF;
END $$;


--
-- Name: debounce(uuid[], text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.debounce(ids uuid[], source text) RETURNS uuid[]
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    others uuid[];
BEGIN
    IF source = 'replay' THEN
        -- Every manual retry and every rewind calls this function, so none can requeue a compensated job.
        IF EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = ANY (ids) AND (s.undone OR meshwork.has_compensations(s.id, false))) THEN
            RAISE invalid_parameter_value USING MESSAGE = 'a job has been compensated and cannot be retried; enqueue a new job instead';
        END IF;
        DELETE FROM meshwork.debounced d WHERE d.job = ANY (ids);
        others := meshwork.reopen_entries(ids);
    END IF;
    WITH hidden AS (
        UPDATE meshwork.job_states s SET state = 0, due_by = 3, awaited = true
        FROM unnest(ids) WITH ORDINALITY u(id, nth)
        CROSS JOIN LATERAL (
            SELECT j.handler, j.debounce_key, j.debounce_max_ms - j.delay_ms AS slack_ms FROM meshwork.jobs j
            WHERE j.id = u.id AND j.debounce_key IS NOT NULL OFFSET 0
        ) j
        WHERE s.id = ANY (ARRAY[u.id])
        RETURNING s.id, u.nth, s.replaced_by, s.tenant || ' ' || j.handler || ' ' || j.debounce_key AS key,
            CASE WHEN debounce.source <> 'replay' THEN s.due_ms + j.slack_ms END AS deadline_ms
    ),
    arrived AS (
        INSERT INTO meshwork.debounced (job, key, deadline_ms, source)
        SELECT h.id, h.key, h.deadline_ms, debounce.source FROM hidden h WHERE h.replaced_by IS NULL ORDER BY h.nth
        RETURNING key, turn
    )
    INSERT INTO meshwork.debounced (job, key, source, role, turn)
    SELECT h.id, h.key, debounce.source, 2, (SELECT max(a.turn) FROM arrived a WHERE a.key = h.key)
    FROM hidden h WHERE h.replaced_by IS NOT NULL;
    RETURN ids || others;
END $$;


--
-- Name: handler_defaults; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.handler_defaults (
    handler text NOT NULL COLLATE pg_catalog."C",
    nth bigint NOT NULL,
    node integer NOT NULL,
    generation bigint NOT NULL,
    queue text NOT NULL COLLATE pg_catalog."C",
    max_attempts bigint NOT NULL
);


--
-- Name: defaults_of(text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.defaults_of(of_handler text) RETURNS meshwork.handler_defaults
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    newest meshwork.handler_defaults;
BEGIN
    SELECT * INTO newest FROM meshwork.handler_defaults d
        WHERE d.handler = of_handler
            AND (SELECT n.generation = d.generation AND NOT n.reaped FROM meshwork.nodes n WHERE n.seq = d.node)
        ORDER BY d.nth DESC, d.node DESC LIMIT 1;
    IF NOT FOUND THEN
        SELECT * INTO newest FROM meshwork.handler_defaults d
            WHERE d.handler = of_handler ORDER BY d.nth DESC, d.node DESC LIMIT 1;
    END IF;
    RETURN newest;
END $$;


--
-- Name: delete_timers(meshwork.caller, uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.delete_timers(me meshwork.caller, timers uuid[], OUT cancelled_jobs uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    deleted uuid[];
    have_more_rows boolean;
BEGIN
    WITH old AS (
        DELETE FROM meshwork.job_states s WHERE s.id = ANY (timers) AND s.state + 0 IN (0, 1, 2, 5) AND NOT (s.awaited AND EXISTS (
            SELECT FROM meshwork.prerequisites p
            WHERE p.other = s.id AND (SELECT w.state FROM meshwork.job_states w WHERE w.id = p.job) IN (0, 1, 2, 5) OFFSET 0
        ))
        RETURNING s.id, s.awaited OR s.has_steps OR s.attempts > 0 OR s.error IS NOT NULL OR s.token > 1 AS has_more_rows
    )
    SELECT coalesce(array_agg(id), '{}'), bool_or(has_more_rows) INTO deleted, have_more_rows FROM old;
    DELETE FROM meshwork.jobs j WHERE j.id = ANY (deleted);
    IF have_more_rows THEN
        DELETE FROM meshwork.attempt_errors e WHERE e.job = ANY (deleted);
        DELETE FROM meshwork.steps w WHERE w.job = ANY (deleted);
        UPDATE meshwork.prerequisites p SET other = NULL WHERE p.other = ANY (deleted);
    END IF;
    IF cardinality(deleted) < cardinality(timers) THEN
        WITH changed AS (
            UPDATE meshwork.job_states s SET cancelled = true, state = CASE WHEN s.state = 2 AND false THEN 2 ELSE 7 END, owner = CASE WHEN s.state = 2 AND false THEN s.owner END, finished_ms = CASE WHEN s.state = 2 AND false THEN NULL ELSE me.unix_ms END
            WHERE s.id = ANY (timers) AND s.state + 0 IN (0, 1, 2, 5) RETURNING s.id
        )
        SELECT array_agg(id) INTO cancelled_jobs FROM changed;
    END IF;
END $$;


--
-- Name: deliver(uuid, text, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.deliver(of_job uuid, of_source text, caller integer DEFAULT NULL::integer) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    it record;
BEGIN
    SELECT s.state, s.token, s.owner, s.is_declared, s.has_quiet_waits, s.has_steps AND s.awaited AS is_marked,
        (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.owner AND s.state = 2 AND s.started IS NOT NULL) AS node
    INTO it FROM meshwork.job_states s WHERE s.id = of_job FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        SELECT (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.owner AND s.state = 2 AND s.started IS NOT NULL)
        INTO it.node FROM meshwork.job_states s WHERE s.id = of_job;
        IF FOUND THEN
            PERFORM meshwork.settle_soon(ARRAY[of_job], of_source);
        ELSE
            -- The job was deleted while a signal was uncommitted.
            DELETE FROM meshwork.mail m WHERE m.job = of_job;
        END IF;
    ELSIF it.is_marked IS NOT TRUE THEN
        UPDATE meshwork.job_states s SET has_steps = true, awaited = true WHERE s.id = of_job;
    END IF;
    IF of_source NOT LIKE 'signal %' AND meshwork.has_pending(of_job, of_source) THEN
        RETURN false;
    END IF;
    IF it.has_quiet_waits THEN
        UPDATE meshwork.steps w SET is_quiet = NULL, token = it.token
        WHERE w.awaits IS NOT NULL AND meshwork.wait_key(w) COLLATE "C" = ANY (ARRAY[of_job::text, of_job::text || of_source])
            AND w.is_quiet AND of_source = ANY (string_to_array(w.awaits, chr(10)));
    END IF;
    IF it.state = 0 OR it.state = 5 AND it.is_declared THEN
        PERFORM meshwork.wake(of_job, it.token, of_source);
    END IF;
    RETURN CASE WHEN it.node IS NULL THEN false WHEN it.owner = caller THEN true
        ELSE pg_notify('meshwork', concat_ws(' ', it.node, 'ready', of_job, meshwork.masked_digest(of_job, of_source))) IS NULL END;
END $$;


--
-- Name: end_gating(meshwork.caller, meshwork.gating, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.end_gating(me meshwork.caller, gating meshwork.gating, most integer, OUT gates text[], OUT scarce text[], OUT memory jsonb, OUT work integer) RETURNS record
    LANGUAGE plpgsql
    AS $_$
BEGIN
    work := gating.moved;
    IF gating.served || gating.drawn || gating.grown <> '{}' THEN
        PERFORM meshwork.note_backlogs(me, gating);
    END IF;
    IF gating.locked <> '{}' THEN
        gates := ARRAY(SELECT jsonb_object_keys(gating.locked));
        scarce := CASE WHEN gating.rooms @? '$.* ? (@ == 0)' THEN meshwork.scarce_gates(gating) END;
    END IF;
    IF gating.wakes <> '{}' THEN
        SELECT least(gating.retry_ms, min(w.value::bigint) FILTER (WHERE gating.rooms -> w.key = '0')),
            min((gating.rooms ->> w.key)::integer) <= most, work + count(*)
        INTO gating.retry_ms, gating.is_tight, work FROM jsonb_each_text(gating.wakes) w;
    END IF;
    memory := jsonb_build_object(
        'turns', CASE WHEN pg_column_size(gating.turns) > 8192 THEN '{}' ELSE gating.turns END,
        'is_tight', (gating.is_tight OR gating.turns <> '{}') AND me.limit_scopes & 14 > 0,
        'gate_ms', CASE WHEN gating.is_crowded THEN me.steady_ms ELSE gating.retry_ms END
    );
END $_$;


--
-- Name: end_stalled(text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.end_stalled(name text) RETURNS text
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM pg_terminate_backend(a.pid) FROM meshwork.lease_holders(name) h(pid) JOIN pg_stat_activity a ON a.pid = h.pid
    WHERE a.wait_event IN ('ClientWrite', 'ClientRead') AND a.query_start < clock_timestamp() - interval '2 s';
    RETURN name;
END $$;


--
-- Name: enqueue(text, json, text, text, integer, timestamp with time zone, interval, timestamp with time zone, interval, text, text, bigint, boolean, uuid, text, text, boolean, bigint, bigint, bigint, text, text, uuid[], uuid[], text, text, boolean[], text, interval, interval, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.enqueue(handler text, arguments json, key text DEFAULT NULL::text, tenant text DEFAULT 'default'::text, priority integer DEFAULT 0, run_at timestamp with time zone DEFAULT NULL::timestamp with time zone, delay interval DEFAULT NULL::interval, expires_at timestamp with time zone DEFAULT NULL::timestamp with time zone, expires_in interval DEFAULT NULL::interval, unique_key text DEFAULT NULL::text, serial_key text DEFAULT NULL::text, max_attempts bigint DEFAULT NULL::bigint, at_most_once boolean DEFAULT false, id uuid DEFAULT NULL::uuid, node text DEFAULT 'sql'::text, origin text DEFAULT NULL::text, pinned boolean DEFAULT false, backoff_ms bigint DEFAULT NULL::bigint, backoff_max_ms bigint DEFAULT NULL::bigint, timeout_ms bigint DEFAULT NULL::bigint, traceparent text DEFAULT NULL::text, tracestate text DEFAULT NULL::text, after uuid[] DEFAULT '{}'::uuid[], after_end uuid[] DEFAULT '{}'::uuid[], queue text DEFAULT NULL::text, limit_key text DEFAULT NULL::text, must_succeed boolean[] DEFAULT NULL::boolean[], debounce_key text DEFAULT NULL::text, debounce_for interval DEFAULT NULL::interval, debounce_max interval DEFAULT NULL::interval, metadata jsonb DEFAULT NULL::jsonb) RETURNS uuid
    LANGUAGE sql
    AS $_$SELECT meshwork.enqueue($1, $2::text, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $23, $24, $25, $26, $27, $28, $29, $30, $31)$_$;


--
-- Name: enqueue(text, jsonb, text, text, integer, timestamp with time zone, interval, timestamp with time zone, interval, text, text, bigint, boolean, uuid, text, text, boolean, bigint, bigint, bigint, text, text, uuid[], uuid[], text, text, boolean[], text, interval, interval, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.enqueue(handler text, arguments jsonb, key text DEFAULT NULL::text, tenant text DEFAULT 'default'::text, priority integer DEFAULT 0, run_at timestamp with time zone DEFAULT NULL::timestamp with time zone, delay interval DEFAULT NULL::interval, expires_at timestamp with time zone DEFAULT NULL::timestamp with time zone, expires_in interval DEFAULT NULL::interval, unique_key text DEFAULT NULL::text, serial_key text DEFAULT NULL::text, max_attempts bigint DEFAULT NULL::bigint, at_most_once boolean DEFAULT false, id uuid DEFAULT NULL::uuid, node text DEFAULT 'sql'::text, origin text DEFAULT NULL::text, pinned boolean DEFAULT false, backoff_ms bigint DEFAULT NULL::bigint, backoff_max_ms bigint DEFAULT NULL::bigint, timeout_ms bigint DEFAULT NULL::bigint, traceparent text DEFAULT NULL::text, tracestate text DEFAULT NULL::text, after uuid[] DEFAULT '{}'::uuid[], after_end uuid[] DEFAULT '{}'::uuid[], queue text DEFAULT NULL::text, limit_key text DEFAULT NULL::text, must_succeed boolean[] DEFAULT NULL::boolean[], debounce_key text DEFAULT NULL::text, debounce_for interval DEFAULT NULL::interval, debounce_max interval DEFAULT NULL::interval, metadata jsonb DEFAULT NULL::jsonb) RETURNS uuid
    LANGUAGE sql
    AS $_$SELECT meshwork.enqueue($1, $2::text, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $23, $24, $25, $26, $27, $28, $29, $30, $31)$_$;


--
-- Name: enqueue(text, text, text, text, integer, timestamp with time zone, interval, timestamp with time zone, interval, text, text, bigint, boolean, uuid, text, text, boolean, bigint, bigint, bigint, text, text, uuid[], uuid[], text, text, boolean[], text, interval, interval, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.enqueue(handler text, arguments text, key text DEFAULT NULL::text, tenant text DEFAULT 'default'::text, priority integer DEFAULT 0, run_at timestamp with time zone DEFAULT NULL::timestamp with time zone, delay interval DEFAULT NULL::interval, expires_at timestamp with time zone DEFAULT NULL::timestamp with time zone, expires_in interval DEFAULT NULL::interval, unique_key text DEFAULT NULL::text, serial_key text DEFAULT NULL::text, max_attempts bigint DEFAULT NULL::bigint, at_most_once boolean DEFAULT false, id uuid DEFAULT NULL::uuid, node text DEFAULT 'sql'::text, origin text DEFAULT NULL::text, pinned boolean DEFAULT false, backoff_ms bigint DEFAULT NULL::bigint, backoff_max_ms bigint DEFAULT NULL::bigint, timeout_ms bigint DEFAULT NULL::bigint, traceparent text DEFAULT NULL::text, tracestate text DEFAULT NULL::text, after uuid[] DEFAULT '{}'::uuid[], after_end uuid[] DEFAULT '{}'::uuid[], queue text DEFAULT NULL::text, limit_key text DEFAULT NULL::text, must_succeed boolean[] DEFAULT NULL::boolean[], debounce_key text DEFAULT NULL::text, debounce_for interval DEFAULT NULL::interval, debounce_max interval DEFAULT NULL::interval, metadata jsonb DEFAULT NULL::jsonb) RETURNS uuid
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET standard_conforming_strings TO 'on'
    AS $$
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
    parsed json;
    holder uuid;
    defaults meshwork.handler_defaults;
    inherited smallint;
    is_parked boolean;
BEGIN
    IF enqueue.queue IS NULL OR enqueue.max_attempts IS NULL THEN
        defaults := meshwork.defaults_of(enqueue.handler);
        IF defaults.handler IS NULL THEN
            inherited := (enqueue.queue IS NULL)::integer + 2 * (enqueue.max_attempts IS NULL)::integer;
        END IF;
        queue := coalesce(enqueue.queue, defaults.queue, 'default');
        max_attempts := coalesce(enqueue.max_attempts, defaults.max_attempts, 5);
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
    IF num_nonnulls(enqueue.id, enqueue.unique_key) > 0 AND meshwork.has_fixed_snapshot() THEN
        holder := meshwork.snapshot_conflict(job, enqueue.handler, enqueue.tenant, enqueue.unique_key);
        IF holder IS NOT NULL THEN
            RETURN holder;
        END IF;
    END IF;
    IF cardinality(named) > 0 THEN
        -- A prerequisite that has succeeded counts as such even if it is pruned before this transaction commits.
        done := CASE WHEN current_setting('transaction_isolation') = 'serializable' THEN '{}'
            ELSE ARRAY(SELECT s.id FROM meshwork.job_states s WHERE s.id = ANY (named) AND s.state + 0 = 4) END;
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
            serial_key, expires_by, expires_ms, queue, limit_key, awaited
        ) VALUES (
            job, enqueue.key IS NOT NULL, nullif(enqueue.pinned AND enqueue.key = enqueue.serial_key, false),
            CASE WHEN at_ms > unix_ms THEN at_ms ELSE meshwork.after(steady_ms, coalesce(delay_ms, 0)) END,
            0,
            -- A node that left over a day ago counts as unknown, because its row may be pruned before this commits.
            coalesce((
                SELECT n.seq FROM meshwork.nodes n WHERE enqueue.node <> 'sql' AND n.id = enqueue.node
                    AND (NOT n.reaped OR n.generation = 0 OR n.renewed_ms > unix_ms - 86400000)
            ), 1),
            inherited,
            coalesce(
                CASE WHEN inherited IS NOT NULL THEN 0 END,
                (SELECT h.seq FROM meshwork.handlers h WHERE h.name = enqueue.handler AND h.queue = enqueue.queue),
                (SELECT h.seq FROM meshwork.handlers h
                    WHERE enqueue.queue <> 'default' AND h.name = enqueue.handler AND h.queue = ''),
                0
            ),
            enqueue.priority,
            CASE WHEN waits OR is_parked OR at_ms > unix_ms OR delay_ms > 0 THEN 0 ELSE 1 END,
            CASE WHEN enqueue.debounce_key IS NOT NULL THEN 3 WHEN at_ms > unix_ms THEN 0 WHEN is_parked THEN 9 ELSE 1 END
                + CASE WHEN enqueue.serial_key IS NOT NULL THEN 2 ELSE 0 END + CASE WHEN others > 0 THEN 4 ELSE 0 END,
            others, enqueue.tenant, CASE WHEN enqueue.unique_key IS NOT NULL THEN enqueue.handler END,
            enqueue.unique_key, enqueue.serial_key,
            CASE WHEN expires_at_ms IS NOT NULL THEN 0 WHEN expires_in_ms IS NOT NULL THEN 1 END,
            coalesce(expires_at_ms, meshwork.after(steady_ms, expires_in_ms)),
            nullif(enqueue.queue, 'default'), enqueue.limit_key, enqueue.debounce_key IS NOT NULL
        ) ON CONFLICT DO NOTHING RETURNING s.handler INTO lane;
        EXIT WHEN FOUND;
        holder := meshwork.conflicting_job(job, enqueue.handler, enqueue.tenant, enqueue.unique_key);
        IF holder IS NOT NULL THEN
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
    );
    IF cardinality(named) > 0 THEN
        INSERT INTO meshwork.prerequisites (job, nth, other, must_succeed, has_ended)
            SELECT job, u.nth - 1, u.id,
                coalesce(enqueue.must_succeed[u.nth], u.nth <= coalesce(cardinality(enqueue.after), 0)),
                coalesce(u.id = ANY (done), false)
            FROM unnest(named) WITH ORDINALITY u(id, nth);
    END IF;
    IF enqueue.origin = '(timer)' THEN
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


--
-- Name: enqueue_json(json); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.enqueue_json(jobs json) RETURNS SETOF uuid
    LANGUAGE sql
    AS $$
    SELECT meshwork.enqueue_json(jobs::text)
$$;


--
-- Name: enqueue_json(jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.enqueue_json(jobs jsonb) RETURNS SETOF uuid
    LANGUAGE sql
    AS $$
    SELECT meshwork.enqueue_json(jobs::text)
$$;


--
-- Name: enqueue_json(text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.enqueue_json(jobs text) RETURNS SETOF uuid
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
    SET standard_conforming_strings TO 'on'
    AS $$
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
    IF cardinality(items) > 65536 THEN
        RAISE invalid_parameter_value USING MESSAGE = format(
            'the batch has %s jobs, at most 65536 are allowed; split it into smaller batches', cardinality(items)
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
        stored := meshwork.json_insert(place, coalesce(reserved[nth - 1], id), job, parsed.arguments, awaited, must_succeed);
        IF stored <> id THEN
            duplicates := duplicates || id;
            holders := holders || stored;
        END IF;
        RETURN NEXT stored;
    END LOOP;
END $$;


--
-- Name: estimate_gates(meshwork.caller, meshwork.gating, meshwork.gate[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.estimate_gates(me meshwork.caller, INOUT gating meshwork.gating, gates meshwork.gate[]) RETURNS meshwork.gating
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF gates = '{}' THEN
        RETURN;
    END IF;
    gating.held := coalesce(gating.held, meshwork.count_held(me.limit_scopes, gating.pending));
    SELECT jsonb_object_agg(g.label, m.room) || gating.rooms, jsonb_object_agg(g.label, m.wake_ms) || gating.wakes
    INTO gating.rooms, gating.wakes
    FROM unnest(gates) g, meshwork.measure(g, gating.held, gating.pending, me.steady_ms) m;
END $$;


--
-- Name: exchange(bigint, text, bigint, bigint, boolean, integer, text, text, text[], bigint, uuid[], bigint[], uuid[], bigint[], smallint[], bigint[], boolean[], text[], bigint, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.exchange(epoch bigint, name text, generation bigint, stamp bigint, is_repeat boolean, lock_ms integer, rare text, new_jobs text, arguments text[], start_stamp bigint, start_ids uuid[], start_tokens bigint[], end_ids uuid[], end_tokens bigint[], end_states smallint[], end_delays_ms bigint[], end_interrupted boolean[], end_texts text[], claim_stamp bigint, request text, memory text, OUT is_live boolean, OUT inserted smallint[], OUT inserted_tokens bigint[], OUT holders uuid[], OUT taken bigint[], OUT taken_tokens bigint[], OUT taken_jobs bytea[], OUT released bigint[], OUT started bigint[], OUT ended bigint[], OUT claimed bytea[], OUT others text[], OUT is_untidy boolean, OUT next_memory text, OUT is_limited boolean, OUT gates text[], OUT scarce text[]) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    lists jsonb;
    is_locked boolean;
    me meshwork.caller;
    new meshwork.insertion;
    unsettled uuid[];
    debited uuid[];
    mail text[];
    step record;
    passed record;
BEGIN
    -- PL/pgSQL prepares each expression once per transaction, so a typical call should reach few of them.
    is_locked := set_config('lock_timeout', lock_ms::text, true) IS NOT NULL AND name IS NOT NULL
        AND (is_repeat OR num_nonnulls(rare, new_jobs, start_ids, end_ids) > 0)
        AND meshwork.lock_lease(name, is_repeat OR (strpos(rare, '"undo":') > 0) IS TRUE);
    me := meshwork.identify(epoch, name, generation);
    IF is_repeat OR rare IS NOT NULL THEN
        lists := rare;
        debited := CASE WHEN is_repeat THEN meshwork.begin_repeat(me, stamp) END;
    END IF;

    IF new_jobs IS NOT NULL THEN
        IF me.node IS NULL OR generation = 0 THEN
            me.node := meshwork.admit_guest(name, generation, stamp, new_jobs);
        END IF;
        new := meshwork.accept_jobs(me, stamp, is_repeat, new_jobs, arguments, lists -> 'related', lists -> 'demands');
        unsettled := new.followed;
    END IF;
    IF lists IS NOT NULL THEN
        SELECT r.taken, r.tokens, r.jobs, r.gates, r.released, unsettled || r.followed
        INTO taken, taken_tokens, taken_jobs, gates, released, unsettled
        FROM meshwork.apply_rare(me, stamp + coalesce(cardinality(arguments), 0), lists, new) r;
    END IF;
    IF start_ids IS NOT NULL AND me.is_live THEN
        started := meshwork.start_jobs(me, start_stamp, start_ids, start_tokens);
    END IF;
    IF end_ids IS NOT NULL THEN
        step := meshwork.finish_jobs(
            me, is_repeat, end_ids, end_tokens, end_states, end_delays_ms, end_interrupted, end_texts, lists -> 'logs'
        );
        ended := step.done;
        IF cardinality(step.followed) = 1 AND num_nonnulls(lists, unsettled) = 0 AND request IS NOT NULL AND me.is_live
            AND me.limit_scopes & 14 = 0 AND NOT is_repeat AND NOT step.is_awaited
        THEN
            passed := meshwork.claim_successor(me, step.followed[1], claim_stamp, request::jsonb, memory::jsonb);
            claimed := passed.jobs;
            next_memory := passed.memory;
        END IF;
        unsettled := CASE WHEN claimed IS NULL THEN unsettled || step.followed END;
    END IF;

    -- Others may be waiting for the locks that `settle` takes, so nothing after this waits, except for gates and buckets.
    IF cardinality(unsettled) > 0 THEN
        IF ended IS NOT NULL AND cardinality(unsettled) <= 512 THEN
            IF step.is_awaited THEN
                passed := meshwork.report_successes(unsettled, true);
                unsettled := passed.jobs;
                mail := passed.mail;
                others := mail;
            END IF;
        END IF;
        IF unsettled <> '{}' THEN
            PERFORM meshwork.settle(unsettled, 512, CASE WHEN request IS NOT NULL THEN me.steady_ms END);
        END IF;
        -- Settling makes jobs due at the current time.
        me.unix_ms := meshwork.unix_ms();
        me.steady_ms := meshwork.steady_ms(me.unix_ms);
        IF new.related IS NOT NULL THEN
            new := meshwork.admit_jobs(me, stamp, new);
        END IF;
    END IF;
    IF new_jobs IS NOT NULL THEN
        inserted := new.outcomes;
        inserted_tokens := new.tokens;
        holders := new.holders;
    END IF;

    IF request IS NOT NULL AND me.is_live THEN
        IF is_repeat THEN
            SELECT c.jobs, exchange.gates || c.gates, c.scarce INTO claimed, gates, scarce
            FROM meshwork.recall_claim(me, meshwork.stamps(claim_stamp, claim_stamp, request)) c;
        END IF;
        WHILE claimed IS NULL LOOP
            step := meshwork.claim_jobs(
                me, epoch, name, generation, is_locked, claim_stamp, request::jsonb,
                meshwork.stamps(start_stamp, claim_stamp, request), memory::jsonb
            );
            me := step.me;
            claimed := step.jobs;
            others := step.others || mail;
            is_untidy := step.is_untidy;
            next_memory := step.memory;
            gates := gates || step.gates;
            scarce := step.scarce;
            EXIT WHEN claimed IS DISTINCT FROM '{}' OR is_untidy;
            IF memory::jsonb ? 'until_ms' AND (request::jsonb ? 'has_advanced' OR current_setting('meshwork.has_advanced', true) = 'on') THEN
                memory := memory::jsonb - 'until_ms';
                claimed := NULL;
            END IF;
        END LOOP;
    END IF;
    IF me.limits_version > 0 THEN
        is_limited := me.limit_scopes > 0;
        gates := gates || new.gates;
        IF me.limit_scopes & 240 > 0 AND (started IS NOT NULL OR 3 = ANY (inserted) OR claimed <> '{}' AND request::jsonb -> 'start' <> '0') THEN
            PERFORM meshwork.debit(me, meshwork.stamps(stamp, claim_stamp, request), debited);
        ELSIF claimed = '{}' THEN
            PERFORM meshwork.sweep_buckets(256);
        END IF;
        IF me.limit_scopes & 240 > 0 AND released IS NOT NULL THEN
            PERFORM meshwork.refund(me, lists -> 'released', released);
        END IF;
    END IF;
    is_live := me.is_live;
END $$;


--
-- Name: exclude(meshwork.search, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.exclude(INOUT search meshwork.search, request jsonb) RETURNS meshwork.search
    LANGUAGE plpgsql
    AS $$
BEGIN
    SELECT array_agg(u.lane), array_agg(u.handler), coalesce(request -> 'skipped', '[]')
    INTO search.lanes, search.handlers, search.skipped FROM unnest(search.lanes, search.handlers) u(lane, handler)
    WHERE (request -> 'handlers' ? u.handler OR request ? 'queues' AND request -> 'queues' ? (
        SELECT h.queue FROM meshwork.handlers h WHERE h.seq = u.lane
    )) IS NOT TRUE;
END $$;


--
-- Name: expire_jobs(uuid[], bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.expire_jobs(jobs uuid[], unix_ms bigint, steady_ms bigint, OUT followed uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH changed AS (
        UPDATE meshwork.job_states s SET state = 7, cause = 2, owner = NULL, finished_ms = unix_ms
        WHERE s.id = ANY (jobs) AND meshwork.is_expired(s, unix_ms, steady_ms)
        RETURNING s.id, s.serial_key IS NOT NULL OR s.awaited OR s.handler = 0 AS is_followed
    )
    SELECT array_agg(id) INTO followed FROM changed WHERE is_followed;
END $$;


--
-- Name: explain_insert(meshwork.caller, bigint, boolean, json, integer, meshwork.insertion); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.explain_insert(me meshwork.caller, first_stamp bigint, is_repeat boolean, new_jobs json, count integer, INOUT it meshwork.insertion) RETURNS meshwork.insertion
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM meshwork.await_durability();
    SELECT array_agg(o.outcome), array_agg(s.token), array_agg(CASE WHEN o.outcome = 4 THEN holder.id END)
    INTO it.outcomes, it.tokens, it.holders
    FROM ROWS FROM (json_to_recordset(new_jobs) AS (
        id uuid, handler text, tenant text, unique_key text, origin text, enqueued_ms bigint, needs_lease boolean
    )) WITH ORDINALITY u
    LEFT JOIN LATERAL (
        SELECT s.*, s.stamp - first_stamp AS nth FROM meshwork.job_states s WHERE s.id = u.id OFFSET 0
    ) s ON true
    LEFT JOIN LATERAL (
        SELECT h.id FROM meshwork.job_states h
        WHERE h.unique_of = u.handler AND h.tenant = u.tenant AND h.unique_key = u.unique_key
            AND h.state IN (0, 1, 2, 5) OFFSET 0
    ) holder ON true
    CROSS JOIN LATERAL (SELECT CASE
        -- The first try inserted it, and the lease has ended since.
        WHEN u.needs_lease AND NOT me.is_live AND is_repeat AND s.nth = u.ordinality THEN 1
        WHEN u.needs_lease AND NOT me.is_live THEN 0
        WHEN s.nth = u.ordinality THEN
            CASE WHEN s.state <> 2 THEN 1 WHEN s.started IS NULL THEN 2 ELSE 3 END
        -- The first try inserted it, and a node has claimed it since.
        WHEN is_repeat AND s.nth NOT BETWEEN 1 AND count AND EXISTS (
            SELECT FROM meshwork.jobs j
            WHERE j.id = u.id AND j.origin = u.origin AND j.enqueued_ms = u.enqueued_ms OFFSET 0
        ) THEN 1
        -- A job with the same id at a later position was not there yet.
        WHEN s.id IS NOT NULL AND (s.nth BETWEEN u.ordinality AND count) IS NOT TRUE THEN 0
        WHEN holder.id IS NOT NULL THEN 4
    END AS outcome OFFSET 0) o;
    IF array_position(it.outcomes, NULL) IS NOT NULL THEN
        RAISE serialization_failure USING MESSAGE = 'the job that held a unique key finished during the insert';
    END IF;
END $$;


--
-- Name: failure_json(smallint, smallint, text, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.failure_json(state smallint, cause smallint, error text, attempts integer) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN CASE WHEN state = 6 THEN format(
        '{"%s":{"error":%s,"attempts":%s}}', CASE cause WHEN 1 THEN 'interrupted' ELSE 'dead' END, to_json(coalesce(error, '')), attempts
    ) WHEN cause = 2 THEN '"expired"' ELSE '"cancelled"' END;
END $$;


--
-- Name: fence_step(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.fence_step() RETURNS trigger
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    UPDATE meshwork.job_states s SET has_steps = true,
        is_declared = s.is_declared OR current_setting('meshwork.declared_flow', true) = NEW.job::text
        WHERE s.id = NEW.job AND s.token = NEW.token AND s.state + 0 = 2 AND s.started IS NOT NULL;
    IF NOT FOUND THEN
        RAISE 'the step `%` was not stored, because this attempt no longer owns the job', NEW.name USING ERRCODE = 'MW001';
    END IF;
    RETURN NULL;
END $$;


--
-- Name: find_backlogs(meshwork.caller, meshwork.gating, integer[], integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.find_backlogs(me meshwork.caller, INOUT gating meshwork.gating, lanes integer[], most integer) RETURNS meshwork.gating
    LANGUAGE plpgsql
    AS $$
DECLARE
    budget CONSTANT integer := greatest(most, 32);
BEGIN
    gating.lanes := lanes;
    IF NOT meshwork.has_wakes() THEN
        RETURN;
    END IF;
    SELECT coalesce(array_agg(DISTINCT ROW(w.key, w.lane)::meshwork.backlog), '{}'), coalesce(max(w.nth) = budget, false)
    INTO gating.served, gating.is_crowded
    FROM unnest(lanes) l(lane) CROSS JOIN LATERAL (
        SELECT *, row_number() OVER () AS nth FROM (
            SELECT w.key, w.lane FROM meshwork.limit_wakes w
            WHERE w.lane = l.lane AND w.rules = me.limits_version AND w.check_ms <= me.steady_ms
                AND (w.full_at IS NULL OR NOT EXISTS (
                    SELECT FROM meshwork.job_states s WHERE s.limit_key = w.key AND s.state + 0 = 2 OFFSET w.full_at - 1
                ))
            ORDER BY w.check_ms LIMIT budget
        ) due
        UNION ALL SELECT *, row_number() OVER () FROM (
            SELECT w.key, w.lane FROM meshwork.limit_wakes w WHERE w.lane = l.lane AND w.rules < me.limits_version
            ORDER BY w.rules, w.check_ms LIMIT budget
        ) unchecked
    ) w;
END $$;


--
-- Name: find_open_ranges(meshwork.caller, meshwork.search, integer[], smallint, jsonb, integer, meshwork.gating); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.find_open_ranges(me meshwork.caller, search meshwork.search, nths integer[], level smallint, resumed jsonb, most integer, INOUT gating meshwork.gating, OUT ranges meshwork.range[], OUT floors jsonb, OUT caps integer[], OUT is_partial boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    wanted integer := most;
    open integer[];
    found_now record;
    turn record;
    first_floors jsonb := search.floors;
    first_skipped jsonb := search.skipped;
BEGIN
    is_partial := false;
    IF gating.moved >= 3072 OR gating.rejections >= 64 THEN
        gating.retry_ms := me.steady_ms;
        nths := '{}';
    END IF;
    IF me.limit_scopes & 14 = 0 THEN
        SELECT f.ranges, f.floors INTO ranges, floors FROM meshwork.find_ranges(me, search, nths, level, resumed, most) f;
        RETURN;
    END IF;
    IF me.limit_scopes & 12 > 0 THEN
        gating := meshwork.estimate_gates(me, gating, ARRAY(
            SELECT g FROM unnest(nths) nth, meshwork.lane_labels(search.lanes[nth]) v, meshwork.gate_of(v.scope, v.name) g
            WHERE NOT gating.rooms ? g.label
        ));
        nths := ARRAY(SELECT nth FROM unnest(nths) nth WHERE NOT EXISTS (
            SELECT FROM meshwork.lane_labels(search.lanes[nth]) v WHERE gating.rooms -> v.label = '0' OFFSET 0
        ));
    END IF;
    ranges := '{}';
    floors := search.floors;
    IF nths = '{}' THEN
        RETURN;
    END IF;
    LOOP
        ranges := '{}';
        open := nths;
        IF gating.turns <> '{}' THEN
            FOR turn IN
                SELECT t.name, array_agg(nth) AS nths FROM unnest(nths) nth CROSS JOIN LATERAL (
                    SELECT level || ' ' || v.label AS name FROM meshwork.lane_labels(search.lanes[nth]) v
                    WHERE gating.turns ? (level || ' ' || v.label) ORDER BY gating.rooms -> v.label LIMIT 1
                ) t GROUP BY 1
            LOOP
                found_now := meshwork.find_ranges(me, search, turn.nths, level, gating.turns -> turn.name, wanted);
                IF found_now.ranges = '{}' THEN
                    gating.turns := gating.turns || jsonb_build_object(turn.name, jsonb_build_array('', me.steady_ms));
                    found_now := meshwork.find_ranges(me, search, turn.nths, level, NULL, wanted);
                END IF;
                search.floors := found_now.floors;
                ranges := ranges || ARRAY(SELECT r FROM unnest(found_now.ranges) r WHERE r.tenant > coalesce(resumed ->> 0, ''));
                open := ARRAY(SELECT nth FROM unnest(open) nth WHERE nth <> ALL (turn.nths));
                is_partial := true;
            END LOOP;
        END IF;
        found_now := meshwork.find_ranges(me, search, open, level, resumed, wanted);
        search.floors := found_now.floors;
        ranges := ranges || found_now.ranges;
        EXIT WHEN me.limit_scopes & 2 = 0;
        gating := meshwork.estimate_gates(me, gating, ARRAY(
            SELECT g FROM (SELECT DISTINCT tenant FROM unnest(ranges)) r, meshwork.gate_of(1, r.tenant) g
            WHERE NOT gating.rooms ? g.label
        ));
        EXIT WHEN NOT EXISTS (SELECT FROM unnest(ranges) r WHERE gating.rooms -> ('1 ' || r.tenant) = '0');
        -- Other tenants with claimed jobs are likely to be next. Knowing them now saves further searches.
        gating := meshwork.estimate_gates(me, gating, ARRAY(
            SELECT g FROM jsonb_object_keys(gating.held) k, meshwork.gate_of(1, substr(k, 3)) g
            WHERE k LIKE '1 %' AND NOT gating.rooms ? k
        ));
        search.skipped := (
            SELECT jsonb_object_agg(s.name, true) FROM (
                SELECT jsonb_array_elements_text(first_skipped)
                UNION ALL SELECT substr(r.key, 3) FROM jsonb_each(gating.rooms) r WHERE r.key LIKE '1 %' AND r.value = '0'
            ) s(name)
        );
        search.floors := first_floors;
        wanted := 8 * wanted;
    END LOOP;
    floors := search.floors;
    SELECT coalesce(array_agg(r.range), '{}'), array_agg(r.cap) INTO ranges, caps FROM (
        SELECT r AS range, row_number() OVER (PARTITION BY r.lane ORDER BY r.tenant) AS nth, least(
            (gating.rooms ->> ('1 ' || r.tenant))::integer,
            (SELECT min((gating.rooms ->> v.label)::integer) FROM meshwork.lane_labels(r.lane) v WHERE me.limit_scopes & 12 > 0)
        ) AS cap FROM unnest(ranges) r
    ) r WHERE r.nth <= most;
END $$;


--
-- Name: find_ranges(meshwork.caller, meshwork.search, integer[], smallint, jsonb, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.find_ranges(me meshwork.caller, search meshwork.search, nths integer[], level smallint, resumed jsonb, most integer, OUT ranges meshwork.range[], OUT floors jsonb) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    nth integer;
    lane integer;
    area text;
    known jsonb;
    known_tenants text[];
    noted jsonb;
    next_known text COLLATE "C";
    after text COLLATE "C";
    late integer;
    found_here integer;
    head record;
BEGIN
    ranges := '{}';
    floors := search.floors;
    FOREACH nth IN ARRAY nths LOOP
        lane := search.lanes[nth];
        after := coalesce(resumed ->> 0, '');
        late := 0;
        found_here := 0;
        IF floors IS NOT NULL THEN
            area := lane || ' ' || level;
            known := coalesce(floors -> area, '{}');
            noted := known;
            known_tenants := ARRAY(SELECT k FROM jsonb_object_keys(known) k ORDER BY k COLLATE "C");
        END IF;
        WHILE found_here < most LOOP
            next_known := known_tenants[width_bucket(after, known_tenants) + 1];
            -- Names have no control characters, so no name lies between `after` and `after || chr(1)`.
            head := meshwork.first_queued(me, lane, level, after || chr(1), next_known, NULL);
            IF head.tenant IS NULL AND next_known IS NOT NULL THEN
                head := meshwork.first_queued(
                    me, lane, level, next_known, next_known || chr(1),
                    CASE WHEN (known -> next_known ->> 2)::bigint = search.period THEN known -> next_known END
                );
                head.tenant := next_known;
            END IF;
            after := head.tenant;
            EXIT WHEN after IS NULL;
            IF (noted ? after OR pg_column_size(noted) + pg_column_size(floors) < 16384) AND search.skipped -> after IS NULL THEN
                noted := noted || jsonb_build_object(after, meshwork.floor_at(me, search, head.due_ms, head.seq));
            END IF;
            IF head.due_ms IS NOT NULL
                AND NOT search.skipped ?| ARRAY[after, search.handlers[nth] || ' ' || after, ' ' || lane || ' ' || after]
            THEN
                IF head.due_ms > (resumed ->> 1)::bigint AND late < greatest(256, 16 * most) THEN
                    late := late + 1;
                ELSE
                    ranges := ranges || ROW(after, lane, head.due_ms, head.seq)::meshwork.range;
                    found_here := found_here + 1;
                END IF;
            END IF;
        END LOOP;
        IF noted <> '{}' THEN
            floors := floors || jsonb_build_object(area, noted);
        END IF;
    END LOOP;
END $$;


--
-- Name: find_rivals(meshwork.gating, meshwork.gate[], integer[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.find_rivals(gating meshwork.gating, gates meshwork.gate[], rooms integer[]) RETURNS meshwork.rival[]
    LANGUAGE plpgsql
    SET enable_sort TO 'off'
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT ROW(n.gate, ARRAY[-w.priority::bigint, w.due_ms, w.seq], format('> %s %s %s %s', w.priority, w.seq, h.name, h.queue))::meshwork.rival
        FROM generate_subscripts(gates, 1) n(gate)
        CROSS JOIN LATERAL (
            SELECT h.* FROM (
                SELECT w.lane FROM meshwork.limit_wakes w WHERE (gates[n.gate]).scope = 0 AND w.key = (gates[n.gate]).name
                UNION SELECT q.lane FROM meshwork.queued_lanes() q WHERE (gates[n.gate]).scope > 0
            ) l JOIN meshwork.handlers h ON h.seq = ANY (ARRAY[l.lane])
            WHERE rooms[n.gate] BETWEEN 1 AND 64 AND h.queue NOT IN ('', ' ')
                AND NOT EXISTS (SELECT FROM meshwork.paused p WHERE p.queue = h.queue)
                AND (h.seq <> ALL (gating.lanes) OR gating.yielding -> 'handlers' ? h.name OR gating.yielding -> 'queues' ? h.queue)
                AND NOT gating.yielding -> 'yields_except' ? (h.name || ' ' || h.queue)
                AND ((gates[n.gate]).name = CASE (gates[n.gate]).scope WHEN 2 THEN h.queue WHEN 3 THEN h.name END) IS NOT FALSE
            OFFSET 0
        ) h
        CROSS JOIN LATERAL meshwork.first_waiting(gates[n.gate], h.seq, rooms[n.gate]) w
    );
END $$;


--
-- Name: finish(uuid, bigint, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.finish(job uuid, job_token bigint, job_result text) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    ended record;
BEGIN
    UPDATE meshwork.job_states s SET state = 4, result = job_result, error = NULL, finished_ms = c.unix_ms
        FROM meshwork.clock() c
        WHERE s.id = job AND s.token = job_token AND s.state + 0 = 2 AND s.started IS NOT NULL
        RETURNING s.priority, (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.owner) AS node,
            s.serial_key IS NOT NULL OR s.awaited AS is_followed, s.has_steps AND s.unique_key IS NOT NULL AS may_pass_signals
        INTO ended;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'the job has a new owner' USING ERRCODE = 'MW001';
    END IF;
    IF ended.is_followed THEN
        INSERT INTO meshwork.unsettled (job) VALUES (job);
        IF ended.may_pass_signals THEN
            PERFORM meshwork.leave_unsettled((meshwork.start_successor(s)).followed) FROM meshwork.job_states s WHERE s.id = job;
        END IF;
        PERFORM pg_notify('meshwork', format('%s %s 0', ended.node, ended.priority));
    END IF;
    -- Should the process freeze before its commit: nobody waits for the row for long.
    PERFORM set_config('idle_in_transaction_session_timeout', '3s', true);
END $$;


--
-- Name: finish_jobs(meshwork.caller, boolean, uuid[], bigint[], smallint[], bigint[], boolean[], text[], jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.finish_jobs(me meshwork.caller, is_repeat boolean, ids uuid[], tokens bigint[], states smallint[], delays_ms bigint[], are_interrupted boolean[], texts text[], logs jsonb, OUT done bigint[], OUT followed uuid[], OUT is_awaited boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF states && '{5, 6}' THEN
        -- First, because a failed job has no owner.
        INSERT INTO meshwork.attempt_errors (job, token, attempt, node, at_ms, error, log, started_ms, ran_ms)
        SELECT s.id, s.token, s.attempts, s.owner, me.unix_ms, u.text, logs ->> u.ordinality::text,
            s.started_ms + coalesce(delays_ms[cardinality(ids) + u.ordinality], 0), delays_ms[2 * cardinality(ids) + u.ordinality]
        FROM (
            SELECT DISTINCT ON (id, token) * FROM unnest(ids, tokens, states, texts) WITH ORDINALITY u(id, token, state, text)
            ORDER BY id, token, ordinality
        ) u
        JOIN meshwork.job_states s ON s.id = ANY (ARRAY[u.id])
        WHERE u.state IN (5, 6) AND s.token = u.token AND s.state + 0 = 2 AND s.started IS NOT NULL
        ON CONFLICT (job, token) DO UPDATE SET error = excluded.error, at_ms = excluded.at_ms;
        DELETE FROM meshwork.attempt_errors e WHERE e.job = ANY (ids) AND e.token <= (
            SELECT o.token FROM meshwork.attempt_errors o WHERE o.job = e.job ORDER BY o.token DESC LIMIT 1 OFFSET 10
        );
    END IF;
    WITH changed AS (
        UPDATE meshwork.job_states s SET state = CASE WHEN e.is_retried AND s.cancelled THEN 7 ELSE e.state END, result = CASE WHEN e.state = 4 THEN u.text END, error = CASE WHEN e.state = 7 OR e.state = 0 AND s.cancelled THEN s.error WHEN e.state <> 4 THEN u.text END, finished_ms = CASE WHEN NOT e.is_retried OR s.cancelled THEN me.unix_ms END, cause = (e.state = 6 AND are_interrupted[u.nth])::integer, owner = CASE WHEN NOT e.is_retried THEN s.owner END, started = CASE WHEN NOT e.is_retried THEN s.started END, attempts = s.attempts - (e.is_retried AND are_interrupted[u.nth])::integer, due_ms = CASE WHEN e.is_retried THEN meshwork.after(me.steady_ms, delays_ms[u.nth]) ELSE s.due_ms END, due_by = CASE WHEN e.is_retried THEN 1 ELSE s.due_by END, expires_ms = CASE WHEN NOT e.is_retried THEN s.expires_ms END, suspect = false, started_ms = s.started_ms + coalesce(CASE e.state WHEN 4 THEN delays_ms[cardinality(ids) + u.nth] END, 0), ran_ms = CASE e.state WHEN 4 THEN delays_ms[2 * cardinality(ids) + u.nth] END
        FROM unnest(texts) WITH ORDINALITY u(text, nth),
            LATERAL (SELECT states[u.nth] AS state, states[u.nth] IN (0, 5) AS is_retried) e
        WHERE s.id = ANY (ARRAY[ids[u.nth]]) AND s.token = tokens[u.nth] AND s.state + 0 = 2 AND s.started IS NOT NULL
        RETURNING u.nth, s.id, s.awaited, s.serial_key IS NOT NULL OR s.awaited AS is_followed
    )
    SELECT array_agg(nth), array_agg(id) FILTER (WHERE is_followed), bool_or(awaited) INTO done, followed, is_awaited FROM changed;
    IF is_repeat THEN
        -- Only a result ends a run without changing the token. A failed job may have been claimed again since.
        done := ARRAY(
            SELECT u.nth FROM unnest(ids, tokens, texts) WITH ORDINALITY u(id, token, text, nth) WHERE EXISTS (
                SELECT FROM meshwork.job_states s WHERE s.id = u.id AND s.token = u.token AND s.state + 0 <> 2 OFFSET 0
            ) OR EXISTS (
                SELECT FROM meshwork.attempt_errors e
                WHERE e.job = u.id AND e.token = u.token AND e.error = u.text OFFSET 0
            )
        );
    END IF;
END $$;


--
-- Name: finish_messages(meshwork.caller, text[], json, text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.finish_messages(me meshwork.caller, verdicts text[], ends json, results text[], OUT leaders uuid[], OUT followed uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH changed AS (
        UPDATE meshwork.job_states s SET
            state = 4, result = results[u.ordinality], error = NULL, finished_ms = me.unix_ms, suspect = false, attempts = greatest(s.attempts, 1),
            owner = coalesce(s.owner, me.node), ran_ms = u.ran_ms,
            started_ms = CASE WHEN u.token IS NULL THEN me.unix_ms - u.ran_ms ELSE s.started_ms END
        FROM ROWS FROM (json_to_recordset(ends) AS (turn integer, id uuid, token bigint, ran_ms integer)) WITH ORDINALITY u
        WHERE s.id = ANY (ARRAY[u.id]) AND verdicts[u.turn] = 'done'
        RETURNING s.id, s.awaited, u.token
    )
    SELECT array_agg(id) FILTER (WHERE token IS NOT NULL), array_agg(id) FILTER (WHERE awaited) INTO leaders, followed FROM changed;
END $$;


--
-- Name: first_of_key(text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.first_of_key(of_tenant text, of_key text) RETURNS SETOF uuid
    LANGUAGE sql STABLE
    AS $$
    SELECT s.id FROM meshwork.job_states s WHERE s.tenant = of_tenant AND s.serial_key = of_key AND s.state IN (0, 1, 2, 5)
    ORDER BY s.due_by & 2, s.seq LIMIT 1
$$;


--
-- Name: first_queued(meshwork.caller, integer, smallint, text, text, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.first_queued(me meshwork.caller, lane integer, level smallint, low text, high text, floor jsonb, OUT tenant text, OUT due_ms bigint, OUT seq bigint) RETURNS record
    LANGUAGE plpgsql
    SET enable_sort TO 'off'
    AS $$
DECLARE
    from_ms bigint := coalesce((floor ->> 0)::bigint, 0);
    from_seq bigint := coalesce((floor ->> 1)::bigint, 0);
BEGIN
    IF high IS NULL THEN
        SELECT s.tenant, s.due_ms, s.seq INTO tenant, due_ms, seq FROM meshwork.job_states s
        WHERE s.state = 1 AND s.handler + 0 = lane AND s.priority = level AND s.tenant >= low
            AND meshwork.may_take(s, me) ORDER BY s.tenant, s.due_ms, s.seq LIMIT 1;
    ELSE
        SELECT s.tenant, s.due_ms, s.seq INTO tenant, due_ms, seq FROM meshwork.job_states s
        WHERE s.state = 1 AND s.handler + 0 = lane AND s.priority = level AND s.tenant >= low
            AND s.tenant < high AND (s.due_ms, s.seq) >= (from_ms, from_seq)
            AND meshwork.may_take(s, me) ORDER BY s.tenant, s.due_ms, s.seq LIMIT 1;
    END IF;
END $$;


--
-- Name: first_waiting(meshwork.gate, integer, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.first_waiting(g meshwork.gate, lane integer, most integer) RETURNS TABLE(priority smallint, due_ms bigint, seq bigint)
    LANGUAGE sql STABLE
    AS $$
    WITH RECURSIVE levels(priority, tenant) AS (
        SELECT 32768, '' COLLATE "C" WHERE g.scope > 0
        UNION ALL SELECT s.priority, s.tenant FROM levels l CROSS JOIN LATERAL (
            SELECT s.priority, s.tenant FROM meshwork.job_states s
            WHERE s.state = 1 AND s.handler + 0 = lane AND s.priority < l.priority ORDER BY s.priority DESC, s.tenant LIMIT 1
        ) s
    )
    SELECT s.* FROM levels l CROSS JOIN LATERAL (
        SELECT s.priority, s.due_ms, s.seq FROM meshwork.job_states s
        WHERE s.state = 1 AND s.handler + 0 = lane AND s.priority = l.priority
            AND s.tenant = CASE g.scope WHEN 1 THEN g.name ELSE l.tenant END
        ORDER BY s.due_ms, s.seq LIMIT most
    ) s
    UNION ALL (
        SELECT s.priority, s.due_ms, s.seq FROM meshwork.job_states s
        WHERE g.scope = 0 AND s.limit_key = g.name AND s.handler + 0 = lane AND s.due_by + 0 = 9
            AND s.state + 0 IN (0, 1, 5)
        ORDER BY s.priority DESC, s.due_ms, s.seq LIMIT most
    )
    LIMIT most
$$;


--
-- Name: floor(jsonb, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.floor(memory jsonb, name text) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT CASE WHEN (memory ->> 'until_ms')::bigint > meshwork.server_ms() THEN (memory ->> name)::bigint END
$$;


--
-- Name: floor_at(meshwork.caller, meshwork.search, bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.floor_at(me meshwork.caller, search meshwork.search, due_ms bigint, seq bigint) RETURNS bigint[]
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT least(ARRAY[due_ms, seq, search.period], ARRAY[me.steady_ms - 250, 0, search.period])
$$;


--
-- Name: followers(meshwork.caller, text, text, integer, bigint[], uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.followers(me meshwork.caller, of_tenant text, of_key text, most integer, timer bigint[], earlier uuid[], OUT jobs bytea[], OUT are_all boolean) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    next record;
    bytes bigint := 0;
BEGIN
    jobs := '{}';
    are_all := true;
    FOR next IN
        SELECT s.limit_key, s.queue, s.handler, j.* FROM meshwork.job_states s CROSS JOIN LATERAL (
            SELECT meshwork.whole(s, j, me.steady_ms), octet_length(j.arguments) AS bytes, s.handler <> 0 AND s.due_by < 4
                AND s.due_ms <= CASE s.due_by & 1 WHEN 0 THEN me.unix_ms ELSE me.steady_ms END
                AND (timer IS NULL OR ARRAY[meshwork.steady_due(s.due_by, s.due_ms, me.unix_ms, me.steady_ms), s.seq] < timer
                    OR array_position(earlier, s.id) IS NOT NULL) AS is_due
            FROM meshwork.jobs j WHERE j.id = s.id OFFSET 0
        ) j
        WHERE s.tenant = of_tenant AND s.serial_key = of_key AND s.state IN (0, 1, 2, 5) AND s.due_by & 2 = 2
            AND NOT EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = of_tenant AND h.serial_key = of_key)
        ORDER BY s.due_by & 2, s.seq LIMIT most::bigint + 1
    LOOP
        are_all := false;
        bytes := bytes + next.bytes;
        EXIT WHEN NOT next.is_due OR bytes > 4194304 OR cardinality(jobs) = most;
        IF me.limit_scopes > 0 THEN
            EXIT WHEN EXISTS (
                SELECT FROM meshwork.names_of(me.limit_scopes, next.limit_key, of_tenant, next.queue, next.handler) v, meshwork.gate_of(v.scope, v.name)
            );
        END IF;
        jobs := array_append(jobs, next.whole);
        are_all := true;
    END LOOP;
END $$;


--
-- Name: forget_mail(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.forget_mail() RETURNS trigger
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
DECLARE
    entry meshwork.mail;
    entries tid[];
BEGIN
    IF OLD.undoes THEN
        DELETE FROM meshwork.dead_undos d WHERE d.job = OLD.id;
    END IF;
    IF OLD.has_output THEN
        DELETE FROM meshwork.output o WHERE o.job = OLD.id;
    END IF;
    -- The lock keeps the parent from being deleted or continued without seeing the children that it adopts.
    SELECT * INTO entry FROM meshwork.mail m WHERE m.child = OLD.id ORDER BY m.seq DESC LIMIT 1 FOR UPDATE;
    IF FOUND AND entry.ready_ms IS NULL AND OLD.state IN (4, 6, 7) THEN
        INSERT INTO meshwork.unsettled (job, source) SELECT * FROM meshwork.report_end(OLD);
    END IF;
    -- The id can be used again. An ancestor needs it only to wait for the job's compensations.
    IF entry.job IS NOT NULL AND NOT EXISTS (SELECT FROM meshwork.undo_waits w WHERE w.flow = OLD.id) THEN
        IF entry.source LIKE 'adopted%' THEN
            DELETE FROM meshwork.mail m WHERE m.child = OLD.id;
        ELSE
            UPDATE meshwork.mail m SET child = NULL, is_attached = false WHERE m.child = OLD.id;
        END IF;
    END IF;
    -- A round may have waited for the deletion of a child, which can add entries.
    WHILE EXISTS (SELECT FROM meshwork.mail m WHERE m.job = OLD.id AND m.is_attached) LOOP
        entries := ARRAY(SELECT m.ctid FROM meshwork.mail m WHERE m.job = OLD.id AND m.is_attached FOR UPDATE);
        -- A child that the same statement has deleted keeps its mailbox until its own trigger runs.
        UPDATE meshwork.mail m SET job = entry.job, source = regexp_replace(entry.source, '^children', 'adopted'), payload = NULL, ready_ms = 0
        WHERE entry.is_attached AND entry.job <> OLD.id AND m.ctid = ANY (entries) AND EXISTS (
            SELECT FROM meshwork.job_states s WHERE s.id = m.child UNION ALL SELECT FROM meshwork.undo_waits w WHERE w.flow = m.child
            UNION ALL SELECT FROM meshwork.mail o WHERE o.job = m.child
        );
        DELETE FROM meshwork.mail m WHERE m.ctid = ANY (entries);
    END LOOP;
    DELETE FROM meshwork.mail m WHERE m.job = OLD.id;
    RETURN NULL;
END $$;


--
-- Name: forget_steps(uuid, text[], text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.forget_steps(flow uuid, names text[], heir text) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    heir_seq bigint := (SELECT w.seq FROM meshwork.steps w WHERE w.job = flow AND w.name = heir);
    of_name text;
    payloads jsonb;
BEGIN
    FOREACH of_name IN ARRAY names LOOP
        -- A source has signals without a reader only if its oldest is one.
        PERFORM meshwork.note_readers(flow) FROM meshwork.steps w WHERE w.job = flow AND w.name = of_name AND (
            SELECT m.is_read AND m.read_by IS NULL FROM meshwork.mail m WHERE m.job = flow AND m.source = split_part(w.result, '"', 4) ORDER BY m.seq LIMIT 1
        );
    END LOOP;
    WITH gone AS (DELETE FROM meshwork.steps w WHERE w.job = flow AND w.name = ANY (names) AND w.name <> heir RETURNING w.seq, w.result)
    SELECT jsonb_object_agg(g.seq, meshwork.received_payload(g.result)) INTO payloads FROM gone g;
    UPDATE meshwork.mail m SET read_by = heir_seq, payload = coalesce(m.payload, payloads ->> m.read_by::text)
    WHERE m.job = flow AND payloads ? m.read_by::text;
END $$;


--
-- Name: forget_timer(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.forget_timer() RETURNS trigger
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    DELETE FROM meshwork.timers t WHERE t.tenant = OLD.tenant AND t.key = OLD.key COLLATE "C" AND t.job = OLD.id;
    RETURN NULL;
END $$;


--
-- Name: free_unique_keys(meshwork.caller, json); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.free_unique_keys(me meshwork.caller, new_jobs json, OUT stale bigint[], OUT followed uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    holders uuid[];
BEGIN
    SELECT array_agg(h.id) FILTER (WHERE h.is_expired),
        array_agg(u.nth) FILTER (WHERE u.is_stale AND (h.id IS NULL OR h.is_expired)),
        array_agg(u.id) FILTER (WHERE u.is_stale)
    INTO holders, stale, followed FROM (
        SELECT u.id, u.handler, u.tenant, u.unique_key, u.ordinality AS nth, lead(u.id) OVER of_key IS NOT NULL
            AND bool_and((u.expires_at_ms <= me.unix_ms OR u.expires_after_ms = 0) IS TRUE) OVER of_key AS is_stale
        FROM ROWS FROM (json_to_recordset(new_jobs) AS (
            id uuid, handler text, tenant text, unique_key text, expires_at_ms bigint, expires_after_ms bigint, needs_lease boolean
        )) WITH ORDINALITY u
        WHERE u.unique_key IS NOT NULL AND (me.is_live OR u.needs_lease IS NULL)
            AND NOT EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = u.id OFFSET 0)
        WINDOW of_key AS (PARTITION BY u.handler, u.tenant, u.unique_key ORDER BY u.ordinality)
    ) u LEFT JOIN LATERAL (
        SELECT s.id, meshwork.is_expired(s, me.unix_ms, me.steady_ms) FROM meshwork.job_states s
        WHERE s.unique_of = u.handler AND s.tenant = u.tenant AND s.unique_key = u.unique_key
            AND s.state IN (0, 1, 2, 5) OFFSET 0
    ) h ON true;
    IF holders IS NOT NULL THEN
        followed := followed || meshwork.expire_jobs(holders, me.unix_ms, me.steady_ms);
    END IF;
END $$;


--
-- Name: fresh(meshwork.caller, meshwork.range, smallint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.fresh(me meshwork.caller, r meshwork.range, level smallint, fresh_ms bigint) RETURNS text[]
    LANGUAGE plpgsql
    SET enable_sort TO 'off'
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.affinity) || ' ' || level FROM meshwork.job_states s
        WHERE s.state = 1 AND s.handler + 0 = r.lane AND s.priority = level AND s.tenant = r.tenant
            AND s.due_ms > fresh_ms AND s.stamp IS NULL AND s.affinity NOT IN (1, me.node) AND NOT s.has_key
        ORDER BY s.due_ms, s.seq LIMIT 64
    );
END $$;


--
-- Name: gate_of(integer, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.gate_of(of_scope integer, name text) RETURNS SETOF meshwork.gate
    LANGUAGE sql STABLE
    AS $$
    SELECT of_scope::text || ' ' || name, of_scope, name, l.concurrency, (l.per_ms * 1000 + l.rate - 1) / l.rate,
        coalesce(l.burst, l.rate)
    FROM meshwork.rule(of_scope, name) l WHERE l.concurrency IS NOT NULL OR l.rate IS NOT NULL
$$;


--
-- Name: gates_due_in(meshwork.caller, integer[], jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.gates_due_in(me meshwork.caller, lanes integer[], memory jsonb) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN least((memory ->> 'gate_ms')::bigint, (
        SELECT min(least((
            SELECT w.wake_ms FROM meshwork.limit_wakes w WHERE w.lane::bigint = l.lane AND w.wake_ms IS NOT NULL
            ORDER BY w.wake_ms LIMIT 1
        ), (
            SELECT 0 FROM meshwork.limit_wakes w WHERE w.lane = l.lane AND w.rules < me.limits_version LIMIT 1
        ), (
            SELECT 0 FROM meshwork.limit_wakes w
            WHERE w.lane = l.lane AND w.rules = me.limits_version AND w.check_ms = 0 AND w.full_at IS NOT NULL AND NOT EXISTS (
                SELECT FROM meshwork.job_states s WHERE s.limit_key = w.key AND s.state + 0 = 2 OFFSET w.full_at - 1
            ) LIMIT 1
        ))) FROM unnest(lanes) l(lane)
    )) - me.steady_ms;
END $$;


--
-- Name: give_turn(uuid); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.give_turn(compensation uuid) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    c record := meshwork.clock();
    is_deferred boolean;
BEGIN
    INSERT INTO meshwork.undoers (job, tenant, serial_key)
    SELECT s.id, s.tenant, s.serial_key FROM meshwork.job_states s WHERE s.id = compensation AND s.state + 0 IN (0, 1, 2, 5)
    FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    UPDATE meshwork.job_states s SET waits_for = 0,
        due_by = CASE WHEN s.due_ms > c.unix_ms THEN s.due_by - 4 ELSE (s.due_by - 4) | 1 END,
        due_ms = CASE WHEN s.due_ms > CASE s.due_by & 1 WHEN 0 THEN c.unix_ms ELSE c.steady_ms END THEN s.due_ms ELSE c.steady_ms END
    WHERE s.id = compensation AND s.due_by & 4 = 4 RETURNING s.deferred_key IS NOT NULL INTO is_deferred;
    IF FOUND THEN
        UPDATE meshwork.prerequisites p SET is_noted = true, has_ended = true WHERE p.job = compensation AND NOT p.has_ended;
        PERFORM meshwork.nudge(ARRAY[compensation], c.steady_ms);
    END IF;
    IF is_deferred THEN
        PERFORM set_config('meshwork.joining', concat_ws(',', nullif(current_setting('meshwork.joining', true), ''), compensation), true);
    END IF;
    RETURN true;
END $$;


--
-- Name: goes_on(meshwork.job_states, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.goes_on(s meshwork.job_states, token bigint) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT s.token = token AND s.state + 0 = 2 AND s.started IS NOT NULL AND NOT s.cancelled
$$;


--
-- Name: guess_fronts(jsonb, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.guess_fronts(related jsonb, count integer, OUT heads meshwork.head[], OUT flags boolean[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    fronts integer[];
    front integer;
BEGIN
    SELECT array_agg(h::meshwork.head), array_agg(h.position) FILTER (WHERE NOT EXISTS (
        SELECT FROM meshwork.job_states s WHERE s.tenant = h.tenant AND s.serial_key = h.key AND s.state IN (0, 1, 2, 5) OFFSET 0
    )) INTO heads, fronts FROM (
        SELECT min(u.position) AS position, min(u.ordinality)::integer, u.tenant, u.serial_key AS key
        FROM ROWS FROM (jsonb_to_recordset(related) AS (position integer, tenant text, serial_key text)) WITH ORDINALITY u GROUP BY 3, 4
    ) h;
    flags := array_fill(false, ARRAY[count]);
    FOREACH front IN ARRAY coalesce(fronts, '{}') LOOP
        flags[front] := true;
    END LOOP;
END $$;


--
-- Name: guess_gates(meshwork.caller, json, boolean, meshwork.insertion); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.guess_gates(me meshwork.caller, new_jobs json, is_plain boolean, INOUT it meshwork.insertion) RETURNS meshwork.insertion
    LANGUAGE plpgsql
    AS $$
BEGIN
    SELECT array_agg(g.label) FILTER (WHERE d.is_wanted), jsonb_object_agg(g.label, true) FILTER (WHERE d.is_wanted AND NOT o.is_open),
        array_agg(g) FILTER (WHERE o.is_open), array_agg(d.jobs + c.size - c.size / 2) FILTER (WHERE o.is_open), bool_or(d.jobs > c.size)
    INTO it.gates, it.closed, it.passed, it.needs, it.is_flood FROM (
        SELECT v.scope, v.name, sum(u.jobs) AS jobs, bool_or(u.is_wanted) AS is_wanted FROM (
            SELECT u.limit_key, u.tenant, u.queue, u.handler, sum(coalesce(u.jobs, 1))::integer AS jobs, bool_or(u.claim) AS is_wanted
            FROM json_to_recordset(new_jobs) u(jobs integer, claim boolean, limit_key text, tenant text, queue text, handler text)
            GROUP BY 1, 2, 3, 4
        ) u, LATERAL (
            SELECT * FROM meshwork.names_of(me.limit_scopes & ~8, u.limit_key, u.tenant, u.queue, NULL)
            UNION ALL SELECT 3, u.handler WHERE me.limit_scopes & 8 > 0
        ) v GROUP BY 1, 2
    ) d, meshwork.gate_of(d.scope, d.name) g, LATERAL (SELECT least(g.concurrency, g.burst) AS size) c, LATERAL (
        SELECT d.is_wanted AND is_plain AND d.jobs <= c.size / 2 AND NOT (
            -- A serial job is not parked with the others of its limit key, but must not overtake them either.
            it.heads IS NOT NULL AND d.scope = 0 AND EXISTS (SELECT FROM meshwork.limit_wakes w WHERE w.key = d.name OFFSET 0)
        ) AS is_open OFFSET 0
    ) o;
END $$;


--
-- Name: has_compensations(uuid, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.has_compensations(flow uuid, only_registered boolean) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM meshwork.mail m WHERE m.job = flow AND m.source LIKE 'undo %' AND (m.ready_ms IS NULL OR NOT only_registered));
END $$;


--
-- Name: has_control(text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.has_control(it text) RETURNS boolean
    LANGUAGE plpgsql STABLE STRICT
    AS $$
BEGIN
    RETURN meshwork.utf8_escapes(it) ~ '[\x01-\x1f\x7f]|\\302\\2[0-3]';
END $$;


--
-- Name: has_family(meshwork.job_states); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.has_family(s meshwork.job_states) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT s.awaited AND (s.has_steps OR s.undone OR s.undoes) IS TRUE
$$;


--
-- Name: has_fixed_snapshot(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.has_fixed_snapshot() RETURNS boolean
    LANGUAGE sql STABLE
    AS $$
    SELECT current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
$$;


--
-- Name: has_pending(uuid, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.has_pending(of_job uuid, of_source text) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    PERFORM FROM meshwork.mail m WHERE meshwork.is_pending(m) AND m.job::text || m.source = of_job::text || of_source ORDER BY m.seq DESC LIMIT 1;
    RETURN FOUND;
END $$;


--
-- Name: has_wakes(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.has_wakes() RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM meshwork.limit_wakes w WHERE w.seq > 0);
END $$;


--
-- Name: held_gates(meshwork.caller, int8range); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.held_gates(me meshwork.caller, stamps int8range) RETURNS meshwork.gate[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT DISTINCT g FROM meshwork.job_states s, meshwork.names_of(me.limit_scopes, s.limit_key, s.tenant, s.queue, s.handler) v,
            meshwork.gate_of(v.scope, v.name) g
        WHERE s.state = 2 AND s.owner = me.node AND s.stamp <@ stamps
    );
END $$;


--
-- Name: identify(bigint, text, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.identify(known_epoch bigint, name text, of_generation bigint) RETURNS meshwork.caller
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: identify_host(bigint, text, bigint, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.identify_host(epoch bigint, name text, generation bigint, is_repeat boolean) RETURNS meshwork.caller
    LANGUAGE plpgsql
    AS $$
DECLARE
    me meshwork.caller;
BEGIN
    IF is_repeat THEN
        -- The node's exchanges wait behind this request for the lock.
        PERFORM set_config('lock_timeout', '200', true), meshwork.lock_lease(name, true), meshwork.await_durability();
    END IF;
    me := CASE WHEN meshwork.lock_lease(name, false) THEN meshwork.identify(epoch, name, generation) END;
    RETURN CASE WHEN set_config('lock_timeout', '10', true) IS NOT NULL THEN me END;
END $$;


--
-- Name: identify_owner(meshwork.caller, bigint, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.identify_owner(me meshwork.caller, epoch bigint, owner jsonb) RETURNS meshwork.caller
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF meshwork.try_lock_lease(owner ->> 'node') THEN
        RETURN meshwork.identify(epoch, owner ->> 'node', (owner -> 'generation')::bigint);
    END IF;
    RETURN me;
END $$;


--
-- Name: in_turns(jsonb, meshwork.candidate[], integer, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.in_turns(request jsonb, chosen meshwork.candidate[], rounds integer, room integer) RETURNS meshwork.candidate[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT ROW(c.id, c.place, c.due_ms, c.seq, c.is_own, c.tenant, c.is_reserved)::meshwork.candidate FROM (
            SELECT *, (row_number() OVER (PARTITION BY tenant ORDER BY is_own DESC, due_ms, seq) - 1)
                / meshwork.weight(request, tenant) AS round
            FROM unnest(chosen)
        ) c WHERE c.round < rounds ORDER BY c.round, c.tenant, c.is_own DESC, c.due_ms, c.seq LIMIT room
    );
END $$;


--
-- Name: index_reads(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.index_reads() RETURNS bigint[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    index oid;
    entries bigint := 0;
    pages bigint := 0;
BEGIN
    -- Unlike an array literal, these constants follow a `REINDEX CONCURRENTLY`.
    FOREACH index IN ARRAY ARRAY[
        'meshwork.due'::regclass, 'meshwork.due_of'::regclass, 'meshwork.later'::regclass,
        'meshwork.expiring'::regclass, 'meshwork.unsettled_pkey'::regclass
    ] LOOP
        entries := entries + pg_stat_get_xact_tuples_returned(index);
        pages := pages + pg_stat_get_xact_blocks_fetched(index);
    END LOOP;
    RETURN ARRAY[entries, pages];
END $$;


--
-- Name: index_timers(uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.index_timers(jobs uuid[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    INSERT INTO meshwork.timers (tenant, key, job, due_by, due_ms)
    SELECT j.tenant, j.key, j.id, s.due_by & 1, s.due_ms FROM meshwork.jobs j
    CROSS JOIN LATERAL (SELECT s.due_by, s.due_ms FROM meshwork.job_states s WHERE s.id = j.id OFFSET 0) s
    WHERE j.id = ANY (jobs) AND j.origin = '(timer)' AND j.key IS NOT NULL ON CONFLICT DO NOTHING;
END $$;


--
-- Name: insert_calls(meshwork.caller, text[], integer[], uuid[], text[], bigint[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.insert_calls(me meshwork.caller, verdicts text[], turns integer[], ids uuid[], texts text[], numbers bigint[]) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    INSERT INTO meshwork.job_states (
        id, has_key, is_message, stamp, queue, affinity, owner, priority, tenant, serial_key, state, due_by, due_ms, token, attempts,
        started_ms, ran_ms, finished_ms, result, handler
    )
    SELECT u.id, u.key IS NOT NULL, u.pinned AND u.key = u.serial_key, 0, u.queue, me.node, me.node, u.priority, u.tenant, u.serial_key,
        4, 1, me.steady_ms, me.token_floor, 1, me.unix_ms - u.ran_ms, u.ran_ms, me.unix_ms, u.result,
        coalesce(
            (SELECT h.seq FROM meshwork.handlers h WHERE h.name = u.handler AND h.queue = coalesce(u.queue, 'default')),
            meshwork.lane(u.handler, coalesce(u.queue, 'default'))
        )
    FROM meshwork.calls_of(turns, ids, texts, numbers) u WHERE verdicts[u.turn] = 'done';
    INSERT INTO meshwork.jobs (
        id, handler, arguments, key, tenant, priority, run_at_ms, delay_ms, max_attempts, pinned, origin, enqueued_ms,
        backoff_ms, backoff_max_ms, timeout_ms, trace, queue, metadata
    )
    SELECT u.id, u.handler, u.arguments, u.key, u.tenant, u.priority, u.run_at_ms, u.delay_ms, u.max_attempts, u.pinned, u.origin,
        u.enqueued_ms, u.backoff_ms, u.backoff_max_ms, u.timeout_ms, u.trace, u.queue, u.metadata
    FROM meshwork.calls_of(turns, ids, texts, numbers) u WHERE verdicts[u.turn] = 'done';
    RETURN FOUND;
END $$;


--
-- Name: insert_claimed(meshwork.caller, bigint, json, text, boolean, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.insert_claimed(me meshwork.caller, new_stamp bigint, job json, its_arguments text, starts boolean, is_child boolean) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    j meshwork.jobs := json_populate_record(NULL::meshwork.jobs, job);
BEGIN
    INSERT INTO meshwork.job_states (
        id, has_key, stamp, handler, queue, affinity, priority, tenant, state, due_by, due_ms, token, owner, started, attempts, awaited, started_ms
    )
    SELECT j.id, j.key IS NOT NULL, new_stamp, coalesce(
            (SELECT h.seq FROM meshwork.handlers h WHERE h.name = j.handler AND h.queue = coalesce(j.queue, 'default')),
            meshwork.lane(j.handler, coalesce(j.queue, 'default'))
        ), j.queue, me.node, j.priority, j.tenant, 2, 1, me.steady_ms, me.token_floor, me.node,
        CASE WHEN starts THEN new_stamp END, starts::integer, is_child, me.unix_ms
    WHERE me.is_live AND me.limit_scopes & 14 = 0 AND coalesce(j.queue, 'default') <> ALL (me.paused)
    ON CONFLICT (id) DO NOTHING;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    INSERT INTO meshwork.jobs (
        id, handler, arguments, key, tenant, priority, max_attempts, pinned, origin, enqueued_ms, backoff_ms, backoff_max_ms,
        timeout_ms, trace, queue, metadata
    ) VALUES (
        j.id, j.handler, its_arguments, j.key, j.tenant, j.priority, j.max_attempts, j.pinned IS NOT NULL, j.origin, j.enqueued_ms,
        j.backoff_ms, j.backoff_max_ms, j.timeout_ms, j.trace, j.queue, j.metadata
    );
    RETURN me.token_floor;
END $$;


--
-- Name: insert_jobs(meshwork.caller, bigint, json, text[], meshwork.insertion); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.insert_jobs(me meshwork.caller, first_stamp bigint, new_jobs json, all_arguments text[], INOUT it meshwork.insertion) RETURNS meshwork.insertion
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH u AS MATERIALIZED (
        SELECT * FROM ROWS FROM (json_to_recordset(new_jobs) AS (
            id uuid, handler text, key text, tenant text, priority smallint, run_at_ms bigint, delay_ms bigint,
            max_attempts bigint, pinned boolean, origin text, enqueued_ms bigint, backoff_ms bigint,
            backoff_max_ms bigint, timeout_ms bigint, at_most_once boolean, expires_at_ms bigint,
            expires_after_ms bigint, trace text, queue text, unique_key text, serial_key text, waits_for integer,
            debounce_key text, debounce_max_ms bigint, inherits smallint, metadata text,
            awaited boolean, affinity text, needs_lease boolean, claim boolean, start boolean, limit_key text
        ), unnest(all_arguments)) WITH ORDINALITY u
        WHERE me.is_live OR u.needs_lease IS NULL
    ),
    states AS (
        INSERT INTO meshwork.job_states AS s (
            id, has_key, is_message, stamp, inherits, handler, queue, affinity, priority, tenant, state, due_by, due_ms, token, owner, started,
            attempts, expires_by, expires_ms, unique_of, unique_key, serial_key, waits_for, awaited, limit_key, cause, finished_ms, started_ms
        )
        SELECT u.id, u.key IS NOT NULL, u.pinned AND u.key = u.serial_key, first_stamp + u.ordinality, u.inherits,
            coalesce(
                CASE WHEN u.inherits IS NOT NULL THEN meshwork.lane(u.handler, ' ') END,
                (SELECT h.seq FROM meshwork.handlers h WHERE h.name = u.handler AND h.queue = coalesce(u.queue, 'default')),
                meshwork.lane(u.handler, coalesce(u.queue, 'default'))
            ),
            u.queue, CASE WHEN u.affinity IS NULL THEN me.node ELSE coalesce(
                (SELECT n.seq FROM meshwork.nodes n WHERE n.id = u.affinity), meshwork.node(u.affinity)
            ) END,
            u.priority, u.tenant,
            CASE WHEN due.is_stale THEN 7 WHEN due.is_later THEN 0 WHEN mine.is_claimed THEN 2 ELSE 1 END,
            CASE WHEN u.run_at_ms > me.unix_ms THEN 0 WHEN it.are_parked[u.ordinality] THEN 9 ELSE 1 END
                + CASE WHEN is_behind THEN 2 ELSE 0 END + CASE WHEN u.waits_for > 0 THEN 4 ELSE 0 END,
            CASE WHEN u.run_at_ms > me.unix_ms THEN u.run_at_ms ELSE meshwork.after(me.steady_ms, coalesce(u.delay_ms, 0)) END,
            CASE WHEN mine.is_claimed THEN me.token_floor ELSE 0 END,
            CASE WHEN mine.is_claimed THEN me.node END,
            CASE WHEN mine.is_claimed AND u.start THEN first_stamp + u.ordinality END,
            CASE WHEN mine.is_claimed AND u.start THEN 1 ELSE 0 END,
            CASE WHEN u.expires_at_ms IS NOT NULL THEN 0 WHEN u.expires_after_ms IS NOT NULL THEN 1 END,
            coalesce(u.expires_at_ms, meshwork.after(me.steady_ms, u.expires_after_ms)),
            CASE WHEN u.unique_key IS NOT NULL THEN u.handler END, u.unique_key, u.serial_key, u.waits_for,
            u.awaited IS NOT NULL, u.limit_key, CASE WHEN due.is_stale THEN 2 ELSE 0 END, CASE WHEN due.is_stale THEN me.unix_ms END,
            CASE WHEN mine.is_claimed THEN me.unix_ms END
        FROM u,
            LATERAL (SELECT u.serial_key IS NOT NULL AND it.are_in_front[u.ordinality] IS NOT TRUE AS is_behind) serial,
            LATERAL (
                SELECT (u.run_at_ms > me.unix_ms OR u.delay_ms > 0 OR is_behind OR u.waits_for > 0 OR it.are_parked[u.ordinality]) IS TRUE
                    AS is_later, (u.ordinality = ANY (it.stale)) IS TRUE AS is_stale
            ) due,
            LATERAL (
                SELECT u.claim AND me.is_live AND NOT due.is_later AND NOT due.is_stale AND coalesce(u.queue, 'default') <> ALL (me.paused)
                    AND (it.closed IS NULL OR NOT it.closed ?| meshwork.labels_of(u.limit_key, u.tenant, u.queue, u.handler))
                    AS is_claimed OFFSET 0
            ) mine
        ON CONFLICT DO NOTHING
        RETURNING s.stamp - first_stamp AS nth, s.token,
            (CASE WHEN s.started IS NOT NULL THEN 3 WHEN s.state = 2 THEN 2 ELSE 1 END)::smallint AS outcome
    ),
    inserted AS MATERIALIZED (
        SELECT coalesce(array_agg(nth), '{}') AS nths, array_agg(outcome) AS outcomes, array_agg(token) AS tokens
        FROM states
    ),
    bodies AS (
        INSERT INTO meshwork.jobs (
            id, handler, arguments, key, tenant, priority, run_at_ms, delay_ms, max_attempts, pinned, origin,
            enqueued_ms, backoff_ms, backoff_max_ms, timeout_ms, at_most_once, expires_at_ms, expires_after_ms,
            debounce_key, debounce_max_ms, trace, queue, metadata
        )
        SELECT u.id, u.handler, u.unnest, u.key, u.tenant, u.priority, u.run_at_ms, u.delay_ms, u.max_attempts,
            u.pinned IS NOT NULL, u.origin, u.enqueued_ms, u.backoff_ms, u.backoff_max_ms, u.timeout_ms,
            u.at_most_once IS NOT NULL, u.expires_at_ms, u.expires_after_ms, u.debounce_key, u.debounce_max_ms,
            u.trace, u.queue, u.metadata
        FROM u
        WHERE (SELECT cardinality(nths) FROM inserted) = cardinality(all_arguments) OR u.ordinality IN (SELECT nth FROM states)
    )
    SELECT i.nths, i.outcomes, i.tokens INTO it.made, it.outcomes, it.tokens FROM inserted i;
    IF strpos(new_jobs::text, '"(timer)"') > 0 THEN
        PERFORM meshwork.index_timers(ARRAY(SELECT u.id FROM json_to_recordset(new_jobs) u(id uuid, origin text) WHERE u.origin = '(timer)'));
    END IF;
END $$;


--
-- Name: insert_sent(meshwork.caller, text[], integer[], text[], text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.insert_sent(me meshwork.caller, verdicts text[], turns integer[], jobs text[], arguments text[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    new_jobs json;
    it meshwork.insertion;
BEGIN
    SELECT '[' || string_agg(u.job, ',') || ']', array_agg(u.argument) INTO new_jobs, arguments
    FROM unnest(turns, jobs, arguments) u(turn, job, argument) WHERE verdicts[u.turn] = 'done';
    IF new_jobs IS NULL THEN
        RETURN NULL;
    ELSIF strpos(new_jobs::text, '"inherits":') > 0 THEN
        new_jobs := meshwork.with_defaults(new_jobs::jsonb);
    END IF;
    it := meshwork.insert_jobs(me, 0, new_jobs, arguments, CASE
        WHEN me.limit_scopes > 0 THEN meshwork.plan_insert(me, new_jobs, cardinality(arguments), NULL, NULL)
    END);
    RETURN (
        SELECT array_agg(u.id) FROM ROWS FROM (json_to_recordset(new_jobs) AS (id uuid, serial_key text)) WITH ORDINALITY u
        WHERE u.serial_key IS NOT NULL AND (u.ordinality IN (SELECT unnest(it.made))) IS TRUE
    );
END $$;


--
-- Name: is_being_expired(meshwork.job_states); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.is_being_expired(job meshwork.job_states) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF (SELECT meshwork.is_expired(job, c.unix_ms, c.steady_ms) FROM meshwork.clock() c) THEN
        PERFORM FROM meshwork.job_states s WHERE s.id = job.id FOR NO KEY UPDATE SKIP LOCKED;
        RETURN NOT FOUND;
    END IF;
    RETURN false;
END $$;


--
-- Name: is_compensated(uuid); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.is_compensated(it uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
BEGIN
    RETURN EXISTS (
        WITH RECURSIVE line (id) AS (
            SELECT it UNION SELECT p.job FROM line l
            CROSS JOIN LATERAL (SELECT m.job FROM meshwork.mail m WHERE m.child = l.id AND m.is_attached OFFSET 0) p
        )
        SELECT FROM line l WHERE (
            SELECT s.id = it AND s.undone OR (s.id = it OR meshwork.must_unwind(s)) AND meshwork.has_compensations(s.id, false)
            FROM meshwork.job_states s WHERE s.id = l.id
        )
    );
END $$;


--
-- Name: is_expired(meshwork.job_states, bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.is_expired(s meshwork.job_states, unix_ms bigint, steady_ms bigint) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT s.state + 0 IN (0, 1, 2) AND s.started IS NULL
        AND s.expires_ms <= CASE s.expires_by WHEN 0 THEN unix_ms ELSE steady_ms END
$$;


--
-- Name: store; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.store (
    version integer NOT NULL,
    id bigint NOT NULL,
    mesh text,
    oldest integer DEFAULT 2 NOT NULL,
    server bigint DEFAULT 0 NOT NULL,
    epoch bigint DEFAULT 0 NOT NULL,
    rewound bigint DEFAULT 0 NOT NULL,
    token_floor bigint DEFAULT 1 NOT NULL,
    deleted_ms bigint DEFAULT 0 NOT NULL,
    limit_scopes integer DEFAULT 0 NOT NULL,
    limits_version bigint DEFAULT 0 NOT NULL
);


--
-- Name: is_in_epoch(meshwork.store, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.is_in_epoch(s meshwork.store, known_epoch bigint) RETURNS boolean
    LANGUAGE sql STABLE
    AS $$
    SELECT s.epoch = known_epoch AND s.server = meshwork.server() AND current_setting('transaction_isolation') = 'read committed'
$$;


--
-- Name: is_loading(text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.is_loading(of_table text) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET standard_conforming_strings TO 'on'
    AS $$
BEGIN
    RETURN (left(current_query(), 500) ~* ('^(\s|--[^\n]*\n)*(COPY|INSERT\s+INTO)\s+"?meshwork"?\."?' || of_table || '\M')) IS TRUE;
END $$;


--
-- Name: mail; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.mail (
    job uuid NOT NULL,
    seq bigint NOT NULL,
    at_ms bigint NOT NULL,
    ready_ms bigint,
    child uuid,
    is_attached boolean DEFAULT false NOT NULL,
    is_read boolean DEFAULT false NOT NULL,
    is_from_sql boolean DEFAULT false NOT NULL,
    source text NOT NULL COLLATE pg_catalog."C",
    id text NOT NULL COLLATE pg_catalog."C",
    payload text,
    address text COLLATE pg_catalog."C",
    read_by bigint,
    successor text
);
ALTER TABLE ONLY meshwork.mail ALTER COLUMN payload SET COMPRESSION lz4;


--
-- Name: is_passable(meshwork.mail, uuid); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.is_passable(m meshwork.mail, flow uuid) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT meshwork.is_pending(m) AND m.job::text || m.source BETWEEN flow::text || 'signal ' AND flow::text || 'signal!' AND m.successor IS NOT NULL
$$;


--
-- Name: is_pending(meshwork.mail); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.is_pending(m meshwork.mail) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN m.source LIKE 'signal %' THEN NOT m.is_read ELSE m.ready_ms IS NULL END
$$;


--
-- Name: is_restricted(meshwork.caller, text, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.is_restricted(me meshwork.caller, limit_key text, tenant text, queue text, handler text) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    queue := coalesce(queue, 'default');
    IF me.limit_scopes > 0 THEN
        PERFORM FROM (VALUES (0, limit_key), (1, tenant), (2, queue), (3, handler)) v(scope, name), meshwork.gate_of(v.scope, v.name)
        WHERE me.limit_scopes & (1 << v.scope) > 0 LIMIT 1;
    END IF;
    RETURN FOUND OR queue = ANY (me.paused);
END $$;


--
-- Name: is_signal(meshwork.mail, uuid, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.is_signal(m meshwork.mail, job uuid, source text, id text) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT m.child IS NULL AND m.job::text || m.source || ' ' || m.id = job::text || source || ' ' || id
$$;


--
-- Name: is_untidy(meshwork.caller, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.is_untidy(me meshwork.caller, memory jsonb) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    from_ms bigint := meshwork.floor(memory, 'due_ms');
    from_seq bigint := coalesce(meshwork.floor(memory, 'unsettled'), 0);
BEGIN
    RETURN EXISTS (SELECT FROM meshwork.unsettled u WHERE u.seq > from_seq) OR EXISTS (
        SELECT FROM (VALUES (0, me.unix_ms), (1, me.steady_ms)) k(expires_by, now_ms) CROSS JOIN LATERAL (
            SELECT FROM meshwork.job_states s
            WHERE s.state IN (0, 1, 2) AND s.expires_by = k.expires_by AND s.started IS NULL
                AND s.expires_ms BETWEEN coalesce(from_ms + k.now_ms - me.steady_ms, 0) AND k.now_ms LIMIT 1
        ) late
    );
END $$;


--
-- Name: debounced; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.debounced (
    job uuid NOT NULL,
    turn bigint NOT NULL,
    deadline_ms bigint,
    role smallint DEFAULT 0 NOT NULL,
    source text NOT NULL,
    key text NOT NULL COLLATE pg_catalog."C"
)
WITH (autovacuum_vacuum_scale_factor='0.05');


--
-- Name: join_burst(meshwork.debounced, meshwork.debounced); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.join_burst(arrival meshwork.debounced, leader meshwork.debounced) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH joined AS (
        UPDATE meshwork.debounced d SET turn = leader.turn
        WHERE d.key = arrival.key AND d.role + 0 = 2 AND d.turn = arrival.turn RETURNING d.job
    )
    UPDATE meshwork.job_states SET replaced_by = leader.job WHERE id = ANY (ARRAY(
        SELECT s.id FROM meshwork.job_states s
        WHERE s.id = ANY (ARRAY(SELECT job FROM joined)) AND s.state + 0 = 0 AND s.replaced_by <> leader.job
        FOR NO KEY UPDATE SKIP LOCKED
    ));
END $$;


--
-- Name: join_key(uuid); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.join_key(compensation uuid) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH joined AS (
        UPDATE meshwork.job_states s SET serial_key = s.deferred_key, deferred_key = NULL, due_by = s.due_by | 2
        WHERE s.id = compensation AND s.deferred_key IS NOT NULL RETURNING s.serial_key
    )
    UPDATE meshwork.undoers u SET serial_key = j.serial_key FROM joined j WHERE u.job = compensation;
END $$;


--
-- Name: join_keys(bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.join_keys(queue_ms bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    compensation uuid;
BEGIN
    FOREACH compensation IN ARRAY string_to_array(current_setting('meshwork.joining'), ',')::uuid[] LOOP
        PERFORM meshwork.join_key(compensation);
        PERFORM meshwork.release_followers(ARRAY[compensation], NULL, NULL, false, queue_ms, 0);
    END LOOP;
    PERFORM set_config('meshwork.joining', '', true);
END $$;


--
-- Name: json_duration(text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.json_duration(place text, field text, value text) RETURNS bigint
    LANGUAGE plpgsql IMMUTABLE STRICT
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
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
END $_$;


--
-- Name: json_fields(text, json, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.json_fields(place text, item json, mask text, OUT job jsonb, OUT arguments text) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $_$
DECLARE
    types constant jsonb := '{
        "handler": "string", "arguments": "any", "id": "string", "key": "string", "tenant": "string",
        "queue": "string", "priority": "number", "delay": "string", "at": "string", "expires_in": "string",
        "expires_at": "string", "max_attempts": "number", "timeout": "string", "backoff": "string",
        "backoff_max": "string", "at_most_once": "boolean", "pinned": "boolean", "unique": "string",
        "serial": "string", "limit": "string", "after": "array", "traceparent": "string", "tracestate": "string",
        "debounce": "string", "debounce_for": "string", "debounce_max": "string", "metadata": "object"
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
END $_$;


--
-- Name: json_id(text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.json_id(place text, field text, value text) RETURNS uuid
    LANGUAGE plpgsql IMMUTABLE STRICT
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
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
END $_$;


--
-- Name: json_insert(text, uuid, jsonb, text, uuid[], boolean[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.json_insert(place text, id uuid, job jsonb, arguments text, awaited uuid[], must_succeed boolean[]) RETURNS uuid
    LANGUAGE plpgsql
    AS $$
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
        max_attempts => CASE WHEN job -> 'at_most_once' = 'true' THEN 1
            ELSE (job ->> 'max_attempts')::bigint END,
        timeout_ms => meshwork.json_duration(place, 'timeout', job ->> 'timeout'),
        backoff_ms => meshwork.json_duration(place, 'backoff', job ->> 'backoff'),
        backoff_max_ms => meshwork.json_duration(place, 'backoff_max', job ->> 'backoff_max'),
        at_most_once => coalesce(job -> 'at_most_once' = 'true', false),
        pinned => coalesce(job -> 'pinned' = 'true', false),
        unique_key => job ->> 'unique', serial_key => job ->> 'serial', limit_key => job ->> 'limit',
        debounce_key => job ->> 'debounce',
        debounce_for => meshwork.json_interval(meshwork.json_duration(place, 'debounce_for', job ->> 'debounce_for')),
        debounce_max => meshwork.json_interval(meshwork.json_duration(place, 'debounce_max', job ->> 'debounce_max')),
        after_end => awaited, must_succeed => must_succeed,
        traceparent => job ->> 'traceparent', tracestate => job ->> 'tracestate', metadata => job -> 'metadata'
    );
END $$;


--
-- Name: json_interval(bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.json_interval(ms bigint) RETURNS interval
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT pg_catalog.make_interval(hours => (ms / 3600000)::integer, secs => ms % 3600000 / 1000.0)
$$;


--
-- Name: json_prerequisites(text, jsonb, uuid[], uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.json_prerequisites(place text, list jsonb, duplicates uuid[], holders uuid[], OUT awaited uuid[], OUT must_succeed boolean[]) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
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


--
-- Name: json_problem(jsonb, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.json_problem(job jsonb, prerequisites integer) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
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
        WHEN prerequisites > 131072 THEN
            'the jobs have more than 131072 prerequisites in total; use fewer prerequisites or smaller batches'
    END;
END $$;


--
-- Name: json_reserve(json[], text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.json_reserve(items json[], mask text) RETURNS uuid[]
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RETURN meshwork.reserve_keys(
        array_agg(meshwork.json_id(format('item %s: ', u.nth), 'id', job ->> 0)), array_agg(job ->> 1),
        array_agg(coalesce(job ->> 2, 'default')), array_agg(job ->> 3)
    ) FROM unnest(items) WITH ORDINALITY u(item, nth),
        meshwork.json_unmasked(json_build_array(u.item -> 'id', u.item -> 'handler', u.item -> 'tenant', u.item -> 'unique')::text, mask) job;
END $$;


--
-- Name: json_time(text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.json_time(place text, field text, value text) RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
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
END $_$;


--
-- Name: json_unmasked(text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.json_unmasked(value text, mask text) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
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
END $_$;


--
-- Name: judge_first(meshwork.caller, text[], text[], uuid, uuid, bigint, bigint[], boolean, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.judge_first(me meshwork.caller, handlers text[], queues text[], first uuid, held uuid, held_token bigint, timer bigint[], has_hold boolean, claims boolean) RETURNS TABLE(next text, is_followed boolean)
    LANGUAGE sql STABLE
    AS $$
    SELECT CASE
        WHEN s.state = 2 AND NOT (s.owner = me.node AND (a.is_accepted OR a.is_known)) THEN 'blocked'
        WHEN timer IS NOT NULL AND NOT has_hold AND NOT meshwork.precedes_timer(s, j, me, timer[1], timer[2]) THEN 'timer'
        WHEN s.state = 2 THEN CASE WHEN a.is_known THEN 'held' ELSE 'message' END
        WHEN NOT (claims AND a.is_accepted) OR s.handler = 0 OR s.inherits IS NOT NULL
            OR meshwork.is_restricted(me, s.limit_key, s.tenant, s.queue, j.handler) THEN 'blocked'
        WHEN s.due_by & 2 = 0 THEN 'claimable' WHEN has_hold THEN 'blocked' ELSE 'unsettled' END,
        EXISTS (
            SELECT FROM meshwork.job_states b
            WHERE b.tenant = s.tenant AND b.serial_key = s.serial_key AND b.state IN (0, 1, 2, 5) AND b.due_by & 2 = 2 OFFSET 0
        )
    FROM meshwork.job_states s, meshwork.jobs j, LATERAL (
        SELECT j.handler = ANY (handlers) AND meshwork.may_claim(s.queue, '{}', queues) AS is_accepted,
            (s.id = held AND s.token = held_token) IS TRUE AS is_known
    ) a WHERE s.id = first AND j.id = first OFFSET 0
$$;


--
-- Name: keep_until_unwound(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.keep_until_unwound() RETURNS trigger
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
BEGIN
    IF OLD.unwound_token IS DISTINCT FROM OLD.token AND EXISTS (SELECT FROM meshwork.holds h WHERE h.flow = OLD.id) OR meshwork.must_unwind(OLD) AND (
        meshwork.has_compensations(OLD.id, true)
        OR meshwork.stragglers(OLD.id, ARRAY[OLD.id], meshwork.has_compensations(OLD.id, false)) <> '{}'
            -- A flow that was unwound before schema version 4 has no note of that, and its children may have been retried since.
            AND (meshwork.has_compensations(OLD.id, false) OR (SELECT true FROM meshwork.unsettled u WHERE u.job = OLD.id LIMIT 1))
    ) THEN
        PERFORM meshwork.leave_unsettled(ARRAY[OLD.id]);
        RETURN NULL;
    END IF;
    RETURN OLD;
END $$;


--
-- Name: keyed_jobs(text, text[], smallint[], text[], bigint[], integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.keyed_jobs(name text, nodes text[], levels smallint[], tenants text[], ages_ms bigint[], most integer) RETURNS TABLE(nth bigint, id uuid, handler text, key text, queue text)
    LANGUAGE sql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET enable_sort TO 'off'
    AS $$
    SELECT u.nth, o.id, j.handler, j.key, j.queue
    FROM unnest(nodes, levels, tenants, ages_ms) WITH ORDINALITY u(node, level, tenant, age_ms, nth)
    CROSS JOIN LATERAL (SELECT n.seq FROM meshwork.nodes n WHERE n.id = u.node OFFSET 0) n
    CROSS JOIN (
        SELECT h.seq AS handler, p.paused, m.queues
        FROM meshwork.nodes m CROSS JOIN (SELECT ARRAY(SELECT p.queue FROM meshwork.paused p) AS paused) p
        JOIN meshwork.handlers_of_sets x ON x.digest = m.handlers JOIN meshwork.handlers h ON h.seq = x.handler
        WHERE m.id = keyed_jobs.name AND (h.queue = '' OR meshwork.may_claim(h.queue, p.paused, m.queues)) OFFSET 0
    ) lane
    CROSS JOIN LATERAL (
        SELECT s.id, s.has_key, s.due_ms, s.seq FROM meshwork.job_states s
        WHERE s.state = 1 AND s.handler = lane.handler AND s.affinity = n.seq AND s.priority = u.level
            AND s.tenant = u.tenant AND s.due_ms >= (SELECT c.steady_ms FROM meshwork.clock() c) - u.age_ms - 1000
            AND meshwork.may_claim(s.queue, lane.paused, lane.queues)
        ORDER BY s.due_ms, s.seq LIMIT most
    ) o
    CROSS JOIN LATERAL (SELECT j.handler, j.key, j.queue FROM meshwork.jobs j WHERE o.has_key AND j.id = o.id OFFSET 0) j
    WHERE j.key IS NOT NULL
    ORDER BY u.nth, o.due_ms, o.seq
$$;


--
-- Name: labels_of(text, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.labels_of(limit_key text, tenant text, queue text, handler text) RETURNS text[]
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT ARRAY['0 ' || limit_key, '1 ' || tenant, '2 ' || coalesce(queue, 'default'), '3 ' || handler]
$$;


--
-- Name: lane(text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.lane(of_handler text, of_queue text) RETURNS integer
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: lane_labels(integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.lane_labels(lane integer) RETURNS TABLE(scope integer, name text, label text)
    LANGUAGE sql STABLE
    AS $$
    SELECT v.scope, v.name, v.scope::text || ' ' || v.name
    FROM meshwork.handlers h, LATERAL (VALUES (2, h.queue), (3, h.name)) v(scope, name) WHERE h.seq = lane AND v.name <> ''
$$;


--
-- Name: lease_holders(text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.lease_holders(name text) RETURNS SETOF integer
    LANGUAGE sql
    AS $$
    SELECT l.pid FROM pg_locks l
    WHERE l.granted AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()) GROUP BY l.pid
    HAVING bool_or(l.relation = 'meshwork.store'::regclass)
        AND bool_or(l.objsubid = 2 AND l.classid = 'meshwork.nodes'::regclass AND l.objid = hashtext(name)::oid)
$$;


--
-- Name: leave_family(uuid); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.leave_family(of_flow uuid, OUT followed uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF EXISTS (SELECT FROM meshwork.holds h WHERE h.flow = of_flow) THEN
        SELECT array_agg(d.id) INTO followed FROM unnest(meshwork.with_descendants(ARRAY[of_flow])) d(id)
        WHERE d.id <> of_flow AND meshwork.owes(d.id, (SELECT s FROM meshwork.job_states s WHERE s.id = d.id AND s.state + 0 IN (4, 6, 7)));
    END IF;
    IF followed IS NOT NULL THEN
        INSERT INTO meshwork.undo_waits (flow, job, nth) SELECT of_flow, unnest(followed), 0 ON CONFLICT DO NOTHING;
        UPDATE meshwork.job_states s SET unwound_token = s.token WHERE s.id = of_flow;
    END IF;
END $$;


--
-- Name: leave_unsettled(uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.leave_unsettled(jobs uuid[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    INSERT INTO meshwork.unsettled (job) SELECT unnest(jobs);
END $$;


--
-- Name: list_subscribers(text, boolean, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.list_subscribers(me text, subscribes boolean, kept_ms bigint) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    now_ms bigint := (meshwork.clock()).steady_ms;
BEGIN
    IF subscribes THEN
        INSERT INTO meshwork.subscribers VALUES (me, now_ms) ON CONFLICT (name) DO UPDATE SET at_ms = excluded.at_ms;
    ELSE
        DELETE FROM meshwork.subscribers WHERE name = me;
    END IF;
    DELETE FROM meshwork.subscribers WHERE name = ANY (ARRAY(
        SELECT s.name FROM meshwork.subscribers s WHERE abs(now_ms - s.at_ms) >= kept_ms FOR UPDATE SKIP LOCKED
    ));
    RETURN ARRAY(SELECT s.name FROM meshwork.subscribers s WHERE s.name <> me ORDER BY s.name);
END $$;


--
-- Name: lock_class(regclass); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.lock_class(of_table regclass) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT of_table::oid::integer # 1296388936
$$;


--
-- Name: lock_discarded(uuid, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.lock_discarded(flow uuid, first_step text) RETURNS uuid
    LANGUAGE plpgsql
    AS $$
DECLARE
    sources text[] := meshwork.sources_from(flow, first_step);
    family uuid[];
    locked uuid[];
BEGIN
    -- Until it is locked, a job can start children.
    LOOP
        family := ARRAY(SELECT unnest(meshwork.with_descendants(ARRAY(
            SELECT m.child FROM meshwork.mail m WHERE m.job = flow AND m.source = ANY (sources) AND m.is_attached
        ))) ORDER BY 1);
        EXIT WHEN family = locked;
        PERFORM FROM meshwork.job_states s WHERE s.id = ANY (family) ORDER BY s.id FOR NO KEY UPDATE;
        locked := family;
    END LOOP;
    RETURN (
        SELECT d.id FROM unnest(family) d(id)
        LEFT JOIN LATERAL (SELECT s.state, s.started, s AS whole FROM meshwork.job_states s WHERE s.id = d.id OFFSET 0) s ON true
        WHERE s.state = 2 AND s.started IS NOT NULL OR meshwork.owes(d.id, s.whole) ORDER BY d.id LIMIT 1
    );
END $$;


--
-- Name: lock_gates(meshwork.caller, meshwork.gating, meshwork.gate[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.lock_gates(me meshwork.caller, INOUT gating meshwork.gating, gates meshwork.gate[]) RETURNS meshwork.gating
    LANGUAGE plpgsql
    AS $$
DECLARE
    class CONSTANT integer := meshwork.lock_class('meshwork.limits');
    locks integer[];
    busy integer[] := '{}';
    waits_above integer := gating.highest_lock;
    now_ms bigint;
BEGIN
    SELECT array_agg(g), array_agg(DISTINCT meshwork.lock_of(g) ORDER BY meshwork.lock_of(g)) INTO gates, locks
    FROM unnest(gates) g WHERE NOT gating.locked ? g.label;
    IF gates IS NULL THEN
        RETURN;
    END IF;
    BEGIN
        PERFORM pg_advisory_xact_lock(class, lock) FROM unnest(locks) lock WHERE lock > waits_above;
    EXCEPTION WHEN lock_not_available THEN
        -- A stalled node must not fail the results and the other jobs of this exchange.
        waits_above := 1280;
    END;
    IF locks[1] <= waits_above THEN
        busy := ARRAY(
            SELECT lock FROM unnest(locks) lock WHERE CASE WHEN lock <= waits_above THEN NOT pg_try_advisory_xact_lock(class, lock) END
        );
    END IF;
    gating.is_contended := busy <> '{}' AND waits_above = gating.highest_lock;
    gating.highest_lock := greatest(gating.highest_lock, locks[cardinality(locks)]);
    -- Before the buckets are read, so that a start in between counts twice instead of not at all.
    IF locks[cardinality(locks)] >= 1024 THEN
        gating.held := meshwork.count_held(me.limit_scopes, gating.pending);
    END IF;
    now_ms := meshwork.steady_ms(meshwork.unix_ms());
    SELECT gating.rooms || jsonb_object_agg(g.label, CASE WHEN meshwork.lock_of(g) = ANY (busy) THEN 0 ELSE m.room END),
        gating.locked || jsonb_object_agg(g.label, true),
        gating.wakes || coalesce(jsonb_object_agg(g.label, m.wake_ms) FILTER (WHERE g.scope > 0), '{}'),
        least(gating.retry_ms, CASE WHEN busy <> '{}' THEN now_ms + 5 END)
    INTO gating.rooms, gating.locked, gating.wakes, gating.retry_ms
    FROM unnest(gates) g, meshwork.measure(g, gating.held, gating.pending, now_ms) m;
END $$;


--
-- Name: lock_lease(text, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.lock_lease(name text, is_exclusive boolean) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT CASE WHEN is_exclusive
        THEN pg_advisory_xact_lock('meshwork.nodes'::regclass::oid::integer, hashtext(meshwork.end_stalled(name)))
        ELSE pg_advisory_xact_lock_shared('meshwork.nodes'::regclass::oid::integer, hashtext(name))
    END IS NOT NULL
$$;


--
-- Name: lock_of(meshwork.gate); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.lock_of(g meshwork.gate) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN g.scope = 0 THEN hashtext(g.label) & 1023 ELSE 1024 + (hashtext(g.label) & 255) END
$$;


--
-- Name: lock_oldest(meshwork.caller, meshwork.range, smallint, bigint[], integer, bigint, bigint, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.lock_oldest(me meshwork.caller, r meshwork.range, level smallint, own_from bigint[], most integer, fresh_ms bigint, reserved_ms bigint, skips_suspects boolean) RETURNS meshwork.candidate[]
    LANGUAGE plpgsql
    SET enable_sort TO 'off'
    AS $$
DECLARE
    own meshwork.candidate[] := '{}';
BEGIN
    IF own_from IS NOT NULL THEN
        own := ARRAY(
            SELECT ROW(s.id, s.ctid, s.due_ms, s.seq, true, r.tenant, false)::meshwork.candidate FROM meshwork.job_states s
            WHERE s.state = 1 AND s.handler = r.lane AND s.affinity = me.node AND s.priority = level
                AND s.tenant = r.tenant AND (s.due_ms, s.seq) >= (own_from[1], own_from[2])
                AND NOT (s.suspect AND skips_suspects) AND meshwork.may_take(s, me)
            ORDER BY s.due_ms, s.seq LIMIT most FOR NO KEY UPDATE SKIP LOCKED
        );
        IF cardinality(own) = most THEN
            RETURN own;
        END IF;
    END IF;
    RETURN own || ARRAY(
        SELECT ROW(s.id, s.ctid, s.due_ms, s.seq, false, r.tenant, s.has_key AND s.affinity <> me.node)::meshwork.candidate
        FROM meshwork.job_states s
        WHERE s.state = 1 AND s.handler + 0 = r.lane AND s.priority = level
            AND s.tenant = r.tenant AND (s.due_ms, s.seq) >= (r.from_ms, r.from_seq)
            AND NOT (s.suspect AND skips_suspects) AND meshwork.may_take(s, me)
            AND (s.affinity = me.node AND s.id IN (SELECT o.id FROM unnest(own) o)) IS NOT TRUE
            AND CASE WHEN s.has_key THEN s.due_ms > reserved_ms AND s.affinity <> me.node
                ELSE s.due_ms > fresh_ms AND s.stamp IS NULL AND s.affinity NOT IN (1, me.node) END IS NOT TRUE
        ORDER BY s.due_ms, s.seq LIMIT most - cardinality(own) FOR NO KEY UPDATE SKIP LOCKED
    );
END $$;


--
-- Name: lock_slots(text[], boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.lock_slots(names text[], may_wait boolean) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- The number is "MESH".
    RETURN NOT EXISTS (
        SELECT FROM (SELECT DISTINCT hashtext(name) & 1023 AS slot FROM unnest(names) name ORDER BY slot OFFSET 0) s
        WHERE CASE WHEN may_wait THEN pg_advisory_xact_lock(1296388936, slot) IS NULL
            ELSE NOT pg_try_advisory_xact_lock(1296388936, slot) END
    );
END $$;


--
-- Name: look_up(uuid[], bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.look_up(ids uuid[], lock_ms bigint) RETURNS TABLE(id uuid, state smallint, has_started boolean, attempts integer, error text, result text, cause smallint, progress text)
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    settings text := set_config('lock_timeout', lock_ms::text, true);
BEGIN
    RETURN QUERY SELECT f.* FROM unnest(ids) WITH ORDINALITY u(id, nth) CROSS JOIN LATERAL (
        SELECT s.id, s.state, s.started IS NOT NULL, s.attempts, s.error, s.result, s.cause, s.progress
        FROM meshwork.job_states s WHERE s.id = u.id OFFSET 0
    ) f ORDER BY u.nth;
END $$;


--
-- Name: mark_flow(uuid, boolean, boolean, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.mark_flow(job uuid, has_children boolean, is_serial boolean, declares boolean) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    UPDATE meshwork.job_states s SET has_steps = true, awaited = s.awaited OR has_children OR is_serial,
        is_declared = s.is_declared OR declares
    WHERE s.id = job AND (s.has_steps AND s.awaited AND (s.is_declared OR NOT declares)) IS NOT TRUE;
    IF is_serial THEN
        INSERT INTO meshwork.holds SELECT s.id, s.tenant, s.serial_key FROM meshwork.job_states s WHERE s.id = job ON CONFLICT DO NOTHING;
    END IF;
END $$;


--
-- Name: masked_digest(uuid, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.masked_digest(job uuid, source text) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
    AS $$
DECLARE
    bytes bytea := convert_to(source, 'UTF8');
    digest bigint := 2166136261;
    secret text := (SELECT s.id || ' ' FROM meshwork.store s);
    tag text := left(encode(sha256(convert_to(secret || job, 'UTF8') || bytes), 'hex'), 16);
    mask bigint := ('x' || left(encode(sha256(convert_to(secret || tag, 'UTF8')), 'hex'), 8))::bit(32)::bigint;
BEGIN
    FOR i IN 0..length(bytes) - 1 LOOP
        digest := ((digest # get_byte(bytes, i)) * 16777619) & 4294967295;
    END LOOP;
    RETURN tag || ' ' || (digest # mask);
END $$;


--
-- Name: may_claim(text, text[], text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.may_claim(queue text, paused text[], served text[]) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT coalesce(queue, 'default') <> ALL (paused) AND (served IS NULL OR coalesce(queue, 'default') = ANY (served))
$$;


--
-- Name: may_notify(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.may_notify() RETURNS boolean
    LANGUAGE plpgsql
    SET standard_conforming_strings TO 'on'
    AS $_$
DECLARE
    -- Null when the extended protocol commits a statement outside a transaction block.
    query text := current_query();
    -- What can precede a statement. A match within a literal only costs the notification.
    starts CONSTANT text := '(^|[;\r\n]|\*/)\s*';
BEGIN
    RETURN current_setting('max_prepared_transactions') = '0' OR query IS NULL OR query !~* (starts || 'prepare\M') AND (
        query ~* '(^|;)\s*(/\*[^*]*\*/\s*)?(commit|end)(\s+(work|transaction))?(\s+and(\s+no)?\s+chain)?\s*(/\*[^*]*\*/\s*)?;?\s*$'
        OR statement_timestamp() = transaction_timestamp() AND query !~* (starts || '(begin|start|commit|end|rollback|abort)\M')
    );
END $_$;


--
-- Name: jobs; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.jobs (
    id uuid NOT NULL,
    handler text NOT NULL COLLATE pg_catalog."C",
    arguments text NOT NULL,
    key text,
    tenant text NOT NULL COLLATE pg_catalog."C",
    priority smallint NOT NULL,
    run_at_ms bigint,
    delay_ms bigint,
    max_attempts bigint NOT NULL,
    pinned boolean NOT NULL,
    origin text NOT NULL,
    enqueued_ms bigint NOT NULL,
    backoff_ms bigint,
    backoff_max_ms bigint,
    timeout_ms bigint,
    at_most_once boolean DEFAULT false NOT NULL,
    expires_at_ms bigint,
    expires_after_ms bigint,
    trace text,
    queue text COLLATE pg_catalog."C",
    seq bigint NOT NULL,
    debounce_key text COLLATE pg_catalog."C",
    debounce_max_ms bigint,
    metadata text
);


--
-- Name: may_start(meshwork.job_states, meshwork.jobs, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.may_start(s meshwork.job_states, j meshwork.jobs, request jsonb) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT NOT s.suspect AND NOT j.at_most_once AND j.expires_at_ms IS NULL AND j.expires_after_ms IS NULL
        AND (request -> 'gathered' ? j.handler AND s.serial_key IS NULL) IS NOT TRUE
        AND (j.origin <> '(timer)' OR s.serial_key IS NOT NULL)
$$;


--
-- Name: may_take(meshwork.job_states, meshwork.caller); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.may_take(s meshwork.job_states, me meshwork.caller) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT meshwork.may_claim(s.queue, me.paused, me.queues)
$$;


--
-- Name: measure(meshwork.gate, jsonb, int8range, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.measure(g meshwork.gate, held jsonb, pending int8range, now_ms bigint) RETURNS TABLE(room bigint, is_full boolean, unstarted bigint, token_ms bigint, wake_ms bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT r.room, u.jobs >= g.concurrency, u.unstarted,
        CASE WHEN t.wait_us > 0 THEN now_ms + (t.wait_us + 999) / 1000 END,
        CASE WHEN t.wait_us > 0 THEN
            now_ms + (t.wait_us + greatest(least(g.burst / 2, 25000 / g.interval_us) - 1, 0) * g.interval_us + 999) / 1000
        END
    FROM (
        SELECT count(*) + coalesce((held -> g.label ->> 0)::bigint, 0) AS jobs,
            count(*) FILTER (WHERE s.started IS NULL OR s.started <@ pending)
                + coalesce((held -> g.label ->> 1)::bigint, 0) AS unstarted,
            CASE WHEN g.interval_us IS NOT NULL THEN greatest((
                SELECT b.full_us - now_ms * 1000 FROM meshwork.limit_buckets b
                WHERE b.scope = g.scope AND b.name = g.name AND b.interval_us = g.interval_us
            ), 0) END AS debt_us
        FROM meshwork.job_states s WHERE g.scope = 0 AND s.limit_key = g.name AND s.state + 0 = 2
    ) u,
    LATERAL (SELECT greatest(least(
        g.concurrency - u.jobs, g.burst - (u.debt_us + g.interval_us - 1) / g.interval_us - u.unstarted
    ), 0) AS room) r,
    LATERAL (SELECT u.debt_us + (u.unstarted + r.room + 1 - g.burst) * g.interval_us AS wait_us) t
$$;


--
-- Name: metadata_problem(jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.metadata_problem(metadata jsonb) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN 'metadata: ' || CASE WHEN jsonb_typeof(metadata) <> 'object' THEN 'expected an object of strings' ELSE (
        SELECT CASE WHEN bool_or(jsonb_typeof(e.value) <> 'string') THEN 'expected an object of strings'
            WHEN sum(octet_length(e.key) + octet_length(e.value #>> '{}')) > 2048 THEN
                'at most 2048 bytes of keys and values are allowed; put large values in the job''s arguments'
            ELSE min(meshwork.name_problem(e.key)) END
        FROM jsonb_each(metadata) e
    ) END;
END $$;


--
-- Name: must_unwind(meshwork.job_states); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.must_unwind(s meshwork.job_states) RETURNS boolean
    LANGUAGE sql STABLE
    AS $$
    SELECT s.unwound_token IS DISTINCT FROM s.token
        AND (s.state = 7 OR s.state = 6 AND (s.cancelled OR meshwork.has_compensations(s.id, false)))
$$;


--
-- Name: name_problem(text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.name_problem(VARIADIC names text[]) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $_$
DECLARE
    name text;
BEGIN
    FOREACH name IN ARRAY names LOOP
        CONTINUE WHEN name ~ '^[!-~]+$' AND octet_length(name) <= 64;
        IF name IS NULL OR octet_length(name) NOT BETWEEN 1 AND 64 OR meshwork.utf8_escapes(name) ~ ('(?x)
            [\x01-\x20\x7f] | \\302\\2(?:[0-3]|40|55)                  # controls, spaces, soft hyphen
            | \\330\\234 | \\341\\232\\200 | \\341\\240\\216           # U+061C, U+1680, U+180E
            | \\342\\200\\2[015] | \\342\\201\\2(?:37|[45])            # U+2000 to 200F, 2028 to 202F, 205F to 206F
            | \\343\\200\\200 | \\357\\273\\277 | \\357\\277\\27[1-3]  # U+3000, U+FEFF, U+FFF9 to FFFB
            | \\363\\240\\20[01]                                       # tags
        ')
        THEN
            RETURN format('%L is not a valid name; use 1 to 64 bytes of visible text', name);
        END IF;
    END LOOP;
    RETURN NULL;
END $_$;


--
-- Name: names_of(integer, text, text, text, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.names_of(scopes integer, limit_key text, tenant text, queue text, lane integer) RETURNS TABLE(scope integer, name text)
    LANGUAGE sql STABLE
    AS $$
    SELECT 0, limit_key WHERE scopes & 1 > 0 AND limit_key IS NOT NULL
    UNION ALL SELECT 1, tenant WHERE scopes & 2 > 0
    UNION ALL SELECT 2, coalesce(queue, 'default') WHERE scopes & 4 > 0
    UNION ALL SELECT 3, h.name FROM meshwork.handlers h WHERE scopes & 8 > 0 AND h.seq = lane
$$;


--
-- Name: narrow(meshwork.search, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.narrow(search meshwork.search, request jsonb) RETURNS meshwork.search
    LANGUAGE sql
    AS $$
    SELECT CASE WHEN request ?| '{handlers, queues, skipped}' THEN meshwork.exclude(search, request) ELSE search END
$$;


--
-- Name: needed(meshwork.candidate[], integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.needed(chosen meshwork.candidate[], need integer) RETURNS meshwork.candidate[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    kept integer := cardinality(chosen);
BEGIN
    WHILE kept > greatest(need, 0) AND (chosen[kept]).is_reserved LOOP
        kept := kept - 1;
    END LOOP;
    RETURN chosen[1:kept];
END $$;


--
-- Name: new_job_id(bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.new_job_id(unix_ms bigint) RETURNS uuid
    LANGUAGE sql
    AS $$
    SELECT encode(set_bit(set_bit(
        overlay(uuid_send(gen_random_uuid()) PLACING substring(int8send(unix_ms) FROM 3) FROM 1 FOR 6), 52, 1
    ), 53, 1), 'hex')::uuid
$$;


--
-- Name: next_floors(meshwork.search, jsonb, timestamp with time zone, bigint[], bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.next_floors(search meshwork.search, memory jsonb, began timestamp with time zone, reads bigint[], work bigint, tidy_ms bigint) RETURNS jsonb
    LANGUAGE plpgsql
    AS $$
DECLARE
    now bigint[] := CASE WHEN reads IS NOT NULL THEN meshwork.index_reads() END;
BEGIN
    IF now[1] - reads[1] < 2000 + 12 * work AND now[2] - reads[2] < 200 + 16 * (work + coalesce(cardinality(search.lanes), 0)) THEN
        RETURN '{}';
    ELSIF search.floors IS NULL THEN
        RETURN '{"floors": {}, "period": 0}';
    END IF;
    RETURN jsonb_build_object(
        'floors', search.floors, 'period', search.period,
        -- All nodes together spend a tenth of the time on searches without floors, but no job is hidden for over 5 s.
        'until_ms', CASE WHEN reads IS NULL THEN (memory ->> 'until_ms')::bigint ELSE meshwork.server_ms() + least(
            5000, 1000 * date_part('epoch', clock_timestamp() - began)
                * (SELECT greatest(10 * count(*), 30) FROM meshwork.nodes n WHERE NOT n.reaped)
        )::bigint END,
        'due_ms', coalesce(tidy_ms - 250, meshwork.floor(memory, 'due_ms'), 0),
        -- Unlike a query of the sequence, the function needs only the privilege USAGE.
        'unsettled', CASE WHEN tidy_ms IS NULL THEN meshwork.floor(memory, 'unsettled')
            ELSE coalesce(pg_sequence_last_value('meshwork.unsettled_seq_seq'), 1) - 256 END
    );
END $$;


--
-- Name: next_level(meshwork.search, integer, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.next_level(search meshwork.search, beyond integer, is_descending boolean) RETURNS meshwork.due_level
    LANGUAGE plpgsql
    SET enable_sort TO 'off'
    AS $$
DECLARE
    sign integer := CASE WHEN is_descending THEN 1 ELSE -1 END;
    known integer[];
    levels integer[];
    level integer;
BEGIN
    IF search.floors <> '{}' THEN
        known := ARRAY(
            SELECT (
                SELECT sign * max(sign * split_part(k, ' ', 2)::integer) FROM jsonb_object_keys(search.floors) k
                WHERE k LIKE lane || ' %' AND sign * split_part(k, ' ', 2)::integer < sign * beyond
            ) FROM unnest(search.lanes) lane
        );
    END IF;
    IF is_descending THEN
        levels := ARRAY(SELECT coalesce((
            SELECT s.priority FROM meshwork.job_states s WHERE s.state = 1 AND s.handler + 0 = u.lane
                AND s.priority < beyond AND s.priority > coalesce(known[u.nth], -32769)
            ORDER BY s.priority DESC LIMIT 1
        ), known[u.nth]) FROM unnest(search.lanes) WITH ORDINALITY u(lane, nth));
    ELSE
        levels := ARRAY(SELECT coalesce((
            SELECT s.priority FROM meshwork.job_states s WHERE s.state = 1 AND s.handler + 0 = u.lane
                AND s.priority > beyond AND s.priority < coalesce(known[u.nth], 32768)
            ORDER BY s.priority LIMIT 1
        ), known[u.nth]) FROM unnest(search.lanes) WITH ORDINALITY u(lane, nth));
    END IF;
    FOR nth IN 1..cardinality(levels) LOOP
        level := sign * greatest(sign * level, sign * levels[nth]);
    END LOOP;
    RETURN ROW(level, array_positions(levels, level))::meshwork.due_level;
END $$;


--
-- Name: node(text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.node(name text) RETURNS integer
    LANGUAGE plpgsql
    AS $$
BEGIN
    INSERT INTO meshwork.nodes (id)
        SELECT name WHERE NOT EXISTS (SELECT FROM meshwork.nodes n WHERE n.id = name) ON CONFLICT DO NOTHING;
    RETURN (SELECT n.seq FROM meshwork.nodes n WHERE n.id = name);
END $$;


--
-- Name: note_backlogs(meshwork.caller, meshwork.gating); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.note_backlogs(me meshwork.caller, gating meshwork.gating) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    -- Not the current time, so that a token which arrived during the claim waits for the rest of its batch.
    now_ms CONSTANT bigint := me.steady_ms;
BEGIN
    WITH wanted AS MATERIALIZED (
        SELECT b.*, CASE WHEN m.is_full THEN g.concurrency END AS full_at,
            CASE WHEN g.label IS NULL OR m.is_full OR n.is_missed THEN 0
                WHEN NOT gating.is_crowded AND (m.room > 0 OR m.unstarted > 0) THEN 0
                WHEN m.room = 0 THEN m.token_ms
                WHEN b.has_changed AND (
                    SELECT s.state <> 1 FROM meshwork.job_states s
                    WHERE s.limit_key = b.key AND s.handler + 0 = b.lane AND s.due_by + 0 = 9 AND s.state + 0 IN (0, 1, 5)
                    ORDER BY s.priority DESC, s.due_ms, s.seq LIMIT 1
                ) THEN now_ms
                ELSE now_ms + 1000
            END AS check_ms,
            CASE WHEN n.is_missed AND g.label = ANY (gating.contested) THEN now_ms + 20
                WHEN g.label IS NULL OR n.is_missed THEN 0
                WHEN m.room = 0 AND m.is_full IS NOT TRUE THEN m.wake_ms
            END AS wake_ms,
            EXISTS (
                SELECT FROM meshwork.job_states s
                WHERE s.limit_key = b.key AND s.handler + 0 = b.lane AND s.due_by + 0 = 9 AND s.state + 0 IN (0, 5) OFFSET 0
            ) AS has_jobs
        FROM (
            SELECT key, lane, bool_or(has_changed) AS has_changed, bool_or(has_grown) AS has_grown FROM (
                SELECT *, false, false FROM unnest(gating.served) UNION ALL SELECT *, true, false FROM unnest(gating.drawn)
                UNION ALL SELECT *, true, true FROM unnest(gating.grown)
            ) b(key, lane, has_changed, has_grown) GROUP BY 1, 2
        ) b
        LEFT JOIN LATERAL meshwork.gate_of(0, b.key) g ON true
        CROSS JOIN LATERAL meshwork.measure(g, NULL, gating.pending, now_ms) m
        CROSS JOIN LATERAL (SELECT m.room > 0 AND coalesce(gating.rooms -> g.label, '0') = '0' AS is_missed) n
    ),
    changed AS MATERIALIZED (
        SELECT * FROM wanted b WHERE b.has_grown OR NOT b.has_jobs OR (
            SELECT count(*) = 1 AND bool_and(
                w.rules = me.limits_version AND w.check_ms = b.check_ms AND w.full_at IS NOT DISTINCT FROM b.full_at
                AND (w.wake_ms IS NOT DISTINCT FROM b.wake_ms OR w.wake_ms BETWEEN now_ms + 1 AND b.wake_ms) IS TRUE
            ) FROM (SELECT * FROM meshwork.limit_wakes w WHERE w.key = b.key AND w.lane + 0 = b.lane LIMIT 2) w
        ) IS NOT TRUE
    ),
    old AS (
        DELETE FROM meshwork.limit_wakes WHERE ctid = ANY (ARRAY(
            SELECT w.ctid FROM changed b CROSS JOIN LATERAL (
                SELECT w.ctid FROM meshwork.limit_wakes w WHERE w.key = b.key AND w.lane + 0 = b.lane
                LIMIT 4096 FOR UPDATE SKIP LOCKED
            ) w
        ))
    )
    INSERT INTO meshwork.limit_wakes (key, lane, rules, check_ms, full_at, wake_ms)
    SELECT b.key, b.lane, me.limits_version, b.check_ms, b.full_at, b.wake_ms FROM changed b WHERE b.has_jobs;
END $$;


--
-- Name: note_departure(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.note_departure() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    NEW.departed_ms := CASE WHEN NEW.reaped THEN NEW.renewed_ms END;
    RETURN NEW;
END $$;


--
-- Name: note_links(uuid[], integer[], uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.note_links(INOUT jobs uuid[], INOUT nths integer[], others uuid[], OUT finished uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH held AS MATERIALIZED (
        SELECT u.job, u.nth, s.id, s.state FROM unnest(jobs, nths, others) u(job, nth, other)
        CROSS JOIN LATERAL (
            SELECT s.id, s.state FROM meshwork.job_states s
            WHERE s.id = u.other AND s.seq < (SELECT m.seq FROM meshwork.job_states m WHERE m.id = u.job)
            FOR NO KEY UPDATE OF s SKIP LOCKED
        ) s
    ),
    noted AS (
        UPDATE meshwork.prerequisites p SET is_noted = true FROM held h
        WHERE p.job = ANY (ARRAY(SELECT job FROM held)) AND p.nth = ANY (ARRAY(SELECT nth FROM held))
            AND p.job = h.job AND p.nth = h.nth
    ),
    awaited AS (
        UPDATE meshwork.job_states SET awaited = true WHERE id = ANY (ARRAY(SELECT id FROM held)) AND NOT awaited
    )
    SELECT array_agg(DISTINCT h.id) INTO finished FROM held h WHERE h.state IN (4, 6, 7);
    SELECT array_agg(u.job), array_agg(u.nth) INTO jobs, nths
        FROM unnest(jobs, nths, others) u(job, nth, other) WHERE NOT EXISTS (
            SELECT FROM meshwork.job_states s
            WHERE s.id = u.other AND s.seq < (SELECT m.seq FROM meshwork.job_states m WHERE m.id = u.job) OFFSET 0
        );
    -- These prerequisites had succeeded when they were named, and have been deleted since.
    UPDATE meshwork.prerequisites p SET is_noted = true FROM unnest(jobs, nths) u(job, nth)
        WHERE p.job = ANY (jobs) AND p.nth = ANY (nths) AND p.job = u.job AND p.nth = u.nth AND p.has_ended;
END $$;


--
-- Name: note_own_floor(meshwork.caller, meshwork.search, meshwork.range, smallint, meshwork.candidate); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.note_own_floor(me meshwork.caller, search meshwork.search, r meshwork.range, level smallint, first meshwork.candidate) RETURNS jsonb
    LANGUAGE plpgsql
    AS $$
DECLARE
    area text := r.lane || ' ' || level;
    floor bigint[] := meshwork.floor_at(me, search, CASE WHEN first.is_own THEN first.due_ms END, first.seq);
BEGIN
    RETURN search.floors || CASE WHEN search.floors -> area ? r.tenant THEN jsonb_build_object(
        area || ' own', coalesce(search.floors -> (area || ' own'), '{}') || jsonb_build_object(r.tenant, floor)
    ) ELSE '{}' END;
END $$;


--
-- Name: note_readers(uuid); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.note_readers(flow uuid) RETURNS void
    LANGUAGE plpgsql
    SET enable_hashjoin TO 'on'
    AS $$
BEGIN
    IF (SELECT s.fresh_run IS NULL FROM meshwork.job_states s WHERE s.id = flow) THEN
        WITH pairs AS MATERIALIZED (
            SELECT m.source, m.id, w.seq FROM (
                SELECT m.source, m.id, row_number() OVER (PARTITION BY m.source ORDER BY min(m.seq)) AS nth
                FROM meshwork.mail m WHERE m.job = flow AND m.is_read AND m.read_by IS NULL GROUP BY m.source, m.id
            ) m JOIN (
                SELECT w.seq, split_part(w.result, '"', 4) AS source, row_number() OVER (PARTITION BY split_part(w.result, '"', 4) ORDER BY w.seq) AS nth
                FROM meshwork.steps w WHERE w.job = flow AND w.result LIKE '{"source":"signal %","values":[%]}'
                    AND w.seq NOT IN (SELECT m.read_by FROM meshwork.mail m WHERE m.job = flow AND m.read_by IS NOT NULL)
            ) w USING (source, nth)
        )
        UPDATE meshwork.mail m SET read_by = p.seq FROM pairs p WHERE m.job = flow AND m.source = p.source AND m.id = p.id AND m.is_read;
    END IF;
END $$;


--
-- Name: note_rules(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.note_rules() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- First, so that the next statement sees the changes of the transaction that held the row.
    PERFORM FROM meshwork.store FOR NO KEY UPDATE;
    UPDATE meshwork.store SET limits_version = limits_version + 1, limit_scopes = (
        SELECT coalesce(bit_or(k.bits << n.scope), 0)
        FROM generate_series(0, 3) n(scope), (VALUES (false, 1), (true, 17)) k(has_rate, bits) WHERE EXISTS (
            SELECT FROM meshwork.limits l WHERE l.scope = n.scope AND (l.rate IS NOT NULL) = k.has_rate
                AND (l.concurrency IS NOT NULL OR l.rate IS NOT NULL) OFFSET 0
        )
    );
    RETURN NULL;
END $$;


--
-- Name: note_turns(meshwork.caller, smallint, meshwork.gating, meshwork.gate[], meshwork.admission, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.note_turns(me meshwork.caller, level smallint, INOUT gating meshwork.gating, gates meshwork.gate[], admission meshwork.admission, demand integer) RETURNS meshwork.gating
    LANGUAGE plpgsql
    AS $$
DECLARE
    gate record;
BEGIN
    FOR gate IN
        SELECT g.scope, g.name, level || ' ' || g.label AS turn, admission.rooms[g.ordinality] AS room,
            admission.last_tenants[g.ordinality] AS tenant
        FROM unnest(gates) WITH ORDINALITY g WHERE g.scope >= 2
    LOOP
        IF gate.scope = 2 AND gate.room = 0 THEN
            gating.closed_queues := gating.closed_queues || gate.name;
        END IF;
        IF gate.room > demand THEN
            gating.turns := gating.turns - gate.turn;
        ELSIF gate.tenant IS NOT NULL AND (gate.room = 0 OR gating.turns ? gate.turn) THEN
            gating.turns := gating.turns || jsonb_build_object(
                gate.turn, jsonb_build_array(gate.tenant, coalesce(gating.turns -> gate.turn -> 1, to_jsonb(me.steady_ms)))
            );
        END IF;
    END LOOP;
END $$;


--
-- Name: notify_hosts(json); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.notify_hosts(new_jobs json) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    jobs integer := json_array_length(new_jobs);
    notified integer;
BEGIN
    PERFORM pg_notify('meshwork', concat_ws(' ', u.affinity, 'message for handler', u.handler)) FROM json_to_recordset(new_jobs) u(
        affinity text, handler text, key text, serial_key text, pinned boolean, run_at_ms bigint, delay_ms bigint, waits_for integer
    )
    WHERE jobs <= 8 AND u.pinned AND u.key = u.serial_key AND u.waits_for = 0 AND coalesce(u.run_at_ms, u.delay_ms, 0) = 0
        AND (SELECT NOT n.reaped FROM meshwork.nodes n WHERE n.id = u.affinity);
    GET DIAGNOSTICS notified = ROW_COUNT;
    RETURN notified = jobs;
END $$;


--
-- Name: nudge(uuid[], bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.nudge(jobs uuid[], now_ms bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM meshwork.nudge_node(s.affinity, s.handler, max(s.priority), min(s.due_ms) - now_ms)
    FROM meshwork.job_states s WHERE s.id = ANY (jobs) GROUP BY s.affinity, s.handler;
END $$;


--
-- Name: nudge_node(integer, integer, smallint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.nudge_node(node integer, lane integer, priority smallint, due_in_ms bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    target text;
BEGIN
    SELECT n.id INTO target FROM meshwork.nodes n
    WHERE n.seq = node AND NOT n.reaped AND n.queues IS NULL
        AND EXISTS (SELECT FROM meshwork.handlers_of_sets h WHERE h.digest = n.handlers AND h.handler = lane);
    RETURN pg_notify('meshwork', format('%s %s %s', coalesce(target, 'sql'), priority, greatest(due_in_ms, 0))) IS NOT NULL;
END $$;


--
-- Name: open_turns(bigint, text, bigint, boolean, bigint, text[], text[], text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.open_turns(epoch bigint, name text, generation bigint, is_repeat boolean, stamp bigint, handlers text[], queues text[], turns text, OUT is_live boolean, OUT opened bytea[]) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
DECLARE
    me meshwork.caller := meshwork.identify_host(epoch, name, generation, is_repeat);
    survey record;
    it meshwork.opened;
BEGIN
    is_live := me.is_live;
    IF NOT is_live THEN
        RETURN;
    END IF;
    survey := meshwork.survey_actors(me, turns::json, handlers, queues);
    IF survey.unsettled IS NOT NULL THEN
        PERFORM meshwork.advance_keys(array_agg(s.tenant), array_agg(s.serial_key), NULL, NULL)
        FROM meshwork.job_states s WHERE s.id = ANY (survey.unsettled) AND meshwork.try_slot(s.tenant, s.serial_key);
        survey := meshwork.survey_actors(me, turns::json, handlers, queues);
    END IF;
    IF survey.postponed <> '{}' THEN
        PERFORM meshwork.postpone_timers(me, survey.postponed);
    END IF;
    IF survey.recalls THEN
        PERFORM meshwork.await_durability();
    END IF;
    FOREACH it IN ARRAY CASE WHEN survey.fronts IS NULL THEN coalesce(survey.actors, '{}')
        ELSE meshwork.claim_fronts(me, stamp, survey.fronts, survey.actors) END
    LOOP
        opened := array_append(opened, record_send(it));
    END LOOP;
END $$;


--
-- Name: option_problem(text, integer, text, bigint, bigint, bigint, bigint, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.option_problem(arguments text, key_bytes integer, limit_key text, max_attempts bigint, backoff_ms bigint, backoff_max_ms bigint, timeout_ms bigint, due_times integer) RETURNS text
    LANGUAGE sql STABLE
    AS $$
    SELECT CASE
        WHEN arguments IS NULL OR octet_length(arguments) > 1048576 OR key_bytes > 256 THEN
            'arguments must be JSON of at most 1 MiB, and each key at most 256 bytes'
        WHEN octet_length(limit_key) NOT BETWEEN 1 AND 256 OR meshwork.has_control(limit_key) THEN format(
            '%s (%s bytes) is not a valid limit key; use 1 to 256 bytes without control characters',
            to_json(left(limit_key, 40)), octet_length(limit_key)
        )
        WHEN max_attempts NOT BETWEEN 1 AND 4294967295 THEN 'max_attempts must be between 1 and 4294967295'
        WHEN least(backoff_ms, backoff_max_ms) < 0 OR timeout_ms < 1 THEN
            'backoff_ms and backoff_max_ms must not be negative, and timeout_ms must be at least 1'
        WHEN num_nonnulls(backoff_ms, backoff_max_ms) = 1 THEN 'give both backoff_ms and backoff_max_ms, or neither'
        WHEN due_times = 2 THEN 'give either run_at or delay, not both'
    END
$$;


--
-- Name: outcome_json(meshwork.job_states); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.outcome_json(s meshwork.job_states) RETURNS text
    LANGUAGE sql STABLE
    AS $$
    SELECT CASE WHEN s.state = 4 THEN format('{"succeeded":%s}', s.result) ELSE meshwork.failure_json(s.state, s.cause, s.error, s.attempts) END
$$;


--
-- Name: overdue_parcels(text, bigint, bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.overdue_parcels(of_sender text, age_ms bigint, swept_ms bigint, now_ms bigint) RETURNS tid[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT p.ctid FROM (
            SELECT ctid, sender FROM meshwork.parcels WHERE at_ms > swept_ms - age_ms AND at_ms <= now_ms - age_ms
            UNION ALL SELECT ctid, sender FROM meshwork.parcels WHERE at_ms >= now_ms + age_ms
        ) p WHERE (p.sender = of_sender) IS NOT FALSE
    );
END $$;


--
-- Name: overtake(meshwork.caller, uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.overtake(me meshwork.caller, messages uuid[], OUT followed uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH changed AS (
        UPDATE meshwork.job_states s SET
            state = CASE WHEN s.cancelled THEN 7 ELSE 0 END, finished_ms = CASE WHEN s.cancelled THEN me.unix_ms END, owner = NULL, started = NULL, due_by = s.due_by & (1 | 4) | 2,
            token = s.token + (s.state = 2)::integer, attempts = s.attempts - (s.started IS NOT NULL)::integer
        WHERE s.due_by & 2 <> 2 AND s.id = ANY (ARRAY(
            SELECT f FROM meshwork.job_states m, meshwork.first_of_key(m.tenant, m.serial_key) f WHERE m.id = ANY (messages)
        ))
        RETURNING s.id, s.cancelled
    )
    SELECT array_agg(id) INTO followed FROM changed WHERE cancelled;
    UPDATE meshwork.job_states s SET state = 1, due_by = 1, due_ms = me.steady_ms WHERE s.id = ANY (messages);
END $$;


--
-- Name: owes(uuid, meshwork.job_states); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.owes(member uuid, s meshwork.job_states) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (s.has_steps AND s.state <> 4 AND meshwork.has_compensations(member, true)) IS TRUE
        OR EXISTS (SELECT FROM meshwork.undo_waits w WHERE w.flow = member);
END $$;


--
-- Name: own_from(meshwork.search, meshwork.range, smallint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.own_from(search meshwork.search, r meshwork.range, level smallint) RETURNS bigint[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    floor jsonb := search.floors -> (r.lane || ' ' || level || ' own') -> r.tenant;
BEGIN
    RETURN greatest(ARRAY[r.from_ms, r.from_seq], CASE
        WHEN (floor ->> 2)::bigint = search.period THEN ARRAY[(floor ->> 0)::bigint, (floor ->> 1)::bigint]
    END);
END $$;


--
-- Name: park(meshwork.caller, meshwork.gating, uuid[], uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.park(me meshwork.caller, INOUT gating meshwork.gating, rejected uuid[], admitted uuid[]) RETURNS meshwork.gating
    LANGUAGE plpgsql
    SET enable_sort TO 'off'
    AS $$
BEGIN
    WITH firsts AS MATERIALIZED (
        SELECT f.*, least(64 + 4 * gating.moved, 1024) / count(*) OVER () AS look FROM (
            SELECT DISTINCT ON (s.handler, s.tenant) s.handler, s.priority, s.tenant, s.due_ms, s.seq
            FROM meshwork.job_states s WHERE s.id = ANY (rejected) ORDER BY s.handler, s.tenant, s.due_ms, s.seq
        ) f
    ),
    keys AS MATERIALIZED (
        SELECT s.limit_key AS key, array_agg(s.id) AS ids FROM firsts f CROSS JOIN LATERAL (
            SELECT s.id, s.limit_key FROM meshwork.job_states s
            WHERE s.state = 1 AND s.handler + 0 = f.handler AND s.priority = f.priority AND s.tenant = f.tenant
                AND (s.due_ms, s.seq) > (f.due_ms, f.seq) ORDER BY s.due_ms, s.seq LIMIT f.look
        ) s WHERE s.limit_key IS NOT NULL GROUP BY 1
    ),
    free AS MATERIALIZED (
        SELECT s.id FROM meshwork.job_states s WHERE s.state + 0 = 1 AND s.id = ANY (rejected || ARRAY(
            SELECT unnest(k.ids) FROM keys k WHERE coalesce((gating.rooms ->> ('0 ' || k.key))::bigint, (
                SELECT m.room FROM meshwork.gate_of(0, k.key) g, meshwork.measure(g, NULL, gating.pending, me.steady_ms) m
            )) = 0
            EXCEPT SELECT unnest(admitted)
        )) FOR NO KEY UPDATE SKIP LOCKED
    ),
    parked AS (
        UPDATE meshwork.job_states s SET state = CASE WHEN s.error IS NULL THEN 0 ELSE 5 END, due_by = 9
        WHERE s.id = ANY (ARRAY(SELECT id FROM free)) RETURNING s.limit_key, s.handler
    )
    SELECT gating.moved + count(*), gating.grown || array_agg(DISTINCT ROW(p.limit_key, p.handler)::meshwork.backlog)
    INTO gating.moved, gating.grown FROM parked p;
END $$;


--
-- Name: parks_new_job(text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.parks_new_job(of_key text, of_handler text, of_queue text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    capacity integer;
    lane integer;
    backlog text;
    setting text;
    earlier text;
    jobs integer := 0;
BEGIN
    SELECT greatest(least(g.concurrency, g.burst), 256), (
        SELECT h.seq FROM meshwork.handlers h
        WHERE h.name = of_handler AND h.queue IN (of_queue, CASE WHEN of_queue <> 'default' THEN '' END)
        ORDER BY h.queue DESC LIMIT 1
    ) INTO capacity, lane FROM meshwork.gate_of(0, of_key) g;
    IF lane IS NULL THEN
        RETURN false;
    END IF;
    backlog := lane || ' ' || of_key;
    setting := 'meshwork.enqueued_' || (hashtext(backlog) & 63);
    earlier := current_setting(setting, true);
    IF substr(earlier, strpos(earlier, ' ') + 1) = backlog THEN
        jobs := split_part(earlier, ' ', 1);
    END IF;
    IF jobs < 0 THEN
        RETURN true;
    ELSIF jobs < capacity AND NOT EXISTS (SELECT FROM meshwork.limit_wakes w WHERE w.key = of_key) THEN
        RETURN set_config(setting, jobs + 1 || ' ' || backlog, true) IS NULL;
    END IF;
    INSERT INTO meshwork.limit_wakes (key, lane) VALUES (of_key, lane);
    RETURN set_config(setting, '-1 ' || backlog, true) IS NOT NULL;
END $$;


--
-- Name: parks_new_jobs(meshwork.caller, json, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.parks_new_jobs(me meshwork.caller, new_jobs json, count integer) RETURNS boolean[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    has_backlogs boolean := meshwork.has_wakes();
    flags boolean[];
BEGIN
    IF count = 1 AND NOT has_backlogs THEN
        RETURN NULL;
    END IF;
    WITH u AS MATERIALIZED (
        SELECT u.ordinality AS nth, u.handler, coalesce(u.queue, 'default') AS queue, CASE WHEN (
            u.run_at_ms > me.unix_ms OR u.delay_ms > 0 OR num_nonnulls(u.serial_key, u.waits_for, u.inherits) > 0
        ) IS NOT TRUE THEN u.limit_key END COLLATE "C" AS key
        FROM ROWS FROM (json_to_recordset(new_jobs) AS (
            handler text, queue text, limit_key text, run_at_ms bigint, delay_ms bigint, serial_key text,
            waits_for integer, inherits smallint
        )) WITH ORDINALITY u
    ),
    floods AS MATERIALIZED (
        SELECT k.* FROM (
            SELECT key, handler, queue, array_agg(nth) AS nths FROM u WHERE key IS NOT NULL GROUP BY 1, 2, 3
            HAVING count(*) > 1 OR has_backlogs
        ) k, meshwork.gate_of(0, k.key) g
        WHERE cardinality(k.nths) > least(g.concurrency, g.burst)
            OR EXISTS (SELECT FROM meshwork.limit_wakes w WHERE w.key = k.key OFFSET 0)
    ),
    wakes AS (INSERT INTO meshwork.limit_wakes (key, lane) SELECT f.key, meshwork.lane(f.handler, f.queue) FROM floods f)
    SELECT array_agg(f.is_parked ORDER BY f.nth) INTO flags FROM (
        SELECT nth, bool_or(is_parked) AS is_parked
        FROM (SELECT nth, false FROM u UNION ALL SELECT unnest(nths), true FROM floods) f(nth, is_parked) GROUP BY nth
    ) f WHERE EXISTS (SELECT FROM floods);
    RETURN flags;
END $$;


--
-- Name: pass_gates(meshwork.caller, smallint, boolean, meshwork.gating, meshwork.candidate[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.pass_gates(me meshwork.caller, level smallint, has_jobs boolean, INOUT gating meshwork.gating, INOUT chosen meshwork.candidate[], OUT urgent_first meshwork.candidate[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    gates meshwork.gate[];
    labels text[];
    demands integer[];
    rooms integer[];
    has_offered boolean;
    rivals meshwork.rival[] := '{}';
    admission meshwork.admission;
BEGIN
    urgent_first := chosen;
    SELECT array_agg(g), array_agg(g.label), array_agg(d.jobs), bool_or(d.has_offered)
    INTO gates, labels, demands, has_offered FROM (
        SELECT v.scope, v.name, sum(s.jobs) AS jobs, bool_or(s.has_offered) AS has_offered FROM (
            SELECT s.limit_key, s.tenant, s.queue, s.handler, count(*)::integer AS jobs, bool_or(s.due_by = 9) AS has_offered
            FROM unnest(chosen) c JOIN meshwork.job_states s ON s.ctid = c.place
            WHERE s.limit_key IS NOT NULL OR me.limit_scopes & 14 > 0 GROUP BY 1, 2, 3, 4
        ) s, meshwork.names_of(me.limit_scopes, s.limit_key, s.tenant, s.queue, s.handler) v
        GROUP BY 1, 2
    ) d, meshwork.gate_of(d.scope, d.name) g;
    IF gates IS NULL THEN
        RETURN;
    END IF;
    gating := meshwork.lock_gates(me, gating, gates);
    rooms := ARRAY(SELECT (gating.rooms ->> label)::integer FROM unnest(labels) label);
    IF gating.yielding IS NOT NULL AND 64 >= ANY (rooms) THEN
        rivals := meshwork.find_rivals(gating, gates, rooms);
    END IF;
    admission.rooms := ARRAY(SELECT u.room - u.demand FROM unnest(rooms, demands) u(room, demand));
    IF 0 >= ANY (admission.rooms) OR has_offered OR gating.turns <> '{}' OR rivals <> '{}' THEN
        admission := meshwork.admit_in_order(me.limit_scopes, chosen, labels, rooms, rivals);
    END IF;
    gating.rooms := gating.rooms || (SELECT jsonb_object_agg(u.label, u.room) FROM unnest(labels, admission.rooms) u(label, room));
    IF admission.kept IS NULL THEN
        RETURN;
    END IF;

    gating.drawn := gating.drawn || admission.drawn;
    gating.contested := gating.contested || admission.contested;
    gating.rivals := gating.rivals || admission.rivals;
    IF me.limit_scopes & 12 > 0 THEN
        gating := meshwork.note_turns(me, level, gating, gates, admission, cardinality(chosen));
    END IF;
    IF gating.is_contended AND admission.rejected IS NOT NULL AND (has_jobs OR admission.kept <> '{}') THEN
        -- A key may only be locked by another claim. Parking its jobs would park its new ones too, for as long as they
        -- keep coming. So the claim ends with what it has, and the next one waits for the lock.
        gating.rejections := 64;
    ELSIF cardinality(admission.kept) < cardinality(chosen) THEN
        IF gating.closed_queues <> '{}' AND gating.rejections > 0 THEN
            gating := meshwork.close_queues(me, gating);
        END IF;
        IF admission.rejected IS NOT NULL THEN
            gating := meshwork.park(me, gating, admission.rejected, ARRAY(SELECT c.id FROM unnest(admission.kept) c));
        END IF;
        gating.rejections := gating.rejections + 1;
    END IF;
    chosen := admission.kept;
    urgent_first := CASE WHEN cardinality(chosen) < 2 THEN chosen
        ELSE meshwork.scarce_first(me.limit_scopes, chosen, meshwork.scarce_gates(gating)) END;
END $$;


--
-- Name: plan_insert(meshwork.caller, json, integer, jsonb, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.plan_insert(me meshwork.caller, new_jobs json, count integer, related jsonb, demands jsonb) RETURNS meshwork.insertion
    LANGUAGE plpgsql
    AS $$
DECLARE
    is_plain boolean := strpos(new_jobs::text, '"is_plain":') > 0;
    has_keys boolean := me.limit_scopes & 1 > 0 AND strpos(new_jobs::text, '"limit_key":') > 0;
    plan meshwork.insertion;
BEGIN
    IF strpos(new_jobs::text, '"unique_key":') > 0 THEN
        SELECT * INTO plan.stale, plan.followed FROM meshwork.free_unique_keys(me, new_jobs);
    END IF;
    IF is_plain AND related IS NOT NULL THEN
        SELECT * INTO plan.heads, plan.are_in_front FROM meshwork.guess_fronts(related, count);
    END IF;
    plan.related := related;
    IF (has_keys OR me.limit_scopes & 14 > 0) AND me.is_live AND strpos(new_jobs::text, '"needs_lease":') > 0 THEN
        plan := meshwork.guess_gates(me, coalesce(demands::json, new_jobs), is_plain, plan);
    END IF;
    IF has_keys AND (plan.is_flood IS NOT FALSE OR meshwork.has_wakes()) THEN
        plan.are_parked := meshwork.parks_new_jobs(me, new_jobs, count);
    END IF;
    RETURN plan;
END $$;


--
-- Name: steps; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.steps (
    job uuid NOT NULL,
    seq bigint NOT NULL,
    token bigint NOT NULL,
    at_ms bigint NOT NULL,
    wake_ms bigint,
    attempt integer NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    result text,
    awaits text,
    is_quiet boolean,
    ran_ms bigint,
    answered_ms bigint,
    has_undo boolean
);
ALTER TABLE ONLY meshwork.steps ALTER COLUMN result SET COMPRESSION lz4;


--
-- Name: poll_wait(bigint, uuid, bigint, text, text, bigint, bigint, meshwork.steps, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.poll_wait(unix_ms bigint, flow uuid, flow_token bigint, step text, sources text, timeout_ms bigint, room bigint, known meshwork.steps, attempts integer) RETURNS json
    LANGUAGE plpgsql
    AS $$
DECLARE
    now_ms bigint := meshwork.steady_ms(unix_ms);
    deadline_ms bigint := CASE WHEN known.seq IS NULL THEN meshwork.after(now_ms, timeout_ms) ELSE known.wake_ms END;
    answer record := meshwork.answer_to(flow, sources, deadline_ms, room);
    arrival text := CASE WHEN answer.ready IS NOT NULL THEN '{"source":' || to_json(answer.ready) || ',"values":[' || answer.payloads || ']}'
        WHEN deadline_ms <= now_ms THEN 'null' END;
BEGIN
    IF known.seq IS NULL THEN
        INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result, wake_ms, awaits, answered_ms) VALUES (
            flow, flow_token, unix_ms, attempts, step, arrival, CASE WHEN arrival IS NULL THEN deadline_ms END, CASE WHEN arrival IS NULL THEN sources END,
            CASE WHEN arrival IS NOT NULL THEN unix_ms END
        ) RETURNING seq INTO known.seq;
    ELSIF arrival IS NOT NULL THEN
        UPDATE meshwork.steps w SET token = flow_token, result = arrival, answered_ms = unix_ms, wake_ms = NULL, awaits = NULL, is_quiet = NULL WHERE w.job = flow AND w.name = step;
    ELSIF known.token <> flow_token OR known.awaits IS DISTINCT FROM sources OR answer.ready IS NOT NULL THEN
        known.is_quiet := answer.ready IS NULL AND (known.is_quiet OR known.token <> flow_token);
        UPDATE meshwork.steps w SET token = flow_token, awaits = sources, is_quiet = known.is_quiet WHERE w.job = flow AND w.name = step;
        UPDATE meshwork.job_states s SET has_quiet_waits = true WHERE s.id = flow AND s.has_quiet_waits IS NULL AND known.is_quiet;
    END IF;
    IF answer.signal IS NOT NULL THEN
        UPDATE meshwork.mail m SET is_read = true, payload = NULL, read_by = known.seq WHERE meshwork.is_signal(m, flow, answer.ready, answer.signal);
        IF NOT FOUND THEN
            RAISE serialization_failure USING MESSAGE = 'a repeat of the signal reached another job during the poll';
        END IF;
    END IF;
    RETURN CASE WHEN arrival IS NOT NULL THEN json_build_object('answered', arrival)
        WHEN answer.ready IS NULL THEN json_build_object('waiting', deadline_ms - now_ms) ELSE '"too_large"' END;
END $$;


--
-- Name: post(bigint, integer, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.post(epoch bigint, lock_ms integer, requests text, OUT responses text[]) RETURNS text[]
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, NULL, NULL);
    settings text := set_config('lock_timeout', lock_ms::text, true) || set_config('meshwork.is_fenced', 'on', true);
    -- The node that claims children. All requests of a call usually name the same one.
    owner meshwork.caller;
    owner_name jsonb;
    it record;
    step record;
    sent record;
    receivers uuid[];
    sources text[];
    is_sent boolean;
    unsettled uuid[];
BEGIN
    FOR it IN SELECT * FROM json_to_recordset(requests::json) u(
        job uuid, token bigint, name text, result text, sleep_ms bigint, awaits text, room bigint, renews_attempts boolean,
        forgets text[], withdraws text[], flow uuid, run bigint, owner jsonb, since bigint, ran_ms bigint, declares boolean, knows_declared boolean,
        tie text, jobs json, arguments text[], related jsonb, signal text, id text, payload text, handler text, tenant text, "unique" text,
        key text, known bigint, max integer, version bigint, record text, finished uuid[], results text[], successor text
    ) LOOP
        IF it.token IS NOT NULL OR it.finished IS NOT NULL THEN
            IF it.owner IS NOT NULL AND (it.owner @> owner_name) IS NOT TRUE THEN
                owner := meshwork.identify_owner(me, epoch, it.owner);
                owner_name := it.owner - '{stamp, starts}'::text[];
            END IF;
            step := CASE WHEN it.owner IS NOT NULL THEN meshwork.save_step(owner, it)
                WHEN it.name IS NOT NULL THEN meshwork.save_step(me, it)
                WHEN it.flow IS NULL THEN meshwork.commit_turn(me, it) ELSE meshwork.continue_flow(me, it) END;
            responses := responses || step.saved::text;
            unsettled := unsettled || step.followed;
        ELSIF it.signal IS NULL THEN
            responses := responses || CASE WHEN it.max IS NOT NULL THEN meshwork.read_turn(me, it)::text
                WHEN it.flow IS NULL THEN meshwork.read_steps(me, it.job, it.name, 0)::text
                ELSE meshwork.read_flow(me, it.flow, it.run, it.since, it.knows_declared IS TRUE) END;
        ELSE
            -- Signals with a successor lock the jobs of other nodes, so they come last, and only the first request may wait.
            sent := meshwork.post_with_successor(me, it, responses IS NULL);
            IF sent.outcome = 'unknown' AND it.jobs IS NOT NULL AND it.job IS NULL THEN
                sent := meshwork.start_receiver(me, it);
                unsettled := unsettled || sent.followed;
            END IF;
            responses := responses || CASE WHEN sent.outcome IN ('unknown', 'busy') THEN to_json(sent.outcome)
                ELSE json_build_object(sent.outcome, sent.job) END::text;
            IF sent.outcome = 'stored' THEN
                receivers := receivers || sent.job;
                sources := sources || ('signal ' || it.signal);
            END IF;
        END IF;
    END LOOP;
    -- Deliveries lock the jobs of other nodes, so they follow all waits for rows. Every write locks a row, so a repeated
    -- one also waits for the durability of its first commit.
    IF receivers IS NOT NULL THEN
        FOR nth IN 1..cardinality(receivers) LOOP
            is_sent := meshwork.deliver(receivers[nth], sources[nth]);
        END LOOP;
    END IF;
    IF unsettled <> '{}' THEN
        responses := responses || meshwork.settle_posts(unsettled);
    END IF;
END $$;


--
-- Name: post_sent(meshwork.caller, text[], json); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.post_sent(me meshwork.caller, verdicts text[], signals json, OUT undelivered integer[]) RETURNS integer[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    it record;
    sent record;
BEGIN
    FOR it IN SELECT * FROM json_to_recordset(signals) u(
        turn integer, nth integer, job uuid, handler text, tenant text, "unique" text, address text, signal text, id text, payload text
    ) WHERE verdicts[u.turn] = 'done' LOOP
        sent := meshwork.post_signal(it.job, it.handler, it.tenant, it."unique", it.signal, it.id, it.payload, false);
        IF sent.outcome = 'full' THEN
            -- The mailbox had room before the turn.
            INSERT INTO meshwork.mail (job, source, id, payload, address, at_ms, ready_ms)
            VALUES (sent.job, 'signal ' || it.signal, it.id, it.payload, it.address, me.unix_ms, me.steady_ms);
            PERFORM meshwork.supersede_signal(it.address, sent.job);
        END IF;
        IF sent.outcome IN ('stored', 'full') THEN
            PERFORM meshwork.deliver(sent.job, 'signal ' || it.signal);
        ELSE
            undelivered := undelivered || ARRAY[it.turn, it.nth];
        END IF;
    END LOOP;
END $$;


--
-- Name: post_signal(uuid, text, text, text, text, text, text, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.post_signal(INOUT job uuid, handler text, tenant text, unique_key text, name text, id text, payload text, is_from_sql boolean, OUT outcome text) RETURNS record
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
DECLARE
    source CONSTANT text := 'signal ' || name;
    sent_to text;
    earlier uuid;
    is_repeat boolean;
    wall_ms bigint;
    now_ms bigint;
BEGIN
    IF job IS NULL THEN
        wall_ms := meshwork.unix_ms();
        now_ms := meshwork.steady_ms(wall_ms);
        sent_to := handler || ' ' || tenant || ' ' || name || ' ' || id || chr(10) || unique_key;
        SELECT h.id, m.job, m.is_read OR m.job = h.id INTO job, earlier, is_repeat FROM (SELECT (
            SELECT s.id FROM meshwork.job_states s
            WHERE s.unique_of = handler AND s.tenant = tenant AND s.unique_key = unique_key AND s.state IN (0, 1, 2, 5)
                AND meshwork.is_expired(s, wall_ms, now_ms) IS NOT TRUE
        ) OFFSET 0) h LEFT JOIN (SELECT m.job, m.is_read FROM meshwork.mail m WHERE m.address = sent_to ORDER BY m.is_read DESC LIMIT 1) m ON true;
        IF is_repeat THEN
            job := earlier;
            outcome := 'stored';
            RETURN;
        END IF;
    END IF;
    SELECT CASE WHEN EXISTS (
            SELECT FROM meshwork.mail m WHERE meshwork.is_signal(m, job, source, id) AND (m.is_read OR s.state IN (0, 1, 2, 5)) OFFSET 0
        ) THEN 'stored'
        WHEN s.state IN (4, 6, 7) THEN 'finished'
        WHEN (
            SELECT count(*) FROM meshwork.mail m
            WHERE meshwork.is_pending(m) AND m.job::text || m.source BETWEEN job::text || 'signal ' AND job::text || 'signal!'
        ) >= 1024 THEN 'full' END
    INTO outcome FROM meshwork.job_states s WHERE s.id = job;
    -- A holder can finish between the two statements.
    IF NOT FOUND OR outcome = 'finished' AND sent_to IS NOT NULL THEN
        outcome := 'unknown';
    ELSIF outcome IS NULL THEN
        INSERT INTO meshwork.mail (job, source, id, payload, address, is_from_sql, at_ms, ready_ms)
        VALUES (job, source, id, payload, sent_to, is_from_sql, meshwork.unix_ms(), meshwork.steady_ms(meshwork.unix_ms()));
        outcome := 'stored';
    END IF;
    IF earlier IS NOT NULL AND outcome = 'stored' AND NOT is_from_sql THEN
        PERFORM meshwork.supersede_signal(sent_to, job);
    END IF;
END $$;


--
-- Name: post_steps(bigint, integer, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.post_steps(epoch bigint, lock_ms integer, requests text, OUT responses text[]) RETURNS text[]
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, NULL, NULL);
    settings text := set_config('lock_timeout', lock_ms::text, true) || set_config('meshwork.is_fenced', 'on', true);
    unmarked uuid[];
    declared uuid[];
BEGIN
    WITH steps AS MATERIALIZED (
        SELECT u.*, s.* FROM ROWS FROM (json_to_recordset(requests::json) AS (
            job uuid, token bigint, name text, result text, sleep_ms bigint, ran_ms bigint, declares boolean
        )) WITH ORDINALITY u
        LEFT JOIN LATERAL (
            SELECT s.attempts, s.cancelled, s.has_steps IS NULL OR u.declares AND s.is_declared IS NULL AS is_unmarked FROM meshwork.job_states s
            WHERE s.id = u.job AND s.token = u.token AND s.state + 0 = 2 AND s.started IS NOT NULL FOR NO KEY UPDATE
        ) s ON true
    ),
    stored AS (
        INSERT INTO meshwork.steps (job, token, at_ms, wake_ms, attempt, name, result, ran_ms)
        SELECT u.job, u.token, me.unix_ms, meshwork.after(me.steady_ms, u.sleep_ms), u.attempts, u.name, u.result, u.ran_ms FROM steps u
        WHERE u.attempts IS NOT NULL AND NOT EXISTS (SELECT FROM meshwork.steps o WHERE o.job = u.job AND o.name = u.name OFFSET 0)
        ON CONFLICT DO NOTHING
    )
    SELECT array_agg(CASE WHEN attempts IS NULL THEN '"not_owner"' WHEN cancelled THEN '"last"' ELSE '"stored"' END ORDER BY ordinality),
        array_agg(job) FILTER (WHERE is_unmarked), array_agg(job) FILTER (WHERE is_unmarked AND declares)
    INTO responses, unmarked, declared FROM steps;
    IF unmarked IS NOT NULL THEN
        UPDATE meshwork.job_states s SET has_steps = true, is_declared = s.is_declared OR s.id = ANY (declared) WHERE s.id = ANY (unmarked);
    END IF;
END $$;


--
-- Name: post_unchecked(uuid, text, text, text, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.post_unchecked(job uuid, handler text, tenant text, unique_key text, name text, id text, payload text) RETURNS uuid
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
DECLARE
    sent CONSTANT integer := coalesce(nullif(current_setting('meshwork.unchecked_signals', true), ''), '0');
BEGIN
    job := CASE WHEN sent < 1024 / 2 THEN meshwork.probe_receiver(job, handler, tenant, unique_key) END;
    IF job IS NOT NULL THEN
        PERFORM set_config('meshwork.unchecked_signals', (sent + 1)::text, true);
        INSERT INTO meshwork.mail (job, source, id, payload, address, is_from_sql, at_ms) VALUES (
            job, 'signal ' || name, id, payload, handler || ' ' || tenant || ' ' || name || ' ' || id || chr(10) || unique_key, true, meshwork.unix_ms()
        );
    END IF;
    RETURN job;
END $$;


--
-- Name: post_with_successor(meshwork.caller, record, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.post_with_successor(me meshwork.caller, it record, may_wait boolean, OUT job uuid, OUT outcome text) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    holder uuid;
BEGIN
    WHILE it.successor IS NOT NULL LOOP
        SELECT s.id INTO holder FROM meshwork.job_states s
        WHERE s.unique_of = it.handler AND s.tenant = it.tenant AND s.unique_key = it."unique" AND s.state IN (0, 1, 2, 5)
            AND meshwork.is_expired(s, me.unix_ms, me.steady_ms) IS NOT TRUE;
        IF NOT FOUND THEN
            -- `post_signal` could find a newer holder, which is not locked.
            SELECT m.job INTO job FROM meshwork.mail m
            WHERE m.address = it.handler || ' ' || it.tenant || ' ' || it.signal || ' ' || it.id || chr(10) || it."unique" AND m.is_read LIMIT 1;
            outcome := CASE WHEN FOUND THEN 'stored' ELSE 'unknown' END;
            RETURN;
        ELSIF may_wait THEN
            PERFORM FROM meshwork.job_states s WHERE s.id = holder AND s.state + 0 IN (0, 1, 2, 5) FOR NO KEY UPDATE;
            EXIT WHEN FOUND;
        ELSE
            PERFORM FROM meshwork.job_states s WHERE s.id = holder AND s.state + 0 IN (0, 1, 2, 5) FOR NO KEY UPDATE SKIP LOCKED;
            EXIT WHEN FOUND;
            outcome := 'busy';
            RETURN;
        END IF;
    END LOOP;
    SELECT * INTO job, outcome FROM meshwork.post_signal(it.job, it.handler, it.tenant, it."unique", it.signal, it.id, it.payload, false);
    IF outcome = 'stored' AND job = holder THEN
        UPDATE meshwork.mail m SET successor = it.successor
        WHERE meshwork.is_signal(m, holder, 'signal ' || it.signal, it.id) AND NOT EXISTS (
            SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, m.job, m.source, m.id) AND (r.is_read OR r.successor IS NOT NULL) OFFSET 0
        );
    END IF;
END $$;


--
-- Name: postpone_timers(meshwork.caller, uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.postpone_timers(me meshwork.caller, timers uuid[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH held AS MATERIALIZED (
        SELECT s.id, s.tenant, s.due_ms, (SELECT j.key FROM meshwork.jobs j WHERE j.id = s.id) FROM meshwork.job_states s
        WHERE s.id = ANY (timers) AND s.state + 0 = 2 AND s.owner + 0 = me.node AND s.started IS NULL FOR NO KEY UPDATE SKIP LOCKED
    ),
    kept AS (
        UPDATE meshwork.timers t SET due_by = 1, due_ms = h.due_ms FROM held h
        WHERE t.ctid = (SELECT o.ctid FROM meshwork.timers o WHERE o.tenant = h.tenant AND o.key = h.key COLLATE "C" AND o.job = h.id)
            AND h.due_ms < meshwork.steady_due(t.due_by, t.due_ms, me.unix_ms, me.steady_ms)
    )
    UPDATE meshwork.job_states s SET
        state = 0, owner = NULL, token = s.token + 1, error = NULL, due_by = 1, due_ms = me.steady_ms + 1000
    WHERE s.id = ANY (ARRAY(SELECT id FROM held));
END $$;


--
-- Name: precedes_timer(meshwork.job_states, meshwork.jobs, meshwork.caller, bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.precedes_timer(s meshwork.job_states, j meshwork.jobs, me meshwork.caller, timer_ms bigint, timer_seq bigint) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT j.origin = '(fired)' OR s.error IS NOT NULL
        OR s.state = 2 AND (s.owner = me.node AND j.pinned AND j.key = s.serial_key) IS NOT TRUE
        OR (meshwork.steady_due(s.due_by, s.due_ms, me.unix_ms, me.steady_ms), s.seq) < (timer_ms, timer_seq)
$$;


--
-- Name: probe_receiver(uuid, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.probe_receiver(job uuid, of_handler text, of_tenant text, key text) RETURNS uuid
    LANGUAGE plpgsql
    SET lock_timeout TO '200'
    AS $$
DECLARE
    receiver uuid;
    c record := meshwork.clock();
BEGIN
    -- The new rows are marked as crowded, so that they are not taken for a receiver.
    IF job IS NOT NULL THEN
        INSERT INTO meshwork.job_states AS s (id, stamp, due_ms, token, affinity, handler, priority, state, due_by, tenant, is_crowded)
        VALUES (job, 0, 0, 0, 1, 0, 0, 0, 3, '', true)
        ON CONFLICT (id) DO UPDATE SET stamp = s.stamp
        RETURNING CASE WHEN s.is_crowded IS NULL AND s.state IN (0, 1, 2, 5) THEN s.id END INTO receiver;
    ELSIF octet_length(of_handler || of_tenant || key) <= 2 * 64 + 256 THEN
        INSERT INTO meshwork.job_states AS s (id, stamp, due_ms, token, affinity, handler, priority, state, due_by, tenant, is_crowded, unique_of, unique_key)
        VALUES (gen_random_uuid(), 0, 0, 0, 1, 0, 0, 0, 3, of_tenant, true, of_handler, key)
        ON CONFLICT (unique_of, tenant, unique_key) WHERE unique_key IS NOT NULL AND state IN (0, 1, 2, 5) DO UPDATE SET stamp = s.stamp
        RETURNING CASE WHEN s.is_crowded IS NULL AND meshwork.is_expired(s, c.unix_ms, c.steady_ms) IS NOT TRUE THEN s.id END INTO receiver;
    END IF;
    RAISE SQLSTATE 'MW004';
EXCEPTION
    WHEN SQLSTATE 'MW004' THEN RETURN receiver;
    WHEN serialization_failure OR lock_not_available THEN RETURN (
        SELECT s.id FROM meshwork.job_states s WHERE s.id = coalesce(job, (
            SELECT h.id FROM meshwork.job_states h
            WHERE h.unique_of = of_handler AND h.tenant = of_tenant AND h.unique_key = key AND h.state IN (0, 1, 2, 5)
                AND meshwork.is_expired(h, c.unix_ms, c.steady_ms) IS NOT TRUE
        )) AND s.is_crowded IS NULL AND s.state + 0 IN (0, 1, 2, 5)
    );
END $$;


--
-- Name: promote(meshwork.caller, integer[], bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.promote(me meshwork.caller, lanes integer[], from_ms bigint, OUT promoted bigint, OUT earliest_ms bigint) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH late AS MATERIALIZED (
        SELECT lane, k.*, 1024 / count(*) OVER () + 1 AS share
        FROM unnest(lanes) lane
        CROSS JOIN (VALUES (0, me.unix_ms), (1, me.steady_ms)) k(due_by, now_ms)
        CROSS JOIN LATERAL (
            SELECT FROM meshwork.job_states s WHERE s.state IN (0, 5) AND s.handler = lane AND s.due_by = k.due_by
                AND s.due_ms BETWEEN coalesce(from_ms + k.now_ms - me.steady_ms, 0) AND k.now_ms LIMIT 1
        ) any_job
    ),
    due AS MATERIALIZED (
        SELECT l.id, late.now_ms FROM late CROSS JOIN LATERAL (
            SELECT s.id FROM meshwork.job_states s
            WHERE s.state IN (0, 5) AND s.handler = late.lane AND s.due_by = late.due_by
                AND s.due_ms BETWEEN coalesce(from_ms + late.now_ms - me.steady_ms, 0) AND late.now_ms
                AND meshwork.may_take(s, me)
            ORDER BY s.due_ms LIMIT late.share FOR NO KEY UPDATE SKIP LOCKED
        ) l
    ),
    changed AS (
        UPDATE meshwork.job_states s SET state = 1, due_by = 1, due_ms = greatest(s.due_ms + me.steady_ms - due.now_ms, 0),
            error = CASE WHEN s.state <> 0 THEN s.error END
        FROM due WHERE s.id = ANY (ARRAY[due.id]) RETURNING s.due_ms
    )
    SELECT count(*), min(due_ms) INTO promoted, earliest_ms FROM changed;
END $$;


--
-- Name: queue_fronts(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.queue_fronts() RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    fronts uuid[] := string_to_array(current_setting('meshwork.fronts'), ',');
BEGIN
    UPDATE meshwork.job_states s SET state = 1 WHERE s.id = ANY (fronts) AND s.state + 0 = 0 AND s.due_by + 0 = 1;
END $$;


--
-- Name: queued_lanes(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.queued_lanes() RETURNS TABLE(lane integer)
    LANGUAGE sql STABLE
    AS $$
    WITH RECURSIVE lanes(lane) AS (
        SELECT 0
        UNION ALL SELECT (SELECT s.handler + 0 FROM meshwork.job_states s WHERE s.state = 1 AND s.handler + 0 > l.lane ORDER BY 1 LIMIT 1)
        FROM lanes l WHERE l.lane IS NOT NULL
    )
    SELECT lane FROM lanes WHERE lane > 0
$$;


--
-- Name: read_events(uuid, text[], text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.read_events(flow uuid, sources text[], steps text[]) RETURNS TABLE(is_deadline boolean, subject text, happened_ms bigint)
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
DECLARE
    c record := meshwork.clock();
BEGIN
    RETURN QUERY SELECT e.is_step, e.name, greatest(e.ms - c.steady_ms + c.unix_ms, 0) FROM (
        SELECT false AS is_step, u.name, a.ms, a.nth FROM unnest(sources) u(name) CROSS JOIN LATERAL (
            SELECT (array_agg(m.ready_ms ORDER BY m.seq))[1] AS ms, min(m.seq) AS nth FROM meshwork.mail m
            WHERE u.name LIKE 'signal %' AND meshwork.is_pending(m) AND m.job::text || m.source = flow::text || u.name
                AND NOT EXISTS (SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, flow, u.name, m.id) AND r.is_read OFFSET 0)
            GROUP BY m.id
            UNION ALL SELECT max(m.ready_ms), max(m.seq) FROM meshwork.mail m
            WHERE u.name NOT LIKE 'signal %' AND NOT meshwork.has_pending(flow, u.name) AND m.job = flow AND m.source = u.name HAVING count(*) > 0
        ) a
        UNION ALL SELECT true, u.name, d.wake_ms, u.nth FROM unnest(steps) WITH ORDINALITY u(name, nth) CROSS JOIN LATERAL (
            SELECT w.wake_ms FROM meshwork.steps w WHERE w.job = flow AND w.name = u.name AND w.wake_ms <= c.steady_ms OFFSET 0
        ) d
    ) e WHERE e.ms IS NOT NULL ORDER BY CASE WHEN NOT e.is_step THEN e.ms END, e.nth;
END $$;


--
-- Name: read_flow(meshwork.caller, uuid, bigint, bigint, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.read_flow(me meshwork.caller, flow uuid, known_run bigint, since bigint, knows_declared boolean) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN coalesce((
        SELECT '[' || concat_ws(
            ',', coalesce(s.run, 1), coalesce(s.fresh_run, 1),
            CASE WHEN s.is_declared AND NOT knows_declared THEN 4294967295 ELSE coalesce(s.version, 0) END,
            (s.awaited AND meshwork.has_compensations(flow, true))::text, (s.cancelled AND s.state = 2)::text,
            meshwork.read_steps(me, flow, NULL, k.token), (k.token > 0)::text, me.steady_ms,
            to_json(ARRAY(SELECT w.name FROM meshwork.steps w WHERE s.has_quiet_waits AND w.job = flow AND w.token >= k.token AND w.is_quiet)),
            (s.has_output IS TRUE)::text, CASE WHEN knows_declared THEN (s.is_declared IS TRUE)::text END
        ) || ']' FROM meshwork.job_states s,
            LATERAL (SELECT CASE WHEN coalesce(s.run, 1) = known_run AND since >= me.token_floor THEN since ELSE 0 END AS token) k
        WHERE s.id = flow
    ), 'null');
END $$;


--
-- Name: read_revisions(uuid[], bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.read_revisions(ids uuid[], since bigint, lock_ms bigint, OUT writes bigint, OUT revisions bigint[]) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    settings text := set_config('lock_timeout', lock_ms::text, true);
BEGIN
    SELECT pg_snapshot_xmax(c.seen)::text::bigint - (SELECT count(*) FROM pg_snapshot_xip(c.seen))
        - (SELECT coalesce(sum(n.renewals), 0) FROM meshwork.nodes n)
        + (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint
    INTO writes FROM pg_current_snapshot() c(seen) WHERE NOT pg_is_in_recovery();
    IF writes = since THEN
        revisions := '{}';
        RETURN;
    END IF;
    revisions := ARRAY(
        SELECT coalesce((
            SELECT s.xmin::text::bigint # coalesce(CASE WHEN s.has_output THEN (
                SELECT o.next_offset << 32 FROM meshwork.output o WHERE o.job = s.id ORDER BY o.next_offset DESC LIMIT 1
            ) END, 0) FROM meshwork.job_states s WHERE s.id = u.id
        ), 0) FROM unnest(ids) WITH ORDINALITY u(id, nth) ORDER BY u.nth
    );
END $$;


--
-- Name: read_steps(meshwork.caller, uuid, text, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.read_steps(me meshwork.caller, of_job uuid, of_name text, since bigint) RETURNS json
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN array_to_json(ARRAY(
        SELECT json_build_array(s.name, s.attempt, s.at_ms, s.result, s.wake_ms - me.steady_ms, s.awaits)
        FROM meshwork.steps s WHERE s.job = of_job AND s.token >= since AND (s.name = of_name) IS NOT FALSE ORDER BY s.seq
    ));
END $$;


--
-- Name: read_turn(meshwork.caller, record); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.read_turn(me meshwork.caller, it record) RETURNS json
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN json_build_array((
        SELECT json_build_object('version', a.version, 'record', CASE WHEN a.version <> it.known THEN a.record END)
        FROM meshwork.states a WHERE a.tenant = it.tenant AND a.key = it.key
    ), CASE WHEN it.max > 0 AND EXISTS (
        SELECT FROM meshwork.job_states s WHERE s.tenant = it.tenant AND s.serial_key = it.key AND s.state IN (0, 1, 2, 5)
            AND s.due_by & 2 = 2
    ) THEN ARRAY(SELECT encode(unnest(f.jobs), 'hex') FROM meshwork.followers(me, it.tenant, it.key, it.max, NULL, NULL) f) ELSE '{}' END);
END $$;


--
-- Name: recall_claim(meshwork.caller, int8range); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.recall_claim(me meshwork.caller, stamps int8range, OUT jobs bytea[], OUT gates text[], OUT scarce text[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    SELECT array_agg(meshwork.whole(s, j, me.steady_ms) ORDER BY s.stamp) INTO jobs
    FROM meshwork.job_states s JOIN meshwork.jobs j ON j.id = ANY (ARRAY[s.id])
    WHERE s.state = 2 AND s.owner = me.node AND s.stamp <@ stamps;
    IF jobs IS NOT NULL AND me.limit_scopes > 0 THEN
        SELECT e.gates, e.scarce INTO gates, scarce FROM meshwork.end_gating(
            me, meshwork.lock_gates(me, meshwork.begin_gating('empty', NULL), meshwork.held_gates(me, stamps)), 0
        ) e;
    END IF;
END $$;


--
-- Name: received_payload(text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.received_payload(result text) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN starts_with(result, '{"source":"signal ')
        THEN left(substr(result, strpos(result, '"values":[') + length('"values":[')), -length(']}')) END
$$;


--
-- Name: record_defaults(integer, text[], text[], bigint[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.record_defaults(of_node integer, names text[], queues text[], attempts bigint[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF EXISTS (SELECT FROM unnest(names) name WHERE (meshwork.defaults_of(name)).handler IS NULL) THEN
        PERFORM meshwork.request_defaults();
    END IF;
    INSERT INTO meshwork.handler_defaults (handler, nth, node, generation, queue, max_attempts)
        SELECT u.name, (SELECT coalesce(max(d.nth), 0) + 1 FROM meshwork.handler_defaults d WHERE d.handler = u.name),
            of_node, (SELECT n.generation FROM meshwork.nodes n WHERE n.seq = of_node), u.queue, u.max_attempts
        FROM unnest(names, queues, attempts) u(name, queue, max_attempts);
    DELETE FROM meshwork.handler_defaults WHERE ctid = ANY (ARRAY(
        SELECT d.ctid FROM meshwork.handler_defaults d
        WHERE d.handler = ANY (names)
            AND (SELECT n.generation <> d.generation OR n.reaped FROM meshwork.nodes n WHERE n.seq = d.node)
        FOR UPDATE SKIP LOCKED
    ));
END $$;


--
-- Name: record_step(text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.record_step(step text) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    it record;
    attempt_number integer;
    setting text;
BEGIN
    SELECT * INTO it FROM json_to_record(step::json) u(job uuid, token bigint, name text, result text, declares boolean);
    SELECT s.attempts INTO attempt_number FROM meshwork.job_states s
        WHERE s.id = it.job AND s.token = it.token AND s.state + 0 = 2 AND s.started IS NOT NULL;
    IF NOT FOUND THEN
        RAISE 'the step `%` was not stored, because this attempt no longer owns the job', it.name USING ERRCODE = 'MW001';
    END IF;
    IF it.declares THEN
        -- `fence_step` marks the flow, because its row must not be locked before the commit.
        setting := set_config('meshwork.declared_flow', it.job::text, true);
    END IF;
    INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result, ran_ms)
        SELECT it.job, it.token, meshwork.unix_ms(), attempt_number, it.name, it.result,
            greatest(ceil(1000 * extract(epoch FROM clock_timestamp() - transaction_timestamp())), 0)
        WHERE NOT EXISTS (SELECT FROM meshwork.steps o WHERE o.job = it.job AND o.name = it.name)
        ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        RAISE 'the step `%` is already stored, and the next attempt will get its result', it.name USING ERRCODE = 'MW001';
    END IF;
END $$;


--
-- Name: refund(meshwork.caller, jsonb, bigint[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.refund(me meshwork.caller, released jsonb, done bigint[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH undone AS MATERIALIZED (
        SELECT v.scope, v.name, count(*) AS starts, greatest(me.steady_ms - min(s.due_ms + u.due_for_ms), 0) AS held_ms
        FROM ROWS FROM (jsonb_to_recordset(released) AS (id uuid, due_for_ms bigint)) WITH ORDINALITY u
        JOIN meshwork.job_states s ON s.id = ANY (ARRAY[u.id])
        CROSS JOIN meshwork.names_of(me.limit_scopes >> 4, s.limit_key, s.tenant, s.queue, s.handler) v
        WHERE u.ordinality = ANY (done) AND u.due_for_ms IS NOT NULL GROUP BY 1, 2
    ),
    -- Parked jobs would otherwise wait for the token that was next.
    woken AS (
        INSERT INTO meshwork.limit_wakes (key, lane)
        SELECT DISTINCT w.key, w.lane FROM meshwork.limit_wakes w WHERE w.key = ANY (ARRAY(SELECT name FROM undone WHERE scope = 0))
    )
    UPDATE meshwork.limit_buckets b SET full_us = b.full_us - greatest(u.starts * b.interval_us - 1000 * u.held_ms, 0)
    FROM undone u WHERE b.ctid = (
        SELECT l.ctid FROM meshwork.limit_buckets l WHERE l.scope = u.scope AND l.name = u.name FOR UPDATE SKIP LOCKED
    );
END $$;


--
-- Name: relate_jobs(jsonb, bigint[], uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.relate_jobs(related jsonb, made bigint[], holders uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    unsettled uuid[];
BEGIN
    WITH u AS MATERIALIZED (
        SELECT * FROM jsonb_to_recordset(related)
            u(position bigint, id uuid, tenant text, serial_key text, after jsonb)
        WHERE (u.position IN (SELECT unnest(made))) IS TRUE
    ),
    waits AS (
        INSERT INTO meshwork.prerequisites (job, nth, other, must_succeed, is_noted)
        SELECT u.id, a.ordinality - 1, coalesce(holders[a.via], a.id), a.must_succeed,
            (a.via IN (SELECT unnest(made))) IS TRUE
        FROM u, ROWS FROM (jsonb_to_recordset(u.after) AS (id uuid, via integer, must_succeed boolean)) WITH ORDINALITY a
        RETURNING job, is_noted
    )
    SELECT ARRAY(
        -- The other jobs of a serial key are behind the first.
        (SELECT DISTINCT ON (tenant, serial_key) id FROM u WHERE serial_key IS NOT NULL
            ORDER BY tenant, serial_key, position)
        UNION SELECT job FROM waits WHERE NOT is_noted
    ) INTO unsettled;
    RETURN unsettled;
END $$;


--
-- Name: release_followers(uuid[], uuid[], integer[], boolean, bigint, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.release_followers(jobs uuid[], waiting uuid[], nths integer[], may_wait boolean, queue_ms bigint, INOUT room integer, OUT failed uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    tenants text[];
    keys text[];
    names text[];
    finished uuid[];
    lanes integer[];
BEGIN
    SELECT array_agg(s.tenant) FILTER (WHERE s.serial_key IS NOT NULL),
        array_agg(s.serial_key) FILTER (WHERE s.serial_key IS NOT NULL),
        array_agg(s.tenant || ' ' || s.serial_key) FILTER (WHERE s.serial_key IS NOT NULL),
        array_agg(s.id) FILTER (WHERE s.awaited AND s.state IN (4, 6, 7)),
        array_agg(s.handler) FILTER (WHERE s.state + 0 = 4 AND s.owner IS NOT NULL)
    INTO tenants, keys, names, finished, lanes FROM meshwork.job_states s WHERE s.id = ANY (jobs);
    IF finished IS NOT NULL THEN
        SELECT waiting || array_agg(p.job), nths || array_agg(p.nth) INTO waiting, nths FROM (
            SELECT p.job, p.nth FROM unnest(finished) u(id) CROSS JOIN LATERAL (
                SELECT p.job, p.nth FROM meshwork.prerequisites p WHERE p.other = u.id AND p.is_noted AND NOT p.has_ended OFFSET 0
            ) p LIMIT room
        ) p;
    END IF;
    IF NOT meshwork.lock_slots(names || waiting::text[], may_wait) THEN
        PERFORM meshwork.leave_unsettled(jobs);
        RETURN;
    END IF;
    IF keys IS NOT NULL THEN
        PERFORM meshwork.advance_keys(tenants, keys, queue_ms, lanes);
    END IF;
    IF waiting IS NOT NULL THEN
        failed := meshwork.close_links(waiting, nths);
        room := room - cardinality(waiting);
        INSERT INTO meshwork.unsettled (job) SELECT u.id FROM unnest(finished) u(id) WHERE EXISTS (
            SELECT FROM meshwork.prerequisites p WHERE p.other = u.id AND p.is_noted AND NOT p.has_ended OFFSET 0
        );
    END IF;
END $$;


--
-- Name: release_jobs(meshwork.caller, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.release_jobs(me meshwork.caller, claims jsonb, OUT done bigint[], OUT followed uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH changed AS (
        UPDATE meshwork.job_states s SET state = CASE WHEN s.cancelled THEN 7 ELSE 1 END, finished_ms = CASE WHEN s.cancelled THEN me.unix_ms END, owner = NULL, started = NULL, token = s.token + 1, attempts = s.attempts - u.is_started::integer
        FROM ROWS FROM (jsonb_to_recordset(claims) AS (id uuid, token bigint, is_started boolean)) WITH ORDINALITY u
        WHERE s.id = ANY (ARRAY[u.id]) AND s.token = u.token AND s.state + 0 = 2 AND s.owner + 0 = me.node
            AND (s.started IS NOT NULL) = u.is_started AND (s.expires_ms IS NULL OR NOT meshwork.is_being_expired(s))
        RETURNING u.ordinality AS nth, s.id, s.cancelled AND (s.serial_key IS NOT NULL OR s.awaited) AS is_followed
    )
    SELECT array_agg(nth), array_agg(id) FILTER (WHERE is_followed) INTO done, followed FROM changed;
END $$;


--
-- Name: renew(bigint, text, bigint, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.renew(epoch bigint, name text, of_generation bigint, memory text, OUT renewed bigint, OUT oldest_version integer, OUT ids uuid[], OUT tokens bigint[], OUT is_untidy boolean, OUT is_drain_requested boolean) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, name, of_generation);
BEGIN
    UPDATE meshwork.nodes n SET renewals = n.renewals + 1, renewed_ms = me.unix_ms
        WHERE me.is_live AND n.seq = me.node AND n.generation = of_generation AND NOT n.reaped
        RETURNING n.renewals, n.must_drain INTO renewed, is_drain_requested;
    oldest_version := (SELECT s.oldest FROM meshwork.store s);
    SELECT array_agg(s.id), array_agg(s.token) INTO ids, tokens FROM meshwork.job_states s
        WHERE s.state = 2 AND s.owner = me.node AND s.cancelled AND s.started IS NOT NULL;
    is_untidy := meshwork.is_untidy(me, memory::jsonb);
END $$;


--
-- Name: reopen_entries(uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.reopen_entries(jobs uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    UPDATE meshwork.mail m SET ready_ms = NULL, payload = NULL WHERE m.child = ANY (jobs) AND m.child IS NOT NULL AND m.source NOT LIKE 'adopted%';
    RETURN meshwork.admit_undoers(ARRAY(
        SELECT m.child FROM meshwork.mail m WHERE m.child = ANY (jobs) AND m.child IS NOT NULL
            AND EXISTS (SELECT FROM meshwork.undoers u WHERE u.job = m.job OFFSET 0)
    ));
END $$;


--
-- Name: replace_dead(meshwork.debounced); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.replace_dead(front meshwork.debounced) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    dead uuid[] := ARRAY(SELECT d.job FROM meshwork.debounced d WHERE d.key = front.key AND d.role + 0 = 3);
BEGIN
    IF dead = '{}' THEN
        RETURN;
    END IF;
    dead := ARRAY(
        SELECT s.id FROM meshwork.job_states s WHERE s.id = ANY (dead) AND s.state + 0 = 6
            AND (front.source <> 'replay' OR s.seq + 0 < (SELECT f.seq FROM meshwork.job_states f WHERE f.id = front.job))
        FOR NO KEY UPDATE SKIP LOCKED
    );
    UPDATE meshwork.job_states s SET replaced_by = front.job WHERE s.id = ANY (dead);
    DELETE FROM meshwork.debounced d WHERE d.job = ANY (dead);
END $$;


--
-- Name: replace_job(uuid, uuid, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.replace_job(job uuid, leader uuid, burst bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    UPDATE meshwork.job_states s SET state = 0, due_by = 3, owner = NULL, error = NULL, replaced_by = leader
        WHERE s.id = replace_job.job;
    UPDATE meshwork.debounced d SET role = 2, turn = burst WHERE d.job = replace_job.job;
END $$;


--
-- Name: report_end(meshwork.job_states); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.report_end(it meshwork.job_states) RETURNS TABLE(parent uuid, of_source text)
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN QUERY UPDATE meshwork.mail m SET ready_ms = meshwork.steady_ms(meshwork.unix_ms()), payload = meshwork.outcome_json(it)
    WHERE m.child = it.id AND m.ready_ms IS NULL RETURNING m.job, m.source;
END $$;


--
-- Name: report_successes(uuid[], boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.report_successes(INOUT jobs uuid[], are_own boolean, OUT mail text[]) RETURNS record
    LANGUAGE plpgsql
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
DECLARE
    it record;
    delivered text;
BEGIN
    -- The update is complete before the loop begins.
    FOR it IN
        UPDATE meshwork.mail m SET ready_ms = meshwork.steady_ms(meshwork.unix_ms()), payload = meshwork.outcome_json(s)
        FROM meshwork.job_states s
        WHERE s.id = ANY (jobs) AND s.state + 0 = 4 AND m.child = ANY (ARRAY[s.id]) AND m.child IS NOT NULL AND m.ready_ms IS NULL
        RETURNING m.job, m.source, s.id, s.owner, s.serial_key IS NULL AND NOT meshwork.has_family(s)
            AND NOT EXISTS (SELECT FROM meshwork.prerequisites p WHERE p.other = s.id OFFSET 0) AS is_done
    LOOP
        IF delivered IS DISTINCT FROM it.job::text || it.source THEN
            delivered := it.job::text || it.source;
            IF meshwork.deliver(it.job, it.source, CASE WHEN are_own THEN it.owner END) THEN
                mail := mail || concat_ws(' ', '@', it.job, it.source);
            END IF;
        END IF;
        jobs := CASE WHEN it.is_done THEN array_remove(jobs, it.id) ELSE jobs END;
    END LOOP;
    IF are_own AND jobs <> '{}' THEN
        -- Most flows that succeed leave nothing to settle.
        jobs := ARRAY(SELECT u.id FROM unnest(jobs) u(id) WHERE (
            SELECT s.state = 4 AND s.has_steps AND s.serial_key IS NULL AND (s.cancelled OR s.undone OR s.undoes) IS NOT TRUE
                AND NOT EXISTS (SELECT FROM meshwork.prerequisites p WHERE p.other = s.id OFFSET 0)
                AND NOT EXISTS (SELECT FROM meshwork.debounced d WHERE d.job = s.id OFFSET 0)
                AND NOT EXISTS (SELECT FROM meshwork.mail m WHERE m.job = s.id AND m.source LIKE 'undo %' OFFSET 0)
                AND (s.unique_key IS NULL OR NOT EXISTS (SELECT FROM meshwork.mail m WHERE meshwork.is_passable(m, s.id) OFFSET 0))
            FROM meshwork.job_states s WHERE s.id = u.id
        ) IS NOT TRUE);
    END IF;
END $$;


--
-- Name: request_defaults(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.request_defaults() RETURNS void
    LANGUAGE sql
    AS $$
    INSERT INTO meshwork.unsettled (job) VALUES ('00000000-0000-0000-0000-000000000000')
$$;


--
-- Name: reschedule(uuid, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.reschedule(flow uuid, token_step integer) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    UPDATE meshwork.job_states s SET
        state = 0, due_by = s.due_by & (2 | 4) | 1, due_ms = meshwork.steady_ms(meshwork.unix_ms()),
        owner = NULL, started = NULL, attempts = 0, crashes = 0, lapses = 0, suspect = false, error = NULL, progress = NULL, expires_by = NULL, expires_ms = NULL, token = s.token + token_step
    WHERE s.id = flow;
END $$;


--
-- Name: reserve_keys(uuid[], text[], text[], text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.reserve_keys(ids uuid[], handlers text[], tenants text[], keys text[]) RETURNS uuid[]
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    holders uuid[] := array_fill(NULL::uuid, ARRAY[cardinality(keys)]);
    it record;
BEGIN
    FOR it IN
        SELECT * FROM unnest(ids, handlers, tenants, keys) WITH ORDINALITY u(id, handler, tenant, key, nth)
        -- `enqueue` explains what is wrong with the others.
        WHERE octet_length(u.handler || u.tenant || u.key) <= 2 * 64 + 256
        ORDER BY u.handler COLLATE "C", u.tenant COLLATE "C", u.key COLLATE "C", u.nth
    LOOP
        IF meshwork.has_fixed_snapshot() THEN
            holders[it.nth] := meshwork.snapshot_conflict(it.id, it.handler, it.tenant, it.key);
        END IF;
        FOR tries IN 1..9 LOOP
            EXIT WHEN holders[it.nth] IS NOT NULL OR meshwork.take_key(it.id, it.handler, it.tenant, it.key);
            holders[it.nth] := meshwork.conflicting_job(it.id, it.handler, it.tenant, it.key);
        END LOOP;
    END LOOP;
    RETURN holders;
END $$;


--
-- Name: reserved(meshwork.caller, meshwork.range, smallint, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.reserved(me meshwork.caller, r meshwork.range, level smallint, most integer) RETURNS text[]
    LANGUAGE plpgsql
    SET enable_sort TO 'off'
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT concat_ws(
            ' ', (SELECT n.id FROM meshwork.nodes n WHERE n.seq = o.affinity), level,
            greatest(me.steady_ms - min(o.due_ms), 0), r.tenant
        ) FROM (
            SELECT s.affinity, s.has_key, s.due_ms FROM meshwork.job_states s
            WHERE s.state = 1 AND s.handler + 0 = r.lane AND s.priority = level
                AND s.tenant = r.tenant AND (s.due_ms, s.seq) >= (r.from_ms, r.from_seq)
                AND meshwork.may_take(s, me)
            ORDER BY s.due_ms, s.seq LIMIT most
        ) o WHERE o.has_key AND o.affinity <> me.node GROUP BY o.affinity
    );
END $$;


--
-- Name: resume(bigint, bigint, text, bigint, bigint, uuid[], bigint[], smallint[], bigint[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.resume(store_id bigint, known_epoch bigint, name text, known_generation bigint, known_renewals bigint, ids uuid[], tokens bigint[], steps smallint[], ages_ms bigint[]) RETURNS meshwork.store
    LANGUAGE plpgsql
    AS $$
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


--
-- Name: rewind(uuid, text, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.rewind(flow uuid, first_step text, is_revived boolean, OUT followed uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    first_seq bigint := (SELECT w.seq FROM meshwork.steps w WHERE w.job = flow AND w.name = first_step);
    sources text[] := meshwork.sources_from(flow, first_step);
BEGIN
    PERFORM meshwork.note_readers(flow);
    WITH gone AS (DELETE FROM meshwork.steps w WHERE w.job = flow AND w.seq >= first_seq RETURNING w.seq, w.result),
    received AS MATERIALIZED (SELECT jsonb_object_agg(g.seq, meshwork.received_payload(g.result)) AS payloads FROM gone g)
    UPDATE meshwork.mail m SET is_read = false, read_by = NULL, payload = coalesce(m.payload, (SELECT payloads FROM received) ->> m.read_by::text)
    WHERE m.job = flow AND (SELECT payloads FROM received) ? m.read_by::text;
    UPDATE meshwork.steps w SET is_quiet = NULL WHERE w.job = flow AND w.is_quiet;

    followed := (meshwork.stop_stragglers(flow, ARRAY(
        SELECT m.child FROM meshwork.mail m WHERE m.job = flow AND m.source = ANY (sources) AND m.is_attached
    ), true)).followed;
    DELETE FROM meshwork.mail m WHERE m.job = flow AND m.source = ANY (sources) AND NOT m.is_attached;
    UPDATE meshwork.mail m SET source = 'adopted', payload = NULL, ready_ms = 0 WHERE m.job = flow AND m.source = ANY (sources);

    UPDATE meshwork.job_states s SET run = coalesce(s.run, 1) + 1,
        is_declared = CASE WHEN EXISTS (SELECT FROM meshwork.steps w WHERE w.job = flow) THEN s.is_declared END
    WHERE s.id = flow;
    PERFORM meshwork.reschedule(flow, 1) WHERE NOT is_revived;
    followed := followed || flow;
END $$;


--
-- Name: route(uuid[], text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.route(ids uuid[], nodes text[]) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
BEGIN
    WITH moved AS MATERIALIZED (
        SELECT l.id, (SELECT n.seq FROM meshwork.nodes n WHERE n.id = u.node) AS node
        FROM unnest(ids, nodes) u(id, node) CROSS JOIN LATERAL (
            SELECT s.id FROM meshwork.job_states s WHERE s.id = u.id AND s.state + 0 = 1 FOR NO KEY UPDATE SKIP LOCKED
        ) l
    )
    UPDATE meshwork.job_states s SET affinity = m.node FROM moved m WHERE s.id = ANY (ARRAY[m.id]) AND m.node IS NOT NULL;
    RETURN true;
END $$;


--
-- Name: limits; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.limits (
    scope smallint NOT NULL,
    pattern text NOT NULL COLLATE pg_catalog."C",
    concurrency integer,
    rate integer,
    per_ms bigint,
    burst integer,
    is_default boolean NOT NULL
);


--
-- Name: rule(integer, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.rule(of_scope integer, name text) RETURNS SETOF meshwork.limits
    LANGUAGE sql STABLE
    AS $$
    SELECT * FROM meshwork.limits l WHERE l.scope = of_scope AND l.pattern = name
    UNION ALL (
        SELECT * FROM meshwork.limits l
        WHERE l.scope = of_scope AND right(l.pattern, 1) = '*' AND left(l.pattern, -1) <= name
            AND starts_with(name, left(l.pattern, -1))
        ORDER BY left(l.pattern, -1) DESC LIMIT 1
    )
    LIMIT 1
$$;


--
-- Name: save_step(meshwork.caller, record); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.save_step(me meshwork.caller, it record, OUT saved json, OUT followed uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    flow record;
    known meshwork.steps;
    tied record;
BEGIN
    SELECT s.attempts, s.cancelled, s.has_steps, s.is_declared, s.awaited, s.undoes, s.version, s.tenant,
        CASE WHEN coalesce(it.tie, it.awaits) IS NOT NULL THEN s.serial_key END AS held_key
    INTO flow FROM meshwork.job_states s
    WHERE s.id = it.job AND s.token = it.token AND s.state + 0 = 2 AND s.started IS NOT NULL FOR NO KEY UPDATE;
    -- Only a new statement sees what the previous holder of the lock has stored.
    SELECT * INTO known FROM meshwork.steps o WHERE o.job = it.job AND o.name = it.name;
    IF flow.cancelled IS NULL OR flow.cancelled AND (it.awaits IS NOT NULL OR NOT FOUND AND it.tie <> 'undo') THEN
        saved := CASE WHEN flow.cancelled THEN '"cancelled"' ELSE '"not_owner"' END;
        RETURN;
    END IF;
    IF flow.has_steps IS NULL OR it.renews_attempts OR NOT flow.awaited AND coalesce(it.tie, flow.held_key) IS NOT NULL
        OR it.version <> coalesce(flow.version, 0) OR it.declares AND flow.is_declared IS NULL
    THEN
        it.version := CASE WHEN known.seq IS NULL THEN it.version END;
        UPDATE meshwork.job_states s SET
            has_steps = true, awaited = s.awaited OR coalesce(it.tie, flow.held_key) IS NOT NULL,
            attempts = CASE WHEN it.renews_attempts THEN 1 ELSE s.attempts END,
            version = nullif(coalesce(it.version, s.version), 0), is_declared = s.is_declared OR it.declares
        WHERE s.id = it.job;
    END IF;
    IF flow.held_key IS NOT NULL THEN
        INSERT INTO meshwork.holds VALUES (it.job, flow.tenant, flow.held_key) ON CONFLICT DO NOTHING;
    END IF;
    IF known.seq IS NULL THEN
        IF it.tie IS NOT NULL THEN
            tied := meshwork.tie_jobs(me, it, flow.undoes);
            saved := tied.saved;
            followed := tied.followed;
        END IF;
        IF it.withdraws IS NOT NULL THEN
            PERFORM meshwork.withdraw_steps(it.job, it.token, it.withdraws);
        END IF;
        IF it.awaits IS NULL THEN
            INSERT INTO meshwork.steps (job, token, at_ms, wake_ms, attempt, name, result, ran_ms, has_undo)
            VALUES (it.job, it.token, me.unix_ms, meshwork.after(me.steady_ms, it.sleep_ms), flow.attempts, it.name, it.result, it.ran_ms, it.tie = 'undo');
        END IF;
    END IF;
    saved := CASE WHEN flow.cancelled THEN '"last"' WHEN it.awaits IS NULL THEN coalesce(saved, '"stored"')
        WHEN known.result IS NOT NULL THEN json_build_object('answered', known.result)
        ELSE meshwork.poll_wait(me.unix_ms, it.job, it.token, it.name, it.awaits, it.sleep_ms, it.room, known, flow.attempts) END;
    IF known.seq IS NULL AND it.forgets IS NOT NULL THEN
        PERFORM meshwork.forget_steps(it.job, it.forgets, it.name);
    END IF;
END $$;


--
-- Name: scarce_first(integer, meshwork.candidate[], text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.scarce_first(scopes integer, chosen meshwork.candidate[], scarce text[]) RETURNS meshwork.candidate[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT chosen[c.ordinality] FROM unnest(chosen) WITH ORDINALITY c JOIN meshwork.job_states s ON s.ctid = c.place
        ORDER BY NOT EXISTS (
            SELECT FROM meshwork.names_of(scopes, s.limit_key, s.tenant, s.queue, s.handler) v
            WHERE v.scope || ' ' || v.name = ANY (scarce) OFFSET 0
        ), c.ordinality
    );
END $$;


--
-- Name: scarce_gates(meshwork.gating); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.scarce_gates(gating meshwork.gating) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT r.key FROM jsonb_each(gating.rooms) r WHERE CASE WHEN r.value = '0' AND gating.locked ? r.key THEN
            r.key NOT LIKE '0 %' OR r.key = ANY (gating.contested) OR EXISTS (
                SELECT FROM meshwork.job_states s
                WHERE s.limit_key = substr(r.key, 3) AND s.due_by + 0 = 9 AND s.state + 0 IN (0, 5) OFFSET 0
            )
        END
    );
END $$;


--
-- Name: server(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.server() RETURNS bigint
    LANGUAGE sql STABLE
    AS $$
    SELECT (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint
        + 'meshwork.store'::regclass::oid::bigint
$$;


--
-- Name: server_ms(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.server_ms() RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT (date_part('epoch', clock_timestamp()) * 1000)::bigint
$$;


--
-- Name: settle(uuid[], integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.settle(jobs uuid[], most integer) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM meshwork.settle(jobs, most, NULL);
END $$;


--
-- Name: settle(uuid[], integer, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.settle(jobs uuid[], most integer, queue_ms bigint) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
DECLARE
    has_bursts boolean;
    has_parents boolean;
    has_families boolean;
BEGIN
    -- A deleted job may still be unwinding.
    SELECT EXISTS (SELECT FROM meshwork.debounced d WHERE d.job = ANY (jobs[:most])),
        EXISTS (SELECT FROM meshwork.mail m WHERE m.child = ANY (jobs[:most]) AND m.child IS NOT NULL AND m.ready_ms IS NULL),
        EXISTS (SELECT FROM unnest(jobs[:most]) u(id) WHERE (SELECT meshwork.has_family(s) FROM meshwork.job_states s WHERE s.id = u.id) IS NOT FALSE)
    INTO has_bursts, has_parents, has_families;
    IF has_parents AND cardinality(jobs) <= most THEN
        jobs := (meshwork.report_successes(jobs, false)).jobs;
        IF jobs = '{}' THEN
            RETURN;
        END IF;
    END IF;
    IF has_bursts THEN
        jobs := jobs || (meshwork.settle_bursts(jobs, most)).followed;
    END IF;
    IF has_parents OR has_families THEN
        jobs := jobs || meshwork.settle_mail(jobs[:most], 2 * most);
    END IF;
    PERFORM meshwork.settle_waits(jobs, most, queue_ms);
    IF current_setting('meshwork.fronts', true) <> '' THEN
        PERFORM meshwork.queue_fronts();
    END IF;
    IF current_setting('meshwork.joining', true) <> '' THEN
        PERFORM meshwork.join_keys(queue_ms);
    END IF;
END $$;


--
-- Name: settle_briefly(uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.settle_briefly(jobs uuid[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM meshwork.settle(jobs, 512, NULL);
EXCEPTION WHEN lock_not_available THEN
    PERFORM meshwork.settle_soon(jobs, NULL);
END $$;


--
-- Name: settle_bursts(uuid[], integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.settle_bursts(jobs uuid[], most integer, OUT room integer, OUT followed uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    is_urgent boolean := false;
    it record;
    step record;
BEGIN
    room := most;
    FOR it IN
        SELECT d.key, array_agg(d.job) AS changed
        FROM (SELECT d.key, d.job FROM meshwork.debounced d WHERE d.job = ANY (jobs[:most]) OFFSET 0) d GROUP BY d.key
    LOOP
        IF room > 0 AND pg_try_advisory_xact_lock(meshwork.lock_class('meshwork.debounced'), hashtext(it.key) & 1023) THEN
            step := meshwork.settle_key(it.key, it.changed, room);
            room := step.room;
            followed := followed || step.followed;
            CONTINUE WHEN step.is_done;
            -- Only the leaders and the arrivals can have work left.
            it.changed := ARRAY(
                SELECT d.job FROM meshwork.debounced d WHERE d.job = ANY (it.changed) AND d.role = 0
                UNION ALL SELECT d.job FROM meshwork.debounced d WHERE d.key = it.key AND d.role + 0 = 1
            );
        END IF;
        -- What is left of the room may be too little for one copy of a large result.
        is_urgent := room <= most / 4;
        PERFORM meshwork.leave_unsettled(it.changed);
    END LOOP;
    IF is_urgent THEN
        PERFORM pg_notify('meshwork', 'sql -32768 0');
    END IF;
END $$;


--
-- Name: settle_key(text, uuid[], integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.settle_key(of_key text, changed uuid[], INOUT room integer, OUT followed uuid[], OUT is_done boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    steady_ms bigint := meshwork.steady_ms(meshwork.unix_ms());
    it meshwork.debounced;
    front meshwork.debounced;
    newest meshwork.debounced;
    own meshwork.job_states;
    other meshwork.job_states;
    front_state smallint;
    was_behind boolean;
    weight integer;
    step record;
BEGIN
    is_done := true;
    DELETE FROM meshwork.debounced d WHERE d.job = ANY (changed) AND d.role = 2
        AND EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = d.job AND s.state + 0 = 7 OFFSET 0);

    FOR it IN SELECT * FROM meshwork.debounced d WHERE d.key = of_key AND d.role + 0 = 1 ORDER BY d.turn LOOP
        SELECT * INTO own FROM meshwork.job_states s WHERE s.id = it.job FOR NO KEY UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            is_done := false;
            RETURN;
        ELSIF own.state IN (4, 6, 7) THEN
            -- A replaced job costs about an eighth of an arrival, and as much again for each KiB of the result.
            weight := 1 + coalesce(octet_length(own.result), 0) / 1024;
            step := meshwork.share_outcome(it, own, greatest(8 * greatest(room, 1) / weight, 1));
            room := room - step.shared * weight / 8;
            followed := followed || step.followed;
            is_done := is_done AND step.is_done;
        ELSIF front.job IS NULL THEN
            front := it;
            newest := it;
            front_state := own.state;
            was_behind := own.due_by & 2 = 2;
        ELSIF front_state IN (0, 5) THEN
            UPDATE meshwork.debounced d SET turn = front.turn WHERE d.key = of_key AND d.role + 0 = 2 AND d.turn = it.turn;
            front := meshwork.succeed_leader(front, it);
            newest := front;
            was_behind := true;
        ELSE
            newest := it;
        END IF;
    END LOOP;
    IF front.job IS NOT NULL THEN
        PERFORM meshwork.replace_dead(front);
    END IF;

    FOR it IN
        SELECT * FROM meshwork.debounced d WHERE d.key = of_key AND d.role + 0 = 0 ORDER BY d.turn LIMIT greatest(room, 0) + 1
    LOOP
        SELECT * INTO own FROM meshwork.job_states s WHERE s.id = it.job FOR NO KEY UPDATE SKIP LOCKED;
        IF NOT FOUND OR room <= 0 THEN
            -- A new leader stays hidden, because it does not have the last arguments.
            is_done := false;
            RETURN;
        END IF;
        room := room - 1;
        SELECT * INTO other FROM meshwork.job_states s WHERE s.id = newest.job
            AND (s.state + 0 <> 2 OR s.started IS NULL AND (newest.deadline_ms <= steady_ms) IS NOT TRUE);
        IF own.state <> 0 THEN
            -- It was cancelled before it arrived. As a finished leader, it takes along the jobs that came with it.
            UPDATE meshwork.debounced d SET role = 1 WHERE d.job = it.job;
            is_done := false;
            CONTINUE;
        ELSIF other.id IS NULL THEN
            UPDATE meshwork.debounced d SET role = 1, turn = DEFAULT WHERE d.job = it.job RETURNING * INTO newest;
        ELSIF it.source = 'replay' AND own.seq < other.seq THEN
            -- A replay must not override newer arguments.
            PERFORM meshwork.replace_job(it.job, newest.job, newest.turn);
        ELSE
            newest := meshwork.succeed_leader(newest, it);
        END IF;
        IF it.source = 'replay' THEN
            PERFORM meshwork.join_burst(it, newest);
        END IF;
        IF front.job IS NULL OR front.turn = newest.turn THEN
            front := newest;
            PERFORM meshwork.replace_dead(front);
        END IF;
    END LOOP;

    UPDATE meshwork.job_states s SET due_by = 1 WHERE s.id = front.job AND s.due_by = 3 RETURNING * INTO own;
    IF FOUND AND was_behind THEN
        PERFORM pg_notify('meshwork', format('%s %s 0', n.id, own.priority)) FROM meshwork.nodes n WHERE n.seq = own.affinity;
    END IF;
END $$;


--
-- Name: settle_mail(uuid[], integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.settle_mail(jobs uuid[], room integer, OUT followed uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    next uuid[];
    rest uuid[];
    member uuid;
    step record;
BEGIN
    WHILE jobs <> '{}' AND room > 0 LOOP
        next := jobs[room + 1:];
        FOR member IN
            SELECT DISTINCT ON (s.seq, u.id) u.id FROM unnest(jobs[:room]) u(id)
            LEFT JOIN LATERAL (SELECT s.seq, s.state, meshwork.has_family(s) FROM meshwork.job_states s WHERE s.id = u.id OFFSET 0) s ON true
            WHERE s.has_family IS NOT FALSE
                OR s.state IN (4, 6, 7) AND EXISTS (SELECT FROM meshwork.mail m WHERE m.child = u.id AND m.ready_ms IS NULL OFFSET 0)
            ORDER BY s.seq, u.id
        LOOP
            step := meshwork.settle_member(member);
            next := next || step.followed;
            followed := followed || step.followed;
            rest := rest || CASE WHEN step.is_partial THEN ARRAY[member] END;
        END LOOP;
        room := room - cardinality(jobs);
        jobs := next;
    END LOOP;
    IF rest || jobs <> '{}' THEN
        PERFORM meshwork.settle_soon(rest || jobs, NULL);
    END IF;
END $$;


--
-- Name: settle_member(uuid); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.settle_member(member uuid, OUT followed uuid[], OUT is_partial boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    it meshwork.job_states;
BEGIN
    SELECT * INTO it FROM meshwork.job_states s WHERE s.id = member FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        is_partial := EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = member)
            OR NOT pg_try_advisory_xact_lock(meshwork.lock_class('meshwork.undo_waits'), hashtext(member::text) & 1023);
    ELSIF it.state IN (4, 6, 7) THEN
        PERFORM meshwork.deliver(r.parent, r.of_source) FROM meshwork.report_end(it) r;
        IF it.has_steps AND it.state = 4 THEN
            DELETE FROM meshwork.mail m WHERE m.job = member AND m.source LIKE 'undo %';
            IF it.unique_key IS NOT NULL THEN
                SELECT * INTO followed, is_partial FROM meshwork.start_successor(it);
            END IF;
        END IF;
        IF it.has_steps AND meshwork.must_unwind(it) THEN
            SELECT * INTO followed, is_partial FROM meshwork.unwind(it);
        ELSIF it.serial_key IS NOT NULL AND it.unwound_token IS DISTINCT FROM it.token THEN
            followed := followed || meshwork.leave_family(member);
        END IF;
        IF it.state = 4 AND NOT it.cancelled AND it.serial_key IS NULL AND it.undoes IS NULL THEN
            RETURN;
        END IF;
    ELSIF it.due_by & 2 = 0 THEN
        PERFORM meshwork.wake(member, it.token, NULL) WHERE it.state = 0 AND it.has_steps OR it.state = 5 AND it.is_declared;
        RETURN;
    END IF;
    IF is_partial IS NOT TRUE THEN
        SELECT settle_member.followed || a.followed, a.is_partial INTO followed, is_partial FROM meshwork.advance_unwinding(member, it) a;
    END IF;
END $$;


--
-- Name: settle_posts(uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.settle_posts(jobs uuid[]) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM meshwork.settle(jobs, 512, NULL);
    RETURN array_remove(ARRAY[nullif(current_setting('meshwork.has_advanced', true), '')], NULL);
END $$;


--
-- Name: settle_soon(uuid[], text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.settle_soon(jobs uuid[], of_source text) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    INSERT INTO meshwork.unsettled (job, source) SELECT DISTINCT unnest(jobs), of_source;
    -- An application's transaction can keep an expired job locked, and nodes must not spin on that.
    PERFORM pg_notify('meshwork', 'sql -32768 0') FROM unnest(jobs) u(id), meshwork.clock() c
    WHERE (SELECT meshwork.is_expired(s, c.unix_ms, c.steady_ms) FROM meshwork.job_states s WHERE s.id = u.id) IS NOT TRUE LIMIT 1;
END $$;


--
-- Name: settle_success(uuid, text, integer, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.settle_success(it uuid, its_result text, node integer, is_flow boolean, OUT mail text[]) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    parent uuid;
    of_source text;
    has_more boolean;
BEGIN
    FOR parent, of_source IN
        UPDATE meshwork.mail m SET ready_ms = meshwork.steady_ms(meshwork.unix_ms()), payload = format('{"succeeded":%s}', its_result)
        WHERE m.child = it AND m.ready_ms IS NULL RETURNING m.job, m.source
    LOOP
        IF meshwork.deliver(parent, of_source, node) THEN
            mail := mail || concat_ws(' ', '@', parent, of_source);
        END IF;
    END LOOP;
    PERFORM FROM meshwork.prerequisites p WHERE p.other = it LIMIT 1;
    has_more := FOUND;
    IF NOT has_more AND (is_flow OR parent IS NULL) THEN
        has_more := EXISTS (SELECT FROM meshwork.debounced d WHERE d.job = it)
            OR EXISTS (SELECT FROM meshwork.mail m WHERE m.job = it AND (m.source LIKE 'undo %' OR m.successor IS NOT NULL AND NOT m.is_read));
    END IF;
    IF has_more THEN
        PERFORM meshwork.settle(ARRAY[it], 512, NULL);
    END IF;
END $$;


--
-- Name: settle_waits(uuid[], integer, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.settle_waits(jobs uuid[], most integer, queue_ms bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    has_more boolean := cardinality(jobs) > most;
    waiting uuid[];
    nths integer[];
    others uuid[];
    finished uuid[];
    step record;
BEGIN
    IF has_more THEN
        PERFORM meshwork.leave_unsettled(jobs[most + 1:]);
        jobs := jobs[:most];
    END IF;
    SELECT array_agg(p.job), array_agg(p.nth), array_agg(p.other) INTO waiting, nths, others FROM (
        SELECT p.job, p.nth, p.other FROM meshwork.prerequisites p WHERE p.job = ANY (jobs) AND NOT p.is_noted LIMIT most
    ) p;
    IF others IS NOT NULL THEN
        has_more := has_more OR cardinality(others) = most;
        SELECT * INTO waiting, nths, finished FROM meshwork.note_links(waiting, nths, others);
    END IF;
    step := meshwork.release_followers(jobs || finished, waiting, nths, true, queue_ms, most);
    WHILE step.failed <> '{}' AND step.room > 0 LOOP
        step := meshwork.release_followers(step.failed, NULL, NULL, false, queue_ms, step.room);
    END LOOP;
    IF others IS NOT NULL THEN
        INSERT INTO meshwork.unsettled (job) SELECT u.id FROM unnest(jobs) u(id)
            WHERE EXISTS (SELECT FROM meshwork.prerequisites p WHERE p.job = u.id AND NOT p.is_noted OFFSET 0);
    END IF;
    IF has_more OR step.room <= 0 THEN
        -- The next claim does the rest.
        PERFORM meshwork.leave_unsettled(step.failed), pg_notify('meshwork', 'sql -32768 0');
    END IF;
    -- A process that freezes before its commit must not keep its slots for long.
    PERFORM set_config('idle_in_transaction_session_timeout', '1s', true);
END $$;


--
-- Name: share_outcome(meshwork.debounced, meshwork.job_states, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.share_outcome(leader meshwork.debounced, outcome meshwork.job_states, most integer, OUT shared integer, OUT followed uuid[], OUT is_done boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH members AS MATERIALIZED (
        SELECT d.job FROM meshwork.debounced d
        WHERE d.key = leader.key AND d.role + 0 = 2 AND d.turn = leader.turn LIMIT most
    ),
    free AS MATERIALIZED (
        SELECT s.id FROM meshwork.job_states s WHERE s.id = ANY (ARRAY(SELECT job FROM members))
        FOR NO KEY UPDATE SKIP LOCKED
    ),
    forgotten AS (DELETE FROM meshwork.debounced d WHERE d.job = ANY (ARRAY(SELECT id FROM free))),
    finished AS (
        UPDATE meshwork.job_states s SET
            state = outcome.state, cause = outcome.cause, result = outcome.result, error = outcome.error,
            attempts = CASE WHEN outcome.state = 6 THEN outcome.attempts ELSE s.attempts END,
            replaced_by = leader.job, finished_ms = outcome.finished_ms
        WHERE s.id = ANY (ARRAY(SELECT id FROM free)) AND s.state + 0 = 0
        RETURNING s.id
    )
    SELECT (SELECT count(*) FROM members), (SELECT count(*) FROM free) = (SELECT count(*) FROM members), ARRAY(
        SELECT id FROM finished
    ) INTO shared, is_done, followed;
    -- A statement of its own sees the dependants that were noted before the rows were locked.
    followed := ARRAY(
        SELECT u.id FROM unnest(followed) u(id) WHERE EXISTS (SELECT FROM meshwork.prerequisites p WHERE p.other = u.id OFFSET 0)
    );
    is_done := is_done AND shared < most;
    IF is_done AND outcome.state = 6 THEN
        UPDATE meshwork.debounced d SET role = 3 WHERE d.job = leader.job;
    ELSIF is_done THEN
        DELETE FROM meshwork.debounced d WHERE d.job = leader.job;
    END IF;
END $$;


--
-- Name: shorten_outcome(text, integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.shorten_outcome(outcome text, chars integer) RETURNS text
    LANGUAGE plpgsql STABLE
    AS $_$
DECLARE
    kind text := split_part(outcome, '"', 2);
    error text := outcome::json -> kind ->> 'error';
BEGIN
    RETURN CASE WHEN length(error) > chars THEN format(
        '{"%s":{"error":%s,"attempts":%s}}', kind,
        -- This encoding counts bytes, and could split a character.
        to_json(CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN regexp_replace(left(error, chars), '[^[:ascii:]]+$', '') ELSE left(error, chars) END),
        outcome::json -> kind -> 'attempts'
    ) ELSE outcome END;
END $_$;


--
-- Name: signal(json, character, text, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.signal(payload json, name character, handler text, unique_key text, tenant text DEFAULT 'default'::text, id text DEFAULT NULL::text) RETURNS uuid
    LANGUAGE sql
    AS $$SELECT meshwork.signal(NULL::uuid, name::text, payload::text, id, handler, unique_key, tenant)$$;


--
-- Name: signal(jsonb, character, text, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.signal(payload jsonb, name character, handler text, unique_key text, tenant text DEFAULT 'default'::text, id text DEFAULT NULL::text) RETURNS uuid
    LANGUAGE sql
    AS $$SELECT meshwork.signal(NULL::uuid, name::text, payload::text, id, handler, unique_key, tenant)$$;


--
-- Name: signal(uuid, text, json, text, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.signal(job uuid, name text, payload json, id text DEFAULT NULL::text, handler text DEFAULT NULL::text, unique_key text DEFAULT NULL::text, tenant text DEFAULT 'default'::text) RETURNS uuid
    LANGUAGE sql
    AS $$SELECT meshwork.signal(job, name, payload::text, id, handler, unique_key, tenant)$$;


--
-- Name: signal(uuid, text, jsonb, text, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.signal(job uuid, name text, payload jsonb, id text DEFAULT NULL::text, handler text DEFAULT NULL::text, unique_key text DEFAULT NULL::text, tenant text DEFAULT 'default'::text) RETURNS uuid
    LANGUAGE sql
    AS $$SELECT meshwork.signal(job, name, payload::text, id, handler, unique_key, tenant)$$;


--
-- Name: signal(uuid, text, text, text, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.signal(job uuid DEFAULT NULL::uuid, name text DEFAULT NULL::text, payload text DEFAULT 'null'::text, id text DEFAULT NULL::text, handler text DEFAULT NULL::text, unique_key text DEFAULT NULL::text, tenant text DEFAULT 'default'::text) RETURNS uuid
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    SET standard_conforming_strings TO 'on'
    AS $$
DECLARE
    problem text := coalesce(meshwork.name_problem(name), CASE
        WHEN num_nonnulls(handler, unique_key) <> 2 * (job IS NULL)::integer THEN 'give either job, or both handler and unique_key'
        WHEN octet_length(payload) > 65536 OR payload::json IS NULL THEN 'payload must be JSON of at most 65536 bytes'
        WHEN octet_length(id) NOT BETWEEN 1 AND 256 OR meshwork.has_control(id) THEN
            'id must be 1 to 256 bytes without control characters'
    END);
    sent record;
    receiver uuid;
    -- Ordinary triggers do not fire in this role, and `announce_signal` must not fire for replicated rows.
    is_replica CONSTANT boolean := current_setting('session_replication_role') = 'replica';
BEGIN
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = problem;
    END IF;
    id := coalesce(id, gen_random_uuid()::text);
    IF current_setting('transaction_isolation') = 'serializable' AND NOT is_replica THEN
        receiver := meshwork.post_unchecked(job, handler, tenant, unique_key, name, id, payload);
        IF receiver IS NOT NULL THEN
            RETURN receiver;
        END IF;
    END IF;
    sent := meshwork.post_signal(job, handler, tenant, unique_key, name, id, payload, true);
    IF sent.outcome = 'unknown' THEN
        RAISE no_data_found USING MESSAGE = 'the signal was not sent: there is no ' || coalesce(
            'job ' || job, format('unfinished `%s` job of tenant `%s` with the unique key %L', handler, tenant, left(unique_key, 256))
        );
    ELSIF sent.outcome = 'finished' THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = format('the signal was not sent: job %s has finished', sent.job);
    ELSIF sent.outcome = 'full' THEN
        RAISE program_limit_exceeded USING MESSAGE = format(
            'the signal was not sent: job %s has 1024 unread signals; send it again when the job has received some', sent.job
        );
    ELSIF is_replica THEN
        INSERT INTO meshwork.unsettled (job, source, unchecked)
        SELECT m.job, m.source, m.seq FROM meshwork.mail m WHERE meshwork.is_signal(m, sent.job, 'signal ' || signal.name, signal.id) AND NOT m.is_read;
    END IF;
    RETURN sent.job;
END $$;


--
-- Name: snapshot_conflict(uuid, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.snapshot_conflict(job uuid, of_handler text, of_tenant text, key text) RETURNS uuid
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- A serializable transaction skips this shortcut, because its read would conflict with the inserts of others.
    IF current_setting('transaction_isolation') = 'repeatable read' THEN
        PERFORM FROM meshwork.job_states s WHERE s.id = job UNION ALL SELECT FROM meshwork.job_states s
        WHERE s.unique_of = of_handler AND s.tenant = of_tenant AND s.unique_key = key AND s.state IN (0, 1, 2, 5);
        IF NOT FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    BEGIN
        IF meshwork.take_key(job, of_handler, of_tenant, key) THEN
            RAISE SQLSTATE 'MW004';
        END IF;
    EXCEPTION
        WHEN SQLSTATE 'MW004' THEN RETURN NULL;
        WHEN serialization_failure THEN NULL;
    END;
    RETURN meshwork.conflicting_job(job, of_handler, of_tenant, key);
END $$;


--
-- Name: solo_child(bigint, integer, uuid, bigint, text, text, text, bigint, bigint, uuid, text, text, boolean, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.solo_child(epoch bigint, lock_ms integer, flow uuid, flow_token bigint, step text, value text, node text, generation bigint, new_stamp bigint, new_id uuid, new_job text, arguments text, starts boolean, attaches boolean) RETURNS text
    LANGUAGE sql
    AS $_$ SELECT meshwork.solo_child($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, false) $_$;


--
-- Name: solo_child(bigint, integer, uuid, bigint, text, text, text, bigint, bigint, uuid, text, text, boolean, boolean, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.solo_child(epoch bigint, lock_ms integer, flow uuid, flow_token bigint, step text, value text, node text, generation bigint, new_stamp bigint, new_id uuid, new_job text, arguments text, starts boolean, attaches boolean, declares boolean) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    is_locked boolean := meshwork.begin_solo(lock_ms) IS NOT NULL AND meshwork.lock_lease(node, false);
    me meshwork.caller := meshwork.identify(epoch, node, generation);
    its_attempt integer;
    is_marked boolean;
    is_serial boolean;
BEGIN
    SELECT s.attempts, s.has_steps AND s.awaited AND (s.is_declared OR NOT declares), s.serial_key IS NOT NULL
    INTO its_attempt, is_marked, is_serial FROM meshwork.job_states s
    WHERE s.id = flow AND meshwork.goes_on(s, flow_token) AND s.undoes IS NULL
        AND NOT EXISTS (SELECT FROM meshwork.steps o WHERE o.job = flow AND o.name = step) FOR NO KEY UPDATE;
    IF (CASE WHEN FOUND THEN meshwork.insert_claimed(me, new_stamp, new_job::json, arguments, starts, true) END) IS NULL THEN
        RETURN NULL;
    ELSIF is_marked IS NOT TRUE OR is_serial THEN
        PERFORM meshwork.mark_flow(flow, true, is_serial, declares);
    END IF;
    INSERT INTO meshwork.mail (job, at_ms, source, id, child, is_attached) VALUES (flow, me.unix_ms, 'children ' || step, new_id, new_id, attaches);
    INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result) VALUES (flow, flow_token, me.unix_ms, its_attempt, step, value);
    RETURN meshwork.claimed_child(starts, me.token_floor);
END $$;


--
-- Name: solo_insert(bigint, integer, text, bigint, bigint, text, text, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.solo_insert(epoch bigint, lock_ms integer, name text, generation bigint, stamp bigint, job text, arguments text, starts boolean) RETURNS bigint
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    is_locked boolean := set_config('lock_timeout', lock_ms::text, true) IS NOT NULL AND meshwork.lock_lease(name, false);
BEGIN
    RETURN meshwork.insert_claimed(meshwork.identify(epoch, name, generation), stamp, job::json, arguments, starts, false);
END $$;


--
-- Name: solo_signal(bigint, integer, uuid, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.solo_signal(known_epoch bigint, lock_ms integer, job uuid, name text, signal_id text, payload text) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    settings text := set_config('lock_timeout', lock_ms::text, true);
    is_local boolean;
BEGIN
    PERFORM FROM meshwork.store t WHERE meshwork.is_in_epoch(t, known_epoch);
    IF (CASE WHEN FOUND THEN (meshwork.post_signal(job, NULL, NULL, NULL, name, signal_id, payload, false)).outcome END) = 'stored' THEN
        is_local := meshwork.deliver(job, 'signal ' || name);
        RETURN format('{"stored":"%s"}', job);
    END IF;
    RETURN NULL;
END $$;


--
-- Name: solo_step(bigint, integer, uuid, bigint, text, text, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.solo_step(known_epoch bigint, lock_ms integer, flow uuid, flow_token bigint, step text, value text, work_ms bigint) RETURNS text
    LANGUAGE sql
    AS $_$ SELECT meshwork.solo_step($1, $2, $3, $4, $5, $6, $7, false) $_$;


--
-- Name: solo_step(bigint, integer, uuid, bigint, text, text, bigint, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.solo_step(known_epoch bigint, lock_ms integer, flow uuid, flow_token bigint, step text, value text, work_ms bigint, declares boolean) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    now_ms bigint := meshwork.begin_solo(lock_ms);
    its_attempt integer;
    is_marked boolean;
BEGIN
    SELECT s.attempts, s.has_steps AND (s.is_declared OR NOT declares) INTO its_attempt, is_marked FROM meshwork.job_states s
    WHERE s.id = flow AND meshwork.goes_on(s, flow_token) AND NOT EXISTS (SELECT FROM meshwork.steps o WHERE o.job = flow AND o.name = step)
        AND EXISTS (SELECT FROM meshwork.store t WHERE meshwork.is_in_epoch(t, known_epoch)) FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN NULL;
    ELSIF is_marked IS NULL THEN
        UPDATE meshwork.job_states s SET has_steps = true, is_declared = s.is_declared OR declares WHERE s.id = flow;
    END IF;
    -- If a concurrent call has stored the step, this violates the primary key, and the node tries again.
    INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result, ran_ms) VALUES (flow, flow_token, now_ms, its_attempt, step, value, work_ms);
    RETURN '"stored"';
END $$;


--
-- Name: solo_success(bigint, integer, uuid, bigint, text, bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.solo_success(known_epoch bigint, lock_ms integer, job uuid, job_token bigint, job_result text, ahead_ms bigint, job_ran_ms bigint) RETURNS text[]
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    settings text := set_config('lock_timeout', lock_ms::text, true);
    it record;
BEGIN
    UPDATE meshwork.job_states s SET state = 4, result = job_result, error = NULL, finished_ms = meshwork.unix_ms(),
        cause = 0, suspect = false, started_ms = s.started_ms + ahead_ms, ran_ms = job_ran_ms
    WHERE s.id = job AND s.token = job_token AND s.state + 0 = 2 AND s.started IS NOT NULL
        AND EXISTS (SELECT FROM meshwork.store t WHERE meshwork.is_in_epoch(t, known_epoch))
    RETURNING s.awaited, s.owner, s.has_steps, s.serial_key IS NOT NULL OR s.awaited AND (s.cancelled OR s.undone OR s.undoes) AS is_tied INTO it;
    IF NOT FOUND THEN
        RETURN NULL;
    ELSIF it.is_tied THEN
        PERFORM meshwork.settle(ARRAY[job], 512, NULL);
    ELSIF it.awaited THEN
        RETURN coalesce(meshwork.settle_success(job, job_result, it.owner, it.has_steps), '{}');
    END IF;
    RETURN '{}';
END $$;


--
-- Name: solo_wait(bigint, integer, uuid, bigint, text, text, bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.solo_wait(known_epoch bigint, lock_ms integer, flow uuid, flow_token bigint, step text, sources text, timeout_ms bigint, room bigint) RETURNS text
    LANGUAGE sql
    AS $_$ SELECT meshwork.solo_wait($1, $2, $3, $4, $5, $6, $7, $8, false) $_$;


--
-- Name: solo_wait(bigint, integer, uuid, bigint, text, text, bigint, bigint, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.solo_wait(known_epoch bigint, lock_ms integer, flow uuid, flow_token bigint, step text, sources text, timeout_ms bigint, room bigint, declares boolean) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    now_ms bigint := meshwork.begin_solo(lock_ms);
    its_attempt integer;
    is_marked boolean;
    is_serial boolean;
    known meshwork.steps;
BEGIN
    SELECT s.attempts, s.has_steps AND (s.is_declared OR NOT declares), s.serial_key IS NOT NULL
    INTO its_attempt, is_marked, is_serial FROM meshwork.job_states s
    WHERE s.id = flow AND meshwork.goes_on(s, flow_token)
        AND EXISTS (SELECT FROM meshwork.store t WHERE meshwork.is_in_epoch(t, known_epoch)) FOR NO KEY UPDATE;
    SELECT * INTO known FROM meshwork.steps o WHERE o.job = flow AND o.name = step;
    IF its_attempt IS NULL OR known.result IS NOT NULL THEN
        RETURN NULL;
    ELSIF is_marked IS NULL OR is_serial THEN
        PERFORM meshwork.mark_flow(flow, false, is_serial, declares);
    END IF;
    RETURN meshwork.poll_wait(now_ms, flow, flow_token, step, sources, timeout_ms, room, known, its_attempt)::text;
END $$;


--
-- Name: sources_from(uuid, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.sources_from(flow uuid, first_step text) RETURNS text[]
    LANGUAGE sql STABLE
    AS $$
    SELECT ARRAY(
        SELECT unnest(ARRAY['children ', 'adopted ']) || w.name FROM meshwork.steps w
        WHERE w.job = flow AND w.seq >= (SELECT f.seq FROM meshwork.steps f WHERE f.job = flow AND f.name = first_step)
    )
$$;


--
-- Name: stamps(bigint, bigint, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.stamps(stamp bigint, claim_stamp bigint, request text) RETURNS int8range
    LANGUAGE sql STABLE
    AS $$
    SELECT int8range(stamp, claim_stamp + coalesce((request::jsonb ->> 'max')::integer, 0), '(]')
$$;


--
-- Name: start_jobs(meshwork.caller, bigint, uuid[], bigint[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.start_jobs(me meshwork.caller, first_stamp bigint, ids uuid[], tokens bigint[]) RETURNS bigint[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    done bigint[];
BEGIN
    WITH changed AS (
        UPDATE meshwork.job_states s
        SET started = first_stamp + u.nth, started_ms = me.unix_ms, attempts = s.attempts + (s.started IS NULL)::integer
        FROM unnest(ids) WITH ORDINALITY u(id, nth)
        WHERE s.id = ANY (ARRAY[u.id]) AND s.token = tokens[u.nth] AND s.state + 0 = 2 AND s.owner + 0 = me.node AND (
            s.started = first_stamp + u.nth OR s.started IS NULL AND coalesce(s.queue, 'default') <> ALL (me.paused)
                AND (s.expires_ms <= CASE s.expires_by WHEN 0 THEN me.unix_ms ELSE me.steady_ms END) IS NOT TRUE
        )
        RETURNING u.nth
    )
    SELECT array_agg(nth) INTO done FROM changed;
    IF cardinality(me.paused) > 0 THEN
        UPDATE meshwork.job_states s SET state = 1, owner = NULL, token = s.token + 1
        FROM unnest(ids, tokens) u(id, token)
        WHERE s.id = ANY (ARRAY[u.id]) AND s.token = u.token AND s.state + 0 = 2 AND s.owner + 0 = me.node
            AND s.started IS NULL AND coalesce(s.queue, 'default') = ANY (me.paused) AND NOT meshwork.is_being_expired(s);
    END IF;
    RETURN done;
END $$;


--
-- Name: start_receiver(meshwork.caller, record); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.start_receiver(me meshwork.caller, it record, OUT job uuid, OUT outcome text, OUT followed uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    followed := meshwork.add_jobs(me, it.jobs::json, it.arguments, it.related);
    SELECT * INTO job, outcome FROM meshwork.post_with_successor(me, it, true);
    IF outcome = 'unknown' THEN
        SELECT s.id, 'finished' INTO job, outcome FROM meshwork.job_states s WHERE s.id = (it.jobs -> 0 ->> 'id')::uuid;
        IF NOT FOUND THEN
            RAISE serialization_failure USING MESSAGE = 'the job that held a unique key finished during the insert';
        END IF;
    END IF;
END $$;


--
-- Name: start_successor(meshwork.job_states); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.start_successor(it meshwork.job_states, OUT followed uuid[], OUT is_partial boolean) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
DECLARE
    request jsonb := (SELECT m.successor FROM meshwork.mail m WHERE meshwork.is_passable(m, it.id) ORDER BY m.seq LIMIT 1);
    me meshwork.caller;
    new_id uuid;
    heir uuid;
    sources text[];
BEGIN
    IF request IS NULL OR NOT EXISTS (SELECT FROM meshwork.mail m WHERE m.job = it.id AND m.is_read) THEN
        RETURN;
    END IF;
    me := meshwork.store_caller();
    new_id := meshwork.successor_id(it.id, me.unix_ms);
    followed := meshwork.add_jobs(
        me, json_build_array(request -> 'jobs' -> 0 || jsonb_build_object('id', new_id, 'enqueued_ms', me.unix_ms)),
        ARRAY[request -> 'arguments' ->> 0], jsonb_set(request -> 'related', ARRAY['0', 'id'], to_jsonb(new_id))
    );
    SELECT s.id INTO heir FROM meshwork.job_states s
    WHERE s.unique_of = it.unique_of AND s.tenant = it.tenant AND s.unique_key = it.unique_key AND s.state IN (0, 1, 2, 5)
    FOR NO KEY UPDATE SKIP LOCKED;
    is_partial := NOT FOUND;
    IF FOUND THEN
        WITH moved AS (UPDATE meshwork.mail m SET job = heir WHERE meshwork.is_passable(m, it.id) RETURNING m.source)
        SELECT array_agg(DISTINCT source) INTO sources FROM moved;
        PERFORM meshwork.deliver(heir, source) FROM unnest(sources) source;
    END IF;
END $$;


--
-- Name: steady_due(smallint, bigint, bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.steady_due(due_by smallint, due_ms bigint, unix_ms bigint, steady_ms bigint) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE due_by & 1 WHEN 0 THEN due_ms - unix_ms + steady_ms ELSE due_ms END
$$;


--
-- Name: steady_ms(bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.steady_ms(unix_ms bigint) RETURNS bigint
    LANGUAGE sql
    AS $$SELECT unix_ms$$;


--
-- Name: stop_stragglers(uuid, uuid[], boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.stop_stragglers(flow uuid, jobs uuid[], marks boolean, OUT followed uuid[], OUT skipped uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    locked uuid[];
BEGIN
    LOOP
        skipped := meshwork.stragglers(flow, jobs, marks);
        locked := ARRAY(SELECT s.id FROM meshwork.job_states s WHERE s.id = ANY (skipped) FOR NO KEY UPDATE SKIP LOCKED);
        EXIT WHEN locked = '{}';
        WITH changed AS (
            UPDATE meshwork.job_states s SET
                cancelled = true, state = CASE WHEN s.state = 2 AND s.started IS NOT NULL THEN 2 ELSE 7 END, owner = CASE WHEN s.state = 2 AND s.started IS NOT NULL THEN s.owner END, finished_ms = CASE WHEN s.state = 2 AND s.started IS NOT NULL THEN NULL ELSE meshwork.unix_ms() END, error = CASE WHEN s.state <> 0 THEN s.error END,
                undone = s.undone OR nullif(marks, false), undoes = s.undoes OR nullif(s.started IS NOT NULL, false)
            WHERE s.id = ANY (locked) AND s.state + 0 IN (0, 1, 2, 5) RETURNING s.id
        ),
        marked AS (UPDATE meshwork.job_states s SET undone = true WHERE marks AND s.id = ANY (locked) AND s.state + 0 IN (6, 7))
        SELECT followed || array_agg(id) INTO followed FROM changed;
    END LOOP;
END $$;


--
-- Name: store_caller(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.store_caller(OUT me meshwork.caller) RETURNS meshwork.caller
    LANGUAGE plpgsql
    AS $$
BEGIN
    SELECT false, s.limit_scopes, s.limits_version, c.unix_ms, c.steady_ms
    INTO me.is_live, me.limit_scopes, me.limits_version, me.unix_ms, me.steady_ms FROM meshwork.store s, meshwork.clock() c;
END $$;


--
-- Name: stragglers(uuid, uuid[], boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.stragglers(flow uuid, jobs uuid[], marks boolean) RETURNS uuid[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    jobs := array_remove(meshwork.with_descendants(jobs), flow);
    RETURN ARRAY(
        SELECT s.id FROM meshwork.job_states s WHERE s.id = ANY (jobs)
            AND (s.state + 0 IN (0, 1, 2, 5) AND (NOT s.cancelled OR s.undoes IS NULL) OR marks AND s.state + 0 <> 4 AND s.undone IS NULL)
    );
END $$;


--
-- Name: succeed_leader(meshwork.debounced, meshwork.debounced); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.succeed_leader(older meshwork.debounced, INOUT newer meshwork.debounced) RETURNS meshwork.debounced
    LANGUAGE plpgsql
    AS $$
BEGIN
    -- A job that has run has met its deadline.
    newer.deadline_ms := least(newer.deadline_ms, (
        SELECT older.deadline_ms FROM meshwork.job_states s WHERE s.id = older.job AND s.attempts = 0 AND s.error IS NULL
    ));
    newer.turn := older.turn;
    PERFORM meshwork.replace_job(older.job, newer.job, older.turn);
    UPDATE meshwork.debounced d SET role = 1, turn = newer.turn, deadline_ms = newer.deadline_ms WHERE d.job = newer.job;
    UPDATE meshwork.job_states s SET due_ms = newer.deadline_ms WHERE s.id = newer.job AND s.due_ms > newer.deadline_ms;
END $$;


--
-- Name: successor_id(uuid, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.successor_id(flow uuid, now_ms bigint) RETURNS uuid
    LANGUAGE sql STABLE
    AS $$
    SELECT encode(substr(int8send(now_ms), 3) || set_byte(set_byte(hash, 0, get_byte(hash, 0) & 15 | 112), 2, get_byte(hash, 2) & 63 | 128), 'hex')::uuid
    FROM substr(sha256(uuid_send(flow) || convert_to(chr(10) || 'successor', 'UTF8')), 1, 10) hash
$$;


--
-- Name: supersede_signal(text, uuid); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.supersede_signal(sent_to text, holder uuid) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM meshwork.mail m WHERE m.address = sent_to AND NOT m.is_read AND m.job <> (
        SELECT k.job FROM meshwork.mail k WHERE k.address = sent_to
        ORDER BY (SELECT s.state IN (4, 6, 7) FROM meshwork.job_states s WHERE s.id = k.job), k.job <> holder LIMIT 1
    );
    DELETE FROM meshwork.mail m WHERE m.address = sent_to AND NOT m.is_read
        AND EXISTS (SELECT FROM meshwork.mail r WHERE r.address = sent_to AND r.is_read);
END $$;


--
-- Name: survey_actors(meshwork.caller, json, text[], text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.survey_actors(me meshwork.caller, turns json, handlers text[], queues text[], OUT actors meshwork.opened[], OUT fronts uuid[], OUT unsettled uuid[], OUT postponed uuid[], OUT recalls boolean) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    turn record;
    it meshwork.opened;
    timers meshwork.timer_survey;
    is_followed boolean;
    next_job uuid;
BEGIN
    -- Setting up a statement costs more than running it, so this one leaves out what only some actors need.
    FOR turn IN
        SELECT u.*, a.*, (SELECT f FROM meshwork.first_of_key(u.tenant, u.key) f) AS first,
            EXISTS (SELECT FROM meshwork.holds h WHERE h.tenant = u.tenant AND h.serial_key = u.key OFFSET 0) AS has_hold,
            EXISTS (SELECT FROM meshwork.timers t WHERE t.tenant = u.tenant AND t.key = u.key OFFSET 0) AS has_timers
        FROM json_to_recordset(turns) u(
            tenant text, key text, known bigint, may_claim boolean, most integer, held uuid, token bigint, handler text, queue text, limit_key text,
            arrivals json
        ) LEFT JOIN LATERAL (
            SELECT a.version, CASE WHEN a.version <> u.known THEN a.record END AS record
            FROM meshwork.states a WHERE a.tenant = u.tenant AND a.key = u.key OFFSET 0
        ) a ON true
    LOOP
        timers := CASE WHEN turn.has_timers THEN meshwork.survey_timers(me, turn.tenant, turn.key, turn.arrivals) END;
        it := ROW(
            coalesce(turn.version, 0), turn.record, timers.ids[:1024],
            CASE WHEN turn.has_hold THEN 'blocked' WHEN timers.due IS NOT NULL THEN 'lone timer' END, me.steady_ms - timers.due[1], NULL, NULL,
            timers.due IS NULL AND NOT turn.has_hold,
            turn.handler IS NOT NULL AND meshwork.is_restricted(me, turn.limit_key, turn.tenant, turn.queue, turn.handler)
        )::meshwork.opened;
        IF turn.first IS NOT NULL THEN
            SELECT f.next, f.is_followed INTO it.next, is_followed FROM meshwork.judge_first(
                me, handlers, queues, turn.first, turn.held, turn.token,
                CASE WHEN turn.first = ANY (timers.earlier) THEN NULL ELSE timers.due END, turn.has_hold, turn.may_claim
            ) f;
            IF is_followed AND it.next IN ('held', 'message', 'claimable') THEN
                SELECT f.jobs, f.are_all AND it.is_complete INTO it.followers, it.is_complete
                FROM meshwork.followers(me, turn.tenant, turn.key, turn.most, timers.due, timers.earlier) f;
            END IF;
            IF it.next = 'claimable' THEN
                fronts[coalesce(cardinality(actors), 0) + 1] := turn.first;
                it.next := 'blocked';
            ELSIF it.next = 'unsettled' THEN
                unsettled := unsettled || turn.first;
                it.next := 'blocked';
            END IF;
        END IF;
        IF it.next IN ('message', 'timer', 'lone timer') THEN
            next_job := CASE it.next WHEN 'message' THEN turn.first ELSE timers.ids[array_position(timers.seqs, timers.due[2])] END;
            recalls := recalls OR it.next = 'message';
            SELECT meshwork.whole(s, j, me.steady_ms) INTO it.job FROM meshwork.job_states s, meshwork.jobs j WHERE s.id = next_job AND j.id = next_job;
        END IF;
        postponed := postponed || array_remove(timers.claimed, next_job);
        actors := array_append(actors, it);
    END LOOP;
END $$;


--
-- Name: survey_timers(meshwork.caller, text, text, json); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.survey_timers(me meshwork.caller, of_tenant text, of_key text, arrivals json, OUT it meshwork.timer_survey) RETURNS meshwork.timer_survey
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    SELECT array_agg(t.id), array_agg(t.seq), array_agg(t.id) FILTER (WHERE t.owner = me.node AND NOT t.has_fired),
        min(ARRAY[t.due_ms, t.seq]) FILTER (WHERE t.due_ms <= me.steady_ms AND NOT t.has_fired)
    INTO it.ids, it.seqs, it.claimed, it.due
    FROM (SELECT * FROM meshwork.timers_of(of_tenant, of_key, me.unix_ms, me.steady_ms) ORDER BY seq DESC) t;
    it.earlier := CASE WHEN it.due IS NOT NULL AND arrivals IS NOT NULL THEN meshwork.arrived_before(arrivals, me.steady_ms - it.due[1]) END;
END $$;


--
-- Name: swap_parcels(text, bigint, text[], bytea[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.swap_parcels(me text, first_nth bigint, targets text[], outgoing bytea[], OUT senders text[], OUT receivers text[], OUT payloads bytea[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    SELECT s.senders, s.receivers, s.payloads INTO senders, receivers, payloads
    FROM meshwork.swap_parcels_since(me, first_nth, targets, outgoing, NULL, NULL, NULL) s;
END $$;


--
-- Name: swap_parcels_since(text, bigint, text[], bytea[], bigint, bigint, bigint[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.swap_parcels_since(me text, first_nth bigint, targets text[], outgoing bytea[], INOUT swept_ms bigint, INOUT unseen bigint, INOUT pending bigint[], OUT senders text[], OUT receivers text[], OUT payloads bytea[]) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    now_ms bigint := (meshwork.clock()).steady_ms;
    seen pg_snapshot := pg_current_snapshot();
    next_unseen bigint := pg_snapshot_xmax(seen)::text::bigint;
    places tid[];
    has_more_returns boolean;
BEGIN
    -- A failover behind a pooler can set the transaction ids back.
    IF unseen IS NULL OR unseen > next_unseen THEN
        swept_ms := 0;
        unseen := 0;
    END IF;
    places := meshwork.overdue_parcels(NULL, 60000, swept_ms, now_ms);
    IF places <> '{}' THEN
        DELETE FROM meshwork.parcels WHERE ctid = ANY (ARRAY(
            SELECT p.ctid FROM meshwork.parcels p WHERE p.ctid = ANY (places) AND abs(now_ms - p.at_ms) >= 60000
            FOR UPDATE SKIP LOCKED
        ));
    END IF;
    places := meshwork.overdue_parcels(me, 3000, swept_ms, now_ms) || ARRAY(
        SELECT p.ctid FROM meshwork.parcels p WHERE p.receiver = me AND p.written_by >= unseen
        UNION ALL SELECT p.ctid FROM unnest(pending) u(id), LATERAL (
            SELECT p.ctid FROM meshwork.parcels p WHERE p.receiver = me AND p.written_by = u.id OFFSET 0
        ) p
    );
    pending := '{}';
    IF places <> '{}' THEN
        WITH mine AS MATERIALIZED (
            SELECT p.ctid AS place, p.sender, p.nth, p.written_by, length(p.payload) + 1024 AS size FROM meshwork.parcels p
            WHERE p.ctid = ANY (places) AND me IN (p.receiver, p.sender) FOR UPDATE SKIP LOCKED
        ),
        sized AS (SELECT *, sum(size) OVER (ORDER BY sender, nth) - size < 1048576 AS fits FROM mine),
        taken AS (DELETE FROM meshwork.parcels WHERE ctid = ANY (ARRAY(SELECT place FROM sized WHERE fits)) RETURNING *)
        SELECT array_agg(sender ORDER BY sender, nth), array_agg(receiver ORDER BY sender, nth), array_agg(payload ORDER BY sender, nth),
            ARRAY(SELECT DISTINCT s.written_by FROM sized s WHERE NOT s.fits), EXISTS (SELECT FROM sized s WHERE NOT s.fits AND s.sender = me)
        INTO senders, receivers, payloads, pending, has_more_returns FROM taken;
    END IF;
    swept_ms := CASE WHEN has_more_returns THEN swept_ms ELSE now_ms END;
    unseen := next_unseen;
    pending := pending || ARRAY(SELECT pg_snapshot_xip(seen)::text::bigint);
    IF cardinality(targets) > 0 THEN
        INSERT INTO meshwork.parcels (sender, nth, receiver, at_ms, payload, written_by)
        SELECT me, first_nth + u.nth - 1, u.target, now_ms, u.payload, pg_current_xact_id()::text::bigint
        FROM unnest(targets, outgoing) WITH ORDINALITY u(target, payload, nth);
    END IF;
END $$;


--
-- Name: swap_state(record); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.swap_state(it record) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF it.version = it.known THEN
        RETURN it.known = coalesce((SELECT a.version FROM meshwork.states a WHERE a.tenant = it.tenant AND a.key = it.key), 0);
    ELSIF it.known = 0 THEN
        INSERT INTO meshwork.states (tenant, key, version, record) VALUES (it.tenant, it.key, it.version, it.record) ON CONFLICT DO NOTHING;
    ELSIF it.version = 0 THEN
        DELETE FROM meshwork.states a WHERE a.tenant = it.tenant AND a.key = it.key AND a.version = it.known;
    ELSE
        UPDATE meshwork.states a SET version = it.version, record = it.record WHERE a.tenant = it.tenant AND a.key = it.key AND a.version = it.known;
    END IF;
    RETURN FOUND;
END $$;


--
-- Name: sweep_buckets(integer); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.sweep_buckets(most integer) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    now_s bigint := meshwork.steady_ms(meshwork.unix_ms()) / 1000;
BEGIN
    DELETE FROM meshwork.limit_buckets WHERE ctid = ANY (ARRAY(
        SELECT b.ctid FROM meshwork.limit_buckets b WHERE b.full_s < now_s ORDER BY b.full_s LIMIT most FOR UPDATE SKIP LOCKED
    ));
END $$;


--
-- Name: take_jobs(meshwork.caller, bigint, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.take_jobs(me meshwork.caller, first_stamp bigint, claims jsonb, OUT done bigint[], OUT tokens bigint[], OUT jobs bytea[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    FOR this_round IN 0..(SELECT max(u.round) FROM jsonb_to_recordset(claims) u(round integer)) LOOP
        WITH changed AS (
            UPDATE meshwork.job_states s SET
                owner = me.node, stamp = first_stamp + u.ordinality,
                token = CASE WHEN s.stamp = first_stamp + u.ordinality THEN s.token
                    ELSE greatest(s.token + 1, me.token_floor) END
            FROM ROWS FROM (jsonb_to_recordset(claims) AS (
                id uuid, token bigint, round integer, node text, generation bigint, is_wanted boolean
            )) WITH ORDINALITY u
            WHERE u.round = this_round AND s.id = ANY (ARRAY[u.id]) AND s.state + 0 = 2 AND s.started IS NULL AND (
                s.stamp = first_stamp + u.ordinality OR s.token = u.token AND s.owner + 0 = (
                    SELECT n.seq FROM meshwork.nodes n WHERE n.id = u.node AND n.generation = u.generation
                )
            ) AND (s.expires_ms IS NULL OR NOT meshwork.is_being_expired(s))
            RETURNING u.ordinality AS nth, s.token, CASE WHEN u.is_wanted THEN (
                SELECT meshwork.whole(s, j, me.steady_ms) FROM meshwork.jobs j WHERE j.id = s.id
            ) END AS job
        )
        SELECT done || array_agg(nth), tokens || array_agg(token), jobs || array_agg(job)
        INTO done, tokens, jobs FROM changed;
    END LOOP;
END $$;


--
-- Name: take_key(uuid, text, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.take_key(job uuid, of_handler text, of_tenant text, key text) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_tidscan TO 'on'
    AS $$
DECLARE
    place tid;
BEGIN
    INSERT INTO meshwork.job_states (id, stamp, due_ms, token, affinity, handler, priority, state, due_by, tenant, unique_of, unique_key)
    VALUES (coalesce(job, gen_random_uuid()), 0, 0, 0, 1, 0, 0, 0, 3, of_tenant, of_handler, key)
    ON CONFLICT DO NOTHING RETURNING ctid INTO place;
    DELETE FROM meshwork.job_states WHERE ctid = place;
    RETURN FOUND;
END $$;


--
-- Name: take_turn(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.take_turn() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET enable_tidscan TO 'on'
    SET jit TO 'off'
    AS $$
BEGIN
    -- Reading an index would make serializable transactions conflict.
    UPDATE meshwork.debounced SET turn = DEFAULT WHERE ctid = NEW.ctid;
    RETURN NULL;
END $$;


--
-- Name: tidy(bigint, text, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.tidy(epoch bigint, memory text, expires boolean) RETURNS boolean
    LANGUAGE plpgsql
    SET lock_timeout TO '200'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, NULL, NULL);
    from_ms bigint := meshwork.floor(memory::jsonb, 'due_ms');
    from_seq bigint := coalesce(meshwork.floor(memory::jsonb, 'unsettled'), 0);
    expired uuid[];
    rest uuid[];
    receivers uuid[];
    sources text[];
BEGIN
    IF expires THEN
        expired := meshwork.expire_jobs(ARRAY(
            SELECT l.id FROM (VALUES (0, me.unix_ms), (1, me.steady_ms)) k(expires_by, now_ms) CROSS JOIN LATERAL (
                SELECT s.id FROM meshwork.job_states s
                WHERE s.state IN (0, 1, 2) AND s.expires_by = k.expires_by AND s.started IS NULL
                    AND s.expires_ms BETWEEN coalesce(from_ms + k.now_ms - me.steady_ms, 0) AND k.now_ms
                ORDER BY s.expires_ms LIMIT 1024 FOR NO KEY UPDATE SKIP LOCKED
            ) l
        ), me.unix_ms, me.steady_ms);
    END IF;
    WITH taken AS (
        DELETE FROM meshwork.unsettled WHERE seq = ANY (ARRAY(
            SELECT u.seq FROM meshwork.unsettled u WHERE u.seq > from_seq ORDER BY u.seq LIMIT 512 FOR UPDATE SKIP LOCKED
        )) RETURNING job, source
    )
    SELECT expired || array_agg(job) FILTER (WHERE source IS NULL), array_agg(job), array_agg(source)
    INTO rest, receivers, sources FROM (SELECT DISTINCT * FROM taken ORDER BY job) t;
    -- `enqueue` creates no lanes, because that would make others wait for its caller's transaction.
    UPDATE meshwork.job_states s SET queue = j.queue,
        handler = meshwork.lane(j.handler, CASE WHEN s.inherits IS NULL THEN coalesce(j.queue, 'default') ELSE ' ' END)
        FROM meshwork.jobs j WHERE s.id = ANY (rest) AND s.handler + 0 = 0 AND j.id = ANY (ARRAY[s.id])
            AND (s.expires_ms IS NULL OR NOT meshwork.is_being_expired(s));
    IF FOUND OR '00000000-0000-0000-0000-000000000000' = ANY (rest) THEN
        PERFORM meshwork.apply_defaults();
    END IF;
    PERFORM meshwork.deliver(u.job, u.source) FROM unnest(receivers, sources) u(job, source) WHERE u.source IS NOT NULL;
    IF rest IS NOT NULL THEN
        PERFORM meshwork.settle(rest, 512);
    END IF;
    RETURN true;
END $$;


--
-- Name: tie_jobs(meshwork.caller, record, boolean); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.tie_jobs(me meshwork.caller, it record, may_undo boolean, OUT saved json, OUT followed uuid[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF it.tie = 'undo' THEN
        -- A step can run again after a rewind.
        DELETE FROM meshwork.mail m WHERE m.job = it.job AND m.source = 'undo ' || it.name
            AND m.payload::jsonb @> jsonb_build_object('handler', it.jobs -> 0 -> 'handler', 'arguments', it.arguments[1]);
        INSERT INTO meshwork.mail (job, at_ms, source, id, payload)
        VALUES (it.job, me.unix_ms, 'undo ' || it.name, it.jobs -> 0 ->> 'id', it.jobs::jsonb -> 0 || jsonb_build_object('arguments', it.arguments[1]));
        RETURN;
    END IF;
    INSERT INTO meshwork.mail (job, at_ms, source, id, child, is_attached)
    SELECT it.job, me.unix_ms, 'children ' || it.name, u.id, u.id, it.tie = 'attached' FROM json_to_recordset(it.jobs) u(id uuid);
    IF me.is_live THEN
        saved := meshwork.claim_children(me, it);
    ELSE
        followed := meshwork.add_jobs(me, it.jobs, it.arguments, it.related);
    END IF;
    IF may_undo THEN
        PERFORM meshwork.admit_undoers(ARRAY(SELECT u.id FROM json_to_recordset(it.jobs) u(id uuid))) FROM meshwork.undoers u WHERE u.job = it.job;
    END IF;
END $$;


--
-- Name: timers_of(text, text, bigint, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.timers_of(of_tenant text, of_key text, unix_ms bigint, steady_ms bigint) RETURNS TABLE(id uuid, seq bigint, due_ms bigint, has_fired boolean, owner integer)
    LANGUAGE sql STABLE
    AS $$
    SELECT s.* FROM meshwork.timers t CROSS JOIN LATERAL (
        SELECT s.id, s.seq,
            least(meshwork.steady_due(t.due_by, t.due_ms, unix_ms, steady_ms), meshwork.steady_due(s.due_by, s.due_ms, unix_ms, steady_ms)),
            s.serial_key IS NOT NULL, s.owner
        FROM meshwork.job_states s WHERE s.id = t.job AND s.state + 0 IN (0, 1, 2, 5) OFFSET 0
    ) s WHERE t.tenant = of_tenant AND t.key = of_key
$$;


--
-- Name: to_ms(interval); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.to_ms(it interval) RETURNS bigint
    LANGUAGE sql STABLE
    AS $$
    SELECT CASE WHEN isfinite(it) THEN int8larger((extract(epoch FROM it) * 1000)::bigint, 0) END
$$;


--
-- Name: to_ms(timestamp with time zone); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.to_ms(it timestamp with time zone) RETURNS bigint
    LANGUAGE sql STABLE
    AS $$
    SELECT CASE WHEN isfinite(it) THEN int8larger((extract(epoch FROM it) * 1000)::bigint, 0) END
$$;


--
-- Name: toggle_behind(uuid[], integer, bigint, integer[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.toggle_behind(jobs uuid[], flag integer, queue_ms bigint, lanes integer[], OUT moved uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    WITH changed AS (
        UPDATE meshwork.job_states s SET due_by = s.due_by # 2,
            state = CASE WHEN s.due_by = 1 + 2 AND s.due_ms <= queue_ms AND s.handler = ANY (lanes)
                THEN 1 ELSE 0 END
        WHERE s.ctid = ANY (ARRAY(SELECT f.ctid FROM meshwork.job_states f WHERE f.id = ANY (jobs) FOR NO KEY UPDATE SKIP LOCKED))
            AND s.state + 0 = 0 AND s.due_by & flag = flag
        RETURNING s.id
    )
    SELECT ARRAY(SELECT id FROM changed) INTO moved;
    IF cardinality(moved) < cardinality(jobs) THEN
        PERFORM meshwork.leave_unsettled(ARRAY(SELECT unnest(jobs) EXCEPT SELECT unnest(moved)));
    END IF;
END $$;


--
-- Name: touch_sleep(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.touch_sleep() RETURNS trigger
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
BEGIN
    NEW.token := greatest(NEW.token, (SELECT s.token FROM meshwork.job_states s WHERE s.id = NEW.job));
    RETURN NEW;
END $$;


--
-- Name: try_lock_lease(text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.try_lock_lease(name text) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT pg_try_advisory_xact_lock_shared('meshwork.nodes'::regclass::oid::integer, hashtext(name))
$$;


--
-- Name: try_slot(text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.try_slot(tenant text, key text) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT pg_try_advisory_xact_lock(1296388936, hashtext(tenant || ' ' || key) & 1023)
$$;


--
-- Name: try_slots(uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.try_slots(jobs uuid[], OUT tenants text[], OUT keys text[], OUT busy_keys text[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
BEGIN
    SELECT array_agg(s.tenant) FILTER (WHERE s.is_free), array_agg(s.serial_key) FILTER (WHERE s.is_free),
        array_agg(s.serial_key) FILTER (WHERE NOT s.is_free), array_agg(s.id) FILTER (WHERE NOT s.is_free)
    INTO tenants, keys, busy_keys, jobs FROM (
        SELECT s.id, s.tenant, s.serial_key, meshwork.try_slot(s.tenant, s.serial_key) AS is_free
        FROM meshwork.job_states s WHERE s.id = ANY (jobs) OFFSET 0
    ) s;
    IF jobs IS NOT NULL THEN
        PERFORM meshwork.leave_unsettled(jobs);
    END IF;
END $$;


--
-- Name: undo(meshwork.caller, jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.undo(me meshwork.caller, ranges jsonb) RETURNS uuid[]
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN (meshwork.release_jobs(me, (
        SELECT jsonb_agg(jsonb_build_object('id', s.id, 'token', s.token, 'is_started', s.started IS NOT NULL))
        FROM meshwork.job_states s WHERE s.state = 2 AND s.owner = me.node AND EXISTS (
            SELECT FROM jsonb_to_recordset(ranges) u(first bigint, last bigint)
            WHERE coalesce(s.started, s.stamp) BETWEEN u.first AND u.last
        )
    ))).followed;
END $$;


--
-- Name: unix_ms(); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.unix_ms() RETURNS bigint
    LANGUAGE sql
    AS $$SELECT meshwork.server_ms()$$;


--
-- Name: unpark(meshwork.caller, meshwork.gating, jsonb, meshwork.search); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.unpark(me meshwork.caller, INOUT gating meshwork.gating, request jsonb, INOUT search meshwork.search) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    share CONSTANT integer := 1024 / cardinality(gating.served) + 1;
    skipped jsonb := coalesce(request -> 'skipped', '[]');
    r record;
BEGIN
    -- Without the lock, two nodes that each finish a job would both offer the same next job.
    gating := meshwork.lock_gates(me, gating, ARRAY(
        SELECT g FROM (SELECT DISTINCT key FROM unnest(gating.served)) b, meshwork.gate_of(0, b.key) g,
            meshwork.measure(g, NULL, gating.pending, me.steady_ms) m
        WHERE m.room > 0
    ));
    IF me.limit_scopes & (2 | 4) > 0 THEN
        gating := meshwork.estimate_gates(me, gating, ARRAY(
            SELECT g FROM (
                SELECT DISTINCT v.* FROM unnest(gating.served) b CROSS JOIN LATERAL (
                    SELECT DISTINCT * FROM (
                        SELECT s.tenant, s.queue FROM meshwork.job_states s
                        WHERE s.limit_key = b.key AND s.handler + 0 = b.lane AND s.due_by + 0 = 9 AND s.state + 0 IN (0, 1, 5)
                        ORDER BY s.priority DESC, s.due_ms, s.seq LIMIT 257
                    ) s
                ) s, meshwork.names_of(me.limit_scopes & (2 | 4), NULL, s.tenant, s.queue, NULL) v
            ) v, meshwork.gate_of(v.scope, v.name) g
        ));
    END IF;
    FOR r IN
        WITH b AS MATERIALIZED (
            SELECT b.*, g.label IS NOT NULL AS is_gated, search.handlers[array_position(search.lanes, b.lane)] AS handler,
                CASE WHEN g.label IS NULL THEN share
                    ELSE least(coalesce((gating.rooms ->> g.label)::integer, 0), (request ->> 'max')::integer, share)
                END AS jobs
            FROM unnest(gating.served) b LEFT JOIN LATERAL meshwork.gate_of(0, b.key) g ON true
        ),
        firsts AS MATERIALIZED (
            SELECT s.*, b.is_gated FROM b CROSS JOIN LATERAL (
                WITH ahead AS MATERIALIZED (
                    SELECT *, b.is_gated AND (
                        gating.rooms -> ('1 ' || s.tenant) = '0' OR gating.rooms -> ('2 ' || s.queue) = '0'
                    ) IS TRUE AS is_closed FROM (
                        SELECT s.id, s.state, s.handler, s.priority, s.tenant, s.due_ms, s.suspect,
                            coalesce(s.queue, 'default') AS queue
                        FROM meshwork.job_states s
                        WHERE s.limit_key = b.key AND s.handler + 0 = b.lane AND s.due_by + 0 = 9 AND s.state + 0 IN (0, 1, 5)
                        ORDER BY s.priority DESC, s.due_ms, s.seq LIMIT b.jobs + 256
                    ) s
                    WHERE NOT b.is_gated OR (
                        skipped ?| ARRAY[s.tenant, b.handler || ' ' || s.tenant] OR s.suspect AND request ? 'skips_suspects'
                        OR NOT meshwork.may_claim(s.queue, me.paused, me.queues) OR (request -> 'queues') ? s.queue
                    ) IS NOT TRUE
                )
                SELECT * FROM ahead WHERE NOT is_closed UNION ALL SELECT * FROM ahead WHERE is_closed LIMIT b.jobs
            ) s
        ),
        free AS MATERIALIZED (
            SELECT s.id, f.is_gated FROM firsts f CROSS JOIN LATERAL (
                SELECT s.id FROM meshwork.job_states s WHERE s.id = f.id AND s.due_by + 0 = 9 AND s.state + 0 IN (0, 1, 5)
                FOR NO KEY UPDATE SKIP LOCKED
            ) s WHERE f.state <> 1 OR NOT f.is_gated
        ),
        offered AS (
            UPDATE meshwork.job_states s SET state = 1, due_by = CASE WHEN f.is_gated THEN 9 ELSE 1 END,
                affinity = CASE WHEN f.is_gated THEN me.node ELSE s.affinity END
            FROM free f WHERE s.id = ANY (ARRAY[f.id])
        )
        SELECT f.handler || ' ' || f.priority AS area, f.tenant, min(f.due_ms) AS due_ms, count(*) AS jobs
        FROM firsts f GROUP BY f.handler, f.priority, f.tenant
    LOOP
        gating.moved := gating.moved + r.jobs;
        -- The jobs keep their due times, which are below the floors of their ranges.
        IF (search.floors -> r.area -> r.tenant ->> 0)::bigint >= r.due_ms THEN
            search.floors := jsonb_set(
                search.floors, ARRAY[r.area, r.tenant], jsonb_build_array(r.due_ms, 0, search.floors -> r.area -> r.tenant -> 2)
            );
        END IF;
        search.floors := search.floors #- ARRAY[r.area || ' own', r.tenant];
    END LOOP;
END $$;


--
-- Name: unwind(meshwork.job_states); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.unwind(it meshwork.job_states, OUT followed uuid[], OUT is_partial boolean) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    compensates boolean := meshwork.has_compensations(it.id, false);
    running uuid[];
    others uuid[];
BEGIN
    SELECT s.followed, s.skipped <> '{}' INTO followed, is_partial FROM meshwork.stop_stragglers(it.id, ARRAY[it.id], compensates) s;
    IF is_partial THEN
        RETURN;
    END IF;
    UPDATE meshwork.job_states s SET unwound_token = s.token WHERE s.id = it.id;
    IF compensates OR EXISTS (SELECT FROM meshwork.holds h WHERE h.flow = it.id) THEN
        SELECT array_agg(d.id), coalesce(array_agg(d.id ORDER BY s.seq) FILTER (WHERE s.state IN (0, 1, 2, 5)), '{}') INTO others, running
        FROM unnest(meshwork.with_descendants(ARRAY[it.id])) d(id)
        LEFT JOIN LATERAL (SELECT s.seq, s.state, s AS whole FROM meshwork.job_states s WHERE s.id = d.id OFFSET 0) s ON true
        WHERE d.id <> it.id AND (s.state IN (0, 1, 2, 5) OR meshwork.owes(d.id, s.whole));
        INSERT INTO meshwork.undo_waits (flow, job, nth) SELECT it.id, unnest(others), 0 ON CONFLICT DO NOTHING;
        followed := followed || others || CASE WHEN compensates THEN meshwork.compensate(it.id, running, others IS NOT NULL) END;
    END IF;
END $$;


--
-- Name: upcoming(bigint, text, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.upcoming(epoch bigint, name text, memory text, OUT due_in_ms bigint, OUT highest smallint, OUT tenants text[]) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, name, NULL);
    search meshwork.search := meshwork.begin_search(me, memory::jsonb);
    next meshwork.due_level := meshwork.next_level(search, 32768, true);
BEGIN
    due_in_ms := least(
        search.due_in_ms, CASE WHEN me.limits_version > 0 THEN meshwork.gates_due_in(me, search.lanes, memory::jsonb) END
    );
    tenants := '{}';
    WHILE next.level IS NOT NULL LOOP
        tenants := ARRAY(
            SELECT DISTINCT r.tenant
            FROM unnest((meshwork.find_ranges(me, search, next.nths, next.level::smallint, NULL, 8)).ranges) r
            ORDER BY r.tenant LIMIT 8
        );
        EXIT WHEN cardinality(tenants) > 0;
        next := meshwork.next_level(search, next.level, true);
    END LOOP;
    highest := next.level;
END $$;


--
-- Name: utf8_escapes(text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.utf8_escapes(it text) RETURNS text
    LANGUAGE sql STABLE
    AS $$
    SELECT encode(convert_to(it, 'UTF8'), 'escape')
$$;


--
-- Name: wait_key(meshwork.steps); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.wait_key(w meshwork.steps) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT w.job::text || CASE WHEN strpos(w.awaits, chr(10)) = 0 THEN w.awaits ELSE '' END
$$;


--
-- Name: wake(uuid, bigint, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.wake(of_job uuid, of_token bigint, of_source text) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    now_ms bigint := meshwork.steady_ms(meshwork.unix_ms());
    is_nudged boolean;
BEGIN
    IF of_source IS NULL THEN
        PERFORM FROM meshwork.steps w
        WHERE w.awaits IS NOT NULL AND meshwork.wait_key(w) COLLATE "C" BETWEEN of_job::text AND of_job::text || '~' AND w.token + 0 = of_token
            AND (meshwork.answer_to(of_job, w.awaits, w.wake_ms, NULL)).ready IS NOT NULL LIMIT 1;
    ELSE
        PERFORM FROM meshwork.steps w
        WHERE w.awaits IS NOT NULL AND meshwork.wait_key(w) COLLATE "C" = ANY (ARRAY[of_job::text, of_job::text || of_source]) AND w.token + 0 = of_token
            AND of_source = ANY (string_to_array(w.awaits, chr(10))) AND (meshwork.answer_to(of_job, of_source, w.wake_ms, NULL)).ready IS NOT NULL LIMIT 1;
    END IF;
    IF FOUND THEN
        UPDATE meshwork.job_states s SET due_ms = now_ms WHERE s.id = of_job AND s.due_ms + 0 > now_ms AND (s.state = 5 AND s.due_ms > now_ms + 31536000000000) IS NOT TRUE
        RETURNING meshwork.nudge_node(s.affinity, s.handler, s.priority, 0) INTO is_nudged;
    END IF;
END $$;


--
-- Name: weight(jsonb, text); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.weight(request jsonb, tenant text) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT coalesce(request -> 'weights' -> tenant, request -> 'weight')::integer
$$;


--
-- Name: whole(meshwork.job_states, meshwork.jobs, bigint); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.whole(s meshwork.job_states, j meshwork.jobs, steady_ms bigint) RETURNS bytea
    LANGUAGE sql STABLE
    AS $$
    SELECT record_send(ROW(
        s.id, s.token, s.attempts, s.state = 2 AND s.started IS NOT NULL, greatest(steady_ms - s.due_ms, 0),
        s.has_steps IS TRUE,
        s.suspect, j.handler, j.arguments, j.key, j.tenant, j.priority, j.run_at_ms, j.delay_ms, j.max_attempts,
        j.pinned, j.origin, j.enqueued_ms, j.backoff_ms, j.backoff_max_ms, j.timeout_ms, j.at_most_once,
        s.unique_key, j.expires_at_ms, j.expires_after_ms, coalesce(s.serial_key, s.deferred_key), j.trace, j.debounce_key, j.debounce_max_ms,
        j.queue, s.limit_key, j.metadata
    ))
$$;


--
-- Name: with_bursts(uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.with_bursts(jobs uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    AS $$
BEGIN
    RETURN jobs || ARRAY(
        WITH ends AS MATERIALIZED (
            SELECT s.id, s.state, s.finished_ms FROM meshwork.job_states s
            WHERE s.id = ANY (ARRAY(SELECT j.id FROM meshwork.jobs j WHERE j.id = ANY (jobs) AND j.debounce_key IS NOT NULL))
        )
        -- Many of the jobs may be of one burst, which must be read only once.
        SELECT s.id FROM (SELECT DISTINCT state, finished_ms FROM ends) e CROSS JOIN LATERAL (
            SELECT s.id, s.replaced_by FROM meshwork.job_states s
            WHERE s.state = e.state AND s.finished_ms = e.finished_ms AND s.replaced_by IS NOT NULL OFFSET 0
        ) s WHERE ((s.replaced_by, e.state, e.finished_ms) IN (SELECT * FROM ends WHERE finished_ms IS NOT NULL)) IS TRUE
        UNION ALL SELECT r.job FROM meshwork.debounced l CROSS JOIN LATERAL (
            SELECT r.job FROM meshwork.debounced r WHERE r.key = l.key AND r.role + 0 = 2 AND r.turn = l.turn OFFSET 0
        ) r WHERE l.job = ANY (jobs) AND l.role = 1
    );
END $$;


--
-- Name: with_defaults(jsonb); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.with_defaults(new_jobs jsonb) RETURNS json
    LANGUAGE plpgsql
    AS $$
DECLARE
    jobs json;
    is_waiting boolean;
BEGIN
    WITH u AS MATERIALIZED (
        SELECT u.job, u.nth, u.job ->> 'handler' AS handler, (u.job ->> 'inherits')::integer AS inherits
        FROM jsonb_array_elements(new_jobs) WITH ORDINALITY u(job, nth)
    ),
    known AS MATERIALIZED (
        SELECT h.handler AS name, d.* FROM (SELECT DISTINCT handler FROM u) h, meshwork.defaults_of(h.handler) d
    )
    SELECT json_agg(CASE
        WHEN u.inherits IS NULL THEN u.job
        WHEN d.handler IS NULL THEN u.job || '{"claim": false}'
        ELSE u.job - 'inherits'
            || CASE WHEN u.inherits & 1 = 1 THEN jsonb_build_object('queue', nullif(d.queue, 'default')) ELSE '{}' END
            || CASE WHEN u.inherits & 2 = 2 THEN jsonb_build_object('max_attempts', d.max_attempts) ELSE '{}' END
    END ORDER BY u.nth), bool_or(u.inherits IS NOT NULL AND d.handler IS NULL)
    INTO jobs, is_waiting FROM u JOIN known d ON d.name = u.handler;
    IF is_waiting THEN
        PERFORM meshwork.request_defaults();
    END IF;
    RETURN jobs;
END $$;


--
-- Name: with_descendants(uuid[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.with_descendants(jobs uuid[]) RETURNS uuid[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN ARRAY(
        WITH RECURSIVE family (id) AS (
            SELECT unnest(jobs) UNION SELECT c.child FROM family f
            CROSS JOIN LATERAL (SELECT m.child FROM meshwork.mail m WHERE m.job = f.id AND m.is_attached OFFSET 0) c
        ) SELECT id FROM family
    );
END $$;


--
-- Name: withdraw_steps(uuid, bigint, text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.withdraw_steps(flow uuid, flow_token bigint, names text[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    payloads jsonb;
BEGIN
    WITH gone AS (DELETE FROM meshwork.steps w WHERE w.job = flow AND w.name = ANY (names) RETURNING w.seq, w.result)
    SELECT jsonb_object_agg(g.seq, meshwork.received_payload(g.result)) INTO payloads FROM gone g;
    UPDATE meshwork.mail m SET is_read = false, read_by = NULL, payload = coalesce(m.payload, payloads ->> m.read_by::text)
    WHERE m.job = flow AND payloads ? m.read_by::text;
    IF FOUND THEN
        UPDATE meshwork.steps w SET is_quiet = NULL, token = flow_token WHERE w.job = flow AND w.is_quiet;
    END IF;
END $$;


--
-- Name: write_states(text[], text[], bigint[], bigint[], text[], text[]); Type: FUNCTION; Schema: meshwork; Owner: -
--

CREATE FUNCTION meshwork.write_states(tenants text[], keys text[], knowns bigint[], versions bigint[], records text[], INOUT verdicts text[]) RETURNS text[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    written integer;
BEGIN
    -- A join costs about as much to set up as three single updates.
    IF cardinality(keys) > 3 THEN
        FOR written IN
            UPDATE meshwork.states a SET version = versions[turn], record = records[turn] FROM generate_subscripts(keys, 1) turn
            WHERE verdicts[turn] = 'done' AND versions[turn] <> 0 AND a.version = knowns[turn]
                AND a.ctid = (SELECT o.ctid FROM meshwork.states o WHERE o.tenant = tenants[turn] AND o.key = keys[turn])
            RETURNING turn
        LOOP
            versions[written] := NULL;
        END LOOP;
    END IF;
    FOR turn IN 1..cardinality(keys) LOOP
        CONTINUE WHEN verdicts[turn] <> 'done' OR versions[turn] IS NULL OR versions[turn] = 0 AND knowns[turn] = 0;
        IF knowns[turn] = 0 THEN
            INSERT INTO meshwork.states (tenant, key, version, record) VALUES (tenants[turn], keys[turn], versions[turn], records[turn])
            ON CONFLICT DO NOTHING;
        ELSIF versions[turn] <> 0 THEN
            UPDATE meshwork.states a SET version = versions[turn], record = records[turn]
            WHERE a.tenant = tenants[turn] AND a.key = keys[turn] AND a.version = knowns[turn];
        ELSE
            DELETE FROM meshwork.states a WHERE a.tenant = tenants[turn] AND a.key = keys[turn] AND a.version = knowns[turn];
        END IF;
        IF NOT FOUND THEN
            verdicts[turn] := 'conflict';
        END IF;
    END LOOP;
END $$;


--
-- Name: announced_ms; Type: SEQUENCE; Schema: meshwork; Owner: -
--

CREATE SEQUENCE meshwork.announced_ms
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;


--
-- Name: attempt_errors; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.attempt_errors (
    job uuid NOT NULL,
    token bigint NOT NULL,
    attempt integer NOT NULL,
    node integer NOT NULL,
    at_ms bigint NOT NULL,
    error text NOT NULL,
    ran_ms integer,
    started_ms bigint,
    log text
);


--
-- Name: census; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.census (
    one boolean DEFAULT true NOT NULL,
    version bigint DEFAULT 0 NOT NULL,
    claimed_until_ms bigint DEFAULT 0 NOT NULL,
    record text,
    CONSTRAINT census_one_check CHECK (one)
);


--
-- Name: dead_undos; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.dead_undos (
    job uuid NOT NULL
);


--
-- Name: debounced_turn_seq; Type: SEQUENCE; Schema: meshwork; Owner: -
--

ALTER TABLE meshwork.debounced ALTER COLUMN turn ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME meshwork.debounced_turn_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: handler_sets; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.handler_sets (
    digest bigint NOT NULL,
    handler integer NOT NULL
);


--
-- Name: handlers; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.handlers (
    seq integer NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    queue text DEFAULT 'default'::text NOT NULL COLLATE pg_catalog."C"
);


--
-- Name: handlers_of_sets; Type: VIEW; Schema: meshwork; Owner: -
--

CREATE VIEW meshwork.handlers_of_sets AS
 SELECT s.digest,
    h.seq AS handler,
    h.name
   FROM ((meshwork.handler_sets s
     JOIN meshwork.handlers d ON ((d.seq = s.handler)))
     JOIN meshwork.handlers h ON ((h.name = d.name)));


--
-- Name: handlers_seq_seq; Type: SEQUENCE; Schema: meshwork; Owner: -
--

ALTER TABLE meshwork.handlers ALTER COLUMN seq ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME meshwork.handlers_seq_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: holds; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.holds (
    flow uuid NOT NULL,
    tenant text NOT NULL COLLATE pg_catalog."C",
    serial_key text NOT NULL COLLATE pg_catalog."C"
);


--
-- Name: nodes; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.nodes (
    seq integer NOT NULL,
    id text NOT NULL COLLATE pg_catalog."C",
    generation bigint DEFAULT 0 NOT NULL,
    renewals bigint DEFAULT 0 NOT NULL,
    reaped boolean DEFAULT true NOT NULL,
    gossip text,
    handlers bigint DEFAULT 0 NOT NULL,
    slots bigint DEFAULT 0 NOT NULL,
    process text,
    foretold smallint DEFAULT 0 NOT NULL,
    epoch bigint DEFAULT 0 NOT NULL,
    stamp bigint,
    queues text[],
    renewed_ms bigint DEFAULT 0 NOT NULL,
    must_drain boolean DEFAULT false NOT NULL,
    generation_of_4 bigint,
    term_ms bigint,
    departed_ms bigint,
    struck text
)
WITH (fillfactor='50');


--
-- Name: prerequisites; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.prerequisites (
    job uuid NOT NULL,
    nth integer NOT NULL,
    other uuid,
    must_succeed boolean NOT NULL,
    is_noted boolean DEFAULT false NOT NULL,
    has_ended boolean DEFAULT false NOT NULL
);


--
-- Name: job; Type: VIEW; Schema: meshwork; Owner: -
--

CREATE VIEW meshwork.job AS
 SELECT j.id,
        CASE s.state
            WHEN 0 THEN 'scheduled'::text
            WHEN 1 THEN 'queued'::text
            WHEN 2 THEN
            CASE
                WHEN (s.started IS NULL) THEN 'claimed'::text
                ELSE 'running'::text
            END
            WHEN 4 THEN 'succeeded'::text
            WHEN 5 THEN 'failed'::text
            WHEN 6 THEN 'dead'::text
            WHEN 7 THEN 'cancelled'::text
            ELSE NULL::text
        END AS state,
    j.handler,
    COALESCE(j.queue, 'default'::text) AS queue,
    j.arguments,
    s.result,
    s.error,
    j.key,
    j.tenant,
    j.priority,
    s.attempts,
    j.max_attempts,
    s.crashes,
    s.lapses,
    s.progress,
    j.origin,
    a.id AS affinity,
    o.id AS owner,
    s.token,
    j.pinned,
    to_timestamp((((j.enqueued_ms)::numeric / 1000.0))::double precision) AS enqueued_at,
    to_timestamp((((int8smaller(s.due_ms, '253402300799999'::bigint))::numeric / 1000.0))::double precision) AS due_at,
    to_timestamp((((s.finished_ms)::numeric / 1000.0))::double precision) AS finished_at,
    s.limit_key,
    j.debounce_key,
    s.replaced_by,
    s.unique_key,
    COALESCE(s.serial_key, s.deferred_key) AS serial_key,
    j.at_most_once,
    j.timeout_ms,
    j.backoff_ms,
    j.backoff_max_ms,
    to_timestamp((((int8smaller(j.run_at_ms, '253402300799999'::bigint))::numeric / 1000.0))::double precision) AS run_at,
    to_timestamp((((int8smaller(j.expires_at_ms, '253402300799999'::bigint))::numeric / 1000.0))::double precision) AS expires_at,
        CASE
            WHEN (j.debounce_key IS NULL) THEN ((int8smaller(j.delay_ms, '9223372036854'::bigint))::double precision * '00:00:00.001'::interval)
            ELSE NULL::interval
        END AS delay,
    ((int8smaller(j.expires_after_ms, '9223372036854'::bigint))::double precision * '00:00:00.001'::interval) AS expires_in,
        CASE
            WHEN (j.debounce_key IS NOT NULL) THEN ((j.delay_ms)::double precision * '00:00:00.001'::interval)
            ELSE NULL::interval
        END AS debounce_for,
    ((j.debounce_max_ms)::double precision * '00:00:00.001'::interval) AS debounce_max,
    split_part(j.trace, ' '::text, 1) AS traceparent,
    "substring"(j.trace, ' (.*)'::text) AS tracestate,
    ARRAY( SELECT p.other
           FROM (meshwork.prerequisites p
             JOIN meshwork.jobs k ON ((k.id = p.other)))
          WHERE ((p.job = j.id) AND p.must_succeed)
          ORDER BY p.nth) AS after,
    ARRAY( SELECT p.other
           FROM (meshwork.prerequisites p
             JOIN meshwork.jobs k ON ((k.id = p.other)))
          WHERE ((p.job = j.id) AND (NOT p.must_succeed))
          ORDER BY p.nth) AS after_end,
    (j.metadata)::jsonb AS metadata
   FROM (((meshwork.jobs j
     JOIN meshwork.job_states s USING (id))
     JOIN meshwork.nodes a ON ((a.seq = s.affinity)))
     LEFT JOIN meshwork.nodes o ON ((o.seq = s.owner)));


--
-- Name: job_states_seq_seq; Type: SEQUENCE; Schema: meshwork; Owner: -
--

ALTER TABLE meshwork.job_states ALTER COLUMN seq ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME meshwork.job_states_seq_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: jobs_seq_seq; Type: SEQUENCE; Schema: meshwork; Owner: -
--

ALTER TABLE meshwork.jobs ALTER COLUMN seq ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME meshwork.jobs_seq_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: limit_buckets; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.limit_buckets (
    scope integer NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    interval_us bigint NOT NULL,
    full_us bigint NOT NULL,
    full_s bigint GENERATED ALWAYS AS ((full_us / 1000000)) STORED NOT NULL
)
WITH (fillfactor='70');


--
-- Name: limit_wakes; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.limit_wakes (
    seq bigint NOT NULL,
    rules bigint DEFAULT 0 NOT NULL,
    check_ms bigint DEFAULT 0 NOT NULL,
    wake_ms bigint,
    lane integer NOT NULL,
    full_at integer,
    key text NOT NULL COLLATE pg_catalog."C"
)
WITH (autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_threshold='1000');


--
-- Name: limit_wakes_seq_seq; Type: SEQUENCE; Schema: meshwork; Owner: -
--

ALTER TABLE meshwork.limit_wakes ALTER COLUMN seq ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME meshwork.limit_wakes_seq_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: mail_seq_seq; Type: SEQUENCE; Schema: meshwork; Owner: -
--

ALTER TABLE meshwork.mail ALTER COLUMN seq ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME meshwork.mail_seq_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: node_reports; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.node_reports (
    node integer NOT NULL,
    generation bigint NOT NULL,
    reported_ms bigint NOT NULL,
    report text NOT NULL
)
WITH (fillfactor='50');


--
-- Name: nodes_seq_seq; Type: SEQUENCE; Schema: meshwork; Owner: -
--

ALTER TABLE meshwork.nodes ALTER COLUMN seq ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME meshwork.nodes_seq_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: output; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.output (
    job uuid NOT NULL,
    next_offset bigint NOT NULL,
    bytes bigint NOT NULL,
    is_outline boolean NOT NULL,
    body text NOT NULL
);
ALTER TABLE ONLY meshwork.output ALTER COLUMN body SET COMPRESSION lz4;


--
-- Name: parcels; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.parcels (
    sender text NOT NULL COLLATE pg_catalog."C",
    nth bigint NOT NULL,
    receiver text NOT NULL COLLATE pg_catalog."C",
    at_ms bigint NOT NULL,
    payload bytea NOT NULL,
    written_by bigint DEFAULT 0 NOT NULL
);


--
-- Name: paused; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.paused (
    queue text NOT NULL COLLATE pg_catalog."C",
    since_ms bigint NOT NULL
);


--
-- Name: schedule_edition; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.schedule_edition (
    one boolean DEFAULT true NOT NULL,
    edition bigint NOT NULL,
    CONSTRAINT schedule_edition_one_check CHECK (one)
);


--
-- Name: schedules; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.schedules (
    key text NOT NULL COLLATE pg_catalog."C",
    version bigint NOT NULL,
    record text NOT NULL
);


--
-- Name: set_queues; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.set_queues (
    digest bigint NOT NULL,
    queues text[] NOT NULL
);


--
-- Name: states; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.states (
    version bigint NOT NULL,
    tenant text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    record text NOT NULL
)
WITH (fillfactor='100', autovacuum_vacuum_threshold='5', autovacuum_vacuum_scale_factor='0.05', toast.autovacuum_vacuum_threshold='10', toast.autovacuum_vacuum_scale_factor='0.05');
ALTER TABLE ONLY meshwork.states ALTER COLUMN record SET COMPRESSION lz4;


--
-- Name: steps_seq_seq; Type: SEQUENCE; Schema: meshwork; Owner: -
--

ALTER TABLE meshwork.steps ALTER COLUMN seq ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME meshwork.steps_seq_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: subscribers; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.subscribers (
    name text NOT NULL COLLATE pg_catalog."C",
    at_ms bigint NOT NULL
);


--
-- Name: timers; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.timers (
    job uuid NOT NULL,
    due_ms bigint NOT NULL,
    due_by smallint NOT NULL,
    tenant text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C"
)
WITH (autovacuum_vacuum_scale_factor='0.05');


--
-- Name: undo_waits; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.undo_waits (
    flow uuid NOT NULL,
    job uuid NOT NULL,
    nth integer NOT NULL
);


--
-- Name: undoers; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.undoers (
    job uuid NOT NULL,
    tenant text NOT NULL COLLATE pg_catalog."C",
    serial_key text COLLATE pg_catalog."C"
);


--
-- Name: unsettled; Type: TABLE; Schema: meshwork; Owner: -
--

CREATE TABLE meshwork.unsettled (
    seq bigint NOT NULL,
    job uuid NOT NULL,
    source text COLLATE pg_catalog."C",
    unchecked bigint
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000');


--
-- Name: unsettled_seq_seq; Type: SEQUENCE; Schema: meshwork; Owner: -
--

ALTER TABLE meshwork.unsettled ALTER COLUMN seq ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME meshwork.unsettled_seq_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Data for Name: attempt_errors; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.attempt_errors (job, token, attempt, node, at_ms, error, ran_ms, started_ms, log) FROM stdin;
00000000-0000-7000-8000-000001000006	1	1	2	1799122827787	the step `flaky` failed (attempt 1 of 3): unavailable	12	1799122827771	\N
00000000-0000-7000-8000-000001000009	1	1	2	1799122827803	handler panicked: a bug	7	1799122827794	\N
00000000-0000-7000-8000-000002000006	1	1	2	1799122827831	unavailable	5	1799122827824	[{"at_ms":1799122827830,"fields":{"message":"failed at a step","ran_ms":0,"step":"flaky"},"level":"INFO","target":"meshwork::failed_step"}]
00000000-0000-7000-8000-000002000009	1	1	2	1799122827843	handler panicked: a bug	3	1799122827839	\N
00000000-0000-7000-8000-000002000019	1	1	2	1799122827904	unavailable	2	1799122827894	[{"at_ms":1799122827903,"fields":{"message":"failed at a step","ran_ms":1,"step":"quote"},"level":"INFO","target":"meshwork::failed_step"}]
00000000-0000-7000-8000-000003000001	1	1	2	1799122827908	unavailable	1	1799122827905	\N
\.


--
-- Data for Name: census; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.census (one, version, claimed_until_ms, record) FROM stdin;
t	0	0	\N
\.


--
-- Data for Name: dead_undos; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.dead_undos (job) FROM stdin;
\.


--
-- Data for Name: debounced; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.debounced (job, turn, deadline_ms, role, source, key) FROM stdin;
\.


--
-- Data for Name: handler_defaults; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.handler_defaults (handler, nth, node, generation, queue, max_attempts) FROM stdin;
entry	1	2	1	default	5
flow	1	2	1	default	3
old-flow	1	2	1	default	3
talk	1	2	1	default	5
task	1	2	1	default	5
unconverted	1	2	1	default	3
\.


--
-- Data for Name: handler_sets; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.handler_sets (digest, handler) FROM stdin;
8148381877233046845	1
8148381877233046845	2
8148381877233046845	3
8148381877233046845	4
8148381877233046845	5
8148381877233046845	6
\.


--
-- Data for Name: handlers; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.handlers (seq, name, queue) FROM stdin;
1	entry	default
2	flow	default
3	old-flow	default
4	talk	default
5	task	default
6	unconverted	default
7	task	held
\.


--
-- Data for Name: holds; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.holds (flow, tenant, serial_key) FROM stdin;
\.


--
-- Data for Name: job_states; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.job_states (id, seq, due_ms, token, started, finished_ms, affinity, handler, owner, attempts, crashes, lapses, priority, state, due_by, cause, expires_by, expires_ms, cancelled, awaited, waits_for, suspect, tenant, unique_of, unique_key, serial_key, error, result, progress, stamp, queue, replaced_by, has_steps, limit_key, has_key, inherits, ran_ms, started_ms, is_message, run, fresh_run, version, undone, undoes, unwound_token, has_quiet_waits, is_crowded, has_output, needs_4, strikes, deferred_key, is_declared) FROM stdin;
00000000-0000-7000-8000-000001000007	8	4006642827797	1	\N	1799122829380	2	2	\N	0	0	0	0	7	1	0	\N	\N	t	t	\N	f	default	flow	undoing	\N	\N	\N	\N	3107655321905450599	\N	\N	t	\N	f	\N	\N	1799122827757	\N	\N	\N	1	\N	\N	1	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000002000008	21	4006642827840	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	t	\N	f	default	old-flow	undoable	\N	waiting for the signal `paid`	\N	\N	3107655321905450617	\N	\N	t	\N	f	\N	\N	1799122827821	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000002000010	23	4006642827849	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	old-flow	joined	\N	waiting for the signal `paid`	\N	\N	3107655321905450619	\N	\N	t	\N	f	\N	\N	1799122827833	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000001000009	10	64871122827803	1	\N	\N	2	2	\N	0	0	0	0	5	1	0	\N	\N	f	t	\N	f	default	flow	halted	\N	handler panicked: a bug	\N	\N	3107655321905450601	\N	\N	t	\N	f	\N	\N	1799122827757	\N	\N	\N	1	\N	\N	\N	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000001000000	1	4006642827736	1	\N	\N	2	2	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	flow	sleep	\N	sleeping in the step `nap`	\N	\N	3107655321905450446	\N	\N	t	\N	f	\N	\N	1799122827722	\N	\N	\N	1	\N	\N	\N	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000002000007	20	4006642827840	1	\N	1799122829389	2	3	\N	0	0	0	0	7	1	0	\N	\N	t	t	\N	f	default	old-flow	undoing	\N	\N	\N	\N	3107655321905450616	\N	\N	t	\N	f	\N	\N	1799122827821	\N	\N	\N	\N	\N	\N	1	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000001000006	7	4006642827787	1	\N	\N	2	2	\N	0	0	0	0	5	1	0	\N	\N	f	f	\N	f	default	flow	backoff	\N	the step `flaky` failed (attempt 1 of 3): unavailable	\N	\N	3107655321905450596	\N	\N	t	\N	f	\N	\N	1799122827741	\N	\N	\N	1	\N	\N	\N	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000002000000	13	4006642827815	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	old-flow	sleep	\N	sleeping in the step `nap`	\N	\N	3107655321905450604	\N	\N	t	\N	f	\N	\N	1799122827789	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000002000011	24	4006642827920	2	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	old-flow	continued	\N	waiting for the signal `paid`	\N	\N	3107655321905450920	\N	\N	t	\N	f	\N	\N	1799122827908	\N	2	2	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000001000010	11	4006642827812	1	\N	\N	2	2	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	flow	joined	\N	waiting for the signal `paid`	\N	\N	3107655321905450602	\N	\N	t	\N	f	\N	\N	1799122827789	\N	\N	\N	1	\N	\N	\N	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000001000011	12	4006642827920	2	\N	\N	2	2	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	flow	continued	\N	waiting for the signal `paid`	\N	\N	3107655321905450918	\N	\N	t	\N	f	\N	\N	1799122827908	\N	2	2	1	\N	\N	\N	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000002000001	14	4006642827818	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	old-flow	signal	\N	waiting for the signal `paid`	\N	\N	3107655321905450605	\N	\N	t	\N	f	\N	\N	1799122827807	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000001000002	3	4006642827757	1	\N	\N	2	2	\N	0	0	0	0	0	1	0	\N	\N	f	t	\N	f	default	flow	unread	\N	sleeping in the step `nap`	\N	\N	3107655321905450464	\N	\N	t	\N	f	\N	\N	1799122827738	\N	\N	\N	1	\N	\N	\N	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000001000003	4	1799122830251	1	\N	\N	2	2	\N	0	0	0	0	0	1	0	\N	\N	f	t	\N	f	default	flow	woken	\N	waiting for the signal `paid`	\N	\N	3107655321905450465	\N	\N	t	\N	f	\N	\N	1799122827738	\N	\N	\N	1	\N	\N	\N	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000002000002	15	4006642827819	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	t	\N	f	default	old-flow	unread	\N	sleeping in the step `nap`	\N	\N	3107655321905450606	\N	\N	t	\N	f	\N	\N	1799122827807	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000002000006	19	4006642827831	1	\N	\N	2	3	\N	1	0	0	0	5	1	0	\N	\N	f	f	\N	f	default	old-flow	backoff	\N	unavailable	\N	\N	3107655321905450615	\N	\N	t	\N	f	\N	\N	1799122827817	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000001000005	6	4006642827780	1	\N	\N	2	2	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	flow	handled	\N	waiting for the signal `paid`	\N	\N	3107655321905450595	\N	\N	t	\N	f	\N	\N	1799122827738	\N	\N	\N	1	\N	\N	\N	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000001000004	5	1830658827879	1	\N	\N	2	2	\N	0	0	0	0	0	1	0	\N	\N	f	t	\N	f	default	flow	children	\N	waiting for the children of `start`	\N	\N	3107655321905450594	\N	\N	t	\N	f	\N	\N	1799122827738	\N	\N	\N	1	\N	\N	\N	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000002000009	22	64871122827843	1	\N	\N	2	3	\N	0	0	0	0	5	1	0	\N	\N	f	t	\N	f	default	old-flow	halted	\N	handler panicked: a bug	\N	\N	3107655321905450618	\N	\N	t	\N	f	\N	\N	1799122827821	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000002000004	17	1830658827913	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	t	\N	f	default	old-flow	children	\N	waiting for the children of `start`	\N	\N	3107655321905450612	\N	\N	t	\N	f	\N	\N	1799122827817	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000001000001	2	4006642827742	1	\N	\N	2	2	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	flow	signal	\N	waiting for the signal `paid`	\N	\N	3107655321905450447	\N	\N	t	\N	f	\N	\N	1799122827722	\N	\N	\N	1	\N	\N	\N	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000001000008	9	4006642827801	1	\N	\N	2	2	\N	0	0	0	0	0	1	0	\N	\N	f	t	\N	f	default	flow	undoable	\N	waiting for the signal `paid`	\N	\N	3107655321905450600	\N	\N	t	\N	f	\N	\N	1799122827757	\N	\N	\N	1	\N	\N	\N	\N	\N	t	\N	0	\N	t
00000000-0000-7000-8000-000002000005	18	4006642827831	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	old-flow	handled	\N	waiting for the signal `paid`	\N	\N	3107655321905450614	\N	\N	t	\N	f	\N	\N	1799122827817	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000002000003	16	1799122830254	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	t	\N	f	default	old-flow	woken	\N	waiting for the signal `paid`	\N	\N	3107655321905450607	\N	\N	t	\N	f	\N	\N	1799122827807	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7285-a832-b5abd01fcd36	37	1799122827763	0	\N	\N	2	7	\N	0	0	0	0	1	1	0	\N	\N	f	t	\N	f	default	\N	\N	\N	\N	\N	\N	3107655321905450636	held	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
01a2e413-b9f0-7000-a1ab-68479b454e47	38	1799122827776	1	\N	1799122827776	2	1	2	1	0	0	0	4	1	0	\N	\N	f	f	\N	f	default	\N	\N	ledger/queued	\N	1	\N	0	\N	\N	\N	\N	t	\N	0	1799122827776	t	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
01a2e413-ba02-7000-a350-e75bc75d8b1e	39	1799122827782	1	\N	1799122827782	2	1	2	1	0	0	0	4	1	0	\N	\N	f	f	\N	f	default	\N	\N	ledger/timer	\N	1	\N	0	\N	\N	\N	\N	t	\N	0	1799122827782	t	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
01a2e413-ba05-7001-b291-40b86342759f	40	4006642827782	0	\N	\N	2	1	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	\N	\N	\N	\N	\N	\N	1	\N	\N	\N	\N	t	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
01a2e413-ba09-7000-8a39-03c99d16a1e3	41	1799122827790	1	\N	1799122827790	2	1	2	1	0	0	0	4	1	0	\N	\N	f	f	\N	f	default	\N	\N	ledger/interval	\N	1	\N	0	\N	\N	\N	\N	t	\N	0	1799122827790	t	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
01a2e413-ba0c-7001-b027-49443fcb502d	42	4006642827790	0	\N	\N	2	1	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	\N	\N	\N	\N	\N	\N	1	\N	\N	\N	\N	t	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
00000000-0000-7192-9b84-90237b4b60d3	44	1799122827823	0	\N	\N	2	7	\N	0	0	0	0	1	1	0	\N	\N	f	t	\N	f	default	\N	\N	\N	\N	\N	\N	2	held	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
01a2e413-ba77-7000-a2f3-9139734e2d0b	45	1799122827899	1	\N	1799122827899	2	1	2	1	0	0	0	4	1	0	\N	\N	f	f	\N	f	default	\N	\N	ledger/called	\N	1	\N	0	\N	\N	\N	\N	t	\N	0	1799122827899	t	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000015	28	4006642827877	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	old-flow	nested-open	\N	waiting for the signal `paid`	\N	\N	3107655321905450624	\N	\N	t	\N	f	\N	\N	1799122827843	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000002000019	32	4006642827904	1	\N	\N	2	3	\N	1	0	0	0	5	1	0	\N	\N	f	f	\N	f	default	old-flow	race-open	\N	unavailable	\N	\N	3107655321905450628	\N	\N	t	\N	f	\N	\N	1799122827855	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000002000016	29	4006642827888	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	old-flow	reused	\N	waiting for the signal `paid`	\N	\N	3107655321905450625	\N	\N	t	\N	f	\N	\N	1799122827855	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000002000018	31	4006642827903	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	old-flow	call	\N	waiting for the signal `paid`	\N	\N	3107655321905450627	\N	\N	t	\N	f	\N	\N	1799122827855	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000003000000	33	4006642827906	1	\N	\N	2	6	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	\N	\N	\N	sleeping in the step `nap`	\N	\N	3107655321905450629	\N	\N	t	\N	f	\N	\N	1799122827892	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000013	26	4006642827913	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	old-flow	race-sleep	\N	waiting for the signal `paid`	\N	\N	3107655321905450622	\N	\N	t	\N	f	\N	\N	1799122827843	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7304-b927-b41cab16132e	46	1799122829382	1	3107655321905451742	1799122829395	2	5	2	1	0	0	0	4	1	0	\N	\N	f	t	0	f	default	\N	\N	\N	\N	"old flow/undoing cancel old room"	\N	3107655321905451742	\N	\N	\N	\N	f	\N	1	1799122829392	\N	\N	\N	\N	\N	t	\N	\N	\N	\N	\N	0	\N	\N
00000000-0000-7b40-8a64-516aba093847	47	1799122829395	0	\N	\N	2	7	\N	0	0	0	0	0	1	0	\N	\N	f	t	0	f	default	\N	\N	\N	\N	\N	\N	2	held	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	\N	\N	\N	\N	0	\N	\N
00000000-0000-70b0-a659-f3ede4d243dc	48	1799122829390	1	3107655321905451743	1799122829397	2	5	2	1	0	0	0	4	1	0	\N	\N	f	t	0	f	default	\N	\N	\N	\N	"old old-flow/undoing cancel old room"	\N	3107655321905451743	\N	\N	\N	\N	f	\N	1	1799122829393	\N	\N	\N	\N	\N	t	\N	\N	\N	\N	\N	0	\N	\N
00000000-0000-72a4-9777-9f3b500854c0	49	1799122829397	0	\N	\N	2	7	\N	0	0	0	0	0	1	0	\N	\N	f	t	0	f	default	\N	\N	\N	\N	\N	\N	2	held	\N	\N	\N	f	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	\N	\N	\N	\N	0	\N	\N
00000000-0000-7000-8000-000003000001	34	4006642827908	1	\N	\N	2	6	\N	1	0	0	0	5	1	0	\N	\N	f	f	\N	f	default	\N	\N	\N	unavailable	\N	\N	3107655321905450633	\N	\N	t	\N	f	\N	\N	1799122827892	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
00000000-0000-7000-8000-000004000000	35	1799122827759	1	3107655321905451064	1799122827910	2	4	2	1	0	0	0	4	1	0	\N	\N	f	f	\N	f	default	\N	\N	\N	\N	null	\N	3107655321905450634	\N	\N	t	\N	f	\N	2	1799122827906	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-75b3-800f-106393803286	36	1799122827763	1	3107655321905451065	1799122827918	2	5	2	1	0	0	0	4	1	0	\N	\N	f	t	\N	f	default	\N	\N	\N	\N	"old flow/children early"	\N	3107655321905450635	\N	\N	\N	\N	f	\N	1	1799122827908	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
00000000-0000-7ce5-bea6-464f41e65427	43	1799122827823	1	3107655321905451069	1799122827921	2	5	2	1	0	0	0	4	1	0	\N	\N	f	t	\N	f	default	\N	\N	\N	\N	"old old-flow/children early"	\N	3107655321905450919	\N	\N	\N	\N	f	\N	0	1799122827918	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000012	25	4006642827852	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	old-flow	race	\N	waiting for the signal `paid`	\N	\N	3107655321905450621	\N	\N	t	\N	f	\N	\N	1799122827833	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000002000014	27	4006642827871	1	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	f	\N	f	default	old-flow	nested	\N	waiting for the signal `paid`	\N	\N	3107655321905450623	\N	\N	t	\N	f	\N	\N	1799122827843	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
00000000-0000-7000-8000-000002000017	30	4006642829404	2	\N	\N	2	3	\N	0	0	0	0	0	1	0	\N	\N	f	t	\N	f	default	old-flow	caught	\N	waiting for the signal `paid`	\N	\N	3107655321905451598	\N	\N	t	\N	f	\N	\N	1799122829374	\N	\N	\N	\N	\N	\N	\N	\N	\N	t	\N	0	\N	\N
01a2e413-c3ad-7001-9036-b85e78fb0c0b	50	1799122830255	0	\N	\N	3	1	\N	0	0	0	0	1	1	0	\N	\N	f	f	0	f	default	\N	\N	ledger/queued	\N	\N	\N	2394378163232249454	\N	\N	\N	\N	t	\N	\N	\N	t	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	0	\N	\N
\.


--
-- Data for Name: jobs; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.jobs (id, handler, arguments, key, tenant, priority, run_at_ms, delay_ms, max_attempts, pinned, origin, enqueued_ms, backoff_ms, backoff_max_ms, timeout_ms, at_most_once, expires_at_ms, expires_after_ms, trace, queue, seq, debounce_key, debounce_max_ms, metadata) FROM stdin;
00000000-0000-7000-8000-000001000000	flow	"sleep"	\N	default	0	\N	\N	3	f	old	1799122827701	\N	\N	\N	f	\N	\N	\N	\N	1	\N	\N	\N
00000000-0000-7000-8000-000001000001	flow	"signal"	\N	default	0	\N	\N	3	f	old	1799122827706	\N	\N	\N	f	\N	\N	\N	\N	2	\N	\N	\N
00000000-0000-7000-8000-000001000002	flow	"unread"	\N	default	0	\N	\N	3	f	old	1799122827708	\N	\N	\N	f	\N	\N	\N	\N	3	\N	\N	\N
00000000-0000-7000-8000-000001000003	flow	"woken"	\N	default	0	\N	\N	3	f	old	1799122827710	\N	\N	\N	f	\N	\N	\N	\N	4	\N	\N	\N
00000000-0000-7000-8000-000001000004	flow	"children"	\N	default	0	\N	\N	3	f	old	1799122827714	\N	\N	\N	f	\N	\N	\N	\N	5	\N	\N	\N
00000000-0000-7000-8000-000001000005	flow	"handled"	\N	default	0	\N	\N	3	f	old	1799122827718	\N	\N	\N	f	\N	\N	\N	\N	6	\N	\N	\N
00000000-0000-7000-8000-000001000006	flow	"backoff"	\N	default	0	\N	\N	3	f	old	1799122827720	\N	\N	\N	f	\N	\N	\N	\N	7	\N	\N	\N
00000000-0000-7000-8000-000001000007	flow	"undoing"	\N	default	0	\N	\N	3	f	old	1799122827723	\N	\N	\N	f	\N	\N	\N	\N	8	\N	\N	\N
00000000-0000-7000-8000-000001000008	flow	"undoable"	\N	default	0	\N	\N	3	f	old	1799122827725	\N	\N	\N	f	\N	\N	\N	\N	9	\N	\N	\N
00000000-0000-7000-8000-000001000009	flow	"halted"	\N	default	0	\N	\N	3	f	old	1799122827727	\N	\N	\N	f	\N	\N	\N	\N	10	\N	\N	\N
00000000-0000-7000-8000-000001000010	flow	"joined"	\N	default	0	\N	\N	3	f	old	1799122827728	\N	\N	\N	f	\N	\N	\N	\N	11	\N	\N	\N
00000000-0000-7000-8000-000002000000	old-flow	"sleep"	\N	default	0	\N	\N	3	f	old	1799122827732	\N	\N	\N	f	\N	\N	\N	\N	13	\N	\N	\N
00000000-0000-7000-8000-000002000001	old-flow	"signal"	\N	default	0	\N	\N	3	f	old	1799122827734	\N	\N	\N	f	\N	\N	\N	\N	14	\N	\N	\N
00000000-0000-7000-8000-000002000002	old-flow	"unread"	\N	default	0	\N	\N	3	f	old	1799122827734	\N	\N	\N	f	\N	\N	\N	\N	15	\N	\N	\N
00000000-0000-7000-8000-000002000003	old-flow	"woken"	\N	default	0	\N	\N	3	f	old	1799122827735	\N	\N	\N	f	\N	\N	\N	\N	16	\N	\N	\N
00000000-0000-7000-8000-000002000004	old-flow	"children"	\N	default	0	\N	\N	3	f	old	1799122827738	\N	\N	\N	f	\N	\N	\N	\N	17	\N	\N	\N
00000000-0000-7000-8000-000002000005	old-flow	"handled"	\N	default	0	\N	\N	3	f	old	1799122827741	\N	\N	\N	f	\N	\N	\N	\N	18	\N	\N	\N
00000000-0000-7000-8000-000002000006	old-flow	"backoff"	\N	default	0	\N	\N	3	f	old	1799122827742	\N	\N	\N	f	\N	\N	\N	\N	19	\N	\N	\N
00000000-0000-7000-8000-000002000007	old-flow	"undoing"	\N	default	0	\N	\N	3	f	old	1799122827743	\N	\N	\N	f	\N	\N	\N	\N	20	\N	\N	\N
00000000-0000-7000-8000-000002000008	old-flow	"undoable"	\N	default	0	\N	\N	3	f	old	1799122827744	\N	\N	\N	f	\N	\N	\N	\N	21	\N	\N	\N
00000000-0000-7000-8000-000002000009	old-flow	"halted"	\N	default	0	\N	\N	3	f	old	1799122827744	\N	\N	\N	f	\N	\N	\N	\N	22	\N	\N	\N
00000000-0000-7000-8000-000002000010	old-flow	"joined"	\N	default	0	\N	\N	3	f	old	1799122827745	\N	\N	\N	f	\N	\N	\N	\N	23	\N	\N	\N
00000000-0000-7000-8000-000002000012	old-flow	"race"	\N	default	0	\N	\N	3	f	old	1799122827747	\N	\N	\N	f	\N	\N	\N	\N	25	\N	\N	\N
00000000-0000-7000-8000-000002000013	old-flow	"race-sleep"	\N	default	0	\N	\N	3	f	old	1799122827749	\N	\N	\N	f	\N	\N	\N	\N	26	\N	\N	\N
00000000-0000-7000-8000-000002000014	old-flow	"nested"	\N	default	0	\N	\N	3	f	old	1799122827750	\N	\N	\N	f	\N	\N	\N	\N	27	\N	\N	\N
00000000-0000-7000-8000-000002000015	old-flow	"nested-open"	\N	default	0	\N	\N	3	f	old	1799122827751	\N	\N	\N	f	\N	\N	\N	\N	28	\N	\N	\N
00000000-0000-7000-8000-000002000016	old-flow	"reused"	\N	default	0	\N	\N	3	f	old	1799122827751	\N	\N	\N	f	\N	\N	\N	\N	29	\N	\N	\N
00000000-0000-7000-8000-000002000017	old-flow	"caught"	\N	default	0	\N	\N	3	f	old	1799122827752	\N	\N	\N	f	\N	\N	\N	\N	30	\N	\N	\N
00000000-0000-7000-8000-000002000018	old-flow	"call"	\N	default	0	\N	\N	3	f	old	1799122827753	\N	\N	\N	f	\N	\N	\N	\N	31	\N	\N	\N
00000000-0000-7000-8000-000002000019	old-flow	"race-open"	\N	default	0	\N	\N	3	f	old	1799122827753	\N	\N	\N	f	\N	\N	\N	\N	32	\N	\N	\N
00000000-0000-7000-8000-000003000000	unconverted	"sleep"	\N	default	0	\N	\N	3	f	old	1799122827754	\N	\N	\N	f	\N	\N	\N	\N	33	\N	\N	\N
00000000-0000-7000-8000-000003000001	unconverted	"backoff"	\N	default	0	\N	\N	3	f	old	1799122827757	\N	\N	\N	f	\N	\N	\N	\N	34	\N	\N	\N
00000000-0000-7000-8000-000004000000	talk	null	\N	default	0	\N	\N	5	f	old	1799122827759	\N	\N	\N	f	\N	\N	\N	\N	35	\N	\N	\N
00000000-0000-75b3-800f-106393803286	task	"flow/children early"	\N	default	0	\N	\N	5	f	old	1799122827762	\N	\N	\N	f	\N	\N	\N	\N	36	\N	\N	\N
00000000-0000-7285-a832-b5abd01fcd36	task	"flow/children late"	\N	default	0	\N	\N	5	f	old	1799122827762	\N	\N	\N	f	\N	\N	\N	held	37	\N	\N	\N
01a2e413-b9f0-7000-a1ab-68479b454e47	entry	"stored"	ledger/queued	default	0	\N	\N	5	t	old	1799122827760	\N	\N	\N	f	\N	\N	\N	\N	38	\N	\N	\N
01a2e413-ba02-7000-a350-e75bc75d8b1e	entry	"set timer"	ledger/timer	default	0	\N	\N	5	t	old	1799122827778	\N	\N	\N	f	\N	\N	\N	\N	39	\N	\N	\N
01a2e413-ba05-7001-b291-40b86342759f	entry	"timer"	ledger/timer	default	0	\N	2207520000000	5	t	(timer)	1799122827781	\N	\N	\N	f	\N	\N	\N	\N	40	\N	\N	\N
01a2e413-ba09-7000-8a39-03c99d16a1e3	entry	"set interval"	ledger/interval	default	0	\N	\N	5	t	old	1799122827785	\N	\N	\N	f	\N	\N	\N	\N	41	\N	\N	\N
01a2e413-ba0c-7001-b027-49443fcb502d	entry	"tick"	ledger/interval	default	0	\N	2207520000000	5	t	(timer)	1799122827788	\N	\N	\N	f	\N	\N	\N	\N	42	\N	\N	\N
00000000-0000-7000-8000-000001000011	flow	"second run"	\N	default	0	\N	\N	3	f	old	1799122827730	\N	\N	\N	f	\N	\N	\N	\N	12	\N	\N	\N
00000000-0000-7ce5-bea6-464f41e65427	task	"old-flow/children early"	\N	default	0	\N	\N	5	f	old	1799122827821	\N	\N	\N	f	\N	\N	\N	\N	43	\N	\N	\N
00000000-0000-7192-9b84-90237b4b60d3	task	"old-flow/children late"	\N	default	0	\N	\N	5	f	old	1799122827821	\N	\N	\N	f	\N	\N	\N	held	44	\N	\N	\N
00000000-0000-7000-8000-000002000011	old-flow	"second run"	\N	default	0	\N	\N	3	f	old	1799122827746	\N	\N	\N	f	\N	\N	\N	\N	24	\N	\N	\N
01a2e413-ba77-7000-a2f3-9139734e2d0b	entry	"from a flow"	ledger/called	default	0	\N	\N	5	t	old	1799122827895	\N	\N	\N	f	\N	\N	\N	\N	45	\N	\N	\N
00000000-0000-7304-b927-b41cab16132e	task	"flow/undoing cancel old room"	\N	default	0	\N	\N	5	f	old	1799122829382	\N	\N	\N	f	\N	\N	\N	\N	46	\N	\N	\N
00000000-0000-7b40-8a64-516aba093847	task	"flow/undoing refund"	\N	default	0	\N	\N	5	f	old	1799122829382	\N	\N	\N	f	\N	\N	\N	held	47	\N	\N	\N
00000000-0000-70b0-a659-f3ede4d243dc	task	"old-flow/undoing cancel old room"	\N	default	0	\N	\N	5	f	old	1799122829390	\N	\N	\N	f	\N	\N	\N	\N	48	\N	\N	\N
00000000-0000-72a4-9777-9f3b500854c0	task	"old-flow/undoing refund"	\N	default	0	\N	\N	5	f	old	1799122829390	\N	\N	\N	f	\N	\N	\N	held	49	\N	\N	\N
01a2e413-c3ad-7001-9036-b85e78fb0c0b	entry	"queued"	ledger/queued	default	0	\N	\N	5	t	(enqueue)	1799122830254	\N	\N	\N	f	\N	\N	\N	\N	50	\N	\N	\N
\.


--
-- Data for Name: limit_buckets; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.limit_buckets (scope, name, interval_us, full_us) FROM stdin;
\.


--
-- Data for Name: limit_wakes; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.limit_wakes (seq, rules, check_ms, wake_ms, lane, full_at, key) FROM stdin;
\.


--
-- Data for Name: limits; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.limits (scope, pattern, concurrency, rate, per_ms, burst, is_default) FROM stdin;
\.


--
-- Data for Name: mail; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.mail (job, seq, at_ms, ready_ms, child, is_attached, is_read, is_from_sql, source, id, payload, address, read_by, successor) FROM stdin;
00000000-0000-7000-8000-000001000004	2	1799122827763	\N	00000000-0000-7285-a832-b5abd01fcd36	t	f	f	children start	00000000-0000-7285-a832-b5abd01fcd36	\N	\N	\N	\N
00000000-0000-7000-8000-000001000008	5	1799122827794	\N	\N	f	f	f	undo refund	00000000-0000-7f88-9485-f051587a6d87	{"id": "00000000-0000-7f88-9485-f051587a6d87", "claim": false, "queue": "held", "origin": "old", "tenant": "default", "handler": "task", "affinity": "old", "priority": 0, "arguments": "\\"flow/undoable refund\\"", "enqueued_ms": 1799122827793, "max_attempts": 5}	\N	\N	\N
00000000-0000-7000-8000-000001000008	6	1799122827797	\N	\N	f	f	f	undo room	00000000-0000-76f0-9ded-f97ff98f1e32	{"id": "00000000-0000-76f0-9ded-f97ff98f1e32", "claim": false, "origin": "old", "tenant": "default", "handler": "task", "affinity": "old", "priority": 0, "arguments": "\\"flow/undoable cancel old room\\"", "enqueued_ms": 1799122827797, "max_attempts": 5}	\N	\N	\N
00000000-0000-7000-8000-000001000009	7	1799122827801	\N	\N	f	f	f	undo refund	00000000-0000-76f6-bb9b-1940354f194e	{"id": "00000000-0000-76f6-bb9b-1940354f194e", "claim": false, "origin": "old", "tenant": "default", "handler": "task", "affinity": "old", "priority": 0, "arguments": "\\"flow/halted refund\\"", "enqueued_ms": 1799122827800, "max_attempts": 5}	\N	\N	\N
00000000-0000-7000-8000-000002000004	9	1799122827823	\N	00000000-0000-7192-9b84-90237b4b60d3	t	f	f	children start	00000000-0000-7192-9b84-90237b4b60d3	\N	\N	\N	\N
00000000-0000-7000-8000-000002000008	11	1799122827835	\N	\N	f	f	f	undo refund	00000000-0000-7c91-8a0b-aa4e9aa3969f	{"id": "00000000-0000-7c91-8a0b-aa4e9aa3969f", "claim": false, "queue": "held", "origin": "old", "tenant": "default", "handler": "task", "affinity": "old", "priority": 0, "arguments": "\\"old-flow/undoable refund\\"", "enqueued_ms": 1799122827834, "max_attempts": 5}	\N	\N	\N
00000000-0000-7000-8000-000002000008	13	1799122827837	\N	\N	f	f	f	undo room	00000000-0000-7d80-aa3a-66e35b1bcd63	{"id": "00000000-0000-7d80-aa3a-66e35b1bcd63", "claim": false, "origin": "old", "tenant": "default", "handler": "task", "affinity": "old", "priority": 0, "arguments": "\\"old-flow/undoable cancel old room\\"", "enqueued_ms": 1799122827836, "max_attempts": 5}	\N	\N	\N
00000000-0000-7000-8000-000002000009	14	1799122827842	\N	\N	f	f	f	undo refund	00000000-0000-73ac-bc9b-861edb77ea30	{"id": "00000000-0000-73ac-bc9b-861edb77ea30", "claim": false, "origin": "old", "tenant": "default", "handler": "task", "affinity": "old", "priority": 0, "arguments": "\\"old-flow/halted refund\\"", "enqueued_ms": 1799122827841, "max_attempts": 5}	\N	\N	\N
00000000-0000-7000-8000-000001000004	1	1799122827763	1799122827918	00000000-0000-75b3-800f-106393803286	t	f	f	children start	00000000-0000-75b3-800f-106393803286	{"succeeded":"old flow/children early"}	\N	\N	\N
00000000-0000-7000-8000-000002000004	8	1799122827823	1799122827921	00000000-0000-7ce5-bea6-464f41e65427	t	f	f	children start	00000000-0000-7ce5-bea6-464f41e65427	{"succeeded":"old old-flow/children early"}	\N	\N	\N
00000000-0000-7000-8000-000001000002	16	1799122829372	1799122829372	\N	f	f	f	signal paid	payment	7	\N	\N	\N
00000000-0000-7000-8000-000002000002	17	1799122829378	1799122829378	\N	f	f	f	signal paid	payment	7	\N	\N	\N
00000000-0000-7000-8000-000001000007	3	1799122827790	1799122829382	\N	f	f	f	undo refund	00000000-0000-7b40-8a64-516aba093847	{"id": "00000000-0000-7b40-8a64-516aba093847", "claim": false, "queue": "held", "origin": "old", "tenant": "default", "handler": "task", "affinity": "old", "priority": 0, "arguments": "\\"flow/undoing refund\\"", "enqueued_ms": 1799122827787, "max_attempts": 5}	\N	\N	\N
00000000-0000-7000-8000-000001000007	4	1799122827793	1799122829382	\N	f	f	f	undo room	00000000-0000-7304-b927-b41cab16132e	{"id": "00000000-0000-7304-b927-b41cab16132e", "claim": false, "origin": "old", "tenant": "default", "handler": "task", "affinity": "old", "priority": 0, "arguments": "\\"flow/undoing cancel old room\\"", "enqueued_ms": 1799122827792, "max_attempts": 5}	\N	\N	\N
00000000-0000-7000-8000-000002000007	10	1799122827835	1799122829390	\N	f	f	f	undo refund	00000000-0000-72a4-9777-9f3b500854c0	{"id": "00000000-0000-72a4-9777-9f3b500854c0", "claim": false, "queue": "held", "origin": "old", "tenant": "default", "handler": "task", "affinity": "old", "priority": 0, "arguments": "\\"old-flow/undoing refund\\"", "enqueued_ms": 1799122827833, "max_attempts": 5}	\N	\N	\N
00000000-0000-7000-8000-000002000007	12	1799122827837	1799122829390	\N	f	f	f	undo room	00000000-0000-70b0-a659-f3ede4d243dc	{"id": "00000000-0000-70b0-a659-f3ede4d243dc", "claim": false, "origin": "old", "tenant": "default", "handler": "task", "affinity": "old", "priority": 0, "arguments": "\\"old-flow/undoing cancel old room\\"", "enqueued_ms": 1799122827835, "max_attempts": 5}	\N	\N	\N
00000000-0000-7000-8000-000002000017	15	1799122829370	1799122829370	\N	f	t	f	signal paid	01a2e413-c038-7000-874e-1f410b59ae4e	\N	old-flow default paid 01a2e413-c038-7000-874e-1f410b59ae4e\ncaught	102	\N
00000000-0000-7000-8000-000001000003	18	1799122830251	1799122830251	\N	f	f	f	signal paid	payment	7	\N	\N	\N
00000000-0000-7000-8000-000002000003	19	1799122830254	1799122830254	\N	f	f	f	signal paid	payment	7	\N	\N	\N
\.


--
-- Data for Name: node_reports; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.node_reports (node, generation, reported_ms, report) FROM stdin;
\.


--
-- Data for Name: nodes; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.nodes (seq, id, generation, renewals, reaped, gossip, handlers, slots, process, foretold, epoch, stamp, queues, renewed_ms, must_drain, generation_of_4, term_ms, departed_ms, struck) FROM stdin;
1	sql	0	0	t	\N	0	0	\N	0	0	\N	\N	0	f	\N	\N	\N	\N
2	old	1	1	t	127.0.0.1:50002	8148381877233046845	2	#68b904ee4b7ef08d e730da01-eeab-4877-840b-ceb50593d7a3 4026531836 30730 97748	3	1799122827609	3107655321905450444	\N	1799122828685	f	1	15000	1799122828685	\N
3	(enqueue)	0	0	t	\N	0	0	\N	0	0	\N	\N	0	f	\N	\N	\N	\N
\.


--
-- Data for Name: output; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.output (job, next_offset, bytes, is_outline, body) FROM stdin;
00000000-0000-7000-8000-000001000000	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000001	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000002	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000003	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000004	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000005	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000006	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000007	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000008	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000009	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000010	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000011	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000000	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000001	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000001	2	160	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":1,"run":1,"attempt":1,"step":null,"value":"outside a step"}}]}
00000000-0000-7000-8000-000002000002	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000003	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000004	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000005	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000006	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000007	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000008	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000009	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000010	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000011	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000012	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000013	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000014	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000015	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000016	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000017	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000018	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000002000019	1	80	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000004000000	2	138	t	{"run":1,"base":[0,0],"entries":[{"item":{"offset":0,"run":1,"attempt":1,"step":null,"value":"one"}},{"item":{"offset":1,"run":1,"attempt":1,"step":null,"value":"two"}}]}
00000000-0000-7000-8000-000002000011	2	160	t	{"run":2,"base":[1,80],"entries":[{"item":{"offset":1,"run":2,"attempt":1,"step":"first","value":"old first"}}]}
00000000-0000-7000-8000-000001000011	2	160	t	{"run":2,"base":[1,80],"entries":[{"item":{"offset":1,"run":2,"attempt":1,"step":"first","value":"old first"}}]}
\.


--
-- Data for Name: parcels; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.parcels (sender, nth, receiver, at_ms, payload, written_by) FROM stdin;
\.


--
-- Data for Name: paused; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.paused (queue, since_ms) FROM stdin;
held	1799122827700
\.


--
-- Data for Name: prerequisites; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.prerequisites (job, nth, other, must_succeed, is_noted, has_ended) FROM stdin;
00000000-0000-7b40-8a64-516aba093847	0	00000000-0000-7304-b927-b41cab16132e	f	t	t
00000000-0000-72a4-9777-9f3b500854c0	0	00000000-0000-70b0-a659-f3ede4d243dc	f	t	t
\.


--
-- Data for Name: schedule_edition; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.schedule_edition (one, edition) FROM stdin;
t	0
\.


--
-- Data for Name: schedules; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.schedules (key, version, record) FROM stdin;
\.


--
-- Data for Name: set_queues; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.set_queues (digest, queues) FROM stdin;
\.


--
-- Data for Name: states; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.states (version, tenant, key, record) FROM stdin;
6937562504798356129	default	ledger/queued	{"format":0,"state":{"entries":["stored"]}}
-4630548476043265221	default	ledger/timer	{"format":0,"state":{"entries":["set timer"]},"timers":{"once":"01a2e413-ba05-73fe-abcd-244d41ef199e"}}
7133125938784237891	default	ledger/interval	{"format":0,"state":{"entries":["set interval"]},"timers":{"again":{"message":"01a2e413-ba0c-7c0d-bda9-a128c6fe3a42","every_ms":2207520000000,"delays":0}}}
-1806997515201630397	default	ledger/called	{"format":0,"state":{"entries":["from a flow"]}}
7267164854352738273	default	history 1 20	{"at_ms":1799122800000,"queues":{"entry":{"default":{"waits":{"buckets":[[1000,1],[1600,1],[3200,1],[16000,1]],"count":4,"sum_us":18642},"runs":{"buckets":[[40,1],[50,1],[120,1],[160,1]],"count":4,"sum_us":360},"failed":0,"interrupted":0,"due":0}},"flow":{"default":{"waits":{"buckets":[[10,2],[16000,2],[20000,1],[25000,2],[32000,3],[60000,2],[100000,1]],"count":13,"sum_us":379640},"runs":{"buckets":[[10,1],[8000,1],[12000,1]],"count":3,"sum_us":17432},"failed":2,"interrupted":0,"due":0}},"old-flow":{"default":{"waits":{"buckets":[[4000,1],[60000,2],[80000,9],[100000,10]],"count":22,"sum_us":1676228},"runs":{"buckets":[[2500,1],[3200,1],[6000,2]],"count":4,"sum_us":16384},"failed":3,"interrupted":0,"due":0}},"talk":{"default":{"waits":{"buckets":[[160000,1]],"count":1,"sum_us":131790},"runs":{"buckets":[[2500,1]],"count":1,"sum_us":2115},"failed":0,"interrupted":0,"due":0}},"task":{"default":{"waits":{"buckets":[[2000,1],[10000,1],[80000,1],[160000,1]],"count":4,"sum_us":210747},"runs":{"buckets":[[500,1],[1200,1],[1600,1],[2000,1]],"count":4,"sum_us":4605},"failed":0,"interrupted":0,"due":0}},"unconverted":{"default":{"waits":{"buckets":[[160000,2]],"count":2,"sum_us":267325},"runs":{"buckets":[[2000,1]],"count":1,"sum_us":1732},"failed":1,"interrupted":0,"due":0}}},"is_counted":false,"marks":[{"at_ms":1799122827691,"kind":"start","text":"node old started"}],"nodes":{"entry":{"old":[4,360]},"flow":{"old":[1,10080]},"old-flow":{"old":[1,5267]},"talk":{"old":[1,2115]},"task":{"old":[4,4605]}},"folded":{},"peaks":{},"writers":[[6777413708627564008,2]]}
3423814998207630043	default	history 10 26	{"at_ms":1799122800000,"queues":{"entry":{"default":{"waits":{"buckets":[[1000,1],[1600,1],[3200,1],[16000,1]],"count":4,"sum_us":18642},"runs":{"buckets":[[40,1],[50,1],[120,1],[160,1]],"count":4,"sum_us":360},"failed":0,"interrupted":0,"due":0}},"flow":{"default":{"waits":{"buckets":[[10,2],[16000,2],[20000,1],[25000,2],[32000,3],[60000,2],[100000,1]],"count":13,"sum_us":379640},"runs":{"buckets":[[10,1],[8000,1],[12000,1]],"count":3,"sum_us":17432},"failed":2,"interrupted":0,"due":0}},"old-flow":{"default":{"waits":{"buckets":[[4000,1],[60000,2],[80000,9],[100000,10]],"count":22,"sum_us":1676228},"runs":{"buckets":[[2500,1],[3200,1],[6000,2]],"count":4,"sum_us":16384},"failed":3,"interrupted":0,"due":0}},"talk":{"default":{"waits":{"buckets":[[160000,1]],"count":1,"sum_us":131790},"runs":{"buckets":[[2500,1]],"count":1,"sum_us":2115},"failed":0,"interrupted":0,"due":0}},"task":{"default":{"waits":{"buckets":[[2000,1],[10000,1],[80000,1],[160000,1]],"count":4,"sum_us":210747},"runs":{"buckets":[[500,1],[1200,1],[1600,1],[2000,1]],"count":4,"sum_us":4605},"failed":0,"interrupted":0,"due":0}},"unconverted":{"default":{"waits":{"buckets":[[160000,2]],"count":2,"sum_us":267325},"runs":{"buckets":[[2000,1]],"count":1,"sum_us":1732},"failed":1,"interrupted":0,"due":0}}},"is_counted":false,"marks":[{"at_ms":1799122827691,"kind":"start","text":"node old started"}],"nodes":{"entry":{"old":[4,360]},"flow":{"old":[1,10080]},"old-flow":{"old":[1,5267]},"talk":{"old":[1,2115]},"task":{"old":[4,4605]}},"folded":{},"peaks":{},"writers":[[6777413708627564008,2]]}
1315790653568969309	default	history 120 62	{"at_ms":1799121600000,"queues":{"entry":{"default":{"waits":{"buckets":[[1000,1],[1600,1],[3200,1],[16000,1]],"count":4,"sum_us":18642},"runs":{"buckets":[[40,1],[50,1],[120,1],[160,1]],"count":4,"sum_us":360},"failed":0,"interrupted":0,"due":0}},"flow":{"default":{"waits":{"buckets":[[10,2],[16000,2],[20000,1],[25000,2],[32000,3],[60000,2],[100000,1]],"count":13,"sum_us":379640},"runs":{"buckets":[[10,1],[8000,1],[12000,1]],"count":3,"sum_us":17432},"failed":2,"interrupted":0,"due":0}},"old-flow":{"default":{"waits":{"buckets":[[4000,1],[60000,2],[80000,9],[100000,10]],"count":22,"sum_us":1676228},"runs":{"buckets":[[2500,1],[3200,1],[6000,2]],"count":4,"sum_us":16384},"failed":3,"interrupted":0,"due":0}},"talk":{"default":{"waits":{"buckets":[[160000,1]],"count":1,"sum_us":131790},"runs":{"buckets":[[2500,1]],"count":1,"sum_us":2115},"failed":0,"interrupted":0,"due":0}},"task":{"default":{"waits":{"buckets":[[2000,1],[10000,1],[80000,1],[160000,1]],"count":4,"sum_us":210747},"runs":{"buckets":[[500,1],[1200,1],[1600,1],[2000,1]],"count":4,"sum_us":4605},"failed":0,"interrupted":0,"due":0}},"unconverted":{"default":{"waits":{"buckets":[[160000,2]],"count":2,"sum_us":267325},"runs":{"buckets":[[2000,1]],"count":1,"sum_us":1732},"failed":1,"interrupted":0,"due":0}}},"is_counted":false,"marks":[{"at_ms":1799122827691,"kind":"start","text":"node old started"}],"nodes":{"entry":{"old":[4,360]},"flow":{"old":[1,10080]},"old-flow":{"old":[1,5267]},"talk":{"old":[1,2115]},"task":{"old":[4,4605]}},"folded":{},"peaks":{},"writers":[[6777413708627564008,2]]}
\.


--
-- Data for Name: steps; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.steps (job, seq, token, at_ms, wake_ms, attempt, name, result, awaits, is_quiet, ran_ms, answered_ms, has_undo) FROM stdin;
00000000-0000-7000-8000-000001000000	1	1	1799122827725	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000001	2	1	1799122827725	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000000	3	1	1799122827731	\N	1	first	"old first"	\N	\N	3	\N	\N
00000000-0000-7000-8000-000001000000	4	1	1799122827733	4006642827733	1	nap	\N	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000001	5	1	1799122827736	\N	1	first	"old first"	\N	\N	7	\N	\N
00000000-0000-7000-8000-000001000001	6	1	1799122827740	4006642827740	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000001000002	7	1	1799122827742	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000003	8	1	1799122827747	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000002	9	1	1799122827749	\N	1	first	"old first"	\N	\N	2	\N	\N
00000000-0000-7000-8000-000001000003	10	1	1799122827750	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000001000002	11	1	1799122827755	4006642827755	1	nap	\N	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000003	12	1	1799122827755	4006642827755	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000001000004	13	1	1799122827758	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000005	14	1	1799122827758	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000004	15	1	1799122827760	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000001000005	16	1	1799122827760	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000001000004	17	1	1799122827763	\N	1	start	{"children":2,"digest":{"list":14721349030133594216,"set":2216116312021030038}}	\N	\N	0	\N	f
00000000-0000-7000-8000-000001000005	18	1	1799122827773	\N	1	notes 1	[{"passed":"first"},{"failed":{"step":"card","failure":{"message":"declined","kind":"permanent","delay_ms":null},"is_mistake":false,"work":{"ended_ms":1799122827763,"ran_ms":0}}},{"followed":{"after":"card","step":"wallet"}}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000005	19	1	1799122827775	\N	1	wallet	"old wallet"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000001000006	20	1	1799122827775	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000005	21	1	1799122827778	4006642827778	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000001000006	22	1	1799122827780	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000001000007	23	1	1799122827780	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000006	24	1	1799122827786	4006642827786	1	backoff 0 flaky	{"step":"flaky","serial":0,"run":1,"failures":1,"error":"the step `flaky` failed (attempt 1 of 3): unavailable"}	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000007	25	1	1799122827787	\N	1	first	"old first"	\N	\N	5	\N	\N
00000000-0000-7000-8000-000001000008	26	1	1799122827788	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000007	27	1	1799122827790	\N	1	refund	null	\N	\N	\N	\N	t
00000000-0000-7000-8000-000001000007	28	1	1799122827791	\N	1	notes 1	[{"passed":"first"},{"passed":"refund"},{"began":"room"}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000007	29	1	1799122827793	\N	1	room	"old room"	\N	\N	0	\N	t
00000000-0000-7000-8000-000001000008	30	1	1799122827793	\N	1	first	"old first"	\N	\N	2	\N	\N
00000000-0000-7000-8000-000001000007	31	1	1799122827794	4006642827794	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000001000008	32	1	1799122827794	\N	1	refund	null	\N	\N	\N	\N	t
00000000-0000-7000-8000-000001000008	33	1	1799122827795	\N	1	notes 1	[{"passed":"first"},{"passed":"refund"},{"began":"room"}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000009	34	1	1799122827796	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000008	35	1	1799122827797	\N	1	room	"old room"	\N	\N	0	\N	t
00000000-0000-7000-8000-000001000008	36	1	1799122827798	4006642827798	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000001000009	37	1	1799122827800	\N	1	first	"old first"	\N	\N	2	\N	\N
00000000-0000-7000-8000-000001000010	38	1	1799122827800	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000009	39	1	1799122827801	\N	1	refund	null	\N	\N	\N	\N	t
00000000-0000-7000-8000-000001000010	40	1	1799122827807	\N	1	first	"old first"	\N	\N	5	\N	\N
00000000-0000-7000-8000-000001000010	42	1	1799122827808	\N	1	left	"old left"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000001000010	43	1	1799122827808	\N	1	right	"old right"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000001000010	44	1	1799122827809	\N	1	notes 1	[{"passed":"first"},{"passed":"left"},{"passed":"right"}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000001000010	46	1	1799122827810	4006642827810	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000000	47	1	1799122827813	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000000	48	1	1799122827814	4006642827814	1	nap	\N	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000001	49	1	1799122827814	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000001	50	1	1799122827816	4006642827816	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000002	51	1	1799122827817	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000002	52	1	1799122827818	4006642827818	1	nap	\N	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000003	53	1	1799122827819	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000003	54	1	1799122827820	4006642827820	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000004	55	1	1799122827822	\N	1	first	"old first"	\N	\N	2	\N	\N
00000000-0000-7000-8000-000002000004	56	1	1799122827823	\N	1	start	{"children":2}	\N	\N	0	\N	f
00000000-0000-7000-8000-000002000005	57	1	1799122827824	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000005	58	1	1799122827825	\N	1	notes 0	[{"passed":"first"},{"failed":{"step":"card","failure":{"message":"declined","kind":"permanent","delay_ms":null},"is_mistake":false,"work":{"ended_ms":1799122827824,"ran_ms":0}}},{"followed":{"after":"card","step":"wallet"}}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000005	59	1	1799122827825	\N	1	wallet	"old wallet"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000005	60	1	1799122827830	4006642827830	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000006	61	1	1799122827830	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000007	62	1	1799122827834	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000008	63	1	1799122827834	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000007	64	1	1799122827835	\N	1	refund	null	\N	\N	\N	\N	t
00000000-0000-7000-8000-000002000008	65	1	1799122827835	\N	1	refund	null	\N	\N	\N	\N	t
00000000-0000-7000-8000-000002000007	66	1	1799122827836	\N	1	notes 0	[{"passed":"first"},{"passed":"refund"},{"began":"room"}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000008	67	1	1799122827836	\N	1	notes 0	[{"passed":"first"},{"passed":"refund"},{"began":"room"}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000007	68	1	1799122827837	\N	1	room	"old room"	\N	\N	0	\N	t
00000000-0000-7000-8000-000002000008	69	1	1799122827837	\N	1	room	"old room"	\N	\N	0	\N	t
00000000-0000-7000-8000-000002000007	70	1	1799122827838	4006642827838	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000008	71	1	1799122827838	4006642827838	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000009	72	1	1799122827841	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000009	73	1	1799122827842	\N	1	refund	null	\N	\N	\N	\N	t
00000000-0000-7000-8000-000002000010	74	1	1799122827843	\N	1	first	"old first"	\N	\N	2	\N	\N
00000000-0000-7000-8000-000002000010	75	1	1799122827844	\N	1	left	"old left"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000010	76	1	1799122827844	\N	1	right	"old right"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000010	77	1	1799122827846	\N	1	notes 0	[{"passed":"first"},{"passed":"left"},{"passed":"right"}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000010	79	1	1799122827847	4006642827847	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000012	80	1	1799122827849	\N	1	first	"old first"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000012	81	1	1799122827850	\N	1	quote	"old quote"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000013	82	1	1799122827850	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000012	83	1	1799122827850	4006642827850	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000013	84	1	1799122827851	\N	1	notes 0	[{"passed":"first"},{"encloses":"quote"}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000013	85	1	1799122827853	\N	1	ask	"old ask"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000013	86	1	1799122827853	1799122827903	1	timeout	\N	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000014	87	1	1799122827862	\N	1	first	"old first"	\N	\N	7	\N	\N
00000000-0000-7000-8000-000002000014	88	1	1799122827865	\N	1	notes 0	[{"passed":"first"},{"encloses":"outer"}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000014	89	1	1799122827866	\N	1	inner	"old inner"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000014	90	1	1799122827867	\N	1	outer	"old inner"	\N	\N	3	\N	\N
00000000-0000-7000-8000-000002000014	91	1	1799122827869	4006642827869	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000015	92	1	1799122827872	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000015	93	1	1799122827873	\N	1	notes 0	[{"passed":"first"},{"encloses":"outer"}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000015	94	1	1799122827874	\N	1	inner	"old inner"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000015	95	1	1799122827875	4006642827875	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000001000004	96	1	1799122827877	\N	1	await	\N	children start	\N	\N	\N	\N
00000000-0000-7000-8000-000002000016	97	1	1799122827883	\N	1	first	"old first"	\N	\N	2	\N	\N
00000000-0000-7000-8000-000002000016	98	1	1799122827885	\N	1	notes 0	[{"passed":"first"},{"failed":{"step":"pay","failure":{"message":"declined","kind":"permanent","delay_ms":null},"is_mistake":false,"work":{"ended_ms":1799122827884,"ran_ms":0}}}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000016	99	1	1799122827886	\N	1	pay	"old pay"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000016	100	1	1799122827887	4006642827887	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000017	101	1	1799122827890	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000018	103	1	1799122827894	\N	1	first	"old first"	\N	\N	2	\N	\N
00000000-0000-7000-8000-000002000018	104	1	1799122827900	\N	1	call	1	\N	\N	4	\N	\N
00000000-0000-7000-8000-000002000018	105	1	1799122827901	4006642827901	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000019	106	1	1799122827903	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000019	107	1	1799122827903	\N	1	notes 0	[{"passed":"first"},{"encloses":"quote"}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000019	108	1	1799122827904	\N	1	ask	"old ask"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000003000000	109	1	1799122827905	\N	1	first	"old first"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000003000000	110	1	1799122827906	4006642827906	1	nap	\N	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000003000001	111	1	1799122827907	\N	1	first	"old first"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000013	112	1	1799122827910	\N	1	quote	"old quote"	\N	\N	59	\N	\N
00000000-0000-7000-8000-000002000013	113	1	1799122827911	\N	1	notes 1	[{"passed":"ask"},{"passed":"timeout"},{"passed":"quote"}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000004	114	1	1799122827912	\N	1	await	\N	children start	\N	\N	\N	\N
00000000-0000-7000-8000-000002000013	115	1	1799122827912	4006642827912	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000001000011	116	2	1799122827915	\N	1	notes 0	["declared",{"version":1}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000011	117	2	1799122827917	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000001000011	118	2	1799122827917	\N	1	first	"old first"	\N	\N	1	\N	\N
00000000-0000-7000-8000-000002000011	119	2	1799122827919	4006642827919	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000001000011	120	2	1799122827919	4006642827919	1	paid	\N	signal paid	\N	\N	\N	\N
00000000-0000-7000-8000-000002000017	102	2	1799122827890	\N	1	garbled	{"source":"signal paid","values":["ten"]}	\N	\N	\N	1799122829397	\N
00000000-0000-7000-8000-000002000017	121	2	1799122829399	\N	1	notes 0	[{"passed":"first"},{"rejected":"garbled"},{"passed":"garbled"},{"followed":{"after":"garbled","step":"complain"}}]	\N	\N	\N	\N	\N
00000000-0000-7000-8000-000002000017	122	2	1799122829400	\N	1	complain	"old complain"	\N	\N	0	\N	\N
00000000-0000-7000-8000-000002000017	123	2	1799122829401	4006642829401	1	paid	\N	signal paid	\N	\N	\N	\N
\.


--
-- Data for Name: store; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.store (version, id, mesh, oldest, server, epoch, rewound, token_floor, deleted_ms, limit_scopes, limits_version) FROM stdin;
5	2632396930932012513	meshwork	4	1799122728848967	1799122827609	0	1	0	0	0
\.


--
-- Data for Name: subscribers; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.subscribers (name, at_ms) FROM stdin;
\.


--
-- Data for Name: timers; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.timers (job, due_ms, due_by, tenant, key) FROM stdin;
01a2e413-ba05-7001-b291-40b86342759f	4006642827782	1	default	ledger/timer
01a2e413-ba0c-7001-b027-49443fcb502d	4006642827790	1	default	ledger/interval
\.


--
-- Data for Name: undo_waits; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.undo_waits (flow, job, nth) FROM stdin;
00000000-0000-7000-8000-000001000007	00000000-0000-7b40-8a64-516aba093847	2
00000000-0000-7000-8000-000002000007	00000000-0000-72a4-9777-9f3b500854c0	2
\.


--
-- Data for Name: undoers; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.undoers (job, tenant, serial_key) FROM stdin;
00000000-0000-7b40-8a64-516aba093847	default	\N
00000000-0000-72a4-9777-9f3b500854c0	default	\N
\.


--
-- Data for Name: unsettled; Type: TABLE DATA; Schema: meshwork; Owner: -
--

COPY meshwork.unsettled (seq, job, source, unchecked) FROM stdin;
\.


--
-- Name: announced_ms; Type: SEQUENCE SET; Schema: meshwork; Owner: -
--

SELECT pg_catalog.setval('meshwork.announced_ms', 1, false);


--
-- Name: debounced_turn_seq; Type: SEQUENCE SET; Schema: meshwork; Owner: -
--

SELECT pg_catalog.setval('meshwork.debounced_turn_seq', 1, false);


--
-- Name: handlers_seq_seq; Type: SEQUENCE SET; Schema: meshwork; Owner: -
--

SELECT pg_catalog.setval('meshwork.handlers_seq_seq', 7, true);


--
-- Name: job_states_seq_seq; Type: SEQUENCE SET; Schema: meshwork; Owner: -
--

SELECT pg_catalog.setval('meshwork.job_states_seq_seq', 50, true);


--
-- Name: jobs_seq_seq; Type: SEQUENCE SET; Schema: meshwork; Owner: -
--

SELECT pg_catalog.setval('meshwork.jobs_seq_seq', 50, true);


--
-- Name: limit_wakes_seq_seq; Type: SEQUENCE SET; Schema: meshwork; Owner: -
--

SELECT pg_catalog.setval('meshwork.limit_wakes_seq_seq', 1, false);


--
-- Name: mail_seq_seq; Type: SEQUENCE SET; Schema: meshwork; Owner: -
--

SELECT pg_catalog.setval('meshwork.mail_seq_seq', 19, true);


--
-- Name: nodes_seq_seq; Type: SEQUENCE SET; Schema: meshwork; Owner: -
--

SELECT pg_catalog.setval('meshwork.nodes_seq_seq', 3, true);


--
-- Name: steps_seq_seq; Type: SEQUENCE SET; Schema: meshwork; Owner: -
--

SELECT pg_catalog.setval('meshwork.steps_seq_seq', 123, true);


--
-- Name: unsettled_seq_seq; Type: SEQUENCE SET; Schema: meshwork; Owner: -
--

SELECT pg_catalog.setval('meshwork.unsettled_seq_seq', 1, true);


--
-- Name: attempt_errors attempt_errors_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.attempt_errors
    ADD CONSTRAINT attempt_errors_pkey PRIMARY KEY (job, token);


--
-- Name: census census_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.census
    ADD CONSTRAINT census_pkey PRIMARY KEY (one);


--
-- Name: dead_undos dead_undos_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.dead_undos
    ADD CONSTRAINT dead_undos_pkey PRIMARY KEY (job);


--
-- Name: debounced debounced_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.debounced
    ADD CONSTRAINT debounced_pkey PRIMARY KEY (job);


--
-- Name: handler_defaults handler_defaults_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.handler_defaults
    ADD CONSTRAINT handler_defaults_pkey PRIMARY KEY (handler, nth, node);


--
-- Name: handler_sets handler_sets_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.handler_sets
    ADD CONSTRAINT handler_sets_pkey PRIMARY KEY (digest, handler);


--
-- Name: handlers handlers_name_queue_key; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.handlers
    ADD CONSTRAINT handlers_name_queue_key UNIQUE (name, queue);


--
-- Name: handlers handlers_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.handlers
    ADD CONSTRAINT handlers_pkey PRIMARY KEY (seq);


--
-- Name: holds holds_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.holds
    ADD CONSTRAINT holds_pkey PRIMARY KEY (flow);


--
-- Name: job_states job_states_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.job_states
    ADD CONSTRAINT job_states_pkey PRIMARY KEY (id);


--
-- Name: jobs jobs_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.jobs
    ADD CONSTRAINT jobs_pkey PRIMARY KEY (id);


--
-- Name: jobs jobs_seq_key; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.jobs
    ADD CONSTRAINT jobs_seq_key UNIQUE (seq);


--
-- Name: limit_buckets limit_buckets_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.limit_buckets
    ADD CONSTRAINT limit_buckets_pkey PRIMARY KEY (scope, name);


--
-- Name: limit_wakes limit_wakes_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.limit_wakes
    ADD CONSTRAINT limit_wakes_pkey PRIMARY KEY (seq);


--
-- Name: limits limits_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.limits
    ADD CONSTRAINT limits_pkey PRIMARY KEY (scope, pattern);


--
-- Name: mail mail_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.mail
    ADD CONSTRAINT mail_pkey PRIMARY KEY (job, source, seq);


--
-- Name: node_reports node_reports_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.node_reports
    ADD CONSTRAINT node_reports_pkey PRIMARY KEY (node);


--
-- Name: nodes nodes_id_key; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.nodes
    ADD CONSTRAINT nodes_id_key UNIQUE (id);


--
-- Name: nodes nodes_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.nodes
    ADD CONSTRAINT nodes_pkey PRIMARY KEY (seq);


--
-- Name: output output_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.output
    ADD CONSTRAINT output_pkey PRIMARY KEY (job, next_offset);


--
-- Name: parcels parcels_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.parcels
    ADD CONSTRAINT parcels_pkey PRIMARY KEY (sender, nth);


--
-- Name: paused paused_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.paused
    ADD CONSTRAINT paused_pkey PRIMARY KEY (queue);


--
-- Name: prerequisites prerequisites_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.prerequisites
    ADD CONSTRAINT prerequisites_pkey PRIMARY KEY (job, nth);


--
-- Name: schedule_edition schedule_edition_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.schedule_edition
    ADD CONSTRAINT schedule_edition_pkey PRIMARY KEY (one);


--
-- Name: schedules schedules_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.schedules
    ADD CONSTRAINT schedules_pkey PRIMARY KEY (key);


--
-- Name: set_queues set_queues_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.set_queues
    ADD CONSTRAINT set_queues_pkey PRIMARY KEY (digest);


--
-- Name: states states_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.states
    ADD CONSTRAINT states_pkey PRIMARY KEY (tenant, key);


--
-- Name: steps steps_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.steps
    ADD CONSTRAINT steps_pkey PRIMARY KEY (job, name, token);


--
-- Name: store store_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.store
    ADD CONSTRAINT store_pkey PRIMARY KEY (id);


--
-- Name: subscribers subscribers_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.subscribers
    ADD CONSTRAINT subscribers_pkey PRIMARY KEY (name);


--
-- Name: timers timers_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.timers
    ADD CONSTRAINT timers_pkey PRIMARY KEY (tenant, key, job);


--
-- Name: undo_waits undo_waits_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.undo_waits
    ADD CONSTRAINT undo_waits_pkey PRIMARY KEY (flow, nth, job);


--
-- Name: undoers undoers_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.undoers
    ADD CONSTRAINT undoers_pkey PRIMARY KEY (job);


--
-- Name: unsettled unsettled_pkey; Type: CONSTRAINT; Schema: meshwork; Owner: -
--

ALTER TABLE ONLY meshwork.unsettled
    ADD CONSTRAINT unsettled_pkey PRIMARY KEY (seq);


--
-- Name: awaited_by; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX awaited_by ON meshwork.prerequisites USING btree (other);


--
-- Name: bursts; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX bursts ON meshwork.debounced USING btree (key, ((role + 0)), turn);


--
-- Name: cancelling; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX cancelling ON meshwork.job_states USING btree (owner) WHERE ((state = 2) AND cancelled);


--
-- Name: children; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX children ON meshwork.mail USING btree (child) WHERE (child IS NOT NULL);


--
-- Name: departed_nodes; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX departed_nodes ON meshwork.nodes USING btree (departed_ms) WHERE (departed_ms IS NOT NULL);


--
-- Name: due; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX due ON meshwork.job_states USING btree (((handler + 0)), priority DESC, tenant, due_ms, seq) WHERE (state = 1);


--
-- Name: due_of; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX due_of ON meshwork.job_states USING btree (handler, affinity, priority DESC, tenant, due_ms, seq) WHERE (state = 1);


--
-- Name: ended; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX ended ON meshwork.job_states USING btree (state, finished_ms) WHERE (finished_ms IS NOT NULL);


--
-- Name: expiring; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX expiring ON meshwork.job_states USING btree (expires_by, expires_ms) WHERE ((expires_ms IS NOT NULL) AND (state = ANY (ARRAY[0, 1, 2])));


--
-- Name: full_buckets; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX full_buckets ON meshwork.limit_buckets USING btree (full_s);


--
-- Name: held; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX held ON meshwork.job_states USING btree (owner) WHERE (state = 2);


--
-- Name: held_by_key; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX held_by_key ON meshwork.job_states USING btree (limit_key) WHERE ((limit_key IS NOT NULL) AND ((state + 0) = 2));


--
-- Name: holds_by_key; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX holds_by_key ON meshwork.holds USING btree (tenant, serial_key);


--
-- Name: inheriting; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX inheriting ON meshwork.job_states USING btree (handler) WHERE (inherits IS NOT NULL);


--
-- Name: keyed_signals; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX keyed_signals ON meshwork.mail USING btree (address) WHERE (address IS NOT NULL);


--
-- Name: later; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX later ON meshwork.job_states USING btree (handler, due_by, due_ms, seq) WHERE (state = ANY (ARRAY[0, 5]));


--
-- Name: limit_kinds; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX limit_kinds ON meshwork.limits USING btree (scope, ((rate IS NOT NULL))) WHERE ((concurrency IS NOT NULL) OR (rate IS NOT NULL));


--
-- Name: limit_prefixes; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX limit_prefixes ON meshwork.limits USING btree (scope, "left"(pattern, '-1'::integer)) WHERE ("right"(pattern, 1) = '*'::text);


--
-- Name: live_nodes; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX live_nodes ON meshwork.nodes USING btree (id) WHERE (NOT reaped);


--
-- Name: open_waits; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX open_waits ON meshwork.steps USING btree ((((job)::text ||
CASE
    WHEN (strpos(awaits, chr(10)) = 0) THEN awaits
    ELSE ''::text
END)) COLLATE "C", ((token + 0))) WHERE (awaits IS NOT NULL);


--
-- Name: parcels_by_age; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX parcels_by_age ON meshwork.parcels USING btree (at_ms);


--
-- Name: parcels_by_receiver; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX parcels_by_receiver ON meshwork.parcels USING btree (receiver, written_by);


--
-- Name: parked; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX parked ON meshwork.job_states USING btree (limit_key, ((handler + 0)), priority DESC, due_ms, seq) WHERE ((limit_key IS NOT NULL) AND ((due_by + 0) = 9) AND ((state + 0) = ANY (ARRAY[0, 1, 5])));


--
-- Name: pending_mail; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX pending_mail ON meshwork.mail USING btree ((((job)::text || source)), seq) WHERE 
CASE
    WHEN (source ~~ 'signal %'::text) THEN (NOT is_read)
    ELSE (ready_ms IS NULL)
END;


--
-- Name: serial_keys; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX serial_keys ON meshwork.job_states USING btree (tenant, serial_key, (((due_by)::integer & 2)), seq) WHERE ((serial_key IS NOT NULL) AND (state = ANY (ARRAY[0, 1, 2, 5])));


--
-- Name: set_aside; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX set_aside ON meshwork.job_states USING btree (seq) WHERE (state >= 5);


--
-- Name: signal_ids; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX signal_ids ON meshwork.mail USING btree ((((((job)::text || source) || ' '::text) || id))) WHERE (child IS NULL);


--
-- Name: undo_waits_by_job; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX undo_waits_by_job ON meshwork.undo_waits USING btree (uuid_send(job));


--
-- Name: undoers_by_key; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX undoers_by_key ON meshwork.undoers USING btree (tenant, serial_key);


--
-- Name: unique_keys; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE UNIQUE INDEX unique_keys ON meshwork.job_states USING btree (unique_of, tenant, unique_key) WHERE ((unique_key IS NOT NULL) AND (state = ANY (ARRAY[0, 1, 2, 5])));


--
-- Name: untold; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX untold ON meshwork.prerequisites USING btree (other) WHERE (is_noted AND (NOT has_ended));


--
-- Name: wakes_by_time; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX wakes_by_time ON meshwork.limit_wakes USING btree (((lane)::bigint), wake_ms) WHERE (wake_ms IS NOT NULL);


--
-- Name: wakes_of_keys; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX wakes_of_keys ON meshwork.limit_wakes USING btree (key, ((lane + 0)));


--
-- Name: wakes_to_check; Type: INDEX; Schema: meshwork; Owner: -
--

CREATE INDEX wakes_to_check ON meshwork.limit_wakes USING btree (lane, rules, check_ms);


--
-- Name: job_states announce; Type: TRIGGER; Schema: meshwork; Owner: -
--

CREATE CONSTRAINT TRIGGER announce AFTER INSERT ON meshwork.job_states DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN ((new.stamp IS NULL)) EXECUTE FUNCTION meshwork.announce();


--
-- Name: mail announce; Type: TRIGGER; Schema: meshwork; Owner: -
--

CREATE CONSTRAINT TRIGGER announce AFTER INSERT ON meshwork.mail DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN ((new.is_from_sql AND (NOT meshwork.is_loading('mail'::text)))) EXECUTE FUNCTION meshwork.announce_signal();


--
-- Name: unsettled check_signal; Type: TRIGGER; Schema: meshwork; Owner: -
--

CREATE TRIGGER check_signal AFTER DELETE ON meshwork.unsettled FOR EACH ROW WHEN ((old.unchecked IS NOT NULL)) EXECUTE FUNCTION meshwork.check_signal();


--
-- Name: steps fence; Type: TRIGGER; Schema: meshwork; Owner: -
--

CREATE CONSTRAINT TRIGGER fence AFTER INSERT ON meshwork.steps DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (((current_setting('meshwork.is_fenced'::text, true) IS DISTINCT FROM 'on'::text) AND (NOT meshwork.is_loading('steps'::text)))) EXECUTE FUNCTION meshwork.fence_step();


--
-- Name: job_states forget_mail; Type: TRIGGER; Schema: meshwork; Owner: -
--

CREATE TRIGGER forget_mail AFTER DELETE ON meshwork.job_states FOR EACH ROW WHEN ((old.has_steps OR old.awaited)) EXECUTE FUNCTION meshwork.forget_mail();


--
-- Name: jobs forget_timer; Type: TRIGGER; Schema: meshwork; Owner: -
--

CREATE TRIGGER forget_timer AFTER DELETE ON meshwork.jobs FOR EACH ROW WHEN ((old.origin = '(timer)'::text)) EXECUTE FUNCTION meshwork.forget_timer();


--
-- Name: job_states keep_until_unwound; Type: TRIGGER; Schema: meshwork; Owner: -
--

CREATE TRIGGER keep_until_unwound BEFORE DELETE ON meshwork.job_states FOR EACH ROW WHEN ((old.has_steps AND old.awaited AND ((old.state <> 4) OR (old.serial_key IS NOT NULL)))) EXECUTE FUNCTION meshwork.keep_until_unwound();


--
-- Name: nodes note_departure; Type: TRIGGER; Schema: meshwork; Owner: -
--

CREATE TRIGGER note_departure BEFORE UPDATE OF reaped ON meshwork.nodes FOR EACH ROW EXECUTE FUNCTION meshwork.note_departure();


--
-- Name: limits note_rules; Type: TRIGGER; Schema: meshwork; Owner: -
--

CREATE TRIGGER note_rules AFTER INSERT OR DELETE OR UPDATE ON meshwork.limits FOR EACH ROW EXECUTE FUNCTION meshwork.note_rules();


--
-- Name: debounced take_turn; Type: TRIGGER; Schema: meshwork; Owner: -
--

CREATE CONSTRAINT TRIGGER take_turn AFTER INSERT ON meshwork.debounced DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (((new.source = 'sql'::text) AND (NOT meshwork.is_loading('debounced'::text)))) EXECUTE FUNCTION meshwork.take_turn();


--
-- Name: steps touch; Type: TRIGGER; Schema: meshwork; Owner: -
--

CREATE TRIGGER touch BEFORE UPDATE OF wake_ms ON meshwork.steps FOR EACH ROW WHEN ((new.wake_ms < old.wake_ms)) EXECUTE FUNCTION meshwork.touch_sleep();


--
-- Name: SEQUENCE unsettled_seq_seq; Type: ACL; Schema: meshwork; Owner: -
--

GRANT SELECT ON SEQUENCE meshwork.unsettled_seq_seq TO PUBLIC;


--
-- PostgreSQL database dump complete
--


