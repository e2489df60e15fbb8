//! Cancels the jobs that have not started before their expiry.

use meshwork_protocol::store::bounds::{EXPIRE_MAX, SETTLE_MAX};
use meshwork_protocol::store::clock::ClockKind;

use super::failures::report_deaths;
use super::settle::rows_may_have_ended;
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;

pub(crate) const EXPIRED: &str = sql!("
    SELECT seq FROM job_states INDEXED BY expiring
    WHERE started = 0 AND state IN (" SCHEDULED ", " QUEUED ", " CLAIMED ") AND expires_by = ?1 AND expires_ms <= ?2
    ORDER BY expires_ms, seq LIMIT ?3");

const EXPIRE: &str = sql!("
    UPDATE job_states SET state = " CANCELLED ", cause = " EXPIRED ", owner = NULL, finished_ms = ?2
    WHERE seq = ?1 AND state IN (" SCHEDULED ", " QUEUED ", " CLAIMED ") AND expires_ms <= iif(expires_by = 0, ?2, ?3)");
const UNSETTLED: &str = "SELECT seq FROM untold LIMIT ?1";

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
    expire_if_late(tx, &rows)?;
    rows_may_have_ended(tx, rows.into_iter().chain(untold))
}

/// Cancels those of the jobs that are past their expiry. Returns `true` if any was cancelled, in
/// which case the caller has to settle the jobs.
pub(crate) fn expire_if_late(tx: &Tx<'_>, seqs: &[i64]) -> rusqlite::Result<bool> {
    let (unix_ms, monotonic_ms) = (number(tx.present.unix_ms), number(tx.present.monotonic_ms));
    let mut expired = Vec::new();
    for &seq in seqs {
        if tx.connection.prepare_cached(EXPIRE)?.execute((seq, unix_ms, monotonic_ms))? == 1 {
            expired.push(seq);
        }
    }
    let is_any = !expired.is_empty();
    report_deaths(tx, expired).map(|()| is_any)
}
