//! Checks and commits the turns of a [`CloseTurns`].
//!
//! All conditions of a turn are checked before its first write, so a refusal has nothing to undo.

use super::order::first_due;
use super::requests::{CloseOutcome, CloseTurn, CloseTurns, MessageOutcome};
use super::rows::{ActorRows, StoredMessage, StoredTimer};
use crate::id::JobId;
use crate::job::JobState;
use crate::sort::OrderBy;
use crate::store::flows::signals::{PostSignal, Posted, UNREAD_SIGNALS_MAX};
use crate::store::jobs::insert::NewJob;

/// Executes the request on `rows`.
///
/// # Errors
/// Returns any error from the database.
pub fn close_turns<R: ActorRows>(
    rows: &mut R,
    request: &CloseTurns,
) -> Result<Vec<CloseOutcome>, R::Error> {
    let closed = request.turns.iter().map(|turn| close(rows, turn));
    let mut closed: Vec<CloseOutcome> = closed.collect::<Result<_, _>>()?;
    rows.settle()?;
    for (turn, closed) in request.turns.iter().zip(&mut closed) {
        if let CloseOutcome::Done { has_more, .. } = closed
            && (turn.leader.is_some() || turn.fires.is_some() || !turn.jobs.is_empty())
        {
            *has_more = !rows.line(&turn.key, 1)?.is_empty()
                || first_due(rows.now(), &rows.timers(&turn.key)?).is_some();
        }
    }
    Ok(closed)
}

/// The rows that a turn changes.
struct Changes<'a> {
    /// The stored messages that the turn has handled, with their outcomes. The turn's first message
    /// (its leader) is listed last.
    answered: Vec<(StoredMessage, &'a MessageOutcome)>,
    /// The timers that fire or are deleted.
    timers: Vec<StoredTimer>,
    /// The message at the front of the actor's queue, if the message of a firing timer overtakes
    /// it.
    overtaken: Option<StoredMessage>,
}

fn close<R: ActorRows>(rows: &mut R, turn: &CloseTurn) -> Result<CloseOutcome, R::Error> {
    let leader = match &turn.leader {
        Some((claim, _)) => rows.find(&turn.key, &claim.job)?.filter(|it| it.token == claim.token),
        None => None,
    };
    if leader.is_some_and(|it| it.state == JobState::Succeeded) {
        return Ok(CloseOutcome::Done { has_more: false, undelivered: Vec::new() });
    }
    if is_declined(rows, turn)? {
        return Ok(CloseOutcome::Declined);
    }
    let Some(changes) = changes(rows, turn, leader)? else { return Ok(CloseOutcome::Conflict) };
    if let Some(job) = &turn.previous
        && rows
            .find(&turn.key, job)?
            .is_some_and(|it| it.state == JobState::Dead && it.is_interrupted)
    {
        return Ok(CloseOutcome::Interrupted);
    }
    for signal in &turn.signals {
        if let Some((job, UNREAD_SIGNALS_MAX..)) = rows.unread_signals(&signal.to)? {
            return Ok(CloseOutcome::Full(job));
        }
    }
    commit(rows, turn, &changes)
}

fn is_declined<R: ActorRows>(rows: &R, turn: &CloseTurn) -> Result<bool, R::Error> {
    for (call, _) in &turn.calls {
        if rows.is_paused(call) || rows.is_limited(call) || rows.exists(&call.id)? {
            return Ok(true);
        }
    }
    let mut ids: Vec<JobId> = turn.calls.iter().map(|(call, _)| call.id).collect();
    ids.order_by(Ord::cmp);
    Ok(ids.windows(2).any(|pair| pair[0] == pair[1]))
}

