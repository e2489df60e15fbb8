//! Reads what a flow needs in order to resume: its changed steps, and the times of its events.

use meshwork_protocol::sort::OrderBy;
use meshwork_protocol::store::clock::{ClockKind, DueTime};
use meshwork_protocol::store::flows::resume::{
    FlowChanges, FlowEventTimes, ReadEvents, ResumeFlow,
};
use rusqlite::OptionalExtension;

use super::runs::{FlowColumns, read};
use super::steps::record;
use crate::store::sqlite::columns::{number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

pub(crate) const SIGNALS: &str = "
    SELECT ready_ms, seq FROM meshwork_mail INDEXED BY meshwork_mailboxes
    WHERE job = (SELECT seq FROM jobs WHERE id = ?1) AND source = ?2 AND is_read = 0";
pub(crate) const CHILDREN: &str = "
    SELECT max(ready_ms), max(seq) FROM meshwork_mail INDEXED BY meshwork_mailboxes
    WHERE job = (SELECT seq FROM jobs WHERE id = ?1) AND source = ?2 GROUP BY source HAVING count(ready_ms) = count(*)";
pub(crate) const DEADLINE: &str = "
    SELECT wake_ms FROM meshwork_steps WHERE job = (SELECT seq FROM jobs WHERE id = ?1) AND name = ?2 AND wake_ms <= ?3";

impl Operation for ReadEvents {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let wall_ms = |ms| tx.now.wall_ms(DueTime { clock: ClockKind::Monotonic, ms });
        let (job, mut arrivals, mut deadlines) = (self.job.as_bytes(), Vec::new(), Vec::new());
        for source in &self.sources {
            let sql = if source.signal_name().is_some() { SIGNALS } else { CHILDREN };
            let mut read = tx.connection.prepare_cached(sql)?;
            let mut rows = read.query((job, &source.0))?;
            while let Some(row) = rows.next()? {
                arrivals.push((unsigned(row, 0)?, unsigned(row, 1)?, source));
            }
        }
        arrivals.order_by(Ord::cmp);
        let arrivals = arrivals.into_iter().map(|(ms, _, it)| (it.clone(), wall_ms(ms))).collect();
        let mut read = tx.connection.prepare_cached(DEADLINE)?;
        for name in &self.steps {
            let step = (job, name, number(tx.now.monotonic_ms));
            let passed = read.query_row(step, |row| unsigned(row, 0)).optional()?;
            deadlines.extend(passed.map(|ms| (name.clone(), wall_ms(ms))));
        }
        Ok(Ok(FlowEventTimes { arrivals, deadlines }))
    }
}

const CHANGED_STEPS: &str = "
    SELECT name, attempt, at_ms, result, max(wake_ms - ?2, 0), awaits, is_quiet IS 1
    FROM meshwork_steps INDEXED BY meshwork_changed_steps WHERE job = ?1 AND coalesce(token, 0) >= ?3 ORDER BY seq";

impl Operation for ResumeFlow {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(FlowColumns { seq, stored: mut flow, .. }) = read(tx, self.job)? else {
            return Ok(Ok(FlowChanges::default()));
        };
        let (since, now_ms, mut quiet) = (self.since(flow.run), tx.now.monotonic_ms, Vec::new());
        let mut read = tx.connection.prepare_cached(CHANGED_STEPS)?;
        let mut rows = read.query((seq, number(now_ms), number(since.unwrap_or_default().0)))?;
        while let Some(row) = rows.next()? {
            let step = record(row)?;
            quiet.extend(row.get::<_, bool>(6)?.then(|| step.name.clone()));
            flow.steps.push(step);
        }
        Ok(Ok(FlowChanges { flow, is_partial: since.is_some(), now_ms, quiet }))
    }
}
