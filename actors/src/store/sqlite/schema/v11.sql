-- Schema version 11. `current.sql` describes the resulting tables.
--
-- Drop and rename nothing: SQLite would check and rewrite the application's views and triggers, and fail on one that
-- it cannot compile.

ALTER TABLE job_states ADD COLUMN failing_ms INTEGER;
ALTER TABLE jobs ADD COLUMN first_arguments TEXT;
