//! Writes the results of a turn, the failure of a message and the firing of a timer.
//!
//! Only a stored message can fail, because the store tracks attempts, backoff and dead letters. A
//! failed call is therefore stored first. Its error is then recorded, provided that the call is the
//! first message of the next turn and the actor's state has not changed.

use std::sync::Arc;
use std::time::Duration;

use super::actor::{Actor, ActorPhase, DeferredOutcome, ReadNeed, TurnView, elapsed_ms};
use super::effect::{Effect, Event};
use super::{Host, PendingFinish};
use crate::bounds::LEASE_EXPIRY_DELAY;
use crate::dispatch::executor::replace_text;
use crate::durable::bounds::MESSAGE_WAIT;
use crate::durable::frame::{HostFrame, Reply};
use crate::durable::record::{StoredActor, message_of_timer};
use crate::durable::turn::{MessageFailure, TurnEffects, TurnOutcome};
use crate::id::NodeId;
use crate::job::encoding::TimerOrigin;
use crate::job::{AttemptEnd, Disposition, Due, JobSpec, Permit};
use crate::store::actors::turns::{CloseOutcome, CloseTurn};
use crate::store::flows::signals::UNREAD_SIGNALS_MAX;
use crate::store::{AttemptDetails, FinishedAttempt, NewJob, StoreResult};
use crate::time::Instant;
use crate::wire::nudge::Nudge;

impl Host {
    pub(super) fn ran(&mut self, actor: &mut Actor, ran: TurnOutcome) {
        actor.phase = ActorPhase::Ready;
        match ran {
            TurnOutcome::Done(it)
                if it.answers.len() <= actor.batch.stored || actor.has_calls_of_turn() =>
            {
                self.commit(actor, it);
            }
            TurnOutcome::Done(it) => {
                self.defer_outcome(actor, it.answers.len(), TurnOutcome::Done(it));
            }
            TurnOutcome::Failed(failure) if actor.batch.stored > 0 => self.fail(actor, failure),
            // This node could not start the call's handler. Other nodes get a period in which to
            // try decoding the call, but that period begins only with a stored attempt. Therefore
            // store the call.
            TurnOutcome::Failed(MessageFailure { end: AttemptEnd::NotStarted { .. }, .. }) => {
                self.store_turn_calls(actor);
            }
            TurnOutcome::Failed(_) => self.defer_outcome(actor, 1, ran),
            TurnOutcome::Split(messages) => actor.known.alone = messages,
            TurnOutcome::StateMismatch(error) => self.handle_state_mismatch(actor, &error),
            TurnOutcome::LeaseExpired => {
                self.abort(actor, "aborted because its node's lease expired");
            }
        }
    }

    /// Keeps the outcome of a turn of `len` messages until its calls are stored.
    fn defer_outcome(&mut self, actor: &mut Actor, len: usize, ran: TurnOutcome) {
        let messages = actor.batch.messages[..len].iter().map(|job| job.spec.id).collect();
        actor.deferred = Some(DeferredOutcome {
            basis: (actor.known.state.version, actor.known.timers.clone()),
            messages,
            ran,
        });
        self.store_turn_calls(actor);
    }

    /// Stores the turn's calls, and makes the actor read the store again.
    pub(super) fn store_turn_calls(&mut self, actor: &mut Actor) {
        if actor.has_calls_of_turn() {
            self.store_mailbox(actor);
        }
        (actor.view, actor.known.is_clear) = (None, false);
    }

    fn abort(&mut self, actor: &mut Actor, error: &str) {
        match actor.leader.as_ref().map(|it| it.job.spec.cut_off(error.into(), LEASE_EXPIRY_DELAY))
        {
            Some(disposition) => self.finish(actor, disposition, AttemptDetails::default(), None),
            None => self.store_turn_calls(actor),
        }
    }

    // Successes.

