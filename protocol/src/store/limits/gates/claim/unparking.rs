//! The part of a claim that queues parked jobs again, and [saves](super::super::savings) tokens for them.

use std::cmp::Reverse;

use super::{GatedClaim, GatedJobs, ON_PERMIT, Wake, opens_at};
use crate::job::queue::HandlerQueue;
use crate::store::bounds::LOWER_EVERY;
use crate::store::limits::bounds::{UNPARK_MAX, WAKE_FALLBACK_MS};
use crate::store::limits::gates::matching::Names;
use crate::store::limits::gates::order::ParkedJob;
use crate::store::limits::gates::savings::Saving;
use crate::store::limits::rules::LimitScope;
use crate::store::limits::turns::{KeyRound, LowerTurns};

/// The maximum number of a limit key's parked jobs that one claim skips because their tenants are
/// at a limit.
const PASS_OVER_MAX: usize = 256;

/// In each lane, a claim rechecks as many limit keys as it requests jobs, plus this many.
const WAKES_EXTRA: usize = 16;

/// A limit key that still has parked jobs after a claim has unparked some of its jobs.
pub(super) struct ParkedBacklog {
    wake: Wake,
    /// The index of the limit key's gate in `Meter::readings`.
    gate: usize,
    unparked: usize,
}

/// The outcome of one turn at a limit key.
#[derive(Default)]
struct Turn {
    unparked: usize,
    /// The tokens that the unparked jobs need.
    tokens: u64,
    /// Whether any jobs remain parked.
    has_more: bool,
    /// When to recheck the key, if the first job of the turn lacks tokens.
    ready_ms: Option<u64>,
    /// Whether all free permits are saved for jobs before the first job of the turn.
    lacks_permit: bool,
}

