-- Reads the reasons why jobs are waiting. Every list of jobs does, and planning the query takes several times as long as running it.
--
-- A job enqueued through SQL is flagged `BEHIND` until it is settled, even if no earlier job has its serial key. It may also have
-- no lane yet, so its handler is looked up by name.
CREATE OR REPLACE FUNCTION meshwork.read_waits(ids uuid[]) RETURNS TABLE (
    id uuid, prerequisite uuid, serial_key uuid, paused_queue text, handler text, snooze text, limit_scope integer, limit_name text,
    debounce uuid, unserved_queue text, failure text, postponement smallint, paused_keys text[], paused_tenant text
) LANGUAGE plpgsql
{INDEX_PLANS} AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY WITH live AS MATERIALIZED (SELECT DISTINCT n.handlers, n.queues FROM meshwork.nodes n WHERE NOT n.reaped),
    gating AS MATERIALIZED (
        SELECT s.limit_scopes AS scopes, c.steady_ms,
            CASE WHEN s.limit_scopes & {KEYLESS_LIMITS} > 0 THEN meshwork.count_held(s.limit_scopes, 'empty') END AS held
        FROM meshwork.store s, meshwork.clock() c
    )
    SELECT s.id, CASE WHEN s.due_by & {BLOCKED} = {BLOCKED} THEN (
        SELECT p.other FROM meshwork.prerequisites p WHERE p.job = s.id AND NOT p.has_ended ORDER BY p.nth LIMIT 1
    ) END, CASE WHEN s.due_by & {BEHIND} = {BEHIND} THEN nullif((
        SELECT coalesce(CASE WHEN f.due_by & {BEHIND} = {BEHIND} THEN (
            SELECT coalesce((SELECT w.job FROM meshwork.undo_waits w WHERE w.flow = k.flow ORDER BY w.nth, w.job LIMIT 1), k.flow)
            FROM meshwork.holds k WHERE k.tenant = s.tenant AND k.serial_key = s.serial_key ORDER BY k.flow LIMIT 1
        ) END, f.id) FROM ONLY meshwork.job_states f
        WHERE f.tenant = s.tenant AND f.serial_key = s.serial_key AND f.state IN ({UNFINISHED})
        ORDER BY f.due_by & {BEHIND}, f.seq LIMIT 1
    ), s.id) END,
    (SELECT p.queue FROM meshwork.paused p WHERE p.queue = coalesce(j.queue, 'default')),
    CASE WHEN NOT EXISTS (
        SELECT FROM meshwork.handlers h CROSS JOIN live
        JOIN meshwork.handler_sets x ON x.digest = live.handlers AND x.handler = h.seq
        WHERE h.name = j.handler AND h.queue = 'default' OFFSET 0
    ) THEN j.handler END,
    CASE WHEN s.state = {SCHEDULED} THEN s.error END,
    l.scope, l.name,
    CASE WHEN s.due_by = {HIDDEN} AND s.awaited THEN (
        SELECT l.job FROM meshwork.debounced d CROSS JOIN LATERAL (
            SELECT l.job FROM meshwork.debounced l
            WHERE l.key = d.key AND l.role + 0 = {LEADER} AND (l.turn = d.turn) = (d.role = {REPLACED}) LIMIT 1
        ) l WHERE d.job = s.id AND d.role <> {ARRIVED}
    ) END,
    CASE WHEN NOT (
        SELECT bool_or(meshwork.may_claim(j.queue, '{}', live.queues)) FROM meshwork.handlers h CROSS JOIN live
        JOIN meshwork.handler_sets x ON x.digest = live.handlers AND x.handler = h.seq
        WHERE h.name = j.handler AND h.queue = 'default'
    ) THEN coalesce(j.queue, 'default') END,
    CASE WHEN s.state = {FAILED} AND s.due_ms > (SELECT steady_ms FROM gating) THEN s.error END, s.postponement,
    ARRAY(
        SELECT k.key FROM meshwork.keys_of(s.limit_key, s.limit_costs) k
        WHERE meshwork.pause_end(0, k.key) > (SELECT steady_ms FROM gating) ORDER BY 1
    ),
    CASE WHEN meshwork.pause_end(1, s.tenant) > (SELECT steady_ms FROM gating) THEN s.tenant END
    FROM unnest(ids) WITH ORDINALITY u(id, nth)
    CROSS JOIN LATERAL (SELECT * FROM ONLY meshwork.job_states WHERE id = u.id AND state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED}) OFFSET 0) s
    CROSS JOIN LATERAL (SELECT handler, queue FROM meshwork.jobs WHERE id = u.id OFFSET 0) j
    LEFT JOIN LATERAL (
        SELECT 0 AS scope, s.limit_key AS name WHERE s.due_by = {PARKED} AND s.state <> {QUEUED}
        UNION ALL SELECT g.scope, g.name
        FROM gating x, meshwork.names_of(x.scopes, s.limit_key, s.limit_costs, s.tenant, j.queue, s.handler) v,
            meshwork.gate_of(v.scope, v.name) g, meshwork.measure(g, x.held, 'empty', x.steady_ms) m
        WHERE s.state = {QUEUED} AND (m.room = 0 OR m.tokens < least(v.cost, g.burst))
        ORDER BY 1, 2 LIMIT 1
    ) l ON true
    ORDER BY u.nth;
END $$;
