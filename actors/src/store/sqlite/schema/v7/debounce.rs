//! The columns and indexes of debounced jobs.

pub(super) const SCHEMA: &str = "
-- 'TENANT HANDLER KEY'. The quiet period is the job's delay.
ALTER TABLE job_states ADD COLUMN debounce_key TEXT;
ALTER TABLE job_states ADD COLUMN debounce_max_ms INTEGER;
-- A random number that a job shares with the jobs that it has replaced, until they have its outcome.
ALTER TABLE job_states ADD COLUMN burst INTEGER;
-- The time on the monotonic clock beyond which newer jobs cannot postpone the job.
ALTER TABLE job_states ADD COLUMN deadline_ms INTEGER;
-- The id of the job that has replaced this one.
ALTER TABLE job_states ADD COLUMN replaced_by BLOB;
CREATE INDEX meshwork_bursts ON job_states (debounce_key, replaced_by IS NULL, burst)
    WHERE burst IS NOT NULL AND state IN (0, 1, 2, 3, 5);
CREATE INDEX meshwork_dead_leaders ON job_states (debounce_key)
    WHERE burst IS NOT NULL AND state = 6 AND replaced_by IS NULL;
";
