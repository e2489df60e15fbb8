//! The fast path for an exchange that contains only one new job or one success (`solo.sql`).
//!
//! The fast path has the same effect and stamp as `meshwork.exchange`, so a retry can use that
//! function.

use meshwork_protocol::id::FencingToken;
use meshwork_protocol::job::Disposition;
use meshwork_protocol::store::{Ended, Finish, Insert, Inserted};

use super::call::Call;
use super::change::Change;
use super::json::job_json;
use super::reply::Reply;
use crate::store::postgres::link::{Link, Trouble};
use crate::store::postgres::rows::{number, text, uuid};
use crate::store::postgres::step::step;

const INSERT: &str = "SELECT meshwork.solo_insert($1, $2, $3, $4, $5, $6, $7, $8)";
const SUCCESS: &str = "SELECT meshwork.solo_success($1, $2, $3, $4, $5, $6, $7)";

/// Tries the fast path. Returns `None` if it changed nothing, in which case the caller must send
/// `call`.
pub(super) async fn send(
    link: &Link,
    call: &Call<'_>,
    changes: &[Change],
) -> Result<Option<Reply>, Trouble> {
    match changes {
        _ if call.has_rare_lists() => Ok(None),
        [Change::Insert(asked)] => insert(link, call, &asked.request).await,
        [Change::Finish(asked)] => finish(link, call, &asked.request).await,
        _ => Ok(None),
    }
}

async fn insert(
    link: &Link,
    call: &Call<'_>,
    Insert { owner, jobs }: &Insert,
) -> Result<Option<Reply>, Trouble> {
    let [job] = &jobs[..] else { return Ok(None) };
    if !job.is_immediate(&owner.node) || link.database.state().is_limited {
        return Ok(None);
    }
    let insert = step!(
        INSERT,
        link.database.epoch(),
        call.lock_ms(),
        owner.node.as_str(),
        number(owner.generation.0),
        *call.stamps.start(),
        job_json(job),
        &*job.spec.arguments,
        job.start,
    );
    let token: Option<i64> = link.call(insert).await?.try_get(0)?;
    let held = |token: i64| Inserted::held(FencingToken(token.unsigned_abs()), job.start, false);
    Ok(token.map(held).map(Reply::of_insert))
}

async fn finish(link: &Link, call: &Call<'_>, finish: &Finish) -> Result<Option<Reply>, Trouble> {
    let [Ended { claim, disposition: Disposition::Succeeded(result) }] = &finish.ended[..] else {
        return Ok(None);
    };
    let run = finish.runs.first();
    let success = step!(
        SUCCESS,
        link.database.epoch(),
        call.lock_ms(),
        uuid(&claim.job),
        number(claim.token.0),
        text(result),
        run.map_or(0, |run| i64::from(run.ahead_ms)),
        run.map(|run| i64::from(run.ran_ms)),
    );
    let row = link.call(success).await?;
    Ok(row.try_get::<_, Option<Vec<&str>>>(0)?.as_deref().map(Reply::of_result))
}
