-- The transitions of a job that several statements make, and the end of an attempt.
--
-- A statement writes `{NAME(argument, ..)}`, which expands to the indented text under that name. The planner sees plain
-- SQL, so sharing a definition costs nothing at run time. `s` is the job's row of `job_states`, and `me` is the calling
-- node. An argument gets no parentheses, and must not contain a comma or a brace.
--
-- The first definitions are conditions and values. Most others are assignments for `UPDATE ONLY meshwork.job_states s SET`.

-- The fence of an attempt's writes: the job is still running under the attempt's token.
RUNS_WITH(token):
    s.token = {token} AND s.state + 0 = {CLAIMED} AND s.started IS NOT NULL

-- The job is a flow that resumes from a suspension, so its start takes no token from a rate limit.
RESUMES:
    (s.postponement <= {REPLAY} AND s.error IS NULL) IS TRUE

-- Such a flow is queued or parked. This is the predicate of the index `resuming`.
IS_DUE_TO_RESUME:
    s.postponement <= {REPLAY} AND s.error IS NULL AND (s.state + 0 = {QUEUED} OR s.state + 0 = {SCHEDULED} AND s.due_by + 0 = {PARKED})

-- SQL has enqueued the job for another node after `fresh_ms`.
IS_FRESH:
    s.due_ms > fresh_ms AND s.stamp IS NULL AND s.affinity NOT IN ({ANY_NODE}, me.node)

-- Unlike `<@`, this is a condition for an index.
IS_IN(id, span):
    {id} >= lower({span}) AND {id} < upper({span})

-- The position of the wake `w` among the spans. A wake that waits for a time has the position -1.
WAKE_POSITION:
    (CASE WHEN w.check_ms = 0 THEN w.added_in ELSE -1 END)

-- The result of `count_costs`, which a statement computes at most once.
HELD_COSTS(pending):
    (SELECT meshwork.count_costs({pending}))

-- The key of the wake `w` is still at its concurrency limit.
IS_STILL_FULL:
    SELECT count(*) = w.full_at OR count(*) + coalesce(({HELD_COSTS('empty')} -> w.key ->> 0)::bigint, 0) >= w.full_at
    FROM (SELECT FROM meshwork.permit_holders(w.key) LIMIT w.full_at) s

-- The caller becomes the owner of a due job, under a new fencing token.
CLAIM(stamp):
    state = {CLAIMED}, owner = me.node, token = greatest(s.token + 1, me.token_floor), stamp = {stamp}, started_ms = me.unix_ms, {NOTE_CLAIM}

-- Every update that makes a job claimed needs this, or limits would not count the job. An insert has it as a default.
NOTE_CLAIM:
    claimed_in = pg_current_xact_id()::text::bigint

-- A job that this transaction has inserted as claimed has to wait after all. No node has seen its token.
UNDO_CLAIM(state):
    state = {{state}}, owner = NULL, token = 0, started = NULL, attempts = 0

-- A claimed job that has not started returns to its queue.
RELEASE:
    state = {QUEUED}, owner = NULL, token = s.token + 1

-- A job that may have started loses its owner and waits again, unless its cancellation has been requested. The statement
-- also adjusts `token` and `attempts`.
REVOKE(state):
    state = CASE WHEN s.cancelled THEN {CANCELLED} ELSE {{state}} END,
    finished_ms = CASE WHEN s.cancelled THEN me.unix_ms END,
    owner = NULL, started = NULL

-- A job succeeds, and its row moves to `successes`. The statement has the form
-- `WITH succeeded AS (DELETE FROM ONLY meshwork.job_states s .. RETURNING {SUCCESS(..)}), stored AS ({STORE_SUCCESSES})`.
SUCCESS(result, finished_ms, started_ms, ran_ms, owner, attempts):
    {result} AS result, {finished_ms} AS finished_ms, {started_ms} AS started_ms, {ran_ms} AS ran_ms, {owner} AS owner,
    {attempts} AS attempts, {KEPT_COLUMNS(s.)}

