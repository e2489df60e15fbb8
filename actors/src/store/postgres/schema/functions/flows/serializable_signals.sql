-- Signals from a serializable transaction. Two such transactions abort each other if each reads an index page that the
-- other writes. The sender therefore only adds its signal, and the next claim or lease renewal checks it for repeats.
-- Until then the signal has no `ready_ms`, and `answer_to` checks it for a wait that is polled first.

-- Returns the unfinished job with this id or unique key, if its mailbox is known to have room. An insert that conflicts
-- finds the row without a predicate lock, and is rolled back. If the row is busy or has changed, it has to be read.
CREATE OR REPLACE FUNCTION meshwork.probe_receiver(job uuid, of_handler text, of_tenant text, key text) RETURNS uuid
LANGUAGE plpgsql SET lock_timeout = {LOCK_WAIT_MS} AS $$
DECLARE
    receiver uuid;
    c record := meshwork.clock();
BEGIN
    -- The new rows are marked as crowded, so that they are not taken for a receiver.
    IF job IS NOT NULL THEN
        INSERT INTO meshwork.job_states AS s (id, stamp, due_ms, token, affinity, handler, priority, state, due_by, tenant, is_crowded)
        VALUES (job, 0, 0, 0, {ANY_NODE}, 0, 0, {SCHEDULED}, {HIDDEN}, '', true)
        ON CONFLICT (id) DO UPDATE SET stamp = s.stamp
        RETURNING CASE WHEN s.is_crowded IS NULL AND s.state IN ({UNFINISHED}) THEN s.id END INTO receiver;
    ELSIF octet_length(of_handler || of_tenant || key) <= 2 * {NAME_BYTES_MAX} + {KEY_BYTES_MAX} THEN
        INSERT INTO meshwork.job_states AS s (id, stamp, due_ms, token, affinity, handler, priority, state, due_by, tenant, is_crowded, unique_of, unique_key)
        VALUES (gen_random_uuid(), 0, 0, 0, {ANY_NODE}, 0, 0, {SCHEDULED}, {HIDDEN}, of_tenant, true, of_handler, key)
        ON CONFLICT (unique_of, tenant, unique_key) WHERE unique_key IS NOT NULL AND state IN ({UNFINISHED}) DO UPDATE SET stamp = s.stamp
        RETURNING CASE WHEN s.is_crowded IS NULL AND meshwork.is_expired(s, c.unix_ms, c.steady_ms) IS NOT TRUE THEN s.id END INTO receiver;
    END IF;
    RAISE SQLSTATE 'MW004';
EXCEPTION
    WHEN SQLSTATE 'MW004' THEN RETURN receiver;
    WHEN serialization_failure OR lock_not_available THEN RETURN (
        SELECT s.id FROM meshwork.job_states s WHERE s.id = coalesce(job, (
            SELECT h.id FROM ONLY meshwork.job_states h
            WHERE h.unique_of = of_handler AND h.tenant = of_tenant AND h.unique_key = key AND h.state IN ({UNFINISHED})
                AND meshwork.is_expired(h, c.unix_ms, c.steady_ms) IS NOT TRUE
        )) AND s.is_crowded IS NULL AND s.state + 0 IN ({UNFINISHED})
    );
END $$;

-- Adds a signal without reading a mailbox, and returns its job. Returns null if `post_signal` has to decide.
CREATE OR REPLACE FUNCTION meshwork.post_unchecked(job uuid, handler text, tenant text, unique_key text, name text, id text, payload text)
RETURNS uuid LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    sent CONSTANT integer := coalesce(nullif(current_setting('meshwork.unchecked_signals', true), ''), '0');
BEGIN
    job := CASE WHEN sent < {UNREAD_SIGNALS_MAX} / 2 THEN meshwork.probe_receiver(job, handler, tenant, unique_key) END;
    IF job IS NOT NULL THEN
        PERFORM set_config('meshwork.unchecked_signals', (sent + 1)::text, true);
        INSERT INTO meshwork.mail (job, source, id, payload, address, is_from_sql, at_ms) VALUES (
            job, {SIGNAL_PREFIX} || name, id, payload, {SIGNAL_ADDRESS(handler, tenant, unique_key, name, id)}, true, meshwork.unix_ms()
        );
    END IF;
    RETURN job;
END $$;

-- Completes a signal from a transaction with a fixed snapshot, just before a node delivers it.
CREATE OR REPLACE FUNCTION meshwork.check_signal() RETURNS trigger LANGUAGE plpgsql {INDEX_PLANS} AS $$
DECLARE
    it record;
    crowded boolean;
BEGIN
    UPDATE meshwork.mail m SET ready_ms = coalesce(m.ready_ms, meshwork.steady_ms(m.at_ms))
    WHERE m.job = OLD.job AND m.source = OLD.source AND m.seq = OLD.unchecked RETURNING m.id, m.address INTO it;
    DELETE FROM meshwork.mail m WHERE m.job = OLD.job AND m.source = OLD.source AND m.seq = OLD.unchecked AND NOT m.is_read AND EXISTS (
        SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, OLD.job, OLD.source, it.id) AND (r.is_read OR r.seq < m.seq) OFFSET 0
    );
    IF it.address IS NOT NULL THEN
        PERFORM meshwork.supersede_signal(it.address, OLD.job);
    END IF;
    SELECT nullif(count(*) >= {UNREAD_SIGNALS_MAX} / 2, false) INTO crowded FROM meshwork.mail m
    WHERE meshwork.is_pending(m) AND {IS_SIGNAL_OF(m, OLD.job::text)};
    UPDATE ONLY meshwork.job_states s SET is_crowded = crowded WHERE s.id = (
        SELECT l.id FROM ONLY meshwork.job_states l WHERE l.id = OLD.job AND l.is_crowded IS DISTINCT FROM crowded FOR NO KEY UPDATE SKIP LOCKED
    );
    RETURN NULL;
END $$;

DROP TRIGGER IF EXISTS check_signal ON meshwork.unsettled;
CREATE TRIGGER check_signal AFTER DELETE ON meshwork.unsettled
    FOR EACH ROW WHEN (OLD.unchecked IS NOT NULL) EXECUTE FUNCTION meshwork.check_signal();
