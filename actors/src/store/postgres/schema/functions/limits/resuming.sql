-- Lets flows that resume from a suspension pass rate limits. `gates::resuming` in `meshwork-protocol` is the
-- specification.

-- Lists the resuming flows of a lane that are due. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.resuming_flows(lane integer) RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT * FROM ONLY meshwork.job_states s WHERE s.handler::bigint = lane AND {IS_DUE_TO_RESUME}
$$;

-- Finds the highest priority less than `below` that has resuming flows.
CREATE OR REPLACE FUNCTION meshwork.resuming_level(lanes integer[], below integer) RETURNS integer LANGUAGE plpgsql {INDEX_ORDER} AS $$
BEGIN
    RETURN (
        SELECT max((SELECT s.priority FROM meshwork.resuming_flows(lane) s WHERE s.priority < below ORDER BY s.priority DESC LIMIT 1))
        FROM unnest(lanes) lane
    );
END $$;

-- Finds the next tenant after `after` that has resuming flows of a priority.
CREATE OR REPLACE FUNCTION meshwork.resuming_tenant(lanes integer[], level integer, after text) RETURNS text
LANGUAGE plpgsql {INDEX_ORDER} AS $$
BEGIN
    RETURN (
        SELECT min((SELECT s.tenant FROM meshwork.resuming_flows(lane) s WHERE s.priority = level AND s.tenant > after ORDER BY s.tenant LIMIT 1))
        FROM unnest(lanes) lane
    );
END $$;

-- Returns the free permits of a gate, or null if it has no concurrency limit.
CREATE OR REPLACE FUNCTION meshwork.free_permits(g meshwork.gate, held jsonb) RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT m.room FROM meshwork.measure(ROW(g.label, g.scope, g.name, g.concurrency, NULL, NULL)::meshwork.gate, held, 'empty', 0) m
    WHERE g.concurrency IS NOT NULL
$$;

-- Locks the gates of a held flow that limit concurrency, and takes a permit of each if all have one. `used` has the labels of
-- the flows that are chosen but not claimed yet. It waits for no lock, because the claim may hold others.
CREATE OR REPLACE FUNCTION meshwork.take_permits(
    me meshwork.caller, gates meshwork.gate[], used text[], INOUT gating meshwork.gating, OUT has_permits boolean
) LANGUAGE plpgsql AS $$
DECLARE
    g meshwork.gate;
    permits jsonb := '{}';
BEGIN
    has_permits := false;
    FOREACH g IN ARRAY gates LOOP
        CONTINUE WHEN g.concurrency IS NULL;
        IF NOT pg_try_advisory_xact_lock(meshwork.lock_class('meshwork.limits'), meshwork.lock_of(g)) THEN
            gating.retry_ms := least(gating.retry_ms, me.steady_ms + 5);
            RETURN;
        END IF;
        gating.highest_lock := greatest(gating.highest_lock, meshwork.lock_of(g));
        permits := permits || jsonb_build_object(g.label, (
            SELECT meshwork.free_permits(g, CASE WHEN g.scope > 0 THEN meshwork.count_held(me.limit_scopes, 'empty') END)
        ) - cardinality(array_positions(used, g.label)) - 1);
        IF (permits -> g.label)::integer < 0 THEN
            RETURN;
        END IF;
    END LOOP;
    has_permits := true;
    -- A gate without a permit left is scarce.
    SELECT gating.rooms || coalesce(jsonb_object_agg(p.key, least(gating.rooms -> p.key, p.value)), '{}'),
        gating.locked || coalesce(jsonb_object_agg(p.key, true) FILTER (WHERE p.value = '0'), '{}')
    INTO gating.rooms, gating.locked FROM jsonb_each(permits) p WHERE p.value = '0' OR gating.rooms ? p.key;
END $$;

-- Chooses and locks up to `quota` held flows of one priority and tenant.
CREATE OR REPLACE FUNCTION meshwork.choose_held(
    me meshwork.caller, request jsonb, search meshwork.search, level integer, of_tenant text, quota integer,
    INOUT gating meshwork.gating, OUT chosen meshwork.candidate[]
) LANGUAGE plpgsql {INDEX_ORDER} AS $$
DECLARE
    flow record;
    gates meshwork.gate[];
    is_held boolean;
    place tid;
    taken record;
    used text[] := '{}';
    -- The names of the last flow that was not held. The following flows mostly have the same.
    refused text[] COLLATE "C";