    fn commit(&mut self, actor: &mut Actor, outcome: TurnEffects) {
        let (TurnEffects { answers, record, timers, mut jobs, signals }, known) =
            (outcome, &actor.known);
        jobs.retain(|job| !job.spec.is_timer() || timers.has(job.spec.id));
        jobs.iter_mut().for_each(|job| job.affinity = self.place(&job.spec, &job.affinity));
        let state = known.state.with(record, self.rng.i64(..));
        let mut turn = CloseTurn {
            state: (state.version != known.state.version).then_some(state),
            unread: actor.view.is_none().then_some(known.timers.len()),
            deleted_timers: known.timers.iter().copied().filter(|job| !timers.has(*job)).collect(),
            jobs,
            signals,
            ..CloseTurn::new(actor.key.clone(), known.state.version)
        };
        actor.batch.messages.truncate(answers.len());
        for (nth, (job, answer)) in actor.batch.messages.iter().zip(answers).enumerate() {
            match nth {
                _ if nth >= actor.batch.stored => turn.calls.push((job.spec.clone(), answer)),
                0 => turn.leader = Some((job.claim(), answer)),
                _ => turn.followers.push((job.spec.id, answer)),
            }
        }
        let last = turn.calls.len().checked_sub(1).and_then(|at| actor.mailbox.get(at));
        turn.waited_ms = last.map_or(0, |call| elapsed_ms(call.since, self.now));
        self.close(actor, turn);
    }

    /// Fires the timer that a read has found, unless calls arrived before the timer was due.
    ///
    /// `calls_below` is set if the actor has no stored message. It has the same meaning as in
    /// [`TurnView`].
    pub(super) fn timer_is_next(
        &mut self,
        actor: &mut Actor,
        timer: &JobSpec,
        late: Duration,
        calls_below: Option<u64>,
    ) {
        let read_at = self.opens.sent_at();
        let is_earlier = |since: Instant| u128::from(elapsed_ms(since, read_at)) > late.as_millis();
        if actor.unreported.is_some_and(is_earlier) {
            return actor.request_read(ReadNeed::Required);
        }
        let calls_below = calls_below.and_then(|below| {
            actor.leader = None;
            let calls =
                actor.mailbox.iter().take_while(|it| it.number < below && is_earlier(it.since));
            calls.last().map(|call| call.number + 1)
        });
        let Some(calls_below) = calls_below else { return self.fire(actor, timer, late) };
        actor.view = Some(TurnView { followers: Vec::new(), calls_below });
        actor.request_read(ReadNeed::Required);
    }

    /// Replaces a due timer's job with its message. If the record no longer lists the timer,
    /// deletes the jobs of all unlisted timers instead.
    fn fire(&mut self, actor: &mut Actor, timer: &JobSpec, late: Duration) {
        let known = &actor.known;
        let mut turn = CloseTurn::new(actor.key.clone(), known.state.version);
        let (id, enqueued_ms) = (message_of_timer(timer.id), self.unix_ms);
        let mut message = JobSpec {
            id,
            due: Due::AtOnce,
            origin: TimerOrigin::Fired.node(),
            enqueued_ms,
            ..timer.clone()
        };
        message.terms.serial = Some(actor.key.key.clone());
        let affinity = self.place(&message, &self.owner.node);
        match known.state.record.as_deref().map(serde_json::from_str::<StoredActor>).transpose() {
            Ok(Some(mut record)) if record.timers.has(timer.id) => {
                turn.previous = record.timers.previous(id);
                turn.jobs.extend(record.timers.fire(&message, late, &affinity));
                turn.state = Some(known.state.with(Some(record.to_json()), self.rng.i64(..)));
            }
            Ok(record) => {
                let timers = record.map_or_default(|it| it.timers);
                let others = known
                    .timers
                    .iter()
                    .copied()
                    .filter(|job| *job != timer.id && !timers.has(*job));
                turn.deleted_timers = others.chain([timer.id]).collect();
            }
            // The record cannot be parsed, so a newer version wrote it. That version deletes the
            // jobs of removed timers, so this timer is still live and fires.
            Err(_) => {}
        }
        let message = NewJob { spec: message.into(), affinity, claim: false, start: false };
        turn.fires = turn.deleted_timers.is_empty().then_some((timer.id, message));
        actor.batch.messages.clear();
        self.close(actor, turn);
    }

    /// Returns a commit that delays a timer. `refused` is the commit that tried to fire that timer.
    /// Without the delay, each tick would send a new message, and each message could crash nodes
    /// until it became a dead letter.
    fn delay_timer(&mut self, actor: &Actor, refused: &CloseTurn) -> Option<CloseTurn> {
        let ((timer, message), state) = (refused.fires.as_ref()?, &actor.known.state);
        let mut record: StoredActor = serde_json::from_str(state.record.as_deref()?).ok()?;
        let (job, delay) = record.timers.delay(&message.spec, &message.affinity)?;
        self.effects.push_back(Effect::Event(Event::TimerDelayed(job.spec.clone(), delay)));
        Some(CloseTurn {
            state: Some(state.with(Some(record.to_json()), self.rng.i64(..))),
            deleted_timers: vec![*timer],
            jobs: vec![job],
            ..CloseTurn::new(actor.key.clone(), state.version)
        })
    }

