//! Rewinds a flow to one of its steps, and adds an operator's notes.

use actix_rt::time::Instant;
use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::bounds::SETTLE_MAX;
use meshwork_protocol::store::flows::runs::{AddNotes, Rewind, Rewound};
use meshwork_protocol::store::jobs::retry::{RetryPlan, RetryRefusal};

use crate::store::postgres::connection::{PgConnection, PgError};
use crate::store::postgres::jobs::lookup::state;
use crate::store::postgres::jobs::queues::NUDGE;
use crate::store::postgres::jobs::retry::{lock_and_plan, revive};
use crate::store::postgres::maintenance::{catch_up, followed, tidy};
use crate::store::postgres::query::query;
use crate::store::postgres::rows::{job_id, uuid};
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::{Task, count};

const LOCK: &str = "
    SELECT s.state, s.started IS NOT NULL, coalesce(s.run, 1), s.replaced_by FROM meshwork.job_states s WHERE s.id = $1 FOR NO KEY UPDATE";
/// Returns the columns of [`LOCK`] for a receipt, which has no row to lock.
const RECEIPT: &str =
    "SELECT s.state, false, 1, s.replaced_by FROM meshwork.receipts s WHERE s.id = $1";
const STEP: &str = "SELECT 1 FROM meshwork.steps WHERE job = $1 AND name = $2";
const LOCK_DISCARDED: &str =
    "SELECT id FROM meshwork.lock_discarded($1, $2) id WHERE id IS NOT NULL";
const REWIND: &str = "SELECT 1 FROM meshwork.settle(meshwork.rewind($1, $2, $3) || meshwork.debounce($4, 'replay'), $5)";

const IS_FENCED: &str = "SELECT set_config('meshwork.is_fenced', 'on', true)";
const ADD_NOTES: &str = "
    INSERT INTO meshwork.steps (job, token, at_ms, attempt, name, result)
    SELECT s.id, s.token, meshwork.unix_ms(), s.attempts, $3, $4 FROM ONLY meshwork.job_states s
    WHERE s.id = $1 AND coalesce(s.run, 1) = $2 AND s.state + 0 IN ({FAILED}, {DEAD}, {CANCELLED})
        AND EXISTS (SELECT FROM meshwork.steps o WHERE o.job = $1)
        AND NOT EXISTS (SELECT FROM meshwork.steps o WHERE o.job = $1 AND o.name = $3)
    RETURNING 1";

impl Task for AddNotes {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<bool> {
        let (job, run) = (uuid(&self.job), i64::from(self.run));
        let add = query!(ADD_NOTES, job, run, &*self.name, &*self.notes);
        Ok(count(session, deadline, &[query!(LOCK, job), query!(IS_FENCED), add]).await? > 0)
    }
}

impl Task for Rewind {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Rewound> {
        tidy(session).await;
        let deadline = catch_up(session, &[self.job], deadline).await?;
        session
            .transact(AccessMode::Once, deadline, async |conn: &PgConnection| {
                rewind(conn, self).await
            })
            .await
    }
}

async fn rewind(conn: &PgConnection, request: &Rewind) -> Result<Rewound, PgError> {
    let (job, from) = (uuid(&request.job), &*request.from);
    // The first statement misses a flow that succeeds while it waits for the lock, because that row moves.
    let lock = || query!(LOCK, job);
    let [receipt, _, rows, steps] =
        conn.run([query!(RECEIPT, job), lock(), lock(), query!(STEP, job, from)]).await?;
    let Some(row) = rows.first().or(receipt.first()) else { return Ok(Rewound::Unknown) };
    let state = state(row.try_get(0)?, row.try_get(1)?)?;
    if let Some(refusal) = request.refusal(row.try_get::<_, i32>(2)?.unsigned_abs(), state) {
        return Ok(refusal);
    }
    if steps.is_empty() {
        return Ok(Rewound::NoSuchStep);
    }
    if let Some(newer) = row.try_get(3)? {
        return Ok(Rewound::Refused(RetryRefusal::Replaced(job_id(newer))));
    }
    let has_finished = state.is_final();
    let plan = if has_finished { lock_and_plan(conn, &[job]).await? } else { RetryPlan::default() };
    if let Some((_, refusal)) = plan.refused.iter().find(|(it, _)| *it == request.job) {
        return Ok(Rewound::Refused(*refusal));
    }
    let [busy] = conn.run([query!(LOCK_DISCARDED, job, from)]).await?;
    if let Some(row) = busy.first() {
        return Ok(Rewound::Refused(RetryRefusal::DescendantBusy(job_id(row.try_get(0)?))));
    }
    let [.., revived] = conn.run(revive(&plan)).await?;
    let rewind = query!(REWIND, job, from, has_finished, followed(&revived)?, SETTLE_MAX as i32);
    conn.commit(&[rewind, query!(NUDGE)]).await?;
    Ok(Rewound::Done)
}
