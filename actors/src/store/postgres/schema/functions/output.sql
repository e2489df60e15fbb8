-- Appends to the output of jobs. `protocol/src/store/output.rs` has the rules.

-- Returns for each chunk whether it is stored, or null if its job is locked. Waiting for one lock would delay the output
-- of all other jobs, and could deadlock.
CREATE OR REPLACE FUNCTION meshwork.append_output(
    ids uuid[], tokens bigint[], offsets bigint[], sizes bigint[], outlines boolean[], bodies text[], kept_bytes bigint
) RETURNS boolean[] LANGUAGE plpgsql {INDEX_PLANS} AS $$
DECLARE
    answers boolean[];
    unmarked uuid[];
    overfull integer[];
    i integer;
BEGIN
    WITH given AS MATERIALIZED (
        SELECT u.*, s.is_marked
        FROM unnest(ids, tokens, offsets, sizes, outlines, bodies) WITH ORDINALITY u(id, token, next_offset, bytes, is_outline, body, nth)
        LEFT JOIN LATERAL (
            SELECT s.has_output IS TRUE AS is_marked FROM meshwork.job_states s
            WHERE s.id = u.id AND s.token = u.token AND s.state + 0 = {CLAIMED} AND s.started IS NOT NULL FOR NO KEY UPDATE SKIP LOCKED
        ) s ON true
    ),
    stored AS (
        INSERT INTO meshwork.output SELECT g.id, g.next_offset, g.bytes, g.is_outline, g.body FROM given g WHERE g.is_marked IS NOT NULL
        ON CONFLICT DO NOTHING
    )
    SELECT
        array_agg(CASE WHEN g.is_marked IS NOT NULL THEN true WHEN (
            SELECT s.token = g.token AND s.state = {CLAIMED} AND s.started IS NOT NULL FROM meshwork.job_states s WHERE s.id = g.id
        ) IS NOT TRUE THEN false END ORDER BY g.nth),
        array_agg(g.id) FILTER (WHERE NOT g.is_marked),
        array_agg(g.nth::integer) FILTER (WHERE g.is_marked AND g.bytes > kept_bytes)
    INTO answers, unmarked, overfull FROM given g;
    IF unmarked IS NOT NULL THEN
        UPDATE meshwork.job_states s SET has_steps = true, has_output = true WHERE s.id = ANY (unmarked);
    END IF;
    FOREACH i IN ARRAY coalesce(overfull, '{}') LOOP
        DELETE FROM meshwork.output o WHERE o.job = ids[i] AND o.next_offset < (
            SELECT k.next_offset FROM meshwork.output k WHERE k.job = ids[i] AND k.bytes >= sizes[i] - kept_bytes ORDER BY k.next_offset LIMIT 1
        );
    END LOOP;
    RETURN coalesce(answers, '{}');
END $$;
