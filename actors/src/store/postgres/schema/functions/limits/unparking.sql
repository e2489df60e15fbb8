-- Offers the parked jobs of limit keys that have room again. `parking.sql` defines the terms.

-- Finds the highest priority of a backlog and the tenant whose turn it is. `round` is that priority's entry in
-- `key_rounds`, or a new one if that is over. `lower_job` is the job of a lower priority with which the turn begins, if any.
-- `lower_turns` is the backlog's `LowerTurns` after the turn, as [waited, priority, tenant]. `store::limits::turns` in
-- `meshwork-protocol` is the specification.
CREATE OR REPLACE FUNCTION meshwork.next_turn(
    b meshwork.backlog, floors jsonb, key_rounds jsonb,
    OUT round jsonb, OUT level smallint, OUT served text, OUT lower_job meshwork.parked_job, OUT lower_turns jsonb
) LANGUAGE plpgsql {INDEX_ORDER} AS $$
DECLARE
    first meshwork.parked_job := (meshwork.parked_below(b, floors, 32768, 1))[1];
    successor text;
    last_level smallint;
BEGIN
    level := first.priority;
    IF level IS NULL THEN
        RETURN;
    END IF;
    round := key_rounds -> (b.lane || ' ' || level || ' ' || b.key);
    IF round IS NOT NULL THEN
        successor := (meshwork.parked_at(b, floors, level, meshwork.name_after(round ->> 0), meshwork.name_after(round ->> 1), 1))[1].tenant;
    END IF;
    served := coalesce(successor, first.tenant);
    IF successor IS NULL THEN
        round := jsonb_build_array('', meshwork.last_tenant(b, floors, level), 0);
    END IF;
    lower_job := (meshwork.parked_below(b, floors, level, 1))[1];
    IF lower_job.id IS NULL THEN
        RETURN;
    END IF;
    lower_turns := coalesce(key_rounds -> (b.lane || ' lower ' || b.key), '[0]');
    IF (lower_turns -> 0)::integer + 1 < {LOWER_EVERY} THEN
        lower_job := NULL;
        lower_turns := jsonb_set(lower_turns, '{0}', to_jsonb((lower_turns -> 0)::integer + 1));
        RETURN;
    END IF;
    last_level := (lower_turns -> 1)::smallint;
    IF last_level < level THEN
        lower_job := coalesce(
            (meshwork.parked_at(b, floors, last_level, meshwork.name_after(lower_turns ->> 2), NULL, 1))[1],
            (meshwork.parked_below(b, floors, last_level, 1))[1], lower_job
        );
    END IF;
    lower_turns := jsonb_build_array(0, lower_job.priority, lower_job.tenant);
END $$;

-- Returns what remains of a round after a turn of `tenant`. The planner inlines this.
CREATE OR REPLACE FUNCTION meshwork.after_turn(round jsonb, tenant text, weight integer) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN (round -> 2)::integer + 1 < weight AND (tenant < (round ->> 1) COLLATE "C" OR round ->> 0 <> '')
        THEN jsonb_build_array(round -> 0, round -> 1, (round -> 2)::integer + 1)
        WHEN tenant < (round ->> 1) COLLATE "C" THEN jsonb_build_array(tenant, round -> 1, 0) END
$$;

-- Returns the first jobs of a backlog in the order of a turn: `lower_job`, and up to `most` each of the tenant `served`, of the
-- tenants after it, of those before it, and of the priorities below `level`. Unless `is_whole`, it ends once it has `most` jobs.
CREATE OR REPLACE FUNCTION meshwork.in_turn(
    b meshwork.backlog, floors jsonb, level smallint, served text, lower_job meshwork.parked_job, most integer, is_whole boolean
) RETURNS meshwork.parked_job[] LANGUAGE plpgsql AS $$
DECLARE
    jobs meshwork.parked_job[] := CASE WHEN lower_job.id IS NULL THEN '{}' ELSE ARRAY[lower_job] END;
    bounds text[] COLLATE "default";
