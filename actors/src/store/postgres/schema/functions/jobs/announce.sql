-- A transaction that notifies holds a server-wide lock until its commit is flushed, which serializes commits. So jobs
-- are announced one by one only while they are few. Otherwise an announcement opens a *window* of 100 ms, in which a node
-- polls and nothing is announced. The trigger runs at commit, so that a long transaction cannot fall outside that window.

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

-- Returns the end of a notification if one is to be sent now: a ticket, and `window` if it opens one.
--
-- Each announcement uses up a quarter of a window's time, and one that is half a window ahead of the clock opens a window.
-- `announced_ms` holds twice the time up to which they are used up, plus one for a window. Unlike a row, a sequence can be
-- set without locking anything until the commit.
CREATE OR REPLACE FUNCTION meshwork.next_announcement() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    quarter CONSTANT bigint := {ANNOUNCE_EVERY_MS} / 4;
    now_ms bigint := meshwork.server_ms();
    last bigint := coalesce(pg_sequence_last_value('meshwork.announced_ms'), 0);
    -- The clock may have been set back.
    ahead_ms bigint := CASE WHEN last / 2 - now_ms <= {ANNOUNCE_EVERY_MS} THEN last / 2 - now_ms ELSE -{ANNOUNCE_EVERY_MS} END;
    opens boolean := ahead_ms >= CASE last % 2 WHEN 1 THEN -quarter ELSE 2 * quarter END;
BEGIN
    IF last % 2 = 1 AND ahead_ms > 0 OR NOT meshwork.may_notify() THEN
        RETURN NULL;
    END IF;
    PERFORM setval('meshwork.announced_ms', CASE WHEN opens THEN 2 * (now_ms + {ANNOUNCE_EVERY_MS}) + 1 ELSE 2 * (now_ms + greatest(ahead_ms, 0) + quarter) END);
    RETURN concat_ws(' ', hashint8(now_ms) & 65535, CASE WHEN opens THEN 'window' END);
END $$;

CREATE OR REPLACE FUNCTION meshwork.announce() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    ending text := meshwork.next_announcement();
BEGIN
    IF ending IS NOT NULL THEN
        PERFORM pg_notify('meshwork', concat_ws(' ', n.id, NEW.priority, greatest(NEW.due_ms - c.steady_ms, 0), ending))
        FROM meshwork.nodes n, meshwork.clock() c WHERE n.seq = NEW.affinity;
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
    ending text;
BEGIN
    INSERT INTO meshwork.unsettled (job, source, unchecked) VALUES (NEW.job, NEW.source, CASE WHEN meshwork.has_fixed_snapshot() THEN NEW.seq END);
    IF NEW.address IS NOT NULL AND NOT meshwork.has_fixed_snapshot() THEN
        PERFORM meshwork.supersede_signal(NEW.address, NEW.job);
    END IF;
    ending := meshwork.next_announcement();
    PERFORM pg_notify('meshwork', '{JOBS_DUE} ' || ending) WHERE ending IS NOT NULL;
    RETURN NULL;
END $$;

DROP TRIGGER IF EXISTS announce ON meshwork.mail;
CREATE CONSTRAINT TRIGGER announce AFTER INSERT ON meshwork.mail DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.is_from_sql AND NOT meshwork.is_loading('mail')) EXECUTE FUNCTION meshwork.announce_signal();
