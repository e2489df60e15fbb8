//! Records the progress of running attempts.

use actix_rt::time::Instant;
use meshwork_protocol::store::{NoteProgress, StoreResult};
use uuid::Uuid;

use crate::store::postgres::query::query;
use crate::store::postgres::rows::{number, uuid};
use crate::store::postgres::session::PgSession;
use crate::store::postgres::task::{Task, count};

/// Records the progress of running jobs. It skips locked rows, because a handler's own transaction
/// may be finishing the job.
const NOTE_PROGRESS: &str = "
    WITH runs AS MATERIALIZED (
        SELECT s.id, u.progress
        FROM unnest($1, $2, $3) u(id, token, progress) JOIN ONLY meshwork.job_states s ON s.id = ANY (ARRAY[u.id])
        WHERE s.token = u.token AND s.state + 0 = {CLAIMED} AND s.started IS NOT NULL FOR NO KEY UPDATE OF s SKIP LOCKED
    )
    UPDATE ONLY meshwork.job_states s SET progress = r.progress FROM runs r WHERE s.id = ANY (ARRAY[r.id]) RETURNING 1";

impl Task for NoteProgress {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<usize> {
        let all = || self.progress.iter();
        let ids: Vec<Uuid> = all().map(|(claim, _)| uuid(&claim.job)).collect();
        let tokens: Vec<i64> = all().map(|(claim, _)| number(claim.token.0)).collect();
        let texts: Vec<String> = all().map(|(_, progress)| progress.to_string()).collect();
        count(session, deadline, &[query!(NOTE_PROGRESS, ids, tokens, texts)]).await
    }
}
