-- Copies the rows of the job {JOB} a million times, under ascending ids.
DO $$
DECLARE
    it record;
BEGIN
    -- No attempt owns the copied steps.
    PERFORM set_config('meshwork.is_fenced', 'on', true);
    FOR it IN
        SELECT t.name, t.key, string_agg(quote_ident(c.column_name), ', ') AS columns
        FROM (VALUES (1, 'jobs', 'id'), (2, 'job_states', 'id'), (3, 'steps', 'job')) t(nth, name, key)
        JOIN information_schema.columns c ON c.table_schema = 'meshwork' AND c.table_name = t.name
        WHERE c.column_name <> t.key AND c.is_identity = 'NO' AND coalesce(c.column_default, '') NOT LIKE 'nextval%'
        GROUP BY t.nth, t.name, t.key ORDER BY t.nth
    LOOP
        EXECUTE format(
            'INSERT INTO meshwork.%1$I (%2$I, %3$s) SELECT lpad(to_hex(n), 32, ''0'')::uuid, %3$s
            FROM meshwork.%1$I, generate_series(1, 1000000) n WHERE %2$I = ''{JOB}''', it.name, it.key, it.columns
        );
    END LOOP;
END $$;
