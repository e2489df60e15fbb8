//! What searching and deleting jobs need from the schema.

/// Lets a search continue among jobs with the same due time, and records deletions.
pub(in super::super) const OPERATOR: &str = r#"
DROP INDEX meshwork.later;
CREATE INDEX later ON meshwork.job_states (handler, due_by, due_ms, seq) WHERE state IN (0, 5);

-- When a job that had only just finished was last deleted, to within a second. `resume` reads it.
ALTER TABLE meshwork.store ADD COLUMN deleted_ms bigint NOT NULL DEFAULT 0;
"#;
