//! The tables of [mesh-wide limits](meshwork_protocol::store::mesh_limits), and the lookup of rules.

/// Adds the rules, and the limit key of a job.
pub(in super::super) const LIMITS: &str = r#"
-- The rules. `scope` is 0 for limit keys, 1 for tenants, 2 for queues and 3 for handlers.
CREATE TABLE meshwork.limits (
    scope smallint NOT NULL,
    pattern text COLLATE "C" NOT NULL,
    concurrency integer,
    -- `rate` starts per `per_ms`. A null `burst` equals the rate.
    rate integer,
    per_ms bigint,
    burst integer,
    is_default boolean NOT NULL,
    PRIMARY KEY (scope, pattern)
);
CREATE INDEX limit_prefixes ON meshwork.limits (scope, left(pattern, -1)) WHERE right(pattern, 1) = '*';

ALTER TABLE meshwork.job_states ADD COLUMN limit_key text COLLATE "C";

-- Returns the rule for a name: the exact one, or else the one with the longest prefix. The planner inlines it.
CREATE FUNCTION meshwork.rule(of_scope integer, name text) RETURNS SETOF meshwork.limits LANGUAGE sql STABLE AS $$
    SELECT * FROM meshwork.limits l WHERE l.scope = of_scope AND l.pattern = name
    UNION ALL (
        SELECT * FROM meshwork.limits l
        WHERE l.scope = of_scope AND right(l.pattern, 1) = '*' AND left(l.pattern, -1) <= name
            AND starts_with(name, left(l.pattern, -1))
        ORDER BY left(l.pattern, -1) DESC LIMIT 1
    )
    LIMIT 1
$$;

CREATE OR REPLACE VIEW meshwork.job AS
SELECT
    j.id,
    CASE s.state
        WHEN 0 THEN 'scheduled' WHEN 1 THEN 'queued'
        WHEN 2 THEN CASE WHEN s.started IS NULL THEN 'claimed' ELSE 'running' END
        WHEN 4 THEN 'succeeded' WHEN 5 THEN 'failed' WHEN 6 THEN 'dead' WHEN 7 THEN 'cancelled'
    END AS state,
    j.handler, coalesce(j.queue, 'default') AS queue, j.arguments, s.result, s.error, j.key, j.tenant, j.priority,
    s.attempts, j.max_attempts, s.crashes, s.lapses, s.progress,
    j.origin, a.id AS affinity, o.id AS owner, s.token, j.pinned,
    to_timestamp(j.enqueued_ms / 1000.0) AS enqueued_at,
    to_timestamp(s.due_ms / 1000.0) AS due_at,
    to_timestamp(s.finished_ms / 1000.0) AS finished_at,
    s.limit_key
FROM meshwork.jobs j
JOIN meshwork.job_states s USING (id)
JOIN meshwork.nodes a ON a.seq = s.affinity
LEFT JOIN meshwork.nodes o ON o.seq = s.owner;
"#;
