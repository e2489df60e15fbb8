-- Stops a script that is not meant for this database, or that runs beside another migration.
DO $$
DECLARE
    found integer := 0;
BEGIN
    IF NOT pg_try_advisory_xact_lock({MIGRATION_LOCK}) THEN
        RAISE lock_not_available USING MESSAGE = 'another session is migrating; try again when it has finished';
    END IF;
    IF EXISTS (SELECT FROM pg_tables WHERE schemaname = 'meshwork' AND tablename = 'store') THEN
        found := (SELECT version FROM meshwork.store);
    END IF;
    IF found IS NULL THEN
        RAISE 'the table meshwork.store is empty; repair this incomplete copy with the command `migrate`';
    ELSIF found <> {from} THEN
        RAISE 'this script is for schema version {from}, but the database has version %; print it with --from %', found, found;
    END IF;
END $$;
