//! The SQL statements that modify jobs. Each takes arrays and returns the positions that it
//! changed.

use super::rows::whole_job;

/// Locks the rows of those owners whose lease stands, and tells which.
pub(super) const LIVE: &str = "
    SELECT u.nth FROM unnest($1::int[], $2::bigint[]) WITH ORDINALITY u(owner, generation, nth)
    JOIN meshwork.nodes n ON n.seq = u.owner AND n.generation = u.generation AND NOT n.reaped
    ORDER BY n.seq FOR KEY SHARE OF n";
/// `u` has an owner, where the insert needs a lease.
macro_rules! needed_lease {
    () => {
        " WHERE u.owner IS NULL OR EXISTS (
              SELECT FROM meshwork.nodes n
              WHERE n.seq = u.owner AND n.generation = u.generation AND NOT n.reaped
          )"
    };
}
/// A job that is due at once, or whose time of day has passed, is due from now. `$waits` says whether it waits for
/// others; what else is given is of such jobs.
macro_rules! insert_states {
    ($columns:literal, $values:literal, $arrays:literal, $names:literal, $waits:literal, $behind:literal) => {
        concat!(
            "INSERT INTO meshwork.job_states (
                id, due_ms, token, affinity, handler, owner, priority, state, due_by, tenant, expires_by,
                expires_ms, started, attempts",
            $columns,
            ")
             SELECT u.id,
                CASE WHEN u.run_at_ms > c.unix_ms THEN u.run_at_ms
                     ELSE c.steady_ms + least(coalesce(u.delay_ms, 0), 9223372036854775807 - c.steady_ms) END,
                CASE WHEN u.claim AND l.free THEN 1 ELSE 0 END,
                u.affinity, u.handler,
                CASE WHEN u.claim AND l.free THEN u.owner END,
                u.priority,
                CASE WHEN l.later THEN 0 WHEN u.claim AND l.free THEN 2 ELSE 1 END,
                CASE WHEN u.run_at_ms > c.unix_ms THEN 0 ELSE 1 END",
            $behind,
            ",
                u.tenant,
                CASE WHEN u.expires_at_ms IS NOT NULL THEN 0 WHEN u.expires_after_ms IS NOT NULL THEN 1 END,
                CASE WHEN u.expires_at_ms IS NOT NULL OR u.expires_after_ms IS NULL THEN u.expires_at_ms
                     ELSE c.steady_ms + least(u.expires_after_ms, 9223372036854775807 - c.steady_ms) END,
                CASE WHEN l.free THEN u.start END,
                CASE WHEN u.start IS NOT NULL AND l.free THEN 1 ELSE 0 END",
            $values,
            "
             FROM meshwork.clock() c CROSS JOIN unnest(
                $1::uuid[], $2::int[], $3::int[], $4::smallint[], $5::bigint[], $6::bigint[], $7::text[],
                $8::boolean[], $9::int[], $10::bigint[], $11::bigint[], $12::bigint[], $13::bigint[]",
            $arrays,
            "
             ) u(
                id, affinity, handler, priority, run_at_ms, delay_ms, tenant, claim, owner, generation,
                expires_at_ms, expires_after_ms, start",
            $names,
            "
             )
             CROSS JOIN LATERAL (
                SELECT later, NOT later
                    AND u.handler <> ALL (ARRAY(SELECT handler FROM meshwork.paused_handlers)) AS free
                FROM (
                    SELECT coalesce(u.run_at_ms > c.unix_ms, false) OR coalesce(u.delay_ms > 0, false) OR ",
            $waits,
            " AS later
                ) due
             ) l",
            needed_lease!(),
            " ON CONFLICT DO NOTHING
              RETURNING id, CASE WHEN started IS NULL THEN state ELSE 3 END::smallint"
        )
    };
}
pub(super) const INSERT_STATES: &str = insert_states!("", "", "", "", "false", "");
/// The same for jobs that ask something of others. Answers also which unique key each has, with all that it is of.
pub(super) const INSERT_ASKING: &str = concat!(
    insert_states!(
        ", unique_of, unique_key, serial_key, waits_for, awaited",
        ", u.unique_of, u.unique_key, u.serial_key, u.waits_for, u.awaited",
        ", $14::text[], $15::text[], $16::text[], $17::int[], $18::boolean[]",
        ", unique_of, unique_key, serial_key, waits_for, awaited",
        "u.serial_key IS NOT NULL OR u.waits_for > 0",
        " + CASE WHEN u.serial_key IS NOT NULL THEN 2 ELSE 0 END + CASE WHEN u.waits_for > 0 THEN 4 ELSE 0 END"
    ),
    ", unique_of || ' ' || tenant || ' ' || unique_key"
);
/// After [`INSERT_STATES`], for those that this has inserted, or that were there before.
macro_rules! insert_jobs {
    ($arrays:literal, $names:literal, $where:literal) => {
        concat!(
            "INSERT INTO meshwork.jobs (
                id, handler, arguments, key, tenant, priority, run_at_ms, delay_ms, max_attempts, pinned,
                origin, enqueued_ms, backoff_ms, backoff_max_ms, timeout_ms, at_most_once, expires_at_ms,
                expires_after_ms, trace, queue
             )
             SELECT u.id, u.handler, u.arguments, u.key, u.tenant, u.priority, u.run_at_ms, u.delay_ms,
                u.max_attempts, u.pinned, u.origin, u.enqueued_ms, u.backoff_ms, u.backoff_max_ms, u.timeout_ms,
                u.at_most_once, u.expires_at_ms, u.expires_after_ms, u.trace, u.queue
             FROM unnest(
                $1::uuid[], $2::text[], $3::text[], $4::text[], $5::text[], $6::smallint[], $7::bigint[],
                $8::bigint[], $9::bigint[], $10::boolean[], $11::text[], $12::bigint[], $13::bigint[],
                $14::bigint[], $15::bigint[], $16::boolean[], $17::bigint[], $18::bigint[],
                $19::text[], $20::text[]",
            $arrays,
            "
             ) u(
                id, handler, arguments, key, tenant, priority, run_at_ms, delay_ms, max_attempts, pinned,
                origin, enqueued_ms, backoff_ms, backoff_max_ms, timeout_ms, at_most_once, expires_at_ms,
                expires_after_ms, trace, queue",
            $names,
            "
             )
             WHERE EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = u.id",
            $where,
            ") ON CONFLICT (id) DO NOTHING"
        )
    };
}
pub(super) const INSERT_JOBS: &str = insert_jobs!("", "", "");
/// After [`INSERT_ASKING`]: of several with one id, it may have passed by those whose unique key another has.
pub(super) const INSERT_ASKING_JOBS: &str = insert_jobs!(
    ", $21::text[]",
    ", unique_key",
    " AND s.unique_key IS NOT DISTINCT FROM u.unique_key
      AND (s.unique_key IS NULL OR s.unique_of = u.handler AND s.tenant = u.tenant)"
);
/// The claims `u` that their owner holds, or held in a generation that still is the newest. The number is
/// that of a start. What is added to the state, here and below, keeps the partial indexes out of a look-up by id:
/// where few jobs are claimed, the planner would take all of them for a shorter way.
macro_rules! claims {
    () => {
        " FROM unnest($1::uuid[], $2::bigint[], $3::int[], $4::bigint[], $5::bigint[]) WITH ORDINALITY
            u(id, token, owner, generation, number, nth)
          JOIN meshwork.nodes n ON n.seq = u.owner AND n.generation = u.generation
          WHERE s.id = u.id AND s.token = u.token AND s.state + 0 = 2 AND s.owner = u.owner"
    };
}
/// Not one that has expired, and not in a queue that is paused.
pub(super) const START: &str = concat!(
    "UPDATE meshwork.job_states s SET started = u.number, attempts = s.attempts + 1",
    claims!(),
    " AND s.started IS NULL AND NOT n.reaped
      AND s.handler <> ALL (ARRAY(SELECT handler FROM meshwork.paused_handlers)) AND (
          s.expires_ms IS NULL OR s.expires_ms > (
              SELECT CASE s.expires_by WHEN 0 THEN c.unix_ms ELSE c.steady_ms END FROM meshwork.clock() c
          )
      ) RETURNING u.nth"
);
/// Those that were not started because their queue is paused go back to it.
pub(super) const HOLD_BACK: &str = concat!(
    "UPDATE meshwork.job_states s SET state = 1, owner = NULL, token = s.token + 1",
    claims!(),
    " AND s.started IS NULL AND NOT n.reaped
      AND s.handler = ANY (ARRAY(SELECT handler FROM meshwork.paused_handlers))"
);
/// Where the job was cancelled while it ran, it does not wait again.
pub(super) const UNSTART: &str = concat!(
    "UPDATE meshwork.job_states s SET
        state = CASE WHEN s.cancelled THEN 7 ELSE 1 END,
        finished_ms = CASE WHEN s.cancelled THEN (SELECT unix_ms FROM meshwork.clock()) END,
        owner = NULL, started = NULL, token = s.token + 1, attempts = s.attempts - 1",
    claims!(),
    " AND s.started IS NOT NULL RETURNING u.nth, s.serial_key IS NOT NULL OR s.awaited"
);
pub(super) const RELEASE: &str = concat!(
    "UPDATE meshwork.job_states s SET state = 1, owner = NULL, token = s.token + 1",
    claims!(),
    " AND s.started IS NULL RETURNING u.nth"
);
pub(super) const HAND_ON: &str = "
    UPDATE meshwork.job_states s SET owner = u.taker, token = s.token + 1
    FROM unnest($1::uuid[], $2::bigint[], $3::int[], $4::bigint[], $5::int[], $6::bigint[])
        WITH ORDINALITY u(id, token, owner, generation, taker, taker_generation, nth)
    JOIN meshwork.nodes n ON n.seq = u.owner AND n.generation = u.generation
    JOIN meshwork.nodes t ON t.seq = u.taker AND t.generation = u.taker_generation AND NOT t.reaped
    WHERE s.id = u.id AND s.token = u.token AND s.state + 0 = 2 AND s.owner = u.owner
        AND s.started IS NULL
    RETURNING u.nth";
