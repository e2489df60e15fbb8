//! Reads a job's ancestry.

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::kin::{Ancestry, ReadAncestry};

use super::database::Tx;
use super::operation::{Operation, OperationResult, Precedence};

const JOB: &str = sql!("
    SELECT (SELECT p.id FROM meshwork_mail m CROSS JOIN jobs p ON p.seq = m.job WHERE m.child = s.seq),
        s.tenant, iif(s.finished_ms IS NULL, s.serial_key, NULL), s.seq,
        EXISTS (SELECT 1 FROM meshwork_mail m WHERE m.child = s.seq AND m.is_attached),
        s.state = " CANCELLED " OR s.cancelled AND s.state IN (" RUNNING ", " DEAD "), s.undone IS 1 AND s.state = " RUNNING "
    FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1");
const UNDO_KEYS: &str = "
    SELECT payload ->> 2 ->> 'serial' FROM meshwork_mail INDEXED BY meshwork_mailboxes
    WHERE job = ?1 AND source GLOB 'undo *' AND ready_ms IS NULL ORDER BY seq";

impl Operation for ReadAncestry {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut read = tx.connection.prepare_cached(JOB)?;
        let mut rows = read.query([self.job.as_bytes()])?;
        let Some(row) = rows.next()? else { return Ok(Ok(Ancestry::default())) };
        let seq: i64 = row.get(3)?;
        let mut read = tx.connection.prepare_cached(UNDO_KEYS)?;
        let undo_keys = read.query_map([seq], |row| row.get::<_, Option<String>>(0))?;
        Ok(Ok(Ancestry {
            parent: row.get::<_, Option<_>>(0)?.map(JobId::from_bytes),
            is_attached: row.get(4)?,
            is_cancelled: row.get(5)?,
            is_undone: row.get(6)?,
            key: row.get::<_, Option<String>>(1)?.zip(row.get::<_, Option<String>>(2)?),
            undo_keys: undo_keys.filter_map(Result::transpose).collect::<Result<_, _>>()?,
        }))
    }
}
