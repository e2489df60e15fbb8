-- Records and applies the defaults of handlers.
--
-- A job whose handler has never been registered waits in the handler's lane for the queue `' '`,
-- which no claim reads. `tidy` moves such jobs to their queue in bounded steps. It is prompted by
-- the nil UUID in `unsettled`, which both the first registration and the job's insert cause, so the
-- order in which these two commit does not matter.

-- Returns the defaults of the newest live lease that has the handler, or else those of the newest lease. All fields
-- are null if no node has ever registered the handler.
CREATE OR REPLACE FUNCTION meshwork.defaults_of(of_handler text) RETURNS meshwork.handler_defaults LANGUAGE plpgsql STABLE AS $$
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

-- Makes the next `tidy` call `apply_defaults`.
CREATE OR REPLACE FUNCTION meshwork.request_defaults() RETURNS void LANGUAGE sql AS $$
    INSERT INTO meshwork.unsettled (job) VALUES ('00000000-0000-0000-0000-000000000000')
$$;

-- Records the defaults of a node that has just registered, and forgets those of ended leases.
CREATE OR REPLACE FUNCTION meshwork.record_defaults(
    of_node integer, names text[], queues text[], attempts bigint[], have_failure_handlers boolean[]
) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM unnest(names) name WHERE (meshwork.defaults_of(name)).handler IS NULL) THEN
        PERFORM meshwork.request_defaults();
    END IF;
    INSERT INTO meshwork.handler_defaults (handler, nth, node, generation, queue, max_attempts, has_failure_handler)
        SELECT u.name, (SELECT coalesce(max(d.nth), 0) + 1 FROM meshwork.handler_defaults d WHERE d.handler = u.name),
            of_node, (SELECT n.generation FROM meshwork.nodes n WHERE n.seq = of_node), u.queue, u.max_attempts, u.has_failure_handler
        FROM unnest(names, queues, attempts, have_failure_handlers) u(name, queue, max_attempts, has_failure_handler);
    DELETE FROM meshwork.handler_defaults WHERE ctid = ANY (ARRAY(
        SELECT d.ctid FROM meshwork.handler_defaults d
        WHERE d.handler = ANY (names)
            AND (SELECT n.generation <> d.generation OR n.reaped FROM meshwork.nodes n WHERE n.seq = d.node)
        FOR UPDATE SKIP LOCKED
    ));
END $$;

-- Gives the new jobs of an exchange their handlers' defaults. `inherits` remains on those whose handler has none.
CREATE OR REPLACE FUNCTION meshwork.with_defaults(new_jobs jsonb) RETURNS json LANGUAGE plpgsql AS $$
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

-- Gives up to 1024 waiting jobs of each registered handler its defaults, and moves them to the lane of their queue.
CREATE OR REPLACE FUNCTION meshwork.apply_defaults() RETURNS void LANGUAGE plpgsql AS $$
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
            FROM ONLY meshwork.job_states s WHERE s.inherits IS NOT NULL AND s.handler = w.seq
            LIMIT 1024 FOR NO KEY UPDATE SKIP LOCKED
        ),
        bodies AS (
            UPDATE meshwork.jobs j SET
                queue = t.queue, max_attempts = CASE WHEN t.inherits & 2 = 2 THEN w.max_attempts ELSE j.max_attempts END
            FROM taken t WHERE j.id = ANY (ARRAY[t.id])
        )
        UPDATE ONLY meshwork.job_states s
        SET inherits = NULL, queue = t.queue, handler = meshwork.lane(w.name, coalesce(t.queue, 'default'))
        FROM taken t WHERE s.id = ANY (ARRAY[t.id]);
        has_more := has_more OR EXISTS (SELECT FROM ONLY meshwork.job_states s WHERE s.inherits IS NOT NULL AND s.handler = w.seq);
    END LOOP;
    IF has_more THEN
        PERFORM meshwork.request_defaults(), pg_notify('meshwork', '{JOBS_DUE}');
    END IF;
END $$;
