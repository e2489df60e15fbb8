//! Reads the reasons why jobs are waiting.

use meshwork_protocol::id::{HandlerName, JobId, QueueName};
use meshwork_protocol::job::Postponement;
use meshwork_protocol::store::ReadWaits;
use meshwork_protocol::store::inspect::waits::{WaitReason, WaitReasons};
use meshwork_protocol::store::limits::rules::LimitScope;
use tokio_postgres::Row;

use crate::store::postgres::limits::rules::scope;
use crate::store::postgres::query::{Planning, Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, job_id, uuid};

impl Read for ReadWaits {
    const PLANNING: Planning = Planning::Once;

    fn query(&self) -> Query<'_> {
        query!(
            "SELECT * FROM meshwork.read_waits($1)",
            self.jobs.iter().map(uuid).collect::<Vec<_>>()
        )
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<(JobId, Vec<WaitReason>)>, RowError> {
        let entry = |row: &Row| {
            let text = |at| row.try_get::<_, Option<&str>>(at);
            let unserved: Option<&str> = row.try_get("unserved_queue")?;
            let keys: Vec<String> = row.try_get("paused_keys")?;
            let tenant: Option<String> = row.try_get("paused_tenant")?;
            let pauses = keys.into_iter().map(|key| (LimitScope::Key, key));
            let waits = WaitReasons {
                unserved_queue: unserved.map(QueueName::new).transpose()?,
                prerequisite: row.try_get::<_, Option<_>>(1)?.map(job_id),
                serial_key: row.try_get::<_, Option<_>>(2)?.map(job_id),
                debounce: row.try_get::<_, Option<_>>("debounce")?.map(job_id),
                paused_queue: text(3)?.map(QueueName::new).transpose()?,
                pauses: pauses.chain(tenant.map(|name| (LimitScope::Tenant, name))).collect(),
                handler: text(4)?.map(HandlerName::new).transpose()?,
                snooze: row.try_get(5)?,
                failure: row.try_get("failure")?,
                postponement: row
                    .try_get::<_, Option<i16>>("postponement")?
                    .and_then(Postponement::from_number),
                limit: row
                    .try_get::<_, Option<i32>>(6)?
                    .map(scope)
                    .transpose()?
                    .zip(row.try_get(7)?),
            };
            Ok(waits.entry(job_id(row.try_get(0)?)))
        };
        rows.iter().map(entry).filter_map(Result::transpose).collect()
    }
}