BEGIN
    FOREACH bounds SLICE 1 IN ARRAY ARRAY[[served, meshwork.name_after(served)], [meshwork.name_after(served), NULL], ['', served]] LOOP
        jobs := jobs || meshwork.parked_at(b, floors, level, bounds[1], bounds[2], most);
        IF cardinality(jobs) >= most AND NOT is_whole THEN
            RETURN jobs;
        END IF;
    END LOOP;
    RETURN jobs || (array_remove(meshwork.parked_below(b, floors, level, most + 1), lower_job))[:most];
END $$;

-- Chooses up to `most` of the jobs `ahead` for a turn, and passes over those that the claim could not take. The first `open`
-- of the `jobs` can be claimed now, and the others have a tenant or queue without room. `paused` has all jobs of paused tenants.
CREATE OR REPLACE FUNCTION meshwork.choose_turn(
    me meshwork.caller, request jsonb, rooms jsonb, handler text, is_gated boolean, ahead meshwork.parked_job[], most integer,
    OUT jobs meshwork.parked_job[], OUT open integer, OUT paused meshwork.parked_job[]
) LANGUAGE plpgsql AS $$
DECLARE
    job meshwork.parked_job;
    closed meshwork.parked_job[];
BEGIN
    jobs := '{}';
    FOREACH job IN ARRAY ahead LOOP
        CONTINUE WHEN is_gated AND (
            request -> 'skipped' ?| ARRAY[job.tenant, handler || ' ' || job.tenant] OR job.suspect AND request ? 'skips_suspects'
            OR NOT meshwork.may_claim(job.queue, me.paused, me.queues) OR (request -> 'queues') ? job.queue
        );
        IF me.limit_scopes & {HAS_PAUSES} > 0 AND meshwork.pause_end(1, job.tenant) > me.steady_ms THEN
            paused := paused || job;
        ELSIF is_gated AND (rooms -> ('1 ' || job.tenant) = '0' OR rooms -> ('2 ' || job.queue) = '0') THEN
            closed := closed || job;
        ELSE
            jobs := jobs || job;
            EXIT WHEN cardinality(jobs) = most AND me.limit_scopes & {HAS_PAUSES} = 0;
        END IF;
    END LOOP;
    open := cardinality(jobs);
    jobs := (jobs || closed)[:most];
END $$;

-- Makes parked jobs queued. They are offered to `node`, or leave their backlog if that is null.
CREATE OR REPLACE FUNCTION meshwork.queue_parked(jobs meshwork.parked_job[], node integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE ONLY meshwork.job_states s
    SET state = {QUEUED}, due_by = CASE WHEN node IS NULL THEN {MONOTONIC_CLOCK} ELSE {PARKED} END, affinity = coalesce(node, s.affinity)
    WHERE s.id = ANY (ARRAY(
        SELECT l.id FROM ONLY meshwork.job_states l
        WHERE l.id = ANY (ARRAY(SELECT j.id FROM unnest(jobs) j WHERE j.state <> {QUEUED} OR node IS NULL))
            AND l.due_by + 0 = {PARKED} AND l.state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED})
        FOR NO KEY UPDATE SKIP LOCKED
    ));
END $$;

-- Notes the ranges from which a backlog has unparked `jobs`. The jobs keep their due times, which are below the floors of queued jobs.
CREATE OR REPLACE FUNCTION meshwork.note_unparked(
    b meshwork.backlog, jobs meshwork.parked_job[], INOUT of_parked jsonb, INOUT of_queued jsonb
) LANGUAGE plpgsql AS $$
DECLARE
    r record;
    floor jsonb;
BEGIN
    FOR r IN
        SELECT b.lane || ' ' || j.priority AS area, j.priority, j.tenant, min(ARRAY[j.due_ms, j.seq]) AS oldest FROM unnest(jobs) j GROUP BY 2, 3
    LOOP
        of_parked := meshwork.add_range(of_parked, b, r.priority, r.tenant);
        floor := of_queued -> r.area -> r.tenant;
        IF floor IS NOT NULL AND ARRAY[(floor -> 0)::bigint, (floor -> 1)::bigint] > r.oldest THEN
            of_queued := jsonb_set(of_queued, ARRAY[r.area, r.tenant], to_jsonb(r.oldest) || (floor -> 2));
        END IF;
        of_queued := of_queued #- ARRAY[r.area || ' own', r.tenant];
    END LOOP;
