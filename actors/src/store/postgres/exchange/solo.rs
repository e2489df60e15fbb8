//! The fast path for an exchange that only inserts one job or only records one successful attempt
//! (`solo.sql`).
//!
//! The fast path has the same effect and stamp as `meshwork.exchange`, so it is safe to retry with
//! `meshwork.exchange`.

use meshwork_protocol::id::FencingToken;
use meshwork_protocol::job::Disposition;
use meshwork_protocol::store::{Finish, FinishedAttempt, Insert, Inserted};

use super::call::ExchangeCall;
use super::change::ExchangeRequest;
use super::json::job_json;
use super::reply::ExchangeReply;
use crate::store::postgres::connection::{PgConnection, PgError};
use crate::store::postgres::query::query;
use crate::store::postgres::rows::{number, text, uuid};

const INSERT: &str = "SELECT meshwork.solo_insert($1, $2, $3, $4, $5, $6, $7, $8)";
const SUCCESS: &str = "SELECT meshwork.solo_success($1, $2, $3, $4, $5, $6, $7)";

/// Tries the fast path. Returns `None` if it changed nothing, in which case the caller must send
/// `call`.
pub(super) async fn send(
    conn: &PgConnection,
    call: &ExchangeCall<'_>,
    changes: &[ExchangeRequest],
) -> Result<Option<ExchangeReply>, PgError> {
    match changes {
        _ if call.has_rare_lists() => Ok(None),
        [ExchangeRequest::Insert(asked)] => insert(conn, call, &asked.request).await,
        [ExchangeRequest::Finish(asked)] => finish(conn, call, &asked.request).await,
        _ => Ok(None),
    }
}

async fn insert(
    conn: &PgConnection,
    call: &ExchangeCall<'_>,
    Insert { owner, jobs }: &Insert,
) -> Result<Option<ExchangeReply>, PgError> {
    let [job] = &jobs[..] else { return Ok(None) };
    if !job.is_immediate(&owner.node) || conn.database.state().is_limited {
        return Ok(None);
    }
    let insert = query!(
        INSERT,
        conn.database.epoch(),
        call.lock_ms(),
        owner.node.as_str(),
        number(owner.generation.0),
        *call.stamps.start(),
        job_json(job),
        &*job.spec.arguments,
        job.start,
    );
    let token: Option<i64> = conn.call(insert).await?.try_get(0)?;
    let held = |token: i64| Inserted::held(FencingToken(token.unsigned_abs()), job.start, false);
    Ok(token.map(held).map(ExchangeReply::of_insert))
}

async fn finish(
    conn: &PgConnection,
    call: &ExchangeCall<'_>,
    finish: &Finish,
) -> Result<Option<ExchangeReply>, PgError> {
    let [FinishedAttempt { claim, disposition: Disposition::Succeeded(result) }] =
        &finish.ended[..]
    else {
        return Ok(None);
    };
    let run = finish.runs.first();
    let success = query!(
        SUCCESS,
        conn.database.epoch(),
        call.lock_ms(),
        uuid(&claim.job),
        number(claim.token.0),
        text(result),
        run.map_or(0, |run| i64::from(run.ahead_ms)),
        run.map(|run| i64::from(run.ran_ms)),
    );
    let row = conn.call(success).await?;
    Ok(row.try_get::<_, Option<Vec<&str>>>(0)?.as_deref().map(ExchangeReply::of_result))
}
