-- Transfers and releases claims. The conventions at the top of `attempts.sql` apply.

-- Returns claims to the queue. The attempt of a started job does not count, because its handler never began.
CREATE OR REPLACE FUNCTION meshwork.release_jobs(me meshwork.caller, claims jsonb, OUT done bigint[], OUT followed uuid[])
LANGUAGE plpgsql AS $$
BEGIN
    WITH changed AS (
        UPDATE ONLY meshwork.job_states s SET {REVOKE(QUEUED)}, token = s.token + 1, attempts = s.attempts - u.is_started::integer
        FROM ROWS FROM (jsonb_to_recordset(claims) AS (id uuid, token bigint, is_started boolean)) WITH ORDINALITY u
        WHERE s.id = ANY (ARRAY[u.id]) AND s.token = u.token AND s.state + 0 = {CLAIMED} AND s.owner + 0 = me.node
            AND (s.started IS NOT NULL) = u.is_started AND (s.expires_ms IS NULL OR NOT meshwork.is_being_expired(s))
        RETURNING u.ordinality AS nth, s.id, s.cancelled AND (s.serial_key IS NOT NULL OR s.awaited) AS is_followed
    )
    SELECT array_agg(nth), array_agg(id) FILTER (WHERE is_followed) INTO done, followed FROM changed;
END $$;

-- Gives the caller unstarted claims that it or another node holds, each with a new token. A statement changes a row
-- only once, so the claims of one job are in successive rounds. `jobs` has the whole job where it was asked for.
CREATE OR REPLACE FUNCTION meshwork.take_jobs(
    me meshwork.caller, first_stamp bigint, claims jsonb, OUT done bigint[], OUT tokens bigint[], OUT jobs bytea[]
) LANGUAGE plpgsql AS $$
BEGIN
    FOR this_round IN 0..(SELECT max(u.round) FROM jsonb_to_recordset(claims) u(round integer)) LOOP
        WITH changed AS (
            UPDATE ONLY meshwork.job_states s SET
                owner = me.node, stamp = first_stamp + u.ordinality,
                token = CASE WHEN s.stamp = first_stamp + u.ordinality THEN s.token
                    ELSE greatest(s.token + 1, me.token_floor) END
            FROM ROWS FROM (jsonb_to_recordset(claims) AS (
                id uuid, token bigint, round integer, node text, generation bigint, is_wanted boolean
            )) WITH ORDINALITY u
            WHERE u.round = this_round AND s.id = ANY (ARRAY[u.id]) AND s.state + 0 = {CLAIMED} AND s.started IS NULL AND (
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
