//! Calls `meshwork.close_turns`, and splits a batch in which one turn is blocked or rejected.

use std::collections::HashSet;

use actix_rt::time::Instant;
use meshwork_protocol::id::{FencingToken, Owner};
use meshwork_protocol::job::Claim;
use meshwork_protocol::store::actors::turns::{CloseOutcome, CloseTurn, CloseTurns};
use meshwork_protocol::store::{StoreError, StoreResult};
use tokio_postgres::Row;

use super::parameters::CloseTurnsParameters;
use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::rows::{RowError, list};
use crate::store::postgres::session::{AccessMode, PgSession, RetryState};
use crate::store::postgres::stamps::Reached;
use crate::store::postgres::task::Task;

/// The number of parts into which a batch of turns is split when a lock blocks it. Committing this
/// many parts takes about as long as waiting for the lock once more.
const TURN_SPLIT_PARTS: usize = 16;

impl Task for CloseTurns {
    async fn run(
        &self,
        session: &mut PgSession,
        deadline: Instant,
    ) -> StoreResult<Vec<CloseOutcome>> {
        let Self { owner, turns } = self;
        let mut closed = vec![CloseOutcome::Declined; turns.len()];
        let all: Vec<_> = (0..turns.len()).filter(|at| !repeats_a_call(&turns[*at])).collect();
        let mut parts = vec![&all[..]];
        while let Some(part) = parts.pop() {
            let batch: Vec<&CloseTurn> = part.iter().map(|at| &*turns[*at]).collect();
            let mut tries = RetryState::new(AccessMode::Idempotent, deadline);
            tries.fails_on_lock_timeout = true;
            let error = match send(session, owner, &batch, &mut tries).await {
                Ok(replies) => {
                    let replies = replies.ok_or_else(|| StoreError::LeaseLost(owner.clone()))?;
                    part.iter().zip(replies).for_each(|(at, reply)| closed[*at] = reply);
                    continue;
                }
                Err(error) if tries.is_in_doubt || !session.is_connected() => return Err(error),
                Err(error) => error,
            };
            let is_rejected = matches!(error, StoreError::Unusable(_)) && turns.len() > 1;
            match *part {
                [_, _, ..] => {
                    parts.extend(part.chunks(part.len().div_ceil(TURN_SPLIT_PARTS)).rev());
                }
                [at] if tries.hit_lock_timeout || is_rejected => {
                    let has_calls = !turns[at].calls.is_empty();
                    closed[at] =
                        if has_calls { CloseOutcome::Declined } else { CloseOutcome::Conflict };
                }
                _ => return Err(error),
            }
        }
        Ok(closed)
    }
}

fn repeats_a_call(turn: &CloseTurn) -> bool {
    let mut ids = HashSet::new();
    turn.calls.len() > 1 && !turn.calls.iter().all(|(spec, _)| ids.insert(spec.id))
}

/// Commits `turns` in one transaction. Returns `None` if the owner has no lease.
async fn send(
    session: &mut PgSession,
    owner: &Owner,
    turns: &[&CloseTurn],
    tries: &mut RetryState,
) -> StoreResult<Option<Vec<CloseOutcome>>> {
    let parameters = CloseTurnsParameters::new(owner, turns);
    let close = async |conn: &PgConnection, is_repeat| {
        Ok(replies(&conn.call(parameters.query(conn.database.epoch(), is_repeat)).await?)?)
    };
    let replies = session.run(tries, close).await?;
    let (mut state, mut mark) = (session.database.state(), None);
    for (turn, reply) in turns.iter().zip(replies.iter().flatten()) {
        if let CloseOutcome::Done { has_more, .. } = reply {
            state.has_advanced |= has_more;
            let call = turn.calls.first().map(|it| Claim { job: it.0.id, token: FencingToken(0) });
            mark = call.or(turn.leader.as_ref().map(|it| it.0)).or(mark);
        }
    }
    if let Some(claim) = mark {
        state.history.note_job(claim, Reached::Finished);
    }
    Ok(replies)
}

fn replies(row: &Row) -> Result<Option<Vec<CloseOutcome>>, RowError> {
    let Some(verdicts) = row.try_get::<_, Option<Vec<&str>>>("verdicts")? else { return Ok(None) };
    let continued: HashSet<i32> = list(row, "continued")?.into_iter().collect();
    let undelivered: Vec<i32> = list(row, "undelivered")?;
    let reply = |(turn, verdict): (i32, &str)| {
        let signals = undelivered.as_chunks::<2>().0.iter().filter(|pair| pair[0] == turn);
        Ok(match verdict {
            "done" | "repeated" => CloseOutcome::Done {
                has_more: continued.contains(&turn),
                undelivered: signals.map(|pair| pair[1].unsigned_abs() as usize).collect(),
            },
            "declined" => CloseOutcome::Declined,
            "conflict" => CloseOutcome::Conflict,
            "interrupted" => CloseOutcome::Interrupted,
            receiver => CloseOutcome::Full(receiver.parse()?),
        })
    };
    (1..).zip(verdicts).map(reply).collect::<Result<_, RowError>>().map(Some)
}
