//! Executes the requests that read what changed while a flow was suspended.

use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::flows::resume::{FlowEventTimes, ReadEvents};
use tokio_postgres::Row;

use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, unsigned, uuid};

impl Read for ReadEvents {
    fn query(&self) -> Query<'_> {
        let sources: Vec<&str> = self.sources.iter().map(|it| it.0.as_str()).collect();
        let steps: Vec<&str> = self.steps.iter().map(|it| &**it).collect();
        query!("SELECT * FROM meshwork.read_events($1, $2, $3)", uuid(&self.job), sources, steps)
    }

    fn response(&self, rows: &[Row]) -> Result<FlowEventTimes, RowError> {
        let mut events = FlowEventTimes::default();
        for row in rows {
            let (is_deadline, name): (bool, &str) = (row.try_get(0)?, row.try_get(1)?);
            let at_ms = unsigned(row.try_get(2)?)?;
            if is_deadline {
                events.deadlines.push((name.into(), at_ms));
            } else {
                events.arrivals.push((MailSource(name.into()), at_ms));
            }
        }
        Ok(events)
    }
}