STORE_SUCCESSES:
    INSERT INTO meshwork.successes (state, result, finished_ms, started_ms, ran_ms, owner, attempts, {KEPT_COLUMNS()})
    SELECT {SUCCEEDED}, result, finished_ms, started_ms, ran_ms, owner, attempts, {KEPT_COLUMNS()} FROM succeeded

-- The other columns of a success, except for `error`, `cause`, `suspect`, `postponement` and `claimed_in`, which it resets.
KEPT_COLUMNS(of):
    {of}id, {of}seq, {of}handler, {of}tenant, {of}priority, {of}queue, {of}has_key, {of}is_message, {of}inherits, {of}affinity,
    {of}due_ms, {of}due_by, {of}expires_ms, {of}expires_by, {of}token, {of}stamp, {of}started, {of}crashes, {of}lapses,
    {of}failing_ms, {of}strikes, {of}cancelled, {of}progress, {of}unique_key, {of}unique_of, {of}serial_key, {of}deferred_key,
    {of}limit_key, {of}limit_costs, {of}waits_for, {of}awaited, {of}replaced_by, {of}named_by, {of}named_run, {of}has_steps, {of}has_output,
    {of}run, {of}fresh_run, {of}version, {of}has_quiet_waits, {of}is_crowded, {of}undone, {of}undoes, {of}unwound_token

-- An attempt ends in any `state` but success, so that one statement can record a batch of mixed outcomes. `text` is the
-- error, or the reason for a snooze.
END_ATTEMPT(state, is_retried, is_interrupted, text, delay_ms, postponement):
    state = CASE WHEN {is_retried} AND s.cancelled THEN {CANCELLED} ELSE {state} END,
    error = CASE WHEN {state} = {CANCELLED} OR {state} = {SCHEDULED} AND s.cancelled THEN s.error ELSE {text} END,
    finished_ms = CASE WHEN NOT {is_retried} OR s.cancelled THEN me.unix_ms END,
    cause = ({state} = {DEAD} AND {is_interrupted})::integer,
    owner = CASE WHEN NOT {is_retried} THEN s.owner END,
    started = CASE WHEN NOT {is_retried} THEN s.started END,
    attempts = s.attempts - ({is_retried} AND {is_interrupted})::integer,
    failing_ms = CASE
        WHEN {state} = {FAILED} AND NOT {is_interrupted} THEN coalesce(s.failing_ms, me.steady_ms)
        WHEN {state} <> {SCHEDULED} THEN s.failing_ms
    END,
    postponement = coalesce({postponement}, CASE WHEN {state} = {SCHEDULED} AND s.has_steps AND meshwork.has_journal(s.id) THEN {REPLAY} END),
    due_ms = CASE WHEN {is_retried} THEN meshwork.after(me.steady_ms, {delay_ms}) ELSE s.due_ms END,
    due_by = CASE WHEN {is_retried} THEN {MONOTONIC_CLOCK} ELSE s.due_by END,
    expires_ms = CASE WHEN NOT {is_retried} THEN s.expires_ms END,
    suspect = false

-- An unfinished job is cancelled. A claimed job that `has_started` is only marked, and its node ends the attempt.
CANCEL(has_started, now_ms):
    cancelled = true,
    state = CASE WHEN s.state = {CLAIMED} AND {has_started} THEN {CLAIMED} ELSE {CANCELLED} END,
    owner = CASE WHEN s.state = {CLAIMED} AND {has_started} THEN s.owner END,
    finished_ms = CASE WHEN s.state = {CLAIMED} AND {has_started} THEN NULL ELSE {now_ms} END

-- A job stops waiting. The `error` of a scheduled job is only the reason for its snooze.
END_SNOOZE:
    error = CASE WHEN s.state <> {SCHEDULED} THEN s.error END

-- A debounced job is not the next to run for its key.
HIDE:
    state = {SCHEDULED}, due_by = {HIDDEN}

-- A job starts over with all its attempts, after a manual retry or as the next run of a flow. The statement also sets the
-- state, the due time and `token`.
START_OVER:
    owner = NULL, started = NULL, attempts = 0, failing_ms = NULL, postponement = NULL, crashes = 0, lapses = 0, suspect = false,
    error = NULL, progress = NULL, expires_by = NULL, expires_ms = NULL
