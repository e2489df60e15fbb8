//! Releases the jobs that wait for a finished job.
//!
//! When a job finishes for any reason, the next job with its serial key is released, and its
//! dependants become due or fail. This is done in Rust because an SQL trigger would add about a
//! tenth to the cost of every job, including jobs without a serial key.
//!
//! The `due_by` column has [`BEHIND`](super::serial_keys::BEHIND) added while a job waits for its serial key, and
//! [`AFTER`](super::prerequisites::AFTER) while it waits for prerequisites. Both hide the job from
//! queries for due jobs. Every request that can finish a job makes sure that the first unfinished
//! job of each serial key is released, unless a flow [holds](crate::store::sqlite::flows::holds) the key.

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::bounds::SETTLE_MAX;
use rusqlite::OptionalExtension;

use super::debounce;
use super::prerequisites::{AFTER, settle};
use super::serial_keys::{FOLLOW, FOLLOW_JOB};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::flows::family;

/// Selects the greatest `due_by` of the jobs that wait for other jobs.
pub(crate) const ANY_BEHIND: &str = sql!("
    SELECT due_by FROM job_states INDEXED BY behind
    WHERE state = " SCHEDULED " AND due_by >= 2 ORDER BY due_by DESC LIMIT 1");
pub(super) const SEQ: &str = "SELECT seq FROM jobs WHERE id = ?1";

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
