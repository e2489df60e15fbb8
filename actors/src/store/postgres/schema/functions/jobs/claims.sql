-- Claims due jobs as a `ClaimPlan` directs, which is part of the `request`.
--
-- The node decides whose turn it is. The search stays in the server, because a claim has to see what its own exchange has
-- changed, and holds the locks of gates. It takes the same jobs in the same order as `ClaimPlanner::select`, and a model
-- test compares the two. Rows that another node has locked are skipped.

-- The progress of a claim.
CREATE TYPE meshwork.claim AS (
    search meshwork.search,
    -- The tenant whose held flows were visited last.
    resumed text,
    -- The held flows among the jobs.
    held uuid[],
    -- The ids of the rounds that the claim has completed.
    completed bigint[],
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

-- Adds locked jobs to the claim, up to the one with which its `bytes` reach their limit.
CREATE OR REPLACE FUNCTION meshwork.claim_chosen(
    me meshwork.caller, request jsonb, first_stamp bigint, chosen meshwork.candidate[], INOUT claim meshwork.claim
) LANGUAGE plpgsql AS $$
DECLARE
    count integer := cardinality(claim.jobs);
    sizes integer[];
BEGIN
    IF (request -> 'max')::integer > {LARGEST_JOBS_PER_CLAIM} THEN
        sizes := ARRAY(SELECT (SELECT octet_length(j.arguments) FROM meshwork.jobs j WHERE j.id = c.id) FROM unnest(chosen) c);
        FOR nth IN 1..cardinality(sizes) LOOP
            claim.bytes := claim.bytes + sizes[nth];
            CONTINUE WHEN claim.bytes < {CLAIM_BYTES_MAX};
            chosen := chosen[1:nth];
            claim.has_enough := true;
            EXIT;
        END LOOP;
    END IF;
    claim.jobs := claim.jobs || meshwork.claim_locked(me, first_stamp + count, chosen, (request -> 'start')::integer - count, request);
END $$;

-- Lets the tenants of the lanes `nths` take turns until the claim has `most` jobs, beginning with the rest of a round.
CREATE OR REPLACE FUNCTION meshwork.claim_turns(
    me meshwork.caller, request jsonb, first_stamp bigint, nths integer[], level smallint, resumed jsonb, is_own_first boolean,
    most integer, INOUT claim meshwork.claim
) LANGUAGE plpgsql AS $$
DECLARE
    search meshwork.search := claim.search;
    room integer := most - cardinality(claim.jobs);
    found_now record;
    caps integer[];
    choice record;
    chosen meshwork.candidate[];
    passed record;
BEGIN
    WHILE room > 0 AND NOT claim.has_enough LOOP
        -- While no limit is near, it is cheaper to leave the gates to `pass_gates`.
        IF me.limit_scopes = 0 OR NOT (claim.gating).is_tight AND (claim.gating).rejections = 0 THEN
            found_now := meshwork.find_ranges(me, search, nths, level, resumed, room);
        ELSE
            me.paused := me.paused || (claim.gating).closed_queues;
            found_now := meshwork.find_open_ranges(me, search, nths, level, resumed, room, claim.gating);
            claim.gating := found_now.gating;
            caps := found_now.caps;
        END IF;
        search.floors := found_now.floors;
        IF found_now.ranges = '{}' THEN
            EXIT WHEN resumed IS NULL OR (claim.gating).rejections >= {REJECTIONS_MAX};
            claim.completed := claim.completed || (resumed -> 3)::bigint;
            resumed := NULL;
            CONTINUE;
        END IF;
        choice := meshwork.choose_jobs(me, request, search, found_now.ranges, caps, level, is_own_first, resumed, room);
        search := choice.search;
        claim.others := claim.others || choice.others;
        chosen := choice.chosen;
        IF (chosen[cardinality(chosen)]).is_reserved AND request ? 'need' AND is_own_first AND resumed IS NULL AND choice.is_alone THEN
            -- The other tenants had no claimable job. A search finds only a few tenants, so search again without them.
            CONTINUE WHEN choice.tenants > 1;
            chosen := meshwork.needed(chosen, (request ->> 'need')::integer - cardinality(claim.jobs));
            claim.has_enough := cardinality(chosen) < cardinality(choice.chosen);
        END IF;
        IF me.limit_scopes > 0 AND chosen <> '{}' THEN
            passed := meshwork.pass_gates(me, claim.jobs <> '{}', claim.gating, chosen);
            claim.gating := passed.gating;
            claim.has_enough := claim.has_enough AND cardinality(passed.chosen) = cardinality(chosen);
            chosen := passed.chosen;
        END IF;
        IF chosen <> '{}' THEN
            claim := meshwork.claim_chosen(me, request, first_stamp, chosen, claim);
            EXIT WHEN most - cardinality(claim.jobs) = room;
            IF resumed IS NOT NULL THEN
                resumed := jsonb_build_array(meshwork.name_after((SELECT max(c.tenant) FROM unnest(chosen) c)), resumed -> 1, 0, resumed -> 3);
            END IF;
        END IF;
        EXIT WHEN resumed IS NULL AND NOT choice.has_more AND cardinality(found_now.ranges) < room
            AND cardinality(chosen) = cardinality(choice.chosen);
        room := most - cardinality(claim.jobs);
    END LOOP;
    search.skipped := (claim.search).skipped;
    claim.search := search;
END $$;

-- Claims jobs of one priority until the claim has `most`. The lanes of each gate that has a round are one group, and the
-- other lanes another.
CREATE OR REPLACE FUNCTION meshwork.claim_level(
    me meshwork.caller, request jsonb, first_stamp bigint, due meshwork.due_level, is_own_first boolean, most integer, INOUT claim meshwork.claim
) LANGUAGE plpgsql AS $$
DECLARE
    rounds jsonb := request -> 'rounds' -> due.level::text;
    lanes record;
BEGIN
    IF rounds -> 'of_gates' IS NULL THEN
        claim := meshwork.claim_turns(me, request, first_stamp, due.nths, due.level::smallint, rounds -> 'of_all', is_own_first, most, claim);
        RETURN;
    END IF;
    FOR lanes IN
        SELECT array_agg(nth ORDER BY nth) AS nths, coalesce(g.entry -> 1, rounds -> 'of_all') AS round
        FROM unnest(due.nths) nth LEFT JOIN LATERAL (
            SELECT rounds -> 'of_gates' -> v.label AS entry FROM meshwork.lane_labels((claim.search).lanes[nth]) v
            ORDER BY rounds -> 'of_gates' -> v.label -> 0 LIMIT 1
        ) g ON true
        GROUP BY g.entry ORDER BY coalesce((g.entry -> 0)::integer, CASE WHEN rounds ? 'gates_last' THEN -1 END)
    LOOP
        claim := meshwork.claim_turns(me, request, first_stamp, lanes.nths, due.level::smallint, lanes.round, is_own_first, most, claim);
    END LOOP;
END $$;

-- Claims jobs of at least the priority `lowest` until the claim has `most`. `highest` is null if the caller has not looked it up.
CREATE OR REPLACE FUNCTION meshwork.claim_down_to(
    me meshwork.caller, request jsonb, first_stamp bigint, highest meshwork.due_level, lowest integer, most integer,
    INOUT claim meshwork.claim
) LANGUAGE plpgsql AS $$
DECLARE
    whole record;
BEGIN
    IF highest.nths IS NULL THEN
        highest := meshwork.next_level(claim.search, 32768, true);
    END IF;
    -- An unfinished round is a sign of more jobs than fit.
    IF lowest = -32768 AND most - cardinality(claim.jobs) > 1 AND NOT claim.has_enough AND (claim.search).floors IS NULL
        AND me.limit_scopes & {KEYLESS_LIMITS} = 0 AND (request -> 'rounds' ? highest.level::text) IS NOT TRUE
    THEN
        whole := meshwork.lock_whole_levels(me, request, claim.search, highest.level, most - cardinality(claim.jobs));
        IF whole.chosen <> '{}' THEN
            claim := meshwork.claim_chosen(me, request, first_stamp, whole.chosen, claim);
        END IF;
        highest := CASE WHEN whole.next = highest.level THEN highest WHEN whole.next IS NOT NULL THEN meshwork.next_level(claim.search, whole.next + 1, true) END;
    END IF;
    WHILE highest.level >= lowest AND cardinality(claim.jobs) < most AND NOT claim.has_enough LOOP
        claim := meshwork.claim_level(me, request, first_stamp, highest, request ? 'window_ms', most, claim);
        EXIT WHEN cardinality(claim.jobs) = most OR claim.has_enough;
        highest := meshwork.next_level(claim.search, highest.level, true);
    END LOOP;
END $$;

-- Claims the next job of the lowest priority between `above` and `highest`, whatever its affinity.
CREATE OR REPLACE FUNCTION meshwork.claim_lower(
    me meshwork.caller, request jsonb, first_stamp bigint, above integer, highest integer, INOUT claim meshwork.claim
) LANGUAGE plpgsql AS $$
DECLARE
    lowest meshwork.due_level := meshwork.next_level(claim.search, above, false);
BEGIN
    WHILE lowest.level < highest LOOP
        claim := meshwork.claim_level(me, request, first_stamp, lowest, false, 1, claim);
        EXIT WHEN cardinality(claim.jobs) > 0;
        lowest := meshwork.next_level(claim.search, lowest.level, false);
    END LOOP;
END $$;

-- Claims up to `max` jobs, in the order of priorities and of tenants' turns. Unless `is_locked`, it locks the caller's
-- lease only after it has found jobs. If jobs have expired or are unsettled, it claims nothing until the request says
-- that the caller has called `tidy`. `pending` has the stamps of the exchange's starts. See `end_gating` for `gates`,
-- and `ClaimReport` for the results after it.
CREATE OR REPLACE FUNCTION meshwork.claim_jobs(
    INOUT me meshwork.caller, epoch bigint, name text, generation bigint, is_locked boolean, first_stamp bigint,
    request jsonb, pending int8range, INOUT memory jsonb, OUT jobs bytea[], OUT others text[], OUT is_untidy boolean,
    OUT gates text[], OUT scarce text[], OUT held uuid[], OUT completed bigint[], OUT laneless text[]
) LANGUAGE plpgsql AS $$
DECLARE
    began timestamptz := clock_timestamp();
    most integer := (request -> 'max')::integer;
    from_ms bigint := meshwork.floor(memory, 'due_ms');
    reads bigint[] := CASE WHEN from_ms IS NULL THEN meshwork.index_reads() END;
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
        gating := meshwork.find_backlogs(me, meshwork.begin_gating(pending, memory, request), search, memory, most);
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
    claim := ROW(search, memory ->> 'resumed', NULL, NULL, jobs, NULL, false, 0, gating);

    IF is_locked AND most > 0 AND request ? 'takes_lower' THEN
        IF request ? 'last_lower' THEN
            claim := meshwork.claim_lower(me, request, first_stamp, (request -> 'last_lower')::integer, highest.level, claim);
        END IF;
        IF claim.jobs = '{}' THEN
            claim := meshwork.claim_lower(me, request, first_stamp, -32769, highest.level, claim);
        END IF;
    END IF;
    IF is_locked AND me.limit_scopes & {RATE_LIMITS} > 0 THEN
        claim := meshwork.claim_with_flows(me, request, first_stamp, most, claim);
    END IF;
    IF is_locked AND highest.level IS NOT NULL THEN
        claim := meshwork.claim_down_to(me, request, first_stamp, highest, -32768, most, claim);
    END IF;
    jobs := claim.jobs;
    others := claim.others;
    completed := claim.completed;

    IF me.limits_version > 0 THEN
        step := meshwork.end_gating(me, claim.gating, most);
        gates := step.gates;
        scarce := step.scarce;
        held := claim.held;
        IF scarce <> '{}' AND me.limit_scopes & {QUEUE_LIMITS} > 0 THEN
            laneless := ARRAY(
                SELECT label FROM unnest(scarce) label WHERE label LIKE '2 %'
                EXCEPT SELECT v.label COLLATE "default" FROM unnest(search.lanes) lane, meshwork.lane_labels(lane) v
            );
        END IF;
        others := others || (claim.gating).rivals;
        of_gates := step.memory;
        promoted := promoted + step.work;
    END IF;
    memory := jsonb_build_object('resumed', claim.resumed) || of_gates || meshwork.next_floors(
        claim.search, memory, began, reads, cardinality(jobs) + promoted, CASE WHEN is_tidy THEN least(earliest_ms, me.steady_ms) END
    );
END $$;
