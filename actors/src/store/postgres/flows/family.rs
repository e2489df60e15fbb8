//! Reads the ancestry of a job.

use meshwork_protocol::store::flows::family::{Ancestry, ReadAncestry};
use tokio_postgres::Row;

use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, job_id, uuid};

const ANCESTRY: &str = "
    SELECT (SELECT m.job FROM meshwork.mail m WHERE m.child = s.id LIMIT 1),
        s.tenant, CASE WHEN s.state IN ({UNFINISHED}) THEN coalesce(s.serial_key, s.deferred_key) END,
        array_remove(ARRAY(
            SELECT m.payload::jsonb ->> 'serial_key' FROM meshwork.mail m
            WHERE m.job = s.id AND {IS_COMPENSATION(m.source)} AND meshwork.is_pending(m) ORDER BY m.seq
        ), NULL),
        EXISTS (SELECT FROM meshwork.mail m WHERE m.child = s.id AND m.is_attached),
        s.state = {CANCELLED} OR s.cancelled AND s.state IN ({CLAIMED}, {DEAD}), s.undone IS TRUE AND s.state = {CLAIMED}
    FROM meshwork.state_of($1) s";

impl Read for ReadAncestry {
    fn query(&self) -> Query<'_> {
        query!(ANCESTRY, uuid(&self.job))
    }

    fn response(&self, rows: &[Row]) -> Result<Ancestry, RowError> {
        let Some(row) = rows.first() else { return Ok(Ancestry::default()) };
        Ok(Ancestry {
            parent: row.try_get::<_, Option<_>>(0)?.map(job_id),
            is_attached: row.try_get(4)?,
            is_cancelled: row.try_get(5)?,
            is_undone: row.try_get(6)?,
            key: row.try_get::<_, Option<_>>(1)?.zip(row.try_get(2)?),
            undo_keys: row.try_get(3)?,
        })
    }
}
