//! The SQL for nodes that are restricted to some queues.

/// Records the queues of restricted nodes.
pub(in super::super) const SERVED: &str = r#"
-- The sets of handlers that serve only some queues.
CREATE TABLE meshwork.set_queues (
    digest bigint PRIMARY KEY,
    queues text[] NOT NULL
);
-- A copy for the node's own set, which saves each request a lookup. Null if the node serves every queue.
ALTER TABLE meshwork.nodes ADD COLUMN queues text[];

-- Whether a job of `queue` may be claimed. Null stands for the default queue. The planner inlines this.
CREATE FUNCTION meshwork.may_claim(queue text, paused text[], served text[]) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT coalesce(queue, 'default') <> ALL (paused) AND (served IS NULL OR coalesce(queue, 'default') = ANY (served))
$$;
"#;