    fn close(&mut self, actor: &mut Actor, turn: CloseTurn) {
        actor.requested_at = self.now;
        let units = turn.units();
        actor.phase = ActorPhase::Writing;
        self.closes.push(self.now, &actor.key, Arc::new(turn), units);
    }

    pub(super) fn closed(
        &mut self,
        actor: &mut Actor,
        turn: &CloseTurn,
        response: StoreResult<CloseOutcome>,
    ) {
        actor.phase = ActorPhase::Ready;
        let error = match response {
            Ok(CloseOutcome::Done { has_more, undelivered }) => {
                let signals =
                    undelivered.into_iter().filter_map(|at| turn.signals.get(at).cloned());
                self.effects.extend(
                    signals.map(|it| Effect::Event(Event::Undelivered(turn.key.clone(), it))),
                );
                return self.committed(actor, turn, has_more);
            }
            Ok(CloseOutcome::Declined) => {
                turn.calls.iter().for_each(|(job, _)| self.set_clearance(job, None));
                return self.store_turn_calls(actor);
            }
            Ok(CloseOutcome::Conflict)
                if actor.batch.messages.iter().any(|it| it.spec.runs_once()) =>
            {
                return self.abort(actor, "the actor's state was changed while the message ran");
            }
            Ok(CloseOutcome::Conflict) => return self.start_over(actor),
            Ok(CloseOutcome::Interrupted) => {
                return match self.delay_timer(actor, turn) {
                    Some(turn) => self.close(actor, turn),
                    None => self.start_over(actor),
                };
            }
            Ok(CloseOutcome::Full(job)) => {
                format!("job {job} has {UNREAD_SIGNALS_MAX} unread signals")
            }
            Err(error) => error.to_string(),
        };
        let end = AttemptEnd::Retry { error: format!("failed to commit: {error}"), after: None };
        match actor.batch.messages.len() {
            0 => self.start_over(actor),
            1 => self.ran(actor, TurnOutcome::Failed(end.into())),
            len => self.ran(actor, TurnOutcome::Split(len)),
        }
    }

    fn committed(&mut self, actor: &mut Actor, turn: &CloseTurn, has_more: bool) {
        let known = &mut actor.known;
        turn.state.iter().for_each(|state| known.state.clone_from(state));
        known.timers.retain(|job| !turn.deleted_timers.contains(job));
        for NewJob { spec, affinity, .. } in &turn.jobs {
            if spec.is_timer() {
                known.timers.insert(0, spec.id);
            }
            self.announce(spec, affinity.clone());
        }
        actor.conflicts = 0;
        let Some(first) = actor.batch.messages.first().cloned() else {
            // A timer has fired, and its message might now come before the message that this node
            // has claimed.
            return actor.request_read(ReadNeed::Required);
        };
        actor.batch.messages.iter().rev().for_each(|job| known.forget_arrivals(job.spec.id));
        known.alone = known.alone.saturating_sub(1);
        known.is_clear = !has_more && actor.read_need == ReadNeed::No;
        self.answer(actor, turn);
        self.wake_permit_waiters(actor);
        self.end_turn(actor);
        // Keep the actor on this node while each of its messages must run in a turn of its own. The
        // node that owns the actor key does not know of that restriction.
        let may_move = actor.mailbox.is_empty() && actor.known.alone == 0;
        match has_more.then(|| self.host_of(&first.spec)) {
            // Move the actor back to the node that owns its actor key. Calls are routed to that
            // node, which would have to store them all while the actor is busy here.
            Some(Some(owner)) if owner != self.owner.node && may_move => {
                self.effects.push_back(Effect::Send(
                    owner,
                    HostFrame::Stored(turn.key.tenant.clone(), turn.key.key.clone()),
                ));
                self.intake.expect(self.now, MESSAGE_WAIT);
            }
            Some(_) => actor.request_read(ReadNeed::Hinted),
            None => {}
        }
    }

