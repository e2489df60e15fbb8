-- The call that carries the requests of handlers, in one round trip and one transaction.

-- Applies the steps, signals and turns that a process has collected, and returns the JSON form of each response.
CREATE OR REPLACE FUNCTION meshwork.post(epoch bigint, lock_ms integer, requests text, OUT responses text[]) LANGUAGE plpgsql
{INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    me meshwork.caller := meshwork.identify(epoch, NULL, NULL);
    it record;
    step record;
    sent record;
    signalled uuid[];
    unsettled uuid[];
BEGIN
    PERFORM set_config('lock_timeout', lock_ms::text, true);
    FOR it IN SELECT * FROM json_to_recordset(requests::json) u(
        job uuid, token bigint, name text, result text, sleep_ms bigint, awaits text, room bigint, renews_attempts boolean,
        tie text, jobs json, arguments text[], related jsonb, signal text, id text, payload text, handler text, tenant text, "unique" text,
        key text, known bigint, max integer, version bigint, record text, finished uuid[], results text[]
    ) LOOP
        IF it.max IS NOT NULL THEN
            responses := responses || meshwork.read_turn(me, it)::text;
        ELSIF it.signal IS NULL THEN
            step := CASE WHEN it.finished IS NULL THEN meshwork.save_step(me, it) ELSE meshwork.commit_turn(me, it) END;
            responses := responses || step.saved::text;
            unsettled := unsettled || step.followed;
        ELSE
            sent := meshwork.post_signal(it.job, it.handler, it.tenant, it."unique", it.signal, it.id, it.payload, false);
            responses := responses || CASE sent.outcome WHEN 'unknown' THEN '"unknown"' ELSE json_build_object(sent.outcome, sent.job)::text END;
            signalled := signalled || sent.job;
        END IF;
    END LOOP;
    -- Every write locks a row, so a repeated one also waits for the durability of its first commit.
    IF signalled IS NOT NULL THEN
        unsettled := unsettled || meshwork.settle_mail(signalled, {SETTLE_MAX});
    END IF;
    IF unsettled <> '{}' THEN
        PERFORM meshwork.settle(unsettled, {SETTLE_MAX});
    END IF;
END $$;
