//! Reads the reasons why jobs are waiting.

use meshwork_protocol::id::{HandlerName, JobId, QueueName};
use meshwork_protocol::store::ReadWaits;
use meshwork_protocol::store::inspect::waits::WaitReasons;
use meshwork_protocol::store::limits::gates::closed_gate;
use meshwork_protocol::store::limits::rules::LimitScope;
use rusqlite::{OptionalExtension, Row};

use crate::store::sqlite::columns::name;
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::duplicates::stored_id;
use crate::store::sqlite::jobs::lookup::postponement;
use crate::store::sqlite::jobs::served::serves;
use crate::store::sqlite::limits::gates::{NAMES, with_names};
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

pub(crate) const WAITS: &str = concat!(
    sql!("
    SELECT iif(s.due_by >= 4, (
        SELECT o.id FROM prerequisites p INDEXED BY not_ended CROSS JOIN jobs o ON o.seq = p.awaited
        WHERE p.job = s.seq AND p.has_ended = 0 ORDER BY p.nth LIMIT 1
    ), NULL), iif(s.due_by & 2, (
        SELECT o.id FROM job_states f INDEXED BY serial_keys CROSS JOIN jobs o ON o.seq = f.seq
        WHERE f.tenant = s.tenant AND f.serial_key = s.serial_key AND f.finished_ms IS NULL
            AND f.due_by & 2 = 0
        UNION ALL SELECT (SELECT u.job FROM meshwork_undo_waits u WHERE u.flow = k.flow ORDER BY u.nth, u.job)
        FROM meshwork_holds k WHERE k.tenant = s.tenant AND k.serial_key = s.serial_key
    ), NULL), iif(s.state = " SCHEDULED ", s.error, NULL),
    h.queue, EXISTS (SELECT 1 FROM paused p WHERE p.queue = h.queue),
    h.name, NOT EXISTS (
        SELECT 1 FROM nodes n CROSS JOIN handler_sets x ON x.digest = n.handlers AND x.handler = h.seq
        WHERE n.reaped = 0
    ), iif(s.due_by = 3, (
        SELECT o.id FROM job_states f INDEXED BY meshwork_bursts CROSS JOIN jobs o ON o.seq = f.seq
        WHERE f.debounce_key = s.debounce_key AND (f.replaced_by IS NULL) = 1 AND f.burst IS NOT NULL
            AND f.state IN " UNFINISHED " AND (f.burst = s.burst) = (s.replaced_by IS NOT NULL)
    ), NULL) AS debounce, NOT EXISTS (
        SELECT 1 FROM nodes n CROSS JOIN handler_sets x ON x.digest = n.handlers AND x.handler = h.seq
        WHERE n.reaped = 0 AND"),
    serves!("n.handlers", "h.queue"),
    sql!(") AS is_unserved, iif(s.state = " FAILED " AND s.due_ms > ?2, s.error, NULL) AS failure, s.postponement
    FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq CROSS JOIN handlers h ON h.seq = s.handler
    WHERE j.id = ?1 AND s.state IN (" SCHEDULED ", " QUEUED ", " FAILED ")")
);

fn waits(row: &Row<'_>) -> rusqlite::Result<WaitReasons> {
    let job = |at| row.get::<_, Option<_>>(at).map(|id| id.map(JobId::from_bytes));
    let lacks_only_queue = row.get("is_unserved")? && !row.get::<_, bool>(6)?;
    Ok(WaitReasons {
        unserved_queue: lacks_only_queue.then(|| name(row, 3, QueueName::new)).transpose()?,
        prerequisite: job(0)?,
        serial_key: job(1)?,
        debounce: row.get::<_, Option<_>>("debounce")?.map(JobId::from_bytes),
        snooze: row.get(2)?,
        failure: row.get("failure")?,
        postponement: postponement(row, "postponement")?,
        limit: None,
        pauses: Vec::new(),
        paused_queue: row.get::<_, bool>(4)?.then(|| name(row, 3, QueueName::new)).transpose()?,
        handler: row.get::<_, bool>(6)?.then(|| name(row, 5, HandlerName::new)).transpose()?,
    })
}

impl Operation for ReadWaits {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut read = tx.connection.prepare_cached(WAITS)?;
        let mut read_names = tx.connection.prepare_cached(NAMES)?;
        let rules = tx.read_limits()?.unwrap_or_default();
        let mut closed_gate = closed_gate(&rules, tx, tx.now.monotonic_ms);
        let mut limit = |row: &Row<'_>| match (row.get(4)?, row.get(5)?) {
            (_, true) => Ok(Some((LimitScope::Key, row.get(0)?))),
            (true, _) => with_names(row, &mut closed_gate),
            _ => Ok(None),
        };
        let mut found = Vec::new();
        for job in &self.jobs {
            let id = stored_id(tx, job)?;
            let Some(waits) =
                read.query_row((id.as_bytes(), number(tx.now.monotonic_ms)), waits).optional()?
            else {
                continue;
            };
            let gates = |row: &Row<'_>| {
                Ok((limit(row)?, with_names(row, |names| rules.paused_gates(names))))
            };
            let (limit, pauses) = read_names.query_row([id.as_bytes()], gates)?;
            found.extend(WaitReasons { limit, pauses, ..waits }.entry(*job));
        }
        Ok(Ok(found))
    }
}
