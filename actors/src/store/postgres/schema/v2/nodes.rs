//! The nodes' reports, and requests to drain a node.

pub(in super::super) const NODES: &str = r#"
ALTER TABLE meshwork.nodes
    -- When the lease was registered or last renewed.
    ADD COLUMN renewed_ms bigint NOT NULL DEFAULT 0,
    -- Whether an operator has asked the holder of the lease to shut down.
    ADD COLUMN must_drain boolean NOT NULL DEFAULT false;

-- The JSON report of each node, kept apart so that writing it locks no lease. `node` is a seq of `nodes`.
CREATE TABLE meshwork.node_reports (
    node integer PRIMARY KEY,
    generation bigint NOT NULL,
    reported_ms bigint NOT NULL,
    report text NOT NULL
) WITH (fillfactor = 50);
"#;
