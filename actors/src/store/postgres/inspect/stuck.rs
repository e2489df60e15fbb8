//! Executes [`FindStuck`].

use meshwork_protocol::job::Postponement;
use meshwork_protocol::store::inspect::stuck::{FindStuck, StuckCandidate, StuckReason};
use tokio_postgres::Row;

use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, job_id, millis};

/// Selects jobs that may be stuck. Each branch of the union reads the first entries of one index.
const STUCK: &str = "
    WITH c AS MATERIALIZED (SELECT * FROM meshwork.clock())
    SELECT s.id, s.handler, s.attempts::bigint, s.state = {FAILED}, s.is_behind, s.tenant, s.serial_key,
        CASE WHEN s.postponement = $1 THEN s.error END, s.state = {DEAD},
        NOT s.is_behind AND {IS_HALTED(s, (SELECT steady_ms FROM c))}
    FROM (
        (SELECT s.*, false AS is_behind FROM ONLY meshwork.job_states s WHERE s.state = {CLAIMED} ORDER BY s.claimed_in LIMIT $5)
        UNION ALL SELECT f.*, false FROM c CROSS JOIN (
            SELECT s.* FROM ONLY meshwork.job_states s WHERE s.state >= {FAILED} ORDER BY s.seq DESC LIMIT $6
        ) f WHERE f.state = {FAILED} AND {NOT_DISTANT(f, c.steady_ms)}
        UNION ALL SELECT u.*, false FROM (SELECT job FROM meshwork.dead_undos ORDER BY job DESC LIMIT $7) d
        CROSS JOIN LATERAL (SELECT s.* FROM ONLY meshwork.job_states s WHERE s.id = d.job OFFSET 0) u WHERE u.state = {DEAD}
        UNION ALL SELECT w.* FROM c CROSS JOIN unnest($3::integer[]) l(lane) CROSS JOIN LATERAL (
            (
                SELECT s.*, false FROM ONLY meshwork.job_states s
                WHERE s.state = {QUEUED} AND s.handler + 0 = l.lane ORDER BY s.priority DESC, s.tenant, s.due_ms LIMIT $4
            ) UNION ALL (
                SELECT s.*, false FROM ONLY meshwork.job_states s
                WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = l.lane AND s.due_by = {MONOTONIC_CLOCK}
                    AND {IS_DISTANT(s, c.steady_ms)} ORDER BY s.due_ms LIMIT $4
            ) UNION ALL SELECT n.* FROM (
                VALUES ({MONOTONIC_CLOCK}, {HALT_HORIZON(c.steady_ms)}), ({BEHIND} | {MONOTONIC_CLOCK}, c.steady_ms - $2), ({BEHIND}, c.unix_ms - $2)
            ) r(due_by, until_ms) CROSS JOIN LATERAL (
                SELECT s.*, r.due_by >= {BEHIND} FROM ONLY meshwork.job_states s
                WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = l.lane AND s.due_by = r.due_by
                    AND s.due_ms <= r.until_ms ORDER BY s.due_ms LIMIT $4
            ) n
        ) w
    ) s WHERE CASE WHEN s.is_behind THEN s.serial_key IS NOT NULL ELSE s.error IS NOT NULL AND s.state <> {SCHEDULED} END";

fn suspect(row: &Row) -> Result<StuckCandidate, RowError> {
    let text = |at: usize| row.try_get::<_, Option<String>>(at);
    Ok(StuckCandidate {
        job: job_id(row.try_get(0)?),
        lane: row.try_get::<_, i32>(1)?.into(),
        attempts: u32::try_from(row.try_get::<_, i64>(2)?).unwrap_or(0),
        backs_off: row.try_get(3)?,
        is_behind: row.try_get(4)?,
        stop: if row.try_get::<_, bool>(8)? {
            Some(StuckReason::DeadCompensation)
        } else {
            row.try_get::<_, bool>(9)?.then_some(StuckReason::Halted)
        },
        key: text(5)?.zip(text(6)?),
        error: text(7)?.map(Into::into),
    })
}

impl Read for FindStuck {
    fn query(&self) -> Query<'_> {
        let lanes: Vec<i32> =
            self.lanes.iter().filter_map(|lane| lane.id.try_into().ok()).collect();
        let [depth, held, failed] =
            [self.depth, self.held_max, self.failed_max].map(|it| it as i64);
        query!(
            STUCK,
            Postponement::UnreadableState.number(),
            millis(self.behind_for),
            lanes,
            depth,
            held,
            failed,
            self.compensations_max as i64
        )
    }

    fn response(&self, rows: &[Row]) -> Result<Self::Response, RowError> {
        rows.iter().map(suspect).collect()
    }
}
