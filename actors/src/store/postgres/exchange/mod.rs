//! Sends a batch of inserts, starts, results, transfers and a claim in one round trip.
//!
//! The requests of a batch are concurrent, so the server may apply them in any order. A request that
//! needs a lease changes nothing if its owner has none.
//!
//! If the reply is lost, the same call is retried. If no retry succeeds before the deadline, the
//! callers get an error and run none of the jobs. The server may have claimed or started the jobs
//! anyway, so the next exchange undoes all claims and starts that carry this exchange's stamps.

mod call;
mod change;
mod json;
mod reply;
mod signal;
mod solo;

use std::collections::VecDeque;
use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::store::bounds::BATCH_UNITS_MAX;
use meshwork_protocol::store::{Insert, StoreError, StoreResult};

use self::call::ExchangeCall;
pub(super) use self::change::ExchangeRequest;
pub(super) use self::json::{AddedJobs, JobRow, job_json, to_json};
use self::reply::ExchangeReply;
pub(super) use self::signal::{SignalPart, SignalReply};
use super::connection::PgConnection;
use super::maintenance::{set_aside, tidy};
use super::request_queue::{PendingRequest, QueuedRequest};
use super::session::{AccessMode, PgSession, RetryState};
use super::vacuum;

/// The extra timeout per job of a large insert. It is about ten times as long as inserting a job
/// usually takes.
const INSERT_WAIT: Duration = Duration::from_micros(500);

/// Executes and answers requests that [fit together](ExchangeRequest::fits).
///
/// An insert may be blocked by an open transaction that has the same id or unique key. After
/// waiting for `lock_wait`, this function returns the inserts, so that the caller can retry them
/// later.
pub(super) async fn exchange(
    session: &mut PgSession,
    changes: Vec<ExchangeRequest>,
    lock_wait: Duration,
) -> Vec<PendingRequest<Insert>> {
    let mut deadline = session.deadline_for(changes.iter().map(ExchangeRequest::deadline));
    let (mut batches, mut blocked, mut has_tidied) = (VecDeque::from([changes]), Vec::new(), false);
    while let Some(mut batch) = batches.pop_front() {
        let (reply, tries) = send(session, &batch, deadline, lock_wait, has_tidied).await;
        match reply {
            Ok(mut reply) => {
                set_aside(session, std::mem::take(&mut reply.unreadable)).await;
                if let Some(has_floors) = reply.has_floors {
                    vacuum::after_claim(&session.database, has_floors);
                }
                let again = reply.answer(batch, &mut session.database.state());
                if let Some(claim) = again {
                    tidy(session).await;
                    (has_tidied, deadline) = (true, session.deadline());
                    batches.push_back(vec![claim]);
                }
            }
            Err(_)
                if tries.fails_on_lock_timeout && tries.hit_lock_timeout && !tries.is_in_doubt =>
            {
                let mut rest = Vec::new();
                for change in batch {
                    match change {
                        ExchangeRequest::Insert(asked) => blocked.push(asked),
                        other => rest.push(other),
                    }
                }
                batches.extend((!rest.is_empty()).then_some(rest));
            }
            // One bad request must not fail the others, so retry each separately.
            Err(_) if batch.len() > 1 && session.is_connected() && !tries.is_in_doubt => {
                batches.extend(batch.into_iter().map(|change| vec![change]));
            }
            Err(error) => match (&error, &mut batch[..]) {
                // The claimed jobs are too large for one reply, so claim fewer.
                (StoreError::Unusable(_), [ExchangeRequest::ClaimDue(asked)])
                    if asked.request.0.max > 256 =>
                {
                    asked.request.0.max = 256;
                    batches.push_back(batch);
                }
                _ => batch.into_iter().for_each(|change| change.fail(error.clone())),
            },
        }
    }
    blocked
}

async fn send(
    session: &mut PgSession,
    changes: &[ExchangeRequest],
    deadline: Instant,
    lock_wait: Duration,
    has_tidied: bool,
) -> (StoreResult<ExchangeReply>, RetryState) {
    let call = ExchangeCall::new(&session.database, changes, lock_wait, has_tidied);
    let many = u32::try_from(call.inserts().saturating_sub(BATCH_UNITS_MAX)).unwrap_or(u32::MAX);
    let mut tries = RetryState::new(AccessMode::Idempotent, deadline + INSERT_WAIT * many);
    tries.fails_on_lock_timeout = call.inserts() > 0;
    let attempt = async |conn: &PgConnection, is_repeat: bool| {
        if !is_repeat && let Some(reply) = solo::send(conn, &call, changes).await? {
            return Ok(reply);
        }
        let row = conn.call(call.query(&conn.database, is_repeat)).await?;
        Ok(match call.signal {
            Some(_) => ExchangeReply::with_signal(&row, call.owner)?,
            None => ExchangeReply::new(&row, call.owner)?,
        })
    };
    let reply = session.run(&mut tries, attempt).await;
    let doubts = &mut session.database.state().stamps_in_doubt;
    if reply.is_ok() {
        doubts.retain(|(_, stamps)| !call.undone.contains(stamps.start()));
    } else if let Some(owner) = call.owner.filter(|_| tries.is_in_doubt && !call.stamps.is_empty())
    {
        tracing::warn!(
            runbook = "docs/runbook/stores.md#claims-recovered",
            "the outcome of a commit is unknown; any jobs that it claimed or started will be \
             requeued when the database responds",
        );
        doubts.push((owner.node.clone(), call.stamps));
    }
    (reply, tries)
}
