//! The tables of [mesh-wide limits](meshwork_protocol::store::mesh_limits), and the lookup of rules.

/// Adds the rules, the rate buckets, the wake times of parked jobs, and the limit key of a job.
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

-- Every request reads this row anyway, so a store without rules pays nothing for them.
ALTER TABLE meshwork.store
    -- Has the bit `1 << scope` if a rule restricts names of that scope, and `16 << scope` if one has a rate.
    ADD COLUMN limit_scopes integer NOT NULL DEFAULT 0,
    -- Counts the changes of rules.
    ADD COLUMN limits_version bigint NOT NULL DEFAULT 0;

CREATE INDEX limit_kinds ON meshwork.limits (scope, (rate IS NOT NULL)) WHERE concurrency IS NOT NULL OR rate IS NOT NULL;
CREATE FUNCTION meshwork.note_rules() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- First, so that the next statement sees the changes of the transaction that held the row.
    PERFORM FROM meshwork.store FOR NO KEY UPDATE;
    UPDATE meshwork.store SET limits_version = limits_version + 1, limit_scopes = (
        SELECT coalesce(bit_or(k.bits << n.scope), 0)
        FROM generate_series(0, 3) n(scope), (VALUES (false, 1), (true, 17)) k(has_rate, bits) WHERE EXISTS (
            SELECT FROM meshwork.limits l WHERE l.scope = n.scope AND (l.rate IS NOT NULL) = k.has_rate
                AND (l.concurrency IS NOT NULL OR l.rate IS NOT NULL) OFFSET 0
        )
    );
    RETURN NULL;
END $$;
CREATE TRIGGER note_rules AFTER INSERT OR UPDATE OR DELETE ON meshwork.limits
    FOR EACH ROW EXECUTE FUNCTION meshwork.note_rules();

-- The token buckets of rates. A bucket is full at `full_us`. A missing one, or one of another interval, is full now.
CREATE TABLE meshwork.limit_buckets (
    scope integer NOT NULL,
    name text COLLATE "C" NOT NULL,
    interval_us bigint NOT NULL,
    full_us bigint NOT NULL,
    -- Coarse, so that most debits do not change the index.
    full_s bigint NOT NULL GENERATED ALWAYS AS (full_us / 1000000) STORED,
    PRIMARY KEY (scope, name)
) WITH (fillfactor = 70);
CREATE INDEX full_buckets ON meshwork.limit_buckets (full_s);

-- The keys that have parked jobs in a lane. Claims check a key from `check_ms` on, or at once if `rules` is not the
-- current `limits_version`. `full_at` is its concurrency limit if that was reached, and `wake_ms` when nodes should claim
-- because its rate has tokens again.
CREATE TABLE meshwork.limit_wakes (
    seq bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    rules bigint NOT NULL DEFAULT 0,
    check_ms bigint NOT NULL DEFAULT 0,
    wake_ms bigint,
    lane integer NOT NULL,
    full_at integer,
    key text COLLATE "C" NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_threshold = 1000);
-- Each index has the lane in another form, so that the planner cannot take one for another.
CREATE INDEX wakes_of_keys ON meshwork.limit_wakes (key, (lane + 0));
CREATE INDEX wakes_to_check ON meshwork.limit_wakes (lane, rules, check_ms);
CREATE INDEX wakes_by_time ON meshwork.limit_wakes ((lane::bigint), wake_ms) WHERE wake_ms IS NOT NULL;

ALTER TABLE meshwork.job_states ADD COLUMN limit_key text COLLATE "C";
-- The conditions have `+ 0`, so that the queries for these two indexes match no other.
CREATE INDEX held_by_key ON meshwork.job_states (limit_key) WHERE limit_key IS NOT NULL AND state + 0 = 2;
CREATE INDEX parked ON meshwork.job_states (limit_key, (handler + 0), priority DESC, due_ms, seq)
    WHERE limit_key IS NOT NULL AND due_by + 0 = 9 AND state + 0 IN (0, 1, 5);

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
    s.limit_key, j.debounce_key, s.replaced_by
FROM meshwork.jobs j
JOIN meshwork.job_states s USING (id)
JOIN meshwork.nodes a ON a.seq = s.affinity
LEFT JOIN meshwork.nodes o ON o.seq = s.owner;
"#;