/// An end is succeeded (4), dead (6), cancelled (7), or failed (5) and due again; but not where the job was
/// cancelled meanwhile. The node lives that says so: no run that it ends has taken it down.
pub(super) const FINISH: &str = "
    UPDATE meshwork.job_states s SET
        state = CASE WHEN u.state = 5 AND s.cancelled THEN 7 ELSE u.state END,
        cause = u.cause,
        owner = CASE WHEN u.state = 5 THEN NULL ELSE s.owner END,
        started = CASE WHEN u.state = 5 THEN NULL ELSE s.started END,
        attempts = s.attempts - u.uncounted,
        due_ms = CASE WHEN u.state = 5
            THEN c.steady_ms + least(u.delay_ms, 9223372036854775807 - c.steady_ms) ELSE s.due_ms END,
        due_by = CASE WHEN u.state = 5 THEN 1 ELSE s.due_by END,
        expires_ms = CASE WHEN u.state = 5 THEN NULL ELSE s.expires_ms END,
        suspect = false,
        finished_ms = CASE WHEN u.state = 5 AND NOT s.cancelled THEN NULL ELSE c.unix_ms END,
        result = CASE WHEN u.state = 4 THEN u.words END,
        error = CASE WHEN u.state = 4 THEN NULL WHEN u.state = 7 THEN s.error ELSE u.words END
    FROM unnest($1::uuid[], $2::bigint[], $3::smallint[], $4::int[], $5::bigint[], $6::text[], $7::smallint[])
        WITH ORDINALITY u(id, token, state, uncounted, delay_ms, words, cause, nth)
    CROSS JOIN meshwork.clock() c
    WHERE s.id = u.id AND s.token = u.token AND s.state + 0 = 2 AND s.started IS NOT NULL
    RETURNING u.nth, s.serial_key IS NOT NULL OR s.awaited";
