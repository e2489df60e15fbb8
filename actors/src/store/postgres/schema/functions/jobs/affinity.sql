-- Keeps jobs with a key on the key's owner.
--
-- SQL cannot evaluate the hash ring, so `enqueue` stores such a job with the affinity `sql`. The
-- first claim that meets the job reports it, and that node then routes it.

-- Describes the reserved jobs among the oldest `most` of a range, as 'NODE PRIORITY MILLISECONDS TENANT'.
CREATE OR REPLACE FUNCTION meshwork.reserved(me meshwork.caller, r meshwork.range, level smallint, most integer)
RETURNS text[] LANGUAGE plpgsql {INDEX_ORDER} AS $$
BEGIN
    RETURN ARRAY(
        SELECT concat_ws(
            ' ', (SELECT n.id FROM meshwork.nodes n WHERE n.seq = o.affinity), level,
            greatest(me.steady_ms - min(o.due_ms), 0), r.tenant
        ) FROM (
            SELECT s.affinity, s.has_key, s.due_ms FROM ONLY meshwork.job_states s
            WHERE s.state = {QUEUED} AND s.handler + 0 = r.lane AND s.priority = level
                AND s.tenant = r.tenant AND (s.due_ms, s.seq) >= (r.from_ms, r.from_seq)
                AND meshwork.may_take(s, me)
            ORDER BY s.due_ms, s.seq LIMIT most
        ) o WHERE o.has_key AND o.affinity <> me.node GROUP BY o.affinity
    );
END $$;

-- Names the other nodes for which SQL has enqueued jobs of a range after `fresh_ms`, as 'NODE PRIORITY'.
CREATE OR REPLACE FUNCTION meshwork.fresh(me meshwork.caller, r meshwork.range, level smallint, fresh_ms bigint)
RETURNS text[] LANGUAGE plpgsql {INDEX_ORDER} AS $$
BEGIN
    RETURN ARRAY(
        SELECT (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.affinity) || ' ' || level FROM ONLY meshwork.job_states s
        WHERE s.state = {QUEUED} AND s.handler + 0 = r.lane AND s.priority = level AND s.tenant = r.tenant
            AND {IS_FRESH} AND NOT s.has_key
        ORDER BY s.due_ms, s.seq LIMIT {SKIPPED_JOBS_MAX}
    );
END $$;

-- Drops the reserved jobs at the end of `chosen`, but keeps at least `need` jobs.
CREATE OR REPLACE FUNCTION meshwork.needed(chosen meshwork.candidate[], need integer)
RETURNS meshwork.candidate[] LANGUAGE plpgsql AS $$
DECLARE
    kept integer := cardinality(chosen);
BEGIN
    WHILE kept > greatest(need, 0) AND (chosen[kept]).is_reserved LOOP
        kept := kept - 1;
    END LOOP;
    RETURN chosen[1:kept];
END $$;

-- Lists the oldest `most` jobs with a key of each range and lane that a node may claim. `ages_ms`
-- bounds the search, which would otherwise step over the index entries that an old snapshot keeps.
CREATE OR REPLACE FUNCTION meshwork.keyed_jobs(
    name text, nodes text[], levels smallint[], tenants text[], ages_ms bigint[], most integer
) RETURNS TABLE (nth bigint, id uuid, handler text, key text, queue text) LANGUAGE sql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off {INDEX_ORDER} AS $$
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
        SELECT s.id, s.due_ms, s.seq FROM ONLY meshwork.job_states s
        WHERE s.state = {QUEUED} AND s.has_key AND s.handler = lane.handler AND s.affinity = n.seq AND s.priority = u.level
            AND s.tenant = u.tenant AND s.due_ms >= (SELECT c.steady_ms FROM meshwork.clock() c) - u.age_ms - 1000
            AND meshwork.may_claim(s.queue, lane.paused, lane.queues)
        ORDER BY s.due_ms, s.seq LIMIT most
    ) o
    CROSS JOIN LATERAL (SELECT j.handler, j.key, j.queue FROM meshwork.jobs j WHERE j.id = o.id OFFSET 0) j
    WHERE j.key IS NOT NULL
    ORDER BY u.nth, o.due_ms, o.seq
$$;

-- Gives queued jobs new affinities. It waits for no lock, and skips the jobs that another node is claiming or routing.
CREATE OR REPLACE FUNCTION meshwork.route(ids uuid[], nodes text[]) RETURNS boolean LANGUAGE plpgsql
{INDEX_PLANS} AS $$
BEGIN
    WITH moved AS MATERIALIZED (
        SELECT l.id, (SELECT n.seq FROM meshwork.nodes n WHERE n.id = u.node) AS node
        FROM unnest(ids, nodes) u(id, node) CROSS JOIN LATERAL (
            SELECT s.id FROM ONLY meshwork.job_states s WHERE s.id = u.id AND s.state + 0 = {QUEUED} FOR NO KEY UPDATE SKIP LOCKED
        ) l
    )
    UPDATE ONLY meshwork.job_states s SET affinity = m.node FROM moved m WHERE s.id = ANY (ARRAY[m.id]) AND m.node IS NOT NULL;
    RETURN true;
END $$;