impl<S: GatedJobs> GatedClaim<'_, S> {
    /// Queues as many parked jobs as their limit keys have room for.
    pub(super) fn unpark(&mut self) -> Result<Vec<ParkedBacklog>, S::Error> {
        let (mut budget, mut backlogs) = (UNPARK_MAX, Vec::new());
        for wake in self.store.wakes(self.max + WAKES_EXTRA)? {
            let gate = match &*wake.key {
                "" => None,
                key => self.meter.read(self.store, Names::only(LimitScope::Key, key))?.pop(),
            };
            let gate = gate.map(|charge| charge.gate);
            if let Some(gate) = gate {
                self.renew_kept(&wake, gate)?;
            }
            let room = gate.map_or(u64::MAX, |at| self.meter.readings[at].room());
            let mut turn = Turn::default();
            if room > 0 {
                let max = usize::try_from(room).unwrap_or(usize::MAX).min(budget);
                turn = self.unpark_turn(&wake, gate, max)?;
                budget -= turn.unparked;
                if !turn.has_more {
                    self.end_backlog(wake, gate)?;
                    continue;
                }
                let unparked = turn.unparked;
                let backlog = |gate| ParkedBacklog { wake: wake.clone(), gate, unparked };
                backlogs.extend(gate.filter(|_| unparked > 0).map(backlog));
            }
            let at_ms = match gate.map(|at| &self.meter.readings[at]) {
                Some(reading) if room == turn.unparked as u64 => {
                    opens_at(reading, turn.tokens, self.now_ms)
                }
                Some(reading) if turn.lacks_permit && reading.held > 0 => {
                    // A saving can also end before a running job frees a permit.
                    self.wake_by(wake.lane.clone(), "".into(), self.now_ms + WAKE_FALLBACK_MS);
                    ON_PERMIT
                }
                _ if turn.lacks_permit => self.now_ms + WAKE_FALLBACK_MS,
                _ => turn.ready_ms.unwrap_or(self.now_ms),
            };
            if at_ms != wake.at_ms {
                self.store.set_wake(&Wake { at_ms, ..wake })?;
            }
        }
        Ok(backlogs)
    }

    /// Removes a wake that has no parked job left, unless it has to renew a kept saving.
    fn end_backlog(&mut self, wake: Wake, gate: Option<usize>) -> Result<(), S::Error> {
        if gate.is_some_and(|at| self.meter.readings[at].keeps_saving(&wake.lane)) {
            self.store.set_wake(&Wake { at_ms: self.now_ms + WAKE_FALLBACK_MS, ..wake })
        } else {
            self.store.remove_wake(&wake)
        }
    }

    /// Unparks more jobs for limit keys that still have room, because the jobs unparked so far
    /// belong to tenants at a limit. Postpones the wakes of resting keys instead. Returns whether it
    /// unparked any job.
    pub(super) fn unpark_more(
        &mut self,
        backlogs: &mut Vec<ParkedBacklog>,
    ) -> Result<bool, S::Error> {
        let has_skipped_tenants = !self.except.tenants.is_empty() || !self.except.kinds.is_empty();
        let (mut budget, mut has_unparked) = (PASS_OVER_MAX, false);
        for ParkedBacklog { wake, gate, unparked } in std::mem::take(backlogs) {
            let has_room = self.meter.readings[gate].room() > 0;
            if has_room && self.resting.contains(&gate) {
                self.wakes.entry((wake.lane, wake.key)).or_insert(self.now_ms + WAKE_FALLBACK_MS);
                continue;
            }
            let is_unused = has_room
                && !self.rivals.contested.contains(&gate)
                && !self.closed.contains(&wake.lane);
            if is_unused && self.taken.len() == self.max {
                // The unparked jobs may be behind an older backlog of their tenant.
                self.wake_by(wake.lane, wake.key, self.now_ms);
                continue;
            }
            let max = unparked.min(PASS_OVER_MAX.saturating_sub(unparked)).min(budget);
            if !(has_skipped_tenants && is_unused) || max == 0 {
                continue;
            }
            let Turn { unparked: more, has_more, .. } = self.unpark_turn(&wake, Some(gate), max)?;
            (budget, has_unparked) = (budget - more, true);
            if !has_more {
                self.end_backlog(wake, Some(gate))?;
            } else if more > 0 {
                backlogs.push(ParkedBacklog { wake, gate, unparked: unparked + more });
            }
        }
        Ok(has_unparked)
    }

    /// Unparks at most `max` jobs of the wake's limit key and lane, beginning with the tenant whose
    /// [turn](crate::store::limits::turns) it is. It stops at the first job that lacks tokens, and
    /// a tenant that gets no job keeps its turn.
    fn unpark_turn(
        &mut self,
        wake: &Wake,
        gate: Option<usize>,
        max: usize,
    ) -> Result<Turn, S::Error> {
        let Wake { lane, key, .. } = wake;
        let tokens = gate.map_or(u64::MAX, |at| self.meter.readings[at].free_tokens());
        let firsts = self.store.parked(lane, key, None, max + 1, tokens)?;
        let Some((Reverse(priority), ..)) = firsts.first().map(|it| it.job).filter(|_| max > 0)
        else {
            return Ok(Turn { has_more: !firsts.is_empty(), ..Turn::default() });
        };
        let before = self.store.replace_round(wake, priority, None);
        let listed = firsts.len();
        let is_cut_short = firsts[..listed - 1].iter().map(|it| it.cost).sum::<u64>() > tokens;
        let (mut jobs, mut after) = self.in_turn(wake, before.clone(), firsts, max, tokens)?;
        let lower_before = self.store.replace_lower(wake, None);
        let (lower_job, lower_after) = self.lower_turn(wake, priority, lower_before.clone())?;
        if let Some(lower_job) = lower_job {
            jobs.retain(|it| it.job != lower_job.job);
            jobs.insert(0, lower_job);
            jobs.truncate(max);
            // Otherwise the same tenant might lose its turn in every round.
            after.clone_from(&before);
        }
        let mut turn = self.fitting(gate, lane, &jobs);
        turn.has_more = is_cut_short || listed > turn.unparked;
        let (round, lower) =
            if turn.unparked > 0 { (after, lower_after) } else { (before, lower_before) };
        self.store.replace_round(wake, priority, round);
        self.store.replace_lower(wake, lower);
        if let (Some(at), Some(first)) = (gate, jobs.first()) {
            let reading = &self.meter.readings[at];
            let ((priority, _, seq), tokens) = (first.job, reading.need(first.cost));
            // An unparked job needs its saving until the claim admits it.
            let since_ms = reading.saved_since(seq);
            let is_needed =
                reading.tokens.is_some() && (tokens > 1 || since_ms.is_some()) && turn.unparked > 0;
            if (is_needed || turn.ready_ms.is_some()) && !reading.keeps_saving(lane) {
                let until_ms = turn.ready_ms.unwrap_or(self.now_ms) + WAKE_FALLBACK_MS;
                let (lane, job) = (lane.clone(), (priority, since_ms.unwrap_or(self.now_ms), seq));
                self.set_saving(at, Saving { lane, job, tokens, until_ms, is_kept: false })?;
            } else {
                self.end_savings(at, |it| it.lane == *lane && !it.is_kept)?;
            }
        }
        for ParkedJob { job: (.., seq), .. } in &jobs[..turn.unparked] {
            self.store.unpark(*seq)?;
        }
        Ok(turn)
    }

    /// Lists at most `max` parked jobs in the order of the next turn, and returns what remains of
    /// `round` after that turn. `firsts` are the first parked jobs, of which there is at least one.
    fn in_turn(
        &self,
        wake: &Wake,
        round: Option<KeyRound>,
        mut firsts: Vec<ParkedJob>,
        max: usize,
        tokens: u64,
    ) -> Result<(Vec<ParkedJob>, Option<KeyRound>), S::Error> {
        let (Reverse(priority), first) = (firsts[0].job.0, firsts[0].tenant.clone());
        let (mut jobs, mut turn) = (Vec::new(), None);
        if let Some(round) = round {
            let after = round.served.as_ref().map(|served| (priority, served));
            jobs = self.store.parked(&wake.lane, &wake.key, after, max, tokens)?;
            let next = jobs.first().filter(|next| next.tenant <= round.last);
            turn = next.map(|next| (next.tenant.clone(), round));
        }
        match &turn {
            // After the last tenant come those before this one, and then the lower priorities.
            Some((next, KeyRound { served: Some(_), .. })) => {
                firsts.retain(|it| it.job.0.0 < priority || it.tenant < *next);
            }
            Some(_) => jobs.clear(),
            None => {
                jobs.clear();
                let last = self.store.last_parked(wake, priority)?;
                turn = last.map(|last| (first, KeyRound { served: None, turns: 0, last }));
            }
        }
        jobs.extend(firsts);
        jobs.truncate(max);
        Ok((
            jobs,
            turn.and_then(|(next, round)| round.after_turn(&next, self.except.weight(&next))),
        ))
    }

    /// Returns the job below the priority `highest` with which the next turn begins, if any, and the
    /// `turns` after that turn.
    fn lower_turn(
        &self,
        wake: &Wake,
        highest: i16,
        turns: Option<LowerTurns>,
    ) -> Result<(Option<ParkedJob>, Option<LowerTurns>), S::Error> {
        let Some(mut job) = self.store.parked_below(wake, highest)? else {
            return Ok((None, None));
        };
        let LowerTurns { waited, last } = turns.unwrap_or_default();
        if waited + 1 < LOWER_EVERY {
            return Ok((None, Some(LowerTurns { waited: waited + 1, last })));
        }
        if let Some((priority, tenant)) = last.filter(|(priority, _)| *priority < highest) {
            let after = Some((priority, &tenant));
            job = match self.store.parked(&wake.lane, &wake.key, after, 1, u64::MAX)?.pop() {
                Some(next) => next,
                None => self.store.parked_below(wake, priority)?.unwrap_or(job),
            };
        }
        let last = Some((job.job.0.0, job.tenant.clone()));
        Ok((Some(job), Some(LowerTurns { waited: 0, last })))
    }

    /// Counts how many of the first `jobs` have room at `gate` that is not saved for an earlier job.
    fn fitting(&self, gate: Option<usize>, lane: &HandlerQueue, jobs: &[ParkedJob]) -> Turn {
        let Some(reading) = gate.map(|at| &self.meter.readings[at]) else {
            return Turn { unparked: jobs.len(), tokens: jobs.len() as u64, ..Turn::default() };
        };
        let mut turn = Turn::default();
        for ParkedJob { job, cost, .. } in jobs {
            let saved = reading.saved_before(*job, Some(lane));
            let ahead = turn.tokens + saved.tokens;
            if !reading.has_tokens(ahead, *cost) {
                // The job may be cancelled or overtaken long before its tokens are there.
                let ready_ms = reading.tokens_at(ahead, *cost, self.now_ms);
                turn.ready_ms =
                    (turn.unparked == 0).then_some(ready_ms.min(self.now_ms + WAKE_FALLBACK_MS));
                break;
            }
            if saved.permits > 0 && reading.free_permits() <= saved.permits + turn.unparked as u64 {
                turn.lacks_permit = turn.unparked == 0;
                break;
            }
            (turn.unparked, turn.tokens) = (turn.unparked + 1, turn.tokens + cost);
        }
        turn
    }
}
