//! Executes the requests that find the next due job, and unserved handlers.

use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::id::{HandlerName, Tenant};
use meshwork_protocol::store::{NextDue, StoreResult, Unserved, UnservedHandler, Upcoming};
use tokio_postgres::Row;

use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, number, unsigned};
use crate::store::postgres::session::{AccessMode, PgSession, RetryState};
use crate::store::postgres::task::Task;

const UNSERVED: &str = "
    SELECT h.name, sum((
        SELECT count(*) FROM (
            SELECT FROM ONLY meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = h.seq
                AND coalesce(s.queue, 'default') <> ALL (served.queues)
            UNION ALL SELECT FROM ONLY meshwork.job_states s WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = h.seq
                AND coalesce(s.queue, 'default') <> ALL (served.queues)
            LIMIT CASE WHEN h.name = ANY ($2) THEN 1 END
        ) waiting
    ))::bigint
    FROM meshwork.handlers h CROSS JOIN LATERAL (SELECT ARRAY(
        SELECT unnest(q.queues) FROM meshwork.set_queues q JOIN meshwork.handlers_of_sets s ON s.digest = q.digest
        WHERE q.digest = ANY ($1::bigint[]) AND s.handler = h.seq
    ) AS queues OFFSET 0) served
    WHERE h.queue <> ALL (served.queues) AND NOT EXISTS (
        SELECT FROM meshwork.handlers_of_sets s WHERE s.digest = ANY ($1::bigint[]) AND s.handler = h.seq
            AND NOT EXISTS (SELECT FROM meshwork.set_queues q WHERE q.digest = s.digest)
    ) GROUP BY h.name ORDER BY h.name";

impl Task for NextDue {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Upcoming> {
        let upcoming = async |conn: &PgConnection, _| {
            let (epoch, memory) = (conn.database.epoch(), conn.database.claim_memo());
            let sql = if self.is_thorough {
                "SELECT CASE WHEN EXISTS (SELECT FROM meshwork.unsettled) THEN 0 ELSE due_in_ms END, highest, tenants
                 FROM meshwork.upcoming($1, $2, $3)"
            } else {
                "SELECT * FROM meshwork.upcoming($1, $2, $3)"
            };
            let row = conn.call(query!(sql, epoch, self.node.as_str(), memory)).await?;
            let due_in_ms: Option<i64> = row.try_get(0)?;
            let due_in = due_in_ms.map(|ms| Duration::from_millis(u64::try_from(ms).unwrap_or(0)));
            let names: Vec<&str> = row.try_get(2)?;
            let tenants = names.into_iter().filter_map(|name| Tenant::new(name).ok()).collect();
            Ok(Upcoming { due_in, highest: row.try_get(1)?, tenants })
        };
        // Send this read like a write, because its SQL function checks the epoch as writes do.
        session.run(&mut RetryState::new(AccessMode::Idempotent, deadline), upcoming).await
    }
}

impl Read for Unserved {
    fn query(&self) -> Query<'_> {
        let by: Vec<i64> = self.by.iter().map(|digest| number(digest.0)).collect();
        query!(UNSERVED, by, self.known.iter().map(HandlerName::as_str).collect::<Vec<_>>())
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<UnservedHandler>, RowError> {
        let read = |row: &Row| {
            let handler = HandlerName::new(row.try_get::<_, &str>(0)?)?;
            Ok(self.entry(handler, unsigned(row.try_get(1)?)?))
        };
        rows.iter().map(read).filter_map(Result::transpose).collect()
    }
}