/// One that runs is marked, and its node told.
pub(super) const CANCEL: &str = "
    UPDATE meshwork.job_states s SET
        cancelled = true,
        state = CASE WHEN s.state = 2 AND s.started IS NOT NULL THEN 2 ELSE 7 END,
        owner = CASE WHEN s.state = 2 AND s.started IS NOT NULL THEN s.owner END,
        finished_ms = CASE WHEN s.state = 2 AND s.started IS NOT NULL THEN NULL ELSE c.unix_ms END
    FROM unnest($1::uuid[]) WITH ORDINALITY u(id, nth) CROSS JOIN meshwork.clock() c
    WHERE s.id = u.id AND s.state + 0 IN (0, 1, 2, 5)
    RETURNING u.nth, s.serial_key IS NOT NULL OR s.awaited, (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.owner)";
pub(super) const WHOLE: &str = concat!(
    "SELECT ",
    whole_job!(),
    " FROM unnest($1::uuid[]) u(id) JOIN meshwork.job_states s ON s.id = u.id
      JOIN meshwork.jobs j ON j.id = u.id CROSS JOIN meshwork.clock() c"
);
/// Puts the errors of attempts that end now on record, of claims that run.
pub(super) const NOTE_ERRORS: &str = "
    INSERT INTO meshwork.attempt_errors (job, token, attempt, node, at_ms, error)
    SELECT s.id, s.token, s.attempts, s.owner, c.unix_ms, u.words
    FROM unnest($1::uuid[], $2::bigint[], $3::text[]) u(id, token, words)
    CROSS JOIN meshwork.clock() c JOIN meshwork.job_states s ON s.id = u.id
    WHERE s.token = u.token AND s.state + 0 = 2 AND s.started IS NOT NULL
    ON CONFLICT (job, token) DO UPDATE SET error = excluded.error, at_ms = excluded.at_ms";
