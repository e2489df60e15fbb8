-- Returns one line for each table, storage option, column, constraint, index and sequence of the store.
WITH tables AS (
    SELECT * FROM pg_class WHERE relnamespace = 'meshwork'::regnamespace AND relkind IN ('r', 'p')
),
lines (line) AS (
    SELECT format('table %s: kind=%s persistence=%s replica_identity=%s', relname, relkind, relpersistence, relreplident)
    FROM tables
    UNION ALL
    SELECT format('table %s: %s', relname, unnest(reloptions)) FROM tables
    UNION ALL
    SELECT format('table %s: toast.%s', t.relname, unnest(toast.reloptions))
    FROM tables t JOIN pg_class toast ON toast.oid = t.reltoastrelid
    UNION ALL
    SELECT concat_ws(
        ' ', format('column %s.%s:', t.relname, a.attname), format_type(a.atttypid, a.atttypmod),
        'COLLATE ' || nullif(c.collname, 'default'),
        CASE WHEN a.attnotnull THEN 'NOT NULL' END,
        'DEFAULT ' || pg_get_expr(d.adbin, d.adrelid),
        'identity=' || nullif(a.attidentity::text, ''),
        'generated=' || nullif(a.attgenerated::text, ''),
        'storage=' || a.attstorage::text,
        -- PostgreSQL 13 has no such column.
        'compression=' || nullif(to_json(a) ->> 'attcompression', ''),
        'statistics=' || nullif(a.attstattarget, -1),
        -- Some servers, such as Debian's 15.20, add this option to every column, with a different value for each table.
        (SELECT array_agg(option) FROM unnest(a.attoptions) option WHERE NOT starts_with(option, 'pg_attver='))
    )
    FROM tables t JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum > 0 AND NOT a.attisdropped
    LEFT JOIN pg_attrdef d ON (d.adrelid, d.adnum) = (t.oid, a.attnum)
    LEFT JOIN pg_collation c ON c.oid = a.attcollation
    UNION ALL
    -- Constraint triggers are defined with the functions.
    SELECT format('constraint %s.%s: %s', t.relname, c.conname, pg_get_constraintdef(c.oid))
    FROM tables t JOIN pg_constraint c ON c.conrelid = t.oid AND c.contype <> 't'
    UNION ALL
    SELECT indexdef FROM pg_indexes WHERE schemaname = 'meshwork'
    UNION ALL
    SELECT format(
        'sequence %s: %s start=%s min=%s max=%s increment=%s cache=%s cycle=%s',
        sequencename, data_type, start_value, min_value, max_value, increment_by, cache_size, cycle
    )
    FROM pg_sequences WHERE schemaname = 'meshwork'
)
SELECT regexp_replace(line, '\s*\n\s*', ' ', 'g') FROM lines;
