//! Releases the jobs of a generation that has ended, as [`CrashRule`] decides.

use meshwork_protocol::job::JobState;
use meshwork_protocol::store::Reaped;
use meshwork_protocol::store::jobs::attempts::ATTEMPT_ERRORS_MAX;
use meshwork_protocol::store::nodes::recovery::{
    Charges, CrashRule, HeldJob, LeaseEnd, Orphaned, Strike, Strikes,
};
use uuid::Uuid;

use crate::store::postgres::connection::{PgConnection, PgError};
use crate::store::postgres::jobs::transactions::transaction_lock;
use crate::store::postgres::maintenance::leave_unsettled;
use crate::store::postgres::query::query;
use crate::store::postgres::rows::{job_id, uuid};

/// Locks the jobs that a node holds, and returns them oldest first.
const HELD: &str = "
    SELECT held.id, held.started, held.crashes, held.lapses, held.attempts >= j.max_attempts,
        j.at_most_once OR j.max_attempts = 1, held.cancelled, held.serial_key IS NOT NULL OR held.awaited,
        (j.pinned AND j.key = held.serial_key) IS TRUE, held.suspect, held.strikes,
        held.has_steps IS TRUE AND EXISTS (SELECT FROM meshwork.steps w WHERE w.job = held.id OFFSET 0)
    FROM (
        SELECT * FROM ONLY meshwork.job_states s
        WHERE s.state = {CLAIMED} AND s.owner = $1 AND (s.expires_ms IS NULL OR NOT meshwork.is_being_expired(s))
        ORDER BY s.id FOR UPDATE
    ) held JOIN meshwork.jobs j ON j.id = held.id ORDER BY held.seq";
const REQUEUE: &str = "
    UPDATE ONLY meshwork.job_states s SET
        state = u.state, owner = NULL, started = NULL, token = s.token + 1,
        expires_ms = CASE WHEN u.begun THEN NULL ELSE s.expires_ms END,
        cause = u.cause, crashes = u.crashes, lapses = u.lapses, attempts = s.attempts - u.uncounted,
        error = coalesce(u.error, s.error), postponement = CASE WHEN u.error IS NULL THEN s.postponement END,
        finished_ms = CASE WHEN u.state IN ({DEAD}, {CANCELLED}) THEN c.unix_ms END,
        due_ms = CASE WHEN u.state = {FAILED} THEN c.steady_ms + u.delay_ms ELSE s.due_ms END,
        due_by = CASE WHEN u.state = {FAILED} THEN {MONOTONIC_CLOCK} ELSE s.due_by END,
        suspect = s.suspect OR u.suspect, strikes = u.strikes
    FROM unnest($1::uuid[], $2::smallint[], $3::int[], $4::int[], $5::int[], $6::text[], $7::boolean[],
        $8::smallint[], $9::bigint[], $10::boolean[], $11::int[])
        u(id, state, crashes, lapses, uncounted, error, begun, cause, delay_ms, suspect, strikes)
    CROSS JOIN meshwork.clock() c
    WHERE s.id = u.id";
const NOTE_STRIKES: &str = "UPDATE meshwork.nodes SET struck = $2 WHERE seq = $1";
/// Removes one strike from each of the jobs `$1`. Locked jobs are skipped, because a registration
/// must not wait for a node that may be frozen.
const WITHDRAW_STRIKES: &str = "
    UPDATE ONLY meshwork.job_states s SET
        strikes = greatest(s.strikes - 1, 0), suspect = s.suspect AND s.id <> ALL ($2),
        crashes = greatest(s.crashes - (s.id = ANY ($3))::int, 0)
    WHERE s.id = ANY (ARRAY(
        SELECT o.id FROM ONLY meshwork.job_states o WHERE o.id = ANY ($1) AND o.finished_ms IS NULL FOR UPDATE SKIP LOCKED
    ))";
/// Terminates the handler transactions that hold the attempt locks `$1`. The handlers' process may
/// be frozen while other sessions wait for the rows that those transactions have written.
const END_TRANSACTIONS: &str =
    "SELECT pg_terminate_backend(pid) FROM meshwork.attempt_holders($1) pid";
const NOTE_ORPHANS: &str = "
    INSERT INTO meshwork.attempt_errors (job, token, attempt, node, at_ms, error, started_ms)
    SELECT s.id, s.token, s.attempts, s.owner, c.unix_ms, u.error, s.started_ms
    FROM unnest($1::uuid[], $2::text[]) u(id, error) CROSS JOIN meshwork.clock() c
    JOIN ONLY meshwork.job_states s ON s.id = u.id
    ON CONFLICT (job, token) DO UPDATE SET error = excluded.error, at_ms = excluded.at_ms";
/// Keeps the last `$2` errors of each job.
const FORGET_ERRORS: &str = "
    DELETE FROM meshwork.attempt_errors e WHERE e.job = ANY ($1) AND e.token <= (
        SELECT o.token FROM meshwork.attempt_errors o WHERE o.job = e.job ORDER BY o.token DESC LIMIT 1 OFFSET $2
    )";