/// Keeps the last `$2` of each job.
pub(super) const FORGET_ERRORS: &str = "
    DELETE FROM meshwork.attempt_errors e WHERE e.job = ANY ($1::uuid[]) AND e.token <= (
        SELECT o.token FROM meshwork.attempt_errors o WHERE o.job = e.job
        ORDER BY o.token DESC LIMIT 1 OFFSET $2
    )";
/// Behind those of its serial key, until it is seen whether there are any. Who has waited for them does not again; so
/// first all have to hear of the end.
pub(super) const REPLAY: &str = "
    UPDATE meshwork.job_states s SET
        state = CASE WHEN s.serial_key IS NULL THEN 1 ELSE 0 END,
        due_by = CASE WHEN s.serial_key IS NULL THEN 1 ELSE 3 END,
        due_ms = c.steady_ms, owner = NULL, started = NULL, token = s.token + 1, attempts = 0, crashes = 0,
        lapses = 0, error = NULL, finished_ms = NULL, cause = 0, cancelled = false, suspect = false,
        expires_by = NULL, expires_ms = NULL, progress = NULL
    FROM unnest($1::uuid[]) WITH ORDINALITY u(id, nth) CROSS JOIN meshwork.clock() c
    WHERE s.id = u.id AND s.state + 0 IN (6, 7) AND (s.unique_key IS NULL OR NOT EXISTS (
        SELECT FROM meshwork.job_states o
        WHERE o.unique_of = s.unique_of AND o.tenant = s.tenant AND o.unique_key = s.unique_key
            AND o.state IN (0, 1, 2, 5)
    )) AND NOT EXISTS (
        SELECT FROM meshwork.prerequisites p WHERE p.other = s.id AND p.is_noted AND NOT p.has_ended
    )
    RETURNING u.nth, s.serial_key IS NOT NULL OR s.awaited";
/// Of jobs that run, and of no others: the transaction of a handler that has returned may be ending one.
pub(super) const NOTE_PROGRESS: &str = "
    WITH runs AS MATERIALIZED (
        SELECT s.id, u.progress
        FROM unnest($1::uuid[], $2::bigint[], $3::text[]) u(id, token, progress)
        JOIN meshwork.job_states s ON s.id = u.id
        WHERE s.token = u.token AND s.state + 0 = 2 AND s.started IS NOT NULL FOR NO KEY UPDATE OF s SKIP LOCKED
    )
    UPDATE meshwork.job_states s SET progress = r.progress FROM runs r WHERE s.id = r.id RETURNING 1";
/// Removes up to `$3` jobs that ended in state `$1` at least `$2` ago, with all that is known of them; but none that
/// another has waited for which has not ended. Where the first that is left of a serial key is behind, nobody has
/// settled the end of the one before it yet, and by that job's row nobody can any more: so it is left unsettled itself.
pub(super) const PRUNE: &str = "
    WITH old AS MATERIALIZED (
        SELECT s.id FROM meshwork.job_states s
        WHERE s.state = $1::smallint
            AND s.finished_ms <= (SELECT least(unix_ms, steady_ms) - $2::bigint FROM meshwork.clock())
            AND NOT (s.awaited AND EXISTS (
                SELECT FROM (SELECT job FROM meshwork.prerequisites WHERE other = s.id OFFSET 0) p
                JOIN meshwork.job_states w ON w.id = p.job WHERE w.state + 0 NOT IN (4, 6, 7) OFFSET 0
            ))
        ORDER BY s.finished_ms LIMIT $3 FOR UPDATE OF s SKIP LOCKED
    ),
    next AS (
        INSERT INTO meshwork.unsettled (job)
        SELECT l.id FROM meshwork.job_states o
        CROSS JOIN LATERAL (
            SELECT s.id, s.due_by FROM meshwork.job_states s
            WHERE s.tenant = o.tenant AND s.serial_key = o.serial_key AND s.state IN (0, 1, 2, 5)
            ORDER BY s.due_by & 2, s.seq LIMIT 1
        ) l
        WHERE o.id = ANY (ARRAY(SELECT id FROM old)) AND o.serial_key IS NOT NULL AND l.due_by & 2 = 2
    ),
    waits AS (DELETE FROM meshwork.prerequisites WHERE job = ANY (ARRAY(SELECT id FROM old))),
    awaited AS (DELETE FROM meshwork.prerequisites WHERE other = ANY (ARRAY(SELECT id FROM old)) AND has_ended),
    errors AS (DELETE FROM meshwork.attempt_errors WHERE job = ANY (ARRAY(SELECT id FROM old))),
    bodies AS (DELETE FROM meshwork.jobs WHERE id = ANY (ARRAY(SELECT id FROM old)))
    DELETE FROM meshwork.job_states WHERE id = ANY (ARRAY(SELECT id FROM old)) RETURNING 1";
