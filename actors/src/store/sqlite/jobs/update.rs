//! Changes the priority, queue and start time of waiting jobs.

use meshwork_protocol::id::{HandlerName, JobId, QueueName};
use meshwork_protocol::store::jobs::update::{UpdateCandidate, UpdatePlan};
use meshwork_protocol::store::{CheckUpdate, UpdateJobs};
use rusqlite::{OptionalExtension, Row};

use super::duplicates::or_holder;
use super::lookup::state;
use crate::store::sqlite::columns::{due_time, name, number};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::limits::gates::PARKED;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

/// Selects the job `?1` if it is waiting. `?2` is [`PARKED`].
const CANDIDATE: &str = sql!("
    SELECT s.seq, j.handler, s.state, s.priority, coalesce(j.queue, 'default'), (s.inherits & 1) IS 1,
        s.due_by, s.due_ms, s.expires_ms IS NOT NULL AND s.started = 0, s.expires_by, s.expires_ms,
        s.due_by = ?2 AND s.state IN (" SCHEDULED ", " FAILED "), s.error IS NOT NULL,
        EXISTS (SELECT 1 FROM meshwork_steps w WHERE w.job = s.seq), s.is_message OR " {IS_TIMER("j.origin")} ",
        s.debounce_key IS NOT NULL, s.replaced_by
    FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq
    WHERE j.id = ?1 AND s.state IN (" SCHEDULED ", " QUEUED ", " CLAIMED ", " FAILED ")");
const SET_SPEC: &str = "
    UPDATE jobs SET priority = ?2, queue = iif(?3 IS NULL, queue, nullif(?3, 'default')),
        run_at_ms = coalesce(?4, run_at_ms), delay_ms = iif(?4 IS NULL, delay_ms, NULL)
    WHERE seq = ?1";
/// `?3` is the new lane, if the job moves, and `?7` is whether the job stays parked.
const SET_STATE: &str = sql!("
    UPDATE job_states SET priority = ?2, handler = coalesce(?3, handler),
        inherits = iif(?3 IS NULL, inherits, nullif(inherits & ~1, 0)),
        state = ?4, due_ms = ?5, due_by = iif(?7, due_by, (due_by & (" BEHIND " | " BLOCKED ")) | ?6),
        owner = NULL, token = token + (state = " CLAIMED ")
    WHERE seq = ?1");

/// A waiting job, with the columns that locate its row and its lanes.
struct StoredCandidate {
    seq: i64,
    handler: HandlerName,
    job: UpdateCandidate,
}

fn decode(row: &Row<'_>) -> rusqlite::Result<StoredCandidate> {
    let (inherits_queue, may_expire): (bool, bool) = (row.get(5)?, row.get(8)?);
    let job = UpdateCandidate {
        state: state(row, 2)?,
        priority: row.get(3)?,
        queue: (!inherits_queue).then(|| name(row, 4, QueueName::new)).transpose()?,
        due: due_time(row, 6)?,
        expires: may_expire.then(|| due_time(row, 9)).transpose()?,
        is_parked: row.get(11)?,
        has_error: row.get(12)?,
        has_journal: row.get(13)?,
        is_for_actor: row.get(14)?,
        is_debounced: row.get(15)?,
        replaced_by: row.get::<_, Option<_>>(16)?.map(JobId::from_bytes),
    };
    Ok(StoredCandidate { seq: row.get(0)?, handler: name(row, 1, HandlerName::new)?, job })
}

fn candidate(tx: &Tx<'_>, job: &JobId) -> rusqlite::Result<Option<StoredCandidate>> {
    let mut read = tx.connection.prepare_cached(CANDIDATE)?;
    or_holder(tx, job, |job| read.query_row((job.as_bytes(), PARKED), decode).optional())
}

fn write(tx: &Tx<'_>, stored: &StoredCandidate, plan: &UpdatePlan) -> rusqlite::Result<()> {
    let UpdatePlan { priority, queue, start_ms, state, due, is_parked } = plan;
    let lane = match queue {
        None => None,
        Some(queue) if queue.as_str() == QueueName::DEFAULT => Some(tx.handler(&stored.handler)?),
        Some(queue) => Some(tx.row_in(&stored.handler, queue)?),
    };
    let spec = (stored.seq, priority, queue.as_ref().map(QueueName::as_str), start_ms.map(number));
    tx.connection.prepare_cached(SET_SPEC)?.execute(spec)?;
    let row =
        (stored.seq, priority, lane, state.number(), number(due.ms), due.clock as u8, is_parked);
    tx.connection.prepare_cached(SET_STATE)?.execute(row).map(drop)
}

impl Operation for UpdateJobs {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn units(&self) -> usize {
        self.jobs.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (mut updated, mut highest) = (Vec::new(), None);
        for job in &self.jobs {
            let Some(stored) = candidate(tx, job)? else { continue };
            let Ok(plan) = self.update.plan(&stored.job, tx.now) else { continue };
            if let Some(plan) = plan {
                write(tx, &stored, &plan)?;
                highest = highest.max(Some(plan.priority));
            }
            updated.push(*job);
        }
        highest.map_or(Ok(()), |priority| tx.wake_nodes(priority))?;
        Ok(Ok(updated))
    }
}

impl Operation for CheckUpdate {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (UpdateJobs { jobs, update }, mut checked) = (&self.0, Vec::new());
        for job in jobs {
            let plan = candidate(tx, job)?.map(|stored| update.plan(&stored.job, tx.now));
            checked.extend(plan.map(|plan| (*job, plan.map(|plan| plan.is_some()))));
        }
        Ok(Ok(checked))
    }
}
