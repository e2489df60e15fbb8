//! Enqueues the jobs of [failure handlers](meshwork_protocol::store::jobs::failures).

use meshwork_protocol::id::{HandlerName, NodeId};
use meshwork_protocol::store::Insert;
use meshwork_protocol::store::jobs::failures::Death;

use super::defaults::has_failure_handler;
use super::due::is_invalid_row;
use super::rows::{BY_SEQ, claimed_job};
use crate::store::sqlite::columns::name;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, infallible};

const DEAD_JOB: &str = sql!("
    SELECT h.name, n.id, iif(s.state = " DEAD ", s.error, NULL)
    FROM job_states s CROSS JOIN handlers h ON h.seq = s.handler CROSS JOIN nodes n ON n.seq = s.affinity
    WHERE s.seq = ?1");

/// Reports the jobs `seqs`, which have just died or expired.
pub(crate) fn report_deaths(tx: &Tx<'_>, mut seqs: Vec<i64>) -> rusqlite::Result<()> {
    seqs.sort_unstable();
    seqs.into_iter().try_for_each(|seq| match report(tx, seq) {
        // A row that cannot be read must not fail the other jobs of the request.
        Err(error) if is_invalid_row(&error) => Ok(()),
        other => other,
    })
}

fn report(tx: &Tx<'_>, seq: i64) -> rusqlite::Result<()> {
    let (handler, affinity, error): (_, _, Option<String>) =
        tx.connection.prepare_cached(DEAD_JOB)?.query_row([seq], |row| {
            Ok((name(row, 0, HandlerName::new)?, name(row, 1, NodeId::new)?, row.get(2)?))
        })?;
    if !has_failure_handler(tx, &handler)? {
        return Ok(());
    }
    let job = tx.connection.prepare_cached(BY_SEQ)?.query_row([seq], |row| claimed_job(tx, row))?;
    let death =
        Death { job: &job.spec, token: job.token, error: error.as_deref(), affinity: &affinity };
    infallible(Insert::by_store(death.report(tx.now.unix_ms).into_iter().collect()).execute(tx)?)?;
    tx.released(job.spec.priority);
    Ok(())
}
