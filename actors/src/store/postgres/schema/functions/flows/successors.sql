-- Passes unread signals to the successor of a flow. `protocol/src/store/flows/successors.rs` has the rules.
--
-- A signal gets its `successor` only under the lock of its unfinished job, so the transaction in which that job succeeds
-- sees it. The same transaction inserts the successor, so no later signal finds the unique key free.

-- Posts the signal of a request to `post`. The outcome is 'busy' if the signal has a successor, another transaction has
-- locked its receiver, and the caller may not wait.
CREATE OR REPLACE FUNCTION meshwork.post_with_successor(me meshwork.caller, it record, may_wait boolean, OUT job uuid, OUT outcome text)
LANGUAGE plpgsql AS $$
DECLARE
    holder uuid;
BEGIN
    WHILE it.successor IS NOT NULL LOOP
        SELECT s.id INTO holder FROM ONLY meshwork.job_states s
        WHERE s.unique_of = it.handler AND s.tenant = it.tenant AND s.unique_key = it."unique" AND s.state IN ({UNFINISHED})
            AND meshwork.is_expired(s, me.unix_ms, me.steady_ms) IS NOT TRUE;
        IF NOT FOUND THEN
            -- `post_signal` could find a newer holder, which is not locked.
            SELECT m.job INTO job FROM meshwork.mail m
            WHERE m.address = {SIGNAL_ADDRESS(it.handler, it.tenant, it."unique", it.signal, it.id)} AND m.is_read LIMIT 1;
            outcome := CASE WHEN FOUND THEN 'stored' ELSE 'unknown' END;
            RETURN;
        ELSIF may_wait THEN
            PERFORM FROM ONLY meshwork.job_states s WHERE s.id = holder AND s.state + 0 IN ({UNFINISHED}) FOR NO KEY UPDATE;
            EXIT WHEN FOUND;
        ELSE
            PERFORM FROM ONLY meshwork.job_states s WHERE s.id = holder AND s.state + 0 IN ({UNFINISHED}) FOR NO KEY UPDATE SKIP LOCKED;
            EXIT WHEN FOUND;
            outcome := 'busy';
            RETURN;
        END IF;
    END LOOP;
    SELECT * INTO job, outcome FROM meshwork.post_signal(it.job, it.handler, it.tenant, it."unique", it.signal, it.id, it.payload, false);
    IF outcome = 'stored' AND job = holder THEN
        UPDATE meshwork.mail m SET successor = it.successor
        WHERE meshwork.is_signal(m, holder, {SIGNAL_PREFIX} || it.signal, it.id) AND NOT EXISTS (
            SELECT FROM meshwork.mail r WHERE meshwork.is_signal(r, m.job, m.source, m.id) AND (r.is_read OR r.successor IS NOT NULL) OFFSET 0
        );
    END IF;
END $$;

-- Whether an entry is an unread signal of `flow` that has a successor. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.is_passable(m meshwork.mail, flow uuid) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT meshwork.is_pending(m) AND {IS_SIGNAL_OF(m, flow::text)} AND m.successor IS NOT NULL
$$;

-- Returns a version 7 UUID of the time and a hash of `job` and `purpose`.
CREATE OR REPLACE FUNCTION meshwork.derived_id(job uuid, purpose text, now_ms bigint) RETURNS uuid LANGUAGE sql STABLE AS $$
    SELECT encode(substr(int8send(now_ms), 3) || set_byte(set_byte(hash, 0, get_byte(hash, 0) & 15 | 112), 2, get_byte(hash, 2) & 63 | 128), 'hex')::uuid
    FROM substr(sha256(uuid_send(job) || convert_to(chr(10) || purpose, 'UTF8')), 1, 10) hash
$$;

-- Starts the successor of a locked flow that has succeeded, if it has signals to pass on. Returns the jobs to settle.
-- If the flow was left unsettled, another job may have taken the unique key. That job gets the signals once it can be locked.
CREATE OR REPLACE FUNCTION meshwork.start_successor(it meshwork.job_states, OUT followed uuid[], OUT is_partial boolean)
LANGUAGE plpgsql {INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    request jsonb := (SELECT m.successor FROM meshwork.mail m WHERE meshwork.is_passable(m, it.id) ORDER BY m.seq LIMIT 1);
    me meshwork.caller;
    new_id uuid;
    heir uuid;
    sources text[];
BEGIN
    IF request IS NULL OR NOT EXISTS (SELECT FROM meshwork.mail m WHERE m.job = it.id AND m.is_read) THEN
        RETURN;
    END IF;
    me := meshwork.store_caller();
    new_id := meshwork.derived_id(it.id, 'successor', me.unix_ms);
    followed := meshwork.add_jobs(
        me, json_build_array(request -> 'jobs' -> 0 || jsonb_build_object('id', new_id, 'enqueued_ms', me.unix_ms)),
        ARRAY[request -> 'arguments' ->> 0], jsonb_set(request -> 'related', ARRAY['0', 'id'], to_jsonb(new_id))
    );
    SELECT s.id INTO heir FROM ONLY meshwork.job_states s
    WHERE s.unique_of = it.unique_of AND s.tenant = it.tenant AND s.unique_key = it.unique_key AND s.state IN ({UNFINISHED})
    FOR NO KEY UPDATE SKIP LOCKED;
    is_partial := NOT FOUND;
    IF FOUND THEN
        WITH moved AS (UPDATE meshwork.mail m SET job = heir WHERE meshwork.is_passable(m, it.id) RETURNING m.source)
        SELECT array_agg(DISTINCT source) INTO sources FROM moved;
        PERFORM meshwork.deliver(heir, source) FROM unnest(sources) source;
    END IF;
END $$;
