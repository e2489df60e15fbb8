//! Expires jobs, and releases the jobs that wait for a finished job.
//!
//! When a job finishes for any reason, the next job with its serial key is released, and its
//! dependants become due or fail. This is done in Rust because an SQL trigger would add about a
//! tenth to the cost of every job, including jobs without a serial key.
//!
//! The `due_by` column has [`BEHIND`] added while a job waits for its serial key, and
//! [`AFTER`](super::prerequisites::AFTER) while it waits for prerequisites. Both hide the job from
//! queries for due jobs. Every request that can finish a job makes sure that the first unfinished
//! job of each serial key is released, unless a flow [holds](crate::store::sqlite::flows::holds) the key.

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobSpec;
use meshwork_protocol::store::bounds::{EXPIRE_MAX, SETTLE_MAX};
use meshwork_protocol::store::clock::ClockKind;
use rusqlite::OptionalExtension;

use super::debounce;
use super::prerequisites::{AFTER, settle};
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::flows::{family, holds};

/// The flag in `due_by` of a job that waits for its serial key. The statements below use its
/// literal value.
pub(crate) const BEHIND: u8 = 2;

pub(crate) const IS_BEHIND: &str = "
    SELECT 1 FROM job_states INDEXED BY serial_keys
    WHERE tenant = ?1 AND serial_key = ?2 AND finished_ms IS NULL";
