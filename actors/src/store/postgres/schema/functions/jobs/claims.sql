-- Claims due jobs.
--
-- It takes the same jobs in the same order as
-- `ClaimRotation`, which is the specification. A
-- model test compares the two on random requests. Rows that another node has locked are skipped.

-- Queues the scheduled and failed jobs that are due, about {PROMOTE_MAX} in all. Each lane that has any gets an equal
-- share. Returns how many there were, and the earliest due time among them.
CREATE OR REPLACE FUNCTION meshwork.promote(
    me meshwork.caller, lanes integer[], from_ms bigint, OUT promoted bigint, OUT earliest_ms bigint
) LANGUAGE plpgsql AS $$
BEGIN
    WITH late AS MATERIALIZED (
        SELECT lane, k.*, {PROMOTE_MAX} / count(*) OVER () + 1 AS share
        FROM unnest(lanes) lane
        CROSS JOIN (VALUES ({WALL_CLOCK}, me.unix_ms), ({MONOTONIC_CLOCK}, me.steady_ms)) k(due_by, now_ms)
        CROSS JOIN LATERAL (
            SELECT FROM ONLY meshwork.job_states s WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = lane AND s.due_by = k.due_by
                AND s.due_ms BETWEEN coalesce(from_ms + k.now_ms - me.steady_ms, 0) AND k.now_ms LIMIT 1
        ) any_job
    ),
    due AS MATERIALIZED (
        SELECT l.id, late.now_ms FROM late CROSS JOIN LATERAL (
            SELECT s.id FROM ONLY meshwork.job_states s
            WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = late.lane AND s.due_by = late.due_by
                AND s.due_ms BETWEEN coalesce(from_ms + late.now_ms - me.steady_ms, 0) AND late.now_ms
                AND meshwork.may_take(s, me)
            ORDER BY s.due_ms LIMIT late.share FOR NO KEY UPDATE SKIP LOCKED
        ) l
    ),
    changed AS (
        UPDATE ONLY meshwork.job_states s SET state = {QUEUED}, due_by = {MONOTONIC_CLOCK}, due_ms = greatest(s.due_ms + me.steady_ms - due.now_ms, 0),
            {END_SNOOZE}
        FROM due WHERE s.id = ANY (ARRAY[due.id]) RETURNING s.due_ms
    )
    SELECT count(*), min(due_ms) INTO promoted, earliest_ms FROM changed;
END $$;

CREATE TYPE meshwork.candidate AS (
    id uuid, place tid, due_ms bigint, seq bigint, is_own boolean, tenant text COLLATE "C",
    -- Whether the job has a key and another node's affinity.
    is_reserved boolean
);

-- Locks the oldest jobs of a range. If `own_from` is a position, as [due_ms, seq], the jobs from there up to
-- `own_until_ms` that have a key and the caller's affinity come first. A job that SQL enqueued for another node after
-- `fresh_ms` is left to that node, and so is a reserved job that became due after `reserved_ms`.
CREATE OR REPLACE FUNCTION meshwork.lock_oldest(
    me meshwork.caller, r meshwork.range, level smallint, own_from bigint[], own_until_ms bigint, most integer,
    fresh_ms bigint, reserved_ms bigint, skips_suspects boolean
) RETURNS meshwork.candidate[] LANGUAGE plpgsql {INDEX_ORDER} AS $$
DECLARE
    own meshwork.candidate[] := '{}';