/// Returns the rows that a turn changes, unless it has a conflict.
fn changes<'a, R: ActorRows>(
    rows: &R,
    turn: &'a CloseTurn,
    leader: Option<StoredMessage>,
) -> Result<Option<Changes<'a>>, R::Error> {
    let key = &turn.key;
    if rows.state(key, turn.known)?.version != turn.known {
        return Ok(None);
    }
    let Some(answered) = answered(rows, turn, leader)? else { return Ok(None) };
    let needs_timers =
        turn.unread.is_some() || turn.fires.is_some() || !turn.deleted_timers.is_empty();
    let mut timers = if needs_timers { rows.timers(key)? } else { Vec::new() };
    if let Some(count) = turn.unread
        && (timers.len() != count || !is_idle(rows, turn, &timers)?)
    {
        return Ok(None);
    }
    let (fired, mut overtaken) = (turn.fires.as_ref().map(|(timer, _)| *timer), None);
    if let Some(id) = fired {
        overtaken = rows.line(key, 1)?.pop();
        let Some(timer) = timers.iter().find(|it| it.id == id) else { return Ok(None) };
        if rows.has_hold(key)? || !may_fire(rows, timer, overtaken.as_ref())? {
            return Ok(None);
        }
    }
    timers.retain(|it| {
        !it.has_fired && (Some(it.id) == fired || turn.deleted_timers.contains(&it.id))
    });
    Ok(Some(Changes { answered, timers, overtaken }))
}

type AnsweredMessages<'a> = Vec<(StoredMessage, &'a MessageOutcome)>;

/// Returns the stored messages that the turn has handled, with their outcomes. Returns `None` if
/// any of them is no longer in the expected state.
fn answered<'a, R: ActorRows>(
    rows: &R,
    turn: &'a CloseTurn,
    leader: Option<StoredMessage>,
) -> Result<Option<AnsweredMessages<'a>>, R::Error> {
    let mut answered = Vec::new();
    for (job, answer) in &turn.followers {
        let waits = |it: &StoredMessage| it.state == JobState::Scheduled && it.is_behind;
        answered.push(rows.find(&turn.key, job)?.filter(waits).zip(Some(answer)));
    }
    let leader = leader.filter(|it| it.state == JobState::Running);
    answered.extend(turn.leader.iter().map(|(_, answer)| leader.zip(Some(answer))));
    Ok(answered.into_iter().collect())
}

/// Returns `true` if no stored message, due timer or hold has to come before a call to the actor.
fn is_idle<R: ActorRows>(
    rows: &R,
    turn: &CloseTurn,
    timers: &[StoredTimer],
) -> Result<bool, R::Error> {
    Ok(!timers.iter().any(|it| it.was_due(rows.now(), turn.waited_ms))
        && rows.line(&turn.key, 1)?.is_empty()
        && !rows.has_hold(&turn.key)?)
}

fn may_fire<R: ActorRows>(
    rows: &R,
    timer: &StoredTimer,
    front: Option<&StoredMessage>,
) -> Result<bool, R::Error> {
    let Some(front) = front else { return Ok(timer.is_due(rows.now())) };
    Ok(rows.job(front.seq)?.is_some_and(|job| timer.overtakes(rows.now(), front, &job.spec)))
}

fn commit<R: ActorRows>(
    rows: &mut R,
    turn: &CloseTurn,
    changes: &Changes<'_>,
) -> Result<CloseOutcome, R::Error> {
    let unclaimed = |job: &NewJob| NewJob { claim: false, start: false, ..job.clone() };
    if let Some(state) = &turn.state {
        rows.write_state(&turn.key, state)?;
    }
    changes.answered.iter().try_for_each(|(job, answer)| rows.succeed(job, answer))?;
    turn.calls.iter().try_for_each(|(call, answer)| rows.record(call, answer))?;
    if let Some((_, message)) = &turn.fires
        && !rows.exists(&message.spec.id)?
    {
        rows.insert(vec![unclaimed(message)])?;
        if let Some(front) = &changes.overtaken {
            rows.overtake(&message.spec.id, front)?;
        }
    }
    if !changes.timers.is_empty() {
        rows.delete_timers(&changes.timers)?;
    }
    if !turn.jobs.is_empty() {
        rows.insert(turn.jobs.iter().map(unclaimed).collect())?;
    }
    let mut undelivered = Vec::new();
    for (nth, signal) in turn.signals.iter().enumerate() {
        let posted = rows.post(&PostSignal { start: None, ..signal.clone() })?;
        undelivered.extend((!matches!(posted, Posted::Stored(_))).then_some(nth));
    }
    Ok(CloseOutcome::Done { has_more: false, undelivered })
}
