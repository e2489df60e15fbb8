//! The table through which nodes share their count of the jobs.

/// Adds the table and its only row.
pub(in super::super) const CENSUS: &str = r#"
-- `record` is JSON, `version` identifies its write, and a node is counting until `claimed_until_ms`.
CREATE TABLE meshwork.census (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    version bigint NOT NULL DEFAULT 0,
    claimed_until_ms bigint NOT NULL DEFAULT 0,
    record text
);
INSERT INTO meshwork.census DEFAULT VALUES;
"#;
