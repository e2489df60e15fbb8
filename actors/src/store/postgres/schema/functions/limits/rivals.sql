-- Keeps the order of a gate's waiting jobs across lanes that different nodes serve.
--
-- A *rival* of a claim is a job that waits at the same gate, in a lane that the claim cannot take
-- from. The claim leaves one place to each rival that comes before its own job, and reports the
-- rival's lane. `gates::rivals` in `meshwork-protocol` is the specification.

-- `gate` is a position in the claim's gates. `place` is [-priority, due_ms, seq], so the lowest goes first.
CREATE TYPE meshwork.rival AS (gate integer, place bigint[], lane text);

-- Lists the lanes that have queued jobs, with one index probe each.
CREATE OR REPLACE FUNCTION meshwork.queued_lanes() RETURNS TABLE (lane integer) LANGUAGE sql STABLE AS $$
    WITH RECURSIVE lanes(lane) AS (
        SELECT 0
        UNION ALL SELECT (SELECT s.handler + 0 FROM ONLY meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 > l.lane ORDER BY 1 LIMIT 1)
        FROM lanes l WHERE l.lane IS NOT NULL
    )
    SELECT lane FROM lanes WHERE lane > 0
$$;

-- Returns the first jobs that wait at a gate in one lane. Those of a queue or handler are of each priority's first tenant.
CREATE OR REPLACE FUNCTION meshwork.first_waiting(g meshwork.gate, lane integer, most integer)
RETURNS TABLE (priority smallint, due_ms bigint, seq bigint) LANGUAGE sql STABLE AS $$
    WITH RECURSIVE levels(priority, tenant) AS (
        SELECT 32768, '' COLLATE "C" WHERE g.scope > 0
        UNION ALL SELECT s.priority, s.tenant FROM levels l CROSS JOIN LATERAL (
            SELECT s.priority, s.tenant FROM ONLY meshwork.job_states s
            WHERE s.state = {QUEUED} AND s.handler + 0 = lane AND s.priority < l.priority ORDER BY s.priority DESC, s.tenant LIMIT 1
        ) s
    )
    SELECT s.* FROM levels l CROSS JOIN LATERAL (
        SELECT s.priority, s.due_ms, s.seq FROM ONLY meshwork.job_states s
        WHERE s.state = {QUEUED} AND s.handler + 0 = lane AND s.priority = l.priority
            AND s.tenant = CASE g.scope WHEN 1 THEN g.name ELSE l.tenant END
        ORDER BY s.due_ms, s.seq LIMIT most
    ) s
    UNION ALL (
        SELECT s.priority, s.due_ms, s.seq FROM ONLY meshwork.job_states s
        WHERE g.scope = 0 AND s.limit_key = g.name AND s.handler + 0 = lane AND s.due_by + 0 = {PARKED}
            AND s.state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED})
        ORDER BY s.priority DESC, s.tenant, s.due_ms, s.seq LIMIT most
    )
    LIMIT most
$$;

-- Returns the rivals at those of `gates` that have little room. The shared lanes, whose jobs are of many queues, have none.
CREATE OR REPLACE FUNCTION meshwork.find_rivals(gating meshwork.gating, gates meshwork.gate[], rooms integer[])
RETURNS meshwork.rival[] LANGUAGE plpgsql {INDEX_ORDER} AS $$
BEGIN
    RETURN ARRAY(
        SELECT ROW(n.gate, ARRAY[-w.priority::bigint, w.due_ms, w.seq], format('> %s %s %s %s', w.priority, w.seq, h.name, h.queue))::meshwork.rival
        FROM generate_subscripts(gates, 1) n(gate)
        CROSS JOIN LATERAL (
            SELECT h.* FROM (
                SELECT w.lane FROM meshwork.wakes_of((gates[n.gate]).name) w WHERE (gates[n.gate]).scope = 0
                UNION SELECT q.lane FROM meshwork.queued_lanes() q WHERE (gates[n.gate]).scope > 0
            ) l JOIN meshwork.handlers h ON h.seq = ANY (ARRAY[l.lane])
            WHERE rooms[n.gate] BETWEEN 1 AND {RIVALS_MAX} AND h.queue NOT IN ('', ' ')
                AND NOT EXISTS (SELECT FROM meshwork.paused p WHERE p.queue = h.queue)
                AND (h.seq <> ALL (gating.lanes) OR gating.yielding -> 'handlers' ? h.name OR gating.yielding -> 'queues' ? h.queue)
                AND NOT gating.yielding -> 'yields_except' ? (h.name || ' ' || h.queue)
                AND ((gates[n.gate]).name = CASE (gates[n.gate]).scope WHEN 2 THEN h.queue WHEN 3 THEN h.name END) IS NOT FALSE
            OFFSET 0
        ) h
        CROSS JOIN LATERAL meshwork.first_waiting(gates[n.gate], h.seq, rooms[n.gate]) w
    );
END $$;