BEGIN
    IF own_from IS NOT NULL THEN
        own := ARRAY(
            SELECT ROW(s.id, s.ctid, s.due_ms, s.seq, true, r.tenant, false)::meshwork.candidate FROM ONLY meshwork.job_states s
            WHERE s.state = {QUEUED} AND s.has_key AND s.handler = r.lane AND s.affinity = me.node AND s.priority = level
                AND s.tenant = r.tenant AND (s.due_ms, s.seq) >= (own_from[1], own_from[2]) AND s.due_ms <= own_until_ms
                AND NOT (s.suspect AND skips_suspects) AND meshwork.may_take(s, me)
            ORDER BY s.due_ms, s.seq LIMIT most FOR NO KEY UPDATE SKIP LOCKED
        );
        IF cardinality(own) = most THEN
            RETURN own;
        END IF;
    END IF;
    RETURN own || ARRAY(
        SELECT ROW(s.id, s.ctid, s.due_ms, s.seq, false, r.tenant, s.has_key AND s.affinity <> me.node)::meshwork.candidate
        FROM ONLY meshwork.job_states s
        WHERE s.state = {QUEUED} AND s.handler + 0 = r.lane AND s.priority = level
            AND s.tenant = r.tenant AND (s.due_ms, s.seq) >= (r.from_ms, r.from_seq)
            AND NOT (s.suspect AND skips_suspects) AND meshwork.may_take(s, me)
            AND (s.affinity = me.node AND s.id IN (SELECT o.id FROM unnest(own) o)) IS NOT TRUE
            AND CASE WHEN s.has_key THEN s.due_ms > reserved_ms AND s.affinity <> me.node
                ELSE s.due_ms > fresh_ms AND s.stamp IS NULL AND s.affinity NOT IN ({ANY_NODE}, me.node) END IS NOT TRUE
        ORDER BY s.due_ms, s.seq LIMIT most - cardinality(own) FOR NO KEY UPDATE SKIP LOCKED
    );
END $$;

-- Returns the position from which a range may have jobs with the caller's affinity.
CREATE OR REPLACE FUNCTION meshwork.own_from(search meshwork.search, r meshwork.range, level smallint)
RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
    floor jsonb := search.floors -> (r.lane || ' ' || level || ' own') -> r.tenant;
BEGIN
    RETURN greatest(ARRAY[r.from_ms, r.from_seq], CASE
        WHEN (floor ->> 2)::bigint = search.period THEN ARRAY[(floor ->> 0)::bigint, (floor ->> 1)::bigint]
    END);
END $$;

-- Returns the floors with that of the caller's own jobs in a range, whose first locked job is `first`.
CREATE OR REPLACE FUNCTION meshwork.note_own_floor(
    me meshwork.caller, search meshwork.search, r meshwork.range, level smallint, first meshwork.candidate
) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    area text := r.lane || ' ' || level;
    floor bigint[] := meshwork.floor_at(me, search, CASE WHEN first.is_own THEN first.due_ms END, first.seq);
BEGIN
    RETURN search.floors || CASE WHEN search.floors -> area ? r.tenant THEN jsonb_build_object(
        area || ' own', coalesce(search.floors -> (area || ' own'), '{}') || jsonb_build_object(r.tenant, floor)
    ) ELSE '{}' END;
END $$;

-- Returns the number of jobs in a tenant's turn.
CREATE OR REPLACE FUNCTION meshwork.weight(request jsonb, tenant text) RETURNS integer LANGUAGE sql IMMUTABLE AS $$
    SELECT coalesce(request -> 'weights' -> tenant, request -> 'weight')::integer
$$;

