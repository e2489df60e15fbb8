-- The lanes of handlers, and the queues that a node may claim from.

-- A row of `handlers` is a lane: a range of the indexes of waiting jobs. A claim looks into each lane of its node's
-- handlers, and skips the lane of a paused queue at no cost. The default queue and the first eight named queues of a
-- handler have a lane each. All further queues share the lane of the queue '', so that they do not slow claims down.
-- The lane of the queue ' ' has the jobs that wait for their handler's defaults.
CREATE OR REPLACE FUNCTION meshwork.lane(of_handler text, of_queue text) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    lane integer;
BEGIN
    FOR tries IN 1..2 LOOP
        SELECT h.seq INTO lane FROM meshwork.handlers h
            WHERE h.name = of_handler AND h.queue IN (of_queue, CASE WHEN of_queue NOT IN ('default', ' ') THEN '' END)
            ORDER BY h.queue DESC LIMIT 1;
        EXIT WHEN FOUND;
        INSERT INTO meshwork.handlers (name, queue)
            SELECT of_handler, CASE WHEN of_queue IN ('default', ' ') OR count(*) < 8 THEN of_queue ELSE '' END
            FROM meshwork.handlers h WHERE h.name = of_handler AND h.queue NOT IN ('default', ' ')
            ON CONFLICT DO NOTHING;
    END LOOP;
    RETURN lane;
END $$;

-- Whether a job of `queue` may be claimed. Null stands for the default queue. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.may_claim(queue text, paused text[], served text[]) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT coalesce(queue, 'default') <> ALL (paused) AND (served IS NULL OR coalesce(queue, 'default') = ANY (served))
$$;