/// Selects the greatest `due_by` of the jobs that wait for other jobs.
pub(crate) const ANY_BEHIND: &str = sql!("
    SELECT due_by FROM job_states INDEXED BY behind
    WHERE state = " SCHEDULED " AND due_by >= 2 ORDER BY due_by DESC LIMIT 1");

/// Advances the serial key of a given job. If all of the key's unfinished jobs are waiting for the
/// key, releases the oldest job.
macro_rules! follow {
    ($ended:literal) => {
        concat!(
            "UPDATE job_states SET due_by = due_by - 2 WHERE due_by & 2 AND seq = (
                SELECT s.seq FROM job_states e CROSS JOIN job_states s INDEXED BY serial_keys
                ON s.tenant = e.tenant AND s.serial_key = e.serial_key AND s.finished_ms IS NULL
                WHERE e.seq = ",
            $ended,
            " ORDER BY s.due_by & 2, s.seq LIMIT 1)"
        )
    };
}

pub(crate) const FOLLOW: &str = follow!("?1");
pub(crate) const FOLLOW_JOB: &str = follow!("(SELECT seq FROM jobs WHERE id = ?1)");
/// Checks the front job of job `?1`'s serial key. If the front job waits for a prerequisite, it is
/// made to wait for the key again, so that [`FOLLOW`] can choose the oldest job.
pub(crate) const STEP_BACK: &str = "
    UPDATE job_states SET due_by = due_by + 2 WHERE due_by IN (4, 5) AND seq = (
        SELECT s.seq FROM job_states e CROSS JOIN job_states s INDEXED BY serial_keys
        ON s.tenant = e.tenant AND s.serial_key = e.serial_key AND s.finished_ms IS NULL AND s.due_by & 2 = 0
        WHERE e.seq = ?1
    )";
const SEQ: &str = "SELECT seq FROM jobs WHERE id = ?1";

pub(crate) const EXPIRED: &str = sql!("
    SELECT seq FROM job_states INDEXED BY expiring
    WHERE started = 0 AND state IN (" SCHEDULED ", " QUEUED ", " CLAIMED ") AND expires_by = ?1 AND expires_ms <= ?2
    ORDER BY expires_ms, seq LIMIT ?3");

const EXPIRE: &str = sql!("
    UPDATE job_states SET state = " CANCELLED ", cause = " EXPIRED ", owner = NULL, finished_ms = ?2
    WHERE seq = ?1 AND state IN (" SCHEDULED ", " QUEUED ", " CLAIMED ") AND expires_ms <= iif(expires_by = 0, ?2, ?3)");
const UNSETTLED: &str = "SELECT seq FROM untold LIMIT ?1";

/// Returns whether a job that is inserted now has to wait for its serial key.
pub(crate) fn is_behind(tx: &Tx<'_>, spec: &JobSpec) -> rusqlite::Result<bool> {
    let Some(key) = &spec.terms.serial else { return Ok(false) };
    let tenant = spec.tenant.as_str();
    Ok(tx.connection.prepare_cached(IS_BEHIND)?.exists((tenant, key))?
        || holds::is_held(tx, tenant, key)?)
}

/// Releases the jobs that wait for any of `jobs`. Entries of `jobs` that are unfinished have no
/// effect.
pub(crate) fn may_have_ended<'a>(
    tx: &Tx<'_>,
    jobs: impl IntoIterator<Item = &'a JobId>,
) -> rusqlite::Result<()> {
    if !family::is_in_use(tx)? {
        let Some(behind) = greatest_behind(tx)? else { return Ok(()) };
        if behind < AFTER && !debounce::is_in_use(tx)? {
            let mut follow = tx.connection.prepare_cached(FOLLOW_JOB)?;
            return jobs.into_iter().try_for_each(|job| follow.execute([job.as_bytes()]).map(drop));
        }
    }
    let mut seq = tx.connection.prepare_cached(SEQ)?;
    let seqs =
        jobs.into_iter().map(|job| seq.query_row([job.as_bytes()], |row| row.get(0)).optional());
    let seqs: Vec<Option<i64>> = seqs.collect::<rusqlite::Result<_>>()?;
    rows_may_have_ended(tx, seqs.into_iter().flatten())
}

/// Works like [`may_have_ended`], but identifies the jobs by seq.
pub(crate) fn rows_may_have_ended(
    tx: &Tx<'_>,
    rows: impl IntoIterator<Item = i64>,
) -> rusqlite::Result<()> {
    let (mut ended, mut room): (Vec<i64>, _) = (rows.into_iter().collect(), SETTLE_MAX);
    let has_flows = family::is_in_use(tx)?;
    if has_flows {
        family::settle(tx, &mut ended)?;
    }
    let Some(behind) = greatest_behind(tx)? else { return Ok(()) };
    let mut follow = tx.connection.prepare_cached(FOLLOW)?;
    let replaced = debounce::settle(tx, &ended)?;
    ended.extend(replaced);
    while !ended.is_empty() {
        if !has_flows {
            ended.iter().try_for_each(|seq| follow.execute([seq]).map(drop))?;
        }
        // A finished job can cause its dependants to be cancelled, and those have to be settled
        // too.
        ended = if behind < AFTER { Vec::new() } else { settle(tx, &ended, &mut room, has_flows)? };
        if has_flows {
            family::settle(tx, &mut ended)?;
        }
    }
    Ok(())
}

fn greatest_behind(tx: &Tx<'_>) -> rusqlite::Result<Option<u8>> {
    tx.connection.prepare_cached(ANY_BEHIND)?.query_row([], |row| row.get(0)).optional()
}

/// Expires the jobs that did not start in time, and continues settling finished jobs whose
/// dependants are not all updated yet.
pub(crate) fn expire(tx: &Tx<'_>) -> rusqlite::Result<()> {
    let mut expired = tx.connection.prepare_cached(EXPIRED)?;
    let mut rows = Vec::<i64>::new();
    for clock in ClockKind::ALL {
        let of = (clock as u8, number(tx.now.by(clock)), EXPIRE_MAX as i64);
        for seq in expired.query_map(of, |row| row.get(0))? {
            rows.push(seq?);
        }
    }
    let untold: Vec<i64> = tx
        .connection
        .prepare_cached(UNSETTLED)?
        .query_map([SETTLE_MAX as i64], |row| row.get(0))?
        .collect::<rusqlite::Result<_>>()?;
    if rows.is_empty() && untold.is_empty() {
        return Ok(());
    }
    let mut told = tx.connection.prepare_cached("DELETE FROM untold WHERE seq = ?1")?;
    untold.iter().try_for_each(|seq| told.execute([seq]).map(drop))?;
    rows.iter().try_for_each(|seq| expire_if_late(tx, *seq).map(drop))?;
    rows_may_have_ended(tx, rows.into_iter().chain(untold))
}

/// Cancels a job if it is past its expiry. Returns `true` if the job was cancelled, in which case
/// the caller has to settle the job.
pub(crate) fn expire_if_late(tx: &Tx<'_>, seq: i64) -> rusqlite::Result<bool> {
    let of = (seq, number(tx.present.unix_ms), number(tx.present.monotonic_ms));
    Ok(tx.connection.prepare_cached(EXPIRE)?.execute(of)? == 1)
}