-- Puts the jobs of several ranges in the order of the tenants' turns, and keeps up to `room` of the first `rounds` rounds.
CREATE OR REPLACE FUNCTION meshwork.in_turns(request jsonb, chosen meshwork.candidate[], rounds integer, room integer)
RETURNS meshwork.candidate[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(
        SELECT ROW(c.id, c.place, c.due_ms, c.seq, c.is_own, c.tenant, c.is_reserved)::meshwork.candidate FROM (
            SELECT *, (row_number() OVER (PARTITION BY tenant ORDER BY is_own DESC, due_ms, seq) - 1)
                / meshwork.weight(request, tenant) AS round
            FROM unnest(chosen)
        ) c WHERE c.round < rounds ORDER BY c.round, c.tenant, c.is_own DESC, c.due_ms, c.seq LIMIT room
    );
END $$;

-- Claims locked jobs, the nth one with the stamp `first_stamp + nth`. The first `starts` of them also start, unless they
-- have terms that a start has to check, or wait for a chunk.
CREATE OR REPLACE FUNCTION meshwork.claim_locked(
    me meshwork.caller, first_stamp bigint, chosen meshwork.candidate[], starts integer, request jsonb
) RETURNS bytea[] LANGUAGE plpgsql AS $$
DECLARE
    jobs bytea[];
BEGIN
    WITH changed AS (
        UPDATE ONLY meshwork.job_states s SET
            {CLAIM(first_stamp + u.ordinality)}, due_by = s.due_by & {CLOCK_BIT},
            started = CASE WHEN u.ordinality <= starts AND meshwork.may_start(s, j, request) THEN first_stamp + u.ordinality END,
            attempts = s.attempts + (u.ordinality <= starts AND meshwork.may_start(s, j, request))::integer
        FROM unnest(chosen) WITH ORDINALITY u JOIN meshwork.jobs j ON j.id = ANY (ARRAY[u.id])
        -- A locked row does not move.
        WHERE s.ctid = u.place
        RETURNING meshwork.whole(s, j, me.steady_ms) AS job
    )
    SELECT ARRAY(SELECT job FROM changed) INTO jobs;
    RETURN jobs;
END $$;

CREATE OR REPLACE FUNCTION meshwork.may_start(s meshwork.job_states, j meshwork.jobs, request jsonb)
RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT NOT s.suspect AND NOT j.at_most_once AND j.max_attempts <> 1 AND j.expires_at_ms IS NULL AND j.expires_after_ms IS NULL
        AND (request -> 'gathered' ? j.handler AND s.serial_key IS NULL) IS NOT TRUE
        AND ({NOT_TIMER(j.origin)} OR s.serial_key IS NOT NULL)
$$;

-- The progress of a claim.
CREATE TYPE meshwork.claim AS (
    search meshwork.search,
    -- Maps a priority to [last tenant served, began_ms], for each round that a claim cut short, and 'resumed' to the
    -- tenant whose held flows were visited last.
    cursors jsonb,
    jobs bytea[],
    -- The entries of `fresh` and `reserved`.
    others text[],
    -- Whether the claim has ended because the node needs no more reserved jobs, or because of `bytes`.
    has_enough boolean,
    -- The size of the jobs' arguments. It is not counted in a claim that is too small to exceed the limit.
    bytes bigint,
    -- Null if there has never been a mesh-wide limit.
    gating meshwork.gating
);

-- Chooses and locks up to `room` jobs of `ranges`, at most `caps` of each: the rest of a round if it `resumes` one, or else
-- as many whole rounds as fill the room if every tenant has enough jobs. `has_more` is whether the ranges may have further
-- jobs, and `others` reports the jobs that are left to other nodes. `is_alone` is whether only one tenant had jobs to lock.
CREATE OR REPLACE FUNCTION meshwork.choose_jobs(
    me meshwork.caller, request jsonb, INOUT search meshwork.search, ranges meshwork.range[], caps integer[], level smallint,
    is_own_first boolean, resumes boolean, room integer,
    OUT chosen meshwork.candidate[], OUT has_more boolean, OUT others text[], OUT tenants integer, OUT last_tenant text,
    OUT is_alone boolean
) LANGUAGE plpgsql AS $$
DECLARE
    fresh_ms bigint := me.steady_ms - (request -> 'patience_ms')::bigint;
    -- Each search steps over the skipped ranges again, so their number is bounded.
    reserved_ms bigint := CASE
        WHEN jsonb_array_length(search.skipped) < coalesce(jsonb_array_length(request -> 'skipped'), 0) + {SKIPPED_TENANTS_MAX}
        THEN me.steady_ms - (request -> 'reserved_ms')::bigint
    END;
    rounds integer := CASE WHEN resumes THEN 1 ELSE room END;
    r meshwork.range;
    -- Maps each tenant to the due time of its oldest job. Null if there is only one range.
    oldest_ms jsonb;
    quota integer;
    locked meshwork.candidate[];
BEGIN
    tenants := 1;
    IF cardinality(ranges) > 1 THEN
        SELECT count(*), max(t.tenant), least(rounds, (room - 1) / sum(meshwork.weight(request, t.tenant)) + 1),
            jsonb_object_agg(t.tenant, t.from_ms)
        INTO tenants, last_tenant, rounds, oldest_ms FROM (SELECT tenant, min(from_ms) AS from_ms FROM unnest(ranges) GROUP BY 1) t;
    END IF;
    FOR nth IN 1..cardinality(ranges) LOOP
        r := ranges[nth];
        quota := least(rounds * meshwork.weight(request, r.tenant), room, caps[nth]);
        locked := meshwork.lock_oldest(
            me, r, level, CASE WHEN NOT is_own_first THEN NULL WHEN search.floors IS NULL THEN ARRAY[r.from_ms, r.from_seq]
                ELSE meshwork.own_from(search, r, level) END,
            meshwork.after(coalesce((oldest_ms -> r.tenant)::bigint, r.from_ms), (request -> 'window_ms')::bigint),
            quota, fresh_ms, reserved_ms, request ? 'skips_suspects'
        );
        chosen := chosen || locked;
        is_alone := is_alone IS NOT FALSE AND (cardinality(locked) = 0 OR (chosen[1]).tenant = r.tenant);
        has_more := has_more IS TRUE OR cardinality(locked) = quota;
        IF is_own_first AND search.floors IS NOT NULL THEN
            search.floors := meshwork.note_own_floor(me, search, r, level, locked[1]);
        END IF;
        IF reserved_ms IS NOT NULL AND (locked[quota]).is_reserved IS NOT FALSE THEN
            others := others || meshwork.reserved(me, r, level, quota + {SKIPPED_JOBS_MAX});
        END IF;
        IF fresh_ms IS NOT NULL AND cardinality(locked) < quota THEN
            others := others || meshwork.fresh(me, r, level, fresh_ms);
        END IF;
        IF cardinality(locked) = 0 THEN
            search.skipped := search.skipped || to_jsonb(' ' || r.lane || ' ' || r.tenant);
        END IF;
    END LOOP;
    IF cardinality(ranges) > 1 THEN
        locked := meshwork.in_turns(request, chosen, rounds, room);
        has_more := has_more OR cardinality(locked) < cardinality(chosen);
        chosen := locked;
    END IF;
END $$;

-- Drops the jobs that follow the one with which the claim's `bytes` reach their limit.
CREATE OR REPLACE FUNCTION meshwork.within_bytes(INOUT chosen meshwork.candidate[], INOUT bytes bigint) LANGUAGE plpgsql AS $$
DECLARE
    sizes integer[] := ARRAY(SELECT (SELECT octet_length(j.arguments) FROM meshwork.jobs j WHERE j.id = c.id) FROM unnest(chosen) c);
BEGIN
    FOR nth IN 1..cardinality(sizes) LOOP
        bytes := bytes + sizes[nth];
        IF bytes >= {CLAIM_BYTES_MAX} THEN
            chosen := chosen[1:nth];
            RETURN;
        END IF;
    END LOOP;
END $$;

-- Claims jobs of one priority until the claim has `most`. Tenants take turns, each with as many jobs as its weight.
CREATE OR REPLACE FUNCTION meshwork.claim_level(
    me meshwork.caller, request jsonb, first_stamp bigint, nths integer[], level smallint, is_own_first boolean,
    most integer, INOUT claim meshwork.claim
) LANGUAGE plpgsql AS $$
DECLARE
    resumed jsonb := claim.cursors -> level::text;
    search meshwork.search := claim.search;
    room integer := most - cardinality(claim.jobs);
    found_now record;
    caps integer[];
    is_partial boolean;
    choice record;
    chosen meshwork.candidate[];
    passed record;
    fitting record;
    urgent_first meshwork.candidate[];
    last_served text;
BEGIN
    WHILE room > 0 LOOP
        -- While no limit is near, it is cheaper to leave the gates to `pass_gates`.
        IF me.limit_scopes = 0 OR NOT (claim.gating).is_tight AND (claim.gating).rejections = 0 THEN
            found_now := meshwork.find_ranges(me, search, nths, level, resumed, room);
        ELSE
            me.paused := me.paused || (claim.gating).closed_queues;
            found_now := meshwork.find_open_ranges(me, search, nths, level, resumed, room, claim.gating);
            claim.gating := found_now.gating;
            caps := found_now.caps;
            is_partial := found_now.is_partial;
        END IF;
        search.floors := found_now.floors;
        IF cardinality(found_now.ranges) = 0 THEN
            EXIT WHEN resumed IS NULL OR (claim.gating).rejections >= {REJECTIONS_MAX};
            resumed := NULL;
            CONTINUE;
        END IF;
        choice := meshwork.choose_jobs(me, request, search, found_now.ranges, caps, level, is_own_first, resumed IS NOT NULL, room);
        search := choice.search;
        claim.others := claim.others || choice.others;
        chosen := choice.chosen;
        IF (chosen[cardinality(chosen)]).is_reserved AND request ? 'need' AND is_own_first AND resumed IS NULL AND choice.is_alone THEN
            -- The other tenants had no claimable job. A search finds only a few tenants, so search again without them.
            CONTINUE WHEN choice.tenants > 1;
            chosen := meshwork.needed(chosen, (request ->> 'need')::integer - cardinality(claim.jobs));
            claim.has_enough := cardinality(chosen) < cardinality(choice.chosen);
            EXIT WHEN cardinality(chosen) = 0;
        END IF;
        IF me.limit_scopes > 0 AND cardinality(chosen) > 0 THEN
            passed := meshwork.pass_gates(me, level, claim.jobs <> '{}', claim.gating, chosen);
            claim.gating := passed.gating;
            claim.has_enough := claim.has_enough AND cardinality(passed.chosen) = cardinality(chosen);
            chosen := passed.chosen;
            urgent_first := passed.urgent_first;
            CONTINUE WHEN chosen = '{}';
        END IF;
        IF cardinality(chosen) > 0 AND (request -> 'max')::integer > {LARGEST_JOBS_PER_CLAIM} THEN
            fitting := meshwork.within_bytes(chosen, claim.bytes);
            claim.bytes := fitting.bytes;
            IF claim.bytes >= {CLAIM_BYTES_MAX} THEN
                chosen := fitting.chosen;
                urgent_first := NULL;
                claim.has_enough := true;
            END IF;
        END IF;
        IF cardinality(chosen) > 0 THEN
            claim.jobs := claim.jobs || meshwork.claim_locked(
                me, first_stamp + cardinality(claim.jobs), coalesce(urgent_first, chosen),
                (request -> 'start')::integer - cardinality(claim.jobs), request
            );
            EXIT WHEN most - cardinality(claim.jobs) = room;
            last_served := (chosen[cardinality(chosen)]).tenant;
            IF resumed IS NOT NULL OR claim.bytes >= {CLAIM_BYTES_MAX}
                OR cardinality(claim.jobs) = most AND (choice.tenants >= room OR last_served <> choice.last_tenant)
            THEN
                resumed := jsonb_build_array(last_served, coalesce(resumed -> 1, to_jsonb(me.steady_ms)));
            END IF;
        END IF;
        EXIT WHEN claim.has_enough OR resumed IS NULL AND NOT choice.has_more AND is_partial IS NOT TRUE
            AND cardinality(found_now.ranges) < room AND cardinality(chosen) = cardinality(choice.chosen);
        room := most - cardinality(claim.jobs);
    END LOOP;
    claim.cursors := CASE WHEN resumed IS NULL THEN claim.cursors - level::text
        WHEN pg_column_size(claim.cursors) > 8192 THEN jsonb_build_object(level, resumed)
        ELSE claim.cursors || jsonb_build_object(level, resumed) END;
    search.skipped := (claim.search).skipped;
    claim.search := search;
END $$;

-- Claims jobs of at least the priority `lowest` until the claim has `most`. `highest` is null if the caller has not looked it up.
CREATE OR REPLACE FUNCTION meshwork.claim_down_to(
    me meshwork.caller, request jsonb, first_stamp bigint, highest meshwork.due_level, lowest integer, most integer,
    INOUT claim meshwork.claim
) LANGUAGE plpgsql AS $$
BEGIN
    IF highest.nths IS NULL THEN
        highest := meshwork.next_level(claim.search, 32768, true);
    END IF;
    WHILE highest.level >= lowest AND cardinality(claim.jobs) < most AND NOT claim.has_enough LOOP
        claim := meshwork.claim_level(me, request, first_stamp, highest.nths, highest.level::smallint, request ? 'window_ms', most, claim);
        EXIT WHEN cardinality(claim.jobs) = most OR claim.has_enough;
        highest := meshwork.next_level(claim.search, highest.level, true);
    END LOOP;
END $$;

-- Claims the oldest job of the lowest priority, whatever its affinity.
CREATE OR REPLACE FUNCTION meshwork.claim_last_in_order(me meshwork.caller, request jsonb, first_stamp bigint, INOUT claim meshwork.claim)
LANGUAGE plpgsql AS $$
DECLARE
    lowest meshwork.due_level := meshwork.next_level(claim.search, -32769, false);
BEGIN
    WHILE lowest.level IS NOT NULL LOOP
        claim := meshwork.claim_level(me, request, first_stamp, lowest.nths, lowest.level::smallint, false, 1, claim);
        EXIT WHEN cardinality(claim.jobs) > 0;
        lowest := meshwork.next_level(claim.search, lowest.level, false);
    END LOOP;
END $$;

-- Claims up to `max` jobs, in the order of priorities and of tenants' turns. Unless `is_locked`, it locks the caller's
-- lease only after it has found jobs. If jobs have expired or are unsettled, it claims nothing until the request says
-- that the caller has called `tidy`. `pending` has the stamps of the exchange's starts. See `end_gating` for `gates`.
CREATE OR REPLACE FUNCTION meshwork.claim_jobs(
    INOUT me meshwork.caller, epoch bigint, name text, generation bigint, is_locked boolean, first_stamp bigint,
    request jsonb, pending int8range, INOUT memory jsonb, OUT jobs bytea[], OUT others text[], OUT is_untidy boolean,
    OUT gates text[], OUT scarce text[]
) LANGUAGE plpgsql AS $$
DECLARE
    began timestamptz := clock_timestamp();
    most integer := (request -> 'max')::integer;
    from_ms bigint := meshwork.floor(memory, 'due_ms');
    reads bigint[] := CASE WHEN from_ms IS NULL THEN meshwork.index_reads() END;
    claims bigint := coalesce((memory -> 'claims')::bigint, 0) + 1;
    is_tidy boolean := NOT meshwork.is_untidy(me, memory);
    search meshwork.search;
    claim meshwork.claim;
    highest meshwork.due_level;
    gating meshwork.gating;
    step record;
    promoted bigint := 0;
    earliest_ms bigint;
    of_gates jsonb := '{}';
BEGIN
    jobs := '{}';
    is_untidy := NOT is_tidy AND NOT request ? 'has_tidied';
    IF is_untidy THEN
        RETURN;
    END IF;
    search := meshwork.begin_search(me, memory);
    IF me.limits_version > 0 THEN
        gating := meshwork.find_backlogs(me, meshwork.begin_gating(pending, memory, request), search.lanes, most);
    END IF;
    -- Jobs are promoted and unparked even in the lanes that the request excludes.
    IF (search.due_in_ms <= 0 OR gating.served <> '{}') IS NOT TRUE THEN
        search := meshwork.narrow(search, request);
        highest := meshwork.next_level(search, 32768, true);
    END IF;
    IF NOT is_locked AND (
        highest.level IS NOT NULL OR search.due_in_ms <= 0 OR gating.served <> '{}'
        OR me.limit_scopes & {RATE_LIMITS} > 0 AND meshwork.resuming_level(search.lanes, 32768) IS NOT NULL
    ) THEN
        is_locked := meshwork.lock_lease(name, false);
        me := meshwork.identify(epoch, name, generation);
        IF NOT me.is_live THEN
            RETURN;
        END IF;
    END IF;
    IF search.due_in_ms <= 0 THEN
        SELECT * INTO promoted, earliest_ms FROM meshwork.promote(me, search.lanes, from_ms);
    END IF;
    IF me.limits_version > 0 THEN
        IF gating.served IS NULL THEN
            -- The first rule was set while this claim waited for its lease.
            gating := meshwork.begin_gating(pending, NULL);
        ELSIF gating.served <> '{}' THEN
            step := meshwork.unpark(me, gating, request, search);
            gating := step.gating;
            search := step.search;
        END IF;
    END IF;
    IF request ? 'queues' THEN
        -- From here on, a queue at its cap counts as paused.
        me.paused := me.paused || ARRAY(SELECT jsonb_array_elements_text(request -> 'queues'));
    END IF;
    IF highest.nths IS NULL THEN
        search := meshwork.narrow(search, request);
        highest := meshwork.next_level(search, 32768, true);
    END IF;
    claim := ROW(search, coalesce(memory -> 'cursors', '{}'), jobs, NULL, false, 0, gating);

    -- Every eighth claim takes one job from the other end, so that no job starves.
    IF is_locked AND highest.level IS NOT NULL AND most > 0 AND claims % 8 = 0 THEN
        claim := meshwork.claim_last_in_order(me, request, first_stamp, claim);
    END IF;
    IF is_locked AND me.limit_scopes & {RATE_LIMITS} > 0 THEN
        claim := meshwork.claim_with_flows(me, request, first_stamp, most, claim);
    END IF;
    IF is_locked AND highest.level IS NOT NULL THEN
        claim := meshwork.claim_down_to(me, request, first_stamp, highest, -32768, most, claim);
    END IF;
    jobs := claim.jobs;
    others := claim.others;

    IF me.limits_version > 0 THEN
        step := meshwork.end_gating(me, claim.gating, most);
        gates := step.gates;
        scarce := step.scarce;
        others := others || (claim.gating).rivals;
        of_gates := step.memory;
        promoted := promoted + step.work;
    END IF;
    memory := jsonb_build_object('claims', claims, 'cursors', claim.cursors) || of_gates || meshwork.next_floors(
        claim.search, memory, began, reads, cardinality(jobs) + promoted, CASE WHEN is_tidy THEN least(earliest_ms, me.steady_ms) END
    );
END $$;

-- Passes the serial key of the job `finished` to its successor, if that is all that `settle` and `claim_jobs` would do.
-- Otherwise `jobs` is null. This needs no slot, because other transactions never see the key without a job at its front.
CREATE OR REPLACE FUNCTION meshwork.claim_successor(
    me meshwork.caller, finished uuid, first_stamp bigint, request jsonb, INOUT memory jsonb, OUT jobs bytea[]
) LANGUAGE plpgsql AS $$
DECLARE
    claims bigint := (memory -> 'claims')::bigint + 1;
    next record;
    search meshwork.search;
BEGIN
    -- Only a search notices that it needs floors.
    IF claims % 64 > 0 AND (request -> 'max')::integer > 1 AND NOT (memory ? 'floors' OR request ?| '{queues, skipped}') THEN
        SELECT s.id, s.ctid, s.handler INTO next FROM ONLY meshwork.job_states s
        WHERE s.id = (
            SELECT n.id FROM meshwork.job_states f CROSS JOIN LATERAL (
                SELECT n.id FROM ONLY meshwork.job_states n WHERE n.tenant = f.tenant AND n.serial_key = f.serial_key AND n.state IN ({UNFINISHED})
                ORDER BY n.due_by & {BEHIND}, n.seq LIMIT 1
            ) n WHERE f.id = finished AND NOT f.awaited
        ) AND s.state + 0 = {SCHEDULED} AND s.due_by = {MONOTONIC_CLOCK} + {BEHIND} AND s.due_ms <= me.steady_ms AND NOT s.suspect
            AND s.limit_key IS NULL AND meshwork.may_take(s, me) AND NOT memory -> 'cursors' ? s.priority::text
            AND (s.affinity = me.node OR NOT s.has_key AND (s.stamp IS NOT NULL OR s.affinity = {ANY_NODE}))
            AND NOT EXISTS (SELECT FROM ONLY meshwork.job_states q WHERE q.state = {QUEUED} AND q.handler + 0 > 0)
        FOR NO KEY UPDATE SKIP LOCKED;
    END IF;
    IF FOUND THEN
        search := meshwork.begin_search(me, NULL);
        IF next.handler = ANY (search.lanes) AND (search.due_in_ms <= 0) IS NOT TRUE AND NOT meshwork.is_untidy(me, NULL)
            AND (request -> 'handlers' ? search.handlers[array_position(search.lanes, next.handler)]) IS NOT TRUE
            AND (me.limits_version = 0 OR NOT meshwork.has_wakes())
        THEN
            jobs := meshwork.claim_locked(
                me, first_stamp, ARRAY[ROW(next.id, next.ctid, 0, 0, true, '', false)::meshwork.candidate],
                (request -> 'start')::integer, request
            );
            memory := jsonb_set(memory, '{claims}', to_jsonb(claims));
        END IF;
    END IF;
END $$;
