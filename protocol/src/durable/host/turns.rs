//! Advances an actor through the steps before its turn: acquiring capacity, reading the store, and
//! starting the task that runs the handlers.
//!
//! If an actor's last turn left no messages in the store, a call runs optimistically on the cached
//! state, and the commit validates that state. Every other turn starts with a read, which also
//! confirms the claim on the turn's first message, its *leader*.

use std::sync::Arc;
use std::time::Duration;

use super::Host;
use super::actor::{Actor, ActorPhase, MUST_LEAD, Novelty, ReadNeed, TurnBatch, TurnView};
use super::effect::{Effect, Event, HostRequest};
use crate::dispatch::bounds::{EXCLUSIVE_RUN_MAX, EXCLUSIVE_RUNS_TOTAL_MAX};
use crate::durable::bounds::TURN_MESSAGES_MAX;
use crate::durable::turn::{TurnOutcome, TurnTask};
use crate::job::{AttemptEnd, Claim, ClaimedJob, JobSpec};
use crate::store::actors::state::StateKey;
use crate::store::actors::turns::{NextWork, OpenTurn, OpenedTurn};
use crate::store::jobs::serial_chunks::may_follow;
use crate::store::{Release, StoreResult};
use crate::wire::nudge::Nudge;

/// The number of successive conflicts after which calls are stored, so that the store orders them.
const CONFLICTS_MAX: u8 = 3;

/// The delay before rerunning a message that was running when its node crashed. If an ordinary job
/// caused the crash, the delay lets that job crash the node again before the message starts.
const SUSPECT_DELAY: Duration = Duration::from_millis(250);

impl Host {
    /// Advances an actor until it has to wait. An actor with nothing to do returns to the cache.
    pub(super) fn advance_actor(&mut self, key: StateKey) {
        let Some(mut actor) = self.busy.swap_remove(&key) else { return };
        while actor.phase == ActorPhase::Ready && !actor.is_storing {
            self.review(&mut actor);
            if actor.first().is_none() && actor.arrived.is_none() && actor.read_need == ReadNeed::No
            {
                self.release_turn_slot(&mut actor);
                let bytes = actor.known.bytes();
                return self.idle.put(self.now, key, actor.known, bytes);
            }
            self.proceed(&mut actor);
        }
        self.busy.insert(key, actor);
    }

    /// Drops the claims, hints and reads that the actor will not act on.
    fn review(&mut self, actor: &mut Actor) {
        if !self.is_leased {
            (actor.leader, actor.arrived, actor.read_need) = (None, None, ReadNeed::No);
        }
        loop {
            if let Some(job) = actor.arrived.take_if(|_| actor.leader.is_none()) {
                (actor.leader, actor.view) = (Some(job.into()), None);
            }
            let Some(leader) = actor.leader.take_if(|it| self.is_closed && !it.is_started) else {
                break;
            };
            let release = Release { owner: self.owner.clone(), claims: vec![leader.job.claim()] };
            self.effects.push_back(Effect::Store(HostRequest::Release(release)));
            (actor.view, actor.known.is_clear) = (None, false);
            actor.mailbox.iter_mut().for_each(|call| call.novelty = Novelty::Repeat);
        }
        if actor.leader.is_some() {
            return;
        }
        let first = actor.mailbox.front().filter(|call| self.clearance(&call.job).is_some());
        actor.view.take_if(|view| first.is_none_or(|call| call.number >= view.calls_below));
        if actor.mailbox.is_empty() && actor.read_need == ReadNeed::Hinted {
            let lane = self.turn_slots.lane(&actor.key.tenant, &actor.kind, None);
            let may_find =
                self.may_claim(actor) || (self.is_open() && !actor.known.timers.is_empty());
            if !may_find || !self.turn_slots.is_quiet(&lane) {
                actor.read_need = ReadNeed::No;
                self.leave_to_claims();
            }
        }
    }

