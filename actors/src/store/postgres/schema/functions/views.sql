-- The views. Operators and other programs read `job`, so its columns are only ever added to.

-- The rows of those handlers for all of their queues.
CREATE OR REPLACE VIEW meshwork.handlers_of_sets AS
SELECT s.digest, h.seq AS handler, h.name
FROM meshwork.handler_sets s JOIN meshwork.handlers d ON d.seq = s.handler
JOIN meshwork.handlers h ON h.name = d.name;

CREATE OR REPLACE VIEW meshwork.job AS
SELECT
    j.id,
    CASE s.state
        WHEN {SCHEDULED} THEN 'scheduled' WHEN {QUEUED} THEN 'queued'
        WHEN {CLAIMED} THEN CASE WHEN s.started IS NULL THEN 'claimed' ELSE 'running' END
        WHEN {SUCCEEDED} THEN 'succeeded' WHEN {FAILED} THEN 'failed' WHEN {DEAD} THEN 'dead' WHEN {CANCELLED} THEN 'cancelled'
    END AS state,
    j.handler, coalesce(j.queue, 'default') AS queue, j.arguments, s.result, s.error, j.key, j.tenant, j.priority,
    s.attempts, j.max_attempts, s.crashes, s.lapses, s.progress,
    j.origin, a.id AS affinity, o.id AS owner, s.token, j.pinned,
    to_timestamp(j.enqueued_ms / 1000.0) AS enqueued_at,
    to_timestamp(int8smaller(s.due_ms, 253402300799999) / 1000.0) AS due_at,
    to_timestamp(s.finished_ms / 1000.0) AS finished_at,
    CASE WHEN s.limit_costs IS NULL THEN s.limit_key END AS limit_key, j.debounce_key, s.replaced_by,
    -- The other options, as the parameters of `enqueue` name them. A node can store times beyond the range of these
    -- types, and `int8smaller`, unlike `least`, keeps a null.
    s.unique_key, coalesce(s.serial_key, s.deferred_key) AS serial_key, j.at_most_once, j.timeout_ms, j.backoff_ms, j.backoff_max_ms,
    to_timestamp(int8smaller(j.run_at_ms, 253402300799999) / 1000.0) AS run_at,
    to_timestamp(int8smaller(j.expires_at_ms, 253402300799999) / 1000.0) AS expires_at,
    CASE WHEN j.debounce_key IS NULL THEN int8smaller(j.delay_ms, 9223372036854) * interval '1 ms' END AS delay,
    int8smaller(j.expires_after_ms, 9223372036854) * interval '1 ms' AS expires_in,
    CASE WHEN j.debounce_key IS NOT NULL THEN j.delay_ms * interval '1 ms' END AS debounce_for,
    j.debounce_max_ms * interval '1 ms' AS debounce_max,
    split_part(j.trace, ' ', 1) AS traceparent, substring(j.trace FROM ' (.*)') AS tracestate,
    ARRAY(
        SELECT p.other FROM meshwork.prerequisites p JOIN meshwork.jobs k ON k.id = p.other
        WHERE p.job = j.id AND p.must_succeed ORDER BY p.nth
    ) AS after,
    ARRAY(
        SELECT p.other FROM meshwork.prerequisites p JOIN meshwork.jobs k ON k.id = p.other
        WHERE p.job = j.id AND NOT p.must_succeed ORDER BY p.nth
    ) AS after_end,
    j.metadata::jsonb AS metadata, s.limit_costs
FROM meshwork.jobs j
JOIN (
    SELECT id, state, affinity, owner, token, attempts, crashes, lapses, due_ms, finished_ms, result, serial_key,
        started, error, progress, limit_costs, limit_key, replaced_by, unique_key, deferred_key
    FROM meshwork.job_states
    -- The receipts. With `security_invoker`, a reader would need a further privilege for their own view. A `WHERE` here
    -- would keep joins from using the primary key.
    UNION ALL SELECT id, {SUCCEEDED}::smallint, answered_by, answered_by, 1::bigint, 1, 0, 0, answered_ms, answered_ms, answer, key COLLATE "C",
        NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
    FROM meshwork.jobs
) s ON s.id = j.id AND s.affinity IS NOT NULL
JOIN meshwork.nodes a ON a.seq = s.affinity
LEFT JOIN meshwork.nodes o ON o.seq = s.owner;
