//! Runs the jobs of a serial key one at a time, by keeping all but the front job waiting.
//!
//! In a store with flows, [`holds`] advances the keys instead, because a flow can hold its key.

use meshwork_protocol::job::JobSpec;

use crate::store::sqlite::database::Tx;
use crate::store::sqlite::flows::holds;

/// The flag in `due_by` of a job that waits for its serial key. The statements below use its
/// literal value.
pub(crate) const BEHIND: u8 = 2;

pub(crate) const IS_BEHIND: &str = "
    SELECT 1 FROM job_states INDEXED BY serial_keys
    WHERE tenant = ?1 AND serial_key = ?2 AND finished_ms IS NULL";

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

/// Returns whether a job that is inserted now has to wait for its serial key.
pub(crate) fn is_behind(tx: &Tx<'_>, spec: &JobSpec) -> rusqlite::Result<bool> {
    let Some(key) = &spec.terms.serial else { return Ok(false) };
    let tenant = spec.tenant.as_str();
    Ok(tx.connection.prepare_cached(IS_BEHIND)?.exists((tenant, key))?
        || holds::is_held(tx, tenant, key)?)
}
