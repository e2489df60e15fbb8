//! Reads the place of a job in its family.

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::kin::{Kin, ReadKin};
use rusqlite::OptionalExtension;

use super::database::Tx;
use super::operation::{Operation, Precedence, Reply};

const JOB: &str = "
    SELECT (SELECT p.id FROM meshwork_mail m CROSS JOIN jobs p ON p.seq = m.job WHERE m.child = s.seq),
        s.tenant, iif(s.finished_ms IS NULL, s.serial_key, NULL), s.seq,
        EXISTS (SELECT 1 FROM meshwork_mail m WHERE m.child = s.seq AND m.is_attached)
    FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq WHERE j.id = ?1";
const UNDO_KEYS: &str = "
    SELECT payload ->> 2 ->> 'serial' FROM meshwork_mail INDEXED BY meshwork_mailboxes
    WHERE job = ?1 AND source GLOB 'undo *' AND ready_ms IS NULL ORDER BY seq";

impl Operation for ReadKin {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<Reply<Self>> {
        let mut read = tx.connection.prepare_cached(JOB)?;
        let job: Option<(Option<_>, Option<_>, _, i64, bool)> =
            read.query_row([self.job.as_bytes()], |row| row.try_into()).optional()?;
        let Some((parent, tenant, key, seq, is_attached)) = job else {
            return Ok(Ok(Kin::default()));
        };
        let mut read = tx.connection.prepare_cached(UNDO_KEYS)?;
        let undo_keys = read.query_map([seq], |row| row.get::<_, Option<String>>(0))?;
        Ok(Ok(Kin {
            parent: parent.map(JobId::from_bytes),
            is_attached,
            key: tenant.zip(key),
            undo_keys: undo_keys.filter_map(Result::transpose).collect::<Result<_, _>>()?,
        }))
    }
}
