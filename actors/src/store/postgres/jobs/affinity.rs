//! Assigns queued jobs that have a routing key to their nodes. The server lists the jobs, and this
//! node looks their keys up on the hash ring.

use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::id::{HandlerName, NodeId, QueueName, Tenant};
use meshwork_protocol::store::jobs::affinity::{KeyedJob, ReservedRange, Route, Routed, routed};
use meshwork_protocol::store::{HandlerQueue, StoreResult};
use tokio_postgres::Row;
use uuid::Uuid;

use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::query::query;
use crate::store::postgres::rows::{RowError, millis};
use crate::store::postgres::session::{AccessMode, PgSession, RetryState};
use crate::store::postgres::task::Task;

const KEYED_JOBS: &str = "
    SELECT array_agg(nth), array_agg(id), array_agg(handler), array_agg(key), array_agg(queue)
    FROM meshwork.keyed_jobs($1, $2, $3, $4, $5, $6)";

impl Task for Route {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Routed> {
        let nodes: Vec<_> = self.ranges.iter().map(|range| range.node.as_str()).collect();
        let levels: Vec<_> = self.ranges.iter().map(|range| range.priority).collect();
        let tenants: Vec<_> = self.ranges.iter().map(|range| range.tenant.as_str()).collect();
        let ages_ms: Vec<_> = self.ranges.iter().map(|range| millis(range.due_for)).collect();
        let most = i32::try_from(self.jobs_per_range()).unwrap_or(i32::MAX);
        let route = async |conn: &PgConnection, _| {
            let list = query!(
                KEYED_JOBS,
                self.node().as_str(),
                &*nodes,
                &*levels,
                &*tenants,
                &*ages_ms,
                most
            );
            let moves = self.decide(keyed_jobs(&conn.call(list).await?, &self.ranges)?);
            if !moves.is_empty() {
                let (ids, nodes): (Vec<_>, Vec<_>) =
                    moves.iter().map(|(job, node)| (job.job, node.as_str())).unzip();
                conn.call(query!("SELECT meshwork.route($1, $2)", ids, nodes)).await?;
            }
            Ok(routed(&moves))
        };
        session.run(&mut RetryState::new(AccessMode::Idempotent, deadline), route).await
    }
}

fn keyed_jobs<'a>(
    row: &Row,
    ranges: &'a [ReservedRange],
) -> Result<Vec<KeyedJob<'a, Uuid>>, RowError> {
    let Some(nths) = row.try_get::<_, Option<Vec<i64>>>(0)? else { return Ok(Vec::new()) };
    let ids: Vec<Uuid> = row.try_get(1)?;
    let (handlers, keys): (Vec<&str>, Vec<&str>) = (row.try_get(2)?, row.try_get(3)?);
    let queues: Vec<Option<&str>> = row.try_get(4)?;
    // Skip an unreadable row. It is set aside when a node claims it.
    let keyed = |at: usize| {
        let range = ranges.get(usize::try_from(nths[at] - 1).ok()?)?;
        let handler = HandlerName::new(handlers[at]).ok()?;
        let of = HandlerQueue { handler, queue: queues[at].map(QueueName::new).transpose().ok()? };
        Some(KeyedJob { job: ids[at], range, of, key: keys[at].into() })
    };
    Ok((0..nths.len()).filter_map(keyed).collect())
}

/// Parses an entry of `meshwork.reserved`.
pub(crate) fn left(text: &str) -> Option<ReservedRange> {
    let mut words = text.split(' ');
    let (node, priority) = (NodeId::new(words.next()?).ok()?, words.next()?.parse().ok()?);
    let due_for = Duration::from_millis(words.next()?.parse().ok()?);
    Some(ReservedRange { node, priority, tenant: Tenant::new(words.next()?).ok()?, due_for })
}
