-- Appends to the output of jobs, and finds their changes. `protocol/src/store/jobs/output.rs` has the rules.

-- Returns for each chunk whether it is stored, or null if its job is locked. Waiting for one lock would delay the output
-- of all other jobs, and could deadlock.
CREATE OR REPLACE FUNCTION meshwork.append_chunks(
    ids uuid[], tokens bigint[], offsets bigint[], sizes bigint[], outlines boolean[], bodies text[], keeps_from bigint[]
) RETURNS boolean[] LANGUAGE plpgsql {INDEX_PLANS} AS $$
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
            SELECT s.has_output IS TRUE AS is_marked FROM ONLY meshwork.job_states s
            WHERE s.id = u.id AND {RUNS_WITH(u.token)} FOR NO KEY UPDATE SKIP LOCKED
        ) s ON true
    ),
    stored AS (
        INSERT INTO meshwork.output SELECT g.id, offsets[g.nth], sizes[g.nth], outlines[g.nth], bodies[g.nth]
        FROM given g WHERE g.is_marked IS NOT NULL
        ON CONFLICT DO NOTHING
    )
    SELECT
        array_agg(CASE WHEN g.is_marked IS NOT NULL THEN true WHEN (
            SELECT s.token = g.token AND s.state = {CLAIMED} AND s.started IS NOT NULL FROM ONLY meshwork.job_states s WHERE s.id = g.id
        ) IS NOT TRUE THEN false END ORDER BY g.nth),
        array_agg(g.id) FILTER (WHERE NOT g.is_marked),
        array_agg(g.nth::integer) FILTER (WHERE g.is_marked AND keeps_from[g.nth] > 0)
    INTO answers, unmarked, overfull FROM given g;
    IF unmarked IS NOT NULL THEN
        UPDATE ONLY meshwork.job_states s SET has_steps = true, has_output = true WHERE s.id = ANY (unmarked);
    END IF;
    FOREACH i IN ARRAY coalesce(overfull, '{}') LOOP
        DELETE FROM meshwork.output o WHERE o.job = ids[i] AND o.next_offset < (
            SELECT k.next_offset FROM meshwork.output k WHERE k.job = ids[i] AND k.bytes >= keeps_from[i] ORDER BY k.next_offset LIMIT 1
        );
    END LOOP;
    RETURN coalesce(answers, '{}');
END $$;

-- Returns the revisions of jobs, unless `writes` equals `since`.
--
-- `writes` grows with every transaction of the server that has written and ended, except for lease renewals: each of
-- those is one transaction, adds 1 to `renewals` and changes no job. A standby's snapshot does not list the open
-- transactions, so it has no such count. A failover or a restore can set the count back, so it begins at the server's
-- start time.
CREATE OR REPLACE FUNCTION meshwork.read_revisions(
    ids uuid[], since bigint, lock_ms bigint, OUT writes bigint, OUT revisions bigint[]
) LANGUAGE plpgsql {INDEX_PLANS} AS $$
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
        ), (SELECT j.xmin::text::bigint FROM meshwork.jobs j WHERE j.id = u.id), 0) FROM unnest(ids) WITH ORDINALITY u(id, nth) ORDER BY u.nth
    );
END $$;

-- Returns the stored size of a job's steps and output.
CREATE OR REPLACE FUNCTION meshwork.journal_bytes(of_job uuid) RETURNS bigint LANGUAGE plpgsql {INDEX_PLANS} AS $$
BEGIN
    RETURN (SELECT coalesce(sum(pg_column_size(w.result)), 0) FROM meshwork.steps w WHERE w.job = of_job)
        + (SELECT coalesce(sum(pg_column_size(o.body)), 0) FROM meshwork.output o WHERE o.job = of_job);
END $$;