END $$;

-- Estimates the room of the tenants and queues whose jobs may be in the next turns.
CREATE OR REPLACE FUNCTION meshwork.estimate_turns(me meshwork.caller, INOUT gating meshwork.gating) LANGUAGE plpgsql AS $$
BEGIN
    gating := meshwork.estimate_gates(me, gating, ARRAY(
        SELECT g FROM (
            SELECT DISTINCT v.* FROM unnest(gating.served) b CROSS JOIN LATERAL (
                SELECT DISTINCT s.tenant, s.queue FROM meshwork.next_turn(b, gating.floors, gating.key_rounds) t,
                    unnest(meshwork.in_turn(b, gating.floors, t.level, t.served, t.lower_job, 257, true)) s
            ) s, meshwork.names_of(me.limit_scopes & ({TENANT_LIMITS} | {QUEUE_LIMITS}), NULL, NULL, s.tenant, s.queue, NULL) v
        ) v, meshwork.gate_in(me.limit_scopes, v.scope, v.name) g
    ));
END $$;

-- Gives a backlog its turn of up to `most` jobs at the gate `g`, and returns the jobs to offer and those that leave the backlog.
-- The turn passes over up to 256 jobs that the claim could not take for another reason. Jobs whose tenant or queue has no room
-- are offered last, so that they can be claimed as soon as it has. Those of a paused tenant leave, or they could fill the
-- first 256 places until the pause ends.
--
-- `rounds` has the changes to `key_rounds`. It is null if the first job does not fit, so that its tenant keeps the turn. See
-- `fit_turn` for `earlier` and `saving`. `is_cut_short` is whether a job after the first does not fit. The parts of `gating` are
-- passed singly, which avoids a copy of it per backlog.
CREATE OR REPLACE FUNCTION meshwork.serve_backlog(
    me meshwork.caller, request jsonb, b meshwork.backlog, handler text, g meshwork.gate, most integer,
    floors jsonb, key_rounds jsonb, rooms jsonb, tokens bigint, empty_us bigint, earlier meshwork.saving[],
    OUT offered meshwork.parked_job[], OUT leaving meshwork.parked_job[], OUT rounds jsonb, OUT saving meshwork.saving, OUT is_cut_short boolean
) LANGUAGE plpgsql AS $$
DECLARE
    turn record := meshwork.next_turn(b, floors, key_rounds);
    extra integer := CASE WHEN me.limit_scopes & {HAS_PAUSES} > 0 THEN 256 ELSE 0 END;
    ahead meshwork.parked_job[];
    chosen record;
    fit record;
BEGIN
    IF turn.level IS NULL THEN
        RETURN;
    END IF;
    LOOP
        ahead := meshwork.in_turn(b, floors, turn.level, turn.served, turn.lower_job, most + extra, extra = 256);
        chosen := meshwork.choose_turn(me, request, rooms, handler, g.label IS NOT NULL, ahead, most);
        EXIT WHEN extra = 256 OR chosen.open >= most OR cardinality(ahead) < most + extra;
        extra := greatest(16 * extra, 16);
    END LOOP;
    offered := chosen.jobs;
    leaving := chosen.paused;
    IF g.label IS NULL THEN
        leaving := leaving || offered;
        offered := NULL;
    ELSIF offered <> '{}' AND (tokens IS NOT NULL OR earlier <> '{}') THEN
        fit := meshwork.fit_turn(me, g, b.lane, (rooms -> g.label)::bigint, tokens, empty_us, earlier, offered, chosen.open = 0);
        saving := fit.saving;
        is_cut_short := cardinality(offered) > greatest(fit.count, 1);
        offered := offered[:fit.count];
        IF fit.count = 0 THEN
            RETURN;
        END IF;
    END IF;
    rounds := jsonb_build_object(b.lane || ' lower ' || b.key, turn.lower_turns);
    -- The round does not advance in a turn of a lower priority, or the same tenant might lose its turn in every round.
    IF (turn.lower_job).id IS NULL THEN
        rounds := rounds || jsonb_build_object(
            b.lane || ' ' || turn.level || ' ' || b.key, meshwork.after_turn(turn.round, turn.served, meshwork.weight(request, turn.served))
        );
    END IF;
