-- Looks up the rules of mesh-wide limits, and notes their changes.

-- Computes `store.limit_scopes`.
CREATE OR REPLACE FUNCTION meshwork.restricted_scopes() RETURNS integer LANGUAGE plpgsql AS $$
BEGIN
    RETURN (
        SELECT coalesce(bit_or(k.bits << n.scope), 0)
        FROM generate_series(0, 3) n(scope), (VALUES (false, 1), (true, 17)) k(has_rate, bits) WHERE EXISTS (
            SELECT FROM meshwork.limits l WHERE l.scope = n.scope AND (l.rate IS NOT NULL) = k.has_rate
                AND (l.concurrency IS NOT NULL OR l.rate IS NOT NULL) OFFSET 0
        )
    ) | (
        SELECT coalesce(bit_or({HAS_PAUSES} | (1 << n.scope)), 0) FROM generate_series(0, 3) n(scope)
        WHERE EXISTS (SELECT FROM meshwork.limit_pauses p WHERE p.scope = n.scope OFFSET 0)
    );
END $$;

CREATE OR REPLACE FUNCTION meshwork.note_rules() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- First, so that the next statement sees the changes of the transaction that held the row.
    PERFORM FROM meshwork.store FOR NO KEY UPDATE;
    UPDATE meshwork.store SET limits_version = limits_version + 1, limit_scopes = meshwork.restricted_scopes();
    RETURN NULL;
END $$;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'meshwork.limits'::regclass AND tgname = 'note_rules') THEN
        CREATE TRIGGER note_rules AFTER INSERT OR UPDATE OR DELETE ON meshwork.limits
            FOR EACH ROW EXECUTE FUNCTION meshwork.note_rules();
    END IF;
END $$;

-- Returns the rule for a name: the exact one, or else the one with the longest prefix. The planner inlines it.
CREATE OR REPLACE FUNCTION meshwork.rule(of_scope integer, name text) RETURNS SETOF meshwork.limits LANGUAGE sql STABLE AS $$
    SELECT * FROM meshwork.limits l WHERE l.scope = of_scope AND l.pattern = name
    UNION ALL (
        SELECT * FROM meshwork.limits l
        WHERE l.scope = of_scope AND right(l.pattern, 1) = '*' AND left(l.pattern, -1) <= name
            AND starts_with(name, left(l.pattern, -1))
        ORDER BY left(l.pattern, -1) DESC LIMIT 1
    )
    LIMIT 1
$$;

-- Returns how much a limit key lets through. `Rules::width` in `meshwork-protocol` is the specification.
CREATE OR REPLACE FUNCTION meshwork.width(key text) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((
        SELECT ARRAY[least(l.concurrency * 86400::bigint, l.rate * 86400000::bigint / l.per_ms), least(l.concurrency, coalesce(l.burst, l.rate))]
        FROM meshwork.rule(0, key) l WHERE l.concurrency IS NOT NULL OR l.rate IS NOT NULL
    ), '{}');
END $$;