BEGIN
    chosen := '{}';
    IF me.limit_scopes & {KEYLESS_LIMITS} > 0 AND gating.held IS NULL THEN
        gating.held := meshwork.count_held(me.limit_scopes, gating.pending);
    END IF;
    FOR flow IN
        SELECT s.id, s.due_ms, s.seq, s.due_by, s.limit_key, s.limit_costs, s.queue, s.handler
        FROM unnest(search.lanes, search.handlers) l(lane, name) CROSS JOIN LATERAL (
            SELECT * FROM meshwork.resuming_flows(l.lane) s WHERE s.priority = level AND s.tenant = of_tenant
            ORDER BY s.due_ms, s.seq LIMIT quota + {RESUMING_SKIPPED_MAX}
        ) s
        WHERE meshwork.may_take(s, me) AND NOT (s.suspect AND request ? 'skips_suspects')
            AND (request -> 'skipped' ?| ARRAY[of_tenant, l.name || ' ' || of_tenant]) IS NOT TRUE
        ORDER BY s.due_ms, s.seq
    LOOP
        CONTINUE WHEN refused = ARRAY[flow.limit_key, flow.limit_costs::text, flow.queue, flow.handler::text];
        -- The room of a gate that this claim has locked accounts for the jobs that it has taken since.
        SELECT array_agg(g), bool_and(m.is_full IS NOT TRUE) AND bool_or(g.interval_us IS NOT NULL AND (
            gating.rooms -> g.label = '0' OR least(m.tokens, (gating.tokens ->> g.label)::bigint) < least(v.cost, g.burst)
        ))
        INTO gates, is_held
        FROM meshwork.names_of(me.limit_scopes, flow.limit_key, flow.limit_costs, of_tenant, flow.queue, flow.handler) v,
            meshwork.gate_of(v.scope, v.name) g,
            meshwork.measure(g, gating.held, gating.pending, me.steady_ms) m;
        IF is_held IS NOT TRUE THEN
            refused := ARRAY[flow.limit_key, flow.limit_costs::text, flow.queue, flow.handler::text];
            CONTINUE;
        END IF;
        SELECT s.ctid INTO place FROM ONLY meshwork.job_states s WHERE s.id = flow.id AND ({IS_DUE_TO_RESUME}) IS TRUE FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        taken := meshwork.take_permits(me, gates, used, gating);
        gating := taken.gating;
        CONTINUE WHEN NOT taken.has_permits;
        used := used || ARRAY(SELECT g.label FROM unnest(gates) g);
        chosen := chosen || ROW(flow.id, place, flow.due_ms, flow.seq, false, of_tenant, false)::meshwork.candidate;
        IF flow.due_by = {PARKED} THEN
            gating.savings := ARRAY(SELECT v FROM unnest(gating.savings) v WHERE v.place[3] <> flow.seq);
            gating.has_costs := gating.has_costs OR flow.limit_costs IS NOT NULL;
            gating.drawn := gating.drawn || ROW(flow.limit_key, flow.handler)::meshwork.backlog;
        END IF;
        EXIT WHEN cardinality(chosen) = quota;
    END LOOP;
    gating.resumed := gating.resumed || used;
END $$;

-- Claims held flows of one priority until the claim has `most` jobs. It visits the tenants in turn. Each gets one flow in the
-- first round, and twice as many in each further one. The next call begins after the tenant that got the last flow, or after the
-- last one visited if this call has given up.
CREATE OR REPLACE FUNCTION meshwork.claim_held(
    me meshwork.caller, request jsonb, first_stamp bigint, level integer, most integer, INOUT claim meshwork.claim
) LANGUAGE plpgsql AS $$
DECLARE
    served text := claim.resumed;
    last text := served;
    visits_left integer := {RESUMING_VISITS_MAX};
    goes_on boolean := last IS NOT NULL;
    quota integer := 1;
    count integer := cardinality(claim.jobs);
    choice record;
BEGIN
    WHILE count < most AND visits_left > 0 AND claim.bytes < {CLAIM_BYTES_MAX} LOOP
        last := meshwork.resuming_tenant((claim.search).lanes, level, coalesce(last, ''));
        IF last IS NULL THEN
            EXIT WHEN NOT goes_on;
            goes_on := false;
            quota := least(2 * quota, most);
            CONTINUE;
        END IF;
        choice := meshwork.choose_held(me, request, claim.search, level, last, least(quota, most - count), claim.gating);
        claim.gating := choice.gating;
        IF choice.chosen = '{}' THEN
            visits_left := visits_left - 1;
            CONTINUE;
        END IF;
        claim := meshwork.claim_chosen(me, request, first_stamp, choice.chosen, claim);
        claim.held := claim.held || ARRAY(SELECT c.id FROM unnest(choice.chosen) c);
        count := cardinality(claim.jobs);
        served := last;
        goes_on := true;
    END LOOP;
    claim.resumed := CASE WHEN visits_left = 0 THEN last ELSE served END;
END $$;

-- Claims jobs and held flows, down to the lowest priority that has resuming flows.
CREATE OR REPLACE FUNCTION meshwork.claim_with_flows(me meshwork.caller, request jsonb, first_stamp bigint, most integer, INOUT claim meshwork.claim)
LANGUAGE plpgsql AS $$
DECLARE
    level integer := 32768;
    part integer;
BEGIN
    FOR nth IN 1..{RESUMING_LEVELS_MAX} LOOP
        EXIT WHEN cardinality(claim.jobs) >= most;
        level := meshwork.resuming_level((claim.search).lanes, level);
        EXIT WHEN level IS NULL;
        claim := meshwork.claim_down_to(me, request, first_stamp, NULL, level + 1, most, claim);
        FOREACH part IN ARRAY ARRAY[(cardinality(claim.jobs) + most) / 2, most] LOOP
            claim := meshwork.claim_down_to(me, request, first_stamp, NULL, level, part, claim);
            claim := meshwork.claim_held(me, request, first_stamp, level, most, claim);
        END LOOP;
    END LOOP;
END $$;