/// Requeues or ends all jobs of a node whose lease is locked.
pub(crate) async fn orphan(
    conn: &PgConnection,
    node: i32,
    end: LeaseEnd,
) -> Result<Reaped, PgError> {
    let ended = "SELECT slots, foretold FROM meshwork.nodes WHERE seq = $1";
    let [of_node, rows] = conn.run([query!(ended, node), query!(HELD, node)]).await?;
    let (slots, declared_end): (i64, i16) = of_node
        .first()
        .map_or(Ok((0, 0)), |row| Ok::<_, PgError>((row.try_get(0)?, row.try_get(1)?)))?;
    let declared_end = u8::try_from(declared_end).ok().and_then(LeaseEnd::from_number);
    let (mut ids, mut held, mut followed, mut locks) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for row in &rows {
        ids.push(job_id(row.try_get(0)?));
        let started: Option<i64> = row.try_get(1)?;
        let (crashes, lapses): (i32, i32) = (row.try_get(2)?, row.try_get(3)?);
        let charges = Charges { crashes: crashes.unsigned_abs(), lapses: lapses.unsigned_abs() };
        let (is_last, runs_once, is_cancelled) =
            (row.try_get(4)?, row.try_get(5)?, row.try_get(6)?);
        let started = started.map(i64::unsigned_abs);
        let (is_message, is_suspect) = (row.try_get(8)?, row.try_get(9)?);
        held.push(HeldJob {
            started,
            charges,
            strikes: row.try_get::<_, i32>(10)?.unsigned_abs(),
            is_last,
            runs_once,
            is_cancelled,
            is_message,
            is_suspect,
            is_flow: row.try_get(11)?,
        });
        let id: Uuid = row.try_get(0)?;
        if row.try_get(7)? {
            followed.push(id);
        }
        if started.is_some() {
            locks.push(transaction_lock(&job_id(id), None));
        }
    }
    let (mut reaped, mut strikes) = (Reaped::default(), Strikes::default());
    if ids.is_empty() {
        return Ok(reaped);
    }
    let rule: CrashRule = conn.database.options().crash_rule;
    let slots = u32::try_from(slots).unwrap_or(u32::MAX);
    let orphans = rule.orphan(declared_end.unwrap_or(end), slots, &held);
    for (id, orphaned) in ids.iter().zip(&orphans) {
        reaped.add(*id, orphaned);
        strikes.add(*id, orphaned);
    }
    let failed = ids
        .iter()
        .zip(&orphans)
        .filter_map(|(id, orphan)| Some((uuid(id), orphan.error.as_deref()?)));
    let (failed, errors): (Vec<_>, Vec<&str>) = failed.unzip();
    if !failed.is_empty() {
        conn.run([
            query!(NOTE_ORPHANS, failed.clone(), errors),
            query!(FORGET_ERRORS, failed, ATTEMPT_ERRORS_MAX as i64),
        ])
        .await?;
    }
    let of = |read: fn(&Orphaned) -> i32| orphans.iter().map(read).collect::<Vec<i32>>();
    conn.run([
        query!(
            REQUEUE,
            ids.iter().map(uuid).collect::<Vec<_>>(),
            orphans.iter().map(|orphan| i16::from(orphan.state.number())).collect::<Vec<_>>(),
            of(|orphan| i32::try_from(orphan.charges.crashes).unwrap_or(i32::MAX)),
            of(|orphan| i32::try_from(orphan.charges.lapses).unwrap_or(i32::MAX)),
            of(|orphan| i32::from(orphan.is_uncounted)),
            orphans.iter().map(|orphan| orphan.error.as_deref()).collect::<Vec<_>>(),
            orphans.iter().map(|orphan| orphan.had_begun).collect::<Vec<_>>(),
            orphans
                .iter()
                .map(|orphan| orphan.cause().map_or(0, |cause| cause as i16))
                .collect::<Vec<_>>(),
            orphans.iter().map(|orphan| orphan.delay_ms().cast_signed()).collect::<Vec<_>>(),
            orphans.iter().map(|orphan| orphan.is_suspect).collect::<Vec<_>>(),
            of(|orphan| i32::try_from(orphan.strikes).unwrap_or(i32::MAX)),
        ),
        query!(NOTE_STRIKES, node, strikes.encode()),
    ])
    .await?;
    let dead = ids.iter().zip(&orphans).filter(|(_, it)| it.state == JobState::Dead);
    let dead: Vec<Uuid> = dead.map(|(id, _)| uuid(id)).collect();
    if !dead.is_empty() {
        conn.run([query!("SELECT meshwork.report_deaths($1)", dead)]).await?;
    }
    if !followed.is_empty() {
        conn.run([leave_unsettled(followed)]).await?;
    }
    if !locks.is_empty() {
        conn.run([query!(END_TRANSACTIONS, locks)]).await?;
    }
    Ok(reaped)
}

/// Withdraws the `stored` strikes of a lease whose process has registered again.
pub(super) async fn withdraw_strikes(
    conn: &PgConnection,
    stored: Option<&str>,
) -> Result<(), PgError> {
    let Strikes(strikes) = Strikes::decode(stored);
    let all: Vec<Uuid> = strikes.iter().map(|(job, _)| uuid(job)).collect();
    let with = |kind: Strike| -> Vec<Uuid> {
        strikes.iter().filter(|it| it.1 == kind).map(|(job, _)| uuid(job)).collect()
    };
    if !all.is_empty() {
        conn.run([query!(WITHDRAW_STRIKES, all, with(Strike::Suspected), with(Strike::Charged))])
            .await?;
    }
    Ok(())
}