    fn proceed(&mut self, actor: &mut Actor) {
        let clearance = actor.mailbox.front().and_then(|call| self.clearance(&call.job));
        let must_store =
            !self.is_leased || actor.conflicts >= CONFLICTS_MAX || clearance == Some(false);
        // If a stored message is already claimed, it runs before any calls are stored. Otherwise a
        // stream of calls could starve it.
        match actor.mailbox.front().filter(|_| actor.leader.is_none()).map(|call| call.novelty) {
            Some(novelty) if must_store || novelty == Novelty::Repeat => {
                return self.store_mailbox(actor);
            }
            Some(Novelty::Unchecked) => return self.look_up(actor),
            _ => {}
        }
        let lane =
            self.turn_slots.lane(&actor.key.tenant, &actor.kind, actor.first().map(|job| &**job));
        if actor.turn_slot.as_ref() != Some(&lane) {
            self.release_turn_slot(actor);
            if !self.turn_slots.request(self.now, &lane, &actor.key, actor.leader.is_some()) {
                (actor.phase, actor.view) = (ActorPhase::Queued(lane), None);
                return;
            }
            actor.turn_slot = Some(lane);
        }
        let needs_read = match &actor.leader {
            Some(leader) => leader.job.spec.terms.serial.is_some(),
            None => !actor.known.is_clear || clearance.is_none(),
        };
        match &actor.leader {
            _ if needs_read && actor.view.is_none() => self.open(actor),
            Some(leader) if !leader.is_started && leader.job.is_suspect => {
                // Any message of the interrupted turn may have caused the crash.
                (actor.phase, actor.known.alone) = (ActorPhase::Suspect, TURN_MESSAGES_MAX);
                self.suspects.push_back((actor.key.clone(), self.now));
            }
            Some(leader) if !leader.is_started => self.start(actor),
            _ => self.run(actor),
        }
    }

    pub(super) fn release_turn_slot(&mut self, actor: &mut Actor) {
        if let ActorPhase::Queued(lane) = std::mem::take(&mut actor.phase) {
            self.turn_slots.withdraw(&lane, &actor.key);
        }
        if let Some(lane) = actor.turn_slot.take() {
            self.turn_slots.leave(self.now, &lane);
        }
    }

    /// Forgets everything about the actor's turn.
    pub(super) fn end_turn(&mut self, actor: &mut Actor) {
        self.release_turn_slot(actor);
        let claim = actor.leader.take().map(|leader| leader.job.claim());
        actor.arrived.take_if(|job| Some(job.claim()) == claim);
        (actor.view, actor.deferred, actor.batch) = (None, None, TurnBatch::default());
    }

    /// Makes the actor read the store again after a conflict.
    pub(super) fn start_over(&mut self, actor: &mut Actor) {
        actor.request_read(ReadNeed::Required);
        (actor.view, actor.conflicts) = (None, actor.conflicts.saturating_add(1));
        actor.phase = if actor.conflicts > CONFLICTS_MAX {
            ActorPhase::BackingOff
        } else {
            ActorPhase::Ready
        };
    }

    // Reads.

    /// Returns `true` if the host is open and no per-node limit applies to the actor. A store
    /// request can then claim and start any of the actor's messages.
    pub(super) fn may_claim(&self, Actor { key, kind, .. }: &Actor) -> bool {
        let mut limited = self.config.sharing.handlers.keys();
        self.is_open()
            && !self.turn_slots.gates().has_limits_for(&key.tenant)
            && limited.all(|handler| self.config.types.get(handler) != Some(kind))
    }

    fn open(&mut self, actor: &mut Actor) {
        let mut calls = actor.mailbox.iter().take(TURN_MESSAGES_MAX).map(|call| &call.job);
        let request = OpenTurn {
            key: actor.key.clone(),
            known: actor.known.state.version,
            held: actor.leader.as_ref().map(|leader| leader.job.claim()),
            may_claim: self.may_claim(actor),
            followers: if actor.known.alone > 0 { 0 } else { TURN_MESSAGES_MAX - 1 },
            probe: calls.find(|job| self.clearance(job).is_none()).cloned(),
            arrivals: Vec::new(),
        };
        actor.requested_at = self.now;
        actor.unreported = None;
        (actor.phase, actor.read_need) = (ActorPhase::Opening(self.number()), ReadNeed::No);
        self.opens.push(self.now, &actor.key, request, 1);
    }

