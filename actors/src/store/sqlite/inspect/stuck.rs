//! Executes [`FindStuck`].

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::Postponement;
use meshwork_protocol::store::inspect::stuck::{FindStuck, StuckCandidate, StuckReason};
use rusqlite::{Params, Row};

use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

/// Reads the first `?2` rows of an index, and selects those that meet a condition. A job's error is
/// returned only if its postponement is `?1`.
macro_rules! suspects {
    ([$($rows:tt)+] $($condition:tt)+) => {
        sql!("
            SELECT (SELECT id FROM jobs j WHERE j.seq = s.seq), handler, attempts, state = " FAILED ",
                tenant, serial_key, iif(postponement = ?1, error, NULL)
            FROM (
                SELECT seq, handler, attempts, state, due_ms, tenant, serial_key, error, postponement
                FROM job_states INDEXED BY " $($rows)+ " LIMIT ?2
            ) s WHERE " $($condition)+)
    };
}

const IN_HELD: &str =
    suspects!(["held WHERE state IN (" CLAIMED ", " RUNNING ")"] "error IS NOT NULL");
const IN_SET_ASIDE: &str = suspects!(["set_aside WHERE state >= " FAILED " ORDER BY seq DESC"]
    "state = " FAILED " AND error IS NOT NULL AND " {NOT_DISTANT("due_ms", "?3")});
const IN_QUEUED: &str =
    suspects!(["due WHERE state = " QUEUED " AND handler = ?3"] "error IS NOT NULL");
const IN_LATER: &str = suspects!(["later WHERE state IN (" SCHEDULED ", " FAILED ") AND handler = ?3 AND due_by = " MONOTONIC " AND " {NOT_DISTANT("due_ms", "?4")}]
    "state = " FAILED " AND error IS NOT NULL");
/// Selects jobs that have waited for their serial key since `?4`. `?5` is true if that time is on
/// the monotonic clock.
const IN_BEHIND: &str = suspects!(["later WHERE state IN (" SCHEDULED ", " FAILED ") AND handler = ?3 AND due_by = " BEHIND " + ?5 AND due_ms <= ?4"]
    "serial_key IS NOT NULL");
const HALTED: &str = suspects!(["later WHERE state IN (" SCHEDULED ", " FAILED ") AND handler = ?3 AND due_by = " MONOTONIC " AND " {IS_DISTANT("due_ms", "?4")}]
    "state = " FAILED);
const DEAD_COMPENSATIONS: &str = sql!("
    SELECT (SELECT id FROM jobs j WHERE j.seq = s.seq), s.handler, s.attempts, 0, s.tenant, s.serial_key,
        iif(s.postponement = ?1, s.error, NULL)
    FROM (SELECT seq FROM meshwork_dead_undos ORDER BY seq DESC LIMIT ?2) d
    CROSS JOIN job_states s ON s.seq = d.seq WHERE s.state = " DEAD);

fn suspect(row: &Row<'_>, is_behind: bool) -> rusqlite::Result<StuckCandidate> {
    let text = |at: usize| row.get::<_, Option<String>>(at);
    Ok(StuckCandidate {
        job: JobId::from_bytes(row.get(0)?),
        lane: row.get(1)?,
        attempts: row.get(2)?,
        backs_off: row.get(3)?,
        is_behind,
        stop: None,
        key: text(4)?.zip(text(5)?),
        error: text(6)?.map(Into::into),
    })
}

/// Returns the possibly stuck jobs that `sql` selects, skipping damaged rows.
fn all(
    tx: &Tx<'_>,
    sql: &str,
    of: impl Params,
    is_behind: bool,
) -> rusqlite::Result<Vec<StuckCandidate>> {
    let mut read = tx.connection.prepare_cached(sql)?;
    let rows = read.query_map(of, |row| Ok(suspect(row, is_behind).ok()))?;
    rows.filter_map(Result::transpose).collect()
}

impl Operation for FindStuck {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (kind, depth, monotonic_ms) = (
            Postponement::UnreadableState.number(),
            self.depth as i64,
            number(tx.now.monotonic_ms),
        );
        let mut found = all(tx, IN_HELD, (kind, self.held_max as i64), false)?;
        found.extend(all(tx, IN_SET_ASIDE, (kind, self.failed_max as i64, monotonic_ms), false)?);
        let dead = all(tx, DEAD_COMPENSATIONS, (kind, self.compensations_max as i64), false)?;
        found.extend(
            dead.into_iter()
                .map(|it| StuckCandidate { stop: Some(StuckReason::DeadCompensation), ..it }),
        );
        for lane in &self.lanes {
            let halted = all(tx, HALTED, (kind, depth, lane.id, monotonic_ms), false)?;
            found.extend(
                halted
                    .into_iter()
                    .map(|it| StuckCandidate { stop: Some(StuckReason::Halted), ..it }),
            );
            found.extend(all(tx, IN_QUEUED, (kind, depth, lane.id), false)?);
            found.extend(all(tx, IN_LATER, (kind, depth, lane.id, monotonic_ms), false)?);
            for (now_ms, is_monotonic) in [(tx.now.monotonic_ms, true), (tx.now.unix_ms, false)] {
                let until_ms = number(now_ms) - self.behind_for.as_millis() as i64;
                found.extend(all(
                    tx,
                    IN_BEHIND,
                    (kind, depth, lane.id, until_ms, is_monotonic),
                    true,
                )?);
            }
        }
        Ok(Ok(found))
    }
}
