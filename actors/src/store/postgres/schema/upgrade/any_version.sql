-- Brings an empty or older schema to version {to}. It is a single statement, which is atomic even without a transaction.
DO $migration$
DECLARE
    version integer := 0;
    detail text;
BEGIN
    EXECUTE $settings$
{settings}$settings$;
    IF NOT pg_try_advisory_xact_lock({MIGRATION_LOCK}) THEN
        RAISE lock_not_available USING MESSAGE = 'another session is migrating; try again when it has finished';
    END IF;
    IF EXISTS (SELECT FROM pg_tables WHERE schemaname = 'meshwork' AND tablename = 'store') THEN
        EXECUTE 'SELECT version FROM meshwork.store' INTO version;
    END IF;
    IF version IS NULL THEN
        RAISE 'the table meshwork.store is empty; repair this incomplete copy with the command `migrate`';
    ELSIF version >= {to} THEN
        RETURN;
    END IF;
    EXECUTE $script$
{first}$script$;
{migrations}
    EXECUTE $script$
{last}$script$;
EXCEPTION WHEN OTHERS THEN
    -- The context of the original error would quote the whole script.
    GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = concat_ws(': ', SQLERRM, nullif(detail, ''));
END $migration$;
