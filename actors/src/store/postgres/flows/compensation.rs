//! Executes the requests about compensations that are not part of finishing a job.

use actix_rt::time::Instant;
use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::flows::compensation::{DropCompensations, IsKeyUnwinding};
use tokio_postgres::Row;

use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, uuids};
use crate::store::postgres::session::PgSession;
use crate::store::postgres::task::{Task, count};

/// A flow that has not been settled yet has registered compensations in place of undo waits.
const IS_KEY_UNWINDING: &str = "
    SELECT FROM ONLY meshwork.job_states s
    WHERE s.unique_of = $1 AND s.tenant = $2 AND s.unique_key = $3 AND s.state IN ({DEAD}, {CANCELLED}) AND s.has_steps AND (
        EXISTS (SELECT FROM meshwork.undo_waits w WHERE w.flow = s.id OFFSET 0)
        OR EXISTS (SELECT FROM meshwork.mail m WHERE m.job = s.id AND {IS_COMPENSATION(m.source)} AND m.ready_ms IS NULL OFFSET 0)
    ) LIMIT 1";

impl Read for IsKeyUnwinding {
    fn query(&self) -> Query<'_> {
        query!(IS_KEY_UNWINDING, self.handler.as_str(), self.tenant.as_str(), &*self.key)
    }

    fn response(&self, rows: &[Row]) -> Result<bool, RowError> {
        Ok(!rows.is_empty())
    }
}

const DROP_COMPENSATIONS: &str = "
    WITH RECURSIVE family(id) AS (
        SELECT s.id FROM ONLY meshwork.job_states s WHERE s.id = ANY ($1) AND s.state + 0 NOT IN ({FINISHED})
        UNION SELECT m.child FROM family f JOIN meshwork.mail m ON m.job = ANY (ARRAY[f.id]) WHERE m.is_attached
    )
    DELETE FROM meshwork.mail m
    WHERE m.job = ANY (ARRAY(SELECT id FROM family)) AND {IS_COMPENSATION(m.source)} AND m.ready_ms IS NULL RETURNING 1";

impl Task for DropCompensations {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<()> {
        count(session, deadline, &[query!(DROP_COMPENSATIONS, uuids(&self.jobs))]).await.map(drop)
    }
}