    pub(super) fn opened(
        &mut self,
        actor: &mut Actor,
        request: &OpenTurn,
        response: StoreResult<OpenedTurn>,
    ) {
        let ActorPhase::Opening(calls_below) = std::mem::take(&mut actor.phase) else { return };
        let Ok(OpenedTurn { state, timers, next, followers, is_complete, is_restricted }) =
            response
        else {
            // The read failed, so store the calls. If that insert fails too, it reports the error
            // to the callers.
            self.store_mailbox(actor);
            if actor.leader.is_some() {
                self.start_over(actor);
            }
            return;
        };
        if state.version != request.known {
            self.effects.extend(
                state.record.is_some().then(|| Effect::Event(Event::Loaded(actor.key.clone()))),
            );
            actor.known.state = state;
        }
        request.probe.iter().for_each(|job| self.set_clearance(job, Some(!is_restricted)));
        actor.known.timers = timers;
        actor.known.is_clear = next == NextWork::Nothing && actor.read_need == ReadNeed::No;
        if next == NextWork::Nothing && actor.unreported.is_none() {
            actor.known.arrivals = Vec::new();
        }
        let claim = match &next {
            NextWork::Message(job) => Some(job.claim()),
            NextWork::Held => request.held,
            _ => None,
        };
        let is_given_up = claim.is_some_and(|claim| self.stranded.is_given_up(claim));
        match if is_given_up { NextWork::Blocked } else { next } {
            NextWork::Nothing => actor.leader = None,
            NextWork::Held => {}
            NextWork::Message(job) => {
                let same = actor.arrived.take_if(|it| it.claim() == job.claim());
                let permit = same.map_or(job.permit, |it| it.permit);
                let mut job = ClaimedJob { permit, ..job };
                job.end_retries_after(
                    self.config.policies.get(&job.spec.handler).and_then(|it| it.period),
                );
                actor.leader = Some(job.into());
            }
            NextWork::Timer { spec, late, is_alone } => {
                return self.timer_is_next(actor, &spec, late, is_alone.then_some(calls_below));
            }
            NextWork::Blocked => {
                self.end_turn(actor);
                self.store_mailbox(actor);
                // Nudge the dispatcher, because the job that blocks the actor can be an ordinary
                // job with the same serial key.
                self.effects.push_back(Effect::Nudge(self.owner.node.clone(), Nudge::WAKE));
                return self.leave_to_claims();
            }
        }
        let calls_below = if is_complete { calls_below } else { 0 };
        actor.view = Some(TurnView { followers, calls_below });
    }

    // Starts.

    fn start(&mut self, actor: &mut Actor) {
        if let Some(leader) = &actor.leader {
            actor.phase = ActorPhase::Writing;
            self.starts.push(self.now, &actor.key, leader.job.claim(), 1);
        }
    }

    /// Starts crash suspects one at a time, so that the next crash is charged to the right one.
    pub(super) fn start_suspects(&mut self) {
        let now = self.now;
        while let Some((key, since)) = self.suspects.front().cloned() {
            let last = self
                .last_suspect
                .as_ref()
                .filter(|(last, at)| now < *at + EXCLUSIVE_RUN_MAX && *last != key);
            let leader = last.and_then(|(key, _)| self.busy.get(key)?.leader.as_ref());
            let is_taken = leader.is_some_and(|it| it.job.is_suspect)
                && now < since + EXCLUSIVE_RUNS_TOTAL_MAX;
            if is_taken || now < since + SUSPECT_DELAY {
                return;
            }
            self.suspects.pop_front();
            self.with(&key, Self::start);
            self.last_suspect = Some((key, now));
        }
    }

    pub(super) fn started(&mut self, actor: &mut Actor, may_run: bool) {
        match &mut actor.leader {
            Some(leader) if may_run => (leader.is_started, actor.phase) = (true, ActorPhase::Ready),
            // The claim is gone, or an earlier copy of the `Start` request has already started the
            // message.
            _ => {
                actor.leader = None;
                self.start_over(actor);
            }
        }
    }

    // Tasks.

