-- Runs inside the caller's transaction. The tables of the schema meshwork stay locked, and these settings apply, until that
-- transaction ends, so keep other changes in other migrations.
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL statement_timeout = 0;

