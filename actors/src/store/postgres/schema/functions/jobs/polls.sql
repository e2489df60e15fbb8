-- The calls that nodes make between exchanges. Each is one round trip and one transaction.

-- Reports the highest queued priority for a node, the first tenants that have it, and the time until the node's next
-- scheduled or failed job is due.
CREATE OR REPLACE FUNCTION meshwork.upcoming(
    epoch bigint, name text, memory text, OUT due_in_ms bigint, OUT highest smallint, OUT tenants text[]
) LANGUAGE plpgsql
{INDEX_PLANS} AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, name, NULL);
    search meshwork.search := meshwork.begin_search(me, memory::jsonb);
    next meshwork.due_level := meshwork.next_level(search, 32768, true);
BEGIN
    due_in_ms := least(
        search.due_in_ms, CASE WHEN me.limits_version > 0 THEN meshwork.gates_due_in(me, epoch, search.lanes, memory::jsonb) END
    );
    tenants := '{}';
    WHILE next.level IS NOT NULL LOOP
        tenants := ARRAY(
            SELECT DISTINCT r.tenant
            FROM unnest((meshwork.find_ranges(me, search, next.nths, next.level::smallint, NULL, {LISTED_TENANTS_MAX})).ranges) r
            ORDER BY r.tenant LIMIT {LISTED_TENANTS_MAX}
        );
        EXIT WHEN cardinality(tenants) > 0;
        next := meshwork.next_level(search, next.level, true);
    END LOOP;
    highest := next.level;
END $$;

-- Returns the states of those jobs that exist, in the order of `ids`. It also works on a standby.
CREATE OR REPLACE FUNCTION meshwork.look_up(ids uuid[], lock_ms bigint) RETURNS TABLE (
    id uuid, state smallint, has_started boolean, attempts integer, error text, result text, cause smallint, progress text
) LANGUAGE plpgsql
{INDEX_PLANS} AS $$
DECLARE
    settings text := set_config('lock_timeout', lock_ms::text, true);
BEGIN
    RETURN QUERY SELECT f.* FROM unnest(ids) WITH ORDINALITY u(id, nth) CROSS JOIN LATERAL (
        -- `state_of` would set up every column, which makes this a fifth slower.
        SELECT s.id, s.state, s.started IS NOT NULL, s.attempts, s.error, s.result, s.cause, s.progress
        FROM meshwork.job_states s WHERE s.id = u.id
        UNION ALL SELECT s.id, s.state, false, s.attempts, s.error, s.result, s.cause, s.progress
        FROM meshwork.receipts s WHERE s.id = u.id LIMIT 1
    ) f ORDER BY u.nth;
END $$;

-- Renews a lease, and lists the node's running jobs that have been cancelled. `renewed` is null if the lease is lost.
-- Its transaction must change no job, because `read_revisions` ignores it.
CREATE OR REPLACE FUNCTION meshwork.renew(
    epoch bigint, name text, of_generation bigint, memory text,
    OUT renewed bigint, OUT oldest_version integer, OUT ids uuid[], OUT tokens bigint[], OUT is_untidy boolean,
    OUT is_drain_requested boolean, OUT weights_version bigint
) LANGUAGE plpgsql
{INDEX_PLANS} AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, name, of_generation);
BEGIN
    UPDATE meshwork.nodes n SET renewals = n.renewals + 1, renewed_ms = me.unix_ms
        WHERE me.is_live AND n.seq = me.node AND n.generation = of_generation AND NOT n.reaped
        RETURNING n.renewals, n.must_drain INTO renewed, is_drain_requested;
    SELECT s.oldest, s.weights_version INTO oldest_version, weights_version FROM meshwork.store s;
    SELECT array_agg(s.id), array_agg(s.token) INTO ids, tokens FROM ONLY meshwork.job_states s
        WHERE s.state = {CLAIMED} AND s.owner = me.node AND s.cancelled AND s.started IS NOT NULL;
    is_untidy := meshwork.is_untidy(me, memory::jsonb);
END $$;

-- Settles up to 512 of the jobs that were left unsettled. With `expires`, it first cancels up to 1024 expired jobs for
-- each clock.
CREATE OR REPLACE FUNCTION meshwork.tidy(epoch bigint, memory text, expires boolean) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = 200
{INDEX_PLANS} AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, NULL, NULL);
    from_ms bigint := meshwork.floor(memory::jsonb, 'due_ms');
    from_seq bigint := coalesce(meshwork.floor(memory::jsonb, 'unsettled'), 0);
    expired uuid[];
    rest uuid[];
    unreported uuid[];
    receivers uuid[];
    sources text[];
BEGIN
    IF expires THEN
        expired := meshwork.expire_jobs(ARRAY(
            SELECT l.id FROM (VALUES ({WALL_CLOCK}, me.unix_ms), ({MONOTONIC_CLOCK}, me.steady_ms)) k(expires_by, now_ms) CROSS JOIN LATERAL (
                SELECT s.id FROM ONLY meshwork.job_states s
                WHERE s.state IN ({SCHEDULED}, {QUEUED}, {CLAIMED}) AND s.expires_by = k.expires_by AND s.started IS NULL
                    AND s.expires_ms BETWEEN coalesce(from_ms + k.now_ms - me.steady_ms, 0) AND k.now_ms
                ORDER BY s.expires_ms LIMIT {EXPIRE_MAX} FOR NO KEY UPDATE SKIP LOCKED
            ) l
        ), me.unix_ms, me.steady_ms);
    END IF;
    WITH taken AS (
        DELETE FROM meshwork.unsettled WHERE seq = ANY (ARRAY(
            SELECT u.seq FROM meshwork.unsettled u WHERE u.seq > from_seq ORDER BY u.seq LIMIT {SETTLE_MAX} FOR UPDATE SKIP LOCKED
        )) RETURNING job, source
    )
    SELECT expired || array_agg(job) FILTER (WHERE source IS NULL), array_agg(job) FILTER (WHERE source = '{FAILURE_SUFFIX}'),
        array_agg(job), array_agg(nullif(source, '{FAILURE_SUFFIX}'))
    INTO rest, unreported, receivers, sources FROM (SELECT DISTINCT * FROM taken ORDER BY job) t;
    -- `enqueue` creates no lanes, because that would make others wait for its caller's transaction.
    UPDATE ONLY meshwork.job_states s SET queue = j.queue,
        handler = meshwork.lane(j.handler, CASE WHEN s.inherits IS NULL THEN coalesce(j.queue, 'default') ELSE ' ' END)
        FROM meshwork.jobs j WHERE s.id = ANY (rest) AND s.handler + 0 = 0 AND j.id = ANY (ARRAY[s.id])
            AND (s.expires_ms IS NULL OR NOT meshwork.is_being_expired(s));
    IF FOUND OR '00000000-0000-0000-0000-000000000000' = ANY (rest) THEN
        PERFORM meshwork.apply_defaults();
    END IF;
    IF unreported IS NOT NULL THEN
        PERFORM meshwork.report_deaths(unreported);
    END IF;
    PERFORM meshwork.deliver(u.job, u.source) FROM unnest(receivers, sources) u(job, source) WHERE u.source IS NOT NULL;
    IF rest IS NOT NULL THEN
        PERFORM meshwork.settle(rest, {SETTLE_MAX});
    END IF;
    RETURN true;
END $$;