    /// Reports the messages of a committed turn, and answers its callers.
    fn answer(&mut self, actor: &mut Actor, turn: &CloseTurn) {
        let has_callers = actor.has_calls_of_turn();
        let answers =
            turn.leader.iter().map(|it| &it.1).chain(turn.followers.iter().map(|it| &it.1));
        let answers = answers.chain(turn.calls.iter().map(|it| &it.1));
        for (nth, (job, answer)) in actor.batch.messages.drain(..).zip(answers).enumerate() {
            let is_call = nth >= actor.batch.stored;
            if is_call {
                self.set_clearance(&job.spec, Some(true));
                self.effects.push_back(Effect::Event(Event::Accepted(job.spec.clone())));
            }
            if is_call || nth > 0 {
                self.effects.push_back(Effect::Event(Event::Began(job.clone())));
            }
            let (disposition, is_answered) =
                (Disposition::Succeeded(answer.result.clone()), is_call && has_callers);
            self.effects.push_back(Effect::Event(Event::Ended {
                job,
                disposition,
                ran: answer.ran,
                is_answered,
            }));
            if let Some(call) = actor.mailbox.pop_front_if(|_| is_answered) {
                self.reply(call, Reply::Done(answer.result.clone()));
            }
        }
    }

    /// Wakes the messages and jobs that might be waiting for the permit of the turn's first
    /// message.
    fn wake_permit_waiters(&mut self, actor: &Actor) {
        if let Some(leader) = actor.leader.as_ref().filter(|it| it.job.permit != Permit::None) {
            self.leave_to_claims();
            self.effects.push_back(Effect::Nudge(
                self.owner.node.clone(),
                Nudge::now(leader.job.spec.priority),
            ));
        }
    }

    // Failures.

    fn fail(&mut self, actor: &mut Actor, MessageFailure { end, ran, log }: MessageFailure) {
        let job = actor.batch.messages[0].clone();
        let next_node =
            self.successor(&job.spec).filter(|_| matches!(end, AttemptEnd::NotStarted { .. }));
        let retries = self.config.policies.get(&job.spec.handler).copied().unwrap_or_default();
        let disposition = if actor.is_cancelled() {
            Disposition::Cancelled
        } else {
            job.disposition(retries.policy, end.with_final_panic())
        };
        self.finish(
            actor,
            disposition,
            AttemptDetails { ahead_ms: 0, ran_ms: AttemptDetails::millis(ran), log },
            next_node,
        );
    }

    /// Returns the next node that should try a message. Ignores pinning, which for messages only
    /// serves to reuse the cached state.
    pub(super) fn successor(&self, job: &JobSpec) -> Option<NodeId> {
        self.mesh.router.peers().successor(&JobSpec { pinned: false, ..job.clone() }).cloned()
    }

    /// Finishes the attempt of the turn's first message without a result, and optionally names the
    /// node that should run the message next.
    pub(super) fn finish(
        &mut self,
        actor: &mut Actor,
        disposition: Disposition,
        run: AttemptDetails,
        next_node: Option<NodeId>,
    ) {
        let Some(leader) = &actor.leader else { return };
        actor.known.forget_arrivals(leader.job.spec.id);
        let ended = FinishedAttempt { claim: leader.job.claim(), disposition };
        actor.phase = ActorPhase::Writing;
        self.ends.push(
            self.now,
            &actor.key,
            PendingFinish { ended, run, next_node, is_replaced: false },
            16,
        );
    }

    pub(super) fn finished(
        &mut self,
        actor: &mut Actor,
        mut ending: PendingFinish,
        is_recorded: &StoreResult<bool>,
    ) {
        if let (Err(error), false) = (is_recorded, ending.is_replaced) {
            replace_text(&mut ending.ended.disposition, &error.to_string());
            (ending.run.log, ending.is_replaced) = (None, true);
            return self.ends.push(self.now, &actor.key, ending, 1);
        }
        let Some(job) = actor.leader.as_ref().map(|leader| leader.job.clone()) else { return };
        let PendingFinish { ended: FinishedAttempt { disposition, .. }, run, next_node, .. } =
            ending;
        self.wake_permit_waiters(actor);
        self.end_turn(actor);
        (actor.known.is_clear, actor.conflicts) = (false, 0);
        match disposition.delay() {
            // The store rejected the write. A later audit of the claims finishes the attempt.
            _ if is_recorded.is_err() => {}
            Some(delay) => {
                let ms = u64::try_from(delay.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
                let retry = JobSpec { due: Due::After { ms }, ..JobSpec::clone(&job.spec) };
                self.announce(&retry, next_node.unwrap_or_else(|| self.owner.node.clone()));
            }
            None => actor.request_read(ReadNeed::Hinted),
        }
        if *is_recorded == Ok(true) {
            let ran = Duration::from_millis(run.ran_ms.into());
            self.effects.push_back(Effect::Event(Event::Ended {
                job,
                disposition,
                ran,
                is_answered: false,
            }));
        }
    }
}
