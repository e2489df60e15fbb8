-- Pauses limit keys and tenants. `gate_in` gives a paused name a concurrency of 0. `store::limits::pauses` in
-- `meshwork-protocol` is the specification.
--
-- Only a transaction that has locked the row of `store` changes `limit_pauses`.

-- Returns the stored end of a pause, which may have passed.
CREATE OR REPLACE FUNCTION meshwork.pause_end(of_scope integer, of_name text) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT p.end_ms FROM meshwork.limit_pauses p WHERE p.scope = of_scope AND p.name = of_name COLLATE "C");
END $$;

-- Deletes some of the pauses that have ended, and updates the row of `store`. A new `limits_version` makes claims check every
-- backlog, so only a pause that `is_cut_short` causes one. Otherwise the backlog already has the time of the end.
CREATE OR REPLACE FUNCTION meshwork.note_pauses(is_cut_short boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    now_ms bigint := meshwork.steady_ms(meshwork.unix_ms());
    scopes integer;
BEGIN
    DELETE FROM meshwork.limit_pauses WHERE ctid = ANY (ARRAY(
        SELECT p.ctid FROM meshwork.limit_pauses p WHERE p.end_ms <= now_ms ORDER BY p.end_ms LIMIT {PAUSES_FORGOTTEN_MAX}
    ));
    scopes := meshwork.restricted_scopes();
    UPDATE meshwork.store s SET limit_scopes = scopes, limits_version = greatest(s.limits_version + is_cut_short::integer, 1)
    WHERE is_cut_short OR s.limit_scopes <> scopes;
END $$;

-- Like `note_pauses`, at the end of an exchange. It does not wait for the row of `store`, whose holder may be waiting for
-- the caller's lease.
CREATE OR REPLACE FUNCTION meshwork.sweep_pauses(now_ms bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM meshwork.store WHERE (SELECT min(p.end_ms) FROM meshwork.limit_pauses p) <= now_ms FOR NO KEY UPDATE SKIP LOCKED;
    IF FOUND THEN
        PERFORM meshwork.note_pauses(false);
    END IF;
END $$;

-- Pauses a gate for at least `for_ms`, or resumes it if that is null. Returns no row unless a pause has begun, was
-- extended or has ended. The row says whether the caller has to call `apply_rule`, which stalls all nodes. Extending a pause
-- that is not about to end needs none, because the gate has no claims to revoke. So a burst of refusals stalls them once.
CREATE OR REPLACE FUNCTION meshwork.pause_gate(of_scope integer, of_name text, for_ms bigint) RETURNS SETOF boolean LANGUAGE plpgsql
{INDEX_PLANS} AS $$
DECLARE
    now_ms bigint;
    old_ms bigint;
    new_ms bigint;
BEGIN
    PERFORM FROM meshwork.store FOR NO KEY UPDATE;
    now_ms := meshwork.steady_ms(meshwork.unix_ms());
    old_ms := greatest(meshwork.pause_end(of_scope, of_name), now_ms);
    IF for_ms IS NULL THEN
        DELETE FROM meshwork.limit_pauses p WHERE p.scope = of_scope AND p.name = of_name;
        PERFORM meshwork.note_pauses(old_ms > now_ms);
        RETURN QUERY SELECT true WHERE old_ms > now_ms;
        RETURN;
    END IF;
    new_ms := least(meshwork.after(now_ms, for_ms), {UNTIL_RESUMED});
    IF new_ms > old_ms THEN
        INSERT INTO meshwork.limit_pauses (scope, name, end_ms) VALUES (of_scope, of_name, new_ms)
        ON CONFLICT (scope, name) DO UPDATE SET end_ms = excluded.end_ms;
        PERFORM meshwork.note_pauses(false);
        RETURN NEXT old_ms < now_ms + 250;
    END IF;
END $$;
