//! Starts the [successors](meshwork_protocol::store::flows::successors) of flows.

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::flows::successors::successor;
use meshwork_protocol::store::{Insert, Inserted};
use rusqlite::OptionalExtension;

use super::mailbox::decode_job;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, infallible};

/// Selects the successor job from the oldest unread signal of flow `?1` that has one. Also selects
/// whether the flow has received any signal.
const OLDEST: &str = "
    SELECT successor, EXISTS (SELECT 1 FROM meshwork_mail INDEXED BY meshwork_mailboxes WHERE job = ?1 AND is_read)
    FROM meshwork_mail INDEXED BY meshwork_successors
    WHERE job = ?1 AND successor IS NOT NULL AND is_read = 0 ORDER BY seq LIMIT 1";
const MOVE: &str = "
    UPDATE meshwork_mail INDEXED BY meshwork_successors SET job = (SELECT seq FROM jobs WHERE id = ?2)
    WHERE job = ?1 AND successor IS NOT NULL AND is_read = 0";
const MARK: &str =
    "UPDATE job_states SET has_steps = 1 WHERE seq = (SELECT seq FROM jobs WHERE id = ?1)";
/// Removes a flow's unread signals from the index `meshwork_successors`, because settling is
/// cheaper while that index is empty.
const DROP: &str = "
    UPDATE meshwork_mail INDEXED BY meshwork_successors SET successor = NULL
    WHERE job = ?1 AND successor IS NOT NULL AND is_read = 0";

/// Starts the successor of a flow that has succeeded, if it has signals to pass on.
pub(super) fn start_successor(tx: &Tx<'_>, seq: i64, flow: JobId) -> rusqlite::Result<()> {
    let mut read = tx.connection.prepare_cached(OLDEST)?;
    // Ignore a successor that cannot be decoded, so that the flow can still succeed.
    let oldest = read.query_row([seq], |row| Ok((decode_job(row, 0).ok(), row.get::<_, bool>(1)?)));
    let Some((job, has_received)) = oldest.optional()? else { return Ok(()) };
    if let Some(job) = job.filter(|_| has_received) {
        let job = successor(flow, job, tx.now.unix_ms);
        let (id, priority) = (job.spec.id, job.spec.priority);
        if infallible(Insert::by_store(vec![job]).execute(tx)?)? == [Inserted::Unclaimed] {
            tx.connection.prepare_cached(MOVE)?.execute((seq, id.as_bytes()))?;
            tx.connection.prepare_cached(MARK)?.execute([id.as_bytes()])?;
            tx.released(priority);
        }
    }
    tx.connection.prepare_cached(DROP)?.execute([seq]).map(drop)
}
