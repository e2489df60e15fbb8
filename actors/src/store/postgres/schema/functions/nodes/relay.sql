-- Executes `SwapParcels`. An old snapshot keeps the delivered rows in the table and in its indexes. So that no call reads
-- them again, each one continues from three values that the previous call has returned, or starts over if they are null:
--
--   swept_ms   The time at which the caller has last looked for overdue parcels.
--   unseen     The first transaction id beyond the caller's last snapshot.
--   pending    The lower ids whose transactions were still open, or whose parcels did not fit into the batch.
--
-- A locked row is being taken by its other node. The sender notifies the receivers afterwards, because a
-- notification from here would hold a server-wide lock until this commit is flushed.
CREATE OR REPLACE FUNCTION meshwork.swap_parcels_since(
    me text, first_nth bigint, targets text[], outgoing bytea[], INOUT swept_ms bigint, INOUT unseen bigint, INOUT pending bigint[],
    OUT senders text[], OUT receivers text[], OUT payloads bytea[]
) LANGUAGE plpgsql {INDEX_PLANS} AS $$
DECLARE
    now_ms bigint := (meshwork.clock()).steady_ms;
    seen pg_snapshot := pg_current_snapshot();
    next_unseen bigint := pg_snapshot_xmax(seen)::text::bigint;
    places tid[];
    has_more_returns boolean;
BEGIN
    -- A failover behind a pooler can set the transaction ids back.
    IF unseen IS NULL OR unseen > next_unseen THEN
        swept_ms := 0;
        unseen := 0;
    END IF;
    places := meshwork.overdue_parcels(NULL, {PARCEL_KEPT_MS}, swept_ms, now_ms);
    IF places <> '{}' THEN
        DELETE FROM meshwork.parcels WHERE ctid = ANY (ARRAY(
            SELECT p.ctid FROM meshwork.parcels p WHERE p.ctid = ANY (places) AND abs(now_ms - p.at_ms) >= {PARCEL_KEPT_MS}
            FOR UPDATE SKIP LOCKED
        ));
    END IF;
    places := meshwork.overdue_parcels(me, {PARCEL_RETURN_MS}, swept_ms, now_ms) || ARRAY(
        SELECT p.ctid FROM meshwork.parcels p WHERE p.receiver = me AND p.written_by >= unseen
        UNION ALL SELECT p.ctid FROM unnest(pending) u(id), LATERAL (
            SELECT p.ctid FROM meshwork.parcels p WHERE p.receiver = me AND p.written_by = u.id OFFSET 0
        ) p
    );
    pending := '{}';
    IF places <> '{}' THEN
        WITH mine AS MATERIALIZED (
            SELECT p.ctid AS place, p.sender, p.nth, p.written_by, length(p.payload) + {STORED_PARCEL_OVERHEAD} AS size FROM meshwork.parcels p
            WHERE p.ctid = ANY (places) AND me IN (p.receiver, p.sender) FOR UPDATE SKIP LOCKED
        ),
        sized AS (SELECT *, sum(size) OVER (ORDER BY sender, nth) - size < {SWAP_BYTES} AS fits FROM mine),
        taken AS (DELETE FROM meshwork.parcels WHERE ctid = ANY (ARRAY(SELECT place FROM sized WHERE fits)) RETURNING *)
        SELECT array_agg(sender ORDER BY sender, nth), array_agg(receiver ORDER BY sender, nth), array_agg(payload ORDER BY sender, nth),
            ARRAY(SELECT DISTINCT s.written_by FROM sized s WHERE NOT s.fits), EXISTS (SELECT FROM sized s WHERE NOT s.fits AND s.sender = me)
        INTO senders, receivers, payloads, pending, has_more_returns FROM taken;
    END IF;
    swept_ms := CASE WHEN has_more_returns THEN swept_ms ELSE now_ms END;
    unseen := next_unseen;
    pending := pending || ARRAY(SELECT pg_snapshot_xip(seen)::text::bigint);
    IF cardinality(targets) > 0 THEN
        INSERT INTO meshwork.parcels (sender, nth, receiver, at_ms, payload, written_by)
        SELECT me, first_nth + u.nth - 1, u.target, now_ms, u.payload, pg_current_xact_id()::text::bigint
        FROM unnest(targets, outgoing) WITH ORDINALITY u(target, payload, nth);
    END IF;
END $$;

-- Finds the parcels of one sender, or of all, that have reached an age since `swept_ms`. After the clock was set back, it
-- also finds those that are as far in the future. The form of the condition on the sender rules out the primary key.
CREATE OR REPLACE FUNCTION meshwork.overdue_parcels(of_sender text, age_ms bigint, swept_ms bigint, now_ms bigint) RETURNS tid[]
LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(
        SELECT p.ctid FROM (
            SELECT ctid, sender FROM meshwork.parcels WHERE at_ms > swept_ms - age_ms AND at_ms <= now_ms - age_ms
            UNION ALL SELECT ctid, sender FROM meshwork.parcels WHERE at_ms >= now_ms + age_ms
        ) p WHERE (p.sender = of_sender) IS NOT FALSE
    );
END $$;