END $$;

-- Offers jobs of the backlogs that were found, as many as their keys have room for, and gives them the caller's affinity.
CREATE OR REPLACE FUNCTION meshwork.unpark(
    me meshwork.caller, INOUT gating meshwork.gating, request jsonb, INOUT search meshwork.search
) LANGUAGE plpgsql AS $$
DECLARE
    share CONSTANT integer := {UNPARK_MAX} / cardinality(gating.served) + 1;
    -- The gate of each served backlog, which is null if its key has no rule.
    gates meshwork.gate[];
    open meshwork.gate[];
    earlier meshwork.saving[] := '{}';
    b meshwork.backlog;
    g meshwork.gate;
    room integer;
    begun record;
    step record;
    noted record;
    offered meshwork.parked_job[];
    leaving meshwork.parked_job[];
BEGIN
    SELECT array_agg(k ORDER BY s.ordinality), array_agg(k) FILTER (WHERE m.room > 0) INTO gates, open
    FROM unnest(gating.served) WITH ORDINALITY s LEFT JOIN LATERAL meshwork.gate_in(me.limit_scopes, 0, s.key) k ON true,
        meshwork.measure(k, NULL, gating.pending, me.steady_ms) m;
    IF open IS NOT NULL THEN
        -- Without the lock, two nodes that each finish a job would both offer the same next job.
        gating := meshwork.lock_gates(me, gating, open);
    END IF;
    IF gating.floors <> '{}' THEN
        gating := meshwork.raise_floors(me, gating);
    END IF;
    IF gating.has_costs OR gating.savings <> '{}' THEN
        begun := meshwork.begin_turns(me, gating);
        gating := begun.gating;
        earlier := begun.earlier;
    END IF;
    IF me.limit_scopes & ({TENANT_LIMITS} | {QUEUE_LIMITS}) > 0 THEN
        gating := meshwork.estimate_turns(me, gating);
    END IF;
    FOR nth IN 1..cardinality(gates) LOOP
        b := gating.served[nth];
        g := gates[nth];
        room := coalesce((gating.rooms -> g.label)::integer, 0);
        IF room = 0 THEN
            -- The key may gain room later in this claim. Its backlog has no offered job then, and must not rest.
            gating.drawn := gating.drawn || b;
        END IF;
        room := CASE WHEN g.label IS NULL THEN share ELSE least(room, (request -> 'max')::integer, share) END;
        CONTINUE WHEN room = 0;
        step := meshwork.serve_backlog(
            me, request, b, search.handlers[array_position(search.lanes, b.lane)], g, room, gating.floors, gating.key_rounds,
            gating.rooms, (gating.tokens -> g.label)::bigint, (gating.empty_us -> g.label)::bigint, earlier
        );
        gating.key_rounds := jsonb_strip_nulls(gating.key_rounds || coalesce(step.rounds, '{}'));
        IF (step.saving).key IS NOT NULL THEN
            gating.savings := meshwork.add_saving(gating.savings, step.saving);
        END IF;
        -- If the turn has ended at a costly job, the key has to save for it next, even if no offered job has costs.
        gating.has_costs := gating.has_costs OR step.is_cut_short IS TRUE;
        offered := offered || step.offered;
        leaving := leaving || step.leaving;
        IF search.floors IS NOT NULL THEN
            noted := meshwork.note_unparked(b, step.offered || step.leaving, gating.floors, search.floors);
            gating.floors := noted.of_parked;
            search.floors := noted.of_queued;
        END IF;
    END LOOP;
    IF offered <> '{}' THEN
        PERFORM meshwork.queue_parked(offered, me.node);
    END IF;
    IF leaving <> '{}' THEN
        PERFORM meshwork.queue_parked(leaving, NULL);
    END IF;
    gating.moved := gating.moved + coalesce(cardinality(offered || leaving), 0);
END $$;
