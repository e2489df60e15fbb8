//! Executes the requests that cancel jobs.

use std::collections::HashMap;

use actix_rt::time::Instant;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::{Cancel, Cancelled, StoreResult};
use uuid::Uuid;

use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::maintenance::catch_up;
use crate::store::postgres::rows::uuid;
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::{Task, change};

/// Cancels jobs that are not running, and marks running jobs for cancellation. Returns the node of
/// each running job.
const CANCEL: &str = "
    UPDATE ONLY meshwork.job_states s SET {CANCEL(s.started IS NOT NULL, c.unix_ms)}, {END_SNOOZE}
    FROM meshwork.clock() c WHERE s.id = ANY ($1) AND s.state + 0 IN ({UNFINISHED})
    RETURNING s.id, s.serial_key IS NOT NULL OR s.awaited, (SELECT n.id FROM meshwork.nodes n WHERE n.seq = s.owner)";

impl Task for Cancel {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Cancelled> {
        let deadline = catch_up(session, &self.jobs, deadline).await?;
        let cancel = async |conn: &PgConnection| {
            let mut nodes = HashMap::<Uuid, Option<NodeId>>::new();
            for row in change(conn, CANCEL, &self.jobs).await? {
                let node: Option<&str> = row.try_get(2)?;
                nodes.insert(row.try_get(0)?, node.and_then(|node| NodeId::new(node).ok()));
            }
            Ok(nodes)
        };
        let mut nodes = session.transact(AccessMode::Once, deadline, cancel).await?;
        let mut cancelled = Cancelled::default();
        for job in &self.jobs {
            if let Some(Some(node)) = nodes.get(&uuid(job)) {
                cancelled.running.push((*job, node.clone()));
            } else if nodes.remove(&uuid(job)).is_some() {
                cancelled.ended.push(*job);
            }
        }
        Ok(cancelled)
    }
}
