-- Schema version 11. `current.sql` describes the resulting tables.

-- Every flow takes a `FlowContext`.
ALTER TABLE job_states DROP COLUMN is_declared;
