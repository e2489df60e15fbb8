-- The parts of `SignalAndClaim` around its exchange. `protocol/src/store/flows/wake.rs` has the rules.

-- Posts a signal without notifying a node of the flow that it wakes, because the caller may claim that flow. `receiver` is
-- set if the claim has to follow. A repeated call always claims, to recall what its first try has claimed.
CREATE OR REPLACE FUNCTION meshwork.signal_before_claim(
    epoch bigint, node text, lock_ms integer, is_repeat boolean,
    job uuid, handler text, tenant text, unique_key text, name text, id text, payload text, successor text,
    OUT posted text, OUT receiver uuid
) LANGUAGE plpgsql {INDEX_PLANS} {LOOKUP_JOINS} AS $$
#variable_conflict use_variable
DECLARE
    settings text := set_config('lock_timeout', lock_ms::text, true) || set_config('meshwork.claims_woken', 'on', true);
    -- As in an exchange, the lease is locked before any job's row.
    is_locked boolean := node IS NOT NULL AND meshwork.lock_lease(node, is_repeat);
    it record;
    sent record;
    is_local boolean;
BEGIN
    SELECT job AS job, handler AS handler, tenant AS tenant, unique_key AS "unique", name AS signal, id AS id, payload AS payload,
        successor AS successor INTO it;
    sent := meshwork.post_with_successor(meshwork.identify(epoch, NULL, NULL), it, true);
    posted := meshwork.posted(sent.outcome, sent.job);
    IF sent.outcome = 'stored' THEN
        is_local := meshwork.deliver(sent.job, {SIGNAL_PREFIX} || name);
        SELECT s.id INTO receiver FROM ONLY meshwork.job_states s WHERE s.id = sent.job AND s.state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED});
    END IF;
    IF is_repeat THEN
        receiver := coalesce(sent.job, '00000000-0000-0000-0000-000000000000');
    END IF;
    settings := set_config('meshwork.claims_woken', '', true);
END $$;

-- Returns the result of `read_flow` if the claim has started the receiver. Otherwise notifies a node if the receiver is due.
CREATE OR REPLACE FUNCTION meshwork.read_after_claim(epoch bigint, receiver uuid, known_run bigint, since bigint) RETURNS text
LANGUAGE plpgsql {INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, NULL, NULL);
    it record;
BEGIN
    SELECT s.state, s.started, s.due_ms INTO it FROM ONLY meshwork.job_states s WHERE s.id = receiver;
    IF it.state = {CLAIMED} AND it.started IS NOT NULL THEN
        RETURN meshwork.read_flow(me, receiver, known_run, since);
    ELSIF it.state IN ({SCHEDULED}, {QUEUED}, {FAILED}) AND it.due_ms <= me.steady_ms THEN
        PERFORM meshwork.nudge(ARRAY[receiver], me.steady_ms);
    END IF;
    RETURN NULL;
END $$;
