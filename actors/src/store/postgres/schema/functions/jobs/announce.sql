-- A transaction that notifies holds a server-wide lock until its commit is flushed, which serializes commits. So jobs
-- are announced at most once per 100 ms, and a node polls for that long after an announcement. The trigger runs at
-- commit, so that a long transaction cannot fall outside that window. The sequence holds the time of the last
-- announcement, because a sequence can be set without locking anything until the commit.

-- Returns false if the transaction may yet be prepared, which PostgreSQL refuses after a notification. The trigger also
-- runs during `PREPARE TRANSACTION`, and under `SET CONSTRAINTS ALL IMMEDIATE` it runs during the insert.
CREATE OR REPLACE FUNCTION meshwork.may_notify() RETURNS boolean LANGUAGE plpgsql SET standard_conforming_strings = on AS $$
DECLARE
    -- Null when the extended protocol commits a statement outside a transaction block.
    query text := current_query();
    -- What can precede a statement. A match within a literal only costs the notification.
    starts CONSTANT text := '(^|[;\r\n]|\*/)\s*';
BEGIN
    RETURN current_setting('max_prepared_transactions') = '0' OR query IS NULL OR query !~* (starts || 'prepare\M') AND (
        query ~* '(^|;)\s*(/\*[^*]*\*/\s*)?(commit|end)(\s+(work|transaction))?(\s+and(\s+no)?\s+chain)?\s*(/\*[^*]*\*/\s*)?;?\s*$'
        OR statement_timestamp() = transaction_timestamp() AND query !~* (starts || '(begin|start|commit|end|rollback|abort)\M')
    );
END $$;

CREATE OR REPLACE FUNCTION meshwork.announce() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    now_ms bigint := meshwork.server_ms();
BEGIN
    IF abs(now_ms - (SELECT last_value FROM meshwork.announced_ms)) >= {ANNOUNCE_EVERY_MS} AND meshwork.may_notify() THEN
        PERFORM setval('meshwork.announced_ms', now_ms), pg_notify('meshwork', format(
            '%s %s %s %s', n.id, NEW.priority, greatest(NEW.due_ms - c.steady_ms, 0), hashint8(now_ms) & 65535
        )) FROM meshwork.nodes n, meshwork.clock() c WHERE n.seq = NEW.affinity;
    END IF;
    RETURN NULL;
END $$;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'meshwork.job_states'::regclass AND tgname = 'announce') THEN
        CREATE CONSTRAINT TRIGGER announce AFTER INSERT ON meshwork.job_states DEFERRABLE INITIALLY DEFERRED
            FOR EACH ROW WHEN (NEW.stamp IS NULL) EXECUTE FUNCTION meshwork.announce();
    END IF;
END $$;

-- Has an application's signal delivered. The signal that it repeats is deleted only now, because that locks a row.
-- With a fixed snapshot that could fail, so it is left to `check_signal`.
CREATE OR REPLACE FUNCTION meshwork.announce_signal() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    now_ms bigint := meshwork.server_ms();
BEGIN
    INSERT INTO meshwork.unsettled (job, source, unchecked) VALUES (NEW.job, NEW.source, CASE WHEN meshwork.has_fixed_snapshot() THEN NEW.seq END);
    IF NEW.address IS NOT NULL AND NOT meshwork.has_fixed_snapshot() THEN
        PERFORM meshwork.supersede_signal(NEW.address, NEW.job);
    END IF;
    IF abs(now_ms - (SELECT last_value FROM meshwork.announced_ms)) >= {ANNOUNCE_EVERY_MS} AND meshwork.may_notify() THEN
        PERFORM setval('meshwork.announced_ms', now_ms), pg_notify('meshwork', format('{JOBS_DUE} %s', hashint8(now_ms) & 65535));
    END IF;
    RETURN NULL;
END $$;

DROP TRIGGER IF EXISTS announce ON meshwork.mail;
CREATE CONSTRAINT TRIGGER announce AFTER INSERT ON meshwork.mail DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.is_from_sql AND NOT meshwork.is_loading('mail')) EXECUTE FUNCTION meshwork.announce_signal();