    /// Chooses the messages of the actor's next turn.
    fn choose_batch(&self, actor: &Actor, first: &JobSpec) -> TurnBatch {
        let max = if actor.known.alone > 0 || first.runs_once() { 1 } else { TURN_MESSAGES_MAX };
        let may_join = |job: &JobSpec, len: usize| {
            len == 0
                || (len < max
                    && may_follow(first, job)
                    && self.hosts(job)
                    && self.turn_slots.may_share(job))
        };
        let mut messages: Vec<_> = actor.leader.iter().map(|leader| leader.job.clone()).collect();
        let mut calls_below = actor.view.as_ref().map_or(u64::MAX, |view| view.calls_below);
        for job in actor.view.iter().flat_map(|view| &view.followers) {
            if job.due == MUST_LEAD || !may_join(job, messages.len()) {
                calls_below = 0;
                break;
            }
            let due_for = Duration::from_millis(self.unix_ms.saturating_sub(job.enqueued_ms));
            messages.push(Arc::new(ClaimedJob { due_for, ..ClaimedJob::unclaimed(job.clone()) }));
        }
        let stored = messages.len();
        for call in &actor.mailbox {
            let is_next = call.novelty == Novelty::New
                && call.number < calls_below
                && self.clearance(&call.job) == Some(true);
            let is_repeat = || messages.iter().any(|it| it.spec.id == call.job.id);
            if !is_next || !may_join(&call.job, messages.len()) || is_repeat() {
                break;
            }
            let due_for = self.now.saturating_since(call.since);
            messages
                .push(Arc::new(ClaimedJob { due_for, ..ClaimedJob::unclaimed(call.job.clone()) }));
        }
        TurnBatch { messages, stored, first_call: actor.mailbox.front().map(|call| call.number) }
    }

    fn run(&mut self, actor: &mut Actor) {
        let first = actor.first().expect("an actor without a message reads").clone();
        actor.batch = self.choose_batch(actor, &first);
        actor.waited = actor.leader.as_ref().map_or(Duration::ZERO, |it| it.job.due_for);
        if let Some(leader) = actor.leader.as_mut().filter(|it| !it.has_begun) {
            leader.has_begun = true;
            self.overload.observe(self.now, &actor.key.tenant, actor.waited);
            self.effects.push_back(Effect::Event(Event::Began(leader.job.clone())));
        }
        let (known, ids) = (&actor.known, actor.batch.messages.iter().map(|it| &it.spec.id));
        if let Some(kept) = actor.deferred.take()
            && (kept.basis.0, &kept.basis.1) == (known.state.version, &known.timers)
            && ids.take(kept.messages.len()).eq(&kept.messages)
        {
            return self.ran(actor, kept.ran);
        }
        if actor.is_cancelled() {
            return self.ran(actor, TurnOutcome::Failed(AttemptEnd::Cancelled.into()));
        }
        if !self.hosts(&first) {
            let name = self.config.types.get(&first.handler).map_or("NAME", |name| name);
            let end = AttemptEnd::Permanent(format!(
                "the job is a message to an actor, but has no address; set its serial key and its key to \
                 `{name}/KEY`, or create it with DurableActor::message"
            ));
            return self.ran(actor, TurnOutcome::Failed(end.into()));
        }
        let task = TurnTask {
            number: self.number(),
            owner: self.owner.clone(),
            key: actor.key.clone(),
            record: known.state.record.clone(),
            timers: known.timers.clone(),
            messages: actor.batch.messages.clone(),
        };
        actor.phase = ActorPhase::Running(task.number);
        self.tasks.insert(task.number, actor.key.clone());
        self.effects.push_back(Effect::Run(task));
    }

    pub(super) fn cancel(&mut self, claims: &[Claim]) {
        for actor in self.busy.values_mut() {
            let Some(claim) = actor.claims().find(|claim| claims.contains(claim)) else { continue };
            actor.cancelled = Some(claim);
            if let ActorPhase::Running(task) = actor.phase
                && actor.batch.messages[0].spec.id == claim.job
            {
                self.effects.push_back(Effect::Cancel(task));
            }
        }
    }
}
