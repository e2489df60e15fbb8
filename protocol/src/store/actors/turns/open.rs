//! Decides what each actor of an [`OpenTurns`] does next.

use std::sync::Arc;
use std::time::Duration;

use super::order::first_due;
use super::requests::{NextWork, OpenTurn, OpenTurns, OpenedTurn};
use super::rows::{ActorRows, ClaimHolder, StoredMessage, StoredTimer};
use crate::job::{ClaimedJob, JobSpec, JobState};
use crate::store::actors::bounds::{LISTED_TIMERS_MAX, TIMER_RECHECK};
use crate::store::clock::{DueTime, StoreTime};
use crate::store::jobs::serial_chunks::CHUNK_BYTES_MAX;
use crate::time::micros;

/// Executes the request on `rows`.
///
/// # Errors
/// Returns any error from the database.
pub fn open_turns<R: ActorRows>(
    rows: &mut R,
    request: &OpenTurns,
) -> Result<Vec<OpenedTurn>, R::Error> {
    request.turns.iter().map(|turn| Opening { rows: &mut *rows, request, turn }.open()).collect()
}

struct Opening<'a, R> {
    rows: &'a mut R,
    request: &'a OpenTurns,
    turn: &'a OpenTurn,
}

impl<R: ActorRows> Opening<'_, R> {
    fn open(mut self) -> Result<OpenedTurn, R::Error> {
        let (now, OpenTurn { key, known, probe, .. }) = (self.rows.now(), self.turn);
        let (timers, has_hold) = (self.rows.timers(key)?, self.rows.has_hold(key)?);
        let timer = first_due(now, &timers);
        // Reads the first message, its followers, and one more to find out whether any messages
        // remain.
        let line = self.rows.line(key, self.turn.followers.saturating_add(2))?;
        let next = match (line.first(), timer) {
            (Some(front), _) if front.is_behind => NextWork::Blocked,
            (Some(front), _) => self.next_with(front, timer.filter(|_| !has_hold))?,
            (None, _) if has_hold => NextWork::Blocked,
            (None, Some(timer)) => self.next_timer(timer, true)?,
            (None, None) => NextWork::Nothing,
        };
        let leads = matches!(next, NextWork::Held | NextWork::Message(_));
        let followers =
            if leads && !has_hold { self.followers(&line[1..], timer)? } else { Vec::new() };
        let firing = timer.filter(|_| matches!(next, NextWork::Timer { .. })).map(|it| it.seq);
        for timer in timers.iter().filter(|it| it.is_claimed && !it.has_fired) {
            if Some(timer.seq) != firing {
                self.rows.postpone(key, timer, now.after(micros(TIMER_RECHECK) / 1_000))?;
            }
        }
        let has_all_messages = line.len() == usize::from(leads) + followers.len();
        Ok(OpenedTurn {
            state: self.rows.state(key, *known)?,
            timers: timers.iter().take(LISTED_TIMERS_MAX).map(|it| it.id).collect(),
            next,
            followers,
            is_complete: has_all_messages && timer.is_none() && !has_hold,
            is_restricted: probe.as_ref().is_some_and(|it| self.is_restricted(it)),
        })
    }

    fn is_restricted(&self, job: &JobSpec) -> bool {
        self.rows.is_paused(job) || self.rows.is_limited(job)
    }

    /// Returns `true` if `job` arrived as a call before `timer` was due.
    fn arrived_before(&self, job: &JobSpec, timer: &StoredTimer) -> bool {
        let mut arrivals = self.turn.arrivals.iter();
        arrivals.any(|(id, ago_ms)| *id == job.id && !timer.was_due(self.rows.now(), *ago_ms))
    }

    fn next_timer(&self, timer: &StoredTimer, is_alone: bool) -> Result<NextWork, R::Error> {
        let late = due_for(self.rows.now(), timer.due);
        let job = self.rows.job(timer.seq)?;
        Ok(job.map_or(NextWork::Blocked, |job| NextWork::Timer { spec: job.spec, late, is_alone }))
    }

    /// Decides whether the actor's front message or its first due timer is handled next.
    fn next_with(
        &mut self,
        front: &StoredMessage,
        timer: Option<&StoredTimer>,
    ) -> Result<NextWork, R::Error> {
        let Some(mut job) = self.rows.job(front.seq)? else { return Ok(NextWork::Blocked) };
        let is_own = front.holder == ClaimHolder::Owner;
        let is_known = is_own && self.turn.held == Some(job.claim());
        if is_own && !is_known && !self.request.accepts.runs(&job.spec) {
            return Ok(NextWork::Blocked);
        }
        let timer = timer.filter(|it| !self.arrived_before(&job.spec, it));
        if let Some(timer) = timer.filter(|it| it.overtakes(self.rows.now(), front, &job.spec)) {
            return self.next_timer(timer, false);
        }
        if !is_own {
            return self.claim(front, job);
        }
        if front.state == JobState::Running {
            job.attempt -= 1;
            job.started_in = Some(self.request.owner.generation);
        }
        Ok(if is_known { NextWork::Held } else { NextWork::Message(job) })
    }

    fn claim(&mut self, front: &StoredMessage, job: ClaimedJob) -> Result<NextWork, R::Error> {
        let now = self.rows.now();
        let is_due = front.state == JobState::Queued || now.until(front.due) == 0;
        let is_ready = is_due && !front.is_blocked && !front.is_expired;
        let is_wanted = self.turn.may_claim && self.request.accepts.runs(&job.spec);
        if front.holder != ClaimHolder::Nobody
            || !is_ready
            || !is_wanted
            || self.is_restricted(&job.spec)
        {
            return Ok(NextWork::Blocked);
        }
        let starts = job.may_start_at_once();
        Ok(NextWork::Message(ClaimedJob {
            token: self.rows.claim(front, now.due_since(front.due), starts)?,
            due_for: due_for(now, front.due),
            started_in: starts.then_some(self.request.owner.generation),
            ..job
        }))
    }

    fn followers(
        &self,
        behind: &[StoredMessage],
        timer: Option<&StoredTimer>,
    ) -> Result<Vec<Arc<JobSpec>>, R::Error> {
        let now = self.rows.now();
        let is_next = |it: &&StoredMessage| !it.is_blocked && now.until(it.due) == 0;
        let (mut followers, mut bytes) = (Vec::new(), 0);
        for stored in behind.iter().take(self.turn.followers).take_while(is_next) {
            let Some(ClaimedJob { spec, .. }) = self.rows.job(stored.seq)? else { break };
            bytes += spec.arguments.len();
            let is_later =
                timer.is_some_and(|it| it.precedes(now, stored) && !self.arrived_before(&spec, it));
            if is_later || bytes > CHUNK_BYTES_MAX || self.rows.is_limited(&spec) {
                break;
            }
            followers.push(spec);
        }
        Ok(followers)
    }
}

fn due_for(now: StoreTime, due: DueTime) -> Duration {
    Duration::from_millis(now.by(due.clock).saturating_sub(due.ms))
}
