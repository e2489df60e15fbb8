//! The tables of schedules.

pub(in super::super) const SCHEDULES: &str = r#"
-- `version` identifies the write that produced the row, and `record` is JSON.
CREATE TABLE meshwork.schedules (
    key text COLLATE "C" PRIMARY KEY,
    version bigint NOT NULL,
    record text NOT NULL
);

-- One row, which nodes poll: the version of the last write that all of them have to notice.
CREATE TABLE meshwork.schedule_edition (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    edition bigint NOT NULL
);
INSERT INTO meshwork.schedule_edition (edition) VALUES (0);
"#;
