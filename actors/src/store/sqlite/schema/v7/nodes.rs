//! The nodes' reports, and requests to drain a node.

pub(super) const SCHEMA: &str = "
-- When the lease was registered or last renewed, by the wall clock.
ALTER TABLE nodes ADD COLUMN renewed_ms INTEGER NOT NULL DEFAULT 0;
-- Whether an operator has asked the holder of the lease to shut down.
ALTER TABLE nodes ADD COLUMN must_drain INTEGER NOT NULL DEFAULT 0;

-- The JSON report of each lease, kept apart so that renewals do not rewrite it. `node` is a seq of `nodes`.
CREATE TABLE node_reports (
    node INTEGER PRIMARY KEY,
    reported_ms INTEGER NOT NULL,
    report TEXT NOT NULL
) STRICT;
";
