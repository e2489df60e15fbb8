//! Appends to and reads the output of jobs.

use actix_rt::time::Instant;
use meshwork_protocol::output::bounds::{PAGE_BYTES, PAGE_CHUNKS_MAX};
use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::jobs::output::{
    AppendOutput, Appended, OutputChunk, ReadOutput, ReadOutputEnds, ReadRevisions, Revisions,
};
use tokio_postgres::Row;

use crate::store::postgres::connection::{PgConnection, PgError};
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::{Read, server_limit};
use crate::store::postgres::request_queue::PendingRequest;
use crate::store::postgres::rows::{RowError, millis, number, unsigned, uuid};
use crate::store::postgres::session::{AccessMode, PgSession, RetryState};
use crate::store::postgres::task::Task;

const APPEND: &str = "SELECT meshwork.append_chunks($1, $2, $3, $4, $5, $6, $7)";
const REVISIONS: &str = "SELECT * FROM meshwork.read_revisions($1, $2, $3)";
const PAGE: &str = "
    SELECT next_offset, bytes, is_outline, body FROM (
        SELECT c.*, min(c.bytes) OVER () AS first_bytes FROM (
            SELECT * FROM meshwork.output WHERE job = $1 AND next_offset > $2 AND is_outline >= $3 ORDER BY next_offset LIMIT $4
        ) c
    ) page WHERE bytes <= first_bytes + $5 ORDER BY next_offset";
const LAST: &str = "
    SELECT next_offset, bytes, is_outline, body FROM meshwork.output WHERE job = $1 ORDER BY next_offset DESC LIMIT 1";
const ENDS: &str = "
    SELECT (
        SELECT coalesce(CASE WHEN s.has_output THEN (
            SELECT o.next_offset FROM meshwork.output o WHERE o.job = s.id ORDER BY o.next_offset DESC LIMIT 1
        ) END, 0) FROM meshwork.state_of(u.id) s
    )
    FROM unnest($1::uuid[]) WITH ORDINALITY u(id, nth) ORDER BY u.nth";

/// Executes and answers `requests` in one round trip.
pub(in super::super) async fn send_output(
    session: &mut PgSession,
    requests: Vec<PendingRequest<AppendOutput>>,
) {
    let Some(deadline) = requests.iter().map(|it| it.deadline).max() else { return };
    let all = AppendOutput {
        chunks: requests.iter().flat_map(|it| &it.request.chunks).cloned().collect(),
    };
    let send = async |conn: &PgConnection, _: bool| append(conn, &all).await;
    let mut answers = session
        .run(&mut RetryState::new(AccessMode::Idempotent, deadline), send)
        .await
        .map(Vec::into_iter);
    for asked in requests {
        let own = answers.as_mut().map(|it| it.take(asked.request.chunks.len()).collect());
        asked.answer(own.map_err(|error| error.clone()));
    }
}

async fn append(
    conn: &PgConnection,
    AppendOutput { chunks }: &AppendOutput,
) -> Result<Vec<Appended>, PgError> {
    let (ids, tokens): (Vec<_>, Vec<_>) =
        chunks.iter().map(|(it, ..)| (uuid(&it.job), number(it.token.0))).unzip();
    let (offsets, sizes): (Vec<_>, Vec<_>) =
        chunks.iter().map(|(_, it, _)| (number(it.next), number(it.bytes))).unzip();
    let (outlines, bodies): (Vec<bool>, Vec<&str>) =
        chunks.iter().map(|(_, it, _)| (it.is_outline, &*it.body)).unzip();
    let thresholds: Vec<_> = chunks.iter().map(|(.., it)| number(*it)).collect();
    let call = query!(APPEND, ids, tokens, offsets, sizes, outlines, bodies, thresholds);
    let answers: Vec<Option<bool>> = conn.call(call).await?.try_get(0)?;
    let answers = answers.into_iter().map(|is_stored| match is_stored {
        Some(true) => Appended::Stored,
        Some(false) => Appended::NotOwner,
        None => Appended::Locked,
    });
    Ok(answers.collect())
}

fn chunk(row: &Row) -> Result<OutputChunk, RowError> {
    Ok(OutputChunk {
        next: unsigned(row.try_get(0)?)?,
        bytes: unsigned(row.try_get(1)?)?,
        is_outline: row.try_get(2)?,
        body: row.try_get::<_, &str>(3)?.into(),
    })
}

impl Read for ReadOutput {
    fn query(&self) -> Query<'_> {
        let job = uuid(&self.job);
        let Some((from, only_outline)) = self.wanted.range() else { return query!(LAST, job) };
        query!(PAGE, job, number(from), only_outline, PAGE_CHUNKS_MAX as i64, number(PAGE_BYTES))
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<OutputChunk>, RowError> {
        rows.iter().map(chunk).collect()
    }
}

impl Read for ReadOutputEnds {
    fn query(&self) -> Query<'_> {
        query!(ENDS, self.jobs.iter().map(uuid).collect::<Vec<_>>())
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<Option<u64>>, RowError> {
        rows.iter().map(|row| row.try_get::<_, Option<i64>>(0)?.map(unsigned).transpose()).collect()
    }
}

impl Task for ReadRevisions {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<Revisions> {
        let read = async |conn: &PgConnection, _: bool| -> Result<Revisions, PgError> {
            let ids: Vec<_> = self.jobs.iter().map(uuid).collect();
            let lock_ms = millis(server_limit(deadline)).max(1);
            let row = conn.call(query!(REVISIONS, ids, self.since, lock_ms)).await?;
            Ok(Revisions { writes: row.try_get(0)?, jobs: row.try_get(1)? })
        };
        session.run(&mut RetryState::new(AccessMode::Read, deadline), read).await
    }
}
