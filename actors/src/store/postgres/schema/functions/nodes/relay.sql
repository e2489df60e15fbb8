-- Executes `SwapParcels`. The table holds only the traffic in flight, so it is read in full.
-- A locked row is being taken by its other node. The sender notifies the receivers afterwards, because a
-- notification from here would hold a server-wide lock until this commit is flushed.
CREATE OR REPLACE FUNCTION meshwork.swap_parcels(
    me text, first_nth bigint, targets text[], outgoing bytea[], OUT senders text[], OUT receivers text[], OUT payloads bytea[]
) LANGUAGE plpgsql SET jit = off AS $$
DECLARE
    now_ms bigint := (meshwork.clock()).steady_ms;
BEGIN
    IF EXISTS (SELECT FROM meshwork.parcels) THEN
        DELETE FROM meshwork.parcels WHERE ctid = ANY (ARRAY(
            SELECT p.ctid FROM meshwork.parcels p WHERE abs(now_ms - p.at_ms) >= {PARCEL_KEPT_MS} FOR UPDATE SKIP LOCKED
        ));
        WITH mine AS MATERIALIZED (
            SELECT p.ctid AS place, p.sender, p.nth, length(p.payload) + {STORED_PARCEL_OVERHEAD} AS size FROM meshwork.parcels p
            WHERE p.receiver = me OR p.sender = me AND abs(now_ms - p.at_ms) >= {PARCEL_RETURN_MS} FOR UPDATE SKIP LOCKED
        ),
        sized AS (SELECT place, sum(size) OVER (ORDER BY sender, nth) - size AS ahead FROM mine),
        taken AS (DELETE FROM meshwork.parcels WHERE ctid = ANY (ARRAY(SELECT place FROM sized WHERE ahead < {SWAP_BYTES})) RETURNING *)
        SELECT array_agg(sender ORDER BY sender, nth), array_agg(receiver ORDER BY sender, nth), array_agg(payload ORDER BY sender, nth)
        INTO senders, receivers, payloads FROM taken;
    END IF;
    IF cardinality(targets) > 0 THEN
        INSERT INTO meshwork.parcels (sender, nth, receiver, at_ms, payload)
        SELECT me, first_nth + u.nth - 1, u.target, now_ms, u.payload FROM unnest(targets, outgoing) WITH ORDINALITY u(target, payload, nth);
    END IF;
END $$;
